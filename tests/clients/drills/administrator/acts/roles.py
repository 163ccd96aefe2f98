"""Changes of the capture's user, and what the owner does with the capture itself."""

from drills.administrator import owner
from drills.administrator.acts.scene import Reach, Scene, Unfit, act
from drills.administrator.plan import USER

# House rules that administrators give to all roles.
ROLE_SETTINGS = [
    "DateStyle = 'German, DMY'",
    "TimeZone = 'Asia/Kathmandu'",
    "bytea_output = escape",
    "extra_float_digits = -3",
    "client_encoding = LATIN1",
    "search_path = archive",
    "standard_conforming_strings = off",
    "quote_all_identifiers = on",
    "array_nulls = off",
    "default_transaction_read_only = on",
    "default_transaction_isolation = serializable",
    "statement_timeout = '2s'",
    "lock_timeout = '10ms'",
    "idle_in_transaction_session_timeout = '1s'",
    "idle_session_timeout = '2s'",
]


def end_sessions(scene: Scene) -> None:
    scene.run(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{USER}'")


@act(Reach.HARMLESS)
def change_role_settings(scene: Scene) -> None:
    scene.run(*[f"ALTER ROLE {USER} SET {setting}" for setting in scene.dice.sample(ROLE_SETTINGS, 3)])
    end_sessions(scene)


@act(Reach.HARMLESS)
def lock_user_out(scene: Scene) -> None:
    scene.run(f"ALTER ROLE {USER} NOLOGIN")
    end_sessions(scene)
    scene.linger()
    scene.run(f"ALTER ROLE {USER} LOGIN")


@act(Reach.TABLES)
def restrict_table(scene: Scene) -> None:
    table = scene.table()
    choices = [f"REVOKE SELECT ON {table} FROM {USER}", f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY"]
    scene.run(scene.dice.choice(choices))


@act(Reach.TABLES)
def follow_advice(scene: Scene) -> None:
    if scene.world.application.avoided:
        raise Unfit
    with scene.world.application.paused():
        owner.examine(scene.world)


@act(Reach.TABLES)
def repair_table(scene: Scene) -> None:
    """Just in case, while the application writes."""
    table = scene.table(lambda table: table.name in scene.world.quiet)
    scene.disturb(table.name)
    owner.repair(scene.world, [table.name])


@act(Reach.HARMLESS)
def switch_failover(scene: Scene) -> None:
    """The database has got a standby, or has lost its last one."""
    scene.needs_version(17)
    if scene.world.application.avoided:
        raise Unfit
    scene.world.brokers.order("--alter", f"--set=slot.failover={scene.dice.choice(['true', 'false', 'false'])}")


@act(Reach.HARMLESS)
def pause_capture(scene: Scene) -> None:
    """Before a deployment. It is resumed after the other acts."""
    scene.world.brokers.order("--pause")
    scene.world.after_storm.callback(scene.world.brokers.order, "--resume")
