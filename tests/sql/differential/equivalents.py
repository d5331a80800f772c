"""Other spellings of a statement.

MySQL can answer two spellings of the same statement differently, where Twofold gives one answer. A difference is explained
if MySQL gives Twofold's answer for another spelling. Each rewrite has its reason under the same name in accepted.toml.
"""

import re
from decimal import Decimal
from itertools import islice, permutations, product

from .server import PARAMETER
from .values import LITERALS, TYPES

OPERAND = r"(\?\{[^}]*\}|(?:DATE |TIME |TIMESTAMP |\w*)'[^']*'|-?[\w.]+(?:(?<=\de)-\d+)?)"
NUMBER = re.compile(r" *[-+]?(\d+\.?\d*|\.\d+)(e[-+]?\d+)? *")
SET_OPERATOR = re.compile(" (INTERSECT|EXCEPT) ")
RELATIONAL = {"queries", "joins", "nested", "subqueries", "groups", "windows", "sets", "ctes", "views", "updates", "large"}
DEFINITIONS = [
    (r"\(g, c\) IN \(\(0, @\), \(1, @\)\)", r"(g = 0 AND c = \1 OR g = 1 AND c = \2)"),
    (r"@ (NOT |)IN \(@, @\)", r"(\2(\1 = \3 OR \1 = \4))"),
    (r"@ (NOT |)BETWEEN @ AND @", r"(\2(\1 >= \3 AND \1 <= \4))"),
    (r"CASE @ WHEN @ THEN 1 WHEN @ THEN", r"CASE WHEN \1 = \2 THEN 1 WHEN \1 = \3 THEN"),
    (r"\(@, @\) (=|<=>) \(@, @\)", r"(\1 \3 \4 AND \2 \3 \5)"),
    (r"\(@, @\) <> \(@, @\)", r"(\1 <> \3 OR \2 <> \4)"),
    (r"\(@, @\) ([<>])(=?) \(@, @\)", r"(\1 \3 \5 OR \1 = \5 AND \2 \3\4 \6)"),
    (r"NULLIF\(@, @\)", r"IF(\1 = \2, NULL, \1)"),
]


def literals(kind, value):
    """Returns the literals that a parameter can stand for."""
    if kind in ("datetime", "time") and "." in value:
        value += "0" * (6 - len(value.partition(".")[2]))
    if kind == "decimal" and "." not in value:
        return [f"CAST({value} AS DECIMAL(65))"]
    form = {"uint": "{}", "blob": "_binary X'{}'"}.get(kind) or LITERALS[kind]
    text = bytes.fromhex(value).decode("latin1") if kind == "blob" else value
    numeric = kind in ("text", "blob") and NUMBER.fullmatch(text)
    if not numeric:
        return [form.format(value)]
    return [form.format(value), *literals("decimal" if numeric[2] else "int", f"{Decimal(text):f}")]


def with_literals(sql):
    """Replaces all parameters, and then one at a time."""
    parts = PARAMETER.split(sql)
    for chosen in islice(product(*map(literals, parts[1::3], parts[2::3])), 16):
        yield "".join(text + literal for text, literal in zip(parts[::3], [*chosen, ""], strict=True))
    for one in PARAMETER.finditer(sql):
        yield sql[: one.start()] + literals(*one.groups())[0] + sql[one.end() :]


def reordered_alternatives(sql):
    """Changes the operand from which MySQL takes the type of a parameter."""
    if call := re.search(rf"\b(GREATEST|LEAST)\({OPERAND}, {OPERAND}, {OPERAND}\)", sql):
        for order in permutations(call.groups()[1:]):
            yield sql.replace(call[0], f"{call[1]}({', '.join(order)})")
    yield re.sub(rf"COALESCE\((?:NULL, {OPERAND}|{OPERAND}, NULL), {OPERAND}\)", r"COALESCE(\1\2, \3, NULL)", sql)


def by_definition(sql):
    for pattern, definition in DEFINITIONS:
        sql = re.sub(pattern.replace("@", OPERAND), definition, sql)
    return sql


def as_expression(sql):
    """Replaces the column at the end of an UPDATE by its value."""
    if copy := re.fullmatch(r"(UPDATE s SET c_(\w+) = '?(.*?)'?, c_(\w+) = )c_\2", sql):
        head, source, value, target = copy.groups()
        if TYPES[target].form in ("text", "hex"):
            yield f"{head}CONCAT(c_{source})"
        if source not in ("enum", "json") and TYPES[source].form != "hex":
            yield head + LITERALS[TYPES[source].form].format(value)
        if source == "json" and target == "year":
            yield f"{head}c_json + 0"
        yield f"{head}COALESCE(c_{source})"


def exact_constants(sql):
    """Writes the quoted and floating-point numbers beside a wide exact column as exact literals."""
    if re.search(r"(c_|\* )(u?big|wide|whole)\b", sql):
        number = r"(?<![\w{.'])(?<!double )(?<!double -)(\d[\d.]*e-?\d+)\b"
        as_decimal = re.sub(number, lambda match: f"{Decimal(str(float(match[1]))):f}", sql)
        as_binary = re.sub(number, lambda match: f"{Decimal(float(match[1])):f}", sql)
        for text in (as_decimal, as_binary):
            yield re.sub(r"(?<!\w)'(-?\d[\d.]*)'", r"\1", text)


