"""Runs the commands of docs/recovery.md as they are printed, on a cluster of processes.

Each node has a folder that stands for its machine or its pod, and the page's paths lead into it. `sudo`, `ssh` and
`kubectl exec` are functions of the shell; `systemctl` and `kubectl delete` act on the processes.
"""

import contextlib
import os
import re
import shutil
import subprocess
import textwrap
import urllib.error
import urllib.request
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

from support.node import Server, binary, free_ports, until

PAGES = [Path(__file__).parents[3] / "docs" / page for page in ("recovery.md", "recover/partitions.md")]
PATHS = {
    "/etc/vltava/": "",
    "/opt/kafka/config/": "",
    "/var/lib/vltava": "volume/logs",
    "/var/lib/kafka/data": "volume",
    "/var/tmp": "tmp",
}
SHELL = """
set -euo pipefail
vltava() { case $1 in storage | dump-log) "$VLTAVA" "$@" ;; *) "$VLTAVA" "$@" $LOGIN ;; esac; }
sudo() { if [ "$1" = -u ]; then shift 2; fi; "$@"; }
ssh() { (cd "../$1" && shift && "$@"); }
kubectl() {
  while [ "$2" != -- ]; do shift; done
  KUBERNETES_SERVICE_HOST=127.0.0.1 KAFKA_ADVERTISED_LISTENERS='CONTROLLER://{pod}:9090' ssh "$1" "${@:3}"
}
"""
POOLS = {"n": "node", "c": "controller", "b": "broker"}


def recipes() -> dict[str, list[str]]:
    """The blocks of commands under each heading that has some."""
    pages = "".join(page.read_text() for page in PAGES)
    sections = (part.partition("\n") for part in re.split(r"^#+ ", pages, flags=re.MULTILINE))
    found = {title: re.findall(r"```sh\n(.*?) *```", text, re.DOTALL) for title, _, text in sections}
    return {title: [textwrap.dedent(block) for block in blocks] for title, blocks in found.items() if blocks}


