"""Queries whose rows come from a stored function that counts its calls, so that each further evaluation shows in the result."""

from ..case import NO_REWRITES, Case, Setup, refill, table

ROWS = [(at, at % 3, 0) for at in range(1, 8)]
# Each has the columns `id` and `n`. The order of the calls is undefined, so readers must not relate the two.
SOURCES = {
    "plain": "SELECT id, tick() n FROM e",
    "limit": "SELECT id, tick() n FROM (SELECT id FROM e ORDER BY id LIMIT 4) l",
    "constant": "SELECT 2 id, tick() n",
    "union": "SELECT id, tick() n FROM e WHERE k = 1 UNION ALL SELECT 0, tick()",
    "group": "SELECT k id, MAX(n) * 0 + COUNT(DISTINCT n) n FROM (SELECT k, tick() n FROM e LIMIT 99) g GROUP BY k",
    "nested": "SELECT id, n + 1 n FROM (SELECT id, tick() n FROM e LIMIT 99) i",
    "window": "SELECT id, ROW_NUMBER() OVER (ORDER BY n) + MAX(n) OVER () n FROM (SELECT id, tick() n FROM e LIMIT 99) w",
    "recursive": "WITH RECURSIVE r(id, n) AS (SELECT 1, tick() UNION ALL SELECT id + 1, tick() FROM r WHERE id < 4) TABLE r",
}
READERS = {
    "once": "SELECT COUNT(*), SUM(n) FROM {} x",
    "twice in a row": "SELECT SUM(n - n), SUM(n * n) FROM {} x",
    "filter": "SELECT COUNT(*), SUM(n) FROM {} x WHERE n % 2 = 0",
    "join": "SELECT COUNT(*), SUM(n) FROM e o JOIN {} x ON o.k < 2",
    "outer join": "SELECT COUNT(*), SUM(n) FROM e o LEFT JOIN {} x ON o.id = x.n",
    "in": "SELECT id FROM e WHERE id IN (SELECT n FROM {} x)",
    "exists": "SELECT id FROM e o WHERE EXISTS (SELECT 1 FROM {} x WHERE x.n = o.id)",
    "scalar": "SELECT id, (SELECT SUM(n) FROM {} x WHERE x.n >= o.id) FROM e o",
    "update": "UPDATE e SET v = 1 WHERE id IN (SELECT n FROM {} x)",
    "joined update": "UPDATE e o JOIN {} x ON x.n = o.id SET o.v = x.n",
    "delete": "DELETE FROM e WHERE id + 1 IN (SELECT n FROM {} x)",
}
SHARED_READERS = {
    "self-join": "SELECT COUNT(*), SUM(a.n) FROM c a JOIN c b USING (id, n)",
    "union": "SELECT n FROM c UNION SELECT n FROM c",
    "except": "SELECT n FROM c EXCEPT SELECT n FROM c",
    "subquery": "SELECT COUNT(*) FROM c WHERE n < (SELECT MAX(n) FROM c)",
    "other table": "SELECT COUNT(*) FROM c JOIN (SELECT n FROM c LIMIT 20) d USING (n)",
}


# MySQL merges a plain query into these readers, and calls the function for each use of `n`.
MERGING_READERS = ("once", "twice in a row", "filter", "join", "union")


def generate(rng):
    function = "CREATE FUNCTION tick() RETURNS INT NO SQL BEGIN SET @calls = @calls + 1; RETURN @calls; END"
    yield Setup([*table("e", "id INT PRIMARY KEY, k INT, v INT, KEY (k)", ROWS), "DROP FUNCTION IF EXISTS tick", function])
    while True:
        (shape, source), is_common = rng.choice(list(SOURCES.items())), rng.random() < 0.6
        use, reader = rng.choice(list((READERS | SHARED_READERS if is_common else READERS).items()))
        # Without a LIMIT, the number or the order of the calls in the other readers depends on the plan.
        is_merged = use in MERGING_READERS and rng.random() < 0.5
        source += "" if is_merged else " LIMIT 99"
        yield NO_REWRITES
        if is_merged:
            yield Setup(["SET optimizer_switch = 'derived_merge=on'"], mysql_only=True)
        text = f"WITH c AS ({source}) {reader.format('c')}" if is_common else reader.format(f"({source})")
        writes = not reader.startswith("SELECT")
        yield Setup(["SET @calls = 0", *refill("e", ROWS)])
        yield Case(f"{shape}: {use}", text, contents="TABLE e" if writes else "", is_repeatable=False, is_text=True)
