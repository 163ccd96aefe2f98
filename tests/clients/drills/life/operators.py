"""An operator: a thread that picks acts, and is as careless as people are. The folder `acts` has what it can do."""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

from drills.life.desk import Fact, NotNow
from drills.life.patience import Patience
from drills.life.plan import TopicPlan
from drills.life.rules import Rule
from drills.life.site import Said, Site
from drills.life.world import World


@dataclass(frozen=True)
class Act:
    run: Callable[["Operator"], None]
    #: The commands that it gives. A call of the console is `console:NAME`.
    commands: tuple[str, ...]
    #: Whether it is everyday work on a topic, which operators like to do after a rare event.
    is_ordinary: bool


#: Each act by its name.
ACTS: dict[str, Act] = {}


def act(*commands: str, is_ordinary: bool = False) -> Callable[[Callable[["Operator"], None]], Callable[..., None]]:
    """Declares an act."""

    def declare(function: Callable[["Operator"], None]) -> Callable[..., None]:
        ACTS[function.__name__] = Act(function, commands, is_ordinary)
        return function

    return declare


class Outcome(NamedTuple):
    """What all runs of one command have said."""

    runs: list[Said]

    @property
    def is_done(self) -> bool:
        return any(said.is_done for said in self.runs)

    @property
    def is_certain(self) -> bool:
        """Whether nothing of it can still be on its way."""
        return all(said.is_done for said in self.runs)

    @property
    def text(self) -> str:
        """The output of the runs that have succeeded."""
        return "\n".join(said.text for said in self.runs if said.is_done)


class Operator:
    def __init__(self, world: World, dice: Random) -> None:
        self.world, self.dice = world, dice
        #: The topic of its last rare act, and how many ordinary acts on it are to follow.
        self.favourite, self.follow_ups = "", 0

    def choose(self, names: Sequence[str]) -> str:
        ordinary = [name for name in names if ACTS[name].is_ordinary]
        if self.follow_ups > 0 and ordinary:
            self.follow_ups -= 1
            return self.dice.choice(ordinary)
        self.favourite = ""
        return self.dice.choice(names)

    def topic(self, fits: Callable[[TopicPlan], bool] = lambda _: True) -> TopicPlan:
        """One of the topics that fit. Those with a rare past are favoured."""
        if not (topics := [topic for topic in self.world.plan.topics if fits(topic)]):
            raise NotNow
        weights = [1 + len(self.world.past[it.name]) + 100 * (it.name == self.favourite) for it in topics]
        return self.dice.choices(topics, weights)[0]

    def remember(self, topic: TopicPlan, event: str) -> None:
        self.world.past[topic.name].add(event)
        self.favourite, self.follow_ups = topic.name, self.dice.randint(0, 4)

    def give(self, *words: object, site: Site | None = None, connection: Sequence[object] | None = None) -> Outcome:
        """Runs a command carelessly."""
        tool, limit = (site or self.world.main).tool, Patience.brief() / 2
        return self.carelessly(lambda seconds: tool(*words, seconds=seconds or limit, connection=connection))

    def carelessly(self, run: Callable[[float], Said]) -> Outcome:
        """Now and then `run` is interrupted first, or done twice, or twice at once. It takes a time limit, or 0."""
        manner = self.dice.choice(["once", "once", "once", "interrupted", "twice", "at once"])
        if manner == "interrupted":
            return Outcome([run(round(0.01 * 200 ** self.dice.random(), 3)), run(0)])
        if manner == "at once":
            with ThreadPoolExecutor(thread_name_prefix=threading.current_thread().name) as threads:
                return Outcome(list(threads.map(run, [0, 0])))
        return Outcome([run(0) for _ in range(1 if manner == "once" else 2)])

    def set_fact(
        self,
        name: str,
        value: object,
        read: Callable[[], object],
        change: Callable[[], Outcome],
        rule: Rule = Rule.FORGOTTEN,
    ) -> None:
        """Makes a change. If that is confirmed, `read` must give `value` in each calm period until the next change."""
        with self.world.desk.claim(name):
            fact = self.world.desk.facts.setdefault(name, Fact(rule, read))
            fact.doubtful.append(value)
            outcome = change()
            if outcome.is_done:
                fact.confirmed = [value]
            if outcome.is_certain:
                fact.doubtful.pop()
