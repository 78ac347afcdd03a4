"""The cache that outlasts a mount, and that all of a user's mounts with `--keep-cache` share. It is not encrypted.

Each value is one file, which begins with a hash of the value and its name. A file that is damaged, incomplete or in the
wrong place therefore counts as missing, and nothing needs an fsync. The file `usage` holds the total size, and its lock
serializes writers. A writer adds to the total before it writes, so a killed mount can only leave it too high.

The cache exists only while a mount wants it: a service, or a directory with a file `wanted-…`, which was last mounted
by hand with that option. Up to 0.17.0, every mount used it, so nobody may want what such a mount has left.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from blake3 import blake3

from dfs_core.disk.whole_files import read_rest
from dfs_core.mount.disk_cache import DiskCache, has_room, make_directory, on_disk

_HASH_BYTES = 32
_NAME_LENGTH = 32
_TRIM_TO = 0.85  # of the limit; making room reads the whole directory, so it must be rare
_LOCK_WAIT_S = 1.0
_WANTED = "wanted-"


def note_wish(directory: Path, mount_point: Path, *, is_wanted: bool) -> None:
    """Record whether the cache in `directory` is wanted for `mount_point`, also while that is not mounted."""
    mark = directory / f"{_WANTED}{blake3(os.fsencode(mount_point)).hexdigest(8)}"
    with contextlib.suppress(OSError):
        if is_wanted:
            make_directory(directory)
            mark.touch()
        else:
            mark.unlink()


def delete_unless_wanted(directory: Path) -> None:
    """Delete the values in `directory`, unless `note_wish` has recorded a wish. The caller checks the services."""
    with contextlib.suppress(OSError):
        if not any(directory.glob(f"{_WANTED}*")):
            (directory / "usage").unlink(missing_ok=True)
            for path, _, _ in _files(directory):
                os.unlink(path)


class KeptCache(DiskCache):
    """One file for each value. The least recently used ones are deleted to stay within the limit."""

    def __init__(self, directory: Path, limit: int) -> None:
        super().__init__(directory, limit)
        self._was_locked_out = False
        self._counted = False  # the recorded total may be too low after a power cut, so each mount counts once
        self._writer.submit(self._write, [])  # applies a limit that is lower than the last one

    def _path(self, name: str) -> str:
        return f"{self._directory}/{blake3(name.encode()).hexdigest(_NAME_LENGTH // 2)}"

    def _read(self, name: str) -> bytes | None:
        try:
            with open(self._path(name), "rb", buffering=0) as file:
                digest, value = file.read(_HASH_BYTES), read_rest(file)
                with contextlib.suppress(OSError):
                    os.utime(file.fileno())
        except OSError:
            return None
        return value if digest == _digest(name, value) else None

    def _write(self, values: Sequence[tuple[str, bytes]]) -> None:
        with contextlib.suppress(OSError), self._locked_usage() as usage:
            recorded = os.pread(usage, 32, 0).strip()
            total = int(recorded) if self._counted and recorded.isdigit() else self._trim(self._limit)
            self._counted = True
            os.pwrite(usage, b"%32d" % total, 0)
            for name, value in values:
                size = on_disk(_HASH_BYTES + len(value))
                if size > self._limit or not has_room(usage, size):
                    continue
                if total + size > self._limit:
                    total = self._trim(int(self._limit * _TRIM_TO) - size)
                total += size
                os.pwrite(usage, b"%32d" % total, 0)
                self._write_file(name, value)

    @contextlib.contextmanager
    def _locked_usage(self) -> Iterator[int]:
        """Yield the descriptor of the locked file `usage`. Raises OSError if another mount does not release it."""
        if not os.path.isdir(self._directory):  # users may delete a cache at any time
            make_directory(self._directory)
        usage = os.open(self._directory / "usage", os.O_RDWR | os.O_CREAT, 0o600)
        try:
            self._lock(usage)
            yield usage
        finally:
            os.close(usage)

    def _lock(self, usage: int) -> None:
        """Lock the file. After a failure, fail without waiting, so that a suspended mount does not slow this one."""
        give_up_at = time.monotonic() + (0 if self._was_locked_out else _LOCK_WAIT_S)
        while True:
            try:
                fcntl.flock(usage, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._was_locked_out = False
                return
            except BlockingIOError:
                if time.monotonic() >= give_up_at:
                    self._was_locked_out = True
                    raise
                time.sleep(0.002)

    def _write_file(self, name: str, value: bytes) -> None:
        file = os.open(self._path(name), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        try:
            os.writev(file, [_digest(name, value), value])
        finally:
            os.close(file)

    def _trim(self, target: int) -> int:
        """Delete the least recently used values until at most `target` bytes are left, and return the total."""
        # One integer for each file, because a large cache has millions of them.
        files = sorted(used_ns << 32 | min(size, 0xFFFFFFFF) for _, used_ns, size in _files(self._directory))
        excess = sum(one & 0xFFFFFFFF for one in files) - target
        if excess <= 0 or not files:
            return target + excess
        for one in files:
            excess -= one & 0xFFFFFFFF
            newest_deleted_ns = one >> 32
            if excess <= 0:
                break
        total = 0
        for path, used_ns, size in _files(self._directory):
            if used_ns <= newest_deleted_ns:
                os.unlink(path)
            else:
                total += size
        return total if total <= max(target, 0) else self._trim(target)  # a reader has used a file meanwhile


def _files(directory: Path) -> Iterator[tuple[str, int, int]]:
    """Yield the path, the time of the last use and the size on disk of each value."""
    with os.scandir(directory) as entries:
        for entry in entries:
            if len(entry.name) == _NAME_LENGTH and entry.is_file():
                found = entry.stat()
                yield entry.path, found.st_mtime_ns, on_disk(found.st_size)


def _digest(name: str, value: bytes) -> bytes:
    return blake3(value, key=blake3(name.encode()).digest()).digest()
