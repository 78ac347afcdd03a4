"""Asks another S3 service for its buckets.

The service may be anybody's: it can neither fill the memory nor send this program to other machines. Requests are made
and signed here, since libraries refuse names and metadata that services have (`a//b`, letters beyond ASCII).
"""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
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
AGAIN_S = (0.1, 0.5, 2.0)  # pauses before a request is repeated
CONNECT_S, SILENT_S = 5, 30
_ANSWER_BYTES_MAX = 64 * 1024  # ten tags have less than 10 KiB
_LISTING_BYTES_MAX = 16 * 1024 * 1024  # a thousand keys of 1,024 bytes, each written as %XX
_NOT_OFFERED = 501
_COUNTING = ("minio", "seaweedfs")  # services that tell everybody how many tags an object has
_LATER = (408, 429)  # of the HTTP statuses 4xx: the same question may be answered at another time
_UNWRITABLE = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]|&#x(?:[0-8bcef]|1[0-9a-f]);", re.IGNORECASE)
_MD5 = re.compile(r'"?[0-9a-f]{32}(?:-\d+)?"?')
Query = Iterable[tuple[str, str]]


class Credentials(NamedTuple):
    """Of an access key of the service. `token`: of a temporary one."""

    key: str
    secret: str
    token: str = ""

    def __repr__(self) -> str:  # keeps the secret out of logs
        return f"Credentials({self.key!r})"


class SourceObject(NamedTuple):
    """An object in a listing, or a version of it. `removed`: a delete marker."""

    key: str
    size: int
    etag: str
    modified_ms: int
    storage_class: str = ""
    version_id: str = ""
    removed: bool = False
    is_latest: bool = False

    @property
    def names_content(self) -> bool:
        """Whether another content would have another tag. Some services have tags that say nothing."""
        return _MD5.fullmatch(self.etag) is not None


class Answer(NamedTuple):
    """`headers` have lower-case names."""

    status: int
    headers: Mapping[str, str]
    body: bytes = b""

    @property
    def why(self) -> str:
        """What the service says of an error."""
        said = re.search("<Message>(.*?)</Message>", self.body.decode(errors="replace"))
        return said[1][:300] if said else f"HTTP status {self.status}"


class Gone(DfsError):
    """An object that was listed does not exist. It was deleted since, or the service lists deleted ones, too."""


class Content(NamedTuple):
    """An object: the headers that describe it, and its bytes. `close`: if they are not read."""

    headers: Mapping[str, str]
    blocks: AsyncIterator[bytes]
    close: Callable[[], None]


