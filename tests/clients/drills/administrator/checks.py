"""The calm period after some acts, and the rules that must hold in it."""

import json
import time

from drills.administrator import owner, remedies
from drills.administrator.catalog import read_publication
from drills.administrator.comparison import Difference, differences
from drills.administrator.plan import PULSE, SLOT
from drills.administrator.reports import Reports
from drills.administrator.world import World
from drills.life.ledger import Finding

# How long the owner takes to notice each state. A failing capture tries again within ten seconds.
NOTICE_SECONDS = {"stopped": 8, "failing": 14}


def joined(found: list[Difference], reports: Reports) -> str:
    return "".join(f"{difference}\n  " for difference in found) + str(reports)


def goes_on(world: World, may_stand: bool, rule: str) -> bool:
    """Whether a new row arrives. If the capture `may_stand`, it can say instead that it does not go on."""
    beat, began = world.designer.numbers(), time.monotonic()
    world.session.run(f"INSERT INTO {PULSE} VALUES ({beat})")

    def check() -> bool:
        world.topics.read_on(PULSE)
        if {"id": beat} in world.topics.of_table[PULSE].rows():
            return True
        reports = Reports(world.brokers.listing("captures"), [])
        if may_stand and time.monotonic() - began > NOTICE_SECONDS.get(reports.phase, float("inf")):
            world.journal.write("sees", str(reports))
            return False
        raise Finding(rule, f"a new row of {PULSE} does not arrive; {reports}")

    return world.patiently(check)


def read_last_snapshot(world: World) -> None:
    """The capture reports the end of a snapshot before it commits the last rows. A new row comes after these."""
    goes_on(world, may_stand=False, rule="the capture stands still in silence")
    world.patiently(world.topics.read_on)


def check_no_standby(world: World) -> None:
    query = f"""SELECT 1 FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid
        WHERE slot_name = '{SLOT}' AND sync_state IN ('sync', 'quorum')"""
    if world.session.run(query) and "synchronous" not in str(reports := world.reports()):
        raise Finding("the capture passes for a synchronous standby", str(reports))


def check_failover(world: World) -> None:
    """Before PostgreSQL 17, a slot has no such property."""
    query = f"SELECT to_jsonb(slot) ->> 'failover' FROM pg_replication_slots slot WHERE slot_name = '{SLOT}'"
    if found := world.session.run(query):
        wanted = [status["settings"]["slot.failover"] for status in world.brokers.listing("captures")]
        if wanted != [found]:
            raise Finding("the slot does not follow slot.failover", f"it has {found}, and the capture {wanted}")


def is_named(difference: Difference, reports: Reports) -> bool:
    table = difference.table
    return bool(reports.about(table) or (difference.is_in_iceberg and reports.about_iceberg(table)))


def check_copies(world: World) -> list[Difference]:
    """Each copy equals its table, or is named. Returns those that differ."""
    reports = world.reports()
    found = differences(world, reports)
    has_stopped = world.is_shaken and reports.phase in NOTICE_SECONDS
    silent = [it for it in found if it.table in world.quiet or not (has_stopped or is_named(it, reports))]
    if silent:
        is_blocked = reports.phase in NOTICE_SECONDS
        rule = "one table's trouble stops the others" if is_blocked else "a copy is wrong in silence"
        raise Finding(rule, joined(silent, reports))
    return found


def check_quiet_tables(world: World) -> None:
    reports = world.reports()
    for name, reads in world.quiet.items():
        if doubts := reports.doubts(name):
            raise Finding("a harmless act raises a doubt", str(doubts))
        if world.topics.of_table[name].reads > reads:
            raise Finding("a harmless act has a table read again", name)


def check_positions(world: World) -> None:
    """Many consumers keep the record of a key that has the highest position."""
    for name, topic in world.topics.of_table.items():
        if topic.backward_change and not world.has_new_log:
            raise Finding("a newer change has a lower position", f"{name}: {topic.backward_change}")


def check_passed(world: World, table: str) -> None:
    for difference in differences(world, world.reports()):
        if difference.table == table:
            raise Finding("--verify passes a wrong copy", str(difference))


