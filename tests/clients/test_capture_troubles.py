"""Captures while things happen to their database: restores, rows that cannot be written, and standbys."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path

import pytest

from support.captures import Capture, Database, running_dev
from support.dev_lake import Dev
from support.node import until
from support.postgres import Postgres

NUMBERS = count(1)
NOTES = "CREATE TABLE notes (id int PRIMARY KEY, text text)"
FILLER = "CREATE TABLE IF NOT EXISTS filler (text text); INSERT INTO filler SELECT generate_series(1, {})"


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


@contextmanager
def session(database: Database, statements: str) -> Iterator[None]:
    """A connection that begins with `statements`, and commits when the `with` statement ends."""
    command = [*database.server.client("psql"), "--no-psqlrc", database.name]
    with subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as client:
        assert client.stdin
        print(f"{statements};", file=client.stdin, flush=True)
        yield
        client.communicate("COMMIT;", timeout=60)


def until_activity(database: Database, condition: str, count: int = 1) -> None:
    query = f"SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND {condition}"
    until(f"{count} sessions have {condition}", lambda: database.sql(query) == str(count))


def until_failure(capture: Capture, words: str) -> None:
    until(f"the capture says that {words}", lambda: words in (capture.report().get("failure") or ""))


@pytest.mark.parametrize("is_watched", [True, False])
def test_only_a_repair_follows_a_restore_from_an_old_disk(capture: Capture, tmp_path: Path, is_watched: bool) -> None:
    database, server = capture.database, capture.database.server
    capture.create("--format", "json")
    capture.until_equal()
    server.stop()
    subprocess.check_call(["cp", "-a", server.data, tmp_path / "disk"])
    server.start()
    database.sql(FILLER.format(1_000), "INSERT INTO orders VALUES (3, 'lost', 1)")
    capture.until_equal()

    if not is_watched:
        capture.command("--pause")
    server.stop()
    shutil.rmtree(server.data)
    (tmp_path / "disk").rename(server.data)
    server.start()
    if is_watched:
        until_failure(capture, "has lost changes")
        capture.command("--pause")

    # The new log grows beyond the capture's position.
    database.sql("INSERT INTO orders VALUES (4, 'early', 1)", FILLER.format(20_000))
    with capture.resuming():
        capture.until_phase("stopped")
        until_failure(capture, "has lost changes")
        assert [row["id"] for row in capture.last_rows()] == [1, 2, 3]
    capture.command("--repair", "--execute")
    capture.until_equal()


def test_a_restart_of_the_database_repeats_no_change(capture: Capture) -> None:
    database = capture.database
    capture.create("--format", "json")
    capture.until_equal()
    for id_ in 3, 4:
        database.sql(f"INSERT INTO orders VALUES ({id_}, 'tea', 1)")
        capture.until_equal()
        # The slot falls back to where it was at the last checkpoint.
        database.server.kill()
        database.server.start()
    database.sql("DELETE FROM orders WHERE id = 1")
    capture.until_equal()
    assert capture.operations() == [("r", 1), ("r", 2), ("c", 3), ("c", 4), ("d", 1), ("tombstone", 1)]


def test_rows_that_cannot_be_written_hold_up_nothing_else(capture: Capture) -> None:
    database = capture.database
    database.sql(NOTES, "CREATE TABLE files (id int PRIMARY KEY, content bytea)")
    database.sql("INSERT INTO notes VALUES (1, repeat('x', 2000000)), (2, 'short')")
    for table in "notes", "files":
        database.publish(table)
    capture.create("--format", "json", "--set", "table.include.list=public.orders,public.notes")
    capture.until_phase("streaming")

    database.sql(
        "INSERT INTO files VALUES (1, convert_to(repeat('x', 34000000), 'UTF8'))",
        "INSERT INTO notes VALUES (3, repeat('x', 2000000)), (4, 'short')",
        "INSERT INTO orders VALUES (3, 'cocoa', 1)",
    )
    capture.until_equal()
    assert [row["id"] for row in capture.last_rows("notes")] == [2, 4]
    reason = "public.notes lacks rows, because a row is too large for its topic"
    until("the table is named", lambda: any(reason in it for it in capture.report()["differences"]))

    database.sql("UPDATE notes SET text = 'short'")
    capture.command("--repair", "--execute")
    capture.until_equal("notes")
    until("the condition ends", lambda: not capture.conditions())


def test_a_topic_that_is_no_copy_holds_up_nothing_else(capture: Capture) -> None:
    database = capture.database
    database.sql(NOTES, "CREATE TABLE visits (id int, text text)", "CREATE TABLE calls (id int, text text)")
    database.sql("INSERT INTO calls VALUES (1, repeat('x', 2000000)), (2, 'short')")
    for table in "notes", "visits", "calls":
        database.publish(table)
    history = ["--set", "topic.creation.default.cleanup.policy=delete", "--set", "repair.automatically=false"]
    capture.create("--format", "json", *history)
    capture.until_phase("streaming")

    for table in "notes", "visits":
        database.sql(f"INSERT INTO {table} VALUES (1, repeat('x', 2000000)), (2, 'short')")
    database.sql("INSERT INTO orders VALUES (3, 'cocoa', 1)")
    capture.until_equal()
    tables = "notes", "visits", "calls"
    for table in tables:
        assert [value["after"]["id"] for _, value in capture.records(table)] == [2]
    reasons = [f"public.{table} lacks rows, because a row is too large for its topic" for table in tables]
    until("each table is named", lambda: all(it in str(capture.report()["differences"]) for it in reasons))

    database.sql("DELETE FROM notes WHERE id = 1")
    capture.command("--repair", "--execute")
    until("the condition ends", lambda: not capture.conditions())


@pytest.mark.parametrize("loses_slot", [False, True])
def test_a_repair_adds_no_doubt_to_a_table_without_a_key(capture: Capture, loses_slot: bool) -> None:
    database = capture.database
    database.sql("CREATE TABLE visits (id int)", "INSERT INTO visits VALUES (1)")
    database.publish("visits")
    capture.create("--format", "json")
    capture.until_phase("streaming")
    capture.command("--pause")
    if loses_slot:
        is_idle = f"SELECT NOT active FROM pg_replication_slots WHERE slot_name = '{database.slot}'"
        until("the slot is free", lambda: database.sql(is_idle) == "t")
        database.sql(f"SELECT pg_drop_replication_slot('{database.slot}')")
    capture.command("--repair", "--execute")
    capture.command("--resume")
    capture.until_phase("streaming")

    database.sql("INSERT INTO visits VALUES (2)")
    until("the row is written", lambda: len(capture.records("visits")) == 2)
    # A new session reports what is stored.
    capture.command("--pause")
    capture.command("--resume")
    capture.until_phase("streaming")
    missed = ["public.visits may have had changes that the capture has missed"]
    assert capture.report()["differences"] == (missed if loses_slot else [])


def test_without_tolerance_a_topic_that_is_no_copy_loses_a_change_only_in_a_repair(capture: Capture) -> None:
    database = capture.database
    history = ["--set", "topic.creation.default.cleanup.policy=delete", "--set", "errors.tolerance=none"]
    capture.create("--format", "json", *history)
    capture.until_equal()
    database.sql("UPDATE orders SET item = repeat('x', 2000000) WHERE id = 1", "UPDATE orders SET item = 'milk'")
    until_failure(capture, "public.orders cannot be written: a row is too large")
    assert capture.operations() == [("r", 1), ("r", 2)]

    capture.command("--repair", "--tables", "public.orders", "--execute")
    capture.until_equal()


def test_a_repair_gets_past_a_change_that_the_database_cannot_send(capture: Capture) -> None:
    database = capture.database
    database.sql(f"ALTER PUBLICATION {database.slot} SET TABLE orders WHERE (10 / id > 0)")
    capture.create("--format", "json")
    capture.until_equal()
    database.sql("INSERT INTO orders VALUES (0, 'tea', 1)", "UPDATE orders SET id = 3 WHERE id = 0")
    until_failure(capture, "the next change cannot be read")

    capture.command("--repair", "--execute")
    capture.until_equal()


def test_a_byte_that_is_no_letter_stays_with_its_row(dev: Dev, server: Postgres) -> None:
    database = Database(server, "western", "TEMPLATE template0 ENCODING 'WIN1252'")
    database.prepare()
    capture = Capture(dev, database)
    capture.create("--format", "json")
    capture.until_equal()
    insert = r"INSERT INTO orders VALUES ({}, convert_from('\x{}', 'WIN1252'), 1)".format
    database.sql(insert(3, "81"), insert(4, "80"))
    until("the next row is there", lambda: {"id": 4, "item": "€", "cups": 1} in capture.last_rows())
    assert [row["id"] for row in capture.last_rows()] == [1, 2, 4]
    capture.remove()


def test_the_capture_is_no_synchronous_standby(capture: Capture) -> None:
    database = capture.database
    database.sql(f"ALTER ROLE postgres IN DATABASE {database.name} SET synchronous_commit = local")
    with database.server.altered("synchronous_standby_names", "*"):
        capture.create("--format", "json")
        capture.until_equal()
        database.sql("INSERT INTO orders VALUES (3, 'cocoa', 1)")
        capture.until_equal()

        with session(database, "SET synchronous_commit = on; INSERT INTO orders VALUES (4, 'milk', 1)"):
            until("the change is written", lambda: ("c", 4) in capture.operations())
            lsn = capture.records()[-1].value["source"]["lsn"]
            has_answered = f"SELECT bool_or(write_lsn - '0/0' > {lsn}) FROM pg_stat_replication"
            until("the capture has answered", lambda: database.sql(has_answered) == "t")
            until_activity(database, "wait_event = 'SyncRep'")
            database.sql("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")

        has_moved = f"SELECT confirmed_flush_lsn - '0/0' > {lsn} FROM pg_replication_slots"
        until("the slot advances", lambda: database.sql(f"{has_moved} WHERE slot_name = '{database.slot}'") == "t")


def test_a_change_has_a_higher_position_than_the_row_of_a_repair_before_it(capture: Capture) -> None:
    database = capture.database
    capture.create("--format", "json")
    capture.until_equal()
    capture.until_phase("streaming")

    # The first transaction holds the repair back until the second has begun.
    is_open = "backend_xid IS NOT NULL AND state = 'idle in transaction'"
    with ExitStack() as later:
        with session(database, "BEGIN; SELECT pg_current_xact_id()"):
            until_activity(database, is_open)
            capture.command("--repair", "--execute")
            until("the repair waits", lambda: capture.report().get("waitsFor"))
            later.enter_context(session(database, "BEGIN; UPDATE orders SET cups = 9 WHERE id = 1"))
            until_activity(database, is_open, 2)
        until("the repair writes", lambda: len(capture.records()) == 4)
    capture.until_equal()

    positions = [value["source"]["lsn"] for key, value in capture.records() if key["id"] == 1]
    assert len(positions) == 3 and positions == sorted(positions)
