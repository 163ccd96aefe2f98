"""Open Policy Agent as the authorizer, against the real server."""

import json
import re
import shutil
import socket
import struct
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer

from support import TOP
from support.access import AccessNode, token
from support.acl_requests import BATCH, BATCH_IN_TRANSACTION
from support.browser import Browser, needs_chromium
from support.directory_users import TOPIC, ConsoleSession, Librdkafka, Rest, Writer, connection_of
from support.messages import Codec, Connection, Fields, Reader, api, encode
from support.node import Server, free_ports, until
from support.opa import POLICY, Opa, node_of
from support.web import Web, tool

pytestmark = pytest.mark.skipif(not shutil.which("micromamba"), reason="micromamba is needed to install OPA")

STORES = TOP / "src/network/tls/tests/stores"
REFRESH = "opa.authorizer.cache.refresh.interval.ms"
TIMED_OUT, DENIED, TRANSACTION_DENIED = 7, 29, 53
Pair = tuple[Opa, AccessNode]


def start(stack: ExitStack, folder: Path, settings: dict[str, Any]) -> Pair:
    opa = stack.enter_context(Opa(folder / "opa"))
    metrics = {"metrics.prometheus.listener": f"127.0.0.1:{free_ports(1)[0]}"}
    return opa, stack.enter_context(node_of(folder, opa.settings() | metrics | settings))


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """A node that renews its answers quickly."""
    settings = {REFRESH: 100, "authorizer.groups.enable": "true", "sasl.oauthbearer.groups.claim.name": "groups"}
    settings |= {"audit.log.topic": "audit", "group.consumer.min.heartbeat.interval.ms": 100}
    with ExitStack() as opened:
        yield start(opened, tmp_path_factory.mktemp("opa"), settings | {"group.consumer.heartbeat.interval.ms": 200})


def connect(port: int, user: str) -> Connection:
    connection = Connection(port)
    connection.login(user, user if user == "admin" else f"{user}-secret")
    return connection


def batches(*topics: str) -> Fields:
    data = [{"name": topic, "partition_data": [{"index": 0, "records": BATCH}]} for topic in topics]
    return {"acks": -1, "timeout_ms": 30000, "topic_data": data}


def results(response: Fields) -> list[tuple[int, int]]:
    """The error code and the offset for each topic."""
    partitions = [topic["partition_responses"][0] for topic in response["responses"]]
    return [(one["error_code"], one["base_offset"]) for one in partitions]


def write(node: AccessNode, user: str, topic: str) -> int | None:
    """The error code of a write on a new connection; None if the node closes that."""
    with closing(connect(node.port, user)) as connection:
        try:
            return results(connection.ask("Produce", 9, batches(topic)))[0][0]
        except EOFError:
            return None


def send_all(connection: Connection, *requests: Fields) -> None:
    frames = [encode("Produce", 7, request) for request in requests]
    connection.socket.sendall(b"".join(struct.pack(">i", len(frame)) + frame for frame in frames))


def receive(connection: Connection) -> list[tuple[int, int]]:
    reader = Reader(connection.take(int.from_bytes(connection.take(4)))[4:])
    return results(Codec(api("Produce"), 7).read_struct("ProduceResponse", reader))


def metric(node: AccessNode, name: str) -> float:
    (address,) = re.findall(r"metrics.prometheus.listener=(.*)", Path(node.file).read_text())
    with urllib.request.urlopen(f"http://{address}/metrics") as page:
        return float(re.findall(f"^{re.escape(name)} (.*)", page.read().decode(), re.MULTILINE)[0])


def run(node: AccessNode, line: str) -> str:
    """The output of a tool, as a super user."""
    done = tool(*line.split(), f"--bootstrap-server=127.0.0.1:{node.ports[3]}")
    return done.stdout + done.stderr


