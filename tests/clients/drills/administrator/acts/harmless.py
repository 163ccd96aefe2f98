"""Migrations and upkeep that change no row and no key."""

import time

from drills.administrator.acts.scene import Reach, Scene, act
from drills.administrator.catalog import relatives
from drills.administrator.session import Refused

# Longer than a capture takes to look at the catalog again.
LOCK_SECONDS = 7


@act(Reach.HARMLESS)
def add_optional_column(scene: Scene) -> None:
    statements: list[str] = []
    column = f"{scene.designer.name()} {scene.designer.type(statements)}"
    scene.migrate(*statements, f"ALTER TABLE {scene.table()} ADD {column}")


@act(Reach.HARMLESS)
def add_index(scene: Scene) -> None:
    table, column = scene.column(lambda column: column.base not in ("text", "bytea"))
    how = "" if table.is_partitioned else scene.dice.choice(["", "CONCURRENTLY"])
    scene.run(f"CREATE INDEX {how} ON {table} ({column.name})")


@act(Reach.HARMLESS)
def add_check(scene: Scene) -> None:
    table, name = scene.table(), scene.designer.name()
    addition = f"ALTER TABLE {table} ADD CONSTRAINT {name} CHECK (code IS NOT NULL) NOT VALID"
    scene.migrate(addition, f"ALTER TABLE {table} VALIDATE CONSTRAINT {name}")


@act(Reach.HARMLESS)
def tune_table(scene: Scene) -> None:
    table, column = scene.column(lambda column: not column.is_generated)
    choices = [
        f"COMMENT ON COLUMN {table}.{column.name} IS 'A remark'",
        f"GRANT UPDATE ({column.name}) ON {table} TO PUBLIC",
    ]
    choices += [f"ALTER TABLE {table} ALTER {column.name} SET STATISTICS 200", f"GRANT INSERT ON {table} TO PUBLIC"]
    if not table.is_partitioned:
        choices.append(f"ALTER TABLE {table} SET (fillfactor = 80)")
    scene.run(scene.dice.choice(choices))


@act(Reach.HARMLESS)
def vacuum(scene: Scene) -> None:
    command = scene.dice.choice(["ANALYZE", "VACUUM (ANALYZE, FREEZE)", "REINDEX TABLE", "REINDEX TABLE CONCURRENTLY"])
    scene.run(f"{command} {scene.table()}")


@act(Reach.HARMLESS)
def hold_lock(scene: Scene) -> None:
    """A long migration or a report holds its lock until the calm period."""
    world, table = scene.world, scene.table()
    mode = scene.dice.choice(["ACCESS EXCLUSIVE", "ACCESS EXCLUSIVE", "SHARE", "ACCESS SHARE"])
    session, names = world.new_session(), relatives(scene.tables, table.name)
    end = time.monotonic() + LOCK_SECONDS
    world.holds.callback(session.close)
    world.journal.write("holds", f"{table} in {mode} mode")
    session.run("BEGIN", f"LOCK {table} IN {mode} MODE")
    world.application.avoided |= names
    world.holds.callback(world.application.avoided.clear)
    world.storm_end = max(world.storm_end, end)


@act(Reach.HARMLESS)
def fail_migration(scene: Scene) -> None:
    """The last step of a migration fails, so all of it is rolled back."""
    table, column = scene.column()
    step = scene.dice.choice([f"ALTER TABLE {table} DROP {column.name}", f"TRUNCATE {table}", f"DROP TABLE {table}"])
    try:
        scene.run(step, "SELECT 1 / 0")
    except Refused:
        return
