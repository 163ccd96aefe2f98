"""A database of PostgreSQL and its capture, for the tests of captures."""

import io
import json
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import fastavro
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient

from support.access import PLAIN, AccessNode
from support.dev_lake import Dev
from support.node import binary, until
from support.postgres import Postgres
from support.web import Web, tool

PASSWORD = "open-sesame-7141"
POSITIONS = "__vltava_captures"
# The exit codes of the tools.
FAILED, MISREAD, UNANSWERED, DIFFERS = 1, 2, 3, 4
# Confluent's records of Avro begin with a zero and the id of their schema.
AVRO_PREFIX_BYTES = 5
ORDERS = """
CREATE TABLE orders (id int PRIMARY KEY, item text, cups int);
INSERT INTO orders VALUES (1, 'tea', 2), (2, 'coffee', 1)
"""


class Record(NamedTuple):
    key: Any
    value: Any


@contextmanager
def running_dev(folder: Path, *settings: str) -> Iterator[Dev]:
    """A node of `vltava dev`, which must not panic."""
    node = Dev(str(folder / "data"), "iceberg.commit.interval.ms=200", *settings)
    try:
        yield node.start()
        assert "panicked" not in log_of(node)
    finally:
        node.end()


def log_of(node: Dev) -> str:
    return Path(node.directory + ".log").read_text()


def run(address: str, *arguments: object, code: int | None = 0) -> str:
    """All output of a tool, which must end with `code`. Its input has the password of the databases."""
    done = tool(*map(str, arguments), "--bootstrap-server", address, given=PASSWORD)
    assert code in (None, done.returncode), f"exit code {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def as_user(node: AccessNode, user: str, *arguments: object, code: int | None = 0) -> str:
    file = node.directory / f"{user}.properties"
    login = f'sasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN} username="{user}" password="{user}";'
    file.write_text(f"security.protocol=SASL_PLAINTEXT\n{login}")
    return run(f"127.0.0.1:{node.port}", *arguments, "--command-config", file, code=code)


def topics_at(address: str) -> set[str]:
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
    return set(admin.list_topics(timeout=60).topics)


def committed_records(address: str, topic: str) -> list[Record]:
    """The keys and the values as bytes, in the order of each partition. A missing topic has none."""
    settings = {"bootstrap.servers": address, "group.id": "readers", "isolation.level": "read_committed"}
    settings |= {"enable.partition.eof": "true", "enable.auto.commit": "false", "fetch.wait.max.ms": "10"}
    settings |= {"allow.auto.create.topics": "false"}
    records = []
    with closing(Consumer(settings)) as consumer:
        unread = set(consumer.list_topics(topic, timeout=60).topics[topic].partitions)
        consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in unread])
        while unread:
            message = consumer.poll(60)
            assert message is not None, f"{topic} cannot be read to its end"
            if error := message.error():
                assert error.code() == KafkaError._PARTITION_EOF, error
                unread.discard(message.partition())
            else:
                records.append(Record(message.key(), message.value()))
    return records


class Database:
    """A database with the table `orders`. Its user, its capture and the prefix of its topics have its name."""

    def __init__(self, server: Postgres, name: str, options: str = "") -> None:
        self.server, self.name, self.slot = server, name, f"vltava_{name}"
        self.url = f"postgresql://{name}@127.0.0.1:{server.port}/{name}"
        server.sql(f"CREATE DATABASE {name} {options}", f"CREATE ROLE {name} LOGIN PASSWORD '{PASSWORD}'")
        self.sql(ORDERS)

    def sql(self, *statements: str) -> str:
        return self.server.sql(*statements, database=self.name)

    def prepare(self) -> None:
        """Does all that the capture needs to read `orders`."""
        self.sql(f"ALTER ROLE {self.name} REPLICATION", f"CREATE PUBLICATION {self.slot}")
        self.publish("orders")

    def publish(self, table: str) -> None:
        self.sql(f"GRANT SELECT ON {table} TO {self.name}", f"ALTER PUBLICATION {self.slot} ADD TABLE {table}")

    def change_unnoticed(self, *statements: str) -> None:
        """Changes rows of `orders` while it is out of the publication. No statement of PostgreSQL's own could do that
        without a trace, so this writes to the catalog. Altering the table makes the stream look at that again."""
        is_orders = "abs(prrelid::int) = 'orders'::regclass::int"
        move = f"UPDATE pg_publication_rel SET prrelid = -prrelid::int WHERE {is_orders}"
        refresh = "ALTER TABLE orders RESET (fillfactor)"
        self.sql("BEGIN", move, refresh, *statements, move, refresh, "COMMIT")

    def rows(self, table: str = "orders") -> list[dict[str, Any]]:
        return self.server.rows(f"SELECT * FROM {table} ORDER BY id", self.name)

    def slots(self) -> list[str]:
        return self.sql("SELECT slot_name FROM pg_replication_slots WHERE database = current_database()").split()

    def topic(self, table: str = "orders") -> str:
        return f"{self.name}.public.{table}"

    def creation(self, *options: object, url: str = "") -> list[object]:
        """The short command for all tables. It reads the password from its input."""
        source = ["--from", url or self.url, "--tables", "public.*", "--password-file", "-"]
        return ["captures", "--create", "--capture", self.name, *source, *options]

    def connector(self) -> dict[str, Any]:
        """The least settings of Debezium's connector."""
        return {
            "database.hostname": "127.0.0.1",
            "database.port": self.server.port,
            "database.dbname": self.name,
            "database.user": self.name,
            "database.password": PASSWORD,
            "slot.name": self.slot,
            "publication.name": self.slot,
            "topic.prefix": self.name,
        }


