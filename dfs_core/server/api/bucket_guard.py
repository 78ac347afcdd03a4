"""The rules of a bucket, which only those who may manage the cluster change.

They are attributes of the entry of its folder (`model/s3_versioning.py`): its policy, its versioning, its lifecycle
rules. An S3 endpoint carries them out with all rights, so whoever writes them could have versions deleted for good.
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
from dfs_core.model.ids import FOLDER_PART, spellings
from dfs_core.model.s3_versioning import CREATED, has_rules
from dfs_core.server.api.keys import Lookup, Progress, catch_up_or_fail

_VERSIONS_LOOKED_AT = 100
_COVERED_MAX = 5  # versions without rules that may follow the one with them: the history keeps some of each key


class BucketRules:
    def __init__(self, log: Progress, catalog: CatalogReader, lookup: Lookup) -> None:
        self._log, self._catalog, self._lookup = log, catalog, lookup

    async def changed_by(self, request: msgspec.Struct) -> bool:
        """Whether a request writes, ends or covers the rules of a bucket."""
        given = _attributes_in(request)
        if any(map(has_rules, given)):
            return True
        covers = any(CREATED in each for each in given)  # then earlier versions of the entry do not count any more
        if isinstance(request, DescribeStore):
            return covers  # it does not say for which key
        written, removed = _entries_in(request)
        if not written and not removed:
            return False
        await catch_up_or_fail(self._log)
        return await asyncio.to_thread(self._changes, request, written, removed, covers)

    def _changes(self, request: msgspec.Struct, written: list[str], removed: list[str], covers: bool) -> bool:
        if written and isinstance(request, CopyKey):
            copied = self._attributes_of(request.source, request.version)
            if has_rules(copied):
                return True
            covers = CREATED in copied
        return any(self._covered(entry) >= 0 for entry in removed) or any(
            self._covered(entry) >= (0 if covers else _COVERED_MAX) for entry in written
        )

    def _attributes_of(self, key: str, version: int) -> Mapping[str, str]:
        """Of a version, or for 0 of the newest."""
        for spelled in spellings(key):
            found = self._catalog.history(spelled, 1, version + 1 if version else 0, heads=True)
            if found and not found[0].removed:
                return dict(self._lookup.head_of(found[0]).attributes)
        return {}

    def _covered(self, entry: str) -> int:
        """How many versions without rules follow the one that has those of the bucket; -1: it has none.

        Programs that know nothing of buckets write such versions, with the permissions of the folder.
        """
        for spelled in spellings(entry):
            for number, version in enumerate(self._catalog.history(spelled, _VERSIONS_LOOKED_AT, heads=True)):
                if version.removed:
                    break
                attributes = dict(self._lookup.head_of(version).attributes)
                if CREATED in attributes:
                    if has_rules(attributes):
                        return number
                    break
        return -1


def _attributes_in(request: msgspec.Struct) -> list[Iterable[str]]:
    if isinstance(request, StoreFileWith | DescribeStore | ComposeFile):
        return [request.attributes]
    return [file.attributes for file in request.files] if isinstance(request, StoreFiles) else []


def _entries_in(request: msgspec.Struct) -> tuple[list[str], list[str]]:
    """The entries of folders at the top of the store that a request writes, and those that it removes."""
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
    return _of_buckets(written), _of_buckets(removed)


def _of_buckets(keys: Iterable[str]) -> list[str]:
    return [key for key in keys if key.count("/") == 1 and key.endswith(f"/{FOLDER_PART}")]
