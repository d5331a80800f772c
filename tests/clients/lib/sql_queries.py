"""PyMySQL against a cluster: the plans that the optimizer chooses, and queries that outgrow their memory."""

import collections
import functools
import sys

import suite
from sql_client import connect, number, run

CUSTOMERS, ORDERS, LINES_PER_ORDER = 2000, 10_000, 3
CUSTOMER_ROWS = [(n, n % 20, f"customer {n}") for n in range(CUSTOMERS)]
# The last 500 customers have no orders.
ORDER_ROWS = [(n, n * 7919 % 1500, n % 2, n * 31 % 997) for n in range(ORDERS)]
LINE_ROWS = [(n, k, (n + k) % 20, n % 11 + k) for n in range(ORDERS) for k in range(LINES_PER_ORDER)]
TABLES = {
    "regions": ("(id INT PRIMARY KEY, name VARCHAR(20)) COMMENT='twofold=FULLY_REPLICATED'", [(n, f"r{n % 4}") for n in range(20)]),
    "customers": ("(id INT PRIMARY KEY, region INT, name VARCHAR(30), KEY (region))", CUSTOMER_ROWS),
    "orders": ("(id INT PRIMARY KEY, customer INT, open INT, total INT, KEY (open), KEY (customer))", ORDER_ROWS),
    "items": ("(o INT, n INT, region INT, amount INT, PRIMARY KEY (o, n)) PARTITION BY KEY (o)", LINE_ROWS),
}


@functools.cache
def load():
    c = connect(autocommit=True)
    run(c, "CREATE DATABASE queries")
    c.select_db("queries")
    for name, (definition, rows) in TABLES.items():
        run(c, f"CREATE TABLE {name} {definition}")
        for first in range(0, len(rows), 2000):
            run(c, f"INSERT INTO {name} VALUES {', '.join(map(repr, rows[first : first + 2000]))}")
    assert [row[3] for row in run(c, f"ANALYZE TABLE {', '.join(TABLES)}")] == ["OK"] * len(TABLES)


def loaded():
    load()
    return connect(autocommit=True, database="queries")


def accesses(c, query):
    """The table, access type and key of each row of EXPLAIN."""
    return [(row[2], row[4], row[6]) for row in run(c, f"EXPLAIN {query}")]


def analyzed(c, query):
    return run(c, f"EXPLAIN ANALYZE {query}")[0][0]


def test_joins_start_with_the_most_selective_table():
    c = loaded()
    query = "SELECT COUNT(*) FROM orders o JOIN customers c ON c.id = o.customer WHERE {}"
    assert accesses(c, query.format("c.name = 'customer 7'")) == [("c", "ALL", None), ("o", "ref", "customer")]
    assert accesses(c, query.format("o.id < 3")) == [("o", "range", "PRIMARY"), ("c", "eq_ref", "PRIMARY")]
    straight = query.replace("SELECT", "SELECT STRAIGHT_JOIN").format("c.name = 'customer 7'")
    assert [table for table, *_ in accesses(c, straight)] == ["o", "c"]


def test_statistics_and_hints_choose_the_index():
    c = loaded()
    query = "SELECT total FROM orders {} WHERE open = 1 AND customer < 3"
    expected = sorted((total,) for _, customer, is_open, total in ORDER_ROWS if is_open and customer < 3)
    for hint, key in [("", "customer"), ("FORCE INDEX (open)", "open"), ("IGNORE INDEX (open, customer)", None)]:
        assert accesses(c, query.format(hint))[0][2] == key, hint
        assert sorted(run(c, query.format(hint))) == expected, hint


def test_derived_tables_are_merged():
    c = loaded()
    assert accesses(c, "SELECT * FROM (SELECT id, total + 1 AS t FROM orders) d WHERE id = 5") == [("orders", "const", "PRIMARY")]
    grouped = "SELECT * FROM (SELECT customer, SUM(total) AS t FROM orders GROUP BY customer) d WHERE customer = 5"
    assert accesses(c, grouped) == [("orders", "range", "customer")]


def test_subqueries_become_joins():
    c = loaded()
    none = "SELECT COUNT(*) FROM customers c WHERE NOT EXISTS (SELECT 1 FROM orders WHERE customer = c.id)"
    counted = "SELECT SUM((SELECT COUNT(*) FROM orders WHERE customer = c.id) = 0) FROM customers c"
    for query, join in [(none, "Anti "), (counted, "Left ")]:
        assert run(c, query) == ((500,),)
        plan = analyzed(c, query)
        assert join in plan and "run for each row" not in plan, plan


