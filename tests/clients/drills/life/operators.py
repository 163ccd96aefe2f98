"""What operators do, as the manual describes it. A command may fail while the cluster has faults."""

import re
import signal
import time
from collections.abc import Callable
from random import Random

from drills.life.ledger import Finding
from drills.life.plan import IN_THE_STORE
from drills.life.site import Partition, Said, Site, patiently
from drills.life.world import LINK, World

Act = Callable[[World, Random], None]
PARTITIONS_MAX = 6

#: Each act by its name, and the commands that some act runs.
ACTS: dict[str, Act] = {}
COMMANDS: set[str] = set()


def act(*commands: str) -> Callable[[Act], Act]:
    """Declares an act that runs these commands."""

    def declare(function: Act) -> Act:
        ACTS[function.__name__] = function
        COMMANDS.update(commands)
        return function

    return declare


def sloppily(site: Site, dice: Random, *words: object) -> Said:
    """Runs a command, and now and then interrupts it first, or gives it twice."""
    if dice.random() < 0.2:
        site.tool(*words, seconds=round(dice.uniform(0.02, 2), 2))
    if dice.random() < 0.2:
        site.tool(*words, seconds=20)
    return site.tool(*words, seconds=20)


def some_partition(world: World, dice: Random, name: str | None = None) -> Partition | None:
    """A partition of this topic, or of any, also an internal one."""
    partitions = world.main.partitions(name)
    return dice.choice(partitions) if partitions else None


@act("topics")
def add_partition(world: World, dice: Random) -> None:
    if (topic := world.topic(dice)) and 0 < (count := len(world.main.partitions(topic.name))) < PARTITIONS_MAX:
        sloppily(world.main, dice, "topics", "--alter", "--topic", topic.name, "--partitions", count + 1)


@act("configs")
def change_setting(world: World, dice: Random) -> None:
    values = {
        "segment.ms": ["1000", "10000"],
        "compression.type": ["producer", "lz4", "zstd"],
        "flush.messages": ["1", "999"],
    }
    key = dice.choice(list(values))
    change = dice.choice([["--add-config", f"{key}={dice.choice(values[key])}"], ["--delete-config", key]])
    if topic := world.topic(dice):
        sloppily(world.main, dice, "configs", "--alter", "--topic", topic.name, *change)


@act("configs")
def encrypt_late(world: World, dice: Random) -> None:
    if topic := world.topic(dice, lambda it: it.kind not in IN_THE_STORE and not it.may_be_mirrored):
        world.main.insist("configs", "--alter", "--topic", topic.name, "--add-config", "encryption.key=life")
        world.encrypted_late.add(topic.name)


@act("delete-records")
def delete_records(world: World, dice: Random) -> None:
    if not (topic := world.topic(dice, lambda it: it.kind != "compacted")):
        return
    with world.clients.lock:
        ledger = world.clients.ledgers[topic.name]
        if not (promised := ledger.promised()):
            return
        partition, offset, _ = dice.choice(promised)
        ledger.ordered_starts[partition] = offset

    file = world.file_of_partitions({"topic": topic.name, "partition": partition, "offset": offset})
    said = sloppily(world.main, dice, "delete-records", "--offset-json-file", file)
    if said.is_done and "low_watermark" in said.text:
        with world.clients.lock:
            ledger.confirmed_starts[partition] = max(offset, ledger.confirmed_starts.get(partition, 0))


@act("reassign-partitions")
def reassign(world: World, dice: Random) -> None:
    topic = world.topic(dice) if dice.random() < 0.7 else None
    if not (partition := some_partition(world, dice, topic.name if topic else None)):
        return
    replicas = dice.sample([broker.id for broker in world.main.brokers], dice.choice([2, 3, 3]) if topic else 3)
    file = world.file_of_partitions({"topic": partition.topic, "partition": partition.id, "replicas": replicas})
    command = ["reassign-partitions", "--reassignment-json-file", file]
    sloppily(world.main, dice, *command, "--execute", "--additional", *dice.choice([[], ["--throttle", 5000]]))
    time.sleep(dice.uniform(0, 3))
    sloppily(world.main, dice, *command, dice.choice(["--verify", "--verify", "--cancel"]))


