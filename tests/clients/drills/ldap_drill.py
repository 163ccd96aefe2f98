"""Users lose their rights in a directory, and the directory is away. See scripts/drill ldap."""

import argparse
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from support.access import AccessNode, Console
from support.directory import Directory
from support.directory_users import Librdkafka, Rest, Writer, allow, log_of, node_of, writers_of
from support.node import until
from support.web import Web

TRICKS = [(name, "alice-secret") for name in (" alice", "alice ", "*", "al*", "alice)(sn=*", r"\61lice", "alice\0")]
TRICKS += [("alice", password) for password in ("", " ", "\0", "alice-secret\0", "wrong")] + [("", "")]


def refuse_tricks(node: AccessNode) -> None:
    """Empty passwords, and names with spaces or the signs of filters, let nobody in."""
    for name, password in TRICKS:
        assert Rest(node, name, password).write("trick") == "refused", (name, password)
        proof = {"user": name, "password": password}
        assert Console(node.console_port).ask("login", **proof).status == 401, proof
        # librdkafka does not send the others, or takes their first space off.
        if password.strip() and name == name.lstrip() and "\0" not in name + password:
            assert Librdkafka(node, name, password).write("trick") == "refused", (name, password)


class Revocation:
    """While their clients are connected, alice leaves her group and dora is disabled."""

    def __init__(self, node: AccessNode, directory: Directory, stack: ExitStack) -> None:
        self.writers = {name: writers_of(node, name, stack) for name in ("alice", "dora")}
        directory.leave("alice", "payments")
        directory.disable("dora")
        self.began = time.monotonic()

    def finish(self) -> float:
        """Waits until no client can write. Returns the seconds since the change."""
        for name, writers in self.writers.items():
            for kind, writer in writers.items():
                while (outcome := writer.write("late")) == "written":
                    assert time.monotonic() < self.began + 120, f"{name} still writes with {kind}"
                    time.sleep(0.5)
                # A session of the console ends when its groups change.
                assert outcome == ("denied" if name == "alice" and kind != "console" else "refused"), (name, kind)
        return time.monotonic() - self.began


def outage(node: AccessNode, directory: Directory, seconds: float) -> str:
    """The directory hangs for half of the time, and is down for the rest. Returns a line for the report."""
    written: list[str] = []
    waits: list[float] = []
    with ExitStack() as stack:
        writers = writers_of(node, "alice", stack)
        assert Rest(node, "Alice", "alice-secret").write("first") == "written"

        def work() -> None:
            again: dict[str, Writer] = {
                "connection": Librdkafka(node, "alice", "alice-secret"),
                "case": Rest(node, "Alice", "alice-secret"),
            }
            for kind, writer in (writers | again).items():
                value, began = f"{kind}-{len(written)}", time.monotonic()
                assert writer.write(value) == "written", kind
                written.append(value)
                waits.append(time.monotonic() - began)
            for name, password in (("alice", "wrong"), ("bob", "bob-secret"), ("nobody", "secret")):
                assert Rest(node, name, password).write("stranger") == "unknown", name
            assert Web(node.registry_port, "admin:admin").call("GET", "/topics").status == 200

        for fail in (directory.hang, directory.kill):
            fail()
            end = time.monotonic() + seconds / 2
            work()
            while time.monotonic() < end:
                time.sleep(0.5)
                work()
        assert "does not answer" in log_of(node)
        stack.enter_context(directory)
        until("others can log in again", lambda: Rest(node, "bob", "bob-secret").write("stranger") == "denied")
        assert writers["Java"].write("last") == "written"

    reader, stored = Librdkafka(node, "admin", "admin").reader(), ["first"]
    while stored[-1] != "last":
        message = reader.poll(60)
        assert message and not message.error(), "the records cannot be read"
        stored.append((message.value() or b"").decode().strip('"'))
    reader.close()
    assert [value for value in stored if value not in ("first", "last")] == written
    return f"{len(written)} records are there, once and in order; the longest waited {max(waits):.1f} s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=300, help="the length of the outage")
    seconds = parser.parse_args().seconds
    for is_outage in (False, True):
        with ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            directory = stack.enter_context(Directory(folder / "ldap"))
            node = stack.enter_context(node_of(folder, directory.settings()))
            allow(node, "staff")
            if is_outage:
                print(f"away for {seconds:.0f} s: {outage(node, directory, seconds)}", flush=True)
            else:
                refuse_tricks(node)
                taken = Revocation(node, directory, stack).finish()
                print(f"all clients have lost the right after {taken:.0f} s", flush=True)
                assert taken < 60


if __name__ == "__main__":
    main()
