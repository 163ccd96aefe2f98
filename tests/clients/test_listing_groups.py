"""A list of groups has those of all brokers, or says that it may lack some."""

from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

from support.dev_test import Dev
from support.node import overrides, until
from support.web import tool

SINGLE = ["offsets.topic.replication.factor=1", "offsets.topic.num.partitions=3"]


def test_kafka_configs_describes_the_groups_of_all_brokers(tmp_path: Path) -> None:
    groups = [f"shop-{number}" for number in range(6)]
    with closing(Dev(tmp_path, "--nodes", "3", *overrides(*SINGLE))) as dev:
        dev.do("topic orders")
        for group in groups:
            with closing(Consumer(dev.client(group_id=group))) as consumer:
                consumer.commit(offsets=[TopicPartition("orders", 0, 0)], asynchronous=False)
        said = tool("configs", "-b", dev.first["bootstrap_servers"], "--describe", "--entity-type", "groups").stdout
        assert [group for group in groups if group in said] == groups

        def warns() -> bool:
            listed = tool("consumer-groups", "-b", dev.first["bootstrap_servers"], "--list")
            return listed.returncode == 1 and "Groups may be missing" in listed.stderr

        assert not warns()
        dev.do("kill 3")
        until("the list says what it lacks", warns)
        for line in "tenants", "log-dirs --describe":
            assert "3 is left out: it is down" in tool(*line.split(), "-b", dev.first["bootstrap_servers"]).stderr
