"""The records of each topic, and what its group has got."""

from drills.life.patience import patiently
from drills.life.plan import TopicPlan
from drills.life.rules import Finding, Rule
from drills.life.site import Site
from drills.life.world import World


def close_deletions(world: World, topic: TopicPlan) -> None:
    """Learns how far the deletions have gone that named no offset."""
    ledger, view = world.clients.ledgers[topic.name], world.main.view
    if not ledger.open_deletions:
        return
    found = [patiently(lambda: view.starts(topic.name))]
    # Each replica runs the retention by itself, so a later leader may have deleted more than this one.
    if age_ms := ledger.short_retention_ms:
        found.append(patiently(lambda: view.first_younger(topic.name, age_ms)))
    with world.clients.ledger(topic) as ledger:
        for starts in found:
            ledger.take_deletion(starts, is_confirmed=False)
        ledger.open_deletions, ledger.short_retention_ms = 0, None


def judge_topic(world: World, topic: TopicPlan, site: Site) -> None:
    found = site.view.read(topic.name)
    with world.clients.ledger(topic) as ledger:
        ledger.judge_contents(found)
        ledger.judge_offsets(found)
        ledger.judge_deletions(found, ledger.confirmed_starts)


def check_topic(world: World, topic: TopicPlan) -> None:
    # The markers of the last transaction may still be on their way. Any other record must be there at once.
    patiently(lambda: judge_topic(world, topic, world.main), None if topic.is_transactional else 0.001)


def check_group(world: World, topic: TopicPlan) -> None:
    def check() -> None:
        with world.clients.ledger(topic) as ledger:
            ledger.judge_group()

    patiently(check)


def check_progress(world: World, topic: TopicPlan) -> None:
    def check() -> None:
        offset = world.main.view.committed(f"{topic.name}-progress", topic.name)
        with world.clients.ledger(topic) as ledger:
            ledger.judge_progress(offset)

    if topic.is_transactional:
        patiently(check)


def check_replicas(world: World) -> None:
    """A reader meets only the leader's records, so the brokers compare the others with those."""
    connection = ["--broker-list", world.main.address, "--command-config", world.main.admin_file]
    if (said := world.main.tool("replica-verification", "--compare", connection=connection)).code == 1:
        raise Finding(Rule.REPLICAS, world.main.name, said.text)


CHECKS = [check_topic, check_group, check_progress]
