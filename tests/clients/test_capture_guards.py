"""Captures beside the rest of the platform: allowed hosts, certificates, secrets, ACLs, `apply`, undo and backups."""

import json
import subprocess
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import yaml

from support import TOP
from support.access import AccessNode
from support.captures import (
    DIFFERS,
    FAILED,
    MISREAD,
    PASSWORD,
    POSITIONS,
    Capture,
    Database,
    as_user,
    committed_records,
    log_of,
    run,
    running_dev,
    topics_at,
)
from support.dev_lake import Dev
from support.node import until
from support.nodes import Nodes, split
from support.postgres import Postgres

NUMBERS = count(1)


def make_authority(folder: Path) -> Path:
    """Makes `trust.pem`, and `node.pem` for the loopback address."""
    subprocess.check_output([TOP / "scripts/make-certs", folder])
    return folder


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return make_authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory, authority: Path) -> Iterator[Postgres]:
    with Postgres(tmp_path_factory.mktemp("postgres") / "log", log_connections="on") as server:
        server.offer_tls(authority / "node.pem")
        server.restart()
        yield server


@pytest.fixture(scope="module")
def dev(tmp_path_factory: pytest.TempPathFactory, server: Postgres) -> Iterator[Dev]:
    with running_dev(tmp_path_factory.mktemp("node"), f"capture.allowed.hosts=127.0.0.1:{server.port}") as node:
        yield node


@pytest.fixture
def database(server: Postgres) -> Database:
    database = Database(server, f"shop{next(NUMBERS)}")
    database.prepare()
    return database


@pytest.fixture
def capture(dev: Dev, database: Database) -> Iterator[Capture]:
    capture = Capture(dev, database)
    yield capture
    capture.remove()


def has_logged_in(database: Database) -> bool:
    return f"connection authorized: user={database.name} " in database.server.log.read_text()


def test_a_host_that_is_not_listed_gets_no_connection(capture: Capture, database: Database) -> None:
    # It is the same server, under a name that the list lacks.
    told = capture.create(url=database.url.replace("127.0.0.1", "localhost"), code=FAILED)
    assert f"capture.allowed.hosts of broker 1 does not list localhost:{database.server.port}" in told
    capture.assert_absent()
    assert not has_logged_in(database)

    capture.create()
    assert has_logged_in(database)
    moving = ["--alter", "--set", "database.hostname=localhost"]
    assert "Give database.password again" in capture.command(*moving, code=FAILED)
    assert "does not list localhost" in capture.command(*moving, "--password-file", "-", code=FAILED)
    assert capture.status()["settings"]["database.hostname"] == "127.0.0.1"


def test_a_broker_without_a_list_connects_to_no_database(database: Database, tmp_path: Path) -> None:
    with AccessNode(tmp_path) as node:
        told = as_user(node, "admin", *database.creation("--format", "json"), code=FAILED)
    assert "Broker 1 may connect to no database" in told and not has_logged_in(database)


def test_only_the_right_authority_is_trusted(capture: Capture, authority: Path, tmp_path: Path) -> None:
    database, stranger = capture.database, make_authority(tmp_path)
    wrong = [f"sslmode={mode}&sslrootcert={stranger}/trust.pem" for mode in ("prefer", "require", "verify-full")]
    for parameters in [*wrong, "sslmode=require"]:
        assert "TLS with the database has failed" in capture.create(url=f"{database.url}?{parameters}", code=FAILED)
    capture.assert_absent()
    assert not has_logged_in(database)

    capture.create(url=f"{database.url}?sslmode=verify-full&sslrootcert={authority}/trust.pem&channel_binding=require")
    capture.until_equal()
    sessions = f"pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = '{database.name}'"
    assert database.sql(f"SELECT bool_and(ssl) FROM {sessions}") == "t"


