"""`twofold import` and `twofold export`."""

import os
import pty
import subprocess
import sys
import tempfile
from pathlib import Path

import suite

COMMAND = os.environ["TWOFOLD"]
ENVIRONMENT = {**os.environ, "TWOFOLD_API": f"127.0.0.1:{os.environ['GRPC_PORT']}", "TERM": "xterm"}
FRUIT = 'id,name,unit_price,picked\n1,Äpfel,1234.50,2026-02-01\n2,"pear, ""ripe""\nand soft",0.25,\n'
HEADER = "id,name,unit_price,picked\n"


def twofold(*arguments, data=b""):
    data = data.encode() if isinstance(data, str) else data
    return subprocess.run([COMMAND, *arguments], input=data, capture_output=True, env=ENVIRONMENT, check=False)


def done(*arguments, data=b""):
    result = twofold(*arguments, data=data)
    assert result.returncode == 0, result.stderr.decode()
    return result.stdout.decode()


def failed(*arguments, data=b""):
    result = twofold(*arguments, data=data)
    assert result.returncode == 1, result
    return result.stderr.decode()


def sql(text):
    return done("sql", "files", "-e", text)


def test_every_type_survives_a_round_trip():
    done("sql", "-e", "CREATE DATABASE files")
    sql(r"""
        CREATE TABLE every (id INT AUTO_INCREMENT PRIMARY KEY, u BIGINT UNSIGNED, d DECIMAL(65,30), f FLOAT, g DOUBLE,
          s VARCHAR(40) DEFAULT 'x', `=t` MEDIUMTEXT, b MEDIUMBLOB, bits BIT(64), day DATE, at DATETIME(6),
          ts TIMESTAMP(3) NULL, span TIME(2), y YEAR, e ENUM('-', 'a'), m SET('a', 'b'), j JSON, twice INT AS (LENGTH(s) * 2));
        SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO';
        INSERT INTO every VALUES
          (0, 18446744073709551615, -12345678901234567890123456789012345.000000000000000000000000000001, 7.038531e-26,
           -1.7976931348623157e308, '', REPEAT('é\'\\?', 9000), REPEAT(0x00FF, 20000), 0xFFFFFFFFFFFFFFFE, '0000-00-00',
           '9999-12-31 23:59:59.999999', '2026-03-29 01:30:00.123', '-838:59:58.99', 0, '-', '', '-1', DEFAULT),
          (1, 0, 1.234, 1.234, 5e-324, NULL, '', '', 0, '0001-01-01', NULL, NULL, '00:00', 2155, 'a', 'a,b', 'null', DEFAULT);
        INSERT INTO every (s) VALUES ('NULL'), ('\\N'), (' '), ('a\r\nb\rc\n'), ('"'), ('\0😀'), ('=1+1'), ('''=1+1'),
          ('''a'), ('-5'), ('\t@x'), (' +x'), ('a;b');
        CREATE TABLE every_copy LIKE every;
        CREATE TABLE shapes (s CHAR(1), e VECTOR(2), p POINT SRID 4326, c GEOMETRYCOLLECTION, n INT(5) ZEROFILL);
        INSERT INTO shapes VALUES ('a', STRING_TO_VECTOR('[1,2.5]'), ST_GeomFromText('POINT(1 2)', 4326),
          ST_GeomFromText('GEOMETRYCOLLECTION(POINT(3 4))'), 7);
        INSERT INTO shapes (s) VALUES ('b'), ('c'), ('d');
        CREATE TABLE shapes_copy LIKE shapes;
        CREATE TABLE bare (s VARCHAR(5)); INSERT INTO bare VALUES (NULL), (''), (' '), (NULL), ('@a');
        CREATE TABLE bare_copy LIKE bare""")
    for table, options in [
        ("every", []),
        ("every", ["--delimiter", "tab", "--bom"]),
        ("every", ["--delimiter", ";"]),
        ("shapes", []),
        ("bare", []),
    ]:
        sql(f"DELETE FROM {table}_copy")
        done("import", f"files.{table}_copy", "-", data=done("export", f"files.{table}", *options))
        original, copy = (sql(f"SELECT *, HEX(s) FROM {name} ORDER BY 1") for name in (table, f"{table}_copy"))
        assert original == copy and original.count("\n") > 4


