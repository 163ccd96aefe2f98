"""`vltava schemas`, and the console's producer and consumer with schemas."""

import itertools
import json
import subprocess
import threading
import urllib.error
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from support.node import binary
from support.web import RegistryNode, tool

MONEY = {"type": "record", "name": "shop.Money", "fields": [{"name": "cents", "type": "int"}]}
PRICE = {"name": "price", "type": "shop.Money"}
USES = ["--reference", "shop.Money=shop/money"]


def saved(file: Path, *fields: Any) -> Path:
    """An order's schema, as Windows saves texts."""
    text = json.dumps({"type": "record", "name": "shop.Order", "fields": fields}, indent=2)
    file.write_text(text, encoding="utf-16", newline="\r\n")
    return file


def schemas(node: RegistryNode, *arguments: str | Path, code: int = 0, given: str = "") -> str:
    done = tool("schemas", "--registry", node.web.url, *arguments, given=given)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def test_schemas_are_checked_compared_and_moved_to_another_registry(tmp_path: Path) -> None:
    old, new = (RegistryNode(str(tmp_path / name)).start() for name in ("old", "new"))
    try:
        schemas(old, "register", "shop/money", "-", "--type", "avro", given=json.dumps(MONEY))
        assert (
            schemas(old, "register", "orders", saved(tmp_path / "1.avsc", PRICE), *USES) == "orders: version 1, id 2\n"
        )
        breaking = saved(tmp_path / "2.json", PRICE, {"name": "count", "type": "int"})
        for command in ("check", "register"):
            said = schemas(old, command, "orders", breaking, *USES, code=1)
            assert "'count'" in said and "errorType" not in said
        assert '+      "name": "count",' in schemas(old, "diff", "orders", "--file", breaking, *USES)
        assert schemas(old, "level", "orders", "--set", "none") == "NONE\n"
        schemas(old, "register", "orders", breaking, *USES)
        schemas(old, "register", ":.test:orders", saved(tmp_path / "3.avsc"))
        assert not json.loads(schemas(old, "diff", "orders", "--json"))["same"]
        assert schemas(old, "delete", "orders", "1") == "orders: deleted version 1\n"
        history = [line.split() for line in schemas(old, "history", "orders").splitlines()[1:]]
        assert history == [["1", "2", "AVRO", "deleted"], ["2", "3", "AVRO", "live", "+4", "-0"]]
        assert json.loads(schemas(old, "show", "--id", "1"))["name"] == "Money"
        assert schemas(old, "mode", "orders", "--set", "readonly") == "READONLY\n"
        assert "is for delete" in schemas(old, "list", "--permanent", code=2)
        assert "no such file" in schemas(old, "check", "orders", tmp_path / "none.avsc", code=1)

        schemas(old, "export", tmp_path / "all.json")
        for imported in (4, 0):
            assert json.loads(schemas(new, "import", tmp_path / "all.json", "--json"))["imported"] == imported
            assert schemas(new, "export") == schemas(old, "export")
        assert [one["subject"] for one in json.loads(schemas(new, "list", "sh", "--json"))] == ["shop/money"]
        assert schemas(new, "mode", "orders", "--unset") == "READWRITE\n"
        assert schemas(new, "level", "orders", "--unset") == "BACKWARD\n"
        other = (tmp_path / "all.json").read_text().replace('"id": 3', '"id": 30')
        assert "nothing is imported" in schemas(new, "import", "-", given=other, code=1)
        new.stop()
        assert "does not answer" in schemas(new, "list", code=3)
    finally:
        old.end()
        new.end()


class Relay(ThreadingHTTPServer):
    """Passes requests on to a registry, but gives its own answers to the paths that begin with a key of `answers`."""

    def __init__(self, registry: str) -> None:
        super().__init__(("127.0.0.1", 0), Relaying)
        self.registry = registry
        self.answers: dict[str, tuple[int, bytes]] = {}

    def answer(self, path: str) -> tuple[int, bytes]:
        for start, answer in self.answers.items():
            if path.startswith(start):
                return answer
        try:
            with urllib.request.urlopen(self.registry + path) as response:
                return response.status, response.read()
        except urllib.error.HTTPError as refusal:
            return refusal.code, refusal.read()


class Relaying(BaseHTTPRequestHandler):
    server: Relay

    def do_GET(self) -> None:
        status, body = self.server.answer(self.path)
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def test_an_export_is_complete_or_fails(registry_node: RegistryNode, tmp_path: Path) -> None:
    for fields in [], [{"name": "cups", "type": "int", "default": 1}]:
        schemas(registry_node, "register", "exported", saved(tmp_path / "order.avsc", *fields))
    schemas(registry_node, "delete", "exported", "1")
    whole = schemas(registry_node, "export")
    with Relay(registry_node.web.url) as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        relayed = ("schemas", "--registry", f"http://127.0.0.1:{relay.server_port}")
        # Apicurio 3.1 lacks the route. Its later releases have no contexts, and find nothing with the prefix `:*:`.
        other = {"/outline": (404, b"")}
        for answer, outline in itertools.product([(404, b""), (200, b"[]")], [other, {}]):
            relay.answers = outline | {"/schemas?": answer}
            assert tool(*relayed, "export").stdout == whole
            assert tool(*relayed, "list").stdout == schemas(registry_node, "list")
        for path, answer in ("/subjects/exported/versions/1", (404, b"")), ("/subjects?", (200, b"{}")):
            relay.answers = other | {"/schemas?": (200, b"[]"), path: answer}
            assert tool(*relayed, "export").returncode == 1
        relay.shutdown()

    with Path("/dev/full").open("w") as full:
        export = [binary(), "schemas", "--registry", registry_node.web.url, "export"]
        assert subprocess.run(export, stdout=full, check=False).returncode == 1


