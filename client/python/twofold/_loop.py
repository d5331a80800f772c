"""Delivers the replies of requests to asyncio's event loops."""

from __future__ import annotations

import asyncio
import itertools
import weakref
from typing import Any, TypeVar

from ._native import Queue, Request

_T = TypeVar("_T")


class Dispatcher:
    """The requests of one loop. Only the loop's reader refers to it, so it ends with the loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.queue = Queue()
        self.numbers = itertools.count()
        self.futures: dict[int, asyncio.Future[Any]] = {}
        self.unsent: list[tuple[Request[Any], int]] = []
        loop.add_reader(self.queue.fileno(), self.deliver)

    def send(self) -> None:
        """Starts the requests of one iteration of the loop together, so that they share packets."""
        unsent, self.unsent = self.unsent, []
        for request, number in unsent:
            request.start(self.queue, number)

    def deliver(self) -> None:
        for number, result in self.queue.take():
            future = self.futures.pop(number)
            if future.cancelled():
                continue
            if isinstance(result, BaseException):
                future.set_exception(result)
            else:
                future.set_result(result)


# By the ID of the loop, which stays unique because its dispatcher refers to it.
DISPATCHERS: weakref.WeakValueDictionary[int, Dispatcher] = weakref.WeakValueDictionary()


def start(request: Request[_T]) -> asyncio.Future[_T]:
    loop = asyncio.get_running_loop()
    dispatcher = DISPATCHERS.get(id(loop))
    if dispatcher is None:
        dispatcher = DISPATCHERS[id(loop)] = Dispatcher(loop)
    number = next(dispatcher.numbers)
    future = dispatcher.futures[number] = loop.create_future()
    if not dispatcher.unsent:
        loop.call_soon(dispatcher.send)
    dispatcher.unsent.append((request, number))
    return future
