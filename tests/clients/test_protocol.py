"""Details of Kafka's protocol that ordinary clients pass over, but that tools and Kafka's own tests depend on."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer

from support.messages import Connection, Fields
from support.node import Node, Server, binary, free_ports, until

CORRUPT_MESSAGE, UNKNOWN_TOPIC, REPLICA_NOT_AVAILABLE, NOT_COORDINATOR = 2, 3, 9, 16
INCONSISTENT_PROTOCOL, ILLEGAL_SASL_STATE, UNSUPPORTED_VERSION = 23, 34, 35
USERS = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="secret";'


class Site:
    """Nodes with two log directories, of which one has a relative path. The first node is the controller too."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.servers: list[Server] = []
        self.port, self.login_port, self.controller_port = free_ports(3)

    def add(self, rack: str | None = None) -> Server:
        node = len(self.servers) + 1
        home, port = self.folder / str(node), self.port if node == 1 else free_ports(1)[0]
        more = f",SASL_PLAINTEXT://127.0.0.1:{self.login_port},CONTROLLER://127.0.0.1:{self.controller_port}"
        settings = {
            "node.id": node,
            "process.roles": "broker,controller" if node == 1 else "broker",
            "listeners": f"PLAINTEXT://127.0.0.1:{port}{more if node == 1 else ''}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@127.0.0.1:{self.controller_port}",
            "log.dirs": f"{home}/one,{node}/two",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": USERS,
            "delegation.token.secret.key": "key",
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
        }
        self.servers.append(Server(str(home), **settings, **({"broker.rack": rack} if rack else {})))
        self.servers[-1].start(port)
        until("the broker is listed", lambda: len(self.ask("Metadata", 1, topics=[])["brokers"]) == node)
        return self.servers[-1]

    def ask(self, name: str, version: int, **fields: Any) -> Fields:
        return ask(self.port, name, version, **fields)


def ask(port: int, name: str, version: int, **fields: Any) -> Fields:
    connection = Connection(port)
    try:
        return connection.ask(name, version, fields)
    finally:
        connection.close()


def tool(port: int, name: str, *words: str) -> subprocess.CompletedProcess[str]:
    command = [binary(), name, "--bootstrap-server", f"127.0.0.1:{port}", *words]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def create(port: int, *words: str) -> None:
    tool(port, "topics", "--create", "--topic", "t", *words).check_returncode()


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    monkeypatch.setenv("VLTAVA", os.path.abspath(binary()))
    monkeypatch.chdir(tmp_path)
    made = Site(tmp_path.resolve())
    try:
        made.add("east")
        yield made
    finally:
        for server in made.servers:
            server.end()


def move(site: Site, **partitions: list[int]) -> list[list[int]]:
    """Sends partitions to the directories `one` and `two`. Gives the errors for each topic of the response."""
    dirs = [
        {"path": str(site.folder / "1" / name), "topics": [{"name": "t", "partitions": some}]}
        for name, some in partitions.items()
    ]
    results = site.ask("AlterReplicaLogDirs", 2, dirs=dirs)["results"]
    return [[partition["error_code"] for partition in topic["partitions"]] for topic in results]


def test_a_relative_log_directory_is_known_by_its_absolute_path(site: Site) -> None:
    def described() -> dict[str, bool]:
        return {one["log_dir"]: one["is_cordoned"] for one in site.ask("DescribeLogDirs", 5, topics=None)["results"]}

    two = site.folder / "1" / "two"
    assert str(two) in described()
    create(site.port)
    assert move(site, two=[0]) == [[0]]
    until("the replica has moved", (two / "t-0").exists)
    tool(site.port, "configs", "--alter", "--broker", "1", "--add-config", f"cordoned.log.dirs={two}")
    until("the directory is cordoned", lambda: described()[str(two)])


def test_moves_of_one_topic_are_answered_together(site: Site) -> None:
    create(site.port, "--partitions", "2")
    assert move(site, one=[0], two=[1]) == [[0, 0]]


