"""Runs one seed: storms of acts, each followed by a calm period."""

import contextlib
import shutil
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import NamedTuple

from drills.administrator import checks, owner
from drills.administrator.acts import ACTS
from drills.administrator.acts.scene import Reach, Scene, Unfit
from drills.administrator.plan import Plan
from drills.administrator.session import Refused
from drills.administrator.world import World
from drills.life.ledger import Finding

STORMS, ACTS_IN_STORM = 3, 7
# An act may not fit the database, or be refused by it.
TRIES_IN_STORM = 40


class Outcome(NamedTuple):
    has_passed: bool
    text: str


def perform(world: World, name: str) -> bool:
    """Returns whether the act was done to its end."""
    act = ACTS[name]
    world.journal.write("act", name)
    try:
        act.perform(Scene(world, act.reach))
        is_done = True
    except Unfit:
        return False
    except Refused:
        is_done = False

    if act.reach in (Reach.ALL_TABLES, Reach.CAPTURE):
        world.quiet.clear()
    world.is_shaken |= act.reach == Reach.CAPTURE
    return is_done


def storm(world: World) -> list[str]:
    """Returns the acts that were done, while a broker was killed."""
    done: list[str] = []
    with ThreadPoolExecutor(thread_name_prefix="killer") as threads, world.after_storm:
        killing = threads.submit(world.brokers.kill_one, Random(world.dice.random()))
        for _ in range(TRIES_IN_STORM):
            name = world.dice.choice(world.plan.acts)
            # Such acts take long, and each excuses what the others have done.
            if world.is_shaken and ACTS[name].reach == Reach.CAPTURE:
                continue
            if len(done) < ACTS_IN_STORM and perform(world, name):
                done.append(name)
                time.sleep(world.dice.uniform(0, 0.8))
        killing.result()
        time.sleep(max(0, world.storm_end - time.monotonic()))
    return done


def live(world: World, acts: list[str]) -> None:
    """Adds the acts that are done to `acts`."""
    world.begin()
    owner.create_capture(world)
    checks.check_start(world)
    if world.plan.has_taken_over:
        owner.take_over(world)
    for _ in range(STORMS):
        acts += storm(world)
        world.journal.write("calm", "begins")
        checks.calm(world)
    world.brokers.check_alive()
    assert world.application.commits > 0, "the application has written nothing"


def run(plan: Plan, patience: float) -> Outcome:
    """The folder of the seed stays unless it passes."""
    directory, began = Path(tempfile.mkdtemp(prefix=f"database-{plan.seed}-")), time.monotonic()
    title = f"Seed {plan.seed} on PostgreSQL {plan.version}"
    acts: list[str] = []
    with contextlib.ExitStack() as cleanup:
        world = World(directory, plan, patience, cleanup)
        world.journal.write("plan", str(plan))
        try:
            live(world, acts)
        except Exception as error:
            text = f"FINDING: {error}" if isinstance(error, Finding) else f"the test fails: {traceback.format_exc()}"
            world.journal.write("ends", text)
            history = f"The last acts: {' '.join(acts[-ACTS_IN_STORM:])}. The journal is {directory}/journal."
            return Outcome(False, f"{title}, after {time.monotonic() - began:.0f} s: {text}\n  {history}")

    shutil.rmtree(directory)
    figures = f"{len(acts)} acts, {world.application.commits} transactions, {time.monotonic() - began:.0f} s"
    return Outcome(True, f"{title} has found nothing: {figures}.")
