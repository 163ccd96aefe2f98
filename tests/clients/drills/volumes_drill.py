"""Synced writes, `kill -9`, cold reads, a full disk and undo, with one node on each of several file systems."""

import argparse
import os
import platform
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from confluent_kafka import KafkaError, Message

from drills.undo_drill import running, undo
from support.node import until
from support.tiered_cluster import LATEST, Cluster, Topic, values
from support.web import tool

KINDS = ["ext4", "xfs", "btrfs", "fuse"]
VOLUME_BYTES, PARTITIONS, KILLS = 1 << 30, 8, 5
SYNCED = {"flush.messages": 1, "retention.ms": -1, "segment.bytes": 1 << 20}


@contextmanager
def mounted(folder: Path, kind: str) -> Iterator[Path]:
    """A new file system in an image. FUSE is bindfs over ext4."""
    with ExitStack() as stack:
        (top := folder / kind).mkdir()
        if kind == "fuse":
            subprocess.run(["bindfs", stack.enter_context(mounted(folder, "ext4")), top], check=True)
        else:
            (image := folder / "image").touch()
            os.truncate(image, VOLUME_BYTES)
            subprocess.run([f"mkfs.{kind}", "-q", image], check=True, capture_output=True)
            subprocess.run(["mount", "-o", "loop", image, top], check=True)
        stack.callback(subprocess.check_call, ["umount", "--lazy", str(top)])
        yield top


class Writer:
    """Writes records of 1 kB to all partitions, and remembers those that are acknowledged."""

    def __init__(self, topic: Topic) -> None:
        self.topic, self.sent, self.acknowledged = topic, 0, set[bytes]()

    def write(self, count: int, timeout_ms: int = 120_000) -> None:
        def note(error: KafkaError | None, message: Message) -> None:
            self.acknowledged.update([] if error else [message.value()])

        producer = self.topic.brokers.producer(max_in_flight=5, message_timeout_ms=timeout_ms)
        for number in range(self.sent, self.sent + count):
            producer.produce(self.topic.name, b"%01000d" % number, partition=number % PARTITIONS, on_delivery=note)
        self.sent += count
        assert producer.flush(180) == 0

    def write_until(self, is_over: threading.Event) -> None:
        while not is_over.is_set():
            self.write(200)

    def until_more(self, count: int) -> None:
        least = len(self.acknowledged) + count
        until("more is written", lambda: len(self.acknowledged) >= least)

    def check(self) -> None:
        found = [record for partition in range(PARTITIONS) for record in self.topic.at(partition).read()]
        assert len(found) == len(set(found)), "a record is there twice"
        assert self.acknowledged <= set(found), f"{len(self.acknowledged - set(found))} acknowledged records are lost"


def status(nodes: Cluster) -> str:
    return tool("cluster", "status", "-b", nodes.address).stdout


def restart(nodes: Cluster, topic: Topic) -> None:
    nodes.servers[1].kill()
    nodes.start()
    for partition in range(PARTITIONS):
        topic.at(partition).until_led_by(1)


def kill_under_load(nodes: Cluster, writer: Writer, top: Path) -> None:
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(writer.write_until, is_over := threading.Event())
        try:
            for _ in range(KILLS):
                writer.until_more(400)
                until("the journal is in use", (top / "logs/journal").exists)
                restart(nodes, writer.topic)
        finally:
            is_over.set()
        writing.result()
    assert len(writer.acknowledged) == writer.sent


def empty_page_cache(folder: Path) -> None:
    os.sync()
    for segment in folder.rglob("*.log"):
        with suppress(FileNotFoundError), open(segment, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def fill_disk(nodes: Cluster, writer: Writer, top: Path) -> None:
    """Another program takes all room. The node is killed and started meanwhile, and goes on when there is room."""
    with suppress(OSError), open(top / "ballast", "wb", buffering=0) as ballast:
        while True:
            ballast.write(bytes(1 << 18))

    def is_refused() -> bool:
        writer.write(200, timeout_ms=3000)
        return "has no room" in status(nodes)

    until("the node refuses records", is_refused, 300)
    nodes.servers[1].kill()
    nodes.servers[1].start(nodes.ports[1])
    (top / "ballast").unlink()
    for partition in range(PARTITIONS):
        writer.topic.at(partition).until_led_by(1)
    before = len(writer.acknowledged)
    writer.write(200)
    assert len(writer.acknowledged) == before + 200


def undo_deletions(nodes: Cluster, writer: Writer) -> None:
    shortened = nodes.create([1], settings=SYNCED).produce(0, 50)
    shortened.delete_records(50)
    assert tool("topics", "-b", nodes.address, "--delete", "--topic", writer.topic.name).returncode == 0
    until("the topic is gone", lambda: not writer.topic.state())
    undo(nodes, shortened.name, "--execute")
    undo(nodes, writer.topic.name, "--execute")
    restored = Topic(nodes, f"{shortened.name}-restored")
    restored.until_offset(LATEST, 50)
    assert restored.read() == values(0, 50)


def drill(folder: Path, kind: str) -> str:
    """Returns a line for the report."""
    with mounted(folder, kind) as top, running(folder, 1, **{"log.dirs": top / "logs"}) as nodes:
        writer = Writer(nodes.create(*[[1]] * PARTITIONS, settings=SYNCED))
        kill_under_load(nodes, writer, top)
        empty_page_cache(folder)
        writer.check()
        fill_disk(nodes, writer, top)
        undo_deletions(nodes, writer)
        writer.check()
        until("the cluster is well", lambda: ": well" in status(nodes))
        nodes.stop()
        assert not list(top.glob("logs/journal*")) and "cannot be read" not in nodes.log(1)
    return f"{kind} on Linux {platform.release()}: all {len(writer.acknowledged)} acknowledged records are served once"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kinds", nargs="*", help=f"some of {', '.join(KINDS)}; by default all")
    for kind in parser.parse_args().kinds or KINDS:
        with tempfile.TemporaryDirectory() as folder:
            print(drill(Path(folder), kind), flush=True)


if __name__ == "__main__":
    main()
