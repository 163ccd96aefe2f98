"""An ordinary week, played fast: nothing in it raises a condition, a shipped alert or a logged error.

The days run in order on one cluster, which a real Prometheus watches with the shipped rules.
"""

import json
import re
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from drills.undo_drill import SETTINGS, commit, delete, running, undo
from support.node import until
from support.nodes import combined
from support.replicas import COMPACTED, compare, put, transact, transactional
from support.tiered_cluster import EARLIEST, LATEST, Cluster, Topic
from support.web import tool
from test_monitoring import Prometheus, needs_prometheus

EVERYWHERE = [1, 2, 3]
# Whichever broker coordinates a group, one of these partitions has no replica on it.
PAIRS = [[1, 2], [2, 3], [3, 1]]
A_DAY_MS = 86_400_000
# The alerts that rightly count down while a node is stopped, or has only just started.
WHILE_A_NODE_IS_AWAY = {
    "VltavaBrokerFenced",
    "VltavaDeletionsArePaused",
    "VltavaGroupLagIncomplete",
    "VltavaMetadataStands",
    "VltavaNoActiveController",
    "VltavaNodeDown",
    "VltavaNodeGetsNoMetadata",
    "VltavaReplicaLags",
}
# Other tests fill the machine's disk meanwhile, so warnings about its room say nothing about the week.
ABOUT_THE_MACHINE = {"disk-fills", "VltavaDiskFills", "VltavaNodeRunsOut"}


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Cluster]:
    nodes = Cluster(tmp_path, 3, SETTINGS | {"log.cleaner.backoff.ms": 200}, combined(3))
    try:
        yield nodes.start()
    finally:
        nodes.end()


def samples(nodes: Cluster, name: str, label: str) -> list[float]:
    """The values of a metric's series that have this label, from all running nodes."""
    found = []
    for broker, port in nodes.metrics_ports.items():
        if nodes.servers[broker].is_running():
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as page:
                found += re.findall(rf"^{name}{{.*{label}.*}} (\S+)$", page.read().decode(), re.MULTILINE)
    return [float(value) for value in found]


def until_age_is_zero(nodes: Cluster, group: str, partitions: int) -> None:
    def ages() -> list[float]:
        return samples(nodes, "kafka_consumergroup_group_lag_seconds", f'group="{group}"')

    until(f"no record waits for {group}", lambda: ages() == [0] * partitions)


def until_all_is_well(nodes: Cluster) -> None:
    def is_well() -> bool:
        done = tool("cluster", "status", "--json", "-b", nodes.address)
        return (
            done.returncode == 0 and {one["code"] for one in json.loads(done.stdout)["troubles"]} <= ABOUT_THE_MACHINE
        )

    until("the cluster is well", is_well)


def start(nodes: Cluster, broker: int) -> None:
    nodes.servers[broker].start()
    nodes.until_up(broker)
    until_all_is_well(nodes)


def purge(topic: Topic) -> None:
    """Empties a compacted topic as operators do, and writes a new record."""
    end = topic.offset(LATEST)
    topic.alter({"cleanup.policy": "delete", "retention.ms": 1})
    topic.until_offset(EARLIEST, end)
    topic.alter({"cleanup.policy": "compact", "retention.ms": None})
    put(topic, topic.brokers.producer(), "key", "after the purge")


def transactions_go_quiet(nodes: Cluster) -> None:
    """A group commits its last record. Only a marker and an aborted transaction follow it."""
    topic = nodes.create(*PAIRS, settings={})
    producer = transactional(nodes)
    for partition in range(3):
        transact(topic.at(partition), producer, "committed", commits=True)
        transact(topic.at(partition), producer, "aborted", commits=False)
    commit(topic, "quiet", 1, 1, 1)
    until_age_is_zero(nodes, "quiet", 3)


def a_backfill_has_old_timestamps(nodes: Cluster) -> None:
    """A group that keeps up with records of yesterday is not a day behind."""
    topic = nodes.create(*PAIRS, settings={})
    commit(topic, "backfill", 0, 0, 0)
    until_age_is_zero(nodes, "backfill", 3)
    producer = nodes.producer()
    for partition in range(3):
        producer.produce(topic.name, "old", partition=partition, timestamp=int(time.time() * 1000) - A_DAY_MS)
    assert producer.flush(60) == 0

    def are_young() -> bool:
        ages = samples(nodes, "kafka_consumergroup_group_lag_seconds", 'group="backfill"')
        return len(ages) == 3 and all(0 < age < 600 for age in ages)

    until("the records count as young", are_young)
    commit(topic, "backfill", 1, 1, 1)


