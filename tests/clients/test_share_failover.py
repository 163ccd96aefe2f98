"""A share group on three nodes. Whichever node dies, its members get each record, and none again that they have
acknowledged."""

import re
import signal
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Self

import pytest
from confluent_kafka import AcknowledgeType, KafkaException, Message, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, NewTopic

from support.node import Process, binary, overrides, until

TOPIC, STATES, GROUP = "orders", "__share_group_state", "packers"
SETTINGS = [
    "broker.heartbeat.interval.ms=500",
    "broker.session.timeout.ms=3000",
    "offsets.topic.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
]


class DevNodes(Process):
    """Three nodes of `vltava dev`, which kills and starts them on command."""

    admin: AdminClient

    def start(self, directory: Path) -> Self:
        command = [binary(), "dev", "--nodes", "3", "--port", "0", "--dir", str(directory / "data")]
        self.spawn(
            [*command, *overrides(*SETTINGS)],
            str(directory / "log"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            bufsize=1,
        )
        self.address = self.expect("vltava is running: (.*)")
        self.admin = AdminClient({"bootstrap.servers": self.address})
        return self

    def end(self) -> None:
        """Its nodes end only if it stops gracefully."""
        self.process.send_signal(signal.SIGTERM)
        self.process.wait(timeout=60)

    def expect(self, pattern: str) -> str:
        for line in self.process.stdout or ():
            if found := re.search(pattern, line):
                return found[found.re.groups].strip()
        raise AssertionError(f"the cluster never says {pattern}")

    def tell(self, command: str, pattern: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(command + "\n")
        self.expect(pattern)

    def leader(self, topic: str) -> int:
        """The leader of the topic's first partition; −1 if it has none."""
        try:
            return int(self.admin.list_topics(topic, timeout=5).topics[topic].partitions[0].leader)
        except (KafkaException, KeyError):
            return -1

    def is_healthy(self) -> bool:
        """Whether all replicas are in sync."""
        try:
            topics = self.admin.list_topics(timeout=5).topics.values()
        except KafkaException:
            return False
        return all(len(one.isrs) == 3 for topic in topics for one in topic.partitions.values())

    def replace_leader(self, topic: str) -> None:
        """Kills the leader of a topic, and starts it when another node leads."""
        killed = self.leader(topic)
        self.tell(f"kill {killed}", f"node {killed} has ended")
        until("another node leads", lambda: self.leader(topic) not in (-1, killed))
        self.tell(f"start {killed}", f"node {killed} ")
        until("all replicas are in sync", self.is_healthy)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[DevNodes]:
    made = DevNodes()
    try:
        yield made.start(tmp_path)
    finally:
        made.end()


class Load:
    """Writes records and consumes them in a share group, in threads of its own."""

    def __init__(self, address: str, members: int) -> None:
        self.address = address
        self.written: set[str] = set()
        self.seen: Counter[str] = Counter()
        self.acknowledged: set[str] = set()
        self.again: list[str] = []
        self.lock = threading.Lock()
        self.has_written, self.is_over = threading.Event(), threading.Event()
        writer = threading.Thread(target=self.write)
        self.readers = [threading.Thread(target=self.read) for _ in range(members)]
        self.threads = [writer, *self.readers]
        for thread in self.threads:
            thread.start()

    def write(self) -> None:
        producer = Producer({"bootstrap.servers": self.address, "enable.idempotence": True, "linger.ms": 5})

        def written(error: object, message: Message) -> None:
            if error is None:
                self.written.add((message.value() or b"").decode())

        number = 0
        while not self.has_written.wait(0.005):
            for _ in range(5):
                producer.produce(TOPIC, str(number), on_delivery=written)
                number += 1
            producer.poll(0)
        producer.flush(30)

    def read(self) -> None:
        settings = {"group.id": GROUP, "share.acknowledgement.mode": "explicit"}
        with ShareConsumer({"bootstrap.servers": self.address, **settings}) as consumer:
            consumer.subscribe([TOPIC])
            while not self.is_over.is_set():
                self.take(consumer)

    def take(self, consumer: ShareConsumer) -> None:
        taken: dict[int, list[str]] = {}
        for message in consumer.poll(0.2):
            if message.error() is None:
                value = message.value().decode()
                taken.setdefault(message.partition(), []).append(value)
                consumer.acknowledge(message, AcknowledgeType.ACCEPT)
                with self.lock:
                    self.seen[value] += 1
                    if value in self.acknowledged:
                        self.again.append(value)
        if not taken:
            return
        results = consumer.commit_sync(30.0)
        with self.lock:
            for partition, error in results.items():
                if error is None:
                    self.acknowledged.update(taken.get(partition.partition, []))

    def work(self) -> None:
        """Waits until some records more are acknowledged."""
        enough = len(self.acknowledged) + 100
        until("records are acknowledged", lambda: len(self.acknowledged) > enough)

    def missing(self) -> set[str]:
        with self.lock:
            return self.written - set(self.seen)

    def end(self) -> None:
        self.has_written.set()
        self.is_over.set()
        for thread in self.threads:
            thread.join(60)


def test_no_record_is_lost_or_comes_again_when_leaders_die(cluster: DevNodes) -> None:
    cluster.admin.create_topics([NewTopic(TOPIC, 3, 3)])[TOPIC].result(30)
    config = ["--entity-type", "groups", "--entity-name", GROUP, "--add-config", "share.auto.offset.reset=earliest"]
    command = [binary(), "configs", "--bootstrap-server", cluster.address, "--alter", *config]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    load = Load(cluster.address, 2)
    try:
        for topic in (STATES, TOPIC):
            load.work()
            cluster.replace_leader(topic)
        load.has_written.set()
        load.threads[0].join(60)
        until("all records have come", lambda: not load.missing())
    finally:
        load.end()
    assert len(load.acknowledged) > 200
    assert not load.again, "acknowledged records have come again"
