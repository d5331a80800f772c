"""Random tables. All have the same column names, with different types, keys and placement in the cluster."""

from collections import Counter
from dataclasses import dataclass

from ..case import Setup, refill
from .model import Column, Relation

KINDS = {"id": "int", "g": "int", "k": "int", "u": "int", "d": "decimal", "s": "text", "c": "cased", "t": "date"}
TYPES = {
    "id": ["INT", "INT", "BIGINT"],
    "g": ["INT", "INT", "INT", "INT", "BIGINT", "INT UNSIGNED"],
    "k": ["INT", "INT", "BIGINT"],
    "u": ["INT", "BIGINT"],
    "d": ["DECIMAL(8,2)", "DECIMAL(8,2)", "DECIMAL(10,3)", "DECIMAL(24,2)"],
    "s": ["VARCHAR(160)"],
    "t": ["DATE", "DATE", "DATETIME"],
}
# Each can be compared with the default collation, but not with the others.
COLLATIONS = ["utf8mb4_bin", "utf8mb4_0900_bin", "utf8mb3_general_ci"]
INDEXES = {"i_g": "g", "i_k": "k", "i_d": "d", "i_s": "s", "i_c": "c", "i_t": "t", "i_kg": "k, g", "i_gd": "g, d"}
SMALL_VALUES = {
    "g": [0, 1, 1, 2, 3],
    "k": [-1, 0, 1, 1, 2, 3, 7],
    "d": ["0.25", "1.00", "1.00", "1.50", "2.00", "3.00"],
    "s": ["'x'", "'x'", "'y'", "'3'", "'1'", "''"],
    "c": ["'x'", "'X'", "'x '", "'y'", "'ý'", "'3'"],
    "t": ["'2024-01-30'", "'2024-01-31'", "'2024-01-31'", "'2024-02-01'", "'2024-02-29'"],
}
# Fills the 256 KiB that spilling statements get with about 2,000 values.
PADDING = "z" * 120


@dataclass
class Table:
    name: str
    types: dict
    primary_key: tuple
    # The definitions of secondary indexes, by name.
    indexes: dict
    # Twofold's table options.
    placement: str
    rows: list = ()

    def required(self, column):
        return column in ("id", "g", *self.primary_key)

    def create(self, more_indexes=()):
        parts = [f"{name} {self.types[name]}{' NOT NULL' * self.required(name)}" for name in KINDS]
        parts += [f"PRIMARY KEY ({', '.join(self.primary_key)})", *self.indexes.values(), *more_indexes]
        return f"CREATE TABLE {self.name} ({', '.join(parts)})"

    def refill(self):
        # One large INSERT can time out on a busy machine.
        parts = [refill(self.name, self.rows[start : start + 200]) for start in range(0, len(self.rows), 200)]
        return [f"DELETE FROM {self.name}", *(insert for _, insert in parts)]

    def relation(self):
        columns = []
        for index, (name, kind) in enumerate(KINDS.items()):
            values = [row[index] for row in self.rows if row[index] != "NULL"]
            folded = Counter(str(value).lower().replace("ý", "y").replace(" '", "'") for value in values)
            samples = tuple(values[:50] or SMALL_VALUES.get(name, [1]))
            columns.append(Column(name, kind, max(folded.values(), default=1), samples))
        keys = (self.primary_key, *[("id",)] * ("u_id" in self.indexes))
        return Relation(self.name, tuple(columns), max(len(self.rows), 1), keys, ("PRIMARY", *self.indexes))


