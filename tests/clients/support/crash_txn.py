"""Checks that consuming and producing in transactions is exactly once while the node is killed (kill -9).

A producer numbers records, and a copier takes them to another topic in transactions,
some of which it aborts. A reader uses read_committed. The node is killed, and starts again on the same
directory. Then every record must be there once and in order, and the reader must have seen nothing else.
"""

import os
import random
import time
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.crash import Load
from support.node import Node

PARTITIONS = 2
UNSEEN = b"nobody may see this"
GROUP = "copiers"
# Seconds without progress after which the test fails. A busy machine needs more.
TIMEOUT = int(os.environ.get("PATIENCE", "120"))
# At least two transactions in each partition: a copier takes 50 records at a time.
ROUND_RECORDS_MIN = 120
# The source stays this close to the reader, so that a slow machine can copy the rest within TIMEOUT.
LEAD_RECORDS_MAX = 10_000
# The settings with which all clients log in. A test with a protected cluster fills them in.
LOGIN: dict[str, Any] = {}


def client(address: str, **more: Any) -> dict[str, Any]:
    # When librdkafka 2.16 returns to the bootstrap servers, it keeps its old coordinator, and may wait for it for ever.
    recovery = {"metadata.recovery.strategy": "none"}
    quiet = {**recovery, "log_level": 0, "reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 100}
    return {"bootstrap.servers": address, **quiet, **LOGIN, **more}


class Source(Load):
    """Numbers the records of each partition, without a gap."""

    def __init__(self, address: str, pause: float, reader: "Reader", in_flight: int = 5) -> None:
        super().__init__(address)
        self.pause, self.reader, self.sent = pause, reader, [0] * PARTITIONS
        self.settings = {"enable.idempotence": True, "linger.ms": 2, "max.in.flight": in_flight}

    def work(self) -> None:
        producer = Producer(client(self.address, **self.settings))
        while self.going:
            if sum(self.sent) > self.reader.count() + LEAD_RECORDS_MAX:
                producer.poll(0.05)
                continue
            for partition in range(PARTITIONS):
                producer.produce("in", b"%d" % self.sent[partition], partition=partition)
                self.sent[partition] += 1
            producer.poll(self.pause)
        assert producer.flush(TIMEOUT) == 0


class Copier(Load):
    """Copies records from one topic to the other. After an error it aborts and starts again."""

    def __init__(self, address: str, partition: int, abort_after: float = 0.05) -> None:
        """A transaction that is given up has `abort_after` seconds for its records to arrive."""
        super().__init__(address)
        self.partition, self.abort_after = partition, abort_after
        self.commits, self.aborts, self.restarts = 0, 0, 0

    def work(self) -> None:
        while self.going:
            try:
                self.copy()
            except KafkaException as failure:
                self.restarts += 1
                if failure.args[0].code() == KafkaError._FENCED:
                    time.sleep(0.1)

    def copy(self) -> None:
        fast = {"transactional.id": f"copier-{self.partition}", "transaction.timeout.ms": 20_000, "linger.ms": 1}
        producer = Producer(client(self.address, **fast))
        producer.init_transactions(TIMEOUT)
        consumer = self.consumer()
        while self.going:
            messages = [one for one in consumer.consume(50, 0.2) if one.error() is None]
            if not messages:
                continue
            producer.begin_transaction()
            try:
                if random.random() < 0.2:
                    self.give_up(producer)
                    self.rewind(consumer)
                    continue
                for message in messages:
                    producer.produce("out", message.value(), partition=message.partition())
                    producer.poll(0)
                positions = consumer.position([TopicPartition("in", self.partition)])
                producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), TIMEOUT)
                producer.commit_transaction(TIMEOUT)
                self.commits += 1
            except KafkaException as failure:
                if not failure.args[0].txn_requires_abort():
                    consumer.close()
                    raise
                producer.abort_transaction(TIMEOUT)
                self.aborts += 1
                self.rewind(consumer)
        consumer.close()

    def give_up(self, producer: Any) -> None:
        for _ in range(3):
            producer.produce("out", UNSEEN, partition=self.partition)
        producer.flush(self.abort_after)
        producer.abort_transaction(TIMEOUT)
        self.aborts += 1

    def consumer(self) -> Consumer:
        stable = {"isolation.level": "read_committed", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer = Consumer(client(self.address, **{"group.id": f"{GROUP}-{self.partition}"}, **stable))
        self.rewind(consumer)
        return consumer

    def rewind(self, consumer: Any) -> None:
        """Seeks to the committed offsets. After a restart the node may need a while to give them."""
        here = [TopicPartition("in", self.partition)]
        deadline = time.monotonic() + TIMEOUT
        while True:
            try:
                committed = consumer.committed(here, 10)
                assert committed[0].error is None, committed[0].error
                break
            except (KafkaException, AssertionError):
                if time.monotonic() > deadline:
                    raise
        here[0].offset = max(committed[0].offset, 0)
        consumer.assign(here)


class Reader(Load):
    """Reads committed records all the time."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.seen: list[list[bytes]] = [[] for _ in range(PARTITIONS)]

    def work(self) -> None:
        consumer = Consumer(client(self.address, **{"group.id": "reader", "isolation.level": "read_committed"}))
        consumer.assign([TopicPartition("out", partition, 0) for partition in range(PARTITIONS)])
        while self.going:
            for message in consumer.consume(500, 0.2):
                if message.error() is None:
                    self.seen[message.partition()].append(message.value())
        consumer.close()

    def count(self) -> int:
        return sum(len(seen) for seen in self.seen)

    def is_done(self, sent: list[int]) -> bool:
        return all(len(seen) >= count for seen, count in zip(self.seen, sent))


def check(what: str, seen: list[list[bytes]], sent: list[int]) -> None:
    for partition, (values, count) in enumerate(zip(seen, sent)):
        assert UNSEEN not in values, f"{what} shows records of aborted transactions"
        wanted = [b"%d" % number for number in range(count)]
        if values != wanted:
            at = next((i for i, pair in enumerate(zip(values, wanted)) if pair[0] != pair[1]), min(len(values), count))
            raise AssertionError(
                f"{what}, partition {partition}: {len(values)} of {count}, they part at {at}: "
                f"{values[at : at + 5]} for {wanted[at : at + 5]}"
            )


def rounds_of(node: Node, rounds: int, pause: tuple[float, float] = (0.3, 1.5)) -> dict[str, int]:
    """Runs the copiers, kills the node `rounds` times, and returns counts."""
    admin = AdminClient(client(node.address))
    for made in admin.create_topics([NewTopic(name, PARTITIONS, 1) for name in ("in", "out")]).values():
        made.result(30)
    reader = Reader(node.address)
    source = Source(node.address, 0.002, reader)
    copiers = [Copier(node.address, partition) for partition in range(PARTITIONS)]
    parts: list[Load] = [source, reader, *copiers]
    for part in parts:
        part.start()
    for _ in range(rounds):
        begun, seen = time.monotonic(), reader.count()
        end = begun + random.uniform(*pause)
        # The node runs long enough for some transactions, however slow the machine is.
        while time.monotonic() < end or reader.count() < seen + ROUND_RECORDS_MIN:
            assert time.monotonic() < begun + TIMEOUT, f"the chain stands still at {reader.count()}"
            time.sleep(0.05)
        node.kill()
        node.start(node.port())
    source.stop()
    source.join(TIMEOUT)
    deadline = time.monotonic() + TIMEOUT
    while not reader.is_done(source.sent):
        assert time.monotonic() < deadline, f"{[len(seen) for seen in reader.seen]} of {source.sent} are copied"
        time.sleep(0.1)
    time.sleep(0.5)
    for part in parts:
        part.stop()
    for part in parts:
        part.join(TIMEOUT)
        assert part.failure is None, part.failure
    check("the reader that was there all the time", reader.seen, source.sent)
    again = Reader(node.address)
    again.start()
    while not again.is_done(source.sent) and time.monotonic() < deadline + TIMEOUT:
        time.sleep(0.1)
    again.stop()
    again.join(TIMEOUT)
    check("the topic", again.seen, source.sent)
    return {
        "records": sum(source.sent),
        "commits": sum(copier.commits for copier in copiers),
        "aborts": sum(copier.aborts for copier in copiers),
        "restarts of copiers": sum(one.restarts for one in copiers),
    }
