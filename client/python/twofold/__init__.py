"""The native client of the Twofold database. This module blocks; `twofold.aio` is for asyncio."""

from ._blocking import Cluster, Transaction, connect
from ._errors import Error, FailedError, RetryableError, UnknownOutcomeError
from ._requests import Options, Range, Status
from ._table import Condition, Key, Operation, Row, Table, Value

__all__ = [
    "Cluster",
    "Condition",
    "Error",
    "FailedError",
    "Key",
    "Operation",
    "Options",
    "Range",
    "RetryableError",
    "Row",
    "Status",
    "Table",
    "Transaction",
    "UnknownOutcomeError",
    "Value",
    "connect",
]
