"""Iceberg tables of last values (`iceberg.mode=last`), one for each kind of key.

Each row has a hash of its key, by which a later record finds it. A program that computed another hash would still open
the table, and then keep the old row beside the new one. So the check updates and deletes keys that the release wrote.
"""

import io
import json
import struct
from collections.abc import Callable, Mapping
from contextlib import chdir
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID

import fastavro

from support.lake import Readers, Row
from support.node import until
from support.released_cluster import await_answers
from support.released_data import CENTURY_MS
from support.released_site import DATA, Site, running, unpack

ARCHIVE = "last-values.tar.xz"
PARTS = [DATA, "lake"]
SETTINGS = {
    # A table has absolute addresses, and this one is the same on each machine.
    "iceberg.location": "/proc/self/cwd/lake",
    "iceberg.commit.interval.ms": 100,
    "iceberg.snapshot.retention.ms": CENTURY_MS,
}

# The values that one commit gives to keys, by the keys' numbers. None is a tombstone.
# The last change must be no tombstone: its row shows that the table has caught up.
Changes = Mapping[int, str | None]
FIRST: Changes = dict.fromkeys(range(12), "first")
# Less than a third of the first file, so that it stays and gets a file of deletions.
SECOND: Changes = {0: "second", 1: None, 2: "second"}
# Updates and deletes a row of each file, brings the deleted key back, and adds a new one.
AFTER_UPGRADE: Changes = {0: "third", 2: None, 3: "third", 4: None, 1: "third", 12: "third"}

SHELF = {"type": "record", "name": "Shelf", "fields": [{"name": "row", "type": "int"}]}
PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
# The fields of a key in Avro with their types and values. The hash treats most of these types in a way of their own.
AVRO_FIELDS: dict[str, tuple[Any, Any]] = {
    "region": ("string", "Plzeň"),
    "active": ("boolean", True),
    "weight": ("double", -1.5),
    "share": ("float", 0.1),
    "code": ("bytes", b"\0\xff"),
    "price": (PRICE, Decimal("12.50")),
    "whole_price": (PRICE, Decimal("12.00")),
    "day": ({"type": "int", "logicalType": "date"}, date(2024, 2, 29)),
    "time": ({"type": "long", "logicalType": "timestamp-millis"}, datetime(2024, 2, 29, 12, tzinfo=UTC)),
    "uuid": ({"type": "string", "logicalType": "uuid"}, UUID(int=7)),
    "size": ({"type": "enum", "name": "Size", "symbols": ["SMALL", "LARGE"]}, "LARGE"),
    "note": (["null", "string"], None),
    "tags": ({"type": "array", "items": ["null", "string"]}, ["new", None]),
    "stock": ({"type": "map", "values": "long"}, {"tea": 2}),
    "shelf": (SHELF, {"row": 3}),
}
AVRO_RECORD = {
    "type": "record",
    "name": "Key",
    "fields": [{"name": "id", "type": "long"}, *({"name": name, "type": it[0]} for name, it in AVRO_FIELDS.items())],
}
PROTOBUF_MESSAGE = 'syntax = "proto3"; message Key { int64 id = 1; string region = 2; }'
JSON_OBJECT = {"type": "object", "properties": {"id": {"type": "integer"}, "region": {"type": "string"}}}


def plain_key(number: int) -> bytes:
    return f"key {number}".encode()


def avro(schema: Any, datum: Any) -> bytes:
    encoded = io.BytesIO()
    fastavro.schemaless_writer(encoded, schema, datum)
    return encoded.getvalue()


def avro_string_key(number: int) -> bytes:
    return avro("string", f"key {number}")


def avro_record_key(number: int) -> bytes:
    return avro(AVRO_RECORD, {"id": number} | {name: value for name, (_, value) in AVRO_FIELDS.items()})


def protobuf_key(number: int) -> bytes:
    """The index of the message in its schema, and its two fields. `number` must be less than 128."""
    return b"\0" + b"\x08" + bytes([number]) + b"\x12\x04east"


def json_key(number: int) -> bytes:
    return json.dumps({"id": number, "region": "east"}).encode()


class KeyKind(NamedTuple):
    encode: Callable[[int], bytes]
    # The schema as the registry takes it; None for keys without one.
    schema: dict[str, str] | None


