"""The judge of `scripts/life --database` tells a right copy from a wrong one. No server is started."""

from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

import pytest

from drills.administrator.catalog import Column
from drills.administrator.comparison import contrast
from drills.administrator.reports import Reports
from drills.administrator.topics import Topic


def column(name: str, base: str) -> Column:
    return Column(name, base, base, is_required=False, is_generated=False, is_in_key=False, is_unique=False)


def event(operation: str, position: int, row: dict[str, int]) -> dict[str, Any]:
    return {"op": operation, "source": {"lsn": position}, "after": row}


@pytest.mark.parametrize(
    ("base", "in_database", "right", "wrong"),
    [
        ("integer", "5", [5], [6, None, Decimal("5.5")]),
        ("numeric", "-0.50", [Decimal("-0.5"), {"scale": 1, "value": b"\xfb"}], [Decimal("0.5")]),
        ("numeric", "NaN", ["NaN"], [None, 0]),
        ("text", "Word", ["Word"], ["word", "__debezium_unavailable_value", 7]),
        ("date", "1970-01-03", [2, date(1970, 1, 3)], [3]),
        ("date", "infinity", [], [None, 2**31 - 1]),
        ("timestamp with time zone", "1970-01-01 00:00:01+00", [datetime(1970, 1, 1, 0, 0, 1, tzinfo=UTC)], [1000]),
        ("bytea", "00ff", [b"\x00\xff"], [b""]),
    ],
)
def test_a_value_equals_only_its_own_forms(base: str, in_database: str, right: list[Any], wrong: list[Any]) -> None:
    def differs(value: Any) -> bool:
        return contrast([column("it", base)], [{"it": in_database}], [{"it": value}]) is not None

    assert [value for value in right if differs(value)] == []
    assert [value for value in wrong if not differs(value)] == []


def test_a_row_that_is_there_twice_is_a_difference() -> None:
    assert contrast([column("id", "integer")], [{"id": "1"}], [{"id": 1}, {"id": 1}]) == (
        "lacks 0 of 1 rows, and has 1 others, such as the row 1"
    )


def test_a_tombstone_deletes_only_the_same_bytes_in_the_same_partition() -> None:
    topic = Topic()
    topic.take(0, b"one", event("r", 10, {"id": 1}))
    topic.take(0, b"uno", None)
    topic.take(1, b"one", None)
    assert topic.rows() == [{"id": 1}]
    topic.take(0, b"one", None)
    assert topic.rows() == []


def test_a_remark_names_neither_a_table_of_a_similar_name_nor_the_table_of_its_column() -> None:
    report = {"differences": ["public.orders_old was renamed"], "omissions": ["the column public.orders.shape"]}
    reports = Reports([{"report": report}], [])
    assert reports.about("public.orders_old") and reports.about("public.orders.shape")
    assert not reports.about("public.orders")
