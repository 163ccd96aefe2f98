"""The measures. Each gives the rows of one table, and its docstring stands above that table."""

import itertools
import socket
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from comparison.nodes import Sample, result
from support.node import SYNC
from support.nodes import combined, split

Rows = Iterator[tuple[str, float]]
MEASURES: dict[str, Callable[[Sample], Rows]] = {}
# These need a network namespace of their own.
APART = ("distance", "zones")
# These run only if they are named.
LONG = ("retention",)


def measure(function: Callable[[Sample], Rows]) -> Callable[[Sample], Rows]:
    MEASURES[function.__name__] = function
    return function


def start(nodes: Sample, count: int, *, is_split: bool = False, **more: Any) -> None:
    nodes.format((split if is_split else combined)(count), **more)
    nodes.start()
    nodes.load("ready", t="ready", rf=count)


def keeping(size: int) -> dict[str, int]:
    """Settings that leave each partition a segment or two of this size, so that no warm-up fills the disk."""
    times = {"log.retention.check.interval.ms": 5_000, "log.segment.delete.delay.ms": 1_000}
    return {"log.segment.bytes": size, "log.retention.bytes": size, **times}


def with_cpu(nodes: Sample, verb: str, **options: object) -> tuple[Any, float]:
    before = nodes.cpu_seconds()
    return nodes.load(verb, **options), nodes.cpu_seconds() - before


def latencies(name: str, quantiles: dict[str, float]) -> Rows:
    for quantile in ("p50", "p99"):
        yield f"{name}: {quantile}, ms", quantiles[f"{quantile}_us"] / 1e3


def throughput(nodes: Sample, name: str, verb: str, n: int, **options: object) -> Rows:
    """Passes `n` records of 1 KB as fast as they go."""
    # On a virtual machine the first use of a page costs more than the write into it.
    with (pages := nodes.folder / "pages").open("wb") as file:
        file.writelines([bytes(1 << 20)] * (n * len(nodes.cluster.ports) >> 10))
    pages.unlink()
    found, cpu = with_cpu(nodes, verb, n=n, rate=0, **options)
    yield f"{name}: MB/s", found["MB_s"]
    yield f"{name}: CPU-s/GB", cpu / (n * 1024 / 1e9)


def steady(nodes: Sample, name: str, rate: int, **options: object) -> Rows:
    """Writes records of 512 bytes with three replicas for eight seconds."""
    options |= {"size": 512, "rate": rate, "rf": 3}
    nodes.warm_up(lambda: nodes.load("flood", n=3 * rate, **options))
    count, writes = 8 * rate, nodes.disk_writes()
    found, cpu = with_cpu(nodes, "flood", n=count, **options)
    yield f"{name}: CPU a record, µs", cpu / count * 1e6
    if nodes.cluster.servers[1].settings[SYNC] == 1:
        yield f"{name}: disk writes a record", (nodes.disk_writes() - writes) / count
    yield from latencies(name, found["produce"])


@measure
def one_node(nodes: Sample) -> Rows:
    """One node and one partition, records of 1 KB. Each block has four samples of consuming."""
    nodes.settings |= keeping(1 << 30)
    start(nodes, 1)
    nodes.warm_up(lambda: nodes.load("flood", t="warm", n=400_000, rate=0))
    yield from throughput(nodes, "produce", "flood", 600_000, t="plain")
    nodes.warm_up(lambda: nodes.load("drain", t="plain", n=600_000))
    for _ in range(4):
        yield from throughput(nodes, "consume", "drain", 600_000, t="plain")
    for _ in range(4):
        nodes.evict("plain")
        yield from throughput(nodes, "consume from the disk", "drain", 600_000, t="plain")
    nodes.warm_up(lambda: nodes.load("flood", t="warm", n=200_000, rate=0, codec="zstd"))
    yield from throughput(nodes, "produce with zstd", "flood", 300_000, t="packed", codec="zstd")
    nodes.warm_up(lambda: nodes.load("flood", t="warm", n=10_000, rate=5_000, readers=1, linger=0))
    yield from latencies("to a consumer, 1,000/s", nodes.load("latency", t="single", n=5_000)["e2e"])


@measure
def live(nodes: Sample) -> Rows:
    """One node and one partition, with three consumers of the newest records. The CPU includes the producing."""
    nodes.settings |= keeping(1 << 30)
    start(nodes, 1)
    options: dict[str, Any] = {"size": 1_000, "readers": 3}
    nodes.warm_up(lambda: nodes.load("flood", n=150_000, rate=50_000, **options))
    for megabytes in (10, 25, 50, 100):
        found, cpu = with_cpu(nodes, "flood", n=5_000 * megabytes, rate=1_000 * megabytes, **options)
        yield f"{megabytes} MB/s: CPU-s/GB", cpu / (5 * megabytes / 1e3)
        yield from latencies(f"{megabytes} MB/s", found["produce"])


