"""Download folders and files as one ZIP archive, which is either complete or fails.

Everything is listed and authorized before the first byte, and then the listed versions are read. So a file that is
changed, moved or deleted during a long download is still in the archive.
"""

from __future__ import annotations

import stat
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import aclosing
from functools import partial

import msgspec

from dfs_core.client import KeyEntry, KeyPage
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.filename_key_mapping import FOLDER_PART, is_folder_key
from dfs_core.gateway.drive.archive_names import ArchiveNames
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.files import Item, is_file
from dfs_core.gateway.drive.paths import is_shown
from dfs_core.gateway.drive.zip_format import Directory, Member
from dfs_core.gateway.http.transfer_buffers import TransferBuffers
from dfs_core.gateway.s3.spool import Spool

MEMBERS_MAX = 500_000
_PAGE_KEYS = 1000
_SMALL_BYTES = 256 * 1024  # files up to this size are read in batches
_BATCH_FILES = 256
_BATCH_BYTES = 2 * 1024 * 1024
_PAGE = msgspec.msgpack.Decoder(list[KeyEntry])


class Archive:
    def __init__(self, request: DriveRequest, folder: str, pages: Spool, *, only_shown: bool) -> None:
        """The names in the archive are relative to `folder`. The list of its members is kept in `pages`.

        With `only_shown`, a folder lacks the files and subfolders that the page hides.
        """
        self._only_shown = only_shown
        self._request = request
        self._files = request.files
        self._depth = folder.count("/") + 1 if folder else 0
        self._pages = pages
        self._names = ArchiveNames()

    async def collect(self, paths: Sequence[str]) -> int:
        """List the selection `paths`, and return the archive's length. Fails if a file is missing or denied."""
        directory = Directory()
        page: list[KeyEntry] = []
        async with aclosing(self._selected(paths)) as entries:
            async for entry in entries:
                self._request.check_connected()
                if is_file(entry):
                    await self._files.permissions.require_reading(entry)
                elif not is_folder_key(entry.key):  # a symlink
                    continue
                if directory.count == MEMBERS_MAX:
                    raise DriveError(
                        413, f"An archive can have at most {MEMBERS_MAX:,} files. Download the subfolders."
                    )
                directory.add(self._member(entry), crc=0)
                page.append(entry)
                if len(page) == _BATCH_FILES:
                    await self._pages.append(msgspec.msgpack.encode(page))
                    page.clear()
        await self._pages.append(msgspec.msgpack.encode(page))
        return directory.archive_size

    async def blocks(self) -> AsyncIterator[memoryview]:
        directory = Directory()
        with Spool() as records, TransferBuffers(_BATCH_BYTES) as buffers:
            async for page in self._pages:
                for batch in _batches(_PAGE.decode(page), buffers):
                    async with aclosing(self._members(batch, directory, records)) as blocks:
                        async for block in blocks:
                            yield block
            async for piece in records:
                yield memoryview(piece)
        yield memoryview(directory.end())

    async def _members(
        self, batch: list[KeyEntry], directory: Directory, records: Spool
    ) -> AsyncGenerator[memoryview, None]:
        """Yield the members in `batch`, and append their records of the `directory` to `records`."""
        contents = await self._small_contents(batch)
        unsent = bytearray()
        new_records = bytearray()
        for entry in batch:
            member = self._member(entry)
            content = contents.pop(entry.key, b"")
            crc = zlib.crc32(content)
            unsent += member.header() + content
            if member.size and not content:
                yield memoryview(unsent)
                unsent = bytearray()
                result = await self._files.read("GET", Item(entry.key, entry), {})
                async with aclosing(result.blocks()) as blocks:
                    async for block in blocks:
                        crc = zlib.crc32(block, crc)
                        yield block
            unsent += member.descriptor(crc)
            new_records += directory.add(member, crc)
        await records.append(bytes(new_records))
        yield memoryview(unsent)

    async def _selected(self, paths: Sequence[str]) -> AsyncGenerator[KeyEntry, None]:
        named = [path for path in paths if not path.endswith("/")]
        for start in range(0, len(named), _PAGE_KEYS):
            wanted = named[start : start + _PAGE_KEYS]
            found = await self._files.entries_of(
                [path for path in wanted if await self._files.permissions.may("GET", path)]
            )
            if len(found) < len(wanted):
                raise DriveError(404)
            for entry in found.values():
                yield entry
        for folder in (path[:-1] for path in paths if path.endswith("/")):
            for prefix in await self._prefixes(folder):
                async for page in pages_after(partial(self._page_below, prefix)):
                    for entry in page.entries:
                        names = entry.key.split("/")[folder.count("/") + 1 :]
                        if not self._only_shown or all(map(is_shown, names)):
                            yield entry

    async def _page_below(self, prefix: str, after: str) -> KeyPage:
        read = partial(self._files.client.page_keys, prefix, after, _PAGE_KEYS, folders=True)
        return await self._files.look_up(read)

    async def _prefixes(self, path: str) -> list[str]:
        folder = await self._files.folder(path)
        if folder is None:
            raise DriveError(404)
        prefixes = await self._files.listable_prefixes(folder.path)
        if not prefixes or not all([await self._files.permissions.may_list(prefix, "") for prefix in prefixes]):
            raise DriveError(403)
        return prefixes

    def _member(self, entry: KeyEntry) -> Member:
        name = self._names.of(entry.key.split("/", self._depth)[-1])
        permissions = entry.mode & 0o777
        mtime_s = entry.mtime_ns // 10**9
        if is_folder_key(entry.key):
            return Member(
                name.removesuffix(FOLDER_PART).encode(), 0, stat.S_IFDIR | (permissions or 0o755) | 0o700, mtime_s
            )
        return Member(name.encode(), entry.size, stat.S_IFREG | (permissions or 0o644), mtime_s)

    async def _small_contents(self, batch: list[KeyEntry]) -> dict[str, bytes]:
        """Return the contents that the node sends with one request. The other files must be read one by one."""
        small = [entry for entry in batch if is_file(entry) and 0 < entry.size <= _SMALL_BYTES]
        found = await self._files.client.retrieve_files(small) if small else []
        return {entry.key: one.content for entry, one in zip(small, found, strict=True) if one.known}


def _batches(entries: Sequence[KeyEntry], buffers: TransferBuffers) -> Iterator[list[KeyEntry]]:
    batch: list[KeyEntry] = []
    size = 0
    for entry in entries:
        batch.append(entry)
        size += entry.size
        if size >= buffers.block_bytes():
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch
