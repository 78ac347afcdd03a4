"""Retrieving many files together: their versions are looked up in one call, and their chunks are read in one call, or
with one message to each holder, and decrypted in one call.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import NamedTuple

from dfs_core.encoding.commands import ManifestPage
from dfs_core.errors import DfsError, IntegrityError, SealBroken
from dfs_core.limits import SEAL_OVERHEAD_BYTES
from dfs_core.model.chunking import padded_size
from dfs_core.model.ids import Address
from dfs_core.model.manifest import ChunkRef, Head
from dfs_core.replication.files.reader import FileReader, OpenVersion

Content = bytes | memoryview


class _Part(NamedTuple):
    """A chunk of a file, and the secret epoch of its manifest page."""

    ref: ChunkRef
    epoch: int


class Whole(NamedTuple):
    """A complete file. The client compares its content with the hash in the head."""

    head: Head
    content: Sequence[Content]


def retrieved_together(
    reader: FileReader, files: Sequence[tuple[str, int]], size_max: int
) -> contextlib.AbstractAsyncContextManager[list[Whole | None]]:
    """The contents of these versions (key, number). They occupy the reader's window within the block.

    None: retrieve this one alone, which tells the reason if that fails, too. It is missing, damaged or out of reach, or
    larger than what the files before it have left of `size_max`.
    """
    return _read(reader, lambda: _opened(reader, files, size_max))


def read_together(
    reader: FileReader, files: Sequence[OpenVersion | None]
) -> contextlib.AbstractAsyncContextManager[list[Whole | None]]:
    """As `retrieved_together`, for a few MiB of versions that are looked up already, with at most one manifest page.

    This does not wait for large files that others retrieve.
    """
    return _read(reader, lambda: files, waits=False)


@contextlib.asynccontextmanager
async def _read(
    reader: FileReader, look_up: Callable[[], Sequence[OpenVersion | None]], *, waits: bool = True
) -> AsyncIterator[list[Whole | None]]:
    found = await asyncio.to_thread(lambda: _with_parts(reader, look_up()))
    parts = [part for one in found if one is not None for part in one[1]]
    size = sum(part.ref.length for part in parts)
    if waits:
        await reader.window.take(size)
    else:
        reader.window.overdraw(size)
    try:
        contents = await _contents(reader, parts) if parts else {}
        yield [None if one is None else _whole(*one, contents) for one in found]
    finally:
        reader.window.give_back(size)


def _opened(reader: FileReader, files: Sequence[tuple[str, int]], size_max: int) -> list[OpenVersion | None]:
    """Look up these versions. Blocks."""
    opened: list[OpenVersion | None] = []
    for version in reader.catalog.versions(files):
        one = None
        if version is not None and not version.removed and version.size <= size_max and version.page_count <= 1:
            with contextlib.suppress(IntegrityError):
                one = OpenVersion(version, reader.head_of(version), stale=False)
                size_max -= version.size
        opened.append(one)
    return opened


def _with_parts(reader: FileReader, opened: Sequence[OpenVersion | None]) -> list[tuple[Head, Sequence[_Part]] | None]:
    """Decrypt the manifests. Without parts, the content is in the head. Blocks."""
    paged = [one.version.version_id for one in opened if one is not None and one.version.page_count]
    pages = iter(reader.catalog.first_pages(paged) if paged else ())
    found: list[tuple[Head, Sequence[_Part]] | None] = []
    for one in opened:
        parts: Sequence[_Part] | None = ()
        if one is not None and one.version.page_count:
            parts = _parts(reader, one, next(pages))
        found.append(None if one is None or parts is None else (one.head, parts))
    return found


def _parts(reader: FileReader, one: OpenVersion, stored: ManifestPage | None) -> Sequence[_Part] | None:
    with contextlib.suppress(IntegrityError):
        if stored is not None:
            page = reader.open_page(one, stored)
            return [_Part(ref, page.epoch) for ref in page.refs]
    return None


async def _contents(reader: FileReader, parts: Sequence[_Part]) -> dict[ChunkRef, Content]:
    """The decrypted chunks, without those that cannot be had now.

    Not by address: files that differ only in zeros at their ends have the same chunk with different lengths.
    """
    sizes = {Address(part.ref.address): padded_size(part.ref.length) + SEAL_OVERHEAD_BYTES for part in parts}
    sealed = await reader.fetch_many(sizes) if reader.fetch_many is not None else {}
    contents = await asyncio.to_thread(_decrypt, reader, parts, sealed) if sealed else {}

    async def alone(part: _Part) -> None:
        with contextlib.suppress(DfsError):
            contents[part.ref] = await reader.read_chunk(part.ref, part.epoch)

    await asyncio.gather(*(alone(part) for part in parts if part.ref not in contents))
    return contents


def _decrypt(reader: FileReader, parts: Sequence[_Part], sealed: Mapping[Address, Content]) -> dict[ChunkRef, Content]:
    contents: dict[ChunkRef, Content] = {}
    for part in parts:
        data = sealed.get(Address(part.ref.address))
        if data is not None:
            with contextlib.suppress(SealBroken):  # damaged: reading it alone replaces it
                contents[part.ref] = reader.decrypt(part.ref, part.epoch, data)
    return contents


def _whole(head: Head, parts: Sequence[_Part], contents: Mapping[ChunkRef, Content]) -> Whole | None:
    if not parts:
        return Whole(head, [head.inline or b""])
    found = [contents[part.ref] for part in parts if part.ref in contents]
    return Whole(head, found) if len(found) == len(parts) else None
