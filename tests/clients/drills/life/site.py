"""A cluster of a life: its nodes on small disks of their own, its tools, and its records as a new reader gets them."""

import base64
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient

from drills.life.ledger import Finding, Record
from drills.life.plan import Plan
from drills.life.records import number_in
from support.node import write_properties
from support.nodes import Member, Nodes
from support.s3_server import S3Server
from support.tiered_cluster import replicated
from support.web import Web

# How long a cluster without faults may take for anything.
PATIENCE_SECONDS = 120
DISK_SIZE = "2G"
# Each process of a node runs in the group with this id plus the node's, by which its packets are known.
FIRST_GROUP = 61_000
SCRAM = "SCRAM-SHA-256"
# Short intervals let weeks pass in minutes.
HURRY = {
    "log.roll.ms": 3000,
    "log.retention.ms": -1,
    "log.retention.check.interval.ms": 1000,
    "log.initial.task.delay.ms": 0,
    "log.segment.delete.delay.ms": 2000,
    "log.cleaner.backoff.ms": 1000,
    "log.index.size.max.bytes": 65536,
    "log.journal.bytes": 1 << 20,
    "metadata.log.max.snapshot.interval.ms": 20_000,
    "replica.lag.time.max.ms": 10_000,
    "remote.log.manager.task.interval.ms": 1000,
    "diskless.sweep.interval.ms": 2000,
    "leader.imbalance.check.interval.seconds": 20,
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "share.coordinator.state.topic.num.partitions": 2,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 2,
    "undo.window.ms": 300_000,
}


class Journal:
    """The file that says what happened when. Its times are in UTC, like those in the nodes' logs."""

    def __init__(self, path: Path) -> None:
        self.file = path.open("a", buffering=1)

    def write(self, kind: str, text: str) -> None:
        who = threading.current_thread().name
        self.file.write(f"{time.strftime('%H:%M:%S', time.gmtime())} {who} {kind}: {text}\n")


class Said(NamedTuple):
    """The outcome of a command."""

    is_done: bool
    text: str


class Partition(NamedTuple):
    topic: str
    id: int
    leader: int
    replicas: list[int]
    in_sync: list[int]


