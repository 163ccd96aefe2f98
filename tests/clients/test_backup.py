"""Backups: to a directory and to a store that speaks S3, and back into another cluster."""

import base64
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.messages import Connection
from support.node import Node, binary, free_ports, stored_records, until
from support.released_offers import call
from support.store_server import StoreServer
from support.stores import new_store
from support.tiered_cluster import Cluster, values
from support.web import tool
from test_transactions import read, send, transactional

GROUP = "readers"
DAY_MS = 86_400_000


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Iterator[StoreServer]:
    with new_store() as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        yield server


def vltava(*arguments: str) -> str:
    done = subprocess.run([binary(), *arguments], check=False, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout


def fill(node: Node) -> None:
    """Two topics with gaps between their offsets, and a group in the middle of one."""
    admin = AdminClient({"bootstrap.servers": node.address})
    topics = [
        NewTopic("orders", 2, 1, config={"retention.ms": "-1"}),
        NewTopic("states", 1, 1, config={"cleanup.policy": "compact"}),
    ]
    for made in admin.create_topics(topics).values():
        made.result(60)
    producer = transactional(node)
    for value in ("a", "b", "c"):
        producer.begin_transaction()
        send(producer, "orders", value)
        producer.commit_transaction(60)
        producer.begin_transaction()
        send(producer, "orders", "aborted")
        producer.abort_transaction(60)
    plain = Producer({"bootstrap.servers": node.address})
    plain.produce("states", "1", key="k", headers=[("h", b"v")], timestamp=1_000)
    assert plain.flush(60) == 0
    consumer = Consumer({"bootstrap.servers": node.address, "group.id": GROUP, "enable.auto.commit": False})
    # Behind "a", its marker, "aborted" and its marker: the next record is "b".
    consumer.commit(offsets=[TopicPartition("orders", 0, 4)], asynchronous=False)
    consumer.close()


def committed(node: Node) -> int:
    admin = AdminClient({"bootstrap.servers": node.address})
    asked = [ConsumerGroupTopicPartitions(GROUP)]
    offsets = admin.list_consumer_group_offsets(asked)[GROUP].result(60).topic_partitions
    return next(one.offset for one in offsets if one.topic == "orders" and one.partition == 0)


def check(node: Node, values: list[str]) -> None:
    assert read(node, "orders", count=len(values)) == values
    assert read(node, "states", count=1) == ["1"]
    assert committed(node) == 1, "the group goes on with the second record"
    configs = vltava("configs", "--bootstrap-server", node.address, "--describe", "--topic", "orders")
    assert "retention.ms=-1" in configs


def test_a_backup_comes_back_into_another_cluster(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    first, second, place = own_node_with(), own_node_with(), str(tmp_path / "backups")
    fill(first)
    vltava("backup", "--bootstrap-server", first.address, "--to", place)
    send(Producer({"bootstrap.servers": first.address}), "orders", "d")
    vltava("backup", "--bootstrap-server", first.address, "--to", place)
    files = [name for path, _, names in os.walk(tmp_path) if "/0" in path for name in names]
    assert len(files) == 4, "the second backup has one new file, and a new copy of the compacted topic"
    names = [line.split(": ")[0] for line in vltava("backup", "--to", place, "--list").splitlines()]
    assert len(names) == 2

    vltava("restore", "--bootstrap-server", second.address, "--from", place)
    check(second, ["a", "b", "c", "d"])
    again = [binary(), "restore", "--bootstrap-server", second.address, "--from", place, "--backup", names[0]]
    refused = subprocess.run(again, check=False, capture_output=True, text=True, timeout=60)
    assert refused.returncode == 1 and "already exists" in refused.stderr

    # This cluster has no authorizer, so it would show the topic to the user whom the ACL keeps out.
    manifest = Path(place, "backups", f"{names[0]}.json")
    on_orders = {"resource_type": 2, "resource_name": "orders", "pattern_type": 3, "host": "*", "operation": 3}
    acls = [on_orders | {"principal": "User:eve", "permission": 2}]
    manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"acls": acls}))
    assert "add --without-acls" in tool(*again[1:], "--topics", "orders").stderr
    assert "already exists" in tool(*again[1:], "--topics", "orders", "--without-acls").stderr


