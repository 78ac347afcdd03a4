"""Give rclone the MD5 of an object whose ETag is not one.

Without an MD5, rclone takes any two files of one size for equal. It prefers its own metadata header to the ETag, so the
gateway sends that header when rclone asks for an object. No other client gets it, or waits for it. If the content
cannot be read, the request fails: a response without the header would make the file equal to others.

The node computes and keeps the MD5s (`server/md5s`). rclone asks for an object even to learn its date, so an object
above MD5_BYTES_MAX gets an MD5 only if it was edited. Otherwise a listing would read every film.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import Mapping

from dfs_core.client import Client, KeyEntry, Refused
from dfs_core.gateway.s3.checksums import encoded
from dfs_core.gateway.s3.metadata import MD5_BYTES_MAX, META

MD5_HEADER = f"{META}md5chksum"  # in Base64; rclone also stores it with its multipart uploads
EDITED_BYTES_MAX = 1024 * 1024 * 1024
_MD5_ETAG = re.compile(r"[0-9a-f]{32}")


def is_rclone(headers: Mapping[str, str]) -> bool:
    return headers.get("user-agent", "").startswith("rclone/")


def without_md5(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the metadata that rclone has sent with a copy, without the MD5.

    To change a date, rclone copies an object onto itself with all headers that it has read. If somebody has replaced
    the object meanwhile, that MD5 belongs to the earlier content.
    """
    return {name: text for name, text in headers.items() if name != MD5_HEADER}


async def md5_headers(client: Client, entry: KeyEntry, content: bytes) -> dict[str, str]:
    """Return the header that rclone needs to get a version's MD5. `content` is empty unless it is at hand.

    Nothing has verified an MD5 in the version's own metadata, so it stays only if the gateway gets no other.
    """
    if _MD5_ETAG.fullmatch(etag := entry.attributes.get("etag", "")):
        return {MD5_HEADER: encoded(bytes.fromhex(etag))} if MD5_HEADER in entry.attributes else {}
    md5 = await _md5(client, entry, content)
    return {MD5_HEADER: encoded(md5)} if md5 else {}


async def _md5(client: Client, entry: KeyEntry, content: bytes) -> bytes | None:
    if len(content) == entry.size:
        return hashlib.md5(content, usedforsecurity=False).digest()
    if entry.size > EDITED_BYTES_MAX:
        return None
    is_large = entry.size > MD5_BYTES_MAX
    try:
        return await client.md5(entry.key, entry.version, if_edited=is_large)
    except Refused as error:
        if error.reason != "version":
            raise
    return None if is_large else await _md5_of_download(client, entry)  # a node of 0.18.0 computes no MD5s


async def _md5_of_download(client: Client, entry: KeyEntry) -> bytes:
    md5 = hashlib.md5(usedforsecurity=False)
    async with client.retrieve_stream(entry.key, version=entry.version) as retrieval:
        async for block in retrieval:
            await asyncio.to_thread(md5.update, block)
    return md5.digest()
