"""What a replica lacks is decided by stored facts: its oldest segments, a tombstone, or a transaction's first batch."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import KafkaException

from drills.undo_drill import commit, committed, running
from support.node import until
from support.replicas import COMPACTED, HASTY, compare, put, restart, status, stored, transact, transactional
from support.stores import new_store
from support.tiered_cluster import BEGIN, BROKER, EARLIEST, LATEST, Cluster, Topic, value, values

# Each segment has two records.
SEGMENTED = {"retention.ms": -1, "segment.ms": 1500}

REPLICA_NOT_AVAILABLE, COORDINATOR_LOAD_IN_PROGRESS, OFFSET_NOT_AVAILABLE = 9, 14, 78


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Cluster]:
    with running(tmp_path, 3, **{"log.cleaner.backoff.ms": 50, "undo.window.ms": 0}) as nodes:
        yield nodes


def remove_segments(nodes: Cluster, topic: Topic, broker: int, which: slice = slice(2)) -> None:
    for segment in nodes.segments(topic, broker)[which]:
        for file in segment.parent.glob(f"{segment.stem}.*"):
            file.unlink()


def kept(nodes: Cluster, topic: Topic, broker: int, kind: str) -> bytes:
    folder = nodes.segments(topic, broker)[0].parent
    return b"".join(file.read_bytes() for file in folder.glob(f"{kind}.*/*.log"))


def with_distinct_keys(nodes: Cluster) -> Topic:
    """A compacted topic on the brokers 2 and 3, with four segments of one batch."""
    topic = nodes.create([2, 3], settings=COMPACTED | SEGMENTED | {"min.compaction.lag.ms": 86_400_000})
    producer = nodes.producer(batch_num_messages=100, linger_ms=10_000)
    # Records that wait for their topic's metadata may be sent one by one.
    producer.list_topics(topic.name, timeout=60)
    for number in range(400):
        producer.produce(topic.name, value(number), str(number), 0, timestamp=BEGIN + number // 100 * 2000)
    assert producer.flush(60) == 0
    return topic


def test_a_follower_fetches_its_oldest_segments_again(nodes: Cluster) -> None:
    topic = nodes.create([2, 3], settings=SEGMENTED).produce(0, 8)
    nodes.servers[3].stop()
    remove_segments(nodes, topic, 3)
    restart(nodes, topic, 3)
    topic.move([3, 2])
    assert topic.read() == values(0, 8)


def test_a_follower_that_the_partition_cannot_spare_is_repaired_as_the_status_advises(nodes: Cluster) -> None:
    topic = nodes.create([2, 3], settings=SEGMENTED | {"min.insync.replicas": 2}).produce(0, 8)
    nodes.servers[3].stop()
    remove_segments(nodes, topic, 3)
    restart(nodes, topic, 3)
    until("the status reports it", lambda: "oldest records" in status(nodes))
    assert "Add a replica first" in status(nodes)
    topic.move([2, 3, 1])
    nodes.servers[3].stop()
    restart(nodes, topic, 3)
    topic.move([3, 2])
    assert topic.read() == values(0, 8)


def test_a_leader_without_its_oldest_segments_hands_over_also_after_another_restart(nodes: Cluster) -> None:
    topic = nodes.create([2, 3], settings=SEGMENTED).produce(0, 8)
    nodes.servers[2].stop()
    topic.until_led_by(3)
    nodes.servers[3].stop()
    remove_segments(nodes, topic, 3)
    nodes.servers[3].start()
    topic.until_led_by(3)
    assert topic.offset(EARLIEST, broker=3) == 4
    nodes.servers[3].stop()
    nodes.servers[3].start()
    topic.until_led_by(3)
    # Broker 2 may have the records, so their readers wait.
    assert [topic.find(timestamp)["error_code"] for timestamp in (EARLIEST, BEGIN)] == [OFFSET_NOT_AVAILABLE] * 2
    assert topic.fetch({0: 3})[0]["error_code"] == REPLICA_NOT_AVAILABLE
    [later] = topic.fetch({0: 4})
    assert (later["error_code"], later["log_start_offset"]) == (0, 0)
    restart(nodes, topic, 2)
    topic.until_offset(EARLIEST, 0, broker=3)
    topic.move([3, 2])
    assert topic.read() == values(0, 8)


def test_a_follower_without_a_middle_segment_fetches_it_again_without_a_reader(nodes: Cluster) -> None:
    topic = nodes.create([2, 3, 1], settings=SEGMENTED).produce(0, 8)
    nodes.servers[3].stop()
    remove_segments(nodes, topic, 3, slice(1, 2))
    restart(nodes, topic, 3)
    until("broker 3 has the records", lambda: value(2) in stored(nodes, topic, 3))
    topic.move([3, 2, 1])
    assert topic.read() == values(0, 8)


def test_a_leader_without_a_middle_segment_hands_over_and_fetches_it_again(nodes: Cluster) -> None:
    # Only a reader is to find the gap.
    nodes.servers[3].settings["log.initial.task.delay.ms"] = 3_600_000
    nodes.servers[3].configure()
    topic = nodes.create([3, 2, 1], settings=SEGMENTED).produce(0, 8)
    nodes.servers[3].stop()
    remove_segments(nodes, topic, 3, slice(1, 2))
    restart(nodes, topic, 3)
    topic.move([3, 2, 1])
    assert topic.read() == values(0, 8)
    until("broker 3 has the records", lambda: value(2) in stored(nodes, topic, 3))
    topic.move([3, 2, 1])
    assert topic.read() == values(0, 8)


def test_a_tiered_leader_without_segments_that_are_not_uploaded_hands_over(tmp_path: Path) -> None:
    paused = {"remote.storage.enable": "true", "remote.log.copy.disable": "true"}
    tiering = {"remote.log.storage.system.enable": "true"}
    with new_store() as store, running(tmp_path, 3, **(store.properties() | tiering)) as nodes:
        topic = nodes.create([3, 2], settings=SEGMENTED | paused).produce(0, 8)
        nodes.servers[3].stop()
        remove_segments(nodes, topic, 3)
        restart(nodes, topic, 3)
        nodes.ask("ElectLeaders", 2, {"topic_partitions": [{"topic": topic.name, "partitions": [0]}]})
        until("broker 3 has led", lambda: 3 in topic.state()["offline_replicas"] or topic.offset(EARLIEST) > 0)
        assert topic.read() == values(0, 8)


def test_a_coordinator_without_its_oldest_records_waits_for_a_whole_replica(tmp_path: Path) -> None:
    settings = {"offsets.topic.num.partitions": 1, "min.insync.replicas": 1, "log.cleaner.enable": "false"}
    with running(tmp_path, 3, **settings) as nodes:
        topic, offsets = nodes.create([1], settings={}), Topic(nodes, "__consumer_offsets")
        commit(topic, "idle", 7)
        offsets.move([3, 2])
        offsets.alter({"segment.ms": 1})

        def has_rolled() -> bool:
            commit(topic, "busy", 0)
            return len(nodes.segments(offsets, 3)) > 1

        until("a second segment begins", has_rolled)
        for broker in 2, 3:
            nodes.servers[broker].stop()
        remove_segments(nodes, offsets, 3, slice(1))
        nodes.servers[3].start()
        offsets.until_led_by(3)

        def error() -> int:
            return int(nodes.ask("OffsetFetch", 7, {"group_id": "idle", "topics": None}, 3)["error_code"])

        until("the coordinator answers", lambda: error() in (0, COORDINATOR_LOAD_IN_PROGRESS))
        assert error() == COORDINATOR_LOAD_IN_PROGRESS
        nodes.servers[2].start()
        until("broker 2 has led", lambda: offsets.offset(EARLIEST) == 0)
        assert committed(topic, "idle") == [7]


def test_a_loss_from_before_the_upgrade_is_reported_and_followers_set_their_records_aside(nodes: Cluster) -> None:
    topic = with_distinct_keys(nodes)
    nodes.servers[3].stop()
    remove_segments(nodes, topic, 3)
    # Earlier releases move the first epoch to the first segment when they open the log.
    nodes.segments(topic, 3)[0].with_name("leader-epoch-checkpoint").write_text("0\n1\n0 200\n")
    restart(nodes, topic, 3)
    until("it is found", lambda: "0 to 199 differ between broker 3 and broker 2" in compare(nodes, topic)[1])
    topic.move([3, 2])
    until("the records are set aside", lambda: "are set aside" in status(nodes))
    assert all(value(number) in kept(nodes, topic, 2, "aside") for number in range(200))


def test_one_command_accepts_the_loss_of_a_compacted_topic_on_all_replicas(nodes: Cluster) -> None:
    topic = with_distinct_keys(nodes)
    for broker in 3, 2:
        nodes.servers[broker].stop()
        remove_segments(nodes, topic, broker)
    nodes.servers[2].start()
    restart(nodes, topic, 3)
    until("both brokers report it", lambda: status(nodes).count(f"{topic.name}-0 before offset 200") == 2)

    with pytest.raises(AssertionError, match="'error_code': 44"):
        topic.delete_records(300)
    for _ in range(2):
        topic.delete_records(200)
    until("the condition ends", lambda: ": well" in status(nodes))
    assert topic.read() == values(200, 400)


def test_the_loss_of_an_internal_topic_can_be_accepted(tmp_path: Path) -> None:
    with running(tmp_path, 1, **{"offsets.topic.num.partitions": 1, "log.cleaner.enable": "false"}) as nodes:
        topic, offsets = nodes.create([1], settings={}), Topic(nodes, "__consumer_offsets")
        commit(topic, "group", 0)
        offsets.alter({"segment.ms": 1})

        def has_rolled() -> bool:
            commit(topic, "group", 0)
            return len(nodes.segments(offsets, 1)) > 1

        until("a second segment begins", has_rolled)
        nodes.servers[1].stop()
        first, second, *_ = nodes.segments(offsets, 1)
        for file in first.parent.glob(f"{first.stem}.*"):
            file.unlink()
        nodes.start()
        start = int(second.stem)
        until("it is reported", lambda: f"__consumer_offsets-0 before offset {start}" in status(nodes))

        with pytest.raises(AssertionError, match="'error_code': 17"):
            offsets.delete_records(start + 1)
        offsets.delete_records(start)
        until("the condition ends", lambda: ": well" in status(nodes))


def test_followers_keep_what_only_the_leaders_retention_deletes_but_obey_a_command(nodes: Cluster) -> None:
    topic = nodes.create([2, 3], settings={"segment.ms": 1500}).produce(0, 8)
    topic.delete_records(2)
    assert kept(nodes, topic, 3, "tail") == kept(nodes, topic, 3, "aside") == b""
    changed = {"name": "log.retention.ms", "config_operation": 0, "value": "1000"}
    resource = {"resource_type": BROKER, "resource_name": "2", "configs": [changed]}
    nodes.ask("IncrementalAlterConfigs", 1, {"resources": [resource]}, 2)
    topic.until_offset(EARLIEST, 8, broker=3)
    assert all(value(number) in kept(nodes, topic, 3, "tail") for number in range(2, 8))


def test_a_missing_segment_among_large_batches_is_found_and_outlasts_a_restart(nodes: Cluster) -> None:
    topic = with_distinct_keys(nodes)
    nodes.servers[3].stop()
    remove_segments(nodes, topic, 3, slice(1, 2))
    restart(nodes, topic, 3)
    line = "offsets from 100 to 199 differ"
    until("it is found", lambda: line in compare(nodes, topic)[1])
    nodes.servers[2].stop()
    restart(nodes, topic, 2)
    until("it is still shown", lambda: line in status(nodes))


def test_an_old_disk_misses_no_tombstone_whatever_the_settings_are_now(nodes: Cluster, tmp_path: Path) -> None:
    def is_tombstone_gone() -> bool:
        put(topic, producer, "clock", "tick")
        return b"deleted" not in stored(nodes, topic, 2)

    topic = nodes.create([2, 3], settings=HASTY)
    producer = nodes.producer()
    put(topic, producer, "deleted", "a deleted value")
    nodes.servers[3].stop()
    disk = nodes.segments(topic, 3)[0].parent
    shutil.copytree(disk, tmp_path / "backup")
    restart(nodes, topic, 3)
    put(topic, producer, "deleted", None)
    until("the tombstone goes", is_tombstone_gone)
    topic.alter({"delete.retention.ms": 86_400_000})
    nodes.servers[3].stop()
    shutil.rmtree(disk)
    shutil.copytree(tmp_path / "backup", disk)
    restart(nodes, topic, 3)
    topic.move([3, 2])
    assert set(topic.read()) == {b"tick"}


def test_a_transaction_whose_first_batch_is_lost_after_an_abort_does_not_commit(nodes: Cluster) -> None:
    topic = nodes.create([2], settings={"retention.ms": -1})
    producer = transactional(nodes)
    transact(topic, producer, "earlier", commits=False)
    topic.until_offset(LATEST, 2)
    size = len(stored(nodes, topic, 2))
    producer.begin_transaction()
    put(topic, producer, "debit", "debit")
    nodes.servers[2].kill()
    os.truncate(nodes.segments(topic, 2)[-1], size)
    restart(nodes, topic, 2)
    producer.produce(topic.name, "credit")
    with pytest.raises(KafkaException, match="(?i)order"):
        producer.commit_transaction(60)
    assert b"credit" not in stored(nodes, topic, 2)
