"""Mistakes that are taken back."""

import re
import time
from collections.abc import Callable
from functools import partial

from drills.life.desk import NotNow
from drills.life.operators import Operator, act
from drills.life.patience import Patience, patiently
from drills.life.plan import IN_THE_STORE, TopicPlan
from drills.life.rules import Finding, Rule
from drills.life.world import World


def may_be_undone(topic: TopicPlan) -> bool:
    return not topic.may_be_mirrored and not topic.kinds & IN_THE_STORE


def check_exists(world: World, topic: str, is_expected: bool, command: str) -> None:
    if bool(world.main.view.partitions(topic)) != is_expected:
        raise Finding(
            Rule.FALSE_WORD, command, f"it has succeeded, but {topic} {'is gone' if is_expected else 'exists'}"
        )


def listed_acts(world: World, topic: str, what: str) -> list[str]:
    """The ids of the acts on a topic whose description begins with the pattern `what`, the latest last."""
    return re.findall(rf"^(\w+) .* topic {topic}: {what}", world.main.tool("undo").text, re.MULTILINE)


def delete_and_restore(
    operator: Operator, delete: Callable[[TopicPlan], object], restore: Callable[[str], bool]
) -> None:
    """Deletes a topic and brings it back. `restore` gets the id of the act, and tells whether it has succeeded."""
    world, topic = operator.world, operator.topic(may_be_undone)

    def find_act() -> str:
        if not (acts := listed_acts(world, topic.name, r"deleted(?!.*\(restored)")):
            raise Finding(Rule.FALSE_WORD, "vltava undo", f"it does not list the deletion of {topic.name}")
        return acts[-1]

    # No fault may take what undo keeps (`Allowed.UNDO_NEEDS_DISKS`).
    with world.desk.claim(f"what undo keeps of {topic.name}"), world.harm():
        world.settle()
        with world.clients.paused(topic):
            delete(topic)
            patiently(lambda: check_exists(world, topic.name, False, "the deletion of a topic"))
            time.sleep(operator.dice.uniform(0, 3))
            deletion = patiently(find_act)
            if not restore(deletion):
                force(world, deletion)
            patiently(lambda: check_exists(world, topic.name, True, "the undo of a deletion"))
    operator.remember(topic, "restored")


def force(world: World, deletion: str) -> None:
    """Undoes a deletion in spite of warnings (`Allowed.UNDO_WARNS`)."""
    command = ["undo", deletion, "--execute", "--force"]
    try:
        patiently(lambda: world.main.must(*command), seconds=Patience.brief())
    except Finding as finding:
        world.journal.enter(finding)
        # The life needs its topic, so remove whatever may be in the way.
        for matter in list(world.desk.chores):
            world.desk.finish(matter)
        world.main.insist(*command)


def delete_topic(world: World, topic: TopicPlan) -> None:
    world.main.insist("topics", "--delete", "--if-exists", "--topic", topic.name)


@act("topics", "undo")
def delete_and_undo(operator: Operator) -> None:
    delete_and_restore(
        operator,
        partial(delete_topic, operator.world),
        lambda deletion: operator.give("undo", deletion, "--execute").is_done,
    )


@act("undo")
def undo_deleted_records(operator: Operator) -> None:
    """Brings deleted records into a new topic, where they must be as they were written."""
    world = operator.world
    topic = operator.topic(lambda it: "shortened" in world.past[it.name] and not it.kinds & {"masked", *IN_THE_STORE})
    if not (acts := listed_acts(world, topic.name, r"\d+ records? deleted")):
        raise NotNow
    name = f"returned{operator.dice.randrange(1 << 30)}"
    with world.desk.claim(name):
        world.desk.chores[name] = lambda: world.main.insist("topics", "--delete", "--if-exists", "--topic", name)
        if operator.give("undo", operator.dice.choice(acts), "--as", name, "--execute").is_done:
            found = world.main.view.read(name, seconds=10)
            with world.clients.ledger(topic) as ledger:
                ledger.judge_part(found)
                ledger.judge_offsets(found)


@act("undo")
def purge(operator: Operator) -> None:
    topic = operator.topic(lambda it: not it.kinds & IN_THE_STORE and not it.table)
    with operator.world.desk.claim(f"what undo keeps of {topic.name}"):
        operator.give("undo", "--purge", "--topic", topic.name, "--execute")
