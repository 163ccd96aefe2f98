"""No batch overtakes a refused one, one wrong clock deletes nothing, and no safety setting is silently ignored."""

import base64
import itertools
import json
import os
import struct
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaError, Producer

from drills.undo_drill import running
from support.acl_requests import BATCH
from support.dev_test import Dev, offset, produce_request
from support.gcs_server import crc32c
from support.node import Server, binary, free_ports, overrides, until
from support.released_cluster import SETTINGS
from support.released_data import has_error
from support.tiered_cluster import BROKER, EAGER, EARLIEST, LATEST, TIERED, Brokers, Cluster, Topic, values
from support.web import tool

CORRUPT, UNKNOWN_TOPIC, NOT_LEADER, RETRY, UNKNOWN_MEMBER, INVALID_RECORD = 2, 3, 6, 19, 25, 87
OUT_OF_ORDER, DUPLICATE, STORAGE_ERROR, FENCED = 45, 46, 56, 110
DAY_MS = 86_400_000
# Moves the wall clock of a process by 30 days while the file in AHEAD or in BEHIND exists.
WRONG_CLOCK = """
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <errno.h>
int clock_gettime(clockid_t clock, struct timespec *now) {
  int failed = syscall(SYS_clock_gettime, clock, now), before = errno;
  if (!failed && clock == CLOCK_REALTIME)
    now->tv_sec += 30 * 86400 * (!access(getenv("AHEAD"), F_OK) - !access(getenv("BEHIND"), F_OK));
  errno = before;
  return failed;
}
"""


def numbered(topic: str, producer: int, epoch: int, sequence: int) -> dict[str, Any]:
    """A produce request with one record of an idempotent producer."""
    body = BATCH[21:43] + struct.pack(">qhi", producer, epoch, sequence) + BATCH[57:]
    return produce_request(topic, batch=BATCH[:17] + base64.b64decode(crc32c(body)) + body)


def send(dev: Dev, topic: str, producer: int, *sequences: int, node: int = 1, epoch: int = 0) -> list[int]:
    """Sends batches of one record, each on a new connection, and returns the error codes."""
    codes = []
    for sequence in sequences:
        request = numbered(topic, producer, epoch, sequence)
        with closing(dev.connect(node)) as connection:
            codes.append(connection.ask("Produce", 9, request)["responses"][0]["partition_responses"][0]["error_code"])
    return codes


def test_a_batch_that_reaches_a_new_leader_early_is_retried_and_only_a_real_gap_is_final(tmp_path: Path) -> None:
    with running(tmp_path, 2) as nodes:
        topic = nodes.create([1, 2], settings={"retention.ms": -1})

        def codes(broker: int, *sequences: int) -> list[int]:
            answers = [nodes.ask("Produce", 9, numbered(topic.name, 1, 0, it), broker) for it in sequences]
            return [it["responses"][0]["partition_responses"][0]["error_code"] for it in answers]

        assert codes(1, 0, 1) == [0, 0]
        topic.move([2, 1])
        # The producer has no answer for 1 and 2, and only 1 has arrived.
        assert codes(2, 3, 4, 1, 2, 3, 4) == [RETRY, RETRY, 0, 0, 0, 0]
        assert codes(2, 7, 8, 7) == [RETRY, RETRY, OUT_OF_ORDER]
        assert topic.offset(LATEST) == 5
        # The former leader answers late, when the new one has taken more than five later batches.
        assert codes(2, 5, 6, 7, 8, 1, 9) == [0, 0, 0, 0, DUPLICATE, 0]
        assert topic.offset(LATEST) == 10


def test_a_sole_replica_reports_no_gap_that_its_own_refusal_has_left(tmp_path: Path) -> None:
    """After that error librdkafka numbers its batches anew, and doubles the unanswered ones of other partitions."""
    with closing(Dev(tmp_path)) as dev:
        dev.do("topic t")
        assert send(dev, "t", 1, 0) == [0]
        dev.do("fail Produce error=KAFKA_STORAGE_ERROR times=1")
        assert send(dev, "t", 1, 1, 2, 3, 2) == [STORAGE_ERROR, RETRY, RETRY, RETRY]
        assert send(dev, "t", 1, 1, 2, 4) == [0, 0, OUT_OF_ORDER]


