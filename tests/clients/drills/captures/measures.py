"""Measures a capture on one node: what it costs another producer, and how its checks grow with the rows."""

import json
import random
import re
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from support.captures import Capture, Database, running_dev
from support.dev_lake import Dev
from support.node import binary, until
from support.postgres import Postgres

ROWS = 1_000_000
ROUNDS = 3
PATIENCE = 900
MORE_COLUMNS = ["price numeric(10, 2)", "paid boolean", "token uuid", "at timestamptz", "note text"]
BY_HAND = "--set=repair.automatically=false"
UNLIMITED = "--set=verify.rows.per.second=100000000"
# The constant writes leave the rows below this id alone, so that the faults which are planted there stay.
QUIET_IDS = 1_000


def insertion(first: int, last: int) -> str:
    values = "id, 'item ' || id % 1000, id % 9, id % 100000 / 100.0, id % 2 = 0, md5(id::text)::uuid, now()"
    return f"INSERT INTO orders SELECT {values}, repeat(md5(id::text), 2) FROM generate_series({first}, {last}) id"


def new_database(server: Postgres, name: str, rows: int) -> Database:
    database = Database(server, name)
    database.sql("TRUNCATE orders", *(f"ALTER TABLE orders ADD {column}" for column in MORE_COLUMNS))
    database.sql(insertion(1, rows), "VACUUM ANALYZE orders", "CHECKPOINT")
    database.prepare()
    return database


@contextmanager
def repeating(step: Callable[[], None]) -> Iterator[None]:
    is_over = threading.Event()

    def repeat() -> None:
        while not is_over.is_set():
            step()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
        assert thread.is_alive(), "the load has failed"
    finally:
        is_over.set()
        thread.join()


def await_records(capture: Capture, count: int) -> None:
    """Asks seldom, because each question starts a program."""
    while capture.report().get("records", 0) < count:
        time.sleep(1)


def p99_during(node: Dev, linger_ms: int, work: Callable[[], object]) -> float:
    """The time in ms within which 99 % of a producer's single records are acknowledged."""
    producer = Producer({"bootstrap.servers": node.address, "linger.ms": linger_ms, "socket.nagle.disable": True})
    latencies = []
    errors: list[object] = []

    def send() -> None:
        began = time.perf_counter()
        producer.produce("live", b"x" * 100, on_delivery=lambda error, _: errors.append(error))
        # A flush would not let the record linger.
        assert producer.poll(60) == 1
        latencies.append(1_000 * (time.perf_counter() - began))
        time.sleep(0.002)

    send()
    latencies.clear()
    with repeating(send):
        work()
    assert not any(errors)
    return statistics.quantiles(latencies, n=100)[98]


def latency_round(folder: Path, server: Postgres, name: str, linger_ms: int) -> dict[str, float]:
    database = new_database(server, name, ROWS)
    with running_dev(folder) as node:
        capture = Capture(node, database)
        figures = {"alone": p99_during(node, linger_ms, lambda: time.sleep(10))}
        capture.create()
        figures["during a snapshot"] = p99_during(node, linger_ms, lambda: await_records(capture, ROWS))

        capture.command("--pause")
        database.sql(*(insertion(first, first + 99) for first in range(ROWS + 1, 2 * ROWS, 100)), "CHECKPOINT")
        capture.command("--resume")
        figures["during a backlog"] = p99_during(node, linger_ms, lambda: await_records(capture, ROWS))
        capture.remove()
    return figures


def latency(folder: Path, server: Postgres) -> None:
    for linger_ms in 5, 0:
        rounds = []
        for number in range(ROUNDS):
            name = f"latency_{linger_ms}_{number}"
            (folder / name).mkdir()
            rounds.append(latency_round(folder / name, server, name, linger_ms))
        for when in rounds[0]:
            samples = ", ".join(f"{figures[when]:.2f}" for figures in rounds)
            print(f"p99 of another producer with linger.ms={linger_ms}, {when}: {samples} ms")


