"""Likely mistakes get an answer that leads to the right command, and no command destroys by surprise."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.masked_site import PERSON
from support.node import Node, binary, free_ports, until
from support.web import RegistryNode

RESET = "consumer-groups --reset-offsets --group shop --topic orders"
# The command line, and the words that must lead on. The first ten are asked about Kafka's tools again and again.
MISTAKES = {
    "topics --zookeeper localhost:2181 --list": "Use --bootstrap-server instead",
    "console-producer --broker-list localhost:9092 --topic orders": "Use --bootstrap-server instead",
    "console-consumer --new-consumer --topic orders": "Use --bootstrap-server instead",
    "console-consumer --whitelist orders": "Use --include instead",
    "topics --create --topic wide --replication-factor 3": "Each replica needs its own broker",
    "topics --alter --topic orders --replication-factor 3": "vltava rebalance --topic NAME --replication-factor",
    "topics --alter --topic orders --config retention.ms=1": "vltava configs --alter --topic",
    "topics --delete --topic *": "Any text is written .*",
    "topics --create --topic orders": "--if-not-exists",
    "configs --alter --topic orders --add-config log.retention.hours=1": "Did you mean retention.ms?",
    "toppics --list": "Did you mean topics?",
    "kafka-topics.sh --list": "Did you mean topics?",
    "consume --topic orders": "Did you mean console-consumer?",
    "help consumer-group": "Did you mean consumer-groups?",
    "topics --lsit": "Did you mean --list?",
    "topics show": "--list, --describe",
    "topics --describe --topic order": "Did you mean orders?",
    "topics --delete --topic ordres": "Did you mean orders?",
    "topics --create --topic t --config retension.ms=1": "Did you mean retention.ms?",
    "topics --create --topic t --partitions three": "--partitions needs a whole number",
    "topics --create": "--topic is missing",
    "topics --list -g shop": "There is no option -g.",
    "console-consumer --topic order --last 1": "Did you mean orders?",
    "console-consumer --topic orders --last ten": "--last takes a number",
    f"{RESET} --to-datetime yesterday --dry-run": "2026-03-01T08:00",
    f"{RESET} --by-duration 15 --dry-run": "such as 15m",
    f"{RESET} --earliest --dry-run": "Did you mean --to-earliest?",
    "consumer-groups --describe --group nobody": "vltava groups --list",
    "acls --remove --allow-principal User:ann --operation Read --topic orders": "add --force",
    "why": "lag GROUP",
    "cluster stauts": "Did you mean status?",
    "undo orders --exeute": "Did you mean --execute?",
    "topics --list --profile prod": "vltava profiles create",
    "topics --list --command-config missing.properties": "missing.properties: there is no such file",
}


class Laptop:
    """A node of `vltava dev`, and tools that are given no address."""

    def __init__(self, node: Node) -> None:
        self.node, self.variables = node, {"XDG_CONFIG_HOME": node.directory + ".config"}

    def run(self, line: str, given: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
        command, known = [binary(), *line.split(" ")], self.variables | variables
        return subprocess.run(command, input=given, env=known, capture_output=True, text=True, timeout=120, check=False)

    def ok(self, line: str, given: str = "") -> str:
        done = self.run(line, given)
        assert done.returncode == 0, done
        return done.stdout


@pytest.fixture(scope="module")
def laptop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Laptop]:
    node = RegistryNode(str(tmp_path_factory.mktemp("laptop") / "data"), "offsets.topic.num.partitions=1").start()
    laptop = Laptop(node)
    until("the tools find the node", lambda: laptop.run("topics --create --topic orders").returncode == 0)
    yield laptop
    node.end()


@pytest.mark.parametrize("line", MISTAKES)
def test_a_mistake_gets_a_short_answer_that_leads_on(laptop: Laptop, line: str) -> None:
    done = laptop.run(line)
    answer = [text for text in done.stderr.splitlines() if not text.startswith(("Using ", "Warning: "))]
    assert done.returncode != 0 and MISTAKES[line] in done.stderr and len(answer) <= 2, done
    assert "java." not in done.stdout + done.stderr and "joptsimple" not in done.stderr


def test_tools_find_a_node_for_development_only_while_it_runs(own_node: Node) -> None:
    laptop = Laptop(own_node)
    until("they find it", lambda: f"'vltava dev': {own_node.address}" in laptop.run("topics --list").stderr)
    assert len(laptop.ok("status").splitlines()) == 1
    elsewhere = laptop.run("status", VLTAVA_PROFILE="prod")
    assert elsewhere.returncode != 0 and "no profile 'prod'" in elsewhere.stderr
    own_node.kill()
    assert "No cluster is named. Add -b" in laptop.run("topics --list").stderr


def test_help_goes_to_standard_output(laptop: Laptop) -> None:
    for command in "topics", "transactions", "dump-log", "completions", "producer-perf-test", "metadata-shell":
        assert f"usage: vltava {command}" in laptop.ok(f"{command} --help")


def test_a_deletion_hits_only_its_name_and_says_so(laptop: Laptop) -> None:
    for name in "shop.orders", "shop-orders":
        laptop.ok(f"topics --create --topic {name}")
    told = laptop.run("topics --delete --topic shop.orders").stderr
    assert "Deleted the topic shop.orders in the cluster" in told and "'vltava undo' shows" in told
    until("only the other is left", lambda: laptop.ok("topics --list --topic shop.*") == "shop-orders\n")


def test_a_failure_does_not_end_with_0(laptop: Laptop, tmp_path: Path) -> None:
    laptop.ok("topics --create --topic small --config max.message.bytes=1kB")
    (file := tmp_path / "offsets.json").write_text('{"partitions": [{"topic": "small", "partition": 0, "offset": 9}]}')
    for line in f"delete-records --offset-json-file {file}", "consumer-groups --delete --group nobody":
        assert laptop.run(line).returncode == 1, line
    assert laptop.run("console-producer --topic small", "x" * 2000).returncode == 1
    record = '{"value": "tea", "timestamp": 1767254400}'
    in_seconds = laptop.run("console-producer --topic small --json --keep-timestamps", record)
    assert in_seconds.returncode == 1 and "is in seconds" in in_seconds.stderr


def test_a_port_that_is_closed_or_needs_tls_is_named_at_once(laptop: Laptop, tmp_path: Path) -> None:
    closed, secure = free_ports(2)
    variables = os.environ | {"XDG_CONFIG_HOME": str(tmp_path)}
    listeners = f"listeners=SASL_SSL://127.0.0.1:{secure},CONTROLLER://127.0.0.1:0"
    command = [binary(), "dev", "--secure", "--port", "0", "--dir", f"{tmp_path}/data", "--override", listeners]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=variables, text=True) as node:
        try:
            assert node.stdout and "is running" in node.stdout.readline()
            for port, cause in (closed, "that the broker runs"), (secure, "needs TLS"):
                asking = [binary(), "topics", "--list", "-b", f"127.0.0.1:{port}"]
                with subprocess.Popen(asking, stderr=subprocess.PIPE, text=True) as tool:
                    first = tool.stderr.readline() if tool.stderr else ""
                    tool.kill()
                assert cause in first
            until("tools log in", lambda: laptop.run("topics --list", XDG_CONFIG_HOME=str(tmp_path)).returncode == 0)
        finally:
            node.kill()


def test_a_profile_with_a_backslash_too_many_shows_no_password(laptop: Laptop, tmp_path: Path) -> None:
    login = 'sasl.mechanism=PLAIN \\\nsasl.jaas.config=x required username="ann" password="planted";\n'
    (file := tmp_path / "client.properties").write_text(f"security.protocol=SASL_PLAINTEXT\n{login}")
    refused = laptop.run(f"topics --list --command-config {file}").stderr
    assert "remove the \\" in refused and "planted" not in refused.lower()


def test_the_name_of_a_group_forges_no_line(tmp_path: Path) -> None:
    node, name = Node(str(tmp_path / "data"), "offsets.topic.num.partitions=1"), "shop\x1b[31m\nforged"
    node.overrides.append("--log")
    laptop = Laptop(node.start())
    try:
        at = f"-b {node.address}"
        laptop.ok(f"console-producer {at} --topic orders", "tea")
        laptop.ok(f"console-consumer {at} --topic orders --exit-at-end --group {name}")
        texts = [laptop.run(f"{line} {at}").stdout for line in (f"why group {name}", "groups --list")]
        for text in *texts, (tmp_path / "data.log").read_text():
            assert "forged" in text and "\x1b" not in text and "\nforged" not in text, text
    finally:
        node.end()


def test_the_consumer_searches_by_key_text_and_field(laptop: Laptop) -> None:
    laptop.ok("topics --create --topic people --partitions 4")
    assert isinstance(laptop.node, RegistryNode)
    schema = PERSON | {"fields": [*PERSON["fields"], {"name": "note", "type": ["null", "string"]}]}
    laptop.node.web.ok("POST", "/subjects/people-value/versions", {"schema": json.dumps(schema)})
    values = [{"name": f"Name {at}", "ssn": "1", "note": f"n{at}"} for at in range(30)]
    lines = [json.dumps({"key": f"k{at % 10}", "value": value}) for at, value in enumerate(values)]
    # The records of one key are in two partitions, because the topic grows meanwhile.
    laptop.ok("console-producer --topic people --json", "\n".join(lines[:20]))
    laptop.ok("topics --alter --topic people --partitions 7")
    laptop.ok("console-producer --topic people --json", "\n".join(lines[20:]))

    def found(search: str) -> list[str]:
        printed = laptop.ok(f"console-consumer --topic people --json {search}").splitlines()
        assert all("value_schema_id" in line for line in printed), "the producer has encoded by the topic's schema"
        return sorted(json.loads(line)["value"]["name"] for line in printed)

    for key in range(4):
        assert found(f"--key k{key}") == sorted(f"Name {key + at}" for at in (0, 10, 20))
    assert found("--field name=name*7 --ignore-case") == ["Name 17", "Name 27", "Name 7"]
    assert found("--field name=name*7") == []
    assert found("--field note=n7") == ["Name 7"]
    assert found("--find K9 --field ssn") == ["Name 19", "Name 29", "Name 9"]
    assert len(found("--find K9 --max-messages 2")) == 2


def test_a_shell_completes_topics_groups_and_profiles(laptop: Laptop) -> None:
    laptop.ok(f"profiles create local {laptop.node.address}")
    assert "local" in laptop.ok("profiles list") and "It has 1 broker" in laptop.ok("profiles test local")
    laptop.ok("console-producer --topic orders", "tea")
    for group in "audit", "a$(id)":
        laptop.ok(f"console-consumer --topic orders --exit-at-end --group {group}")
    for line, words in {"--topic ord": "orders", "--profile local --group a": "audit", "--profile l": "local"}.items():
        *_, before, last = line.split()
        script = f"""{laptop.ok("completions bash")}
            COMP_LINE='vltava x {line}'; COMP_POINT=${{#COMP_LINE}}; _vltava {binary()} {last} {before}
            echo "${{COMPREPLY[*]}}" """
        assert subprocess.check_output(["/bin/bash", "-c", script], env=laptop.variables, text=True).strip() == words