def test_no_batch_overtakes_a_refused_one(tmp_path: Path) -> None:
    with closing(Dev(tmp_path)) as dev:
        assert send(dev, "t", 1, 0) == [UNKNOWN_TOPIC]
        dev.do("topic t")
        assert send(dev, "t", 1, 1, 1, 0, 1) == [RETRY, RETRY, 0, 0]
        dev.do("fail Produce error=NOT_LEADER_OR_FOLLOWER times=1")
        assert send(dev, "t", 2, 0, 1, 1, 0, 1, epoch=3) == [NOT_LEADER, RETRY, RETRY, 0, 0]
        # Another node has refused the first batch.
        assert send(dev, "t", 3, 1, 2, 0, 1, 2) == [RETRY, RETRY, 0, 0, 0]
        # The producer has expired before this node's start, or its first batch is refused for good.
        assert send(dev, "t", 4, 7, 8, 8, 7, 8) == [RETRY, RETRY, RETRY, 0, 0]
        dev.do("fail Produce error=INVALID_RECORD times=1")
        assert send(dev, "t", 5, 0, 1, 1) == [INVALID_RECORD, RETRY, 0]
        # A refused batch that was stored since holds nothing back.
        with closing(dev.connect()) as connection:
            connection.ask("DeleteTopics", 4, {"topic_names": ["t"], "timeout_ms": 20_000})
        dev.do("topic t")
        assert send(dev, "t", 1, 2, 2) == [RETRY, 0]


def test_clients_of_a_namesake_go_on_after_an_undo(tmp_path: Path) -> None:
    with closing(Dev(tmp_path, *overrides("undo.window.ms=600000"))) as dev, closing(dev.connect()) as connection:
        dev.do("topic t")
        assert send(dev, "t", 1, 0) == [0]
        connection.ask("DeleteTopics", 4, {"topic_names": ["t"], "timeout_ms": 20_000})
        assert send(dev, "t", 1, 1) == [UNKNOWN_TOPIC]
        dev.do("topic t")
        member: dict[str, Any] = {"group_id": "g", "member_id": "m", "member_epoch": 0}

        def assigned(fields: dict[str, Any]) -> Any:
            told = connection.ask("ConsumerGroupHeartbeat", 1, fields)
            member["member_epoch"] = told["member_epoch"]
            return told["assignment"] and told["assignment"]["topic_partitions"]

        def commit() -> Any:
            topics = [{"name": "t", "partitions": [{"partition_index": 0, "committed_offset": 7}]}]
            fields = {"group_id": "g", "member_id": "m", "generation_id_or_member_epoch": member["member_epoch"]}
            return connection.ask("OffsetCommit", 9, fields | {"topics": topics})["topics"][0]["partitions"][0]

        join = member | {"rebalance_timeout_ms": 60_000, "subscribed_topic_names": ["t"], "topic_partitions": []}
        until("a coordinator", lambda: not connection.ask("FindCoordinator", 3, {"key": "g"})["error_code"])
        until("it has joined", lambda: assigned(join))
        namesake = assigned(join)
        undone = tool("undo", "t", "--execute", "--bootstrap-server", dev.client()["bootstrap.servers"])
        assert undone.returncode == 0, undone.stdout + undone.stderr
        # The namesake may have taken the batch that was refused.
        assert send(dev, "t", 1, 2, 2) == [RETRY, 0]
        # The member cannot commit its positions in the namesake. It does not give that up, so it must join again.
        until("it is told to revoke", lambda: assigned(member) == [])
        assert commit()["error_code"] == UNKNOWN_MEMBER
        until("it is fenced", lambda: connection.ask("ConsumerGroupHeartbeat", 1, member)["error_code"] == FENCED)
        assert assigned(join) not in (None, [], namesake)
        assert commit()["error_code"] == 0
        # A member that was made to join again gets its offsets, since the error would end it.
        asked = member | {"member_id": "expelled", "topics": [{"name": "t", "partition_indexes": [0]}]}
        assert connection.ask("OffsetFetch", 9, {"groups": [asked]})["groups"][0]["error_code"] == 0


def test_a_second_undo_does_not_take_the_restored_topic_for_a_namesake(tmp_path: Path) -> None:
    with closing(Dev(tmp_path, *overrides("undo.window.ms=600000"))) as dev, closing(dev.connect()) as connection:
        dev.do("topic t")
        assert send(dev, "t", 1, 0) == [0]
        id_ = connection.ask("Metadata", 12, {"topics": [{"name": "t"}]})["topics"][0]["topic_id"]
        connection.ask("DeleteTopics", 4, {"topic_names": ["t"], "timeout_ms": 20_000})
        assert tool("undo", "t", "--execute", "--bootstrap-server", dev.client()["bootstrap.servers"]).returncode == 0
        source = {"topic": "t", "topic_id": base64.urlsafe_b64encode(id_).decode().rstrip("="), "epoch": 2_000}
        source |= {"namesake_as": "t-interim", "times_restored": 1}
        again = {"name": "t", "num_partitions": -1, "replication_factor": -1, "assignments": [{"broker_ids": [1]}]}
        again["configs"] = [{"name": "vltava.undo.source", "value": json.dumps(source)}]
        [told] = connection.ask("CreateTopics", 7, {"topics": [again], "timeout_ms": 20_000})["topics"]
        assert told["error_message"] == "Another command has restored these records meanwhile."


