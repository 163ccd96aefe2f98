"""A node with users, ACLs, a console and a registry, under a cap of memory."""

import base64
import hashlib
import hmac
import json
import re
import resource
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Self

from support.messages import Connection
from support.node import Server, free_ports, until
from support.web import Answer, Web

USERS = ("admin", "alice", "bob")
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
TOKENS = (
    'org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="x";'
)
CAP_BYTES = 512 << 20


def token(user: str, seconds: float, **claims: Any) -> str:
    """A token without a signature."""
    parts = ({"alg": "none"}, {"sub": user, "exp": time.time() + seconds} | claims)
    return "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)


class Console(Web):
    """A session of the console."""

    def log_in(self, **proof: Any) -> Self:
        connection = self.connect()
        connection.request("POST", "/api/login", json.dumps(proof), {"Content-Type": "application/json"})
        response = connection.getresponse()
        answer = json.loads(response.read())
        assert response.status == 200, answer
        self.login = {"Cookie": response.headers["Set-Cookie"].split(";")[0], "X-Console-Token": answer["token"]}
        connection.close()
        return self

    def ask(self, name: str, /, **fields: Any) -> Answer:
        return self.call("POST", f"/api/{name}", fields)


class AccessNode(Server):
    """The password of each of USERS is the name. admin may do everything."""

    def __init__(self, directory: Path, mechanisms: str = "PLAIN,SCRAM-SHA-256", **more: Any) -> None:
        self.ports = self.port, self.registry_port, self.console_port, *own = free_ports(5)
        names = ("USERS", "NODES", "CONTROLLER")
        listeners = [f"{name}://127.0.0.1:{port}" for name, port in zip(names, (self.port, *own), strict=True)]
        known = " ".join(f'user_{user}="{user}"' for user in USERS)
        node_id = more.get("node.id", 1)
        settings = {
            "process.roles": "broker,controller",
            "node.id": node_id,
            "controller.quorum.voters": f"{node_id}@127.0.0.1:{own[1]}",
            "controller.listener.names": "CONTROLLER",
            "listeners": ",".join(listeners),
            "listener.security.protocol.map": "USERS:SASL_PLAINTEXT,NODES:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "NODES",
            "sasl.enabled.mechanisms": mechanisms,
            "listener.name.users.plain.sasl.jaas.config": f"{PLAIN} {known};",
            "listener.name.users.scram-sha-256.sasl.jaas.config": SCRAM,
            "listener.name.users.oauthbearer.sasl.jaas.config": TOKENS,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:ANONYMOUS",
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 0,
            "schema.registry.listener": f"127.0.0.1:{self.registry_port}",
            "console.listener": f"127.0.0.1:{self.console_port}",
        }
        super().__init__(str(directory / "node"), **settings | more)

    def spawn(self, command: list[str], log: str, **more: Any) -> None:
        def cap() -> None:
            resource.setrlimit(resource.RLIMIT_DATA, (CAP_BYTES, CAP_BYTES))

        super().spawn(command, log, preexec_fn=cap, **more)

    def __enter__(self) -> Self:
        try:
            return self.start(*self.ports)
        except BaseException:
            self.end()
            raise

    def __exit__(self, *_: object) -> None:
        self.end()

    def web(self, user: str, source: str = "127.0.0.1") -> Web:
        return Web(self.registry_port, f"{user}:{user}", source)

    def console(self, user: str, source: str = "127.0.0.1") -> Console:
        return Console(self.console_port, source=source).log_in(user=user, password=user)

    def acl(self, user: str, operation: str, name: str, kind: str = "TOPIC", **more: str) -> None:
        """Adds an ACL, and waits until the broker has it."""
        admin = self.web("admin")
        acl = {"resource_type": kind, "resource_name": name, "principal": f"User:{user}", "operation": operation}
        acl |= {"pattern_type": "LITERAL", "host": "*", "permission": "ALLOW"} | more
        acls = f"{admin.cluster()}/acls"
        admin.ok("POST", acls, acl)
        until("the ACL is there", lambda: any(acl.items() <= one.items() for one in admin.ok("GET", acls)["data"]))

    def peak_mib(self) -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) >> 10


def by_scram(node: AccessNode, user: str, password: str, extension: str = "") -> Connection:
    """A connection that has logged in. It raises PermissionError if the login is refused."""
    connection = Connection(node.port)
    connection.ask("SaslHandshake", 1, {"mechanism": "SCRAM-SHA-256"})
    first = f"n={user},r=nonce{extension}"
    challenge = connection.ask("SaslAuthenticate", 2, {"auth_bytes": f"n,,{first}".encode()})["auth_bytes"].decode()
    nonce, salt, rounds = (part[2:] for part in challenge.split(","))
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(salt), int(rounds))
    key, last = hmac.digest(salted, b"Client Key", "sha256"), f"c=biws,r={nonce}"
    signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{last}".encode(), "sha256")
    proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))).decode()
    if connection.ask("SaslAuthenticate", 2, {"auth_bytes": f"{last},p={proof}".encode()})["error_code"]:
        connection.close()
        raise PermissionError(user)
    return connection


def logs_in(node: AccessNode, *login: str) -> bool:
    with suppress(PermissionError), closing(by_scram(node, *login)):
        return True
    return False
