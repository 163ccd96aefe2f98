"""Changes of the capture's publication."""

from drills.administrator.acts.scene import Reach, Scene, Unfit, act
from drills.administrator.catalog import Table
from drills.administrator.plan import PUBLICATION

ALTER = f"ALTER PUBLICATION {PUBLICATION}"


def listed_table(scene: Scene) -> Table:
    query = "SELECT prrelid::regclass FROM pg_publication_rel"
    listed = {f"public.{name}" for name in scene.world.session.run(query).split()}
    return scene.table(lambda table: table.name in listed)


@act(Reach.TABLES)
def unpublish_table(scene: Scene) -> None:
    """For good, or for a while."""
    table = listed_table(scene)
    scene.run(f"{ALTER} DROP TABLE {table}")
    scene.linger()
    scene.run_each(*scene.publishing(table.name))


@act(Reach.TABLES)
def publish_part_of_table(scene: Scene) -> None:
    """Some of its rows, some of its columns, or all of it again."""
    scene.needs_version(15)
    table = listed_table(scene)
    key = [column for column in table.columns if column.is_in_key]
    if not key:
        raise Unfit
    columns = [column.name for column in table.written if not column.is_plain or scene.dice.random() < 0.7]
    parts = ["", f"({', '.join(columns)})"]
    if key[0].base in ("integer", "bigint"):
        parts.append(f"WHERE ({key[0].name} % {scene.dice.randint(2, 5)} > 0)")
    scene.run(f"{ALTER} DROP TABLE {table}", f"{ALTER} ADD TABLE {table} {scene.dice.choice(parts)}")


@act(Reach.ALL_TABLES)
def change_publication_options(scene: Scene) -> None:
    options = [f"publish_via_partition_root = {scene.dice.choice(['true', 'false'])}"]
    if scene.world.server.version >= 18:
        options.append(f"publish_generated_columns = {scene.dice.choice(['stored', 'stored', 'none'])}")
    scene.run(f"{ALTER} SET ({scene.dice.choice(options)})")


@act(Reach.ALL_TABLES)
def purge_unpublished(scene: Scene) -> None:
    """Old rows are deleted while the publication has no deletions, to spare its readers the flood."""
    table = scene.table()
    scene.run(f"{ALTER} SET (publish = 'insert, update')")
    try:
        scene.run(f"DELETE FROM {table} WHERE {table.some_rows(5)}")
        scene.linger()
    finally:
        scene.run(f"{ALTER} SET (publish = 'insert, update, delete, truncate')")


@act(Reach.CAPTURE)
def recreate_publication(scene: Scene) -> None:
    """A deployment drops the publication, and creates it again."""
    if scene.world.application.avoided:
        raise Unfit
    creation = scene.world.publication()
    if scene.dice.random() < 0.3:
        scene.run(f"DROP PUBLICATION {PUBLICATION}", creation)
    else:
        scene.run(f"DROP PUBLICATION {PUBLICATION}")
        scene.linger()
        scene.run(creation)
