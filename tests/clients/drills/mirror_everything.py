"""Switches a secured cluster that uses everything at once, there and back, and compares all that the clusters store."""

import io
import json
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import fastavro

from drills.mirror_cluster import TIMEOUT, Stage, output_of, run
from drills.mirror_full_site import CUSTOMER, KEPT_LISTENERS, NUMBERS, Connect, Feed, FullSite, JavaClients
from drills.mirror_snapshot import PROGRESS, Snapshot, Thing, differences, is_named, snapshot, why_it_may_differ
from drills.mirror_switch import PATIENCE
from support import TOP
from support.lake import Readers
from support.node import binary, until
from support.tiered_cluster import EARLIEST_LOCAL, LATEST, TIERED

LINK = {
    "mirror.sync.interval.ms": 1000,
    "mirror.topics.include": ".*",
    "mirror.acls.include": ".*",
    "mirror.quotas.enable": "true",
    "mirror.schemas.enable": "true",
    "mirror.tiered.topics.enable": "true",
}
MASKS = {"masked.tags": "PII,CUSTOMER", "pseudonym.tags": "CUSTOMER", "pseudonym.key.tag": "CUSTOMER"}
# No link copies these, so both clusters get them from the operator.
UNCOPIED = {"pseudonym.secret": "customers-1", "iceberg.mode": "schema"}
# The differences of `plant_differences` and `Drill.move`. The comparison must find each.
PLANTED = {
    Thing("client metrics", ("producer-metrics",)),
    Thing("broker setting", ("quota.partitions.shop.",)),
    Thing("broker setting", ("topic.rule.tidy",)),
    Thing("topic setting", ("lines", "iceberg.mode")),
    Thing("topic setting", ("counts", "flush.messages")),
    Thing("feature", ("streams.version",)),
    Thing("delegation token", ("nightly-job",)),
    Thing("user", ("visitor",)),
    Thing("group setting", ("trial", "share.isolation.level")),
}


def invoice(*fields: str) -> Any:
    return {"type": "record", "name": "Invoice", "fields": [{"name": name, "type": "long"} for name in fields]}


def create_topics(site: FullSite) -> None:
    for topic in NUMBERS, "java-transactional", "counts", "customers", "lines":
        site.create(topic, 2)
    site.topic("customers").alter(MASKS | UNCOPIED)
    site.create("archive", 1)
    site.topic("archive").alter(TIERED)


def start_mirror(source: FullSite, standby: FullSite) -> None:
    standby.registry.ok("PUT", "/mode", {"mode": "READONLY"})
    file = standby.directory / "there.properties"
    file.write_text(Path(source.login("link")).read_text() + "".join(f"{key}={its}\n" for key, its in LINK.items()))
    output_of(*standby.mirrors("--create", "--mirror-config", str(file)))
    standby.await_topic("customers", 2)
    until("the masks have arrived", lambda: "pseudonym.tags" in standby.tool("topics --describe --topic customers"))
    standby.topic("customers").alter(UNCOPIED)


def plant_differences(source: FullSite, standby: FullSite) -> None:
    """Makes the clusters differ in things that no link copies."""
    source.tool("client-metrics --alter --name producer-metrics --metrics org.apache.kafka.producer. --interval 60000")
    for setting in "quota.partitions.shop.=4", "topic.rule.tidy=[file.delete.delay.ms<=60000]":
        source.tool(f"configs --alter --entity-type brokers --entity-default --add-config {setting}")
    source.topic("lines").alter({"iceberg.mode": "bytes"})
    source.topic("counts").alter({"flush.messages": 1000})
    token = "delegation-tokens --create --max-life-time-period -1 --owner-principal User:nightly-job"
    output_of(binary(), *token.split(), "--bootstrap-server", source.public, "--command-config", source.login("admin"))
    standby.tool("configs --alter --user visitor --add-config SCRAM-SHA-256=[password=visitor]")
    output_of(binary(), "features", "--bootstrap-server", standby.address, "disable", "--feature", "streams.version")


