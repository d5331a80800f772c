"""PyMySQL against a cluster: table statistics, and view definitions that are loaded again. MySQL 8.4 passes too."""

import sys

import suite
from sql_client import connect, run

DATABASE = "sql_catalog"
HERE = "WHERE table_schema = DATABASE()"


def start():
    c = connect(autocommit=True)
    run(c, f"DROP DATABASE IF EXISTS {DATABASE}")
    run(c, f"CREATE DATABASE {DATABASE}")
    c.select_db(DATABASE)
    run(c, "CREATE TABLE t (id INT PRIMARY KEY, g INT, s VARCHAR(9), KEY gs (g, s))")
    run(c, "INSERT INTO t VALUES (1,1,'pear'), (2,1,'fig'), (3,2,'plum'), (4,2,'date'), (5,1,'pear'), (6,NULL,'lime')")
    return c


def test_table_statistics():
    c = start()
    run(c, "CREATE TABLE vacant (id INT PRIMARY KEY)")
    run(c, "ANALYZE TABLE t")
    sizes = "table_name, table_rows, avg_row_length > 0, data_length > 0, index_length > 0, data_free"
    found = run(c, f"SELECT {sizes} FROM information_schema.tables {HERE} ORDER BY 1")
    assert found == (("t", 6, 1, 1, 1, 0), ("vacant", 0, 0, 1, 0, 0)), found
    assert [row[6] for row in run(c, "SHOW INDEX FROM t")] == [6, 3, 5]
    found = run(c, f"SELECT cardinality FROM information_schema.statistics {HERE} ORDER BY 1")
    assert found == ((0,), (3,), (5,), (6,)), found
    run(c, "INSERT INTO t VALUES (7, 3, 'kiwi')")
    run(c, "ANALYZE TABLE t")
    assert run(c, "SHOW TABLE STATUS LIKE 't'")[0][4] == 7
    assert run(c, f"SELECT table_name FROM information_schema.tables {HERE} AND table_rows = 7") == (("t",),)


def test_a_shown_view_has_the_same_rows():
    c = start()
    run(c, "CREATE VIEW base AS SELECT id, g FROM t WHERE id > 2")
    for query in [
        "SELECT * FROM t NATURAL RIGHT JOIN base ORDER BY 1",
        "SELECT id AS g, g AS id FROM t ORDER BY g DESC LIMIT 2 OFFSET 1",
        "SELECT id, g NOT IN (SELECT g FROM base) a, NOT g < ALL (SELECT id FROM base) b FROM t ORDER BY id",
        "SELECT id FROM t WHERE NOT (id IN (SELECT g FROM base) OR s LIKE 'f%') ORDER BY id",
        "SELECT id FROM t WHERE NOT EXISTS (SELECT * FROM base WHERE base.g = t.id) ORDER BY id",
        "SELECT g + 1 AS h, GROUP_CONCAT(s ORDER BY id DESC SEPARATOR '\\'') FROM t GROUP BY h HAVING COUNT(*) ORDER BY h",
        "SELECT id FROM t EXCEPT (SELECT g FROM base UNION SELECT 4) ORDER BY 1 DESC",
        "SELECT id, (SELECT COUNT(*) FROM t WHERE t.id < o.id) + 1 AS n FROM t o ORDER BY n",
        "SELECT j.n FROM JSON_TABLE('[1]', '$[*]' COLUMNS (n INT PATH '$')) j",
    ]:
        run(c, f"CREATE VIEW v AS {query}")
        statement = run(c, "SHOW CREATE VIEW v")[0][1]
        ((definition,),) = run(c, f"SELECT view_definition FROM information_schema.views {HERE} AND table_name = 'v'")
        run(c, "DROP VIEW v")
        for text in [statement, f"CREATE VIEW v AS {definition}"]:
            run(c, text)
            assert run(c, "SELECT * FROM v") == run(c, query), text
            run(c, "DROP VIEW v")
    run(c, f"DROP DATABASE {DATABASE}")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
