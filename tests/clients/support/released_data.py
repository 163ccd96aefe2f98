"""The data that a release leaves for later ones: how it is written, and the list of its contents as a node serves them.

Nothing in it may expire, because it is read for years. So records have fixed times, and all retention is off.
"""

import base64
import subprocess
import tarfile
import uuid
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from support.messages import Connection, Fields
from support.node import Node, binary, free_ports, until

BEGINNING_MS = 1_700_000_000_000
# More than `segment.ms`, so that the next record begins a segment.
MONTH_MS = 30 * 86_400_000
CENTURY_MS = 1_200 * MONTH_MS
INT_MAX = 2**31 - 1
PASSWORD = "only-for-tests"
MASTER_KEYS = {"first": b"1" * 32, "second": b"2" * 32}
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
SETTINGS = [
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
    *(f"listener.name.users.scram-sha-{bits}.sasl.jaas.config={SCRAM};" for bits in (256, 512)),
    "console.broker.listener=PLAINTEXT",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    f"delegation.token.secret.key={PASSWORD}",
    f"delegation.token.max.lifetime.ms={CENTURY_MS}",
    f"delegation.token.expiry.time.ms={CENTURY_MS}",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    "share.coordinator.state.topic.num.partitions=2",
    f"offsets.retention.minutes={INT_MAX}",
    f"transaction.remove.expired.transaction.cleanup.interval.ms={INT_MAX}",
]
TOPIC, BROKER, CLIENT_METRICS, GROUP = 2, 4, 16, 32
ACCEPT, RELEASE, REJECT = 1, 2, 3
SOFTWARE = {"client_software_name": "tests", "client_software_version": "1"}


