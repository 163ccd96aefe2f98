"""Under Kafka's names, exit codes, streams and the words that scripts match are Kafka's."""

import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer

from support import TOP
from support.kafka_names import Installation
from support.node import Node, free_ports, until
from support.nodes import BOTH, Nodes, one_controller

FILES = {
    "beyond.json": '{"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": 99}]}',
    "topics.json": '{"version": 1, "topics": [{"topic": "t"}]}',
    "negative.csv": "t,0,-1\n",
    "unused.properties": "sasl.mechanism=PLAIN\n",
    "shared.properties": "acks=all\nschema.registry.url=unused\nmetrics.num.samples=3\n",
    "followed.json": '{"version": 1, "topics": [{"topic": "t"}]} more',
    "short.csv": "t,0\n",
}
READ = "console-consumer $B --topic t --from-beginning --max-messages 1"
FAILING = "console-consumer $B --topic t --group new --command-property auto.offset.reset=none"
# A line that fails as `vltava …`, with the exit code under Kafka's names, and words on one of the streams.
FAILURES = {
    "consumer-groups $B --describe --group nobody": (0, "stdout", "GroupIdNotFoundException"),
    "consumer-groups $B --delete --group nobody": (0, "stdout", "does not exist"),
    "consumer-groups --validate-regex [": (0, "stdout", "is invalid"),
    "consumer-groups $B --reset-offsets --group g --from-file negative.csv --dry-run": (1, "stderr", "negative"),
    "consumer-groups $B --describe --group nobody --json": (1, "stderr", "GroupIdNotFoundException"),
    "share-groups $B --describe --group nobody": (0, "stdout", "GroupIdNotFoundException"),
    "streams-groups $B --describe --group nobody": (1, "stdout", "GroupIdNotFoundException"),
    "streams-groups $B --delete --group nobody": (0, "stdout", "does not exist"),
    "delete-records $B --offset-json-file beyond.json": (0, "stdout", "OffsetOutOfRangeException"),
    FAILING: (0, "stderr", "ERROR Error processing message"),
    f"{READ} --formatter-property value.deserializer=Mine --enable-systest-events": (0, "stdout", "shutdown_complete"),
    "console-producer $B --topic t --command-property max.request.size=9 <topics.json": (
        1,
        "stderr",
        "ERROR Error when",
    ),
    "configs $B --alter --user ann --delete-config SCRAM-SHA-512": (1, "stderr", "credential that does not exist"),
    "topics $B --create --topic t": (1, "stdout", "already exists"),
    "topics $B --list --command-config unused.properties": (0, "stdout", "t\n"),
    "share-groups $B --delete-offsets --group shared --topic nothing": (
        0,
        "stdout",
        "Error: This server does not host",
    ),
    "get-offsets $B --topic nothing": (1, "stderr", "Error occurred: Could not match any"),
    "client-metrics $B --alter --name m --interval 1": (1, "stdout", "Error while executing"),
    "reassign-partitions $B --generate --topics-to-move-json-file topics.json --broker-list 7": (
        1,
        "stdout",
        "down: 7",
    ),
}

# A line that succeeds, and words of a warning that Kafka's tool does not print.
REMARKS = {
    "topics $B --list --command-config unused.properties": "clear text",
    "topics $B --list --command-config shared.properties": "are not used yet",
    "topics $B --list stray": "is ignored",
    "reassign-partitions $B --generate --topics-to-move-json-file followed.json --broker-list 1": "ignored the text",
    "consumer-groups $B --reset-offsets --group g --from-file short.csv --dry-run": "missing numbers",
    f"metadata-quorum $B remove-controller -i 7 -d {'A' * 21}w --dry-run": "The real run would fail",
}


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installation]:
    home = tmp_path_factory.mktemp("names")
    for name, text in FILES.items():
        (home / name).write_text(text)
    node = Node(
        str(home / "data"), "offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1"
    ).start()
    try:
        shell = Installation(home, node.address)
        shell.ok("vltava topics $B --create --topic t --partitions 2 && echo a | vltava console-producer $B --topic t")
        shell.ok("vltava share-groups $B --reset-offsets --group shared --topic t --to-earliest --execute")
        yield shell
    finally:
        node.end()


@pytest.mark.parametrize("line", FAILURES)
def test_the_name_decides_how_a_failure_ends(shell: Installation, line: str) -> None:
    code, stream, words = FAILURES[line]
    tool, rest = line.split(" ", 1)
    for name in f"kafka-{tool}.sh", f"kafka-{tool}":
        done = shell.run(f"{name} {rest}")
        assert done.returncode == code and words in getattr(done, stream), done
    for name in f"vltava {tool}", f"VLTAVA_TOOLS_LIKE=vltava kafka-{tool}.sh":
        assert shell.run(f"{name} {rest}").returncode == 1


@pytest.mark.parametrize("line", REMARKS)
def test_only_a_person_gets_a_warning_that_kafkas_tool_does_not_print(shell: Installation, line: str) -> None:
    done = shell.run(f"kafka-{line}")
    assert (done.returncode, done.stderr) == (0, "") and REMARKS[line] not in done.stdout, done
    assert REMARKS[line] in shell.remarks(f"kafka-{line}")


def test_a_script_gets_an_error_without_advice(shell: Installation) -> None:
    assert "--if-not-exists" in shell.run("vltava topics $B --create --topic t").stderr
    assert "--if-not-exists" not in shell.run("kafka-topics $B --create --topic t").stderr


