"""Flink copies a topic exactly once. Its job fails between two checkpoints, and then a broker is killed."""

from drills.ecosystem.site import PARTITIONS, Output, Site
from support.apache_kafka import Jvm

ARTIFACTS = "clients:2.2.1", "connector-base:2.2.1", "connector-kafka:5.0.0-2.2"
# The connector depends on the inner fields of the client that it comes with.
JVM = Jvm(release="", more=tuple(f"org.apache.flink:flink-{one}" for one in ARTIFACTS))
VALUES = [f"{number:05}" for number in range(3000)]


def drill(site: Site) -> int:
    def send(values: list[str]) -> None:
        site.send({"topic": "in", "value": value, "partition": int(value) % PARTITIONS} for value in values)

    site.make("in", "out")
    output, trigger = Output(site, "out"), site.directory / "fail"
    trigger.touch()
    job = site.java(JVM, "FlinkJob", site.address, VALUES[1500], str(trigger))
    send(VALUES[:1000])
    output.read(1000, job)
    send(VALUES[1000:2900])
    output.read(2000, job)
    site.crash_broker()
    send(VALUES[2900:])
    output.read(len(VALUES), job)
    assert not trigger.exists(), "the job has not failed"
    assert output.values() == VALUES, "the copy does not have each record once"
    return output.count
