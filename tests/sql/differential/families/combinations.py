"""Writes through views, logical partitions, and search and spatial expressions in subqueries and DDL."""

from ..case import Case, Setup, refill, table

STATEMENTS_PER_SCHEMA = 25


def number(rng, below):
    value = rng.randrange(below)
    return f"?{{int {value}}}" if rng.random() < 0.1 else str(value)


def view_definitions(rng):
    """Returns the views `v1` and `v2`, which reads `v1`. Each has the columns `id`, `x` and `y`."""
    plain = ["TRUE", "a < 5", "e <> 'low'", "a = tenant()", "a % 2 = 0 OR b IS NULL"]
    queries = ["a IN (SELECT k FROM u)", "EXISTS (SELECT 1 FROM u WHERE k = t.id)", "a < (SELECT MAX(k) FROM u)"]
    shape = rng.choice(["plain", "plain", "plain", "subquery", "join"])
    options = ["", " WITH CHECK OPTION", " WITH LOCAL CHECK OPTION"] if shape == "plain" else [""]
    second = rng.choice(["b", "m"] if shape == "join" else ["b", "b", "b", "e", "a + b", "a", "g"])
    source = "t JOIN u ON k = id" if shape == "join" else "t"
    condition = rng.choice(queries if shape == "subquery" else plain)
    outer = rng.choice(["TRUE", "id > 1", "x <> 3", "y IS NOT NULL"])
    return shape, [
        f"CREATE OR REPLACE VIEW v1 AS SELECT id, a x, {second} y FROM {source} WHERE {condition}{rng.choice(options)}",
        f"CREATE OR REPLACE VIEW v2 AS SELECT y, id, x FROM v1 WHERE {outer}{rng.choice(options)}",
    ]


def view_write(rng, shape):
    view, ignore = rng.choice(["v1", "v2"]), rng.choice(["", "", " IGNORE"])
    conditions = ["TRUE", f"id = {number(rng, 8)}", f"x < {number(rng, 8)}", f"y > {rng.randrange(4)}"]
    values = [number(rng, 4), "x + 1", "DEFAULT", "NULL", "id"]
    if shape != "join":
        conditions.append("x IN (SELECT m FROM u)")
        values.append("(SELECT m FROM u WHERE k = x)")
    where = f"WHERE {rng.choice(conditions)}"
    if shape != "join":
        where += " ORDER BY id" + rng.choice(["", " DESC LIMIT 2"])
    columns = rng.choice([["x"], ["y"]] + ([] if shape == "join" else [["x", "y"]]))
    assignments = ", ".join(f"{column} = {rng.choice(values)}" for column in columns)
    rows = ", ".join(f"({number(rng, 12)}, {number(rng, 8)})" for _ in range(rng.randint(1, 3)))
    return rng.choice([
        f"UPDATE{ignore} {view} SET {assignments} {where}",
        f"UPDATE{ignore} {view} SET {assignments} {where}",
        f"DELETE FROM {view} {where}",
        f"INSERT{ignore} INTO {view} (id, x) VALUES {rows}",
        f"INSERT INTO {view} (id, x) VALUES {rows} ON DUPLICATE KEY UPDATE x = VALUES(x) + 1",
        f"INSERT{ignore} INTO {view} (id, x) SELECT k + 20, m FROM u ORDER BY k",
        *([] if shape == "subquery" else [f"REPLACE INTO {view} (id, x) VALUES {rows}"]),
    ])  # fmt: skip


def view_writes(rng):
    columns = "id INT PRIMARY KEY, a INT NOT NULL DEFAULT 2, b INT, e ENUM('low','mid','top'), g INT AS (a * 2), KEY (a)"
    yield Setup([
        *table("t", columns),
        *table("u", "k INT PRIMARY KEY, m INT", [(k, k * 3 % 4) for k in range(1, 6)]),
        "CREATE FUNCTION tenant() RETURNS INT DETERMINISTIC RETURN 2",
    ])  # fmt: skip
    # With a semijoin, MySQL takes a view with a subquery for a join view.
    yield Setup(["SET optimizer_switch = 'semijoin=off'"], mysql_only=True)
    contents = "SELECT id, a, b, e, g FROM t UNION ALL SELECT -k, m, 0, '', 0 FROM u"
    while True:
        rows = [(row, rng.randrange(8), rng.choice([1, 3, "NULL"]), rng.randint(1, 3), "DEFAULT") for row in range(7)]
        shape, views = view_definitions(rng)
        yield Setup([*refill("t", rows), *views])
        note = "; ".join(view.split(" AS ", 1)[1] for view in views)
        for _ in range(STATEMENTS_PER_SCHEMA):
            sql = view_write(rng, shape)
            yield Case(sql.split()[0], f"{sql} /* {note} */", (shape,), contents=contents, rollback=True)


