"""What is judged while a storm goes on."""

import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from random import Random

from confluent_kafka import KafkaException

from drills.life.patience import Patience, patiently
from drills.life.plan import TopicPlan
from drills.life.rules import Finding, Rule
from drills.life.world import World


def await_writes(
    world: World, topics: Iterable[TopicPlan], seconds: float, when: str, is_excused: Callable[[TopicPlan], bool]
) -> None:
    """Waits until each of the topics has taken new records in all partitions, or has been excused."""
    with world.clients.lock:
        waiting = {topic: max(world.clients.ledgers[topic.name].newest) for topic in topics}

    def check() -> None:
        for topic, last_number in list(waiting.items()):
            with world.clients.ledger(topic) as ledger:
                has_gone_on = ledger.has_gone_on(last_number)
            if has_gone_on or is_excused(topic):
                del waiting[topic]
        for topic in waiting:
            partitions = world.main.view.partitions(topic.name)
            raise Finding(Rule.WRITES_STOP, f"{topic.name} {when}", f"for {seconds:.0f} s, with {partitions}")

    patiently(check, seconds)


def watch_writes(world: World, _: Random) -> None:
    """Operators alone, without a fault and without the stop of a node, must not hold the writers up."""
    harm_before = world.harm.ended
    topics, seconds = world.plan.topics, Patience.brief()
    await_writes(world, topics, seconds, "under ordinary work", lambda _: world.harm.begun > harm_before)


def read_again(world: World, dice: Random) -> None:
    """A new reader begins at the oldest record of a topic. It may get stuck, but must get nothing wrong."""
    topic, began = dice.choice(world.plan.topics), time.thread_time()
    with world.clients.ledger(topic) as ledger:
        starts = dict(ledger.confirmed_starts)
    with suppress(KafkaException):
        found = world.main.view.read(topic.name, seconds=4)
        with world.clients.ledger(topic) as ledger:
            ledger.judge_part(found)
            ledger.judge_offsets(found)
            ledger.judge_deletions(found, starts)
            ledger.judge_gaps(found)
    # Leave the CPU to the cluster, however long the topics have become.
    time.sleep(10 * (time.thread_time() - began))
