"""Rules for topics, under a controller of Vltava and under one of Apache Kafka."""

import json
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic

from support import apache_kafka
from support.node import KAFKA, VLTAVA, Configured, Node, Server, free_ports, until
from support.nodes import Nodes
from support.web import tool

SAFE = "name NOT LIKE 'prod.%' OR (replicas >= 2 AND partitions <= 4 AND retention.ms <= 604800000)"
NAMES = "name LIKE 'prod.%' OR name LIKE 'test.%'"


@dataclass
class Admin:
    address: str
    broker_file: str
    admin: AdminClient

    def run(self, line: str, *more: str) -> subprocess.CompletedProcess[str]:
        return tool(*line.split(), *more, f"--bootstrap-server={self.address}")

    def for_all(self, *options: str) -> subprocess.CompletedProcess[str]:
        return self.run("configs --entity-type brokers --entity-default", *options)

    def create(self, name: str, partitions: int, replicas: int, validate_only: bool = False, **config: str) -> str:
        topic = NewTopic(name, partitions, replicas, config={k.replace("_", "."): v for k, v in config.items()})
        broken = broken_rule(self.admin.create_topics([topic], validate_only=validate_only))
        if not broken and not validate_only:
            self.await_text(f"topics --describe --topic {name}", "PartitionCount")
        return broken

    def await_text(self, line: str, text: str) -> None:
        until(f"{line} shows {text}", lambda: text in self.run(line).stdout)


def broken_rule(futures: dict[Any, Future[Any]]) -> str:
    """The name of the rule for which a request was refused; empty if it has succeeded."""
    (future,) = futures.values()
    try:
        future.result(60)
    except KafkaException as refusal:
        if refusal.args[0].code() != KafkaError.POLICY_VIOLATION:
            raise
        return str(refusal.args[0].str()).split("topic.rule.")[1].split(":")[0]
    return ""


@pytest.fixture(
    scope="module",
    params=[VLTAVA, pytest.param(KAFKA, marks=pytest.mark.skipif(bool(apache_kafka.missing()), reason="no Java"))],
)
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Admin]:
    """A controller, whose defaults differ from those of its two brokers."""
    directory, (quorum, *ports) = tmp_path_factory.mktemp("rules"), free_ports(3)
    common = {"controller.quorum.voters": f"9@127.0.0.1:{quorum}", "controller.listener.names": "CONTROLLER"}
    settings = common | {"node.id": 9, "process.roles": "controller", "listeners": f"CONTROLLER://127.0.0.1:{quorum}"}
    settings |= {"num.partitions": 5, "default.replication.factor": 2}
    with ExitStack() as running:
        controller = Configured(directory / "9", settings)
        controller.format(program=request.param)
        running.callback(controller.end)
        controller.start(quorum, program=request.param)
        brokers = []
        for id_, port in enumerate(ports, 1):
            own = {"node.id": id_, "process.roles": "broker", "listeners": f"PLAINTEXT://127.0.0.1:{port}"}
            brokers.append(
                Server(str(directory / str(id_)), **common, **own, **{"offsets.topic.replication.factor": 1})
            )
            running.callback(brokers[-1].end)
            brokers[-1].start(port)
        address = f"127.0.0.1:{ports[0]}"
        made = Admin(address, brokers[0].file, AdminClient({"bootstrap.servers": address}))
        until("both brokers serve", lambda: len(made.admin.list_topics(timeout=30).brokers) == 2)
        assert made.create("prod.old", 9, 1) == ""
        done = made.for_all("--alter", "--add-config", f"topic.rule.safe=[{SAFE}],topic.rule.names=[{NAMES}]")
        assert done.returncode == 0, done
        for port in ports:
            seen = Admin(f"127.0.0.1:{port}", "", made.admin)
            seen.await_text("configs --entity-type brokers --entity-default --describe", f"topic.rule.safe={SAFE}")
        yield made


def test_a_new_topic_must_meet_every_rule(cluster: Admin) -> None:
    assert cluster.create("orders", 1, 2) == cluster.create("__orders", 1, 2) == "names"
    assert cluster.create("prod.a", 1, 1) == cluster.create("prod.a", 1, 1, validate_only=True) == "safe"
    assert cluster.create("prod.a", 1, 2, retention_ms="-1") == "safe"
    assert broken_rule(cluster.admin.create_topics([NewTopic("prod.a", 1, replica_assignment=[[1]])])) == "safe"
    # The controller's defaults count: five partitions, and two replicas.
    assert cluster.create("prod.a", -1, 2) == "safe"
    assert "prod.a" not in cluster.admin.list_topics(timeout=30).topics
    assert cluster.create("prod.a", 4, -1) == ""
    with pytest.raises(KafkaException, match="TOPIC_ALREADY_EXISTS"):
        cluster.create("prod.old", 1, 1)


def test_automatic_creation_follows_the_rules_except_for_internal_topics(cluster: Admin) -> None:
    producer = Producer({"bootstrap.servers": cluster.address})
    error = producer.list_topics("orders", timeout=30).topics["orders"].error
    assert error is not None and error.code() == KafkaError.POLICY_VIOLATION
    until("a topic is created", lambda: not producer.list_topics("test.a", timeout=30).topics["test.a"].error)
    cluster.admin.describe_consumer_groups(["g"])["g"].exception(60)
    cluster.await_text("topics --list", "__consumer_offsets")


