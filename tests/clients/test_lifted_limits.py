"""What works with Kafka's settings works here: large groups and records, and timers after a restart."""

import struct
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from confluent_kafka import Producer

from support.acl_requests import partitions
from support.messages import Connection
from support.node import Node, until
from support.web import tool

QUICK = ["group.initial.rebalance.delay.ms=0", "group.min.session.timeout.ms=1", "offsets.topic.num.partitions=1"]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., Node]]:
    nodes = []

    def started(*settings: str) -> Node:
        nodes.append(Node(str(tmp_path / "data"), *QUICK, *settings).start())
        return nodes[-1]

    yield started
    nodes[0].end()


def join(
    node: Node,
    metadata: bytes,
    member: str = "",
    session_ms: int = 300_000,
    assignor: str = "range",
    assignment: bytes = b"",
) -> str:
    """The only member of the group `g` joins, and sends the assignment."""
    link = Connection(node.port())
    link.socket.settimeout(120)
    until("a coordinator", lambda: not link.ask("FindCoordinator", 3, {"key": "g"})["error_code"])
    until("it has loaded", lambda: not link.ask("OffsetFetch", 7, {"group_id": "g", "topics": None})["error_code"])
    group = {"group_id": "g", "member_id": member}
    times = {"session_timeout_ms": session_ms, "rebalance_timeout_ms": 60_000}
    protocols = {"protocol_type": "consumer", "protocols": [{"name": assignor, "metadata": metadata}]}
    joined = link.ask("JoinGroup", 3, group | times | protocols)
    assert joined["error_code"] == 0
    group |= {key: joined[key] for key in ("member_id", "generation_id")}
    given = [{"member_id": joined["member_id"], "assignment": assignment}]
    assert link.ask("SyncGroup", 2, group | {"assignments": given})["error_code"] == 0
    return str(joined["member_id"])


def test_a_large_group_fits_with_the_codec_of_the_offsets_topic(start: Callable[..., Node]) -> None:
    node = start("offsets.topic.compression.codec=3")
    member = join(node, bytes(3 << 20))
    node.kill()
    join(node.start(node.port()), bytes(3 << 20), member)


def test_larger_batches_make_room_for_members_also_when_they_rejoin(start: Callable[..., Node]) -> None:
    node = start("message.max.bytes=12000000")
    join(node, b"b" * (9 << 20), join(node, b"a" * (9 << 20)))


def test_dead_members_leave_after_a_restart_although_nobody_asks(start: Callable[..., Node]) -> None:
    # A console would ask.
    node = start("console.listener=")
    join(node, b"", session_ms=5_000)
    end = partitions("name", ["__consumer_offsets"], "partitions", {"partition_index": 0, "timestamp": -1})

    def written() -> int:
        told = Connection(node.port()).ask("ListOffsets", 7, {"replica_id": -1, "topics": end})
        return int(told["topics"][0]["partitions"][0]["offset"])

    before = written()
    node.kill()
    node.start(node.port())
    until("the group's next generation is written", lambda: written() > before, 30)


@pytest.mark.parametrize(("assignor", "error"), [("cooperative-sticky", 0), ("custom", 69)])
def test_only_the_user_data_of_a_custom_assignor_keeps_a_group_from_the_new_protocol(
    start: Callable[..., Node], assignor: str, error: int
) -> None:
    node = start()
    # Version 0 of a subscription or an assignment: no topics, and user data.
    with_user_data = struct.pack(">hii", 0, 0, 3) + b"old"
    join(node, with_user_data, assignor=assignor, assignment=with_user_data)
    new = {"group_id": "g", "member_id": "new", "rebalance_timeout_ms": 60_000}
    told = Connection(node.port()).ask(
        "ConsumerGroupHeartbeat", 1, new | {"subscribed_topic_names": ["t"], "topic_partitions": []}
    )
    assert told["error_code"] == error


def test_a_topic_can_allow_records_that_unpack_to_more(start: Callable[..., Node]) -> None:
    node, errors = start(), []
    allowed = ["--config", "max.decompressed.message.bytes=20000000"]
    assert tool("topics", "--bootstrap-server", node.address, "--create", "--topic", "big", *allowed).returncode == 0
    producer = Producer({"bootstrap.servers": node.address, "compression.type": "zstd", "message.max.bytes": 10**8})
    for topic in "big", "usual":
        producer.produce(topic, bytes(12_000_000), on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
    assert [error is None for error in errors] == [True, False]
