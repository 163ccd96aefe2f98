"""Three nodes write the table of a transactional topic, while its writers are killed and paused."""

import json
import os
import signal
import threading
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Self
from unittest import mock

from confluent_kafka import KafkaException, Producer

from support.lake import Proxy, Readers, in_order, status
from support.masked_site import PERSON, person
from support.node import until
from support.nodes import Nodes, combined
from support.web import Web, tool

TOPIC = "people"
SETTINGS = {
    "iceberg.commit.interval.ms": 200,
    "iceberg.snapshot.retention.ms": 2000,
    "broker.session.timeout.ms": 3000,
    "broker.heartbeat.interval.ms": 300,
    "transaction.state.log.num.partitions": 3,
    "min.insync.replicas": 2,
}


class Loaded(Nodes, ExitStack):
    """A cluster whose topic two producers fill while it is entered. They abort each third transaction."""

    def __init__(self, directory: Path, settings: Mapping[str, Any]) -> None:
        ExitStack.__init__(self)
        Nodes.__init__(self, directory, combined(3), {**SETTINGS, **settings})
        self.web = Web(self.open_http("schema.registry.listener")[1])
        #: The partition, the offset and the name of each committed record.
        self.committed: list[tuple[int, int, str]] = []
        self.is_over = threading.Event()

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            threads = stack.enter_context(ThreadPoolExecutor())
            stack.callback(self.end)
            stack.callback(self.is_over.set)
            self.format().start()
            options = f"--topic {TOPIC} --partitions 3 --replication-factor 3 --config iceberg.mode=schema".split()
            until("it is created", lambda: tool("topics", "-b", self.address, "--create", *options).returncode == 0)
            asked = ("POST", f"/subjects/{TOPIC}-value/versions", {"schema": json.dumps(PERSON)})
            until("the schema is registered", lambda: self.web.call(*asked).status == 200)
            self.producers = [threads.submit(self.produce, name) for name in ("ann", "bob")]
            self.push(stack.pop_all())
        return self

    def produce(self, name: str) -> None:
        settings = {"transactional.id": name, "transaction.timeout.ms": 120_000, "reconnect.backoff.max.ms": 500}
        # Otherwise it waits a minute for a paused broker.
        settings |= {"socket.timeout.ms": 3000, "socket.connection.setup.timeout.ms": 2000, "metadata.max.age.ms": 1000}
        settings |= {"topic.metadata.refresh.interval.ms": 500}
        producer = Producer({"bootstrap.servers": self.address, "log_level": 2, **settings})
        producer.init_transactions(120)
        sent: list[Any] = []
        number = 0
        while not self.is_over.wait(0.05):
            sent.clear()
            producer.begin_transaction()
            for _ in range(10):
                number += 1
                record = (person(1, number, more=name), f"person {number}{name}", number % 3)
                producer.produce(TOPIC, *record, on_delivery=lambda _, message: sent.append(message))
            assert producer.flush(120) == 0
            try:
                if number % 3:
                    producer.commit_transaction(120)
                    self.committed += [(one.partition(), one.offset(), one.key().decode()) for one in sent]
                    continue
            except KafkaException as failure:
                if not failure.args[0].txn_requires_abort():
                    raise
            producer.abort_transaction(120)

    def until_more_rows(self, without: int = 0) -> int:
        """Waits until the table has a record that is not committed yet, and gives its writer."""
        address = ",".join(node.address for node in self.brokers if node.id != without)
        count = len(self.committed)
        deadline = time.monotonic() + 180
        while True:
            table = status(address, TOPIC)
            if ((table.get("writer") or {}).get("rows") or 0) > count and table["broker"] not in (without, None):
                return int(table["broker"])
            assert time.monotonic() < deadline and not any(it.done() and not it.result() for it in self.producers), (
                table
            )
            time.sleep(0.2)

    def disturb(self, kills: bool) -> None:
        """Kills or pauses the writer's node until another has written."""
        until("all are in sync", lambda: " 0 under-replicated" in tool("cluster", "status", "-b", self.address).stdout)
        node = self.servers[self.until_more_rows()]
        node.kill() if kills else node.process.send_signal(signal.SIGSTOP)
        self.until_more_rows(without=node.id)
        node.start(node.port) if kills else node.process.send_signal(signal.SIGCONT)

    def finish(self) -> list[tuple[int, int, str]]:
        """Ends the producers, and gives their committed records. Readers then have time for a snapshot."""
        options = ["--alter", "--broker-defaults", "--add-config", "iceberg.snapshot.retention.ms=3600000"]
        until("it is set", lambda: tool("configs", "-b", self.address, *options).returncode == 0)
        self.is_over.set()
        for producer in self.producers:
            producer.result()
        return sorted(self.committed)


def check_rows(readers: Readers, committed: list[tuple[int, int, str]]) -> None:
    by_pyiceberg = readers.until_rows(TOPIC, len(committed))
    assert [(row["_kafka"]["partition"], row["_kafka"]["offset"], row["name"]) for row in by_pyiceberg] == committed
    assert in_order(readers.sql(f"FROM lake.kafka.{TOPIC}")) == by_pyiceberg


def run(directory: Path, s3: Mapping[str, str], catalog: str, rounds: int) -> str:
    """`s3` has the variables of a store with the bucket `bucket`. Without a `catalog` the cluster is its own."""
    with Proxy(s3["AWS_ENDPOINT_URL"]) as store, Proxy(catalog) as remote:
        store.lost = remote.lost = 0.1
        settings = {"iceberg.location": "s3://bucket/lake", "iceberg.catalog.uri": catalog and remote.url}
        with mock.patch.dict(os.environ, s3, AWS_ENDPOINT_URL=store.url), Loaded(directory, settings) as cluster:
            for number in range(rounds):
                cluster.disturb(kills=number % 2 == 0)
            committed = cluster.finish()
            store.lost = remote.lost = 0
            readers = Readers(catalog or f"{cluster.web.url}/iceberg", s3)
            check_rows(readers, committed)
            assert store.losses and not any("panicked" in node.log() for node in cluster.brokers)
            commits = readers.table(TOPIC).metadata.last_sequence_number
    return (
        f"{len(committed)} rows, {commits} commits; the store lost {store.losses} answers, the catalog {remote.losses}"
    )
