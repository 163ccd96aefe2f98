"""Transactions through librdkafka: commit, abort, read_committed, offsets in transactions, fencing, restarts."""

import time
import uuid
from collections.abc import Callable
from typing import Any

import pytest
from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    IsolationLevel,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from support import crash_txn
from support.node import Node


def topic_of(node: Node, partitions: int = 1) -> str:
    name = "txn-" + uuid.uuid4().hex[:8]
    admin = AdminClient({"bootstrap.servers": node.address})
    admin.create_topics([NewTopic(name, partitions, 1)])[name].result(60)
    return name


def transactional(node: Node, id: str | None = None, **more: Any) -> Producer:
    producer = Producer(
        {"bootstrap.servers": node.address, "transactional.id": id or uuid.uuid4().hex, "linger.ms": 0, **more}
    )
    producer.init_transactions(60)
    return producer


def send(producer: Any, topic: str, *values: str, partition: int = 0) -> None:
    for value in values:
        producer.produce(topic, value, partition=partition)
    assert producer.flush(60) == 0


def read(
    node: Node,
    topic: str,
    seconds: float = 1.0,
    count: int | None = None,
    isolation: str = "read_committed",
    partition: int = 0,
) -> list[str]:
    """The first `count` values, or all that arrive within `seconds`."""
    consumer = Consumer({"bootstrap.servers": node.address, "group.id": uuid.uuid4().hex, "isolation.level": isolation})
    consumer.assign([TopicPartition(topic, partition, 0)])
    values: list[str] = []
    end = time.monotonic() + (60 if count is not None else seconds)
    while time.monotonic() < end and (count is None or len(values) < count):
        message = consumer.poll(0.1)
        if message is not None and message.error() is None:
            values.append(message.value().decode())
    consumer.close()
    return values


def end_of(node: Node, topic: str, isolation: Any) -> int:
    admin = AdminClient({"bootstrap.servers": node.address})
    asked = {TopicPartition(topic, 0): OffsetSpec.latest()}
    found = admin.list_offsets(asked, isolation_level=isolation)
    return [future.result(60).offset for future in found.values()][0]


def test_readers_see_committed_records_only(node: Node) -> None:
    topic = topic_of(node)
    plain = Producer({"bootstrap.servers": node.address})
    one, other = transactional(node), transactional(node)
    one.begin_transaction()
    send(one, topic, "one")
    send(plain, topic, "plain")
    assert read(node, topic) == []
    assert read(node, topic, count=2, isolation="read_uncommitted") == ["one", "plain"]
    assert end_of(node, topic, IsolationLevel.READ_COMMITTED) == 0
    assert end_of(node, topic, IsolationLevel.READ_UNCOMMITTED) == 2
    other.begin_transaction()
    send(other, topic, "other")
    other.abort_transaction(60)
    assert read(node, topic) == []
    one.commit_transaction(60)
    assert read(node, topic, count=2) == ["one", "plain"]
    for number in range(20):
        other.begin_transaction()
        send(other, topic, f"aborted-{number}")
        other.abort_transaction(60)
        one.begin_transaction()
        send(one, topic, f"kept-{number}")
        one.commit_transaction(60)
    assert read(node, topic, count=22)[2:] == [f"kept-{number}" for number in range(20)]


def test_an_open_transaction_holds_back_later_ones(node: Node) -> None:
    topic = topic_of(node)
    first, second = transactional(node), transactional(node)
    first.begin_transaction()
    send(first, topic, "first")
    second.begin_transaction()
    send(second, topic, "second")
    second.commit_transaction(60)
    assert read(node, topic) == []
    first.commit_transaction(60)
    assert read(node, topic, count=2) == ["first", "second"]


def test_a_transaction_spans_partitions(node: Node) -> None:
    topic = topic_of(node, 3)
    producer = transactional(node)
    for committed in (True, False, True):
        producer.begin_transaction()
        for partition in range(3):
            send(producer, topic, str(committed), partition=partition)
        (producer.commit_transaction if committed else producer.abort_transaction)(60)
    for partition in range(3):
        assert read(node, topic, count=2, partition=partition) == ["True", "True"]


def test_a_second_producer_with_the_same_id_fences_the_first(node: Node) -> None:
    topic, id_ = topic_of(node), uuid.uuid4().hex
    first = transactional(node, id_)
    first.begin_transaction()
    send(first, topic, "zombie")
    second = transactional(node, id_)
    second.begin_transaction()
    send(second, topic, "living")
    with pytest.raises(KafkaException) as failure:
        first.commit_transaction(60)
    assert failure.value.args[0].fatal()
    second.commit_transaction(60)
    assert read(node, topic, count=1) == ["living"]


