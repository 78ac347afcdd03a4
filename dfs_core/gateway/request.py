"""S3 requests and responses, independent of the HTTP server."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol, TypeVar

from dfs_core.client import (
    ChunksCondemned,
    Client,
    DfsError,
    InvalidInput,
    KeyNotFound,
    LevelPage,
    NoMajority,
    NotEnoughCopies,
    NotFound,
    OutcomeUnknown,
    PeerError,
    PeerUnreachable,
    Refused,
    StoreFull,
)
from dfs_core.client.connection import concerns_all
from dfs_core.gateway.body import Body
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.key_mapping import Source, begins, copy_source
from dfs_core.gateway.s3_xml import BYTES_MAX, Element, Value, read, written

Found = TypeVar("Found")
_LOCK = re.compile(r"(.*/)?locks/[0-9a-f]{64}", re.DOTALL)
_OPERATION = re.compile(r"(?!x-|content-|versionId)[a-z-]+", re.IGNORECASE)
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
    """The access key that signed a request."""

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


class Granted(NamedTuple):
    """Somebody without an access key, or whom more than that allows this one request."""

    name: str = ""
    secret_access_key: str = ""
    read_only: bool = False
    bucket: str = ""
    can: str = ""
    prefix: str = ""


class Peer(NamedTuple):
    """The other end of a connection: its IP address, and whether it uses HTTPS."""

    address: str = ""
    secure: bool = False


_UNKNOWN = Peer()


def subresources(query: Mapping[str, str]) -> set[str]:
    """The parts of a query that ask for something else than the object, or the listing of the bucket.

    There are others: web pages add `?v=2` or `?1700000000` to the address of a picture, which means nothing here.
    """
    return {name for name in query if name in _SUBRESOURCES or name == "versionId" or name.startswith("response-")}


@dataclass(frozen=True)
class S3Request:
    """`key` is empty for a bucket, both are for the service. `headers` have lower-case names.

    `anyone`: the permissions of everyone that allow it (`public`); None: an access key or a policy does. `seen`: the
    only versions that it may use, if this depends on their tags. `deletes`: says whether it may delete a key or
    version, if this depends on more than the access key. `url`: as the client sees it, without the query.
    """

    method: str
    bucket: str
    key: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    access: Access
    body: Body
    anyone: frozenset[str] | None = None
    peer: Peer = _UNKNOWN
    seen: frozenset[int] = frozenset()
    deletes: Callable[[str, str], bool] | None = None
    url: str = ""

    @property
    def user(self) -> str:
        """The name of the access key; empty: there is none."""
        return self.access.name if self.anyone is None else ""

    @property
    def what(self) -> str:
        """The part of the query that makes another operation of the request; empty: none does.

        In a write, this may be one that is not known here: it must not store or delete the object or bucket instead.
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
    def source(self) -> Source | None:
        """The object that this request copies, if it does."""
        text = self.headers.get("x-amz-copy-source")
        copies = text is not None and self.key and self.method == "PUT" and self.what in ("", "uploadId")
        return copy_source(text) if text is not None and copies else None

    def number(self, name: str, default: int, most: int) -> int:
        """A count in the query. S3Error: it is none."""
        text = self.query.get(name, "")
        if not text:
            return default
        if not text.isascii() or not text.isdigit() or len(text) > 10:
            raise S3Error("InvalidArgument", f"Argument {name} must be an integer between 0 and 2147483647")
        return min(int(text), most)

    async def document(self, name: str) -> Element:
        """The XML in the body, whose root must be called `name`."""
        return read(await self.body.whole(BYTES_MAX), name)

    def may_itself(self, what: str) -> bool:
        """Whether the access key allows the request, apart from policies. `what`: its subresource."""
        if self.anyone is not None:
            return False
        try:
            self.may_use(self.bucket, write=self.method not in ("GET", "HEAD"))
            self.may_do(what)
        except S3Error:
            return False
        return True

    def may_use(self, bucket: str, *, write: bool) -> None:
        """S3Error: the access key is for reading, or for another bucket."""
        if (write and self.access.read_only) or (self.access.bucket and self.access.bucket != bucket):
            raise access_denied()

    def may_do(self, what: str) -> None:
        """S3Error: the access key is limited, and this operation on the bucket or object is beyond that.

        `what`: the subresource. The keys in the body of a `delete` are checked one by one (`may_delete`).
        """
        reads = self.method in ("GET", "HEAD")
        if self.key:
            self.may_touch(self.key)
            ends_object = self.method == "DELETE" and what != "uploadId"
            if ends_object and not self.may_delete(self.key, self.query.get("versionId", "")):
                raise access_denied()
        elif self.method == "GET" and what in ("", "versions", "uploads"):  # listings
            self.may_touch(self.query.get("prefix", ""))
        elif (self.access.prefix or self.access.can) and not reads and what != "delete":  # the bucket itself
            raise access_denied()

    def may_use_version(self, version: int) -> None:
        """S3Error: another version was current when the tags of the object allowed this request."""
        if self.seen and version not in self.seen:
            raise S3Error("ServiceUnavailable", "The object has changed meanwhile", headers={"retry-after": "1"})

    def may_read(self, acl: str) -> None:
        """S3Error: nobody without an access key may read an object with this ACL."""
        if self.anyone is None or "READ" in self.anyone:
            return
        by_object = acl.startswith("public-read") and self.anyone & {"ACL", "OBJECTS"}
        if not by_object and not ("ACL" in self.anyone and acl != "private"):
            raise access_denied()

    def may_touch(self, key: str) -> None:
        """S3Error: the access key is for other objects."""
        if not begins(key, self.access.prefix):
            raise access_denied()

    def may_delete(self, key: str, version_id: str = "") -> bool:
        """Whether the access key may delete this object.

        A key that only adds may delete the locks of restic, which would otherwise hold up the next backup.
        """
        if not begins(key, self.access.prefix):
            return False
        return self.access.can != "add" or (not version_id and _LOCK.fullmatch(key) is not None)