def test_the_input_is_that_of_the_plug_in_and_equal_questions_share_a_request(stack: ExitStack, tmp_path: Path) -> None:
    opa, node = start(stack, tmp_path, {REFRESH: 600000})
    opa.grant("alice", "a-")
    alice = connect(node.port, "alice")
    topics = [{"name": "a-1", "num_partitions": 1, "replication_factor": 1}]
    assert alice.ask("CreateTopics", 7, {"topics": topics, "timeout_ms": 30000})["topics"][0]["error_code"] == 0
    first = opa.inputs()[0]
    assert first["requestContext"].pop("connectionId").startswith(f"127.0.0.1:{node.port}-127.0.0.1:")
    pattern = {"resourceType": "CLUSTER", "name": "kafka-cluster", "patternType": "LITERAL", "unknown": False}
    logs = {"logIfAllowed": True, "logIfDenied": False}
    header = {"clientId": "", "correlationId": 1, "requestApiKey": 19, "requestApiVersion": 7}
    assert first == {
        "action": {"operation": "CREATE", "resourceReferenceCount": 1, "resourcePattern": pattern} | logs,
        "requestContext": {
            "clientAddress": "/127.0.0.1",
            "clientInformation": {"softwareName": "unknown", "softwareVersion": "unknown"},
            "header": {"headerVersion": 2, "name": header},
            "listenerName": "CONTROLLER",
            "securityProtocol": "PLAINTEXT",
            "principal": {"principalType": "User", "name": "alice"},
        },
    }

    # Kafka's brokers check a change of their own settings before they forward it.
    alice.ask("IncrementalAlterConfigs", 1, {"resources": [{"resource_type": 4, "resource_name": "1"}]})

    def listeners() -> list[str]:
        asked = [one for one in opa.inputs() if one["action"]["operation"] == "ALTER_CONFIGS"]
        return sorted(one["requestContext"]["listenerName"] for one in asked)

    until("both listeners are asked about", lambda: listeners() == ["CONTROLLER", "USERS"])

    before, connections = len(opa.inputs()), [connect(node.port, "alice") for _ in range(20)]
    opa.hang()
    for connection in connections:
        send_all(connection, batches("a-1"))
    opa.resume()
    assert sorted(receive(connection) for connection in connections) == [[(0, offset)] for offset in range(20)]
    assert len(opa.inputs()) == before + 1
    assert write(node, "bob", "a-1") == DENIED
    data = [{"name": "a-1", "partition_data": [{"index": 0, "records": BATCH_IN_TRANSACTION}]}]
    told = alice.ask("Produce", 9, batches() | {"transactional_id": "b-1", "topic_data": data})
    assert results(told)[0][0] == TRANSACTION_DENIED

    names = [{"name": f"{'ab'[number % 2]}-many-{number}"} for number in range(100)]
    told = alice.ask("Metadata", 12, {"topics": names, "allow_auto_topic_creation": False})
    assert {(topic["name"][0], topic["error_code"]) for topic in told["topics"]} == {("a", 3), ("b", DENIED)}
    assert metric(node, 'vltava_opa_requests_total{result="answered"}') == len(opa.inputs()) == before + 103


def test_batches_keep_their_order_and_an_undecided_request_writes_nothing(stack: ExitStack, tmp_path: Path) -> None:
    opa, node = start(stack, tmp_path, {REFRESH: 600000})
    opa.grant("alice", "a-")
    for topic in ("a-known", "a-new", "a-late"):
        node.web("admin").create(topic)
    alice = connect(node.port, "alice")
    send_all(alice, batches("a-known"))
    assert receive(alice) == [(0, 0)]
    opa.hang()
    send_all(alice, batches("a-known"), batches("a-new", "a-known"), batches("a-known"))
    assert receive(alice) == [(0, 1)]
    opa.resume()
    assert [receive(alice), receive(alice)] == [[(0, 0), (0, 2)], [(0, 3)]]

    opa.kill()
    # After three failures the node no longer asks for each request.
    for offset in range(4, 9):
        alice = connect(node.port, "alice")
        send_all(alice, batches("a-known"), batches("a-known", "a-late"), batches("a-known"))
        assert receive(alice) == [(0, offset)]
        with pytest.raises(EOFError):
            receive(alice)
    assert metric(node, "vltava_opa_up") == 0


