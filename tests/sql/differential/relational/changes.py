"""UPDATE, DELETE and INSERT that read several tables. Each function returns a statement and the tables that it changes."""

from dataclasses import replace

from .model import Link, joined, listed


def target(builder):
    """Returns a table and its aliased form. Subqueries can no longer read it, since MySQL forbids that (error 1093)."""
    table = builder.pick(*builder.tables)
    builder.tables = [other for other in builder.tables if other is not table]
    return table, table.aliased(builder.name("t"))


def alias(relation):
    return relation.columns[0].sql.partition(".")[0]


def first_rows(builder, scope):
    if builder.chance(0.5):
        return ""
    keys = dict.fromkeys([*builder.some(scope.columns, 0, 2), scope.columns[0]])
    return f" ORDER BY {builder.sort_keys(keys)} LIMIT {builder.pick(0, 1, 2, 3, 600)}"


def update(builder):
    table, scope = target(builder)
    value = builder.scalar(scope, 1, "int") if builder.chance(0.6) else builder.value(scope, "int")
    more = builder.pick("", "", f", s = {builder.pick('NULL', 'k', 'CONCAT(id, g)')}")
    where = f" WHERE {builder.condition(scope, 2)}" if builder.chance(0.85) else ""
    return f"UPDATE {scope.sql} SET k = {value.sql}{more}{where}{first_rows(builder, scope)}", [table]


def delete(builder):
    table, scope = target(builder)
    return f"DELETE FROM {scope.sql} WHERE {builder.condition(scope, 2)}{first_rows(builder, scope)}", [table]


def join_with_targets(builder):
    """Returns a join, and the one or two of its tables to change, each with its aliased form."""
    targets = [target(builder) for _ in range(builder.pick(1, 1, 2))]
    factors = [aliased for _, aliased in targets]
    if builder.chance(0.15):
        factors.append(targets[0][0].aliased(builder.name("t")))
    # MySQL has no hash joins in these statements, so it is slow to join large derived tables.
    depth = 0 if builder.large else 1
    factors += [builder.factor(depth) for _ in range(builder.pick(0, 1) + (len(factors) == 1))]
    builder.rng.shuffle(factors)
    return builder.join(len(factors), depth, factors.pop), targets


def update_join(builder):
    """The new values come from the row itself, so it does not matter which of its partners is found first."""
    scope, targets = join_with_targets(builder)
    changes = [f"{alias(own)}.k = {builder.value(own, 'int').sql}" for _, own in targets]
    return f"UPDATE {scope.sql} SET {', '.join(changes)}{builder.where(scope, 1)}", [table for table, _ in targets]


def update_from(builder):
    """Copies a value from the only partner of each row."""
    (table, own), source = target(builder), builder.table()
    if builder.chance(0.4):
        sql = f"(SELECT g AS id, COUNT(*) AS g, MAX(k) AS k, MIN(u) AS u FROM {table.sql} x GROUP BY x.g)"
        source = replace(table, sql=sql, columns=table.columns[:4]).aliased(builder.name("t"))
    reference = builder.column(own, "int")
    link = Link(f"{alias(source)}.id = {reference.sql}", 1, reference.repeats)
    scope = joined(f"{own.sql} {builder.pick('JOIN', 'LEFT JOIN')} {source.sql} ON {link.sql}", own, source, link)
    return f"UPDATE {scope.sql} SET {alias(own)}.k = {builder.value(scope, 'int').sql}{builder.where(scope, 1)}", [
        table
    ]


def delete_join(builder):
    scope, targets = join_with_targets(builder)
    names = ", ".join(alias(own) for _, own in targets)
    head = builder.pick(f"DELETE {names} FROM", f"DELETE FROM {names} USING")
    return f"{head} {scope.sql}{builder.where(scope, 1)}", [table for table, _ in targets]


def insert_select(builder):
    """Inserts copies of rows of the target, which must not be read again."""
    table = builder.pick(*builder.tables)
    own, other = table.aliased(builder.name("t")), builder.factor(1)
    identity, group, _, _, *rest = own.columns
    # Enough rows for two batches of writes.
    part = f"{identity.sql} < 600"
    if builder.chance(0.5):
        source, k = f"{own.sql} WHERE {part} AND {builder.condition(own, 2)}", builder.item(own, 1)
    else:
        link = builder.link(own, other, 0)
        source = (
            f"{own.sql} LEFT JOIN {other.sql} ON {link.sql} WHERE {part} GROUP BY {listed([identity, group, *rest])}"
        )
        k = builder.aggregate(other, "int")
    values = f"{identity.sql} + 10000, {group.sql}, {k.sql if k.kind == 'int' else 0}, NULL, {listed(rest)}"
    return f"INSERT INTO {table.sql} SELECT {values} FROM {source}", [table]
