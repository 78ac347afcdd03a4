"""Find a node that can confirm a read, for `confirmed_reads`.

The confirmation is a separate request, a listing of one key. If the node does not mark it as stale, the node has
applied every change that was acknowledged before that request. Any later response on the same connection is at least as
new, whatever its own mark says. This works for every kind of read.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING

from dfs_core.encoding.control_messages import ListKeys
from dfs_core.errors import DfsError, NoMajority
from dfs_core.limits import CLIENT_REPLY_TIMEOUT_S
from dfs_core.model.history.version_note import GIVEN_UP
from dfs_core.problems.advice import Explanation, explained, no_majority_summary

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import NodeStatus
    from dfs_core.transport.link import Link

Dials = Mapping[str, Callable[[], Awaitable["Link"]]]  # functions that connect to a node, by the node's address
_HEAD_START_S = 0.1  # for the client's own node, so that one slow confirmation does not move the client


async def is_confirmed(link: Link, *, patient: bool) -> bool:
    """Return whether a leader confirms that the node is up to date. With `patient`, the node waits for a leader."""
    request = ListKeys(GIVEN_UP.prefix, limit=1, names=True, patient=patient)  # even a limited operator may list these
    page = await link.call(request, timeout_s=CLIENT_REPLY_TIMEOUT_S)
    return not page.stale


def unconfirmed_error(status: NodeStatus) -> NoMajority:
    """Return the error for a read that no leader has confirmed, with the reason that the node's `status` gives."""
    up = {peer.node for peer in status.peers if peer.liveness in ("self", "up")}
    missing = [voter for voter in status.voters if voter not in up]
    found = [] if status.leader else status.findings
    why = explained(found[0].problem, found[0].advice) if found else Explanation()
    if found and found[0].kind == "unreachable" and missing and 2 * len(missing) >= len(status.voters):
        why = why._replace(summary=no_majority_summary(", ".join(node[:12] for node in missing)))
    return NoMajority(missing, "; the list of stored files may be out of date", why=why)


class OtherNodes:
    """A client's connections to the other nodes that it may use. They are opened when its own node has no leader."""

    def __init__(self, candidates: Callable[[], Dials] = dict) -> None:
        """`candidates` is called in a thread to list the nodes. It may include the client's own node."""
        self.candidates = candidates
        self._links: dict[str, Link] = {}

    async def first_confirmed(self, own: Link, wait_s: float) -> Link | None:
        """Return the connection of the first node that a leader confirms, or None if there is none within `wait_s`."""
        tasks = [asyncio.create_task(_if_confirmed(own))]
        try:
            async with asyncio.timeout(wait_s):
                await asyncio.wait(tasks, timeout=_HEAD_START_S)
                if not tasks[0].done() or tasks[0].result() is None:
                    dials = await asyncio.to_thread(self.candidates)
                    tasks += [asyncio.create_task(self._try(address, dial)) for address, dial in dials.items()]
                for task in asyncio.as_completed(tasks):
                    if (link := await task) is not None:
                        return link
        except TimeoutError:
            pass
        finally:
            for each in tasks:
                each.cancel()
        return None

    async def _try(self, address: str, dial: Callable[[], Awaitable[Link]]) -> Link | None:
        if not self._is_open(address):
            try:
                link = await dial()
            except DfsError:
                return None
            if self._is_open(address):
                link.drop("a concurrent read has connected to the same node")
            else:
                self._links[address] = link
        return await _if_confirmed(self._links[address])

    def _is_open(self, address: str) -> bool:
        return address in self._links and not self._links[address].ended

    def retire(self, link: Link) -> None:
        """Take over the connection that the client has moved away from. It stays open for the calls in progress."""
        if link not in self._links.values():
            if self._is_open(""):
                self._links[""].drop("the client has moved to another node")
            self._links[""] = link

    async def close(self) -> None:
        while self._links:
            await self._links.popitem()[1].close()


async def _if_confirmed(link: Link) -> Link | None:
    try:
        return link if await is_confirmed(link, patient=True) else None
    except DfsError:  # the node has stopped, or is a vault
        return None
