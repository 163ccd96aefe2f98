"""Disks that are full, are replaced, or lose files."""

import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from random import Random

from drills.life.acts.nodes import change_vote, check_quorum, empty_disk, has_last_copy
from drills.life.acts.topics import delete_before, may_be_shortened
from drills.life.desk import NotNow
from drills.life.faults.common import a_while, endure, fault
from drills.life.operators import Operator
from drills.life.patience import Patience, patiently
from drills.life.plan import IN_THE_STORE
from drills.life.rules import Rule, refuse
from drills.life.site import DISK_SIZE
from drills.life.world import World
from support.nodes import Member


def resize(node: Member, size: object) -> None:
    subprocess.run(["mount", "-o", f"remount,size={size}", node.data], check=True)


def add_ballast(node: Member, size: int) -> None:
    """Another program writes so many bytes, or as many as fit."""
    with suppress(OSError), open(node.data / "ballast", "ab", buffering=0) as ballast:
        ballast.write(bytes(size))


@contextmanager
def crowded(world: World, node: Member, room: int, taken: int) -> Iterator[None]:
    """Shrinks a disk until it has `room` bytes free, of which another program takes `taken`."""
    world.journal.write("fills", f"the disk of {node.id}, which has {max(room - taken, 0)} bytes left")
    resize(node, shutil.disk_usage(node.data).used + room)
    add_ballast(node, taken)
    try:
        yield
    finally:
        (node.data / "ballast").unlink(missing_ok=True)
        resize(node, DISK_SIZE)
        world.journal.write("frees", f"the disk of {node.id}")


@fault
def fill_disk(world: World, dice: Random) -> None:
    node = dice.choice(world.main.brokers)
    with crowded(world, node, 4 << 20, 8 << 20):
        endure(world, dice, node, "has a full disk")


@fault
def fill_disks_and_make_room(world: World, dice: Random) -> None:
    """Several disks fill. The operator empties a topic, which must free its segments within seconds."""
    operator, nodes = Operator(world, dice), dice.sample(world.main.brokers, dice.randint(2, 4))
    topic = operator.topic(lambda it: may_be_shortened(it) and not it.kinds & IN_THE_STORE)
    with ExitStack() as disks:
        for node in nodes:
            disks.enter_context(crowded(world, node, 4 << 20, 8 << 20))
        for _ in range(int(5 * world.fault_seconds)):
            time.sleep(0.2)
            for node in nodes:
                add_ballast(node, 1 << 20)
        partitions = world.main.view.partitions(topic.name)
        starts = delete_before(operator, topic, {it.id: -1 for it in partitions})

        def check() -> None:
            logs = [
                (node, it.id)
                for it in world.main.view.partitions(topic.name)
                for node in nodes
                if node.id in it.replicas
            ]
            kept = [
                file
                for node, index in logs
                for file in segments(node, f"{topic.name}-{index}")[:-1]
                if index in starts and next_base(file) <= starts[index]
            ]
            refuse(Rule.LEFTOVERS, f"{topic.name} on a full disk", kept)

        patiently(check, Patience.brief())


def segments(node: Member, log: str) -> list[Path]:
    return sorted(node.data.glob(f"*/{log}/*.log"))


def next_base(segment: Path) -> float:
    """The offset at which the next segment begins."""
    later = [int(it.stem) for it in segment.parent.glob("*.log") if it.name > segment.name]
    return min(later, default=float("inf"))


@contextmanager
def taken_down(world: World, node: Member, how: signal.Signals) -> Iterator[None]:
    """Stops a node whose records all have a copy elsewhere, so that its files may be harmed, and starts it again."""
    world.settle()
    patiently(lambda: check_quorum(world.main))
    if has_last_copy(world, node):
        raise NotNow
    world.main.halt(node, how)
    try:
        # A move may have ended in the last moment.
        if has_last_copy(world, node):
            raise NotNow
        yield
    finally:
        world.main.launch(node)
        world.main.await_serving(node)


@fault
def replace_disk(world: World, dice: Random) -> None:
    node = world.mortal(dice)
    has_own_vote = node.is_controller and world.plan.has_dynamic_quorum
    directories = patiently(lambda: check_quorum(world.main))
    with taken_down(world, node, signal.SIGKILL):
        if has_own_vote:
            change_vote(world.main, node, directories[node.id])
        empty_disk(world, node)
    if has_own_vote:
        change_vote(world.main, node, None)
    patiently(lambda: check_quorum(world.main))
    world.settle()


@fault
def lose_unsynced(world: World, dice: Random) -> None:
    """Kills a broker, and cuts off the ends of its logs, as a power failure does."""
    if world.plan.syncs_each_record:
        raise NotNow
    node = world.mortal(dice, lambda it: it.is_broker)
    with taken_down(world, node, signal.SIGKILL):
        checkpoints = node.data.glob("*/recovery-point-offset-checkpoint")
        lines = [line.split() for file in checkpoints for line in file.read_text().splitlines()[2:]]
        synced = {f"{topic}-{index}": int(offset) for topic, index, offset in lines}
        # A log with `flush.messages=1` is synced beyond its checkpoint, and the journal knows how far.
        journal = b"".join(file.read_bytes() for file in node.data.glob("*/journal/*"))
        for topic in world.plan.topics:
            for log in sorted(node.data.glob(f"*/{topic.name}-[0-9]")):
                last = max(log.glob("*.log"), default=None)
                if last and log.name.encode() not in journal and int(last.stem) >= synced.get(log.name, 0):
                    size = dice.randint(0, last.stat().st_size)
                    world.journal.write("cuts", f"{last} to {size} bytes")
                    with last.open("r+b") as file:
                        file.truncate(size)
    world.settle()


@fault
def remove_segments(world: World, dice: Random) -> None:
    """Somebody frees a crowded disk by removing old segments. Later it gets room, and a restart as the manual says."""
    node = world.mortal(dice, lambda it: it.is_broker)
    names = [topic.name for topic in world.plan.topics if not topic.kinds & {"compacted", *IN_THE_STORE}]
    with ExitStack() as disk:
        with taken_down(world, node, signal.SIGTERM):
            # `Allowed.STAYS_SHORT`
            partitions = [it for it in patiently(world.main.view.partitions) if len(set(it.in_sync) - {node.id}) > 1]
            spared = [f"{it.topic}-{it.id}" for it in partitions if it.topic in names]
            for log in sorted(log for name in spared for log in node.data.glob(f"*/{name}")):
                files = segments(node, log.name)
                world.journal.write("removes", f"{len(files) // 2} of {len(files)} segments from {log}")
                for file in [file for it in files[: len(files) // 2] for file in log.glob(f"{it.stem}.*")]:
                    file.unlink()
            disk.enter_context(crowded(world, node, 128 << 20, dice.choice([0, 115 << 20, 115 << 20])))
        for _ in range(3):
            a_while(world, dice)
    world.main.restart(node)
    world.settle()
