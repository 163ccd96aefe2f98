"""Tiered storage (KIP-405) as clients and tools see it: the scenarios of Kafka's own tests, damage, and a bad store.

Three brokers share an object store. STORE_AWAY_SECONDS sets for how long the store is away in the last test.
"""

import os
import re
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from itertools import zip_longest
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import AcknowledgeType, KafkaError, ShareConsumer, TopicPartition

from support.node import binary, until
from support.store_server import StoreServer
from support.stores import new_store
from support.tiered_cluster import (
    BEGIN,
    BROKER,
    EARLIEST,
    EARLIEST_LOCAL,
    LATEST,
    LATEST_TIERED,
    NEWEST,
    PENDING_UPLOAD,
    TIERED,
    TOPIC,
    Cluster,
    Topic,
    value,
    values,
)

OUT_OF_RANGE, CORRUPT, TIMED_OUT, INVALID_CONFIG, STORAGE_ERROR, MOVED = 1, 2, 7, 40, 56, 109
GROUP = 32
# Every batch ends a segment, and no segment stays on the disk.
AT_ONCE = {"remote.storage.enable": "true", "segment.ms": 1, "local.retention.ms": 1}


@pytest.fixture(scope="module")
def store() -> Iterator[StoreServer]:
    with new_store() as server:
        yield server


