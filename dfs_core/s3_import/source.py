"""A minimal S3 client for reading buckets from the source service of an import.

The service is not trusted: response sizes are limited so that it cannot exhaust memory, and redirects are not followed
so that it cannot point this program at other machines. Requests are built and signed here, because S3 libraries reject
names and metadata that real services contain (`a//b`, non-ASCII letters).
"""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from datetime import datetime
from typing import TYPE_CHECKING, Literal, NamedTuple
from urllib.parse import quote, unquote_plus, urlsplit

from dfs_core.errors import DfsError
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.s3_xml import Element, read
from dfs_core.gateway.signing import SignedRequest, canonical_query, signed_headers
from dfs_core.gateway.tags import read_tags, written_tags

if TYPE_CHECKING:
    from aiohttp import ClientResponse, ClientSession

AMAZON = "https://s3.amazonaws.com"
BLOCK_BYTES = 1024 * 1024
RETRY_DELAYS_S = (0.1, 0.5, 2.0)  # delays before each retry of a request
CONNECT_TIMEOUT_S, READ_TIMEOUT_S = 5, 30
_RESPONSE_BYTES_MAX = 64 * 1024  # ten tags take less than 10 KiB
_LISTING_BYTES_MAX = 16 * 1024 * 1024  # enough for a thousand keys of 1,024 bytes, each byte encoded as %XX
_NOT_IMPLEMENTED = 501
_SENDS_TAG_COUNT = ("minio", "seaweedfs")  # these send an object's tag count regardless of permissions
_RETRYABLE = (408, 429)  # the 4xx statuses that are worth a retry
_INVALID_IN_XML = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]|&#x(?:[0-8bcef]|1[0-9a-f]);", re.IGNORECASE)
_MD5 = re.compile(r'"?[0-9a-f]{32}(?:-\d+)?"?')
Query = Iterable[tuple[str, str]]


class Credentials(NamedTuple):
    """The credentials of an access key at the source. `token` is the session token of a temporary key."""

    key: str
    secret: str
    token: str = ""

    def __repr__(self) -> str:  # keeps the secret out of logs
        return f"Credentials({self.key!r})"


class SourceObject(NamedTuple):
    """An object or object version in a listing of the source. `removed` is true for a delete marker."""

    key: str
    size: int
    etag: str
    modified_ms: int
    storage_class: str = ""
    version_id: str = ""
    removed: bool = False
    is_latest: bool = False

    @property
    def has_md5_etag(self) -> bool:
        """True if the ETag looks like an MD5, so that it identifies the content. Some services use arbitrary ETags."""
        return _MD5.fullmatch(self.etag) is not None


