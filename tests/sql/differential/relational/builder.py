"""The parts that all query shapes share: values, conditions, joins, subqueries and ORDER BY."""

from dataclasses import dataclass, replace

from .model import COMPARABLE, NUMBERS, VISIBLE, Column, Link, Relation, Unsuitable, joined, listed

COMPARISONS = ["=", "<>", "<", "<=", ">", ">="]


@dataclass(frozen=True)
class Style:
    """The mix of constructs in a family."""

    # The numbers of tables in the outermost join.
    tables: tuple = (1, 1, 2, 2, 3)
    # The probabilities that a table is derived, and that a condition or a value is a subquery.
    derived: float = 0.15
    subqueries: float = 0.1
    # No join or correlated subquery can produce more rows than this.
    most_rows: int = 5000


class Builder:
    """Builds one statement. A scope is a Relation; `depth` is how many levels of queries may still be nested."""

    def __init__(self, rng, tables, style, shapes):
        self.rng, self.tables, self.style = rng, tables, style
        # Functions of (builder, depth) that return the query of a derived table.
        self.shapes = shapes
        # CTEs and views.
        self.named = []
        self.parameters = True
        # Comparing text with a number gives a warning, which is an error in a statement that writes.
        self.conversions = True
        self.names = 0
        self.top_depth = 2
        self.table_rows = max(table.rows for table in tables)
        self.large = self.table_rows > 500

    def pick(self, *choices):
        return self.rng.choice(choices)

    def chance(self, probability):
        return self.rng.random() < probability

    def some(self, items, least, most):
        return self.rng.sample(items, min(self.rng.randint(least, most), len(items)))

    def name(self, prefix):
        self.names += 1
        return f"{prefix}{self.names}"

    def bounded(self, relation):
        if relation.rows > self.style.most_rows:
            raise Unsuitable
        return relation

    def column(self, scope, *kinds):
        if not (columns := scope.of_kind(*kinds or COMPARABLE)):
            raise Unsuitable
        return self.pick(*columns)

    def constant(self, column):
        value = self.pick(*column.samples)
        return f"?{{int {value}}}" if column.kind == "int" and self.parameters and self.chance(0.08) else value

    def value(self, scope, *kinds):
        """Returns a column, or an expression of the same kind."""
        column = self.column(scope, *kinds or VISIBLE)
        if column.kind != "int" or self.chance(0.75):
            return column
        x, y = column.sql, self.column(scope, "int").sql
        sql = self.pick(f"{x} + 1", f"{x} * 2", f"{x} % 3", f"COALESCE({x}, 2)", f"IF({x} IS NULL, 1, {y})", "1 + 0")
        return replace(column, sql=sql, repeats=column.repeats if sql == f"{x} + 1" else scope.rows)

    def aggregate(self, scope, kind=None):
        """Returns an aggregate of this kind, or of any kind."""
        x, distinct = self.value(scope, *[kind] if kind else VISIBLE), self.pick("", "", "DISTINCT ")
        choices = [(f"MIN({x.sql})", x), (f"MAX({x.sql})", x)]
        if x.kind in NUMBERS and kind != "int":
            choices += [(f"SUM({distinct}{x.sql})", replace(x, kind="decimal"))] * 2
        if x.kind == "int":
            count = Column("", "int", 0)
            choices += [("COUNT(*)", count), (f"COUNT({distinct}{self.column(scope).sql})", count)] * 2
        sql, like = self.pick(*choices)
        return replace(like, sql=sql, repeats=scope.rows)

    def simple_condition(self, scope):
        column, negated = self.column(scope), self.pick("", "NOT ")
        x = self.value(scope, "int").sql if column.kind == "int" else column.sql
        a, b = self.constant(column), self.constant(column)
        return self.pick(
            *[f"{x} {self.pick(*COMPARISONS, '<>', '<=', '>=')} {a}"] * 6,
            f"{x} = {a}",
            *[f"{x} IS {negated}NULL"] * 2,
            f"{x} {negated}IN ({a}, {b}{self.pick('', '', '', ', NULL')})",
            f"{x} {negated}BETWEEN {a} AND {b}",
            f"NOT ({x} <=> {a})",
            f"({x} > {a}) IS {negated}{self.pick('TRUE', 'FALSE')}",
            f"{x} {self.pick(*COMPARISONS)} {self.column(scope, *COMPARABLE[column.kind]).sql}",
            self.pick(*["1 = 1"] * 4, "1 = 0", "NULL"),
        )

    def condition(self, scope, depth):
        if self.chance(0.3):
            operator = self.pick("AND", "OR", "OR")
            left, right = self.condition(scope, depth), self.condition(scope, depth if self.chance(0.3) else 0)
            # MySQL 8.4 evaluates NOT (NOT (x < ANY (...))) as if it had one NOT.
            negated = "" if "ANY" in left + right or "ALL" in left + right else self.pick("", "", "", "NOT ")
            return f"({negated}({left} {operator} {right}))" if negated else f"({left} {operator} {right})"
        if depth and self.chance(self.style.subqueries):
            return self.subquery_condition(scope, depth - 1)
        return self.simple_condition(scope)

    def where(self, scope, depth):
        return f" WHERE {self.condition(scope, depth)}" if self.chance(max(0.4, self.style.subqueries)) else ""

    def pair(self, left, right):
        """Returns comparable columns of two relations. Pairs with the same name are likeliest to be keys."""
        pairs = [(x, y) for x in left.of_kind(*COMPARABLE) for y in right.of_kind(*COMPARABLE[x.kind])]
        if self.large and left.rows * right.rows > 50_000:
            # MySQL cannot use an index for the others.
            pairs = [(x, y) for x, y in pairs if x.kind == y.kind]
        if not pairs:
            raise Unsuitable
        return self.pick(*self.pick(pairs, [(x, y) for x, y in pairs if x.name == y.name] or pairs))

    def any_link(self, left, right, depth):
        (x, y), (v, w) = self.pair(left, right), self.pair(left, right)
        equal = self.pick(f"{x.sql} = {y.sql}", f"{y.sql} = {x.sql}")
        if self.chance(0.75):
            link = Link(equal, y.repeats, x.repeats)
            if self.chance(0.75):
                return link
            both = self.pick(left, right, joined("", left, right, link))
            more = self.pick(f"{v.sql} = {w.sql}", f"{v.sql} {self.pick(*COMPARISONS)} {w.sql}", None, None)
            return replace(link, sql=f"{equal} AND {more or self.condition(both, depth)}")
        link = Link("", right.rows, left.rows)
        choices = [
            f"{x.sql} {self.pick(*COMPARISONS)} {y.sql}",
            f"{x.sql} <=> {y.sql}",
            f"({equal} OR {v.sql} = {w.sql})",
            f"({equal} OR {self.pick(x, y).sql} IS NULL)",
            f"({equal} AND {self.simple_condition(left)} OR {equal} AND {self.simple_condition(right)})",
            f"({x.sql}, {v.sql}) = ({y.sql}, {w.sql})",
            self.condition(joined("", left, right, link), depth),
        ]
        if left.of_kind("int") and right.of_kind("int"):
            a, b, c = (self.value(side, "int").sql for side in (left, right, right))
            choices += [f"{a} = {b}", f"{a} = {b}", f"{a} IN ({b}, {c})", f"{a} BETWEEN {b} AND {c}"]
        if self.conversions and left.of_kind("int") and right.of_kind("text"):
            choices.append(f"{self.column(left, 'int').sql} = {self.column(right, 'text').sql}")
        return replace(link, sql=self.pick(*choices))

    def link(self, left, right, depth):
        """Returns a condition that keeps the join of two relations within the limit."""
        for _ in range(10):
            link = self.any_link(left, right, depth)
            if joined("", left, right, link).rows <= self.style.most_rows:
                return link
        raise Unsuitable

    def table(self):
        table = self.pick(*self.tables)
        aliased = table.aliased(self.name("t"))
        if self.chance(0.92):
            return aliased
        purpose = self.pick("", "", "", " FOR JOIN")
        indexes = f"INDEX{purpose} ({', '.join(self.some(table.indexes, 1, 2))})"
        hint = self.pick(*[f"USE {indexes}", f"FORCE {indexes}", f"IGNORE {indexes}"] * 3, "USE INDEX ()")
        # MySQL needs its other indexes to join large tables quickly.
        return replace(aliased, sql=f"{aliased.sql} {f'IGNORE {indexes}' if self.large else hint}")

    def factor(self, depth):
        if self.named and self.chance(0.6):
            return self.pick(*self.named).aliased(self.name("t"))
        if depth and self.chance(self.style.derived):
            return self.pick(*self.shapes)(self, depth - 1).parenthesized().aliased(self.name("t"))
        return self.table()

    def join(self, count, depth, factor):
        if count == 1:
            return factor()
        split = self.pick(count - 1, self.rng.randrange(1, count))
        left, right = self.join(split, depth, factor), self.join(count - split, depth, factor)
        right = right.parenthesized() if count - split > 1 else right
        if self.chance(0.05):
            link = Link("", right.rows, left.rows)
            return self.bounded(joined(f"{left.sql} CROSS JOIN {right.sql}", left, right, link))
        link = self.link(left, right, depth)
        kind = self.pick(*["JOIN"] * 4, *["LEFT JOIN"] * 4, "RIGHT JOIN", "RIGHT JOIN", "STRAIGHT_JOIN")
        return joined(f"{left.sql} {kind} {right.sql} ON {link.sql}", left, right, link)

    def lateral(self, left, depth):
        inner, rest = self.correlated(left, depth)
        if self.chance(0.5):
            items, tail, rows = [self.aggregate(inner) for _ in range(2)], "", 1
        else:
            items, rows = [self.value(inner, "int"), self.value(inner)], self.pick(1, 2)
            tail = f" ORDER BY 1{self.pick('', ' DESC')}, 2 LIMIT {rows}"
        right = Relation(
            f"LATERAL (SELECT {items[0].sql} AS o0, {items[1].sql} AS o1 {rest}{tail})", tuple(items), rows
        )
        right = right.renamed(["o0", "o1"]).aliased(self.name("t"))
        on = self.pick("TRUE", self.simple_condition(right))
        sql = self.pick(f", {right.sql}", f" JOIN {right.sql} ON {on}", f" LEFT JOIN {right.sql} ON {on}")
        if tail:
            # MySQL 8.4 can apply an outer LIMIT before an inner join with a lateral table that is empty for some rows.
            sql = f" LEFT JOIN {right.sql} ON {on}"
        return self.bounded(joined(left.sql + sql, left, right, Link("", rows, left.rows)))

    def source(self, depth):
        """Returns a scope whose text is a FROM clause and perhaps a WHERE clause, without the word FROM."""
        count = self.pick(*self.style.tables if depth == self.top_depth else (1, 1, 2))
        comma = count > 1 and self.chance(0.15)
        scope = self.join(count - comma, depth, lambda: self.factor(depth))
        if comma:
            last = self.factor(depth)
            link = self.link(scope, last, 0)
            scope = joined(f"{scope.sql}, {last.sql}", scope, last, link)
            more = f" AND {self.condition(scope, depth)}" if self.chance(0.5) else ""
            return replace(scope, sql=f"{scope.sql} WHERE {link.sql}{more}")
        if depth and not self.is_many(scope) and self.chance(self.style.derived / 3):
            scope = self.lateral(scope, depth - 1)
        return replace(scope, sql=scope.sql + self.where(scope, depth))

    def base_tables(self, depth):
        """Like `source`, without derived tables, CTEs or views."""
        scope = self.join(self.pick(1, 1, 2, 3) if depth else 1, 0, self.table)
        return replace(scope, sql=scope.sql + self.where(scope, depth))

    def is_many(self, outer):
        """Whether a subquery would take too long if it ran for each row, so that it must be simple enough to be a join."""
        return self.large and outer.rows > 50

    def correlated(self, outer, depth, factor=None):
        """Returns the scope of a subquery, and its FROM and WHERE clauses. Most refer to the outer scope."""
        inner = self.join(self.pick(1, 1, 1, 2), 0, factor or (lambda: self.factor(depth)))
        if self.chance(0.2):
            return inner, f"FROM {inner.sql}{self.where(inner, depth)}"
        if self.is_many(outer):
            x, y = self.pair(outer, inner)
            self.bounded(joined("", outer, inner, Link("", y.repeats, x.repeats)))
            return inner, f"FROM {inner.sql} WHERE {x.sql} = {y.sql} AND {self.condition(inner, depth)}"
        link = self.link(outer, inner, 0)
        both = joined("", outer, inner, link)
        more = f" AND {self.condition(self.pick(inner, both), depth)}" if self.chance(0.4) else ""
        return inner, f"FROM {inner.sql} WHERE {link.sql}{more}"

    def scalar(self, outer, depth, kind):
        inner, rest = self.correlated(outer, depth)
        if self.is_many(outer):
            item, tail = self.aggregate(inner, kind), ""
        elif self.chance(0.75):
            item = self.aggregate(inner, kind)
            tail = f" HAVING COUNT(*) {self.pick('>', '=', '<')} 1" if self.chance(0.1) else ""
        else:
            item, tail = self.column(inner, kind), f" ORDER BY 1{self.pick('', ' DESC')} LIMIT {self.pick(1, '1, 1')}"
        return replace(item, sql=f"(SELECT {item.sql} {rest}{tail})", repeats=outer.rows)

    def subquery_condition(self, outer, depth):
        if self.chance(0.25):
            x = self.value(outer, *self.pick(NUMBERS, VISIBLE))
            scalar = self.scalar(outer, depth, x.kind)
            test = self.pick(*[f"{self.pick(*COMPARISONS)} {x.sql}"] * 3, f"= {self.pick(*scalar.samples)}", "IS NULL")
            return f"{scalar.sql} {test}"
        negated = self.pick("", "NOT ")
        if self.chance(0.4):
            inner, rest = self.correlated(outer, depth)
            if self.is_many(outer) or self.chance(0.75):
                return f"{negated}EXISTS (SELECT {self.pick('*', self.column(inner).sql)} {rest})"
            return f"{negated}EXISTS (SELECT {self.pick('1', 'COUNT(*)')} {rest}{self.pick('', ' LIMIT 1')})"
        return self.quantified(outer, depth, negated)

    def quantified(self, outer, depth, negated):
        """Returns a condition with IN, ANY or ALL."""
        # If the left operand is NULL, MySQL 8.4 can ignore the WHERE clause of a subquery that reads a derived table.
        if self.chance(0.2):
            inner = self.factor(depth)
            rest = f"FROM {inner.sql}"
        elif self.is_many(outer):
            inner = self.base_tables(depth)
            rest = f"FROM {inner.sql}"
        else:
            inner, rest = self.correlated(outer, depth, self.table)
        x, y = self.pair(outer, inner)
        grouped = f" GROUP BY {y.sql} HAVING COUNT(*) > 1" if y.kind != "cased" and self.chance(0.1) else ""
        values = f"(SELECT {y.sql} {rest}{grouped})"
        if self.is_many(outer) or self.chance(0.65):
            return f"{x.sql} {negated}IN {values}"
        return self.pick(
            f"({x.sql} {negated}IN {values}) IS {self.pick('NULL', 'NOT TRUE', 'NOT FALSE')}",
            f"{x.sql} {self.pick(*COMPARISONS)} {self.pick('ANY', 'ALL')} {values}",
        )

    def item(self, scope, depth):
        """Returns an item of a select list."""
        if not depth or not self.chance(self.style.subqueries / 3):
            return self.value(scope)
        if self.chance(0.6):
            return self.scalar(scope, depth - 1, self.pick("int", "int", *VISIBLE))
        return Column(f"({self.subquery_condition(scope, depth - 1)})", "int", scope.rows, (0, 1))

    def sort_keys(self, columns):
        """Returns a list for ORDER BY. Its keys often have one direction, so that an index can supply the order."""
        way = self.pick("", "", " DESC", None)
        return ", ".join(f"{column.sql}{self.pick('', ' DESC') if way is None else way}" for column in columns)

    def offset(self):
        return self.pick(0, 0, 0, 1, self.rng.randrange(self.table_rows // 2 + 1))

    def ordered(self, query, limit, first=()):
        """Sorts by `first` and then by every output column, so that LIMIT has one right answer."""
        sql = f"{query.sql} ORDER BY {self.sort_keys([*first, *self.rng.sample(query.columns, len(query.columns))])}"
        if not limit:
            return replace(query, sql=sql, ordered=True)
        count, offset = self.pick(0, *[1, 2, 3, 5, 20] * 6), self.offset()
        clause = self.pick(f"{offset}, {count}", f"{count} OFFSET {offset}") if offset else count
        columns = tuple(replace(column, repeats=min(column.repeats, count)) for column in query.columns)
        return Relation(f"{sql} LIMIT {clause}", columns, max(count, 1), ordered=True)

    def group_by(self, keys):
        return f" GROUP BY {listed(keys)}" if keys else ""
