"""A topic of each kind, with known records, and clusters that can have them all. test_combinations.py uses them."""

import base64
import json
import os
import subprocess
from collections.abc import Iterable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Self

from confluent_kafka import KafkaError, Producer

from support.node import Process, binary, free_ports, listens, until
from support.stores import new_store
from support.tiered_cluster import BEGIN, EAGER, EARLIEST_LOCAL, LATEST, TIERED, Brokers, Topic
from support.web import Web, tool

# Each topic has the name of its kind.
SETTINGS: dict[str, dict[str, Any]] = {
    "plain": {},
    "compacted": {"cleanup.policy": "compact", "segment.ms": 1500, "min.cleanable.dirty.ratio": 0},
    "transactional": {},
    "encrypted": {"encryption.key": "encrypted"},
    "tiered": TIERED,
    "diskless": {"diskless.enable": "true"},
    "mirrored": {},
    "validated": {"confluent.value.schema.validation": "true"},
    "masked": {"masked.tags": "PII"},
}
KINDS = list(SETTINGS)
# The keys of the records from 0 on.
KEYS = "abbcccddefghij"
COUNT, ABORTED, COMPACTED = 10, (4, 5, 6), (1, 3, 4, 6)


class Refused(Exception):
    """The program has refused, with this message."""


def value(kind: str, number: int) -> bytes:
    """A string of Avro, with the schema id 1."""
    text = f"{kind} record {number}".encode()
    return b"\0\0\0\0\1" + bytes([2 * len(text)]) + text


def expected(kind: str, *more: int) -> list[bytes]:
    """The values that a reader of committed records gets from a filled topic, to which `more` were added."""
    hidden = {"transactional": ABORTED, "compacted": COMPACTED}.get(kind, ())
    return [value(kind, number) for number in [*range(COUNT), *more] if number not in hidden]


class Broker(Process):
    """A node with a registry and a console. The one with the id 1 is the controller too."""

    def __init__(self, directory: Path, id_: int, ports: list[int], settings: dict[str, Any]) -> None:
        controller, self.port, web, console = ports
        self.file, self.data = directory / f"{id_}.properties", directory / str(id_)
        self.web, self.console = Web(web), Web(console)
        self.settings = settings | {
            "node.id": id_,
            "process.roles": "broker" + ",controller" * (id_ == 1),
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port}" + f",CONTROLLER://127.0.0.1:{controller}" * (id_ == 1),
            "log.dirs": self.data,
            "schema.registry.listener": f"127.0.0.1:{web}",
            "console.listener": f"127.0.0.1:{console}",
        }

    def configure(self) -> None:
        self.file.write_text("".join(f"{key}={value}\n" for key, value in self.settings.items()))

    def start(self, command: list[str] | None = None) -> None:
        self.spawn(command or [binary(), "server", str(self.file)], f"{self.file}.log")

    def is_up(self) -> bool:
        assert self.process.poll() is None, Path(f"{self.file}.log").read_text()
        return listens(self.port)


