"""A cluster whose nodes run Apache Kafka or Vltava, on the same directories, and the faults that can hit them."""

import contextlib
import random
import socket
import struct
import subprocess
import sys
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from support import TOP, apache_kafka
from support.node import KAFKA, binary, until, write_properties
from support.nodes import Member, Nodes, combined, split

PASSWORD = "changeit"
PROTOCOLS = {"none": "PLAINTEXT", "scram": "SASL_SSL", "plain": "SASL_SSL", "certificates": "SSL"}
MECHANISMS = {"scram": "SCRAM-SHA-512", "plain": "PLAIN"}
# A program that passes its arguments on to a port, and waits until they are carried out.
ASK = (
    'import socket, sys; port, *words = sys.argv[1:]; asked = socket.create_connection(("127.0.0.1", int(port)));'
    ' asked.sendall(" ".join(words).encode()); sys.exit(not asked.recv(4))'
)
# The nodes of a drill hold 1,000 topics on a small machine, and a JVM needs long for them.
TIMEOUT = 300


@dataclass(frozen=True)
class Shape:
    """The kind of a cluster."""

    release: str = apache_kafka.RELEASE
    login: str = "none"
    # Three controllers beside the three brokers, instead of three nodes with both roles.
    split: bool = False
    # The voters are in the log (KIP-853), and not in the settings.
    dynamic_voters: bool = False
    # Others reach each node through a relay, which can be cut.
    relays: bool = False
    # The time until a dead broker is fenced.
    session_ms: int = 9000


