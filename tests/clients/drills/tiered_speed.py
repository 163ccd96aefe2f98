"""Measures tiered storage on one node, with the tests' S3 server as its store.

* Producing to a tiered topic, beside an ordinary one, in turns.
* Old records a second, beside a plain client that downloads the same objects.
* The latency of a live tail, with and without a consumer of old records beside it, in turns.

The store, the node and the clients share this machine, so its cores limit all figures. The old records are more than
the node's cache holds: each pass downloads them again.
"""

import argparse
import hashlib
import hmac
import http.client
import multiprocessing
import statistics
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from confluent_kafka import TopicPartition

from support.node import binary
from support.s3_server import S3Server
from support.tiered_cluster import EARLIEST_LOCAL, LATEST, Brokers, Cluster, Topic

RECORD_BYTES, CHUNK_BYTES, SEGMENT_BYTES = 10_000, 4 << 20, 64 << 20
# The plain client has as many requests under way as the node has when it reads ahead.
REQUESTS, ROUNDS = 8, 3
ORDINARY = {"segment.bytes": SEGMENT_BYTES}
COPIED = ORDINARY | {"remote.storage.enable": "true", "local.retention.ms": 1000}


def tool(topic: Topic, name: str, records: int, *options: str) -> str:
    command = [binary(), name, "--bootstrap-server", topic.brokers.address, "--topic", topic.name]
    command += ["--num-records", str(records), *options]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def produce(topic: Topic, records: int) -> float:
    """MB a second."""
    began = time.monotonic()
    options = ["--record-size", str(RECORD_BYTES), "--throughput", "-1", "--command-property", "batch.size=500000"]
    tool(topic, "producer-perf-test", records, *options)
    assert topic.offset(LATEST) == records
    return records * RECORD_BYTES / 1e6 / (time.monotonic() - began)


def consume(topic: Topic, records: int) -> float:
    """MB a second, without the time for joining the group."""
    names, figures = tool(topic, "consumer-perf-test", records, "--timeout", "60000").splitlines()[-2:]
    row = dict(zip(names.split(", "), figures.split(", ")))
    assert int(row["data.consumed.in.nMsg"]) >= records, row
    return records * RECORD_BYTES / 1e3 / int(row["fetch.time.ms"])


def signed(host: str, path: str) -> dict[str, str]:
    """The headers of a GET, by signature version 4."""
    when, empty = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256().hexdigest()
    headers = {"host": host, "x-amz-content-sha256": empty, "x-amz-date": when}
    lines, names = "".join(f"{name}:{value}\n" for name, value in headers.items()), ";".join(headers)
    request = hashlib.sha256(f"GET\n{path}\n\n{lines}\n{names}\n{empty}".encode()).hexdigest()
    scope, key = f"{when[:8]}/{S3Server.region}/s3/aws4_request", f"AWS4{S3Server.secret}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{when}\n{scope}\n{request}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    proof = f"AWS4-HMAC-SHA256 Credential={S3Server.key_id}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return headers | {"Authorization": proof}


def download(url: str, sizes: dict[str, int]) -> float:
    """MB a second of a plain client."""
    host, local = url.removeprefix("http://"), threading.local()

    def get(key: str, first: int) -> int:
        if not hasattr(local, "connection"):
            local.connection = http.client.HTTPConnection(host)
        path = f"/{S3Server.bucket}/{key}"
        wanted = {"Range": f"bytes={first}-{first + CHUNK_BYTES - 1}"}
        local.connection.request("GET", path, headers=signed(host, path) | wanted)
        return len(local.connection.getresponse().read())

    began = time.monotonic()
    with ThreadPoolExecutor(REQUESTS) as pool:
        chunks = [pool.submit(get, key, at) for key, size in sizes.items() for at in range(0, size, CHUNK_BYTES)]
        assert sum(chunk.result() for chunk in chunks) == sum(sizes.values())
    return sum(sizes.values()) / 1e6 / (time.monotonic() - began)


