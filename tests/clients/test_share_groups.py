"""Share groups (KIP-932) through librdkafka's share consumer."""

import subprocess
import time
import uuid
from collections import Counter
from collections.abc import Callable
from typing import Any

from confluent_kafka import AcknowledgeType, Message, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, NewTopic

from support.node import Node, binary, until

LOCK_MS = 1_000


def create(node: Node, partitions: int = 1) -> str:
    topic = "t-" + uuid.uuid4().hex[:8]
    admin = AdminClient({"bootstrap.servers": node.address})
    admin.create_topics([NewTopic(topic, partitions, 1)])[topic].result(60)
    return topic


def group(node: Node, **settings: Any) -> str:
    """A new group that begins with the first record."""
    name = "g-" + uuid.uuid4().hex[:8]
    all_ = {"share.auto.offset.reset": "earliest", **{key.replace("_", "."): value for key, value in settings.items()}}
    command = [binary(), "configs", "--bootstrap-server", node.address, "--alter"]
    # Brackets let values have commas.
    config = ",".join(f"{key}=[{value}]" for key, value in all_.items())
    entity = ["--entity-type", "groups", "--entity-name", name]
    subprocess.run([*command, *entity, "--add-config", config], check=True, stdout=subprocess.DEVNULL)
    return name


def produce(node: Node, topic: str, *values: str, **more: Any) -> None:
    producer = Producer({"bootstrap.servers": node.address})
    for value in values:
        producer.produce(topic, value, **more)
    assert producer.flush(60) == 0


def consumer(node: Node, group: str, topic: str, **settings: Any) -> ShareConsumer:
    made = ShareConsumer(
        {
            "bootstrap.servers": node.address,
            "group.id": group,
            "share.acknowledgement.mode": "explicit",
            **settings,
        }
    )
    made.subscribe([topic])
    return made


def take(
    consumer: ShareConsumer,
    count: int,
    judge: Callable[[Message], AcknowledgeType] = lambda _: AcknowledgeType.ACCEPT,
    seconds: float = 60,
) -> list[str]:
    """Polls until `count` records have come, and acknowledges each as `judge` says."""
    values: list[str] = []
    deadline = time.monotonic() + seconds
    while len(values) < count and time.monotonic() < deadline:
        for message in consumer.poll(0.5):
            assert message.error() is None
            values.append(message.value().decode())
            consumer.acknowledge(message, judge(message))
        errors = [error for error in consumer.commit_sync(30.0).values() if error]
        assert not errors
    return values


def test_members_share_the_records_of_a_partition(node: Node) -> None:
    topic, name = create(node), group(node)
    produce(node, topic, *map(str, range(1_000)))
    seen: Counter[str] = Counter()
    with consumer(node, name, topic) as one, consumer(node, name, topic) as other:
        until(
            "all records have come",
            lambda: (
                seen.update(take(one, 1, seconds=1))
                or len(seen) >= 1
                and seen.update(take(other, 1, seconds=1))
                or len(seen) == 1_000
            ),
        )
    assert set(seen.values()) == {1}


def test_released_records_come_again_and_rejected_ones_do_not(node: Node) -> None:
    topic, name = create(node), group(node)
    produce(node, topic, "accepted", "released", "rejected")
    words = {"released": AcknowledgeType.RELEASE, "rejected": AcknowledgeType.REJECT}
    with consumer(node, name, topic) as member:
        first = take(member, 3, lambda message: words.get(message.value().decode(), AcknowledgeType.ACCEPT))
        assert first == ["accepted", "released", "rejected"]
        assert take(member, 1) == ["released"]
        produce(node, topic, "last")
        assert take(member, 1) == ["last"]


def test_records_of_a_silent_member_come_again_after_their_lock(own_node_with: Callable[..., Node]) -> None:
    node = own_node_with(f"group.share.min.record.lock.duration.ms={LOCK_MS}")
    topic, name = create(node), group(node, share_record_lock_duration_ms=LOCK_MS)
    produce(node, topic, "held")
    with consumer(node, name, topic) as silent, consumer(node, name, topic) as other:
        held: list[Message] = []

        def holds() -> bool:
            held.extend(silent.poll(0.5))
            return bool(held)

        until("a member holds the record", holds)
        begun = time.monotonic()
        assert take(other, 1) == ["held"]
        assert time.monotonic() - begun > LOCK_MS / 1_000 / 2


def test_records_of_a_member_that_leaves_come_again_at_once(node: Node) -> None:
    topic, name = create(node), group(node)
    produce(node, topic, "left")
    with consumer(node, name, topic) as leaving:
        until("it holds the record", lambda: len(leaving.poll(0.5)) > 0)
    with consumer(node, name, topic) as next_:
        assert take(next_, 1, seconds=20) == ["left"]
