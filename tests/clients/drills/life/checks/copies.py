"""The copies of the topics: mirrors, tables and backups."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from drills.life.checks.records import judge_topic
from drills.life.ledger import KEYS, Record
from drills.life.patience import Patience, patiently
from drills.life.plan import TopicPlan
from drills.life.records import number_in, secret
from drills.life.rules import Finding, Rule, refuse
from drills.life.site import Site
from drills.life.world import World
from support.lake import Readers
from support.nodes import combined


@contextmanager
def blamed_on(rule: Rule, subject: str) -> Iterator[None]:
    """Makes a finding in a copy's records a finding about that copy."""
    try:
        yield
    except Finding as finding:
        raise Finding(rule, subject, finding) from finding


def check_mirror(world: World, topic: TopicPlan) -> None:
    if "mirrored" not in world.past[topic.name]:
        return
    try:
        with blamed_on(Rule.MIRROR, topic.name):
            patiently(lambda: judge_topic(world, topic, world.standby))
    except Finding:
        world.standby.tool("cluster-mirrors", "--describe", "--mirror", world.main.name, "--topics", topic.name)
        raise


def rows_of(world: World, topic: TopicPlan) -> list[dict[str, Any]]:
    site = world.main
    uri = f"http://127.0.0.1:{site.registries[site.brokers[0].id]}/iceberg"
    try:
        return Readers(uri, site.store.environment(), "admin" if world.plan.has_logins else "").rows(topic.name)
    # The reader has many kinds of error, for a table that is new as for one that is broken.
    except Exception as error:
        raise Finding(Rule.READS_STOP, f"the table {topic.name}", repr(error)) from error


def judge_table(world: World, topic: TopicPlan, rows: list[dict[str, Any]]) -> None:
    """Rows of deleted records may stay (`Allowed.TABLE_KEEPS`), or never have arrived (`Allowed.TABLE_MISSES`)."""
    found = []
    for row in rows:
        number = number_in(row["value"]) if topic.table == "bytes" else int(row.get("number") or -1)
        found.append(Record(row["_kafka"]["partition"], row["_kafka"]["offset"], number))

    if topic.table == "last":
        last = {record.number % KEYS: record for record in world.main.view.read(topic.name)}
        refuse(Rule.LOST, topic.name, set(last.values()) - set(found))
        refuse(Rule.DOUBLED, topic.name, found[len({record.number % KEYS for record in found}) :])
        return
    erased, present = world.erased[topic.name], {record.number for record in found}
    refuse(Rule.DELETED_SHOWN, topic.name, (number for number in present if erased.get(number)))
    with world.clients.ledger(topic) as ledger:
        ledger.judge_offsets(found)
        ledger.judge_contents(sorted(found + [ledger.acknowledged[number] for number in erased.keys() - present]))


def check_table(world: World, topic: TopicPlan) -> None:
    def check() -> list[dict[str, Any]]:
        judge_table(world, topic, rows := rows_of(world, topic))
        return rows

    if not topic.table:
        return
    with blamed_on(Rule.TABLE, topic.name):
        rows = patiently(check)
    if "masked" in topic.kinds:
        refuse(
            Rule.UNMASKED, f"the table {topic.name}", (row for row in rows if secret(topic.name).decode() in str(row))
        )


def check_backup(world: World) -> None:
    """Adds to the backups, and restores the last one into a new cluster. `Allowed.BACKUP_KEEPS`"""
    if not (said := world.main.tool(*world.backup_command(), seconds=10 * Patience.brief())).is_done:
        raise Finding(Rule.BACKUP, "vltava backup", said.text)
    plan = replace(world.plan, has_dynamic_quorum=False)
    site = Site(world.directory / "restored", combined(1), plan, world.main.program, world.journal)
    try:
        with blamed_on(Rule.BACKUP, "restore"):
            site.begin()
            options = ["--from", world.backups, "--replication-factor", 1, "--encryption-keys", world.keys]
            if not (said := site.tool("restore", *options, seconds=10 * Patience.brief())).is_done:
                raise Finding(Rule.REFUSED, "vltava restore", said.text)
            for topic in world.plan.topics:
                found = site.view.read(topic.name)
                with world.clients.ledger(topic) as ledger:
                    ledger.judge_contents(found)
    finally:
        site.end()
        site.remove_disks()
    shutil.rmtree(site.directory)


CHECKS = [check_mirror, check_table]
