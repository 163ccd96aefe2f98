"""The nodes of one sample, what they consume, and the load generator that works with them."""

import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from support import TOP, apache_kafka
from support.node import KAFKA, free_ports
from support.nodes import Nodes

# As Kafka's start script has them. The tests' switches would turn the optimising compiler off.
JVM = ["-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]


class Sample:
    """A cluster of one program. Brokers have the ids from 1 on."""

    def __init__(self, program: str, folder: Path, settings: Mapping[str, object], warm_up_seconds: float) -> None:
        self.program, self.folder, self.settings = program, folder, dict(settings)
        self.warm_up_seconds = warm_up_seconds if program == KAFKA else 0
        self.cluster = Nodes(folder, {}, {})
        self.loads: list[subprocess.Popen[str]] = []
        # The port of the first broker behind its delay, if the brokers are apart.
        self.far_port = 0

    def format(self, roles: Mapping[int, str], *, apart: bool = False, protocol: str = "PLAINTEXT") -> None:
        """Prepares the nodes. `apart` delays replication."""
        count = sum("broker" in its for its in roles.values())
        settings: dict[str, object] = {
            "listener.security.protocol.map": f"BROKER:{protocol},CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "FAR" if apart else "BROKER",
            "min.insync.replicas": min(count, 2),
            "offsets.topic.replication.factor": count,
            "offsets.topic.num.partitions": 8,
            "transaction.state.log.num.partitions": 8,
            "group.initial.rebalance.delay.ms": 0,
        }
        self.cluster = Nodes(self.folder, roles, settings | self.settings, listener="BROKER")
        for server in self.cluster.servers.values():
            server.kafka = apache_kafka.Jvm(switches=JVM)
        if apart:
            links = {id_: free_ports(2) for id_ in self.cluster.ports}
            self.begin("distance", limit="1h", links=",".join(f"{far}:{near}" for far, near in links.values()))
            self.far_port = links[1][0]
            for id_, (far, near) in links.items():
                self.cluster.servers[id_].add_listener("FAR", near, far, protocol)
        self.cluster.format(self.program)

    def start(self) -> None:
        self.cluster.start(self.program)

    def close(self) -> None:
        for load in self.loads:
            load.kill()
            load.wait()
        self.cluster.end()

    def spawn(self, verb: str, **options: object) -> subprocess.Popen[str]:
        flags = [f"-{name}={value}" for name, value in {"b": self.cluster.address, "limit": "10m", **options}.items()]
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
        """Does the work once, and for a new Kafka until its JVM has had time to compile."""
        end, self.warm_up_seconds = time.monotonic() + self.warm_up_seconds, 0
        work()
        while time.monotonic() < end:
            work()

    def cpu_seconds(self) -> float:
        return sum(node.cpu_seconds() for node in self.cluster.servers.values())

    def system_calls(self, work: Callable[[], object]) -> list[int] | None:
        """The nodes' system calls during the work, and their reads of files. None unless `perf` may count them."""
        events = [
            "raw_syscalls:sys_enter",
            *(f"syscalls:sys_enter_{it}" for it in ("pread64", "preadv2", "sendfile64")),
        ]
        count = ["perf", "stat", "--field-separator=,", f"--event={','.join(events)}"]
        if not shutil.which("perf") or subprocess.run([*count, "true"], capture_output=True, check=False).returncode:
            return None
        nodes = ",".join(str(node.process.pid) for node in self.cluster.servers.values())
        with subprocess.Popen([*count, f"--pid={nodes}"], stderr=subprocess.PIPE, text=True) as perf:
            try:
                work()
            finally:
                perf.send_signal(signal.SIGINT)
            calls, *reads = (int(it) for it in re.findall(r"^(\d+),", perf.communicate()[1], re.MULTILINE))
        return [calls, sum(reads)]

    def memory_mib(self) -> float:
        sizes = (Path(f"/proc/{node.process.pid}/statm").read_text() for node in self.cluster.servers.values())
        return sum(int(pages.split()[1]) for pages in sizes) * os.sysconf("SC_PAGESIZE") / 2**20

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
