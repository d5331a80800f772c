"""Checks concurrent SQL and Redis clients of both API nodes of the local cluster.

Each writer increments a counter of its own, alone or in a bank transfer. A read must return at least what was
acknowledged or read before it began, and at most the number of increments that may have been applied. That reveals
stale reads, and lost and duplicated writes. The balances must add up to zero in every statement and snapshot."""

import itertools
import random
import threading
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass

import pymysql
from local_cluster import OFFSET, RETRYABLE, until
from redis_connection import Connection

ACCOUNTS = 8
APIS = ("api1", "api2")
# A lost connection, and an unknown outcome.
UNKNOWN = {2003, 2006, 2013, 1053, 1180}
IDS = itertools.count()


class Refused(Exception):
    """Nothing was applied."""


class Unknown(Exception):
    """The request may have been applied."""


class Client:
    """Connects to an API node on demand."""

    def __init__(self, api):
        self.number, self.cursor, self.connection = APIS.index(api), None, None

    def sql(self, statement):
        try:
            if not self.cursor:
                port = 3306 + OFFSET + self.number
                options = {"user": "root", "database": "twofold", "autocommit": True, "read_timeout": 60}
                self.cursor = pymysql.connect(host="127.0.0.1", port=port, **options).cursor()
            self.cursor.execute(statement)
            return list(self.cursor.fetchall())
        except pymysql.MySQLError as error:
            if error.args[0] not in RETRYABLE | UNKNOWN:
                raise
            raise (Refused if error.args[0] in RETRYABLE else Unknown)(error) from error

    def redis(self, line):
        try:
            self.connection = self.connection or Connection(self.number)
            reply = self.connection(line)
        except (OSError, EOFError) as error:
            raise Unknown(error) from error
        if str(reply).startswith("-"):
            raise (Refused if reply.startswith("-TRYAGAIN") else Unknown)(reply)
        return reply

    def close(self):
        if self.cursor and self.cursor.connection.open:
            self.cursor.connection.close()
        if self.connection:
            self.connection.close()
        self.cursor = self.connection = None


@dataclass
class Register:
    """A counter, and the bounds of its value."""

    id: int
    is_redis: bool
    least: int = 0
    most: int = 0


def increment_row(client, id):
    client.sql(f"UPDATE counters SET n = n + 1 WHERE id = {id}")


def increment_key(client, id):
    client.redis(f"INCR counter:{id}")


def transfer(client, id):
    amount = random.choice([-1, 1]) * random.randint(1, 99)
    client.sql("BEGIN")
    for account, change in zip(sorted(random.sample(range(ACCOUNTS), 2)), (amount, -amount)):
        # It writes back what it has read, so a lost lock would change the total.
        [(balance,)] = client.sql(f"SELECT balance FROM accounts WHERE id = {account} FOR UPDATE")
        client.sql(f"UPDATE accounts SET balance = {balance + change} WHERE id = {account}")
    increment_row(client, id)
    client.sql("COMMIT")


def audit(client):
    way = random.choice(["", "WHERE id >= 0", "FORCE INDEX (balance) WHERE balance > -1000000000", "snapshot"])
    if way == "snapshot":
        client.sql("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
        rows = [row for id in range(ACCOUNTS) for row in client.sql(f"SELECT balance FROM accounts WHERE id = {id}")]
        client.sql("COMMIT")
    else:
        rows = client.sql(f"SELECT balance FROM accounts {way}")
    assert (len(rows), sum(balance for (balance,) in rows)) == (ACCOUNTS, 0), (way, rows)


def create_tables():
    sql = Client("api1").sql
    sql("CREATE TABLE counters (id INT PRIMARY KEY, n INT)")
    sql("CREATE TABLE accounts (id INT PRIMARY KEY, balance INT, KEY (balance))")
    sql("INSERT INTO accounts VALUES " + ",".join(f"({id}, 0)" for id in range(ACCOUNTS)))


class History:
    def __init__(self, failing, pause):
        self.failing, self.pause = failing, pause
        self.registers, self.current, self.problems = [], {}, []
        self.successes, self.lock, self.is_over = Counter(), threading.Lock(), threading.Event()
        self.threads = [
            threading.Thread(target=self.repeat, args=(api, work), name=f"{api} {work.__name__}", daemon=True)
            for api in APIS
            for work in (increment_row, increment_key, transfer, self.read_any, audit)
        ]

    def raise_least(self, register, value):
        with self.lock:
            register.least = max(register.least, value)

    def write(self, client, work):
        name = threading.current_thread().name
        register = self.current.get(name)
        # An unknown outcome leaves a gap between the bounds, which would hide a later duplicate.
        if not register or register.least < register.most:
            register = Register(next(IDS), work is increment_key)
            client.sql(f"INSERT INTO counters VALUES ({register.id}, 0)")
            self.registers.append(register)
            self.current[name] = register
        register.most += 1
        try:
            work(client, register.id)
        except Refused:
            register.most -= 1
            raise
        self.raise_least(register, register.most)

    def read(self, client, register):
        least = register.least
        if register.is_redis:
            value = int(client.redis(f"GET counter:{register.id}") or 0)
        else:
            condition = random.choice(["= {0}", "BETWEEN {0} AND {0} + 3 ORDER BY id LIMIT 1"]).format(register.id)
            [(value,)] = client.sql(f"SELECT n FROM counters WHERE id {condition}")
        assert value >= least, f"a stale read or a lost write: {value} after {least} in {register}"
        assert value <= register.most, f"a duplicated or refused write: {value} in {register}"
        self.raise_least(register, value)

    def read_any(self, client):
        for register in list(self.current.values()):
            self.read(client, register)

    def repeat(self, api, work):
        client, name = Client(api), threading.current_thread().name
        while not self.is_over.wait(2 * self.pause * random.random()):
            try:
                if work in (self.read_any, audit):
                    work(client)
                else:
                    self.write(client, work)
                self.successes[name] += 1
            except (Refused, Unknown) as error:
                if isinstance(error, Unknown) and api not in self.failing:
                    self.problems.append(f"{name}: {error!r}")
                client.close()
                self.is_over.wait(0.1)
            except (AssertionError, ValueError, pymysql.MySQLError) as error:
                self.problems.append(f"{name}: {error!r}")
                break
        client.close()

    def await_progress(self, *apis):
        """Waits until each client of these API nodes, or of both, has succeeded a few more times."""
        names = [thread.name for thread in self.threads if thread.name.startswith(apis or APIS)]
        before = self.successes.copy()
        until(lambda: self.problems or all(self.successes[name] >= before[name] + 3 for name in names))
        assert not self.problems, self.problems

    def check(self):
        assert not self.problems, self.problems
        for client in map(Client, APIS):
            audit(client)
            for register in self.registers:
                self.read(client, register)
            client.close()


@contextmanager
def checked_history(failing=(), pause=0.02):
    """Only clients of `failing` API nodes may lose a connection or an outcome. `pause` is their mean rest, in s."""
    history = History(failing, pause)
    for thread in history.threads:
        thread.start()
    try:
        history.await_progress()
        yield history
        history.await_progress()
    finally:
        history.is_over.set()
    for thread in history.threads:
        thread.join()
    history.check()
