"""The data that a cluster of three leaves for later releases: tiered, diskless and mirrored topics, and schemas.

As in `released_data`, nothing in it may expire. The nodes run in the cluster's folder, so that no path is stored.
"""

import json
import tarfile
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Self

from support.node import Node, Server, until
from support.nodes import Nodes, combined
from support.released_data import CENTURY_MS, INT_MAX, TOPIC, Client, records, send, settings_of
from support.released_offers import Offers, fields_in
from support.tiered_cluster import EAGER, EARLIEST_LOCAL, Brokers, Topic, replicated
from support.web import Web

ARCHIVE = "cluster.tar.xz"
NODES = (1, 2, 3)
PARTS = [*(f"{node}/data" for node in NODES), "store"]
SETTINGS: dict[str, Any] = {
    **EAGER,
    **replicated(len(NODES)),
    "default.replication.factor": len(NODES),
    "min.insync.replicas": 2,
    "log.retention.ms": -1,
    "offsets.retention.minutes": INT_MAX,
    "remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager",
    "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
    "rsm.config.storage.root": "store",
    "rsm.config.chunk.size": 256,
    "diskless.linger.ms": 5,
    "diskless.sweep.interval.ms": 200,
}
TIERED = "--config remote.storage.enable=true --config local.retention.bytes=1"
DISKLESS = "--config diskless.enable=true"
OPTIONS = {
    "tiered": TIERED,
    "diskless": DISKLESS,
    "diskless-tiered": f"{DISKLESS} {TIERED}",
    "validated": "--config confluent.value.schema.validation=true",
}
# The first is still mirrored, and the second has failed over.
MIRRORED = ["mirrored", "stopped"]
ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
NOTE = {"name": "note", "type": "string", "default": ""}
SCHEMAS: list[tuple[str, dict[str, Any]]] = [
    ("validated-value", {"schema": json.dumps(ORDER)}),
    ("validated-value", {"schema": json.dumps({**ORDER, "fields": [*ORDER["fields"], NOTE]})}),
    ("parts", {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message Part { int32 id = 1; }'}),
    (
        "machines",
        {
            "schemaType": "PROTOBUF",
            "schema": 'syntax = "proto3"; import "part.proto"; message Machine { Part part = 1; }',
            "references": [{"name": "part.proto", "subject": "parts", "version": 1}],
        },
    ),
    ("deleted", {"schemaType": "JSON", "schema": '{"type":"string"}'}),
]
PATHS = """/subjects /subjects/parts/versions /subjects/machines/versions/latest /subjects/parts/versions/1/referencedby
/schemas /schemas/types /schemas/ids/1 /schemas/ids/1/versions /schemas/ids/1/subjects /config /mode /contexts /topics
/topics/tiered /topics/tiered/partitions /topics/tiered/partitions/0/offsets /brokers /v3/clusters CLUSTER/brokers
CLUSTER/topics CLUSTER/topics/tiered CLUSTER/topics/tiered/configs CLUSTER/topics/tiered/partitions
CLUSTER/consumer-groups"""
REPORTS = ["cluster-mirrors --list", "cluster-mirrors --describe"]


class DataCluster(Client):
    """Three nodes on the directories below `folder`, which may have data already."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        (folder / "store").mkdir(parents=True, exist_ok=True)
        self.nodes = Nodes(folder, combined(len(NODES)), SETTINGS)
        self.brokers, self.address = Brokers(self.nodes.ports), self.nodes.servers[1].address
        self.registries = [Web(port) for port in self.nodes.open_http("schema.registry.listener").values()]
        for server in self.nodes.servers.values():
            server.cwd, server.settings["log.dirs"] = folder, server.data.relative_to(folder)
            server.configure()
            if not server.data.exists():
                server.format()

    def start(self) -> Self:
        try:
            self.nodes.start()
            for node in NODES:
                until(f"node {node} knows that all replicas are in sync", partial(self.is_in_sync, node))
        except AssertionError:
            self.close()
            raise
        return self

    def is_in_sync(self, node: int = 1) -> bool:
        assert all(server.is_running() for server in self.nodes.brokers), f"see the logs in {self.folder}"
        try:
            found = self.brokers.ask("Metadata", 9, {"topics": None}, node)
        except OSError:
            return False
        partitions = [partition for topic in found["topics"] for partition in topic["partitions"]]
        is_whole = all(len(one["isr_nodes"]) == len(one["replica_nodes"]) for one in partitions)
        return is_whole and len(found["brokers"]) == len(NODES)

    def stop(self) -> None:
        self.nodes.stop()

    def close(self) -> None:
        self.nodes.end()

    def port(self) -> int:
        return self.brokers.ports[1]


def unpack(release: Path, folder: Path) -> None:
    with tarfile.open(release / ARCHIVE) as packed:
        packed.extractall(folder, filter="data")


def write(folder: Path) -> None:
    """Fills the `PARTS` of `folder`."""
    with closing(DataCluster(folder).start()) as cluster:
        write_schemas(cluster.registries[0])
        for topic, options in OPTIONS.items():
            cluster.tool(f"topics --create --topic {topic} {options}")
        producer = cluster.producer()
        for topic in ("tiered", "diskless", "diskless-tiered"):
            for month in range(3):
                send(producer, topic, f"a={topic}-{month} b={topic}-{month}", month)
        for topic in ("tiered", "diskless-tiered"):
            for node in NODES:
                Topic(cluster.brokers, topic).until_offset(EARLIEST_LOCAL, 4, node)
        send(producer, "validated", "k=\0\0\0\0\1\2")
        write_mirrors(cluster)
        until("all replicas are in sync", cluster.is_in_sync)
        cluster.stop()


def await_answers(registry: Web) -> None:
    until("the registry answers", lambda: registry.call("GET", "/subjects").status == 200)


def write_schemas(registry: Web) -> None:
    await_answers(registry)
    for subject, schema in SCHEMAS:
        registry.ok("POST", f"/subjects/{subject}/versions", schema)
    registry.ok("DELETE", "/subjects/deleted")
    registry.ok("PUT", "/config/validated-value", {"compatibility": "FULL"})


class Source(Node, Client):
    """The source of the mirrors. It is not kept."""


def write_mirrors(cluster: DataCluster) -> None:
    source = Source(str(cluster.folder / "source"), "log.retention.ms=-1").start()
    try:
        for topic in MIRRORED:
            source.tool(f"topics --create --topic {topic} --config retention.ms={CENTURY_MS}")
            send(source.producer(codec="zstd"), topic, f"a={topic} b={topic}")
        link = cluster.folder / "east.properties"
        link.write_text(f"bootstrap.servers={source.address}\n")
        cluster.tool(f"cluster-mirrors --create --mirror east --mirror-config {link}")
        cluster.tool(f"cluster-mirrors --start --mirror east --topics {','.join(MIRRORED)}")
        for topic in MIRRORED:
            Topic(cluster.brokers, topic).until_offset(-1, 2)
        cluster.tool("cluster-mirrors --stop --no-fence --mirror east --topics stopped")
        send(cluster.producer(), "stopped", "k=behind-the-stop", month=1)
        # A later node must not find another program at the source's port. Nothing listens at this one.
        cluster.tool("cluster-mirrors --pause --mirror east --topics mirrored")
        link.write_text("bootstrap.servers=127.0.0.1:1\n")
        cluster.tool(f"cluster-mirrors --alter --mirror east --mirror-config {link}")
    finally:
        source.end()


def contents(cluster: DataCluster) -> Iterator[str]:
    topics = dict.fromkeys([*OPTIONS, *MIRRORED], 1)
    for name, topic in cluster.topics().items():
        replicas = [one["replica_nodes"] for one in sorted(topic["partitions"], key=lambda one: one["partition_index"])]
        if name in topics:
            yield f"topic {name} | {topic['topic_id'].hex()} | {replicas}"
            yield from settings_of(cluster, "topic", TOPIC, name)
    yield from records(cluster, topics, "read_committed")
    [link] = json.loads(cluster.tool("cluster-mirrors --describe --json"))["mirrors"]
    for one in link["topics"]:
        stops = [partition["stopped_at"] for partition in one["partitions"]]
        yield f"mirror {link['name']} | {one['topic']} | {one['phase']} | {stops}"
    for node, registry in zip(NODES, cluster.registries):
        await_answers(registry)
        live = registry.ok("GET", "/subjects")
        for one in registry.ok("GET", "/schemas?deleted=true"):
            facts = [one["id"], one["subject"] in live, json.dumps(one["schema"]), one.get("references", [])]
            yield f"schema on node {node} | {one['subject']} {one['version']} | " + " | ".join(map(str, facts))
        yield f"compatibility on node {node} | {registry.ok('GET', '/config/validated-value')['compatibilityLevel']}"


def offers(cluster: DataCluster) -> Offers:
    """The paths of the registry's listener and the reports about mirrors, with the upper fields of their JSON."""
    found: Offers = {}
    for path in PATHS.split():
        status, body = cluster.registries[0].call("GET", path.replace("CLUSTER", f"/v3/clusters/{Server.CLUSTER_ID}"))
        found[f"GET {path}"] = {str(status)} | fields_in(body, 2)
    for report in REPORTS:
        found[f"{report} --json"] = fields_in(json.loads(cluster.tool(report, "--json")), 4)
    return {subject: {fact for fact in facts if ".copier." not in fact} for subject, facts in found.items()}


def go_on(cluster: DataCluster) -> None:
    """Writes behind the old records and schemas, and reads all of them from other leaders."""
    new = {"schema": '"string"'}
    # A cluster with mirrors has a series of ids of its own.
    assert cluster.registries[1].ok("POST", "/subjects/added/versions", new)["id"] >= 100_000_000
    cluster.tool("cluster-mirrors --stop --now --no-fence --mirror east --topics mirrored")
    topics = dict.fromkeys(["tiered", "diskless", "diskless-tiered", *MIRRORED], 1)
    before = set(records(cluster, topics, "read_committed"))
    producer = cluster.producer()
    for name in topics:
        send(producer, name, "k=added", month=3)
        topic = Topic(cluster.brokers, name)
        state = topic.state()
        topic.move([*(node for node in state["replica_nodes"] if node != state["leader_id"]), state["leader_id"]])
    after = set(records(cluster, topics, "read_committed"))
    assert before < after and len(after - before) == len(topics)
