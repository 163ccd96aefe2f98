"""A storm: operators, faults and watchers at work side by side, each in a thread of its own."""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from random import Random

from confluent_kafka import KafkaException

from drills.life import acts, faults, watchers
from drills.life.acts.mirrors import switch_there_and_back
from drills.life.desk import NotNow
from drills.life.faults.common import FAULTS
from drills.life.operators import ACTS, Operator
from drills.life.world import World

__all__ = ["NAMES", "Storm", "acts", "faults"]

OPERATORS = 3
SWITCH = "switch"
#: All that `--only` and `--without` can name.
NAMES = sorted([*ACTS, *FAULTS, SWITCH])
# These faults need no command, which the main cluster might refuse during a switch.
FAULTS_IN_A_SWITCH = ["kill_standby", "kill_several", "fail_store"]


class Storm:
    """One storm with acts and faults from `names`."""

    def __init__(self, world: World, dice: Random, names: Sequence[str]) -> None:
        self.world, self.dice, self.names = world, dice, names
        self.is_over = threading.Event()

    def some(self, among: Sequence[str]) -> list[str]:
        """A random part of the names. A small one goes deeper: each kind is repeated, and less disturbed."""
        names = [name for name in among if name in self.names]
        return self.dice.sample(names, min(len(names), max(3, round(len(names) ** self.dice.uniform(0.4, 1)))))

    def repeat(self, step: Callable[[Random], object], dice: Random, pause_seconds: float) -> None:
        try:
            while not self.is_over.wait(dice.uniform(0, pause_seconds)):
                try:
                    with self.world.journal.judging():
                        step(dice)
                except NotNow:
                    pass
                except KafkaException as error:
                    self.world.journal.write("gives up", str(error))
        finally:
            self.is_over.set()

    def harm(self, names: Sequence[str], dice: Random) -> None:
        name = dice.choice(names)
        with self.world.harm():
            self.world.journal.write("fault", name)
            try:
                FAULTS[name](self.world, dice)
            finally:
                self.world.journal.write("fault ends", name)

    def work(self, operator: Operator, names: Sequence[str], _: Random) -> None:
        for _attempt in range(5):
            name = operator.choose(names)
            self.world.journal.write("act", name)
            with suppress(NotNow):
                ACTS[name].run(operator)
                return

    @contextmanager
    def raging(self, act_names: Sequence[str], fault_names: Sequence[str], has_watchers: bool) -> Iterator[None]:
        """Runs the threads during the block, and waits for their last steps."""
        steps: list[tuple[Callable[[Random], object], float]] = []
        if fault_names:
            steps.append((partial(self.harm, fault_names), 3))
        for _ in range(OPERATORS if act_names else 0):
            steps.append((partial(self.work, Operator(self.world, Random(self.dice.random())), act_names), 2))
        if has_watchers:
            steps.append((partial(watchers.read_again, self.world), 3))
        if has_watchers and not fault_names:
            steps.append((partial(watchers.watch_writes, self.world), 1))

        self.world.journal.write("storm", f"{act_names} {fault_names}")
        with ThreadPoolExecutor(len(steps) + 1, thread_name_prefix="hand") as threads:
            hands = [threads.submit(self.repeat, step, Random(self.dice.random()), pause) for step, pause in steps]
            try:
                yield
            finally:
                self.is_over.set()
                self.world.harm.is_closed = True
            for hand in hands:
                hand.result()
        self.world.harm.is_closed = False

    def run(self, seconds: float, is_first: bool) -> None:
        act_names = self.some(list(ACTS))
        is_time_to_switch = not act_names or (not is_first and self.dice.random() < 0.4)
        if self.world.plan.switches and SWITCH in self.names and is_time_to_switch:
            with self.raging([], self.some(FAULTS_IN_A_SWITCH), has_watchers=False):
                switch_there_and_back(Operator(self.world, self.dice))
            return
        # Without faults, the operators' commands can be held to more.
        fault_names = self.some(list(FAULTS)) if is_first or self.dice.random() < 0.6 else []
        with self.raging(act_names, fault_names, has_watchers=True):
            self.is_over.wait(seconds)

    def upgrade(self, program: str) -> None:
        """Restarts the nodes in turn with another program, amid all else."""
        with self.raging(self.some(list(ACTS)), self.some(["freeze", "cut_link", "fail_store"]), has_watchers=True):
            for site in self.dice.sample([self.world.standby, self.world.main], 2):
                site.program = program
                nodes = self.dice.sample(list(site.servers.values()), len(site.servers))
                while nodes:
                    with suppress(NotNow), self.world.harm():
                        self.world.settle()
                        site.restart(nodes.pop())
                    time.sleep(self.dice.uniform(0, 2))
