"""Replace the file of a database that is in use by a fresh copy, so that nothing is left of its deleted rows.

`PRAGMA secure_delete` would not do: when SQLite moves rows to another page, it may leave copies in the old one.

1. The rows are copied from a read snapshot. The writer continues, and its changes are recorded.
2. These changes are replayed onto the copy, until few are left.
3. The writer waits while the last ones are replayed, and the copy is renamed over the database.

**Crashes.** Only the rename affects the database. At that moment both files have the same rows and are fsynced, the
write-ahead log is durably empty, and no connection is open. The writer makes the rename durable before it continues.
Whichever file a crash leaves under the name is therefore complete, and no start needs anything else.
"""

from __future__ import annotations

import itertools
import math
import os
import shutil
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from blake3 import blake3

from dfs_core.autolock.encrypted_file import from_stored, to_stored
from dfs_core.db import page_checksums
from dfs_core.db.change_recorder import ChangeRecorder, replay
from dfs_core.db.connection import checkpoint_separately, translate_errors
from dfs_core.db.page_usage import page_usage
from dfs_core.db.unused_space import READER_WAIT_MS, UnusedSpace
from dfs_core.disk import fsync, presence
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import Refused, StoreError, StoreFull
from dfs_core.limits import KIB, MIB

STEP_BYTES = 8 * MIB  # of the copy between two fsyncs; a larger fsync would hold up those of the log
_FEW_CHANGES_BYTES = 64 * KIB
_LOCKED_PAGES_MAX = 4096  # no more of the write-ahead log is checkpointed while the writer waits
_MARGIN_BYTES = 8 * MIB
_HASH_BYTES = 32


class Rewrite:
    """One rewrite of a database. Call `advance` until it returns True, and `close` in any case. Both block."""

    def __init__(
        self,
        database: UnusedSpace,
        *,
        close_readers: Callable[[float], None] = lambda _: None,
        on_progress: Callable[[], None] = lambda: None,
    ) -> None:
        """`close_readers(wait_s)` closes the connections that are kept open between queries.

        `on_progress` is called often while the copy is made, without the writer's lock.
        """
        self._database = database
        self._writer = database.writer
        self._path = database.writer.path
        self._copy = database.copy_path
        self._close_readers = close_readers
        self._on_progress = on_progress
        self._recorder: ChangeRecorder | None = None
        self._backlog: deque[Path] = deque()  # files with the changes that the copy lacks, oldest first
        self._numbers = itertools.count()
        self._synced_bytes = 0
        self._advancing = threading.Lock()
        self._is_closed = False

    def advance(self) -> bool:
        """Bring the copy up to date, and put it in place. Returns False, and keeps it, if a reader prevents that.

        Raises StoreFull if the disk has no room for it, Refused if the schema has changed meanwhile, and StoreError on
        other failures. The database then still has all its rows, and only `close` may be called.
        """
        with self._advancing, translate_errors(self._path), translate_os_errors(self._path), ExitStack() as old_file:
            self._check_open()
            if self._recorder is None:
                self._prepare()
                self._report_progress()
                page_checksums.copy(self._path, self._copy, starting=self._recording(), on_progress=self._copied_some)
            if not self._catch_up():
                return False
            with self._database.locked():
                return self._swap(old_file)

    def close(self) -> None:
        """Interrupt `advance` if another thread runs it, and delete the temporary files."""
        self._is_closed = True
        with self._advancing:
            try:
                self._database.delete_copy()  # first, since `UnusedSpace` uses the same name
            finally:
                with self._database.locked():
                    self._database.is_rewriting = False
                    if self._recorder is not None:
                        self._recorder.close()

    def _check_open(self) -> None:
        if self._is_closed:
            raise Refused("state", f"the rewrite of {self._path.name} was cancelled")

    def _report_progress(self) -> None:
        self._check_open()
        self._on_progress()

    def _prepare(self) -> None:
        with self._database.locked():
            self._database.is_rewriting = True
            needed = page_usage(self._writer, self._path).used_bytes * 9 // 8 + _MARGIN_BYTES
        self._database.delete_copy()
        if shutil.disk_usage(self._path.parent).free < needed:
            raise StoreFull(f"rewriting {self._path.name} needs {needed // MIB + 1} MiB of free space")

    @contextmanager
    def _recording(self) -> Iterator[None]:
        """Record exactly the changes that follow the read snapshot, which the block takes."""
        with self._database.locked():
            self._start_recorder()
            yield

    def _start_recorder(self) -> None:
        self._recorder = ChangeRecorder(self._writer.connected(), self._path.name)

    def _copied_some(self) -> None:
        self._report_progress()
        size_bytes = self._copy.stat().st_size
        if size_bytes - self._synced_bytes >= STEP_BYTES:
            self._synced_bytes = size_bytes
            fsync.fsync_path(self._copy)
            self._save_changes()

    def _save_changes(self) -> None:
        """Move the recorded changes to the backlog, so that memory does not grow with the duration of the copy."""
        assert self._recorder is not None
        with self._database.locked():
            changes = self._recorder.take()
        if changes:
            path = self._copy.with_name(f"{self._copy.name}-{next(self._numbers)}")
            path.touch(mode=0o600)
            path.write_bytes(to_stored(path, blake3(changes).digest() + changes))
            self._backlog.append(path)

    def _saved_changes(self) -> Iterator[bytes]:
        """Yield and delete the present backlog. New changes form the next one."""
        for _ in range(len(self._backlog)):
            path = self._backlog.popleft()
            saved = from_stored(path, path.read_bytes())
            changes = saved[_HASH_BYTES:]
            if blake3(changes).digest() != saved[:_HASH_BYTES]:
                raise StoreError(f"{path} was damaged on the disk; check the disk")
            path.unlink()
            yield changes

    def _catch_up(self) -> bool:
        """Reduce the work of `_swap` for as long as that helps. Returns False if a reader has left it too much."""
        before = math.inf
        while True:
            self._save_changes()
            size_bytes = sum(path.stat().st_size for path in self._backlog)
            self._replay_backlog()
            fsync.fsync_path(self._copy)
            pages_left = checkpoint_separately(self._path)
            if size_bytes <= _FEW_CHANGES_BYTES or size_bytes >= before:
                return 0 <= pages_left <= _LOCKED_PAGES_MAX
            before = size_bytes

    def _replay_backlog(self) -> None:
        for changes in self._saved_changes():
            replay([changes], self._copy)
            if self._backlog:
                self._report_progress()
                self._save_changes()

    def _swap(self, old_file: ExitStack) -> bool:
        """Complete the copy and rename it. Returns False if a reader is left. The caller holds the writer's lock."""
        assert self._recorder is not None
        if not self._database.truncate_wal():
            return False
        fsync.fsync_path(self._database.wal_path)  # its old pages must never meet the new file
        replay(itertools.chain(self._saved_changes(), [self._recorder.take()]), self._copy)
        fsync.fsync_path(self._copy)
        self._recorder.close()
        with page_checksums.opening_lock(self._path):  # queries wait for this block, so it has no fsync
            self._close_readers(READER_WAIT_MS / 1000)
            self._writer.disconnect()
            is_unused = not presence.exists(self._database.wal_path)  # SQLite's proof that no connection is left
            if is_unused:
                with self._path.open("rb") as file:
                    self._copy.replace(self._path)
                    # Freeing the blocks of a large file takes long, so it stays open until the writer continues.
                    old_file.callback(os.close, os.dup(file.fileno()))
        if is_unused:
            self._writer.connected()  # here, since its next use may be in the event loop
        else:
            self._start_recorder()
        return is_unused