def test_no_output_has_the_password(capture: Capture, database: Database, tmp_path: Path) -> None:
    former_password = f"former-{PASSWORD}"
    (file := tmp_path / "password").write_text(former_password)
    database.sql(f"ALTER ROLE {database.name} PASSWORD '{former_password}'")
    outputs = [capture.create(code=FAILED)]
    assert "password authentication failed" in outputs[0]

    with_password = database.url.replace("@", f":{former_password}@")
    creation = ["--create", "--from", with_password, "--tables", "public.orders"]
    outputs.append(capture.command(*creation))
    database.sql(f"ALTER ROLE {database.name} PASSWORD '{PASSWORD}'")
    database.sql(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{database.name}'")
    until("the login fails", lambda: "password authentication failed" in (capture.report().get("failure") or ""))
    outputs += [capture.command(code=FAILED), capture.tool("why", "capture", capture.name, code=None)]

    file.write_text(PASSWORD)
    outputs.append(capture.command("--alter", "--password-file", file))
    database.sql("INSERT INTO orders VALUES (3, 'cocoa', 1)")
    capture.until_equal()
    change = f"changed database.password of the capture {capture.name}"
    until("the history has the change", lambda: change in capture.tool("events"))
    for line in (
        f"captures --capture {capture.name}",
        "captures --json",
        "configs --describe --entity-type brokers --entity-default",
        "configs --describe --entity-type brokers --entity-name 1 --all",
        "export",
        "events --json",
        "undo --json",
    ):
        outputs.append(capture.tool(*line.split()))
    outputs += [capture.tool("cluster", "status", "--json", code=None), log_of(capture.node)]
    assert [output for output in outputs if PASSWORD in output] == []


def test_a_broker_that_is_no_controller_changes_a_capture(database: Database, tmp_path: Path) -> None:
    settings = {
        "capture.allowed.hosts": f"127.0.0.1:{database.server.port}",
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
        "transaction.state.log.num.partitions": 1,
    }
    nodes = Nodes(tmp_path, split(1), settings)
    try:
        address = nodes.format().start().address
        assert "for 1 topic" in run(address, *database.creation("--format", "json"))
        assert "No row differs." in run(address, "captures", "--capture", database.name, "--verify")
        assert "Done." in run(address, "captures", "--capture", database.name, "--delete", "--execute")
    finally:
        nodes.end()


def test_the_owner_needs_the_right_to_write_to_the_topics(database: Database, tmp_path: Path) -> None:
    settings: dict[str, Any] = {
        "capture.allowed.hosts": f"127.0.0.1:{database.server.port}",
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
        "transaction.state.log.num.partitions": 1,
    }
    creation = database.creation("--format", "json")
    refusal = f"User:alice, who owns the capture, may not write to {database.topic()}"

    with AccessNode(tmp_path, **settings) as node:

        def report() -> dict[str, Any]:
            [capture] = json.loads(as_user(node, "alice", "captures", "--json", code=None))
            return capture["report"] or {}

        for operation in "DESCRIBE", "DESCRIBE_CONFIGS":
            node.acl("alice", operation, "kafka-cluster", "CLUSTER")
        assert "Cluster authorization failed" in as_user(node, "alice", *creation, code=FAILED)
        assert not has_logged_in(database)

        node.acl("alice", "ALTER_CONFIGS", "kafka-cluster", "CLUSTER")
        node.acl("alice", "CREATE", database.topic())
        assert refusal in as_user(node, "alice", *creation, code=FAILED)
        assert "There are no captures" in as_user(node, "alice", "captures") and not database.slots()
        assert database.topic() not in as_user(node, "admin", "topics", "--list")

        node.acl("alice", "WRITE", database.topic())
        as_user(node, "alice", *creation)
        until("the snapshot is written", lambda: report().get("records") == len(database.rows()))
        node.acl("alice", "WRITE", database.topic(), permission="DENY")
        until("the capture fails", lambda: report().get("failure") == refusal)


def test_a_capture_is_planned_applied_exported_and_pruned(
    capture: Capture, database: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    variable = f"{capture.name.upper()}_DATABASE_PASSWORD"
    settings = database.connector() | {"database.password": f"${{env:{variable}}}"}
    declared = {"owner": "data", "captures": {capture.name: {"config": settings}}}

    def given(content: object, *arguments: str, code: int = 0) -> str:
        (file := tmp_path / "cluster.yaml").write_text(yaml.safe_dump(content))
        told = capture.tool(*arguments, file, code=code)
        assert PASSWORD not in told
        return told

    assert f"{variable}}} has no value" in given(declared, "apply", code=MISREAD)
    monkeypatch.setenv(variable, PASSWORD)
    assert f"+ capture {capture.name}" in given(declared, "plan", code=DIFFERS)
    capture.assert_absent()
    given(declared, "apply")
    capture.until_equal()
    assert f"+ capture {capture.name}" not in given(declared, "apply")
    given(declared, "plan")

    exported = yaml.safe_load(capture.tool("export"))
    exact_copy = {
        "skipped.operations": "none",
        "include.generated.columns": False,
        "slot.failover": True,
        "repair.automatically": True,
        "topic.creation.default.cleanup.policy": "compact",
        "value.converter.replace.null.with.default": False,
    }
    assert exported["captures"] == {capture.name: {"config": settings | exact_copy}}
    assert POSITIONS not in exported["topics"]
    given(exported | {"owner": "data"}, "plan")

    settings["column.exclude.list"] = "public.orders.item"
    assert "--allow-unmask" in given(declared, "apply", code=FAILED)
    given(declared, "apply", "--allow-unmask")
    until("the rows have no item", lambda: capture.last_rows() == [{"id": 1, "cups": 2}, {"id": 2, "cups": 1}])
    assert capture.operations() == [("r", 1), ("r", 2)] * 2
    database.sql("ALTER TABLE orders ALTER cups SET DEFAULT 10", "TRUNCATE orders")
    database.sql("INSERT INTO orders VALUES (3, 'cocoa', NULL)")
    until("the topic equals the table", lambda: capture.last_rows() == [{"id": 3, "cups": None}])

    assert "--prune" in given({"owner": "data"}, "apply", code=FAILED)
    assert "--allow-loss" in given({"owner": "data"}, "apply", "--prune", code=FAILED)
    for _ in range(2):
        given({"owner": "data"}, "apply", "--prune", "--allow-loss")
    until("the capture and its slot are gone", lambda: not capture.status() and not database.slots())


def test_the_export_of_the_short_command_creates_the_same_capture(
    capture: Capture, authority: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    capture.create("--iceberg", url=f"{capture.database.url}?sslrootcert={authority}/trust.pem")
    settings = capture.status()["settings"]
    exported = {"captures": yaml.safe_load(capture.tool("export"))["captures"]}
    (file := tmp_path / "cluster.yaml").write_text(yaml.safe_dump(exported))
    monkeypatch.setenv(f"{capture.name.upper()}_DATABASE_PASSWORD", PASSWORD)
    capture.tool("plan", file)

    capture.remove()
    capture.tool("apply", file)
    capture.until_phase("streaming")
    assert capture.status()["settings"] == settings


def test_a_plan_prints_the_sql_that_is_missing(capture: Capture, database: Database, tmp_path: Path) -> None:
    database.sql(f"REVOKE SELECT ON orders FROM {database.name}")
    declared = {"captures": {capture.name: {"config": database.connector()}}}
    (file := tmp_path / "cluster.yaml").write_text(yaml.safe_dump(declared))
    for command in "plan", "apply":
        assert f"GRANT SELECT ON public.orders TO {database.name};" in capture.tool(command, file, code=FAILED)
    capture.assert_absent()


def delete_topic_and_change_rows(capture: Capture) -> None:
    """Returns when the capture has reported that."""
    database = capture.database
    capture.until_equal()
    capture.tool("topics", "--delete", "--topic", database.topic())
    until("the topic is gone", lambda: database.topic() not in topics_at(capture.node.address))
    database.sql("INSERT INTO orders VALUES (3, 'cocoa', 1)", "DELETE FROM orders WHERE id = 2")
    until("it is reported", lambda: f"the topic {database.topic()} was deleted" in capture.command(code=None))
    capture.command(code=FAILED)
    assert database.topic() not in topics_at(capture.node.address)


def test_advice_keeps_the_name_of_a_table(capture: Capture, database: Database) -> None:
    archive = '"orders$archive"'
    database.sql(f"CREATE TABLE {archive} (id int PRIMARY KEY)", f"INSERT INTO {archive} VALUES (1)")
    database.sql('CREATE TABLE "two\nlines" (id int PRIMARY KEY)')
    refused = capture.create(code=FAILED)
    database.sql(*(line for line in refused.splitlines() if line.strip().startswith(("GRANT", "ALTER PUBLICATION"))))
    capture.create()

    topic = database.topic("orders_archive")
    until("the row is captured", lambda: committed_records(capture.node.address, topic))
    capture.tool("topics", "--delete", "--topic", topic)
    until("the topic is gone", lambda: topic not in topics_at(capture.node.address))
    database.sql(f"INSERT INTO {archive} VALUES (2)")
    until("advice is given", lambda: "--repair --tables 'public.orders$archive'`" in capture.command(code=None))


def test_a_deleted_topic_holds_up_no_other_table(capture: Capture, database: Database) -> None:
    database.sql("CREATE TABLE notes (id int PRIMARY KEY)")
    database.publish("notes")
    capture.create("--format", "json")
    delete_topic_and_change_rows(capture)
    database.sql("INSERT INTO notes VALUES (1)")
    capture.until_equal("notes")
    assert database.topic() not in topics_at(capture.node.address)

    capture.tool("undo", database.topic(), "--execute")
    capture.until_equal()
    until("the condition ends", lambda: not capture.conditions())


def test_without_tolerance_a_capture_waits_until_undo_brings_its_topic_back(
    capture: Capture, database: Database
) -> None:
    capture.create("--iceberg", "--set", "errors.tolerance=none")
    capture.until_lake_equal()
    delete_topic_and_change_rows(capture)
    capture.until_phase("stopped")
    capture.tool("undo", database.topic(), "--execute")
    capture.until_equal()
    assert capture.operations() == [("r", 1), ("r", 2), ("c", 3), ("d", 2), ("tombstone", 2)]
    capture.until_lake_equal()
    capture.until_phase("streaming")
    assert not capture.conditions()


def test_a_repair_writes_a_deleted_topic_again(capture: Capture) -> None:
    capture.create()
    delete_topic_and_change_rows(capture)
    capture.command("--repair", "--tables", "public.orders", "--execute")
    capture.until_phase("streaming")
    capture.until_equal()
    assert not capture.conditions()


def test_a_backup_has_the_topics_and_not_the_capture(capture: Capture, database: Database, tmp_path: Path) -> None:
    capture.create("--format", "json")
    capture.until_equal()
    backups = tmp_path / "backups"
    capture.tool("backup", "--to", backups)
    saved = b"".join(bytes(file) + file.read_bytes() for file in backups.rglob("*") if file.is_file())
    assert POSITIONS in topics_at(capture.node.address)
    assert POSITIONS.encode() not in saved and PASSWORD.encode() not in saved

    with running_dev(tmp_path) as other:
        restored = Capture(other, database)
        restored.tool("restore", "--from", backups)
        assert "There are no captures" in restored.tool("captures") and POSITIONS not in topics_at(other.address)

        # The slot still serves the first cluster alone.
        database.sql("INSERT INTO orders VALUES (3, 'cocoa', 1)")
        capture.until_equal()
        assert restored.operations() == [("r", 1), ("r", 2)]
