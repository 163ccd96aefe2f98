"""Acts on groups and transactions. The groups whose offsets are changed have no members."""

import re
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial

from drills.life.desk import NotNow
from drills.life.operators import Operator, Outcome, act
from drills.life.plan import TopicPlan
from drills.life.rules import Finding, Rule


def some_offset(operator: Operator, topic: TopicPlan) -> int:
    """The offset of one of the last records in partition 0."""
    with operator.world.clients.ledger(topic) as ledger:
        offsets = [record.offset for record in ledger.promised()[-100:] if record.partition == 0]
    if not offsets:
        raise NotNow
    return operator.dice.choice(offsets)


def set_offset(operator: Operator, topic: TopicPlan, offset: int, change: Callable[[], Outcome]) -> None:
    """Changes the offset of the topic's idle group."""
    world, group = operator.world, idle_group(topic)
    with world.clients.ledger(topic) as ledger:
        known = (dict(ledger.ordered_starts), ledger.open_deletions)
    # The undo of the topic's deletion brings back the offsets that it had, also of a group that was deleted since.
    with world.desk.claim(f"what undo keeps of {topic.name}") if offset == -1 else nullcontext():
        committed = partial(world.main.view.committed, group, topic.name)
        operator.set_fact(f"the offset of {group}", offset, committed, change)
    with world.clients.ledger(topic) as ledger:
        # If records were deleted meanwhile, the tool has rightly chosen a later offset.
        if known != (ledger.ordered_starts, ledger.open_deletions):
            world.desk.facts[f"the offset of {group}"].confirmed = []


def idle_group(topic: TopicPlan) -> str:
    return f"{topic.name}-idle"


@act("consumer-groups", "streams-application-reset", is_ordinary=True)
def reset_offsets(operator: Operator) -> None:
    topic = operator.topic()
    offset, group = some_offset(operator, topic), idle_group(topic)
    words = operator.dice.choice(
        [
            ["consumer-groups", "--reset-offsets", "--execute", "--group", group, "--topic", f"{topic.name}:0"],
            ["streams-application-reset", "--application-id", group, "--input-topics", topic.name],
        ]
    )
    set_offset(operator, topic, offset, partial(operator.give, *words, "--to-offset", offset))


@act("consumer-groups")
def delete_offsets(operator: Operator) -> None:
    topic = operator.topic(lambda it: f"the offset of {idle_group(it)}" in operator.world.desk.facts)
    words = operator.dice.choice([["--delete"], ["--delete-offsets", "--topic", topic.name]])
    set_offset(operator, topic, -1, partial(operator.give, "consumer-groups", "--group", idle_group(topic), *words))


@act("share-groups")
def reset_share_group(operator: Operator) -> None:
    # The positions of a share group do not return with its topic, and follow the start of the log.
    topic, site = operator.topic(lambda it: it.may_be_mirrored and "compacted" in it.kinds), operator.world.main
    offset, group = some_offset(operator, topic), f"{topic.name}-queue"

    def read() -> int:
        said = site.tool("share-groups", "--describe", "--group", group)
        # The first reset creates the group, and may have been interrupted.
        if not said.is_done and "GroupIdNotFound" not in said.text:
            raise Finding(Rule.REFUSED, "vltava share-groups", said.text)
        found = re.search(rf"{topic.name}\s+0\s+(\d+)", said.text)
        return int(found[1]) if found else -1

    words = ["--reset-offsets", "--execute", "--group", group, "--topic", f"{topic.name}:0", "--to-offset", offset]
    operator.set_fact(f"the offset of {group}", offset, read, partial(operator.give, "share-groups", *words))


@act("transactions", is_ordinary=True)
def abort_transaction(operator: Operator) -> None:
    topic = operator.topic(lambda it: it.is_transactional)
    operator.give("transactions", "forceTerminateTransaction", "--transactionalId", topic.name)
