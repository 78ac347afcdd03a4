"""All keys: where they are, and which of them are shown in which order."""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from dfs_core.client import KeyEntry
from dfs_tui.cluster.events import KeyEvent, KeyRemoved, KeysListed, KeysRestarted, KeyStored
from dfs_tui.files.key_table import KeyTable, Rows
from dfs_tui.widgets.filter import Filter, Ordering

COLUMNS = ("key", "size", "copies", "age")
# By column: do large values come first, and the number in `KeyTable`.
_VALUES = {"size": (True, "size"), "copies": (False, "copies"), "age": (True, "stored_ms")}


def leaf_of(key: str) -> str:
    """The last part of a key, or of a folder with a slash at the end."""
    return key.rstrip("/").rpartition("/")[2]


def parent_of(key: str) -> str:
    """The folder of a key or of a folder, with a slash at the end; empty: the top."""
    folder, slash, _ = key.rstrip("/").rpartition("/")
    return folder + slash


class Order(Ordering, frozen=True):
    """A column and a direction. By default, large keys, keys with few copies and new keys come first."""

    column: str = "key"

    @property
    def shown(self) -> Ordering:
        """Whether the shown values rise or fall from top to bottom. The newest key has the smallest age."""
        return Ordering(self.column, self.reverse != (self.column in ("size", "keys")))

    def moves(self, before: KeyEntry, entry: KeyEntry) -> bool:
        """May a changed entry have another place?"""
        number = _VALUES.get(self.column, (False, "key"))[1]
        return bool(getattr(before, number) != getattr(entry, number))

    def positions(self, entries: KeyTable) -> Sequence[int]:
        """The positions of all entries in this order."""
        every = range(len(entries))
        if self.reverse:
            every = every[::-1]
        if self.column not in _VALUES:
            return every
        descending, number = _VALUES[self.column]
        values = array("q", entries.column(number))
        # `sorted` is stable, also with `reverse`, so ties stay in the order of their keys.
        return array("I", sorted(every, key=values.__getitem__, reverse=descending != self.reverse))


ASKED_MAX = 200  # keys for each filter line, because each one is a question to all nodes
KNOWN_MAX = 20_000  # keys; the oldest answers are removed first
ID_LETTERS = 6  # this many digits of a node's id are enough to filter by it


class KeyLocations:
    """The nodes that have copies of a key, as far as they were asked.

    An answer is valid for one version with one number of copies. When either changes, the location is unknown again.
    """

    def __init__(self) -> None:
        self._known: dict[str, tuple[int, int, frozenset[str]]] = {}

    def learn(self, entry: KeyEntry, nodes: Iterable[str]) -> bool:
        """Remember names and ids of the nodes with a copy. True if that is new."""
        told = (entry.version, entry.copies, frozenset(node.casefold() for node in nodes))
        news = self._known.get(entry.key) != told
        self._known[entry.key] = told
        while len(self._known) > KNOWN_MAX:
            del self._known[next(iter(self._known))]
        return news

    def of(self, entry: KeyEntry) -> frozenset[str] | None:
        """Names and ids of the nodes with a copy; None: not known."""
        version, copies, nodes = self._known.get(entry.key, (-1, -1, frozenset()))
        return nodes if (version, copies) == (entry.version, entry.copies) else None

    def parted(
        self, names: Sequence[str], entries: Mapping[str, KeyEntry], wanted: Sequence[str]
    ) -> tuple[list[str], list[str]]:
        """The `names` with a copy on every node in `wanted`, and those for which that is not known."""
        here: list[str] = []
        unknown: list[str] = []
        for name in names:
            nodes = self.of(entries[name]) if name in self._known else None
            if nodes is None:
                unknown.append(name)
            elif all(_is_among(node, nodes) for node in wanted):
                here.append(name)
        return here, unknown


def _is_among(wanted: str, nodes: frozenset[str]) -> bool:
    return wanted in nodes or (len(wanted) >= ID_LETTERS and any(node.startswith(wanted) for node in nodes))


BURIED_MAX = 10_000  # removals to remember, for nodes that report them late


