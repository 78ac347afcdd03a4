"""Record what imports have stored, so that a later import can tell it from changes made in the cluster.

A version carries this in its attributes. Delete markers and locks have no attributes, so hidden keys record them, along
with the user's confirmations. If such a record is lost, the marker or lock counts as a local change and is kept.
`ledger.py` records the versions that may since have been deleted permanently.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeVar

import msgspec
from blake3 import blake3

from dfs_core.client import Client, KeyEntry, KeyNotFound
from dfs_core.gateway.s3.key_mapping import IMPORTED, SOURCE_VERSION_ID, object_key
from dfs_core.gateway.s3.metadata import MODIFIED
from dfs_core.model.ids import IMPORT_RECORDS
from dfs_core.s3_import.description import Author, Lock
from dfs_core.s3_import.source import SourceBucket, SourceObject

FROM = "dfs-imported-from"  # the URL of the source bucket
FOLLOWS = "dfs-imported-after"  # the key's newest version before this one; a restored copy has a newer predecessor
_CREATED = "dfs-imported-bucket"  # the creation time of the source bucket, which identifies it under any address
_LOCK = "dfs-imported-lock"
NOT_MINIO = "dfs-imported-not-minio"  # the source is another service, so the policies of MinIO's users never applied


class Origin:
    """The identity of a source bucket. Its address is not enough, since one server can have several."""

    def __init__(self, source: SourceBucket, created_ms: int, aliases: set[str]) -> None:
        """`aliases` collects the other addresses of the source's server, and may be shared between its buckets."""
        self.url, self.created_ms = source.url, created_ms
        self._path, self._aliases = f"/{source.name}/{source.prefix}", aliases
        self._is_minio = source.service.is_minio

    def attributes(self, found: SourceObject, follows: int, lock: Lock) -> dict[str, str]:
        """Return the attributes that mark a version as the import of `found`, with the imported lock `lock`."""
        marks = {
            IMPORTED: f"{found.etag} {found.key}",
            FROM: self.url,
            FOLLOWS: str(follows),
            MODIFIED: str(found.modified_ms),
            SOURCE_VERSION_ID: found.version_id,
            _CREATED: str(self.created_ms or ""),
            NOT_MINIO: "" if self._is_minio else "yes",
            _LOCK: msgspec.json.encode(lock).decode() if lock != Lock() else "",
        }
        return {name: text for name, text in marks.items() if text}

    def is_at(self, url: str) -> bool:
        """Return whether `url` is known to be an address of this source."""
        return url == self.url or (url.endswith(self._path) and url.removesuffix(self._path) in self._aliases)

    def author_of(self, attributes: Mapping[str, str], *, still_there: bool = False) -> Author:
        """Return which source an imported version came from.

        `still_there` says that this source has an object with the same key, ETag and modification time. That identifies
        the server if the bucket's creation time is unknown.
        """
        url = attributes.get(FROM)
        if url is None:  # release 0.7.0
            return Author.UNKNOWN_SOURCE
        if not url.endswith(self._path):
            return Author.OTHER_SOURCE
        address, created = url.removesuffix(self._path), attributes.get(_CREATED)
        comparable = bool(created and self.created_ms)
        if url != self.url and (created == str(self.created_ms) if comparable else still_there):
            self._aliases.add(address)
        if self.is_at(url):
            return Author.THIS_SOURCE
        return Author.OTHER_SOURCE if comparable else Author.UNKNOWN_SOURCE


def has_source_name(entry: KeyEntry) -> bool:
    """Return whether an import stored a file, and the file has the bucket and the name that it had at the source."""
    key = entry.attributes.get(IMPORTED, "").partition(" ")[2]
    path = entry.attributes.get(FROM, "").split("/", 3)[-1]  # BUCKET/PREFIX, without the address
    return bool(key and path) and path + key == f"{entry.key.partition('/')[0]}/{object_key(entry.key)}"


def lock_at_import(attributes: Mapping[str, str]) -> Lock:
    """Return the lock that the import set when it stored a version."""
    try:
        return msgspec.json.decode(attributes.get(_LOCK, "[]"), type=Lock)
    except msgspec.DecodeError:
        return Lock()


class KeyRecord(msgspec.Struct):
    """The delete markers that imports added to a key, and the locks that they set later, by version number.

    While a lock is being changed, its version has both the old and the new one.
    """

    markers: set[int] = set()
    locks: dict[int, list[Lock]] = {}


class FolderRecord(msgspec.Struct):
    """The source last imported into a folder, and the hashes of the questions that the user has confirmed.

    `withdrawn` is set once --delete has handled the deletion of the source bucket.
    """

    url: str = ""
    confirmed: set[str] = set()
    withdrawn: bool = False


class AccountRecord(msgspec.Struct):
    """Whether an import of users has created or found an account's access key. If that is gone, it was revoked."""

    had_key: bool = False


Record = TypeVar("Record", KeyRecord, FolderRecord, AccountRecord)


class Records:
    """The hidden records of the imports into one folder. Their keys are hashes, so that they outlive no file name."""

    def __init__(self, client: Client, folder: str) -> None:
        self._client, self._prefix = client, records_prefix(folder)

    async def read(self, kind: type[Record], key: str = "") -> Record:
        """Return the record of `key`, or of the folder if no key is given. It is empty if there is none."""
        try:
            return msgspec.json.decode(await self._client.retrieve(self._prefix + _digest(key)), type=kind)
        except (KeyNotFound, msgspec.DecodeError):
            return kind()

    async def write(self, record: KeyRecord | FolderRecord | AccountRecord, key: str = "") -> None:
        await self._client.store(self._prefix + _digest(key), msgspec.json.encode(record))


def records_prefix(folder: str) -> str:
    return f"{IMPORT_RECORDS}{_digest(folder)}/"


def _digest(text: str) -> str:
    return blake3(text.encode()).hexdigest()[:32]
