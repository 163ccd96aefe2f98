"""The database's owner, who does what our commands print and nothing more."""

import contextlib
import re
import threading

from drills.administrator.application import refusals
from drills.administrator.brokers import Said
from drills.administrator.catalog import read_publication, read_tables, relatives
from drills.administrator.plan import PASSWORD, PULSE, USER
from drills.administrator.remedies import log_whole_rows
from drills.administrator.reports import mentions
from drills.administrator.session import Refused
from drills.administrator.world import World
from drills.life.ledger import Finding
from support.connect import Connect

# A statement on a line of its own, or at the end of a note.
STATEMENT = re.compile(r"\b(?:ALTER|CREATE|DROP|GRANT|SELECT) [^;\n]*;")
# One statement may reveal the need for the next.
ATTEMPTS = 4
# The advice for a key that deletions would not tell, in a table that cannot log whole rows.
OTHER_KEY = "Choose the columns of its replica identity with message.key.columns"


def run_printed_sql(world: World, text: str) -> list[str]:
    """Runs all statements in a text, and returns them. The application's statements must work as before."""
    statements = list(dict.fromkeys(found.removesuffix(";") for found in STATEMENT.findall(re.sub("-- .*", "", text))))
    if not statements:
        return []

    before = refusals(world.session)
    for statement in statements:
        try:
            world.sql(statement)
        except Refused as error:
            raise Finding("the printed SQL is refused", f"{statement}: {error}") from None
        # The options of the publication concern all tables. The name of a partition begins with that of its table.
        world.quiet = {name: it for name, it in world.quiet.items() if not (" SET (" in statement or name in statement)}
    for table, refusal in refusals(world.session).items():
        if table not in before:
            raise Finding("the printed SQL breaks the application", f"{table}: {refusal}, after {statements}")
    return statements


def follow_advice(world: World, *command: object) -> Said:
    """Rehearses a command, and runs the SQL that it prints, until it prints no more."""
    for _ in range(ATTEMPTS):
        said = world.brokers.order(*command, "--dry-run")
        if not run_printed_sql(world, said.text):
            return said
    raise Finding("the printed SQL never helps", said.text)


def examine(world: World) -> Said:
    """Has a running capture examine its database, and follows the advice."""
    return follow_advice(world, "--alter", "--set", "slot.warning.bytes=2000000000")


def creation(world: World) -> list[object]:
    plan = world.plan
    settings = {"topic.creation.default.partitions": plan.partitions, "repair.automatically": plan.repairs_by_itself}
    words: list[object] = [f"--set={key}={str(value).lower()}" for key, value in settings.items()]
    tables = [it for it in read_tables(world.session).values() if plan.chooses(it.name) and it.name != PULSE]
    if world.dice.random() < 0.25:
        keyed = world.dice.choice([table for table in tables if not table.parent])
        words.append(f"--set=message.key.columns={keyed}:code")
    if plan.has_iceberg:
        words.append("--iceberg")
    source = f"postgresql://{USER}@127.0.0.1:{world.server.port}/postgres"
    return ["--create", "--from", source, "--tables", plan.tables, "--format", plan.format, *words]


def create_capture(world: World) -> None:
    """Each chosen table must be captured, or be named by the command."""

    def check_cluster() -> None:
        if (said := world.brokers.ask("cluster", "status")).code != 0:
            raise Finding("the cluster does not start", said.text)

    world.patiently(check_cluster)
    command = creation(world)
    with world.application.paused():
        # The manual: with "a generated column on PostgreSQL 18, the database would refuse all updates".
        if OTHER_KEY in follow_advice(world, *command).text:
            command = [word for word in command if "message.key.columns" not in str(word)]
            follow_advice(world, *command)
    said = world.brokers.order(*command)
    if "Created the capture" not in said.text:
        raise Finding("the capture is refused without SQL that helps", said.text)

    tables = read_tables(world.session)
    copied = set(filter(world.plan.chooses, read_publication(world.session)))
    for name, table in tables.items():
        if world.plan.chooses(name) and not table.parent and not relatives(tables, name) & copied:
            if not mentions(said.text, name):
                raise Finding("a table is left out in silence", name)
            world.given_up.add(name)


def take_over(world: World) -> None:
    """Hands the work to a stand-in for a connector, which writes nothing, and takes it over from there."""
    [status] = world.brokers.listing("captures")
    with Connect(status["settings"] | {"database.password": PASSWORD}) as connect:
        threading.Thread(target=connect.serve_forever, daemon=True).start()
        for words in (["--hand-back"], ["--create", "--take-over"]):
            if (said := world.brokers.order(*words, connect.url)).code != 0:
                raise Finding("a handover is refused", said.text)
        connect.shutdown()
    # A connector takes any unique index for the table's key, and the command names those that are too weak.
    for name in re.findall(r"(\S+) has a key that several rows can share", said.text):
        world.quiet.pop(name, None)


def correct_misfits(world: World) -> None:
    """Replaces the values that a copy may be unable to carry, since no repair could bring them."""
    for table in read_tables(world.session).values():
        for column in table.written:
            condition = column.family.is_misfit.format(c=column.name)
            if condition != "false" and world.session.run(f"SELECT 1 FROM {table} WHERE {condition}"):
                value = column.value(world.designer.numbers())
                update = f"UPDATE {table} SET {column.name} = {value} WHERE {condition}"
                try:
                    world.sql(update)
                except Refused:
                    # The owner may have published a table that has no replica identity.
                    with contextlib.suppress(Refused):
                        log_whole_rows(world, table)
                        world.sql(update)


def repair(world: World, tables: list[str]) -> Said:
    """Repairs these tables, or all if there are none."""
    return world.brokers.order("--repair", "--execute", *(["--tables", ",".join(tables)] if tables else []))
