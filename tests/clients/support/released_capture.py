"""A capture of PostgreSQL, with its position, its topic in Avro, and its Iceberg table.

The archive has only the node. A database would be too large, and would open only with one version of PostgreSQL. So the
check builds a twin of the database: it has the same identity and history, and a log that reaches beyond the position.
The twin's slot would send the whole history again, so only a capture that has read its position writes nothing twice.
"""

import json
import subprocess
import sys
from contextlib import chdir
from pathlib import Path
from typing import Any

from support.captures import AVRO_PREFIX_BYTES, Database, Decoder, Record, committed_records, run
from support.lake import Readers
from support.node import until
from support.postgres import Postgres
from support.released_cluster import await_answers
from support.released_data import CENTURY_MS
from support.released_last_values import SETTINGS as TABLE_SETTINGS
from support.released_offers import Offers, fields_in, lacking, lines_of, offers_of, read_lines
from support.released_site import DATA, Site, running, unpack

ARCHIVE = "capture.tar.xz"
# The fields of the JSON that the release has printed for `COMMANDS`.
REPORTS = "reports.txt"
PARTS = [DATA, "lake", REPORTS]
SETTINGS = {
    **TABLE_SETTINGS,
    # The check compares all records of the topic, however old the archive is.
    "log.cleaner.min.compaction.lag.ms": CENTURY_MS,
}
NAME = "shop"
COMMANDS = [f"captures --capture {NAME} --verify", "captures", f"why capture {NAME}"]

# What PostgreSQL calls the system identifier. A capture refuses a database with another one.
SYSTEM_ID = 7_000_000_000_000_000_001
# The release's position lies between these two places in the database's log.
LOG_START, LOG_END = "0/3000000", "0/5000000"

HISTORY = [
    "UPDATE orders SET cups = 3 WHERE id = 1",
    "DELETE FROM orders WHERE id = 2",
    "INSERT INTO orders VALUES (3, 'cocoa', 1), (4, 'milk', 1)",
]
# The `op` and the id of the records: first of the snapshot, and then of the history.
WRITTEN = [("r", 1), ("r", 2), ("u", 1), ("d", 2), ("tombstone", 2), ("c", 3), ("c", 4)]
# Changes and deletes rows that the release has written, and brings the deleted one back.
AFTER_UPGRADE = [
    "UPDATE orders SET item = 'green tea' WHERE id = 1",
    "DELETE FROM orders WHERE id = 3",
    "INSERT INTO orders VALUES (2, 'espresso', 2)",
]
WRITTEN_AFTER_UPGRADE = [("u", 1), ("d", 3), ("tombstone", 3), ("c", 2)]


class Twin(Postgres):
    """A server whose identity is the same on each machine."""

    def create(self) -> None:
        super().create()

        # The control file begins with the identifier. pg_resetwal corrects its checksum, and begins a log that fits.
        with (self.data / "global/pg_control").open("r+b") as control:
            control.write(SYSTEM_ID.to_bytes(8, sys.byteorder))
        reset = [f"{self.programs}/pg_resetwal", "--force", str(self.data)]
        subprocess.check_output(reset, cwd=self.data, user=self.user, stderr=subprocess.STDOUT)

    def has_log_up_to(self, place: str) -> bool:
        return self.sql(f"SELECT pg_current_wal_lsn() >= '{place}'") == "t"

    def extend_log_to(self, place: str) -> None:
        """Changes no row, and uses up no id of an object."""
        while not self.has_log_up_to(place):
            # PostgreSQL begins a new file of the log only if the present one has something.
            self.sql("SELECT pg_logical_emit_message(false, 'filler', '')", "SELECT pg_switch_wal()")


def prepared_database(server: Twin) -> Database:
    """The capture knows a table by its id. A new server gives out the same ids, in the order of the statements."""
    database = Database(server, NAME)
    database.prepare()
    return database


def settings_for(server: Twin) -> dict[str, Any]:
    """The stored capture names the port of the release's database. Another server may have that by now."""
    return SETTINGS | {"capture.allowed.hosts": f"127.0.0.1:{server.port}"}


def expect(site: Site, database: Database, operations: list[tuple[str, int]]) -> None:
    """The topic must get just these `operations`, and the Iceberg table the rows of the database."""

    def stored_records() -> list[Record]:
        return committed_records(site.address, database.topic())

    until(f"the topic has {len(operations)} records", lambda: len(stored_records()) >= len(operations))
    stored, decode = stored_records(), Decoder(site.registry).decode
    found = [(decode(value)["op"] if value else "tombstone", decode(key)["id"]) for key, value in stored]
    assert found == operations
    # Compaction compares the bytes of keys, so a key with another schema would leave the row's old record.
    assert len({key[:AVRO_PREFIX_BYTES] for key, _ in stored}) == 1

    table, wanted, readers = f"{NAME}_public_orders", database.rows(), Readers(f"{site.registry.url}/iceberg")
    readers.until_table(table, 1)

    def has_rows() -> bool:
        # The addresses of the files are relative to the working directory.
        with chdir(site.directory):
            rows = [{column: row[column] for column in wanted[0]} for row in readers.rows(table)]
        return sorted(rows, key=lambda row: row["id"]) == wanted

    until(f"the table {table} has {wanted}", has_rows)


def reports(site: Site) -> Offers:
    """Each command must succeed, so the check has found no difference, and the capture needs no attention."""
    printed = {command: site.operator.run(f"{command} --json") for command in COMMANDS}
    return {f"{command} --json": fields_in(json.loads(text), 2) for command, text in printed.items()}


def write(folder: Path) -> None:
    (folder / "lake").mkdir(parents=True)
    with Twin(folder / "postgres.log") as server, running(folder, settings_for(server)) as site:
        await_answers(site.registry)
        database = prepared_database(server)
        server.extend_log_to(LOG_START)

        run(site.address, *database.creation("--iceberg"))
        expect(site, database, WRITTEN[:2])
        database.sql(*HISTORY)
        expect(site, database, WRITTEN)
        (folder / REPORTS).write_text("\n".join(lines_of(reports(site))))
        assert not server.has_log_up_to(LOG_END)


def check(release: Path, folder: Path) -> None:
    unpack(release / ARCHIVE, folder)
    with Twin(folder / "postgres.log") as server, running(folder, settings_for(server)) as site:
        await_answers(site.registry)
        database = prepared_database(server)
        database.sql(f"SELECT pg_create_logical_replication_slot('{database.slot}', 'pgoutput')", *HISTORY)
        assert not server.has_log_up_to(LOG_START)
        server.extend_log_to(LOG_END)
        expect(site, database, WRITTEN)

        database.sql(*AFTER_UPGRADE)
        new_port = ["--set", f"database.port={server.port}", "--password-file", "-"]
        run(site.address, "captures", "--capture", NAME, "--alter", *new_port)
        expect(site, database, WRITTEN + WRITTEN_AFTER_UPGRADE)
        assert not lacking(offers_of(read_lines(folder / REPORTS)), reports(site))
