"""The broker stores a record, but its answer is lost. The producer sends the record again."""

from confluent_kafka import Producer
from vltava import Cluster

from example_support import CAREFUL, read_all, send


class Shop:
    def __init__(self, servers: str) -> None:
        # Only an idempotent producer numbers its records, so that the broker knows a repeated one.
        self.producer = Producer({"bootstrap.servers": servers, "enable.idempotence": CAREFUL})

    def order(self, item: str) -> None:
        send(self.producer, "orders", item)


def test_a_lost_answer_makes_no_duplicate(vltava: Cluster) -> None:
    shop = Shop(vltava.bootstrap_servers)
    shop.order("tea")
    vltava.fail("Produce", lose=True, times=1)
    shop.order("coffee")
    assert read_all(vltava.bootstrap_servers, "orders") == ["tea", "coffee"], "an order was written twice"
