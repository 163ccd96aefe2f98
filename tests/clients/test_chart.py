"""The Helm chart without a cluster: what it renders, and what it refuses. tests/kubernetes runs it."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from support import TOP
from support.chart import CHART, Objects, Values, helm, of_kind, parse, render, template
from support.node import binary, free_ports

pytestmark = pytest.mark.skipif(not shutil.which("helm"), reason="Helm is not installed")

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
    "logins": {"auth": {"enabled": True, "plaintextPasswords": True}, "external": {"enabled": True}},
    "tls": {"tls": {"enabled": True, "secret": "own"}, "console": {"enabled": True}},
    "everything": EVERYTHING,
}


def settings(pool: Any) -> str:
    return str(pool["spec"]["template"]["metadata"]["annotations"]["vltava/server.properties"])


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
        ("enabled=false", "condition"),
        ("volumes[0].name=tmp", "volumes"),
        ("volumeMounts[0].name=keys,volumeMounts[0].mountPath=/keys", "volumeMounts"),
        (r"config.node\.id=1", "node.id"),
        (r"pools.node.config.config\.providers=file", "config.providers"),
        ("env[0].name=KAFKA_CONFIG_PROVIDERS", "KAFKA_CONFIG_PROVIDERS"),
        (r"config.console\.oidc\.client\.secret=hunter2", "console.oidc.client.secret is a secret"),
        ("tls.enabled=true", "tls.secret"),
        ("tls.secret=own", "tls.enabled"),
        ("users.ann.acls=null", "users"),
        ("auth.enabled=true,users.ann.acls[0].resource=topic,users.ann.acls[0].operations={Reed}", "operations"),
        ("auth.enabled=true,users.ann.acls[0].resource=topic,users.ann.acls[0].operations={Read}", "users.ann.acls"),
        ("auth.enabled=true,console.enabled=true", "console.plaintextPasswords"),
        ("auth.enabled=true", "auth.plaintextPasswords"),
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
        text = settings(pool)
        assert "log.flush.interval.messages=1\n" in text
        text += f"\nnode.id=0\nadvertised.listeners={advertised}\n"
        # The same settings, with the folders, hosts and ports of this machine.
        text = re.sub("/etc/vltava|/var/lib/kafka/data", str(tmp_path), text).replace("{address}", "localhost:9094")
        text = re.sub(r"[-\w{}]+\.(ns\.svc|example\.com):", "localhost:", text)
        text = text.replace("${dir:/mnt/shared/config:controllers}", "localhost:9090")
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


def test_new_settings_change_nothing_that_old_pods_mount() -> None:
    old, new = render({}), render({"config": {"num.partitions": 2}})
    changed = {name for name in old if old[name] != new[name]}
    assert changed == {"StatefulSet/t-node", "ConfigMap/t-prepare", "ConfigMap/t-finish"}


@pytest.mark.parametrize(("kind", "key"), [("LoadBalancer", "port"), ("NodePort", "firstNodePort")])
def test_a_new_external_port_restarts_the_brokers(kind: str, key: str) -> None:
    external = {"enabled": True, "allowAnonymous": True, "type": kind}
    old, new = (render(SPLIT | {"external": external | {key: port}}) for port in (31000, 32000))
    assert [old[f"StatefulSet/t-{pool}"] == new[f"StatefulSet/t-{pool}"] for pool in ("broker", "controller")] == [
        False,
        True,
    ]


def test_two_dependencies_select_their_own_pods_and_keep_the_selectors_that_cannot_change(tmp_path: Path) -> None:
    shutil.copytree(CHART, tmp_path / "charts/vltava")
    both = [
        {"name": "vltava", "version": "*", "alias": name, "condition": f"{name}.enabled"} for name in ("east", "west")
    ]
    (tmp_path / "Chart.yaml").write_text(
        json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": both})
    )
    objects = render({"east": {"enabled": True}, "west": {"enabled": True, "name": "west"}}, tmp_path)
    pools = {name: objects[f"StatefulSet/{name}-node"]["spec"] for name in ("t", "west")}
    for name, pool in pools.items():
        for selector in (
            objects[f"Service/{name}"]["spec"]["selector"],
            objects[f"PodDisruptionBudget/{name}-brokers"]["spec"]["selector"]["matchLabels"],
            objects[f"NetworkPolicy/{name}"]["spec"]["podSelector"]["matchLabels"],
        ):
            assert [
                one for one in pools if selector.items() <= pools[one]["template"]["metadata"]["labels"].items()
            ] == [name]
        first = {"name": "vltava", "instance": "t", "component": "node"}
        assert pool["selector"]["matchLabels"] == {f"app.kubernetes.io/{key}": first[key] for key in first} | {
            "vltava/pool": "node"
        }
    assert [pool["template"]["metadata"]["annotations"]["vltava/chart"] for pool in pools.values()] == ["east", "west"]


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
    assert "log.retention.ms=604800000\n" in settings(everything["StatefulSet/t-broker"])
    assert not of_kind(everything, "Secret")


def test_each_broker_has_a_route_and_its_name_in_the_certificate(everything: Objects) -> None:
    hosts = {route["spec"]["hostnames"][0]: route for route in of_kind(everything, "TLSRoute")}
    assert sorted(hosts) == ["b200.example.com", "b201.example.com", "b202.example.com", "kafka.example.com"]
    assert {*hosts, "*.ns.svc"} <= set(everything["Certificate/t"]["spec"]["dnsNames"])
    service = hosts["b201.example.com"]["spec"]["rules"][0]["backendRefs"][0]["name"]
    assert list(everything[f"Service/{service}"]["spec"]["selector"].values()) == ["t-broker-1"]


@pytest.mark.parametrize("values", [{}, EVERYTHING])
def test_no_role_changes_objects_of_others(values: Values) -> None:
    rules = [rule for role in of_kind(render(values), "Role") for rule in role["rules"]]
    changing = [rule for rule in rules if {"delete", "patch", "update"} & set(rule["verbs"])]
    assert changing
    for rule in changing:
        assert rule.get("resourceNames") and all(name.startswith(("t-", "data-t-")) for name in rule["resourceNames"])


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
