"""All that the acts and the checks of one seed share."""

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import TypeVar

from confluent_kafka import KafkaException

from drills.administrator.application import Application
from drills.administrator.brokers import Brokers
from drills.administrator.catalog import read_tables
from drills.administrator.plan import PASSWORD, PUBLICATION, PULSE, USER, Plan
from drills.administrator.reports import Reports
from drills.administrator.schema import Designer
from drills.administrator.server import Server
from drills.administrator.session import Refused, Session
from drills.administrator.topics import Topics
from drills.life.ledger import Finding
from drills.life.site import Journal

Result = TypeVar("Result")
PAUSE_MAX_SECONDS = 4
CAPTURED_TABLES, OTHER_TABLES = 5, 2


def slowness() -> float:
    """The factor by which everything may take longer on an overloaded machine."""
    return max(1, os.getloadavg()[0] / (os.cpu_count() or 1) / 4)


class World:
    """Its processes run until `cleanup` is closed."""

    def __init__(self, directory: Path, plan: Plan, patience: float, cleanup: contextlib.ExitStack) -> None:
        self.directory, self.plan, self.patience, self.cleanup = directory, plan, patience, cleanup
        self.journal = Journal(directory / "journal")
        self.dice = Random(f"acts of {plan.seed}")
        self.designer = Designer(Random(f"tables of {plan.seed}"))

        self.server = Server(directory / "postgres.log", plan.version, plan.encoding)
        cleanup.callback(self.server.remove)
        self.session = self.new_session()
        self.brokers = Brokers(directory / "brokers", plan.brokers, self.server.port, self.journal)
        cleanup.callback(self.brokers.end)
        self.topics = Topics(self.brokers.address, self.brokers.registry_port)
        cleanup.callback(self.topics.close)
        self.application = Application(self.server.session(), Random(f"writes of {plan.seed}"))
        cleanup.callback(self.application.end)

        # What acts have put off until the end of the storm, and the earliest time for that end.
        self.after_storm, self.storm_end = contextlib.ExitStack(), 0.0
        # Ends what acts leave in force until the capture has shown that it goes on, such as locks.
        self.holds = contextlib.ExitStack()
        # The tables that have had only harmless acts since they were proven equal, each with its rows read so far.
        self.quiet: dict[str, int] = {}
        # Whether an act since the last repair may stop the whole capture, and whether any act has replaced the log.
        self.is_shaken = self.has_new_log = False
        # The tables that are not captured, and of which the owner knows that.
        self.given_up: set[str] = set()

    def begin(self) -> None:
        """Starts everything but the capture."""
        self.brokers.format().start()
        self.server.create()
        self.server.start()
        for _ in range(self.plan.age):
            self.session.run("SELECT pg_logical_emit_message(false, 'past', ''), pg_switch_wal()")

        readers = "IN ROLE pg_read_all_data" if self.plan.reads_all else ""
        self.sql(f"CREATE ROLE {USER} LOGIN PASSWORD '{PASSWORD}' {readers}", "CREATE SCHEMA archive")
        self.sql(f"CREATE TABLE {PULSE} (id integer PRIMARY KEY)")
        for schema in ["public"] * CAPTURED_TABLES + ["archive"] * OTHER_TABLES:
            name = f"{schema}.{self.designer.name()}"
            self.sql(*self.designer.table(name))
            table = read_tables(self.session)[name]
            self.session.run(self.designer.filling(table))
            if table.is_ordinary and self.dice.random() < 0.4:
                self.sql(self.designer.unique_index(table))
        if self.plan.publication != "printed":
            self.sql(self.publication())
        self.application.thread.start()

    def publication(self) -> str:
        """The statement by which the owner creates the publication."""
        roots = """SELECT string_agg(oid::regclass::text, ', ') FROM pg_class WHERE relkind IN ('r', 'p')
            AND relpersistence = 'p' AND NOT relispartition AND relnamespace = 'public'::regnamespace"""
        kinds = {"all tables": "ALL TABLES", "schema": "TABLES IN SCHEMA public, archive"}
        tables = kinds.get(self.plan.publication) or f"TABLE {self.session.run(roots)}"
        options = f"publish_via_partition_root = {self.plan.publishes_roots}"
        return f"CREATE PUBLICATION {PUBLICATION} FOR {tables} WITH ({options})"

    def new_session(self) -> Session:
        session = self.server.session()
        self.cleanup.callback(session.close)
        return session

    def sql(self, *statements: str) -> None:
        """Runs the statements in one transaction, with an entry in the journal."""
        self.journal.write("sql", "; ".join(statements))
        try:
            self.session.run(*statements)
        except Refused as error:
            self.journal.write("is refused", str(error))
            raise

    def reports(self) -> Reports:
        return Reports(
            self.brokers.listing("captures"), self.brokers.listing("tables") if self.plan.has_iceberg else []
        )

    def patiently(self, check: Callable[[], Result]) -> Result:
        """Repeats a check until it raises no finding. One that lasts too long is raised."""
        waited, pause = 0.0, 0.5
        while True:
            began = time.monotonic()
            try:
                return check()
            except (Finding, KafkaException) as error:
                if pause == PAUSE_MAX_SECONDS:
                    self.journal.write("waits", str(error))
                if waited > self.patience:
                    raise error if isinstance(error, Finding) else Finding("a client is stuck", str(error)) from None
            time.sleep(pause)
            waited += (time.monotonic() - began) / slowness()
            pause = min(pause * 1.5, PAUSE_MAX_SECONDS)
