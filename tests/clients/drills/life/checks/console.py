"""What the console shows, against what a client sees."""

from drills.life.console import Console
from drills.life.desk import NotNow
from drills.life.patience import Patience, patiently
from drills.life.plan import TopicPlan
from drills.life.rules import Finding, Rule
from drills.life.world import World


def check_newest_records(world: World, topic: TopicPlan) -> None:
    """The page of a topic must have all partitions, each with an end beyond its last acknowledged record."""
    with world.clients.ledger(topic) as ledger:
        last = {record.partition: record.offset for record in ledger.promised()}

    def check() -> None:
        broker = world.main.brokers[len(ledger.acknowledged) % len(world.main.brokers)]
        try:
            shown = Console(world.main, broker.id).look("topic", topic=topic.name)
        except NotNow as error:
            raise Finding(Rule.REFUSED, "console:topic", f"at broker {broker.id}") from error
        ends = {it["partition"]: it["end"] or 0 for it in shown["partitions"]}
        if shown.get("lacks") or any(ends.get(partition, 0) <= offset for partition, offset in last.items()):
            raise Finding(Rule.FALSE_WORD, "console:topic", f"{topic.name} has records at {last}, but shows {shown}")

    patiently(check, Patience.brief())


CHECKS = [check_newest_records]
