"""The examples of docs/develop/queues.md as they stand there, with Kafka's own Java client. Only the address differs.

`KAFKA_LIBS` names the folder of the client's libraries, such as `libs` of a release. Without it Maven fetches them.
"""

import os
import re
import shlex
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from support import TOP
from support.apache_kafka import maven
from support.node import Node, binary, until

PAGE = (TOP / "docs/develop/queues.md").read_text()
CLIENT = ["org.apache.kafka:kafka-clients:4.4.0", "org.slf4j:slf4j-api:1.7.36"]


@pytest.fixture(scope="module")
def libraries() -> str:
    if not shutil.which("javac"):
        pytest.skip("there is no JDK")
    if given := os.environ.get("KAFKA_LIBS"):
        return given
    folder = TOP / "target/clients/java"
    for artifact in CLIENT:
        _, name, version = artifact.split(":")
        if (folder / f"{name}-{version}.jar").exists():
            continue
        if not shutil.which("mvn"):
            pytest.skip("there is neither KAFKA_LIBS nor Maven")
        maven("dependency:copy", f"-Dartifact={artifact}", f"-DoutputDirectory={folder}")
    return str(folder)


class Running:
    """A program of the page, and the lines that it prints, with their times."""

    def __init__(self, command: list[str]) -> None:
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.lines: list[tuple[str, float]] = []
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.process.stdout or ():
            self.lines.append((line.strip(), time.monotonic()))

    def times(self, wanted: str) -> list[float]:
        return [at for line, at in self.lines if line == wanted]

    def wait_for(self, wanted: str, count: int = 1) -> list[float]:
        until(f"it prints '{wanted}'", lambda: len(self.times(wanted)) >= count, seconds=180)
        return self.times(wanted)

    def end(self) -> None:
        self.process.kill()
        self.process.wait(timeout=30)


class Reader:
    """Does what the page says."""

    def __init__(self, node: Node, directory: Path, libraries: str) -> None:
        self.node, self.directory, self.libraries = node, directory, libraries
        self.running: list[Running] = []

    def here(self, text: str) -> str:
        return text.replace("localhost:9092", self.node.address)

    def type(self, heading: str) -> None:
        """Runs the commands below a heading. The lines behind a command are what it reads."""
        text = re.split(r"\n##+ ", PAGE.split(f"# {heading}\n", 1)[1], maxsplit=1)[0]
        # Code in other languages is not typed.
        text = re.sub(r"```.*?```", "", text, flags=re.DOTALL)
        typed = "\n".join(line[4:] for line in text.splitlines() if line.startswith("    "))
        for example in re.split(r"^vltava ", typed, flags=re.MULTILINE)[1:]:
            line, _, lines = example.partition("\n")
            words = shlex.split(self.here(line))
            if words[0] == "dev":
                continue
            if words[0] == "console-consumer":
                self.running.append(Running([binary(), *words]))
                continue
            command = [binary(), *words]
            done = subprocess.run(command, check=False, input=lines, capture_output=True, text=True, timeout=60)
            assert done.returncode == 0, done.stdout + done.stderr

    def write(self, *jobs: str) -> None:
        """Writes jobs, one a line."""
        command = [binary(), "console-producer", "--bootstrap-server", self.node.address, "--topic", "jobs"]
        subprocess.run(command, input="\n".join(jobs) + "\n", text=True, check=True, timeout=60)

    def end_effect(self, *keys: str) -> None:
        command = [binary(), "configs", "--bootstrap-server", self.node.address, "--alter", "--group", "workers"]
        options = ["--delete-config", ",".join(keys)]
        subprocess.run([*command, *options], check=True, stdout=subprocess.DEVNULL, timeout=60)

    def start_worker(self) -> Running:
        """Starts the worker in Java."""
        source = self.here(PAGE.split("```java\n", 1)[1].split("```", 1)[0])
        file = self.directory / "Worker.java"
        file.write_text(source)
        # Starts sooner than with the compiler that makes the fastest code.
        options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto"]
        self.running.append(Running(["java", *options, "-cp", f"{self.libraries}/*", str(file)]))
        return self.running[-1]


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory, libraries: str) -> Iterator[Reader]:
    directory = tmp_path_factory.mktemp("page")
    node = Node(str(directory / "data")).start()
    reader = Reader(node, directory, libraries)
    reader.type("Try it")
    yield reader
    for running in reader.running:
        running.end()
    node.end()


@pytest.fixture(scope="module")
def worker(reader: Reader) -> Running:
    """The only worker, since Java takes its time to start. The jobs with priorities wait for it."""
    reader.type("Priorities")
    worker = reader.start_worker()
    worker.wait_for("report done")
    worker.wait_for("alarm done")
    reader.end_effect("share.priority.header")
    return worker


def test_the_job_with_the_highest_priority_comes_first(worker: Running) -> None:
    assert worker.times("alarm done") < worker.times("report done")


def test_a_group_gets_only_records_that_match_its_filter(reader: Reader, worker: Running) -> None:
    reader.type("Filters")
    worker.wait_for("coffee done")
    reader.end_effect("share.filter")
    reader.write("anything")
    worker.wait_for("anything done")
    assert not worker.times("tea done")


def test_jobs_of_a_key_come_in_order(reader: Reader, worker: Running) -> None:
    reader.type("Order by key")
    second, tries = worker.wait_for("second done"), worker.times("bad later")
    assert len(tries) == 5 and worker.times("third done") < second
    assert tries[-1] < second[0]
    reader.end_effect("share.key.order")


def test_jobs_come_later(reader: Reader, worker: Running) -> None:
    reader.type("Later")
    begun = time.monotonic()
    reader.write("late")
    assert worker.wait_for("late done")[0] - begun >= 2
    reader.end_effect("share.delivery.delay.ms")


@pytest.mark.usefixtures("worker")
def test_a_job_that_is_given_up_goes_to_the_dead_letters(reader: Reader) -> None:
    reader.type("Dead letters")
    reader.write("bad")
    letters = reader.running[-1]
    until("there is a letter", lambda: letters.lines)
    headers, _, value = letters.lines[0][0].rpartition("\t")
    assert value == "bad" and "__dlq.errors.topic:jobs" in headers and "__dlq.errors.group:workers" in headers


def test_pauses_between_tries_grow(reader: Reader, worker: Running) -> None:
    reader.type("Pauses between tries")
    before = len(worker.times("bad later"))
    begun = time.monotonic()
    reader.write("bad")
    _, two, three = worker.wait_for("bad later", before + 3)[before : before + 3]
    assert two - begun >= 1 and three - begun >= 3
