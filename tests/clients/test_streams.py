"""An application of Kafka Streams by its requests (KIP-1071): its topics are created, and its tasks assigned."""

import tempfile
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from support.messages import Connection, Fields
from support.node import Node, until

GROUP, SOURCE = "application", "lines"
COPIED, COUNTS = "application-words-repartition", "application-counts-changelog"
COMPACTED = [{"key": "cleanup.policy", "value": "compact"}]
TOPOLOGY: Fields = {
    "epoch": 0,
    "subtopologies": [
        {"subtopology_id": "0", "source_topics": [SOURCE], "repartition_sink_topics": [COPIED]},
        {
            "subtopology_id": "1",
            "repartition_source_topics": [{"name": COPIED}],
            "state_changelog_topics": [{"name": COUNTS, "topic_configs": COMPACTED}],
        },
    ],
}
ROLES = ["active_tasks", "standby_tasks", "warmup_tasks"]


class Instance:
    """A member that follows all responses."""

    def __init__(self, port: int) -> None:
        self.connection, self.id = Connection(port), str(uuid.uuid4())
        self.epoch = 0
        self.tasks: dict[str, Any] = dict.fromkeys(ROLES, [])
        self.statuses: list[int] = []

    def beat(self) -> Fields:
        request: Fields = {"group_id": GROUP, "member_id": self.id, "member_epoch": self.epoch, **self.tasks}
        if self.epoch == 0:
            request |= {"rebalance_timeout_ms": 30_000, "topology": TOPOLOGY, "process_id": self.id}
        answer = self.connection.ask("StreamsGroupHeartbeat", 0, request)
        if answer["error_code"] == 0:
            self.epoch = answer["member_epoch"]
            self.statuses = [status["status_code"] for status in answer["status"]]
            self.tasks |= {role: answer[role] for role in ROLES if answer[role] is not None}
            time.sleep(min(answer["heartbeat_interval_ms"], 100) / 1000)
        return answer

    def active(self) -> set[tuple[str, int]]:
        return {(ids["subtopology_id"], one) for ids in self.tasks["active_tasks"] for one in ids["partitions"]}


@pytest.fixture
def port() -> Iterator[int]:
    with tempfile.TemporaryDirectory() as directory:
        node = Node(str(Path(directory) / "data"), "group.streams.initial.rebalance.delay.ms=0").start()
        connection = Connection(node.port())
        topic = {"name": SOURCE, "num_partitions": 3, "replication_factor": 1}
        connection.ask("CreateTopics", 7, {"topics": [topic]})
        find = {"key_type": 0, "coordinator_keys": [GROUP]}
        until("there is a coordinator", lambda: not find_error(connection, find))
        yield node.port()
        node.stop()


def find_error(connection: Connection, find: Fields) -> int:
    code: int = connection.ask("FindCoordinator", 6, find)["coordinators"][0]["error_code"]
    return code


def test_an_application_gets_its_topics_and_tasks(port: int) -> None:
    first, second = Instance(port), Instance(port)
    until("the coordinator answers", lambda: first.beat()["error_code"] == 0)
    everything = {(subtopology, partition) for subtopology in "01" for partition in range(3)}
    until("the first instance has all tasks", lambda: first.beat() and first.active() == everything)
    assert first.statuses == []

    def is_shared() -> bool:
        first.beat()
        second.beat()
        return len(first.active()) == 3 and first.active() | second.active() == everything

    until("both have their share", is_shared)
    described = first.connection.ask("StreamsGroupDescribe", 0, {"group_ids": [GROUP]})["groups"][0]
    assert (described["group_state"], len(described["members"])) == ("Stable", 2)
    topics = first.connection.ask("Metadata", 12, {"topics": [{"name": COPIED}, {"name": COUNTS}]})["topics"]
    assert [len(topic["partitions"]) for topic in topics] == [3, 3]

    second.epoch = -1
    assert second.beat()["error_code"] == 0
    until("the first has all tasks again", lambda: first.beat() and first.active() == everything)