class Client(ABC):
    """Tools, requests and clients for the broker at `address`."""

    address: str

    @abstractmethod
    def port(self) -> int: ...

    def tool(self, command: str, *more: str) -> str:
        name, *words = command.split()
        line = [binary(), name, "--bootstrap-server", self.address, *words, *more]
        done = subprocess.run(line, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def ask(self, name: str, version: int, **fields: Any) -> Fields:
        """The first response without an error code: coordinators load their partitions when they are first asked."""
        answers = []

        def is_answered() -> bool:
            with closing(Connection(self.port())) as connection:
                answers.append(connection.ask(name, version, fields))
            return not has_error(answers[-1])

        until(f"{name} is answered without an error", is_answered, 20)
        return answers[-1]

    def producer(self, transactional_id: str = "", codec: str = "none") -> Producer:
        settings = {"bootstrap.servers": self.address, "compression.type": codec, "retry.backoff.ms": 10}
        if not transactional_id:
            return Producer(settings)
        producer = Producer(settings | {"transactional.id": transactional_id})
        # Without a connection the client waits half a second before it looks for the coordinator again.
        producer.list_topics(timeout=60)
        producer.init_transactions(60)
        return producer

    def consumer(self, group: str, settings: dict[str, Any]) -> Consumer:
        usual = {"enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 10}
        return Consumer({"bootstrap.servers": self.address, "group.id": group, **usual, **settings})

    def topics(self) -> dict[str, Fields]:
        return {topic["name"]: topic for topic in self.ask("Metadata", 12, topics=None)["topics"]}


class DataNode(Node, Client):
    """A node on `folder/data`, with the master keys, a listener for users, metrics and the console."""

    def __init__(self, folder: Path, *settings: str) -> None:
        self.folder, self.data = folder, folder / "data"
        folder.mkdir(exist_ok=True)
        keys = folder / "master-keys"
        keys.write_text("".join(f"{name} = {base64.b64encode(key).decode()}\n" for name, key in MASTER_KEYS.items()))
        keys.chmod(0o600)
        self.users, self.metrics, self.console = free_ports(3)
        super().__init__(
            str(self.data),
            f"listeners=PLAINTEXT://127.0.0.1:0,USERS://127.0.0.1:{self.users},CONTROLLER://127.0.0.1:0",
            f"metrics.prometheus.listener=127.0.0.1:{self.metrics}",
            f"console.listener=127.0.0.1:{self.console}",
            f"encryption.keys.location={keys}",
            *SETTINGS,
            *settings,
        )

    def close(self) -> None:
        self.end()


def unpack(release: Path, folder: Path) -> None:
    """Makes `folder/data` and `folder/backup` as the release has left them."""
    with tarfile.open(release / "data.tar.xz") as packed:
        packed.extractall(folder, filter="data")


def has_error(value: Any) -> bool:
    if isinstance(value, dict):
        return any(inner if name.endswith("error_code") else has_error(inner) for name, inner in value.items())
    return isinstance(value, list) and any(map(has_error, value))


def send(producer: Producer, topic: str, values: str, month: int = 0, partition: int = 0) -> None:
    """One batch. Each word is a record: `key=value`, or `key=` for a tombstone."""
    for word in values.split():
        key, value = word.split("=")
        # Clients send a batch as it is unless the codec makes it smaller.
        headers = [("filling", b"x" * 40), ("empty", None)]
        time = BEGINNING_MS + month * MONTH_MS
        producer.produce(topic, value or None, key or None, partition, timestamp=time, headers=headers)
    assert producer.flush(60) == 0


def write(folder: Path) -> None:
    """Fills `folder/data` and `folder/backup`. The second run leaves records behind the metadata's last snapshot."""
    often = ["metadata.log.max.record.bytes.between.snapshots=2000", "log.cleaner.backoff.ms=100"]
    with closing(DataNode(folder, *often).start()) as node:
        write_metadata(node)
        write_records(node)
        write_transactions(node, month=0)
        write_groups(node)
        write_share_group(node)
        until("the cleaner has run", lambda: len(list(records(node, {"compacted": 1}, "read_committed"))) == 4)
        node.tool(f"backup --to {folder}/backup")
        node.stop()
    with closing(DataNode(folder).start()) as node:
        node.tool("configs --alter --topic encrypted --add-config encryption.key=second")
        node.tool("configs --alter --broker-defaults --add-config log.encryption.key=first")
        node.tool("acls --add --deny-principal User:bob --deny-host 192.0.2.1 --operation Write --topic plain")
        node.tool("topics --alter --topic plain --partitions 3")
        node.tool("topics --delete --topic deleted")
        send(node.producer(), "plain", "k=later", month=2, partition=2)
        send(node.producer(codec="zstd"), "encrypted", "k=secret-4 k=secret-5", month=2)
        write_transactions(node, month=2)
        node.tool(f"backup --to {folder}/backup")
        unfinished = node.producer("unfinished")
        unfinished.begin_transaction()
        send(unfinished, "transactional", "k=unfinished", month=2)
        node.stop()


def write_metadata(node: DataNode) -> None:
    compact = f"--config cleanup.policy=compact --config delete.retention.ms={CENTURY_MS}"
    for topic in (
        "plain --partitions 2 --config encryption.key=none",
        f"compacted {compact} --config min.cleanable.dirty.ratio=0",
        "encrypted --config encryption.key=first",
        "transactional",
        "queue",
        "deleted",
    ):
        node.tool(f"topics --create --config retention.ms=-1 --topic {topic}")
    for change in (
        f"--user alice --add-config SCRAM-SHA-256=[password={PASSWORD}]",
        f"--user bob --add-config SCRAM-SHA-512=[iterations=5000,password={PASSWORD}]",
        "--user alice --add-config producer_byte_rate=1000000,request_percentage=150.5",
        "--user bob --client reports --add-config consumer_byte_rate=2000000",
        "--user-defaults --add-config controller_mutation_rate=1000",
        "--ip 192.0.2.1 --add-config connection_creation_rate=10",
        "--broker-defaults --add-config message.max.bytes=2000000",
        "--broker 1 --add-config max.connections.per.ip=5000",
        "--group workers --add-config share.auto.offset.reset=earliest",
        "--group modern --add-config consumer.session.timeout.ms=50000",
    ):
        node.tool(f"configs --alter {change}")
    node.tool("client-metrics --alter --name producers --metrics org.apache.kafka.producer. --interval 60000")
    node.tool("acls --add --allow-principal User:alice --operation Read --topic plain --group classic")
    node.tool("acls --add --allow-principal User:bob --operation All --topic comp --resource-pattern-type prefixed")
    tokens_of_alice(node, "--create", "--max-life-time-period", "-1")


def tokens_of_alice(node: DataNode, *options: str) -> str:
    login = node.folder / "alice.properties"
    login.write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
        f'sasl.jaas.config={SCRAM} username="alice" password="{PASSWORD}";\n'
    )
    where = ["--bootstrap-server", f"127.0.0.1:{node.users}", "--command-config", str(login)]
    return subprocess.check_output([binary(), "delegation-tokens", *where, *options], text=True, timeout=60)


def write_records(node: DataNode) -> None:
    producer = node.producer()
    send(producer, "plain", "k=deleted k=deleted =no-key no-value=")
    partitions = [{"partition_index": 0, "offset": 2}]
    node.ask("DeleteRecords", 2, topics=[{"name": "plain", "partitions": partitions}], timeout_ms=20_000)
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        send(node.producer(codec=codec), "plain", f"a={codec} b={codec} c={codec}", month=1, partition=1)
    send(producer, "plain", "k=second-segment", month=1)
    send(producer, "compacted", "a=1 b=1 c=1 a=2 b= a=3")
    send(producer, "compacted", "d=1", month=1)
    send(producer, "encrypted", "k=secret-1 k=secret-2")
    send(producer, "encrypted", "k=secret-3", month=1)
    send(producer, "queue", " ".join(f"job={number}" for number in range(8)))
    send(producer, "deleted", "k=gone")


def write_transactions(node: DataNode, month: int) -> None:
    producer = node.producer("finished")
    producer.begin_transaction()
    send(producer, "transactional", "k=aborted k=aborted", month)
    producer.abort_transaction(60)
    producer.begin_transaction()
    send(producer, "transactional", "k=committed k=committed", month)
    with closing(node.consumer("in-transaction", {})) as consumer:
        offsets = [TopicPartition("plain", 1, 3 + month)]
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), 60)
    producer.commit_transaction(60)


