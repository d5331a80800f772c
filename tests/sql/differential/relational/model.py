"""What the builders know about a relation: the kinds of its columns, and upper bounds on its size."""

from dataclasses import dataclass, replace

NUMBERS = ("int", "decimal")
# A `cased` column has equal values that are spelled differently. Which spelling represents a group depends on the plan,
# so these columns are compared and grouped, but never selected.
VISIBLE = (*NUMBERS, "text", "date")
COMPARABLE = {
    "int": NUMBERS,
    "decimal": NUMBERS,
    "text": ("text", "cased"),
    "cased": ("text", "cased"),
    "date": ("date",),
}
SMALL_INTEGERS = (0, 1, 2, 3)


class Unsuitable(Exception):
    """The statement being built could take too long, or needs a column that is not in scope."""


@dataclass(frozen=True)
class Column:
    """A column or an expression. The kind `other` is for values that can be selected and sorted, but not compared."""

    sql: str
    kind: str
    # At most this many rows have the same value, apart from NULL.
    repeats: int
    # Literals to compare it with.
    samples: tuple = SMALL_INTEGERS

    @property
    def name(self):
        return self.sql.rpartition(".")[2]


@dataclass(frozen=True)
class Relation:
    """A table, a join or a query."""

    sql: str
    columns: tuple
    # An upper bound.
    rows: int
    # Each key is a tuple of column names whose values identify a row and are never NULL.
    keys: tuple = ()
    indexes: tuple = ()
    # The query ends with an ORDER BY that determines the order of its rows.
    ordered: bool = False

    def aliased(self, alias):
        columns = tuple(replace(column, sql=f"{alias}.{column.name}") for column in self.columns)
        return replace(self, sql=f"{self.sql} {alias}", columns=columns)

    def parenthesized(self):
        return replace(self, sql=f"({self.sql})")

    def renamed(self, names):
        columns = tuple(replace(column, sql=name) for column, name in zip(self.columns, names, strict=True))
        return replace(self, columns=columns)

    def of_kind(self, *kinds):
        return [column for column in self.columns if column.kind in kinds]


@dataclass(frozen=True)
class Link:
    """A condition between two relations, and the most partners that it gives a row of each."""

    sql: str
    per_left: int
    per_right: int


def joined(sql, left, right, link):
    """Returns the join of two relations. Its bounds also hold for an outer join."""
    columns = [replace(column, repeats=column.repeats * max(link.per_left, 1)) for column in left.columns]
    columns += [replace(column, repeats=column.repeats * max(link.per_right, 1)) for column in right.columns]
    rows = min(left.rows * max(link.per_left, 1) + right.rows, right.rows * max(link.per_right, 1) + left.rows)
    return Relation(sql, tuple(replace(column, repeats=min(column.repeats, rows)) for column in columns), rows)


def select_list(items):
    return ", ".join(f"{item.sql} AS o{index}" for index, item in enumerate(items))


def result(sql, items, rows):
    """Returns the query whose select list is `select_list(items)`."""
    return Relation(sql, tuple(items), rows).renamed(f"o{index}" for index in range(len(items)))


def listed(columns):
    return ", ".join(column.sql for column in columns)