class Site(Brokers, ExitStack):
    """A cluster with a bucket and master keys. It runs while it is entered."""

    def __init__(self, directory: Path, count: int = 1, **more: Any) -> None:
        ExitStack.__init__(self)
        directory.mkdir()
        self.directory, self.store, self.keys = directory, new_store(), directory / "keys"
        self.keys.write_text("".join(f"{kind} = {os.urandom(32).hex()}\n" for kind in KINDS))
        self.keys.chmod(0o600)
        self.factor = min(count, 2)
        internal = ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]
        internal += ["rlmm.config.remote.log.metadata.topic"]
        settings = EAGER | self.store.properties(chunk_size=4096) | {f"{one}.min.isr": 1 for one in internal[1:]}
        settings |= {f"{one}.replication.factor": self.factor for one in [*internal, "default"]}
        settings |= {
            "encryption.keys.location": self.keys,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "auto.create.topics.enable": "false",
            "errors.deadletterqueue.auto.create.topics.enable": "true",
            "diskless.linger.ms": 5,
            "diskless.sweep.interval.ms": 200,
            "log.cleaner.backoff.ms": 100,
            # Shorter than the store takes, so that readers meet empty answers.
            "remote.fetch.max.wait.ms": 5,
        }
        settings |= {key.replace("_", "."): one for key, one in more.items()}
        controller, *ports = free_ports(3 * count + 1)
        self.nodes = {
            id_: Broker(directory, id_, [controller, *ports[id_ - 1 :: count]], settings) for id_ in range(1, count + 1)
        }
        Brokers.__init__(self, {id_: node.port for id_, node in self.nodes.items()})
        self.web, self.console = self.nodes[1].web, self.nodes[1].console

    def __enter__(self) -> Self:
        with ExitStack() as undo:
            undo.enter_context(self.store).faults(delay=0.02)
            cluster_id = "A" + base64.urlsafe_b64encode(os.urandom(15)).decode() + "Q"
            for node in self.nodes.values():
                node.configure()
                done(tool("storage", "format", "-t", cluster_id, "-c", node.file))
                undo.callback(node.end)
            self.start()
            self.push(undo.pop_all())
        return self

    def start(self) -> None:
        for node in self.nodes.values():
            node.start()
        until("the brokers listen", lambda: all(node.is_up() for node in self.nodes.values()))
        count = len(self.nodes)
        until("the brokers serve", lambda: len(self.ask("Metadata", 9, {"topics": []})["brokers"]) == count)

    def stop(self) -> None:
        for node in reversed(self.nodes.values()):
            node.stop()

    def run(self, *arguments: str) -> str:
        """The output of a tool. `Refused` if it fails."""
        return done(tool(*arguments, "--bootstrap-server", self.address))

    def topic(self, kind: str) -> Topic:
        return Topic(self, kind)

    def make(self, kind: str, replicas: str = "1", settings: dict[str, Any] | None = None) -> None:
        """Creates an empty topic."""
        options = [f"--config={key}={one}" for key, one in (SETTINGS[kind] | (settings or {})).items()]
        self.run("topics", "--create", "--topic", kind, "--replica-assignment", replicas, *options)
        self.topic(kind).until_led_by(int(replicas.split(":")[0]))
        if kind in ("validated", "masked"):
            self.register(kind)

    def register(self, kind: str) -> None:
        asked = ("POST", f"/subjects/{kind}-value/versions", {"schema": '"string"'})
        until("the schema is registered", lambda: listens(self.web.port) and self.web.call(*asked).status == 200)

    def fill(self, kinds: Iterable[str], origin: "Site | None" = None, replicas: str = "1") -> Self:
        """Creates topics with the `expected` records. The mirrored one comes from `origin`."""
        for kind in kinds:
            self.make(kind, replicas)
            self.load(kind, origin)
        return self

    def load(self, kind: str, origin: "Site | None") -> None:
        """Brings the `expected` records into an empty topic."""
        if kind == "mirrored" and origin:
            self.link("origin", origin)
            self.mirror("origin", "--start", "--topics", kind)
        elif kind == "transactional":
            producer = self.producer(transactional_id=kind)
            producer.init_transactions(60)
            for numbers in (range(ABORTED[0]), ABORTED, range(ABORTED[-1] + 1, COUNT)):
                producer.begin_transaction()
                self.write(kind, numbers, producer)
                (producer.abort_transaction if numbers == ABORTED else producer.commit_transaction)(60)
        else:
            self.write(kind, range(COUNT))
        if kind == "tiered":
            self.topic(kind).until_offset(EARLIEST_LOCAL, COUNT - 2)
        self.until_has(kind)

    def write(self, kind: str, numbers: Iterable[int], producer: Producer | None = None) -> None:
        """Writes records. `Refused` if one is not taken."""
        producer = self.producer() if producer is None else producer
        errors: list[KafkaError | None] = []
        for number in numbers:
            more = {"timestamp": BEGIN + 1000 * number, "on_delivery": lambda error, _: errors.append(error)}
            producer.produce(kind, value(kind, number), KEYS[number], 0, **more)
        assert producer.flush(60) == 0
        if any(errors):
            raise Refused(next(filter(None, errors)).name())

    def until_has(self, kind: str, *more: int) -> None:
        """Waits until a consumer gets exactly the `expected` records."""
        topic, found = self.topic(kind), list[bytes]()

        def has_all() -> bool:
            found[:] = topic.read() if topic.offset(LATEST) >= 0 else []
            return found == expected(kind, *more)

        try:
            until(f"{kind} has its records", has_all)
        except AssertionError as failure:
            raise AssertionError(f"{kind} has {found}") from failure

    def until_all_are_led(self) -> None:
        until("all topics have leaders", lambda: all(self.topic(kind).offset(LATEST) > 0 for kind in KINDS))

    def link(self, name: str, source: "Site", *lines: str) -> None:
        file = self.directory / f"{name}.link"
        file.write_text("\n".join([f"bootstrap.servers={source.address}", "mirror.sync.interval.ms=200", *lines]))
        self.mirror(name, "--create", "--mirror-config", str(file))

    def mirror(self, name: str, *arguments: str) -> str:
        return self.run("cluster-mirrors", "--mirror", name, *arguments)

    def ask_console(self, name: str, body: Any) -> Any:
        """A call of the console's pages."""
        headers = {"Content-Type": "application/json"}
        for path, sent in (("session", {}), (name, body)):
            with closing(self.console.connect()) as connection:
                connection.request("POST", f"/api/{path}", json.dumps(sent), headers)
                response = connection.getresponse()
                answer = json.loads(response.read())
            if response.status != 200:
                raise Refused(answer["message"])
            cookie = (response.getheader("Set-Cookie") or "").split(";")[0]
            headers |= {"X-Console-Token": answer.get("token", ""), "Cookie": cookie}
        return answer

    def places_of(self, kind: str) -> list[str]:
        """The files and objects that have a record of the topic in clear."""
        marker, found = f"{kind} record".encode(), []
        for folder, _, names in (one for node in self.nodes.values() for one in os.walk(node.data)):
            for file in (Path(folder, name) for name in names):
                try:
                    found += [str(file)] * (marker in file.read_bytes())
                except FileNotFoundError:
                    continue
        return found + [key for key, content in list(self.store.objects.items()) if marker in content]


def done(process: subprocess.CompletedProcess[str]) -> str:
    if process.returncode != 0:
        raise Refused(process.stdout + process.stderr)
    return process.stdout