def patiently(check: Callable[[], object]) -> None:
    """Repeats a check until it raises no finding. One that lasts too long is raised."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            check()
            return
        except (Finding, KafkaException) as error:
            if time.monotonic() > deadline:
                raise error if isinstance(error, Finding) else Finding("a client is stuck", str(error)) from error
        time.sleep(1)


class Site(Nodes):
    """A cluster with a bucket, master keys and schema registries. `program` is what its nodes and tools run."""

    def __init__(self, directory: Path, roles: Mapping[int, str], plan: Plan, program: str, journal: Journal) -> None:
        directory.mkdir()
        self.plan, self.program, self.journal = plan, program, journal
        self.store, self.keys, self.certs = S3Server(plan.seed), directory.parent / "keys", directory.parent / "certs"
        self.admin_file = directory / "admin.properties"
        # The nodes that were stopped on purpose.
        self.stopped: set[int] = set()

        factor = min(3, sum("broker" in it for it in roles.values()))
        settings = HURRY | replicated(factor) | self.store.properties(chunk_size=4096) | self.security()
        settings |= {
            "default.replication.factor": factor,
            "min.insync.replicas": min(factor, 2),
            "auto.create.topics.enable": "false",
            "remote.log.storage.system.enable": "true",
            "encryption.keys.location": self.keys,
            "serving.threads": plan.threads,
        }
        if plan.syncs_each_record:
            settings["log.flush.interval.messages"] = 1
        super().__init__(directory, roles, settings)
        self.cluster_id = "A" + base64.urlsafe_b64encode(os.urandom(15)).decode() + "Q"
        login = "admin:admin" if plan.has_logins else ""
        self.registry = Web(self.open_http("schema.registry.listener")[1], login)
        write_properties(self.admin_file, self.tool_settings("admin"))

    def security(self) -> dict[str, Any]:
        """The settings of the nodes for the plan's protocol. Between controllers there is no login."""
        settings = {"listener.security.protocol.map": f"PLAINTEXT:{self.plan.security},CONTROLLER:PLAINTEXT"}
        if not self.plan.has_logins:
            return settings
        return settings | {
            "inter.broker.listener.name": "PLAINTEXT",
            "sasl.enabled.mechanisms": SCRAM,
            "sasl.mechanism.inter.broker.protocol": SCRAM,
            "listener.name.plaintext.scram-sha-256.sasl.jaas.config": jaas("admin"),
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": str(self.certs / "node.pem"),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(self.certs / "trust.pem"),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:ANONYMOUS",
        }

    def tool_settings(self, user: str) -> dict[str, str]:
        """The settings of a tool, a link or Java's client. Each user's password is its name."""
        settings = {"bootstrap.servers": self.address, "security.protocol": self.plan.security}
        if self.plan.has_logins:
            settings |= {"sasl.mechanism": SCRAM, "sasl.jaas.config": jaas(user)}
        if self.plan.security == "SASL_SSL":
            settings |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(self.certs / "trust.pem")}
        return settings

    def client(self, user: str = "admin") -> dict[str, Any]:
        """The settings of librdkafka."""
        settings = {"bootstrap.servers": self.address, "security.protocol": self.plan.security}
        if self.plan.has_logins:
            settings |= {"sasl.mechanism": SCRAM, "sasl.username": user, "sasl.password": user}
            settings |= {"ssl.ca.location": str(self.certs / "trust.pem")}
        return settings

    def begin(self) -> None:
        """Gives each node its disk, and starts all."""
        self.store.__enter__()
        for node in self.servers.values():
            node.data.mkdir(parents=True)
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE}", "life", node.data], check=True)
            self.format_node(node)
            self.launch(node)
        self.admin = AdminClient(self.client() | {"log_level": 0, "reconnect.backoff.max.ms": 1000})
        patiently(self.check_whole)

    def remove_disks(self) -> None:
        self.store.__exit__()
        for node in self.servers.values():
            subprocess.run(["umount", node.data], check=True)

    def format_node(self, node: Member) -> None:
        user = ["--add-scram", f"{SCRAM}=[name=admin,password=admin]"] if self.plan.has_logins else []
        node.format(*user, program=self.program, cluster_id=self.cluster_id)

    def launch(self, node: Member) -> None:
        self.journal.write("starts", f"{self.directory.name} {node.id}")
        command = [self.program, "server", node.file]
        node.spawn(command, node.file + ".log", stdout=subprocess.DEVNULL, group=FIRST_GROUP + node.id)
        self.stopped.discard(node.id)

    def halt(self, node: Member, how: signal.Signals) -> None:
        self.journal.write(how.name, f"{self.directory.name} {node.id}")
        self.stopped.add(node.id)
        node.process.send_signal(how)
        try:
            code = node.process.wait(PATIENCE_SECONDS)
        except subprocess.TimeoutExpired as error:
            raise Finding("a node does not stop", node.file) from error
        if code not in (0, -how):
            raise Finding("a node fails", f"{node.file} has exited with {code}")

    def tool(self, *words: object, seconds: float = PATIENCE_SECONDS) -> Said:
        """Runs a command, and kills it after `seconds`."""
        arguments = [str(word) for word in words]
        connection = ["--bootstrap-server", self.address, "--command-config", str(self.admin_file)]
        self.journal.write("runs", f"{self.directory.name}: {' '.join(arguments)}")
        command = ["timeout", "--signal=KILL", str(seconds), self.program, *arguments, *connection]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        text = (done.stdout + done.stderr).strip()
        self.journal.write(f"{words[0]} exits with {done.returncode}", text[-1500:].replace("\n", "\n    "))
        if "panicked" in text:
            raise Finding("a tool panics", text)
        return Said(done.returncode == 0, text)

    def insist(self, *words: object) -> None:
        """Repeats a command until it succeeds."""

        def check() -> None:
            if not (said := self.tool(*words)).is_done:
                raise Finding("a command is refused", f"{words}: {said.text}")

        patiently(check)

    def partitions(self, topic: str | None = None) -> list[Partition]:
        """The partitions of all topics, or of one, as some broker knows them."""
        topics = self.admin.list_topics(timeout=10).topics
        return [
            Partition(name, it.id, it.leader, it.replicas, it.isrs)
            for name, found in sorted(topics.items())
            for it in found.partitions.values()
            if topic in (None, name)
        ]

    def check_whole(self) -> None:
        """Checks that all brokers serve, and that all replicas are in sync."""
        if len(self.admin.list_topics(timeout=10).brokers) < len(self.brokers):
            raise Finding("a broker does not return", self.directory.name)
        if behind := [it for it in self.partitions() if it.leader < 0 or len(it.in_sync) < len(it.replicas)]:
            raise Finding("a replica does not catch up", f"{self.directory.name}: {behind[:3]}")

    def consumer(self, user: str = "admin", group: str = "nobody") -> Consumer:
        own = {"group.id": group, "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True}
        quick = {"fetch.wait.max.ms": 50, "log_level": 0, "auto.offset.reset": "earliest"}
        return Consumer(self.client(user) | own | quick)

    def read(self, topic: str) -> list[Record]:
        """All committed records of a topic."""
        unfinished = {it.id for it in self.partitions(topic)}
        deadline, records = time.monotonic() + PATIENCE_SECONDS, []
        with closing(self.consumer()) as consumer:
            consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unfinished])
            while unfinished:
                if time.monotonic() > deadline:
                    raise Finding("a reader is stuck", f"{self.directory.name}: {topic} {unfinished}")
                for message in consumer.consume(1000, 0.1):
                    if (error := message.error()) is None:
                        records.append(Record(message.partition(), message.offset(), number_in(message.value())))
                    elif error.code() == KafkaError._PARTITION_EOF:
                        unfinished.discard(message.partition())
        return records


def jaas(user: str) -> str:
    return f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{user}" password="{user}";'
