"""The limits of a broker stop what they are meant for, and nothing else: slow readers, bursts and health checks."""

import select
import socket
import ssl
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

from drills.crowd_requests import acl
from support.messages import Connection, Fields
from support.node import free_ports, overrides, until
from support.nodes import BOTH, Member
from support.web import tool

BALANCER = "127.0.0.2"
LOCAL = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"
CLIENT = b"PROXY TCP4 192.0.2.7 192.0.2.1 513 9092\r\n"
MEMORY = "vltava_response_memory_"
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "proxy.protocol.listeners": "NARROW,SSL",
    "proxy.protocol.addresses": BALANCER,
    "listener.name.narrow.max.connections": 3,
    "ssl.keystore.type": "PEM",
    "ssl.keystore.location": Path(__file__).parents[2] / "src/network/tls/tests/stores/node.pem",
    "serving.threads": 1,
    # Unread responses stay in the node, and Metadata is large with few topics.
    "socket.send.buffer.bytes": 8192,
    "broker.rack": "r" * 32_000,
}


class Guarded(Member):
    """A single node with 512 MiB, so 32 MiB for responses."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, 1, BOTH, "PLAINTEXT")
        self.narrow, self.tls, self.http = free_ports(3)
        self.add_listener("NARROW", self.narrow, self.narrow)
        self.add_listener("SSL", self.tls, self.tls, "SSL")
        self.settings |= SETTINGS | {"controller.quorum.voters": f"1@{self.controller}"}
        self.settings["metrics.prometheus.listener"] = f"127.0.0.1:{self.http}"

    def command(self, program: str, name: str, main: str) -> list[str]:
        return ["prlimit", f"--data={512 << 20}", *super().command(program, name, main)]

    def metric(self, name: str) -> float:
        with urlopen(f"http://127.0.0.1:{self.http}/metrics", timeout=60) as page:
            lines = page.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(name))


class Peer(Connection):
    """A connection from `source` with a small buffer, which begins with `first`."""

    def __init__(self, port: int, source: str, first: bytes = b"") -> None:
        self.socket = socket.socket()
        self.socket.settimeout(20)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        self.socket.bind((source, 0))
        self.socket.connect(("127.0.0.1", port))
        self.socket.sendall(first)

    def is_answered(self) -> bool:
        return bool(select.select([self.socket], [], [], 0)[0])

    def leave(self) -> None:
        """Waits until the node has closed its side too."""
        with self.socket, suppress(ConnectionError):
            self.socket.shutdown(socket.SHUT_WR)
            while self.socket.recv(4096):
                pass


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    node = Guarded(tmp_path_factory.mktemp("guards"))
    node.format()
    try:
        node.start(node.port)
        until("it serves", lambda: "serving" in node.log())
        yield node
    finally:
        node.end()


def test_a_burst_behind_a_balancer_stays_within_the_limit(node: Guarded) -> None:
    peers = [Peer(node.narrow, BALANCER) for _ in range(12)]
    # The listeners share a thread, so by now this one has accepted all that it would.
    Connection(node.port).ask("ApiVersions", 0, {})
    for peer in peers:
        peer.socket.sendall(CLIENT)
        peer.send("ApiVersions", 0, {})
    while peers:
        assert peers[0].receive("ApiVersions", 0)["error_code"] == 0
        assert peers[0].ask("ApiVersions", 0, {})["error_code"] == 0
        assert not any(peer.is_answered() for peer in peers[3:])
        peers.pop(0).close()


def test_health_checks_are_no_failed_logins(node: Guarded) -> None:
    hello = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), hello, server_hostname="a").do_handshake()
    for first in b"", LOCAL, CLIENT, LOCAL + hello.read():
        Peer(node.tls, BALANCER, first).leave()
    Peer(node.tls, "127.0.0.1").leave()
    Peer(node.tls, BALANCER, CLIENT + b"this is not TLS").leave()
    until("the client without TLS is logged", lambda: "handshake has failed" in node.log())
    assert node.metric("kafka_server_socket_server_metrics_failed_authentication_total") == 1
    assert node.log().count("handshake has failed") == 1


def test_a_health_check_over_http_may_have_a_header(node: Guarded) -> None:
    for header in b"", LOCAL, CLIENT:
        check = Peer(node.http, BALANCER, header + b"GET /readyz HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        assert check.take(12) == b"HTTP/1.1 200"


def test_the_log_explains_a_header_from_an_unlisted_balancer(node: Guarded) -> None:
    for port in node.narrow, node.tls:
        Peer(port, "127.0.0.3", LOCAL).leave()
    until("both are explained", lambda: node.log().count("needs its address in proxy.protocol.addresses") == 2)


def test_slow_readers_hold_up_neither_small_nor_shared_responses(node: Guarded) -> None:
    def ask_slowly(count: int, name: str, fields: Fields) -> list[Peer]:
        peers = [Peer(node.port, next(sources)) for _ in range(count)]
        for peer in peers:
            peer.send(name, 1, fields)
        return peers

    sources = (f"127.0.1.{n}" for n in range(1, 255))
    near = Connection(node.port)
    topics = [{"name": f"{n:0249}", "num_partitions": 1, "replication_factor": 1} for n in range(130)]
    near.ask("CreateTopics", 7, {"topics": topics, "timeout_ms": 60_000})
    near.ask("CreateAcls", 3, {"creations": [acl(f"{n:030000}", "a") for n in range(20)]})
    acls: Fields = dict.fromkeys(["resource_type_filter", "pattern_type_filter", "operation", "permission_type"], 1)
    acls |= dict.fromkeys(["resource_name_filter", "principal_filter", "host_filter"])
    until("the broker has all", lambda: len(near.ask("DescribeAcls", 1, acls)["resources"]) == 20)

    # 56 responses of 600 kB fill the memory.
    hogs = ask_slowly(60, "DescribeAcls", acls)
    until("the memory is full", lambda: sum(map(Peer.is_answered, hogs)) >= 56)
    assert near.ask("ListGroups", 2, {})["error_code"] == 0
    assert near.ask("ElectLeaders", 1, {"topic_partitions": None, "timeout_ms": 60_000})["error_code"] == 0
    until("the others wait", lambda: node.metric(MEMORY + "waiting_requests") == 4)
    full = node.metric(MEMORY + "bytes")
    readers = ask_slowly(20, "Metadata", {"topics": None})
    [size] = {struct.unpack(">i", reader.take(4))[0] for reader in readers}
    assert size < node.metric(MEMORY + "bytes") - full < 2 * size

    waiting = [hog for hog in hogs if not hog.is_answered()]
    for peer in {*hogs, *readers} - {*waiting}:
        peer.close()
    assert [len(hog.receive("DescribeAcls", 1)["resources"]) for hog in waiting] == [20] * 4
    until("all memory is free", lambda: node.metric(MEMORY + "bytes") == 0)


@pytest.mark.parametrize(
    ("settings", "level", "words"),
    [
        ("proxy.protocol.addresses=localhost", "error", "proxy.protocol.addresses takes"),
        ("proxy.protocol.addresses=127.0.0.0/33", "error", "proxy.protocol.addresses takes"),
        ("proxy.protocol.addresses=", "warning", "without proxy.protocol.addresses"),
        ("proxy.protocol.listeners=", "warning", "without proxy.protocol.listeners"),
        ("proxy.protocol.listeners=OTHER", "warning", "names OTHER"),
        (
            "strimzi.agent.listener=127.0.0.1:0 listener.name.strimzi-agent.ssl.keystore.type=PEM",
            "error",
            "Strimzi's agent",
        ),
        ("console.listener=127.0.0.1:{port}", "error", "has the port of"),
        ("listener.name.narrow.max.connections=few", "warning", "listener.name.narrow.max.connections"),
        ("audit.log.topic=a/b", "warning", "audit.log.topic"),
    ],
)
def test_the_check_names_what_a_start_cannot_use(node: Guarded, settings: str, level: str, words: str) -> None:
    done = tool("config", "check", node.file, *overrides(*settings.format(port=node.port).split()))
    assert any(line.startswith(level) and words in line for line in done.stdout.splitlines()), done.stdout
    assert done.returncode == (level == "error"), done.stdout
