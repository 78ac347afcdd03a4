"""Download one file or symlink, either as a verified stream or to a local path.

`Retrieval` is one download request and its stream of bytes. Two things build on it:

- `retrieve_to` downloads to a path. It chooses the final name, and `_retrieve_file` opens a temporary file. `_receive`
  fills that file, and `_finish` verifies and renames it. `_resume` continues a temporary file that has data already.
  If reused local data spoils the hash, `_restart` downloads the whole file once more.
- `PipeDownload` writes into a pipe or device, from which nothing can be taken back.

The node verifies every chunk. The client also verifies the BLAKE3 hash of the whole file against the hash recorded at
upload; a local node that writes the whole file calculates it for the client. A byte range has no hash, so only its
length is checked.

A remote node can send a file as a delta. It then leaves out the blocks that a local file, the *base*, has already.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from itertools import cycle
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, NamedTuple, Self

import msgspec
from blake3 import blake3

from dfs_core.client.connections.connection import uses_deltas
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.local_files.partial_files import Afterwards, PartialFile
from dfs_core.client.local_files.safe_renames import FinalName
from dfs_core.client.local_files.sqlite_files import has_database_size, is_database
from dfs_core.client.transfers import rate_limit
from dfs_core.client.transfers.download_blocks import DownloadBlocks
from dfs_core.client.transfers.download_symlinks import CreatedSymlink, make_symlink
from dfs_core.client.transfers.download_target import Target, has_content, has_metadata, resolve_target
from dfs_core.encoding.control_messages import FileMoved, KeyEntry, RetrieveFile
from dfs_core.errors import (
    Cancelled,
    FileThere,
    FileUnusable,
    IntegrityError,
    NodeNotRunning,
    PeerTimeout,
    PeerUnreachable,
    RemoteProtocolError,
)
from dfs_core.limits import CLIENT_BLOCK_BYTES, CLIENT_REPLY_TIMEOUT_S, REQUEST_TIMEOUT_S
from dfs_core.transport.fd_passing import OFFSET_BYTES, can_pass_file, pass_file

if TYPE_CHECKING:
    from dfs_core.client.transfers.delta_download import LocalBase
    from dfs_core.client.transfers.upload import Progress
    from dfs_core.transport.delta_stream import ReadInto
    from dfs_core.transport.exchange import Exchange
    from dfs_core.transport.link import Link


SYMLINK_TARGET_BYTES_MAX = 4095  # the longest symlink target, which is the maximum length of a path
_INLINE_HASH_BYTES_MAX = 64 * 1024  # up to this size, hashing inline is faster than handing the block to a thread
_HASH_PREFIX = "b3:"
_HASH_DIGITS = 64


class Retrieved(NamedTuple):
    """The result of downloading a file to `path`.

    - `stale`: no leader confirmed that this is the current version.
    - `skipped`: a file already existed, and nothing was transferred.
    - `replaced`: an existing file was replaced.
    - `differs`: the existing file has the right content, but a different mtime or permissions.
    - `renamed`: the file system does not support the original name, so `path` has a substitute name.
    """

    entry: KeyEntry
    path: Path
    length: int  # size of the file or range in bytes
    resumed: int  # bytes reused from an interrupted download
    stale: bool
    skipped: bool = False
    replaced: bool = False
    differs: bool = False
    renamed: bool = False


def request_for(name: str, *, version: int = 0, start: int = 0, end: int = -1) -> RetrieveFile:
    """Build the download request for `name`: either a key, or "b3:" followed by a BLAKE3 hash in hexadecimal."""
    if not isinstance(name, str):
        raise TypeError(f"the key must be a str, not {name!r}")
    digits = name.removeprefix(_HASH_PREFIX)
    if name.startswith(_HASH_PREFIX) and len(digits) == _HASH_DIGITS and set(digits.lower()) <= set("0123456789abcdef"):
        return RetrieveFile(hash=digits.lower(), start=start, end=end)
    return RetrieveFile(key=name, version=version, start=start, end=end)


async def open_stream(exchange: Exchange, length: int, *, delta: bool, base: LocalBase | None = None) -> ReadInto:
    """Return the function that reads the `length` bytes of a download. `delta` says whether it is a delta."""
    reader = rate_limit.StreamReader(exchange, length)
    if not delta:
        return reader.read_into
    from dfs_core.client.transfers.delta_download import open_decoder  # imported late: local clients do not need zstd

    return (await open_decoder(exchange, reader, base)).read_into


def _reused_buffers(size: Callable[[], int]) -> Iterator[memoryview]:
    """Yield three buffers in turn: one receives, one is hashed, and one is with the caller. Each has `size()` bytes."""
    buffers = [memoryview(b"")] * 3
    for turn in cycle(range(len(buffers))):
        if len(buffers[turn]) != (wanted := size()):
            buffers[turn] = memoryview(bytearray(wanted))
        yield buffers[turn]


class Retrieval:
    """A download in progress. Use it in `async with` and iterate over its blocks; leaving early cancels it.

    The iteration ends normally only if all data arrived and, for a whole file, the hash matches. If the hash does not
    match, IntegrityError is raised after the last block, and the caller must discard the data.
    """

    entry: KeyEntry
    stale: bool
    start: int
    length: int
    content: bytes = b""  # all data, already verified, if it was small enough to come with the reply

    def __init__(self, link: Link, request: RetrieveFile, *, base: LocalBase | None = None) -> None:
        """Prepare the download. The node does not send the blocks that `base` has."""
        if uses_deltas(link):
            request = msgspec.structs.replace(request, delta=True, base_size=base.size if base else 0)
        if rate := rate_limit.current_rate():  # content inside the reply could not wait for its turn
            request = msgspec.structs.replace(request, rate=rate, at_once=False)
        self._link = link
        self._request = request
        self.base = base
        self._read: ReadInto | None = None
        self._exchange: Exchange | None = None
        self._remaining = 0  # the announced bytes that have not arrived yet
        self._unread = memoryview(b"")  # the part of `content` that has not been read yet
        self._node_waiting = False  # the node is waiting for the client to choose between a passed file and the stream

    async def __aenter__(self) -> Self:
        await rate_limit.wait_for_turn(files=1)
        exchange = self._exchange = await self._link.open(self._request, timeout_s=REQUEST_TIMEOUT_S)
        try:
            reply = await exchange.reply(timeout_s=CLIENT_REPLY_TIMEOUT_S)
        except BaseException:
            await self.stop()
            raise
        self.entry = reply.entry
        self.stale = reply.stale
        self.start = reply.start
        self.length = reply.length
        self._node_waiting = reply.waits
        self._remaining = reply.length
        if reply.content:
            self._remaining -= len(reply.content)
            self._check_end(blake3(reply.content))
            self.content = reply.content
            self._unread = memoryview(reply.content)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.stop()

    async def stop(self) -> None:
        """Cancel the download. Idempotent."""
        if self._exchange is not None:
            await self._exchange.reset(Cancelled("the client stopped the download"))

    async def read_into(self, buffer: memoryview) -> int:
        """Read the next bytes into `buffer` and return their number, or 0 at the end.

        Raises RemoteProtocolError if the node sends more or fewer bytes than it announced.
        """
        assert self._exchange is not None
        if self._unread:
            size = min(len(buffer), len(self._unread))
            buffer[:size] = self._unread[:size]
            self._unread = self._unread[size:]
            return size
        if self._node_waiting:
            self._node_waiting = False
            await self._exchange.finish()  # no file is passed, so the node sends the stream
        self._read = self._read or await open_stream(
            self._exchange, self.length, delta=self._request.delta, base=self.base
        )
        self._exchange.widen_window(2 * len(buffer))  # the node may send two blocks ahead
        size = await self._read(buffer)
        self._remaining -= size
        has_ended = size < len(buffer)
        if self._remaining < 0 or (has_ended and self._remaining):
            raise self._wrong_length_error()
        return size

    async def append_to(self, partial: PartialFile, progress: Progress | None) -> bool:
        """Pass the temporary file `partial` to the node, so that the node appends the data to it directly.

        Returns False if that is not possible; the caller must then read the data from the stream.
        """
        assert self._exchange is not None
        if not self._node_waiting:
            return False
        # A hung node keeps the file locked and may still write to it. No download could resume it, so discard it.
        async with pass_file(self._link, partial.descriptor, partial.target, on_not_released=partial.discard) as token:
            if not token:
                return False
            self._node_waiting = False
            end = partial.size + self.length
            await self._exchange.send(token + partial.size.to_bytes(OFFSET_BYTES), last=True)
            while isinstance(report := await self._exchange.interim(), FileMoved):
                if report.hash:  # the node has hashed the data, so the client need not read it back
                    await asyncio.to_thread(partial.accept_written, report.done, report.hash)
                else:
                    await asyncio.to_thread(partial.hash_appended, min(report.done, end))
                if progress is not None:
                    progress(partial.size)
        if partial.size != end:
            raise RemoteProtocolError(
                f"malformed reply: the node announced {self.length} bytes but wrote a different amount"
            )
        return True

    @property
    def whole(self) -> bool:
        """True if the download covers the whole file, so that its hash can be verified."""
        return self.start == 0 and self.length == self.entry.size

    async def __aiter__(self) -> AsyncIterator[bytes]:
        if self.content:
            if self._unread:
                yield bytes(self._unread)
                self._unread = memoryview(b"")
            return
        hasher = blake3() if self.whole else None
        buffer = bytearray(min(CLIENT_BLOCK_BYTES, max(self.length, 1)))
        while size := await self.read_into(memoryview(buffer)):
            block = bytes(memoryview(buffer)[:size])
            hashing = None if hasher is None else _start_hashing(hasher, block)
            if hashing is not None:
                await hashing
            yield block
        if hasher is not None:
            check_received(self.entry, hasher.hexdigest())

    async def views(self, block_bytes: Callable[[], int] = lambda: CLIENT_BLOCK_BYTES) -> AsyncIterator[memoryview]:
        """Yield the blocks as views of reused buffers. Each view is valid only until the next one is requested.

        Unlike plain iteration, this withholds the last block until the hash has been verified. `block_bytes` returns
        the size of the next block. The download needs five times that much memory: three buffers, and the two blocks
        that the node may send ahead (see `read_into`).
        """
        if self.content:
            async for content in self:
                yield memoryview(content)
            return
        hasher = blake3() if self.whole else None
        buffers = _reused_buffers(lambda: min(block_bytes(), max(self.length, 1)))
        # While one block arrives, the block before it is hashed, and the one before that is with the caller.
        arriving = next(buffers)
        previous_block = memoryview(b"")
        reading = asyncio.ensure_future(self.read_into(arriving))
        try:
            while size := await reading:
                block = arriving[:size]
                arriving = next(buffers)
                reading = asyncio.ensure_future(self.read_into(arriving))
                hashing = None if hasher is None else _start_hashing(hasher, block)
                if previous_block:
                    yield previous_block
                if hashing is not None:
                    await hashing
                previous_block = block
            if hasher is not None:
                check_received(self.entry, hasher.hexdigest())
            if previous_block:
                yield previous_block
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)

    def _check_end(self, hasher: blake3) -> None:
        """Check that the download is complete and intact.

        Raises RemoteProtocolError if its length is wrong, and IntegrityError if a whole file has the wrong hash.
        """
        if self._remaining:
            raise self._wrong_length_error()
        if self.whole:
            check_received(self.entry, hasher.hexdigest())

    def _wrong_length_error(self) -> RemoteProtocolError:
        received = self.length - self._remaining
        return RemoteProtocolError(f"malformed reply: the node announced {self.length} bytes and sent {received}")


def _start_hashing(hasher: blake3, block: bytes | memoryview) -> asyncio.Future[blake3] | None:
    """Add `block` to the hash. A large block is hashed in a thread, and the caller must await the returned future."""
    if len(block) <= _INLINE_HASH_BYTES_MAX:
        hasher.update(block)
        return None
    return asyncio.get_running_loop().run_in_executor(None, hasher.update, block)


def check_received(entry: KeyEntry, digest: str) -> None:
    """Raise IntegrityError if `digest`, the hash of the received data, differs from the stored file's hash."""
    if digest != entry.hash:
        raise IntegrityError(
            f"{entry.key!r}: the received data is corrupt (expected hash {entry.hash[:16]}…); do not use it"
        )


