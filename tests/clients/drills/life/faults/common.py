"""The list of faults, and how long a fault lasts."""

import time
from collections.abc import Callable
from random import Random

from drills.life.patience import Patience
from drills.life.plan import TopicPlan
from drills.life.watchers import await_writes
from drills.life.world import World
from support.nodes import Member

Fault = Callable[[World, Random], None]

#: Each fault by its name. The caller holds `World.harm`.
FAULTS: dict[str, Fault] = {}


def fault(function: Fault) -> Fault:
    FAULTS[function.__name__] = function
    return function


def a_while(world: World, dice: Random) -> None:
    """Waits, often for longer than the sessions of brokers last."""
    time.sleep(dice.uniform(0, world.fault_seconds))


def endure(world: World, dice: Random, node: Member, what: str) -> None:
    """Lets the fault of one node last for a while, and sometimes until writes go on without that node."""
    a_while(world, dice)

    def is_excused(topic: TopicPlan) -> bool:
        """`Allowed.TOO_FEW_REPLICAS`"""
        names = [topic.name, *(["__transaction_state", "__consumer_offsets"] if topic.is_transactional else [])]
        return any(len(set(it.in_sync) - {node.id}) < 2 for it in world.main.view.partitions() if it.topic in names)

    if dice.random() < world.fault_seconds / 30:
        with world.journal.judging():
            await_writes(world, world.plan.topics, Patience.under_fault(), f"while a node {what}", is_excused)
