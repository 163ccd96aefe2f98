"""The history of a cluster: what it tells, to whom, and what it survives. scripts/drill night plays a longer story."""

import json
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer

from support.access import PLAIN, AccessNode
from support.history import Operator
from support.node import stored_records, until, write_properties
from support.nodes import Nodes, one_controller
from support.web import tool


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AccessNode]:
    settings = {"audit.log.topic": "audit", "audit.log.events": "changes", "delegation.token.secret.key": "planted-0"}
    with AccessNode(tmp_path_factory.mktemp("site"), **settings) as node:
        yield node


def user(site: AccessNode, name: str) -> Operator:
    file = site.directory / f"{name}.properties"
    login = {"sasl.mechanism": "PLAIN", "sasl.jaas.config": f'{PLAIN} username="{name}" password="{name}";'}
    write_properties(file, {"security.protocol": "SASL_PLAINTEXT"} | login)
    return Operator(f"127.0.0.1:{site.port}", "--command-config", str(file))


def test_a_change_has_its_user_and_both_values_in_the_history_the_log_and_the_audit_topic(site: AccessNode) -> None:
    admin = user(site, "admin")
    admin.run("topics --create --topic orders --config retention.ms=7000000")
    admin.run("configs --alter --topic orders --add-config retention.ms=9000000")
    admin.run("topics --alter --topic orders --partitions 2")
    admin.run("topics --delete --topic orders")
    events = admin.events("--topic orders --user admin")
    assert [event["text"].removeprefix("topic orders: User:admin ") for event in events] == [
        "created the topic, with 1 partition of 1 replica",
        "set retention.ms to 7000000",
        "changed retention.ms from 7000000 to 9000000",
        "raised the partitions from 1 to 2",
        "deleted the topic",
    ]
    assert events[2]["change"] == {"name": "retention.ms", "old": "7000000", "new": "9000000"}
    assert admin.events(f"--topic orders --since {events[2]['time']} --until {events[3]['time']}") == events[2:4]
    assert not admin.events("--topic orders --user bob")
    until("the log has all", lambda: all(event["text"] in site.log() for event in events))
    audit = site.data / "audit-0"
    until("the audit topic has all", lambda: all(event["id"].encode() in stored_records(audit) for event in events))
    assert b'"old":"7000000"' in stored_records(audit) and b'"event":"auth' not in stored_records(audit)


def test_a_user_learns_only_the_names_and_the_settings_that_it_may_describe(site: AccessNode) -> None:
    admin, alice, bob = (user(site, name) for name in ("admin", "alice", "bob"))
    for topic in ("hers", "hidden"):
        admin.run(f"topics --create --topic {topic} --config segment.ms=7654321")
    admin.run("configs --alter --group hidden-group --add-config consumer.session.timeout.ms=50000")
    site.acl("carol", "READ", "hidden")
    site.acl("alice", "DESCRIBE", "hers")
    assert [event["kind"] for event in alice.events()] == ["topic"]
    site.acl("alice", "DESCRIBE_CONFIGS", "hers")
    assert [event["kind"] for event in alice.events()] == ["topic", "setting"]
    assert "hidden" not in alice.run("events --json")
    assert not bob.events() and "lacks Describe on the cluster" in bob.run("events")
    assert bob.run("events --json --topic hidden") == bob.run("events --json --topic absent")
    assert admin.matching("added the ACL .*User:carol Read on Topic hidden")


def test_a_topic_has_the_changes_of_the_defaults_that_it_inherited_at_the_time(site: AccessNode) -> None:
    admin = user(site, "admin")
    admin.run("topics --create --topic heir")
    admin.run("configs --alter --broker-defaults --add-config log.retention.bytes=7000001,num.io.threads=9")
    admin.run("configs --alter --topic heir --add-config retention.bytes=7000002")
    admin.run("configs --alter --broker-defaults --add-config log.retention.bytes=7000003")
    changes = [event["change"]["new"] for event in admin.events("--topic heir") if event["change"]]
    assert changes == ["7000001", "7000002"]


def test_a_full_tenant_gets_the_same_story_from_errors_why_and_events(tmp_path: Path) -> None:
    with AccessNode(tmp_path) as site:
        admin, alice = user(site, "admin"), user(site, "alice")
        prefixed = "--topic shop. --resource-pattern-type prefixed"
        admin.run(f"acls --add --allow-principal User:alice --operation All {prefixed}")
        admin.run("topics --create --topic shop.orders")
        admin.run("configs --alter --broker-defaults --add-config quota.disk.shop.=1000")
        admin.run("console-producer --topic shop.orders", given="x" * 2000)
        alice.until_told("a tenant has used up its disk space", "--topic shop.orders")
        assert not user(site, "bob").matching("a tenant")
        assert admin.matching("set quota.disk.shop.", "--topic shop.orders")

        # The time must suffice for a login and a first refusal, also on a busy machine.
        patient = "retries=1000 request.timeout.ms=5000 linger.ms=0 delivery.timeout.ms=5000"
        for properties in "retries=0", patient:
            options = [f"--command-property={one}" for one in properties.split()]
            refused = tool("console-producer", "--topic", "shop.orders", *options, *alice.options, given="tea")
            assert refused.returncode == 1 and "have reached quota.disk.shop." in refused.stderr, refused
        for question in "isr shop.orders", "leader shop.orders-0":
            why = tool("why", *question.split(), *alice.options)
            assert why.returncode == 1 and "the tenant 'shop.' has used up its disk space" in why.stdout, why


