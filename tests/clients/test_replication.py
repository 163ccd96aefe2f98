"""Streams to followers and the journal, between real processes."""

import re
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from drills.undo_drill import running, undo
from support.node import until
from support.tiered_cluster import BROKER, Cluster, Topic, value, values
from support.web import tool

PLAIN = {"retention.ms": -1}
STREAMED = "vltava_replica_streamed_fetches_total"
LOSSES = "vltava_journal_losses"


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Cluster]:
    settings = {"replica.stream.min.round.trip.ms": 0, "log.flush.interval.messages": 1, "log.journal.bytes": 1 << 20}
    # A checkpoint would empty the journal.
    settings["log.initial.task.delay.ms"] = 3_600_000
    with running(tmp_path, 2, **settings) as nodes:
        yield nodes


def until_streamed(nodes: Cluster, broker: int) -> None:
    before = nodes.metric(broker, STREAMED)
    until(f"broker {broker} gets a stream", lambda: nodes.metric(broker, STREAMED) > before + 1)


def status(nodes: Cluster) -> str:
    return tool("cluster", "status", "-b", nodes.address).stdout


def journal(nodes: Cluster, broker: int) -> bytes:
    while True:
        # A node that runs may remove the folder meanwhile.
        with suppress(FileNotFoundError):
            return b"".join(file.read_bytes() for file in nodes.directory.glob(f"{broker}/*/journal/*"))


def fill_journal(nodes: Cluster, topic: Topic, broker: int) -> int:
    """Writes records until the last one is in the journal, and returns their number."""
    count = 0

    def is_journaled() -> bool:
        nonlocal count
        count += 1
        topic.produce(count - 1, count)
        return value(count - 1) in journal(nodes, broker)

    until("the journal is in use", is_journaled)
    return count


def test_a_stream_gives_equal_logs_and_begins_again_after_each_change(nodes: Cluster) -> None:
    topic = nodes.create([1, 2], settings=PLAIN)
    until_streamed(nodes, 2)
    topic.send(nodes.producer(enable_idempotence=False, max_in_flight=50), range(500))
    topic.delete_records(100)
    nodes.create([1, 2], settings=PLAIN).produce(0, 1)
    until_streamed(nodes, 2)
    topic.produce(500, 510).move([2, 1])
    until_streamed(nodes, 1)
    topic.produce(510, 520)
    assert nodes.alter(BROKER, "", {"replica.stream.min.round.trip.ms": -1}) == 0
    assert topic.produce(520, 530).read() == values(100, 530)
    assert nodes.segments(topic, 1)[0].read_bytes() == nodes.segments(topic, 2)[0].read_bytes()


def test_records_that_were_only_sent_are_not_committed(nodes: Cluster) -> None:
    topic = nodes.create([1, 2], settings=PLAIN | {"min.insync.replicas": 2}).produce(0, 1)
    until_streamed(nodes, 2)
    nodes.servers[2].process.send_signal(signal.SIGSTOP)
    topic.send(nodes.producer(enable_idempotence=False, acks=1), range(1, 10))
    assert topic.fetch({0: 0})[0]["high_watermark"] == 1
    nodes.servers[2].process.send_signal(signal.SIGCONT)
    until("the follower confirms them", lambda: topic.fetch({0: 0})[0]["high_watermark"] == 10)


def test_the_journal_restores_a_segment_and_is_an_obstacle_for_kafka_until_a_clean_stop(nodes: Cluster) -> None:
    topic, server = nodes.create([2], settings=PLAIN), nodes.servers[2]
    count = fill_journal(nodes, topic, 2)

    def is_obstacle() -> bool:
        return "the journal may have" in tool("takeover", "check", server.file, "--back").stdout

    assert not is_obstacle()
    server.kill()
    assert is_obstacle()
    identity = nodes.segments(topic, 2)[0].parents[1] / "meta.properties"
    assert "version=1001" in identity.read_text().splitlines(), "earlier releases would start"
    [segment] = nodes.segments(topic, 2)
    segment.write_bytes(segment.read_bytes()[:-10])
    server.start()
    nodes.until_up(2)
    topic.until_led_by(2)
    assert topic.read() == values(0, count)
    fill_journal(nodes, nodes.create([2], settings=PLAIN), 2)
    server.stop()
    assert not list(nodes.directory.glob("2/*/journal*"))
    assert "version=1" in identity.read_text().splitlines()


def test_the_journal_wins_over_stale_bytes(nodes: Cluster) -> None:
    topic, server = nodes.create([2], settings=PLAIN), nodes.servers[2]
    count = fill_journal(nodes, topic, 2)
    server.kill()
    [segment] = nodes.segments(topic, 2)
    segment.write_bytes(segment.read_bytes()[:-10] + b"?" * 4000)
    server.start()
    nodes.until_up(2)
    topic.until_led_by(2)
    assert topic.read() == values(0, count)
    assert nodes.metric(2, LOSSES) == 0


def test_records_of_a_journal_that_does_not_fit_are_reported_and_can_be_read(nodes: Cluster) -> None:
    topic, server = nodes.create([2], settings=PLAIN).produce(0, 1), nodes.servers[2]
    last = value(fill_journal(nodes, topic, 2) - 1)
    server.kill()
    [segment] = nodes.segments(topic, 2)
    segment.write_bytes(b"")
    # The first checkpoint ends the replay.
    server.settings["log.initial.task.delay.ms"] = 0
    server.configure()
    server.start()
    until("the journal is replayed", lambda: list(nodes.directory.glob("2/*/journal.kept.????????")))
    [kept] = nodes.directory.glob("2/*/journal.kept.*.log")
    assert last.decode() in tool("dump-log", "--print-data-log", "--files", str(kept)).stdout
    until("the loss is shown", lambda: "the journal could not be replayed completely" in status(nodes))
    assert nodes.metric(2, LOSSES) > 0
    for file in nodes.directory.glob("2/*/journal.kept.*"):
        file.unlink()
    until("the alarm ends", lambda: ": well" in status(nodes) and nodes.metric(2, LOSSES) == 0)


def test_a_purge_reaches_the_journals(nodes: Cluster) -> None:
    topic = nodes.create([1, 2], settings=PLAIN)
    topic.delete_records(fill_journal(nodes, topic, 2))
    undo(nodes, "--purge", "--topic", topic.name, "--execute")
    assert not re.search(rb"record \d", journal(nodes, 1) + journal(nodes, 2))
