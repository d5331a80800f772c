"""The smallest differences of rows and definitions. Each is planted in a table or another object of its own."""

from mysql_columns import INTEGER_BITS, SHAPES, SIZES

# For each name, the statements that create the object and those that change it. `{}` stands for the name.
Plants = dict[str, tuple[list[str], list[str]]]

LONG = "CONCAT(REPEAT('a', {}), '{}')".format
# A type, a value and the value that replaces it.
VALUES = {
    **{name: (name, str(-(2 ** (bits - 1))), str(1 - 2 ** (bits - 1))) for name, bits in INTEGER_BITS.items()},
    "unsigned": ("BIGINT UNSIGNED", str(2**64 - 1), str(2**64 - 2)),
    "decimal": ("DECIMAL(65,30)", f"{'9' * 35}.{'9' * 30}", f"{'9' * 35}.{'9' * 29}8"),
    "float": ("FLOAT", "1", "1.00000011920928955"),
    "float_tiny": ("FLOAT", "0", "1.4e-45"),
    "float_scaled": ("FLOAT(7,4)", "999.9998", "999.9999"),
    "double": ("DOUBLE", "1", "1.0000000000000002"),
    "double_tiny": ("DOUBLE", "0", "5e-324"),
    "double_sign": ("DOUBLE", "0e0", "-0e0"),
    "bit": ("BIT(64)", "~0", "~0 - 1"),
    "year": ("YEAR", "0", "2000"),
    "date": ("DATE", "'9999-12-31'", "'9999-12-30'"),
    "date_zero": ("DATE", "'0000-00-00'", "NULL"),
    "time": ("TIME(6)", "'-838:59:58.999999'", "'-838:59:58.999998'"),
    "time_sign": ("TIME(6)", "'00:00:00.000001'", "'-00:00:00.000001'"),
    "datetime": ("DATETIME(6)", "'9999-12-31 23:59:59.999999'", "'9999-12-31 23:59:59.999998'"),
    "timestamp": ("TIMESTAMP(6) NULL", "'2038-01-19 03:14:07.999999'", "'2038-01-19 03:14:07.999998'"),
    # Both are 02:30 in the servers' zone.
    "timestamp_repeated": ("TIMESTAMP NULL", "'2024-10-27 00:30:00'", "'2024-10-27 01:30:00'"),
    "timestamp_zero": ("TIMESTAMP NULL", "'0000-00-00'", "NULL"),
    "case": ("CHAR(3)", "'a'", "'A'"),
    "accent": ("VARCHAR(3)", "'e'", "'é'"),
    "space": ("VARCHAR(3) COLLATE utf8mb4_bin", "'a'", "'a '"),
    "emoji": ("VARCHAR(3) COLLATE utf8mb4_general_ci", "'😀'", "'😁'"),
    "utf8mb3": ("VARCHAR(3) CHARSET utf8mb3", "'ß'", "'s'"),
    "ascii": ("VARCHAR(3) CHARSET ascii", "'a'", "x'6100'"),
    # Windows-1252 has no characters for these bytes.
    "latin1": ("VARCHAR(3) CHARSET latin1", "x'81'", "x'8d'"),
    "null_empty": ("VARCHAR(4)", "NULL", "''"),
    "null_word": ("VARCHAR(4)", "NULL", "'NULL'"),
    "null_zero": ("INT", "NULL", "0"),
    "binary": ("BINARY(2)", "x'6100'", "x'6120'"),
    "varbinary": ("VARBINARY(2)", "x'61'", "x'6100'"),
    "invalid_utf8": ("VARBINARY(2)", "x'fe'", "x'ff'"),
    **{
        size + kind: (size + kind, LONG(length, "a"), LONG(length, "A"))
        for size, length in zip(SIZES, [254, 65534, 70_000, 1_100_000], strict=True)
        for kind in ("text", "blob")
    },
    "enum": ("ENUM('a', 'A') COLLATE utf8mb4_bin", "'a'", "'A'"),
    "set": (f"SET({', '.join(repr(f'm{number}') for number in range(64))})", "'m0,m63'", "'m63'"),
    "json_decimal": ("JSON", "JSON_ARRAY(12345678901234567.89)", "JSON_ARRAY(12345678901234567.88)"),
    "json_scale": ("JSON", "JSON_ARRAY(19.90)", "JSON_ARRAY(19.9)"),
    "json_double": ("JSON", "'[1.0]'", "'[1.0000000000000002]'"),
    "json_integer": ("JSON", "'[18446744073709551615]'", "'[18446744073709551614]'"),
    "json_type": ("JSON", "'[1]'", "'[1.0]'"),
    "json_null": ("JSON", "'null'", "NULL"),
    "srid": ("GEOMETRY", "ST_GeomFromText('POINT(1 1)', 0)", "ST_GeomFromText('POINT(1 1)', 4326)"),
    **{
        kind: (kind, *(f"ST_GeomFromText('{shape.format(x)}')" for x in ("2", "2.0000000000000004")))
        for kind, shape in SHAPES.items()
    },
    "invisible": ("INT INVISIBLE", "1", "2"),
}


