"""Odd names and values pass through each tool's create, list, export and import, and through its advice.

The variable ODD_SEED chooses other random names.
"""

import base64
import csv
import io
import json
import os
import random
import re
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml
from confluent_kafka import Producer

from support.access import AccessNode
from support.captures import FAILED, Capture, Database, committed_records, running_dev, topics_at
from support.node import Node, binary, until
from support.postgres import Postgres

PIECES = [
    *"-=+@'\"\\$`!#%&;,:/?*[]{}()<>|~ \t\n\r",
    "\x1b[2J",
    "\u2028",
    "\u202e",
    "\u200b",
    "ü",
    "’",
    "名",
    "${x}",
    "0",
]
KNOWN = ["-billing", "=1+1", "2024.10", "null", "büro", "it's $HOME", "test\nbilling"]


def odd_names() -> list[str]:
    """Each ends with a letter or a digit, since an ACL is refused for a name that ends with a space or a star."""
    draw = random.Random(int(os.environ.get("ODD_SEED", "1")))
    starts = [piece for piece in PIECES if piece.isprintable() and piece != " "]
    return KNOWN + [draw.choice(starts) + "".join(draw.choices(PIECES, k=6)) + f"z{n}" for n in range(5)]


NAMES = odd_names()


class Admin:
    """The administrator, whose profile is in a folder with a space and a dollar in its name."""

    def __init__(self, node: AccessNode, home: Path) -> None:
        self.node, self.home = node, home
        self.variables = {"HOME": str(home), "PATH": os.environ["PATH"], "PROGRAM": binary()}
        self.add_profile("admin", "admin", "admin", "PLAIN")
        self.variables["VLTAVA_PROFILE"] = "admin"

    def add_profile(self, name: str, user: str, password: str, mechanism: str) -> None:
        line = f"profiles create {name} 127.0.0.1:{self.node.port} --password-file - --mechanism {mechanism}"
        self.run(f"{line} --registry http://127.0.0.1:{self.node.registry_port}", f"--user={user}", given=password)

    def attempt(self, line: str, *words: str, given: str = "") -> subprocess.CompletedProcess[bytes]:
        return self.start([binary(), *line.split(), *words], given)

    def start(self, command: list[str], given: str = "") -> subprocess.CompletedProcess[bytes]:
        # In bytes, because Python would change the line ends of text.
        return subprocess.run(
            command,
            input=given.encode(),
            cwd=self.home,
            env=self.variables,
            capture_output=True,
            timeout=120,
            check=False,
        )

    def run(self, line: str, *words: str, given: str = "", code: int = 0) -> str:
        done = self.attempt(line, *words, given=given)
        assert done.returncode == code, done
        return done.stdout.decode()

    def json(self, line: str, *words: str) -> Any:
        return json.loads(self.run(f"{line} --json", *words))

    def paste(self, advice: str) -> subprocess.CompletedProcess[bytes]:
        return self.start(["bash", "-c", f'vltava() {{ "$PROGRAM" "$@"; }}; {advice}'])


@pytest.fixture(scope="module")
def admin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Admin]:
    folder = tmp_path_factory.mktemp("odd")
    (home := folder / "my $home").mkdir()
    single: dict[str, Any] = {
        f"transaction.state.log.{key}": 1 for key in ("replication.factor", "min.isr", "num.partitions")
    }
    with AccessNode(folder, **single) as node:
        admin = Admin(node, home)
        admin.run("topics --create --topic=-1.10 --partitions 1")
        admin.run("console-producer --topic=-1.10", given="a\nb\n")
        for name in NAMES:
            admin.run("consumer-groups --reset-offsets --topic=-1.10 --to-offset 1 --execute", f"--group={name}")
        yield admin


def lines_of(text: str) -> list[str]:
    lines = [line for line in text.split("\n") if line.strip()]
    assert all(line.replace("\t", "").isprintable() for line in lines), text
    return lines