def write_groups(node: DataNode) -> None:
    for group, protocol, offset in (("classic", "classic", 3), ("modern", "consumer", 4)):
        with closing(node.consumer(group, {"group.protocol": protocol})) as consumer:
            consumer.subscribe(["plain"])
            assert consumer.poll(60).error() is None
            consumer.commit(offsets=[TopicPartition("plain", 0, offset, f"note of {group}")], asynchronous=False)


def write_share_group(node: DataNode) -> None:
    """Leaves gaps: records that are done with, between others that must come again."""
    verdicts = [ACCEPT, ACCEPT, RELEASE, ACCEPT, REJECT, RELEASE, RELEASE, ACCEPT]
    assert acquire(node, [{"first_offset": 0, "last_offset": 7, "acknowledge_types": verdicts}])


def acquire(node: DataNode, verdicts: list[Fields]) -> list[Fields]:
    """The records that a new member of the share group gets. It acknowledges them with `verdicts`."""
    member = {"group_id": "workers", "member_id": base64.urlsafe_b64encode(uuid.uuid4().bytes).decode()[:22]}
    topic = {"topic_id": node.topics()["queue"]["topic_id"], "partitions": [{"partition_index": 0}]}
    limits = {"max_wait_ms": 100, "min_bytes": 1, "max_records": 100, "batch_size": 100}
    acquired: list[Fields] = []
    node.ask("ShareGroupHeartbeat", 1, **member, member_epoch=0, subscribed_topic_names=["queue"])
    with closing(Connection(node.port())) as connection:

        def has_records() -> bool:
            answer = connection.ask("ShareFetch", 1, {**member, **limits, "topics": [topic]})
            acquired.extend(r for t in answer["responses"] for p in t["partitions"] for r in p["acquired_records"])
            return bool(acquired)

        until("the share group gets records", has_records, 20)
        topic["partitions"][0]["acknowledgement_batches"] = verdicts
        last = {**member, "share_session_epoch": -1, "topics": [topic] if verdicts else []}
        assert not has_error(connection.ask("ShareAcknowledge", 1, last))
    node.ask("ShareGroupHeartbeat", 1, **member, member_epoch=-1)
    return acquired


def records(node: Client, partitions: dict[str, int], isolation: str) -> Iterator[str]:
    left = {(topic, index) for topic, count in partitions.items() for index in range(count)}
    settings = {"isolation.level": isolation, "enable.partition.eof": True, "check.crcs": True}
    with closing(node.consumer("lister", settings)) as consumer:
        consumer.assign([TopicPartition(topic, index, -2) for topic, index in left])
        while left:
            one = consumer.poll(20)
            assert one is not None, f"{left} do not come to an end"
            if one.error():
                assert one.error().code() == KafkaError._PARTITION_EOF, one.error()
                left.discard((one.topic(), one.partition()))
                continue
            headers = ",".join(f"{name}:{None if value is None else len(value)}" for name, value in one.headers())
            place = f"{one.topic()}-{one.partition()} {one.offset():02}"
            yield f"{isolation} {place} | {one.timestamp()[1]} | {one.key()} | {one.value()} | {headers}"


def settings_of(node: Client, kind: str, code: int, name: str) -> Iterator[str]:
    resource = {"resource_type": code, "resource_name": name, "configuration_keys": None}
    # The sources of values that were set for this very resource.
    own = {TOPIC: 1, BROKER: 2 if name else 3, CLIENT_METRICS: 7, GROUP: 8}[code]
    for setting in node.ask("DescribeConfigs", 4, resources=[resource])["results"][0]["configs"]:
        if setting["config_source"] == own:
            yield f"setting of {kind} {name or '(all)'} | {setting['name']}={setting['value']}"


