"""Measures the schema registry, or runs an acceptance suite against it, on brokers of its own.

usage: scripts/drill schemas measure [SCHEMAS [RECORDS]]   10000 schemas, and 5000000 records in each round
       scripts/drill schemas accept CHECKOUT SUITE         the suite of github.com/axonops/axonops-schema-registry

VLTAVA names the program (target/release/vltava).

`measure` prints the time of a look-up by id, the time from a restart to the first answer, the memory, and the
throughput of a producer to a validated topic beside an ordinary one.

`accept` builds nothing. SUITE, an argument or a variable, is the compiled test program of the checkout's `tests/bdd`;
CHECKOUT has its scenarios. It runs those that the suite also runs against Confluent's registry, at one of three
brokers that has to forward each change.
"""

import http.client
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from support.node import binary
from support.nodes import Member, Nodes, combined

ROUNDS = 5
# The tags of the scenarios that the suite leaves out for Confluent's registry.
LEFT_OUT = (
    "operational import axonops-only contexts pending-impl data-contracts auth oidc jwt mtls kms mcp analysis audit "
    "audit-outputs memory postgres mysql cassandra"
)


def ask(connection: http.client.HTTPConnection, method: str, path: str, body: object = None) -> Any:
    connection.request(method, path, None if body is None else json.dumps(body).encode())
    response = connection.getresponse()
    answer = json.loads(response.read())
    if response.status != 200:
        raise ConnectionError(f"{method} {path}: {answer}")
    return answer


class Broker:
    """A node that is broker and controller, with a registry."""

    def __init__(self, node: Member, registry_port: int) -> None:
        self.node, self.registry = node, f"127.0.0.1:{registry_port}"

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(self.registry, timeout=60)

    def wait_for(self, path: str) -> None:
        deadline = time.monotonic() + 120
        while True:
            try:
                ask(self.connect(), "GET", path)
            except OSError:
                if self.node.process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(self.node.log())
                time.sleep(0.005)
            else:
                return

    def tool(self, name: str, line: str) -> str:
        command = [binary(), name, "--bootstrap-server", self.node.address, *line.split()]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    def memory_mib(self) -> float:
        status = Path(f"/proc/{self.node.process.pid}/status").read_text()
        return int(status.split("RssAnon:")[1].split()[0]) / 1024


def start_brokers(stack: ExitStack, count: int) -> list[Broker]:
    nodes = Nodes(Path(stack.enter_context(tempfile.TemporaryDirectory())), combined(count), {})
    brokers = [Broker(nodes.servers[id_], port) for id_, port in nodes.open_http("schema.registry.listener").items()]
    stack.callback(nodes.end)
    nodes.format().start()
    for broker in brokers:
        broker.wait_for("/subjects")
    return brokers


def schema(number: int) -> dict[str, str]:
    """An Avro record of about 1 KB."""
    fields = [{"name": f"field_{at}", "type": ["null", "string"], "default": None} for at in range(16)]
    return {"schema": json.dumps({"type": "record", "name": f"Record{number}", "fields": fields})}


def restart_seconds(broker: Broker, path: str) -> float:
    broker.node.stop()
    began = time.monotonic()
    broker.node.start()
    broker.wait_for(path)
    return time.monotonic() - began


def measure_registry(broker: Broker, count: int) -> None:
    def register(numbers: range) -> None:
        connection = broker.connect()
        for number in numbers:
            ask(connection, "POST", f"/subjects/topic-{number}-value/versions", schema(number))

    register(range(1, 2))
    empty_seconds, empty_mib = restart_seconds(broker, "/schemas/ids/1"), broker.memory_mib()
    began = time.monotonic()
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(register, [range(2 + at, count + 1, 4) for at in range(4)]))
    print(f"{count} schemas of 1 KB: {count / (time.monotonic() - began):.0f} registered a second")
    seconds = restart_seconds(broker, f"/schemas/ids/{count}")
    print(f"from a restart to the first answer: {seconds:.2f} s ({empty_seconds:.2f} s with one schema)")
    print(f"memory: {broker.memory_mib():.1f} MiB ({empty_mib:.1f} MiB with one schema)")
    connection, times = broker.connect(), []
    for number in range(1, count + 1):
        began = time.perf_counter()
        ask(connection, "GET", f"/schemas/ids/{number}")
        times.append(1000 * (time.perf_counter() - began))
    middle, slow = statistics.median(times), statistics.quantiles(times, n=100)[98]
    print(f"a look-up by id, with this client's time: median {middle:.3f} ms, 99th percentile {slow:.3f} ms")


