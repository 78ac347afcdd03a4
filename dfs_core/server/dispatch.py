"""Route each request, from a peer or a client, to its handler.

The connection has already checked that the sender's role may send the request (`transport/sender_authorization.py`).
One more rule applies here. If the sender has a newer member list than this node, a member may have been removed without
this node knowing it. Until this node has caught up, it therefore serves that sender only requests about the log, the
member list and encrypted chunks. Other requests wait for up to CATCH_UP_TIMEOUT_S and are then refused as stale.

The rule compares revisions of the member list, which are the same on all nodes. It cannot compare applied log indexes:
a vault does not follow the log, so full nodes would reject all its requests.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

import msgspec

from dfs_core.clock import Clock
from dfs_core.encoding.message_base import CLIENTS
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
from dfs_core.encoding.space_messages import AnswerForClient
from dfs_core.errors import DfsError, FileDamaged, NotAllowed, StaleLayout
from dfs_core.server.folder_limits.replies import narrow_error
from dfs_core.server.forwarding import Forwarding, unpacked
from dfs_core.transport.exchange import Exchange, Handler

REPAIR_ADVICE = ". This node is repairing itself: try again in a moment, or use another full node"
CATCH_UP_TIMEOUT_S = 2.0
CATCH_UP_POLL_S = 0.02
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
    """Return a decorator that marks a method as the handler for requests of type `kind`.

    `Dispatcher.add` registers the marked methods. If a handler returns without responding, the response is `Done`.
    """

    def mark(method: Method[Part, Request]) -> Method[Part, Request]:
        method.answers = kind  # type: ignore[attr-defined]
        return method

    return mark


def handlers_of(part: object) -> dict[type[msgspec.Struct], Handler]:
    """Return the methods of `part` that are marked with `@answers`, as handlers keyed by request type."""

    async def handle(method: Callable[[Exchange, msgspec.Struct], Awaitable[None]], exchange: Exchange) -> None:
        await method(exchange, exchange.request)

    members: dict[str, object] = {}  # `inspect.getmembers_static` would take a fifth of a small node's start time
    for base in reversed(type(part).__mro__):
        members |= vars(base)
    marked = [name for name, value in members.items() if hasattr(value, "answers")]
    methods = [getattr(part, name) for name in marked]
    return {method.answers: partial(handle, method) for method in methods}


class Dispatcher:
    """Routes each request to the handler that is registered for its type."""

    def __init__(
        self,
        *,
        applied: Callable[[], int],
        clock: Clock,
        redirection: Callable[[], str] = str,
        with_names: Callable[[str], str] = str,
        authorize: Callable[[Exchange], Awaitable[None]] | None = None,
        forwarding: Forwarding | None = None,
    ) -> None:
        """`applied()` returns the revision of this node's member list.

        `redirection()` returns the error text for requests that have no handler; if it is empty, a generic text is
        used. `with_names(text)` replaces node ids by names in errors that go to clients. `authorize(exchange)` raises
        an error if an operator lacks the permission for a request.
        """
        self._applied, self._clock, self._redirection, self._with_names = applied, clock, redirection, with_names
        self._authorize, self._forwarding = authorize, forwarding
        self._handlers: dict[type[msgspec.Struct], Handler] = {}

    def add(self, part: object) -> None:
        """Register the methods of `part` that are marked with `answers`."""
        handlers = handlers_of(part)
        duplicates = self._handlers.keys() & handlers.keys()
        if duplicates:
            raise ValueError(f"internal error: two handlers for the request types {duplicates}")
        self._handlers.update(handlers)

    async def handle(self, exchange: Exchange) -> None:
        """Handle one request.

        Raises NotAllowed if this node has no handler for it, for example if a vault receives a request about files.
        """
        if isinstance(exchange.request, AnswerForClient):
            exchange.forwarded_for = exchange.request.operator
            exchange.request = unpacked(exchange.request)
        kind = type(exchange.request)
        handler = self._handlers.get(kind)
        if handler is None:
            raise NotAllowed(
                self._redirection()
                or f"this node does not handle {kind.__name__} requests: use a full node that is ready"
            )
        if self._authorize is not None and exchange.link.role == "operator":
            await self._authorize(exchange)
        if exchange.link.peer is not None and kind not in ALLOWED_BEHIND:
            await self._wait_until_caught_up(exchange.link.hello.read_to)
        try:
            if self._forwarding is None or not await self._forwarding.forward(exchange):
                await handler(exchange)
        except DfsError as error:
            if exchange.folder_limit is not None:
                narrow_error(error)
            if exchange.link.role in CLIENTS:
                advice = REPAIR_ADVICE if isinstance(error, FileDamaged) else ""
                error.reword(error.explanation.map(self._with_names).within(after=advice))
            raise

    async def _wait_until_caught_up(self, read_to: int) -> None:
        deadline = self._clock.now() + CATCH_UP_TIMEOUT_S
        while self._applied() < read_to:
            if self._clock.now() >= deadline:
                raise StaleLayout(
                    f"this node's member list (log entry {self._applied()}) is older than the requesting node's "
                    f"(log entry {read_to}): try again in a moment"
                )
            await self._clock.sleep(CATCH_UP_POLL_S)
