"""The application, which writes to all tables while the administrator works."""

import contextlib
import itertools
import threading
import time
from collections.abc import Iterator
from random import Random

from drills.administrator.catalog import Table, read_tables
from drills.administrator.plan import PULSE
from drills.administrator.schema import APPLICATION_FIRST
from drills.administrator.session import Refused, Session
from drills.administrator.values import noise

PAUSE_SECONDS = 0.1


class Application:
    """It carries on after any error, since migrations pull columns and servers away under it."""

    def __init__(self, session: Session, dice: Random) -> None:
        self.session, self.dice = session, dice
        self.numbers = itertools.count(APPLICATION_FIRST)
        self.tables: list[Table] = []
        # The tables that somebody has locked for long.
        self.avoided: set[str] = set()
        self.commits = 0
        self.turn, self.is_over = threading.Lock(), threading.Event()
        self.thread = threading.Thread(target=self.work, name="application", daemon=True)

    def work(self) -> None:
        for turn in itertools.count():
            if self.is_over.wait(PAUSE_SECONDS):
                return
            with self.turn, contextlib.suppress(Refused):
                if turn % 10 == 0:
                    self.tables = list(read_tables(self.session).values())
                self.transact()

    def transact(self) -> None:
        tables = [it for it in self.tables if not it.parent and it.name not in self.avoided | {PULSE}]
        if not tables:
            return
        chosen = self.dice.choices(tables, k=self.dice.randint(1, 3))
        # A deferrable key that one transaction inserts and deletes is rightly a doubt, so only acts may do that.
        statements = [
            self.change(it) for index, it in enumerate(chosen) if it.has_strict_key or it not in chosen[:index]
        ]
        ending = "COMMIT" if self.dice.random() < 0.9 else "ROLLBACK"
        try:
            self.session.run("BEGIN", "SET LOCAL lock_timeout = '200ms'", *statements)
            if self.dice.random() < 0.2:
                time.sleep(self.dice.uniform(0, 0.5))
        finally:
            self.session.run(ending)
        self.commits += ending == "COMMIT"

    def change(self, table: Table) -> str:
        number, luck = next(self.numbers), self.dice.random()
        if luck < 0.3:
            return table.insertion(number, 1)
        if luck < 0.5:
            return f"DELETE FROM {table} WHERE {table.some_rows()}"

        column = self.dice.choice(table.written)
        value = column.value(number)
        if column.type == "text" and column.is_plain and self.dice.random() < 0.3:
            value = noise(4000)
        return f"UPDATE {table} SET {column.name} = {value} WHERE {table.some_rows()}"

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        with self.turn:
            yield

    def end(self) -> None:
        self.is_over.set()
        if self.thread.is_alive():
            self.thread.join()
        self.session.close()


def refusals(session: Session) -> dict[str, str]:
    """The tables of which the database refuses updates or deletions, each with the error. Changes nothing."""
    found = {}
    for table in read_tables(session).values():
        column = table.written[-1].name
        try:
            session.run("BEGIN", f"UPDATE {table} SET {column} = {column}", f"DELETE FROM {table}")
        except Refused as error:
            found[table.name] = str(error)
        session.run("ROLLBACK")
    return found
