"""Return the unused space of a SQLite database to the file system, or keep some of it for a full disk.

Deleting rows only empties pages, and the write-ahead log (WAL) keeps its largest size. A database with
`auto_vacuum = INCREMENTAL` is shrunk in small transactions, which need almost no free space. A database that release
0.9.0 or older created lacks that mode, and gets it when its content is replaced by a compact copy. Every change is an
ordinary transaction, so a crash loses nothing.

A database can commit on a disk without a free block if it has empty pages and its WAL restarts from the beginning.
"""

from __future__ import annotations

import logging
import shutil
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import NamedTuple

from dfs_core.db import page_checksums
from dfs_core.db.connection import replace_content, transaction, translate_errors
from dfs_core.db.page_usage import PageUsage, page_usage
from dfs_core.db.writer import ReconnectingWriter
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import StoreFull
from dfs_core.limits import KIB, MIB

_log = logging.getLogger(__name__)

STEP_BYTES = 512 * KIB  # released in one transaction
WORTHWHILE_BYTES = MIB  # less than this is not released
WAL_KEPT_BYTES = 4 * MIB  # enough for the largest batch of deletions
REBUILT_BYTES_MAX = 32 * MIB  # of pages in use, while the node runs: writes wait for the copy
_REBUILD_MARGIN_BYTES = 8 * MIB
READER_WAIT_MS = 200
_INCREMENTAL = 2  # a value of `PRAGMA auto_vacuum`


class UnusedBytes(NamedTuple):
    """The disk space that a database does not need, and the part of it that can be released while the node runs."""

    total_bytes: int
    releasable_bytes: int


def _room_for_copy(pages: PageUsage) -> int:
    """Return the space for holding the pages in use twice more: in the copy, and in the WAL."""
    return pages.used_bytes * 9 // 4 + _REBUILD_MARGIN_BYTES