@measure
def catch_up(nodes: Sample) -> Rows:
    """One node with 1,000 records/s to a consumer, while others read 1.5 GB that have left the page cache."""
    start(nodes, 1)
    nodes.load("flood", t="old", n=1_500_000, rate=0)
    nodes.warm_up(lambda: nodes.load("flood", t="warm", n=10_000, rate=5_000, readers=1, linger=0))
    nodes.evict("old")
    yield from latencies("alone", nodes.load("latency", t="alone", n=5_000)["e2e"])
    live, speeds = nodes.spawn("latency", t="beside", n=5_000), []
    while live.poll() is None:
        speeds.append(nodes.load("drain", t="old", n=1_500_000)["MB_s"])
        nodes.evict("old")
    yield from latencies("beside the old records", result(live)["e2e"])
    yield "the old records, MB/s", statistics.median(speeds)


def sustain(nodes: Sample, seconds: int) -> Rows:
    start(nodes, 1)
    options: dict[str, Any] = {"size": 1_000, "rate": 50_000, "p": 16, "producers": 4, "linger": "1ms", "limit": "1h"}
    nodes.warm_up(lambda: nodes.load("flood", n=150_000, **options))
    before = nodes.disk_bytes()
    acknowledged = nodes.load("flood", n=50_000 * seconds, **options)["produce"]
    yield from latencies("50 MB/s", acknowledged)
    yield "50 MB/s: p99.9, ms", acknowledged["p999_us"] / 1e3
    yield "bytes to the disk for a byte of the records", (nodes.disk_bytes() - before) / (50e6 * seconds)


@measure
def sustained(nodes: Sample) -> Rows:
    """One node takes 50 MB/s into 16 partitions for a minute, from four producers with `linger.ms=1`."""
    yield from sustain(nodes, 60)


@measure
def retention(nodes: Sample) -> Rows:
    """The load of `sustained` for 15 minutes, while segments of 128 MiB are rolled and deleted."""
    nodes.settings |= {"log.segment.bytes": 128 << 20, "log.retention.bytes": 128 << 20}
    nodes.settings |= {"log.retention.check.interval.ms": 10_000}
    yield from sustain(nodes, 900)
    nodes.close()
    yield "GB that are left", sum(it.stat().st_size for it in nodes.folder.glob("**/load-*/*.log")) / 1e9


@measure
def sustained_wide(nodes: Sample) -> Rows:
    """Three nodes and replicas on one disk take 16 MB/s into 3,000 partitions for a minute, in records of 16 KB."""
    start(nodes, 3)
    nodes.load("topics", t="wide", n=1, p=3_000, rf=3)
    nodes.load("flood", t="wide-0", n=60_000, size=64, rate=0)
    options: dict[str, Any] = {"t": "wide-0", "size": 16_000, "rate": 1_000, "producers": 4, "linger": "1ms"}
    nodes.warm_up(lambda: nodes.load("flood", n=3_000, **options))
    yield from latencies("16 MB/s", nodes.load("flood", n=60_000, **options)["produce"])