def as_cast(match):
    kind, value = match[1].replace("TIMESTAMP", "DATETIME"), match[2]
    digits = "" if kind == "DATE" else f"({len(value.partition('.')[2])})"
    return f"CAST('{value}' AS {kind}{digits})"


def closing(sql, start):
    """The position after the parenthesis that closes the one at `start`."""
    depth = 0
    for token in re.finditer(r"'[^']*'|[()]", sql[start:]):
        depth += {"(": 1, ")": -1}.get(token[0], 0)
        if not depth:
            return start + token.end()
    raise ValueError(f"unbalanced parentheses: {sql}")


def nullable_set_operations(sql):
    """Adds an empty, nullable operand to each derived table or common table expression with INTERSECT or EXCEPT."""
    for start in reversed([match.start() for match in re.finditer(r"\((?=\(*(SELECT|WITH) )", sql)]):
        end = closing(sql, start)
        body = sql[start:end]
        if SET_OPERATOR.search(body) and (sql[:start].endswith(" AS ") or re.match(r" t\d+\b", sql[end:])):
            empty = f"SELECT y.* FROM (SELECT 1) x LEFT JOIN {body} y ON FALSE LIMIT 0"
            sql = f"{sql[:start]}({body} UNION ALL ({empty})){sql[end:]}"
    return sql


def derived_operands(sql):
    """Makes a derived table of each parenthesized operand on the right of a UNION."""
    for start in reversed([match.end() for match in re.finditer(r" UNION (ALL )?(?=\()", sql)]):
        end = closing(sql, start)
        sql = f"{sql[:start]}(SELECT * FROM {sql[start:end]} operand){sql[end:]}"
    return sql


def ctes_as_tables(sql):
    """Replaces each reference to a nonrecursive common table expression by a derived table."""
    for name in dict.fromkeys(re.findall(r"\b[qv]\d+\b", sql)):
        if definition := re.search(rf"\b{name} (\([^()]*\) |)AS (?=\()", sql):
            body = sql[definition.end() : closing(sql, definition.end())]
            if not re.search(rf"\b{name}\b", body):
                sql = re.sub(rf"\b{name} (t\d+)\b", body.replace("\\", r"\\") + rf" \1 {definition[1]}", sql)
    return sql


def with_own_recursion(sql):
    """Gives the second table of a self-join of a recursive common table expression its own copy of that expression."""
    join = re.search(r"\b(r\d+) t\d+ [A-Z_ ]*JOIN (\1) t\d+\b", sql)
    definition = join and re.search(rf"\b{join[1]} \([^()]*\) AS (?=\()", sql)
    if not definition:
        return sql
    end = closing(sql, definition.end())
    copy = re.sub(rf"\b{join[1]}\b", "copy", sql[definition.start() : end])
    return f"{sql[:end]}, {copy}{sql[end : join.start(2)]}copy{sql[join.end(2) :]}"


def as_datetime_string(match):
    return f"{match[1]}'{match[2]}{match[3] or ' 00:00:00'}'"


def other_plans(family):
    """Settings of `optimizer_switch`, none of which may change the result of a statement."""
    return ["hash_set_operations=off", "block_nested_loop=off", "default"] if family in RELATIONAL else []


