"""S3 requests and responses, independent of the HTTP server."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractContextManager, aclosing
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from dfs_core.client import (
    AccessEntry,
    BucketScope,
    ChunksCondemned,
    Client,
    DfsError,
    InvalidInput,
    KeyNotFound,
    KeyPolicy,
    LevelPage,
    NodeBusy,
    NoMajority,
    NotEnoughCopies,
    NotFound,
    OutcomeUnknown,
    PeerError,
    QuotaExceeded,
    Refused,
    StoreFull,
)
from dfs_core.client.connections.connection import repeated_requests
from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.s3.body import Body
from dfs_core.gateway.s3.errors import FULL_HEADER, S3Error, slow_down
from dfs_core.gateway.s3.key_mapping import CopySource, copy_source, has_prefix
from dfs_core.gateway.s3.s3_xml import BYTES_MAX, Element, Value, read, to_xml
from dfs_core.model.s3.access_rules import ADD, OBJECTS
from dfs_core.model.space.working_files import is_restic_lock

_MAKE_ROOM = "Ask for a larger quota, or delete files (a backup only with its own program)."
_FREE_HISTORY = "Deleting files does not help; ask the person who runs dfs to free that history."
ADMIN_ADVICE = "This request needs a key that was created with 'dfs-core access create --admin' for the whole bucket"
_OPERATION = re.compile(r"(?!x-|content-|versionId)[a-z-]+", re.IGNORECASE)
_WRITE_ONLY_OBJECT = {
    ("PUT", ""),
    ("POST", "uploads"),
    ("PUT", "uploadId"),
    ("POST", "uploadId"),
    ("DELETE", "uploadId"),
}
_WRITE_ONLY_BUCKET = {("HEAD", ""), ("GET", "location")}  # clients send these before an upload
_SUBRESOURCES = frozenset(
    (
        "accelerate",
        "acl",
        "analytics",
        "attributes",
        "cors",
        "delete",
        "encryption",
        "intelligent-tiering",
        "inventory",
        "legal-hold",
        "lifecycle",
        "location",
        "logging",
        "metrics",
        "notification",
        "object-lock",
        "ownershipControls",
        "policy",
        "policyStatus",
        "publicAccessBlock",
        "renameObject",
        "replication",
        "requestPayment",
        "restore",
        "retention",
        "select",
        "tagging",
        "torrent",
        "uploadId",
        "uploads",
        "versioning",
        "versions",
        "website",
    )
)


class Access(Protocol):
    """The access key that signed a request, with its secret and its restrictions."""

    @property
    def name(self) -> str: ...
    @property
    def secret_access_key(self) -> str: ...
    @property
    def read_only(self) -> bool: ...
    @property
    def bucket(self) -> str: ...
    @property
    def can(self) -> str: ...
    @property
    def prefix(self) -> str: ...
    @property
    def buckets(self) -> tuple[BucketScope, ...]: ...
    @property
    def policies(self) -> tuple[KeyPolicy, ...]: ...


class GrantedAccess(NamedTuple):
    """An unrestricted stand-in for an access key.

    It is used for anonymous requests. It also replaces the access key of a signed request that the key's own
    restrictions would forbid, but that a bucket policy or public access allows.
    """

    name: str = ""
    secret_access_key: str = ""
    read_only: bool = False
    bucket: str = ""
    can: str = ""
    prefix: str = ""
    buckets: tuple[BucketScope, ...] = ()
    policies: tuple[KeyPolicy, ...] = ()


def prefixes_in(access: Access | AccessEntry, bucket: str) -> list[str]:
    """Return the prefixes that an access key may use in `bucket`: [""] for the whole bucket, and [] for nothing."""
    if access.buckets:
        return [each.prefix for each in access.buckets if each.bucket == bucket]
    return [access.prefix] if access.bucket in ("", bucket) else []


class Peer(NamedTuple):
    """The client's end of a connection: its IP address, and whether it uses HTTPS."""

    address: str = ""
    secure: bool = False

    @property
    def ip(self) -> str | None:
        """The address for a policy's condition, without the prefix that a dual-stack socket gives IPv4 addresses."""
        return self.address.removeprefix("::ffff:") or None


