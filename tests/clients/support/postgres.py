"""A server of PostgreSQL for one test or drill, on a free port of the loopback address."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Self

from support.node import Process, free_ports, until

# Only the superuser needs no password.
LOGINS = """
host all,replication postgres 127.0.0.1/32 trust
host all all 127.0.0.1/32 scram-sha-256
"""


def programs() -> Path:
    """The folder of PostgreSQL's programs. Debian keeps those of the server out of PATH."""
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    assert initdb, "the server of PostgreSQL is not installed"
    return Path(initdb).resolve().parent


class Postgres(Process):
    """Runs from the start of a `with` statement to its end, which removes the data. `settings` count at each start."""

    def __init__(self, log: Path, folder: Path | None = None, /, **settings: object) -> None:
        self.log, self.programs, [self.port] = log, folder or programs(), free_ports(1)
        self.settings = {"wal_level": "logical", "fsync": "off", **settings}
        # PostgreSQL refuses to run as root, and nobody else may enter the folders of root's tests.
        self.user = "nobody" if os.geteuid() == 0 else None
        self.data = Path(tempfile.mkdtemp(prefix="postgres-"))
        self.hand_over(self.data)

    def __enter__(self) -> Self:
        try:
            self.create()
            return self.start()
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *_: object) -> None:
        self.end()
        shutil.rmtree(self.data)

    def hand_over(self, path: Path) -> None:
        if self.user:
            shutil.chown(path, self.user)

    def create(self) -> None:
        """Fills the empty folder of data."""
        options = ["--auth=trust", "--username=postgres", "--encoding=UTF8", "--no-locale", "--no-sync"]
        subprocess.check_output([self.programs / "initdb", *options, self.data], cwd=self.data, user=self.user)
        (self.data / "pg_hba.conf").write_text(LOGINS)

    def offer_tls(self, pem: Path) -> None:
        """From the next start on. The file has the key and the certificate, as scripts/make-certs writes them."""
        own = self.data / "server.pem"
        shutil.copyfile(pem, own)
        own.chmod(0o600)
        self.hand_over(own)
        self.settings |= {"ssl": "on", "ssl_cert_file": own, "ssl_key_file": own}

    def start(self) -> Self:
        command = [f"{self.programs}/postgres", "-D", str(self.data), "-k", "", "-h", "127.0.0.1", "-p", str(self.port)]
        command += [f"--{name}={value}" for name, value in self.settings.items()]
        self.spawn(command, str(self.log), cwd=self.data, user=self.user)

        def serves() -> bool:
            assert self.is_running(), self.log.read_text()
            return subprocess.call(self.client("pg_isready")) == 0

        until("PostgreSQL serves", serves)
        return self

    def stop(self) -> None:
        """Ends the sessions and writes a checkpoint, as an operator's stop does."""
        self.process.send_signal(signal.SIGINT)
        assert self.process.wait(timeout=120) == 0

    def kill(self) -> None:
        """The next start recovers as after a crash. Unlike SIGKILL, this signal also ends the server's children."""
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait(timeout=60)

    def restart(self) -> None:
        self.stop()
        self.start()

    @contextmanager
    def altered(self, name: str, value: str) -> Iterator[None]:
        """Gives a setting of the running server another value for a while."""
        self.sql(f"ALTER SYSTEM SET {name} = '{value}'", "SELECT pg_reload_conf()")
        try:
            until(f"{name} is {value}", lambda: self.sql(f"SHOW {name}") == value)
            yield
        finally:
            self.sql(f"ALTER SYSTEM RESET {name}", "SELECT pg_reload_conf()")

    def client(self, name: str) -> list[str]:
        return [f"{self.programs}/{name}", "--quiet", "--host=127.0.0.1", f"--port={self.port}", "--username=postgres"]

    def sql(self, *statements: str, database: str = "postgres") -> str:
        """Runs each statement in a transaction of its own, as the superuser. Gives a line for each row."""
        command = [
            *self.client("psql"),
            "--no-psqlrc",
            "--no-align",
            "--tuples-only",
            "--set=ON_ERROR_STOP=1",
            database,
        ]
        done = subprocess.run(command, input=";\n".join(statements), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def rows(self, query: str, database: str = "postgres") -> list[dict[str, Any]]:
        """The rows of a query, with the values that they have in JSON."""
        lines = self.sql(f"select to_jsonb(found) from ({query}) found", database=database)
        return [json.loads(line) for line in lines.splitlines()]