class Site:
    """A cluster with a letter for each node: c for a controller, b for a broker, n for both. Ids count from 0.

    With `dynamic` the nodes format their own disks, as those of the chart do. Otherwise the settings name the voters.
    """

    def __init__(self, home: Path, roles: str, dynamic: bool = False, settings: dict[str, Any] | None = None) -> None:
        self.home, self.roles, self.dynamic, self.settings = home, roles, dynamic, settings or {}
        self.nodes = list(range(len(roles)))
        self.brokers = [node for node in self.nodes if roles[node] != "c"]
        self.controllers = [node for node in self.nodes if roles[node] != "b"]
        # The ports of each node: for clients, for controllers, for /readyz.
        self.ports = [free_ports(3) for _ in roles]
        self.host = "127.0.0.1"
        self.address = ",".join(f"127.0.0.1:{self.ports[node][0]}" for node in self.brokers)
        # Further options of the tools that connect.
        self.login: list[str] = []
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        for node in self.running if failure else ():
            print(f"node {node}: {self.unready(node)}\n{self.log(node)[-3000:]}")
        self.kill(*self.running)

    def name(self, node: int) -> str:
        return f"kafka-{POOLS[self.roles[node]]}-{self.roles[:node].count(self.roles[node])}"

    def folder(self, node: int) -> Path:
        return self.home / self.name(node)

    def data(self, node: int) -> Path:
        return self.folder(node) / "volume/logs"

    def log(self, node: int) -> str:
        return (self.folder(node) / "log").read_text()

    def configure(self, node: int) -> Path:
        client, controller, metrics = self.ports[node]
        roles = {"broker": f"CLIENTS://127.0.0.1:{client}"} if node in self.brokers else {}
        roles |= {"controller": f"CONTROLLER://{self.host}:{controller}"} if node in self.controllers else {}
        voters = {one: f"{self.host}:{self.ports[one][1]}" for one in self.controllers}
        static = {"controller.quorum.voters": ",".join(f"{one}@{address}" for one, address in voters.items())}
        dynamic = {
            "controller.quorum.bootstrap.servers": ",".join(voters.values()),
            "controller.quorum.auto.format.enable": "true",
            "controller.quorum.auto.join.enable": str(node in self.controllers).lower(),
        }
        copies = min(3, len(self.brokers)) or 1
        settings = {
            "node.id": node,
            "process.roles": ",".join(roles),
            "listeners": ",".join(roles.values()),
            "log.dirs": self.data(node),
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "CLIENTS",
            "listener.security.protocol.map": "CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "metrics.prometheus.listener": f"127.0.0.1:{metrics}",
            "broker.heartbeat.interval.ms": 500,
            "default.replication.factor": copies,
            "min.insync.replicas": max(1, copies - 1),
            "offsets.topic.replication.factor": copies,
            "offsets.topic.num.partitions": 2,
            **(dynamic if self.dynamic else static),
            **self.settings,
        }
        self.folder(node).mkdir(parents=True, exist_ok=True)
        file = self.folder(node) / "server.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return file

    def start(self, *nodes: int) -> Self:
        """Starts nodes, by default all. Empty disks of a static quorum are formatted, always with one cluster id."""
        for node in nodes or self.nodes:
            file = self.configure(node)
            if not self.dynamic and not self.data(node).exists():
                self.shell(node, f"vltava storage format -t {Server.CLUSTER_ID} -c {file}")
            with open(self.folder(node) / "log", "ab") as log:
                self.running[node] = subprocess.Popen([binary(), "server", file], stdout=log, stderr=log)
        return self

    def stop(self, *nodes: int, grace: float = 60) -> None:
        ending = [self.running.pop(node) for node in nodes if node in self.running]
        for process in ending:
            process.terminate() if grace else process.kill()
        for process in ending:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(grace)
            process.kill()
            process.wait()

    def kill(self, *nodes: int) -> None:
        self.stop(*nodes, grace=0)

    def erase(self, *nodes: int) -> None:
        self.kill(*nodes)
        for node in nodes:
            shutil.rmtree(self.data(node).parent)

    def unready(self, node: int) -> str:
        """The answer of /readyz; empty if the node is ready."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            opener.open(f"http://127.0.0.1:{self.ports[node][2]}/readyz", timeout=10).close()
        except urllib.error.HTTPError as error:
            return error.read().decode()
        except OSError as error:
            return str(error)
        return ""

    def ready(self, *nodes: int) -> Self:
        until("the nodes are ready", lambda: not any(map(self.unready, nodes or self.running)))
        return self

    def recovered(self) -> Self:
        paused = re.compile(r"have taken effect settings=.*deletions\.paused")
        until("all nodes have the new metadata", lambda: all(paused.search(self.log(one)) for one in self.nodes))
        return self.ready()

    def says(self, words: str, *nodes: int) -> None:
        until(f"{nodes} say: {words}", lambda: all(words in self.unready(node) for node in nodes))

    def shell(self, node: int, script: str, code: int | None = 0, **variables: str) -> str:
        """The output of commands on a node's machine, which must end with `code`."""
        for printed, own in PATHS.items():
            script = script.replace(" " + printed, " " + own)
        usual = {"BROKER": self.address, "LOGIN": " ".join(self.login), "VLTAVA": os.path.abspath(binary())}
        command, environment = ["bash", "-c", SHELL + script], os.environ | usual | variables
        done = subprocess.run(
            command, cwd=self.folder(node), env=environment, capture_output=True, text=True, timeout=90, check=False
        )
        assert code in (None, done.returncode), f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def tool(self, words: str, code: int | None = 0) -> str:
        return self.shell(0, f"vltava {words} --bootstrap-server $BROKER", code)

    def follow(self, block: str, nodes: Iterable[int] = (0,), **variables: str) -> str:
        """Runs a block of the page on each of these nodes, and returns the output."""
        output = ""
        for node in nodes:
            for part in re.split(r"^(sudo systemctl .*|kubectl -n kafka delete .*)$", block, flags=re.MULTILINE):
                words = part.replace("$POD", variables.get("POD", "")).replace("data-", "").split()
                named = [one for one in self.nodes if self.name(one) in words]
                match words:
                    case ["sudo", "systemctl", "stop", "vltava"]:
                        self.stop(node)
                    case ["sudo", "systemctl", "start", "--no-block", "vltava"]:
                        self.start(node)
                    case ["kubectl", _, _, "delete", "pvc", *_]:
                        self.erase(*named)
                    case ["kubectl", _, _, "delete", "pod", *_]:
                        self.stop(*named, grace=5)
                        self.start(*named)
                    case _:
                        assert "systemctl" not in words, part
                        output += self.shell(node, part, 0, **variables)
        return output

    def newest(self, block: str, nodes: Iterable[int]) -> int:
        """The node with the newest metadata, by a block that inspects it."""

        def position(node: int) -> list[int]:
            shown = self.follow(block, [node], POD=self.name(node))
            return [int(number) for number in re.findall(r"(?:epoch|offset) (\d+)", shown)]

        return max(nodes, key=position)

    def recover_controllers(self, *survivors: int) -> None:
        for block in recipes()["The controllers have lost their disks"]:
            self.follow(block, self.controllers, SURVIVORS=" ".join(map(self.name, survivors)))

    def recover_pod(self, title: str, *survivors: int) -> None:
        [inspect], [recover] = recipes()["Kubernetes"], recipes()[title]
        self.follow(recover, POD=self.name(self.newest(inspect, survivors)))
