"""Switches and failovers between two clusters, and links in both directions."""

import json
import re
import shlex
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from drills.mirror_cluster import TIMEOUT, Link, Region, Stage, output_of, run, stage_in
from drills.mirror_switch import move_clients
from support import apache_kafka
from support.crash_txn import client
from support.messages import Connection
from support.node import binary, free_ports, until
from support.web import Web

SYNC = {"mirror.sync.interval.ms": 100, "mirror.acls.include": ".*", "mirror.quotas.enable": "true"}
GRANT = "--allow-principal User:app --operation Write --topic orders"
HEARTBEATS = "__debezium-heartbeat.shop"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
TIERING = {
    "remote.log.storage.system.enable": "true",
    "remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager",
    "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
    "rsm.config.chunk.size": 4096,
    "rlmm.config.remote.log.metadata.topic.replication.factor": 1,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
    "remote.log.manager.task.interval.ms": 50,
    "log.retention.check.interval.ms": 50,
    "log.initial.task.delay.ms": 0,
}


class Side(Region):
    """One node with an authorizer and a registry. Only the listener APP has a login, and the broker uses it too."""

    link: Link

    def __init__(self, stage: Stage, name: str, users: str, is_tiered: bool = False) -> None:
        super().__init__(stage, name)
        [self.app] = free_ports(1)
        self.node.add_listener("APP", self.app, self.app, "SASL_PLAINTEXT")
        self.registry = Web(self.open_http("schema.registry.listener")[1], "admin:secret")
        login = 'username="admin" password="secret"'
        self.node.settings |= {
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS;User:admin",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.app.plain.sasl.jaas.config": f'{PLAIN} {login} user_admin="secret" {users};',
            "inter.broker.listener.name": "APP",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
        }
        if is_tiered:
            self.bucket = stage.directory / f"{name}-bucket"
            self.bucket.mkdir()
            self.node.settings |= TIERING | {"rsm.config.storage.root": self.bucket}
        self.format().start()

    def tool(self, line: str) -> str:
        return output_of(binary(), *shlex.split(line), "--bootstrap-server", self.address)

    def switch(self, *options: str) -> subprocess.CompletedProcess[str]:
        return run(*self.link.command("--switch", "--execute", *options))

    def check(self) -> subprocess.CompletedProcess[str]:
        return run(binary(), "link", "check", "-b", self.address, "--mirror", self.link.name)

    def mirror(self, topic: str, *options: str) -> None:
        self.link.start(topic, *options)
        self.link.until(topic, "it has caught up", lambda found: found[0]["lag"] == 0)

    def write(self, topic: str, count: int, seconds: int = TIMEOUT) -> bool:
        errors, producer = list[Any](), Producer(client(self.address, **{"message.timeout.ms": seconds * 1000}))
        for _ in range(count):
            producer.produce(topic, b"x", on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        return not any(errors)

    def commit(self, group: str, topic: str, offset: int) -> None:
        with self.asker(group) as asker:
            asker.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)

    def producer_id(self) -> int:
        with closing(Connection(self.node.port)) as connection:
            return int(connection.ask("InitProducerId", 1, {"transactional_id": None})["producer_id"])

    def register(self, subject: str) -> int:
        return self.registry.call("POST", f"/subjects/{subject}/versions", {"schema": '"int"'}).status

    def admin(self, user: str) -> AdminClient:
        login = {"sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": "secret"}
        return AdminClient(client(f"127.0.0.1:{self.app}", **{"security.protocol": "SASL_PLAINTEXT"} | login))

    def await_rounds(self) -> None:
        """Waits until a whole round of the sync has begun and ended."""
        seen = set[int]()

        def has_run() -> bool:
            seen.add(self.link.ask("--describe")["mirrors"][0]["copier"]["parts"].get("settings", {}).get("at", 0))
            return len(seen) > 3

        until("the sync has run", has_run)


Sides = tuple[Side, Side]