class Relay:
    """Passes connections on to a port, except while it is cut."""

    def __init__(self, target: int) -> None:
        self.target, self.is_cut = target, False
        self.server = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.server.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            near, _ = self.server.accept()
            try:
                far = socket.create_connection(("127.0.0.1", self.target))
            except OSError:
                near.close()
                continue
            for end in (near, far):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for source, sink in ((near, far), (far, near)):
                threading.Thread(target=self.carry, args=(source, sink), daemon=True).start()

    def carry(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                # As in a network that loses all packets for a while, the bytes arrive late.
                while self.is_cut:
                    time.sleep(0.05)
                sink.sendall(data)
        for end in (source, sink):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
        source.close()


def lose_power(node: Member, chance: random.Random) -> None:
    """Kills the node, and takes away a part of what it has not synced in the partitions' last segments."""
    node.kill()
    checkpoint = node.data / "recovery-point-offset-checkpoint"
    lines = checkpoint.read_text().splitlines()[2:] if checkpoint.exists() else []
    synced = {f"{topic}-{partition}": int(offset) for topic, partition, offset in map(str.split, lines)}
    for log in sorted(node.data.glob("*-[0-9]*")):
        # The metadata log is synced with each write.
        if log.name != "__cluster_metadata-0" and (segments := sorted(log.glob("*.log"))):
            data = segments[-1].read_bytes()
            segments[-1].write_bytes(data[: chance.randint(position_of(data, synced.get(log.name, 0)), len(data))])


def position_of(segment: bytes, offset: int) -> int:
    """The position of the first batch from `offset` on."""
    position = 0
    while position + 12 <= len(segment):
        base_offset, length = struct.unpack_from(">qi", segment, position)
        if base_offset >= offset or length <= 0:
            break
        position += 12 + length
    return min(position, len(segment))


class MixedCluster(Nodes):
    """Three brokers and three controllers. Kafka formats their directories and runs on them first."""

    def __init__(self, directory: Path, shape: Shape) -> None:
        super().__init__(directory, split(3) if shape.split else combined(3), {}, listener="BROKER")
        self.shape, self.relays = shape, dict[int, list[Relay]]()
        for node in self.servers.values():
            node.kafka = apache_kafka.Jvm(shape.release)
            if shape.relays:
                self.relays[node.id] = [Relay(node.port), Relay(node.controller_port)]
                node.address, node.controller = (f"127.0.0.1:{relay.port}" for relay in self.relays[node.id])
        self.address = ",".join(node.address for node in self.brokers)
        # The moments at which `vltava takeover` or `vltava roll` has begun to stop a node.
        self.stops: list[tuple[float, int]] = []
        # The number of commands for a start that fail next.
        self.failing_starts = 0
        self.control = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self.obey, daemon=True).start()

    def start(self, program: str = KAFKA) -> Self:
        if self.shape.login != "none":
            make_certs = TOP / "scripts" / "make-certs"
            subprocess.run([make_certs, self.directory / "tls", "node"], check=True, stdout=subprocess.DEVNULL)
        write_properties(self.directory / "admin.properties", self.admin_settings(self.shape.login))
        write_properties(self.directory / "controller.properties", self.admin_settings(self.controller_login()))
        for node in self.servers.values():
            del node.settings["controller.quorum.voters"]
            node.settings |= self.settings(node) | self.protection()
            node.format(*self.format_options(node), program=program)
        super().start(program).await_healthy()
        return self

    def settings(self, node: Member) -> dict[str, Any]:
        told = [f"BROKER://{node.address}"] * node.is_broker
        # Kafka 3.9 refuses to advertise the listener of fixed voters.
        if node.is_controller and (self.shape.dynamic_voters or self.shape.release >= "4"):
            told.append(f"CONTROLLER://{node.controller}")
        quorum = {"controller.quorum.voters": self.fixed_voters()}
        if self.shape.dynamic_voters:
            quorum = {"controller.quorum.bootstrap.servers": ",".join(one.controller for one in self.voters)}
        return {
            **({"advertised.listeners": ",".join(told)} if told else {}),
            **quorum,
            "default.replication.factor": 3,
            "min.insync.replicas": 2,
            "auto.create.topics.enable": "false",
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.num.partitions": 3,
            "share.coordinator.state.topic.num.partitions": 3,
            "group.initial.rebalance.delay.ms": 0,
            "broker.session.timeout.ms": self.shape.session_ms,
            "broker.heartbeat.interval.ms": min(2000, self.shape.session_ms // 6),
            # Retention, compaction and snapshots of the metadata happen within a drill.
            "log.initial.task.delay.ms": 1000,
            "log.retention.check.interval.ms": 1000,
            "log.cleaner.backoff.ms": 1000,
            "log.cleaner.dedupe.buffer.size": 1 << 22,
            "metadata.log.max.snapshot.interval.ms": 20_000,
        }

    def controller_login(self) -> str:
        """Kafka's controllers know users of SCRAM only once they have a quorum, so they cannot form one with it."""
        return "certificates" if self.shape.login == "scram" else self.shape.login

    def stores(self, name: str) -> dict[str, Any]:
        tls = self.directory / "tls"
        stores = {"ssl.keystore": tls / f"{name}.p12", "ssl.truststore": tls / "trust.p12"}
        parts = ((key, {"type": "PKCS12", "location": file, "password": PASSWORD}) for key, file in stores.items())
        return {f"{key}.{part}": value for key, its in parts for part, value in its.items()}

    def protection(self) -> dict[str, Any]:
        logins = {"broker": self.shape.login, "controller": self.controller_login()}
        protocols = ",".join(f"{name.upper()}:{PROTOCOLS[login]}" for name, login in logins.items())
        settings: dict[str, Any] = {"listener.security.protocol.map": protocols}
        if self.shape.login == "none":
            return settings
        for name, login in logins.items():
            if login == "certificates":
                settings[f"listener.name.{name}.ssl.client.auth"] = "required"
                continue
            mechanism, users = MECHANISMS[login], f'user_node="{PASSWORD}" user_client="{PASSWORD}"'
            settings[f"listener.name.{name}.sasl.enabled.mechanisms"] = mechanism
            entry = jaas(login, users if login == "plain" else "")
            settings[f"listener.name.{name}.{mechanism.lower()}.sasl.jaas.config"] = entry
            settings[f"sasl.mechanism.{'inter.broker' if name == 'broker' else name}.protocol"] = mechanism
            settings["sasl.enabled.mechanisms"] = mechanism
        return settings | {
            **self.stores("node"),
            "ssl.principal.mapping.rules": "RULE:^CN=([^,]*).*$/$1/",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:node",
        }

    def admin_settings(self, login: str) -> dict[str, Any]:
        settings = {"security.protocol": PROTOCOLS[login]} | (self.stores("node") if login != "none" else {})
        if login in MECHANISMS:
            settings |= {"sasl.mechanism": MECHANISMS[login], "sasl.jaas.config": jaas(login)}
        return settings

    def client_login(self, user: str) -> dict[str, Any]:
        """The settings with which librdkafka logs in as `node` or as `client`."""
        login, tls = self.shape.login, self.directory / "tls"
        if login == "none":
            return {}
        settings = {"security.protocol": PROTOCOLS[login], "ssl.ca.location": f"{tls}/trust.pem"}
        if login == "certificates":
            return settings | dict.fromkeys(("ssl.key.location", "ssl.certificate.location"), f"{tls}/{user}.pem")
        return settings | {"sasl.mechanism": MECHANISMS[login], "sasl.username": user, "sasl.password": PASSWORD}

    def format_options(self, node: Member) -> list[str]:
        options = []
        if self.shape.login == "scram":
            options += [f"--add-scram=SCRAM-SHA-512=[name={user},password={PASSWORD}]" for user in ("node", "client")]
        if self.shape.dynamic_voters:
            voters = ",".join(f"{one.id}@{one.controller}:{one.id:B>21}A" for one in self.voters)
            options += ["--initial-controllers", voters] if node in self.voters else ["--no-initial-controllers"]
        return options

    def command(self, *arguments: str) -> list[str]:
        """The command line of one of Vltava's tools for this cluster."""
        client = ["--bootstrap-server", self.address, "--command-config", f"{self.directory}/admin.properties"]
        return [binary(), *arguments, *client]

    def tool(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.command(*arguments), capture_output=True, text=True, check=False)

    def await_healthy(self) -> None:
        def is_healthy() -> bool:
            dead = [node.id for node in self.servers.values() if not node.is_running()]
            assert not dead, f"these nodes have ended: {dead}; their logs are in {self.directory}"
            status = self.tool("cluster", "status")
            if status.returncode == 0 and "3 of 3 serve" in status.stdout:
                return True
            time.sleep(0.5)
            return False

        until("the cluster is healthy", is_healthy, TIMEOUT)

    def shell(self, verb: str) -> str:
        """The command for a tool that has this process do `verb` with a node."""
        port = self.control.getsockname()[1]
        return f"{sys.executable} -S -c '{ASK}' {port} {verb} {{id}}"

    def obey(self) -> None:
        while True:
            connection, _ = self.control.accept()
            with connection:
                verb, program, id_ = connection.recv(100).decode().split()
                try:
                    self.do(verb, program, self.servers[int(id_)])
                    connection.sendall(b"done")
                except (AssertionError, subprocess.TimeoutExpired) as failure:
                    print(f"{verb} of {program} on node {id_} has failed: {failure}", file=sys.stderr)

    def do(self, verb: str, program: str, node: Member) -> None:
        if verb in ("stop", "restart") and node.is_running() and node.runs == program:
            self.stops.append((time.monotonic(), node.id))
            node.stop()
        if verb in ("start", "restart"):
            if self.failing_starts:
                self.failing_starts -= 1
                raise AssertionError("as planned")
            node.start(program=program)


def jaas(login: str, more: str = "") -> str:
    module = f"org.apache.kafka.common.security.{login}.{login.title()}LoginModule"
    return f'{module} required username="node" password="{PASSWORD}" {more};'
