"""How operators who work at the same time keep track of each other, and of what they were told."""

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field

from drills.life.rules import Finding, Rule


class NotNow(Exception):
    """An act does not fit the present state."""


class Activity:
    """Work that can disturb a judgement. To learn whether there was any, keep `ended`, and compare `begun` with it."""

    def __init__(self, is_exclusive: bool) -> None:
        self.turn: AbstractContextManager[object] = threading.Lock() if is_exclusive else nullcontext()
        # Only one may wait for its turn. The others had better do something else.
        self.queue = threading.Semaphore(1 if is_exclusive else 100)
        self.begun = self.ended = 0
        #: Set at the end of a storm, so that those who still wait for their turn give up.
        self.is_closed = False

    @contextmanager
    def __call__(self) -> Iterator[None]:
        if not self.queue.acquire(blocking=False):
            raise NotNow
        with self.turn:
            self.queue.release()
            if self.is_closed:
                raise NotNow
            self.begun += 1
            try:
                yield
            finally:
                self.ended += 1


@dataclass
class Fact:
    """Something that commands set, such as a setting or an offset, and the values that it may have now."""

    rule: Rule
    read: Callable[[], object]
    #: The last confirmed value, if there is one.
    confirmed: list[object] = field(default_factory=list)
    #: The values of commands that got no answer. Any of them may still arrive (`Allowed.NO_ANSWER`).
    doubtful: list[object] = field(default_factory=list)

    def judge(self, name: str) -> None:
        value = self.read()
        if self.confirmed and value not in self.confirmed + self.doubtful:
            raise Finding(self.rule, name, f"it is {value}, and not {self.confirmed + self.doubtful}")
        self.confirmed, self.doubtful = [value], []


class Desk:
    """The matters that somebody is working on, the work that is left for later, and the facts, each by a name."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.claimed: set[str] = set()
        self.chores: dict[str, Callable[[], object]] = {}
        self.facts: dict[str, Fact] = {}

    @contextmanager
    def claim(self, matter: str) -> Iterator[None]:
        """Keeps others away from a matter. A chore of the same name does so too."""
        with self.lock:
            if matter in self.claimed or matter in self.chores:
                raise NotNow
            self.claimed.add(matter)
        try:
            yield
        finally:
            self.claimed.discard(matter)

    def finish(self, matter: str) -> None:
        """Does a chore, unless somebody else is at it."""
        with self.lock:
            if matter in self.claimed or matter not in self.chores:
                return
            self.claimed.add(matter)
            chore = self.chores.pop(matter)
        try:
            chore()
        finally:
            self.claimed.discard(matter)
