"""Listings of a bucket: objects, and versions.

The store sorts by its own keys. That is the order of S3 except for `dir/`, `dir/.` and `dir/..`, which the store spells
in another way: they come first in S3, and somewhere among the others in the store. So when a page ends behind their
place, they are looked up.
"""

from __future__ import annotations

import asyncio
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple
from urllib.parse import quote

from dfs_core.client import Client, KeyEntry, KeyNotFound, LevelPage
from dfs_core.gateway.buckets import NULL, OWNER, Bucket, Buckets, timestamp
from dfs_core.gateway.checksums import HEADERS
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.key_mapping import FOLDER_PART, object_key, sorts_elsewhere, store_key, store_prefix
from dfs_core.gateway.metadata import etag_of, listed_class, modified_ms
from dfs_core.gateway.request import S3Request, S3Response, page_of
from dfs_core.gateway.s3_xml import Value, Written, text
from dfs_core.model.s3_versioning import visible

_ITEMS_MAX = 1000
_HISTORIES_AT_ONCE = 16
_ADDED = set(f"/.{FOLDER_PART}")  # the characters that a key in the store may have besides those of the S3 key
_OWNER = f"<Owner><ID>{text(str(OWNER['ID']))}</ID></Owner>"  # as in S3, without the display name


class Level(NamedTuple):
    """What one page lists, by S3 key. A value of None is a common prefix. `more`: the last key is not the end."""

    items: dict[str, KeyEntry | None]
    more: bool

    @property
    def last(self) -> str:
        return next(reversed(self.items), "") if self.more else ""


