"""A Kafka-compatible broker for tests, which fails on request. With pytest, ask for the fixture `vltava`."""

from ._cluster import Cluster, Fault, Node, VltavaError

__all__ = ["Cluster", "Fault", "Node", "VltavaError"]
