"""Clusters with tiered storage, and their topics as clients and tools see them."""

import re
import time
import urllib.request
import uuid
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any, Self

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from support.messages import Connection, Fields
from support.node import VLTAVA, serving_threads, until
from support.nodes import Nodes, one_controller

LATEST, EARLIEST, NEWEST, EARLIEST_LOCAL, LATEST_TIERED, PENDING_UPLOAD = -1, -2, -3, -4, -5, -6
TOPIC, BROKER = 2, 4
# The time of each partition's first record, in ms. Each later one is a second newer.
BEGIN = int(time.time()) * 1000 - 3_600_000
# With these settings a segment has two such records, and only the active segment stays on the disk.
TIERED = {"remote.storage.enable": "true", "segment.ms": 1500, "retention.ms": -1, "local.retention.bytes": 1}
# A node that copies and deletes without delay.
EAGER = {
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": 50,
    "remote.log.metadata.manager.listener.name": "PLAINTEXT",
    "rlmm.config.remote.log.metadata.topic.num.partitions": 2,
    "log.retention.check.interval.ms": 100,
    "log.initial.task.delay.ms": 0,
    "log.segment.delete.delay.ms": 0,
    "replica.fetch.wait.max.ms": 50,
    "replica.fetch.backoff.ms": 100,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "group.initial.rebalance.delay.ms": 0,
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
}