class ForeignService:
    def __init__(self, http: ClientSession, endpoint: str, credentials: Credentials, region: str = "") -> None:
        """`endpoint`: empty for Amazon. `region`: what requests are signed for, unless the service names another."""
        self._http, self._given, self._credentials = http, endpoint.rstrip("/"), credentials
        self._region, self.key_id = region or "us-east-1", credentials.key

    async def find_region(self, bucket: str) -> None:
        """Learn which region requests for a bucket are signed for.

        Amazon tells it to everybody in `x-amz-bucket-region` (HeadBucket in its API reference), others in their answer
        to a request that is signed for another one.
        """
        from aiohttp import ClientError

        try:
            async with self._http.head(f"{self._given or AMAZON}/{bucket}", allow_redirects=False) as answer:
                self._region = answer.headers.get("x-amz-bucket-region", "") or self._region
        except (ClientError, TimeoutError):
            return  # the listing will say why
        refused = await self.ask("GET", f"/{bucket}", [("location", "")])
        if refused.status in (301, 400, 403) and (named := re.search(rb"<Region>([\w-]{1,64})</Region>", refused.body)):
            self._region = named[1].decode()

    @property
    def endpoint(self) -> str:
        return self._given or f"https://s3.{self._region}.amazonaws.com"

    async def buckets(self) -> dict[str, int]:
        """The names of all buckets that the access key may list, and when they were created: ms since 1970."""
        answer = await self.ask("GET", "/", [], _LISTING_BYTES_MAX)
        if answer.status != 200:
            raise DfsError(f"the buckets cannot be listed: {answer.why}")
        listed = _document(answer.body, "ListAllMyBucketsResult")
        found = [bucket for each in listed.all("Buckets") for bucket in each.all("Bucket")]
        return {bucket.get("Name"): _milliseconds(bucket.get("CreationDate")) for bucket in found}

    async def created_ms(self, bucket: str) -> int:
        """0: the service does not tell it."""
        try:
            return (await self.buckets()).get(bucket, 0)
        except DfsError:
            return 0

    async def takes_all_pages(self, bucket: str) -> bool:
        """Whether web pages of any host may use the bucket. Services other than Amazon allow it by default."""
        from aiohttp import ClientError

        headers = {"origin": "https://any.example.org", "access-control-request-method": "PUT"}
        url = f"{self.endpoint}/{bucket}/any"
        try:
            async with self._http.options(url, headers=headers, allow_redirects=False) as answer:
                return answer.headers.get("access-control-allow-origin") in ("*", headers["origin"])
        except (ClientError, TimeoutError):
            return False

    async def ask(
        self, method: Literal["GET", "HEAD"], path: str, query: Query = (), size_max: int = _ANSWER_BYTES_MAX
    ) -> Answer:
        """A short answer. One that is longer than `size_max` is cut off. DfsError: there is none."""
        from aiohttp import ClientError

        async with await self.begin(method, path, query) as answer:
            body = bytearray()
            try:
                async for part in answer.content.iter_any():
                    body += part
                    if len(body) > size_max:
                        break
            except (ClientError, TimeoutError) as error:
                raise DfsError(f"the answer breaks off: {type(error).__name__}") from None
            return Answer(answer.status, _lower(answer.headers), bytes(body))

    async def begin(
        self, method: Literal["GET", "HEAD"], path: str, query: Query = (), headers: Mapping[str, str] | None = None
    ) -> ClientResponse:
        """An answer whose body is still to come. A busy service is asked again. DfsError: there is no answer."""
        from aiohttp import ClientError, ClientTimeout

        patience = ClientTimeout(total=None, sock_connect=CONNECT_S, sock_read=SILENT_S)
        for pause_s in (*AGAIN_S, None):
            try:
                answer = await self._send(method, path, query, headers or {}, patience)
            except (ClientError, TimeoutError) as error:
                if pause_s is None:
                    raise DfsError(f"no answer: {type(error).__name__}") from None
            else:
                busy = answer.status in _LATER or (answer.status >= 500 and answer.status != _NOT_OFFERED)
                if pause_s is None or not busy:
                    return answer
                answer.release()
            await asyncio.sleep(pause_s)
        raise AssertionError("the last attempt returns or raises")

    async def _send(
        self, method: str, path: str, query: Query, headers: Mapping[str, str], patience: object
    ) -> ClientResponse:
        from yarl import URL

        given, raw = urlsplit(self.endpoint), quote(path, safe="/~")
        pairs, token = list(query), self._credentials.token
        said = {**headers, "host": given.netloc, **({"x-amz-security-token": token} if token else {})}
        signed = signed_headers(
            SignedRequest(method, f"{given.path}{raw}", pairs, said),
            self._credentials.key,
            self._credentials.secret,
            now_s=time.time(),
            where=self._region,
        )
        text = canonical_query(pairs)
        return await self._http.request(
            method,
            URL(f"{self.endpoint}{raw}{text and '?' + text}", encoded=True),
            headers={"accept-encoding": "identity", **signed},
            allow_redirects=False,
            auto_decompress=False,
            timeout=patience,  # type: ignore[arg-type]
        )


