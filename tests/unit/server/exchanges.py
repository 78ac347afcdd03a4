"""A fake exchange for calling a request handler without a connection. It records the response."""

from dataclasses import dataclass, field

import msgspec

from dfs_core.encoding.message_base import Done, Message
from dfs_core.model.ids import NodeId
from dfs_core.server.dispatch import handlers_of
from dfs_core.transport.hello import Hello


@dataclass
class FakeLink:
    """The sender of a request. Without `peer`: a client on this machine."""

    peer: NodeId | None = None
    role: str = "local"
    hello: Hello = field(default_factory=Hello)


@dataclass
class FakeExchange:
    """A request and its response. As on a real link, the response is `Done` if the handler sends none."""

    request: msgspec.Struct
    link: FakeLink = field(default_factory=FakeLink)
    answer: Message = field(default_factory=Done)

    async def respond(self, message: Message) -> None:
        self.answer = message


async def ask(part: object, request: Message, link: FakeLink | None = None) -> Message:
    """Call the handler that `part` has for `request`, and return its response."""
    exchange = FakeExchange(request, link or FakeLink())
    await handlers_of(part)[type(request)](exchange)
    return exchange.answer
