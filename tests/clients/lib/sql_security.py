"""Every nesting of views, functions, procedures and triggers uses the privileges that it does on MySQL 8.4.

`sql_security.txt` has MySQL's outcomes. `SQL_PORT=… sql_security.py --record` writes it from a server on 127.0.0.1.

A chain such as `Vd-Fi` is a DEFINER view that calls an INVOKER function. Its innermost object reads a secret table and
returns CURRENT_USER(). The object at level N, counted from the inside, is in the database `nest_N`, and its definer is the
user of that name. Each round takes one privilege from one user, and runs every statement again.
"""

import os
import sys
from pathlib import Path

import pymysql
import suite

RECORDED = Path(__file__).with_suffix(".txt")
LINKS = ["Vd", "Vi", "Fd", "Fi", "Pd", "Pi", "Td"]
LEVELS = ["1", "2", "3"]
USERS = ["c", *LEVELS]
SECRET = "(SELECT CURRENT_USER() FROM nest_secret.t)"
# The caller, and the user who lacks something: the secret, EXECUTE on others' routines, or access to their views and tables.
ROUNDS = [
    ("c", None, None),
    *(("c", user, lacks) for lacks in ("secret", "execute", "tables") for user in USERS),
    *(("root", user, "secret") for user in LEVELS),
    ("root", "2", "execute"),
]

# Other ways to reach the INVOKER function `nest_1.Fi` from a DEFINER view, and to call it beside one.
VIEWS = {
    "listed": "SELECT id, nest_1.Fi() AS who FROM nest_2.t",
    "filtered": "SELECT id, who FROM nest_2.t WHERE nest_1.Fi() LIKE 'nest_2%'",
    "fixed": "SELECT id FROM nest_2.t WHERE who = nest_1.fixed()",
    "grouped": "SELECT MAX(nest_1.Fi()) AS who FROM nest_2.t GROUP BY id",
    "windowed": "SELECT MAX(nest_1.Fi()) OVER () AS who FROM nest_2.t",
    "subquery": "SELECT (SELECT nest_1.Fi() FROM nest_2.t) AS who",
    "derived": "SELECT who FROM (SELECT nest_1.Fi() AS who FROM nest_2.t LIMIT 1) d",
    "common": "WITH w AS (SELECT nest_1.Fi() AS who) SELECT who FROM w",
    "united": "SELECT nest_1.Fi() AS who UNION SELECT nest_1.Fi()",
    "joined": "SELECT a.id FROM nest_2.t a JOIN nest_2.t b ON b.who = nest_1.Fi()",
    "argument": "SELECT nest_1.echo(nest_1.Fi()) AS who",
    "leaking": "SELECT nest_1.echo(CURRENT_USER()) AS who FROM nest_secret.t",
    "leaking_view": "SELECT nest_1.echo(who) AS who FROM nest_1.Vi",
    "fired": "SELECT id FROM nest_2.Td_Fi",
}
STATEMENTS = {
    **{name: f"SELECT * FROM nest_2.{name}" for name in VIEWS if name not in ("listed", "fired")},
    "materialized": "SELECT who FROM nest_2.materialized",
    "beside": "SELECT who, nest_1.Fi() FROM nest_2.listed",
    "before": "SELECT nest_1.Fi(), who FROM nest_2.listed",
    "compared": "SELECT who = nest_1.Fi() FROM nest_2.listed",
    "passed": "SELECT nest_1.echo(who), CURRENT_USER() FROM nest_2.listed",
    "condition": "SELECT id FROM nest_2.listed WHERE who LIKE 'nest_2%'",
    "in": "SELECT id FROM nest_2.t WHERE who IN (SELECT who FROM nest_2.listed)",
    "set": "SET @seen = (SELECT who FROM nest_2.listed); SELECT @seen",
    "into": "SELECT who INTO @seen FROM nest_2.listed; SELECT @seen",
    "prepared": "EXECUTE listed",
    "cursor": "CALL nest_3.fetching(@seen); SELECT @seen",
    "insert_select": "INSERT INTO nest_2.copy SELECT who FROM nest_2.listed; SELECT who FROM nest_2.copy",
    "update": "UPDATE nest_2.filtered SET id = 2; SELECT id FROM nest_2.t",
    "update_value": "UPDATE nest_2.filtered SET who = nest_1.Fi(); SELECT who FROM nest_2.t",
    "delete": "DELETE FROM nest_2.filtered; SELECT COUNT(*) FROM nest_2.t",
    "trigger": "INSERT INTO nest_2.fired VALUES (1); SELECT @seen",
    "orphan": "SELECT * FROM nest_2.orphan",
    "described": "SELECT COUNT(*) FROM information_schema.columns WHERE table_name = 'orphan'",
}


