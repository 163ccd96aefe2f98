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

from support.node import VLTAVA, listens, until
from support.nodes import Nodes, one_controller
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


class Site(Nodes, Brokers, ExitStack):
    """A cluster with a bucket, master keys, registries and consoles. It runs while it is entered."""

    def __init__(self, directory: Path, count: int = 1, **more: Any) -> None:
        ExitStack.__init__(self)
        directory.mkdir()
        self.store, self.keys = new_store(), directory / "keys"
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
        Nodes.__init__(self, directory, one_controller(count), settings)
        self.cluster_id = "A" + base64.urlsafe_b64encode(os.urandom(15)).decode() + "Q"
        self.webs = {id_: Web(port) for id_, port in self.open_http("schema.registry.listener").items()}
        self.web, self.console = self.webs[1], Web(self.open_http("console.listener")[1])

    def __enter__(self) -> Self:
        with ExitStack() as undo:
            undo.enter_context(self.store).faults(delay=0.02)
            undo.callback(self.end)
            self.format().start()
            self.push(undo.pop_all())
        return self

    def start(self, program: str = VLTAVA) -> Self:
        super().start(program)
        until("the brokers serve", lambda: len(self.ask("Metadata", 9, {"topics": []})["brokers"]) == len(self.ports))
        return self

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
        # Once a cluster has a mirror, a new schema would not get the id 1.
        kinds = list(kinds)
        for kind in kinds:
            self.make(kind, replicas)
        for kind in kinds:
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
        for folder, _, names in (one for node in self.servers.values() for one in os.walk(node.data)):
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