def verify(capture: Capture) -> dict[str, Any]:
    command = [binary(), "captures", "-b", capture.node.address, "--capture", capture.name, "--verify", "--json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=PATIENCE)
    assert done.stdout, done.stderr
    check: dict[str, Any] = json.loads(done.stdout)
    assert not check["failures"] and not check["unproven"], check
    return check


def peak_mib(node: Dev) -> int:
    [kib] = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())
    return int(kib) >> 10


def measure_check(capture: Capture, rows: int) -> None:
    """Restarts the node, so that its peak of memory is that of the check."""
    assert not verify(capture)["findings"]
    capture.node.stop()
    capture.node.start(capture.node.port())
    capture.until_phase("streaming")
    before = peak_mib(capture.node)
    checks = [verify(capture) for _ in range(ROUNDS)]
    seconds = ", ".join(f"{(check['endedAt'] - check['beganAt']) / 1_000:.1f}" for check in checks)
    print(f"a check of {rows} rows takes {seconds} s; peak memory {before} MiB before, {peak_mib(capture.node)} after")


def find_planted_faults(capture: Capture) -> None:
    database = capture.database
    database.sql("DELETE FROM orders WHERE id = 3")
    verify(capture)
    database.change_unnoticed(
        insertion(3, 3), "DELETE FROM orders WHERE id = 2", "UPDATE orders SET cups = 77 WHERE id = 1"
    )
    planted = [
        {"difference": how, "key": f'{{"id":{id_}}}'} for how, id_ in [("missing", 3), ("extra", 2), ("changed", 1)]
    ]

    def write() -> None:
        updated, deleted, inserted = (random.randrange(QUIET_IDS, ROWS) for _ in range(3))
        database.sql(
            f"UPDATE orders SET cups = cups + 1 WHERE id BETWEEN {updated} AND {updated + 50}",
            f"DELETE FROM orders WHERE id BETWEEN {deleted} AND {deleted + 5}",
            f"{insertion(inserted, inserted + 500)} ON CONFLICT DO NOTHING",
        )
        time.sleep(0.05)

    with repeating(write):
        for _ in range(10):
            check = verify(capture)
            # One finding is the topic's, and the other its Iceberg table's.
            assert [finding["rows"] for finding in check["findings"]] == [planted, planted], check
            print(f"found the three faults and no others, while {check['changing']} rows changed")
        capture.command("--repair", "--execute")
        assert not verify(capture)["findings"]
    print("after the repair, the check finds nothing")


def repair_after_lost_slot(capture: Capture) -> None:
    database, node = capture.database, capture.node
    capture.command("--pause")
    until("the slot is free", lambda: database.sql("SELECT bool_or(active) FROM pg_replication_slots") == "f")
    database.sql(f"SELECT pg_drop_replication_slot('{database.slot}')")
    database.sql("DELETE FROM orders WHERE id % 100 = 0", "UPDATE orders SET cups = -1 WHERE id % 100 = 1")

    capture.command("--repair", "--execute")
    capture.command("--resume")
    until("the repair is under way", lambda: capture.report()["records"] > ROWS / 10, PATIENCE)
    assert capture.report()["phase"] == "snapshot"
    node.kill()
    node.start(node.port())
    assert not verify(capture)["findings"]

    sums = "count(*) AS rows, sum(id)::bigint AS ids, sum(id::bigint * cups)::bigint AS cups"
    in_lake = node.readers.sql(f"SELECT {sums} FROM lake.kafka.{capture.name}_public_orders")
    assert in_lake == database.server.rows(f"SELECT {sums} FROM orders", database.name)
    print("after a lost slot and a repair that was killed, the topic and the table equal the database")


def checks(folder: Path, server: Postgres) -> None:
    for rows in ROWS // 10, ROWS:
        (folder / str(rows)).mkdir()
        with running_dev(folder / str(rows), "iceberg.commit.interval.ms=2000") as node:
            capture = Capture(node, new_database(server, f"checks{rows}", rows))
            capture.create("--iceberg", "--set=topic.creation.default.partitions=3", UNLIMITED, BY_HAND)
            measure_check(capture, rows)
            if rows == ROWS:
                find_planted_faults(capture)
                repair_after_lost_slot(capture)
            capture.remove()