def test_a_changed_policy_reaches_open_connections_and_http(shared: Pair) -> None:
    opa, node = shared
    node.web("admin").create(TOPIC)
    opa.grant("alice", TOPIC)
    writers: list[Writer] = [Librdkafka(node, "alice", "alice-secret"), Rest(node, "alice", "alice-secret")]
    writers.append(ConsoleSession(node, "alice"))
    assert [writer.write("1") for writer in writers] == ["written"] * 3
    web, versions = Web(node.registry_port, "alice:alice-secret"), f"/subjects/{TOPIC}-value/versions"
    node.web("admin").ok("POST", "/subjects/other/versions", {"schema": '"long"'})
    web.ok("POST", versions, {"schema": '"int"'})
    assert web.ok("GET", "/subjects") == [f"{TOPIC}-value"]
    assert web.call("DELETE", "/subjects/other").status == 403
    instance = web.ok("POST", f"/consumers/{TOPIC}", {"format": "binary", "auto.offset.reset": "earliest"})["base_uri"]
    web.ok("POST", f"{instance}/subscription", {"topics": [TOPIC]})
    until("REST reads", lambda: web.ok("GET", f"{instance}/records"))
    reader = Librdkafka(node, "alice", "alice-secret").reader(**{"group.id": TOPIC, "fetch.wait.max.ms": 50})
    assert (message := reader.poll(60)) and not message.error()

    opa.grant("alice")
    until("all are denied", lambda: [writer.write("2") for writer in writers[1:]] == ["denied"] * 2)
    until("librdkafka is denied", lambda: writers[0].write("2") == "denied")
    until("the registry denies", lambda: web.call("GET", versions).status == 403)
    assert write(node, "admin", TOPIC) == 0
    until("REST's consumer is denied", lambda: web.call("GET", f"{instance}/records").status == 403)
    until("the reader is denied", lambda: (got := reader.poll(1)) and (error := got.error()) and error.code() == DENIED)
    reader.close()

    def is_audited() -> bool:
        lines = run(node, "console-consumer --topic audit --partition 0 --offset earliest --timeout-ms 300").split("\n")
        events = [json.loads(line) for line in lines if line.startswith("{")]
        return any((one.get("operation"), one.get("rule")) == ("WRITE", "OpaPolicy") for one in events)

    until("the audit log has the denial", is_audited)


def test_no_client_gets_in_on_the_answer_of_another(shared: Pair) -> None:
    opa, node = shared
    node.web("admin").create("wages")
    opa.grant("Group:hr", "wages")
    for groups, status in [(["hr"], 200), (["it"], 403)] * 2:
        web = Web(node.registry_port)
        web.login = {"Authorization": f"Bearer {token('hal', 600, groups=groups)}"}
        assert web.call("GET", "/topics/wages").status == status
    opa.grant("carol", "wages")
    login = connection_of(node) | {"sasl.username": "carol", "sasl.password": "carol-secret", "group.id": "wages"}
    for client_id, is_allowed in (("fine", True), ("banned", False)):
        with closing(Consumer(login | {"client.id": client_id})) as client:
            assert (client.list_topics("wages", 60).topics["wages"].error is None) == is_allowed


def test_a_regular_expression_subscribes_to_the_allowed_topics(shared: Pair) -> None:
    opa, node = shared
    for topic in ("re-open-1", "re-open-2", "re-closed"):
        node.web("admin").create(topic)
    opa.grant("bob", "re-open")
    login = connection_of(node) | {"sasl.username": "bob", "sasl.password": "bob-secret"}
    with closing(Consumer(login | {"group.id": "re-open", "group.protocol": "consumer"})) as consumer:
        consumer.subscribe(["^re-.*"])
        until("it has partitions", lambda: consumer.poll(0.1) is None and consumer.assignment())
        assert {one.topic for one in consumer.assignment()} == {"re-open-1", "re-open-2"}


