"""The console, the registry and records over HTTP have the same users, rights and limits."""

import base64
import gzip
import http.client
import json
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer

from support import TOP, apache_kafka
from support.access import AccessNode, Console, by_scram, logs_in, token
from support.messages import Connection
from support.node import KAFKA, Configured, free_ports, until
from support.web import Web, tool

OLDEST = {"from": "oldest"}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AccessNode]:
    with AccessNode(tmp_path_factory.mktemp("access"), **{"delegation.token.secret.key": "key"}) as started:
        yield started


def fill(node: AccessNode, topic: str, *values: Any) -> None:
    node.web("admin").create(topic)
    node.web("admin").ok("POST", f"/topics/{topic}", {"records": [{"value": value} for value in values]}, "json")


def instance(web: Web, group: str, topic: str) -> str:
    url = str(web.ok("POST", f"/consumers/{group}", {"format": "json", "auto.offset.reset": "earliest"})["base_uri"])
    web.ok("POST", f"{url}/subscription", {"topics": [topic]})
    return url


def test_connections_and_tokens_end_with_a_deleted_user_and_outlast_a_new_password(node: AccessNode) -> None:
    admin = node.console("admin")

    def set_password(user: str, password: str) -> None:
        assert admin.ask("user-set", user=user, mechanism="SCRAM-SHA-256", password=password).status == 200
        until("the password works", lambda: logs_in(node, user, password))

    set_password("rotated", "old")
    rotated = by_scram(node, "rotated", "old")
    # With another mechanism chosen, the console still replaces the password that the user has.
    assert admin.ask("user-set", user="rotated", mechanism="SCRAM-SHA-512", password="new").status == 200
    until("the old password is refused", lambda: not logs_in(node, "rotated", "old"))

    set_password("deleted", "old")
    deleted = by_scram(node, "deleted", "old")
    made = deleted.ask("CreateDelegationToken", 2, {"max_lifetime_ms": -1})
    its_token = made["token_id"], base64.b64encode(made["hmac"]).decode(), ",tokenauth=true"
    until("the token works", lambda: logs_in(node, *its_token))
    job = by_scram(node, *its_token)

    assert admin.ask("user-delete", user="deleted", mechanism="SCRAM-SHA-256").status == 200
    set_password("deleted", "of a new user")
    with closing(rotated), closing(deleted), closing(job):
        assert (deleted.socket.recv(1), job.socket.recv(1)) == (b"", b"")
        assert not logs_in(node, *its_token)
        assert rotated.ask("ApiVersions", 0, {})["error_code"] == 0


def test_a_denial_reaches_members_transactions_and_tokens_on_open_connections(node: AccessNode) -> None:
    admin, kinds = node.console("admin"), ("GROUP", "TRANSACTIONAL_ID")
    assert admin.ask("user-set", user="denied", mechanism="SCRAM-SHA-256", password="x").status == 200
    for kind in kinds:
        node.acl("denied", "ALL", "held", kind)
    with closing(by_scram(node, "denied", "x")) as own:
        made = own.ask("CreateDelegationToken", 2, {"max_lifetime_ms": -1})
        its_token = made["token_id"], base64.b64encode(made["hmac"]).decode(), ",tokenauth=true"
        until("the token works", lambda: logs_in(node, *its_token))
        with closing(by_scram(node, *its_token)) as job:

            def codes() -> list[int]:
                requests = {"Heartbeat": {"group_id": "held"}, "EndTxn": {"transactional_id": "held"}}
                return [one.ask(api, 3, asked)["error_code"] for one in (own, job) for api, asked in requests.items()]

            assert not {30, 53} & set(codes())
            for kind in kinds:
                node.acl("denied", "ALL", "held", kind, permission="DENY")
            assert codes() == [30, 53, 30, 53]


def test_a_denied_address_is_denied_at_every_listener(node: AccessNode) -> None:
    fill(node, "payroll", 1)
    node.acl("bob", "READ", "payroll")
    node.acl("bob", "ALL", "payroll", permission="DENY", host="127.0.0.2")
    assert node.web("bob", "127.0.0.2").call("GET", "/topics/payroll").status == 403
    console = node.console("bob")
    assert len(console.ask("messages", topic="payroll", **OLDEST).body["records"]) == 1
    assert "payroll" in console.ask("counters").body["topics"]
    console.source = "127.0.0.2"
    assert console.ask("messages", topic="payroll", **OLDEST).status == 403
    assert "payroll" not in console.ask("counters").body["topics"]
    assert [broker["port"] for broker in console.ask("cluster").body["brokers"]] == [node.port]


