"""Each recipe of docs/recovery.md, after its disaster. A new recipe needs a test here that names its heading."""

import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Producer

from drills.takeover_load import read_all
from support import recipes as support
from support.node import free_ports, until
from support.recipes import Site, recipes

RECOVER = "vltava storage recover -c server.properties"
UNCLEAN = "leader-election --election-type unclean --topic orders --partition 0"
COMPARE = "vltava replica-verification --broker-list $BROKER --topics-include orders --compare"


def write(site: Site, topic: str = "orders") -> None:
    """Writes 100 records."""
    errors: list[object] = []
    producer = Producer({"bootstrap.servers": site.address, "enable.idempotence": True, "log_level": 0})
    for number in range(100):
        producer.produce(topic, b"%d" % number, on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    assert errors == [None] * 100


def fill(site: Site) -> None:
    assignment = ":".join(map(str, site.brokers))
    site.start().ready().tool(f"topics --create --topic orders --replica-assignment {assignment}")
    write(site)


def assert_recovered(site: Site) -> None:
    """The records of `fill` are there, more can be written, and the cluster is well when the pause is lifted."""
    write(site.recovered())
    assert "deletions.paused=true" in site.tool("configs --describe --entity-type brokers --entity-default")
    assert [int(one.value()) for one in read_all(site.address, "orders", 1)[0]] == [*range(100)] * 2
    [resume] = recipes()["After a recovery"]
    site.follow(resume)
    until("all is well", lambda: "exit 0" in site.shell(0, "vltava cluster status -b $BROKER && echo exit 0", None))


def test_each_recipe_has_a_test() -> None:
    tests = "".join(
        file.read_text() for file in [*Path(__file__).parent.glob("test_recovery*.py"), Path(support.__file__)]
    )
    assert [title for title in recipes() if f'"{title}"' not in tests] == []


def test_controllers_that_were_formatted_again_are_refused_and_recovered(tmp_path: Path) -> None:
    with Site(tmp_path, "cccbb") as site:
        fill(site)
        site.kill(4)
        site.erase(0, 1, 2)
        site.start(0, 1, 2, 4).says("another history", 3, 4)
        assert "another history" in site.tool("cluster status", None)
        assert "working quorum" in site.shell(0, f"{RECOVER} --from {site.data(3)} --execute", 1)
        site.recover_controllers(3, 4)
        assert_recovered(site)


def test_the_loss_of_the_oldest_records_is_accepted_for_a_whole_topic(tmp_path: Path) -> None:
    with Site(tmp_path, "n") as site:
        site.start().ready().tool("topics --create --topic clicks --replica-assignment 0 --config segment.ms=1")
        log = site.data(0) / "clicks-0"

        def has_rolled() -> bool:
            write(site, "clicks")
            return len(list(log.glob("*.log"))) > 1

        until("a second segment begins", has_rolled)
        site.stop(0)
        first, second, *_ = sorted(log.glob("*.log"))
        for file in log.glob(f"{first.stem}.*"):
            file.unlink()

        site.start(0).ready()
        until(
            "it is reported", lambda: f"clicks-0 before offset {int(second.stem)}" in site.tool("cluster status", None)
        )
        [accept] = recipes()["The oldest records are missing"]
        site.follow(accept)
        until("the condition ends", lambda: ": well" in site.tool("cluster status", None))
        assert second.exists()


def test_two_recoveries_name_each_other_and_mix_no_records(tmp_path: Path) -> None:
    with Site(tmp_path, "nnn", dynamic=True, settings={"min.insync.replicas": 1}) as site:
        fill(site)
        site.stop(*site.nodes)
        plans = [site.shell(node, f"{RECOVER} --standalone --execute") for node in (0, 1)]
        assert all("offline" in plan and "orders-0" in plan for plan in plans), plans
        site.start(0, 1)
        everyone, epochs = site.address, set()
        for node, site.address in enumerate(everyone.split(",")[:2]):
            until("the other quorum is named", lambda: "another quorum" in site.tool("cluster status", None))
            until("it is elected", lambda: "Success" in site.tool(UNCLEAN, None) or "Valid" in site.tool(UNCLEAN, None))
            write(site)
            epochs.add((site.data(node) / "orders-0/leader-epoch-checkpoint").read_text().split()[-2])
        assert len(epochs) == 2, "the recoveries share no epoch"
        site.stop(1)
        site.shell(1, f"{RECOVER} --rejoin --execute")
        site.address = everyone
        site.start(1, 2)
        until("the records of the second are named", lambda: "set aside" in site.tool("cluster status", None))
        until("the replicas are equal", lambda: "exit 0" in site.shell(0, f"{COMPARE} && echo exit 0", None))


def test_the_last_voter_keeps_its_copy_over_a_restart(tmp_path: Path) -> None:
    with Site(tmp_path, "nnn") as site:
        fill(site)
        site.kill(2)
        site.erase(0, 1)
        site.start(0, 1).ready().start(2).says("another history", 2)
        until("the others say so", lambda: "node 2 has another history" in site.tool("cluster status", None))
        site.kill(0, 1, 2)
        site.start(2).says("another history", 2)
        assert "the node runs" in site.shell(2, f"{RECOVER} --execute", 1)
        assert "may be the last copy" in site.shell(2, f"{RECOVER} --rejoin --execute", 1)
        site.kill(2)
        site.recover_controllers(2)
        assert_recovered(site)


def test_a_broker_that_has_seen_more_than_the_controller_says_so(tmp_path: Path) -> None:
    with Site(tmp_path, "cb") as site:
        fill(site)
        site.kill(0)
        shutil.copytree(site.data(0), tmp_path / "backup")
        site.start(0).ready().tool("topics --create --topic later")
        write(site, "later")
        site.erase(0)
        shutil.copytree(tmp_path / "backup", site.data(0))
        site.start(0).says("another history", 1)
        site.erase(0)
        assert "Nothing was changed" in site.shell(0, f"{RECOVER} --from ../backup")
        assert not site.data(0).exists()
        site.shell(0, f"{RECOVER} --from ../backup --execute")
        site.start(0).says("lack later changes", 1)
        site.kill(1)
        [rejoin] = recipes()["Two histories"]
        assert "replaced-1" in site.follow(rejoin, [1])
        until("the later topic is a stray", lambda: list(site.data(1).glob("later-0.*-stray")))
        assert len(read_all(site.address, "orders", 1)[0]) == 100


def test_a_broker_that_registered_after_the_recovered_copy_registers_again(tmp_path: Path) -> None:
    with Site(tmp_path, "cb") as site:
        fill(site)
        site.kill(0, 1)
        shutil.copytree(site.data(0), tmp_path / "backup")
        site.start().ready().erase(0)
        site.shell(0, f"{RECOVER} --from ../backup --execute")
        assert_recovered(site.start(0))


def test_a_copy_keeps_away_from_its_original_until_it_is_recovered(tmp_path: Path) -> None:
    with Site(tmp_path / "original", "nncb", True) as original, Site(tmp_path / "copy", "nncb", True) as copy:
        fill(original)
        original.kill(*original.nodes)
        shutil.copytree(original.home, copy.home)
        # Another name for the same address is no move.
        original.host = "127.1"
        original.start().ready()
        copy.start().says(f"127.0.0.1:{original.ports[0][1]}", *copy.nodes)
        assert "working quorum" in copy.shell(0, f"{RECOVER} --standalone --at-next-start --execute", 1)
        voters = original.shell(0, "vltava metadata-quorum --bootstrap-server $BROKER describe --status")
        assert all(f":{original.ports[node][1]}" in voters for node in original.controllers)
        original.kill(*original.nodes)
        inspect, recover = recipes()["The controllers have new addresses"]
        copy.follow(recover, [copy.newest(inspect, copy.controllers)])
        assert_recovered(copy)


def test_one_pod_of_three_has_its_volume(tmp_path: Path) -> None:
    with Site(tmp_path, "nnn", True) as site:
        fill(site)
        site.erase(0, 1)
        site.says("no active controller", 2)
        site.start(0, 1).says("docs/recovery.md", 0, 1)
        site.recover_pod("Most volumes are lost, or all are in another namespace", 2)
        assert_recovered(site)


def test_old_voters_that_have_more_than_a_recovery_form_no_second_quorum(tmp_path: Path) -> None:
    with Site(tmp_path, "ncc", True, {"controller.quorum.fetch.timeout.ms": 1000}) as site:
        fill(site)
        site.kill(0)
        controller = f"--bootstrap-controller 127.0.0.1:{site.ports[1][1]}"
        site.shell(1, f"vltava configs {controller} --alter --topic orders --add-config retention.ms=-1")
        site.kill(1, 2)
        site.shell(0, f"{RECOVER} --standalone --execute")
        site.start(0).ready().start(1, 2).says("lack later changes", 1, 2)
        attempts = site.log(1).count("standing for election")
        until("it has tried again", lambda: site.log(1).count("standing for election") > attempts + 1)
        assert all("lack later changes" in site.unready(node) for node in (1, 2))
        site.follow(recipes()["Two histories"][0], [1, 2])
        assert_recovered(site)


def test_a_voter_that_has_given_up_its_log_elects_nobody(tmp_path: Path) -> None:
    with Site(tmp_path, "ccc", settings={"controller.quorum.fetch.timeout.ms": 1000}) as site:
        site.start().ready().stop(2)
        until("it rejoins", lambda: "replaced-1" in site.shell(2, f"{RECOVER} --rejoin --execute", None))
        site.kill(0, 1)
        site.start(1, 2).says("has given up its metadata", 2)
        attempts = site.log(1).count("standing for election")
        until("it has tried again", lambda: site.log(1).count("standing for election") > attempts + 1)
        assert "has given up its metadata" in site.unready(2)
        site.start(0).ready()


def test_a_new_leader_waits_for_a_late_voter_before_it_refuses_to_raise_kraft_version(tmp_path: Path) -> None:
    settings = {"controller.quorum.fetch.timeout.ms": 30_000}
    with Site(tmp_path, "ccc", settings=settings) as site, ThreadPoolExecutor() as pool:
        site.start().ready()
        controllers = ",".join(f"127.0.0.1:{ports[1]}" for ports in site.ports)

        def leaders() -> list[int]:
            return [node for node in site.running if "this node is the active controller" in site.log(node)]

        [late] = leaders()
        site.stop(late)
        until("another leads", leaders)
        command = f"vltava features --bootstrap-controller {controllers} upgrade --feature kraft.version=1"
        raised = pool.submit(site.shell, late, command)
        until("it waits", lambda: raised.done() or any("waiting for all voters" in site.log(one) for one in leaders()))
        site.start(late)
        assert "kraft.version was upgraded to 1" in raised.result()


def test_an_old_voter_finds_a_recovered_one_at_its_new_address(tmp_path: Path) -> None:
    with Site(tmp_path, "ccc", True) as site:
        site.start().ready()
        leader = int(re.findall(r"has changed leader=(\d)", site.log(0))[-1])
        site.kill(*site.nodes)
        site.ports[leader][1] = free_ports(1)[0]
        site.configure(leader)
        site.shell(leader, f"{RECOVER} --standalone --execute")
        site.start(leader, (leader + 1) % 3).ready()


def test_pods_of_controllers_have_begun_an_empty_cluster(tmp_path: Path) -> None:
    with Site(tmp_path, "cccbb", True) as site:
        fill(site)
        site.erase(0, 1, 2, 4)
        site.start(0, 1, 2).ready(0, 1, 2).says("do not belong to this node's cluster", 3)
        site.start(4).says("another node has earlier metadata", 4)
        site.recover_pod("All controllers' volumes are lost", 3)
        assert_recovered(site)
