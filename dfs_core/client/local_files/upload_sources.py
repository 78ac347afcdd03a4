"""Read and hash the content of an upload, and notice if its file changes meanwhile.

An upload takes its data from a `Source`: a `StreamSource` for an iterable of blocks, or a `FileSource` for a file. A
source raises an error at the end of its data if that data is incomplete or has changed, so the upload is not committed.

`open_file` reads a file's first block. The rest is read in one of three ways, and each ends in `_check_for_changes`:

- `blocks` yields the data, which the client sends to the node.
- `read_whole` reads a small file into memory, for a batch.
- A node on the same machine reads from `descriptor`, and the client then calls `check_read`.
"""

from __future__ import annotations

import asyncio
import os
import stat
import threading
import time
from collections.abc import AsyncIterable, AsyncIterator, Callable
from pathlib import Path
from typing import Protocol

from blake3 import blake3

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found, mtime_of
from dfs_core.client.local_files.symlink_following import open_followed
from dfs_core.errors import FileChanged, FileUnusable
from dfs_core.limits import CLIENT_BLOCK_BYTES, KIB
from dfs_core.model.history.file_version import stored_mode

_UNSIZED_READS_MAX = 10_000  # a file with a wrong `st_size` counts as endless after this many reads
_NO_DESCRIPTOR = -1
_HASH_SECTION_BYTES = 16 * CLIENT_BLOCK_BYTES  # hashed in one call of a thread, which cannot be cancelled
# The last bytes of a file are hashed to tell an append from an insertion. They must be more than the zeros at the end
# of a tar archive, which look the same after an insertion.
_END_BYTES = 64 * KIB


class Source(Protocol):
    """The data of an upload, with its size, mtime and mode.

    If a value is unknown, `size` is -1, `mode` is 0 and `mtime_ns` is the current time.
    """

    size: int
    mtime_ns: int
    mode: int

    def blocks(self) -> AsyncIterator[bytes]:
        """Yield all data once, in order. The caller may keep references to the blocks.

        Raises an exception if the data is incomplete or has changed while it was read.
        """
        ...

    async def close(self) -> None:
        """Close the source, also after a cancelled read. Idempotent."""
        ...


class StreamSource:
    """An upload source that reads from an async iterable of blocks. `size` is -1 if it is unknown."""

    def __init__(self, stream: AsyncIterable[bytes], *, size: int, mtime_ns: int, mode: int) -> None:
        self.size = size
        self.mtime_ns = mtime_ns
        self.mode = mode
        self._stream = stream

    async def blocks(self) -> AsyncIterator[bytes]:
        sent = 0
        async for block in self._stream:
            sent += len(block)
            yield block
        if self.size not in (-1, sent):
            raise FileChanged(f"the upload's stream ended after {sent} of {self.size} bytes; nothing was stored")

    async def close(self) -> None:
        close_stream = getattr(self._stream, "aclose", None)
        if close_stream is not None:
            await close_stream()


