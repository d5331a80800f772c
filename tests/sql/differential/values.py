"""Column types, their boundary values, and the ways to write a value."""

import re
from typing import NamedTuple


class Type(NamedTuple):
    declaration: str
    # The literal form of `values`.
    form: str
    # No two compare equal, so DISTINCT, MIN and ORDER BY have one right answer.
    values: list


class Operand(NamedTuple):
    sql: str
    # `int` is a column, `=int` a literal and `?int` a parameter.
    type: str


def column_type(declaration, form, values):
    return Type(declaration, form, values.split("|"))


def integer_type(declaration, bits):
    low, high = (0, 2**bits - 1) if "UNSIGNED" in declaration else (-(2 ** (bits - 1)), 2 ** (bits - 1) - 1)
    values = [0, 1, 2, -1, 7, 24, 2024, 102030, 20240131, 20240131102030, 2**53, 2**53 + 1, 2**63, low, high - 1, high]
    return Type(declaration, "int", [str(value) for value in dict.fromkeys(values) if low <= value <= high])


WORDS = "0|1|2|-1|1.5|1e2| 7|12abc|abc|B|Écrou||2024-01-31|2024-01-31 10:20:30|10:20:30|20240131|9007199254740993"
BYTES = "30|31|32||00|61|41|616263|6120|ff00|c3a9"
DATETIMES = "2000-01-01 00:00:00|2024-01-31 00:00:00|2024-01-31 10:20:30|2023-12-31 23:59:59|2024-02-29 12:00:00"
TIMES = "00:00:00|00:00:01|00:00:02|10:20:30|23:59:59|30:15:10|-01:02:03|838:59:59|-838:59:59"

TYPES = {
    "bool": column_type("BOOLEAN", "int", "0|1|2"),
    "tiny": integer_type("TINYINT", 8),
    "utiny": integer_type("TINYINT UNSIGNED", 8),
    "small": integer_type("SMALLINT", 16),
    "medium": integer_type("MEDIUMINT", 24),
    "int": integer_type("INT", 32),
    "uint": integer_type("INT UNSIGNED", 32),
    "big": integer_type("BIGINT", 64),
    "ubig": integer_type("BIGINT UNSIGNED", 64),
    "dec": column_type("DECIMAL(10,2)", "decimal", "0.00|1.00|2.0|0.1|0.5|1.5|2.50|-2.5|-0.01|20240131.0|99999999.99"),
    "wide": column_type(
        "DECIMAL(36,18)",
        "decimal",
        "0.0|1.0|2.0|-1.5|1000.1|0.000000000000000001|1234.567890123456789012|9007199254740993.0"
        "|-999999999999999999.999999999999999999",
    ),
    "whole": column_type("DECIMAL(38,0)", "decimal", f"0|1|2|-7|{2**53 + 1}|{2**64}|{-(2**63) - 1}|{10**38 - 1}"),
    "float": column_type("FLOAT", "double", "0e0|1e0|2e0|0.1e0|1.5e0|-2.5e0|16777216e0|1e-10|3.4e38"),
    "double": column_type(
        "DOUBLE", "double", f"0e0|1e0|2e0|0.1e0|0.5e0|2.5e0|-1.5e0|20240131e0|1e15|{2**53}e0|{2**63}e0|1e-20|1.7e308"
    ),
    "char": column_type("CHAR(20)", "text", WORDS),
    "varchar": column_type("VARCHAR(30)", "text", WORDS + "|abc |straße|😀|a%"),
    "cs": column_type("VARCHAR(30) COLLATE utf8mb4_0900_bin", "text", WORDS + "|ABC|b|abc "),
    "text": column_type("TEXT", "text", WORDS),
    "binary": column_type("BINARY(3)", "hex", BYTES.replace("||", "|")),
    "varbinary": column_type("VARBINARY(20)", "hex", BYTES),
    "blob": column_type("BLOB", "hex", BYTES),
    "enum": column_type("ENUM('low','abc','5','1')", "text", "low|1|abc|5"),
    "json": column_type("JSON", "text", '0|1|2|1.5|"abc"|"1"|true|null|[1, 2]'),
    "date": column_type("DATE", "date", "2000-01-01|2024-01-31|2024-02-29|2023-12-31|1970-01-01|1000-01-01|9999-12-31"),
    "datetime": column_type("DATETIME", "datetime", DATETIMES + "|1000-01-01 00:00:00|9999-12-31 23:59:59"),
    "datetime3": column_type("DATETIME(3)", "datetime", DATETIMES + "|2024-01-31 10:20:30.250|2023-12-31 23:59:59.999"),
    "timestamp": column_type("TIMESTAMP", "datetime", DATETIMES + "|1970-01-01 00:00:01|2038-01-19 03:14:07"),
    "time": column_type("TIME", "time", TIMES),
    "time6": column_type("TIME(6)", "time", TIMES + "|10:20:30.5|-00:00:00.000001|23:59:59.999999"),
    "year": column_type("YEAR", "int", "0|2001|2002|2024|1970|1999|1901|2155"),
}

