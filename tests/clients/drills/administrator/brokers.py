"""The brokers that run the capture, their tools, and their deaths."""

import json
import os
import subprocess
import time
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from drills.administrator.plan import CAPTURE, PASSWORD
from drills.life.ledger import Finding
from drills.life.site import Journal
from support.node import binary
from support.nodes import Nodes, combined
from support.tiered_cluster import replicated

SETTINGS = {
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "broker.heartbeat.interval.ms": 1000,
    "broker.session.timeout.ms": 4000,
    "iceberg.commit.interval.ms": 2000,
    "log.index.size.max.bytes": 65536,
    "log.journal.bytes": 1 << 20,
    "serving.threads": 1,
}
TOOL_SECONDS = 300


class Said(NamedTuple):
    code: int
    output: str
    # The output with the errors and the notes.
    text: str


class Brokers(Nodes):
    def __init__(self, directory: Path, count: int, database_port: int, journal: Journal) -> None:
        own = {"capture.allowed.hosts": f"127.0.0.1:{database_port}", "iceberg.location": directory / "lake"}
        replication = replicated(count) | {"default.replication.factor": count, "min.insync.replicas": min(count, 2)}
        super().__init__(directory, combined(count), SETTINGS | replication | own)
        self.journal = journal
        self.registry_port = self.open_http("schema.registry.listener")[1]

    def ask(self, *words: object) -> Said:
        command = [binary(), *map(str, words), "--bootstrap-server", self.address]
        own = os.environ | {"PGPASSWORD": PASSWORD}
        try:
            done = subprocess.run(
                command, input="", capture_output=True, text=True, env=own, timeout=TOOL_SECONDS, check=False
            )
        except subprocess.TimeoutExpired as error:
            raise Finding("a command never ends", f"{' '.join(map(str, words))}: {error.stderr!r}") from error
        return Said(done.returncode, done.stdout, (done.stdout + done.stderr).strip())

    def tool(self, *words: object) -> Said:
        """Like `ask`, with an entry in the journal."""
        self.journal.write("runs", " ".join(map(str, words)))
        said = self.ask(*words)
        self.journal.write(f"exits with {said.code}", said.text.replace("\n", "\n    "))
        return said

    def order(self, *words: object) -> Said:
        return self.tool("captures", "--capture", CAPTURE, *words)

    def listing(self, tool: str) -> list[Any]:
        """What `captures` or `tables` lists. It is empty while no broker answers."""
        return list(json.loads(self.ask(tool, "--json").output or "[]"))

    def kill_one(self, dice: Random) -> None:
        """Kills a broker at some moment of the next seconds, and starts it again. Often it is that of the capture."""
        time.sleep(dice.uniform(0, 3))
        runners = [capture["broker"] for capture in self.listing("captures") if capture["broker"]]
        victim = self.servers[dice.choice([*self.servers, *runners])]
        self.journal.write("kills", f"broker {victim.id}; the capture runs on {runners}")
        victim.kill()
        time.sleep(dice.uniform(0, 2))
        self.start()

    def check_alive(self) -> None:
        for broker in self.brokers:
            if not broker.is_running() or "panicked" in broker.log():
                raise Finding("a broker has ended or panicked", f"see {broker.file}.log")
