"""What a seed chooses before anything runs: the database, its publication, the capture's settings, and the acts."""

import re
from random import Random
from typing import NamedTuple

from drills.administrator.programs import VERSIONS

CAPTURE, PUBLICATION, SLOT = "shop", "vltava_shop", "vltava_shop"
USER, PASSWORD = "capture", "secret"
# No act touches this table. Its rows show whether the capture goes on.
PULSE = "public.pulse"
# A seed with few kinds of acts combines these more often, and a frequent finding hides fewer rare ones.
KINDS_OF_ACTS = 14


class Plan(NamedTuple):
    seed: int
    version: int
    brokers: int
    encoding: str
    # What the owner's publication is for: `all tables`, a `schema`, or a `list`. A `printed` one is made by our SQL.
    publication: str
    publishes_roots: bool
    # Whether the capture's user may read all tables, or only those that our SQL has asked for.
    reads_all: bool
    # The value of --tables. The narrower one leaves out partitions, and the tables that migrations work in.
    tables: str
    format: str
    has_iceberg: bool
    partitions: int
    repairs_by_itself: bool
    # Whether the capture goes on from the offset of a connector.
    has_taken_over: bool
    # The megabytes of log that the server has written in its earlier life.
    age: int
    acts: list[str]

    def chooses(self, table: str) -> bool:
        return re.fullmatch(self.tables, table) is not None


def choose(seed: int, version: int | None, brokers: int, acts: list[str]) -> Plan:
    dice = Random(seed)
    version = version or VERSIONS[seed % len(VERSIONS)]
    return Plan(
        seed=seed,
        version=version,
        brokers=brokers,
        encoding=dice.choice(["UTF8", "UTF8", "UTF8", "WIN1252", "SQL_ASCII"]),
        publication=dice.choice(["all tables", "all tables", "schema" if version >= 15 else "list", "list", "printed"]),
        publishes_roots=dice.random() < 0.6,
        reads_all=dice.random() < 0.8,
        tables=dice.choice(["public.*", "public.[a-z]+"]),
        format=dice.choice(["avro", "avro", "json"]),
        has_iceberg=dice.random() < 0.8,
        partitions=dice.choice([1, 1, 3]),
        repairs_by_itself=dice.random() < 0.4,
        has_taken_over=dice.random() < 0.3,
        age=dice.choice([0, 5, 30]),
        acts=sorted(dice.sample(acts, min(len(acts), KINDS_OF_ACTS))),
    )
