"""The object storage client for S3-compatible services and Azure, built on the obstore library."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator
from typing import Literal, ParamSpec, TypeVar

import obstore
from obstore.exceptions import AlreadyExistsError, BaseError, InvalidPathError

from dfs_core.errors import StoreError
from dfs_core.store.base import Buffer
from dfs_core.store.objects.object_url import HINTS, REQUEST_S, UPLOAD_S, ListedObject, ObjectUrl
from dfs_core.util.service_words import quoted, reason_in

P = ParamSpec("P")
T = TypeVar("T")

LIST_PAGE_OBJECTS = 1000
_NO_CONDITIONS = re.compile(r"now: (400|405|501) ")  # Backblaze B2 has no conditional requests
_HAS_STATUS = re.compile(r"now: \d{3} ")
_NEEDS_CHECKSUM = re.compile("Content-MD5|x-amz-checksum|MissingContentMD5", re.IGNORECASE)
_REFUSAL = re.compile(r"Server returned non-2xx status code: (\d+[^:\n]*):?(.*?)(?:\n\nDebug source:|$)", re.DOTALL)
# Services send 403 and AccessDenied for a full account too, so only their words tell the causes apart.
_LIMIT = re.compile(r"quota|\bcap\b|StorageFull|Insufficient Storage", re.IGNORECASE)
_CREDENTIALS = re.compile(r"key|signature|token|credential|permission|auth|entitled|access.denied|acl", re.IGNORECASE)


class ChecksumRequired(StoreError):
    """The service has refused an upload without a checksum, as Amazon does for a bucket with object lock."""


class Conflict(StoreError):
    """The service responded with HTTP 409 or 412.

    obstore reports both as "already exists" (`client/retry.rs` in object_store), but Azure also returns 409 for an
    object that a policy protects, and for a container that is being deleted.
    """


class ServiceClient:
    """The `ObjectClient` for S3 and Azure. An object is complete and durable once the service has responded."""

    def __init__(self, url: ObjectUrl) -> None:
        """Create the client without sending a request. Raises ConfigError if credentials are missing."""
        self._url = url
        self._store, self._uploads = url.connect(silent_s=REQUEST_S), url.connect()

    def begin(self) -> None:
        """Do nothing: a service has no temporary files to clean up."""

    def _request(self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call obstore, and convert its errors to a StoreError with advice.

        Raises FileNotFoundError if the object or the bucket does not exist.
        """
        try:
            return call(*args, **kwargs)
        except FileNotFoundError:
            raise
        except (BaseError, OSError, NotImplementedError) as error:
            kind: type[StoreError] = Conflict if isinstance(error, AlreadyExistsError) else StoreError
            if self._url.service == "s3" and _NEEDS_CHECKSUM.search(str(error)):
                kind = ChecksumRequired
            raise kind(f"{self._url.text} cannot be used now: {_described(error, self._url)}") from None

    def get(self, name: str, limit_bytes: int) -> bytes | None:
        def read() -> bytes:
            response = obstore.get(self._store, name)
            if response.meta["size"] > limit_bytes:
                raise ValueError(
                    f"the object {name} is too large: {response.meta['size']} bytes, but the limit is {limit_bytes}"
                )
            return bytes(response.bytes())

        try:
            return self._request(read)
        except FileNotFoundError:
            return None

    def get_range(self, name: str, start: int, length: int) -> bytes | None:
        try:
            return bytes(self._request(obstore.get_range, self._store, name, start=start, length=length))
        except FileNotFoundError:
            return None

    def size_of(self, name: str) -> int | None:
        try:
            size_bytes: int = self._request(obstore.head, self._store, name)["size"]
        except FileNotFoundError:
            return None
        except StoreError as error:
            if _HAS_STATUS.search(str(error)):  # the response to HEAD has no body, so only a GET says why
                self.get_range(name, 0, 1)
            raise
        return size_bytes

    def fsync(self, name: str) -> None:
        """Do nothing: the service makes every object durable before it responds."""

    def put(self, name: str, data: Buffer) -> None:
        self._put(name, data, "overwrite")

    def put_new(self, name: str, data: Buffer) -> bool:
        try:
            self._put(name, data, "create")
        except Conflict:
            if self.size_of(name) is None:
                raise
            return False
        except StoreError as error:
            if not _NO_CONDITIONS.search(str(error)):
                raise
            self._put(name, data, "overwrite")
        return True

    def _put(self, name: str, data: Buffer, mode: Literal["create", "overwrite"]) -> None:
        whole = memoryview(data).cast("B")  # obstore accepts only byte buffers
        try:
            try:
                self._request(obstore.put, self._uploads, name, whole, mode=mode, use_multipart=False)
            except ChecksumRequired:  # checksums are not sent from the start, because some services refuse them
                uploads = self._url.connect(checksums=True)
                self._request(obstore.put, uploads, name, whole, mode=mode, use_multipart=False)
                self._uploads = uploads
        except FileNotFoundError:
            raise StoreError(f"{self._url.text} does not exist: create the bucket") from None

    def move(self, name: str, target: str) -> bool:
        try:
            self._request(obstore.copy, self._store, name, target)
        except FileNotFoundError:
            return False
        return True

    def delete(self, name: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            self._request(obstore.delete, self._store, name)

    def list(self, prefix: str) -> Iterator[list[ListedObject]]:
        pages = iter(obstore.list(self._store, prefix, chunk_size=LIST_PAGE_OBJECTS))
        try:
            while page := self._request(next, pages, None):
                yield [ListedObject(found["path"], found["size"], found["last_modified"].timestamp()) for found in page]
        except FileNotFoundError:
            raise StoreError(f"{self._url.text} does not exist") from None


def _described(error: Exception, url: ObjectUrl) -> str:
    """Return the cause of an obstore error, in the service's words if it has responded, and advice."""
    text = str(error)
    if not (refusal := _REFUSAL.search(text)):
        cause = quoted(text.split("\n", 1)[0].split(" - ")[-1])
        if isinstance(error, InvalidPathError):  # obstore drops the whole page of the listing, so it cannot be skipped
            return f"{cause}; delete or rename that object, which is not from dfs: its name prevents any listing"
        return f"{cause}; {_network_advice(text)}"
    status, body = refusal.groups()
    code, reason = re.search(r"<Code>(\w{1,64})</Code>", body), reason_in(body)
    cause = status + (f" ({code[1]})" if code else "") + (f": {reason.rstrip('.')}" if reason else "")
    if _LIMIT.search(cause):
        return f"{cause}; raise that limit at the service, or make room there"
    if url.service == "s3" and re.search(r"\bregion\b|AuthorizationHeaderMalformed", cause, re.IGNORECASE):
        region = re.search(r"<Region>([\w-]{1,64})</Region>", body)
        return f"{cause}; give the bucket's region in the URL, as region={region[1] if region else 'NAME'}"
    if status.startswith(("401", "403")) and (not reason or _CREDENTIALS.search(reason)):
        return f"{cause}; check the credentials and their permissions: {HINTS[url.service]}"
    return f"{cause}; check the service; the request will be retried"


def _network_advice(text: str) -> str:
    """Return advice for an obstore error without a refusal. The kind of error is parsed from the end of its text."""
    if "kind: Timeout" in text:
        return f"no response in time ({REQUEST_S} s, or {UPLOAD_S} s for an upload): the network or the service is slow"
    if "BareRedirect" in text:
        return "check the region and the endpoint in the URL"
    if "kind: Connect" in text:
        return "check the network and the endpoint in the URL"
    return "check the service; the request will be retried"
