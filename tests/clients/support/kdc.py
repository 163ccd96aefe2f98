"""A Kerberos KDC for tests: MIT's krb5kdc in a folder of its own, on a free port of 127.0.0.1.

On Debian it needs the packages krb5-kdc, krb5-admin-server and krb5-user. To try something by hand,

    PYTHONPATH=tests/clients python -m support.kdc /tmp/realm alice kafka/localhost

runs a KDC until it is interrupted, and writes /tmp/realm/krb5.conf, alice.keytab and kafka-localhost.keytab.
"""

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from typing import Self

from support.node import Process, free_ports, listens, until

REALM = "TEST.VLTAVA"

CONFIGURATION = """\
[libdefaults]
    default_realm = {realm}
    dns_lookup_kdc = false
    dns_lookup_realm = false
    rdns = false
    ticket_lifetime = 1h
    renew_lifetime = 1d
    {extra}
[realms]
    {realm} = {{
        kdc = 127.0.0.1:{port}
    }}
[domain_realm]
    localhost = {realm}
[kdcdefaults]
    kdc_listen = 127.0.0.1:{port}
    kdc_tcp_listen = 127.0.0.1:{port}
[dbmodules]
    {realm} = {{
        db_library = db2
        database_name = {directory}/principal
    }}
[logging]
    kdc = FILE:{directory}/kdc.log
"""

KDC_CONFIGURATION = """\
[realms]
    {realm} = {{
        key_stash_file = {directory}/stash
        acl_file = {directory}/acl
        max_life = 10h
        max_renewable_life = 7d
        supported_enctypes = {types}
    }}
"""

TYPES = "aes256-cts-hmac-sha1-96:normal aes128-cts-hmac-sha1-96:normal"
SHA2_TYPES = "aes256-cts-hmac-sha384-192:normal aes128-cts-hmac-sha256-128:normal"


def is_installed() -> bool:
    """The programs are in folders that only root has on its path."""
    return shutil.which("krb5kdc", path=programs()) is not None


def programs() -> str:
    return os.environ.get("PATH", "") + ":/usr/sbin:/usr/local/sbin"


def free_port() -> int:
    """A port that is free for TCP and for UDP."""
    while True:
        [port] = free_ports(1)
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            try:
                udp.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port


class Kdc(Process):
    """A KDC of one realm. The constructor makes its database."""

    def __init__(self, directory: str, realm: str = REALM, types: str = TYPES, extra: str = "") -> None:
        self.directory = Path(directory).resolve()
        self.directory.mkdir(parents=True, exist_ok=True)
        self.realm = realm
        self.port = free_port()
        self.configuration = self.directory / "krb5.conf"
        values = {"realm": realm, "port": self.port, "directory": self.directory, "types": types, "extra": extra}
        self.configuration.write_text(CONFIGURATION.format(**values))
        profile = self.directory / "kdc.conf"
        profile.write_text(KDC_CONFIGURATION.format(**values))
        self.environment = {
            **os.environ,
            "PATH": programs(),
            "KRB5_CONFIG": str(self.configuration),
            "KRB5_KDC_PROFILE": str(profile),
            "KRB5CCNAME": f"FILE:{self.directory}/cache",
        }
        self.run("kdb5_util", "create", "-s", "-r", realm, "-P", "master")

    def run(self, *command: str) -> str:
        """Runs a program of Kerberos with this realm's configuration."""
        done = subprocess.run(command, check=False, env=self.environment, capture_output=True, text=True)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def admin(self, *command: str) -> str:
        return self.run("kadmin.local", "-r", self.realm, *command)

    def keytab(self, principal: str) -> Path:
        return self.directory / (principal.replace("/", "-") + ".keytab")

    def add(self, principal: str) -> Path:
        """Adds a principal with random keys. Returns its keytab."""
        self.admin("addprinc", "-randkey", "+requires_preauth", principal)
        self.admin("ktadd", "-norandkey", "-k", str(self.keytab(principal)), principal)
        return self.keytab(principal)

    def start(self) -> Self:
        self.spawn(["krb5kdc", "-n", "-r", self.realm], str(self.directory / "errors"), env=self.environment)

        def is_ready() -> bool:
            assert self.process.poll() is None, (self.directory / "errors").read_text()
            return listens(self.port)

        until("the KDC listens", is_ready)
        return self


def main() -> None:
    directory, *principals = sys.argv[1:]
    kdc = Kdc(directory)
    try:
        for principal in principals:
            print(kdc.add(principal))
        kdc.start()
        print(f"KRB5_CONFIG={kdc.configuration}", flush=True)
        kdc.process.wait()
    except KeyboardInterrupt:
        pass
    finally:
        kdc.end()


if __name__ == "__main__":
    main()
