"""Nodes for tests: processes of the binary in VLTAVA, on free ports."""

import os
import signal
import socket
import subprocess
import time
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self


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
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)


def overrides(*settings: str) -> list[str]:
    """Settings of the form `key=value` as options of `vltava dev`."""
    return [part for setting in settings for part in ("--override", setting)]


def serving_threads() -> int:
    """Half of the tests, by their names, get the threads of a server. 0 leaves the choice to the node."""
    test = os.environ.get("PYTEST_CURRENT_TEST", "").rsplit(" ", 1)[0]
    return 4 * (zlib.crc32(test.encode()) % 2)


def stored_records(folder: Path | str) -> bytes:
    """The bytes of all segments below a folder. A node that runs may rename directories and remove files meanwhile."""
    while True:
        try:
            return b"".join(file.read_bytes() for file in Path(folder).rglob("*.log"))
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
        if hasattr(self, "process") and self.process.poll() is None:
            self.kill()


class Node(Process):
    """A combined node as `vltava dev` runs it."""

    def __init__(self, directory: str, *settings: str) -> None:
        self.directory = directory
        self.overrides = overrides(f"serving.threads={serving_threads()}", *settings)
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
        self.spawn(command, self.directory + ".log", stdout=subprocess.PIPE, text=True)
        for line in self.process.stdout or ():
            if line.startswith("vltava is running: "):
                self.address = line.split(": ")[1].strip()
                return self
        with open(self.directory + ".log") as log:
            raise AssertionError("the node did not start: " + log.read())

    def port(self) -> int:
        return int(self.address.rsplit(":", 1)[1])


class Server(Process):
    """A node with a properties file. The constructor formats its directory."""

    CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"

    def __init__(self, directory: str, *format_options: str, **settings: Any) -> None:
        os.makedirs(directory)
        self.file = os.path.join(directory, "server.properties")
        settings.setdefault("log.dirs", os.path.join(directory, "data"))
        settings.setdefault("serving.threads", serving_threads())
        with open(self.file, "w") as file:
            file.writelines(f"{key}={value}\n" for key, value in settings.items())
        format_ = [binary(), "storage", "format", "-t", self.CLUSTER_ID, "-c", self.file, *format_options]
        subprocess.run(format_, check=True, stdout=subprocess.DEVNULL)

    def start(self, *ports: int) -> Self:
        """Starts it and waits until it listens on `ports`."""
        self.spawn([binary(), "server", self.file], self.file + ".log")
        deadline = time.monotonic() + 120
        for port in ports:
            while not listens(port):
                assert self.process.poll() is None and time.monotonic() < deadline, Path(self.file + ".log").read_text()
                time.sleep(0.05)
        return self


def listens(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port), timeout=1).close()
        return True
    except OSError:
        return False
