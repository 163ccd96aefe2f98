"""Starts `vltava dev --test` and sends it commands, which the program checks itself."""

from __future__ import annotations

import contextlib
import json
import os
import platform
import subprocess
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any, Literal

from ._program import find_program

Settings = Mapping[str, str | int | float | bool]

# A test may keep only an address, and the garbage collector would close the program's input.
_running: set[Cluster] = set()


class VltavaError(Exception):
    """The program did not start, refused a command, or has ended; or a fault has met no request."""


@dataclass(frozen=True)
class Node:
    """A node of the cluster. `pid` is None while it is down, and `log` if the logs go to standard error."""

    id: int
    address: str
    state: Literal["running", "paused", "down"]
    pid: int | None
    log: Path | None


@dataclass(frozen=True)
class Fault:
    """A rule that `Cluster.fail` has added, and the number of requests that it has hit."""

    id: int
    rule: str
    hits: int


class Cluster:
    """Nodes on free ports, with their data in a temporary directory.

    They serve when the constructor returns, and end with `close`, the `with` block, or this process. Each method
    returns when its command has taken effect, and may be called from any thread.
    """

    def __init__(
        self,
        nodes: int | None = None,
        *,
        settings: Settings | None = None,
        from_dir: str | os.PathLike[str] | None = None,
        port: int | None = None,
        log: bool = False,
        users: Mapping[str, str] | None = None,
        advertise: str | None = None,
    ) -> None:
        """Starts one node or `nodes`, or a copy of the cluster that `save` has written to `from_dir`.

        `settings` are the nodes' properties, `port` is the first broker's, and `log` sends the logs to standard error.
        `users` has the passwords of SCRAM users. `advertise` is the host by which containers reach this machine.
        """
        program = find_program()
        if program is None:
            machine = f"{platform.system()} {platform.machine()}"
            raise VltavaError(f"this package has no vltava program for {machine}: set VLTAVA to the path of one")
        arguments = [program, "dev", "--test", "--refuse-unknown", *(["--log"] if log else [])]
        options = [("--nodes", nodes), ("--from", from_dir and os.fspath(from_dir)), ("--port", port)]
        options += [("--advertise", advertise), *(("--user", pair) for pair in _pairs(users or {}))]
        for name, value in [*options, *(("--override", pair) for pair in _pairs(settings or {}))]:
            if value is not None:
                arguments += [name, str(value)]
        try:
            self._process = subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except OSError as error:
            raise VltavaError(f"cannot run {program} ({error.strerror}): set VLTAVA to a vltava program") from error
        assert self._process.stdin and self._process.stdout
        self._input, self._output = self._process.stdin, self._process.stdout
        self._lock = threading.Lock()
        self._unanswered = 1
        self._has_faults = False
        _running.add(self)
        try:
            ready = self._answer(f"{program} ended before it served: see its standard error")
        except BaseException:
            self.close()
            raise
        self.bootstrap_servers: str = ready["bootstrap_servers"]
        self.cluster_id: str = ready["cluster_id"]
        self.schema_registry: str | None = ready["schema_registry"]
        self.advertised_servers: str | None = ready.get("advertised_servers")
        self.advertised_schema_registry: str | None = ready.get("advertised_schema_registry")
        self.directory = Path(ready["directory"])

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        # An unused fault must not hide the error that has ended the block.
        self._has_faults &= error is None
        self.close()

    def close(self) -> None:
        """Ends the nodes and removes their files.

        Raises if a fault has met no request, unless `faults` listed it, or if that cannot be found out.
        """
        try:
            unused = self._unused_faults() if self._has_faults else []
        finally:
            self._has_faults = False
            self._end()
        if unused:
            raise VltavaError(f"no request has met these faults: {'; '.join(unused)}")

    def _unused_faults(self) -> list[str]:
        unknown = "cannot tell whether requests have met the faults"
        # A command that is still running is interrupted, not waited for.
        if self._unanswered:
            raise VltavaError(f"{unknown}: a command has had no answer")
        try:
            return list(self.command("fail", "unused")["unused"])
        except VltavaError as error:
            raise VltavaError(f"{unknown}: {error}") from None

    def _end(self) -> None:
        _running.discard(self)
        # Closing the input would not do: a forked child of this process may hold the pipe too.
        self._process.terminate()
        self._process.wait()
        with contextlib.suppress(BrokenPipeError):
            self._input.close()
        self._output.close()

    def nodes(self) -> list[Node]:
        """The nodes as they are now. Their ids begin at 1."""
        return [
            Node(one["id"], one["address"], one["state"], one["pid"], one["log"] and Path(one["log"]))
            for one in self.command("nodes")["nodes"]
        ]

    def kill(self, node: int) -> None:
        """Ends a node as a crash does."""
        self.command("kill", str(node))

    def stop(self, node: int) -> None:
        """Shuts a node down in order."""
        self.command("stop", str(node))

    def pause(self, node: int) -> None:
        """Freezes a node. Its connections stay open."""
        self.command("pause", str(node))

    def resume(self, node: int) -> None:
        """Lets a paused node go on."""
        self.command("resume", str(node))

    def start(self, node: int) -> None:
        """Starts a node again, with its data and its port."""
        self.command("start", str(node))

    def fail(
        self,
        api: str,
        *,
        error: str | None = None,
        lose: bool = False,
        drop: bool = False,
        delay: float | timedelta | None = None,
        topic: str | None = None,
        partition: int | None = None,
        client: str | None = None,
        times: int | None = None,
    ) -> int:
        """Makes requests of `api`, such as "Produce", fail in one of four ways, and returns the id of the rule.

        `error` answers with that error and does no work. `lose` does the work and closes the connection. `drop` does no
        work and never answers. `delay` waits first, in seconds. The other arguments narrow the rule.
        """
        flags = [word for word, is_set in [("lose", lose), ("drop", drop)] if is_set]
        wait = None if delay is None else _duration(delay)
        scope = {"topic": topic, "partition": partition, "client": client, "times": times}
        values = _pairs({"error": error, "delay": wait, **scope})
        return int(self.command("fail", api, *flags, *values)["id"])

    def faults(self) -> list[Fault]:
        """The rules of `fail`, also those that are used up."""
        return [Fault(one["id"], one["rule"], one["hits"]) for one in self.command("fail")["rules"]]

    def clear_faults(self) -> None:
        """Removes all rules of `fail`."""
        self.command("fail", "none")

    def create_topic(
        self, name: str, *, partitions: int | None = None, replicas: int | None = None, settings: Settings | None = None
    ) -> None:
        """Creates a topic, and returns when it takes records."""
        self.command("topic", name, *_pairs({"partitions": partitions, "replicas": replicas, **(settings or {})}))

    def leader(self, topic: str, partition: int) -> int | None:
        """The node that leads a partition, if any does."""
        leader: int | None = self.command("leader", f"{topic}-{partition}")["leader"]
        return leader

    def lead(self, topic: str, partition: int, node: int) -> None:
        """Makes a node the leader of a partition."""
        self.command("lead", f"{topic}-{partition}", str(node))

    def expire_group(self, group: str) -> None:
        """Ends the sessions of all members of a group, which forces a rebalance."""
        self.command("expire", "group", group)

    def expire_transaction(self, transactional_id: str) -> None:
        """Aborts an open transaction as its timeout does."""
        self.command("expire", "transaction", transactional_id)

    def expire_topic(self, topic: str, age: float | timedelta) -> None:
        """Runs retention and compaction once, as if `age` (a number means seconds) had passed."""
        self.command("expire", "topic", topic, _duration(age))

    def save(self, directory: str | os.PathLike[str]) -> None:
        """Copies the cluster's data into a new or empty directory, for `from_dir`. The nodes restart."""
        self.command("save", os.path.abspath(directory))

    def command(self, *words: str) -> dict[str, Any]:
        """Sends any command, and returns its answer."""
        ended = "the cluster has ended"
        with self._lock:
            try:
                self._input.write(json.dumps(words).encode() + b"\n")
                self._has_faults |= len(words) > 2 and words[0] == "fail"
                self._unanswered += 1
                self._input.flush()
            except (BrokenPipeError, ValueError):
                raise VltavaError(ended) from None
            return self._answer(ended)

    def _answer(self, ended: str) -> dict[str, Any]:
        line = b""
        # A test's timeout can interrupt a command. Its answer must not be taken for that of the next one.
        while self._unanswered:
            line = self._output.readline()
            self._unanswered -= 1
        if not line:
            raise VltavaError(ended)
        try:
            answer: dict[str, Any] = json.loads(line)
        except ValueError:
            raise VltavaError(f"not an answer of vltava, so check VLTAVA: {line[:200]!r}") from None
        if not answer["ok"]:
            raise VltavaError(answer["error"])
        return answer


def _pairs(values: Mapping[str, object]) -> list[str]:
    given = {key: value for key, value in values.items() if value is not None}
    return [f"{key}={str(value).lower() if isinstance(value, bool) else value}" for key, value in given.items()]


def _duration(time: float | timedelta) -> str:
    seconds = time.total_seconds() if isinstance(time, timedelta) else time
    return f"{round(seconds * 1000)}ms"
