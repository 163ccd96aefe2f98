"""The CPU and the lag of a mirror and of MirrorMaker 2, for the same bytes. See scripts/drill mirror."""

import time
from dataclasses import dataclass, field
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

from drills.mirror_cluster import TIMEOUT, Link, Region, Stage, output_of
from support import apache_kafka
from support.crash import Load
from support.crash_txn import client
from support.node import Process, binary, write_properties

PARTITIONS, RECORD_BYTES = 3, 1000
TURNS, TURN_SECONDS = 3, 6
PROBES_PER_SECOND = 50
# The goals: the mirror's share of MirrorMaker's CPU, and the 99th percentile of its lag.
SHARE_MAX, LAG_MS_MAX = 0.5, 100
# The release of MirrorMaker 2, and its artifacts.
MIRROR_MAKER = "4.3.1", ("org.apache.kafka:connect-runtime:4.3.1", "org.apache.kafka:connect-mirror:4.3.1")


class Prober(Load):
    """Writes numbered records at a steady rate, and notes when each is acknowledged."""

    def __init__(self, address: str, topic: str, first: int) -> None:
        super().__init__(address)
        self.topic, self.next = topic, first
        self.acknowledged: dict[int, float] = {}

    def work(self) -> None:
        producer = Producer(client(self.address, **{"linger.ms": 0, "socket.nagle.disable": True}))
        while self.going:
            end = time.monotonic() + 1 / PROBES_PER_SECOND
            producer.produce(self.topic, b"%d" % self.next, partition=0, on_delivery=self.note)
            self.next += 1
            while (left := end - time.monotonic()) > 0.001:
                producer.poll(left)
        assert producer.flush(TIMEOUT) == 0

    def note(self, error: Any, message: Any) -> None:
        assert error is None, error
        self.acknowledged[int(message.value())] = time.monotonic()


class Watcher(Load):
    """Notes when each numbered record reaches a consumer."""

    def __init__(self, address: str, topic: str) -> None:
        super().__init__(address)
        self.topic = topic
        self.arrived: dict[int, float] = {}

    def work(self) -> None:
        settings = {"group.id": "watcher", "enable.auto.commit": False, "socket.nagle.disable": True}
        consumer = Consumer(client(self.address, **settings))
        consumer.assign([TopicPartition(self.topic, 0, 0)])
        while self.going:
            if (message := consumer.poll(0.2)) is not None and message.error() is None:
                self.arrived.setdefault(int(message.value()), time.monotonic())
        consumer.close()


@dataclass
class Way:
    """One way to copy. It has a busy topic, and beside it one of probes, whose consumer need not read the bulk."""

    name: str
    # The beginning of its topics' names at the source and at the destination.
    prefix: str
    copied_prefix: str
    warm_up_seconds: int
    records: int = 0
    probes: int = 0
    lags_ms: list[float] = field(default_factory=list)
    # For each round, the seconds of CPU by process.
    turns: list[dict[str, float]] = field(default_factory=list)

    def cpu(self, process: str) -> float:
        return sum(turn[process] for turn in self.turns)

    def lag_ms(self, share: float) -> float:
        return sorted(self.lags_ms)[min(int(share * len(self.lags_ms)), len(self.lags_ms) - 1)]


