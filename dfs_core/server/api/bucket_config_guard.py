"""Detect requests that change an S3 bucket's configuration, which only a client that may manage the cluster can do.

A bucket is a top-level folder. Its policy, versioning state and lifecycle rules are stored as attributes of its folder
entry, the key that holds the folder's own metadata (`model/s3_versioning.py`). The S3 gateway carries out these rules
with full permissions. Anyone who can write them could therefore make the gateway delete versions permanently.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping

import msgspec

from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.admin_messages import MarkKeyRemoved
from dfs_core.encoding.control_messages import (
    ComposeFile,
    CopyKey,
    DescribeStore,
    RemoveKeys,
    StoreFile,
    StoreFiles,
    StoreFileWith,
)
from dfs_core.model.ids import FOLDER_PART, normal_forms
from dfs_core.model.s3_versioning import CREATED, has_configuration
from dfs_core.server.api.key_operations import LogProgress, Lookup, catch_up_or_fail

_VERSIONS_SCANNED_MAX = 100
# How many plain versions may follow the version with the configuration. The history keeps only the last few versions of
# a key, so more could push the configuration out.
_NEWER_VERSIONS_MAX = 5


class BucketGuard:
    """Decides whether a request would change the configuration of a bucket."""

    def __init__(self, log: LogProgress, catalog: CatalogReader, lookup: Lookup) -> None:
        self._log, self._catalog, self._lookup = log, catalog, lookup

    async def changes_configuration(self, request: msgspec.Struct) -> bool:
        """Return whether `request` would write, remove or supersede the configuration of a bucket."""
        given = _attributes_in(request)
        if any(map(has_configuration, given)):
            return True
        # A version with CREATED supersedes all earlier versions of the entry.
        supersedes = any(CREATED in each for each in given)
        if isinstance(request, DescribeStore):
            return supersedes  # the request does not name its key
        written, removed = _entries_in(request)
        if not written and not removed:
            return False
        await catch_up_or_fail(self._log)
        return await asyncio.to_thread(self._changes, request, written, removed, supersedes)

    def _changes(self, request: msgspec.Struct, written: list[str], removed: list[str], supersedes: bool) -> bool:
        if written and isinstance(request, CopyKey):
            copied = self._attributes_of(request.source, request.version)
            if has_configuration(copied):
                return True
            supersedes = CREATED in copied
        return any(self._versions_since_config(entry) >= 0 for entry in removed) or any(
            self._versions_since_config(entry) >= (0 if supersedes else _NEWER_VERSIONS_MAX) for entry in written
        )

    def _attributes_of(self, key: str, version: int) -> Mapping[str, str]:
        """Return the attributes of a version of `key` (0 means the newest), or an empty mapping if it does not
        exist.
        """
        for spelled in normal_forms(key):
            found = self._catalog.version_of_file(spelled, version) if version else self._catalog.current(spelled)
            if found and not found.removed:
                return dict(self._lookup.head_of(found).attributes)
        return {}

    def _versions_since_config(self, entry: str) -> int:
        """Return how many versions of the folder entry `entry` were stored after the bucket's configuration.

        Such versions come from programs that know nothing about buckets and only store the folder's file mode. Returns
        -1 if the bucket has no configuration.
        """
        for spelled in normal_forms(entry):
            for number, version in enumerate(self._catalog.history(spelled, _VERSIONS_SCANNED_MAX, heads=True)):
                if version.removed:
                    break
                attributes = dict(self._lookup.head_of(version).attributes)
                if CREATED in attributes:
                    if has_configuration(attributes):
                        return number
                    break
        return -1


def _attributes_in(request: msgspec.Struct) -> list[Iterable[str]]:
    if isinstance(request, StoreFileWith | DescribeStore | ComposeFile):
        return [request.attributes]
    return [file.attributes for file in request.files] if isinstance(request, StoreFiles) else []


def _entries_in(request: msgspec.Struct) -> tuple[list[str], list[str]]:
    """Return two groups of keys: the top-level folder entries that `request` writes, and those that it removes."""
    written: list[str] = []
    removed: list[str] = []
    if isinstance(request, StoreFile | ComposeFile):
        written = [request.key]
    elif isinstance(request, StoreFiles):
        written = [file.key for file in request.files]
    elif isinstance(request, CopyKey):
        written, removed = [request.target], [request.source] * request.move
    elif isinstance(request, MarkKeyRemoved):
        removed = [request.key]
    elif isinstance(request, RemoveKeys):
        removed = [f"{key.rstrip('/')}/{FOLDER_PART}" for key in request.keys] if request.prefix else request.keys
    return _bucket_entries(written), _bucket_entries(removed)


def _bucket_entries(keys: Iterable[str]) -> list[str]:
    return [key for key in keys if key.count("/") == 1 and key.endswith(f"/{FOLDER_PART}")]