class ForeignBucket:
    """One bucket, or what begins with a prefix in it. Keys are named without the prefix."""

    def __init__(self, service: ForeignService, name: str, prefix: str = "") -> None:
        self.service, self.name, self.prefix = service, name, prefix
        self.place = f"{service.endpoint}/{name}/{prefix}"

    # -- listings

    async def objects(self) -> AsyncIterator[list[SourceObject]]:
        """All objects, a page at a time. DfsError: they cannot be listed."""
        query, token = [("list-type", "2"), ("encoding-type", "url"), ("prefix", self.prefix)], ""
        while True:
            more = [("continuation-token", token)] if token else []
            page = await self._page([*query, *more], "ListBucketResult")
            yield [self._found(each, page) for each in page.all("Contents")]
            following = page.get("NextContinuationToken")
            if page.get("IsTruncated") != "true" or not following or following == token:
                return
            token = following

    async def versions(self) -> AsyncIterator[list[SourceObject]]:
        """The versions of each key, oldest first. DfsError: they cannot be listed."""
        query, markers = [("versions", ""), ("encoding-type", "url"), ("prefix", self.prefix)], ("", "")
        waiting: dict[str, list[SourceObject]] = {}  # by key: some services list all delete markers behind all versions
        while True:
            more = [("key-marker", markers[0]), ("version-id-marker", markers[1])] if markers[0] else []
            page = await self._page([*query, *more], "ListVersionsResult")
            for each in page.inner:
                if each.name in ("Version", "DeleteMarker"):
                    found = self._found(each, page)
                    waiting.setdefault(found.key, []).append(found)
            following = (_decoded(page.get("NextKeyMarker"), page), page.get("NextVersionIdMarker"))
            ends = page.get("IsTruncated") != "true" or not following[0] or following == markers
            last = "" if ends else max(waiting, default="")  # it may go on
            for key in [key for key in waiting if ends or key != last]:
                yield _oldest_first(waiting.pop(key))
            if ends:
                return
            markers = following

    async def _page(self, query: Query, name: str) -> Element:
        answer = await self.service.ask("GET", f"/{self.name}", query, _LISTING_BYTES_MAX)
        if answer.status != 200:
            raise DfsError(f"the objects cannot be listed: {answer.why}")
        return _document(answer.body, name)

    def _found(self, element: Element, page: Element) -> SourceObject:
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
            raise DfsError("the objects cannot be listed: the service answers in another format") from None

    # -- objects

    async def head(self, found: SourceObject) -> Answer:
        """What describes an object."""
        async with await self._begin("HEAD", found) as answer:
            return Answer(answer.status, _lower(answer.headers))

    async def exists(self, key: str) -> bool:
        """DfsError: the service does not say it now."""
        answer = await self.head(SourceObject(key, 0, "", 0))
        if answer.status not in (200, 404):
            raise DfsError(answer.why)
        return answer.status == 200

    async def content(self, found: SourceObject) -> Content:
        """An object. DfsError, also while its bytes arrive: it cannot be read now."""
        answer = await self._begin("GET", found)
        await _check(answer, 200)
        return Content(_lower(answer.headers), self._blocks(found, answer), answer.close)

    async def _blocks(self, found: SourceObject, answer: ClientResponse) -> AsyncIterator[bytes]:
        """The bytes of an object. After an interruption, the rest is asked for."""
        from aiohttp import ClientError

        tag = answer.headers.get("etag", "")
        size, block = 0, bytearray()
        while True:
            before = size
            try:
                async with answer:
                    async for part in answer.content.iter_any():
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
                    raise DfsError(f"its bytes do not arrive: {type(error).__name__}") from None
            answer = await self._begin("GET", found, {"range": f"bytes={size}-", "if-match": tag})
            await _check(answer, 206)

    async def _begin(
        self, method: Literal["GET", "HEAD"], found: SourceObject, headers: Mapping[str, str] | None = None
    ) -> ClientResponse:
        wanted = {"x-amz-checksum-mode": "ENABLED"} if headers is None else headers
        return await self.service.begin(method, self._path(found), _version(found), wanted)

    def _path(self, found: SourceObject) -> str:
        return f"/{self.name}/{self.prefix}{found.key}"

    async def tags(self, found: SourceObject, headers: Mapping[str, str]) -> str | None:
        """The tags of an object as its attribute has them; empty: it has none. `headers`: those that describe it.

        None: the service refuses to tell them, and would do so again. DfsError: they cannot be read now.

        Amazon sends the header `x-amz-tagging-count` only to keys that may read the tags (HeadObject in its API
        reference). Only the question for them tells whether the key may. It names the version, without which SeaweedFS
        needs seconds for an object that is older than the versioning of its bucket.
        """
        count = headers.get("x-amz-tagging-count", "0")
        if count == "0" and headers.get("server", "").lower().startswith(_COUNTING):
            return ""
        version = headers.get("x-amz-version-id", "")
        query = [("tagging", ""), *([("versionId", version)] if version else [])]
        answer = await self.service.ask("GET", self._path(found), query)
        if answer.status < 300 and (tags := _tags_in(answer.body)) is not None:
            return tags
        if answer.status == 403:
            return None
        if answer.status < 300 or (400 <= answer.status < 500 and answer.status not in _LATER) or answer.status == 501:
            if count == "0":  # some services do not know this question, and send the object itself
                return ""
            if answer.status >= 300:
                return None
        raise DfsError(f"its tags cannot be read: {answer.why}")

    # -- settings

    async def has_versions(self) -> bool:
        """Whether the bucket has or had versioning. Services without it cannot list versions."""
        answer = await self.setting("versioning")
        return answer.status == 200 and b"<Status>" in answer.body

    async def setting(self, what: str) -> Answer:
        """The answer to a question for a subresource of the bucket."""
        return await self.service.ask("GET", f"/{self.name}", [(what, "")])

    async def quota_bytes(self) -> int:
        """The quota that MinIO has for the bucket; 0: none, or the access key may not read it."""
        answer = await self.service.ask("GET", "/minio/admin/v3/get-bucket-quota", [("bucket", self.name)])
        try:
            told = json.loads(answer.body) if answer.status == 200 else {}
            return int(told.get("quota", 0)) or int(told.get("size", 0))
        except (ValueError, AttributeError, TypeError):
            return 0


