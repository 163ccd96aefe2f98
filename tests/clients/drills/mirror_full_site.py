"""A secured cluster with all features turned on, and the applications that use them."""

import json
import threading
from collections import defaultdict
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple, Self

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from drills.ecosystem.connect import MAIN, RELEASE, add_connector
from drills.mirror_cluster import TIMEOUT, Stage
from drills.mirror_switch import CONSUMERS, PATIENCE, PRODUCERS, Clients, Site
from drills.platforms import encoded
from support import apache_kafka
from support.crash_txn import client
from support.masked_site import SECRET
from support.mixed_cluster import PASSWORD, jaas
from support.node import VLTAVA, Process, free_ports, write_properties
from support.s3_server import S3Server
from support.tiered_cluster import EAGER, EARLIEST, Brokers, Topic, replicated
from support.web import Web

# The topic that the consumers, the share group and Streams of MovingClients.java read.
NUMBERS = "java-idempotent"
CUSTOMER = {
    "type": "record",
    "name": "Customer",
    "fields": [
        {"name": "number", "type": "long"},
        {"name": "customer", "type": "string", "confluent:tags": ["CUSTOMER"]},
        {"name": "ssn", "type": "string", "confluent:tags": ["PII"]},
    ],
}
# The listeners whose clients a switch does not send on, so that the drill can look at the standby.
KEPT_LISTENERS = ("BROKER", "LOCAL")
RIGHTS = (
    "--allow-principal User:link --operation Describe --cluster",
    "--allow-principal User:link --operation Read --topic /tags/ --resource-pattern-type prefixed",
    "--allow-principal User:analyst --operation Read --topic customers --group reader",
)


class Record(NamedTuple):
    offset: int
    timestamp: int
    key: bytes
    value: bytes
    headers: Any


Records = dict[tuple[str, int], list[Record]]


class FullSite(Site):
    """One node with a registry, tables, master keys, tokens, and a bucket of its own."""

    def __init__(self, stage: Stage, name: str, keys: Path) -> None:
        self.keys, self.store = keys, stage.stack.enter_context(S3Server())
        super().__init__(stage, name, 1)
        self.api = Brokers(self.ports)
        # The readers of tables take the name of a user for its password.
        self.tool("configs --alter --user analyst --add-config SCRAM-SHA-256=[password=analyst]")
        for rights in RIGHTS:
            self.tool(f"acls --add {rights}")

    def format(self, program: str = VLTAVA, more: dict[int, dict[str, Any]] | None = None) -> Self:
        [port] = free_ports(1)
        self.local = f"127.0.0.1:{port}"
        self.node.add_listener("LOCAL", port, port, "SASL_SSL")
        self.registry = Web(self.open_http("schema.registry.listener")[1], f"admin:{PASSWORD}")
        tiering = {key: value for key, value in EAGER.items() if "listener" not in key}
        # Both buckets have the same name, so only with a prefix does the mirror of a tiered topic keep its id.
        self.node.settings |= tiering | replicated(1) | self.store.properties(prefix=f"{self.name}/")
        self.node.settings |= {
            "listener.name.local.scram-sha-256.sasl.jaas.config": jaas("scram"),
            "encryption.keys.location": self.keys,
            "delegation.token.secret.key": "the same in both clusters",
            "iceberg.location": self.directory / "lake",
            "iceberg.commit.interval.ms": 1000,
        }
        return super().format(program, more)

    def change_only_here(self, line: str) -> None:
        """Runs a tool with the client id whose changes a cluster takes even after it has sent its clients on."""
        write_properties(file := self.directory / "standby.properties", {"client.id": "standby"})
        self.tool(f"{line} --command-config {file}")

    def topic(self, name: str, partition: int = 0) -> Topic:
        return Topic(self.api, name, partition)

    def secured(self, address: str, user: str, password: str) -> dict[str, Any]:
        """The settings of librdkafka."""
        tls = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(self.trust)}
        login = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": password}
        return {"bootstrap.servers": address, "log_level": 0} | tls | login

    def register(self, subject: str, schema: Any) -> int:
        return int(self.registry.ok("POST", f"/subjects/{subject}/versions", {"schema": json.dumps(schema)})["id"])

    def records(self, *topics: str, settings: dict[str, Any] | None = None) -> Records:
        """The committed records by topic and partition. Without `settings`, a super user reads them here."""
        own = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 20}
        with closing(Consumer((settings or client(self.address)) | own)) as consumer:
            known = consumer.list_topics(timeout=TIMEOUT).topics
            found: Records = {(topic, partition): [] for topic in topics for partition in known[topic].partitions}
            consumer.assign([TopicPartition(*place, EARLIEST) for place in found])
            unread = set(found)
            while unread:
                message: Any = consumer.poll(TIMEOUT)
                assert message is not None, f"{unread} cannot be read at the {self.name}"
                place = message.topic(), message.partition()
                if message.error():
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    unread.discard(place)
                else:
                    parts = message.offset(), message.timestamp()[1], message.key(), message.value(), message.headers()
                    found[place].append(Record(*parts))
        return found

    def values(self, topic: str, settings: dict[str, Any] | None = None) -> list[bytes]:
        return [one.value for _, its in sorted(self.records(topic, settings=settings).items()) for one in its]