def test_a_wrong_password_is_not_blamed_on_the_address(site: AccessNode) -> None:
    refused = tool("topics", "--list", *user(site, "nobody").options)
    assert "Check the user's name" in refused.stderr and "Check the address" not in refused.stderr, refused


def test_no_secret_gets_into_an_event_a_log_or_the_audit_topic(site: AccessNode) -> None:
    admin = user(site, "admin")
    for number in (1, 2):
        admin.run(f"configs --alter --user dave --add-config SCRAM-SHA-256=[password=planted-{number}]")
        admin.run(f"configs --alter --broker 1 --add-config listener.name.users.ssl.key.password=planted-{number}")
    made = admin.run("delegation-tokens --create --max-life-time-period -1")
    secrets = ["planted", *made.strip().splitlines()[-1].split()[:2]]
    assert admin.matching(r"changed \S+ssl.key.password of node 1 from \(hidden\) to \(hidden\)")
    assert admin.matching("changed the SCRAM-SHA-256 password of the user dave")
    last = admin.until_told("created a delegation token of User:admin")
    until("the audit topic has the last change", lambda: last["id"].encode() in stored_records(site.data / "audit-0"))
    places = [admin.run("events --json"), site.log(), (site.data / ".history").read_text()]
    places.append(stored_records(site.data / "audit-0").decode(errors="ignore"))
    assert not [secret for secret in secrets for place in places if secret in place]


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_group_tells_its_members_and_who_has_moved_its_offsets(site: AccessNode, protocol: str) -> None:
    admin = user(site, "admin")
    admin.run(f"topics --create --topic {protocol}")
    admin.run(f"console-producer --topic {protocol}", "a\nb\n")
    settings = {"bootstrap.servers": f"127.0.0.1:{site.ports[3]}", "group.id": protocol, "group.protocol": protocol}
    with closing(Consumer(settings | {"client.id": "app", "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe([protocol])
        assert len(consumer.consume(2, 60)) == 2
    for deed in ("joined", "left"):
        admin.until_told(f"^group {protocol}: app at 127.0.0.1 {deed}", f"--group {protocol}")
    admin.run(f"consumer-groups --group {protocol} --all-topics --reset-offsets --to-earliest --execute")
    assert admin.matching(f"{protocol}-0: User:admin reset the offsets, back by 2", f"--group {protocol}")
    file = site.directory / "offsets.json"
    file.write_text(json.dumps({"partitions": [{"topic": protocol, "partition": 0, "offset": 2}]}))
    admin.run(f"delete-records --offset-json-file {file}")
    assert admin.matching(f"^{protocol}-0: User:admin deleted the records from offset 0 to 1")


def test_the_loss_of_a_broker_is_one_event_and_outlives_disks_and_the_quorum(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, one_controller(2), {})
    first, second = nodes.brokers
    one, other = Operator(first.address), Operator(second.address)
    with ExitStack() as stack:
        stack.callback(nodes.end)
        nodes.format().start()
        for broker in (1, 2):
            one.until_told(f"broker {broker} began to serve")
        one.run("topics --create --topic wide --partitions 60 --replication-factor 2 --config min.insync.replicas=2")
        second.kill()
        lost = one.until_told("^wide-0, wide-1, wide-2 and 57 more partitions: broker 2 was fenced .*, because ")
        one.until_told("27 more partitions: the leadership went from broker 2 to broker 1, because broker 2 was fenced")
        one.until_told("writes with acks=all are refused")
        first.stop()
        shutil.rmtree(second.data)
        second.format()
        nodes.start()
        assert other.until_told("57 more partitions: broker 2 was fenced") == lost
        other.until_told("^node 1 stopped$")
        assert not other.matching("node 1 started .* unclean")
        assert one.run("topics --list") == "wide\n"
        first.kill()
        told = other.run("events")
        assert lost["text"] in told and "No active controller with a history has answered" in told
        first.start()
        other.until_told("node 1 started .* after an unclean end")
        second.stop()
        one.until_told("broker 2 began a controlled shutdown")
        file = second.data / ".history"
        file.write_text(file.read_text().replace("was fenced", "was fenCed"))
        nodes.start()
        other.until_told("node 2 started .* with a damaged history")
        assert lost in other.events() and "fenCed" in (second.data / ".history.unreadable").read_text()
