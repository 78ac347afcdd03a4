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
        self._seen: set[Hashable] = set()

    def add(self, *position: Hashable) -> None:
        if position in self._seen:
            raise DfsError("the source's listing repeats a page instead of continuing")
        self._seen.add(position)


async def list_buckets(connection: SourceConnection) -> dict[str, int]:
    """Return the names of all buckets, with their creation times in Unix milliseconds."""
    # Amazon refuses an unpaginated listing for large accounts. Other services may not know the parameter.
    query = [("max-buckets", _PAGE_ENTRIES)] if connection.is_amazon else []
    found: dict[str, int] = {}
    guard, token = _LoopGuard(), ""
    while True:
        response = await connection.request("GET", "/", [*query, *_given({"continuation-token": token})])
        if not token and (response.is_denied or response.is_absent or response.is_unsupported):
            raise BucketsNotListed(f"the buckets cannot be listed: {response.error_message}")
        page = _page(response, "ListAllMyBucketsResult", "buckets")
        listed = [bucket for each in page.all("Buckets") for bucket in each.all("Bucket")]
        found |= {bucket.get("Name"): _milliseconds(bucket.get("CreationDate")) for bucket in listed}
        token = page.get("ContinuationToken") or page.get("NextContinuationToken")
        if "" in found:
            raise DfsError("the source lists a bucket without a name")
        if not token:
            if _flag(page, "IsTruncated"):
                raise DfsError(_NO_MARKER)
            return found
        guard.add("token", token)
        if listed:
            guard.add("first", listed[0].get("Name"))


async def list_objects(connection: SourceConnection, bucket: str, prefix: str) -> AsyncIterator[list[SourceObject]]:
    """Yield the current objects under `prefix`, one page at a time.

    Version 1 of the listing takes over if the service refuses version 2, or ignores it and therefore sends no token.
    """
    start = {"list-type": "2"}
    position, guard = start, _LoopGuard()
    while True:
        query = [("encoding-type", "url"), ("prefix", prefix), *position.items()]
        response = await connection.request("GET", f"/{bucket}", query)
        if position is start and response.status in (400, 405, 501):
            position = {}
            continue
        page = _page(response, "ListBucketResult")
        listed = [_entry(each, page, prefix) for each in page.all("Contents")]
        if listed:
            guard.add("first", listed[0].key)
        yield [found for found in listed if prefix + found.key != position.get("marker")]
        token, marker = page.get("NextContinuationToken"), _decoded(page.get("NextMarker"), page)
        if not _is_truncated(page, len(listed), token or marker):
            return
        if token and "list-type" in position:
            position = {"list-type": "2", "continuation-token": token}
        else:
            position = {"marker": _usable(marker or (prefix + listed[-1].key if listed else ""), page)}
        guard.add(*position.items())


async def list_versions(connection: SourceConnection, bucket: str, prefix: str) -> AsyncIterator[list[SourceObject]]:
    """Yield the versions and delete markers of each key under `prefix` as one list, oldest first."""
    waiting: dict[str, list[SourceObject]] = {}  # by key, newest first
    guard, key_marker, id_marker, interleaved = _LoopGuard(), "", "", False
    while True:
        position = _given({"key-marker": key_marker, "version-id-marker": id_marker})
        query = [("versions", ""), ("encoding-type", "url"), ("prefix", prefix), *position]
        page = _page(await connection.request("GET", f"/{bucket}", query), "ListVersionsResult", "versions")
        listed = [_entry(each, page, prefix) for each in page.children if each.name in ("Version", "DeleteMarker")]
        if listed:
            guard.add("first", listed[0].key, listed[0].version_id)
        interleaved = interleaved or sum(a.removed != b.removed for a, b in pairwise(listed)) > 1
        for key, versions in _by_key(listed).items():
            waiting.setdefault(key, []).extend(versions if interleaved else _merged(versions))
        key_marker, id_marker = _decoded(page.get("NextKeyMarker"), page), page.get("NextVersionIdMarker")
        unfinished: tuple[str, ...] = ()
        if _is_truncated(page, len(listed), key_marker):
            marked = _usable(key_marker, page).removeprefix(prefix)
            if not id_marker and marked in waiting:  # a key marker alone would skip the key's older versions
                id_marker = waiting[marked][-1].version_id
            guard.add("markers", key_marker, id_marker)
            unfinished = (marked, max(waiting, default=""))
        for key in [key for key in waiting if key not in unfinished]:
            oldest_first = waiting.pop(key)[::-1]
            yield sorted(oldest_first, key=lambda found: found.is_latest)  # moves only the latest
        if not unfinished:
            return


def _by_key(listed: list[SourceObject]) -> dict[str, list[SourceObject]]:
    grouped: dict[str, list[SourceObject]] = {}
    for found in listed:
        grouped.setdefault(found.key, []).append(found)
    return grouped


def _merged(listed: list[SourceObject]) -> list[SourceObject]:
    """Merge the versions and delete markers of a key, newest first, for a service that may list the two kinds apart.

    Each kind keeps the order of the listing. Dates decide only between the kinds, since they need not increase: clocks
    are set back, and an imported version keeps its old date.
    """
    first = deque(found for found in listed if found.removed == listed[0].removed)
    second = deque(found for found in listed if found.removed != listed[0].removed)
    merged = []
    while first and second:
        merged.append((second if _is_newer(second[0], first[0]) else first).popleft())
    return [*merged, *first, *second]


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
    return bool(next_marker) or str(entries) == page.get("MaxKeys", _PAGE_ENTRIES) != "0"


def _usable(marker: str, page: Element) -> str:
    """Return `marker`. Raises DfsError if it is empty, or was altered by the parser and could therefore skip keys."""
    if not marker or ("\N{REPLACEMENT CHARACTER}" in marker and page.get("EncodingType") != "url"):
        raise DfsError(_NO_MARKER)
    return marker


def _entry(element: Element, page: Element, prefix: str) -> SourceObject:
    key, size = _decoded(element.get("Key"), page), element.get("Size", "0").strip()
    if not key or not key.startswith(prefix) or not _COUNTER.fullmatch(size):
        raise DfsError(f"the source's listing has a malformed entry: {key[:200]!r}")
    return SourceObject(
        key[len(prefix) :],
        int(size),
        element.get("ETag"),
        _milliseconds(element.get("LastModified")),
        element.get("StorageClass"),
        element.get("VersionId"),
        element.name == "DeleteMarker",
        _flag(element, "IsLatest"),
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
