"""The time limits of a life. They hold for an idle machine, and `--slow` multiplies them."""

import time
from collections.abc import Callable
from typing import TypeVar

from confluent_kafka import KafkaException

from drills.life.rules import Finding, Rule

T = TypeVar("T")


class Patience:
    """The limits in seconds."""

    factor = 1.0
    calm_seconds = 90

    @classmethod
    def calm(cls) -> float:
        """For anything in a cluster without faults. A transaction that nobody ends takes a minute."""
        return cls.calm_seconds * cls.factor

    @classmethod
    def under_fault(cls) -> float:
        """For writes to go on while one node has a fault."""
        return 45 * cls.factor

    @classmethod
    def brief(cls) -> float:
        """For what the manual promises within seconds, and for a command that may meet a fault."""
        return 20 * cls.factor


def patiently(check: Callable[[], T], seconds: float | None = None) -> T:
    """Repeats a check until it raises no finding, and returns its result. A finding that lasts too long is raised."""
    deadline = time.monotonic() + (seconds or Patience.calm())
    pause = 0.2
    while True:
        try:
            return check()
        except Finding:
            if time.monotonic() > deadline:
                raise
        except KafkaException as error:
            if time.monotonic() > deadline:
                raise Finding(Rule.READS_STOP, "a request", error) from error
        time.sleep(pause)
        pause = min(1.5 * pause, 3)
