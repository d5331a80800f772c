"""No statement makes an API node panic, overflow its stack or run out of memory.

The statements of `tests/sql/cases` are run with extreme literals, lengths and types, and their expressions are moved into
table definitions. Any result and any ordinary error passes. `MUTATION_SEED` and `MUTATIONS` (per statement) select a run.
"""

import os
import random
import re
import sys
from pathlib import Path

import pymysql
import suite

CASES = Path(__file__).parents[2] / "sql" / "cases"
SEED, MUTATIONS = int(os.environ.get("MUTATION_SEED", "1")), float(os.environ.get("MUTATIONS", "1"))
# CI takes this many of the files.
FILES = int(os.environ.get("MUTATED_FILES", "4"))
CLIENT_ERRORS = range(2000, 3000)

TOKEN = re.compile(r"'(?:[^'\\]|\\.|'')*'|`[^`]*`|\d+\.?\d*(?:e[-+]?\d+)?\b|[@\w$]+|\s+|.", re.DOTALL)
# These wait, affect other sessions, or can become a request to disconnect.
SKIPPED = re.compile(
    r"(?i)\?\{|sleep|_lock|\b(kill|user|grant|revoke|global|flush|database|schema|use|no release)\b"
)
TYPE = re.compile(
    r"(?i)(tiny|small|medium|big|long)?(int|text|blob)|(var)?(char|binary)|decimal|double|float|date|json"
)

SIZES = [0, 1, 6, 7, 30, 31, 38, 39, 64, 65, 66, 81, 255, 256, 16383, 65535, 65536]
SIZES += [2**bits + step for bits in (24, 31, 32, 63, 64, 127) for step in (-1, 0)]
NUMBERS = [*map(str, SIZES), "1e308", "5e-324", "0e0", "0.0", "99991231235959.9999999", "8385959.9999999"]
NUMBERS += ["9" * digits for digits in (38, 39, 65, 66, 81, 82, 400)]
NUMBERS += [f"{'9' * before}.{'9' * after}" for before in (0, 1, 35, 65, 80) for after in (30, 31, 38, 39, 66, 81, 300)]
NUMBERS += [f"0.{'0' * zeros}1" for zeros in (29, 37, 70, 90)]
STRINGS = ["", " ", "\\0", "é😀", "a" * 300, "é" * 20000, "%_\\\\", "a,b,a", "(a*)*{9999}", "%Y%j%U%f%é%", "+14:00"]
STRINGS += ["0000-00-00", "0000-01-01", "2024-00-31", "9999-12-31 23:59:59.9999999", "1970-01-01", "-838:59:59.9999999"]
STRINGS += [
    "1e999",
    "-1e-999",
    "9" * 90,
    "." + "9" * 90,
    "[" * 101 + "]" * 101,
    '{"a": [1e308, -0]}',
    "$[last-4294967295]",
]
VALUES = [*NUMBERS, *(f"-{number}" for number in NUMBERS), *[f"'{text}'" for text in STRINGS] * 3]
VALUES += ["NULL", "DEFAULT", "x''", "x'ff'", "b''", "0x" + "ff" * 9, "_latin1 x'e9'", "@unset", "@long", "TRUE"] * 3
VALUES += [
    "NOW(6)",
    "DATE '9999-12-31'",
    "TIME '-838:59:59'",
    "(1, 2)",
    "(SELECT NULL)",
    "CAST('[]' AS JSON)",
    "~0",
] * 3
TYPES = (
    "DECIMAL(#,#) DECIMAL(#) DECIMAL(65,30) DECIMAL(30,30) DECIMAL(65) FLOAT(#) FLOAT(#,#) DOUBLE(#,#) BIT(#) BIT(64)"
)
TYPES += (
    " CHAR(#) CHAR(0) VARCHAR(#) BINARY(#) VARBINARY(#) TEXT(#) BLOB(#) LONGTEXT JSON YEAR DATE TIME(#) TIME(6) SERIAL"
)
TYPES += (
    " DATETIME(#) TIMESTAMP(6) ENUM('') SET('','a') INT(#)+ZEROFILL BIGINT+UNSIGNED CHAR(#)+CHARSET+latin1 UNSIGNED"
)
OPERATORS = ["+", "-", "*", "/", "DIV", "%", "<<", "=", "<=>", "<", "LIKE", "AND"]
CALLS = [
    "-{}",
    "ROUND({}, #)",
    "TRUNCATE({}, -#)",
    "COALESCE({}, &)",
    "IF(1, {}, &)",
    "GREATEST({}, &)",
    "CAST({} AS ^)",
]
CALLS += ["SUM({})", "AVG({})", "FLOOR({})", "CONCAT({}, &)", "({} + INTERVAL & SECOND)", "(SELECT {} UNION SELECT &)"]
# {} is a query.
AROUND_QUERY = [
    "CREATE TABLE made AS {}; SHOW CREATE TABLE made; SELECT * FROM made",
    "CREATE VIEW shown AS {}; DESCRIBE shown; SELECT DISTINCT * FROM shown ORDER BY 1",
    "CREATE TEMPORARY TABLE made AS SELECT * FROM ({0}) a UNION ALL SELECT * FROM ({0}) b",
    "EXPLAIN {}",
]
# {} is an expression.
AROUND_EXPRESSION = [
    "CREATE TABLE made (i INT PRIMARY KEY, KEY (({}))); INSERT INTO made VALUES (1); SHOW CREATE TABLE made",
    "CREATE TABLE made (i INT, c ^ AS ({}) STORED, KEY (c)); INSERT IGNORE INTO made (i) VALUES (1); DESCRIBE made",
    "CREATE TABLE made (i INT, c ^ DEFAULT ({0}), CHECK (({0}) IS NOT NULL)); INSERT INTO made (i) VALUES (1)",
    "CREATE TABLE made AS SELECT {} AS c; ALTER TABLE made MODIFY c ^; SELECT c, c + & FROM made WHERE c <> &",
    "CREATE TABLE made (c ^ PRIMARY KEY); INSERT IGNORE INTO made VALUES ({}), (&); SELECT SUM(c) FROM made WHERE c > &",
    "CREATE TABLE made (i INT); INSERT INTO made VALUES (1); ALTER TABLE made ADD c ^ DEFAULT &; UPDATE made SET c = {}",
    "CREATE FUNCTION made(p ^) RETURNS ^ DETERMINISTIC RETURN p; SELECT made({}); DROP FUNCTION made",
    "SET @v = {}; CREATE TABLE made AS SELECT @v AS c, @v * & AS d",
]


