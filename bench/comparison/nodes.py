"""The nodes of one sample, what they consume, and the load generator that works with them."""

import json
import os
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from support import TOP, apache_kafka
from support.mixed_cluster import write_properties
from support.node import Process, Server, free_ports, listens, until

KAFKA = "kafka"
# As Kafka's start script has them. The tests' switches would turn the optimising compiler off.
JVM = ["-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]
JVM_WARM_UP_SECONDS = 60


class Nodes:
    """A cluster of one program. Brokers have the ids from 1 on."""

    def __init__(self, program: str, folder: Path, settings: Mapping[str, object]) -> None:
        self.program, self.folder, self.settings = program, folder, dict(settings)
        self.processes: dict[int, Process] = {}
        self.ports: dict[int, int] = {}
        self.loads: list[subprocess.Popen[str]] = []
        self.address = ""
        # The port of the first broker behind its delay, if the brokers are apart.
        self.far_port = 0

    def format(self, count: int, *, split: bool = False, apart: bool = False, protocol: str = "PLAINTEXT") -> None:
        """Prepares `count` brokers. With `split` the controllers are other nodes; `apart` delays replication."""
        brokers = dict(enumerate(free_ports(count), 1))
        voters = dict(enumerate(free_ports(count), 11 if split else 1))
        self.ports, self.address = voters | brokers, ",".join(f"127.0.0.1:{port}" for port in brokers.values())
        links = {id_: free_ports(2) for id_ in brokers if apart}
        if apart:
            self.begin("distance", limit="1h", links=",".join(f"{far}:{near}" for far, near in links.values()))
            self.far_port = links[1][0]
        for id_ in self.ports:
            roles = {role: ports[id_] for role, ports in (("broker", brokers), ("controller", voters)) if id_ in ports}
            bound = told = ",".join(f"{role.upper()}://127.0.0.1:{port}" for role, port in roles.items())
            if id_ in links:
                told, bound = (f"{bound},FAR://127.0.0.1:{port}" for port in links[id_])
            settings: dict[str, object] = {
                "node.id": id_,
                "process.roles": ",".join(roles),
                "log.dirs": self.folder / str(id_),
                "listeners": bound,
                "advertised.listeners": told,
                "listener.security.protocol.map": f"BROKER:{protocol},FAR:{protocol},CONTROLLER:PLAINTEXT",
                "inter.broker.listener.name": "FAR" if apart else "BROKER",
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": ",".join(f"{one}@127.0.0.1:{port}" for one, port in voters.items()),
                "min.insync.replicas": min(count, 2),
                "offsets.topic.replication.factor": count,
                "offsets.topic.num.partitions": 8,
                "transaction.state.log.num.partitions": 8,
                "group.initial.rebalance.delay.ms": 0,
            }
            write_properties(file := self.folder / f"{id_}.properties", settings | self.settings)
            if self.program == KAFKA:
                apache_kafka.format_storage(str(file), Server.CLUSTER_ID)
            else:
                subprocess.check_output([self.program, "storage", "format", "-t", Server.CLUSTER_ID, "-c", file])

    def start(self) -> None:
        """Starts the nodes that do not run, and waits for their ports."""
        command = [self.program, "server"]
        if self.program == KAFKA:
            quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
            command = ["java", *JVM, quiet, "-cp", apache_kafka.class_path(), "kafka.Kafka"]
        for id_ in self.ports.keys() - self.processes.keys():
            self.processes[id_] = Process()
            self.processes[id_].spawn([*command, f"{self.folder}/{id_}.properties"], f"{self.folder}/{id_}.log")
        until("all nodes listen", lambda: all(map(self.listens, self.ports)), 300)

    def listens(self, id_: int) -> bool:
        assert self.processes[id_].process.poll() is None, (self.folder / f"{id_}.log").read_text()
        return listens(self.ports[id_])

    def close(self) -> None:
        for load in self.loads:
            load.kill()
            load.wait()
        for node in self.processes.values():
            node.end()

    def spawn(self, verb: str, **options: object) -> subprocess.Popen[str]:
        flags = [f"-{name}={value}" for name, value in {"b": self.address, "limit": "10m", **options}.items()]
        command = [str(TOP / "target/bench-load"), verb, *flags]
        self.loads.append(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True))
        return self.loads[-1]

    def begin(self, verb: str, **options: object) -> subprocess.Popen[str]:
        """Starts a load, and waits until it is under way."""
        load = self.spawn(verb, **options)
        said = load.stderr and load.stderr.readline()
        assert said == "started\n", said
        return load

    def load(self, verb: str, **options: object) -> Any:
        return result(self.spawn(verb, **options))

    def warm_up(self, work: Callable[[], object]) -> None:
        """Does the work once, and for Kafka until its JVM has had time to compile."""
        end = time.monotonic() + JVM_WARM_UP_SECONDS
        work()
        while self.program == KAFKA and time.monotonic() < end:
            work()

    def total(self, *fields: int) -> int:
        """The sum of these fields of all nodes, numbered as in proc_pid_stat(5)."""
        lines = (Path(f"/proc/{node.process.pid}/stat").read_text() for node in self.processes.values())
        return sum(int(line.rsplit(")", 1)[1].split()[field - 3]) for line in lines for field in fields)

    def cpu_seconds(self) -> float:
        return self.total(14, 15) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self) -> float:
        return self.total(24) * os.sysconf("SC_PAGESIZE") / 2**20

    def disk_writes(self) -> int:
        """The writes and flushes that the nodes' disk has completed."""
        device = self.folder.stat().st_dev
        counts = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
        return int(counts[4]) + int(counts[15])


def result(load: subprocess.Popen[str]) -> Any:
    printed, errors = load.communicate()
    assert load.returncode == 0, errors
    found = json.loads(printed)
    assert not found.get("error"), found
    return found