# Each is a topic and its table.
KINDS = {
    "plain": KeyKind(plain_key, None),
    "avro_string": KeyKind(avro_string_key, {"schema": '"string"'}),
    "avro_record": KeyKind(avro_record_key, {"schema": json.dumps(AVRO_RECORD)}),
    "protobuf": KeyKind(protobuf_key, {"schemaType": "PROTOBUF", "schema": PROTOBUF_MESSAGE}),
    "json": KeyKind(json_key, {"schemaType": "JSON", "schema": json.dumps(JSON_OBJECT)}),
}


def value_of(number: int, word: str) -> str:
    return json.dumps({"key": number, "value": word}, separators=(",", ":"))


def key_prefix(site: Site, topic: str) -> bytes:
    """The bytes by which a key names the schema of its topic."""
    if not KINDS[topic].schema:
        return b""
    return struct.pack(">bi", 0, site.registry.ok("GET", f"/subjects/{topic}-key/versions/latest")["id"])


def send(site: Site, changes: Changes) -> None:
    """Writes one batch to each topic."""
    producer = site.producer(batch_num_messages=100, linger_ms=10_000)
    for topic, kind in KINDS.items():
        prefix = key_prefix(site, topic)
        # Records that wait for their topic's metadata may be sent one by one.
        producer.list_topics(topic, timeout=60)
        for number, word in changes.items():
            producer.produce(topic, word and value_of(number, word), prefix + kind.encode(number))
    assert producer.flush(60) == 0


def rows_up_to(site: Site, topic: str, end: int) -> list[Row]:
    """The rows of a table as pyiceberg reads them, as soon as it has the record before the offset `end`."""
    readers, rows = Readers(f"{site.registry.url}/iceberg"), list[Row]()
    readers.until_table(topic, 1)

    def has_last_record() -> bool:
        # The addresses of the files are relative to the working directory.
        with chdir(site.directory):
            rows[:] = readers.rows(topic)
        return bool(rows[-1]["_kafka"]["offset"] == end - 1)

    until(f"the table {topic} has the offset {end - 1}", has_last_record)
    return rows


def expect(site: Site, *commits: Changes) -> None:
    """Each table must have one row for each key that `commits` leave, with its last value."""
    last = {number: word for changes in commits for number, word in changes.items()}
    wanted = sorted(value_of(number, word) for number, word in last.items() if word)
    for topic, kind in KINDS.items():
        rows = rows_up_to(site, topic, sum(map(len, commits)))
        found = sorted(row["value"] for row in rows)
        assert found == wanted, f"the table {topic} has {found}, and not {wanted}"
        assert not any(row["_kafka"]["error"] for row in rows), rows
        assert all((row.get("_key") is not None) == bool(kind.schema) for row in rows), rows

    def are_counted() -> bool:
        tables = json.loads(site.operator.run("tables --json"))
        counts = [table["writer"]["rows"] for table in tables if table["writer"] and not table["problems"]]
        return counts == [len(wanted)] * len(KINDS)

    until("the writers count these rows, and report no problem", are_counted)


def write(folder: Path) -> None:
    (folder / "lake").mkdir(parents=True)
    with running(folder, SETTINGS) as site:
        await_answers(site.registry)
        for topic, kind in KINDS.items():
            if kind.schema:
                site.registry.ok("POST", f"/subjects/{topic}-key/versions", kind.schema)
            site.create_topic(topic, {"iceberg.mode": "last"})
        send(site, FIRST)
        expect(site, FIRST)
        send(site, SECOND)
        expect(site, FIRST, SECOND)
        readers = Readers(f"{site.registry.url}/iceberg")
        for topic in KINDS:
            assert int(readers.table(topic).current_snapshot().summary["total-delete-files"]) > 0
            # A later program must go on with the table: it cannot make a new one from the topic.
            site.topic(topic).delete_records(len(FIRST) + len(SECOND))


def check(release: Path, folder: Path) -> None:
    unpack(release / ARCHIVE, folder)
    with running(folder, SETTINGS) as site:
        await_answers(site.registry)
        expect(site, FIRST, SECOND)
        send(site, AFTER_UPGRADE)
        expect(site, FIRST, SECOND, AFTER_UPGRADE)