def test_groups_are_listed_exported_and_imported(admin: Admin) -> None:
    assert sorted(group["name"] for group in admin.json("groups --list")) == sorted(NAMES)
    assert len(lines_of(admin.run("consumer-groups --list"))) == len(NAMES)
    assert len(lines_of(admin.run("groups --list"))) == 1 + len(NAMES)
    described = admin.attempt("consumer-groups --describe --all-groups")
    assert len(lines_of((described.stdout + described.stderr).decode())) == 3 * len(NAMES)

    reset = "consumer-groups --reset-offsets --all-groups"
    rows = list(csv.reader(io.StringIO(admin.run(f"{reset} --all-topics --to-earliest --dry-run --export"))))
    assert not [cell for row in rows for cell in row if cell.startswith(("=", "+", "-", "@")) or cell == "2024.10"]
    # A spreadsheet saves the file with quotes and line ends of its own.
    with (admin.home / "saved.csv").open("w", encoding="utf-8-sig", newline="") as file:
        csv.writer(file).writerows(rows)
    admin.run(f"{reset} --from-file saved.csv --execute")
    groups = admin.json("consumer-groups --describe --all-groups")
    assert {group["name"]: group["offsets"][0]["current_offset"] for group in groups} == dict.fromkeys(NAMES, 0)


def test_advice_acts_on_the_name_that_it_is_about(admin: Admin) -> None:
    for name in NAMES:
        answer = admin.run("why acl --", f"User:{name}", "Read", f"group:{name}", code=1)
        (advice,) = re.findall("(?m)next: to allow it: (.*)", answer)
        assert admin.paste(advice).returncode == 0, advice

    def allowed() -> set[tuple[str, str]]:
        return {(acl["principal"], acl["resource_name"]) for acl in admin.json("acls --list")}

    until("all are allowed", lambda: allowed() >= {(f"User:{name}", name) for name in NAMES})
    assert len(lines_of(admin.run("acls --list"))) == 2 * len(allowed())

    for name in NAMES[0], NAMES[-1]:
        answer = admin.run("why lag --seconds 1 --", name, code=1)
        (advice,) = re.findall("(?m)next: (vltava why .*)", answer)
        state = json.loads(admin.paste(advice.replace(" why ", " why --json ", 1)).stdout)["state"]
        assert name in state, advice


def test_advice_ends_the_transaction_that_it_is_about(admin: Admin) -> None:
    admin.run("topics --create --topic=-open --partitions 1")
    settings = {"bootstrap.servers": f"127.0.0.1:{admin.node.ports[3]}", "transaction.timeout.ms": 600_000}
    producers = [Producer(settings | {"transactional.id": name, "log_level": 0}) for name in NAMES]
    for producer in producers:
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.list_topics("-open", 60)
        producer.produce("-open", "tea")
        assert producer.flush(60) == 0

    # Each advice is about the oldest open transaction.
    ask = "why lso --seconds 1 -- -open-0"

    def is_oldest(offset: int) -> bool:
        return f"began at offset {offset},".encode() in admin.attempt(ask).stdout

    for offset in range(len(NAMES)):
        until("it is the oldest", partial(is_oldest, offset))
        (advice,) = re.findall("(?m)discard its records now: (.*)", admin.run(ask, code=1))
        assert admin.paste(advice).returncode == 0, advice
    until("all have ended", lambda: admin.attempt("why lso -- -open-0").returncode == 0)


def test_advice_takes_a_topic_from_the_owner_that_it_names(admin: Admin) -> None:
    def declare(owner: str, size: int) -> None:
        declared = {"owner": owner, "topics": {"-owned": {"partitions": 1, "config": {"max.message.bytes": size}}}}
        (admin.home / "team.yaml").write_text(yaml.safe_dump(declared))

    declare("first", 1000)
    admin.run("apply team.yaml")
    for size, name in enumerate([*filter(str.isprintable, NAMES), "last"], 1001):
        declare(name, size)
        (advice,) = re.findall(r"(?m)\(needs (--take-from.*)\)$", admin.attempt("plan team.yaml").stdout.decode())
        done = admin.paste(f"vltava apply team.yaml {advice}")
        assert done.returncode == 0, done
    admin.run("topics --delete --topic=-owned")


