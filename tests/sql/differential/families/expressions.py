"""Operators, casts and aggregates over every type, as columns, literals and parameters."""

from functools import wraps
from itertools import islice, product

from ..case import NO_REWRITES, Case, Setup, refill, shuffled_forever, table
from ..values import ALL_COLUMNS, OPERAND_TYPES, ROW_IDS, TYPES, boundary_rows, near, operand

COMPARISONS = ["=", "<>", "<", "<=", ">", ">=", "<=>"]
PREDICATES = [
    *(("comparison", f"{{}} {operator} {{}}") for operator in COMPARISONS),
    ("IN", "{} IN ({}, {})"),
    ("IN", "{} NOT IN ({}, {})"),
    ("BETWEEN", "{} BETWEEN {} AND {}"),
    ("BETWEEN", "{} NOT BETWEEN {} AND {}"),
    ("CASE", "CASE {} WHEN {} THEN 1 WHEN {} THEN 2 END"),
    ("row", "({}, 1) <= ({}, 1)"),
]
BINARY = ["+", "-", "*", "/", "DIV", "%"] * 2 + ["&", "|", "^", "<<", ">>", "AND", "OR", "XOR"]
UNARY = ["{}", "- {}", "~ {}", "NOT {}", "BINARY {}", "{} IS TRUE", "{} IS FALSE", "{} IS NULL"]
CASTS = ["SIGNED", "UNSIGNED", "DECIMAL", "DECIMAL(5,2)", "DECIMAL(38,10)", "DOUBLE", "FLOAT", "CHAR", "CHAR(3)"]
CASTS += ["BINARY", "BINARY(3)", "DATE", "DATETIME", "DATETIME(2)", "TIME", "TIME(2)", "YEAR"]


def over_boundary_rows(cases):
    """Gives a family the table `v`, which has a column of every type, and changes its rows now and then."""

    @wraps(cases)
    def family(rng):
        yield Setup(table("v", ALL_COLUMNS))
        endless = cases(rng)
        while True:
            yield Setup(refill("v", boundary_rows(rng)))
            yield from islice(endless, 1000)

    return family


def select(rng, feature, template, operands):
    """Returns the case that selects an expression and the columns in it."""
    operands = operands[: template.count("{}")]
    columns = dict.fromkeys(one.sql for one in operands if one.type in TYPES)
    sql = "SELECT " + ", ".join([template.format(*(one.sql for one in operands)), *columns])
    types = tuple(one.type for one in operands if one.type)
    if not columns:
        return Case(feature, sql, types, expression=True)
    # A row that overflows fails the whole scan, so some statements read one row.
    if rng.random() < 0.3:
        return Case(feature, f"{sql} FROM v WHERE id = {rng.choice(ROW_IDS)}", types, expression=True)
    return Case(feature, f"{sql} FROM v", types, expression=True, row_ids=ROW_IDS)


@over_boundary_rows
def comparisons(rng):
    for a, b in shuffled_forever(rng, product(OPERAND_TYPES, repeat=2)):
        third = rng.choice([a, b, b, b, rng.choice(OPERAND_TYPES)])
        yield select(rng, *rng.choice(PREDICATES), [operand(rng, name) for name in (a, b, third)])
        if a in TYPES and rng.random() < 0.5:
            yield select(rng, *rng.choice(PREDICATES), [operand(rng, a), near(rng, a), near(rng, a)])


@over_boundary_rows
def arithmetic(rng):
    numbers = [name for name in TYPES if TYPES[name].form in ("int", "decimal", "double")] + ["=int", "=decimal"]
    for pair in shuffled_forever(rng, product(OPERAND_TYPES, repeat=2)):
        operator = rng.choice(BINARY)
        yield select(rng, operator, f"{{}} {operator} {{}}", [operand(rng, name) for name in pair])
        if rng.random() < 0.2:
            template = f"({{}} {rng.choice('+-*/%')} {{}}) {rng.choice('+-*/=<')} {{}}"
            yield select(rng, "nested", template, [operand(rng, name) for name in rng.choices(numbers, k=3)])


@over_boundary_rows
def casts(rng):
    forms = [(target.partition("(")[0], f"CAST({{}} AS {target})") for target in CASTS]
    forms += [(template.format("x"), template) for template in UNARY]
    for form, name in shuffled_forever(rng, product(forms, OPERAND_TYPES)):
        yield select(rng, *form, [operand(rng, name)])


@over_boundary_rows
def aggregates(rng):
    for function, name in shuffled_forever(rng, product(["COUNT", "SUM", "AVG", "MIN", "MAX"], TYPES)):
        call = f"{function}({rng.choice(['', '', 'DISTINCT '])}c_{name})"
        call = rng.choice(["{}", "{}", "{}", "{} * 3000000", "CONCAT({})", "COALESCE({}, 0)"]).format(call)
        # A floating-point sum of more than two values depends on their order.
        tails = ["GROUP BY id DIV 2", "WHERE id < 0", "WHERE id IN ({}, {})".format(*rng.sample(ROW_IDS, 2))]
        if function not in ("SUM", "AVG") or TYPES[name].form in ("int", "decimal"):
            tails += ["", "WHERE id + 0 > 2", "GROUP BY c_bool", f"GROUP BY c_{rng.choice(list(TYPES))}"]
        yield Case(function, f"SELECT {call} FROM v {rng.choice(tails)}", (name,))


@over_boundary_rows
def derived(rng):
    """Values keep their types through UNION, derived tables and subqueries."""
    yield NO_REWRITES
    for pair in shuffled_forever(rng, product([*TYPES, "=null", "=int", "=decimal", "=double", "=text"], repeat=2)):
        a, b = (operand(rng, name).sql for name in pair)
        use = rng.choice(["{}", "CONCAT({})", "{} + 0"])
        yield Case("UNION", f"SELECT {a} AS x FROM v UNION ALL SELECT {b} FROM v", pair)
        feature, sql = rng.choice(
            [
                ("derived", f"SELECT {use.format('x')} FROM (SELECT id, {a} AS x FROM v) d ORDER BY x, id"),
                ("scalar", f"SELECT {use.format(f'(SELECT {a} FROM v WHERE id = o.id)')} FROM v o"),
                ("dependent", f"SELECT {use.format(a)}, COUNT(*) FROM v GROUP BY id"),
            ]
        )
        yield Case(feature, sql, pair[:1], ordered="ORDER BY" in sql)
