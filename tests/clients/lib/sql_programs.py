"""PyMySQL against a cluster: what the recorded cases cannot show of stored programs."""

import sys
import tempfile
import threading
import time

import suite
from pymysql.constants import CLIENT
from sql_client import connect, number, run


def database(**options):
    c = connect(autocommit=True, client_flag=CLIENT.MULTI_STATEMENTS, **options)
    results(c, "DROP DATABASE IF EXISTS programs; CREATE DATABASE programs; USE programs")
    return c


def results(c, text):
    """The result sets of a query, and the affected rows of its other statements."""
    with c.cursor() as cursor:
        cursor.execute(text)
        found = [cursor.fetchall() if cursor.description else cursor.rowcount]
        while cursor.nextset():
            found.append(cursor.fetchall() if cursor.description else cursor.rowcount)
    return found


def test_a_call_returns_several_results_among_other_statements():
    c = database()
    found = results(c, """CREATE TABLE t (id INT PRIMARY KEY);
        CREATE PROCEDURE p() BEGIN
            DECLARE CONTINUE HANDLER FOR 1242 SELECT 'caught';
            SELECT ';'; -- it's a comment;
            INSERT INTO t VALUES (1), (2);
            SELECT id FROM t WHERE id = 0;
            SELECT (SELECT b.id FROM t b WHERE b.id >= a.id) FROM t a WHERE id = 1;
            DELETE FROM t;
        END; CALL p(); SELECT 3""")
    assert found[2:] == [((";",),), (), (("caught",),), 2, ((3,),)], found


def test_a_definition_recreates_its_program():
    c = database()
    run(c, "CREATE TABLE t (id INT PRIMARY KEY)")
    definer = "CREATE DEFINER=`root`@`localhost`"
    for kind, text in [
        ("PROCEDURE", "`x`( OUT a INT )\n    NO SQL\n    SQL SECURITY INVOKER\n    COMMENT 'it''s'\nBEGIN /* é */ END"),
        ("FUNCTION", "`x`() RETURNS varchar(5) CHARSET latin1\n    DETERMINISTIC\nRETURN 'a'"),
        ("TRIGGER", "`x` AFTER UPDATE ON `t` FOR EACH ROW DO NEW.id"),
    ]:
        run(c, f"CREATE {kind} {text}")
        assert run(c, f"SHOW CREATE {kind} x")[0][2] == f"{definer} {kind} {text}"
    run(c, "CREATE DATABASE IF NOT EXISTS py")
    assert number(lambda: run(c, "RENAME TABLE t TO py.moved")) == 1435
    run(c, "DROP DATABASE programs")
    listed = "SELECT (SELECT COUNT(*) FROM information_schema.routines) + COUNT(*) FROM information_schema.triggers"
    assert run(c, listed) == ((0,),)


def test_an_endless_loop_lets_others_run_and_can_be_stopped():
    c, other = database(), connect(autocommit=True, database="programs")
    body = "BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; LOOP SIGNAL SQLSTATE '45000'; END LOOP;"
    run(c, f"CREATE PROCEDURE spin() {body} END")
    run(c, "CREATE FUNCTION spin() RETURNS INT BEGIN again: LOOP ITERATE again; END LOOP; RETURN 1; END")
    for text in ["CALL spin()", "SELECT spin()"]:
        errors = []
        thread = threading.Thread(target=lambda text=text, errors=errors: errors.append(number(lambda: run(c, text))))
        thread.start()
        while not run(other, "SELECT 1 FROM information_schema.processlist WHERE info = %s", (text,)):
            time.sleep(0.01)
        run(other, f"KILL QUERY {c.thread_id()}")
        thread.join()
        assert errors == [1317]
    run(c, "USE information_schema")
    assert number(lambda: run(c, "SELECT /*+ MAX_EXECUTION_TIME(50) */ programs.spin()")) == 3024
    assert run(c, "SELECT DATABASE()") == (("information_schema",),)


