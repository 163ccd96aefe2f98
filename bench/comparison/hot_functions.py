"""Writes the linker script that puts the functions of a small record's path side by side."""

import re
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import closing
from pathlib import Path

from comparison.measures import start
from comparison.nodes import Sample
from support import TOP

# The functions that are left out have this share of the samples.
LEFT_OUT = 0.015
# The parts of a name that change with the compiler or a crate's version: hashes, and references to earlier parts.
CHANGING = re.compile(r"(Cs|B)[0-9A-Za-z]*(?=_)|(17h)[0-9a-f]{16}|\.llvm\.\d+")


def samples(program: str, flush_messages: int) -> Counter[str]:
    """Profiles three nodes under small records. The keys are the symbols of the program."""
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(Sample(program, Path(folder), {"log.flush.interval.messages": flush_messages}, 0)) as nodes,
    ):
        start(nodes, 3)
        options = {"p": 24, "rf": 3, "producers": 10, "readers": 1, "size": 512, "rate": 3_000}
        nodes.load("flood", n=3_000, **options)
        pids, data = ",".join(str(node.process.pid) for node in nodes.cluster.servers.values()), f"{folder}/perf.data"
        with subprocess.Popen(["perf", "record", "--quiet", "--freq=15000", f"--pid={pids}", "-o", data]) as perf:
            try:
                nodes.load("flood", n=18_000, **options)
            finally:
                perf.send_signal(signal.SIGINT)
        script = ["perf", "script", "--no-demangle", "--fields=ip,sym", f"--dsos={program}", "-i", data]
        return Counter(re.findall(r" (_(?:R|ZN)\S+)", subprocess.check_output(script, text=True)))


def main(program: str) -> None:
    counts = samples(program, 1 << 62) + samples(program, 1)
    assert counts, f"perf found no symbols of {program}"
    patterns, left = set(), counts.total() * (1 - LEFT_OUT)
    for symbol, count in counts.most_common():
        if left > 0:
            patterns.add(CHANGING.sub(r"\1\2*", symbol))
        left -= count
    lines = "".join(f"*(.text.{pattern})\n" for pattern in sorted(patterns))
    script = f"/* Written by bench/hot-functions. */\nSECTIONS {{ .text.hot : {{\n{lines}}} }} INSERT BEFORE .text;\n"
    (TOP / "src/cli/hot-functions.ld").write_text(script)
    print(f"{len(patterns)} functions")


main(sys.argv[1])
