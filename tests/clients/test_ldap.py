"""Passwords and groups from OpenLDAP. scripts/drill ldap has the long outage."""

import base64
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from drills.ldap_drill import Revocation, outage, refuse_tricks
from support import apache_kafka
from support.access import PLAIN, AccessNode, by_scram, logs_in, token
from support.browser import Browser, needs_chromium
from support.directory import SLAPD, Directory, group, user
from support.directory_users import TOPIC, Librdkafka, allow, log_in, log_of, node_of
from support.messages import Connection
from support.node import until
from support.web import Web, tool

pytestmark = [
    pytest.mark.skipif(not SLAPD.exists(), reason="needs the packages slapd and ldap-utils"),
    pytest.mark.skipif(bool(apache_kafka.missing()), reason=apache_kafka.missing()),
]
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
DELEGATION_TOKEN_EXPIRED = 66
QUICK = {"ldap.refresh.interval.ms": 500}


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Directory]:
    with Directory(tmp_path / "ldap") as started:
        yield started


@pytest.fixture(scope="module", autouse=True)
def revocation(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Revocation]:
    """The default settings take 45 s, so this begins before all tests, and the last one ends it."""
    folder = tmp_path_factory.mktemp("defaults")
    with ExitStack() as stack:
        directory = stack.enter_context(Directory(folder / "ldap"))
        node = stack.enter_context(node_of(folder, directory.settings()))
        allow(node, "staff")
        yield Revocation(node, directory, stack)


def status(node: AccessNode, login: str) -> int:
    return Web(node.registry_port, login).call("GET", "/topics/pay").status


def test_passwords_and_nested_groups_count_until_they_change(tmp_path: Path, directory: Directory) -> None:
    with node_of(tmp_path, directory.settings() | QUICK) as node:
        allow(node, "staff")
        refuse_tricks(node)
        assert [status(node, f"{name}:{name}-secret") for name in ("alice", "bob")] == [200, 403]
        by_token = Web(node.registry_port)
        for name, wanted in (("alice", 200), ("ALICE", 403), ("nobody", 403)):
            by_token.login = {"Authorization": f"Bearer {token(name, 600)}"}
            assert by_token.call("GET", "/topics/pay").status == wanted, name

        assert status(node, "DORA:dora-secret") == 200
        node.acl("dora", "ALL", "pay", permission="DENY")
        assert status(node, "DORA:dora-secret") == 403
        directory.change(user("dora"), "changetype: modify", "replace: userPassword", "userPassword: new")
        until("the old password is refused", lambda: status(node, "dora:dora-secret") == 401)
        directory.change(user("bob"), "changetype: modify", "add: description", "description: has left (in May)")
        until("the filter leaves bob out", lambda: status(node, "bob:bob-secret") == 401)

        admin = node.console("admin")
        found = admin.ok("POST", "/api/permissions", {"principal": "alice"})
        assert found["groups"] == ["payments", "staff"]
        assert {one["through"] for one in found["resources"][0]["decisions"]} == {"Group:staff"}
        directory.disable("carol")
        assert "disabled" in admin.ok("POST", "/api/permissions", {"principal": "carol"})["refusal"]


@needs_chromium
def test_a_browser_logs_in_until_its_user_is_disabled(tmp_path: Path, directory: Directory) -> None:
    with node_of(tmp_path, directory.settings() | QUICK) as node, Browser() as browser:
        allow(node, "staff")
        browser.url = f"http://127.0.0.1:{node.console_port}"
        browser.open("topics")
        browser.log_in("alice", "wrong")
        browser.shows("Authentication failed")
        browser.log_in("alice", "alice-secret")
        browser.shows(f"{TOPIC}\t1")
        directory.disable("alice")
        browser.shows("Password")
        assert "User:alice" not in browser.text("body")


