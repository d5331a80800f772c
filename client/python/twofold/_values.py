"""Conversions that the extension module calls."""

import operator
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import SupportsIndex

from ._errors import FailedError

UTC_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
EPOCH = UTC_EPOCH.replace(tzinfo=None)
EPOCH_DAY = EPOCH.toordinal()
MICROSECOND = timedelta(microseconds=1)


def encode(value: object) -> tuple[str, str | int | bytes]:
    match value:
        case Decimal():
            return "decimal", str(value)
        case datetime() if value.utcoffset() is None:
            return "datetime", (value - EPOCH) // MICROSECOND
        case datetime():
            return "timestamp", (value - UTC_EPOCH) // MICROSECOND
        case date():
            return "date", value.toordinal() - EPOCH_DAY
        case timedelta():
            return "time", value // MICROSECOND
        case time() if value.tzinfo is None:
            return "time", (datetime.combine(EPOCH, value) - EPOCH) // MICROSECOND
        case bytearray() | memoryview():
            return "plain", bytes(value)
        case SupportsIndex():
            return "plain", operator.index(value)
    advice = "; pass JSON as a string, and a composite key as a tuple" if isinstance(value, dict | list) else ""
    raise FailedError(f"TF-1008: a value of type {type(value).__name__} is not a SQL value{advice}", 1008)


def to_date(days: int) -> date:
    return date.fromordinal(EPOCH_DAY + days)


def to_datetime(microseconds: int) -> datetime:
    return EPOCH + MICROSECOND * microseconds


def to_timestamp(microseconds: int) -> datetime:
    return UTC_EPOCH + MICROSECOND * microseconds