@pytest.mark.filterwarnings("ignore:alter_configs has been deprecated")
def test_a_change_must_not_break_a_rule_that_the_topic_has_met(cluster: Admin, tmp_path: Path) -> None:
    admin = cluster.admin

    def retain(name: str, value: str) -> str:
        change = ConfigEntry("retention.ms", value, incremental_operation=AlterConfigOpType.SET)
        return broken_rule(
            admin.incremental_alter_configs([ConfigResource("topic", name, incremental_configs=[change])])
        )

    assert cluster.create("prod.b", 2, 2) == ""
    assert (retain("prod.b", "604800001"), retain("prod.b", "1000"), retain("prod.old", "1000")) == ("safe", "", "")
    assert retain("prod.old", "-1") == "safe", "the topic breaks other conditions of this rule"
    assert broken_rule(admin.alter_configs([ConfigResource("topic", "prod.b", {"retention.ms": "-1"})])) == "safe"
    assert broken_rule(admin.create_partitions([NewPartitions("prod.b", 5)], validate_only=True)) == "safe"
    assert broken_rule(admin.create_partitions([NewPartitions("prod.b", 5)])) == "safe"
    assert broken_rule(admin.create_partitions([NewPartitions("prod.b", 4)])) == ""

    moves = [
        {"topic": "prod.b", "partition": 0, "replicas": [1]},
        {"topic": "prod.old", "partition": 0, "replicas": [1, 2]},
    ]
    (plan := tmp_path / "plan.json").write_text(json.dumps({"version": 1, "partitions": moves}))
    done = cluster.run(f"reassign-partitions --execute --reassignment-json-file {plan}")
    said = done.stdout + done.stderr
    assert done.returncode == 1 and "Topic 'prod.b' would break the rule topic.rule.safe" in said, done
    until("the other moves", lambda: len(admin.list_topics(timeout=30).topics["prod.old"].partitions[0].replicas) == 2)
    assert len(admin.list_topics(timeout=30).topics["prod.b"].partitions[0].replicas) == 2


def test_a_default_of_the_brokers_must_not_break_a_rule(cluster: Admin) -> None:
    assert cluster.create("prod.0", 1, 2) == ""
    done = cluster.for_all("--alter", "--add-config", "log.retention.ms=604800001")
    assert done.returncode == 1 and "Topic 'prod.0' would break the rule topic.rule.safe" in done.stderr, done
    assert cluster.for_all("--alter", "--add-config", "log.retention.ms=604799999").returncode == 0


def test_an_invalid_rule_is_refused(cluster: Admin) -> None:
    done = cluster.for_all("--alter", "--add-config", "topic.rule.typo=[replica >= 3]")
    assert done.returncode == 1 and "replica is neither name, partitions, replicas nor" in done.stderr, done
    done = cluster.run(
        "configs --alter --entity-type brokers --entity-name 1 --add-config", "topic.rule.a=[replicas > 1]"
    )
    assert done.returncode == 1 and "use --entity-default" in done.stderr, done


def test_a_misspelled_rule_is_refused(cluster: Admin) -> None:
    for key in "Topic.Rule.few", "topic.rules.few":
        done = cluster.for_all("--alter", "--add-config", f"{key}=[partitions < 9]")
        assert done.returncode == 1 and "would have no effect" in done.stderr, done


def test_the_way_back_names_the_rules(cluster: Admin) -> None:
    checked = tool("takeover", "check", cluster.broker_file, "--back")
    assert checked.returncode == 1 and "topic.rule.safe" in checked.stdout, checked
    assert "would accept topics and changes that break this rule" in checked.stdout


def test_a_rule_of_the_file_holds_until_a_blank_one_replaces_it(own_node_with: Callable[..., Node]) -> None:
    node = own_node_with(f"topic.rule.names={NAMES}")
    single = Admin(node.address, "", AdminClient({"bootstrap.servers": node.address}))
    assert single.create("orders", 1, 1) == "names"
    assert single.for_all("--alter", "--add-config", "topic.rule.names=[]").returncode == 0
    assert single.create("orders", 1, 1) == ""


def test_neither_apply_nor_a_broker_without_a_controller_judges_by_the_brokers_default(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, {9: "controller", 1: "broker"}, {})
    nodes.servers[9].settings["num.partitions"] = 2
    nodes.servers[1].settings["log.retention.hours"] = -1
    with ExitStack() as running:
        running.callback(nodes.end)
        nodes.format().start()
        site = Admin(nodes.address, "", AdminClient({"bootstrap.servers": nodes.address}))
        file = tmp_path / "cluster.yaml"
        for rule, code in ("partitions >= 3", 1), ("partitions >= 2", 0):
            file.write_text(f"rules: {{wide: {rule}}}\ntopics: {{orders: {{}}}}")
            done = site.run("apply", str(file))
            assert done.returncode == code, done

        # A retention is different: the broker's file decides it, which the controller does not see.
        site.for_all("--alter", "--add-config", "topic.rule.short=[retention.ms <= 604800000]").check_returncode()
        until("the broker's retention counts", lambda: site.create("long", 2, 1, validate_only=True) == "short")
        assert site.create("brief", 2, 1, retention_ms="1000") == ""

        nodes.servers[9].kill()
        with pytest.raises(KafkaException, match="TIMED_OUT"):
            site.admin.create_topics([NewTopic("later", -1, -1)], request_timeout=10)["later"].result(60)
