"""Every pair of operators without parentheses."""

from itertools import product

from ..case import Case, Setup, shuffled_forever, table

INFIX = ["OR", "||", "XOR", "AND", "&&", "=", "<=>", "<>", "!=", "<", "<=", ">", ">=", "|", "&", "<<", ">>", "+", "-"]
INFIX += ["*", "/", "DIV", "%", "MOD", "^", "LIKE", "NOT LIKE", "REGEXP", "BETWEEN 1 AND", "NOT BETWEEN 1 AND"]
PREFIX = ["NOT", "!", "-", "+", "~", "BINARY"]
POSTFIX = ["IS NULL", "IS NOT NULL", "IS TRUE", "IS NOT FALSE", "IS UNKNOWN", "IN (0, 2)", "NOT IN (1, 3)"]


def pairs():
    for a, b in product(INFIX, INFIX):
        yield a, b, f"c_a {a} c_b {b} c_c"
    for a, b in product(PREFIX, INFIX):
        yield a, b, f"{a} c_a {b} c_b"
        yield a, b, f"c_a {b} {a} c_b"
    for a, b in product(POSTFIX, INFIX):
        yield a, b, f"c_a {a} {b} c_b"
        yield a, b, f"c_a {b} c_b {a}"
    for a, b in product(PREFIX, POSTFIX):
        yield a, b, f"{a} c_a {b}"
    for a, b in product(PREFIX, PREFIX):
        yield a, b, f"{a} {b} c_a"
    for a, b in product(POSTFIX, POSTFIX):
        yield a, b, f"c_a {a} {b}"
    for b in INFIX:
        yield "BETWEEN", b, f"c_a BETWEEN c_b {b} c_c AND 3"
        yield "COLLATE", b, f"c_a {b} '1' COLLATE utf8mb4_0900_bin"


def generate(rng):
    values = [*product([0, 1], repeat=3), (7, 3, 2), (2, 2, 1), ("NULL", 1, 0), (1, "NULL", 2)]
    values += [rng.choices(range(8), k=3) for _ in range(4)]
    rows = [(index, *row) for index, row in enumerate(values)]
    yield Setup(table("v", "id INT PRIMARY KEY, c_a INT, c_b INT, c_c INT", rows))
    for a, b, text in shuffled_forever(rng, pairs()):
        yield Case(a, f"SELECT {text}, c_a, c_b, c_c FROM v", (b,), expression=True, row_ids=range(len(rows)))