def test_a_forgotten_producer_goes_on_and_loses_nothing(tmp_path: Path) -> None:
    expiry = [
        "producer.id.expiration.ms=1",
        "producer.id.expiration.check.interval.ms=200",
        "log.initial.task.delay.ms=0",
    ]
    with closing(Dev(tmp_path, *overrides(*expiry))) as dev, closing(dev.connect()) as connection:
        dev.do("topic t")
        producer = Producer(dev.client(enable_idempotence=True, batch_num_messages=1))

        def write_ten(end: int) -> None:
            errors: list[KafkaError | None] = []
            dev.do("fail Produce error=NOT_ENOUGH_REPLICAS times=1")
            for value in values(0, 10):
                producer.produce("t", value, partition=0, on_delivery=lambda error, _: errors.append(error))
            assert (producer.flush(60), errors, offset(connection, "t")) == (0, [None] * 10, end)

        def producers() -> Any:
            asked = {"topics": [{"name": "t", "partition_indexes": [0]}]}
            return connection.ask("DescribeProducers", 0, asked)["topics"][0]["partitions"][0]["active_producers"]

        write_ten(10)
        assert send(dev, "t", 777, 0) == [0]
        until("the producers have expired", lambda: not producers())
        assert send(dev, "t", 777, 2, 1, 2) == [RETRY, 0, 0]
        write_ten(23)
        # A log that has never seen the producer.
        connection.ask("DeleteTopics", 4, {"topic_names": ["t"], "timeout_ms": 20_000})
        dev.do("topic t")
        write_ten(10)


def start_with_clock(cluster: Cluster, broker: int) -> None:
    server, folder = cluster.servers[broker], cluster.directory
    clock = {side.upper(): f"{folder}/{side}-{broker}" for side in ("ahead", "behind")}
    variables = os.environ | clock | {"LD_PRELOAD": f"{folder}/clock.so"}
    server.spawn([binary(), "server", server.file], server.file + ".log", env=variables)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("clocks")
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-xc", "-", "-o", folder / "clock.so"], input=WRONG_CLOCK.encode(), check=True
    )
    (folder / "store").mkdir()
    settings = {key: value for key, value in SETTINGS.items() if "storage" in key or "chunk" in key} | {
        "rsm.config.storage.root": folder / "store",
        "offsets.retention.check.interval.ms": 50,
        "transaction.remove.expired.transaction.cleanup.interval.ms": 50,
        "log.cleaner.backoff.ms": 50,
        "broker.heartbeat.interval.ms": 200,
    }
    made = Cluster(folder, 3, settings)
    try:
        for broker in made.servers:
            start_with_clock(made, broker)
        for broker in made.servers:
            made.until_up(broker)
        yield made
    finally:
        made.end()


def until_status_says(brokers: Brokers, *texts: str) -> None:
    def says() -> bool:
        status = tool("cluster", "status", "--bootstrap-server", brokers.address)
        return status.returncode == 0 and all(text in status.stdout for text in texts)

    until(f"the cluster is well, and its status has {texts}", says, 30)


def until_retention_has_run(cluster: Cluster, broker: int) -> None:
    """Waits until the broker has deleted records that are old by every clock, twice: a whole round has passed."""
    topic, producer = cluster.create([broker], settings={}), cluster.producer()
    for end in (1, 2):
        producer.produce(topic.name, b"old", timestamp=1)
        assert producer.flush(60) == 0
        topic.until_offset(EARLIEST, end)


def commit(cluster: Cluster, topic: Topic, retention_ms: int = -1) -> None:
    """Commits the offset 1 at broker 1, for the group with the topic's name."""
    until("there is a coordinator", lambda: cluster.ask("FindCoordinator", 1, {"key": "g"})["error_code"] == 0)
    Topic(cluster, "__consumer_offsets").move([1, 2, 3])
    topics = [{"name": topic.name, "partitions": [{"partition_index": 0, "committed_offset": 1}]}]
    asked = {"group_id": topic.name, "retention_time_ms": retention_ms, "topics": topics}
    until("it commits", lambda: not has_error(cluster.ask("OffsetCommit", 4, asked)))


