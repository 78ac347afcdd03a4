"""Requests that may take any time, as long as the responder reports progress."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from dfs_core.clock import awake_timeout
from dfs_core.encoding.message_base import Reply, RequestFor
from dfs_core.encoding.space_messages import WorkProgressed
from dfs_core.errors import DfsError, PeerTimeout

if TYPE_CHECKING:
    from dfs_core.transport.exchange import Exchange
    from dfs_core.transport.link import Link

INTERVAL_S = 5.0


class WorkProgress:
    """How far a request has come, as a text for users. Any thread may set it."""

    def __init__(self) -> None:
        self.text = ""

    def set(self, text: str) -> None:
        self.text = text


@asynccontextmanager
async def reporting_progress(exchange: Exchange) -> AsyncIterator[WorkProgress]:
    """Send the requester the progress that the block sets, every few seconds if it has changed."""
    progress = WorkProgress()

    async def report() -> None:
        sent = ""
        with suppress(DfsError):  # the response will report a lost link
            while True:
                await asyncio.sleep(INTERVAL_S)
                if progress.text != sent:
                    await exchange.event(WorkProgressed(sent := progress.text))

    reporting = asyncio.create_task(report(), name="progress")
    try:
        yield progress
    finally:
        reporting.cancel()


async def call_with_progress(
    link: Link, request: RequestFor[Reply], progress: Callable[[str], None], *, timeout_s: float
) -> Reply:
    """Send a request like `Link.call`, but begin the timeout again with each report of progress."""
    async with await link.open(request, timeout_s=timeout_s, last=True) as exchange:
        try:
            while True:
                async with awake_timeout(timeout_s):
                    event = await exchange.interim()
                if event is None:
                    return await exchange.wait_reply()
                if isinstance(event, WorkProgressed):
                    progress(event.text)
        except TimeoutError:
            raise PeerTimeout(link.name, f"no answer and no progress within {timeout_s:g} s") from None
