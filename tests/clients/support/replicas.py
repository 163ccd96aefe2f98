"""Writes to the replicas of one partition, and looks at what each has stored."""

from confluent_kafka import Producer

from support.node import stored_records, until
from support.tiered_cluster import Cluster, Topic
from support.web import tool

COMPACTED = {"cleanup.policy": "compact"}
# Compacts after each write, and keeps tombstones for a moment only.
HASTY = COMPACTED | {"segment.ms": 1, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 100}


def put(topic: Topic, producer: Producer, key: str, text: str | None) -> None:
    producer.produce(topic.name, text, key, topic.partition)
    assert producer.flush(60) == 0


def transact(topic: Topic, producer: Producer, text: str, commits: bool) -> None:
    producer.begin_transaction()
    put(topic, producer, text, text)
    (producer.commit_transaction if commits else producer.abort_transaction)(60)


def transactional(nodes: Cluster) -> Producer:
    producer = nodes.producer(transactional_id="writer")
    producer.init_transactions(60)
    return producer


def stored(nodes: Cluster, topic: Topic, broker: int) -> bytes:
    return stored_records(*nodes.log_dirs(broker), pattern=f"{topic.name}-{topic.partition}/*")


def restart(nodes: Cluster, topic: Topic, broker: int) -> None:
    nodes.servers[broker].start()
    nodes.until_up(broker)
    until("all replicas are in sync", lambda: len(topic.state()["isr_nodes"]) == len(topic.state()["replica_nodes"]))


def status(nodes: Cluster) -> str:
    return tool("cluster", "status", "-b", nodes.address).stdout


def compare(nodes: Cluster, topic: Topic) -> tuple[int, str]:
    done = tool("replica-verification", "--broker-list", nodes.address, "--topics-include", topic.name, "--compare")
    return done.returncode, done.stdout + done.stderr
