"""TLS and logins with real clients: every mechanism, in clear text and over TLS, and the errors of refused clients."""

import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient
from kafka import KafkaConsumer, KafkaProducer

from support import TOP
from support.node import Server, binary, free_ports

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]


def make_certificates(directory: Path, days: int = 30) -> None:
    command = [str(TOP / "scripts/make-certs"), str(directory), "node"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env={"PATH": "/usr/bin:/bin", "DAYS": str(days)})


class Secured:
    """A node with listeners for logins, for logins over TLS, and for certificates."""

    def __init__(self, directory: Path) -> None:
        self.certificates = directory / "certificates"
        make_certificates(self.certificates)
        self.clear, self.login, self.login_tls, self.mutual, controller = free_ports(5)
        at = {"CLEAR": self.clear, "LOGIN": self.login, "LOGINTLS": self.login_tls, "MUTUAL": self.mutual}
        listeners = [f"{name}://127.0.0.1:{port}" for name, port in at.items()]
        settings: dict[str, Any] = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": ",".join([*listeners, f"CONTROLLER://127.0.0.1:{controller}"]),
            "advertised.listeners": ",".join(listeners),
            "listener.security.protocol.map": (
                "CLEAR:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT,LOGINTLS:SASL_SSL,MUTUAL:SSL"
            ),
            "inter.broker.listener.name": "CLEAR",
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "group.initial.rebalance.delay.ms": 0,
            "sasl.enabled.mechanisms": ",".join(MECHANISMS),
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.certificates / "node.pem",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.certificates / "trust.pem",
            "listener.name.mutual.ssl.client.auth": "required",
        }
        for name in ("login", "logintls"):
            settings[f"listener.name.{name}.plain.sasl.jaas.config"] = f'{PLAIN} user_alice="pläin secret";'
            for mechanism in MECHANISMS[1:]:
                settings[f"listener.name.{name}.{mechanism.lower()}.sasl.jaas.config"] = f"{SCRAM};"
        self.server = Server(str(directory / "node"), **settings).start(self.clear)
        for mechanism in MECHANISMS[1:]:
            config = f"{mechanism}=[password=pläin secret]"
            tool = [binary(), "configs", "--bootstrap-server", f"127.0.0.1:{self.clear}", "--alter"]
            who = ["--entity-type", "users", "--entity-name", "alice", "--add-config", config]
            subprocess.run([*tool, *who], check=True, stdout=subprocess.DEVNULL)

    def client(self, mechanism: str, tls: bool, **more: Any) -> dict[str, Any]:
        settings = {
            "bootstrap.servers": f"127.0.0.1:{self.login_tls if tls else self.login}",
            "security.protocol": "SASL_SSL" if tls else "SASL_PLAINTEXT",
            "sasl.mechanism": mechanism,
            "sasl.username": "alice",
            "sasl.password": "pläin secret",
        }
        if tls:
            settings["ssl.ca.location"] = str(self.certificates / "trust.pem")
        return settings | more


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    node = Secured(tmp_path_factory.mktemp("secured"))
    yield node
    node.server.end()


def round_trip(settings: dict[str, Any]) -> None:
    """Produces a record and consumes it."""
    topic = "t-" + uuid.uuid4().hex[:8]
    producer = Producer(settings)
    failed: list[Any] = []
    producer.produce(topic, "hello", on_delivery=lambda error, _: failed.append(error) if error else None)
    assert producer.flush(60) == 0 and not failed
    consumer = Consumer({**settings, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    message = None
    for _ in range(60):
        message = message or consumer.poll(1)
    consumer.close()
    assert message is not None and message.value() == b"hello"


def refusal(settings: dict[str, Any]) -> str:
    """The errors of librdkafka for a connection that fails."""
    told: list[KafkaError] = []
    client = AdminClient({**settings, "error_cb": told.append})
    with pytest.raises(KafkaException):
        client.list_topics(timeout=3)
    client.poll(0)
    return " ".join(error.str() for error in told)


@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_every_mechanism_lets_its_user_in(secured: Secured, mechanism: str, tls: bool) -> None:
    round_trip(secured.client(mechanism, tls))


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_unknown_users_and_wrong_passwords_are_refused_alike(secured: Secured, mechanism: str) -> None:
    texts = []
    for wrong in ({"sasl.password": "wrong"}, {"sasl.username": "nobody"}):
        text = refusal(secured.client(mechanism, False, **wrong))
        assert "Authentication failed" in text
        texts.append(text.split("Authentication failed")[1].split("(")[0])
    assert texts[0] == texts[1]


def test_a_client_in_pure_python_logs_in(secured: Secured) -> None:
    settings = {
        "bootstrap_servers": f"127.0.0.1:{secured.login_tls}",
        "security_protocol": "SASL_SSL",
        "sasl_mechanism": "SCRAM-SHA-256",
        "sasl_plain_username": "alice",
        "sasl_plain_password": "pläin secret",
        "ssl_cafile": str(secured.certificates / "trust.pem"),
    }
    producer = KafkaProducer(**settings)
    producer.send("python", b"hello").get(60)
    producer.close()
    consumer = KafkaConsumer("python", auto_offset_reset="earliest", consumer_timeout_ms=60_000, **settings)
    assert next(consumer).value == b"hello"
    consumer.close()


def test_certificates_let_clients_in(secured: Secured, tmp_path: Path) -> None:
    trust = str(secured.certificates / "trust.pem")
    address = f"127.0.0.1:{secured.mutual}"
    settings = {"bootstrap.servers": address, "security.protocol": "SSL", "ssl.ca.location": trust}

    def certificate(directory: Path) -> dict[str, str]:
        store = str(directory / "client.pem")
        return {"ssl.certificate.location": store, "ssl.key.location": store}

    round_trip(settings | certificate(secured.certificates))
    make_certificates(tmp_path)
    assert "SSL" in refusal(settings)
    assert "SSL" in refusal(settings | certificate(tmp_path))
    # A client that does not trust the node says so itself.
    assert "certificate verify failed" in refusal(settings | {"ssl.ca.location": str(tmp_path / "trust.pem")})


def test_a_renewed_certificate_is_shown_without_a_restart(secured: Secured, tmp_path: Path) -> None:
    """Clients that trust only the new authority get in within seconds."""
    make_certificates(tmp_path)
    new = secured.client("PLAIN", True, **{"ssl.ca.location": str(tmp_path / "trust.pem")})
    assert "certificate verify failed" in refusal(new)
    store = secured.certificates / "node.pem"
    old = store.read_bytes()
    store.write_bytes((tmp_path / "node.pem").read_bytes())
    try:
        for _ in range(20):
            try:
                AdminClient(new).list_topics(timeout=3)
                break
            except KafkaException:
                continue
        round_trip(new)
    finally:
        store.write_bytes(old)
