"""What migrations do to the copies of a capture, and what its printed SQL does to the database."""

import json
import re
from collections.abc import Iterator
from typing import Any

import pytest

from support.captures import FAILED, UNANSWERED, Capture, Database, running_dev
from support.dev_lake import Dev
from support.node import until
from support.postgres import Postgres

PLAIN = "CREATE TABLE {0} (id int PRIMARY KEY, state {0}_state DEFAULT 'open', cups int DEFAULT 1)"
PARTED = PLAIN + " PARTITION BY RANGE (id); CREATE TABLE {0}_1 PARTITION OF {0} FOR VALUES FROM (0) TO (10)"
DEFERRABLE = PLAIN.replace("KEY", "KEY DEFERRABLE") + "; ALTER TABLE {0} REPLICA IDENTITY FULL"
INDEXED = PLAIN.replace("PRIMARY KEY", "NOT NULL UNIQUE") + "; ALTER TABLE {0} REPLICA IDENTITY FULL"
SECOND = "CREATE TABLE {0}_2 PARTITION OF {0} FOR VALUES FROM (10) TO (20); INSERT INTO {0} VALUES (10)"
TOUCH = "UPDATE {0} SET id = id WHERE id = 1"

# For each table: how it is created, and its migration. Each statement is a transaction.
HARMLESS = {
    "indexed": (INDEXED, f"CREATE UNIQUE INDEX a_first ON {{0}} (id, cups); {TOUCH}"),
    "widened": (PLAIN, f"ALTER TABLE {{0}} ADD note text; VACUUM FULL {{0}}; {TOUCH}"),
    "vacuumed": (PLAIN, f"ALTER TABLE {{0}} ALTER cups SET NOT NULL; VACUUM FULL {{0}}; ANALYZE {{0}}; {TOUCH}"),
    "labelled": (PLAIN, "ALTER TYPE {0}_state ADD VALUE 'new'; UPDATE {0} SET state = 'new' WHERE id = 1"),
    "truncated": (PARTED, "TRUNCATE {0}; INSERT INTO {0} VALUES (5)"),
    "grown": (PARTED, f"{SECOND}; VACUUM FULL {{0}}_1"),
}
HARMFUL = {
    "retyped": (PLAIN, "ALTER TABLE {0} ALTER cups TYPE text USING cups || ' cups'"),
    "computed": (PLAIN, "ALTER TABLE {0} ALTER cups TYPE int USING cups * 100; VACUUM FULL {0}"),
    "filled": (PARTED, "ALTER TABLE {0} ADD size int DEFAULT 7; ALTER TABLE {0} ALTER size DROP DEFAULT"),
    "relabelled": (PLAIN, "ALTER TYPE {0}_state RENAME VALUE 'open' TO 'pending'"),
    "passing_label": (
        PLAIN,
        "ALTER TYPE {0}_state ADD VALUE 'a'; UPDATE {0} SET state = 'a'; ALTER TYPE {0}_state RENAME VALUE 'a' TO 'b'",
    ),
    "passing_name": (PLAIN, f"ALTER TABLE {{0}} RENAME cups TO mugs; {TOUCH}; ALTER TABLE {{0}} RENAME mugs TO cups"),
    "passing_partition": (PARTED, f"{SECOND}; DROP TABLE {{0}}_2"),
    "unlogged": (PLAIN, "ALTER TABLE {0} SET UNLOGGED; DELETE FROM {0} WHERE id = 2; ALTER TABLE {0} SET LOGGED"),
    "rekeyed": (PLAIN, "ALTER TABLE {0} DROP CONSTRAINT {0}_pkey, ADD PRIMARY KEY (id, cups)"),
    "spread": (PLAIN, TOUCH),
    "shifted": (DEFERRABLE, "UPDATE {0} SET id = id + 1"),
}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Postgres]:
    with Postgres(tmp_path_factory.mktemp("postgres") / "log") as server:
        yield server


@pytest.fixture(scope="module")
def dev(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dev]:
    with running_dev(tmp_path_factory.mktemp("node")) as node:
        yield node


@pytest.fixture
def capture(dev: Dev, server: Postgres, request: pytest.FixtureRequest) -> Iterator[Capture]:
    capture = Capture(dev, Database(server, f"shop{request.node.location[1]}"))
    capture.database.sql(f"ALTER ROLE {capture.name} REPLICATION", f"GRANT pg_read_all_data TO {capture.name}")
    yield capture
    capture.remove()


def publish_all(database: Database) -> None:
    database.sql(f"CREATE PUBLICATION {database.slot} FOR ALL TABLES WITH (publish_via_partition_root)")


