"""Follows docs/develop/connect.md: MySQL through Debezium into a JDBC sink, with a login for each connector.

The files and commands are those of the page. Only addresses and paths are replaced.
"""

import json
import os
import re
import secrets
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from urllib.error import URLError
from urllib.request import Request, urlopen

from drills.ecosystem.connect import MAIN, Workers
from drills.ecosystem.debezium import start_database
from drills.ecosystem.site import TIMEOUT, Output, Site
from support import TOP
from support.apache_kafka import RELEASE, Jvm, class_path
from support.mysql import Mysql
from support.node import Process, binary, free_ports, until
from support.postgres import Postgres
from support.web import tool

PAGE = TOP / "docs/develop/connect.md"
WORKER = Jvm(RELEASE, more=(f"org.apache.kafka:connect-runtime:{RELEASE}",))
PLUGINS = {
    "mysql": ("io.debezium:debezium-connector-mysql:3.7.1.Final",),
    # Some mirrors of Maven Central lack the sink's POM, so its dependencies are named too.
    "jdbc": (
        *(f"io.debezium:debezium-{name}:3.3.1.Final" for name in ("connector-jdbc", "core", "sink")),
        *(f"org.hibernate.orm:hibernate-{name}:7.1.17.Final" for name in ("core", "c3p0")),
        "org.postgresql:postgresql:42.7.7",
    ),
}
PASSWORDS = [f"{name}_PASSWORD" for name in ("WORKER", "SOURCE", "SINK", "MYSQL", "POSTGRES")]
TOPIC, DEAD_LETTERS = "cdc.shop.orders", "orders-sink-dead"
ROWS = 200
BAD = [f"not JSON {number}" for number in range(5)]


def secure(site: Site, home: Path) -> str:
    """Adds a listener with TLS and SCRAM, ACLs, the audit log, and the profile `admin`. Returns the listener's
    addresses. The drill's own clients stay on the plain listener, as a super user."""
    subprocess.run([TOP / "scripts/make-certs", home], check=True, capture_output=True)
    password = secrets.token_hex()
    added = tool(
        "configs", "-b", site.address, "--alter", "--user=admin", f"--add-config=SCRAM-SHA-512=[password={password}]"
    )
    assert added.returncode == 0, added.stderr

    site.stop()
    ports = free_ports(len(site.brokers))
    for broker, port in zip(site.brokers, ports):
        broker.add_listener("CLIENTS", port, port, "SASL_SSL")
        broker.settings |= {
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": home / "node.pem",
            "listener.name.clients.sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.clients.scram-sha-512.sasl.jaas.config": (
                "org.apache.kafka.common.security.scram.ScramLoginModule required;"
            ),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS;User:admin",
            "auto.create.topics.enable": "false",
            "audit.log.topic": "audit",
        }
        broker.configure()
    site.start()

    address = ",".join(f"127.0.0.1:{port}" for port in ports)
    login = f"--ca trust.pem --user admin --password-file - <<< {password}"
    shell(home, f"vltava profiles create admin {address} {login}")
    return address


