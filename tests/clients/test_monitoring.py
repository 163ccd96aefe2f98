"""Monitoring as its users see it: a real Prometheus with the example's rules, the dashboards, and the health checks."""

import json
import re
import shutil
import subprocess
import tempfile
import threading
import urllib.error
import urllib.parse
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from support import TOP
from support.node import Node, Process, binary, free_ports, until

ALERTS = TOP / "config/prometheus/alerts.yml"
CRUISE_CONTROL = TOP / "config/prometheus/cruise-control.yml"
ALERT_TESTS = TOP / "tests/clients/support/alerts.test.yml"
DASHBOARDS = sorted((TOP / "config/grafana").glob("*.json"))

needs_prometheus = pytest.mark.skipif(
    not (shutil.which("prometheus") and shutil.which("promtool")), reason="Prometheus is not installed"
)


def get(port: int, path: str, **parameters: str) -> tuple[int, str]:
    query = "?" + urllib.parse.urlencode(parameters) if parameters else ""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}{query}", timeout=30) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


class Prometheus(Process):
    """Scrapes nodes every few seconds, by their metrics ports."""

    def __init__(self, directory: str, *targets: int) -> None:
        (self.port,) = free_ports(1)
        config = {
            "global": {"scrape_interval": "5s", "scrape_timeout": "5s", "evaluation_interval": "5s"},
            "rule_files": [str(ALERTS), str(CRUISE_CONTROL)],
            "scrape_configs": [
                {"job_name": "vltava", "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in targets]}]}
            ],
        }
        # JSON is YAML.
        (Path(directory) / "prometheus.yml").write_text(json.dumps(config))
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]
        command = ["prometheus", *options, f"--web.listen-address=127.0.0.1:{self.port}"]
        self.spawn(command, f"{directory}/prometheus.log", cwd=directory)
        until("Prometheus is ready", self.is_ready)

    def is_ready(self) -> bool:
        try:
            return get(self.port, "/-/ready")[0] == 200
        except OSError:
            return False

    def query(self, expression: str) -> list[Any]:
        status, text = get(self.port, "/api/v1/query", query=expression)
        assert status == 200, f"{expression}: {text}"
        result: list[Any] = json.loads(text)["data"]["result"]
        return result


class Work:
    """Clients that keep a node busy: a producer with transactions, and a consumer in a group."""

    def __init__(self, node: Node) -> None:
        self.address, self.topic, self.group = node.address, "work-" + uuid.uuid4().hex[:8], "readers"
        admin = AdminClient({"bootstrap.servers": node.address})
        admin.create_topics([NewTopic(self.topic, 4, 1)])[self.topic].result(60)
        self.is_over = threading.Event()
        self.threads = [threading.Thread(target=work) for work in (self.produce, self.consume)]
        for thread in self.threads:
            thread.start()

    def produce(self) -> None:
        producer = Producer({"bootstrap.servers": self.address, "transactional.id": "work", "linger.ms": 1})
        producer.init_transactions(60)
        while not self.is_over.is_set():
            producer.begin_transaction()
            for number in range(100):
                producer.produce(self.topic, b"x" * 100, str(number))
            producer.commit_transaction(60)

    def consume(self) -> None:
        settings = {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 200}
        consumer = Consumer({"bootstrap.servers": self.address, "group.id": self.group, **settings})
        consumer.subscribe([self.topic])
        while not self.is_over.is_set():
            consumer.poll(0.1)
        consumer.close()

    def end(self) -> None:
        self.is_over.set()
        for thread in self.threads:
            thread.join(60)


def tool(*arguments: str) -> None:
    subprocess.run([binary(), *arguments], check=True, stdout=subprocess.DEVNULL)


@pytest.fixture(scope="module")
def watched() -> Iterator[tuple[Prometheus, Work, int]]:
    """A busy node and an idle one with TLS, both scraped."""
    ports = free_ports(2)
    with tempfile.TemporaryDirectory() as directory:
        listener = "metrics.prometheus.listener=127.0.0.1:{}"
        busy = Node(f"{directory}/busy", listener.format(ports[0]), "client.telemetry.series.max=10000").start()
        secure = Process()
        command = [binary(), "dev", "--secure", "--dir", f"{directory}/secure", "--port", "0", "--override"]
        secure.spawn([*command, listener.format(ports[1])], f"{directory}/secure.log", stdout=subprocess.DEVNULL)
        metrics = "--alter --name all --metrics * --interval 1000"
        tool("client-metrics", "--bootstrap-server", busy.address, *metrics.split())
        tool("topics", "--bootstrap-server", busy.address, "--create", "--topic=lake", "--config=iceberg.mode=bytes")
        prometheus, work = Prometheus(directory, *ports), Work(busy)
        yield prometheus, work, ports[0]
        work.end()
        for process in (prometheus, secure, busy):
            process.end()