def connect(database=None):
    port = int(os.environ["SQL_PORT"])
    options = {"autocommit": True, "conv": {}, "use_unicode": False, "read_timeout": 60}
    connection = pymysql.connect(host="127.0.0.1", port=port, user="root", database=database, **options)
    connection.query(f"SET max_execution_time = 500, @long = 0.{'1' * 70}")
    return connection


def crash(connection, statement):
    """Runs a statement. Returns its error if that is a panic or the loss of the connection."""
    try:
        with connection.cursor() as cursor:
            cursor.execute(statement)
    except pymysql.MySQLError as error:
        if error.args[0] in CLIENT_ERRORS or not error.args[0] or "after a panic" in str(error):
            return error
    return None


def statements(path):
    for record in path.read_text().split("\n\n"):
        lines = [line for line in record.split("\n----")[0].splitlines() if not line.startswith(("#", "onlyif"))]
        if len(lines) > 1 and not SKIPPED.search(statement := "\n".join(lines[1:])):
            yield statement


class Mutator(random.Random):
    def fill(self, template):
        """Replaces ^ by a type, # by a size and & by a value."""
        template = re.sub(r"\^", lambda _: self.choice(TYPES.split()).replace("+", " "), template)
        template = re.sub("#", lambda _: str(self.choice(SIZES[:12] if self.random() < 0.7 else SIZES)), template)
        return re.sub("&", lambda _: self.choice(VALUES), template)

    def change(self, text):
        tokens = TOKEN.findall(text)
        literals = [at for at, token in enumerate(tokens) if token[0].isdigit() or token[0] == "'"]
        types = [at for at, token in enumerate(tokens) if TYPE.fullmatch(token)]
        names = [at for at, token in enumerate(tokens) if token.islower()]
        choice = self.random()
        if types and choice < 0.35:
            at = self.choice(types)
            end = tokens.index(")", at) if tokens[at + 1 : at + 2] == ["("] and ")" in tokens[at:] else at
            tokens[at : end + 1] = [self.fill("^")]
        elif literals and choice < 0.75:
            tokens[self.choice(literals)] = self.fill("&" if self.random() < 0.8 else "#")
        elif literals + names and choice < 0.9:
            at = self.choice(literals + names)
            around = self.choice([*CALLS, "&", f"({{}} {self.choice(OPERATORS)} &)"])
            tokens[at] = self.fill(around).replace("{}", tokens[at], 1)
        else:
            tokens[self.randrange(len(tokens))] = self.choice(["", self.choice(tokens)])
        return "".join(tokens)

    def mutants(self, statement):
        """One changed statement, or a few that define objects with a part of it."""
        for _ in range(self.choice([1, 1, 2, 3])):
            statement = self.change(statement) or statement
        if not statement.startswith("SELECT ") or self.random() < 0.4:
            return [statement]
        if " FROM " in statement or self.random() < 0.2:
            template, part = self.choice(AROUND_QUERY), statement
        else:
            template, part = self.choice(AROUND_EXPRESSION), self.choice(select_list(statement))
        steps = [re.sub(r"\{0?\}", lambda _: part, self.fill(step)) for step in template.split("; ")]
        return [*steps, "DROP VIEW IF EXISTS shown" if "shown" in template else "DROP TABLE IF EXISTS made"]


