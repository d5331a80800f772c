"""Name resolution: aliases that shadow columns, in every clause. Many statements are invalid on purpose."""

from ..case import NO_REWRITES, Case, Setup, table

SOURCES = ["t"] * 8 + [
    "t JOIN u USING (a)",
    "t RIGHT JOIN u USING (a)",
    "t NATURAL LEFT JOIN u",
    "t JOIN u ON t.a = u.a",
    "(SELECT b AS a, a AS b FROM t) t",
]


def reference(rng, names, aggregates):
    name, other = rng.choices(names, k=2)
    forms = [name] * 8 + [name.upper().replace("T.", "t."), f"({name})", f"-{name}", f"{name} % 2", f"{name} + {other}"]
    # Without FROM, MySQL replaces the subquery by the column and then treats it as one.
    subqueries = [f"(SELECT {name} FROM single)", f"(SELECT COUNT(*) FROM u w WHERE w.c > {name})"]
    if aggregates:
        forms += [f"MAX({name})", f"SUM({name})", "COUNT(*)"] * 2
        subqueries.append(f"(SELECT MAX({name}) FROM u w WHERE w.k = 1)")
    return rng.choice(subqueries if rng.random() < 0.08 else forms)


def query(rng):
    columns, grouped = ["a", "b", "a", "b", "t.a", "t.b"], rng.random() < 0.45
    keys = rng.sample(["a", "b"], rng.randint(1, 2))
    aliases = rng.choices(["", "", "a", "b", "x", "y"], k=rng.randint(1, 3))
    items = [reference(rng, keys if grouped else columns, grouped) + (alias and f" AS {alias}") for alias in aliases]
    names = (keys * 3 if grouped else []) + columns + [alias for alias in aliases if alias] * 4
    clauses = {}
    if rng.random() < 0.1:
        clauses["WHERE"] = f"{reference(rng, names, False)} > 1"
    if grouped and rng.random() < 0.9:
        extra = rng.choice([reference(rng, names, False), rng.choice(names), str(rng.randint(1, len(items)))])
        clauses["GROUP BY"] = ", ".join(rng.choice([keys, keys, [*keys, extra], [extra]]))
    if rng.random() < 0.4:
        clauses["HAVING"] = f"{reference(rng, names, grouped)} {rng.choice('<>')} {rng.randrange(4)}"
    elif rng.random() < 0.1:
        clauses["UNION"] = "SELECT " + ", ".join(rng.choices("ack", k=len(items))) + " FROM u"
    # In MySQL, adding ORDER BY to an outer join can change the rows that a subquery in HAVING keeps.
    if rng.random() < 0.6 and "SELECT" not in clauses.get("HAVING", ""):
        first = reference(rng, names, grouped or rng.random() < 0.05)
        if rng.random() < 0.1:
            first = rng.choice(["0", "1", "2", "4", "(2)", "+2", "-1", "1.5", "'a'", "NULL", "1 + 1"])
        # The ordinals make the order total.
        clauses["ORDER BY"] = ", ".join([first + rng.choice(["", " DESC"]), *map(str, range(1, len(items) + 1))])
    # MySQL's DISTINCT can take two subqueries with the same label for one column.
    distinct = rng.random() < 0.1 and sum("SELECT" in item for item in items) < 2
    sql = f"SELECT {'DISTINCT ' * distinct}{', '.join(items)} FROM {rng.choice(SOURCES)}"
    sql += "".join(f" {clause} {text}" for clause, text in clauses.items())
    return Case(next(reversed(clauses), "select list"), sql, ordered="ORDER BY" in clauses)


def generate(rng):
    yield NO_REWRITES
    yield Setup(table("single", "z INT PRIMARY KEY", [[0]]))
    for name, columns in (("t", "id INT PRIMARY KEY, a INT, b INT"), ("u", "k INT PRIMARY KEY, c INT, a INT")):
        rows = [(index, *rng.choices([0, 1, 2, 3, 4, "NULL"], k=2)) for index in range(9)]
        yield Setup(table(name, columns, rows))
    while True:
        yield query(rng)
