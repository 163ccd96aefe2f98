"""The options and commands of `vltava dev --test`, as docs/reference/test-commands.md describes them."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from support.acl_requests import BATCH
from support.dev_test import Dev, fetch_request, offset, processes_using, produce, produce_request
from support.messages import Connection, Fields, api
from support.node import binary, free_ports, listens, until

NOT_LEADER, NOT_ENOUGH_REPLICAS, POLICY_VIOLATION = 6, 19, 44
Start = Callable[..., Dev]


@pytest.fixture
def temporary(tmp_path: Path) -> Iterator[Path]:
    """A TMPDIR. At the end of the test it must be empty, and no process may use it."""
    folder = tmp_path / "tmp ä"
    folder.mkdir()
    yield folder
    try:
        until("all processes have ended", lambda: not processes_using(folder))
    finally:
        for pid in processes_using(folder):
            os.kill(pid, signal.SIGKILL)
    assert list(folder.iterdir()) == []


@pytest.fixture
def start(temporary: Path) -> Iterator[Start]:
    started: list[Dev] = []

    def make(*options: str, **variables: str) -> Dev:
        started.append(Dev(temporary, *options, **variables))
        return started[-1]

    yield make
    for dev in started:
        if dev.process.poll() is None:
            dev.close()


def write(dev: Dev, topic: str, *records: tuple[str, str | None], **settings: Any) -> None:
    producer = Producer(dev.client(**settings))
    errors: list[object] = []
    for key, value in records:
        producer.produce(topic, key=key, value=value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    assert errors == [None] * len(records)


def read(dev: Dev, topic: str) -> list[tuple[bytes | None, bytes | None]]:
    consumer = Consumer(dev.client(group_id="reader", enable_partition_eof=True, fetch_wait_max_ms=10))
    consumer.assign([TopicPartition(topic, 0, -2)])
    records = []
    while (message := consumer.poll(60)) is not None and not message.error():
        records.append((message.key(), message.value()))
    consumer.close()
    assert message is not None
    return records


def test_the_first_line_describes_a_cluster_that_serves(start: Start, temporary: Path) -> None:
    dev = start("--override", "num.partitions=5", KAFKA_NUM_PARTITIONS="7")
    first, node = dev.first, dev.first["nodes"][0]
    assert (first["ok"], first["protocol"], first["bootstrap_servers"]) == (True, 1, node["address"])
    metadata = dev.connect().ask("Metadata", 9, {"topics": [{"name": "orders"}]})
    assert (metadata["cluster_id"], len(metadata["topics"][0]["partitions"])) == (first["cluster_id"], 5)
    assert json.load(urllib.request.urlopen(first["schema_registry"] + "/subjects")) == []
    assert "serving" in Path(node["log"]).read_text()
    assert produce(dev.connect(), "orders") == {"orders": 0}
    # A running node renames files and directories under the walk.
    dev.do("pause 1")
    assert sum(file.stat().st_blocks * 512 for file in temporary.rglob("*")) < 1 << 20, "no space is reserved"
    assert dev.close() == 0
    assert (processes_using(temporary), list(temporary.iterdir())) == ([], []), "nothing is left when it has exited"


def test_a_start_that_fails_says_why(start: Start, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        for options, says in [
            (["--port", port], f"port {port} cannot be used"),
            (["--override", "num.partitions=many"], "num.partitions"),
            (["--override", f"log.dirs={tmp_path}"], "log.dirs cannot be overridden"),
            (["--refuse-unknown", "--override", "num.partition=3"], "did you mean num.partitions?"),
            (["--refuse-unknown", "--override", "retention.ms=3"], "is a topic setting"),
            (["--refuse-unknown", "--override", "listener.name.PLAINTEXT.max.connections=3"], "lower case"),
            (["--user", "ann"], "NAME=PASSWORD"),
            (["--user", "ann=x", "--override", "sasl.enabled.mechanisms=OAUTHBEARER"], "needs SASL and a SCRAM"),
            (["--advertise", "localhost:9092"], "without a port"),
            (["--from", str(tmp_path)], "was not written by the command save"),
            (["--nodes", "3", "--override", f"metrics.prometheus.listener=127.0.0.1:{port}"], "node 1 has ended: "),
        ]:
            dev = start(*options)
            assert not dev.first["ok"] and says in dev.first["error"], dev.first
            assert dev.close() == 1


def test_a_mistyped_setting_is_reported(start: Start, capfd: pytest.CaptureFixture[str]) -> None:
    assert start("--override", "num.partition=3").first["ok"]
    assert "did you mean num.partitions?" in capfd.readouterr().err


def test_a_wrong_command_gets_one_line_that_says_what_is_right(start: Start) -> None:
    dev = start()
    dev.do("topic orders")
    for line, says in [
        ("eat 1", "the commands are: nodes, kill NODE"),
        ("kill", "write: kill NODE"),
        ("kill one", "write its number"),
        ("kill 2", "only node 1"),
        ("start 1", "already running"),
        ('["kill", 1]', "array of strings"),
        ("[]", "there is no command"),
        ("fail Prodce lose", "such as Produce"),
        ("fail Produce", "has no action"),
        ("fail Produce lose drop", "one too many"),
        ("fail Produce error=NONE", "such as NOT_ENOUGH_REPLICAS"),
        ("fail Produce lose times=0", "from 1 on"),
        ("fail Produce lose topic=a,b", "write one name"),
        ("fail Produce lose partition=0", "needs topic="),
        ("fail CreateTopics lose topic=a partition=0", "names partitions"),
        ("fail Produce lose topic=orders partition=1", "the last partition is 0"),
        ("fail Produce delay=0ms", "at least 1ms"),
        ("save ~/state", "plain path"),
        ("fail Produce delay=2", "with ms, s, m, h or d"),
        ("fail Metadata error=POLICY_VIOLATION", "only with Produce, Fetch"),
        ("fail Heartbeat drop topic=orders", "only with Produce, Fetch"),
        ("topic orders", "already exists"),
        ("topic other replicas=2", "eplication factor"),
        ("topic other retention=1", "retention"),
        ("lead orders 1", "such as orders-0"),
        ("lead orders-1 1", "the last partition is 0"),
        ("leader other-0", "there is no topic 'other'"),
        ("expire", "expire group NAME, or expire transaction ID"),
        ('["expire", "group", "my group"]', "there is no group 'my group'"),
        ("expire transaction x", "no open transaction"),
        ("expire topic orders 99999999999999999999d", "is not a time"),
        (f"save {Path(__file__).parent}", "is not empty"),
        (json.dumps(["save", dev.first["directory"] + "/copy"]), "would be removed"),
        ("x" * 200_000, "must be shorter"),
    ]:
        assert says in dev.error(line), line[:80]
    assert dev.send(b"\xff")["error"] == "a line must be UTF-8"
    assert dev.send(b"\n  \nfail\r") == {"ok": True, "rules": []}


@pytest.mark.parametrize("ending", [signal.SIGKILL, signal.SIGTERM])
@pytest.mark.parametrize("variables", [{}, {"PORTABLE_SYSTEM_CALLS": "1"}])
def test_nothing_outlives_the_process(start: Start, ending: int, variables: dict[str, str]) -> None:
    dev = start("--nodes", "2", **variables)
    # Without Linux's own call a paused node is continued only if no process of its session adopts it.
    dev.do("nodes" if variables else "pause 2")
    dev.process.send_signal(ending)
    dev.process.wait(60)


def test_it_ends_with_its_parent_although_its_input_stays_open(temporary: Path) -> None:
    runner = "import subprocess, sys; subprocess.run([sys.argv[1], 'dev', '--test'])"
    environment = {**os.environ, "TMPDIR": str(temporary)}
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-c", runner, binary()], stdin=pipe, stdout=pipe, env=environment) as parent:
        assert parent.stdin and parent.stdout and json.loads(parent.stdout.readline())["ok"]
        os.write(parent.stdin.fileno(), b"pause 1\n")
        assert json.loads(parent.stdout.readline())["ok"]
        parent.kill()
        until("all processes have ended", lambda: not processes_using(temporary))


def test_the_remover_refuses_a_directory_of_the_user(tmp_path: Path) -> None:
    own = tmp_path / "vltava-test-data"
    own.mkdir()
    remover = subprocess.run([binary(), "dev", "--test-remover", own], input=b"", timeout=60, check=False)
    assert remover.returncode == 1 and own.exists()


def test_one_node_comes_back_on_its_port_with_its_records(start: Start) -> None:
    [port] = free_ports(1)
    dev = start("--port", str(port))
    dev.do("topic orders")
    for count, ending in enumerate(["kill 1", "stop 1"], 1):
        assert produce(dev.connect(), "orders") == {"orders": 0}
        node = dev.do(ending)["nodes"][0]
        assert (node["state"], node["pid"], listens(port)) == ("down", None, False)
        assert "first: start 1" in dev.error("pause 1")
        assert "node 1 does not run" in dev.error("topic other")
        dev.do("start 1")
        assert offset(Connection(port), "orders") == count
    node = dev.do("pause 1")["nodes"][0]
    assert (node["state"], Path(f"/proc/{node['pid']}/stat").read_text().split()[2]) == ("paused", "T")
    dev.do("resume 1")
    assert offset(dev.connect(), "orders") == 2
    dev.do("pause 1", "stop 1")


def test_an_error_does_no_work_and_spares_other_topics(start: Start) -> None:
    dev = start()
    dev.do("topic a", "topic b", "fail Produce error=NOT_ENOUGH_REPLICAS topic=a times=2")
    connection = dev.connect()
    assert produce(connection, "b") == {"b": 0}
    assert produce(connection, "a") == {"a": NOT_ENOUGH_REPLICAS}
    assert produce(connection, "a", "b") == {"a": NOT_ENOUGH_REPLICAS, "b": 0}
    assert produce(connection, "a") == {"a": 0}
    assert (offset(connection, "a"), offset(connection, "b")) == (1, 2)
    rule = "Produce error=NOT_ENOUGH_REPLICAS topic=a times=2"
    assert dev.do("fail")["rules"] == [{"id": 1, "rule": rule, "hits": 2}]
    # So many bytes are sent from the file.
    write(dev, "b", ("k", "v" * 500_000))
    dev.do("fail none", "fail Fetch error=NOT_LEADER_OR_FOLLOWER topic=a")
    answer = connection.ask("Fetch", 12, fetch_request("a", "b"))
    found = {topic["topic"]: topic["partitions"][0] for topic in answer["responses"]}
    assert (found["a"]["error_code"], found["b"]["error_code"]) == (NOT_LEADER, 0)
    assert b"v" * 500_000 in found["b"]["records"]


def error_codes(value: Any) -> set[int]:
    if isinstance(value, dict):
        own = {code for name, code in value.items() if name.endswith("error_code")}
        return own | error_codes(list(value.values()))
    return {code for item in value for code in error_codes(item)} if isinstance(value, list) else set()


def request_of(name: str, version: int, topic_id: bytes) -> Fields:
    """A request with one of everything that its response has an error for."""
    by_id = version >= {"Produce": 13, "Fetch": 13, "OffsetCommit": 10, "TxnOffsetCommit": 6}.get(name, 99)
    topic = {"topic_id": topic_id} if by_id else {"topic" if name == "Fetch" else "name": "a"}
    numbers = [{"name": "a", "partitions": [0]}]
    indexes = [{"name": "a", "partition_indexes": [0]}]
    requests: dict[str, Fields] = {
        "Produce": {"acks": 1, "topic_data": [{**topic, "partition_data": [{}]}]},
        "CreateTopics": {"topics": [topic]},
        "FindCoordinator": {"coordinator_keys": ["g"]} if version >= 4 else {},
        "OffsetFetch": {"groups": [{}]} if version >= 8 else {"topics": indexes},
        "AddPartitionsToTxn": {"v3_and_below_topics": numbers} if version < 4 else {},
    }
    if name in ("Fetch", "ListOffsets", "OffsetCommit", "TxnOffsetCommit"):
        return {"topics": [{**topic, "partitions": [{}]}]}
    return requests.get(name, {})


def test_every_version_of_every_supported_api_can_get_an_error(start: Start) -> None:
    dev = start()
    names = dev.error("fail Metadata error=POLICY_VIOLATION").split("only with ")[1].split(", ")
    with_topics = dev.error("fail Metadata drop topic=a").split("only with ")[1].split(", ")
    page = (Path(__file__).parents[2] / "docs/reference/test-commands.md").read_text()
    for option, listed in [("error=", names), ("topic=", with_topics)]:
        assert re.findall(f"`{option}` works with (.*?)\\.", page) == [", ".join(listed)]
    dev.do("topic a")
    connection = dev.connect()
    topic_id = connection.ask("Metadata", 12, {"topics": [{"name": "a"}]})["topics"][0]["topic_id"]
    for name in names:
        dev.do(f"fail {name} error=POLICY_VIOLATION {'topic=a' * (name in with_topics)}")
        for version in range(api(name).request.first, api(name).request.last + 1):
            answer = connection.ask(name, version, request_of(name, version, topic_id))
            assert error_codes(answer) - {0} == {POLICY_VIOLATION}, (name, version)


def test_a_lost_answer_duplicates_only_without_idempotence(start: Start) -> None:
    dev = start()
    for topic, idempotence, copies in [("naive", False, 2), ("careful", True, 1)]:
        dev.do(f"topic {topic}", f"fail Produce lose times=1 client={topic}", "fail Produce drop client=nobody")
        write(dev, topic, ("k", "v"), client_id=topic, enable_idempotence=idempotence)
        assert offset(dev.connect(), topic) == copies
    assert dev.hits() == [1, 0, 1, 0]


@pytest.mark.parametrize("action", ["delay=1h", "drop"])
def test_a_request_that_is_held_back_is_not_overtaken(start: Start, action: str) -> None:
    dev = start()
    dev.do("topic a", "topic b", f"fail Produce {action} topic=a")
    held, other = dev.connect(), dev.connect()
    held.send("Produce", 9, produce_request("a"))
    held.send("Produce", 9, produce_request("b"))
    until("the rule has a hit", lambda: dev.hits() == [1])
    assert (offset(other, "a"), offset(other, "b")) == (0, 0)
    dev.do("fail none")
    if action == "drop":
        with pytest.raises(EOFError):
            held.take(1)
        assert (offset(other, "a"), offset(other, "b")) == (0, 0)
    else:
        until("both are written", lambda: (offset(other, "a"), offset(other, "b")) == (1, 1))
        dev.do("fail Produce delay=30ms")
        assert (produce(other, "a"), dev.hits()) == ({"a": 0}, [1])


def test_a_rule_catches_a_fetch_that_is_already_waiting(start: Start) -> None:
    dev = start()
    dev.do("topic a")
    waiting = dev.connect()
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(waiting.ask, "Fetch", 12, fetch_request("a", wait_ms=15_000))
        assert offset(dev.connect(), "a") == 0
        dev.do("fail Fetch error=NOT_LEADER_OR_FOLLOWER")
        produce(dev.connect(), "a")
        partition = answer.result()["responses"][0]["partitions"][0]
    assert partition["error_code"] == NOT_LEADER and BATCH[-10:] not in partition["records"]


def test_three_nodes_share_their_rules_and_move_leaders(start: Start) -> None:
    dev = start("--nodes", "3")
    dev.do("topic a", "topic single replicas=1", "fail Fetch drop", "fail Metadata drop")
    for node in (1, 2, 3):
        dev.do(f"lead a-0 {node}", f"lead single-0 {node}")
        assert dev.do("leader a-0")["leader"] == node
        assert produce(dev.connect(node), "a", "single") == {"a": 0, "single": 0}, "followers still fetch"
    dev.do("fail Produce drop")
    schema, headers = json.dumps({"schema": '"string"'}).encode(), {"Content-Type": "application/json"}
    register = urllib.request.Request(dev.first["schema_registry"] + "/subjects/a/versions", schema, headers)
    assert json.load(urllib.request.urlopen(register, timeout=60))["id"] == 1
    assert dev.hits() == [0, 0, 0]
    dev.do("fail none", "kill 3", "expire topic a 1h")
    leader = dev.do("leader a-0")["leader"]
    assert leader in (1, 2) and dev.do("leader single-0")["leader"] is None
    assert "first: start 3" in dev.error("lead a-0 3")
    dev.do("fail Heartbeat error=POLICY_VIOLATION times=2", "start 3")
    codes = [dev.connect(node).ask("Heartbeat", 4, {"group_id": "g"})["error_code"] for node in (3, 2, 1)]
    assert ([code == POLICY_VIOLATION for code in codes], dev.hits()) == ([True, True, False], [2])
    dev.do("kill 1", "kill 2", "kill 3", "start 3")
    assert "no quorum" in dev.error("leader a-0")
    dev.do("start 1", "start 2", "lead a-0 2")
    assert offset(dev.connect(2), "a") == 3


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_expire_group_ends_the_sessions(start: Start, protocol: str) -> None:
    dev = start("--nodes", "2")
    write(dev, "orders", ("k", "v"))
    settings = dev.client(group_id="g", group_protocol=protocol, auto_offset_reset="earliest", enable_auto_commit=False)
    if protocol == "classic":
        settings["heartbeat.interval.ms"] = 100
    consumer = Consumer(settings)
    lost: list[object] = []
    consumer.subscribe(["orders"], on_lost=lambda _, partitions: lost.extend(partitions))
    assert consumer.poll(60) is not None
    dev.do("expire group g")
    message = consumer.poll(60)
    assert message is not None and message.offset() == 0 and len(lost) == 1
    consumer.commit(asynchronous=False)
    consumer.close()
    until("the member has left", lambda: "has no members" in dev.send(b"expire group g").get("error", ""))
    assert "there is no group" in dev.error("expire group other")


def test_expire_transaction_aborts_it_and_fences_its_producer(start: Start) -> None:
    dev = start("--nodes", "2")
    dev.do("topic orders", "lead orders-0 1")
    producer = Producer(dev.client(transactional_id="x"))
    producer.init_transactions(60)
    assert "no open transaction" in dev.error("expire transaction x")
    producer.begin_transaction()
    producer.produce("orders", b"v")
    assert producer.flush(60) == 0
    dev.do("expire transaction x")
    assert offset(dev.connect(), "orders") == 2, "the marker is written"
    with pytest.raises(KafkaException) as refused:
        producer.commit_transaction(60)
    assert refused.value.args[0].code() == KafkaError._FENCED
    # The traceback would keep the producer alive, and it would connect to ports of later tests.
    del refused, producer
    assert read(dev, "orders") == []


def test_expire_topic_runs_retention_and_compaction(start: Start) -> None:
    dev = start("--nodes", "2")
    dev.do("topic old", "topic kept", "topic table cleanup.policy=compact", "lead table-0 1")
    for topic in ("old", "kept", "table"):
        write(dev, topic, ("a", "1"), ("b", "1"), ("a", "2"), ("b", None))
    dev.do("expire topic old 6d")
    assert len(read(dev, "old")) == 4
    dev.do("expire topic old 8d")
    write(dev, "old", ("c", "1"))
    assert (read(dev, "old"), len(read(dev, "kept"))) == ([(b"c", b"1")], 4)
    dev.do("expire topic table 1h")
    assert read(dev, "table") == [(b"a", b"2"), (b"b", None)]
    dev.do("expire topic table 2d", "lead table-0 2")
    assert read(dev, "table") == [(b"a", b"2")]


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_saved_cluster_starts_beside_the_original(start: Start, tmp_path: Path, nodes: int) -> None:
    dev, saved = start("--nodes", str(nodes)), tmp_path / "saved state"
    write(dev, "orders", ("a", "1"))
    dev.do(json.dumps(["save", str(saved)]))
    write(dev, "orders", ("b", "original"))
    before = {file: file.read_bytes() for file in saved.rglob("*") if file.is_file()}
    copy = start("--from", str(saved))
    assert (copy.first["cluster_id"], len(copy.first["nodes"])) == (dev.first["cluster_id"], nodes)
    write(copy, "orders", ("b", "copy"))
    assert read(copy, "orders") == [(b"a", b"1"), (b"b", b"copy")]
    assert read(dev, "orders") == [(b"a", b"1"), (b"b", b"original")]
    assert before == {file: file.read_bytes() for file in saved.rglob("*") if file.is_file()}
    assert f"saved with --nodes {nodes}" in start("--from", str(saved), "--nodes", "2").first["error"]
