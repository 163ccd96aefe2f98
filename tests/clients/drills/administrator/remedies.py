"""What the owner does when a report asks in words for a step before the repair."""

import contextlib
from collections.abc import Callable

from drills.administrator.catalog import Table, read_tables, relatives
from drills.administrator.reports import Reports, topic_of
from drills.administrator.session import Refused
from drills.administrator.world import World


def give_primary_key(world: World, table: Table) -> None:
    """The key of a partitioned table must have its first column, by which it is divided."""
    names = dict.fromkeys([table.columns[0].name, "code"])
    steps = [f"DROP CONSTRAINT {table.primary_key}"] if table.primary_key else []
    steps.append(f"ADD PRIMARY KEY ({'code' if table.is_ordinary else ', '.join(names)})")
    world.sql(f"ALTER TABLE {table} {', '.join(steps)}")


def log_whole_rows(world: World, table: Table) -> None:
    for name in sorted(relatives(read_tables(world.session), table.name)):
        world.sql(f"ALTER TABLE {name} REPLICA IDENTITY FULL")


def log_partitions(world: World, table: Table) -> None:
    for partition in read_tables(world.session).values():
        if partition.parent == table.name:
            world.sql(f"ALTER TABLE {partition} SET LOGGED")


def delete_topic(world: World, table: Table) -> None:
    world.brokers.tool("topics", "--delete", "--topic", topic_of(table.name))
    world.topics.forget(table.name)


# By the words of the report.
REMEDIES: dict[str, Callable[[World, Table], None]] = {
    "give it a primary key": give_primary_key,
    "REPLICA IDENTITY FULL first": log_whole_rows,
    "make that logged": log_partitions,
    "delete the topic": delete_topic,
}


def are_wanted(reports: Reports) -> bool:
    return any(words in doubt for words in REMEDIES for doubt in reports.differences)


def apply(world: World) -> bool:
    """Does what the reports ask for. Returns whether they ask for anything."""
    reports = world.reports()
    for name, table in read_tables(world.session).items():
        for words, remedy in REMEDIES.items():
            if any(words in doubt for doubt in reports.doubts(name)):
                with contextlib.suppress(Refused):
                    remedy(world, table)
    return are_wanted(reports)
