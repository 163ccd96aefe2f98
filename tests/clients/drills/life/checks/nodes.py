"""The processes of the nodes: they run, have not panicked, and keep to fixed limits."""

import re
from contextlib import suppress
from pathlib import Path

from drills.life.rules import Finding, Rule, refuse
from drills.life.world import World
from support.nodes import Member

# The most that one node may use in a calm period. The memory is the anonymous part of the resident set.
LIMITS = {"MB": 200, "threads": 100, "descriptors": 1000}


def check_running(world: World) -> None:
    """Enters a finding for each node that has panicked or ended by itself, and starts the latter again."""
    for site in (world.main, world.standby):
        for node in site.servers.values():
            with world.journal.judging(), open(node.file + ".log", errors="replace") as log:
                refuse(Rule.PANIC, f"{site.name} {node.id}", (line for line in log if "panicked" in line))
            if not node.is_running():
                code = node.process.returncode
                site.launch(node)
                world.journal.enter(Finding(Rule.NODE_FAILS, f"{site.name} {node.id}", f"it has exited with {code}"))


def is_open_segment(descriptor: Path) -> bool:
    """Those of existing segments are a cache, with a limit of its own. A deleted file's name ends differently."""
    try:
        return descriptor.readlink().suffix == ".log"
    except FileNotFoundError:
        return False


def is_in_pool(thread: Path) -> bool:
    """The pool for work that waits for a disk swells in bursts, and has a limit of its own."""
    try:
        return (thread / "comm").read_text().startswith("tokio-")
    except (FileNotFoundError, ProcessLookupError):
        return True


def used_by(node: Member) -> dict[str, int]:
    process = Path(f"/proc/{node.process.pid}")
    status = dict(re.findall(r"^(\w+):\s+(\d+)", (process / "status").read_text(), re.MULTILINE))
    descriptors = sum(not is_open_segment(it) for it in (process / "fd").iterdir())
    threads = sum(not is_in_pool(it) for it in (process / "task").iterdir())
    return {"MB": int(status["RssAnon"]) >> 10, "threads": threads, "descriptors": descriptors}


def check_resources(world: World) -> None:
    for node in world.main.servers.values():
        # A node that has just ended is found by `check_running`.
        with world.journal.judging(), suppress(FileNotFoundError, KeyError):
            used = used_by(node)
            world.journal.write("uses", f"node {node.id}: " + ", ".join(f"{it} {name}" for name, it in used.items()))
            refuse(Rule.RESOURCES, f"main {node.id}", (it for it in used.items() if it[1] > LIMITS[it[0]]))