def select_list(query):
    items, depth = [""], 0
    for token in TOKEN.findall(query.removeprefix("SELECT ")):
        depth += (token == "(") - (token == ")")
        if token == "," and depth == 0:
            items.append("")
        else:
            items[-1] += token
    return items


def test_mutated_statements():
    paths, crashes, count = sorted(CASES.glob("*.slt")), [], 0
    for path in random.Random(SEED).sample(paths, min(FILES, len(paths))):
        mutator, database = Mutator(f"{SEED} {path.name}"), f"mutated_{SEED}_{path.stem}"
        connect().query(f"CREATE DATABASE `{database}`")
        connection = connect(database)
        loops = ["LOOP", "WHILE", "UNTIL"]
        for original in statements(path):
            # A changed loop might never end, and neither might one in a procedure with changed arguments.
            has_loop = re.search(rf"\b({'|'.join(loops)})\b", original)
            if has_loop and (procedure := re.match(r"CREATE PROCEDURE (\w+)", original)):
                loops.append(f"CALL {procedure[1]}")
            repeats = 0 if has_loop else int(MUTATIONS + mutator.random())
            for statement in [original, *(step for _ in range(repeats) for step in mutator.mutants(original))]:
                count += 1
                if error := crash(connection, statement):
                    crashes.append(f"{path.name}: {statement[:2000]}: {error}")
                    print(crashes[-1], flush=True)
                    connection = connect(database)
        connection.close()
        connect().query(f"DROP DATABASE `{database}`")
    print(f"{count} statements with seed {SEED}")
    assert not crashes, f"{len(crashes)} statements crashed"