def change_schemas(serving: FullSite, standby: FullSite, name: str) -> None:
    """Gives new subjects rules of their own, and deletes versions that the standby has copied already."""
    for subject in "strict", "frozen", "hidden", "erased":
        serving.register(f"{name}-{subject}", invoice("number", "cents", f"{name}_{subject}"))
    serving.register(f"{name}-hidden", invoice("number"))
    last = f"/subjects/{name}-hidden/versions/2"
    until("the schemas have arrived", lambda: standby.registry.call("GET", last).status == 200)
    serving.registry.ok("PUT", f"/config/{name}-strict", {"compatibility": "FULL"})
    serving.registry.ok("PUT", f"/config/{name}-alias", {"alias": f"{name}-strict"})
    serving.registry.ok("PUT", f"/mode/{name}-frozen", {"mode": "READONLY"})
    for path in last, f"/subjects/{name}-erased", f"/subjects/{name}-erased?permanent=true":
        serving.registry.ok("DELETE", path)
    serving.registry.ok("PUT", "/config", {"compatibility": "BACKWARD_TRANSITIVE" if name == "there" else "BACKWARD"})


def change_copied_things(serving: FullSite, name: str) -> None:
    """Makes changes that the link has to copy, so that each switch has some to carry."""
    serving.create(f"made-before-{name}", 1)
    serving.tool(f"acls --add --allow-principal User:analyst --operation Describe --topic made-before-{name}")
    serving.tool(f"configs --alter --client {name} --add-config producer_byte_rate=5000000")
    serving.tool(f"configs --alter --topic counts --add-config retention.ms={-1 if name == 'there' else 86_400_000}")
    log = serving.topic("java-transactional")
    log.delete_records(log.offset(LATEST))


