"""Tables of last values as copies of a database. The records have the forms that Debezium 3.7 gives them."""

import json
import math
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from support.dev_lake import Dev
from support.lake import status
from support.node import until
from support.web import tool

PLACEHOLDER = "__debezium_unavailable_value"
Fields = dict[str, Any]


@pytest.fixture(scope="module")
def dev(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dev]:
    # Some records have timestamps of 1970, which the first check of retention would delete in the middle of a test.
    settings = ["iceberg.commit.interval.ms=100", "log.retention.ms=-1"]
    node = Dev(str(tmp_path_factory.mktemp("copies") / "data"), *settings).start()
    try:
        yield node
    finally:
        node.end()


def struct(columns: Fields, **more: Any) -> Fields:
    fields = [({"type": it} if isinstance(it, str) else it) | {"field": name} for name, it in columns.items()]
    return {"type": "struct", "fields": fields, "optional": True} | more


class Source:
    """A database's table behind Debezium. `unwraps` stands for the transformation ExtractNewRecordState."""

    def __init__(self, dev: Dev, topic: str, columns: Fields, unwraps: bool = False, has_schemas: bool = True) -> None:
        self.dev, self.topic, self.columns = dev, topic, {"id": "int32"} | columns
        self.unwraps, self.has_schemas = unwraps, has_schemas
        self.key = ["id"]
        dev.web.create(topic, 3, configs={"iceberg.mode": "last"})

    def encode(self, schema: Fields, payload: Fields | None) -> bytes:
        return json.dumps({"schema": schema, "payload": payload} if self.has_schemas else payload).encode()

    def send(
        self, operation: str, row: Fields | None = None, lsn: int | None = None, partition: int = 0, **more: Any
    ) -> None:
        key_schema = struct({name: self.columns[name] for name in self.key})
        key = self.encode(key_schema, {name: row[name] for name in self.key}) if row else None
        schema, payload = struct(self.columns, name="db.t.Value"), None if operation in "dt" else row
        if not self.unwraps:
            schema = struct({"before": schema, "after": schema, "source": struct({"lsn": "int64"}), "op": "string"})
            payload = {"before": None, "after": payload, "source": {"lsn": lsn}, "op": operation}
        self.dev.put(self.topic, self.encode(schema, payload), key=key, partition=partition, **more)

    def writer(self) -> Fields:
        return status(self.dev.address, self.topic).get("writer") or {}

    def catch_up(self) -> None:
        """Waits for the end of a turn that has begun after the last record."""
        seen = set[int]()

        def has_run() -> bool:
            writer = self.writer()
            if writer.get("lag") == 0:
                seen.add(writer["currentAt"])
            return len(seen) > 2

        until("the table has caught up", has_run)

    def rows(self, *columns: str) -> list[tuple[Any, ...]]:
        self.catch_up()
        return sorted(tuple(row[name] for name in columns) for row in self.dev.readers.rows(self.topic))

    def report(self) -> str:
        self.catch_up()
        return self.writer().get("stale", "")

    def set_mode(self, mode: str) -> None:
        options = ("--alter", "--topic", self.topic, f"--add-config=iceberg.mode={mode}")
        tool("configs", "-b", self.dev.address, *options).check_returncode()

    def rebuild(self) -> str:
        """Returns what `--drop` says."""
        self.set_mode("off")
        until("the writer ends", lambda: not self.writer())
        told = self.dev.tables("--drop", f"kafka.{self.topic}", "--execute")
        self.set_mode("last")
        return told


@pytest.mark.parametrize("has_schemas", [True, False])
def test_a_null_behind_the_unwrapping_transformation_deletes(dev: Dev, has_schemas: bool) -> None:
    source = Source(dev, f"unwrapped_{has_schemas}".lower(), {}, unwraps=True, has_schemas=has_schemas)
    for operation, number in ("c", 1), ("c", 2), ("d", 1):
        source.send(operation, {"id": number})
    assert len(source.rows()) == 1 and not source.report()


def test_the_word_null_among_plain_texts_stays_a_value(dev: Dev) -> None:
    source = Source(dev, "words", {})
    dev.put("words", b"one", b"null", key=b"word")
    assert source.rows("value") == [(b"null",)]


@pytest.mark.parametrize("has_schemas", [True, False])
def test_a_truncation_takes_the_older_rows_of_all_partitions_in_any_order(dev: Dev, has_schemas: bool) -> None:
    source = Source(dev, f"truncated_{has_schemas}".lower(), {}, has_schemas=has_schemas)
    dev.register(source.topic, {"properties": {"id": {"type": "integer"}}}, "JSON")
    # All of it happens within one millisecond. The event with the position 50 is the truncation.
    for number, lsn, partition in (1, 10, 0), (2, 20, 1), (3, 60, 1):
        source.send("c", {"id": number}, lsn, partition, timestamp=1000)
    source.catch_up()
    source.send("t", lsn=50, timestamp=1000)
    assert source.rows("id") == [(3,)]

    for number, lsn, partition in (4, 30, 2), (5, 70, 2), (6, 80, 0):
        source.send("c", {"id": number}, lsn, partition, timestamp=1000)
    assert source.rows("id") == [(3,), (5,), (6,)] and not source.report()
    source.rebuild()
    assert source.rows("id") == [(3,), (5,), (6,)] and not source.report()


