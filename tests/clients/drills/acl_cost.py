"""The cost of many ACLs and groups for a producer and a reader. See scripts/drill acl-cost."""

import argparse
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)

from support.access import TOKENS, AccessNode
from support.node import binary, until, write_properties

ACLS, GROUPS = 10_000, 200
TOPIC = "team-0100.orders"
# The records of a round, and the clients' settings. A permission is checked for each request, so small ones cost most.
LOADS = {
    "full batches": (1_000_000, ["batch.size=16384", "linger.ms=5"], []),
    "one record a request": (20_000, ["batch.size=0", "linger.ms=0"], ["--fetch-size=1"]),
}


def acl(principal: str, name: str, kind: ResourceType = ResourceType.TOPIC, is_denial: bool = False) -> AclBinding:
    pattern = ResourcePatternType.PREFIXED if name.endswith(".") else ResourcePatternType.LITERAL
    operation = AclOperation.READ if name.startswith("/roles/") else AclOperation.ALL
    permission = AclPermissionType.DENY if is_denial else AclPermissionType.ALLOW
    return AclBinding(kind, name, pattern, principal, "*", operation, permission)


def many_acls() -> list[AclBinding]:
    """Each team has a role, a prefix, and single topics. Many ACLs of others match the measured topic too."""
    acls = []
    for number in range(ACLS // 10):
        team = f"team-{number:04}"
        acls += [acl(f"Group:{team}", f"/roles/{team}"), acl(f"Role:{team}", f"{team}.")]
        acls += [acl(f"Group:{team}", f"{team}.topic-{topic}") for topic in range(5)]
        acls += [acl(f"Group:guests-{number}", TOPIC, is_denial=True), acl(f"User:{team}", TOPIC)]
        acls.append(acl(f"Group:auditors-{number}", "*"))
    return acls


class Side:
    """A node with its ACLs, and the login of its user."""

    def __init__(self, folder: Path, stack: ExitStack, has_many: bool) -> None:
        folder.mkdir()
        own = {"authorizer.groups.enable": "true", "sasl.oauthbearer.groups.claim.name": "groups"} if has_many else {}
        self.node = stack.enter_context(AccessNode(folder, "PLAIN,OAUTHBEARER", **own, **{"serving.threads": 0}))
        admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{self.node.ports[3]}"})
        acls = many_acls() if has_many else [acl("User:ann", TOPIC)]
        for start in range(0, len(acls), 1000):
            for created in admin.create_acls(acls[start : start + 1000], request_timeout=120).values():
                created.result()
        self.node.acl("ann", "READ", "*", "GROUP")
        groups = ",".join(f"team-{number:04}" for number in range(GROUPS))
        claims = 'unsecuredLoginStringClaim_sub="ann"' + has_many * f' unsecuredLoginStringClaim_groups="{groups}"'
        login = {"sasl.mechanism": "OAUTHBEARER", "sasl.jaas.config": f"{TOKENS.split()[0]} required {claims};"}
        self.file = folder / "client.properties"
        write_properties(self.file, {"security.protocol": "SASL_PLAINTEXT"} | login)

    def cpu_seconds(self) -> float:
        threads = Path(f"/proc/{self.node.process.pid}/task").glob("*/schedstat")
        return sum(int(file.read_text().split()[0]) for file in threads) / 1e9

    def run(self, records: int, *command: str) -> tuple[str, float]:
        """The last line of a tool's output, and the node's CPU time for a record in microseconds."""
        where = [f"--bootstrap-server=127.0.0.1:{self.node.port}", f"--command-config={self.file}", f"--topic={TOPIC}"]
        before = self.cpu_seconds()
        line = [binary(), command[0], *where, f"--num-records={records}", *command[1:]]
        done = subprocess.run(line, capture_output=True, text=True, check=True)
        return done.stdout.splitlines()[-1], (self.cpu_seconds() - before) / records * 1e6

    def measure(self, records: int, settings: list[str], options: list[str]) -> dict[str, float]:
        web = self.node.web("admin")
        address = web.create(TOPIC)
        produce = ["producer-perf-test", "--record-size=250", "--throughput=-1", "--command-property", *settings]
        sent, writing = self.run(records, *produce)
        assert sent.startswith(f"{records} records sent"), sent
        got, reading = self.run(records, "consumer-perf-test", f"--group=reader-{time.time_ns()}", *options)
        fields = got.split(", ")
        assert int(fields[4]) >= records, got
        web.ok("DELETE", address)
        until("the topic is gone", lambda: web.call("GET", address).status == 404)
        return {
            "producer, records/s": float(sent.split()[3]),
            "producer, node's µs/record": writing,
            "reader, records/s": float(fields[-1]),
            "reader, node's µs/record": reading,
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the number of records")
    options = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        sides = [Side(folder / name, stack, name == "many") for name in ("one", "many")]
        print(f"{'medians':52}{'one ACL':>12}{'many':>12}{'change':>9}   by round")
        for name, (records, *client) in LOADS.items():
            found: dict[str, tuple[list[float], list[float]]] = defaultdict(lambda: ([], []))
            for number in range(options.rounds):
                for at in (0, 1) if number % 2 else (1, 0):
                    for figure, value in sides[at].measure(int(records * options.scale), *client).items():
                        found[figure][at].append(value)
            for figure, (one, many) in found.items():
                changes = [after / before - 1 for before, after in zip(one, many, strict=True)]
                medians = f"{statistics.median(one):12.2f}{statistics.median(many):12.2f}"
                spread = f"{min(changes):+.1%} to {max(changes):+.1%}"
                print(f"{name + ': ' + figure:52}{medians}{statistics.median(changes):+9.1%}   {spread}", flush=True)


if __name__ == "__main__":
    main()
