"""Nodes that stop, die, hang, or run out of file descriptors."""

import resource
import signal
import socket
import subprocess
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random

from drills.life.console import Console
from drills.life.desk import NotNow
from drills.life.faults.common import a_while, endure, fault
from drills.life.rules import Finding, Rule
from drills.life.site import FIRST_GROUP
from drills.life.world import World
from support.nodes import Member


def check_alarm(world: World, node: Member) -> None:
    """Neither the status nor the console may call a cluster well that has just lost a node with a broker."""
    if not node.is_broker:
        return
    if (said := world.main.tool("cluster", "status")).is_done:
        raise Finding(Rule.NO_ALARM, "vltava cluster status", f"broker {node.id} is down: {said.text}")
    with suppress(NotNow):
        health = Console(world.main, next(it.id for it in world.main.brokers if it is not node)).look("health")
        if health["state"] == "well":
            raise Finding(Rule.NO_ALARM, "console:health", f"broker {node.id} is down: {health}")


@fault
def restart(world: World, dice: Random) -> None:
    node = world.mortal(dice)
    world.main.halt(node, dice.choice([signal.SIGTERM, signal.SIGKILL]))
    with world.journal.judging():
        check_alarm(world, node)
    endure(world, dice, node, "is down")
    world.main.launch(node)
    world.main.await_serving(node)


@fault
def kill_several(world: World, dice: Random) -> None:
    """Kills nodes one after the other, so that each may have records that the earlier ones lack."""
    nodes = [node for node in world.mortals() if dice.random() < 0.7]
    survivors = [node for node in world.main.brokers if node not in nodes]
    world.without_survivor |= world.main.logs_on(nodes) - world.main.logs_on(survivors)
    for node in dice.sample(nodes, len(nodes)):
        world.main.halt(node, signal.SIGKILL)
        time.sleep(dice.uniform(0, 0.3))
    for node in dice.sample(nodes, len(nodes)):
        time.sleep(dice.uniform(0, world.fault_seconds / 4))
        world.main.launch(node)
    world.main.await_serving(*nodes)


@fault
def kill_standby(world: World, dice: Random) -> None:
    node = world.standby.brokers[0]
    world.standby.halt(node, signal.SIGKILL)
    a_while(world, dice)
    world.standby.launch(node)
    world.standby.await_serving(node)


@fault
def freeze(world: World, dice: Random) -> None:
    node = dice.choice(list(world.main.servers.values()))
    world.journal.write("freezes", str(node.id))
    node.process.send_signal(signal.SIGSTOP)
    endure(world, dice, node, "is frozen")
    node.process.send_signal(signal.SIGCONT)


def limit_descriptors(node: Member, limit: int) -> None:
    # The command runs in the node's group, because a process may set the limits only of its equals.
    subprocess.run(
        ["prlimit", f"--pid={node.process.pid}", f"--nofile={limit}:"], group=FIRST_GROUP + node.id, check=True
    )


@fault
def leak_connections(world: World, dice: Random) -> None:
    """An application leaks connections to a broker, until it has used up that broker's file descriptors."""
    node = dice.choice([broker for broker in world.main.brokers if broker.is_running()])
    pid = node.process.pid
    limit = 2 * len(list(Path(f"/proc/{pid}/fd").iterdir())) + 300
    world.journal.write("leaks", f"connections to {node.id}, which may have {limit} descriptors")
    with ExitStack() as leaked:
        limit_descriptors(node, limit)
        for _ in range(limit):
            connection = leaked.enter_context(socket.socket())
            connection.setblocking(False)
            connection.connect_ex(("127.0.0.1", node.port))
        endure(world, dice, node, "lacks descriptors")
    if node.is_running():
        limit_descriptors(node, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
