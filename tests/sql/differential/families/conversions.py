"""Converting the values of a column to every other column type: by ALTER TABLE, and by copying the column."""

from itertools import product

from ..case import Case, Setup, shuffled_forever, table
from ..values import TYPES, WORDS, column_type, constant

STRICT = Setup(["SET sql_mode = DEFAULT"])
# Twofold refuses to store a date with a zero month or day.
LENIENT = Setup(["SET sql_mode = 'NO_ZERO_IN_DATE'"])
TARGETS_AT_ONCE = 8

COLUMNS = {
    **TYPES,
    "zerofill": column_type("INT(5) ZEROFILL", "int", "0|1|2|70|501|2024|102030|20240131"),
    "dec_zerofill": column_type("DECIMAL(6,2) ZEROFILL", "decimal", "0.0|1.0|2.5|69.5|501.25|9999.99"),
    "float_md": column_type("FLOAT(7,3)", "double", "0e0|1e0|2.5e0|-0.4e0|19.99e0|2024.125e0|-9999.999e0"),
    "double_md": column_type("DOUBLE(12,2) UNSIGNED", "double", "0e0|1e0|1.5e0|19.99e0|102030.5e0|20240131e0"),
    "float_zerofill": column_type("FLOAT ZEROFILL", "double", "0e0|1e0|19.99e0|1234567e0|1e20"),
    "bit1": column_type("BIT(1)", "int", "0|1"),
    "bit12": column_type("BIT(12)", "int", "0|1|2|49|65|2024|4095"),
    "bit64": column_type("BIT(64)", "int", f"0|1|12594|20240131|{2**63}|{2**64 - 1}"),
    "digits": column_type("ENUM('0','1','2','2024','1.5','00501')", "text", "0|1|2|2024|1.5|00501"),
    "set": column_type("SET('abc','1','low','2')", "text", "|abc|1|2|abc,low|1,2|abc,1,low,2"),
    "char3": column_type("CHAR(3)", "text", "|0|1|abc|é|1.5|-1|70"),
    "varchar4": column_type("VARCHAR(4)", "text", "|0|1|abc |a   |éé|2024|0000|{}"),
    "varchar100": column_type("VARCHAR(100)", "text", "1|low|abc,low|LOW |1.50|-0.5|1e400|[1, 2]|1  |" + "x" * 40),
    "latin1": column_type("VARCHAR(20) CHARACTER SET latin1", "text", WORDS + "|€|Ã©"),
    "latin1_text": column_type("TINYTEXT CHARACTER SET latin1", "text", "|1|abc|é|" + "é" * 200),
    "ascii": column_type("CHAR(10) CHARACTER SET ascii", "text", "|1|abc|2024-01-31"),
    "mb3": column_type("VARCHAR(30) CHARACTER SET utf8mb3", "text", "|1|abc|Écrou|日本"),
    "tinytext": column_type("TINYTEXT", "text", "|1|abc |" + "é" * 127),
    "tinyblob": column_type("TINYBLOB", "hex", "|31|e9|5b315d|" + "61" * 255),
    "binary12": column_type("BINARY(12)", "hex", "31|616263|323032342d30312d3331|" + "31" * 12),
    "datetime6": column_type("DATETIME(6)", "text", "2024-01-31 10:20:30.499999|2024-01-31 23:59:59.5|2001-02-03"),
    "timestamp2": column_type("TIMESTAMP(2)", "text", "2024-01-31 10:20:30.25|2023-12-31 23:59:59.99|2001-02-03"),
    "time1": column_type("TIME(1)", "text", "00:00:00|00:00:01.5|00:20:24|10:20:59.5|-00:00:01.5|100:00:00"),
}
# Values that only a lenient mode stores: the zero date, and the empty string of an ENUM.
INVALID = {"date": "0", "datetime": "0", "timestamp": "0", "datetime6": "0", "enum": "'none'", "digits": "'none'"}
MORE = {"float": ["19.99e0", "1234567e0"], "double": ["19.99e0", "1e0 / 3", "102030.5e0"], "json": ["'\"2024-01-31\"'"]}


def literals(name):
    form = COLUMNS[name].form
    form = "text" if form in ("date", "datetime", "time") else form
    return [constant(form, value).sql for value in COLUMNS[name].values] + MORE.get(name, [])


def all_literals(name):
    return [*literals(name), "NULL", *([INVALID[name]] if name in INVALID else [])]


def definition(types):
    return "id INT PRIMARY KEY, " + ", ".join(f"{column} {COLUMNS[name].declaration}" for column, name in types)


def modify(target):
    return f"MODIFY c_{target} {COLUMNS[target].declaration}"


def read(name, target):
    return f"SELECT id, c_{target} FROM {name}"


def strict_alters(rng, source, targets):
    """One statement for each target. Most pairs have a value that fails, so each column has only a few."""
    rows = [[row, *rng.choices(literals(source), k=len(targets))] for row in range(2)]
    yield Setup(table("a", definition((f"c_{target}", source) for target in targets), rows))
    for at, target in enumerate(targets, 1):
        values = ", ".join(row[at] for row in rows)
        sql = f"ALTER TABLE a {modify(target)}{rng.choice(['', '', ', ALGORITHM=COPY'])} /* {values} */"
        yield Case(f"ALTER to {target}", sql, (source,), contents=read("a", target))


def lenient_statements(source, targets):
    """One ALTER TABLE and one CREATE TABLE … SELECT for all targets and values."""
    rows = [[row, *[value] * len(targets)] for row, value in enumerate(all_literals(source))]
    yield Setup(
        [*table("a", definition((f"c_{target}", source) for target in targets), rows), "DROP TABLE IF EXISTS n"]
    )
    columns = definition((f"c_{target}", target) for target in targets)
    yield Case("lenient CREATE", f"CREATE TABLE n ({columns}) SELECT * FROM a", (source,))
    yield Case("lenient ALTER", f"ALTER TABLE a {', '.join(map(modify, targets))}", (source,))
    for (verb, name), target in product([("CREATE", "n"), ("ALTER", "a")], targets):
        yield Case(f"lenient {verb} to {target}", read(name, target), (source,))


def copies(rng, source, targets):
    """INSERT … SELECT and UPDATE: of all values in a lenient mode, and of one in a strict mode."""
    values = all_literals(source)
    rows = [[row, value, *["NULL"] * len(targets)] for row, value in enumerate(values)]
    yield Setup(table("b", definition([("s", source), *((f"c_{target}", target) for target in targets)]), rows))
    for mode in LENIENT, STRICT:
        yield mode
        for target in targets:
            row = rng.randrange(len(values))
            where, prefix = (f" WHERE id = {row} /* {values[row]} */", "") if mode is STRICT else ("", "lenient ")
            insert = f"INSERT INTO b (id, c_{target}) SELECT id + 100, s FROM b"
            for sql in insert, f"UPDATE b SET c_{target} = s":
                feature = f"{prefix}{sql.split()[0]} to {target}"
                yield Case(feature, sql + where, (source,), contents=read("b", target), rollback=True)


def block(rng, source, targets):
    yield STRICT
    yield from strict_alters(rng, source, targets)
    yield LENIENT
    # Text that is not JSON fails in every mode, which would hide the other columns.
    yield from lenient_statements(source, [target for target in targets if target != "json"])
    yield from copies(rng, source, targets)


def generate(rng):
    names = list(COLUMNS)
    rng.shuffle(names)
    groups = [names[at : at + TARGETS_AT_ONCE] for at in range(0, len(names), TARGETS_AT_ONCE)]
    for source, targets in shuffled_forever(rng, product(names, groups)):
        yield from block(rng, source, targets)
