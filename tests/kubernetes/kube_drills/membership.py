"""The chart's nodes lose their volumes, and become more and fewer."""

import json
import re
import time

from kube_drills.commands import TIMEOUT_SECONDS, run, until
from kube_drills.drill import VLTAVA, Drill, runs
from kube_drills.load import PARTITIONS, TOPIC
from kube_drills.release import CHART, SPLIT, Release


def short(drill: Drill) -> None:
    """For CI: an installation, the same templates twice, `helm test`, and one lost volume. It judges no time."""
    release = Release(drill)
    with drill.step("helm template and helm test"):
        logins = "--set=auth.enabled=true,auth.plaintextPasswords=true"
        template = "helm", "template", CHART, logins, "--set=topics.one.partitions=1"
        assert run(*template) == run(*template), "the templates have something random"
        run("helm", "test", release.name, f"--namespace={release.name}", f"--timeout={TIMEOUT_SECONDS}s")
    lose_volumes(release, sorted(release.pods())[:1])


def volumes(drill: Drill) -> None:
    """Each controller loses its volume in turn. The controllers are brokers too, so their records go as well."""
    release = Release(drill)
    lose_volumes(release, sorted(release.pods()))


def scaling(drill: Drill) -> None:
    """From three to five and back, for brokers and for controllers. No node that stays may restart."""
    release = Release(drill, SPLIT)
    cluster_id, before = release.cluster_id(), runs(release.pods())
    with drill.step("five brokers"):
        resize_brokers(release, 5)
        move_to_last_brokers(release)
    with drill.step("three brokers"):
        resize_brokers(release, 3)
    for size, name in (5, "five controllers"), (3, "three controllers"):
        with drill.step(name):
            release.upgrade({"pools.controller.replicas": size})
            release.await_quorum(cluster_id, size)
    if runs(release.pods()) != before:
        drill.fail("needless restarts", f"before: {before}\nafter: {runs(release.pods())}")


def lose_volumes(release: Release, pods: list[str]) -> None:
    cluster_id = release.cluster_id()
    release.await_quorum(cluster_id, 3)
    for pod in pods:
        with release.drill.step(f"{pod} loses its volume"):
            old = release.identity(pod)["directory.id"]
            delete_volumes(release.drill, [pod])
            release.settle()
            release.await_quorum(cluster_id, 3)
            assert release.identity(pod)["directory.id"] != old, "an empty disk has taken the old one's identity"


def delete_volumes(drill: Drill, pods: list[str], *options: str) -> None:
    old = {claim["metadata"]["uid"] for claim in drill.objects("persistentvolumeclaims").values()}
    drill.kubectl("delete", "persistentvolumeclaim", *(f"data-{pod}" for pod in pods), "--wait=false")
    drill.kubectl("delete", "pod", *pods, f"--timeout={TIMEOUT_SECONDS}s", *options)

    def has_new_claim(pod: str) -> bool:
        found = drill.objects("persistentvolumeclaims").get(f"data-{pod}")
        if found is None:
            # The next pod may have come before the claim went. A change makes its StatefulSet look at it again.
            drill.kubectl("annotate", "pod", pod, "--overwrite", f"looked-at={time.time()}")
        return found is not None and found["metadata"]["uid"] not in old

    until(f"new claims for {pods}", lambda: all(map(has_new_claim, pods)))


def broker_ids(release: Release) -> list[int]:
    return sorted(int(release.identity(pod)["node.id"]) for pod in release.pods("broker"))


def replicas(release: Release) -> list[set[int]]:
    described = release.tool("topics", "--describe", f"--topic={TOPIC}")
    return [set(map(int, ids.split(","))) for ids in re.findall(r"\tReplicas: ([\d,]+)", described)]


def resize_brokers(release: Release, size: int) -> None:
    """Afterwards the cluster knows exactly the brokers that have a pod, and they have three replicas of everything."""
    release.upgrade({"pools.broker.replicas": size})
    ids = broker_ids(release)
    listed = run(VLTAVA, "cluster", "list-endpoints", "-b", release.bootstrap, "--include-fenced-brokers")
    assert len(ids) == size and sorted(map(int, re.findall(r"^(\d+) ", listed, re.MULTILINE))) == ids, listed
    found = replicas(release)
    assert [len(one & set(ids)) for one in found] == [3] * PARTITIONS, found


def move_to_last_brokers(release: Release) -> None:
    """With two of three replicas on the brokers that will go, shrinking without moving them would stop the load."""
    ids = broker_ids(release)
    wanted = [[ids[3 + at % 2], ids[4 - at % 2], ids[at % 3]] for at in range(PARTITIONS)]
    plan = release.drill.folder / "plan.json"
    moves = [{"topic": TOPIC, "partition": at, "replicas": one} for at, one in enumerate(wanted)]
    plan.write_text(json.dumps({"version": 1, "partitions": moves}))
    release.tool("reassign-partitions", "--execute", "--additional", f"--reassignment-json-file={plan}")
    until("the end of the moves", lambda: replicas(release) == [set(one) for one in wanted])
