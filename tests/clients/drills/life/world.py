"""All that the acts and checks of a life share: two clusters, the topics, and the clients."""

import json
import os
import random
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

from drills.life.clients import Clients
from drills.life.ledger import Finding
from drills.life.plan import KINDS, LAYOUTS, Plan, TopicPlan
from drills.life.records import SCHEMA
from drills.life.site import SCRAM, Journal, Site, patiently
from support.node import write_properties
from support.nodes import Member, combined

MAKE_CERTS = Path(__file__).parents[4] / "scripts/make-certs"
# The name of the link by which the standby copies topics.
LINK = "main"
# This broker is never restarted, so that a leak has the time to show.
SURVIVOR = 4


class World:
    """The clusters `main` and `standby`. They begin with the program `earlier`, and go on with `program`."""

    def __init__(self, directory: Path, plan: Plan, program: str, earlier: str) -> None:
        self.directory, self.plan, self.program = directory, plan, program
        self.journal = Journal(directory / "journal")
        self.main = Site(directory / "main", LAYOUTS[plan.layout], plan, earlier, self.journal)
        self.standby = Site(directory / "standby", combined(1), plan, earlier, self.journal)
        # Held while a node is harmed. We promise to survive only one such fault at a time.
        self.harm = threading.Lock()
        self.backups, self.backing_up = directory / "backups", threading.Lock()
        # The topics that the standby has begun to copy, and those that have been brought back by undo.
        self.mirrored: set[str] = set()
        self.restored: set[str] = set()
        # The topics that have got their master key after their first records.
        self.encrypted_late: set[str] = set()

    def begin(self) -> None:
        self.main.keys.touch(0o600)
        self.main.keys.write_text(f"life = {os.urandom(32).hex()}\n")
        subprocess.run([MAKE_CERTS, self.main.certs], check=True, capture_output=True)
        self.main.begin()
        self.standby.begin()

        for topic in self.plan.topics:
            self.create(topic)
        if self.plan.has_logins:
            self.admit("analyst")
        link = self.directory / "link.properties"
        write_properties(link, self.main.tool_settings("admin") | {"mirror.sync.interval.ms": 2000})
        self.standby.insist("cluster-mirrors", "--create", "--mirror", LINK, "--mirror-config", link)
        self.clients = Clients(self.main, self.plan.topics)

    def create(self, topic: TopicPlan) -> None:
        def register() -> None:
            try:
                self.main.registry.ok("POST", f"/subjects/{topic.name}-value/versions", {"schema": SCHEMA})
            except (AssertionError, OSError) as error:
                raise Finding("a schema is refused", str(error)) from error

        if topic.kind in ("validated", "masked"):
            patiently(register)
        settings = [f"--config={key}={value}" for key, value in KINDS[topic.kind].items()]
        size = ["--partitions", 2, "--replication-factor", topic.factor]
        self.main.insist("topics", "--create", "--if-not-exists", "--topic", topic.name, *size, *settings)
        if topic.protocol == "share":
            reading = "share.auto.offset.reset=earliest,share.isolation.level=read_committed"
            self.main.insist("configs", "--alter", "--group", topic.name, "--add-config", reading)

    def admit(self, user: str) -> None:
        """Creates a user that may read all topics, but no masked fields."""
        self.main.insist("configs", "--alter", "--user", user, "--add-config", f"{SCRAM}=[password={user}]")
        self.main.insist("acls", "--add", "--allow-principal", f"User:{user}", "--operation", "Read", "--topic", "*")

    def end(self) -> None:
        if hasattr(self, "clients"):
            self.clients.end()
        self.main.end()
        self.standby.end()

    def keep_evidence(self) -> None:
        """Ends the nodes, and copies their disks, which end with this process, into their folders."""
        if hasattr(self, "clients"):
            self.clients.log_threads()
        self.main.end()
        self.standby.end()
        for node in [*self.main.servers.values(), *self.standby.servers.values()]:
            subprocess.run(["cp", "--archive", "--sparse=always", node.data, node.directory / "disk"], check=False)

    def backup_command(self) -> list[object]:
        return ["backup", "--to", self.backups, "--encryption-keys", self.main.keys]

    def topic(self, dice: random.Random, fits: Callable[[TopicPlan], bool] = lambda _: True) -> TopicPlan | None:
        """One of the topics that fit. Those with a rare past are favoured."""
        topics = [topic for topic in self.plan.topics if fits(topic)]
        weights = [3 if topic.name in self.restored | self.mirrored else 1 for topic in topics]
        return dice.choices(topics, weights)[0] if topics else None

    def mortal(self, dice: random.Random, fits: Callable[[Member], bool] = lambda _: True) -> Member:
        """A node of the main cluster that may be restarted."""
        return dice.choice([node for node in self.main.servers.values() if node.id != SURVIVOR and fits(node)])

    def file_of_partitions(self, *partitions: dict[str, object]) -> Path:
        """Writes the input of `reassign-partitions` or `delete-records`."""
        file = self.directory / f"{threading.current_thread().name}.json"
        file.write_text(json.dumps({"version": 1, "partitions": partitions}))
        self.journal.write("plans", file.read_text())
        return file