@act("leader-election")
def elect(world: World, dice: Random) -> None:
    sloppily(world.main, dice, "leader-election", "--election-type", "preferred", "--all-topic-partitions")


@act("rebalance")
def rebalance(world: World, dice: Random) -> None:
    topic = world.topic(dice)
    raising = ["--topic", topic.name, "--replication-factor", "3"] if topic else []
    sloppily(world.main, dice, "rebalance", *dice.choice([["--execute"], ["--execute", *raising], ["--cancel"]]))


@act("drain")
def drain(world: World, dice: Random) -> None:
    """Drains a broker, restarts it if the command calls that safe, and gives it its share back."""
    broker, options = world.mortal(dice, lambda it: it.is_broker), dice.choice([[], [], ["--replicas"]])
    if sloppily(world.main, dice, "drain", *options, broker.id).is_done:
        with world.harm:
            world.main.halt(broker, signal.SIGTERM)
            world.main.launch(broker)
    time.sleep(dice.uniform(0, 5))
    world.main.insist("drain", "--undo", broker.id)


@act("topics", "undo")
def delete_and_undo(world: World, dice: Random) -> None:
    if not (topic := world.topic(dice, lambda it: not it.may_be_mirrored and it.kind not in IN_THE_STORE)):
        return

    def check_is(expected: bool) -> None:
        if bool(world.main.partitions(topic.name)) != expected:
            raise Finding("a command says what is not so", f"{topic.name} {'is gone' if expected else 'exists'}")

    # A lost or full disk loses what undo keeps, as the manual says.
    with world.harm, world.clients.paused(topic):
        patiently(world.main.check_whole)
        world.main.insist("topics", "--delete", "--if-exists", "--topic", topic.name)
        patiently(lambda: check_is(False))
        time.sleep(dice.uniform(0, 3))
        acts = re.findall(
            rf"^(\w+) .* topic {topic.name}: deleted(?! \(restored)", world.main.tool("undo").text, re.MULTILINE
        )
        if not acts:
            raise Finding("undo does not know a deletion", topic.name)
        if not sloppily(world.main, dice, "undo", acts[-1], "--execute").is_done:
            world.main.insist("undo", acts[-1], "--execute", "--force")
        patiently(lambda: check_is(True))
        world.restored.add(topic.name)


@act("cluster-mirrors")
def mirror(world: World, dice: Random) -> None:
    """Begins to copy a topic, or pauses its mirror for a moment."""
    if not (topic := world.topic(dice, lambda it: it.may_be_mirrored)):
        return
    command = ["cluster-mirrors", "--mirror", LINK, "--topics", topic.name]
    if topic.name in world.mirrored:
        sloppily(world.standby, dice, *command, "--pause")
        time.sleep(dice.uniform(0, 5))
        world.standby.insist(*command, "--resume")
    elif sloppily(world.standby, dice, *command, "--start", "--source-config", world.main.admin_file).is_done:
        world.mirrored.add(topic.name)


@act("backup", "restore")
def back_up(world: World, dice: Random) -> None:
    """Adds to the backups that the next calm period restores."""
    # The manual forbids two backups into one place at once.
    if world.backing_up.acquire(blocking=False):
        try:
            sloppily(world.main, dice, *world.backup_command())
        finally:
            world.backing_up.release()


@act("transactions")
def abort_transaction(world: World, dice: Random) -> None:
    if topic := world.topic(dice, lambda it: it.is_transactional):
        world.main.tool("transactions", "forceTerminateTransaction", "--transactionalId", topic.name, seconds=20)