def connect(user):
    name, port = user if user == "root" else f"nest_{user}", int(os.environ["SQL_PORT"])
    return pymysql.connect(host="127.0.0.1", port=port, user=name, autocommit=True, ssl_disabled=True)


def chains():
    """Outermost link first. A view can use only views and functions."""
    level = [(link,) for link in LINKS]
    for _ in LEVELS:
        yield from level
        level = [(link, *inner) for link in LINKS for inner in level if link[0] != "V" or inner[0][0] in "VF"]


def object_name(chain):
    return f"nest_{len(chain)}.{'_'.join(chain)}"


def use(chain):
    """The statements that run a chain, and then the expression that has its result."""
    if not chain:
        return "", SECRET
    name = object_name(chain)
    return {
        "V": ("", f"(SELECT who FROM {name})"),
        "F": ("", f"{name}()"),
        "P": (f"CALL {name}(); ", "@seen"),
        "T": (f"INSERT INTO {name} VALUES (1); ", "@seen"),
    }[chain[0][0]]


def definitions(chain):
    (kind, mode), name, (before, value) = chain[0], object_name(chain), use(chain[1:])
    create, security = f"CREATE DEFINER = nest_{len(chain)}", "SQL SECURITY " + {"d": "DEFINER", "i": "INVOKER"}[mode]
    if kind == "V" and len(chain) == 1:
        return [f"{create} {security} VIEW {name} AS SELECT CURRENT_USER() AS who FROM nest_secret.t"]
    if kind == "V" and chain[1][0] == "V":
        return [f"{create} {security} VIEW {name} AS SELECT who FROM {object_name(chain[1:])}"]
    if kind == "V":
        return [f"{create} {security} VIEW {name} AS SELECT {value} AS who"]
    if kind == "F":
        body = f"BEGIN {before}RETURN {value}; END"
        return [f"{create} FUNCTION {name}() RETURNS CHAR(40) READS SQL DATA {security} {body}"]
    body = f"BEGIN {before}SET @seen = {value}; END"
    if kind == "P":
        return [f"{create} PROCEDURE {name}() {security} {body}"]
    return [f"CREATE TABLE {name} (id INT)", f"{create} TRIGGER {name} BEFORE INSERT ON {name} FOR EACH ROW {body}"]


def grants(user, what):
    others = [f"nest_{level}.*" for level in LEVELS if level != user]
    return {
        "secret": ["SELECT ON nest_secret.t"],
        "execute": [f"EXECUTE ON {database}" for database in others],
        "tables": [f"SELECT, INSERT, UPDATE, DELETE ON {database}" for database in others],
    }[what]


def cleanup():
    yield from (f"DROP DATABASE IF EXISTS nest_{name}" for name in [*LEVELS, "secret"])
    yield "DROP USER IF EXISTS " + ", ".join(f"nest_{user}" for user in USERS)


def setup():
    yield from (f"CREATE DATABASE nest_{name}" for name in [*LEVELS, "secret"])
    yield "CREATE TABLE nest_secret.t (id INT PRIMARY KEY)"
    yield "INSERT INTO nest_secret.t VALUES (1)"
    yield "CREATE TABLE nest_secret.open (id INT PRIMARY KEY)"
    for user in USERS:
        yield f"CREATE USER nest_{user}"
        # Twofold reports 1044 instead of 1142 to a user without any privilege in a database.
        yield f"GRANT SELECT ON nest_secret.open TO nest_{user}"
        for what in ("secret", "execute", "tables"):
            yield from (f"GRANT {grant} TO nest_{user}" for grant in grants(user, what))
    yield from (f"GRANT ALL ON nest_{level}.* TO nest_{level}" for level in LEVELS)
    for chain in chains():
        yield from definitions(chain)
    yield "CREATE TABLE nest_2.t (id INT PRIMARY KEY, who CHAR(40))"
    yield "INSERT INTO nest_2.t VALUES (1, 'nest_2@%')"
    yield "CREATE TABLE nest_2.copy (who CHAR(40))"
    function, returns = "CREATE DEFINER = nest_1 FUNCTION nest_1", "RETURNS CHAR(40) DETERMINISTIC SQL SECURITY INVOKER"
    yield f"{function}.fixed() {returns} RETURN {SECRET}"
    yield f"{function}.echo(who CHAR(40)) {returns} RETURN CONCAT(who, '/', CURRENT_USER())"
    yield from (f"CREATE DEFINER = nest_2 VIEW nest_2.{name} AS {query}" for name, query in VIEWS.items())
    yield f"CREATE ALGORITHM = TEMPTABLE DEFINER = nest_2 VIEW nest_2.materialized AS {VIEWS['listed']}"
    yield "CREATE DEFINER = nest_nobody VIEW nest_2.orphan AS SELECT nest_1.Fi() AS who"
    yield (
        "CREATE DEFINER = nest_3 PROCEDURE nest_3.fetching(OUT seen CHAR(40)) SQL SECURITY INVOKER "
        "BEGIN DECLARE c CURSOR FOR SELECT who FROM nest_2.listed; OPEN c; FETCH c INTO seen; END"
    )
    # Only a grant on the view itself lets a user write with its definer's privileges.
    yield from (f"GRANT SELECT, INSERT, UPDATE, DELETE ON nest_2.{view} TO nest_c" for view in ("filtered", "fired"))


