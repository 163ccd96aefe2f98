"""The Helm chart without a cluster: what it renders, and what it refuses. tests/kubernetes runs it."""

import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import pytest

from support import TOP
from support.node import binary, free_ports

CHART = TOP / "config/helm"
pytestmark = pytest.mark.skipif(not shutil.which("helm"), reason="Helm is not installed")

Values = dict[str, Any]
Objects = dict[str, Any]

SPLIT: Values = {"pools": {"node": {"replicas": 0}, "controller": {"replicas": 3}, "broker": {"replicas": 3}}}
EVERYTHING: Values = SPLIT | {
    "config": {"log.retention.ms": 604800000, "log.cleanup.policy": ["compact", "delete"]},
    "rack": {"from": "node"},
    "updateStrategy": "OnDelete",
    "tls": {"enabled": True, "issuerRef": {"name": "ca"}},
    "auth": {"enabled": True, "superUsers": ["User:admin"]},
    "users": {
        "admin": {},
        "orders": {
            "passwordSecret": {"name": "own"},
            "acls": [{"resource": "topic", "name": "orders", "operations": ["Read", "Write"]}],
        },
    },
    "topics": {"orders": {"partitions": 6, "config": {"retention.ms": 86400000}}, "plain": {}},
    "external": {
        "enabled": True,
        "type": "TLSRoute",
        "host": "b{id}.example.com",
        "bootstrapHost": "kafka.example.com",
        "port": 443,
        "parentRefs": [{"name": "gateway"}],
    },
    "console": {"enabled": True},
    "schemas": {"enabled": True, "rest": True},
    "monitoring": {"podMonitor": True, "alerts": True, "dashboards": True, "labels": {"release": "p"}},
}
CASES: dict[str, Values] = {
    "default": {},
    "single": {"pools": {"node": {"replicas": 1}}},
    "logins": {"auth": {"enabled": True}, "external": {"enabled": True}},
    "tls": {"tls": {"enabled": True, "secret": "own"}, "console": {"enabled": True}},
    "everything": EVERYTHING,
}


def helm(*arguments: str, values: Values | None = None) -> subprocess.CompletedProcess[str]:
    command = ["helm", *arguments, *([] if values is None else ["--values", "-"])]
    variables = os.environ | {"KUBECONFIG": os.devnull}
    return subprocess.run(
        command, input=json.dumps(values), env=variables, check=False, capture_output=True, text=True, timeout=120
    )


def template(values: Values, chart: Path = CHART) -> str:
    done = helm("template", "t", str(chart), "--namespace", "ns", values=values)
    assert done.returncode == 0, done.stderr
    return done.stdout


def parse(documents: list[str]) -> list[Any]:
    """Reads YAML with Helm's own parser."""
    with tempfile.TemporaryDirectory() as directory:
        chart = Path(directory)
        (chart / "Chart.yaml").write_text("{apiVersion: v2, name: parse, version: 1.0.0}")
        (chart / "templates").mkdir()
        (chart / "templates/all.yaml").write_text("{{ range .Values.all }}\n# ={{ fromYaml . | toJson }}{{ end }}")
        return [json.loads(line) for line in re.findall("^# =(.*)", template({"all": documents}, chart), re.MULTILINE)]


def render(values: Values) -> Objects:
    """The objects by `Kind/name`."""
    objects = [one for one in parse(re.split("^---$", template(values), flags=re.MULTILINE)) if one]
    named = {f"{one['kind']}/{one['metadata']['name']}": one for one in objects}
    assert len(named) == len(objects), "two objects have the same name"
    return named


def of_kind(objects: Objects, kind: str) -> list[Any]:
    return [one for one in objects.values() if one["kind"] == kind]


@pytest.fixture(scope="module")
def everything() -> Objects:
    return render(EVERYTHING)


