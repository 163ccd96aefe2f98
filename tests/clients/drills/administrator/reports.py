"""What the product says about its capture and the copies, as an operator reads it."""

import re
from typing import Any

from drills.administrator.plan import CAPTURE


def topic_of(table: str) -> str:
    return f"{CAPTURE}.{table}"


def mentions(text: str, name: str) -> bool:
    """Whether a text has this name. That of a column does not count as that of its table."""
    return re.search(rf"(?<!\w){re.escape(name)}(?!\.?\w)", text) is not None


class Reports:
    """The answers of `vltava captures --json` and `vltava tables --json` at one moment."""

    def __init__(self, captures: list[Any], iceberg_tables: list[Any]) -> None:
        status = captures[0] if captures else {}
        report = status.get("report") or {}
        self.phase: str = report.get("phase", "unknown")
        self.differences: list[str] = report.get("differences", [])
        self.remarks: list[str] = [*self.differences, *report.get("omissions", [])]
        self.remarks += filter(None, [report.get("failure"), report.get("waitsFor")])
        self.remarks += [problem["text"] for problem in status.get("problems", [])]
        self.iceberg_tables = {table["topic"]: table for table in iceberg_tables if table["mode"] != "deleted"}

    def __str__(self) -> str:
        return f"the capture is {self.phase}, and says {self.remarks}"

    def about(self, name: str) -> list[str]:
        """What the capture says about a table or a column."""
        return [text for text in self.remarks if mentions(text, name)]

    def doubts(self, table: str) -> list[str]:
        return [text for text in self.differences if mentions(text, table)]

    def about_iceberg(self, table: str) -> list[str]:
        return [problem["text"] for problem in self.iceberg_tables.get(topic_of(table), {}).get("problems", [])]

    def iceberg_folder(self, table: str) -> str | None:
        entry = self.iceberg_tables.get(topic_of(table), {}).get("entry")
        return entry["folder"].removeprefix("file://") if entry and entry["metadata"] else None
