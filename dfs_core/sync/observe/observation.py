"""Compare a local directory with its keys and the sync base, and keep what the later stages need to know."""

from __future__ import annotations

import asyncio
import heapq
import os
import stat
import time
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import cache, cached_property, partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple, cast

from dfs_core.client.api.client import Client
from dfs_core.client.connections.paged_listing import PageRetry
from dfs_core.client.exclusions.excludes import Rules, is_kept_copy
from dfs_core.client.filename_key_mapping import (
    CONFLICT_MARK,
    file_name,
    folder_key,
    folders_above,
    is_below,
    is_folder_key,
    key_part,
)
from dfs_core.client.local_files.found_files import PackedStat
from dfs_core.client.local_files.own_mounts import is_own_mount
from dfs_core.client.local_files.partial_files import partial_prefix
from dfs_core.client.tree import Problem, Root, Walked, is_partial, path_below
from dfs_core.disk.mounts import devices_without_ctime, devices_without_modes
from dfs_core.sync.attribute_merge import with_usual_mode
from dfs_core.sync.comparison_policy import Direction, ReadPolicy, SymlinkPolicy
from dfs_core.sync.content_comparison import ContentComparer, Contents
from dfs_core.sync.linked_files import SeenLinks
from dfs_core.sync.merge_join import Pair, unreadable_below
from dfs_core.sync.name_mapping import may_differ, substitutes_for
from dfs_core.sync.observe.base_correction import BaseCorrector, normalize_key
from dfs_core.sync.observe.directory_identities import DirectoryIdentities
from dfs_core.sync.observe.directory_modes import DirectoryModes, needs_step
from dfs_core.sync.observe.name_clashes import clashing_names
from dfs_core.sync.observe.new_files import NewFiles, may_be_packed
from dfs_core.sync.observe.packed_pairs import PackedPairs, is_kept, may_match
from dfs_core.sync.observe.readers import BaseReader, ClusterReader, disk
from dfs_core.sync.observe.tree_overlap import Overlap
from dfs_core.sync.omissions import Note, failures, special_file_notes
from dfs_core.sync.state.stat_cache import StatCache
from dfs_core.sync.state.sync_base import SyncBaseCursor
from dfs_core.sync.state.sync_base_rows import EXCLUDED_NS, JournalOwner, SyncBaseEntry
from dfs_core.sync.sync_options import SyncOptions
from dfs_core.sync.sync_reports import per_file_errors
from dfs_core.sync.tree_diff import IgnoredKeys, TreeDiff, is_at_or_below, merge_remapped

Difference = tuple[Pair, SyncBaseEntry | None, Contents]


class ComparisonSummary(NamedTuple):
    """A summary of the comparison between a local directory and its keys."""

    same: int  # the number of files that matched on both sides
    stale: bool  # no leader confirmed the key listing
    left_out: list[str]  # paths that were skipped because they hold dfs's own data
    excluded: int = 0  # the number of local files and directories that patterns exclude
    conflicts: tuple[str, ...] = ()  # paths of conflict copies (`conflict_copies.conflict_name`)


@dataclass(slots=True)
class _Part:
    """The state of the comparison of one key and everything below it."""

    rows: SyncBaseCursor
    base: BaseCorrector
    known: dict[str, SyncBaseEntry] = field(default_factory=dict)  # the base entries of the pairs that may need a step
    unverified: PackedPairs = field(default_factory=PackedPairs)  # only their hashes can show whether they match
    same: int = 0  # the number of files that the sync base shows to be unchanged on both sides
    conflicts: list[str] = field(default_factory=list)  # paths of conflict copies
    plain_folders: set[str] = field(default_factory=set)  # they need a step only if the cluster has a folder entry


class Checkpoint(NamedTuple):
    """What the cluster knows about a sync base (see `record.sync_checkpoint`)."""

    number: int = 0  # the cluster's last version number after the previous sync, if known
    is_verified: bool = False  # the cluster has had all versions in the sync base


