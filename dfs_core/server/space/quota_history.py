"""Keep the history and the unfinished uploads of a folder with a quota from taking the last room of the cluster.

Neither counts for the quota. But once less than a fifth of the cluster's space is free, they are measured, and a folder
in which they alone exceed the quota takes no large uploads. Nothing is expired for this, or a stolen login could erase
the history by uploading.

Each full node measures for itself, and only when a large upload arrives or the list of problems is read.
"""

from __future__ import annotations

import asyncio
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import groupby, takewhile
from typing import NamedTuple

from dfs_core.catalog.history_size import exclusive_bytes
from dfs_core.errors import QuotaExceeded, StoreError
from dfs_core.limits import MIB
from dfs_core.model.space.quotas import Quotas, enclosing
from dfs_core.problems.advice import explained
from dfs_core.problems.cluster_kinds import QUOTA_HISTORY_LARGE
from dfs_core.problems.problem import Problem
from dfs_core.quota_growth import raising_step
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.space.cluster_space import Reports, is_short_of_space, may_be_short_of_space
from dfs_core.server.space.multipart_targets import target_of
from dfs_core.util.format import command_line, format_size, suggest

SMALL_UPLOAD_BYTES = MIB  # documents can still be saved
WAIT_S = 2.0  # for a measurement; an upload then goes by the last one
QUICK_S = 0.1  # a measurement that takes longer is followed by a pause
PAUSE_FACTOR = 20


class _Sizes(NamedTuple):
    """The bytes that a folder takes besides its current files."""

    history: int
    unfinished: int


