"""A server of MySQL for one drill, on a free port of the loopback address."""

import os
import subprocess
from pathlib import Path
from typing import Self

from support.apache_kafka import CACHE
from support.node import Process, free_ports, until

RELEASE = "9.6.0"


def programs() -> Path:
    """The folder of MySQL's programs, which come from conda-forge once. Debian has only MariaDB."""
    home = CACHE / "mysql"
    if not (home / "bin/mysqld").exists():
        packages = [f"mysql-server={RELEASE}", f"mysql-client={RELEASE}"]
        subprocess.run(["micromamba", "create", "-q", "-y", "-p", home, "-c", "conda-forge", *packages], check=True)
    return home / "bin"


class Mysql(Process):
    """Runs from the start of a `with` statement to its end. Its root needs no password."""

    def __init__(self, directory: Path) -> None:
        self.data, self.log, self.programs = directory / "mysql", directory / "mysql.log", programs()
        [self.port] = free_ports(1)

    def __enter__(self) -> Self:
        server = [f"{self.programs}/mysqld", "--no-defaults", f"--datadir={self.data}", "--performance-schema=OFF"]
        server += ["--user=root"] * (os.geteuid() == 0)
        subprocess.run([*server, "--initialize-insecure"], check=True, capture_output=True)
        server += ["--bind-address=127.0.0.1", f"--port={self.port}", f"--socket={self.data}/socket", "--mysqlx=OFF"]
        self.spawn([*server, "--sync-binlog=0", "--innodb-flush-log-at-trx-commit=0"], str(self.log))

        def serves() -> bool:
            assert self.is_running(), self.log.read_text()
            return "ready for connections" in self.log.read_text()

        try:
            until("MySQL serves", serves)
        except BaseException:
            self.end()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def sql(self, *statements: str) -> str:
        """Runs each statement in a transaction of its own. Gives a line for each row, with tabs between its values."""
        command = [f"{self.programs}/mysql", "--no-defaults", f"--socket={self.data}/socket", "--user=root", "-BN"]
        done = subprocess.run(command, input=";\n".join(statements), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()
