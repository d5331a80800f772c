"""Short index ranges with DISTINCT, ORDER BY and LIMIT, which Twofold finishes from one reply of its data nodes."""

from ..case import Case, Setup, shuffled_forever, table
from ..values import TYPES, stored_values

ROWS = 60
COLLATIONS = ["0900_ai_ci", "0900_as_cs", "0900_bin", "general_ci", "unicode_ci", "bin"]
# Their sort keys differ at or after the eighth byte, or are equal under some collations.
WORDS = ["abcdefg", "abcdefg ", "abcdefgh", "ABCDEFGH", "abcdefghi", "abcdefghé", "abcdéfghj", "abcdefg b", "b", ""]


def statement(rng):
    low = rng.randrange(-2, ROWS)
    where = rng.choice([f"id BETWEEN {low} AND {low + rng.randrange(40)}", f"id >= {low}", "g = 1", "g = 2 AND id > 9"])
    where += rng.choice(["", "", "", " AND n < 3", " AND w > 'abcdefgh'"])
    is_distinct, limit = rng.random() < 0.4, rng.choice(["", "", " LIMIT 4", " LIMIT 3, 5", " LIMIT 70, 1"])
    # DISTINCT with a LIMIT can group at the data nodes, which return any of the spellings that compare equal.
    choices = ["n", "g", "id"] if is_distinct and limit else ["c", "w", "n", "g"]
    columns = rng.sample(choices, rng.randint(1, 3))
    keys = rng.sample(columns, rng.randint(0, len(columns)))
    # With a LIMIT, the order must leave no choice of rows.
    keys += [column for column in columns if column not in keys and limit] if is_distinct else ["id"] * bool(limit)
    order = ", ".join(key + rng.choice(["", " DESC"]) for key in keys)
    sql = f"SELECT {'DISTINCT ' * is_distinct}{', '.join(columns)} FROM t WHERE {where}"
    return "DISTINCT" if is_distinct else "rows", f"{sql}{' ORDER BY ' * bool(keys)}{order}{limit}", bool(limit)


def generate(rng):
    for name in shuffled_forever(rng, [name for name in TYPES if name != "json"]):
        values, collation = [*stored_values(name), "NULL"], rng.choice(COLLATIONS)
        words = [*(f"'{word}'" for word in WORDS), "NULL"]
        rows = [(at, rng.randrange(3), rng.randrange(5), rng.choice(values), rng.choice(words)) for at in range(ROWS)]
        columns = f"c {TYPES[name].declaration}, w VARCHAR(20) COLLATE utf8mb4_{collation}"
        yield Setup(table("t", f"id INT PRIMARY KEY, g INT, n INT, {columns}, KEY (g)", rows))
        for _ in range(25):
            feature, sql, is_total = statement(rng)
            yield Case(feature, f"{sql} /* {name} {collation} */", (name,), is_total, has_stable_order=True)
