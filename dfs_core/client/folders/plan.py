"""What `sync` does with each file: the comparison, and a pure decision about each pair.

In one direction, the other side gets what is missing or changed. In both directions, the last common state tells which
side has changed. Without it nothing counts as removed, so losing the record loses no file.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from enum import StrEnum
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple, cast

from dfs_core.client.client import Client
from dfs_core.client.connection import lasting
from dfs_core.client.excludes import Excluded, Rules
from dfs_core.client.filenames import (
    CONFLICT_MARK,
    file_name,
    folder_key,
    folders_above,
    is_below,
    is_folder_key,
    one_spelling,
)
from dfs_core.client.folders.change_detection import Same, compare, has_attributes
from dfs_core.client.folders.command_policy import SYNC, Direction, FolderPolicy, Links, Reads
from dfs_core.client.folders.common import (
    OF_ONE_FILE,
    PageRetry,
    content_in_store,
    content_of,
    contents_of_small,
    each,
    grouped,
    in_flight,
)
from dfs_core.client.folders.delete_confirmation import Answer
from dfs_core.client.folders.scan import Pair, unreadable_below
from dfs_core.client.folders.state_db import DOUBTED_NS, EXCLUDED_NS, STRANGE_NS, StatCache, SyncBase, SyncBaseEntry
from dfs_core.client.folders.tree_diff import Outside, TreeDiff, is_in, rejoin
from dfs_core.client.folders.tree_overlap import Overlap
from dfs_core.client.tree import Facts, Problem, Root, Walked, needs_entry
from dfs_core.disk.mounts import devices_without_ctime
from dfs_core.limits import INLINE_BYTES_MAX, LIST_PAGE_MAX

_LISTED_MIN = 100


class Act(StrEnum):
    """What is done with one file."""

    NONE = "none"
    AGREE = "agree"  # both sides are the same, but this is not recorded
    KEEP = "keep"  # only the following side has it, and it stays there
    STORE = "store"
    RETRIEVE = "retrieve"
    REMOVE = "remove"  # in the store
    DELETE = "delete"  # on disk
    CONFLICT = "conflict"  # both sides have changed


_SAME = (Act.NONE, Act.AGREE)


class Step(NamedTuple):
    """What happens to one file. `agreed`: what is known of it."""

    pair: Pair
    act: Act
    agreed: SyncBaseEntry | None = None

    @property
    def is_folder(self) -> bool:
        return is_folder_key(self.pair.key)

    @property
    def size(self) -> int:
        """The bytes on disk, or else in the store."""
        _, found, entry = self.pair
        if self.is_folder:
            return 0
        return found.facts.st_size if found is not None else entry.size if entry is not None else 0

    def doubted(self) -> SyncBaseEntry:
        """What to remember of a file that is gone on one side, until somebody confirms that it was deleted."""
        key, found, entry = self.pair
        if self.agreed is not None:
            return self.agreed if self.agreed.was_doubted else self.agreed._replace(ctime_ns=DOUBTED_NS)
        if entry is not None:
            return SyncBaseEntry(entry.version, entry.size, entry.mtime_ns, STRANGE_NS, entry.mode)
        assert found is not None
        return SyncBaseEntry.of(key, 0, found.facts)._replace(ctime_ns=STRANGE_NS)

    @property
    def is_strange(self) -> bool:
        """Whether the file is not known to have been on both sides."""
        return self.agreed is None or self.agreed.ctime_ns == STRANGE_NS


def decide(pair: Pair, policy: FolderPolicy, agreed: SyncBaseEntry | None = None, same: Same = Same.SURE) -> Act:
    """What to do with a file or key. `agreed`: what is known of it. `same`: whether both sides have one content."""
    key, found, entry = pair
    if found is None or entry is None:
        return _decide_alone(pair, policy, agreed)
    is_both = policy.leads is Direction.BOTH
    now = SyncBaseEntry.of(key, 0, found.facts)
    is_current = agreed is not None and agreed.version == entry.version
    if same is not Same.NO and has_attributes(found, entry, agreed):
        is_noted = agreed is not None and is_current and agreed.has_facts(now) and agreed.is_surely(now)
        return Act.NONE if is_noted and agreed is not None and (agreed.shared or not policy.agreed_only) else Act.AGREE
    if not is_both:
        return Act.STORE if policy.leads is Direction.UP else Act.RETRIEVE
    if is_current or (agreed is not None and agreed.is_newer(entry)):
        return Act.STORE
    had_content = agreed is not None and agreed.has_content(now)
    return Act.RETRIEVE if had_content or is_folder_key(key) else Act.CONFLICT


def _decide_alone(pair: Pair, policy: FolderPolicy, agreed: SyncBaseEntry | None) -> Act:
    """Only one side has the file."""
    key, found, entry = pair
    had_both = agreed is not None and agreed.shared and (entry is None or agreed.version == entry.version)
    removes = policy.removes and (had_both or not policy.agreed_only)
    if policy.leads is Direction.UP:
        return Act.STORE if found is not None else Act.REMOVE if removes else Act.KEEP
    if policy.leads is Direction.DOWN:
        return Act.RETRIEVE if entry is not None else Act.DELETE if removes else Act.KEEP
    if entry is not None:
        return Act.REMOVE if removes else Act.RETRIEVE
    assert found is not None
    unchanged = agreed is not None and agreed.has_content(SyncBaseEntry.of(key, 0, found.facts))
    return Act.DELETE if removes and unchanged else Act.STORE


class SyncOptions(NamedTuple):
    """How to synchronise.

    `max_delete`: how many files may be removed on a side at once; None: decide by what is left. `confirmed`: so many
    may be removed this time, whatever is left. `answer`: these files may, too.
    """

    policy: FolderPolicy = SYNC[Direction.UP]
    excluded: Excluded = Excluded()
    dry_run: bool = False
    confirmed: int = 0
    max_delete: int | None = None
    answer: Answer = Answer()


class Compared(NamedTuple):
    """What a comparison has seen."""

    same: int  # files that were the same on both sides
    stale: bool  # no leader confirmed the keys
    left_out: list[str]  # data of dfs itself
    respelled: frozenset[str] = frozenset()  # key folders where something has another name on disk than in the store
    excluded: int = 0  # files and folders on disk that patterns leave out
    conflicts: tuple[str, ...] = ()  # paths of conflict copies (`replace.conflict_name`)


class Planner:
    """One comparison of a folder with a key folder."""

    def __init__(
        self,
        client: Client,
        root: Root,
        options: SyncOptions,
        agreement: SyncBase,
        seen: StatCache,
        failed: Callable[[Problem], None],
    ) -> None:
        """`failed` is called for each file that cannot be compared."""
        self._client, self._root, self._policy = client, root, options.policy
        self._agreement, self._seen = agreement, seen
        self._how = Walked(options.policy.links is Links.KEEP, folders=True, excluded=options.excluded)
        self._failed = failed
        self.compared = Compared(0, False, [])
        self.stored_folders: set[str] = set()  # the entries of folders in the store
        self.survivors = Overlap()
        self.forgotten: list[str] = []  # known keys that are gone on both sides
        self.settled: dict[
            str, SyncBaseEntry
        ] = {}  # files that were stored at an earlier run, although its answer was lost
        self.excluded: dict[str, SyncBaseEntry] = {}  # what is known of excluded files, which may go and come unseen
        self.lost: frozenset[str] = frozenset()  # keys whose content no node can read now
        self._on_disk: dict[str, str] = {}  # stored keys whose names differ on disk, with those that fit there
        self._changed: frozenset[str] | None = None
        self._confirming = PageRetry()
        self.parts: list[str] = []  # the keys that were compared, with everything below them

    async def steps(self, only: Collection[str] = (), changed: Collection[str] | None = None) -> list[Step]:
        """The steps for all files, or for these keys and what is below them. Files without a difference have none.

        `changed`: the keys of files that may differ from what is known of them although the ctime is the same, since
        their disk does not store it. None: all on such disks.
        """
        self._changed = None if changed is None else frozenset(map(_any_name, changed))
        self.parts = _parts(only, self._root.key)
        if self._policy.leads is not Direction.DOWN and self.parts == [self._root.key]:
            self.lost = await unreadable_below(self._client, f"{self._root.key}/")
        found: list[Step] = []
        outside = Outside(self._root, self._how)  # one for all, since it lists the folders above each key
        for key in self.parts:
            found += await self._steps_below(key, outside)
        return found

    async def _steps_below(self, key: str, outside: Outside) -> list[Step]:
        sent = await asyncio.to_thread(self._agreement.sent, key)
        rows = self._agreement.below(key)
        known: dict[str, SyncBaseEntry] = {}
        same, conflicts = 0, list[str]()
        agreed_only, reads_all = self._policy.agreed_only, self._policy.reads is Reads.ALL
        without_ctime = await asyncio.to_thread(devices_without_ctime, Path(self._root.path))

        def proven(pair: Pair, row: SyncBaseEntry | None) -> SyncBaseEntry | None:
            """`row` without a ctime that proves nothing, and with what may have been stored since."""
            if pair.key in sent:
                before, row = row, sent[pair.key].if_stored(row, pair.entry)
                if row is not None and row is not before:
                    self.settled[pair.key] = row
            if row is not None and row.is_of_another(pair.entry):
                row = row.unknown()
            if row is None or pair.found is None or pair.found.facts.st_dev not in without_ctime:
                return row
            named = self._changed is None or (bool(self._changed) and _any_name(pair.found.key) in self._changed)
            # What is deleted or replaced is always read first.
            is_still = pair.entry is not None and row.is_still(pair.found, pair.entry)
            return row.without_ctime() if named or not is_still else row

        def differing(pair: Pair) -> Pair | None:
            nonlocal same
            name, found, entry = pair
            is_folder = is_folder_key(name)
            if is_folder and entry is not None:
                self.stored_folders.add(name)
            self.survivors.add(pair)
            if found is not None and CONFLICT_MARK in name:
                conflicts.append(found.path)
            row = proven(pair, rows.at(name))
            if found is not None and entry is not None and name not in self.lost:
                is_noted = row is not None and (row.shared or not agreed_only) and row.is_still(found, entry)
                if is_noted and not reads_all:
                    same += 1
                    return None
                is_same = self._compare(pair, row)
                if is_same is not Same.LIKELY and decide(pair, self._policy, row, is_same) is Act.NONE:
                    same += not is_folder
                    return None
            elif is_folder and found is not None and entry is None and row is None and not needs_entry(found):
                return None
            if row is not None:
                known[name] = row
            return _small(pair)

        pairs = [pair async for batch in self._pairs(key, outside, differing) for pair in batch]
        gone: dict[str, SyncBaseEntry] = {}
        for name, row in (await asyncio.to_thread(rows.finish)).items():
            if not outside.has(name):
                gone[name] = row
            elif not row.was_excluded and outside.excludes(name):
                self.excluded[name] = row._replace(shared=False, ctime_ns=EXCLUDED_NS)
        others = chain(gone, self.survivors.stored_folders())
        pairs, unknown = await rejoin(pairs, self._root, outside.unknown, others)
        self.forgotten += [name for name in gone.keys() - {pair.key for pair in pairs} if not is_in(name, unknown)]
        known |= gone
        steps = [Step(pair, Act.NONE, proven(pair, known.get(pair.key))) for pair in pairs]
        self._note_respelled(steps)
        steps = await self._decided(steps)
        same += sum(step.act in _SAME and not step.is_folder for step in steps)
        self.compared = self.compared._replace(
            same=self.compared.same + same, conflicts=(*self.compared.conflicts, *conflicts)
        )
        return [step for step in steps if step.act is not Act.NONE]

    def _compare(self, pair: Pair, row: SyncBaseEntry | None) -> Same:
        _, found, entry = pair
        return Same.NO if found is None or entry is None else compare(found, entry, row, self._policy.reads)

    async def _decided(self, steps: Sequence[Step]) -> list[Step]:
        """The steps with their acts, without those of files that cannot be read."""
        likely = [self._compare(step.pair, step.agreed) for step in steps]
        read = await self._read([step for step, same in zip(steps, likely, strict=True) if same is Same.LIKELY])
        decided = []
        for step, same in zip(steps, likely, strict=True):
            sure = read.get(step.pair.key) if same is Same.LIKELY else same
            if sure is not None:
                act = decide(step.pair, self._policy, step.agreed, sure)
                decided.append(step._replace(act=Act.STORE if act in _SAME and step.pair.key in self.lost else act))
        return decided

    def _note_respelled(self, steps: Sequence[Step]) -> None:
        """Remember the names on disk that the store has in another form."""
        folders = set()
        for pair, _, _ in steps:
            if pair.found is not None and pair.found.key != pair.key:
                if pair.entry is not None:
                    self.survivors.add(pair)  # it is on both sides, too
                stored, on_disk = pair.key, pair.found.key
                while stored != on_disk:
                    self._on_disk[stored] = on_disk
                    stored, on_disk = stored.rpartition("/")[0], on_disk.rpartition("/")[0]
                folders.add(stored)
        for pair, _, _ in steps if self._on_disk else ():
            if pair.found is not None and self.key_on_disk(pair.key) != pair.found.key:  # both forms are on this disk
                self._on_disk[pair.key] = pair.found.key
        self.compared = self.compared._replace(respelled=self.compared.respelled | folders)

    def key_on_disk(self, key: str) -> str:
        """The key that a file or folder would get by its name on disk."""
        for above in (key, *folders_above(key)) if self._on_disk else ():
            if above in self._on_disk:
                return self._on_disk[above] + key[len(above) :]
        return key

    async def _pairs(
        self, key: str, outside: Outside, judge: Callable[[Pair], Pair | None]
    ) -> AsyncIterator[list[Pair]]:
        root, rules = self._root, None
        if key != root.key:
            inside = await asyncio.to_thread(_part_of, key, outside)
            if inside is None:
                return
            root, rules = inside
        links = self._policy.links
        scan = TreeDiff(self._client, root, judge, self._how, links, rules=rules, confirming=self._confirming)
        async for batch in scan:
            yield batch
        outside.unknown.update(problem.key for problem in scan.problems)
        for problem in scan.problems:
            self._failed(problem)
        self.compared = self.compared._replace(
            stale=self.compared.stale or scan.stale,
            left_out=self.compared.left_out + scan.left_out,
            excluded=self.compared.excluded + scan.excluded,
        )

    async def _read(self, steps: Sequence[Step]) -> dict[str, Same]:
        """Whether these files have the stored contents. Those that cannot be read are reported, and missing here."""
        same = {} if self._policy.reads is Reads.ALL else await asyncio.to_thread(self._known_by_store, steps)
        hashes = await self._hashes([step.pair.key for step in steps if step.pair.key not in same])

        async def read(group: Sequence[Step]) -> None:
            files = [step.pair.found for step in group if step.pair.found is not None]
            contents = await asyncio.to_thread(contents_of_small, files) if len(files) > 1 else [""]
            for step, found, content in zip(group, files, contents, strict=True):
                entry = step.pair.entry
                assert entry is not None
                try:
                    stored = hashes.get((entry.key, entry.version)) or await content_in_store(self._client, entry)
                    is_same = (content or await content_of(found)) == stored
                    same[step.pair.key] = Same.SURE if is_same else Same.NO
                except OF_ONE_FILE as error:
                    self._failed(Problem(found.path, error, step.pair.key))

        await in_flight(grouped(each(step for step in steps if step.pair.key not in same), _is_small), read)
        return same

    async def _hashes(self, keys: Sequence[str]) -> dict[tuple[str, int], str]:
        """The hashes of these keys' versions, from a listing if there are many. Listings without hashes are faster."""
        if len(keys) < _LISTED_MIN:
            return {}
        first, last, wanted = min(keys), max(keys), set(keys)
        found: dict[tuple[str, int], str] = {}
        after = first[:-1]
        while after and after < last:
            page = await lasting(
                partial(self._client.page_keys, f"{self._root.key}/", after, LIST_PAGE_MAX, folders=True, hashes=True)
            )
            found |= {(entry.key, entry.version): entry.hash for entry in page.entries if entry.key in wanted}
            after = page.after
        return found

    def _known_by_store(self, steps: Sequence[Step]) -> dict[str, Same]:
        """Files that `sync` does not know yet, but `store -r`. Blocks."""
        return {
            key: Same.SURE
            for (key, found, entry), _, agreed in steps
            if agreed is None and found is not None and entry is not None
            if compare(found, entry, self._seen.known(key, found.path, found.facts)) is Same.SURE
        }


