"""The chart through upgrades, drains and the death of a machine. These drills judge times, so they need idle cores."""

import contextlib
from collections.abc import Iterator

from kube_drills.commands import CommandError, run, until
from kube_drills.drill import Drill
from kube_drills.release import Release
from rig import KUBE

FIRST_RECORD_LIMIT_SECONDS = 20
PLANNED_WAIT_LIMIT_MS = 3000


def upgrades(drill: Drill) -> None:
    """The first record, two upgrades in a row, and an upgrade while a pod is down."""
    release = Release(drill)
    if release.first_record_seconds > FIRST_RECORD_LIMIT_SECONDS:
        drill.fail("install", f"the first record took more than {FIRST_RECORD_LIMIT_SECONDS} s")
    with drill.step("two upgrades in a row", PLANNED_WAIT_LIMIT_MS):
        for name in "first", "second":
            release.values["podAnnotations.round"] = name
            release.helm("upgrade", "--wait").result()
        await_round(release, "second")
    with drill.step("an upgrade while a pod is down", PLANNED_WAIT_LIMIT_MS):
        upgrade_while_a_pod_is_down(release)


def machines(drill: Drill) -> None:
    """Two drains, and a machine that dies with the active controller."""
    release = Release(drill)
    with drill.step("two drains", PLANNED_WAIT_LIMIT_MS):
        drain_twice(release)
    with drill.step("a machine dies"):
        kill_a_machine(release)


def await_round(release: Release, name: str) -> None:
    release.settle()
    rounds = [pod["metadata"]["annotations"]["round"] for pod in release.pods().values()]
    assert rounds == [name] * 3, rounds


@contextlib.contextmanager
def cordoned(machine: str) -> Iterator[None]:
    """A pod cannot leave the machine that has its volume, so it stays down meanwhile."""
    run("kubectl", "cordon", machine)
    try:
        yield
    finally:
        run("kubectl", "uncordon", machine)


def upgrade_while_a_pod_is_down(release: Release) -> None:
    """A StatefulSet stops its last pod although the first one is down. That pod must serve until the first is back."""
    first, _, last = sorted(release.pods())
    with cordoned(release.pods()[first]["spec"]["nodeName"]):
        release.drill.kubectl("delete", "pod", first)
        release.values["podAnnotations.round"] = "third"
        upgrading = release.helm("upgrade", "--wait")
        until(f"the order to stop {last}", lambda: "deletionTimestamp" in release.pods()[last]["metadata"])
        stopping = release.pods()[last]["metadata"]["uid"]
        release.load.let_pass(500)
        assert release.pods()[last]["metadata"]["uid"] == stopping, f"{last} has stopped while {first} was down"
    upgrading.result()
    await_round(release, "third")


def drain_twice(release: Release) -> None:
    """The disruption budget holds the second drain back until the pod of the first one has returned."""
    first, second, _ = sorted(pod["spec"]["nodeName"] for pod in release.pods().values())
    drain = ["kubectl", "drain", "--delete-emptydir-data", f"--pod-selector=app.kubernetes.io/instance={release.name}"]
    with cordoned(second):
        with cordoned(first):
            run(*drain, first)
            refusal = "two pods were evicted at once"
            try:
                run(*drain, second, "--timeout=3s")
            except CommandError as error:
                refusal = str(error)
            assert "disruption budget" in refusal, refusal
        run(*drain, second)
        release.load.let_pass(100)
    release.settle()


def kill_a_machine(release: Release) -> None:
    cluster_id, pod = release.cluster_id(), release.active_controller()
    number = release.pods()[pod]["spec"]["nodeName"].removeprefix("node")
    run(KUBE, "stop", number)
    try:
        release.load.let_pass(100)
    finally:
        run(KUBE, "start", number)
    # Kubernetes calls the pod ready until its kubelet is back, or has been missed for long.
    until(f"a new start of {pod}", lambda: release.pods()[pod]["status"]["containerStatuses"][0]["restartCount"])
    until("a cluster at rest", release.is_settled)
    release.await_quorum(cluster_id, 3)
