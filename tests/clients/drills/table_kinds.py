"""Tables of last values, erasures, and the readers of each kind of table. See scripts/drill tables."""

import importlib
import json
import random
import re
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, chdir
from datetime import date
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any

from drills.ecosystem.connect import Workers
from drills.ecosystem.debezium import ARTIFACT, TOPIC, start_database
from drills.ecosystem.site import Site
from drills.tables import start_spark
from support import TOP
from support.dev_lake import Dev
from support.lake import Readers, status
from support.node import binary, until
from support.web import Web, tool

KEYS = 10_000_000


def start(folder: Path, stack: ExitStack, *settings: str) -> Dev:
    node = Dev(str(folder / "data"), "iceberg.commit.interval.ms=200", *settings).start()
    stack.callback(node.end)
    return node


def until_current(address: str, table: str) -> None:
    now = time.time() * 1000
    while (writer := status(address, table).get("writer") or {}).get("currentAt", 0) < now or writer["lag"] != 0:
        assert time.time() - now / 1000 < 1800, writer
        time.sleep(0.5)


def text(value: object) -> str:
    return value.decode() if isinstance(value, bytes) else str(value)


def readers(folder: Path, stack: ExitStack) -> None:
    chdb, polars = map(importlib.import_module, ("chdb", "polars"))
    stack.enter_context(chdir(folder))
    node = start(folder, stack)
    spark = start_spark(folder, stack, lake=node.readers.uri)
    fields: dict[str, Any] = {
        "id": "long",
        "share": "double",
        "day": {"type": "int", "connect.name": "io.debezium.time.Date"},
    }
    fields["price"] = {"type": "bytes", "logicalType": "decimal", "precision": 64, "scale": 2}

    def check(name: str, wanted: list[Any], columns: str = ", ".join(fields)) -> None:
        query, table = f"SELECT {columns} FROM", node.readers.table(name)
        local = f"icebergLocal('{node.folder(name)}', SETTINGS iceberg_use_version_hint = 1)"
        found = {
            "DuckDB": node.readers.sql(f"{query} lake.kafka.{name} WHERE _written > TIMESTAMPTZ '2020-01-01'"),
            "pyiceberg": table.scan("_written > '2020-01-01T00:00:00+00:00'").to_arrow().to_pylist(),
            "Polars": polars.scan_iceberg(table).collect().to_dicts(),
            "ClickHouse": json.loads(chdb.query(f"{query} {local} WHERE _written > '2020-01-01'", "JSON").bytes())[
                "data"
            ],
            "Spark": spark(f"{query} lake.kafka.{name} WHERE _written > '2020-01-01'"),
        }
        for reader, rows in found.items():
            texts = [sorted([text(row[it]) for it in wanted[0]] for row in its) for its in (rows, wanted)]
            assert texts[0] == texts[1], (name, reader, texts)
        print(f"{name}: {', '.join(found)} find the same {len(wanted)} rows", flush=True)

    for name, mode in ("of_bytes", "bytes"), ("of_json", "schema"):
        node.web.create(name, configs={"iceberg.mode": mode})
        node.put(name, b"[1]", b"[2]")
        until_current(node.address, name)
        check(name, [{"value": "[1]"}, {"value": "[2]"}], "CAST(value AS VARCHAR(9)) AS value")
    (values := folder / "values").write_text("7\n")
    for mode in "schema", "last":
        node.web.create(name := f"of_{mode}", configs={"iceberg.mode": mode})
        wanted: list[Any] = []
        for turn in range(10):
            for id_ in [*range(turn * 8, turn * 8 + 9), turn * 8 + 2]:
                row = {"id": id_, "share": turn + 0.5, "day": turn, "price": Decimal("19.99") + id_}
                node.producer.produce(name, node.avro(name, fields, **row), str(id_))
                wanted = [it for it in wanted if mode != "last" or it["id"] != id_] + [
                    row | {"day": date(1970, 1, 1 + turn)}
                ]
            node.put(name)
            until_current(node.address, name)
        check(name, wanted)
        assert "Erased 1 row" in node.tables(f"--erase=kafka.{name}", "--column=id", f"--values={values}", "--execute")
        check(name, [it for it in wanted if it["id"] != 7])


