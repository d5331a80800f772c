"""Query shapes: joins, subqueries, derived tables, groups, DISTINCT, UNION, ORDER BY and LIMIT.

Values are small, so that a difference comes from the shape and not from a conversion.
"""

import re

from ..case import NO_REWRITES, Case, Setup, refill, table
from .expressions import COMPARISONS

COLUMNS = "id INT NOT NULL, k INT, n INT NOT NULL, s VARCHAR(10), d DECIMAL(8,2)"
# The keys of each table's indexed twin, which only Twofold has.
KEYS = {
    "a": "PRIMARY KEY (id), KEY (k), KEY (s, d)",
    "b": "PRIMARY KEY (n, id), KEY (k, n), UNIQUE (id)",
    "c": "PRIMARY KEY (id), KEY (n), KEY (d)",
}
TABLE = re.compile(r"<([abc])>")


def random_rows(rng):
    pools = [0, 1, 1, 2, 3, 7, "NULL"], range(4), ["'x'", "'y'", "'3'", "''", "NULL"], [0.25, 1, 1.5, 2, "NULL"]
    return [(key, *map(rng.choice, pools)) for key in rng.sample(range(9), rng.choice([0, 1, *[5, 6, 7] * 4]))]


class Builder:
    """Builds one statement. A scope is a list of table aliases, each of which has COLUMNS."""

    def __init__(self, rng, tables="abc"):
        self.rng, self.tables, self.aliases = rng, tables, 0

    def pick(self, *choices):
        return self.rng.choice(choices)

    def column(self, scope):
        return f"{self.pick(*scope)}.{self.pick('id', 'k', 'k', 'n', 'n', 'd')}"

    def number(self, scope):
        column = self.column(scope)
        return self.pick(*[column] * 7, f"{column} + 1", f"COALESCE({column}, 2)")

    def tie(self, left, right):
        x, y, a, b = self.pick(*left), self.pick(*right), self.number(left), self.number(right)
        return self.pick(
            *[f"{a} = {b}", f"{b} = {a}"] * 2,
            f"{a} {self.pick(*COMPARISONS)} {b}",
            f"{x}.s = {y}.s",
            f"{x}.k <=> {y}.k",
            f"{x}.k = {y}.n AND {x}.id = {y}.id",
            f"{a} = {b} AND {self.condition(left + right, 0)}",
            f"({a} > {b} OR {x}.s = {y}.s)",
            f"{a} IN ({y}.k, {y}.n)",
            self.condition(left + right, 0),
        )

    def condition(self, scope, depth):
        a, n, negated = self.number(scope), self.rng.randrange(4), self.pick("", "NOT ")
        if depth and self.rng.random() < 0.3:
            left, right = self.condition(scope, depth), self.condition(scope, 0)
            # MySQL 8.4 evaluates NOT (NOT (x < ANY (...))) as if it had one NOT.
            prefix = "" if re.search(r"NOT \(.*(ANY|ALL)", left) else self.pick("", "", "NOT ")
            return f"{prefix}({left} {self.pick('AND', 'OR')} {right})"
        if depth and self.rng.random() < 0.5:
            inner, rest = self.subquery(scope, depth - 1)
            values, operator = f"(SELECT {self.number(inner)} {rest})", self.pick(*COMPARISONS[:-1])
            return self.pick(
                f"{a} {negated}IN {values}",
                f"{self.pick(*scope)}.s {negated}IN (SELECT {inner[0]}.s {rest})",
                f"{negated}EXISTS {values}",
                f"{a} {operator} {self.pick('ANY', 'ALL')} {values}",
                f"{a} {operator} {self.scalar(scope, depth - 1)}",
            )
        return self.pick(
            f"{a} = {self.pick(n, f'?{{int {n}}}')}",
            f"{a} {self.pick(*COMPARISONS)} {n}",
            f"{a} IS {negated}NULL",
            f"{a} {negated}IN ({n}, {self.pick(1, 7, 'NULL')})",
            f"{a} {negated}BETWEEN {n} AND 3",
            f"{self.pick(*scope)}.s {self.pick(*COMPARISONS)} 'X'",
            self.pick("1", "1", "1 = 0", "NULL"),
        )

    def subquery(self, outer, depth):
        scope, source = self.source(self.pick(1, 1, 1, 2), 0)
        where = self.pick(self.tie(outer, scope), self.condition(scope, depth))
        if depth and self.rng.random() < 0.3:
            where += f" AND {self.condition(scope + outer, depth)}"
        return scope, f"FROM {source} WHERE {where}"

    def scalar(self, outer, depth):
        scope, rest = self.subquery(outer, depth)
        first = f"(SELECT {self.column(scope)} {rest} ORDER BY 1{self.pick('', ' DESC')} LIMIT {self.pick(1, '1, 1')})"
        return self.pick(f"(SELECT {self.aggregate(scope)} {rest})", first)

    def aggregate(self, scope):
        function = self.pick("COUNT", "SUM", "MIN", "MAX", "AVG")
        return self.pick("COUNT(*)", *[f"{function}({self.pick('', '', 'DISTINCT ')}{self.number(scope)})"] * 4)

    def factor(self, depth):
        self.aliases += 1
        alias, name = f"t{self.aliases}", f"<{self.pick(*self.tables)}>"
        if depth and self.rng.random() < 0.2:
            name = self.pick(
                f"(SELECT * FROM {name} z WHERE {self.condition(['z'], 0)})",
                f"(SELECT * FROM {name} ORDER BY k DESC, id LIMIT 3)",
                f"(SELECT id, 1 AS k, COALESCE(k, 0) AS n, s, d FROM {name})",
                f"(SELECT MIN(id) AS id, k, COUNT(*) AS n, MAX(s) AS s, SUM(d) AS d FROM {name} GROUP BY k)",
                f"(SELECT * FROM {name} UNION SELECT * FROM <{self.pick(*self.tables)}>)",
            )
        return [alias], f"{name} {alias}"

    def source(self, count, depth):
        if count == 1:
            return self.factor(depth)
        split = self.rng.randrange(1, count)
        (left, a), (right, b) = self.source(split, depth), self.source(count - split, depth)
        b = f"({b})" if len(right) > 1 else b
        if self.rng.random() < 0.12:
            return left + right, f"{a} {self.pick('', 'INNER ', 'CROSS ')}JOIN {b}"
        return left + right, f"{a} {self.pick('', 'LEFT ', 'LEFT ', 'RIGHT ')}JOIN {b} ON {self.tie(left, right)}"

    def select(self, width, depth):
        scope, source = self.source(self.pick(1, 1, 2, 2, 2, 3, 4), depth)
        where = self.pick("", *[f" WHERE {self.condition(scope, depth)}"] * 2)
        if len(scope) < 3 and self.rng.random() < 0.1:
            more, factor = self.factor(0)
            source, where, scope = f"{source}, {factor}", f" WHERE {self.tie(scope, more)}", scope + more
        feature, items = "join" if len(scope) > 1 else "table", [self.number(scope) for _ in range(width)]
        if self.rng.random() < 0.3:
            feature, keys = "GROUP BY", items[: self.rng.randint(0, width)]
            items = keys + [self.aggregate(scope) for _ in items[len(keys) :]]
            keys += self.pick([], [], [f"{scope[-1]}.s"])
            where += f" GROUP BY {', '.join(keys)}" if keys else ""
            where += self.pick("", "", f" HAVING {self.aggregate(scope)} > 1")
        elif depth and self.rng.random() < 0.25:
            feature, items[-1] = "subquery", self.pick(self.scalar(scope, 0), self.condition(scope, 1))
        items = ", ".join(f"{item} AS o{index}" for index, item in enumerate(items))
        return feature, f"SELECT {self.pick('', '', '', 'DISTINCT ')}{items} FROM {source}{where}"

    def order(self, width):
        """Sorts by every output column, so that LIMIT has one right answer."""
        keys = [self.pick(f"o{index}", str(index + 1)) + self.pick("", " DESC") for index in range(width)]
        self.rng.shuffle(keys)
        limit = self.pick(0, 1, 3, 5, "1, 2", "4 OFFSET 2", "?{int 2}", "2, 18446744073709551615")
        return f" ORDER BY {', '.join(keys)}{self.pick('', f' LIMIT {limit}')}"

    def union(self, width, parts):
        if parts == 1:
            _, sql = self.select(width, 0)
            return self.pick(sql, sql, f"({sql})", f"({sql}{self.order(width)})")
        split = self.rng.randrange(1, parts)
        left, right = self.union(width, split), self.union(width, parts - split)
        return f"{left} UNION {self.pick('', 'ALL ')}{f'({right})' if parts - split > 1 else right}"

    def common_columns(self):
        def factor(alias):
            columns = ["k", "n", *self.rng.sample(["id", "s", "d"], self.pick(0, 1))]
            self.rng.shuffle(columns)
            name = f"<{self.pick(*self.tables)}>"
            return f"{self.pick(name, '(SELECT ' + ', '.join(columns) + f' FROM {name})')} {alias}"

        source = factor("x")
        for alias in self.pick("y", "y", "yz"):
            join = f"{self.pick('', 'LEFT ', 'RIGHT ')}JOIN {factor(alias)}"
            source += self.pick(f" NATURAL {join}", f" {join} USING ({self.pick('k', 'n, k', 'k, n')})")
        where = self.pick("", " WHERE k > 0", " WHERE y.k IS NULL")
        return f"SELECT {self.pick('*', '*', 'k, x.k, y.k', 'y.*, k')} FROM {source}{where}"

    def query(self):
        """Returns a feature, a query, and whether its rows are ordered."""
        width, draw = self.pick(1, 2, 2, 3), self.rng.random()
        if draw < 0.08:
            return "USING", self.common_columns(), False
        if draw < 0.2:
            feature, sql = "UNION", self.union(width, self.pick(1, 2, 2, 3))
        else:
            feature, sql = self.select(width, self.pick(0, 1, 1, 2))
        order = self.pick("", self.order(width))
        return feature, sql + order, bool(order)


