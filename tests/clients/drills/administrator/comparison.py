"""Compares each table of the database with its topic and its Iceberg table. It asks the product for nothing else."""

import functools
from collections import Counter
from typing import Any, NamedTuple

import duckdb

from drills.administrator.catalog import Column, Published, Table, read_publication, read_tables, relatives
from drills.administrator.plan import PULSE
from drills.administrator.reports import Reports
from drills.administrator.session import Refused
from drills.administrator.topics import Row
from drills.administrator.world import World
from support.lake import extensions


class Difference(NamedTuple):
    table: str
    text: str
    # Only the Iceberg table differs.
    is_in_iceberg: bool = False
    # The publication lacks the table, or the database does. No repair can make such a copy equal.
    is_unpublished: bool = False

    def __str__(self) -> str:
        return f"{self.table}: {self.text}"


@functools.cache
def engine() -> Any:
    connection = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": 1})
    for file in extensions():
        connection.load_extension(file)
    connection.sql("SET enable_external_file_cache = false")
    return connection


def iceberg_rows(folder: str | None) -> list[Row]:
    if folder is None:
        return []
    return list(engine().sql(f"SELECT * EXCLUDE (_kafka) FROM iceberg_scan('{folder}')").to_arrow_table().to_pylist())


def normal(column: Column, value: Any) -> object:
    try:
        found = None if value is None else column.family.normal(value)
        # Rows are counted by their hashes, and a list has none: an array of arrays ends here too.
        hash(found)
    except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError):
        return f"of another type: {value!r:.50}"
    return found


def contrast(columns: list[Column], wanted: list[Row], found: list[Row]) -> str | None:
    """Says how the rows of a copy differ from those of the database, if they do."""

    def counted(rows: list[Row]) -> Counter[tuple[object, ...]]:
        return Counter(tuple(normal(column, row.get(column.name)) for column in columns) for row in rows)

    theirs, ours = counted(wanted), counted(found)
    if theirs == ours:
        return None
    missing, extra = sorted((theirs - ours).elements(), key=str), sorted((ours - theirs).elements(), key=str)
    summary = f"lacks {len(missing)} of {len(wanted)} rows, and has {len(extra)} others"
    if missing and extra:
        nearest = max(extra, key=lambda row: sum(a == b for a, b in zip(row, missing[0])))
        cells = [f"{column.name} is {b!r}, not {a!r}" for column, a, b in zip(columns, missing[0], nearest) if a != b]
        return f"{summary}; in the row {missing[0][0]}, {'; '.join(cells[:3])}"
    return f"{summary}, such as the row {(missing or extra)[0][0]}"


def compared_columns(world: World, reports: Reports, table: Table, published: Published) -> list[Column]:
    """Those that the publication has, without the ones that the capture names."""
    rows = world.topics.of_table[table.name].rows()

    def is_compared(column: Column) -> bool:
        if published.columns is not None and column.name not in published.columns:
            return False
        # A capture may leave generated columns out, but not have them in only some rows.
        if column.is_generated and not any(row.get(column.name) is not None for row in rows):
            return False
        return not reports.about(f"{table}.{column.name}")

    return [column for column in table.columns if is_compared(column)]


def compare(world: World, reports: Reports, table: Table, published: Published) -> Difference | None:
    topic = world.topics.of_table[table.name]
    if not (table.has_strict_key or topic.has_keys):
        # Records without keys are a history, and no copy.
        return None

    columns = compared_columns(world, reports, table, published)
    readings = ", ".join(f"{column.family.reading.format(c=column.name)} AS {column.name}" for column in columns)
    source = table.name if table.is_partitioned else f"ONLY {table}"
    try:
        wanted = world.session.rows(f"SELECT {readings} FROM {source} WHERE {published.filter or 'true'}")
    except Refused as error:
        return Difference(table.name, f"no copy can have its values: {error}")

    if text := contrast(columns, wanted, topic.rows()):
        return Difference(table.name, f"the topic {text}")
    if not world.plan.has_iceberg:
        return None
    try:
        text = contrast(columns, wanted, iceberg_rows(reports.iceberg_folder(table.name)))
    except (duckdb.Error, OverflowError, ValueError) as error:
        text = f"cannot be read: {error}"
    return Difference(table.name, f"the Iceberg table {text}", is_in_iceberg=True) if text else None


def differences(world: World, reports: Reports) -> list[Difference]:
    """All copies that are wrong now. The application must have paused."""
    world.topics.read_on()
    tables, publication = read_tables(world.session), read_publication(world.session)
    copied = {name for name in publication if world.plan.chooses(name) and name in tables}
    world.given_up -= copied
    found = [compare(world, reports, tables[name], publication[name]) for name in sorted(copied - {PULSE})]

    for name, topic in world.topics.of_table.items():
        if name not in copied | world.given_up and topic.rows():
            text = f"its topic has {len(topic.rows())} rows, but the table is gone or no longer published"
            found.append(Difference(name, text, is_unpublished=True))
    for name, table in tables.items():
        is_wanted = world.plan.chooses(name) and table.is_logged and table.has_strict_key and not table.parent
        if is_wanted and name not in world.given_up and not relatives(tables, name) & copied:
            found.append(Difference(name, "it is chosen, but not captured", is_unpublished=True))
    return [difference for difference in found if difference]
