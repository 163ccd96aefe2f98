"""A node with a schema registry, and calls to its listener."""

import base64
import http.client
import json
import os
import subprocess
from typing import Any, NamedTuple, Self

from support.node import Node, binary, free_ports, overrides


class Answer(NamedTuple):
    status: int
    body: Any


class Web:
    """The listener of a schema registry, as one user reaches it."""

    def __init__(self, port: int, user: str = "", source: str = "127.0.0.1") -> None:
        self.port, self.url, self.source = port, f"http://127.0.0.1:{port}", source
        self.login = {"Authorization": f"Basic {base64.b64encode(user.encode()).decode()}"} if user else {}

    def connect(self, seconds: float = 60) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=seconds, source_address=(self.source, 0))

    def call(self, method: str, path: str, body: Any = None, form: str = "", **headers: str) -> Answer:
        """Sends bytes as they are, and other bodies as JSON. `form` is one of version 2, such as `avro`."""
        kind = f"application/vnd.kafka.{form}.v2+json" if form else "application/json"
        sent = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        connection = self.connect()
        try:
            connection.request(method, path.removeprefix(self.url), sent, {"Content-Type": kind} | self.login | headers)
            response = connection.getresponse()
            return Answer(response.status, json.loads(response.read() or "null"))
        finally:
            connection.close()

    def ok(self, method: str, path: str, body: Any = None, form: str = "") -> Any:
        answer = self.call(method, path, body, form)
        assert answer.status < 300, answer
        return answer.body

    def code(self, method: str, path: str, body: Any = None, form: str = "") -> int:
        """The `error_code` of an answer."""
        return int(self.call(method, path, body, form).body["error_code"])

    def cluster(self) -> str:
        return str(self.ok("GET", "/v3/clusters")["data"][0]["metadata"]["self"])

    def create(self, topic: str, partitions: int = 1, configs: dict[str, str] | None = None) -> str:
        """Creates a topic, and returns its address."""
        settings = [{"name": name, "value": value} for name, value in (configs or {}).items()]
        body = {"topic_name": topic, "partitions_count": partitions, "configs": settings}
        return str(self.ok("POST", f"{self.cluster()}/topics", body)["metadata"]["self"])


class RegistryNode(Node):
    """A node of `vltava dev` whose registry's port is known."""

    def start(self, port: int = 0) -> Self:
        self.web = Web(free_ports(1)[0])
        listener = f"schema.registry.listener=127.0.0.1:{self.web.port}"
        self.overrides += overrides(listener, "group.initial.rebalance.delay.ms=0")
        return super().start(port)


def tool(*arguments: str | os.PathLike[str], given: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command of the program, with `given` as its input."""
    return subprocess.run([binary(), *arguments], input=given, capture_output=True, text=True, timeout=120, check=False)
