"""Asks a node every request as users with different ACLs, and records the responses of each user.

`acl_matrix.txt` has the answers of Apache Kafka 4.3.1. To make it again, start Kafka on a fresh directory, with its
`log.dirs` and the settings that the first command prints, and run the second:

    PYTHONPATH=tests/clients python -m support.acl_matrix settings 9092 9093
    PYTHONPATH=tests/clients python -m support.acl_matrix ask 9092 9093 > tests/clients/support/acl_matrix.txt
"""

import re
import sys
import time
from collections.abc import Iterable
from functools import partial
from typing import Any

from support.acl_cases import (
    ADMIN,
    DENY,
    KINDS,
    OPERATIONS,
    SOURCE,
    Acl,
    cases,
    groups,
    own,
    permissions,
    served,
    settings,
)
from support.acl_requests import NOWHERE, OWN, OWNERS, TOPICS, Request, partitions, requests
from support.messages import Connection, Fields
from support.node import until

# The first of these that an element of a response has is its name. All partitions have the number 0.
NAMES = ["name", "topic", "topic_name", "group_id", "transactional_id", "resource_name", "key", "user"]
NAMES += ["principal_name"]
ERRORS = ["error_code", "partition_error_code"]
# Lists without names or errors that concern permissions.
LEFT_OUT = ["brokers", "nodes", "node_endpoints", "configs", "members", "resources", "matching_acls"]
LEFT_OUT += ["renewers", "record_errors", "active_producers", "current_voters", "observers", "replicas"]
# The kinds of resources that have configurations, apart from topics and groups.
CONFIGURED = {4: "broker ", 8: "loggers of ", 16: "metrics "}
# The cases of requests in old versions, which show where these have their errors.
OF_OLD = ["none", "exact", "one-name"]
# The cases that run for every user without ACLs of an API.
OTHERS = ["open", "super", "everybody", "shunned"]
HERE = TOPICS[:2]


def errors() -> dict[int, str]:
    """Kafka's names of the error codes."""
    table = (SOURCE / "protocol" / "error.rs").read_text()
    return {int(code): name for code, name in re.findall(r'^ +\w+ = (-?\d+), "(\w+)", \w+, ', table, re.MULTILINE)}


