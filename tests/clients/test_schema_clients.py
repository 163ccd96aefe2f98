"""Clients in Python, Go, JavaScript and Java: each registers, looks up, writes and reads with references.

The programs in `schema_clients` read a record of Python's serialiser, and print one of their own. Python carries that
through a topic which checks its schema, and reads it. A language is skipped where its tools are not installed.
"""

import base64
import hashlib
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, text_format

from support import TOP
from support.apache_kafka import maven
from support.web import RegistryNode, tool

PROGRAMS = TOP / "tests/clients/support/schema_clients"
NEEDS = {"go": ["go"], "node": ["node", "npm"], "java": ["javac", "mvn"]}
# Maven Central lacks Confluent's own jars. Flink's has Confluent's client 7.5.3 inside.
JARS = ["org.apache.flink:flink-sql-avro-confluent-registry:2.1.0", "org.slf4j:slf4j-api:1.7.36"]
ORDER = {"item": "python", "price": {"cents": 7}}
# For each format: the name of the reference, its schema, and the schema that uses it.
TEXTS = {
    "AVRO": (
        "py.Money",
        {"type": "record", "name": "py.Money", "fields": [{"name": "cents", "type": "int"}]},
        {
            "type": "record",
            "name": "py.Order",
            "fields": [{"name": "item", "type": "string"}, {"name": "price", "type": "py.Money"}],
        },
    ),
    "JSON": (
        "money.json",
        {"type": "object", "properties": {"cents": {"type": "integer", "minimum": 0}}},
        {"type": "object", "properties": {"item": {"type": "string"}, "price": {"$ref": "money.json"}}},
    ),
}
PROTOS = [
    """name: "shop/money.proto" package: "shop" syntax: "proto3"
    message_type { name: "Money" field { name: "cents" number: 1 type: TYPE_INT32 label: LABEL_OPTIONAL } }""",
    """name: "shop/order.proto" package: "shop" syntax: "proto3" dependency: "shop/money.proto"
    message_type { name: "Other" }
    message_type { name: "Order"
      field { name: "item" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
      field { name: "price" number: 2 type: TYPE_MESSAGE type_name: ".shop.Money" label: LABEL_OPTIONAL } }""",
]


def run(command: list[str], **more: Any) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False, **more)
    assert done.returncode == 0, done.stdout + done.stderr
    return str(done.stdout)