def test_text_is_never_exported_as_a_formula():
    query = r"SELECT '=1+1' AS `@a`, '-5' AS b, -5 AS c, '\'+x' AS d, 'it''s' AS e, NULL AS f, '' AS g"
    assert done("export", "--query", query) == '"\'@a",b,c,d,e,f,g\n"\'=1+1","\'-5",-5,"\'\'+x",it\'s,,""\r\n'
    assert done("export", "--query", "SELECT '=1' AS a", "--no-formula-escape") == "a\n=1\n"


def test_an_apostrophe_is_removed_only_from_marked_rows():
    sql("CREATE TABLE signs (id INT PRIMARY KEY, note TEXT)")
    cell = "'+' means more"
    for data, line in [
        (f"id,note\n1,{cell}\n", 2),
        (f'id,note\r\n1,"{cell}"\r\n', 2),
        (f'id,note\n2,plain\r\n1,"{cell}"\r\n', 3),
        (done("export", "--query", "SELECT 2 AS id, '=1' AS note") + f'1,"{cell}"\n', 3),
    ]:
        error = failed("import", "files.signs", "-", data=data)
        assert all(part in error for part in [f"line {line}, column `note`", " --formula-escape", "--no-formula-escape"]), error
    for option, expected in ("--no-formula-escape", cell), ("--formula-escape", cell[1:]):
        done("import", "files.signs", "-", "--on-duplicate", "update", option, data=f"id,note\n1,{cell}\n")
        assert sql("SELECT note FROM signs").splitlines()[-1] == expected


def test_export_and_scan_omit_nothing():
    sql("CREATE TABLE whole (id INT PRIMARY KEY, secret INT INVISIBLE, twice INT AS (2 * id) INVISIBLE)")
    data = "id,secret\n" + "".join(f"{number},{-number}\n" for number in range(250))
    done("import", "files.whole", "-", data=data)
    assert done("export", "files.whole") == data
    assert [done("scan", "files.whole", *limit).count("\n") for limit in ([], ["--limit", "7"])] == [250, 7]


def test_global_defaults_change_no_value():
    sql("CREATE TABLE zoned (id INT PRIMARY KEY, at TIMESTAMP, code CHAR(3))")
    data = "id,at,code\n1,2026-01-01 00:00:00,a\\b\n2,2026-07-01 12:00:00,c\n"
    defaults = {"time_zone": "'+09:00'", "sql_mode": "'NO_BACKSLASH_ESCAPES,ANSI_QUOTES'"}
    sql(";".join(f"SET GLOBAL {name} = {value}" for name, value in defaults.items()))
    try:
        done("import", "files.zoned", "-", data=data)
        assert sql("SELECT at FROM zoned WHERE id = 1").endswith("09:00:00\n")
        assert done("export", "files.zoned") == data
        assert done("export", "--query", 'SELECT "at" FROM files.zoned WHERE id = 1') == "at\n2026-01-01 00:00:00\n"
    finally:
        sql(";".join(f"SET GLOBAL {name} = DEFAULT" for name in defaults))


def test_files_are_read_as_people_save_them():
    sql("CREATE TABLE fruit (id INT PRIMARY KEY, name VARCHAR(30) NOT NULL, unit_price DECIMAL(8,2), picked DATE)")
    pear = '"pear, ""ripe""\nand soft"'
    for data, *options in [
        (FRUIT.encode("utf-8-sig"),),
        (FRUIT.encode("utf-16"),),
        (FRUIT.encode("utf-16-be"),),
        (FRUIT.encode("cp1252"), "--encoding", "windows-1252"),
        (FRUIT.rstrip(),),
        (FRUIT.replace("1234.50", "1.2345E+03").replace("0.25", "25e-2"),),
        (f"name\r\n;;;\r\n Unit Price ;ID;Name;PICKED;\r\n1.234,50;1;Äpfel;2026/2/1;\r\n;;;\r\n\r\n0,25;2;{pear};;",),
        (f"id\tname\tunit_price\tpicked\r1.0\tÄpfel\t1 234.5\t2026-02-01T00:00:00Z\r2\t{pear}\t.25\tNULL\r",),
        (f'id, name, unit_price, picked\n1, Äpfel, "1,234.50", 2026-02-01\n2, {pear}, 0.25, \n',),
        (f'"id","name","unit_price","picked"\n"1","Äpfel","1234.5","2026-02-01"\n"","","",""\n"2",{pear},"0.25",""',),
        (FRUIT.replace("2026-02-01", "01/02/2026"), "--date-format", "%d/%m/%Y"),
        (FRUIT.replace("2026-02-01", "2/1/26 12:00 AM"), "--date-format", "%m/%d/%y"),
        (
            f"1|x|Äpfel|1234.5|2026-02-01\n2|y|{pear}|0.25|N/A",
            "--columns",
            "id,,name,unit_price,picked",
            "--null",
            "N/A",
        ),
    ]:
        sql("DELETE FROM fruit")
        assert done("import", "-d", "files", "fruit", "-", *options, data=data) == "imported 2 rows into fruit\n", data
        assert done("export", "files.fruit") == FRUIT, data


