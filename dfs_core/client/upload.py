"""Storing one file: its source, its transfer to the node, and its outcome after a lost link.

Nothing is stored before the stream ends: a reset or a lost link discards it. After that, the version may be committed
even if the answer is lost. The client then dials again and asks the node to settle the store's id, which a log entry
decides for ever. OutcomeUnknown is raised only if no node can be asked within SETTLE_TIMEOUT_S.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
import threading
import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Protocol, TypeVar

import msgspec
from blake3 import blake3

from dfs_core.client.connection import THE_NODE, is_ours
from dfs_core.client.tree import Found, mtime_of
from dfs_core.encoding.control_messages import (
    ComposeFile,
    CopyKey,
    DescribeStore,
    FileMoved,
    FileStored,
    KeyDetail,
    StoreFile,
    StoreFileWith,
    StoreSettled,
)
from dfs_core.errors import (
    Cancelled,
    DfsError,
    FileChanged,
    FileUnusable,
    NodeNotRunning,
    NoMajority,
    NotFound,
    OutcomeUnknown,
    PeerError,
    PeerUnreachable,
    RemoteProtocolError,
)
from dfs_core.limits import CLIENT_BLOCK_BYTES, CLIENT_REPLY_TIMEOUT_S, REQUEST_TIMEOUT_S, SETTLE_TIMEOUT_S
from dfs_core.model.version import stored_mode
from dfs_core.transport.fd_passing import lent

if TYPE_CHECKING:
    from dfs_core.transport.exchange import Exchange
    from dfs_core.transport.link import Link


Result = TypeVar("Result")
_UNSIZED_READS_MAX = 10_000


def new_store_id() -> bytes:
    """A new id for a store. Ids sort by time, so a catalog adds them at the end of its index.

    Completely random ids are valid, too, but each changes another page of a large catalog.
    """
    return (int(time.time() * 1000) % 2**48).to_bytes(6, "big") + os.urandom(10)


class Source(Protocol):
    """Data to store. `size` is -1 if unknown; `mode` 0 and the current time mean unknown, too."""

    size: int
    mtime_ns: int
    mode: int

    def blocks(self) -> AsyncIterator[bytes]:
        """All data once, in order. The receiver may keep the blocks.

        Raises if the data is incomplete or has changed.
        """
        ...

    async def close(self) -> None:
        """Close the source, also after a cancelled read. Idempotent."""
        ...


class StreamSource:
    """Data from an async iterable of blocks. `size` -1: unknown."""

    def __init__(self, stream: AsyncIterable[bytes], *, size: int, mtime_ns: int, mode: int) -> None:
        self.size, self.mtime_ns, self.mode = size, mtime_ns, mode
        self._stream = stream

    async def blocks(self) -> AsyncIterator[bytes]:
        sent = 0
        async for block in self._stream:
            sent += len(block)
            yield block
        if self.size not in (-1, sent):
            raise FileChanged(f"the stream ended after {sent} of {self.size} bytes; nothing was stored")

    async def close(self) -> None:
        closing = getattr(self._stream, "aclose", None)
        if closing is not None:
            await closing()


class FileSource:
    """A regular file, or the target of a symbolic link. Created by `open_file` and `open_found`.

    `first` is the first block. A file smaller than CLIENT_BLOCK_BYTES has no other one, and was already checked and
    closed.

    A file is stored with its length at the start of reading. If it was written to meanwhile, this part is read again:
    unchanged data counts, as in a log that has grown, and other changes raise FileChanged, so that nothing is stored. A
    file that is replaced by a rename meanwhile is still read completely. `facts` are its attributes when reading began,
    at `began_ns` of this machine's clock. After the last block, `touched` says that it was changed meanwhile, and
    `grown` that it is longer now.
    """

    def __init__(self, path: Path, descriptor: int, facts: os.stat_result, first: bytes, *, began_ns: int) -> None:
        """With a descriptor of -1, `first` is the complete content."""
        self.size = facts.st_size if descriptor >= 0 else len(first)
        self.mtime_ns = mtime_of(facts)
        self.mode = stored_mode(facts.st_mode)
        self.facts, self.began_ns = facts, began_ns
        self.touched = self.grown = False
        self.path = path
        self._descriptor = descriptor
        self.first = first
        self._hashed: blake3 | None = None  # nobody may ask for the hash
        self._lock = threading.Lock()  # after a cancellation, the thread may still read

    async def blocks(self) -> AsyncIterator[bytes]:
        if not self._open:  # the complete file, which was checked when it was opened
            if self.first:
                yield self.first
            return
        hasher = self._hasher()
        block, self.first = self.first, b""
        sent = len(block)
        while block:
            following = asyncio.ensure_future(asyncio.to_thread(self._read, self.size - sent))  # read ahead
            try:
                yield block
            except BaseException:
                following.cancel()
                raise
            block = await following
            sent += len(block)
        await asyncio.to_thread(self._check, sent, hasher.digest)

    async def close(self) -> None:
        self.release()

    def check_small(self) -> None:
        """Check and close a file whose first block is everything."""
        try:
            self._check(len(self.first), lambda: self._hasher().digest())
        finally:
            self.release()

    def read_whole(self) -> None:
        """Read the rest, so that `first` is everything, and check and close the file. Blocks. FileChanged."""
        if not self._open:
            return
        parts = [self.first]
        left = self.size - len(self.first)
        while left and (block := self._read(left)):
            parts.append(block)
            left -= len(block)
        self.first = b"".join(parts)
        self.check_small()

    def release(self) -> None:
        """Close the file. Idempotent."""
        with self._lock:
            if self._open:
                os.close(self._descriptor)
                self._descriptor = -1

    def content_hash(self) -> str:
        """The BLAKE3 hash of all blocks in hexadecimal."""
        return self._hasher().hexdigest()

    def _hasher(self) -> blake3:
        """The hash of what was read so far. The first call must come before `first` is gone."""
        if self._hashed is None:
            self._hashed = blake3(self.first)
        return self._hashed

    @property
    def descriptor(self) -> int:
        """For reading the file instead of `blocks`; -1: it is closed, and `first` is everything."""
        return self._descriptor

    async def check_read(self, content: str) -> None:
        """Check the file after another process has read it, with the BLAKE3 hash `content`. FileChanged."""
        await asyncio.to_thread(self._check, self.size, lambda: bytes.fromhex(content))

    @property
    def _open(self) -> bool:
        return self._descriptor >= 0

    def _read(self, most: int) -> bytes:
        with self._lock:
            if not self._open:
                return b""
            with reading(self.path):
                block = os.read(self._descriptor, min(most, CLIENT_BLOCK_BYTES))
            if self._hashed is not None:
                self._hashed.update(block)
            return block

    def _check(self, sent: int, content: Callable[[], bytes]) -> None:
        with self._lock, reading(self.path):
            now = os.fstat(self._descriptor)
            if sent != self.size or now.st_size < self.size:
                raise changed(self.path)
            if _same(self.facts, now):
                return
            if _hash_beginning(self._descriptor, self.size) != content():
                raise changed(self.path)
            self.touched, self.grown = True, now.st_size > self.size


def _same(before: os.stat_result, now: os.stat_result) -> bool:
    """Whether a file was certainly not changed. Programs can set the modification time, but not the ctime."""
    return (before.st_size, before.st_mtime_ns, before.st_ctime_ns) == (now.st_size, now.st_mtime_ns, now.st_ctime_ns)


def _hash_beginning(descriptor: int, size: int) -> bytes:
    hasher = blake3()
    at = 0
    while block := os.pread(descriptor, min(CLIENT_BLOCK_BYTES, size - at), at):
        hasher.update(block)
        at += len(block)
    return hasher.digest()


def changed(path: Path) -> FileChanged:
    """The error for a file that was changed while it was read."""
    return FileChanged(f"{path}: changed while it was read; nothing was stored. Try again when nobody writes to it")


@contextlib.contextmanager
def reading(path: Path) -> Iterator[None]:
    """Convert an OSError to FileUnusable."""
    try:
        yield
    except OSError as error:
        raise FileUnusable(str(path), error.strerror or str(error)) from error


async def hash_file(path: Path | str, progress: Callable[[int], None] | None = None) -> str:
    """The BLAKE3 hash of a file in hexadecimal, as in `KeyEntry.hash`.

    `progress` is called with the number of bytes read. FileUnusable: it cannot be read. FileChanged: it was changed
    meanwhile.
    """
    source = await open_file(Path(path))
    try:
        return await hash_source(source, progress)
    finally:
        await source.close()


async def hash_source(source: FileSource, progress: Callable[[int], None] | None = None) -> str:
    """Read all of `source` and return its BLAKE3 hash in hexadecimal. FileChanged, FileUnusable."""
    done = 0
    async for block in source.blocks():
        done += len(block)
        if progress is not None:
            progress(done)
    return source.content_hash()


async def open_file(path: Path) -> FileSource:
    """Open a regular file for storing; links are followed. FileUnusable. Fifos and sockets do not block."""
    return await asyncio.to_thread(open_now, path)


async def open_found(found: Found) -> FileSource:
    """Open a file that `walk` returned; a symbolic link has its target as content."""
    return await asyncio.to_thread(open_found_now, found)


def open_found_now(found: Found) -> FileSource:
    """As `open_found`, but blocks."""
    return (_open_link if stat.S_ISLNK(found.facts.st_mode) else open_now)(Path(found.path))


def open_now(path: Path) -> FileSource:
    """As `open_file`, but blocks."""
    began_ns = time.time_ns()
    with contextlib.ExitStack() as opened, reading(path):
        # Without O_NONBLOCK, opening a fifo without a writer would block.
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK | os.O_NOCTTY)
        opened.callback(os.close, descriptor)
        facts = os.fstat(descriptor)
        if stat.S_ISDIR(facts.st_mode):
            raise FileUnusable(str(path), "is a folder; store it with -r")
        if not stat.S_ISREG(facts.st_mode):
            raise FileUnusable(str(path), "not a regular file")
        first = os.read(descriptor, min(facts.st_size, CLIENT_BLOCK_BYTES) or CLIENT_BLOCK_BYTES)
        if (len(first) < min(facts.st_size, CLIENT_BLOCK_BYTES) or not facts.st_size) and first:
            content = _read_rest(path, descriptor, first)
            now = os.fstat(descriptor).st_size
            if len(content) != now == facts.st_size:  # its size is not its length, as in /proc and /sys
                return FileSource(path, -1, facts, content, began_ns=began_ns)
            os.lseek(descriptor, len(first), os.SEEK_SET)
        source = FileSource(path, descriptor, facts, first[: facts.st_size], began_ns=began_ns)
        opened.pop_all()  # the source closes it
        if facts.st_size < CLIENT_BLOCK_BYTES:
            source.check_small()
        return source


def _open_link(path: Path) -> FileSource:
    began_ns = time.time_ns()
    with reading(path):
        return FileSource(path, -1, path.lstat(), os.readlink(os.fsencode(path)), began_ns=began_ns)


def _read_rest(path: Path, descriptor: int, first: bytes) -> bytes:
    """The complete content of a file whose size may not be its length."""
    parts = [first]
    while block := os.read(descriptor, CLIENT_BLOCK_BYTES):
        parts.append(block)
        if len(parts) > _UNSIZED_READS_MAX:
            raise FileUnusable(str(path), "has no size and does not end; pipe a part of it to 'dfs-core store -'")
    return b"".join(parts)


Progress = Callable[[int], None]  # bytes done so far
_REDIAL_FIRST_S = 0.05
_REDIAL_MAX_S = 1.0
_WHOLE_STORE_TIMEOUT_S = 30 * 86400.0  # the node may refuse at any time during the transfer


class Asker(Protocol):
    """Calls of the client that dial again if the link is lost."""

    async def settle(self, store_id: bytes) -> StoreSettled: ...
    async def stat(self, key: str, version: int = 0) -> KeyDetail: ...


async def store(
    link: Link,
    request: StoreFile,
    source: Source,
    asker: Asker,
    progress: Progress | None = None,
    attributes: Mapping[str, str] | None = None,
) -> FileStored:
    """Store `source` under the request's key. Returns when the version is committed and applied at the node.

    After a failure or a cancellation before the last byte, nothing is stored. FileChanged: the source was changed
    meanwhile. PeerUnreachable: the link was lost, and the file is not stored. OutcomeUnknown: the node was lost after
    the last byte and did not return in time.
    """
    async with _lent(link, source) as token:
        named = msgspec.structs.replace(request, lent=token)
        exchange = await link.open(named, timeout_s=REQUEST_TIMEOUT_S)
        sending = _Sending(
            exchange, source, progress or (lambda _: None), partial(_describe, link, request, attributes)
        )
        try:
            return await (sending.as_file() if token else sending.as_bytes())
        except PeerError as error:
            if not is_ours(error, link):
                await exchange.reset(error)
                raise
            if not sending.said_whole:
                raise _not_stored(request.key, error) from error
            return await _settle(request, error, asker)
        except DfsError as error:
            await exchange.reset(error)
            raise
        except BaseException:  # cancelled, or the caller's own stream failed
            await exchange.reset(Cancelled("the client gave up"))
            raise


def _lent(link: Link, source: Source) -> AbstractAsyncContextManager[bytes]:
    """Let the node read the source itself. Yields a token; empty: the data must be sent."""
    if isinstance(source, FileSource) and source.descriptor >= 0:
        return lent(link, source.descriptor, source.path)
    return nullcontext(b"")


async def _describe(link: Link, request: StoreFile, attributes: Mapping[str, str] | None) -> None:
    """Send the attributes if they have changed since the store began."""
    if isinstance(request, StoreFileWith) and attributes is not None and attributes != request.attributes:
        await link.call(DescribeStore(request.id, dict(attributes)), timeout_s=REQUEST_TIMEOUT_S)


class _Sending:
    """The transfer of one source. `said_whole`: the node was told that it is complete, and may have committed it."""

    def __init__(
        self, exchange: Exchange, source: Source, progress: Progress, describe: Callable[[], Awaitable[None]]
    ) -> None:
        """`describe()` is called after the end of the source, before the node is told."""
        self._exchange, self._source, self._progress, self._describe = exchange, source, progress, describe
        self.said_whole = False

    async def as_bytes(self) -> FileStored:
        """Send the blocks."""
        exchange = self._exchange
        refusal: asyncio.Task[FileStored] | None = None
        try:
            held_back = b""  # one block, so that the last one is sent after the source was checked
            sent = 0
            async for block in self._source.blocks():
                if held_back:
                    await exchange.send(held_back)
                    sent += len(held_back)
                    self._progress(sent)
                    if refusal is None:
                        refusal = asyncio.create_task(_answer(exchange, timeout_s=_WHOLE_STORE_TIMEOUT_S))
                    elif refusal.done():  # for example because a disk is full
                        return refusal.result()
                held_back = block
            try:
                await self._describe()
            except NotFound:  # the node has ended this store, and its answer says why
                return await _answer(exchange, timeout_s=CLIENT_REPLY_TIMEOUT_S)
            self.said_whole = True
            await exchange.send(held_back, last=True)
            self._progress(sent + len(held_back))
            return await _answer(exchange, timeout_s=CLIENT_REPLY_TIMEOUT_S)
        finally:
            if refusal is not None:
                refusal.cancel()
                await asyncio.gather(refusal, return_exceptions=True)

    async def as_file(self) -> FileStored:
        """Let the node read the file, and check at the end that it was not changed."""
        assert isinstance(self._source, FileSource)
        while (moved := await self._exchange.interim()) is not None:
            if not isinstance(moved, FileMoved):
                continue
            if moved.hash:
                await self._source.check_read(moved.hash)
                self.said_whole = True
                await self._exchange.finish()
            self._progress(moved.done)
            if self.said_whole:
                return await _answer(self._exchange, timeout_s=CLIENT_REPLY_TIMEOUT_S)
        raise RemoteProtocolError("the node did not ask whether the file was changed")


async def _answer(exchange: Exchange, *, timeout_s: float) -> FileStored:
    reply = await exchange.reply(timeout_s=timeout_s)
    assert isinstance(reply, FileStored)
    return reply


async def until_answered(ask: Callable[[], Awaitable[Result]], unknown: OutcomeUnknown, lost: PeerError) -> Result:
    """Repeat `ask`, which dials again, until a node answers; raise `unknown` after SETTLE_TIMEOUT_S."""
    pause_s = _REDIAL_FIRST_S
    try:
        async with asyncio.timeout(SETTLE_TIMEOUT_S):
            while True:
                try:
                    return await ask()
                except (NodeNotRunning, NoMajority, PeerError):
                    await asyncio.sleep(pause_s)
                    pause_s = min(2 * pause_s, _REDIAL_MAX_S)
    except TimeoutError:
        raise unknown from lost


async def derive(link: Link, request: ComposeFile | CopyKey, asker: Asker) -> FileStored:
    """Create a version from others. PeerUnreachable: the link was lost, and nothing was changed. OutcomeUnknown: as
    `store`.
    """
    try:
        reply = await link.call(request, timeout_s=_WHOLE_STORE_TIMEOUT_S)
    except PeerError as error:
        if not is_ours(error, link):
            raise
        return await _settle(request, error, asker)
    assert isinstance(reply, FileStored)
    return reply


async def _settle(request: StoreFile | ComposeFile | CopyKey, lost: PeerError, asker: Asker) -> FileStored:
    """Ask for the outcome until a node answers. If the version was not committed, this prevents it for ever."""
    unknown = OutcomeUnknown(request.id.hex())
    settled = await until_answered(lambda: asker.settle(request.id), unknown, lost)
    key = request.target if isinstance(request, CopyKey) else request.key
    if not settled.stored:
        raise _not_stored(key, lost) from lost
    # PeerUnreachable would mean here that nothing was stored.
    entry = (await until_answered(lambda: asker.stat(key, settled.version), unknown, lost)).entry
    return FileStored(
        key=key,
        version=settled.version,
        size=entry.size,
        hash=entry.hash,
        chunks=entry.chunks,
        new_chunks=0,
        sent_bytes=0,
        copies=entry.copies,
    )


def _not_stored(key: str, lost: PeerError) -> PeerUnreachable:
    return PeerUnreachable(THE_NODE, f"{lost.reason}; {key!r} was not stored, store it again")
