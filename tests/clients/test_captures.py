"""Captures of PostgreSQL: the manual's example, the examination, the records, and each change of a capture."""

import json
import os
import re
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from support import TOP
from support.captures import FAILED, POSITIONS, Capture, Database, running_dev, topics_at
from support.dev_lake import Dev
from support.lake import install_extensions
from support.node import binary, free_ports, stored_records, until
from support.postgres import Postgres
from support.tutorial import fits

PAGE = TOP / "docs/lake/captures.md"
OWN_COMMANDS_MAX = 3
BEFORE_SQL = "and then try again:\n\n"
CUSTOMERS = """
CREATE TABLE customers (id int PRIMARY KEY, name text, email text, card text);
INSERT INTO customers VALUES (1, 'Ann', 'ann@example.com', 'card-of-ann')
"""
NUMBERS = count(1)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Postgres]:
    with Postgres(tmp_path_factory.mktemp("postgres") / "log") as server:
        yield server


@pytest.fixture(scope="module")
def metrics_address() -> str:
    return f"127.0.0.1:{free_ports(1)[0]}"


@pytest.fixture(scope="module")
def dev(tmp_path_factory: pytest.TempPathFactory, metrics_address: str) -> Iterator[Dev]:
    with running_dev(tmp_path_factory.mktemp("node"), f"metrics.prometheus.listener={metrics_address}") as node:
        yield node


@pytest.fixture
def unprepared(dev: Dev, server: Postgres) -> Iterator[Capture]:
    """A capture whose database has neither rights for it nor a publication."""
    capture = Capture(dev, Database(server, f"shop{next(NUMBERS)}"))
    yield capture
    capture.remove()


@pytest.fixture
def capture(unprepared: Capture) -> Capture:
    unprepared.database.prepare()
    return unprepared


def connector_file(folder: Path, database: Database, more: dict[str, object]) -> Path:
    settings = {"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput"}
    file = folder / "connector.json"
    file.write_text(json.dumps({"name": database.name, "config": settings | database.connector() | more}))
    return file


