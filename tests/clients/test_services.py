"""Refused credentials, passing errors, and denials that depend on another service. See docs/services.md."""

import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from drills.lockout_drill import lockout
from support.access import TOKENS, AccessNode, token
from support.directory import BASE, SLAPD, Directory, group, user
from support.directory_users import TOPIC, log_in, node_of
from support.node import binary, until
from support.vault import Answer, JsonServer
from support.web import Web, tool

needs_directory = pytest.mark.skipif(not SLAPD.exists(), reason="needs the packages slapd and ldap-utils")


def deny(node: AccessNode, *groups: str) -> None:
    """Creates the topic, for everybody but these groups."""
    node.web("admin").create(TOPIC)
    node.acl("*", "ALL", TOPIC)
    for name in groups:
        node.acl("", "ALL", TOPIC, principal=f"Group:{name}", permission="DENY")


def by_token(node: AccessNode, name: str, **claims: Any) -> int:
    web = Web(node.registry_port)
    web.login = {"Authorization": f"Bearer {token(name, 600, **claims)}"}
    return web.call("GET", f"/topics/{TOPIC}").status


@needs_directory
def test_wrong_secrets_lock_nothing_and_right_ones_need_no_restart(tmp_path: Path) -> None:
    lockout(tmp_path, 0)


@needs_directory
def test_a_denial_reaches_all_members_and_nobody_else(tmp_path: Path) -> None:
    settings = {
        "ldap.group.search.filter": "(|(cn=staff)(cn=many-1))",
        "ldap.group.member.attribute.pattern": f"cn=(.*),ou=apps,{BASE}",
        "listener.name.users.oauthbearer.sasl.jaas.config": TOKENS.replace(";", ' oauth.groups.claim="$.teams";'),
    }
    with Directory(tmp_path / "ldap") as directory, node_of(tmp_path, directory.settings() | settings) as node:
        deny(node, "staff", "CN=a,O=b")
        directory.change(user("dora"), "changetype: modify", "add: description", "description: has left (in May)")
        directory.change(group("staff"), "changetype: modify", "add: member", f"member: cn=app,ou=apps,{BASE}")
        wanted = {"alice": 403, "ALICE": 403, "dora": 403, "app": 403, "bob": 200, "BOB": 200, "CAROL": 200}
        assert {name: by_token(node, name) for name in wanted} == wanted
        assert [by_token(node, "bob", teams=text) for text in ("CN=a,O=b", "x,staff", "x")] == [403, 403, 200]


@needs_directory
def test_changes_in_the_directory_get_a_clear_answer(tmp_path: Path) -> None:
    settings = {"ldap.user.search.scope": 2, "ldap.java.naming.referral": "follow"}
    with Directory(tmp_path / "ldap") as directory, node_of(tmp_path, directory.settings() | settings) as node:
        deny(node, "staff")
        assert by_token(node, "bob") == 200
        directory.change(user("bob"), "changetype: modrdn", "newrdn: cn=bob", "deleteoldrdn: 0")
        directory.change(user("dora"), "changetype: modify", "add: uid", "uid: former")
        assert [log_in(node.port, name, f"{name}-secret") for name in ("bob", "dora")] == ["in", "refused"]
        kinds = ["objectClass: referral", "objectClass: extensibleObject"]
        directory.change(group("far"), "changetype: add", *kinds, f"ref: ldap://127.0.0.1:{directory.port}/o=far")
        assert by_token(node, "carol") == 403, "she may be in staff behind the referral"

        for line, words in (
            ("ldap.java.naming.security.credentials=wrong", "the directory refuses"),
            ("listener.name.users.ldap.user.search.filter=(a=b)", "would have no effect"),
        ):
            (tmp_path / "changed").write_text(f"{Path(node.file).read_text()}{line}\n")
            checked = tool("config", "check", tmp_path / "changed")
            assert checked.returncode == 1 and words in checked.stdout
        directory.kill()
        assert log_in(node.port, "alice", "alice-secret") == "closed"
        asked = ("cluster", "status", "-b", f"127.0.0.1:{node.ports[3]}")
        until("the status says so", lambda: "ldap: it is unavailable" in tool(*asked).stdout)
        assert tool(*asked).returncode == 1


class BusyCloud(JsonServer):
    """A token service that fails three times, and a store that refuses everything."""

    failures = 3

    def answer(self, path: str, *_: Any) -> Answer:
        if not path.endswith("/token"):
            return 400, {"error": {"message": "the store is reached"}}
        self.failures -= 1
        return (503, {}) if self.failures >= 0 else (200, {"access_token": "a-token"})


def test_a_backup_waits_for_a_busy_token_service() -> None:
    with closing(BusyCloud()) as cloud:
        names = ("GCE_METADATA_HOST", "CLOUDSDK_API_ENDPOINT_OVERRIDES_STORAGE")
        variables = dict.fromkeys(names, f"http://127.0.0.1:{cloud.server_port}")
        command = [binary(), "backup", "--to", "gs://bucket/main", "--list"]
        done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=120, check=False)
        assert "the store is reached" in done.stdout + done.stderr
