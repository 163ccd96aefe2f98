"""The loads that guide the compiler. Their sizes and rates differ from those of the measures, on purpose."""

import os
import struct
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any

from comparison.nodes import Sample
from support.lake import Readers
from support.masked_site import SECRET, MaskedSite, person
from support.node import binary
from support.nodes import combined
from support.random_schemas import Avro, Json, Protobuf
from support.topic_kinds import done
from support.web import tool


def records(nodes: Sample, **common: object) -> None:
    """Small and large batches, few and many partitions, each codec, and transactions."""
    loads: list[dict[str, Any]] = [
        {"t": "few", "p": 10, "n": 40_000, "rate": 2_500, "size": 300, "producers": 8, "linger": "3ms"},
        {"t": "many", "p": 700, "n": 20_000, "rate": 2_500, "size": 700, "producers": 5, "linger": 0},
        {"t": "large", "p": 5, "n": 100_000, "rate": 0, "size": 2_000, "producers": 2},
        *({"t": it, "p": 2, "n": 50_000, "rate": 0, "size": 400, "codec": it} for it in ("gzip", "lz4", "zstd")),
    ]
    for load in loads:
        nodes.load("flood", readers=2, **load, **common)
    nodes.load("drain", t="large", n=100_000, **common)
    nodes.load("transact", t="whole", n=1_000, p=4, size=200, **common)
    for protocol in ("classic", "consumer"):
        nodes.load("group", t=protocol, n=30, p=60, protocol=protocol, hold="5s", **common)


def queues(nodes: Sample) -> None:
    def run(line: str) -> None:
        done(tool(*line.split(), "--bootstrap-server", nodes.cluster.address))

    nodes.load("flood", t="jobs", p=4, rf=3, n=1_000_000, rate=0, size=150)
    run("configs --alter --group workers --add-config share.auto.offset.reset=earliest")
    run("share-consumer-perf-test --topic jobs --group workers --num-records 1000000 --timeout 60000")
    run("consumer-perf-test --topic jobs --group readers --num-records 1000000 --timeout 60000")


def masks(site: MaskedSite) -> None:
    site.grant()
    for codec in ("none", "lz4", "zstd"):
        schema_id = site.masked(codec)
        values = [person(schema_id, number, SECRET, os.urandom(60).hex()) for number in range(100_000)]
        site.put(codec, values, site.producer(compression_type=codec, linger_ms=10), spacing_ms=0)
        for user in ("ann", "bob", "bob"):
            site.run_as(user, "consumer-perf-test", "--topic", codec, "--num-records", str(len(values)))


def tables(site: MaskedSite) -> None:
    for schemas in (Avro(100), Protobuf(100), Json(100)):
        name = schemas.name.lower()
        site.run("topics", "--create", "--topic", name, "--config", "iceberg.mode=schema")
        prefix = struct.pack(">bi", 0, site.add_schema(f"{name}-value", schemas.text(), schemas.name))
        values = [prefix + schemas.record()[0] for _ in range(1_000)] * 50
        site.put(name, values, site.producer(linger_ms=10, batch_num_messages=300), spacing_ms=0)
        Readers(f"{site.web.url}/iceberg", user="admin").until_table(name, len(values))


def main() -> None:
    with tempfile.TemporaryDirectory() as top:
        for is_secured in (False, True):
            with closing(Sample(binary(), Path(top, f"secured-{is_secured}"), {}, 0)) as nodes:
                common = {"rf": 3} | (nodes.secure() if is_secured else {})
                nodes.format(combined(3), is_synced=is_secured)
                nodes.start()
                nodes.load("ready", t="ready", **common)
                records(nodes, **common)
                if not is_secured:
                    queues(nodes)
                # Only a process that ends by itself writes its profile.
                nodes.cluster.stop()
        with MaskedSite(Path(top, "masks"), iceberg_location=Path(top, "lake"), iceberg_commit_interval_ms=500) as site:
            masks(site)
            tables(site)
            site.stop()


main()
