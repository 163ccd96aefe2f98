"""A cluster with users and masked topics, whose records have a planted secret."""

import io
import json
import re
import struct
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any

import fastavro
from confluent_kafka import KafkaError, Producer

from support.access import PLAIN
from support.messages import Connection, Fields
from support.node import free_ports, listens, until, write_properties
from support.tiered_cluster import BEGIN
from support.topic_kinds import Site, done
from support.web import Web, tool

SECRET = "planted-078-05-1120"
# The password of each is the name. admin may do everything, ann may see all tags, and bob none.
USERS = ("admin", "ann", "bob")
PERSON: dict[str, Any] = {
    "type": "record",
    "name": "Person",
    "fields": [{"name": "name", "type": "string"}, {"name": "ssn", "type": "string"}],
}
TAGGED = PERSON | {"fields": [PERSON["fields"][0], PERSON["fields"][1] | {"confluent:tags": ["PII"]}]}
# The fields of a batch and of a record in the output of dump-log that masking must keep.
KEPT = re.compile(
    r"\b(?:baseOffset|lastOffset|count|baseSequence|lastSequence|producerId|producerEpoch|partitionLeaderEpoch"
    r"|isTransactional|isControl|CreateTime|compresscodec|isvalid|offset|sequence|key|endTxnMarker): \S+"
)


def person(schema_id: int, number: int, ssn: str = SECRET, more: str = "") -> bytes:
    out = io.BytesIO()
    fastavro.schemaless_writer(out, PERSON, {"name": f"person {number}{more}", "ssn": ssn})
    return struct.pack(">bi", 0, schema_id) + out.getvalue()


