"""The console's searches, its changes of records and schemas, and its history, by the calls of its pages."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from support.access import AccessNode, Console
from support.node import until

FIELDS = [{"name": "kind", "type": "string"}, {"name": "pad", "type": "string"}]
SCHEMA = json.dumps({"type": "record", "name": "Item", "fields": FIELDS})
TRANSACTIONS: dict[str, Any] = {
    f"transaction.state.log.{key}": 1 for key in ("replication.factor", "min.isr", "num.partitions")
}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AccessNode]:
    with AccessNode(tmp_path_factory.mktemp("calls"), **TRANSACTIONS) as node:
        yield node


def login_of(node: AccessNode) -> dict[str, Any]:
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    return login | {"bootstrap.servers": f"127.0.0.1:{node.port}", "sasl.username": "admin", "sasl.password": "admin"}


def producer_of(node: AccessNode, **more: str) -> Producer:
    return Producer(login_of(node) | {key.replace("_", "."): value for key, value in more.items()})


def listed(console: Console, topic: str, start: str = "oldest", **more: Any) -> list[Any]:
    return list(console.ok("POST", "/api/messages", {"topic": topic, "from": start, **more})["records"])


def stored(node: AccessNode, topic: str, count: int) -> list[Any]:
    """The keys, values and headers of the first records of partition 0, as a consumer gets them."""
    consumer = Consumer(login_of(node) | {"group.id": "stored", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    records = [(one.key(), one.value(), one.headers()) for one in consumer.consume(count, 30)]
    consumer.close()
    return records


def avro(schema_id: int, *texts: str) -> bytes:
    data = b"\0" + schema_id.to_bytes(4)
    for text in texts:
        length = 2 * len(text)
        while length >= 128:
            data, length = data + bytes([length & 127 | 128]), length >> 7
        data += bytes([length]) + text.encode()
    return data


def found(console: Console, start: str, topic: str = "items", **conditions: Any) -> tuple[list[Any], set[str]]:
    """The places of all matches, page by page, and the reasons for skipped records."""
    places: list[tuple[int, int]] = []
    reasons: set[str] = set()
    onward, asked = "after" if start == "oldest" else "before", {"from": start}
    while True:
        page = console.ok("POST", "/api/messages", {"topic": topic, "conditions": conditions, **asked})
        places += [(record["partition"], record["offset"]) for record in page["records"]]
        reasons |= {page["skipped"]} - {None}
        if page["over"]:
            return sorted(places), reasons
        assert page[onward] != asked.get("edges"), "the search does not advance"
        asked = {"from": onward, "edges": page[onward]}


def named(**values: str) -> list[dict[str, str]]:
    return [{"name": name, "value": value} for name, value in values.items()]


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
        assert found(admin, start, fields=named(kind="RARE"), ignoreCase=True) == (rare, set())
    assert found(admin, "oldest", fields=named(kind="RARE")) == ([], set())
    assert found(admin, "newest", keyFields=named(n="59")) == ([(0, 59), (1, 59)], set())

    producer.produce("items", avro(999, "rare", ""), partition=0)
    assert producer.flush(60) == 0
    matches, reasons = found(admin, "oldest", fields=named(kind="nothing"))
    assert matches == [] and "999" in reasons.pop()


def test_a_backward_search_advances_through_large_records(node: AccessNode) -> None:
    node.web("admin").create("large", 1)
    producer = producer_of(node)
    # More bytes than one call reads, in fewer records than its first range has.
    for offset in range(700):
        producer.produce("large", (b"needle" if offset in (3, 690) else b"") + b"x" * 100_000, partition=0)
    assert producer.flush(60) == 0
    assert found(node.console("admin"), "newest", topic="large", texts=["needle"]) == ([(0, 3), (0, 690)], set())


def test_typed_records_are_encoded_by_the_schemas_of_their_topic(node: AccessNode) -> None:
    admin, bob = node.console("admin"), node.console("bob")
    node.web("admin").create("typed")
    value_id = admin.ask("schema-register", subject="typed-value", type="AVRO", schema=SCHEMA).body["id"]
    key_id = admin.ask("schema-register", subject="typed-key", type="AVRO", schema='"string"').body["id"]
    item = '{"kind": "tea", "pad": ""}'
    for key, value in (("k", item), ('"k"', "tea"), ('"k"', '{"kind": 1}')):
        refused = admin.ask("message-send", topic="typed", key=key, value=value)
        assert refused.status == 400 and "does not fit typed-" in refused.body["message"]
    # A writer who cannot read the schema does not write text instead.
    node.acl("bob", "WRITE", "typed")
    node.acl("bob", "ALL", "/subjects/typed-value", permission="DENY")
    assert bob.ask("message-send", topic="typed", value=item).status == 403
    for fields in ({"value": item}, {"value": None}, {"value": item, "valueAs": "text"}):
        assert admin.ask("message-send", topic="typed", key='"k"', **fields).status == 200
    values = (avro(value_id, "tea", ""), None, item.encode())
    assert stored(node, "typed", 3) == [(avro(key_id, "k"), value, None) for value in values]

    node.web("admin").create("kinds", 1, {"confluent.value.subject.name.strategy": "TopicRecordNameStrategy"})
    proto = 'syntax = "proto3"; message A { int32 a = 1; } message B { string b = 1; }'
    assert admin.ask("schema-register", subject="kinds-B", type="PROTOBUF", schema=proto).status == 200
    assert [one["subject"] for one in admin.ask("message-schemas", topic="kinds").body["value"]] == ["kinds-B"]
    assert admin.ask("message-send", topic="kinds", value='{"b":"x"}').status == 400
    chosen = {"schema": {"subject": "kinds-B", "version": 1, "message": "B"}}
    assert admin.ask("message-send", topic="kinds", value='{"b":"x"}', valueAs=chosen).status == 200
    assert base64.b64decode(listed(admin, "kinds")[0]["value"]["schema"]["data"]) == b'{"b":"x"}'


def test_a_copy_has_the_bytes_and_headers_that_no_page_shows(node: AccessNode) -> None:
    admin, alice = node.console("admin"), node.console("alice")
    node.web("admin").create("copied")
    key_id = ("__key_schema_id", b"\0\0\0\0\7")
    headers: Any = [key_id, ("none", None), *[("n" * 300, bytes([number])) for number in range(250)]]
    original = (b"\xff\0", bytes(range(256)) * 1000, headers)
    producer = producer_of(node)
    producer.produce("copied", original[1], original[0], headers=headers, timestamp=1234)
    assert producer.flush(60) == 0
    place = {"topic": "copied", "partition": 0, "offset": 0, "timestamp": 1234}
    node.acl("alice", "WRITE", "copied")
    assert alice.ask("message-send-again", **place).status == 403
    assert admin.ask("message-send-again", **place | {"timestamp": 1}).status == 400
    assert [admin.ask("message-send-again", **place, tombstone=one).body["offset"] for one in (False, True)] == [1, 2]
    assert stored(node, "copied", 3) == [original, original, (original[0], None, [key_id])]


def test_records_have_the_state_of_their_transactions(node: AccessNode) -> None:
    admin = node.console("admin")
    node.web("admin").create("payments")
    first, second, plain = (
        producer_of(node, **more) for more in ({"transactional_id": "a"}, {"transactional_id": "b"}, {})
    )

    def write(producer: Producer, begins: bool = True) -> None:
        if begins:
            producer.begin_transaction()
        producer.list_topics("payments")
        producer.produce("payments", "x")
        assert producer.flush(60) == 0

    def states(start: str, **more: Any) -> list[str | None]:
        return [one["transaction"] for one in listed(admin, "payments", start, **more)]

    for producer in (first, second):
        producer.init_transactions(60)
        write(producer)
    write(first, begins=False)
    first.abort_transaction(60)
    second.commit_transaction(60)
    write(first)
    first.commit_transaction(60)
    write(second)
    write(plain, begins=False)
    expected = ["aborted", "committed", "aborted", "committed", "undecided", None]
    until("the markers are written", lambda: states("oldest") == expected)
    assert states("newest") == expected and states("offset", at=2) == expected[2:]
    second.abort_transaction(60)
    until("the last one is decided", lambda: states("oldest")[-2:] == ["aborted", None])


def test_emptying_needs_the_right_and_spares_unconfirmed_records(node: AccessNode) -> None:
    admin, bob = node.console("admin"), node.console("bob")

    def confirmed(topic: str, policy: str) -> dict[str, Any]:
        node.web("admin").create(topic, 2, {"cleanup.policy": policy})
        for partition in (0, 1):
            assert admin.ask("message-send", topic=topic, partition=partition, key="k", value="old").status == 200
        return {"topic": topic, "id": admin.ask("topic", topic=topic).body["id"], "ends": [1, 1]}

    asked = confirmed("emptied", "delete")
    assert admin.ask("message-send", topic="emptied", partition=1, value="later").status == 200
    node.acl("bob", "WRITE", "emptied")
    assert bob.ask("topic-empty", **asked).status == 403
    for wrong, status in (({"id": "another"}, 409), ({"ends": [1]}, 409), ({"ends": [1, -1]}, 400)):
        assert admin.ask("topic-empty", **asked | wrong).status == status
    assert len(listed(admin, "emptied")) == 3
    node.acl("bob", "DELETE", "emptied")
    assert bob.ask("topic-empty", **asked).status == 200
    assert [(one["partition"], one["offset"]) for one in listed(admin, "emptied")] == [(1, 1)]
    assert "cleanup.policy" in admin.ask("topic-empty", **confirmed("compacted", "compact")).body["message"]


def test_the_history_is_shown_as_far_as_the_acls_allow(tmp_path: Path) -> None:
    with AccessNode(tmp_path) as node:
        admin, bob = node.console("admin"), node.console("bob")

        def latest(console: Console, series: str) -> int | None:
            points = console.ok("POST", "/api/history", {"series": series})["points"]
            return points[-1][1] if points else None

        for topic in ("open", "closed"):
            node.web("admin").create(topic)
            assert admin.ask("message-send", topic=topic, value="x").status == 200
        consumer = Consumer(login_of(node) | {"group.id": "g"})
        consumer.commit(offsets=[TopicPartition(topic, 0, 0) for topic in ("open", "closed")], asynchronous=False)
        consumer.close()
        node.acl("bob", "DESCRIBE", "open")
        until("the node has a sample", lambda: latest(admin, "lag:g") == 2)
        assert [latest(bob, one) for one in ("records", "topic:closed", "lag", "lag:g")] == [1, None, 0, None]
        node.acl("bob", "DESCRIBE", "g", "GROUP")
        assert latest(bob, "lag:g") == 1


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
