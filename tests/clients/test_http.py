"""Records and administration over HTTP."""

import base64
import json
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from support.node import Server, free_ports, until
from support.web import RegistryNode, Web

SCHEMAS = {
    "avro": '{"type": "record", "name": "Item", "fields": [{"name": "name", "type": "string"}]}',
    "protobuf": 'syntax = "proto3"; message Item { string name = 1; }',
    "jsonschema": '{"type": "object", "properties": {"name": {"type": "string"}}}',
}


@pytest.fixture
def web(registry_node: RegistryNode) -> Web:
    return registry_node.web


class Instance:
    """A consumer instance."""

    def __init__(self, web: Web, group: str, form: str = "json", **settings: Any) -> None:
        self.web = web
        created = web.ok("POST", f"/consumers/{group}", {"format": form, "auto.offset.reset": "earliest"} | settings)
        self.url = created["base_uri"]

    def ok(self, method: str, path: str, body: Any = None) -> Any:
        return self.web.ok(method, self.url + path, body)

    def subscribed(self, *topics: str) -> "Instance":
        self.ok("POST", "/subscription", {"topics": topics})
        return self

    def read(self, count: int, query: str = "") -> list[Any]:
        """The values of the next records."""
        records: list[Any] = []

        def has_all() -> bool:
            records.extend(self.ok("GET", f"/records?{query}"))
            return len(records) >= count

        until("the records are there", has_all)
        return [record["value"] for record in records]


def send(web: Web, topic: str, *values: Any) -> None:
    answer = web.ok("POST", f"/topics/{topic}", {"records": [{"value": value} for value in values]}, "json")
    assert [one["error"] for one in answer["offsets"]] == [None] * len(values)


def links(resource: Any) -> Iterator[str]:
    if isinstance(resource, dict):
        yield from (value for name, value in resource.items() if name in ("self", "related"))
    for inner in resource.values() if isinstance(resource, dict) else resource if isinstance(resource, list) else ():
        yield from links(inner)


def test_every_link_leads_to_a_resource(tmp_path: Path) -> None:
    node = RegistryNode(str(tmp_path / "data"), "offsets.topic.num.partitions=1").start()
    try:
        web = node.web
        web.create("linked")
        send(web, "linked", 1, 2, 3)
        instance = Instance(web, "a%2Fgroup").subscribed("linked")
        assert instance.read(1, "max_bytes=1") == [1]
        instance.ok("POST", "/offsets")
        found: dict[str, Any] = {}
        waiting = {web.url + "/v3/clusters"}
        while waiting:
            url = waiting.pop()
            found[url] = web.call("GET", url)
            # There is no authorizer, and nothing is reassigned.
            assert found[url].status == 200 or url.endswith(("/acls", "/0/reassignment")), url
            waiting |= {link for link in links(found[url].body) if link not in found and "configs/" not in link}
        kinds = {answer.body.get("kind"): answer.body for answer in found.values()}
        assert kinds["KafkaConsumerGroup"]["state"] == "STABLE" and kinds["KafkaReplica"]["is_leader"]
        assert (kinds["KafkaConsumerLag"]["lag"], kinds["KafkaConsumerGroupLagSummary"]["total_lag"]) == (2, 2)
        assert kinds["KafkaConsumerAssignment"]["topic_name"] == "linked"
    finally:
        node.end()


