"""The client that writes all through a drill (Load.java), and the check of its records."""

import json
import select
import subprocess
from pathlib import Path
from typing import NamedTuple

from kube_drills import java
from kube_drills.commands import TIMEOUT_SECONDS
from support import apache_kafka

TOPIC, PARTITIONS = "load", 6


class Counts(NamedTuple):
    """`refused` and `longest_wait_ms` count from the check before, the others from the beginning."""

    acknowledged: int
    refused: int
    lost: int
    doubled: int
    longest_wait_ms: int


class Load:
    def __init__(self, folder: Path, settings: dict[str, str]) -> None:
        """Starts Java. Nothing is sent before `begin`."""
        file = folder / "load.properties"
        file.write_text("enable.metrics.push=false\n" + "".join(f"{key}={value}\n" for key, value in settings.items()))
        command = java.command(apache_kafka.class_path(), "Load", file)
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.answer("its start")

    def answer(self, question: str) -> dict[str, int]:
        assert self.process.stdout
        if not select.select([self.process.stdout], [], [], TIMEOUT_SECONDS)[0]:
            self.end()
            raise AssertionError(f"the load has timed out in `{question}`")
        line = self.process.stdout.readline()
        assert line, "the load has ended"
        return dict(json.loads(line))

    def ask(self, question: str) -> dict[str, int]:
        print(question, file=self.process.stdin, flush=True)
        return self.answer(question)

    def begin(self) -> None:
        """Creates the topic as soon as that is possible, and returns with the first acknowledgement."""
        self.ask("begin")

    def let_pass(self, records: int) -> None:
        """Waits until so many further records have their answer."""
        self.ask(f"pass {records}")

    def check(self) -> Counts:
        """Reads the whole topic with a new client, while the writing goes on."""
        return Counts(**self.ask("check"))

    def end(self) -> None:
        self.process.kill()
        self.process.wait()