@pytest.fixture
def sides(tmp_path: Path) -> Iterator[Sides]:
    """The west mirrors the ten orders of the east."""
    with stage_in(tmp_path) as stage:
        east = Side(stage, "source", 'user_app="secret" user_local="secret"')
        west = Side(stage, "destination", 'user_app="secret"')
        east.create("orders", 1)
        assert east.write("orders", 10) and west.producer_id() == 0
        east.link, west.link = Link("back", west, east), Link("there", east, west).configure("--create", SYNC)
        west.mirror("orders")
        yield east, west


@pytest.mark.skipif(bool(apache_kafka.missing()) or not shutil.which("go"), reason="the clients need Java and Go")
def test_running_clients_of_three_libraries_follow_a_switch_there_and_back(tmp_path: Path) -> None:
    with stage_in(tmp_path) as stage:
        move_clients(stage, switches=2, nodes=1)


def test_members_that_commit_nothing_find_a_new_coordinator_with_the_old_node_id(sides: Sides) -> None:
    east, west = sides
    with ExitStack() as stack:
        members = []
        for protocol in ("classic", "consumer"):
            settings = {"group.id": protocol, "group.protocol": protocol, "enable.auto.commit": False}
            members.append(stack.enter_context(closing(Consumer(client(east.address, **settings)))))
            members[-1].subscribe(["orders"])

        def are_members(side: Side) -> bool:
            for member in members:
                member.poll(0.1)
            return side.tool("consumer-groups --list --state").count("Stable") == 2

        until("both have joined", lambda: are_members(east))
        refused = west.switch("--ignore-group", "classic")
        assert refused.returncode == 1 and "obstacle: consumer: their members have partitions" in refused.stdout
        assert (done := west.switch("--ignore-group", "classic", "--ignore-group", "consumer")).returncode == 0, done
        assert "classic, consumer: their members have partitions without a committed offset" in done.stdout
        until("both have joined the new cluster", lambda: are_members(west))
    with closing(Connection(east.node.port)) as connection:
        asked = {"topics": [{"topic": "orders", "partitions": [{"partition": 0}]}]}
        assert connection.ask("OffsetForLeaderEpoch", 2, asked)["topics"][0]["partitions"][0]["error_code"] == 6
        # KafkaJS, which has no software name, asks for metadata on the connection of the refusal.
        assert connection.ask("Metadata", 1, {"topics": []})["brokers"][0]["port"] == west.node.port
    with closing(Connection(east.node.port)) as connection:
        # A Java client that logs in names itself only in its second request. It must not wait like KafkaJS.
        connection.ask("ApiVersions", 0, {})
        connection.ask("ApiVersions", 3, {"client_software_name": "apache-kafka-java", "client_software_version": "4"})
        assert connection.ask("OffsetForLeaderEpoch", 2, asked)["topics"][0]["partitions"][0]["error_code"] == 6
        with pytest.raises((OSError, EOFError)):
            connection.ask("Metadata", 1, {"topics": []})


def check_changes_at_the_old_address(old: Side, new: Side) -> None:
    """What would have no effect on the applications is refused, and what belongs to one cluster is not."""
    for line in (
        f"acls --remove --force {GRANT}",
        "acls --add --deny-principal User:app --operation Read --topic orders",
        "configs --alter --topic orders --add-config retention.ms=-1",
        "configs --alter --user app --add-config producer_byte_rate=5000",
        "configs --alter --topic orders --add-config confluent.value.schema.validation=true",
        "configs --alter --group jobs --add-config share.auto.offset.reset=earliest",
        "configs --alter --entity-type brokers --entity-default --add-config quota.partitions.shop.=5",
        "configs --alter --user app --add-config SCRAM-SHA-256=[password=secret]",
        "topics --alter --topic orders --partitions 2",
        "topics --create --topic cards",
        "topics --delete --topic orders",
    ):
        refused = run(binary(), *shlex.split(line), "--bootstrap-server", old.address)
        assert refused.returncode == 1 and new.address in refused.stdout + refused.stderr, refused

    reset = "consumer-groups --reset-offsets --group g --topic orders --to-offset 1 --execute"
    assert run(binary(), *shlex.split(reset), "--bootstrap-server", old.address).returncode == 1
    old.tool("configs --alter --topic orders --add-config file.delete.delay.ms=1")
    old.tool("configs --alter --entity-type brokers --entity-default --add-config deletions.paused=true")
    (properties := old.directory / "standby.properties").write_text("client.id=standby")
    old.tool(f"topics --create --topic local --command-config {properties}")