def test_data_nodes_join_and_aggregate():
    c = loaded()
    colocated = "SELECT o.open, SUM(i.amount * o.total) FROM orders o JOIN items i ON i.o = o.id GROUP BY o.open"
    sums = collections.Counter()
    for order, _, _, amount in LINE_ROWS:
        sums[ORDER_ROWS[order][2]] += amount * ORDER_ROWS[order][3]
    assert dict(run(c, colocated)) == sums
    plan = analyzed(c, colocated)
    assert "co-located" in plan and "Using groups at data nodes" in plan, plan

    replicated = "SELECT r.name, COUNT(*) FROM items i JOIN regions r ON r.id = i.region GROUP BY r.name"
    assert dict(run(c, replicated)) == collections.Counter(f"r{region % 4}" for _, _, region, _ in LINE_ROWS)
    plan = analyzed(c, replicated)
    assert "broadcast" in plan and "Using groups at data nodes" in plan, plan

    top = "SELECT id FROM orders ORDER BY total DESC LIMIT 5"
    assert run(c, top) == tuple((row[0],) for row in sorted(ORDER_ROWS, key=lambda row: -row[3])[:5])
    assert "Using top 5 at data nodes" in analyzed(c, top)


def test_a_limit_stops_a_join_early():
    c = loaded()
    query = "SELECT o.id, c.name FROM orders o JOIN customers c ON c.id = o.customer ORDER BY o.id DESC LIMIT 3"
    assert run(c, query) == tuple((n, f"customer {customer}") for n, customer, *_ in ORDER_ROWS[:-4:-1])
    assert "provided by an index" in analyzed(c, query)


def test_spilling_changes_no_result():
    c, small = loaded(), loaded()
    run(small, "SET query_memory = 262144")
    for query in [
        "SELECT o, n FROM items ORDER BY amount, o DESC, n LIMIT 29990, 20",
        "SELECT COUNT(*), SUM(t) FROM (SELECT o * 3 + n AS k, SUM(amount) AS t FROM items GROUP BY k) d",
        "SELECT COUNT(DISTINCT o * 3 + n), COUNT(DISTINCT amount), SUM(amount) FROM items",
        "SELECT COUNT(*), SUM(b.amount) FROM items a LEFT JOIN items b ON b.o * 3 + b.n = a.o * 2 + a.amount * 1000",
        "SELECT COUNT(*) FROM (SELECT o, n FROM items EXCEPT SELECT id, open FROM orders) d",
    ]:
        assert run(small, query) == run(c, query), query
        assert "Spilled" in analyzed(small, query), query
        assert "Spilled" not in analyzed(c, query), query


def test_an_ordered_delete_locks_only_its_rows():
    c, other = loaded(), loaded()
    run(c, "BEGIN")
    assert run(c, "DELETE FROM orders ORDER BY id LIMIT 1") == 1
    assert run(other, "SELECT id FROM orders WHERE id = 1 FOR UPDATE") == ((1,),)
    assert run(c, "SELECT MIN(id) FROM orders") == ((1,),)
    run(c, "ROLLBACK")


def test_a_subquery_alone_begins_a_transaction():
    c = loaded()
    c.autocommit(False)
    assert run(c, "SELECT (SELECT name FROM regions WHERE id = 1 FOR UPDATE)") == (("r1",),)
    assert number(lambda: run(c, "SET TRANSACTION READ ONLY")) == 1568
    run(c, "ROLLBACK")


def test_the_deepest_plans_fit_the_stack():
    c = loaded()
    joins = " ".join(f"JOIN regions r{n} ON r{n}.id = d.id" for n in range(34))

    def nested(levels, windows):
        """Each join adds a level to the plan, and each window ordering adds two."""
        if levels == 0:
            return "SELECT 1 AS id"
        ranks = " * ".join(f"RANK() OVER (ORDER BY d.id + {n})" for n in range(windows))
        return f"SELECT STRAIGHT_JOIN {ranks} AS id FROM ({nested(levels - 1, windows)}) d {joins} LIMIT 5"

    assert run(c, nested(7, 32)) == ((1,),)
    assert number(lambda: run(c, nested(1, 33))) == 1235


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
