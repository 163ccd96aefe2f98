"""The interfaces of a program and its repository, as lists that can be compared with those of a release.

A line of a list is `subject | fact | fact …`. A later program must have each subject with at least these facts.
"""

import http.client
import json
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

from support import TOP
from support.messages import WIRE, Connection, Fields
from support.node import Server, free_ports, until
from support.released_commands import output
from support.released_data import SOFTWARE, DataNode
from support.web import tool

Offers = dict[str, set[str]]

RELEASES = TOP / "tests" / "released"

MONITORING = ["/metrics", "/status", "/status?format=text", "/status?format=json", "/healthz", "/readyz"]
# Calls that would change something get no fields: status 400 shows that they exist.
WITHOUT_FIELDS = """cluster disks actors topics groups counters acls users transactions topic-create topic-delete
topic-extend configs-alter message-send group-reset group-delete acl-create acl-delete user-set user-delete
transaction-abort login troubles health reassignments healer undo-window topic-empty message-send-again message-schemas
dead-letter-queues dead-letter-spans dead-letter-step schemas acl-preset tenants quotas quota-alter tables captures
transaction-end acts act-undo mirrors mirror-change events history masks permissions topic-details group-why
group-details"""
CALLS: dict[str, Fields] = {
    **{name: {} for name in WITHOUT_FIELDS.split()},
    "topic": {"topic": "plain"},
    "configs": {"type": "topic", "name": "plain"},
    "message": {"topic": "plain", "partition": 1, "offset": 0},
    "messages": {"topic": "plain", "from": "oldest"},
    "group": {"group": "classic"},
    "logout": {},
}
REPORTS = [
    "status",
    "cluster status",
    "rebalance",
    "roll --dry-run",
    "why isr plain",
    "why leader plain-0",
    "why lso transactional-0",
    "why group classic",
    "why acl User:bob Read topic:plain",
]


def lines_of(offers: Offers) -> list[str]:
    def order(fact: str) -> tuple[int, str]:
        return (int(fact), "") if fact.isdigit() else (2**15, fact)

    return [" | ".join([subject, *sorted(facts, key=order)]) for subject, facts in sorted(offers.items())]


def read_lines(file: Path) -> list[str]:
    return [line for line in file.read_text().splitlines() if line and not line.startswith("#")]


def offers_of(lines: Iterable[str]) -> Offers:
    offers: Offers = {}
    for subject, *facts in (line.split(" | ") for line in lines):
        offers.setdefault(subject, set()).update(facts)
    return offers


def lacking(released: Offers, today: Offers) -> Offers:
    """The subjects that are gone, and the facts that are gone from the others."""
    left = {subject: facts - today.get(subject, set()) for subject, facts in released.items()}
    return {subject: facts for subject, facts in left.items() if facts or subject not in today}


