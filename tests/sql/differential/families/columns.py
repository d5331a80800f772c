"""Storing every form of value in every column type, and the metadata of table columns."""

from itertools import product

from ..case import Case, Setup, shuffled_forever, table
from ..values import ALL_COLUMNS, CONSTANTS, TYPES, near, operand, stored_values


def store(rng):
    yield Setup(table("s", ALL_COLUMNS))

    yield Setup(["INSERT INTO s (id) VALUES (1), (2)"])
    for name, source in shuffled_forever(rng, product(TYPES, [*TYPES, *CONSTANTS, *["=text", "near", "near"] * 4])):
        column, value = f"c_{name}", near(rng, name) if source == "near" else operand(rng, source)
        if source in TYPES:
            # Assignments apply from left to right, which copies a known value between columns.
            forms = [f"UPDATE s SET {value.sql} = {rng.choice(stored_values(source))}, {column} = {value.sql}"]
        else:
            forms = [
                f"UPDATE s SET {column} = {value.sql} WHERE id = 1",
                f"INSERT INTO s (id, {column}) VALUES (3, {value.sql})",
                f"INSERT INTO s (id, {column}) VALUES (3, NULL), (4, {value.sql})",
                f"INSERT IGNORE INTO s (id, {column}) VALUES (3, {value.sql})",
                f"INSERT INTO s (id) VALUES (1) ON DUPLICATE KEY UPDATE {column} = {value.sql}",
            ]
            if TYPES[name].form in ("int", "decimal", "double"):
                forms.append(f"UPDATE s SET {column} = {column} {rng.choice('+-')} {value.sql} WHERE id = 2")
        sql = rng.choice(forms)
        if sql.endswith("id = 2"):
            start = rng.choice(stored_values(name))
            yield Setup([f"UPDATE s SET {column} = {start} WHERE id = 2"])
            sql += f" /* was {start} */"
        feature = f"{name} IGNORE" if "IGNORE" in sql else name
        contents = f"SELECT id, {column} FROM s WHERE id IN (1, 2, 3, 4)"
        yield Case(feature, sql, (value.type,), contents=contents, rollback=True)


def metadata(rng):
    keys = (
        "id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, Mail VARCHAR(9) NOT NULL UNIQUE, a INT NOT NULL DEFAULT 1, "
        "b INT, c INT, d INT, e INT UNIQUE, at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP, "
        "mt MEDIUMTEXT, lb LONGBLOB, tt TINYTEXT, KEY (a, b), UNIQUE (c, d)"
    )
    yield Setup(table("m", ALL_COLUMNS) + table("k", keys) + table("o", "n INT PRIMARY KEY", [[1], [2]]))
    columns = [("m", f"c_{name}") for name in TYPES]
    columns += [("k", name) for name in ("id", "Mail", "a", "b", "c", "d", "e", "at", "mt", "lb", "tt")]
    shapes = [
        ("column", "SELECT {column} FROM {table}"),
        ("column", "SELECT {table}.{upper} FROM {table}"),
        ("column", "SELECT x.{column} AS Label FROM {table} x"),
        ("outer join", "SELECT {column} FROM o LEFT JOIN {table} ON id = n"),
    ]
    for (name, column), (feature, shape) in shuffled_forever(rng, product(columns, shapes)):
        yield Case(
            feature, shape.format(table=name, column=column, upper=column.upper()), (column,), full_metadata=True
        )
