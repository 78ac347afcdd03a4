"""The base of `Client`, the result of `Client.connect`, and errors and retries after a lost link."""

from __future__ import annotations

import asyncio
import contextlib
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterable, Iterator
from functools import cache, partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, get_type_hints

from dfs_core.encoding.message import Message
from dfs_core.errors import DfsError, NodeNotRunning, NotAdmitted, PeerError, PeerTimeout, PeerUnreachable
from dfs_core.limits import CLIENT_REPLY_TIMEOUT_S, DIAL_ALONE_S, NODE_SILENT_S

if TYPE_CHECKING:
    from pathlib import Path

    from dfs_core.paths import Meant
    from dfs_core.transport.link import Link


LOCKS = 6  # the first version of the protocol with locks of versions
LIMITS = 5  # the first version of the protocol in which nodes limit the rights of operators and access keys
ALERTS = 6  # … in which they tell people of problems
MISSED = 6  # … in which they list the changes since a version
FINDS = 8  # … in which they find several keys at once
SPACE = 9  # … in which they make room on request
COPIES = 10  # … in which folders have numbers of copies


class Closing(Protocol):
    """Something to close."""

    async def close(self) -> None: ...


Made = TypeVar("Made", bound=Closing)
Reply = TypeVar("Reply", bound=Message)


class Calls(ABC):
    """The base for groups of the client's calls. `Client` implements these methods."""

    @abstractmethod
    async def _call(
        self, request: Message, kind: type[Reply], *, timeout_s: float = CLIENT_REPLY_TIMEOUT_S, protocol: int = 1
    ) -> Reply: ...

    @abstractmethod
    async def _open_link(self) -> Link: ...


class Connecting(Coroutine[Any, Any, Made]):
    """The result of `Client.connect`: `await` it to get the client, or use it in `async with`, which also closes the
    client.

    It is a coroutine, so it can also be passed to tasks, `asyncio.run` and `gather`.
    """

    def __init__(self, coroutine: Coroutine[Any, Any, Made]) -> None:
        self._coroutine = coroutine

    def __await__(self) -> Generator[Any, Any, Made]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *raised: Any) -> Any:
        return self._coroutine.throw(*raised)

    def close(self) -> None:
        self._coroutine.close()

    async def __aenter__(self) -> Made:
        self._made = await self._coroutine
        return self._made

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._made.close()


Dial = Callable[[], Coroutine[Any, Any, "Link | None"]]


async def first_link(dials: Iterable[Dial]) -> Link | None:
    """The link to the first node that answers. Each has DIAL_ALONE_S before the next one is dialled as well."""
    waiting = deque(dials)
    dialling: set[asyncio.Task[Link | None]] = set()
    try:
        while waiting or dialling:
            if waiting:
                dialling.add(asyncio.create_task(waiting.popleft()()))
            done, _ = await asyncio.wait(
                dialling, timeout=DIAL_ALONE_S if waiting else None, return_when=asyncio.FIRST_COMPLETED
            )
            for task in done:
                dialling.remove(task)
                if (link := task.result()) is not None:
                    return link
        return None
    finally:
        for task in dialling:
            task.cancel()
        for late in await asyncio.gather(*dialling, return_exceptions=True):
            if late is not None and not isinstance(late, BaseException):
                late.drop("another node answered first")


async def dial_first(meant: Meant, timeout_s: float) -> Link:
    """A link to the first of these nodes that answers. NodeNotRunning; PeerUnreachable: one hangs."""
    from dfs_core.transport.link import connect_local  # imported here, since the value types need no sockets

    hanging: list[PeerUnreachable] = []
    # If there is no other node, it costs nothing to wait for this one, and its transfers go on when it does.
    silent_s = NODE_SILENT_S if len(meant.sockets) > 1 else CLIENT_REPLY_TIMEOUT_S

    async def dial(socket: Path) -> Link | None:
        try:
            return await connect_local(socket, timeout_s=timeout_s, silent_s=silent_s)
        except NodeNotRunning:
            return None
        except PeerUnreachable as error:
            hanging.append(error)
            return None

    link = await first_link(partial(dial, socket) for socket in meant.sockets)
    if link is not None:
        return link
    if hanging:
        raise hanging[0]
    where = str(meant.sockets[0]) if meant.sockets else ""
    raise NodeNotRunning(where, meant.advice) if meant.advice else NodeNotRunning(where)


THE_NODE = "the node"  # its name in errors, instead of the long path of a control socket
DIAL_AGAIN_AFTER_S = (0.0, 0.5, 1.0, 2.0, 4.0, 8.0)  # enough for a restart of the node
LONG_S = 300.0  # after so long a try, they are counted anew; one without progress ends earlier
Result = TypeVar("Result")


@cache
def _texts_of(kind: type[Message]) -> tuple[str, ...]:
    return tuple(name for name, wanted in get_type_hints(kind).items() if wanted is str)


def check_texts(request: Message) -> None:
    """TypeError: a text in the request is none, such as a Path for a key. The node could not read the message."""
    for name in _texts_of(type(request)):
        value = getattr(request, name)
        if not isinstance(value, str):
            raise TypeError(f"{name!r} is a str, not {value!r}")


def is_ours(error: PeerError, link: Link) -> bool:
    """Whether the error is about this link, and not about a link of the node to another one."""
    return error.node == link.name


@contextlib.contextmanager
def naming_loss(link: Link) -> Iterator[None]:
    """Errors because `link` is lost or silent name "the node". Errors from the node pass unchanged."""
    try:
        yield
    except (PeerUnreachable, PeerTimeout) as error:
        if not is_ours(error, link):
            raise
        kind = PeerTimeout if isinstance(error, PeerTimeout) else PeerUnreachable
        raise kind(THE_NODE, error.reason) from error


@contextlib.contextmanager
def naming_dial() -> Iterator[None]:
    """Errors from dialling again name "the node"."""
    try:
        yield
    except NotAdmitted:
        raise
    except PeerUnreachable as error:
        raise PeerUnreachable(THE_NODE, str(error)) from error


def concerns_all(error: DfsError) -> bool:
    """Whether the node itself is unreachable, so that other requests would fail, too."""
    return isinstance(error, NodeNotRunning) or (isinstance(error, PeerError) and error.node == THE_NODE)


async def lasting(work: Callable[[], Awaitable[Result]], until: Callable[[], bool] = lambda: False) -> Result:
    """Run `work`, and repeat it a few times if the link to the node is lost. The client dials again by itself.

    `until`: whether to stop repeating.
    """
    pauses = iter(DIAL_AGAIN_AFTER_S)
    while True:
        began = time.monotonic()
        try:
            return await work()
        except (NodeNotRunning, PeerUnreachable, PeerTimeout) as error:
            if time.monotonic() - began > LONG_S:  # a long transfer may lose its link many times
                pauses = iter(DIAL_AGAIN_AFTER_S)
            pause_s = next(pauses, None)
            if pause_s is None or not concerns_all(error) or until():
                raise
        await asyncio.sleep(pause_s)