class FileSource:
    """An upload source for a regular file, or for the target path of a symlink. Use `open_file` or `open_found`.

    Before its upload, a source is in one of two states:

    - *In memory*: `first_block` is the whole content, and no file is open. This holds for a symlink, for a file smaller
      than CLIENT_BLOCK_BYTES, and after `read_whole`. The file has been checked for changes already.
    - *Open*: `first_block` is only the beginning. `blocks` reads the rest from the descriptor.

    A file is uploaded with the length that it had when reading began. If a program writes to it during the upload, the
    uploaded part is read again. The upload succeeds if that part is unchanged, as in a log file that has only grown.
    Otherwise FileChanged is raised. If a rename replaces the file, the old file is still read to its end.
    """

    def __init__(
        self, path: Path | str, descriptor: int, file_stat: os.stat_result, first_block: bytes, *, began_ns: int
    ) -> None:
        """Wrap an open file. Without a descriptor (-1), `first_block` is the whole content. Does blocking I/O."""
        self._path = path  # may be a str, since building a `Path` takes as long as reading a small file
        self.descriptor = descriptor  # callers may read from it instead of through `blocks`; -1 once closed
        self._lock = threading.Lock()  # guards the descriptor: after a cancellation, a thread may still be reading
        self.first_block = first_block
        self._is_in_memory = descriptor == _NO_DESCRIPTOR

        # The file as it was when reading began:
        self.began_ns = began_ns  # on this machine's clock
        self.file_stat = file_stat
        self.size = len(first_block) if self._is_in_memory else file_stat.st_size
        self.mtime_ns = mtime_of(file_stat)
        self.mode = stored_mode(file_stat.st_mode)
        is_large = not self._is_in_memory and self.size >= CLIENT_BLOCK_BYTES
        self._end_hash = _hash_end(descriptor, self.size) if is_large else None  # see _END_BYTES

        # What reading finds out:
        self._hasher: blake3 | None = None  # of the blocks read so far; small files are hashed only on demand
        self._digest_before_upload: bytes | None = None  # the result of `hash_ahead`, if that was called
        self.touched = False  # the file was modified during the upload, but the uploaded part is the same
        self.grown = False  # it is `touched`, and longer than before

        # Set by the caller:
        self._on_hash: Callable[[str], None] = lambda content_hash: None  # see `when_hashed`
        self.similar_key = ""  # for `delta_upload`: a stored file to use as the base if the upload's own key has none

    @property
    def path(self) -> Path:
        return Path(self._path)

    @path.setter
    def path(self, path: Path) -> None:
        self._path = path

    def release(self) -> None:
        """Close the file without checking it. Idempotent."""
        with self._lock:
            if self.descriptor != _NO_DESCRIPTOR:
                os.close(self.descriptor)
                self.descriptor = _NO_DESCRIPTOR

    async def close(self) -> None:
        self.release()

    # -- Reading

    async def blocks(self) -> AsyncIterator[bytes]:
        if self._is_in_memory:
            if self.first_block:
                yield self.first_block
            return
        block = self.first_block
        hasher = blake3(block)
        self._hasher = hasher
        sent = len(block)
        while block:
            next_block = asyncio.ensure_future(asyncio.to_thread(self._read_and_hash, sent, hasher))  # read ahead
            try:
                yield block
            except BaseException:
                next_block.cancel()
                raise
            block = await next_block
            sent += len(block)
        await asyncio.to_thread(self._check_and_report_hash, sent, hasher.digest())

    def rewind(self) -> None:
        """Forget what `blocks` has read. Its next call starts at the beginning in any case."""
        self._hasher = None

    def read_whole(self) -> None:
        """Read the whole file into `first_block`, check that it has not changed, and close it. Does blocking I/O."""
        if self._is_in_memory:
            return
        parts = [self.first_block]
        done = len(self.first_block)
        while done < self.size and (block := self.read_at(done, CLIENT_BLOCK_BYTES)):
            parts.append(block)
            done += len(block)
        self.first_block = b"".join(parts)
        self._hasher = None
        self.check_and_close()

    def read_at(self, offset: int, length: int) -> bytes:
        """Read a range of the file without affecting `blocks`. Does blocking I/O."""
        with self._lock, translate_read_errors(self._path):
            if self._is_in_memory:
                return self.first_block[offset : offset + length]
            return os.pread(self.descriptor, min(length, self.size - offset), offset)

    def _read_and_hash(self, offset: int, hasher: blake3) -> bytes:
        """Read the block at `offset`, and add it to `hasher`.

        The two are arguments and not attributes, because a cancelled read may still run after `rewind`.
        """
        block = self.read_at(offset, CLIENT_BLOCK_BYTES)
        hasher.update(block)
        return block

    # -- Hashing

    async def hash_ahead(self) -> str:
        """Read the file ahead of the upload and return its BLAKE3 hash in hexadecimal, without affecting `blocks`."""
        hasher = blake3()

        def hash_section(start: int) -> None:
            for offset in range(start, min(start + _HASH_SECTION_BYTES, self.size), CLIENT_BLOCK_BYTES):
                hasher.update(self.read_at(offset, CLIENT_BLOCK_BYTES))

        for start in range(0, self.size, _HASH_SECTION_BYTES):
            await asyncio.to_thread(hash_section, start)
        self._digest_before_upload = hasher.digest()
        return hasher.hexdigest()

    def content_hash(self) -> str:
        """Return the BLAKE3 hash of the blocks read so far, in hexadecimal."""
        if self._hasher is None:
            self._hasher = blake3(self.first_block)
        return self._hasher.hexdigest()

    def when_hashed(self, on_hash: Callable[[str], None]) -> None:
        """Call `on_hash` with the hash of the whole content, before an upload of it can be committed.

        The call is made at once if the file has been read already, and otherwise in a worker thread. It may block.
        """
        if self._is_in_memory:
            on_hash(self.content_hash())
        else:
            self._on_hash = on_hash

    # -- Checking that the file has not changed

    async def check_read(self, content_hash: str) -> None:
        """Check that the file did not change while the node read it through a passed descriptor.

        `content_hash` is the BLAKE3 hash of the data that the node read. Raises FileChanged if the file now differs.
        """
        await asyncio.to_thread(self._check_and_report_hash, self.size, bytes.fromhex(content_hash))

    def check_and_close(self) -> None:
        """Finish reading a file that fits in `first_block`: check that it has not changed, and close it."""
        try:
            self._check_for_changes(bytes_read=len(self.first_block))
            self._is_in_memory = True
        finally:
            self.release()

    def _check_and_report_hash(self, bytes_read: int, digest: bytes) -> None:
        self._check_for_changes(bytes_read, digest)
        self._on_hash(digest.hex())

    def _check_for_changes(self, bytes_read: int, digest: bytes | None = None) -> None:
        """Raise FileChanged unless the file still begins with the data that was read. Does blocking I/O.

        `digest` is the hash of that data. Without it, `first_block` is hashed, but only if the file was modified.
        If the file was modified and that data is intact, this sets `touched` and `grown`.
        """
        with self._lock, translate_read_errors(self._path):
            current_stat = os.fstat(self.descriptor)
            if bytes_read != self.size or current_stat.st_size < self.size:
                raise file_changed_error(self.path)
            if _stat_unchanged(self.file_stat, current_stat):
                return
            if digest is None:
                digest = bytes.fromhex(self.content_hash())
            has_grown = current_stat.st_size > self.size
            if self._content_has_changed(digest, has_grown=has_grown):
                raise file_changed_error(self.path)
            self.touched = True
            self.grown = has_grown

    def _content_has_changed(self, digest: bytes, *, has_grown: bool) -> bool:
        """Return whether a write has changed the part that was uploaded with the hash `digest`. Does blocking I/O."""
        if has_grown and self._end_hash is not None and self._end_hash != _hash_end(self.descriptor, self.size):
            return True  # its old end has moved, so it was not merely appended to, and would be stored cut off
        if self._digest_before_upload is not None and self._digest_before_upload != digest:
            return True  # it changed between `hash_ahead` and the upload's own read
        return _hash_beginning(self.descriptor, self.size) != digest  # it changed after the upload's read