def test_each_script_asks_for_kafkas_conventions(tmp_path: Path) -> None:
    shell = Installation(tmp_path)
    assert "usage: " in shell.ok("kafka-topics.sh --help")
    assert shell.run("VLTAVA_TOOLS_LIKE=java kafka-topics.sh --help").returncode == 2
    shell.ok("rm vltava bin/kafka-server-stop.sh; echo 'echo $VLTAVA_TOOLS_LIKE-$1.sh' >vltava; chmod +x vltava")
    for script in tmp_path.glob("bin/*.sh"):
        assert shell.ok(script.name).strip() == script.name


def test_a_class_runs_as_its_tool(shell: Installation) -> None:
    assert "t:0:0\n" in shell.ok("kafka-run-class.sh org.apache.kafka.tools.GetOffsetShell $B --topic t --time -2")
    assert shell.run("kafka-run-class.sh com.example.Main").returncode == 1


def test_a_dot_deletes_no_other_topic_and_the_advised_pattern_does(shell: Installation) -> None:
    shell.ok("kafka-topics $B --create --topic x1 --partitions 1")
    until("it is known", lambda: shell.ok("kafka-topics $B --list --topic x."))
    shell.ok("kafka-topics $B --alter --topic x. --partitions 2")
    assert "as they are: x1. --topic '(x.)'" in shell.remarks("kafka-topics $B --delete --topic x. --if-exists")
    assert not shell.run("kafka-topics $B --delete --topic x. --if-exists").stderr
    done = shell.run("kafka-topics $B --delete --topic '(x.)'")
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


def test_a_consumer_leads_a_cooperative_group(shell: Installation) -> None:
    strategy = "partition.assignment.strategy"
    line = "exec kafka-console-consumer $B --topic t --group sticky --command-property heartbeat.interval.ms=100"
    line += f" --command-property {strategy}=org.apache.kafka.clients.consumer.CooperativeStickyAssignor"
    with ExitStack() as stack:
        tool = stack.enter_context(subprocess.Popen(["sh", "-c", line], env=shell.variables))
        stack.callback(tool.kill)
        state = "kafka-consumer-groups $B --describe --group sticky --state"
        until("the tool has joined", lambda: "Stable" in shell.ok(state))
        settings = {"bootstrap.servers": shell.address, "group.id": "sticky", strategy: "cooperative-sticky"}
        other = stack.enter_context(closing(Consumer(settings)))
        other.subscribe(["t"])
        until("each has a partition", lambda: other.poll(0.1) is None and len(other.assignment()) == 1)


@pytest.mark.parametrize(
    ("roles", "line"),
    [
        (BOTH, "kafka-server-start.sh -daemon {}"),
        ("controller", "mkdir logs; touch logs/server.log; kafka-server-start {} >logs/server.log 2>/dev/null &"),
    ],
)
def test_a_script_can_wait_for_the_start_and_the_stop(tmp_path: Path, roles: str, line: str) -> None:
    # An id that no other node of this machine has: the script must stop this one alone.
    node_id = 800_000_000 + free_ports(1)[0]
    server = Nodes(tmp_path, {node_id: roles}, {}).format().servers[node_id]
    shell = Installation(tmp_path)
    log = tmp_path / "logs/server.log"
    shell.ok(line.format(server.file))
    try:
        until("it has started", lambda: f"nodeId={node_id}] Kafka Server started" in log.read_text())
    finally:
        shell.ok(f"kafka-server-stop.sh --node-id={node_id}")
    until("it has stopped", lambda: "Stopping SharedServer" in log.read_text())
    assert ("shut down completed" in log.read_text()) == (roles == BOTH)


def test_brokers_that_advertise_localhost_pass_the_manuals_health_checks(tmp_path: Path) -> None:
    """As inside a container, nothing listens at the ports that the brokers advertise to the host."""
    checks = re.findall(r"^\| `(.*localhost:9092.*?)` \|", (TOP / "docs/run/containers.md").read_text(), re.MULTILINE)
    assert len(checks) == 4
    nodes = Nodes(tmp_path, one_controller(3), {"broker.session.timeout.ms": 600_000})
    inner = free_ports(3)
    for broker, port, published in zip(nodes.brokers, inner, free_ports(3)):
        broker.add_listener("HOST", port, published)
        advertised = broker.settings["advertised.listeners"]
        broker.settings["advertised.listeners"] = advertised.replace("HOST://127.0.0.1", "HOST://localhost")
    shell = Installation(tmp_path, nodes.brokers[0].address)
    try:
        nodes.format().start()
        lines = [f"vltava broker-api-versions -b localhost:{port}" for port in inner]
        until("each knows all", lambda: all(shell.ok(line).count("-> ERROR") == 3 for line in lines))
        for port in inner:
            for check in checks:
                shell.ok(check.replace("9092", str(port)))
        assert shell.run(f"vltava cluster api-versions -b localhost:{inner[0]}").returncode == 1
        nodes.brokers[2].process.send_signal(signal.SIGSTOP)
        assert "No answer in 5000 ms" in shell.ok("kafka-broker-api-versions $B")
    finally:
        nodes.end()
    (tmp_path / "short").write_text("request.timeout.ms=100\ndefault.api.timeout.ms=100\n")
    down = shell.run("kafka-broker-api-versions $B --command-config short")
    assert down.returncode == 1 and "could not be established" in down.stderr
