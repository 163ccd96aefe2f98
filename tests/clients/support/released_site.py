"""A cluster of one node, on which a release writes an archive and a later program opens it."""

import tarfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.history import Operator
from support.node import Configured, until
from support.nodes import Nodes, combined
from support.released_data import INT_MAX
from support.tiered_cluster import LATEST, Brokers, Topic, replicated
from support.web import Web

# The node's directory, below the folder of its cluster.
DATA = "1/data"
# An archive is read for years, so nothing in it may expire.
SETTINGS = {
    **replicated(1),
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": 0,
    "log.retention.ms": -1,
    "offsets.retention.minutes": INT_MAX,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
}


class Site(Nodes, Brokers):
    """The node runs in `folder` and knows its directory by a relative path, so that it stores none of this machine."""

    def __init__(self, folder: Path, settings: Mapping[str, Any]) -> None:
        super().__init__(folder, combined(1), {**SETTINGS, "log.dirs": DATA, **settings})
        self.node, self.operator = self.servers[1], Operator(self.address)
        self.registry = Web(self.open_http("schema.registry.listener")[1])
        self.node.cwd = folder

    def topic(self, name: str) -> Topic:
        """The first partition of a topic, as soon as the node serves it."""
        topic = Topic(self, name)
        until(f"{name} is served", lambda: topic.offset(LATEST) >= 0)
        return topic

    def create_topic(self, name: str, settings: Mapping[str, Any]) -> Topic:
        options = " ".join(f"--config {key}={value}" for key, value in settings.items())
        self.operator.run(f"topics --create --topic {name} {options}")
        return self.topic(name)


@contextmanager
def running(folder: Path, settings: Mapping[str, Any], cluster_id: str = Configured.CLUSTER_ID) -> Iterator[Site]:
    """Runs the node on the data in `folder`, or on a new directory there, and stops it cleanly."""
    site = Site(folder, settings)
    site.node.configure()
    if not site.node.data.exists():
        site.node.format(cluster_id=cluster_id)
    try:
        yield site.start()
        site.stop()
    finally:
        site.end()


def unpack(archive: Path, folder: Path) -> None:
    with tarfile.open(archive) as packed:
        packed.extractall(folder, filter="data")
