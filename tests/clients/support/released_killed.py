"""The directory of a node that was killed, with records that only its journal has, and with what it keeps for undo.

Beside it is a profile for the commands.
"""

import os
import subprocess
import tarfile
from contextlib import closing
from pathlib import Path

from support.node import binary, until
from support.released_data import CENTURY_MS, DataNode

ARCHIVE = "killed.tar.xz"
PARTS = ["data", "config"]
SETTINGS = [f"undo.window.ms={CENTURY_MS}", "log.retention.ms=-1", "log.journal.bytes=262144"]
# A checkpoint would empty the journal.
SETTINGS += ["log.initial.task.delay.ms=3600000"]
WORDS = ["one", "two", "three"]


def send(node: DataNode, topic: str, words: list[str]) -> None:
    producer, errors = node.producer(), list[object]()
    for word in words:
        producer.produce(topic, word, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
    assert not any(errors), errors


def write(folder: Path) -> None:
    def is_journaled(word: str) -> bool:
        send(node, "synced", [word])
        return any(word.encode() in file.read_bytes() for file in node.data.glob("journal/*"))

    with closing(DataNode(folder, *SETTINGS).start()) as node:
        for topic in "deleted", "shortened":
            node.tool(f"topics --create --topic {topic}")
            send(node, topic, WORDS)
        node.tool("topics --delete --topic deleted")
        end = folder / "end.json"
        end.write_text('{"partitions": [{"topic": "shortened", "partition": 0, "offset": 3}]}')
        node.tool(f"delete-records --offset-json-file {end}")
        until("the log is kept", lambda: list(node.data.glob("deleted-0.*-delete/undo")))
        node.tool("topics --create --topic synced --config flush.messages=1")
        until("the journal is in use", lambda: is_journaled("earlier"))
        [segment] = node.data.glob("synced-0/*.log")
        synced = segment.stat().st_size
        assert all(map(is_journaled, WORDS))
        node.kill()
    # As after a power failure.
    os.truncate(segment, synced)
    (profiles := folder / "config/vltava/profiles").mkdir(parents=True)
    (profiles / "local.properties").write_text("client.id=released\nrequest.timeout.ms=20000\n")
    (profiles / "local.properties").chmod(0o600)


def check(release: Path, folder: Path) -> None:
    def read(topic: str) -> list[str]:
        command = [binary(), "console-consumer", "--profile", "local", "--topic", topic]
        command += ["--from-beginning", "--exit-at-end"]
        variables = os.environ | {"XDG_CONFIG_HOME": str(folder / "config")}
        return subprocess.check_output(command, env=variables, text=True, timeout=60).split()

    with tarfile.open(release / ARCHIVE) as packed:
        packed.extractall(folder, filter="data")
    with closing(DataNode(folder, *SETTINGS).start()) as node:
        with open(folder / "config/vltava/profiles/local.properties", "a") as profile:
            profile.write(f"bootstrap.servers={node.address}\n")
        assert read("synced")[-4:] == ["earlier", *WORDS]
        for topic, restored in ("deleted", "deleted"), ("shortened", "shortened-restored"):
            node.tool(f"undo {topic} --execute")
            assert read(restored) == WORDS
        node.stop()
    assert not list(node.data.glob("journal*"))
