"""A cluster of three nodes on which every page of the console has something to show."""

import json
from pathlib import Path
from typing import Self

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.dead_letters import write_letter
from support.node import until
from support.nodes import Nodes, combined
from support.tiered_cluster import Brokers, Topic
from support.web import Web, tool

# A name that is wider than a phone, and has no place to break.
LONG_NAME = "warehouse_" + "inventory" * 12
TOPICS = {"shop.orders": 6, "shop.payments": 3, "shop.customers": 3, "ads.clicks": 1, "jobs": 1, LONG_NAME: 1}
FIELDS = [{"name": "id", "type": "int"}, {"name": "item", "type": "string"}, {"name": "city", "type": "string"}]
ORDER = json.dumps({"type": "record", "name": "Order", "fields": FIELDS})
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "console.cluster.name": "shop-prod",
    "default.replication.factor": 3,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 1,
    "group.initial.rebalance.delay.ms": 0,
    "undo.window.ms": 21_600_000,
}


class Shop(Nodes):
    """Has two tenants, a group that is behind, a schema, a user, a quota and dead letters."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, combined(3), SETTINGS)
        self.console = f"http://127.0.0.1:{self.open_http('console.listener')[1]}"
        self.registry = Web(self.open_http("schema.registry.listener")[1])

    def run(self, command: str, *more: str) -> str:
        """Runs a command of the program against this cluster, and returns its output."""
        name, *words = command.split()
        done = tool(name, "--bootstrap-server", self.address, *words, *more)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def verdict(self) -> str:
        """The verdict of `vltava cluster status`."""
        return str(json.loads(tool("cluster", "status", "-b", self.address, "--json").stdout)["state"])

    def until_known(self, *topics: str) -> None:
        """Waits until each broker has the new topics in its metadata: a tool or the registry may ask any of them."""
        views = [Topic(Brokers({broker: port}), topic) for broker, port in self.ports.items() for topic in topics]
        until(f"all brokers know {topics}", lambda: all(view.state() for view in views))

    def fill(self) -> Self:
        client = {"bootstrap.servers": self.address}
        admin = AdminClient(client)
        until("all brokers serve", lambda: len(admin.list_topics(timeout=60).brokers) == 3)
        topics = [NewTopic(name, partitions) for name, partitions in TOPICS.items()]
        topics.append(NewTopic("dlq.jobs", 1, config={"errors.deadletterqueue.group.enable": "true"}))
        for created in admin.create_topics(topics).values():
            created.result(60)
        self.until_known(*TOPICS, "dlq.jobs")

        limits = f"quota.disk.shop.={10 << 30},quota.partitions.shop.=50,quota.disk.ads.={1 << 30}"
        self.run(f"configs --alter --entity-type brokers --entity-default --add-config {limits}")
        self.run("configs --alter --user shop --add-config producer_byte_rate=10485760,controller_mutation_rate=10")
        self.run("configs --alter --user shop --add-config SCRAM-SHA-256=[password=secret]")
        self.run(
            "acls --add --allow-principal User:shop --operation All --resource-pattern-type prefixed --topic shop."
        )

        orders = [{"value": {"id": number, "item": "tea", "city": "Prague"}} for number in range(60)]
        self.registry.ok("POST", "/topics/shop.orders", {"value_schema": ORDER, "records": orders}, "avro")
        self.producer = Producer(client)
        for number in range(30):
            self.producer.produce("ads.clicks", "x" * 1000)
            self.producer.produce("jobs", json.dumps({"invoice": number, "send": "fax" if number % 10 else "mail"}))
        assert self.producer.flush(60) == 0
        for number in range(30):
            write_letter(self.producer, "dlq.jobs", f"jobs-0@{number}")
        assert self.producer.flush(60) == 0

        consumer = Consumer(client | {"group.id": "billing"})
        consumer.commit(offsets=[TopicPartition("shop.orders", index, 0) for index in range(6)], asynchronous=False)
        consumer.close()
        return self

    def start_slow_move(self, topic: str) -> Path:
        """Creates `topic` on broker 1, and starts a throttled move to broker 2. Returns the file with the plan."""
        self.run(f"topics --create --topic {topic} --replica-assignment 1")
        self.until_known(topic)
        for _ in range(200):
            self.producer.produce(topic, "x" * 100_000)
        assert self.producer.flush(60) == 0

        plan = self.directory / f"{topic}.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [2]}]}))
        self.run(f"reassign-partitions --execute --additional --throttle 100000 --reassignment-json-file {plan}")
        return plan
