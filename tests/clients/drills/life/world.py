"""All that the acts, faults and checks of a life share: two clusters, the topics, and the clients."""

import json
import os
import random
import subprocess
import threading
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

from drills.life.clients import Clients
from drills.life.desk import Activity, Desk
from drills.life.journal import Journal
from drills.life.patience import Patience, patiently
from drills.life.plan import LAYOUTS, SURVIVOR, Plan, TopicPlan
from drills.life.records import SCHEMA
from drills.life.rules import Finding
from drills.life.settings import SCRAM, jaas
from drills.life.site import Site
from support.nodes import Member, combined

MAKE_CERTS = Path(__file__).parents[4] / "scripts/make-certs"
#: The chore that switches the healer off again.
HEALER = "the healer"


class World:
    """The clusters `main` and `standby`. Each has a link to the other, with the other's name."""

    def __init__(self, directory: Path, plan: Plan, program: str) -> None:
        self.directory, self.plan = directory, plan
        self.journal, self.desk = Journal(directory / "journal"), Desk()
        self.main = Site(directory / "main", LAYOUTS[plan.layout], plan, program, self.journal)
        self.standby = Site(directory / "standby", combined(1), plan, program, self.journal)
        self.keys, self.backups = directory / "keys", directory / "backups"
        # We promise to survive only one fault at a time.
        self.harm = Activity(is_exclusive=True)
        #: Work that may move the replicas of any topic, and work that moves those of one.
        self.moves = Activity(is_exclusive=False)
        self.moves_of: defaultdict[str, Activity] = defaultdict(lambda: Activity(is_exclusive=False))
        #: The longest that a fault lasts, unless it waits for something.
        self.fault_seconds = 14.0
        #: The rare events in each topic's past, such as `restored` or `mirrored`.
        self.past: defaultdict[str, set[str]] = defaultdict(set)
        #: The partitions of which all replicas were killed together since the last calm period, such as `plain0-1`.
        self.without_survivor: set[str] = set()
        #: For each table, the numbers that an erasure has named, and whether it was confirmed.
        self.erased: defaultdict[str, dict[int, bool]] = defaultdict(dict)
        #: The checks that have failed. They would only fail again, each after a long wait.
        self.failed_checks: set[str] = set()

    def begin(self) -> None:
        self.keys.touch(0o600)
        self.keys.write_text(f"life = {os.urandom(32).hex()}\n")
        if self.plan.has_tls:
            subprocess.run([MAKE_CERTS, self.directory / "certs"], check=True, capture_output=True)
        if self.plan.encrypts_bucket:
            for words in ("genpkey -algorithm RSA -out private.pem", "pkey -in private.pem -pubout -out public.pem"):
                subprocess.run(["openssl", *words.split()], cwd=self.directory, check=True, capture_output=True)
        self.main.begin()
        self.standby.begin()

        for topic in self.plan.topics:
            self.create(topic)
        for site, other in [(self.standby, self.main), (self.main, self.standby)]:
            self.link(site, other)
            if self.plan.has_logins:
                for user in ("analyst", "guest"):
                    site.insist("configs", "--alter", "--user", user, "--add-config", f"{SCRAM}=[password={user}]")
        if self.plan.has_logins:
            # The analyst may read all topics, but no masked fields.
            self.main.insist(
                "acls", "--add", "--allow-principal", "User:analyst", "--operation", "Read", "--topic", "*"
            )
        self.clients = Clients(self.main, self.plan.topics)

    def create(self, topic: TopicPlan) -> None:
        if topic.table or topic.kinds & {"validated", "masked"}:
            schema = self.write_file("life.avsc", SCHEMA)
            self.main.insist("schemas", "register", f"{topic.name}-value", schema, connection=self.registry())
        settings = [f"--config={key}={value}" for key, value in topic.settings().items()]
        size = ["--partitions", 2, "--replication-factor", topic.factor]
        self.main.insist("topics", "--create", "--if-not-exists", "--topic", topic.name, *size, *settings)
        if topic.protocol == "share":
            reading = "share.auto.offset.reset=earliest,share.isolation.level=read_committed"
            for site in (self.main, self.standby):
                site.insist("configs", "--alter", "--group", topic.name, "--add-config", reading)

    def link(self, site: Site, source: Site) -> None:
        sync = {"mirror_sync_interval_ms": 5000, "mirror_tiered_topics_enable": "true"}
        sync |= {"mirror_remote_topics_include": "diskless.*"}
        if site is self.standby:
            sync |= {"mirror_schemas_enable": "true", "mirror_quotas_enable": "true"}
            sync |= {"mirror_acls_include": ".*"} if self.plan.has_logins else {}
        file = source.write_login("link", jaas("admin", "admin"), **sync)
        site.insist("cluster-mirrors", "--create", "--mirror", source.name, "--mirror-config", file)

    def registry(self) -> list[object]:
        """The options by which a tool reaches the schema registry."""
        login = "basic.auth.user.info=admin:admin\n" if self.plan.has_logins else ""
        urls = ",".join(f"http://127.0.0.1:{port}" for port in self.main.registries.values())
        return ["--registry", urls, "--command-config", self.write_file("registry.properties", login)]

    def end(self) -> None:
        if hasattr(self, "clients"):
            self.clients.end()
        self.main.end()
        self.standby.end()

    def keep_disks(self) -> None:
        """Copies the disks, which end with this process, into the nodes' folders."""
        for node in [*self.main.servers.values(), *self.standby.servers.values()]:
            subprocess.run(["cp", "--archive", "--sparse=always", node.data, node.directory / "disk"], check=False)

    def hasten_moves(self) -> None:
        """Lifts the throttles that operators have left, under which a replica may never catch up."""
        self.main.tool("rebalance", "--wait", "--throttle", "1GB", seconds=Patience.brief() / 2)

    def settle(self) -> None:
        """Waits until all replicas are in sync."""

        def check() -> None:
            try:
                self.main.view.check_whole()
            except Finding:
                self.hasten_moves()
                raise

        try:
            patiently(check)
        except Finding:
            if HEALER not in self.desk.chores:
                raise
            # The healer begins new moves as others end, so that some replica may always be catching up.
            self.desk.finish(HEALER)
            patiently(check)

    def backup_command(self) -> list[object]:
        return ["backup", "--to", self.backups, "--encryption-keys", self.keys]

    def mortals(self) -> list[Member]:
        """The nodes of the main cluster that may be restarted."""
        return [node for node in self.main.servers.values() if node.id != SURVIVOR or not self.plan.spares_a_broker]

    def mortal(self, dice: random.Random, fits: Callable[[Member], bool] = lambda _: True) -> Member:
        return dice.choice([node for node in self.mortals() if fits(node)])

    def write_file(self, name: str, text: str) -> Path:
        """Writes the input of a command. Each thread has files of its own."""
        file = self.directory / f"{threading.current_thread().name}-{name}"
        file.write_text(text)
        return file

    def file_of_partitions(self, *partitions: dict[str, object]) -> Path:
        """Writes the input of `reassign-partitions` or `delete-records`."""
        text = json.dumps({"version": 1, "partitions": partitions})
        self.journal.write("plans", text)
        return self.write_file("partitions.json", text)
