"""Runs the random life of a real cluster, lists the rules that it has broken, and exits with 1 if there are any."""

import argparse
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from random import Random

from drills.life import plan, plants
from drills.life.acts.topics import KEPT_MS, delete_old_records
from drills.life.checks import calm, ending
from drills.life.operators import Operator
from drills.life.patience import Patience
from drills.life.storms import NAMES, Storm
from drills.life.watchers import await_writes
from drills.life.world import World
from support.apache_kafka import class_path
from support.node import binary

# How long the operators and the faults are at work between two calm periods.
STORM_SECONDS = 50
# Set in the process that has a network and mounts of its own.
INSIDE = "VLTAVA_LIFE_IS_INSIDE"


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/life", description=__doc__, epilog=f"Acts: {', '.join(NAMES)}.")
    add = parser.add_argument
    add("--seed", type=int, default=Random().randrange(1 << 20))
    add("--minutes", type=float, default=10, help="begin no storm after this time")
    add("--only", nargs="+", default=NAMES, choices=NAMES, metavar="ACT", help="use only these acts")
    add("--without", nargs="+", default=[], choices=NAMES, metavar="ACT", help="leave these acts out")
    add("--earlier", metavar="PROGRAM", help="begin with this release, and upgrade after a third of the time")
    add("--spare", action="store_true", help="never restart broker 4, whatever the seed says")
    add("--stop", action="store_true", help="end with the first calm period that has a finding")
    add("--slow", type=float, default=1, metavar="FACTOR", help="stretch the time limits and slow the writers down")
    add("--plant", nargs="*", choices=plants.PLANTS, metavar="FAULT", help="check that these faults, or all, are found")
    return parser.parse_args()


def live(world: World, options: argparse.Namespace) -> None:
    names = [name for name in options.only if name not in options.without]
    # A client that is still starting would miss the first storm, and seem to be held up by its faults.
    await_writes(world, world.plan.topics, 2 * Patience.calm(), "at the start", lambda _: False)
    dice, began, seconds = Random(options.seed), time.monotonic(), 60 * options.minutes
    storm_seconds = min(STORM_SECONDS, seconds)
    world.fault_seconds *= storm_seconds / STORM_SECONDS

    def next_storm() -> Storm:
        # The console's calls belong to its pages, and may be others in an earlier release.
        is_earlier = world.main.program != binary()
        return Storm(world, dice, [name for name in names if not (is_earlier and name.startswith("console_"))])

    next_storm().run(storm_seconds, is_first=True)
    while True:
        calm.judge(world, with_backup="back_up" in names)
        records = sum(len(ledger.acknowledged) for ledger in world.clients.ledgers.values())
        print(
            f"{(passed := time.monotonic() - began):.0f} s: {records} records, {len(world.journal.findings)} findings"
        )
        if options.stop and world.journal.findings:
            return
        if passed > KEPT_MS / 1000:
            delete_old_records(Operator(world, dice))
        if world.main.program != binary() and passed > seconds / 3:
            next_storm().upgrade(binary())
        elif passed < seconds:
            next_storm().run(storm_seconds, is_first=False)
        else:
            break
    # The disks of a life with findings are evidence.
    if not world.journal.findings:
        ending.judge(world)


def enter_own_network() -> None:
    """Goes on in a process whose network has only the loopback device, and whose mounts end with it."""
    if INSIDE not in os.environ:
        # Maven needs the machine's network.
        class_path()
        command = ["unshare", "--net", "--mount", sys.executable, "-u", "-m", "drills.life", *sys.argv[1:]]
        os.execvpe("unshare", command, os.environ | {INSIDE: "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def main() -> int:
    options = parse()
    enter_own_network()
    Patience.factor = options.slow
    if options.plant is not None:
        return plants.try_out(options.plant or list(plants.PLANTS))

    chosen = plan.choose(options.seed)
    directory, began = Path(tempfile.mkdtemp(prefix=f"life-{options.seed}-")), time.monotonic()
    world = World(
        directory, replace(chosen, spares_a_broker=True) if options.spare else chosen, options.earlier or binary()
    )
    world.journal.write("plan", str(world.plan))
    print(f"Seed {options.seed}: {chosen.layout}, {chosen.security}. The journal is {directory}/journal.")
    try:
        with world.journal.judging():
            world.begin()
            live(world, options)
    finally:
        world.end()

    findings = list(world.journal.findings.values())
    print(f"Seed {options.seed} has {len(findings)} findings after {(time.monotonic() - began) / 60:.1f} minutes.")
    for finding in findings:
        print(f"  {finding.rule}: {finding.subject}")
    if findings:
        world.keep_disks()
        return 1
    world.main.remove_disks()
    world.standby.remove_disks()
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