def test_topics_and_their_settings_are_changed(web: Web) -> None:
    cluster, topic = web.cluster(), web.create("changed", 2, {"retention.ms": "5000"})
    assert web.code("POST", f"{cluster}/topics", {"topic_name": "changed"}) == 40002
    assert web.call("POST", f"{cluster}/topics", {"topic_name": "tried", "validate_only": True}).status == 200
    assert (web.code("GET", f"{cluster}/topics/tried"), web.code("GET", "/topics/tried")) == (40403, 40401)
    assert web.ok("PATCH", topic, {"partitions_count": 3})["partitions_count"] == 3
    assert web.ok("GET", "/topics/changed")["configs"]["retention.ms"] == "5000"
    web.ok("POST", f"{topic}/configs:alter", {"data": [{"name": "retention.ms", "operation": "DELETE"}]})
    until("the default holds", lambda: web.ok("GET", f"{topic}/configs/retention.ms")["is_default"])
    assert web.code("PUT", f"{topic}/configs/retention.ms", {"value": "soon"}) == 40002
    web.ok("PUT", f"{cluster}/broker-configs/max.connections", {"value": "9999"})
    until("it is set", lambda: web.call("GET", f"{cluster}/broker-configs/max.connections").body.get("value") == "9999")
    assert "changed" in {one["topic_name"] for one in web.ok("GET", f"{cluster}/topics/-/configs")["data"]}
    assert web.call("DELETE", topic).status == 204
    assert "changed" not in web.ok("GET", "/topics")
    assert web.code("GET", "/v3/clusters/other") == 404


def test_a_stream_answers_each_record_before_the_next_is_sent(web: Web, registry_node: RegistryNode) -> None:
    topic = web.create("streamed", 3, {"max.message.bytes": "2000"})
    connection = web.connect()
    connection.putrequest("POST", f"{topic}/records".removeprefix(web.url))
    connection.putheader("Transfer-Encoding", "chunked")
    connection.endheaders()

    def write(*records: Any) -> None:
        text = "".join(map(json.dumps, records)).encode()
        connection.send(b"%x\r\n%s\r\n" % (len(text), text))

    def text(data: str) -> Any:
        return {"partition_id": 1, "value": {"type": "STRING", "data": data}}

    write(text("first") | {"headers": [{"name": "h", "value": "eA=="}], "timestamp": "2021-02-05T19:14:42.5Z"})
    response = connection.getresponse()
    first = json.loads(response.readline())
    assert (first["error_code"], first["offset"], first["value"]) == (200, 0, {"type": "STRING", "size": 5})
    write(text("a"), text("x" * 3000), {"valeu": {}}, text("b") | {"partition_id": 3}, text("c"))
    write()
    answers = [json.loads(line) for line in response]
    assert [one.get("offset", one["error_code"]) for one in answers] == [1, 413, 400, 40402, 2]

    consumer = Consumer({"bootstrap.servers": registry_node.address, "group.id": "streamed"})
    consumer.assign([TopicPartition("streamed", 1, 0)])
    records = consumer.consume(3, 60)
    consumer.close()
    assert [record.value() for record in records] == [b"first", b"a", b"c"]
    assert (records[0].headers(), records[0].timestamp()[1]) == ([("h", b"x")], 1_612_552_482_500)


def test_bad_bodies_get_a_reason(web: Web) -> None:
    records = f"{web.create('refusing')}/records"
    assert [web.code("POST", records, body) for body in (b"", b"[]", b'{"value":', b"{]}")] == [422, 400, 400, 400]
    deep = b'{"value":{"type":"AVRO","schema":"\\"int\\"","data":' + b"[" * 100_000 + b"]" * 100_000 + b"}}"
    assert web.code("POST", records, deep) == 400
    refused = web.call("POST", records, {"partition_id": 7, "value": {"type": "STRING", "data": "a"}})
    assert (refused.status, refused.body["error_code"]) == (404, 40402)
    assert web.code("POST", "/topics/refusing", {"records": [{}] * 10_001}, "json") == 400
    assert web.code("POST", "/topics/refusing", {"records": [{"value": "YQ=="}, {"value": "?"}]}, "binary") == 400
    assert web.code("POST", "/topics/refusing", {"records": [{"value": 1}]}, "avro") == 42202
    assert web.code("POST", "/topics/refusing", {"records": [{"value": 1}]}) == 415
    assert web.call("GET", "/topics", **{"Sec-Fetch-Site": "cross-site"}).status == 403
    assert web.ok("GET", "/topics/refusing/partitions/0/offsets")["end_offset"] == 0