class Matrix:
    """A node, and its answers by request, listener and user."""

    def __init__(self, broker: int, controller: int) -> None:
        self.ports = {"broker": broker, "controller": controller}
        self.answers: dict[str, dict[str, dict[str, str]]] = {}
        self.errors, self.permissions, self.served = errors(), permissions(), served()
        self.admin = self.connect("broker", ADMIN)
        self.requests: list[Request] = []
        self.ids: dict[bytes, str] = {}
        self.tokens: list[str] = []
        self.epoch, self.beaten = 0, 0.0

    def connect(self, listener: str, user: str) -> Connection:
        connection = Connection(self.ports[listener])
        connection.login(user, user)
        return connection

    def run(self) -> str:
        """The answers to all requests of all users, as text."""
        self.prepare()
        apis = sorted({request.api for request in self.requests})
        self.ask(apis, "open", "anyone")
        granted = [(first, alike, case, acls) for first, alike in groups() for case, acls in self.cases(first)]
        self.create([acl.fields(f"{first}-{case}") for first, _, case, acls in granted for acl in acls])
        for first, alike, case, _ in granted:
            self.ask(alike, case, f"{first}-{case}")
        self.ask(apis, "super", ADMIN)
        everything = [Acl("All", kind, "kafka-cluster" if kind == "Cluster" else "*") for kind in KINDS[2:]]
        self.create([acl.fields("*") for acl in everything])
        self.create([acl._replace(permission=DENY).fields("shunned") for acl in everything])
        self.ask(apis, "everybody", "anyone")
        self.ask(apis, "shunned", "shunned")
        return self.text()

    def cases(self, api: str) -> Iterable[tuple[str, list[Acl]]]:
        return cases(api, self.permissions[api], self.tokens)

    def prepare(self) -> None:
        """Creates the resources that the requests name."""
        told = self.admin.ask("CreateTopics", 7, {"topics": [new_topic(name) for name in HERE], "timeout_ms": 60000})
        self.ids = {topic["topic_id"]: topic["name"] for topic in told["topics"]}
        self.requests = requests([*self.ids, NOWHERE])
        for owner in OWNERS[:2]:
            fields = {"owner_principal_type": "User", "owner_principal_name": owner[5:], "max_lifetime_ms": -1}
            told = self.admin.ask("CreateDelegationToken", 3, fields)
            self.tokens.append(told["token_id"])
        doomed = [own("DeleteTopics", case) for case in [*OTHERS, *(case for case, _ in self.cases("DeleteTopics"))]]
        self.admin.ask("CreateTopics", 7, {"topics": [new_topic(name) for name in doomed], "timeout_ms": 60000})

        commit = partitions("name", HERE, "partitions", {"partition_index": 0, "committed_offset": 7})
        for kind, key in enumerate(["g-here", "x-here"]):
            self.succeed("FindCoordinator", 6, {"key_type": kind, "coordinator_keys": [key]})
        for group in ("g-here", "g-also"):
            self.succeed("OffsetCommit", 9, {"group_id": group, "topics": commit})
        for id in ("x-here", "x-also"):
            self.succeed("InitProducerId", 5, {"transactional_id": id, "transaction_timeout_ms": 900000})
        begun = self.succeed("InitProducerId", 5, {"transactional_id": "x-here", "transaction_timeout_ms": 900000})
        producer = {f"v3_and_below_{name}": begun[name] for name in ("producer_id", "producer_epoch")}
        topics = {"v3_and_below_topics": partitions("name", HERE, "partitions", 0)}
        self.succeed("AddPartitionsToTxn", 3, {"v3_and_below_transactional_id": "x-here", **producer, **topics})
        self.beat()

    def succeed(self, api: str, version: int, fields: Fields) -> Fields:
        """Asks until there is no error: coordinators need time to begin."""
        told: list[Fields] = []

        def ask() -> bool:
            told.append(self.admin.ask(api, version, fields))
            return not re.search(r"[A-Z]", self.show(told[-1], "").replace("NONE", ""))

        until(f"{api} succeeds", ask)
        return told[-1]

    def beat(self) -> None:
        """Keeps the member of the group `g-live`."""
        if time.monotonic() - self.beaten < 5:
            return
        member: Fields = {"group_id": "g-live", "member_id": "member-of-g-live-00000", "member_epoch": self.epoch}
        if self.epoch == 0:
            member |= {"rebalance_timeout_ms": 60000, "subscribed_topic_names": HERE, "topic_partitions": []}
        self.epoch = self.succeed("ConsumerGroupHeartbeat", 1, member)["member_epoch"]
        self.beaten = time.monotonic()

    def create(self, acls: list[Fields]) -> None:
        """Makes ACLs, and waits until both listeners follow them."""
        for first in range(0, len(acls), 1000):
            told = self.admin.ask("CreateAcls", 3, {"creations": acls[first : first + 1000]})
            failed = [(acl, one) for acl, one in zip(acls[first:], told["results"]) if one["error_code"]]
            assert not failed, failed[0]
        last = acls[-1]["principal"]
        expected = sum(acl["principal"] == last for acl in acls)
        for listener in self.ports:
            connection = self.connect(listener, ADMIN)
            until(f"the {listener} knows the ACLs", partial(has_acls, connection, last, expected))
            connection.close()

    def ask(self, apis: list[str], case: str, user: str) -> None:
        """Sends the requests of some APIs as one user."""
        for listener in self.ports:
            connection = None
            for request in self.requests:
                served = [request.listener] if request.listener else self.served[request.api]
                if request.api not in apis or listener not in served or request.is_old and case not in OF_OLD:
                    continue
                self.beat()
                connection = connection or self.connect(listener, user)
                name = own(request.api, case) if OWN in repr(request.fields) else ""
                try:
                    answer = self.show(
                        connection.ask(request.api, request.version, replaced(request.fields, name)), name
                    )
                except (EOFError, TimeoutError) as error:
                    answer, connection = str(error), None
                self.answers.setdefault(request.title(), {}).setdefault(listener, {})[case] = answer
            if connection:
                connection.close()

    def show(self, response: Fields, own_name: str) -> str:
        """The names and errors in a response, and the operations that it allows."""
        return self.tell(response, own_name)[1]

    def tell(self, value: Fields, own_name: str) -> tuple[str, str]:
        """The name of an element, and its result. Elements with the same result are grouped."""
        named = [value[key] for key in NAMES if value.get(key)] + [self.ids.get(value.get("topic_id", b""), "")]
        name = CONFIGURED.get(value.get("resource_type", 0), "") + named[0]
        codes = [value[key] for key in ERRORS if key in value]
        said = [self.errors[code] for code in codes if code] or ["NONE"] * bool(codes)
        if value.get("topic_config_error_code"):
            said.append(f"configs {self.errors[value['topic_config_error_code']]}")
        for key, bits in value.items():
            if key.endswith("authorized_operations") and bits >= 0:
                said.append("{" + " ".join(one for at, one in enumerate(OPERATIONS) if bits >> at & 1) + "}")
        by_answer: dict[str, set[str]] = {}
        lists = [items for key, items in value.items() if isinstance(items, list) and key not in LEFT_OUT]
        for item in (item for items in lists for item in items if isinstance(item, dict)):
            inner, answer = self.tell(item, own_name)
            if inner and inner == own_name:
                inner = OWN
            if not inner.startswith(f"{OWN}-"):
                by_answer.setdefault(answer, set()).add(inner)
        inside = sorted((" ".join(sorted(names)), answer) for answer, names in by_answer.items())
        parts = [f"{names}: {answer}" if names and answer else names or answer for names, answer in inside]
        return name, " ".join(said + ["(" + "; ".join(parts) + ")"] * any(parts))

    def text(self) -> str:
        """The answers of all requests, each with the cases that get it."""
        lines = []
        for title, by_listener in self.answers.items():
            same = len(by_listener) == 2 and by_listener["broker"] == by_listener["controller"]
            listeners = {"both listeners": by_listener["broker"]} if same else by_listener
            for listener, by_case in listeners.items():
                lines.append(f"{title}, {listener}")
                for answer in dict.fromkeys(by_case.values()):
                    lines.append(f"    {answer or 'nothing'}")
                    lines.append("        " + " ".join(case for case, other in by_case.items() if other == answer))
        return "\n".join(lines) + "\n"


def has_acls(connection: Connection, principal: str, count: int) -> bool:
    """Whether the node has all ACLs of a principal."""
    filter_: Fields = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
    filter_ |= {"resource_name_filter": None, "principal_filter": principal, "host_filter": None}
    return sum(len(one["acls"]) for one in connection.ask("DescribeAcls", 3, filter_)["resources"]) == count


def new_topic(name: str) -> Fields:
    return {"name": name, "num_partitions": 1, "replication_factor": 1}


def replaced(value: Any, name: str) -> Any:
    """The same value with `name` in place of OWN."""
    if isinstance(value, dict):
        return {key: replaced(item, name) for key, item in value.items()}
    if isinstance(value, list):
        return [replaced(item, name) for item in value]
    return name if value == OWN else value


def main() -> None:
    broker, controller = int(sys.argv[2]), int(sys.argv[3])
    if sys.argv[1] == "settings":
        print(*(f"{key}={value}" for key, value in settings(broker, controller).items()), sep="\n")
    else:
        print(Matrix(broker, controller).run(), end="")


if __name__ == "__main__":
    main()