def _stat_unchanged(before: os.stat_result, now: os.stat_result) -> bool:
    """Return whether two stat results show an unchanged file. The ctime is included because the mtime can be set."""
    return (before.st_size, before.st_mtime_ns, before.st_ctime_ns) == (now.st_size, now.st_mtime_ns, now.st_ctime_ns)


def _hash_beginning(descriptor: int, size: int) -> bytes:
    hasher = blake3()
    offset = 0
    while block := os.pread(descriptor, min(CLIENT_BLOCK_BYTES, size - offset), offset):
        hasher.update(block)
        offset += len(block)
    return hasher.digest()


def _hash_end(descriptor: int, size: int) -> bytes:
    """Return the hash of the last bytes before the offset `size`."""
    length = min(size, _END_BYTES)
    return blake3(os.pread(descriptor, length, size - length)).digest()


def file_changed_error(path: Path) -> FileChanged:
    return FileChanged(f"{path}: changed while it was read; nothing was stored. Try again when it is not in use")


class translate_read_errors:  # noqa: N801 - named like a function; a generator would be three times slower
    """A context manager that converts an OSError to FileUnusable."""

    def __init__(self, path: Path | str) -> None:
        self._path = path

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, OSError):
            raise FileUnusable(str(self._path), error.strerror or str(error)) from error


async def hash_file(path: Path | str, progress: Callable[[int], None] | None = None) -> str:
    """Return the BLAKE3 hash of a file in hexadecimal, in the same form as `KeyEntry.hash`.

    `progress` is called with the number of bytes read. Raises FileUnusable if the file cannot be read, and FileChanged
    if it changes while it is read.
    """
    source = await open_file(Path(path))
    try:
        return await hash_source(source, progress)
    finally:
        await source.close()


