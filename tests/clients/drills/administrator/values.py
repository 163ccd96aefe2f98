"""The types of columns: how their values are made, and how a value of the database is compared with one of a copy."""

import hashlib
import json
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any, NamedTuple

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# A longer value is compared by its MD5.
SHORT_BYTES = 100
# The manual: "An infinite date or timestamp becomes a particular number, as with Debezium."
INFINITE_DAYS = {2_146_033_979: "infinity", -2_147_472_691: "-infinity"}
INFINITE_MICROSECONDS = {2**63 - 1: "infinity", -(2**63): "-infinity"}


def number(value: Any) -> Decimal | str:
    """NaN must equal itself, so it becomes a text."""
    if isinstance(value, dict):
        # Debezium's form of a number without a fixed scale.
        return Decimal(f"{int.from_bytes(value['value'], signed=True)}E{-value['scale']}")
    exact = Decimal(str(value))
    return "NaN" if exact.is_nan() else exact


def text(value: str) -> str:
    return value if len(value.encode()) <= SHORT_BYTES else hashlib.md5(value.encode()).hexdigest()


def binary(value: str | bytes) -> str:
    if isinstance(value, str):
        return value
    return value.hex() if len(value) <= SHORT_BYTES else hashlib.md5(value).hexdigest()


def day(value: int | str | date) -> date | str:
    if isinstance(value, int):
        return INFINITE_DAYS.get(value) or EPOCH.date() + timedelta(days=value)
    return date.fromisoformat(value) if isinstance(value, str) and value[0].isdigit() else value


def moment(value: int | str | datetime) -> datetime | str:
    if isinstance(value, int):
        return INFINITE_MICROSECONDS.get(value) or EPOCH + timedelta(microseconds=value)
    if isinstance(value, str) and not value[0].isdigit():
        return value
    parsed = datetime.fromisoformat(value) if isinstance(value, str) else value
    return parsed if parsed.tzinfo else parsed.replace(tzinfo=UTC)


def document(value: str) -> str:
    return json.dumps(json.loads(value), sort_keys=True)


class Family(NamedTuple):
    """Types whose values are alike."""

    # SQL for a value, which is another one for each number `{n}`.
    ordinary: str
    # Gives a value the same form, whether it is from the database, a topic or an Iceberg table.
    normal: Callable[[Any], object]
    # SQL for values at the edge of the type, which a copy must carry.
    edges: tuple[str, ...] = ()
    # SQL that reads the column `{c}` in a form that `normal` takes.
    reading: str = "{c}::text"
    # SQL for values that a copy may be unable to carry, and a condition that finds them in the column `{c}`.
    misfits: tuple[str, ...] = ()
    is_misfit: str = "false"


INTEGERS = Family("{n}", number, ("0", "-1", "-2147483648"))
TEXTS = Family(
    "'Word ' || {n}",
    text,
    ("''", "'Zoë € ''\"\\'", "E'two\\nlines\\t'", "'null'"),
    f"CASE WHEN octet_length(convert_to({{c}}, 'UTF8')) <= {SHORT_BYTES} THEN {{c}}::text"
    " ELSE md5(convert_to({c}, 'UTF8')) END",
    # What a client with the wrong encoding stores. A database in UTF-8 refuses it.
    ("convert_from('\\x4181e9', getdatabaseencoding())",),
    "octet_length({c}) > 200000 OR position('\\x4181' IN convert_to({c}, getdatabaseencoding())) > 0",
)
DATES = Family("date '2020-01-01' + {n}", day, ("'1969-12-31'", "'0001-01-01'", "'9999-12-31'"))
MOMENTS = Family("timestamp '2020-01-01' + {n} * interval '1.000001 s'", moment, ("'1969-12-31 23:59:59.999999'",))

# By the name of the type, or of a domain's base.
FAMILIES = {
    "integer": INTEGERS,
    "bigint": INTEGERS._replace(edges=("0", "-9223372036854775808", "9223372036854775807")),
    "numeric": Family(
        "{n} / 4.0",
        number,
        ("0", "-0.01", "99999999.99"),
        misfits=("'NaN'", "'Infinity'"),
        is_misfit="{c}::text IN ('NaN', 'Infinity')",
    ),
    "double precision": Family("{n} / 7.0", number, ("1e-300", "1.7976931348623157e308", "'NaN'", "'-Infinity'")),
    "text": TEXTS,
    "character varying": TEXTS,
    "boolean": Family("{n} % 2 = 0", bool, reading="{c}"),
    "uuid": Family("md5({n}::text)", str),
    "date": DATES._replace(misfits=("'infinity'", "'-infinity'"), is_misfit="NOT isfinite({c})"),
    "timestamp with time zone": MOMENTS._replace(misfits=("'infinity'",), is_misfit="NOT isfinite({c})"),
    "timestamp without time zone": MOMENTS._replace(misfits=("'-infinity'",), is_misfit="NOT isfinite({c})"),
    "bytea": Family(
        "decode(md5({n}::text), 'hex')",
        binary,
        ("''", "'\\x00'"),
        f"CASE WHEN length({{c}}) <= {SHORT_BYTES} THEN encode({{c}}, 'hex') ELSE md5({{c}}) END",
        is_misfit="length({c}) > 200000",
    ),
    "jsonb": Family("jsonb_build_object('n', {n})", document, ("'null'", "'[]'", "'\"text\"'")),
    "integer[]": Family(
        "ARRAY[{n}, 7]", tuple, ("'{}'", "'{1,NULL}'"), "{c}", ("'{{1,2},{3,4}}'",), "array_ndims({c}) > 1"
    ),
    "enum": Family("(enum_range(NULL::{type}))[1 + {n} % cardinality(enum_range(NULL::{type}))]", str),
}


def noise(size: int) -> str:
    """SQL for a text of so many bytes. The database cannot compress it so well that it stays in its row."""
    piece = "(SELECT string_agg(md5(random()::text), '') FROM generate_series(1, 125))"
    return f"repeat({piece}, {size // 4000})"