def test_a_switch_checks_first_and_moves_schemas_and_permissions(sides: Sides) -> None:
    east, west = sides
    east.create("secret", 1)
    east.create(HEARTBEATS, 1)
    east.tool(f"acls --add {GRANT}")
    assert east.register("first") == 200
    west.link.configure("--alter", {"mirror.schemas.enable": "true"})
    east.registry.ok("PUT", "/config/first", {"compatibility": "FULL"})
    stranger = east.admin("local")
    stranger.list_consumer_groups().result(TIMEOUT)
    careful = "configs --alter --group jobs --add-config share.isolation.level=read_committed"
    east.tool(careful)
    refused = west.switch()
    assert "jobs: only the source has share.isolation.level=read_committed" in refused.stdout
    west.tool(careful)
    assert refused.returncode == 1 and "User:local cannot log in with PLAIN" in refused.stdout
    assert "obstacle: secret: they stay at the source" in refused.stdout and east.write("orders", 1)
    assert f"obstacle: {HEARTBEATS}: no pattern mirrors them" in refused.stdout
    del stranger
    west.mirror("secret")
    west.mirror(HEARTBEATS)
    assert (done := west.switch()).returncode == 0, done
    assert "The switch is finished" in west.switch().stdout and west.switch("--cancel").returncode == 1

    told = east.admin("app").list_topics(timeout=TIMEOUT)
    assert [broker.port for broker in told.brokers.values()] == [west.app] and list(told.topics) == ["orders"]
    until("the events have the switch", lambda: "ended the topic's fence" in east.tool("events"))
    assert "raised the partitions" not in west.tool("events")
    # Java's client still names the old cluster when it reaches the new one. 129 is REBOOTSTRAP_REQUIRED.
    for software, cluster, code in ("java", east.cluster_id, 0), ("java", "x", 129), ("vltava", east.cluster_id, 129):
        with closing(Connection(west.node.port)) as connection:
            library = {"client_software_name": software, "client_software_version": "1"}
            greeting = library | {"cluster_id": cluster, "node_id": next(iter(told.brokers))}
            assert connection.ask("ApiVersions", 5, greeting)["error_code"] == code
    assert east.cluster_id in east.tool("cluster cluster-id")
    assert any(
        one["user"] == "User:app" and one["lastSentOn"]
        for one in json.loads(east.tool("clients --seconds 1 --json"))["clients"]
    )
    assert (east.register("second"), west.register("second")) == (422, 200)
    assert west.registry.ok("GET", "/config/first")["compatibilityLevel"] == "FULL"
    assert west.address in east.registry.call("PUT", "/mode/first", {"mode": "READWRITE"}).body["message"]
    check_changes_at_the_old_address(east, west)
    west.tool(f"acls --remove --force {GRANT}")
    until("the old cluster revokes it too", lambda: "User:app" not in east.tool("acls --list"))
    until("the schema comes back", lambda: east.registry.call("GET", "/subjects/second/versions").status == 200)
    assert "User:app" not in west.tool("acls --list")


def test_an_interrupted_switch_is_taken_back_or_finished_and_a_failover_forgets_transactions(sides: Sides) -> None:
    east, west = sides
    producer = Producer(client(east.address, **{"transactional.id": "slow", "transaction.timeout.ms": 600_000}))
    producer.init_transactions(TIMEOUT)

    def begin() -> None:
        producer.begin_transaction()
        producer.produce("orders", b"open")
        assert producer.flush(TIMEOUT) == 0

    def interrupt() -> None:
        with subprocess.Popen(west.link.command("--switch", "--execute"), stderr=subprocess.PIPE, text=True) as command:
            assert any("The transaction of 'slow' is open" in line for line in command.stderr or ())
            command.kill()

    begin()
    assert "the switch is taken back" in west.switch("--timeout", "1").stderr
    interrupt()
    assert "holds writes back" in run(binary(), "cluster", "status", "-b", east.address).stdout
    assert "is taken back" in west.switch("--cancel").stdout
    interrupt()
    producer.commit_transaction(TIMEOUT)
    assert (done := west.switch()).returncode == 0, done
    begin()
    assert "slow" in west.tool("transactions list") and "slow" not in east.tool("transactions list")
    west.node.kill()
    east.link.stop("orders", "--now")
    assert east.write("orders", 1)
    with pytest.raises(KafkaException):
        producer.commit_transaction(5)


