"""Every column type inside stored programs, views and generated columns, and random procedures."""

import re
from itertools import product

from ..case import Case, Setup, refill, shuffled_forever, table
from . import conversions

SPATIAL = {
    "point": ("POINT", ["POINT(1, 2)", "POINT(-0.5, 48.25)"]),
    "geometry": ("GEOMETRY", ["POINT(3, 4)", "ST_GeomFromText('LINESTRING(0 0,1 1.5)')"]),
}
# The declaration and the literals of each type.
TYPES = {name: (column.declaration, conversions.literals(name)) for name, column in conversions.COLUMNS.items()}
TYPES |= SPATIAL
# In a program, MySQL needs the character set before a collation.
TYPES["cs"] = (TYPES["cs"][0].replace("COLLATE", "CHARACTER SET utf8mb4 COLLATE"), TYPES["cs"][1])

# `{x}` is the value, and `{v}` a literal of its type.
USES = [
    "{x}", "CONCAT('<', {x}, '>')", "{x} + 0", "HEX({x})", "LENGTH({x})", "{x} = {v}", "{x} < {v}", "{x} IS NULL",
    "CAST({x} AS CHAR)", "JSON_ARRAY({x})", "COALESCE({x}, {x})", "{x} LIKE '%1%'", "{x} IN ({v}, NULL)",
]  # fmt: skip
SPATIAL_USES = ["{x}", "ST_AsText({x})", "JSON_ARRAY({x})", "HEX({x})", "ST_Distance({x}, {v})", "{x} = {v}"]

LOG = "id INT, v VARBINARY(2000)"
LOGGED = "INSERT INTO log VALUES (1, {})"
USES_AT_ONCE = 6
CLEAR = ["DROP PROCEDURE IF EXISTS p", "DROP PROCEDURE IF EXISTS q", "DROP FUNCTION IF EXISTS f"]
AWAIT_EVENT = (
    "CREATE PROCEDURE await_event() BEGIN DECLARE n INT DEFAULT 0;"
    " WHILE n < 1000 AND NOT EXISTS (SELECT 1 FROM log WHERE id < 0) DO DO SLEEP(0.02); SET n = n + 1; END WHILE;"
    " SELECT * FROM log; END"
)
# The scheduler takes about half a second for each.
EVENT_SHARE = 0.1


def in_program(context, declaration, uses):
    """Returns the definitions, and the statements that apply each use to the value `t.c`. A program takes the use from `@use`."""

    def chosen(statement, x):
        cases = "".join(f"WHEN {at} THEN {text}; " for at, text in enumerate(each(statement, x)))
        return f"CASE @use {cases}END CASE"

    def each(statement, x=""):
        return [statement.format(use.format(x)) for use in uses]

    def procedure(before, statement=LOGGED):
        return [f"CREATE PROCEDURE p() BEGIN DECLARE x {declaration}; {before}; {chosen(statement, 'x')}; END"]

    def trigger(when, row):
        return [f"CREATE TRIGGER g {when} ON t FOR EACH ROW IF @use >= 0 THEN {chosen(LOGGED, row + '.c')}; END IF"]

    done, call = "INSERT INTO log VALUES (-1, NULL)", each("CALL p()")
    event = (
        f"CREATE EVENT e ON SCHEDULE AT NOW() + INTERVAL 1 SECOND DO BEGIN DECLARE x {declaration};"
        f" DECLARE EXIT HANDLER FOR SQLEXCEPTION {done}; SELECT c INTO x FROM t; {LOGGED}; {done}; END"
    )
    items = ", ".join(f"{use.format('c')} AS v{at}" for at, use in enumerate(uses))
    generated = f"ALTER TABLE t ADD s {declaration} AS (c) STORED, ADD v BLOB AS ({uses[0].format('s')}) STORED"
    return {
        "INTO": (procedure("SELECT c INTO x FROM t"), call),
        "result set": (procedure("SET x = (SELECT c FROM t)", "SELECT {} AS v"), call),
        "cursor": (procedure("DECLARE r CURSOR FOR SELECT c FROM t; OPEN r; FETCH r INTO x"), call),
        "OUT": ([f"CREATE PROCEDURE q(OUT o {declaration}) SELECT c INTO o FROM t", *procedure("CALL q(x)")], call),
        "argument": (
            [f"CREATE FUNCTION f(x {declaration}) RETURNS BLOB NO SQL {chosen('RETURN {}', 'x')}"],
            each("INSERT INTO log SELECT 1, f(c) FROM t"),
        ),
        "result": (
            [f"CREATE FUNCTION f() RETURNS {declaration} READS SQL DATA RETURN (SELECT c FROM t)"],
            each(LOGGED, "f()"),
        ),
        "BEFORE INSERT": (trigger("BEFORE INSERT", "NEW"), each("INSERT INTO t SELECT 2, c FROM t")),
        "AFTER UPDATE": (trigger("AFTER UPDATE", "NEW"), each("UPDATE t SET id = 2")),
        "BEFORE DELETE": (trigger("BEFORE DELETE", "OLD"), each("DELETE FROM t")),
        "view": (["CREATE OR REPLACE VIEW w AS SELECT c FROM t"], each("INSERT INTO log SELECT 1, {} FROM w", "c")),
        "view item": (
            [f"CREATE OR REPLACE VIEW w AS SELECT {items} FROM t"],
            [f"SELECT v{at} FROM w" for at in range(len(uses))],
        ),
        "subquery": ([], each(LOGGED, "(SELECT c FROM t)")),
        "generated": ([], [generated]),
        "event": (["DROP EVENT IF EXISTS e"], each(event, "x")[:1]),
    }[context]


