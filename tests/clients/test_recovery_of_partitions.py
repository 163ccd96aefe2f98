"""While one disk has a record, it is served or set aside; with the recipes of docs/recover/partitions.md."""

import json
import os
import re
import shutil
from pathlib import Path

import pytest
from confluent_kafka import Producer

from drills.diskless import is_shared
from drills.mirror_cluster import batches_of
from drills.takeover_load import read_all
from support.node import stored_records, until
from support.recipes import Site, recipes
from support.stores import new_store
from support.tiered_cluster import replicated
from test_equal_replicas import with_checksum
from test_recovery import write

FIRST = f"orders-0/{0:020}.log"


def create(site: Site, replicas: str, more: str = "") -> None:
    site.tool(f"topics --create --topic orders --replica-assignment {replicas} {more}")
    write(site)


def count(site: Site) -> int:
    return len(read_all(site.address, "orders", 1)[0])


def shows(site: Site, pattern: str, command: str = "topics --describe --topic orders") -> None:
    until(f"{command} shows {pattern}", lambda: re.search(pattern, site.tool(command, None)))


def delete_records(site: Site, end: int) -> None:
    partition = {"topic": "orders", "partition": 0, "offset": end}
    (site.folder(0) / "end.json").write_text(json.dumps({"partitions": [partition]}))
    assert f"low_watermark: {end}" in site.tool("delete-records --offset-json-file end.json")


def test_the_longest_log_leads_after_a_power_failure(tmp_path: Path) -> None:
    with Site(tmp_path, "cbbb") as site:
        create(site.start().ready(), "1:2:3")
        synced = (site.data(1) / FIRST).stat().st_size
        write(site)
        site.kill(2, 3)
        shows(site, r"Isr: 1\s")
        site.kill(1)
        os.truncate(site.data(1) / FIRST, synced)
        site.erase(2)
        assert count(site.start(1, 2, 3).ready()) == 200
        shows(site, ": well", "cluster status")


def commit_in_place_of_a_later_record(site: Site) -> None:
    """Brokers 1 and 2 each lead alone, and write offset 100. Then 1 and 3 commit the older record, while 2 is down."""
    create(site.start().ready(), "1:2:3", "--config min.insync.replicas=2")
    for broker in 3, 2, 1:
        site.stop(broker)
    errors: list[object] = []
    for broker, value in (1, b"committed"), (2, b"overruled"):
        shows(site.start(broker), f"Leader: {broker}")
        producer = Producer({"bootstrap.servers": site.address, "acks": 1, "log_level": 0})
        producer.produce("orders", value, on_delivery=lambda error, _: errors.append(error))
        producer.flush(60)
        site.stop(broker)
    assert errors == [None, None]
    shows(site.start(1, 3), "orders:0:101", "get-offsets --topic orders")


@pytest.mark.parametrize("loses_leaders_disk", [False, True])
def test_a_committed_record_wins_over_a_later_one_that_never_was(tmp_path: Path, loses_leaders_disk: bool) -> None:
    with Site(tmp_path, "cbbb") as site:
        commit_in_place_of_a_later_record(site)
        site.kill(0, 1, 3)
        if loses_leaders_disk:
            site.erase(1)
        shows(site.start().ready(), r"Isr: \d,\d,\d")
        shows(site, "orders:0:101", "get-offsets --topic orders")
        assert read_all(site.address, "orders", 1)[0][100].value() == b"committed"


def test_a_forced_election_takes_the_best_copy_and_the_rest_is_set_aside(tmp_path: Path) -> None:
    # No checkpoint tells the returning broker that its records were committed.
    with Site(tmp_path, "cbbb", settings={"replica.high.watermark.checkpoint.interval.ms": 3600000}) as site:
        create(site.start().ready(), "1:2:3", "--config min.insync.replicas=1")
        for broker in 2, 3:
            site.stop(broker)
            write(site)
        site.kill(1)
        site.start(2, 3)
        why, elect = recipes()["A partition has no leader"]
        price = "takes broker 3, and gives up the records from offset 200 on"
        shows(site, f"(?s)2 serves .ends at offset 100.*{price}", "why leader orders-0")
        assert "start broker 1" in site.follow(why)
        site.follow(elect)
        assert count(site.start(1).ready()) == 200
        site.stop(1)
        shows(site.start(1).ready(), "(?s): degraded.*may have been acknowledged are set aside", "cluster status")
        read, remove = recipes()["Records are set aside"]
        assert re.findall(r"\| offset: (\d+)", site.follow(read, [1])) == [str(at) for at in range(200, 300)]
        site.follow(remove, [1])
        shows(site, ": well", "cluster status")