def replicated(factor: int) -> dict[str, int]:
    """The settings for internal topics with so many replicas."""
    topics = ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]
    topics += ["rlmm.config.remote.log.metadata.topic"]
    factors = {f"{topic}.replication.factor": factor for topic in topics}
    return factors | {f"{topic}.min.isr": factor // 2 + 1 for topic in topics[1:]}


def value(number: int) -> bytes:
    return f"record {number}".encode()


def values(first: int, end: int) -> list[bytes]:
    return [value(number) for number in range(first, end)]


class Brokers:
    """The brokers of a cluster by their ports. The first one is always there."""

    def __init__(self, ports: dict[int, int]) -> None:
        self.ports = ports
        self.address = ",".join(f"127.0.0.1:{port}" for port in ports.values())

    def ask(self, name: str, version: int, fields: Fields, broker: int = 0) -> Fields:
        with closing(Connection(self.ports[broker or min(self.ports)])) as connection:
            return connection.ask(name, version, fields)

    def create(self, *replicas: list[int], settings: dict[str, Any] = TIERED) -> "Topic":
        """A topic with a partition for each list of replicas."""
        name = "t-" + uuid.uuid4().hex[:8]
        topic = {
            "name": name,
            "num_partitions": -1,
            "replication_factor": -1,
            "assignments": [{"partition_index": at, "broker_ids": ids} for at, ids in enumerate(replicas)],
            "configs": [{"name": key, "value": str(value)} for key, value in settings.items()],
        }
        [created] = self.ask("CreateTopics", 5, {"topics": [topic]})["topics"]
        assert created["error_code"] == 0, created
        made = Topic(self, name)
        for at, ids in enumerate(replicas):
            Topic(self, name, at).until_led_by(ids[0])
        return made

    def alter(self, kind: int, name: str, settings: dict[str, Any]) -> int:
        """Changes settings, and gives the error code. None removes a setting."""
        configs = [
            {"name": key, "config_operation": int(value is None), "value": None if value is None else str(value)}
            for key, value in settings.items()
        ]
        resource = {"resource_type": kind, "resource_name": name, "configs": configs}
        return int(self.ask("IncrementalAlterConfigs", 1, {"resources": [resource]})["responses"][0]["error_code"])

    def producer(self, **settings: Any) -> Producer:
        """A producer that puts each record into a batch of its own."""
        own = {key.replace("_", "."): value for key, value in settings.items()}
        usual = {"enable.idempotence": True, "linger.ms": 0, "batch.num.messages": 1, "retry.backoff.ms": 20}
        # Releases up to 0.2.0 put batches that arrive together into one segment, whatever their timestamps are.
        usual["max.in.flight"] = 1
        return Producer({"bootstrap.servers": self.address, "log_level": 2, **usual, **own})

    def consumer(self, **settings: Any) -> Consumer:
        """A consumer for which an offset out of range is an error."""
        own = {key.replace("_", "."): value for key, value in settings.items()}
        usual = {"group.id": "none", "enable.auto.commit": False, "auto.offset.reset": "error", "check.crcs": True}
        quick = {"fetch.wait.max.ms": 20, "fetch.error.backoff.ms": 50, "enable.partition.eof": True}
        return Consumer({"bootstrap.servers": self.address, "log_level": 2, **usual, **quick, **own})


class Topic:
    """One partition of a topic."""

    def __init__(self, brokers: Brokers, name: str, partition: int = 0) -> None:
        self.brokers, self.name, self.partition = brokers, name, partition

    def at(self, partition: int) -> "Topic":
        return Topic(self.brokers, self.name, partition)

    def state(self) -> Fields:
        """The partition in the metadata; empty if it is not there yet."""
        asked = {"topics": [{"name": self.name}], "allow_auto_topic_creation": False}
        partitions = self.brokers.ask("Metadata", 9, asked)["topics"][0]["partitions"]
        return next((one for one in partitions if one["partition_index"] == self.partition), {})

    def alter(self, settings: dict[str, Any]) -> None:
        assert self.brokers.alter(TOPIC, self.name, settings) == 0

    def find(self, timestamp: int, broker: int = 0, **more: Any) -> Fields:
        """The answer of ListOffsets, from the leader or from the replica on `broker`."""
        partitions = [{"partition_index": self.partition, "timestamp": timestamp}]
        asked = {"replica_id": -2 if broker else -1, "topics": [{"name": self.name, "partitions": partitions}], **more}
        broker = broker or max(self.state().get("leader_id", 0), 0)
        found: Fields = self.brokers.ask("ListOffsets", 11, asked, broker)["topics"][0]["partitions"][0]
        return found

    def offset(self, timestamp: int, broker: int = 0) -> int:
        """The same, the offset alone: −1 after an error."""
        return int(self.find(timestamp, broker)["offset"])

    def until_offset(self, timestamp: int, offset: int, broker: int = 0, seconds: float = 60) -> None:
        until(f"{self.name} has {offset} for {timestamp}", lambda: self.offset(timestamp, broker) == offset, seconds)

    def until_led_by(self, broker: int) -> None:
        until(f"{broker} leads", lambda: self.state().get("leader_id") == broker and self.offset(LATEST) >= 0)

    def move(self, replicas: list[int]) -> None:
        """Reassigns the partition, and lets the first replica lead."""
        partitions = [{"partition_index": self.partition, "replicas": replicas}]
        moved = self.brokers.ask(
            "AlterPartitionReassignments", 0, {"topics": [{"name": self.name, "partitions": partitions}]}
        )
        assert moved["responses"][0]["partitions"][0]["error_code"] == 0, moved

        def is_moved() -> bool:
            state = self.state()
            if state["replica_nodes"] != replicas or sorted(state["isr_nodes"]) != sorted(replicas):
                return False
            elected = [{"topic": self.name, "partitions": [self.partition]}]
            self.brokers.ask("ElectLeaders", 2, {"topic_partitions": elected})
            return bool(state["leader_id"] == replicas[0])

        until(f"{self.name} is on {replicas}", is_moved)
        self.until_led_by(replicas[0])

    def produce(self, first: int, end: int) -> "Topic":
        """Writes the records with these numbers."""
        producer = self.brokers.producer()
        self.send(producer, range(first, end))
        return self

    def send(self, producer: Producer, numbers: Iterable[int], has_times: bool = True) -> None:
        errors: list[KafkaError | None] = []
        for number in numbers:
            time_ = BEGIN + 1000 * number if has_times else 0
            done = {"on_delivery": lambda error, _: errors.append(error)}
            producer.produce(self.name, value(number), partition=self.partition, timestamp=time_, **done)
        assert producer.flush(60) == 0 and not any(errors), errors

    def fill(self, count: int = 10) -> "Topic":
        """Writes an even number of records, and waits until the leader has only the last two on its disk."""
        self.produce(0, count).until_offset(EARLIEST_LOCAL, count - 2)
        return self

    def read(self, offset: int = EARLIEST, **settings: Any) -> list[bytes]:
        """All values from `offset` on, as librdkafka gets them."""
        found: list[bytes] = []
        deadline = time.monotonic() + 60
        with closing(self.brokers.consumer(**settings)) as consumer:
            consumer.assign([TopicPartition(self.name, self.partition, offset)])
            while True:
                assert time.monotonic() < deadline, f"{self.name} gave only {len(found)} records"
                if (message := consumer.poll(0.1)) is None:
                    continue
                if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
                    return found
                assert not message.error(), message.error()
                found.append(message.value())

    def fetch(self, offsets: dict[int, int], broker: int = 0, partition_bytes: int = 1 << 20, **more: Any) -> Any:
        """The partitions of the response to one Fetch."""
        partitions = [
            {"partition": partition, "fetch_offset": offset, "partition_max_bytes": partition_bytes}
            for partition, offset in offsets.items()
        ]
        asked = {"min_bytes": 1, "topics": [{"topic": self.name, "partitions": partitions}], **more}
        return self.brokers.ask("Fetch", 12, asked, broker or self.state()["leader_id"])["responses"][0]["partitions"]

    def delete_records(self, offset: int) -> None:
        topic = {"name": self.name, "partitions": [{"partition_index": self.partition, "offset": offset}]}
        asked = {"topics": [topic], "timeout_ms": 30_000}
        [deleted] = self.brokers.ask("DeleteRecords", 2, asked, self.state()["leader_id"])["topics"][0]["partitions"]
        assert (deleted["error_code"], deleted["low_watermark"]) == (0, offset), deleted


class Cluster(Nodes, Brokers):
    """Vltava's brokers from 1 on, each with two log directories. By default the first is the controller too."""

    def __init__(
        self, directory: Path, count: int, settings: dict[str, Any], roles: dict[int, str] | None = None
    ) -> None:
        usual = EAGER | replicated(count) | {"serving.threads": serving_threads()}
        super().__init__(directory, roles or one_controller(count), usual | settings)
        self.metrics_ports = self.open_http("metrics.prometheus.listener")
        for broker, server in self.servers.items():
            server.settings["log.dirs"] = settings.get("log.dirs", ",".join(map(str, self.log_dirs(broker))))
        self.format()

    def start(self, program: str = VLTAVA) -> Self:
        super().start(program)
        for broker in self.servers:
            self.until_up(broker)
        return self

    def until_up(self, broker: int) -> None:
        def is_up() -> bool:
            assert self.servers[broker].process.poll() is None, self.log(broker)
            try:
                known = self.ask("Metadata", 9, {"topics": []}, broker)["brokers"]
            except OSError:
                return False
            return len(known) == len(self.ports)

        until(f"broker {broker} knows all others", is_up)

    def log_dirs(self, broker: int) -> list[Path]:
        return [self.directory / str(broker) / name for name in ("data", "more")]

    def segments(self, topic: Topic, broker: int) -> list[Path]:
        """The files of records that a broker has of a partition, oldest first."""
        pattern = f"{topic.name}-{topic.partition}/*.log"
        return sorted(file for log_dir in self.log_dirs(broker) for file in log_dir.glob(pattern))

    def metric(self, broker: int, series: str) -> float:
        """The value of the series whose name ends like this; 0 without one."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.metrics_ports[broker]}/metrics") as page:
            found = re.search(rf"^\w*{re.escape(series)} (\S+)$", page.read().decode(), re.MULTILINE)
        return float(found[1]) if found else 0
