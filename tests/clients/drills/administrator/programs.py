"""Finds the programs of each version of PostgreSQL, and installs those that are missing."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

VERSIONS = (14, 15, 17, 18)


def programs_of(version: int) -> Path:
    """The folder `VERSION/bin` below POSTGRES_VERSIONS, or else below a cache."""
    # The servers of root run as `nobody`, who may not enter root's home.
    cache = "/var/cache" if os.geteuid() == 0 else os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")
    prefix = Path(os.environ.get("POSTGRES_VERSIONS", f"{cache}/vltava-tests/postgres"), str(version))
    if not (prefix / "bin/initdb").exists():
        if not shutil.which("micromamba"):
            sys.exit(f"PostgreSQL {version} is not in {prefix}. Put it there, or install micromamba, which fetches it.")
        options = ["--quiet", "--yes", "--prefix", str(prefix), "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", *options, f"postgresql={version}"], check=True)
    return prefix / "bin"
