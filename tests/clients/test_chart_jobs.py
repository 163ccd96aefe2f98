"""The chart's Jobs after earlier revisions and interrupted Jobs, with stand-ins for Kubernetes and Helm."""

import copy
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from support.chart import Values, render
from support.chart_release import Release
from support.chart_sequences import (
    CRASHING,
    REFUSED,
    Interruption,
    assert_same,
    changed,
    fill,
    first_values,
    pools,
    state,
)
from support.node import until

pytestmark = pytest.mark.skipif(not shutil.which("helm") or os.geteuid() != 0, reason="this needs Helm and root")


@pytest.fixture
def release(tmp_path: Path) -> Iterator[Release]:
    with Release(tmp_path) as release:
        yield release


def test_a_refusal_changes_nothing(release: Release) -> None:
    logins = {"auth": {"enabled": True, "plaintextPasswords": True}, "users": {"ann": {}}}
    first = first_values(1) | pools(1, 1) | logins
    release.reach(first)
    objects = release.namespace.objects

    # A user who is created again does not get the password of the deleted one.
    password = objects["secrets", "t-user-ann"]["data"]["password"]
    release.reach(first | {"users": {}})
    release.reach(first)
    assert objects["secrets", "t-user-ann"]["data"]["password"] != password

    def refuses(changes: Values, words: str) -> None:
        before = copy.deepcopy(objects)
        failure = release.deploy(changed(first, {"storage/size": "2Gi"} | changes))
        assert "t-prepare" in failure and words in failure, failure
        assert objects == before

    refuses({"pools/broker/config": REFUSED}, "t-broker would not start")
    tokens = {
        "sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER",
        "sasl.oauthbearer.jwks.endpoint.url": "file:///keys.json",
    }
    refuses({"pools/broker/config": tokens}, "sasl.oauthbearer.expected.issuer")
    refuses({"storage/className": "fast"}, "className")
    refuses({"topics/orders/config": {"remote.storage.enable": True}}, "topic orders")
    refuses({"users/bob": {"passwordSecret": {"name": "missing"}}}, "no Secret missing")
    refuses(pools(1), "cannot be removed")
    refuses({"auth": None, "users": None}, "--namespace ns delete statefulset --cascade=foreground t-broker t-node")
    objects["secrets", "t-nodes"]["data"]["password"] = "b3RoZXI="
    refuses({}, "could not reach")
    for secret in "t-user-ann", "t-nodes":
        with release.namespace.lock:
            del objects["secrets", secret]
        refuses({}, f"{secret} is gone")
    with release.namespace.lock:
        for kind, name in [key for key in objects if key[0] in ("statefulsets", "pods")]:
            del objects[kind, name]
    refuses(pools(1), "data-t-broker-0")
    refuses({"pools/node/firstId": 5}, "belongs to node 0")


def test_a_rollback_takes_back_settings_replicas_and_the_objects_of_a_failed_revision(release: Release) -> None:
    first = changed(first_values(1), {"scaling": None})
    release.reach(first)
    fill(release)
    fresh, claim = state(release, first), release.objects("persistentvolumeclaims")["data-t-node-0"]
    del claim["metadata"]["labels"]
    orders = {"partitions": 6, "config": {"retention.ms": 600000}}
    second = changed(first, pools(1, 1) | {"topics/orders": orders, "storage/size": "2Gi"})
    # Helm gives up, although the Job gets to its end.
    assert release.deploy(second, Interruption("finish", 300))
    assert state(release, second)["__consumer_offsets"][0] == (1, {2})
    assert claim["spec"]["resources"]["requests"]["storage"] == "2Gi"
    far = copy.deepcopy(release.objects("services")["t-broker-0"])
    far["metadata"]["name"] = far["metadata"]["labels"]["vltava/object"] = "t-far-0"
    release.namespace.apply("services", far)
    assert "upgrade again: kubectl --namespace ns delete services/t-far-0\n" in release.deploy(first)
    release.namespace.delete("services", "t-far-0")
    release.reach(first)
    assert_same(state(release, first), fresh)


def test_a_shrink_that_is_interrupted_can_be_given_up_or_repeated(release: Release) -> None:
    first = changed(first_values(4), {"scaling": None})
    release.reach(first)
    for _ in range(3):
        fill(release)
    own = "leader.replication.throttled.rate=123456789"
    release.tool("configs", "--alter", "--broker=0", f"--add-config={own}")
    until("the throttle is set", lambda: own in release.tool("configs", "--describe", "--broker=0"))
    fresh = state(release, first)

    def begin_shrink() -> None:
        release.start_job("prepare", render(first | pools(3) | {"scaling": {"throttle": 1000}}))
        until("the Job moves partitions", lambda: "to copy" in release.job_log(), 180)
        until("a move has begun", lambda: "orders" in release.tool("reassign-partitions", "--list"))

    begin_shrink()
    directory = (
        (release.namespace.home / "t-node-3/logs/meta.properties").read_text().split("directory.id=")[1].split()[0]
    )
    release.tool("metadata-quorum", "remove-controller", "--controller-id=3", f"--controller-directory-id={directory}")
    release.reach(first)
    assert_same(state(release, first), fresh)
    begin_shrink()
    release.reach(first | pools(3))
    smaller = state(release, first)
    assert [line for line in smaller["settings"] if "throttled" in line] == [own]
    assert (smaller["orders"], smaller["records"], smaller["voters"]) == (fresh["orders"], fresh["records"], [0, 1, 2])


def test_a_shrink_waits_for_a_broker_that_stops_between_its_check_and_its_plan(release: Release) -> None:
    first, namespace = changed(first_values(1), pools(1, 2) | {"scaling": None, "topics": None}), release.namespace
    release.reach(first)
    leaving = re.findall(r"node.id=(\d+)", (namespace.home / "t-broker-1.properties").read_text())[-1]
    release.tool("topics", "--create", "--topic=pair", f"--replica-assignment=0:{leaving}")
    answer, staying = namespace.answer, namespace.processes["t-broker-0"]

    def stop_at_the_cordon(verb: str, url: str, body: Any) -> tuple[int, Any]:
        if re.search(rf"cordoned\W+{leaving}", str(body).replace("\\n", "")):
            staying.terminate()
            staying.wait()
        return answer(verb, url, body)

    with mock.patch.object(namespace, "answer", stop_at_the_cordon):
        job = release.start_job("prepare", render(first | pools(1, 1)))
        until("the Job finds no place for the replica", lambda: "cannot be removed" in release.job_log(), 180)
    with namespace.lock:
        namespace.delete("pods", "t-broker-0")
    assert job.wait(180) == 0 and "moving 1 partition" in release.job_log(), release.job_log()


def test_an_installation_that_has_never_run_can_be_repaired_and_made_smaller(release: Release) -> None:
    release.namespace.homeless = {"t-node-2"}
    assert not release.deploy({"config": CRASHING})
    until("the nodes have crashed", lambda: all(one.poll() for one in release.namespace.processes.values()))
    assert release.deploy({}, Interruption("finish", 0))
    logs = [release.namespace.home / f"t-node-{index}.log" for index in (0, 1)]
    until("the nodes wait", lambda: all("does not answer" in log.read_text() for log in logs))
    release.reach(pools(1) | {"config": {"min.insync.replicas": 2}})
    release.reach(pools(1))
    assert "min.insync.replicas=1 " in release.tool(
        "configs", "--describe", "--entity-type=brokers", "--entity-default"
    )
