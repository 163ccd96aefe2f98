"""One installation of the chart in a drill's namespace, and the questions that drills ask about it."""

import json
import re
import time
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from kube_drills.commands import TIMEOUT_SECONDS, run, until
from kube_drills.drill import IMAGE, VLTAVA, Drill, is_ready, runs
from rig import TOP
from rig.api import Object

CHART = TOP / "config/helm"
SPLIT = {"pools.node.replicas": 0, "pools.controller.replicas": 3, "pools.broker.replicas": 3}


class Release:
    def __init__(
        self, drill: Drill, values: Object | None = None, client: dict[str, str] | None = None, chart: Path = CHART
    ) -> None:
        """Installs the chart under restricted Pod Security, and starts the load with the settings in `client`."""
        self.drill, self.name, self.chart = drill, drill.name, chart
        repository, tag = IMAGE.split(":")
        self.values: Object = {"image.repository": repository, "image.tag": tag} | (values or {})
        self.bootstrap = f"{self.name}.{self.name}.svc:9092"
        self.client = drill.folder / "client.properties"
        self.client.write_text("".join(f"{key}={value}\n" for key, value in (client or {}).items()))
        drill.kubectl("label", "namespace", self.name, "pod-security.kubernetes.io/enforce=restricted")
        self.load = drill.start_load({"bootstrap.servers": self.bootstrap} | (client or {}))
        began = time.monotonic()
        installing = self.helm("install")
        # Java would remember for 10 s that the name does not exist.
        until("the bootstrap Service", lambda: self.name in drill.objects("services") or installing.done())
        # A login fails for good until the second Job has made the user.
        if installing.done() or "auth.enabled" in self.values:
            installing.result()
        until("its name", lambda: run("getent", "ahostsv4", self.bootstrap.partition(":")[0]))
        self.load.begin()
        self.first_record_seconds = time.monotonic() - began
        drill.say(f"the first record is acknowledged {self.first_record_seconds:.1f} s after `helm install`")
        installing.result()
        with drill.step("install"):
            self.settle()

    def helm(self, verb: str, *options: str) -> Future[str]:
        """Starts Helm with the present values."""
        values = [f"--set={key}={value}" for key, value in self.values.items()]
        command = ["helm", verb, self.name, self.chart, f"--namespace={self.name}", f"--timeout={TIMEOUT_SECONDS}s"]
        return ThreadPoolExecutor().submit(run, *command, *values, *options)

    def upgrade(self, values: Object) -> None:
        self.values |= values
        self.helm("upgrade", "--wait").result()
        self.settle()

    def tool(self, name: str, *words: object, server: str = "") -> str:
        """Runs one of the program's own tools, outside the pods."""
        server = server or f"--bootstrap-server={self.bootstrap}"
        return run(VLTAVA, name, server, f"--command-config={self.client}", *words)

    def pods(self, role: str = "") -> dict[str, Object]:
        """The pods of all nodes, or of those with the role `broker` or `controller`."""
        selector = "app.kubernetes.io/component=node" + (f",vltava/{role}=true" if role else "")
        return self.drill.objects("pods", selector=selector)

    def settle(self) -> None:
        """Waits until all pods are up to date and ready, and all replicas in sync. No container may have crashed."""
        until("a cluster at rest", self.is_settled)
        crashed = [name for name, (_, restarts) in runs(self.pods()).items() if restarts]
        assert not crashed, f"containers have restarted: {crashed}"

    def is_settled(self) -> bool:
        wanted = 0
        for name, pool in self.drill.objects("statefulsets", "apis/apps").items():
            status, replicas = pool["status"], pool["spec"]["replicas"]
            assert status.get("observedGeneration") == pool["metadata"]["generation"], f"{name} has just changed"
            assert status.get("updatedReplicas", 0) == replicas, f"{name} has old pods"
            wanted += replicas
        ready = {name: is_ready(pod) for name, pod in self.pods().items()}
        assert list(ready.values()) == [True] * wanted, f"{wanted} pods should be ready: {ready}"
        behind = self.tool("topics", "--describe", "--under-replicated-partitions")
        assert not behind.strip(), behind
        return True

    def identity(self, pod: str) -> dict[str, str]:
        """The meta.properties on a pod's volume."""
        file = next(self.drill.volume(f"data-{pod}").rglob("meta.properties"), None)
        assert file, f"the volume of {pod} is not formatted"
        return dict(re.findall(r"^([\w.]+)=(.*)$", file.read_text(), re.MULTILINE))

    def quorum(self, pod: str) -> dict[str, str]:
        """The status of the quorum for a client that begins at this controller."""
        server = f"--bootstrap-controller={pod}.{self.name}.svc:9090"
        status = self.tool("metadata-quorum", "describe", "--status", server=server)
        return dict(re.findall(r"^(\w+):\s*(.*)$", status, re.MULTILINE))

    def active_controller(self) -> str:
        pods = list(self.pods("controller"))
        leader = self.quorum(pods[0])["LeaderId"]
        return next(pod for pod in pods if self.identity(pod)["node.id"] == leader)

    def has_one_quorum(self, cluster_id: str, size: int) -> bool:
        """All controllers know one leader, and the voters are exactly the volumes that they have now."""
        identities = {pod: self.identity(pod) for pod in self.pods("controller")}
        assert [one["cluster.id"] for one in identities.values()] == [cluster_id] * size, identities
        volumes = sorted((int(one["node.id"]), one["directory.id"]) for one in identities.values())
        leaders = set()
        for pod in identities:
            quorum = self.quorum(pod)
            voters = sorted((one["id"], one["directoryId"]) for one in json.loads(quorum["CurrentVoters"]))
            assert voters == volumes, f"{pod} knows the voters {voters}, but the volumes are {volumes}"
            leaders.add((quorum["ClusterId"], quorum["LeaderId"], quorum["LeaderEpoch"]))
        assert len(leaders) == 1, leaders
        return True

    def cluster_id(self) -> str:
        return self.identity(next(iter(self.pods())))["cluster.id"]

    def await_quorum(self, cluster_id: str, size: int) -> None:
        until(f"one quorum of {size} voters", lambda: self.has_one_quorum(cluster_id, size))
