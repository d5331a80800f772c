"""Checks procedures whose statements run at the transaction coordinator. The server at SQL_PORT has DBT2's tables and procedures."""

import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import pymysql
from suite import run

Rows = list[tuple[Any, ...]]
# The first calls bind the statements and send the routine, and a busy machine can end a run early.
CALLS = 8


class Session:
    def __init__(self, database: str | None = "routines") -> None:
        port = int(os.environ["SQL_PORT"])
        self.connection = pymysql.connect(host="127.0.0.1", port=port, user="root", database=database, autocommit=True)
        self("SET innodb_lock_wait_timeout = 60, transaction_isolation = 'READ-COMMITTED'")

    def __call__(self, statement: str) -> Rows:
        with self.connection.cursor() as cursor:
            cursor.execute(statement)
            rows = list(cursor.fetchall())
            while cursor.nextset():
                pass
            return rows

    def increase(self, variable: str, statement: str) -> int:
        status = f"SHOW SESSION STATUS LIKE '{variable}'"
        before = int(self(status)[0][1])
        self(statement)
        return int(self(status)[0][1]) - before

    def round_trips(self, statement: str) -> int:
        return min(self.increase("Twofold_round_trips", statement) for _ in range(CALLS))


sql = Session(None)
[(DBT2,)] = sql("SELECT routine_schema FROM information_schema.routines WHERE routine_name = 'new_order'")
for definition in [
    "CREATE DATABASE routines",
    "USE routines",
    "CREATE TABLE t (id INT PRIMARY KEY, n INT)",
    "INSERT INTO t VALUES (1, 0), (2, 0), (3, 0), (4, 0)",
    """CREATE PROCEDURE guarded(target INT, OUT caught INT) BEGIN
         DECLARE CONTINUE HANDLER FOR 1205 SET caught = 1205;
         DECLARE EXIT HANDLER FOR 1213 SET caught = 1213;
         UPDATE t SET n = n + 1 WHERE id = target;
       END""",
    "CREATE TABLE rates (id INT PRIMARY KEY, rate INT)",
    "INSERT INTO rates VALUES (1, 5)",
    """CREATE PROCEDURE charge() BEGIN
         DECLARE amount INT;
         UPDATE t SET n = 0 WHERE id = 1;
         SELECT rate INTO amount FROM rates WHERE id = 1;
         UPDATE t SET n = amount WHERE id = 1;
       END""",
    """CREATE PROCEDURE three(a INT, b INT, c INT) BEGIN
         DECLARE caught INT;
         UPDATE t SET n = n + 1 WHERE id = a;
         CALL guarded(b, caught);
         IF NOT caught <=> 1213 THEN UPDATE t SET n = n + 1 WHERE id = c; END IF;
         SELECT caught;
       END""",
]:
    sql(definition)


def prepared() -> Session:
    """A session in a transaction, for which `three` takes one round trip."""
    session = Session()
    session("BEGIN")
    assert session.round_trips("CALL three(1, 2, 3)") == 1
    session("ROLLBACK")
    session("UPDATE t SET n = 0")
    session("BEGIN")
    return session


def waiting_for_table(statement: str, session: Session) -> threading.Thread:
    """Starts a statement, and returns when it waits for a metadata lock."""
    [(connection,)] = session("SELECT CONNECTION_ID()")
    thread = threading.Thread(target=session, args=(statement,))
    thread.start()
    state = f"SELECT state FROM information_schema.processlist WHERE id = {connection}"
    while sql(state) != [("Waiting for table metadata lock",)]:
        assert thread.is_alive(), f"{statement} has not waited"
        time.sleep(0.01)
    return thread


def waiting(action: Callable[[], object]) -> threading.Thread:
    """Starts an action, and returns when it waits for a lock."""
    thread = threading.Thread(target=action)
    thread.start()
    while not sql("SELECT * FROM sys.innodb_lock_waits"):
        assert thread.is_alive()
        time.sleep(0.01)
    return thread


def test_new_order_and_payment_take_two_round_trips() -> None:
    session = Session(DBT2)
    lines = ", ".join(f"{item}, 1, 5" for item in range(1, 16))
    new_order = f"CALL new_order(1, 1, 1, NOW(), 15, 1, {lines})"
    assert session.round_trips(new_order) == 2
    assert session.increase("Com_insert", new_order) == 17
    assert session.increase("Com_call_procedure", new_order) == 16
    payment = "CALL payment(1, 1, 1, 1, 1, NULL, 1.50, {}, NOW())"
    assert min(session.increase("Twofold_round_trips", payment.format(10**12 + n)) for n in range(CALLS)) == 2


