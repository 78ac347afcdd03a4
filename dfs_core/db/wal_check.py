"""Detect commits that SQLite has dropped from a damaged write-ahead log (WAL).

SQLite silently treats the first damaged frame as the end of the WAL, and so drops all later commits. If every commit is
fsynced, damage can be told from a crash by what follows that end. A power cut leaves at most the one commit that was
being written. A process crash leaves either nothing, since the kernel keeps what was written, or one last frame without
its page.

    header   32 bytes: magic, version, page size, checkpoint, two salts, checksum of these
    frame    24 bytes: page number, pages in the file after a commit or 0, both salts, checksum; then the page

Frames left over from before the WAL was last reset have different salts. Each frame's checksum continues from the
checksum of the previous frame.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from pathlib import Path

from dfs_core.disk.damage_tolerant_open import data_end, open_file
from dfs_core.disk.whole_files import read_whole_text

_HEADER_BYTES, _FRAME_BYTES = 32, 24  # `_FRAME_BYTES` is the frame header, without the page
_CLOCK_ERROR_S = 60.0


def wal_checksum(data: bytes, before: tuple[int, int] = (0, 0), order: str = "<") -> tuple[int, int]:
    """Compute SQLite's WAL checksum of `data`: two interdependent sums of 32-bit words.

    `before` is the checksum to continue from, and `order` is the byte order in `struct` notation.
    """
    one, two = before
    numbers = struct.unpack(f"{order}{len(data) // 4}I", data)
    for even, odd in zip(numbers[::2], numbers[1::2], strict=True):
        one = (one + even + two) % 2**32
        two = (two + odd + one) % 2**32
    return one, two


def page_bytes_of(wal: Path) -> int | None:
    """Return the page size that a WAL declares, or None if it has no intact header."""
    try:
        with os.fdopen(open_file(wal), "rb", buffering=0) as file:
            header = file.read(_HEADER_BYTES)
    except OSError:
        return None
    if len(header) < _HEADER_BYTES:
        return None
    is_intact = wal_checksum(header[:24], order=">" if header[3] & 1 else "<") == _pair(header[24:])
    return (int.from_bytes(header[8:12], "big") or None) if is_intact else None


class Wal:
    """A reader for a raw WAL file, of which SQLite accepts only the first `frames` frames. The caller must close it."""

    def __init__(self, path: Path, page_bytes: int, frames: int) -> None:
        """Open the WAL at `path`. Raises OSError if it cannot be read."""
        self._file = open_file(path)
        self.size = data_end(self._file, 0)
        self._step, self._end = _FRAME_BYTES + page_bytes, _HEADER_BYTES + frames * (_FRAME_BYTES + page_bytes)
        header = os.pread(self._file, _HEADER_BYTES, 0)
        self._order = ">" if header[3:4] and header[3] & 1 else "<"
        self._salts = header[16:24]
        if (
            len(header) == _HEADER_BYTES
            and not frames
            and wal_checksum(header[:24], order=self._order) != _pair(header[24:])
        ):
            self._salts = os.pread(self._file, 8, _HEADER_BYTES + 8)  # damaged header: use the first frame's salts

    def close(self) -> None:
        os.close(self._file)

    def lost_commits(self) -> int:
        """Return the number of commits after the last frame that SQLite accepts."""
        found = 0
        for at in range(self._end, self.size, self._step):
            frame = os.pread(self._file, _FRAME_BYTES, at)
            found += frame[8:16] == self._salts and frame[4:8] != bytes(4)
        return found

    def pages(self, *, include_damaged: bool = True) -> Iterator[tuple[int, bytes]]:
        """Yield the page number and content of every committed page in order, including those that SQLite ignores."""
        commit: list[tuple[int, bytes]] = []
        for at in range(_HEADER_BYTES, self.size, self._step):
            frame = os.pread(self._file, self._step, at)
            if frame[8:16] == self._salts and len(frame) == self._step:
                if include_damaged or self._is_intact(frame, at):
                    commit.append((int.from_bytes(frame[:4], "big"), frame[_FRAME_BYTES:]))
                if frame[4:8] != bytes(4):
                    yield from commit
                    commit.clear()

    def ends_in_commit(self) -> bool:
        """Return whether the first frame with a wrong checksum is the last frame of a transaction (a commit frame).

        That is what a process leaves behind if it dies while writing that frame.
        """
        at = self._end
        while len(frame := os.pread(self._file, self._step, at)) == self._step and self._is_intact(frame, at):
            at += self._step
        return frame[4:8] != bytes(4)

    def _is_intact(self, frame: bytes, at: int) -> bool:
        """Return whether the checksum of the frame at offset `at` continues the one that is stored before it."""
        before = os.pread(self._file, 8, at - self._step + 16 if at > _HEADER_BYTES else 24)
        of_header = wal_checksum(frame[:8], _pair(before), self._order)
        return wal_checksum(frame[_FRAME_BYTES:], of_header, self._order) == _pair(frame[16:24])


def _pair(data: bytes) -> tuple[int, int]:
    one, two = struct.unpack(">2I", data)
    return one, two


def was_open_at_power_cut(database: Path) -> bool:
    """Return whether the machine may have gone down while `database` was open. Call this before it is opened again.

    Its directory must have been modified a moment ago.
    """
    try:
        wal = database.with_name(f"{database.name}-wal")
        return wal.stat().st_size > 0 and not written_since_boot(wal, database.parent)
    except OSError:  # closing the database has deleted its write-ahead log
        return False


def written_since_boot(path: Path, just_changed: Path) -> bool:
    """Return whether `path` was modified since the machine booted, so that no power cut can have undone a write.

    `just_changed` is any file that was modified a moment ago; its mtime serves as the current time. Returns False if
    the system does not report its boot time.
    """
    try:
        lines = read_whole_text(Path("/proc/stat")).splitlines()
    except OSError:
        return False
    boot_time = next((float(line.split()[1]) for line in lines if line.startswith("btime ")), float("inf"))
    return boot_time + _CLOCK_ERROR_S < path.stat().st_mtime <= just_changed.stat().st_mtime
