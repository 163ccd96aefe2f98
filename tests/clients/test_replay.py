"""A search with several conditions finds the same records everywhere, and `vltava replay` copies each of them once."""

import json
import signal
import subprocess
import time
import uuid
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from confluent_kafka import Consumer, Message, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.access import PLAIN, AccessNode
from support.node import binary, until, write_properties
from support.web import tool
from test_console_calls import SCHEMA, TRANSACTIONS, avro, found, login_of, named, producer_of

HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AccessNode]:
    with AccessNode(tmp_path_factory.mktemp("replay"), **TRANSACTIONS) as node:
        for user in ("admin", "bob"):
            settings = {
                "bootstrap.servers": f"127.0.0.1:{node.port}",
                "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": "PLAIN",
                "sasl.jaas.config": f'{PLAIN} username="{user}" password="{user}";',
                "schema.registry.url": f"http://{user}:{user}@127.0.0.1:{node.registry_port}",
            }
            write_properties(tmp_path_factory.getbasetemp() / f"replay-{user}", settings)
        yield node


class Route:
    """A source and a destination."""

    def __init__(self, node: AccessNode, files: Any, partitions: int = 1, **settings: str) -> None:
        self.node, self.files = node, files
        self.source, self.destination = (f"{kind}-{uuid.uuid4().hex[:8]}" for kind in ("orders", "retry"))
        self.receipts = f"{self.destination}.replayed"
        self.admin, self.producer = AdminClient(login_of(node)), producer_of(node)
        self.create(self.source, partitions)
        self.create(self.destination, partitions, **settings)

    def create(self, topic: str, partitions: int = 1, **settings: str) -> None:
        config = {key.replace("_", "."): value for key, value in settings.items()}
        self.admin.create_topics([NewTopic(topic, partitions, config=config)])[topic].result(60)
        until("it is known", lambda: topic in self.admin.list_topics(timeout=60).topics)

    def write(self, *values: str | bytes | None, **more: Any) -> None:
        for value in values:
            self.producer.produce(self.source, value, **{"partition": 0} | more)
        assert self.producer.flush(60) == 0

    def delete_before(self, topic: str, offset: int) -> None:
        for deleted in self.admin.delete_records([TopicPartition(topic, 0, offset)]).values():
            deleted.result(60)

    def words(self, command: str, *options: str, user: str = "admin") -> list[str]:
        connection = ["--bootstrap-server", f"127.0.0.1:{self.node.port}", "--command-config"]
        return [command, *connection, str(self.files / f"replay-{user}"), "--topic", self.source, *options]

    def run(self, options: str = "", user: str = "admin") -> subprocess.CompletedProcess[str]:
        return tool(*self.words("replay", "--to", self.destination, *options.split(), user=user))

    def replay(self, options: str = "") -> Any:
        done = self.run(f"--json {options}")
        assert done.returncode == 0 and "Warning" not in done.stderr, done.stdout + done.stderr
        return json.loads(done.stdout)

    def start(self) -> subprocess.Popen[str]:
        words = self.words("replay", "--to", self.destination, "--execute")
        return subprocess.Popen([binary(), *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def read(self, topic: str | None = None) -> list[Message]:
        """All records, also uncommitted ones, in the order of their partitions and offsets."""
        topic = topic or self.destination
        settings = {"group.id": "reader", "isolation.level": "read_uncommitted", "fetch.wait.max.ms": 10}
        with closing(Consumer(login_of(self.node) | settings)) as consumer:
            records: list[Message] = []
            for partition in consumer.list_topics(topic, 60).topics[topic].partitions:
                start, end = consumer.get_watermark_offsets(TopicPartition(topic, partition), 60)
                consumer.assign([TopicPartition(topic, partition, start)])
                records += consumer.consume(end - start, 60) if end > start else []
            return records

    def values(self) -> list[str]:
        return [(record.value() or b"").decode() for record in self.read()]

    def keep_only_the_claim(self, age_ms: int, **changes: Any) -> None:
        """Makes the receipts look as if the last run had been killed before it noted its first batch as written."""
        receipt = json.loads(self.read(self.receipts)[0].value() or b"")
        receipt["entry"]["claim"]["claim"] |= {"time": int(time.time() * 1000) - age_ms, **changes}
        receipt["route"]["again"] = "killed"
        self.producer.produce(self.receipts, json.dumps(receipt), key="killed")
        assert self.producer.flush(60) == 0


@pytest.fixture
def route(node: AccessNode, tmp_path_factory: pytest.TempPathFactory) -> Route:
    return Route(node, tmp_path_factory.getbasetemp())


def test_the_tool_the_console_and_a_replay_choose_the_same_records(route: Route) -> None:
    route = Route(route.node, route.files, 3)
    console = route.node.console("admin")
    schema_id = console.ask("schema-register", subject=f"{route.source}-value", type="AVRO", schema=SCHEMA).body["id"]
    now = int(time.time() * 1000)
    written = {}
    for number in range(120):
        kind, pad = ("acme", "ACME", "other", "acme")[number % 4], f"pad {number % 5}"
        value = avro(schema_id, kind, pad) if number % 7 else json.dumps({"kind": kind, "pad": pad}).encode()
        record = (json.dumps({"n": number % 2}).encode(), value, [("region", b"eu" if number % 8 else b"us")])
        written[number % 3, number // 3] = record
        route.producer.produce(route.source, value, record[0], number % 3, timestamp=now + number, headers=record[2])
    route.write()

    searches: list[tuple[str, dict[str, Any], list[int]]] = [
        ("--field kind=acme --field pad=*3", {"fields": named(kind="acme", pad="*3")}, [3, 8, 23, 28, 43, 48, 63, 68]),
        (
            "--field kind=acme --ignore-case --key-field n=1 --header region=eu --partitions 0,2 --find 4",
            {"fields": named(kind="acme"), "ignoreCase": True, "keyFields": named(n="1")}
            | {"headers": named(region="eu"), "partitions": [0, 2], "texts": ["4"]},
            [9, 29, 39, 59, 69],
        ),
        # Only the decoded form of an Avro record has its fields' names.
        ("--find kind --header region=us", {"texts": ["kind"], "headers": named(region="us")}, list(range(8, 70, 8))),
    ]
    copied: list[tuple[int, int]] = []
    for words, conditions, numbers in searches:
        options = f"{words} --since {now + 1} --until {now + 70}"
        places = sorted((number % 3, number // 3) for number in numbers)
        printed = tool(*route.words("console-consumer", "--json", *options.split()))
        lines = [json.loads(line) for line in printed.stdout.splitlines()]
        assert sorted((line["partition"], line["offset"]) for line in lines) == places, printed.stderr
        for start in ("oldest", "newest"):
            assert found(console, start, route.source, **conditions, since=now + 1, until=now + 70) == (places, set())

        new = [place for place in places if place not in copied]
        plan = route.replay(options)
        assert [(one["partition"], one["offset"]) for one in plan["samples"]] == new
        assert all(json.loads(one["value"])["kind"] for one in plan["samples"]), "the plan shows decoded values"
        assert (plan["toCopy"], plan["copiedBefore"]) == (len(new), len(places) - len(new))
        assert route.replay(f"{options} --execute")["copied"] == len(new)
        assert route.replay(f"{options} --execute")["copiedBefore"] == len(places)
        copied += new

    expected = [(place[0], *written[place]) for place in sorted(copied, key=lambda place: place[0])]
    assert [(one.partition(), one.key(), one.value(), one.headers()) for one in route.read()] == expected


def test_a_field_that_no_record_has_and_a_record_that_cannot_be_read_are_reported(route: Route) -> None:
    route.write('{"customer": "acme"}')
    note = "No searched record has the field custmer in its value. Did you mean customer?"
    assert note in tool(*route.words("console-consumer", "--field", "custmer=acme")).stderr
    asked = {"topic": route.source, "from": "oldest", "conditions": {"fields": named(custmer="acme")}}
    assert route.node.console("admin").ask("messages", **asked).body["hints"] == [note]
    done = route.run("--field custmer=acme")
    assert done.returncode == 1 and note in done.stdout
    assert route.receipts not in route.admin.list_topics(timeout=60).topics, "a plan changes nothing"

    route.write(avro(999, "acme", ""))
    done = route.run("--field customer=acme --execute")
    assert done.returncode == 1 and "Copied 1 record" in done.stdout and "the schema 999" in done.stdout


def test_runs_that_are_killed_paused_or_simultaneous_copy_each_record_once(route: Route) -> None:
    route = Route(route.node, route.files, max_message_bytes="1000")
    values: list[str] = []
    consumer = Consumer(login_of(route.node) | {"group.id": "reader"})

    def end() -> int:
        return int(consumer.get_watermark_offsets(TopicPartition(route.destination, 0), 60)[1])

    def begin_copying() -> subprocess.Popen[str]:
        """Adds records for some dozen batches, and returns a run that is among them."""
        more = [f"order {len(values) + number}" for number in range(800)]
        values.extend(more)
        route.write(*more)
        before, run = end(), route.start()
        while run.poll() is None and end() == before:
            pass
        return run

    for how in (signal.SIGKILL, signal.SIGINT, signal.SIGKILL):
        run = begin_copying()
        run.send_signal(how)
        run.communicate(timeout=60)
    paused = begin_copying()
    paused.send_signal(signal.SIGSTOP)
    try:
        runs = [begin_copying(), route.start(), paused]
    finally:
        paused.send_signal(signal.SIGCONT)
    for run in runs:
        output, _ = run.communicate(timeout=120)
        assert run.returncode == 0, output
    consumer.close()
    assert route.values() == values


@pytest.mark.parametrize("is_written", [True, False])
def test_the_next_run_finishes_the_batch_of_a_killed_one(route: Route, is_written: bool) -> None:
    route.write("tea", "coffee")
    route.replay("--execute")
    route.keep_only_the_claim(5000, **{} if is_written else {"producer": {"id": 1 << 40, "epoch": 0}, "from": 2})
    route.write("cocoa")

    missing = ["cocoa"] if is_written else ["tea", "coffee", "cocoa"]
    assert route.replay("--again killed")["toCopy"] == len(missing)
    assert route.replay("--again killed --execute")["copied"] == len(missing)
    assert route.values() == ["tea", "coffee", *missing]
    assert is_written or f'"id":{1 << 40}' in (route.read(route.receipts)[4].value() or b"").decode()


def test_the_batch_of_a_run_with_other_conditions_is_not_written(route: Route) -> None:
    route.write("tea", "coffee", "iced tea")
    route.replay("--execute")
    # The claim has two minutes, of which a second is left.
    route.keep_only_the_claim(119_000, producer={"id": 1 << 40, "epoch": 0}, **{"from": 3})
    assert route.replay("--again killed --find tea --execute")["copied"] == 2
    assert route.values()[3:] == ["tea", "iced tea"]


@pytest.mark.parametrize(("choice", "values"), [("skip", []), ("copy", ["tea"])])
def test_a_batch_that_may_have_expired_is_left_to_the_user(route: Route, choice: str, values: list[str]) -> None:
    route.write("tea")
    route.replay("--execute")
    route.keep_only_the_claim(48 * HOUR_MS)
    route.delete_before(route.destination, 1)
    done = route.run("--again killed --execute")
    assert done.returncode == 1 and "--uncertain" in done.stderr
    route.replay(f"--again killed --execute --uncertain {choice}")
    assert route.replay("--again killed --execute")["copiedBefore"] == 1
    assert route.values() == values


def test_aborted_open_deleted_and_later_records(route: Route) -> None:
    route.write("expires", "first", key="k", timestamp=HOUR_MS)
    route.write(None, key="k")
    producer = producer_of(route.node, transactional_id=route.source)
    producer.init_transactions(60)
    for value, end in (("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce(route.source, value, partition=0)
        assert producer.flush(60) == 0
        end(60)
    producer.begin_transaction()
    producer.produce(route.source, "open", partition=0)
    assert producer.flush(60) == 0

    assert route.replay("--partitions 0 --offset 1 --before-offset 2 --keep-timestamps --execute")["copied"] == 1
    route.delete_before(route.source, 2)
    notes = "\n".join(route.replay("--execute")["notes"])
    assert "open transaction" in notes and "aborted: 1 record" in notes and "compacted topic: 1 record" in notes
    producer.commit_transaction(60)
    until("the last record is copied", lambda: route.replay("--execute")["copied"] == 1)
    records = route.read()
    assert [one.value() for one in records] == [b"first", None, b"committed", b"open"]
    assert [one.timestamp()[1] == HOUR_MS for one in records] == [True, False, False, False]


def test_a_refused_batch_blocks_nothing(route: Route) -> None:
    route = Route(route.node, route.files, cleanup_policy="compact")
    route.write("no key")
    route.write("keyed", key="k")
    done = route.run("--execute")
    assert done.returncode == 1 and f"{route.destination}-0 has not taken the records" in done.stderr
    assert route.replay("--key k --execute")["copied"] == 1


def test_partitions_are_folded_only_on_request(route: Route) -> None:
    route.source += "-wide"
    route.create(route.source, 2)
    route.write("second", partition=1)
    route.write("first")
    done = route.run("--execute")
    assert done.returncode == 1 and "--fold-partitions" in done.stderr
    assert route.replay("--partitions 0 --execute")["copied"] == 1
    assert route.replay("--fold-partitions --execute")["copied"] == 1
    assert route.values() == ["first", "second"]


def test_mistakes_are_explained(route: Route) -> None:
    for options, code, message in [
        (f"--to {route.source}", 1, "its own destination"),
        ("--to missing", 1, "vltava topics --create --topic missing --partitions 1"),
        ("--partitions 1", 1, f"no partition {route.source}-1"),
        ("--partitions one", 2, "'one'"),
        ("--offset 5", 2, "--partitions"),
        ("--key a --key b", 2, "twice"),
        ("--since 1h --until 2h", 2, "earlier than"),
    ]:
        done = route.run(options)
        assert done.returncode == code and message in done.stderr, done.stderr


def test_a_replay_has_the_permissions_of_its_user(route: Route) -> None:
    route.write("tea")
    node, bob = route.node, route.node.console("bob")
    order = {"source": route.source, "destination": route.destination, "mode": "send"}
    assert bob.ask("replay-plan", **order).status == 403
    node.acl("bob", "DESCRIBE", route.source)
    node.acl("bob", "READ", route.destination)
    assert "Without DescribeConfigs" in route.run("--execute", "bob").stderr
    node.acl("bob", "DESCRIBE_CONFIGS", route.source)
    plan = bob.ask("replay-plan", **order).body["plan"]

    def failure() -> str | None:
        return bob.ask("replay-steps", order=order, plan=plan).body["failure"]

    assert f"{route.source}-0 cannot be read" in (failure() or "")
    node.acl("bob", "READ", route.source)
    assert route.receipts in (failure() or "")
    node.acl("bob", "ALL", route.receipts)
    assert f"{route.destination}-0 has not taken" in (failure() or "")
    node.acl("bob", "WRITE", route.destination)
    assert failure() is None
    assert "Copied by other runs: 1 record" in route.run("--execute", "bob").stdout
    assert route.values() == ["tea"]
