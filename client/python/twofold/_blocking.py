"""The blocking client."""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Self, TypeVar, Unpack

from . import _requests
from ._errors import Error, RetryableError
from ._native import Object
from ._requests import ATOMIC, COMMIT, INDEPENDENT, STATEMENT, STATUSES, Options, Range, Status
from ._table import Key, Lock, Operation, Row, Table, key_tuple, read_kind

_T = TypeVar("_T")


class _Executor:
    _mode: int

    def __init__(self, native: Object) -> None:
        self._native = native

    def __enter__(self) -> Self:
        return self

    def run(self, operation: Operation) -> Row | None:
        """Runs one operation, and returns its row if it has one."""
        return self.batch((operation,))[0]

    def batch(self, operations: Iterable[Operation]) -> list[Row | None]:
        """Runs operations in one request. On a cluster each is its own transaction, and the first error is raised."""
        return self._native.execute(self._mode, tuple(operations), False).wait()

    def get_many(self, table: Table, keys: Iterable[Key], *, lock: Lock = None) -> list[Row | None]:
        """The fastest form of a batch of reads."""
        return self._native.get_many(self._mode, table._native, read_kind(lock), key_tuple(keys)).wait()


class Transaction(_Executor):
    """As a context manager it commits at the end of the block, or rolls back after an exception."""

    _mode = STATEMENT
    _has_ended = False

    def commit(self) -> None:
        """Commits."""
        self._has_ended = True
        self._native.execute(COMMIT, (), False).wait()

    def rollback(self) -> None:
        """Rolls back, unless the transaction has ended."""
        self._has_ended = True
        self._native.rollback().wait()

    def __exit__(self, exception: object, *_: object) -> None:
        try:
            if exception is None and not self._has_ended:
                self.commit()
        finally:
            self._native.release()


class Cluster(_Executor):
    """A connection, which threads can share."""

    _mode = INDEPENDENT

    def table(self, name: str, columns: Sequence[str] = ()) -> Table:
        """Opens `database.table`. Reads return these columns, or those of SELECT *."""
        return Table(self._native, name, columns)

    def batch_settled(self, operations: Iterable[Operation]) -> list[Row | Error | None]:
        """Like `batch`, but an operation that fails has its error in the list."""
        return self._native.execute(INDEPENDENT, tuple(operations), True).wait()

    def atomic(self, operations: Iterable[Operation]) -> list[Row | None]:
        """Runs all operations or none, in one round trip."""
        return self._native.execute(ATOMIC, tuple(operations), False).wait()

    def scan(self, table: Table, **options: Unpack[Range]) -> Iterator[Row]:
        """Yields committed rows, and fetches them as they are needed."""
        scan = _requests.scan(table, **options)
        while rows := scan.read().wait():
            yield from rows

    def begin(self, *, serializable: bool = False) -> Transaction:
        """Begins a transaction, which is READ COMMITTED by default."""
        return Transaction(self._native.begin(serializable))

    def transact(self, body: Callable[[Transaction], _T], *, serializable: bool = False) -> _T:
        """Calls `body` and commits. After a `RetryableError`, it repeats both until the connection's timeout."""
        native = self._native.begin(serializable)
        while True:
            transaction = Transaction(native)
            try:
                result = body(transaction)
                if isinstance(result, Awaitable):
                    raise TypeError("an asynchronous body needs the client in twofold.aio")
                if not transaction._has_ended:
                    transaction.commit()
                return result
            except RetryableError:
                if (retry := native.retry().wait()) is None:
                    raise
                native = retry
            finally:
                transaction._native.release()

    def status(self, token: bytes) -> Status:
        """The outcome of the commit that an `UnknownOutcomeError` names."""
        return STATUSES[self._native.status(token).wait()]

    def close(self) -> None:
        """Waits for the requests in flight, rolls back open transactions, and disconnects."""
        self._native.close().wait()

    def __exit__(self, *_: object) -> None:
        self.close()


def connect(addresses: str, **options: Unpack[Options]) -> Cluster:
    """Connects to management nodes: `host` or `host:port`, separated by commas."""
    return Cluster(_requests.connect(addresses, **options).wait())
