"""Starts the writers and readers of a life, and enters what they report into the ledgers.

They run in two processes, one with Java's client and one with librdkafka. Each takes these lines:

    write TOPIC IS_TRANSACTIONAL PAUSE_MS    read TOPIC PROTOCOL    pause TOPIC    resume TOPIC

It answers with `paused TOPIC` when the writer has all its answers, with `error TOPIC TEXT`, and with the events of
`Ledger.take`.
"""

import json
import subprocess
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from drills.life.ledger import Ledger
from drills.life.patience import Patience
from drills.life.plan import JAVA, LIBRDKAFKA, TopicPlan
from drills.life.rules import Finding, Rule
from drills.life.site import Site
from support.apache_kafka import start_source

# The time between two records of a writer.
PAUSE_MS = 200


class Clients:
    """The clients of a cluster. Use a ledger only within `ledger`."""

    def __init__(self, site: Site, topics: Iterable[TopicPlan]) -> None:
        self.site, self.topics, self.lock = site, list(topics), threading.Lock()
        self.ledgers = {it.name: Ledger(it.name, it.is_transactional, "compacted" in it.kinds) for it in self.topics}
        self.is_paused = {topic.name: threading.Event() for topic in self.topics}

        command = [sys.executable, "-c", "from drills.life.librdkafka import main; main()", json.dumps(site.client())]
        with open(site.directory / "librdkafka.log", "w") as log:
            python = subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        java = start_source("LifeClients", site.directory, str(site.admin_file))
        self.processes = {JAVA: java, LIBRDKAFKA: python}
        for process in self.processes.values():
            threading.Thread(target=self.listen, args=(process,), daemon=True).start()

        for topic in self.topics:
            self.order(topic.writer, "write", topic.name, topic.is_transactional, int(PAUSE_MS * Patience.factor))
            self.order(topic.reader, "read", topic.name, topic.protocol)

    def order(self, client: str, *words: object) -> None:
        pipe = self.processes[client].stdin
        assert pipe is not None
        pipe.write(" ".join(map(str, words)).encode() + b"\n")

    def listen(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdout is not None
        with open(process.stdout.fileno(), closefd=False) as lines:
            for line in lines:
                event, topic, *details = line.split()
                if event == "error":
                    self.site.journal.write("client", line.strip())
                elif event == "paused":
                    self.is_paused[topic].set()
                else:
                    with self.lock:
                        self.ledgers[topic].take(event, [int(it) for it in details])

    @contextmanager
    def paused(self, *topics: TopicPlan) -> Iterator[None]:
        """Keeps the writers of these topics still, once they have all their answers."""
        for topic in topics:
            self.is_paused[topic.name].clear()
            self.order(topic.writer, "pause", topic.name)
        try:
            for topic in topics:
                if not self.is_paused[topic.name].wait(Patience.calm()):
                    raise Finding(Rule.WRITES_STOP, topic.name, f"{topic.writer} gets no answer")
            yield
        finally:
            for topic in topics:
                self.order(topic.writer, "resume", topic.name)

    @contextmanager
    def ledger(self, topic: TopicPlan) -> Iterator[Ledger]:
        with self.lock:
            yield self.ledgers[topic.name]

    def check_running(self) -> None:
        """A crash of a client is no finding, but the life cannot go on."""
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise RuntimeError(f"the clients with {name} have exited with {process.returncode}")

    def end(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()