def test_a_failover_fences_the_source_and_the_way_back_waits_for_a_member(sides: Sides) -> None:
    east, west = sides
    assert west.producer_id() > 1 << 48 > east.producer_id()
    west.link.ask("--pause")
    assert east.write("orders", 5)
    # The sync first sees this trial in the failover itself.
    east.commit("tried", "orders", 3)
    west.commit("tried", "orders", 8)
    with closing(Consumer(client(east.address, **{"group.id": "g", "enable.auto.commit": False}))) as member:
        east.commit("g", "orders", 15)
        member.subscribe(["orders"])
        until("it is a member", lambda: member.poll(0.1) or member.assignment())
        at = west.link.stop("orders", "--now", "--fence")["partitions"][0]["stopped_at"]
        assert west.committed("tried", "orders", 1) == [3]
        # The failover has lost records, so the group reads again up to there.
        west.commit("g", "orders", at)
        until(
            "the source is fenced",
            lambda: "has taken over 1 topic" in run(binary(), "cluster", "status", "-b", east.address).stdout,
        )
        assert not east.write("orders", 1, seconds=2) and west.write("orders", 8)
        status = run(binary(), "cluster", "status", "-b", east.address)
        assert status.returncode == 1 and "degraded" in status.stdout and "--unfence" in status.stdout
        assert "These topics take writes again: orders" in east.tool("cluster-mirrors --unfence --execute")
        assert east.write("orders", 1)
        east.link.configure("--create", SYNC)
        east.mirror("orders", "--truncate")
        until("the check names the group", lambda: "'g': It would skip records" in east.check().stdout)
    until("the group is moved back", lambda: east.committed("g", "orders", 1) == [at])
    until("nothing is due", lambda: east.check().returncode == 0)


def test_a_switch_gives_groups_the_offsets_of_the_source(sides: Sides) -> None:
    east, west = sides
    groups = ["tried", "reset", "deleted", "only-here"]

    def offsets() -> list[int]:
        return [max(west.committed(group, "orders", 1)[0], -1) for group in groups]

    for group in groups[:3]:
        east.commit(group, "orders", 6)
    until("the offsets arrive", lambda: offsets() == [6, 6, 6, -1])
    west.commit("tried", "orders", 9)
    west.commit("only-here", "orders", 9)
    # The sync forgets in a restart which offsets it has written.
    west.node.kill()
    east.commit("reset", "orders", 2)
    east.tool("consumer-groups --delete --group deleted")
    west.start()
    until("the reset arrives", lambda: offsets() == [9, 2, 6, 9])
    west.link.until("orders", "it has caught up", lambda found: found[0]["lag"] == 0)

    done = west.switch()
    assert done.returncode == 0 and "tried (3)" in done.stdout and "deleted, only-here" in done.stdout, done
    assert offsets() == [6, 2, -1, 9]

    # On the way back, a group that only the old cluster has keeps its offset. And the connection that the sync has
    # left open is not taken for a client that cannot log in.
    east.await_rounds()
    (properties := east.directory / "standby.properties").write_text("client.id=standby")
    reset = "consumer-groups --reset-offsets --group reads-the-standby --topic orders --to-offset 3 --execute"
    east.tool(f"{reset} --command-config {properties}")
    # The old cluster's offsets from before the switch count as copies, and go with their originals.
    west.tool("consumer-groups --delete --group tried")
    assert (way_back := east.switch()).returncode == 0, way_back
    assert east.committed("tried", "orders", 1)[0] < 0
    assert east.committed("reads-the-standby", "orders", 1) == [3]