def measure_validation(broker: Broker, records: int) -> None:
    payload = broker.node.directory / "payload"
    payload.write_bytes(b"\0\0\0\0\1" + b"x" * 95 + b"\n")
    ask(broker.connect(), "POST", "/subjects/validated-value/versions", schema(1))
    for codec in ("none", "lz4"):
        rates: dict[str, list[float]] = {"ordinary": [], "validated": []}
        cpu = dict.fromkeys(rates, 0.0)
        # The topics take turns, and so do their places in a round.
        for topic in [one for at in range(ROUNDS) for one in sorted(rates, reverse=at % 2 == 1)]:
            validates = str(topic == "validated").lower()
            broker.tool("topics", f"--create --topic {topic} --config confluent.value.schema.validation={validates}")
            before = broker.node.cpu_seconds()
            said = broker.tool(
                "producer-perf-test",
                f"--topic {topic} --num-records {records} --throughput -1 --payload-file {payload} "
                f"--command-property compression.type={codec}",
            )
            cpu[topic] += broker.node.cpu_seconds() - before
            if not broker.tool("get-offsets", f"--topic {topic}").strip().endswith(f":{records}"):
                sys.exit(f"not all records were written to {topic}: {said}")
            rates[topic].append(float(re.findall(r"([\d.]+) records/sec", said)[-1]))
            broker.tool("topics", f"--delete --topic {topic}")
        ordinary, validated = (statistics.median(rates[topic]) for topic in rates)
        nanos = [f"{1e9 * cpu[topic] / ROUNDS / records:.0f}" for topic in rates]
        print(
            f"records of 100 bytes, compression {codec}: {ordinary:.0f} a second, validated {validated:.0f} "
            f"({100 * (validated / ordinary - 1):+.1f} %); the broker's CPU a record: {' and '.join(nanos)} ns"
        )


def accept(brokers: list[Broker], checkout: Path, suite: Path) -> int:
    """Returns 0 if all scenarios pass."""
    ask(brokers[0].connect(), "PUT", "/mode", {"mode": "READWRITE"})
    described = brokers[0].tool("topics", "--describe --topic _schemas")
    leader = int(re.findall(r"Leader: (\d+)", described)[0]) - 1
    chosen = os.environ.get("BDD_TAGS") or " && ".join(f"~@{tag}" for tag in LEFT_OUT.split())
    failed = 0
    # The scenarios about metrics expect the broker that writes.
    for broker, tags in ((brokers[leader - 1], "~@metrics"), (brokers[leader], "@metrics")):
        variables = {
            "BDD_BACKEND": "confluent",
            "BDD_REGISTRY_URL": f"http://{broker.registry}",
            "BDD_TAGS": f"{chosen} && {tags}",
        }
        command = [str(suite), "-test.run", "TestFeatures", "-test.timeout", "30m"]
        failed |= subprocess.run(
            command, cwd=checkout / "tests/bdd", env=os.environ | variables, check=False
        ).returncode
    return failed


def main() -> int:
    with ExitStack() as stack:
        match sys.argv[1:]:
            case ["measure", *numbers] if len(numbers) <= 2:
                count, records = [*map(int, numbers), *[10_000, 5_000_000][len(numbers) :]]
                (broker,) = start_brokers(stack, 1)
                measure_registry(broker, count)
                measure_validation(broker, records)
                return 0
            case ["accept", checkout, *named] if len(named) <= 1:
                suite = Path(named[0] if named else os.environ.get("SUITE", "")).resolve()
                if not suite.is_file():
                    sys.exit("SUITE must be the test program of tests/bdd, compiled with the tag bdd")
                return accept(start_brokers(stack, 3), Path(checkout), suite)
            case _:
                print(__doc__, file=sys.stderr)
                return 2


if __name__ == "__main__":
    sys.exit(main())
