"""The client for asyncio. A cancelled call may still be applied."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from typing import Self, TypeVar, Unpack

from . import _requests
from ._errors import Error, RetryableError
from ._loop import start
from ._native import Object
from ._requests import ATOMIC, COMMIT, INDEPENDENT, STATEMENT, STATUSES, Options, Range, Status
from ._table import Key, Lock, Operation, Row, Table, key_tuple, read_kind

__all__ = ["Cluster", "Transaction", "connect"]

_T = TypeVar("_T")


class _Executor:
    _mode: int

    def __init__(self, native: Object) -> None:
        self._native = native

    async def __aenter__(self) -> Self:
        return self

    async def run(self, operation: Operation) -> Row | None:
        """Runs one operation, and returns its row if it has one."""
        return (await self.batch((operation,)))[0]

    async def batch(self, operations: Iterable[Operation]) -> list[Row | None]:
        """Runs operations in one request. On a cluster each is its own transaction, and the first error is raised."""
        return await start(self._native.execute(self._mode, tuple(operations), False))

    async def get_many(self, table: Table, keys: Iterable[Key], *, lock: Lock = None) -> list[Row | None]:
        """The fastest form of a batch of reads."""
        return await start(self._native.get_many(self._mode, table._native, read_kind(lock), key_tuple(keys)))


class Transaction(_Executor):
    """As a context manager it commits at the end of the block, or rolls back after an exception."""

    _mode = STATEMENT
    _has_ended = False

    async def commit(self) -> None:
        """Commits."""
        self._has_ended = True
        await start(self._native.execute(COMMIT, (), False))

    async def rollback(self) -> None:
        """Rolls back, unless the transaction has ended."""
        self._has_ended = True
        await start(self._native.rollback())

    async def __aexit__(self, exception: object, *_: object) -> None:
        try:
            if exception is None and not self._has_ended:
                await self.commit()
        finally:
            self._native.release()


class Cluster(_Executor):
    """A connection, which tasks can share."""

    _mode = INDEPENDENT

    def table(self, name: str, columns: Sequence[str] = ()) -> Table:
        """Opens `database.table`. Reads return these columns, or those of SELECT *."""
        return Table(self._native, name, columns)

    async def batch_settled(self, operations: Iterable[Operation]) -> list[Row | Error | None]:
        """Like `batch`, but an operation that fails has its error in the list."""
        return await start(self._native.execute(INDEPENDENT, tuple(operations), True))

    async def atomic(self, operations: Iterable[Operation]) -> list[Row | None]:
        """Runs all operations or none, in one round trip."""
        return await start(self._native.execute(ATOMIC, tuple(operations), False))

    async def scan(self, table: Table, **options: Unpack[Range]) -> AsyncIterator[Row]:
        """Yields committed rows, and fetches them as they are needed."""
        scan = _requests.scan(table, **options)
        while rows := await start(scan.read()):
            for row in rows:
                yield row

    def begin(self, *, serializable: bool = False) -> Transaction:
        """Begins a transaction, which is READ COMMITTED by default."""
        return Transaction(self._native.begin(serializable))

    async def transact(self, body: Callable[[Transaction], Awaitable[_T]], *, serializable: bool = False) -> _T:
        """Calls `body` and commits. After a `RetryableError`, it repeats both until the connection's timeout."""
        native = self._native.begin(serializable)
        while True:
            transaction = Transaction(native)
            try:
                result = await body(transaction)
                if not transaction._has_ended:
                    await transaction.commit()
                return result
            except RetryableError:
                if (retry := await start(native.retry())) is None:
                    raise
                native = retry
            finally:
                transaction._native.release()

    async def status(self, token: bytes) -> Status:
        """The outcome of the commit that an `UnknownOutcomeError` names."""
        return STATUSES[await start(self._native.status(token))]

    async def close(self) -> None:
        """Waits for the requests in flight, rolls back open transactions, and disconnects."""
        await start(self._native.close())

    async def __aexit__(self, *_: object) -> None:
        await self.close()


async def connect(addresses: str, **options: Unpack[Options]) -> Cluster:
    """Connects to management nodes: `host` or `host:port`, separated by commas."""
    return Cluster(await start(_requests.connect(addresses, **options)))