_UNKNOWN = Peer()


def subresources(query: Mapping[str, str]) -> set[str]:
    """Return the query parameters that make a request more than a plain object access or bucket listing.

    These are S3 subresources, `versionId` and `response-*`. Unknown parameters are ignored: web pages append `?v=2` or
    `?1700000000` to image URLs.
    """
    return {name for name in query if name in _SUBRESOURCES or name == "versionId" or name.startswith("response-")}


@dataclass(frozen=True)
class S3Request:
    """A parsed and authenticated S3 request.

    `key` is empty in a request for a bucket, and `bucket` is empty too in ListBuckets. `headers` have lower-case names.
    `url` is the URL as the client sees it, without the query. If `object_tags` is set, a policy tests these instead of
    the tags of the object that the request names.

    Authorization sets these fields:

    - `public_kinds` holds the kinds of public permission (`public_access.py`) that allow the request. It is None if an
      access key or a policy allows it, and empty for an anonymous request that is not authorized yet.
    - `allowed_versions`, if not empty, holds the only versions that the request may use, because a policy tested their
      tags.
    - `delete_check` returns whether the request may delete a (key, version id). It is None if only the access key
      decides that.
    """

    method: str
    bucket: str
    key: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    access: Access
    body: Body
    public_kinds: frozenset[str] | None = None
    peer: Peer = _UNKNOWN
    allowed_versions: frozenset[int] = frozenset()
    delete_check: Callable[[str, str], bool] | None = None
    url: str = ""
    object_tags: Mapping[str, str] | None = None

    @property
    def user(self) -> str:
        """The name of the access key, or "" if the request is treated as anonymous."""
        return self.access.name if self.public_kinds is None else ""

    @property
    def subresource(self) -> str:
        """The query parameter that selects the operation, such as "acl" or "uploadId", or "" if there is none.

        In a write, an unknown parameter without a value also counts. Otherwise an unsupported operation would be
        mistaken for a plain PUT or DELETE, and would overwrite or delete the object or bucket.
        """
        writes = self.method not in ("GET", "HEAD")
        for name, text in self.query.items():
            if (
                name in _SUBRESOURCES
                or (name == "events" and not self.key)  # `mc watch`
                or (writes and not text and _OPERATION.fullmatch(name))
            ):
                return name
        return ""

    @property
    def source(self) -> CopySource | None:
        """The source object of a CopyObject or UploadPartCopy request, or None for any other request."""
        text = self.headers.get("x-amz-copy-source")
        copies = text is not None and self.key and self.method == "PUT" and self.subresource in ("", "uploadId")
        return copy_source(text) if text is not None and copies else None

    @property
    def tests_object(self) -> bool:
        """Whether this is a conditional write, whose outcome reveals the object's ETag or that the object exists."""
        return self.method not in ("GET", "HEAD") and ("if-match" in self.headers or "if-none-match" in self.headers)

    @property
    def is_restricted(self) -> bool:
        """Whether the access key lacks some rights in this bucket, and so may neither configure nor publish it."""
        return bool(self.access.can) or "" not in prefixes_in(self.access, self.bucket)

    @property
    def names_own_folder(self) -> bool:
        """Whether `key` is the name of one of the access key's folders. An object of that name is not within it."""
        return to_nfc(f"{self.key}/") in map(to_nfc, prefixes_in(self.access, self.bucket))

    def number(self, name: str, default: int, maximum: int) -> int:
        """Return the query parameter `name` as an integer capped at `maximum`, or `default` if it is missing.

        Raises S3Error if it is not a non-negative integer.
        """
        text = self.query.get(name, "")
        if not text:
            return default
        if not text.isascii() or not text.isdigit() or len(text) > 10:
            raise S3Error("InvalidArgument", f"Argument {name} must be an integer between 0 and 2147483647")
        return min(int(text), maximum)

    async def document(self, name: str) -> Element:
        """Read the body and parse it as XML. Raises S3Error if it is malformed or its root element is not `name`."""
        return read(await self.body.read_all(BYTES_MAX), name)

    def key_allows(self, subresource: str) -> bool:
        """Return whether the access key's own permissions allow the request, ignoring policies and public access."""
        if self.public_kinds is not None or self.access.can == "policy":  # see `key_policy.py`
            return False
        try:
            self.check_bucket(self.bucket, write=self.method not in ("GET", "HEAD"))
            self.check_operation(subresource)
        except S3Error:
            return False
        return True

    def denial(self, key: str) -> S3Error:
        """Return the error for a forbidden change of the object `key`, or of the bucket if that is empty."""
        is_own = self._covers(key) if key else bool(prefixes_in(self.access, self.bucket))
        is_change = self.method not in ("GET", "HEAD")
        return admin_needed() if self.access.can == OBJECTS and is_own and is_change else access_denied()

    def check_bucket(self, bucket: str, *, write: bool) -> None:
        """Raise S3Error if the access key is limited to another bucket, or is read-only and `write` is set."""
        if (write and self.access.read_only) or not prefixes_in(self.access, bucket):
            raise access_denied()

    def check_operation(self, subresource: str) -> None:
        """Raise S3Error if the access key's prefix or kind forbids this operation.

        The keys in the body of a DeleteObjects request are checked separately, with `may_delete`.
        """
        reads = self.method in ("GET", "HEAD")
        if self.access.can == "write-only" and not self._only_uploads(subresource):
            raise access_denied()
        if self.key:
            self.check_prefix(self.key)
            ends_object = self.method == "DELETE" and subresource != "uploadId"
            if ends_object and not self.may_delete(self.key, self.query.get("versionId", "")):
                raise access_denied()
        elif self.method == "GET" and subresource in ("", "versions", "uploads"):  # listings
            self.check_prefix(self.query.get("prefix", ""))
        elif self.is_restricted and not reads and subresource != "delete":  # changes the bucket
            raise access_denied()

    def check_new_bucket(self, *, has_settings: bool) -> None:
        """Raise S3Error unless the access key may create the bucket, which does not exist.

        A key for objects may create one without settings, since a folder without an entry ends with its last object.
        """
        if has_settings and self.is_restricted:
            raise self.denial("")
        if self.access.can != OBJECTS or "" not in prefixes_in(self.access, self.bucket):
            self.check_operation("")

    def _only_uploads(self, subresource: str) -> bool:
        allowed = _WRITE_ONLY_OBJECT if self.key else _WRITE_ONLY_BUCKET
        locks = any(name.startswith("x-amz-object-lock-") for name in self.headers)
        return (self.method, subresource) in allowed and not locks and not self.tests_object

    def _covers(self, key: str) -> bool:
        return any(has_prefix(key, prefix) for prefix in prefixes_in(self.access, self.bucket))

    def check_version(self, version: int) -> None:
        """Raise a retryable S3Error if `version` is not the version for which the request was authorized.

        This applies only if a bucket policy tested the object's tags, because another version may have different tags.
        """
        if self.allowed_versions and version not in self.allowed_versions:
            raise S3Error(
                "ServiceUnavailable", "The object changed during the request; try again", headers={"retry-after": "1"}
            )

    def check_object_acl(self, acl: str) -> None:
        """Raise S3Error if the request relies on public access, but an object with the ACL `acl` is not public."""
        if self.public_kinds is not None and not allows_reading(self.public_kinds, acl):
            raise access_denied()

    def check_prefix(self, key: str) -> None:
        """Raise S3Error if `key` is outside the prefix to which the access key is limited."""
        if not self._covers(key):
            raise access_denied()

    def may_delete(self, key: str, version_id: str = "") -> bool:
        """Return whether the access key's prefix and kind allow it to delete this object or version.

        An add-only key may still delete restic's lock files, which would otherwise block the next backup.
        """
        if not self._covers(key):
            return False
        if self.access.can == OBJECTS:
            return not version_id
        if self.access.can == ADD:
            return not version_id and is_restic_lock(key)
        return not self.access.can


