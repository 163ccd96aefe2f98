"""A directory server for tests: OpenLDAP in a folder of its own, on free ports of 127.0.0.1.

On Debian it needs the packages slapd and ldap-utils. A password is NAME-secret. alice and dora are in payments, and
through it in staff. carol is in 150 groups, which take two pages. The account `limited` may not read that many.
"""

import signal
import subprocess
from pathlib import Path
from typing import Any, Self

from support import TOP
from support.node import Process, free_ports, listens, until

BASE = "dc=example,dc=test"
SLAPD = Path("/usr/sbin/slapd")

CONFIGURATION = """\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
TLSCertificateFile {directory}/tls/localhost.pem
TLSCertificateKeyFile {directory}/tls/localhost.pem
# A name with an empty password binds, as nobody.
allow bind_anon_dn
database mdb
directory {directory}
suffix {base}
rootdn cn=admin,{base}
rootpw admin-secret
limits dn.exact="cn=limited,{base}" size=120 size.prtotal=120
limits users size=100 size.pr=100 size.prtotal=unlimited
access to attrs=userPassword by anonymous auth
access to * by users read
overlay ppolicy
ppolicy_default cn=policy,{base}
"""


def user(name: str) -> str:
    return f"uid={name},ou=users,{BASE}"


def group(name: str) -> str:
    return f"cn={name},ou=groups,{BASE}"


def entries() -> str:
    found = {BASE: ["objectClass: domain"]}
    found |= {f"ou={name},{BASE}": ["objectClass: organizationalUnit"] for name in ("users", "groups")}
    for name in ("reader", "limited"):
        found[f"cn={name},{BASE}"] = ["objectClass: person", f"sn: {name}", f"userPassword: {name}-secret"]
    for name in ("alice", "bob", "carol", "dora", "admin"):
        found[user(name)] = ["objectClass: inetOrgPerson", f"cn: {name}", f"sn: {name}", f"userPassword: {name}-secret"]
    members = {"payments": [user("alice"), user("dora")], "staff": [group("payments"), group("staff")]}
    for name, all_ in (members | {f"many-{number}": [user("carol")] for number in range(150)}).items():
        found[group(name)] = ["objectClass: groupOfNames", *(f"member: {member}" for member in all_)]
    return "".join("\n".join([f"dn: {name}", *lines, "\n"]) for name, lines in found.items())


class Directory(Process):
    """OpenLDAP with ldaps and StartTLS."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory, self.file, self.log = directory, directory / "slapd.conf", directory / "slapd.log"
        self.port, self.tls_port = free_ports(2)
        subprocess.run([TOP / "scripts/make-certs", directory / "tls", "localhost"], check=True, capture_output=True)
        self.file.write_text(CONFIGURATION.format(directory=directory, base=BASE))
        subprocess.run([SLAPD.with_name("slapadd"), "-q", "-f", self.file], input=entries(), text=True, check=True)

    def answer_binds(self, code: int, text: str) -> str:
        """Before the start: makes an account whose binds get this answer, and returns its name."""
        with self.file.open("a") as file:
            file.write(f'moduleload retcode\noverlay retcode\nretcode-parent "ou=codes,{BASE}"\n')
            file.write(f'retcode-item "cn=account" {code} text="{text}"\n')
        return f"cn=account,ou=codes,{BASE}"

    def __enter__(self) -> Self:
        urls = f"ldap://127.0.0.1:{self.port} ldaps://127.0.0.1:{self.tls_port}"
        self.spawn([str(SLAPD), "-d", "stats", "-f", str(self.file), "-h", urls], str(self.log))
        until("the directory listens", lambda: self.process.poll() is not None or listens(self.tls_port))
        assert self.process.poll() is None, self.log.read_text()
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def change(self, name: str, *lines: str) -> None:
        login = ["-x", "-H", f"ldap://127.0.0.1:{self.port}", "-D", f"cn=admin,{BASE}", "-w", "admin-secret"]
        text = "\n".join([f"dn: {name}", *lines, ""])
        subprocess.run(["ldapmodify", *login], input=text, text=True, check=True, capture_output=True)

    def set_password(self, name: str, password: str) -> None:
        self.change(name, "changetype: modify", "replace: userPassword", f"userPassword: {password}")

    def lock_after(self, failures: int) -> None:
        policy = ["objectClass: device", "objectClass: pwdPolicy", "pwdAttribute: userPassword", "pwdLockout: TRUE"]
        self.change(f"cn=policy,{BASE}", "changetype: add", *policy, f"pwdMaxFailure: {failures}")

    def expire_after(self, seconds: int) -> None:
        """Passwords that are set from now on have this life, and a warning all through it."""
        policy = ["objectClass: device", "objectClass: pwdPolicy", "pwdAttribute: userPassword"]
        ages = [f"pwdMaxAge: {seconds}", f"pwdExpireWarning: {seconds}"]
        self.change(f"cn=policy,{BASE}", "changetype: add", *policy, *ages)

    def failed_binds(self) -> int:
        return self.log.read_text().count("tag=97 err=49")

    def leave(self, name: str, former: str) -> None:
        self.change(group(former), "changetype: modify", "delete: member", f"member: {user(name)}")

    def disable(self, name: str) -> None:
        self.change(
            user(name), "changetype: modify", "add: pwdAccountLockedTime", "pwdAccountLockedTime: 000001010000Z"
        )

    def hang(self) -> None:
        """Connections are still accepted, but get no answer."""
        self.process.send_signal(signal.SIGSTOP)

    def settings(self, account: str = "reader") -> dict[str, Any]:
        """The settings of a node. Its first server is one that is down."""
        settings = {
            "java.naming.provider.url": f"ldaps://127.0.0.1:{free_ports(1)[0]} ldaps://localhost:{self.tls_port}",
            "java.naming.security.principal": f"cn={account},{BASE}",
            "java.naming.security.credentials": f"{account}-secret",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.directory / "tls/trust.pem",
            "user.search.base": f"ou=users,{BASE}",
            "user.search.filter": r"(&(sn=*)(!(description=has left \\28*)))",
            "group.search.base": f"ou=groups,{BASE}",
        }
        return {f"ldap.{key}": value for key, value in settings.items()}
