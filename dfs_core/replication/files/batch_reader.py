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
    """One chunk of a file, and the version (epoch) of the cluster secret that decrypts it."""

    ref: ChunkRef
    epoch: int


class _Manifest(NamedTuple):
    head: Head
    parts: Sequence[_Part]  # an inline file has none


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
    """Read the versions that `look_up` returns. `is_short` means that `look_up` itself does no I/O."""
    run = reader.runner.run if is_short else asyncio.to_thread
    manifests = await run(lambda: _open_manifests(reader, look_up()))
    parts = [part for manifest in manifests if manifest is not None for part in manifest.parts]
    async with reader.memory.working.holding(_needed_bytes(parts)):
        contents = await _read_chunks(reader, parts) if parts else {}
        yield [_assemble(manifest, contents) for manifest in manifests]


def _needed_bytes(parts: Sequence[_Part]) -> int:
    """Return the length of the chunks of `parts`, including the bases of deltas."""
    return sum(ref.length for part in parts for ref in part.ref.needed)


def _open_versions(reader: FileReader, files: Sequence[tuple[str, int]], size_max: int) -> list[OpenVersion | None]:
    """Look up these file versions and decrypt their manifest heads. Does blocking I/O.

    An entry of the result is None if that version cannot be read as part of a batch.
    """
    opened: list[OpenVersion | None] = []
    room_bytes = size_max
    for version in reader.catalog.versions(files):
        file = None
        if version is not None and not version.removed and version.size <= room_bytes and version.page_count <= 1:
            with contextlib.suppress(IntegrityError):
                file = OpenVersion(version, reader.head_of(version), stale=False)
                room_bytes -= version.size
        opened.append(file)
    return opened


def _open_manifests(reader: FileReader, files: Sequence[OpenVersion | None]) -> list[_Manifest | None]:
    """Return the manifest of each of `files`, or None if it is unavailable. Does blocking I/O."""
    ids_with_pages = [file.version.version_id for file in files if file is not None and file.version.page_count]
    pages = iter(reader.catalog.first_pages(ids_with_pages) if ids_with_pages else ())
    manifests: list[_Manifest | None] = []
    for file in files:
        if file is None:
            manifests.append(None)
        elif file.version.page_count:
            manifests.append(_open_page(reader, file, next(pages)))
        else:
            manifests.append(_Manifest(file.head, ()))
    return manifests


def _open_page(reader: FileReader, file: OpenVersion, sealed_page: ManifestPage | None) -> _Manifest | None:
    """Return the manifest of a file that has one page, or None if that page is missing or damaged."""
    if sealed_page is None:
        return None
    with contextlib.suppress(IntegrityError):
        page = reader.open_page(file, sealed_page)
        return _Manifest(file.head, [_Part(ref, page.epoch) for ref in page.refs])
    return None


async def _read_chunks(reader: FileReader, parts: Sequence[_Part]) -> dict[ChunkRef, Content]:
    """Fetch and decrypt the chunks of `parts`, omitting those that are currently unavailable.

    The result is keyed by `ChunkRef` instead of by address, because files that differ only in trailing zeros share a
    chunk but have different lengths.
    """
    sizes = {Address(ref.address): sealed_size(ref.stored_length) for part in parts for ref in part.ref.needed}
    sealed = await reader.fetch_many(sizes) if reader.fetch_many is not None else {}
    if _needed_bytes(parts) <= ON_LOOP_BYTES_MAX:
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
            own, *bases = [reader.decrypt(chunk, epoch, sealed[Address(chunk.address)]) for chunk in ref.needed]
            contents[ref] = decompress(own, ref.length, bases) if bases else own
    return contents


def _assemble(manifest: _Manifest | None, contents: Mapping[ChunkRef, Content]) -> WholeFile | None:
    """Return the file of `manifest`, or None if the manifest or one of its chunks is unavailable."""
    if manifest is None:
        return None
    if not manifest.parts:
        return WholeFile(manifest.head, [manifest.head.inline or b""])
    pieces = [contents[part.ref] for part in manifest.parts if part.ref in contents]
    if len(pieces) < len(manifest.parts):
        return None
    return WholeFile(manifest.head, pieces)
