"""Measures what one change of the metadata costs the nodes of a cluster."""

import statistics
import time
from collections import defaultdict

from drills.crowd_requests import acl, has_errors
from support.acl_requests import partitions
from support.messages import Connection, Fields
from support.node import until
from support.nodes import Nodes

ROUNDS = 15
# The time in which all nodes apply a change.
SETTLE_SECONDS = 0.05


def changes(name: str) -> list[tuple[str, str, int, Fields]]:
    """The life of one topic: the kind of each change, and its request."""

    def move(*replicas: int) -> tuple[str, int, Fields]:
        topics = partitions("name", [name], "partitions", {"partition_index": 0, "replicas": list(replicas)})
        return "AlterPartitionReassignments", 0, {"topics": topics}

    new = {"name": name, "num_partitions": -1, "replication_factor": -1, "assignments": [{"broker_ids": [1, 2, 3]}]}
    setting = {"resource_type": 2, "resource_name": name, "configs": [{"name": "retention.ms", "value": "-1"}]}
    return [
        ("a new topic", "CreateTopics", 7, {"topics": [new]}),
        ("a setting", "IncrementalAlterConfigs", 1, {"resources": [setting]}),
        ("an ACL", "CreateAcls", 3, {"creations": [acl(name, "guest")]}),
        ("an order of replicas", *move(2, 1, 3)),
        ("a leader", "ElectLeaders", 2, {"topic_partitions": [{"topic": name, "partitions": [0]}]}),
        ("an in-sync set", *move(2, 1)),
        ("a deleted topic", "DeleteTopics", 5, {"topic_names": [name], "timeout_ms": 60_000}),
    ]


def cpu_ms(nodes: Nodes) -> float:
    """The CPU time of an average node, by the clock that Linux has for each process."""
    return statistics.mean(time.clock_gettime(~server.process.pid << 3 | 2) for server in nodes.brokers) * 1e3


def is_at_rest(nodes: Nodes) -> bool:
    before = cpu_ms(nodes)
    time.sleep(2)
    return cpu_ms(nodes) - before < 80


def costs_ms(nodes: Nodes) -> dict[str, float]:
    """The CPU time of an average node for each kind of change. Medians leave out the snapshots of the metadata."""
    # The brokers make the directories of new topics in the background.
    until("the nodes are at rest", lambda: is_at_rest(nodes), 600)
    admin, costs = Connection(nodes.ports[1]), defaultdict(list)
    for number in range(ROUNDS):
        for kind, api, version, fields in changes(f"changing-{number}"):
            before = cpu_ms(nodes)
            response = admin.ask(api, version, fields)
            assert not has_errors(response), response
            time.sleep(SETTLE_SECONDS)
            costs[kind].append(cpu_ms(nodes) - before)
    return {kind: statistics.median(samples) for kind, samples in costs.items()}