class Listings:
    def __init__(self, client: Client, buckets: Buckets) -> None:
        self._client, self._buckets = client, buckets

    async def objects(self, request: S3Request) -> S3Response:
        """GET /bucket"""
        bucket = await self._buckets.get(request.bucket)
        query = request.query
        prefix, delimiter = query.get("prefix", ""), query.get("delimiter", "")
        limit = request.number("max-keys", _ITEMS_MAX, _ITEMS_MAX)
        second = query.get("list-type") == "2"
        token = query.get("continuation-token", "")
        marker = query.get("start-after" if second else "marker", "")
        level = await self.level(bucket.name, prefix, delimiter, _opened(token) if token else marker, limit)
        spelled = _spelling(query)
        owner = not second or query.get("fetch-owner") == "true"
        contents: list[Value] = [
            _object(spelled(key), entry, owner=owner) for key, entry in level.items.items() if entry is not None
        ]
        value: dict[str, Value] = {"Name": bucket.name, "MaxKeys": limit}
        # Clients decode the prefix of the second version only.
        value["Prefix"] = spelled(prefix) if second or (not prefix.isprintable() and prefix != "\n") else prefix
        if delimiter:
            value["Delimiter"] = spelled(delimiter)
        if "encoding-type" in query:
            value["EncodingType"] = "url"
        value["IsTruncated"] = level.more
        if second:
            value["KeyCount"] = len(level.items)
            if marker:
                value["StartAfter"] = spelled(marker)
            if "continuation-token" in query:
                value["ContinuationToken"] = token
            if level.more:
                value["NextContinuationToken"] = _sealed(level.last)
        else:
            value["Marker"] = spelled(marker)
            if level.more and delimiter:
                value["NextMarker"] = spelled(level.last)
        value["Contents"] = contents
        value["CommonPrefixes"] = [{"Prefix": spelled(key)} for key, entry in level.items.items() if entry is None]
        return S3Response.document("ListBucketResult", value)

    async def level(
        self, bucket: str, prefix: str, delimiter: str, after: str, limit: int, *, removed: bool = False
    ) -> Level:
        """Up to `limit` objects and common prefixes behind `after`."""
        if not limit:
            return Level({}, False)
        items: dict[str, KeyEntry | None] = {}
        at = "" if after <= prefix else _position(bucket, after)
        while True:
            found, at = await self._page(bucket, prefix, delimiter, at, limit, removed)
            items |= {key: entry for key, entry in found.items() if key and key.startswith(prefix) and key > after}
            if not at or len(items) > limit:
                break
        ordered = sorted(items)
        return Level({key: items[key] for key in ordered[:limit]}, len(ordered) > limit)

    async def _page(
        self, bucket: str, prefix: str, delimiter: str, at: str, limit: int, removed: bool
    ) -> tuple[dict[str, KeyEntry | None], str]:
        """What S3 lists behind the key `at` of the store, by S3 key, and where the next page begins.

        The store divides its own keys. If the delimiter may be in what only their spelling adds, they are divided here.
        """
        start = f"{bucket}/{store_prefix(prefix)}"
        alike = delimiter == "/" or not set(delimiter) & _ADDED
        page = await page_of(
            self._client, start, delimiter if alike else "", after=at, limit=limit + 1, removed=removed, above=True
        )
        found: dict[str, KeyEntry | None] = {}
        group = ""
        for entry in page.entries:
            key = object_key(entry.key)
            end = -1 if alike else key.find(delimiter, len(prefix))
            group = key[: end + len(delimiter)] if end >= 0 else ""
            found[group or key] = None if group else entry
        found |= {object_key(f"{folder}x")[:-1]: None for folder in page.folders}
        if page.after:
            found |= await self._entries_above(bucket, page, prefix, delimiter, found.keys(), removed)
        if page.after and group.rpartition("/")[2].strip("."):  # the rest of it needs no listing
            return found, f"{bucket}/{store_prefix(group)}\U0010ffff"
        return found, page.after

    async def _entries_above(
        self, bucket: str, page: LevelPage, prefix: str, delimiter: str, known: Collection[str], removed: bool
    ) -> dict[str, KeyEntry | None]:
        """The entries that S3 has before the last key of a page, and the store further behind: those of its folders,
        and of dots.
        """
        last = object_key(page.after)
        wanted = [
            key
            for key in (last[:end] for end in range(1, len(last) + 1))
            if sorts_elsewhere(key)
            and key.startswith(prefix)
            and key not in known
            and not (delimiter and delimiter in key[len(prefix) :])
        ]
        above = {object_key(entry.key): entry for entry in page.above or ()}
        # Of removed keys and from an older node, the page has none above.
        asked = wanted if page.above is None else [key for key in wanted if not key.endswith("/")]

        async def look(key: str) -> KeyEntry | None:
            try:
                page = await self._client.page_history(store_key(bucket, key), limit=1, hashes=True)
            except KeyNotFound:
                return None
            return next((entry for entry in page.entries if entry.removed == removed), None)

        looked = zip(asked, await asyncio.gather(*map(look, asked)), strict=True)
        return {**{key: above[key] for key in wanted if key in above}, **{key: one for key, one in looked if one}}

    # -- versions

    async def versions(self, request: S3Request) -> S3Response:
        """GET /bucket?versions"""
        bucket = await self._buckets.get(request.bucket)
        query = request.query
        prefix, delimiter = query.get("prefix", ""), query.get("delimiter", "")
        key_marker, id_marker = query.get("key-marker", ""), query.get("version-id-marker", "")
        limit = request.number("max-keys", _ITEMS_MAX, _ITEMS_MAX)
        spelled = _spelling(query)
        listed: list[tuple[str, KeyEntry | None, bool]] = []  # key, version, whether it is the newest
        if id_marker and limit and key_marker.startswith(prefix):  # whoever may list `prefix` sees nothing else
            listed += await self._behind(bucket, key_marker, id_marker)
        more, after = bool(limit), key_marker
        while more and len(listed) <= limit:
            keys, more = await self._keys_with_versions(bucket, prefix, delimiter, after, limit)
            for start in range(0, len(keys), _HISTORIES_AT_ONCE):
                some = keys[start : start + _HISTORIES_AT_ONCE]
                for (key, _), found in zip(
                    some, await asyncio.gather(*(self._shown(bucket, *one) for one in some)), strict=True
                ):
                    listed += [(key, entry, not number) for number, entry in enumerate(found)]
                if len(listed) > limit:
                    break
            after = keys[-1][0] if keys else after
        value: dict[str, Value] = {
            "Name": bucket.name,
            "Prefix": spelled(prefix),
            "KeyMarker": spelled(key_marker),
            "VersionIdMarker": id_marker,
            "MaxKeys": limit,
            "IsTruncated": len(listed) > limit,
        }
        if delimiter:
            value["Delimiter"] = spelled(delimiter)
        if "encoding-type" in query:
            value["EncodingType"] = "url"
        if len(listed) > limit:
            key, entry, _ = listed[limit - 1]
            value["NextKeyMarker"] = spelled(key)
            value["NextVersionIdMarker"] = str(entry.version) if entry else ""  # of a version "null", too
        versions: list[Value] = []
        removals: list[Value] = []
        for key, entry, newest in listed[:limit]:
            if entry is not None:
                (removals if entry.removed else versions).append(_version(bucket, spelled(key), entry, newest=newest))
        value["Version"], value["DeleteMarker"] = versions, removals
        value["CommonPrefixes"] = [{"Prefix": spelled(key)} for key, entry, _ in listed[:limit] if entry is None]
        return S3Response.document("ListVersionsResult", value)

    async def _keys_with_versions(
        self, bucket: Bucket, prefix: str, delimiter: str, after: str, limit: int
    ) -> tuple[list[tuple[str, KeyEntry | None]], bool]:
        """Current and removed keys, up to where both lists go; whether there are more."""
        levels = [await self.level(bucket.name, prefix, delimiter, after, limit)]
        if bucket.status:
            levels.append(await self.level(bucket.name, prefix, delimiter, after, limit, removed=True))
        ends = [level.last for level in levels if level.more]
        merged: dict[str, KeyEntry | None] = {}
        for level in levels:
            merged |= level.items
        ordered = sorted(merged)
        shown = [key for key in ordered if not ends or key <= min(ends)]
        return [(key, merged[key]) for key in shown], bool(ends)

    async def _shown(self, bucket: Bucket, key: str, entry: KeyEntry | None) -> list[KeyEntry | None]:
        """The versions of a key that S3 shows, newest first; None stands for a common prefix."""
        if entry is None or not bucket.status:
            return [entry]
        return list(await self.shown_versions(bucket, key))

    async def shown_versions(self, bucket: Bucket, key: str) -> list[KeyEntry]:
        """Those with an id of their own, and the newest of those without."""
        entries: list[KeyEntry] = []
        before = 0
        while True:
            try:
                page = await self._client.page_history(store_key(bucket.name, key), before, hashes=True)
            except KeyNotFound:
                break
            entries += page.entries
            before = page.before
            if not before:
                break
        numbers = visible(bucket.spans, [(entry.version, entry.removed) for entry in entries])
        return [entry for entry in entries if entry.version in numbers]

    async def _behind(self, bucket: Bucket, key: str, marker: str) -> list[tuple[str, KeyEntry | None, bool]]:
        """The versions of the key that the last page ended in, behind the one it ended with."""
        shown = await self.shown_versions(bucket, key)
        if marker.isascii() and marker.isdigit():  # the client may have deleted the version of this number
            left = [entry for entry in shown if entry.version < int(marker)]
        else:
            ids = [bucket.id_of(entry.version) for entry in shown]
            left = shown[ids.index(marker) + 1 :] if marker in ids else []
        return [(key, entry, entry is shown[0]) for entry in left]


