"""Give rclone the MD5 of each object of up to MD5_BYTES_MAX, also if its ETag is not one.

Without an MD5, rclone takes any two files of one size for equal. It prefers its own metadata header to the ETag, so the
gateway computes that header from the content when rclone asks for an object. No other client gets it, or waits for it.
If the content cannot be read, the request fails: a response without the header would make the file equal to others.

Nothing here is found by name alone. The caller passes a version that the request may read, and gets only what belongs
to the content of that version.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
import weakref
from collections.abc import Mapping
from contextlib import suppress

from blake3 import blake3

from dfs_core.client import Client, KeyEntry, KeyNotFound
from dfs_core.client.transfers.batch import FIND_CONTENT_BYTES_MAX
from dfs_core.client.transfers.download import check_received
from dfs_core.gateway.s3.checksums import encoded
from dfs_core.gateway.s3.md5_memory import Md5Memory
from dfs_core.gateway.s3.metadata import MD5_BYTES_MAX, META

MD5_HEADER = f"{META}md5chksum"  # in Base64; rclone also stores it with its multipart uploads
KEPT_BYTES_MAX = 32 * 1024 * 1024
_KEPT_S = 2.0
_MD5_ETAG = re.compile(r"[0-9a-f]{32}")
_READS_MAX = 8  # as many as rclone compares at once; each has a whole object in memory

Content = bytes | memoryview


def is_rclone(headers: Mapping[str, str]) -> bool:
    return headers.get("user-agent", "").startswith("rclone/")


def without_md5(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the metadata that rclone has sent with a copy, without the MD5.

    To change a date, rclone copies an object onto itself with all headers that it has read. If somebody has replaced
    the object meanwhile, that MD5 belongs to the earlier content.
    """
    return {name: text for name, text in headers.items() if name != MD5_HEADER}


class RcloneMd5s:
    """The MD5s of one gateway.

    A download needs the MD5 before its first byte, and a newer rclone asks for it with a HEAD just before. So a content
    that was read for its MD5 is kept for a moment, and the download does not read it again.
    """

    def __init__(self) -> None:
        self._memory = Md5Memory()
        self._reads = asyncio.Semaphore(_READS_MAX)
        self._kept: dict[str, tuple[str, memoryview]] = {}  # hash and content, by dfs key
        self._kept_bytes = 0  # also counts the contents that downloads are still sending

    async def headers_of(self, client: Client, entry: KeyEntry, content: bytes) -> dict[str, str]:
        """Return the header that rclone needs to get a version's MD5. `content` is empty unless it is at hand.

        Nothing has verified an MD5 in the version's own metadata, so it stays only if the gateway knows no other.
        """
        if _MD5_ETAG.fullmatch(etag := entry.attributes.get("etag", "")):
            return {MD5_HEADER: encoded(bytes.fromhex(etag))} if MD5_HEADER in entry.attributes else {}
        if entry.size > MD5_BYTES_MAX:
            return {}
        md5 = self._memory.get(entry.hash)
        if md5 is None:
            md5 = _md5(content) if len(content) == entry.size else await self._compute(client, entry)
            self._memory.add(entry.hash, md5)
        return {MD5_HEADER: encoded(md5)}

    def has_content(self, key: str) -> bool:
        """Return whether `take_content` will probably return the content of a dfs key."""
        return key in self._kept

    def take_content(self, entry: KeyEntry) -> Content:
        """Return the content of a version if it is kept, or b"". Hold this very object while the content is in use."""
        content_hash, content = self._kept.pop(entry.key, ("", b""))
        return content if content_hash == entry.hash else b""

    async def _compute(self, client: Client, entry: KeyEntry) -> bytes:
        async with self._reads:
            content = await _small_content(client, entry)
            if content:
                md5 = _md5(content)
            else:
                content = await _unverified_content(client, entry)
                md5 = await asyncio.to_thread(_verified_md5, entry, content)
        if self._kept_bytes + entry.size <= KEPT_BYTES_MAX:
            self._kept_bytes += entry.size
            weakref.finalize(content, self._release, entry.size)
            self._kept[entry.key] = entry.hash, content
            asyncio.get_running_loop().call_later(_KEPT_S, self._kept.pop, entry.key, None)
        return md5

    def _release(self, size: int) -> None:
        self._kept_bytes -= size


async def _small_content(client: Client, entry: KeyEntry) -> memoryview:
    """Return the content of a small current version, or else nothing. This costs half as much as a stream."""
    if entry.size <= FIND_CONTENT_BYTES_MAX:
        with suppress(KeyNotFound):
            current, content = await client.find(entry.key, small=True)
            if current.hash == entry.hash:
                return memoryview(content)
    return memoryview(b"")


async def _unverified_content(client: Client, entry: KeyEntry) -> memoryview:
    buffer = memoryview(bytearray(entry.size))
    async with client.retrieve_stream(entry.key, version=entry.version) as retrieval:
        return buffer[: await retrieval.read_into(buffer)]


def _verified_md5(entry: KeyEntry, content: Content) -> bytes:
    check_received(entry, blake3(content).hexdigest())
    return _md5(content)


def _md5(content: Content) -> bytes:
    return hashlib.md5(content, usedforsecurity=False).digest()
