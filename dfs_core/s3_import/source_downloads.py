"""Download an object from an import's source: the bytes as they are stored, all of them, and no more."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from typing import NamedTuple

from aiohttp import ClientResponse

from dfs_core.errors import DfsError
from dfs_core.s3_import.source_connection import NETWORK_ERRORS, Backoff, SourceConnection, network_reason
from dfs_core.s3_import.source_listings import SourceObject
from dfs_core.s3_import.source_responses import ObjectGone, Response

BLOCK_BYTES = 1024 * 1024
_WITH_CHECKSUM = {"x-amz-checksum-mode": "ENABLED"}
_GZIP = {"accept-encoding": "gzip"}


class Content(NamedTuple):
    """An object being downloaded: its response headers and its data. Call `close` if not all data is read."""

    headers: Mapping[str, str]
    blocks: AsyncIterator[bytes]
    close: Callable[[], None]


class ObjectReader:
    """The requests for the headers and data of the listed object `found`, which is at `path`."""

    def __init__(self, connection: SourceConnection, path: str, found: SourceObject) -> None:
        self._connection, self._path, self._found = connection, path, found
        self._query = [("versionId", found.version_id)] if found.version_id else []
        self._encoding: Mapping[str, str] = {}
        self._stream: ClientResponse | None = None

    async def head(self) -> Response:
        """Return the object's headers with status 200, or the S3 error document with which the service refuses."""
        response = await self._connection.request("HEAD", self._path, self._query, headers=_WITH_CHECKSUM)
        if response.status == 200 and self._found.etag and self._looks_unpacked(response):
            response = await self._connection.request("HEAD", self._path, self._query, headers=_WITH_CHECKSUM | _GZIP)
        if response.status != 200:  # only a GET says why, and a 404 can also mean that the bucket is missing
            response = await self._get(_WITH_CHECKSUM)
            self._close()
        if response.status == 200 and (response.headers.get("etag") or not _is_web_page(response)):
            return response
        if response.code and (response.status == 404) == response.is_absent:
            return response
        raise DfsError(response.error_message)

    async def content(self) -> Content:
        response = await self._get(_WITH_CHECKSUM)
        if response.status == 200 and self._looks_unpacked(response):
            self._encoding = _GZIP
            response = await self._get(_WITH_CHECKSUM)
        self._expect(response, 200)
        if (length := response.headers.get("content-length")) and int(length) != self._found.size:
            self._close()
            raise self._other_size(length)
        return Content(response.headers, self._blocks(response.headers.get("etag", "")), self._close)

    async def part_sizes(self, count: int) -> list[int]:
        sizes = []
        for number in range(1, count + 1):
            response = await self._connection.request("HEAD", self._path, [*self._query, ("partNumber", str(number))])
            length = response.headers.get("content-length", "")
            if response.status not in (200, 206) or not length.isdecimal():
                return []
            sizes.append(int(length))
            if sizes[0] == self._found.size:  # there is one part, or the service ignores the parameter
                break
        return sizes if (len(sizes), sum(sizes)) == (count, self._found.size) else []

    def _looks_unpacked(self, response: Response) -> bool:
        """Return whether the service may have decompressed an object that has `Content-Encoding: gzip`.

        Google and Cloudflare do that unless the request accepts gzip. Accepting it in every request would make proxies
        compress the other objects.
        """
        headers = response.headers
        if "content-length" in headers:
            return int(headers["content-length"]) != self._found.size
        return headers.get("etag", "").startswith("W/") or headers.get("x-goog-stored-content-encoding") == "gzip"

    async def _blocks(self, etag: str) -> AsyncIterator[bytes]:
        """Yield the object's data in blocks. After an interruption, resume with a range request."""
        size, block, backoff = 0, bytearray(), Backoff()
        try:
            while True:
                before, why = size, "the response ended"
                assert self._stream is not None
                try:
                    async for part in self._stream.content.iter_any():
                        size += len(part)
                        if size > self._found.size:
                            raise self._other_size(f"more than {self._found.size}")
                        block += part
                        if len(block) >= BLOCK_BYTES:
                            yield bytes(block)
                            block.clear()
                except NETWORK_ERRORS as error:
                    why = network_reason(error)
                if size == self._found.size:
                    break
                backoff = Backoff() if size > before else backoff
                if not etag or not await backoff.wait(patient=True):
                    raise DfsError(f"the download failed after {size} of {self._found.size} bytes: {why}")
                await self._resume(size, etag)
        finally:
            self._close()
        if block:
            yield bytes(block)

    async def _resume(self, start: int, etag: str) -> None:
        response = await self._get({"if-match": etag, **({"range": f"bytes={start}-"} if start else {})})
        if response.status in (412, 416) or (response.status < 300 and response.headers.get("etag", etag) != etag):
            raise DfsError("it changed at the source during the download")
        self._expect(response, 206 if start else 200)
        size = self._found.size
        if start and response.headers.get("content-range") != f"bytes {start}-{size - 1}/{size}":
            raise DfsError("the download was interrupted, and the source resumed it with other bytes than requested")

    async def _get(self, headers: Mapping[str, str]) -> Response:
        self._close()
        response, self._stream = await self._connection.stream(self._path, self._query, {**headers, **self._encoding})
        return response

    def _expect(self, response: Response, status: int) -> None:
        if response.status != status:
            self._close()
            raise (ObjectGone if response.is_absent else DfsError)(response.error_message)

    def _other_size(self, sent: str) -> DfsError:
        return DfsError(
            f"the source listed {self._found.size} bytes but sends {sent}: the object changed, or a proxy altered it"
        )

    def _close(self) -> None:
        if self._stream is not None:
            self._stream.release()  # keeps the connection only if the body was read to its end


def _is_web_page(response: Response) -> bool:
    return response.headers.get("content-type", "").startswith("text/html")
