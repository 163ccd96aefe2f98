"""Masked fields with Apache Kafka's consumers and broker, and their cost. See scripts/drill masks."""

import argparse
import os
import struct
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

from drills.mirror_cluster import JAVA_TOOLS
from support import apache_kafka
from support.masked_site import SECRET, MaskedSite, person
from support.node import KAFKA, Configured, free_ports, until

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
COUNT, MEASURED, PASSES = 2_000, 500_000, 10


def consume(site: MaskedSite, user: str, tool: str, *options: str) -> bytes:
    """The output of one of Kafka's console consumers."""
    arguments = ["--bootstrap-server", site.user_address, "--topic", "people", *options]
    arguments += ["--command-config", str(site.file_of(user)), "--max-messages", str(COUNT * len(CODECS))]
    arguments += ["--formatter-property", "print.headers=true", "--timeout-ms", "60000"]
    command = apache_kafka.java(f"org.apache.kafka.tools.consumer.{tool}", *arguments, more=JAVA_TOOLS)
    return subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout


def check_consumers(site: MaskedSite) -> None:
    schema_id = site.masked("people")
    for codec in CODECS:
        producer = site.producer(transactional_id=codec, compression_type=codec, linger_ms=50, batch_num_messages=500)
        producer.init_transactions(60)
        for end in (producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            site.put("people", [person(schema_id, number) for number in range(COUNT)], producer)
            end(60)
    settings = "share.auto.offset.reset=earliest,share.isolation.level=read_committed"
    site.run("configs", "--alter", "--group", "queue", "--add-config", settings)
    committed = ("--from-beginning", "--isolation-level", "read_committed")
    assert consume(site, "ann", "ConsoleConsumer", *committed).count(SECRET.encode()) == COUNT * len(CODECS)
    for tool, options in (("ConsoleConsumer", committed), ("ConsoleShareConsumer", ("--group", "queue"))):
        output = consume(site, "bob", tool, *options)
        assert SECRET.encode() not in output
        assert output.count(b"vltava.masked:fields") == output.count(b"person ") == COUNT * len(CODECS)


def check_kafka_stays_out(site: MaskedSite) -> None:
    own = site.servers[1].settings
    settings = {key: own[key] for key in ("controller.quorum.voters", "controller.listener.names")}
    settings |= {"process.roles": "broker", "node.id": 2, "log.dirs": site.directory / "kafka"}
    settings |= {"listeners": f"PLAINTEXT://127.0.0.1:{free_ports(1)[0]}"}
    kafka = Configured(site.directory / "2", settings)
    kafka.format(program=KAFKA, cluster_id=site.cluster_id)
    try:
        kafka.start(program=KAFKA)
        until("Kafka is refused", lambda: "masks no fields" in site.log(1), 300)
    finally:
        kafka.end()


def read_all(site: MaskedSite, user: str, name: str) -> None:
    """Fetches a topic without looking at its records."""
    with closing(site.connect_as(user)) as connection:
        offset = 0
        while offset < MEASURED:
            partitions = [{"partition": 0, "fetch_offset": offset, "partition_max_bytes": 1 << 20}]
            answer = connection.ask("Fetch", 12, {"topics": [{"topic": name, "partitions": partitions}]})
            batches, at = answer["responses"][0]["partitions"][0]["records"], 0
            while at < len(batches):
                base, length, last = struct.unpack_from(">qi11xi", batches, at)
                offset, at = base + last + 1, at + 12 + length


def measure(site: MaskedSite) -> None:
    """Records of 250 bytes. The topic `open` has no tags."""
    for name, codec in (("open", "none"), ("none", "none"), ("lz4", "lz4"), ("zstd", "zstd")):
        schema_id = site.masked(name, settings={"masked.tags": ""} if name == "open" else {})
        values = [person(schema_id, number, SECRET, os.urandom(105).hex()) for number in range(5_000)]
        producer = site.producer(compression_type=codec, linger_ms=20, batch_num_messages=500)
        for _ in range(MEASURED // len(values)):
            site.put(name, values, producer, spacing_ms=0)
        for user in ("ann", "bob"):
            read_all(site, user, name)
            before = site.servers[1].cpu_seconds()
            for _ in range(PASSES):
                read_all(site, user, name)
            rate = PASSES * MEASURED / max(site.servers[1].cpu_seconds() - before, 0.01)
            right = "with" if user == "ann" else "without"
            print(f"{name:5} {right:7} the right: {rate / 1e6:6.2f} million records a second and core")


def main() -> None:
    parser = argparse.ArgumentParser(prog="masks-drill", description=__doc__)
    parser.add_argument("drill", choices=["kafka", "speed"])
    drill = parser.parse_args().drill
    with tempfile.TemporaryDirectory() as directory, MaskedSite(Path(directory, "site")) as site:
        site.grant()
        if drill == "speed":
            measure(site)
        else:
            check_consumers(site)
            check_kafka_stays_out(site)
            print("passed")


if __name__ == "__main__":
    main()
