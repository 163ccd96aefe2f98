"""The console's searches and its changes of schemas, by the calls of its pages."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka import Producer

from support.access import AccessNode, Console
from support.node import until

FIELDS = [{"name": "kind", "type": "string"}, {"name": "pad", "type": "string"}]
SCHEMA = json.dumps({"type": "record", "name": "Item", "fields": FIELDS})


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AccessNode]:
    with AccessNode(tmp_path_factory.mktemp("calls")) as node:
        yield node


def producer_of(node: AccessNode) -> Producer:
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    login |= {"sasl.username": "admin", "sasl.password": "admin"}
    return Producer({"bootstrap.servers": f"127.0.0.1:{node.port}", **login})


def avro(schema_id: int, *texts: str) -> bytes:
    data = b"\0" + schema_id.to_bytes(4)
    for text in texts:
        length = 2 * len(text)
        while length >= 128:
            data, length = data + bytes([length & 127 | 128]), length >> 7
        data += bytes([length]) + text.encode()
    return data


def found(console: Console, start: str, **search: Any) -> tuple[list[tuple[int, int]], set[str]]:
    """The places of all matches, page by page, and the reasons for skipped records."""
    places: list[tuple[int, int]] = []
    reasons: set[str] = set()
    onward, asked = "after" if start == "oldest" else "before", {"from": start}
    while True:
        page = console.ok("POST", "/api/messages", {"topic": "items", **search, **asked})
        places += [(record["partition"], record["offset"]) for record in page["records"]]
        reasons |= {page["skipped"]} - {None}
        if page["over"]:
            return sorted(places), reasons
        assert page[onward] != asked.get("edges"), "the search does not advance"
        asked = {"from": onward, "edges": page[onward]}


def test_a_search_by_field_finds_each_match_once(node: AccessNode) -> None:
    admin = node.console("admin")
    node.web("admin").create("items", 2)
    schema_id = admin.ask("schema-register", subject="items-value", type="AVRO", schema=SCHEMA).body["id"]
    producer = producer_of(node)
    # Avro and plain JSON in turns, and more bytes than are decoded at once.
    places = [(partition, offset) for partition in (0, 1) for offset in range(600)]
    for partition, offset in places:
        kind, pad = "rare" if offset % 7 == 0 else "rarely", "rare" * 3000
        value = avro(schema_id, kind, pad) if offset % 3 else json.dumps({"kind": kind}).encode()
        producer.produce("items", value, key=json.dumps({"n": offset}), partition=partition)
    assert producer.flush(60) == 0
    rare = [place for place in places if place[1] % 7 == 0]
    for start in ("oldest", "newest"):
        assert found(admin, start, field="kind", find="RARE") == (rare, set())
    assert found(admin, "newest", field="n", find="59", within="key") == ([(0, 59), (1, 59)], set())

    producer.produce("items", avro(999, "rare", ""), partition=0)
    assert producer.flush(60) == 0
    matches, reasons = found(admin, "oldest", field="kind", find="nothing")
    assert matches == [] and "999" in reasons.pop()


def test_a_backward_search_advances_through_large_records(node: AccessNode) -> None:
    node.web("admin").create("large", 1)
    producer = producer_of(node)
    # More bytes than one call reads, in fewer records than its first range has.
    for offset in range(700):
        producer.produce("large", (b"needle" if offset in (3, 690) else b"") + b"x" * 100_000, partition=0)
    assert producer.flush(60) == 0
    assert found(node.console("admin"), "newest", topic="large", find="needle") == ([(0, 3), (0, 690)], set())


def test_changes_of_schemas_need_their_rights(node: AccessNode) -> None:
    admin, bob = node.console("admin"), node.console("bob")
    changes: list[tuple[str, dict[str, Any]]] = [
        ("schema-register", {"subject": "a/b?c", "type": "AVRO", "schema": SCHEMA}),
        ("schema-configure", {"subject": "a/b?c", "setting": "mode", "value": "READONLY"}),
        ("schema-configure", {"subject": "a/b?c", "setting": "mode", "value": None}),
        ("schema-configure", {"setting": "compatibility", "value": "FULL"}),
        ("schema-delete", {"subject": "a/b?c", "version": 1}),
        ("schema-delete", {"subject": "a/b?c", "permanent": True}),
    ]
    for name, fields in changes:
        assert (bob.ask(name, **fields).status, admin.ask(name, **fields).status) == (403, 200), (name, fields)
    assert admin.ask("schema-configure", subject="", setting="mode", value="READONLY").status == 400


def test_permissions_are_shown_only_to_those_with_the_right_to_list_acls(node: AccessNode) -> None:
    admin, bob = node.console("admin"), node.console("bob")
    grant = {"principal": "User:bob", "preset": "SecurityAdmin"}
    assert [bob.ask(call, **grant).status for call in ("permissions", "acl-preset")] == [403, 403]
    for wrong in ({"preset": "King"}, {"preset": "DeveloperRead"}, {"names": {"Topic": "a"}}):
        assert admin.ask("acl-preset", **grant | wrong).status == 400
    assert admin.ask("acl-preset", **grant).status == 200
    until("bob may ask", lambda: bob.ask("permissions", principal="admin").body.get("isSuperUser"))

    node.acl("carol", "WRITE", "near", host="10.0.0.1")
    for host, allowed in (("10.0.0.1", ["Write", "Describe"]), (None, [])):
        found = bob.ask("permissions", principal="User:carol", host=host, resourceType="Topic", name="near").body
        assert [one["operation"] for one in found["resources"][0]["decisions"] if one["isAllowed"]] == allowed
        assert found["hosts"] == ["10.0.0.1"]
    for question in ({"resourceType": "Any"}, {"resourceType": "Topic"}, {"groups": ["x" * 513]}):
        assert bob.ask("permissions", principal="User:carol", **question).status == 400
