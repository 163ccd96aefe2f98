"""The commands of the manual's short pages, as they are printed."""

import os
import re
import subprocess
import tomllib
from pathlib import Path

import pytest

from support import TOP
from support.masked_site import MaskedSite
from support.node import Node, binary
from support.web import tool


@pytest.mark.parametrize(
    ("page", "shown"),
    [
        ("quotas", ["name=shop., patternType=PREFIXED", "producer_byte_rate=", "controller_mutation_rate=10"]),
        ("clients", ["ahoj"]),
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


def test_each_release_has_a_row_and_a_lower_version_than_this_one() -> None:
    version = tomllib.loads((TOP / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert re.fullmatch(rf"vltava {version} \(.*\), commit [0-9a-f]{{8,}}\n", tool("--version").stdout)
    rows = re.findall(r"^\| ([0-9a-f]{7,}) \| ([\d.]+) \|", (TOP / "docs/upgrading.md").read_text(), re.MULTILINE)
    assert {commit for commit, _ in rows} >= {folder.name for folder in (TOP / "tests/released").glob("*/")}
    assert all([*map(int, earlier.split("."))] < [*map(int, version.split("."))] for _, earlier in rows)


def test_the_commands_for_feature_levels_and_going_back_work(own_node: Node) -> None:
    lines = re.findall(r"^ +vltava ((?:features|storage) .*)", (TOP / "docs/upgrading.md").read_text(), re.MULTILINE)
    assert any("downgrade" in line for line in lines)
    for line in lines:
        done = tool(*line.replace("HOST:9092", own_node.address).split())
        assert done.returncode == 0, (line, done.stdout, done.stderr)
