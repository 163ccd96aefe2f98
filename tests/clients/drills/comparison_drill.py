"""Measures the CPU time and the page cache that the comparison of replicas takes, on three nodes at rest."""

import subprocess
import tempfile
import time
from pathlib import Path

from drills.undo_drill import running
from drills.volumes_drill import empty_page_cache
from support.tiered_cluster import BROKER, Cluster
from support.web import tool

SECONDS = 30
# The fixture's timers are far shorter than those of a real node.
SETTINGS = {"log.retention.check.interval.ms": 300_000, "replica.comparison.interval.ms": -1}


def cached_megabytes(files: list[Path]) -> float:
    sizes = subprocess.check_output(["fincore", "--bytes", "--noheadings", "--output", "RES", *files], text=True)
    return sum(map(int, sizes.split())) / 1e6


def read_megabytes(nodes: Cluster) -> float:
    counters = (Path(f"/proc/{server.process.pid}/io").read_text() for server in nodes.servers.values())
    return sum(int(text.split("read_bytes: ")[1].split()[0]) for text in counters) / 1e6


def watch(nodes: Cluster, title: str, files: list[Path]) -> None:
    before, read = [server.cpu_seconds() for server in nodes.servers.values()], read_megabytes(nodes)
    time.sleep(SECONDS)
    used = [100 * (server.cpu_seconds() - was) / SECONDS for server, was in zip(nodes.servers.values(), before)]
    print(f"{title}: {', '.join(f'{one:.2f}' for one in used)} % of a core", end="; ")
    print(f"{read_megabytes(nodes) - read:.0f} MB read, {cached_megabytes(files):.1f} MB in the page cache", flush=True)


def measure(folder: Path, title: str, replicas: list[list[int]], records: int) -> None:
    with running(folder, 3, **SETTINGS) as nodes:
        topic = nodes.create(*replicas, settings={"retention.ms": -1})
        load = ["--topic", topic.name, "--num-records", str(records), "--record-size", "1000", "--throughput", "-1"]
        assert tool("producer-perf-test", "--bootstrap-server", nodes.address, *load).returncode == 0
        files = list(folder.glob(f"*/*/{topic.name}-*/*.log"))
        empty_page_cache(folder)
        watch(nodes, f"{title}, not compared", files)
        assert nodes.alter(BROKER, "", {"replica.comparison.interval.ms": 0}) == 0
        watch(nodes, f"{title}, compared", files)
        began = time.monotonic()
        assert tool("replica-verification", "--broker-list", nodes.address, "--compare").returncode == 0
        print(f"--compare: {time.monotonic() - began:.1f} s; {cached_megabytes(files):.1f} MB in the page cache")


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        measure(Path(folder) / "large", "one partition of 500 MB", [[1, 2, 3]], 500_000)
        measure(Path(folder) / "small", "300 partitions of 100 kB", [[1, 2, 3], [2, 3, 1], [3, 1, 2]] * 100, 30_000)


if __name__ == "__main__":
    main()
