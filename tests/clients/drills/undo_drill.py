"""A large topic with transactions is deleted under load, a node restarts, and one command brings it back."""

import argparse
import json
import os
import tempfile
import threading
import time
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaError, Producer, TopicPartition

from support.node import until
from support.tiered_cluster import EARLIEST, Brokers, Cluster, Topic, values
from support.web import tool

SETTINGS = {
    "undo.window.ms": 3_600_000,
    "remote.log.storage.system.enable": "false",
    "auto.create.topics.enable": "false",
    "replica.fetch.wait.max.ms": 500,
}
RECORD_BYTES, TRANSACTION_RECORDS = 50_000, 60
REPLICAS = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]


@contextmanager
def running(folder: Path, count: int, **more: Any) -> Iterator[Cluster]:
    nodes = Cluster(folder, count, SETTINGS | more)
    try:
        nodes.start()
        yield nodes
        assert not any("panicked" in nodes.log(node) for node in nodes.servers)
    finally:
        nodes.end()


def undo(nodes: Brokers, *arguments: str, code: int = 0) -> str:
    result = tool("undo", "-b", nodes.address, *arguments)
    assert result.returncode == code, result.stdout + result.stderr
    return result.stdout + result.stderr


def run(nodes: Brokers, *arguments: str) -> str:
    result = tool(*arguments, "--bootstrap-server", nodes.address)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def act(nodes: Cluster, *words: str) -> str:
    """The id of the newest act with these words."""

    def found() -> list[dict[str, str]]:
        return [one for one in json.loads(undo(nodes, "--json"))["acts"] if all(it in one["what"] for it in words)]

    until(f"the list has {words}", found)
    return found()[-1]["id"]


def delete(topic: Topic) -> None:
    run(topic.brokers, "topics", "--delete", "--topic", topic.name)
    until("the topic is gone", lambda: not topic.state())


def committed(topic: Topic, group: str, partitions: int = 1) -> list[int]:
    with closing(topic.brokers.consumer(group_id=group)) as consumer:
        places = [TopicPartition(topic.name, partition) for partition in range(partitions)]
        return [one.offset for one in consumer.committed(places, 60)]


def commit(topic: Topic, group: str, *offsets: int) -> None:
    with closing(topic.brokers.consumer(group_id=group)) as consumer:
        places = [TopicPartition(topic.name, partition, offset) for partition, offset in enumerate(offsets)]
        consumer.commit(offsets=places, asynchronous=False)


def fill(topic: Topic, total_bytes: int) -> Producer:
    """Writes transactions, of which every third is aborted. The last one stays open."""
    settings = {"transactional.id": "filler", "batch.num.messages": 100, "transaction.timeout.ms": 900_000}
    producer, payload = topic.brokers.producer(**settings), os.urandom(RECORD_BYTES)
    producer.init_transactions(60)
    count = max(total_bytes // RECORD_BYTES // TRANSACTION_RECORDS, 4)
    for number in range(count + 1):
        producer.begin_transaction()
        for record in range(TRANSACTION_RECORDS):
            producer.produce(topic.name, payload, f"{number} {record}", record % len(REPLICAS))
        assert producer.flush(120) == 0
        if number < count:
            (producer.abort_transaction if number % 3 == 1 else producer.commit_transaction)(120)
    return producer


def digest(topic: Topic) -> list[tuple[int, int, bytes, int]]:
    """The partition, the offset, the key and the checksum of each committed record."""
    found, ends = [], set[int]()
    with closing(topic.brokers.consumer()) as consumer:
        consumer.assign([TopicPartition(topic.name, partition, EARLIEST) for partition in range(len(REPLICAS))])
        while len(ends) < len(REPLICAS):
            message = consumer.poll(120)
            assert message is not None
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                ends.add(message.partition())
            else:
                found.append((message.partition(), message.offset(), message.key(), zlib.crc32(message.value())))
    return sorted(found)


def load(topic: Topic, is_over: threading.Event) -> int:
    producer, count = topic.brokers.producer(), 0
    while not is_over.wait(0.02):
        topic.send(producer, range(count, count + 10), has_times=False)
        count += 10
    return count


def drill(folder: Path, total_bytes: int) -> str:
    """Returns a line for the report."""
    with running(folder, 3) as nodes, ThreadPoolExecutor(1) as pool:
        settings = {"min.insync.replicas": 2, "retention.ms": -1}
        topic, other = nodes.create(*REPLICAS, settings=settings), nodes.create([1, 2, 3], settings=settings)
        producer = fill(topic, total_bytes)
        topic.delete_records(7)
        before, is_over = digest(topic), threading.Event()
        commit(topic, "billing", 11, 22, 33)
        written = pool.submit(load, other, is_over)
        try:
            assert tool("topics", "-b", nodes.address, "--delete", "--topic", topic.name).returncode == 0
            until("the offsets are gone", lambda: not topic.state() and "deleted with their topic" in logs(nodes))
            nodes.servers[2].stop()
            nodes.servers[2].start()
            nodes.until_up(2)
            [line] = [line for line in undo(nodes).splitlines() if f"{topic.name}: deleted" in line]
            began = time.monotonic()
            undo(nodes, line.split()[0], "--execute")
            taken = time.monotonic() - began
        finally:
            is_over.set()
        assert committed(topic, "billing", 3) == [11, 22, 33]
        assert digest(topic) == before
        until("all replicas are in sync", lambda: all(len(topic.at(at).state()["isr_nodes"]) == 3 for at in range(3)))
        # The transaction that was open holds no reader back.
        producer.abort_transaction(60)
        topic.produce(0, 1)
        assert len(digest(topic)) == len(before) + 1
        assert other.read() == values(0, written.result())
        return f"{len(before)} committed records of {total_bytes} bytes are readable again after {taken:.1f} s"


def logs(nodes: Cluster) -> str:
    return "".join(nodes.log(node) for node in nodes.servers)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gigabytes", type=float, default=5, help="the size of the topic")
    with tempfile.TemporaryDirectory() as folder:
        print(drill(Path(folder), int(parser.parse_args().gigabytes * 1e9)))


if __name__ == "__main__":
    main()
