"""Three nodes with wrapped master keys and the real Vault, while librdkafka and Java write and read.

`scripts/drill vault` runs it. All topics are encrypted, those of the coordinators too.
"""

import argparse
import json
import os
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer

from drills.diskless import Trio
from support import apache_kafka
from support.node import binary, stored_records, until
from support.tiered_cluster import Topic
from support.vault import Real, approle, variables

TOOLS = (f"org.apache.kafka:kafka-tools:{apache_kafka.RELEASE}",)
# Segments roll all the time, and each needs the master key.
SETTINGS = {"min.insync.replicas": 2, "segment.ms": 10_000}


class Load:
    """A producer and a consumer in a group of each client, at 20 records a second."""

    def __init__(self, nodes: Trio, directory: Path, resources: ExitStack) -> None:
        self.nodes, self.stop, self.done = nodes, threading.Event(), threading.Event()
        self.topic, self.of_java = (nodes.create([1, 2, 3], settings=SETTINGS) for _ in range(2))
        self.acknowledged, self.received, self.errors = list[bytes](), list[bytes](), list[KafkaError]()
        self.outputs = {name: directory / f"{name}.json" for name in ("Producer", "Consumer")}
        own = {"Producer": ["--throughput", "20", "--acks", "-1"], "Consumer": ["--group-id", "java", "--verbose"]}
        # The tool switches the usual retries off.
        (directory / "retrying").write_text("retries=2147483647\nenable.idempotence=true\n")
        own["Producer"] += ["--command-config", str(directory / "retrying")]
        self.java = dict[str, subprocess.Popen[bytes]]()
        for name, options in own.items():
            where = ["--bootstrap-server", nodes.address, "--topic", self.of_java.name]
            command = apache_kafka.java(f"org.apache.kafka.tools.Verifiable{name}", *where, *options, more=TOOLS)
            with self.outputs[name].open("w") as output, (directory / f"{name}.log").open("w") as log:
                self.java[name] = subprocess.Popen(command, stdout=output, stderr=log)
            resources.callback(self.java[name].kill)
        pool = resources.enter_context(ThreadPoolExecutor())
        resources.callback(self.stop.set)
        resources.callback(self.done.set)
        self.producing, self.consuming = pool.submit(self.produce), pool.submit(self.consume)

    def produce(self) -> None:
        producer, number = Producer(self.nodes.client({"enable.idempotence": True})), 0
        while not self.stop.wait(0.05):
            producer.produce(self.topic.name, b"secret %d" % number, on_delivery=self.note)
            producer.poll(0)
            number += 1
        assert producer.flush(60) == 0

    def note(self, error: KafkaError | None, message: Any) -> None:
        if error:
            self.errors.append(error)
        else:
            self.acknowledged.append(message.value())

    def consume(self) -> None:
        with closing(Consumer(self.nodes.client({"group.id": "c", "auto.offset.reset": "earliest"}))) as consumer:
            consumer.subscribe([self.topic.name])
            while not self.done.is_set():
                if (message := consumer.poll(0.2)) is not None and not message.error():
                    self.received.append(message.value())

    def java_values(self, tool: str, event: str) -> list[bytes]:
        lines = self.outputs[tool].read_text().split("\n")[:-1]
        return [one["value"].encode() for one in map(json.loads, lines) if one["name"] == event]

    def counts(self) -> list[int]:
        of_java = self.java_values("Producer", "producer_send_success"), self.java_values("Consumer", "record_data")
        return [len(all_) for all_ in (self.acknowledged, self.received, *of_java)]

    def goes_on(self, step: str) -> None:
        before = self.counts()
        until(f"all clients go on: {step}", lambda: all(a > b + 20 for a, b in zip(self.counts(), before)), 120)
        print(f"{step}: {self.counts()} records written and read", flush=True)

    def finish(self) -> None:
        self.stop.set()
        self.java["Producer"].terminate()
        self.producing.result()
        self.java["Producer"].wait(120)
        assert not self.errors and "producer_send_error" not in self.outputs["Producer"].read_text(), self.errors
        check(self.topic, self.acknowledged, lambda: self.received)
        written = self.java_values("Producer", "producer_send_success")
        check(self.of_java, written, lambda: self.java_values("Consumer", "record_data"))
        self.done.set()
        self.consuming.result()


def check(topic: Topic, acknowledged: list[bytes], received: Callable[[], list[bytes]]) -> None:
    assert topic.read() == acknowledged, "records are lost, repeated or out of order"
    until("the consumer has all records", lambda: set(received()) == set(acknowledged))
    print(f"{len(acknowledged)} records are there, each once and in order")


def drill(directory: Path, vault: Real, seconds: float, resources: ExitStack) -> None:
    def tool(*arguments: str | Path) -> str:
        environment = os.environ | variables(vault)
        return subprocess.run(
            [binary(), *arguments], env=environment, capture_output=True, text=True, check=False
        ).stdout

    def until_status(words: str) -> None:
        until(f"the status has: {words}", lambda: words in tool("cluster", "status", "-b", nodes.address), 120)

    keys, newer = directory / "keys", directory / "newer"
    keys.write_text(tool("master-keys", "new", "all", "--wrap"))
    own = {"encryption.keys.location": keys, "log.encryption.key": "all", "vault.refresh.interval.ms": 2000}
    idle = {"remote.log.storage.system.enable": "false", "log.retention.check.interval.ms": 5000}
    idle |= {"replica.fetch.wait.max.ms": 500}
    nodes = resources.enter_context(closing(Trio(directory, approle(vault) | own | idle)))
    nodes.start()
    load = Load(nodes, directory, resources)
    load.goes_on("the start")
    version = vault.rotate()
    vault.revoke_logins()
    load.goes_on("a rotated key and dead tokens")

    vault.freeze(True)
    end = time.monotonic() + seconds
    until_status("a restart would lose it")
    nodes.servers[1].kill()
    nodes.servers[1].start()
    until_status("its topics are offline")
    while time.monotonic() < end:
        time.sleep(20)
        load.goes_on("Vault is away, and node 1 has started without its key")
    vault.freeze(False)
    nodes.until_whole(1)
    vault.seal()
    until_status("Vault is sealed")
    load.goes_on("Vault is sealed")
    vault.unseal()

    tool("master-keys", "wrap", keys, "--to", newer)
    vault.withdraw_below(version)
    until_status("too old")
    time.sleep(15)
    newer.replace(keys)
    load.goes_on("a version was withdrawn, and the file has the newer one")
    load.finish()
    for node in nodes.ports:
        nodes.until_whole(node)
        assert "damaged" not in Path(nodes.servers[node].file + ".log").read_text()
    assert b"secret" not in stored_records(directory)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=300, help="for how long Vault is away")
    seconds, directory = parser.parse_args().seconds, Path(tempfile.mkdtemp(prefix="vault-drill-"))
    print(f"the files are in {directory}, and stay after a failure", flush=True)
    with Real(directory / "vault", os.environ["VAULT_PROGRAM"]) as vault, ExitStack() as resources:
        drill(directory, vault, seconds, resources)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
