"""Work on many things is done in bulk. These tests count calls, trips between threads, requests and connections."""

import re
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from support.messages import Connection, Fields
from support.node import Node, until

PARTITIONS = 120
LATEST, EARLIEST, MAX_TIMESTAMP = -1, -2, -3
TIME = 1_700_000_000_000


def parts(response: Fields, *keys: str, topics: str = "topics") -> set[tuple[Any, ...]]:
    """The different answers for the partitions of one topic."""
    [topic] = response[topics]
    assert len(topic["partitions"]) == PARTITIONS
    return {tuple(partition[key] for key in keys) for partition in topic["partitions"]}


def offsets(peer: Connection, topic: str, timestamp: int, isolation: int = 0) -> set[tuple[Any, ...]]:
    partitions = [{"partition_index": index, "timestamp": timestamp} for index in range(PARTITIONS)]
    request = {"replica_id": -1, "isolation_level": isolation, "topics": [{"name": topic, "partitions": partitions}]}
    return parts(peer.ask("ListOffsets", 11, request), "error_code", "offset")


def sizes(peer: Connection, topic: str) -> set[tuple[Any, ...]]:
    request = {"topics": [{"topic": topic, "partitions": list(range(PARTITIONS))}]}
    return parts(peer.ask("DescribeLogDirs", 1, request)["results"][0], "partition_size")


def epoch_ends(peer: Connection, topic: str) -> set[tuple[Any, ...]]:
    partitions = [{"partition": index, "leader_epoch": 0} for index in range(PARTITIONS)]
    response = peer.ask("OffsetForLeaderEpoch", 4, {"topics": [{"topic": topic, "partitions": partitions}]})
    return parts(response, "error_code", "leader_epoch", "end_offset")


def producers(peer: Connection, topic: str) -> set[tuple[Any, ...]]:
    request = {"topics": [{"name": topic, "partition_indexes": list(range(PARTITIONS))}]}
    [described] = peer.ask("DescribeProducers", 0, request)["topics"]
    return {(partition["error_code"], len(partition["active_producers"])) for partition in described["partitions"]}


def fetch(topic: str, wait_ms: int = 0) -> Fields:
    partitions = [{"partition": index, "partition_max_bytes": 1000} for index in range(PARTITIONS)]
    return {"max_wait_ms": wait_ms, "min_bytes": 1, "topics": [{"topic": topic, "partitions": partitions}]}


@contextmanager
def file_calls(node: Node, topic: str) -> Iterator[list[str]]:
    """Collects the node's system calls that name a file of the topic."""
    calls: list[str] = []
    command = ["strace", "-f", "-s", "200", "-e", "trace=%file", "-p", str(node.process.pid)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as strace:
        assert strace.stderr
        assert "attached" in strace.stderr.readline()
        # A full pipe would stop the node.
        with ThreadPoolExecutor(1) as pool:
            reading = pool.submit(strace.stderr.readlines)
            try:
                yield calls
            finally:
                strace.terminate()
        calls += [line for line in reading.result() if f"/{topic}-" in line]


def sleeps(node: Node, action: Callable[[], object]) -> int:
    """How often the node's threads wait during `action`. A trip to another thread makes two of them wait."""

    def so_far() -> dict[Path, int]:
        counts = {}
        for status in Path(f"/proc/{node.process.pid}/task").glob("*/status"):
            with suppress(OSError):
                counts[status] = int(re.findall(r"\bvoluntary_ctxt_switches:\s+(\d+)", status.read_text())[0])
        return counts

    before = so_far()
    action()
    return sum(count - before.get(thread, 0) for thread, count in so_far().items())


def ask_about_idle(peer: Connection) -> None:
    for timestamp, offset in (LATEST, 0), (EARLIEST, 0), (MAX_TIMESTAMP, -1), (-4, 0), (-5, -1), (-6, -1), (TIME, -1):
        for isolation in 0, 1:
            assert offsets(peer, "idle", timestamp, isolation) == {(0, offset)}
    assert sizes(peer, "idle") == {(0,)}
    assert epoch_ends(peer, "idle") == {(0, 0, 0)}
    assert producers(peer, "idle") == {(0, 0)}
    assert parts(peer.ask("Fetch", 12, fetch("idle")), "error_code", "high_watermark", topics="responses") == {(0, 0)}


def test_questions_about_many_partitions_need_no_trip_for_each(own_node: Node) -> None:
    with closing(Connection(own_node.port())) as peer:
        # Retention would open the logs that have records.
        shape = {"num_partitions": PARTITIONS, "replication_factor": 1}
        shape |= {"configs": [{"name": "retention.ms", "value": "-1"}]}
        peer.ask("CreateTopics", 7, {"topics": [{"name": name, **shape} for name in ("idle", "used")], "timeout_ms": 60000})
        producer = Producer({"bootstrap.servers": own_node.address, "enable.idempotence": True})
        for partition in range(PARTITIONS):
            producer.produce("used", b"value", partition=partition, timestamp=TIME)
        assert producer.flush(60) == 0
        ask_about_idle(peer)
        used_sizes = sizes(peer, "used")
        assert (0,) not in used_sizes

    own_node.stop()
    own_node.start(own_node.port())
    with closing(Connection(own_node.port())) as peer:
        # The first question reads the directories, and later ones find what it has read.
        until("the node leads", lambda: offsets(peer, "idle", LATEST) == {(0, 0)})
        with file_calls(own_node, "idle") as calls:
            ask_about_idle(peer)
        assert calls == []
        assert sizes(peer, "used") == used_sizes
        with file_calls(own_node, "used") as calls:
            assert offsets(peer, "used", LATEST) == {(0, 1)}
            assert sizes(peer, "used") == used_sizes
        assert calls == []

        # These open the logs.
        assert offsets(peer, "used", EARLIEST) == {(0, 0)}
        assert producers(peer, "used") == {(0, 1)}
        for timestamp, offset in (TIME, 0), (MAX_TIMESTAMP, 0), (TIME + 1, -1):
            assert offsets(peer, "used", timestamp) == {(0, offset)}
        # The node's timers make it wait too, so the best of several attempts counts.
        for topic in "idle", "used":
            search = partial(offsets, peer, topic, TIME)
            assert min(sleeps(own_node, search) for _ in range(5)) < PARTITIONS / 3

        # A consumer that waits at a closed log gets its first record, and nothing old is remembered.
        peer.send("Fetch", 12, fetch("idle", wait_ms=60_000))
        producer.produce("idle", b"first", partition=7)
        assert producer.flush(60) == 0
        assert b"first" in peer.receive("Fetch", 12)["responses"][0]["partitions"][7]["records"]
        assert offsets(peer, "idle", LATEST) == {(0, 0), (0, 1)}
        assert len(sizes(peer, "idle")) == 2