# Calls a function with the client's connection, and retries with a new connection if that one is lost.
ReconnectingRunner = Callable[[Callable[["Link"], Awaitable[Retrieved]]], Awaitable[Retrieved]]


async def retrieve_to(
    link: Link,
    request: RetrieveFile,
    place: Place,
    progress: Progress | None,
    *,
    with_reconnect: ReconnectingRunner,
    follow: bool = True,
    afterwards: Afterwards | None = None,
) -> Retrieved:
    """Download a file or byte range to `place`. An interrupted download of a whole file is resumed.

    On success the file has been verified and fsynced and has the stored mtime and permissions, or it was skipped. After
    a failure or cancellation the target is unchanged, and the received part of a whole file is kept in a hidden file
    for the next attempt.

    If the target is a device or fifo, the data is written into it, and `with_reconnect` handles lost connections. A
    stored symlink is recreated as a symlink. With `follow=False`, a symlink at the target is itself replaced, instead
    of the file that it points to. Callers that download many files should share one `afterwards`.

    Raises IntegrityError if the data does not match the stored hash (the data is deleted), FileThere if the name is
    taken, and FileUnusable if the disk is full or permission is denied.
    """
    follow = follow and place.if_exists is IfExists.REPLACE
    afterwards = afterwards or Afterwards()
    is_whole = request.start == 0 and request.end == -1
    # Offer to pass the temporary file to a local node, which then writes and hashes the data itself.
    lends = can_pass_file(link) and not rate_limit.is_limited()
    file_request = msgspec.structs.replace(request, lends=lends, hashes=True)
    base_path = (place.similar or place.path) if is_whole and uses_deltas(link) else None
    async with _local_base(base_path, follow) as base, Retrieval(link, file_request, base=base) as retrieval:
        is_link = request.key and stat.S_ISLNK(retrieval.entry.mode)  # a request by hash always returns the content
        if is_whole and is_link and await asyncio.to_thread(_may_create_symlink, place.path):
            return await _retrieve_symlink(retrieval, place)
        target, final_name = await asyncio.to_thread(_choose_target, place, follow, afterwards)
        if final_name is not None:
            try:
                if is_whole:
                    return await _retrieve_file(link, file_request, retrieval, final_name, progress)
                return await _retrieve_range(retrieval, final_name, progress)
            except FileThere:
                pass  # a file appeared during the download; treat it below like one that was there from the start
        await retrieval.stop()
    # Nothing was written, because the target is a device or fifo, or a file that must be kept.
    if target.special:
        return await _retrieve_special(request, target.path, progress, with_reconnect)
    if place.if_exists is IfExists.SKIP:
        return Retrieved(retrieval.entry, target.path, length=0, resumed=0, stale=retrieval.stale, skipped=True)
    if not is_whole:
        raise FileThere(str(target.path))
    return await existing_file_result(retrieval.entry, target.path, stale=retrieval.stale, afterwards=afterwards)


