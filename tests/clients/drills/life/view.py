"""A cluster as an independent client sees it: its partitions, settings, offsets and records."""

import time
from collections.abc import Callable
from contextlib import closing
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, OffsetSpec

from drills.life.ledger import Record
from drills.life.patience import Patience
from drills.life.records import number_in
from drills.life.rules import Finding, Rule, refuse

# Like Vltava's tools, these clients must stay with their cluster when it sends its applications to the other one.
STAYING = {"client.software.name": "vltava", "log_level": 0}


class Partition(NamedTuple):
    topic: str
    id: int
    leader: int
    replicas: list[int]
    in_sync: list[int]


class View:
    """`login` gives the settings of librdkafka for a user. A method may raise `KafkaException`."""

    def __init__(self, name: str, login: Callable[[str], dict[str, Any]], broker_count: int) -> None:
        self.name, self.login, self.broker_count = name, login, broker_count
        self.admin = AdminClient(login("admin") | STAYING)

    def partitions(self, topic: str | None = None) -> list[Partition]:
        """The partitions of all topics, or of one, as some broker knows them."""
        topics = self.admin.list_topics(timeout=10).topics
        return [
            Partition(name, it.id, it.leader, it.replicas, it.isrs)
            for name, found in sorted(topics.items())
            for _, it in sorted(found.partitions.items())
            if topic in (None, name)
        ]

    def check_whole(self) -> None:
        """Checks that all brokers serve, and that all replicas are in sync."""
        if len(brokers := self.admin.list_topics(timeout=10).brokers) < self.broker_count:
            raise Finding(Rule.NOT_WHOLE, self.name, f"only the brokers {list(brokers)} serve")
        behind = (it for it in self.partitions() if it.leader < 0 or len(it.in_sync) < len(it.replicas))
        refuse(Rule.NOT_WHOLE, self.name, behind)

    def setting(self, topic: str, key: str) -> str | None:
        """The topic's own value."""
        [future] = self.admin.describe_configs([ConfigResource("topic", topic)], request_timeout=10).values()
        entry = future.result().get(key)
        is_own = entry is not None and entry.source == 1
        return str(entry.value) if is_own else None

    def offsets(self, topic: str, which: OffsetSpec) -> dict[int, int]:
        asked = {TopicPartition(topic, it.id): which for it in self.partitions(topic)}
        futures = self.admin.list_offsets(asked, request_timeout=10) if asked else {}
        return {place.partition: future.result().offset for place, future in futures.items()}

    def starts(self, topic: str) -> dict[int, int]:
        return self.offsets(topic, OffsetSpec.earliest())

    def first_younger(self, topic: str, age_ms: int) -> dict[int, int]:
        """In each partition, the offset of the first record below that age, or else the end."""
        ends = self.offsets(topic, OffsetSpec.latest())
        found = self.offsets(topic, OffsetSpec.for_timestamp(int(time.time() * 1000) - age_ms))
        return ends | {partition: offset for partition, offset in found.items() if offset >= 0}

    def committed(self, group: str, topic: str) -> int:
        """The group's offset in partition 0, or -1."""
        with closing(self.consumer(group=group)) as consumer:
            [found] = consumer.committed([TopicPartition(topic, 0)], 10)
        return max(int(found.offset), -1)

    def consumer(self, user: str = "admin", group: str = "nobody") -> Consumer:
        own = {"group.id": group, "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True}
        quick = {"fetch.wait.max.ms": 50, "auto.offset.reset": "earliest"}
        return Consumer(self.login(user) | STAYING | own | quick)

    def values(self, topic: str, user: str = "admin", seconds: float = 0) -> list[tuple[int, int, bytes]]:
        """The partitions, offsets and values of all committed records, or of those that arrive within `seconds`."""
        if not (unfinished := {it.id for it in self.partitions(topic)}) and not seconds:
            raise Finding(Rule.LOST, topic, f"{self.name} has no such topic")
        deadline, values = time.monotonic() + (seconds or Patience.calm()), []
        with closing(self.consumer(user)) as consumer:
            # librdkafka would wait in silence for a topic that its user may not even see.
            if user != "admin" and consumer.list_topics(topic, 10).topics[topic].error is not None:
                raise PermissionError(topic)
            consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unfinished])
            while unfinished and time.monotonic() < deadline:
                messages = consumer.consume(1000, 0.1)
                for message in messages:
                    if (error := message.error()) is None:
                        values.append((message.partition(), message.offset(), message.value()))
                    elif error.code() == KafkaError._PARTITION_EOF:
                        unfinished.discard(message.partition())
                    elif error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED:
                        raise PermissionError(topic)
                if messages and not seconds:
                    deadline = time.monotonic() + Patience.calm()
        if unfinished and not seconds:
            raise Finding(Rule.READS_STOP, topic, f"in the partitions {unfinished} of {self.name}")
        return values

    def read(self, topic: str, seconds: float = 0) -> list[Record]:
        found = self.values(topic, seconds=seconds)
        return [Record(partition, offset, number_in(value)) for partition, offset, value in found]