def allows_reading(kinds: frozenset[str], acl: str) -> bool:
    """Return whether these kinds of public permission let everyone read an object with the canned ACL `acl`."""
    by_object = "OBJECTS" in kinds and acl.startswith("public-read")
    return "READ" in kinds or by_object or ("ACL" in kinds and acl != "private")


def access_denied() -> S3Error:
    return S3Error("AccessDenied", "Access Denied")


def admin_needed() -> S3Error:
    """Return the error for an access key that may work with objects only, and has asked for more in its own folders."""
    return S3Error("AccessDenied", f"This access key may work with objects only. {ADMIN_ADVICE}")


@dataclass
class S3Response:
    """The response to an S3 request.

    If `stream` is set, it yields the body of `size` bytes; each block is valid only until the next is requested. If
    `later` is set, the operation may take long, and awaiting `later` gives the real response.
    """

    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    stream: AsyncIterator[memoryview] | None = None
    size: int = 0  # for HEAD, the size of the omitted body
    later: Awaitable[S3Response] | None = None

    @classmethod
    def document(cls, name: str, value: dict[str, Value], headers: Mapping[str, str] | None = None) -> S3Response:
        return cls(200, {"content-type": "application/xml", **(headers or {})}, to_xml(name, value))

    async def blocks(self) -> AsyncGenerator[memoryview, None]:
        """Yield the body, whether or not it is streamed."""
        if self.stream is None:
            yield memoryview(self.body)
            return
        async with aclosing(self.stream) as blocks:  # type: ignore[type-var]
            async for block in blocks:
                yield block