def test_the_plan_names_what_no_link_copies(sides: Sides) -> None:
    east, west = sides
    assert "no obstacle, 0 differences\n" in output_of(*west.link.command("--switch"))

    east.tool("configs --alter --topic orders --add-config errors.deadletterqueue.group.enable=true")
    east.tool("configs --alter --entity-type brokers --entity-default --add-config quota.partitions.shop.=5")
    east.tool("client-metrics --alter --name watched --metrics org.apache.kafka.producer. --interval 60000")
    Link("third", east, east).configure("--create", {})
    assert east.register("only-there") == 200 and west.register("only-here") == 200
    west.tool("configs --alter --user gone --add-config SCRAM-SHA-256=[password=secret]")
    west.tool("configs --alter --group jobs --add-config share.auto.offset.reset=earliest")
    west.tool("features disable --feature share.version")

    until("it is off", lambda: re.search(r"share.version.*FinalizedVersionLevel: 0", west.tool("features describe")))
    plan = output_of(*west.link.command("--switch"))
    for finding in (
        "orders: errors.deadletterqueue.group.enable is false here, and true at the source",
        "the brokers: quota.partitions.shop. is not set here, and 5 at the source",
        "watched: these subscriptions to client metrics differ",
        "third: only the source has these links",
        "only-there: this cluster's registry lacks versions",
        "only-here: this cluster's registry has versions",
        "gone: these users can log in only here",
        "jobs: only this cluster has share.auto.offset.reset=earliest",
        "the feature levels: share.version is 0 here, and 2 at the source",
    ):
        assert f"difference: {finding}" in plan


def test_the_plan_of_a_second_move_names_the_first_cluster(sides: Sides) -> None:
    east, west = sides
    assert (done := west.switch()).returncode == 0, done
    third = Side(east.stage, "hub", 'user_app="secret"')
    third.link = Link("onward", west, third).configure("--create", SYNC)
    third.mirror("orders")

    plan = output_of(*third.link.command("--switch"))
    assert f"difference: {east.cluster_id}: these clusters send their clients to the source" in plan


def test_tiered_topics_switch_there_and_back(tmp_path: Path) -> None:
    with stage_in(tmp_path) as stage:
        east, west = (Side(stage, name, "", is_tiered=True) for name in ("source", "destination"))
        east.link = Link("back", west, east)
        west.link = Link("there", east, west).configure("--create", SYNC | {"mirror.tiered.topics.enable": "true"})
        tiered = "remote.storage.enable=true,local.retention.ms=1"
        for topic in ("orders", "plain"):
            east.create(topic, 1)
        east.tool(f"configs --alter --topic orders --add-config {tiered}")

        def write_and_upload(side: Side, end: int) -> None:
            """Waits until not even the last batch is left on the disk."""
            assert side.write("orders", 10) and side.write("plain", 10)
            local_start = "get-offsets --topic orders --time earliest-local"
            until("all records are remote", lambda: side.tool(local_start).strip() == f"orders:0:{end}")

        write_and_upload(east, 10)
        west.mirror("orders")
        west.mirror("plain")
        west.tool(f"configs --alter --topic plain --add-config {tiered}")
        there = west.switch()
        assert there.returncode == 0 and "warning" not in there.stderr and "franz-go" not in there.stdout, there
        assert "plain: they are tiered only here" in there.stdout

        write_and_upload(west, 20)
        back = east.switch()
        assert back.returncode == 0 and "warning" not in back.stderr, back
        write_and_upload(east, 30)
        for side in (east, west):
            read = "console-consumer --topic orders --partition 0 --offset earliest --max-messages 30"
            assert side.tool(read).split() == ["x"] * 30
        assert west.check().returncode == 0


