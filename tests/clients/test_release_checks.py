"""The drill of a release, and the commands of the page on installing, refuse changed files and wrong signatures."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from support import TOP

PASSED = "the files are those of SHA256SUMS"


def sign(release: Path, name: str) -> None:
    """Makes a key beside the release, and signs with it."""
    key = release.parent / name
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    (release / "SHA256SUMS.sig").unlink(missing_ok=True)
    subprocess.run(
        ["ssh-keygen", "-q", "-Y", "sign", "-n", "vltava-release", "-f", key, "SHA256SUMS"], cwd=release, check=True
    )


def note_checksums(release: Path) -> None:
    subprocess.run("sha256sum NOTICE > SHA256SUMS", shell=True, cwd=release, check=True)


@pytest.fixture
def release(tmp_path: Path) -> Path:
    folder = tmp_path / "release"
    folder.mkdir()
    (folder / "NOTICE").write_text("as released")
    note_checksums(folder)
    sign(folder, "publisher")
    return folder


def drill(release: Path, key: str = "publisher.pub") -> str:
    """What it prints. It always fails, at the latest when it looks for the program."""
    command = [str(TOP / "scripts/drill"), "release", str(release)]
    variables = os.environ | {"PUBLIC_KEY": key}
    ended = subprocess.run(command, cwd=release.parent, env=variables, check=False, capture_output=True, text=True)
    assert ended.returncode != 0
    return ended.stdout + ended.stderr


def passes_the_manuals_check(release: Path) -> bool:
    section = (TOP / "docs/start/install.md").read_text().partition("## Check a release")[2]
    [commands] = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    return subprocess.run(["bash", "-ec", commands], cwd=release, check=False).returncode == 0


def test_an_unchanged_release_passes(release: Path) -> None:
    assert PASSED in drill(release)
    assert passes_the_manuals_check(release)


def test_a_changed_file_is_refused(release: Path) -> None:
    (release / "NOTICE").write_text("changed")
    assert "the files differ" in drill(release)
    assert not passes_the_manuals_check(release)

    note_checksums(release)
    assert "is not signed with the key" in drill(release)
    assert not passes_the_manuals_check(release)


def test_an_added_file_is_refused(release: Path) -> None:
    (release / "other").write_text("added")
    assert "the files differ" in drill(release)


def test_a_wrong_or_missing_signature_is_refused(release: Path) -> None:
    sign(release, "stranger")
    assert "is not signed with the key" in drill(release)
    assert not passes_the_manuals_check(release)

    (release / "SHA256SUMS.sig").unlink()
    assert "is not signed with the key" in drill(release)


def test_a_signature_is_not_skipped(release: Path) -> None:
    assert "name the publisher's public key" in drill(release, key="")
