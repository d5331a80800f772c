"""Families of nested queries over random schemas, which test the optimizer and the executor. See ../relational."""

import re
from dataclasses import dataclass, field, replace

from ..case import NO_REWRITES, Case, Setup
from ..relational import changes, groups, named, schema, selects, windows
from ..relational.builder import Builder, Style
from ..relational.model import Unsuitable

SIMPLE = [*[selects.plain] * 5, selects.distinct, selects.limited, *[groups.grouped] * 3]
NESTED = [*SIMPLE, selects.set_operation, windows.windowed, groups.rollup]
CHANGES = [changes.update, changes.delete, changes.update_from, changes.insert_select]
CHANGES += [changes.update_join, changes.delete_join] * 2
LARGE_SIZES = [3000, 2000, 200, 12]
CHECKSUMS = "SELECT '{0}', id DIV 50, COUNT(*), SUM(id), SUM(id * k), COUNT(k), SUM(LENGTH(s)) FROM {0} GROUP BY 2"
LOCKABLE = re.compile(r"SELECT (?!.*(SELECT|OVER|ROLLUP))")


@dataclass(frozen=True)
class Mix:
    """A family: the shapes of its statements, and the data that they run on."""

    shapes: list
    style: Style = field(default_factory=Style)
    views: int = 0
    large: bool = False

    def generate(self, rng):
        yield NO_REWRITES
        if self.large:
            # Otherwise MySQL runs an IN subquery again for each row.
            yield Setup(["SET optimizer_switch = 'materialization=on'"], mysql_only=True)
        while True:
            tables, statements = schema.create(rng, "abcd", self.large)
            yield from statements
            for _ in range(1 if self.large else 4):
                yield from self.fill(rng, tables)
                yield from self.rounds(rng, tables)

    def fill(self, rng, tables):
        for table, size in zip(tables, LARGE_SIZES, strict=True):
            table.rows = schema.large_rows(rng, table, size) if self.large else schema.small_rows(rng, table)
            yield Setup(table.refill())
            if self.large:
                yield Setup([f"ANALYZE TABLE {table.name}"], mysql_only=True)

    def rounds(self, rng, tables):
        """Yields statements outside and inside a transaction; on large tables, also with little memory."""
        relations, views, definitions = [table.relation() for table in tables], [], ()

        def build(make):
            while True:
                builder = Builder(rng, relations, self.style, NESTED)
                builder.named = list(views)
                try:
                    return make(builder)
                except Unsuitable:
                    continue

        for _ in range(self.views):
            sql, relation = build(lambda builder: named.view(builder, len(views)))
            yield Setup([sql])
            views.append(relation)
            definitions += (re.sub(r"CREATE OR REPLACE VIEW (.*?) AS (.*)", r"\1 AS (\2)", sql),)
        for memory in [None, 262144] * 3 if self.large else [None]:
            if self.large:
                yield Setup([f"SET query_memory = {memory or 'DEFAULT'}"], twofold_only=True)
            for transaction, count in ((False, 22), (True, 8)):
                state = ("transaction",) * transaction + ("spill",) * bool(memory)
                if transaction:
                    yield Setup(schema.uncommitted_writes(rng, tables))
                for _ in range(count):
                    shape = rng.choice(self.shapes)
                    if shape in CHANGES:
                        yield from self.change(rng, build, shape, tables, state)
                    else:
                        case = build(lambda builder, shape=shape, state=state: query(builder, shape, state))
                        yield replace(case, views=definitions)
                yield Setup(["ROLLBACK"])

    def change(self, rng, build, shape, tables, state):
        def make(builder):
            builder.conversions = False
            prefix = ""
            if shape is not changes.insert_select and not self.large and builder.chance(0.1):
                # Like a subquery, a CTE must not read a target.
                builder.tables, others = builder.tables[:1], builder.tables[1:]
                prefix, builder.tables = named.with_clause(builder), others
            sql, targets = shape(builder)
            return prefix + sql, [table for table in tables if table.name in [target.sql for target in targets]]

        sql, targets = build(make)
        read = CHECKSUMS if self.large else "SELECT '{0}', id, g, k, u, d, s, t FROM {0}"
        contents = " UNION ALL ".join(read.format(table.name) for table in targets)
        restore = [statement for table in targets for statement in table.refill()]
        commit = "transaction" not in state and not self.large and rng.random() < 0.3
        if "transaction" in state:
            yield Setup(["SAVEPOINT unchanged"])
        undo = ("ROLLBACK TO unchanged",) if "transaction" in state else tuple(restore) * commit
        yield Case(feature(shape), sql, state, contents=contents, rollback=not undo, undo=undo)
        yield Setup(undo)


def feature(shape):
    return shape.__name__.replace("_", " ")


def query(builder, shape, state):
    relation = shape(builder, builder.top_depth)
    # Without a limit, reading the result takes longer than computing it.
    long = relation.rows > 1000 and builder.chance(0.3)
    if not relation.ordered and (long or builder.chance(0.35)):
        relation = builder.ordered(relation, limit=long or builder.chance(0.5))
    if LOCKABLE.match(relation.sql) and not builder.named and builder.chance(0.4 if "transaction" in state else 0.03):
        relation = replace(relation, sql=f"{relation.sql} {builder.pick('FOR UPDATE', 'FOR UPDATE', 'FOR SHARE')}")
    return Case(feature(shape), relation.sql, state, relation.ordered)


JOINS = Mix([*SIMPLE, selects.plain, *[selects.page] * 3], Style(tables=(2, 2, 3, 3, 4, 5, 6), subqueries=0.03))
NESTING = Mix(SIMPLE, Style(tables=(1, 2, 2, 3), derived=0.6, subqueries=0.05))
SUBQUERIES = Mix(SIMPLE, Style(tables=(1, 1, 1, 2, 2, 3), derived=0.07, subqueries=0.75))
GROUPS = Mix([groups.grouped, groups.grouped, groups.rollup, groups.rollup, groups.dependent])
WINDOWS = Mix([windows.windowed])
SETS = Mix([selects.set_operation], Style(derived=0.05, subqueries=0.05))
CTES = Mix([*[named.with_ctes] * 5, named.nested_ctes], Style(derived=0.05, subqueries=0.2))
VIEWS = Mix(SIMPLE, Style(derived=0.05, subqueries=0.2), views=3)
UPDATES = Mix(CHANGES, Style(subqueries=0.4))
LARGE = Mix(
    [*NESTED, *SIMPLE, *[selects.page] * 3, selects.set_operation, groups.dependent, named.with_ctes, *CHANGES[:6]],
    Style(tables=(1, 2, 2, 3, 3, 4), derived=0.1, subqueries=0.25, most_rows=20_000),
    large=True,
)
