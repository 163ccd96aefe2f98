"""Six brokers have a wrong password for the directory and a dead secret id for Vault. See scripts/drill lockout."""

import argparse
import os
import re
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

from support.access import PLAIN
from support.directory import BASE, Directory, user
from support.directory_users import HANDLER, log_in
from support.node import binary, free_ports, until
from support.tiered_cluster import Cluster, values
from support.vault import SECRET_ID, Vault, approle, start, variables
from support.web import tool

# More than the failures that lock an account.
BROKERS = 6


def start_brokers(folder: Path, directory: Directory, vault: Vault, stack: ExitStack) -> tuple[Cluster, list[int]]:
    """The cluster, and the ports for the directory's users. Both secrets are in the file `secrets`."""
    (folder / "secrets").write_text(f"ldap=reader-secret\nvault={SECRET_ID}\n")
    command = [binary(), "master-keys", "new", "orders", "--wrap"]
    (folder / "keys").write_bytes(subprocess.check_output(command, env=os.environ | variables(vault)))
    own = {
        "ldap.java.naming.security.credentials": f"${{file:{folder}/secrets:ldap}}",
        "vault.approle.secret.id": f"${{file:{folder}/secrets:vault}}",
        "encryption.keys.location": folder / "keys",
        # Short intervals give a broker many more occasions to retry than the defaults do.
        "ldap.refresh.interval.ms": 500,
        "vault.refresh.interval.ms": 500,
        "remote.log.storage.system.enable": "false",
        "replica.fetch.wait.max.ms": 500,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": f"{PLAIN};",
        "listener.name.users.plain.sasl.server.callback.handler.class": HANDLER,
    }
    nodes, ports = Cluster(folder, BROKERS, directory.settings() | approle(vault) | own), free_ports(BROKERS)
    stack.callback(nodes.end)
    for server, port in zip(nodes.servers.values(), ports, strict=True):
        file = Path(server.file)
        file.write_text(re.sub("(?m)^listeners=.*", rf"\g<0>,USERS://127.0.0.1:{port}", file.read_text()))
    nodes.start()
    return nodes, ports


def lockout(folder: Path, seconds: float) -> str:
    """Returns a line for the report."""
    with ExitStack() as stack:
        directory = stack.enter_context(Directory(folder / "ldap"))
        vault, pool = stack.enter_context(closing(start(folder / "vault"))), stack.enter_context(ThreadPoolExecutor(12))
        directory.lock_after(5)
        nodes, ports = start_brokers(folder, directory, vault, stack)
        topic, rounds = nodes.create([1, 2, 3], settings={"encryption.key": "orders"}), 0

        def logins(name: str, password: str) -> set[str]:
            return set(pool.map(lambda port: log_in(port, name, password), ports * 2))

        def status() -> str:
            return tool("cluster", "status", "-b", nodes.address).stdout

        until("alice is in", lambda: logins("alice", "alice-secret") == {"in"})
        assert logins("dora", "old") == {"refused"}
        directory.set_password(f"cn=reader,{BASE}", "next")
        vault.replace_secret_id("next-id")
        vault.revoke_logins()
        end = time.monotonic() + seconds
        while rounds < 2 or time.monotonic() < end:
            assert logins("bob", "bob-secret") == {"closed"}
            assert (logins("alice", "alice-secret"), logins("dora", "old")) == ({"in"}, {"refused"})
            topic.produce(rounds, rounds + 1)
            rounds += 1
            time.sleep(0.5)
        until("each broker reports both", lambda: status().count("it refuses this node") == 2 * BROKERS)
        # The first broker is the controller too, so nobody can remind it.
        for broker in 1, BROKERS, BROKERS:
            nodes.servers[broker].stop()
            nodes.servers[broker].start(ports[broker - 1])
            nodes.until_up(broker)
            assert log_in(ports[broker - 1], "bob", "bob-secret") == "closed"
        assert directory.failed_binds() == 2, "the whole cluster tries each of the two passwords once"
        assert not vault.has_locked()

        (folder / "secrets").write_text("ldap=next\nvault=next-id\n")
        began = time.monotonic()
        all_work = rf"(ldap|vault): working, for nodes .(, .){{{BROKERS - 1}}}"
        until("both work", lambda: len(re.findall(all_work, status())) == 2)
        assert directory.failed_binds() == 2, "no node tries the old password after another has used the new one"
        assert (logins("dora", "old"), directory.failed_binds()) == ({"refused"}, 2)
        assert logins("bob", "bob-secret") == logins("dora", "dora-secret") == {"in"}
        taken = time.monotonic() - began
        directory.set_password(user("dora"), "old")
        until("a refused password counts when it becomes right", lambda: logins("dora", "old") == {"in"})
        assert topic.read() == values(0, rounds)
        assert not any("is missing" in nodes.log(node) for node in range(2, BROKERS))
        return f"{36 * rounds} logins, one failed bind for each account, no lock; new secrets work after {taken:.0f} s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=600, help="for how long the secrets are wrong")
    with tempfile.TemporaryDirectory() as folder:
        print(lockout(Path(folder), parser.parse_args().seconds))


if __name__ == "__main__":
    main()