async def hash_source(source: FileSource, progress: Callable[[int], None] | None = None) -> str:
    """Read all of `source` and return its BLAKE3 hash in hexadecimal. `progress` and errors: see `hash_file`."""
    done = 0
    async for block in source.blocks():
        done += len(block)
        if progress is not None:
            progress(done)
    return source.content_hash()


async def open_file(path: Path) -> FileSource:
    """Open a regular file for upload, following symlinks.

    Raises FileUnusable if it cannot be read or is not a regular file. A fifo or socket is rejected without blocking.
    """
    with disk.unconfined():  # the user has named this path
        return await asyncio.to_thread(open_file_blocking, path)


async def open_found(found: Found) -> FileSource:
    """Open a file that `walk` returned. The content of a symlink is its target path."""
    return await asyncio.to_thread(open_found_blocking, found)


def open_found_blocking(found: Found) -> FileSource:
    """Open a file or symlink that `walk` returned, like `open_found`. Does blocking I/O."""
    path = Path(found.path)
    return _open_symlink(path) if stat.S_ISLNK(found.facts.st_mode) else open_file_blocking(path, found.facts)


def open_file_blocking(path: Path | str, expected: os.stat_result | None = None) -> FileSource:
    """Open a regular file for upload, like `open_file`. Does blocking I/O.

    `expected` is an earlier stat result of the file. Within `confined_to`, a symlink must still lead to that file.
    """
    began_ns = time.time_ns()
    with translate_read_errors(path):
        descriptor = open_followed(path, expected=expected)
        try:
            file_stat = _stat_regular_file(path, descriptor)
            first_block = _read_first_block(descriptor, file_stat.st_size)
            content = _content_if_size_is_wrong(path, descriptor, file_stat.st_size, first_block)
            if content is None:
                source = FileSource(path, descriptor, file_stat, first_block[: file_stat.st_size], began_ns=began_ns)
        except BaseException:
            os.close(descriptor)
            raise
        if content is not None:
            os.close(descriptor)
            return FileSource(path, _NO_DESCRIPTOR, file_stat, content, began_ns=began_ns)
        if source.size < CLIENT_BLOCK_BYTES:
            source.check_and_close()
        return source


def _stat_regular_file(path: Path | str, descriptor: int) -> os.stat_result:
    file_stat = os.fstat(descriptor)
    if not stat.S_ISREG(file_stat.st_mode):
        is_directory = stat.S_ISDIR(file_stat.st_mode)
        raise FileUnusable(str(path), "is a directory; store it with -r" if is_directory else "not a regular file")
    return file_stat


def _read_first_block(descriptor: int, reported_size: int) -> bytes:
    length = min(reported_size, CLIENT_BLOCK_BYTES)
    return os.read(descriptor, length or CLIENT_BLOCK_BYTES)  # a file of size 0 may have content too


def _content_if_size_is_wrong(
    path: Path | str, descriptor: int, reported_size: int, first_block: bytes
) -> bytes | None:
    """Return the whole content of a file that is not as long as it reports, as in /proc and /sys. Otherwise None."""
    if not first_block or len(first_block) == min(reported_size, CLIENT_BLOCK_BYTES):
        return None
    content = _read_rest(path, descriptor, first_block)
    current_size = os.fstat(descriptor).st_size
    is_changing = current_size != reported_size or current_size == len(content)  # left to `_check_for_changes`
    return None if is_changing else content


def _open_symlink(path: Path) -> FileSource:
    began_ns = time.time_ns()
    with translate_read_errors(path):
        return FileSource(path, _NO_DESCRIPTOR, disk.lstat(path), os.fsencode(disk.readlink(path)), began_ns=began_ns)


def _read_rest(path: Path | str, descriptor: int, first: bytes) -> bytes:
    """Read to the end of a file whose `st_size` may be wrong, and return its whole content including `first`."""
    parts = [first]
    while block := os.read(descriptor, CLIENT_BLOCK_BYTES):
        parts.append(block)
        if len(parts) > _UNSIZED_READS_MAX:
            raise FileUnusable(
                str(path), "reports no size and seems to be endless; pipe a part of it to 'dfs-core put - --key KEY'"
            )
    return b"".join(parts)
