"""The columns of Iceberg tables. TABLE_SEEDS sets the number of random histories for each format."""

import io
import json
import os
import struct
from collections.abc import Iterator
from typing import Any

import fastavro
import pyarrow.parquet
import pytest
from confluent_kafka import Producer

from support.lake import Readers, in_order, status, until_problem
from support.random_schemas import Avro, Format, Json, Protobuf, without_nulls
from support.web import RegistryNode


class Dev(RegistryNode):
    """`vltava dev`, which needs no setting for tables."""

    readers: Readers
    producer: Producer

    def register(self, topic: str, schema: Any, kind: str = "AVRO") -> bytes:
        """Gives the prefix of the schema's records."""
        body = {"schema": schema if isinstance(schema, str) else json.dumps(schema), "schemaType": kind}
        return struct.pack(">bi", 0, self.web.ok("POST", f"/subjects/{topic}-value/versions", body)["id"])

    def put(self, topic: str, *values: bytes | None, **more: Any) -> None:
        for value in values:
            self.producer.produce(topic, value, **more)
        assert self.producer.flush(60) == 0

    def avro(self, topic: str, fields: dict[str, Any], **record: Any) -> bytes:
        schema = {"type": "record", "name": "R", "fields": [{"name": key, "type": it} for key, it in fields.items()]}
        fastavro.schemaless_writer(out := io.BytesIO(), schema, record)
        return self.register(topic, schema) + out.getvalue()


@pytest.fixture(scope="module")
def dev(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dev]:
    node = Dev(str(tmp_path_factory.mktemp("tables") / "my data"), "iceberg.commit.interval.ms=100").start()
    try:
        node.readers = Readers(f"{node.web.url}/iceberg")
        node.producer = Producer({"bootstrap.servers": node.address, "enable.idempotence": True})
        yield node
    finally:
        node.end()


def values(rows: list[dict[str, Any]]) -> list[Any]:
    return [without_nulls(row | {"_kafka": row["_kafka"]["error"]}) for row in in_order(rows)]


def is_merged(table: Any) -> bool:
    return any(snapshot.summary.operation.value == "replace" for snapshot in table.snapshots())


@pytest.mark.parametrize("seed", range(int(os.environ.get("TABLE_SEEDS", "2"))))
@pytest.mark.parametrize("kind", [Avro, Protobuf, Json])
def test_readers_get_what_the_formats_library_decodes(dev: Dev, kind: type[Format], seed: int) -> None:
    topic, schemas, records = f"{kind.name.lower()}_{seed}", kind(seed), []
    dev.web.create(topic, configs={"iceberg.mode": "schema"})
    for _ in range(4):
        prefix = dev.register(topic, schemas.next_version(), kind.name)
        records += [(prefix + payload, row) for payload, row in (schemas.record() for _ in range(10))]
    dev.put(topic, *(value for value, _ in records))
    # Records of all versions follow in any order, until some of their files are merged.
    while not is_merged(table := dev.readers.until_table(topic, len(records))):
        late = schemas.random.sample(records, 3)
        dev.put(topic, *(value for value, _ in late))
        records += late
        assert len(records) < 200
    expected = [without_nulls(row) for _, row in records]
    files = [task.file.file_path.removeprefix("file://") for task in table.scan().plan_files()]
    assert values([row for file in files for row in pyarrow.parquet.read_table(file).to_pylist()]) == expected
    assert values(dev.readers.sql(f"FROM lake.kafka.{topic}")) == expected
    dev.web.ok("DELETE", f"{dev.web.cluster()}/topics/{topic}")


def test_a_record_that_fits_no_columns_keeps_its_bytes_and_stops_nothing(dev: Dev) -> None:
    dev.web.create("Shop.unfit", configs={"iceberg.mode": "schema"})
    good = dev.avro("Shop.unfit", {"item": "string"}, item="tea")
    unfit = {
        b"plain": "unknown magic byte",
        b"": "too few for a schema id",
        b"\0\1\2\3\4": "not registered",
        good[:-1]: "at /item: the record is cut off",
        good[:-1] + b"\xff": "not UTF-8",
        good + b"!": "1 bytes follow",
    }
    dev.put("Shop.unfit", *unfit, None, good)
    dev.put("Shop.unfit", good[5:], key=b"k", timestamp=1500, headers=[("__value_schema_id", good[:5]), ("none", None)])
    *rejected, tombstone, framed, by_header = dev.readers.until_rows("shop_unfit", len(unfit) + 3)
    for row, (raw, reason) in zip(rejected, unfit.items()):
        assert row["_kafka"]["raw"] == raw and reason in row["_kafka"]["error"]
    assert values([tombstone, framed, by_header]) == [{}, {"item": "tea"}, {"item": "tea"}]
    assert tombstone["_kafka"]["tombstone"] and not framed["_kafka"]["tombstone"] and not framed["_kafka"]["raw"]
    kafka = by_header["_kafka"]
    assert (kafka["key"], kafka["timestamp"].timestamp()) == (b"k", 1.5)
    assert kafka["headers"][1] == {"key": "none", "value": None}
    until_problem(dev.address, "has 6 records that fit no columns")
    assert status(dev.address, "shop_unfit")["writer"]["rejected"]["total"] == 6


def test_a_changed_type_widens_its_column_or_gets_another_and_queries_skip_files(dev: Dev) -> None:
    dev.web.create("changed", configs={"iceberg.mode": "schema"})
    for kind, price in (("int", -1), ("long", 2**40), ("double", 0.5)):
        dev.put("changed", dev.avro("changed", {"price": kind, "_kafka": "string"}, price=price, _kafka=kind * 9))
    rows = dev.readers.until_rows("changed", 3)
    assert [(row["price"], row["price_2"]) for row in rows] == [(-1, None), (2**40, None), (None, 0.5)]
    assert len(dev.readers.table("changed").scan("_kafka.offset = 1").plan_files()) == 1
    for condition in ("price < 0", "price > 5", "price_2 > 0", f"_kafka_2 = '{'long' * 9}'"):
        assert len(dev.readers.sql(f"FROM lake.kafka.changed WHERE {condition}")) == 1


def test_values_without_a_fixed_shape_become_json(dev: Dev) -> None:
    for topic in ("tree", "open", "known"):
        dev.web.create(topic, configs={"iceberg.mode": "schema"})
    dev.put("tree", dev.avro("tree", {"next": ["null", "R"]}, next={"next": None}))
    assert values(dev.readers.until_rows("tree", 1)) == [{"next": '{"next":null}'}]
    prefix = dev.register("open", {"type": "object", "properties": {"a b": {"type": ["integer", "null"]}}}, "JSON")
    dev.put("open", prefix + b'{"a b": 2.0, "new": 1.50}')
    assert values(dev.readers.until_rows("open", 1)) == [{"a_b": 2, "_other": '{"new":1.50}'}]
    text = 'syntax = "proto3"; import "google/protobuf/wrappers.proto"; message First {}'
    text += " message M { google.protobuf.Int32Value count = 1; M next = 2; First empty = 3; optional bool no = 4; }"
    dev.put("known", dev.register("known", text, "PROTOBUF") + b"\2\2" + b"\x0a\0\x12\4\x0a\2\x08\7\x1a\0")
    assert values(dev.readers.until_rows("known", 1)) == [{"count": 0, "next": '{"count":7}', "empty": "{}"}]