class UnusedSpace:
    """Manages the unused space of a database whose only writer is `writer`, guarded by `lock`.

    All methods do blocking I/O, and raise StoreError if the file is unusable.
    """

    def __init__(self, writer: ReconnectingWriter, lock: AbstractContextManager[object]) -> None:
        self.writer = writer
        self._path = writer.path
        self._lock = lock
        self.wal_path = self._path.with_name(f"{self._path.name}-wal")
        self.copy_path = self._path.with_name(f"{self._path.name}.new")
        self.spare_bytes = 0  # of empty pages that are not released
        self.is_rewriting = False  # a `Rewrite` is running; it owns `copy_path`, and checkpoints the WAL

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Hold the writer's lock for the block, and raise its errors as StoreError."""
        with self._lock, translate_errors(self._path), translate_os_errors(self._path):
            yield

    def measure(self) -> UnusedBytes:
        """Return the unused space, without the spare pages."""
        if self.is_rewriting:  # that frees all of it
            return UnusedBytes(0, 0)
        with self.locked():
            pages = page_usage(self.writer, self._path)
            in_file, in_wal = self._excess_in_file(pages), self._excess_in_wal()
            can_shrink = self._is_incremental() or self._can_rebuild(pages)
        return UnusedBytes(in_file + in_wal, in_wal + (in_file if can_shrink else 0))

    def release_some(self) -> bool:
        """Return a part of the unused space to the file system. Returns False if no more can be released now."""
        with suppress(StoreFull), self.locked():
            pages = page_usage(self.writer, self._path)
            if self.is_rewriting or not (self._excess_in_file(pages) or self._excess_in_wal()):
                return False
            if not self.restart_wal():  # every further step would grow the WAL
                return False
            if not self._excess_in_file(pages) or not self._shrink_file(pages):
                self._shrink_wal()
                return False
            self.restart_wal()  # the checkpoint truncates the file
            return True
        return False

    def convert(self) -> None:
        """Rebuild a database of an older release, however large, if a quarter of it is unused. Call this at startup."""
        with suppress(StoreFull), self.locked():
            self.delete_copy()  # left by a crash
            pages = page_usage(self.writer, self._path)
            is_wasteful = self._excess_in_file(pages) > pages.used_bytes // 3
            if is_wasteful and not self._is_incremental() and self._has_room_for_copy(pages):
                self._rebuild()
                self._shrink_wal()

    def delete_copy(self) -> None:
        """Delete `copy_path` and the temporary files that are named after it."""
        with translate_os_errors(self.copy_path):
            for path in self._path.parent.iterdir():
                if path.name.startswith(self.copy_path.name):
                    path.unlink()

    def truncate_wal(self) -> bool:
        """Checkpoint and empty the WAL. Returns False if a reader still needs it. The caller must hold the lock."""
        with translate_errors(self._path), self._setting("busy_timeout", READER_WAIT_MS):
            return not self._pragma("wal_checkpoint(TRUNCATE)")

    def keep_spare(self) -> None:
        """Grow the file to `spare_bytes` of empty pages, and the WAL to the same size, if the disk has room."""
        with suppress(StoreFull), self.locked():
            unused_bytes = page_usage(self.writer, self._path).unused_bytes
            is_short = min(unused_bytes, self.wal_path.stat().st_size) < self.spare_bytes * 3 // 4
            has_room = is_short and shutil.disk_usage(self._path.parent).free > 2 * self.spare_bytes
            if has_room and not self.is_rewriting and self.restart_wal():
                with transaction(self.writer):  # random, since the file system may compress
                    self.writer.execute(f"CREATE TABLE spare AS SELECT randomblob({self.spare_bytes})")
                    self.writer.execute("DROP TABLE spare")
                self.restart_wal()

    def restart_wal(self) -> bool:
        """Checkpoint the WAL, so that the next transaction overwrites it. The caller must hold the lock.

        Returns False if a reader still needs the WAL, or if the database file has no room to grow.
        """
        with suppress(StoreFull), translate_errors(self._path), self._setting("busy_timeout", READER_WAIT_MS):
            return not self._pragma("wal_checkpoint(RESTART)")
        return False

    def _excess_in_file(self, pages: PageUsage) -> int:
        excess = pages.unused_bytes - self.spare_bytes
        return excess if excess >= WORTHWHILE_BYTES else 0

    def _excess_in_wal(self) -> int:
        excess = self.wal_path.stat().st_size - WAL_KEPT_BYTES
        return excess if excess >= WORTHWHILE_BYTES else 0

    def _shrink_file(self, pages: PageUsage) -> bool:
        # SQLite searches its list of empty pages for each page that it releases, so a long list makes a copy faster.
        if self._can_rebuild(pages) and (not self._is_incremental() or pages.unused_bytes > 4 * REBUILT_BYTES_MAX):
            self._rebuild()
        elif self._is_incremental():
            excess = self._excess_in_file(pages)
            step_bytes = excess if excess < WORTHWHILE_BYTES + STEP_BYTES else STEP_BYTES
            self.writer.execute(f"PRAGMA incremental_vacuum({step_bytes // self._pragma('page_size')})").fetchall()
        else:
            return False
        return True

    def _shrink_wal(self) -> None:
        if self._excess_in_wal() and self.restart_wal():
            with self._setting("journal_size_limit", WAL_KEPT_BYTES):  # it applies at the next commit
                self.writer.execute(f"PRAGMA user_version = {self._pragma('user_version')}")

    def _is_incremental(self) -> bool:
        return self._pragma("auto_vacuum") == _INCREMENTAL

    def _can_rebuild(self, pages: PageUsage) -> bool:
        return pages.used_bytes <= REBUILT_BYTES_MAX and self._has_room_for_copy(pages)

    def _has_room_for_copy(self, pages: PageUsage) -> bool:
        return shutil.disk_usage(self._path.parent).free >= _room_for_copy(pages)

    def _rebuild(self) -> None:
        _log.info("rebuilding %s to free its unused pages", self._path)
        self._replace_by_copy()
        self.restart_wal()

    def _replace_by_copy(self) -> None:
        """Replace the content by a compact copy. VACUUM would write its copy outside the data directory."""
        try:
            page_checksums.copy(self._path, self.copy_path)  # no fsync: a crash discards it
            replace_content(self.writer.connected(), self.copy_path)
        finally:
            self.copy_path.unlink(missing_ok=True)
            self.writer.execute("PRAGMA shrink_memory")  # the copy has filled the page cache

    def _pragma(self, name: str) -> int:
        return int(self.writer.execute(f"PRAGMA {name}").fetchall()[0][0])

    @contextmanager
    def _setting(self, name: str, value: int) -> Iterator[None]:
        before = self._pragma(name)
        self._pragma(f"{name} = {value}")
        try:
            yield
        finally:
            self._pragma(f"{name} = {before}")