def test_offsets_count_when_their_transaction_is_committed(node: Node) -> None:
    topic, group = topic_of(node), uuid.uuid4().hex
    plain = Producer({"bootstrap.servers": node.address})
    send(plain, topic, *(str(number) for number in range(10)))
    settings = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": node.address, **settings})
    consumer.subscribe([topic])
    end = time.monotonic() + 60
    while not consumer.consume(1, 0.1):
        assert time.monotonic() < end
    producer, there = transactional(node), TopicPartition(topic, 0)

    def commit(offset: int) -> None:
        producer.begin_transaction()
        metadata = consumer.consumer_group_metadata()
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, offset)], metadata, 60)

    commit(3)
    with pytest.raises(KafkaException):
        consumer.committed([there], 1)
    producer.commit_transaction(60)
    assert consumer.committed([there], 60)[0].offset == 3
    commit(7)
    producer.abort_transaction(60)
    assert consumer.committed([there], 60)[0].offset == 3
    consumer.close()


def move(node: Node, source: str, sink: str, group: str, count: int) -> None:
    """Moves `count` records in batches. Each batch is a transaction with its offsets, and every fourth is aborted."""
    settings = {"group.id": group, "auto.offset.reset": "earliest", "isolation.level": "read_committed"}
    consumer = Consumer({"bootstrap.servers": node.address, "enable.auto.commit": False, **settings})
    consumer.subscribe([source])
    producer = transactional(node)
    moved, rounds = 0, 0
    while moved < count:
        messages = [message for message in consumer.consume(20, 1) if message.error() is None]
        if not messages:
            continue
        producer.begin_transaction()
        for message in messages:
            producer.produce(sink, message.value() + b"!", partition=message.partition())
        positions = consumer.position(consumer.assignment())
        producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), 60)
        rounds += 1
        if rounds % 4 == 0:
            producer.abort_transaction(60)
            for known in consumer.committed(consumer.assignment(), 60):
                consumer.seek(TopicPartition(known.topic, known.partition, max(known.offset, 0)))
        else:
            producer.commit_transaction(60)
            moved += len(messages)
    consumer.close()


def test_records_that_are_moved_in_transactions_arrive_once(node: Node) -> None:
    source, sink, group = topic_of(node, 2), topic_of(node, 2), uuid.uuid4().hex
    plain = Producer({"bootstrap.servers": node.address})
    for partition in range(2):
        send(plain, source, *(str(number) for number in range(100)), partition=partition)
    move(node, source, sink, group, 200)
    for partition in range(2):
        assert read(node, sink, count=100, partition=partition) == [f"{number}!" for number in range(100)]
        assert read(node, sink, partition=partition)[100:] == []
    admin = AdminClient({"bootstrap.servers": node.address})
    asked = ConsumerGroupTopicPartitions(group, [TopicPartition(source, 0), TopicPartition(source, 1)])
    committed = admin.list_consumer_group_offsets([asked])[group].result(60)
    assert [known.offset for known in committed.topic_partitions] == [100, 100]


def test_commits_survive_a_kill(own_node: Node) -> None:
    topic = topic_of(own_node)
    # When librdkafka 2.16 returns to the bootstrap servers, it may wait for the old coordinator for ever.
    recovery: dict[str, Any] = {"metadata.recovery.strategy": "none"}
    producer = transactional(own_node, **recovery)
    for number in range(5):
        producer.begin_transaction()
        producer.produce(topic, f"kept-{number}")
        producer.commit_transaction(60)
        port = own_node.port()
        own_node.kill()
        own_node.start(port)
    producer.begin_transaction()
    producer.produce(topic, "last")
    producer.commit_transaction(60)
    assert read(own_node, topic, count=6) == [f"kept-{number}" for number in range(5)] + ["last"]


def test_an_open_transaction_outlives_a_kill(own_node: Node) -> None:
    topic = topic_of(own_node)
    producer = transactional(own_node)
    producer.begin_transaction()
    send(producer, topic, "before")
    port = own_node.port()
    own_node.kill()
    own_node.start(port)
    assert read(own_node, topic) == []
    send(producer, topic, "behind")
    producer.commit_transaction(60)
    assert read(own_node, topic, count=2) == ["before", "behind"]


def test_a_transaction_is_aborted_after_its_timeout(own_node_with: Callable[..., Node]) -> None:
    node = own_node_with("transaction.abort.timed.out.transaction.cleanup.interval.ms=200")
    topic = topic_of(node)
    short: dict[str, Any] = {"transaction.timeout.ms": 1000}
    producer = transactional(node, **short)
    producer.begin_transaction()
    send(producer, topic, "late")
    plain = Producer({"bootstrap.servers": node.address})
    send(plain, topic, "plain")
    assert read(node, topic, count=1) == ["plain"]
    with pytest.raises(KafkaException):
        producer.commit_transaction(60)


def test_a_chain_is_exactly_once_under_kill(own_node: Node) -> None:
    told = crash_txn.rounds_of(own_node, 2)
    assert told["records"] > 100 and told["commits"] >= 4
