"""The database's server. Its disk and its version can be replaced, while its address stays."""

import shutil
import subprocess
import tempfile
from pathlib import Path

from drills.administrator.programs import programs_of
from drills.administrator.session import Session
from support.postgres import LOGINS, Postgres

# Small and lazy, so that many servers fit on one machine.
SETTINGS = {"shared_buffers": "16MB", "max_connections": 40, "jit": "off", "log_line_prefix": "%m %a: "}
SETTINGS |= {"max_prepared_transactions": 10, "hot_standby_feedback": "on", "wal_keep_size": "256MB"}


class Server(Postgres):
    def __init__(self, log: Path, version: int, encoding: str) -> None:
        super().__init__(log, programs_of(version), **SETTINGS)
        self.version, self.encoding = version, encoding

    def create(self) -> None:
        options = ["--auth=trust", "--username=postgres", f"--encoding={self.encoding}", "--no-locale", "--no-sync"]
        self.run("initdb", *options, "--data-checksums", "--wal-segsize=1", self.data)
        # pg_upgrade connects through a socket in the folder of the data.
        (self.data / "pg_hba.conf").write_text(f"local all postgres trust{LOGINS}")

    def run(self, program: str, *arguments: object, given: bytes = b"") -> bytes:
        """Runs one of PostgreSQL's programs as the server's user, and returns its output."""
        command = [str(self.programs / program), *map(str, arguments)]
        done = subprocess.run(command, input=given, capture_output=True, cwd=self.data, user=self.user, check=False)
        assert done.returncode == 0, f"{command}: {(done.stdout + done.stderr)[-2000:]!r}"
        return done.stdout

    def login(self) -> list[str]:
        return ["--host=127.0.0.1", f"--port={self.port}", "--username=postgres"]

    def session(self) -> Session:
        return Session(self.client("psql"))

    def sibling(self, version: int | None = None) -> "Server":
        """Another server, with an empty disk. The caller removes it."""
        return Server(self.log, version or self.version, self.encoding)

    def copy_disk_to(self, other: "Server") -> None:
        subprocess.run(["cp", "--archive", f"{self.data}/.", other.data], check=True)

    def upgrade_from(self, old: "Server") -> None:
        """Fills a new disk with the data of an earlier version. Both servers must have stopped."""
        options = [f"--old-bindir={old.programs}", f"--old-datadir={old.data}", f"--new-datadir={self.data}"]
        options += [f"--{side}-options=-c wal_level=logical -c fsync=off" for side in ("old", "new")]
        self.run("pg_upgrade", *options, "--username=postgres", "--no-sync")

    def take_disk_of(self, other: "Server") -> None:
        """Starts with the data and the version of another server. Both must have stopped."""
        shutil.rmtree(self.data)
        self.data, self.version, self.programs = other.data, other.version, other.programs
        other.data = Path(tempfile.mkdtemp(prefix="postgres-"))
        self.start()

    def remove(self) -> None:
        # SIGKILL would leave the server's children behind.
        if self.is_running():
            self.kill()
        shutil.rmtree(self.data)