def keyed(columns: str, rows: str, *changes: str) -> tuple[list[str], list[str]]:
    return [f"CREATE TABLE {{}} (id INT PRIMARY KEY, {columns})", f"INSERT INTO {{}} {rows}"], list(changes)


def keyless(rows: str, *changes: str) -> tuple[list[str], list[str]]:
    return ["CREATE TABLE {} (v CHAR(1))", f"INSERT INTO {{}} VALUES {rows}"], list(changes)


SELECT_LIMIT = 1000
ROWS: Plants = {
    **{
        f"value_{name}": keyed(
            f"v {kind}",
            f"(id, v) VALUES (1, {old}), (2, {old})",
            # MySQL skips an update between JSON values that compare equal.
            "UPDATE {} SET v = NULL WHERE id = 2",
            f"UPDATE {{}} SET v = {new} WHERE id = 2",
        )
        for name, (kind, old, new) in VALUES.items()
    },
    "moved_byte": keyed("a VARCHAR(3), b VARCHAR(3)", "VALUES (1, 'ab', 'c')", "UPDATE {} SET a = 'a', b = 'bc'"),
    "moved_comma": keyed("a BLOB, b BLOB", "VALUES (1, 'a,', 'b')", "UPDATE {} SET a = 'a', b = ',b'"),
    "moved_null": keyed("a INT, b INT", "VALUES (1, NULL, 1)", "UPDATE {} SET a = 1, b = NULL"),
    "swapped_values": keyed("v INT", "VALUES (1, 1), (2, 2)", "UPDATE {} SET v = 3 - v"),
    "missing_row": keyed("v INT", "VALUES (1, 1)", "INSERT INTO {} VALUES (2, NULL)"),
    "extra_row": keyed("v INT", "VALUES (1, 1)", "DELETE FROM {}"),
    "key_case": (["CREATE TABLE {} (k CHAR(1) PRIMARY KEY)", "INSERT INTO {} VALUES ('a')"], ["UPDATE {} SET k = 'A'"]),
    # Only the generated value changes, because it is computed again in another zone.
    "stored_value": keyed(
        "n INT, at TIMESTAMP NULL, h INT AS (HOUR(at) + n) STORED",
        "(id, n, at) VALUES (1, 0, '2024-01-01 12:00:00')",
        "SET time_zone = '+01:00'",
        "UPDATE {} SET n = 1",
        "UPDATE {} SET n = 0",
        "SET time_zone = '+00:00'",
    ),
    "one_more_duplicate": keyless("('a'), ('a')", "INSERT INTO {} VALUES ('a')"),
    # This keeps the number of rows, the distinct rows and the XOR of their hashes.
    "other_duplicates": keyless("('a'), ('a'), ('a'), ('b')", "UPDATE {} SET v = 'b' WHERE v = 'a' LIMIT 2"),
    "past_the_select_limit": keyed(
        "v INT",
        f"VALUES {', '.join(f'({number}, 0)' for number in range(SELECT_LIMIT))}",
        f"INSERT INTO {{}} VALUES ({SELECT_LIMIT}, 0)",
    ),
}


def altered(columns: str, *clauses: str, options: str = "") -> tuple[list[str], list[str]]:
    """The table stays empty, so that only its definition differs."""
    create = f"CREATE TABLE {{}} (id INT NOT NULL, {columns}) {options}"
    return [create], [f"ALTER TABLE {{}} {clause}" for clause in clauses]


def replaced(kind: str, definition: str, old: str, new: str) -> tuple[list[str], list[str]]:
    assert definition.count(old) == 1, definition
    create = f"CREATE {kind} {{}} {definition}"
    return [create], [f"DROP {kind} {{}}", create.replace(old, new)]


def program(kind: str, definition: str, changes: dict[str, tuple[str, str]]) -> Plants:
    create, prefix = f"CREATE {kind} {{}} {definition}", kind.lower()
    return {
        f"{prefix}_missing": ([], [create]),
        f"{prefix}_extra": ([create], [f"DROP {kind} {{}}"]),
        f"{prefix}_intact": ([create], []),
        **{f"{prefix}_{name}": replaced(kind, definition, *change) for name, change in changes.items()},
    }


def foreign_key(change: str) -> tuple[list[str], list[str]]:
    declared = "CONSTRAINT {}_key FOREIGN KEY (v) REFERENCES"
    added = [f"ADD {declared} {change}"] if change else []
    return altered(f"v INT, KEY k (v), {declared} parent (id)", "DROP FOREIGN KEY {}_key", *added)


