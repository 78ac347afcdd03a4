"""The state of the Files view: all known keys, the nodes that hold them, and the current filter and sort order."""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from dfs_core.client import KeyEntry
from dfs_tui.cluster.events import KeyEvent, KeyRemoved, KeysListed, KeysRestarted, KeyStored
from dfs_tui.files.key_index import KeySequence, KeyTable
from dfs_tui.widgets.filter import Filter, Ordering

COLUMNS = ("key", "size", "copies", "age")
# For each sortable column: whether it sorts in descending order by default, and its field in `KeyTable`.
_VALUES = {"size": (True, "size"), "copies": (False, "copies"), "age": (True, "stored_ms")}


def leaf_of(key: str) -> str:
    """Return the last path component of a key or folder, without any trailing slash."""
    return key.rstrip("/").rpartition("/")[2]


def parent_of(key: str) -> str:
    """Return the parent folder of a key or folder, with a trailing slash, or "" at the top level."""
    folder, slash, _ = key.rstrip("/").rpartition("/")
    return folder + slash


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

    def may_reorder(self, before: KeyEntry, entry: KeyEntry) -> bool:
        """Return whether the change from `before` to `entry` can affect the key's position in this order."""
        number = _VALUES.get(self.column, (False, "key"))[1]
        return bool(getattr(before, number) != getattr(entry, number))

    def positions(self, entries: KeyTable) -> Sequence[int]:
        """Return the positions of all keys in `entries`, sorted in this order."""
        every = range(len(entries))
        if self.reverse:
            every = every[::-1]
        if self.column not in _VALUES:
            return every
        descending, number = _VALUES[self.column]
        values = array("q", entries.column(number))
        # `sorted` is stable, also with `reverse`, so ties stay in the order of their keys.
        return array("I", sorted(every, key=values.__getitem__, reverse=descending != self.reverse))


LOOKUPS_MAX = 200  # locations fetched per filter expression; each lookup is a request to all nodes
LOCATIONS_MAX = 20_000  # cached key locations; the oldest are evicted first
ID_PREFIX_MIN = 6  # the shortest prefix of a node id that a filter accepts


