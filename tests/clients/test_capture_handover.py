"""The steps of `--take-over` and `--hand-back`, with a stand-in for Kafka Connect.

A first capture plays the connector. `scripts/drill ecosystem handover` uses the real Debezium.
"""

import json
import threading
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from support.captures import FAILED, Capture, Database, running_dev
from support.connect import Connect
from support.dev_lake import Dev
from support.postgres import Postgres

NUMBERS = count(1)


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


@pytest.fixture
def connect(capture: Capture) -> Iterator[Connect]:
    settings = {key: str(value) for key, value in capture.database.connector().items()}
    with Connect(settings) as connect:
        threading.Thread(target=connect.serve_forever).start()
        yield connect
        connect.shutdown()


def write_as_connector(capture: Capture, connect: Connect, folder: Path, *worker_settings: str) -> None:
    """Leaves the snapshot in the topic, and a running connector with the offset after it."""
    file = folder / "connector.json"
    file.write_text(json.dumps({"name": capture.name, "config": connect.settings}))
    capture.tool("captures", "--create", "--config", file, *(f"--set={setting}" for setting in worker_settings))
    capture.until_equal()
    capture.until_phase("streaming")
    assert "goes on where the capture has stopped" in capture.command("--hand-back", connect.url)
    assert connect.state == "RUNNING" and not capture.status() and capture.database.slots()


def test_an_interrupted_handover_is_finished_by_the_same_command(
    capture: Capture, connect: Connect, tmp_path: Path
) -> None:
    write_as_connector(capture, connect, tmp_path)
    ids = count(3)

    def insert() -> None:
        capture.database.sql(f"INSERT INTO orders VALUES ({next(ids)}, 'tea', 1)")

    for lost_answer in "PATCH offsets", "PUT resume":
        insert()
        connect.failing = "PUT stop"
        capture.command("--create", "--take-over", connect.url, code=FAILED)
        assert "has taken over 1 topic" in capture.command("--create", "--take-over", connect.url)
        assert "has taken over already" in capture.command("--create", "--take-over", connect.url)
        assert connect.state == "STOPPED"

        insert()
        connect.failing = lost_answer
        capture.command("--hand-back", connect.url, code=FAILED)
        insert()
        capture.command("--hand-back", connect.url)
        assert connect.state == "RUNNING" and not capture.status()

    capture.command("--create", "--take-over", connect.url)
    capture.until_equal()
    assert capture.operations() == [("r", 1), ("r", 2), *(("c", id_) for id_ in range(3, next(ids)))]


@pytest.mark.parametrize(
    ("worker_setting", "refusal"),
    [
        ("key.converter.schemas.enable=false", "have no schemas. Add --set key.converter.schemas.enable=false"),
        ("key.converter=avro", "are not JSON. Give the worker's converter with --set key.converter="),
    ],
)
def test_other_keys_are_refused_before_anything_changes(
    capture: Capture, connect: Connect, tmp_path: Path, worker_setting: str, refusal: str
) -> None:
    write_as_connector(capture, connect, tmp_path, worker_setting)
    assert refusal in capture.command("--create", "--take-over", connect.url, code=FAILED)
    assert connect.state == "RUNNING" and not capture.status()

    capture.command("--create", "--take-over", connect.url, "--set", worker_setting)
    capture.database.sql("UPDATE orders SET cups = 5 WHERE id = 1")
    capture.until_equal()
    assert "\nNo row differs.\n" in capture.command("--verify")


def test_a_connector_with_other_settings_is_not_given_the_work(
    capture: Capture, connect: Connect, tmp_path: Path
) -> None:
    write_as_connector(capture, connect, tmp_path)
    capture.command("--create", "--take-over", connect.url)
    capture.command("--alter", "--set", "column.exclude.list=public.orders.item")
    assert "differ in these settings" in capture.command("--hand-back", connect.url, code=FAILED)
    assert connect.state == "STOPPED" and capture.status()["goal"] == "run"


def test_the_offset_of_a_connector_does_not_apply_to_a_new_server(
    capture: Capture, connect: Connect, tmp_path: Path
) -> None:
    capture.database.sql("SELECT pg_switch_wal()")
    write_as_connector(capture, connect, tmp_path)
    capture.command("--create", "--take-over", connect.url)

    with Postgres(tmp_path / "postgres.log") as server:
        moved = Capture(capture.node, Database(server, capture.name))
        moved.database.prepare()
        moved.command("--alter", "--set", f"database.port={server.port}", "--password-file", "-")
        moved.until_phase("stopped")
        moved.command("--repair", "--execute")
        moved.until_phase("streaming")
        moved.database.sql("INSERT INTO orders VALUES (3, 'cocoa', 1)")
        moved.until_equal()
        moved.remove()
