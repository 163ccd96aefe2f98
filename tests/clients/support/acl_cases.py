"""The users that ask for a matrix of permissions, with their ACLs, and the settings of a node that knows them.

The table in `src/requests/api/permissions.rs` says which permissions an API needs. For each API some users get these in
different ways, and others nearly.
"""

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from support import TOP
from support.acl_requests import GROUPS, OWN, OWNERS, TOPICS, TRANSACTIONS

SOURCE = TOP / "src"
KINDS = ["", "Any", "Topic", "Group", "Cluster", "TransactionalId", "DelegationToken", "User"]
OPERATIONS = ["", "Any", "All", "Read", "Write", "Create", "Delete", "Alter", "Describe", "ClusterAction"]
OPERATIONS += ["DescribeConfigs", "AlterConfigs", "IdempotentWrite", "CreateTokens", "DescribeTokens", "TwoPhaseCommit"]
IMPLYING = {"Describe": ["Read", "Write", "Delete", "Alter"], "DescribeConfigs": ["AlterConfigs"]}
LITERAL, PREFIXED = 3, 4
DENY, ALLOW = 2, 3
ADMIN = "admin"

Permissions = dict[str, list[tuple[str, str]]]


class Acl(NamedTuple):
    operation: str
    kind: str
    name: str
    pattern: int = LITERAL
    permission: int = ALLOW
    host: str = "*"

    def fields(self, user: str) -> dict[str, Any]:
        return {
            "resource_type": KINDS.index(self.kind),
            "resource_name": self.name,
            "resource_pattern_type": self.pattern,
            "principal": f"User:{user}",
            "host": self.host,
            "operation": OPERATIONS.index(self.operation),
            "permission_type": self.permission,
        }


def permissions() -> Permissions:
    """The operations and kinds of resources that each API asks for."""
    found: Permissions = {}
    table = (SOURCE / "requests" / "api" / "permissions.rs").read_text()
    # Kafka has no masked fields, tables, captures, undo, history, tenants or digests of replicas to compare with.
    own = r"\w+_TAG|\w+_TABLE|PRODUCE_SCHEMAS|UNDO_\w+|COMPARE_REPLICAS|DIGEST_REPLICA|TOPIC_USAGE|\w*EVENTS\w*"
    own += r"|\w*TENANT\w*|DIFFERING_KEYS|USAGE_\w+"
    table = re.sub(rf"^    ({own}):.*", "", table, flags=re.MULTILINE)
    for api, operation, kind in re.findall(r"^    [A-Z_]+: +(\w+), +(\w+), +(\w+), +\w+, +\w+;", table, re.MULTILINE):
        pairs = found.setdefault(api, [])
        if (operation, kind) not in pairs:
            pairs.append((operation, kind))
    return found


def served() -> dict[str, list[str]]:
    """The listeners of each API."""
    table = (SOURCE / "requests" / "api" / "table.rs").read_text()
    keys = (SOURCE / "protocol" / "wire" / "api_key.rs").read_text()
    properties = dict(re.findall(r"^    (\w+) = \d+, .*\[(.*)\];", keys, re.MULTILINE))
    found = {
        api: [listener for listener in ("broker", "controller") if listener in properties[api].split()]
        for api in re.findall(r"^    (?:row\(ApiKey::|\w+!\()(\w+),", table, re.MULTILINE)
    }
    # Kafka's controllers list these two and fail on them, so there are no answers to compare with.
    return found | {"DescribeDelegationToken": ["broker"], "DescribeUserScramCredentials": ["broker"]}


def own(api: str, case: str) -> str:
    """The name for OWN of a user."""
    return f"{OWN}-{api}-{case}"


