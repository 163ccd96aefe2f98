"""The clusters of the mirror drills, the link between two of them, and the batches in their files."""

import json
import struct
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support import apache_kafka
from support.crash import Load
from support.crash_txn import client
from support.mixed_cluster import Relay
from support.node import VLTAVA, binary, free_ports, until, write_properties
from support.nodes import BOTH, Nodes

TIMEOUT = 60
CLUSTER_IDS = {
    "source": "4L6g3nShT-eMCtK--X86sw",
    "destination": "MkU3OEVBNTcwNTJENDM2Qg",
    "hub": "q1Sh-9_ISia_zwGINzRvyQ",
}
# Kafka's console consumer.
JAVA_TOOLS = (f"org.apache.kafka:kafka-tools:{apache_kafka.RELEASE}",)


class Stage:
    """The directory of a drill, with all that must end with it."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.directory, self.stack = directory, stack
        self.loads: list[Load] = []

    def start(self, *loads: Load) -> None:
        for load in loads:
            self.loads.append(load)
            self.stack.callback(load.stop)
            load.start()

    def check_loads(self) -> None:
        for load in self.loads:
            assert load.failure is None, f"a {type(load).__name__} at {load.address} has failed: {load.failure}"

    def until(self, what: str, condition: Callable[[], object], seconds: float = TIMEOUT) -> None:
        """Waits for a condition, but not after a client has failed."""

        def holds() -> object:
            self.check_loads()
            return condition()

        until(what, holds, seconds)

    def finish(self, *loads: Load) -> None:
        for load in loads:
            load.stop()
        for load in loads:
            load.join(TIMEOUT)
            assert not load.is_alive(), f"a {type(load).__name__} at {load.address} does not end"
        self.check_loads()


@contextmanager
def stage_in(directory: Path) -> Iterator[Stage]:
    with ExitStack() as stack:
        try:
            yield Stage(directory, stack)
        except Exception as failure:
            failure.add_note(f"The nodes' logs are {directory}/*/*/*.log, beside their data.")
            raise


def run(*command: str, seconds: float = 2 * TIMEOUT) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=seconds)


def output_of(*command: str, seconds: float = 2 * TIMEOUT) -> str:
    done = run(*command, seconds=seconds)
    said = done.stdout[-2000:] + done.stderr[-4000:]
    assert done.returncode == 0, f"`{' '.join(command)}` ends with {done.returncode}, not 0:\n{said}"
    return done.stdout


@dataclass(frozen=True)
class Batch:
    """A batch of records as a segment has it."""

    data: bytes
    offset: int
    end: int
    producer: int
    is_transactional: bool
    is_marker: bool


def batches_of(segment: bytes) -> Iterator[Batch]:
    """The whole batches. A killed node may leave a part of one more."""
    position = 0
    while position + 61 <= len(segment):
        offset, length, attributes, last_delta, producer = struct.unpack_from(">qi9xhi16xq", segment, position)
        if length <= 0 or position + 12 + length > len(segment):
            return
        data = segment[position : position + 12 + length]
        yield Batch(data, offset, offset + last_delta + 1, producer, bool(attributes & 0x10), bool(attributes & 0x20))
        position += len(data)


class Region(Nodes):
    """Nodes with the given roles. Other clusters reach the first one at `link_address`, a listener of its own."""

    def __init__(self, stage: Stage, name: str, roles: dict[int, str] | None = None, has_relay: bool = False) -> None:
        roles = roles or {1: BOTH}
        settings = self.settings(sum("broker" in its for its in roles.values()))
        super().__init__(stage.directory / name, roles, settings, listener="BROKER")
        self.stage, self.name, self.node = stage, name, next(iter(self.servers.values()))
        self.cluster_id = CLUSTER_IDS.get(name, self.cluster_id)
        [self.link_port] = free_ports(1)
        self.relay = Relay(self.link_port) if has_relay else None
        told = self.relay.port if self.relay else self.link_port
        self.link_address = f"127.0.0.1:{told}"
        if len(roles) == 1:
            self.node.add_listener("LINK", self.link_port, told)
        stage.stack.callback(self.end)

    @staticmethod
    def settings(replicas: int) -> dict[str, Any]:
        return {
            "auto.create.topics.enable": "false",
            "min.insync.replicas": min(2, replicas),
            "offsets.topic.num.partitions": 3,
            "offsets.topic.replication.factor": replicas,
            "transaction.state.log.num.partitions": 3,
            "transaction.state.log.replication.factor": replicas,
            "transaction.state.log.min.isr": min(2, replicas),
            "group.initial.rebalance.delay.ms": 0,
        }

    def format(self, program: str = VLTAVA, more: dict[int, dict[str, Any]] | None = None) -> Self:
        """`more` has further settings, by the id of their node."""
        for id_, settings in (more or {}).items():
            self.servers[id_].settings |= settings
        return super().format(program)

    def start(self, program: str = VLTAVA) -> Self:
        """Waits until all brokers serve, and all partitions have leaders."""
        super().start(program)
        admin = AdminClient(client(self.address))

        def serves() -> bool:
            try:
                metadata = admin.list_topics(timeout=2)
            except KafkaException:
                return False
            leaders = (one.leader for topic in metadata.topics.values() for one in topic.partitions.values())
            return len(metadata.brokers) == len(self.brokers) and all(leader >= 0 for leader in leaders)

        self.stage.until(f"{program} serves at the {self.name}", serves)
        return self

    def create(self, topic: str, partitions: int) -> None:
        admin = AdminClient(client(self.address))
        admin.create_topics([NewTopic(topic, partitions, len(self.brokers))])[topic].result(TIMEOUT)
        self.await_topic(topic, partitions)

    def await_topic(self, topic: str, partitions: int, seconds: float = TIMEOUT) -> None:
        admin = AdminClient(client(self.address))

        def has_leaders() -> bool:
            found = admin.list_topics(timeout=TIMEOUT).topics.get(topic)
            return found is not None and sum(one.leader >= 0 for one in found.partitions.values()) == partitions

        self.stage.until(f"the {self.name} has the topic {topic}", has_leaders, seconds)

    def asker(self, group: str = "asker") -> closing[Any]:
        """A consumer that never joins its group."""
        settings = {"group.id": group, "enable.auto.commit": False, "isolation.level": "read_uncommitted"}
        return closing(Consumer(client(self.address, **settings)))

    def committed(self, group: str, topic: str, partitions: int) -> list[int]:
        """A group's offsets; negative where it has none."""
        with self.asker(group) as asker:
            places = [TopicPartition(topic, partition) for partition in range(partitions)]
            return [one.offset for one in asker.committed(places, TIMEOUT)]

    def batches(self, topic: str, partition: int) -> list[Batch]:
        segments = sorted((self.node.data / f"{topic}-{partition}").glob("*.log"))
        return [batch for segment in segments for batch in batches_of(segment.read_bytes())]


