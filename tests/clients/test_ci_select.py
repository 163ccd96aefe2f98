"""The rule by which .ci/run leaves out slow steps. Each test changes a small repository that has a copy of the rule."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

TOP = Path(__file__).parents[2]
HANDLER = "src/requests/api/handlers/list_groups.rs"


def git(folder: Path, *arguments: str) -> None:
    identity = ["-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
    subprocess.run(["git", *identity, *arguments], cwd=folder, check=True, capture_output=True)


def write(folder: Path, path: str, text: str = "changed\n") -> None:
    (folder / path).parent.mkdir(parents=True, exist_ok=True)
    (folder / path).write_text(text)


def commit(folder: Path) -> None:
    git(folder, "add", "--all")
    git(folder, "commit", "--message", "change")


def select(folder: Path, *arguments: str) -> list[str]:
    return subprocess.run(
        [folder / ".ci/select", *arguments], check=True, capture_output=True, text=True
    ).stdout.split()


ALL = select(TOP, "--all")
SPECIAL = ("debian", "kubernetes", "optimised", "packages", "self-checks", "takeover")
GENERAL = [step for step in ALL if step not in SPECIAL]


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A fresh clone, whose origin/main has a handler and a file of the log."""
    origin = tmp_path / "origin"
    write(origin, HANDLER, "fn handle() {}\n")
    write(origin, "src/log/append.rs", "fn append() {}\n")
    (origin / ".ci").mkdir()
    shutil.copy(TOP / ".ci/select", origin / ".ci")
    git(origin, "init", "--initial-branch", "main")
    commit(origin)
    git(tmp_path, "clone", "origin", "clone")
    return tmp_path / "clone"


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        (HANDLER, ["kafka", "life"]),
        ("src/transactions/state.rs", ["combinations", "kafka", "life", "switch", "takeover"]),
        ("docs/recover/undo.md", []),
        ("docs/run/production.md", ["debian"]),
        ("config/helm/values.yaml", ["chart", "kubernetes"]),
        ("src/packages/go/go.mod", ["packages"]),
        ("src/log/append.rs", GENERAL),
        ("Cargo.lock", GENERAL),
        ("tests/clients/support/node.py", GENERAL),
        ("a new folder/with a file", GENERAL),
    ],
)
def test_a_change_needs_the_same_steps_before_and_after_its_commit(clone: Path, path: str, expected: list[str]) -> None:
    write(clone, path)
    assert select(clone) == expected
    commit(clone)
    assert select(clone) == expected


def test_all_commits_since_origin_count(clone: Path) -> None:
    for path in ("systemd/vltava.service", HANDLER):
        write(clone, path)
        commit(clone)
    assert select(clone) == ["debian", "kafka", "life"]
    assert select(clone, "--since", "HEAD~1") == ["kafka", "life"]
    assert select(clone, "--all") == ALL


def test_the_general_steps_run_if_the_change_is_not_known(clone: Path) -> None:
    assert select(clone) == GENERAL
    write(clone, HANDLER)
    assert select(clone, "--since", "no-such-commit") == GENERAL
    git(clone, "remote", "remove", "origin")
    assert select(clone) == GENERAL


def test_a_file_that_has_moved_counts_at_its_old_place_too(clone: Path) -> None:
    git(clone, "mv", "src/log/append.rs", "src/requests/api/handlers")
    assert select(clone) == GENERAL


def test_some_lines_need_a_step_in_any_file(clone: Path) -> None:
    write(clone, HANDLER, 'fn handle() { is_planted("mistake"); }\n')
    assert select(clone) == ["kafka", "life", "self-checks"]
    write(clone, HANDLER, "#[cfg(debug_assertions)]\nfn handle() {}\n")
    assert select(clone) == ["kafka", "life", "optimised"]


def test_each_step_is_run_and_described() -> None:
    run = (TOP / ".ci/run").read_text()
    with_commands = re.findall(r"^ *slow ([a-z-]+) ", run, re.MULTILINE)
    with_files = re.findall(r"([a-z]+):\w+", run.split("slow_files=(")[1].split(")")[0])
    assert sorted({*with_commands, *with_files}) == ALL

    section = (TOP / "docs/contribute/development.md").read_text().split("### What CI runs")[1].split("\n#")[0]
    assert re.findall(r"^\| `([a-z-]+)` \|", section, re.MULTILINE) == ALL


def test_a_slow_file_of_tests_runs_when_it_has_changed(clone: Path) -> None:
    entries = (TOP / ".ci/run").read_text().split("slow_files=(")[1].split(")")[0].split()
    assert entries
    for step, name in (entry.split(":") for entry in entries):
        path = f"tests/clients/test_{name}.py"
        assert (TOP / path).exists()
        write(clone, path)
        assert select(clone) == [step]
        (clone / path).unlink()