# The text before, within and after each level, and the statement around them all.
NESTED = [
    *(
        ("SELECT {} FROM t", before, "a", after)
        for before, after in [
            ("(", ")"),
            ("- ", ""),
            ("NOT ", ""),
            ("!", ""),
            ("~", ""),
            ("BINARY ", ""),
            ("@v := ", ""),
            ("ABS(", ")"),
            ("CAST(", " AS CHAR)"),
            ("CASE WHEN 1 THEN ", " END"),
            ("(SELECT ", ")"),
            ("EXISTS (SELECT ", ")"),
            ("1 IN (", ")"),
            ("ROW(1, ", ")"),
            ("INTERVAL ", " DAY + NOW()"),
            ("1 BETWEEN 0 AND ", ""),
            ("CONCAT(", ", a)"),
            ("NULLIF(", ", 1)"),
            *(("", f" {operator} a") for operator in ["+", "AND", "OR", "XOR", "=", "LIKE", "REGEXP", "|", "DIV", ","]),
            *(("", suffix) for suffix in [" IS NULL", " IS TRUE", " COLLATE utf8mb4_bin", " IN (1)", "->'$'", ".a"]),
            *(("", suffix) for suffix in [" + INTERVAL 1 DAY", " MEMBER OF ('[]')", " 'a'", "[1]", "::INT"]),
        ]
    ),
    ("SELECT * FROM {}", "(", "t", ")"),
    ("SELECT * FROM {}", "(SELECT * FROM ", "t", ") d"),
    ("SELECT * FROM {}", "", "t", " JOIN t"),
    ("SELECT * FROM {}", "t LEFT JOIN ", "t", " ON 1"),
    ("{}", "(", "SELECT 1", ")"),
    ("{}", "", "SELECT 1", " UNION SELECT 1"),
    ("{}", "", "SELECT 1", " UNION ALL SELECT 1 EXCEPT SELECT 2 INTERSECT SELECT 2"),
    ("{}", "WITH w AS (", "SELECT 1", ") SELECT * FROM w"),
    ("{}", "EXPLAIN ", "SELECT 1", ""),
    ("SELECT a FROM t WHERE a IN ({})", "", "1", ", 2"),
    ("SELECT a FROM t WHERE {}", "", "a = 1", " OR (a > 2 AND id < 3)"),
    ("SELECT a FROM t ORDER BY {}", "", "a", ", a + 1"),
    ("SELECT a FROM t GROUP BY {} WITH ROLLUP", "", "a", ", id"),
    ("SELECT CASE a {} END FROM t", "", "WHEN 0 THEN 0", " WHEN 1 THEN 1"),
    ("UPDATE t SET {}", "", "a = 1", ", a = a + 1"),
    ("SELECT CAST('{}' AS JSON)", "[", "1", "]"),
    ("SELECT JSON_EXTRACT('[1]', '${}')", "", "[0]", "[0]"),
    ("SELECT JSON_EXTRACT('[[[[[[[[1]]]]]]]]', '${}')", "", "**[0]", "**[0]"),
    ("SELECT * FROM JSON_TABLE('[]', '$' COLUMNS ({})) j", "NESTED PATH '$' COLUMNS (", "a INT PATH '$'", ")"),
    ("SELECT 'a' REGEXP '{}'", "(", "a", ")"),
    ("SELECT REPEAT('a', 99) LIKE '{}'", "%a", "b", ""),
    ("SELECT CAST(1 AS {})", "ARRAY<", "INT", ">"),
    ("SELECT CAST(1 AS {})", "", "INT", "[]"),
    ("SELECT {}", "/*! ", "1", " */"),
    ("CREATE TABLE made (a INT, CHECK ({}))", "", "a", " + 1"),
    ("CREATE TABLE made (a INT, b INT AS ({}))", "", "a", " + 1"),
    ("CREATE TABLE made (a INT DEFAULT ({}))", "-(", "1", ")"),
    ("CREATE TABLE made (a {})", "Nullable(", "INT", ")"),
    ("CREATE TABLE made (a INT {})", "", "NULL", " NULL"),
    ("ALTER TABLE t {}", "", "COMMENT ''", ", COMMENT ''"),
    ("CREATE OR REPLACE VIEW shown AS SELECT {} AS a FROM t", "", "a", " + 1"),
    ("CREATE PROCEDURE made() {}", "BEGIN ", "DO 1", "; END"),
    ("CREATE PROCEDURE made() {}", "IF 1 THEN ", "DO 1", "; END IF"),
    ("CREATE PROCEDURE made() IF 0 THEN DO 1; {} END IF", "", "", "ELSEIF 0 THEN DO 1; "),
    ("CREATE PROCEDURE made() {}", "BEGIN DECLARE EXIT HANDLER FOR 1062 ", "DO 1", "; END"),
    ("CREATE PROCEDURE made() {}", "CREATE PROCEDURE made() ", "DO 1", ""),
    ("{}", "IF 1 THEN ", "SELECT 1", "; END IF"),
    ("{}", "PREPARE p AS ", "SELECT 1", ""),
]
DEPTHS = [int(depth) for depth in os.environ.get("NESTING_DEPTHS", "40,20000").split(",")]

