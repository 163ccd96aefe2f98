"""Debezium sends a snapshot and the changes of a table of PostgreSQL exactly once, though its worker is killed."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from drills.ecosystem.connect import Workers
from drills.ecosystem.site import Output, Site
from support.node import Process, free_ports, until

ARTIFACT = "io.debezium:debezium-connector-postgres:3.7.1.Final"
TOPIC = "shop.public.orders"
ROWS = 600


class Postgres(Process):
    """A server of the drill's own."""

    def __init__(self, site: Site) -> None:
        initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
        assert initdb, "this drill needs the server of PostgreSQL"
        self.programs, [self.port] = Path(initdb).resolve().parent, free_ports(1)
        data = site.stack.enter_context(tempfile.TemporaryDirectory())
        owner: dict[str, Any] = {"cwd": data}
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            shutil.chown(data, "nobody")
            owner["user"] = "nobody"
        subprocess.check_output([initdb, "--auth=trust", "--username=postgres", "--no-sync", data], **owner)
        options = ["-D", data, "-k", data, "-h", "127.0.0.1", "-p", str(self.port), "--wal_level=logical"]
        self.spawn([f"{self.programs}/postgres", *options], f"{site.directory}/postgres.log", **owner)
        site.stack.callback(self.process.wait)
        site.stack.callback(self.process.send_signal, signal.SIGQUIT)
        until("PostgreSQL serves", lambda: subprocess.call(self.client("pg_isready")) == 0)

    def client(self, name: str) -> list[str]:
        return [f"{self.programs}/{name}", "--quiet", "--host=127.0.0.1", f"--port={self.port}", "--username=postgres"]

    def run(self, *statements: str) -> None:
        """Runs each statement in a transaction of its own."""
        subprocess.run(
            [*self.client("psql"), "--set=ON_ERROR_STOP=1"], input=";".join(statements), text=True, check=True
        )


def drill(site: Site) -> int:
    database, rows = Postgres(site), range(ROWS)
    database.run("create table orders (id int primary key, amount int)")
    database.run(*(f"insert into orders values ({row}, 1)" for row in rows))
    site.make(TOPIC)
    workers, output = Workers(site, ARTIFACT), Output(site, TOPIC)
    connector = {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": "127.0.0.1",
        "database.port": database.port,
        "database.user": "postgres",
        "database.dbname": "postgres",
        "plugin.name": "pgoutput",
        "topic.prefix": "shop",
        "max.batch.size": 20,
        "exactly.once.support": "required",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "value.converter.schemas.enable": False,
    }
    first = workers.start(orders=connector)
    output.read(ROWS, first, workers.restart_after_early_commit)
    database.run(*(f"update orders set amount = 2 where id = {row}" for row in rows))
    output.read(ROWS + 100, first, workers.restart_after_early_commit)
    first.kill()
    second = workers.start()
    database.run(*(f"delete from orders where id = {row}" for row in rows))
    output.read(2 * ROWS + 100, second, workers.restart_after_early_commit)
    site.crash_broker()
    database.run(*(f"insert into orders values ({row}, 3)" for row in rows))
    output.read(5 * ROWS, second, workers.restart_after_early_commit)
    assert len(output.found) == ROWS
    for key, values in output.found.items():
        events = [json.loads(value or "{}") for value in values]
        found = [(event.get("op"), (event.get("after") or {}).get("amount")) for event in events]
        # A tombstone follows the deletion.
        assert found == [("r", 1), ("u", 2), ("d", None), (None, None), ("c", 3)], (key, found)
    return output.count