def debezium(folder: Path, stack: ExitStack) -> None:
    site, name = Site(folder, 3, stack), TOPIC.replace(".", "_")
    for node in site.brokers:
        node.settings |= {"iceberg.location": folder / "lake", "iceberg.commit.interval.ms": 500}
    web = Web(site.open_http("schema.registry.listener")[1])
    stack.callback(site.end)
    site.format().start().make(TOPIC)
    tool(
        "configs", "-b", site.address, "--alter", "--topic", TOPIC, "--add-config=iceberg.mode=last"
    ).check_returncode()
    database = start_database(site)
    columns = {
        "id": "int primary key",
        "phone": "text",
        "email": "text",
        "born": "date",
        "price": "numeric(12, 2)",
        "rate": "numeric",
        "made": "timestamp",
        "paid": "timestamptz",
    }
    database.sql(f"create table orders ({', '.join(map(' '.join, columns.items()))})")

    def insert(first: int) -> None:
        # Debezium drops the trailing zeros of a number without a fixed scale.
        row = "n, n || '@example.org', date '1960-01-01' + n * 9, n * -1.01, trim_scale(n / 7.0), "
        row += "clock_timestamp(), now()"
        rows = f"select {row} from generate_series({first}, {first + 299}) n"
        database.sql(f"insert into orders (id, email, born, price, rate, made, paid) {rows}")

    def is_equal() -> bool:
        workers.restart_after_early_commit()
        query = f"set timezone = 'UTC'; select concat_ws('|', {', '.join(columns)}) as line from %s order by id"
        theirs = database.sql(query % "orders")
        until_current(site.address, name)
        lake = Readers(f"{web.url}/iceberg")
        differences = set(columns) - set(lake.table(name).schema().column_names)
        ours = [] if differences else [it["line"] for it in lake.sql(query % f"lake.kafka.{name}")]
        print("differences:", sorted(differences or set(ours) ^ set(theirs.splitlines()))[:2], flush=True)
        return ours == theirs.splitlines()

    insert(0)
    connector = {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "topic.prefix": "shop",
        "exactly.once.support": "required",
    }
    connector |= {
        "database.hostname": "127.0.0.1",
        "database.port": str(database.port),
        "database.user": "postgres",
        "database.dbname": "postgres",
    }
    connector |= dict.fromkeys(["key.converter", "value.converter"], "org.apache.kafka.connect.json.JsonConverter")
    (workers := Workers(site, ARTIFACT)).start(orders=connector)
    until("the snapshot is in the table", is_equal, 300)
    changes = [
        "update orders set phone = id, id = id + 9000 where id % 4 = 0",
        "alter table orders drop phone",
        "alter table orders add due date; update orders set due = born + 1 where id % 2 = 0",
    ]
    for turn, change in enumerate(changes, 1):
        database.sql(change, f"update orders set price = price + 0.01 where id % 3 = {turn % 3}")
        site.servers[status(site.address, name)["broker"]].kill()
        insert(300 * turn)
        database.sql(f"delete from orders where id % 10 = {turn}")
        site.start()
        columns = {it: "" for it in [*columns, *["due"] * (turn == 3)] if it != "phone" or turn < 2}
        until("the table equals the database's", is_equal, 300)
        print(f"{change}, and a killed writer: {status(site.address, name)['writer']['rows']} equal rows", flush=True)
    print(Readers(f"{web.url}/iceberg").table(name).schema().select(*columns))
    tool("tables", "-b", site.address).check_returncode()


def recipe(folder: Path, stack: ExitStack) -> None:
    """Runs the SQL and the connector of the manual, through the changes that make a copy go wrong by default."""
    page = (TOP / "docs/lake/database-copies.md").read_text()
    blocks = dict(re.findall(r"```(sql|json)\n(.*?)```", page, re.DOTALL))
    site, name = Site(folder, 1, stack), TOPIC.replace(".", "_")
    site.servers[1].settings |= {"iceberg.location": folder / "lake", "iceberg.commit.interval.ms": 500}
    lake = f"{Web(site.open_http('schema.registry.listener')[1]).url}/iceberg"
    stack.callback(site.end)
    site.format().start()

    database = start_database(site)
    database.sql("create table orders (id int primary key, state text default 'new', share float8, notes text)")
    # PostgreSQL keeps a text of this size, which does not compress, apart from its row.
    large = "(select string_agg(md5(random()::text), '') from generate_series(1, 400))"

    def insert(first: int) -> str:
        return f"insert into orders select n, 'paid', 0.5, {large} from generate_series({first}, {first + 29}) n"

    def is_equal() -> bool:
        query = "select concat_ws('|', id, state, cast(share = 'NaN' as int), md5(notes)) as line from %s order by id"
        theirs = database.sql(query % "orders")
        if not (status(site.address, name).get("writer") or {}).get("rows"):
            return False
        return [it["line"] for it in Readers(lake).sql(query % f"lake.kafka.{name}")] == theirs.splitlines()

    database.sql(insert(0), blocks["sql"])
    Workers(site, ARTIFACT).start(orders=json.loads(blocks["json"]) | {"database.port": database.port})
    until("the snapshot is in the table", is_equal, 300)
    for change in (
        "update orders set state = null, share = 'NaN' where id % 2 = 0; delete from orders where id % 5 = 0",
        f"begin; {insert(100)}; truncate orders; {insert(20)}; commit",
        "alter table orders alter id type bigint; update orders set state = 'sent'; delete from orders where id < 30",
    ):
        # Only the widened key, which comes last, is a cause for a report.
        tool("tables", "-b", site.address).check_returncode()
        database.sql(change)
        until("the table equals the database's", is_equal, 300)
        print(f"equal after: {change.replace(large, '...')}", flush=True)
    print(tool("tables", "-b", site.address, "--dismiss", f"kafka.{name}", "--execute").stdout)
    until("the report has ended", lambda: tool("tables", "-b", site.address).returncode == 0)


