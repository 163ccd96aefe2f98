"""The features of share groups that Kafka lacks, through an unmodified client."""

import time

from confluent_kafka import AcknowledgeType, Producer

from support.node import Node
from test_share_groups import consumer, create, group, produce, take


def test_records_come_later(node: Node) -> None:
    topic, name = create(node), group(node, share_delivery_delay_ms=2_000)
    begun = time.monotonic()
    produce(node, topic, "late")
    with consumer(node, name, topic) as member:
        assert take(member, 1) == ["late"]
    assert time.monotonic() - begun >= 1.9


def test_released_records_pause_longer_each_time(node: Node) -> None:
    topic, name = create(node), group(node, share_retry_backoff_ms=500)
    produce(node, topic, "bad")
    times = []
    with consumer(node, name, topic) as member:
        for _ in range(4):
            assert take(member, 1, lambda _: AcknowledgeType.RELEASE) == ["bad"]
            times.append(time.monotonic())
    pauses = [later - earlier for earlier, later in zip(times, times[1:])]
    assert all(pause >= least for pause, least in zip(pauses, (0.45, 0.95, 1.95))), pauses


def test_one_record_of_a_key_comes_at_a_time(node: Node) -> None:
    topic, name = create(node), group(node, share_key_order="true")
    for number in range(5):
        produce(node, topic, f"a{number}", key="a")
        produce(node, topic, f"b{number}", key="b")
    seen: list[str] = []
    with consumer(node, name, topic) as one, consumer(node, name, topic) as other:
        while len(seen) < 10:
            held = [list(member.poll(0.5)) for member in (one, other)]
            keys = [message.key() for messages in held for message in messages]
            assert len(keys) == len(set(keys)), "two records of a key at once"
            for member, messages in zip((one, other), held):
                for message in messages:
                    seen.append(message.value().decode())
                    member.acknowledge(message)
                member.commit_sync(30.0)
    for key in "ab":
        assert [value for value in seen if value[0] == key] == [f"{key}{number}" for number in range(5)]


def test_urgent_records_come_first(node: Node) -> None:
    topic, name = create(node), group(node, share_priority_header="priority")
    for number in range(20):
        produce(node, topic, f"usual {number}", headers={"priority": "1"})
    produce(node, topic, "urgent", headers={"priority": "9"})
    with consumer(node, name, topic, **{"max.poll.records": 1}) as member:
        assert take(member, 1)[0] == "urgent"


def test_a_group_gets_only_records_that_match_its_filter(node: Node) -> None:
    topic = create(node)
    name = group(node, share_filter="region = 'eu' AND NOT test")
    producer = Producer({"bootstrap.servers": node.address})
    for number in range(100):
        headers = {"region": "eu" if number % 10 == 0 else "us", **({"test": ""} if number % 20 == 0 else {})}
        producer.produce(topic, str(number), headers=headers)
    producer.flush(60)
    with consumer(node, name, topic) as member:
        assert take(member, 5) == ["10", "30", "50", "70", "90"]
        assert take(member, 1, seconds=2) == []