def test_nesting_and_memory_are_bounded():
    c = database()
    run(c, "SET max_sp_recursion_depth = 255")
    for level in range(40):
        run(c, f"""CREATE PROCEDURE p{level}(n INT)
            IF n > 0 THEN CALL p{level}(n - 1); ELSEIF @deep THEN CALL p{level + 1}(255); ELSE SET @end = 1; END IF""")
    assert run(c, "CALL p0(50)") == 0 and run(c, "SELECT @end, @deep := 1") == ((1, 1),)
    assert number(lambda: run(c, "CALL p0(0)")) == 1436
    results(c, """SET query_memory = 1048576;
        CREATE PROCEDURE total() BEGIN
            DECLARE bytes, expected INT DEFAULT 0; DECLARE n INT; DECLARE s TEXT;
            DECLARE c CURSOR FOR WITH RECURSIVE r (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r WHERE i < 500)
                SELECT i, REPEAT('x', 10000) FROM r ORDER BY i;
            DECLARE EXIT HANDLER FOR NOT FOUND SELECT bytes;
            OPEN c;
            LOOP FETCH c INTO n, s; SET expected = expected + 1, bytes = bytes + LENGTH(s) * (n = expected); END LOOP;
        END;
        CREATE PROCEDURE grow() BEGIN DECLARE s LONGTEXT DEFAULT 'x'; LOOP SET s = CONCAT(s, s); END LOOP; END""")
    assert results(c, "CALL total()")[0] == ((5_000_000,),)
    assert number(lambda: run(c, "CALL grow()")) == 1038


def test_load_data_fires_triggers():
    c = database(local_infile=True)
    results(c, """CREATE TABLE t (id INT PRIMARY KEY, n INT NOT NULL); CREATE TABLE sums (total INT);
        INSERT INTO sums VALUES (0);
        CREATE TRIGGER b BEFORE INSERT ON t FOR EACH ROW SET NEW.n = IFNULL(NEW.n, 100);
        CREATE TRIGGER a AFTER INSERT ON t FOR EACH ROW UPDATE sums SET total = total + NEW.n""")
    with tempfile.NamedTemporaryFile() as file:
        file.write(b"1\t5\n2\t\\N\n1\t7\n")
        file.flush()
        assert run(c, f"LOAD DATA LOCAL INFILE '{file.name}' INTO TABLE t") == 2
    assert run(c, "SELECT total FROM sums") == ((105,),)


def test_programs_run_with_the_privileges_of_their_definer():
    root = database()
    results(root, """DROP USER IF EXISTS maker, caller; CREATE USER maker, caller;
        CREATE TABLE secret (a INT); INSERT INTO secret VALUES (7); CREATE TABLE open (a INT);
        GRANT CREATE ROUTINE, SELECT, TRIGGER, UPDATE ON programs.* TO maker; GRANT INSERT ON programs.open TO caller""")
    maker, caller = (connect(user=name, database="programs", autocommit=True) for name in ["maker", "caller"])
    run(maker, "CREATE PROCEDURE peek() SELECT a, CURRENT_USER() FROM secret")
    run(maker, "CREATE FUNCTION own() RETURNS INT SQL SECURITY INVOKER RETURN (SELECT a FROM secret)")
    run(maker, "CREATE TRIGGER copy BEFORE INSERT ON open FOR EACH ROW SET NEW.a = (SELECT a FROM secret)")
    assert number(lambda: run(maker, "CREATE DEFINER = root@localhost PROCEDURE p() DO 1")) == 1227
    refused = ["CALL peek()", "SELECT own()", "DROP PROCEDURE peek", "CREATE PROCEDURE p() DO 1", "DROP TRIGGER copy"]
    assert [number(lambda text=text: run(caller, text)) for text in refused] == [1370, 1370, 1370, 1044, 1142]
    assert run(caller, "SHOW PROCEDURE STATUS") == run(caller, "SHOW TRIGGERS") == ()
    run(root, "CREATE PROCEDURE replaced() DO 1")
    run(root, "GRANT EXECUTE ON PROCEDURE programs.replaced TO caller")
    run(caller, "CALL replaced()")
    run(root, "DROP PROCEDURE Replaced")
    run(root, "CREATE PROCEDURE replaced() SELECT a FROM secret")
    assert number(lambda: run(caller, "CALL replaced()")) == 1370
    run(root, "GRANT EXECUTE ON programs.* TO caller")
    assert results(caller, "CALL peek()")[0] == ((7, "maker@%"),)
    assert run(caller, "SHOW CREATE PROCEDURE peek")[0][2] is None
    assert number(lambda: run(caller, "SELECT own()")) == number(lambda: run(caller, "SELECT a FROM secret")) == 1142
    run(caller, "INSERT INTO open VALUES (1)")
    assert run(maker, "SELECT a, own() FROM open") == ((7, 7),)
    run(root, "REVOKE SELECT ON programs.* FROM maker")
    assert number(lambda: results(caller, "CALL peek()")) == 1142
    run(root, "DROP USER maker")
    assert number(lambda: run(caller, "CALL peek()")) == 1449
    results(root, "DROP USER caller; DROP DATABASE programs")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