CONTEXTS = [
    "INTO", "result set", "cursor", "OUT", "argument", "result", "BEFORE INSERT", "AFTER UPDATE", "BEFORE DELETE",
    "view", "view item", "subquery", "event", "generated",
]  # fmt: skip
CONTENTS = {"event": "CALL await_event()", "generated": "SELECT * FROM t"}


def contexts(rng):
    yield Setup([*table("log", LOG), AWAIT_EVENT])
    for name, context in shuffled_forever(rng, product(TYPES, CONTEXTS)):
        if context == "event" and rng.random() > EVENT_SHARE:
            continue
        declaration, values = TYPES[name]
        patterns = rng.sample(SPATIAL_USES if name in SPATIAL else USES, USES_AT_ONCE)
        uses = [pattern.format(x="{0}", v=rng.choice(values).replace("{}", "{{}}")) for pattern in patterns]
        definitions, statements = in_program(context, declaration, uses)
        yield Setup([*CLEAR, *table("t", f"id INT PRIMARY KEY, c {declaration}"), *definitions])
        contents = CONTENTS.get(context, "SELECT * FROM log UNION ALL SELECT id, 0 FROM t")
        for at, statement in enumerate(statements):
            value = rng.choice([*values, *values, "NULL"])
            yield Setup(["SET @use = -1", *refill("t", [(1, value)]), "DELETE FROM log", f"SET @use = {at}"])
            sql = f"{statement} /* {uses[at].format('x')} of {value} */"
            yield Case(context, sql, (name,), contents=contents, is_repeatable=False, is_text=context == "event")


# The family `conversions` has rules for these pairs of types. Inside a procedure, no rule could tell their effects from a fault.
UNMIXED = re.compile(
    "json|to timestamp|^(date|time).* to year|^date to (u?int|u?big|zerofill|bit64)"
    "|^(dec|float|double).* to datetime|^(float|double).* to (binary|char3|varchar4|float_md|double_md)"
    "|(char|cs|text|binary|blob|latin1|mb3).* to (time|enum)"
)


# Against its manual, MySQL does not close a cursor when an EXIT handler leaves an enclosing block. The next one would be open already.
CLOSE_IF_OPEN = "BEGIN DECLARE CONTINUE HANDLER FOR 1326 DO 0; CLOSE r; END"


