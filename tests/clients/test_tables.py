"""Iceberg tables through faults, beside other engines, and with permissions, masks, mirrors and undo."""

import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
import pytest
from botocore.auth import SigV4Auth
from botocore.credentials import Credentials
from pyiceberg.exceptions import ForbiddenError, NoSuchTableError, UnauthorizedError
from pyiceberg.table import StaticTable
from pyiceberg.types import UUIDType

from support import table_faults
from support.lake import Proxy, Readers, company_catalog, status, until_problem
from support.masked_site import PERSON, SECRET, MaskedSite, person
from support.node import until
from support.s3_server import S3Server
from support.tiered_cluster import BROKER, LATEST
from support.topic_kinds import Refused
from support.web import tool


class Lake(MaskedSite):
    def __init__(self, directory: Path, **more: object) -> None:
        own = {"iceberg.location": directory / "lake", "iceberg.commit.interval.ms": 100, "undo.window.ms": 600_000}
        super().__init__(directory, 1, **own | more)

    def readers(self, user: str = "admin") -> Readers:
        return Readers(f"{self.web.url}/iceberg", user=user)

    def begin(self, topic: str, *values: bytes, mode: str = "bytes") -> None:
        self.run("topics", "--create", "--topic", topic, "--config", f"iceberg.mode={mode}")
        self.put(topic, values)

    def set(self, topic: str, setting: str, user: str = "admin") -> None:
        self.run_as(user, "configs", "--alter", "--topic", topic, "--add-config", setting)

    def adopt(self) -> None:
        """Lets a cluster on a copy of the disks take the tables over."""
        # A killed broker may have left an unfinished file beside the claim.
        [claim] = (file for file in (self.directory / "lake").glob("owner-*") if not file.suffix)
        assert self.alter(BROKER, "", {"object.store.adopted.claims": claim.read_text().split()[0]}) == 0

    def turn_off(self, topic: str) -> None:
        self.set(topic, "iceberg.mode=off")
        until("the writer has ended", lambda: not status(self.address, topic)["writer"])

    def until_has_values(self, table: str, *values: bytes) -> None:
        assert [row["value"] for row in self.readers().until_rows(table, len(values))] == list(values)


def writer_of(site: Lake, topic: str) -> dict[str, Any]:
    return status(site.address, topic)["writer"] or {}


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Lake]:
    with Lake(tmp_path / "site") as running:
        yield running


