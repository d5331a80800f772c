"""The families of statements. Each is an endless generator of Setup and Case items."""

from collections.abc import Callable
from typing import NamedTuple

from . import (
    collations,
    columns,
    combinations,
    conversions,
    evaluations,
    expressions,
    functions,
    names,
    plans,
    precedence,
    programs,
    queries,
    ranges,
    relational,
    writes,
)


class Family(NamedTuple):
    generate: Callable
    # Its share of a run, relative to the other families.
    weight: int


FAMILIES = {
    "precedence": Family(precedence.generate, 10),
    "compare": Family(expressions.comparisons, 18),
    "arithmetic": Family(expressions.arithmetic, 10),
    "cast": Family(expressions.casts, 5),
    "functions": Family(functions.generate, 17),
    "aggregates": Family(expressions.aggregates, 3),
    "derived": Family(expressions.derived, 2),
    "store": Family(columns.store, 7),
    "conversions": Family(conversions.generate, 5),
    "metadata": Family(columns.metadata, 1),
    "collations": Family(collations.generate, 3),
    "names": Family(names.generate, 6),
    "queries": Family(queries.generate, 7),
    "plans": Family(plans.generate, 5),
    "ranges": Family(ranges.generate, 2),
    "writes": Family(writes.generate, 6),
    "joins": Family(relational.JOINS.generate, 4),
    "nested": Family(relational.NESTING.generate, 3),
    "subqueries": Family(relational.SUBQUERIES.generate, 4),
    "groups": Family(relational.GROUPS.generate, 2),
    "windows": Family(relational.WINDOWS.generate, 2),
    "sets": Family(relational.SETS.generate, 1),
    "ctes": Family(relational.CTES.generate, 2),
    "views": Family(relational.VIEWS.generate, 1),
    "updates": Family(relational.UPDATES.generate, 2),
    "contexts": Family(programs.contexts, 3),
    "procedures": Family(programs.procedures, 2),
    "view_writes": Family(combinations.view_writes, 3),
    "partitions": Family(combinations.partitions, 2),
    "searches": Family(combinations.searches, 1),
    "evaluations": Family(evaluations.generate, 1),
    "large": Family(relational.LARGE.generate, 1),
}