class Feed:
    """Writes to each topic and to the file of Connect's source. It knows only the address of the first cluster."""

    def __init__(self, site: FullSite) -> None:
        self.stage, self.file = site.stage, site.stage.directory / "in"
        self.schema_id = site.register("customers-value", CUSTOMER)
        self.producer = Producer(site.secured(site.public, "app", PASSWORD) | {"enable.idempotence": True})
        self.acknowledged, self.errors = defaultdict[str, list[bytes]](list), list[KafkaError]()
        # Java's producer has used the small numbers.
        self.number = 1_000_000
        self.file.touch()

    def write(self) -> None:
        self.number += 1
        customer = {"number": self.number, "customer": f"customer-{self.number % 3}", "ssn": SECRET}
        self.send("customers", encoded(self.schema_id, CUSTOMER, customer), customer["customer"])
        for topic in NUMBERS, "archive":
            self.send(topic, b"%d" % self.number, str(self.number))
        with self.file.open("a") as file:
            file.write(f"{self.number}\n")
        self.acknowledged["lines"].append(b"%d" % self.number)
        self.producer.poll(0)

    def send(self, topic: str, value: bytes, key: object) -> None:
        def note(error: KafkaError | None, _: object) -> None:
            if error:
                self.errors.append(error)
            else:
                self.acknowledged[topic].append(value)

        self.producer.produce(topic, value, str(key), on_delivery=note)

    def write_and_wait(self, count: int) -> None:
        for _ in range(count):
            self.write()
        assert self.producer.flush(PATIENCE) == 0 and not self.errors, f"the producer has failed: {self.errors}"


class JavaClients(Clients):
    """The consumers, the share group and Streams of MovingClients.java.

    Its producers end at once, because the clusters can be compared only while nothing is written.
    """

    def __init__(self, site: Site) -> None:
        self.stage, folder = site.stage, site.stage.directory
        self.roles = [("java", role) for role in (*PRODUCERS, *CONSUMERS, "share", "streams")]
        self.said = defaultdict(list)
        given = [site.public, str(site.trust), PASSWORD, str(folder / "state")]
        jars = apache_kafka.class_path(more=(f"org.apache.kafka:kafka-streams:{apache_kafka.RELEASE}",))
        program = apache_kafka.start_source("MovingClients", folder, *given, jars=jars)
        self.programs = [program]
        self.stage.stack.callback(program.kill)
        threading.Thread(target=self.listen, args=("java", program), daemon=True).start()
        self.await_progress()
        self.end_producers()

    def failures(self) -> list[str]:
        return [f"{role}: {why}" for library, role in self.roles for why in self.values(library, role, "fatal")]


class Connect(Process):
    """A worker whose exactly-once source copies a file to the topic `lines`, and whose sink copies that to a file."""

    def __init__(self, site: Site, source: Path) -> None:
        folder, [port] = site.stage.directory, free_ports(1)
        self.web, self.sink = Web(port), folder / "out"
        write_properties(file := folder / "connect.properties", self.settings(site))
        artifacts = tuple(f"org.apache.kafka:connect-{name}:{RELEASE}" for name in ("runtime", "file"))
        command = apache_kafka.Jvm(RELEASE, artifacts).command(MAIN, "-Xmx256m", f"-Djava.io.tmpdir={folder}")
        self.spawn([*command, str(file)], str(folder / "connect.log"))
        site.stage.stack.callback(self.end)
        reading = {"connector.class": "FileStreamSource", "file": str(source), "topic": "lines"}
        writing = {"connector.class": "FileStreamSink", "file": str(self.sink), "topics": "lines"}
        add_connector(self, port, "source", reading)
        add_connector(self, port, "sink", writing)

    def settings(self, site: Site) -> dict[str, Any]:
        login = dict(line.split("=", 1) for line in Path(site.login("app")).read_text().splitlines())
        prefixes = "", "producer.", "consumer.", "admin."
        settings: dict[str, Any] = {prefix + key: value for prefix in prefixes for key, value in login.items()}
        for kind in "offset", "config", "status":
            settings |= {f"{kind}.storage.topic": f"connect-{kind}", f"{kind}.storage.replication.factor": 1}
        return settings | {
            "listeners": self.web.url,
            "group.id": "connect",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "exactly.once.source.support": "enabled",
            "plugin.discovery": "service_load",
            "offset.storage.partitions": 1,
            "status.storage.partitions": 1,
            "offset.flush.interval.ms": 1000,
            "consumer.isolation.level": "read_committed",
        }

    def failures(self) -> list[str]:
        assert self.is_running(), "the worker of Connect has ended"
        connectors = self.web.ok("GET", "/connectors?expand=status")
        tasks = [(name, task) for name, its in connectors.items() for task in its["status"]["tasks"]]
        return [f"Connect's {name}: {task['trace']}" for name, task in tasks if task["state"] == "FAILED"]

    def copied(self) -> set[bytes]:
        """The lines of the sink, which may repeat some."""
        return set(self.sink.read_bytes().split()) if self.sink.exists() else set()