def outcome(connection, script):
    """The row that the last statement returns, with users abbreviated, or the number of the first error."""
    with connection.cursor() as cursor:
        try:
            for statement in script.split("; "):
                cursor.execute(statement)
            text = "/".join(str(value) for row in cursor.fetchall() for value in row) or "-"
        except pymysql.MySQLError as error:
            text = str(error.args[0])
    for long, short in [("nest_", "@"), ("@%", ""), ("root@localhost", "@r")]:
        text = text.replace(long, short)
    return text


def observe(discards_plans):
    """Maps the name of each chain and statement to its outcome in each round."""
    scripts = {"-".join(chain): "{}SELECT {}".format(*use(chain)) for chain in chains()} | STATEMENTS
    outcomes, root = {name: [] for name in scripts}, connect("root")
    for statement in [*cleanup(), *setup()]:
        root.query(statement)
    callers = {caller: connect(caller) for caller in ("c", "root")}
    for connection in callers.values():
        connection.query("PREPARE listed FROM 'SELECT who FROM nest_2.listed'")
    triggered = ", ".join(object_name(chain) for chain in chains() if chain[:2] in [("Td", "Vd"), ("Td", "Vi")])
    for caller, user, lacks in ROUNDS:
        taken = grants(user, lacks) if user else []
        for grant in taken:
            root.query(f"REVOKE {grant} FROM nest_{user}")
        for name, script in scripts.items():
            connection = callers[caller]
            if discards_plans and name != "prepared":
                root.query(f"FLUSH TABLES {triggered}")
                connection = connect(caller)
            is_undone = name in STATEMENTS and script.startswith(("INSERT", "UPDATE", "DELETE"))
            outcomes[name].append(outcome(connection, f"BEGIN; {script}" if is_undone else script))
            if is_undone:
                connection.rollback()
        for grant in taken:
            root.query(f"GRANT {grant} TO nest_{user}")
    for statement in cleanup():
        root.query(statement)
    return outcomes


def record():
    head = " ".join(f"{caller}:{user}-{lacks}" if user else caller for caller, user, lacks in ROUNDS)
    # MySQL reports 1142 instead of 1356 for a view in a program whose plans it has cached.
    lines = [f"{name} {' '.join(row)}\n" for name, row in observe(discards_plans=True).items()]
    RECORDED.write_text(f"# MySQL 8.4.2, written by sql_security.py. Rounds: {head}\n" + "".join(lines))


def test_every_nesting_has_the_privileges_that_it_has_on_mysql():
    recorded = {name: row for name, *row in map(str.split, RECORDED.read_text().splitlines()[1:])}
    # MySQL runs a function in a merged view's ON clause with the privileges of the statement's user, which is an escalation.
    recorded["joined"] = recorded["fixed"]
    observed = observe(discards_plans=False)
    assert observed.keys() == recorded.keys()
    differences = [
        f"{name} in round {round_}: {own}, MySQL {expected}"
        for name in observed
        for round_, own, expected in zip(ROUNDS, observed[name], recorded[name], strict=True)
        if own != expected
    ]
    assert not differences, f"{len(differences)} differences:\n" + "\n".join(differences)


if __name__ == "__main__":
    record() if sys.argv[1:] == ["--record"] else suite.run(sys.modules[__name__])