class Observation:
    """One comparison of a local directory with its keys, with read-only access to both and to the sync base."""

    def __init__(
        self, client: Client, root: Root, options: SyncOptions, sync_base: BaseReader, stat_cache: StatCache
    ) -> None:
        self._client, self._policy = client, options.policy
        self.root, self.folder, self.options = root, Path(root.path), options
        self.is_two_way = options.policy.direction is Direction.BOTH
        self.is_backup = options.policy.direction is Direction.UP  # it must not write into the directory
        self.cluster, self.base = ClusterReader(client, root.key), sync_base
        self.began_ns = time.time_ns()
        self.problems: list[Problem] = []  # the files that could not be read
        self.omissions: list[Note] = []  # apart from `summary.left_out`, of which the pass may still delete some
        self.summary = ComparisonSummary(0, False, [])
        self.compared_keys: list[str] = []  # the keys that were compared, each with everything below it
        self.overlap = Overlap(root.key)
        self.new_files = NewFiles.empty()  # those that `compare` has not returned
        self.matching = PackedPairs()  # those of `compare_packed` that only need to be recorded
        self.kept = PackedPairs()  # the files that `compare` has not returned because they stay at the destination
        self.stored_folders: set[str] = set()  # keys of the folder entries in the cluster
        self.unreadable_keys: frozenset[str] = frozenset()  # keys whose content no node can read now
        self.without_modes: frozenset[int] = frozenset()  # the devices that store no permissions
        self.seen_links = SeenLinks()
        self.excluded_paths: list[str] = []
        self.reached_folders: list[str] = []  # see `Walked.reached`
        self.checkpoint = Checkpoint()
        # Corrections of the sync base, which need no step:
        self.obsolete_keys: list[str] = []  # keys that are gone on both sides
        self.recovered_uploads: dict[str, SyncBaseEntry] = {}  # uploads that succeeded without a response
        self.excluded: dict[str, SyncBaseEntry] = {}  # excluded files, which may be deleted or created unnoticed
        self.journal_owners: dict[str, JournalOwner | None] = {}
        self.directories = DirectoryIdentities(sync_base)
        self.directory_modes = DirectoryModes(self.cluster, sync_base, options.policy.direction)
        self._comparer = ContentComparer(client, f"{root.key}/", stat_cache, self.problems.append, options.policy)
        self._how = Walked(options.policy.links is SymlinkPolicy.KEEP, folders=True, excluded=options.excluded)
        self._local_keys: dict[str, str] = {}  # stored key -> key derived from the local name, where they differ
        self._local_folders: dict[str, str] = {}  # the same for key prefixes, which a file's key may equal
        self._unverified: list[PackedPairs] = []  # for `compare_packed`
        self._changed: frozenset[str] | None = None
        self._page_retry = PageRetry()

    async def compare(self, only: Collection[str] = (), changed: Collection[str] | None = None) -> list[Difference]:
        """Compare both sides, and return the files that may need a step. Call this once.

        If `only` is not empty, compare only those keys and everything below them. Otherwise, if there are many new
        files, those whose names clash with no other stay in `new_files`, and likewise in `kept`. If many files may
        match on both sides, they are left to `compare_packed`.

        `changed` matters only on file systems without a ctime, where attributes cannot prove a file unchanged. There,
        the files with the keys in `changed` are read even if they look unchanged; if `changed` is None, all files are
        read.
        """
        self._changed = None if changed is None else frozenset(map(normalize_key, changed))
        self.compared_keys = _parts(only, self.root.key)
        if self._policy.direction is not Direction.DOWN and self.is_whole:
            self.unreadable_keys = await unreadable_below(self._client, f"{self.root.key}/")
        self.without_modes = await asyncio.to_thread(devices_without_modes, self.folder)
        found: list[Difference] = []
        ignored = IgnoredKeys(self.root, self._how)  # shared by all parts, since it caches their directories
        for key in self.compared_keys:
            found += await self._compare_below(key, ignored)
        return found

    async def compare_packed(self) -> AsyncIterator[list[Difference]]:
        """Compare the files that `compare` has left packed, and yield them in batches."""
        for packed in self._unverified:
            while files := await asyncio.to_thread(packed.next_batch):
                self._record_remapped_names([pair for pair, _ in files])
                yield await self._comparer.compare(files)

    @property
    def is_whole(self) -> bool:
        """Whether the whole folder was compared."""
        return self.compared_keys == [self.root.key]

    @property
    def has_packed_steps(self) -> bool:
        """Whether the draft lacks the steps of some new or kept files."""
        return bool(self.new_files.file_count or self.kept)

    @cached_property
    def real_folder(self) -> Path:
        """The synced directory's path without symlinks. Does blocking I/O."""
        return Path(os.path.realpath(self.root.path))

    def has_partial_download(self, key: str) -> bool:
        """Return whether an earlier download of a file with the name of `key` has left a temporary file."""
        return bool(self._partials) and partial_prefix(file_name(key.rpartition("/")[2])) in self._partials

    @cached_property
    def _partials(self) -> set[str]:
        names = map(os.path.basename, self.summary.left_out)
        return {name.partition("-")[0] for name in names if is_partial(name)}

    def count_same(self, count: int) -> None:
        """Add to the number of files that match on both sides."""
        self.summary = self.summary._replace(same=self.summary.same + count)

    def per_file_errors(self, path: Path | str) -> AbstractContextManager[None]:
        """Add an error that affects only the file at `path` to `problems`."""
        return per_file_errors(path, self.problems.append)

    def path(self, key: str, *, replaces_link: bool = False) -> Path:
        """Return the local path for `key`, whether or not it exists yet (see `path_below`). Does blocking I/O."""
        return path_below(self.folder, self.root.key, self.key_on_disk(key), replaces_link=replaces_link)

    def disk_path(self, key: str) -> str:
        """Return the local path for `key`, or for the synced folder's own key, without looking at the disk."""
        depth = self.root.key.count("/") + 1
        below = self.key_on_disk(key).split("/", depth)[depth:]
        return os.path.join(self.root.path, *map(file_name, below))  # spelled like the paths of a walk

    def directory_path(self, key: str) -> str:
        """Return the local path for the key prefix `key`. A file with the same key may have a substitute name."""
        return self.root.path if key == self.root.key else self.disk_path(folder_key(key)).rpartition("/")[0]

    def disk_key(self, path: str) -> str:
        """Return the key that the local `path` implies. The cluster may spell it differently."""
        return "/".join((self.root.key, *map(key_part, Path(path).relative_to(self.folder).parts)))

    async def _compare_below(self, key: str, ignored: IgnoredKeys) -> list[Difference]:
        part = await self._begin_part(key)
        pairs = [pair async for batch in self._pairs(key, ignored, partial(self._differing, part)) for pair in batch]
        if few := part.unverified.take_if_few():
            part.known.update((pair.key, row) for pair, row in few if row is not None)
            pairs = list(heapq.merge(pairs, (pair for pair, _ in few), key=lambda pair: pair.key))
        elif part.unverified:
            self._unverified.append(part.unverified)
        pairs = await self._complete_pairs(part, pairs, ignored)
        pairs = await self._with_upload_hashes(part, pairs)
        files = [(pair, part.base.corrected(pair, part.known.get(pair.key))) for pair in pairs]
        self.recovered_uploads |= part.base.recovered_uploads
        self._record_remapped_names(pairs)
        self.count_same(part.same)
        self.summary = self.summary._replace(conflicts=(*self.summary.conflicts, *part.conflicts))
        return await self._comparer.compare(await self.directory_modes.with_implied_entries(files, self.overlap))

    async def _begin_part(self, key: str) -> _Part:
        sent = await asyncio.to_thread(self.base.pending_uploads, key)
        without_ctime = await asyncio.to_thread(devices_without_ctime, Path(self.root.path))
        await asyncio.to_thread(self.directories.begin, key, without_ctime)
        rows = self.base.below(key)
        reads_all = self._policy.reads is ReadPolicy.ALL
        return _Part(rows, BaseCorrector(sent, self.without_modes, without_ctime, self._changed, reads_all))

    def _differing(self, part: _Part, pair: Pair) -> Pair | None:
        """Count a pair of the scan, and return it unless it certainly needs no step. Does blocking I/O."""
        if self.without_modes and pair.found is not None:
            pair = pair._replace(found=with_usual_mode(pair.found, self.without_modes))
        name, found, entry = pair
        is_folder = is_folder_key(name)
        if is_folder and entry is not None:
            self.stored_folders.add(name)
        if is_folder and found is not None:
            self.directories.add(found)
        self.overlap.add(pair)
        if found is not None and CONFLICT_MARK in name:
            part.conflicts.append(found.path)
        row = part.base.corrected(pair, part.rows.at(name))
        if found is not None and entry is not None and row is not None and name not in self.unreadable_keys:
            is_recorded = row.is_complete and (row.shared or not self._policy.shared_only)
            if is_recorded and row.matches_both_sides(found, entry):
                part.same += 1
                return None
        elif is_folder and found is not None and entry is None and not needs_step(found, row):
            if not may_differ(name[len(self.root.key) :]):  # else its folder entry may have another spelling
                return None
            part.plain_folders.add(name)
        if name not in part.base.sent and may_match(pair):
            part.unverified.add(_compact(pair), row)
            return None
        if self.is_whole and name not in part.base.sent and is_kept(pair, row, self._policy):
            self.kept.add(_compact(pair), row)
            return None
        if row is not None:
            part.known[name] = row
        elif self.is_whole and name not in part.base.sent and may_be_packed(pair, self._policy.direction):
            self.new_files.add(_compact(pair))
            return None
        return _compact(pair)

    async def _complete_pairs(self, part: _Part, pairs: list[Pair], ignored: IgnoredKeys) -> list[Pair]:
        """Join the pairs whose names differ only in spelling, and sort out the unused entries of the sync base."""
        gone: dict[str, SyncBaseEntry] = {}
        for name, row in (await asyncio.to_thread(part.rows.finish)).items():
            if not ignored.ignores(name):
                gone[name] = row
            elif not row.was_excluded and ignored.excludes(name):
                self.excluded[name] = row._replace(shared=False, ctime_ns=EXCLUDED_NS)
        if self.has_packed_steps:
            pairs = await asyncio.to_thread(self._with_clashing_files, part, pairs, gone, ignored)
        others = chain(gone, self.overlap.stored_folders())
        local_keys = [*(pair.key for pair in pairs if pair.entry is None), *ignored.unreadable]
        refused_names = cache(partial(self._refused_names, local_keys))
        pairs, unknown = await merge_remapped(pairs, self.root, ignored.unreadable, others, refused_names)
        self.obsolete_keys += [
            name for name in gone.keys() - {pair.key for pair in pairs} if not is_at_or_below(name, unknown)
        ]
        part.known |= gone
        pairs = [one for one in pairs if one.entry or not one.found or one.found.key not in part.plain_folders]
        self.stored_folders.update(found.key for key, found, entry in pairs if found and entry and is_folder_key(key))
        return pairs

    def _refused_names(self, local_keys: Collection[str]) -> dict[str, str]:
        """Return the synced names for which parts of `local_keys` are substitutes. Does blocking I/O."""
        return substitutes_for((key for key, _ in self.base.below(self.root.key)), local_keys)

    def _with_clashing_files(
        self, part: _Part, pairs: list[Pair], gone: Collection[str], ignored: IgnoredKeys
    ) -> list[Pair]:
        """Return `pairs` with the new and kept files that are few, or whose names may stand for others. Blocks."""
        new, kept = self.new_files.take_if_few(), self.kept.take_if_few()
        if self.has_packed_steps:
            files = {*gone, *(pair.key for pair in chain(pairs, new)), *(pair.key for pair, _ in kept)}
            unseen = map(self.disk_key, (*self.excluded_paths, *self.summary.left_out))
            folders = {*self.overlap.folders(), *unseen, *ignored.unreadable}
            others = ((pair.key for pair in packed) for packed in (*self._unverified, self.kept))
            if clashing := clashing_names(files, folders, heapq.merge(self.new_files.keys(), *others)):
                new += self.new_files.take(lambda pair: is_at_or_below(pair.key, clashing))
                kept += self.kept.take(lambda pair, _: is_at_or_below(pair.key, clashing))
        part.known.update((pair.key, row) for pair, row in kept if row is not None)
        return list(heapq.merge(pairs, new, (pair for pair, _ in kept), key=lambda pair: pair.key))

    async def _with_upload_hashes(self, part: _Part, pairs: list[Pair]) -> list[Pair]:
        """Add the hashes of the versions that may be uploads whose outcome was never recorded."""
        sent = part.base.sent
        similar = [entry for key, _, entry in pairs if entry and key in sent and sent[key].may_be_stored_as(entry)]
        if not similar:
            return pairs
        hashed = {entry.key: entry for entry in await self.cluster.with_hashes(similar)}
        return [pair._replace(entry=hashed.get(pair.key, pair.entry)) for pair in pairs]

    def _record_remapped_names(self, pairs: Sequence[Pair]) -> None:
        """Record the local names that are spelled differently in the cluster, for `key_on_disk`."""
        for pair in pairs:
            if pair.found is not None and pair.found.key != pair.key:
                if pair.entry is not None:
                    self.overlap.add(pair)  # it exists on both sides after all
                stored, on_disk = pair.key, pair.found.key
                self._local_keys[stored] = on_disk
                while (stored := stored.rpartition("/")[0]) != (on_disk := on_disk.rpartition("/")[0]):
                    self._local_folders[stored] = on_disk
        for pair in pairs if self._local_keys else ():
            if pair.found is not None and self.key_on_disk(pair.key) != pair.found.key:  # the disk has both forms
                self._local_keys[pair.key] = pair.found.key

    def stored_spellings(self) -> dict[str, str]:
        """Return the stored keys that are spelled differently on disk, by their spelling on disk."""
        return {on_disk: stored for stored, on_disk in (self._local_folders | self._local_keys).items()}

    def remapped_files(self) -> list[str]:
        """Return the stored keys of the local files that are spelled differently on disk."""
        return [key for key in self._local_keys if not is_folder_key(key)]

    def key_on_disk(self, key: str) -> str:
        """Return the stored key `key` with its parts spelled as the names on disk, where the two differ."""
        if key in self._local_keys:
            return self._local_keys[key]
        for above in (key, *folders_above(key)) if self._local_folders else ():
            if above in self._local_folders:
                return self._local_folders[above] + key[len(above) :]
        return key

    async def _pairs(
        self, key: str, ignored: IgnoredKeys, classify: Callable[[Pair], Pair | None]
    ) -> AsyncIterator[list[Pair]]:
        root, rules = self.root, None
        if key != root.key:
            inside = await asyncio.to_thread(_part_of, key, ignored)
            if inside is None:
                self.excluded_paths += await asyncio.to_thread(_excluded_at, key, ignored)
                return
            root, rules = inside
        links = self._policy.links
        scan = TreeDiff(
            self._client,
            root,
            classify,
            self._how,
            links,
            rules=rules,
            page_retry=self._page_retry,
            was_link=self._was_link,
        )
        async for batch in scan:
            yield batch
        self.seen_links.update(scan.seen_links)
        self.excluded_paths += scan.excluded
        self.reached_folders += scan.reached
        ignored.unreadable.update(problem.key for problem in scan.problems)
        self.problems += failures(scan.problems)
        self.omissions += special_file_notes(scan.problems)
        if self._policy.direction is not Direction.DOWN:
            self.omissions += scan.followed.notes()
        self.summary = self.summary._replace(
            stale=self.summary.stale or scan.stale,
            left_out=self.summary.left_out + scan.left_out,
            excluded=self.summary.excluded + len(scan.excluded),
        )

    def _was_link(self, key: str) -> bool:
        """Return whether `key` was a symlink at the last sync. Does blocking I/O."""
        row = self.base.below(key).at(key)
        return row is not None and stat.S_ISLNK(row.mode)


