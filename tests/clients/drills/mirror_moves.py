"""Clients move to the destination of a mirror: as planned, or after the source has died. See scripts/drill mirror."""

import shutil
import time
from contextlib import closing
from typing import Any

from drills.mirror_cluster import JAVA_TOOLS, TIMEOUT, Batch, Link, Region, Stage, output_of, run
from drills.mirror_load import GROUPS, PARTITIONS, TOPIC, Reader, Record, Writer, assert_same, stored_at
from support import apache_kafka
from support.messages import Connection
from support.node import KAFKA, VLTAVA

SYNC_SECONDS = 1
LINK = {"mirror.sync.interval.ms": SYNC_SECONDS * 1000}
# A small part of the writer's bytes.
THROTTLE = {"mirror.throttle.bytes.per.second": 5000}


def end_of(log: list[Batch]) -> int:
    return log[-1].end if log else 0


def assert_same_batches(what: str, ours: list[Batch], theirs: list[Batch]) -> None:
    if ours != theirs:
        shorter = min(end_of(ours), end_of(theirs))
        at = next((one.offset for one, other in zip(ours, theirs) if one != other), shorter)
        raise AssertionError(
            f"{what}: expected the same bytes, but they differ from offset {at} on; "
            f"the logs end at {end_of(ours)} and {end_of(theirs)}"
        )


def open_transactions(log: list[Batch]) -> dict[int, int]:
    """The first offset of each transaction without a marker, by its producer."""
    first: dict[int, int] = {}
    for batch in log:
        if batch.is_marker:
            first.pop(batch.producer, None)
        elif batch.is_transactional:
            first.setdefault(batch.producer, batch.offset)
    return first


class Clients:
    """The writer and the readers at one cluster."""

    def __init__(self, cluster: Region, has_offsets: bool) -> None:
        self.stage, self.name = cluster.stage, cluster.name
        self.writer = Writer(cluster.address, cluster.name)
        self.readers = [Reader(cluster.address, group, has_offsets) for group in GROUPS]
        self.stage.start(self.writer, *self.readers)

    def await_commits(self, count: int) -> None:
        wanted = len(self.writer.commits) + count
        self.stage.until(f"{count} more commits at the {self.name}", lambda: len(self.writer.commits) >= wanted)

    def await_readers(self) -> None:
        """Waits until the groups have read all that the writer has committed by now."""
        records = self.writer.committed.copy()
        what = f"the groups have read the {len(records)} records that were written at the {self.name}"
        self.stage.until(what, lambda: all(reader.has_read(records) for reader in self.readers))


class Move:
    """Two clusters, a mirrored topic, and clients at work on the source."""

    def __init__(self, stage: Stage, program: str, commits: int, has_relay: bool = False) -> None:
        self.stage = stage
        self.source = Region(stage, "source", has_relay=has_relay).format(program).start(program)
        self.destination = Region(stage, "destination").format().start()
        # A cluster in use has the topic of its transaction coordinators. Asking for one takes no producer id.
        asked = {"key_type": 1, "coordinator_keys": ["writer"]}
        with closing(Connection(self.destination.node.port)) as connection:
            connection.ask("FindCoordinator", 4, asked)
        self.source.create(TOPIC, PARTITIONS)
        self.old = Clients(self.source, has_offsets=False)
        # The mirror begins with a log that has records already.
        self.old.await_commits(5)
        self.link = Link("there", self.source, self.destination).configure("--create", LINK)
        self.link.start(TOPIC)
        self.link.await_mirroring(TOPIC)
        self.old.await_commits(commits)
        self.old.await_readers()

    def check_copied(self, report: Any) -> list[list[Batch]]:
        """Up to the stop both logs are equal, and no later record has arrived. Returns the logs of the source."""
        logs = [self.source.batches(TOPIC, partition) for partition in range(PARTITIONS)]
        assert len(report["partitions"]) == PARTITIONS, f"the stop should report {PARTITIONS} partitions: {report}"
        for partition, (theirs, told) in enumerate(zip(logs, report["partitions"])):
            at, ours = told["stopped_at"], self.destination.batches(TOPIC, partition)
            copied = [batch for batch in ours if batch.offset < at]
            what = f"{TOPIC}-{partition} at the destination and at the source, up to the stop at {at}"
            assert_same_batches(what, copied, [batch for batch in theirs if batch.offset < at])
            assert end_of(copied) == at, f"{what}: expected them to end there, not at {end_of(copied)}"
            later = {batch.data for batch in theirs if batch.offset >= at and not batch.is_marker}
            arrived = [batch.offset for batch in ours if batch.data in later]
            assert not arrived, f"{TOPIC}-{partition} has batches that the stop at {at} calls lost: {arrived[:5]}"
        return logs


