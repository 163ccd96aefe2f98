"""Moves running clients of Java, librdkafka and franz-go between two clusters with TLS, SCRAM and ACLs."""

import json
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from contextlib import closing
from itertools import pairwise
from typing import Any

from confluent_kafka import Consumer, TopicPartition

from drills.mirror_cluster import Region, Stage, output_of, run
from support import TOP, apache_kafka
from support.crash_txn import client
from support.mixed_cluster import PASSWORD, jaas
from support.node import binary, free_ports, write_properties
from support.nodes import combined

LIBRARIES = ("java", "librdkafka", "go")
PRODUCERS, CONSUMERS = ("idempotent", "transactional"), ("classic", "consumer", "assigned")
PATIENCE = 180
# The rights of docs/join/switching.md.
RIGHTS = {
    "app": ["--operation All --topic * --group * --transactional-id *"],
    "link": [
        "--operation Read --operation AlterConfigs --topic *",
        "--operation Describe --group * --transactional-id *",
        "--operation DescribeConfigs --cluster",
    ],
}


class Site(Region):
    """Applications, links and the operator log in on the listener APP. Nodes and the drill itself need no login."""

    def __init__(self, stage: Stage, name: str, nodes: int) -> None:
        super().__init__(stage, name, combined(nodes))
        self.trust, ports = stage.directory / "tls/trust.pem", free_ports(nodes)
        self.public = ",".join(f"127.0.0.1:{port}" for port in ports)
        for broker, port in zip(self.brokers, ports):
            broker.add_listener("APP", port, port, "SASL_SSL")
            broker.settings |= {
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:ANONYMOUS;User:admin",
                "sasl.enabled.mechanisms": "SCRAM-SHA-256",
                "listener.name.app.scram-sha-256.sasl.jaas.config": jaas("scram"),
                "ssl.keystore.type": "PEM",
                "ssl.keystore.location": stage.directory / "tls/node.pem",
                "default.replication.factor": nodes,
                "share.coordinator.state.topic.num.partitions": 1,
                "share.coordinator.state.topic.replication.factor": nodes,
                "share.coordinator.state.topic.min.isr": min(2, nodes),
            }
        self.format().start()
        for user in ("admin", *RIGHTS):
            self.tool(f"configs --alter --user {user} --add-config SCRAM-SHA-256=[password={PASSWORD}]")
            for rights in RIGHTS.get(user, ()):
                self.tool(f"acls --add --allow-principal User:{user} {rights}")

    def tool(self, line: str) -> str:
        return output_of(binary(), *line.split(), "--bootstrap-server", self.address)

    def login(self, user: str) -> str:
        """A file with the address, and the login of `user`."""
        file = self.directory / f"{user}.properties"
        trust = {"security.protocol": "SASL_SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": self.trust}
        account = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.jaas.config": jaas("scram").replace('"node"', f'"{user}"')}
        write_properties(file, {"bootstrap.servers": self.public} | trust | account)
        return str(file)

    def mirrors(self, *options: str) -> list[str]:
        """A command for the link to the other site."""
        name = "back" if self.name == "source" else "there"
        return [binary(), "cluster-mirrors", "-b", self.public, "-c", self.login("admin"), "--mirror", name, *options]

    def stored(self, topic: str) -> dict[tuple[int, int], str]:
        """The committed values, by partition and offset."""
        found, ended = {}, set[int]()
        with closing(
            Consumer(
                client(self.address, **{"group.id": "drill", "enable.partition.eof": True, "enable.auto.commit": False})
            )
        ) as consumer:
            consumer.assign([TopicPartition(topic, partition, 0) for partition in (0, 1)])
            while len(ended) < 2:
                message: Any = consumer.poll(PATIENCE)
                assert message is not None, f"{topic} cannot be read"
                if message.error():
                    assert message.error().name() == "_PARTITION_EOF", message.error()
                    ended.add(message.partition())
                else:
                    found[message.partition(), message.offset()] = message.value().decode()
        return found


class Clients:
    """The programs of the three libraries, and all that they have said."""

    def __init__(self, site: Site) -> None:
        self.stage, folder = site.stage, site.stage.directory
        self.roles = [(library, role) for library in LIBRARIES for role in PRODUCERS + CONSUMERS]
        self.roles += [("java", "share"), ("java", "streams")]
        self.said = defaultdict[tuple[str, str, str], list[tuple[float, str]]](list)
        go = str(TOP / "tests/clients/support/moving_go")
        assert not output_of("gofmt", "-l", go)
        output_of("go", "-C", go, "vet", seconds=600)
        output_of("go", "-C", go, "build", "-buildvcs=false", "-o", str(folder / "go"), seconds=600)
        given = [site.public, str(site.trust), PASSWORD, str(folder / "state")]
        jars = apache_kafka.class_path(more=(f"org.apache.kafka:kafka-streams:{apache_kafka.RELEASE}",))
        self.programs = [apache_kafka.start_source("MovingClients", folder, *given, jars=jars)]
        for name, command in ("librdkafka", [sys.executable, "-m", "support.moving_clients"]), ("go", [f"{folder}/go"]):
            with open(folder / f"{name}.log", "w") as log:
                pipe, home = subprocess.PIPE, TOP / "tests/clients"
                self.programs.append(
                    subprocess.Popen(command + given, 0, stdin=pipe, stdout=pipe, stderr=log, cwd=home)
                )
        for library, program in zip(LIBRARIES, self.programs):
            self.stage.stack.callback(program.kill)
            threading.Thread(target=self.listen, args=(library, program), daemon=True).start()

    def listen(self, library: str, program: subprocess.Popen[bytes]) -> None:
        for line in program.stdout or ():
            role, kind, *detail = line.decode().strip().split(" ", 2)
            self.said[library, role, kind].append((time.monotonic(), "".join(detail)))

    def values(self, library: str, role: str, kind: str = "ok") -> list[str]:
        return [value for _, value in self.said[library, role, kind]]

    def wait(self, library: str, role: str, kind: str, after: float = 0) -> None:
        def has_said() -> bool:
            assert not (why := self.values(library, role, "fatal")), f"{library} {role} has ended: {why}"
            return any(at > after for at, _ in self.said[library, role, kind][-1:])

        self.stage.until(f"{library} {role} says {kind}", has_said, PATIENCE)

    def await_progress(self) -> None:
        # A client may still report what it has got before.
        since = time.monotonic() + 1
        for library, role in self.roles:
            self.wait(library, role, "ok", since)

    def end_producers(self) -> None:
        for program in self.programs:
            assert program.stdin
            program.stdin.write(b"\n")
        for library, role in self.roles:
            if role in PRODUCERS:
                self.wait(library, role, "done")

    def await_readers(self, library: str, values: set[str]) -> None:
        readers = [role for its, role in self.roles if its == library and role in (*CONSUMERS, "share")]
        what = f"the consumers of {library} have skipped nothing"
        self.stage.until(what, lambda: all(values <= set(self.values(library, it)) for it in readers), PATIENCE)

    def report(self, since: float) -> None:
        for library, role in self.roles:
            times = [at for at, _ in self.said[library, role, "ok"]]
            pause = max(after - before for before, after in pairwise(times) if after > since)
            errors = Counter(error[:100] for error in self.values(library, role, "error"))
            print(f"  {library:11}{role:14} longest pause {pause:4.1f} s", dict(errors) or "")


