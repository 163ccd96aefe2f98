"""A node with an Iceberg table, and with a deleted topic whose group's offset is only in `__consumer_offsets`.

`storage recover` has marked its logs as abandoned.
"""

import json
import shutil
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from drills.undo_drill import commit, committed, delete, run, undo
from support.node import until
from support.nodes import Nodes, combined
from support.released_data import CENTURY_MS, INT_MAX
from support.tiered_cluster import Brokers, Topic, replicated, values
from support.web import tool

ARCHIVE = "tables.tar.xz"
PARTS = ["1/data", "lake"]
SETTINGS = {
    **replicated(1),
    "offsets.topic.num.partitions": 1,
    "offsets.retention.minutes": INT_MAX,
    "log.retention.ms": -1,
    "log.cleaner.delete.retention.ms": CENTURY_MS,
    "undo.window.ms": CENTURY_MS,
    # A table has absolute addresses, and this one is the same on each machine.
    "iceberg.location": "/proc/self/cwd/lake",
    "iceberg.commit.interval.ms": 100,
}


class Site(Nodes, Brokers):
    def rows(self) -> dict[str, int | None]:
        """The rows of each table whose writer has caught up."""
        listed = json.loads(tool("tables", "-b", self.address, "--json").stdout or "[]")
        return {it["name"]: it["writer"]["rows"] for it in listed if it["writer"] and it["writer"]["lag"] == 0}


@contextmanager
def running(folder: Path) -> Iterator[Site]:
    (folder / "lake").mkdir(parents=True, exist_ok=True)
    site = Site(folder, combined(1), SETTINGS)
    server = site.servers[1]
    server.cwd = folder
    server.configure()
    if not server.data.exists():
        server.format()
    try:
        yield site.start()
        site.stop()
    finally:
        site.end()


def write(folder: Path) -> None:
    with running(folder) as site:
        run(site, "topics", "--create", "--topic", "orders", "--config", "iceberg.mode=bytes")
        Topic(site, "orders").produce(0, 3)
        until("the table has its rows", lambda: site.rows() == {"kafka.orders": 3})
        run(site, "topics", "--create", "--topic", "deleted")
        commit(deleted := Topic(site, "deleted").produce(0, 3), "billing", 2)
        delete(deleted)
        assert "billing" in undo(site, "deleted")
    # Only a recovery that gives a change up marks the logs.
    copy = shutil.copytree(folder / "1/data", folder / "copy")
    with running(folder) as site:
        Topic(site, "orders").alter({"max.message.bytes": 100_000})
    for note in folder.glob("1/data/__consumer_offsets-0/undo.*"):
        shutil.rmtree(note)
    recovered = tool("storage", "recover", "-c", site.servers[1].file, "--from", copy, "--replace", "--execute")
    assert (folder / "1/data/orders-0/abandoned").exists(), recovered


def check(release: Path, folder: Path) -> None:
    with tarfile.open(release / ARCHIVE) as packed:
        packed.extractall(folder, filter="data")
    with running(folder) as site:
        assert Topic(site, "orders").produce(3, 5).read() == values(0, 5)
        assert not (folder / "1/data/orders-0/abandoned").exists(), "the only replica takes its mark back"
        until("the same table goes on", lambda: site.rows() == {"kafka.orders": 5})
        undo(site, "deleted", "--execute")
        assert Topic(site, "deleted").read() == values(0, 3)
        assert committed(Topic(site, "deleted"), "billing") == [2]