def verify(capture: Capture, code: int) -> dict[str, Any]:
    """The check ends only once the capture has caught up, and has no snapshot left."""
    return json.loads(capture.command("--verify", "--json", code=code).splitlines()[0])


def doubted(capture: Capture) -> list[str]:
    return sorted(text.split()[0].removeprefix("public.") for text in capture.report()["differences"])


def test_a_migration_is_harmless_or_is_reported_and_then_repaired(capture: Capture) -> None:
    database, cases = capture.database, HARMLESS | HARMFUL
    rows = "INSERT INTO {0} VALUES (1), (2)"
    labels = "CREATE TYPE {0}_state AS ENUM ('open')"
    database.sql(*(f"{labels}; {creation}; {rows}".format(table) for table, (creation, _) in cases.items()))
    publish_all(database)
    only_retyped = ["groups=lake", "lake.include=.*retyped", "lake.iceberg.mode=last"]
    capture.create("--set=repair.automatically=false", *(f"--set=topic.creation.{it}" for it in only_retyped))
    verify(capture, 0)

    # The capture sees none of the states in between.
    capture.command("--pause")
    database.sql(*(migration.format(table) for table, (_, migration) in cases.items()))
    database.sql("CREATE TABLE loaded (id int PRIMARY KEY)", "INSERT INTO loaded VALUES (1)")
    database.sql("ALTER TABLE loaded SET UNLOGGED", "UPDATE loaded SET id = 2", "ALTER TABLE loaded SET LOGGED")
    capture.tool("topics", "--alter", "--topic", database.topic("spread"), "--partitions", 5)
    capture.command("--resume")
    differing = [finding["table"].removeprefix("public.") for finding in verify(capture, FAILED)["findings"]]
    assert sorted(set(differing)) == doubted(capture) == sorted(HARMFUL)
    assert all(text.count(", and ") for text in capture.report()["differences"]), "each has a cause too"

    capture.command("--alter", "--set=repair.automatically=true")
    assert verify(capture, 0)["tables"] == len(cases) + 2 and not doubted(capture)
    assert all([operation for operation, _ in capture.operations(table)].count("r") == 2 for table in HARMLESS)
    query = f"SELECT DISTINCT cups FROM lake.kafka.{capture.name}_public_retyped"
    until("the column has the new values", lambda: capture.node.readers.sql(query) == [{"cups": "1 cups"}])


def test_a_check_does_not_pass_an_iceberg_table_with_a_field_in_two_columns(capture: Capture) -> None:
    database = capture.database
    database.sql("CREATE TABLE prices (id int PRIMARY KEY, net numeric(10, 2))", "INSERT INTO prices VALUES (1, 1.5)")
    publish_all(database)
    capture.create("--iceberg", "--set=repair.automatically=false")
    verify(capture, 0)

    # The old record still has the right number, so the topic equals the table.
    database.sql("ALTER TABLE prices ALTER net TYPE numeric(16, 4)", "INSERT INTO prices VALUES (2, 2.5)")
    [failure] = verify(capture, UNANSWERED)["failures"]
    assert "in two columns" in failure and doubted(capture) == ["prices"]

    capture.command("--alter", "--set=repair.automatically=true")
    verify(capture, 0)
    query = f"SELECT sum(net) AS net FROM lake.kafka.{capture.name}_public_prices"
    assert capture.node.readers.sql(query) == [{"net": 4}]


def test_a_transaction_that_is_resumed_puts_no_other_deferrable_key_in_doubt(capture: Capture) -> None:
    database = capture.database
    database.sql("CREATE TYPE seats_state AS ENUM ('open')")
    database.sql(DEFERRABLE.format("seats"), "INSERT INTO seats VALUES (1)")
    publish_all(database)
    capture.create("--set=repair.automatically=false")
    verify(capture, 0)
    database.sql("INSERT INTO orders VALUES (10, 'tea', 1)")
    capture.until_equal()

    # The first change of `seats` needs the catalog, so the session ends there, after it has committed the order.
    is_for_catalog = f"usename = '{capture.name}' AND backend_type = 'client backend'"
    cut = f"SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE {is_for_catalog}"
    database.sql(cut, "BEGIN", "INSERT INTO orders VALUES (11, 'tea', 1)", "DELETE FROM seats", "COMMIT")
    until("the deletion arrives", lambda: ("d", 1) in capture.operations("seats"))
    assert doubted(capture) == []


