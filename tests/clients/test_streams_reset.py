"""`streams-application-reset` moves an application's offsets and deletes its internal topics, and no others."""

import re
from collections.abc import Iterator
from contextlib import closing

import pytest
from confluent_kafka import Producer

from support.kafka_names import Installation
from support.messages import Connection
from support.node import Node, until

RESET = "kafka-streams-application-reset.sh $B --application-id"


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installation]:
    home = tmp_path_factory.mktemp("reset")
    settings = (f"{topic}.num.partitions=1" for topic in ("offsets.topic", "transaction.state.log"))
    node = Node(str(home / "data"), "num.partitions=1", *settings).start()
    try:
        shell = Installation(home, node.address)
        fill(shell, "in")
        shell.ok(f"{RESET} first --input-topics in")
        yield shell
    finally:
        node.end()


def fill(shell: Installation, *names: str) -> None:
    for name in names:
        shell.ok(f"seq 10 | vltava console-producer $B --topic {name}")


def offsets(shell: Installation, group: str) -> dict[str, int]:
    table = shell.ok(f"kafka-consumer-groups $B --describe --group {group}")
    return {topic: int(offset) for topic, offset in re.findall(rf"^{group} +(\S+) +0 +(\d+)", table, re.MULTILINE)}


def topics(shell: Installation, application: str) -> set[str]:
    return set(shell.ok(f"vltava topics $B --list --topic '{application}.*'").split())


def connect(shell: Installation) -> closing[Connection]:
    return closing(Connection(int(shell.address.rsplit(":", 1)[1])))


def test_each_target_is_printed_and_committed(shell: Installation) -> None:
    shell.ok("echo in,0,6 >plan.csv")
    for target, offset in [
        ("--shift-by -3", 7),
        ("--shift-by -3", 4),
        ("", 0),
        ("--to-offset 99", 10),
        ("--by-duration P1D", 0),
        ("--to-datetime 2999-01-01T00:00:00.000", 10),
        ("--from-file plan.csv", 6),
        ("--to-earliest", 0),
        ("--to-latest", 10),
    ]:
        assert f"Topic: in Partition: 0 Offset: {offset}\n" in shell.ok(f"{RESET} moved --input-topics in {target}")
        assert offsets(shell, "moved") == {"in": offset}
    assert shell.run(f"{RESET} moved --input-topics in --to-latest --shift-by 1").returncode == 1
    assert shell.run(f"{RESET} moved --input-topics in,missing").returncode == 1
    assert offsets(shell, "moved") == {"in": 0}


def test_the_consumers_settings_count(shell: Installation) -> None:
    fill(shell, "open")
    producer = Producer({"bootstrap.servers": shell.address, "transactional.id": "open"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("open", b"pending")
    assert producer.flush(60) == 0
    (shell.home / "own").write_text("isolation.level=read_committed\nauto.offset.reset=earliest\n")
    assert "Offset: 2\n" in shell.ok(f"{RESET} own --input-topics open --config-file own --shift-by 2")
    assert "Offset: 10\n" in shell.ok(f"{RESET} own --input-topics open --command-config own --to-latest")


def test_only_the_applications_internal_topics_are_deleted(shell: Installation) -> None:
    kept = {"app-out", "app-read-changelog", "apple-s-changelog", "app-v2-s-changelog"}
    internal = {"app-s-changelog", "app-r-repartition"}
    fill(shell, *kept, *internal)
    for other in "app-v2", "app-s":
        shell.ok(f"vltava consumer-groups $B --reset-offsets --group {other} --topic in --to-latest --execute")
    line = f"{RESET} app --input-topics app-read-changelog --intermediate-topics app-out"
    assert "inferred internal topics [app-r-repartition, app-s-changelog]" in shell.ok(f"{line} --dry-run")
    assert shell.run(f"{line} --internal-topics app-out").returncode == 1
    assert (topics(shell, "app"), offsets(shell, "app")) == (kept | internal, {})
    shell.ok(f"{line} --internal-topics app-r-repartition")
    until("one is gone", lambda: topics(shell, "app") == kept | {"app-s-changelog"})
    shell.ok(line)
    until("both are gone", lambda: topics(shell, "app") == kept)
    assert offsets(shell, "app") == {"app-read-changelog": 0, "app-out": 10}


@pytest.mark.parametrize("instance", [None, "static"])
def test_members_are_removed_only_by_force(shell: Installation, instance: str | None) -> None:
    group = f"left-{instance}"
    join = {"group_id": group, "session_timeout_ms": 600_000, "rebalance_timeout_ms": 600_000}
    with connect(shell) as connection:
        more = {"protocol_type": "consumer", "protocols": [{"name": "stream"}]}
        join |= {"group_instance_id": instance} if instance else {}
        assert connection.ask("JoinGroup", 5 if instance else 3, {**join, **more})["error_code"] == 0
    line = f"{RESET} {group} --input-topics in"
    shell.ok(f"{line} --force --dry-run")
    refused = shell.run(line)
    assert refused.returncode == 1 and "is still active" in refused.stderr
    shell.ok(f"{line} --force")
    assert offsets(shell, group) == {"in": 0}


def test_a_running_streams_group_keeps_its_topics(shell: Installation) -> None:
    fill(shell, "live-s-changelog")
    topology = {"epoch": 0, "subtopologies": [{"subtopology_id": "0", "source_topics": ["in"]}]}
    join = {"group_id": "live", "member_id": "m", "process_id": "p", "rebalance_timeout_ms": 1, "topology": topology}
    with connect(shell) as connection:
        beat = {**join, "active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
        assert connection.ask("StreamsGroupHeartbeat", 0, beat)["error_code"] == 0
    assert "is still active" in shell.run(f"{RESET} live --force").stderr
    assert topics(shell, "live") == {"live-s-changelog"}