class Decoder:
    """Decodes keys and values, with the schemas of a registry."""

    def __init__(self, registry: Web) -> None:
        self.registry = registry
        self.schemas: dict[int, Any] = {}

    def decode(self, data: bytes | None) -> Any:
        """Reads Avro, or JSON with or without its schema."""
        if data is None:
            return None
        if data.startswith(b"{"):
            decoded = json.loads(data)
            return decoded.get("payload", decoded)

        id_ = int.from_bytes(data[:AVRO_PREFIX_BYTES])
        if id_ not in self.schemas:
            text = self.registry.ok("GET", f"/schemas/ids/{id_}")["schema"]
            self.schemas[id_] = fastavro.parse_schema(json.loads(text))
        return fastavro.schemaless_reader(io.BytesIO(data[AVRO_PREFIX_BYTES:]), self.schemas[id_])


class Capture:
    """The capture of a database on a node. It does not exist before `create`."""

    def __init__(self, node: Dev, database: Database) -> None:
        self.node, self.database, self.name = node, database, database.name

    def tool(self, *arguments: object, code: int | None = 0) -> str:
        return run(self.node.address, *arguments, code=code)

    def create(self, *options: object, url: str = "", code: int = 0) -> str:
        return self.tool(*self.database.creation(*options, url=url), code=code)

    def command(self, *options: object, code: int | None = 0) -> str:
        return self.tool("captures", "--capture", self.name, *options, code=code)

    @contextmanager
    def resuming(self) -> Iterator[None]:
        """Gives `--resume` to a capture that will not go on, without waiting until the command gives up."""
        command = [binary(), "captures", "-b", self.node.address, "--capture", self.name, "--resume"]
        with subprocess.Popen(command) as process:
            try:
                yield
            finally:
                process.kill()

    def status(self) -> dict[str, Any]:
        """Empty if there is no such capture."""
        listed = json.loads(tool("captures", "-b", self.node.address, "--json").stdout)
        return next((capture for capture in listed if capture["name"] == self.name), {})

    def report(self) -> dict[str, Any]:
        return self.status().get("report") or {}

    def conditions(self) -> set[str]:
        """The codes that the status of the cluster has for this capture."""
        troubles = json.loads(tool("cluster", "status", "--json", "-b", self.node.address).stdout)["troubles"]
        return {trouble["code"] for trouble in troubles if f"capture {self.name} " in trouble["why"]}

    def until_phase(self, phase: str) -> None:
        until(f"the capture {self.name} is in the state {phase}", lambda: self.report().get("phase") == phase)

    def assert_absent(self) -> None:
        assert not self.status() and not self.database.slots()
        assert not any(topic.startswith(f"{self.name}.") for topic in topics_at(self.node.address))

    def remove(self) -> None:
        """Frees the node for the next test."""
        if self.status():
            self.command("--delete", "--execute")

    def records(self, table: str = "orders") -> list[Record]:
        stored = committed_records(self.node.address, self.database.topic(table))
        # The registry has another port after each start of the node.
        decode = Decoder(self.node.web).decode
        return [Record(decode(key), decode(value)) for key, value in stored]

    def operations(self, table: str = "orders") -> list[tuple[str, int]]:
        """The `op` and the id of each record."""
        return [(value["op"] if value else "tombstone", key["id"]) for key, value in self.records(table)]

    def last_rows(self, table: str = "orders") -> list[dict[str, Any]]:
        """The rows that compaction would leave."""
        last = {key["id"]: value for key, value in self.records(table)}
        return [value["after"] for _, value in sorted(last.items()) if value]

    def until_equal(self, table: str = "orders") -> None:
        wanted = self.database.rows(table)
        until(f"the topic of {table} has {wanted[:5]}", lambda: self.last_rows(table) == wanted)

    def until_lake_equal(self) -> None:
        """Waits until the Iceberg table of `orders` has the rows of the database."""
        name, wanted, readers = f"{self.name}_public_orders", self.database.rows(), self.node.readers
        # A table gets its columns with its first row.
        readers.until_table(name, 1)
        query = f"SELECT id, item, cups FROM lake.kafka.{name} ORDER BY id"
        until(f"the table {name} has {wanted[:5]}", lambda: readers.sql(query) == wanted)