def write(rng):
    """Returns a statement that changes table `a` according to the other tables."""
    builder = Builder(rng, "bc")
    where = builder.condition(["x"], 1)
    return builder.pick(
        f"DELETE FROM <a> x WHERE {where}",
        f"UPDATE <a> x SET d = {builder.scalar(['x'], 0)} WHERE {where}",
        f"UPDATE <a> x SET k = k + 1, d = k WHERE {where} ORDER BY k DESC, id LIMIT 2",
        f"INSERT INTO <a> SELECT id + 10, k, n, s, d FROM <{builder.pick('a', 'b')}> x WHERE {where}",
    )


def case(rng):
    feature, sql, ordered = ("write", write(rng), False) if rng.random() < 0.1 else Builder(rng).query()

    def variant(suffix):
        contents = f"SELECT * FROM a{suffix}" if feature == "write" else ""
        text = TABLE.sub(rf"\1{suffix}", sql)
        return Case(feature, text, ordered=ordered, contents=contents, rollback=bool(contents))

    plain = variant("")
    plain.plans = {"indexed": variant("_indexed")}
    return plain


def generate(rng):
    yield NO_REWRITES
    for name, keys in KEYS.items():
        yield Setup(table(name, f"{COLUMNS}, PRIMARY KEY (id)"))
        yield Setup(table(f"{name}_indexed", f"{COLUMNS}, {keys}"), twofold_only=True)
    while True:
        for name in KEYS:
            rows = random_rows(rng)
            yield Setup(refill(name, rows))
            yield Setup(refill(f"{name}_indexed", rows), twofold_only=True)
        for _ in range(100):
            yield case(rng)
