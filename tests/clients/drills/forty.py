"""Forty brokers in three racks, under a producer, go through `vltava roll` and lose a rack."""

import argparse
import itertools
import subprocess
import tempfile
import threading
import time
from contextlib import ExitStack, closing
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.node import binary, until
from support.nodes import Nodes
from support.web import tool

TOPIC, CONTROLLERS = "orders", (101, 102, 103)
SETTINGS = {"min.insync.replicas": 2, "serving.threads": 1, "replica.fetch.wait.max.ms": 5_000}


class Writer(threading.Thread):
    """Writes twenty records a second."""

    def __init__(self, address: str) -> None:
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "log_level": 0})
        self.written: list[bytes] = []
        self.failures: list[KafkaError] = []
        self.is_over = threading.Event()

    def run(self) -> None:
        for number in itertools.takewhile(lambda _: not self.is_over.wait(0.05), itertools.count()):
            self.producer.produce(TOPIC, str(number), str(number), on_delivery=self.delivered)
            self.producer.poll(0)
        self.producer.flush()

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error is None:
            self.written.append(message.value())
        else:
            self.failures.append(error)


def roll(nodes: Nodes) -> None:
    """The command of `roll` asks this process for each restart by a file, and waits until it is gone."""
    restart = f"cd {nodes.directory}; touch restart.{{id}}; while [ -e restart.{{id}} ]; do sleep 0.1; done"
    command, restarted = [binary(), "roll", "--bootstrap-server", nodes.address, "--restart", restart], []
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as rolling:
        while rolling.poll() is None:
            for file in nodes.directory.glob("restart.*"):
                restarted.append(int(file.suffix[1:]))
                nodes.servers[restarted[-1]].stop()
                nodes.servers[restarted[-1]].start()
                file.unlink()
            time.sleep(0.1)
    assert rolling.returncode == 0 and sorted(restarted) == sorted(nodes.servers), restarted


def stored(address: str, partitions: int) -> list[bytes]:
    found, ends = [], 0
    with closing(Consumer({"bootstrap.servers": address, "group.id": "x", "enable.partition.eof": True})) as consumer:
        consumer.assign([TopicPartition(TOPIC, partition, -2) for partition in range(partitions)])
        while ends < partitions:
            message = consumer.poll(120)
            assert message is not None, "a partition cannot be read"
            if message.error():
                ends += 1
            else:
                found.append(message.value())
    return found


def drill(folder: Path, brokers: int) -> None:
    roles = dict.fromkeys(CONTROLLERS, "controller") | dict.fromkeys(range(1, brokers + 1), "broker")
    nodes, began = Nodes(folder, roles, SETTINGS), time.monotonic()
    for broker in nodes.brokers:
        broker.settings["broker.rack"] = f"rack-{broker.id % 3}"

    def until_well(what: str) -> None:
        until(what, lambda: tool("cluster", "status", "--bootstrap-server", nodes.address).returncode == 0, 300)
        print(f"{time.monotonic() - began:.0f} s: well {what}", flush=True)

    with ExitStack() as stack:
        stack.callback(nodes.end)
        nodes.format().start()
        admin = AdminClient({"bootstrap.servers": nodes.address, "log_level": 0})
        until("all brokers serve", lambda: len(admin.list_topics(timeout=60).brokers) == brokers)
        admin.create_topics([NewTopic(TOPIC, 3 * brokers, 3)])[TOPIC].result()
        writer = Writer(nodes.address)
        writer.start()
        until_well("at the start")
        roll(nodes)
        until_well("after the roll")
        for server in nodes.servers.values():
            if server.id % 3 == 0:
                server.kill()
        count = len(writer.written)
        until("records are written without the rack", lambda: len(writer.written) > count + 400, 300)
        writer.is_over.set()
        writer.join()
        assert not writer.failures, writer.failures[0]
        assert sorted(stored(nodes.address, 3 * brokers)) == sorted(writer.written), "records are lost or repeated"
        nodes.start()
        until_well("after the rack's return")
        print(f"{brokers} brokers: all {len(writer.written)} records are there once")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--brokers", type=int, default=40)
    with tempfile.TemporaryDirectory() as folder:
        drill(Path(folder), parser.parse_args().brokers)


if __name__ == "__main__":
    main()
