"""The columns of Iceberg tables. TABLE_SEEDS sets the number of random histories for each format."""

import os
import random
import struct
from collections.abc import Iterator
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow.parquet
import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from support.dev_lake import Dev
from support.lake import in_order, status, until_problem
from support.node import until
from support.random_schemas import Avro, Format, Json, Protobuf, without_nulls
from support.web import tool


@pytest.fixture(scope="module")
def dev(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dev]:
    node = Dev(str(tmp_path_factory.mktemp("tables") / "my data"), "iceberg.commit.interval.ms=100").start()
    try:
        yield node
    finally:
        node.end()


def values(rows: list[dict[str, Any]]) -> list[Any]:
    times = dict.fromkeys(["_timestamp", "_written"])
    return [without_nulls(row | times | {"_kafka": row["_kafka"]["error"]}) for row in in_order(rows)]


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


def test_a_row_has_real_types_and_names_its_schema_or_keeps_its_bytes(dev: Dev) -> None:
    dev.web.create("typed", configs={"iceberg.mode": "schema"})
    born = {"type": "int", "connect.name": "io.debezium.time.Date"}
    fields = {"born": born, "price": {"type": "bytes", "logicalType": "decimal", "precision": 64, "scale": 2}}
    good, endless = (dev.avro("typed", fields, born=day, price=Decimal("19.99")) for day in (1, 2**31 - 1))
    key = dev.web.ok("POST", "/subjects/typed-key/versions", {"schema": '"long"'})["id"]
    strangers = dev.avro("another", {"page": "string"}, page="a")
    dev.put("typed", good, endless, strangers, key=struct.pack(">bib", 0, key, 14))
    rows = dev.readers.until_rows("typed", 3)
    assert values(rows)[0] == {"_key": 7, "born": date(1970, 1, 2), "price": Decimal("19.99")}
    assert rows[0]["_kafka"]["schema"] == {"id": int.from_bytes(good[:5]), "name": "R"}
    assert [row["_kafka"]["raw"] for row in rows] == [None, endless, strangers] and "page" not in rows[2]


def test_plain_json_is_a_text_until_its_topic_has_a_schema(dev: Dev) -> None:
    dev.web.create("plain", configs={"iceberg.mode": "schema"})
    record = '{"at":"2026-01-01T01:00:00.000000001+01:00"}'
    dev.put("plain", record.encode())
    dev.readers.until_rows("plain", 1)
    dev.register("plain", {"properties": {"at": {"type": "string", "format": "date-time"}}}, "JSON")
    dev.put("plain", record.encode())
    assert values(dev.readers.until_rows("plain", 2)) == [{"value": record}, {"at": datetime(2026, 1, 1, tzinfo=UTC)}]


def test_last_values_equal_a_dictionary_through_merges(dev: Dev) -> None:
    dev.web.create("latest", 2, configs={"iceberg.mode": "last"})
    chance, wanted = random.Random(1), dict[bytes, int]()

    def found(rows: list[dict[str, Any]]) -> list[Any]:
        return sorted((row["_kafka"]["key"], row["count"]) for row in rows)

    prefix = dev.register("latest", {"properties": {"count": {"type": "integer"}}}, "JSON")
    for turn in range(12):
        for key in (b"%d" % chance.randrange(300) for _ in range(40)):
            wanted[key] = turn
            if chance.random() < 0.2:
                del wanted[key]
            dev.producer.produce("latest", prefix + b'{"count":%d}' % turn if key in wanted else None, key)
        dev.put("latest")
        dev.readers.until_table("latest", 1)
        until("the table is equal", lambda: found(dev.readers.rows("latest")) == sorted(wanted.items()))
    assert found(dev.readers.sql("FROM lake.kafka.latest")) == sorted(wanted.items())
    until("its rows are counted", lambda: status(dev.address, "latest")["writer"]["rows"] == len(wanted))
    assert is_merged(dev.readers.table("latest")) and not status(dev.address, "latest")["problems"]
    assert "must stay" in str(tool("topics", "-b", dev.address, "--alter", "--topic=latest", "--partitions=3"))
    for partition in 0, 1:
        dev.put("latest", prefix + b"{}", key=b"moved", partition=partition)
    until_problem(dev.address, "a key is in two partitions")


@pytest.mark.parametrize("mode", ["schema", "last"])
def test_an_erasure_leaves_no_file_with_the_value_also_after_the_topic(dev: Dev, mode: str, tmp_path: Path) -> None:
    (values_file := tmp_path / "values").write_text("ann@example.org\r\n", "utf-16")
    url = dev.web.create(name := f"erased_{mode}", configs={"iceberg.mode": mode})
    fields = {"email": "string", "notes": {"type": "array", "items": "string"}}
    for turn in range(3):
        for who, notes in ("ann", ["a", "b"]), ("bob", []), ("cid", ["c", "ask ann@example.org"]), ("dan", ["d"]):
            dev.producer.produce(name, dev.avro(name, fields, email=f"{who}@example.org", notes=notes), f"{who}{turn}")
        dev.put(name)
        before = dev.readers.until_rows(name, 4 * turn + 4)
    erase = ("--erase", f"kafka.{name}", "--values", values_file)
    assert "no column mail" in dev.tables(*erase, "--column=mail", "--execute")
    assert "would erase 3 rows" in dev.tables(*erase, "--column=email") and dev.readers.rows(name) == before
    told = dev.tables(*erase, "--column=email", "--execute")
    assert "Erased 3 rows" in told and "whose column notes contains one" in told
    dev.web.ok("DELETE", url)
    assert "Erased 3 rows" in dev.tables(*erase, "--column=notes", "--containing", "--execute")
    assert dev.readers.rows(name) == [row for row in before if "ann@" not in str(row)]
    assert "bob@" in (left := dev.unpacked(name)) and "ann@" not in left


def test_deleted_records_of_an_added_partition_count_as_missed(dev: Dev) -> None:
    dev.web.create("grown", configs={"iceberg.mode": "bytes"})
    dev.put("grown", b"first")
    dev.readers.until_rows("grown", 1)
    alter = ("-b", dev.address, "--alter", "--topic=grown")
    tool("configs", *alter, "--add-config=iceberg.mode=off").check_returncode()
    until("the writer ends", lambda: not status(dev.address, "grown")["writer"])
    tool("topics", *alter, "--partitions=2").check_returncode()
    until("it has grown", lambda: len(dev.producer.list_topics("grown", 30).topics["grown"].partitions) == 2)
    dev.put("grown", b"a", b"b", b"c", partition=1)
    admin = AdminClient({"bootstrap.servers": dev.address})
    for deletion in admin.delete_records([TopicPartition("grown", 1, 2)]).values():
        deletion.result()
    tool("configs", *alter, "--add-config=iceberg.mode=bytes").check_returncode()
    until_problem(dev.address, "lacks 2 offsets")


def test_doubles_have_the_column_order_that_older_readers_know(dev: Dev) -> None:
    dev.web.create("shares", configs={"iceberg.mode": "schema"})
    dev.put("shares", dev.avro("shares", {"share": "double"}, share=0.5))
    dev.readers.until_rows("shares", 1)
    [file] = dev.folder("shares").rglob("*.parquet")
    columns = pyarrow.parquet.read_metadata(file).num_columns
    # The footer ends with the orders. In Thrift's compact form, these three bytes are TYPE_ORDER.
    assert file.read_bytes()[:-9].endswith(b"\x1c\0\0" * columns)