def spellings(family, case):
    """Returns the other spellings of a case, each with the name of the last rewrite that made it."""
    found = {case.sql: None}

    def rewrite(name, results):
        for sql in list(found):
            for result in results(sql):
                found.setdefault(result, name)

    if "no pushdown" in case.plans:
        rewrite("unoptimized-condition", lambda _: [case.plans["no pushdown"].sql])
    # The patterns know nothing of precedence, so they apply only where operands are single terms.
    if family in ("compare", "functions", "plans"):
        rewrite("defining-comparisons", lambda sql: [by_definition(sql)])
    if family == "store":
        rewrite("copied-column", as_expression)
    if family in ("compare", "arithmetic", "cast", "functions", "store", "plans"):
        rewrite("parameter-as-literal", with_literals)
    if case.feature in ("COALESCE", "GREATEST", "LEAST") and PARAMETER.search(case.sql):
        rewrite("parameter-among-alternatives", reordered_alternatives)
    if case.feature == "STRCMP" and re.search("date|time", ",".join(case.operands)):
        # STRCMP compares strings, but MySQL can convert one to the type of a date or time beside it.
        strings = rf"STRCMP\({OPERAND}, {OPERAND}\)", r"STRCMP(CONCAT(\1), CONCAT(\2))"
        rewrite("mysql-function-defect", lambda sql: [re.sub(*strings, sql)])
    if family in ("compare", "plans") or case.feature == "NULLIF":
        rewrite("exact-constant", exact_constants)
    if family == "functions":
        rewrite("mysql-defect", lambda sql: [re.sub(r"\b(DATE|TIME|TIMESTAMP) '([^']*)'", as_cast, sql)])
    if case.feature == "EXTRACT":
        # A date literal loses its day, unlike a string or a column.
        literal = r"(DAY_\w+ FROM )(?:DATE|TIMESTAMP) '([\d-]+)([^']*)'"
        rewrite("mysql-function-defect", lambda sql: [re.sub(literal, as_datetime_string, sql)])
    if case.views:
        rewrite("mysql-defect", lambda sql: [f"WITH {', '.join(case.views)} {sql}"])
    if family in RELATIONAL:
        # With both DISTINCT and GROUP BY, the rows can come in the wrong direction.
        ordered = r"^(SELECT DISTINCT .*) (ORDER BY (o?\d( DESC)?(, )?)+( LIMIT [\w ,?{}]+)?)$"
        rewrite("mysql-defect", lambda sql: [re.sub(ordered, r"SELECT * FROM (\1) unsorted \2", sql)])
        # An average keeps more digits than its type in a nested UNION, but not in a derived one.
        rewrite("mysql-plan", lambda sql: [derived_operands(sql)])
        # In a derived table, a NULL on the right matches the last value of a NOT NULL column on the left.
        # Under an outer join, (SELECT 9 EXCEPT SELECT 3) can have no rows where (SELECT 9) has one.
        rewrite("mysql-defect", lambda sql: [nullable_set_operations(sql)])
        # The lookup in a materialized subquery of integers rounds 0.25 to 0.
        rewrite("mysql-defect", lambda sql: [re.sub(r"\.d (NOT )?IN \(SELECT t\d+\.\w+", r"\g<0> + 0.000", sql)])
    if case.feature == "TIMESTAMP":
        # A date with a zero day is NULL alone, but becomes the last day of the previous month if a time is added.
        rewrite("mysql-function-defect", lambda sql: [re.sub(r"TIMESTAMP\((c_\w+),", r"TIMESTAMP(TIMESTAMP(\1),", sql)])
    if family in ("ctes", "views"):
        # Several references to one materialized table can disturb each other.
        rewrite("mysql-defect", lambda sql: [ctes_as_tables(sql), with_own_recursion(sql)])
    if family == "names":
        same_label = r"(\(SELECT [^,]*\) AS (\w), .*\(SELECT [^,]*\) AS )\2\b"
        rewrite("mysql-defect", lambda sql: [re.sub(same_label, r"\1renamed", sql)])
        # A key such as `-a` is taken for the selected `-t.a`, although USING gives `a` another table.
        rewrite("mysql-defect", lambda sql: [re.sub(r"(USING .*ORDER BY (-\w|\w [+%] \w))\b", r"\1 + 0", sql)])
    if family in RELATIONAL:
        # If a window is ordered by the argument, MIN or MAX is its first value, even if that is NULL.
        extreme = r"\b(MIN|MAX)\((t\d+\.\w+)\) OVER"
        rewrite("mysql-defect", lambda sql: [re.sub(extreme, r"\1(COALESCE(\2)) OVER", sql)])
        # An index lookup rounds an average of 1.5 to 2, also in a derived table.
        rewrite("mysql-plan", lambda sql: [re.sub(r"(t\d+\.\w+)( (=|<=>) \(SELECT AVG)", r"\1 + 0\2", sql)])
        # An index lookup by a string of another collation can miss rows that the comparison accepts.
        table = r"\b([abcd] t\d+)\b( (USE|FORCE|IGNORE) [A-Z ]+\([^()]*\))*"
        rewrite("mysql-plan", lambda sql: [re.sub(table, r"\1 USE INDEX ()", sql)])
        # The lookup of a value or NULL in a UNION stops at its first row.
        rewrite("mysql-plan", lambda sql: [re.sub(r" OR (t\d+\.\w+ IS NULL)\)", r" OR (\1) + 0)", sql)])
        # A correlated subquery keeps the DISTINCT values of an earlier row, although it counts no rows.
        of_no_rows = r"(\(SELECT (?:SUM|AVG|COUNT)\()DISTINCT ((?:(?!SELECT).)* HAVING COUNT\(\*\) < 1\))"
        rewrite("mysql-defect", lambda sql: [re.sub(of_no_rows, r"\1\2", sql)])
    if family in RELATIONAL and " OVER " in case.sql:
        # A frame before the current row is not empty if that row is a group of a constant table.
        rewrite("mysql-plan", lambda sql: [re.sub(r"(WHERE t\d+\.id)( = \d+ GROUP BY)", r"\1 + 0\2", sql)])
    if "GROUP_CONCAT" in case.sql and not case.contents:
        # MySQL's GROUP_CONCAT sorts NULL as 0.
        first_key = r"(GROUP_CONCAT\([^()]* ORDER BY )(t\d+\.\w+)( DESC|)(?=,)"
        rewrite("mysql-defect", lambda sql: [re.sub(first_key, r"\1\2 IS NOT NULL\3, \2\3", sql)])
    return [(name, sql) for sql, name in found.items() if name]