def cases(api: str, needed: list[tuple[str, str]], tokens: list[str]) -> Iterator[tuple[str, list[Acl]]]:
    """The ACLs of each of an API's users."""

    def names(kind: str, case: str) -> list[str]:
        topics = [*TOPICS, own(api, case)]
        known = {"Topic": topics, "Group": GROUPS, "TransactionalId": TRANSACTIONS, "User": OWNERS}
        return {**known, "DelegationToken": tokens, "Cluster": ["kafka-cluster"]}[kind]

    def exact(case: str, **more: Any) -> list[Acl]:
        return [Acl(operation, kind, name, **more) for operation, kind in needed for name in names(kind, case)]

    def wide(pairs: list[tuple[str, str]], **more: Any) -> list[Acl]:
        return [Acl(one, kind, "kafka-cluster" if kind == "Cluster" else "*", **more) for one, kind in pairs]

    def prefixed(**more: Any) -> list[Acl]:
        prefixes = {
            "Topic": "t-",
            "Group": "g-",
            "TransactionalId": "x-",
            "User": "User:u-",
            "Cluster": "kafka-cluster",
        }
        pattern = {kind: LITERAL if kind == "Cluster" else PREFIXED for _, kind in needed}
        return [
            Acl(operation, kind, prefix, pattern[kind], **more)
            for operation, kind in needed
            for prefix in ([token[:9] for token in tokens] if kind == "DelegationToken" else [prefixes[kind]])
        ]

    yield "none", []
    yield "exact", exact("exact")
    yield "one-name", [Acl(operation, kind, name) for operation, kind in needed for name in names(kind, "")[:1]]
    yield "prefixed", prefixed()
    yield "wildcard", wide(needed)
    yield "all", wide([("All", kind) for _, kind in needed])
    yield "host", exact("host", host="127.0.0.1")
    yield "other-host", exact("other-host", host="127.0.0.2")
    yield "denied-by-name", wide(needed) + exact("denied-by-name", permission=DENY)
    yield "denied-by-prefix", exact("denied-by-prefix") + prefixed(permission=DENY)
    yield "denied-by-all", exact("denied-by-all") + wide([("All", kind) for _, kind in needed], permission=DENY)
    implying = [(one, kind) for operation, kind in needed for one in IMPLYING.get(operation, [])]
    for operation in sorted({operation for operation, _ in implying}):
        yield f"implied-by-{operation}", wide([pair for pair in implying if pair[0] == operation])
    kinds = {kind for _, kind in needed}
    others = [(one, kind) for kind in sorted(kinds) for one in OPERATIONS[3:]]
    yield "others", wide([pair for pair in others if pair not in [*needed, *implying]])
    if len(needed) > 1:
        for pair in needed:
            yield f"only-{pair[0]}-{pair[1]}", wide([pair])
    if len(needed) > 2:
        for pair in needed:
            yield f"without-{pair[0]}-{pair[1]}", wide([one for one in needed if one != pair])


def groups() -> list[tuple[str, list[str]]]:
    """The APIs that need the same permissions, which share their users. The first names the users."""
    alike: dict[frozenset[tuple[str, str]], list[str]] = {}
    for api, needed in permissions().items():
        alike.setdefault(frozenset(needed), []).append(api)
    return [(apis[0], apis) for apis in alike.values()]


def users() -> list[str]:
    """All users: each has its name as password."""
    named = [f"{api}-{case}" for api, _ in groups() for case, _ in cases(api, permissions()[api], [])]
    return [ADMIN, "anyone", "shunned", *named]


def settings(broker: int, controller: int) -> dict[str, Any]:
    """The configuration of a node that can be asked."""
    logins = " ".join(f'user_{user}="{user}"' for user in users())
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    jaas = f'{module} required username="{ADMIN}" password="{ADMIN}" {logins};'
    return {
        "process.roles": "broker,controller",
        "node.id": 1,
        "controller.quorum.voters": f"1@127.0.0.1:{controller}",
        "listeners": f"CLIENTS://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}",
        "listener.security.protocol.map": "CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "inter.broker.listener.name": "CLIENTS",
        "controller.listener.names": "CONTROLLER",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "listener.name.clients.plain.sasl.jaas.config": jaas,
        "listener.name.controller.plain.sasl.jaas.config": jaas,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": f"User:{ADMIN}",
        "allow.everyone.if.no.acl.found": "true",
        "delegation.token.secret.key": "secret",
        "group.consumer.session.timeout.ms": 60000,
        "log.retention.ms": -1,
        "group.initial.rebalance.delay.ms": 0,
        "offsets.topic.num.partitions": 1,
        "offsets.topic.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
        "transaction.state.log.num.partitions": 1,
        "transaction.state.log.replication.factor": 1,
    }