@pytest.fixture(scope="module")
def nodes(store: StoreServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {"producer.id.expiration.check.interval.ms": 200, "auto.leader.rebalance.enable": False}
    # A fetch waits until it has records, however busy the machine is.
    settings |= {"remote.fetch.max.wait.ms": 10_000}
    cluster = Cluster(tmp_path_factory.mktemp("tiered"), 3, store.properties(chunk_size=4096) | settings)
    try:
        cluster.start()
        yield cluster
        assert not any("panicked" in cluster.log(broker) for broker in cluster.ports)
    finally:
        cluster.end()


@pytest.fixture(autouse=True)
def healed(nodes: Cluster, store: StoreServer) -> Iterator[None]:
    yield
    store.faults()
    set_fetch_wait(nodes, None)


def set_fetch_wait(nodes: Cluster, wait_ms: int | None) -> None:
    assert nodes.alter(BROKER, "", {"remote.fetch.max.wait.ms": wait_ms}) == 0


def objects(store: StoreServer, topic: Topic, ending: str = ".log") -> list[str]:
    """The keys of a partition's copies, oldest first."""
    pattern = re.compile(rf"{topic.name}-[^/]+/{topic.partition}/.*{re.escape(ending)}")
    return sorted(filter(pattern.fullmatch, list(store.objects)))


def copies(store: StoreServer, topic: Topic) -> list[int]:
    """The first offsets of a partition's finished copies."""
    return sorted({int(key.rsplit("/", 1)[1][:20]) for key in objects(store, topic, ".rsm-manifest")})


def until_copies(store: StoreServer, topic: Topic, offsets: list[int]) -> None:
    until(f"the copies begin at {offsets}", lambda: copies(store, topic) == offsets)


def tool(nodes: Cluster, name: str, *options: str) -> str:
    command = [binary(), name, "--bootstrap-server", nodes.address, *options]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def restart(nodes: Cluster, topic: Topic, broker: int) -> None:
    nodes.servers[broker].start()
    nodes.until_up(broker)
    topic.until_led_by(broker)


def test_copied_records_are_read_from_the_leader_and_from_a_follower(nodes: Cluster, store: StoreServer) -> None:
    topic = nodes.create([1, 2]).fill()
    assert copies(store, topic) == [0, 2, 4, 6]
    assert (topic.read(), topic.read(5)) == (values(0, 10), values(5, 10))
    printed = tool(nodes, "console-consumer", "--topic", topic.name, "--from-beginning", "--max-messages", "10")
    assert printed.encode().splitlines() == values(0, 10)
    assert nodes.metric(1, f'remotefetchbytes_total{{topic="{topic.name}"}}') > 0
    topic.until_offset(EARLIEST_LOCAL, 8, broker=2)
    [of_follower], [of_leader] = topic.fetch({0: 3}, broker=2), topic.fetch({0: 3})
    assert value(3) in of_follower["records"] and of_follower["records"] == of_leader["records"]
    [moved] = topic.fetch({0: 3}, replica_id=3)
    assert (moved["error_code"], moved["log_start_offset"], moved["high_watermark"]) == (MOVED, 0, 10)


def test_the_active_segment_is_copied_when_its_local_time_is_over(nodes: Cluster) -> None:
    topic = nodes.create([1], settings=TIERED | {"local.retention.ms": 1}).produce(0, 3)
    topic.until_offset(EARLIEST_LOCAL, 3)
    assert topic.read() == values(0, 3)


def test_remote_storage_is_switched_on_for_an_old_topic(nodes: Cluster) -> None:
    topic = nodes.create([1, 2], settings={"segment.ms": 1500, "retention.ms": -1}).produce(0, 6)
    assert [topic.offset(time) for time in (EARLIEST_LOCAL, LATEST_TIERED, PENDING_UPLOAD)] == [0, -1, -1]
    topic.alter(TIERED)
    topic.until_offset(EARLIEST_LOCAL, 4)
    assert topic.read() == values(0, 6)


def test_copying_is_switched_off_and_on_and_then_the_copies_are_deleted(nodes: Cluster, store: StoreServer) -> None:
    topic = nodes.create([1, 2]).fill(6)
    off = {"remote.log.copy.disable": "true", "local.retention.bytes": -2}
    topic.alter(off)
    topic.produce(6, 10)
    assert (topic.read(), copies(store, topic)) == (values(0, 10), [0, 2])
    topic.alter({"remote.log.copy.disable": "false", "local.retention.bytes": 1})
    topic.until_offset(EARLIEST_LOCAL, 8)
    topic.alter(off)
    assert nodes.alter(TOPIC, topic.name, {"remote.storage.enable": "false"}) == INVALID_CONFIG
    topic.alter({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    until("all objects are deleted", lambda: not objects(store, topic, ""))
    assert (topic.offset(EARLIEST), topic.read()) == (8, values(8, 10))


@pytest.mark.parametrize("limit", ["retention.ms", "retention.bytes"])
def test_retention_deletes_copies(nodes: Cluster, store: StoreServer, limit: str) -> None:
    topic = nodes.create([1, 2]).fill()
    size = len(store.objects[objects(store, topic)[0]])
    # Room for the active segment and two copies; or no time for any record.
    first = 4 if limit == "retention.bytes" else 10
    topic.alter({limit: 3 * size if limit == "retention.bytes" else 1000})
    until_copies(store, topic, list(range(first, 8, 2)))
    topic.until_offset(EARLIEST, first)
    topic.until_offset(EARLIEST, first, broker=2)
    assert topic.read() == values(first, 10)
    assert topic.fetch({0: 0})[0]["error_code"] == OUT_OF_RANGE


def test_deleted_records_stay_deleted_under_the_next_leader(nodes: Cluster, store: StoreServer) -> None:
    topic = nodes.create([1, 2]).fill()
    topic.delete_records(3)
    until_copies(store, topic, [2, 4, 6])
    topic.move([2, 1])
    assert (topic.read(), topic.offset(BEGIN)) == (values(3, 10), 3)
    topic.delete_records(7)
    until_copies(store, topic, [6])
    assert topic.read() == values(7, 10)

    # The remaining copy still has the record at offset 6.
    command = [binary(), "restore", "--from-tiered", str(nodes.servers[1].file), "--list", "--topics", topic.name]
    until("a restore leaves it out", lambda: "offsets 7 to 7," in subprocess.check_output(command, text=True))


def test_a_deleted_topic_leaves_no_objects(nodes: Cluster, store: StoreServer) -> None:
    topic = nodes.create([1, 2], [2, 1]).fill(4)
    topic.at(1).fill(4)
    tool(nodes, "topics", "--delete", "--topic", topic.name)
    until("all objects are deleted", lambda: not objects(store, topic, "") + objects(store, topic.at(1), ""))


def test_offsets_have_their_epochs_through_a_change_of_leaders_and_a_deletion(nodes: Cluster) -> None:
    def found(*times: int) -> list[tuple[int, int]]:
        return [(one["offset"], one["leader_epoch"]) for one in map(topic.find, times)]

    topic = nodes.create([1, 2])
    assert found(LATEST_TIERED, PENDING_UPLOAD, BEGIN) == [(-1, -1), (0, 0), (-1, -1)]
    topic.fill(4).move([2, 1])
    epoch = topic.state()["leader_epoch"]
    topic.produce(4, 10).until_offset(EARLIEST_LOCAL, 8)
    assert found(EARLIEST, LATEST, NEWEST) == [(0, 0), (10, epoch), (9, epoch)]
    assert found(EARLIEST_LOCAL, LATEST_TIERED, PENDING_UPLOAD) == [(8, epoch), (7, epoch), (8, epoch)]
    times = [BEGIN + ms for ms in (-1, 1000, 1001, 3000, 4500, 7001, 9000, 9001)]
    assert found(*times) == [(0, 0), (1, 0), (2, 0), (3, 0), (5, epoch), (8, epoch), (9, epoch), (-1, -1)]
    assert topic.find(BEGIN + 4500)["timestamp"] == BEGIN + 5000
    asked = {"topics": [{"topic": topic.name, "partitions": [{"partition": 0, "leader_epoch": 0}]}]}
    assert nodes.ask("OffsetForLeaderEpoch", 4, asked, 2)["topics"][0]["partitions"][0]["end_offset"] == 4
    for name, offset in (("earliest-local", 8), ("latest-tiered", 7), (str(BEGIN + 1001), 2)):
        assert tool(nodes, "get-offsets", "--topic", topic.name, "--time", name) == f"{topic.name}:0:{offset}\n"
    topic.delete_records(5)
    assert found(EARLIEST, BEGIN, LATEST_TIERED) == [(5, epoch), (5, epoch), (7, epoch)]


def test_new_partitions_are_copied_too(nodes: Cluster) -> None:
    topic = nodes.create([1, 2]).fill(4)
    tool(nodes, "topics", "--alter", "--topic", topic.name, "--partitions", "2", "--replica-assignment", "1:2,3:1")
    topic.at(1).until_led_by(3)
    assert (topic.at(1).fill(6).read(), topic.read()) == (values(0, 6), values(0, 4))


def test_new_replicas_begin_behind_the_copies_and_lead(nodes: Cluster) -> None:
    topic = nodes.create([1]).fill(4)
    topic.delete_records(1)
    # The partition gains a replica, moves, and loses one. Its epoch changes within a segment, and between two.
    for replicas, end in (([2, 1], 7), ([3, 2], 10), ([1], 12)):
        written = topic.offset(LATEST)
        topic.move(replicas)
        assert int(nodes.segments(topic, replicas[0])[0].stem) >= written - 2, "it has fetched copied records"
        topic.produce(written, end).until_offset(EARLIEST_LOCAL, (end - 1) // 2 * 2)
        assert topic.read() == values(1, end)
        assert [topic.find(EARLIEST)[field] for field in ("offset", "leader_epoch")] == [1, 0]
    assert nodes.metric(3, f'buildremotelogauxstaterequests_total{{topic="{topic.name}"}}') > 0


@pytest.mark.parametrize(("skips_copied", "first"), [(False, 4), (True, 8)])
def test_a_new_replica_may_skip_all_copied_records(nodes: Cluster, skips_copied: bool, first: int) -> None:
    topic = nodes.create([1]).fill(6)
    topic.alter({"local.retention.bytes": -2})
    topic.produce(6, 10).until_offset(LATEST_TIERED, 7)
    assert nodes.alter(BROKER, "", {"follower.fetch.last.tiered.offset.enable": skips_copied or None}) == 0
    try:
        topic.move([2])
    finally:
        nodes.alter(BROKER, "", {"follower.fetch.last.tiered.offset.enable": None})
    assert (topic.offset(EARLIEST_LOCAL), topic.read()) == (first, values(0, 10))


def test_a_replica_moves_to_another_log_directory(nodes: Cluster, store: StoreServer) -> None:
    topic = nodes.create([1, 2]).fill()
    [target] = set(nodes.log_dirs(1)) - {nodes.segments(topic, 1)[0].parents[1]}
    asked = {"dirs": [{"path": str(target), "topics": [{"name": topic.name, "partitions": [0]}]}]}
    assert nodes.ask("AlterReplicaLogDirs", 2, asked, 1)["results"][0]["partitions"][0]["error_code"] == 0
    until("the log has moved", (target / f"{topic.name}-0").exists)
    topic.produce(10, 14).until_offset(EARLIEST_LOCAL, 12)
    assert (topic.read(), len(objects(store, topic))) == (values(0, 14), 6)


@pytest.mark.parametrize(
    ("lags", "copied"),
    [
        ({"remote.copy.lag.ms": 0, "remote.copy.lag.bytes": 1 << 20}, 4),
        ({"remote.copy.lag.ms": 86_400_000, "remote.copy.lag.bytes": 0}, 4),
        ({"remote.copy.lag.ms": 60_000, "remote.copy.lag.bytes": 1 << 20}, 4),
        # A segment has 152 bytes.
        ({"remote.copy.lag.ms": 86_400_000, "remote.copy.lag.bytes": 400}, 2),
        ({"remote.copy.lag.ms": 86_400_000, "remote.copy.lag.bytes": 1 << 20}, 0),
        ({"remote.copy.lag.ms": -1, "remote.copy.lag.bytes": -1}, 0),
        ({"remote.copy.lag.ms": -1, "remote.copy.lag.bytes": -1, "local.retention.ms": 60_000}, 5),
    ],
)
def test_copies_wait_for_their_lag(nodes: Cluster, store: StoreServer, lags: dict[str, int], copied: int) -> None:
    # The records are old, so a local time would end segments while they are written.
    settings = TIERED | {"local.retention.bytes": -2} | lags | {"local.retention.ms": -2}
    topic = nodes.create([1], settings=settings).produce(0, 10)
    topic.alter(lags)
    # The leader has had its rounds when it has copied a later topic.
    nodes.create([1]).fill(4)
    until_copies(store, topic, list(range(0, 2 * copied, 2)))
    assert topic.read() == values(0, 10)


def test_transactions_keep_their_outcome_across_copies_and_replicas(nodes: Cluster, store: StoreServer) -> None:
    topic = nodes.create([1], settings=AT_ONCE)
    one, other = (nodes.producer(transactional_id=f"{topic.name}-{name}") for name in "ab")
    for producer in (one, other):
        producer.init_transactions(60)
        producer.begin_transaction()
    # Both have records in several segments, and end in later ones.
    for number in range(6):
        topic.send((one, other)[number % 2], [number], has_times=False)
        time.sleep(0.003)
    other.abort_transaction(60)
    topic.until_offset(LATEST, 7)
    assert (topic.read(isolation_level="read_committed"), copies(store, topic)) == ([], []), "one is open"
    one.commit_transaction(60)
    topic.until_offset(EARLIEST_LOCAL, 8)
    committed = [value(0), value(2), value(4)]
    assert topic.read(isolation_level="read_committed") == committed
    assert topic.read(3, isolation_level="read_committed") == committed[2:]
    assert topic.read(isolation_level="read_uncommitted") == values(0, 6)
    # The new leader knows both producers from a copy alone.
    topic.move([2])
    described = nodes.ask("DescribeProducers", 0, {"topics": [{"name": topic.name, "partition_indexes": [0]}]}, 2)
    assert len(described["topics"][0]["partitions"][0]["active_producers"]) == 2
    one.begin_transaction()
    topic.send(one, [6], has_times=False)
    # A successor fences the producer, and aborts its transaction.
    successor = nodes.producer(transactional_id=f"{topic.name}-a")
    successor.init_transactions(60)
    successor.begin_transaction()
    topic.send(successor, [7], has_times=False)
    successor.commit_transaction(60)
    until("all is copied", lambda: topic.offset(EARLIEST_LOCAL) == topic.offset(LATEST) >= 12)
    assert topic.read(isolation_level="read_committed") == [*committed, value(7)]


def test_the_marker_of_a_copied_transaction_may_be_local(nodes: Cluster) -> None:
    topic = nodes.create([1], settings=TIERED | {"segment.ms": 1})
    producer = nodes.producer(transactional_id=topic.name)
    producer.init_transactions(60)
    producer.begin_transaction()
    topic.send(producer, range(3))
    producer.abort_transaction(60)
    topic.until_offset(EARLIEST_LOCAL, 3)
    [read] = topic.fetch({0: 1}, isolation_level=1)
    assert [aborted["first_offset"] for aborted in read["aborted_transactions"]] == [0]
    assert topic.read(isolation_level="read_committed") == []


def test_producers_expire_although_their_records_are_copied(nodes: Cluster) -> None:
    def producers() -> Any:
        described = nodes.ask("DescribeProducers", 0, {"topics": [{"name": topic.name, "partition_indexes": [0]}]})
        return described["topics"][0]["partitions"][0]["active_producers"]

    topic, producer = nodes.create([1], settings=AT_ONCE), nodes.producer()
    topic.send(producer, range(2), has_times=False)
    topic.until_offset(EARLIEST_LOCAL, 2)
    assert len(producers()) == 1
    assert nodes.alter(BROKER, "", {"producer.id.expiration.ms": 1}) == 0
    try:
        until("the producer has expired", lambda: not producers())
    finally:
        nodes.alter(BROKER, "", {"producer.id.expiration.ms": None})
    topic.send(producer, range(2, 4), has_times=False)
    assert topic.read() == values(0, 4)


def test_a_share_group_begins_at_a_time_in_a_copy(nodes: Cluster) -> None:
    topic, got = nodes.create([1], settings=TIERED | {"segment.ms": 150_000}), list[bytes]()
    # A record each 100 seconds.
    topic.send(nodes.producer(), range(0, 1000, 100))
    topic.until_offset(EARLIEST_LOCAL, 8)
    since = f"by_duration:PT{int(time.time()) - BEGIN // 1000 - 220}S"
    assert nodes.alter(GROUP, topic.name, {"share.auto.offset.reset": since}) == 0
    settings = {"bootstrap.servers": nodes.address, "group.id": topic.name, "share.acknowledgement.mode": "explicit"}
    with ShareConsumer(settings) as member:
        member.subscribe([topic.name])

        def has_all() -> bool:
            for message in member.poll(0.1):
                got.append(message.value())
                member.acknowledge(message, AcknowledgeType.ACCEPT)
            return len(got) >= 7

        until("the records have come", has_all)
    assert got == [value(number) for number in range(300, 1000, 100)]


def test_a_slow_store_holds_up_no_live_partition(nodes: Cluster, store: StoreServer) -> None:
    topic = nodes.create([1], [1], [1], [1])
    for partition in range(4):
        topic.at(partition).fill(4)
    store.faults(delay=0.6)
    asked = len(store.requests)
    *old, live = topic.fetch({0: 0, 1: 0, 2: 0, 3: 2}, max_wait_ms=5000)
    assert value(3) in live["records"]
    assert [(one["error_code"], one["records"]) for one in old] == [(0, b"")] * 3
    # Each read takes longer than a fetch may wait. They go on side by side, and are not repeated.
    set_fetch_wait(nodes, 50)
    waiting = {0: 0, 1: 0, 2: 0}

    def has_all() -> bool:
        for one in topic.fetch(waiting):
            if one["records"]:
                del waiting[one["partition_index"]]
        return not waiting

    until("all partitions have given records", has_all)
    reads = [key for _, key in store.requests[asked:] if topic.name in key]
    assert len(reads) == len(set(reads)) and all(key.endswith(".rsm-manifest") for key in reads[:3])


def test_local_and_remote_records_share_the_limit_of_a_response(nodes: Cluster) -> None:
    topic = nodes.create([1], [1]).fill(4)
    topic.at(1).fill(4)
    batch = len(topic.fetch({0: 0})[0]["records"]) // 2
    assert len(topic.fetch({0: 0}, max_bytes=1)[0]["records"]) == batch, "the first batch comes whole"
    assert len(topic.fetch({0: 0}, partition_bytes=2 * batch - 1)[0]["records"]) == batch

    def is_mixed() -> bool:
        local, remote = (len(one["records"]) for one in topic.fetch({1: 2, 0: 0}, max_bytes=3 * batch + 9))
        assert local + remote <= 3 * batch
        return remote > 0

    until("a response has both", is_mixed)


def test_reads_beyond_the_quota_get_no_records_and_no_error(nodes: Cluster) -> None:
    topic = nodes.create([1]).fill(4)
    assert nodes.alter(BROKER, "", {"remote.log.manager.fetch.max.bytes.per.second": 1}) == 0
    try:
        until("the quota is used up", lambda: not topic.fetch({0: 0})[0]["records"])
        assert topic.fetch({0: 0})[0]["error_code"] == 0 and topic.fetch({0: 2})[0]["records"]
    finally:
        nodes.alter(BROKER, "", {"remote.log.manager.fetch.max.bytes.per.second": None})
    assert topic.read() == values(0, 4)


def test_a_search_by_time_ends_with_the_timeout_of_its_request(nodes: Cluster, store: StoreServer) -> None:
    topic = nodes.create([1]).fill(4)
    store.faults(away=True)
    assert topic.find(BEGIN, timeout_ms=50)["error_code"] == TIMED_OUT
    assert topic.find(BEGIN + 3000)["offset"] == 3, "the metadata shows that no copy has it"


def test_a_backup_waits_for_a_slow_store(nodes: Cluster, store: StoreServer, tmp_path: Path) -> None:
    set_fetch_wait(nodes, 20)
    topic = nodes.create([1]).fill(4)
    store.faults(delay=0.15)
    tool(nodes, "backup", "--to", str(tmp_path), "--topics", topic.name)
    saved = b"".join(file.read_bytes() for file in tmp_path.rglob("*") if file.is_file())
    assert all(one in saved for one in values(0, 4))


def test_damaged_and_missing_objects_are_errors_and_never_records(nodes: Cluster, store: StoreServer) -> None:
    topic = nodes.create([1]).fill(10)
    first, _, _, last = objects(store, topic)
    sound = {key: store.objects[key] for key in (first, last)}
    store.objects[first] = sound[first].replace(value(1), b"record ?")
    del store.objects[last]
    assert topic.fetch({0: 0})[0]["records"] == sound[first][: len(sound[first]) // 2]
    for offset, code in ((1, CORRUPT), (6, STORAGE_ERROR)):
        [read] = topic.fetch({0: offset})
        assert (read["error_code"], read["records"]) == (code, b"")
    store.objects.update(sound)
    assert topic.read() == values(0, 10)


def test_a_single_replica_is_repaired_from_its_copies_and_needs_no_checkpoints(nodes: Cluster) -> None:
    topic, damaged = nodes.create([3]).fill(), nodes.create([3], settings=TIERED | {"local.retention.bytes": -2})
    damaged.produce(0, 10).until_offset(LATEST_TIERED, 7)
    nodes.servers[3].stop()
    segment = nodes.segments(damaged, 3)[1]
    sound = segment.read_bytes()
    segment.write_bytes(sound.replace(value(3), b"record ?"))
    restart(nodes, damaged, 3)
    until("the metadata of the copies is read", lambda: damaged.offset(LATEST_TIERED) == 7)
    assert (damaged.read(), segment.read_bytes()) == (values(0, 10), sound)
    until("the repair is counted", lambda: nodes.metric(3, "remote_repaired_segments_total") == 1)
    nodes.servers[3].stop()
    for log_dir in nodes.log_dirs(3):
        for file in [*log_dir.glob("*-checkpoint"), log_dir / ".kafka_cleanshutdown"]:
            file.unlink(missing_ok=True)
    (nodes.segments(topic, 3)[0].parent / "leader-epoch-checkpoint").write_text("")
    restart(nodes, topic, 3)
    assert topic.produce(10, 12).read() == values(0, 12)


def test_nothing_is_lost_or_doubled_while_the_store_fails(nodes: Cluster, store: StoreServer) -> None:
    away = float(os.environ.get("STORE_AWAY_SECONDS", "2"))
    set_fetch_wait(nodes, 500)
    topic = nodes.create([1, 2], [2, 3], settings=AT_ONCE | {"segment.ms": 3000, "min.insync.replicas": 2})
    acknowledged: list[list[bytes]] = [[], []]
    got: list[list[bytes]] = [[], []]
    errors, is_over = list[Any](), threading.Event()

    def write() -> None:
        def done(error: Any, message: Any) -> None:
            (errors if error else acknowledged[message.partition()]).append(error or message.value())

        producer, number = nodes.producer(), 0
        while not is_over.wait(0.01):
            # Each record takes a round trip. On a busy machine an unlimited backlog would outlast the flush.
            if len(producer) < 50:
                producer.produce(topic.name, value(number), partition=number % 2, on_delivery=done)
                number += 1
            producer.poll(0)
        if unanswered := producer.flush(60):
            errors.append(f"{unanswered} records still wait for an answer")

    def consume(seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            message = consumer.poll(0.05)
            if message is not None and not message.error():
                got[message.partition()].append(message.value())
            elif message is not None and message.error().code() != KafkaError._PARTITION_EOF:
                errors.append(message.error())

    writer = threading.Thread(target=write)
    writer.start()
    with closing(nodes.consumer()) as consumer:
        try:
            until("there are old records", lambda: min(topic.at(at).offset(EARLIEST_LOCAL) for at in (0, 1)) > 40)
            store.faults(delay=0.05, busy=0.3, lost=0.2)
            consumer.assign([TopicPartition(topic.name, 0, 0)])
            topic.at(1).move([3, 1])
            consume(1)
            store.faults(away=True)
            # This partition's records are in no cache.
            consumer.incremental_assign([TopicPartition(topic.name, 1, 0)])
            before = len(acknowledged[0])
            consume(away)
            until("producers go on without the store", lambda: len(acknowledged[0]) > before + 5 * away)
            until("copies lag", lambda: nodes.metric(1, f'remotecopylagsegments{{topic="{topic.name}"}}') > 0)
            assert topic.offset(EARLIEST_LOCAL) <= topic.offset(LATEST_TIERED) + 1
            if away >= 60:
                until("the node warns", lambda: re.search("cannot upload a segment|storage lags", nodes.log(1)), 30)
            store.faults(busy=0.2, lost=0.2)
            consume(0.5)
        finally:
            is_over.set()
            writer.join()
        store.faults()

        def has_all() -> bool:
            consume(0.05)
            return all(len(one) >= len(other) for one, other in zip(got, acknowledged))

        until("the consumer has all records", has_all)
    assert not errors

    def has_left(partition: int, offset: int) -> bool:
        return topic.at(partition).offset(EARLIEST_LOCAL) > offset

    for partition, written in enumerate(acknowledged):
        pairs = enumerate(zip_longest(got[partition], written))
        differences = [(at, read, sent) for at, (read, sent) in pairs if read != sent]
        assert not differences, f"partition {partition} (index, read, acknowledged): {differences[:10]}"
        # Each segment has a wait of its own: the first one may include the longest backoff after the failures.
        while (start := topic.at(partition).offset(EARLIEST_LOCAL)) < len(written):
            until(f"the copies go on at {start} of {len(written)}", partial(has_left, partition, start), 120)
        topic.at(partition).until_offset(EARLIEST_LOCAL, len(written))
        assert topic.at(partition).read() == written
