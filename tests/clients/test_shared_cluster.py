"""Many clients on one cluster: who they are, also behind a load balancer, and that the loud ones get their answers."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer

from drills import crowd
from support.messages import Connection
from support.node import free_ports, listens, until
from support.nodes import Nodes, combined
from support.web import tool

HAPROXY, BALANCER = Path("/usr/sbin/haproxy"), "127.0.0.2"
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.outside.plain.sasl.jaas.config": f'{crowd.PLAIN} required user_shop="shop";',
    "group.initial.rebalance.delay.ms": 0,
    "proxy.protocol.listeners": "OUTSIDE",
    "proxy.protocol.addresses": BALANCER,
}
LOGIN = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "shop"}

pytestmark = pytest.mark.skipif(not HAPROXY.exists() and "CI" not in os.environ, reason="HAProxy is not installed")


class Site(Nodes):
    """Three nodes. Clients reach `outside` through HAProxy's ports `front`."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, combined(3), SETTINGS)
        self.outside, self.front = free_ports(3), free_ports(3)
        self.shop = {"bootstrap.servers": f"127.0.0.1:{self.front[0]}", "sasl.password": "shop", **LOGIN}
        text = "defaults\n mode tcp\n timeout connect 30s\n timeout client 5m\n timeout server 5m\n"
        for node, port, front, header in zip(self.brokers, self.outside, self.front, ("", "-v2", "-v2")):
            node.add_listener("OUTSIDE", port, front, "SASL_PLAINTEXT")
            text += f"listen node{node.id}\n bind 127.0.0.1:{front}\n"
            text += f" server only 127.0.0.1:{port} source {BALANCER} send-proxy{header} check\n"
        self.haproxy = folder / "haproxy.cfg"
        self.haproxy.write_text(text)

    def run(self, *arguments: str) -> str:
        done = tool(*arguments, "--bootstrap-server", self.address)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("shared"))
    try:
        site.format().start()
        until("all brokers serve", lambda: site.run("broker-api-versions").count("(id: ") == 3)
        for name in "orders", "unused":
            site.run("topics", "--create", "--topic", name, "--replica-assignment", "1,2,3")
        allowed = ["--allow-principal", "User:shop", "--allow-host", "127.0.0.1", "--operation", "All"]
        site.run("acls", "--add", *allowed, "--topic", "orders", "--group", "billing")
        with subprocess.Popen([HAPROXY, "-db", "-f", site.haproxy]) as haproxy:
            try:
                until("HAProxy listens", lambda: all(map(listens, site.front)))
                yield site
            finally:
                haproxy.kill()
    finally:
        site.end()


def test_clients_behind_haproxy_are_known_by_their_own_address(site: Site) -> None:
    producer, failures = Producer(site.shop | {"client.id": "till\n7"}), []
    for partition in range(3):
        producer.produce("orders", b"tea", partition=partition, on_delivery=lambda error, _: failures.append(error))
    assert producer.flush(60) == 0 and failures == [None] * 3
    consumer = Consumer(site.shop | {"client.id": "bills", "group.id": "billing", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    assert [message.value() for message in consumer.consume(3, 60)] == [b"tea"] * 3

    everybody = json.loads(site.run("clients", "--json", "--seconds", "1"))["clients"]
    [till] = [client for client in everybody if client["clientId"] == "till\n7"]
    assert (till["user"], till["address"]) == ("User:shop", "127.0.0.1")
    assert till["connections"] >= 3 and "confluent-kafka-python" in till["software"]
    assert "till\\n7" in site.run("clients", "--seconds", "1", "--top", "100")
    users = json.loads(site.run("clients", "--json", "--seconds", "1", "--topic", "orders"))["clients"]
    uses = {client["clientId"]: (bool(client["lastWrite"]), bool(client["lastRead"])) for client in users}
    assert uses == {"till\n7": (True, False), "bills": (False, True)}
    assert site.run("clients", "--topic", "unused").startswith("No client has written or got records of unused since")
    consumer.close()


def test_the_list_of_clients_needs_a_permission(site: Site, tmp_path: Path) -> None:
    file = tmp_path / "shop.properties"
    jaas = f'sasl.jaas.config={crowd.PLAIN} required username="shop" password="shop";'
    file.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{jaas}\n")
    done = tool("clients", "--bootstrap-server", site.shop["bootstrap.servers"], "--command-config", file)
    assert done.returncode == 1 and not done.stdout and "uthoriz" in done.stderr


def test_a_header_from_an_address_that_is_not_listed_is_refused(site: Site) -> None:
    direct = Connection(site.outside[0])
    assert direct.ask("ApiVersions", 0, {})["error_code"] == 0
    forged = Connection(site.outside[0])
    forged.socket.sendall(b"PROXY TCP4 10.0.0.7 127.0.0.1 513 9092\r\n")
    with pytest.raises((EOFError, ConnectionError)):
        forged.ask("ApiVersions", 0, {})


def test_a_topic_is_not_called_unused_while_a_broker_is_down(site: Site) -> None:
    site.servers[3].stop()
    until("the broker is fenced", lambda: site.run("broker-api-versions").count("(id: ") == 2)
    done = tool("clients", "--topic", "unused", "--bootstrap-server", site.address)
    assert (done.returncode, done.stdout) == (3, "It is unknown whether a client uses unused.\n")
    assert "broker 3" in done.stderr
    site.servers[3].start()


def test_a_crowd_gets_an_answer_to_the_large_requests_of_every_api(tmp_path: Path) -> None:
    # A debug build on a busy machine can miss the default timeouts. The drill holds an optimised one to them.
    patient = crowd.SETTINGS | {"controller.quorum.fetch.timeout.ms": 30_000, "broker.session.timeout.ms": 60_000}
    watch = crowd.drill(tmp_path, scale=0.01, seconds=1, few=2, settings=patient)
    assert watch.waits_ms.keys() == {"each at once", "few", "many", "slowly"}