@contextlib.asynccontextmanager
async def _local_base(path: Path | None, follow: bool) -> AsyncIterator[LocalBase | None]:
    """Yield the file at `path` as the base of a download, or None if there is no suitable file."""
    base = None
    if path is not None:
        from dfs_core.client.transfers.delta_download import LocalBase  # imported late: local clients do not need zstd

        base = await asyncio.to_thread(LocalBase.at, path, follow=follow)
    with contextlib.closing(base) if base is not None else contextlib.nullcontext():
        yield base


def _choose_target(place: Place, follow: bool, afterwards: Afterwards) -> tuple[Target, FinalName | None]:
    """Resolve any symlinks in the download's destination. Return the destination and the file's `FinalName`.

    The `FinalName` is None if the destination is a device or fifo, or an existing file that must be kept.
    """
    target = resolve_target(place.path, follow=follow)
    if target.special:
        return target, None
    try:
        return target, FinalName.choose(target.path, place, afterwards)
    except FileThere:
        return target, None


async def existing_file_result(entry: KeyEntry, target: Path, *, stale: bool, afterwards: Afterwards) -> Retrieved:
    """Return a "skipped" download result if the existing file `target` already has the content of `entry`.

    Raises FileThere if its content differs.
    """
    if not await asyncio.to_thread(has_content, target, entry):
        raise FileThere(str(target), "it differs from the stored file")
    await asyncio.to_thread(afterwards.clear, target)
    differs = not await asyncio.to_thread(has_metadata, target, entry)
    return Retrieved(entry, target, length=0, resumed=0, stale=stale, skipped=True, differs=differs)


