"""Finds commits in SQLite's write-ahead log (WAL) that SQLite does not read any more.

SQLite ends a WAL in silence at the first damaged frame, and so drops all later commits. What this looks like after a
crash, if every commit is synced: a power cut leaves at most the commit that was being written. The end of a process
leaves nothing, since the system keeps what it wrote, or a last frame whose page was not written any more.

    header   32 bytes: magic, version, page size, checkpoint, two salts, checksum of these
    frame    24 bytes: page number, pages in the file after a commit or 0, both salts, checksum; then the page

Frames of an earlier use of the file have other salts. A frame's checksum includes that of the frame before it.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from pathlib import Path

from dfs_core.disk.safe_open import data_end, open_file

_HEADER_BYTES, _FRAME_BYTES = 32, 24  # the latter without the page
_CLOCK_ERROR_S = 60.0


def add_up(data: bytes, before: tuple[int, int] = (0, 0), order: str = "<") -> tuple[int, int]:
    """SQLite's checksum: two sums of 32-bit numbers, each of which includes the other."""
    one, two = before
    numbers = struct.unpack(f"{order}{len(data) // 4}I", data)
    for even, odd in zip(numbers[::2], numbers[1::2], strict=True):
        one = (one + even + two) % 2**32
        two = (two + odd + one) % 2**32
    return one, two


class Wal:
    """A WAL of which SQLite reads the first `frames` frames. Close it."""

    def __init__(self, path: Path, page_bytes: int, frames: int) -> None:
        """OSError."""
        self._file = open_file(path)
        self.size = data_end(self._file, 0)
        self._step, self._end = _FRAME_BYTES + page_bytes, _HEADER_BYTES + frames * (_FRAME_BYTES + page_bytes)
        header = os.pread(self._file, _HEADER_BYTES, 0)
        self._order = ">" if header[3:4] and header[3] & 1 else "<"
        self._salts = header[16:24]
        if len(header) == _HEADER_BYTES and not frames and add_up(header[:24], order=self._order) != _pair(header[24:]):
            self._salts = os.pread(self._file, 8, _HEADER_BYTES + 8)  # the header is wrong: those of the first frame

    def close(self) -> None:
        """Close the file."""
        os.close(self._file)

    def lost_commits(self) -> int:
        """The number of commits behind the end."""
        found = 0
        for at in range(self._end, self.size, self._step):
            frame = os.pread(self._file, _FRAME_BYTES, at)
            found += frame[8:16] == self._salts and frame[4:8] != bytes(4)
        return found

    def pages(self) -> Iterator[tuple[int, bytes]]:
        """The number and content of each page of all commits, in order, also behind the end."""
        commit: list[tuple[int, bytes]] = []
        for at in range(_HEADER_BYTES, self.size, self._step):
            frame = os.pread(self._file, self._step, at)
            if frame[8:16] == self._salts and len(frame) == self._step:
                commit.append((int.from_bytes(frame[:4], "big"), frame[_FRAME_BYTES:]))
                if frame[4:8] != bytes(4):
                    yield from commit
                    commit.clear()

    def ends_in_commit(self) -> bool:
        """Whether the first wrong frame ends a commit, as if the process had ended while it wrote this frame."""
        at = self._end
        before = os.pread(self._file, 8, at - self._step + 16 if at > _HEADER_BYTES else 24)
        while len(frame := os.pread(self._file, self._step, at)) == self._step:
            expected = add_up(frame[_FRAME_BYTES:], add_up(frame[:8], _pair(before), self._order), self._order)
            if expected != _pair(frame[16:24]):
                break
            before, at = frame[16:24], at + self._step
        return frame[4:8] != bytes(4)


def _pair(data: bytes) -> tuple[int, int]:
    one, two = struct.unpack(">2I", data)
    return one, two


def written_since_boot(path: Path, just_changed: Path) -> bool:
    """Whether a file was changed after the machine was started, so that no power cut can have undone a change.

    `just_changed`: any file that was changed a moment ago. False if the system does not tell when it was started.
    """
    try:
        facts = Path("/proc/stat").read_text().splitlines()
    except OSError:
        return False
    started = next((float(line.split()[1]) for line in facts if line.startswith("btime ")), float("inf"))
    return started + _CLOCK_ERROR_S < path.stat().st_mtime <= just_changed.stat().st_mtime
