"""Each shape has a size that must work, with its result, and a size that must be refused."""

import os
import sys
import time

import pymysql
import suite

REFUSALS = {1116, 1235, 1436}
SCALE = float(os.environ.get("SCALE", "1"))
port = int(os.environ["SQL_PORT"])
cursor = pymysql.connect(host="127.0.0.1", port=port, user="root", database="twofold", autocommit=True).cursor()
cursor.execute("CREATE TABLE IF NOT EXISTS t (id INT PRIMARY KEY, k INT, s VARCHAR(9), KEY (k))")
cursor.execute("REPLACE INTO t VALUES (1, 1, 'a1'), (2, 2, 'a2')")


def nested(pattern, innermost, around="{}"):
    """`{}` in the pattern is the next level, and `#` and `^` are the numbers of this level and of the enclosing one."""

    def text(count):
        levels = [pattern.replace("#", str(at + 1)).replace("^", str(at)).split("{}") for at in range(count)]
        return around.format("".join(a for a, _ in levels) + innermost + "".join(b for _, b in reversed(levels)))

    return text


def repeated(pattern, separator, around):
    return lambda count: around.format(separator.join(pattern.replace("#", str(at)) for at in range(count)))


def common_tables(count):
    tables = ", ".join(f"c{at + 1} AS (SELECT id FROM c{at} WHERE id > 0)" for at in range(count - 1))
    return f"WITH c0 AS (SELECT id FROM t), {tables} SELECT COUNT(*) FROM c{count - 1}"


COUNT, VALUE = "SELECT COUNT(*) FROM t t0 WHERE {}", "SELECT {} FROM t t0 WHERE id = 2"


def check(accepted, refused, shapes):
    """Every statement must return 2."""
    for shape in shapes:
        text, began = shape(int(accepted * SCALE)), time.monotonic()
        print(shape(2), end=" ", file=sys.stderr, flush=True)
        cursor.execute(text)
        print(f"{time.monotonic() - began:.2f} s", file=sys.stderr)
        assert cursor.fetchall() in [((2,),), (("2",),)]
        try:
            cursor.execute(shape(refused))
        except pymysql.Error as error:
            assert error.args[0] in REFUSALS, error
        else:
            raise AssertionError(f"size {refused} was accepted")


def test_nested_queries():
    check(63, 5000, [
        nested("SELECT * FROM ({}) x", "SELECT id FROM t WHERE id = 2"),
        nested("SELECT MAX(id) id FROM ({}) x GROUP BY id ORDER BY 1 DESC LIMIT 1", "SELECT id FROM t"),
        nested("SELECT t.id FROM t JOIN ({}) x USING (id)", "SELECT 2 id"),
        nested("SELECT GREATEST(id, id) id FROM ({}) x UNION SELECT 2", "SELECT 2 id"),
        nested("SELECT COALESCE(s, s) s FROM ({}) x", "SELECT MID(s, 2) s FROM t WHERE id = 2"),
        nested("(SELECT {})", "t0.id", VALUE),
        nested("(SELECT MAX(id) FROM t WHERE id = {})", "2", VALUE),
        nested("(SELECT {} FROM t t# WHERE t#.id = t^.k)", "k", VALUE),
        nested("id IN (SELECT k FROM t WHERE k > 0 AND {})", "TRUE", COUNT),
        nested("EXISTS (SELECT 1 FROM t t# WHERE t#.id = t^.k AND {})", "TRUE", COUNT),
        common_tables,
    ])  # fmt: skip


def test_nested_expressions():
    check(256, 20_000, [
        nested("REPLACE({}, 'a', '')", "s", VALUE),
        nested("CONCAT('', {})", "id", VALUE),
        nested("(0 + {})", "id", VALUE),
        nested("IF(k = -#, 0, {})", "id", VALUE),
        nested("COALESCE(NULL, {})", "id", VALUE),
        nested("GREATEST(0, {})", "id", VALUE),
        nested("NULLIF({}, 0)", "id", VALUE),
        nested("ROUND({}, 1)", "id", VALUE),
        nested("CASE WHEN s = 'b#' THEN 'c' ELSE {} END", "'2'", VALUE),
        nested("CAST({} AS SIGNED)", "id", VALUE),
        nested("JSON_EXTRACT({}, '$')", "MID(s, 2)", VALUE),
        nested("(k = -# OR {})", "k > 0", COUNT),
        nested("NOT {}", "k", COUNT),
    ])  # fmt: skip
    check(128, 20_000, [nested("(k > 0 AND (id = -# OR {}))", "k > 0", COUNT)])


