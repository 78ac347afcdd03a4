"""Suggest a decision about each paused link of the drive that has something else at its path."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence

from dfs_core.encoding.link_messages import LinkEntry
from dfs_core.problems.advice import END_LINK, RESUME_LINK
from dfs_core.problems.problem import Problem
from dfs_core.problems.suggestion_kinds import SHARED_LINK_PAUSED
from dfs_core.replication.files.link_reader import LinkReader
from dfs_core.replication.log.node_context import FullContext
from dfs_core.util.last_known import LastKnown


class PausedLinks:
    """The paused links, as of the last `refresh`. That reads the catalog only if it has changed."""

    def __init__(self, context: FullContext, links: LinkReader) -> None:
        self._context = context
        self._links = links
        self._read_index = -1
        self._paused: Sequence[LinkEntry] = ()
        self._reader = LastKnown(self._read, None)

    async def refresh(self) -> None:
        if self._read_index != self._context.consensus.applied_index:
            await self._reader.get()

    async def _read(self) -> None:
        index = self._context.consensus.applied_index
        self._paused = await asyncio.to_thread(self._links.paused)
        self._read_index = index

    async def close(self) -> None:
        await self._reader.close()

    def problems(self) -> Iterator[Problem]:
        now_ms = self._context.clock.wall() * 1000
        for link in self._paused:
            if link.resumable and link.expires_ms > now_ms:
                what = "folder" if link.path.endswith("/") else "file"
                yield SHARED_LINK_PAUSED(
                    f"a link is paused, and another {what} has its name",
                    RESUME_LINK(link=link.id),
                    END_LINK(link=link.id),
                    details=f"the link to {link.path!r} is paused, and another {what} has that name",
                    subject=link.id,
                    arguments=[link.id],
                )
