"""The commands of the program with their options: found in its help texts, and tried on its parsers.

An option that takes a value ends with `=`.
"""

import re
import subprocess
import tempfile
from collections.abc import Iterator
from functools import cache

from support.node import binary

# Ends each command line, so that a command reads all options before it and then does nothing.
UNKNOWN = "--nosuchoption"
# These begin their work, or refuse their value, without reading on. They count if the help has them.
NOT_TRIED = {"sim --plans", "sim --plant="}
# Options that the help of earlier releases left out.
NOT_IN_HELP = {"dump-log": {"--encryption-keys="}}


def output(*words: str) -> str:
    with tempfile.TemporaryDirectory() as folder:
        command = [binary(), *words]
        done = subprocess.run(command, input="", capture_output=True, text=True, cwd=folder, timeout=60, check=False)
    return done.stdout + done.stderr


@cache
def help_of(command: str) -> str:
    # In earlier releases this tool takes `--help` for a broker's address.
    return output(*command.split(), UNKNOWN if command == "e2e-latency" else "--help")


def options_in(help_: str) -> set[str]:
    """Reads the lines that begin with an option, or the table that some tools had in earlier releases."""
    if table := re.search(r"^(Option.*?)Description *\n-.*\n", help_, re.MULTILINE):
        left = " ".join(line[: len(table[1])] for line in help_[table.end() :].splitlines())
        found = re.findall(r"(?<!\S)(--\w[\w.-]*) *([<\[])?", left)
    else:
        lines = re.findall(r"^  (-.*?)(?:  |$)", help_, re.MULTILINE)
        names = [(name, line) for line in lines for name in re.findall(r"(?:^|, )(--?[\w.-]+)", line)]
        found = [(name, re.search(r" [^-]", line)) for name, line in names]
    return {name + "=" * bool(value) for name, value in found} - {"-h", "--help"}


def commands() -> Iterator[tuple[str, set[str]]]:
    """Each command and sub-command with its options."""
    names = [name for name in output("completions", "fish").split('"')[1].split() if name != "help"]
    overview = output("--help")
    for name in names:
        help_ = help_of(name)
        yield name, options_in(help_) | NOT_IN_HELP.get(name, set())
        choices = re.search(r"\{([\w,-]+)\}\s+\.\.\.", help_.partition("usage: ")[2].split("\n\n")[0])
        listed = re.findall(r"^    ([\w-]+)", help_.partition("\n  COMMAND\n")[2], re.MULTILINE)
        # Our own sub-commands of Kafka's tools are in the overview alone.
        own = re.findall(rf"^  {name} ([a-z]+) ", overview, re.MULTILINE)
        for sub in {*(choices[1].split(",") if choices else ()), *listed, *own}:
            yield f"{name} {sub}", options_in(help_of(f"{name} {sub}"))


def accepts(command: str, options: list[str]) -> bool:
    words = [word for option in options for word in ([option[:-1], "1"] if option.endswith("=") else [option])]
    told = output(*command.split(), *words, UNKNOWN)
    # Commands without any option answer with their usage alone.
    return UNKNOWN[2:] in told or (not options and told.startswith(f"usage: vltava {command} "))


def accepted(command: str, options: list[str]) -> set[str] | None:
    """Those of `options` that a command accepts; None if there is no such command."""
    if accepts(command, options):
        return set(options)
    if len(options) < 2:
        return set() if options and accepts(command, []) else None
    # One is unknown, or two exclude each other.
    halves = [accepted(command, half) for half in (options[::2], options[1::2])]
    return None if None in halves else {option for half in halves for option in half or ()}


def working(command: str, options: set[str]) -> set[str] | None:
    """The same without those that have got or lost a value: a parser may take the next word for it, or skip it."""
    name, _, sub = command.partition(" ")
    # Some commands look at the name of the sub-command only after their options.
    if sub and help_of(command) == help_of(name) and not re.search(rf"[{{,]{sub}[,}}]|\] {sub}\n", help_of(name)):
        return None
    today = options_in(help_of(command))
    changed = {option.removesuffix("=") if option.endswith("=") else option + "=" for option in today}
    not_tried = {option for option in options if f"{command} {option}" in NOT_TRIED}
    found = accepted(command, sorted(options - changed - not_tried))
    return None if found is None else found | (not_tried & today)