# A column type, the key, the column's value for a number below 12, and the key's value for that.
PARTITION_KEYS = [
    ("INT", "(k)", lambda n: n - 3, lambda n: n - 3),
    ("BIGINT UNSIGNED", "(k DIV 2)", lambda n: 2 * n + 1, lambda n: n),
    ("YEAR", "(k)", lambda n: 1995 + n, lambda n: 1995 + n),
    ("DATE", "(MONTH(k))", lambda n: f"'2024-{n + 1}-15'", lambda n: n + 1),
    ("DATETIME", "(TO_DAYS(k))", lambda n: f"'2024-1-{n + 1} 10:00'", lambda n: f"TO_DAYS('2024-1-{n + 1}')"),
    ("TIMESTAMP", "(UNIX_TIMESTAMP(k))", lambda n: f"FROM_UNIXTIME({86400 + n})", lambda n: 86400 + n),
    ("DATE", "COLUMNS (k)", *[lambda n: f"'2024-{n + 1:02}-01'"] * 2),
    ("CHAR(2)", "COLUMNS (k)", lambda n: f"'{chr(65 + n)}'", lambda n: f"'{chr(97 + n)}'"),
    ("BINARY(3)", "COLUMNS (k)", *[lambda n: f"'{chr(97 + n)}'"] * 2),
]


def partition(scheme, bound, at):
    if scheme == "RANGE":
        return f"PARTITION p{at} VALUES LESS THAN ({bound(min(3 * at + 3, 11))})"
    values = [bound(n) for n in range(at, 12, 4)] + ["NULL"] * (at == 1)
    return f"PARTITION p{at}" + (f" VALUES IN ({', '.join(map(str, values))})" if scheme == "LIST" else "")


def partition_statement(rng, value, added):
    name, ignore = f"p{rng.randrange(4)}", rng.choice(["", " IGNORE"])
    target = rng.choice(["t", f"t PARTITION ({name})", f"t PARTITION (p0, {name})", "v"])
    rows = ", ".join(f"({number(rng, 50)}, {value(rng.randrange(12))})" for _ in range(2))
    if rng.random() < 0.15:
        clauses = [f"{verb} PARTITION {name}" for verb in ("DROP", "TRUNCATE", "TRUNCATE")]
        clauses += [f"ADD PARTITION ({added})", f"EXCHANGE PARTITION {name} WITH TABLE x", "COALESCE PARTITION 1"]
        return f"ALTER TABLE t {rng.choice(clauses)}"
    return rng.choice([
        f"SELECT * FROM {target} WHERE id > {number(rng, 9)}",
        f"SELECT a.id, b.id FROM t a LEFT JOIN {target} b ON a.id = b.id",
        f"SELECT id FROM t WHERE id NOT IN (SELECT id FROM {target})",
        f"INSERT{ignore} INTO {target} VALUES {rows}",
        f"REPLACE INTO {target} VALUES {rows}",
        f"UPDATE{ignore} {target} SET k = {value(rng.randrange(12))} WHERE id = {number(rng, 9)}",
        f"DELETE FROM {target} WHERE id % 7 = {rng.randrange(7)}",
    ])  # fmt: skip


def partitions(rng):
    while True:
        declaration, key, value, bound = rng.choice(PARTITION_KEYS)
        scheme = rng.choice(["RANGE", "LIST"] + ([] if "COLUMNS" in key else ["HASH", "LINEAR HASH"]))
        is_keyed = rng.random() < 0.5
        columns = f"id INT, k {declaration}" + (", PRIMARY KEY (id, k)" if is_keyed else "")
        clause = f"PARTITION BY {scheme} {key} ({', '.join(partition(scheme, bound, at) for at in range(3))})"
        rows = [(n, value(n)) for n in range(9) if n % 4 != 3] + [(9, "NULL")] * (not is_keyed)
        reset = (*table("x", columns), "DROP TABLE IF EXISTS t", f"CREATE TABLE t ({columns}) {clause}")
        reset += (refill("t", rows)[1],)
        view = "CREATE OR REPLACE VIEW v AS SELECT * FROM t PARTITION (p1, p2) WHERE id <> 4"
        yield Setup([f"SET time_zone = '{rng.choice(['+00:00', '+05:30', '-08:00'])}'", *reset, view])
        contents = "SELECT 't', id, k FROM t UNION ALL SELECT 'x', id, k FROM x"
        for _ in range(STATEMENTS_PER_SCHEMA):
            sql = partition_statement(rng, value, partition(scheme, bound, 3))
            operands = (f"{scheme} {key} {declaration}",)
            yield Case(sql.split()[0], sql, operands, contents=contents, reset=reset, is_repeatable=False)


