"""What happens to the whole server: restarts, restores, failovers and upgrades."""

import contextlib
import shutil
from collections.abc import Iterator

from drills.administrator.acts.scene import Reach, Scene, Unfit, act
from drills.administrator.plan import SLOT
from drills.administrator.programs import VERSIONS
from drills.administrator.server import Server


@contextlib.contextmanager
def downtime(scene: Scene, is_crash: bool = False) -> Iterator[Server]:
    """Stops the server, which ends all locks. The caller starts it, or another one in its place."""
    world = scene.world
    world.holds.close()
    world.session.close()
    if is_crash:
        world.server.kill()
    else:
        world.server.stop()
    yield world.server


def spare_server(scene: Scene, version: int | None = None) -> Server:
    server = scene.world.server.sibling(version)
    scene.world.cleanup.callback(server.remove)
    return server


def next_version(scene: Scene) -> int:
    return min([version for version in VERSIONS if version > scene.world.server.version], default=VERSIONS[-1])


def replace_server(scene: Scene, other: Server) -> None:
    scene.world.has_new_log = True
    scene.world.server.take_disk_of(other)


@act(Reach.HARMLESS)
def restart_server(scene: Scene) -> None:
    with downtime(scene, is_crash=scene.dice.random() < 0.5) as server:
        server.start()


@act(Reach.CAPTURE)
def restore_disk(scene: Scene) -> None:
    """The machine is put back to a snapshot of its disk, which keeps the slot. The application has written since."""
    snapshot = spare_server(scene)
    with downtime(scene, is_crash=scene.dice.random() < 0.5) as server:
        server.copy_disk_to(snapshot)
        server.start()
    scene.linger(2, 6)
    with downtime(scene):
        replace_server(scene, snapshot)


@act(Reach.CAPTURE)
def promote_standby(scene: Scene) -> None:
    """The standby may be behind, as a restored backup is. From PostgreSQL 17 on, it may have a copy of the slot."""
    primary, standby = scene.world.server, spare_server(scene)
    options = ["--dbname=dbname=postgres", "--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--pgdata=."]
    standby.run("pg_basebackup", *primary.login(), *options, "--create-slot", f"--slot={scene.designer.name()}")
    if primary.version >= 17:
        standby.settings["sync_replication_slots"] = "on"
    standby.start()
    scene.linger(1, 4)
    if scene.dice.random() < 0.5:
        standby.stop()
        scene.linger()

    with downtime(scene, is_crash=scene.dice.random() < 0.5) as server:
        if standby.is_running():
            standby.stop()
        replace_server(scene, standby)
        server.sql("SELECT pg_promote()")


@act(Reach.CAPTURE)
def move_by_dump(scene: Scene) -> None:
    """The database moves to a new server, of the same version or the next."""
    scene.world.holds.close()
    with scene.world.application.paused():
        new = spare_server(scene, scene.dice.choice([scene.world.server.version, next_version(scene)]))
        new.create()
        new.start()
        new.run("psql", *new.login(), "--no-psqlrc", given=new.run("pg_dumpall", *scene.world.server.login()))
        new.stop()
        with downtime(scene):
            replace_server(scene, new)


@act(Reach.CAPTURE)
def upgrade_server(scene: Scene) -> None:
    """With pg_upgrade. From PostgreSQL 17 on, that keeps a slot which has read everything, and refuses any other."""
    if next_version(scene) == scene.world.server.version:
        raise Unfit
    new = spare_server(scene, next_version(scene))
    new.create()
    with downtime(scene) as old:
        try:
            new.upgrade_from(old)
        except AssertionError as refusal:
            scene.world.journal.write("drops the slots", str(refusal))
            for slot in (old.data / "pg_replslot").iterdir():
                shutil.rmtree(slot)
            new.upgrade_from(old)
        replace_server(scene, new)


@act(Reach.CAPTURE)
def drop_slot(scene: Scene) -> None:
    """The disk fills, and somebody frees it."""
    slot = f"FROM pg_replication_slots WHERE slot_name = '{SLOT}'"
    scene.run(
        f"SELECT pg_terminate_backend(active_pid, 2000) {slot}", f"SELECT pg_drop_replication_slot(slot_name) {slot}"
    )


@act(Reach.HARMLESS)
def require_standby(scene: Scene) -> None:
    """Commits are to wait for any standby, while none is connected. The sessions of this test never wait."""
    world = scene.world
    names = scene.dice.choice(["*", "ANY 1 (*)", "FIRST 1 (replica, *)", "replica"])
    world.holds.callback(scene.run_each, "ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")
    scene.run_each(f"ALTER SYSTEM SET synchronous_standby_names = '{names}'", "SELECT pg_reload_conf()")
