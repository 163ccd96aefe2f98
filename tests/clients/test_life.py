"""The ledger of scripts/life notices each kind of fault, and the life knows every command, rule and kind of topic."""

import re
from pathlib import Path
from typing import Any

import pytest

from drills.life import plan
from drills.life.commands import LEFT_OUT
from drills.life.desk import Fact
from drills.life.ledger import KEYS, Ledger, Record
from drills.life.operators import ACTS
from drills.life.plants import PLANTS
from drills.life.rules import Allowed, Finding, Rule
from drills.life.storms import NAMES

TOP = Path(__file__).parents[2]
DOCS = TOP / "docs/reference"
WRITTEN = [Record(number % 2, number // 2, number) for number in range(2 * KEYS)]
COMMITTED = WRITTEN[:10] + WRITTEN[20:30]


def ledger(**kind: Any) -> Ledger:
    """Its transactions have ten records: a committed one, an aborted one, a committed one, and a doubtful one."""
    it = Ledger("t", **kind)
    for record in WRITTEN:
        it.take("acknowledged", record)
    if it.is_transactional:
        for first, outcome in zip(range(0, 40, 10), ["committed", "aborted", "committed", "doubtful"]):
            it.take(outcome, [first, first + 10])
    return it


@pytest.mark.parametrize(
    ("kind", "found"),
    [
        ({}, WRITTEN),
        ({}, [Record(0, 99, 99), *WRITTEN]),
        ({"is_compacted": True}, WRITTEN[KEYS:]),
        ({"ordered_starts": {0: 1, 1: 1}}, WRITTEN[2:]),
        ({"is_transactional": True}, COMMITTED),
        ({"is_transactional": True}, COMMITTED + WRITTEN[30:]),
    ],
)
def test_right_contents_pass(kind: dict[str, Any], found: list[Record]) -> None:
    ledger(**kind).judge_contents(found)


@pytest.mark.parametrize(
    ("rule", "kind", "found"),
    [
        (Rule.LOST, {}, WRITTEN[1:]),
        (Rule.LOST, {"is_compacted": True}, WRITTEN[:-1]),
        (Rule.LOST, {"ordered_starts": {0: 1}}, WRITTEN[2:]),
        (Rule.LOST, {"is_transactional": True}, COMMITTED[:-1]),
        (Rule.DOUBLED, {}, [*WRITTEN, Record(0, 99, 38)]),
        (Rule.REORDERED, {}, WRITTEN[::-1]),
        (Rule.ABORTED_SHOWN, {"is_transactional": True}, WRITTEN),
        (Rule.HALF_TRANSACTION, {"is_transactional": True}, COMMITTED + WRITTEN[35:]),
    ],
)
def test_wrong_contents_break_their_rule(rule: str, kind: dict[str, Any], found: list[Record]) -> None:
    with pytest.raises(Finding, match=rule):
        ledger(**kind).judge_contents(found)


def test_records_keep_their_offsets_and_stay_deleted() -> None:
    it = ledger()
    it.judge_offsets(WRITTEN)
    it.judge_deletions(WRITTEN[1:], {0: 1})
    with pytest.raises(Finding, match=Rule.MOVED):
        it.judge_offsets([Record(0, 1, 0)])
    with pytest.raises(Finding, match=Rule.DELETED_SHOWN):
        it.judge_deletions(WRITTEN, {0: 1})


def test_a_group_gets_all_committed_records_and_no_aborted_one() -> None:
    it = ledger(is_transactional=True, delivered={record.number for record in COMMITTED[1:]})
    with pytest.raises(Finding, match=Rule.SKIPPED):
        it.judge_group()
    it.take("delivered", [0])
    it.judge_group()
    it.take("delivered", [10])
    with pytest.raises(Finding, match=Rule.ABORTED_SHOWN):
        it.judge_group()


def test_the_offset_of_the_last_transaction_counts() -> None:
    it = ledger(is_transactional=True)
    it.judge_progress(30)
    it.judge_progress(40)
    for offset in (-1, 10, 20):
        with pytest.raises(Finding, match=Rule.TRANSACTION_OFFSET):
            it.judge_progress(offset)


def test_a_reader_in_a_storm_may_be_behind_but_must_leave_no_gap() -> None:
    ledger().judge_gaps(WRITTEN[:10])
    with pytest.raises(Finding, match=Rule.SKIPPED):
        ledger().judge_gaps(WRITTEN[1:10])


def test_writes_have_gone_on_only_when_each_key_has_a_later_record() -> None:
    assert ledger().has_gone_on(KEYS - 1)
    assert not ledger().has_gone_on(KEYS)
    assert not ledger(is_transactional=True).has_gone_on(KEYS)


def test_a_fact_has_its_confirmed_value_or_that_of_a_command_without_an_answer() -> None:
    fact = Fact(Rule.FORGOTTEN, lambda: 2, confirmed=[1], doubtful=[2])
    fact.judge("it")
    fact.read = lambda: 1
    with pytest.raises(Finding, match=Rule.FORGOTTEN):
        fact.judge("it")


def test_each_command_and_each_change_in_the_console_is_an_act_or_has_a_reason() -> None:
    commands = re.findall(r"^## vltava (\S+)", (DOCS / "all-commands.md").read_text(), re.MULTILINE)
    routes = (TOP / "src/web/console/routes.rs").read_text().split("async fn change(")[1].split("\n}\n")[0]
    commands += [f"console:{name}" for name in re.findall(r'"([a-z-]+)" =>', routes)]
    given = {command for name in NAMES if name in ACTS for command in ACTS[name].commands}
    left_out = [command for names in LEFT_OUT.values() for command in names.split()]
    assert sorted([*given, *left_out]) == sorted(commands)


def test_each_rule_has_a_planted_fault() -> None:
    assert sorted(PLANTS) == sorted(rule.name.lower() for rule in Rule)


@pytest.mark.parametrize("exception", Allowed)
def test_the_manual_justifies_each_exception_and_a_check_names_it(exception: Allowed) -> None:
    page, words = exception.value
    assert words in (TOP / "docs" / page).read_text()
    source = "".join(file.read_text() for file in (TOP / "tests/clients/drills/life").rglob("*.py"))
    assert f"`Allowed.{exception.name}`" in source


def test_each_seed_has_a_bucket_that_suits_all_its_topics() -> None:
    for chosen in map(plan.choose, range(200)):
        for topic in chosen.topics:
            assert chosen.encrypts_bucket or not topic.kinds >= {"tiered", "encrypted"}, chosen
            assert not (chosen.encrypts_bucket and "diskless" in topic.kinds), chosen


def test_the_seeds_reach_each_kind_of_topic_and_of_table() -> None:
    table = (DOCS / "combinations.md").read_text().split("| kind | meaning |")[1].split("\n\n")[0]
    listed = re.findall(r"^\| (\w+) ", table, re.MULTILINE)
    topics = [topic for seed in range(20) for topic in plan.choose(seed).topics]
    reached = {kind for topic in topics for kind in topic.kinds}
    reached |= {"transactional" for topic in topics if topic.is_transactional}
    reached |= {"mirrored" for topic in topics if topic.may_be_mirrored}
    assert len(listed) > 5 and set(listed) <= reached
    assert {topic.table for topic in topics} == {"", "bytes", "schema", "last"}
