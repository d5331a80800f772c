"""`twofold mysql verify` and the cutover find differences that the source has not logged."""

import re
import sys

from mysql_compare import differences
from mysql_harness import ROWS, TABLE, Move, Stopped, attempt, command
from mysql_planted import DEFINITIONS, SELECT_LIMIT, SHARED, Plants
from mysql_planted import ROWS as PLANTED_ROWS
from suite import raises, run

SOURCES = "mysql", "mariadb"
COMPARED = r"compared [\d,]+ rows?"
CHANGE = "UPDATE t SET v = 9 WHERE id = 2"
COUNTED = "CREATE TABLE counted (id INT AUTO_INCREMENT PRIMARY KEY)", "INSERT INTO counted VALUES (NULL)"


def plant(move: Move, *statements: str) -> None:
    move.source("SET sql_log_bin = 0", *statements, "SET sql_log_bin = 1")


def named(text: str) -> set[str]:
    """The databases and objects for which the output has a difference."""
    return set(re.findall(r"^((?:shop|second)(?:\.\w+)?): ", text, re.MULTILINE))


def assert_agreement(*options: str) -> str:
    text = command("verify", *options)
    assert "all agree" in text and not named(text), text
    return text


def assert_differences(expected: set[str], *options: str) -> None:
    code, text = attempt("mysql", "verify", *options)
    found = named(text)
    assert found == expected, f"missed: {sorted(expected - found)}; wrongly named: {sorted(found - expected)}\n{text}"
    assert code == 1 and "all agree" not in text, text


def assert_plants_are_found(name: str, plants: Plants, are_rows: bool = False) -> None:
    setup = [statement.replace("{}", each) for each, (statements, _) in plants.items() for statement in statements]
    changes = [statement.replace("{}", each) for each, (_, statements) in plants.items() for statement in statements]
    with Move(name, "SET sql_mode = 'STRICT_ALL_TABLES', time_zone = '+00:00'", *SHARED, *setup) as move:
        move.start()
        move.source(f"SET GLOBAL sql_select_limit = {SELECT_LIMIT}")
        try:
            assert_agreement()
            plant(move, *changes)
            assert_differences({f"shop.{each}" for each, (_, statements) in plants.items() if statements})
        finally:
            move.source("SET GLOBAL sql_select_limit = DEFAULT")
        if are_rows:
            # The comparison that judges random moves must be as exact.
            found = {line.split(":")[0] for line in differences(move.source, move.here, "shop", move.server.is_mariadb)}
            assert found == set(plants), found ^ set(plants)


def test_rows_that_differ_from_mysql():
    assert_plants_are_found("mysql", PLANTED_ROWS, are_rows=True)


def test_rows_that_differ_from_mariadb():
    # MariaDB stores 0 for -0.
    plants = {name: steps for name, steps in PLANTED_ROWS.items() if name != "value_double_sign"}
    assert_plants_are_found("mariadb", plants, are_rows=True)


def test_definitions_that_differ_from_mysql():
    assert_plants_are_found("mysql", DEFINITIONS)


def test_definitions_that_differ_from_mariadb():
    assert_plants_are_found("mariadb", DEFINITIONS)


def test_the_collation_of_a_database():
    for name in SOURCES:
        with Move(name, *TABLE, databases=["shop", "second"]) as move:
            move.start()
            assert_agreement()
            plant(move, "ALTER DATABASE second COLLATE utf8mb4_unicode_ci")
            assert_differences({"second"})


def test_a_counter_that_is_lower_here_is_a_warning():
    for name in SOURCES:
        with Move(name, *COUNTED) as move:
            move.start()
            assert "AUTO_INCREMENT" not in assert_agreement()
            plant(move, "ALTER TABLE counted AUTO_INCREMENT = 1000")
            text = assert_agreement()
            assert re.search(r"^warning(?=.*counted).*AUTO_INCREMENT", text, re.MULTILINE), text


def test_a_counter_that_is_higher_here_is_a_difference():
    for name in SOURCES:
        with Move(name, *COUNTED) as move:
            move.start()
            assert_agreement()
            move.here("SET twofold_replica = ON", "ALTER TABLE counted AUTO_INCREMENT = 1000")
            assert_differences({"shop.counted"})


def test_the_cutover_refuses_rows_that_differ():
    for name in SOURCES:
        with Move(name, *TABLE) as move:
            move.start()
            plant(move, CHANGE)
            assert named(str(raises(Stopped, move.cut_over))) == {"shop.t"}
            assert move.source("SELECT @@read_only + 0") == [("0",)]
            assert_differences({"shop.t"})
            move.follow(["INSERT INTO t VALUES (4, 4)"], "SELECT * FROM t WHERE id = 4")


def test_the_cutover_refuses_definitions_that_differ():
    for name in SOURCES:
        with Move(name, *TABLE) as move:
            move.start()
            plant(move, "ALTER TABLE t ADD UNIQUE k (v)")
            assert "shop.t: only the source has UNIQUE" in str(raises(Stopped, move.cut_over))
            text = move.cut_over("--skip-unsupported")
            assert re.search(r"^warning.*shop`?\.`?t\b", text, re.MULTILINE), text
            move.back(["INSERT INTO t VALUES (4, 4)"], ROWS)


def test_the_cutover_can_skip_the_comparison():
    with Move("mysql", *TABLE) as move:
        move.start()
        plant(move, CHANGE)
        assert not re.search(COMPARED, move.cut_over("--no-verify"))
        move.back(["INSERT INTO t VALUES (4, 4)"], "SELECT * FROM t WHERE id = 4")


def test_the_cutover_finds_a_difference_that_follows_a_verification():
    with Move("mysql", *TABLE) as move:
        move.start()
        assert_agreement()
        plant(move, CHANGE)
        assert named(str(raises(Stopped, move.cut_over))) == {"shop.t"}


def test_recopy_repairs_a_table():
    for name in SOURCES:
        with Move(name, *TABLE, "CREATE TABLE u LIKE t") as move:
            move.start()
            plant(
                move, CHANGE, "DELETE FROM t WHERE id = 3", "ALTER TABLE t ADD KEY k (v)", "INSERT INTO u VALUES (1, 1)"
            )
            assert_differences({"shop.t", "shop.u"})
            command("recopy", "shop.t")
            move.follow(["INSERT INTO t VALUES (3, 7)"], ROWS)
            assert_differences({"shop.u"})
            command("recopy", "shop.u")
            move.settle()
            assert_agreement()


def test_differences_are_found_after_the_cutover():
    for name in SOURCES:
        with Move(name, *TABLE, "CREATE TABLE u LIKE t") as move:
            move.start().cut_over()
            # `verify` itself waits for the way back.
            move.here("ALTER TABLE t ADD w INT", "INSERT INTO t VALUES (4, 4, 4)")
            assert_agreement("--from", move.server.url())
            move.source("SET GLOBAL read_only = OFF")
            plant(move, CHANGE, "ALTER TABLE u MODIFY v BIGINT")
            move.source("SET GLOBAL read_only = ON")
            assert_differences({"shop.t", "shop.u"}, "--from", move.server.url())
            move.back(["INSERT INTO t VALUES (5, 5, 5)"], "SELECT * FROM t WHERE id = 5")


run(sys.modules[__name__])
