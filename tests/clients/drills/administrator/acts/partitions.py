"""The upkeep of partitioned tables, as pg_partman does it."""

from drills.administrator.acts.scene import Reach, Scene, act
from drills.administrator.schema import APPLICATION_END


@act(Reach.TABLES)
def add_partition(scene: Scene) -> None:
    """It is created empty, or is filled first and then attached."""
    table = scene.table(lambda table: table.is_partitioned and table.columns[0].base in ("integer", "bigint"))
    first, name = APPLICATION_END + scene.designer.numbers(10), f"{table}_{scene.designer.name()}"
    bounds = f"FOR VALUES FROM ({first}) TO ({first + 10})"
    if scene.dice.random() < 0.5:
        scene.migrate(f"CREATE TABLE {name} PARTITION OF {table} {bounds}", table.insertion(first, 10))
    else:
        creation = f"CREATE TABLE {name} (LIKE {table} INCLUDING ALL EXCLUDING IDENTITY)"
        filling = table._replace(name=name).insertion(first, 10)
        scene.migrate(creation, filling, f"ALTER TABLE {table} ATTACH PARTITION {name} {bounds}")


@act(Reach.TABLES)
def detach_partition(scene: Scene) -> None:
    """Sometimes it comes back, after some of its rows were deleted."""
    partition = scene.table(lambda table: table.parent)
    query = f"SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE oid = '{partition}'::regclass"
    bounds = scene.world.session.run(query)
    scene.run(f"ALTER TABLE {partition.parent} DETACH PARTITION {partition} {scene.dice.choice(['', 'CONCURRENTLY'])}")
    if scene.dice.random() < 0.4:
        scene.run(f"DELETE FROM {partition} WHERE {partition.some_rows(3)}")
        scene.linger()
        scene.run(f"ALTER TABLE {partition.parent} ATTACH PARTITION {partition} {bounds}")


@act(Reach.TABLES)
def expire_partition(scene: Scene) -> None:
    scene.run(f"{scene.dice.choice(['DROP TABLE', 'TRUNCATE'])} {scene.table(lambda table: table.parent)}")


@act(Reach.TABLES)
def partition_table(scene: Scene) -> None:
    """A table that has grown becomes the first partition of a new one, which takes its name."""
    table = scene.table(lambda table: table.is_ordinary and table.has_strict_key)
    key = next(column.name for column in table.columns if column.is_in_key)
    first = f"{table}_{scene.designer.name()}"
    scene.run(
        f"ALTER TABLE {table} ALTER {key} DROP IDENTITY IF EXISTS",
        f"ALTER TABLE {table} RENAME TO {first.partition('.')[2]}",
        f"CREATE TABLE {table} (LIKE {first} INCLUDING ALL EXCLUDING DEFAULTS) PARTITION BY RANGE ({key})",
        f"ALTER TABLE {table} ATTACH PARTITION {first} DEFAULT",
        *scene.publishing(table.name),
    )
