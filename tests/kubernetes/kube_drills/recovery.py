"""The recipes of docs/recovery.md for the chart, as they are printed, but for the names of namespace and release."""

import re

from kube_drills.commands import run, until
from kube_drills.drill import Drill, is_ready
from kube_drills.membership import delete_volumes
from kube_drills.release import SPLIT, Release
from support.recipes import recipes


def combined(drill: Drill) -> None:
    """Two of three volumes are lost at once, and `vltava storage recover` goes on from the third."""
    release = Release(drill)
    with drill.step("two of three volumes are lost"):
        *lost, survivor = sorted(release.pods())
        delete_volumes(drill, lost, "--grace-period=1")
        until("the new containers", lambda: all(drill.kubectl("logs", pod) for pod in lost))
        until("the end of the quorum", lambda: not any(map(is_ready, release.pods().values())))
        recover(release, "Most volumes are lost, or all are in another namespace", [survivor])
    with drill.step("an upgrade after the recovery"):
        release.upgrade({"topics.later.partitions": 1})


def split(drill: Drill) -> None:
    """All controllers lose their volumes, and get the metadata back from a broker."""
    release = Release(drill, SPLIT)
    with drill.step("all controllers' volumes are lost"):
        lost = sorted(release.pods("controller"))
        delete_volumes(drill, lost, "--grace-period=1")
        until("an empty cluster", lambda: all(release.identity(pod) for pod in lost))
        recover(release, "All controllers' volumes are lost", sorted(release.pods("broker")))


def follow(release: Release, title: str, pod: str) -> str:
    [block] = recipes()[title]
    script = re.sub(r"(?<=-n )kafka|kafka(?=-controller)", release.name, block)
    return run("env", f"POD={pod}", "bash", "-euo", "pipefail", "-c", script)


def recover(release: Release, title: str, survivors: list[str]) -> None:
    def position(pod: str) -> list[int]:
        return [int(number) for number in re.findall(r"(?:epoch|offset) (\d+)", follow(release, "Kubernetes", pod))]

    cluster_id = release.identity(survivors[0])["cluster.id"]
    release.drill.say(follow(release, title, max(survivors, key=position)))
    release.settle()
    release.await_quorum(cluster_id, 3)
    assert "deletions.paused=true" in release.tool("configs", "--describe", "--entity-type=brokers", "--entity-default")
