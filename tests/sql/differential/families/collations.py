"""Text under each collation: comparisons, keys, groups and joins."""

from ..case import Case, Setup, shuffled_forever, table
from .expressions import COMPARISONS

COLLATIONS = ["utf8mb4_0900_bin", "utf8mb4_bin", "utf8mb4_general_ci", "utf8mb3_general_ci", "utf8mb4_0900_ai_ci"]
COLLATIONS += ["utf8mb4_unicode_ci", "utf8mb4_unicode_520_ci", "latin1_swedish_ci", "latin1_bin"]
COLLATIONS += ["utf8mb4_0900_as_ci", "utf8mb4_0900_as_cs"]
WORDS = ["pear", "PEAR", "Pear", "pêar", "pear ", "peas", "p", "", " ", "Zoo", "zoo", "ö", "O", "straße", "STRASSE"]
WORDS += ["ß", "12", "æ", "p-r"]
PATTERNS = ["p%", "P_ar", "%A%", "%o", "_", "pear", "%-%"]


def words(rng, collation):
    # utf8mb4_general_ci differs for control characters; one statement shows that, so that it hides nothing else.
    pool = WORDS if collation == "utf8mb4_general_ci" else [*WORDS, r"p\t"]
    return [f"'{word}'" for word in rng.choices(pool, k=3)]


def case(rng, collation):
    a, b, c = words(rng, collation)
    column, n = rng.choice(["name", "code", "code", "plain"]), rng.randrange(5)
    where = rng.choice(
        [
            *(f"{column} {operator} {a}" for operator in COMPARISONS),
            f"{column} IN ({a}, {b})",
            f"{column} BETWEEN {a} AND {b}",
            f"{column} LIKE '{rng.choice(PATTERNS)}'",
            "name = code",
            f"{column} = {a} COLLATE utf8mb4_0900_bin",
            f"CONCAT({column}, 's') = {a}",
            "code NOT IN (SELECT word FROM g)",
            "plain >= ALL (SELECT word FROM g)",
            f"CASE {column} WHEN {a} THEN 1 WHEN {b} THEN 0 ELSE 1 END",
            f"NULLIF({column}, {a}) IS NULL",
        ]
    )
    writes = [
        ("f", f"REPLACE INTO f VALUES ({rng.randrange(20, 30)}, {a}, {b}, {c})"),
        ("f", f"UPDATE f SET {column} = {b} WHERE {column} = {a}"),
        ("g", f"INSERT INTO g VALUES ({a}, {n})"),
        ("g", f"INSERT INTO g VALUES ({a}, {n}) ON DUPLICATE KEY UPDATE n = n + 1"),
        ("g", f"REPLACE INTO g VALUES ({a}, {n}), ({b}, {n})"),
        ("g", f"DELETE FROM g WHERE word = {a} OR n = {n}"),
    ]
    if rng.random() < 0.3:
        name, sql = rng.choice(writes)
        return Case(sql.split()[0], sql, (collation,), contents=f"SELECT * FROM {name}", reset=(f"DELETE FROM {name}",))
    feature, sql = rng.choice(
        [
            *[("filter", f"SELECT {column}, id FROM f WHERE {where}")] * 4,
            ("ORDER BY", "SELECT * FROM g ORDER BY word"),
            ("ORDER BY", f"SELECT {column}, id FROM f WHERE {where} ORDER BY {column} DESC, id LIMIT 5"),
            ("GROUP BY", f"SELECT COUNT(*), COUNT(DISTINCT {column}), MIN(id) FROM f WHERE {where}"),
            ("GROUP BY", f"SELECT MIN(id), COUNT(*) FROM f GROUP BY {column}"),
            ("join", f"SELECT x.{column}, y.name FROM f x JOIN f y ON x.{column} = y.name"),
            ("join", f"SELECT {column}, word FROM f LEFT JOIN g ON word = {column}"),
            ("UNION", f"SELECT COUNT(*) FROM (SELECT name FROM f UNION SELECT {column} FROM f) d"),
        ]
    )
    return Case(feature, f"{sql} /* {collation} */", (collation,), ordered="ORDER BY" in sql)


def generate(rng):
    for collation in shuffled_forever(rng, COLLATIONS):
        text = f"VARCHAR(20) COLLATE {collation}"
        rows = [(index, *words(rng, collation)) for index in range(15)]
        yield Setup(table("f", f"id INT PRIMARY KEY, name VARCHAR(20), code {text}, plain {text}", rows))
        yield Setup(["ALTER TABLE f ADD KEY (name), ADD KEY (code)"], twofold_only=True)
        yield Setup(table("g", f"word {text} PRIMARY KEY, n INT"))
        yield Case("control character", r"SELECT id FROM f WHERE CONCAT(plain, '\t') < plain", (collation,))
        for _ in range(100):
            yield case(rng, collation)