class Response(NamedTuple):
    """An HTTP response of the source service, read into memory. The names in `headers` are lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes = b""

    @property
    def error_message(self) -> str:
        """The error message in the response body, or the HTTP status if there is none."""
        match = re.search("<Message>(.*?)</Message>", self.body.decode(errors="replace"))
        return match[1][:300] if match else f"HTTP status {self.status}"


class ObjectGone(DfsError):
    """The error for an object that the source listed but does not have.

    Either it was deleted after the listing, or the service also lists deleted objects.
    """


class Content(NamedTuple):
    """An object being downloaded: its response headers and its data. Call `close` if not all data is read."""

    headers: Mapping[str, str]
    blocks: AsyncIterator[bytes]
    close: Callable[[], None]


@asynccontextmanager
async def open_source(endpoint: str, credentials: Credentials, region: str = "") -> AsyncIterator[SourceService]:
    """Open a client for the service at `endpoint`, which is empty for Amazon S3."""
    from aiohttp import ClientSession

    async with ClientSession(trust_env=True) as http:
        yield SourceService(http, endpoint, credentials, region)


class SourceService:
    def __init__(self, http: ClientSession, endpoint: str, credentials: Credentials, region: str = "") -> None:
        """Create a client for the service at `endpoint`, which is empty for Amazon S3.

        Requests are signed for `region` unless `find_region` discovers a different one.
        """
        self._http, self._custom_endpoint, self._credentials = http, endpoint.rstrip("/"), credentials
        self._region, self.key_id = region or "us-east-1", credentials.key

    async def find_region(self, bucket: str) -> None:
        """Discover the region for which requests to `bucket` must be signed.

        Amazon returns it in `x-amz-bucket-region` even without authentication (see HeadBucket in its API reference).
        Other services name it in their error response to a request that is signed for the wrong region.
        """
        from aiohttp import ClientError

        try:
            async with self._http.head(
                f"{self._custom_endpoint or AMAZON}/{bucket}", allow_redirects=False
            ) as response:
                self._region = response.headers.get("x-amz-bucket-region", "") or self._region
        except (ClientError, TimeoutError):
            return  # the listing will report the error
        refused = await self.request("GET", f"/{bucket}", [("location", "")])
        if refused.status in (301, 400, 403) and (named := re.search(rb"<Region>([\w-]{1,64})</Region>", refused.body)):
            self._region = named[1].decode()

    @property
    def endpoint(self) -> str:
        return self._custom_endpoint or f"https://s3.{self._region}.amazonaws.com"

    async def buckets(self) -> dict[str, int]:
        """Return the buckets that the access key may list, with their creation times in Unix milliseconds."""
        response = await self.request("GET", "/", [], _LISTING_BYTES_MAX)
        if response.status != 200:
            raise DfsError(f"the buckets cannot be listed: {response.error_message}")
        listed = _document(response.body, "ListAllMyBucketsResult")
        found = [bucket for each in listed.all("Buckets") for bucket in each.all("Bucket")]
        return {bucket.get("Name"): _milliseconds(bucket.get("CreationDate")) for bucket in found}

    async def created_ms(self, bucket: str) -> int:
        """Return the bucket's creation time in Unix milliseconds, or 0 if the service does not report it."""
        try:
            return (await self.buckets()).get(bucket, 0)
        except DfsError:
            return 0

    async def allows_any_origin(self, bucket: str) -> bool:
        """Return whether the bucket allows CORS requests from any origin, which is the default outside Amazon S3."""
        from aiohttp import ClientError

        headers = {"origin": "https://any.example.org", "access-control-request-method": "PUT"}
        url = f"{self.endpoint}/{bucket}/any"
        try:
            async with self._http.options(url, headers=headers, allow_redirects=False) as response:
                return response.headers.get("access-control-allow-origin") in ("*", headers["origin"])
        except (ClientError, TimeoutError):
            return False

    async def request(
        self, method: Literal["GET", "HEAD"], path: str, query: Query = (), size_max: int = _RESPONSE_BYTES_MAX
    ) -> Response:
        """Send a request and read its response into memory, stopping once the body exceeds `size_max` bytes.

        Raises DfsError if there is no response or it is interrupted.
        """
        from aiohttp import ClientError

        async with await self.start_request(method, path, query) as response:
            body = bytearray()
            try:
                async for part in response.content.iter_any():
                    body += part
                    if len(body) > size_max:
                        break
            except (ClientError, TimeoutError) as error:
                raise DfsError(f"the source's response was interrupted: {type(error).__name__}") from None
            return Response(response.status, _lower(response.headers), bytes(body))

    async def start_request(
        self, method: Literal["GET", "HEAD"], path: str, query: Query = (), headers: Mapping[str, str] | None = None
    ) -> ClientResponse:
        """Send a request and return the response with its body unread. Network errors and busy responses are retried.

        Raises DfsError if the last attempt gets no response.
        """
        from aiohttp import ClientError, ClientTimeout

        timeout = ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S, sock_read=READ_TIMEOUT_S)
        for pause_s in (*RETRY_DELAYS_S, None):
            try:
                response = await self._send(method, path, query, headers or {}, timeout)
            except (ClientError, TimeoutError) as error:
                if pause_s is None:
                    raise DfsError(f"no response from the source: {type(error).__name__}") from None
            else:
                busy = response.status in _RETRYABLE or (response.status >= 500 and response.status != _NOT_IMPLEMENTED)
                if pause_s is None or not busy:
                    return response
                response.release()
            await asyncio.sleep(pause_s)
        raise AssertionError("internal error: the retry loop ended without a result")

    async def _send(
        self, method: str, path: str, query: Query, headers: Mapping[str, str], timeout: object
    ) -> ClientResponse:
        from yarl import URL

        given, raw = urlsplit(self.endpoint), quote(path, safe="/~")
        pairs, token = list(query), self._credentials.token
        all_headers = {**headers, "host": given.netloc, **({"x-amz-security-token": token} if token else {})}
        signed = signed_headers(
            SignedRequest(method, f"{given.path}{raw}", pairs, all_headers),
            self._credentials.key,
            self._credentials.secret,
            now_s=time.time(),
            region=self._region,
        )
        text = canonical_query(pairs)
        return await self._http.request(
            method,
            URL(f"{self.endpoint}{raw}{text and '?' + text}", encoded=True),
            headers={"accept-encoding": "identity", **signed},
            allow_redirects=False,
            auto_decompress=False,
            timeout=timeout,  # type: ignore[arg-type]
        )