def metrics_of(capture: Capture, address: str) -> dict[str, float]:
    """The series of a capture, by their names without the common prefix."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{address}/metrics", timeout=60) as response:
        page = response.read().decode()
    series = re.findall(rf'(?m)^vltava_capture_(\w+){{capture="{capture.name}"}} (\S+)$', page)
    return {name: float(value) for name, value in series}


def until_printed(command: str, printed: str, folder: Path, variables: dict[str, str]) -> None:
    """Runs a command of the page. Only the query may be repeated, since the table follows a little later."""

    def prints() -> bool:
        shell = ["bash", "-c", f"exec 2>&1; {command}"]
        done = subprocess.run(shell, cwd=folder, env=variables, input="", capture_output=True, text=True, check=False)
        print(done.stdout)
        is_right = done.returncode == 0 and fits(printed, done.stdout)
        assert is_right or "query.py" in command, done.stdout
        return is_right

    until(f"{command} prints what the page shows", prints)


def test_the_manual_leads_from_an_empty_database_to_a_query(tmp_path: Path) -> None:
    section = PAGE.read_text().split("## From a database to a query\n")[1].split("\n## ")[0]
    assert len(re.findall(r"(?m)^\$ .*\bvltava ", section)) <= OWN_COMMANDS_MAX
    install_extensions(tmp_path)
    (tmp_path / "vltava").symlink_to(Path(binary()).resolve())
    path = f"{tmp_path}:{Path(sys.executable).parent}:{os.environ['PATH']}"

    node = Dev(str(tmp_path / "data"))
    with Postgres(tmp_path / "postgres.log") as server:
        try:
            # The node comes first, because its ports replace those of the page.
            node.start()
            ports = {"5432": server.port, "8081": node.web.port, "9092": node.port()}
            section = re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda found: str(ports[found[0]]), section)
            variables = {"PATH": path, "HOME": str(tmp_path), "VLTAVA_BOOTSTRAP_SERVER": node.address}
            commands = []
            for language, block in re.findall(r"(?ms)^```(\w+)\n(.*?)^```", section):
                if language == "sql":
                    server.sql(block)
                elif language == "python":
                    (tmp_path / "query.py").write_text(block)
                else:
                    command, printed = block.removeprefix("$ ").split("\n", 1)
                    commands.append(command)
                    if command == "vltava dev":
                        assert fits(printed, f"vltava is running: {node.address}")
                    else:
                        until_printed(command, printed, tmp_path, variables)
            assert commands[0] == "vltava dev" and commands[-1] == "python3 query.py"
        finally:
            node.end()


def test_the_examination_prints_the_sql_that_is_missing(unprepared: Capture) -> None:
    capture, database, name = unprepared, unprepared.database, unprepared.name
    told = capture.create(code=FAILED)
    reasons, statements = told.split(BEFORE_SQL)
    assert f"The user {name} may not replicate." in reasons
    assert f"The user {name} may not read public.orders." in reasons
    assert f"The database has no publication {database.slot}." in reasons
    capture.assert_absent()
    assert not database.sql("SELECT pubname FROM pg_publication")

    database.sql(statements)
    assert f"Created the capture {name}, for 1 topic: {database.topic()}." in capture.create()
    capture.until_equal()


def test_a_table_without_a_key_is_left_out_so_that_its_updates_work(unprepared: Capture) -> None:
    capture, database = unprepared, unprepared.database
    database.sql("CREATE TABLE visits (page text)", "INSERT INTO visits VALUES ('home')")
    database.sql(capture.create(code=FAILED).split(BEFORE_SQL)[1])
    assert "note: public.visits is left out, since it has no primary key" in capture.create()

    assert database.sql("UPDATE visits SET page = 'cart' RETURNING page") == "cart"
    capture.until_equal()
    assert database.topic("visits") not in topics_at(capture.node.address)


def test_a_dry_run_creates_nothing(server: Postgres, tmp_path: Path) -> None:
    database = Database(server, "rehearsed")
    with running_dev(tmp_path) as node:
        capture = Capture(node, database)
        assert BEFORE_SQL in capture.create("--dry-run", code=FAILED)
        database.prepare()
        assert "would work, with 1 topic. Nothing has changed." in capture.create("--dry-run", "--iceberg")
        capture.assert_absent()
        assert POSITIONS not in topics_at(node.address) and node.web.ok("GET", "/subjects") == []


def test_the_file_of_a_connector_gives_the_records_of_debezium(capture: Capture, tmp_path: Path) -> None:
    database = capture.database
    database.sql("ALTER TABLE orders REPLICA IDENTITY FULL", "ALTER TABLE orders ALTER cups SET DEFAULT 10")
    told = capture.tool("captures", "--create", "--config", connector_file(tmp_path, database, {"tasks.max": 1}))
    assert "are ignored: tasks.max." in told
    capture.until_equal()

    database.sql("INSERT INTO orders VALUES (3, 'cocoa', 1)", "UPDATE orders SET cups = 3 WHERE id = 1")
    database.sql("DELETE FROM orders WHERE id = 2")
    capture.until_equal()
    assert capture.operations() == [("r", 1), ("r", 2), ("c", 3), ("u", 1), ("d", 2), ("tombstone", 2)]

    tea, coffee, cocoa = (
        {"id": 1, "item": "tea", "cups": 2},
        {"id": 2, "item": "coffee", "cups": 1},
        {"id": 3, "item": "cocoa", "cups": 1},
    )
    events = [value for _, value in capture.records() if value]
    changes = [(None, tea), (None, coffee), (None, cocoa), (tea, tea | {"cups": 3}), (coffee, None)]
    assert [(event["before"], event["after"]) for event in events] == changes
    origin = {
        "connector": "postgresql",
        "name": capture.name,
        "db": capture.name,
        "schema": "public",
        "table": "orders",
    }
    assert all(origin.items() <= event["source"].items() for event in events)
    assert events[-1]["source"]["snapshot"] == "false"

    # Debezium would write the default.
    database.sql("INSERT INTO orders VALUES (4, 'water', NULL)")
    capture.until_equal()


def test_an_unknown_transformation_is_refused_by_name(capture: Capture, tmp_path: Path) -> None:
    outbox: dict[str, object] = {
        "transforms": "outbox",
        "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
    }
    file = connector_file(tmp_path, capture.database, outbox)
    told = capture.tool("captures", "--create", "--config", file, code=FAILED)
    assert "transforms.outbox.type cannot be io.debezium.transforms.outbox.EventRouter" in told
    capture.assert_absent()


@pytest.mark.parametrize("form", ["json", "avro"])
def test_excluded_and_masked_columns_never_reach_a_topic(capture: Capture, form: str) -> None:
    database = capture.database
    # The old row of an update or a deletion then has all columns too.
    database.sql(CUSTOMERS, "ALTER TABLE customers REPLICA IDENTITY FULL")
    database.publish("customers")
    hiding = ["column.exclude.list=public.customers.email", "column.mask.with.4.chars=public.customers.card"]
    capture.create("--format", form, *(f"--set={setting}" for setting in hiding))
    until("the snapshot is there", lambda: capture.records("customers"))

    database.sql("INSERT INTO customers VALUES (2, 'Bartholomew', 'bart@example.com', 'card-of-bart')")
    database.sql("UPDATE customers SET card = 'card-of-both'", "DELETE FROM customers WHERE id = 1")
    until("the deletion is there", lambda: ("tombstone", 1) in capture.operations("customers"))
    assert capture.last_rows("customers") == [{"id": 2, "name": "Bartholomew", "card": "****"}]
    stored = stored_records(capture.node.directory)
    assert b"Bartholomew" in stored and b"@example.com" not in stored and b"card-of-" not in stored


def test_hidden_columns_and_tables_stay_hidden_under_new_names(capture: Capture) -> None:
    database = capture.database
    database.sql(CUSTOMERS, "CREATE TABLE wages (id int PRIMARY KEY, note text)")
    database.sql("CREATE TABLE cards (id int PRIMARY KEY, card text) PARTITION BY RANGE (id)")
    database.sql("CREATE TABLE cards_1 PARTITION OF cards DEFAULT", f"GRANT SELECT ON cards_1 TO {database.name}")
    for table in "customers", "wages", "cards":
        database.publish(table)
    hiding = [
        "column.exclude.list=public.customers.email,public.cards.card",
        "column.mask.with.4.chars=public.customers.card",
        "table.exclude.list=public.wages",
        "table.include.list=",
    ]
    capture.create("--format", "json", *(f"--set={setting}" for setting in hiding))
    capture.until_phase("streaming")

    # The catalog never shows the capture the name `passing`.
    capture.command("--pause")
    database.sql(
        "ALTER TABLE customers RENAME email TO passing",
        "INSERT INTO customers VALUES (2, 'Bob', 'unseen@example.org', 'unseen')",
        "ALTER TABLE customers RENAME passing TO mail",
        "ALTER TABLE customers RENAME card TO payment",
        "ALTER TABLE customers RENAME TO clients",
        "ALTER TABLE wages RENAME TO salaries",
        "INSERT INTO salaries VALUES (1, 'unseen')",
        "INSERT INTO cards VALUES (1, 'unseen')",
        "INSERT INTO clients VALUES (3, 'Cecilia', 'unseen@example.org', 'unseen')",
    )
    capture.command("--resume")
    until("the last change is there", lambda: capture.records("clients"))
    capture.command("--repair", "--execute")
    assert "No row differs." in capture.command("--verify")

    assert capture.last_rows("clients")[1] == {"id": 2, "name": "Bob", "payment": "****"}
    assert capture.last_rows("cards_1") == [{"id": 1}]
    assert "the table public.salaries, which is excluded as public.wages" in capture.report()["omissions"]
    assert "by its present name" in capture.command("--alter", "--dry-run", "--set=slot.warning.bytes=1")
    stored = stored_records(capture.node.directory)
    assert b"Cecilia" in stored and b"unseen" not in stored


def test_a_column_that_is_renamed_before_the_capture_sees_it_stops_the_capture(capture: Capture) -> None:
    capture.create()
    capture.until_equal()
    capture.command("--pause")
    capture.command("--alter", "--set", "column.exclude.list=public.orders.item")
    capture.database.sql("ALTER TABLE orders RENAME item TO good", "INSERT INTO orders VALUES (3, 'cocoa', 1)")
    resuming = subprocess.Popen(
        [binary(), "captures", "-b", capture.node.address, "--capture", capture.name, "--resume"]
    )
    until("it fails", lambda: "public.orders.item matches no column" in (capture.report().get("failure") or ""))
    assert capture.operations() == [("r", 1), ("r", 2)]

    capture.command("--alter", "--set", "column.exclude.list=public.orders.good")
    until("it goes on", lambda: {"id": 3, "cups": 1} in capture.last_rows())
    resuming.wait()


def test_a_copy_gets_large_values_and_loses_those_that_are_excluded_later(capture: Capture) -> None:
    database = capture.database
    database.sql("ALTER TABLE orders ALTER item SET STORAGE EXTERNAL", "UPDATE orders SET item = repeat(item, 2000)")
    capture.create("--iceberg")
    capture.until_equal()

    # The second row is gone by the time that the capture asks for its value.
    database.sql("BEGIN", "UPDATE orders SET cups = 7", "DELETE FROM orders WHERE id = 2", "COMMIT")
    database.sql("UPDATE orders SET id = 3")
    capture.until_equal()
    capture.until_lake_equal()
    assert [operation for operation, _ in capture.operations()].count("r") == 2
    assert not capture.conditions() and "may differ" not in capture.tool("tables", code=None)

    capture.command("--alter", "--set", "column.exclude.list=public.orders.item")
    query = f"SELECT id, item FROM lake.kafka.{capture.name}_public_orders"
    until("the table has lost the values", lambda: capture.node.readers.sql(query) == [{"id": 3, "item": None}])


def test_rows_of_which_the_publication_sends_nothing_are_reported(capture: Capture) -> None:
    database, tables = capture.database, ("detached", "emptied", "attached", "grown")
    database.sql(f"ALTER PUBLICATION {database.slot} SET (publish_via_partition_root)")
    for table in tables:
        database.sql(
            f"CREATE TABLE {table} (id int PRIMARY KEY) PARTITION BY LIST (id)",
            f"CREATE TABLE {table}_1 PARTITION OF {table} FOR VALUES IN (1)",
            f"INSERT INTO {table} VALUES (1)",
        )
        database.publish(table)
    capture.create("--format", "json", "--set=repair.automatically=false")
    capture.until_phase("streaming")

    capture.command("--pause")
    database.sql(
        "ALTER TABLE detached DETACH PARTITION detached_1",
        "TRUNCATE emptied_1",
        "CREATE TABLE attached_2 AS SELECT 2 AS id",
        "ALTER TABLE attached_2 ALTER id SET NOT NULL",
        "ALTER TABLE attached ATTACH PARTITION attached_2 FOR VALUES IN (2)",
        "CREATE TABLE grown_2 PARTITION OF grown FOR VALUES IN (2)",
    )
    capture.command("--resume")
    report = capture.report()
    assert sorted(it.split()[0] for it in report["differences"]) == sorted(f"public.{it}" for it in tables[:3])
    assert report["omissions"] == ["the table public.detached_1, which the publication lacks"]


def test_each_change_arrives_once_through_a_pause_and_kills(server: Postgres, tmp_path: Path) -> None:
    database = Database(server, "killed")
    database.prepare()
    ids, batch_rows = count(3), 50

    def insert_batch() -> None:
        database.sql(*(f"INSERT INTO orders VALUES ({next(ids)}, 'tea', 1)" for _ in range(batch_rows)))

    with running_dev(tmp_path) as node:
        capture = Capture(node, database)
        capture.create("--format", "json")
        capture.until_equal()
        for _ in range(2):
            assert "The capture killed is paused." in capture.command("--pause")

        insert_batch()
        node.kill()
        node.start(node.port())
        capture.until_phase("paused")
        assert capture.operations() == [("r", 1), ("r", 2)]

        for _ in range(2):
            assert "It runs on broker 1." in capture.command("--resume")
        insert_batch()
        node.kill()
        insert_batch()
        node.start(node.port())
        insert_batch()
        capture.until_equal()
        assert capture.operations() == [("r", 1), ("r", 2), *(("c", id_) for id_ in range(3, next(ids)))]
        capture.remove()


def test_a_repeated_creation_changes_nothing(capture: Capture) -> None:
    capture.create()
    capture.until_equal()
    assert "exists already, with these settings" in capture.create()
    assert "exists already, with other settings" in capture.create("--format", "json", code=FAILED)

    capture.database.sql("INSERT INTO orders VALUES (3, 'cocoa', 1)")
    capture.until_equal()
    assert capture.operations() == [("r", 1), ("r", 2), ("c", 3)]


def test_a_table_that_joins_the_publication_gets_a_snapshot_of_its_own(capture: Capture) -> None:
    capture.create()
    capture.until_equal()
    capture.database.sql(CUSTOMERS)
    capture.database.publish("customers")
    capture.until_equal("customers")
    assert capture.operations("customers") == [("r", 1)] and capture.operations() == [("r", 1), ("r", 2)]


def test_an_alteration_adds_a_table_and_excludes_a_column(capture: Capture) -> None:
    database = capture.database
    capture.create()
    capture.until_equal()
    assert "It has 1 topic" in capture.command("--alter", "--tables", "public.orders")

    database.sql(CUSTOMERS)
    both = ["--alter", "--tables", "public.orders,public.customers"]
    database.sql(capture.command(*both, code=FAILED).split(BEFORE_SQL)[1])
    assert "would work, with 2 topics" in capture.command(*both, "--dry-run")
    assert capture.status()["settings"]["table.include.list"] == "public.orders"
    assert "It has 2 topics" in capture.command(*both)
    assert "has these settings already" in capture.command(*both)
    capture.until_equal("customers")

    capture.command("--alter", "--set", "column.exclude.list=public.customers.email")
    database.sql("INSERT INTO customers VALUES (2, 'Bob', 'bob@example.com', NULL)")
    rows = [{"id": 1, "name": "Ann", "card": "card-of-ann"}, {"id": 2, "name": "Bob", "card": None}]
    until("the old row has lost the column too", lambda: capture.last_rows("customers") == rows)
    capture.command("--alter", "--set", "column.mask.with.4.chars=public.customers.card")
    masked = [row | {"card": "****"} for row in rows]
    until("the old rows have the mask", lambda: capture.last_rows("customers") == masked)
    assert capture.operations() == [("r", 1), ("r", 2)]
    assert "slot.name cannot be changed" in capture.command("--alter", "--set", "slot.name=other", code=FAILED)


def test_a_truncation_deletes_each_key_and_the_rows_in_the_lake(capture: Capture) -> None:
    capture.create("--iceberg", "--set", "topic.creation.default.partitions=3")
    capture.until_lake_equal()
    capture.database.sql("TRUNCATE orders", "INSERT INTO orders VALUES (3, 'cocoa', 1)")
    capture.until_equal()
    deletions = [(operation, id_) for operation in ("r", "d", "tombstone") for id_ in (1, 2)]
    assert sorted(capture.operations()) == sorted([*deletions, ("c", 3)])
    capture.until_lake_equal()
    assert not capture.conditions()


def test_a_lost_slot_stops_the_capture_until_a_repair(capture: Capture, metrics_address: str) -> None:
    database = capture.database
    capture.create("--iceberg")
    capture.until_lake_equal()
    capture.command("--pause")
    is_idle = f"SELECT NOT active FROM pg_replication_slots WHERE slot_name = '{database.slot}'"
    until("the slot is free", lambda: database.sql(is_idle) == "t")
    database.sql(f"SELECT pg_drop_replication_slot('{database.slot}')")
    database.sql("DELETE FROM orders WHERE id = 2", "UPDATE orders SET cups = 3")

    assert "its slot is gone" in capture.command("--resume", code=FAILED)
    assert f"the capture {capture.name} has stopped: its slot is gone" in capture.command(code=FAILED)
    why = capture.tool("why", "capture", capture.name, code=None)
    assert why.startswith(f"the capture {capture.name} is in the state stopped on broker 1, with 1 table\n")
    assert "cause: going on would leave a gap" in why
    assert f"next: vltava captures --bootstrap-server {capture.node.address} --capture {capture.name} --repair" in why
    assert capture.conditions() == {"capture-stopped"} and metrics_of(capture, metrics_address)["failing"] == 1

    assert "Nothing has changed." in capture.command("--repair")
    assert not database.slots() and capture.operations() == [("r", 1), ("r", 2)]
    for _ in range(2):
        assert "It runs on broker 1." in capture.command("--repair", "--execute")
        capture.until_phase("streaming")
        capture.until_equal()
    assert capture.operations()[2:] == [("r", 1), ("d", 2), ("tombstone", 2), ("r", 1)]

    database.sql("INSERT INTO orders VALUES (3, 'cocoa', 1)")
    capture.until_lake_equal()
    assert not capture.conditions()


def test_two_repairs_that_wait_for_a_resumption_both_happen(capture: Capture) -> None:
    tables = "orders", "customers"
    capture.database.sql(CUSTOMERS)
    capture.database.publish("customers")
    capture.create()
    for table in tables:
        capture.until_equal(table)
    capture.until_phase("streaming")

    capture.command("--pause")
    for table in tables:
        told = capture.command("--repair", "--tables", f"public.{table}", "--execute")
        assert "The repair begins when the capture is resumed." in told
    capture.command("--resume")
    until("both are read again", lambda: all(capture.operations(table).count(("r", 1)) == 2 for table in tables))


def test_names_that_match_nothing_are_pointed_out(capture: Capture) -> None:
    right = ["column.exclude.list=public.orders.cups", "column.mask.with.4.chars=public.orders.item"]
    assert "matches no" not in capture.create(*(f"--set={setting}" for setting in right))
    capture.until_phase("streaming")

    for setting in "column.exclude.list", "column.mask.with.4.chars", "schema.exclude.list":
        misspelt = ["--alter", "--dry-run", "--set", f"{setting}=public.orders.typo"]
        assert f"public.orders.typo matches no {setting.split('.')[0]}" in capture.command(*misspelt, code=FAILED)
        capture.command(*misspelt, "--set", "unmatched.expressions=public.orders.typo")
    told = capture.command("--alter", "--dry-run", "--tables", "public.orders,public.typo")
    assert re.search(r"(?m)^note: .*public\.typo.* matches no table", told), told
    assert "not repaired, since" in capture.command("--repair", "--tables", "public.typo", "--execute", code=FAILED)


def test_a_repair_follows_the_loss_of_the_positions(server: Postgres, tmp_path: Path) -> None:
    database = Database(server, "forgotten")
    database.prepare()
    with running_dev(tmp_path) as node:
        capture = Capture(node, database)
        capture.create()
        capture.until_equal()
        capture.tool("topics", "--delete", "--topic", POSITIONS)
        until("the capture stands still", lambda: capture.conditions() == {"capture-stopped"})

        database.sql("DELETE FROM orders WHERE id = 2", "INSERT INTO orders VALUES (3, 'cocoa', 1)")
        capture.command("--repair", "--execute")
        capture.until_equal()
        capture.remove()
        assert not database.slots()


def test_a_deletion_drops_the_slot_and_keeps_the_topics(capture: Capture) -> None:
    database = capture.database
    capture.create()
    capture.until_equal()
    assert "Nothing has changed." in capture.command("--delete")
    assert capture.status()["goal"] == "run" and database.slots() == [database.slot]

    assert "Done." in capture.command("--delete", "--execute")
    assert not capture.status() and not database.slots() and capture.last_rows() == database.rows()
    assert f"there is no capture {capture.name}" in capture.command("--delete", "--execute", code=FAILED)


def test_a_slot_that_a_deletion_has_kept_is_not_taken_over(capture: Capture) -> None:
    database = capture.database
    capture.create()
    assert "Done." in capture.command("--delete", "--keep-slot", "--execute")
    assert not capture.status() and database.slots() == [database.slot]
    assert f"has a slot {database.slot} already" in capture.create(code=FAILED)


def test_a_paused_capture_warns_of_the_log_that_its_slot_keeps(capture: Capture, metrics_address: str) -> None:
    warning_bytes = 2 << 20
    database = capture.database
    capture.create("--set", f"slot.warning.bytes={warning_bytes}")
    capture.until_equal()
    assert "nothing is wrong" in capture.tool("why", "capture", capture.name) and not capture.conditions()

    capture.command("--pause")
    database.sql("CREATE SCHEMA apart", "CREATE TABLE apart.other (filler text)")
    database.sql("ALTER TABLE apart.other ALTER filler SET STORAGE EXTERNAL")
    database.sql(f"INSERT INTO apart.other VALUES (repeat('x', {2 * warning_bytes}))")
    until("the condition is raised", lambda: capture.conditions() == {"capture-keeps-log"})
    why = capture.tool("why", "capture", capture.name, code=None)
    assert "cause: it is paused" in why and "cause: its slot keeps much of the database's log" in why
    assert metrics_of(capture, metrics_address)["slot_kept_bytes"] > warning_bytes

    # None of its own tables has changed, and the slot must advance all the same.
    capture.command("--resume")

    def has_let_go() -> bool:
        # The database lets a slot's log go only at a checkpoint, or every 15 seconds.
        database.sql("CHECKPOINT")
        return not capture.conditions()

    until("the condition ends", has_let_go)


def test_the_list_and_the_metrics_show_a_current_capture(capture: Capture, metrics_address: str) -> None:
    capture.create()
    capture.until_equal()
    capture.database.sql("INSERT INTO orders VALUES (3, 'cocoa', 1)")
    current = {"records_total": 3, "lag_seconds": 0, "unread_tables": 0, "failing": 0}
    until("the metrics are current", lambda: current.items() <= metrics_of(capture, metrics_address).items())
    assert set(metrics_of(capture, metrics_address)) == {*current, "lag_bytes", "slot_kept_bytes"}

    heading, row, *_ = (line.split() for line in capture.command().splitlines())
    assert heading == ["CAPTURE", "DATABASE", "STATE", "BROKER", "TABLES", "UNREAD", "LAG", "KEPT-LOG"]
    assert row[:6] == [capture.name, f"127.0.0.1/{capture.name}", "streaming", "1", "1", "0"]
    capture.remove()
    until("the metrics are gone", lambda: not metrics_of(capture, metrics_address))