def _may_create_symlink(path: Path) -> bool:
    """Return whether a symlink may be created at `path`: the name is free, or is a regular file or a symlink.

    Devices are written into instead, and directories are never replaced.
    """
    try:
        mode = disk.lstat(path).st_mode
    except OSError:
        return True
    return stat.S_ISREG(mode) or stat.S_ISLNK(mode)


async def _retrieve_symlink(retrieval: Retrieval, place: Place) -> Retrieved:
    """Download and create a single symlink, which must not point outside its own directory."""
    text = await read_symlink_target(retrieval)
    symlink = await asyncio.to_thread(make_symlink, place, text, mtime_ns=retrieval.entry.mtime_ns)
    return symlink_result(retrieval.entry, symlink, stale=retrieval.stale)


def symlink_result(entry: KeyEntry, symlink: CreatedSymlink, *, stale: bool) -> Retrieved:
    """Return the download result for a symlink that was created or already existed."""
    length = 0 if symlink.existed else entry.size
    return Retrieved(
        entry, symlink.path, length, resumed=0, stale=stale, skipped=symlink.existed, replaced=symlink.replaced
    )


async def read_symlink_target(retrieval: Retrieval) -> str:
    """Read the target path of a stored symlink. Raises FileUnusable if it is too long to be one."""
    if retrieval.length > SYMLINK_TARGET_BYTES_MAX:
        raise FileUnusable(retrieval.entry.key, "is stored as a symlink, but its target path is too long")
    return os.fsdecode(b"".join([block async for block in retrieval]))


