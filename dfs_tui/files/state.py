"""The state of the Files view: all known keys, the nodes that hold them, and the current filter and sort order."""

from __future__ import annotations

import time
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager

import msgspec
from msgspec.structs import replace

from dfs_core.client import KeyEntry
from dfs_tui.cluster.events import (
    CopiesCounted,
    CopiesReset,
    FolderListed,
    KeyEvent,
    KeyRemoved,
    KeysListed,
    KeysRestarted,
    KeyStored,
    NewestListed,
)
from dfs_tui.cluster.shared_value_types import Scope
from dfs_tui.files.folder_entries import FolderEntries
from dfs_tui.files.key_index import KeyEntryTable, KeySequence
from dfs_tui.files.key_row import KeyRow
from dfs_tui.files.lazy_order import sorted_by
from dfs_tui.files.listing_progress import ListingProgress
from dfs_tui.files.target_copies_lookup import TargetCopiesLookup
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.filter import Filter, Ordering

COLUMNS = ("key", "size", "copies", "age")
# For each sortable column: whether it sorts in descending order by default, and its field in `KeyEntryTable`.
_VALUES = {"size": (True, "size"), "copies": (False, "copies"), "age": (True, "mtime_ns")}


def leaf_of(key: str) -> str:
    """Return the last path component of a key or folder, without any trailing slash."""
    return key.rstrip("/").rpartition("/")[2]


def parent_of(key: str) -> str:
    """Return the parent folder of a key or folder, with a trailing slash, or "" at the top level."""
    folder, slash, _ = key.rstrip("/").rpartition("/")
    return folder + slash


def describe_rows(rows: Sequence[str]) -> str:
    """Return up to two files or folders by name, and more by their number, such as "1 folder and 2 files"."""
    if len(rows) <= 2:
        return " and ".join(rows)
    folders = sum(row.endswith("/") for row in rows)
    counts = ((folders, "folder"), (len(rows) - folders, "file"))
    return " and ".join(fmt.plural(count, noun) for count, noun in counts if count)


class Order(Ordering, frozen=True):
    """The sort order of the key list: a column and a direction.

    Unless reversed, large keys, keys with few copies and new keys come first.
    """

    column: str = "key"

    @property
    def shown(self) -> Ordering:
        """The sort order for the arrow in the column header, which shows whether the displayed values rise or fall.

        For example, with the newest key first, the displayed age rises down the list.
        """
        return Ordering(self.column, self.reverse != (self.column in ("size", "keys")))

    def may_reorder(self, before: KeyRow, entry: KeyRow) -> bool:
        """Return whether the change from `before` to `entry` can affect the key's position in this order."""
        number = _VALUES.get(self.column, (False, "key"))[1]
        return bool(getattr(before, number) != getattr(entry, number))

    def positions(self, entries: KeyEntryTable, among: Sequence[int] | None = None) -> Sequence[int]:
        """Return the ascending positions `among`, by default those of all keys in `entries`, sorted in this order."""
        every = range(len(entries)) if among is None else among
        if self.reverse:
            every = every[::-1]
        if self.column not in _VALUES:
            return every
        descending, number = _VALUES[self.column]
        values = list(entries.column(number))
        in_turn = values if every == range(len(values)) else map(values.__getitem__, every)
        return sorted_by(every, in_turn, reverse=descending != self.reverse)


LOOKUPS_MAX = 200  # locations fetched per filter expression; each lookup is a request to all nodes
LOCATIONS_MAX = 10_000  # cached key locations; the oldest are evicted first
ID_PREFIX_MIN = 6  # the shortest prefix of a node id that a filter accepts