def join_streams_group(node: Node, group: str) -> None:
    """Joins the group, which makes it a streams group, and leaves it again."""
    member = {"group_id": group, "member_id": "m"}
    topology = {"epoch": 0, "subtopologies": [{"subtopology_id": "0", "source_topics": ["orders"]}]}
    join = member | {"process_id": "p", "rebalance_timeout_ms": 1, "topology": topology}
    tasks: dict[str, list[object]] = {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
    with closing(Connection(int(node.address.rsplit(":", 1)[1]))) as connection:
        for beat in (join | tasks, member | {"member_epoch": -1}):
            assert connection.ask("StreamsGroupHeartbeat", 0, beat)["error_code"] == 0


def test_queues_and_streams_go_on_where_they_were(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    small = [f"{topic}.num.partitions=1" for topic in ("offsets.topic", "share.coordinator.state.topic")]
    small += [f"group.share.{key}.interval.ms=200" for key in ("min.heartbeat", "heartbeat")]
    first, second, place = own_node_with(*small), own_node_with(*small), str(tmp_path / "backups")
    fill(first)
    join_streams_group(first, GROUP)
    assert GROUP in vltava("streams-groups", "-b", first.address, "--list")
    reset = "--reset-offsets --group workers --topic orders:0 --to-offset 4 --execute"
    vltava("share-groups", "-b", first.address, *reset.split())
    setting = "share.isolation.level=read_committed"
    for group in ("workers", "unborn"):
        vltava("configs", "-b", first.address, "--alter", "--group", group, "--add-config", setting)
    vltava("backup", "-b", first.address, "--to", place)

    newer = "share.auto.offset.reset=earliest"
    vltava("configs", "-b", second.address, "--alter", "--group", "unborn", "--add-config", newer)
    restored = vltava("restore", "-b", second.address, "--from", place)
    assert "workers: committed offsets" in restored and "unborn: keeps the settings" in restored
    assert setting in vltava("configs", "-b", second.address, "--describe", "--group", "workers")
    join_streams_group(second, GROUP)
    assert committed(second) == 1
    jobs: list[bytes] = []
    with ShareConsumer({"bootstrap.servers": second.address, "group.id": "workers"}) as worker:
        worker.subscribe(["orders"])

        def has_last_job() -> bool:
            jobs.extend(message.value() for message in worker.poll(0.1))
            return b"c" in jobs

        until("the waiting jobs are delivered", has_last_job)
    assert jobs == [b"b", b"c"]


def test_a_backup_in_a_bucket(own_node_with: Callable[..., Node], store: StoreServer) -> None:
    first, second, bucket = own_node_with(), own_node_with(), f"{store.scheme}://{store.bucket}/our main"
    fill(first)
    store.faults(busy=0.1, lost=0.1)
    vltava("backup", "--bootstrap-server", first.address, "--to", bucket)
    vltava("restore", "--bootstrap-server", second.address, "--from", bucket)
    check(second, ["a", "b", "c"])


def test_a_backup_goes_on_where_a_failed_one_stopped(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    first, second, place = own_node_with(), own_node_with(), tmp_path / "place"
    fill(first)
    # A file takes the name of the folder for descriptions, which are written last.
    place.mkdir()
    (place / "backups").touch()
    backup = ["backup", "--bootstrap-server", first.address, "--to", str(place)]
    assert subprocess.run([binary(), *backup], check=False, capture_output=True, timeout=60).returncode == 1
    written = len(list(place.glob("records/*/*/*.log")))
    (place / "backups").unlink()
    vltava(*backup)
    assert len(list(place.glob("records/*/*/*.log"))) == written + 1, "only the compacted topic is copied again"
    vltava("restore", "--bootstrap-server", second.address, "--from", str(place))
    check(second, ["a", "b", "c"])


def test_a_topic_takes_back_records_that_it_would_refuse_now(
    own_node_with: Callable[..., Node], tmp_path: Path
) -> None:
    node, place, guard = own_node_with(), str(tmp_path / "place"), "message.timestamp.before.max.ms=1"
    server = ["--bootstrap-server", node.address]
    vltava("topics", *server, "--create", "--topic", "old", "--config", "retention.ms=-1")
    producer = Producer({"bootstrap.servers": node.address})
    producer.produce("old", "a", timestamp=1_000)
    assert producer.flush(60) == 0
    # The record has no key, which a compacted topic refuses too.
    vltava("configs", *server, "--alter", "--topic", "old", "--add-config", f"{guard},cleanup.policy=compact")
    until("the setting is there", lambda: guard in vltava("configs", *server, "--describe", "--topic", "old"))
    vltava("backup", *server, "--to", place)
    server = ["--bootstrap-server", own_node_with().address]
    assert "old: 1 partitions, 1 records" in vltava("restore", *server, "--from", place)
    until("the setting is back", lambda: guard in vltava("configs", *server, "--describe", "--topic", "old"))
    assert "cleanup.policy=compact " in vltava("configs", *server, "--describe", "--topic", "old")


def on(node: Node, command: str, *more: str) -> str:
    name, *words = command.split()
    return vltava(name, "--bootstrap-server", node.address, *words, *more)


def write(node: Node, topic: str, words: str, timestamp: int = 0) -> None:
    producer = Producer({"bootstrap.servers": node.address})
    for word in words.split():
        producer.produce(topic, word, timestamp=timestamp)
    assert producer.flush(60) == 0


def shown(port: int, topic: str) -> list[bytes]:
    """The newest values of a topic in the console."""
    token = json.loads(call(port, "/api/session", {})[2])["token"]
    status, _, text = call(port, "/api/messages", {"topic": topic, "from": "newest"}, token)
    assert status == 200, text
    return sorted(base64.b64decode(record["value"]["data"]) for record in json.loads(text)["records"])


def test_records_that_a_slow_store_holds_back_are_awaited(store: StoreServer, tmp_path: Path) -> None:
    [console], place = free_ports(1), tmp_path / "place"
    own = {"diskless.linger.ms": 5, "remote.fetch.max.wait.ms": 20, "console.listener": f"127.0.0.1:{console}"}
    nodes = Cluster(tmp_path, 1, store.properties() | own)
    try:
        nodes.start()
        saved, seen = (nodes.create([1], settings={"diskless.enable": "true"}).produce(0, 3) for _ in range(2))
        # A start empties the cache.
        nodes.servers[1].stop()
        nodes.start()
        store.faults(delay=0.2)
        backup = ["backup", "-b", nodes.address, "--to", str(place), "--topics", saved.name]
        vltava(*backup)
        assert shown(console, seen.name) == values(0, 3)
        store.faults()

        # An earlier release has left out a record, and claims its offset.
        [file] = place.glob("backups/*.json")
        manifest = json.loads(file.read_text())
        [partition] = manifest["topics"][0]["partitions"]
        assert [(one["last"], one["until"]) for one in partition["files"]] == [(2, 3)]
        saved.produce(3, 6)
        partition["end"] = partition["files"][0]["until"] = 5
        del partition["files"][0]["last_crc"]
        file.write_text(json.dumps(manifest))
        vltava(*backup)
        vltava("topics", "--bootstrap-server", nodes.address, "--delete", "--topic", saved.name)
        until("the topic is gone", lambda: not saved.state())
        vltava("restore", "-b", nodes.address, "--from", str(place))
        assert saved.read() == values(0, 6)
    finally:
        nodes.end()


def test_a_log_may_end_in_offsets_without_records(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    [console], place = free_ports(1), str(tmp_path / "place")
    node = own_node_with(f"console.listener=127.0.0.1:{console}")
    on(node, "topics --create --topic t")
    write(node, "t", "a b")
    node.stop()
    (next(Path(node.directory).rglob("t-0")) / f"{50:020}.log").touch()
    next(Path(node.directory).rglob(".kafka_cleanshutdown")).unlink()
    node.start()
    until("the log ends behind the gap", lambda: on(node, "get-offsets --topic t") == "t:0:50\n", 10)
    on(node, "backup --to", place)
    assert shown(console, "t") == [b"a", b"b"]
    write(node, "t", "c")
    on(node, "backup --to", place)
    other = own_node_with()
    on(other, "restore --from", place)
    assert read(other, "t", count=3) == ["a", "b", "c"]


def test_a_backup_notices_other_records_at_its_offsets(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    first, place = own_node_with(), str(tmp_path / "place")
    on(first, "topics --create --topic t")
    write(first, "t", "a")
    first.stop()
    # Both go on in the same leader epoch.
    second = Node(shutil.copytree(first.directory, str(tmp_path / "old-disk")))
    write(first.start(), "t", "lost")
    on(first, "backup --to", place)
    try:
        write(second.start(), "t", "b c")
        assert "t-0 is copied again as a whole" in on(second, "backup --to", place)
    finally:
        second.end()
    other = own_node_with()
    on(other, "restore --from", place)
    assert read(other, "t", count=3) == ["a", "b", "c"]


class Forgetful(dict[str, bytes]):
    """The objects of a store that confirms files of records, and keeps only a part of each."""

    def __setitem__(self, key: str, content: bytes) -> None:
        super().__setitem__(key, content[:-1] if key.endswith(".log") else content)


def test_a_backup_checks_its_files(own_node: Node, store: StoreServer) -> None:
    backup = ["backup", "-b", own_node.address, "--to", f"{store.scheme}://{store.bucket}/main"]
    on(own_node, "topics --create --topic t")
    for word in "abc":
        write(own_node, "t", word)
        vltava(*backup)
    del store.objects[sorted(key for key in store.objects if key.endswith(".log"))[1]]
    assert "files of earlier backups are missing" in vltava(*backup)

    write(own_node, "t", "d")
    store.objects = Forgetful(store.objects)
    failed = tool(*backup)
    assert failed.returncode == 1 and "was written, but reads back with" in failed.stderr
    assert len(vltava(*backup, "--list").splitlines()) == 4
    assert tool(*backup, "--topics", "misspelt").returncode == 1


def test_old_records_outlast_their_restore(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    first, place = own_node_with("log.retention.hours=720", "log.initial.task.delay.ms=3600000"), str(tmp_path)
    written = int(time.time() * 1000) - 10 * DAY_MS
    on(first, "topics --create --topic inherits")
    on(first, f"topics --create --topic expired --config retention.ms={DAY_MS}")
    for topic in ("inherits", "expired"):
        write(first, topic, "a", written)
    on(first, "backup --to", place)
    eager = ["log.retention.check.interval.ms=10", "log.initial.task.delay.ms=0"]
    second = own_node_with("log.message.timestamp.type=LogAppendTime", *eager)
    assert f"--topic expired --add-config retention.ms={DAY_MS}" in on(second, "restore --from", place)

    # Retention has had a round when it has deleted a later record.
    on(second, "topics --create --topic later --config retention.ms=1")
    write(second, "later", "a")
    until("retention has run", lambda: on(second, "get-offsets --topic later --time earliest") == "later:0:1\n")
    for topic in ("inherits", "expired"):
        line = f"console-consumer --topic {topic} --partition 0 --offset 0 --max-messages 1 --timeout-ms 20000"
        assert on(second, line, "--formatter-property", "print.timestamp=true") == f"CreateTime:{written}\ta\n"
    assert f"retention.ms={30 * DAY_MS} " in on(second, "configs --describe --topic inherits")


def test_an_encrypted_topic_stays_encrypted(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    keys, others, place = tmp_path / "keys", tmp_path / "other-keys", tmp_path / "place"
    for file in (keys, others):
        file.write_text(f"cards-1 = {base64.b64encode(os.urandom(32)).decode()}\n")
    first = own_node_with(f"encryption.keys.location={keys}", "log.encryption.key=cards-1")
    on(first, "topics --create --topic cards")
    write(first, "cards", "secret-1 secret-2")

    def has_secret(folder: Path | str) -> bool:
        return b"secret-" in stored_records(folder)

    backup = ["backup", "-b", first.address, "--to"]
    refused = tool(*backup, place)
    assert refused.returncode == 1 and "--allow-unencrypted" in refused.stdout and not has_secret(place)
    in_clear = vltava(*backup, str(place), "--allow-unencrypted").splitlines()[-1].split(": ")[0]
    assert has_secret(place)
    # The earlier backup is encrypted too, as after a key that a topic gets late.
    vltava(*backup, str(place), "--encryption-keys", str(keys))
    assert "give --encryption-keys" in tool(*backup, place, "--allow-unencrypted").stderr
    files = [path for path in place.rglob("*") if path.is_file()]
    assert not any(b"secret-" in file.read_bytes() or file.stat().st_mode & 0o077 for file in files)
    assert not any(path.stat().st_mode & 0o007 for path in Path(first.directory).glob("cards-0/*"))

    second = own_node_with(f"encryption.keys.location={keys}")
    restore = ["restore", "-b", second.address, "--from", str(place), "--backup", in_clear]
    assert [tool(*restore, *more).returncode for more in ([], ["--encryption-keys", str(others)])] == [1, 1]
    vltava(*restore, "--encryption-keys", str(keys))
    assert read(second, "cards", count=2) == ["secret-1", "secret-2"]
    assert not has_secret(second.directory)
