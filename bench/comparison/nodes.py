"""The nodes of one sample, what they consume, and the load generator that works with them."""

import json
import os
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any

from support import TOP, apache_kafka
from support.node import KAFKA, NEVER, SYNC, free_ports
from support.nodes import Nodes

# As Kafka's start script has them. The tests' switches would turn the optimising compiler off.
JVM = ["-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]
# The two ends of the link that the load `distance` makes.
NEAR, FAR = "10.9.0.1", "10.9.0.2"
TOOLS = (f"org.apache.kafka:kafka-tools:{apache_kafka.RELEASE}",)


def shipped(roles: str) -> dict[str, object]:
    """The settings in config/ for these roles, without addresses."""
    text = "".join((TOP / f"config/{role}.properties").read_text() for role in roles.split(","))
    unwanted = ["advertised.listeners", "controller.quorum.bootstrap.servers"]
    return {key: value for key, value in re.findall(r"(?m)^([\w.]+)=(.*)$", text) if key not in unwanted}


def idle_seconds() -> float:
    """Of all cores together, with their waits for disks."""
    return sum(map(int, Path("/proc/stat").read_text().split()[4:6])) / os.sysconf("SC_CLK_TCK")


class Sample:
    """A cluster of one program. Brokers have the ids from 1 on."""

    def __init__(self, program: str, folder: Path, settings: Mapping[str, object], warm_up_seconds: float) -> None:
        folder.mkdir(exist_ok=True)
        self.program, self.folder, self.settings = program, folder, dict(settings)
        self.warm_up_seconds = warm_up_seconds if program == KAFKA else 0
        self.cluster = Nodes(folder, {}, {})
        self.loads: list[subprocess.Popen[str]] = []
        self.protocol = "PLAINTEXT"
        # The address of the first broker behind its delay, if the brokers are apart.
        self.far = ("", 0)
        # Whether the last load has left any.
        self.had_idle_time = True

    def secure(self) -> dict[str, object]:
        """Gives clients and replication TLS. Returns the option for the loads."""
        subprocess.check_output([TOP / "scripts/make-certs", self.folder])
        for store, file in (("keystore", "node.pem"), ("truststore", "trust.pem")):
            self.settings |= {f"ssl.{store}.type": "PEM", f"ssl.{store}.location": self.folder / file}
        self.protocol = "SSL"
        return {"ca": self.folder / "trust.pem"}

    def format(self, roles: Mapping[int, str], *, round_trip_ms: float = 0, is_synced: bool = False) -> None:
        """Prepares new nodes from the sample files for production. `round_trip_ms` delays replication."""
        self.close()
        count = sum("broker" in its for its in roles.values())
        settings: dict[str, object] = {
            "listener.security.protocol.map": f"BROKER:{self.protocol},CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "FAR" if round_trip_ms else "BROKER",
            "min.insync.replicas": min(count, 2),
            "offsets.topic.replication.factor": count,
            "offsets.topic.num.partitions": 8,
            "transaction.state.log.replication.factor": count,
            "transaction.state.log.num.partitions": 8,
            "share.coordinator.state.topic.replication.factor": count,
            "share.coordinator.state.topic.min.isr": min(count, 2),
            "group.initial.rebalance.delay.ms": 0,
            # Both programs sync, or neither. Without the setting, a lone replica of Vltava would.
            SYNC: 1 if is_synced else NEVER,
        }
        if round_trip_ms and self.program == KAFKA:
            # Its small default buffers would limit a long link. These values leave them to the kernel.
            sides = ("socket.send", "socket.receive", "replica.socket.receive")
            settings |= {f"{side}.buffer.bytes": -1 for side in sides}
        folder = Path(tempfile.mkdtemp(dir=self.folder))
        self.cluster = Nodes(folder, roles, settings | self.settings, listener="BROKER")
        for id_, server in self.cluster.servers.items():
            server.kafka = apache_kafka.Jvm(switches=JVM)
            server.settings = shipped(roles[id_]) | server.settings
        if round_trip_ms:
            self.begin("distance", limit="1h", **{"one-way": f"{round_trip_ms / 2}ms"})
            for broker, port in zip(reversed(self.cluster.brokers), free_ports(count), strict=True):
                broker.add_listener("FAR", port, port, self.protocol)
                for key, host in (("listeners", NEAR), ("advertised.listeners", FAR)):
                    broker.settings[key] = broker.settings[key].replace("FAR://127.0.0.1", f"FAR://{host}")
                self.far = (FAR, port)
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
        load, times = self.spawn(verb, **options), [(time.monotonic(), idle_seconds())]
        while load.returncode is None:
            with suppress(subprocess.TimeoutExpired):
                load.wait(0.25)
            times.append((time.monotonic(), idle_seconds()))
        shares = [(after[1] - before[1]) / (after[0] - before[0]) for before, after in pairwise(times)]
        # `flood` begins with two idle seconds. A single question is too short for the kernel's counts.
        idle = statistics.median(shares[8:] or shares)
        self.had_idle_time = len(shares) == 1 or idle > 0.05 * (os.cpu_count() or 1)
        return result(load)

    def share(self, topic: str, group: str, count: int) -> None:
        """Has a new share group read `count` records from the start of a topic."""

        def run(main: str, line: str) -> str:
            common = ["--bootstrap-server", self.cluster.address, "--group", group]
            command = apache_kafka.java(main, *common, *line.split(), more=TOOLS)
            return subprocess.run(command, capture_output=True, text=True, check=True).stdout

        run("org.apache.kafka.tools.ConfigCommand", "--alter --add-config share.auto.offset.reset=earliest")
        line = f"--topic {topic} --num-records {count} --timeout 60000"
        printed = run("org.apache.kafka.tools.ShareConsumerPerformance", line)
        assert "WARNING" not in printed, printed

    def warm_up(self, work: Callable[[], object]) -> None:
        """Repeats the work until its last periods have not made it 3 % cheaper. Vltava's period is one round."""
        costs: list[float] = []
        # A busy JVM can go for two periods without a gain, long before its compiler is done.
        last = 4 if self.program == KAFKA else 2
        while len(costs) <= last or min(costs[-last:]) < 0.97 * min(costs[:-last]):
            end, cpu, rounds = time.monotonic() + self.warm_up_seconds / (last + 1), self.cpu_seconds(), 0
            while not rounds or time.monotonic() < end:
                work()
                rounds += 1
            costs.append((self.cpu_seconds() - cpu) / rounds)
        print("warm-up, seconds of CPU a round:", *(f"{it:.3g}" for it in costs), file=sys.stderr)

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

    def disk_counts(self) -> list[int]:
        device = self.folder.stat().st_dev
        file = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        # A directory in memory has no device.
        return [int(it) for it in file.read_text().split()] if file.exists() else [0] * 16

    def disk_writes(self) -> int:
        """The writes and flushes that the nodes' disk has completed."""
        counts = self.disk_counts()
        return counts[4] + counts[15]

    def disk_bytes(self) -> int:
        """The bytes that the nodes' disk has got, after a sync."""
        os.sync()
        return self.disk_counts()[6] * 512

    def evict(self, topic: str) -> None:
        """Takes the first node's records of a topic out of the page cache."""
        for segment in self.cluster.servers[1].data.glob(f"{topic}-*/*.log"):
            with segment.open() as file:
                os.fsync(file)
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def result(load: subprocess.Popen[str]) -> Any:
    printed, errors = load.communicate()
    assert load.returncode == 0, errors
    found = json.loads(printed)
    assert not found.get("error"), found
    return found
