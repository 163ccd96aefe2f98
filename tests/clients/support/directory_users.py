"""A node that asks a directory, and its users' clients: librdkafka, Java, REST and the console."""

from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from support import apache_kafka
from support.access import PLAIN, AccessNode, Console
from support.messages import Connection
from support.node import until
from support.web import Web

HANDLER = "io.confluent.security.auth.provider.ldap.LdapAuthenticateCallbackHandler"
TOPIC = "pay"
STATUSES = {200: "written", 401: "refused", 403: "denied", 503: "unknown"}


def node_of(folder: Path, settings: dict[str, Any], mechanisms: str = "PLAIN,OAUTHBEARER") -> AccessNode:
    own = {
        "authorizer.groups.enable": "true",
        "listener.name.users.plain.sasl.jaas.config": f'{PLAIN} user_admin="admin";',
        "listener.name.users.plain.sasl.server.callback.handler.class": HANDLER,
    }
    return AccessNode(folder, mechanisms, **own | settings)


def allow(node: AccessNode, group: str) -> None:
    """Creates the topic, for one group."""
    node.web("admin").create(TOPIC)
    node.acl("", "ALL", TOPIC, principal=f"Group:{group}")


def log_in(port: int, name: str, password: str) -> str:
    """One login by PLAIN: "in", "refused", or "closed" without an answer."""
    try:
        with closing(Connection(port)) as connection:
            connection.ask("SaslHandshake", 1, {"mechanism": "PLAIN"})
            told = connection.ask("SaslAuthenticate", 2, {"auth_bytes": f"\0{name}\0{password}".encode()})
    except (EOFError, ConnectionError):
        return "closed"
    return "refused" if told["error_code"] else "in"


def log_of(node: AccessNode) -> str:
    return Path(f"{node.file}.log").read_text()


def connection_of(node: AccessNode) -> dict[str, Any]:
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "reconnect.backoff.max.ms": 500}
    return {"bootstrap.servers": f"127.0.0.1:{node.port}"} | login


class Librdkafka:
    """A producer. Like the other writers, it answers "written", "denied" by an ACL, or "refused" at the login."""

    def __init__(self, node: AccessNode, name: str, password: str) -> None:
        self.is_refused = False
        login = {"sasl.username": name, "sasl.password": password, "log_level": 0, "error_cb": self.note}
        self.settings = connection_of(node) | login
        self.producer = Producer(self.settings | {"enable.idempotence": True})

    def note(self, error: KafkaError) -> None:
        # It reports a connection that ends during a login with the same code.
        self.is_refused |= error.code() == KafkaError._AUTHENTICATION and "Invalid username" in str(error)

    def write(self, value: str) -> str:
        errors: list[KafkaError | None] = []
        try:
            self.producer.produce(TOPIC, value, on_delivery=lambda error, _: errors.append(error))
        except KafkaException as known:
            errors.append(known.args[0])
        until("the record has an outcome", lambda: self.producer.flush(0.1) == 0 or self.is_refused)
        if not errors:
            return "refused"
        if errors[0] is None:
            return "written"
        return "denied" if errors[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED else str(errors[0])

    def reader(self, **more: Any) -> Consumer:
        consumer = Consumer(self.settings | {"group.id": "none", "enable.auto.commit": False} | more)
        consumer.assign([TopicPartition(TOPIC, 0, 0)])
        return consumer


class Java:
    def __init__(self, node: AccessNode, name: str, stack: ExitStack) -> None:
        login = {"sasl.jaas.config": f'{PLAIN} username="{name}" password="{name}-secret";'}
        settings = [f"{key}={value}" for key, value in (connection_of(node) | login).items()]
        started = apache_kafka.start_source("LineWriter", Path(node.file).parent, TOPIC, *settings)
        self.process = stack.enter_context(started)
        stack.callback(self.process.kill)

    def write(self, value: str) -> str:
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(f"{value}\n".encode())
        return str(self.process.stdout.readline().decode().strip())


class Rest:
    def __init__(self, node: AccessNode, name: str, password: str) -> None:
        self.web = Web(node.registry_port, f"{name}:{password}")

    def write(self, value: str) -> str:
        answer = self.web.call("POST", f"/topics/{TOPIC}", {"records": [{"value": value}]}, "json")
        return STATUSES[answer.status]


class ConsoleSession:
    def __init__(self, node: AccessNode, name: str) -> None:
        self.console = Console(node.console_port).log_in(user=name, password=f"{name}-secret")

    def write(self, value: str) -> str:
        return STATUSES[self.console.ask("message-send", topic=TOPIC, value=value).status]


Writer = Librdkafka | Java | Rest | ConsoleSession


def writers_of(node: AccessNode, name: str, stack: ExitStack) -> dict[str, Writer]:
    """A writer of each kind, with an open connection."""
    password = f"{name}-secret"
    writers: dict[str, Writer] = {
        "Java": Java(node, name, stack),
        "librdkafka": Librdkafka(node, name, password),
        "REST": Rest(node, name, password),
        "console": ConsoleSession(node, name),
    }
    assert {kind: writer.write("first") for kind, writer in writers.items()} == dict.fromkeys(writers, "written")
    return writers
