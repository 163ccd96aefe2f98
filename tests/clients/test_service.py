"""A node under a service manager: the manager learns when it serves and stops, and a stop under load loses nothing."""

import socket
import threading
import time
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from support import crash
from support.node import Node, until

# A node alone has nobody to hand its partitions to: it only answers what it has received, and closes its logs.
STOP_SECONDS_MAX = 20


class Manager(threading.Thread):
    """A service manager, which collects the lines that arrive at its socket."""

    def __init__(self, path: Path) -> None:
        super().__init__(daemon=True)
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(str(path))
        self.lines: list[str] = []
        self.start()

    def run(self) -> None:
        while True:
            self.lines += self.socket.recv(10_000).decode().split("\n")


def test_a_stop_under_load_is_reported_and_loses_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    manager = Manager(tmp_path / "notify")
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    monkeypatch.setenv("WATCHDOG_USEC", "600000")
    node = Node(str(tmp_path / "data")).start()
    try:
        until("it is ready", lambda: "READY=1" in manager.lines)
        assert f"STATUS=Serves PLAINTEXT on {node.address}" in " ".join(manager.lines)
        seen = manager.lines.count("WATCHDOG=1")
        until("it is alive", lambda: manager.lines.count("WATCHDOG=1") >= seen + 3)
        admin = AdminClient({"bootstrap.servers": node.address})
        for created in admin.create_topics([NewTopic("kept", crash.PARTITIONS, 1)]).values():
            created.result(20)
        producers = [crash.Producing(node.address, name, "kept", more) for name, more in crash.PRODUCERS.items()]
        for producer in producers:
            producer.start()
        crash.wait_for_more(producers, 5_000)

        assert "STOPPING=1" not in manager.lines
        begun = time.monotonic()
        node.stop()
        assert time.monotonic() - begun < STOP_SECONDS_MAX
        until("the manager knows", lambda: "STOPPING=1" in manager.lines)
        assert (tmp_path / "data" / ".kafka_cleanshutdown").exists()

        acknowledged = sum(len(one.acknowledged) for one in producers)
        node.start(node.port())
        crash.wait_for_more(producers, acknowledged + 500)
        for producer in producers:
            producer.stop()
        for producer in producers:
            producer.join(60)
        found = crash.Findings()
        found.records(node.address, producers)
        assert (found.missing, found.duplicates, found.complaints) == (0, 0, [])
        assert found.acknowledged > acknowledged
    finally:
        node.end()
