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

from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import FOLDER_PART, is_folder_key
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.files import Item, is_file
from dfs_core.gateway.drive.zip_format import Directory, Member
from dfs_core.gateway.request import with_failover

MEMBERS_MAX = 500_000  # their list is in memory
_PAGE_KEYS = 1000
_SMALL_BYTES = 256 * 1024  # files up to this size are read in batches
_BATCH_FILES = 256
_BATCH_BYTES = 2 * 1024 * 1024


class Archive:
    def __init__(self, request: DriveRequest, folder: str) -> None:
        """The names in the archive are relative to `folder`."""
        self._request = request
        self._files = request.files
        self._depth = folder.count("/") + 1 if folder else 0
        self._entries: list[KeyEntry] = []

    async def collect(self, paths: Sequence[str]) -> int:
        """List the selection `paths`, and return the archive's length. Fails if a file is missing or denied."""
        directory = Directory()
        async with aclosing(self._selected(paths)) as entries:
            async for entry in entries:
                self._request.check_connected()
                if is_file(entry):
                    await self._files.permissions.require_reading(entry)
                elif not is_folder_key(entry.key):  # a symlink
                    continue
                if len(self._entries) == MEMBERS_MAX:
                    raise DriveError(
                        413, f"An archive can have at most {MEMBERS_MAX:,} files. Download the subfolders."
                    )
                self._entries.append(entry)
                directory.add(self._member(entry), crc=0)
        return directory.archive_size

    async def blocks(self) -> AsyncIterator[memoryview]:
        directory = Directory()
        for batch in self._batches():
            contents = await self._small_contents(batch)
            unsent = bytearray()
            for entry in batch:
                member = self._member(entry)
                content = contents.get(entry.key, b"")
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
                directory.add(member, crc)
            yield memoryview(unsent)
        yield memoryview(directory.records + directory.end())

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
                after = ""
                while True:
                    read = partial(self._files.client.page_keys, prefix, after, _PAGE_KEYS, folders=True)
                    page = await with_failover(read)
                    for entry in page.entries:
                        yield entry
                    if not (after := page.after):
                        break

    async def _prefixes(self, path: str) -> list[str]:
        folder = await self._files.folder(path)
        if folder is None:
            raise DriveError(404)
        prefixes = await self._files.listable_prefixes(folder.path)
        if not prefixes or not all([await self._files.permissions.may_list(prefix, "") for prefix in prefixes]):
            raise DriveError(403)
        return prefixes

    def _member(self, entry: KeyEntry) -> Member:
        name = entry.key.split("/", self._depth)[-1]
        name = name.replace("\\", "%5C")  # Windows would take it for a separator, and follow "..\"
        permissions = entry.mode & 0o777
        mtime_s = entry.mtime_ns // 10**9
        if is_folder_key(entry.key):
            return Member(
                name.removesuffix(FOLDER_PART).encode(), 0, stat.S_IFDIR | (permissions or 0o755) | 0o700, mtime_s
            )
        return Member(name.encode(), entry.size, stat.S_IFREG | (permissions or 0o644), mtime_s)

    def _batches(self) -> Iterator[list[KeyEntry]]:
        batch: list[KeyEntry] = []
        size = 0
        for entry in self._entries:
            batch.append(entry)
            size += entry.size
            if len(batch) == _BATCH_FILES or size >= _BATCH_BYTES:
                yield batch
                batch = []
                size = 0
        if batch:
            yield batch

    async def _small_contents(self, batch: list[KeyEntry]) -> dict[str, bytes]:
        """Return the contents that the node sends with one request. The other files must be read one by one."""
        small = [entry for entry in batch if is_file(entry) and 0 < entry.size <= _SMALL_BYTES]
        found = await with_failover(partial(self._files.client.retrieve_files, small)) if small else []
        return {entry.key: one.content for entry, one in zip(small, found, strict=True) if one.known}