LITERALS = {
    "null": "NULL",
    "bool": "{}",
    "int": "{}",
    "decimal": "{}",
    "double": "{}",
    "text": "'{}'",
    "hex": "X'{}'",
    "0x": "0x{}",
    "bits": "b'{}'",
    "bytes": "_binary'{}'",
    "date": "DATE '{}'",
    "datetime": "TIMESTAMP '{}'",
    "time": "TIME '{}'",
}

# Values beyond those of the columns: just out of range, malformed, or unusually written.
EXTRA_VALUES = {
    "null": "",
    "bool": "TRUE|FALSE",
    "int": "3|69|70|128|-129|256|32768|2147483648|4294967296|240131|20240230",
    "decimal": "1.005|127.5|-0.4|99999999.995|20240131102030.25|9223372036854775807.5",
    "double": "1e2|3.5e0|1e19|-1e19|1e39",
    "text": "ABC|ecrou|LOW| |1 |+1|.5|1e|0x10|-0|2024-1-5|24/01/31|2024-02-30|0000-00-00|2024-01-31T10:20:30"
    "|2024-01-31 10:20:30.2505|2024-01-31 10|10:20|1 02:03:04|839:00:00|18446744073709551615|18446744073709551616"
    "|-9223372036854775808|a string of more than thirty characters",
    "0x": "00|01|02|31|FF|616263|FFFFFFFFFFFFFFFF",
    "bits": "0|1|10|1100001",
    "bytes": "|1|abc|ABC|2024-01-31",
}


def values_of_form(form):
    values = [value for column in TYPES.values() if column.form == form for value in column.values]
    return list(dict.fromkeys(values + (EXTRA_VALUES[form].split("|") if form in EXTRA_VALUES else [])))


VALUES = {form: values_of_form(form) for form in LITERALS}
PARAMETERS = ["null", "int", "decimal", "double", "text", "hex", "date", "datetime", "time"]
CONSTANTS = [f"={form}" for form in LITERALS] + [f"?{form}" for form in PARAMETERS]
OPERAND_TYPES = [*TYPES, *CONSTANTS]


def constant(form, value, parameter=False):
    if not parameter:
        return Operand(LITERALS[form].format(value), f"={form}")
    kind = "uint" if form == "int" and int(value) >= 2**63 else "blob" if form == "hex" else form
    return Operand(f"?{{{kind} {value}}}", f"?{form}")


def operand(rng, name):
    """Returns an operand of one of OPERAND_TYPES."""
    if name in TYPES:
        return Operand(f"c_{name}", name)
    return constant(name[1:], rng.choice(VALUES[name[1:]]), parameter=name[0] == "?")


def near(rng, name):
    """Returns a constant at or close to a value of a column type, in one of the forms that applications send."""
    form, value = TYPES[name].form, rng.choice(TYPES[name].values)
    forms = [(form, value)] * 2
    if form != "hex":
        forms.append(("text", value))
    if form == "int":
        forms += [("decimal", value + rng.choice([".0", ".5"])), ("double", value + "e0"), ("text", value + ".5")]
    elif form == "decimal":
        forms += [("double", value + "e0"), ("decimal", value + ("5" if "." in value else ".5"))]
    elif form == "text":
        forms += [("text", value.upper()), ("text", value + " ")]
    elif form in ("date", "datetime", "time"):
        digits = re.sub(r"(?<=\d)[-: ]", "", value)
        forms += [("decimal" if "." in digits else "int", digits), ("text", digits)]
        if form != "time":
            forms += [("int", digits[:8]), ("text", value[:10]), ("text", value[:10] + " 00:00:00.4")]
    return constant(*rng.choice(forms), parameter=rng.random() < 0.2)


def stored_values(name):
    form = "text" if TYPES[name].form in ("date", "datetime", "time") else TYPES[name].form
    return [constant(form, value).sql for value in TYPES[name].values]


ALL_COLUMNS = "id INT PRIMARY KEY, " + ", ".join(f"c_{name} {column.declaration}" for name, column in TYPES.items())
ROW_IDS = range(12)


def boundary_rows(rng):
    """Returns rows for ALL_COLUMNS. In the first three, many columns of different types are equal."""
    columns = []
    for name in TYPES:
        values, count = stored_values(name), len(ROW_IDS) - 3
        pool = [*values, "NULL"]
        columns.append(values[:3] + rng.sample(pool * -(-count // len(pool)), count))
    return list(zip(ROW_IDS, *columns, strict=True))