def test_an_entry_cannot_stand_in_for_a_user_of_the_settings(tmp_path: Path, directory: Directory) -> None:
    settings = {"ldap.group.authorization.enable": "false", "login.shared.users": "dora"}
    settings["super.users"] = "User:admin;User:ANONYMOUS;User:bob;User:dora"
    with node_of(tmp_path, directory.settings() | settings) as node:
        allow(node, "staff")
        assert [status(node, f"{name}:admin-secret") for name in ("admin", "ADMIN")] == [401, 401]
        assert Librdkafka(node, "Admin", "admin-secret").write("1") == "refused"
        assert status(node, "alice:alice-secret") == 403

        assert [status(node, f"{name}:{name.lower()}-secret") for name in ("bob", "BOB", "dora")] == [401, 401, 200]
        assert log_in(node.port, "bob", "bob-secret") == "refused" and "login.shared.users" in log_of(node)
        assert (
            node.console("admin").ask("user-set", user="alice", mechanism="SCRAM-SHA-256", password="x").status == 200
        )
        until("the name belongs to the SCRAM user", lambda: status(node, "alice:alice-secret") == 401)

        exposed = f"ldap.java.naming.provider.url=ldap://0.0.0.0:{directory.port}\nldap.starttls.enable=false\n"
        (tmp_path / "exposed").write_text(Path(node.file).read_text() + exposed)
        checked = tool("config", "check", tmp_path / "exposed")
        assert checked.returncode != 0 and "ldap.plaintext.passwords" in checked.stdout + checked.stderr, checked


def test_a_namesake_in_the_directory_gives_only_its_denials(tmp_path: Path, directory: Directory) -> None:
    settings = directory.settings() | {"login.shared.users": "dora"}
    with node_of(tmp_path, settings, "PLAIN,SCRAM-SHA-256") as node:
        allow(node, "staff")
        admin = node.console("admin")
        for name in "alice", "dora":
            assert admin.ask("user-set", user=name, mechanism="SCRAM-SHA-256", password="own").status == 200
        until("the passwords work", lambda: logs_in(node, "dora", "own"))
        assert [status(node, f"{name}:own") for name in ("alice", "dora")] == [403, 200]
        assert "login.shared.users" in log_of(node)

        node.acl("alice", "ALL", "pay")
        assert status(node, "alice:own") == 200
        node.acl("", "ALL", "pay", principal="Group:payments", permission="DENY")
        assert status(node, "alice:own") == 403


@pytest.mark.parametrize("name", ["carol", "listed"])
def test_a_token_ends_with_its_user_in_the_directory_or_the_settings(
    tmp_path: Path, directory: Directory, name: str
) -> None:
    accounts = "listener.name.users.plain.sasl.jaas.config"
    settings = {"ldap.group.authorization.enable": "false", "delegation.token.secret.key": "key"}
    settings[accounts] = f'{PLAIN} user_admin="admin" user_listed="listed-secret";'
    with (
        node_of(tmp_path, directory.settings() | QUICK | settings, "PLAIN,SCRAM-SHA-256") as node,
        ExitStack() as stack,
    ):

        def by_plain(user: str, password: str) -> Connection:
            connection = stack.enter_context(closing(Connection(node.port)))
            connection.ask("SaslHandshake", 1, {"mechanism": "PLAIN"})
            assert not connection.ask("SaslAuthenticate", 2, {"auth_bytes": f"\0{user}\0{password}".encode()})[
                "error_code"
            ]
            return connection

        asked = {"max_lifetime_ms": -1, "renewers": [{"principal_type": "User", "principal_name": "admin"}]}
        made = by_plain(name, f"{name}-secret").ask("CreateDelegationToken", 2, asked)
        its_token = made["token_id"], base64.b64encode(made["hmac"]).decode(), ",tokenauth=true"
        until("the token works", lambda: logs_in(node, *its_token))
        job = stack.enter_context(closing(by_scram(node, *its_token)))
        renewer, renewal = by_plain("admin", "admin"), {"hmac": made["hmac"], "renew_period_ms": -1}
        assert renewer.ask("RenewDelegationToken", 2, renewal)["error_code"] == 0

        if name == "carol":
            directory.change(user(name), "changetype: delete")
        else:
            change = ["--alter", "--broker=1", "--add-config", f'{accounts}={PLAIN} user_admin="admin";']
            tool("configs", "-b", f"127.0.0.1:{node.ports[3]}", *change).check_returncode()
        assert job.socket.recv(1) == b"" and not logs_in(node, *its_token)
        assert renewer.ask("RenewDelegationToken", 2, renewal)["error_code"] == DELEGATION_TOKEN_EXPIRED


