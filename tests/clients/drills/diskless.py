"""Diskless topics on three nodes, with a store on this machine. `scripts/diskless` runs it.

drill: a transactional job copies one diskless topic into another while each node is killed in turn.
measure: requests to the store, money and latency under a steady load.
"""

import argparse
import os
import struct
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any, Self

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

from support.node import VLTAVA, until
from support.nodes import Nodes, combined
from support.store_server import StoreServer
from support.stores import new_store
from support.tiered_cluster import EAGER, Brokers, Topic, replicated

REPLICAS = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
# The partitions of a measurement. With idempotence, librdkafka has about one batch of a partition on the way.
WIDTH = 12
DISKLESS = {"diskless.enable": "true", "min.insync.replicas": 2}
# The list prices of S3 Standard in dollars: a write or a list, a read, and a GB for a month.
WRITE, READ, GB_MONTH = 0.005 / 1000, 0.0004 / 1000, 0.023


class Trio(Nodes, Brokers):
    """Three nodes that are brokers and controllers."""

    def __init__(self, directory: Path, settings: dict[str, Any]) -> None:
        quick = {"broker.heartbeat.interval.ms": 500, "broker.session.timeout.ms": 3000}
        super().__init__(directory, combined(3), EAGER | replicated(3) | quick | settings)
        self.format()

    def start(self, program: str = VLTAVA) -> Self:
        super().start(program)
        for node in self.ports:
            self.until_whole(node)
        return self

    def until_whole(self, node: int) -> None:
        """Waits until `node` knows all brokers, and all replicas are in sync."""

        def is_whole() -> bool:
            try:
                known = self.ask("Metadata", 9, {"topics": None}, node)
            except OSError:
                return False
            partitions = [partition for topic in known["topics"] for partition in topic["partitions"]]
            return len(known["brokers"]) == 3 and all(len(one["isr_nodes"]) == 3 for one in partitions)

        until(f"node {node} sees a whole cluster", is_whole)

    def client(self, settings: dict[str, Any]) -> dict[str, Any]:
        return {"bootstrap.servers": self.address, "log_level": 0, "reconnect.backoff.max.ms": 500, **settings}

    def close(self) -> None:
        for server in self.servers.values():
            server.end()


def feed(nodes: Trio, source: Topic, stop: threading.Event) -> int:
    """Writes numbers to the partitions in turn, and gives their count."""
    producer, count = Producer(nodes.client({"enable.idempotence": True, "linger.ms": 50})), 0
    errors: list[KafkaError | None] = []
    while not stop.wait(0.005):
        producer.produce(source.name, b"%d" % count, partition=count % 3, on_delivery=lambda e, _: errors.append(e))
        producer.poll(0)
        count += 1
    assert producer.flush(30) == 0 and not any(errors), [error for error in errors if error][:3]
    return count


