"""Runs the tools against one address, and reads the history there."""

import json
import re
from typing import Any

from support.node import until
from support.web import tool


class Operator:
    def __init__(self, address: str, *options: str) -> None:
        self.options = ("--bootstrap-server", address, *options)

    def run(self, line: str, given: str = "") -> str:
        """Runs a command whose words have no spaces. It must succeed."""
        result = tool(*line.split(), *self.options, given=given)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def events(self, options: str = "") -> list[dict[str, Any]]:
        return list(json.loads(self.run(f"events --json {options}"))["events"])

    def matching(self, pattern: str, options: str = "") -> list[dict[str, Any]]:
        return [event for event in self.events(options) if re.search(pattern, event["text"])]

    def until_told(self, pattern: str, options: str = "") -> dict[str, Any]:
        """Waits for an event whose text matches."""
        try:
            until(f"the history has {pattern}", lambda: self.matching(pattern, options), 120)
        except AssertionError as error:
            error.add_note(self.run("events --all"))
            raise
        return self.matching(pattern, options)[0]