@needs_chromium
def test_a_browser_shows_what_the_policy_refuses(shared: Pair) -> None:
    opa, node = shared
    node.web("admin").create("letters")
    assert node.console("admin").ask("message-send", topic="letters", value="Dear Carol").status == 200
    opa.grant("carol", "letters")
    with Browser() as browser:
        browser.url = f"http://127.0.0.1:{node.console_port}"
        browser.open("topics/letters")
        browser.log_in("carol", "carol-secret")
        browser.shows("Dear Carol")
        browser.go("topics/letters/partitions")
        browser.shows("Topic id")
        browser.button("Delete").click()
        browser.fill(topic="letters")

        opa.grant("carol")
        browser.shows("authorization failed")
        assert "Topic id" not in browser.text()
        browser.button("Delete", "dialog").click()
        browser.shows("authorization failed", "dialog")
    assert "letters" in run(node, "topics --list")


def test_tools_say_that_a_policy_decides(shared: Pair) -> None:
    _, node = shared
    for line in ("acls --list", "acls --add --deny-principal User:bob --topic t", "acls --remove --force --topic t"):
        assert "Open Policy Agent decides" in run(node, line)
    assert '"operation":"READ"' in run(node, "why acl User:bob Read topic:t")
    assert node.console("admin").ask("acls").body["policy"]
    checked = tool("config", "check", node.file)
    assert "opa.authorizer" not in checked.stdout + checked.stderr
    assert "OpaAuthorizer" not in tool("takeover", "check", node.file).stdout
    assert "sends no groups" in tool("takeover", "check", node.file, "--back").stdout


def test_known_users_go_on_in_an_outage_and_others_get_no_answer(stack: ExitStack, tmp_path: Path) -> None:
    opa, node = start(stack, tmp_path, {REFRESH: 1})
    node.web("admin").create(TOPIC)
    opa.grant("alice", TOPIC)
    opa.grant("carol", TOPIC)
    alice, carol = (Web(node.registry_port, f"{user}:{user}-secret") for user in ("alice", "carol"))
    versions = f"/subjects/{TOPIC}-value/versions"
    alice.ok("POST", versions, {"schema": '"int"'})
    assert [write(node, user, TOPIC) for user in ("alice", "bob")] == [0, DENIED]
    assert write(node, "alice", "conflict") == DENIED
    opa.kill()
    for _ in range(5):
        assert [write(node, user, TOPIC) for user in ("alice", "bob", "carol", "admin")] == [0, DENIED, None, 0]
    alice.ok("POST", versions, {"schema": '"long"'})
    assert carol.call("POST", versions, {"schema": '"double"'}).status == 500
    assert alice.call("GET", "/subjects").status == 500
    assert metric(node, 'vltava_opa_decisions_total{result="unknown"}') == 7
    stack.enter_context(opa)
    until("OPA is asked again", lambda: write(node, "carol", TOPIC) == 0)
    assert carol.ok("GET", versions) == [1, 2]


def test_a_missing_policy_denies_nothing_and_an_error_only_its_topic(stack: ExitStack, tmp_path: Path) -> None:
    opa, node = start(stack, tmp_path, {REFRESH: 1, "opa.authorizer.allow.on.error": "true"})
    for topic in (TOPIC, "conflict"):
        node.web("admin").create(topic)
    opa.grant("alice", TOPIC)
    listed = connect(node.port, "alice").ask("Metadata", 12, {"topics": None})["topics"]
    assert [topic["name"] for topic in listed] == [TOPIC]
    assert write(node, "alice", TOPIC) == 0
    opa.load("package other")

    def is_noticed() -> bool:
        assert write(node, "alice", TOPIC) == 0
        return "it has no policy" in run(node, "cluster status")

    until("the status says so", is_noticed)
    assert [write(node, user, TOPIC) for user in ("alice", "bob")] == [0, None]
    assert metric(node, 'vltava_service_up{service="opa"}') == 0
    opa.load("package kafka.authz\nallow if false")
    until("an undefined rule denies", lambda: write(node, "alice", TOPIC) == DENIED)


