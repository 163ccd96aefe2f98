"""Reads the capture's topics, as a consumer of committed records does."""

import base64
import json
import time
from collections import defaultdict
from decimal import Decimal
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from drills.administrator.plan import CAPTURE
from drills.administrator.reports import topic_of
from drills.life.ledger import Finding
from support.captures import Decoder
from support.web import Web

Row = dict[str, Any]
READ_SECONDS = 20


def from_connect(value: Any, schema: Any) -> Any:
    """A value of Connect's JSON, with the bytes and decimals that it would have in Avro."""
    if value is None:
        return None
    if schema["type"] == "struct":
        return {field["field"]: from_connect(value.get(field["field"]), field) for field in schema["fields"]}
    if schema["type"] != "bytes":
        return value
    data = base64.b64decode(value)
    if scale := schema.get("parameters", {}).get("scale"):
        return Decimal(f"{int.from_bytes(data, signed=True)}E{-int(scale)}")
    return data


class Topic:
    """What compaction would leave of a table's topic."""

    def __init__(self) -> None:
        # The last event of each key in each partition. Only the same bytes are the same key.
        self.last: dict[tuple[int, bytes], Any] = {}
        # Whether the last record has had a key.
        self.has_keys = False
        # How many rows snapshots and repairs have written.
        self.reads = 0
        # A change whose position is lower than that of the record before it.
        self.backward_change: str | None = None

    def rows(self) -> list[Row]:
        return [event["after"] for event in self.last.values() if event["after"]]

    def take(self, partition: int, key: bytes | None, event: Any) -> None:
        self.has_keys = key is not None
        self.reads += bool(event and event["op"] == "r")
        if key is None:
            return

        before = self.last.pop((partition, key), None)
        if event:
            self.last[partition, key] = event
        if before and event and event["op"] == "u" and event["source"]["lsn"] < (before["source"]["lsn"] or 0):
            self.backward_change = f"{event['source']['lsn']} follows {before['op']} at {before['source']['lsn']}"


class Topics:
    def __init__(self, address: str, registry_port: int) -> None:
        settings = {"bootstrap.servers": address, "group.id": "judge", "isolation.level": "read_committed"}
        settings |= {"enable.partition.eof": "true", "enable.auto.commit": "false", "fetch.wait.max.ms": "50"}
        settings |= {"reconnect.backoff.max.ms": "500", "enable.metrics.push": "false", "log_level": "0"}
        self.settings, self.consumer, self.avro = settings, Consumer(settings), Decoder(Web(registry_port))
        self.offsets: dict[tuple[str, int], int] = {}
        self.of_table: dict[str, Topic] = defaultdict(Topic)

    def read_on(self, table: str | None = None) -> None:
        """Reads the topic of a table, or all, to the end."""
        listed = self.consumer.list_topics(timeout=READ_SECONDS).topics
        names = [name for name in listed if (name == topic_of(table) if table else name.startswith(CAPTURE))]
        unread = {(name, partition) for name in names for partition in listed[name].partitions}
        self.consumer.assign([TopicPartition(*place, self.offsets.get(place, OFFSET_BEGINNING)) for place in unread])
        deadline = time.monotonic() + READ_SECONDS
        try:
            while unread:
                if time.monotonic() > deadline:
                    raise Finding("a topic cannot be read", str(sorted(unread)))
                if (message := self.consumer.poll(1)) is None:
                    continue
                if not message.error():
                    self.take(message)
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unread.discard((message.topic(), message.partition()))
        finally:
            self.consumer.unassign()

    def forget(self, table: str) -> None:
        """Its topic was deleted, and may be created again."""
        # A consumer remembers the id and the epochs of the former topic.
        self.close()
        self.consumer = Consumer(self.settings)
        self.of_table.pop(table, None)
        self.offsets = {place: offset for place, offset in self.offsets.items() if place[0] != topic_of(table)}

    def close(self) -> None:
        self.consumer.close()

    def take(self, message: Any) -> None:
        topic = self.of_table[message.topic().removeprefix(f"{CAPTURE}.")]
        topic.take(message.partition(), message.key(), self.decode(message.value()))
        self.offsets[message.topic(), message.partition()] = message.offset() + 1

    def decode(self, data: bytes | None) -> Any:
        if data and data.startswith(b"{"):
            envelope = json.loads(data)
            return from_connect(envelope["payload"], envelope["schema"])
        try:
            return self.avro.decode(data)
        except (AssertionError, OSError) as error:
            raise Finding("a schema cannot be read", str(error)) from error
