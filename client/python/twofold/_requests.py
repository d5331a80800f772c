"""Builds the requests that take options, for the blocking and asyncio clients."""

from __future__ import annotations

import math
import os
from collections.abc import Iterable
from typing import Literal, TypeAlias, TypedDict, Unpack, get_args

from ._native import Object, Request
from ._table import Condition, Key, Table, Value, conditions

# As `Mode` in client/bindings/src/operation.rs.
INDEPENDENT, ATOMIC, STATEMENT, COMMIT = range(4)

Status: TypeAlias = Literal["committed", "aborted", "pending", "forgotten"]
STATUSES: tuple[Status, ...] = get_args(Status)


class Options(TypedDict, total=False):
    """The options of `connect`. Timeouts are in seconds. `durable=True` means `durability="disk"`."""

    tls: str | os.PathLike[str] | None
    secret_file: str | os.PathLike[str] | None
    zone: str | None
    connect_timeout: float | None
    timeout: float | None
    durability: Literal["disk", "memory"] | None
    durable: bool
    skip_triggers: bool


class Range(TypedDict, total=False):
    """The options of `scan`. `prefix` fixes the index's leading columns, and `start` <= next column < `end`."""

    index: str
    prefix: Key
    start: Value
    end: Value
    descending: bool
    where: Iterable[Condition]
    limit: int | None


def check_names(given: Iterable[str], known: frozenset[str]) -> None:
    if unknown := set(given) - known:
        raise TypeError(f"unknown option {min(unknown)!r}; expected {', '.join(sorted(known))}")


def milliseconds(seconds: float | None) -> int:
    if seconds is not None and not 0 < seconds * 1000 < 2**31:
        raise ValueError(f"a timeout must be positive and below 24 days, not {seconds} s")
    return math.ceil((seconds or 0) * 1000)


def durability_number(choice: str | None, durable: bool) -> int:
    choices = (None, "disk", "memory")
    if choice not in choices:
        raise ValueError(f"durability must be 'disk' or 'memory', not {choice!r}")
    if durable and choice == "memory":
        raise ValueError("durable=True contradicts durability='memory'")
    return choices.index("disk" if durable else choice)


def connect(addresses: str, **options: Unpack[Options]) -> Request[Object]:
    check_names(options, Options.__optional_keys__)
    return Object.connect(
        addresses,
        os.fspath(options.get("tls") or ""),
        os.fspath(options.get("secret_file") or ""),
        options.get("zone") or "",
        (milliseconds(options.get("connect_timeout")), milliseconds(options.get("timeout"))),
        durability_number(options.get("durability"), options.get("durable", False)),
        options.get("skip_triggers", False),
    )


def scan(table: Table, **options: Unpack[Range]) -> Object:
    check_names(options, Range.__optional_keys__)
    return table._native.scan(
        options.get("index", ""),
        options.get("prefix", ()),
        (options.get("start"), options.get("end")),
        options.get("descending", False),
        conditions(options.get("where", ())),
        options.get("limit"),
    )