def test_errors_name_the_line_and_write_nothing():
    good = HEADER + '3,"two\nlines",,\n'
    for data, *words in [
        (good + "4,a,,01/02/2026", 'line 4, column `picked`: "01/02/2026"', "--date-format"),
        (good + "4,a,,2026-02-30", "line 4", "2026-02-30"),
        (good + "4,a,,2026-02-01 10:00", "line 4", "DATE column"),
        (good + '4,a,"1,234",', "line 4", "--decimal-mark"),
        (good + "1.000,a,,", "line 4", "--decimal-mark"),
        (good + "4,a,1.005,", "line 4", "more decimals"),
        (good + '4,a,1.5,\n5,a,"1,5",', "line 5", "decimal mark"),
        (good + "1.2E+11,a,,", "line 4", "exponent"),
        (good + ",a,,", "line 4, column `id`", "NOT NULL"),
        (good + "4,a,b,1,2026-02-01", "line 4: 5 fields instead of 4"),
        (good + "4,a", "line 4: 2 fields instead of 4"),
        (good + '4,"a,,\n5,b,,\n', "line 4", "quote"),
        (good + "4," + "a" * 31 + ",,\n5,b,,", "line 4", "too long"),
        (good + "4,a,,\n1,b,,\n5,c,,", "line 5", "Duplicate entry '1'"),
        (good.encode() + b"4,\xe9,,", "line 4", "--encoding"),
        ("id,name,colour\n", "line 1", '"colour"', "--ignore-unknown-columns"),
        ("id,name,ID\n", "named twice"),
        ("4,a,,\n", "no header", "--columns"),
        ("", "empty"),
        (b"PK\x03\x04", "workbook"),
    ]:
        message = failed("import", "files.fruit", "-", data=data)
        assert all(word in message for word in [*words, "No rows were imported."]), (data, message)
    assert done("export", "files.fruit") == FRUIT


def test_duplicates_can_be_skipped_or_updated():
    command, data = ["import", "files.fruit", "-", "--on-duplicate"], "id,name\n1,quince\n3,fig\n"
    assert done(*command, "skip", data=data) == "imported 1 row into files.fruit, and skipped 1 duplicate\n"
    assert done("export", "files.fruit") == FRUIT + "3,fig,,\n"
    done(*command, "update", data=data)
    assert done("export", "files.fruit") == FRUIT.replace("Äpfel", "quince") + "3,fig,,\n"


def imported_dates(*values: str, options: tuple[str, ...] = ()) -> list[str]:
    sql("DELETE FROM dates")
    done("import", "files.dates", "-", *options, data=dates_file(*values))
    return [line.split(",")[1].removesuffix(" 00:00:00") for line in done("export", "files.dates").splitlines()[1:]]


def dates_file(*values: str) -> str:
    return "id,at\n" + "".join(f'{number},"{value}"\n' for number, value in enumerate(values))


def test_dates_with_a_clear_meaning_need_no_format() -> None:
    sql("CREATE TABLE dates (id INT PRIMARY KEY, at DATETIME)")
    named = ["14 Mar 2026", "14-MAR-2026", "14MAR2026", "14. March 2026", "March 14th, 2026", "Mar. 14 2026", "2026-Mar-14"]
    forms = [*named, "Sat, 14 Mar 2026", "20260314", "14.03.2026", "14. 3. 2026", "14/3/2026", "14-03-2026"]
    assert imported_dates(*forms) == ["2026-03-14"] * len(forms)
    assert imported_dates("3/14/2026 1:05 PM", "Sat, 14 Mar 2026 14:05:00 +0100") == ["2026-03-14 13:05:00"] * 2
    assert imported_dates("05/05/2026", "2026-01-02") == ["2026-05-05", "2026-01-02"]