def saved_contents(node: DataNode) -> Iterator[str]:
    """The contents that a backup has too. The numbers in ACLs are those of Kafka's protocol."""
    topics = {name: len(topic["partitions"]) for name, topic in node.topics().items() if not topic["is_internal"]}
    for name, count in topics.items():
        yield f"topic {name} | {count} partitions"
        yield from settings_of(node, "topic", TOPIC, name)
    yield from records(node, topics, "read_committed")
    groups = [{"group_id": name, "topics": None} for name in ("classic", "modern", "in-transaction")]
    for group in node.ask("OffsetFetch", 8, groups=groups, require_stable=True)["groups"]:
        for topic in group["topics"]:
            for one in topic["partitions"]:
                place = f"{topic['name']}-{one['partition_index']}"
                yield f"offset of {group['group_id']} in {place} | {one['committed_offset']} | {one['metadata']!r}"
    anything: Fields = dict.fromkeys(("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), 1)
    anything |= dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
    for resource in node.ask("DescribeAcls", 3, **anything)["resources"]:
        for acl in resource.pop("acls"):
            yield "acl | " + " | ".join(f"{name}={value}" for name, value in (resource | acl).items())
    for quota in node.ask("DescribeClientQuotas", 1)["entries"]:
        entity = " ".join(sorted(f"{one['entity_type']}={one['entity_name']}" for one in quota["entity"]))
        yield from (f"quota of {entity} | {one['key']}={one['value']}" for one in quota["values"])


def logins(node: DataNode) -> Iterator[str]:
    """Each user logs in, and sees the topics that the ACLs allow."""
    for user in node.ask("DescribeUserScramCredentials", 0, users=None)["results"]:
        for credential in user["credential_infos"]:
            mechanism = {1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}[credential["mechanism"]]
            login = {"sasl.mechanism": mechanism, "sasl.username": user["user"], "sasl.password": PASSWORD}
            where = {"bootstrap.servers": f"127.0.0.1:{node.users}", "security.protocol": "SASL_PLAINTEXT"}
            seen = sorted(Producer(where | login).list_topics(timeout=20).topics)
            yield f"user {user['user']} | {mechanism} | {credential['iterations']} iterations | sees {' '.join(seen)}"
    told = tokens_of_alice(node, "--describe")
    yield from ("token | " + " | ".join(line.split()[:3]) for line in told.splitlines() if "User:alice" in line)


def contents(node: DataNode) -> Iterator[str]:
    """All contents. Reading them changes the data: a transaction is aborted, and queued records are delivered."""
    # Its time may be over or not. After this it is aborted in either case.
    node.producer("unfinished")
    yield from saved_contents(node)
    yield from records(node, {"transactional": 1}, "read_uncommitted")
    yield f"cluster | {node.ask('Metadata', 12, topics=[])['cluster_id']}"
    yield from (f"id of topic {name} | {topic['topic_id'].hex()}" for name, topic in node.topics().items())
    for feature in node.ask("ApiVersions", 3, **SOFTWARE)["finalized_features"]:
        yield f"feature {feature['name']} | {feature['max_version_level']}"
    yield from settings_of(node, "broker", BROKER, "")
    yield from settings_of(node, "broker", BROKER, "1")
    yield from settings_of(node, "client metrics", CLIENT_METRICS, "producers")
    for group in node.ask("ListGroups", 5)["groups"]:
        yield f"group {group['group_id']} | {group['group_type']} | {group['group_state']}"
        yield from settings_of(node, "group", GROUP, group["group_id"])
    for one in node.ask("DescribeTransactions", 0, transactional_ids=["finished"])["transaction_states"]:
        producer = f"producer {one['producer_id']}, epoch {one['producer_epoch']}"
        yield f"transaction {one['transactional_id']} | {one['transaction_state']} | {producer}"
    for run in acquire(node, []):
        for offset in range(run["first_offset"], run["last_offset"] + 1):
            yield f"share group workers gets queue-0 {offset:02} | delivery {run['delivery_count']}"
    yield from logins(node)


def restored_contents(folder: Path, backup: Path) -> list[str]:
    """The contents of a new node in `folder` after the restore of `backup`."""
    with closing(DataNode(folder).start()) as node:
        node.tool("restore --from", str(backup))
        return sorted(saved_contents(node))


def go_on(node: DataNode) -> None:
    """Writes behind the old records. Encrypted logs must stay so, and the others plain."""
    topics = {"plain": 1, "compacted": 1, "encrypted": 1, "transactional": 1}
    producer = node.producer("finished")
    producer.begin_transaction()
    for topic in topics:
        send(producer, topic, f"k=added-to-{topic}", month=2)
    producer.commit_transaction(60)

    def are_read() -> bool:
        return sum("added-to-" in line for line in records(node, topics, "read_committed")) == len(topics)

    until("the new records are read", are_read, 20)
    for topic in topics:
        stored = b"".join(file.read_bytes() for file in node.data.glob(f"{topic}-0/*.log"))
        assert (b"added-to-" in stored) == (topic == "plain"), topic