@measure
def queues(nodes: Sample) -> Rows:
    """One node, six partitions with records of 100 bytes, and Kafka's Java share consumer with default settings."""
    start(nodes, 1)
    count, groups = 2_000_000, itertools.count()
    nodes.load("flood", t="jobs", p=6, n=count, size=100, rate=0, linger="1ms")
    nodes.warm_up(lambda: nodes.share("jobs", f"warm-{next(groups)}", count // 4))
    before = nodes.cpu_seconds()
    nodes.share("jobs", "workers", count)
    yield "CPU for a million records, s", (nodes.cpu_seconds() - before) / count * 1e6


@measure
def administration(nodes: Sample) -> Rows:
    """One node that has just started."""
    nodes.format(combined(1))
    first = nodes.spawn("ready")
    nodes.start()
    yield "from the start to the first acknowledgement, ms", result(first)["acked_ms"]
    yield "resident memory, MiB", nodes.memory_mib()
    yield "1,000 new topics have leaders, s", nodes.load("topics", t="many", n=1_000)["led_s"]
    for protocol in ("classic", "consumer"):
        found = nodes.load("group", t=protocol, n=100, p=200, protocol=protocol)
        yield f"100 members join a {protocol} group, s", found["join_s"]
    nodes.cluster.servers[1].kill()
    first = nodes.spawn("ready")
    nodes.start()
    yield "from a start after `kill -9` to an acknowledgement, ms", result(first)["acked_ms"]


@measure
def production(nodes: Sample) -> Rows:
    """Three nodes and replicas, TLS for clients and replication, 24 partitions, four producers, two consumers."""
    options: dict[str, Any] = {"p": 24, "rf": 3, "producers": 4, "readers": 2, **nodes.secure()}
    nodes.settings |= keeping(64 << 20)
    nodes.format(combined(3))
    nodes.start()
    nodes.load("ready", t="ready", **options)
    nodes.warm_up(lambda: nodes.load("flood", n=100_000, rate=0, **options))
    yield from throughput(nodes, "records of 1 KB", "flood", 400_000, **options)


@measure
def narrow(nodes: Sample) -> Rows:
    """Three nodes and replicas, 3,000 records/s from ten producers with `linger.ms=5`, one consumer."""
    start(nodes, 3)
    options: dict[str, Any] = {"p": 24, "producers": 10, "readers": 1}
    yield from steady(nodes, "24 partitions", 3_000, **options)
    # Counting slows the calls down, so it has a load of its own.
    counts = nodes.system_calls(lambda: nodes.load("flood", n=9_000, size=512, rate=3_000, rf=3, **options))
    for name, count in zip(("system calls", "reads of files"), counts or (), strict=False):
        yield f"{name} a record", count / 9_000
    yield from steady(nodes, "300 records/s", 300, **options)


@measure
def wide(nodes: Sample) -> Rows:
    """The load of `narrow`, spread over many partitions."""
    start(nodes, 3)
    nodes.load("topics", t="wide", n=1, p=3_000, rf=3)
    nodes.load("flood", t="wide-0", n=60_000, size=64, rate=0)
    yield from steady(nodes, "3,000 partitions", 3_000, t="wide-0", producers=10, readers=1)
    yield "resident memory of all nodes, MiB", nodes.memory_mib()


@measure
def unsynced(nodes: Sample) -> Rows:
    """Three nodes and replicas on one disk, two producers, 300 partitions."""
    start(nodes, 3)
    yield from steady(nodes, "2,000 records/s", 2_000, p=300, producers=2)


@measure
def synced(nodes: Sample) -> Rows:
    """The load of `unsynced` with `flush.messages=1`, and ten times that load."""
    start(nodes, 3, is_synced=True)
    for rate in (2_000, 20_000):
        yield from steady(nodes, f"{rate:,} records/s", rate, p=300, producers=2)


def round_trip_us(address: tuple[str, int]) -> float:
    """The median time of an ApiVersions request."""
    times = []
    with socket.create_connection(address) as link, link.makefile("rb") as answers:
        for _ in range(400):
            begun = time.perf_counter()
            link.sendall(bytes.fromhex("0000000a 0012 0000 00000001 0000"))
            answers.read(int.from_bytes(answers.read(4)))
            times.append((time.perf_counter() - begun) * 1e6)
    return statistics.median(times)


@measure
def distance(nodes: Sample) -> Rows:
    """Three nodes and replicas, with 20 ms for a round trip between them. The clients are near."""
    start(nodes, 3, round_trip_ms=20)
    options = {"t": "small", "size": 512, "rate": 200, "p": 24, "rf": 3, "producers": 20, "linger": 0, "staggered": 1}
    nodes.warm_up(lambda: nodes.load("flood", n=600, **options))
    with ThreadPoolExecutor() as pool:
        trip = pool.submit(round_trip_us, nodes.far)
        acknowledged = nodes.load("flood", n=1_600, **options)["produce"]
    for quantile in ("p50", "p99"):
        yield f"round trips to an acknowledgement, {quantile}", acknowledged[f"{quantile}_us"] / trip.result()
    whole = nodes.load("transact", t="whole", n=40, p=3, rf=3)["transaction"]
    yield "round trips for a transaction in three partitions", whole["p50_us"] / trip.result()
    yield from throughput(nodes, "one partition", "flood", 300_000, t="large", rf=3)


@measure
def zones(nodes: Sample) -> Rows:
    """Three nodes and replicas in the zones of one region, 1,000 single records a second. The clients are near."""
    options = {"t": "small", "size": 512, "rate": 1_000, "p": 24, "rf": 3, "producers": 20, "linger": 0, "staggered": 1}
    near_us = 0.0
    for ms in (0, 0.5, 1, 2):
        start(nodes, 3, round_trip_ms=ms)
        nodes.warm_up(lambda: nodes.load("flood", n=2_000, **options))
        found, cpu = with_cpu(nodes, "flood", n=4_000, **options)
        p50_us = found["produce"]["p50_us"]
        near_us = near_us or p50_us
        yield f"{ms} ms apart: p50, ms", p50_us / 1e3
        if ms:
            yield f"{ms} ms apart: further round trips", (p50_us - near_us) / round_trip_us(nodes.far)
        yield f"{ms} ms apart: CPU a record, µs", cpu / 4_000 * 1e6


@measure
def failover(nodes: Sample) -> Rows:
    """Three controllers and three brokers: the longest time without a success after `kill -9`."""
    start(nodes, 3, is_split=True)
    for name, verb in (("the active controller: new topics", "control"), ("a leader: records", "gap")):
        load = nodes.begin(verb, t=verb, p=6, rf=3, hold="8s")
        time.sleep(2)
        nodes.cluster.servers[1 if verb == "gap" else nodes.load("quorum")["leader"]].kill()
        yield f"of {name}, ms", result(load)["gap_ms"]
        nodes.start()
