"""Times the commands for a link with many topics: the start, switches, a graceful stop, the way back, a failover."""

import time
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from drills.mirror_cluster import TIMEOUT, Link, Region, Stage, output_of
from support.crash_txn import client

TOPICS_PER_REQUEST = 200
# The failover of so many topics must not take longer.
TARGET_TOPICS, TARGET_SECONDS = 1000, 10


def create(cluster: Region, names: list[str]) -> None:
    admin = AdminClient(client(cluster.address))
    for first in range(0, len(names), TOPICS_PER_REQUEST):
        topics = [NewTopic(name, 1, len(cluster.brokers)) for name in names[first : first + TOPICS_PER_REQUEST]]
        for created in admin.create_topics(topics).values():
            created.result(TIMEOUT)
    cluster.await_topic(names[-1], 1)


def write(cluster: Region, names: list[str]) -> None:
    """One record for each topic, from an idempotent producer: a stop must write a marker for it."""
    producer = Producer(client(cluster.address, **{"enable.idempotence": True}))
    failures: list[Any] = []
    for name in names:
        producer.produce(name, b"record", on_delivery=lambda error, _: failures.append(error) if error else None)
    assert producer.flush(2 * TIMEOUT) == 0 and not failures, f"the {cluster.name} refuses records: {failures[:3]}"


def timed(what: str, link: Link, *arguments: str) -> tuple[Any, float]:
    began = time.monotonic()
    answer = link.ask(*arguments)
    seconds = time.monotonic() - began
    print(f"{what}: {seconds:.1f} s")
    return answer, seconds


def mirror(what: str, link: Link, count: int, records: int) -> None:
    """Starts all topics, and waits until each has at least so many records."""
    answer, _ = timed(what, link, "--start", "--topics", "topic-.*")
    assert len(answer["started"]) == count, f"only {len(answer['started'])} topics have started"

    def is_caught_up() -> bool:
        found = [one for topic in link.ask("--describe")["mirrors"][0]["topics"] for one in topic["partitions"]]
        arrived = (one["lag"] == 0 and (one["destination_offset"] or 0) >= records for one in found)
        return sum(arrived) == count

    link.source.stage.until("all records have arrived", is_caught_up, 2 * TIMEOUT)


def switch(link: Link) -> None:
    began = time.monotonic()
    told = output_of(*link.command("--switch", "--execute", "--timeout", "600"), seconds=1200)
    print(f"switch to the {link.destination.name}: {time.monotonic() - began:.1f} s. {told.splitlines()[-1]}")


def scale(stage: Stage, count: int, nodes: int) -> None:
    roles = dict.fromkeys(range(1, nodes + 1), "broker,controller")
    more = {id_: {"default.replication.factor": nodes} for id_ in roles}
    east, west = (Region(stage, name, roles).format(more=more).start() for name in ("source", "destination"))
    names = [f"topic-{number}" for number in range(count)]
    create(east, names)
    write(east, names)
    print(f"{count} topics of one partition; each cluster has {nodes} node(s)")

    there = Link("east", east, west).configure("--create", {"bootstrap.servers": east.address})
    mirror("start", there, count, 1)
    back = Link("west", west, east).configure("--create", {"bootstrap.servers": west.address})
    switch(there)
    switch(back)
    stopped, _ = timed("graceful stop", there, "--stop")
    assert sum(topic["in_order"] for topic in stopped["topics"]) == count
    write(west, names)

    mirror("start of the way back", back, count, 2)
    for node in west.servers.values():
        node.end()
    stopped, seconds = timed("failover", back, "--stop", "--now")
    assert len(stopped["topics"]) == count
    write(east, names)
    assert count > TARGET_TOPICS or seconds <= TARGET_SECONDS, f"the failover takes more than {TARGET_SECONDS} s"
