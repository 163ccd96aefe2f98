"""The tables as the database has them now. The test remembers no schema, so no migration can mislead it."""

from typing import Any, NamedTuple

from drills.administrator.plan import PUBLICATION
from drills.administrator.session import Session
from drills.administrator.values import FAMILIES, Family

# The capture never chooses the tables of `archive`. This query takes no lock on any table.
TABLES = """
SELECT format('%s.%s', n.nspname, c.relname) AS name, c.relkind = 'p' AS is_partitioned,
       (SELECT format('%s.%s', p.relnamespace::regnamespace, p.relname) FROM pg_inherits JOIN pg_class p
        ON p.oid = inhparent WHERE inhrelid = c.oid AND c.relispartition) AS parent,
       c.relpersistence = 'p' AS is_logged,
       (SELECT conname FROM pg_constraint WHERE conrelid = c.oid AND contype = 'p') AS primary_key,
       EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate) AS has_strict_key,
       (SELECT jsonb_agg(jsonb_build_object(
            'name', attname, 'type', format_type(atttypid, atttypmod),
            'base', CASE typtype WHEN 'e' THEN 'enum' WHEN 'd' THEN typbasetype::regtype::text
                    ELSE atttypid::regtype::text END,
            'is_required', attnotnull, 'is_generated', attgenerated <> '',
            'is_in_key', attnum IN (SELECT unnest(indkey) FROM pg_index WHERE indrelid = c.oid AND indisprimary),
            'is_unique', attnum IN (SELECT unnest(indkey) FROM pg_index WHERE indrelid = c.oid AND indisunique)
        ) ORDER BY attnum) FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) AS columns
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p') AND n.nspname IN ('public', 'archive') ORDER BY 1"""
# PostgreSQL 14 has neither lists of columns nor filters.
PUBLISHED = f"""
SELECT format('%s.%s', schemaname, tablename) AS name,
       to_jsonb(p) -> 'attnames' AS columns, to_jsonb(p) ->> 'rowfilter' AS filter
FROM pg_publication_tables p WHERE pubname = '{PUBLICATION}'"""


class Column(NamedTuple):
    name: str
    type: str
    base: str
    is_required: bool
    is_generated: bool
    is_in_key: bool
    is_unique: bool

    @property
    def family(self) -> Family:
        return FAMILIES[self.base]

    @property
    def is_plain(self) -> bool:
        """Whether it takes any value of its type, and is no part of a key."""
        return not (self.is_generated or self.is_unique or self.name == "code")

    def value(self, number: object) -> str:
        """SQL for an ordinary value, which is made of the SQL for a number."""
        return f"({self.family.ordinary.format(n=f'({number})', type=self.type)})::{self.type}"


class Table(NamedTuple):
    name: str
    is_partitioned: bool
    parent: str | None
    is_logged: bool
    primary_key: str | None
    has_strict_key: bool
    columns: list[Column]

    def __str__(self) -> str:
        return self.name

    @property
    def short_name(self) -> str:
        return self.name.partition(".")[2]

    @property
    def is_ordinary(self) -> bool:
        return not (self.is_partitioned or self.parent)

    @property
    def written(self) -> list[Column]:
        return [column for column in self.columns if not column.is_generated]

    def insertion(self, first: int, count: int) -> str:
        """The statement that inserts the rows with so many numbers. Each optional column is null in some."""
        names = ", ".join(column.name for column in self.written)
        values = [
            column.value("n") if column.is_required else f"CASE WHEN (n + {place}) % 5 > 0 THEN {column.value('n')} END"
            for place, column in enumerate(self.written)
        ]
        numbers = f"generate_series({first}, {first + count - 1}) n"
        return f"INSERT INTO {self} ({names}) SELECT {', '.join(values)} FROM {numbers}"

    def some_rows(self, count: int = 1) -> str:
        """A condition that is true of so many rows."""
        return f"(tableoid, ctid) IN (SELECT tableoid, ctid FROM {self} ORDER BY random() LIMIT {count})"


class Published(NamedTuple):
    """What the publication has of a table."""

    name: str
    columns: list[str] | None
    filter: str | None


def read_tables(session: Session) -> dict[str, Table]:
    def table_of(row: dict[str, Any]) -> Table:
        columns = [Column(**column) for column in row.pop("columns")]
        return Table(**row, columns=columns)

    return {row["name"]: table_of(row) for row in session.rows(TABLES)}


def read_publication(session: Session) -> dict[str, Published]:
    return {row["name"]: Published(**row) for row in session.rows(PUBLISHED)}


def relatives(tables: dict[str, Table], name: str) -> set[str]:
    """A table with its partitions, or a partition with its table and the other partitions."""
    root = tables[name].parent or name
    return {root} | {table.name for table in tables.values() if table.parent == root}
