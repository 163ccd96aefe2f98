"""Backups: to a directory and to a store that speaks S3, and back into another cluster."""

import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from node import Node, binary, until
from s3_server import S3Server
from test_transactions import read, send, transactional

GROUP = "readers"


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Iterator[S3Server]:
    with S3Server() as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        yield server


def vltava(*arguments: str) -> str:
    done = subprocess.run([binary(), *arguments], check=False, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout


def fill(node: Node) -> None:
    """Two topics with gaps between their offsets, and a group in the middle of one."""
    admin = AdminClient({"bootstrap.servers": node.address})
    topics = [
        NewTopic("orders", 2, 1, config={"retention.ms": "-1"}),
        NewTopic("states", 1, 1, config={"cleanup.policy": "compact"}),
    ]
    for made in admin.create_topics(topics).values():
        made.result(60)
    producer = transactional(node)
    for value in ("a", "b", "c"):
        producer.begin_transaction()
        send(producer, "orders", value)
        producer.commit_transaction(60)
        producer.begin_transaction()
        send(producer, "orders", "aborted")
        producer.abort_transaction(60)
    plain = Producer({"bootstrap.servers": node.address})
    plain.produce("states", "1", key="k", headers=[("h", b"v")], timestamp=1_000)
    assert plain.flush(60) == 0
    consumer = Consumer({"bootstrap.servers": node.address, "group.id": GROUP, "enable.auto.commit": False})
    # Behind "a", its marker, "aborted" and its marker: the next record is "b".
    consumer.commit(offsets=[TopicPartition("orders", 0, 4)], asynchronous=False)
    consumer.close()


def committed(node: Node) -> int:
    admin = AdminClient({"bootstrap.servers": node.address})
    asked = [ConsumerGroupTopicPartitions(GROUP)]
    offsets = admin.list_consumer_group_offsets(asked)[GROUP].result(60).topic_partitions
    return next(one.offset for one in offsets if one.topic == "orders" and one.partition == 0)


def check(node: Node, values: list[str]) -> None:
    assert read(node, "orders", count=len(values)) == values
    assert read(node, "states", count=1) == ["1"]
    assert committed(node) == 1, "the group goes on with the second record"
    configs = vltava("configs", "--bootstrap-server", node.address, "--describe", "--topic", "orders")
    assert "retention.ms=-1" in configs


def test_a_backup_comes_back_into_another_cluster(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    first, second, place = own_node_with(), own_node_with(), str(tmp_path / "backups")
    fill(first)
    vltava("backup", "--bootstrap-server", first.address, "--to", place)
    send(Producer({"bootstrap.servers": first.address}), "orders", "d")
    vltava("backup", "--bootstrap-server", first.address, "--to", place)
    files = [name for path, _, names in os.walk(tmp_path) if "/0" in path for name in names]
    assert len(files) == 4, "the second backup has one new file, and a new copy of the compacted topic"
    names = [line.split(": ")[0] for line in vltava("backup", "--to", place, "--list").splitlines()]
    assert len(names) == 2

    vltava("restore", "--bootstrap-server", second.address, "--from", place)
    check(second, ["a", "b", "c", "d"])
    again = [binary(), "restore", "--bootstrap-server", second.address, "--from", place, "--backup", names[0]]
    refused = subprocess.run(again, check=False, capture_output=True, text=True, timeout=60)
    assert refused.returncode == 1 and "already exists" in refused.stderr


def test_a_backup_in_a_bucket(own_node_with: Callable[..., Node], store: S3Server) -> None:
    first, second, bucket = own_node_with(), own_node_with(), f"s3://{store.bucket}/our main"
    fill(first)
    store.faults(busy=0.1, lost=0.1)
    vltava("backup", "--bootstrap-server", first.address, "--to", bucket)
    vltava("restore", "--bootstrap-server", second.address, "--from", bucket)
    check(second, ["a", "b", "c"])


def test_a_backup_goes_on_where_a_failed_one_stopped(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    first, second, place = own_node_with(), own_node_with(), tmp_path / "place"
    fill(first)
    # A file takes the name of the folder for descriptions, which are written last.
    place.mkdir()
    (place / "backups").touch()
    backup = ["backup", "--bootstrap-server", first.address, "--to", str(place)]
    assert subprocess.run([binary(), *backup], check=False, capture_output=True, timeout=60).returncode == 1
    written = len(list(place.glob("records/*/*/*.log")))
    (place / "backups").unlink()
    vltava(*backup)
    assert len(list(place.glob("records/*/*/*.log"))) == written + 1, "only the compacted topic is copied again"
    vltava("restore", "--bootstrap-server", second.address, "--from", str(place))
    check(second, ["a", "b", "c"])


def test_a_topic_takes_back_records_that_it_would_refuse_now(
    own_node_with: Callable[..., Node], tmp_path: Path
) -> None:
    node, place, guard = own_node_with(), str(tmp_path / "place"), "message.timestamp.before.max.ms=1"
    server = ["--bootstrap-server", node.address]
    vltava("topics", *server, "--create", "--topic", "old", "--config", "retention.ms=-1")
    producer = Producer({"bootstrap.servers": node.address})
    producer.produce("old", "a", timestamp=1_000)
    assert producer.flush(60) == 0
    vltava("configs", *server, "--alter", "--topic", "old", "--add-config", guard)
    until("the setting is there", lambda: guard in vltava("configs", *server, "--describe", "--topic", "old"))
    vltava("backup", *server, "--to", place)
    server = ["--bootstrap-server", own_node_with().address]
    assert "old: 1 partitions, 1 records" in vltava("restore", *server, "--from", place)
    until("the setting is back", lambda: guard in vltava("configs", *server, "--describe", "--topic", "old"))
