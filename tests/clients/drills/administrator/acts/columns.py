"""Migrations of columns and of their types."""

from drills.administrator.acts.scene import Reach, Scene, act

# By the present type: the new ones, each with the expression that converts the column `{c}`.
CONVERSIONS = {
    "integer": [("bigint", "{c}"), ("integer", "{c} / 2"), ("text", "{c}::text"), ("numeric(14, 2)", "{c} / 100.0")],
    "bigint": [("numeric", "{c}"), ("text", "{c}::text"), ("bigint", "{c} / 10")],
    "numeric": [("bigint", "{c} * 100"), ("numeric(16, 4)", "{c}"), ("numeric(12, 1)", "{c}"), ("numeric", "{c} + 1")],
    "double precision": [("numeric(20, 3)", "{c}"), ("text", "{c}::text")],
    "text": [("text", "lower({c})"), ("varchar(60)", "left({c}, 60)"), ("jsonb", "to_jsonb(left({c}, 60))")],
    "character varying": [("text", "{c}"), ("varchar(255)", "{c}"), ("varchar(255)", "upper({c})")],
    "boolean": [("integer", "{c}::integer"), ("boolean", "NOT {c}")],
    "uuid": [("text", "{c}::text")],
    "date": [("timestamp", "{c}"), ("timestamptz", "{c}")],
    "timestamp without time zone": [("timestamptz", "{c}"), ("timestamptz", "{c} AT TIME ZONE 'Europe/Prague'")],
    "timestamp with time zone": [("timestamptz(0)", "{c}"), ("date", "{c}::date")],
    "jsonb": [("text", "{c}::text"), ("jsonb", "jsonb_build_array({c})")],
    "enum": [("text", "{c}::text")],
}
VOLATILE_DEFAULTS = ["uuid DEFAULT gen_random_uuid()", "timestamptz DEFAULT clock_timestamp()", "bigserial"]
DEFAULTS = ["integer DEFAULT 7", "text DEFAULT 'none'", "boolean DEFAULT false", "timestamptz DEFAULT now()"]


@act(Reach.TABLES)
def add_column_with_default(scene: Scene) -> None:
    """Django drops the default at once, and Rails keeps it."""
    table, name = scene.table(), scene.designer.name()
    definition = scene.dice.choice(DEFAULTS + VOLATILE_DEFAULTS)
    statements = [f"ALTER TABLE {table} ADD {name} {definition} {scene.dice.choice(['', 'NOT NULL'])}"]
    if scene.dice.random() < 0.5:
        statements.append(f"ALTER TABLE {table} ALTER {name} DROP DEFAULT")
    scene.migrate(*statements)


@act(Reach.TABLES)
def add_generated_column(scene: Scene) -> None:
    kind = scene.dice.choice(["STORED", "VIRTUAL"]) if scene.world.server.version >= 18 else "STORED"
    definition = f"{scene.designer.name()} bigint GENERATED ALWAYS AS (code + 1) {kind}"
    scene.run(f"ALTER TABLE {scene.table()} ADD {definition}")


@act(Reach.TABLES)
def change_generated_column(scene: Scene) -> None:
    table, column = scene.column(lambda column: column.is_generated)
    changes = ["DROP EXPRESSION"] + ["SET EXPRESSION AS (code * 3)"] * (scene.world.server.version >= 17)
    scene.run(f"ALTER TABLE {table} ALTER {column.name} {scene.dice.choice(changes)}")


@act(Reach.TABLES)
def drop_column(scene: Scene) -> None:
    """Sometimes the migration is reverted, which brings the column back without its values."""
    table, column = scene.column()
    statements = [f"ALTER TABLE {table} DROP {column.name}", f"ALTER TABLE {table} ADD {column.name} {column.type}"]
    scene.migrate(*statements[: scene.dice.randint(1, 2)])


@act(Reach.TABLES)
def rename_column(scene: Scene) -> None:
    table, column = scene.column(lambda column: column.name != "code")
    scene.run(f"ALTER TABLE {table} RENAME {column.name} TO {scene.designer.name()}")


@act(Reach.TABLES)
def change_type(scene: Scene) -> None:
    table, column = scene.column(lambda column: column.is_plain and column.base in CONVERSIONS)
    new_type, expression = scene.dice.choice(CONVERSIONS[column.base])
    scene.run(f"ALTER TABLE {table} ALTER {column.name} TYPE {new_type} USING {expression.format(c=column.name)}")


@act(Reach.TABLES)
def replace_column(scene: Scene) -> None:
    """The change of a type without a long lock: a new column is filled, and takes the name of the old one."""
    table, column = scene.column(lambda column: column.is_plain and column.base in CONVERSIONS)
    new_type, expression = scene.dice.choice(CONVERSIONS[column.base])
    new, alter = scene.designer.name(), f"ALTER TABLE {table}"
    scene.run_each(f"{alter} ADD {new} {new_type}", f"UPDATE {table} SET {new} = {expression.format(c=column.name)}")
    scene.run(f"{alter} DROP {column.name}", f"{alter} RENAME {new} TO {column.name}")


@act(Reach.TABLES)
def change_constraints(scene: Scene) -> None:
    """A column gets a default, becomes required, or becomes optional."""
    table, column = scene.column()
    alter, value = f"ALTER TABLE {table} ALTER {column.name}", scene.value(column)
    if column.is_required:
        scene.run(f"{alter} DROP NOT NULL")
    elif scene.dice.random() < 0.5:
        scene.run(f"{alter} SET DEFAULT {value}")
    else:
        scene.run(f"UPDATE {table} SET {column.name} = {value} WHERE {column.name} IS NULL", f"{alter} SET NOT NULL")


@act(Reach.TABLES)
def change_enum(scene: Scene) -> None:
    _, column = scene.column(lambda column: column.base == "enum")
    label, new = scene.world.session.run(f"SELECT {scene.value(column)}"), scene.designer.name()
    changes = [f"ADD VALUE '{new}'", f"ADD VALUE '{new}' BEFORE '{label}'", f"RENAME VALUE '{label}' TO '{new}'"]
    scene.run(f"ALTER TYPE {column.type} {scene.dice.choice([*changes, f'RENAME TO {new}_enum'])}")


@act(Reach.TABLES)
def replace_enum(scene: Scene) -> None:
    """The only way to remove a label: the column moves to a new type."""
    table, column = scene.column(lambda column: column.base == "enum" and column.is_plain)
    new = f"{scene.designer.name()}_enum"
    mapping = f"(CASE {column.name}::text WHEN 'new' THEN 'new' ELSE 'done' END)::{new}"
    scene.migrate(
        f"CREATE TYPE {new} AS ENUM ('new', 'done')",
        f"ALTER TABLE {table} ALTER {column.name} TYPE {new} USING {mapping}",
    )
