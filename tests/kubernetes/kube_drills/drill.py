"""A drill's namespace and steps. Each step ends with a check of all records, and a failure stops no other."""

import contextlib
import os
import time
import traceback
from collections.abc import Iterator
from pathlib import Path

from kube_drills.commands import run
from kube_drills.load import Load
from rig import api, state
from rig.api import Object

# The program, and its image as scripts/test-kubernetes has loaded it.
VLTAVA = os.environ.get("VLTAVA", "vltava")
IMAGE = os.environ.get("DRILL_IMAGE", "localhost/vltava:latest")


class Drill:
    def __init__(self, name: str, folder: Path) -> None:
        """The name is also that of the namespace. The folder is for the drill's files."""
        self.name, self.folder = name, folder
        self.failures: list[str] = []
        self.load: Load | None = None
        self.kubectl("create", "namespace", name)

    def kubectl(self, *words: object, given: str = "") -> str:
        return run("kubectl", "--namespace", self.name, *words, given=given)

    def objects(self, kind: str, group: str = "api", selector: str = "") -> dict[str, Object]:
        return api.by_name(f"/{group}/v1/namespaces/{self.name}/{kind}?labelSelector={selector}")

    def volume(self, claim: str) -> Path:
        """The folder that has the files of a claim's volume."""
        return state() / "volumes" / self.objects("persistentvolumeclaims")[claim]["metadata"]["uid"]

    def say(self, text: str) -> None:
        print(f"{time.strftime('%X')} {self.name}: {text}", flush=True)

    def fail(self, what: str, details: str) -> None:
        self.failures.append(f"{self.name}: {what}")
        self.say(f"FAILED: {what}\n{details}")

    def start_load(self, settings: dict[str, str]) -> Load:
        self.load = Load(self.folder, settings)
        return self.load

    def describe(self) -> str:
        """The pods and the warnings, for the report of a failure."""
        warnings = self.kubectl("get", "events", "--field-selector=type=Warning", "--sort-by=lastTimestamp")
        return self.kubectl("get", "pods", "--output=wide") + "".join(warnings.splitlines(keepends=True)[-15:])

    @contextlib.contextmanager
    def step(self, name: str, wait_limit_ms: int | None = None) -> Iterator[None]:
        """No record may be refused, lost or doubled, and none may wait for longer than the limit."""
        assert self.load, "a step needs the load"
        began = time.monotonic()
        try:
            yield
        except Exception:
            self.fail(name, traceback.format_exc() + self.describe())
        seconds, counts = time.monotonic() - began, self.load.check()
        self.say(
            f"{name}: {seconds:.0f} s, longest wait {counts.longest_wait_ms} ms; {counts.acknowledged} acknowledged, "
            f"{counts.refused} refused, {counts.lost} lost, {counts.doubled} doubled"
        )
        if counts.refused or counts.lost or counts.doubled:
            self.fail(name, "records are refused, lost or doubled")
        if wait_limit_ms is not None and counts.longest_wait_ms > wait_limit_ms:
            self.fail(name, f"a record has waited for more than {wait_limit_ms} ms")

    def end(self) -> None:
        if self.load:
            self.load.end()
        # Nothing in the namespace is worth a grace period.
        self.kubectl("delete", "statefulsets,jobs", "--all", "--cascade=orphan")
        self.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false")
        self.kubectl("delete", "namespace", self.name, "--wait=false")


def runs(pods: dict[str, Object]) -> dict[str, tuple[str, int]]:
    """A value for each pod that changes when the pod is replaced, or when its container restarts."""
    return {
        name: (pod["metadata"]["uid"], sum(one["restartCount"] for one in pod["status"].get("containerStatuses", [])))
        for name, pod in pods.items()
    }


def is_ready(pod: Object) -> bool:
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