@pytest.fixture(scope="module")
def catalog(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with company_catalog(tmp_path_factory.mktemp("catalog")) as uri:
        yield uri


@pytest.mark.parametrize("is_external", [False, True])
def test_each_committed_record_arrives_once_through_faults(tmp_path: Path, catalog: str, is_external: bool) -> None:
    with S3Server() as store:
        table_faults.run(tmp_path, store.environment(), catalog if is_external else "", rounds=2)


def test_a_table_outlives_its_topic_goes_on_after_an_undo_and_takes_no_namesake(site: Lake) -> None:
    site.begin("orders", b"a")
    site.until_has_values("orders", b"a")
    site.run("topics", "--delete", "--topic", "orders")
    assert status(site.address, "orders")["mode"] == "deleted"
    site.begin("orders", b"namesake")
    site.until_has_values("orders_2", b"namesake")
    until_problem(site.address, "kafka.orders belongs to a deleted topic, and the new rows go to kafka.orders_2")
    site.run("tables", "--alter", "kafka.orders_2", "--set", "vltava.succeeds=kafka.orders", "--execute")
    until("the report ends", lambda: not status(site.address, "orders_2")["problems"])
    site.run("undo", "orders", "--execute")
    site.put("orders", [b"b"])
    site.until_has_values("orders", b"a", b"b")
    site.until_has_values("orders_2", b"namesake")
    with pytest.raises(Refused, match="is being written"):
        site.run("tables", "--drop", "kafka.orders", "--execute")
    site.run("topics", "--delete", "--topic", "orders")
    purge = ("undo", "--purge", "--topic", "orders", "--execute")
    with pytest.raises(Refused, match=r"is not erased: kafka\.orders in .*, kafka\.orders_2 in"):
        site.run(*purge)
    for name in ("kafka.orders", "kafka.orders_2"):
        assert "Nothing has changed" in site.run("tables", "--drop", name)
        site.run("tables", "--drop", name, "--execute")
    assert site.readers().catalog.list_tables("kafka") == []
    with pytest.raises(Refused, match="is not erased: file://"):
        site.run(*purge)
    shutil.rmtree(site.directory / "lake/kafka")
    assert "Done" in site.run(*purge)


def test_a_masked_field_reaches_a_table_only_with_the_permission(site: Lake) -> None:
    site.grant()
    schema_id = site.masked("customers")
    site.put("customers", [person(schema_id, 0), person(schema_id, 1)[:-1]])
    site.set("customers", "iceberg.mode=schema", "bob")
    rows = site.readers("bob").until_rows("customers", 2)
    assert rows[0]["name"] == "person 0" and SECRET[:-1] not in str(rows)
    with pytest.raises(Refused, match="Read on /tags/PII/customers"):
        site.set("customers", "iceberg.unmasked.tags=PII", "bob")
    with pytest.raises(Refused, match="in masked.tags already"):
        site.set("customers", "iceberg.unmasked.tags=LATER", "bob")
    with pytest.raises(Refused, match="on a topic that exists"):
        site.masked("early", settings={"iceberg.unmasked.tags": "PII"})
    site.set("customers", "iceberg.unmasked.tags=PII", "ann")
    site.put("customers", [person(schema_id, 2)])
    assert site.readers().until_rows("customers", 3)[2]["ssn"] == SECRET
    posing = ["--partition=0", "--offset=2", "--max-messages=1", "--command-property=client.id=vltava-tables"]
    with pytest.raises(Refused, match="(?i)authoriz"):
        site.run_as("bob", "console-consumer", "--topic", "customers", *posing)
    site.run("configs", "--alter", "--topic", "customers", "--delete-config", "iceberg.unmasked.tags")
    until("the table is filled again", lambda: writer_of(site, "customers").get("masked") == ["PII"])
    assert SECRET[:-1] not in str(site.readers().until_rows("customers", 3))
    files = list((site.directory / "lake").rglob("*.parquet"))
    assert files and all(SECRET[:-1] not in str(pq.read_table(file).to_pylist()) for file in files)

    fields = [field | {"confluent:tags": ["PII"]} for field in PERSON["fields"]]
    site.add_schema("customers-value", PERSON | {"fields": fields})
    until("the first files are gone", lambda: not any(file.exists() for file in files))
    assert [row["name"] for row in site.readers().until_rows("customers", 3)] == ["", None, ""]

    # Now only the table has the first record.
    site.set("customers", "iceberg.unmasked.tags=PII", "ann")
    site.put("customers", [person(schema_id, 3)])
    site.readers().until_rows("customers", 4)
    site.topic("customers").delete_records(1)
    site.run("configs", "--alter", "--topic", "customers", "--delete-config", "iceberg.unmasked.tags")
    until_problem(site.address, "has earlier rows in which the tag PII is not masked")
    with pytest.raises(ForbiddenError, match="the tag PII is not masked"):
        site.readers("bob").table("customers")
    site.put("customers", [person(schema_id + 20, 3)])
    until_problem(site.address, "for a schema: the topic is masked")
    assert writer_of(site, "customers")["rows"] == 4


def test_the_catalog_has_the_logins_and_the_acls_of_the_cluster(site: Lake) -> None:
    site.grant()
    site.run("acls", "--add", "--deny-principal=User:bob", "--operation=Read", "--topic=wages")
    site.begin("wages", b"a", mode="off")
    with pytest.raises(Refused, match="needs Read on wages"):
        site.set("wages", "iceberg.mode=bytes", "bob")
    site.set("wages", "iceberg.mode=bytes", "ann")
    site.until_has_values("wages", b"a")
    assert site.readers("ann").sql("SELECT value FROM lake.kafka.wages") == [{"value": b"a"}]
    assert [site.readers(user).catalog.list_tables("kafka") for user in ("ann", "bob")] == [[("kafka", "wages")], []]
    with pytest.raises(NoSuchTableError):
        site.readers("bob").table("wages")
    with pytest.raises(UnauthorizedError):
        Readers(f"{site.web.url}/iceberg")
    with pytest.raises((ForbiddenError, NotImplementedError)):
        site.readers().catalog.drop_table("kafka.wages")
    assert site.web_as("admin").call("POST", "/iceberg/v1/namespaces/kafka/tables/wages", {}).status == 403
    site.turn_off("wages")
    with pytest.raises(Refused):
        site.run_as("ann", "tables", "--drop", "kafka.wages", "--execute")
    site.begin("prying", person(site.add_schema("wages-value", PERSON), 0), mode="schema")
    assert list(site.readers().until_rows("prying", 1)[0]) == ["_kafka", "_timestamp", "_written"]


def test_deletions_that_overtake_the_writer_and_a_later_key_are_reported(site: Lake) -> None:
    site.begin("late", b"a")
    site.until_has_values("late", b"a")
    site.turn_off("late")
    site.put("late", [b"b", b"c", b"d"])
    site.topic("late").delete_records(3)
    site.set("late", "iceberg.mode=bytes")
    site.until_has_values("late", b"a", b"d")
    until_problem(site.address, "lacks 2 offsets that were deleted")
    assert tool("tables", "-b", site.address).returncode == 1
    with pytest.raises(Refused, match="it is encrypted"):
        site.set("late", "encryption.key=plain")
    assert site.alter(BROKER, "", {"log.encryption.key": "plain"}) == 0
    until_problem(site.address, "the topic is encrypted")
    site.put("late", [b"secret"])
    site.turn_off("late")
    assert site.alter(BROKER, "", {"log.encryption.key": None}) == 0
    site.set("late", "iceberg.mode=bytes")
    until_problem(site.address, "the topic is encrypted")
    site.until_has_values("late", b"a", b"d")


def test_a_cluster_from_old_disks_stops_until_the_table_is_registered_and_finds_its_loss(site: Lake) -> None:
    data, copy = site.servers[1].data, site.directory / "copy"
    site.begin("old", b"a")
    site.until_has_values("old", b"a")
    site.put("old", [b"b"])
    site.until_has_values("old", b"a", b"b")
    site.servers[1].kill()
    shutil.copytree(data, copy)
    site.start().put("old", [b"lost", b"lost too"])
    site.until_has_values("old", b"a", b"b", b"lost", b"lost too")
    entry = status(site.address, "old")["entry"]
    hint = Path(entry["folder"].removeprefix("file://"), "metadata/version-hint.text")
    until("the hint is written", lambda: hint.read_text() in entry["metadata"])
    assert len(StaticTable.from_metadata(entry["folder"]).scan().to_arrow()) == 4
    site.servers[1].kill()
    shutil.rmtree(data)
    copy.rename(data)
    # The same leader epoch as before, and as many records.
    site.start().topic("old").produce(2, 4)
    until_problem(site.address, "--add-config object.store.adopted.claims=")
    site.adopt()
    until_problem(site.address, f"The newest metadata file is {entry['metadata']}")
    register = ("tables", "--register", entry["metadata"], "--execute")
    with pytest.raises(Refused):
        site.run(*(part.replace(".metadata.json", "0.metadata.json") for part in register))
    site.run(*register)
    until_problem(site.address, "offsets that the topic has lost")
    with pytest.raises(Refused, match="has a later metadata file"):
        site.run(*register)
    rows = site.readers().until_rows("old", 6)
    assert {row["value"] for row in rows} == {b"lost", b"lost too", *site.topic("old").read()}


def test_a_copy_of_the_disks_leaves_a_table_in_another_catalog_alone(tmp_path: Path, catalog: str) -> None:
    readers = Readers(catalog)
    with Lake(tmp_path / "site", **{"iceberg.catalog.uri": catalog}) as site:
        data, copy = site.servers[1].data, tmp_path / "copy"
        site.begin("copied", b"a")
        readers.until_rows("copied", 1)
        site.stop()
        shutil.copytree(data, copy)
        site.start().put("copied", [b"original"])
        readers.until_rows("copied", 2)
        site.stop()
        shutil.rmtree(data)
        copy.rename(data)
        site.start().topic("copied").produce(1, 3)
        site.adopt()
        until_problem(site.address, "a commit that this cluster does not know")
        assert [row["value"] for row in readers.rows("copied")] == [b"a", b"original"]
        assert "whether the writer goes on" in site.run("tables", "--register", "kafka.copied", "--execute")
        assert {row["value"] for row in readers.until_rows("copied", 4)} == {b"original", *site.topic("copied").read()}


def test_a_new_leader_without_new_records_commits_nothing(site: Lake) -> None:
    site.begin("quiet", b"a")
    site.until_has_values("quiet", b"a")
    entry = status(site.address, "quiet")["entry"]
    site.stop()
    site.start()
    until("it is checked", lambda: (status(site.address, "quiet").get("writer") or {}).get("lag") == 0)
    checked_ms = status(site.address, "quiet")["writer"]["currentAt"]
    until("a turn has ended", lambda: status(site.address, "quiet")["writer"]["currentAt"] > checked_ms)
    assert status(site.address, "quiet")["entry"] == entry
    site.put("quiet", [b"b"])
    site.until_has_values("quiet", b"a", b"b")


def test_mirrored_records_wait_for_their_schema(site: Lake, tmp_path: Path) -> None:
    with Lake(tmp_path / "origin") as origin:
        origin.begin("far", person(origin.add_schema("far-value", PERSON), 0))
        site.link("origin", origin)
        site.mirror("origin", "--start", "--topics", "far")
        until("it is mirrored", lambda: site.topic("far").state() and site.topic("far").offset(LATEST) == 1)
        assert not status(site.address, "far"), "a mirror does not copy iceberg.mode"
        site.set("far", "iceberg.mode=schema")
        until_problem(site.address, "far-0 waits at offset 0 for a schema: ")
        # Only an import keeps the source's id.
        registry, version = site.web_as("admin"), origin.web_as("admin").ok("GET", "/subjects/far-value/versions/1")
        registry.ok("PUT", "/mode/far-value", {"mode": "IMPORT"})
        registry.ok("POST", "/subjects/far-value/versions", {key: version[key] for key in ("schema", "id", "version")})
        site.readers().until_rows("far", 1)
        # The source gets later leader epochs than the mirror has.
        for number in (1, 2):
            origin.stop()
            origin.start().put("far", [person(1, number)])
            site.readers().until_rows("far", number + 1)
        site.mirror("origin", "--stop", "--no-fence", "--topics", "far")
    site.put("far", [person(1, 3)])
    assert [row["name"] for row in site.readers().until_rows("far", 4)] == [f"person {it}" for it in range(4)]


def test_a_restore_begins_no_table_and_a_cluster_without_a_location_refuses_one(site: Lake, tmp_path: Path) -> None:
    site.begin("saved", b"a")
    site.run("backup", "--to", str(tmp_path / "backup"))
    with Lake(tmp_path / "other", iceberg_location="") as other:
        assert "iceberg.mode is not restored" in other.run("restore", "--from", str(tmp_path / "backup"))
        with pytest.raises(Refused, match="has no iceberg.location"):
            other.set("saved", "iceberg.mode=bytes")


def test_another_engine_may_change_a_table_and_a_rollback_stops_the_writer(tmp_path: Path, catalog: str) -> None:
    readers = Readers(catalog)
    with Proxy(catalog) as proxy:
        proxy.secret = "right"
        settings = {"iceberg.catalog.uri": proxy.url, "iceberg.catalog.credential": "broker:wrong"}
        with Lake(tmp_path / "site", **settings) as site:
            site.begin("shared", b"a", b"erased")
            until_problem(site.address, "iceberg-catalog: ")
            until_problem(site.address, "gives no token")
            site.servers[1].settings["iceberg.catalog.credential"] = "broker:right"
            site.servers[1].configure()
            readers.until_rows("shared", 2)
            site.turn_off("shared")
            proxy.token = "second"
            table = readers.table("shared")
            table.overwrite(table.scan("_kafka.offset = 0").to_arrow())
            table.update_schema().rename_column("value", "body").add_column("note", UUIDType()).commit()
            table.maintenance.expire_snapshots().by_ids([it.snapshot_id for it in table.snapshots()[:-1]]).commit()
            tagged = readers.table("shared").current_snapshot().snapshot_id
            table.manage_snapshots().create_tag(tagged, "audit").commit()
            table.transaction().set_properties({"history.expire.max-snapshot-age-ms": "0"}).commit_transaction()
            assert site.alter(BROKER, "", {"iceberg.snapshot.retention.ms": 1000}) == 0
            site.set("shared", "iceberg.mode=bytes")
            for count in range(2, 12):
                site.put("shared", [b"b"])
                readers.until_table("shared", count)
            until("snapshots expire", lambda: len(readers.table("shared").snapshots()) <= 3)
            assert [row["body"] for row in readers.rows("shared")] == [b"a"] + [b"b"] * 10
            assert len(readers.table("shared").scan(snapshot_id=tagged).to_arrow()) == 1
            readers.table("shared").manage_snapshots().set_current_snapshot(tagged).commit()
            site.put("shared", [b"c"])
            until_problem(site.address, "it was rolled back")
            readers.catalog.rename_table("kafka.shared", "kafka.renamed")
            until_problem(site.address, "the catalog no longer has it")
            site.begin("renamed", b"new")
            assert len(readers.until_rows("renamed_2", 1)) == len(readers.rows("renamed"))


def test_a_table_moves_to_another_catalog_with_its_properties_and_goes_on(site: Lake, catalog: str) -> None:
    site.begin("moving", b"a")
    site.until_has_values("moving", b"a")
    site.run("tables", "--alter=kafka.moving", "--set=vltava.retention.days=30", "--execute")
    for wrong, why in ("vltava.state=x", "no property"), ("history.expire.max-snapshot-age-ms=1d", "whole number"):
        with pytest.raises(Refused, match=why):
            site.run("tables", "--alter=kafka.moving", "--set", wrong, "--execute")
    site.stop()
    site.servers[1].settings["iceberg.catalog.uri"] = catalog
    site.servers[1].configure()
    site.start().put("moving", [b"b"])
    site.until_has_values("moving", b"a", b"b")
    for _ in range(2):
        assert "is in the catalog" in site.run("tables", "--move=kafka.moving", "--execute")
    site.put("moving", [b"c"])
    assert [row["value"] for row in Readers(catalog).until_rows("moving", 3)] == [b"a", b"b", b"c"]
    assert Readers(catalog).table("moving").properties["vltava.retention.days"] == "30"
    assert site.readers().catalog.list_tables("kafka") == []


def test_a_person_is_erased_in_another_catalog_unless_a_tag_keeps_the_rows(tmp_path: Path, catalog: str) -> None:
    readers = Readers(catalog)
    (values := tmp_path / "values").write_text("ann@example.org")
    erase = ("tables", "--erase=kafka.customers", "--column=value", f"--values={values}", "--execute")
    with Lake(tmp_path / "site", **{"iceberg.catalog.uri": catalog}) as site:
        site.begin("customers", b"ann@example.org", b"bob@example.org")
        table = readers.until_table("customers", 2)
        table.manage_snapshots().create_tag(table.current_snapshot().snapshot_id, "audit").commit()
        with pytest.raises(Refused, match="tag audit"):
            site.run(*erase)
        readers.table("customers").manage_snapshots().remove_tag("audit").commit()
        assert "Erased 1 row" in site.run(*erase)
        assert len(readers.table("customers").snapshots()) == 1
        site.put("customers", [b"cid@example.org"])
        assert [row["value"] for row in readers.until_rows("customers", 2)] == [b"bob@example.org", b"cid@example.org"]


def test_requests_have_amazons_signature(tmp_path: Path, catalog: str, monkeypatch: pytest.MonkeyPatch) -> None:
    keys = {"AWS_ACCESS_KEY_ID": "AKIDEXAMPLE", "AWS_SECRET_ACCESS_KEY": "a/b+c", "AWS_SESSION_TOKEN": "d/e+f="}
    for name, value in (keys | {"AWS_REGION": "eu-west-1"}).items():
        monkeypatch.setenv(name, value)
    with Proxy(catalog) as proxy:
        proxy.signer = SigV4Auth(Credentials(*keys.values()), "s3", "eu-west-1")
        settings = {"uri": proxy.url, "signing.name": "glue", "warehouse": "123456789012:a/b-c_d.e"}
        with Lake(tmp_path / "site", **{f"iceberg.catalog.{key}": it for key, it in settings.items()}) as site:
            site.begin("signed", b"a")
            until_problem(site.address, "the signature is wrong")
            proxy.signer = SigV4Auth(Credentials(*keys.values()), "glue", "eu-west-1")
            assert Readers(catalog).until_rows("signed", 1)[0]["value"] == b"a"


def test_a_table_says_what_it_lacks_of_a_deleted_topic(tmp_path: Path) -> None:
    with Lake(tmp_path / "site", **{"iceberg.commit.interval.ms": 3_600_000}) as site:
        site.begin("job", b"a", mode="off")
        site.set("job", "iceberg.mode=bytes")
        site.until_has_values("job", b"a")
        site.put("job", [b"b", b"c"])
        site.run("topics", "--delete", "--topic", "job")
        until_problem(site.address, "lacks the last 2 offsets")
        site.run("undo", "job", "--execute")
        site.until_has_values("job", b"a", b"b", b"c")
        assert not status(site.address, "job")["problems"]


@pytest.mark.skipif(not hasattr(os, "SCHED_BATCH"), reason="only Linux schedules single threads")
def test_writers_give_their_core_to_the_threads_that_serve_clients(site: Lake) -> None:
    site.begin("orders", b"1")
    site.until_has_values("orders", b"1")
    policies = set()
    for task in Path(f"/proc/{site.servers[1].process.pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            policies.add(((task / "comm").read_text().strip(), os.sched_getscheduler(int(task.name))))
    assert {("tables", os.SCHED_BATCH), ("http-worker", os.SCHED_BATCH), ("serving-0", os.SCHED_OTHER)} <= policies
