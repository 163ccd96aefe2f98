"""The faults of `vltava dev --test` reach the clients that they are meant for."""

import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from support.acl_requests import BATCH
from support.dev_test import Dev, fetch_request, offset, produce, produce_request
from support.messages import Connection, Fields
from support.node import overrides, until
from support.web import Web

UNKNOWN_MEMBER, POLICY_VIOLATION, NO_SESSION, INVALID_RECORD = 25, 44, 70, 87


@pytest.fixture
def dev(tmp_path: Path) -> Iterator[Dev]:
    # With one thread, an answer shows that the node has seen what earlier connections have sent.
    settings = overrides("serving.threads=1", "max.incremental.fetch.session.cache.slots=10")
    with closing(Dev(tmp_path, *settings)) as dev:
        dev.do("topic a partitions=2", "topic b")
        yield dev


def waiting(dev: Dev, connection: Connection, name: str, version: int, fields: Fields) -> Connection:
    connection.ask("ApiVersions", 0, {})
    connection.send(name, version, fields)
    offset(dev.connect(), "b")
    return connection


def fetch_error(answer: Fields) -> int:
    return int(answer["responses"][0]["partitions"][0]["error_code"])


def test_a_client_that_has_gone_uses_up_no_fault(dev: Dev) -> None:
    gone = waiting(dev, dev.connect(), "Fetch", 12, fetch_request("a", wait_ms=15_000))
    gone.send("Heartbeat", 4, {"group_id": "g"})
    gone.send("Produce", 9, produce_request("b"))
    # The node sees the same as after `close`. A closed socket would refuse the answers, and the node would then drop
    # the requests that it has not started.
    gone.socket.shutdown(socket.SHUT_WR)
    dev.do("fail Fetch error=POLICY_VIOLATION times=1", "fail Heartbeat error=POLICY_VIOLATION times=1")
    living = dev.connect()
    produce(living, "a")
    until("its last request is served", lambda: offset(living, "b") == 1)
    living.ask("Fetch", 12, fetch_request())
    assert dev.hits() == [0, 0]
    assert fetch_error(living.ask("Fetch", 12, fetch_request("a"))) == POLICY_VIOLATION


def test_a_producer_without_acks_need_not_stay_for_its_fault(dev: Dev) -> None:
    dev.do("fail Produce drop times=1", "pause 1")
    with closing(dev.connect()) as connection:
        connection.send("Produce", 9, produce_request("a") | {"acks": 0})
    dev.do("resume 1")
    until("the rule has a hit", lambda: dev.hits() == [1])


def test_a_waiting_share_fetch_fails_and_acquires_nothing(dev: Dev) -> None:
    connection, member = dev.connect(), {"group_id": "g", "member_id": "bWVtYmVybWVtYmVybWVtYg"}
    topic_id = connection.ask("Metadata", 12, {"topics": [{"name": "b"}]})["topics"][0]["topic_id"]
    topics = [{"topic_id": topic_id, "partitions": [{"partition_index": 0}]}]
    request = {**member, "min_bytes": 1, "max_records": 1000, "batch_size": 1000, "topics": topics}

    def acquired(wait_ms: int) -> list[int]:
        answer = connection.ask("ShareFetch", 1, request | {"max_wait_ms": wait_ms})
        return [
            r["delivery_count"] for t in answer["responses"] for p in t["partitions"] for r in p["acquired_records"]
        ]

    def has_records() -> bool:
        connection.ask("FindCoordinator", 3, {"key": "g"})
        connection.ask("ShareGroupHeartbeat", 1, {**member, "subscribed_topic_names": ["b"]})
        produce(connection, "b")
        return bool(acquired(100))

    until("the group gets records", has_records)
    waiting(dev, connection, "ShareFetch", 1, request | {"max_wait_ms": 15_000, "share_session_epoch": 1})
    dev.do("fail ShareFetch error=POLICY_VIOLATION times=1")
    produce(dev.connect(), "b")
    assert connection.receive("ShareFetch", 1)["error_code"] == POLICY_VIOLATION
    assert acquired(15_000) == [1]


@pytest.mark.parametrize("has_rule", [True, False])
def test_a_member_that_waits_in_a_rebalance_gets_faults_and_expires(dev: Dev, has_rule: bool) -> None:
    first, timeouts = dev.connect(), {"session_timeout_ms": 60_000, "rebalance_timeout_ms": 60_000}
    join = {"group_id": "g", "protocol_type": "test", "protocols": [{"name": "p"}], **timeouts}
    first.ask("FindCoordinator", 3, {"key": "g"})
    until("a member has joined", lambda: first.ask("JoinGroup", 3, join)["error_code"] == 0)
    [member] = first.ask("DescribeGroups", 4, {"groups": ["g"]})["groups"][0]["members"]
    # The rebalance waits for a client that has got an id and never uses it.
    dev.connect().ask("JoinGroup", 4, join)
    again = {"member_id": member["member_id"], "protocols": [{"name": "p", "metadata": b"new"}]}
    waiting(dev, first, "JoinGroup", 3, join | again)
    dev.do("fail JoinGroup error=POLICY_VIOLATION" if has_rule else "nodes", "expire group g")
    assert first.receive("JoinGroup", 3)["error_code"] == (POLICY_VIOLATION if has_rule else UNKNOWN_MEMBER)