def switch(stage: Stage, program: str, commits: int = 100) -> None:
    """A planned switch loses nothing, and no group reads a record twice."""
    move = Move(stage, program, commits)
    old = move.old
    # The groups stop first, so that their offsets are in the middle of the log.
    stage.finish(*old.readers)
    old.await_commits(5)
    stage.finish(old.writer)
    begun = time.monotonic()
    report = move.link.stop(TOPIC)
    stop_seconds = time.monotonic() - begun
    new = Clients(move.destination, has_offsets=True)
    new.await_commits(commits)
    stage.finish(new.writer)
    new.await_readers()
    stage.finish(*new.readers)

    assert report["in_order"], f"the stop should be graceful: {report}"
    for log, told in zip(move.check_copied(report), report["partitions"]):
        found = (told["stopped_at"], told["known_lost"], told["aborted_transactions"])
        assert found == (end_of(log), 0, 0), f"expected a stop at {end_of(log)} without loss or aborts: {told}"
    written = old.writer.committed + new.writer.committed
    assert_same("the destination's topic", stored_at(move.destination.address), written)
    for before, after in zip(old.readers, new.readers):
        assert_same(f"group {before.group} at both clusters", before.seen + after.seen, written)
    transactions = len(old.writer.commits) + len(new.writer.commits)
    aborts = old.writer.aborts + new.writer.aborts
    print(f"switch from {program}: {len(written)} records in {transactions} transactions, and {aborts} aborted ones")
    print(f"  pause for writers: {new.writer.commits[0] - old.writer.commits[-1]:.2f} s, from commit to commit")
    print(f"  --stop took {stop_seconds:.2f} s of that")
    print("  records lost: 0; read twice: 0")


