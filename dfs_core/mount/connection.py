"""The mount's connection to the cluster: requests with a deadline, and the stream of events.

A program that waits for a file system cannot be interrupted, and keeps a laptop from going to sleep. No request
therefore waits longer than PATIENCE_S without progress. The time counts from the node's last sign of life, so that
requests fail at once during a longer outage. The exception is a node that reports a slow election or disk: it holds
reads for up to SLOW_WAIT_S_MAX, and the mount waits for its answer.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from dfs_core.client import (
    Client,
    DfsError,
    EventsDropped,
    KeyChanged,
    KeyEntry,
    KeyNotFound,
    NodeStatus,
    NoMajority,
    NotAdmitted,
    NotAllowed,
    NotFound,
    PeerError,
    StatusReported,
    VersionNotFound,
    confirmed_reads,
)
from dfs_core.client.connections.connection import is_node_unreachable
from dfs_core.client.connections.read_scope import OTHER_NODES_S, own_folders_only
from dfs_core.limits import SLOW_WAIT_S_MAX

_log = logging.getLogger(__name__)

Result = TypeVar("Result")
Connect = Callable[[], Awaitable[Client]]

PATIENCE_S = 12.0  # long enough for the client to give up a silent node and to reach another
_REPORT_INTERVAL_S = 2.0  # the node's status reports are its signs of life
_FIND_LEADER_S = 0.75 * _REPORT_INTERVAL_S  # the search holds up the events, so it ends before the next report
_RETRY_S = 0.25


def os_error(number: int) -> OSError:
    """Return the error that makes a system call fail with `number`."""
    return OSError(number, os.strerror(number))


def is_offline_error(error: OSError) -> bool:
    """Return whether `ReconnectingClient.call` raised `error` because no node responded."""
    return error.errno == errno.EHOSTDOWN


class ReconnectingClient:
    """A client that reconnects for as long as the mount exists.

    `on_change` receives each changed key, and `on_gap` is called when changes may have been missed.
    """

    def __init__(self, connect: Connect) -> None:
        self.on_change: Callable[[KeyEntry], None] = lambda entry: None
        self.on_gap: Callable[[], None] = lambda: None
        self.cluster = ""
        self.status: NodeStatus | None = None  # the last report
        self.online = False  # false from a failed attempt to connect until the next successful one
        self._connect = connect
        self._client: Client | None = None
        self._heard_at = float("-inf")
        self._deadlines: dict[asyncio.Timeout, float] = {}  # with the time at which each request began

    async def open(self) -> Client:
        """Connect for the first time. Raises DfsError if no node responds."""
        client = self._client = await self._connect()
        client.jobs.introduce("mount")
        self._record(await client.status())
        return client

    async def close(self) -> None:
        if self._client is not None:
            await self._client.close()

    async def call(self, request: Callable[[Client], Awaitable[Result]]) -> Result:
        """Return the result of `request`, which is repeated if the connection is lost. Raises OSError if it fails."""
        silent_s = max(0.0, time.monotonic() - self._heard_at - _REPORT_INTERVAL_S)
        if silent_s >= PATIENCE_S or self._client is None:
            raise os_error(errno.EHOSTDOWN)
        try:
            async with asyncio.timeout(PATIENCE_S - silent_s) as deadline:
                self._deadlines[deadline] = asyncio.get_running_loop().time()
                try:
                    with own_folders_only():
                        return await _until_answered(request, self._client)
                finally:
                    del self._deadlines[deadline]
        except TimeoutError:
            raise os_error(errno.EHOSTDOWN) from None
        except (KeyNotFound, VersionNotFound) as error:
            raise os_error(errno.ESTALE) from error
        except DfsError as error:
            _log.warning("%s", error)
            raise os_error(errno.EACCES if isinstance(error, NotAllowed | NotAdmitted) else errno.EIO) from error

    def note_progress(self) -> None:
        """Restart all deadlines because data has arrived. On a slow line, requests wait for each other."""
        self._heard_at = time.monotonic()
        for deadline in self._deadlines:
            if not deadline.expired():
                deadline.reschedule(asyncio.get_running_loop().time() + PATIENCE_S)

    def _extend_held_requests(self) -> None:
        """Restart the deadlines of the requests that the node may still be holding until it has caught up."""
        now = asyncio.get_running_loop().time()
        for deadline, began in self._deadlines.items():
            if now - began < SLOW_WAIT_S_MAX and not deadline.expired():
                deadline.reschedule(now + PATIENCE_S)

    async def watch(self) -> None:
        """Pass on the cluster's events, and reconnect when necessary, until cancelled."""
        while True:
            heard_at = self._heard_at
            try:
                await self._pass_on_events(self._client or await self.open())
            except (DfsError, OSError) as error:
                if self.online and self._heard_at == heard_at:  # otherwise another node may respond
                    _log.warning("the connection is lost: %s", error)
                    self.online = False
            await asyncio.sleep(_RETRY_S)

    async def _pass_on_events(self, client: Client) -> None:
        """Pass on events until the client has moved to another node."""
        began = False
        async with contextlib.aclosing(client.watch(_REPORT_INTERVAL_S)) as events:
            async for event in events:
                self._heard_at = time.monotonic()
                if not began or isinstance(event, EventsDropped):
                    began = True
                    self.on_gap()
                if isinstance(event, KeyChanged):
                    self.on_change(event.entry)
                elif isinstance(event, StatusReported):
                    self._record(event.status)
                    if _is_catching_up(event.status):
                        self._extend_held_requests()
                    if not event.status.leader and await _finds_leader(client):
                        return

    def _record(self, status: NodeStatus) -> None:
        self.status, self.cluster, self.online, self._heard_at = status, status.cluster, True, time.monotonic()


async def _until_answered(request: Callable[[Client], Awaitable[Result]], client: Client) -> Result:
    while True:
        try:
            return await request(client)
        except DfsError as error:
            if not _may_pass(error):
                raise
        await asyncio.sleep(_RETRY_S)


def _may_pass(error: DfsError) -> bool:
    """Return whether the error may come from a node that has just stopped, or from one that is still catching up."""
    if isinstance(error, NotFound):
        return error.stale
    return not isinstance(error, NotAdmitted) and (isinstance(error, PeerError) or is_node_unreachable(error))


def _is_catching_up(status: NodeStatus) -> bool:
    """Return whether the node waits for an election or for its disk, although it reaches a majority."""
    up = {peer.node for peer in status.peers if peer.liveness in ("self", "up")}
    has_majority = 2 * len(up.intersection(status.voters)) > len(status.voters)
    return has_majority and (not status.leader or status.applied_index < status.commit_index)


async def _finds_leader(client: Client) -> bool:
    """Move the client to a node that has a leader, if it can reach one. A node without a leader misses all changes."""
    try:
        with confirmed_reads(OTHER_NODES_S), own_folders_only():
            async with asyncio.timeout(_FIND_LEADER_S):
                await client.list_level(limit=1)
    except (NoMajority, TimeoutError):
        return False
    return True
