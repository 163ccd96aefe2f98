"""The ledger of scripts/life notices each kind of fault, and the life knows every command."""

import re
from pathlib import Path
from typing import Any

import pytest

from drills.life import plan
from drills.life.commands import LEFT_OUT
from drills.life.ledger import KEYS, Finding, Ledger, Record
from drills.life.operators import COMMANDS

DOCS = Path(__file__).parents[2] / "docs/reference"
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
        ("lost records", {}, WRITTEN[1:]),
        ("lost records", {"is_compacted": True}, WRITTEN[:-1]),
        ("lost records", {"ordered_starts": {0: 1}}, WRITTEN[2:]),
        ("lost records", {"is_transactional": True}, COMMITTED[:-1]),
        ("doubled records", {}, [*WRITTEN, Record(0, 99, 38)]),
        ("reordered records", {}, WRITTEN[::-1]),
        ("aborted records are shown", {"is_transactional": True}, WRITTEN),
        ("half a transaction", {"is_transactional": True}, COMMITTED + WRITTEN[35:]),
    ],
)
def test_wrong_contents_break_their_rule(rule: str, kind: dict[str, Any], found: list[Record]) -> None:
    with pytest.raises(Finding, match=rule):
        ledger(**kind).judge_contents(found)


def test_records_keep_their_offsets_and_stay_deleted() -> None:
    it = ledger(confirmed_starts={0: 1})
    it.judge_offsets(WRITTEN)
    it.judge_deletions(WRITTEN[1:])
    with pytest.raises(Finding, match="moved records"):
        it.judge_offsets([Record(0, 1, 0)])
    with pytest.raises(Finding, match="deleted records are back"):
        it.judge_deletions(WRITTEN)


def test_a_group_gets_all_committed_records_and_no_aborted_one() -> None:
    it = ledger(is_transactional=True, delivered={record.number for record in COMMITTED[1:]})
    with pytest.raises(Finding, match="a group skipped records"):
        it.judge_group()
    it.take("delivered", [0])
    it.judge_group()
    it.take("delivered", [10])
    with pytest.raises(Finding, match="a group got aborted records"):
        it.judge_group()


def test_the_offset_of_the_last_transaction_counts() -> None:
    it = ledger(is_transactional=True)
    it.judge_progress(30)
    it.judge_progress(40)
    for offset in (-1, 10, 20):
        with pytest.raises(Finding, match="offset is wrong"):
            it.judge_progress(offset)


def test_each_command_is_an_act_or_has_a_reason() -> None:
    commands = re.findall(r"^## vltava (\S+)", (DOCS / "all-commands.md").read_text(), re.MULTILINE)
    left_out = [command for names in LEFT_OUT.values() for command in names.split()]
    assert sorted([*COMMANDS, *left_out]) == sorted(commands)


def test_the_seeds_reach_each_kind_of_topic() -> None:
    table = (DOCS / "combinations.md").read_text().split("| kind | meaning |")[1].split("\n\n")[0]
    listed = re.findall(r"^\| (\w+) ", table, re.MULTILINE)
    topics = [topic for seed in range(20) for topic in plan.choose(seed).topics]
    reached = {topic.kind for topic in topics}
    reached |= {"transactional" for topic in topics if topic.is_transactional}
    reached |= {"mirrored" for topic in topics if topic.may_be_mirrored}
    assert len(listed) > 5 and set(listed) <= reached
