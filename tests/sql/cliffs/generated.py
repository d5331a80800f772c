"""Randomly generated combinations of conditions, orders, limits, joins and groups.

A statement is named `generated-FORM/CONDITION`. Every ORDER BY is total, so that results can be compared row by row.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass

from .statement import Statement
from .tables import POSTS, STATUSES, USERS, moment, word


@dataclass(frozen=True)
class Column:
    """An integer or DATETIME column of `posts p` that leads an index, or follows `prefix` in one."""

    name: str
    greatest: int
    # A range of this width has about 20 rows.
    width: int
    literal: Callable[[int], str] = str
    prefix: str = ""


def time_literal(step: int) -> str:
    return f"'{moment(step * 20)}'"


COLUMNS = [
    Column("p.id", POSTS, 20),
    Column("p.author_id", USERS - 100, 2),
    Column("p.editor_id", USERS, 2),
    Column("p.created", POSTS // 2, 10, time_literal),
    Column("p.created", POSTS // 2, 10, time_literal, "p.status = 'published'"),
    Column("p.score", 9999, 80, prefix="p.category = 7"),
]

# `a` to `b` and `c` to `d` are narrow ranges. Few values are below `low` or above `high`.
ONE_COLUMN = {
    "equal": ["{x} = {a}", "{a} = {x}", "{x} <=> {a}"],
    "list": ["{x} IN ({a}, {b}, {c})"],
    "narrow-range": ["{x} BETWEEN {a} AND {b}", "{x} > {a} AND {x} <= {b}", "{x} < {low}", "{x} >= {high}"],
    "wide-range": ["{x} > {a}", "{x} <= {a}", "{x} BETWEEN {low} AND {high}"],
    "redundant-bounds": ["{x} > {low} AND {x} >= {a} AND {x} < {high} AND {x} < {b}"],
    "not-equal": ["{x} <> {a}", "{x} NOT IN ({a}, {c})", "{x} <> {a} AND {x} BETWEEN {a} AND {b}"],
    "negation": ["{x} NOT BETWEEN {low} AND {high}", "NOT ({x} >= {low})", "NOT ({x} < {a} OR {x} > {b})"],
    "or-equal": ["{x} = {a} OR {x} = {c}", "{x} = {a} OR {x} IN ({c}, {d})"],
    "or-range": ["{x} BETWEEN {a} AND {b} OR {x} BETWEEN {c} AND {d}", "{x} < {low} OR {x} > {high} OR {x} = {a}"],
    "or-null": ["{x} = {a} OR {x} IS NULL", "{x} IS NULL OR {x} < {low}"],
    "keyset": ["{x} > {a} OR ({x} = {a} AND p.id > 25000)", "{x} < {a} OR ({x} = {a} AND p.id < 25000)"],
}
RESIDUALS = ["p.views > 100", "p.views % 2 = 0", "p.title LIKE '%a%'", "p.deleted IS NULL", "p.status <> 'draft'"]
ORDERS = [["p.id"], ["p.created", "p.id"], ["p.editor_id", "p.id"], ["p.category", "p.score", "p.id"]]

AUTHOR = "JOIN users u ON u.id = p.author_id"
COMMENTS = "JOIN comments c ON c.post_id = p.id"
FORMS = {
    "filter": "SELECT COUNT(*), SUM(p.views) FROM posts p WHERE {where}",
    "limit": "SELECT p.id FROM posts p WHERE {where} LIMIT {limit}",
    "order": "SELECT p.id, p.title FROM posts p WHERE {where} ORDER BY {order} LIMIT {limit}",
    "min-max": "SELECT {extreme}({column}) FROM posts p WHERE {where}",
    "group": "SELECT {column}, COUNT(*) FROM posts p WHERE {where} GROUP BY 1 ORDER BY 1 {direction} LIMIT {limit}",
    "distinct": "SELECT DISTINCT {column} FROM posts p WHERE {where} ORDER BY 1 {direction} LIMIT {limit}",
    "join": f"SELECT COUNT(*), SUM(u.hits), SUM(c.likes) FROM posts p {AUTHOR} {{left}}{COMMENTS} WHERE {{where}}",
    "join-order": f"SELECT p.id, u.name FROM posts p {{left}}{AUTHOR} WHERE {{where}} "
    "ORDER BY {order} LIMIT {limit}",
    "join-group": f"SELECT p.id, COUNT(c.id) FROM posts p LEFT {COMMENTS} WHERE {{where}} "
    "GROUP BY p.id ORDER BY p.id {direction} LIMIT {limit}",
    "semi-join": "SELECT COUNT(*) FROM users WHERE id IN (SELECT p.author_id FROM posts p WHERE {where})",
    "exists": "SELECT p.id FROM posts p WHERE {where} "
    "AND {negation}EXISTS (SELECT * FROM comments WHERE post_id = p.id) ORDER BY {order} LIMIT {limit}",
    "derived": "SELECT p.id FROM (SELECT * FROM posts WHERE views > 10) p WHERE {where} ORDER BY {order} LIMIT {limit}",
    "union": "SELECT COUNT(*) FROM (SELECT * FROM posts WHERE views < 300 UNION ALL "
    "SELECT * FROM posts WHERE views > 900) p WHERE {where}",
    "update": "UPDATE posts p SET p.views = p.views + 1 WHERE {where} ORDER BY {order} LIMIT {limit}",
    "delete": "DELETE FROM posts p WHERE {where} ORDER BY {order} LIMIT {limit}",
}


def on_column(rng: random.Random, kind: str, column: Column) -> str:
    first, second = (rng.randint(column.width, column.greatest - column.width) for _ in range(2))
    values = {"a": first, "b": first + column.width, "c": second, "d": second + column.width}
    values |= {"low": column.width, "high": column.greatest - column.width}
    literals = {name: column.literal(value) for name, value in values.items()}
    text = rng.choice(ONE_COLUMN[kind]).format(x=column.name, **literals)
    return f"({column.prefix} AND ({text}))" if column.prefix else f"({text})"


def other_conditions(rng: random.Random) -> dict[str, str]:
    def narrow(column: Column) -> str:
        return on_column(rng, rng.choice(["equal", "list", "narrow-range"]), column)

    pairs = ", ".join(f"({rng.randrange(20)}, {rng.randrange(10_000)})" for _ in range(5))
    by_name = f"SELECT id FROM users WHERE name LIKE '{word(rng, 2)}%'"
    return {
        "status": f"p.status = '{rng.choice(STATUSES)}'",
        "status-list": f"p.status {rng.choice(['IN', 'NOT IN'])} {tuple(rng.sample(STATUSES, 2))}",
        "like": f"p.status LIKE '{rng.choice(STATUSES)[:3]}%'",
        "null": rng.choice(["p.editor_id IS NULL", "p.deleted IS NULL", "p.deleted IS NOT NULL"]),
        "row-list": f"(p.category, p.score) IN ({pairs})",
        "other-type": rng.choice(["p.id < 30.5", "p.editor_id > '4997'", "p.author_id < 3e0", "p.created < 20240102"]),
        "or-two-indexes": f"({' OR '.join(map(narrow, rng.sample(COLUMNS[:4], 2)))})",
        "and-two-indexes": f"{on_column(rng, 'wide-range', rng.choice(COLUMNS))} AND {narrow(rng.choice(COLUMNS))}",
        "subquery": f"p.editor_id IN ({by_name})",
        "unindexed": rng.choice(RESIDUALS[:3]),
    }


def statement(rng: random.Random) -> Statement:
    column = rng.choice(COLUMNS)
    conditions = {kind: on_column(rng, kind, column) for kind in ONE_COLUMN} | other_conditions(rng)
    form, kind = rng.choice(list(FORMS)), rng.choice(list(conditions))
    where = conditions[kind] + (f" AND {rng.choice(RESIDUALS)}" if rng.random() < 0.3 else "")
    direction = rng.choice(["ASC", "DESC"])
    order = rng.choice(ORDERS) if rng.random() < 0.5 else dict.fromkeys([column.name, "p.id"])
    sql = FORMS[form].format(
        where=where,
        column=column.name,
        order=", ".join(f"{key} {direction}" for key in order),
        direction=direction,
        limit=rng.choice([1, 10, 25]),
        extreme=rng.choice(["MIN", "MAX"]),
        left=rng.choice(["", "LEFT "]),
        negation=rng.choice(["", "NOT "]),
    )
    return Statement(f"generated-{form}/{kind}", sql)


def generated(seed: int, count: int) -> list[Statement]:
    rng = random.Random(seed)
    return [statement(rng) for _ in range(count)]