def start_mirror_maker(source: Region, destination: Region, topics: str) -> Process:
    directory = source.stage.directory / "mirror-maker" / "1"
    directory.mkdir(parents=True)
    internal = ("checkpoints.topic", "heartbeats.topic", "offset-syncs.topic")
    internal_stores = ("offset.storage", "status.storage", "config.storage")
    settings = {
        "clusters": "source,destination",
        "source.bootstrap.servers": source.address,
        "destination.bootstrap.servers": destination.address,
        "source->destination.enabled": "true",
        # With heartbeats it would run a second worker for the other direction.
        "emit.heartbeats.enabled": "false",
        "topics": topics,
        "replication.factor": 1,
        **{f"{name}.replication.factor": 1 for name in internal + internal_stores},
    }
    write_properties(directory / "mm2.properties", settings)
    # The collector and the compilers of Kafka's own script. The tests' usual switches would make it slower.
    java = ["java", "-Xms256m", "-Xmx2g", "-XX:+UseG1GC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    main = ["-cp", apache_kafka.class_path(*MIRROR_MAKER), "org.apache.kafka.connect.mirror.MirrorMaker"]
    process = Process()
    source.stage.stack.callback(process.end)
    process.spawn([*java, *main, str(directory / "mm2.properties")], str(directory / "mirror-maker.log"))
    return process


class Race:
    """Both ways between the same two clusters. One is idle while the other copies."""

    def __init__(self, stage: Stage, megabytes_per_second: float) -> None:
        self.stage, self.rate = stage, int(megabytes_per_second * 1e6 / RECORD_BYTES)
        self.source, self.destination = (Region(stage, name).format().start() for name in ("source", "destination"))
        self.mirror = Way("mirror", "mirror", "mirror", 3)
        self.maker = Way("MirrorMaker 2", "maker", "source.maker", 20)
        for way in (self.mirror, self.maker):
            self.source.create(f"{way.prefix}-bulk", PARTITIONS)
            self.source.create(f"{way.prefix}-probes", 1)
        maker = start_mirror_maker(self.source, self.destination, "maker-.*")
        self.processes = {"source": self.source.node, "destination": self.destination.node, "MirrorMaker 2": maker}
        link = Link("there", self.source, self.destination).configure("--create", {})
        for topic in ("mirror-bulk", "mirror-probes"):
            link.start(topic)
            link.await_mirroring(topic)
        self.watchers: dict[str, Watcher] = {}
        for way in (self.mirror, self.maker):
            self.destination.await_topic(f"{way.copied_prefix}-bulk", PARTITIONS, 2 * TIMEOUT)
            self.destination.await_topic(f"{way.copied_prefix}-probes", 1)
            self.watchers[way.name] = Watcher(self.destination.address, f"{way.copied_prefix}-probes")
        stage.start(*self.watchers.values())

    def turn(self, way: Way, seconds: int) -> tuple[dict[str, float], list[float]]:
        """Writes for so long, and waits until all is copied. Returns the CPU and the lags."""
        prober, arrived = (
            Prober(self.source.address, f"{way.prefix}-probes", way.probes),
            self.watchers[way.name].arrived,
        )
        places = [TopicPartition(f"{way.copied_prefix}-bulk", partition) for partition in range(PARTITIONS)]
        way.records += self.rate * seconds
        options = f"--bootstrap-server {self.source.address} --topic {way.prefix}-bulk --record-size {RECORD_BYTES}"
        options += f" --num-records {self.rate * seconds} --throughput {self.rate}"
        with self.destination.asker() as asker:

            def is_copied() -> bool:
                return sum(asker.get_watermark_offsets(place, TIMEOUT)[1] for place in places) >= way.records

            before = {name: process.cpu_seconds() for name, process in self.processes.items()}
            self.stage.start(prober)
            output_of(binary(), "producer-perf-test", *options.split())
            self.stage.finish(prober)
            self.stage.until(f"the {way.name} has copied {way.records} records", is_copied)
            self.stage.until(f"the {way.name} has copied the probes", lambda: prober.next - 1 in arrived)
            cpu = {name: process.cpu_seconds() - before[name] for name, process in self.processes.items()}
        way.probes = prober.next
        # A record may reach the consumer before its producer has the acknowledgement.
        return cpu, [max(0, arrived[number] - at) * 1000 for number, at in prober.acknowledged.items()]


def cost(stage: Stage, megabytes_per_second: float) -> None:
    race = Race(stage, megabytes_per_second)
    ways = (race.mirror, race.maker)
    for way in ways:
        race.turn(way, way.warm_up_seconds)
    for way in ways * TURNS:
        cpu, lags_ms = race.turn(way, TURN_SECONDS)
        way.turns.append(cpu)
        way.lags_ms += lags_ms
    stage.finish(*race.watchers.values())

    megabytes = race.rate * RECORD_BYTES * TURNS * TURN_SECONDS / 1e6
    print(f"cost of {megabytes:.0f} MB at {megabytes_per_second:g} MB/s, in {TURNS} turns for each way:")
    for way in ways:
        print(f"  {way.name}")
        for process in (name for name in race.processes if way is race.maker or name != race.maker.name):
            turns = ", ".join(f"{turn[process]:.2f}" for turn in way.turns)
            print(f"    CPU of {process}: {way.cpu(process):.2f} s ({turns})")
        lags = f"p50 {way.lag_ms(0.5):.1f}, p99 {way.lag_ms(0.99):.1f}, max {way.lag_ms(1):.1f}"
        print(f"    lag in ms, of {len(way.lags_ms)} probes: {lags}")
    ours, theirs = race.mirror.cpu("destination"), race.maker.cpu(race.maker.name)
    print(f"  the destination with the mirror takes {ours / theirs:.0%} of the CPU of MirrorMaker 2 alone,")
    print(f"  and {ours / (theirs + race.maker.cpu('destination')):.0%} of MirrorMaker 2 with its destination")
    build = "is VLTAVA an optimised build, and the machine idle?"
    assert ours <= SHARE_MAX * theirs, f"expected at most {SHARE_MAX:.0%} of MirrorMaker's CPU; {build}"
    assert race.mirror.lag_ms(0.99) < LAG_MS_MAX, f"expected a lag below {LAG_MS_MAX} ms; {build}"
