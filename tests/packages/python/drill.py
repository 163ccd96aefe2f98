"""The Python side of scripts/packages-drill."""

import time

import pytest
from confluent_kafka import Producer
from vltava import Cluster

from example_support import send


# The drill runs eight processes of these.
@pytest.mark.parametrize("_number", range(25))
def test_many(vltava: Cluster, _number: int) -> None:
    # A second test on the same broker could not create the topic.
    vltava.create_topic("mine")
    producer = Producer({"bootstrap.servers": vltava.bootstrap_servers})
    send(producer, "mine", "tea")
    assert producer.list_topics().cluster_id == vltava.cluster_id


@pytest.mark.parametrize("nodes", [1] * 21 + [3] * 21)
def test_timing(nodes: int) -> None:
    began = time.monotonic()
    with Cluster(nodes) as cluster:
        cluster.create_topic("orders")
        send(Producer({"bootstrap.servers": cluster.bootstrap_servers, "linger.ms": 0}), "orders", "tea")
        print(f"nodes={nodes} ms={(time.monotonic() - began) * 1000:.0f}")
