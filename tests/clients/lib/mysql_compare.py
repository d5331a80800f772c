"""Compares a database on two servers exactly, and without the help of `twofold mysql verify`."""

from collections import Counter
from decimal import Decimal

from mysql_columns import FAMILIES
from mysql_harness import Session

# For each family of types, the expressions that lose nothing of a value, and the conversions of their text.
STORED_BYTES = [("HEX({})", bytes.fromhex)]
MEMBERS = [("HEX(CONCAT({}))", bytes.fromhex)]
FORMS = {
    "integer": [("{}", int)],
    "year": [("{}", int)],
    "bit": [("CAST({} AS UNSIGNED)", int)],
    "real": [("CAST({} AS DOUBLE)", lambda text: repr(float(text)))],
    "text": STORED_BYTES,
    "bytes": STORED_BYTES,
    "geometry": STORED_BYTES,
    "enum": [*MEMBERS, ("CAST({} AS UNSIGNED)", int)],
    "set": MEMBERS,
    "json": [("{}", str.encode)],
    # The text tells the zero timestamp from NULL.
    "timestamp": [("{}", str), ("COALESCE(UNIX_TIMESTAMP({}), 0)", Decimal)],
}
# MariaDB shows -0 as 0.
MARIADB_FORMS = FORMS | {"real": [("CAST({} AS DOUBLE)", float)]}
# What MariaDB calls otherwise.
SYNONYMS = {"utf8mb4_nopad_bin": "utf8mb4_0900_bin", "geometrycollection": "geomcollection"}


def objects(sql: Session, database: str) -> set[tuple[str, str]]:
    tables = f"SELECT TABLE_NAME, TABLE_TYPE FROM information_schema.TABLES WHERE TABLE_SCHEMA = '{database}'"
    triggers = f"SELECT TRIGGER_NAME, 'TRIGGER' FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = '{database}'"
    return {*sql(tables), *sql(triggers)}


def columns(sql: Session, database: str) -> dict[str, list[tuple]]:
    """The name, the type, the collation and the nullability of each table's columns."""
    found: dict[str, list[tuple]] = {}
    for table, name, *facts in sql(
        "SELECT TABLE_NAME, COLUMN_NAME, DATA_TYPE, COLLATION_NAME, IS_NULLABLE FROM information_schema.COLUMNS "
        f"WHERE TABLE_SCHEMA = '{database}' ORDER BY ORDINAL_POSITION"
    ):
        found.setdefault(table, []).append((name, *(SYNONYMS.get(fact, fact) for fact in facts)))
    return found


def rows(sql: Session, table: str, described: list[tuple], is_mariadb: bool) -> Counter:
    known = MARIADB_FORMS if is_mariadb else FORMS
    forms = [
        (name, *form) for name, kind, *_ in described for form in known.get(FAMILIES.get(kind, kind), [("{}", str)])
    ]
    fetched = sql(f"SELECT {', '.join(expression.format(name) for name, expression, _ in forms)} FROM {table}")
    return Counter(
        tuple(
            (name, None if text is None else convert(text)) for (name, _, convert), text in zip(forms, row, strict=True)
        )
        for row in fetched
    )


def describe(theirs: Counter, ours: Counter) -> str:
    """Names the values in which an unmatched row differs from the most similar unmatched row of the other side."""
    missing, extra = list(theirs - ours), list(ours - theirs)
    counts = f"{(theirs - ours).total()} of the server's {theirs.total()} rows and {(ours - theirs).total()} of Twofold's {ours.total()} have no match"
    if not missing or not extra:
        return f"{counts}, such as {str((missing or extra)[0])[:400]}"
    pairs = min(([pair for pair in zip(missing[0], row, strict=True) if pair[0] != pair[1]] for row in extra), key=len)
    values = [
        f"{name} is {value!r:.200} at the server and {own!r:.200} in Twofold" for (name, value), (_, own) in pairs
    ]
    return f"{counts}; in one, {', '.join(values)}"


def differences(server: Session, twofold: Session, database: str, is_mariadb: bool) -> list[str]:
    def comparable(column):
        # MariaDB's JSON is a name for this type.
        return (column[0], "longtext", "utf8mb4_bin", column[3]) if is_mariadb and column[1] == "json" else column

    for sql in server, twofold:
        sql("SET time_zone = '+00:00', sql_mode = '', sql_select_limit = 18446744073709551615")
    their_objects, our_objects = objects(server, database), objects(twofold, database)
    found = [f"{name}: this {kind} is only at the server" for name, kind in sorted(their_objects - our_objects)]
    found += [f"{name}: this {kind} is only in Twofold" for name, kind in sorted(our_objects - their_objects)]
    their_columns, our_columns = columns(server, database), columns(twofold, database)
    for table in sorted(name for name, kind in their_objects & our_objects if kind == "BASE TABLE"):
        theirs, ours = (list(map(comparable, side[table])) for side in (their_columns, our_columns))
        if theirs != ours:
            only = [
                [column for column in one if column not in other] or one
                for one, other in [(theirs, ours), (ours, theirs)]
            ]
            found.append(f"{table}: the server has the columns {only[0]}, and Twofold {only[1]}")
            continue
        their_rows = rows(server, f"{database}.{table}", their_columns[table], is_mariadb)
        our_rows = rows(twofold, f"{database}.{table}", our_columns[table], is_mariadb)
        if their_rows != our_rows:
            found.append(f"{table}: {describe(their_rows, our_rows)}")
    return found