class QuotaHistory:
    def __init__(
        self,
        context: FullContext,
        reader: FileReader,
        quotas: Callable[[], Quotas],
        reports: Callable[[], Reports],
        reserved_bytes: Callable[[], int],
    ) -> None:
        """`reports()` includes this node's last report. `reserved_bytes()` is the current value of its `coming`."""
        self._reserved_bytes = reserved_bytes
        self._context = context
        self._reader = reader
        self._quotas = quotas
        self._reports = reports
        self._sizes: dict[str, _Sizes] = {}  # empty while the cluster has room
        self._measured_index = -1
        self._measured_deletions = 0
        self._checked = (-1, 0)  # the log index and the free MiB at which a measurement was last considered
        self._is_postponed = False
        self._pause_ends = 0.0
        self._measuring: asyncio.Task[None] | None = None
        self._closed = threading.Event()

    async def check(self, key: str, size: int) -> None:
        """Raise QuotaExceeded if an upload of `size` bytes to `key` must wait until history is freed."""
        if size <= SMALL_UPLOAD_BYTES or not enclosing(self._quotas(), key):
            return
        await self._update(WAIT_S)
        if enclosing(self._exceeding(), key):  # another node may just have freed it
            await self._context.consensus.catch_up()
            await self._update(WAIT_S)
        for folder in enclosing(self._exceeding(), key):
            quota = self._quotas()[folder]
            public = "the cluster is nearly full, and the history of an enclosing folder exceeds its quota"
            text = explained(self._statement(folder), *self._steps(folder), public_problem=public)
            error = QuotaExceeded(folder, quota.quota_bytes, quota.used_bytes, text)
            error.is_for_history = True
            raise error

    async def refresh(self) -> None:
        if self._quotas():
            await self._update(QUICK_S)

    async def close(self) -> None:
        self._closed.set()
        if self._measuring is not None:
            await self._measuring

    def problems(self) -> Iterator[Problem]:
        for folder in sorted(self._exceeding()):
            yield QUOTA_HISTORY_LARGE(
                "the cluster is nearly full, and a folder's history exceeds its quota (see 'dfs-core free')",
                *self._steps(folder),
                details=self._statement(folder),
                subject=folder,
            )

    def _exceeding(self) -> set[str]:
        quotas = self._quotas()
        return {path for path, sizes in self._sizes.items() if path in quotas and sum(sizes) > quotas[path].quota_bytes}

    def _statement(self, folder: str) -> str:
        sizes = self._sizes[folder]
        return (
            f"the cluster is nearly full, and the folder {folder!r} has {format_size(sizes.history)} of history and"
            f" {format_size(sizes.unfinished)} of unfinished uploads, more than its quota of"
            f" {format_size(self._quotas()[folder].quota_bytes)}, so it takes no files above"
            f" {format_size(SMALL_UPLOAD_BYTES)}"
        )

    def _steps(self, folder: str) -> Iterator[str]:
        if self._sizes[folder].history:
            free = command_line(["free", "versions", "removed", f"--folder={folder}"])
            yield suggest(free, "permanently deletes its history")
        if self._sizes[folder].unfinished:
            yield "'dfs-core free unfinished' deletes the uploads that have been idle for an hour"
        yield raising_step(folder)

    async def _update(self, wait_s: float) -> None:
        """Start a measurement if one is due, and wait for it for up to `wait_s`."""
        reports = self._reports()
        if not may_be_short_of_space(self._context.members.layout, reports, self._coming()):
            self._forget()
            return
        if self._measuring is not None:  # it may have begun before the last change
            await asyncio.wait([self._measuring], timeout=wait_s)
        state = (self._context.consensus.applied_index, sum(each.free for each in reports.values()) // MIB)
        if self._measuring is None and (state != self._checked or self._is_postponed):
            self._checked = state
            self._measuring = asyncio.create_task(self._measure_if_due(), name="history of quotas")
            await asyncio.wait([self._measuring], timeout=wait_s)

    def _forget(self) -> None:
        self._sizes = {}
        self._measured_index = -1

    def _coming(self) -> int:
        others = (report.coming for node, report in self._reports().items() if node != self._context.node)
        return self._reserved_bytes() + sum(others)

    async def _measure_if_due(self) -> None:
        try:
            with suppress(StoreError):  # other checks report a catalog that cannot be read
                await self._measure()
        finally:
            self._measuring = None

    async def _measure(self) -> None:
        context = self._context
        index = context.consensus.applied_index
        stored_bytes, deletions = await asyncio.to_thread(self._counters)
        layout = context.members.layout
        if not await asyncio.to_thread(is_short_of_space, layout, self._reports(), self._coming(), stored_bytes):
            self._forget()
            return
        may_be_freed = self._exceeding() and deletions != self._measured_deletions
        self._is_postponed = context.clock.now() < self._pause_ends and not may_be_freed
        if index == self._measured_index or self._is_postponed:
            return
        began = context.clock.now()
        self._sizes = await asyncio.to_thread(self._sizes_of, self._quotas())
        self._measured_index = index
        self._measured_deletions = deletions
        now = context.clock.now()
        self._pause_ends = now + PAUSE_FACTOR * max(0.0, now - began - QUICK_S)

    def _counters(self) -> tuple[int, int]:
        """Return the bytes of one copy of all chunks, and the number of versions that were deleted so far."""
        counts = self._context.catalog.counts()
        return counts.chunk_bytes + counts.unreferenced_bytes, self._context.catalog.deleted_versions()

    def _sizes_of(self, quotas: Quotas) -> dict[str, _Sizes]:
        catalog = self._context.catalog
        unfinished = Counter[str]()
        for upload, parts in groupby(catalog.multipart_parts(), key=lambda part: part.key.rpartition("/")[0]):
            # The upload also keeps the sources of copied parts, under names that are no numbers.
            size = sum(part.size for part in parts if part.key.rpartition("/")[2].isdigit())
            unfinished.update(dict.fromkeys(enclosing(quotas, target_of(self._reader, f"{upload}/")), size))
        sizes = {}
        for folder in quotas:
            pages = takewhile(lambda _: not self._closed.is_set(), catalog.noncurrent_versions(folder))
            sizes[folder] = _Sizes(exclusive_bytes(catalog, pages), unfinished[folder])
        return sizes
