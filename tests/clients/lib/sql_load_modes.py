"""LOAD DATA LOCAL INFILE with invalid fields, SET clauses and legacy character sets. These tests also pass on MySQL 8.4."""

import sys
import zlib

import suite
from sql_client import number, run
from sql_load import load, prepared, rows

COLUMNS = "id INT PRIMARY KEY, s VARCHAR(3) DEFAULT 'd', n INT NOT NULL DEFAULT 7, day DATE"
GOOD = (1, "old", 5, "2020-01-01")
# A line, its error in a strict mode, and otherwise its warnings and its values after the id.
BAD_LINES = [
    (b"a\tx\t\\N", 1366, [1366], ("a", 0, None)),
    (b"a\t\t\\N", 1366, [1366], ("a", 0, None)),
    (b"a\t2x\t\\N", 1265, [1265], ("a", 2, None)),
    (b"a\t9999999999\t\\N", 1264, [1264], ("a", 2**31 - 1, None)),
    (b"abcd\tx\t\\N", 1406, [1265, 1366], ("abc", 0, None)),
    (b"a\t2\tsoon", 1292, [1265], ("a", 2, "0000-00-00")),
    (b"a\t2\t2024-02-30", 1292, [1264], ("a", 2, "0000-00-00")),
    (b"a", 1261, [1261, 1261], ("a", 0, None)),
    (b"a\tx", 1366, [1366, 1261], ("a", 0, None)),
    (b"a\t2\t\\N\tmore", 1262, [1262], ("a", 2, None)),
    (b"\\N\t\\N\t\\N", 1263, [1263], (None, 0, None)),
]


def warnings(c):
    return [code for _, code, _ in run(c, "SHOW WARNINGS")]


def test_replace_refuses_invalid_fields_in_a_strict_mode():
    c = prepared(COLUMNS)
    run(c, "INSERT INTO t VALUES (%s, %s, %s, %s)", GOOD)
    for line, error, _, _ in BAD_LINES:
        data = b"2\tb\t1\t\\N\n1\t" + line + b"\n"
        assert number(lambda data=data: load(c, data, "REPLACE INTO TABLE t")) == error, line
        assert rows(c, "id, s, n, CAST(day AS CHAR)") == [GOOD], line
    for value, error in ("1 / @v", 1365), ("CONCAT(@v, 'x') + 1", 1292), ("NULL", 1048):
        clauses = f"REPLACE INTO TABLE t (id, @v) SET n = {value}"
        assert number(lambda clauses=clauses: load(c, b"1\t0\n", clauses)) == error, value


def test_white_space_does_not_make_a_field_too_long():
    c = prepared(COLUMNS)
    load(c, b"1\tabc\r\n", "REPLACE INTO TABLE t (id, s)")
    assert rows(c, "s") == [("abc",)]


def test_other_modes_adjust_invalid_fields():
    c = prepared(COLUMNS)
    for mode, verb in ("DEFAULT", ""), ("DEFAULT", "IGNORE"), ("''", ""), ("''", "REPLACE"):
        run(c, f"SET sql_mode = {mode}")
        run(c, "DELETE FROM t")
        data = b"".join(b"%d\t%s\n" % (at, case[0]) for at, case in enumerate(BAD_LINES))
        expected = [code for case in BAD_LINES for code in case[2]]
        summary = load(c, data, f"{verb} INTO TABLE t")
        assert summary == f": {len(BAD_LINES)}  Deleted: 0  Skipped: 0  Warnings: {len(expected)}", summary
        assert warnings(c) == expected
        assert rows(c, "s, n, CONCAT(day)") == [case[3] for case in BAD_LINES]


def test_warnings_follow_the_lines():
    c = prepared("id INT PRIMARY KEY, e ENUM('a') NOT NULL, unlisted INT NOT NULL")
    assert load(c, b"1\ta\n1\ta\n2\tb\n2\ta\n", "INTO TABLE t (id, e)") == ": 4  Deleted: 0  Skipped: 2  Warnings: 3"
    assert warnings(c) == [1062, 1265, 1062]
    assert load(c, b"1\n3\n", "REPLACE INTO TABLE t (id)") == ": 2  Deleted: 0  Skipped: 0  Warnings: 0"
    assert rows(c, "*") == [(1, "a", 0), (2, "", 0), (3, "a", 0)]


