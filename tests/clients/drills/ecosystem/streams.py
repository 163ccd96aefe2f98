"""Kafka Streams counts words, joins and sums with `exactly_once_v2`. It is killed, and loses its local state."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from drills.ecosystem.site import PARTITIONS, Output, Site
from support.apache_kafka import RELEASE, Jvm
from support.tiered_cluster import BEGIN

JVM = Jvm(more=(f"org.apache.kafka:kafka-streams:{RELEASE}",))
WORDS = ["river", "bridge", "stone", "tower", "boat", "mill", "lock", "weir", "island", "bank", "tram"]
ROUNDS = 1500


def words(number: int) -> list[str]:
    return [WORDS[(number * 7 + at * at + number // 13) % len(WORDS)] for at in range(5)]


def inputs(numbers: range) -> Iterator[dict[str, Any]]:
    """A key returns after 20 s. The right side of every third pair is too late for the join's 5 s."""
    for number in numbers:
        record = {"key": str(number % 20), "value": str(number), "partition": number % PARTITIONS}
        yield record | {"topic": "lines", "value": " ".join(words(number))}
        yield record | {"topic": "left", "timestamp": BEGIN + 1000 * number}
        yield record | {"topic": "right", "timestamp": BEGIN + 1000 * number + number % 3 * 3000}


def expected() -> dict[tuple[str, str], list[str]]:
    outputs = defaultdict[tuple[str, str], list[str]](list)
    for number in range(ROUNDS):
        for counts in (outputs["counts", word] for word in words(number)):
            counts.append(str(len(counts) + 1))
        outputs["sums", str(number % 20)].append(str(sum(range(number, -1, -20))))
        if number % 3 < 2:
            outputs["pairs", str(number % 20)].append(f"{number}+{number}")
    return outputs


def drill(site: Site, protocol: str) -> int:
    site.make("lines", "left", "right", "counts", "sums", "pairs")
    output, wanted = Output(site, "counts", "sums", "pairs"), expected()
    total = sum(map(len, wanted.values()))
    site.send(inputs(range(ROUNDS // 2)))
    first = site.java(JVM, "StreamsApp", site.address, protocol, f"{site.directory}/first")
    output.read(total // 5, first)
    first.kill()
    second = site.java(JVM, "StreamsApp", site.address, protocol, f"{site.directory}/second")
    site.send(inputs(range(ROUNDS // 2, ROUNDS - 100)))
    output.read(total * 3 // 5, second)
    site.crash_broker()
    site.send(inputs(range(ROUNDS - 100, ROUNDS)))
    output.read(total, second)
    wrong = [key for key in wanted.keys() | output.found.keys() if output.found.get(key) != wanted.get(key)]
    assert not wrong, f"the records of these topics and keys differ: {wrong}"
    return total