def test_many_subqueries():
    check(1000, 20_000, [
        repeated("(SELECT COUNT(*) FROM t WHERE id > #)", ", ", "SELECT GREATEST({})"),
        repeated("(SELECT COUNT(*) FROM t WHERE id = #)", " + ", "SELECT {}"),
        repeated("(SELECT COUNT(*) FROM t WHERE id <= t0.k + #)", ", ", VALUE.format("LEAST({})")),
        repeated("EXISTS (SELECT 1 FROM t WHERE id = t0.k AND k > -#)", " AND ", COUNT),
        repeated("id IN (SELECT k FROM t WHERE id = #)", " OR ", COUNT),
        repeated("id NOT IN (SELECT k FROM t WHERE id = -#)", " AND ", COUNT),
    ])  # fmt: skip


def test_chains_of_joins_agree_with_separate_operators():
    cursor.execute("CREATE TABLE c (id INT PRIMARY KEY, k INT, u INT, s VARCHAR(9), KEY (k))")
    rows = [(at, at % 150 or None, at * 7 % 400, "aA"[at % 2] + str(at % 91)) for at in range(300)]
    cursor.executemany("INSERT INTO c VALUES (%s, %s, %s, %s)", rows)
    values = [
        "(SELECT COUNT(*) + MAX(u) FROM c WHERE k = o.u AND id > #)",
        "(SELECT REPEAT(s, 300) FROM c WHERE id = o.k + # AND u <> o.id)",
        "EXISTS (SELECT 1 FROM c WHERE s = o.s AND u > o.u + #)",
        "(SELECT s FROM c WHERE k = o.k AND u > # ORDER BY u LIMIT 1)",
        "(SELECT SUM(id) FROM c WHERE s = o.s AND u > #)",
        "o.id % 2 + # > ANY (SELECT u FROM c WHERE id > # AND k < o.k % 2 * 30)",
    ]
    conditions = [
        "EXISTS (SELECT 1 FROM c WHERE k = o.k AND id > #)",
        "NOT EXISTS (SELECT 1 FROM c WHERE u = o.id AND k = #)",
        "(SELECT u FROM c WHERE id = o.k) <> #",
    ]
    listed = repeated(", ".join(values[:-1]), ", ", "{}")(12) + ", " + values[-1].replace("#", "20")
    where = repeated(" AND ".join(conditions), " AND ", "{}")(20)
    for text in [
        f"SELECT id, {listed} FROM c o ORDER BY id",
        f"SELECT id, {listed} FROM c o WHERE {where} ORDER BY id DESC LIMIT 3, 40",
    ]:
        results = []
        for shortcuts, memory in [(0, "DEFAULT"), (1, 1 << 20), (1, "DEFAULT")]:
            cursor.execute(f"SET query_shortcuts = {shortcuts}, query_memory = {memory}")
            cursor.execute(text)
            results.append(cursor.fetchall())
        assert len(results[0]) >= 40 and results.count(results[0]) == 3


def test_a_chain_beyond_its_memory_takes_no_more_round_trips_per_subquery():
    def round_trips():
        cursor.execute("SHOW SESSION STATUS LIKE 'Twofold_round_trips'")
        return int(cursor.fetchone()[1])

    cursor.execute("CREATE TABLE w (id INT PRIMARY KEY, u INT)")
    cursor.executemany("INSERT INTO w VALUES (%s, %s)", [(at, at) for at in range(400)])
    shape = repeated("(SELECT MAX(id + #) FROM w WHERE u = o.u)", ", ", "SELECT {} FROM w o")
    cursor.execute(f"SET query_memory = {4 << 20}")
    counts = []
    for count in (100, 400):
        before = round_trips()
        cursor.execute(shape(count))
        assert sorted(cursor.fetchall()) == [tuple(range(at, at + count)) for at in range(400)]
        counts.append(round_trips() - before)
    cursor.execute("SET query_memory = DEFAULT")
    assert counts[1] <= 5 * counts[0], counts


def test_long_chains():
    check(50_000, 70_000, [
        repeated("id = #", " OR ", COUNT),
        repeated("(t0.id = # AND t0.s = 'a#')", " OR ", COUNT),
        repeated("k BETWEEN # AND #", " OR ", COUNT),
        repeated("s LIKE 'a#%'", " OR ", COUNT),
        repeated("k <> -#", " AND ", COUNT),
    ])  # fmt: skip


def test_long_lists():
    check(1_000_000, 1_100_000, [
        repeated("#", ",", COUNT.format("id IN ({})")),
        repeated("-#", ",", COUNT.format("k NOT IN ({})")),
        repeated("'a#'", ",", COUNT.format("s IN ({})")),
    ])  # fmt: skip
    check(50_000, 200_000, [repeated("(#, #)", ",", COUNT.format("(id, k) IN ({})"))])


suite.run(sys.modules[__name__])
