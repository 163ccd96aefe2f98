"""Measures how exactly quotas hold: four clients produce and consume at 1, 10 and 100 MB/s on a node of their own.

usage: scripts/drill quotas [RATE_MB...]      VLTAVA names the binary, SECONDS the length of each measurement (30)

Prints the bytes a second beside the quota, and fails if they differ by more than 5 %. The bytes come from the node's
Prometheus endpoint, from two seconds after the start of the clients.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.request

from support.node import Node, binary, free_ports

SECONDS = float(os.environ.get("SECONDS", "30"))
CLIENTS, RECORD = 4, 10_000


def tool(*arguments: str) -> None:
    subprocess.run([binary(), *arguments], check=True, stdout=subprocess.DEVNULL)


class Scraped(Node):
    def __init__(self) -> None:
        self.folder, [self.scraped] = tempfile.TemporaryDirectory(), free_ports(1)
        super().__init__(
            f"{self.folder.name}/data",
            f"metrics.prometheus.listener=127.0.0.1:{self.scraped}",
            "log.retention.check.interval.ms=5000",
        )

    def count(self, name: str, topic: str) -> float:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.scraped}/metrics") as answer:
            text = answer.read().decode()
        found = re.search(rf'^{name}{{topic="{topic}"}} (\S+)$', text, re.M)
        return float(found.group(1)) if found else 0.0


def measure(node: Scraped, counter: str, topic: str, clients: list[list[str]]) -> float:
    """Bytes a second, from two seconds after the start."""
    running = [
        subprocess.Popen([binary(), *one], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) for one in clients
    ]
    time.sleep(2)
    began, before = time.time(), node.count(counter, topic)
    time.sleep(SECONDS)
    passed = (node.count(counter, topic) - before) / (time.time() - began)
    for one in running:
        one.kill()
        one.wait()
    return passed


def producer(node: Scraped, topic: str, records: int) -> list[str]:
    options = f"--topic {topic} --num-records {records} --record-size {RECORD} --throughput -1"
    return ["producer-perf-test", *options.split(), "--command-property", f"bootstrap.servers={node.address}"]


def clients_of(node: Scraped, kind: str, topic: str, mb: float) -> list[list[str]]:
    records = int(mb * 1e6 / RECORD * (SECONDS + 30))
    if kind == "produce":
        batch = "batch.size=100000" if mb > 1 else "batch.size=20000"
        return [[*producer(node, topic, records), batch] for _ in range(CLIENTS)]
    options = f"--bootstrap-server {node.address} --topic {topic} --num-records {records} --timeout 60000"
    return [["consumer-perf-test", *options.split(), "--group", f"{topic}-{number}"] for number in range(CLIENTS)]


def main() -> None:
    rates = [float(rate) for rate in sys.argv[1:]] or [1, 10, 100]
    node, failed = Scraped().start(), False
    server = ["--bootstrap-server", node.address]
    try:
        for mb in rates:
            topic, limit = f"quota-{mb:g}", int(mb * 1e6)
            create = f"--create --topic {topic} --partitions 4"
            create += " --config retention.bytes=2000000000 --config segment.bytes=200000000"
            tool("topics", *server, *create.split())
            # The records for the consumers are written before any quota is set.
            tool(*producer(node, topic, int(mb * 1e6 / RECORD * (SECONDS / CLIENTS + 5))))
            for kind, key, counter in [
                ("produce", "producer_byte_rate", "kafka_server_brokertopicmetrics_bytesin_total"),
                ("consume", "consumer_byte_rate", "kafka_server_brokertopicmetrics_bytesout_total"),
            ]:
                entity = ["--entity-type", "users", "--entity-name", "ANONYMOUS"]
                tool("configs", *server, "--alter", *entity, "--add-config", f"{key}={limit}")
                passed = measure(node, counter, topic, clients_of(node, kind, topic, mb))
                tool("configs", *server, "--alter", *entity, "--delete-config", key)
                off = passed / limit - 1
                failed |= abs(off) > 0.05
                print(f"{kind} {mb:g} MB/s: {passed / 1e6:.3f} MB/s, {off:+.1%}", flush=True)
    finally:
        node.stop()
    sys.exit(failed)


if __name__ == "__main__":
    main()
