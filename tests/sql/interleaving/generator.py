"""Random schedules: a few short transactions on a few rows, so that they often meet."""

import random

from .schedule import LEVELS, READ_COMMITTED, REPEATABLE_READ, Claim, Schedule, Step

ROW = "id INT PRIMARY KEY, k INT, u INT, v INT"
# Without statistics that change in the background, MySQL always chooses the same plan.
OPTIONS = "STATS_AUTO_RECALC=0"
IDS = range(10, 90, 10)
EVERYTHING = (0, 10**9)
FAMILIES = {"rows": 8, "unique": 3, "queue": 2, "foreign": 3, "ddl": 2, "tables": 2}


def table(name, *parts):
    return f"CREATE TABLE {name} ({', '.join([ROW, *parts])}) {OPTIONS}"


def values(rows):
    return ", ".join(f"({','.join('NULL' if value is None else str(value) for value in row)})" for row in rows)


def insert(name, rows, verb="INSERT"):
    return f"{verb} INTO {name} (id,k,u,v) VALUES {values(rows)}"


def condition(column, low, high):
    return f"{column} = {low}" if low == high else f"{column} BETWEEN {low} AND {high}"


class Generator:
    """Table `t` has two rows for each `k`, and `u` is `id + 100`. Table `n` receives copies, and `c.k` refers to `t.id`."""

    def __init__(self, rng, family):
        self.rng, self.family = rng, family
        self.has_index = family != "queue" or rng.random() < 0.6
        self.is_unique = family == "unique"
        # Most statements are about these rows.
        first = rng.randrange(len(IDS) - 2)
        self.hot = IDS[first : first + 3]
        self.stamp = 0

    def pick(self, weights):
        return self.rng.choices(list(weights), list(weights.values()))[0]

    def setup(self):
        keys = ["KEY k (k)"] * self.has_index + ["UNIQUE KEY u (u)"] * self.is_unique
        statements = [table("t", *keys), insert("t", [(id, self.group(id), id + 100, 0) for id in IDS])]
        if self.family == "foreign":
            action = self.rng.choice(["RESTRICT", "CASCADE", "SET NULL"])
            statements.append(table("c", "KEY k (k)", f"FOREIGN KEY (k) REFERENCES t (id) ON DELETE {action}"))
            statements.append(insert("c", [(id, id, id + 100, 0) for id in IDS[::2]]))
        elif self.family in ("rows", "ddl", "tables"):
            statements.append(table("n"))
        return tuple(statements)

    @staticmethod
    def group(id):
        return (id + 10) // 20

    def old_id(self):
        return self.rng.choice(self.hot if self.rng.random() < 0.85 else IDS)

    def new_id(self):
        return self.old_id() + self.rng.choice([1, 1, 2])

    def any_id(self):
        return self.old_id() if self.rng.random() < 0.8 else self.new_id()

    def value(self):
        """Returns a value that no other statement writes, so that no write leaves a row unchanged."""
        self.stamp += 1
        return self.stamp * 100

    def search(self, mode, name="t"):
        """Returns a claim on some rows, and the clauses that select them."""
        shapes = {"id": 8, "k": 5, "ids": 2, "ks": 1, "u": 5 if self.is_unique else 0.5, "all": 0.5}
        if self.family in ("ddl", "tables"):
            shapes = {"id": 6, "k": 1, "all": 1}
        id, order = self.old_id(), ("id",)
        match self.pick(shapes if name == "t" else {"id": 1, "all": 1}):
            case "id":
                id = self.any_id()
                return Claim(name, "id", id, id, mode), f" WHERE id = {id}"
            case "u":
                u = self.any_id() + 100
                return Claim(name, "u", u, u, mode), f" WHERE u = {u}"
            case "k":
                bounds = "k", self.group(id), self.group(id)
            case "ks":
                bounds, order = ("k", self.group(id), self.group(id) + 1), ("k", "id")
            case "ids":
                bounds = "id", id, id + self.rng.choice([5, 10, 20])
            case _:
                bounds = "id", *EVERYTHING
        clauses = "" if bounds[1:] == EVERYTHING else f" WHERE {condition(*bounds)}"
        if self.rng.random() < (0.9 if self.family == "queue" else 0.2):
            limit = self.rng.choice([1, 1, 2])
            return Claim(name, *bounds, mode, order, limit), f"{clauses} ORDER BY {', '.join(order)} LIMIT {limit}"
        return Claim(name, *bounds, mode), clauses

    def key_claims(self, name, row):
        claims = [Claim(name, "id", row[0], row[0], "key")]
        if name == "t" and self.is_unique:
            claims.append(Claim(name, "u", row[2], row[2], "key"))
        return claims

    def new_row(self, id):
        u = self.any_id() + 100 if self.is_unique and self.rng.random() < 0.5 else id + 100
        return id, self.group(self.old_id() if self.rng.random() < 0.3 else id // 10 * 10), u, self.value()

    def select(self, mode, suffix):
        claim, clauses = self.search(
            mode, "n" if self.family in ("ddl", "tables") and self.rng.random() < 0.15 else "t"
        )
        is_sum = not claim.limit and "SKIP" not in suffix and self.rng.random() < 0.2
        return f"SELECT {'COUNT(*), SUM(v)' if is_sum else 'id,k,u,v'} FROM {claim.table}{clauses}{suffix}", [claim]

    def read(self):
        return "read", *self.select("S", "")

    def lock(self):
        mode = self.pick({"X": 3, "S": 1})
        option = self.pick({"": 8, " NOWAIT": 1, " SKIP LOCKED": 12 if self.family == "queue" else 1})
        return "lock", *self.select(mode, f" FOR {'UPDATE' if mode == 'X' else 'SHARE'}{option}")

    def update(self):
        claim, clauses = self.search("X")
        changes, claims = f"v = v + {self.value()}", [claim]
        is_one_row = claim.column == "id" and claim.low == claim.high
        match self.pick({"v": 6, "k": 3, "u": 4 * (is_one_row and self.is_unique), "id": is_one_row}):
            case "k":
                changes += f", k = {self.group(self.old_id())}"
            case "u":
                u = self.new_id() + 100 if self.rng.random() < 0.7 else self.old_id() + 100
                changes += f", u = {u}"
                claims.append(Claim("t", "u", u, u, "key"))
            case "id" if self.family != "foreign":
                id = self.new_id()
                changes += f", id = {id}"
                claims.append(Claim("t", "id", id, id, "key"))
        return "write", f"UPDATE t SET {changes}{clauses}", claims

    def delete(self):
        claim, clauses = self.search("X")
        return "write", f"DELETE FROM t{clauses}", [claim]

    def insert(self):
        ids = {self.new_id() if self.rng.random() < 0.9 else self.old_id() for _ in range(self.pick({1: 5, 2: 1}))}
        rows = [self.new_row(id) for id in sorted(ids)]
        claims = [claim for row in rows for claim in self.key_claims("t", row)]
        return "write", insert("t", rows, self.pick({"INSERT": 5, "INSERT IGNORE": 1})), claims

    def upsert(self):
        row = self.new_row(self.rng.choice([self.old_id, self.new_id])())
        if self.rng.random() < 0.3:
            return "write", insert("t", [row], "REPLACE"), self.key_claims("t", row)
        sql = f"{insert('t', [row])} ON DUPLICATE KEY UPDATE v = v + {self.value()}"
        return "write", sql, self.key_claims("t", row)

    def copy(self):
        claim, clauses = self.search("S")
        verb, suffix = self.pick({"INSERT": 1, "INSERT IGNORE": 1, "REPLACE": 1}), self.pick({"": 2, " FOR SHARE": 1})
        return "copy", f"{verb} INTO n (id,k,u,v) SELECT id,k,u,v FROM t{clauses}{suffix}", [claim]

    def insert_child(self):
        row = self.new_id(), self.any_id(), 0, self.value()
        return "write", insert("c", [row]), [*self.key_claims("c", row), Claim("t", "id", row[1], row[1], "key")]

    def move_child(self):
        id, parent = self.rng.choice(IDS[::2]), self.any_id()
        claims = [Claim("c", "id", id, id, "X"), Claim("t", "id", parent, parent, "key")]
        return "write", f"UPDATE c SET k = {parent}, v = {self.value()} WHERE id = {id}", claims

    def delete_child(self):
        parent = self.old_id()
        return "write", f"DELETE FROM c WHERE k = {parent}", [Claim("c", "k", parent, parent, "X")]

    def delete_parent(self):
        id = self.any_id()
        return (
            "write",
            f"DELETE FROM t WHERE id = {id}",
            [Claim("t", "id", id, id, "X"), Claim("c", "k", id, id, "key")],
        )

    def statement(self, name):
        weights = {self.read: 4, self.lock: 4, self.update: 5, self.insert: 3}
        if self.family == "foreign":
            weights = {self.read: 2, self.lock: 1, self.update: 2, self.insert: 2, self.insert_child: 4}
            weights |= {self.move_child: 2, self.delete_child: 2, self.delete_parent: 4}
        elif self.family == "queue":
            weights |= {self.read: 1, self.lock: 10, self.insert: 2, self.delete: 2}
        else:
            weights |= {self.delete: 2, self.upsert: 4 if self.is_unique else 2, self.copy: not self.is_unique}
        kind, sql, claims = self.pick(weights)()
        tables = dict.fromkeys([claim.table for claim in claims if claim.mode != "key" or claim is claims[0]])
        return Step(name, sql, kind, (*tables, *["n"] * (kind == "copy")), tuple(claims))

    def transaction(self, name):
        body = [self.statement(name) for _ in range(self.rng.randint(1, 4))]
        if self.rng.random() < 0.2:
            start = self.rng.randrange(len(body))
            body.insert(self.rng.randint(start + 1, len(body)), Step(name, "ROLLBACK TO s", "rollback to"))
            body.insert(start, Step(name, "SAVEPOINT s", "savepoint"))
        begin = self.pick({"BEGIN": 9, "START TRANSACTION WITH CONSISTENT SNAPSHOT": 1})
        return [Step(name, begin, "begin"), *body, Step(name, self.pick({"COMMIT": 4, "ROLLBACK": 1}), "end")]

    def schema_change(self, name):
        """The kind is "destroy" if a snapshot could no longer read the table afterwards."""
        event = self.rng.choice(["INSERT", "UPDATE"])
        copy = "REPLACE INTO n (id,k,u,v) VALUES (NEW.id,NEW.k,NEW.u,NEW.v)"
        kind, sql, *tables = self.rng.choice(
            [
                ("alter", "ALTER TABLE t ADD COLUMN w INT DEFAULT 7", "t"),
                ("alter", "CREATE INDEX v ON t (v)", "t"),
                ("alter", "CREATE UNIQUE INDEX u ON t (u)", "t"),
                ("alter", "DROP INDEX k ON t", "t"),
                ("alter", f"CREATE TRIGGER g AFTER {event} ON t FOR EACH ROW {copy}", "t"),
                ("alter", f"CREATE TRIGGER g AFTER {event} ON t FOR EACH ROW {copy}", "t"),
                ("destroy", "ALTER TABLE t MODIFY v BIGINT", "t"),
                ("destroy", "TRUNCATE t", "t"),
                ("destroy", "RENAME TABLE t TO old, n TO t, old TO n", "t", "n"),
                ("destroy", "ALTER TABLE t RENAME TO old", "t"),
                ("destroy", "DROP TABLE t", "t"),
            ]
        )
        return [Step(name, sql, kind, tuple(tables))]

    def locked_tables(self, name):
        mode = self.pick({"WRITE": 2, "READ": 1})
        body = [self.statement(name) for _ in range(self.rng.randint(1, 3))]
        body = [step for step in body if step.tables == ("t",) and (mode == "WRITE" or step.kind == "read")]
        return [
            Step(name, f"LOCK TABLES t {mode}", "lock tables", ("t",)),
            *body,
            Step(name, "UNLOCK TABLES", "unlock"),
        ]

    def script(self, name, is_special):
        if is_special:
            part = self.schema_change if self.family == "ddl" else self.locked_tables
            return part(name) + [self.statement(name) for _ in range(self.rng.randint(0, 1))]
        steps = []
        for _ in range(self.pick({1: 2, 2: 1})):
            steps += self.transaction(name) if self.rng.random() < 0.75 else [self.statement(name)]
        return steps

    def schedule(self, level):
        setup = self.setup()
        names = self.rng.sample("ABC", 3) if self.rng.random() < 0.4 else self.rng.sample("AB", 2)
        is_mixed = not level and self.rng.random() < 0.15
        level = level or self.pick(dict.fromkeys(LEVELS, 1) | {READ_COMMITTED: 3, REPEATABLE_READ: 3})
        levels = {name: self.rng.choice(LEVELS) if is_mixed else level for name in sorted(names)}
        scripts = [self.script(name, self.family in ("ddl", "tables") and name == names[0]) for name in names]
        steps = []
        while scripts:
            # Weighting by length spreads each script over the whole schedule.
            (script,) = self.rng.choices(scripts, [len(script) for script in scripts])
            steps.append(script.pop(0))
            scripts = [script for script in scripts if script]
        return Schedule(setup, levels, tuple(steps))


def generate(seed, number, families=FAMILIES, level=None):
    """Returns the family and the schedule with this number."""
    rng = random.Random(f"{seed} {number}")
    (family,) = rng.choices(list(families), [FAMILIES[family] for family in families])
    return family, Generator(rng, family).schedule(level)