def test_a_repair_ends_the_doubt_for_a_value_that_was_corrected_before_it(capture: Capture) -> None:
    database = capture.database
    for table in "corrected", "kept":
        database.sql(f"CREATE TABLE {table} (id int PRIMARY KEY, most numeric)", f"INSERT INTO {table} VALUES (1, 1)")
    publish_all(database)
    capture.create()
    capture.until_phase("streaming")

    capture.command("--pause")
    database.sql("UPDATE corrected SET most = 'NaN'", "UPDATE corrected SET most = 2", "UPDATE kept SET most = 'NaN'")
    capture.command("--repair", "--execute")
    capture.command("--resume")
    until(
        "both tables are read again",
        lambda: all(capture.operations(it)[1:][-1:] == [("r", 1)] for it in ("corrected", "kept")),
    )
    until("the value that is left is reported", lambda: "kept" in doubted(capture))
    assert doubted(capture) == ["kept"]


def test_a_table_whose_changes_come_only_as_those_of_an_unchosen_partition_is_named(capture: Capture) -> None:
    database = capture.database
    publish_all(database)
    capture.create()
    capture.until_phase("streaming")

    capture.command("--pause")
    database.sql(
        f"ALTER PUBLICATION {database.slot} SET (publish_via_partition_root = false)",
        "CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY LIST (id)",
        "CREATE SCHEMA parts",
        "CREATE TABLE parts.first PARTITION OF parted FOR VALUES IN (1)",
    )
    capture.command("--resume")
    assert capture.report()["omissions"] == ["the table public.parted, which the publication lacks"]


def test_a_table_without_a_copy_is_named_and_never_passes_a_check(capture: Capture) -> None:
    database = capture.database
    database.sql("CREATE TABLE dropped (id int PRIMARY KEY)", "CREATE TABLE late (id int)")
    database.sql("CREATE TABLE limits (id int PRIMARY KEY, most numeric)", "INSERT INTO limits VALUES (1, 'NaN')")
    publish_all(database)
    capture.create()
    capture.until_phase("streaming")

    capture.command("--pause")
    database.sql("DROP TABLE dropped", "ALTER TABLE late ADD PRIMARY KEY (id)", f"DROP PUBLICATION {database.slot}")
    publish_all(database)
    capture.command("--resume")
    skipped = [text.split(":")[0].removeprefix("public.") for text in verify(capture, UNANSWERED)["skipped"]]
    assert sorted(skipped) == doubted(capture) == ["dropped", "late", "limits"]
    assert capture.operations() == [("r", 1), ("r", 2)] * 2, "a new publication may have missed changes"

    capture.command("--repair", "--tables", "public.dropped", "--execute")
    assert doubted(capture) == ["late", "limits"]


def test_the_printed_sql_does_not_add_a_member_that_has_no_partitions(capture: Capture) -> None:
    capture.database.prepare()
    capture.database.sql("CREATE TABLE expired (id int PRIMARY KEY) PARTITION BY RANGE (id)")
    capture.database.publish("expired")
    capture.database.sql(*re.findall("(?m)^ALTER .*", capture.create(code=FAILED)))
    capture.create()


def test_the_printed_sql_leads_to_a_capture_and_lets_the_updates_work(capture: Capture) -> None:
    database = capture.database
    database.sql(
        *(f"CREATE TABLE plain_{number} (id int PRIMARY KEY, body text)" for number in range(31)),
        "CREATE TABLE listed (id int PRIMARY KEY, body text, secret text)",
        "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE without_key () INHERITS (parent)",
        "CREATE TABLE visits (id int) PARTITION BY LIST (id); CREATE TABLE visits_1 PARTITION OF visits DEFAULT",
        "ALTER TABLE visits REPLICA IDENTITY FULL",
        "CREATE TABLE coded (id int PRIMARY KEY, code int) PARTITION BY LIST (id)",
        "CREATE TABLE coded_1 PARTITION OF coded DEFAULT",
        f"CREATE PUBLICATION {database.slot} FOR TABLE listed (id, body)",
    )
    options = ["--dry-run", "--set=message.key.columns=public.coded:code"]
    for code in FAILED, 0:
        told = capture.create(*options, code=code)
        database.sql(*re.findall(r"ALTER [A-Z]+ .*?;", told))

    assert all(f"public.{table} is left out" in told for table in ("visits", "without_key"))
    assert database.sql("SELECT relreplident FROM pg_class WHERE relname = 'coded_1'") == "f"
    database.sql(*(f"UPDATE {table} SET id = id" for table in ("listed", "parent", "visits", "coded")))
