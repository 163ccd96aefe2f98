"""Migrations that create, replace, rename, rewrite and drop whole tables."""

from drills.administrator.acts.scene import Reach, Scene, act
from drills.administrator.catalog import Table, read_tables


def copying(source: Table, target: str) -> str:
    names = ", ".join(column.name for column in source.written)
    return f"INSERT INTO {target} ({names}) SELECT {names} FROM {source}"


def shadow_of(scene: Scene, table: Table) -> str:
    return f"{table}_{scene.designer.name()}"


@act(Reach.TABLES)
def create_table(scene: Scene) -> None:
    name = f"public.{scene.designer.name()}"
    scene.migrate(*scene.designer.table(name))
    steps = [scene.designer.filling(read_tables(scene.world.session)[name]), *scene.publishing(name)]
    scene.dice.shuffle(steps)
    scene.migrate(*steps)


@act(Reach.TABLES)
def load_table(scene: Scene) -> None:
    """A bulk load, as pg_restore and ETL jobs do it: the rows come first, and the key and the log afterwards."""
    source, name = scene.table(), f"public.{scene.designer.name()}"
    kind = scene.dice.choice(["TABLE", "UNLOGGED TABLE"])
    steps = [
        f"CREATE {kind} {name} (LIKE {source})",
        copying(source, name),
        f"ALTER TABLE {name} ADD PRIMARY KEY (code)",
    ]
    for step in [*steps, f"ALTER TABLE {name} SET LOGGED", *scene.publishing(name)]:
        scene.run(step)
        scene.linger()


@act(Reach.TABLES)
def swap_table(scene: Scene) -> None:
    """As pg-osc and its kin: a shadow table is migrated and filled, and takes the name of the original."""
    table = scene.table(lambda table: table.is_ordinary and table.has_strict_key)
    shadow, former = shadow_of(scene, table), shadow_of(scene, table)
    scene.run(f"CREATE TABLE {shadow} (LIKE {table} INCLUDING ALL EXCLUDING DEFAULTS)")
    scene.run(f"ALTER TABLE {shadow} ADD {scene.designer.name()} integer DEFAULT 1", copying(table, shadow))
    scene.linger()
    renames = [f"ALTER TABLE {table} RENAME TO {former.partition('.')[2]}"]
    renames.append(f"ALTER TABLE {shadow} RENAME TO {table.short_name}")
    catching_up = [f"LOCK {table}", f"DELETE FROM {shadow}", copying(table, shadow)]
    scene.run(*catching_up, *renames, *scene.publishing(table.name))
    if scene.dice.random() < 0.7:
        scene.run(f"DROP TABLE {former}")


@act(Reach.TABLES)
def recreate_table(scene: Scene) -> None:
    """A migration is reverted and applied again, perhaps after an edit."""
    table = scene.table()
    scene.migrate(f"DROP TABLE {table}", *scene.designer.table(table.name), *scene.publishing(table.name))
    scene.run(scene.designer.filling(read_tables(scene.world.session)[table.name]))


@act(Reach.TABLES)
def rename_table(scene: Scene) -> None:
    scene.run(f"ALTER TABLE {scene.table()} RENAME TO {scene.designer.name()}")


@act(Reach.TABLES)
def exchange_tables(scene: Scene) -> None:
    """Two tables take each other's names, as in a blue-green deployment."""
    first, spare = scene.table(lambda table: table.is_ordinary and "public." in table.name), scene.designer.name()
    second = scene.table(lambda table: table.is_ordinary and "public." in table.name and table != first)
    renames = [(first.name, spare), (second.name, first.short_name), (f"public.{spare}", second.short_name)]
    scene.run(*[f"ALTER TABLE {old} RENAME TO {new}" for old, new in renames])


@act(Reach.TABLES)
def move_table(scene: Scene) -> None:
    table = scene.table(lambda table: table.is_ordinary)
    other = "archive" if table.name.startswith("public.") else "public"
    scene.migrate(f"ALTER TABLE {table} SET SCHEMA {other}", *scene.publishing(f"{other}.{table.short_name}"))


@act(Reach.TABLES)
def drop_table(scene: Scene) -> None:
    scene.run(f"DROP TABLE {scene.table()}")


@act(Reach.TABLES)
def rewrite_table(scene: Scene) -> None:
    table = scene.table(lambda table: table.primary_key and not table.is_partitioned)
    scene.run(scene.dice.choice([f"VACUUM FULL {table}", f"CLUSTER {table} USING {table.primary_key}"]))


@act(Reach.TABLES)
def suspend_logging(scene: Scene) -> None:
    """A table is unlogged during a backfill, to make that faster."""
    table = scene.table(lambda table: not table.is_partitioned)
    scene.run(f"ALTER TABLE {table} SET UNLOGGED")
    scene.run(f"DELETE FROM {table} WHERE {table.some_rows(3)}")
    scene.linger()
    scene.run(f"ALTER TABLE {table} SET LOGGED")
