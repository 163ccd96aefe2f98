"""Measures requests to the store, money and latency of diskless topics on three nodes, under a steady load."""

import argparse
import os
import struct
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any, Self

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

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
    parser.add_argument("--seconds", type=float, default=20, help="of each measurement")
    parser.add_argument("--latency-ms", type=float, default=100, help="of each request to the store")
    parser.add_argument("--megabytes-per-second", type=float, default=10, help="of all brokers together")
    args = parser.parse_args()
    with new_store() as store, tempfile.TemporaryDirectory() as directory:
        store.faults(delay=args.latency_ms / 1000)
        with closing(Trio(Path(directory), store.properties())) as nodes:
            nodes.start()
            measure(nodes, store, args.seconds, args.megabytes_per_second * 1e6)


if __name__ == "__main__":
    main()
