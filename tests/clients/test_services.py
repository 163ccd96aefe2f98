"""Refused credentials, passing errors, and denials that depend on another service. See docs/secure/services.md."""

import os
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from drills.lockout_drill import lockout
from support.access import TOKENS, AccessNode, token
from support.directory import BASE, SLAPD, Directory, group, user
from support.directory_users import TOPIC, log_in, node_of
from support.node import binary, free_ports, listens, until
from support.tiered_cluster import Cluster
from support.vault import ROLE_ID, Answer, JsonServer, StandIn, place, start, variables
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
def test_a_deleted_file_ends_a_pause_and_a_password_warns_of_its_end(tmp_path: Path) -> None:
    settings = {"ldap.java.naming.security.credentials": "next"}
    with Directory(tmp_path / "ldap") as directory, node_of(tmp_path, directory.settings() | settings) as node:
        assert log_in(node.port, "bob", "bob-secret") == "closed"
        directory.expire_after(100 * 3600)
        directory.set_password(f"cn=reader,{BASE}", "next")
        assert log_in(node.port, "bob", "bob-secret") == "closed"
        until("the refusal is stored", lambda: any(tmp_path.rglob("refused-credentials")))
        next(tmp_path.rglob("refused-credentials")).unlink()
        until("the password is sent again", lambda: log_in(node.port, "bob", "bob-secret") == "in")
        status = tool("cluster", "status", "-b", f"127.0.0.1:{node.ports[3]}").stdout
        assert "ldap.java.naming.security.credentials expires in 99 hours" in status


@needs_directory
@pytest.mark.parametrize(
    ("code", "text", "is_refusal"),
    [(19, "too many tries", True), (53, "inactive", True), (53, "operation restricted", False)],
)
def test_an_account_that_may_not_bind_is_held_back(tmp_path: Path, code: int, text: str, is_refusal: bool) -> None:
    directory = Directory(tmp_path / "ldap")
    settings = {"ldap.java.naming.security.principal": directory.answer_binds(code, text)}
    with directory, node_of(tmp_path, directory.settings() | settings) as node:
        assert [log_in(node.port, "bob", "bob-secret") for _ in range(3)] == ["closed"] * 3
        status = tool("cluster", "status", "-b", f"127.0.0.1:{node.ports[3]}").stdout
        assert ("ldap: it refuses this node" in status) == is_refusal, status
        binds = directory.log.read_text().count(f"tag=97 err={code}")
        assert binds == 1 if is_refusal else binds > 0


def by_own_id(vault: Any, file: Path) -> dict[str, Any]:
    return place(vault) | {"vault.approle.role.id": ROLE_ID, "vault.approle.secret.id.file": file}


def test_a_secret_id_warns_of_its_end_until_it_is_replaced(tmp_path: Path) -> None:
    with closing(start(tmp_path / "vault")) as vault:
        vault.put("vltava", {"rack": "a"})
        file, own = tmp_path / "id", {"broker.rack": "${vault:team/kv/vltava:rack}"}
        file.write_text("short")
        vault.add_secret_id("short", 6 if isinstance(vault, StandIn) else 20)
        nodes = Cluster(tmp_path, 1, by_own_id(vault, file) | own | {"remote.log.storage.system.enable": "false"})

        def warns() -> bool:
            return "the secret id for Vault" in tool("cluster", "status", "-b", nodes.address).stdout

        try:
            nodes.start()
            until("the status warns", warns)
            file.write_text("another")
            until("the warning ends", lambda: not warns())
        finally:
            nodes.end()


def test_brokers_with_secret_ids_of_their_own_lock_no_role(tmp_path: Path) -> None:
    with closing(start(tmp_path / "vault")) as vault:
        command = [binary(), "master-keys", "new", "orders", "--wrap"]
        (tmp_path / "keys").write_bytes(subprocess.check_output(command, env=os.environ | variables(vault)))
        own = {"encryption.keys.location": tmp_path / "keys", "remote.log.storage.system.enable": "false"}
        nodes = Cluster(tmp_path, 5, by_own_id(vault, tmp_path / "id") | own | {"vault.refresh.interval.ms": 500})
        for broker, server in nodes.servers.items():
            vault.add_secret_id(f"id-{broker}")
            (tmp_path / f"id-{broker}").write_text(f"id-{broker}")
            with open(server.file, "a") as file:
                file.write(f"vault.approle.secret.id.file={tmp_path}/id-{broker}\n")

        def status() -> str:
            return tool("cluster", "status", "-b", nodes.address).stdout

        try:
            nodes.start()
            until("all have logged in", lambda: "vault: working, for nodes 1, 2, 3, 4, 5" in status())
            for broker in nodes.servers:
                vault.destroy_secret_id(f"id-{broker}")
            vault.revoke_logins()
            until("each broker reports it", lambda: status().count("it refuses this node") == 5)
            assert not vault.has_locked()
        finally:
            nodes.end()


@pytest.mark.skipif(os.geteuid() != 0, reason="a container writes to /opt, so this needs a mount of its own")
def test_a_container_waits_for_another_secret_id(tmp_path: Path) -> None:
    with closing(start(tmp_path / "vault")) as vault:
        vault.put("vltava", {"rack": "a"})
        (port, quorum), file, log = free_ports(2), tmp_path / "id", tmp_path / "log"
        file.write_text("dead")
        settings = by_own_id(vault, file) | {
            "broker.rack": "${vault:team/kv/vltava:rack}",
            "node.id": 1,
            "process.roles": "broker,controller",
            "controller.quorum.voters": f"1@127.0.0.1:{quorum}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{quorum}",
            "log.dirs": tmp_path / "data",
        }
        given = {f"KAFKA_{key.upper().replace('.', '_')}": str(value) for key, value in settings.items()}
        script = 'mount -t tmpfs none /opt && exec "$0" container --like apache'
        command = ["unshare", "--mount", "sh", "-c", script, binary()]
        with log.open("w") as output:
            node = subprocess.Popen(command, env=given | {"PATH": os.environ["PATH"]}, stdout=output, stderr=output)
        try:
            until("it waits", lambda: node.poll() is not None or "waiting for another secret id" in log.read_text())
            vault.add_secret_id("alive")
            file.write_text("alive")
            until("it serves", lambda: node.poll() is not None or listens(port))
            assert node.poll() is None, log.read_text()
        finally:
            node.kill()
            node.wait()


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
    settings = {"ldap.user.search.scope": 2}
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