@pytest.mark.parametrize("form", SCHEMAS)
def test_records_with_a_schema_are_written_and_read(web: Web, form: str) -> None:
    name = f"http-{form}"
    topic = web.create(name, 1, {"confluent.value.schema.validation": "true"})
    sent = web.ok(
        "POST", f"/topics/{name}", {"value_schema": SCHEMAS[form], "records": [{"value": {"name": "a"}}]}, form
    )
    values = [
        {"schema_id": sent["value_schema_id"], "data": {"name": "b"}},
        {"type": "STRING", "data": "without a schema"},
        {"data": {"name": []}},
        {"data": {"name": "c"}},
    ]
    entries = [{"id": str(number), "value": value} for number, value in enumerate(values)]
    answer = web.ok("POST", f"{topic}/records:batch", {"entries": entries})
    assert [(one["id"], one["error_code"]) for one in answer["failures"]] == [("1", 40002), ("2", 400)]
    assert [one["value"]["schema_version"] for one in answer["successes"]] == [1, 1]
    instance = Instance(web, name, form).subscribed(name)
    assert instance.read(3) == [{"name": letter} for letter in "abc"]
    assert web.call("GET", f"{instance.url}/records", Accept="application/vnd.kafka.json.v2+json").status == 406
    instance.ok("DELETE", "")


def test_a_successor_gets_all_that_was_not_handed_out(web: Web) -> None:
    web.create("handed")
    send(web, "handed", *range(10))
    first = Instance(web, "handed", name="one").subscribed("handed")
    assert web.code("POST", "/consumers/handed", {"name": "one"}) == 40902
    assert first.read(3, "max_bytes=1") == [0, 1, 2]
    first.ok("DELETE", "")
    assert web.code("GET", f"{first.url}/records") == 40403
    second = Instance(web, "handed").subscribed("handed")
    assert second.read(7) == list(range(3, 10))

    # A client gives up its wait before the next record comes.
    with socket.create_connection(("127.0.0.1", web.port)) as gone:
        gone.sendall(f"GET {second.url.removeprefix(web.url)}/records?timeout=30000 HTTP/1.1\r\n\r\n".encode())
        gone.shutdown(socket.SHUT_WR)
        # The node has noticed that when it closes its side too.
        gone.settimeout(60)
        while gone.recv(4096):
            pass
    send(web, "handed", 10)
    assert second.read(1) == [10]
    second.ok("DELETE", "")


def test_positions_and_offsets_are_set(web: Web, registry_node: RegistryNode) -> None:
    web.create("placed")
    producer = Producer({"bootstrap.servers": registry_node.address})
    for time, value in enumerate(["0", "1", "not JSON", "3"], 1):
        producer.produce("placed", value, timestamp=time * 1000)
    assert producer.flush(60) == 0
    place = {"topic": "placed", "partition": 0}
    instance = Instance(web, "placed", **{"auto.commit.enable": "false"})
    assert web.code("GET", f"{instance.url}/records") == 40903
    instance.ok("POST", "/assignments", {"partitions": [place]})
    assert instance.read(2) == [0, 1]
    for _ in range(2):
        assert "set the position to 3" in web.call("GET", f"{instance.url}/records").body["message"]
    instance.ok("POST", "/positions", {"offsets": [place | {"offset": 3}]})
    assert instance.read(1) == [3]
    instance.ok("POST", "/positions", {"timestamps": [place | {"timestamp": "1970-01-01T00:00:02Z"}]})
    assert instance.read(1) == [1]
    instance.ok("POST", "/positions/end", {"partitions": []})
    send(web, "placed", 4)
    assert instance.read(1) == [4]
    assert instance.ok("GET", "/offsets", {"partitions": [place]}) == {"offsets": []}
    instance.ok("POST", "/offsets", {"offsets": [place | {"offset": 1, "metadata": "m"}]})
    assert instance.ok("GET", "/offsets", {"partitions": [place]})["offsets"] == [
        place | {"offset": 2, "metadata": "m"}
    ]
    instance.ok("DELETE", "")