def test_a_session_needs_its_cookie_and_its_token(node: AccessNode) -> None:
    console = node.console("admin")
    both = console.login
    for login in ({}, {"Cookie": both["Cookie"]}, {"X-Console-Token": both["X-Console-Token"]}):
        console.login = login
        assert (console.ask("topics").status, console.ask("session").body["token"]) == (401, None)
    console.login = both
    assert [console.ask(name).status for name in ("topics", "nothing", "topic", "login")] == [200, 404, 400, 400]
    assert console.call("POST", "/api/topics", {}, Origin="http://other.example").status == 403
    assert (console.ask("logout").status, console.ask("topics").status) == (200, 401)


@pytest.mark.parametrize("change", ["user-delete", "user-set"])
def test_all_that_a_user_has_open_ends_with_the_password(node: AccessNode, change: str) -> None:
    name, admin = f"of-{change}", node.console("admin")
    user = {"user": name, "mechanism": "SCRAM-SHA-256"}
    assert admin.ask("user-set", **user, password=name).status == 200
    fill(node, name, 1)
    node.acl(name, "ALL", name)
    node.acl(name, "READ", name, "GROUP")
    web, console = node.web(name), node.console(name)
    instance(web, name, name)
    stream = web.connect()
    stream.putrequest("POST", f"{web.cluster().removeprefix(web.url)}/topics/{name}/records")
    for header in (web.login | {"Content-Type": "application/json", "Transfer-Encoding": "chunked"}).items():
        stream.putheader(*header)
    stream.endheaders(b"2\r\n{}\r\n")
    answers = stream.getresponse()
    assert json.loads(answers.readline())["error_code"] == 200

    assert admin.ask(change, **user, password="another").status == 200
    until("the password is refused", lambda: web.call("GET", "/subjects").status == 401)
    assert console.ask("topics").status == 401
    stream.send(b"2\r\n{}\r\n")
    assert json.loads(answers.readline())["error_code"] == 40101
    until("the instance has left its group", lambda: admin.ask("group", group=name).body["members"] == [])
    stream.close()


def test_an_instance_hands_out_nothing_that_it_has_fetched_with_former_rights(node: AccessNode) -> None:
    fill(node, "fetched", 1, 2)
    node.acl("alice", "READ", "fetched")
    node.acl("alice", "READ", "fetched", "GROUP")
    alice = node.web("alice")
    records = f"{instance(alice, 'fetched', 'fetched')}/records?max_bytes=1"
    until("the first record has come", lambda: alice.ok("GET", records))
    node.acl("alice", "READ", "fetched", permission="DENY")
    assert alice.call("GET", records).status == 403


def test_the_console_takes_tokens_until_they_expire(tmp_path: Path) -> None:
    with AccessNode(tmp_path, "OAUTHBEARER") as node:
        console = Console(node.console_port)
        session = console.ask("session").body
        assert (session["login"], session["passwords"], session["tokens"]) == (True, False, True)
        assert console.ask("login", token="wrong").status == 401
        console.log_in(token=token("admin", 3600))
        assert (console.ask("session").body["user"], console.ask("topics").status) == ("User:admin", 200)
        admin = Web(node.registry_port)
        admin.login = {"Authorization": f"Bearer {token('admin', 3600)}"}
        admin.create("empty")
        console.log_in(token=token("admin", 5))
        with closing(Connection(node.port)) as connection:
            connection.ask("SaslHandshake", 1, {"mechanism": "OAUTHBEARER"})
            connection.ask("SaslAuthenticate", 2, {"auth_bytes": f"n,,\1auth=Bearer {token('admin', 5)}\1\1".encode()})
            empty = {"topic": "empty", "partitions": [{"partition": 0, "partition_max_bytes": 1}]}
            # The wait ends with the token, long before the time limit of the socket.
            connection.ask("Fetch", 12, {"max_wait_ms": 600_000, "min_bytes": 1, "topics": [empty]})
        until("the session has ended with its token", lambda: console.ask("topics").status == 401)


def test_a_connection_ends_when_its_certificate_is_revoked(tmp_path: Path) -> None:
    make_certs = TOP / "scripts" / "make-certs"
    subprocess.run([make_certs, tmp_path], check=True, capture_output=True)
    (tmp_path / "index").touch()
    (tmp_path / "ca").write_text("[ca]\ndefault_ca=it\n[it]\ndatabase=index\ndefault_md=sha256\n")

    def authority(*arguments: str) -> None:
        command = ["openssl", "ca", "-config", "ca", "-cert", "trust.pem", "-keyfile", "authority.key", *arguments]
        subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)

    authority("-gencrl", "-crldays", "1", "-out", "list.crl")
    own = {"keystore.type": "PEM", "keystore.location": tmp_path / "node.pem", "client.auth": "required"}
    own |= {"truststore.type": "PEM", "truststore.location": tmp_path / "trust.pem"}
    own |= {"crl.location": tmp_path / "list.crl"}
    settings: dict[str, Any] = {f"listener.name.registry.ssl.{key}": value for key, value in own.items()}
    with AccessNode(tmp_path, **settings | {"schema.registry.security.protocol": "SSL"}) as node:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(tmp_path / "trust.pem")
        context.load_cert_chain(tmp_path / "client.pem")
        connection = http.client.HTTPSConnection("127.0.0.1", node.registry_port, context=context, timeout=60)

        def is_served() -> bool:
            with suppress(OSError):
                connection.request("GET", "/schemas/types")
                response = connection.getresponse()
                return bool(response.read()) and response.status == 200
            return False

        assert is_served()
        authority("-revoke", "client.pem")
        authority("-gencrl", "-crldays", "1", "-out", "list.crl")
        until("the open connection is refused", lambda: not is_served())


