"""Replicas stay equal through absences and restarts, and find out when they are not."""

import base64
import struct
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from drills.mirror_cluster import Batch, batches_of
from drills.undo_drill import running
from support.acl_requests import BATCH
from support.dev_test import produce_request
from support.gcs_server import crc32c
from support.messages import Connection
from support.node import until
from support.replicas import COMPACTED, HASTY, compare, put, restart, status, stored, transact, transactional
from support.stores import new_store
from support.tiered_cluster import BROKER, EARLIEST_LOCAL, TIERED, Cluster, Topic, value
from support.web import tool

PLAIN = {"retention.ms": -1}
# On a busy machine, a comparison in the background pauses for up to half a minute after each of its steps.
BACKGROUND_SECONDS = 500


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Cluster]:
    with running(tmp_path, 3, **{"log.cleaner.backoff.ms": 50}) as nodes:
        yield nodes


def with_checksum(batch: bytes) -> bytes:
    return batch[:17] + base64.b64decode(crc32c(batch[21:])) + batch[21:]


def until_equal(nodes: Cluster, topic: Topic) -> None:
    """A replica that lags or moves may be unknown for a moment, but never different."""

    def is_equal() -> bool:
        code, said = compare(nodes, topic)
        assert code != 1, said
        return code == 0

    until("the replicas are equal", is_equal)


def test_a_broker_that_was_away_for_long_misses_no_tombstone_and_no_marker(nodes: Cluster) -> None:
    def until_compacted(what: str, is_done: Callable[[], bool]) -> None:
        def is_done_after_a_write() -> bool:
            put(topic, plain, "clock", "tick")
            return is_done()

        until(what, is_done_after_a_write)

    topic, plain, writer = nodes.create([1, 2, 3], settings=HASTY), nodes.producer(), transactional(nodes)
    put(topic, plain, "deleted", "a deleted value")
    writer.begin_transaction()
    put(topic, writer, "aborted", "an aborted value")
    nodes.servers[3].stop()
    writer.abort_transaction(60)
    put(topic, plain, "deleted", None)
    transact(topic, writer, "committed", commits=True)
    until_compacted("compaction goes on", lambda: b" value" not in stored(nodes, topic, 1))
    until_compacted("compaction waits", lambda: "until broker 3 is in sync" in status(nodes))
    assert b"deleted" in stored(nodes, topic, 1) and nodes.metric(1, "vltava_compaction_waiting_partitions") == 1

    restart(nodes, topic, 3)
    topic.move([3, 1, 2])
    assert set(topic.read()) - {None, b"tick", b"a deleted value"} == {b"committed"}
    until_compacted("the tombstone goes", lambda: all(b"deleted" not in stored(nodes, topic, at) for at in (1, 2, 3)))
    assert set(topic.read()) == {b"tick", b"committed"}
    until_equal(nodes, topic)


@pytest.mark.parametrize("stop", ["stop", "kill"])
def test_each_of_five_batches_is_recognised_after_a_restart(nodes: Cluster, stop: str) -> None:
    def send() -> list[tuple[int, int]]:
        answers = []
        with closing(Connection(nodes.ports[2])) as connection:
            for sequence in range(5):
                batch = with_checksum(BATCH[:43] + struct.pack(">qhi", 7, 0, sequence) + BATCH[57:])
                answer = connection.ask("Produce", 9, produce_request(topic.name, batch=batch))
                answers.append(answer["responses"][0]["partition_responses"][0])
        return [(answer["error_code"], answer["base_offset"]) for answer in answers]

    # The batches are decades old, which must not make their producer expire.
    topic = nodes.create([2], settings=PLAIN | {"message.timestamp.type": "LogAppendTime"})
    first = send()
    getattr(nodes.servers[2], stop)()
    restart(nodes, topic, 2)
    topic.until_led_by(2)
    assert send() == first == [(0, offset) for offset in range(5)]


def rewrite(nodes: Cluster, topic: Topic, broker: int, change: Callable[[Batch], bytes]) -> None:
    """Changes a replica in a way that no checksum shows."""
    nodes.servers[broker].stop()
    [segment] = nodes.segments(topic, broker)
    segment.write_bytes(b"".join(map(change, batches_of(segment.read_bytes()))))
    for index in segment.parent.glob("*index"):
        index.unlink()
    restart(nodes, topic, broker)