class KeyIndex:
    """All known keys, and which of them are visible. `loading` while the list is being read."""

    def __init__(self) -> None:
        self.entries = KeyTable()
        self.visible: Sequence[str] = ()
        self.filter = Filter()
        self.order = Order()
        self.loading = True
        self.places = KeyLocations()
        self.unplaced: list[str] = []  # keys that a filter by node could not decide about
        self.changes = 0  # of entries, also of their size or copies
        self.size_bytes = 0
        self.by_copies: dict[int, int] = {}  # the number of keys by copies
        self._all: Sequence[int] = ()  # the positions of all keys in the current order
        self._unordered = False  # `_all` must be sorted again before it is used
        self._unfiltered = False  # `visible` must be filtered again
        self._unseen: set[str] | None = None  # while the list is read again: known keys that were not listed yet
        self._buried: dict[str, int] = {}  # recently removed keys with the version of their tombstone

    # -- changes

    def apply(self, events: Iterable[KeyEvent], wall_s: float) -> bool:
        """Apply events. True if the screen may change. Call `settle` before reading `visible`."""
        changed = False
        for event in events:
            changed = True
            match event:
                case KeysRestarted():
                    self.loading = True
                    self._unseen = set(self.entries)
                case KeysListed():
                    self._list(event.entries)
                    if event.complete:
                        self._finish_list()
                case KeyStored():
                    self._put(event.entry)
                case KeyRemoved():
                    self._bury(event)
        return changed

    def _list(self, entries: Sequence[KeyEntry]) -> None:
        """Add a page of the list: at once if all its keys are new, as when the list is first read."""
        buried = not self._buried.keys().isdisjoint(entry.key for entry in entries)
        if buried or not self.entries.add(entries):
            for entry in entries:
                self._put(entry)
            return
        self.changes += 1
        begin = self.entries.place(entries[0].key) if entries else 0
        added = range(begin, begin + len(entries))  # numbers as the table has them, which limits them
        self.size_bytes += sum(self.entries.column("size", added))
        for copies, count in Counter(self.entries.column("copies", added)).items():
            self.by_copies[copies] = self.by_copies.get(copies, 0) + count
        self._unordered = True

    def _finish_list(self) -> None:
        for key in self._unseen or ():
            self._drop(key)
        self._unseen = None
        self.loading = False

    def _put(self, entry: KeyEntry) -> None:
        if self._unseen is not None:
            self._unseen.discard(entry.key)
        if "\0" in entry.key or entry.version <= self._buried.get(entry.key, -1):
            return  # no file has such a name; or a node that lags behind reports a key that was removed
        before = self.entries.get(entry.key)
        if before is not None:
            if before.version > entry.version:
                return
            if before.version == entry.version and entry.copies in (-1, before.copies):
                return  # reported again, or without a count of copies
            self._uncount(before)
        self.entries[entry.key] = entry
        entry = self.entries[entry.key]  # the table limits the numbers
        self.changes += 1
        self.size_bytes += entry.size
        self.by_copies[entry.copies] = self.by_copies.get(entry.copies, 0) + 1
        self._unordered = self._unordered or before is None or self.order.moves(before, entry)
        self._unfiltered = self._unfiltered or self.filter.looks_at_values

    def _uncount(self, entry: KeyEntry) -> None:
        self.size_bytes -= entry.size
        self.by_copies[entry.copies] -= 1
        if not self.by_copies[entry.copies]:
            del self.by_copies[entry.copies]

    def _bury(self, event: KeyRemoved) -> None:
        before = self.entries.get(event.key)
        if event.version:
            if before is not None and before.version > event.version:
                return
            self._buried[event.key] = event.version
            while len(self._buried) > BURIED_MAX:
                del self._buried[next(iter(self._buried))]
        self._drop(event.key)

    def _drop(self, key: str) -> None:
        before = self.entries.pop(key, None)
        if before is None:
            return
        self._uncount(before)
        self.changes += 1
        self._unordered = True

    # -- what is shown

    def show(self, filtered: Filter, wall_s: float) -> None:
        """Use this filter from now on."""
        if filtered.text != self.filter.text:
            self.filter = filtered
            self._unfiltered = True
        self.settle(wall_s)

    def arrange(self, order: Order, wall_s: float) -> None:
        """Use this order from now on."""
        if order != self.order:
            self.order = order
            self._unordered = True
        self.settle(wall_s)

    def settle(self, wall_s: float) -> bool:
        """Update `visible`. True if it was replaced."""
        if not self._unordered and not self._unfiltered:
            return False
        if self._unordered:
            self._all = self.order.positions(self.entries)
        self._unordered = self._unfiltered = False
        shown = self._all
        if self.filter:
            found = self.filter.select(self.entries, wall_s)
            chosen = set(found) if self.order != Order() else ()
            shown = array("I", [at for at in self._all if at in chosen] if chosen else found)
        self.visible, self.unplaced = Rows(self.entries, shown), []
        if self.filter.nodes:
            self.visible, self.unplaced = self.places.parted(self.visible, self.entries, self.filter.nodes)
        return True

    def place(self, key: str, version: int, nodes: Sequence[str]) -> bool:
        """Nodes reported who has copies of this version. True if the next `settle` may change what is shown."""
        entry = self.entries.get(key)
        if entry is None or entry.version != version or not self.places.learn(entry, nodes) or not self.filter.nodes:
            return False
        self._unfiltered = True
        return True

    def below(self, folder: str) -> list[str]:
        """All keys in a folder (with a slash at the end) and those below it, sorted; of the top if it is empty."""
        return self.entries.names(self.entries.below(folder))


class Past(msgspec.Struct, frozen=True):
    """The keys as they were at a moment (seconds since 1970), or those that are `deleted`.

    `left`: the folder of the current keys that was open before.
    """

    at_s: float
    keys: KeyIndex
    deleted: bool = False
    left: str = ""