def random_table(rng, name, distribution, collation):
    types = {column: rng.choice(choices) for column, choices in TYPES.items()}
    types["c"] = rng.choice(["VARCHAR(12)", "VARCHAR(12)", f"VARCHAR(12) COLLATE {collation}"])
    shared = f"PARTITION BY KEY ({distribution})"
    primary_key, placement = rng.choice(
        [
            *[(("id",), "")] * 3,
            *[((distribution, "id"), shared)] * 3,
            (("id", distribution), shared),
            ((distribution, "id"), ""),
            *[(("id",), "COMMENT='twofold=FULLY_REPLICATED'")] * 2,
        ]
    )
    indexes = {index: f"KEY {index} ({INDEXES[index]})" for index in rng.sample(list(INDEXES), rng.randrange(4))}
    if rng.random() < 0.6:
        indexes["u_u"] = "UNIQUE u_u (u)"
    if len(primary_key) > 1 and rng.random() < 0.4:
        indexes["u_id"] = "UNIQUE u_id (id)"
    return Table(name, types, primary_key, indexes, placement)


def create(rng, names, large):
    """Returns empty tables, and the statements that create them."""
    distribution, collation = rng.choice("gggggcdt"), rng.choice(COLLATIONS)
    tables = [random_table(rng, name, distribution, collation) for name in names]
    more = []
    if large:
        # MySQL runs a correlated subquery once for each row, which takes too long without a usable index.
        more = [f"KEY ({column})" for column in KINDS]
        for table in tables:
            table.types |= {column: tables[0].types[column] for column in "ct"}
    return tables, [
        Setup([f"DROP TABLE IF EXISTS {name}" for name in names]),
        Setup([f"{table.create()} {table.placement}" for table in tables], twofold_only=True),
        Setup([table.create(more) for table in tables], mysql_only=True),
    ]


def with_nulls(rng, table, values, share):
    return tuple("NULL" if not table.required(name) and rng.random() < share else values[name] for name in KINDS)


def small_row(rng, table, key, unique):
    values = {name: rng.choice(choices) for name, choices in SMALL_VALUES.items()}
    if table.types["t"] == "DATETIME" and rng.random() < 0.2:
        values["t"] = "'2024-01-31 10:20:30'"
    return with_nulls(rng, table, values | {"id": key, "u": unique}, 0.15)


def small_rows(rng, table):
    count = rng.choice([0, 1, *[5, 6, 7, 8] * 7])
    keys = zip(rng.sample(range(8), count), rng.sample(range(8), count), strict=True)
    return [small_row(rng, table, key, unique) for key, unique in keys]


def large_rows(rng, table, count):
    """Returns rows in which `k` is skewed, `g`, `d`, `c` and `t` have many duplicates, and `s` is long."""
    rows, groups, null_share = [], rng.choice([5, 150, 1000]), rng.choice([0.01, 0.1, 0.5])
    for key, unique in enumerate(rng.sample(range(2 * count), count)):
        values = {
            "id": key,
            "g": rng.randrange(groups),
            "k": int(3000 ** (rng.random() ** 1.5)),
            "u": unique,
            "d": f"{rng.randrange(2000) / 4:.2f}",
            "s": f"'s{rng.randrange(6000)}{PADDING}'",
            "c": f"'{rng.choice('xXyý')}{rng.randrange(300)}'",
            "t": f"'{rng.randrange(2020, 2025)}-{rng.randrange(1, 13):02}-{rng.randrange(1, 29):02}'",
        }
        rows.append(with_nulls(rng, table, values, null_share))
    rng.shuffle(rows)
    return rows


def uncommitted_writes(rng, tables):
    """Returns the statements that open a transaction and insert, update and delete a few rows."""
    statements = ["BEGIN"]
    for table in rng.sample(tables, 3):
        ids, free = [row[0] for row in table.rows] or [0], 2 * len(table.rows) + 9
        row = ", ".join(map(str, small_row(rng, table, free, free)))
        statements += rng.sample(
            [
                f"INSERT INTO {table.name} VALUES ({row})",
                f"UPDATE {table.name} SET k = {rng.choice([1, 2, 'NULL'])}, s = 'y' WHERE id = {rng.choice(ids)}",
                f"UPDATE {table.name} SET k = g, u = NULL WHERE id % 40 = {rng.choice(ids) % 40}",
                f"DELETE FROM {table.name} WHERE id = {rng.choice(ids)}",
            ],
            rng.randint(1, 3),
        )
    return statements
