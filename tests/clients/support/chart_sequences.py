"""Random sequences of upgrades, rollbacks and interrupted Jobs, and the state to compare with a fresh installation."""

import copy
import json
import random
import re
from collections.abc import Callable
from typing import Any, NamedTuple, Protocol

from support.chart import Values

RECORDS = 300
# A setting that the first Job refuses, and one that only a node can find fault with.
REFUSED = {"replica.fetch.wait.max.ms": 60000}
CRASHING = {"num.io.threads": "${file:/missing:threads}"}
READS = {"resource": "topic", "name": "orders", "operations": ["Read"]}

# The values that change, by their paths. None leaves one out.
Choices = dict[str, list[Any]]
CHOICES: Choices = {
    "config/min.insync.replicas": [None, 1],
    "config/log.retention.hours": [None, 200],
    "topics/orders/partitions": [4, 6],
    "topics/orders/config": [None, {"retention.ms": 86400000}, {"segment.ms": 600000, "retention.ms": 3600000}],
    "topics/other": [None, {"replicas": 1}, {"config": {"max.message.bytes": 5000}}],
    "storage/size": ["1Gi", "2Gi", "3Gi"],
    "scaling/throttle": [0, 200000, 300000],
    "updateStrategy": ["RollingUpdate", "OnDelete"],
    "disruptionBudgets": [True, False],
    "console/enabled": [True, False],
}
USERS: Choices = {"users": [None, {"ann": {"acls": [READS]}}, {"ann": {}, "bob": {"acls": [READS]}}]}
# The replicas of the pools `node`, `broker` and `controller`. Each of these has room for three replicas.
SIZES = [(3, 0, 0), (4, 0, 0), (3, 1, 0), (3, 0, 1)]


class Interruption(NamedTuple):
    """The Job that is killed, and its age then."""

    job: str
    seconds: float


class Target(Protocol):
    def deploy(self, values: Values, interruption: Interruption | None = None, rollback: bool = False) -> str: ...
    def settle(self) -> None: ...
    def objects(self, kind: str) -> dict[str, Any]: ...
    def tool(self, name: str, *words: object) -> str: ...


def pools(*sizes: int) -> Values:
    return {"pools": {name: {"replicas": size} for name, size in zip(("node", "broker", "controller"), sizes)}}


def changed(values: Values, changes: Values) -> Values:
    values = copy.deepcopy(values)
    for path, value in changes.items():
        *parents, key = path.split("/")
        place = values
        for parent in parents:
            place = place.setdefault(parent, {})
        place.pop(key, None) if value is None else place.update({key: value})
    return values


def fill(target: Target) -> None:
    """Writes enough for a throttled move to take some seconds, and makes the topic of offsets."""
    target.tool(
        "producer-perf-test", "--topic=orders", f"--num-records={RECORDS}", "--record-size=10000", "--throughput=-1"
    )
    target.tool("consumer-groups", "--group=g", "--topic=orders", "--reset-offsets", "--to-earliest", "--execute")


def records(target: Target) -> int:
    def total(time: str) -> int:
        return sum(
            map(int, re.findall(r"orders:\d+:(\d+)", target.tool("get-offsets", "--topic=orders", f"--time={time}")))
        )

    return total("latest") - total("earliest")


def first_values(size: int) -> Values:
    config = {"offsets.topic.num.partitions": 2, "broker.heartbeat.interval.ms": 500}
    others = {"scaling": {"throttle": 200000}, "console": {"plaintextPasswords": True}, "storage": {"size": "1Gi"}}
    return (
        pools(size)
        | others
        | {"config": config, "topics": {"orders": {"partitions": 4}}, "jobs": {"timeoutSeconds": 120}}
    )