class Link:
    """A cluster mirror, by `vltava cluster-mirrors` at its destination."""

    def __init__(self, name: str, source: Region, destination: Region) -> None:
        self.name, self.source, self.destination = name, source, destination

    def command(self, *arguments: str) -> list[str]:
        where = ["--bootstrap-server", self.destination.address, "--mirror", self.name]
        return [binary(), "cluster-mirrors", *where, *arguments]

    def ask(self, *arguments: str) -> Any:
        return json.loads(output_of(*self.command(*arguments, "--json")))

    def configure(self, verb: str, settings: dict[str, Any]) -> Self:
        """`verb` is --create or --alter."""
        file = self.destination.directory / f"{self.name}.properties"
        write_properties(file, {"bootstrap.servers": self.source.link_address} | settings)
        output_of(*self.command(verb, "--mirror-config", str(file)))
        return self

    def start(self, topic: str, *options: str) -> Any:
        answer = self.ask("--start", "--topics", topic, *options)
        assert answer["started"] == [topic], f"the mirror of {topic} should have started: {answer}"
        return answer

    def stop(self, topic: str, *options: str) -> Any:
        """The topic's part of the report, with the partitions in order."""
        (report,) = self.ask("--stop", "--topics", topic, "--timeout", str(TIMEOUT), *options)["topics"]
        report["partitions"].sort(key=lambda one: one["partition"])
        return report

    def partitions(self, topic: str) -> list[Any]:
        mirrors = self.ask("--describe")["mirrors"]
        topics = [one for mirror in mirrors for one in mirror["topics"] if one["topic"] == topic]
        return sorted((one for its in topics for one in its["partitions"]), key=lambda one: one["partition"])

    def until(self, topic: str, what: str, condition: Callable[[list[Any]], object]) -> None:
        """Waits until the description of a topic's partitions meets a condition. A failure shows the last one."""
        found: list[Any] = []

        def holds() -> object:
            found[:] = self.partitions(topic)
            assert all(one["state"] != "FAILED" for one in found), f"the mirror of {topic} has failed"
            return found and condition(found)

        try:
            self.source.stage.until(what, holds)
        except AssertionError as failure:
            failure.add_note(f"The mirror {self.name} says: {found}")
            raise

    def await_mirroring(self, topic: str) -> None:
        self.until(topic, f"{topic} is mirrored", lambda found: all(one["state"] == "MIRRORING" for one in found))
