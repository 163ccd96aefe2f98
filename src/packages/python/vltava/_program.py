"""Finds the program `vltava`."""

import os
from importlib import metadata
from pathlib import Path


def find_program() -> str | None:
    """The program that VLTAVA names, else the one that was installed with this package."""
    if named := os.environ.get("VLTAVA"):
        return named
    try:
        files = metadata.files("vltava-broker") or []
    except metadata.PackageNotFoundError:
        return None
    # The installer records where it has put the program, but `pip install --target` moves it afterwards.
    recorded = [Path(str(file.locate())) for file in files if file.name == "vltava"]
    moved = Path(__file__).parent.parent / "bin" / "vltava"
    return next((os.path.normpath(path) for path in [*recorded, moved] if path.is_file()), None)
