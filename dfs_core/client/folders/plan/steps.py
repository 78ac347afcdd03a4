"""Plan a sync: compare a local directory with its keys, and choose an action for each file.

The choice itself (`decide`) is a pure function. In a one-way sync, the destination gets whatever is missing or changed.
In a two-way sync, the sync base (the last state that both sides had in common) shows which side has changed. A file
without an entry in the sync base never counts as removed, so losing the sync base loses no file.
"""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cache, partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple, cast

from dfs_core.client import confined_disk as disk
from dfs_core.client.client import Client
from dfs_core.client.excludes import Excluded, Rules
from dfs_core.client.filename_key_mapping import (
    CONFLICT_MARK,
    file_name,
    folder_key,
    folders_above,
    is_below,
    is_folder_key,
)
from dfs_core.client.folders.attribute_merge import outdated_sides, with_usual_mode
from dfs_core.client.folders.comparison_policy import SYNC, Direction, FolderPolicy, ReadPolicy, SymlinkPolicy
from dfs_core.client.folders.content_comparison import ContentComparer, Contents, with_hashes
from dfs_core.client.folders.delete_confirmation import DeleteConfirmation
from dfs_core.client.folders.linked_files import SeenLinks
from dfs_core.client.folders.merge_join import Pair, unreadable_below
from dfs_core.client.folders.name_mapping import may_differ, substitutes_for
from dfs_core.client.folders.observe.base_correction import BaseCorrector, normalize_key
from dfs_core.client.folders.observe.directory_modes import DirectoryModes, needs_step
from dfs_core.client.folders.observe.tree_overlap import Overlap
from dfs_core.client.folders.state_db import (
    EXCLUDED_NS,
    NEVER_SHARED_NS,
    UNCONFIRMED_NS,
    StatCache,
    SyncBase,
    SyncBaseCursor,
    SyncBaseEntry,
)
from dfs_core.client.folders.tree_diff import IgnoredKeys, TreeDiff, is_at_or_below, merge_remapped
from dfs_core.client.paged_listing import PageRetry
from dfs_core.client.tree import PackedStat, Problem, Root, Walked
from dfs_core.disk.mounts import devices_without_ctime, devices_without_modes


class SyncAction(StrEnum):
    """The action that a sync takes for one file."""

    NONE = "none"
    AGREE = "agree"  # both sides match, but the sync base does not record that yet
    KEEP = "keep"  # only the destination has the file, and it stays there
    STORE = "store"
    RETRIEVE = "retrieve"
    REMOVE = "remove"  # remove the key from the cluster
    DELETE = "delete"  # delete the local file
    CONFLICT = "conflict"  # both sides have changed


_SAME = (SyncAction.NONE, SyncAction.AGREE)


class Step(NamedTuple):
    """The planned action for one file. `base` is the file's entry in the sync base (its state at the last sync)."""

    pair: Pair
    action: SyncAction
    base: SyncBaseEntry | None = None

    @property
    def is_folder(self) -> bool:
        return is_folder_key(self.pair.key)

    @property
    def size(self) -> int:
        """The size of the local file, or of the stored version if there is no local file. 0 for a directory."""
        _, found, entry = self.pair
        if self.is_folder:
            return 0
        return found.facts.st_size if found is not None else entry.size if entry is not None else 0

    def unconfirmed_entry(self) -> SyncBaseEntry:
        """Return the state to save for this file while its deletion waits for the user's confirmation."""
        key, found, entry = self.pair
        if self.base is not None:
            return self.base if self.base.was_unconfirmed else self.base._replace(ctime_ns=UNCONFIRMED_NS)
        if entry is not None:
            return SyncBaseEntry(entry.version, entry.size, entry.mtime_ns, NEVER_SHARED_NS, entry.mode)
        assert found is not None
        return SyncBaseEntry.of(key, 0, found.facts)._replace(ctime_ns=NEVER_SHARED_NS)

    @property
    def never_shared(self) -> bool:
        """Whether there is no record that both sides ever had this file."""
        return self.base is None or self.base.ctime_ns == NEVER_SHARED_NS


