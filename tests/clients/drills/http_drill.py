"""One user sends the largest and worst requests to every route of a node with 512 MiB. Another measures its latency.

See scripts/drill http.
"""

import argparse
import gzip
import http.client
import json
import multiprocessing
import re
import resource
import signal
import socket
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import Producer

from support.access import AccessNode
from support.node import free_ports
from support.web import Web

DELAY_MAX = 1.0
MIB = 1 << 20
JSON = "application/json"
CALLS = """cluster disks troubles health healer actors topics topic topic-create topic-delete topic-extend configs
    configs-alter messages message message-send schemas subject schema schema-owners schema-check groups group
    group-reset group-delete counters acls acl-create acl-delete acl-preset permissions users user-set user-delete
    transactions transaction-abort acts act-undo mirrors mirror-change session login pulse amounts group-commit"""
OF_REGISTRY = """POST/subjects/own.new POST/subjects/own.new/versions POST/compatibility/subjects/own.new/versions
    POST/subjects/denied/versions PUT/config/own.new PUT/mode/own.new PUT/config PUT/copies"""
OF_VERSION_3 = """POST/topics PATCH/topics/own.plain POST/topics/own.plain/configs:alter PUT/topics/own.plain/configs/a
    POST/broker-configs:alter POST/brokers/1/configs:alter POST/acls POST/acls:batch POST/topics/own.plain/records
    POST/topics/own.plain/records:batch"""
LISTS = "brokers topics topics/-/configs brokers/-/configs brokers/1/partition-replicas consumer-groups acls"


class Request(NamedTuple):
    web: Web
    method: str
    path: str
    body: bytes = b""
    kind: str = JSON
    is_packed: bool = False
    seconds: float = 120
    """The client hangs up after this time."""


