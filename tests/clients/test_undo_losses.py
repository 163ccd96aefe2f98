"""What undo keeps goes only by a known rule, and the user is told. What cannot be read is kept, and reported."""

import base64
import json
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from drills.undo_drill import act, commit, committed, delete, run, running, undo
from support import released_tables
from support.gcs_server import crc32c
from support.node import until
from support.released_offers import RELEASES
from support.tiered_cluster import BROKER, EARLIEST, Brokers, Cluster, Topic, values
from support.web import tool

SMALL = {"segment.ms": 1500, "retention.ms": -1}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running(tmp_path_factory.mktemp("losses"), 2) as nodes:
        yield nodes


def shortened(nodes: Cluster, *replicas: list[int]) -> Topic:
    """A topic whose partitions have lost four of their six records by one act."""
    topic = nodes.create(*replicas, settings=SMALL)
    for partition in [topic.at(number).produce(0, 6) for number in range(len(replicas))]:
        partition.delete_records(4)
    return topic


def change_disk(nodes: Cluster, broker: int, topic: str, partition: int) -> None:
    name = f"{topic}-{partition}"
    target, source = sorted(nodes.log_dirs(broker), key=lambda it: (it / name).exists())
    moved = [{"path": str(target), "topics": [{"name": topic, "partitions": [partition]}]}]
    nodes.ask("AlterReplicaLogDirs", 2, {"dirs": moved}, broker)
    until("the replica has moved", lambda: not (source / name).exists())


def has_window(nodes: Cluster, window: int) -> bool:
    return bool(json.loads(undo(nodes, "--json"))["windowMs"] == window)


def status(nodes: Brokers) -> str:
    return tool("cluster", "status", "-b", nodes.address, "--json").stdout


def test_deleted_records_return_after_their_replicas_have_moved(nodes: Cluster) -> None:
    topic = shortened(nodes, [1], [2], [2], [2])
    deletion = act(nodes, topic.name, "16 records deleted")
    topic.at(1).move([1])
    change_disk(nodes, 2, topic.name, 2)
    topic.at(3).move([2, 1])
    topic.at(3).move([1])
    until("they have left", lambda: not list(nodes.directory.glob(f"2/*/{topic.name}-[13]")))

    for command in ["drain", "--replicas", "2"], ["rebalance", "--remove", "2", "--execute"]:
        refused = tool(*command, "-b", nodes.address)
        assert refused.returncode == 1 and deletion in refused.stderr and "--accept-harm" in refused.stderr
    accepted = tool("drain", "-b", nodes.address, "--replicas", "--accept-harm", "--dry-run", "2")
    assert "would move" in accepted.stdout, accepted.stderr

    assert "Warning" not in undo(nodes, deletion, "--execute")
    restored = Topic(nodes, f"{topic.name}-restored")
    assert [restored.at(number).read()[:4] for number in range(4)] == [values(0, 4)] * 4
    undo(nodes, "--purge", "--topic", topic.name, "--execute")
    assert not list(nodes.directory.glob(f"*/*/{topic.name}-?.*-delete"))


def test_the_share_of_one_replica_does_not_pass_for_all_that_a_retention_has_taken(nodes: Cluster) -> None:
    topic = nodes.create([1], settings=SMALL).produce(0, 6)
    topic.alter({"retention.bytes": 0})
    topic.until_offset(EARLIEST, 6)
    topic.move([2])
    topic.produce(6, 8).until_offset(EARLIEST, 8)
    assert "will lack the offsets 6 to 7" in undo(nodes, topic.name, "--execute", code=1)
    undo(nodes, topic.name, "--execute", "--force")
    assert Topic(nodes, f"{topic.name}-restored").read()[:6] == values(0, 6)


def test_a_reset_is_taken_back_after_its_coordinator_has_changed_disks(nodes: Cluster) -> None:
    commit(topic := nodes.create([1], settings=SMALL).produce(0, 6), "billing", 5)
    run(nodes, "consumer-groups", "--reset-offsets", "--group", "billing", "--all-topics", "--to-offset=1", "--execute")
    reset = act(nodes, "billing", "reset")
    change_disk(nodes, Topic(nodes, "__consumer_offsets").state()["leader_id"], "__consumer_offsets", 0)
    undo(nodes, reset, "--execute")
    assert committed(topic, "billing") == [5]