def test_rows_without_a_position_outlast_a_truncation_and_are_reported(dev: Dev) -> None:
    source = Source(dev, "without_positions", {})
    for number in 0, 1:
        source.send("c", {"id": number}, partition=number)
    source.catch_up()
    source.send("t")
    assert source.rows("id") == [(1,)] and "was truncated" in source.report()


def test_between_partitions_the_later_timestamp_wins_and_the_report_can_be_dismissed(dev: Dev) -> None:
    source = Source(dev, "widened", {"state": "string"})
    for number in range(6):
        source.send("u" if number < 3 else "d", {"id": number, "state": "new"}, partition=number % 3, timestamp=2000)
    source.catch_up()
    for number in range(3):
        source.send("r", {"id": number, "state": "old"}, partition=(number + 1) % 3, timestamp=1000)
    expected = [(number, "new") for number in range(3)]
    assert source.rows("id", "state") == expected

    source.send("r", {"id": 3, "state": "old"}, partition=1, timestamp=1000)
    source.send("d", {"id": 3}, partition=0, timestamp=2000)
    assert "A new table would lack" not in source.rebuild()
    assert source.rows("id", "state") == expected

    assert "would no longer report" in dev.tables("--dismiss=kafka.widened")
    assert "two partitions" in source.report()
    assert "no longer reports: a key is in two partitions" in dev.tables("--dismiss=kafka.widened", "--execute")
    source.send("u", {"id": 0, "state": "newer"})
    assert not source.report()


def test_a_table_that_begins_without_the_first_records_says_so(dev: Dev) -> None:
    source = Source(dev, "expired", {})
    for number in range(3):
        source.send("r", {"id": number})
    source.catch_up()
    admin = AdminClient({"bootstrap.servers": dev.address})
    for deletion in admin.delete_records([TopicPartition("expired", 0, 2)]).values():
        deletion.result()
    assert not source.report()
    assert "A new table would lack the records that expired has deleted" in source.rebuild()
    assert source.rows("id") == [(2,)] and "had already deleted records" in source.report()


PLACEHOLDERS = {
    "text": ("string", PLACEHOLDER),
    "bytes": ("bytes", "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="),
    "integers": ({"type": "array", "items": {"type": "int32"}}, list(PLACEHOLDER.encode())),
    "uuids": ({"type": "array", "items": {"type": "string"}}, ["b68a35a7-17ad-35b3-af2a-ae46edb4545a"]),
}


@pytest.mark.parametrize("has_schemas", [True, False])
def test_each_form_of_a_left_out_value_is_reported(dev: Dev, has_schemas: bool) -> None:
    columns = {name: kind for name, (kind, _) in PLACEHOLDERS.items()}
    source = Source(dev, f"large_{has_schemas}".lower(), columns, unwraps=True, has_schemas=has_schemas)
    for number, (name, (_, placeholder)) in enumerate(PLACEHOLDERS.items()):
        source.send("u", {"id": number, name: placeholder})
    assert "REPLICA IDENTITY FULL" in source.report()
    assert source.writer()["rejected"]["total"] == len(PLACEHOLDERS)


def test_a_column_gets_its_name_back_although_old_and_new_rows_have_one_timestamp(dev: Dev) -> None:
    source = Source(dev, "rekeyed_at_once", {})
    source.send("r", {"id": 1}, timestamp=1000)
    source.catch_up()
    for kind, operation, key in ("string", "r", "a"), ("int32", "c", 2), ("string", "r", "b"):
        source.columns["id"] = kind
        source.send(operation, {"id": key}, timestamp=2000)
    assert "the column id_2 instead of id" in source.report()

    source.columns["id"] = "int32"
    for key in 1, 2:
        source.send("d", {"id": key}, timestamp=2000)
    source.catch_up()
    assert source.rows("id") == [("a",), ("b",)] and "instead of" not in source.report()


def test_a_split_column_is_reported_and_a_nan_is_a_value(dev: Dev) -> None:
    source = Source(dev, "changed", {"price": "int32"})
    source.send("r", {"id": 1, "price": 10})
    source.columns["share"] = "double"
    source.send("c", {"id": 2, "price": 10, "share": "NaN"})
    [_, (_, share)] = source.rows("id", "share")
    assert math.isnan(share) and not source.report()

    source.columns["price"] = "double"
    source.send("u", {"id": 2, "price": 10.5})
    assert "the column price_2 instead of price" in source.report()

    source.columns["size"] = {"type": "int32", "default": 7}
    source.send("u", {"id": 2, "price": 10.5, "size": 7})
    del source.columns["share"]
    source.send("u", {"id": 2, "price": 10.5, "size": 7})
    source.columns["share"] = "double"
    source.send("u", {"id": 2, "price": 10.5, "size": 7})
    report = source.report()
    assert "lack the default of the new column size" in report and "the column share was added again" in report