def test_a_hub_follows_a_region_to_its_standby_only_on_request(sides: Sides) -> None:
    east, west = sides
    hub = Side(east.stage, "hub", "")
    assert east.register("orders-value") == 200
    settings = {"mirror.topic.prefix": "eu.", "mirror.schemas.enable": "true", "mirror.sync.interval.ms": 100}
    hub.link = Link("eu", east, hub).configure("--create", settings)
    west.link.configure("--alter", {"mirror.schemas.enable": "true"})
    hub.link.ask("--start", "--topics", "orders")
    hub.link.until("eu.orders", "it has caught up", lambda found: found[0]["lag"] == 0)
    assert (done := west.switch()).returncode == 0, done
    east.node.kill()
    assert west.write("orders", 5)

    Link("eu", west, hub).configure("--alter", {})
    until("the mirror fails", lambda: "go on from it with --recover" in hub.tool("cluster-mirrors --describe"))
    hub.link.ask("--recover")
    until("it goes on", lambda: hub.tool("get-offsets --topic eu.orders").strip() == "eu.orders:0:15")
    schema = {"schema": '"long"'}
    west.registry.ok("POST", "/subjects/orders-value/versions", schema)
    until("schemas go on too", lambda: hub.registry.call("GET", "/subjects/eu.orders-value/versions/2").status == 200)


def test_an_old_cluster_that_returns_from_older_disks_is_fenced_once(sides: Sides) -> None:
    east, west = sides
    east.node.stop()
    older_disk = shutil.copytree(east.node.data, east.directory / "older")
    east.start()
    assert east.write("orders", 1)
    west.link.until("orders", "it has caught up", lambda found: found[0]["lag"] == 0 and not found[0]["problem"])
    assert (done := west.switch()).returncode == 0, done

    east.node.kill()
    shutil.rmtree(east.node.data)
    shutil.move(older_disk, east.node.data)
    east.start()
    until("it is fenced", lambda: "orders" in east.tool("cluster-mirrors --unfence"))
    assert not east.write("orders", 1, seconds=1)

    east.tool("cluster-mirrors --unfence --execute")
    assert east.write("orders", 1)


def test_a_source_that_answers_is_fenced_only_on_request(sides: Sides) -> None:
    east, west = sides
    east.create("payments", 1)
    west.mirror("payments")

    def handovers() -> dict[str, str | None]:
        return {one["topic"]: one["handover"] for one in west.link.ask("--describe")["mirrors"][0]["topics"]}

    # A paused mirror has no contact with its source, so the command itself must try to reach it.
    west.link.ask("--pause")
    refused = run(*west.link.command("--stop", "--now", "--topics", "orders"))
    assert refused.returncode == 1 and "the source still answers" in refused.stderr
    west.link.stop("orders", "--now", "--no-fence")
    assert handovers() == {"orders": None, "payments": None} and east.write("orders", 1)

    east.node.kill()
    west.link.ask("--stop", "--now")
    assert handovers() == {"orders": None, "payments": "fence-due"}
    east.start()
    until("the source is fenced when it returns", lambda: handovers()["payments"] == "fenced")
    west.link.ask("--stop", "--now", "--fence")
    assert handovers()["orders"] is None

    west.link.stop("orders", "--now", "--fence")
    assert handovers()["orders"] == "fenced"


def test_a_revocation_reaches_all_topics_that_are_still_mirrored(sides: Sides) -> None:
    east, west = sides
    east.create("payments", 1)
    west.mirror("payments")
    west.link.configure("--alter", {"mirror.acls.exclude": "pay"})

    def read(user: str, topic: str) -> str:
        return f"--allow-principal User:{user} --operation Read --topic '{topic}'"

    def users(topic: str) -> set[str]:
        return set(re.findall(r"User:(\w+)", west.tool(f"acls --list --topic {topic} --resource-pattern-type match")))

    revoked = [GRANT, read("analyst", "payments"), read("wide", "*")]
    for grant in [*revoked, read("denied", "payments"), read("local", "orders")]:
        east.tool(f"acls --add {grant}")
    until(
        "the grants arrive",
        lambda: users("orders") | users("payments") == {"app", "analyst", "wide", "denied", "local"},
    )
    west.link.stop("orders", "--now", "--no-fence")

    west.tool(f"acls --remove --force {read('local', 'orders')}")
    for grant in revoked:
        east.tool(f"acls --remove --force {grant}")
    east.tool("acls --add --deny-principal User:denied --operation Read --topic pay --resource-pattern-type prefixed")
    until("nobody reads the mirror", lambda: not users("payments"))
    west.await_rounds()
    assert users("orders") == {"app", "wide"}


