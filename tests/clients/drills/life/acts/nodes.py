"""Maintenance of nodes."""

import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from drills.life.desk import NotNow
from drills.life.operators import Operator, act
from drills.life.patience import Patience, patiently
from drills.life.rules import Finding, Rule
from drills.life.site import Site
from drills.life.world import World
from support.node import write_properties
from support.nodes import Member


def give_share_back(world: World, broker: Member) -> None:
    def attempt() -> None:
        # The command refuses while partitions move.
        world.hasten_moves()
        world.main.must("drain", "--undo", broker.id)

    with world.moves():
        patiently(attempt)


@act("drain")
def drain(operator: Operator) -> None:
    """Drains a broker, restarts it if the command calls that safe, and gives it its share back later."""
    world, dice = operator.world, operator.dice
    broker = world.mortal(dice, lambda it: it.is_broker)

    with world.desk.claim("a drain"):
        world.desk.chores["a drain"] = partial(give_share_back, world, broker)
        with world.moves():
            outcome = operator.give("drain", *dice.choice([[], [], ["--replicas"]]), broker.id)
        if outcome.is_done and dice.random() < 0.5:
            with world.harm():
                world.main.restart(broker)


@act("roll")
def roll(operator: Operator) -> None:
    """Lets `roll` stop some nodes, and starts them again as systemd would."""
    world, site = operator.world, operator.world.main
    nodes = operator.dice.sample(world.mortals(), 2)
    with world.harm(), ThreadPoolExecutor(thread_name_prefix="roll") as threads:
        world.settle()
        earlier = {node.id: node.process.pid for node in nodes}
        cases = " ".join(f"{id_}) kill {pid};;" for id_, pid in earlier.items())
        words = ["--nodes", ",".join(map(str, earlier)), "--accept-harm", "--restart", f"case {{id}} in {cases} esac"]
        rolling = threads.submit(site.tool, "roll", *words, seconds=operator.dice.choice([3, Patience.brief()]))
        while not rolling.done():
            for node in nodes:
                if not node.is_running():
                    site.launch(node)
            time.sleep(0.2)

        left_out = [node for node in nodes if node.process.pid == earlier[node.id]]
        # A node that an interrupted roll has told to stop must not end unnoticed.
        for node in left_out:
            site.restart(node)
        site.await_serving(*nodes)
        if rolling.result().is_done and left_out:
            raise Finding(Rule.FALSE_WORD, "vltava roll", f"it has succeeded without node {left_out[0].id}")


def voters(site: Site) -> dict[int, str]:
    """The directory id of each voter that has caught up."""
    text = site.must("metadata-quorum", "describe", "--replication")
    rows = re.findall(r"^(\d+)\s+(\S+)\s+\d+\s+(\d+)\s.*(?:Leader|Follower)\s*$", text, re.MULTILINE)
    return {int(id_): directory for id_, directory, lag in rows if int(lag) <= 10}


def check_quorum(site: Site) -> dict[int, str]:
    if len(found := voters(site)) < len(site.voters):
        raise Finding(Rule.NOT_WHOLE, "the quorum", f"only {list(found)} have caught up")
    return found


def change_vote(site: Site, node: Member, directory: str | None) -> None:
    """Takes the vote from a controller with this directory id, or else gives it one."""
    connection: list[object] = ["--bootstrap-controller", site.controllers]
    words: list[object] = ["remove-controller", "--controller-id", node.id, f"--controller-directory-id={directory}"]
    if directory is None:
        own = site.directory / "controller.properties"
        write_properties(own, node.settings | {"security.protocol": "PLAINTEXT"})
        connection += ["--command-config", own]
        words = ["add-controller"]

    def attempt() -> None:
        said = site.tool("metadata-quorum", *words, connection=connection)
        # An earlier attempt may have worked without an answer.
        status = site.must("metadata-quorum", "describe", "--status").partition("CurrentObservers")[0]
        if bool(re.search(rf'"id": ?{node.id}\b', status)) != (directory is None):
            raise Finding(Rule.REFUSED, f"vltava metadata-quorum {words[0]}", said.text)

    patiently(attempt)


@act("metadata-quorum")
def renew_vote(operator: Operator) -> None:
    world = operator.world
    if not world.plan.has_dynamic_quorum:
        raise NotNow
    node = operator.dice.choice(world.main.voters)
    with world.harm():
        change_vote(world.main, node, patiently(lambda: check_quorum(world.main))[node.id])
        time.sleep(operator.dice.uniform(0, 3))
        change_vote(world.main, node, None)


def has_last_copy(world: World, node: Member) -> bool:
    """Whether a node that is down may have records that no other has (`Allowed.LAST_COPY`)."""
    partitions = patiently(world.main.view.partitions)
    return any(node.id in it.replicas and not set(it.in_sync) - {node.id} for it in partitions)


def empty_disk(world: World, node: Member) -> None:
    world.journal.write("empties", str(node.id))
    subprocess.run(["find", node.data, "-mindepth", "1", "-delete"], check=True)
    world.main.format_node(node)


@act("drain", "cluster", "storage")
def retire_and_add_broker(operator: Operator) -> None:
    """Removes a broker for good, and adds a new one with the same id."""
    world, site = operator.world, operator.world.main
    if not (brokers := [node for node in world.mortals() if not node.is_controller]):
        raise NotNow
    node = operator.dice.choice(brokers)
    with world.desk.claim("a drain"), world.harm(), world.moves():
        world.settle()
        if site.tool("drain", "--replicas", "--accept-harm", "--ignore-racks", "--throttle", "1GB", node.id).is_done:
            site.halt(node, signal.SIGTERM)
            if not has_last_copy(world, node):
                operator.give("cluster", "unregister", "--id", node.id)
                empty_disk(world, node)
            site.launch(node)
            site.await_serving(node)
        give_share_back(world, node)
