"""Advice blames nobody without proof and gives up no records, and a dry run has the verdict of the real one."""

import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from support.access import AccessNode
from support.node import Node, until
from support.web import tool

LONG_AGO_MS = int(time.time() - 3600) * 1000
SMALL = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    node = Node(str(tmp_path_factory.mktemp("advice") / "data"), *(f"{key}=1" for key in SMALL)).start()
    yield node
    node.end()


def in_transaction(address: str, name: str, timestamp: int = 0) -> Producer:
    """A producer with an open transaction of two records. `name` is its id and its topic."""
    producer = Producer({"bootstrap.servers": address, "transactional.id": name})
    producer.init_transactions(60)
    producer.begin_transaction()
    for value in "tea", "milk":
        producer.produce(name, value, partition=0, timestamp=timestamp)
    assert producer.flush(60) == 0
    return producer


@pytest.mark.parametrize(
    ("name", "timestamp", "committed", "verdict"),
    [
        ("between-commits", 0, 1, "nothing is wrong"),
        ("before-a-marker", LONG_AGO_MS, 2, "has read everything"),
        ("stuck", LONG_AGO_MS, 1, "cause: rdkafka at 127.0.0.1 is more than 65 s behind"),
    ],
    ids=["between-commits", "before-a-marker", "stuck"],
)
def test_only_an_old_lag_has_a_cause(node: Node, name: str, timestamp: int, committed: int, verdict: str) -> None:
    in_transaction(node.address, name, timestamp).commit_transaction(60)
    settings = {"bootstrap.servers": node.address, "group.id": name, "auto.offset.reset": "earliest"}
    with closing(Consumer(settings | {"enable.auto.commit": "false"})) as consumer:
        consumer.subscribe([name])
        until("it reads", lambda: consumer.poll(1))
        consumer.commit(offsets=[TopicPartition(name, 0, committed)], asynchronous=False)
        why = tool("why", "-b", node.address, "lag", name, "--seconds", "1")
    assert verdict in why.stdout and "--reset-offsets" not in why.stdout, why
    assert why.returncode == (name == "stuck")


def test_a_young_transaction_is_no_cause(node: Node) -> None:
    producer = in_transaction(node.address, "young")
    why = tool("why", "-b", node.address, "lso", "young-0")
    assert why.returncode == 0 and "the transaction of 'young' began only" in why.stdout, why
    producer.commit_transaction(60)


def test_a_transaction_that_the_user_may_not_see_does_not_hang(tmp_path: Path) -> None:
    single = {"transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1}
    node = AccessNode(tmp_path / "node", "PLAIN", **SMALL, **single)
    node.start(node.port)
    try:
        inner = f"127.0.0.1:{node.ports[3]}"
        producer = in_transaction(inner, "replay", LONG_AGO_MS)
        tool("acls", "-b", inner, "--add", "--allow-principal=User:bob", "--operation=Read", "--topic=replay")
        login = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="bob" password="bob";'
        file = tmp_path / "bob.properties"
        file.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n")
        ask = ["why", "-b", f"127.0.0.1:{node.port}", "--command-config", str(file), "lso", "replay-0"]
        until("the ACL applies", lambda: "cause" in tool(*ask).stdout)
        said = tool(*ask).stdout
        assert "its state is unknown" in said and "abort" not in said, said
        producer.commit_transaction(60)
    finally:
        node.end()


@pytest.mark.parametrize(
    ("role", "line", "advice"),
    [
        ("controller", "offsets.topic.replication.factor=1", None),
        ("broker", "default.replication.factor=3", None),
        ("controller", "log.retention.ms=3600000", "correct or remove that line"),
        ("broker", "unclean.leader.election.enable=true", "correct or remove that line"),
    ],
)
def test_a_misplaced_setting_that_keeps_less_is_not_spread(
    tmp_path: Path, role: str, line: str, advice: str | None
) -> None:
    own = "9\nlisteners=CONTROLLER://127.0.0.1:1" if role == "controller" else "1\nlisteners=PLAINTEXT://127.0.0.1:2"
    file = tmp_path / "server.properties"
    file.write_text(
        f"process.roles={role}\nnode.id={own}\ncontroller.quorum.voters=9@127.0.0.1:1\n"
        f"controller.listener.names=CONTROLLER\nlog.dirs={tmp_path}/data\n{line}\n"
    )
    said = tool("config", "check", file).stdout
    assert said.count(line) == bool(advice) and (advice or "does not exist") in said, said


def test_dry_runs_name_the_refusal_of_the_real_run(node: Node) -> None:
    remove = [
        "metadata-quorum",
        "--bootstrap-server",
        node.address,
        "remove-controller",
        "-i",
        "7",
        "-d",
        "A" * 21 + "w",
    ]
    dry = tool(*remove, "--dry-run")
    assert dry.returncode == 0 and "The real run would fail" in dry.stderr, dry
    assert tool(*remove).returncode == 1


def test_the_dry_run_of_a_takeover_ends_like_the_real_one(node: Node) -> None:
    back = ["takeover", "-b", node.address, "--back", "--accept-obstacles", "--stop", "false", "--start", "false"]
    for done in tool(*back), tool(*back, "--dry-run"):
        assert done.returncode == 1 and "--accept-harm" in done.stderr, done
    assert tool(*back, "--dry-run", "--accept-harm").returncode == 0
