"""The commands of the manual's short pages, as they are printed."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from support import TOP
from support.masked_site import MaskedSite
from support.node import binary


@pytest.mark.parametrize(
    ("page", "shown"),
    [
        ("quotas", ["name=shop., patternType=PREFIXED", "producer_byte_rate=", "controller_mutation_rate=10"]),
        ("checklist", ["min.insync.replicas=2", "undo.window.ms=21600000"]),
    ],
)
def test_the_commands_of_a_page_work(tmp_path: Path, page: str, shown: list[str]) -> None:
    script = "\n".join(re.findall(r"^    (.*)", (TOP / f"docs/{page}.md").read_text(), re.MULTILINE))
    (tmp_path / "vltava").symlink_to(Path(binary()).resolve())
    with MaskedSite(tmp_path / "site") as site:
        variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "VLTAVA_BOOTSTRAP_SERVER": site.address}
        printed = subprocess.check_output(["bash", "-euc", script], env=variables, text=True, timeout=120)
    assert all(text in printed for text in shown), printed
