"""Runs the random life of a real cluster, and exits with 1 at the first broken rule."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

from confluent_kafka import KafkaException

from drills.life import checks, plan
from drills.life.faults import FAULTS
from drills.life.ledger import Finding
from drills.life.operators import ACTS
from drills.life.site import patiently
from drills.life.world import World
from support.apache_kafka import class_path
from support.node import binary

# How long the operators and the faults are at work between two calm periods.
STORM_SECONDS = 50
OPERATORS = 2
# Set in the process that has a network and mounts of its own.
INSIDE = "VLTAVA_LIFE_IS_INSIDE"


def parse() -> argparse.Namespace:
    names = sorted(ACTS | FAULTS)
    parser = argparse.ArgumentParser(prog="scripts/life", description=__doc__, epilog=f"Acts: {', '.join(names)}.")
    parser.add_argument("--seed", type=int, default=Random().randrange(1 << 20))
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--only", nargs="+", default=names, choices=names, metavar="ACT", help="use only these acts")
    parser.add_argument("--without", nargs="+", default=[], choices=names, metavar="ACT", help="leave these acts out")
    parser.add_argument("--earlier", metavar="PROGRAM", help="begin with this release, and upgrade in the second storm")
    return parser.parse_args()


def keep_acting(world: World, names: list[str], dice: Random, is_over: threading.Event) -> Counter[str]:
    """Picks acts until the storm is over, and counts them."""
    done: Counter[str] = Counter()
    try:
        while names and not is_over.wait(dice.uniform(0, 3)):
            name = dice.choice(names)
            done[name] += 1
            try:
                if name in FAULTS:
                    with world.harm:
                        world.journal.write("begins", name)
                        FAULTS[name](world, dice)
                        world.journal.write("ends", name)
                else:
                    ACTS[name](world, dice)
            except KafkaException as error:
                world.journal.write("gives up", f"{name}: {error}")
    except BaseException:
        is_over.set()
        raise
    return done


def upgrade(world: World) -> None:
    """Restarts the nodes in turn with the present program."""
    for site in (world.standby, world.main):
        site.program = world.program
        for node in site.servers.values():
            with world.harm:
                patiently(site.check_whole)
                site.halt(node, signal.SIGTERM)
                site.launch(node)


def storm(world: World, names: list[str], dice: Random, with_upgrade: bool) -> Counter[str]:
    is_over = threading.Event()
    choices = [[name for name in names if name in FAULTS]] + OPERATORS * [[name for name in names if name in ACTS]]
    with ThreadPoolExecutor(thread_name_prefix="hand") as threads:
        hands = [threads.submit(keep_acting, world, own, Random(dice.random()), is_over) for own in choices]
        try:
            if with_upgrade:
                upgrade(world)
            is_over.wait(STORM_SECONDS)
        finally:
            is_over.set()
        return sum((hand.result() for hand in hands), Counter())


def live(world: World, options: argparse.Namespace) -> None:
    names = [name for name in options.only if name not in options.without]
    dice, began, storms = Random(options.seed), time.monotonic(), 0
    world.begin()
    while storms == 0 or time.monotonic() - began < 60 * options.minutes:
        storms += 1
        done = storm(world, names, dice, with_upgrade=storms == 2 and options.earlier is not None)
        world.journal.write("calm", "begins")
        figures = checks.check_all(world)
        records = sum(len(ledger.acknowledged) for ledger in world.clients.ledgers.values())
        print(f"{time.monotonic() - began:.0f} s: {done.total()} more acts, {records} records; {figures}")


def main() -> int:
    options = parse()
    if INSIDE not in os.environ:
        # Maven needs the machine's network.
        class_path()
        command = ["unshare", "--net", "--mount", sys.executable, "-u", "-m", "drills.life", *sys.argv[1:]]
        os.execvpe("unshare", command, os.environ | {INSIDE: "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    directory = Path(tempfile.mkdtemp(prefix=f"life-{options.seed}-"))
    world = World(directory, plan.choose(options.seed), binary(), options.earlier or binary())
    world.journal.write("plan", str(world.plan))
    print(f"Seed {options.seed}: {world.plan.layout}, {world.plan.security}. The journal is {directory}/journal.")
    try:
        live(world, options)
    except Finding as finding:
        world.journal.write("FINDING", str(finding))
        print(f"FINDING in seed {options.seed}: {finding}")
        world.keep_evidence()
        return 1
    finally:
        world.end()

    world.main.remove_disks()
    world.standby.remove_disks()
    shutil.rmtree(directory)
    print(f"Seed {options.seed} has found nothing.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
