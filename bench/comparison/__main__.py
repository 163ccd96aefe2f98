"""Measures programs in turns, with the same clients. A cell has the median of the blocks, and their range.

Each sample gets new nodes below TMPDIR, which must be on a disk with 10 GB of room. Run nothing beside it. The nodes
have the settings of config/broker.properties and controller.properties. In `synced` both programs sync each record, and
in the other loads neither syncs any. Each load is repeated until its cost has stopped falling. A † marks a cell in
whose load the machine had no idle time: it shows the machine's limit, and not the cost or latency at that rate.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from contextlib import closing
from pathlib import Path

from comparison import plot
from comparison.measures import APART, LONG, MEASURES
from comparison.nodes import KAFKA, Sample
from support import TOP, apache_kafka

# Names the one measure of a process that has a network namespace of its own.
INSIDE = "BENCH_MEASURE_APART"


def number(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def cell(values: list[float]) -> str:
    if len(values) < 2:
        return "".join(map(number, values))
    return f"{number(statistics.median(values))} ({number(min(values))}–{number(max(values))})"


def print_table(measure: str, sides: dict[str, str], options: argparse.Namespace) -> None:
    rows: dict[str, dict[str, list[float]]] = defaultdict(lambda: {name: [] for name in sides})
    names, overloaded = list(sides), set()
    for block in range(options.blocks):
        first = block % len(names)
        for name in names[first:] + names[:first]:
            with (
                tempfile.TemporaryDirectory() as folder,
                closing(Sample(sides[name], Path(folder), dict(options.set), options.warm_up)) as nodes,
            ):
                for row, value in MEASURES[measure](nodes):
                    rows[row][name].append(value)
                    if not nodes.had_idle_time:
                        overloaded.add((row, name))
                    print(f"{measure}, {name}: {row}: {number(value)}", file=sys.stderr)
    print(f"{MEASURES[measure].__doc__}\n\n| `{measure}` | {' | '.join(sides)} |\n|---{'|---' * len(sides)}|")
    for row, values in rows.items():
        cells = (cell(its) + " †" * ((row, name) in overloaded) for name, its in values.items())
        print(f"| {row} | {' | '.join(cells)} |")
    print(flush=True)
    if measure == "live" and options.plot:
        options.plot.write_text(plot.draw(rows))


def pair(text: str) -> tuple[str, str]:
    name, value = text.split("=", 1)
    return name, value


def main() -> None:
    parser = argparse.ArgumentParser(prog="bench/compare", description=__doc__)
    about = f"a column: a vltava, or the word {KAFKA} (default: Kafka, and VLTAVA or target/release/vltava)"
    parser.add_argument("sides", nargs="*", type=pair, metavar="NAME=PROGRAM", help=about)
    parser.add_argument("--only", action="append", choices=MEASURES, help="one measure; can be repeated")
    parser.add_argument("--set", action="append", type=pair, default=[], metavar="KEY=VALUE", help="for all nodes")
    parser.add_argument("--blocks", type=int, default=3, help="the samples of each program (default: 3)")
    parser.add_argument("--warm-up", type=float, default=100, metavar="SECONDS", help="Kafka's least (default: 100)")
    parser.add_argument("--plot", type=Path, metavar="FILE", help="draw the latencies of `live` into this SVG")
    options = parser.parse_args()
    ours = os.environ.get("VLTAVA", str(TOP / "target/release/vltava"))
    sides = dict(options.sides) or {"Kafka": KAFKA, "Vltava": ours}
    for program in set(sides.values()) - {KAFKA}:
        if not os.access(program, os.X_OK):
            parser.error(f"{program} is no program: `cargo build --release` makes one")
    if measure := os.environ.get(INSIDE):
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        print_table(measure, sides, options)
        return
    if KAFKA in sides.values():
        # A namespace has no way to Maven's servers.
        apache_kafka.class_path()
    for measure in options.only or [name for name in MEASURES if name not in LONG]:
        if measure in APART:
            command = ["unshare", "--map-root-user", "--net", sys.executable, *sys.orig_argv[1:]]
            subprocess.run(command, env=os.environ | {INSIDE: measure}, check=True)
        else:
            print_table(measure, sides, options)


main()
