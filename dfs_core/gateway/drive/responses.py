"""Send the drive's responses, so that no stored file can run a script with the drive's login.

The media type comes from the file's extension, never from an uploader. Only types without scripts are shown inline, and
every response apart from the page itself has `PROTECTION`.
"""

from __future__ import annotations

import json
import logging
import mimetypes
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing
from email.utils import formatdate
from typing import TypeVar
from urllib.parse import quote

from aiohttp import web

from dfs_core.client import DfsError, KeyEntry
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.paths import name_of
from dfs_core.gateway.s3.download_streaming import send_blocks
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.request import S3Response

CSP = "content-security-policy"
PROTECTION = {
    CSP: "sandbox allow-same-origin; default-src 'none'; img-src 'self'; media-src 'self'; frame-ancestors 'self'",
    "x-content-type-options": "nosniff",
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "same-origin",
    "cache-control": "private, no-cache",
    "server": "dfs",
}
ALLOW = {"allow": "OPTIONS, GET, HEAD, PUT, DELETE, MKCOL, COPY, MOVE, PROPFIND, PROPPATCH, LOCK, UNLOCK"}
XML, JSON, TEXT = "application/xml; charset=utf-8", "application/json", "text/plain; charset=utf-8"
_PDF, _UNKNOWN = "application/pdf", "application/octet-stream"
_INLINE = {  # by extension; a table of its own, because that of `mimetypes` differs between versions of Python
    **{name: f"image/{name}" for name in ("avif", "bmp", "gif", "heic", "jpeg", "png", "webp")},
    **{name: f"audio/{name}" for name in ("aac", "flac", "ogg", "wav")},
    **{name: f"video/{name}" for name in ("mp4", "webm")},
    "jpg": "image/jpeg",
    "mp3": "audio/mpeg",
    "m4a": "audio/mp4",
    "opus": "audio/ogg",
    "pdf": _PDF,
    "m4v": "video/mp4",
    "mkv": "video/x-matroska",
    "mov": "video/quicktime",
    "ogv": "video/ogg",
    **dict.fromkeys(("conf", "csv", "ini", "json", "log", "md", "toml", "tsv", "txt", "yaml", "yml"), TEXT),
}
PART_CHARS = 128 * 1024

_Response = TypeVar("_Response", bound=web.StreamResponse)

log = logging.getLogger("dfs.drive")


def extension_of(path: str) -> str:
    _, dot, extension = name_of(path).rpartition(".")
    return extension.lower() if dot else ""


def media_type(path: str) -> str:
    """Return the type that describes a file in listings and for S3. A download may get a more careful one."""
    extension = extension_of(path)
    return mimetypes.types_map.get(f".{extension}") or _INLINE.get(extension, _UNKNOWN)


def http_date(time_ns: int) -> str:
    return formatdate(time_ns // 10**9, usegmt=True)


def reply(status: int, text: str = "", kind: str = TEXT, headers: Mapping[str, str] | None = None) -> web.Response:
    sent = {**PROTECTION, **({"content-type": kind} if text else {}), **(headers or {})}
    return web.Response(status=status, headers=sent, body=text.encode("utf-8", "replace") or None)


def json_reply(value: object) -> web.Response:
    return reply(200, json.dumps(value), JSON)


def compressed(request: web.BaseRequest, response: _Response) -> _Response:
    """Compress `response` if the client accepts that. It must not hold a secret beside text of an attacker's choice."""
    response.headers["vary"] = "accept-encoding"
    if "gzip" in request.headers.get("accept-encoding", ""):
        response.enable_compression(web.ContentCoding.gzip)
    return response


async def send_file(request: web.BaseRequest, path: str, entry: KeyEntry, result: S3Response) -> web.StreamResponse:
    """Send the S3 layer's `result` for the version `entry` of the file `path`, without the uploader's headers."""
    kind = _INLINE.get(extension_of(path))
    name = quote(name_of(path), safe="")
    headers = PROTECTION | {each: result.headers[each] for each in ("etag", "content-range") if each in result.headers}
    headers |= {
        "accept-ranges": "bytes",
        "last-modified": http_date(entry.mtime_ns),
        "content-type": kind or _UNKNOWN,
        "content-disposition": f"{'inline' if kind else 'attachment'}; filename*=UTF-8''{name}",
    }
    if kind == _PDF:  # browsers show no PDF in a sandbox
        headers[CSP] = "frame-ancestors 'self'"
    if result.status != 304:
        headers["content-length"] = str(result.size)
    if result.stream is None:
        return web.Response(status=result.status, headers=headers, body=result.body)
    return await _send_stream(request, web.StreamResponse(status=result.status, headers=headers), result.stream)


async def send_zip(
    request: web.BaseRequest, name: str, size: int, blocks: AsyncIterator[memoryview]
) -> web.StreamResponse:
    """Send an archive. With its `size`, a browser notices a missing end even behind a proxy."""
    headers = PROTECTION | {
        "cache-control": "no-store",
        "content-type": "application/zip",
        "content-disposition": f"attachment; filename*=UTF-8''{quote(name, safe='')}.zip",
        "content-length": str(size),
    }
    return await _send_stream(request, web.StreamResponse(headers=headers), blocks)


async def send_texts(
    request: web.BaseRequest, status: int, kind: str, texts: AsyncIterator[str], *, compress: bool = False
) -> web.StreamResponse:
    """Send a document of any length in bounded memory. An error in its first part still gets its own status."""

    async def next_part() -> str:
        parts, size = [], 0
        while size < PART_CHARS and (text := await anext(texts, None)) is not None:
            parts.append(text)
            size += len(text)
        return "".join(parts)

    async def blocks(part: str) -> AsyncIterator[memoryview]:
        while part:
            yield memoryview(part.encode())
            part = await next_part()

    async with aclosing(texts):  # type: ignore[type-var]
        if len(first := await next_part()) < PART_CHARS:
            whole = reply(status, first, kind)
            return compressed(request, whole) if compress else whole
        response = web.StreamResponse(status=status, headers=PROTECTION | {"content-type": kind})
        return await _send_stream(request, compressed(request, response) if compress else response, blocks(first))


async def _send_stream(
    request: web.BaseRequest, response: web.StreamResponse, blocks: AsyncIterator[memoryview]
) -> web.StreamResponse:
    async with aclosing(blocks):  # type: ignore[type-var]
        await response.prepare(request)
        try:
            if request.method != "HEAD":
                await send_blocks(request, response, blocks)
        except (DfsError, DriveError, S3Error) as error:
            # The status is already sent, so closing the connection is the only signal.
            log.warning("%s %r was aborted: %s", request.method, request.path, error)
            request.protocol.force_close()
            return response
    await response.write_eof()
    return response
