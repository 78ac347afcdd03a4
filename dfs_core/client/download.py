"""Retrieving one file or symbolic link: as a checked stream, or written to its target.

The node has compared every chunk with its address. The client also compares the BLAKE3 hash of the complete file with
the one from when it was stored. A byte range has no hash, so only its length is checked.

Links that were stored as links are created as links. None may lead out of the target folder, also not through other
links there, because programs would later write through it to another place. Such a link is refused; `cat` shows its
target.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from itertools import cycle
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, NamedTuple, Self

import msgspec
from blake3 import blake3

from dfs_core.client.destination import IfExists, Place
from dfs_core.client.local_writer import (
    Afterwards,
    Partial,
    Spot,
    Target,
    has_content,
    has_facts,
    numbered,
    own_partial_name,
    resolve_target,
    where_supported,
)
from dfs_core.encoding.control_messages import FileFollows, FileMoved, KeyEntry, RetrieveFile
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
from dfs_core.transport.fd_passing import PLACE_BYTES, lent, may_lend

if TYPE_CHECKING:
    from dfs_core.client.upload import Progress
    from dfs_core.transport.exchange import Exchange
    from dfs_core.transport.link import Link


TEXT_BYTES_MAX = 4095  # the maximum length of a path
_FOLLOWED_MAX = 40  # links in one path, as in the kernel


class MadeLink(NamedTuple):
    """A link at `path`. `there`: it existed before."""

    path: Path
    there: bool = False
    replaced: bool = False


def leads_out(root: str, path: str, text: str, planned: Mapping[str, str]) -> bool:
    """Whether a link at `path` with the target `text` would lead out of `root`, given that the `planned` links are
    created.

    `root` is a real path, and no link is between it and `path`. Also true if the target contains `..` after something
    that does not exist, since nobody knows where that will lead.
    """
    at, followed = os.path.dirname(path), 0
    parts = _parts(text)
    while parts:
        part = parts.pop()
        if part == "/" or (part == ".." and (at == root or not os.path.isdir(at))):
            return True
        if part == "..":
            at = os.path.dirname(at)
            continue
        at_part = os.path.join(at, part)
        link = planned.get(at_part) or _text_of(at_part)
        if not link:
            at = at_part
            continue
        followed += 1
        if followed > _FOLLOWED_MAX:
            return ".." in parts  # a circle leads nowhere, but some programs shorten paths with ".." first
        parts += _parts(link)
    return False


def _parts(text: str) -> list[str]:
    """The parts of a path, the last one first; "/" means the root."""
    steps = [part for part in reversed(text.split("/")) if part not in ("", ".")]
    return [*steps, "/"] if text.startswith("/") else steps


def _text_of(path: str) -> str:
    with contextlib.suppress(OSError):
        return os.readlink(path)
    return ""


def make_link(
    place: Place, text: str, *, mtime_ns: int, planned: Mapping[str, str] | None = None, root: str = ""
) -> MadeLink:
    """Create a link to `text` that stays inside `root`, by default the folder of the link.

    FileUnusable: it would lead out, or the file system has no links. FileThere: the name is taken.
    """
    folder = os.path.realpath(place.path.parent)
    root = root or folder
    path = Path(folder, place.path.name)
    if text and _text_of(str(path)) == text:
        return MadeLink(place.path, there=True)
    if not text or "\0" in text or leads_out(root, str(path), text, planned or {}):
        raise _refused(place.path, text, root)
    try:
        made = _put(Place(path, place.if_exists), text)
        with where_supported():
            os.utime(made.path, ns=(mtime_ns, mtime_ns), follow_symlinks=False)
    except OSError as error:
        raise FileUnusable(str(place.path), f"cannot create a link to {text!r}: {error.strerror or error}") from error
    return made._replace(path=place.path.with_name(made.path.name))


def _refused(path: Path, text: str, root: str) -> FileUnusable:
    return FileUnusable(str(path), f"is a link to {text!r}, which leads out of {root}; it was not created")


class PlannedLink(NamedTuple):
    """A link to be created."""

    path: Path
    text: str
    mtime_ns: int


def make_links(folder: Path, links: Sequence[PlannedLink], if_exists: IfExists) -> list[MadeLink | FileUnusable]:
    """Create links below `folder`; none leads out of it. Returns the result for each."""
    root = os.path.realpath(folder)
    places = [Path(root, link.path.relative_to(folder)) for link in links]
    planned = {str(place): link.text for place, link in zip(places, links, strict=True)}
    found: list[MadeLink | FileUnusable] = []
    for link in links:
        try:
            place = Place(link.path, if_exists)
            found.append(make_link(place, link.text, mtime_ns=link.mtime_ns, planned=planned, root=root))
        except FileUnusable as error:
            found.append(error)
    while _take_back(root, places, links, found):  # deleting one link may change where another one leads
        pass
    return found


def _take_back(
    root: str, places: Sequence[Path], links: Sequence[PlannedLink], found: list[MadeLink | FileUnusable]
) -> bool:
    """Check the new links again now that all exist. True: one led out and was deleted."""
    before = list(found)
    for index, (place, link, made) in enumerate(zip(places, links, before, strict=True)):
        if isinstance(made, MadeLink) and not made.there:
            path = place.with_name(made.path.name)
            if leads_out(root, str(path), link.text, {}):
                path.unlink(missing_ok=True)
                found[index] = _refused(link.path, link.text, root)
    return found != before


def _put(place: Place, text: str) -> MadeLink:
    if place.if_exists is IfExists.REPLACE:
        replaced = os.path.lexists(place.path)
        new = place.path.with_name(own_partial_name(place.path.name))
        new.symlink_to(text)
        try:
            new.replace(place.path)
        except OSError:
            new.unlink()
            raise
        return MadeLink(place.path, replaced=replaced)
    for name in numbered(place.path):
        with contextlib.suppress(FileExistsError):
            name.symlink_to(text)
            return MadeLink(name)
        if place.if_exists is IfExists.SKIP:
            return MadeLink(name, there=True)
        if place.if_exists is IfExists.FAIL:
            break
    raise FileThere(str(place.path), "it is not the stored link")


_HASH_PREFIX = "b3:"
_HASH_DIGITS = 64


class Retrieved(NamedTuple):
    """A file that was retrieved to `path`. `stale`: no leader confirmed that this is the current version.

    `skipped`: a file existed, and nothing was transferred. `replaced`: an existing file was replaced. `differs`: the
    existing file has the content, but another time or other permissions. `renamed`: the file system does not support
    its name, and `path` has the other one.
    """

    entry: KeyEntry
    path: Path
    length: int  # bytes of the file or range
    resumed: int  # bytes from an earlier run
    stale: bool
    skipped: bool = False
    replaced: bool = False
    differs: bool = False
    renamed: bool = False


def request_for(name: str, *, version: int = 0, start: int = 0, end: int = -1) -> RetrieveFile:
    """The request for `name`: a key, or "b3:" and the BLAKE3 hash of a file in 64 hexadecimal digits."""
    if not isinstance(name, str):
        raise TypeError(f"want a key (str), not {name!r}")
    digits = name.removeprefix(_HASH_PREFIX)
    if digits != name and len(digits) == _HASH_DIGITS and all(digit in "0123456789abcdef" for digit in digits.lower()):
        return RetrieveFile(hash=digits.lower(), start=start, end=end)
    return RetrieveFile(key=name, version=version, start=start, end=end)


SHORT_BYTES = 64 * 1024  # so few bytes are hashed faster than handed over to a thread


class Retrieval:
    """A retrieve in progress. Use it in `async with` and iterate its blocks; leaving early cancels it.

    The iteration ends normally only if all data arrived and, for a complete file, the hash is right. Otherwise
    IntegrityError is raised after the last block, and the caller must discard the data.
    """

    entry: KeyEntry
    stale: bool
    start: int
    length: int
    content: bytes = b""  # everything, checked, if it came with the answer

    def __init__(self, link: Link, request: RetrieveFile, areas: object = None) -> None:
        """`areas` has no effect. Earlier releases received large files through shared memory with it."""
        self._link, self._request = link, request
        self._exchange: Exchange | None = None
        self._left = 0
        self._unread = memoryview(b"")  # of `content`
        self._waits = False  # the node waits to be told where to send the data

    async def __aenter__(self) -> Self:
        exchange = self._exchange = await self._link.open(self._request, timeout_s=REQUEST_TIMEOUT_S)
        try:
            reply = await exchange.reply(timeout_s=CLIENT_REPLY_TIMEOUT_S)
            assert isinstance(reply, FileFollows)
        except BaseException:
            await self.stop()
            raise
        self.entry, self.stale, self._waits = reply.entry, reply.stale, reply.waits
        self.start, self.length = reply.start, reply.length
        self._left = reply.length
        if reply.content:
            self._left -= len(reply.content)
            self._check_end(blake3(reply.content))
            self.content = reply.content
            self._unread = memoryview(reply.content)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.stop()

    async def stop(self) -> None:
        """Cancel the retrieve. Idempotent."""
        if self._exchange is not None:
            await self._exchange.reset(Cancelled("the client has read enough"))

    async def read_into(self, buffer: memoryview) -> int:
        """Fill `buffer`; returns 0 at the end. RemoteProtocolError: the length differs from the announced one."""
        assert self._exchange is not None
        if self._unread:
            size = min(len(buffer), len(self._unread))
            buffer[:size], self._unread = self._unread[:size], self._unread[size:]
            return size
        if self._waits:
            self._waits = False
            await self._exchange.finish()
        size = await self._exchange.read_into(buffer)
        self._left -= size
        if self._left < 0 or (size < len(buffer) and self._left):
            raise RemoteProtocolError(f"the node announced {self.length} bytes and sent {self.length - self._left}")
        return size

    async def append_to(self, partial: Partial, progress: Progress | None) -> bool:
        """Let the node write the data into `partial`. False: it cannot, and the data must be read."""
        assert self._exchange is not None
        if not self._waits:
            return False
        # A node that hangs has the file locked, and may still write to it: nobody can go on with it.
        async with lent(self._link, partial.descriptor, partial.target, kept=partial.discard) as token:
            if not token:
                return False
            self._waits = False
            end = partial.size + self.length
            await self._exchange.send(token + partial.size.to_bytes(PLACE_BYTES), last=True)
            while isinstance(moved := await self._exchange.interim(), FileMoved):
                await asyncio.to_thread(partial.take_in, min(moved.done, end))
                if progress is not None:
                    progress(partial.size)
        if partial.size != end:
            raise RemoteProtocolError(f"the node announced {self.length} bytes but wrote another number")
        return True

    @property
    def whole(self) -> bool:
        """Whether this is the complete file, which has a hash."""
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
            if hasher is not None and (hashing := _hash(hasher, block)) is not None:
                await hashing
            yield block
        if hasher is not None:
            check_received(self.entry, hasher.hexdigest())

    async def views(self) -> AsyncIterator[memoryview]:
        """As iterating the retrieval, but the last block comes after the hash was found right, and the memory of a
        block changes once the next one is requested.
        """
        if self.content:
            async for content in self:
                yield memoryview(content)
            return
        hasher = blake3() if self.whole else None
        size_max = min(CLIENT_BLOCK_BYTES, max(self.length, 1))
        buffers = cycle([memoryview(bytearray(size_max)) for _ in range(3)])  # one arrives, one is hashed, one is out
        arriving, held = next(buffers), memoryview(b"")
        reading = asyncio.ensure_future(self.read_into(arriving))
        try:
            while size := await reading:
                block, arriving = arriving[:size], next(buffers)
                reading = asyncio.ensure_future(self.read_into(arriving))
                hashing = None if hasher is None else _hash(hasher, block)
                if held:
                    yield held
                if hashing is not None:
                    await hashing
                held = block
            if hasher is not None:
                check_received(self.entry, hasher.hexdigest())
            if held:
                yield held
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)

    def _check_end(self, hasher: blake3) -> None:
        """RemoteProtocolError, IntegrityError: these bytes are not the file or range."""
        if self._left:
            raise RemoteProtocolError(f"the node announced {self.length} bytes and sent {self.length - self._left}")
        if self.whole:
            check_received(self.entry, hasher.hexdigest())


def _hash(hasher: blake3, block: bytes | memoryview) -> asyncio.Future[blake3] | None:
    """Hash a short block now, and a long one in a thread, for which the caller waits."""
    if len(block) <= SHORT_BYTES:
        hasher.update(block)
        return None
    return asyncio.get_running_loop().run_in_executor(None, hasher.update, block)


def check_received(entry: KeyEntry, digest: str) -> None:
    """IntegrityError: the received data does not have the hash of the stored file."""
    if digest != entry.hash:
        raise IntegrityError(f"{entry.key!r}: the received data is wrong (hash {entry.hash[:16]}…); do not use it")


# Runs something with the client's link, and again with a new one if that was lost.
Lasting = Callable[[Callable[["Link"], Awaitable[Retrieved]]], Awaitable[Retrieved]]


async def retrieve_to(
    link: Link,
    request: RetrieveFile,
    place: Place,
    progress: Progress | None,
    *,
    lasting: Lasting,
    follow: bool = True,
    afterwards: Afterwards | None = None,
) -> Retrieved:
    """Retrieve a file or byte range to a target. A complete file continues an interrupted run.

    Afterwards the file is checked and synced and has the stored time and permissions, or it was skipped. After a
    failure or a cancellation the target is unchanged, and the received part of a complete file is kept in a hidden file
    for the next run. IntegrityError: the data differs from the stored file; it was deleted. FileThere: the name is
    taken. FileUnusable: no space or no permission. Data is written into a device or fifo, with `lasting`. A link that
    was stored as a link is created as a link.

    Without `follow`, a link at the target is replaced, not the file that it leads to. Callers that retrieve many files
    share `afterwards`.
    """
    follow = follow and place.if_exists is IfExists.REPLACE
    afterwards = afterwards or Afterwards()
    whole = request.start == 0 and request.end == -1
    wanted = msgspec.structs.replace(request, lends=may_lend(link))
    async with Retrieval(link, wanted) as retrieval:
        is_link = request.key and stat.S_ISLNK(retrieval.entry.mode)  # a request by hash always returns the content
        if whole and is_link and await asyncio.to_thread(_may_be_link, place.path):
            return await _retrieve_link(retrieval, place)
        (target, special), spot = await asyncio.to_thread(_where, place, follow, afterwards)
        if spot is not None:
            with contextlib.suppress(FileThere):  # it was created meanwhile
                if whole:
                    return await _retrieve_file(link, wanted, retrieval, spot, progress)
                return await _retrieve_range(retrieval, spot, progress)
        await retrieval.stop()
    if special:
        return await retrieve_special(request, target, progress, lasting)
    if place.if_exists is IfExists.SKIP:
        return Retrieved(retrieval.entry, target, 0, 0, retrieval.stale, skipped=True)
    if not whole:
        raise FileThere(str(target))
    return await found_there(retrieval.entry, target, stale=retrieval.stale, afterwards=afterwards)


def _where(place: Place, follow: bool, afterwards: Afterwards) -> tuple[Target, Spot | None]:
    """The target, and the name to use; None: it is not a regular file, or an existing file stays."""
    target = resolve_target(place.path, follow=follow)
    if not target.special:
        with contextlib.suppress(FileThere):
            return target, Spot.choose(target.path, place, afterwards)
    return target, None


async def found_there(entry: KeyEntry, target: Path, *, stale: bool, afterwards: Afterwards) -> Retrieved:
    """The result for an existing file. FileThere: it is not this version."""
    if not await asyncio.to_thread(has_content, target, entry):
        raise FileThere(str(target), "it differs from the stored one")
    await asyncio.to_thread(afterwards.clear, target)
    differs = not await asyncio.to_thread(has_facts, target, entry)
    return Retrieved(entry, target, 0, 0, stale, skipped=True, differs=differs)


def _may_be_link(path: Path) -> bool:
    """Whether the name is free, or belongs to a file or link. Devices are written into, and folders stay."""
    try:
        mode = path.lstat().st_mode
    except OSError:
        return True
    return stat.S_ISREG(mode) or stat.S_ISLNK(mode)


async def _retrieve_link(retrieval: Retrieval, place: Place) -> Retrieved:
    """Create a single link, which may only lead to its own folder."""
    text = await link_text(retrieval)
    entry, stale = retrieval.entry, retrieval.stale
    made = await asyncio.to_thread(make_link, place, text, mtime_ns=entry.mtime_ns)
    return linked(entry, made, stale=stale)


def linked(entry: KeyEntry, made: MadeLink, *, stale: bool) -> Retrieved:
    """The result for a link that was stored as a link."""
    return Retrieved(
        entry, made.path, 0 if made.there else entry.size, 0, stale, skipped=made.there, replaced=made.replaced
    )


async def link_text(retrieval: Retrieval) -> str:
    """The target of a stored link. FileUnusable: it is too long."""
    if retrieval.length > TEXT_BYTES_MAX:
        raise FileUnusable(retrieval.entry.key, "is longer than a link's target can be")
    return os.fsdecode(b"".join([block async for block in retrieval]))


async def _retrieve_file(
    link: Link,
    request: RetrieveFile,
    retrieval: Retrieval,
    spot: Spot,
    progress: Progress | None,
) -> Retrieved:
    entry = retrieval.entry
    if not entry.hash:
        raise RemoteProtocolError("the node did not send the file's hash")
    partial = await asyncio.to_thread(Partial.open, spot.path, entry.hash)
    try:
        if not 0 < partial.size <= entry.size:
            if partial.size:
                await asyncio.to_thread(partial.restart)
            await _receive(retrieval, partial, progress)
            return await _finish(partial, spot, entry, resumed=0, stale=retrieval.stale)
        await retrieval.stop()  # otherwise the node reads ahead for both requests
        return await _go_on(link, request, partial, spot, entry, progress)
    except (IntegrityError, FileThere):
        partial.discard()
        raise
    finally:
        partial.close()


async def _go_on(
    link: Link,
    request: RetrieveFile,
    partial: Partial,
    spot: Spot,
    entry: KeyEntry,
    progress: Progress | None,
) -> Retrieved:
    """Retrieve what follows an earlier run's data; everything if that was not the beginning of this file."""
    resumed = partial.size
    if progress is not None:
        progress(resumed)
    async with Retrieval(link, _request_again(request, entry, start=resumed)) as rest:
        await _receive(rest, partial, progress)
    with contextlib.suppress(IntegrityError):
        return await _finish(partial, spot, entry, resumed=resumed, stale=rest.stale)
    await asyncio.to_thread(partial.restart)
    async with Retrieval(link, _request_again(request, entry, start=0)) as whole:
        await _receive(whole, partial, progress)
    return await _finish(partial, spot, entry, resumed=0, stale=whole.stale)