def committed(cluster: Cluster, topic: Topic) -> int:
    asked = {"group_id": topic.name, "topics": [{"name": topic.name, "partition_indexes": [0]}]}
    return int(cluster.ask("OffsetFetch", 5, asked)["topics"][0]["partitions"][0]["committed_offset"])


def test_a_jump_of_the_leading_nodes_clock_deletes_nothing(cluster: Cluster) -> None:
    plain = cluster.create([1, 2, 3], settings={}).produce(0, 4)
    tiered = cluster.create([1], settings=TIERED | {"retention.ms": DAY_MS}).fill(4)
    commit(cluster, plain)
    cluster.producer(transactional_id="kept").init_transactions(60)
    Topic(cluster, "__transaction_state").move([1, 2, 3])
    (flag := cluster.directory / "ahead-1").touch()
    try:
        until_retention_has_run(cluster, 1)
        assert (plain.offset(EARLIEST), tiered.offset(EARLIEST), committed(cluster, plain)) == (0, 0, 1)
        assert not has_error(cluster.ask("DescribeTransactions", 0, {"transactional_ids": ["kept"]}))
        until_status_says(cluster, "the clock of node 1 is 30 days ahead")
    finally:
        flag.unlink()


def test_a_clock_that_is_behind_makes_nothing_look_old(cluster: Cluster) -> None:
    topic = cluster.create([1, 2, 3], settings={"message.timestamp.type": "LogAppendTime"})
    (flag := cluster.directory / "behind-1").touch()
    try:
        commit(cluster, topic.produce(0, 2))
    finally:
        flag.unlink()
    until_retention_has_run(cluster, 1)
    assert (topic.offset(EARLIEST), committed(cluster, topic)) == (0, 1)
    assert abs(topic.find(0)["timestamp"] - time.time() * 1000) < DAY_MS


@pytest.mark.parametrize("sides", [("behind", "right"), ("right", "ahead")])
def test_a_wrong_clock_does_not_shorten_the_life_of_a_tombstone(cluster: Cluster, sides: tuple[str, str]) -> None:
    settings = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0, "flush.messages": 1}
    topic, producer = cluster.create([1], settings=settings), cluster.producer()
    times = itertools.count(1000, 1000)
    producer.produce(topic.name, None, b"deleted", timestamp=next(times))
    for side in sides:
        (flag := cluster.directory / f"{side}-1").touch()
        try:
            for value in (b"replaced", b"kept", b"active"):
                producer.produce(topic.name, value, b"key", timestamp=next(times))
            assert producer.flush(60) == 0
            until("the log is compacted", lambda: b"replaced" not in topic.read())
        finally:
            flag.unlink()
    assert [value or b"tombstone" for value in topic.read()] == [b"tombstone", b"kept", b"active"]


def test_paused_deletions_wait_over_a_restart(cluster: Cluster) -> None:
    tiered = cluster.create([1]).fill(4)
    assert cluster.alter(BROKER, "", {"deletions.paused": "true"}) == 0
    try:
        by_time = cluster.create([3], settings={"retention.ms": 1}).produce(0, 2)
        by_size = cluster.create([3], settings={"retention.bytes": 0}).produce(0, 2)
        compacted = cluster.create([1], settings={"cleanup.policy": "compact", "segment.ms": 1, "flush.messages": 1})
        producer = cluster.producer()
        for number, value in enumerate(values(0, 3)):
            producer.produce(compacted.name, value, b"key", timestamp=1000 + 1000 * number)
        assert producer.flush(60) == 0
        tiered.alter({"retention.ms": 1})
        commit(cluster, by_time, retention_ms=1)
        cluster.servers[3].stop()
        start_with_clock(cluster, 3)
        cluster.until_up(3)
        by_time.until_offset(LATEST, 2)
        by_size.until_offset(LATEST, 2)
        assert [topic.offset(EARLIEST) for topic in (by_time, by_size, tiered)] == [0, 0, 0]
        assert (committed(cluster, by_time), compacted.read()) == (1, values(0, 3))
        until_status_says(cluster, "--add-config deletions.paused=false")
    finally:
        assert cluster.alter(BROKER, "", {"deletions.paused": "false"}) == 0
    until("records expire", lambda: all(topic.offset(EARLIEST) > 0 for topic in (by_time, by_size, tiered)))
    until("the rest goes", lambda: (committed(cluster, by_time), compacted.read()) == (-1, values(1, 3)))