def test_a_delayed_request_meets_the_rules_that_come_meanwhile(dev: Dev) -> None:
    dev.do("fail Fetch delay=1ms times=1")
    connection = waiting(dev, dev.connect(), "Fetch", 12, fetch_request("a", wait_ms=15_000))
    until("it is delayed", lambda: dev.hits() == [1])
    dev.do("fail Fetch error=POLICY_VIOLATION")
    produce(dev.connect(), "a")
    assert fetch_error(connection.receive("Fetch", 12)) == POLICY_VIOLATION


def test_no_rule_hides_another(dev: Dev) -> None:
    dev.do("fail Produce delay=1ms", "fail Produce error=POLICY_VIOLATION topic=a")
    dev.do("fail Produce error=INVALID_RECORD topic=b")
    assert produce(dev.connect(), "a", "b") == {"a": POLICY_VIOLATION, "b": INVALID_RECORD}
    assert "would never apply" in dev.error("fail Produce lose topic=a times=1")
    dev.do("fail none", "fail Produce delay=1ms times=1", "fail Produce error=POLICY_VIOLATION times=1")
    assert [produce(dev.connect(), "a")["a"] for _ in range(3)] == [0, POLICY_VIOLATION, 0]


def test_no_fault_is_used_up_behind_a_lost_answer(dev: Dev) -> None:
    dev.do("fail Produce lose times=1", "fail Produce error=POLICY_VIOLATION times=1", "pause 1")
    connection = dev.connect()
    for _ in range(2):
        connection.send("Produce", 9, produce_request("a"))
    dev.do("resume 1")
    with pytest.raises(EOFError):
        connection.take(1)
    assert produce(dev.connect(), "a") == {"a": POLICY_VIOLATION}


def test_a_rule_for_one_partition_spares_the_others(dev: Dev) -> None:
    dev.do(*(f"fail {api} error=POLICY_VIOLATION topic=a partition=1" for api in ("Produce", "Fetch", "ListOffsets")))
    connection, write, read = dev.connect(), produce_request("a"), fetch_request("a", wait_ms=60_000)
    write["topic_data"][0]["partition_data"].append({"index": 1, "records": BATCH})
    read["topics"][0]["partitions"].append({"partition": 1})
    [topic] = connection.ask("Fetch", 12, read)["responses"]
    assert {one["partition_index"]: one["error_code"] for one in topic["partitions"]} == {0: 0, 1: POLICY_VIOLATION}
    [topic] = connection.ask("Produce", 9, write)["responses"]
    assert {one["index"]: one["error_code"] for one in topic["partition_responses"]} == {0: 0, 1: POLICY_VIOLATION}
    assert (produce(connection, "a"), offset(connection, "a"), dev.hits()) == ({"a": 0}, 2, [1, 1, 0])


def test_a_fetch_session_does_not_escape_a_rule(dev: Dev) -> None:
    connection, full = dev.connect(), fetch_request("a") | {"session_epoch": 0}
    session = {"session_id": connection.ask("Fetch", 12, full)["session_id"], "session_epoch": 1}
    dev.do("fail Fetch error=POLICY_VIOLATION topic=a times=1")
    assert connection.ask("Fetch", 12, fetch_request() | session)["error_code"] == NO_SESSION
    assert fetch_error(connection.ask("Fetch", 12, full)) == POLICY_VIOLATION


def test_rules_reach_records_over_http(dev: Dev) -> None:
    dev.do("fail Produce error=INVALID_RECORD topic=b")
    web = Web(int(dev.first["schema_registry"].rsplit(":", 1)[1]))
    path = f"/v3/clusters/{dev.first['cluster_id']}/topics/b/records"
    web.call("POST", path, {"value": {"type": "STRING", "data": "tea"}})
    assert (dev.hits(), offset(dev.connect(), "b")) == ([1], 0)


def test_unused_rules_are_remembered_unless_they_were_listed(dev: Dev) -> None:
    dev.do("fail Fetch drop", "fail", "fail Produce delay=1ms", "fail EndTxn lose")
    produce(dev.connect(), "a")
    assert dev.do("fail none", "fail Heartbeat drop", "fail unused")["unused"] == ["EndTxn lose", "Heartbeat drop"]
