"""The chart after other revisions: random ones, broken ones, and those of an earlier release."""

import contextlib
import json
import os
import random
import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from kube_drills.certificates import secret
from kube_drills.commands import TIMEOUT_SECONDS, CommandError, run, until
from kube_drills.drill import IMAGE, VLTAVA, Drill, is_ready, runs
from kube_drills.release import CHART, Release
from rig import KUBE, TOP
from support.chart import Values
from support.chart_sequences import (
    CHOICES,
    CRASHING,
    Interruption,
    assert_same,
    changed,
    fill,
    first_values,
    pools,
    state,
    wander,
)

RELEASED = "0c93a624"
GROUPS = {"statefulsets": "apis/apps", "poddisruptionbudgets": "apis/policy"}
NODE_PORTS = {"enabled": True, "allowAnonymous": True, "type": "NodePort"}
EXTERNAL = {"external": [None, NODE_PORTS, NODE_PORTS | {"firstNodePort": 30000}]}


class Revisions:
    """The revisions of a release, each with whole values."""

    def __init__(self, release: Release) -> None:
        self.release, self.drill = release, release.drill
        self.numbers: dict[str, int] = {}

    def helm(self, verb: str, *words: object, given: str = "") -> str:
        return run("helm", verb, self.release.name, f"--namespace={self.release.name}", *words, given=given)

    def history(self) -> list[Any]:
        return list(json.loads(self.helm("history", "--output=json")))

    def roll_back(self, number: int, *options: str) -> None:
        self.helm("rollback", number, f"--timeout={TIMEOUT_SECONDS}s", "--history-max=0", *options)

    def upgrade(self, values: Values, *options: str) -> None:
        image = {"image": dict(zip(("repository", "tag"), IMAGE.split(":")))}
        usual = "--install", f"--timeout={TIMEOUT_SECONDS}s", "--history-max=0", "--values=-"
        try:
            self.helm("upgrade", CHART, *usual, *options, given=json.dumps(values | image))
        finally:
            self.numbers[json.dumps(values)] = self.history()[-1]["revision"]

    def deploy(self, values: Values, interruption: Interruption | None = None, rollback: bool = False) -> str:
        history, old = self.history(), set(self.drill.objects("pods"))
        if history[-1]["status"] == "pending-rollback" and not rollback:
            self.roll_back(max(one["revision"] for one in history if one["status"] in ("deployed", "superseded")))
        work = ThreadPoolExecutor().submit(
            lambda: self.roll_back(self.numbers[json.dumps(values)]) if rollback else self.upgrade(values)
        )
        while interruption and not work.done():
            pods = self.drill.objects("pods", selector=f"job-name={self.release.name}-{interruption.job}")
            for name in [name for name in set(pods) - old if "startTime" in pods[name]["status"]]:
                time.sleep(interruption.seconds)
                self.drill.kubectl("delete", "pod", name, "--ignore-not-found")
            time.sleep(0.3)
        failure = str(work.exception() or "")
        self.drill.say(f"the release is {self.history()[-1]['status']}")
        return failure

    def settle(self) -> None:
        until("a cluster at rest", self.release.is_settled)

    def objects(self, kind: str) -> dict[str, Any]:
        return self.drill.objects(kind, GROUPS.get(kind, "api"))

    def tool(self, name: str, *words: object) -> str:
        options = f"--bootstrap-server={self.release.bootstrap}", f"--command-config={self.release.client}"
        return run(VLTAVA, *name.split(), *options, *words)

    def assert_advertised(self) -> None:
        """The brokers advertise the ports that their Services have now."""
        services = self.objects("services")
        if f"{self.release.name}-external" in services:
            server = f"--bootstrap-server={self.release.name}-external.{self.release.name}.svc:9094"
            listed = run(VLTAVA, "cluster", "list-endpoints", server, f"--command-config={self.release.client}")
            ports = {services[f"{pod}-external"]["spec"]["ports"][0]["nodePort"] for pod in self.release.pods("broker")}
            assert ports == set(map(int, re.findall(r" (3\d{4}) ", listed))), listed

    def wipe(self) -> None:
        self.release.load.end()
        self.helm("uninstall")
        self.drill.kubectl("delete", "pods,persistentvolumeclaims,configmaps", "--all", "--grace-period=1")


def sequence(drill: Drill) -> None:
    """Random upgrades, rollbacks and killed Jobs end as a fresh installation. DRILL_SEED is added to the number."""
    dice = random.Random(int(drill.name.rpartition("-")[2]) + int(os.environ.get("DRILL_SEED", "0")))
    revisions, first = Revisions(Release(drill, {"storage.size": "1Gi"})), first_values(3)
    with drill.step("a random sequence"):
        revisions.upgrade(first, "--wait")
        fill(revisions)
        last = wander(revisions, dice, first, CHOICES | EXTERNAL, drill.say)
        revisions.assert_advertised()
    if not drill.failures:
        reached = state(revisions, last)
        revisions.wipe()
        revisions.upgrade(last, "--wait")
        fill(revisions)
        assert_same(reached, state(revisions, last))
        drill.say("a fresh installation is the same")