class KeyLocations:
    """A cache of which nodes hold copies of each key, for the keys that have been looked up.

    A cached location is valid for one version with one number of copies. When either changes, the location is unknown
    again.
    """

    def __init__(self) -> None:
        self._cache: dict[str, tuple[int, int, frozenset[str]]] = {}

    def record(self, entry: KeyEntry, nodes: Iterable[str]) -> bool:
        """Record the names and ids of the nodes that hold a copy of `entry`. Return whether the cache changed."""
        location = (entry.version, entry.copies, frozenset(node.casefold() for node in nodes))
        changed = self._cache.get(entry.key) != location
        self._cache[entry.key] = location
        while len(self._cache) > LOCATIONS_MAX:
            del self._cache[next(iter(self._cache))]
        return changed

    def of(self, entry: KeyEntry) -> frozenset[str] | None:
        """Return the names and ids of the nodes that hold a copy of `entry`, or None if they are unknown."""
        version, copies, nodes = self._cache.get(entry.key, (-1, -1, frozenset()))
        return nodes if (version, copies) == (entry.version, entry.copies) else None

    def split_by_location(
        self, names: Sequence[str], entries: Mapping[str, KeyEntry], wanted: Sequence[str]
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


TOMBSTONES_MAX = 10_000  # removals to remember, so that a late report from a lagging node does not bring a key back


class KeyIndex:
    """All known keys, and the filtered, sorted subset that the list shows (`visible`).

    `loading` is true while the listing is being fetched from a node.
    """

    def __init__(self) -> None:
        self.entries = KeyTable()
        self.visible: Sequence[str] = ()
        self.filter = Filter()
        self.order = Order()
        self.sorts_folders = False  # whether `order` also applies while a single folder is shown
        self.loading = True
        self.locations = KeyLocations()
        self.unlocated: list[str] = []  # keys hidden by a node filter because their location is unknown
        self.changes = 0  # counts changes to the entries, including their size or copies
        self.size_bytes = 0
        self.by_copies: dict[int, int] = {}  # number of copies -> number of keys that have so many
        self._all: Sequence[int] = ()  # the positions of all keys in the current order
        self._needs_sort = False  # `_all` must be sorted again before it is used
        self._needs_filter = False  # `visible` must be filtered again
        self._unseen: set[str] | None = None  # during a reload: known keys that the new listing has not reached
        self._tombstones: dict[str, int] = {}  # the tombstone version of each recently removed key

    # -- changes

    def apply(self, events: Iterable[KeyEvent], wall_s: float) -> bool:
        """Apply `events` and return whether the screen may need a redraw. Call `refresh` before reading `visible`."""
        changed = False
        for event in events:
            changed = True
            match event:
                case KeysRestarted():
                    self.loading = True
                    self._unseen = set(self.entries)
                case KeysListed():
                    self._add_page(event.entries)
                    if event.complete:
                        self._finish_list()
                case KeyStored():
                    self._put(event.entry)
                case KeyRemoved():
                    self._apply_removal(event)
        return changed

    def _add_page(self, entries: Sequence[KeyEntry]) -> None:
        """Add one page of a listing. If all its keys are new, as during the first load, insert them in bulk."""
        has_removed_keys = not self._tombstones.keys().isdisjoint(entry.key for entry in entries)
        if has_removed_keys or not self.entries.add(entries):
            for entry in entries:
                self._put(entry)
            return
        self.changes += 1
        begin = self.entries.position(entries[0].key) if entries else 0
        added = range(begin, begin + len(entries))  # read the numbers back from the table, which clamps them
        self.size_bytes += sum(self.entries.column("size", added))
        for copies, count in Counter(self.entries.column("copies", added)).items():
            self.by_copies[copies] = self.by_copies.get(copies, 0) + count
        self._needs_sort = True

    def _finish_list(self) -> None:
        for key in self._unseen or ():
            self._drop(key)
        self._unseen = None
        self.loading = False

    def _put(self, entry: KeyEntry) -> None:
        if self._unseen is not None:
            self._unseen.discard(entry.key)
        if "\0" in entry.key or entry.version <= self._tombstones.get(entry.key, -1):
            return  # an invalid name, or a lagging node reports a key that has since been removed
        before = self.entries.get(entry.key)
        if before is not None:
            if before.version > entry.version:
                return
            if before.version == entry.version and entry.copies in (-1, before.copies):
                return  # a duplicate report, or one without a number of copies
            self._uncount(before)
        self.entries[entry.key] = entry
        entry = self.entries[entry.key]  # read it back, because the table clamps the numbers
        self.changes += 1
        self.size_bytes += entry.size
        self.by_copies[entry.copies] = self.by_copies.get(entry.copies, 0) + 1
        self._needs_sort = self._needs_sort or before is None or self.order.may_reorder(before, entry)
        self._needs_filter = self._needs_filter or self.filter.depends_on_values

    def _uncount(self, entry: KeyEntry) -> None:
        self.size_bytes -= entry.size
        self.by_copies[entry.copies] -= 1
        if not self.by_copies[entry.copies]:
            del self.by_copies[entry.copies]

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
        before = self.entries.pop(key, None)
        if before is None:
            return
        self._uncount(before)
        self.changes += 1
        self._needs_sort = True

    # -- filtering and sorting

    def set_filter(self, filtered: Filter, wall_s: float) -> None:
        """Set the filter and update `visible`."""
        if filtered.text != self.filter.text:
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
        if self._needs_sort:
            self._all = self.order.positions(self.entries)
        self._needs_sort = self._needs_filter = False
        shown = self._all
        if self.filter:
            found = self.filter.select(self.entries, wall_s)
            chosen = set(found) if self.order != Order() else ()
            shown = array("I", [at for at in self._all if at in chosen] if chosen else found)
        self.visible, self.unlocated = KeySequence(self.entries, shown), []
        if self.filter.nodes:
            self.visible, self.unlocated = self.locations.split_by_location(
                self.visible, self.entries, self.filter.nodes
            )
        return True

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
