"""The requests with which a remote client uploads only new bytes (`transport/delta_stream.py`)."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.control_messages import FileVersion, StoreFiles, StoreFileWith
from dfs_core.encoding.message_base import ClientRequest, Done, Message
from dfs_core.limits import BATCH_BYTES_MAX

BASE_UNUSABLE = "base"  # the `reason` of a Refused after which the client sends the upload again without a base
BATCH_BASES_BYTES_MAX = 2 * BATCH_BYTES_MAX


class BaseQuery(msgspec.Struct, frozen=True):
    """A file that is about to be stored under `key`. `hash` is its BLAKE3, or empty if it has not been read yet."""

    key: str
    size: int
    hash: bytes = b""


class BaseVersion(msgspec.Struct, frozen=True):
    """The version that an upload can refer to; `version` is 0 if there is none.

    With `same`, it has the hash in the query. Otherwise it is the key's current version. For a query without a hash,
    `size_exists` says whether any version has that size, so that hashing the file may be worthwhile.
    """

    key: str = ""
    version: int = 0
    size: int = 0
    same: bool = False
    size_exists: bool = False


class BasesFound(Message, frozen=True, tag="bases_found"):
    """The response to FindBases: one base per file, in request order."""

    bases: list[BaseVersion]


class FindBases(ClientRequest, frozen=True, tag="find_bases"):
    """A request for the stored versions that are most like these files. Only one query may lack its hash."""

    files: list[BaseQuery]
    reply = BasesFound
    right = "store"


class SignVersions(ClientRequest, frozen=True, tag="sign_versions"):
    """A request for these versions' signatures (`model/content/block_matching.py`), which follow on the stream.

    `rate` is as in `RetrieveFile`.
    """

    files: list[FileVersion]
    rate: int = 0
    reply = Done
    right = "store"


class StoreDelta(StoreFileWith, frozen=True, tag="store_delta"):
    """A `StoreFileWith` request whose stream is a delta stream, which may refer to `base`.

    The node reports its progress with `FileMoved`, and finally the hash of the file that it has rebuilt. The client
    confirms the hash by ending its stream. With `receipts`, the node also sends `SectionStored`, and the stream may
    contain the receipts of earlier uploads.
    """

    base: FileVersion | None = None
    receipts: bool = False


class SectionStored(Message, frozen=True, tag="section_stored"):
    """A progress message: the `length` bytes from `start`, whose BLAKE3 is `hash`, have reached their write quorum.

    A later upload can send `receipt` in their place. It is empty if the bytes could not be stored.
    """

    start: int
    length: int
    hash: bytes
    receipt: bytes


class StoreFilesDelta(StoreFiles, frozen=True, tag="store_files_delta"):
    """A `StoreFiles` request whose stream is a delta stream. Its base is the concatenation of `bases`.

    `hash` is the BLAKE3 of all contents together. If the rebuilt contents have another one, nothing is stored.
    """

    bases: list[FileVersion] = msgspec.field(default_factory=list)
    hash: bytes = b""