async def _retrieve_file(
    link: Link,
    request: RetrieveFile,
    retrieval: Retrieval,
    final_name: FinalName,
    progress: Progress | None,
) -> Retrieved:
    """Download a whole file through its temporary file, which may have data from an interrupted download."""
    entry = retrieval.entry
    if not entry.hash:
        raise RemoteProtocolError("malformed reply: the node did not send the file's hash")
    partial = await asyncio.to_thread(PartialFile.open, final_name.path, entry.hash)
    try:
        if 0 < partial.size <= entry.size:
            await retrieval.stop()  # `_resume` sends a new request, and the node would read ahead for both
            return await _resume(link, request, partial, final_name, entry, progress, retrieval.base)
        if partial.size > entry.size:  # too long to be the beginning of this file
            await asyncio.to_thread(partial.restart)
        await _receive(retrieval, partial, progress)
        try:
            return await _finish(partial, final_name, entry, resumed=0, stale=retrieval.stale)
        except IntegrityError:
            if not retrieval.base:  # all data came from the node, so a second download would be no better
                raise
        # The hash is wrong, and the delta's base may have changed during the download. Try again without the base.
        return await _restart(link, request, partial, final_name, entry, progress)
    except (IntegrityError, FileThere):
        partial.discard()
        raise
    finally:
        partial.close()


