"""`vltava captures --verify`, and the repairs that follow what it has found."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from support.access import AccessNode
from support.captures import FAILED, MISREAD, UNANSWERED, Capture, Database, as_user, running_dev
from support.dev_lake import Dev
from support.node import until
from support.postgres import Postgres

NUMBERS = count(1)
BY_HAND = "--set=repair.automatically=false"
UNWRAP = ["transforms=unwrap", "transforms.unwrap.type=io.debezium.transforms.ExtractNewRecordState"]
REWRITE = [*UNWRAP, "transforms.unwrap.delete.tombstone.handling.mode=rewrite", "transforms.unwrap.add.fields=op,lsn"]
THREE_FAULTS = ["INSERT INTO orders VALUES (3, 'cocoa', 1)", "DELETE FROM orders WHERE id = 2"]
THREE_FAULTS += ["UPDATE orders SET cups = 9 WHERE id = 1"]
THEIR_KEYS = [("missing", 3), ("extra", 2), ("changed", 1)]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Postgres]:
    with Postgres(tmp_path_factory.mktemp("postgres") / "log") as server:
        yield server


@pytest.fixture(scope="module")
def dev(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dev]:
    with running_dev(tmp_path_factory.mktemp("node")) as node:
        yield node


@pytest.fixture
def capture(dev: Dev, server: Postgres) -> Iterator[Capture]:
    capture = Capture(dev, Database(server, f"shop{next(NUMBERS)}"))
    capture.database.prepare()
    yield capture
    capture.remove()


def verify(capture: Capture, *options: object, code: int = 0) -> dict[str, Any]:
    return json.loads(capture.command("--verify", "--json", *options, code=code).splitlines()[0])


def differences(check: dict[str, Any]) -> dict[str, list[tuple[str, int]]]:
    """The differing rows of the topic and of the Iceberg table, with their ids."""
    found = {}
    for finding in check["findings"]:
        rows = [(row["difference"], json.loads(row["key"])["id"]) for row in finding["rows"]]
        found["table" if finding["icebergTable"] else "topic"] = rows
    return found


@contextmanager
def constant_writes(database: Database) -> Iterator[None]:
    """Inserts, updates and deletes rows with ids from 100 on."""
    is_over = threading.Event()

    def write() -> None:
        for turn in count():
            # The pauses grow, so that the capture catches up however slow the machine is.
            if is_over.wait(turn / 1000):
                return
            insertion = f"INSERT INTO orders VALUES ({5_000 + turn}, 'tea', 1)"
            update = f"UPDATE orders SET cups = cups + 1 WHERE id >= 100 AND id % 97 = {turn % 97}"
            database.sql(insertion, update, f"DELETE FROM orders WHERE id = {100 + turn}")

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        is_over.set()
        writer.join()


@pytest.mark.parametrize(("form", "settings"), [("avro", []), ("json", []), ("json", UNWRAP), ("avro", REWRITE)])
def test_a_check_names_the_rows_that_differ_and_a_repair_mends_them(
    capture: Capture, form: str, settings: list[str]
) -> None:
    database = capture.database
    database.sql("INSERT INTO orders SELECT id, 'tea', 1 FROM generate_series(100, 2099) id")
    settings = [*settings, "topic.creation.default.partitions=3"]
    capture.create("--iceberg", BY_HAND, "--format", form, *(f"--set={setting}" for setting in settings))
    check = verify(capture)
    assert (check["tables"], check["rows"], check["changing"], check["unproven"]) == (1, 2_002, 0, 0)

    def finds_only_the_faults() -> bool:
        check = verify(capture, code=FAILED)
        assert not check["failures"]
        assert differences(check) == {"topic": THEIR_KEYS, "table": THEIR_KEYS}
        return check["changing"] > 0

    database.change_unnoticed(*THREE_FAULTS)
    with constant_writes(database):
        until("a check has met rows that change", finds_only_the_faults)
        assert capture.conditions() == {"capture-differs"}

        capture.command("--repair", "--execute")
        assert not verify(capture)["findings"]
    assert not capture.conditions()


def test_the_result_is_printed_and_its_condition_outlasts_a_restart(server: Postgres, tmp_path: Path) -> None:
    database = Database(server, "printed")
    database.prepare()
    with running_dev(tmp_path) as node:
        capture = Capture(node, database)
        capture.create(BY_HAND)
        assert "\nNo row differs.\n" in capture.command("--verify")

        database.change_unnoticed(*THREE_FAULTS)
        listed = (
            "The topic printed.public.orders differs from public.orders: 1 missing, 1 extra, 1 changed.\n"
            '  missing  {"id":3}\n  extra    {"id":2}\n  changed  {"id":1}\n'
        )
        assert listed in capture.command("--verify", code=FAILED)
        assert listed in capture.command(code=FAILED)

        node.kill()
        node.start(node.port())
        until("the condition is back", lambda: capture.conditions() == {"capture-differs"})
        assert not capture.report()["check"], "a finished check is not repeated"

        database.sql("INSERT INTO orders VALUES (2, 'coffee', 1)", "UPDATE orders SET cups = cups")
        capture.until_equal()
        verify(capture)
        assert not capture.conditions()
        capture.remove()


def test_a_scheduled_check_leads_to_a_repair(capture: Capture) -> None:
    assert "must be 0, or at least 1000" in capture.create("--set=verify.interval.ms=5", code=FAILED)
    capture.create("--set=verify.interval.ms=1000", BY_HAND)
    capture.until_equal()
    capture.database.change_unnoticed(*THREE_FAULTS)
    until("a check has found the rows", lambda: capture.conditions() == {"capture-differs"})

    capture.command("--alter", "--set=repair.automatically=true")
    capture.until_equal()
    until("the condition ends", lambda: not capture.conditions())


def test_older_schemas_masks_and_unusual_values_raise_no_alarm(capture: Capture) -> None:
    database = capture.database
    columns = "id int PRIMARY KEY, price numeric(9, 2) NOT NULL, ratio float8, tags text[], seen timestamptz, card text"
    database.sql(f"CREATE TABLE goods ({columns}, twice int GENERATED ALWAYS AS (2 * id) STORED)")
    database.sql("INSERT INTO goods VALUES (1, 1.50, 'NaN', '{a,NULL}', 'infinity', 'secret')")
    database.sql("CREATE TABLE notes (note text)", "ALTER TABLE notes REPLICA IDENTITY FULL")
    database.publish("goods")
    database.publish("notes")
    capture.create("--set=column.mask.with.4.chars=public.goods.card", "--set=include.generated.columns=true", BY_HAND)
    assert not verify(capture, code=UNANSWERED)["failures"]

    database.sql("INSERT INTO goods VALUES (2, 2.25, 0.1, NULL, now(), NULL)", "ALTER TABLE goods ADD note text")
    database.sql("INSERT INTO goods (id, price, note) VALUES (3, 2, 'new')")
    check = verify(capture, code=UNANSWERED)
    skipped = ["public.goods: its generated columns, which changes lack", "public.notes: its records have no keys"]
    assert (check["tables"], check["skipped"]) == (2, skipped) and not capture.conditions()

    database.sql("UPDATE goods SET price = 'NaN' WHERE id = 2")
    database.sql("ALTER TABLE goods ADD size int DEFAULT 7")
    until("the capture has seen the column", lambda: "has other columns" in str(capture.report()["differences"]))
    assert capture.conditions() == {"capture-differs"}
    check = verify(capture, "--tables", "public.goods", code=FAILED)
    assert differences(check) == {"topic": [("changed", 1), ("changed", 2), ("changed", 3)]}
    capture.command("--repair", "--execute")
    assert "such as a numeric NaN" in verify(capture, code=UNANSWERED)["skipped"][1]


def test_what_cannot_be_compared_is_no_success(capture: Capture) -> None:
    capture.create()
    assert "whole names" in capture.command("--verify", "--tables", "public.*", code=MISREAD)
    told = capture.command("--verify", "--tables", "public.orders,public.typo", code=UNANSWERED)
    assert "Could not compare public.typo: the capture has no such table." in told

    capture.database.sql(f"REVOKE SELECT ON orders FROM {capture.name}")
    told = capture.command("--verify", code=UNANSWERED)
    assert "permission denied" in told and "No row differs" not in told

    capture.command("--pause")
    assert "only a capture that runs can check" in capture.command("--verify", code=FAILED)


def test_a_snapshot_keeps_the_rows_whose_updates_are_left_out(capture: Capture) -> None:
    database = capture.database
    database.sql("INSERT INTO orders SELECT id, 'tea', 1 FROM generate_series(10000, 29999) id")
    is_over = threading.Event()

    def update() -> None:
        while not is_over.is_set():
            database.sql(*(f"UPDATE orders SET cups = cups + 1 WHERE id = {id_}" for id_ in range(10_000, 30_000, 20)))

    updater = threading.Thread(target=update)
    updater.start()
    try:
        capture.create("--set=skipped.operations=u")
        capture.until_phase("streaming")
    finally:
        is_over.set()
        updater.join()
    until("all rows are in the topic", lambda: len(capture.last_rows()) == 20_002, 20)


def test_an_empty_table_needs_no_topic(capture: Capture) -> None:
    capture.create("--set=snapshot.mode=no_data")
    assert "there is no topic" in verify(capture, code=UNANSWERED)["failures"][0]
    capture.database.change_unnoticed("DELETE FROM orders")
    assert verify(capture)["tables"] == 1


def test_a_repair_deletes_a_row_that_only_the_iceberg_table_has(capture: Capture, tmp_path: Path) -> None:
    database = capture.database
    capture.create("--iceberg", "--set=topic.creation.default.cleanup.policy=delete", BY_HAND)
    capture.until_lake_equal()
    offsets = tmp_path / "offsets.json"
    offsets.write_text(json.dumps({"partitions": [{"topic": database.topic(), "partition": 0, "offset": 2}]}))
    capture.tool("delete-records", "--offset-json-file", offsets)
    database.change_unnoticed("DELETE FROM orders WHERE id = 2")

    check = verify(capture, code=FAILED)
    assert differences(check) == {"table": [("extra", 2)]} and check["unproven"] == 1
    capture.command("--repair", "--execute")
    capture.until_lake_equal()
    assert verify(capture)["unproven"] == 0


def test_an_erased_person_does_not_come_back_with_a_repair(capture: Capture, tmp_path: Path) -> None:
    table = f"kafka.{capture.name}_public_orders"
    capture.create("--iceberg", "--set=repair.automatically=true")
    capture.until_lake_equal()
    (tmp_path / "people").write_text("tea\n")
    assert "Erased 1 row" in capture.node.tables(
        "--erase", table, "--column", "item", "--values", tmp_path / "people", "--execute"
    )
    assert differences(verify(capture, code=FAILED)) == {"table": [("missing", 1)]}

    # The capture looks for tables to repair whenever it looks for new ones.
    capture.database.sql("CREATE TABLE later (id int PRIMARY KEY)", "INSERT INTO later VALUES (1)")
    capture.database.publish("later")
    capture.until_equal("later")
    assert differences(verify(capture, code=FAILED)) == {"table": [("missing", 1)]}

    assert "stays out of it" in capture.command("--repair", "--execute")
    assert differences(verify(capture, code=FAILED)) == {"table": [("missing", 1)]}
    assert "may have brought back" not in capture.node.tables()

    capture.database.sql("UPDATE orders SET item = 'green tea' WHERE item = 'tea'")
    capture.until_lake_equal()


def settings_for_captures(server: Postgres) -> dict[str, Any]:
    return {
        "capture.allowed.hosts": f"127.0.0.1:{server.port}",
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
        "transaction.state.log.num.partitions": 1,
    }


def test_a_table_that_gets_only_approved_fields_is_left_out_by_name(server: Postgres, tmp_path: Path) -> None:
    database = Database(server, "approved")
    database.prepare()
    (tmp_path / "lake").mkdir()
    tables: dict[str, Any] = {"iceberg.location": tmp_path / "lake", "iceberg.commit.interval.ms": 200}
    check = ["captures", "--capture", database.name, "--verify", "--json"]

    with AccessNode(tmp_path, **settings_for_captures(server) | tables) as node:
        as_user(node, "admin", *database.creation("--iceberg"))
        assert not json.loads(as_user(node, "admin", *check))["skipped"]

        masks = "masked.tags=PII,masked.except=value.op"
        as_user(node, "admin", "configs", "--alter", "--topic", database.topic(), "--add-config", masks)
        database.change_unnoticed(*THREE_FAULTS)
        result = json.loads(as_user(node, "admin", *check, code=FAILED).splitlines()[0])
        assert result["skipped"] == ["public.orders: its Iceberg table, which has masked keys"]
        assert differences(result) == {"topic": THEIR_KEYS}


def test_keys_are_shown_only_to_readers_of_the_topic(server: Postgres, tmp_path: Path) -> None:
    database = Database(server, "guarded")
    database.prepare()
    check = ["captures", "--capture", database.name, "--verify"]
    salted = [f"--set={key}=public.a.b" for key in ("column.mask.hash.MD5.with.salt.pepper", "unmatched.expressions")]

    with AccessNode(tmp_path, **settings_for_captures(server)) as node:
        as_user(node, "admin", *database.creation("--format", "json", BY_HAND, *salted))
        as_user(node, "admin", *check)
        for operation in "DESCRIBE", "DESCRIBE_CONFIGS":
            node.acl("alice", operation, "kafka-cluster", "CLUSTER")
        shown = as_user(node, "alice", "captures", "--json")
        assert "MD5.with.salt.(hidden)" in shown and "pepper" not in shown
        node.acl("alice", "ALTER_CONFIGS", "kafka-cluster", "CLUSTER")
        assert "pepper" in as_user(node, "alice", "captures", "--json")
        database.change_unnoticed(*THREE_FAULTS)

        told = as_user(node, "alice", *check, code=FAILED)
        assert "1 missing, 1 extra, 1 changed" in told and "shown only to those who may read" in told
        assert '"id' not in told + as_user(node, "alice", "captures", "--json", code=FAILED).replace('"id":"', "")

        node.acl("alice", "READ", database.topic())
        assert '  extra    {"id":2}' in as_user(node, "alice", *check, code=FAILED)

        as_user(node, "admin", "configs", "--alter", "--topic", database.topic(), "--add-config", "masked.tags=PII")
        told = as_user(node, "alice", *check, code=FAILED)
        assert "1 missing, 1 extra, 1 changed" in told and "shown only to those who may read" in told
