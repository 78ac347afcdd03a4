"""Compare the content of a local file, of its stored version and of its entry in the sync base, by hash.

A file is read, and a stored hash is fetched, only if sizes, version numbers and the ctime leave the answer open.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import DfsError
from dfs_core.limits import INLINE_BYTES_MAX, LIST_PAGE_MAX, METADATA_OPS_IN_FLIGHT
from dfs_core.sync.batch_listing_and_hashing import (
    batched,
    hash_small_files,
    local_hash,
    stored_hash,
    stored_links,
)
from dfs_core.sync.change_detection import UNKNOWN_NS, ContentMatch, compare
from dfs_core.sync.comparison_policy import Direction, FolderPolicy, ReadPolicy
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.state.stat_cache import StatCache
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

_HASH_LISTING_MIN = 100  # fewer hashes are fetched one by one
_FIRST_PAGE_MARGIN = 1.25  # the first page is enough if the wanted keys follow each other, among some folder entries
_PAGE_GROWTH = 4  # each further page is so many times larger

Compared = tuple[Pair, SyncBaseEntry | None]
_VersionId = tuple[str, int]  # a key and a version number


class Contents(NamedTuple):
    """The result of a three-way comparison. Without an entry in the sync base, both sides count as changed."""

    same: bool  # both sides have the same content
    local_changed: bool
    stored_changed: bool


def compare_contents(pair: Pair, base: SyncBaseEntry | None, content: str = "") -> Contents:
    """Compare the three contents of a file. `content` is the hash of the local file, if it was read.

    A file that was not read counts as unchanged if its size and mtime are. `safe_replace` reads it before it is lost.
    """
    key, local_file, entry = pair
    if is_folder_key(key):
        is_on_both_sides = local_file is not None and entry is not None
        is_new = base is None  # a directory has no content that could change
        return Contents(same=is_on_both_sides, local_changed=is_new, stored_changed=is_new)
    content = content or recorded_hash(pair, base)
    same = _is_same_on_both_sides(pair, base, content)
    if base is None:
        return Contents(same, local_changed=True, stored_changed=True)
    stored_changed = entry is None or not base.has_content_of(entry)
    return Contents(same, _has_changed_locally(pair, base, content), stored_changed)


def _is_same_on_both_sides(pair: Pair, base: SyncBaseEntry | None, content: str) -> bool:
    _, local_file, entry = pair
    if local_file is None or entry is None:
        return False
    if content and entry.hash:
        return content == entry.hash and stat.S_ISLNK(local_file.facts.st_mode) == stat.S_ISLNK(entry.mode)
    return compare(local_file, entry, base) is ContentMatch.SURE


def _has_changed_locally(pair: Pair, base: SyncBaseEntry, content: str) -> bool:
    key, local_file, _ = pair
    if local_file is None or stat.S_IFMT(local_file.facts.st_mode) != stat.S_IFMT(base.mode):
        return True
    if content and base.hash:
        return content != base.hash
    return not base.probably_unchanged(SyncBaseEntry.of(key, 0, local_file.facts))


def recorded_hash(pair: Pair, base: SyncBaseEntry | None) -> str:
    """Return the hash of the local file if its ctime proves it unchanged since the last sync, otherwise ""."""
    key, local_file, _ = pair
    if local_file is None or base is None or base.ctime_ns == UNKNOWN_NS:
        return ""
    return base.hash if base.certainly_unchanged(SyncBaseEntry.of(key, 0, local_file.facts)) else ""


def _must_read(pair: Pair, base: SyncBaseEntry | None, *, reads_all: bool) -> bool:
    """Return whether the action for a file depends on the hash of the local file, which is not known."""
    key, local_file, entry = pair
    if local_file is None or is_folder_key(key) or recorded_hash(pair, base):
        return False
    size = local_file.facts.st_size
    has_stored_size = entry is not None and entry.size == size
    # The file may have the content of the stored version.
    if entry is not None and compare(local_file, entry, base) is ContentMatch.LIKELY:
        return True
    if reads_all and has_stored_size:
        return True
    # Otherwise the hash can only show that the file still has the content of the last sync.
    if base is None or not base.hash or base.size != size:
        return False
    if entry is not None and entry.version == base.version:  # that is the stored version, which was compared above
        return False
    is_touched = not base.probably_unchanged(SyncBaseEntry.of(key, 0, local_file.facts))
    return is_touched or has_stored_size


def _needs_stored_hash(pair: Pair, base: SyncBaseEntry | None) -> bool:
    """Return whether the stored version may have the content of the sync base, or is a symlink.

    The download of a symlink does not report the hash that the sync base needs.
    """
    entry = pair.entry
    if entry is None or is_folder_key(pair.key):
        return False
    return stat.S_ISLNK(entry.mode) or (base is not None and base.size == entry.size)


async def with_hashes(
    client: Client, prefix: str, entries: Sequence[KeyEntry], errors: dict[str, DfsError] | None = None
) -> list[KeyEntry]:
    """Return these versions below `prefix` with their hashes.

    A hash that cannot be fetched stays empty, and the reason is added to `errors` under its key.
    """
    wanted = {(entry.key, entry.version): entry for entry in entries if not entry.hash}
    hashes: dict[_VersionId, str] = {}
    # The main listing omits hashes because that is faster. A second listing pays only for many keys.
    if len(wanted) >= _HASH_LISTING_MIN:
        hashes = await _listed_hashes(client, prefix, wanted)

    async def fetch(entry: KeyEntry) -> None:
        try:
            hashes[entry.key, entry.version] = await stored_hash(client, entry)
        except PER_FILE_ERRORS as error:
            if errors is not None:
                errors[entry.key] = error

    def without_hash() -> list[KeyEntry]:
        return [entry for version_id, entry in wanted.items() if not hashes.get(version_id)]

    links = {entry.key: entry for entry in without_hash() if stat.S_ISLNK(entry.mode)}
    fetched_links = await stored_links(client, list(links.values()))
    for key, link in fetched_links.items():
        hashes[key, links[key].version] = link.hash
    await run_concurrently(as_async(without_hash()), fetch, METADATA_OPS_IN_FLIGHT)
    return [
        msgspec.structs.replace(entry, hash=entry.hash or hashes.get((entry.key, entry.version), ""))
        for entry in entries
    ]


async def _listed_hashes(client: Client, prefix: str, wanted: Collection[_VersionId]) -> dict[_VersionId, str]:
    """List the keys from the first wanted one to the last, and return the hashes of the wanted versions among them."""
    first_key, _ = min(wanted)
    last_key, _ = max(wanted)
    after = first_key[:-1]  # this sorts before the first key
    page_size = int(len(wanted) * _FIRST_PAGE_MARGIN)
    hashes = {}
    while after and after < last_key:
        page_size = min(page_size, LIST_PAGE_MAX)
        page = await client.page_keys(prefix, after, page_size, folders=True, hashes=True)
        for entry in page.entries:
            if (entry.key, entry.version) in wanted:
                hashes[entry.key, entry.version] = entry.hash
        after = page.after
        page_size *= _PAGE_GROWTH
    return hashes


async def hash_files(files: Sequence[Found], failed: Callable[[Problem], object]) -> dict[str, str]:
    """Read local files and return their hashes by path. Each unreadable file is reported to `failed` and left out."""
    hashes: dict[str, str] = {}
    # One group is read at a time: threads that make many short system calls spend their time passing the GIL around.
    group_lock = asyncio.Lock()

    async def read(group: Sequence[Found]) -> None:
        contents = [""]  # a file without a hash in this list is read by itself
        if len(group) > 1:
            async with group_lock:
                contents = await asyncio.to_thread(hash_small_files, group)
        for local_file, content in zip(group, contents, strict=True):
            try:
                hashes[local_file.path] = content or await local_hash(local_file)
            except PER_FILE_ERRORS as error:
                failed(Problem(local_file.path, error, local_file.key))

    def is_small(local_file: Found) -> bool:
        return local_file.facts.st_size <= INLINE_BYTES_MAX

    await run_concurrently(batched(as_async(files), is_small), read)
    return hashes


class ContentComparer:
    """Gets the hashes that the three-way comparison of many files needs."""

    def __init__(
        self,
        client: Client,
        prefix: str,
        stat_cache: StatCache,
        failed: Callable[[Problem], None],
        policy: FolderPolicy,
    ) -> None:
        """`failed` is called for each file that cannot be compared."""
        self._client = client
        self._prefix = prefix
        self._stat_cache = stat_cache
        self._failed = failed
        self._reads_all = policy.reads is ReadPolicy.ALL
        self._is_two_way = policy.direction is Direction.BOTH

    async def compare(self, files: Sequence[Compared]) -> list[tuple[Pair, SyncBaseEntry | None, Contents]]:
        """Return each file with the result of its comparison. Files that cannot be compared are left out.

        The returned pairs have the stored hashes that became known, and the base entries of earlier releases are
        completed as far as the cluster still has their versions.
        """
        errors: dict[str, DfsError] = {}
        files = await self._with_stored_hashes(files, errors)
        hashes, unreadable_keys = await self._local_hashes(files)
        results = []
        for pair, base in files:
            key, local_file, _ = pair
            if self._lacks_stored_hash(pair, base):
                if key in errors:
                    self._failed(Problem(local_file.path if local_file else key, errors[key], key))
            elif key not in unreadable_keys:
                content = hashes.get(local_file.path, "") if local_file else ""
                results.append((pair, base, compare_contents(pair, base, content)))
        return results

    async def _local_hashes(self, files: Sequence[Compared]) -> tuple[dict[str, str], set[str]]:
        """Return by path the local hashes that the comparison needs, and the keys of the files that are unreadable."""
        needed = [(pair, base) for pair, base in files if _must_read(pair, base, reads_all=self._reads_all)]
        hashes: dict[str, str] = {}
        if not self._reads_all:
            hashes = await asyncio.to_thread(self._from_stat_cache, needed)
        to_read = [
            pair.found._replace(key=pair.key) for pair, _ in needed if pair.found and pair.found.path not in hashes
        ]
        hashes |= await hash_files(to_read, self._failed)
        unreadable_keys = {local_file.key for local_file in to_read if local_file.path not in hashes}
        return hashes, unreadable_keys

    def _lacks_stored_hash(self, pair: Pair, base: SyncBaseEntry | None) -> bool:
        """Return whether the action for a file depends on the hash of the stored version, which is not known."""
        key, local_file, entry = pair
        if entry is None or entry.hash or is_folder_key(key):
            return False
        if self._is_two_way and base is not None and base.hash and base.size == entry.size:
            return True  # perhaps only the attributes have changed in the cluster
        is_same_size = local_file is not None and local_file.facts.st_size == entry.size
        return is_same_size and _must_read(pair, base, reads_all=self._reads_all)

    async def _with_stored_hashes(self, files: Sequence[Compared], errors: dict[str, DfsError]) -> list[Compared]:
        """Return `files` with the stored hashes that the comparison needs, and with completed base entries."""
        hashed: dict[_VersionId, KeyEntry] = {}
        to_fetch: list[KeyEntry] = []
        for pair, base in files:
            key, _, entry = pair
            if entry is None:
                continue
            if base is not None and base.version == entry.version and (base.hash or is_folder_key(key)):
                hashed[key, entry.version] = msgspec.structs.replace(entry, hash=base.hash)
            elif _needs_stored_hash(pair, base) or _must_read(pair, base, reads_all=self._reads_all):
                to_fetch.append(entry)
        for entry in await with_hashes(self._client, self._prefix, to_fetch, errors):
            hashed[entry.key, entry.version] = entry

        async def fetch(version_id: _VersionId) -> None:
            key, version = version_id
            with contextlib.suppress(*PER_FILE_ERRORS):  # the version has expired
                hashed[version_id] = (await self._client.stat(key, version, holders=False)).entry

        # An earlier release has recorded no hash in the sync base, so it is taken from the version that was synced.
        incomplete = [
            (pair.key, base.version) for pair, base in files if base and not base.is_complete and base.version > 0
        ]
        synced_versions = [version_id for version_id in incomplete if version_id not in hashed]
        await run_concurrently(as_async(synced_versions), fetch, METADATA_OPS_IN_FLIGHT)
        return [_completed(pair, base, hashed) for pair, base in files]

    def _from_stat_cache(self, files: Sequence[Compared]) -> dict[str, str]:
        """Return by path the hashes of the files that `store -r` has found equal to their stored versions.

        Files that a two-way sync or the sync daemon has had on both sides (`shared`) are left out. Does blocking I/O.
        """
        unshared: list[tuple[Found, KeyEntry]] = []
        for (key, local_file, entry), base in files:
            is_shared = base is not None and base.shared
            if local_file is not None and entry is not None and not is_shared:
                unshared.append((Found(local_file.path, key, local_file.facts), entry))
        cached = self._stat_cache.lookup_all(local_file for local_file, _ in unshared)
        return {
            local_file.path: entry.hash
            for local_file, entry in unshared
            if compare(local_file, entry, cached.get(local_file.key)) is ContentMatch.SURE
        }


def _completed(pair: Pair, base: SyncBaseEntry | None, hashed: Mapping[_VersionId, KeyEntry]) -> Compared:
    """Return `pair` with the hash of its stored version, and `base` with what an earlier release did not record."""
    if pair.entry is not None:
        pair = pair._replace(entry=hashed.get((pair.key, pair.entry.version), pair.entry))
    if base is not None and not base.is_complete:
        synced = hashed.get((pair.key, base.version))
        if synced is not None and synced.size == base.size:
            base = base.with_stored(synced)._replace(is_saved=False)
    return pair, base