def restart_container(release: Release, pod: str) -> None:
    uid, restarts = runs(release.pods())[pod]
    release.drill.kubectl("exec", pod, "--", "sh", "-c", "kill 1")
    until(f"a new container in {pod}", lambda: runs(release.pods())[pod] == (uid, restarts + 1))
    until(f"{pod} to be ready", lambda: is_ready(release.pods()[pod]))


def mistakes(drill: Drill) -> None:
    """Rollbacks of settings that no node starts with, of a shrink that has outlasted Helm, and one that is refused."""
    revisions = Revisions(release := Release(drill))
    first = (
        first_values(3) | pools(3, 1) | {"external": NODE_PORTS, "updateStrategy": "OnDelete", "rack": {"from": "node"}}
    )
    revisions.upgrade(first, "--wait")
    fill(revisions)
    before = state(revisions, first)
    with drill.step("settings that no node starts with"):
        # The Job that Helm no longer waits for goes on.
        with contextlib.suppress(CommandError):
            revisions.upgrade(changed(first, {"config": CRASHING, "external": None, "rack": None}), "--timeout=40s")
        until("a crash", lambda: any(restarts for _, restarts in runs(release.pods()).values()))
        revisions.roll_back(2, "--wait")
        revisions.assert_advertised()
    with drill.step("an old pod starts without its Service and its rights"):
        revisions.upgrade(changed(first, {"config": CRASHING, "external": None, "rack": None}), "--no-hooks")
        restart_container(release, f"{drill.name}-node-0")
        revisions.roll_back(2, "--wait")
    with drill.step("a shrink outlasts Helm, and is rolled back"):
        with contextlib.suppress(CommandError):
            revisions.upgrade(first | pools(3) | {"scaling": {"throttle": 1000, "ignoreRacks": True}}, "--timeout=20s")
        until("a move", lambda: "adding" in revisions.tool("reassign-partitions", "--list"))
        revisions.roll_back(2, "--wait")
    with drill.step("a rollback is refused"):
        assert "cannot be removed" in revisions.deploy(first | pools(1))
        assert revisions.deploy(first | pools(1), rollback=True)
        assert not (failure := revisions.deploy(first)), failure
        assert_same(state(revisions, first), before)


def released_chart(folder: Path) -> Path:
    run("git", "-C", TOP, "archive", f"--output={folder}/config.tar", RELEASED, "config")
    run("tar", "-C", folder, "-xf", folder / "config.tar")
    return folder / "config/helm"


def released(drill: Drill) -> None:
    """From the last release to this one, back, and forth. VLTAVA_RELEASED is its program (default: the present one)."""
    repository, tag = IMAGE.split(":")
    run("env", f"VLTAVA={os.environ.get('VLTAVA_RELEASED', VLTAVA)}", KUBE, "vltava", f"{repository}:{RELEASED}")
    drill.kubectl("apply", "--filename=-", given=json.dumps(secret("admin", {"password": "secret"})))
    login = "org.apache.kafka.common.security.scram.ScramLoginModule required"
    client = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512"}
    client["sasl.jaas.config"] = f'{login} username="admin" password="secret";'
    values = {"name": drill.name, "image.tag": RELEASED, "auth.enabled": "true", "auth.superUsers[0]": "User:admin"}
    values |= {
        "users.admin.passwordSecret.name": "admin",
        "topics.orders.partitions": "2",
        "updateStrategy": "OnDelete",
    }
    revisions = Revisions(release := Release(drill, values, client, released_chart(drill.folder)))
    cluster_id = release.cluster_id()
    with drill.step("an old pod keeps its settings"):
        release.chart = CHART
        # The released chart does not know this value.
        release.values["auth.plaintextPasswords"] = "true"
        release.helm("upgrade", "--no-hooks", "--set=name=", "--set-json=config=" + json.dumps(CRASHING)).result()
        restart_container(release, f"{drill.name}-node-0")
    with drill.step("this release"):
        release.upgrade({"image.tag": tag, "updateStrategy": "RollingUpdate"})
        assert "Prune=false" in str(drill.objects("secrets")[f"{drill.name}-nodes"]["metadata"])
    with drill.step("back"):
        revisions.roll_back(1, "--wait")
        release.settle()
    with drill.step("the earlier chart with this program"):
        release.chart = drill.folder / "config/helm"
        del release.values["auth.plaintextPasswords"]
        release.upgrade({"pools.node.replicas": 4})
    with drill.step("this chart, and a shrink"):
        release.chart = CHART
        release.upgrade({"pools.node.replicas": 3, "auth.plaintextPasswords": "true"})
        assert revisions.tool("cluster cluster-id").split()[-1] == cluster_id