def _compact(pair: Pair) -> Pair:
    """Return the pair with a compact form of its `stat` result, since a pass may keep many pairs in memory."""
    if pair.found is None:
        return pair
    file_stat = cast("os.stat_result", PackedStat.of(pair.found.facts))  # has the attributes that `sync` reads
    return pair._replace(found=pair.found._replace(facts=file_stat))


def _parts(keys: Collection[str], root: str) -> list[str]:
    """Reduce `keys` to the subtrees that must be compared, by dropping each key that lies below another one.

    The folder entries (the keys that represent directories) of their parents are added. Returns `[root]`, the whole
    folder, if `keys` is empty or contains `root`.
    """
    if not keys or root in keys:
        return [root]
    found: list[str] = []
    for key in sorted(keys, key=lambda one: one.split("/")):
        if not found or not key.startswith(f"{found[-1]}/"):
            found.append(key)
    folders = {above for key in found for above in folders_above(key) if above == root or is_below(above, root)}
    return sorted({*found, *map(folder_key, folders)})


def _excluded_at(key: str, ignored: IgnoredKeys) -> list[str]:
    """Return the path of `key` if a pattern excludes it, and not a directory above it. Does blocking I/O."""
    above, _, part = key.rpartition("/")
    folder, rules = ignored.folder(above)
    path = os.path.join(folder, file_name(part))
    if rules is None or is_own_mount(path):
        return []
    is_excluded = disk.lexists(path) and rules.exclude(path, is_folder=disk.is_dir(path))
    return [path] if is_excluded and not is_kept_copy(path) else []


def _part_of(key: str, ignored: IgnoredKeys) -> tuple[Root, Rules] | None:
    """Return the path and exclude rules for comparing only `key`, a file or subdirectory of the synced folder.

    Returns None if `key` is excluded or unreadable. Does blocking I/O.
    """
    above, _, part = key.rpartition("/")
    folder, rules = ignored.folder(above)
    path = folder if is_folder_key(key) else os.path.join(folder, file_name(part))
    if rules is None or is_own_mount(path):
        return None
    is_file = is_folder_key(key) or (disk.lexists(path) and not disk.is_dir(path))
    if ignored.ignores(key) if is_file else ignored.folder(key)[1] is None:
        return None
    return Root(path, key, folder=True), rules