class Failover(Move):
    """The source dies with records that have not arrived, and comes back as a mirror."""

    def __init__(self, stage: Stage, program: str) -> None:
        super().__init__(stage, program, 100, has_relay=True)
        # The records of transactions whose commit the source has acknowledged.
        self.acknowledged: list[Record] = []

    def fall_behind(self) -> None:
        """Leaves the destination without the latest records, and without the commit of some that it has."""
        for group in GROUPS:
            self.await_offsets(group)
        slow = Writer(self.source.address, "slow", "slow")
        producer = slow.connect()
        records = slow.write(producer, [0], slow.label)
        last = max(record.offset for record in records)
        arrived = "an open transaction has arrived"
        self.link.until(TOPIC, arrived, lambda found: (found[0]["destination_offset"] or 0) > last)
        # First the destination learns of records that it has not got. Then it hears nothing more.
        self.link.configure("--alter", LINK | THROTTLE)
        self.link.until(TOPIC, "the throttled mirror lags", lambda found: sum(one["lag"] or 0 for one in found) > 300)
        assert self.source.relay is not None
        self.source.relay.is_cut = True
        slow.commit(producer, records)
        self.acknowledged += records
        self.old.await_commits(10)
        # The groups are ahead of the destination's logs.
        self.old.await_readers()

    def await_offsets(self, group: str) -> None:
        what = f"the destination has offsets of group {group}"
        self.stage.until(what, lambda: min(self.destination.committed(group, TOPIC, PARTITIONS)) > 0)

    def check_loss(self, report: Any, logs: list[list[Batch]], stored: list[Record]) -> set[Record]:
        """The acknowledged records that are gone are those that the report names. Returns them."""
        assert not report["in_order"], f"a stop without the source cannot be graceful: {report}"
        named: set[Record] = set()
        for partition, (log, told) in enumerate(zip(logs, report["partitions"])):
            at, end = told["stopped_at"], end_of(log)
            assert at < end, f"the source's log should go on behind the stop, but ends at {end}: {told}"
            if (known := told["source_offset"]) is not None:
                is_true = known <= end and told["known_lost"] == max(0, known - at)
                assert is_true, f"the known loss does not fit the source's log, which ends at {end}: {told}"
            aborted = {one["producer_id"]: one["first_offset"] for one in told["aborted"]}
            were_open = open_transactions([batch for batch in log if batch.offset < at])
            is_true = aborted == were_open and told["aborted_transactions"] == len(were_open)
            assert is_true, f"the stop should name the open transactions {were_open} (producer: offset): {told}"
            gone = (batch for batch in log if batch.offset >= min(at, aborted.get(batch.producer, at)))
            offsets = {offset for batch in gone for offset in range(batch.offset, batch.end)}
            named |= {one for one in self.acknowledged if one.partition == partition and one.offset in offsets}
        assert report["partitions"][0]["aborted"], f"a transaction should have been open in {TOPIC}-0: {report}"
        what = "the destination's topic, against the acknowledged records without those that the stop names"
        assert_same(what, stored, set(self.acknowledged) - named)
        return named

    def check_collision(self, report: Any) -> None:
        log, at = self.destination.batches(TOPIC, 0), report["partitions"][0]["stopped_at"]
        theirs = {batch.producer for batch in log if batch.offset < at}
        ours = {batch.producer for batch in log if batch.offset >= at and not batch.is_marker}
        assert not ours & theirs, f"the new producer should have none of the source's ids {theirs}, but has {ours}"

    def come_back(self, report: Any, logs: list[list[Batch]], new: Clients) -> str:
        """Makes the old source a mirror, under load. Returns a line for the report."""
        self.source.start(VLTAVA)
        new.writer = Writer(self.destination.address, "later")
        self.stage.start(new.writer)
        back = Link("back", self.destination, self.source).configure("--create", LINK)
        refused = run(*back.command("--start", "--topics", TOPIC))
        said = refused.stdout + refused.stderr
        is_refused = refused.returncode == 1 and "--truncate" in said
        assert is_refused, f"a start that cuts records should ask for --truncate and end with 1: {refused}"
        cuts = {one["partition"]: one["records"] for one in back.start(TOPIC, "--truncate")["cuts"]}
        for partition, (log, told) in enumerate(zip(logs, report["partitions"])):
            # At its start the old source may have written the markers of its two producers.
            tail = end_of(log) - told["stopped_at"]
            is_tail = tail <= cuts.get(partition, 0) <= tail + 2
            assert is_tail, f"the way back should cut the last {tail} offsets of {TOPIC}-{partition}, but cuts {cuts}"
        back.await_mirroring(TOPIC)
        new.await_commits(20)
        self.stage.finish(new.writer)

        def is_level(found: list[Any]) -> bool:
            ours = [self.destination.batches(TOPIC, partition) for partition in range(PARTITIONS)]
            is_final = not any(map(open_transactions, ours))
            return is_final and [one["destination_offset"] for one in found] == list(map(end_of, ours))

        back.until(TOPIC, "the old source has caught up", is_level)
        size = 0
        for partition in range(PARTITIONS):
            ours, theirs = self.source.batches(TOPIC, partition), self.destination.batches(TOPIC, partition)
            assert_same_batches(f"{TOPIC}-{partition} at the old source and at the destination", ours, theirs)
            size += sum(len(batch.data) for batch in ours)
        copied = sum(one["bytes"] or 0 for one in back.partitions(TOPIC))
        return f"way back: {sum(cuts.values())} offsets cut, {copied} of {size} bytes copied, the logs are equal"

    def open_with_kafka(self, wanted: list[Record]) -> None:
        """Kafka recovers the destination's directory, and comes to the same transactions."""
        node = self.destination.node
        node.kill()
        shutil.copytree(node.data, node.directory / "data-before-kafka")
        self.destination.start(KAFKA)
        options = f"--bootstrap-server {node.address} --topic {TOPIC} --from-beginning --isolation-level read_committed"
        options += f" --max-messages {len(wanted)} --timeout-ms {TIMEOUT * 1000}"
        options += " --formatter-property print.partition=true --formatter-property print.offset=true"
        main = "org.apache.kafka.tools.consumer.ConsoleConsumer"
        lines = output_of(*apache_kafka.java(main, *options.split(), more=JAVA_TOOLS)).splitlines()
        rows = (line.split("\t") for line in lines if line.startswith("Partition:"))
        read = [Record(int(one.split(":")[1]), int(at.split(":")[1]), value.encode()) for one, at, value in rows]
        assert_same("Java's console consumer, with Kafka on the destination's directory", read, wanted)


