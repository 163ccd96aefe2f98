"""Topics that come back from the copies of tiered storage alone."""

import json
import subprocess
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.node import Node, binary, until
from support.store_server import StoreServer
from support.stores import new_store
from support.tiered_cluster import Cluster, Topic
from support.web import tool
from test_transactions import read, send, transactional

FIRST = 5_000_000_000


def copy(store: StoreServer, partition: Path) -> None:
    """Puts a partition's only segment into the bucket, as Aiven's plug-in would, at offsets from FIRST on."""
    log, at, last = bytearray(next(partition.glob("*.log")).read_bytes()), 0, 0
    while at < len(log):
        base = FIRST + int.from_bytes(log[at : at + 8], "big")
        log[at : at + 8], log[at + 12 : at + 16] = base.to_bytes(8, "big"), (40).to_bytes(4, "big")
        last = base + int.from_bytes(log[at + 23 : at + 27], "big")
        at += 12 + int.from_bytes(log[at + 8 : at + 12], "big")
    epochs, size = f"0\n1\n40 {FIRST}\n".encode(), len(log)
    sizes = {"offset": 0, "timestamp": 0, "producerSnapshot": 0, "leaderEpoch": len(epochs)}
    chunks = ["originalChunkSize", "originalFileSize", "transformedChunkSize", "finalTransformedChunkSize"]
    manifest = {
        "version": "1",
        "chunkIndex": {"type": "fixed", **dict.fromkeys(chunks, size)},
        "segmentIndexes": {name: {"position": 0, "size": size} for name, size in sizes.items()},
        "compression": False,
        "remoteLogSegmentMetadata": {"endOffset": last},
    }
    stem = f"old/orders-AAAAAAAAAAEAAAAAAAAAAg/0/{FIRST:020}-AAAAAAAAAAMAAAAAAAAABA"
    for ending, content in {
        "log": bytes(log),
        "indexes": epochs,
        "rsm-manifest": json.dumps(manifest).encode(),
    }.items():
        store.objects[f"{stem}.{ending}"] = content


def committed_records(node: Node, count: int) -> list[tuple[int, str]]:
    settings = {"group.id": "readers", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    consumer = Consumer({"bootstrap.servers": node.address, **settings})
    consumer.assign([TopicPartition("orders", 0)])
    messages = consumer.consume(count, 30)
    consumer.close()
    return [(message.offset() - FIRST, message.value().decode()) for message in messages]


def test_a_topic_comes_back_with_its_offsets(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    old, new = own_node_with(), own_node_with()
    admin = AdminClient({"bootstrap.servers": old.address})
    admin.create_topics([NewTopic("orders", 1, 1)])["orders"].result(60)
    producer = transactional(old)
    ends = {"a": producer.commit_transaction, "aborted": producer.abort_transaction, "b": producer.commit_transaction}
    for value, end in ends.items():
        producer.begin_transaction()
        send(producer, "orders", value)
        end(60)
    producer.begin_transaction()
    send(producer, "orders", "open")
    assert read(old, "orders", count=2) == ["a", "b"]
    data = Path(new.directory)

    with new_store() as store:
        copy(store, Path(old.directory) / "orders-0")
        before, file = dict(store.objects), tmp_path / "server.properties"
        settings = store.properties(prefix="old/") | {"log.dirs": str(data)}
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

        def restore(code: int, *more: str) -> str:
            command = [binary(), "restore", "--from-tiered", str(file), *more]
            done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
            assert done.returncode == code, done.stderr
            return done.stdout + done.stderr

        store.faults(busy=0.1, lost=0.1)
        assert f"orders-0: offsets {FIRST} to {FIRST + 6}," in restore(0, "--list")
        assert "orders: created with 1 partition" in restore(0, "--bootstrap-server", new.address)
        assert "must be stopped" in restore(1)
        assert "it is empty" in restore(1, "--bootstrap-server", new.address, "--verify")
        new.stop()
        assert f"aborted at {FIRST + 7}" in restore(0)
        assert "it is not empty. It has the records" in restore(0)
        new.start(new.port())
        assert "it serves the records" in restore(0, "--bootstrap-server", new.address, "--verify")
        assert store.objects == before

    # It may get the id that the old producer had.
    send(Producer({"bootstrap.servers": new.address, "enable.idempotence": True}), "orders", "c")
    assert committed_records(new, 3) == [(0, "a"), (4, "b"), (8, "c")]
    new.kill()
    assert committed_records(new.start(new.port()), 3) == [(0, "a"), (4, "b"), (8, "c")]


def test_the_second_step_succeeds_only_where_nothing_is_missing(tmp_path: Path) -> None:
    with new_store() as store:
        nodes = Cluster(tmp_path, 2, store.properties())
        try:
            nodes.start()
            old = nodes.create([1]).fill()
            saved = dict(store.objects)

            def step(broker: int) -> tuple[int, str]:
                nodes.servers[broker].stop()
                done = tool("restore", "--from-tiered", nodes.servers[broker].file)
                nodes.servers[broker].start()
                nodes.until_up(broker)
                return done.returncode, done.stdout + done.stderr

            # The copies of a topic that this cluster has never had.
            name = "restored"
            store.objects = {key.replace(old.name, name): content for key, content in saved.items()}
            code, said = step(2)
            assert code == 1 and "create it first" in said
            assert tool("restore", "--from-tiered", nodes.servers[1].file, "-b", nodes.address).returncode == 0
            new = Topic(nodes, name)
            until("the topic is known", new.state)
            owner = new.produce(20, 21).state()["leader_id"]
            code, said = step(3 - owner)
            assert code == 0 and "nothing to do" in said
            code, said = step(owner)
            assert code == 1 and "It lacks the records" in said
        finally:
            nodes.end()