def access_denied() -> S3Error:
    return S3Error("AccessDenied", "Access Denied")


@dataclass
class S3Response:
    """`stream`: the body of a file, of `size` bytes; a block is valid until the next one is requested.

    `later`: the rest of the answer takes long.
    """

    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    stream: AsyncIterator[memoryview] | None = None
    size: int = 0  # also of the body that a HEAD leaves out
    later: Awaitable[S3Response] | None = None

    @classmethod
    def document(cls, name: str, value: dict[str, Value], headers: Mapping[str, str] | None = None) -> S3Response:
        return cls(200, {"content-type": "application/xml", **(headers or {})}, written(name, value))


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
) -> LevelPage:
    """A page of the store's keys with all that is known of them, and the entries of folders."""
    return await client.list_level(prefix, delimiter, after, limit, removed, folders=True, hashes=True, above=above)


async def from_any_node(ask: Callable[[], Awaitable[Found]]) -> Found:
    """Ask again if the node is gone: the client has chosen another one, or its own after a restart.

    For what reads, and for the client's calls that store, since these raise PeerUnreachable only if nothing was stored.
    """
    try:
        return await ask()
    except PeerUnreachable as error:
        if not concerns_all(error):
            raise
    return await ask()


def s3_error(error: DfsError) -> S3Error:
    """The S3 error for an error of the store."""
    if isinstance(error, KeyNotFound):
        return S3Error("NoSuchKey", "The specified key does not exist")
    if isinstance(error, NotFound):
        return S3Error("NoSuchVersion", "The specified version does not exist")
    if isinstance(error, InvalidInput):
        return S3Error("InvalidArgument", str(error))
    if isinstance(error, Refused) and error.reason == "locked":
        return S3Error("AccessDenied", "Access Denied because object protected by object lock.")
    if isinstance(error, StoreFull) or (isinstance(error, NotEnoughCopies) and error.lacks_room):
        return S3Error("InsufficientStorage", str(error))
    if isinstance(error, ChunksCondemned | NoMajority | NotEnoughCopies | OutcomeUnknown | PeerError):
        return S3Error("ServiceUnavailable", str(error), headers={"retry-after": "1"})
    if error.code == "not_running":
        return S3Error("ServiceUnavailable", str(error), headers={"retry-after": "1"})
    return S3Error("InternalError", str(error))
