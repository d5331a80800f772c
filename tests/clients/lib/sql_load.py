"""PyMySQL against a cluster: LOAD DATA LOCAL INFILE. The expected results are those of MySQL 8.4."""

import sys
import tempfile

import suite
from sql_client import connect, fresh, number, run


def prepared(columns="id INT PRIMARY KEY, name VARCHAR(5), n INT NOT NULL DEFAULT 7, day DATE"):
    return fresh(columns, local_infile=True)


def load(c, data, clauses="INTO TABLE t"):
    """Returns the statement's summary."""
    with tempfile.NamedTemporaryFile() as file:
        file.write(data)
        file.flush()
        run(c, f"LOAD DATA LOCAL INFILE '{file.name}' {clauses}")
    return c._result.message.decode().partition("Records")[2]


def rows(c, columns="id, name, n, CAST(day AS CHAR)"):
    return list(run(c, f"SELECT {columns} FROM t ORDER BY id"))


def test_the_default_format_has_tabs_and_escapes():
    c = prepared()
    summary = load(c, "1\té\\tb\t2\t2024-01-31\n2\t\\N\t3\t\\N\n3\tNULL\t4\t2024-02-01".encode())
    assert summary == ": 3  Deleted: 0  Skipped: 0  Warnings: 0", summary
    assert rows(c) == [(1, "é\tb", 2, "2024-01-31"), (2, None, 3, None), (3, "NULL", 4, "2024-02-01")]


def test_csv_with_a_header_variables_and_another_character_set():
    c = prepared()
    data = b'id,name,day\r\n1,"a,""b",31\r\n2,"x\r\ny",1\r\n3,NULL,2\r\n4,"NULL",3\r\n5,\xe9"",4\r\n'
    load(c, data, """INTO TABLE t CHARACTER SET latin1 FIELDS TERMINATED BY ',' OPTIONALLY ENCLOSED BY '"'
        LINES TERMINATED BY '\\r\\n' IGNORE 1 LINES (id, name, @d) SET day = CONCAT('2024-01-', @d), n = id * 2""")
    assert rows(c, "name, n, DAY(day)") == [('a,"b', 2, 31), ("x\r\ny", 4, 1), (None, 6, 2), ("NULL", 8, 3), ('é""', 10, 4)]


def test_invalid_values_and_duplicates_give_warnings():
    c = prepared()
    summary = load(c, b"1\ttoo long\t\tsoon\n1\tb\t1\t\\N\n2\tc\t1\t\\N\textra\n3\td\t1\n")
    assert summary == ": 4  Deleted: 0  Skipped: 1  Warnings: 6", summary
    assert sorted(code for _, code, _ in run(c, "SHOW WARNINGS"))[:3] == [1062, 1261, 1262]
    assert rows(c) == [(1, "too l", 0, "0000-00-00"), (2, "c", 1, None), (3, "d", 1, None)]
    summary = load(c, b"no\n>>1\tnew\nx>>4\tmore\n", "REPLACE INTO TABLE t LINES STARTING BY '>>' (id, name)")
    assert summary == ": 2  Deleted: 1  Skipped: 0  Warnings: 0", summary
    assert rows(c, "name, n") == [("new", 7), ("c", 1), ("d", 1), ("more", 7)]


def test_a_file_in_another_character_set_is_refused():
    c = prepared()
    assert number(lambda: load(c, b"1\ta\n2\tGr\xfc\xdfe\n", "INTO TABLE t (id, name)")) == 1300
    assert rows(c) == []


def test_a_long_file_is_one_statement():
    c = prepared("id INT AUTO_INCREMENT PRIMARY KEY, n INT")
    data = "".join(f"{n}\n" for n in range(30_000)).encode()
    # This overflows after several batches, and before the end of the file.
    overflow = "INTO TABLE t (@n) SET n = (9223372036854775807 - 20000 + CAST(@n AS SIGNED)) % 10"
    assert number(lambda: load(c, data, overflow)) == 1690
    assert run(c, "SELECT COUNT(*) FROM t") == ((0,),)
    run(c, "TRUNCATE t")
    c.begin()
    load(c, data + b"x\n", "INTO TABLE t (n)")
    assert run(c, "SHOW WARNINGS")[0][2].endswith("at row 30001")
    assert run(c, "SELECT COUNT(*), MAX(n), LAST_INSERT_ID() FROM t") == ((30_001, 29_999, 1),)
    c.rollback()
    assert run(c, "SELECT COUNT(*) FROM t") == ((0,),)


def test_a_view_checks_the_rows():
    c = prepared("id INT PRIMARY KEY, n INT")
    run(c, "CREATE OR REPLACE VIEW small (m, k) AS SELECT n, id FROM t WHERE n < 100 WITH CHECK OPTION")
    summary = load(c, b"5\t1\n500\t2\n", "INTO TABLE small")
    assert summary == ": 1  Deleted: 0  Skipped: 0  Warnings: 1", summary
    assert run(c, "SHOW WARNINGS")[0][1] == 1369
    assert number(lambda: load(c, b"6\t1\n500\t2\n", "REPLACE INTO TABLE small")) == 1369
    assert rows(c, "id, n") == [(1, 5)]
    run(c, "DROP VIEW small")


def test_replace_keeps_the_rows_that_a_view_hides():
    c = prepared("id INT PRIMARY KEY, n INT")
    run(c, "INSERT INTO t VALUES (1, 500)")
    run(c, "CREATE OR REPLACE VIEW small AS SELECT id, n FROM t WHERE n < 100")
    assert number(lambda: load(c, b"1\t5\n", "REPLACE INTO TABLE small")) == 3059
    assert rows(c, "id, n") == [(1, 500)]
    run(c, "DROP VIEW small")


def test_a_row_needs_a_partition():
    c = prepared("id INT PRIMARY KEY")
    run(c, "ALTER TABLE t PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN (20))")
    load(c, b"1\n25\n")
    assert [code for _, code, _ in run(c, "SHOW WARNINGS")] == [1526]
    load(c, b"2\n12\n", "INTO TABLE t PARTITION (b)")
    assert [code for _, code, _ in run(c, "SHOW WARNINGS")] == [1748]
    assert number(lambda: load(c, b"3\n25\n", "REPLACE INTO TABLE t")) == 1526
    assert rows(c, "id") == [(1,), (12,)]


def test_the_client_must_allow_it():
    c = prepared()
    assert number(lambda: load(c, b"", "INTO TABLE t (nothing)")) == 1054
    assert load(c, b"") == ": 0  Deleted: 0  Skipped: 0  Warnings: 0"
    assert number(lambda: load(connect(database="py"), b"1")) == 3948


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
