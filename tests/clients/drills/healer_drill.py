"""The healer with real processes: see scripts/drill healer."""

import argparse
import json
import os
import random
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaError, Message, Producer, TopicPartition

from support.node import binary, serving_threads, until
from support.nodes import Nodes
from support.tiered_cluster import BROKER, Brokers

MB = 1 << 20
DISK = 256 * MB
MOVES_MAX, RATE = 3, 4 * MB
FULL, DEAD, NEW = 2, 4, 5
USUAL = {
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "offsets.topic.num.partitions": 1,
    "healer.disk.max.percent": 100,
}
# Timings of seconds instead of minutes.
HASTY = {
    "broker.heartbeat.interval.ms": 300,
    "broker.session.timeout.ms": 4000,
    "log.segment.delete.delay.ms": 0,
    "replica.fetch.wait.max.ms": 100,
    "replica.fetch.backoff.ms": 100,
    "replica.fetch.max.bytes": 256 * 1024,
    "healer.interval.ms": 300,
    "healer.broker.gone.ms": 2000,
    "healer.moves.max": MOVES_MAX,
    "healer.bytes.per.second": RATE,
}


class Site(Nodes, Brokers):
    """Brokers from 1 on, and a controller of its own, which has no way to ask them."""

    def __init__(self, stack: ExitStack, directory: Path, count: int, settings: dict[str, Any], disks: bool) -> None:
        roles = {0: "controller"} | dict.fromkeys(range(1, count + 1), "broker")
        super().__init__(directory, roles, USUAL | {"serving.threads": serving_threads()} | settings)
        for node, server in self.servers.items():
            self.disk(node).mkdir()
            if disks and node:
                subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK}", "tmpfs", self.disk(node)], check=True)
                stack.callback(unmount, self.disk(node))
            server.settings["log.dirs"] = self.disk(node) / "data"
        stack.callback(self.format().end)

    def disk(self, node: int) -> Path:
        return self.directory / f"disk{node}"

    def used_percent(self, node: int) -> float:
        usage = shutil.disk_usage(self.disk(node))
        return 100 - 100 * usage.free / usage.total

    def start_first(self, count: int) -> None:
        for node in range(count + 1):
            self.servers[node].start()

        def are_up() -> bool:
            try:
                return len(self.ask("Metadata", 9, {"topics": []})["brokers"]) == count
            except (OSError, EOFError):
                return False

        until("the brokers serve", are_up)

    def partitions(self, topic: str) -> list[Any]:
        asked = {"topics": [{"name": topic}], "allow_auto_topic_creation": False}
        found = self.ask("Metadata", 9, asked)["topics"][0]["partitions"]
        return sorted(found, key=lambda one: one["partition_index"])

    def tool(self, name: str, *arguments: str) -> str:
        command = [binary(), name, "--bootstrap-server", f"127.0.0.1:{self.ports[1]}", *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stdout

    def why(self) -> Any:
        return json.loads(self.tool("why", "--json", "healer"))


class Load:
    """Writes numbered records with acks=all, and knows which of them are acknowledged."""

    def __init__(self, site: Site, topic: str, count: int) -> None:
        self.site, self.topic, self.count = site, topic, count
        settings = {"enable.idempotence": True, "linger.ms": 20, "log_level": 0, "batch.size": 131072}
        self.producer = Producer({"bootstrap.servers": site.address, **settings})
        self.sent, self.longest_wait = 0, 0.0
        self.errors: list[KafkaError] = []

    def send(self, partition: int, size: int) -> None:
        self.producer.produce(self.topic, bytes(size), str(self.sent), partition=partition, on_delivery=self.delivered)
        self.sent += 1
        self.producer.poll(0)

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error)
        self.longest_wait = max(self.longest_wait, message.latency() or 0)

    def flush(self) -> None:
        assert self.producer.flush(60) == 0 and not self.errors, self.errors

    def check(self) -> None:
        """Every record is there, once."""
        self.flush()
        found: list[int] = []
        ended: set[int] = set()
        deadline = time.monotonic() + 120
        with closing(self.site.consumer()) as consumer:
            consumer.assign([TopicPartition(self.topic, partition, 0) for partition in range(self.count)])
            while len(ended) < self.count or len(found) < self.sent:
                assert time.monotonic() < deadline, f"only {len(found)} of {self.sent} records are there"
                if (message := consumer.poll(0.1)) is None:
                    continue
                if not message.error():
                    found.append(int(message.key()))
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    ended.add(message.partition())
        assert sorted(found) == list(range(self.sent))


class Watch:
    """Checks each state of the partitions that it is shown."""

    def __init__(self, partitions: list[Any]) -> None:
        self.replicas = [set(one["replica_nodes"]) for one in partitions]
        self.left: list[set[int]] = [set() for _ in partitions]
        self.moves = self.most_at_once = 0

    def see(self, partitions: list[Any]) -> None:
        for at, one in enumerate(partitions):
            replicas = set(one["replica_nodes"])
            assert one["leader_id"] >= 0 and len(one["isr_nodes"]) >= 2, f"a partition is unavailable: {one}"
            assert not replicas & self.left[at], f"a move is undone: {one}"
            self.moves += len(replicas - self.replicas[at])
            self.left[at] |= self.replicas[at] - replicas
            self.replicas[at] = replicas
        self.most_at_once = max(self.most_at_once, sum(len(replicas) > 3 for replicas in self.replicas))
        assert self.most_at_once <= MOVES_MAX


@contextmanager
def site_of(directory: Path, count: int, settings: dict[str, Any], disks: bool = False) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(stack, directory, count, settings, disks)


