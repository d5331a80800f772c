"""Sequences of writes against unique keys and AUTO_INCREMENT, inside and outside transactions."""

from ..case import Case, Setup, table

COLUMNS = "id INT PRIMARY KEY, a INT, b INT, s VARCHAR(6), f DOUBLE, n INT NOT NULL DEFAULT 0"
RESET = ("COMMIT", "DELETE FROM p", "DELETE FROM q", "DELETE FROM acct")


def keyed(rng):
    def number(bound):
        value = rng.randrange(bound)
        return rng.choice([*[value] * 5, f"'{value}'", f"?{{int {value}}}", "NULL"])

    name, key, other = rng.choice("pqq"), rng.randrange(10), rng.randrange(10)
    a, b, f, s = number(9), number(4), number(9), rng.choice(["'x'", "'X'", "'y'", "''", "NULL", "?{text y}"])
    into = f"INTO {name} (id, a, b, s, f) VALUES ({key}, {a}, {b}, {s}, {f})"
    into += rng.choice(["", f", ({other}, {number(9)}, {b}, 'z', DEFAULT)"])
    change = rng.choice(["n = n + 1", "n = n", "n = 1", "n = DEFAULT", f"a = {a}", f"b = {b}, s = {s}", "n = 2, b = n"])
    where = rng.choice([f"id = {key}", f"id = {key} AND n > 0", f"a = {a}", f"b = {b} AND s = {s}", f"f = {f}"])
    where = rng.choice([where, where, f"id IN ({key}, {other})", f"id > {key} ORDER BY n DESC, id LIMIT 2"])
    tie = rng.choice(["y.a = x.n", "y.b = x.b AND y.s = x.s", "y.f = x.a"])
    verb = rng.choice(["INSERT", "INSERT IGNORE", "REPLACE"])
    feature, sql = rng.choice(
        [
            *[(verb, f"{verb} {into}")] * 4,
            (verb, f"{verb} INTO {name} SET id = {key}, a = {a}"),
            (verb, f"{verb} INTO {name} SELECT * FROM p WHERE id >= {key} ORDER BY id LIMIT 2"),
            ("upsert", f"INSERT {into} ON DUPLICATE KEY UPDATE {change}"),
            ("upsert", f"INSERT {into} ON DUPLICATE KEY UPDATE a = VALUES(a), n = {name}.id"),
            *[("UPDATE", f"UPDATE {name} SET {change} WHERE {where}")] * 3,
            *[("DELETE", f"DELETE FROM {name} WHERE {where}")] * 2,
            ("SELECT", f"SELECT * FROM {name} WHERE {where}"),
            ("SELECT", f"SELECT n, COUNT(*), MAX(a) FROM {name} GROUP BY n"),
            ("SELECT", f"SELECT x.id, y.id FROM {name} x JOIN q y ON {tie}"),
        ]
    )
    return Case(feature, sql, contents=f"SELECT * FROM {name}", reset=RESET)


def generated_ids(rng):
    mails = rng.choices("abcdefgh", k=rng.choice([1, 1, 2, 3]))
    values = ", ".join(f"({rng.choice(['NULL', '0', 'DEFAULT'])}, '{mail}')" for mail in mails)
    into = f"INTO acct (id, mail) VALUES {values}"
    feature, sql = rng.choice(
        [
            *((verb, f"{verb} {into}") for verb in ("INSERT", "INSERT IGNORE", "REPLACE")),
            ("upsert", f"INSERT {into} ON DUPLICATE KEY UPDATE hits = {rng.choice(['hits + 1', 'hits', '1'])}"),
            ("DELETE", f"DELETE FROM acct WHERE mail >= '{mails[0]}'"),
        ]
    )
    contents, row_by_id = "SELECT mail, hits FROM acct", "SELECT mail FROM acct WHERE id = {}"
    return Case(f"AUTO_INCREMENT {feature}", sql, contents=contents, reset=RESET, row_by_id=row_by_id)


def generate(rng):
    yield Setup(table("p", COLUMNS) + table("q", f"{COLUMNS}, UNIQUE (a), UNIQUE (b, s), UNIQUE (f), KEY (n)"))
    yield Setup(table("acct", "id INT AUTO_INCREMENT PRIMARY KEY, mail VARCHAR(9) NOT NULL UNIQUE, hits INT DEFAULT 0"))
    while True:
        if rng.random() < 0.06:
            yield Setup([rng.choice(["BEGIN", "COMMIT", "ROLLBACK"])])
        yield generated_ids(rng) if rng.random() < 0.25 else keyed(rng)
