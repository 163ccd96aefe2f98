"""Three brokers capture a PostgreSQL database over TLS, through faults. Topics and tables must equal the database."""

import argparse
import os
import shutil
import tempfile
from pathlib import Path

from drills.captures import measures
from drills.captures.steps import ROWS_MIN, Drill
from drills.mirror_cluster import stage_in
from support.postgres import Postgres

MEASURES = {"latency": measures.latency, "checks": measures.checks}

parser = argparse.ArgumentParser("scripts/drill captures", description=__doc__)
parser.add_argument("--measure", choices=MEASURES, help="instead of the drill, measure this on one node")
parser.add_argument("--rows", type=int, default=5_000_000, help="the rows of the large transaction (5000000)")
parser.add_argument("--postgres", type=Path, metavar="DIR", help="the folder of initdb (default: PATH, or Debian's)")
parser.add_argument("--keep", type=Path, metavar="DIR", help="an empty directory for the nodes, which stays")
given = parser.parse_args()
if given.rows < ROWS_MIN:
    parser.error(f"--rows must be at least {ROWS_MIN}, to leave room for the faults")
if given.keep and given.keep.exists() and any(given.keep.iterdir()):
    parser.error(f"{given.keep} is not empty")
if given.postgres:
    if not (given.postgres / "initdb").exists():
        parser.error(f"{given.postgres} has no initdb")
    os.environ["PATH"] = f"{given.postgres.resolve()}{os.pathsep}{os.environ['PATH']}"

# The directory stays if the drill fails: it has the logs of the nodes and of the databases.
directory = given.keep.resolve() if given.keep else Path(tempfile.mkdtemp(prefix="captures-"))
print(f"the nodes are in {directory}")
if given.measure:
    directory.mkdir(parents=True, exist_ok=True)
    with Postgres(directory / "postgres.log") as server:
        MEASURES[given.measure](directory, server)
else:
    with stage_in(directory) as stage:
        Drill(stage, given.rows).run()
if not given.keep:
    shutil.rmtree(directory)
