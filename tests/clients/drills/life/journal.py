"""What happened when, and the findings so far."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from drills.life.rules import Finding


class Journal:
    """The file `journal`. Its times are in UTC, like those in the nodes' logs."""

    def __init__(self, path: Path) -> None:
        self.file = path.open("a", buffering=1)
        #: The first finding for each rule and subject, the earliest first.
        self.findings: dict[tuple[str, str], Finding] = {}

    def write(self, kind: str, text: str) -> None:
        now = time.time()
        stamp = f"{time.strftime('%H:%M:%S', time.gmtime(now))}.{int(now % 1 * 1000):03}"
        self.file.write(f"{stamp} {threading.current_thread().name} {kind}: {text}\n")

    def enter(self, finding: Finding) -> None:
        if self.findings.setdefault((finding.rule, finding.subject), finding) is finding:
            self.write("FINDING", str(finding))
            print(f"{time.strftime('%H:%M:%S', time.gmtime())} FINDING {str(finding)[:600]}")

    @contextmanager
    def judging(self) -> Iterator[None]:
        """Enters a finding that ends the block, so that the life can go on."""
        try:
            yield
        except Finding as finding:
            self.enter(finding)