def text(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def record(name: str, fields: dict[str, Any], **more: Any) -> str:
    listed = [{"name": key, "type": kind} for key, kind in fields.items()]
    return text({"type": "record", "name": name, "fields": listed, **more}).decode()


def form(name: str) -> str:
    return f"application/vnd.kafka.{name}.v2+json"


def send(request: Request) -> str:
    """The status, or the name of the error. The answer is read and dropped."""
    connection = request.web.connect(request.seconds)
    headers = {"Content-Type": request.kind} | request.web.login
    try:
        with suppress(BrokenPipeError, ConnectionResetError):
            packed = {"Content-Encoding": "gzip"} if request.is_packed else {}
            connection.request(request.method, request.path, request.body, headers | packed)
        response = connection.getresponse()
        while response.read(MIB):
            pass
        return str(response.status)
    except (OSError, http.client.HTTPException) as error:
        return type(error).__name__
    finally:
        connection.close()


def shapes(size: int) -> dict[str, bytes]:
    """Bodies of about this size, with the fields of many routes."""
    lists = ("references", "records", "entries", "data", "configs", "headers", "partitions")
    names = ("subject", "schema", "topic", "topic_name", "group", "user", "password", "name", "find", "value")
    usual = {"subject": "own.new", "type": "AVRO", "schema": '"int"', "topic": "own.plain", "from": "oldest"}
    return {
        "small objects": text(usual | {name: [{"": 0}] * (size // 8 // len(lists)) for name in lists}),
        "many keys": text(usual | {"configs": {f"{at:x}": "" for at in range(size // 12)}}),
        "long names": text(usual | dict.fromkeys(names, "%" * (size // len(names)))),
        "nesting": b'{"references":[' + b",".join([b"[" * 100 + b"]" * 100] * (size // 201)) + b"]}",
    }


def prepare(node: AccessNode) -> None:
    """bob owns all that begins with `own.`, and alice her topic."""
    admin = node.web("admin")
    for user, name, kind in [("bob", "own.", "TOPIC"), ("bob", "/subjects/own.", "TOPIC"), ("bob", "own.", "GROUP")]:
        node.acl(user, "ALL", name, kind, pattern_type="PREFIXED")
    node.acl("alice", "ALL", "orders")
    for topic in ("orders", "own.plain", "own.large", "own.bombs", "own.headers"):
        admin.create(topic, configs={"max.message.bytes": str(8 * MIB)})
    admin.ok("PUT", "/config/orders-key", {"compatibility": "NONE"})
    admin.ok("PUT", "/config/own.uses", {"compatibility": "FULL_TRANSITIVE"})
    wide = record("Wide", {f"f{at}": "int" for at in range(25_000)})
    admin.ok("POST", "/subjects/own.wide/versions", {"schema": wide})
    for at in range(1, 201):
        copy = {"subject": "own.uses", "version": at, "id": 100 + at, "references": [reference("Wide")]}
        admin.ok("PUT", "/copies", copy | {"schema": record("Use", {"wide": "Wide"}, doc=str(at))})
    for at in range(15):
        dense = record(f"Dense{at}", {}, x=[0] * 490_000)
        admin.ok("PUT", "/copies", {"subject": f"own.dense{at}", "version": 1, "id": 400 + at, "schema": dense})
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    login |= {"sasl.username": "bob", "sasl.password": "bob", "bootstrap.servers": f"127.0.0.1:{node.port}"}
    plain = Producer(dict(login))
    packing = Producer({"compression.type": "zstd", "message.max.bytes": 1 << 27, **login})
    for at in range(60):
        plain.produce("own.large", bytes(900_000))
        packing.produce("own.bombs", bytes((11, 60)[at % 2] * MIB))
        packing.produce("own.headers", b"", headers=[("h", bytes(50_000))] * 200)
        assert plain.flush(60) == packing.flush(60) == 0
    for topic in ("own.large", "own.bombs", "own.headers"):
        assert admin.ok("GET", f"/topics/{topic}/partitions/0/offsets")["end_offset"] == 60


def reference(name: str) -> dict[str, Any]:
    return {"name": name, "subject": f"own.{name.lower()}", "version": 1}


def bad_bodies(node: AccessNode) -> Iterator[tuple[str, list[Request]]]:
    """Each shape to each route that takes a body."""
    bob, console = node.web("bob"), node.console("bob")
    cluster = bob.cluster().removeprefix(bob.url)
    instance = bob.ok("POST", "/consumers/own.idle")["base_uri"].removeprefix(bob.url)

    def routes(names: str, prefix: str = "") -> list[tuple[str, str]]:
        return [(name.partition("/")[0], f"{prefix}/{name.partition('/')[2]}") for name in names.split()]

    of_instance = routes("POST/subscription POST/assignments POST/offsets GET/offsets POST/positions", instance)
    of_rest = routes(OF_VERSION_3, cluster) + routes("POST/consumers/own.g POST/topics/own.plain") + of_instance
    for service, web, size, places in [
        ("registry", bob, 3 * MIB, routes(OF_REGISTRY)),
        ("REST", bob, 8 * MIB, of_rest),
        ("console", console, 8 * MIB, [("POST", f"/api/{name}") for name in CALLS.split()]),
    ]:
        kind = form("json") if service == "REST" else JSON
        for name, body in shapes(size - 10_000).items():
            yield f"{service}: {name}", [Request(web, *place, body, kind) for place in places]
        for name, spaces in (("gzip", size - 10), ("a bomb of gzip", 200 * MIB)):
            bomb = gzip.compress(b"{" + b" " * spaces + b"}")
            yield f"{service}: {name}", [Request(web, *place, bomb, kind, is_packed=True) for place in places]


def much_work(node: AccessNode) -> Iterator[tuple[str, list[Request]]]:
    """Valid requests whose work, records or answers grow."""
    bob, console = node.web("bob"), node.console("bob")
    cluster = bob.cluster().removeprefix(bob.url)
    get, post = partial(Request, bob, "GET"), partial(Request, bob, "POST")

    def call(name: str, /, **fields: Any) -> Request:
        return Request(console, "POST", f"/api/{name}", text(fields), seconds=5)

    use = text({"schema": record("Use", {"wide": "Wide"}, doc="new"), "references": [reference("Wide")]})
    yield "lists of schemas", [get(f"/schemas?format={it}", seconds=5) for it in ("resolved", "serialized", "")]
    paths = ("/compatibility/subjects/own.uses/versions", "/subjects/own.uses/versions", "/subjects/own.uses")
    yield "transitive checks", [post(path, use, seconds=5) for path in paths]
    dense = [{"schema": '"int"', "references": [reference(f"Dense{at}") for at in range(n)]} for n in (1, 15)]
    yield "dense references", [post("/subjects/own.heavy/versions", text(body), seconds=5) for body in dense]
    yield "large schemas", [get("/schemas/ids/400"), call("schemas"), call("subject", subject="own.uses")]
    yield "differences", [call("schema", subject="own.dense0", version=1, against=1)]
    yield "lists", [get(f"{cluster}/{path}") for path in LISTS.split()]
    ids = [{"value_schema_id": 400 + at, "records": [{"value": {}}]} for at in range(15)]
    yield "records of many schemas", [post("/topics/own.plain", text(it), form("avro"), seconds=5) for it in ids]
    field = {"name": "f", "type": "string", "default": "x" * 900_000}
    defaults = {"value_schema": record("Defaults", {}).replace("[]", text([field]).decode())}
    grown = text(defaults | {"records": [{"value": {}}] * 10_000})
    yield "records of defaults", [post("/topics/own.plain", grown, form("avro"), seconds=5)]
    entries = text({"entries": [{"id": str(at), "headers": [{"name": ""}] * 9_000} for at in range(70)]})
    yield "headers", [post(f"{cluster}/topics/own.plain/records:batch", entries)]
    yield "streams", [post(f"{cluster}/topics/own.plain/records", b"{}" * 20_000, seconds=5)]
    for topic in ("own.large", "own.bombs", "own.headers"):
        chosen: list[dict[str, list[str]]] = [{}, {"texts": ["absent"]}]
        searches = [call("messages", topic=topic, conditions=it, **{"from": "oldest"}) for it in chosen]
        yield f"console: {topic}", [*searches, *(call("message", topic=topic, partition=0, offset=n) for n in (0, 1))]
        urls = []
        for at in range(300):
            asked = {"format": ("binary", "string")[at % 2], "auto.offset.reset": "earliest"}
            if url := bob.call("POST", f"/consumers/{topic}", asked).body.get("base_uri"):
                bob.ok("POST", f"{url}/assignments", {"partitions": [{"topic": topic, "partition": 0}]})
                urls.append(url.removeprefix(bob.url))
        yield f"instances: {topic}", [get(f"{url}/records?max_bytes=1") for url in urls]
        for url in urls:
            bob.call("DELETE", url)
    wrong = [Web(node.registry_port, f"bob:{at}") for at in range(50)]
    yield "wrong passwords", [Request(web, "GET", "/subjects") for web in wrong]


def hold_connections(node: AccessNode, metrics_port: int) -> None:
    """Sends long heads without an end, and asks for large answers without reading them."""
    login = "".join(f"{name}: {value}\r\n" for name, value in node.web("bob").login.items())
    unread, endless = f"GET /schemas/ids/400 HTTP/1.1\r\n{login}\r\n", "GET / HTTP/1.1\r\nA: " + "x" * 31_000
    floods = [(node.registry_port, unread, 2_000), (node.registry_port, endless, 2_000)]
    floods += [(node.console_port, endless, 200), (metrics_port, endless[:7_000], 200)]
    with ExitStack() as stack:
        for at, (port, head, count) in enumerate(floods):
            for _ in range(count):
                with suppress(OSError):
                    source = (f"127.0.0.{2 + at}", 0)
                    stack.enter_context(socket.create_connection(("127.0.0.1", port), 5, source)).send(head.encode())
        time.sleep(3)


def measure(node: AccessNode, orders: Connection) -> None:
    """alice uses each HTTP service all the time. Each query gets her slowest call since the last one."""
    alice, console = node.web("alice"), node.console("alice")
    calls = {
        "a known schema": lambda: alice.call("POST", "/subjects/orders-value/versions", {"schema": '"int"'}),
        "a new schema": lambda: alice.call(
            "POST", "/subjects/orders-key/versions", {"schema": record("A", {}, doc=str(time.time()))}
        ),
        "a record": lambda: alice.call("POST", "/topics/orders", {"records": [{"value": 1}]}, "json"),
        "the console": lambda: console.ask("messages", topic="orders", **{"from": "newest"}),
    }
    slowest = (0.0, "")
    while True:
        for name, call in calls.items():
            began = time.monotonic()
            try:
                outcome = str(call().status)
            except (OSError, http.client.HTTPException) as error:
                outcome = type(error).__name__
            took = time.monotonic() - began
            slowest = max(slowest, (took, name) if outcome == "200" else (float("inf"), f"{name}: {outcome}"))
        if orders.poll(0.1):
            orders.recv()
            orders.send(slowest)
            slowest = (0.0, "")


def drill(node: AccessNode, metrics_port: int, at_once: int, only: str) -> bool:
    prepare(node)
    orders, theirs = multiprocessing.Pipe()
    # In a process of its own, so that the senders' threads do not slow it.
    measuring = multiprocessing.get_context("fork").Process(target=measure, args=(node, theirs), daemon=True)
    measuring.start()

    def report(name: str, outcomes: str = "") -> bool:
        orders.send(None)
        took, call = orders.recv()
        if node.process.poll() is not None:
            sys.exit(f"FAILED  {name}: the node has ended\n{Path(node.file + '.log').read_text()[-1_000:]}")
        verdict = "ok    " if took < DELAY_MAX else "FAILED"
        print(f"{verdict}  {name:28} {node.peak_mib():4} MiB  {took:5.2f} s for {call:15} {outcomes}", flush=True)
        return bool(took < DELAY_MAX)

    verdicts = [report("at rest")]
    with ThreadPoolExecutor(at_once) as senders:
        for cases in (bad_bodies, much_work):
            for name, requests in cases(node):
                if re.search(only, name):
                    outcomes = Counter(senders.map(send, requests * -(-at_once // len(requests))))
                    verdicts.append(report(name, " ".join(f"{n}*{it}" for it, n in sorted(outcomes.items()))))
    if re.search(only, "connections"):
        hold_connections(node, metrics_port)
        verdicts.append(report("connections"))
    return all(verdicts)


def main() -> None:
    parser = argparse.ArgumentParser(prog="http-drill")
    parser.add_argument("--at-once", type=int, default=100, help="the requests under way")
    parser.add_argument("--only", default="", help="only the cases whose names match this pattern")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    [metrics_port] = free_ports(1)
    more: dict[str, Any] = {"metrics.prometheus.listener": f"127.0.0.1:{metrics_port}"}
    with tempfile.TemporaryDirectory() as directory, AccessNode(Path(directory), **more) as node:
        is_right = drill(node, metrics_port, options.at_once, options.only)
    sys.exit(0 if is_right else 1)


if __name__ == "__main__":
    main()
