"""Calls the handler of each request, for peers and clients alike.

Which role may send a request is checked at the link (`transport/roles.py`). One more rule applies here: a peer that has
read further in the log than this node may know of a removal that this node has not seen yet. Until this node has caught
up, it answers such a peer only about the log, the member list and encrypted chunks. Other requests wait for
LEVEL_WAIT_S and are then refused as stale.

"Read further" compares the revision of the member list, not the applied index: a vault does not follow the log, so full
nodes would reject all its requests. The revision of a removal is the same on all nodes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

import msgspec

from dfs_core.clock import Clock
from dfs_core.encoding.message import CLIENTS
from dfs_core.encoding.peer_messages import (
    AskBucket,
    AskChunks,
    AskInventory,
    AskMembers,
    AskTerm,
    CheckChunk,
    FetchChunk,
    ReadIndex,
)
from dfs_core.errors import DfsError, FileDamaged, NotAllowed, StaleLayout
from dfs_core.transport.exchange import Exchange, Handler

REPAIRS = ". This node repairs itself now: try again in a moment, or ask another full node"
LEVEL_WAIT_S = 2.0
LEVEL_LOOK_S = 0.02
ALLOWED_BEHIND: tuple[type[msgspec.Struct], ...] = (
    AskMembers,
    AskTerm,
    ReadIndex,
    AskChunks,
    FetchChunk,
    CheckChunk,
    AskInventory,
    AskBucket,
)


Part = TypeVar("Part")
Request = TypeVar("Request", bound=msgspec.Struct)
Method = Callable[[Part, Exchange, Request], Awaitable[None]]


def answers(kind: type[Request]) -> Callable[[Method[Part, Request]], Method[Part, Request]]:
    """Mark a method as the handler of one kind of request. `Dispatcher.add` finds it.

    If it returns without an answer, the answer is `Done`.
    """

    def mark(method: Method[Part, Request]) -> Method[Part, Request]:
        method.answers = kind  # type: ignore[attr-defined]
        return method

    return mark


def handlers_of(part: object) -> dict[type[msgspec.Struct], Handler]:
    """The handlers of an object, by kind of request."""

    async def handle(method: Callable[[Exchange, msgspec.Struct], Awaitable[None]], exchange: Exchange) -> None:
        await method(exchange, exchange.request)

    members: dict[str, object] = {}  # `inspect.getmembers_static` takes a fifth of a small node's start
    for base in reversed(type(part).__mro__):
        members |= vars(base)
    marked = [name for name, value in members.items() if hasattr(value, "answers")]
    methods = [getattr(part, name) for name in marked]
    return {method.answers: partial(handle, method) for method in methods}


class Dispatcher:
    """Finds and calls handlers."""

    def __init__(
        self,
        *,
        applied: Callable[[], int],
        clock: Clock,
        instead: Callable[[], str] = str,
        named: Callable[[str], str] = str,
        check: Callable[[Exchange], Awaitable[None]] | None = None,
    ) -> None:
        """`applied()`: the revision of this node's member list. `instead()`: an explanation for requests without a
        handler; empty: a general one. `named` puts names of nodes into errors for clients. `check` refuses requests of
        operators without the right.
        """
        self._applied, self._clock, self._instead, self._named = applied, clock, instead, named
        self._check = check
        self._handlers: dict[type[msgspec.Struct], Handler] = {}

    def add(self, part: object) -> None:
        """Register the methods of `part` that are marked with `answers`."""
        handlers = handlers_of(part)
        twice = self._handlers.keys() & handlers.keys()
        if twice:
            raise ValueError(f"two handlers for {twice}")
        self._handlers.update(handlers)

    async def handle(self, exchange: Exchange) -> None:
        """Answer one request. NotAllowed: this node has no handler for it, for example a vault that is asked for
        files.
        """
        kind = type(exchange.request)
        if self._check is not None and exchange.link.role == "operator":
            await self._check(exchange)
        handler = self._handlers.get(kind)
        if handler is None:
            raise NotAllowed(
                self._instead() or f"this node does not answer {kind.__name__}: ask a full node that is ready"
            )
        if exchange.link.peer is not None and kind not in ALLOWED_BEHIND:
            await self._level(exchange.link.hello.read_to)
        try:
            await handler(exchange)
        except DfsError as error:
            if exchange.link.role in CLIENTS:
                advice = REPAIRS if isinstance(error, FileDamaged) else ""
                error.args = (self._named(str(error)) + advice,)
            raise

    async def _level(self, read_to: int) -> None:
        deadline = self._clock.now() + LEVEL_WAIT_S
        while self._applied() < read_to:
            if self._clock.now() >= deadline:
                raise StaleLayout(
                    f"this node has read the log up to {self._applied()}, the asking node up to {read_to}: try again "
                    "in a moment"
                )
            await self._clock.sleep(LEVEL_LOOK_S)