class SourceBucket:
    """A bucket at the source, or the part of it under `prefix`. All keys are relative to the prefix."""

    def __init__(self, service: SourceService, name: str, prefix: str = "") -> None:
        self.service, self.name, self.prefix = service, name, prefix
        self.url = f"{service.endpoint}/{name}/{prefix}"

    # -- listings

    async def objects(self) -> AsyncIterator[list[SourceObject]]:
        """Yield all current objects, one page at a time. Raises DfsError if the listing fails."""
        query, token = [("list-type", "2"), ("encoding-type", "url"), ("prefix", self.prefix)], ""
        while True:
            more = [("continuation-token", token)] if token else []
            page = await self._page([*query, *more], "ListBucketResult")
            yield [self._parse_object(each, page) for each in page.all("Contents")]
            following = page.get("NextContinuationToken")
            if page.get("IsTruncated") != "true" or not following or following == token:
                return
            token = following

    async def versions(self) -> AsyncIterator[list[SourceObject]]:
        """Yield the versions of each key as one list, oldest first. Raises DfsError if the listing fails."""
        query, markers = [("versions", ""), ("encoding-type", "url"), ("prefix", self.prefix)], ("", "")
        waiting: dict[str, list[SourceObject]] = {}  # by key; some services list delete markers after all versions
        while True:
            more = [("key-marker", markers[0]), ("version-id-marker", markers[1])] if markers[0] else []
            page = await self._page([*query, *more], "ListVersionsResult")
            for each in page.children:
                if each.name in ("Version", "DeleteMarker"):
                    found = self._parse_object(each, page)
                    waiting.setdefault(found.key, []).append(found)
            following = (_decoded(page.get("NextKeyMarker"), page), page.get("NextVersionIdMarker"))
            ends = page.get("IsTruncated") != "true" or not following[0] or following == markers
            last = "" if ends else max(waiting, default="")  # this key may continue on the next page
            for key in [key for key in waiting if ends or key != last]:
                yield _oldest_first(waiting.pop(key))
            if ends:
                return
            markers = following

    async def _page(self, query: Query, name: str) -> Element:
        response = await self.service.request("GET", f"/{self.name}", query, _LISTING_BYTES_MAX)
        if response.status != 200:
            raise DfsError(f"the objects cannot be listed: {response.error_message}")
        return _document(response.body, name)

    def _parse_object(self, element: Element, page: Element) -> SourceObject:
        try:
            return SourceObject(
                _decoded(element.get("Key"), page)[len(self.prefix) :],
                int(element.get("Size", "0")),
                element.get("ETag"),
                _milliseconds(element.get("LastModified")),
                element.get("StorageClass"),
                element.get("VersionId"),
                element.name == "DeleteMarker",
                element.get("IsLatest") == "true",
            )
        except ValueError:
            raise DfsError("the objects cannot be listed: the source's response is malformed") from None

    # -- objects

    async def head(self, found: SourceObject) -> Response:
        """Send a HEAD request for the object and return the response."""
        async with await self._begin("HEAD", found) as response:
            return Response(response.status, _lower(response.headers))

    async def exists(self, key: str) -> bool:
        """Return whether the object exists. Raises DfsError if the response is neither 200 nor 404."""
        response = await self.head(SourceObject(key, 0, "", 0))
        if response.status not in (200, 404):
            raise DfsError(response.error_message)
        return response.status == 200

    async def content(self, found: SourceObject) -> Content:
        """Start downloading an object.

        Raises ObjectGone if it does not exist, and DfsError if it cannot be read. Iterating over its blocks can raise
        these too.
        """
        response = await self._begin("GET", found)
        await _expect_status(response, 200)
        return Content(_lower(response.headers), self._blocks(found, response), response.close)

    async def _blocks(self, found: SourceObject, response: ClientResponse) -> AsyncIterator[bytes]:
        """Yield the object's data in blocks. After an interruption, resume with a range request."""
        from aiohttp import ClientError

        tag = response.headers.get("etag", "")
        size, block = 0, bytearray()
        while True:
            before = size
            try:
                async with response:
                    async for part in response.content.iter_any():
                        size += len(part)
                        block += part
                        if len(block) >= BLOCK_BYTES:
                            yield bytes(block)
                            block.clear()
                if block:
                    yield bytes(block)
                return
            except (ClientError, TimeoutError) as error:
                if size == before or not tag:
                    raise DfsError(f"the download from the source failed: {type(error).__name__}") from None
            response = await self._begin("GET", found, {"range": f"bytes={size}-", "if-match": tag})
            await _expect_status(response, 206)

    async def _begin(
        self, method: Literal["GET", "HEAD"], found: SourceObject, headers: Mapping[str, str] | None = None
    ) -> ClientResponse:
        wanted = {"x-amz-checksum-mode": "ENABLED"} if headers is None else headers
        return await self.service.start_request(method, self._path(found), _version(found), wanted)

    def _path(self, found: SourceObject) -> str:
        return f"/{self.name}/{self.prefix}{found.key}"

    async def tags(self, found: SourceObject, headers: Mapping[str, str]) -> str | None:
        """Return an object's tags, encoded as the S3 gateway stores them, or "" if it has none.

        `headers` are the object's response headers. Returns None if the service permanently denies access to the tags.
        Raises DfsError if they cannot be read at the moment.

        A missing `x-amz-tagging-count` header does not prove that there are no tags: Amazon sends it only to access
        keys that may read them (see HeadObject in its API reference). The tags are therefore requested anyway. The
        request names the version, because otherwise SeaweedFS takes seconds for an object that predates the versioning
        of its bucket.
        """
        count = headers.get("x-amz-tagging-count", "0")
        if count == "0" and headers.get("server", "").lower().startswith(_SENDS_TAG_COUNT):
            return ""
        version = headers.get("x-amz-version-id", "")
        query = [("tagging", ""), *([("versionId", version)] if version else [])]
        response = await self.service.request("GET", self._path(found), query)
        if response.status < 300 and (tags := _tags_in(response.body)) is not None:
            return tags
        if response.status == 403:
            return None
        if (
            response.status < 300
            or (400 <= response.status < 500 and response.status not in _RETRYABLE)
            or response.status == 501
        ):
            if count == "0":  # some services do not support `?tagging` and send the object itself
                return ""
            if response.status >= 300:
                return None
        raise DfsError(f"its tags cannot be read: {response.error_message}")

    # -- settings

    async def has_versions(self) -> bool:
        """Return whether versioning is or was enabled. Services without versioning cannot list versions."""
        response = await self.setting("versioning")
        return response.status == 200 and b"<Status>" in response.body

    async def setting(self, what: str) -> Response:
        """Request the bucket subresource `what`, such as "cors", and return the response."""
        return await self.service.request("GET", f"/{self.name}", [(what, "")])

    async def quota_bytes(self) -> int:
        """Return the bucket's MinIO quota in bytes, or 0 if there is none or the access key may not read it."""
        response = await self.service.request("GET", "/minio/admin/v3/get-bucket-quota", [("bucket", self.name)])
        try:
            quota = json.loads(response.body) if response.status == 200 else {}
            return int(quota.get("quota", 0)) or int(quota.get("size", 0))
        except (ValueError, AttributeError, TypeError):
            return 0


