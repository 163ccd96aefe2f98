"""A list of groups has those of all brokers."""

from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

from support.dev_test import Dev
from support.web import tool


def test_kafka_configs_describes_the_groups_of_all_brokers(tmp_path: Path) -> None:
    groups = [f"shop-{number}" for number in range(6)]
    with closing(Dev(tmp_path, "--nodes", "3")) as dev:
        dev.do("topic orders")
        for group in groups:
            with closing(Consumer(dev.client(group_id=group))) as consumer:
                consumer.commit(offsets=[TopicPartition("orders", 0, 0)], asynchronous=False)
        said = tool("configs", "-b", dev.first["bootstrap_servers"], "--describe", "--entity-type", "groups").stdout
        assert [group for group in groups if group in said] == groups
