"""Measures how long a scrape of a node with many partitions takes, and how long the node computes for it.

usage: scripts/drill scrapes [PARTITIONS]     VLTAVA names the binary; PARTITIONS is 10000 without an argument

Scrapes a node of its own twenty times, first with partitions that nobody has written to, then with records in all of
them. Prints the median and the longest time, the CPU time of the node, and the size.
"""

import re
import socket
import statistics
import subprocess
import sys
import tempfile
import time

from support.node import Node, binary, free_ports

SCRAPES = 20
# Partitions of a topic.
TOPIC = 100


def tool(*arguments: str) -> None:
    subprocess.run([binary(), *arguments], check=True, stdout=subprocess.DEVNULL)


class Scraped(Node):
    def __init__(self) -> None:
        self.folder, [self.scraped] = tempfile.TemporaryDirectory(), free_ports(1)
        super().__init__(f"{self.folder.name}/data", f"metrics.prometheus.listener=127.0.0.1:{self.scraped}")

    def scrape(self) -> bytes:
        """The whole response. Python's own client would take longer than the node."""
        parts = []
        with socket.create_connection(("127.0.0.1", self.scraped)) as connection:
            # Version 1.0 has the text in one piece.
            connection.sendall(b"GET /metrics HTTP/1.0\r\nHost: node\r\n\r\n")
            while part := connection.recv(1 << 20):
                parts.append(part)
        return b"".join(parts)


def measure(node: Scraped, what: str) -> None:
    text = node.scrape()
    times, before = [], node.cpu_seconds()
    for _ in range(SCRAPES):
        began = time.perf_counter()
        text = node.scrape()
        times.append((time.perf_counter() - began) * 1e3)
    cpu_ms = (node.cpu_seconds() - before) * 1e3 / SCRAPES
    series = len(re.findall(rb"^[a-z]", text.split(b"\r\n\r\n", 1)[1], re.M))
    median, longest = statistics.median(times), max(times)
    print(
        f"{what}: {median:.0f} ms, at most {longest:.0f}; CPU {cpu_ms:.0f} ms; "
        f"{series} series, {len(text) / 1e6:.1f} MB",
        flush=True,
    )


def main() -> None:
    partitions = int(sys.argv[1]) if len(sys.argv) > 1 else 10_000
    topics = [f"scraped-{number}" for number in range(max(partitions // TOPIC, 1))]
    node = Scraped().start()
    try:
        server = f"--bootstrap-server {node.address}"
        for topic in topics:
            tool("topics", *server.split(), *f"--create --topic {topic} --partitions {TOPIC}".split())
        measure(node, f"{len(topics) * TOPIC} new partitions")
        for topic in topics:
            # A batch for each record, each to a random partition: with ten for each partition, hardly any stays empty.
            options = f"--topic {topic} --num-records {10 * TOPIC} --record-size 10 --throughput -1"
            tool("producer-perf-test", *options.split(), *server.split(), "--command-property", "batch.size=1")
        measure(node, f"{len(topics) * TOPIC} partitions with records")
    finally:
        node.stop()


if __name__ == "__main__":
    main()