def unmount(directory: Path) -> None:
    subprocess.run(["umount", directory], check=True)


def can_mount(directory: Path) -> bool:
    if os.geteuid() != 0 or subprocess.run(["mount", "-t", "tmpfs", "tmpfs", directory], check=False).returncode != 0:
        return False
    unmount(directory)
    return True


def drill(directory: Path, count: int, partition_bytes: int, disks: bool) -> dict[str, Any]:
    """Returns the figures. With `disks` each broker has a small file system, and one of them gets too full."""
    settings = HASTY | ({"healer.disk.max.percent": 85} if disks else {})
    with site_of(directory, NEW, settings, disks) as site:
        site.start_first(DEAD)
        replicas = [[(first + at) % DEAD + 1 for at in range(3)] for first in range(count)]
        topic = site.create(*replicas, settings={"min.insync.replicas": 2}).name
        load, watch = Load(site, topic, count), Watch(site.partitions(topic))
        for _ in range(partition_bytes // 16384):
            for partition in range(count):
                load.send(partition, 16384)
        load.flush()

        def goes_on() -> list[Any]:
            load.send(load.sent % count, 200)
            partitions = site.partitions(topic)
            watch.see(partitions)
            return partitions

        site.servers[DEAD].kill()
        site.servers[NEW].start()
        if disks:
            filler = shutil.disk_usage(site.disk(FULL)).free - DISK * 8 // 100
            (site.disk(FULL) / "filler").write_bytes(bytes(filler))
        until("the healer suggests moves", lambda: goes_on() and f"moves: broker {DEAD} is gone" in str(site.why()))

        def has_joined() -> bool:
            goes_on()
            return any(one["node_id"] == NEW for one in site.ask("Metadata", 9, {"topics": []})["brokers"])

        until("the new broker has joined", has_joined)
        assert watch.moves == 0, "at the default level nothing moves"

        def holds(node: int) -> int:
            return sum(node in replicas for replicas in watch.replicas)

        def is_healed() -> bool:
            is_whole = all(len(one["isr_nodes"]) == len(one["replica_nodes"]) == 3 for one in goes_on())
            # The partitions may be from before the last moves, and the healer's state from after them.
            is_spread = holds(DEAD) == 0 and holds(NEW) >= count * 3 // 4
            return is_whole and is_spread and site.why()["state"].startswith("the healer has nothing to do (level on)")

        began = time.monotonic()
        assert site.alter(BROKER, "", {"healer.level": "on"}) == 0
        until("the cluster is healed", is_healed, 180)
        seconds = time.monotonic() - began
        held = {node: holds(node) for node in site.ports}
        if disks:
            until("the disk has room", lambda: site.used_percent(FULL) <= 85, 120)
        # Each move may get a first response before the rate holds it back, and a last one.
        copied = held[NEW] * partition_bytes
        assert copied <= RATE * (seconds + 1) + held[NEW] * 512 * 1024, f"{copied} bytes in {seconds} s"
        default = ["--describe", "--entity-type", "brokers", "--entity-default"]
        until("the journal is empty", lambda: "healer.journal" not in site.tool("configs", *default))
        assert "healer.level=on" in site.tool("configs", *default)
        until("the healer names the lost broker", lambda: f"broker {DEAD} is gone" in site.why()["state"])
        load.check()
        return {
            "seconds from the level on to full replicas and rest": round(seconds, 1),
            "moves": watch.moves,
            f"most moves at once (budget {MOVES_MAX})": watch.most_at_once,
            f"MiB/s to the new broker (budget {RATE // MB})": round(copied / seconds / MB, 2),
            "replicas by broker": held,
            "the disk that was 92 % full": f"{site.used_percent(FULL):.0f} %" if disks else "not tried: needs root",
            "records, all read back once": load.sent,
            "longest wait of a record in seconds, the broker's death included": round(load.longest_wait, 1),
        }


def quiet(directory: Path, minutes: float) -> dict[str, Any]:
    """Ordinary load that changes from minute to minute, with the default timings."""
    with site_of(directory, 3, {"healer.level": "on"}) as site:
        site.start_first(3)
        topic = site.create(*[[first % 3 + 1, (first + 1) % 3 + 1] for first in range(12)], settings={}).name
        before = [one["replica_nodes"] for one in site.partitions(topic)]
        load, chance = Load(site, topic, 12), random.Random(1)
        end = time.monotonic() + 60 * minutes
        while time.monotonic() < end:
            weights, size = [chance.random() ** 3 for _ in before], chance.choice([100, 1000, 5000])
            phase_end = min(end, time.monotonic() + 60)
            while time.monotonic() < phase_end:
                for partition in chance.choices(range(12), weights, k=chance.randrange(8)):
                    load.send(partition, size)
                time.sleep(0.5)
        load.check()
        moves, state = site.log(0).count("the healer move"), site.why()["state"]
        assert moves == 0 and [one["replica_nodes"] for one in site.partitions(topic)] == before, state
        assert minutes < 2 or state == "the healer has nothing to do (level on)", state
        return {"minutes": minutes, "records": load.sent, "moves": moves, "state": state}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quiet", type=float, metavar="MINUTES")
    minutes = parser.parse_args().quiet
    directory = Path(tempfile.mkdtemp(prefix="healer-"))
    print(f"the logs stay in {directory} if the drill fails", flush=True)
    figures = quiet(directory, minutes) if minutes else drill(directory, 24, 4 * MB, can_mount(directory))
    for name, value in figures.items():
        print(f"{name}: {value}")
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
