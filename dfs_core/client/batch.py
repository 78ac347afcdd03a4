"""Transferring many files with one request each way; their contents follow on its stream."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from itertools import accumulate
from typing import TYPE_CHECKING, cast

import msgspec
from blake3 import blake3

from dfs_core.client.connection import concerns_all, naming_loss
from dfs_core.client.upload import until_answered
from dfs_core.encoding.control_messages import (
    FilesRetrieved,
    FilesStored,
    FileStored,
    FileVersion,
    KeyEntry,
    RetrieveFiles,
    SmallContent,
    SmallFile,
    StoreFiles,
)
from dfs_core.encoding.lookup_messages import FoundFile
from dfs_core.errors import (
    DfsError,
    IntegrityError,
    NodeNotRunning,
    NoMajority,
    OutcomeUnknown,
    PeerError,
    PeerTimeout,
    PeerUnreachable,
    RemoteProtocolError,
    from_wire,
)
from dfs_core.limits import (
    FOUND_FILES_MAX,
    FRAME_BYTES_MAX,
    GROUP_BYTES_MAX,
    INLINE_BYTES_MAX,
    REQUEST_TIMEOUT_S,
    SETTLE_TIMEOUT_S,
)
from dfs_core.util.batcher import Batcher

if TYPE_CHECKING:
    from dfs_core.transport.link import Link

_PROTOCOL = 5  # the first version in which the contents follow; before it, each file has at most INLINE_BYTES_MAX
SHORT_BYTES = 64 * 1024  # so few bytes go with the request itself
READ_BYTES = 128 * 1024  # so large a content comes with its entry, if somebody reads it
_PAUSE_S = 0.2  # between repetitions
Dial = Callable[[], Awaitable["Link"]]


EntryAndContent = tuple[KeyEntry, bytes]
_AT_ONCE = 2  # messages of a kind; with one, two callers that ask by turns would wait for each other


class RequestBatchers:
    """Short calls of many callers that wait at the same time: one message for all of them costs little more."""

    def __init__(
        self,
        find: Callable[..., Awaitable[Sequence[EntryAndContent | DfsError]]],
        store: Callable[[Sequence[SmallFile]], Awaitable[Sequence[FileStored | DfsError]]],
        remove: Callable[[Sequence[str]], Awaitable[Sequence[bool]]],
    ) -> None:
        self.finds: Batcher[str, EntryAndContent] = Batcher(find, at_once=_AT_ONCE, questions_max=FOUND_FILES_MAX)
        self.reads: Batcher[str, EntryAndContent] = Batcher(
            partial(find, small=True), at_once=_AT_ONCE, questions_max=FOUND_FILES_MAX
        )
        self._short: Batcher[SmallFile, FileStored] = Batcher(store, at_once=_AT_ONCE, questions_max=FOUND_FILES_MAX)
        self._others: Batcher[SmallFile, FileStored] = Batcher(store, questions_max=FOUND_FILES_MAX)
        self.removals: Batcher[str, bool] = Batcher(remove, at_once=_AT_ONCE, questions_max=FOUND_FILES_MAX)

    async def store(self, file: SmallFile) -> FileStored:
        """Store a file. One that needs copies of a chunk, too, gains more from larger groups than from two at once."""
        return await (self._short if len(file.content) <= INLINE_BYTES_MAX else self._others).ask(file)


def checked(file: FoundFile) -> EntryAndContent | DfsError:
    """The entry and the content, or the error; also if the content is not what was stored."""
    if file.entry is None:
        return from_wire(file.code, file.text, file.facts)
    if file.content and blake3(file.content).hexdigest() != file.entry.hash:
        return IntegrityError(f"{file.entry.key!r}: the received data is wrong; do not use it")
    return file.entry, file.content


def may_follow(link: Link) -> bool:
    """Whether the node takes and sends the contents on the request's stream."""
    return link.hello.protocol_max >= _PROTOCOL