Operation = Callable[[S3Request], Awaitable[S3Response]]


async def page_of(
    client: Client,
    prefix: str,
    delimiter: str = "",
    *,
    after: str = "",
    limit: int = 1000,
    removed: bool = False,
    above: bool = False,
    until: str = "",
) -> LevelPage:
    """List one page of dfs keys, including their hashes and attributes, and including folder entries."""
    return await client.list_level(
        prefix, delimiter, after, limit, removed, folders=True, hashes=True, above=above, until=until
    )


def failing_over() -> AbstractContextManager[None]:
    """Return the block in which a request is handled. A call that loses the node is repeated once, if that is safe.

    The client reconnects to the same node or another one. Waiting for a node is left to the program that sent the
    request, which has its own timeouts and retries.
    """
    return repeated_requests(1)


def s3_error(error: DfsError) -> S3Error:
    """Convert a dfs error to the corresponding S3 error."""
    if isinstance(error, KeyNotFound):
        return S3Error("NoSuchKey", "The specified key does not exist")
    if isinstance(error, NotFound):
        return S3Error("NoSuchVersion", "The specified version does not exist")
    if isinstance(error, InvalidInput):
        return S3Error("InvalidArgument", str(error))
    if isinstance(error, Refused) and error.reason == "locked":
        return S3Error("AccessDenied", "Access Denied because object protected by object lock.")
    if isinstance(error, QuotaExceeded):
        problem = error.explanation.public.problem
        advice = _FREE_HISTORY if error.is_for_history else _MAKE_ROOM
        return S3Error("QuotaExceeded", f"{problem[:1].upper()}{problem[1:]}. {advice}")
    if isinstance(error, StoreFull):
        return S3Error("InsufficientStorage", str(error), headers={FULL_HEADER: "node"})
    if isinstance(error, NotEnoughCopies) and error.lacks_room:
        headers = {FULL_HEADER: "node"} if error.only_full_node else {}
        return S3Error("InsufficientStorage", error.public_text, headers=headers)
    if isinstance(error, NodeBusy):
        return slow_down()
    if isinstance(error, ChunksCondemned | NoMajority | NotEnoughCopies | OutcomeUnknown | PeerError):
        text = error.public_text if isinstance(error, NotEnoughCopies) else str(error)
        return S3Error("ServiceUnavailable", text, headers={"retry-after": "1"})
    if error.code == "not_running":
        return S3Error("ServiceUnavailable", str(error), headers={"retry-after": "1"})
    return S3Error("InternalError", str(error))
