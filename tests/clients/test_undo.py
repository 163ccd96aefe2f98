"""`vltava undo`: each act is taken back, nothing is overwritten, and a purge leaves nothing."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from drills.healer_drill import can_mount, unmount
from drills.undo_drill import act, commit, committed, delete, drill, logs, run, running, undo
from support.access import PLAIN, AccessNode
from support.node import binary, until
from support.stores import new_store
from support.tiered_cluster import (
    BEGIN,
    BROKER,
    EARLIEST,
    LATEST,
    LATEST_TIERED,
    TIERED,
    Cluster,
    Topic,
    value,
    values,
)
from support.web import tool

SMALL = {"segment.ms": 1500, "retention.ms": 86_400_000}
ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
ACLS |= {"super.users": "User:ANONYMOUS", "log.cleaner.backoff.ms": "100"}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running(tmp_path_factory.mktemp("undo"), 2, **ACLS) as nodes:
        yield nodes


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[Cluster]:
    """A cluster for a test whose act hits all topics."""
    with running(tmp_path, 2) as nodes:
        yield nodes


def files_with(nodes: Cluster, text: bytes) -> list[Path]:
    while True:
        try:
            return [file for file in nodes.directory.rglob("*") if file.is_file() and text in file.read_bytes()]
        except FileNotFoundError:
            continue


def test_a_topic_with_transactions_returns_after_a_restart_under_load(tmp_path: Path) -> None:
    drill(tmp_path, 0)


def test_another_name_leaves_a_namesake_alone_and_gets_no_new_reader(nodes: Cluster) -> None:
    topic = nodes.create([1, 2], settings=SMALL).produce(0, 6)
    commit(topic, "readers", 4)
    delete(topic)
    run(nodes, "topics", "--create", "--topic", topic.name)
    deletion = act(nodes, topic.name, "deleted, with 6 records")
    taken = nodes.create([1], settings=SMALL).name
    assert "is not overwritten" in undo(nodes, deletion, "--as", taken, "--execute", code=1)
    run(nodes, "acls", "--add", "--allow-principal", "User:eve", "--operation", "Read", "--topic", "open")
    assert "User:eve could read open" in undo(nodes, deletion, "--as", "open", "--execute", "--force", code=1)
    assert "Nothing has changed" in undo(nodes, deletion, "--as", "closed")
    assert not Topic(nodes, "closed").state()
    undo(nodes, deletion, "--as", "closed", "--execute")
    assert (Topic(nodes, "closed").read(), topic.read()) == (values(0, 6), [])
    assert committed(Topic(nodes, "closed"), "readers") == [4] and committed(topic, "readers")[0] < 0
    assert "segment.ms=1500" in run(nodes, "topics", "--describe", "--topic", "closed")
    assert "restored as closed" in undo(nodes)


def test_a_restored_topic_returns_once_more_after_it_was_emptied(nodes: Cluster) -> None:
    """Its log then has a high leader epoch, and no record that shows it."""
    topic = nodes.create([1, 2], settings=SMALL).produce(0, 6)
    delete(topic)
    undo(nodes, act(nodes, topic.name, "deleted, with 6 records"), "--execute")
    topic.produce(6, 8).delete_records(8)
    delete(topic)
    undo(nodes, act(nodes, topic.name, "deleted, with 0 records"), "--execute")
    assert topic.produce(8, 10).read() == values(8, 10)


def test_a_group_with_members_goes_on_where_it_was(nodes: Cluster) -> None:
    topic, other = nodes.create([2, 1], settings=SMALL).produce(0, 6), nodes.create([1], settings=SMALL).produce(0, 1)
    commit(topic, "members", 4)
    delete(topic)
    quick = {"topic_metadata_refresh_interval_ms": 100, "enable_partition_eof": False}
    with closing(nodes.consumer(group_id="members", auto_offset_reset="earliest", **quick)) as member:
        member.subscribe([topic.name, other.name])
        while (message := member.poll(60)).error():
            pass
        undo(nodes, topic.name, "--execute")
        while (message := member.poll(60)).error() or message.topic() != topic.name:
            pass
        assert message.value() == value(4)


def test_a_group_that_nobody_has_asked_for_since_a_restart_gets_its_offsets_back(tmp_path: Path) -> None:
    with running(tmp_path, 1) as nodes:
        topic = nodes.create([1], settings=SMALL).produce(0, 6)
        commit(topic, "nightly", 4)
        nodes.servers[1].stop()
        nodes.start()
        delete(topic)
        undo(nodes, act(nodes, topic.name, "deleted, with 6 records"), "--execute")
        assert committed(topic, "nightly") == [4]


def test_deleted_records_return_with_the_outcome_of_their_transaction(nodes: Cluster) -> None:
    topic = nodes.create([1, 2], settings=SMALL).produce(0, 3)
    topic.delete_records(1)
    producer = nodes.producer(transactional_id=topic.name)
    producer.init_transactions(60)
    for numbers, end in (range(3, 5), producer.abort_transaction), (range(5, 12), producer.commit_transaction):
        producer.begin_transaction()
        topic.send(producer, numbers)
        end(60)
    topic.until_offset(LATEST, 14)
    topic.delete_records(8)
    until("a segment has left", lambda: nodes.segments(topic, 1)[0].stem > f"{1:020}")
    undo(nodes, act(nodes, topic.name, "7 records deleted"), "--execute")
    assert Topic(nodes, f"{topic.name}-restored").read() == values(1, 3) + values(5, 12)
    # The manual's way to append them again takes neither aborted records nor those that the topic still has.
    bounds = ["--partition", "0", "--before-offset", "8", "--isolation-level", "read_committed", "--json"]
    printed = run(nodes, "console-consumer", "--topic", f"{topic.name}-restored", *bounds)
    assert [json.loads(line)["offset"] for line in printed.splitlines()] == [1, 2, 6, 7]
    assert topic.read() == values(7, 12)
    assert f'who="User:ANONYMOUS" partition={topic.name}-0 records=7' in logs(nodes)


@pytest.mark.parametrize("is_of_brokers", [False, True])
def test_a_shorter_retention_is_taken_back_with_all_that_it_has_deleted(alone: Cluster, is_of_brokers: bool) -> None:
    nodes = alone
    topic = nodes.create([1, 2], settings={"segment.ms": 1500, "retention.ms": -1}).produce(0, 6)
    if is_of_brokers:
        key, resource = "log.retention.bytes", (BROKER, "")
    else:
        key, resource = "retention.bytes", (2, topic.name)
    assert nodes.alter(*resource, {key: 0}) == 0
    topic.until_offset(EARLIEST, 6)
    topic.produce(6, 8).until_offset(EARLIEST, 8)
    assert f"Set {key} back to the default" in undo(nodes, act(nodes, f": {key} from the default to 0"), "--execute")
    restored = Topic(nodes, f"{topic.name}-restored")
    assert restored.read() == values(0, 8)
    until("the replicas are in sync", lambda: len(restored.state()["isr_nodes"]) == 2)
    assert "retention.bytes=-1" in run(nodes, "configs", "--describe", "--topic", topic.name, "--all")


def test_taking_back_an_undo_of_a_retention_warns(nodes: Cluster) -> None:
    topic = nodes.create([1, 2], settings={"segment.ms": 1500})
    assert nodes.alter(2, topic.name, {"retention.ms": 60_000}) == 0
    undo(nodes, act(nodes, topic.name, "to 60000"), "--execute")
    assert "--force" in undo(nodes, act(nodes, topic.name, "from 60000"), "--execute", code=1)


def test_deleted_records_return_after_their_topic_has_got_another_name(nodes: Cluster) -> None:
    topic = nodes.create([1, 2], settings=SMALL).produce(0, 6)
    topic.delete_records(4)
    act(nodes, topic.name, "4 records deleted")
    delete(topic)
    undo(nodes, act(nodes, topic.name, "deleted, with"), "--as", "renamed", "--execute")
    undo(nodes, act(nodes, "renamed", "4 records deleted"), "--execute")
    assert Topic(nodes, "renamed-restored").read()[:4] == values(0, 4)


def begin_restore(nodes: Cluster, topic: Topic, replicas: list[int]) -> Topic:
    """Creates the topic for the records that broker 2 has kept, as a command does that is then interrupted."""
    [folder] = nodes.directory.glob(f"2/*/{topic.name}-0*")
    [file] = folder.rglob("undo")
    note = json.loads(file.read_text())
    since = None if file.parent == folder else note["since"]
    topic_id = (folder / "partition.metadata").read_text().split()[-1]
    source = {"topic": topic.name, "topic_id": topic_id, "since": since, "epoch": 1000, "ends": [note["end"]]}
    new = {"name": "restored", "num_partitions": -1, "replication_factor": -1}
    new["assignments"] = [{"partition_index": 0, "broker_ids": replicas}]
    new["configs"] = [{"name": "vltava.undo.source", "value": json.dumps(source)}]
    assert nodes.ask("CreateTopics", 5, {"topics": [new]})["topics"][0]["error_code"] == 0
    return Topic(nodes, "restored")


def test_records_return_if_their_broker_dies_before_it_has_copied_them(alone: Cluster) -> None:
    topic = alone.create([2], settings=SMALL).produce(0, 6)
    topic.delete_records(4)
    act(alone, topic.name, "4 records deleted")
    alone.servers[2].process.send_signal(signal.SIGSTOP)
    restored = begin_restore(alone, topic, [2, 1])
    alone.servers[2].kill()
    until("nobody leads", lambda: restored.state().get("leader_id") == -1)
    alone.servers[2].start()
    alone.until_up(2)
    restored.until_led_by(2)
    assert restored.read()[:4] == values(0, 4)


def test_records_and_topics_return_on_a_broker_whose_other_disk_has_failed(alone: Cluster) -> None:
    alone.servers[2].stop()
    (lock := alone.log_dirs(2)[1] / ".lock").unlink(missing_ok=True)
    lock.mkdir()
    alone.servers[2].start()
    alone.until_up(2)
    assert "log directory is offline" in alone.log(2)
    topic = alone.create([2], settings=SMALL).produce(0, 6)
    topic.delete_records(4)
    undo(alone, act(alone, topic.name, "4 records deleted"), "--execute", "--force")
    assert Topic(alone, f"{topic.name}-restored").read()[:4] == values(0, 4)
    whole = alone.create([2], settings=SMALL).produce(0, 6)
    delete(whole)
    undo(alone, whole.name, "--execute", "--force")
    assert whole.read() == values(0, 6)


def test_a_replica_that_has_lost_its_copy_gives_way_to_one_that_ends_the_open_transactions(alone: Cluster) -> None:
    topic = alone.create([2], settings=SMALL).produce(0, 6)
    producer = alone.producer(transactional_id=topic.name, transaction_timeout_ms=900_000)
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(topic.name, value(6))
    assert producer.flush(60) == 0
    delete(topic)
    act(alone, topic.name, "deleted, with 7 records")
    restored = begin_restore(alone, topic, [1, 2])
    until("both replicas are in sync", lambda: len(restored.state().get("isr_nodes", [])) == 2)
    assert restored.produce(7, 9).read() == values(0, 6) + values(7, 9)
    assert "have returned as restored" in undo(alone, topic.name, "--execute")


def test_a_second_run_does_not_report_records_that_have_not_returned(alone: Cluster) -> None:
    topic = alone.create([2], settings=SMALL).produce(0, 6)
    topic.delete_records(4)
    deletion = act(alone, topic.name, "4 records deleted")
    until("the topic exists", begin_restore(alone, topic, [1]).state)
    command = [binary(), "undo", "-b", alone.address, deletion, "--execute"]
    again = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    assert again.returncode == 1 and "restored-0 is not readable" in again.stdout + again.stderr
    undo(alone, deletion, "--as", "other", "--execute")
    assert Topic(alone, "other").read()[:4] == values(0, 4)


def test_a_compaction_that_was_switched_on_is_taken_back_and_an_ordinary_one_keeps_nothing(nodes: Cluster) -> None:
    eager = SMALL | {"min.cleanable.dirty.ratio": 0}
    changed, ordinary = (nodes.create([1], settings=eager | more) for more in ({}, {"cleanup.policy": "compact"}))
    producer = nodes.producer()
    for topic in changed, ordinary:
        for number in range(6):
            producer.produce(topic.name, value(number), "key", timestamp=BEGIN + 1000 * number)
    assert producer.flush(60) == 0
    changed.alter({"cleanup.policy": "compact"})
    until("both are compacted", lambda: changed.read() == ordinary.read() == values(3, 6))
    undo(nodes, changed.name, "--execute")
    assert Topic(nodes, f"{changed.name}-restored").read() == values(0, 4)
    assert not list(nodes.directory.glob(f"1/*/{ordinary.name}-0/undo.*"))


def test_offsets_that_were_reset_or_deleted_return_unless_the_group_has_gone_on(nodes: Cluster) -> None:
    topic = nodes.create([1], settings=SMALL).produce(0, 9)
    commit(topic, "billing", 2)
    commit(topic, "billing", 3)
    assert "billing" not in undo(nodes), "a consumer's progress is no reset"
    run(nodes, "consumer-groups", "--reset-offsets", "--group", "billing", "--all-topics", "--to-offset=7", "--execute")
    commit(topic, "billing", 8)
    reset = act(nodes, "billing", "reset")
    assert "has committed 8" in undo(nodes, reset, "--execute", code=1) and committed(topic, "billing") == [8]
    undo(nodes, reset, "--execute", "--force")
    assert committed(topic, "billing") == [3]
    run(nodes, "consumer-groups", "--delete", "--group", "billing")
    undo(nodes, act(nodes, "billing", "deleted"), "--execute")
    assert committed(topic, "billing") == [3]


def test_expired_offsets_return_and_kept_files_go_with_their_window(tmp_path: Path) -> None:
    with running(tmp_path, 1, **{"offsets.retention.check.interval.ms": 100}) as nodes:
        topic = nodes.create([1], settings=SMALL).produce(0, 3)
        commit(topic, "idle", 1)
        partitions = [{"partition_index": 0, "committed_offset": 2, "committed_metadata": ""}]
        asked = {"group_id": "idle", "generation_id_or_member_epoch": -1, "retention_time_ms": 1}
        nodes.ask("OffsetCommit", 4, asked | {"topics": [{"name": topic.name, "partitions": partitions}]})
        undo(nodes, act(nodes, "idle", "expired"), "--execute")
        assert committed(topic, "idle") == [2]
        delete(topic)
        act(nodes, "deleted, with 3 records")
        assert nodes.alter(BROKER, "", {"undo.window.ms": 0}) == 0
        until("the records are gone", lambda: not files_with(nodes, value(1)))
        assert "Nothing is kept" in undo(nodes)


def test_removed_acls_return(nodes: Cluster) -> None:
    run(nodes, "acls", "--add", "--allow-principal", "User:shop", "--producer", "--topic", "sales")
    before = sorted(run(nodes, "acls", "--list", "--topic", "sales").splitlines())
    run(nodes, "acls", "--remove", "--topic", "sales", "--force")
    undo(nodes, act(nodes, "3 ACLs removed"), "--execute")
    until("they are back", lambda: sorted(run(nodes, "acls", "--list", "--topic", "sales").splitlines()) == before)


def test_only_an_administrator_who_may_read_a_topic_restores_it(tmp_path: Path) -> None:
    with AccessNode(tmp_path, "PLAIN", **{"undo.window.ms": 3_600_000}) as node:

        def as_user(user: str, *arguments: str) -> str:
            login = f'sasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN} username="{user}" password="{user}";'
            (tmp_path / user).write_text(f"security.protocol=SASL_PLAINTEXT\n{login}")
            result = tool(*arguments, "-b", f"127.0.0.1:{node.port}", "--command-config", tmp_path / user)
            return result.stdout + result.stderr

        node.web("admin").create("pay")
        as_user("admin", "topics", "--delete", "--topic", "pay")
        node.acl("alice", "CREATE", "kafka-cluster", "CLUSTER")
        node.acl("alice", "DESCRIBE", "kafka-cluster", "CLUSTER")
        assert "needs Alter on the cluster" in as_user("alice", "undo")
        forged = {"topic_name": "mine", "configs": [{"name": "vltava.undo.source", "value": "{}"}]}
        answer = node.web("alice").call("POST", f"{node.web('admin').cluster()}/topics", forged)
        assert answer.status == 403, answer
        node.acl("alice", "ALTER", "kafka-cluster", "CLUSTER")
        assert "and Read on the topic" in as_user("alice", "undo", "pay", "--execute")
        node.acl("alice", "READ", "pay")
        assert "restore its ACLs first" in as_user("alice", "undo", "pay", "--execute")
        assert "Done" in as_user("alice", "undo", "pay", "--execute", "--force")


def test_a_purge_leaves_no_byte_on_any_node_and_is_not_proved_while_one_is_down(tmp_path: Path) -> None:
    with running(tmp_path, 3) as nodes:
        gone, living = (nodes.create([1, 2, 3], settings={"retention.ms": -1}) for _ in range(2))
        producer = nodes.producer(linger_ms=1000, batch_num_messages=100)
        for topic in gone, living:
            for text in b"first", b"planted secret", b"stays":
                producer.produce(topic.name, text)
            assert producer.flush(60) == 0
        assert len(files_with(nodes, b"planted secret")) == 6
        nodes.servers[3].stop()
        delete(gone)
        living.delete_records(2)
        for topic in gone, living:
            told = undo(nodes, "--purge", "--topic", topic.name, "--execute", code=1)
            assert "not proved:\n  broker 3 does not answer" in told
        assert {file.relative_to(tmp_path).parts[0] for file in files_with(nodes, b"planted secret")} == {"3"}
        nodes.servers[3].start()
        nodes.until_up(3)
        until("the broker obeys by itself", lambda: not files_with(nodes, b"planted secret"))
        for topic in gone, living:
            undo(nodes, "--purge", "--topic", topic.name, "--execute")
        listed = undo(nodes)
        assert "no copy is left" in listed and "order to purge" not in listed
        assert living.produce(0, 1).read() == [b"stays", value(0)]
        living.move([3, 1, 2])
        assert living.read() == [b"stays", value(0)]


def test_a_purge_empties_the_journal(nodes: Cluster) -> None:
    topic = nodes.create([1], settings={"retention.ms": -1, "flush.messages": 1})
    producer = nodes.producer()

    def is_journaled() -> bool:
        producer.produce(topic.name, b"journaled secret")
        assert producer.flush(60) == 0
        return any(file.parent.name == "journal" for file in files_with(nodes, b"journaled secret"))

    until("the journal has the record", is_journaled)
    delete(topic)
    undo(nodes, "--purge", "--topic", topic.name, "--execute")
    assert not files_with(nodes, b"journaled secret")


def test_a_purge_is_not_proved_while_the_object_store_may_have_records(tmp_path: Path) -> None:
    settings = {"undo.window.ms": 0, "remote.log.storage.system.enable": "true"}
    with new_store() as store, running(tmp_path, 1, **store.properties(), **settings) as nodes:

        def purge(name: str, code: int) -> str:
            return undo(nodes, "--purge", "--topic", name, "--execute", code=code)

        tiered, plain = (nodes.create([1], settings=one).produce(0, 6) for one in (TIERED, {"retention.ms": -1}))
        until("a segment is in the store", lambda: tiered.offset(LATEST_TIERED) >= 0)
        # An object that the cluster has no record of stays, as one of an earlier namesake does.
        left = f"{tiered.name}-{'B' * 21}A/0/{0:020}-{'C' * 21}A.log"
        store.modified[left], store.objects[left] = 0, b"records"
        delete(tiered)
        assert f"has segments of {tiered.name}" in purge(tiered.name, 1)
        purge(tiered.name[:-1], 0)
        delete(diskless := nodes.create([1], settings={"diskless.enable": "true"}).produce(0, 1))
        run(nodes, "topics", "--create", "--topic", diskless.name)
        assert "is or was diskless" in purge(diskless.name, 1)
        # The deleted topic's object may be swept by now.
        nodes.create([1], settings={"diskless.enable": "true"}).produce(0, 1)
        assert "forgotten may have been one" in purge("forgotten", 1)
        purge(plain.name, 0)
        store.faults(away=True)
        assert "cannot be searched" in purge(plain.name, 1)


def test_answered_deletions_survive_a_kill_of_all_nodes_and_the_delay_of_a_topic_a_restart(tmp_path: Path) -> None:
    with running(tmp_path, 2, **{"undo.window.ms": 0}) as nodes:
        topic = nodes.create([1, 2], settings={"retention.ms": -1}).produce(0, 6)
        delayed = nodes.create([1], settings={"file.delete.delay.ms": 86_400_000}).produce(70, 71)
        delete(delayed)
        until("the directory is renamed", lambda: not nodes.segments(delayed, 1))
        topic.delete_records(4)
        for server in nodes.servers.values():
            server.kill()
        for broker in nodes.servers:
            starts = "".join((it / "log-start-offset-checkpoint").read_text() for it in with_starts(nodes, broker))
            assert f"{topic.name} 0 4" in starts
        nodes.start()
        assert topic.read() == values(4, 6)
        delete(control := nodes.create([1], settings={}).produce(80, 81))
        until("a topic without a delay goes", lambda: not list(tmp_path.glob(f"1/*/{control.name}-0*")))
        assert files_with(nodes, value(70))


def with_starts(nodes: Cluster, broker: int) -> list[Path]:
    return [log_dir for log_dir in nodes.log_dirs(broker) if (log_dir / "log-start-offset-checkpoint").exists()]


def test_deleted_records_do_not_return_with_a_replica_that_was_away(tmp_path: Path) -> None:
    with running(tmp_path, 3) as nodes:
        topic = nodes.create([2, 3], settings={"retention.ms": -1, "min.insync.replicas": 2}).produce(0, 6)
        nodes.servers[3].stop()
        topic.delete_records(4)
        nodes.servers[2].stop()
        nodes.servers[3].start()
        until("it leads", lambda: topic.state()["leader_id"] == 3)
        until("it answers", lambda: topic.offset(EARLIEST) >= 0)
        assert topic.offset(EARLIEST) == 4


def test_kept_files_make_room_for_producers(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    disk.mkdir()
    if not can_mount(disk):
        assert not os.environ.get("CI"), "the test needs root, to mount a small disk"
        pytest.skip("needs root, to mount a small disk")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=200m", "tmpfs", disk], check=True)
    with ExitStack() as stack:
        stack.callback(unmount, disk)
        nodes, errors = stack.enter_context(running(tmp_path, 1, **{"log.dirs": disk / "data"})), list[object]()
        producer = nodes.producer()
        for _ in range(4):
            topic = nodes.create([1], settings={"segment.bytes": 8 << 20})
            for _ in range(160):
                producer.produce(topic.name, bytes(500_000), on_delivery=lambda error, _: errors.append(error))
            assert producer.flush(120) == 0
            delete(topic)
        assert len(errors) == 640 and not any(errors)
        assert "no copy is left" in undo(nodes).splitlines()[0]
        undo(nodes, topic.name, "--execute")
        assert topic.offset(LATEST) == 160
