"""A random schema in a database of its own, and random statements for it. A seed determines both."""

import itertools
from collections import Counter
from dataclasses import dataclass, field
from random import Random

import pymysql
from mysql_columns import Column, Columns
from mysql_harness import Session

LENIENT_MODES = ["", "NO_AUTO_VALUE_ON_ZERO", "ANSI_QUOTES,NO_BACKSLASH_ESCAPES", "REAL_AS_FLOAT"]
MODES = [*LENIENT_MODES, "STRICT_ALL_TABLES", "TRADITIONAL", "TRADITIONAL"]
# Twofold lacks these, so it cannot run a schema change in them.
MYSQL_MODES = ["TIME_TRUNCATE_FRACTIONAL", "PAD_CHAR_TO_FULL_LENGTH", "NO_UNSIGNED_SUBTRACTION"]
MARIADB_MODES = ["TIME_ROUND_FRACTIONAL", "PAD_CHAR_TO_FULL_LENGTH", "SIMULTANEOUS_ASSIGNMENT"]
ENCODINGS = {"utf8mb4": "utf-8", "utf8mb3": "utf-8", "latin1": "cp1252"}
ACTIONS = ["CASCADE", "CASCADE", "SET NULL", "RESTRICT"]
# Columns and values that Twofold is documented to refuse.
UNSUPPORTED = [
    ("VARCHAR(9) COLLATE utf8mb4_swedish_ci", "'a'"),
    ("VARCHAR(9) CHARACTER SET utf16", "'a'"),
    ("DATE", "'2024-00-15'"),
    ("ENUM('a')", "'no member'"),
]
# A lost connection is no refusal, and a syntax error is a mistake of the generator.
FATAL_ERRORS = {0, 1064, 2006, 2013}


@dataclass
class Table:
    name: str
    columns: list[Column] = field(default_factory=list)
    # The columns of each index.
    indexes: dict[str, list[str]] = field(default_factory=dict)
    foreign_keys: list[str] = field(default_factory=list)
    partitioning: str | None = None
    partitions: list[str] = field(default_factory=list)

    def writable(self) -> list[Column]:
        return [column for column in self.columns if not column.is_generated and column.name != "my_row_id"]

    def key(self) -> list[Column]:
        return [column for name in self.indexes.get("PRIMARY", []) for column in self.writable() if column.name == name]