def test_shared_objects_stay_while_their_references_are_set_aside(tmp_path: Path) -> None:
    def shared() -> set[str]:
        return set(filter(is_shared, list(store.objects)))

    quick = replicated(2) | {"diskless.linger.ms": 5, "diskless.sweep.interval.ms": 200}
    quick |= {"remote.log.storage.system.enable": True, "rlmm.config.remote.log.metadata.topic.num.partitions": 1}
    quick |= {"log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0, "log.segment.delete.delay.ms": 0}
    with new_store() as store, Site(tmp_path, "cbb", settings=store.properties() | quick) as site:
        create(
            site.start().ready(), "1:2", "--config diskless.enable=true --config unclean.leader.election.enable=true"
        )
        site.stop(2)
        write(site)
        written = shared()
        site.stop(1)
        shows(site.start(2), "Leader: 2")
        shows(site.start(1).ready(), "may have been acknowledged are set aside", "cluster status")
        site.tool("configs --alter --topic orders --add-config retention.ms=1")
        until("the logs are empty", lambda: not any((site.data(one) / FIRST).exists() for one in site.brokers))
        asked = len(store.requests)
        until("some rounds have passed", lambda: store.reports_since(asked) > 10)
        assert max(written) in shared()
        site.follow(recipes()["Records are set aside"][1], [1])
        until("the objects are deleted", lambda: not shared())


def test_records_behind_damage_are_set_aside_until_the_log_has_them_again(tmp_path: Path) -> None:
    with Site(tmp_path, "cbb") as site:
        create(site.start().ready(), "1:2")
        write(site)
        site.kill(2)
        with open(site.data(2) / FIRST, "r+b") as segment:
            segment.seek(62)
            segment.write(b"damage")
        site.start(2).ready()
        assert "orders-0/aside." in site.log(2)
        shows(site, ": well", "cluster status")
        assert not list(site.data(2).glob("orders-0/aside.*"))


def test_strays_are_shown_and_taken_back(tmp_path: Path) -> None:
    def start_with_the_controllers_metadata() -> None:
        for broker in site.brokers:
            shutil.rmtree(site.data(broker) / "__cluster_metadata-0")
        site.start().ready()

    with Site(tmp_path, "cbb") as site:
        create(site.start().ready(), "1:2")
        site.kill(*site.nodes)
        right = site.data(0).rename(tmp_path / "right")
        start_with_the_controllers_metadata()
        # A producer makes the topic again, under another id.
        create(site, "1:2")
        write(site)
        site.kill(*site.nodes)
        shutil.rmtree(site.data(0))
        right.rename(site.data(0))
        start_with_the_controllers_metadata()
        assert count(site) == 100
        shows(site, r"stray logs are set aside, \d+ bytes in 1 folders", "cluster status")
        site.follow(recipes()["Strays"][0], site.brokers)
        until("the strays are gone", lambda: "stray logs" not in site.tool("cluster status", None))


def test_a_lost_single_replica_names_its_remedy(tmp_path: Path) -> None:
    with Site(tmp_path, "cb") as site:
        create(site.start().ready(), "1")
        site.erase(1)
        site.start(1).says("docs/recovery.md says how to give the records up", 1)
        for block in recipes()["All copies of a partition are lost"]:
            site.follow(block, [1])
            site.ready()
        write(site)
        assert count(site) == 100


def test_a_broker_without_its_key_hands_over_and_keeps_its_log(tmp_path: Path) -> None:
    keys = {broker: tmp_path / f"keys-{broker}" for broker in (1, 2, 3)}
    other, own = f"other={'11' * 32}\n", f"orders={'22' * 32}\n"
    with Site(tmp_path, "cbbb") as site:
        site.start(0)
        for broker, file in keys.items():
            file.write_text(other + own)
            site.settings["encryption.keys.location"] = file
            site.start(broker)
        create(site.ready(), "1:2:3", "--config encryption.key=orders")
        keys[1].write_text(other)
        assert count(site) == 100
        shows(site, r"Leader: 2.*Isr: 2,3\s")
        site.says("not in sync", 1)
        write(site)
        for file in keys.values():
            file.write_text(other)
        shows(site, r"Isr: \d\s")
        assert "the master key orders is missing" in site.ready().tool("cluster status", 2)
        delete_records(site, 10)
        # Broker 3 has missed the deletion, and takes over as soon as it is in sync.
        keys[3].write_text(other + own)
        shows(site, "Leader: 3")
        assert count(site) == 190
        for file in keys.values():
            file.write_text(other + own)
        shows(site, ": well", "cluster status")
        assert count(site) == 190
        assert not any("damaged" in site.log(broker) for broker in keys)


def test_a_replica_that_differs_is_copied_anew_and_both_copies_are_kept(tmp_path: Path) -> None:
    with Site(tmp_path, "cbbb") as site:
        create(site.start().ready(), "1:2:3")
        site.stop(1)
        batches = batches_of((site.data(1) / FIRST).read_bytes())
        (site.data(1) / FIRST).write_bytes(b"".join(with_checksum(one.data[:-3] + b"??\0") for one in batches))
        shows(site.start(1).ready(), r"Isr: \d,\d,\d")
        site.tool("leader-election --election-type preferred --all-topic-partitions")
        read, lead, replace, compare = recipes()["Replicas differ"]
        assert "between broker 1 and brokers 2, 3" in site.shell(0, compare, 1)
        shows(site, "(?s): degraded.*orders-0", "cluster status")
        assert "??" in site.follow(read, [1]) and "??" not in site.follow(read, [2])
        site.follow(lead)
        shows(site, "Leader: 2")
        (site.folder(1) / "tmp").mkdir()
        site.follow(replace, [1])
        shows(site.ready(), r"Isr: \d,\d,\d")
        assert "1 equal, 0 different" in site.follow(compare)
        shows(site, ": well", "cluster status")
        assert count(site) == 100 and b"??" in stored_records(site.folder(1) / "tmp")
