"""A node's `.history`, and beside it the events that the release has told from it."""

import json
from contextlib import closing
from pathlib import Path
from typing import Any

from support.released_site import DATA, Site, running, unpack

ARCHIVE = "history.tar.xz"
TOLD = "events.json"
PARTS = [DATA, TOLD]
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
# Without this, the command tells only the last day.
EVER = "--since 2020-01-01T00:00"
KINDS = {"topic", "setting", "access", "data", "node", "controller", "leader", "rebalance"}

Event = dict[str, Any]


def write(folder: Path) -> None:
    with running(folder, SETTINGS) as site:
        orders = site.create_topic("orders", {"max.message.bytes": 100_000}).produce(0, 3)
        orders.alter({"max.message.bytes": 200_000})
        orders.delete_records(1)
        site.operator.run("acls --add --allow-principal User:alice --operation Read --topic orders")
        with closing(site.consumer(group_id="billing", auto_offset_reset="earliest")) as consumer:
            consumer.subscribe(["orders"])
            assert consumer.poll(60).error() is None
        site.operator.until_told("group billing: .* left")
    # A second run, so that the file has a clean end in its middle, and the stop is among the told events.
    with running(folder, SETTINGS) as site:
        site.operator.run("topics --alter --topic orders --partitions 2")
        site.operator.until_told("to 2")
        events = site.operator.events(EVER)
    assert {event["kind"] for event in events} >= KINDS, events
    (folder / TOLD).write_text(json.dumps(events, indent=1))


def expect(site: Site, earlier: list[Event]) -> list[Event]:
    """All events, among which the earlier ones must be, in order. They may have other words, and further fields."""
    events = site.operator.events(EVER)
    ids = [event["id"] for event in earlier]
    kept = [event for event in events if event["id"] in ids]
    assert [event["id"] for event in kept] == ids
    for old, new in zip(earlier, kept):
        assert new["text"] and new | old == new | {"text": old["text"]}, f"{old} is told as {new}"
    assert not [event for event in events if event["kind"] == "gap"]
    assert not (site.node.data / ".history.unreadable").exists()
    return events


def check(release: Path, folder: Path) -> None:
    unpack(release / ARCHIVE, folder)
    recorded = json.loads((folder / TOLD).read_text())
    assert {event["kind"] for event in recorded} >= KINDS
    with running(folder, SETTINGS) as site:
        site.topic("orders").alter({"max.message.bytes": 300_000})
        added = site.operator.until_told("300000", EVER)
        assert added["change"] == {"name": "max.message.bytes", "old": "200000", "new": "300000"}
        events = expect(site, recorded)
        assert events.index(added) >= len(recorded)
    # The file now has the lines of both programs.
    with running(folder, SETTINGS) as site:
        expect(site, [*recorded, added])
