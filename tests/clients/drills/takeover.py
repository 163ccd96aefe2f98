"""Takes over a cluster of Apache Kafka under load, gives it back, and checks that no record is lost, doubled or moved.

Producers, groups of all kinds, transactions, compaction and retention must go on after each step.
"""

import argparse
import json
import random
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from drills import takeover_load as load
from support import apache_kafka, crash_txn
from support.mixed_cluster import PROTOCOLS, TIMEOUT, MixedCluster, Shape, lose_power
from support.node import KAFKA, VLTAVA, until
from support.nodes import Member

SMALL_SEGMENTS = {"segment.ms": "2000", "file.delete.delay.ms": "1000"}
COMPACTED = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", **SMALL_SEGMENTS}
EXPIRING = {"retention.bytes": "50000", **SMALL_SEGMENTS}
# The partitions of the topic that makes the directories large, and the size of its records.
BULK_PARTITIONS, BULK_RECORD_BYTES = 12, 10_000


@dataclass(frozen=True)
class Size:
    """The data and the load of a cluster besides those of the clients that are checked."""

    topics: int = 0
    gigabytes: float = 0
    megabytes_per_second: float = 0
    # The seconds between two records of a partition. Waits are measured to this precision.
    pause: float = 0.1


class Drill:
    """A cluster with its clients."""

    def __init__(self, directory: Path, shape: Shape, size: Size, say: Callable[[str], None] = print) -> None:
        self.cluster, self.size, self.say = MixedCluster(directory, shape), size, say
        address, release = self.cluster.address, tuple(map(int, shape.release.split(".")[:2]))
        self.numbers = load.Writer(address, "numbers", load.PARTITIONS, size.pause)
        self.writers = [
            self.numbers,
            load.CompactedWriter(address, "compacted", 1, 0.1, load.PADDING),
            load.ExpiringWriter(address, "expiring", 1, 0.1, load.PADDING),
        ]
        self.parts = [*self.writers, load.Transactions(address), load.GroupMember(self.numbers, "classic")]
        if release >= (4, 0):
            self.parts.append(load.GroupMember(self.numbers, "consumer"))
        if release >= (4, 2):
            self.parts.append(load.ShareMember(self.numbers))
        if release >= (4, 2) and shape.login == "none":
            self.parts.append(load.StreamsMember(self.numbers))
        self.bulk: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> "Drill":
        return self

    def __exit__(self, *_: object) -> None:
        for part in self.parts:
            part.stop()
        if self.bulk is not None:
            self.bulk.kill()
            self.bulk.wait()
        self.cluster.end()
        crash_txn.LOGIN.clear()

    def run(self, *arguments: str) -> str:
        """Runs a tool that must succeed."""
        done = self.cluster.tool(*arguments)
        assert done.returncode == 0, f"{arguments[0]}: {done.stdout}{done.stderr}"
        return done.stdout

    def start(self) -> None:
        self.cluster.start()
        self.create_topics()
        if self.cluster.shape.login != "none":
            allow = ["acls", "--add", "--allow-principal", "User:client", "--operation", "All"]
            topics = [f"--topic={name}" for name in ("numbers", "compacted", "expiring", "in", "out")]
            self.run(*allow, *topics, "--group", "*", "--transactional-id", "*")
        if any(isinstance(part, load.ShareMember) for part in self.parts):
            group = ["--entity-type", "groups", "--entity-name", load.ShareMember.GROUP]
            self.run("configs", "--alter", *group, "--add-config", "share.auto.offset.reset=earliest")
        self.cluster.await_healthy()
        if self.size.gigabytes:
            subprocess.run(self.bulk_command(self.size.gigabytes, -1), check=True, stdout=subprocess.DEVNULL)
        if rate := int(self.size.megabytes_per_second * 1e6 / BULK_RECORD_BYTES):
            self.bulk = subprocess.Popen(self.bulk_command(1000, rate), stdout=subprocess.DEVNULL)
        crash_txn.LOGIN.update(self.cluster.client_login("client"))
        for part in self.parts:
            part.start()
        self.await_progress()

    def create_topics(self) -> None:
        admin = AdminClient(crash_txn.client(self.cluster.address, **self.cluster.client_login("node")))
        topics = [NewTopic("numbers", load.PARTITIONS), NewTopic("bulk", BULK_PARTITIONS)]
        topics += [NewTopic("compacted", 1, config=COMPACTED), NewTopic("expiring", 1, config=EXPIRING)]
        topics += [NewTopic(name, crash_txn.PARTITIONS) for name in ("in", "out")]
        topics += [NewTopic(f"idle-{number}", 1) for number in range(self.size.topics)]
        for made in admin.create_topics(topics, request_timeout=TIMEOUT).values():
            made.result(TIMEOUT)

    def bulk_command(self, gigabytes: float, rate: int) -> list[str]:
        records = [
            "--num-records",
            str(int(gigabytes * 1e9 / BULK_RECORD_BYTES)),
            "--record-size",
            str(BULK_RECORD_BYTES),
        ]
        batches = ["--command-property", "batch.size=500000", "linger.ms=20"]
        return self.cluster.command(
            "producer-perf-test", *batches, "--topic", "bulk", *records, "--throughput", str(rate)
        )

    def await_progress(self) -> None:
        """Waits until each client has worked with the cluster as it is now."""
        # The share group waits for the locks of records that a dead leader has given out.
        for part, before in [(part, part.progress()) for part in self.parts]:

            def goes_on(part: load.Part = part, before: int = before) -> bool:
                assert part.failure is None, part.failure
                return part.progress() >= before + 3

            until(f"{type(part).__name__} goes on", goes_on, crash_txn.TIMEOUT)
        if self.cluster.shape.login != "none":
            self.check_refusal()

    def check_refusal(self) -> None:
        """The ACLs are in force: the clients' user may not write to a topic that they do not name."""
        producer, errors = Producer(crash_txn.client(self.cluster.address)), []
        try:
            producer.produce("bulk", b"forbidden", on_delivery=lambda error, _: errors.append(error))
            producer.flush(TIMEOUT)
        except KafkaException as refusal:
            errors.append(refusal.args[0])
        assert [error and error.code() for error in errors] == [KafkaError.TOPIC_AUTHORIZATION_FAILED], errors

    def takeover_options(self, program: str, *more: str) -> list[str]:
        commands = ["--stop", self.cluster.shell("stop {service}"), "--start", self.cluster.shell("start {service}")]
        controllers = ["--controller-config", f"{self.cluster.directory}/controller.properties"]
        back = ["--back"] if program == KAFKA else []
        # A command that always succeeds stands in for the check, unless the caller has one.
        commands += [] if "--check" in more else ["--check", "true {back}"]
        return ["takeover", *commands, *controllers, "--timeout", str(TIMEOUT), "--json", *back, *more]

    def replace(self, program: str, *nodes: int, more: tuple[str, ...] = ()) -> list[int]:
        """Has `vltava takeover` put a program on some nodes, or on all. Returns their order."""
        named = ["--nodes", ",".join(map(str, nodes))] if nodes else []
        replaced: list[int] = json.loads(self.run(*self.takeover_options(program, *named, *more)))["replaced"]
        assert {self.cluster.servers[id_].runs for id_ in nodes or self.cluster.servers} == {program}
        self.await_progress()
        return replaced

    def timed(self, title: str, step: Callable[[], object]) -> float:
        """Does a step, and reports for each node that it stops how long a partition took no records at most."""
        first, began = len(self.cluster.stops), time.monotonic()
        step()
        stops = [*self.cluster.stops[first:], (time.monotonic(), 0)]
        waits = {id_: self.numbers.longest_wait(start, end) for (start, id_), (end, _) in zip(stops, stops[1:])}
        each = ", ".join(f"node {id_}: {wait:.2f} s" for id_, wait in waits.items())
        self.say(f"{title} took {time.monotonic() - began:.0f} s; longest wait of a record: {each}")
        return max(waits.values())

    def roll(self, program: str) -> None:
        self.run("roll", "--restart", self.cluster.shell(f"restart {program}"), "--timeout", str(TIMEOUT))
        self.await_progress()

    def balance(self) -> None:
        """Gives each broker its partitions to lead, so that each round of restarts begins alike."""
        self.run("leader-election", "--election-type", "preferred", "--all-topic-partitions")
        self.await_progress()

    def hit(self, node: Member, fault: str, chance: random.Random) -> None:
        """Lets a fault hit a node, and waits until the cluster has recovered."""
        self.say(f"{fault}: node {node.id}, which runs {node.runs}")
        outlast = self.cluster.shape.session_ms / 1000 * chance.uniform(0.3, 1.5)
        if fault == "pause":
            node.process.send_signal(signal.SIGSTOP)
            time.sleep(outlast)
            node.process.send_signal(signal.SIGCONT)
        elif fault == "cut":
            for is_cut in (True, False):
                for relay in self.cluster.relays[node.id]:
                    relay.is_cut = is_cut
                time.sleep(outlast * is_cut)
        else:
            node.kill() if fault == "kill" else lose_power(node, chance)
            node.start(program=node.runs)
        self.cluster.await_healthy()
        self.await_progress()

    def fail_once(self, program: str, id_: int) -> None:
        """The command for the start fails: the takeover stops there, and leaves the other nodes alone."""
        self.cluster.failing_starts = 1
        done = self.cluster.tool(*self.takeover_options(program, "--nodes", str(id_)))
        assert done.returncode == 1 and json.loads(done.stdout)["left"] == [id_], done.stdout + done.stderr
        assert [node.id for node in self.cluster.servers.values() if not node.is_running()] == [id_]

    def there_and_back_with_faults(self, chance: random.Random) -> None:
        """One node at a time. Between the steps a node of each program is killed, and two more faults happen."""
        nodes = list(self.cluster.servers.values())
        others = chance.sample(["power failure", "pause", "cut", "failed start"], 2)
        faults = [("kill", KAFKA), ("kill", VLTAVA), *((fault, chance.choice([KAFKA, VLTAVA])) for fault in others)]
        faults += [("", "")] * (2 * (len(nodes) - 1) - len(faults))
        chance.shuffle(faults)
        for program in (VLTAVA, KAFKA):
            for step, node in enumerate(chance.sample(nodes, len(nodes))):
                fault, victim = faults.pop() if step else ("", "")
                if fault == "failed start":
                    self.say(f"{fault}: node {node.id}")
                    self.fail_once(program, node.id)
                elif fault:
                    self.hit(chance.choice([one for one in nodes if one.runs == victim]), fault, chance)
                self.replace(program, node.id)
                self.say(f"node {node.id} runs {program}")

    def check(self) -> None:
        for writer in self.writers:
            writer.stop()
        for writer in self.writers:
            writer.join(TIMEOUT)
        for part in self.parts:
            self.say(part.check())
            part.stop()
        for part in self.parts:
            part.join(TIMEOUT)
            assert part.failure is None, part.failure
        self.cluster.await_healthy()
        for partition in range(load.PARTITIONS):
            logs = (self.cluster.servers[id_].data / f"numbers-{partition}" for id_ in (1, 2, 3))
            copies = {b"".join(segment.read_bytes() for segment in sorted(log.glob("*.log"))) for log in logs}
            assert len(copies) == 1, f"the replicas of numbers-{partition} differ"


