"""Each command that gives a verdict, with a part of the cluster out of its sight.

None may call something safe, well or done that is not, and none may report an outage that is not there.
"""

import json
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from subprocess import CompletedProcess

import pytest
from confluent_kafka import KafkaError

from support.access import Console
from support.masked_site import MaskedSite
from support.messages import Connection
from support.node import until
from support.tiered_cluster import Cluster
from support.web import tool

HEALTHY, DEGRADED, FAILING, UNKNOWN = range(4)
ALL_OF_BOB = ["--allow-principal=User:bob", "--operation=All", "--topic=*", "--group=*", "--cluster"]
# Each permission that a verdict reads by, and the state that `cluster status` may give without it.
PERMISSIONS = {
    "Describe --topic=only": UNKNOWN,
    "Describe --topic=strict": UNKNOWN,
    "DescribeConfigs --topic=strict": HEALTHY,
    "Describe --cluster": UNKNOWN,
    "DescribeConfigs --cluster": HEALTHY,
    "Alter --cluster": HEALTHY,
    "AlterConfigs --cluster": HEALTHY,
}


@contextmanager
def running(folder: Path) -> Iterator[MaskedSite]:
    """Three brokers, of which the third has a copy of a deleted topic. None is fenced for being silent."""
    settings = {"allow.everyone.if.no.acl.found": "false", "undo.window.ms": 3_600_000}
    settings |= {"broker.session.timeout.ms": 600_000, "replica.lag.time.max.ms": 600_000}
    with MaskedSite(folder / "site", 3, **settings) as site:
        site.run("acls", "--add", *ALL_OF_BOB)
        for name, replicas, min_isr in ("orders", "1:2:3", 2), ("gone", "3:1", 1):
            create(site, name, replicas, min_isr)
        site.run("topics", "--delete", "--topic", "gone")
        until("all is well", lambda: as_bob(site, "cluster status").returncode == HEALTHY)
        yield site


def create(site: MaskedSite, name: str, replicas: str, min_isr: int) -> None:
    options = ("--replica-assignment", replicas, "--config", f"min.insync.replicas={min_isr}")
    site.run("topics", "--create", "--topic", name, *options)
    site.topic(name).until_led_by(int(replicas[0]))
    site.put(name, [b"record"])


@pytest.fixture(scope="module")
def fragile(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MaskedSite]:
    """It is not safe to stop broker 2, for the sake of `strict`, nor broker 3, for that of `only`."""
    with running(tmp_path_factory.mktemp("verdicts")) as site:
        create(site, "only", "3", 1)
        create(site, "strict", "1:2", 2)
        yield site


def as_bob(site: MaskedSite, command: str) -> CompletedProcess[str]:
    if not (file := site.directory / "bob.client").exists():
        site.file_of("bob")
    return tool(*command.split(), "-b", site.user_address, f"--command-config={file}")


def all_at_once(site: MaskedSite, *commands: str) -> list[CompletedProcess[str]]:
    with ThreadPoolExecutor(len(commands)) as threads:
        return list(threads.map(lambda command: as_bob(site, command), commands))


def state_in_console(site: MaskedSite) -> str:
    return str(Console(site.console.port).log_in(user="bob", password="bob").ok("POST", "/api/health", {})["state"])


@contextmanager
def denied(site: MaskedSite, permission: str) -> Iterator[None]:
    acl = ("--deny-principal=User:bob", "--operation", *permission.split())

    def have_denials(count: int) -> bool:
        asked = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 2}
        asked_of = {"resource_name_filter": None, "principal_filter": None, "host_filter": None} | asked
        answers = (site.ask("DescribeAcls", 2, asked_of, broker) for broker in site.servers)
        return all(len(answer["resources"]) == count for answer in answers)

    site.run("acls", "--add", *acl)
    until("the brokers have the denial", lambda: have_denials(1))
    try:
        yield
    finally:
        site.run("acls", "--remove", "--force", *acl)
        until("it is gone", lambda: have_denials(0))