def decide(pair: Pair, policy: FolderPolicy, base: SyncBaseEntry | None, contents: Contents) -> SyncAction:
    """Choose the sync action for one file. `base` is its state at the last sync, if known.

    The content decides first. Permissions and the mtime matter only if both sides have the same content.
    """
    key, found, entry = pair
    if found is None or entry is None:
        return _decide_one_sided(pair, policy, base, contents)
    if contents.same:
        outdated = outdated_sides(pair, base, policy.direction)
        if outdated.disk or outdated.cluster:
            return SyncAction.RETRIEVE if outdated.disk else SyncAction.STORE
        if base is None or base.version != entry.version or not (base.is_complete and base.is_saved):
            return SyncAction.AGREE
        now = SyncBaseEntry.of(key, 0, found.facts)
        is_recorded = base.has_same_attributes(now) and base.certainly_unchanged(now)
        return SyncAction.NONE if is_recorded and (base.shared or not policy.shared_only) else SyncAction.AGREE
    if policy.direction is not Direction.BOTH:
        return SyncAction.STORE if policy.direction is Direction.UP else SyncAction.RETRIEVE
    if not contents.stored_changed or (base is not None and base.is_newer_than(entry)):
        return SyncAction.STORE
    return SyncAction.CONFLICT if contents.local_changed else SyncAction.RETRIEVE


def _decide_one_sided(pair: Pair, policy: FolderPolicy, base: SyncBaseEntry | None, contents: Contents) -> SyncAction:
    """Choose the sync action for a file that exists on only one side."""
    _, found, entry = pair
    had_both = base is not None and base.shared and (entry is None or not contents.stored_changed)
    removes = policy.removes and (had_both or not policy.shared_only) and not (base is not None and base.was_refused)
    if policy.direction is Direction.UP:
        return SyncAction.STORE if found is not None else SyncAction.REMOVE if removes else SyncAction.KEEP
    if policy.direction is Direction.DOWN:
        return SyncAction.RETRIEVE if entry is not None else SyncAction.DELETE if removes else SyncAction.KEEP
    if entry is not None:
        return SyncAction.REMOVE if removes else SyncAction.RETRIEVE
    return SyncAction.DELETE if removes and not contents.local_changed else SyncAction.STORE


class SyncOptions(NamedTuple):
    """The options of a sync run.

    `max_delete` is the number of files that one run may remove on each side. If it is None, the run asks for
    confirmation only if hardly any files would be left. A nonzero `confirmed` is the number of removals that the user
    has allowed for this run, and overrides `max_delete`. `confirmation` identifies specific files whose removal the
    user has allowed. `node_arguments` are the command-line options that select the node, for suggested commands.
    With `brings_back`, files that went back to older versions get the stored version again (see `revert_guard`).
    """

    policy: FolderPolicy = SYNC[Direction.UP]
    excluded: Excluded = Excluded()
    dry_run: bool = False
    confirmed: int = 0
    max_delete: int | None = None
    confirmation: DeleteConfirmation = DeleteConfirmation()
    node_arguments: tuple[str, ...] = ()
    brings_back: bool = False
    suggests_options: bool = True  # whether the warning of a dry run advises options of the command line


class ComparisonSummary(NamedTuple):
    """A summary of the comparison between a local directory and its keys."""

    same: int  # the number of files that matched on both sides
    stale: bool  # no leader confirmed the key listing
    left_out: list[str]  # paths that were skipped because they hold dfs's own data
    excluded: int = 0  # the number of local files and directories that patterns exclude
    conflicts: tuple[str, ...] = ()  # paths of conflict copies (`safe_replace.conflict_name`)


@dataclass(slots=True)
class _Part:
    """The state of the comparison of one key and everything below it."""

    rows: SyncBaseCursor
    base: BaseCorrector
    known: dict[str, SyncBaseEntry] = field(default_factory=dict)  # the base entries of the pairs that may need a step
    same: int = 0  # the number of files that the sync base shows to be unchanged on both sides
    conflicts: list[str] = field(default_factory=list)  # paths of conflict copies
    plain_folders: set[str] = field(default_factory=set)  # they need a step only if the cluster has a folder entry


