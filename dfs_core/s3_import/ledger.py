"""Remember which versions have been imported, so that a permanently deleted one is not taken for a new one.

A permanent deletion leaves nothing in a key's history. The *ledger* of a top-level folder therefore has a *fingerprint*
of every version that was imported into it: a hash of 8 bytes, which reveals neither a name nor content.

The ledger is a set that only grows. It is stored in hidden keys, the *segments*, which are never changed, so concurrent
imports cannot overwrite each other's entries. A fingerprint is written only after its version was stored: the other
order would make an interrupted import skip objects. Every import adds the fingerprints that it finds missing.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress

from blake3 import blake3

from dfs_core.client import Client, DfsError, KeyNotFound
from dfs_core.s3_import.provenance import records_prefix
from dfs_core.s3_import.spool import Spool

_FINGERPRINT_BYTES = 8
SEGMENT_BYTES = 1024 * 1024  # smaller segments are merged
_SMALL_SEGMENTS_MAX = 256
_SAVE_INTERVAL_S = 0.1
_LAST_SAVE_S = 2.0  # how long an interrupted import may take to save


def fingerprint(key: str, etag: str, size: int, modified_ms: int) -> bytes:
    """Return the fingerprint of an upload at the source, imported as the local key `key`.

    It includes neither the source's address, which can change, nor the version id, which only --versions lists.
    """
    return blake3(f"{key}\0{etag}\0{size}\0{modified_ms}".encode()).digest(_FINGERPRINT_BYTES)


def possible_fingerprints(key: str, etag: str, size: int, modified_ms: int) -> set[bytes]:
    """Return the fingerprints that a version can have, since listings round its time and headers have only seconds."""
    times = {modified_ms - 1, modified_ms, modified_ms + 1, modified_ms - modified_ms % 1000}
    return {fingerprint(key, etag, size, each) for each in times}


class Ledger:
    """The ledger of the top-level folder `bucket`. `spool` holds its fingerprints for lookups."""

    def __init__(self, client: Client, bucket: str, spool: Spool) -> None:
        self._client, self._spool, self._prefix = client, spool, f"{records_prefix(bucket)}ledger/"
        self._small: dict[str, bytes] = {}  # the segments that are not full, by key
        self._unsaved = bytearray()
        self._has_unsaved = asyncio.Event()

    async def load(self) -> None:
        seen: set[str] = set()
        while keys := {entry.key async for entry in self._client.keys(self._prefix)} - seen:
            seen |= keys
            for key in keys:
                with suppress(KeyNotFound):  # another import has merged it into a segment that the next listing shows
                    data = await self._client.retrieve(key)
                    self._spool.add_fingerprints(_split(data))
                    self._note_segment(key, data)

    def has_any(self, fingerprints: Iterable[bytes]) -> bool:
        return any(map(self._spool.has_fingerprint, fingerprints))

    def add(self, fingerprints: Iterable[bytes]) -> None:
        """Note that these versions are in the cluster. Only `saving` stores that."""
        if new := [each for each in fingerprints if not self._spool.has_fingerprint(each)]:
            self._spool.add_fingerprints(new)
            self._unsaved += b"".join(new)
            self._has_unsaved.set()

    @asynccontextmanager
    async def saving(self) -> AsyncIterator[None]:
        """Save new fingerprints before, during and after the block. Raises DfsError if some remain unsaved."""
        await self._save(merge=True)  # every import writes, since the cluster deletes records a year after the last one
        saver = asyncio.create_task(self._keep_saving())
        try:
            try:
                yield
            finally:
                saver.cancel()
                await asyncio.wait([saver])
        except BaseException:
            with suppress(DfsError, TimeoutError):
                await asyncio.wait_for(self._save(), _LAST_SAVE_S)
            raise
        await self._save(merge=len(self._small) > 1)

    async def _keep_saving(self) -> None:
        while await self._has_unsaved.wait():
            with suppress(DfsError):  # the last attempt reports an error that persists
                await self._save(merge=len(self._small) >= _SMALL_SEGMENTS_MAX)
            await asyncio.sleep(_SAVE_INTERVAL_S)

    async def _save(self, *, merge: bool = False) -> None:
        """Store the unsaved fingerprints. With `merge`, the new segments also replace all small ones."""
        merged, unsaved = dict(self._small) if merge else {}, bytes(self._unsaved)
        if not (merged or unsaved):
            return
        data = b"".join(set(_split(b"".join(merged.values())))) + unsaved
        for start in range(0, len(data) + 1, SEGMENT_BYTES):  # the last segment is always small
            key, segment = self._prefix + secrets.token_hex(16), data[start : start + SEGMENT_BYTES]
            await self._client.store(key, segment)
            self._note_segment(key, segment)
        del self._unsaved[: len(unsaved)]
        if not self._unsaved:
            self._has_unsaved.clear()
        if merged:
            with suppress(DfsError):  # deletions may be paused; the next import merges these segments again
                await self._client.remove(merged, purge=True)
            self._small = {key: segment for key, segment in self._small.items() if key not in merged}

    def _note_segment(self, key: str, data: bytes) -> None:
        if len(data) < SEGMENT_BYTES:
            self._small[key] = data


def _split(data: bytes) -> list[bytes]:
    return [data[at : at + _FINGERPRINT_BYTES] for at in range(0, len(data), _FINGERPRINT_BYTES)]