class Procedure:
    """A random procedure with a variable `v0`, `v1`, … for each column `c0`, `c1`, … of table `t`."""

    def __init__(self, rng, types):
        self.rng, self.types = rng, types

    def pick(self):
        return self.rng.randrange(len(self.types))

    def source(self, at):
        """The position of a value for the one at `at`. One in five can have another type."""
        other = self.pick()
        is_mixed = self.rng.random() < 0.2 and not UNMIXED.search(f"{self.types[other]} to {self.types[at]}")
        return other if is_mixed else at

    def argument(self):
        """The position of a variable for the INOUT parameter of `q`."""
        at = self.source(0)
        return 0 if UNMIXED.search(f"{self.types[0]} to {self.types[at]}") else at

    def value(self, target):
        at = self.source(target)
        values = [f"v{at}", f"v{at}", self.rng.choice(TYPES[self.types[at]][1]), "NULL"]
        # MySQL converts a date or time by its value, but by its text if a subquery returns it. No handler catches that error.
        if at == target or not self.types[at].startswith(("date", "time")):
            values.append(f"(SELECT c{at} FROM t {self.rows()})")
        return self.rng.choice(values)

    def rows(self):
        return "WHERE " + self.rng.choice(["id = 1", "id = 2", "id = 3", "id = 9", "id = n", "id > 1 ORDER BY id"])

    def condition(self):
        at = self.pick()
        return self.rng.choice([f"v{at} IS NULL", "n < 2", f"v{at} = (SELECT c{at} FROM t WHERE id = 1)", "n / 0"])

    def statement(self, depth):
        rng, a, b = self.rng, self.pick(), self.pick()
        simple = [
            f"SET v{a} = {self.value(a)}",
            f"SET n = {rng.choice(['n + 1', 'IFNULL(n, 0) + 1', '6 / (n - 1)', 'n * 100'])}",
            f"SELECT c{self.source(a)}, c{b} INTO v{a}, v{b} FROM t {self.rows()}",
            f"SELECT c{a}, v{a} IS NULL INTO v{a}, n FROM t {self.rows()}",
            f"SELECT {rng.choice(['COUNT(*)', 'MAX(id) / n', 'SUM(id) * 50'])} INTO n FROM t",
            f"UPDATE t SET c{a} = v{self.source(a)} {self.rows()}",
            f"INSERT INTO t (id, c{a}) VALUES (n + 3, v{self.source(a)}), ({rng.randrange(3, 9)}, NULL)",
            f"DELETE FROM t WHERE c{a} = v{a} AND id > 1",
            f"CALL q(v{self.argument()})",
            f"INSERT INTO log VALUES ({a}, CONCAT(v{a}))",
        ]
        if depth > 1 or rng.random() < 0.75:
            return rng.choice(simple)
        body, counter = self.statements(depth + 1), f"i{depth}"
        loop = f"WHILE {counter} < 2 DO SET {counter} = {counter} + 1; {body} END WHILE"
        cursor = f"DECLARE r CURSOR FOR SELECT c{self.source(a)} FROM t {self.rows()}"
        return rng.choice([
            f"IF {self.condition()} THEN {body} ELSE {self.statements(depth + 1)} END IF",
            f"BEGIN DECLARE {counter} INT DEFAULT 0; {loop}; END",
            # Without DO, MySQL can pass the warning of an earlier statement to the new handler.
            f"DO 0; BEGIN {self.handler()} {body} END",
            f"BEGIN {cursor}; {CLOSE_IF_OPEN}; OPEN r; {body} FETCH r INTO v{a}; END",
        ])  # fmt: skip

    def statements(self, depth):
        return " ".join(f"{self.statement(depth)};" for _ in range(self.rng.randint(1, 2 if depth else 6)))

    def handler(self):
        action, condition = self.rng.choice(["CONTINUE", "CONTINUE", "EXIT"]), self.rng.choice(["", ", NOT FOUND"])
        return f"DECLARE {action} HANDLER FOR SQLEXCEPTION{condition} INSERT INTO log VALUES (-1, n);"

    def definition(self):
        variables = "".join(
            f"DECLARE v{at} {TYPES[name][0]} DEFAULT {self.rng.choice(TYPES[name][1])}; "
            for at, name in enumerate(self.types)
        )
        handler = self.handler() if self.rng.random() < 0.7 else ""
        names = ", ".join(f"v{at}" for at in range(len(self.types)))
        return f"CREATE PROCEDURE p(n TINYINT) BEGIN {variables}{handler} {self.statements(0)} SELECT n, {names}; END"


def procedures(rng):
    yield Setup(table("log", LOG))
    while True:
        types = rng.sample(list(conversions.COLUMNS), 3)
        columns = ", ".join(f"c{at} {TYPES[name][0]}" for at, name in enumerate(types))
        rows = [[row, *(rng.choice([*TYPES[name][1], "NULL"]) for name in types)] for row in (1, 2, 3)]
        callee = f"CREATE PROCEDURE q(INOUT x {TYPES[types[0]][0]}) SELECT c0 INTO x FROM t WHERE id = 2"
        yield Setup([*CLEAR, *table("t", f"id INT PRIMARY KEY, {columns}"), callee])
        for _ in range(4):
            definition = Procedure(rng, types).definition()
            yield Setup(["DROP PROCEDURE IF EXISTS p", "DELETE FROM log", *refill("t", rows), definition])
            sql = f"CALL p({rng.choice(['1', '2', '?{int 1}'])}) /* {definition} with {refill('t', rows)[1]} */"
            contents = "SELECT * FROM t LEFT JOIN log ON t.id = 1"
            yield Case("procedure", sql, tuple(types), contents=contents, is_repeatable=False)