def _request_again(request: RetrieveFile, entry: KeyEntry, *, start: int) -> RetrieveFile:
    """The same version again, even if the key has a newer one."""
    version = entry.version if request.key else 0
    return msgspec.structs.replace(request, version=version, start=start)


async def _finish(partial: Partial, spot: Spot, entry: KeyEntry, *, resumed: int, stale: bool) -> Retrieved:
    """Check and rename the file. IntegrityError, FileThere: it was not renamed and still exists."""

    def finish() -> None:
        partial.check(entry.hash)
        partial.finish(mode=entry.mode, mtime_ns=entry.mtime_ns, put=spot.put, afterwards=spot.afterwards)

    await asyncio.to_thread(finish)
    return Retrieved(entry, partial.target, entry.size, resumed, stale, replaced=spot.replaced)


async def _retrieve_range(retrieval: Retrieval, spot: Spot, progress: Progress | None) -> Retrieved:
    """As for a complete file, but without continuing an interrupted run."""
    partial = await asyncio.to_thread(Partial.create, spot.path)
    try:
        await _receive(retrieval, partial, progress)
        entry = retrieval.entry
        await asyncio.to_thread(
            partial.finish, mode=entry.mode, mtime_ns=entry.mtime_ns, put=spot.put, afterwards=spot.afterwards
        )
    finally:
        partial.discard()
    return Retrieved(entry, partial.target, retrieval.length, 0, retrieval.stale, replaced=spot.replaced)