def test_only_a_replica_that_has_lost_its_directory_or_its_note_stops_a_plan(nodes: Cluster) -> None:
    wiped, damaged, spared = (shortened(nodes, [1, 2], [2, 1]) for _ in range(3))
    spared.delete_records(5)
    nodes.servers[2].stop()
    shutil.rmtree(nodes.segments(wiped.at(1), 2)[0].parent)
    [note] = nodes.directory.glob(f"2/*/{damaged.name}-1/undo.*/undo")
    note.write_text(note.read_text().replace('"end":4', '"end":0'))
    nodes.servers[2].start()
    until("it is in sync", lambda: all(len(it.at(1).state()["isr_nodes"]) == 2 for it in (wiped, damaged, spared)))
    for topic in wiped, damaged:
        assert f"{topic.name}-restored-1 may lack records" in undo(nodes, topic.name, "--execute", code=1)
    assert str(note.parent) in status(nodes)
    assert "Warning" not in undo(nodes, act(nodes, spared.name, ": 1 record deleted"))


def test_a_plan_knows_of_a_time_without_a_window(tmp_path: Path) -> None:
    with running(tmp_path, 1) as nodes:
        topic = nodes.create([1], settings=SMALL)
        topic.alter({"retention.bytes": 0})
        for first, window in enumerate([0, 3_600_000]):
            assert nodes.alter(BROKER, "", {"undo.window.ms": window}) == 0
            until("the broker has the window", partial(has_window, nodes, window))
            topic.produce(first, first + 1).until_offset(EARLIEST, first + 1)
        assert "-restored-0 may lack records" in undo(nodes, topic.name, "--execute", code=1)


def test_a_log_with_an_unreadable_note_stays_until_it_is_repaired_or_purged(tmp_path: Path) -> None:
    changes = [("{", "z"), ('"Topic"', '"Later"'), ('"since":1', '"since": ')]
    with running(tmp_path, 1) as nodes:
        topics = [nodes.create([1], settings=SMALL).produce(0, 2) for _ in changes]
        for topic in topics:
            delete(topic)
            undo(nodes, topic.name)
        nodes.stop()
        notes = [next(tmp_path.glob(f"1/*/{topic.name}-0.*/undo")) for topic in topics]
        intact = notes[0].read_text()
        damaged = {note: note.read_text().replace(*change) for note, change in zip(notes, changes)}
        for note, text in damaged.items():
            note.write_text(text)
        nodes.start()
        for told in status(nodes), undo(nodes), nodes.log(1):
            assert all(str(note.parent) in told for note in notes), told
        assert {note: note.read_text() for note in notes} == damaged
        notes[0].write_text(intact)
        undo(nodes, topics[0].name, "--execute")
        assert topics[0].read() == values(0, 2)
        for topic in topics[1:]:
            undo(nodes, "--purge", "--topic", topic.name, "--execute")
        assert not any(note.parent.exists() for note in notes)
        until("the problem has ended", lambda: '"unreadable"' not in status(nodes))


def replace_in_batches(file: Path, old: bytes, new: bytes) -> None:
    data, start = bytearray(file.read_bytes().replace(old, new)), 0
    while start < len(data):
        end = start + 12 + int.from_bytes(data[start + 8 : start + 12])
        data[start + 17 : start + 21] = base64.b64decode(crc32c(bytes(data[start + 21 : end])))
        start = end
    file.write_bytes(data)


def test_entries_of_a_later_release_are_reported_and_not_overwritten(tmp_path: Path) -> None:
    shutil.unpack_archive(RELEASES / "877ce90d" / released_tables.ARCHIVE, tmp_path, filter="data")
    for file in tmp_path.glob("1/data/__cluster_metadata-0/*"):
        if file.suffix in (".log", ".checkpoint"):
            replace_in_batches(file, b'"isExternal"', b'"laterField"')
            replace_in_batches(file, b'{"Topic":', b'{"Later":')
    with released_tables.running(tmp_path) as site:
        until("the writer refuses", lambda: "a later release has written the entry of kafka.orders" in status(site))
        told = status(site)
        assert "vltava.table:kafka.orders" in told and "vltava.undo:topic:" in told
        assert "cannot read it" in json.loads(undo(site, "--json"))["notes"][0]
    assert len(list(tmp_path.glob("lake/kafka/orders/*"))) == 1