class KeyLocations:
    """A cache of which nodes hold copies of each key, for the keys that have been looked up.

    A cached location is valid for one version with one number of copies. When either changes, the location is unknown
    again.
    """

    def __init__(self) -> None:
        self._cache: dict[str, tuple[int, int, frozenset[str]]] = {}

    def record(self, entry: KeyRow, nodes: Iterable[str]) -> bool:
        """Record the names and ids of the nodes that hold a copy of `entry`. Return whether the cache changed."""
        location = (entry.version, entry.copies, frozenset(node.casefold() for node in nodes))
        changed = self._cache.get(entry.key) != location
        self._cache[entry.key] = location
        while len(self._cache) > LOCATIONS_MAX:
            del self._cache[next(iter(self._cache))]
        return changed

    def of(self, entry: KeyRow) -> frozenset[str] | None:
        """Return the names and ids of the nodes that hold a copy of `entry`, or None if they are unknown."""
        version, copies, nodes = self._cache.get(entry.key, (-1, -1, frozenset()))
        return nodes if (version, copies) == (entry.version, entry.copies) else None

    def split_by_location(
        self, names: Sequence[str], entries: Mapping[str, KeyRow], wanted: Sequence[str]
    ) -> tuple[list[str], list[str]]:
        """Find out which of the keys `names` have a copy on every node in `wanted`.

        Returns two lists: the keys that do, and the keys whose location is not known.
        """
        held: list[str] = []
        unknown: list[str] = []
        for name in names:
            nodes = self.of(entries[name]) if name in self._cache else None
            if nodes is None:
                unknown.append(name)
            elif all(_is_among(node, nodes) for node in wanted):
                held.append(name)
        return held, unknown


def _is_among(wanted: str, nodes: frozenset[str]) -> bool:
    return wanted in nodes or (len(wanted) >= ID_PREFIX_MIN and any(node.startswith(wanted) for node in nodes))


TOMBSTONES_MAX = 10_000  # removals to remember, so that a page that was read earlier does not bring a key back


