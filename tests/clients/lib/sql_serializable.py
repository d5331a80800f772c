"""PyMySQL against a cluster: SERIALIZABLE transactions that read many rows, and others that write among them."""

import sys
import threading
import time

import pymysql

import suite
from sql_client import connect, fresh, number, run

ON_DUTY = "SELECT COUNT(*) FROM t WHERE shift = 1"


def serializable():
    """A connection in a transaction that has read nothing yet."""
    c = connect(database="py", autocommit=True)
    run(c, "SET SESSION transaction_isolation = 'REPEATABLE-READ', repeatable_read = 'serializable'")
    c.begin()
    return c


def duties(*shifts):
    c = fresh("id INT PRIMARY KEY, shift INT, note VARCHAR(10), KEY (shift)")
    run(c, "INSERT INTO t (id, shift) VALUES " + ", ".join(f"({id}, {shift})" for id, shift in enumerate(shifts, 1)))
    return c


def test_of_two_that_looked_one_may_leave():
    c = duties(1, 1, 2)
    older, younger = serializable(), serializable()
    assert run(older, ON_DUTY) == ((2,),)
    time.sleep(0.05)  # Ages come from the clocks of two threads.
    assert run(younger, ON_DUTY) == ((2,),)
    # Each write waits for the other's range lock. The younger transaction is the victim of this deadlock.
    thread = threading.Thread(target=lambda: run(older, "UPDATE t SET shift = 2 WHERE id = 1"))
    thread.start()
    assert number(lambda: run(younger, "UPDATE t SET shift = 2 WHERE id = 2")) == 1213
    thread.join()
    older.commit()
    assert run(c, ON_DUTY) == ((1,),)


def test_no_row_comes_into_what_was_read():
    c = duties(1, 1, 2)
    for query in (ON_DUTY, "SELECT COUNT(*) FROM t WHERE note IS NULL AND shift + 0 = 1"):
        reader, writer = serializable(), connect(database="py", autocommit=True)
        (before,) = run(reader, query)
        thread = threading.Thread(target=lambda: run(writer, "INSERT INTO t (id, shift) VALUES (9, 1)"))
        thread.start()
        if "note" not in query:
            run(c, "INSERT INTO t (id, shift) VALUES (8, 3)")  # Of no range that was read.
        # It sees what it writes itself.
        run(reader, "INSERT INTO t (id, shift) VALUES (7, 1)")
        assert run(reader, query) == ((before[0] + 1,),)
        reader.commit()
        thread.join()
        assert run(c, query) == ((before[0] + 2,),)
        run(c, "DELETE FROM t WHERE id > 3")


def test_there_is_always_somebody():
    duties(1, 1, 1, 1, 2, 2)
    failures, least = [], []

    def work(id):
        c = connect(database="py", autocommit=True)
        run(c, "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        for step in range(60):
            try:
                c.begin()
                ((count,),) = run(c, ON_DUTY)
                if count > 1:
                    run(c, "UPDATE t SET shift = 2 WHERE id = %s", (id,))
                else:
                    run(c, "UPDATE t SET shift = 1 WHERE shift = 2")
                c.commit()
                least.append(count)
            except pymysql.MySQLError as error:
                c.rollback()
                if error.args[0] not in (1205, 1213):
                    failures.append(error.args)
        c.close()

    threads = [threading.Thread(target=work, args=(id,)) for id in range(1, 5)]
    [thread.start() for thread in threads]
    [thread.join() for thread in threads]
    assert not failures, failures[:3]
    assert min(least) >= 1 and len(least) > 20, (min(least), len(least))


def test_a_statement_alone_sees_one_moment():
    c = duties(1, 1, 2)
    run(c, "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE")
    assert run(c, "SELECT id FROM t ORDER BY id") == ((1,), (2,), (3,))
    assert run(c, "SELECT note FROM t WHERE id = 1") == ((None,),)
    assert run(c, "INSERT INTO t (id, shift) SELECT id + 10, shift FROM t WHERE shift = 1") == 2
    assert run(c, "DELETE FROM t WHERE shift = 2") == 1
    assert run(c, ON_DUTY) == ((4,),)
    # Nothing stays locked.
    run(connect(database="py", autocommit=True), "DELETE FROM t")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