def test_set_takes_any_expression():
    c = prepared("id INT PRIMARY KEY, n INT DEFAULT 7, s VARCHAR(20) DEFAULT 'd'")
    run(c, "DROP TABLE IF EXISTS names")
    run(c, "CREATE TABLE names (id INT PRIMARY KEY, name VARCHAR(9))")
    run(c, "INSERT INTO names VALUES (1, 'one'), (2, 'two'), (9, 'Nine')")
    run(c, "DROP FUNCTION IF EXISTS seen")
    body = "RETURN CONCAT(prefix, @v, (SELECT COUNT(*) FROM t))"
    run(c, f"CREATE FUNCTION seen(prefix TEXT) RETURNS TEXT READS SQL DATA {body}")
    cases = {
        "n = n + id, s = CONCAT(s, n), n = n * 2": [(16, "d8"), (18, "d9")],
        "n = 1, n = DEFAULT, t.s = CONCAT(DEFAULT(s), n)": [(7, "d7"), (7, "d7")],
        "n = (@count := @count + 1), s = @outside": [(11, "out"), (12, "out")],
        "s = (@v := UPPER(@v)), s = CONCAT(s, @v)": [(7, "NINENINE"), (7, "XX")],
        "n = (SELECT id FROM names WHERE name = @v)": [(9, "d"), (None, "d")],
        "n = id + (SELECT MAX(id) FROM names), s = (SELECT name FROM names WHERE id = n - 9)": [
            (10, "one"),
            (11, "two"),
        ],
        "n = @v IN (SELECT name FROM names), s = EXISTS (SELECT 1 FROM names WHERE id = t.id + 7)": [
            (1, "0"),
            (0, "1"),
        ],
        "n = (id IN (SELECT id - 1 FROM names)) IN (SELECT id FROM names WHERE id <= t.id)": [(1, "d"), (0, "d")],
        "s = seen(id)": [(7, "1nine0"), (7, "2x1")],
    }
    for assignments, expected in cases.items():
        run(c, "DELETE FROM t")
        run(c, "SET @count = 10, @outside = 'out'")
        load(c, b"1\tnine\n2\tx\n", f"INTO TABLE t (t.id, @v) SET {assignments}")
        assert rows(c, "n, s") == expected, (assignments, rows(c, "n, s"))
        assert run(c, "SELECT LOWER(@v)") == (("x",),)
    assert number(lambda: load(c, b"3\n", "INTO TABLE t (id) SET n = (SELECT MAX(n) FROM t)")) == 1093
    assert number(lambda: load(c, b"3\n", "REPLACE INTO TABLE t (id) SET n = (SELECT id FROM names)")) == 1242
    run(c, "CREATE TABLE positive (id INT PRIMARY KEY CHECK (id > 0), n INT)")
    summary = load(c, b"1\n-3\n", "INTO TABLE positive (id) SET n = (SELECT id FROM names)")
    assert summary == ": 1  Deleted: 0  Skipped: 0  Warnings: 2", summary
    run(c, "DROP FUNCTION seen")


def test_triggers_see_the_variables_and_can_replace_null():
    c = prepared("id INT PRIMARY KEY, n INT NOT NULL")
    run(c, "CREATE TRIGGER fill BEFORE INSERT ON t FOR EACH ROW SET NEW.n = IFNULL(NEW.n, @spare)")
    load(c, b"1\t\\N\t10\n2\t\\N\t20\n3\t3\t30\n", "REPLACE INTO TABLE t (id, n, @spare)")
    assert rows(c, "n") == [(10,), (20,), (3,)]


def span(*bounds):
    return [byte for low, high in zip(bounds[::2], bounds[1::2], strict=True) for byte in range(low, high + 1)]