def test_an_idle_instance_shares_its_group_with_another_client(web: Web, registry_node: RegistryNode) -> None:
    web.create("shared-http", 2)
    instance = Instance(web, "shared-http", "binary")
    instance.ok("POST", "/subscription", {"topic_pattern": "shared-h.{3}"})
    assert instance.ok("GET", "/subscription") == {"topics": ["shared-http"]}
    other = Consumer({"bootstrap.servers": registry_node.address, "group.id": "shared-http"})
    other.subscribe(["shared-http"])

    def is_shared() -> bool:
        other.poll(0.1)
        return len(other.assignment()) == 1 and len(instance.ok("GET", "/assignments")["partitions"]) == 1

    until("each has a partition", is_shared)
    [own] = instance.ok("GET", "/assignments")["partitions"]
    assert {own["partition"], *(one.partition for one in other.assignment())} == {0, 1}
    value = base64.b64encode(b"\xff\x00").decode()
    web.ok("POST", f"/topics/shared-http/partitions/{own['partition']}", {"records": [{"value": value}]}, "binary")
    assert instance.read(1) == [value]
    other.close()
    instance.ok("DELETE", "")


def test_users_have_their_own_rights_and_instances(tmp_path: Path) -> None:
    port, controller, listener = free_ports(3)
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    settings = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "controller.quorum.voters": f"1@127.0.0.1:{controller}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"USERS://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}",
        "listener.security.protocol.map": "USERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "USERS",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": (
            f'{module} username="admin" password="a" user_admin="a" user_bob="b";'
        ),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
        "offsets.topic.replication.factor": 1,
        "offsets.topic.num.partitions": 1,
        "group.initial.rebalance.delay.ms": 0,
        "schema.registry.listener": f"127.0.0.1:{listener}",
        "schema.registry.allow.anonymous": "true",
        "rest.consumer.instances.max": 1,
        "rest.consumer.instance.timeout.ms": 5000,
    }
    node = Server(str(tmp_path / "node"), **settings).start(port)
    try:
        admin, bob = Web(listener, "admin:a"), Web(listener, "bob:b")
        assert (Web(listener).ok("GET", "/subjects"), Web(listener).code("GET", "/topics")) == ([], 40101)
        acls, record = f"{admin.cluster()}/acls", {"records": [{"value": 1}]}
        admin.create("guarded")
        assert bob.ok("GET", "/topics") == []
        assert bob.code("POST", "/topics/guarded", record, "json") == 40301
        assert (bob.code("POST", "/consumers/g"), bob.code("GET", acls)) == (40301, 40301)

        acl = {"pattern_type": "LITERAL", "principal": "User:bob", "host": "*", "permission": "ALLOW"}
        write = acl | {"resource_type": "TOPIC", "resource_name": "guarded", "operation": "WRITE"}
        join = acl | {"resource_type": "GROUP", "resource_name": "g", "operation": "READ"}
        admin.ok("POST", f"{acls}:batch", {"data": [join, write]})
        until("bob may write", lambda: bob.call("POST", "/topics/guarded", record, "json").status == 200)
        instance = Instance(bob, "g").subscribed("guarded")
        assert bob.code("GET", f"{instance.url}/records") == 40301
        assert admin.code("GET", f"{instance.url}/subscription") == 40403
        assert admin.code("POST", "/consumers/g") == 429
        until("the instance has expired", lambda: admin.call("POST", "/consumers/g").status == 200)
        until("it has left", lambda: admin.ok("GET", f"{admin.cluster()}/consumer-groups/g")["state"] == "EMPTY")

        [found] = admin.ok("GET", f"{acls}?resource_type=TOPIC")["data"]
        assert admin.code("DELETE", found["metadata"]["self"].replace("principal", "principle")) == 400
        assert admin.ok("DELETE", found["metadata"]["self"]) == {"data": [found]}
        until("bob may not write", lambda: bob.call("POST", "/topics/guarded", record, "json").status == 403)
    finally:
        node.end()