RANGES = "PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN (20))"
# These come first, and stay as they are.
SHARED = ["CREATE TABLE parent (id INT PRIMARY KEY, u INT UNIQUE)", "CREATE TABLE fired (v INT)"]
DEFINITIONS: Plants = {
    "column_type": altered("v INT", "MODIFY v BIGINT"),
    "column_sign": altered("v INT", "MODIFY v INT UNSIGNED"),
    "column_length": altered("v VARCHAR(9)", "MODIFY v VARCHAR(10)"),
    "column_scale": altered("v DECIMAL(9,2)", "MODIFY v DECIMAL(9,3)"),
    "column_precision": altered("v DATETIME(3)", "MODIFY v DATETIME(4)"),
    "column_members": altered("v ENUM('a', 'b')", "MODIFY v ENUM('b', 'a')"),
    "column_name": altered("v INT", "RENAME COLUMN v TO w"),
    "column_order": altered("v INT", "MODIFY v INT FIRST"),
    "column_missing": altered("v INT", "ADD w INT"),
    "column_visibility": altered("v INT", "MODIFY v INT INVISIBLE"),
    "nullability": altered("v INT", "MODIFY v INT NOT NULL"),
    "default_value": altered("v CHAR(1) DEFAULT 'a'", "ALTER v SET DEFAULT 'A'"),
    "default_null": altered("v CHAR(4)", "ALTER v SET DEFAULT 'NULL'"),
    "default_expression": altered("v INT DEFAULT (id + 1)", "MODIFY v INT DEFAULT (id + 2)"),
    "on_update": altered("v DATETIME", "MODIFY v DATETIME ON UPDATE CURRENT_TIMESTAMP"),
    "generated_expression": altered("v INT AS (id + 1) STORED", "MODIFY v INT AS (id + 2) STORED"),
    "auto_increment_attribute": altered("PRIMARY KEY (id)", "MODIFY id INT NOT NULL AUTO_INCREMENT"),
    "column_collation": altered("v CHAR(1) COLLATE utf8mb4_general_ci", "MODIFY v CHAR(1) COLLATE utf8mb4_unicode_ci"),
    "column_charset": altered("v CHAR(1) COLLATE ascii_bin", "MODIFY v CHAR(1) COLLATE latin1_bin"),
    "table_collation": altered("v INT", "COLLATE utf8mb4_unicode_ci"),
    "primary_key_missing": altered("v INT", "ADD PRIMARY KEY (id)"),
    "primary_key_order": altered("v INT, PRIMARY KEY (id, v)", "DROP PRIMARY KEY, ADD PRIMARY KEY (v, id)"),
    "index_missing": altered("v INT", "ADD KEY k (v)"),
    "index_extra": altered("v INT, KEY k (v)", "DROP KEY k"),
    "index_columns": altered("v INT, KEY k (v)", "DROP KEY k, ADD KEY k (v, id)"),
    "index_prefix": altered("v TEXT, UNIQUE k (v(9))", "DROP KEY k, ADD UNIQUE k (v(10))"),
    "uniqueness": altered("v INT, KEY k (v)", "DROP KEY k, ADD UNIQUE k (v)"),
    "foreign_key_missing": altered("v INT, KEY k (v)", "ADD FOREIGN KEY (v) REFERENCES parent (id)"),
    "foreign_key_extra": foreign_key(""),
    "foreign_key_target": foreign_key("parent (u)"),
    "foreign_key_on_delete": foreign_key("parent (id) ON DELETE CASCADE"),
    "foreign_key_on_update": foreign_key("parent (id) ON UPDATE SET NULL"),
    "check_missing": altered("v INT", "ADD CHECK (v > 0)"),
    "check_condition": altered("CONSTRAINT c CHECK (id > 0)", "DROP CONSTRAINT c", "ADD CONSTRAINT c CHECK (id >= 0)"),
    "partitions_missing": altered("v INT", RANGES),
    "partition_missing": altered("v INT", "ADD PARTITION (PARTITION c VALUES LESS THAN (30))", options=RANGES),
    "partition_bound": altered("v INT", RANGES.replace("10", "11"), options=RANGES),
    **program("TABLE", "(id INT PRIMARY KEY)", {}),
    **program("VIEW", "AS SELECT id FROM parent WHERE u > 1", {"query": ("> 1", "> 2")}),
    **program(
        "TRIGGER",
        "BEFORE INSERT ON fired FOR EACH ROW SET @v = 'a'",
        {"body": ("'a'", "'A'"), "event": ("INSERT", "UPDATE"), "time": ("BEFORE", "AFTER")},
    ),
    **program("PROCEDURE", "(p INT) SELECT 'a'", {"body": ("'a'", "'A'"), "parameter": ("p INT", "p BIGINT")}),
    **program(
        "FUNCTION",
        "() RETURNS INT DETERMINISTIC RETURN 1",
        {"body": ("RETURN 1", "RETURN 2"), "result": ("RETURNS INT", "RETURNS BIGINT")},
    ),
    **program(
        "EVENT",
        "ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01 00:00:00' DO SET @v = 'a'",
        {"body": ("'a'", "'A'"), "schedule": ("1 DAY", "2 DAY")},
    ),
}