def check_all(site: Site, clients: Clients) -> None:
    for library in LIBRARIES:
        for role in PRODUCERS:
            stored, acknowledged = (
                Counter(site.stored(f"{library}-{role}").values()),
                Counter(clients.values(library, role)),
            )
            assert stored == acknowledged, (
                f"{library} {role}: lost {acknowledged - stored}, more {stored - acknowledged}"
            )
        assert not clients.values(library, "idempotent", "error")
        clients.await_readers(library, set(clients.values(library, "idempotent")))
    wanted = Counter(value[-1] for value in clients.values("java", "idempotent"))

    def has_counted() -> bool:
        counts = Counter({value[0]: int(value[2:]) for _, value in sorted(site.stored("counts").items())})
        assert not counts - wanted, f"Streams has counted twice: {counts - wanted}"
        return counts == wanted

    site.stage.until("Streams has the right counts", has_counted, PATIENCE)


def fail_over(old: Site, new: Site, clients: Clients) -> None:
    """Kills `old` behind a paused mirror. `new` is the cluster whose address the clients were given."""
    output_of(*new.mirrors("--pause"))
    clients.await_progress()
    old.end()
    stops = json.loads(output_of(*new.mirrors("--stop", "--now", "--json")))["topics"]
    # Transactions do not move in a failover.
    clients.roles = [one for one in clients.roles if one[1] not in ("transactional", "streams")]
    clients.await_progress()
    clients.end_producers()
    old.start()
    new.stage.until(
        "the old cluster is fenced", lambda: '"fence-due"' not in output_of(*new.mirrors("--describe", "--json"))
    )
    topics = [f"{library}-idempotent" for library in LIBRARIES]
    cuts = json.loads(run(*old.mirrors("--start", "--topics", ",".join(topics), "--json")).stdout)["cuts"]
    for library, topic in zip(LIBRARIES, topics):
        at = {
            one["partition"]: one["stopped_at"] for its in stops if its["topic"] == topic for one in its["partitions"]
        }
        tail = [value for (partition, offset), value in old.stored(topic).items() if offset >= at[partition]]
        stored = list(new.stored(topic).values())
        missing = set(clients.values(library, "idempotent")) - set(stored)
        assert missing and missing <= set(tail) and len(stored) == len(set(stored)), (library, missing, tail)
        assert sum(cut["records"] for cut in cuts if cut["topic"] == topic) == len(tail)
        clients.await_readers(library, set(stored))
        print(f"  {library}: {len(missing)} records are missing, all among the {len(tail)} that the way back names")


def move_clients(stage: Stage, switches: int, nodes: int, fails_over: bool = False) -> None:
    output_of(str(TOP / "scripts/make-certs"), str(stage.directory / "tls"))
    old, new = (Site(stage, name, nodes) for name in ("source", "destination"))
    for topic in [f"{library}-{role}" for library in LIBRARIES for role in PRODUCERS] + ["counts"]:
        old.create(topic, 2)
    for site in (old, new):
        site.tool("configs --alter --group java-share --add-config share.auto.offset.reset=earliest")
    clients = Clients(old)
    clients.await_progress()
    output_of(*new.mirrors("--create", "--mirror-config", old.login("link")))
    output_of(*new.mirrors("--start", "--topics", ".*", "--source-config", old.login("admin")))
    began = time.monotonic()
    for number in range(switches):
        command = new.mirrors("--switch", "--source-config", old.login("admin"), "--mirror-config", new.login("link"))
        deadline = time.monotonic() + PATIENCE
        # The check refuses until the mirrors have begun, and a busy machine may hold one up for a moment.
        while "Nothing has changed" in (done := run(*command, "--execute", seconds=PATIENCE)).stdout:
            assert time.monotonic() < deadline, done.stdout
        assert done.returncode == 0 and "warning" not in done.stderr, done
        print(f"switch {number + 1}: {done.stdout.splitlines()[-1]}")
        old, new = new, old
        clients.await_progress()
    if fails_over:
        fail_over(old, new, clients)
    else:
        clients.end_producers()
        check_all(old, clients)
    clients.report(began)