def _milliseconds(date: str) -> int:
    """DfsError: it is none."""
    try:
        return round(datetime.fromisoformat(date).timestamp() * 1000)
    except ValueError:
        raise DfsError(f"the service has a date in another format: {date[:40]!r}") from None


def _lower(headers: Mapping[str, str]) -> dict[str, str]:
    return {name.lower(): text for name, text in headers.items()}


def _version(found: SourceObject) -> list[tuple[str, str]]:
    return [("versionId", found.version_id)] if found.version_id else []


def _oldest_first(versions: list[SourceObject]) -> list[SourceObject]:
    """Listings have the newest version first, perhaps with dates in seconds. The ids of another dfs count up."""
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
    """A key as a page of a listing has it."""
    return unquote_plus(text, errors="surrogateescape") if page.get("EncodingType") == "url" else text


def _document(body: bytes, name: str) -> Element:
    """A name with characters that XML cannot have is read with others, so that only its object is not found."""
    try:
        return read(body, name)
    except S3Error:
        with_others = _UNWRITABLE.sub("\N{REPLACEMENT CHARACTER}".encode(), body)
    try:
        return read(with_others, name)
    except (S3Error, ValueError):
        raise DfsError(f"the service answers in another format than {name}") from None


async def _check(answer: ClientResponse, status: int) -> None:
    """DfsError: the answer has another status."""
    if answer.status != status:
        async with answer:
            why = Answer(answer.status, {}, await answer.content.read(_ANSWER_BYTES_MAX)).why
        raise (Gone if answer.status == 404 else DfsError)(why)


def _tags_in(data: bytes) -> str | None:
    """None: this is no document with tags."""
    try:
        return written_tags(read_tags(read(data, "Tagging"), "object")) if len(data) <= _ANSWER_BYTES_MAX else None
    except S3Error:
        return None