def _object(key: str, entry: KeyEntry, *, owner: bool) -> Written:
    checksums = "".join(
        f"<ChecksumAlgorithm>{HEADERS[header].upper()}</ChecksumAlgorithm>"
        for header in (() if HEADERS.keys().isdisjoint(entry.attributes) else HEADERS.keys() & entry.attributes.keys())
    )
    return Written(
        f"<Key>{text(key)}</Key><LastModified>{timestamp(modified_ms(entry))}</LastModified>"
        f"<ETag>&quot;{text(etag_of(entry)[1:-1])}&quot;</ETag><Size>{entry.size}</Size>"
        f"<StorageClass>{text(listed_class(entry))}</StorageClass>{checksums}{_OWNER if owner else ''}"
    )


def _version(bucket: Bucket, key: str, entry: KeyEntry, *, newest: bool) -> Value:
    facts: dict[str, Value] = {
        "Key": key,
        "VersionId": bucket.id_of(entry.version) if bucket.status else NULL,
        "IsLatest": newest,
        "LastModified": timestamp(modified_ms(entry)),
    }
    if not entry.removed:
        facts |= {"ETag": etag_of(entry), "Size": entry.size, "StorageClass": listed_class(entry)}
    return {**facts, "Owner": OWNER}


def _position(bucket: str, after: str) -> str:
    """Where a listing behind this S3 key begins in the store."""
    return f"{bucket}/{store_prefix(after)}" if sorts_elsewhere(after) else store_key(bucket, after)


def _spelling(query: Mapping[str, str]) -> Callable[[str], str]:
    """How keys are written in the answer."""
    encoding = query.get("encoding-type", "")
    if encoding not in ("", "url"):
        raise S3Error("InvalidArgument", "Invalid Encoding Method specified in Request")
    return (lambda key: quote(key, safe="/")) if encoding else str


def _sealed(key: str) -> str:
    return urlsafe_b64encode(key.encode("utf-8", "surrogatepass")).decode()


def _opened(token: str) -> str:
    try:
        return urlsafe_b64decode(token.encode()).decode("utf-8", "surrogatepass")
    except ValueError:
        raise S3Error("InvalidArgument", "The continuation token provided is incorrect") from None
