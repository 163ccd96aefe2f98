"""The clients that move from one cluster to another: a producer with transactions, and members of groups."""

import threading
import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

from drills.mirror_cluster import TIMEOUT
from drills.takeover_load import read_all
from support.crash import Load
from support.crash_txn import client

TOPIC, PARTITIONS = "orders", 3
# One group of each protocol, under the protocol's name.
GROUPS = ("classic", "consumer")
ABORTED = b"aborted"
# The records of a transaction in each partition.
RECORDS = 20
PADDING = b"." * 150


class Record(NamedTuple):
    partition: int
    offset: int
    value: bytes

    def __repr__(self) -> str:
        return f"{self.value.rstrip(b'.').decode()} at {self.partition}:{self.offset}"


def record_of(message: Any) -> Record:
    return Record(message.partition(), message.offset(), message.value())


def stored_at(address: str) -> list[Record]:
    """The records that a new reader with read_committed gets."""
    return [record_of(message) for records in read_all(address, TOPIC, PARTITIONS) for message in records]


def assert_same(what: str, found: Iterable[Record], wanted: Iterable[Record]) -> None:
    """Each wanted record is found once, in the order of its partition, and no other."""
    has, should = sorted(found, key=lambda record: record.partition), sorted(wanted)
    if has != should:
        missing, other = sorted(set(should) - set(has)), sorted(set(has) - set(should))
        raise AssertionError(
            f"{what}: expected {len(should)} records, once and in order, and found {len(has)}; {len(missing)} are "
            f"missing {missing[:3]}, {len(other)} do not belong {other[:3]}, {len(has) - len(set(has))} are repeated"
        )


class Writer(Load):
    """Writes transactions to all partitions, and aborts every fifth. No two values are equal."""

    def __init__(self, address: str, label: str, transactional_id: str = "writer") -> None:
        super().__init__(address)
        self.label, self.transactional_id = label.encode(), transactional_id
        self.committed: list[Record] = []
        # The moments at which commits were acknowledged.
        self.commits: list[float] = []
        self.aborts, self.sent = 0, 0
        # Its cluster is about to be killed: the next error ends it, and is no failure.
        self.is_doomed = False

    def work(self) -> None:
        producer = self.connect()
        try:
            while self.going:
                if (len(self.commits) + self.aborts) % 5 == 4:
                    self.write(producer, range(PARTITIONS), ABORTED)
                    self.insist(producer.abort_transaction)
                    self.aborts += 1
                else:
                    self.commit(producer, self.write(producer, range(PARTITIONS), self.label))
                time.sleep(0.02)
        except KafkaException:
            if not self.is_doomed:
                raise

    def connect(self) -> Any:
        # With short pauses between its attempts, the producer measures the cluster and not itself.
        eager = {"retry.backoff.ms": 10, "retry.backoff.max.ms": 50, "linger.ms": 2, "max.in.flight": 1}
        producer = Producer(client(self.address, **eager, **{"transactional.id": self.transactional_id}))
        producer.init_transactions(TIMEOUT)
        return producer

    def write(self, producer: Any, partitions: Iterable[int], label: bytes) -> list[Record]:
        """Begins a transaction, and returns when its records are in the logs."""
        records: list[Record] = []
        errors: list[Any] = []

        def note(error: Any, message: Any) -> None:
            if error is None:
                records.append(record_of(message))
            else:
                errors.append(error)

        producer.begin_transaction()
        for partition in partitions:
            for _ in range(RECORDS):
                self.sent += 1
                value = b"%s-%s-%d%s" % (label, self.label, self.sent, PADDING)
                producer.produce(TOPIC, value, partition=partition, on_delivery=note)
        deadline = time.monotonic() + TIMEOUT
        while producer.flush(1):
            if self.is_doomed or time.monotonic() > deadline:
                raise KafkaException(KafkaError(KafkaError._TIMED_OUT, "records are not acknowledged"))
        if errors:
            raise KafkaException(errors[0])
        return records

    def commit(self, producer: Any, records: list[Record]) -> None:
        self.insist(producer.commit_transaction)
        self.committed += records
        self.commits.append(time.monotonic())

    def insist(self, end: Callable[[float], None]) -> None:
        """Ends a transaction in short attempts, so that a doomed writer gives up soon."""
        deadline = time.monotonic() + TIMEOUT
        while True:
            try:
                return end(2)
            except KafkaException as failure:
                if self.is_doomed or not failure.args[0].retriable() or time.monotonic() > deadline:
                    raise


class Reader(Load):
    """The only member of a group. It reads with read_committed, and commits each second and at its end."""

    def __init__(self, address: str, group: str, has_offsets: bool) -> None:
        super().__init__(address)
        self.group, self.has_offsets = group, has_offsets
        self.seen: list[Record] = []
        # It reads no more. Leaving the group of a dead cluster takes much longer.
        self.is_through = threading.Event()

    def work(self) -> None:
        settings = {
            "group.id": self.group,
            "group.protocol": self.group,
            "isolation.level": "read_committed",
            "auto.offset.reset": "error" if self.has_offsets else "earliest",
            "auto.commit.interval.ms": 1000,
            # While it closes, librdkafka would store the offsets of markers behind records that nobody has read.
            "enable.auto.offset.store": False,
            "fetch.wait.max.ms": 100,
        }
        consumer = Consumer(client(self.address, **settings))
        consumer.subscribe([TOPIC])
        while self.going:
            if (message := consumer.poll(0.1)) is None:
                continue
            if (error := message.error()) is None:
                assert not message.value().startswith(ABORTED), f"group {self.group} reads {record_of(message)}"
                self.seen.append(record_of(message))
                consumer.store_offsets(message)
            else:
                is_lost = error.code() == KafkaError._AUTO_OFFSET_RESET
                assert not is_lost, f"group {self.group} should go on at a committed offset: {error}"
                assert not error.fatal(), f"group {self.group}: {error}"
        self.is_through.set()
        consumer.close()

    def has_read(self, records: Iterable[Record]) -> bool:
        return set(records) <= set(self.seen.copy())
