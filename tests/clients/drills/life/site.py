"""A cluster of a life: its nodes on small disks of their own, and its tools."""

import base64
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from drills.life import settings
from drills.life.journal import Journal
from drills.life.patience import Patience, patiently
from drills.life.plan import RACKS, Plan
from drills.life.rules import Finding, Rule
from drills.life.view import View
from support.node import SYNC, write_properties
from support.nodes import Member, Nodes
from support.s3_server import S3Server

DISK_SIZE = "2G"
# Each process of a node runs in the group with this id plus the node's, by which its packets are known.
FIRST_GROUP = 61_000


class Said(NamedTuple):
    """The outcome of a command. A negative code means that it was killed."""

    code: int
    text: str

    @property
    def is_done(self) -> bool:
        return self.code == 0


def random_id() -> str:
    return "A" + base64.urlsafe_b64encode(os.urandom(15)).decode() + "Q"


class Site(Nodes):
    """A cluster with a bucket, schema registries and consoles. `program` is what its nodes and tools run."""

    def __init__(self, directory: Path, roles: Mapping[int, str], plan: Plan, program: str, journal: Journal) -> None:
        directory.mkdir()
        self.plan, self.program, self.journal = plan, program, journal
        self.name, self.home, self.store = directory.name, directory.parent, S3Server(plan.seed)
        # For each node, the size of its log when it was last started.
        self.log_starts: dict[int, int] = {}

        factor = min(3, sum("broker" in it for it in roles.values()))
        store = self.store.properties(chunk_size=4096, prefix="topics/")
        super().__init__(directory, roles, settings.of_nodes(plan, factor, self.home) | store)
        self.cluster_id = random_id()
        self.registries, self.consoles = self.open_http("schema.registry.listener"), self.open_http("console.listener")
        self.controllers = ",".join(voter.controller for voter in self.voters)
        for node in self.servers.values():
            if not plan.syncs_each_record:
                # Other tests never sync, but with the default the only copy of a record waits for its sync.
                del node.settings[SYNC]
            node.settings["log.dirs"] = ",".join(map(str, self.log_dirs(node)))
            if plan.has_racks and node.is_broker:
                node.settings["broker.rack"] = RACKS[node.id]
            if plan.has_dynamic_quorum:
                del node.settings["controller.quorum.voters"]
                node.settings["controller.quorum.bootstrap.servers"] = self.controllers
        self.admin_file = self.write_login("admin", settings.jaas("admin", "admin"))

    def log_dirs(self, node: Member) -> list[Path]:
        return [node.data / str(number) for number in range(self.plan.log_dirs if node.is_broker else 1)]

    def logs_on(self, nodes: Sequence[Member]) -> set[str]:
        return {log.name for node in nodes for folder in self.log_dirs(node) for log in folder.glob("*-*")}

    def write_login(self, name: str, login: str, **more: object) -> Path:
        """Writes the settings of a tool, a link or Java's client."""
        file = self.directory / f"{name}.properties"
        own = {"bootstrap.servers": self.address} | {key.replace("_", "."): it for key, it in more.items()}
        write_properties(file, own | settings.of_tools(self.plan, self.home, login))
        return file

    def client(self, user: str = "admin") -> dict[str, Any]:
        """The settings of librdkafka."""
        return {"bootstrap.servers": self.address} | settings.of_librdkafka(self.plan, self.home, user)

    def begin(self) -> None:
        """Gives each node its disk, and starts all."""
        self.store.__enter__()
        voters = ",".join(f"{voter.id}@{voter.controller}:{random_id()}" for voter in self.voters)
        for node in self.servers.values():
            node.data.mkdir(parents=True)
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE}", "life", node.data], check=True)
            self.format_node(node, voters if node.is_controller else "")
            self.launch(node)
        self.await_serving(*self.servers.values())
        self.view = View(self.name, self.client, len(self.brokers))
        patiently(self.view.check_whole)

    def remove_disks(self) -> None:
        self.store.__exit__()
        for node in self.servers.values():
            subprocess.run(["umount", node.data], check=True)

    def format_node(self, node: Member, first_voters: str = "") -> None:
        options = ["--add-scram", f"{settings.SCRAM}=[name=admin,password=admin]"] if self.plan.has_logins else []
        if self.plan.has_dynamic_quorum:
            options += ["--initial-controllers", first_voters] if first_voters else ["--no-initial-controllers"]
        node.format(*options, program=self.program, cluster_id=self.cluster_id)

    def launch(self, node: Member) -> None:
        self.journal.write("starts", f"{self.name} {node.id}")
        log = Path(node.file + ".log")
        self.log_starts[node.id] = log.stat().st_size if log.exists() else 0
        more = {"stdout": subprocess.DEVNULL, "group": FIRST_GROUP + node.id, "env": self.environment()}
        node.spawn([self.program, "server", node.file], str(log), **more)

    def environment(self) -> dict[str, str]:
        return dict(os.environ) | self.store.environment()

    def await_serving(self, *nodes: Member) -> None:
        """Waits for nodes that were just started. Until then, the metadata may still show their earlier runs."""

        def check() -> None:
            for node in nodes:
                with open(node.file + ".log", "rb") as log:
                    log.seek(self.log_starts[node.id])
                    if node.is_running() and b": serving" not in log.read():
                        raise Finding(Rule.NOT_WHOLE, f"{self.name} {node.id}", "it does not begin to serve")

        patiently(check)

    def halt(self, node: Member, how: signal.Signals) -> None:
        """Ends a node. One that misbehaves in this is entered as a finding."""
        self.journal.write(how.name, f"{self.name} {node.id}")
        node.process.send_signal(how)
        try:
            if (code := node.process.wait(Patience.calm())) not in (0, -how):
                self.journal.enter(Finding(Rule.NODE_FAILS, f"{self.name} {node.id}", f"it has exited with {code}"))
        except subprocess.TimeoutExpired:
            self.journal.enter(Finding(Rule.NODE_FAILS, f"{self.name} {node.id}", "it does not stop"))
            node.kill()

    def restart(self, node: Member) -> None:
        self.halt(node, signal.SIGTERM)
        self.launch(node)
        self.await_serving(node)

    def tool(self, *words: object, seconds: float = 0, connection: Sequence[object] | None = None) -> Said:
        """Runs a command as the administrator, and kills it after `seconds`."""
        if connection is None:
            connection = ["--bootstrap-server", self.address, "--command-config", self.admin_file]
        self.journal.write("runs", f"{self.name}: {' '.join(map(str, words))}")
        limit = ["timeout", "--signal=KILL", seconds or Patience.brief()]
        # A command with subcommands takes its connection before them.
        at = 1 if words[0] in ("features", "metadata-quorum", "transactions") else len(words)
        command = [str(word) for word in [*limit, self.program, *words[:at], *connection, *words[at:]]]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        text = (done.stdout + done.stderr).strip()
        self.journal.write(f"{words[0]} exits with {done.returncode}", text[-1500:].replace("\n", "\n    "))
        if "panicked" in text:
            raise Finding(Rule.PANIC, f"vltava {words[0]}", text)
        return Said(done.returncode, text)

    def must(self, *words: object, connection: Sequence[object] | None = None) -> str:
        """Runs a command that must succeed, and returns its output."""
        if not (said := self.tool(*words, connection=connection)).is_done:
            raise Finding(Rule.REFUSED, f"vltava {words[0]}", f"{' '.join(map(str, words))}: {said.text}")
        return said.text

    def insist(self, *words: object, connection: Sequence[object] | None = None) -> str:
        """Repeats a command until it succeeds, and returns its output."""
        return patiently(lambda: self.must(*words, connection=connection))
