"""Named queries: common table expressions and views."""

from dataclasses import replace

from .model import Column, Relation, Unsuitable


def heading(builder, prefix, query):
    """Returns the name of a query with an optional column list, and the relation that the name stands for."""
    name = builder.name(prefix)
    relation = replace(query, sql=name)
    # MySQL 8.4 loses the column list of a query with ROLLUP (error 1054).
    if builder.chance(0.7) or "ROLLUP" in query.sql:
        return name, relation
    names = [f"p{index}" for index in range(len(query.columns))]
    return f"{name} ({', '.join(names)})", relation.renamed(names)


def recursive(builder):
    """Returns the definition of a recursive CTE, and its relation."""
    name, start, step = builder.name("r"), builder.table(), builder.table()
    first, edge, target = builder.column(start, "int"), builder.column(step, "int"), builder.column(step, "int")
    # The anchor determines the column types, so they must hold every later value.
    anchor = f"SELECT CAST({first.sql} AS SIGNED), 0 FROM {start.sql} WHERE {builder.simple_condition(start)}"
    levels, follow = builder.pick(1, 2, 3), f"{step.sql} ON {edge.sql} = {name}.n"
    body, rows = builder.pick(
        (f"SELECT 1, 0 UNION ALL SELECT n + 2, level + 1 FROM {name} WHERE n < {3 * levels}", 6),
        (f"{anchor} UNION ALL SELECT n + 1, level + 1 FROM {name} WHERE level < {levels}", start.rows * (levels + 1)),
        *[
            (
                f"{anchor} {union} SELECT {target.sql}, level + 1 FROM {name} {join} {follow} WHERE level < {levels}",
                start.rows * (levels + 1) * edge.repeats**levels,
            )
            for union, join in (("UNION ALL", "JOIN"), ("UNION", "JOIN"), ("UNION ALL", "LEFT JOIN"))
        ],
        # Only the removal of duplicates ends these.
        (f"{anchor} UNION SELECT {target.sql}, 1 FROM {name} JOIN {follow}", start.rows + step.rows),
        (
            f"{anchor} UNION SELECT {target.sql}, 0 FROM {name} JOIN {follow} UNION SELECT n % 2, 1 FROM {name}",
            start.rows + step.rows + 4,
        ),
    )
    # A chain through a large table can be longer than cte_max_recursion_depth.
    if builder.large and "level <" not in body:
        raise Unsuitable
    relation = Relation(name, (replace(first, sql="n", repeats=rows), Column("level", "int", rows)), rows)
    return f"{name} (n, level) AS ({body})", builder.bounded(relation)


def with_clause(builder):
    """Returns a WITH clause, and makes its tables available to the builder. Each can read the earlier ones."""
    definitions, keyword = [], "WITH"
    for _ in range(builder.pick(1, 1, 2, 3)):
        if builder.chance(0.3):
            (definition, relation), keyword = recursive(builder), "WITH RECURSIVE"
        else:
            query = builder.pick(*builder.shapes)(builder, builder.pick(0, 0, 1))
            name, relation = heading(builder, "q", query)
            definition = f"{name} AS ({query.sql})"
        definitions.append(definition)
        builder.named.append(relation)
    return f"{keyword} {', '.join(definitions)} "


def with_ctes(builder, depth):
    visible = list(builder.named)
    clause = with_clause(builder)
    query = builder.pick(*builder.shapes)(builder, depth)
    builder.named = visible
    return replace(query, sql=clause + query.sql)


def nested_ctes(builder, depth):
    """Returns a query over a derived table that has its own WITH clause."""
    visible = list(builder.named)
    clause = with_clause(builder)
    inner = with_ctes(builder, 0).parenthesized().aliased(builder.name("t"))
    where = builder.where(inner, depth - 1)
    builder.named = visible
    sql = f"{clause}SELECT * FROM {inner.sql}{where}"
    return replace(inner, sql=sql, ordered=False).renamed(column.name for column in inner.columns)


def view(builder, number):
    """Returns the statement that creates or replaces a view, and its relation."""
    builder.parameters = False
    query = builder.pick(*builder.shapes)(builder, builder.pick(0, 1))
    builder.names = number
    name, relation = heading(builder, "v", query)
    return f"CREATE OR REPLACE VIEW {name} AS {query.sql}", relation
