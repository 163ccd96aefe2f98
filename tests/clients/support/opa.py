"""Open Policy Agent on a free port, with a policy that tests change. micromamba installs it once."""

import fcntl
import functools
import json
import os
import signal
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any, Self

from support.access import PLAIN, AccessNode
from support.node import Process, free_ports, listens, until
from support.web import Web

RELEASE = "1.17"
CLASS = "org.openpolicyagent.kafka.OpaAuthorizer"
USERS = ("alice", "bob", "carol")
POLICY = """package kafka.authz

context := input.requestContext
resource := input.action.resourcePattern
holders contains context.principal.name
holders contains concat(":", ["Group", group]) if some group in context.principal.groups
prefixes contains prefix if { some holder in holders; some prefix in data.grants[holder] }

allow if {
    some prefix in prefixes
    startswith(resource.name, prefix)
    resource.resourceType != "TAG"
    context.header.name.clientId != "banned"
}
allow if { resource.resourceType == "TAG"; concat(":", ["TAG", resource.name]) in prefixes }
allow if { resource.patternType == "PREFIXED"; count(prefixes) > 0 }
allow if context.listenerName == "NODES"
# Two values for one rule are an error.
allow := false if resource.name == "conflict"
allow if resource.name == "conflict"
"""


@functools.cache
def program() -> Path:
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "vltava-tests"
    cache.mkdir(parents=True, exist_ok=True)
    home = cache / f"opa-{RELEASE}"
    with open(cache / "opa.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (home / ".complete").exists():
            subprocess.run(
                ["micromamba", "create", "-q", "-y", "-p", home, "-c", "conda-forge", f"opa={RELEASE}"], check=True
            )
            (home / ".complete").touch()
    return home / "bin" / "opa"


class Opa(Process):
    """The server. In POLICY a user or a group may use the resources that begin with one of its granted prefixes."""

    def __init__(self, folder: Path, policy: str = POLICY, *options: str) -> None:
        folder.mkdir()
        self.folder, self.options, (self.port,) = folder, options, free_ports(1)
        self.grants: dict[str, list[str]] = {}
        (folder / "policy.rego").write_text(policy)

    def __enter__(self) -> Self:
        (self.folder / "data.json").write_text(json.dumps({"grants": self.grants}))
        # Without the first option it reports its version to its makers.
        command = [str(program()), "run", "--skip-version-check", "--server", f"--addr=127.0.0.1:{self.port}"]
        command += ["--set=decision_logs.console=true", *self.options, "policy.rego", "data.json"]
        self.spawn(command, str(self.folder / "log"), cwd=self.folder)
        until("OPA listens", lambda: self.process.poll() is not None or listens(self.port))
        assert self.process.poll() is None, (self.folder / "log").read_text()
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def hang(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def grant(self, holder: str, *prefixes: str) -> None:
        """Replaces the prefixes of a user, or of `Group:NAME`."""
        self.grants[holder] = list(prefixes)
        Web(self.port).ok("PUT", "/v1/data/grants", self.grants)

    def load(self, policy: str) -> None:
        """Replaces the policy."""
        with closing(Web(self.port).connect()) as connection:
            connection.request("PUT", "/v1/policies/policy.rego", policy)
            assert connection.getresponse().status == 200

    def inputs(self) -> list[Any]:
        """The inputs of all decisions of the rule `allow` so far."""
        lines = (self.folder / "log").read_text().split("\n")[:-1]
        decisions = [json.loads(line) for line in lines if '"Decision Log"' in line]
        return [one["input"] for one in decisions if one["path"].endswith("/allow")]

    def settings(self, scheme: str = "http") -> dict[str, Any]:
        url = f"{scheme}://127.0.0.1:{self.port}/v1/data/kafka/authz/allow"
        return {"authorizer.class.name": CLASS, "opa.authorizer.url": url}


def node_of(folder: Path, settings: dict[str, Any]) -> AccessNode:
    """A node on which the password of each of USERS is NAME-secret."""
    known = " ".join(f'user_{user}="{user}-secret"' for user in USERS)
    logins = {"listener.name.users.plain.sasl.jaas.config": f'{PLAIN} user_admin="admin" {known};'}
    return AccessNode(folder, "PLAIN,OAUTHBEARER", **logins | settings)
