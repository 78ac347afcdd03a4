"""Find the links of the drive that a block of code has paused, so that every command can say so.

The catalog decides whether a link is paused (`catalog/link_rule.py`), and nothing here predicts that. Each call of
`Client` that can empty a path announces its keys. The block lists the paused links before the first such call and at
its end, so it costs two small requests however many keys it removes, and none if it removes nothing. Like
`confirmed_reads`, it applies to every client and to the tasks that it starts.
"""

from __future__ import annotations

import asyncio
import contextlib
import unicodedata
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextvars import ContextVar
from typing import NamedTuple

from dfs_core.client.connections.connection import is_node_unreachable, repeated_requests
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.encoding.link_messages import LinkEntry
from dfs_core.errors import DfsError
from dfs_core.problems.advice import RESUME_LINK, with_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.util.shield import shield

ListPaused = Callable[[], Awaitable[Sequence[LinkEntry]]]

_WAIT_S = 5.0  # for the last listing; the work is over, and may have ended because the node hangs
_WAIT_IF_CANCELLED_S = 1.0


class LinksPaused(NamedTuple):
    """The links that a command has paused."""

    links: Sequence[LinkEntry]

    @property
    def statement(self) -> str:
        paths = some_names(sorted({link.path for link in self.links}))
        if len(self.links) == 1:
            return f"paused the link to {paths}"
        return f"paused {len(self.links):,} links to {paths}"

    def text(self, permission: str) -> str:
        """Return the statement with the advice for a client that has this permission."""
        resumable = [link.id for link in self.links if link.resumable]
        if not resumable:
            advice = "a link works again if its file or folder returns"
        elif permission != "manage":
            advice = "the cluster's owner can resume or end a link"
        elif len(self.links) == 1:
            advice = RESUME_LINK(link=resumable[0])
        else:
            advice = "'dfs-core status' lists those that can be resumed"
        return with_advice(self.statement, advice)


class _Watch:
    """The state of one `reporting_paused_links` block."""

    def __init__(self) -> None:
        self.paused_before: set[str] | None = None  # ids; None until they are known
        self.names: set[str] = set()  # of files and folders, as `_name` returns them
        self.listing: asyncio.Task[None] | None = None

    async def list_once(self, list_paused: ListPaused) -> None:
        """Set `paused_before`. Concurrent callers continue together, so that their moves still share a request."""
        if self.listing is None or self.listing.done():  # an earlier one has failed
            self.listing = asyncio.create_task(self._list(list_paused), name="paused links")
        await shield(self.listing)

    async def _list(self, list_paused: ListPaused) -> None:
        try:
            self.paused_before = {link.id for link in await list_paused()}
        except DfsError as error:
            if is_node_unreachable(error):  # the request itself would only wait for the same error
                raise
            self.paused_before = set()

    def newly_paused(self, paused: Iterable[LinkEntry]) -> list[LinkEntry]:
        """Return the links among `paused` that worked before, without those that only other clients have touched."""
        new = [link for link in paused if link.id not in (self.paused_before or ())]
        if not new:
            return []
        touched = self.names.union(*map(folders_above, self.names))
        return [
            link
            for link in new
            if _name(link.path) in touched or not self.names.isdisjoint(folders_above(_name(link.path)))
        ]


_watch: ContextVar[_Watch | None] = ContextVar("link_watch", default=None)


def _name(path: str) -> str:
    """Return a path as it is compared. The node also finds a key by its other Unicode normal form."""
    return unicodedata.normalize("NFC", path.removesuffix("/"))


@contextlib.asynccontextmanager
async def reporting_paused_links(
    list_paused: ListPaused, report: Callable[[LinksPaused], object]
) -> AsyncIterator[None]:
    """Call `report` at the end of the block if it has paused links, also if it fails or is cancelled.

    Of nested blocks, only the outermost reports. Nothing is reported if the node can no longer be reached.
    """
    if _watch.get() is not None:
        yield
        return
    watch = _Watch()
    token = _watch.set(watch)
    wait_s = _WAIT_S
    try:
        yield
    except asyncio.CancelledError:
        wait_s = _WAIT_IF_CANCELLED_S
        raise
    finally:
        _watch.reset(token)
        if watch.listing is not None:
            watch.listing.cancel()
        if watch.names and (links := watch.newly_paused(await _last_listing(list_paused, wait_s))):
            report(LinksPaused(links))


async def _last_listing(list_paused: ListPaused, wait_s: float) -> Sequence[LinkEntry]:
    with contextlib.suppress(DfsError, TimeoutError), repeated_requests(1):
        async with asyncio.timeout(wait_s):
            return await list_paused()
    return ()


async def before_emptying(list_paused: ListPaused, paths: Iterable[str]) -> None:
    """Tell the enclosing `reporting_paused_links` block, if any, that a request may empty these files or folders."""
    watch = _watch.get()
    if watch is None:
        return
    if watch.paused_before is None:
        await watch.list_once(list_paused)
    watch.names.update(map(_name, paths))