def _milliseconds(date: str) -> int:
    """Convert an ISO 8601 date to Unix milliseconds. Raises DfsError if it is malformed."""
    try:
        return round(datetime.fromisoformat(date).timestamp() * 1000)
    except ValueError:
        raise DfsError(f"the source sent a malformed date: {date[:40]!r}") from None


def _lower(headers: Mapping[str, str]) -> dict[str, str]:
    return {name.lower(): text for name, text in headers.items()}


def _version(found: SourceObject) -> list[tuple[str, str]]:
    return [("versionId", found.version_id)] if found.version_id else []


def _oldest_first(versions: list[SourceObject]) -> list[SourceObject]:
    """Sort the versions of one key from oldest to newest. The source lists them newest first.

    Dates may have only whole seconds. Ties are broken by `is_latest`, then by numeric version id (which increases if
    the source is another dfs cluster), then by the order of the listing.
    """
    versions.reverse()
    return sorted(
        versions,
        key=lambda found: (
            found.modified_ms,
            found.is_latest,
            int(found.version_id) if re.fullmatch("[0-9]{1,18}", found.version_id) else 0,
        ),
    )


def _decoded(text: str, page: Element) -> str:
    """Decode a key from a listing page, which may be URL-encoded."""
    return unquote_plus(text, errors="surrogateescape") if page.get("EncodingType") == "url" else text


def _document(body: bytes, name: str) -> Element:
    """Parse an XML response whose root element is `name`. Raises DfsError if it is malformed.

    Characters that XML forbids are replaced first. A key that contains one then fails to import, but the rest of the
    listing remains usable.
    """
    try:
        return read(body, name)
    except S3Error:
        sanitized = _INVALID_IN_XML.sub("\N{REPLACEMENT CHARACTER}".encode(), body)
    try:
        return read(sanitized, name)
    except (S3Error, ValueError):
        raise DfsError(f"the source's response is not a valid {name} document") from None


async def _expect_status(response: ClientResponse, status: int) -> None:
    """Raise DfsError unless the response has the status `status`. For a 404, the error is ObjectGone."""
    if response.status != status:
        async with response:
            why = Response(response.status, {}, await response.content.read(_RESPONSE_BYTES_MAX)).error_message
        raise (ObjectGone if response.status == 404 else DfsError)(why)


def _tags_in(data: bytes) -> str | None:
    """Parse a Tagging document, and encode its tags as the S3 gateway stores them.

    Returns None if the document is invalid or too large.
    """
    try:
        return written_tags(read_tags(read(data, "Tagging"), "object")) if len(data) <= _RESPONSE_BYTES_MAX else None
    except S3Error:
        return None
