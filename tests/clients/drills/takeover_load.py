"""The clients that work while the nodes of a cluster are replaced, and the checks of what they have seen.

Each part has `progress`, which grows as long as it works, and `check`, which runs when all have stopped writing.
"""

import contextlib
import time
import uuid
from collections import Counter
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, ShareConsumer, TopicPartition

from support import crash_txn
from support.crash import Load
from support.crash_txn import TIMEOUT, client
from support.messages import Connection, Fields
from support.node import until

PARTITIONS = 6
KEYS = 20
# The values of the compacted and of the expiring topic are so long that their segments roll within a drill.
PADDING = b"." * 1000
# librdkafka may wait for ever to send offsets to a group's coordinator that has moved, also between nodes of Kafka.
STUCK_SECONDS = 25
# Consumers that fetch a few times a second leave the machine to the nodes.
CALM = {"fetch.min.bytes": 1 << 20, "fetch.wait.max.ms": 400}


class Part(Load):
    def progress(self) -> int:
        raise NotImplementedError

    def check(self) -> str:
        """Fails if anything is wrong. Returns a line for the report."""
        raise NotImplementedError


def read_all(address: str, topic: str, partitions: int) -> list[list[Any]]:
    """All records of each partition of a topic."""
    settings = {"group.id": "checker", "enable.partition.eof": True, "auto.offset.reset": "earliest"}
    consumer = Consumer(client(address, **settings, **{"enable.auto.commit": False}))
    consumer.assign([TopicPartition(topic, partition, -2) for partition in range(partitions)])
    records: list[list[Any]] = [[] for _ in range(partitions)]
    open_, deadline = set(range(partitions)), time.monotonic() + TIMEOUT
    while open_:
        assert time.monotonic() < deadline, f"{topic} cannot be read to its end"
        for message in consumer.consume(5000, 0.2):
            if message.error() is None:
                records[message.partition()].append(message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                open_.discard(message.partition())
    consumer.close()
    return records


def number_of(message: Any) -> int:
    return int(message.value().rstrip(b"."))


class Writer(Part):
    """An idempotent producer that numbers the records of each partition, and notes how long each has waited."""

    def __init__(self, address: str, topic: str, partitions: int, pause: float, padding: bytes = b"") -> None:
        super().__init__(address)
        self.topic, self.partitions, self.pause, self.padding = topic, partitions, pause, padding
        # The records that each partition was sent, and that all have acknowledged.
        self.sent, self.acknowledged = 0, 0
        # The time at which a record was sent, and the seconds until its acknowledgement.
        self.waits: list[tuple[float, float]] = []
        self.wrong: list[str] = []

    def work(self) -> None:
        # With short pauses between its attempts, the producer measures the cluster and not itself.
        eager = {"retry.backoff.ms": 10, "retry.backoff.max.ms": 50, "linger.ms": 0}
        # With several requests under way, librdkafka may send a new leader a later batch first. After the refusal it
        # writes the earlier one again in a new epoch, if that leader is a node of Kafka.
        producer = Producer(client(self.address, **eager, **{"enable.idempotence": True, "max.in.flight": 1}))
        while self.going:
            value, end = b"%d" % self.sent + self.padding, time.monotonic() + self.pause
            for partition in range(self.partitions):
                producer.produce(self.topic, value, b"%d" % (self.sent % KEYS), partition, on_delivery=self.note)
            self.sent += 1
            while (left := end - time.monotonic()) > 0.001:
                producer.poll(left)
        assert producer.flush(TIMEOUT) == 0

    def note(self, error: Any, message: Any) -> None:
        if error is not None or message.offset() not in (number_of(message), None):
            self.wrong.append(f"{self.topic}-{message.partition()}: {number_of(message)}: {error or message.offset()}")
            return
        self.acknowledged += 1
        self.waits.append((time.monotonic() - message.latency(), message.latency()))

    def longest_wait(self, start: float, end: float) -> float:
        return max((wait for sent, wait in self.waits if start <= sent < end), default=0)

    def progress(self) -> int:
        return self.acknowledged // self.partitions

    def stored(self) -> list[list[int]]:
        """The numbers in each partition. Each must be at the offset that it names."""
        assert not self.wrong, self.wrong[:5]
        partitions = read_all(self.address, self.topic, self.partitions)
        for message in (message for records in partitions for message in records):
            assert message.offset() == number_of(message), f"{self.topic} has {message.value()} at {message.offset()}"
        return [[number_of(message) for message in records] for records in partitions]

    def check(self) -> str:
        for numbers in self.stored():
            assert numbers == list(range(self.sent)), f"{self.topic} has {len(numbers)} of {self.sent} records"
        return f"{self.acknowledged} acknowledged records are there, once and in order"


class CompactedWriter(Writer):
    def check(self) -> str:
        numbers = self.stored()[0]
        assert numbers[-KEYS:] == list(range(self.sent - KEYS, self.sent)), "the last value of a key is lost"
        assert len(numbers) < self.sent, "nothing was compacted"
        return f"compaction has left {len(numbers)} of {self.sent} records, and the last one of each key"


class ExpiringWriter(Writer):
    def check(self) -> str:
        numbers = self.stored()[0]
        assert numbers == list(range(self.sent - len(numbers), self.sent)), "retention has left a gap"
        assert 0 < len(numbers) < self.sent, "retention has removed nothing, or all"
        return f"retention has left the last {len(numbers)} of {self.sent} records"


class GroupMember(Part):
    """The member of a consumer group. It may go back to a committed offset, and must never skip a record."""

    def __init__(self, writer: Writer, protocol: str) -> None:
        super().__init__(writer.address)
        self.writer, self.protocol = writer, protocol
        self.next, self.repeated = [0] * writer.partitions, 0

    def settings(self) -> dict[str, Any]:
        group = {"group.id": self.protocol, "group.protocol": self.protocol, "auto.offset.reset": "earliest"}
        return client(self.address, **group, **CALM, **{"auto.commit.interval.ms": 1000})

    def work(self) -> None:
        consumer = Consumer(self.settings())
        consumer.subscribe([self.writer.topic])
        while self.going:
            for message in (one for one in consumer.consume(1000, 0.2) if one.error() is None):
                partition, number = message.partition(), number_of(message)
                assert number <= self.next[partition], f"{self.protocol} skips to {number} in partition {partition}"
                self.repeated += number < self.next[partition]
                self.next[partition] = max(self.next[partition], number + 1)
        consumer.close()

    def progress(self) -> int:
        return min(self.next)

    def check(self) -> str:
        asker, sent = Consumer(self.settings()), self.writer.sent
        places = [TopicPartition(self.writer.topic, partition) for partition in range(self.writer.partitions)]
        until("all is committed", lambda: {one.offset for one in asker.committed(places, TIMEOUT)} == {sent}, TIMEOUT)
        asker.close()
        return f"a group of the {self.protocol} protocol has read and committed all, {self.repeated} records twice"


class ShareMember(Part):
    """The member of a share group. It must get each record at least once."""

    GROUP = "share"

    def __init__(self, writer: Writer) -> None:
        super().__init__(writer.address)
        self.writer = writer
        self.seen: Counter[tuple[int, int]] = Counter()

    def work(self) -> None:
        consumer = ShareConsumer(client(self.address, **{"group.id": self.GROUP}))
        consumer.subscribe([self.writer.topic])
        while self.going:
            self.seen.update((one.partition(), number_of(one)) for one in consumer.poll(0.2) if one.error() is None)
            time.sleep(0.4)
        consumer.close()

    def progress(self) -> int:
        return len(self.seen) // self.writer.partitions

    def check(self) -> str:
        until("the share group has all records", lambda: self.progress() == self.writer.sent, TIMEOUT)
        return f"a share group has got all, {self.seen.total() - len(self.seen)} records twice"


class StreamsMember(Part):
    """The member of a streams group, by its requests. It must keep its membership and its tasks."""

    def __init__(self, writer: Writer) -> None:
        super().__init__(writer.address)
        self.writer, self.id = writer, str(uuid.uuid4())
        self.epoch, self.beats, self.lost = 0, 0, 0
        self.tasks: dict[str, Any] = dict.fromkeys(("active_tasks", "standby_tasks", "warmup_tasks"), [])

    def work(self) -> None:
        while self.going:
            for address in self.address.split(","):
                with contextlib.suppress(OSError, EOFError):
                    connection = Connection(int(address.rsplit(":", 1)[1]))
                    connection.ask("FindCoordinator", 4, {"coordinator_keys": ["streams"]})
                    while self.going and self.beat(connection):
                        time.sleep(0.4)
                time.sleep(0.1)

    def beat(self, connection: Connection) -> bool:
        """Whether the node is the coordinator."""
        request: Fields = {"group_id": "streams", "member_id": self.id, "member_epoch": self.epoch, **self.tasks}
        if self.epoch == 0:
            topology = {"epoch": 0, "subtopologies": [{"subtopology_id": "0", "source_topics": [self.writer.topic]}]}
            request |= {"rebalance_timeout_ms": 300_000, "topology": topology, "process_id": self.id}
        answer = connection.ask("StreamsGroupHeartbeat", 0, request)
        if answer["error_code"] != 0:
            # Loading, not available, and not the coordinator.
            assert answer["error_code"] in (14, 15, 16), answer
            return False
        had_tasks, self.epoch = self.has_tasks(), answer["member_epoch"]
        self.tasks |= {role: answer[role] for role in self.tasks if answer[role] is not None}
        self.lost += had_tasks and not self.has_tasks()
        self.beats += self.has_tasks()
        # Kafka names an assignment once. If the first one is lost with its response, only joining again helps.
        if self.beats == 0:
            self.epoch = 0
        return True

    def has_tasks(self) -> bool:
        return sum(len(ids["partitions"]) for ids in self.tasks["active_tasks"]) == self.writer.partitions

    def progress(self) -> int:
        return self.beats

    def check(self) -> str:
        assert self.has_tasks() and self.lost == 0, "the member of the streams group has lost tasks"
        return "the member of a streams group has kept its tasks"


class Transactions(Part):
    """Copies numbered records from one topic to another in transactions, and aborts some of them."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.reader = crash_txn.Reader(address)
        # One request at a time, as for `Writer`.
        self.source = crash_txn.Source(address, 0.2, self.reader, in_flight=1)
        self.copiers: list[crash_txn.Copier] = []

    def start_copier(self, partition: int) -> crash_txn.Copier:
        # librdkafka fails for good if it aborts before the coordinator has heard of the transaction.
        self.copiers.append(crash_txn.Copier(self.address, partition, abort_after=TIMEOUT))
        self.copiers[-1].start()
        return self.copiers[-1]

    def work(self) -> None:
        self.reader.start()
        self.source.start()
        # The copier of each partition, with its commits and the time at which they last grew.
        working = {one: (self.start_copier(one), 0, time.monotonic()) for one in range(crash_txn.PARTITIONS)}
        while self.going:
            for part in (self.reader, self.source, *self.copiers):
                assert part.failure is None, part.failure
            for partition, (copier, commits, since) in working.items():
                if copier.commits > commits:
                    working[partition] = (copier, copier.commits, time.monotonic())
                elif time.monotonic() > since + STUCK_SECONDS:
                    # The successor fences it, as after the crash of an application.
                    copier.stop()
                    working[partition] = (self.start_copier(partition), 0, time.monotonic())
            time.sleep(0.2)
        for part in (self.reader, self.source, *(copier for copier, _, _ in working.values())):
            part.stop()
            part.join(STUCK_SECONDS)

    def progress(self) -> int:
        return min(map(len, self.reader.seen))

    def check(self) -> str:
        self.source.stop()
        self.source.join(TIMEOUT)
        until("all is copied", lambda: self.reader.is_done(self.source.sent), TIMEOUT)
        crash_txn.check("the reader that was there all the time", self.reader.seen, self.source.sent)
        stored = [[one.value() for one in records] for records in read_all(self.address, "out", crash_txn.PARTITIONS)]
        crash_txn.check("the topic", stored, self.source.sent)
        commits, aborts = sum(one.commits for one in self.copiers), sum(one.aborts for one in self.copiers)
        stuck = len(self.copiers) - crash_txn.PARTITIONS
        return (
            f"{commits} committed and {aborts} aborted transactions have copied each record once; {stuck} copiers hung"
        )
