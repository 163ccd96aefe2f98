"""`vltava dev --test`, driven by its lines as a package in any language would."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from support.acl_requests import BATCH
from support.messages import Connection, Fields
from support.node import binary


class Dev:
    """The process, with its temporary directory below `temporary`."""

    def __init__(self, temporary: Path, *options: str, **variables: str) -> None:
        self.process = subprocess.Popen(
            [binary(), "dev", "--test", *options],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "TMPDIR": str(temporary), **variables},
        )
        self.first = self.read()

    def read(self) -> Fields:
        assert self.process.stdout
        answer: Fields = json.loads(self.process.stdout.readline())
        return answer

    def send(self, line: bytes) -> Fields:
        assert self.process.stdin
        self.process.stdin.write(line + b"\n")
        self.process.stdin.flush()
        return self.read()

    def do(self, *lines: str) -> Fields:
        """Runs commands that must succeed, and returns the last answer."""
        for line in lines:
            answer = self.send(line.encode())
            assert answer["ok"], (line, answer)
        return answer

    def error(self, line: str) -> str:
        answer = self.send(line.encode())
        assert not answer["ok"], line
        return str(answer["error"])

    def hits(self) -> list[int]:
        return [rule["hits"] for rule in self.do("fail")["rules"]]

    def connect(self, node: int = 1) -> Connection:
        return Connection(int(self.first["nodes"][node - 1]["address"].split(":")[1]))

    def client(self, **more: Any) -> dict[str, Any]:
        """The settings of a client of librdkafka."""
        quick = {"reconnect.backoff.ms": 10, "reconnect.backoff.max.ms": 100, "retry.backoff.ms": 10}
        own = {name.replace("_", "."): value for name, value in more.items()}
        return {"bootstrap.servers": self.first["bootstrap_servers"], **quick, **own}

    def close(self) -> int:
        self.process.communicate(timeout=60)
        return self.process.returncode


def produce_request(*topics: str, batch: bytes = BATCH) -> Fields:
    data = [{"name": topic, "partition_data": [{"index": 0, "records": batch}]} for topic in topics]
    return {"acks": -1, "timeout_ms": 20_000, "topic_data": data}


def produce(connection: Connection, *topics: str) -> dict[str, int]:
    """Writes one record to partition 0 of each topic, and returns the error codes."""
    answer = connection.ask("Produce", 9, produce_request(*topics))
    return {topic["name"]: topic["partition_responses"][0]["error_code"] for topic in answer["responses"]}


def fetch_request(*topics: str, wait_ms: int = 0) -> Fields:
    wanted = [{"topic": topic, "partitions": [{"partition": 0, "partition_max_bytes": 1 << 24}]} for topic in topics]
    return {"max_wait_ms": wait_ms, "min_bytes": 1, "topics": wanted}


def offset(connection: Connection, topic: str, timestamp: int = -1) -> int:
    """The end of partition 0, or with -2 its start."""
    wanted = [{"name": topic, "partitions": [{"partition_index": 0, "timestamp": timestamp}]}]
    found = connection.ask("ListOffsets", 5, {"replica_id": -1, "topics": wanted})["topics"][0]["partitions"][0]
    assert found["error_code"] == 0, found
    return int(found["offset"])


def processes_using(temporary: Path) -> list[int]:
    """The live processes that were started with this TMPDIR."""
    found = []
    for environment in Path("/proc").glob("[0-9]*/environ"):
        try:
            if f"TMPDIR={temporary}".encode() in environment.read_bytes().split(b"\0"):
                found.append(int(environment.parent.name))
        except OSError:
            continue
    return found
