"""The space account of a node, which puts every byte of its data directory into exactly one category.

No category is computed as a remainder, so their sum can be checked against the size of the directory. A chunk that
several versions share belongs to the first of their categories in `CATEGORIES`. `server/maintenance/space_survey.py`
measures the accounts.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from typing import NamedTuple

import msgspec

from dfs_core.errors import InvalidInput
from dfs_core.model.ids import NodeId
from dfs_core.model.space.folder_history import FolderSums, common_folder

CURRENT, VERSIONS, REMOVED, UNFINISHED, SNAPSHOTS = "current", "versions", "removed", "unfinished", "snapshots"
SURPLUS, ORPHANS, UNLISTED, HELD, DEAD = "surplus", "orphans", "unlisted", "held", "dead"
METADATA, UNUSED_PAGES, RESERVE_FILE, OTHER = "metadata", "unused_pages", "reserve_file", "other"

# The categories with their names for users, the most valuable data first.
CATEGORIES: Mapping[str, str] = {
    CURRENT: "current files",
    VERSIONS: "old versions",
    REMOVED: "removed files",
    UNFINISHED: "unfinished uploads",
    SNAPSHOTS: "catalog snapshots",
    SURPLUS: "surplus copies",
    ORPHANS: "orphans",
    UNLISTED: "chunks not listed",
    HELD: "held by a vault",
    DEAD: "dead bytes in packs",
    METADATA: "log and catalog",
    UNUSED_PAGES: "unused database pages",
    RESERVE_FILE: "reserve file",
    OTHER: "other",
}

# The kinds of data that `dfs-core free` deletes, the least valuable first. Three are named like their category.
DELETED, COPIES = "deleted", "copies"
KINDS = (DELETED, UNFINISHED, COPIES, REMOVED, VERSIONS)
HISTORY_KINDS = (REMOVED, VERSIONS)  # only these belong to a folder


def check_kinds_of_folder(kinds: Collection[str]) -> None:
    """Raise InvalidInput unless all `kinds` can be freed in one folder alone."""
    for kind in kinds:
        if kind not in HISTORY_KINDS:
            raise InvalidInput(f"{kind!r} cannot be freed in one folder alone; only 'removed' and 'versions' can")


class SpaceAccount(msgspec.Struct, frozen=True):
    """How one node uses its space. All sizes are in bytes.

    `used` has the size of each category that is not empty: `current`, `versions`, `removed`, `unfinished`, `snapshots`,
    `surplus`, `orphans`, `unlisted`, `held`, `dead`, `metadata`, `unused_pages`, `reserve_file` and `other`.
    """

    node: str
    name: str = ""
    role: str = ""  # full | vault | witness
    used: dict[str, int] = {}
    capacity: int = 0  # for chunks
    free: int = -1  # for chunks; -1 if the node has not reported
    reserve: int = -1  # disk space that chunks must leave free; -1 if unknown
    reservations: int = 0  # reserved by uploads through this node, and not yet written
    reachable: bool = True  # if false, the figures come from its last report, and its chunks are `unlisted`
    complete: bool = False  # its directory was measured; false if it is unreachable or took too long
    object_storage: bool = False  # its chunks are not in its data directory

    @property
    def used_bytes(self) -> int:
        """The sum of all categories."""
        return sum(self.used.values())


def in_order(used: Mapping[str, int]) -> dict[str, int]:
    """Return the categories of `used` that are not empty, in the order of `CATEGORIES`."""
    return {category: used[category] for category in CATEGORIES if used.get(category)}


class ChunkUse(NamedTuple):
    """The category of a chunk, and the kind of deletion that frees it, or "" if no single kind does."""

    category: str
    kind: str = ""
    folder: str = ""  # the narrowest one in which that deletion frees it (`folder_history.py`)

    def shared_with(self, other: ChunkUse) -> ChunkUse:
        """Return the use of a chunk that has both this use and `other`."""
        if other == self:
            return self
        if (other.category, other.kind) == (self.category, self.kind):
            return self._replace(folder=common_folder(self.folder, other.folder))
        return ChunkUse(min(self.category, other.category, key=[*CATEGORIES].index))


IN_CURRENT_FILE = ChunkUse(CURRENT)
ORPHAN = ChunkUse(ORPHANS, DELETED)


class ChunkTally:
    """Adds up the copies of chunks by node and category, and the space that each kind of deletion would free."""

    def __init__(self) -> None:
        self.used: defaultdict[NodeId, Counter[str]] = defaultdict(Counter)  # bytes by category
        self.freeable: defaultdict[str, Counter[NodeId]] = defaultdict(Counter)  # bytes by kind and node
        self.one_copy_bytes: Counter[str] = Counter()  # by kind, counting each chunk once
        self.folders = FolderSums()  # the same by folder
        self.orphans = self.surplus_copies = 0

    def add_group(self, chunks: int, size: int, use: ChunkUse, holders: Collection[NodeId]) -> None:
        """Add several chunks of the total size `size`, each of which has a copy on each of `holders`."""
        self.add(size, use, holders)
        self.orphans += (chunks - 1) * (use == ORPHAN)

    def add(self, size: int, use: ChunkUse, holders: Collection[NodeId], surplus: Collection[NodeId] = ()) -> None:
        """Add a chunk that has a copy on each of `holders`. The copies of those in `surplus` may be deleted."""
        for node in holders:
            category, kind = (SURPLUS, COPIES) if node in surplus else (use.category, use.kind)
            self.used[node][category] += size
            if kind:
                self.freeable[kind][node] += size
        if use.kind:
            self.one_copy_bytes[use.kind] += size
            self.folders.add(use.folder, use.kind, size)
        if surplus:
            self.one_copy_bytes[COPIES] += size
        self.orphans += use == ORPHAN
        self.surplus_copies += len(surplus)
