"""GSSAPI with a real KDC: a node whose listeners all ask for tickets, the tools, and librdkafka (kcat)."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.kdc import REALM, Kdc, is_installed
from support.node import Server, binary, free_ports

pytestmark = pytest.mark.skipif(not is_installed(), reason="needs Debian's krb5-kdc, krb5-admin-server, krb5-user")

MODULE = "com.sun.security.auth.module.Krb5LoginModule required"


def by_keytab(kdc: Kdc, user: str) -> str:
    """The JAAS configuration of a user with a keytab."""
    return f'{MODULE} useKeyTab=true storeKey=true keyTab="{kdc.keytab(user)}" principal="{user}@{REALM}";'


@pytest.fixture
def kdc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Kdc]:
    """A KDC that knows alice, bob and the node. Every program of the test finds it."""
    made = Kdc(str(tmp_path / "kdc"))
    for name in ("KRB5_CONFIG", "KRB5CCNAME"):
        monkeypatch.setenv(name, made.environment[name])
    for user in ("alice", "bob", "kafka/localhost"):
        made.add(user)
    made.start()
    yield made
    made.end()


@pytest.fixture
def address(kdc: Kdc, tmp_path: Path) -> Iterator[str]:
    """The address of a node. Its brokers and controllers have tickets too, and alice may do everything."""
    port, controller_port = free_ports(2)
    login = by_keytab(kdc, "kafka/localhost")
    settings = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "controller.quorum.voters": f"1@localhost:{controller_port}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"CLIENTS://localhost:{port},CONTROLLER://localhost:{controller_port}",
        "listener.security.protocol.map": "CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "inter.broker.listener.name": "CLIENTS",
        "sasl.enabled.mechanisms": "GSSAPI",
        "sasl.kerberos.service.name": "kafka",
        "listener.name.clients.gssapi.sasl.jaas.config": login,
        "listener.name.controller.gssapi.sasl.jaas.config": login,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:kafka;User:alice",
        "offsets.topic.replication.factor": 1,
    }
    node = Server(str(tmp_path / "node"), **settings).start(port)
    yield f"localhost:{port}"
    node.end()


def topics(address: str, client: Path, login: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs `vltava topics` with a JAAS configuration, which it writes to the file `client`."""
    client.write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI\nsasl.kerberos.service.name=kafka\n"
        f"sasl.jaas.config={login}\n"
    )
    command = [binary(), "topics", "--bootstrap-server", address, "--command-config", str(client), *arguments]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=120)


def test_users_log_in_with_tickets(address: str, kdc: Kdc, tmp_path: Path) -> None:
    client, alice = tmp_path / "client.properties", by_keytab(kdc, "alice")
    done = topics(address, client, alice, "--create", "--topic", "orders")
    assert done.returncode == 0, done.stdout + done.stderr
    # Bob has a name, too, but no rights.
    hidden = topics(address, client, by_keytab(kdc, "bob"), "--list")
    assert hidden.returncode == 0 and hidden.stdout.split() == []
    # A user of kinit has a ticket cache.
    kdc.run("kinit", "-k", "-t", str(kdc.keytab("alice")), "alice")
    assert topics(address, client, f"{MODULE} useTicketCache=true;", "--list").stdout.split() == ["orders"]
    # The KDC refuses a keytab with an old key.
    kdc.admin("cpw", "-randkey", "alice")
    refused = topics(address, client, alice, "--list")
    assert refused.returncode == 1 and "create a new keytab" in refused.stdout + refused.stderr


@pytest.mark.skipif(shutil.which("kcat") is None, reason="needs Debian's kcat and libsasl2-modules-gssapi-mit")
def test_librdkafka_logs_in(address: str, kdc: Kdc, tmp_path: Path) -> None:
    created = topics(address, tmp_path / "client", by_keytab(kdc, "alice"), "--create", "--topic", "orders")
    assert created.returncode == 0, created.stdout + created.stderr
    settings = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "GSSAPI",
        "sasl.kerberos.service.name": "kafka",
        "sasl.kerberos.keytab": kdc.keytab("alice"),
        "sasl.kerberos.principal": "alice",
    }
    options = [part for key, value in settings.items() for part in ("-X", f"{key}={value}")]
    command = ["kcat", "-b", address, "-t", "orders", *options]
    subprocess.run([*command, "-P"], input="one\ntwo\n", check=True, text=True, timeout=120)
    read = subprocess.run([*command, "-C", "-e", "-q"], check=True, capture_output=True, text=True, timeout=120)
    assert read.stdout.split() == ["one", "two"]