class Planner:
    """Compares a local directory with its keys once, and produces the steps that bring them in sync."""

    def __init__(
        self,
        client: Client,
        root: Root,
        options: SyncOptions,
        sync_base: SyncBase,
        stat_cache: StatCache,
        failed: Callable[[Problem], None],
    ) -> None:
        """`failed` is called for each file that cannot be compared."""
        self._client, self._root, self._policy = client, root, options.policy
        self._sync_base = sync_base
        self._comparer = ContentComparer(client, f"{root.key}/", stat_cache, failed, options.policy)
        self.directory_modes = DirectoryModes(client, sync_base, options.policy.direction)
        self.without_modes: frozenset[int] = frozenset()  # the devices that store no permissions
        self._how = Walked(options.policy.links is SymlinkPolicy.KEEP, folders=True, excluded=options.excluded)
        self._failed = failed
        self.comparison = ComparisonSummary(0, False, [])
        self.stored_folders: set[str] = set()  # keys of the folder entries in the cluster
        self.overlap = Overlap()
        self.obsolete_keys: list[str] = []  # keys in the sync base that are gone on both sides
        # Files that an earlier run uploaded successfully without receiving the response.
        self.recovered_uploads: dict[str, SyncBaseEntry] = {}
        # Updated sync base entries of excluded files, which may be deleted or created unnoticed.
        self.excluded: dict[str, SyncBaseEntry] = {}
        self.unreadable_keys: frozenset[str] = frozenset()  # keys whose content no node can read now
        self._local_keys: dict[str, str] = {}  # stored key -> key derived from the local name, where they differ
        self._local_folders: dict[str, str] = {}  # the same for key prefixes, which a file's key may equal
        self._changed: frozenset[str] | None = None
        self._page_retry = PageRetry()
        self.compared_keys: list[str] = []  # the keys that were compared, each with everything below it
        self.seen_links = SeenLinks()
        self.excluded_ignore_files: list[str] = []  # their paths
        self._refused_names = cache(lambda: substitutes_for(sync_base.below(root.key).finish()))

    async def steps(self, only: Collection[str] = (), changed: Collection[str] | None = None) -> list[Step]:
        """Compare both sides and return a step for each file that needs one.

        If `only` is not empty, compare only those keys and everything below them.

        `changed` matters only on file systems without a ctime, where attributes cannot prove a file unchanged. There,
        the files with the keys in `changed` are read even if they look unchanged; if `changed` is None, all files are
        read.
        """
        self._changed = None if changed is None else frozenset(map(normalize_key, changed))
        self.compared_keys = _parts(only, self._root.key)
        if self._policy.direction is not Direction.DOWN and self.compared_keys == [self._root.key]:
            self.unreadable_keys = await unreadable_below(self._client, f"{self._root.key}/")
        self.without_modes = await asyncio.to_thread(devices_without_modes, Path(self._root.path))
        found: list[Step] = []
        ignored = IgnoredKeys(
            self._root, self._how
        )  # shared by all parts, since it caches the directories above each key
        for key in self.compared_keys:
            found += await self._steps_below(key, ignored)
        return found

    async def _steps_below(self, key: str, ignored: IgnoredKeys) -> list[Step]:
        part = await self._begin_part(key)
        pairs = [pair async for batch in self._pairs(key, ignored, partial(self._differing, part)) for pair in batch]
        pairs = await self._complete_pairs(part, pairs, ignored)
        pairs = await self._with_upload_hashes(part, pairs)
        steps = [Step(pair, SyncAction.NONE, part.base.corrected(pair, part.known.get(pair.key))) for pair in pairs]
        self.recovered_uploads |= part.base.recovered_uploads
        self._record_remapped_names(steps)
        steps = await self._assign_actions(steps)
        same = part.same + sum(step.action in _SAME and not step.is_folder for step in steps)
        self.comparison = self.comparison._replace(
            same=self.comparison.same + same, conflicts=(*self.comparison.conflicts, *part.conflicts)
        )
        return [step for step in steps if step.action is not SyncAction.NONE]

    async def _begin_part(self, key: str) -> _Part:
        sent = await asyncio.to_thread(self._sync_base.pending_uploads, key)
        rows = self._sync_base.below(key)
        without_ctime = await asyncio.to_thread(devices_without_ctime, Path(self._root.path))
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
            if not may_differ(name[len(self._root.key) :]):  # else its folder entry may have another spelling
                return None
            part.plain_folders.add(name)
        if row is not None:
            part.known[name] = row
        return _compact(pair)

    async def _complete_pairs(self, part: _Part, pairs: list[Pair], ignored: IgnoredKeys) -> list[Pair]:
        """Join the pairs whose names differ only in spelling, and sort out the unused entries of the sync base."""
        gone: dict[str, SyncBaseEntry] = {}
        for name, row in (await asyncio.to_thread(part.rows.finish)).items():
            if not ignored.ignores(name):
                gone[name] = row
            elif not row.was_excluded and ignored.excludes(name):
                self.excluded[name] = row._replace(shared=False, ctime_ns=EXCLUDED_NS)
        others = chain(gone, self.overlap.stored_folders())
        pairs, unknown = await merge_remapped(pairs, self._root, ignored.unreadable, others, self._refused_names)
        self.obsolete_keys += [
            name for name in gone.keys() - {pair.key for pair in pairs} if not is_at_or_below(name, unknown)
        ]
        part.known |= gone
        pairs = [one for one in pairs if one.entry or not one.found or one.found.key not in part.plain_folders]
        self.stored_folders.update(found.key for key, found, entry in pairs if found and entry and is_folder_key(key))
        return pairs

    async def _with_upload_hashes(self, part: _Part, pairs: list[Pair]) -> list[Pair]:
        """Add the hashes of the versions that may be uploads whose outcome was never recorded."""
        sent = part.base.sent
        similar = [entry for key, _, entry in pairs if entry and key in sent and sent[key].may_be_stored_as(entry)]
        if not similar:
            return pairs
        hashed = {entry.key: entry for entry in await with_hashes(self._client, f"{self._root.key}/", similar)}
        return [pair._replace(entry=hashed.get(pair.key, pair.entry)) for pair in pairs]

    async def _assign_actions(self, steps: Sequence[Step]) -> list[Step]:
        """Choose the action of each step, reading local files if necessary. Drop the steps of unreadable files."""
        files = await self.directory_modes.with_implied_entries(
            [(step.pair, step.base) for step in steps], self.overlap
        )
        decided = []
        for pair, base, contents in await self._comparer.compare(files):
            action = decide(pair, self._policy, base, contents)
            is_lost = action in _SAME and pair.key in self.unreadable_keys
            decided.append(Step(pair, SyncAction.STORE if is_lost else action, base))
        return decided

    def _record_remapped_names(self, steps: Sequence[Step]) -> None:
        """Record the local names that are spelled differently in the cluster, for `key_on_disk`."""
        for pair, _, _ in steps:
            if pair.found is not None and pair.found.key != pair.key:
                if pair.entry is not None:
                    self.overlap.add(pair)  # it exists on both sides after all
                stored, on_disk = pair.key, pair.found.key
                self._local_keys[stored] = on_disk
                while (stored := stored.rpartition("/")[0]) != (on_disk := on_disk.rpartition("/")[0]):
                    self._local_folders[stored] = on_disk
        for pair, _, _ in steps if self._local_keys else ():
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
        root, rules = self._root, None
        if key != root.key:
            inside = await asyncio.to_thread(_part_of, key, ignored)
            if inside is None:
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
        self.excluded_ignore_files += scan.excluded_ignore_files
        ignored.unreadable.update(problem.key for problem in scan.problems)
        for problem in scan.problems:
            self._failed(problem)
        self.comparison = self.comparison._replace(
            stale=self.comparison.stale or scan.stale,
            left_out=self.comparison.left_out + scan.left_out,
            excluded=self.comparison.excluded + scan.excluded,
        )

    def _was_link(self, key: str) -> bool:
        """Return whether `key` was a symlink at the last sync. Does blocking I/O."""
        row = self._sync_base.below(key).finish().get(key)
        return row is not None and stat.S_ISLNK(row.mode)


def _compact(pair: Pair) -> Pair:
    """Return the pair with a compact form of its `stat` result, since a first sync keeps every pair in memory."""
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


def _part_of(key: str, ignored: IgnoredKeys) -> tuple[Root, Rules] | None:
    """Return the path and exclude rules for comparing only `key`, a file or subdirectory of the synced folder.

    Returns None if `key` is excluded or unreadable. Does blocking I/O.
    """
    above, _, part = key.rpartition("/")
    folder, rules = ignored.folder(above)
    path = folder if is_folder_key(key) else os.path.join(folder, file_name(part))
    is_file = is_folder_key(key) or (disk.lexists(path) and not disk.is_dir(path))
    if rules is None or (ignored.ignores(key) if is_file else ignored.folder(key)[1] is None):
        return None
    return Root(path, key, folder=True), rules