def erasure(folder: Path, stack: ExitStack) -> None:
    node = start(folder, stack)
    node.web.create("people", configs={"iceberg.mode": "schema"})
    records = [node.avro("people", {"email": "string"}, email=f"person{it}@example.org") for it in range(100)]
    for _ in range(7):
        node.put("people", *records * 100)
        until_current(node.address, "people")
    (values := folder / "values").write_text("person0@example.org\n")
    erase = ["--erase=kafka.people", "--column=email", f"--values={values}", "--execute"]
    hint = node.folder("people") / "metadata/version-hint.text"
    before = hint.read_text()
    with subprocess.Popen([binary(), "tables", "-b", node.address, *erase]) as command:
        while hint.read_text() == before:
            assert command.poll() is None
        node.kill()
        command.kill()
    node = start(folder, stack)
    assert 69_300 < (count := len(node.readers.rows("people"))) < 70_000, "the node must be killed half-way"
    print(f"killed at {count} rows.", node.tables(*erase))
    assert [row["_kafka"]["offset"] for row in node.readers.rows("people")] == [it for it in range(70_000) if it % 100]
    assert "person1@" in (left := node.unpacked("people")) and "person0@" not in left


def updates(folder: Path, stack: ExitStack) -> None:
    """Each round has the updates of one minute at 20,000 a second, which is one interval of commits."""
    node, chance = start(folder, stack, "iceberg.snapshot.retention.ms=3600000"), random.Random(1)
    node.web.create("accounts", 4)
    prefix = node.avro("accounts", {"note": "string"}, note="x" * 60)[:-60]
    set_mode = partial(tool, "configs", "-b", node.address, "--alter", "--topic=accounts", "--add-config")

    def load(keys: Any) -> float:
        """Returns the node's CPU for them."""
        set_mode("iceberg.mode=off")
        for count, key in enumerate(keys):
            node.producer.produce("accounts", prefix + chance.randbytes(30).hex().encode(), b"%08d" % key)
            assert count % 50_000 or node.producer.flush(60) == 0
        node.put("accounts")
        cpu = node.cpu_seconds()
        set_mode("iceberg.mode=last")
        for _ in range(2):
            until_current(node.address, "accounts")
        return node.cpu_seconds() - cpu

    def written() -> int:
        return sum(file.stat().st_size for file in node.folder("accounts").rglob("*"))

    print(f"{KEYS} keys: {load(range(KEYS)):.0f} s of the node's CPU", flush=True)
    before, seconds = written(), [load(chance.choices(range(KEYS), k=1_200_000)) for _ in range(5)]
    count = 1_200_000 * len(seconds)
    print(f"{count / sum(seconds):.0f} updates for a second of CPU; the slowest round took {max(seconds):.0f} s")
    print(f"{(written() - before) / count / (len(prefix) + 68):.1f} bytes written for a byte of keys and values")
    print(*re.findall(r"VmHWM.*", Path(f"/proc/{node.process.pid}/status").read_text()))
    counts = "SELECT count(*) AS rows, count(DISTINCT _kafka.key) AS keys FROM lake.kafka.accounts"
    assert node.readers.sql(counts) == [{"rows": KEYS, "keys": KEYS}]


if __name__ == "__main__":
    drills = {it.__name__: it for it in (readers, debezium, recipe, erasure, updates)}
    with tempfile.TemporaryDirectory() as directory, ExitStack() as all_ends:
        drills[sys.argv[1]](Path(directory), all_ends)