def copy(nodes: Trio, source: Topic, sink: Topic, stop: threading.Event) -> Counter[str]:
    """The job. After any error it begins again at its committed offsets. It aborts each seventh transaction."""
    counts = Counter[str]()
    while not stop.is_set():
        producer = Producer(nodes.client({"transactional.id": "job", "transaction.timeout.ms": 20_000}))
        reading = {"group.id": "job", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        with closing(Consumer(nodes.client(reading))) as consumer:
            try:
                producer.init_transactions(15)
                consumer.assign([TopicPartition(source.name, partition) for partition in range(3)])
                while not stop.is_set() and transact(consumer, producer, sink, counts):
                    pass
            except KafkaException:
                counts["failed"] += 1
    return counts


def send_offsets(producer: Any, offsets: list[TopicPartition], group: Any) -> None:
    """After the death of a broker, librdkafka may wait for ever in this call, in spite of its time limit."""
    outcome: list[KafkaException | None] = []

    def send() -> None:
        try:
            outcome.append(producer.send_offsets_to_transaction(offsets, group, 10))
        except KafkaException as error:
            outcome.append(error)

    sending = threading.Thread(target=send, daemon=True)
    sending.start()
    sending.join(12)
    if error := outcome[0] if outcome else KafkaException(KafkaError(KafkaError._TIMED_OUT)):
        raise error


def transact(consumer: Any, producer: Any, sink: Topic, counts: Counter[str]) -> bool:
    """Copies some records. False if the transaction was aborted."""
    messages = [message for message in consumer.consume(2_000, 0.2) if not message.error()]
    if not messages:
        return True
    producer.begin_transaction()
    for message in messages:
        producer.produce(sink.name, message.value(), partition=message.partition())
    ends = {message.partition(): message.offset() + 1 for message in messages}
    offsets = [TopicPartition(messages[0].topic(), partition, end) for partition, end in ends.items()]
    send_offsets(producer, offsets, consumer.consumer_group_metadata())
    if counts.total() % 7 == 6:
        producer.flush(15)
        producer.abort_transaction(15)
        counts["aborted"] += 1
        return False
    producer.commit_transaction(15)
    counts["committed"] += 1
    return True


def drill(nodes: Trio, store: StoreServer) -> None:
    source = nodes.create(*REPLICAS, settings=DISKLESS)
    tiered = {"remote.storage.enable": "true", "segment.ms": 3000, "local.retention.ms": 3000}
    sink = nodes.create(*REPLICAS, settings=DISKLESS | tiered)
    fed, copied = threading.Event(), threading.Event()

    def read(topic: Topic) -> list[list[int]]:
        return [[int(value) for value in topic.at(partition).read()] for partition in range(3)]

    with ThreadPoolExecutor() as pool:
        try:
            feeding, job = pool.submit(feed, nodes, source, fed), pool.submit(copy, nodes, source, sink, copied)
            until("the job runs", lambda: all(read(sink)))
            for node, server in nodes.servers.items():
                server.kill()
                print(f"node {node} is killed", flush=True)
                time.sleep(5)
                server.start()
                nodes.until_whole(node)
                time.sleep(3)
            fed.set()
            count = feeding.result()
            wanted = [list(range(partition, count, 3)) for partition in range(3)]
            until("the job is done", lambda: job.done() or sum(map(len, read(sink))) >= count, 40)
        finally:
            fed.set()
            copied.set()
    assert read(source) == wanted, "the source has lost, repeated or reordered records"
    assert read(sink) == wanted, "the sink has lost, repeated or reordered records"
    written = {key for method, key in store.requests if method == "PUT" and is_shared(key)}
    print(f"{count} records are there exactly once and in order. Transactions: {dict(job.result())}")
    print(f"{len(written)} shared objects were written, {sum(map(is_shared, list(store.objects)))} are left")


def is_shared(key: str) -> bool:
    return key.startswith("diskless/") and "/reports/" not in key


def load(nodes: Trio, topic: Topic, seconds: float, rate: float) -> tuple[int, list[float], list[float]]:
    """Writes `rate` bytes a second beside a consumer. Gives the bytes, and the times to each answer and arrival."""
    filler, count = os.urandom(10_000 - 8), int(seconds * rate / 10_000)
    answered: list[float] = []
    large = {"linger.ms": 100, "batch.size": 1_000_000, "message.max.bytes": 1_040_000}
    producer = Producer(nodes.client({"enable.idempotence": True, **large}))

    def age(message: Any) -> float:
        return time.monotonic() - float(struct.unpack_from("d", message.value())[0])

    def note(error: KafkaError | None, message: Any) -> None:
        assert not error, error
        answered.append(age(message))

    def consume() -> list[float]:
        arrived, end = list[float](), time.monotonic() + seconds + 20
        with closing(Consumer(nodes.client({"group.id": "none", "enable.auto.commit": False}))) as consumer:
            consumer.assign([TopicPartition(topic.name, partition, OFFSET_BEGINNING) for partition in range(WIDTH)])
            while len(arrived) < count and time.monotonic() < end:
                if (message := consumer.poll(0.1)) is not None and not message.error():
                    arrived.append(age(message))
        return arrived

    with ThreadPoolExecutor() as pool:
        consuming, begun = pool.submit(consume), time.monotonic()
        for number in range(count):
            while (rest := begun + seconds * number / count - time.monotonic()) > 0:
                producer.poll(0)
                time.sleep(min(rest, 0.002))
            stamped = struct.pack("d", time.monotonic()) + filler
            producer.produce(topic.name, stamped, partition=number % WIDTH, on_delivery=note)
            producer.poll(0)
        assert producer.flush(20) == 0 and len(consuming.result()) == count, "the machine cannot carry this load"
    # The first records wait for connections and a producer id.
    return count * 10_000, answered[count // 5 :], consuming.result()[count // 5 :]


def percentiles(times: list[float]) -> str:
    ordered = sorted(times)
    return "; ".join(f"{ordered[int(len(ordered) * share)] * 1000:.0f}" for share in (0.5, 0.99))


def measure(nodes: Trio, store: StoreServer, seconds: float, rate: float) -> None:
    print(f"{rate / 1e6:g} MB/s for {seconds:g} s, linger.ms=100; the store takes {store.delay * 1000:g} ms")
    for kind, settings in ("ordinary", {"min.insync.replicas": 2}), ("diskless", DISKLESS):
        topic = nodes.create(*REPLICAS * (WIDTH // 3), settings=settings)
        store.requests.clear()
        size, answered, arrived = load(nodes, topic, seconds, rate)
        print(f"{kind}: p50; p99 in ms: produce {percentiles(answered)}, end to end {percentiles(arrived)}")
    methods = Counter(method for method, _ in store.requests)
    writes, reads = methods["PUT"] + methods["POST"], methods["GET"]
    print(f"requests a second and broker: {writes / seconds / 3:.2f} writes, {reads / seconds / 3:.2f} reads")
    money = (writes * WRITE + reads * READ) / (size / 1e9)
    print(f"dollars a GB at S3 Standard's list prices: {money:.5f} for requests, and {GB_MONTH} for each month")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mode", choices=["drill", "measure"])
    parser.add_argument("--seconds", type=float, default=20, help="of each measurement")
    parser.add_argument("--latency-ms", type=float, default=100, help="of each request to the store")
    parser.add_argument("--megabytes-per-second", type=float, default=10, help="of all brokers together")
    args = parser.parse_args()
    with new_store() as store, tempfile.TemporaryDirectory() as directory:
        store.faults(delay=args.latency_ms / 1000)
        sweeping = {"diskless.sweep.interval.ms": 1000} if args.mode == "drill" else {}
        with closing(Trio(Path(directory), store.properties() | sweeping)) as nodes:
            nodes.start()
            if args.mode == "drill":
                drill(nodes, store)
            else:
                measure(nodes, store, args.seconds, args.megabytes_per_second * 1e6)


if __name__ == "__main__":
    main()