def tables(page: str) -> Iterator[tuple[str, dict[str, str]]]:
    """The rows of the tables of a page, each with the heading above it."""
    heading, columns = "", list[str]()
    for line in page.splitlines():
        cells = [cell.strip().replace("`", "") for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        if line.startswith("## "):
            heading = line[3:]
        elif line.startswith("| `"):
            yield heading, dict(zip(columns, cells))
        elif line.startswith("| "):
            columns = cells


def settings() -> Offers:
    """The program's own table of keys. A key may gain an effect or a further choice, or become changeable."""
    offers: Offers = {}
    # A link counts by the name of its page, whichever folder of the manual has that.
    page = re.sub(r"\]\([^)]*/", "](", output("config", "docs"))
    for heading, row in tables(page):
        kind = {"Topics": "topic", "Groups": "group", "Client metrics": "client-metrics"}.get(heading, "node")
        facts = {f"{name}: {row[name]}" for name in ("type", "default", "valid values", "of the node") if row.get(name)}
        choices = row.get("valid values", "").split(", ")
        if " " not in "".join(choices):
            facts |= {f"valid values: {', '.join(choices[:count])}" for count in range(2, len(choices))}
        effect = row.get("effect", "yes").split(":")[0]
        facts |= {"yes": {"accepted", "has an effect"}, "no": {"accepted"}, "refused": set()}[effect]
        changes = {"per-broker": {"changes per broker"}, "cluster-wide": {"changes per broker", "changes cluster-wide"}}
        offers[f"{kind} {row['key']}"] = facts | changes.get(row.get("changes", ""), set())
    return offers


def apis(role: str, port: int) -> Offers:
    """The versions of each API and the levels of each feature at a listener."""
    rows = re.findall(r"^    (\w+) = (\d+),", (WIRE / "api_key.rs").read_text(), re.MULTILINE)
    names = {int(key): name for name, key in rows}
    with closing(Connection(port)) as connection:
        # Earlier versions leave out the features that begin at level 0.
        answer = connection.ask("ApiVersions", 4, SOFTWARE)
    found = {f"{role} {names[one['api_key']]} ({one['api_key']})": one for one in answer["api_keys"]}
    found |= {f"{role} feature {one['name']}": one for one in answer["supported_features"]}
    return {name: set(map(str, range(one["min_version"], one["max_version"] + 1))) for name, one in found.items()}


def call(port: int, path: str, body: Fields | None = None, token: str = "") -> tuple[int, str, str]:
    """The status, the type and the text of an answer."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        if body is None:
            connection.request("GET", path)
        else:
            headers = {"Content-Type": "application/json", "X-Console-Token": token}
            connection.request("POST", path, json.dumps(body), headers)
        answer = connection.getresponse()
        return answer.status, answer.getheader("Content-Type", "").split(";")[0], answer.read().decode()


def fields_in(value: Any, depth: int) -> set[str]:
    if isinstance(value, list):
        return {field for item in value for field in fields_in(item, depth)}
    if not isinstance(value, dict) or not depth:
        return set()
    return {f".{name}{inner}" for name, item in value.items() for inner in fields_in(item, depth - 1) | {""}}


def paths(node: DataNode) -> Offers:
    """The paths of monitoring and of the console, with the status, the type and the upper fields of their answers."""
    until("the node is ready", lambda: call(node.metrics, "/readyz")[0] == 200)
    answers = {f"monitoring GET {path}": call(node.metrics, path) for path in MONITORING}
    answers["console GET /"] = call(node.console, "/")
    answers["console POST /api/session"] = session = call(node.console, "/api/session", {})
    for name, body in CALLS.items():
        answers[f"console POST /api/{name}"] = call(node.console, f"/api/{name}", body, json.loads(session[2])["token"])
    return {
        subject: {str(status), kind} | (fields_in(json.loads(text), 2) if kind == "application/json" else set())
        for subject, (status, kind, text) in answers.items()
    }


def reports(node: DataNode) -> Offers:
    """The exit codes of our own commands, and the upper fields of their JSON."""
    offers: Offers = {}
    for report in REPORTS:
        is_local = report == "status"
        where = ["--address", f"127.0.0.1:{node.metrics}"] if is_local else ["--bootstrap-server", node.address]
        done = tool(*report.split(), *where, "--json")
        offers[f"{report} --json"] = {f"exit code {done.returncode}"} | fields_in(json.loads(done.stdout), 2)
    return offers


def series(port: int) -> Offers:
    """The names of a scrape with their types and labels. A series without labels may be a sum, and must stay."""
    text = call(port, "/metrics")[2]
    types = dict(re.findall(r"^# TYPE (\S+) (\S+)$", text, re.MULTILINE))
    offers: Offers = {}
    for name, labels in re.findall(r"^(\w+)(\{.*\})? ", text, re.MULTILINE):
        facts = offers.setdefault(name, {f"type: {types[name]}"} if name in types else set())
        facts.update(re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', labels) or ["without labels"])
    return offers


class Controller(Server):
    """A node that is a controller alone."""

    def __init__(self, folder: Path) -> None:
        self.port, self.metrics = free_ports(2)
        own: Fields = {
            "process.roles": "controller",
            "node.id": 1,
            "listeners": f"CONTROLLER://127.0.0.1:{self.port}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@127.0.0.1:{self.port}",
            "metrics.prometheus.listener": f"127.0.0.1:{self.metrics}",
        }
        super().__init__(str(folder), **own)

    def close(self) -> None:
        self.end()

    def serve(self) -> None:
        self.start(self.port, self.metrics)
        until("the controller is ready", lambda: call(self.metrics, "/readyz")[0] == 200)
        # The series of requests come with the first one.
        self.apis = apis("controller", self.port)


def documented_series(top: Path) -> Offers:
    """The series of docs/reference/metrics.md, which is made from running nodes. It has those of clusters too."""
    page = top / "docs/reference/metrics.md"
    rows = [row for _, row in tables(page.read_text()) if "labels" in row]
    return {row["series"]: set(re.findall(r"\w+", row["labels"])) for row in rows}


RELIED_ON = re.compile(
    r"systemd/.*|config/(?!helm/templates/).*"
    r"|scripts/(kafka-.*|bench|build-packages|cluster|drill|make-certs|package|release|test)"
)


def files(top: Path) -> Offers:
    """The scripts, units and sample files that users rely on, each with its lines that matter to them."""
    offers: Offers = {}
    unit = r"^(?:ExecStart|EnvironmentFile|User|Group|Type|\w+Directory|WantedBy)=.*$"
    for file in (file for folder in ("scripts", "systemd", "config") for file in (top / folder).rglob("*")):
        if file.is_file() and RELIED_ON.fullmatch(str(file.relative_to(top))):
            text = file.read_text()
            facts = set(re.findall(unit, text, re.MULTILINE)) if file.suffix == ".service" else set()
            facts |= {f"runs {name}" for name in re.findall(r'^exec "\$vltava" (\S+)', text, re.MULTILINE)}
            facts |= {f"makes {path}" for path in re.findall(r"^script (/\S+)", text, re.MULTILINE)}
            offers[str(file.relative_to(top))] = facts | ({"executable"} if os.access(file, os.X_OK) else set())
    return offers


def variables(top: Path) -> Offers:
    """The variables of the environment that the source names outside its tests. A program cannot list them."""
    prefixes = "KAFKA_|VLTAVA_|AWS_|OTEL_|KRB5|NOTIFY_|WATCHDOG_|JAVA_|RUST_|ALLOW_|HTTPS?_PROXY|NO_PROXY|NO_COLOR"
    name = rf'"((?:{prefixes}|CLUSTER_ID)[\w{{}}]*)"'
    offers: Offers = {}
    for file in (top / "src").rglob("*.rs"):
        # Error codes look like variables.
        if not re.search(r"tests?(ing)?\b|error\.rs", str(file.relative_to(top))):
            code = re.split(r"#\[cfg\(test\)\]\n(?:pub\S* )?mod \w+ \{", file.read_text())[0]
            offers |= {re.sub(r"\{\w*\}", "*", found): set() for found in re.findall(name, code)}
    return offers
