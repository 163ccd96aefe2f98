"""What scripts/site hands to mdBook."""

import re
import runpy
import subprocess
from pathlib import Path

from support import TOP

SCRIPT = TOP / "scripts/site"


def test_the_site_has_every_page_once_and_all_files_that_they_link_to(tmp_path: Path) -> None:
    runpy.run_path(str(SCRIPT))["write_source"](tmp_path)

    chapters = re.findall(r"\]\((.+)\)", (tmp_path / "SUMMARY.md").read_text())
    pages = [str(page.relative_to(TOP)) for page in [*TOP.glob("*.md"), *TOP.glob("docs/**/*.md")]]
    assert sorted(chapters) == sorted(pages)

    for page in pages:
        for link in re.findall(r"\]\(([^)#:\s]+)[)#]", (TOP / page).read_text()):
            assert ((tmp_path / page).parent / link).is_file(), f"{page}: {link}"


def test_a_folder_that_exists_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "precious").touch()
    done = subprocess.run([SCRIPT, tmp_path], capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "exists already" in done.stderr
    assert (tmp_path / "precious").exists()