class MaskedSite(Site):
    """The listener of `Site` is for nodes, and its clients are super users. The `USERS` log in on another."""

    def __init__(self, directory: Path, count: int = 1, **more: Any) -> None:
        known = " ".join(f'user_{user}="{user}"' for user in USERS)
        settings = {
            "listener.security.protocol.map": "USERS:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
            "super.users": "User:admin;User:ANONYMOUS",
            "allow.everyone.if.no.acl.found": "true",
        }
        super().__init__(directory, count, **settings | more)
        self.user_ports = dict(zip(self.servers, free_ports(count), strict=True))
        for id_, node in self.servers.items():
            node.settings["listeners"] = f"USERS://127.0.0.1:{self.user_ports[id_]},{node.settings['listeners']}"
            node.settings["listener.name.users.plain.sasl.jaas.config"] = f"{PLAIN} {known};"
        self.user_address = f"127.0.0.1:{self.user_ports[1]}"

    def grant(self) -> None:
        """ann and bob may do everything with all topics, and ann may see all tags."""
        both = "--allow-principal User:ann --allow-principal User:bob"
        for acl in (
            f"{both} --operation All --topic *",
            f"{both} --operation Describe --operation DescribeConfigs --cluster",
            "--allow-principal User:ann --operation Read --topic /tags/ --resource-pattern-type prefixed",
        ):
            self.run("acls", "--add", *acl.split())

    def login(self, user: str) -> dict[str, str]:
        """The settings of librdkafka."""
        secured = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
        return secured | {"bootstrap.servers": self.user_address, "sasl.username": user, "sasl.password": user}

    def properties(self, user: str) -> dict[str, str]:
        """The settings of Java's clients, of tools and of links."""
        jaas = f'{PLAIN} username="{user}" password="{user}";'
        return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": jaas}

    def file_of(self, user: str) -> Path:
        write_properties(file := self.directory / f"{user}.client", self.properties(user))
        return file

    def run_as(self, user: str, *arguments: str) -> str:
        login = (f"--bootstrap-server={self.user_address}", f"--command-config={self.file_of(user)}")
        return done(tool(*arguments, *login))

    def web_as(self, user: str, broker: int = 1) -> Web:
        return Web(self.webs[broker].port, f"{user}:{user}")

    def connect_as(self, user: str, broker: int = 1) -> Connection:
        connection = Connection(self.user_ports[broker])
        connection.ask("SaslHandshake", 1, {"mechanism": "PLAIN"})
        assert connection.ask("SaslAuthenticate", 2, {"auth_bytes": f"\0{user}\0{user}".encode()})["error_code"] == 0
        return connection

    def ask_as(self, user: str, name: str, version: int, fields: Fields, broker: int = 1) -> Fields:
        with closing(self.connect_as(user, broker)) as connection:
            return connection.ask(name, version, fields)

    def add_schema(self, subject: str, schema: Any, kind: str = "AVRO") -> int:
        web, text = self.web_as("admin"), schema if isinstance(schema, str) else json.dumps(schema)
        asked = ("POST", f"/subjects/{subject}/versions", {"schema": text, "schemaType": kind})
        until("the schema is registered", lambda: listens(web.port) and web.call(*asked).status == 200)
        return int(web.ok(*asked)["id"])

    def masked(self, name: str, replicas: str = "1", settings: dict[str, Any] | None = None) -> int:
        """Creates a topic that masks PII, and gives the id of its schema."""
        options = [f"--config={key}={one}" for key, one in ({"masked.tags": "PII"} | (settings or {})).items()]
        self.run("topics", "--create", "--topic", name, "--replica-assignment", replicas, *options)
        self.topic(name).until_led_by(int(replicas.split(":")[0]))
        return self.add_schema(f"{name}-value", TAGGED)

    def put(
        self,
        name: str,
        values: Iterable[bytes | None],
        producer: Producer | None = None,
        keys: str = "",
        spacing_ms: int = 1000,
    ) -> None:
        """Writes records, each `spacing_ms` newer than the one before."""
        producer = self.producer() if producer is None else producer
        errors: list[KafkaError | None] = []
        for at, value in enumerate(values):
            more = {"timestamp": BEGIN + spacing_ms * at, "on_delivery": lambda error, _: errors.append(error)}
            producer.produce(name, value, keys[at] if keys else f"k{at}", 0, headers={"trace": "1"}, **more)
        assert producer.flush(60) == 0 and not any(errors), errors

    def fetch_as(self, user: str, name: str, offset: int = 0, version: int = 12, broker: int = 1, **more: Any) -> Any:
        """The partition in the response to one Fetch."""
        partitions = [{"partition": 0, "fetch_offset": offset, "partition_max_bytes": 1 << 20}]
        asked = {"min_bytes": 1, "max_wait_ms": 100, "topics": [{"topic": name, "partitions": partitions}], **more}
        return self.ask_as(user, "Fetch", version, asked, broker)["responses"][0]["partitions"][0]

    def batches_as(self, user: str, name: str, end: int, **more: Any) -> bytes:
        """The bytes that a user receives for the offsets below `end`."""
        received, offset = b"", 0

        def has_all() -> bool:
            nonlocal received, offset
            rest = self.fetch_as(user, name, offset, **more)["records"] or b""
            received += rest
            while rest:
                base, length, last = struct.unpack_from(">qi11xi", rest)
                offset, rest = base + last + 1, rest[12 + length :]
            return offset >= end

        until(f"{user} has all of {name}", has_all)
        return received

    def dumped(self, batches: bytes) -> str:
        """The batches as text, unpacked."""
        (file := self.directory / f"{0:020}.log").write_bytes(batches)
        return done(tool("dump-log", "--print-data-log", "--files", file))

    def check_masked(self, name: str, end: int, **more: Any) -> str:
        """bob gets the batches that ann gets, without the secret. Gives his as text."""
        received = self.batches_as("bob", name, end, **more)
        masked, clear = self.dumped(received), self.dumped(self.batches_as("ann", name, end, **more))
        assert SECRET in clear and "vltava.masked" not in clear
        assert SECRET.encode() not in received and SECRET not in masked
        assert KEPT.findall(masked) == KEPT.findall(clear) and "isvalid: true" in masked
        return masked
