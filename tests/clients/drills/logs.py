"""Has Kafka's `kafka-dump-log` check the logs below a folder, which a test of `vltava-log` has written."""

import re
import subprocess
import sys
from pathlib import Path

from drills.mirror_cluster import JAVA_TOOLS
from support import apache_kafka

# The beginnings of the lines that report no problem.
USUAL = re.compile(
    r"Dumping |Log starting offset|baseOffset: .* isvalid: true|\| |offset: |timestamp: |version: |producerId: "
)
# Kafka 4.4.0 takes the first offset of a segment for a gap, also in its own files.
FIRST_OFFSET = re.compile(r"Non-consecutive offsets in .*/0*(\d+)\.log\n  -1 is followed by \1\n")


def complaints(files: list[Path]) -> list[str]:
    options = ["--deep-iteration", "--files", ",".join(map(str, files))]
    command = apache_kafka.java("org.apache.kafka.tools.DumpLogSegments", *options, more=JAVA_TOOLS)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and done.stdout.count("Dumping ") == len(files), done.stderr
    errors = FIRST_OFFSET.sub("", done.stderr).splitlines()
    return [line for line in done.stdout.splitlines() if not USUAL.match(line)] + errors


def main(folder: Path) -> None:
    files = sorted(file for file in folder.glob("*/mixed-*/0*") if file.stat().st_size)
    assert {file.suffix for file in files} == {".log", ".index", ".timeindex", ".txnindex", ".snapshot"}
    assert not (found := complaints(files)), found[:10]
    index = next(file for file in files if file.suffix == ".index")
    index.write_bytes(bytes([0, 0, 1]) + index.read_bytes()[3:])
    assert complaints([index]), "a wrong index is not noticed"
    print(f"Kafka accepts {len(files)} files")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