def failover(stage: Stage, program: str) -> None:
    """A failover loses only the records that it reports, and the way back ends with equal logs."""
    move = Failover(stage, program)
    old = move.old
    move.fall_behind()
    old.writer.is_doomed = True
    move.source.node.kill()
    killed = time.monotonic()
    for load in (old.writer, *old.readers):
        load.stop()
    report = move.link.stop(TOPIC, "--now")
    stop_seconds = time.monotonic() - killed
    new = Clients(move.destination, has_offsets=True)
    new.await_commits(20)

    # A topic can be read to its end only while nobody writes.
    first = new.writer
    stage.finish(old.writer, first)
    stage.until("the source's readers have stopped", lambda: all(one.is_through.is_set() for one in old.readers))
    move.acknowledged += old.writer.committed
    logs = move.check_copied(report)
    arrived = [one for one in stored_at(move.destination.address) if not one.value.startswith(first.label)]
    lost = move.check_loss(report, logs, arrived)
    move.check_collision(report)
    in_aborted = sum(one.offset < report["partitions"][one.partition]["stopped_at"] for one in lost)
    behind = sum(end_of(log) - told["stopped_at"] for log, told in zip(logs, report["partitions"]))
    known = sum(told["known_lost"] or 0 for told in report["partitions"])
    print(f"fail-over from {program}, behind a link that was throttled and then cut:")
    print(f"  first commit at the destination: {first.commits[0] - killed:.2f} s after the kill")
    print(f"  --stop --now took {stop_seconds:.2f} s of that")
    print(f"  records lost: {len(lost)} of {len(move.acknowledged)}, exactly those that the command named")
    print(f"  {in_aborted} of them had arrived in transactions that the stop aborted")
    print(f"  offsets that had not arrived: {behind}; the destination knew of {known}")

    print(f"  {move.come_back(report, logs, new)}")
    wanted = arrived + first.committed + new.writer.committed
    for cluster in (move.destination, move.source):
        assert_same(f"the {cluster.name}'s topic at the end", stored_at(cluster.address), wanted)
    new.await_readers()
    stage.finish(*new.readers)
    for before, after in zip(old.readers, new.readers):
        seen = before.seen + after.seen
        assert_same(f"group {after.group} at the destination", after.seen, set(after.seen) & set(wanted))
        skipped = sorted(set(wanted) - set(seen))
        assert not skipped, f"group {after.group} should skip nothing, but skips {len(skipped)}: {skipped[:3]}"
        twice = len(seen) - len(set(seen))
        print(f"  group {after.group}: {twice} records read twice, none skipped (offsets copied each {SYNC_SECONDS} s)")
    move.source.node.stop()
    if program == KAFKA:
        move.open_with_kafka(wanted)
        print(f"  Kafka on the killed destination's directory: its console consumer reads the same {len(wanted)}")
    move.destination.node.stop()
