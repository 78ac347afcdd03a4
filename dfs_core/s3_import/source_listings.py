"""List the buckets, objects and versions of an import's source.

A listing ends only where the service says that it is complete. A page that gives no way to continue, or that leads back
to an earlier one, is an error: otherwise the rest would count as deleted, or the import would never end.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import AsyncIterator, Hashable
from datetime import datetime
from itertools import pairwise
from typing import NamedTuple
from urllib.parse import unquote_plus

from dfs_core.errors import DfsError
from dfs_core.gateway.s3.s3_xml import Element
from dfs_core.s3_import.source_connection import SourceConnection
from dfs_core.s3_import.source_responses import Response

_MD5 = re.compile(r'"?[0-9a-f]{32}(?:-\d+)?"?')
_COUNTER = re.compile("[0-9]{1,18}")
_PAGE_ENTRIES = "1000"
_VERSION_2_REFUSED = (400, 405, 501)  # HTTP statuses
_NO_MARKER = "the source's listing is incomplete, and does not say where it continues"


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


class BucketsNotListed(DfsError):
    """The error for a service that refuses to list its buckets to this access key, or has no such listing."""


class _LoopGuard:
    """The tokens and first entries of the pages of one listing, none of which may occur twice."""

    def __init__(self) -> None:
        self._positions: set[Hashable] = set()

    def add(self, *position: Hashable) -> None:
        if position in self._positions:
            raise DfsError("the source's listing repeats a page instead of continuing")
        self._positions.add(position)


async def list_buckets(connection: SourceConnection) -> dict[str, int]:
    """Return the names of all buckets, with their creation times in Unix milliseconds."""
    # Amazon refuses an unpaginated listing for large accounts. Other services may not know the parameter.
    query = [("max-buckets", _PAGE_ENTRIES)] if connection.is_amazon else []
    created_ms: dict[str, int] = {}
    guard = _LoopGuard()
    token = ""
    while True:
        response = await connection.request("GET", "/", [*query, *_given({"continuation-token": token})])
        is_first_page = not token
        if is_first_page and (response.is_denied or response.is_absent or response.is_unsupported):
            raise BucketsNotListed(f"the buckets cannot be listed: {response.error_message}")
        page = _page(response, "ListAllMyBucketsResult", "buckets")
        listed = [bucket for group in page.all("Buckets") for bucket in group.all("Bucket")]
        created_ms |= {bucket.get("Name"): _milliseconds(bucket.get("CreationDate")) for bucket in listed}
        if "" in created_ms:
            raise DfsError("the source lists a bucket without a name")
        token = page.get("ContinuationToken") or page.get("NextContinuationToken")
        if not token:
            if _flag(page, "IsTruncated"):
                raise DfsError(_NO_MARKER)
            return created_ms
        guard.add("token", token)
        if listed:
            guard.add("first", listed[0].get("Name"))


async def list_objects(connection: SourceConnection, bucket: str, prefix: str) -> AsyncIterator[list[SourceObject]]:
    """Yield the current objects under `prefix`, one page at a time.

    Version 1 of the listing takes over if the service refuses version 2, or ignores it and therefore sends no token.
    """
    version_2_start = {"list-type": "2"}
    position = version_2_start  # the parameters that select the page
    guard = _LoopGuard()
    while True:
        query = [("encoding-type", "url"), ("prefix", prefix), *position.items()]
        response = await connection.request("GET", f"/{bucket}", query)
        if position == version_2_start and response.status in _VERSION_2_REFUSED:
            position = {}
            continue
        page = _page(response, "ListBucketResult")
        listed = [_entry(element, page, prefix) for element in page.all("Contents")]
        if listed:
            guard.add("first", listed[0].key)
        # The object at the marker was on the previous page.
        yield [entry for entry in listed if prefix + entry.key != position.get("marker")]

        token = page.get("NextContinuationToken")
        marker = _decoded(page.get("NextMarker"), page)
        if not _is_truncated(page, len(listed), token or marker):
            return
        if token and "list-type" in position:
            position = {"list-type": "2", "continuation-token": token}
        else:
            if not marker and listed:
                marker = prefix + listed[-1].key
            position = {"marker": _usable(marker, page)}
        guard.add(*position.items())


async def list_versions(connection: SourceConnection, bucket: str, prefix: str) -> AsyncIterator[list[SourceObject]]:
    """Yield the versions and delete markers of each key under `prefix` as one list, oldest first."""
    waiting: dict[str, list[SourceObject]] = {}  # the versions of the keys that were not yielded yet, newest first
    guard = _LoopGuard()
    key_marker = ""
    id_marker = ""
    keeps_order = False  # the service was seen to list delete markers between versions, and not apart from them
    while True:
        position = _given({"key-marker": key_marker, "version-id-marker": id_marker})
        query = [("versions", ""), ("encoding-type", "url"), ("prefix", prefix), *position]
        response = await connection.request("GET", f"/{bucket}", query)
        page = _page(response, "ListVersionsResult", "versions")
        listed = [_entry(child, page, prefix) for child in page.children if child.name in ("Version", "DeleteMarker")]
        if listed:
            guard.add("first", listed[0].key, listed[0].version_id)
        keeps_order = keeps_order or _mixes_kinds(listed)
        for key, versions in _by_key(listed).items():
            waiting.setdefault(key, []).extend(versions if keeps_order else _merged(versions))

        key_marker = _decoded(page.get("NextKeyMarker"), page)
        id_marker = page.get("NextVersionIdMarker")
        is_truncated = _is_truncated(page, len(listed), key_marker)
        unfinished_keys = []  # the next page may have more of their versions
        if is_truncated:
            marked_key = _usable(key_marker, page).removeprefix(prefix)
            if not id_marker and marked_key in waiting:  # a key marker alone would skip the key's older versions
                id_marker = waiting[marked_key][-1].version_id
            guard.add("markers", key_marker, id_marker)
            last_key = max(waiting, default="")
            unfinished_keys = [marked_key, last_key]
        for key in list(waiting):
            if key not in unfinished_keys:
                yield _oldest_first(waiting.pop(key))
        if not is_truncated:
            return


def _mixes_kinds(listed: list[SourceObject]) -> bool:
    """Return whether a page changes more than once between versions and delete markers."""
    changes = [entry for entry, following in pairwise(listed) if entry.removed != following.removed]
    return len(changes) > 1


def _oldest_first(newest_first: list[SourceObject]) -> list[SourceObject]:
    """Reverse the versions of a key. The one that the service calls the latest comes last, wherever it was listed."""
    oldest_first = newest_first[::-1]
    return sorted(oldest_first, key=lambda version: version.is_latest)  # stable, so it moves only the latest


def _by_key(listed: list[SourceObject]) -> dict[str, list[SourceObject]]:
    grouped: dict[str, list[SourceObject]] = {}
    for version in listed:
        grouped.setdefault(version.key, []).append(version)
    return grouped


def _merged(listed: list[SourceObject]) -> list[SourceObject]:
    """Merge the versions and delete markers of a key, newest first, for a service that may list the two kinds apart.

    Each kind keeps the order of the listing. Dates decide only between the kinds, since they need not increase: clocks
    are set back, and an imported version keeps its old date.
    """
    first_kind = deque(version for version in listed if version.removed == listed[0].removed)
    second_kind = deque(version for version in listed if version.removed != listed[0].removed)
    merged = []
    while first_kind and second_kind:
        if _is_newer(second_kind[0], first_kind[0]):
            merged.append(second_kind.popleft())
        else:
            merged.append(first_kind.popleft())
    return [*merged, *first_kind, *second_kind]


def _is_newer(one: SourceObject, other: SourceObject) -> bool:
    if one.is_latest != other.is_latest:
        return one.is_latest
    if _COUNTER.fullmatch(one.version_id) and _COUNTER.fullmatch(other.version_id):  # the ids of dfs count up
        return int(one.version_id) > int(other.version_id)
    return one.modified_ms > other.modified_ms


def _page(response: Response, name: str, what: str = "objects") -> Element:
    try:
        return response.document(name)
    except DfsError as error:
        raise DfsError(f"the {what} cannot be listed: {error}") from None


def _is_truncated(page: Element, entries: int, next_marker: str) -> bool:
    """Return whether another page follows. A page that does not say is the last only if nothing suggests another."""
    if page.get("IsTruncated").strip().lower() in ("true", "false"):
        return _flag(page, "IsTruncated")
    is_full = entries > 0 and str(entries) == page.get("MaxKeys", _PAGE_ENTRIES)
    return bool(next_marker) or is_full


def _usable(marker: str, page: Element) -> str:
    """Return `marker`. Raises DfsError if it is empty, or was altered by the parser and could therefore skip keys."""
    was_altered = "\N{REPLACEMENT CHARACTER}" in marker and page.get("EncodingType") != "url"
    if not marker or was_altered:
        raise DfsError(_NO_MARKER)
    return marker


def _entry(element: Element, page: Element, prefix: str) -> SourceObject:
    key = _decoded(element.get("Key"), page)
    size = element.get("Size", "0").strip()
    if not key or not key.startswith(prefix) or not _COUNTER.fullmatch(size):
        raise DfsError(f"the source's listing has a malformed entry: {key[:200]!r}")
    return SourceObject(
        key=key.removeprefix(prefix),
        size=int(size),
        etag=element.get("ETag"),
        modified_ms=_milliseconds(element.get("LastModified")),
        storage_class=element.get("StorageClass"),
        version_id=element.get("VersionId"),
        removed=element.name == "DeleteMarker",
        is_latest=_flag(element, "IsLatest"),
    )


def _flag(element: Element, name: str) -> bool:
    return element.get(name).strip().lower() == "true"


def _given(parameters: dict[str, str]) -> list[tuple[str, str]]:
    return [(name, value) for name, value in parameters.items() if value]


def _decoded(text: str, page: Element) -> str:
    """Decode a key from a listing page, which may be URL-encoded."""
    return unquote_plus(text, errors="surrogateescape") if page.get("EncodingType") == "url" else text


def _milliseconds(date: str) -> int:
    """Convert an ISO 8601 date to Unix milliseconds. Raises DfsError if it is malformed."""
    try:
        return round(datetime.fromisoformat(date).timestamp() * 1000)
    except ValueError:
        raise DfsError(f"the source sent a malformed date: {date[:40]!r}") from None