async def store_together(files: Sequence[SmallFile], dial: Dial) -> FilesStored:
    """Store files with one request, and repeat it after a lost link.

    Repetitions store nothing twice, since each file has an id. OutcomeUnknown: the node did not return within
    SETTLE_TIMEOUT_S, or was lost again after that time. Other errors of the first attempt are raised unchanged.
    """

    async def send() -> FilesStored:
        link = await dial()
        with naming_loss(link):
            return await _send(link, files)

    try:
        return await send()
    except (PeerUnreachable, PeerTimeout) as error:
        if isinstance(error, PeerTimeout) and not concerns_all(error):
            raise
        lost = error
    unknown, now = OutcomeUnknown(files[0].id.hex()), asyncio.get_running_loop().time
    end = now() + SETTLE_TIMEOUT_S
    while True:
        await until_answered(dial, unknown, lost)
        try:
            return await send()  # without a deadline: on slow links it takes longer than SETTLE_TIMEOUT_S
        except (NodeNotRunning, NoMajority, PeerError) as error:
            if now() > end:
                raise unknown from error
        await asyncio.sleep(_PAUSE_S)


async def _send(link: Link, files: Sequence[SmallFile]) -> FilesStored:
    follow = may_follow(link) and sum(len(file.content) for file in files) > SHORT_BYTES
    request = StoreFiles(list(files))
    if follow:
        described = [msgspec.structs.replace(file, content=b"") for file in files]
        request = StoreFiles(described, [len(file.content) for file in files])
    async with await link.open(request, timeout_s=REQUEST_TIMEOUT_S, last=not follow) as exchange:
        if follow:
            for block in _blocks([file.content for file in files]):
                await exchange.send(block)
            await exchange.finish()
        reply = await exchange.replied()  # without a deadline: the node sends the contents to others first
    assert isinstance(reply, FilesStored)
    return reply


def _blocks(contents: Sequence[bytes]) -> Iterator[bytes]:
    """The contents one after the other, small ones joined to blocks."""
    small: list[bytes] = []
    size = 0
    for content in contents:
        if len(content) >= FRAME_BYTES_MAX:
            yield b"".join(small)
            yield content
            small, size = [], 0
            continue
        small.append(content)
        size += len(content)
        if size >= FRAME_BYTES_MAX:
            yield b"".join(small)
            small, size = [], 0
    yield b"".join(small)


async def retrieve_together(link: Link, entries: Sequence[KeyEntry], *, views: bool = False) -> list[SmallContent]:
    """The contents of these versions, checked with their hashes; with `views`, they are not copied. PeerError."""
    files = [FileVersion(entry.key, entry.version) for entry in entries]
    size_max = min(sum(entry.size for entry in entries), GROUP_BYTES_MAX) if may_follow(link) else 0
    async with await link.open(RetrieveFiles(files, size_max), timeout_s=REQUEST_TIMEOUT_S) as exchange:
        reply = await exchange.replied()  # the node fetches the contents from others first
        assert isinstance(reply, FilesRetrieved)
        if not reply.sizes:
            return await asyncio.to_thread(_checked, reply.contents, [one.content for one in reply.contents])
        size = sum(reply.sizes)
        if len(reply.sizes) != len(reply.contents) or min(reply.sizes) < 0 or size > size_max:
            raise RemoteProtocolError(f"{size} bytes were announced, at most {size_max} are wanted")
        data = memoryview(bytearray(size))
        if await exchange.read_into(data) != size:
            raise RemoteProtocolError(f"{size} bytes were announced, but fewer arrived")
    ends = accumulate(reply.sizes)
    contents = [data[end - length : end] for length, end in zip(reply.sizes, ends, strict=True)]
    return await asyncio.to_thread(_checked, reply.contents, contents, views=views)


def _checked(
    files: Sequence[SmallContent], contents: Sequence[bytes | memoryview], *, views: bool = False
) -> list[SmallContent]:
    return [
        SmallContent(cast("bytes", content) if views else bytes(content), file.hash, known=True)
        if file.known and blake3(content).digest().hex() == file.hash
        else SmallContent()
        for file, content in zip(files, contents, strict=True)
    ]
