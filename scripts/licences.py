"""Prints the licences of all libraries in the program, each text once with the libraries that it covers.

An argument names the Rust target of the program. The default is this machine's. --list prints only a table of the
libraries, with their versions, licences and sources.
"""

import argparse
import json
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

NAMES = ("license", "licence", "copying", "copyright", "notice")
# The first words of licences whose text names no author, and so serves a package that comes without its own.
TITLES = {"Apache-2.0": "Apache License", "MPL-2.0": "Mozilla Public License Version 2.0"}


def libraries(target: str | None = None) -> list[dict]:
    """The packages that are linked into the program: its dependencies, without its own crates and those of tests."""
    rustc = subprocess.run(["rustc", "-vV"], check=True, capture_output=True, text=True).stdout
    host = next(line.removeprefix("host: ") for line in rustc.splitlines() if line.startswith("host: "))
    command = ["cargo", "metadata", "--format-version", "1", "--locked", "--filter-platform", target or host]
    metadata = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    root = metadata["resolve"]["root"]
    found, waiting = {root}, [root]
    while waiting:
        for dependency in nodes[waiting.pop()]["deps"]:
            is_linked = any(kind["kind"] is None for kind in dependency["dep_kinds"])
            if is_linked and dependency["pkg"] not in found:
                found.add(dependency["pkg"])
                waiting.append(dependency["pkg"])
    packages = [package for package in metadata["packages"] if package["id"] in found and package["source"]]
    return sorted(packages, key=lambda package: (package["name"], package["version"]))


def texts_in(package: dict) -> list[str]:
    """The package's licences, with those of the code that it bundles."""
    files = sorted(Path(package["manifest_path"]).parent.rglob("*"))
    files = [file for file in files if file.is_file() and file.name.lower().startswith(NAMES) and file.suffix != ".rs"]
    return list(dict.fromkeys(file.read_text(errors="replace").strip() for file in files))


def usual_text(name: str, licence: str, known: list[str]) -> str:
    for text in known:
        if any(id_ in licence and text.startswith(title) for id_, title in TITLES.items()) and " AND " not in licence:
            return text
    sys.exit(f"licences.py: {name} comes without the text of its licence, {licence}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("target", nargs="?")
    parser.add_argument("--list", action="store_true")
    options = parser.parse_args()
    packages = {f"{package['name']} {package['version']}": package for package in libraries(options.target)}
    if not options.list:
        print("Vltava contains Rust's standard library and these others, unchanged. Each line ends with the source.\n")
    for package in packages.values():
        name, version = package["name"], package["version"]
        print(name, version, package["license"], f"https://crates.io/crates/{name}/{version}", sep="\t")
    if options.list:
        return
    texts = {name: texts_in(package) for name, package in packages.items()}
    known = [Path("LICENSE").read_text().strip(), *(text for own in texts.values() for text in own)]
    covered = defaultdict(list, {known[0]: ["Rust's standard library"]})
    for name, own in texts.items():
        for text in own or [usual_text(name, packages[name]["license"] or "", known)]:
            covered[text].append(name)
    for text, names in covered.items():
        print(f"\n{'-' * 80}\n{', '.join(names)}:\n\n{text}")


if __name__ == "__main__":
    main()