def built(language: str) -> list[str]:
    """The command of a language's program. It is built once for each state of its files, in the user's cache."""
    files = sorted((PROGRAMS / language).iterdir())
    state = hashlib.sha256(b"".join(file.read_bytes() for file in files) + str(JARS).encode()).hexdigest()[:8]
    home = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "vltava-tests" / f"{language}-{state}"
    steps = {
        "go": [["go", "build", "-buildvcs=false", "-o", "main"]],
        "node": [["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]],
        "java": [["javac", "-proc:none", "-cp", "./*", "Main.java"]],
    }
    if not home.is_dir():
        home.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=home.parent) as work:
            copy = shutil.copytree(PROGRAMS / language, Path(work, language))
            for jar in JARS if language == "java" else ():
                maven("dependency:copy", f"-Dartifact={jar}", f"-DoutputDirectory={copy}")
            for step in steps[language]:
                run(step, cwd=copy)
            copy.rename(home)
    java = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{home}:{home}/*", "Main"]
    return {"go": [f"{home}/main"], "node": ["node", f"{home}/main.js"], "java": java}[language]


@pytest.fixture(scope="module")
def programs() -> Iterator[dict[str, Future[list[str]]]]:
    """The programs whose tools are installed. They are built side by side."""
    with ThreadPoolExecutor() as pool:
        yield {name: pool.submit(built, name) for name, needs in NEEDS.items() if all(map(shutil.which, needs))}


def client(node: RegistryNode) -> Any:
    """A client with nothing in its caches."""
    return SchemaRegistryClient({"url": node.web.url})


def of_values(topic: str) -> Any:
    return SerializationContext(topic, MessageField.VALUE)


def serialised(node: RegistryNode, kind: str) -> bytes:
    """Python's order for the topic `avro` or `json`."""
    name, money, order = TEXTS[kind]
    subject, topic = f"python/{name}", kind.lower()
    client(node).register_schema(subject, Schema(json.dumps(money), kind))
    schema = Schema(json.dumps(order), kind, [SchemaReference(name, subject, 1)])
    serialiser = AvroSerializer(client(node), schema) if kind == "AVRO" else JSONSerializer(schema, client(node))
    record = bytes(serialiser(ORDER, of_values(topic)))
    assert client(node).lookup_schema(f"{topic}-value", schema).schema_id == int.from_bytes(record[1:5])
    return record


def deserialised(node: RegistryNode, kind: str, topic: str, record: bytes) -> Any:
    reader = AvroDeserializer(client(node)) if kind == "AVRO" else JSONDeserializer(None, None, client(node))
    return reader(record, of_values(topic))


def carried(node: RegistryNode, topic: str, record: bytes, expected: Any) -> bytes:
    """A record after its way through a topic that checks schemas. Vltava's own consumer must read it too."""
    node.web.create(topic, 1, {"confluent.value.schema.validation": "true"})
    errors: list[Any] = []
    producer = Producer({"bootstrap.servers": node.address})
    producer.produce(topic, record, on_delivery=lambda error, _: errors.append(error))
    assert (producer.flush(60), errors) == (0, [None])
    options = ["--topic", topic, "--partition=0", "--offset=0", "--max-messages=1"]
    options += ["--bootstrap-server", node.address, f"--formatter-property=schema.registry.url={node.web.url}"]
    printed = tool("avro-console-consumer", *options)
    assert json.loads(printed.stdout or "null") == expected, printed
    consumer = Consumer({"bootstrap.servers": node.address, "group.id": topic})
    consumer.assign([TopicPartition(topic, 0, 0)])
    value = bytes(consumer.poll(60).value())
    consumer.close()
    return value


@pytest.mark.parametrize("kind", TEXTS)
def test_python(registry_node: RegistryNode, kind: str) -> None:
    record = carried(registry_node, kind.lower(), serialised(registry_node, kind), ORDER)
    assert deserialised(registry_node, kind, kind.lower(), record) == ORDER


def test_python_with_protobuf(registry_node: RegistryNode) -> None:
    pool = descriptor_pool.DescriptorPool()
    for text in PROTOS:
        pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    order = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))
    message, context = json_format.ParseDict(ORDER, order()), of_values("protobuf")
    record = ProtobufSerializer(order, client(registry_node))(message, context)
    looking = ProtobufSerializer(order, client(registry_node), {"auto.register.schemas": False})
    assert looking(message, context) == record
    assert "shop/money.proto" in client(registry_node).get_subjects()
    reader = ProtobufDeserializer(order, {}, client(registry_node))
    assert json_format.MessageToDict(reader(carried(registry_node, "protobuf", record, ORDER), context)) == ORDER


@pytest.mark.parametrize(("language", "kind"), [("go", "JSON"), ("java", "AVRO"), ("node", "AVRO")])
def test_other_languages(
    registry_node: RegistryNode, programs: dict[str, Future[list[str]]], language: str, kind: str
) -> None:
    if language not in programs:
        pytest.skip(f"this client needs {' and '.join(NEEDS[language])}")
    pythons = base64.b64encode(serialised(registry_node, kind)).decode()
    result = json.loads(run([*programs[language].result(), registry_node.web.url, language, pythons]))
    assert (result["found"], result["read"]) == (result["registered"], ORDER)
    own = ORDER | {"item": language}
    record = carried(registry_node, language, base64.b64decode(result["written"]), own)
    assert deserialised(registry_node, kind, language, record) == own
