"""Acts that move replicas and leaders."""

import time
from contextlib import ExitStack

from drills.life.desk import NotNow
from drills.life.operators import Operator, act
from drills.life.patience import Patience, patiently
from drills.life.rules import Finding, Rule
from drills.life.view import Partition
from drills.life.world import HEALER, World

# In bytes a second. A life has so few records that only such throttles make a move last.
THROTTLES = [500, 5000]


def look_up(world: World, partition: Partition) -> Partition:
    found = [it for it in world.main.view.partitions(partition.topic) if it.id == partition.id]
    if not found:
        raise NotNow
    return found[0]


def any_partition(operator: Operator, topic: str | None = None) -> Partition:
    if not (partitions := operator.world.main.view.partitions(topic)):
        raise NotNow
    return operator.dice.choice(partitions)


@act("reassign-partitions", is_ordinary=True)
def reassign(operator: Operator) -> None:
    """Moves a partition, perhaps to more or fewer replicas, and then verifies or cancels that."""
    world, dice = operator.world, operator.dice
    if dice.random() < 0.8:
        topic, factor = operator.topic().name, dice.choice([1, 2, 3, 3, 3])
    else:
        topic, factor = any_partition(operator).topic, 3
    own = world.moves_of[topic]
    own_before, moves_before, harm_before = own.ended, world.moves.ended, world.harm.ended
    with own():
        before = any_partition(operator, topic)
        target = dice.sample([broker.id for broker in world.main.brokers], factor)
        log_dirs = [str(dice.choice(["any", *world.main.log_dirs(world.main.servers[it])])) for it in target]
        entry = {"topic": before.topic, "partition": before.id, "replicas": target}
        file = world.file_of_partitions(entry | ({"log_dirs": log_dirs} if dice.random() < 0.3 else {}))
        command = ["reassign-partitions", "--reassignment-json-file", file]
        throttle = dice.choice([[], *(["--throttle", it] for it in THROTTLES)])
        outcome = operator.give(*command, "--execute", "--additional", *throttle)
        time.sleep(dice.uniform(0, 3))
        ending = dice.choice(["--verify", "--cancel"])
        said = world.main.tool(*command, ending)

        def check() -> None:
            now = look_up(world, before)
            if own.begun > own_before + 1 or world.moves.begun > moves_before or world.harm.begun > harm_before:
                return
            story = f"{before} was moved to {target}, and is now {now}: {said.text}"
            if ending == "--cancel" and set(now.replicas) not in (set(before.replicas), set(target)):
                raise Finding(Rule.FALSE_WORD, "vltava reassign-partitions --cancel", story)
            if ending == "--verify" and "is completed" in said.text and not set(target) <= set(now.in_sync):
                raise Finding(Rule.FALSE_WORD, "vltava reassign-partitions --verify", story)

        if outcome.is_certain and said.is_done and len(before.in_sync) == len(before.replicas):
            # The wait is only for the metadata to arrive. A longer one would let a replica catch up.
            patiently(check, Patience.brief() / 10)


@act("leader-election", is_ordinary=True)
def elect(operator: Operator) -> None:
    operator.give("leader-election", "--election-type", "preferred", "--all-topic-partitions")


@act("rebalance")
def rebalance(operator: Operator) -> None:
    with operator.world.moves():
        operator.give("rebalance", operator.dice.choice(["--execute", "--execute", "--cancel"]))


@act("rebalance", is_ordinary=True)
def raise_factor(operator: Operator) -> None:
    """Gives a topic three replicas. The command is interrupted, and the throttled moves go on."""
    short = {it.topic for it in operator.world.main.view.partitions() if len(it.replicas) < 3}
    topic = operator.topic(lambda it: it.name in short)
    words = ["--topic", topic.name, "--replication-factor", 3, "--throttle", operator.dice.choice(THROTTLES)]
    with operator.world.moves_of[topic.name]():
        operator.world.main.tool("rebalance", "--execute", *words, seconds=operator.dice.uniform(1, 8))


@act("configs")
def let_healer_work(operator: Operator) -> None:
    world = operator.world
    command = ["configs", "--alter", "--entity-type", "brokers", "--entity-default"]
    with world.desk.claim(HEALER):
        healing = ExitStack()
        healing.enter_context(world.moves())
        healing.callback(world.main.insist, *command, "--delete-config", "healer.level")
        world.desk.chores[HEALER] = healing.close
        operator.give(*command, "--add-config", "healer.level=on")