def tail(ports: dict[int, int], name: str, seconds: float) -> list[float]:
    """The times in ms from producing a record to consuming it, of one record after the other."""
    brokers, took = Brokers(ports), []
    producer = brokers.producer()
    with closing(brokers.consumer(fetch_wait_max_ms=500, enable_partition_eof=False)) as consumer:
        consumer.assign([TopicPartition(name, 0, Topic(brokers, name).offset(LATEST))])
        end = None
        while end is None or time.monotonic() < end:
            began = time.perf_counter()
            producer.produce(name, bytes(100), partition=0)
            message = consumer.poll(30)
            assert message is not None and not message.error()
            took.append((time.perf_counter() - began) * 1000)
            end = end or time.monotonic() + seconds
            producer.poll(0)
            time.sleep(0.002)
    # The first record waits for the connections.
    return took[1:]


def report(what: str, one: tuple[str, float], other: tuple[str, float]) -> None:
    print(f"{what}: {one[0]} {one[1]:.2f}, {other[0]} {other[1]:.2f}: {one[1] / other[1]:.0%}", flush=True)


def compare_producers(nodes: Cluster, records: int) -> Topic:
    """Gives a tiered topic whose records are in the store alone."""
    ordinary, tiered, topic = [], [], None
    for _ in range(ROUNDS):
        plain = nodes.create([1], settings=ORDINARY)
        ordinary.append(produce(plain, records))
        done = [one.name for one in (plain, topic) if one]
        nodes.ask("DeleteTopics", 5, {"topic_names": done, "timeout_ms": 30_000})
        topic = nodes.create([1], settings=COPIED)
        tiered.append(produce(topic, records))
        topic.until_offset(EARLIEST_LOCAL, records, seconds=600)
    assert topic
    report("producing, MB/s", ("tiered", statistics.median(tiered)), ("ordinary", statistics.median(ordinary)))
    return topic


def measure(nodes: Cluster, store: S3Server, apart: ProcessPoolExecutor, options: argparse.Namespace) -> None:
    records = options.megabytes * 1_000_000 // RECORD_BYTES
    old = compare_producers(nodes, records)
    sizes = {key: len(body) for key, body in list(store.objects.items()) if old.name in key and key.endswith(".log")}
    rates = [(consume(old, records), apart.submit(download, store.url, sizes).result()) for _ in range(ROUNDS)]
    consumer, plain = map(statistics.median, zip(*rates))
    report("old records, MB/s", ("consumer", consumer), ("plain client", plain))
    live, alone, beside = nodes.create([1], settings=COPIED), [], []
    for _ in range(ROUNDS):
        alone += apart.submit(tail, nodes.ports, live.name, options.seconds / ROUNDS).result()
        running = apart.submit(tail, nodes.ports, live.name, options.seconds / ROUNDS)
        while not running.done():
            consume(old, records)
        beside += running.result()
    for name, at in (("median", 49), ("p99", 98)):
        loaded, idle = (statistics.quantiles(took, n=100)[at] for took in (beside, alone))
        report(f"live tail, {name} in ms", ("beside old records", loaded), ("alone", idle))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=600, help="the size of a topic; more than 200")
    parser.add_argument("--seconds", type=float, default=30, help="the time of each measurement of the tail")
    parser.add_argument("--latency-ms", type=float, default=100, help="the time that the store takes for a request")
    options = parser.parse_args()
    # The measuring clients have a process of their own: in this one they would wait for the store's threads.
    apart = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))
    with apart, S3Server() as store, tempfile.TemporaryDirectory() as directory:
        store.faults(delay=options.latency_ms / 1000)
        settings = store.properties(CHUNK_BYTES) | {"rsm.config.fetch.chunk.cache.size": str(96 << 20)}
        nodes = Cluster(Path(directory), 1, settings)
        try:
            nodes.start()
            measure(nodes, store, apart, options)
        finally:
            nodes.end()


if __name__ == "__main__":
    main()
