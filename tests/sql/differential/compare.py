"""Finds the differences between two results. Each is (kind, actual, expected, context)."""

import re
from collections import Counter
from itertools import zip_longest

from mysql.connector.constants import FieldFlag

INTEGERS = {"TINY", "SHORT", "INT24", "LONG", "LONGLONG"}
STRINGS = {"STRING", "VAR_STRING", "VARCHAR", "TINY_BLOB", "BLOB", "MEDIUM_BLOB", "LONG_BLOB"}
SCALED = {"NEWDECIMAL", "TIME", "DATETIME", "TIMESTAMP"}
BINARY_CHARSET = 63


def show(row):
    return "no row" if row is None else " | ".join(row)


def operand_values(result, row):
    return ", ".join(f"{column.label}={value}" for column, value in zip(result.columns[1:], row[1:], strict=True))


def summary(case, result):
    if result.error:
        return f"error {result.error} {result.message}"
    if not result.columns:
        return f"{result.affected} affected"
    return show(result.rows[0][: 1 if case.expression else None] if result.rows else None)


def without_zeros(value):
    """Drops the zeros that do not change a number or a time."""
    return re.sub(r"^-?0+$", "0", re.sub(r"(\.\d*[1-9])0+$|\.0+$", r"\1", value))


def outcomes(case, actual, expected):
    """Compares errors, rows, affected rows and insert ids."""
    if actual.error != expected.error:
        answered = actual if expected.error else expected
        context = operand_values(answered, answered.rows[0]) if case.expression and answered.rows else ""
        kind = f"error {actual.error or 'none'}/{expected.error or 'none'}"
        yield kind, summary(case, actual), summary(case, expected), context
        return
    if actual.affected != expected.affected:
        yield "affected", actual.affected, expected.affected, ""
    if actual.insert_id != expected.insert_id:
        yield "insert id", actual.insert_id, expected.insert_id, ""
    if case.expression:
        ours, theirs = (sorted(result.rows, key=lambda row: row[::-1]) for result in (actual, expected))
        if [row[1:] for row in ours] == [row[1:] for row in theirs]:
            # Every row is reported, so that an accepted difference in one cannot hide another.
            for a, b in zip(ours, theirs, strict=True):
                if a != b:
                    kind = "zeros" if without_zeros(a[0]) == without_zeros(b[0]) else "value"
                    yield kind, a[0], b[0], operand_values(expected, b)
            return
    yield from rows("rows", actual.rows, expected.rows, case.ordered)


def rows(kind, actual, expected, ordered=False):
    if actual == expected:
        return
    extra, missing = Counter(actual) - Counter(expected), Counter(expected) - Counter(actual)
    if extra or missing:
        context = f"{len(actual)}/{len(expected)} rows" if len(actual) != len(expected) else ""
        yield kind, show(min(extra, default=None)), show(min(missing, default=None)), context
    elif ordered:
        index, (a, b) = next(item for item in enumerate(zip_longest(actual, expected)) if item[1][0] != item[1][1])
        yield "order", show(a), show(b), f"row {index + 1}"


def metadata(case, actual, expected):
    if actual.error or expected.error:
        return
    if len(actual.columns) != len(expected.columns):
        yield "meta count", len(actual.columns), len(expected.columns), ""
        return
    pairs = list(zip(actual.columns, expected.columns, strict=True))
    for a, b in pairs[:1] if case.expression else pairs:
        fields = zip(a._fields, a, b, strict=True) if case.full_metadata else expression_fields(a, b)
        for name, ours, theirs in fields:
            if ours != theirs:
                values = map(hex if name == "flags" else str, (ours, theirs))
                yield f"meta {name}", *values, "" if case.expression else f"column {b.label}"


def expression_fields(a, b):
    yield "label", a.label, b.label
    if {a.type, b.type} <= INTEGERS:
        yield "integer width", a.type, b.type
        yield "sign", *("unsigned" if column.flags & FieldFlag.UNSIGNED else "signed" for column in (a, b))
    elif {a.type, b.type} <= STRINGS:
        yield "string width", a.type, b.type
        yield "charset", *("binary" if column.charset == BINARY_CHARSET else "text" for column in (a, b))
    elif a.type == b.type and a.type in SCALED:
        yield "scale", a.scale, b.scale
    else:
        yield "type", a.type, b.type
