"""A night of mishaps on six nodes, which the history must tell; and a calm one, in which nothing may raise an alarm."""

import argparse
import json
import re
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer

from drills.forty import roll
from drills.healer_drill import unmount
from support.access import PLAIN
from support.history import Operator
from support.node import free_ports, until, write_properties
from support.nodes import Nodes, split
from support.web import tool

SCREEN_LINES = 50
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS;User:alice",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.users.plain.sasl.jaas.config": f'{PLAIN} user_alice="alice" user_guest="guest";',
    "replica.lag.time.max.ms": 10_000,
    "broker.session.timeout.ms": 60_000,
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 3,
}


class Site(ExitStack):
    """Six nodes with a producer and a consumer. Broker 3 has a small disk."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.nodes = Nodes(folder, split(3), SETTINGS)
        self.ports = free_ports(3)
        self.disk = folder / "disk"
        self.is_over = threading.Event()
        self.client = {"bootstrap.servers": self.nodes.address, "log_level": 0}
        self.alice = self.user("alice")

    def user(self, name: str) -> Operator:
        file = self.nodes.directory / f"{name}.properties"
        login = {"sasl.mechanism": "PLAIN", "sasl.jaas.config": f'{PLAIN} username="{name}" password="{name}";'}
        write_properties(file, {"security.protocol": "SASL_PLAINTEXT"} | login)
        return Operator(f"127.0.0.1:{self.ports[0]}", "--command-config", str(file))

    def start(self) -> None:
        self.disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", self.disk], check=True)
        self.callback(unmount, self.disk)
        self.nodes.servers[3].settings["log.dirs"] = self.disk / "data"
        for broker, port in zip(self.nodes.brokers, self.ports):
            broker.add_listener("USERS", port, port, "SASL_PLAINTEXT")
        self.callback(self.nodes.end)
        self.nodes.format().start()
        self.until_well()
        self.alice.run("topics --create --topic orders --partitions 6 --replication-factor 3")
        for work in (self.produce, self.consume):
            thread = threading.Thread(target=work, daemon=True)
            thread.start()
            self.callback(thread.join, 20)
        self.callback(self.is_over.set)
        self.alice.until_told("group billing: steady at .* joined")

    def produce(self) -> None:
        producer = Producer(self.client)
        while not self.is_over.wait(0.05):
            producer.produce("orders", bytes(500), str(time.time()))
            producer.poll(0)

    def member(self, name: str) -> Consumer:
        consumer = Consumer(self.client | {"group.id": "billing", "client.id": name, "auto.commit.interval.ms": 30_000})
        consumer.subscribe(["orders"])
        return consumer

    def consume(self) -> None:
        with closing(self.member("steady")) as consumer:
            while not self.is_over.is_set():
                consumer.poll(0.2)

    def status(self) -> dict[str, Any]:
        return dict(json.loads(tool("cluster", "status", "--json", *self.alice.options).stdout or "{}"))

    def until_well(self) -> None:
        until("the cluster is well", lambda: self.status().get("state") == "well", 240)

    def kill_broker(self, told: Callable[[], object]) -> None:
        self.nodes.servers[2].kill()
        told()
        self.nodes.start()

    def pause_follower(self, told: Callable[[], object]) -> None:
        # It has just returned, and so leads nothing.
        self.nodes.servers[2].process.send_signal(signal.SIGSTOP)
        told()
        self.nodes.servers[2].process.send_signal(signal.SIGCONT)

    def fill_disk(self, told: Callable[[], object]) -> None:
        with suppress(OSError):
            (self.disk / "filler").write_bytes(bytes(400 << 20))
        told()
        (self.disk / "filler").unlink()

    def change_setting(self, _: object) -> None:
        self.alice.run("configs --alter --topic orders --add-config unclean.leader.election.enable=true")

    def keep_leaving(self, _: object) -> None:
        for _round in range(5):
            with closing(self.member("restless")) as consumer:
                until("it has partitions", lambda: consumer.poll(0.1) or consumer.assignment())

    def kill_controller(self, told: Callable[[], object]) -> None:
        self.nodes.servers[self.status()["quorum"]["leader"]].kill()
        told()
        self.nodes.start()


MISHAPS: dict[str, Callable[[Site, Callable[[], object]], None]] = {
    "orders.*broker 2 was fenced .*because its connections to the controller ended": Site.kill_broker,
    "orders.*broker 2 left the in-sync replicas, because it did not keep up": Site.pause_follower,
    r"\b3\b.*/disk/data has no room": Site.fill_disk,
    "topic orders: User:alice set unclean.leader.election.enable to true": Site.change_setting,
    "group billing: restless at 127.0.0.1 left": Site.keep_leaving,
    r"controller 1\d became the active one, because controller 1\d had stopped": Site.kill_controller,
}


def now() -> int:
    return time.time_ns() // 1_000_000


def play(site: Site, pattern: str) -> str:
    """Returns the options for the time of the mishap."""
    since = f"--since {now()}"
    MISHAPS[pattern](site, lambda: site.alice.until_told(pattern, since))
    site.until_well()
    return f"{since} --until {now()}"


def night(site: Site) -> None:
    evening = now()
    times = {pattern: play(site, pattern) for pattern in MISHAPS}
    site.nodes.stop()
    site.nodes.start()
    site.until_well()
    story = site.alice.run(f"events --since {evening}")
    print(story)
    for pattern, options in times.items():
        assert re.search(pattern, story) and site.alice.matching(pattern, options), pattern
    assert len(story.splitlines()) <= SCREEN_LINES and "left (5 times" in story
    assert not re.search("orders|billing|__consumer", site.user("guest").run("events --json"))
    print(f"All mishaps are told, in {len(story.splitlines())} lines. A user without permissions gets no name.")


def calm(site: Site) -> None:
    questions = ["lag billing", "group billing", "isr orders", "healer", "acl User:guest Read topic:orders"]
    questions += [f"{question} orders-{partition}" for question in ("leader", "lso") for partition in range(3)]
    site.alice.run("acls --add --allow-principal User:guest --operation Read --topic orders")
    for step in (site.until_well, lambda: roll(site.nodes)):
        step()
        for question in questions:
            site.alice.run(f"why {question}")
        status = site.status()
        assert status["state"] == "well" and not status["troubles"], status
    site.nodes.stop()
    lines = [line for node in site.nodes.servers for line in site.nodes.log(node).splitlines()]
    alarms = [line for line in lines if re.search(r"ERROR|died|crash|panic|failed=true|unclean end|Some\(", line)]
    assert not alarms, "\n".join(alarms)
    print(f"No condition is raised, {len(questions)} questions blame nobody, and {len(lines)} log lines have no crash.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("story", nargs="?", choices=["night", "calm"], default="night")
    story = {"night": night, "calm": calm}[parser.parse_args().story]
    with tempfile.TemporaryDirectory() as folder, Site(Path(folder)) as site:
        site.start()
        story(site)


if __name__ == "__main__":
    main()
