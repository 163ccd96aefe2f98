"""Programs that the drills run, and waiting for conditions."""

import os
import subprocess
import time
from collections.abc import Callable
from typing import TypeVar

# Only a drill that has failed waits so long.
TIMEOUT_SECONDS = int(os.environ.get("DRILL_TIMEOUT_SECONDS", "300"))
T = TypeVar("T")


class CommandError(Exception):
    """A program has failed. The text has its output."""


def run(*words: object, given: str = "") -> str:
    """Runs a program with `given` as its input, and returns its output."""
    command = [str(word) for word in words]
    done = subprocess.run(
        command, input=given, capture_output=True, text=True, timeout=4 * TIMEOUT_SECONDS, check=False
    )
    if done.returncode:
        raise CommandError(f"{' '.join(command)}:\n{done.stdout}{done.stderr}")
    return done.stdout


def until(what: str, condition: Callable[[], T | None]) -> T:
    """Returns the condition's first value that is true. A failed command or assertion means "not yet"."""
    deadline, reason = time.monotonic() + TIMEOUT_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if value := condition():
                return value
        except (AssertionError, CommandError) as error:
            reason = f": {error}"
        time.sleep(0.5)
    raise AssertionError(f"timed out waiting for {what}{reason}")
