"""The end of a life: all topics are deleted, and their files and objects must go."""

import re
from functools import partial

from drills.life.patience import patiently
from drills.life.rules import Rule, refuse
from drills.life.world import World

# The folders and the remote segments of the life's own topics.
OWN = re.compile(r"(topics/)?[a-z]+\d+-")


def check_files(world: World) -> None:
    folders = [it for node in world.main.brokers for it in node.data.glob("*/*") if OWN.match(it.name)]
    # `Allowed.STRAYS`
    refuse(Rule.LEFTOVERS, "files", (it for it in folders if not it.name.endswith("-stray")))


def check_objects(world: World) -> None:
    """Shared objects of diskless topics are not judged (`Allowed.UNRECORDED_OBJECTS`)."""
    refuse(Rule.LEFTOVERS, "objects", (key for key in list(world.main.store.objects) if OWN.match(key)))


def delete_all(world: World) -> None:
    site = world.main
    site.insist(
        "configs", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", "undo.window.ms=1"
    )
    site.insist("topics", "--delete", "--if-exists", "--topic", r"[a-z]+[0-9]+")


def judge(world: World) -> None:
    world.journal.write("end", "begins")
    world.clients.end()
    world.standby.end()
    delete_all(world)
    for check in (check_files, check_objects):
        with world.journal.judging():
            patiently(partial(check, world))