@pytest.fixture(scope="module")
def secret(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the files of a Secret for TLS."""
    folder = tmp_path_factory.mktemp("secret")
    subprocess.run([TOP / "scripts/make-certs", folder], check=True, capture_output=True)
    key, end, chain = (folder / "node.pem").read_text().partition("-----END PRIVATE KEY-----")
    (folder / "tls.key").write_text(key + end)
    (folder / "tls.crt").write_text(chain)
    shutil.copy(folder / "trust.pem", folder / "ca.crt")
    return folder


@pytest.mark.parametrize("case", ["default", "everything"])
def test_the_chart_passes_lint_and_renders_the_same_bytes_twice(case: str) -> None:
    done = helm("lint", "--strict", str(CHART), values=CASES[case])
    assert done.returncode == 0, done.stdout + done.stderr
    assert template(CASES[case]) == template(CASES[case])


def test_no_template_asks_the_cluster() -> None:
    """`helm template` answers every lookup with nothing, so equal bytes would not show one."""
    for file in (CHART / "templates").iterdir():
        assert not re.search(r"\blookup\b|\.Capabilities|\.IsInstall|\.IsUpgrade|\.Revision", file.read_text()), file


@pytest.mark.parametrize(
    ("setting", "named"),
    [
        ("replicaCount=3", "replicaCount"),
        ("pools.node.replica=3", "replica"),
        ("pools.node.replicas=three", "replicas"),
        ("pools.more.replicas=1", "firstId"),
        ("pools.node.replicas=101,pools.controller.replicas=1", "firstId"),
        ("pools.node.replicas=0,pools.broker.replicas=1", "role controller"),
        ("storage.size=10GB", "size"),
        ("name=1st", "name"),
        (r"config.node\.id=1", "node.id"),
        (r"pools.node.config.config\.providers=file", "config.providers"),
        ("env[0].name=KAFKA_CONFIG_PROVIDERS", "KAFKA_CONFIG_PROVIDERS"),
        ("tls.enabled=true", "tls.secret"),
        ("tls.secret=own", "tls.enabled"),
        ("users.ann.acls=null", "users"),
        ("auth.enabled=true,users.ann.acls[0].resource=topic,users.ann.acls[0].operations={Reed}", "operations"),
        ("auth.enabled=true,users.ann.acls[0].resource=topic,users.ann.acls[0].operations={Read}", "users.ann.acls"),
        ("auth.enabled=true,console.enabled=true", "console.plaintextPasswords"),
        ("topics.orders.replicas=4", "topics.orders.replicas"),
        ("external.enabled=true", "external.allowAnonymous"),
        ("auth.enabled=true,external.enabled=true,external.host=all.example.com", "external.host"),
    ],
)
def test_a_wrong_value_is_named(setting: str, named: str) -> None:
    done = helm("template", "t", str(CHART), "--set", setting)
    assert done.returncode != 0 and named in done.stderr.partition("Error:")[2], done.stderr


@pytest.mark.parametrize("case", CASES)
def test_the_settings_of_each_pool_pass_config_check(case: str, secret: Path, tmp_path: Path) -> None:
    shutil.copytree(secret, tmp_path / "tls")
    objects = render(CASES[case])
    for pool in of_kind(objects, "StatefulSet"):
        name, container = pool["metadata"]["name"], pool["spec"]["template"]["spec"]["containers"][0]
        advertised = next(one["value"] for one in container["env"] if one["name"] == "KAFKA_ADVERTISED_LISTENERS")
        text = objects[f"ConfigMap/{name}"]["data"]["server.properties"]
        text += f"\nnode.id=0\nadvertised.listeners={advertised}\n"
        # The same settings, with the folders, hosts and ports of this machine.
        text = re.sub("/etc/vltava|/var/lib/kafka/data", str(tmp_path), text).replace("{address}", "localhost:9094")
        text = re.sub(r"[-\w{}]+\.(ns\.svc|example\.com):", "localhost:", text)
        text = re.sub(r"(servers=[^,\n]*).*", r"\1", text)
        ports = [443, 8080, 8081, 9090, 9091, 9092, 9094, 9404]
        for port, free in zip(ports, free_ports(len(ports))):
            text = re.sub(rf":{port}\b", f":{free}", text)
        (tmp_path / name).write_text(text)
        command = [binary(), "config", "check", str(tmp_path / name)]
        done = subprocess.run(
            command, env={"NODE_PASSWORD": "secret"}, check=False, capture_output=True, text=True, timeout=120
        )
        assert done.returncode == 0 and "did you mean" not in done.stdout, text + done.stdout + done.stderr


@pytest.mark.parametrize(("values", "pool"), [({}, "node"), (EVERYTHING, "broker"), (EVERYTHING, "controller")])
def test_more_nodes_restart_nobody(values: Values, pool: str) -> None:
    def pods(values: Values) -> list[Any]:
        return [one["spec"]["template"] for one in of_kind(render(values), "StatefulSet")]

    before = pods(values)
    assert pods(values | {"pools": values.get("pools", {}) | {pool: {"replicas": 5}}}) == before
    assert all(old != new for old, new in zip(before, pods(values | {"config": {"num.partitions": 2}})))


def test_a_login_to_vault_mounts_the_token_of_the_service_account() -> None:
    def mounts(values: Values) -> set[bool]:
        pods = [one["spec"]["template"]["spec"] for one in of_kind(render(values), "StatefulSet")]
        return {pod["automountServiceAccountToken"] for pod in pods}

    assert (mounts({}), mounts({"config": {"vault.kubernetes.role": "kafka"}})) == ({False}, {True})


def test_the_plan_has_users_and_topics_and_no_exponents(everything: Objects) -> None:
    plan = json.loads(everything["ConfigMap/t-finish"]["data"]["plan.json"])
    assert plan["passwords"] == ["t-nodes", "t-user-admin"]
    assert [(user["secret"], len(user["acls"])) for user in plan["users"]] == [("t-user-admin", 0), ("own", 2)]
    assert [topic["config"] for topic in plan["topics"]] == [{"retention.ms": "86400000"}, {}]
    assert "log.retention.ms=604800000\n" in everything["ConfigMap/t-broker"]["data"]["server.properties"]
    assert not of_kind(everything, "Secret")


def test_each_broker_has_a_route_and_its_name_in_the_certificate(everything: Objects) -> None:
    hosts = {route["spec"]["hostnames"][0]: route for route in of_kind(everything, "TLSRoute")}
    assert sorted(hosts) == ["b200.example.com", "b201.example.com", "b202.example.com", "kafka.example.com"]
    assert {*hosts, "*.ns.svc"} <= set(everything["Certificate/t"]["spec"]["dnsNames"])
    service = hosts["b201.example.com"]["spec"]["rules"][0]["backendRefs"][0]["name"]
    assert list(everything[f"Service/{service}"]["spec"]["selector"].values()) == ["t-broker-1"]


def test_each_pod_is_in_exactly_one_disruption_budget() -> None:
    objects = render({"pools": {"controller": {"replicas": 2}, "broker": {"replicas": 2}}})
    budgets = [one["spec"]["selector"]["matchLabels"] for one in of_kind(objects, "PodDisruptionBudget")]
    pods = [one["spec"]["template"]["metadata"]["labels"] for one in of_kind(objects, "StatefulSet")]
    assert [sum(budget.items() <= labels.items() for budget in budgets) for labels in pods] == [1, 1, 1]


def test_a_package_has_the_projects_alerts_and_dashboards(everything: Objects, tmp_path: Path) -> None:
    assert [everything["PrometheusRule/t"]["spec"]] == parse([(TOP / "config/prometheus/alerts.yml").read_text()])
    for file in (TOP / "config/grafana").glob("*.json"):
        assert list(everything[f"ConfigMap/t-dashboard-{file.stem}"]["data"].values()) == [file.read_text()]
    assert helm("package", str(CHART), "--destination", str(tmp_path)).returncode == 0
    assert template(EVERYTHING, next(tmp_path.glob("*.tgz"))) == template(EVERYTHING)