def test_allow_on_error_applies_only_while_the_server_is_away(stack: ExitStack, tmp_path: Path) -> None:
    opa, node = start(stack, tmp_path, {"opa.authorizer.allow.on.error": "true"})
    node.web("admin").create(TOPIC)
    assert [write(node, "bob", topic) for topic in (TOPIC, "conflict")] == [DENIED, DENIED]
    with socket.create_server(("127.0.0.1", 0)) as silent:
        call = json.dumps({"method": "get", "url": f"http://127.0.0.1:{silent.getsockname()[1]}", "timeout": "60s"})
        opa.load(f"package kafka.authz\nallow if http.send({call})")
        assert write(node, "alice", TOPIC) is None, "a slow policy is no outage"
    opa.kill()
    assert [write(node, user, TOPIC) for user in ("bob", "carol")] == [DENIED, 0]
    stack.enter_context(opa)
    assert write(node, "carol", TOPIC) == DENIED


def test_masked_fields_need_a_rule_for_their_tag_even_with_allow_on_error(stack: ExitStack, tmp_path: Path) -> None:
    opa, node = start(stack, tmp_path, {"opa.authorizer.allow.on.error": "true", REFRESH: 100})
    admin, field = node.web("admin"), {"name": "ssn", "type": "string", "confluent:tags": ["PII"]}
    admin.create(TOPIC, configs={"masked.tags": "PII"})
    schema = json.dumps({"type": "record", "name": "Person", "fields": [field]})
    admin.ok("POST", f"/topics/{TOPIC}", {"value_schema": schema, "records": [{"value": {"ssn": "planted"}}]}, "avro")

    def read(user: str, replica_id: int = -1) -> bytes:
        topics = [{"topic": TOPIC, "partitions": [{"partition": 0, "partition_max_bytes": 1000}]}]
        with closing(connect(node.port, user)) as connection:
            told = connection.ask("Fetch", 12, {"replica_id": replica_id, "max_bytes": 1000, "topics": topics})
        return bytes(told["responses"][0]["partitions"][0]["records"] or b"")

    opa.grant("alice", TOPIC, f"TAG:PII/{TOPIC}")
    opa.grant("bob", "")
    assert b"planted" in read("alice")
    until("bob gets the record", lambda: read("bob"))
    assert b"planted" not in read("bob")
    opa.load("package kafka.authz\nallow := true")
    until("a rule for everything reveals nothing", lambda: b"planted" not in read("alice"))
    opa.load("package kafka.authz\nallow := true\nunmask := true")
    until("the rule for tags does", lambda: b"planted" in read("alice"))
    opa.kill()
    for replica_id in (-1, 2):
        with pytest.raises(EOFError):
            read("carol", replica_id)


def test_the_controller_decides_about_forwarded_requests_over_tls(stack: ExitStack, tmp_path: Path) -> None:
    tls = [f"--tls-{part}-file={STORES / 'node.pem'}" for part in ("cert", "private-key")]
    strict, lax = Opa(tmp_path / "strict", POLICY, *tls), Opa(tmp_path / "lax", "package kafka.authz\nallow := true")
    strict.grants = {"alice": ["a-"]}
    trust = {"opa.authorizer.truststore.path": STORES / "house.pem", "opa.authorizer.truststore.type": "PEM"}
    node = stack.enter_context(node_of(tmp_path, stack.enter_context(strict).settings("https") | trust))
    settings = dict(line.split("=", 1) for line in Path(node.file).read_text().splitlines())
    for key in ("log.dirs", "schema.registry.listener", "console.listener"):
        del settings[key]
    users, nodes = free_ports(2)
    own = {"process.roles": "broker", "node.id": 2, "listeners": f"USERS://127.0.0.1:{users},NODES://127.0.0.1:{nodes}"}
    broker = Server(str(tmp_path / "broker"), **settings | own | stack.enter_context(lax).settings())
    stack.callback(broker.end)
    broker.start(users)
    alice = connect(users, "alice")

    def create(name: str) -> int:
        topics = [{"name": name, "num_partitions": 1, "replication_factor": 1}]
        return int(alice.ask("CreateTopics", 7, {"topics": topics, "timeout_ms": 30000})["topics"][0]["error_code"])

    assert [create("a-1"), create("b-1")] == [0, DENIED]
    strict.kill()
    assert create("a-2") == TIMED_OUT
    assert "a-2" not in run(node, "topics --list")
