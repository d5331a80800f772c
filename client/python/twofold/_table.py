"""Tables and operations, which the blocking and asyncio clients share."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import date, time, timedelta
from decimal import Decimal
from typing import Any, Literal, NamedTuple, TypeAlias, get_args

from ._native import Object

Value: TypeAlias = int | float | str | bytes | bytearray | memoryview | Decimal | date | time | timedelta | None
Key: TypeAlias = Value | tuple[Value, ...]
Row: TypeAlias = dict[str, Any]
Lock: TypeAlias = Literal["share", "update"] | None
Comparison: TypeAlias = Literal["=", "!=", "<", "<=", ">", ">="]
Condition: TypeAlias = tuple[str, Comparison, Value]
Term: TypeAlias = tuple[str, int, Value]

# As `Kind` and `Role` in client/bindings/src/operation.rs.
READS = {None: 0, "share": 1, "update": 2}
INSERT, PUT, UPDATE, UPDATE_RETURNING, DELETE = range(3, 8)
SET, ADD = range(2)
COMPARISONS = {name: role for role, name in enumerate(get_args(Comparison), 2)}


class Operation(NamedTuple):
    """An operation on one row. It does nothing until a cluster or transaction runs it. Its fields are private."""

    table: Object
    kind: int
    key: Key
    terms: Sequence[Term]


def read_kind(lock: Lock) -> int:
    if lock not in READS:
        raise ValueError(f"lock must be 'share', 'update' or None, not {lock!r}")
    return READS[lock]


def key_tuple(keys: Iterable[Key]) -> tuple[Key, ...]:
    if isinstance(keys, str | bytes):
        raise TypeError("expected a collection of keys, not a single string")
    return tuple(keys)


def assignments(role: int, values: Mapping[str, Value] | None) -> list[Term]:
    return [] if values is None else [(column, role, value) for column, value in values.items()]


def conditions(where: Iterable[Condition]) -> list[Term]:
    terms = []
    for condition in where:
        if isinstance(condition, str) or len(condition) != 3 or condition[1] not in COMPARISONS:
            raise ValueError(f"{condition!r} is not a column, one of {' '.join(COMPARISONS)}, and a value")
        terms.append((condition[0], COMPARISONS[condition[1]], condition[2]))
    return terms


class Table:
    """Builds operations. A key is a value, or a tuple in the order of the primary key."""

    def __init__(self, cluster: Object, name: str, columns: Sequence[str]) -> None:
        self.name = name
        self._native, types = cluster.table(name, columns)
        #: The SQL type of each column that reads return.
        self.columns: Mapping[str, str] = dict(types)

    def get(self, key: Key, *, lock: Lock = None) -> Operation:
        """Reads a row, or None. A lock needs a transaction."""
        return Operation(self._native, read_kind(lock), key, ())

    def insert(self, row: Mapping[str, Value]) -> Operation:
        """Inserts a row that must not exist."""
        return Operation(self._native, INSERT, (), assignments(SET, row))

    def put(self, row: Mapping[str, Value]) -> Operation:
        """Inserts or replaces a row."""
        return Operation(self._native, PUT, (), assignments(SET, row))

    def update(
        self,
        key: Key,
        set: Mapping[str, Value] | None = None,
        *,
        add: Mapping[str, Value] | None = None,
        where: Iterable[Condition] = (),
        returning: bool = False,
    ) -> Operation:
        """Changes a row that must exist and meet the conditions. With `returning`, the result is the new row."""
        terms = assignments(SET, set) + assignments(ADD, add) + conditions(where)
        return Operation(self._native, UPDATE_RETURNING if returning else UPDATE, key, terms)

    def delete(self, key: Key, *, where: Iterable[Condition] = ()) -> Operation:
        """Deletes a row that must exist and meet the conditions."""
        return Operation(self._native, DELETE, key, conditions(where))