def _any_name(key: str) -> str:
    """The same for all names that a disk may take for the file of `key`."""
    return one_spelling(key).casefold()


def _is_small(step: Step) -> bool:
    return step.pair.found is not None and step.pair.found.facts.st_size <= INLINE_BYTES_MAX


def _small(pair: Pair) -> Pair:
    """The pair in less memory: a new folder has one for each file."""
    if pair.found is None:
        return pair
    facts = cast("os.stat_result", Facts.of(pair.found.facts))  # it has the attributes that `sync` reads
    return pair._replace(found=pair.found._replace(facts=facts))


def _parts(keys: Collection[str], root: str) -> list[str]:
    """The keys to compare: `root`, or `keys` without those below others, with the entries of all folders above them."""
    if not keys or root in keys:
        return [root]
    found: list[str] = []
    for key in sorted(keys, key=lambda one: one.split("/")):
        if not found or not key.startswith(f"{found[-1]}/"):
            found.append(key)
    folders = {above for key in found for above in folders_above(key) if above == root or is_below(above, root)}
    return sorted({*found, *map(folder_key, folders)})


def _part_of(key: str, outside: Outside) -> tuple[Root, Rules] | None:
    """A part of the folder, and what is excluded there. None: all of it. Blocks."""
    above, _, part = key.rpartition("/")
    folder, rules = outside.folder(above)
    path = folder if is_folder_key(key) else os.path.join(folder, file_name(part))
    is_file = is_folder_key(key) or (os.path.lexists(path) and (os.path.islink(path) or not os.path.isdir(path)))
    if rules is None or (outside.has(key) if is_file else outside.folder(key)[1] is None):
        return None
    return Root(path, key, folder=True), rules
