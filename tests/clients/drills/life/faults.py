"""How the world misbehaves, within what Vltava promises to survive. Each fault ends before its function returns."""

import resource
import shutil
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from random import Random

from drills.life.ledger import Finding
from drills.life.operators import Act
from drills.life.site import DISK_SIZE, FIRST_GROUP, patiently
from drills.life.world import SURVIVOR, World
from support.nodes import Member

#: Each fault by its name. The caller holds `World.harm`.
FAULTS: dict[str, Act] = {}


def fault(function: Act) -> Act:
    FAULTS[function.__name__] = function
    return function


def a_while(dice: Random) -> None:
    """Waits, often for longer than the sessions of brokers last."""
    time.sleep(dice.uniform(0, 14))


@fault
def restart(world: World, dice: Random) -> None:
    node = world.mortal(dice)
    world.main.halt(node, dice.choice([signal.SIGTERM, signal.SIGKILL]))
    a_while(dice)
    world.main.launch(node)


@fault
def kill_several(world: World, dice: Random) -> None:
    nodes = [node for node in world.main.servers.values() if node.id != SURVIVOR and dice.random() < 0.7]
    for node in nodes:
        world.main.halt(node, signal.SIGKILL)
    for node in dice.sample(nodes, len(nodes)):
        time.sleep(dice.uniform(0, 2))
        world.main.launch(node)


@fault
def kill_standby(world: World, dice: Random) -> None:
    node = world.standby.brokers[0]
    world.standby.halt(node, signal.SIGKILL)
    a_while(dice)
    world.standby.launch(node)


@fault
def freeze(world: World, dice: Random) -> None:
    node = dice.choice(list(world.main.servers.values()))
    world.journal.write("freezes", str(node.id))
    node.process.send_signal(signal.SIGSTOP)
    a_while(dice)
    node.process.send_signal(signal.SIGCONT)


@fault
def cut_link(world: World, dice: Random) -> None:
    """Drops what a node sends to some others, or all that it sends."""
    node, *others = dice.sample(list(world.main.servers.values()), dice.randint(1, 4))
    ports = ", ".join(f"{other.port}, {other.controller_port}" for other in others)
    rule = f"meta skgid {FIRST_GROUP + node.id} {f'tcp dport {{ {ports} }}' if others else ''} drop"
    world.journal.write("cuts", f"{node.id} from {[other.id for other in others] or 'all'}")
    subprocess.run(
        ["nft", f"table inet life {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}"], check=True
    )
    a_while(dice)
    subprocess.run(["nft", "delete table inet life"], check=True)


@fault
def fill_disk(world: World, dice: Random) -> None:
    node = dice.choice(world.main.brokers)
    world.journal.write("fills", str(node.id))
    # The margin is for what the node writes meanwhile: a disk cannot shrink below its contents.
    size = shutil.disk_usage(node.data).used + (1 << 20)
    subprocess.run(["mount", "-o", f"remount,size={size}", node.data], check=False, capture_output=True)
    with suppress(OSError), open(node.data / "ballast", "wb", buffering=0) as ballast:
        ballast.write(bytes(2 << 20))
    a_while(dice)
    (node.data / "ballast").unlink(missing_ok=True)
    subprocess.run(["mount", "-o", f"remount,size={DISK_SIZE}", node.data], check=True)


@fault
def take_descriptors(world: World, dice: Random) -> None:
    pid = dice.choice(world.main.brokers).process.pid
    limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    count = len(list(Path(f"/proc/{pid}/fd").iterdir()))
    world.journal.write("limits", f"process {pid} to its {count} descriptors")
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (count, limits[1]))
    a_while(dice)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)


@fault
def fail_store(world: World, dice: Random) -> None:
    store = world.main.store
    if dice.random() < 0.5:
        store.faults(away=True)
    else:
        store.faults(delay=0.1, busy=0.2, lost=0.2)
    a_while(dice)
    store.faults()


def take_down_whole(world: World, node: Member, how: signal.Signals) -> None:
    """Stops a node whose records all have a copy elsewhere, so that its files may be harmed."""
    patiently(world.main.check_whole)
    patiently(lambda: check_quorum(world))
    world.main.halt(node, how)


def check_quorum(world: World) -> None:
    said = world.main.tool("metadata-quorum", "describe", "--replication", seconds=20)
    rows = [line.split() for line in said.text.splitlines() if line.rstrip().endswith(("Leader", "Follower"))]
    if len(rows) < len(world.main.voters) or any(int(row[3]) > 10 for row in rows):
        raise Finding("a controller does not catch up", said.text)


def bring_back(world: World, node: Member) -> None:
    world.main.launch(node)
    # Until its old session has ended, the metadata still shows the broker as it was.
    world.main.insist("cluster", "status")


@fault
def replace_disk(world: World, dice: Random) -> None:
    node = world.mortal(dice)
    take_down_whole(world, node, signal.SIGKILL)
    world.journal.write("empties", str(node.id))
    subprocess.run(["find", node.data, "-mindepth", "1", "-delete"], check=True)
    world.main.format_node(node)
    bring_back(world, node)


@fault
def lose_unsynced(world: World, dice: Random) -> None:
    """Kills a broker, and cuts off the ends of its logs, as a power failure does."""
    if world.plan.syncs_each_record:
        return
    node = world.mortal(dice, lambda it: it.is_broker)
    take_down_whole(world, node, signal.SIGKILL)
    checkpoint = node.data / "recovery-point-offset-checkpoint"
    lines = checkpoint.read_text().splitlines()[2:] if checkpoint.exists() else []
    synced = {f"{topic}-{index}": int(offset) for topic, index, offset in map(str.split, lines)}
    for topic in world.plan.topics:
        for log in sorted(node.data.glob(f"{topic.name}-[0-9]")):
            last = max(log.glob("*.log"), default=None)
            if last and int(last.stem) >= synced.get(log.name, 0):
                size = dice.randint(0, last.stat().st_size)
                world.journal.write("cuts", f"{last} to {size} bytes")
                with last.open("r+b") as file:
                    file.truncate(size)
    bring_back(world, node)


@fault
def remove_segments(world: World, dice: Random) -> None:
    """Removes the oldest segments of a log by hand, as people do on a full disk."""
    node = world.mortal(dice, lambda it: it.is_broker)
    take_down_whole(world, node, signal.SIGTERM)
    if logs := sorted(node.data.glob("plain*-[0-9]")):
        segments = sorted(dice.choice(logs).glob("*.log"))
        for segment in segments[: len(segments) // 2]:
            world.journal.write("removes", str(segment))
            for file in segment.parent.glob(f"{segment.stem}.*"):
                file.unlink()
    bring_back(world, node)
