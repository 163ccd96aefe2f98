"""`vltava topic-usage`: who counts as a user of a topic, and that the brokers forget none."""

import json
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from support.node import free_ports, until
from support.nodes import Nodes, one_controller
from support.web import Web, tool

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS;User:web",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.outside.plain.sasl.jaas.config": f'{PLAIN} required user_ann="ann" user_web="web";',
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 2,
    "offsets.topic.replication.factor": 2,
    "share.coordinator.state.topic.num.partitions": 1,
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
}


class Site(Nodes):
    """Brokers in racks of their own, of which the first is the controller too."""

    def __init__(self, folder: Path, brokers: int, **settings: Any) -> None:
        super().__init__(folder, one_controller(brokers), SETTINGS | settings)
        self.outside = free_ports(brokers)
        for node, port in zip(self.brokers, self.outside):
            node.add_listener("OUTSIDE", port, port, "SASL_PLAINTEXT")
            node.settings["broker.rack"] = f"rack{node.id}"
        self.http = Web(self.open_http("schema.registry.listener")[1], "web:web")
        self.client = {"bootstrap.servers": self.brokers[0].address}

    def tool(self, command: str, *more: str, given: str = "") -> Any:
        return tool(*command.split(), *more, "--bootstrap-server", self.brokers[0].address, given=given)

    def run(self, command: str, *more: str, given: str = "") -> str:
        done = self.tool(command, *more, given=given)
        assert done.returncode == 0, done.stdout + done.stderr
        return str(done.stdout)

    def create(self, topic: str, replicas: str = "1", records: int = 1) -> None:
        self.run(f"topics --create --topic {topic} --replica-assignment {replicas}")
        producer = Producer(self.client)
        for _ in range(records):
            producer.produce(topic, "1")
        assert producer.flush(60) == 0

    def usage(self, *options: str) -> dict[str, Any]:
        """The topics by name, once the list is complete."""
        runs = []

        def is_complete() -> bool:
            runs.append(self.tool("topic-usage --json", *options))
            return bool(runs[-1].returncode == 0)

        until("all brokers answer", is_complete)
        return {topic["name"]: topic for topic in json.loads(runs[-1].stdout)["topics"]}

    def times(self, topic: str) -> list[int | None]:
        row = self.usage("--topic", topic)[topic]
        return [row["knownSince"], row["lastWrite"], row["lastRead"]]

    def read_alone(self, topic: str, **settings: str) -> None:
        """Reads a record without joining a group, or committing."""
        consumer = Consumer(self.client | {"group.id": "unused", "enable.auto.commit": False} | settings)
        consumer.assign([TopicPartition(topic, 0, 0)])
        assert consumer.poll(60).value() == b"1"
        consumer.close()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("usage"), 3)
    try:
        site.format().start()
        until("all brokers serve", lambda: site.tool("broker-api-versions").stdout.count("(id: ") == 3)
        yield site
    finally:
        site.end()


def now_ms() -> int:
    return int(time.time() * 1000)


def test_followers_checks_and_looks_are_no_readers(site: Site, tmp_path: Path) -> None:
    began = now_ms()
    site.create("looked", "1:2:3")
    assert site.run("console-consumer --topic looked --last 1") == "1\n"
    assert site.run("console-consumer --topic looked --from-beginning --max-messages 1") == "1\n"
    assert site.run("keys looked").startswith("Exact. Everything was read: 1 record")
    site.run(f"backup --to {tmp_path} --topic looked")

    topic = site.usage()["looked"]
    assert topic["lastRead"] is None and began <= topic["lastWrite"] <= now_ms()
    assert topic["bytes"] > 0 and topic["unusedSince"] == topic["lastWrite"]
    assert "looked" in site.usage("--unused-for", "1ms") and site.usage("--unused-for", "1h") == {}
    assert "too short to tell" in site.run("topic-usage --unused-for 1h")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_group_that_only_waits_keeps_its_topic_in_use(site: Site, protocol: str) -> None:
    site.create(protocol, records=0)
    consumer = Consumer(site.client | {"group.id": protocol, "group.protocol": protocol})
    consumer.subscribe([protocol])
    until("it reads", lambda: consumer.poll(0.1) is None and site.times(protocol)[2])
    topic = site.usage()[protocol]
    assert (topic["groups"], topic["unusedSince"]) == ([{"name": protocol, "members": 1}], None)

    consumer.commit(offsets=[TopicPartition(protocol, 0, 0)], asynchronous=False)
    consumer.close()
    until("it has left", lambda: site.usage()[protocol]["groups"] == [{"name": protocol, "members": 0}])
    assert f"{protocol} (idle)" in site.run(f"topic-usage --topic {protocol}")


def test_all_other_consumers_are_readers(site: Site) -> None:
    for topic in "alone", "named", "shared", "http":
        site.create(topic)
    site.read_alone("alone")
    site.run("console-consumer --topic named --group named --from-beginning --max-messages 1")
    site.run("configs --alter --group workers --add-config share.auto.offset.reset=earliest")
    site.run("console-share-consumer --topic shared --group workers --max-messages 1")
    instance = "/consumers/web/instances/one"
    site.http.ok("POST", "/consumers/web", {"name": "one", "auto.offset.reset": "earliest"})
    site.http.ok("POST", f"{instance}/subscription", {"topics": ["http"]})
    until("the record comes", lambda: site.http.ok("GET", f"{instance}/records"))
    site.http.ok("DELETE", instance)

    usage = site.usage()
    for topic, groups in {"alone": [], "named": ["named"], "shared": ["workers"]}.items():
        assert usage[topic]["lastRead"] and [group["name"] for group in usage[topic]["groups"]] == groups
    assert usage["http"]["lastRead"]


