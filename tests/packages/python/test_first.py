from confluent_kafka import Consumer, Producer
from vltava import Cluster


def test_an_order_arrives(vltava: Cluster) -> None:
    servers = {"bootstrap.servers": vltava.bootstrap_servers}
    with Producer(servers) as producer:
        producer.produce("orders", b"tea")
    with Consumer({**servers, "group.id": "shop", "auto.offset.reset": "earliest"}) as consumer:
        consumer.subscribe(["orders"])
        assert consumer.poll(30).value() == b"tea"
