"""Window functions. A function that can tell peers apart gets an order without ties."""

from dataclasses import replace

from .model import COMPARABLE, NUMBERS, VISIBLE, Column, Relation, listed, result, select_list


def frame(builder, unit, offsets):
    """Returns a frame clause. Its bounds are in order, but two offsets on one side can make the frame empty."""
    start, end = sorted([builder.rng.randrange(4), builder.rng.randrange(1, 5)])
    if not offsets:
        start, end = builder.pick(0, 2), builder.pick(2, 4)

    def bound(position):
        offset = builder.pick(*offsets or [0])
        bounds = ["UNBOUNDED PRECEDING", f"{offset} PRECEDING", "CURRENT ROW", f"{offset} FOLLOWING"]
        return [*bounds, "UNBOUNDED FOLLOWING"][position]

    if end == 2 and builder.chance(0.5):
        return f" {unit} {bound(start)}"
    return f" {unit} BETWEEN {bound(start)} AND {bound(end)}"


def framed_aggregate(builder, scope):
    item = builder.aggregate(scope)
    if builder.chance(0.15):
        item = Column(f"AVG({builder.value(scope, *NUMBERS).sql})", "other", scope.rows)
    return replace(item, sql=item.sql.replace("DISTINCT ", ""))


def over_peers(builder, scope):
    """Returns a call that has one value for all peers, and its ORDER BY and frame."""
    keys = builder.some(scope.of_kind(*COMPARABLE), 0, 2)
    order = f"ORDER BY {builder.sort_keys(keys)}" if keys else ""
    if builder.chance(0.35):
        function, kind = builder.pick(("RANK", "int"), ("DENSE_RANK", "int"), ("PERCENT_RANK", ""), ("CUME_DIST", ""))
        return Column(f"{function}()", kind or "other", scope.rows), order
    offsets = {"int": [0, 1, 2], "decimal": [0, 1, "0.5"], "date": ["INTERVAL 1 DAY", "INTERVAL 1 MONTH"]}
    if builder.chance(0.7):
        order += frame(builder, "RANGE", offsets.get(keys[0].kind) if len(keys) == 1 else None)
    return framed_aggregate(builder, scope), order


def over_rows(builder, scope, identity):
    """Returns a call that depends on the position of each row, and its ORDER BY and frame."""
    keys = [*builder.some(scope.of_kind(*COMPARABLE), 0, 1), *identity]
    order, x = f"ORDER BY {builder.sort_keys(dict.fromkeys(keys))}", builder.value(scope)
    x = replace(x, repeats=scope.rows)
    draw = builder.rng.random()
    if draw < 0.25:
        return Column(builder.pick("ROW_NUMBER()", f"NTILE({builder.pick(1, 2, 3, 10)})"), "int", scope.rows), order
    if draw < 0.45:
        default = f", {builder.pick(0, builder.column(scope, 'int').sql)}" if x.kind == "int" else ""
        arguments = builder.pick("", f", {builder.pick(0, 1, 2, 9)}", f", {builder.pick(1, 2)}{default}")
        return replace(x, sql=f"{builder.pick('LAG', 'LEAD')}({x.sql}{arguments})"), order
    order += frame(builder, "ROWS", [0, 1, 1, 2, 30]) if builder.chance(0.85) else ""
    if draw < 0.7:
        call = builder.pick(
            f"FIRST_VALUE({x.sql})", f"LAST_VALUE({x.sql})", f"NTH_VALUE({x.sql}, {builder.pick(1, 2, 3)})"
        )
        return replace(x, sql=call), order
    return framed_aggregate(builder, scope), order


def rows_to_number(builder, depth):
    """Returns a scope, and the columns that tell its rows apart."""
    scope = builder.base_tables(depth)
    if builder.chance(0.8):
        return scope, [column for column in scope.columns if column.name == "id"]
    keys = builder.some(scope.of_kind(*VISIBLE), 1, 2)
    columns = (*keys, builder.aggregate(scope, "int"), builder.aggregate(scope))
    return Relation(scope.sql + builder.group_by(keys), columns, scope.rows), keys


def windowed(builder, depth):
    scope, identity = rows_to_number(builder, depth)
    items, definitions = [*builder.some(identity, 0, 2), builder.value(scope)], []
    for _ in range(builder.pick(1, 1, 2, 3)):
        call, order = over_peers(builder, scope) if builder.chance(0.45) else over_rows(builder, scope, identity)
        # Conditions of an enclosing query can be pushed down only if they are on a column that partitions every window.
        keys = builder.pick(
            [], [items[0]] * (items[0] in scope.columns), builder.some(scope.of_kind(*COMPARABLE), 1, 2)
        )
        partition = f"PARTITION BY {listed(keys)} " if keys else ""
        window = f"({(partition + order).strip()})"
        if builder.chance(0.2):
            name = builder.name("w")
            definition, window = builder.pick((window, name), (f"({partition.strip()})", f"({name} {order})"))
            definitions.append(f"{name} AS {definition}")
        plus = " + 1" if call.kind == "int" and builder.chance(0.1) else ""
        items.append(replace(call, sql=f"{call.sql} OVER {window}{plus}"))
    clause = f" WINDOW {', '.join(definitions)}" if definitions else ""
    modifier = "DISTINCT " if builder.chance(0.05) else ""
    return result(f"SELECT {modifier}{select_list(items)} FROM {scope.sql}{clause}", items, scope.rows)