def wander(target: Target, dice: random.Random, first: Values, choices: Choices, say: Callable[[str], None]) -> Values:
    """Takes an installation of `first` through five revisions and a last, undisturbed one. Returns its values."""
    history, sizes = [first], [*SIZES, (first["pools"]["node"]["replicas"], 0, 0)]
    for is_last in [False] * 5 + [True]:
        earlier = [one for one in history[:-1] if not is_last or one["pools"]["node"]["replicas"] >= 3]
        rollback = bool(earlier) and dice.random() < 0.35
        changes = {path: dice.choice(choices[path]) for path in dice.sample(sorted(choices), 3)}
        changes |= pools(*dice.choice(SIZES if is_last else sizes))
        values = dice.choice(earlier) if rollback else changed(history[-1], changes)
        interruption = Interruption(dice.choice(["prepare", "finish"]), round(5 * dice.random() ** 2, 2))
        mishap = (
            "" if is_last else dice.choice(["", "", *["interrupted"] * 4, *["refused", "crashing"] * (not rollback)])
        )
        action = f"rollback to {history.index(values)}" if rollback else json.dumps(changes)
        say(f"{len(history)}: {action} {interruption if mishap == 'interrupted' else mishap}")
        if mishap == "refused":
            assert "prepare" in target.deploy(values | {"config": values["config"] | REFUSED})
        elif mishap == "crashing":
            # A pool gets smaller only while the other nodes work, so the next revision is the repair alone.
            target.deploy(values | {"config": values["config"] | CRASHING}, Interruption("finish", 5))
        failure = target.deploy(values, interruption if mishap == "interrupted" else None, rollback)
        is_too_small = values["pools"]["node"]["replicas"] < 3 and "cannot be removed" in failure
        assert not failure or mishap == "interrupted" or is_too_small, failure
        history.append(values)
    target.settle()
    return history[-1]


def state(target: Target, values: Values) -> dict[str, Any]:
    """Everything that the values decide. Partitions and disks, which cannot shrink, count up to the wanted size."""

    def lines(name: str, *words: str) -> list[str]:
        return sorted(re.sub(" sensitive=.*", "", line).strip() for line in target.tool(name, *words).splitlines())

    pods = {name: pod for name, pod in target.objects("pods").items() if "vltava/pool" in pod["metadata"]["labels"]}
    claims = target.objects("persistentvolumeclaims")
    sizes = [claims[f"data-{pod}"]["spec"]["resources"]["requests"]["storage"] for pod in pods]
    voters = re.findall("CurrentVoters:(.*)", target.tool("metadata-quorum", "describe", "--status"))[0]
    found: dict[str, Any] = {
        "objects": [sorted(target.objects(kind)) for kind in ("statefulsets", "services", "poddisruptionbudgets")],
        "pods": {name: pod["metadata"]["annotations"] for name, pod in pods.items()},
        "disks": min(int(size.removesuffix("Gi")) for size in [*sizes, values["storage"]["size"]]),
        "voters": sorted(voter["id"] for voter in json.loads(voters)),
        "brokers": [line.split()[:3] for line in lines("cluster list-endpoints", "--include-fenced-brokers")],
        "settings": lines("configs", "--describe", "--entity-type=brokers"),
        "defaults": lines("configs", "--describe", "--entity-type=brokers", "--entity-default"),
        "moves": lines("reassign-partitions", "--list"),
        "records": records(target),
    }
    if "auth" in values:
        found |= {"users": lines("configs", "--describe", "--entity-type=users"), "acls": lines("acls", "--list")}
    for topic, given in (values["topics"] | {"__consumer_offsets": {}}).items():
        replicas = re.findall(r"\tReplicas: (\S+)", target.tool("topics", "--describe", f"--topic={topic}"))
        size = min(len(replicas), given.get("partitions", 1)), {len(ids.split(",")) for ids in replicas}
        found[topic] = size, lines("configs", "--describe", f"--topic={topic}")
    return found


def assert_same(reached: dict[str, Any], fresh: dict[str, Any]) -> None:
    differences = [f"{key}: {reached[key]}, and fresh {fresh[key]}" for key in fresh if reached[key] != fresh[key]]
    assert not differences, "\n".join(differences)
