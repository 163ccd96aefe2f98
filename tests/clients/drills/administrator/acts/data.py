"""Changes of many rows at once, and unusual values."""

from drills.administrator.acts.scene import Reach, Scene, act
from drills.administrator.values import noise

LARGE_BYTES = [100_000, 3_000_000, 40_000_000, 70_000_000]


@act(Reach.HARMLESS)
def backfill(scene: Scene) -> None:
    table, column = scene.column()
    scene.run(f"UPDATE {table} SET {column.name} = {column.value('code % 100000')}")


@act(Reach.HARMLESS)
def import_rows(scene: Scene) -> None:
    """Part of the import is rolled back, and the rest may be committed in two phases."""
    table, name = scene.table(), scene.designer.name()
    kept, undone = (table.insertion(scene.designer.numbers(100), 100) for _ in range(2))
    steps = ["BEGIN", kept, "SAVEPOINT half", undone, "ROLLBACK TO half"]
    try:
        if scene.dice.random() < 0.5:
            scene.run(*steps, "COMMIT")
        else:
            scene.run(*steps, f"PREPARE TRANSACTION '{name}'")
            scene.linger()
            scene.run(f"COMMIT PREPARED '{name}'")
    finally:
        scene.world.session.run("ROLLBACK")


@act(Reach.TABLES)
def reload_table(scene: Scene) -> None:
    table = scene.table()
    scene.migrate(f"TRUNCATE {table}", table.insertion(scene.designer.numbers(20), 20))


@act(Reach.TABLES)
def renumber_rows(scene: Scene) -> None:
    """To make room in a list, or before two databases are merged. A strict key refuses numbers that collide."""
    table, column = scene.column(lambda column: column.is_in_key and column.base in ("integer", "bigint"))
    step = scene.dice.choice([50_000, -1]) if table.has_strict_key else scene.dice.choice([1, -1])
    scene.run(f"UPDATE {table} SET {column.name} = {column.name} + {step}")


@act(Reach.HARMLESS)
def write_edge_values(scene: Scene) -> None:
    for _ in range(4):
        table, column = scene.column(lambda column: column.is_plain and column.family.edges)
        value = scene.dice.choice(column.family.edges)
        scene.run(f"UPDATE {table} SET {column.name} = {value} WHERE {table.some_rows(2)}")


@act(Reach.TABLES)
def write_misfit(scene: Scene) -> None:
    """A value that the database takes, and that a record may have no form for."""
    base = scene.one_of(sorted({it.base for table in scene.free_tables() for it in table.columns if it.family.misfits}))
    table, column = scene.column(lambda column: column.is_plain and column.base == base)
    scene.run(
        f"UPDATE {table} SET {column.name} = {scene.dice.choice(column.family.misfits)} WHERE {table.some_rows()}"
    )


@act(Reach.TABLES)
def write_large_value(scene: Scene) -> None:
    """A file is stored in a row, and is soon replaced by a link to it."""
    table, column = scene.column(lambda column: column.is_plain and column.type in ("text", "bytea"))
    size = scene.dice.choice(LARGE_BYTES)
    scene.run(f"UPDATE {table} SET {column.name} = {noise(size)}::{column.type} WHERE {table.some_rows()}")
    if size > 10_000_000:
        scene.run(f"UPDATE {table} SET {column.name} = 'link' WHERE octet_length({column.name}) = {size}")