def test_a_consumer_of_a_follower_is_a_reader(site: Site) -> None:
    site.create("nearby", "1:2")
    consumer = Consumer(site.client | {"group.id": "unused", "enable.auto.commit": False, "client.rack": "rack2"})
    consumer.assign([TopicPartition("nearby", 0, 0)])
    assert consumer.poll(60).value() == b"1"
    # The leader has sent the consumer on, so only the follower sees its later fetches.
    sent_on = now_ms()
    until("it reads again", lambda: consumer.poll(0.1) is None and (site.times("nearby")[2] or 0) > sent_on)
    consumer.close()


def test_a_table_is_a_reader_even_without_new_records(tmp_path: Path) -> None:
    site = Site(tmp_path, 1, **{"iceberg.location": f"file://{tmp_path}/lake"})
    try:
        site.format().start()
        site.run("topics --create --topic table --config iceberg.mode=bytes")
        until("the table reads", lambda: site.times("table")[2])
    finally:
        site.end()


def test_a_mirror_reads_its_source_and_writes_its_copy(site: Site, tmp_path: Path) -> None:
    site.create("mirrored")
    copy = Site(tmp_path, 1, **{"offsets.topic.replication.factor": 1})
    copy.cluster_id = "A" * 21 + "g"
    try:
        copy.format().start()
        (tmp_path / "link").write_text(f"bootstrap.servers={site.brokers[0].address}\n")
        copy.run(f"cluster-mirrors --create --mirror link --mirror-config {tmp_path / 'link'}")
        copy.run("cluster-mirrors --start --mirror link --topics mirrored")
        until("the record is copied", lambda: copy.usage().get("mirrored", {}).get("lastWrite"))
        assert site.times("mirrored")[2] and not copy.times("mirrored")[2]
    finally:
        copy.end()


def test_a_topic_that_is_created_again_begins_afresh(site: Site) -> None:
    site.create("again")
    site.run("topics --delete --topic again")
    deleted = now_ms()
    site.create("again", records=0)
    since, wrote, read = site.times("again")
    assert since is not None and since >= deleted and (wrote, read) == (None, None)


def test_a_user_learns_only_what_its_permissions_allow(site: Site, tmp_path: Path) -> None:
    for topic in "open", "secret":
        site.create(topic)
    site.run("console-consumer --topic open --group private --from-beginning --max-messages 1")
    jaas = f'sasl.jaas.config={PLAIN} required username="ann" password="ann";'
    (tmp_path / "ann").write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{jaas}\n")
    as_ann = ["topic-usage", "--json", "-b", f"127.0.0.1:{site.outside[0]}", "--command-config", str(tmp_path / "ann")]
    refused = tool(*as_ann)
    assert (refused.returncode, refused.stdout) == (1, "") and "Describe on the cluster" in refused.stderr

    site.run("acls --add --allow-principal User:ann --operation Describe --cluster --topic open")
    until("all brokers know the ACLs", lambda: tool(*as_ann).returncode == 0)
    [listed] = json.loads(tool(*as_ann).stdout)["topics"]
    assert (listed["name"], listed["groups"]) == ("open", [{"name": None, "members": 0}])


def test_the_list_is_sorted_and_bad_options_are_refused(site: Site) -> None:
    site.create("sort-a", records=1)
    site.create("sort-b", records=500)
    for column, order in {"size": "ba", "name": "ab", "write": "ab", "unused": "ab"}.items():
        assert "".join(name[-1] for name in site.usage("--sort", column) if name.startswith("sort-")) == order
    for options in "--sort age", "--unused-for 30", "--unused-for soon":
        assert site.tool(f"topic-usage {options}").returncode == 2
    assert "sort-a" in site.tool("topic-usage --topic sort-aa").stderr


def test_a_use_outlives_the_broker_that_has_seen_it(site: Site, tmp_path: Path) -> None:
    site.create("moved", "3")
    site.read_alone("moved")
    known = site.times("moved")
    site.create("stays", "3")
    plan = {"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": [2]}]}
    (tmp_path / "plan").write_text(json.dumps(plan))
    site.run(f"reassign-partitions --execute --reassignment-json-file {tmp_path / 'plan'}")
    until("it has moved", lambda: "\tReplicas: 2\t" in site.run("topics --describe --topic moved"))

    site.servers[3].stop()
    try:
        assert site.times("moved") == known and all(known)
        partial = site.tool("topic-usage --json --unused-for 1ms")
        unused = [topic["name"] for topic in json.loads(partial.stdout)["topics"]]
        assert partial.returncode == 3 and "moved" in unused and "stays" not in unused
    finally:
        site.start()


def test_uses_survive_a_stop_and_a_kill_but_not_another_program(tmp_path: Path) -> None:
    site = Site(tmp_path, 1, **{"offsets.topic.replication.factor": 1})
    node = site.servers[1]
    file = node.data / ".topic-usage"
    try:
        site.format().start().create("kept")
        written = site.times("kept")
        node.stop()
        assert site.start().times("kept") == written

        site.read_alone("kept")
        read = site.times("kept")
        until("the read is saved", lambda: f'"read":{read[2]}' in file.read_text())
        node.kill()
        assert site.start().times("kept") == read

        # Kafka and earlier releases leave the file as they have found it.
        node.stop()
        shutil.copy(file, tmp_path / "before")
        site.start().usage()
        node.stop()
        shutil.copy(tmp_path / "before", file)
        returned = now_ms()
        since, *uses = site.start().times("kept")
        assert since is not None and since >= returned and uses == read[1:]
    finally:
        site.end()