def shell(home: Path, script: str) -> None:
    start = f'vltava() {{ "{Path(binary()).resolve()}" "$@"; }}\n'
    variables = os.environ | {"XDG_CONFIG_HOME": str(home), "VLTAVA_PROFILE": "admin"}
    done = subprocess.run(
        ["bash", "-ec", start + script], cwd=home, env=variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"


def libraries(release: str, artifacts: tuple[str, ...]) -> dict[str, Path]:
    """The jars of a class path, by their names without the version."""
    return {re.sub(r"-\d.*", "", jar.name): jar for jar in Path(class_path(release, artifacts)).parent.iterdir()}


def install_plugins(folder: Path) -> None:
    """Gives each connector a folder, without the libraries that the worker has itself."""
    of_worker = libraries(WORKER.release, WORKER.more)
    for plugin, artifacts in PLUGINS.items():
        (folder / plugin).mkdir(parents=True)
        for name, jar in libraries("", artifacts).items():
            if name not in of_worker:
                (folder / plugin / jar.name).symlink_to(jar)


class Recipe(Workers):
    """The page, with this drill's addresses, and its worker."""

    def __init__(self, site: Site, mysql: Mysql, postgres: Postgres) -> None:
        super().__init__(site, "")
        self.url = f"http://127.0.0.1:{free_ports(1)[0]}"
        self.home = site.directory / "connect"
        self.page = PAGE.read_text()
        for printed, own in {
            "broker1.example.com:9092,broker2.example.com:9092": secure(site, self.home),
            "http://127.0.0.1:8083": self.url,
            "/etc/connect": str(self.home),
            "mysql.example.com": "127.0.0.1",
            '"3306"': f'"{mysql.port}"',
            "postgres.example.com:5432": f"127.0.0.1:{postgres.port}",
        }.items():
            assert printed in self.page, printed
            self.page = self.page.replace(printed, own)

        for name, text in re.findall(r"Save this as `(.*?)`:\n\n```\w+\n(.*?)```", self.page, re.DOTALL):
            (self.home / name).write_text(text)
        install_plugins(self.home / "plugins")

    def blocks(self, language: str) -> list[str]:
        return re.findall(rf"```{language}\n(.*?)```", self.page, re.DOTALL)

    def start_worker(self) -> Process:
        worker = self.site.java(WORKER, MAIN, str(self.home / "worker.properties"))

        def is_ready() -> bool:
            assert worker.is_running(), "the worker has ended"
            with suppress(URLError, ConnectionError), urlopen(f"{self.url}/health"):
                return True
            return False

        until("the worker is ready", is_ready, TIMEOUT)
        return worker

    def check_tasks(self) -> None:
        """Fails at once if a task has failed, unless the known race of Java's producer is the cause."""
        self.restart_after_early_commit()
        with suppress(URLError), urlopen(f"{self.url}/connectors?expand=status") as answer:
            for connector in json.load(answer).values():
                for task in connector["status"]["tasks"]:
                    assert task["state"] != "FAILED" or self.early_commits, task["trace"]

    def reset_sink(self) -> None:
        sink = f"{self.url}/connectors/orders-sink"

        def is_reset() -> bool:
            # Connect refuses until the task has stopped.
            with suppress(URLError), urlopen(Request(f"{sink}/offsets", method="DELETE")):
                return True
            return False

        urlopen(Request(f"{sink}/stop", method="PUT")).close()
        until("the sink's offsets are reset", is_reset, TIMEOUT)


def create_users(recipe: Recipe, mysql: Mysql, postgres: Postgres) -> None:
    def statements(block: str) -> list[str]:
        return re.sub(r"\w+_PASSWORD", lambda name: os.environ[name[0]], block).strip(";\n").split(";\n")

    for_mysql, for_postgres = recipe.blocks("sql")
    mysql.sql(*statements(for_mysql))
    postgres.sql(*statements(for_postgres))
    postgres.offer_tls(recipe.home / "node.pem")
    postgres.restart()


def values(site: Site, topic: str) -> list[str]:
    done = tool("console-consumer", "-b", site.address, "--topic", topic, "--from-beginning", "--exit-at-end")
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def check_events(output: Output) -> None:
    assert sorted(output.found.pop((TOPIC, "bad"))) == BAD
    assert len(output.found) == ROWS
    for key, found in output.found.items():
        events = [json.loads(value or "{}").get("payload", {}) for value in found]
        changes = [(event.get("op"), (event.get("after") or {}).get("amount")) for event in events]
        # A tombstone follows the deletion.
        assert changes == [("r", 1), ("u", 2), ("d", None), (None, None), ("c", 3)], (key, changes)


def check_refusals(site: Site, recipe: Recipe) -> None:
    """Nothing was refused. A last request, which must be, shows that the audit log works."""
    login = '--ca trust.pem --user orders-sink --password-file - <<< "$SINK_PASSWORD"'
    address = re.findall(r"bootstrap.servers=(.*)", recipe.page)[0]
    shell(recipe.home, f"vltava profiles create sink {address} {login}")
    shell(recipe.home, "vltava console-producer --profile sink --topic connect-config <<< refused || true")

    until("the audit topic is there", lambda: "audit" in tool("topics", "-b", site.address, "--list").stdout.split())
    until("the refusal is audited", lambda: any("connect-config" in line for line in values(site, "audit")))
    events = [json.loads(line) for line in values(site, "audit")]
    refused = {(event["principal"], event["resource"]) for event in events if event["event"] == "authorization"}
    assert refused == {("User:orders-sink", "Topic:connect-config")}, events


def drill(site: Site) -> int:
    os.environ.update({name: secrets.token_hex() for name in PASSWORDS})
    mysql, postgres = site.stack.enter_context(Mysql(site.directory)), start_database(site)
    recipe = Recipe(site, mysql, postgres)

    def change(statement: str, rows: Iterable[int] = range(ROWS)) -> None:
        mysql.sql(*(statement.format(row) for row in rows))

    mysql.sql("create database shop", "create table shop.orders (id int primary key, amount int)")
    change("insert into shop.orders values ({}, 1)")
    apply, add_connectors = recipe.blocks("sh")
    shell(recipe.home, apply)
    create_users(recipe, mysql, postgres)
    worker, output = recipe.start_worker(), Output(site, TOPIC)
    shell(recipe.home, add_connectors)

    output.read(ROWS, worker, recipe.check_tasks)
    change("update shop.orders set amount = 2 where id = {}")
    output.read(ROWS + ROWS // 10, worker, recipe.check_tasks)
    worker.kill()
    change("delete from shop.orders where id = {}")
    site.send({"topic": TOPIC, "key": "bad", "value": value} for value in BAD)
    worker = recipe.start_worker()
    output.read(2 * ROWS + ROWS // 10, worker, recipe.check_tasks)
    site.crash_broker()
    mysql.sql("alter table shop.orders add column note varchar(20)")
    change("insert into shop.orders values ({0}, 3, 'row {0}')")
    output.read(5 * ROWS + len(BAD), worker, recipe.check_tasks)
    check_events(output)

    def is_copied() -> bool:
        recipe.check_tasks()
        if not postgres.sql("select 1 from information_schema.columns where column_name = 'note'", database="reports"):
            return False
        copy = postgres.sql("select id, amount, note from orders order by id", database="reports")
        return copy.replace("|", "\t") == mysql.sql("select id, amount, note from shop.orders order by id")

    until("the tables are equal", is_copied, TIMEOUT)
    until("the bad records are dead letters", lambda: set(values(site, DEAD_LETTERS)) >= set(BAD), TIMEOUT)
    assert set(values(site, DEAD_LETTERS)) == set(BAD)
    recipe.reset_sink()
    check_refusals(site, recipe)
    return 5 * ROWS
