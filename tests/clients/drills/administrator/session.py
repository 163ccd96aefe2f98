"""A lasting connection to the database, through psql."""

import contextlib
import json
import os
import subprocess
from typing import Any

END = "the statement has ended; it has failed:"
# Sessions never wait long for each other, or for a standby.
SETTINGS = "-c client_min_messages=error -c lock_timeout=3s -c synchronous_commit=local -c timezone=UTC"


class Refused(Exception):
    """The database has refused a statement, or has ended the connection."""


class Session:
    """Connects at its first statement, and again after it has lost the connection. `client` is psql's command."""

    def __init__(self, client: list[str]) -> None:
        self.command = [*client, "--no-psqlrc", "--no-align", "--tuples-only", "postgres"]
        self.process: subprocess.Popen[str] | None = None

    def run(self, *statements: str) -> str:
        """Sends the statements together, so that they are one transaction. Returns their output."""
        self.process = self.process or self.connect()
        assert self.process.stdin and self.process.stdout
        with contextlib.suppress(BrokenPipeError):
            print(" \\; ".join(statements), f";\n\\echo '{END}' :ERROR", file=self.process.stdin, flush=True)

        output = ""
        for line in self.process.stdout:
            if line == f"{END} false\n":
                return output.strip()
            if line == f"{END} true\n":
                raise Refused(" ".join(output.split()))
            output += line
        self.close()
        raise Refused(f"the connection has ended: {' '.join(output.split())}")

    def rows(self, query: str) -> list[dict[str, Any]]:
        return list(json.loads(self.run(f"SELECT coalesce(jsonb_agg(found), '[]') FROM ({query}) found")))

    def connect(self) -> subprocess.Popen[str]:
        return subprocess.Popen(
            self.command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            errors="replace",
            env=os.environ | {"PGOPTIONS": SETTINGS, "PGCLIENTENCODING": "UTF8"},
        )

    def close(self) -> None:
        """Rolls an open transaction back."""
        if self.process:
            self.process.kill()
            self.process.communicate()
            self.process = None
