"""Passwords and groups from OpenLDAP."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaError, Producer

from support.access import AccessNode, Console, token
from support.directory import SLAPD, Directory, group, user
from support.node import until
from support.web import Web, tool

pytestmark = pytest.mark.skipif(not SLAPD.exists(), reason="needs the packages slapd and ldap-utils")
HANDLER = "io.confluent.security.auth.provider.ldap.LdapAuthenticateCallbackHandler"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Directory]:
    with Directory(tmp_path / "ldap") as started:
        yield started


def node_of(tmp_path: Path, settings: dict[str, Any]) -> AccessNode:
    own = {
        "authorizer.groups.enable": "true",
        "listener.name.users.plain.sasl.jaas.config": f'{PLAIN} user_admin="admin";',
        "listener.name.users.plain.sasl.server.callback.handler.class": HANDLER,
    }
    return AccessNode(tmp_path, "PLAIN,OAUTHBEARER", **own | settings)


def allow(node: AccessNode, name: str) -> None:
    node.web("admin").create("pay")
    node.acl("", "ALL", "pay", principal=f"Group:{name}")


def status(node: AccessNode, login: str) -> int:
    return Web(node.registry_port, login).call("GET", "/topics/pay").status


def producer(node: AccessNode, name: str) -> Producer:
    login = {"sasl.mechanism": "PLAIN", "sasl.username": name, "sasl.password": f"{name.strip().lower()}-secret"}
    return Producer({"bootstrap.servers": f"127.0.0.1:{node.port}", "security.protocol": "SASL_PLAINTEXT"} | login)


def write(client: Producer) -> int:
    errors: list[KafkaError | None] = []
    client.produce("pay", b"1", on_delivery=lambda error, _: errors.append(error))
    assert client.flush(60) == 0
    return int(errors[0].code()) if errors[0] else 0


def test_passwords_and_nested_groups_count_until_they_change(tmp_path: Path, directory: Directory) -> None:
    with node_of(tmp_path, directory.settings()) as node:
        allow(node, "staff")
        for login in ("alice:", "alice:wrong", "*:alice-secret", "al*:alice-secret", "alice)(sn=*:alice-secret"):
            assert status(node, login) == 401, login
        assert [status(node, f"{name}:{name}-secret") for name in ("alice", "bob")] == [200, 403]
        by_token = Web(node.registry_port)
        for name, wanted in (("alice", 200), ("ALICE", 403), ("nobody", 403)):
            by_token.login = {"Authorization": f"Bearer {token(name, 600)}"}
            assert by_token.call("GET", "/topics/pay").status == wanted, name

        client, console = (
            producer(node, "alice"),
            Console(node.console_port).log_in(user="alice", password="alice-secret"),
        )
        assert write(client) == 0
        directory.change(group("payments"), "changetype: modify", "delete: member", f"member: {user('alice')}")
        until("the open connection has lost the right", lambda: write(client) == KafkaError.TOPIC_AUTHORIZATION_FAILED)
        assert (status(node, "alice:alice-secret"), console.ask("topics").status) == (403, 401)

        assert status(node, " DORA :dora-secret") == 200
        node.acl("dora", "ALL", "pay", permission="DENY")
        assert status(node, " DORA :dora-secret") == 403
        directory.change(user("dora"), "changetype: modify", "replace: userPassword", "userPassword: new")
        until("the old password is refused", lambda: status(node, "dora:dora-secret") == 401)
        directory.change(user("bob"), "changetype: modify", "add: description", "description: has left (in May)")
        until("the filter leaves bob out", lambda: status(node, "bob:bob-secret") == 401)


def test_known_users_go_on_in_an_outage_and_no_stranger_comes_in(tmp_path: Path, directory: Directory) -> None:
    start_tls = {"ldap.java.naming.provider.url": f"ldap://localhost:{directory.port}", "ldap.starttls.enable": "true"}
    with node_of(tmp_path, directory.settings() | start_tls) as node:
        allow(node, "many-149")
        client = producer(node, "carol")
        assert write(client) == 0
        assert "STARTTLS" in directory.log.read_text()
        directory.kill()
        until("the node has noticed", lambda: "does not answer" in Path(f"{node.file}.log").read_text())
        assert (write(client), write(producer(node, "carol")), status(node, "admin:admin")) == (0, 0, 200)
        assert [status(node, login) for login in ("carol:wrong", "bob:bob-secret")] == [503, 503]
        with directory:
            until("others can log in again", lambda: status(node, "bob:bob-secret") == 403)
        assert "-secret" not in Path(f"{node.file}.log").read_text()


def test_a_cut_list_and_an_old_answer_let_nobody_in(tmp_path: Path, directory: Directory) -> None:
    with node_of(tmp_path, directory.settings("limited") | {"ldap.retry.timeout.ms": 3000}) as node:
        allow(node, "many-1")
        assert status(node, "carol:carol-secret") == 503
        until("alice is in", lambda: status(node, "alice:alice-secret") == 403)
        directory.kill()
        until("the last answer is too old", lambda: status(node, "alice:alice-secret") == 503)
        with open(node.file, "a") as file:
            file.write("ldap.user.search.filtre=(a=b)\n")
        assert "ldap.user.search.filtre is not supported" in tool("config", "check", node.file).stdout
