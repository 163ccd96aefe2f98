"""Runs pages of the manual as a reader would, and compares the output with what they print.

    python -m support.tutorial PAGE...

A line with `$` is a command, followed by its output, in which `…` stands for anything. A line with `>` is typed into
`vltava dev`. A block of `sh` only has to succeed. The pages name fixed ports, so this needs a network of its own.
"""

import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

END = "-- end of the command"
# These change nothing, so a reader may repeat them until the cluster has caught up.
READING = re.compile(
    r"cluster status|--describe|--dry-run|vltava why|vltava tables$|profiles test|--switch --mirror \w+$"
    r"|vltava tenants$|query\.py$|s_client|--topic audit --from-beginning"
)
# The pages leave out the line that names the cluster, and the one that only scripts get. Ids are random.
VARYING = [(r"(?m)^(Using the|Error while executing) .*\n", ""), (r"(?<=cluster )[\w-]{22}|(?<=Undo )\w{8}", "ID")]
# The disk of the machine may be nearly full.
VARYING += [(r"(?m)^.*the disk of \S+ is running out of .*\n", "")]


def steps(page: str) -> Iterator[tuple[str, str, str]]:
    """The kind, the command and the output of each step."""
    for found in re.finditer(r"(?ms)^```sh\n(.*?)^```|^    ([$>]) ([^\n]*)\n((?:(?:    (?![$>] )[^\n]*)?\n)*)", page):
        yield (found[2], found[3], found[4]) if found[2] else ("sh", found[1], "…")


def fits(printed: str, output: str) -> bool:
    for pattern, replacement in VARYING:
        printed, output = (re.sub(pattern, replacement, text) for text in (printed, output))
    parts = (re.escape(" ".join(part.split())) for part in printed.split("…"))
    return bool(re.fullmatch(".*".join(parts), " ".join(output.split())))


class Reader:
    """Two terminals: a shell, and one for `vltava dev`."""

    def __init__(self) -> None:
        self.shell = self.terminal("bash")
        self.dev: subprocess.Popen[str] | None = None

    @staticmethod
    def terminal(*command: str) -> subprocess.Popen[str]:
        pipe = subprocess.PIPE
        return subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True, bufsize=1)

    def run(self, kind: str, command: str) -> str:
        if kind == ">":
            assert self.dev
            print(command, file=self.dev.stdin)
            return ""
        if command.startswith("vltava dev"):
            self.dev = self.terminal(*command.split())
            return read_until(self.dev, "--from-beginning")
        check = "trap 'echo FAILED' ERR" if kind == "sh" else "trap - ERR"
        print(f"{check}\n{{\n{command}\n}} < /dev/null\necho {END}", file=self.shell.stdin)
        output = read_until(self.shell, END).removesuffix(END + "\n")
        assert "FAILED\n" not in output, f"{command}\n{output}"
        return output

    def follow(self, page: Path) -> None:
        for kind, command, printed in steps(page.read_text()):
            deadline = time.monotonic() + 60
            while not fits(printed, output := self.run(kind, command)):
                assert READING.search(command) and time.monotonic() < deadline, f"{page.name}: {command}\n{output}"
                time.sleep(0.2)


def read_until(process: subprocess.Popen[str], words: str) -> str:
    lines = []
    for line in process.stdout or ():
        lines.append(line)
        if words in line:
            break
    return "".join(lines)


if __name__ == "__main__":
    reader = Reader()
    for name in sys.argv[1:]:
        reader.follow(Path(name))