def test_a_mirror_waits_if_it_cannot_take_a_mask_that_its_source_gets_later(sides: Sides) -> None:
    east, west = sides
    unguarded = Region(east.stage, "unguarded").format().start()
    link = Link("open", east, unguarded).configure("--create", {"mirror.sync.interval.ms": 100})
    assert "every client could read it" in run(*link.command("--start", "--topics", "orders")).stderr
    link.configure("--alter", {"mirror.accept.open.access": "true"})
    until("it starts", lambda: run(*link.command("--start", "--topics", "orders")).returncode == 0)
    link.ask("--alter", "--delete-config", "mirror.accept.open.access")
    link.until("orders", "it waits for the consent", lambda found: "every client could read it" in str(found))
    link.configure("--alter", {"mirror.accept.open.access": "true"})
    east.tool("configs --alter --topic orders --add-config masked.tags=PII")
    link.until("orders", "it waits", lambda found: "would not be masked here" in str(found))
    until("the standby masks too", lambda: "masked.tags=PII" in west.tool("configs --describe --topic orders"))


def test_offsets_go_both_ways_and_nothing_returns_from_its_copy(sides: Sides) -> None:
    east, west = sides
    west.create("local", 1)
    assert west.write("local", 10) and east.register("gone") == 200
    west.registry.ok("PUT", "/mode", {"mode": "READONLY"})
    east.tool(f"acls --add {GRANT}")
    east.tool("configs --alter --user app --add-config producer_byte_rate=5000")
    everything = SYNC | {"mirror.topics.include": ".*", "mirror.schemas.enable": "true"}
    west.link.configure("--alter", everything)
    east.link.configure("--create", everything).until("local", "it arrives", lambda found: found[0]["lag"] == 0)
    for topic in ("orders", "local"):
        east.commit("g", topic, 7)
    until("both offsets arrive", lambda: west.committed("g", "orders", 1) == west.committed("g", "local", 1) == [7])
    west.await_rounds()
    assert "User:app" in west.tool("acls --list") and "5000" in west.tool("configs --describe --user app")

    # The west keeps its copies for now, and the east forgets what it has seen.
    west.link.configure("--alter", {"mirror.sync.interval.ms": 3_600_000})
    until("its first round ends", lambda: "topics" in west.link.ask("--describe")["mirrors"][0]["copier"]["parts"])
    east.tool(f"acls --remove --force {GRANT}")
    east.tool("configs --alter --user app --delete-config producer_byte_rate")
    east.tool("consumer-groups --delete --group g")
    for path in ("/subjects/gone", "/subjects/gone?permanent=true"):
        assert east.registry.call("DELETE", path).status == 200
    east.link.configure("--alter", {"mirror.sync.interval.ms": 101})
    east.await_rounds()
    assert not east.tool("consumer-groups --list").strip()
    east.tool("topics --delete --topic orders")
    east.await_rounds()
    assert "orders" not in east.tool("topics --list") + east.tool("acls --list")
    assert "5000" not in east.tool("configs --describe --user app")
    assert east.registry.call("GET", "/subjects/gone/versions").status == 404
    west.link.configure("--alter", SYNC)
    west.await_rounds()
    assert "User:app" not in west.tool("acls --list") and "5000" not in west.tool("configs --describe --user app")


def test_a_used_topic_id_a_copied_denial_and_a_silent_source_are_named(sides: Sides) -> None:
    east, west = sides
    assert "franz-go" not in west.check().stdout
    west.tool("topics --delete --topic orders")
    west.mirror("orders")
    assert "running clients of franz-go" in west.check().stdout
    east.tool(f"acls --add {GRANT.replace('allow', 'deny')}")
    west.await_rounds()
    assert "denies User:app to write to orders" in run(*west.link.command("--stop")).stderr
    assert west.link.ask("--describe")["mirrors"][0]["topics"][0]["handover"] == "fenced"
    east.tool("cluster-mirrors --unfence --execute")
    assert east.write("orders", 1)
    with socket.create_server(("127.0.0.1", 0)) as mute:
        (file := west.directory / "mute").write_text(f"bootstrap.servers=127.0.0.1:{mute.getsockname()[1]}")
        assert "warning" in run(*Link("mute", east, west).command("--create", "--mirror-config", str(file))).stderr