def until_answered(prometheus: Prometheus, expression: str) -> None:
    """Waits for two scrapes at least, and as long as a slow machine needs."""
    until(f"there is an answer to {expression}", lambda: prometheus.query(expression), 180)


@needs_prometheus
def test_rules_are_sound() -> None:
    for command in (
        ["check", "rules", str(ALERTS), str(CRUISE_CONTROL)],
        ["test", "rules", str(ALERT_TESTS)],
    ):
        done = subprocess.run(["promtool", *command], check=False, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr


@needs_prometheus
def test_every_name_in_an_alert_is_there(watched: tuple[Prometheus, Work, int]) -> None:
    names = set(re.findall(r"\b(?:kafka|vltava|process)_[a-z_]+\b", re.sub(r"#.*", "", ALERTS.read_text())))
    assert len(names) > 10
    # Only nodes with tiered storage, mirrors, masks or other services have these. The page lists their series.
    starts = ("vltava_remote_", "vltava_diskless_", "vltava_mirror_", "vltava_master_key_", "vltava_service_")
    rare = {name for name in names if name.startswith((*starts, "vltava_masked_reader_"))}
    assert all(f"| `{name}` |" in (TOP / "docs/reference/metrics.md").read_text() for name in rare)
    for name in sorted(names - rare):
        until_answered(watched[0], name)


@needs_prometheus
@pytest.mark.parametrize("dashboard", DASHBOARDS, ids=lambda path: path.stem)
def test_every_panel_shows_something(watched: tuple[Prometheus, Work, int], dashboard: Path) -> None:
    prometheus, _, port = watched
    board = json.loads(dashboard.read_text())
    values = {"$__rate_interval": "30s", "$instance": f"127.0.0.1:{port}", "$topic": ".*", "$group": ".*"}
    panels = [panel for panel in board["panels"] if panel["type"] != "row"]
    assert len(panels) >= 10
    for panel in panels:
        for target in panel["targets"]:
            expression = target["expr"]
            for name, value in values.items():
                expression = expression.replace(name, value)
            assert "$" not in expression, expression
            until_answered(prometheus, expression)
    for variable in board["templating"]["list"][1:]:
        series = re.fullmatch(r"label_values\((\w+), (\w+)\)", variable["definition"])
        assert series, variable["definition"]
        assert prometheus.query(f'{series[1]}{{{series[2]}!=""}}')


@needs_prometheus
def test_cruise_control_finds_the_series_of_a_broker_without_clients(watched: tuple[Prometheus, Work, int]) -> None:
    prometheus, _, busy_port = watched
    rules = re.findall(r"record: (\w+)\n +labels: {(\w+): (\w+)}", CRUISE_CONTROL.read_text())
    assert len(rules) == CRUISE_CONTROL.read_text().count("record:")
    for name, label, value in rules:
        # Only a node with partitions has their sizes.
        instance = "" if value == "Size" else f'instance!="127.0.0.1:{busy_port}"'
        kinds = ["Produce", "FetchConsumer", "FetchFollower"] if "RequestMetrics" in name else [""]
        for kind in kinds:
            until_answered(prometheus, f'{name}{{{label}="{value}",request="{kind}",{instance}}} >= 0')


@needs_prometheus
def test_clients_push_their_metrics(watched: tuple[Prometheus, Work, int]) -> None:
    pushed = '{__name__=~"client_telemetry_org_apache_kafka_.*"}'
    until_answered(watched[0], pushed)


def test_a_node_reports_its_health(own_node_with: Callable[..., Node]) -> None:
    (port,) = free_ports(1)
    node = own_node_with(f"metrics.prometheus.listener=127.0.0.1:{port}", "logging.format=json")
    for path in ("/healthz", "/readyz"):
        status, text = get(port, path)
        assert (status, json.loads(text)) == (200, {"status": "ok", "causes": []}), path
    assert get(port, "/readyz", format="text") == (200, "ok\n")
    # A level changes while the node runs, and each line of its log is an object.
    loggers = "--entity-type broker-loggers --entity-name 1 --alter --add-config root=DEBUG"
    tool("configs", "--bootstrap-server", node.address, *loggers.split())
    log = Path(node.directory + ".log")
    until("the log has the new level", lambda: '"DEBUG"' in log.read_text())
    line = json.loads(log.read_text().splitlines()[0])
    assert {"timestamp", "level", "target"} <= line.keys()