async def _receive(retrieval: Retrieval, partial: Partial, progress: Progress | None) -> None:
    """Append all data to `partial`. Unless the node does this, one block is written while the next one arrives."""
    size_max = min(CLIENT_BLOCK_BYTES, max(retrieval.length, 1))
    arriving, written = memoryview(bytearray(size_max)), memoryview(bytearray(size_max))
    writing: asyncio.Future[None] | None = None
    done = partial.size
    try:
        if await retrieval.append_to(partial, progress):
            return
        while size := await retrieval.read_into(arriving):
            if writing is not None:
                await writing
            writing = asyncio.ensure_future(asyncio.to_thread(partial.append, arriving[:size]))
            arriving, written = written, arriving
            done += size
            if progress is not None:
                progress(done)
        if writing is not None:
            await writing
    except FileUnusable:  # no space: do not keep a part of the file
        partial.discard()
        raise
    finally:
        if writing is not None:
            writing.cancel()


class Delivery:
    """Passes a file or range to `write` (such as os.write or RawIOBase.write) in order, in a thread; for pipes.

    What was passed on cannot be taken back. After a lost link, another `run` therefore continues with the next byte of
    the same version, and the hash of a complete file covers all runs. IntegrityError is raised after everything was
    written, so the reader of a pipe must check the exit code of this side. BrokenPipeError: the reader has closed the
    pipe.
    """

    def __init__(self, request: RetrieveFile, write: Callable[[memoryview], int], progress: Progress | None) -> None:
        self.done = 0  # bytes passed on
        self._request, self._write, self._progress = request, write, progress
        self._hasher = blake3()
        self._first: Retrieval | None = None

    async def run(self, link: Link) -> Retrieved:
        """Pass on everything that was not passed on yet."""
        first = self._first
        if first is None or self.done < first.length:
            async with Retrieval(link, self._rest()) as retrieval:
                first = self._first = first or retrieval
                buffer = memoryview(bytearray(min(CLIENT_BLOCK_BYTES, max(retrieval.length, 1))))
                while size := await retrieval.read_into(buffer):
                    await asyncio.to_thread(self._pass_on, buffer[:size])
                    if self._progress is not None:
                        self._progress(self.done)
        if first.whole:
            check_received(first.entry, self._hasher.hexdigest())
        return Retrieved(first.entry, Path("-"), self.done, 0, first.stale)

    def _rest(self) -> RetrieveFile:
        first = self._first
        if first is None:
            return self._request
        rest = _request_again(self._request, first.entry, start=first.start + self.done)
        return msgspec.structs.replace(rest, end=first.start + first.length)

    def _pass_on(self, block: memoryview) -> None:
        self._hasher.update(block)
        while block:
            written = self._write(block)
            self.done += written
            block = block[written:]


async def retrieve_special(request: RetrieveFile, path: Path, progress: Progress | None, lasting: Lasting) -> Retrieved:
    """Write a file or range into the device or fifo at `path`."""
    try:
        # A file object instead of a descriptor: after a cancellation, a write in a thread finds it closed, whereas a
        # descriptor could belong to another file by then.
        file = await asyncio.to_thread(path.open, "wb", buffering=0)
    except OSError as error:
        raise FileUnusable(str(path), error.strerror or str(error)) from error
    with file:
        delivery = Delivery(request, file.write, progress)
        try:
            return (await lasting(delivery.run))._replace(path=path)
        except (NodeNotRunning, PeerUnreachable, PeerTimeout) as error:
            if not delivery.done:
                raise
            # Not an error of the node: callers repeat those, and would write the beginning a second time.
            raise PeerUnreachable(str(path), f"got only the first {delivery.done:,} bytes ({error})") from error