class KeyIndex:
    """All known keys, and the filtered, sorted subset that the list shows (`visible`).

    `loading` is true while the listing is being fetched from a node. A missing key may then exist, unless its folder
    `is_listed`. The `copies` of an entry are -1 while they are unknown; `CopyCounter` keeps them current.
    """

    def __init__(self) -> None:
        self.entries = KeyEntryTable()
        self.folders = FolderEntries()
        self.visible: Sequence[str] = ()
        self.filter = Filter()
        self.matching: Sequence[int] = ()  # with a filter: the ascending positions of the visible keys
        self.order = Order()
        self.sorts_folders = False  # whether `order` also applies while a single folder is shown
        self.loading = True
        self.locations = KeyLocations()
        self.unlocated: list[str] = []  # keys hidden by a node filter because their location is unknown
        self.changes = 0  # counts changes to the entries, including their size or copies
        self.key_changes = 0  # counts the changes other than those of copies
        self.computing_s = 0.0  # time spent on sorting and filtering since `KeyBacklog` last applied changes
        self.behind = False  # changes have been waiting there for a noticeable time
        self.listings = 0  # counts the listings that were completed
        self._inline_copies = -1  # of every file that is stored in the catalog
        self._by_copies: tuple[int, dict[int, int]] = (-1, {})  # a cache, with the value of `changes`
        self._all: Sequence[int] = ()  # the positions of all keys in the current order
        self._needs_sort = False  # `_all` must be sorted again before it is used
        self._needs_filter = False  # `visible` must be filtered again
        self._progress: ListingProgress | None = None  # of the running listing, if that is in key order
        self._progress_changes = 0
        self._stored_meanwhile: set[str] = set()  # during a listing: keys that may be newer than its next page
        self._tombstones: dict[str, int] = {}  # the tombstone version of each recently removed key

    # -- totals

    @property
    def size_bytes(self) -> int:
        """The total size of the listed keys."""
        return self.entries.aggregate(sum, "size", range(len(self.entries)))

    @property
    def by_copies(self) -> dict[int, int]:
        """The number of keys by their number of copies. -1 stands for the keys that have not been counted."""
        if self._by_copies[0] != self.changes:
            self._by_copies = self.changes, dict(self.entries.count_by_copies(range(len(self.entries))))
        return self._by_copies[1]

    @property
    def uncounted_for_filter(self) -> int:
        """The number of keys that a filter on copies hides because their copies are not known, if there is one."""
        return self.by_copies.get(-1, 0) if self.filter.tests_copies else 0

    # -- changes

    def apply(self, events: Iterable[KeyEvent], wall_s: float) -> bool:
        """Apply `events` and return whether the screen may need a redraw. Call `refresh` before reading `visible`."""
        changed = False
        for event in events:
            changed = True
            match self.folders.extract(event):
                case KeysRestarted():
                    self.loading, self._progress = True, ListingProgress()
                    # Version numbers start again at a lower value after a restore from the vaults.
                    self._stored_meanwhile, self._tombstones = set(), {}
                    self._progress_changes += 1
                case KeysListed(entries=files):
                    assert isinstance(event, KeysListed)
                    self._add_page(event, files)
                case FolderListed() as page:
                    self._add_folder_page(page)
                case NewestListed(entries=entries):
                    for entry in entries:
                        self._put(KeyRow.of(entry))
                case KeyStored(entry=entry):
                    self._store(entry)
                case KeyRemoved() as removal:
                    self._apply_removal(removal)
                case CopiesCounted(entries=entries):
                    self._record_copies(entries)
                case CopiesReset() as reset:
                    self._reset_copies(reset)
        return changed

    def _add_page(self, page: KeysListed, files: Sequence[KeyEntry]) -> None:
        """Add the `files` of a page of the listing in key order. `page` also has the folder entries."""
        names, progress = [entry.key for entry in page.entries], self._progress
        if progress is not None:
            progress.last_key = max(progress.last_key, page.after)
        if names and progress is not None and progress.last_key < names[0] and names == sorted(names):
            known = range(self.entries.position_after(progress.last_key), self.entries.position_after(names[-1]))
            self._replace(known, files)
            progress.last_key = names[-1]
        else:
            self._add(files)
        if page.complete:
            self._finish_list()

    def _add_folder_page(self, page: FolderListed) -> None:
        """Add a page that was listed ahead. It says nothing about the keys in its subfolders."""
        if (progress := self._progress) is None:
            return
        table, names = self.entries, [entry.key for entry in page.entries]
        for start, end in progress.gaps(page):
            files = page.entries[bisect_left(names, start) : bisect_left(names, end)]
            self._replace(range(table.position(start), table.position(end)), files)
        progress.add(page)
        self._progress_changes += 1

    def _replace(self, known: range, listed: Sequence[KeyEntry]) -> None:
        """Replace the keys at the positions `known` with those that a node has `listed` for this part of the keys."""
        if len(known) == len(listed) and self._is_unchanged(known, listed):
            return
        table, versions = self.entries, {entry.key: entry.version for entry in listed} if known else {}
        present = zip(table.names(known), table.column("version", known), strict=True)
        # A row may have its number of copies already, or be newer than the page.
        kept = [table[key] for key, version in present if versions.get(key) == version or key in self._stored_meanwhile]
        table.remove(known)  # so that the page can be added in bulk
        self._note_keys_changed()
        self._add(listed)
        for row in kept:
            self._put(row)

    def _add(self, entries: Sequence[KeyEntry]) -> None:
        if not entries:
            return
        names, table = [entry.key for entry in entries], self.entries
        if not self._tombstones.keys().isdisjoint(names) or not table.try_add(entries):
            for entry in entries:
                self._put(KeyRow.of(entry))
            return
        if self._inline_copies >= 0 and all(entry.copies < 0 for entry in entries):
            begin = table.position(names[0])
            table.fill_copies(range(begin, begin + len(names)), inline_copies=self._inline_copies, chunked_copies=-1)
        self._note_keys_changed()

    def _is_unchanged(self, known: range, entries: Sequence[KeyEntry]) -> bool:
        names = [entry.key for entry in entries]
        versions = [entry.version for entry in entries if entry.copies < 0]
        return self.entries.names(known) == names and list(self.entries.column("version", known)) == versions

    def _finish_list(self) -> None:
        if self._progress is not None:
            self._replace(range(self.entries.position_after(self._progress.last_key), len(self.entries)), ())
        self._progress, self._stored_meanwhile = None, set()
        self._progress_changes += 1
        self.loading = False
        self.listings += 1

    def _store(self, entry: KeyEntry) -> None:
        if self._progress is not None and entry.key > self._progress.last_key:
            self._stored_meanwhile.add(entry.key)
        self._put(KeyRow.of(entry))

    def _put(self, entry: KeyRow) -> None:
        if "\0" in entry.key or entry.version <= self._tombstones.get(entry.key, -1):
            return  # an invalid name, or a late report of a key that has since been removed
        before = self.entries.get(entry.key)
        if before is not None:
            if before.version > entry.version:
                return
            if before.version == entry.version and entry.copies in (-1, before.copies):
                return  # a duplicate report, or one without a number of copies
        if entry.copies < 0 and not entry.chunks:
            entry = replace(entry, copies=self._inline_copies)
        self.entries[entry.key] = entry
        self.changes += 1
        self.key_changes += before is None or before.version != entry.version
        self._needs_sort = self._needs_sort or before is None or self.order.may_reorder(before, entry)
        self._needs_filter = self._needs_filter or self.filter.depends_on_values

    def _record_copies(self, counted: Sequence[KeyEntry]) -> None:
        # The copies of inline files follow the status reports, which may be newer than this count.
        if sum(self.entries.set_copies(entry) for entry in counted if entry.chunks):
            self._note_copies_changed()

    def _reset_copies(self, event: CopiesReset) -> None:
        table, targets = self.entries, TargetCopiesLookup(event.usual, event.chosen)
        self._inline_copies = event.inline
        for part, target in targets.parts(table, range(len(table)), targets.borders(table)):
            table.fill_copies(part, inline_copies=event.inline, chunked_copies=target if event.usual else -1)
        self.locations = KeyLocations()
        self._note_copies_changed()

    def _note_copies_changed(self) -> None:
        self.changes += 1
        self._needs_sort = self._needs_sort or self.order.column == "copies"
        self._needs_filter = self._needs_filter or self.filter.depends_on_values

    def _note_keys_changed(self) -> None:
        self.changes += 1
        self.key_changes += 1
        self._needs_sort = True

    def _apply_removal(self, event: KeyRemoved) -> None:
        before = self.entries.get(event.key)
        if event.version:
            if before is not None and before.version > event.version:
                return
            self._tombstones[event.key] = event.version
            while len(self._tombstones) > TOMBSTONES_MAX:
                del self._tombstones[next(iter(self._tombstones))]
        self._drop(event.key)

    def _drop(self, key: str) -> None:
        if self.entries.pop(key, None) is not None:
            self._note_keys_changed()

    # -- filtering and sorting

    def set_filter(self, filtered: Filter, wall_s: float) -> None:
        """Set the filter and update `visible`."""
        if (filtered.text, filtered.folder) != (self.filter.text, self.filter.folder):
            self.filter = filtered
            self._needs_filter = True
        self.refresh(wall_s)

    def set_order(self, order: Order, wall_s: float) -> None:
        """Set the sort order and update `visible`."""
        if order != self.order:
            self.order = order
            self._needs_sort = True
        self.refresh(wall_s)

    def refresh(self, wall_s: float) -> bool:
        """Recompute `visible` if the keys, the filter or the order have changed. Return whether it was recomputed."""
        if not self._needs_sort and not self._needs_filter:
            return False
        with self.computing():
            self._compute_visible(wall_s)
        return True

    @contextmanager
    def computing(self) -> Iterator[None]:
        """Add the time that the block takes to `computing_s`."""
        began = time.thread_time()
        yield
        self.computing_s += time.thread_time() - began

    def _compute_visible(self, wall_s: float) -> None:
        if self._needs_sort:
            self._all = self.order.positions(self.entries)
        self._needs_sort = self._needs_filter = False
        shown = self._all
        if self.filter:
            self.matching = self.filter.select(self.entries, wall_s)
            shown = self.order.positions(self.entries, self.matching)
        self.visible, self.unlocated = KeySequence(self.entries, shown), []
        if self.filter.nodes:
            self.visible, self.unlocated = self.locations.split_by_location(
                self.visible, self.entries, self.filter.nodes
            )
            self.matching = sorted(map(self.entries.position, self.visible))

    def record_location(self, key: str, version: int, nodes: Sequence[str]) -> bool:
        """Record that `nodes` hold copies of this version of `key`.

        Returns True if the next `refresh` may change which keys are visible.
        """
        entry = self.entries.get(key)
        if (
            entry is None
            or entry.version != version
            or not self.locations.record(entry, nodes)
            or not self.filter.nodes
        ):
            return False
        self._needs_filter = True
        return True

    def has(self, row: str) -> bool:
        """Return whether the file `row` exists, or the folder if `row` ends in a slash."""
        if row.endswith("/"):
            return self.has_content(row) or row in self.folders
        return row in self.entries

    def has_content(self, folder: str) -> bool:
        """Return whether there are files below `folder`, or it exists and they are not listed yet."""
        return bool(self.entries.below(folder)) or (folder in self._named_in(parent_of(folder)) and self._lacks(folder))

    def named_subfolders(self, folder: str) -> Iterator[str]:
        """Yield the subfolders of `folder` that have a folder entry, or whose content is not listed yet.

        `entries` may have no key below them. A subfolder may be yielded twice.
        """
        yield from self.folders.subfolders(folder)
        yield from filter(self._lacks, self._named_in(folder))

    @property
    def folder_changes(self) -> int:
        """A count of the changes that affect `named_subfolders`, other than `key_changes`."""
        return self.folders.changes + self._progress_changes

    def _named_in(self, folder: str) -> Collection[str]:
        return () if self._progress is None else self._progress.named_in(folder)

    def _lacks(self, folder: str) -> bool:
        return not self.is_listed(Scope(folder, is_recursive=True))

    def existing(self, rows: Collection[str]) -> list[str]:
        """Return those files and folders in `rows` that exist, sorted."""
        return sorted([*self.entries.sizes(rows), *(row for row in rows if row.endswith("/") and self.has(row))])

    def keys_of(self, rows: Sequence[str]) -> list[str]:
        """Return the existing files among `rows` and all files below its folders, without duplicates."""
        found: list[str] = []
        files = self.entries.sizes(rows)
        for row in rows:
            found += self.below(row) if row.endswith("/") else [row] if row in files else []
        return list(dict.fromkeys(found))  # a key may be marked together with its folder

    def is_listed(self, scope: Scope) -> bool:
        """Return whether all of `scope` is known."""
        return not self.loading or (self._progress is not None and self._progress.has(scope))

    def has_totals(self, row: str) -> bool:
        """Return whether `entries` has all of the file or folder `row`, at least as of an earlier listing."""
        if row and not row.endswith("/"):
            return True
        return not self._lacks(row) or (self.listings > 0 and bool(self.entries.below(row)))

    def below(self, folder: str) -> list[str]:
        """Return the sorted keys below `folder`, which ends in a slash, or all keys if `folder` is ""."""
        return self.entries.names(self.entries.below(folder))


class PastListing(msgspec.Struct, frozen=True):
    """A listing of past keys: those that existed at the Unix time `at_s`, or the deleted files if `deleted` is set.

    `return_folder` is the folder to reopen when the view returns to the current files.
    """

    at_s: float
    keys: KeyIndex
    deleted: bool = False
    return_folder: str = ""
