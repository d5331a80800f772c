"""Runs the commands of scenarios.py with the Python binding. With the argument `asyncio`, it uses that client."""

import asyncio
import inspect
import os
import random
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import twofold
import twofold.aio

IS_ASYNC = sys.argv[1:] == ["asyncio"]
EPOCH = datetime.fromtimestamp(0, UTC)
MICROSECOND = timedelta(microseconds=1)
PARSERS = {
    "n": lambda _: None,
    "i": int,
    "f": float,
    "s": str,
    "b": bytes.fromhex,
    "d": Decimal,
    "D": lambda days: EPOCH.date() + timedelta(int(days)),
    "T": lambda at: EPOCH.replace(tzinfo=None) + int(at) * MICROSECOND,
    "Z": lambda at: EPOCH + int(at) * MICROSECOND,
    "t": lambda span: int(span) * MICROSECOND,
    "?": lambda _: object(),
}


def show(result):
    match result:
        case twofold.Error():
            kind = type(result).__name__.removesuffix("Error")
            return f"!{kind} {result.code} {(result.token or b'').hex()} {result}"
        case dict():
            return "|".join(map(show_value, result.values()))
    return "-" if result is None else str(result)


def show_value(value):
    match value:
        case None:
            return "n:"
        case bytes():
            return f"b:{value.hex()}"
        case Decimal():
            return f"d:{value:f}"
        case datetime():
            return f"{'Z' if value.tzinfo else 'T'}:{(value.replace(tzinfo=UTC) - EPOCH) // MICROSECOND}"
        case date():
            return f"D:{(value - EPOCH.date()).days}"
        case timedelta():
            return f"t:{value // MICROSECOND}"
    return f"{type(value).__name__[0]}:{value}"


async def done(result):
    return await result if inspect.isawaitable(result) else result


def finish(coroutine):
    """Runs a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError("the blocking client has suspended")


async def together(coroutines):
    if IS_ASYNC:
        return await asyncio.gather(*coroutines)
    with ThreadPoolExecutor(64) as pool:
        return list(pool.map(finish, coroutines))


class Driver:
    def word(self):
        return next(self.words)

    def many(self, item):
        return [item() for _ in range(int(self.word()))]

    def value(self):
        word = self.word()
        return PARSERS[word[0]](word[2:])

    def terms(self):
        terms = self.many(lambda: (self.word(), self.word(), self.value()))
        assigned = [{column: value for column, role, value in terms if role == kind} for kind in ("set", "add")]
        return *assigned, [term for term in terms if term[1] not in ("set", "add")]

    def operation(self):
        kind, key, (values, add, where) = self.word(), tuple(self.many(self.value)), self.terms()
        match kind:
            case "insert" | "put":
                return getattr(self.table, kind)(values)
            case "update" | "update_returning":
                return self.table.update(key, values, add=add, where=where, returning=kind != "update")
            case "delete":
                return self.table.delete(key, where=where)
        return self.table.get(key, lock=kind.partition("_for_")[2] or None)

    async def transfers(self, first):
        ledger, number, attempts = self.cluster.table("app.ledger"), first, 0

        async def transfer(transaction):
            nonlocal attempts
            attempts += 1
            source, target = random.sample(range(40), 2)
            for account, amount in (source, -1), (target, 1):
                row = await done(transaction.run(self.table.get(account, lock="update")))
                await done(transaction.run(self.table.update(account, {"balance": row["balance"] + amount})))
            await done(transaction.run(ledger.insert({"id": number, "source": source, "target": target})))

        while not await done(self.cluster.run(ledger.get(-1))):
            await done(self.cluster.transact(transfer if IS_ASYNC else lambda open: finish(transfer(open))))
            number += 1
        return f"{number - first} {attempts}"

    async def get(self, key):
        return (await done(self.cluster.get_many(self.table, [key])))[0]

    async def run(self):
        match self.word():
            case "connect":
                connect = twofold.aio.connect if IS_ASYNC else twofold.connect
                address, tls, timeout = self.word(), self.word(), int(self.word()) / 1000
                skips = self.word() == "1"
                connecting = connect(address, tls=tls, timeout=timeout, durability="disk", skip_triggers=skips)
                self.cluster = await done(connecting)
            case "table":
                self.table = self.cluster.table(self.word(), self.many(self.word))
            case "batch" | "batch_settled" | "atomic" as method:
                return await done(getattr(self.cluster, method)(self.many(self.operation)))
            case "begin":
                self.transaction = self.cluster.begin(serializable=self.word() == "1")
            case "execute":
                return await done(self.transaction.batch(self.many(self.operation)))
            case "commit" | "rollback" as method:
                await done(getattr(self.transaction, method)())
            case "transact":
                operations = self.many(self.operation)

                async def each(transaction):
                    for operation in operations:
                        await done(transaction.run(operation))

                await done(self.cluster.transact(each if IS_ASYNC else lambda open: finish(each(open))))
            case "scan":
                options = {"index": self.word(), "prefix": tuple(self.many(self.value))}
                options |= {"start": self.value(), "end": self.value(), "descending": self.word() == "1"}
                rows = self.cluster.scan(self.table, **options, limit=int(self.word()) or None, where=self.terms()[2])
                return [row async for row in rows] if IS_ASYNC else list(rows)
            case "concurrent":
                return await together([self.get(key) for key in range(int(self.word()))])
            case "transfers":
                return await together([self.transfers(int(first)) for first in self.many(self.word)])
            case "status":
                return [await done(self.cluster.status(bytes.fromhex(self.word())))]
            case "close":
                await done(self.cluster.close())
        return []


def main():
    driver, loop, is_child = Driver(), asyncio.new_event_loop(), False
    for line in sys.stdin:
        driver.words, results = iter(line[:-1].split("\t")), []
        if line == "fork\n":
            if is_child := os.fork() == 0:
                # Closing the parent's loop would change the epoll instance that both share.
                driver.inherited_loop, loop = loop, asyncio.new_event_loop()
            else:
                results = [os.wait()[1]]
        elif line == "exit\n" and is_child:
            del driver.cluster, driver.table
            os._exit(0)
        else:
            try:
                results = loop.run_until_complete(driver.run())
            except twofold.Error as error:
                results = [error]
        print(*map(show, results), sep="\t", flush=True)


main()