def test_each_change_of_the_form_of_the_keys_is_reported(dev: Dev) -> None:
    source = Source(dev, "rekeyed", {"tenant": "int32"})
    row = {"id": 1, "tenant": 7}
    source.send("r", row)
    source.columns["id"] = "int64"
    source.send("u", row)
    assert len(source.rows()) == 1 and not source.report()

    # A deletion needs no new column, and a key without a schema has none.
    for operation, key, has_schemas in ("d", ["tenant", "id"], True), ("u", ["id"], True), ("u", ["id"], False):
        source.key, source.has_schemas = key, has_schemas
        source.send(operation, row)
        assert "the key has other fields or another encoding" in source.report()
        dev.tables("--dismiss=kafka.rekeyed", "--execute")
    source.send("u", row)
    assert not source.report()
    source.key = ["tenant", "id"]
    source.send("u", row)
    assert "the key has other fields" in source.report()


def test_a_rebuilt_table_keeps_its_properties(dev: Dev) -> None:
    dev.web.create("clicks", 1, configs={"iceberg.mode": "schema"})
    dev.put("clicks", b"{}")

    def rebuild(mode: str) -> str:
        until("the table is written", lambda: (status(dev.address, "clicks").get("writer") or {}).get("rows"))
        tool("configs", "-b", dev.address, "--alter", "--topic=clicks", "--add-config=iceberg.mode=off")
        until("the table is off", lambda: status(dev.address, "clicks")["mode"] == "off")
        until("the writer ends", lambda: not status(dev.address, "clicks").get("writer"))
        dev.tables("--drop", "kafka.clicks", "--execute")
        tool("configs", "-b", dev.address, "--alter", "--topic=clicks", f"--add-config=iceberg.mode={mode}")
        until("the table is written", lambda: (status(dev.address, "clicks").get("writer") or {}).get("rows"))
        return dev.tables("--alter", "kafka.clicks")

    assert rebuild("schema") == "No property is set.\n"
    dev.tables("--alter=kafka.clicks", "--set=vltava.retention.days=30", "--set=gc.enabled=false", "--execute")
    assert rebuild("schema") == "gc.enabled=false\nvltava.retention.days=30\n"
    assert rebuild("last") == "gc.enabled=false\n"

    # A file in the place of the folder `dropped` makes the store fail.
    tool("configs", "-b", dev.address, "--alter", "--topic=clicks", "--add-config=iceberg.mode=off")
    until("the writer ends", lambda: not status(dev.address, "clicks").get("writer"))
    dropped = Path(dev.directory) / "tables/dropped"
    shutil.rmtree(dropped, ignore_errors=True)
    dropped.touch()
    assert "is not dropped" in dev.tables("--drop", "kafka.clicks", "--execute")
    assert "kafka.clicks" in dev.tables()
    dev.tables("--drop", "kafka.clicks", "--lose-properties", "--execute")
    dropped.unlink()
    until("the table is gone", lambda: "kafka.clicks" not in dev.tables())


@pytest.mark.parametrize("mode", ["schema", "last"])
def test_an_erased_person_does_not_return_with_a_rebuilt_table(dev: Dev, mode: str, tmp_path: Path) -> None:
    dev.web.create(name := f"rebuilt_{mode}", 1, configs={"iceberg.mode": mode})
    for key, value in (b"1", b"ann, at first"), (b"2", b"bob"), (b"1", b"ann, later"), (b"3", b"cid"):
        dev.put(name, b'{"who": "%s"}' % value, key=key)
    dev.readers.until_rows(name, 3 if mode == "last" else 4)
    (values := tmp_path / "values").write_text("ann, later" if mode == "last" else "ann, later\nann, at first")
    assert "Erased" in dev.tables(f"--erase=kafka.{name}", f"--values={values}", "--column=value.who", "--execute")

    alter = ("configs", "-b", dev.address, "--alter", f"--topic={name}", "--add-config")
    tool(*alter, "iceberg.mode=off").check_returncode()
    until("the writer ends", lambda: not status(dev.address, name).get("writer"))
    assert "not dropped" not in dev.tables("--drop", f"kafka.{name}", "--execute")
    tool(*alter, f"iceberg.mode={mode}").check_returncode()
    assert len(dev.readers.until_rows(name, 2)) == 2
    assert "cid" in (files := dev.unpacked(name)) and "ann, " not in files


def test_a_person_is_erased_from_plain_json_by_a_path(dev: Dev, tmp_path: Path) -> None:
    dev.web.create("events", configs={"iceberg.mode": "schema"})
    dev.put("events", *(json.dumps({"name": name}).encode() for name in ("Müller", "Müllerová")))
    dev.readers.until_rows("events", 2)
    (values := tmp_path / "values").write_text("Müller")
    told = dev.tables("--erase=kafka.events", f"--values={values}", "--column=value.name", "--execute")
    assert "Erased 1 row" in told and "whose column value contains one" in told
    assert [json.loads(row["value"])["name"] for row in dev.readers.rows("events")] == ["Müllerová"]