async def _resume(
    link: Link,
    request: RetrieveFile,
    partial: PartialFile,
    final_name: FinalName,
    entry: KeyEntry,
    progress: Progress | None,
    base: LocalBase | None,
) -> Retrieved:
    """Resume a download from the end of the temporary file `partial`.

    If the completed file has the wrong hash, download it again from the beginning.
    """
    resumed = partial.size
    if progress is not None:
        progress(resumed)
    async with Retrieval(link, _request_again(request, entry, start=resumed), base=base) as rest:
        await _receive(rest, partial, progress)
    try:
        return await _finish(partial, final_name, entry, resumed=resumed, stale=rest.stale)
    except IntegrityError:
        pass  # the data of the interrupted download may be damaged, so try again without it
    return await _restart(link, request, partial, final_name, entry, progress)


async def _restart(
    link: Link,
    request: RetrieveFile,
    partial: PartialFile,
    final_name: FinalName,
    entry: KeyEntry,
    progress: Progress | None,
) -> Retrieved:
    """Download the version `entry` from its beginning, without using any local data."""
    await asyncio.to_thread(partial.restart)
    async with Retrieval(link, _request_again(request, entry, start=0)) as whole:
        await _receive(whole, partial, progress)
    return await _finish(partial, final_name, entry, resumed=0, stale=whole.stale)


def _request_again(request: RetrieveFile, entry: KeyEntry, *, start: int) -> RetrieveFile:
    """Return a request for the version `entry` from offset `start`, even if the key now has a newer version."""
    version = entry.version if request.key else 0
    return msgspec.structs.replace(request, version=version, start=start)


async def _finish(
    partial: PartialFile, final_name: FinalName, entry: KeyEntry, *, resumed: int, stale: bool
) -> Retrieved:
    """Verify the temporary file and rename it to its final name.

    Raises IntegrityError if the hash is wrong, and FileThere if the name is taken. The temporary file then still
    exists. Raises FileUnusable if the target cannot be replaced.
    """

    def finish() -> None:
        partial.check(entry.hash)
        mode = final_name.mode or entry.mode
        put: Callable[[Path], Path] = final_name.put
        # A caller such as a sync names the exact file that may be replaced, and retries by itself.
        is_conditional = final_name.replaces is not None
        if not is_conditional and has_database_size(entry.size) and is_database(partial.path):
            from dfs_core.client.units.sqlite.journals import database_putter  # other files need no SQLite

            put = database_putter(final_name)  # the journals of a replaced database must not stay beside the new one
        try:
            partial.finish(mode=mode, mtime_ns=entry.mtime_ns, put=put, afterwards=final_name.afterwards)
        except FileUnusable:
            if not is_conditional:  # otherwise the kept file saves the retry a second download
                partial.discard()
            raise

    await asyncio.to_thread(finish)
    return Retrieved(entry, partial.target, entry.size, resumed, stale, replaced=final_name.replaced)


async def _retrieve_range(retrieval: Retrieval, final_name: FinalName, progress: Progress | None) -> Retrieved:
    """Download a byte range through a temporary file. Unlike a whole file, a range cannot be resumed."""
    partial = await asyncio.to_thread(PartialFile.create, final_name.path)
    try:
        await _receive(retrieval, partial, progress)
        entry = retrieval.entry
        await asyncio.to_thread(
            partial.finish,
            mode=entry.mode,
            mtime_ns=entry.mtime_ns,
            put=final_name.put,
            afterwards=final_name.afterwards,
        )
    finally:
        partial.discard()
    return Retrieved(
        entry, partial.target, retrieval.length, resumed=0, stale=retrieval.stale, replaced=final_name.replaced
    )