def test_replicas_are_created_in_the_directory_that_was_named_before(site: Site) -> None:
    assert move(site, one=[0, 1, 2, 3]) == [[UNKNOWN_TOPIC] * 4]
    create(site.port, "--partitions", "4")
    until("the replicas exist", lambda: len(list(site.folder.glob("1/*/t-?"))) == 4)
    assert len(list(site.folder.glob("1/one/t-?"))) == 4


def test_the_oldest_metadata_leaves_out_replicas_on_stopped_brokers(site: Site) -> None:
    def partition(version: int) -> tuple[int, list[int]]:
        found = site.ask("Metadata", version, topics=[{"name": "t"}])["topics"][0]["partitions"][0]
        return found["error_code"], found["replica_nodes"]

    second = site.add()
    create(site.port, "--replica-assignment", "1:2")
    assert partition(0) == (0, [1, 2])
    second.stop()
    until("the broker is gone", lambda: len(site.ask("Metadata", 1, topics=[])["brokers"]) == 1)
    assert (partition(0), partition(1)) == ((REPLICA_NOT_AVAILABLE, [1]), (0, [1, 2]))


def test_api_versions_during_a_login_is_refused_and_ends_the_connection(site: Site) -> None:
    connection = Connection(site.login_port)
    assert connection.ask("SaslHandshake", 1, {"mechanism": "PLAIN"})["error_code"] == 0
    assert connection.ask("ApiVersions", 0, {})["error_code"] == ILLEGAL_SASL_STATE
    with pytest.raises(EOFError):
        connection.take(1)
    connection.close()


def test_tokens_are_found_by_their_renewers(site: Site) -> None:
    def users(name: str) -> list[Fields]:
        return [{"principal_type": "User", "principal_name": name}]

    def count(name: str) -> int:
        return len(connection.ask("DescribeDelegationToken", 2, {"owners": users(name)})["tokens"])

    connection = Connection(site.login_port)
    connection.login("ann", "secret")
    connection.ask("CreateDelegationToken", 2, {"renewers": users("bob"), "max_lifetime_ms": -1})
    until("the token exists", lambda: count("ann"))
    assert (count("bob"), count("eve")) == (1, 0)
    connection.close()


def test_a_setting_of_a_group_is_refused_with_its_range(site: Site) -> None:
    done = tool(site.port, "configs", "--alter", "--group", "g", "--add-config", "consumer.session.timeout.ms=5")
    assert "in the range 45000 to 60000" in done.stdout + done.stderr


def test_the_metadata_version_cannot_be_disabled(site: Site) -> None:
    done = tool(site.port, "features", "disable", "--feature", "metadata.version")
    assert "Local controller 1 only supports versions 7-" in done.stdout + done.stderr


def heartbeat(site: Site, member: str, epoch: int = 0) -> Fields:
    joining = {"rebalance_timeout_ms": 300_000, "subscribed_topic_names": ["t"], "topic_partitions": []}
    fields = joining if epoch == 0 else {}
    return site.ask("ConsumerGroupHeartbeat", 1, group_id="g", member_id=member, member_epoch=epoch, **fields)


def start_group(site: Site) -> None:
    create(site.port, "--partitions", "2")
    until("there is a coordinator", lambda: site.ask("FindCoordinator", 0, key="g")["error_code"] == 0)
    until("the member has joined", lambda: heartbeat(site, "a")["error_code"] == 0)


def test_a_member_owns_a_partition_until_it_confirms_the_revocation(site: Site) -> None:
    def member() -> Fields:
        members = site.ask("ConsumerGroupDescribe", 0, group_ids=["g"])["groups"][0]["members"]
        return next(one for one in members if one["member_id"] == "a")

    def count_after_heartbeat(key: str) -> int:
        assert heartbeat(site, "a", member()["member_epoch"])["error_code"] == 0
        return sum(len(topic["partitions"]) for topic in member()[key]["topic_partitions"])

    start_group(site)
    until("it has both partitions", lambda: count_after_heartbeat("assignment") == 2)
    heartbeat(site, "b")
    until("it is to give one back", lambda: count_after_heartbeat("target_assignment") == 1)
    assert (count_after_heartbeat("assignment"), member()["subscribed_topic_regex"]) == (2, "")