def test_advice_names_a_profile_and_its_file(admin: Admin) -> None:
    said = admin.run(
        f"profiles create --password-file - --user admin --mechanism PLAIN -- -ü 127.0.0.1:{admin.node.port}",
        given="admin",
    )
    ((option, export),) = re.findall(r"Use it with (.*), or (export .*)\.", said)
    assert admin.paste(f"vltava topics --list {option}").returncode == 0, option

    next(admin.home.rglob("-ü.*")).chmod(0o644)
    (advice,) = re.findall("(?m)chmod .*", admin.paste(f"{export}; vltava topics --list").stderr.decode())
    assert admin.paste(f"{advice}; {export}; vltava topics --list").returncode == 0, advice


def test_advice_sets_the_retention_of_a_restored_topic_back(admin: Admin) -> None:
    admin.run("topics --create --topic=-old --partitions 1 --config retention.ms=3600001")
    admin.run(
        "console-producer --topic=-old --json --keep-timestamps", given='{"value": "tea", "timestamp": 1700000000000}'
    )
    admin.run("backup --topics=-old --to", str(admin.home / "saved"))
    admin.run("topics --delete --topic=-old")
    done = admin.attempt("restore --from", str(admin.home / "saved"))
    (advice,) = re.findall("(?m)To set it back: (.*)", (done.stdout + done.stderr).decode())
    assert admin.paste(advice).returncode == 0, advice
    until("it is set", lambda: "retention.ms=3600001" in admin.run("configs --describe --topic=-old"))


def test_advice_fences_only_the_topic_that_has_failed_over(admin: Admin, tmp_path: Path) -> None:
    source = Node(str(tmp_path / "source")).start()
    try:
        for topic in "-a.b", "-a-b":
            admin.run(f"topics -b {source.address} --command-config /dev/null --create --topic={topic}")
        (admin.home / "link").write_text(f"bootstrap.servers={source.address}")
        admin.run("cluster-mirrors --create --mirror=-east.1 --mirror-config link")
        admin.run("cluster-mirrors --start --mirror=-east.1 --topics=-a.*")
        admin.run("cluster-mirrors --stop --now --no-fence --mirror=-east.1 --topics=-a.b")
        said = admin.attempt("cluster-mirrors --stop --now --mirror=-east.1 --topics=-a.b").stderr.decode()
        (advice,) = re.findall("(?m)^  (vltava cluster-mirrors .*)", said)
        assert admin.paste(advice).returncode == 0, advice

        write = f"console-producer -b {source.address} --command-config /dev/null --topic="
        assert [admin.attempt(write + topic, given="tea").returncode for topic in ("-a.b", "-a-b")] == [1, 0]
    finally:
        source.end()


def test_advice_lets_each_table_be_captured_and_repairs_only_its_own(admin: Admin, tmp_path: Path) -> None:
    with Postgres(tmp_path / "log") as server, running_dev(tmp_path) as node:
        capture = Capture(node, database := Database(server, "shop"))
        database.prepare()
        tables = ['"' + name.replace('"', '""') + '"' for name in NAMES]
        for number, table in enumerate(tables):
            database.sql(f"CREATE TABLE {table} (id int PRIMARY KEY)", f"INSERT INTO {table} VALUES ({number})")
        refused = capture.create(code=FAILED)
        database.sql(*re.findall("(?m)^ *((?:GRANT|ALTER PUBLICATION) .*)", refused))
        capture.create("--set", "errors.tolerance=none")

        def topics() -> set[str]:
            return {it for it in topics_at(node.address) if it.startswith("shop.public.") and it != database.topic()}

        def advice() -> list[str]:
            return re.findall("`(vltava captures [^\n]*--repair --tables .*)`", capture.command(code=None))

        def counts() -> list[int]:
            return [len(committed_records(node.address, topic)) for topic in topics()]

        until("all are captured", lambda: counts() == [1] * len(tables))
        # For a name that `--tables` would take for a pattern, the advice repairs all tables.
        repaired = [it for it in zip(NAMES, tables, strict=True) if not set(it[0]) & set(",*\\")][5:8]
        for name, table in repaired:
            topic = database.topic(re.sub("[^a-zA-Z0-9._-]", "_", name))
            capture.tool("topics", "--delete", "--topic", re.escape(topic))
            database.sql(f"UPDATE {table} SET id = id")
            until(f"{name!r} has its advice", advice)
            done = admin.paste(f"unset VLTAVA_PROFILE; {advice()[0]} -b {node.address} --execute")
            until(f"it is repaired: {done}", lambda: len(topics()) == len(tables) and not advice())
        # A repair of any other table would have written its row again.
        assert counts().count(1) >= len(tables) - len(repaired)


