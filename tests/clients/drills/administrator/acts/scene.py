"""The list of acts, and what an act has at hand."""

import enum
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple, TypeVar

from drills.administrator.catalog import Column, Table, read_tables, relatives
from drills.administrator.plan import PUBLICATION, PULSE
from drills.administrator.reports import mentions
from drills.administrator.world import World

Choice = TypeVar("Choice")


class Reach(enum.Enum):
    """What an act may do to a capture."""

    HARMLESS = "It raises no doubt, and has no table read again."
    TABLES = "It may raise doubts about the tables that its statements name."
    ALL_TABLES = "It may raise doubts about any table."
    CAPTURE = "It may stop the capture until a repair."


class Unfit(Exception):
    """The database has nothing that the act could be done to."""


class Scene:
    """The database as one act finds it."""

    def __init__(self, world: World, reach: Reach) -> None:
        self.world, self.reach, self.dice, self.designer = world, reach, world.dice, world.designer
        self.tables = read_tables(world.session)

    def one_of(self, choices: Iterable[Choice]) -> Choice:
        if not (listed := list(choices)):
            raise Unfit
        return self.dice.choice(listed)

    def needs_version(self, version: int) -> None:
        if self.world.server.version < version:
            raise Unfit

    def free_tables(self) -> list[Table]:
        return [it for it in self.tables.values() if it.name not in self.world.application.avoided | {PULSE}]

    def table(self, fits: Callable[[Table], object] = lambda table: not table.parent) -> Table:
        return self.one_of(filter(fits, self.free_tables()))

    def column(self, fits: Callable[[Column], object] = lambda column: column.is_plain) -> tuple[Table, Column]:
        tables = [table for table in self.free_tables() if not table.parent]
        return self.one_of((table, column) for table in tables for column in table.columns if fits(column))

    def value(self, column: Column) -> str:
        return column.value(self.designer.numbers())

    def publishing(self, table: str) -> list[str]:
        """The statement that adds a table to a publication which lists its tables. Sometimes that is forgotten."""
        is_listed = self.world.plan.publication in ("list", "printed") and table.startswith("public.")
        return [f"ALTER PUBLICATION {PUBLICATION} ADD TABLE {table}"] if is_listed and self.dice.random() < 0.7 else []

    def run(self, *statements: str) -> None:
        """Runs the statements in one transaction."""
        self.disturb(" ".join(statements))
        self.world.sql(*statements)

    def run_each(self, *statements: str) -> None:
        for statement in statements:
            self.run(statement)

    def migrate(self, *statements: str) -> None:
        """Runs the statements in one transaction, as Rails and Django do, or one by one, as a person does."""
        if self.dice.random() < 0.6:
            self.run(*statements)
        else:
            self.run_each(*statements)

    def linger(self, least: float = 0.2, most: float = 1.5) -> None:
        """Lets some seconds pass, in which the application writes."""
        time.sleep(self.dice.uniform(least, most))

    def disturb(self, text: str) -> None:
        """Notes that the tables and the types which a text names are no longer quiet."""
        if self.reach == Reach.HARMLESS:
            return
        for table in self.tables.values():
            own_types = [column.type for column in table.columns if column.type.endswith(("_enum", "_domain"))]
            if any(mentions(text, name) for name in [table.name, *own_types]):
                for name in relatives(self.tables, table.name):
                    self.world.quiet.pop(name, None)


class Act(NamedTuple):
    perform: Callable[[Scene], None]
    reach: Reach


ACTS: dict[str, Act] = {}


def act(reach: Reach) -> Callable[[Callable[[Scene], None]], Callable[[Scene], None]]:
    """Enters a function in the list of acts."""

    def enter(perform: Callable[[Scene], None]) -> Callable[[Scene], None]:
        ACTS[perform.__name__] = Act(perform, reach)
        return perform

    return enter