def check_verdict(world: World, before: list[Difference]) -> None:
    """`--verify` passes no wrong copy, and blames no right one. A repair may run meanwhile."""
    suspect = world.dice.choice(before).table if before else None
    said = world.brokers.order("--verify", "--json", *(["--tables", suspect] if suspect else []))
    blamed = {finding["table"] for finding in json.loads(said.output or "{}").get("findings", [])}
    if said.code == 0 and suspect:
        check_passed(world, suspect)
    if innocent := blamed & world.quiet.keys():
        raise Finding("--verify blames a right copy", f"{innocent}: {said.text}")


def check_repaired(world: World) -> list[Difference] | None:
    """All published tables must be equal, and in no doubt. Returns the others, or `None` if a report asks for more."""
    reports = world.reports()
    if remedies.are_wanted(reports):
        return None
    found = differences(world, reports)
    if wrong := [it for it in found if not it.is_unpublished]:
        raise Finding("a repair leaves a copy wrong", joined(wrong, reports))
    published = read_publication(world.session)
    doubted = [name for name in published if world.topics.of_table[name].has_keys and reports.doubts(name)]
    if doubted or reports.phase != "streaming":
        raise Finding("a repair does not end", f"{doubted}; {reports}")
    return found


def mend(world: World, tables: list[str]) -> None:
    """The owner removes the causes, follows our advice, and repairs these tables, or all."""
    owner.correct_misfits(world)
    for _ in range(owner.ATTEMPTS):
        before = read_publication(world.session)
        has_changed_tables = remedies.apply(world)
        owner.examine(world)
        if has_changed_tables or read_publication(world.session) != before or world.reports().phase != "streaming":
            tables = []
        owner.repair(world, tables)
        world.is_shaken = False
        goes_on(world, may_stand=False, rule="a repair does not get the capture going")
        if (unpublished := world.patiently(lambda: check_repaired(world))) is not None:
            break
    else:
        raise Finding("the advice never helps", str(world.reports()))
    world.given_up |= {difference.table for difference in unpublished}

    # An old report would excuse the next fault.
    for table in world.reports().iceberg_tables.values():
        if any(problem["code"] == "table-differs" for problem in table["problems"]):
            world.brokers.tool("tables", "--dismiss", table["name"], "--execute")
    read_last_snapshot(world)
    for name in filter(world.plan.chooses, read_publication(world.session)):
        topic = world.topics.of_table[name]
        if topic.has_keys and (name in tables or not tables):
            world.quiet[name] = topic.reads


def judge(world: World) -> list[str] | None:
    """Checks the copies of a capture that goes on. Returns the tables to repair: none for all, `None` for no repair."""
    found = world.patiently(lambda: check_copies(world))
    world.journal.write("compares", joined(found, world.reports()))
    check_quiet_tables(world)
    check_positions(world)
    check_verdict(world, found)

    reports = world.reports()
    published = set(filter(world.plan.chooses, read_publication(world.session)))
    troubled = {it.table for it in found} | {name for name in published if reports.doubts(name)}
    if world.is_shaken or not troubled <= published:
        return []
    return sorted(troubled) or None


def calm(world: World) -> None:
    world.brokers.check_alive()
    if not world.is_shaken:
        goes_on(world, may_stand=False, rule="one table's trouble stops the others")
    world.patiently(lambda: check_no_standby(world))
    world.holds.close()

    is_running = not world.is_shaken or goes_on(world, may_stand=True, rule="the capture stands still in silence")
    with world.application.paused():
        tables = judge(world) if is_running else []
        if tables is not None:
            mend(world, tables)
    world.patiently(lambda: check_failover(world))


def check_start(world: World) -> None:
    """After the first snapshot, all copies are equal."""
    goes_on(world, may_stand=False, rule="the capture does not start")

    def check() -> list[Difference]:
        if (reports := world.reports()).phase != "streaming":
            raise Finding("the snapshot does not end", str(reports))
        return check_copies(world)

    with world.application.paused():
        wrong = {difference.table for difference in world.patiently(check)}
    read_last_snapshot(world)
    reports = world.reports()
    topics = world.topics.of_table.items()
    world.quiet = {name: it.reads for name, it in topics if name not in wrong and not reports.doubts(name)}
