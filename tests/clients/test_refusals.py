"""Refusals in the node's log and in the audit log, and what `vltava why acl` says about them."""

import json
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from support.access import PLAIN, AccessNode, logs_in
from support.messages import Connection
from support.node import until, write_properties
from support.web import tool

TOPIC_DENIED, CLUSTER_DENIED = 29, 31
SCHEMA = {"schema": '"string"'}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AccessNode]:
    with AccessNode(tmp_path_factory.mktemp("refusals"), **{"audit.log.topic": "audit"}) as started:
        yield started


def admin(node: AccessNode, command: str) -> str:
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    login["sasl.jaas.config"] = f'{PLAIN} username="admin" password="admin";'
    write_properties(file := node.directory / "admin.properties", login)
    return tool(*command.split(), "-b", f"127.0.0.1:{node.port}", "--command-config", file).stdout


def connect(node: AccessNode, user: str) -> closing[Connection]:
    connection = Connection(node.port)
    connection.login(user, user)
    return closing(connection)


def refuse(connection: Connection, topics: list[str]) -> None:
    described = connection.ask("Metadata", 4, {"topics": [{"name": name} for name in topics]})["topics"]
    assert {topic["error_code"] for topic in described} == {TOPIC_DENIED}


def audited(node: AccessNode, **fields: str) -> list[dict[str, Any]]:
    """The events that have these fields, once there is one."""
    found: list[dict[str, Any]] = []

    def has_some() -> bool:
        lines = admin(node, "console-consumer --topic audit --from-beginning --exit-at-end").splitlines()
        found[:] = [event for event in map(json.loads, lines) if fields.items() <= event.items()]
        return bool(found)

    until(f"the audit log has {fields}", has_some)
    return found


def total(events: list[dict[str, Any]]) -> int:
    return sum(event.get("count", 1) for event in events)


def test_a_flood_of_refusals_is_counted_and_hides_no_other(node: AccessNode) -> None:
    with connect(node, "alice") as alice, connect(node, "bob") as bob:
        for _ in range(300):
            refuse(alice, ["same"])
        refuse(alice, [f"flood-{number}" for number in range(30_000)])
        refuse(bob, [f"wanted-{number}" for number in range(100)])
    for _ in range(20):
        assert not logs_in(node, "nobody", "wrong")

    # Failed logins come last, so their count follows all other events.
    until("all failed logins are counted", lambda: total(audited(node, event="authentication")) == 20)
    assert len(audited(node, event="authentication")) < 10 and node.log().count("login failed") < 10
    of_bob = {event["resource"] for event in audited(node, principal="User:bob")}
    assert of_bob >= {f"Topic:wanted-{number}" for number in range(100)}
    of_alice = audited(node, principal="User:alice", request="Metadata")
    assert total(of_alice) == 30_300 and len(of_alice) < 1000
    assert total([event for event in of_alice if event.get("resource") == "Topic:same"]) == 300
    assert node.log().count("User:alice") < 1000 and "further requests were denied" in node.log()


def test_a_refusal_names_the_permission_that_would_help(node: AccessNode) -> None:
    node.acl("bob", "ALL", "barred", permission="DENY")
    with connect(node, "bob") as bob:
        refuse(bob, ["orders", "barred"])
        bob.ask("FindCoordinator", 1, {"key": "billing", "key_type": 0})
        bob.ask("FindCoordinator", 1, {"key": "billing-1", "key_type": 1})
        assert bob.ask("InitProducerId", 0, {"transactional_id": None})["error_code"] == CLUSTER_DENIED
    assert node.web("bob").call("POST", "/subjects/orders-value/versions", SCHEMA).status == 403

    for resource, needs in {
        "Topic:orders": "READ to consume, or WRITE to produce",
        "Group:billing": "READ to consume",
        "TransactionalId:billing-1": "WRITE to produce",
        "Topic:": "WRITE on the topics to which it produces",
        "Topic:/subjects/orders-value": "WRITE on Topic:orders, or on the subject",
    }.items():
        assert audited(node, resource=resource)[0].get("needs") == needs
        assert f"; it needs {needs}\n" in node.log()
    barred = audited(node, resource="Topic:barred")[0]
    assert "needs" not in barred and "permissionType=DENY" in barred["rule"]


def test_why_acl_and_the_console_agree_with_the_registry(node: AccessNode) -> None:
    node.acl("alice", "WRITE", "shop.", pattern_type="PREFIXED")
    node.acl("alice", "WRITE", "/subjects/shop.closed-value", permission="DENY")
    node.acl("alice", "WRITE", "/subjects/free.", pattern_type="PREFIXED")
    node.acl("alice", "WRITE", "free.closed", permission="DENY")
    console = node.console("admin")

    for subject, may in {
        "shop.orders-value": True,
        "shop.orders-key": True,
        "free.open-value": True,
        "shop.Order": False,
        "shop.closed-value": False,
        "free.closed-value": False,
    }.items():
        assert node.web("alice").call("POST", f"/subjects/{subject}/versions", SCHEMA).status == (200 if may else 403)
        for resource in f"topic:/subjects/{subject}", f"subject:{subject}":
            answer = admin(node, f"why acl User:alice Write {resource}")
            assert answer.startswith("User:alice may Write" if may else "User:alice may not Write"), answer
        question = {"principal": "User:alice", "resourceType": "Topic", "name": f"/subjects/{subject}"}
        [shown] = console.ok("POST", "/api/permissions", question)["resources"]
        assert [one["isAllowed"] for one in shown["decisions"] if one["operation"] == "Write"] == [may]

    # To read a schema, Describe is enough, which Write includes.
    assert admin(node, "why acl User:alice Read subject:shop.orders-value").startswith("User:alice may Describe")


def test_dropped_events_raise_a_condition(tmp_path_factory: pytest.TempPathFactory) -> None:
    # No event fits into a topic with this limit.
    settings: dict[str, Any] = {"audit.log.topic": "audit", "audit.log.events": "all", "message.max.bytes": 100}
    with AccessNode(tmp_path_factory.mktemp("dropped"), **settings) as node, connect(node, "admin") as connection:
        assert "audit-events-dropped" not in admin(node, "cluster status --json")
        connection.ask("Metadata", 4, {"topics": [{"name": f"topic-{number}"} for number in range(10_001)]})
        until("the node reports it", lambda: "audit-events-dropped" in admin(node, "cluster status --json"))


def test_create_on_the_cluster_covers_the_clusters_own_topics_only_for_administrators(node: AccessNode) -> None:
    def create(name: str) -> int:
        topic = {"name": name, "num_partitions": 1, "replication_factor": 1}
        with connect(node, "bob") as bob:
            return bob.ask("CreateTopics", 4, {"topics": [topic], "timeout_ms": 60_000})["topics"][0]["error_code"]

    admin(node, "acls --add --allow-principal User:bob --operation Create --cluster")
    until("bob may create topics", lambda: create("of-bob") != TOPIC_DENIED)
    assert create("_vltava_applied") == TOPIC_DENIED
    assert "may not" in admin(node, "why acl User:bob Create topic:_vltava_applied")

    admin(node, "acls --add --allow-principal User:bob --operation Alter --cluster")
    until("an administrator may create it", lambda: create("_vltava_applied") != TOPIC_DENIED)
