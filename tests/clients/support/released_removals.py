"""Two logs with the file `offsets.deleted`: compaction has removed a tombstone of one, and the other lacks segments.

A node that cannot read the file starts all the same, and assumes that any tombstone is gone and no segment is missing.
No request shows the difference on a single node, so the check reads the node's log and the file.
"""

from pathlib import Path

from support.node import stored_records, until
from support.released_site import DATA, Site, running, unpack
from support.replicas import HASTY, put
from support.tiered_cluster import EARLIEST, LATEST, values

ARCHIVE = "removals.tar.xz"
PARTS = [DATA]
SETTINGS = {"log.cleaner.backoff.ms": 50, "log.initial.task.delay.ms": 0}
# Compaction takes only segments that are synced, and by default it would wait some seconds for that.
PRICES = HASTY | {"flush.messages": 1}
MISSING = "the oldest records are missing"


def complete_from(folder: Path) -> int:
    """The offset from which on the compacted log has all its tombstones: the file's first number after its version."""
    return int((folder / DATA / "prices-0/offsets.deleted").read_text().split()[1])


def losses(site: Site) -> list[str]:
    """The lines about missing records in the node's log."""
    return [line for line in site.node.log().splitlines() if MISSING in line]


def remove_a_key(site: Site, key: str) -> int:
    """Writes and deletes a key, and waits until compaction has removed its tombstone, whose offset it returns."""
    prices, producer = site.topic("prices"), site.producer()

    def is_gone() -> bool:
        stored = stored_records(site.node.data / "prices-0")
        # Compaction runs only for new records, so it gets some whenever it has caught up.
        if stored.count(b"tick") <= 2:
            put(prices, producer, "clock", "tick")
        return key.encode() not in stored

    put(prices, producer, key, "1")
    tombstone = prices.offset(LATEST)
    put(prices, producer, key, None)
    until("the tombstone is gone", is_gone)
    return tombstone


def write(folder: Path) -> None:
    with running(folder, SETTINGS) as site:
        prices = site.create_topic("prices", PRICES)
        put(prices, site.producer(), "kept", "kept")
        tombstone = remove_a_key(site, "deleted-by-the-release")
        put(prices, site.producer(), "clock", "tick")
        end = prices.offset(LATEST)
        # Each segment has two records.
        site.create_topic("clicks", {"segment.ms": 1500}).produce(0, 6)
    # Without the file, a node would assume the end.
    assert tombstone < complete_from(folder) < end
    for file in folder.glob(f"{DATA}/clicks-0/{0:020}.*"):
        file.unlink()
    # The node finds the loss by the leader epochs, which it then rewrites. From here on only the file tells of it.
    with running(folder, SETTINGS) as site:
        assert site.topic("clicks").offset(EARLIEST) == 2 and losses(site)


def check(release: Path, folder: Path) -> None:
    unpack(release / ARCHIVE, folder)
    recorded = complete_from(folder)
    with running(folder, SETTINGS) as site:
        assert b"kept" in site.topic("prices").read()
        assert complete_from(folder) == recorded
        assert remove_a_key(site, "deleted-after-the-upgrade") < complete_from(folder)
        clicks = site.topic("clicks")
        assert clicks.read() == values(2, 6)
        [loss] = losses(site)
        assert "partition=clicks-0 from=0 start=2" in loss
        # The operator accepts the loss, as docs/recovery.md says.
        clicks.delete_records(2)
    with running(folder, SETTINGS) as site:
        assert site.topic("clicks").read() == values(2, 6)
        assert losses(site) == [loss], "the second start must report nothing"
