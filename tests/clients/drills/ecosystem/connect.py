"""Kafka Connect copies a file through a topic with an exactly-once source. Another worker replaces a killed one."""

import json
import re
from contextlib import suppress
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.request import Request, urlopen

from drills.ecosystem.site import SESSION_MS, TIMEOUT, Output, Site
from support.apache_kafka import Jvm
from support.node import Process, free_ports, listens, until, write_properties

RELEASE = "4.3.1"
LINES = 3000
MAIN = "org.apache.kafka.connect.cli.ConnectDistributed"
# A producer that still has batches gets this fatal error only if it has sent its commit before them.
EARLY_COMMIT = "Aborting producer batches due to fatal error\norg.apache.kafka.common.errors.InvalidTxnStateException"


class Workers:
    """A distributed Connect with the connectors of one artifact."""

    def __init__(self, site: Site, connectors: str) -> None:
        self.site, self.jvm = site, Jvm(RELEASE, more=(f"org.apache.kafka:connect-runtime:{RELEASE}", connectors))
        self.url = ""
        self.early_commits = 0

    def start(self, **connectors: dict[str, Any]) -> Process:
        """Starts a worker, and has it add connectors."""
        [port] = free_ports(1)
        self.url = f"http://127.0.0.1:{port}"
        settings = {
            "bootstrap.servers": self.site.address,
            "listeners": self.url,
            "group.id": "connect",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "exactly.once.source.support": "enabled",
            "plugin.discovery": "service_load",
            "offset.storage.partitions": 2,
            "offset.flush.interval.ms": 1000,
            "scheduled.rebalance.max.delay.ms": 0,
            "session.timeout.ms": SESSION_MS,
            "consumer.session.timeout.ms": SESSION_MS,
            "consumer.isolation.level": "read_committed",
            "heartbeat.interval.ms": 1000,
        }
        for kind in "offset", "config", "status":
            settings |= {f"{kind}.storage.topic": f"connect-{kind}", f"{kind}.storage.replication.factor": -1}
        write_properties(file := self.site.directory / f"worker-{port}.properties", settings)
        worker = self.site.java(self.jvm, MAIN, str(file))
        for name, its in connectors.items():
            add_connector(worker, port, name, its)
        return worker

    def restart_after_early_commit(self) -> None:
        """Restarts the tasks only after the race in Java's producer that docs/develop/clients.md describes."""
        count = (self.site.directory / f"{MAIN}.log").read_text().count(EARLY_COMMIT)
        if count > self.early_commits:
            # A worker that is starting or rebalancing is asked again.
            with suppress(URLError), urlopen(f"{self.url}/connectors") as names:
                for name in json.load(names):
                    urlopen(Request(f"{self.url}/connectors/{name}/tasks/0/restart", method="POST")).close()
                self.early_commits = count


def add_connector(worker: Process, port: int, name: str, settings: dict[str, Any]) -> None:
    def is_added() -> bool:
        assert worker.is_running(), "the worker has ended"
        if not listens(port):
            return False
        request = Request(
            f"http://127.0.0.1:{port}/connectors/{name}/config",
            json.dumps(settings).encode(),
            {"Content-Type": "application/json"},
            method="PUT",
        )
        try:
            urlopen(request).close()
        except HTTPError as refusal:
            # Other statuses mean that the worker is starting or rebalancing.
            if refusal.status == 400:
                raise AssertionError(refusal.read()) from refusal
            return False
        return True

    until(f"the connector {name} is added", is_added, TIMEOUT)


def drill(site: Site) -> int:
    source, sink, lines = site.directory / "in", site.directory / "out", [f"line {at:05}" for at in range(LINES)]

    def append(first: int, end: int) -> None:
        with source.open("a") as file:
            file.writelines(f"{line}\n" for line in lines[first:end])
            if end == LINES:
                # After a full batch, this source sends the lines in its buffer only when more bytes follow.
                file.write(" " * 20_000)

    site.make("lines")
    append(0, LINES // 2)
    workers, output = Workers(site, f"org.apache.kafka:connect-file:{RELEASE}"), Output(site, "lines")
    first = workers.start(
        sink={"connector.class": "FileStreamSink", "file": str(sink), "topics": "lines"},
        source={"connector.class": "FileStreamSource", "file": str(source), "topic": "lines", "batch.size": 20},
    )
    output.read(LINES // 5, first, workers.restart_after_early_commit)
    first.kill()
    second = workers.start()
    append(LINES // 2, LINES - 100)
    output.read(LINES * 3 // 5, second, workers.restart_after_early_commit)
    site.crash_broker()
    append(LINES - 100, LINES)
    output.read(LINES, second, workers.restart_after_early_commit)
    assert output.values() == lines, "the topic does not have each line once"
    # This sink may repeat lines, and its worker may have been killed within one.
    until(
        "the sink has all",
        lambda: sink.exists() and set(re.findall(r"line \d{5}", sink.read_text())) == set(lines),
        TIMEOUT,
    )
    return LINES