def test_a_refused_classic_join_has_no_member_id(site: Site) -> None:
    start_group(site)
    join = {"group_id": "g", "member_id": "m", "session_timeout_ms": 30_000, "protocols": [{"name": "range"}]}
    refused = site.ask("JoinGroup", 5, protocol_type="connect", **join)
    assert (refused["error_code"], refused["member_id"]) == (INCONSISTENT_PROTOCOL, "")


def test_heartbeats_are_refused_without_the_standard_text(site: Site) -> None:
    for kind in ("Consumer", "Share", "Streams"):
        refused = site.ask(f"{kind}GroupHeartbeat", 1, group_id="g", member_id="a", member_epoch=1)
        assert (refused["error_code"], refused["error_message"]) == (NOT_COORDINATOR, None)


def test_controllers_cannot_be_listed_before_they_register(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    settings = {
        "node.id": 1,
        "process.roles": "controller",
        "listeners": f"CONTROLLER://127.0.0.1:{port}",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": f"1@127.0.0.1:{port}",
    }
    server = Server(str(tmp_path / "node"), "--release-version", "3.6-IV2", **settings).start(port)
    try:
        until(
            "the request is refused",
            lambda: ask(port, "DescribeCluster", 1, endpoint_type=2)["error_code"] == UNSUPPORTED_VERSION,
            seconds=20,
        )
        ours = [binary(), "cluster", "cluster-id", "--bootstrap-controller", f"127.0.0.1:{port}"]
        assert Server.CLUSTER_ID in subprocess.check_output(ours, text=True, timeout=60)
    finally:
        server.end()


def test_a_generated_plan_spreads_each_partition_over_the_racks(site: Site) -> None:
    def generate(brokers: str, *more: str) -> subprocess.CompletedProcess[str]:
        words = ["--generate", "--topics-to-move-json-file", "topics.json", "--broker-list", brokers, *more]
        return tool(site.port, "reassign-partitions", *words)

    def in_one_rack(*more: str) -> int:
        plan = json.loads(generate("1,2,3", *more).stdout.splitlines()[-1])["partitions"]
        assert [len(partition["replicas"]) for partition in plan] == [2] * 12
        return sum(3 not in partition["replicas"] for partition in plan)

    for rack in ("east", "west", None):
        site.add(rack)
    create(site.port, "--partitions", "12", "--replication-factor", "2")
    Path("topics.json").write_text('{"version": 1, "topics": [{"topic": "t"}]}')
    assert in_one_rack() == 0 < in_one_rack("--disable-rack-aware")
    assert (generate("1,4").returncode, generate("1,4", "--disable-rack-aware").returncode) == (1, 0)


def produce(node: Node, count: int, size: int) -> list[Path]:
    """Writes batches of one record each, and gives the segments."""
    producer = Producer({"bootstrap.servers": node.address})
    for _ in range(count):
        producer.produce("t", b"v" * size, partition=0)
        assert producer.flush(60) == 0
    return sorted(Path(node.directory).rglob("t-0/*.log"))


@pytest.mark.parametrize("size", [100, 100_000])
def test_records_that_are_damaged_while_the_node_runs_are_not_served(own_node: Node, size: int) -> None:
    def fetch(offset: int) -> tuple[int, bytes]:
        topics = [{"topic": "t", "partitions": [{"fetch_offset": offset, "partition_max_bytes": 1 << 20}]}]
        found = ask(own_node.port(), "Fetch", 12, topics=topics)["responses"][0]["partitions"][0]
        return found["error_code"], found["records"] or b""

    create(own_node.port())
    (segment,) = produce(own_node, 3, size)
    written = segment.read_bytes()
    third = len(written) // 3
    assert fetch(0) == (0, written)
    with segment.open("r+b") as file:
        file.seek(2 * third - 10)
        file.write(b"?")
    if size > 16 << 10:
        # Large batches are read after the length of the response is sent.
        with pytest.raises(EOFError):
            fetch(1)
    assert fetch(1)[0] == CORRUPT_MESSAGE
    assert (fetch(0), fetch(2)) == ((0, written[:third]), (0, written[-third:]))


def test_segments_may_be_small_for_tests(own_node: Node) -> None:
    create(own_node.port(), "--config", "internal.segment.bytes=200")
    assert len(produce(own_node, 3, 100)) == 3
