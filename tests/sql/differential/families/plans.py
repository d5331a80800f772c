"""Plan equivalence: one statement over tables with the same rows and different indexes, with and without pushdown.

MySQL runs only the unindexed form, because its own results can depend on the index.
"""

from ..case import NO_REWRITES, Case, Setup, shuffled_forever, table
from ..values import ALL_COLUMNS, CONSTANTS, TYPES, boundary_rows, near, operand, stored_values
from .expressions import COMPARISONS

INDEXES = {
    "indexed": "PRIMARY KEY (id), KEY (c)",
    "leading_part": "PRIMARY KEY (id), KEY (c, g)",
    "second_part": "PRIMARY KEY (id), KEY (g, c)",
}
UNIQUE_INDEXES = {
    "keyed": "PRIMARY KEY (c)",
    "key_part": "PRIMARY KEY (g, c)",
    "unique_key": "PRIMARY KEY (id), UNIQUE (c)",
}
NOT_INDEXABLE = ("text", "blob", "json")


def condition(rng, name, depth=1):
    if depth and rng.random() < 0.35:
        a, b = condition(rng, name, depth - 1), condition(rng, name, depth - 1)
        return rng.choice([f"{a} AND {b}", f"{a} OR {b}", f"NOT ({a})", f"g = 1 AND {a}", f"g IN (2, 0) AND {a}"])
    a, b = ((near(rng, name) if rng.random() < 0.85 else operand(rng, rng.choice(CONSTANTS))).sql for _ in range(2))
    operator, negated = rng.choice(COMPARISONS), rng.choice(["", "", "NOT "])
    forms = [f"c = {a}", f"c {operator} {a}", f"{a} {operator} c", f"c {negated}IN ({a}, {b})"] * 2
    forms += [f"c {negated}BETWEEN {a} AND {b}", f"c IS {negated}NULL", f"(g, c) IN ((0, {a}), (1, {b}))"]
    return rng.choice([*forms, f"(g, c) {operator} (1, {a})", f"c LIKE '{rng.choice('aA12')}%'"])


def statement(rng, name):
    """Returns a feature, a statement with the placeholders <table> and <where>, and its condition."""
    source, way = "FROM <table> t WHERE <where>", rng.choice(["", " DESC"])
    limit = rng.choice(["", " LIMIT 1", " LIMIT 3", " LIMIT 2, 3"])
    other = f"c_{rng.choice([name, rng.choice(list(TYPES))])}"
    filters = [("filter", f"SELECT c, id {source}")] * 6 + [
        ("DELETE", f"DELETE {source}"),
        ("UPDATE", "UPDATE <table> t SET n = n + 1 WHERE <where>"),
    ]
    shapes = [
        ("ORDER BY", f"SELECT c, id {source} ORDER BY c{way}, id{rng.choice([way, way, ''])}{limit}"),
        ("ORDER BY", f"SELECT c {source} ORDER BY c{way}{limit}"),
        ("ORDER BY", f"SELECT g, c {source} ORDER BY g{way}, c{way}{limit}"),
        ("DISTINCT", f"SELECT DISTINCT c {source} ORDER BY c{way}{limit}"),
        ("DISTINCT", f"SELECT DISTINCT g {source} ORDER BY g{way}{limit}"),
        ("DISTINCT", f"SELECT DISTINCT c, g {source} ORDER BY c{way}, g{way}{limit}"),
        ("GROUP BY", f"SELECT c, COUNT(*), SUM(id) {source} GROUP BY c ORDER BY c{way}{limit}"),
        ("GROUP BY", f"SELECT g, MIN(c), MAX(c), COUNT(DISTINCT c) {source} GROUP BY g"),
        ("aggregate", f"SELECT {rng.choice(['MIN(c)', 'MAX(c)', 'COUNT(c)', 'MIN(c), MAX(c)'])} {source}"),
        ("DELETE LIMIT", f"DELETE {source} ORDER BY c{way}, id{way} LIMIT 2"),
    ]
    joins = [
        ("join", f"SELECT {other}, c FROM v {rng.choice(['', 'LEFT '])}JOIN <table> t ON <where>", f"c = {other}"),
        ("subquery", f"SELECT c {source}", f"c {rng.choice(['', 'NOT '])}IN (SELECT {other} FROM v WHERE id < 6)"),
        ("subquery", f"SELECT {other}, (SELECT COUNT(*) {source}) FROM v", f"c {rng.choice('=<')} {other}"),
    ]
    if rng.random() < 0.15:
        return rng.choice(joins)
    if rng.random() < 0.5:
        return *rng.choice(filters), condition(rng, name)
    a, b = rng.sample(stored_values(name), 2)
    simple = ["1", "1", "g = 1", "g IN (2, 0)", "id % 2", f"c > {a}", f"c <= {a}", f"c IN ({a}, {b})"]
    return *rng.choice(shapes), rng.choice(simple)


def case(rng, name, indexes):
    feature, template, where = statement(rng, name)
    writes = not template.startswith("SELECT")

    def variant(source, predicate):
        sql = template.replace("<table>", source).replace("<where>", predicate)
        contents = f"SELECT c, id, n FROM {source}" if writes else ""
        return Case(feature, f"{sql} /* {name} */", (name,), "ORDER BY" in sql, contents=contents, rollback=writes)

    plain = variant("plain", where)
    plain.plans = {index: variant(index, where) for index in indexes}
    # Data nodes do not evaluate IF, and they group only rows that they filter completely.
    plain.plans["no pushdown"] = variant("plain", f"IF({where}, t.id + 1, 0)")
    return plain


def generate(rng):
    yield NO_REWRITES
    yield Setup(table("v", ALL_COLUMNS, boundary_rows(rng)))
    for name in shuffled_forever(rng, TYPES):
        unique = rng.random() < 0.5
        values = stored_values(name)
        if not unique:
            values += [*rng.choices(values, k=4), "NULL", "NULL"]
        rng.shuffle(values)
        rows = [(index, rng.randrange(3), value, 0) for index, value in enumerate(values)]
        columns = f"id INT, g INT, c {TYPES[name].declaration}, n INT"
        indexes = {} if name in NOT_INDEXABLE else UNIQUE_INDEXES if unique else INDEXES
        if TYPES[name].form == "double":
            # Twofold refuses floating-point columns in a primary key.
            indexes = {index: keys for index, keys in indexes.items() if "PRIMARY KEY (id)" in keys}
        yield Setup(table("plain", f"{columns}, PRIMARY KEY (id)", rows))
        for index, keys in indexes.items():
            yield Setup(table(index, f"{columns}, {keys}", rows), twofold_only=True)
        for _ in range(40):
            yield case(rng, name, indexes)
