"""Grouped queries."""

from dataclasses import replace

from .model import COMPARABLE, NUMBERS, VISIBLE, Column, Relation, Unsuitable, joined, listed, result, select_list


def group_concat(builder, scope):
    parts = builder.some(scope.of_kind(*VISIBLE), 1, 2)
    if builder.chance(0.3):
        arguments = f"DISTINCT {listed(parts)} ORDER BY {builder.sort_keys(parts)}"
    else:
        arguments = f"{listed(parts)} ORDER BY {builder.sort_keys([*builder.some(scope.columns, 0, 1), *parts])}"
    separator = builder.pick("", "", " SEPARATOR ''", " SEPARATOR '; '")
    return f"GROUP_CONCAT({arguments}{separator})"


def aggregate(builder, scope):
    """Returns any aggregate, including those whose values are not compared with others."""
    draw = builder.rng.random()
    if draw < 0.1:
        return Column(group_concat(builder, scope), "other", scope.rows)
    if draw < 0.2:
        return Column(f"COUNT(DISTINCT {listed(builder.some(scope.of_kind(*COMPARABLE), 2, 3))})", "int", scope.rows)
    if draw < 0.3:
        # MySQL rounds an average only when it stores or returns it, so comparisons with one depend on the plan.
        return Column(f"AVG({builder.pick('', 'DISTINCT ')}{builder.value(scope, *NUMBERS).sql})", "other", scope.rows)
    return builder.aggregate(scope)


def having(builder, scope, keys, depth):
    if builder.chance(0.65):
        return ""
    visible = tuple(key for key in keys if key.kind in VISIBLE and key in scope.columns)
    if visible and builder.chance(0.5):
        return f" HAVING {builder.condition(Relation('', visible, scope.rows), depth)}"
    return f" HAVING {builder.simple_condition(Relation('', (builder.aggregate(scope),), scope.rows))}"


def grouped(builder, depth):
    scope = builder.source(depth)
    keys = builder.some(scope.of_kind(*COMPARABLE), 0, 2)
    if not keys and builder.chance(0.4):
        keys = [builder.value(scope, "int")]
    shown = [key for key in keys if key.kind in VISIBLE and builder.chance(0.9)]
    items = [replace(key, repeats=1) if len(keys) == 1 else key for key in shown]
    items += [aggregate(builder, scope) for _ in range(builder.rng.randint(not items, 3))]
    if shown and shown[0] in scope.columns and depth and builder.chance(builder.style.subqueries / 2):
        items.append(builder.scalar(Relation("", (shown[0],), scope.rows), depth - 1, "int"))
    clauses = f"{builder.group_by(keys)}{having(builder, scope, shown, depth)}"
    modifier = "DISTINCT " if builder.chance(0.05) else ""
    return result(f"SELECT {modifier}{select_list(items)} FROM {scope.sql}{clauses}", items, scope.rows if keys else 1)


def rollup(builder, depth):
    # MySQL 8.4 omits the total if it groups a derived table that it knows to have one row, so this reads only base tables.
    scope = builder.base_tables(depth)
    if not (keys := builder.some(scope.of_kind(*VISIBLE), 1, 3)):
        raise Unsuitable
    rows = scope.rows * len(keys) + 1
    items = [*keys, *(aggregate(builder, scope) for _ in range(builder.pick(1, 2)))]
    flags = [f"GROUPING({listed(builder.some(keys, 1, 2))})" for _ in range(2)]
    if builder.chance(0.6):
        items.append(Column(builder.pick(flags[0], flags[0], f"IF({flags[0]}, -1, COUNT(*))"), "int", rows))
    condition = builder.pick(
        f"{flags[1]} = {builder.pick(0, 1)}", "COUNT(*) > 1", f"{keys[0].sql} IS {builder.pick('', 'NOT ')}NULL"
    )
    clauses = f"{builder.group_by(keys)} WITH ROLLUP{builder.pick('', '', f' HAVING {condition}')}"
    items = [replace(item, repeats=rows) for item in items]
    return result(f"SELECT {select_list(items)} FROM {scope.sql}{clauses}", items, rows)


def dependent(builder, _depth):
    """Returns a query that selects columns which its GROUP BY key determines. A few select others, and must fail."""
    owner, other = builder.table(), builder.table()
    by_name = {column.name: column for column in owner.columns}
    keys = [by_name[name] for name in (builder.pick(*owner.keys) if builder.chance(0.93) else builder.pick("u", "g"))]
    determined = owner.of_kind(*VISIBLE)
    link, kind = builder.link(owner, other, 0), builder.pick("JOIN", "LEFT JOIN")
    if ("id",) in other.keys and builder.chance(0.4):
        reference = builder.column(owner, "int")
        link = replace(link, sql=f"{other.columns[0].sql} = {reference.sql}", per_left=1, per_right=reference.repeats)
        determined += other.of_kind(*VISIBLE)
    scope = joined(f"{owner.sql} {kind} {other.sql} ON {link.sql}", owner, other, link)
    # An equality with a constant would determine further columns.
    where = builder.pick("", f" WHERE {builder.column(scope, 'int').sql} > 1")
    items = [*builder.some(determined, 1, 3), builder.aggregate(scope)]
    return result(f"SELECT {select_list(items)} FROM {scope.sql}{where}{builder.group_by(keys)}", items, owner.rows)