def test_a_new_order_with_an_unknown_item_takes_three() -> None:
    lines = ", ".join(f"{item}, 1, 5" for item in [1, 2, 10**6, *range(3, 15)])
    assert Session(DBT2).round_trips(f"CALL new_order(1, 1, 1, NOW(), 15, 1, {lines})") == 3


def test_a_lock_timeout_fails_only_its_statement() -> None:
    session, other = prepared(), Session()
    other("BEGIN")
    other("UPDATE t SET n = 10 WHERE id = 2")
    session("SET innodb_lock_wait_timeout = 1")
    assert session("CALL three(1, 2, 3)") == [(1205,)]
    other("COMMIT")
    assert session("SELECT n FROM t ORDER BY id") == [(1,), (10,), (1,), (0,)]
    session("ROLLBACK")


def test_a_deadlock_reaches_the_handler_of_its_statement() -> None:
    session, other, found = prepared(), Session(), []
    # The younger transaction is the victim.
    other("BEGIN")
    other("UPDATE t SET n = 10 WHERE id = 2")
    session("UPDATE t SET n = 5 WHERE id = 4")
    caller = waiting(lambda: found.extend(session("CALL three(1, 2, 3)")))
    other("UPDATE t SET n = 10 WHERE id = 1")
    other("COMMIT")
    caller.join()
    assert found == [(1213,)]
    assert session("SELECT n FROM t ORDER BY id") == [(10,), (10,), (0,), (0,)]


def test_a_savepoint_undoes_a_run() -> None:
    session = prepared()
    session("CALL three(1, 1, 2)")
    session("SAVEPOINT s")
    session("CALL three(2, 3, 4)")
    assert session("SELECT n FROM t ORDER BY id") == [(2,), (2,), (1,), (1,)]
    session("ROLLBACK TO s")
    session("COMMIT")
    assert sql("SELECT n FROM t ORDER BY id") == [(2,), (1,), (0,), (0,)]


def repeatable(database: str = "routines") -> Session:
    session = Session(database)
    session("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    return session


def test_new_order_also_opens_a_snapshot_at_repeatable_read() -> None:
    lines = ", ".join(f"{item}, 1, 5" for item in range(1, 16))
    assert repeatable(DBT2).round_trips(f"CALL new_order(1, 1, 1, NOW(), 15, 1, {lines})") == 3


def test_a_run_reads_the_snapshot_that_its_first_plain_read_opens() -> None:
    session, other = repeatable(), repeatable()
    for _ in range(CALLS):
        other("UPDATE rates SET rate = 5")
        session("BEGIN")
        session("CALL charge()")
        other("UPDATE rates SET rate = 7")
        session("CALL charge()")
        session("COMMIT")
        assert sql("SELECT n FROM t WHERE id = 1") == [(5,)]

    other("BEGIN")
    other("UPDATE t SET n = 1 WHERE id = 1")
    session("BEGIN")
    call = waiting(lambda: session("CALL charge()"))
    other("UPDATE rates SET rate = 8")
    other("COMMIT")
    call.join()
    session("COMMIT")
    assert sql("SELECT n FROM t WHERE id = 1") == [(8,)]

    other("LOCK TABLES rates WRITE")
    session("BEGIN")
    call = waiting_for_table("CALL charge()", session)
    other("UPDATE rates SET rate = 5")
    other("UNLOCK TABLES")
    call.join()
    session("COMMIT")
    assert sql("SELECT n FROM t WHERE id = 1") == [(5,)]


def test_a_run_holds_the_tables_that_it_reads_and_waits_behind_a_schema_change() -> None:
    holder, newcomer = Session(), Session()
    for session in (holder, newcomer):
        counts = []
        for _ in range(CALLS):
            session("BEGIN")
            counts.append(session.increase("Twofold_round_trips", "CALL charge()"))
            session("ROLLBACK")
        assert min(counts) == 1, counts

    holder("LOCK TABLES rates WRITE")
    newcomer("BEGIN")
    call = waiting_for_table("CALL charge()", newcomer)
    holder("UPDATE rates SET rate = 6")
    holder("UNLOCK TABLES")
    call.join()
    newcomer("COMMIT")
    assert sql("SELECT n FROM t WHERE id = 1") == [(6,)]

    holder("BEGIN")
    holder("CALL charge()")
    change = waiting_for_table("ALTER TABLE rates ADD note INT", Session())
    holder("COMMIT")
    change.join()


run(sys.modules[__name__])