class Drill:
    """The two clusters, their applications, and the faults so far. One fault does not hide the next."""

    def __init__(self, stage: Stage) -> None:
        output_of(str(TOP / "scripts/make-certs"), str(stage.directory / "tls"))
        (keys := stage.directory / "keys").touch(0o600)
        keys.write_text(output_of(binary(), "master-keys", "new", "customers-1"))
        self.sites = self.serving, self.standby = FullSite(stage, "source", keys), FullSite(stage, "destination", keys)
        self.faults, self.ruled, self.pseudonyms = list[str](), list[str](), dict[str, str]()
        # The length of the tiered topic at the last check.
        self.archived = 0
        for site in self.sites:
            site.tool("configs --alter --group java-share --add-config share.auto.offset.reset=earliest")
        create_topics(self.serving)
        self.feed = Feed(self.serving)
        self.java, self.connect = JavaClients(self.serving), Connect(self.serving, self.feed.file)
        self.feed.acknowledged[NUMBERS] += [value.encode() for value in self.java.values("java", "idempotent")]
        self.feed.write_and_wait(10)
        start_mirror(self.serving, self.standby)
        plant_differences(self.serving, self.standby)

    def expect(self, what: str, problems: Callable[[], list[str]], seconds: float = TIMEOUT) -> None:
        """Waits until there are no problems, and notes those that stay."""
        deadline, found = time.monotonic() + seconds, list[str]()

        def is_settled() -> bool:
            assert not (failures := self.java.failures() + self.connect.failures()), failures
            found[:] = problems()
            return not found or time.monotonic() > deadline

        until(what, is_settled, seconds + PATIENCE)
        print(f"  {'FAILED' if found else 'ok'}: {what}", *found, sep="\n      ")
        self.faults += [what] * bool(found)

    def switch(self, *options: str) -> subprocess.CompletedProcess[str]:
        logins = "--source-config", self.serving.login("admin"), "--mirror-config", self.standby.login("link")
        kept = [f"--keep-listener={name}" for name in KEPT_LISTENERS]
        return run(*self.standby.mirrors("--switch", *logins, *kept, "--ignore-user=visitor", *options))

    def plan(self) -> str:
        """The first plan without obstacles. It has some until the mirrors of new topics have begun."""
        plans = list[subprocess.CompletedProcess[str]]()

        def is_free() -> bool:
            plans.append(self.switch())
            return "no obstacle" in plans[-1].stdout

        with suppress(AssertionError):
            until("the plan has no obstacle", is_free)
        print(plans[-1].stdout + plans[-1].stderr)
        assert "no obstacle" in plans[-1].stdout, "the switch is refused"
        return plans[-1].stdout

    def switch_under_load(self) -> None:
        with ThreadPoolExecutor() as threads:
            running = threads.submit(self.switch, "--execute")

            def has_ended() -> bool:
                self.feed.write()
                return running.done()

            until("the switch has ended", has_ended, PATIENCE)
        done = running.result()
        assert done.returncode == 0 and "warning" not in done.stderr, done.stdout + done.stderr
        print(done.stdout.splitlines()[-1])
        self.serving, self.standby = self.standby, self.serving
        self.feed.write_and_wait(10)

    def lost_or_doubled(self) -> list[str]:
        problems = []
        for topic, values in self.feed.acknowledged.items():
            stored, wanted = Counter(self.serving.values(topic)), Counter(values)
            if stored != wanted:
                problems.append(f"{topic}: lost {list(wanted - stored)}, more {list(stored - wanted)}")
        return problems

    def skipped(self) -> list[str]:
        numbers, roles = set(self.feed.acknowledged[NUMBERS]), ("classic", "consumer", "assigned", "share")
        missing = {role: numbers - {one.encode() for one in self.java.values("java", role)} for role in roles}
        missing["Connect's sink"] = set(self.feed.acknowledged["lines"]) - self.connect.copied()
        return [f"{reader} lacks {sorted(its)}" for reader, its in missing.items() if its]

    def miscounted(self) -> list[str]:
        wanted = dict(Counter(value[-1:] for value in self.feed.acknowledged[NUMBERS]))
        counts = {value[:1]: int(value[2:]) for value in self.serving.values("counts")}
        return [] if counts == wanted else [f"{counts} instead of {wanted}"]

    def unmasked(self) -> list[str]:
        """Reads as a user without the right: at the address that applications know, and in each cluster."""
        problems = set()
        for address in self.sites[0].public, self.serving.local, self.standby.local:
            found = self.serving.records("customers", settings=self.serving.secured(address, "analyst", "analyst"))
            records = [one for its in found.values() for one in its]
            if len(records) != len(self.feed.acknowledged["customers"]):
                problems.add(f"{address} gives {len(records)} records")
            for record in records:
                seen: Any = fastavro.schemaless_reader(io.BytesIO(record.value[5:]), CUSTOMER, None)
                if not self.is_masked(seen) or record.key != seen["customer"].encode():
                    problems.add(f"{address} gives the key {record.key!r} and {seen}")
        return sorted(problems)[:5]

    def is_masked(self, seen: dict[str, Any]) -> bool:
        """Whether the secret is blank, and the customer has the pseudonym that it had when it was first read."""
        customer = f"customer-{seen['number'] % 3}"
        first = self.pseudonyms.setdefault(customer, seen["customer"])
        is_pseudonym = first not in ("", customer) and list(self.pseudonyms.values()).count(first) == 1
        return not seen["ssn"] and seen["customer"] == first and is_pseudonym

    def wrong_tables(self) -> list[str]:
        # The archive has the number of each customer's record.
        problems, wanted = [], sorted(map(int, self.feed.acknowledged["archive"]))
        for site in self.sites:
            lake = Readers(f"{site.registry.url}/iceberg", user="analyst")
            rows = lake.rows("customers") if lake.catalog.table_exists("kafka.customers") else []
            if Counter(row["number"] for row in rows) != Counter(wanted):
                problems.append(f"the {site.name} has {len(rows)} rows for {len(wanted)} records")
            else:
                problems += [f"the {site.name} has {row}" for row in rows if not self.is_masked(row)][:1]
        return problems

    def untiered(self) -> list[str]:
        """Each cluster must have moved records that came after the last check to its own bucket, and serve them."""
        problems, wanted = [], self.feed.acknowledged["archive"]
        for site in self.sites:
            has_segment = any(key.endswith(".log") for key in list(site.store.objects))
            if (local := site.topic("archive").offset(EARLIEST_LOCAL)) <= self.archived or not has_segment:
                problems.append(f"the disk of the {site.name} still has the records from offset {local} on")
            elif site.values("archive") != wanted:
                problems.append(f"the {site.name} gives other records")
        if problems:
            # Only a later record ends the active segment.
            self.feed.write_and_wait(1)
        return problems

    def ignored_rules(self) -> list[str]:
        """Dropping a field is backward compatible, so only a subject's own rule or mode refuses it."""
        problems, smaller = [], {"schema": json.dumps(invoice("cents"))}
        for name in self.ruled:
            for subject, status in (f"{name}-strict", 409), (f"{name}-frozen", 422):
                answer = self.serving.registry.call("POST", f"/subjects/{subject}/versions", smaller)
                problems += [f"{subject}: {answer} instead of {status}"] * (answer.status != status)
        return problems

    def check_applications(self) -> None:
        self.expect("old records are in both buckets, and readable in both clusters", self.untiered)
        self.expect("each acknowledged record is stored once", self.lost_or_doubled, PATIENCE)
        self.expect("the consumers, the share group and Connect's sink have missed nothing", self.skipped, PATIENCE)
        self.expect("Streams has the exact counts", self.miscounted, PATIENCE)
        self.expect("a reader without the right gets blanks, and the same pseudonyms", self.unmasked)
        self.expect("both tables have each record once, masked", self.wrong_tables)
        self.archived = len(self.feed.acknowledged["archive"])

    def compare(self, before: Snapshot, plan: str) -> None:
        found = dict[Thing, str]()

        def unnamed(differing: dict[Thing, str]) -> list[str]:
            return [f"{thing}: {values}" for thing, values in differing.items() if not is_named(thing, plan)]

        def between_clusters() -> list[str]:
            found.clear()
            found.update(differences(snapshot(self.standby), snapshot(self.serving)))
            return unnamed({thing: values for thing, values in found.items() if not why_it_may_differ(thing)})

        # The reversed link could make the clusters equal by removing from the old one what the switch has left behind.
        after = snapshot(self.serving)
        changed = {it: its for it, its in differences(before, after).items() if it.kind not in (*PROGRESS, "link")}
        self.expect("the plan names each difference from the old cluster as it was", lambda: unnamed(changed), 0)
        self.expect("the plan names each difference between the standby and the new cluster", between_clusters)
        unseen = PLANTED - {Thing(thing.kind, thing.names) for thing in found}
        self.expect("the comparison finds the planted differences", lambda: sorted(map(str, unseen)), 0)
        print(f"  {len(after)} things are compared, and these differ:")
        for thing in sorted(found | changed):
            reason = why_it_may_differ(thing) or ("named by the plan" if is_named(thing, plan) else "NOT NAMED")
            print(f"      {thing} ({reason})")

    def move(self, name: str) -> None:
        print(f"\nthe switch {name}")
        change_schemas(self.serving, self.standby, name)
        change_copied_things(self.serving, name)
        self.ruled.append(name)
        self.standby.change_only_here("configs --alter --group trial --add-config share.isolation.level=read_committed")
        plan, before = self.plan(), snapshot(self.serving)
        self.switch_under_load()
        self.check_applications()
        self.compare(before, plan)
        self.expect("the subjects' own rules and modes refuse a schema", self.ignored_rules, 0)
        # A group's setting that only the source has is an obstacle.
        self.serving.tool("configs --alter --group trial --delete-config share.isolation.level")


def switch_everything(stage: Stage) -> None:
    began, drill = time.monotonic(), Drill(stage)
    print("before the first switch")
    drill.check_applications()
    for name in "there", "back":
        drill.move(name)
    print(f"\nthe drill has taken {time.monotonic() - began:.0f} s")
    assert not drill.faults, f"{len(drill.faults)} checks have failed"