def test_a_connection_ends_without_a_further_request(tmp_path: Path, directory: Directory) -> None:
    """Otherwise a fetch with a long wait would get the records that are written after the change."""
    with (
        node_of(tmp_path, directory.settings() | QUICK) as node,
        socket.create_connection(("127.0.0.1", node.port), 60) as connection,
        connection.makefile("rb") as stream,
    ):
        for key, body in ((SASL_HANDSHAKE, b"\0\5PLAIN"), (SASL_AUTHENTICATE, b"\0\0\0\x13\0alice\0alice-secret")):
            connection.sendall(struct.pack(">ihhih", 10 + len(body), key, 1, 1, -1) + body)
            assert stream.read(int.from_bytes(stream.read(4)))[4:6] == b"\0\0"
        directory.leave("alice", "payments")
        assert stream.read() == b""


def test_a_user_whose_search_fails_does_not_keep_the_others_in(tmp_path: Path, directory: Directory) -> None:
    with node_of(tmp_path, directory.settings() | QUICK) as node:
        allow(node, "staff")
        assert [status(node, f"{name}:{name}-secret") for name in ("bob", "alice")] == [403, 200]
        names = [f"cn: {number}{'x' * 400}" for number in range(100)]
        directory.change(group("big"), "changetype: add", "objectClass: groupOfNames", f"member: {user('bob')}", *names)
        until("the answer is too long", lambda: "too large" in log_of(node))
        directory.leave("alice", "payments")
        until("alice has lost the right", lambda: status(node, "alice:alice-secret") == 403)
        by_token = Web(node.registry_port)
        by_token.login = {"Authorization": f"Bearer {token('bob', 600)}"}
        assert by_token.call("GET", "/topics/pay").status == 403
        directory.disable("bob")
        until(
            "bob is refused, though his groups are unknown", lambda: by_token.call("GET", "/topics/pay").status == 401
        )


def test_known_users_go_on_in_an_outage_and_no_stranger_comes_in(tmp_path: Path, directory: Directory) -> None:
    start_tls = {"ldap.java.naming.provider.url": f"ldap://localhost:{directory.port}", "ldap.starttls.enable": "true"}
    with node_of(tmp_path, directory.settings() | start_tls | QUICK) as node:
        allow(node, "staff")
        node.acl("", "ALL", "pay", principal="Group:many-149")
        assert status(node, "carol:carol-secret") == 200
        assert "STARTTLS" in directory.log.read_text()
        outage(node, directory, 0)
        described = node.console("admin").ok("POST", "/api/configs", {"type": "broker", "name": "1"})
        assert "reader-secret" not in str(described) + tool("config", "check", node.file).stdout
        assert "-secret" not in log_of(node)


def test_a_server_that_lacks_the_users_is_not_the_last_word(tmp_path: Path, directory: Directory) -> None:
    with Directory(tmp_path / "first") as first:
        first.change(user("alice").partition(",")[2], "changetype: modrdn", "newrdn: ou=later", "deleteoldrdn: 1")
        urls = {"ldap.java.naming.provider.url": f"ldap://127.0.0.1:{first.port} ldap://127.0.0.1:{directory.port}"}
        with node_of(tmp_path, directory.settings() | urls) as node:
            allow(node, "staff")
            assert status(node, "alice:alice-secret") == 200


def test_a_cut_list_and_an_old_answer_let_nobody_in(tmp_path: Path, directory: Directory) -> None:
    with node_of(tmp_path, directory.settings("limited") | QUICK | {"ldap.retry.timeout.ms": 3000}) as node:
        allow(node, "many-1")
        assert status(node, "carol:carol-secret") == 503
        until("alice is in", lambda: status(node, "alice:alice-secret") == 403)
        directory.kill()
        until("the last answer is too old", lambda: status(node, "alice:alice-secret") == 503)
        with open(node.file, "a") as file:
            file.write("ldap.user.search.filtre=(a=b)\n")
        assert "ldap.user.search.filtre is not supported" in tool("config", "check", node.file).stdout


def test_a_user_who_leaves_a_group_or_is_disabled_loses_the_right(revocation: Revocation) -> None:
    revocation.finish()
