"""A mixed load on a node that is killed (kill -9), and the check that nothing acknowledged is lost."""

import os
import random
import threading
import time
import uuid
from collections import defaultdict
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.node import Node

# (partition, offset) of a record to the label of its value.
Labels = dict[tuple[int, int], tuple[str, int]]
PARTITIONS = 4
LINES = b"the quick brown fox jumps over the lazy dog " * 20

# Producers without idempotence do not retry: the client itself would make the duplicates.
PRODUCERS: dict[str, dict[str, Any]] = {
    "once": {"enable.idempotence": True},
    "once-lz4": {"enable.idempotence": True, "compression.type": "lz4", "linger.ms": 20},
    "once-zstd": {"enable.idempotence": True, "compression.type": "zstd", "linger.ms": 5},
    "leader": {"acks": 1, "retries": 0},
    "all-gzip": {"acks": "all", "retries": 0, "compression.type": "gzip", "linger.ms": 20},
    "all-snappy": {"acks": "all", "retries": 0, "compression.type": "snappy"},
}


class Load(threading.Thread):
    """A thread that works until `stop`, through every restart of the node."""

    def __init__(self, address: str) -> None:
        super().__init__(daemon=True)
        self.address, self.going = address, True
        self.failure: Exception | None = None

    def client(self, **more: Any) -> dict[str, Any]:
        quiet = {"log_level": 0, "reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 100}
        return {"bootstrap.servers": self.address, **quiet, **more}

    def work(self) -> None:
        raise NotImplementedError

    def run(self) -> None:
        try:
            self.work()
        except Exception as failure:  # reported when the load has ended
            self.failure = failure
            raise

    def stop(self) -> None:
        self.going = False


class Producing(Load):
    """Writes numbered values, and keeps the place of each acknowledged one."""

    def __init__(self, address: str, name: str, topic: str, settings: dict[str, Any]) -> None:
        super().__init__(address)
        self.name, self.topic, self.settings = name, topic, settings
        self.acknowledged: Labels = {}
        self.refused = 0

    def work(self) -> None:
        producer = Producer(self.client(**self.settings), error_cb=self.error)
        number = 0
        while self.going:
            value = b"%s:%d:%s" % (self.name.encode(), number, LINES[: random.randrange(len(LINES))])
            try:
                producer.produce(self.topic, value, partition=number % PARTITIONS, on_delivery=self.delivered)
                number += 1
                producer.poll(0)
            except BufferError:
                producer.poll(0.1)
            if number % 20 == 0:
                producer.poll(0.01)
        producer.flush(30)

    def error(self, error: Any) -> None:
        if error.fatal():
            self.failure = KafkaException(error)

    def delivered(self, error: Any, message: Any) -> None:
        if error is None:
            self.acknowledged[message.partition(), message.offset()] = label(message.value())
        else:
            self.refused += 1


class Committing(Load):
    """Reads in a group, and keeps the last acknowledged offsets."""

    def __init__(self, address: str, topic: str) -> None:
        super().__init__(address)
        self.topic, self.group = topic, "g-" + uuid.uuid4().hex[:8]
        self.committed: dict[int, int] = {}

    def work(self) -> None:
        settings = {"group.id": self.group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer = Consumer(self.client(**settings))
        consumer.subscribe([self.topic])
        while self.going:
            messages = [one for one in consumer.consume(500, 0.1) if not one.error()]
            if messages:
                try:
                    for done in consumer.commit(asynchronous=False):
                        if done.error is None and done.offset >= 0:
                            self.committed[done.partition] = done.offset
                except KafkaException:
                    pass
        consumer.close()


class Administering(Load):
    """Creates topics and deletes every other one of them."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.there: set[str] = set()
        self.gone: set[str] = set()

    def work(self) -> None:
        admin = AdminClient(self.client())
        number = 0
        while self.going:
            name, number = f"made-{number}", number + 1
            if self.is_done(admin.create_topics([NewTopic(name, 2, 1)], operation_timeout=2)):
                if number % 2:
                    self.there.add(name)
                elif self.is_done(admin.delete_topics([name], operation_timeout=2)):
                    self.gone.add(name)
            time.sleep(0.05)

    def is_done(self, results: dict[str, Any]) -> bool:
        try:
            for result in results.values():
                result.result(5)
            return True
        except Exception:
            return False


def label(value: bytes) -> tuple[str, int]:
    """The producer and the number in a value, without the padding."""
    name, number, _ = value.split(b":", 2)
    return name.decode(), int(number)


def topics() -> dict[str, str]:
    """The topic of each producer. A producer with retries and one without share a topic."""
    names = list(PRODUCERS)
    return {one: f"kept-{place % 3}" for place, one in enumerate(names)}


def serving(node: Node) -> None:
    """Starts the node, and waits until every partition of the kept topics answers."""
    node.start(node.port())
    consumer = Consumer({"bootstrap.servers": node.address, "group.id": "w"})
    for topic in sorted(set(topics().values())):
        for partition in range(PARTITIONS):
            consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=30)
    consumer.close()


def read_back(address: str, topic: str) -> Labels:
    """All records of a topic."""
    consumer = Consumer({"bootstrap.servers": address, "group.id": "reader", "enable.partition.eof": False})
    found = {}
    for partition in range(PARTITIONS):
        start, end = consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=30)
        assert start == 0, f"{topic}-{partition} begins at {start}"
        consumer.assign([TopicPartition(topic, partition, 0)])
        next_, deadline = 0, time.monotonic() + 60
        while next_ < end:
            assert time.monotonic() < deadline, f"{topic}-{partition} cannot be read beyond {next_} of {end}"
            for message in consumer.consume(1000, 1.0):
                assert message.error() is None, message.error()
                assert message.offset() == next_, f"{topic}-{partition} goes from {next_} to {message.offset()}"
                found[partition, next_], next_ = label(message.value()), next_ + 1
    consumer.close()
    return found


class Findings:
    """Compares the acknowledgements with the data on the node."""

    def __init__(self) -> None:
        self.acknowledged, self.missing, self.duplicates = 0, 0, 0
        self.complaints: list[str] = []

    def records(self, address: str, producers: list[Producing]) -> None:
        for topic in sorted({one.topic for one in producers}):
            found = read_back(address, topic)
            times: dict[tuple[str, int], int] = defaultdict(int)
            for what in found.values():
                times[what] += 1
            self.duplicates += sum(count - 1 for count in times.values())
            for producer in (one for one in producers if one.topic == topic):
                self.acknowledged += len(producer.acknowledged)
                self.missing += sum(found.get(at) != what for at, what in producer.acknowledged.items())
                if "enable.idempotence" in producer.settings:
                    self.order(topic, producer, found)

    def order(self, topic: str, producer: Producing, found: Labels) -> None:
        for partition in range(PARTITIONS):
            numbers = [
                what[1] for (at, _), what in sorted(found.items()) if at == partition and what[0] == producer.name
            ]
            if numbers != sorted(numbers):
                self.complaints.append(f"{producer.name} is out of order in {topic}-{partition}")

    def offsets(self, address: str, committing: Committing) -> None:
        consumer = Consumer({"bootstrap.servers": address, "group.id": committing.group})
        asked = [TopicPartition(committing.topic, partition) for partition in range(PARTITIONS)]
        for found in consumer.committed(asked, timeout=30):
            wanted = committing.committed.get(found.partition)
            if wanted is not None and found.offset < wanted:
                self.complaints.append(f"{found.topic}-{found.partition} was committed to {wanted}, not {found.offset}")
        consumer.close()

    def topics(self, address: str, administering: Administering) -> None:
        known = set(AdminClient({"bootstrap.servers": address}).list_topics(timeout=30).topics)
        self.complaints += [f"topic {name} is lost" for name in sorted(administering.there - known)]
        self.complaints += [f"topic {name} is back" for name in sorted(administering.gone & known)]


def run(rounds: int, directory: str) -> Findings:
    """Kills a node `rounds` times under load, and returns the findings."""
    os.makedirs(directory, exist_ok=True)
    node = Node(os.path.join(directory, "data"), "offsets.topic.num.partitions=8").start()
    findings = Findings()
    admin = AdminClient({"bootstrap.servers": node.address})
    kept = topics()
    made = [NewTopic(topic, PARTITIONS, 1, config={"segment.bytes": str(1 << 20)}) for topic in set(kept.values())]
    for created in admin.create_topics(made).values():
        created.result(20)
    producers = [Producing(node.address, name, kept[name], settings) for name, settings in PRODUCERS.items()]
    committing = [Committing(node.address, topic) for topic in sorted(set(kept.values()))]
    administering = Administering(node.address)
    loads = [*producers, *committing, administering]
    for load in loads:
        load.start()
    try:
        for _ in range(rounds):
            acknowledged = sum(len(one.acknowledged) for one in producers)
            wait_for_more(producers, acknowledged + 500)
            time.sleep(random.uniform(0.2, 1.5))
            node.kill()
            serving(node)
        wait_for_more(producers, sum(len(one.acknowledged) for one in producers) + 500)
        for load in loads:
            load.stop()
        for load in loads:
            load.join(60)
            if load.failure is not None:
                findings.complaints.append(f"{type(load).__name__} {load.name}: {load.failure}")
        node.kill()
        node.start(node.port())
        findings.records(node.address, producers)
        for one in committing:
            findings.offsets(node.address, one)
        findings.topics(node.address, administering)
        node.stop()
    finally:
        node.end()
    return findings


def wait_for_more(producers: list[Producing], count: int) -> None:
    deadline = time.monotonic() + 60
    while sum(len(one.acknowledged) for one in producers) < count:
        assert time.monotonic() < deadline, "the load does not go on"
        time.sleep(0.02)
