"""Three regions feed tiered topics and tables in MinIO, while the hub's leaders are killed."""

import json
import os
from typing import Any

import yaml
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import SerializationContext

from drills.mirror_cluster import Region, Stage, output_of
from drills.platforms import SAMPLES, encoded, perform
from drills.tables import start_minio
from support.crash_txn import client
from support.lake import Readers
from support.node import KAFKA, VLTAVA, binary, until
from support.nodes import combined
from support.s3_server import S3Server
from support.tiered_cluster import EAGER, replicated
from support.web import Web

PARTITIONS = 3


class Shop(Region):
    """A region whose `orders` have the schema id 1, with the fields in an order of its own."""

    def __init__(self, stage: Stage, name: str, program: str, fields: str) -> None:
        super().__init__(stage, name)
        self.cluster_id = output_of(binary(), "storage", "random-uuid").strip()
        self.schema = {
            "type": "record",
            "name": "Order",
            "fields": [{"name": it, "type": "long"} for it in fields.split()],
        }
        web, version = Web(self.open_http("schema.registry.listener")[1]), {"schema": json.dumps(self.schema)}
        self.format(program).start(program).create("orders", PARTITIONS)
        if program == KAFKA:
            # The record that Confluent's registry writes.
            self.create("_schemas", 1)
            key, plain = {"subject": "orders-value", "version": 1}, Producer(client(self.address))
            plain.produce(
                "_schemas", json.dumps(key | version | {"id": 1}), json.dumps(key | {"keytype": "SCHEMA", "magic": 1})
            )
            assert plain.flush(60) == 0
        else:
            assert web.ok("POST", "/subjects/orders-value/versions", version)["id"] == 1
        self.producer, self.orders = Producer(client(self.address, **{"transactional.id": "shop"})), list[Any]()
        self.producer.init_transactions(60)

    def write(self) -> None:
        for commits in True, False, True:
            first = len(self.orders)
            orders = [{"number": number, "cents": -number * commits} for number in range(first, first + 300)]
            self.producer.begin_transaction()
            for order in orders:
                self.producer.produce("orders", encoded(1, self.schema, order), partition=order["number"] % PARTITIONS)
            self.producer.flush(60)
            (self.producer.commit_transaction if commits else self.producer.abort_transaction)(60)
            self.orders += orders * commits

    def link(self) -> Any:
        link = yaml.safe_load((SAMPLES / "hub.yaml").read_text())["links"]["eu"]
        link["config"] |= {"bootstrap.servers": self.link_address, "mirror.topic.prefix": f"{self.name}."}
        link["config"] |= {"mirror.topic.config.segment.ms": 1000, "mirror.topic.config.local.retention.ms": 1000}
        return link


def check(hub: Region, registry: str, lake: Readers, shop: Shop) -> None:
    topic, table, count = f"{shop.name}.orders", f"{shop.name}_orders", len(shop.orders)
    lake.until_rows(table, count)
    assert lake.sql(f"SELECT number, cents FROM lake.kafka.{table} ORDER BY 1") == shop.orders
    until("the oldest records are only in MinIO", lambda: not any(hub.directory.glob(f"*/data/{topic}-*/{0:020}.log")))
    consumer = Consumer(client(hub.address, **{"group.id": "reader", "isolation.level": "read_committed"}))
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    decode: Any = AvroDeserializer(SchemaRegistryClient({"url": registry}))
    read = [decode(one.value(), SerializationContext(topic, "value")) for one in consumer.consume(count, 120)]
    consumer.close()
    assert sorted(read, key=lambda order: order["number"]) == shop.orders
    print(f"{topic}: the table and the tiered topic have each of {count} committed orders once", flush=True)


def drill(stage: Stage) -> None:
    os.environ.update(s3 := start_minio(stage.directory, stage.stack))
    regions = [("eu", VLTAVA, "number cents"), ("us", VLTAVA, "cents number"), ("asia", KAFKA, "cents number")]
    shops, hub = [Shop(stage, *region) for region in regions], Region(stage, "hub", combined(3))
    settings = (
        {key: value for key, value in EAGER.items() if "listener" not in key} | replicated(3) | S3Server().properties()
    )
    settings |= {
        "rsm.config.storage.s3.endpoint.url": s3["AWS_ENDPOINT_URL"],
        "rsm.config.storage.s3.bucket.name": "bucket",
    }
    settings |= {
        "iceberg.location": "s3://bucket/lake",
        "iceberg.commit.interval.ms": 1000,
        "default.replication.factor": 3,
    }
    registry = Web(hub.open_http("schema.registry.listener")[1]).url
    hub.format(more=dict.fromkeys(hub.servers, settings)).start()
    (file := stage.directory / "hub.yaml").write_text(
        yaml.safe_dump({"links": {shop.name: shop.link() for shop in shops}})
    )
    output_of(binary(), "apply", "-b", hub.address, str(file))
    lagging = [binary(), "topics", "-b", hub.address, "--describe", "--under-replicated-partitions"]
    for node in hub.brokers * 3:
        output_of(binary(), "leader-election", "-b", hub.address, "--election-type=preferred", "--all-topic-partitions")
        for step in node.kill, hub.start:
            for shop in shops * 2:
                shop.write()
            step()
        until("all replicas are in sync", lambda: not output_of(*lagging).strip(), 120)
        print(f"broker {node.id} was killed, and is back", flush=True)
    for shop in shops:
        check(hub, registry, Readers(f"{registry}/iceberg", s3), shop)


if __name__ == "__main__":
    perform(drill)
