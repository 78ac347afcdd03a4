"""Find the version that a client's request names, by key, version number or content hash."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence

from dfs_core.errors import DfsError, InvalidInput, KeyNotFound, VersionNotFound
from dfs_core.limits import (
    METADATA_OPS_IN_FLIGHT,
)
from dfs_core.model.content.manifest import Head
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import (
    check_key,
    normal_forms,
)
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.replication.files.stored_buckets import StoredBuckets
from dfs_core.server.catching_up import LogProgress, catch_up_or_fail
from dfs_core.util.batcher import Batcher


class Lookup:
    """Looks up file versions after catching up with the log, so that clients see each other's writes.

    If there is no leader, results come from this node's catalog as it is and are marked as stale.
    """

    def __init__(self, log: LogProgress, reader: FileReader) -> None:
        self._log, self._reader = log, reader
        self._currents_for_change = Batcher(self.find_currents_for_change, concurrency=METADATA_OPS_IN_FLIGHT)

    async def find(self, key: str, content_hash: str = "", version: int = 0) -> OpenVersion:
        """Find a version by `content_hash` if that is given, otherwise by `key` and `version` (0 means the current
        one).

        Raises NotFound if there is no such version, and InvalidInput if the key or the hash is malformed.
        """
        stale = not await self._log.catch_up()
        if content_hash:
            try:
                digest = bytes.fromhex(content_hash)
            except ValueError:
                digest = b""
            if len(digest) != 32:
                raise InvalidInput("a content hash must be 'b3:' followed by 64 hex digits")
            return await self._reader.find_content(digest, stale=stale)
        return await self._find(key, version, stale=stale)

    def head_of(self, version: Version) -> Head:
        """Decrypt and return the head (metadata) of a version from a listing. Does no I/O.

        Raises IntegrityError if the head is damaged.
        """
        return self._reader.head_of(version)

    async def find_for_change(self, key: str, version: int = 0) -> OpenVersion:
        """Find a version like `find`, but never return a stale result, because a write depends on it.

        Raises NoMajority if no leader confirms that this node is up to date.
        """
        if not version:
            return await self._currents_for_change.submit(key)
        with contextlib.suppress(VersionNotFound):  # a numbered version never changes
            return await self.find(key, version=version)
        await catch_up_or_fail(self._log)
        return await self._find(key, version, stale=False)

    async def find_currents_for_change(self, keys: Sequence[str]) -> list[OpenVersion | DfsError]:
        """Find the current version of each key, never a stale one. For a key that fails, the list contains the error.

        The keys share one catch-up with the log and one query.
        """
        await catch_up_or_fail(self._log)
        return await self._open_currents(keys, stale=False)

    async def find_all(self, wanted: Sequence[tuple[str, int]]) -> list[OpenVersion]:
        """Find the version for each (key, version number) pair, after catching up with the log once.

        Results are never stale. Raises NoMajority if no leader confirms that this node is up to date.
        """
        await catch_up_or_fail(self._log)
        return [await self._find(key, version, stale=False) for key, version in wanted]

    async def find_currents(self, keys: Sequence[str]) -> list[OpenVersion | DfsError]:
        """Find the current version of each key. For a key that fails, the list contains the error instead."""
        return await self._open_currents(keys, stale=not await self._log.catch_up())

    async def _open_currents(self, keys: Sequence[str], *, stale: bool) -> list[OpenVersion | DfsError]:
        versions = await self._reader.current_versions(keys)
        return [
            await self._open_or_error(key, version, stale=stale) for key, version in zip(keys, versions, strict=True)
        ]

    async def _open_or_error(self, key: str, version: Version | None, *, stale: bool) -> OpenVersion | DfsError:
        try:
            if version is not None:
                return await self._reader.open(version, stale=stale)
            if normal_forms(check_key(key)) == [key]:  # no other spelling is left to try
                return KeyNotFound(key).set_stale(stale)
            return await self._find(key, 0, stale=stale)
        except DfsError as error:
            return error

    async def _find(self, key: str, version: int, *, stale: bool) -> OpenVersion:
        """Find a version of `key`. If the key does not exist as spelled, try its other Unicode normal form."""
        first, *others = normal_forms(check_key(key))
        try:
            return await self._reader.find(first, version, stale=stale)
        except (KeyNotFound, VersionNotFound):
            for other in others:
                with contextlib.suppress(KeyNotFound, VersionNotFound):
                    return await self._reader.find(other, version, stale=stale)
            if version:
                for row in await asyncio.to_thread(self._under_former_name, first, version):
                    return await self._reader.find(row.key, row.number, stale=stale)
            raise

    def _under_former_name(self, key: str, number: int) -> list[Version]:
        return StoredBuckets(self._reader).history(key).with_stand_ins(number)[:1]

    def bucket_history(self, key: str, limit: int, before: int = 0, *, heads: bool = False) -> list[Version]:
        """Return the versions of `key` under all names of its bucket, newest first. Does blocking I/O."""
        return StoredBuckets(self._reader).history(key).rows(limit, before, heads=heads)