@pytest.mark.parametrize("permission", PERMISSIONS)
def test_a_missing_permission_makes_nothing_safe_and_is_no_outage(fragile: MaskedSite, permission: str) -> None:
    site, restarted = fragile, fragile.directory / "restarted"
    is_hidden = permission.startswith("Describe --topic")
    with denied(site, permission):
        status, removal, compared, why, *harmful = all_at_once(
            site,
            "cluster status --json",
            "rebalance --remove 3",
            "replica-verification --compare",
            "why leader orders-0",
            "drain 2",
            "drain 3",
            f"roll --nodes 2 --restart >{restarted}",
            f"roll --nodes 3 --restart >{restarted}",
            f"takeover --nodes 2 --back --check WAY={{back}} --stop >{restarted} --start true",
        )
        assert status.returncode == PERMISSIONS[permission], status.stdout
        report = json.loads(status.stdout)
        assert state_in_console(site) == report["state"]
        assert report["state"] == "well" or "permission" in status.stdout, "the missing permission is named"
        assert removal.returncode == 1 or "only" in removal.stdout, removal
        assert compared.returncode != 1 and not (is_hidden and compared.returncode == 0), compared
        assert "no leader" not in why.stdout and "no controller" not in why.stdout, why
        for result in harmful:
            assert result.returncode == 1 and "is safe" not in result.stdout, result
        assert not restarted.exists()
        if is_hidden:
            emptied = as_bob(site, "drain --replicas 3")
            assert emptied.returncode == 1 and "permission Describe" in emptied.stdout + emptied.stderr, emptied
    for broker in "23":
        site.run("drain", "--undo", broker)


@pytest.mark.parametrize("fault", [signal.SIGTERM, signal.SIGSTOP], ids=["down", "slow"])
def test_a_broker_that_does_not_answer_makes_nothing_safe_and_is_no_outage(tmp_path: Path, fault: int) -> None:
    with running(tmp_path) as site:
        restarted, broker = tmp_path / "restarted", site.servers[3]
        broker.stop() if fault == signal.SIGTERM else broker.process.send_signal(fault)
        status, compared, undone, purged, *harmful = all_at_once(
            site,
            "cluster status",
            "replica-verification --compare --topics-include orders",
            "undo gone --execute",
            "undo --purge --topic gone --execute",
            "drain 2",
            f"roll --nodes 2 --timeout 1 --restart >{restarted}",
            f"takeover --nodes 2 --back --check WAY={{back}} --timeout 1 --stop >{restarted} --start true",
        )
        assert status.returncode in (DEGRADED, UNKNOWN) and "3" in status.stdout, status
        assert state_in_console(site) in ("degraded", "unknown")
        assert compared.returncode == 2, compared
        for result in undone, purged:
            assert result.returncode == 1 and "Done" not in result.stdout, result
        assert "broker 3 does not answer" in purged.stdout + purged.stderr
        for result in harmful:
            assert result.returncode == 1 and "is safe" not in result.stdout, result
        assert not restarted.exists()


def test_a_broker_that_is_behind_the_controller_lists_no_reassignments_as_over(tmp_path: Path) -> None:
    roles = {1: "broker", 2: "broker", 3: "broker", 11: "controller"}
    settings = {"remote.log.storage.system.enable": "false"}
    cluster = Cluster(tmp_path, 3, settings | {"broker.session.timeout.ms": 60_000}, roles)
    _, behind, target, controller = cluster.servers.values()
    try:
        for server in cluster.servers.values():
            server.start()
        for broker in cluster.brokers:
            broker.until_listening(broker.port)
            cluster.until_up(broker.id)
        topic = cluster.create([1], settings={})
        # The move cannot end without its target.
        target.kill()

        with closing(Connection(behind.port)) as peer:
            behind.process.send_signal(signal.SIGSTOP)
            move = {"name": topic.name, "partitions": [{"partition_index": 0, "replicas": [3]}]}
            assert cluster.ask("AlterPartitionReassignments", 0, {"topics": [move]})["error_code"] == 0
            peer.send("ListPartitionReassignments", 0, {"topics": None})
            behind.process.send_signal(signal.SIGCONT)
            assert [it["name"] for it in peer.receive("ListPartitionReassignments", 0)["topics"]] == [topic.name]

            controller.kill()
            unproved = peer.ask("ListPartitionReassignments", 0, {"topics": None, "timeout_ms": 200})
            assert unproved["error_code"] == KafkaError.REQUEST_TIMED_OUT
        # A description and a plan need no controller.
        assert "Adding Replicas: 3" in tool("topics", "--describe", "-b", behind.address).stdout
        (file := tmp_path / "topics.json").write_text(json.dumps({"topics": [{"topic": topic.name}], "version": 1}))
        generate = ("--generate", "--topics-to-move-json-file", file, "--broker-list", "2")
        assert '"replicas":[3]' in tool("reassign-partitions", "-b", behind.address, *generate).stdout
    finally:
        cluster.end()