# # is a size.
HUGE = [
    *(f"SELECT LENGTH({call})" for call in ["REPEAT('ab', #)", "SPACE(#)", "LPAD('a', #, 'é')", "RPAD(x'00', #, 'b')"]),
    *(f"SELECT LENGTH(CAST(1 AS {kind}))" for kind in ["BINARY(#)", "CHAR(#)", "DECIMAL(#)", "DECIMAL(65, #)"]),
    *(
        f"SELECT {call}"
        for call in ["RANDOM_BYTES(#)", "FORMAT(1, #)", "ROUND(1.5, #)", "1 << #", "1e#", "'1e#' + 0.0"]
    ),
    *(f"SELECT {call} OVER () FROM t" for call in ["NTILE(#)", "LAG(a, #)", "NTH_VALUE(a, #)"]),
    *(f"CREATE TABLE made (a {kind}(#) NOT NULL)" for kind in ["BINARY", "CHAR", "VARCHAR", "BIT", "BLOB", "INT"]),
    "CREATE TABLE made AS SELECT CAST(a AS BINARY(#)) AS a, LPAD(a, #, 'a') AS b FROM t WHERE 0",
    "CREATE TABLE made (a TEXT, KEY (a(#))) AUTO_INCREMENT = # PARTITION BY KEY () PARTITIONS #",
    "SELECT a FROM t ORDER BY a LIMIT #, #",
    "SELECT DISTINCT a FROM t ORDER BY -a LIMIT #",
    "SELECT SUM(a) OVER (ORDER BY id ROWS BETWEEN # PRECEDING AND # FOLLOWING) FROM t",
    "SELECT JSON_SET('[]', '$[#]', 1), JSON_ARRAY_INSERT('[]', '$[#]', 1)",
    "SELECT 'a' REGEXP '((a{#}){#}){#}'",
    "SELECT LENGTH(REPLACE(REPEAT('a', 99999), 'a', REPEAT('b', LEAST(#, 999999))))",
    "SELECT LENGTH(REGEXP_REPLACE(REPEAT('a', 99999), 'a', REPEAT('b', LEAST(#, 999999))))",
    "SELECT LENGTH(EXPORT_SET(1, REPEAT('a', LEAST(#, 9999999)), 'b', REPEAT('c', LEAST(#, 9999999)), #))",
]


def check_all(name, all_statements):
    connect().query(f"CREATE DATABASE {name}")
    connection, crashes = connect(name), []
    connection.query("CREATE TABLE t (id INT PRIMARY KEY, a INT, KEY (a))")
    connection.query("INSERT INTO t VALUES (1, 1), (2, NULL)")
    for statement in all_statements:
        if error := crash(connection, statement):
            crashes.append(f"{statement[:100]}… ({len(statement)} characters): {error}")
            print(crashes[-1], flush=True)
            connection = connect(name)
        if " made" in statement:
            connection.query(f"DROP {'PROCEDURE' if 'PROCEDURE' in statement else 'TABLE'} IF EXISTS made")
    connection.query(f"DROP DATABASE {name}")
    assert not crashes, f"{len(crashes)} statements crashed"


def test_deep_nesting():
    nested = (
        around.replace("{}", before * depth + inner + after * depth)
        for depth in DEPTHS
        for around, before, inner, after in NESTED
    )
    check_all("deeply_nested", nested)


def test_huge_sizes():
    sizes = [2**31 - 1, 2**32 - 1, 2**40, 2**63 - 1, 2**64 - 1]
    check_all("huge_sizes", (statement.replace("#", str(size)) for statement in HUGE for size in sizes))


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
