"""Diskless topics as clients see them. Two brokers share an object store."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from drills.diskless import is_shared
from support.node import until
from support.store_server import StoreServer
from support.stores import new_store
from support.tiered_cluster import BEGIN, EARLIEST_LOCAL, NEWEST, TIERED, TOPIC, Cluster, value, values

INVALID_CONFIG = 40
DISKLESS = {"diskless.enable": "true"}


@pytest.fixture(scope="module")
def store() -> Iterator[StoreServer]:
    with new_store() as server:
        yield server


@pytest.fixture(scope="module")
def nodes(store: StoreServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {"diskless.linger.ms": 5, "diskless.sweep.interval.ms": 200, "log.cleaner.backoff.ms": 100}
    settings |= {"auto.leader.rebalance.enable": False}
    cluster = Cluster(tmp_path_factory.mktemp("diskless"), 2, store.properties(chunk_size=4096) | settings)
    try:
        cluster.start()
        yield cluster
        assert not any("panicked" in cluster.log(broker) for broker in cluster.ports)
    finally:
        cluster.end()


def shared(store: StoreServer) -> list[str]:
    return [key for key in list(store.objects) if is_shared(key)]


def test_records_are_in_shared_objects_until_tiered_storage_has_them(nodes: Cluster, store: StoreServer) -> None:
    topic = nodes.create([1, 2], settings=DISKLESS).produce(0, 6)
    assert topic.read() == values(0, 6)
    assert not any(value(3) in file.read_bytes() for broker in (1, 2) for file in nodes.segments(topic, broker))
    assert nodes.alter(TOPIC, topic.name, {"diskless.enable": None}) == INVALID_CONFIG

    # The other broker has no object in its cache.
    topic.move([2, 1])
    assert (topic.offset(BEGIN + 2500), topic.offset(NEWEST)) == (3, 5)
    assert topic.read(2) == values(2, 6)

    topic.alter(TIERED | {"local.retention.ms": 1})
    topic.until_offset(EARLIEST_LOCAL, 6)
    until("the shared objects are deleted", lambda: not shared(store))
    assert topic.read() == values(0, 6)


def test_transactions_and_compaction(nodes: Cluster) -> None:
    topic = nodes.create([1, 2], settings=DISKLESS)
    producer = nodes.producer(transactional_id=topic.name)
    producer.init_transactions(60)
    for number, is_committed in enumerate([True, True, False]):
        producer.begin_transaction()
        producer.produce(topic.name, value(number), key=b"key", partition=0)
        assert producer.flush(60) == 0
        (producer.commit_transaction if is_committed else producer.abort_transaction)(60)
    until("the committed records are read", lambda: topic.read() == values(0, 2))
    assert topic.read(isolation_level="read_uncommitted") == values(0, 3)

    topic.alter({"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0})
    plain = nodes.producer()

    def is_compacted() -> bool:
        # Only closed segments are compacted.
        plain.produce(topic.name, b"filler", key=b"other", partition=0)
        assert plain.flush(60) == 0
        return [found for found in topic.read() if found != b"filler"] == [value(1)]

    until("the first record is compacted away", is_compacted)


def test_a_broker_refuses_another_prefix_and_its_objects_go_when_it_is_gone(tmp_path: Path) -> None:
    with new_store() as store:
        settings = {"diskless.linger.ms": 5, "diskless.sweep.interval.ms": 200}
        nodes = Cluster(tmp_path, 2, store.properties() | settings)
        try:
            nodes.start()
            topic = nodes.create([2, 1], settings=DISKLESS).produce(0, 3)
            leaving = nodes.servers[2]
            leaving.stop()
            with open(leaving.file, "a") as file:
                file.write("\nrsm.config.key.prefix=other/\n")
            leaving.start()
            assert leaving.process.wait(60) != 0 and "the new location lacks the shared objects" in nodes.log(2)

            topic.move([1])
            until("its objects are reported", lambda: "the shared objects of broker 2" in nodes.log(1))
            assert nodes.ask("UnregisterBroker", 0, {"broker_id": 2})["error_code"] == 0
            asked = len(store.requests)
            until("three rounds have passed", lambda: store.reports_since(asked) > 3)
            assert topic.read() == values(0, 3)
            topic.alter({"retention.ms": 1})
            until("the shared objects are deleted", lambda: not shared(store))
        finally:
            nodes.end()
