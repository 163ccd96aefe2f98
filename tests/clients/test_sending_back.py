"""`vltava dead-letters` sends the records of dead letters back, and sends none twice by accident."""

import json
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.access import AccessNode
from support.dead_letters import write_letter
from support.node import Node, until
from support.web import tool
from test_backup import on
from test_console_calls import producer_of
from test_transactions import send, transactional


class Queue:
    """A topic of jobs, and a queue for its dead letters."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.topic = f"jobs-{uuid.uuid4().hex[:8]}"
        self.name = f"dlq.{self.topic}"
        self.admin = AdminClient({"bootstrap.servers": node.address})
        self.producer = Producer({"bootstrap.servers": node.address})
        for created in self.admin.create_topics([NewTopic(self.topic, 1), NewTopic(self.name, 1)]).values():
            created.result(60)

    def write_jobs(self, *values: str) -> None:
        send(self.producer, self.topic, *values)

    def give_up(self, *offsets: int, **more: Any) -> None:
        for offset in offsets:
            write_letter(self.producer, self.name, f"{self.topic}-0@{offset}", **more)
        assert self.producer.flush(60) == 0

    def outcomes(self, *options: str, exit_code: int | None = 0) -> Any:
        done = tool("dead-letters", "-b", self.node.address, self.name, "--json", *options)
        assert exit_code in (None, done.returncode), done.stdout + done.stderr
        return json.loads(done.stdout)["outcomes"]

    def values(self) -> list[str]:
        return on(self.node, f"console-consumer --topic {self.topic} --exit-at-end").splitlines()


@pytest.fixture
def queue(node: Node) -> Queue:
    return Queue(node)


def test_a_rejected_record_returns_once_with_its_key_and_headers(own_node_with: Callable[..., Node]) -> None:
    node = own_node_with(
        "errors.deadletterqueue.auto.create.topics.enable=true",
        "group.share.min.heartbeat.interval.ms=100",
        "group.share.heartbeat.interval.ms=100",
    )
    producer = Producer({"bootstrap.servers": node.address})
    producer.produce("jobs", "bad", key="anna", headers={"region": "eu"})
    assert producer.flush(60) == 0
    settings = "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.work"
    on(node, f"configs --alter --group workers --add-config {settings}")
    on(node, "console-share-consumer --topic jobs --group workers --reject --max-messages 1")
    until("the letter is there", lambda: "1 to send" in tool("dead-letters", "-b", node.address, "dlq.work").stdout)
    assert "sent-back" not in on(node, "topics --list"), "a preview changes nothing"

    assert "1 sent\nTo jobs: 1 record\n" in on(node, "dead-letters dlq.work --execute")
    assert "1 sent before" in on(node, "dead-letters dlq.work --execute")
    shown = "--formatter-property print.key=true --formatter-property print.headers=true"
    assert on(node, f"console-consumer --topic jobs --exit-at-end {shown}") == "region:eu\tanna\tbad\n" * 2


def test_filters_choose_letters_and_overlapping_ones_double_nothing(queue: Queue) -> None:
    queue.write_jobs("tea", "coffee", "iced tea")
    queue.give_up(0, 1)
    queue.give_up(2, group="night")
    for nothing in ("--topic=other", "--until=1h", "--find=cocoa"):
        assert queue.outcomes(nothing) == {}
    assert queue.outcomes("--find", "TEA", "--since", "1h") == {"ready": 2}
    assert queue.outcomes("--group", "night", "--execute") == {"sent": 1}
    assert queue.outcomes("--find", "tea", "--execute") == {"sent": 1, "sent-before": 1}

    # Another group gives up on a record that has been sent back already.
    queue.give_up(0, group="late")
    assert queue.outcomes("--execute") == {"sent": 1, "sent-before": 3}
    assert queue.outcomes("--find", "coffee", "--again", "all", "--execute") == {"sent": 1}
    assert queue.values()[3:] == ["iced tea", "tea", "coffee", "coffee"]


def test_simultaneous_runs_send_each_of_many_records_once(queue: Queue) -> None:
    jobs = [f"job {number}" for number in range(5000)]
    queue.write_jobs(*jobs)
    queue.give_up(*range(len(jobs)))
    with ThreadPoolExecutor() as threads:
        runs = list(threads.map(lambda _: queue.outcomes("--execute", exit_code=None), range(3)))
    assert sum(outcomes.get("sent", 0) for outcomes in runs) == len(jobs)
    assert queue.outcomes() == {"sent-before": len(jobs)}
    assert sorted(queue.values()) == sorted(jobs * 2)


def test_an_interrupted_sending_is_repeated_only_on_request(queue: Queue) -> None:
    queue.write_jobs("tea", "coffee")
    queue.give_up(0)
    assert queue.outcomes("--execute") == {"sent": 1}
    queue.give_up(1)
    claim = {"until": 2**62, "sent": [], "uncertain": [{"topic": queue.topic, "partition": 0, "runs": [[1, 1]]}]}
    queue.producer.produce(f"{queue.name}.sent-back", json.dumps(claim), key="killed")
    assert queue.producer.flush(60) == 0

    assert queue.outcomes("--execute", exit_code=1) == {"sent-before": 1, "uncertain": 1}
    assert queue.outcomes("--execute", "--again", "uncertain") == {"sent-before": 1, "sent": 1}
    assert queue.outcomes("--execute") == {"sent-before": 2}


def test_letters_without_a_record_to_send_are_named(queue: Queue) -> None:
    queue.write_jobs("deleted", "deleted too")
    producer = transactional(queue.node)
    for value, end in (("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)):
        producer.begin_transaction()
        send(producer, queue.topic, value)
        end(60)
    for deleted in queue.admin.delete_records([TopicPartition(queue.topic, 0, 2)]).values():
        deleted.result(60)
    queue.give_up(0, copy="a copy")
    for origin in ("__consumer_offsets-0@0", "gone-0@0", f"{queue.topic}-7@0"):
        write_letter(queue.producer, queue.name, origin, copy="forged")
    queue.producer.produce(queue.name, "no letter")
    queue.give_up(1, 2, 4)

    unsent = {"aborted": 1, "no-record": 1, "no-topic": 3}
    assert queue.outcomes("--execute", exit_code=1) == {"sent": 1, "unconfirmed": 1, **unsent}
    assert queue.outcomes("--execute", "--topic", queue.topic, exit_code=1)["sent"] == 1
    assert queue.values()[-2:] == ["committed", "a copy"]


def test_a_forged_letter_reaches_no_topic_that_the_sender_has_not_named(queue: Queue) -> None:
    payments = Queue(queue.node)
    payments.write_jobs("pay 5")
    write_letter(queue.producer, queue.name, f"{payments.topic}-0@0")
    write_letter(queue.producer, queue.name, f"{payments.topic}-0@7", copy="pay 500")
    assert queue.producer.flush(60) == 0
    assert queue.outcomes("--execute", exit_code=1) == {"unconfirmed": 2}
    assert payments.values() == ["pay 5"]


def test_a_refused_record_can_be_sent_later(queue: Queue) -> None:
    queue.write_jobs("x" * 2000)
    queue.give_up(0)
    on(queue.node, f"configs --alter --topic {queue.topic} --add-config max.message.bytes=1000")
    assert queue.outcomes("--execute", exit_code=1) == {"refused": 1}
    on(queue.node, f"configs --alter --topic {queue.topic} --delete-config max.message.bytes")
    until("it is sent", lambda: queue.outcomes("--execute", exit_code=None) == {"sent": 1})


@pytest.mark.parametrize(
    ("words", "exit_code", "message"),
    [
        ("", 2, "QUEUE"),
        ("dlq.a --again often", 2, "'often'"),
        ("dlq.a --since soon", 2, "'soon'"),
        ("dlq.a --since 1h --until 2h", 2, "earlier than"),
        ("dlq.missing", 1, "dlq.missing"),
    ],
)
def test_mistakes_are_explained(node: Node, words: str, exit_code: int, message: str) -> None:
    done = tool("dead-letters", "-b", node.address, *words.split())
    assert done.returncode == exit_code and message in done.stderr, done.stderr


def test_the_console_sends_with_the_permissions_of_its_user(tmp_path: Path) -> None:
    with AccessNode(tmp_path) as node:
        producer = producer_of(node)
        send(producer, "jobs", "tea")
        write_letter(producer, "dlq.jobs", "jobs-0@0")
        assert producer.flush(60) == 0
        bob = node.console("bob")
        assert bob.ask("dead-letter-queues").body["queues"] == []
        for call in ("load", "reassignments", "quotas"):
            assert bob.ask(call).status == 403, call

        def send_back() -> Any:
            [span] = bob.ask("dead-letter-spans", topic="dlq.jobs").body["spans"]
            order = {"queue": "dlq.jobs", "filter": {}, "mode": "send"}
            return bob.ask("dead-letter-step", order=order, span=span).body

        node.acl("bob", "READ", "dlq.jobs")
        node.acl("bob", "READ", "jobs")
        assert "dlq.jobs.sent-back" in send_back()["message"]
        for operation in ("CREATE", "READ", "WRITE"):
            node.acl("bob", operation, "dlq.jobs.sent-back")
        assert send_back()["report"]["outcomes"] == {"refused": 1}
        node.acl("bob", "WRITE", "jobs")
        assert send_back()["report"]["outcomes"] == {"sent": 1}