def options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("scripts/drill takeover", description=__doc__)
    parser.add_argument("--release", default=apache_kafka.RELEASE, help="the release of Apache Kafka")
    parser.add_argument("--login", default="none", choices=PROTOCOLS, help="all but none come with TLS and ACLs")
    parser.add_argument("--split", action="store_true", help="three controllers beside three brokers")
    parser.add_argument("--dynamic-voters", action="store_true", help="the voters are in the log (KIP-853)")
    parser.add_argument("--topics", type=int, default=0, help="so many more topics")
    parser.add_argument("--gigabytes", type=float, default=0, help="so much is written first")
    parser.add_argument("--megabytes-per-second", type=float, default=0, help="so much more is written meanwhile")
    way = parser.add_mutually_exclusive_group()
    way.add_argument("--seed", type=int, help="with kills, power failures, pauses and cuts that follow from this")
    way.add_argument("--compare", action="store_true", help="with rolling restarts of Kafka alone and of Vltava alone")
    return parser.parse_args()


def main() -> None:
    given = options()
    has_faults = given.seed is not None
    shape = Shape(
        given.release, given.login, given.split, given.dynamic_voters, has_faults, 6000 if has_faults else 9000
    )
    # The directory stays if the drill fails: it has the nodes' logs.
    directory = Path(tempfile.mkdtemp(prefix="takeover-"))
    print(f"the nodes are in {directory}")
    size = Size(given.topics, given.gigabytes, given.megabytes_per_second, 0.02 if given.compare else 0.1)
    with Drill(directory, shape, size) as drill:
        drill.start()
        steps = {"the takeover": lambda: drill.replace(VLTAVA), "the way back": lambda: drill.replace(KAFKA)}
        rolls = {"Kafka's restart": lambda: drill.roll(KAFKA), "Vltava's restart": lambda: drill.roll(VLTAVA)}
        if has_faults:
            drill.there_and_back_with_faults(random.Random(given.seed))
        for roll, step in zip(rolls, steps) if not has_faults else ():
            if given.compare:
                drill.timed(roll, rolls[roll])
                drill.balance()
            drill.timed(step, steps[step])
            drill.balance()
        drill.check()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
