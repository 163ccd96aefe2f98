"""The program under Kafka's names, as an archive and a container image have it."""

import os
import pty
import shutil
import subprocess
from pathlib import Path

from support import TOP
from support.node import binary

# Marks the end of what a command has written to a terminal, which has no end of file.
END = "THE-END"


class Installation:
    """`kafka-NAME.sh` is the script, `kafka-NAME` a link, and `vltava` the program. Commands run in `home`."""

    def __init__(self, home: Path, address: str = "") -> None:
        self.home = home
        self.address = address
        program = Path(binary()).resolve()
        (home / "bin").mkdir()
        (home / "vltava").symlink_to(program)
        for script in TOP.glob("scripts/kafka-*.sh"):
            shutil.copy(script, home / "bin")
            (home / "bin" / script.stem).symlink_to(program)
        self.variables = {"PATH": f"{home}/bin:{home}:{os.environ['PATH']}", "B": f"--bootstrap-server={address}"}

    def run(self, line: str) -> subprocess.CompletedProcess[str]:
        """Runs a line of the shell, in which `$B` names the cluster."""
        command = ["sh", "-c", line]
        return subprocess.run(
            command,
            input="",
            env=self.variables,
            cwd=self.home,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    def ok(self, line: str) -> str:
        done = self.run(line)
        assert done.returncode == 0, done
        return done.stdout

    def remarks(self, line: str) -> str:
        """What a line that succeeds writes to standard error if that is a terminal. It must be short."""
        screen, terminal = pty.openpty()
        try:
            command = ["sh", "-c", f"{line} && printf {END} >&2"]
            subprocess.run(
                command,
                input=b"",
                env=self.variables,
                cwd=self.home,
                stdout=subprocess.DEVNULL,
                stderr=terminal,
                timeout=120,
                check=True,
            )
            shown = b""
            while not shown.endswith(END.encode()):
                shown += os.read(screen, 4096)
            return shown.decode().removesuffix(END)
        finally:
            os.close(screen)
            os.close(terminal)
