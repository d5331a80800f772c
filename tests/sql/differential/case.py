"""The items that a family of statements yields."""

from dataclasses import dataclass, field


@dataclass
class Setup:
    """Statements that must succeed and are not compared."""

    statements: list
    twofold_only: bool = False
    mysql_only: bool = False


# MySQL's results can depend on its query rewrites: merging a derived table changes which column a name means, and
# whether its constants become NULL in an outer join.
REWRITES_OFF = "derived_merge=off,derived_condition_pushdown=off,semijoin=off,materialization=off"
NO_REWRITES = Setup([f"SET optimizer_switch = '{REWRITES_OFF}'"], mysql_only=True)


@dataclass
class Case:
    """A statement to compare."""

    # The operator, function or query shape; the report groups by it.
    feature: str
    sql: str
    # The types of the operands: `int` is a column, `=int` a literal and `?int` a parameter.
    operands: tuple = ()
    ordered: bool = False
    # The statement is `SELECT expression, operand columns`. If it fails, it is repeated for each of `row_ids`.
    expression: bool = False
    row_ids: range = range(0)
    # Compare every field of the column definitions.
    full_metadata: bool = False
    # The query that shows the effect of a write, and the statements that restore its table after a difference.
    contents: str = ""
    reset: tuple = ()
    rollback: bool = False
    # Whether MySQL can run other spellings of it afterwards.
    is_repeatable: bool = True
    # The statements that undo it before that, unless it is rolled back.
    undo: tuple = ()
    # The views that it can read, as the elements of a WITH clause.
    views: tuple = ()
    # Whether it cannot be prepared.
    is_text: bool = False
    # A query for the row with id `{}`. Generated ids have gaps, so insert ids are compared by the rows they name.
    row_by_id: str = ""
    # Whether Twofold returns even tied rows in the same order with and without its shortcuts.
    has_stable_order: bool = False
    # Cases by plan name that Twofold must answer exactly as it answers this one.
    plans: dict = field(default_factory=dict)


def table(name, definition, rows=()):
    """Returns the statements that replace a table."""
    return [f"DROP TABLE IF EXISTS {name}", f"CREATE TABLE {name} ({definition})", *refill(name, rows)[1:]]


def refill(name, rows):
    """Returns the statements that replace the rows of a table."""
    values = ", ".join(f"({', '.join(map(str, row))})" for row in rows)
    return [f"DELETE FROM {name}", *([f"INSERT INTO {name} VALUES {values}"] if values else [])]


def shuffled_forever(rng, items):
    """Yields every item once in random order, then starts again."""
    items = list(items)
    while True:
        rng.shuffle(items)
        yield from items
