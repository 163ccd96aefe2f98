"""`vltava undo` says "Done" only for all that an act has taken, and a topic in use gets its name back."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaException, TopicPartition

from drills.undo_drill import act, commit, committed, delete, run, running, undo
from support import apache_kafka
from support.acl_requests import BATCH
from support.node import KAFKA, Node, until
from support.tiered_cluster import BROKER, Cluster, Topic, value, values
from support.web import tool

UNKNOWN_TOPIC, INVALID_TXN_STATE = 3, 48
KEPT = {"retention.ms": -1}
ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
ACLS |= {"super.users": "User:ANONYMOUS"}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running(tmp_path_factory.mktemp("account"), 2, **ACLS) as nodes:
        yield nodes


@pytest.mark.skipif(bool(apache_kafka.missing()), reason=apache_kafka.missing())
def test_kafka_passes_over_the_kept_offsets_of_a_deleted_topic(tmp_path: Path) -> None:
    with running(tmp_path, 1) as nodes:
        gone, other = (nodes.create([1], settings=KEPT).produce(0, 6) for _ in range(2))
        commit(gone, "readers", 4)
        commit(other, "readers", 5)
        delete(gone)
        logs = [file for folder in nodes.log_dirs(1) for file in folder.glob("__consumer_offsets-*/*.log")]
        until("they are in the log", lambda: any(b"vltava.undo:" in file.read_bytes() for file in logs))
        nodes.stop()
        nodes.start(KAFKA)
        until("Kafka has loaded the offsets", lambda: committed(other, "readers") == [5])
        [group] = nodes.ask("OffsetFetch", 8, {"groups": [{"group_id": "readers", "topics": None}]})["groups"]
        assert [topic["name"] for topic in group["topics"]] == [other.name]


def test_the_records_of_a_namesake_move_to_another_name(nodes: Cluster) -> None:
    topic = nodes.create([1, 2], settings=KEPT).produce(0, 6)
    commit(topic, "readers", 4)
    delete(topic)
    run(nodes, "topics", "--create", "--topic", topic.name)
    topic.produce(10, 12)
    commit(topic, "readers", 1)
    assert f"Move its records to {topic.name}-interim" in undo(nodes, topic.name, "--execute")
    for _ in range(2):
        interim = Topic(nodes, f"{topic.name}-interim")
        assert (topic.read(), interim.read()) == (values(0, 6), values(10, 12))
        assert (committed(topic, "readers"), committed(interim, "readers")) == ([4], [1])
        undo(nodes, topic.name, "--execute")


def test_a_plan_names_the_share_groups_that_lose_their_positions(nodes: Cluster) -> None:
    topic = nodes.create([1], settings=KEPT).produce(0, 2)
    member = {"group_id": "workers", "member_id": "bWVtYmVybWVtYmVybWVtYg"}

    def beats(**fields: Any) -> bool:
        coordinator = nodes.ask("FindCoordinator", 3, {"key": "workers"})["node_id"]
        return coordinator >= 0 and nodes.ask("ShareGroupHeartbeat", 1, member | fields, coordinator)["error_code"] == 0

    until("the member has joined", lambda: beats(subscribed_topic_names=[topic.name]))
    delete(topic)
    assert f"lost their positions in {topic.name}: workers" in undo(nodes, topic.name, "--execute", code=1)
    assert beats(member_epoch=-1)
    assert "their positions do not return: workers" in undo(nodes, topic.name, "--execute")


def test_a_plan_warns_of_a_consumer_that_keeps_its_own_position(nodes: Cluster) -> None:
    topic = nodes.create([1], settings=KEPT).produce(0, 6)
    delete(topic)
    run(nodes, "topics", "--create", "--topic", topic.name)
    topic.produce(10, 12)
    with closing(nodes.consumer(client_id="loner")) as consumer:
        consumer.assign([TopicPartition(topic.name, 0, 0)])
        assert consumer.poll(60).value() == value(10)
        assert "repeat restored records: loner" in undo(nodes, topic.name, "--execute", code=1)
    until("it has stopped", lambda: tool("undo", "-b", nodes.address, topic.name, "--execute").returncode == 0)
    assert topic.read() == values(0, 6)


def test_the_same_command_again_does_not_repeat_the_mistake(nodes: Cluster) -> None:
    topic = nodes.create([1], settings=KEPT).produce(0, 6)
    commit(topic, "again", 5)
    run(nodes, "consumer-groups", "--reset-offsets", "--group", "again", "--all-topics", "--to-offset=1", "--execute")
    topic.alter({"retention.ms": 86_400_000})
    for name, words in (topic.name, "retention.ms"), ("again", "reset"):
        act(nodes, name, words)
        assert "Done" in undo(nodes, name, "--execute")
        assert "Nothing is left to undo" in undo(nodes, name, "--execute")
    assert "retention.ms=-1" in run(nodes, "topics", "--describe", "--topic", topic.name)
    assert committed(topic, "again") == [5]


def test_one_command_takes_back_twenty_topics_with_their_offsets(nodes: Cluster) -> None:
    names = [f"many-{number}" for number in range(20)]
    asked = [{"name": name, "num_partitions": 1, "replication_factor": 1} for name in names]
    nodes.ask("CreateTopics", 5, {"topics": asked})
    topics, offset = [Topic(nodes, name) for name in names], [{"partition_index": 0, "committed_offset": 7}]
    until("all have leaders", lambda: all(topic.offset(-1) == 0 for topic in topics))
    commit(topics[0], "many", 7)
    offsets = {"group_id": "many", "topics": [{"name": name, "partitions": offset} for name in names]}
    until("all are committed", lambda: any(is_committed(nodes, offsets, broker) for broker in nodes.servers))
    for name in names:
        nodes.ask("DeleteTopics", 5, {"topic_names": [name], "timeout_ms": 30_000})
    undo(nodes, "--deleted-topics", "many-.*", "--execute")
    asked_for = {"group_id": "many", "topics": None}
    found = [topic for at in nodes.servers for topic in nodes.ask("OffsetFetch", 7, asked_for, at)["topics"]]
    assert {it["name"]: it["partitions"][0]["committed_offset"] for it in found} == dict.fromkeys(names, 7)


def is_committed(nodes: Cluster, offsets: dict[str, Any], broker: int) -> bool:
    answer = nodes.ask("OffsetCommit", 8, offsets | {"generation_id_or_member_epoch": -1}, broker)
    return not any(topic["partitions"][0]["error_code"] for topic in answer["topics"])


def test_offsets_that_have_not_moved_with_their_coordinator_are_missed(tmp_path: Path) -> None:
    with running(tmp_path, 1) as nodes:
        topic = nodes.create([1], settings=KEPT).produce(0, 2)
        commit(topic, "billing", 1)
        delete(topic)
        assert "billing" in undo(nodes, topic.name)
        [target] = [it for it in nodes.log_dirs(1) if not (it / "__consumer_offsets-0").exists()]
        moved = [{"path": str(target), "topics": [{"name": "__consumer_offsets", "partitions": [0]}]}]
        nodes.ask("AlterReplicaLogDirs", 2, {"dirs": moved})
        until("the replica has moved", (target / "__consumer_offsets-0").exists)
        nodes.servers[1].stop()
        nodes.start()
        assert "groups may lack their offsets" in undo(nodes, topic.name, "--execute", code=1)


def test_a_topic_does_not_return_to_a_new_reader_without_a_warning(nodes: Cluster) -> None:
    topic = nodes.create([1], settings=KEPT).produce(0, 1)
    delete(topic)
    run(nodes, "acls", "--add", "--allow-principal", "User:eve", "--operation", "Read", "--topic", topic.name)
    assert "User:eve" in undo(nodes, topic.name, "--execute", code=1)
    assert not topic.state()


def test_a_transaction_that_could_not_add_its_deleted_topic_can_be_aborted(nodes: Cluster) -> None:
    tool("topics", "--create", "--topic", "attempted", "--bootstrap-server", nodes.address)
    producer = nodes.producer(transactional_id="attempted")
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("attempted", "first", partition=0)
    producer.commit_transaction(60)
    tool("topics", "--delete", "--topic", "attempted", "--bootstrap-server", nodes.address)
    asked = {"topics": [{"name": "attempted"}], "allow_auto_topic_creation": False}
    until(
        "the coordinator knows that too",
        lambda: not any(nodes.ask("Metadata", 9, asked, broker)["topics"][0]["partitions"] for broker in nodes.ports),
    )
    producer.begin_transaction()
    producer.produce("attempted", "second", partition=0)
    assert producer.flush(3) == 1
    producer.abort_transaction(60)
    producer.begin_transaction()


def test_a_transaction_does_not_retry_a_batch_for_its_deleted_topic(nodes: Cluster) -> None:
    def refusal(name: str, transactional_id: str | None) -> int:
        data = [{"name": name, "partition_data": [{"index": 0, "records": BATCH}]}]
        told = nodes.ask("Produce", 10, {"transactional_id": transactional_id, "acks": -1, "topic_data": data})
        return int(told["responses"][0]["partition_responses"][0]["error_code"])

    topic = nodes.create([1], settings=KEPT).produce(0, 1)
    delete(topic)
    until("the error is final", lambda: refusal(topic.name, "some") == INVALID_TXN_STATE, 20)
    assert refusal(topic.name, None) == refusal("never", "some") == UNKNOWN_TOPIC


def test_a_transaction_that_has_lost_a_topic_cannot_commit(nodes: Cluster) -> None:
    lost, other = (nodes.create([1], settings=KEPT).produce(0, 1) for _ in range(2))
    producer = nodes.producer(transactional_id=lost.name)
    producer.init_transactions(60)
    producer.begin_transaction()
    for topic in lost, other:
        producer.produce(topic.name, value(1))
    assert producer.flush(60) == 0
    delete(lost)
    undo(nodes, lost.name, "--execute")
    with pytest.raises(KafkaException) as refusal:
        producer.commit_transaction(60)
    assert refusal.value.args[0].txn_requires_abort()
    producer.abort_transaction(60)
    assert lost.read() == other.read() == values(0, 1)


def test_an_old_tool_that_replaces_all_settings_leaves_undo_on(tmp_path: Path) -> None:
    with running(tmp_path, 1, **{"undo.window.ms": 0}) as nodes:
        assert nodes.alter(BROKER, "", {"undo.window.ms": 3_600_000}) == 0
        configs = [{"name": "log.retention.ms", "value": "86400000"}, {"name": "min.insync.replicas", "value": "1"}]
        resource = {"resource_type": BROKER, "resource_name": "", "configs": configs}
        [answer] = nodes.ask("AlterConfigs", 2, {"resources": [resource]})["responses"]
        assert answer["error_code"] == 0, answer
        act(nodes, "log.retention.ms")


def test_a_new_node_for_development_keeps_deleted_topics(tmp_path: Path) -> None:
    node = Node(str(tmp_path / "data")).start()
    try:
        for command in "topics --create --topic t", "topics --delete --topic t", "undo t --execute":
            result = tool(*command.split(), "--bootstrap-server", f"127.0.0.1:{node.port()}")
            assert result.returncode == 0, result
    finally:
        node.end()