class Schema:
    """Runs statements at the source, and later in Twofold. Each is built from what that server says of the tables.

    The name of every table, view and trigger begins with that of the database, so any error identifies the schema.
    """

    def __init__(self, seed: int, is_mariadb: bool):
        self.seed, self.name, self.is_mariadb = seed, f"s{seed}", is_mariadb
        self.random = Random(seed)
        self.columns = Columns(self.random, is_mariadb)
        self.pick, self.chance = self.random.choice, self.columns.chance
        self.numbers = itertools.count(1)
        self.sql: Session | None = None
        self.tables: list[Table] = []
        # The columns that an expression, a view or a trigger reads, and the table of each view.
        self.pinned: set[str] = set()
        self.views: dict[str, str] = {}
        self.triggers: list[str] = []
        self.history: list[str] = []
        # How many statements were accepted and refused, by the kind of server, and the errors of the latter.
        self.outcomes, self.refusals = Counter(), Counter()

    def attach(self, port: int, inspector: Session, is_twofold: bool) -> None:
        """Directs the further statements to this server."""
        self.sql, self.inspector, self.encoding = Session(port, self.name), inspector, "utf-8"
        self.columns.is_in_twofold, self.columns.allows_zero_dates = is_twofold, False
        self.side = "Twofold" if is_twofold else "MariaDB" if self.is_mariadb else "MySQL"
        self.note(f"in {self.side}")
        self.inspect()

    def detach(self) -> None:
        if self.sql:
            self.sql.close()

    def note(self, text: str) -> None:
        self.history.append(f"-- {text}")

    def run(self, statement: str) -> bool:
        """Whether the server has accepted the statement."""
        try:
            self.sql(statement.encode(self.encoding, "replace"))
        except pymysql.MySQLError as error:
            # MariaDB cannot read its own print of such a default.
            is_reprinted = self.side == "MariaDB" and "DEFAULT (_utf8mb4" in statement and error.args[0] == 1064
            assert is_reprinted or error.args[0] not in FATAL_ERRORS, (self.name, self.side, statement, error)
            self.note(f"refused with {error.args[0]}: {statement[:200]}")
            self.outcomes[self.side, False] += 1
            self.refusals[self.side, error.args[0]] += 1
            return False
        self.history.append(f"{statement};")
        self.outcomes[self.side, True] += 1
        return True

    def inspect(self) -> None:
        def read(columns, view, order):
            condition = f"TABLE_SCHEMA = '{self.name}' AND TABLE_NAME LIKE '%\\_t%'"
            return self.inspector(
                f"SELECT TABLE_NAME, {columns} FROM information_schema.{view} WHERE {condition} ORDER BY {order}"
            )

        tables: dict[str, Table] = {}
        described = "COLUMN_NAME, COLUMN_TYPE, COLLATION_NAME, IS_NULLABLE, EXTRA, COLUMN_COMMENT, COLUMN_KEY"
        for table, name, declared, collation, nullable, extra, comment, key in read(
            described, "COLUMNS", "1, ORDINAL_POSITION"
        ):
            column = Column(name, declared, collation, nullable == "YES", extra or "", comment, key in ("PRI", "UNI"))
            tables.setdefault(table, Table(table)).columns.append(column)
        for table, index, column in read("INDEX_NAME, COLUMN_NAME", "STATISTICS", "2, SEQ_IN_INDEX"):
            tables[table].indexes.setdefault(index, []).append(column)
        references = "CONSTRAINT_NAME, COLUMN_NAME, REFERENCED_TABLE_NAME, REFERENCED_COLUMN_NAME"
        for table, constraint, name, parent, key in read(references, "KEY_COLUMN_USAGE", "2"):
            if parent:
                tables[table].foreign_keys.append(constraint)
                (column,) = [column for column in tables[table].columns if column.name == name]
                column.parent = (parent, key) if parent in tables else None
        for table, method, name in read("PARTITION_METHOD, PARTITION_NAME", "PARTITIONS", "PARTITION_ORDINAL_POSITION"):
            if name:
                tables[table].partitioning = method
                tables[table].partitions.append(name)
        self.tables = sorted(tables.values(), key=lambda table: table.name)

    def new_name(self, kind: str) -> str:
        """Tables are `t`, views `v`, triggers `g`, indexes and constraints `k`, columns `c` and partitions `p`."""
        return f"{'' if kind in 'cp' else self.name + '_'}{kind}{next(self.numbers)}"

    # Phases.

    def create(self) -> None:
        if self.chance(0.5):
            self.run(f"ALTER DATABASE {self.name} {self.columns.charset_clause()}")
        self.run(f"CREATE TABLE {self.name}_audit (id INT AUTO_INCREMENT PRIMARY KEY, note VARCHAR(40))")
        wanted = self.random.randint(2, 4)
        while len(self.tables) < wanted:
            self.set_session()
            self.create_table()
        for _ in range(self.random.randint(1, 4)):
            self.pick([self.create_trigger, self.create_view, self.add_index, self.add_generated])(
                self.pick(self.tables)
            )
            self.inspect()

    def work(self, changes: int) -> None:
        """So many schema changes, with writes before, between and after them."""
        for _ in range(changes):
            self.write()
            self.set_session()
            self.change()
            self.write()

    def add_unsupported(self) -> None:
        declared, value = self.pick(UNSUPPORTED)
        table = f"{self.name}_unsupported"
        self.set_mode("")
        self.run(f"CREATE TABLE {table} (id INT PRIMARY KEY, v {declared})")
        self.run(f"INSERT INTO {table} VALUES (1, {value})")

    # Sessions.

    def set_mode(self, mode: str) -> None:
        if self.run(f"SET sql_mode = '{mode}'"):
            self.columns.allows_zero_dates = mode != "TRADITIONAL"

    def set_session(self) -> None:
        pick, is_in_twofold = self.pick, self.columns.is_in_twofold
        zones = ["SYSTEM", "+00:00", "-08:00", "+05:45", "+13:00", *["America/New_York"] * is_in_twofold]
        settings = [
            f"time_zone = '{pick(zones)}'",
            f"time_zone = '{pick(zones)}'",
            f"foreign_key_checks = {pick([0, 1, 1])}",
            f"auto_increment_increment = {pick([3, 5])}, auto_increment_offset = {pick([1, 2])}",
            f"timestamp = {pick(['DEFAULT', '1705316400.25', '1721037600.999999'])}",
            f"div_precision_increment = {pick([0, 4, 9])}",
        ]
        if not is_in_twofold:
            settings.append(f"explicit_defaults_for_timestamp = {pick([0, 0, 1])}")
        if not is_in_twofold and not self.is_mariadb:
            settings += [
                f"default_collation_for_utf8mb4 = {pick(['utf8mb4_general_ci', 'utf8mb4_0900_ai_ci'])}",
                f"binlog_transaction_compression = {pick([0, 1])}",
            ]
        if self.chance(0.6):
            self.run(f"SET {pick(settings)}")
        if self.chance(0.3):
            foreign = [] if is_in_twofold else MARIADB_MODES if self.is_mariadb else MYSQL_MODES
            self.set_mode(pick(MODES + foreign))
        if self.chance(0.12) and self.run(f"SET NAMES {(charset := pick(list(ENCODINGS)))}"):
            self.encoding = ENCODINGS[charset]

    # Writes.

    def condition(self, table: Table, alias: str = "") -> str:
        column, divisor = self.pick(table.columns), self.random.randint(3, 8)
        return f"COALESCE(CRC32({alias}{column.name}), 1) % {divisor} = {self.random.randrange(divisor)}"

    def assignments(self, table: Table, alias: str = "") -> str:
        columns = [column for column in table.writable() if not column.is_key] or table.writable()
        chosen = self.random.sample(columns, min(len(columns), self.random.randint(1, 3)))
        return ", ".join(f"{alias}{column.name} = {self.columns.value(column)}" for column in chosen)

    def insert(self, table: Table, count: int = 0, verb: str = "") -> None:
        writable = table.writable()
        columns = [column for column in writable if not column.is_nullable or self.chance(0.85)] or writable
        rows = [", ".join(map(self.columns.value, columns)) for _ in range(count or self.pick([1, 1, 2, 5]))]
        if not table.indexes and self.chance(0.5):
            rows.append(rows[0])
        verb = verb or self.pick(["INSERT", "INSERT", "INSERT IGNORE", "REPLACE"])
        names = ", ".join(column.name for column in columns)
        upsert = f" ON DUPLICATE KEY UPDATE {self.assignments(table)}" if verb == "INSERT" and self.chance(0.5) else ""
        self.run(f"{verb} INTO {table.name} ({names}) VALUES ({'), ('.join(rows)}){upsert}")

    def insert_selected(self, table: Table) -> None:
        names = ", ".join(column.name for column in table.writable())
        values = ", ".join(self.columns.value(column) if column.is_key else column.name for column in table.writable())
        self.run(
            f"REPLACE INTO {table.name} ({names}) SELECT {values} FROM {table.name} WHERE {self.condition(table)} LIMIT 4"
        )

    def update(self, table: Table) -> None:
        limit = self.pick(["", "", " LIMIT 1"])
        self.run(f"UPDATE {table.name} SET {self.assignments(table)} WHERE {self.condition(table)}{limit}")

    def update_key(self, table: Table) -> None:
        column = self.pick(table.key() or table.writable())
        shifted = {"integer": f"{column.name} DIV 2 + 1", "text": f"UPPER({column.name})"}.get(column.family)
        value = shifted or self.columns.literal(column)
        self.run(f"UPDATE IGNORE {table.name} SET {column.name} = {value} WHERE {self.condition(table)}")

    def delete(self, table: Table) -> None:
        self.run(f"DELETE FROM {table.name} WHERE {self.condition(table)} LIMIT {self.pick([1, 3, 6])}")

    def write_joined(self, table: Table) -> None:
        other = self.pick([other for other in self.tables if other is not table] or [table])
        joined = f"{table.name} AS a JOIN {other.name} AS b"
        where = f"WHERE {self.condition(table, 'a.')} AND {self.condition(other, 'b.')}"
        if self.chance(0.7):
            self.run(f"UPDATE {joined} SET {self.assignments(table, 'a.')}, {self.assignments(other, 'b.')} {where}")
        else:
            self.run(f"DELETE a, b FROM {joined} {where}")

    def write_once(self) -> None:
        writes = [
            *[self.insert] * 4,
            *[self.update] * 2,
            self.insert_selected,
            self.update_key,
            self.delete,
            self.write_joined,
        ]
        self.pick(writes)(self.pick(self.tables))

    def write(self) -> None:
        """Two statements, or a transaction."""
        if self.chance(0.65):
            self.write_once()
            self.write_once()
            return
        self.run("BEGIN")
        self.write_once()
        if self.chance(0.6):
            self.run("SAVEPOINT first")
            self.write_once()
            # This makes the source log the rollback.
            if self.chance(0.3):
                self.run("CREATE TEMPORARY TABLE IF NOT EXISTS scratch (a INT)")
            if self.chance(0.4):
                self.run("SAVEPOINT second")
                self.write_once()
            self.run(self.pick(["ROLLBACK TO first", "ROLLBACK TO SAVEPOINT FIRST", "RELEASE SAVEPOINT first"]))
        self.write_once()
        self.run("ROLLBACK" if self.chance(0.2) else "COMMIT")

    # Tables.

    def new_column(self, is_partitioned: bool) -> str:
        declared = self.columns.declare()
        # MySQL's partitioned tables cannot have geometries.
        if is_partitioned and Column("", declared).family == "geometry":
            declared = self.columns.declare("bytes")
        return self.columns.definition(self.new_name("c"), declared)

    def reference(self) -> list[str]:
        """The definitions of a column and its foreign key, if some table can be its parent."""
        parents = [table for table in self.tables if len(table.key()) == 1 and not table.partitioning]
        if not parents:
            return []
        parent, name = self.pick(parents), self.new_name("c")
        (key,) = parent.key()
        self.pinned |= {name, key.name}
        target = f"REFERENCES {parent.name} ({key.name}) ON DELETE {self.pick(ACTIONS)} ON UPDATE {self.pick(ACTIONS)}"
        # MariaDB enforces this form, and MySQL ignores it.
        if self.chance(0.2):
            return [f"{name} {key.full_type()} {target}"]
        return [f"{name} {key.full_type()}", f"FOREIGN KEY ({name}) {target}"]

    def partition_clause(self, column: str) -> str:
        self.pinned.add(column)
        first, second, third = (f"PARTITION {self.new_name('p')} VALUES" for _ in range(3))
        ranges = (
            f"({first} LESS THAN (10), {second} LESS THAN (60), {third} LESS THAN ({self.pick(['MAXVALUE', '128'])}))"
        )
        lists = f"({first} IN (0, -1, -2, -3), {second} IN (1, 2), {third} IN (3, NULL))"
        methods = [f"RANGE ({column}) {ranges}", f"RANGE COLUMNS ({column}) {ranges}", f"LIST ({column} % 4) {lists}"]
        return "PARTITION BY " + self.pick([*methods, f"HASH ({column}) PARTITIONS 3", f"KEY ({column}) PARTITIONS 2"])

    def create_table(self, _: Table | None = None) -> None:
        pick, name, first, second = self.pick, self.new_name("t"), self.new_name("c"), self.new_name("c")
        integer = pick(["INT", "BIGINT", "BIGINT UNSIGNED", "SMALLINT"])
        other = pick(
            [*[f"VARCHAR(20) {self.columns.charset_clause()}"] * 3, "VARBINARY(8)", "DATETIME(3)", "DECIMAL(20,4)"]
        )
        numbered = [
            f"{first} {integer} PRIMARY KEY",
            f"{first} {integer} AUTO_INCREMENT PRIMARY KEY",
            f"{first} {integer} AUTO_INCREMENT PRIMARY KEY",
            f"{first} {integer}, {second} {other}, PRIMARY KEY ({first}, {second})",
            f"{first} {integer} NOT NULL UNIQUE",
            f"{first} {integer}",
        ]
        key = pick([*numbered, f"{first} {other} PRIMARY KEY", f"{first} {other}"])
        is_partitioned = key in numbered and self.chance(0.25)
        parts = [key, *(self.new_column(is_partitioned) for _ in range(self.random.randint(2, 6)))]
        options = [self.columns.charset_clause()] if self.chance(0.4) else []
        if "AUTO_INCREMENT" in key and self.chance(0.3):
            options.append("AUTO_INCREMENT = 50")
        if is_partitioned:
            options.append(self.partition_clause(first))
        elif self.chance(0.6):
            parts += self.reference()
        has_invisible_key = "PRIMARY" not in key and self.side == "MySQL" and not is_partitioned and self.chance(0.4)
        if has_invisible_key:
            self.run("SET sql_generate_invisible_primary_key = ON")
        self.run(f"CREATE TABLE {name} ({', '.join(parts)}) {' '.join(options)}")
        if has_invisible_key:
            self.run("SET sql_generate_invisible_primary_key = OFF")
        self.fill(name)

    def fill(self, name: str) -> None:
        self.inspect()
        for table in self.tables:
            if table.name == name:
                for _ in range(3):
                    self.insert(table, self.random.randint(4, 9), "INSERT IGNORE")

    def copy_table(self, table: Table) -> None:
        name, names = self.new_name("t"), ", ".join(column.name for column in table.writable())
        if self.chance(0.5):
            self.run(f"CREATE TABLE {name} LIKE {table.name}")
            self.run(f"INSERT INTO {name} ({names}) SELECT {names} FROM {table.name} WHERE NOT {self.condition(table)}")
        else:
            self.run(f"CREATE TABLE {name} AS SELECT {names}, 1.5 * 3 AS {self.new_name('c')} FROM {table.name}")

    def take_views(self, table: str) -> list[str]:
        """Forgets the views of a table, for the caller to drop."""
        taken = [view for view, base in self.views.items() if base == table]
        self.views = {view: base for view, base in self.views.items() if base != table}
        return taken

    def drop_views(self, table: Table) -> None:
        for view in self.take_views(table.name):
            self.run(f"DROP VIEW {view}")

    def rename_table(self, table: Table) -> None:
        name, other = self.new_name("t"), self.pick(self.tables)
        self.drop_views(table)
        if other is not table and self.chance(0.4):
            self.drop_views(other)
            self.run(f"RENAME TABLE {table.name} TO {name}, {other.name} TO {table.name}, {name} TO {other.name}")
        else:
            self.run(self.pick([f"RENAME TABLE {table.name} TO {name}", f"ALTER TABLE {table.name} RENAME TO {name}"]))

    def truncate_table(self, table: Table) -> None:
        if self.run(f"TRUNCATE TABLE {table.name}"):
            self.fill(table.name)

    def drop_table(self, table: Table) -> None:
        if len(self.tables) > 2:
            self.drop_views(table)
            self.run(f"DROP TABLE {table.name}")

    # Views and triggers.

    def create_view(self, table: Table) -> None:
        name, column = self.new_name("v"), self.pick(table.columns).name
        self.pinned.add(column)
        self.set_mode(self.pick(MODES))
        if self.run(f"CREATE VIEW {name} AS SELECT {column}, 'é' AS word FROM {table.name} WHERE {column} IS NOT NULL"):
            self.views[name] = table.name

    def create_trigger(self, table: Table) -> None:
        name, column = self.new_name("g"), self.pick(table.writable())
        if column.is_key or column.parent or self.chance(0.6):
            time, body = (
                f"AFTER {self.pick(['INSERT', 'UPDATE', 'DELETE'])}",
                f"INSERT INTO {self.name}_audit (note) VALUES ('{name}')",
            )
        else:
            self.pinned.add(column.name)
            time, body = (
                f"BEFORE {self.pick(['INSERT', 'UPDATE'])}",
                f"SET NEW.{column.name} = {self.columns.literal(column)}",
            )
        self.set_mode(self.pick(MODES))
        if self.run(f"CREATE TRIGGER {name} {time} ON {table.name} FOR EACH ROW {body}"):
            self.triggers.append(name)

    def drop_trigger(self, _: Table) -> None:
        if self.triggers:
            self.run(f"DROP TRIGGER IF EXISTS {self.triggers.pop(0)}")

    # ALTER TABLE.

    def alter(self, table: Table, *clauses: str) -> None:
        self.run(f"ALTER TABLE {table.name} {', '.join(clauses)}")

    def place(self, table: Table) -> str:
        return self.pick(["", "", " FIRST", f" AFTER {self.pick(table.columns).name}"])

    def free_column(self, table: Table) -> Column | None:
        """A column whose name and type nothing else depends on."""
        free = [
            column for column in table.writable() if column.name not in self.pinned and "auto_inc" not in column.extra
        ]
        return self.pick(free) if free else None

    def add_column(self, table: Table) -> None:
        columns = [self.new_column(bool(table.partitioning)) for _ in range(self.pick([1, 1, 2]))]
        self.alter(table, *(f"ADD {column}{self.place(table)}" for column in columns))

    def add_generated(self, table: Table) -> None:
        column = self.free_column(table)
        if column and (definition := self.columns.derived(column)):
            self.pinned.add(column.name)
            self.alter(table, f"ADD {self.new_name('c')} {definition}")

    def add_numbered_key(self, table: Table) -> None:
        if not table.partitioning and not any("auto_increment" in column.extra for column in table.columns):
            kind = "UNIQUE" if "PRIMARY" in table.indexes else "PRIMARY KEY"
            self.alter(table, f"ADD {self.new_name('c')} INT NOT NULL AUTO_INCREMENT {kind}{self.place(table)}")

    def convert_column(self, table: Table) -> None:
        if column := self.free_column(table):
            if self.chance(0.5):
                self.set_mode(self.pick(LENIENT_MODES))
            verb, name = self.pick([("MODIFY", column.name), (f"CHANGE {column.name}", self.new_name("c"))])
            self.alter(table, f"{verb} {self.columns.definition(name, self.columns.conversion(column))}")

    def change_column(self, table: Table) -> None:
        if column := self.free_column(table):
            name = column.name
            clauses = [f"RENAME COLUMN {name} TO {self.new_name('c')}"]
            if not column.is_large:
                clauses += [f"ALTER {name} SET DEFAULT {self.columns.literal(column)}", f"ALTER {name} DROP DEFAULT"]
            if not self.is_mariadb:
                clauses.append(f"ALTER {name} SET {'VISIBLE' if 'INVISIBLE' in column.extra else 'INVISIBLE'}")
            self.alter(table, self.pick(clauses))

    def drop_column(self, table: Table) -> None:
        if len(table.writable()) > 2 and (column := self.free_column(table)):
            self.alter(table, f"DROP {column.name}")

    def add_index(self, table: Table) -> None:
        column, name = self.free_column(table), self.new_name("k")
        if not column or column.family in ("json", "geometry"):
            return
        part = column.name + ("(10)" if column.is_large else "")
        clauses = [f"ADD KEY {name} ({part})", f"ADD KEY {name} ({part} DESC)"]
        if not table.partitioning:
            clauses += [
                f"ADD UNIQUE {name} ({', '.join([part, *(key.name for key in table.key() if key is not column)][: self.pick([1, 2])])})"
            ] * 2
        if column.family == "integer" and not self.is_mariadb:
            clauses.append(f"ADD KEY {name} (({column.name} % 10))")
        # Without a prefix, MariaDB would make a hidden column for a unique key on a large type.
        self.pinned.add(column.name)
        self.alter(table, self.pick(clauses))

    def drop_index(self, table: Table) -> None:
        if names := [name for name in table.indexes if name.startswith(f"{self.name}_k")]:
            name = self.pick(names)
            self.alter(table, self.pick([f"DROP KEY {name}", f"RENAME KEY {name} TO {self.new_name('k')}"]))

    def change_key(self, table: Table) -> None:
        if table.key():
            if not any("auto_increment" in column.extra or column.name in self.pinned for column in table.key()):
                self.alter(table, "DROP PRIMARY KEY")
        elif "PRIMARY" not in table.indexes and not table.partitioning:
            columns = [
                column.name for column in table.writable() if column.family in ("integer", "datetime", "decimal")
            ]
            if columns:
                self.alter(table, f"ADD PRIMARY KEY ({', '.join(columns[:3])})")

    def change_constraints(self, table: Table) -> None:
        column = self.free_column(table)
        if table.foreign_keys and self.chance(0.5):
            self.alter(table, f"DROP FOREIGN KEY {self.pick(table.foreign_keys)}")
        elif column and column.family == "integer":
            self.pinned.add(column.name)
            self.alter(table, f"ADD CONSTRAINT {self.new_name('k')} CHECK ({column.name} <> 77)")
        elif not table.partitioning and (parts := self.reference()):
            self.alter(table, *(f"ADD {part}" for part in parts))

    def change_options(self, table: Table) -> None:
        charset = self.columns.charset_clause()
        if self.chance(0.15):
            self.run(f"ALTER DATABASE {self.name} {charset}")
            return
        others = [charset, f"AUTO_INCREMENT = {self.pick([1, 300])}", "COMMENT 'é'", "FORCE", "ENGINE = InnoDB"]
        self.alter(table, self.pick([*others, *[f"CONVERT TO {charset}"] * 4]))

    def can_be_partitioned(self, table: Table) -> bool:
        """Whether the old server allows it too. Twofold has none of these restrictions."""
        parents = {column.parent[0] for each in self.tables for column in each.columns if column.parent}
        has_geometry = any(column.family == "geometry" for column in table.columns)
        has_other_key = list(table.indexes) != ["PRIMARY"] * bool(table.key())
        return not (table.foreign_keys or table.name in parents or has_geometry or has_other_key)

    def change_partitions(self, _: Table) -> None:
        table = self.pick([table for table in self.tables if table.partitioning] or self.tables)
        if not table.partitioning:
            columns = [column for column in table.key() or table.writable() if column.family == "integer"]
            if columns and self.can_be_partitioned(table):
                self.alter(table, self.partition_clause(columns[0].name))
            return
        old, number = self.pick(table.partitions), next(self.numbers)
        clauses = ["REMOVE PARTITIONING", *[f"TRUNCATE PARTITION {old}"] * 2 * (table.partitioning != "KEY")]
        if table.partitioning in ("HASH", "KEY"):
            clauses += ["ADD PARTITION PARTITIONS 2", "COALESCE PARTITION 1"]
        else:
            is_list = table.partitioning == "LIST"
            added = f"PARTITION p{number} VALUES {'IN' if is_list else 'LESS THAN'} ({200 + number})"
            clauses += [f"DROP PARTITION {old}", f"DROP PARTITION {old}", f"ADD PARTITION ({added})"]
            if not is_list:
                rest = f"PARTITION q{number} VALUES LESS THAN (MAXVALUE)"
                clauses.append(f"REORGANIZE PARTITION {table.partitions[-1]} INTO ({added}, {rest})")
        if table.partitioning != "KEY" and self.chance(0.15):
            plain = self.new_name("t")
            self.run(f"CREATE TABLE {plain} LIKE {table.name}")
            self.run(f"ALTER TABLE {plain} REMOVE PARTITIONING")
            clauses = [f"EXCHANGE PARTITION {old} WITH TABLE {plain}"]
        self.alter(table, self.pick(clauses))

    def change(self) -> None:
        weights = {
            self.add_column: 6,
            self.convert_column: 8,
            self.change_options: 4,
            self.change_partitions: 4,
            self.add_numbered_key: 3,
            self.change_column: 3,
            self.change_constraints: 3,
            self.create_table: 3,
            self.add_generated: 2,
            self.add_index: 2,
            self.change_key: 2,
            self.copy_table: 2,
            self.drop_column: 2,
            self.rename_table: 2,
            self.drop_index: 2,
            self.create_trigger: 1,
            self.create_view: 1,
            self.drop_table: 1,
            self.drop_trigger: 1,
            self.truncate_table: 1,
        }
        count = len(self.history)
        # Some changes do not apply to some tables.
        while len(self.history) == count:
            (change,) = self.random.choices(list(weights), list(weights.values()))
            change(self.pick(self.tables))
        self.inspect()
