"""The code in docs/develop/testing.md is that of the examples, which scripts/test-packages runs."""

import re

from support import TOP

PAGE = (TOP / "docs/develop/testing.md").read_text()


def unindented(text: str) -> str:
    return "\n".join(line.strip() for line in text.splitlines())


def test_each_listing_is_part_of_the_file_that_is_linked_above_it() -> None:
    listings = re.findall(r"([^\n]*)\n\n```(?:python|js|go|java)\n(.*?)```", PAGE, re.DOTALL)
    assert len(listings) == PAGE.count("```") // 2 > 0
    for introduction, code in listings:
        link = re.search(r"\]\(\.\./\.\./(tests/packages/[^)]+)\):$", introduction)
        assert link, f"no file is linked above this listing:\n{code}"
        assert unindented(code) in unindented((TOP / link[1]).read_text()), f"{link[1]} differs from the page"


def test_the_files_to_install_fit_any_version() -> None:
    files = re.findall(r"/tmp/packages/vltava\S+", PAGE)
    assert files and all("*" in file and not re.search(r"\d\.\d", file) for file in files), files