def test_any_date_of_the_file_decides_the_order_of_day_and_month() -> None:
    assert imported_dates("01/02/2026", "13/02/2026", "03/02/2026") == ["2026-02-01", "2026-02-13", "2026-02-03"]
    assert imported_dates("01/02/2026", "01/13/2026", "01/03/2026") == ["2026-01-02", "2026-01-13", "2026-01-03"]
    assert imported_dates("01/13/2026", "01/02/2026", options=("--from-line", "3")) == ["2026-01-02"]
    # These rows exceed the memory for reading ahead.
    early = ["01/02/2026" + " " * 3000] * 4000
    assert imported_dates(*early, "01/31/2026") == ["2026-01-02"] * 4000 + ["2026-01-31"]
    for values, *words in [
        (["01.02.2026", "02.02.2026", "2026-03-14"], "line 2", "--date-format %d.%m.%Y"),
        (["01.02.2026", "03/14/2026"], "line 2", "--date-format %d.%m.%Y"),
        (["13/02/2026", "01/02/2026", "02/13/2026"], "line 4", "another order than the date on line 2"),
        (["31/02/2026"], "not a valid date"),
        (["Sun, 14 Mar 2026"], "not a valid date"),
        (["14-Mar-26"], "a year of two digits"),
    ]:
        sql("DELETE FROM dates")
        message = failed("import", "files.dates", "-", data=dates_file(*values))
        assert all(word in message for word in words), message


def test_timestamps_are_read_in_the_given_zone():
    sql("CREATE TABLE moments (id INT PRIMARY KEY, at TIMESTAMP)")
    data = "id,at\n1,2026-07-01 12:00\n2,2026-07-01T12:00:00-0330\n3,2026-07-01T12:00:00Z\n"
    done("import", "files.moments", "-", "--time-zone", "Europe/Paris", data=data)
    expected = "id,at\n1,2026-07-01 10:00:00\n2,2026-07-01 15:30:00\n3,2026-07-01 12:00:00\n"
    assert done("export", "files.moments") == expected


def test_an_import_in_parts_says_where_to_continue():
    sql("CREATE TABLE many (id INT PRIMARY KEY, pad CHAR(100))")
    data = "id,pad\n" + "".join(f"{number},{'x' * 100}\n" for number in range(6000))
    message = failed("import", "files.many", "-", "--commit-every", "2500", data=data.replace("\n5500,", "\n7,"))
    assert "line 5502" in message and "Imported 5000 rows, up to line 5001. Continue with --from-line 5002" in message
    assert done("import", "files.many", "-", "--from-line", "5002", data=data).startswith("imported 1000 rows")
    assert done("export", "files.many") == data


def test_an_export_reads_one_snapshot():
    before = done("export", "files.many")
    with subprocess.Popen([COMMAND, "export", "files.many"], stdout=subprocess.PIPE, env=ENVIRONMENT) as export:
        first = export.stdout.readline()
        sql("UPDATE many SET pad = 'changed' WHERE id > 5900")
        assert (first + export.stdout.read()).decode() == before


def test_a_failed_export_leaves_nothing_that_looks_complete():
    overflowing = [
        "--query",
        "SELECT id + IF(id = 5999, 9223372036854775807, 0) AS id, pad FROM files.many ORDER BY many.id",
    ]
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "out.csv")
        assert done("export", "--query", "SELECT 1 AS a", str(path)) == f"exported 1 row to {path}\n"
        assert "out of range" in failed("export", *overflowing, str(path))
        assert (os.listdir(directory), path.read_text()) == (["out.csv"], "a\n1\n")
    result = twofold("export", *overflowing)
    assert result.returncode == 1 and result.stdout.startswith(b"id,pad\n0,")
    assert "No rows were imported" in failed("import", "files.many", "-", "--on-duplicate", "skip", data=result.stdout)
    assert "READ ONLY" in failed("export", "--query", "DELETE FROM files.many")


def test_progress_is_drawn_only_on_a_terminal():
    with tempfile.NamedTemporaryFile() as file:
        assert twofold("export", "files.many", file.name).stderr == b""
        screen, terminal = pty.openpty()
        subprocess.run(
            [COMMAND, "export", "files.many", file.name], stdout=terminal, stderr=terminal, env=ENVIRONMENT, check=True
        )
        os.close(terminal)
        assert b"%, " in os.read(screen, 4096)
        os.close(screen)


suite.run(sys.modules[__name__])