@pytest.mark.parametrize(
    ("form", "properties"),
    [
        ("avro", [f"value.schema={json.dumps(MONEY)}"]),
        ("json-schema", ['value.schema={"properties": {"cents": {"type": "integer"}}}']),
        (
            "protobuf",
            [
                'value.schema=syntax = "proto3"; message First {} message Money { int32 cents = 1; }',
                "value.schema.full.name=Money",
            ],
        ),
    ],
)
def test_the_console_tools_write_and_read(registry_node: RegistryNode, form: str, properties: list[str]) -> None:
    topic = ["--bootstrap-server", registry_node.address, "--topic", f"console-{form}"]
    registry = f"schema.registry.url={registry_node.web.url}"
    kafka = "org.apache.kafka.common.serialization."
    given = [registry, "parse.key=true", f"key.serializer={kafka}StringSerializer", "null.marker=NULL", *properties]
    lines = 'a\t{"cents": 1}\r\n\r\nb\tNULL\nc\t{"cents": "many"}\n'
    produced = tool(f"{form}-console-producer", *topic, *(f"--reader-property={one}" for one in given), given=lines)
    assert produced.returncode == 1 and "The value in line 4 cannot be encoded" in produced.stderr, produced
    assert tool("console-producer", *topic, given="plain\n").returncode == 0

    given = [registry, "print.key=true", f"key.deserializer={kafka}StringDeserializer", "print.schema.ids=true"]
    options = [*topic, "--partition=0", "--offset=0", "--max-messages=3"]
    options += [f"--formatter-property={one}" for one in given]
    number = registry_node.web.ok("GET", f"/subjects/console-{form}-value/versions/1")["id"]
    consumed = tool(f"{form}-console-consumer", *options)
    assert consumed.stdout == f'a\t{{"cents":1}}\t{number}\nb\tnull\tnull\n', consumed
    assert consumed.returncode == 1 and "at offset 2" in consumed.stderr
    formatter = ["--formatter", "io.confluent.kafka.formatter.AvroMessageFormatter", "--skip-message-on-error"]
    skipping = tool("console-consumer", *options, *formatter)
    assert (skipping.returncode, skipping.stdout) == (0, consumed.stdout)


def test_an_id_counts_in_the_context_of_its_topic(tmp_path: Path) -> None:
    node = RegistryNode(str(tmp_path / "data")).start()
    try:
        web = node.web
        for subject, field in (("stock-value", "shelf"), (":.staging:payments-value", "cents")):
            schema = json.dumps({"type": "record", "name": "R", "fields": [{"name": field, "type": "int"}]})
            assert web.ok("POST", f"/subjects/{subject}/versions", {"schema": schema})["id"] == 1
        web.create("payments")
        topic = ["--bootstrap-server", node.address, "--topic", "payments"]
        registry = f"schema.registry.url={web.url}"
        by_id = [f"--reader-property={registry}", "--reader-property=value.schema.id=1"]
        produced = tool("avro-console-producer", *topic, *by_id, given='{"cents": 7}\n')
        assert produced.returncode == 0, produced
        first = ["--partition=0", "--offset=0", "--max-messages=1", f"--formatter-property={registry}"]
        assert tool("avro-console-consumer", *topic, *first).stdout == '{"cents":7}\n'
        instance = web.ok("POST", "/consumers/g", {"format": "avro", "auto.offset.reset": "earliest"})["base_uri"]
        web.ok("POST", f"{instance}/assignments", {"partitions": [{"topic": "payments", "partition": 0}]})
        assert web.ok("GET", f"{instance}/records?timeout=30000")[0]["value"] == {"cents": 7}
    finally:
        node.stop()


def test_rest_settings_without_an_effect_are_refused(registry_node: RegistryNode) -> None:
    web = registry_node.web
    cluster = web.cluster()
    for method, path, body in (
        ("POST", "/consumers/g", {"auto.offset.rest": "earliest"}),
        ("POST", f"{cluster}/topics", {"topic_name": "misspelt", "partitions": 3}),
        ("PUT", f"{cluster}/broker-configs/log.retention.ms", {"value": "1", "validate_only": True}),
    ):
        answer = web.call(method, path, body)
        assert answer.status == 400 and "unknown field" in str(answer), answer