async def _receive(retrieval: Retrieval, partial: PartialFile, progress: Progress | None) -> None:
    """Append the downloaded data to `partial`, writing each block while the next one arrives.

    If the node accepts the file descriptor, it writes the data itself.
    """
    writing: asyncio.Future[None] | None = None
    done = partial.size
    try:
        if await retrieval.append_to(partial, progress):
            return
        blocks = DownloadBlocks(retrieval.length)
        arriving = blocks.take()
        while size := await retrieval.read_into(arriving):
            if writing is not None:
                await writing
            writing = asyncio.ensure_future(asyncio.to_thread(partial.append, arriving[:size]))
            arriving = blocks.take()
            done += size
            if progress is not None:
                progress(done)
        if writing is not None:
            await writing
    except FileUnusable:  # probably disk full: do not keep the partial file
        partial.discard()
        raise
    finally:
        if writing is not None:
            writing.cancel()


class PipeDownload:
    """A download of a file or byte range into a pipe. It passes the data in order to `write`, called in a thread.

    Data that was written cannot be taken back. After a lost connection, calling `run` again therefore resumes at the
    next byte of the same version. The hash of a whole file is checked only after everything was written, so the program
    that reads the pipe must check the writer's exit code to learn of an IntegrityError. BrokenPipeError is raised if
    the reader closes the pipe.
    """

    def __init__(self, request: RetrieveFile, write: Callable[[memoryview], int], progress: Progress | None) -> None:
        self.done = 0  # bytes written so far
        self._request = request
        self._write = write
        self._progress = progress
        self._hasher = blake3()
        self._first: Retrieval | None = None  # the first attempt, which has fixed the version and the range

    async def run(self, link: Link) -> Retrieved:
        """Download and write all data that earlier runs have not written yet."""
        first = self._first
        if first is None or self.done < first.length:
            async with Retrieval(link, self._remaining_request()) as retrieval:
                if first is None:
                    first = self._first = retrieval
                block_bytes = min(CLIENT_BLOCK_BYTES, rate_limit.batch_bytes_max())
                buffer = memoryview(bytearray(min(block_bytes, max(retrieval.length, 1))))
                while size := await retrieval.read_into(buffer):
                    await asyncio.to_thread(self._write_block, buffer[:size])
                    if self._progress is not None:
                        self._progress(self.done)
        if first.whole:
            check_received(first.entry, self._hasher.hexdigest())
        return Retrieved(first.entry, Path("-"), self.done, resumed=0, stale=first.stale)

    def _remaining_request(self) -> RetrieveFile:
        first = self._first
        if first is None:
            return self._request
        rest = _request_again(self._request, first.entry, start=first.start + self.done)
        return msgspec.structs.replace(rest, end=first.start + first.length)

    def _write_block(self, block: memoryview) -> None:
        self._hasher.update(block)
        while block:
            written = self._write(block)
            self.done += written
            block = block[written:]


async def _retrieve_special(
    request: RetrieveFile, path: Path, progress: Progress | None, with_reconnect: ReconnectingRunner
) -> Retrieved:
    """Download a file or range into the device or fifo at `path`."""
    try:
        # Use a file object rather than a descriptor. After a cancellation, a write still pending in a thread finds the
        # object closed, whereas the descriptor number could belong to another file by then.
        file = await asyncio.to_thread(path.open, "wb", buffering=0)
    except OSError as error:
        raise FileUnusable(str(path), error.strerror or str(error)) from error
    with file:
        pipe_download = PipeDownload(request, file.write, progress)
        try:
            result = await with_reconnect(pipe_download.run)
            return result._replace(path=path)
        except (NodeNotRunning, PeerUnreachable, PeerTimeout) as error:
            if not pipe_download.done:
                raise
            # Blame the path, not the node: callers retry errors of the node, and would write the beginning twice.
            raise PeerUnreachable(
                str(path), f"the download stopped after the first {pipe_download.done:,} bytes ({error})"
            ) from error
