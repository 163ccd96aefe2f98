"""Acts on the second cluster: mirrors, and the switch of all clients there and back."""

import time
from collections.abc import Callable
from functools import partial

from drills.life.desk import NotNow
from drills.life.operators import Operator, act
from drills.life.patience import Patience, patiently
from drills.life.plan import TopicPlan
from drills.life.rules import Finding, Rule
from drills.life.settings import jaas
from drills.life.site import Site
from drills.life.world import World


def on_link(source: Site, *words: object) -> list[object]:
    return ["cluster-mirrors", "--mirror", source.name, *words]


def is_mirrored(world: World, topic: str) -> bool:
    return "mirrored" in world.past[topic]


def own_change(site: Site) -> list[object]:
    """The options by which a tool changes a cluster that may have switched its clients away."""
    file = site.write_login("own", jaas("admin", "admin"), client_id="standby")
    return ["--bootstrap-server", site.address, "--command-config", file]


def start_mirror(world: World, topic: TopicPlan) -> None:
    if "encrypted" in topic.kinds:
        # The copy needs a master key of its own cluster.
        count = len(patiently(partial(world.main.view.partitions, topic.name)))
        words = ["--topic", topic.name, "--partitions", count, "--config=encryption.key=life"]
        world.standby.insist("topics", "--create", "--if-not-exists", *words, connection=own_change(world.standby))

    def attempt() -> None:
        said = world.standby.tool(*start_command(world, topic.name))
        if not said.is_done and "is mirroring" not in said.text:
            raise Finding(Rule.REFUSED, "vltava cluster-mirrors --start", said.text)

    patiently(attempt)
    world.past[topic.name].add("mirrored")


def start_command(world: World, topics: str) -> list[object]:
    return on_link(world.main, "--start", "--topics", topics, "--source-config", world.main.admin_file)


@act("cluster-mirrors", is_ordinary=True)
def mirror(operator: Operator) -> None:
    """Begins to copy a topic. If there is a copy, it is thrown away first."""
    world, topic = operator.world, operator.topic(lambda it: it.may_be_mirrored)
    with world.desk.claim(f"the mirror of {topic.name}"):
        if is_mirrored(world, topic.name):
            world.past[topic.name].discard("mirrored")
            deletion = ["topics", "--delete", "--if-exists", "--topic", topic.name]
            world.standby.insist(*deletion, connection=own_change(world.standby))
        start_mirror(world, topic)
        operator.remember(topic, "mirrored")


def pause(operator: Operator, change: Callable[[str], object]) -> None:
    """Lets `change` pause the mirror of a topic, and resumes it later."""
    world = operator.world
    topic = operator.topic(lambda it: is_mirrored(world, it.name)).name
    with world.desk.claim(matter := f"the mirror of {topic}"):
        world.desk.chores[matter] = partial(world.standby.insist, *on_link(world.main, "--topics", topic, "--resume"))
        change(topic)


@act("cluster-mirrors", is_ordinary=True)
def pause_mirror(operator: Operator) -> None:
    main, standby = operator.world.main, operator.world.standby
    pause(operator, lambda topic: operator.give(*on_link(main, "--topics", topic, "--pause"), site=standby))


def switch_to(operator: Operator, site: Site, source: Site) -> None:
    """Moves the clients to `site`, whatever it takes."""
    command = on_link(source, "--switch", "--source-config", source.admin_file, "--execute")
    # Only the main cluster has this user, and the groups begin at the oldest record where they have no offset.
    command.append("--ignore-user=visitor")
    if "--ignore-group" in site.tool("cluster-mirrors", "--help", connection=[]).text:
        command += [f"--ignore-group={topic.name}" for topic in operator.world.plan.topics]
    if operator.dice.random() < 0.5:
        site.tool(*command, seconds=round(operator.dice.uniform(0.05, 2), 2))
        if operator.dice.random() < 0.5:
            site.tool(*command, "--cancel")

    def attempt() -> None:
        if not (said := site.tool(*command, seconds=Patience.calm())).is_done:
            raise Finding(Rule.REFUSED, "vltava cluster-mirrors --switch", said.text)

    try:
        patiently(attempt)
    except Finding:
        # Each attempt may have met a fault, which is a cause for a refusal.
        with operator.world.harm.turn:
            patiently(attempt, 2 * Patience.calm())


def switch_there_and_back(operator: Operator) -> None:
    """This is no act among others, because the main cluster refuses changes meanwhile."""
    world = operator.world
    if not world.plan.switches:
        raise NotNow
    for topic in world.plan.topics:
        if not is_mirrored(world, topic.name):
            start_mirror(world, topic)
    # A topic that is not mirrored is an obstacle.
    others = {it.topic for it in patiently(world.main.view.partitions) if not it.topic.startswith("_")}
    for name in sorted(others - {topic.name for topic in world.plan.topics}):
        world.main.insist("topics", "--delete", "--if-exists", "--topic", name)
    world.desk.facts.pop("the declared topic", None)

    switch_to(operator, world.standby, world.main)
    time.sleep(operator.dice.uniform(0, 15))
    switch_to(operator, world.main, world.standby)
    for topic in world.plan.topics:
        world.past[topic.name].add("switched")
