"""Every deterministic function. To cover a new one, add it to CALLS."""

import re

from ..case import shuffled_forever
from ..values import OPERAND_TYPES, TYPES, Operand, operand
from .expressions import over_boundary_rows, select

# Function names, and their argument lists. Each <placeholder> is a key of TYPED or WORDS.
CALLS = {
    "ABS CEILING CEIL FLOOR SIGN ROUND FROM_UNIXTIME": ["<number>"],
    "ROUND TRUNCATE": ["<number>, <count>"],
    "FROM_UNIXTIME": ["<number>, <format>"],
    "MOD": ["<number>, <number>"],
    "COALESCE IFNULL NULLIF GREATEST LEAST": ["<any>, <any>", "<number>, <number>", "<time>, <time>", "<text>, <text>"],
    "COALESCE GREATEST LEAST CONCAT_WS IF": ["<any>, <any>, <any>"],
    "IF": ["<any>, <number>, <number>"],
    "CONCAT": ["<any>", "<text>, <any>"],
    "LENGTH OCTET_LENGTH CHAR_LENGTH CHARACTER_LENGTH UPPER UCASE LOWER LCASE": ["<text>"],
    "TRIM LTRIM RTRIM REVERSE UNHEX": ["<text>"],
    "HEX": ["<any>"],
    "SUBSTRING SUBSTR MID": ["<text>, <count>, <count>"],
    "SUBSTRING": ["<text>, <count>", "<text> FROM <count> FOR <count>"],
    "LEFT RIGHT REPEAT": ["<text>, <count>"],
    "LEFT RIGHT SUBSTRING": ["<text>, <number>"],
    "REPLACE": ["<text>, <text>, <text>"],
    "REGEXP_LIKE": ["<text>, <regexp>"],
    "DATE LAST_DAY UNIX_TIMESTAMP YEAR QUARTER MONTH DAY DAYOFMONTH DAYOFYEAR WEEKDAY DAYOFWEEK": ["<time>"],
    "HOUR MINUTE SECOND MICROSECOND": ["<time>"],
    "EXTRACT": ["<unit> FROM <time>"],
    "DATEDIFF": ["<time>, <time>"],
    "DATE_FORMAT": ["<time>, <format>"],
    "DATE_ADD DATE_SUB ADDDATE SUBDATE": ["<time>, INTERVAL <count> <unit>"],
    "TIMESTAMPADD": ["<unit>, <count>, <time>"],
    "TIMESTAMPDIFF": ["<unit>, <time>, <time>"],
}
OPERATORS = [
    ("CASE", "CASE WHEN <any> THEN <any> ELSE <any> END"),
    ("LIKE", "<text> LIKE <pattern>"),
    ("LIKE", "<text> LIKE <text>"),
    ("LIKE", "<text> NOT LIKE <pattern> ESCAPE '!'"),
    ("REGEXP", "<text> REGEXP <regexp>"),
    ("INTERVAL", "<time> + INTERVAL <number> <unit>"),
    ("INTERVAL", "<time> - INTERVAL <count> <unit>"),
]


def of_forms(*forms):
    return [name for name in OPERAND_TYPES if (TYPES[name].form if name in TYPES else name[1:]) in forms]


# The usual operand types of an argument. One argument in four has any type instead.
TYPED = {
    "any": OPERAND_TYPES,
    "number": of_forms("int", "decimal", "double"),
    "text": of_forms("text", "hex"),
    "time": [*of_forms("date", "datetime", "time"), "varchar", "=text"],
}
WORDS = {
    "count": ["0", "1", "2", "3", "-1", "-2", "13", "40", "-20", "1.5", "'2'", "NULL", "?{int 2}"],
    "unit": ["MICROSECOND", "SECOND", "MINUTE", "HOUR", "DAY", "WEEK", "MONTH", "QUARTER", "YEAR"],
    "pattern": ["'%'", "'_'", "''", "'a%'", "'%B%'", "'e_rou'", "'2024-%'", "'%0'", r"'a\%'", "'a!%'", "'%ss%'"],
    "regexp": ["'^a'", "'b|1'", "'^[[:alpha:]]+$'", "'[[:upper:]]'", r"'^\\d+$'", r"'\\w\\b'", "'^.$'", "'('", "''"],
    "format": ["'%Y-%m-%d'", "'%H:%i:%s.%f'", "'%a %b %c %D %e'", "'%h %I %k %l %p'", "'%j %M %W %w %y'", "'%r %T %S'"],
}
WORDS["format"] += ["'%U %u %V %v %X %x'", "'%% %q %'", "''"]
PLACEHOLDER = re.compile(r"<(\w+)>")


def argument(rng, kind):
    if kind in WORDS:
        return Operand(rng.choice(WORDS[kind]), "")
    return operand(rng, rng.choice(TYPED[kind if rng.random() < 0.75 else "any"]))


@over_boundary_rows
def generate(rng):
    calls = [(name, f"{name}({one})") for names, lists in CALLS.items() for name in names.split() for one in lists]
    for name, template in shuffled_forever(rng, calls + OPERATORS):
        operands = [argument(rng, kind) for kind in PLACEHOLDER.findall(template)]
        yield select(rng, name, PLACEHOLDER.sub("{}", template), operands)
