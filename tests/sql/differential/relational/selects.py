"""Queries without groups, and set operations."""

from dataclasses import replace

from .model import NUMBERS, VISIBLE, result, select_list

SET_OPERATORS = ["UNION", "UNION ALL", "INTERSECT", "INTERSECT ALL", "EXCEPT", "EXCEPT ALL"]


def select(scope, items, modifier=""):
    return result(f"SELECT {modifier}{select_list(items)} FROM {scope.sql}", items, scope.rows)


def plain(builder, depth):
    """Returns a query that can be merged into the one that reads it."""
    scope = builder.source(depth)
    items = [builder.item(scope, depth) for _ in range(builder.rng.randint(1, 4))]
    return select(scope, items, "STRAIGHT_JOIN " if builder.chance(0.03) else "")


def distinct(builder, depth):
    scope = builder.source(depth)
    return select(scope, [builder.item(scope, depth) for _ in range(builder.pick(1, 2, 2, 3))], "DISTINCT ")


def limited(builder, depth):
    return builder.ordered(builder.pick(plain, plain, distinct)(builder, depth), limit=True)


def page(builder, depth):
    """Returns the first rows of a join in the order of one table's columns, which may have an index."""
    scope = builder.source(depth)
    alias = builder.column(scope).sql.partition(".")[0]
    own = replace(scope, columns=tuple(column for column in scope.columns if column.sql.startswith(f"{alias}.")))
    keys = builder.pick(["id"], ["g", "id"], ["k", "id"], ["k", "g"], ["g", "d"], ["u"], ["s"], ["c"], ["t", "id"])
    first = [column for name in keys for column in own.columns if column.name == name]
    if first and all(column.kind in VISIBLE for column in first) and builder.chance(0.6):
        # A sort by these keys alone is enough, because rows that tie have the same output.
        items = first + builder.some(own.of_kind(*VISIBLE), 0, 2) * ("id" in keys)
        query = select(scope, items)
        limit = f"{builder.pick(1, 2, 5, 20)} OFFSET {builder.offset()}".removesuffix(" OFFSET 0")
        return replace(query, sql=f"{query.sql} ORDER BY {builder.sort_keys(first)} LIMIT {limit}", ordered=True)
    return builder.ordered(select(scope, [builder.value(scope) for _ in range(2)]), limit=True, first=first)


def operand(builder, depth, kinds):
    scope = builder.source(depth)
    query = select(scope, [builder.value(scope, *kind) for kind in kinds], builder.pick(*[""] * 5, "DISTINCT "))
    if builder.chance(0.15):
        return builder.ordered(query, limit=True).parenthesized()
    return query.parenthesized() if builder.chance(0.15) else query


def combine(builder, depth, kinds, count):
    if count == 1:
        return operand(builder, depth, kinds)
    split = builder.rng.randrange(1, count)
    sides = []
    for size in (split, count - split):
        side = combine(builder, depth, kinds, size)
        if size > 1 and builder.chance(0.6):
            side = (builder.ordered(side, limit=True) if builder.chance(0.2) else side).parenthesized()
        sides.append(side)
    left, right = sides
    columns = [
        replace(x, kind=x.kind if x.kind == y.kind else "decimal", repeats=x.repeats + y.repeats)
        for x, y in zip(left.columns, right.columns, strict=True)
    ]
    return result(f"{left.sql} {builder.pick(*SET_OPERATORS)} {right.sql}", columns, left.rows + right.rows)


def set_operation(builder, depth):
    kinds = [builder.pick(*[("int",)] * 4, NUMBERS, ("text",), ("date",)) for _ in range(builder.pick(1, 1, 2, 2, 3))]
    return combine(builder, min(depth, 1), kinds, builder.pick(2, 2, 3, 4) if depth == builder.top_depth else 2)