def test_a_changed_value_is_found_in_the_background_and_nothing_is_deleted(nodes: Cluster) -> None:
    topic = nodes.create([1, 2, 3], settings=PLAIN).produce(0, 90)
    assert compare(nodes, topic) == (0, "Partitions: 1 equal, 0 different, 0 unknown, 0 with one replica.\n")
    rewrite(nodes, topic, 3, lambda batch: with_checksum(batch.data.replace(value(77), b"record ??")))
    assert nodes.alter(BROKER, "", {"replica.comparison.interval.ms": 1000}) == 0
    line = "offset 77 differs between broker 3 and brokers 1, 2"
    problem = f"the replicas of {topic.name}-0 differ (docs/recovery.md): {line}"
    until("it is shown", lambda: problem in status(nodes), BACKGROUND_SECONDS)
    assert ": degraded" in status(nodes) and nodes.metric(1, "vltava_replica_differences") == 1
    code, said = compare(nodes, topic)
    assert code == 1 and f"{topic.name}-0: {line}" in said
    assert b"record ??" in stored(nodes, topic, 3) and value(77) in stored(nodes, topic, 1)


def test_a_returned_key_is_found(nodes: Cluster) -> None:
    topic, producer = nodes.create([1, 2, 3], settings=COMPACTED), nodes.producer()
    for key, text in ("kept", "1"), ("deleted", "2"), ("deleted", None), ("kept", "3"):
        put(topic, producer, key, text)
    rewrite(nodes, topic, 2, lambda batch: b"" if batch.offset == 2 else batch.data)
    code, said = compare(nodes, topic)
    assert code == 1 and "offset 1 differs between broker 2 and brokers 1, 3" in said, said


@pytest.mark.parametrize("settings", [PLAIN, COMPACTED], ids=["plain", "compacted"])
def test_a_missing_marker_is_found(nodes: Cluster, settings: dict[str, Any]) -> None:
    topic, producer = nodes.create([1, 2, 3], settings=settings), transactional(nodes)
    transact(topic, producer, "aborted", commits=False)
    transact(topic, producer, "committed", commits=True)
    topic.until_offset(-1, 4)
    until_equal(nodes, topic)
    rewrite(nodes, topic, 3, lambda batch: b"" if batch.offset == 1 else batch.data)
    code, said = compare(nodes, topic)
    assert code == 1 and "between broker 3 and brokers 1, 2" in said, said


def test_a_comparison_on_request_needs_alter_on_the_cluster(tmp_path: Path) -> None:
    settings = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    with running(tmp_path, 2, **settings, **{"allow.everyone.if.no.acl.found": "true"}) as nodes:
        topic = nodes.create([1, 2], settings=PLAIN).produce(0, 1)
        until_equal(nodes, topic)
        rights = ["--cluster", "--allow-principal", "User:*", "--operation", "ClusterAction", "--operation", "Describe"]
        assert tool("acls", "-b", nodes.address, "--add", *rights).returncode == 0
        until("it is refused", lambda: "needs the permission Alter on the cluster" in compare(nodes, topic)[1])


def test_tiered_encrypted_and_moving_replicas_raise_no_alarm(tmp_path: Path) -> None:
    (keys := tmp_path / "keys").write_text(tool("master-keys", "new", "one").stdout)
    keys.chmod(0o600)
    settings = {"remote.log.storage.system.enable": "true", "replica.comparison.interval.ms": 200}
    settings |= {"encryption.keys.location": keys, "log.cleaner.backoff.ms": 50}
    with new_store() as store, running(tmp_path, 3, **store.properties(), **settings) as nodes:
        encrypted: dict[str, Any] = {"encryption.key": "one"}
        topics = [nodes.create([1, 2], settings=kind) for kind in (TIERED, PLAIN | encrypted)]
        compacted, producer = nodes.create([1, 2], settings=HASTY | encrypted), nodes.producer()
        for first, replicas in (0, [2, 3]), (10, [3, 1, 2]):
            for number in range(30):
                put(compacted, producer, f"key {number % 7}", f"{first} {number}" if number % 4 else None)
            for topic in topics:
                topic.produce(first, first + 10)
            topics[0].until_offset(EARLIEST_LOCAL, first + 8)
            for topic in *topics, compacted:
                topic.move(replicas)
                until_equal(nodes, topic)

        def compared(result: str) -> float:
            series = f'vltava_replica_comparisons_total{{result="{result}"}}'
            return sum(nodes.metric(broker, series) for broker in nodes.servers)

        before = compared("equal")
        until("more are compared in the background", lambda: compared("equal") > before + 10, BACKGROUND_SECONDS)
        assert compared("different") == 0