def test_users_and_quotas_are_listed_and_exported(admin: Admin) -> None:
    for name in NAMES:
        admin.run("configs --alter --add-config producer_byte_rate=1.5MB", f"--user=User:{name}", f"--client={name}")
    describe = "configs --describe --entity-type users --entity-type clients"
    until("all have a quota", lambda: len(admin.json(describe)) == len(NAMES))
    assert all(quota["entity"]["user"] == quota["entity"]["client-id"] for quota in admin.json(describe))
    assert len(lines_of(admin.run(describe))) == len(NAMES)

    for number, name in enumerate(["büro", NAMES[-1], NAMES[-2]]):
        admin.run("configs --alter --add-config SCRAM-SHA-256=[password=größe]", f"--user={name}")
        admin.add_profile(f"user{number}", name, "größe\n", "SCRAM-SHA-256")
        line = f"cluster cluster-id --profile user{number}"
        until(f"{name!r} logs in", lambda line=line: admin.attempt(line).returncode == 0)  # type: ignore[misc]

    (admin.home / "all.yaml").write_bytes(admin.run("export").encode())
    assert admin.run("plan all.yaml") == "The cluster is as the files declare.\n"


def test_subjects_are_listed_exported_and_imported(admin: Admin) -> None:
    # The registry refuses control characters, and a colon at the beginning names a context.
    names = [name for name in NAMES if name.isprintable() and not name.startswith(":")]
    for name in names:
        admin.run("schemas register --type avro --", name, "-", given='"int"')
    admin.run("schemas export saved.json")
    assert len(lines_of(admin.run("schemas list"))) == 1 + len(names)
    for name in names:
        admin.run("schemas delete --", name)
        admin.run("schemas delete --permanent --", name)
    admin.run("schemas import saved.json")
    assert sorted(entry["subject"] for entry in admin.json("schemas list")) == sorted(names)


def test_records_are_exported_and_imported(admin: Admin) -> None:
    def export(topic: str) -> str:
        return admin.run(f"console-consumer --topic {topic} --partition 0 --offset earliest --exit-at-end --json")

    def content(field: dict[str, Any], name: str) -> str:
        return str(field[name]) if name in field else base64.b64decode(field[f"{name}_base64"]).decode()

    lines = "".join(json.dumps({"key": it, "value": it, "headers": [{"key": it, "value": it}]}) + "\n" for it in NAMES)
    for topic in "first", "second":
        admin.run(f"topics --create --topic {topic} --partitions 1")
        admin.run(f"console-producer --topic {topic} --json", given=lines)
        lines = export(topic)
    for name, line in zip(NAMES, lines.split("\n")[:-1], strict=True):
        record = json.loads(line)
        assert {content(part, field) for part in (record, *record["headers"]) for field in ("key", "value")} == {name}


def test_the_consoles_export_of_a_record_with_a_schema_is_imported(admin: Admin) -> None:
    id_ = json.loads(admin.run("schemas register --json --type avro -- tea-value -", given='["null","int"]'))["id"]
    stored = base64.b64encode(b"\0" + id_.to_bytes(4) + b"\2\x0e").decode()
    line: dict[str, Any] = {"key": None, "value": "7", "value_base64": stored, "headers": [], "marks": []}
    admin.run("topics --create --topic tea --partitions 1")
    admin.run("console-producer --topic tea --json", given=json.dumps(line))
    assert (
        b"differ"
        in admin.attempt("console-producer --topic tea --json", given=json.dumps(line | {"value": "8"})).stderr
    )
    assert admin.json("console-consumer --topic tea --partition 0 --offset 0 --exit-at-end")["value_base64"] == stored


def test_mistakes_are_named(admin: Admin) -> None:
    assert b"is empty" in admin.attempt("profiles create none localhost --user ann --password-file -").stderr
    assert b"can never match" in admin.attempt("acls --add --deny-principal user:ann --topic cards").stderr
    assert b"there is no topic -1.1. Did you mean -1.10?" in admin.attempt("clients --topic=-1.1").stderr