def test_a_follower_that_starts_with_a_wrong_clock_deletes_nothing(cluster: Cluster) -> None:
    topic = cluster.create([1, 2, 3], settings={}).produce(0, 4)
    cluster.servers[2].stop()
    (cluster.directory / "ahead-2").touch()
    start_with_clock(cluster, 2)
    cluster.until_up(2)
    until_retention_has_run(cluster, 2)
    assert topic.offset(EARLIEST, broker=2) == 0


def test_settings_without_effect_are_reported(tmp_path: Path) -> None:
    quorum, *ports = free_ports(3)
    usual = {key: value for key, value in EAGER.items() if "listener." in key and "remote" not in key}
    usual["controller.quorum.voters"] = f"9@127.0.0.1:{quorum}"
    own: dict[str, Any] = {"node.id": 9, "process.roles": "controller", "listeners": f"CONTROLLER://127.0.0.1:{quorum}"}
    servers = [Server(str(tmp_path / "9"), **usual | own | {"log.retention.hours": -1})]
    misplaced = {"log.retention.hours": 24, "delete.topic.enable": "false", "topic.rule.safe": "replicas > 1"}
    misplaced |= {"default.replication.factor": 2, "num.partitions": 5, "auto.leader.rebalance.enable": "false"}
    for broker, port in enumerate(ports, 1):
        own = {"node.id": broker, "process.roles": "broker", "listeners": f"PLAINTEXT://127.0.0.1:{port}"}
        # Only one broker raises the cluster's value, so that no other does after the test has lowered it.
        own["min.insync.replicas"] = 2 if broker == 1 else 1
        servers.append(Server(str(tmp_path / str(broker)), **usual | own | misplaced))
    brokers = Brokers(dict(enumerate(ports, 1)))
    with ExitStack() as stack:
        for server, port in zip(servers, [quorum, *ports], strict=True):
            stack.callback(server.end)
            server.start(port)
        until("both serve", lambda: len(brokers.ask("Metadata", 9, {"topics": []})["brokers"]) == 2)
        stored = ["configs", "--bootstrap-server", brokers.address, "--describe", "--broker-defaults"]
        until("the new cluster takes the safer value", lambda: "min.insync.replicas=2" in tool(*stored).stdout)
        [made] = brokers.ask("Metadata", 9, {"topics": [{"name": "new"}]})["topics"]
        assert [len(partition["replica_nodes"]) for partition in made["partitions"]] == [2] * 5
        assert brokers.alter(BROKER, "", {"min.insync.replicas": 1}) == 0
        remedies = ["--add-config min.insync.replicas=2"]
        remedies += ["put auto.leader.rebalance.enable=false into the files of all controllers"]
        until_status_says(brokers, *remedies, "log.retention.ms=-1 in the file of controller 9 has no effect")
        log, checked = Path(servers[1].file + ".log"), tool("config", "check", servers[1].file).stdout
        until("the log has them", lambda: all(remedy in log.read_text() for remedy in remedies))
        assert all(text in checked for text in [*remedies, "the cluster has 1"]), checked
        assert brokers.alter(BROKER, "", {"min.insync.replicas": 2}) == 0
        status = ["cluster", "status", "--bootstrap-server", brokers.address]
        until("the report ends", lambda: remedies[0] not in tool(*status).stdout)
        assert remedies[0] not in tool("config", "check", servers[1].file).stdout


def test_a_large_response_never_has_bytes_that_were_overwritten_a_moment_ago(tmp_path: Path) -> None:
    with running(tmp_path, 1) as nodes:
        topic, producer = nodes.create([1], settings={}), nodes.producer()
        for _ in range(30):
            producer.produce(topic.name, bytes(800_000))
        assert producer.flush(60) == 0
        [segment] = nodes.segments(topic, 1)
        whole = segment.read_bytes()
        with segment.open("r+b") as file:
            file.seek(len(whole) // 3 + 1_000)
            file.write(b"damage")

        def fetch(offset: int) -> dict[str, Any]:
            partitions = [{"partition": 0, "fetch_offset": offset, "partition_max_bytes": 1 << 30}]
            told = nodes.ask("Fetch", 12, {"topics": [{"topic": topic.name, "partitions": partitions}]})
            return dict(told["responses"][0]["partitions"][0])

        try:
            first = fetch(0)
        except EOFError:
            # The damage has shown while the records were sent.
            first = fetch(0)
        assert len(first["records"]) == len(whole) // 3 and whole.startswith(first["records"])
        assert fetch(10)["error_code"] == CORRUPT