WORDS = ["enamel", "mug", "bowl", "steel", "fork", "oak", "tray", "linen", "cloth", "glass"]


def shape(rng):
    x, y, size = rng.randrange(4), rng.randrange(4), rng.randint(1, 3)
    text = rng.choice([
        f"POINT({x} {y})",
        f"LINESTRING({x} {y},{x + size} {y},{x + size} {y + 1})",
        f"POLYGON(({x} {y},{x + size} {y},{x + size} {y + size},{x} {y + size},{x} {y}))",
    ])  # fmt: skip
    return f"ST_GeomFromText('{text}')"


def search_condition(rng):
    first, second = rng.sample(WORDS, 2)
    if rng.random() < 0.5:
        texts = [f"'{first} {second}'", f"'+{first} -{second}' IN BOOLEAN MODE", f"'{first}' WITH QUERY EXPANSION"]
        return f"MATCH (body) AGAINST ({rng.choice([*texts, f'?{{text {first}}}'])})"
    relation = rng.choice(["ST_Intersects", "ST_Contains", "ST_Equals", "MBRIntersects", "MBRCovers", "MBRDisjoint"])
    return f"{relation}(g, {shape(rng)})"


def spatial_value(rng):
    return rng.choice([
        "g", "ST_Envelope(g)", "ST_StartPoint(g)", "ST_EndPoint(g)", "ST_ExteriorRing(g)", "ST_PointN(g, 2)",
        "ST_SwapXY(g)", "POINT(id, 1)", "COALESCE(g, POINT(0, 0))", "(SELECT g FROM s o WHERE o.id = s.id + 1)",
    ])  # fmt: skip


def searches(rng):
    yield Setup(table("r", "id INT PRIMARY KEY, n INT, j JSON", [(row, 0, "NULL") for row in range(10)]))
    while True:
        rows = [(row, f"'{' '.join(rng.sample(WORDS, rng.randint(1, 2)))}'", shape(rng)) for row in range(8)]
        definition = "id INT PRIMARY KEY, body TEXT, g GEOMETRY NOT NULL, FULLTEXT (body)"
        yield Setup([*table("s", definition, rows), "ANALYZE TABLE s"])
        for _ in range(STATEMENTS_PER_SCHEMA):
            found, value = f"FROM s WHERE {search_condition(rng)}", spatial_value(rng)
            sql = rng.choice([
                f"SELECT id FROM r WHERE id IN (SELECT id {found})",
                f"SELECT r.id, JSON_ARRAY(v) j FROM r LEFT JOIN (SELECT id, {value} v {found}) d USING (id)",
                f"WITH w AS (SELECT {value} v {found}) SELECT ST_AsText(v), ST_Dimension(v), v FROM w",
                f"UPDATE r SET n = (SELECT COUNT(*) {found} AND s.id <= r.id)",
                f"DELETE FROM r WHERE NOT EXISTS (SELECT 1 {found} AND s.id = r.id)",
                f"INSERT INTO r SELECT id + 10, 1, JSON_OBJECT('at', {value}) {found}",
            ])  # fmt: skip
            yield Case(sql.split()[0], sql, contents="SELECT * FROM r", rollback=True)
        yield Setup(["DROP TABLE IF EXISTS c"])
        contents = (
            "SELECT data_type, srs_id, id, HEX(v) FROM information_schema.columns LEFT JOIN c ON TRUE"
            " WHERE table_schema = DATABASE() AND table_name = 'c' AND column_name = 'v'"
        )
        target = rng.choice(["POINT", "LINESTRING", "GEOMETRY SRID 0", "GEOMETRY SRID 3857", "LONGBLOB"])
        for sql in f"CREATE TABLE c SELECT id, {value} v {found}", f"ALTER TABLE c MODIFY v {target}":
            yield Case(sql.split()[0], sql, contents=contents, is_repeatable=False)