def codes(charset):
    """Yields texts that have every code of a character set."""
    high, euc, gbk = span(0x80, 0xFF), span(0xA1, 0xFE), span(0x40, 0x7E, 0x80, 0xFE)
    sjis = [([b""], span(0xA1, 0xDF)), (span(0x81, 0x9F, 0xE0, 0xFC), span(0x40, 0x7E, 0x80, 0xFC))]
    ujis = [([0x8E], span(0xA1, 0xDF)), (euc, euc), ([bytes([0x8F, row]) for row in euc], euc)]
    four = [bytes([first, second, third]) for first in span(0x81, 0x83) for second in b"05" for third in gbk[64:]]
    layouts = {
        "sjis": sjis,
        "cp932": sjis,
        "ujis": ujis,
        "eucjpms": ujis,
        "gb2312": [(span(0xA1, 0xF7), euc)],
        "gbk": [(span(0x81, 0xFE), gbk)],
        "gb18030": [(span(0x81, 0xFE), gbk), ([*four, b"\x95\x32\x82"], b"0123456789")],
        "big5": [(span(0xA1, 0xF9), span(0x40, 0x7E, 0xA1, 0xFE))],
        "euckr": [(span(0x81, 0xFE), span(0x41, 0x5A, 0x61, 0x7A, 0x81, 0xFE))],
    }
    for leads, trails in layouts.get(charset, [([b""], high)]):
        leads = [lead if isinstance(lead, bytes) else bytes([lead]) for lead in leads]
        for at in range(0, len(leads), 16):
            yield b"".join(lead + bytes([trail]) for lead in leads[at : at + 16] for trail in trails)


# The CRC-32 of the text that MySQL stores for `codes`.
CHECKSUMS = {
    "ascii": 0x3617D763,
    "big5": 0x52297721,
    "cp1250": 0x8F843463,
    "cp1251": 0x6F7E1ACF,
    "cp1256": 0xB552585E,
    "cp1257": 0x5A0CB264,
    "cp850": 0xC5369ED1,
    "cp852": 0x31119C42,
    "cp866": 0x75C1B299,
    "cp932": 0x9CE99BB2,
    "eucjpms": 0x563B1D03,
    "euckr": 0x296BA9FE,
    "gb18030": 0x1510BEE1,
    "gb2312": 0xF559DC1D,
    "gbk": 0x68D4A044,
    "greek": 0x3D1C9CD7,
    "hebrew": 0x8EF44F22,
    "koi8r": 0x36A68055,
    "koi8u": 0x5F02E59A,
    "latin1": 0xDD22F8AB,
    "latin2": 0xABD061C3,
    "latin5": 0x867A3B30,
    "latin7": 0xE7AC080B,
    "macroman": 0x87819812,
    "sjis": 0xFA2D5FF3,
    "tis620": 0xD9F14769,
    "ujis": 0x381B6C66,
}


def checksum(c, charset):
    run(c, "DELETE FROM t")
    data = b"".join(b"%d|%s\n" % line for line in enumerate(codes(charset)))
    load(c, data, f"INTO TABLE t CHARACTER SET {charset} FIELDS TERMINATED BY '|'")
    return zlib.crc32("".join(text for (text,) in rows(c, "s")).encode())


def test_every_code_of_each_character_set():
    """The last bytes of many are also the escape or the terminator."""
    c = prepared("id INT PRIMARY KEY, s TEXT")
    assert [charset for charset, expected in CHECKSUMS.items() if checksum(c, charset) != expected] == []


def test_invalid_bytes():
    c = prepared("id INT PRIMARY KEY, s VARCHAR(9), b VARBINARY(9)")
    cases = [
        ("cp1251", b"a\x98b", "a?b", 1366, 1366),
        ("sjis", b"a\x83 b", "a? b", 1366, 1366),
        ("sjis", b"a\x83", "a", 1265, 1406),
        ("gbk", b"a\x81 b", "a?b", 1366, 1366),
        ("ujis", b"a\x8f\xa1b", "a??b", 1366, 1366),
        ("gb18030", b"a\x81\x30b", "a", 1265, 1406),
    ]
    for charset, field, text, warning, error in cases:
        run(c, "DELETE FROM t")
        data, clauses = b"1\t%s\t%s\n" % (field, field), f"INTO TABLE t CHARACTER SET {charset}"
        assert number(lambda data=data, clauses=clauses: load(c, data, f"REPLACE {clauses}")) == error, field
        load(c, data, clauses)
        assert (warnings(c), rows(c, "s, b")) == ([warning], [(text, field)]), field


def test_characters_that_span_packets():
    c = prepared("id INT PRIMARY KEY, s MEDIUMTEXT")
    # PyMySQL sends 16 KiB at a time. The header has a line terminator after a byte that looks like the escape.
    texts = [prefix + "表ソ" * 10_000 for prefix in ("", "a")]
    data = f"表\n1\t{texts[0]}\n2\t{texts[1]}\n".encode("cp932")
    assert load(c, data, "INTO TABLE t CHARACTER SET cp932 IGNORE 1 LINES").endswith("Warnings: 0")
    assert rows(c, "s") == [(text,) for text in texts]


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