def test_bodies_may_come_in_gzip_and_other_encodings_are_named(node: AccessNode) -> None:
    admin, packed = node.web("admin"), {"Content-Encoding": "gzip"}
    stream = f"{admin.create('packed')}/records"
    for path, body, form in [
        ("/topics/packed", '{"records": [{"value": 1}]}', "json"),
        (stream, '{"value": {"type": "JSON", "data": 1}}', ""),
        ("/subjects/packed/versions", '{"schema": "\\"int\\""}', ""),
    ]:
        assert admin.call("POST", path, gzip.compress(body.encode()), form, **packed).status == 200
        assert "UTF-16" in admin.call("POST", path, body.encode("utf-16"), form).body["message"]
    assert admin.ok("GET", "/topics/packed/partitions/0/offsets")["end_offset"] == 2
    assert admin.call("POST", "/topics/packed", gzip.compress(b" " * (9 << 20)), "json", **packed).status == 413


def test_requests_that_would_grow_are_refused(node: AccessNode) -> None:
    bob, admin = node.console("bob"), node.web("admin")
    draft = {"subject": "x", "type": "AVRO", "schema": '"int"'}
    assert bob.ask("schema-check", **draft).status == 403
    assert bob.ask("schema-check", **draft, references=[{"": 0}] * 300_000).status == 413
    assert bob.ask("messages", topic="x", conditions={"texts": ["x" * 50_000]}, **OLDEST).status == 413
    assignments = {"topic_name": "x", "replicas_assignments": dict.fromkeys(range(60_000), (1,))}
    assert node.web("bob").call("POST", f"{admin.cluster()}/topics", assignments).status == 413

    admin.create("bomb")
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    login |= {"sasl.username": "admin", "sasl.password": "admin", "compression.type": "zstd"}
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{node.port}", "message.max.bytes": 1 << 26, **login})
    producer.produce("bomb", bytes(7 << 20))
    assert producer.flush(60) == 0
    url = admin.ok("POST", "/consumers/bomb", {"format": "string", "auto.offset.reset": "earliest"})["base_uri"]
    admin.ok("POST", f"{url}/assignments", {"partitions": [{"topic": "bomb", "partition": 0}]})
    refusal = admin.call("GET", f"{url}/records?timeout=50000")
    assert refusal.status == 500 and "its JSON has more than" in refusal.body["message"]


def test_a_change_that_is_too_heavy_for_the_writer_is_stored(node: AccessNode) -> None:
    dense = {"schema": json.dumps({"type": "int", "x": [0] * 250_000}, separators=(",", ":"))}
    assert node.web("admin").ok("POST", "/subjects/dense/versions", dense)["version"] == 1
    assert node.web("admin").ok("GET", "/subjects/dense/versions") == [1]


@pytest.mark.skipif(bool(apache_kafka.missing()), reason=apache_kafka.missing())
def test_the_console_shows_a_broker_of_kafka_unless_the_address_matters(tmp_path: Path) -> None:
    users, nodes = free_ports(2)
    with AccessNode(tmp_path, "PLAIN") as node:
        listeners = f"USERS://127.0.0.1:{users},NODES://127.0.0.1:{nodes}"
        own = {"process.roles": "broker", "node.id": 2, "listeners": listeners, "log.dirs": tmp_path / "kafka"}
        kafka = Configured(tmp_path / "2", node.settings | own)
        kafka.format()
        kafka.start(program=KAFKA)
        try:
            there = ("--bootstrap-server", f"127.0.0.1:{nodes}", "--topic", "there")
            until("Kafka serves", lambda: not tool("topics", "--create", *there, "--replica-assignment=2").returncode)
            assert tool("console-producer", *there, given="tea\n").returncode == 0
            node.acl("alice", "READ", "there")
            console = node.console("alice", "127.0.0.2")
            until("the record is shown", lambda: console.ask("messages", topic="there", **OLDEST).body.get("records"))
            node.acl("alice", "READ", "there", host="127.0.0.2", permission="DENY")
            assert not console.ask("messages", topic="there", **OLDEST).body.get("records")
        finally:
            kafka.end()
