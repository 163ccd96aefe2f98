"""Checks the libraries in the program: their licences, their source, their features, and that none is unwanted."""

import re
import subprocess
import sys
from pathlib import Path

from licences import libraries

SOURCE = "registry+https://github.com/rust-lang/crates.io-index"
LICENCES = {"Apache-2.0", "BSD-2-Clause", "BSD-3-Clause", "CC0-1.0", "ISC", "MIT", "MPL-2.0", "Unicode-3.0", "Zlib"}
UNWANTED = {
    "openssl-sys": "the program needs no library of the system",
    "aws-lc-sys": "ring does the cryptography",
    "rsa": "its timing has given keys away",
}
# With two versions, an update for security could miss one.
SINGLE = ("hyper", "ring", "rustls", "rustls-webpki")


def is_allowed(expression: str) -> bool:
    """Whether an expression of SPDX can be met with LICENCES alone."""
    while inner := re.search(r"\(([^()]*)\)", expression):
        expression = expression.replace(inner[0], "MIT" if is_allowed(inner[1]) else "other")
    choices = re.split(" OR |/", expression)
    return any(all(part.strip(" +") in LICENCES for part in choice.split(" AND ")) for choice in choices)


def with_features(*options: str) -> set[str]:
    """The libraries that `cargo tree` shows with these options, each as a line with its version and its features."""
    command = ["cargo", "tree", "--locked", "--prefix=none", "--format={p} with the features '{f}'", *options]
    top = Path(__file__).parent.parent
    output = subprocess.run(command, cwd=top, check=True, stdout=subprocess.PIPE, text=True).stdout
    return {line.removesuffix(" (*)") for line in output.splitlines() if line}


def compiled_twice() -> list[str]:
    """The libraries that have other features in the tests. All that uses one is compiled for the tests again."""
    return sorted(with_features("--edges=no-dev") - with_features("--workspace"))


def main() -> None:
    found = libraries()
    names = [one["name"] for one in found]
    problems = [f"{name} is unwanted: {why}" for name, why in UNWANTED.items() if name in names]
    problems += [f"{name} is there in several versions" for name in SINGLE if names.count(name) > 1]
    for one in found:
        if one["source"] != SOURCE:
            problems.append(f"{one['name']} comes from {one['source']}")
        if not is_allowed(one["license"] or ""):
            problems.append(f"{one['name']} has the licence {one['license']}")
    problems += [f"the program has {library}, and the tests have others" for library in compiled_twice()]
    sys.exit("\n".join(problems) or None)


if __name__ == "__main__":
    main()
