"""Download many small files as one batch.

The versions are looked up in one catalog call. Their chunks are read in one call to the local chunk store, or with one
request per holder, and are then decrypted in one call.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import NamedTuple

from dfs_core.encoding.commands import ManifestPage
from dfs_core.errors import DfsError, IntegrityError
from dfs_core.model.content.compression import decompress
from dfs_core.model.content.manifest import ChunkRef, Head
from dfs_core.model.ids import Address
from dfs_core.replication.files.chunk_encoding import ON_LOOP_BYTES_MAX, sealed_size
from dfs_core.replication.files.reader import FileReader, OpenVersion

Content = bytes | memoryview


class _Part(NamedTuple):
    """A reference to one chunk of a file, and the version (epoch) of the cluster secret that is needed to decrypt
    it.
    """

    ref: ChunkRef
    epoch: int


class WholeFile(NamedTuple):
    """The complete content of a file, in pieces. The client verifies it against the hash in `head`."""

    head: Head
    content: Sequence[Content]


def read_batch(
    reader: FileReader, files: Sequence[tuple[str, int]], size_max: int
) -> contextlib.AbstractAsyncContextManager[list[WholeFile | None]]:
    """Return a context manager that reads many small files into memory. `files` are (key, version number) pairs.

    It yields one entry per file. Other reads wait for the memory of the contents, so the block must not wait for a
    client.

    Files are taken in order, up to a total of `size_max` bytes. An entry is None if its file does not fit, or is
    missing, damaged or unreachable. Download such a file on its own, which raises a specific error if it fails again.
    """
    return _read(reader, lambda: _open_versions(reader, files, size_max))


def read_opened_batch(
    reader: FileReader, files: Sequence[OpenVersion | None]
) -> contextlib.AbstractAsyncContextManager[list[WholeFile | None]]:
    """Return a context manager that reads the contents of `files`, versions that the caller has already looked up.

    It yields one entry per file, which is None if the file cannot be read. Each version must have at most one manifest
    page. As with `read_batch`, the block must not wait for a client.
    """
    return _read(reader, lambda: files, is_short=True)


@contextlib.asynccontextmanager
async def _read(
    reader: FileReader, look_up: Callable[[], Sequence[OpenVersion | None]], *, is_short: bool = False
) -> AsyncIterator[list[WholeFile | None]]:
    run = reader.runner.run if is_short else asyncio.to_thread
    found = await run(lambda: _open_manifests(reader, look_up()))
    parts = [part for one in found if one is not None for part in one[1]]
    size = sum(ref.length for part in parts for ref in part.ref.needed)
    async with reader.memory.working.holding(size):
        contents = await _read_chunks(reader, parts) if parts else {}
        yield [None if one is None else _assemble(*one, contents) for one in found]


def _open_versions(reader: FileReader, files: Sequence[tuple[str, int]], size_max: int) -> list[OpenVersion | None]:
    """Look up these file versions and decrypt their manifest heads. Does blocking I/O.

    An entry of the result is None if that version cannot be read as part of a batch.
    """
    opened: list[OpenVersion | None] = []
    for version in reader.catalog.versions(files):
        one = None
        if version is not None and not version.removed and version.size <= size_max and version.page_count <= 1:
            with contextlib.suppress(IntegrityError):
                one = OpenVersion(version, reader.head_of(version), stale=False)
                size_max -= version.size
        opened.append(one)
    return opened


def _open_manifests(
    reader: FileReader, opened: Sequence[OpenVersion | None]
) -> list[tuple[Head, Sequence[_Part]] | None]:
    """Return the head and the chunks of each version, or None if its manifest is unavailable. Does blocking I/O.

    An inline file has no chunks.
    """
    paged = [one.version.version_id for one in opened if one is not None and one.version.page_count]
    pages = iter(reader.catalog.first_pages(paged) if paged else ())
    found: list[tuple[Head, Sequence[_Part]] | None] = []
    for one in opened:
        parts: Sequence[_Part] | None = ()
        if one is not None and one.version.page_count:
            parts = _page_parts(reader, one, next(pages))
        found.append(None if one is None or parts is None else (one.head, parts))
    return found


def _page_parts(reader: FileReader, one: OpenVersion, stored: ManifestPage | None) -> Sequence[_Part] | None:
    with contextlib.suppress(IntegrityError):
        if stored is not None:
            page = reader.open_page(one, stored)
            return [_Part(ref, page.epoch) for ref in page.refs]
    return None


async def _read_chunks(reader: FileReader, parts: Sequence[_Part]) -> dict[ChunkRef, Content]:
    """Fetch and decrypt the chunks of `parts`, omitting those that are currently unavailable.

    The result is keyed by `ChunkRef` instead of by address, because files that differ only in trailing zeros share a
    chunk but have different lengths.
    """
    sizes = {Address(ref.address): sealed_size(ref.stored_length) for part in parts for ref in part.ref.needed}
    sealed = await reader.fetch_many(sizes) if reader.fetch_many is not None else {}
    if sum(ref.length for part in parts for ref in part.ref.needed) <= ON_LOOP_BYTES_MAX:
        contents = _decrypt(reader, parts, sealed)
    else:
        contents = await asyncio.to_thread(_decrypt, reader, parts, sealed)

    async def read_singly(part: _Part) -> None:
        with contextlib.suppress(DfsError):
            contents[part.ref] = await reader.read_chunk(part.ref, part.epoch)

    await asyncio.gather(*(read_singly(part) for part in parts if part.ref not in contents))
    return contents


def _decrypt(reader: FileReader, parts: Sequence[_Part], sealed: Mapping[Address, Content]) -> dict[ChunkRef, Content]:
    contents: dict[ChunkRef, Content] = {}
    for ref, epoch in parts:
        # A missing or damaged copy: `read_chunk` will fetch another and trigger a repair.
        with contextlib.suppress(KeyError, IntegrityError):
            own, *bases = [reader.decrypt(each, epoch, sealed[Address(each.address)]) for each in ref.needed]
            contents[ref] = decompress(own, ref.length, bases) if bases else own
    return contents


def _assemble(head: Head, parts: Sequence[_Part], contents: Mapping[ChunkRef, Content]) -> WholeFile | None:
    if not parts:
        return WholeFile(head, [head.inline or b""])
    found = [contents[part.ref] for part in parts if part.ref in contents]
    return WholeFile(head, found) if len(found) == len(parts) else None
