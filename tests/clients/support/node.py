"""Nodes for tests: processes of the binary in VLTAVA, on free ports."""

import os
import signal
import socket
import subprocess
import time
import zlib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Self

from support import apache_kafka

KAFKA, VLTAVA = "kafka", "vltava"
# Syncs would slow down the tests that are not about them.
SYNC, NEVER = "log.flush.interval.messages", 2**63 - 1


def binary() -> str:
    return os.environ["VLTAVA"]


def free_ports(count: int) -> list[int]:
    """Finds free ports, and keeps them from other tests for a minute.

    Each is left with a connection in TIME_WAIT: the kernel gives it to nobody who asks for any port, but a server that
    names it and sets SO_REUSEADDR may listen.
    """
    ports = []
    for _ in range(count):
        with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
            server.accept()[0].close()
            ports.append(server.getsockname()[1])
    return ports


def until(what: str, condition: Callable[[], object], seconds: float = 60) -> None:
    """Waits for a condition."""
    deadline = time.monotonic() + seconds
    while True:
        used_before = cpu_seconds()
        if condition():
            return
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        # Many conditions start a tool. A longer pause after those leaves the CPU to what is being waited for.
        cost = cpu_seconds() - used_before
        time.sleep(min(max(0.05, 3 * cost), 0.5))


def cpu_seconds() -> float:
    """The CPU time of this thread, and of all programs that this process has run to their end."""
    times = os.times()
    return time.thread_time() + times.children_user + times.children_system


def overrides(*settings: str) -> list[str]:
    """Settings of the form `key=value` as options of `vltava dev`."""
    return [part for setting in settings for part in ("--override", setting)]


def write_properties(file: Path, settings: Mapping[str, object]) -> None:
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))


def serving_threads() -> int:
    """Half of the tests, by their names, get the threads of a server. 0 leaves the choice to the node."""
    test = os.environ.get("PYTEST_CURRENT_TEST", "").rsplit(" ", 1)[0]
    return 4 * (zlib.crc32(test.encode()) % 2)


def stored_records(*folders: Path | str, pattern: str = "**/*") -> bytes:
    """The bytes of all segments below the folders. A node that runs may rename and remove files meanwhile."""
    while True:
        try:
            files = sorted(file for folder in folders for file in Path(folder).glob(pattern))
            # Compaction takes the old segments away while the new one is still named `.swap`.
            return b"".join(file.read_bytes() for file in files if file.name.endswith((".log", ".log.swap")))
        except FileNotFoundError:
            continue


class Process:
    """The process of a node."""

    process: subprocess.Popen[Any]

    def spawn(self, command: list[str], log: str, **more: Any) -> None:
        with open(log, "ab") as errors:
            self.process = subprocess.Popen(command, stderr=errors, **more)

    def stop(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait(timeout=60) == 0

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(timeout=30)

    def end(self) -> None:
        """Whatever happened to it, it does not outlive its test."""
        if self.is_running():
            self.kill()

    def is_running(self) -> bool:
        return hasattr(self, "process") and self.process.poll() is None

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Node(Process):
    """A combined node as `vltava dev` runs it."""

    def __init__(self, directory: str, *settings: str) -> None:
        self.directory = directory
        self.overrides = overrides(f"serving.threads={serving_threads()}", f"{SYNC}={NEVER}", *settings)
        self.address = ""

    def start(self, port: int = 0) -> Self:
        # After a restart only the brokers' port must be the same: the next one may be taken by now.
        listeners = f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:0"
        command = [
            binary(),
            "dev",
            "--dir",
            self.directory,
            "--port",
            str(port),
            *overrides(listeners),
            *self.overrides,
        ]
        # Tools that name no cluster must not find this node.
        own = os.environ | {"XDG_CONFIG_HOME": self.directory + ".config"}
        self.spawn(command, self.directory + ".log", stdout=subprocess.PIPE, text=True, env=own)
        for line in self.process.stdout or ():
            if line.startswith("vltava is running: "):
                self.address = line.split(": ")[1].strip()
                return self
        with open(self.directory + ".log") as log:
            raise AssertionError("the node did not start: " + log.read())

    def port(self) -> int:
        return int(self.address.rsplit(":", 1)[1])


class Configured(Process):
    """A node with a properties file. A `program` is KAFKA, VLTAVA, or the path of another build of Vltava."""

    CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"

    def __init__(self, directory: Path, settings: Mapping[str, Any]) -> None:
        self.directory, self.data, self.file = directory, directory / "data", str(directory / "server.properties")
        self.settings: dict[str, Any] = {"log.dirs": self.data, **settings}
        self.runs, self.kafka = VLTAVA, apache_kafka.Jvm()
        # The working directory, for relative paths in the settings.
        self.cwd: Path | None = None

    def configure(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        write_properties(Path(self.file), self.settings)

    def command(self, program: str, name: str, main: str) -> list[str]:
        return self.kafka.command(main) if program == KAFKA else [binary() if program == VLTAVA else program, name]

    def format(self, *options: str, program: str = VLTAVA, cluster_id: str = CLUSTER_ID) -> None:
        self.configure()
        command = self.command(program, "storage", "kafka.tools.StorageTool")
        command += ["format", "-t", cluster_id, "-c", self.file, *options]
        done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=self.cwd)
        assert done.returncode == 0, done.stdout + done.stderr

    def start(self, *ports: int, program: str = VLTAVA) -> Self:
        """Starts it and waits until it listens on `ports`."""
        assert not self.is_running(), f"the node of {self.file} runs already"
        self.runs = program
        self.spawn([*self.command(program, "server", "kafka.Kafka"), self.file], self.file + ".log", cwd=self.cwd)
        self.until_listening(*ports)
        return self

    def until_listening(self, *ports: int) -> None:
        deadline = time.monotonic() + 300
        for port in ports:
            while not listens(port):
                assert self.is_running() and time.monotonic() < deadline, self.log()
                time.sleep(0.05)

    def stop(self) -> None:
        self.process.terminate()
        is_kafka = self.runs == KAFKA
        assert self.process.wait(timeout=300 if is_kafka else 120) == (128 + signal.SIGTERM if is_kafka else 0)

    def log(self) -> str:
        return Path(self.file + ".log").read_text()


class Server(Configured):
    """A single node of Vltava. The constructor formats its directory."""

    def __init__(self, directory: str, *format_options: str, **settings: Any) -> None:
        super().__init__(Path(directory), {"serving.threads": serving_threads(), **settings})
        self.format(*format_options)


def listens(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port), timeout=1).close()
        return True
    except OSError:
        return False
