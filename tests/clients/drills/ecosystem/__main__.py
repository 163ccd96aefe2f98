"""Runs unmodified frameworks on three nodes, kills them and a broker, and compares every record."""

import argparse
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from drills.ecosystem import connect, debezium, flink, handover, secured_connect, streams
from drills.ecosystem.site import Site, running
from support.node import KAFKA, VLTAVA

PARTS: dict[str, Callable[[Site], int]] = {
    "streams": partial(streams.drill, protocol="classic"),
    "streams-groups": partial(streams.drill, protocol="streams"),
    "connect": connect.drill,
    "debezium": debezium.drill,
    "flink": flink.drill,
}
# These need captures or the audit log, which Kafka's nodes lack.
OWN_PARTS = {
    "transformations": handover.compare_transformations,
    "handover": handover.hand_over,
    "secured-connect": secured_connect.drill,
}

parser = argparse.ArgumentParser("ecosystem-drill", description=__doc__)
parser.add_argument("parts", nargs="*", metavar="PART", help=f"of {', '.join(PARTS | OWN_PARTS)} (default: all)")
parser.add_argument("--kafka", action="store_true", help="the control: the same with Kafka's nodes")
options = parser.parse_args()
parts = PARTS if options.kafka else PARTS | OWN_PARTS
if unknown := set(options.parts) - set(parts):
    parser.error(f"there is no part {min(unknown)}")
for name in options.parts or parts:
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as folder, running(Path(folder), 3, KAFKA if options.kafka else VLTAVA) as site:
        print(f"{name}: {parts[name](site)} records, each once, in {time.monotonic() - began:.0f} s", flush=True)