def unread_records_are_deleted(nodes: Cluster) -> None:
    """An operator deletes what a group has not read, so nothing waits for the group."""
    topic = nodes.create(*PAIRS, settings={})
    for partition in range(3):
        topic.at(partition).produce(0, 4).delete_records(4)
    commit(topic, "skipped", 1, 1, 1)
    until_age_is_zero(nodes, "skipped", 3)
    assert "may lack" not in undo(nodes)


def a_broker_misses_changes(nodes: Cluster) -> list[Topic]:
    """Broker 3 is away during purges, deletions, a changed policy and the beginning of a move."""
    purged = nodes.create(EVERYWHERE, settings=COMPACTED)
    put(purged, nodes.producer(), "key", "before the purge")
    emptied = nodes.create(EVERYWHERE, settings={}).produce(0, 4)
    trimmed = nodes.create(EVERYWHERE, settings={}).produce(0, 8)
    compacted_later = nodes.create(EVERYWHERE, settings={}).produce(0, 8)
    deleted = nodes.create(EVERYWHERE, settings={}).produce(0, 2)
    moved = nodes.create([1, 2], settings={}).produce(0, 2)

    nodes.servers[3].stop()
    purge(purged)
    emptied.alter({"retention.ms": 1})
    emptied.until_offset(EARLIEST, 4)
    emptied.alter({"retention.ms": -1})
    trimmed.delete_records(4)
    compacted_later.delete_records(4)
    compacted_later.alter(COMPACTED)
    delete(deleted)
    move = {"name": moved.name, "partitions": [{"partition_index": 0, "replicas": [1, 3]}]}
    nodes.ask("AlterPartitionReassignments", 0, {"topics": [move]})
    label = f'topic="{moved.name}"'
    until("the move has begun", lambda: 3 in samples(nodes, "kafka_cluster_partition_replicascount", label))
    assert not any(samples(nodes, "kafka_cluster_partition_underreplicated", label))

    start(nodes, 3)
    return [purged, emptied, trimmed, compacted_later]


def alerts(prometheus: Prometheus, expression: str) -> set[str]:
    return {one["metric"]["alertname"] for one in prometheus.query(expression)} - ABOUT_THE_MACHINE


@needs_prometheus
def test_an_ordinary_week_raises_no_alarm(nodes: Cluster, tmp_path: Path) -> None:
    prometheus = Prometheus(str(tmp_path), *nodes.metrics_ports.values())
    try:
        transactions_go_quiet(nodes)
        a_backfill_has_old_timestamps(nodes)
        unread_records_are_deleted(nodes)
        changed = a_broker_misses_changes(nodes)
        for broker in EVERYWHERE:
            nodes.servers[broker].stop()
            start(nodes, broker)

        for group in "quiet", "backfill", "skipped":
            until_age_is_zero(nodes, group, 3)
        until("the replicas are equal", lambda: all(compare(nodes, topic)[0] == 0 for topic in changed))
        until_all_is_well(nodes)

        # The rules wait for minutes, so an alert must not even have begun to count down.
        until("Prometheus sees all nodes", lambda: len(prometheus.query("up == 1")) == 3)
        until("no alert counts down", lambda: not alerts(prometheus, "ALERTS"))
        assert alerts(prometheus, "sum by (alertname) (count_over_time(ALERTS[1h]))") <= WHILE_A_NODE_IS_AWAY
    finally:
        prometheus.end()

    logs = "".join(nodes.log(node) for node in nodes.servers)
    assert re.findall(r".* ERROR .*", logs) == []
    assert set(re.findall(r'conditions: .* code="(.*?)"', logs)) <= ABOUT_THE_MACHINE


def test_a_marker_has_no_age_in_a_log_that_nobody_has_used_since_the_start(tmp_path: Path) -> None:
    with running(tmp_path, 1) as nodes:
        topic = nodes.create([1], settings={})
        transact(topic, transactional(nodes), "committed", commits=True)
        topic.until_offset(LATEST, 2)
        commit(topic, "nightly", 1)
        nodes.servers[1].stop()
        nodes.start()
        until_age_is_zero(nodes, "nightly", 1)
