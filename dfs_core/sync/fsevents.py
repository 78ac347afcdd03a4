"""Watch a directory tree for changes on systems other than Linux, with watchfiles. On macOS, it uses FSEvents.

FSEvents spells paths as the disk does, which may differ from the path that the user typed. watchfiles discards the
event with which FSEvents announces lost events, so a loss is assumed after each large burst. Other losses are found by
the next full comparison.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Collection
from pathlib import Path

from watchfiles import awatch

from dfs_core.client.tree import identity_of
from dfs_core.disk.mounts import Mount, mounts_of, silent_directories
from dfs_core.disk.path_spelling import disk_spelling

_BURST_EVENTS = 500


class _StopEvent(asyncio.Event):
    """An event that also counts as set while the task that created it is being cancelled.

    watchfiles sets its stop event when it receives the cancellation, but new versions of anyio hold that back until the
    watching thread has returned. The thread would therefore run until its timeout.
    """

    def __init__(self) -> None:
        super().__init__()
        self._task = asyncio.current_task()

    def is_set(self) -> bool:
        return super().is_set() or (self._task is not None and self._task.cancelling() > 0)


class TreeEvents:
    """Watches a directory and everything below it."""

    def __init__(self, folder: Path) -> None:
        """Prepare to watch `folder`, which must not be a symlink. Does blocking I/O."""
        self._folder = folder
        self._place = self._locate()
        self._spelled, _, mounts = self._place
        self.unwatched = silent_directories(folder, mounts)

    def _locate(self) -> tuple[Path, tuple[int, int] | None, list[Mount]]:
        return disk_spelling(self._folder), identity_of(self._folder), mounts_of(self._folder)

    def has_ended(self) -> bool:
        """Return whether the directory was renamed or replaced, or the mounts have changed. Does blocking I/O."""
        return self._locate() != self._place

    async def changes(self, timeout_s: float) -> AsyncGenerator[set[Path] | None, None]:
        """Yield the paths that have changed, at least every `timeout_s`. None means that anything may have changed.

        Watching begins before the first iteration gives up control. Raises OSError if watching fails.
        """
        timeout_ms = max(1, round(timeout_s * 1000))
        batches = awatch(
            self._spelled,
            watch_filter=None,
            stop_event=_StopEvent(),
            rust_timeout=timeout_ms,
            yield_on_timeout=True,
            ignore_permission_denied=True,  # the comparison reports such directories
        )
        try:
            async with contextlib.aclosing(batches):
                async for batch in batches:
                    yield self._paths([Path(name) for _, name in batch])
        except (RuntimeError, ExceptionGroup) as error:  # watchfiles waits in a task group
            raise OSError(str(error.exceptions[0] if isinstance(error, ExceptionGroup) else error)) from error

    def _paths(self, reported: Collection[Path]) -> set[Path] | None:
        if len(reported) > _BURST_EVENTS or not all(self._spelled in path.parents for path in reported):
            return None
        return {self._folder / path.relative_to(self._spelled) for path in reported}
