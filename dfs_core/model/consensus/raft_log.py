"""The Raft core's in-memory view of the log: recent entries, the start of each term, and the durable index.

The whole log is on disk. Memory holds its newest entries up to a limit, and the (first index, term) pairs of all terms,
so that the term of any entry is known without a read. Only entries that are on disk are dropped from memory.

An entry is durable if a finished write contains it and no later truncation removed it. A write may finish after its
entries were truncated, so each write in progress records the index up to which it is still valid.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Sequence

from dfs_core.errors import InvalidInput
from dfs_core.model.consensus.raft_types import CONFIGURATION, Configuration, LogEntry, LogStart


class RaftLog:
    """The in-memory view of one member's Raft log. Indexes run from `first_index` to `last_index` without gaps."""

    def __init__(self, start: LogStart, recent_bytes_max: int) -> None:
        self.first_index = start.first_index
        self.last_index = start.last_index
        self.durable_index = start.last_index
        self._before_term = start.before_term
        self._run_indexes = [index for index, _ in start.terms]
        self._run_terms = [term for _, term in start.terms]
        self._recent: list[LogEntry] = []
        self._recent_first = start.last_index + 1
        self._recent_bytes = 0
        self._recent_bytes_max = recent_bytes_max
        self._unwritten_from = start.last_index + 1
        self._writes: deque[int] = deque()  # for each write in progress, the last index that it makes durable
        if start.last_index >= start.first_index and (not start.terms or start.terms[0][0] != start.first_index):
            raise ValueError("internal error: the term of the log's first entry is missing")

    @property
    def last_term(self) -> int:
        """The term of the last entry, or 0 if the log never had an entry."""
        return self._run_terms[-1] if self._run_terms else self._before_term

    def term(self, index: int) -> int | None:
        """Return the term of the entry at `index` (0 at index 0), or None if it is past the end or was compacted."""
        if index == self.first_index - 1:
            return self._before_term
        if not self.first_index <= index <= self.last_index:
            return None
        return self._run_terms[bisect_right(self._run_indexes, index) - 1]

    def last_possible_match(self, index: int, term: int) -> int:
        """Return the last index at which this log could match another log whose entry at `index` has this `term`.

        That is the highest index up to `index` whose term is at most `term`. It may be `first_index - 1`.
        """
        run = bisect_right(self._run_terms, term)  # runs below `run` are of that term or older
        end = self._run_indexes[run] - 1 if run < len(self._run_indexes) else self.last_index
        return max(self.first_index - 1, min(index, end))

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Append entries in memory. They become durable with a later write."""
        for entry in entries:
            if entry.index != self.last_index + 1 or entry.term < self.last_term:
                raise AssertionError(
                    f"internal error: cannot append entry {entry.index} of term {entry.term} after {self.last_index}"
                )
            if entry.term != self.last_term or not self._run_terms:
                self._run_indexes.append(entry.index)
                self._run_terms.append(entry.term)
            self._recent.append(entry)
            self._recent_bytes += entry.size_bytes
            self.last_index = entry.index

    def truncate_from(self, index: int) -> None:
        """Remove the entry at `index` and all later entries. On disk they are replaced by the next write."""
        while self._run_indexes and self._run_indexes[-1] >= index:
            self._run_indexes.pop()
            self._run_terms.pop()
        keep = max(0, index - self._recent_first)
        self._recent_bytes -= sum(entry.size_bytes for entry in self._recent[keep:])
        del self._recent[keep:]
        self._recent_first = min(self._recent_first, index)
        self.last_index = index - 1
        self.durable_index = min(self.durable_index, index - 1)
        self._unwritten_from = min(self._unwritten_from, index)
        self._writes = deque(min(covered, index - 1) for covered in self._writes)

    def compact(self, index: int) -> None:
        """Discard all entries up to and including `index`, which must be durable."""
        self._before_term = self._known_term(index)
        # The term that continues after `index` starts there now; earlier ones are dropped.
        self._run_indexes = [max(first, index + 1) for first in self._run_indexes]
        keep = max(0, bisect_right(self._run_indexes, index + 1) - 1)
        del self._run_indexes[:keep], self._run_terms[:keep]
        if index == self.last_index:
            self._run_indexes, self._run_terms = [], []
        self.first_index = index + 1
        gone = max(0, index + 1 - self._recent_first)
        self._recent_bytes -= sum(entry.size_bytes for entry in self._recent[:gone])
        del self._recent[:gone]
        self._recent_first += gone
        self._unwritten_from = max(self._unwritten_from, index + 1)

    def _known_term(self, index: int) -> int:
        term = self.term(index)
        if term is None:
            raise AssertionError(
                f"internal error: entry {index} is outside the log ({self.first_index} to {self.last_index})"
            )
        return term

    def install(self, index: int, term: int) -> bool:
        """Restart the log after a snapshot whose last entry has this `index` and `term`. Durable with the next write.

        Returns True if the log contains that entry, so that later entries are kept, and False if all entries are
        discarded.
        """
        if self.term(index) == term:
            self.compact(index)
            self.durable_index = max(self.durable_index, index)
            return True
        self.first_index, self.last_index, self.durable_index = index + 1, index, index
        self._before_term = term
        self._run_indexes, self._run_terms = [], []
        self._recent, self._recent_first, self._recent_bytes = [], index + 1, 0
        self._unwritten_from = index + 1
        self._writes = deque(0 for _ in self._writes)  # their entries are discarded, too
        return False

    def entries(self, low: int, high: int, bytes_max: int) -> list[LogEntry] | None:
        """Return entries from `low` to at most `high`: as many as fit in `bytes_max`, but at least one.

        Returns None if they are no longer in memory and must be read from disk.
        """
        if low < self._recent_first:
            return None
        found: list[LogEntry] = []
        size_bytes = 0
        for position in range(low - self._recent_first, high - self._recent_first + 1):
            entry = self._recent[position]
            size_bytes += entry.size_bytes
            if found and size_bytes > bytes_max:
                break
            found.append(entry)
        return found

    def unwritten(self) -> tuple[LogEntry, ...]:
        """Return the entries that have not been included in any write yet."""
        if self._unwritten_from > self.last_index:
            return ()
        return tuple(self._recent[self._unwritten_from - self._recent_first :])

    def begin_write(self) -> None:
        """Record that a write of the `unwritten` entries has begun."""
        self._writes.append(self.last_index if self._unwritten_from <= self.last_index else 0)
        self._unwritten_from = self.last_index + 1

    def cancel_write(self) -> None:
        """Undo the last `begin_write`, which had no entries to write."""
        self._writes.pop()

    def written(self) -> None:
        """Record that the oldest write in progress has reached the disk."""
        self.durable_index = max(self.durable_index, self._writes.popleft())
        self._drop_old()

    def holds(self, entries: Sequence[LogEntry]) -> bool:
        """Return whether these entries, which were read from disk, are still in the log."""
        return all(self.term(entry.index) == entry.term for entry in entries)

    def _drop_old(self) -> None:
        if self._recent_bytes <= self._recent_bytes_max:
            return
        # One eighth below the bound, so that the list is not shifted for every entry.
        target = self._recent_bytes_max - self._recent_bytes_max // 8
        count = 0
        for entry in self._recent:
            if self._recent_bytes <= target or entry.index > self.durable_index:
                break
            self._recent_bytes -= entry.size_bytes
            count += 1
        del self._recent[:count]
        self._recent_first += count


class Membership:
    """The history of Raft configurations in the log. The newest is in effect, whether it is committed or not.

    If its entry is removed, the previous configuration takes effect again, so all are kept since the last applied one.
    Voters change one at a time, so that any majority before a change overlaps with any majority after it.
    """

    def __init__(self, history: Sequence[tuple[int, Configuration]]) -> None:
        if not history or [index for index, _ in history] != sorted({index for index, _ in history}):
            raise ValueError("internal error: the list of Raft configurations is empty or not sorted by index")
        self._history = list(history)

    @property
    def current(self) -> Configuration:
        """The configuration in effect."""
        return self._history[-1][1]

    @property
    def current_index(self) -> int:
        """The log index of the current configuration."""
        return self._history[-1][0]

    @property
    def voters_index(self) -> int:
        """The index of the last entry that changed the voters."""
        position = len(self._history) - 1
        while position > 0 and self._history[position - 1][1].voters == self.current.voters:
            position -= 1
        return self._history[position][0]

    def at(self, index: int) -> tuple[int, Configuration] | None:
        """Return the index and content of the configuration in effect at `index`, or None if it was compacted."""
        return next((one for one in reversed(self._history) if one[0] <= index), None)

    def possible_voters(self, commit_index: int) -> set[bytes]:
        """Return the voters of the last committed configuration and of all newer configurations."""
        possible: set[bytes] = set()
        for index, configuration in reversed(self._history):
            possible.update(configuration.voters)
            if index <= commit_index:
                break
        return possible

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Add the configurations contained in newly appended log entries."""
        for entry in entries:
            if entry.kind == CONFIGURATION:
                self._history.append((entry.index, Configuration.decode(entry.data)))

    def truncate_from(self, index: int) -> None:
        """Roll back the configurations at `index` and later, whose entries were removed from the log."""
        while self._history[-1][0] >= index:
            if len(self._history) == 1:
                raise AssertionError(
                    f"internal error: tried to truncate the Raft log from index {index}, which would remove the"
                    f" configuration at index {self._history[0][0]} that is already applied"
                )
            self._history.pop()

    def compact(self, index: int) -> None:
        """Drop the configurations that cannot take effect again now that the log is compacted up to `index`.

        The oldest known configuration is kept even if it is newer than `index`. That can happen after a restart, when
        it was read from the catalog.
        """
        older = sum(one[0] <= index for one in self._history)
        self._history = self._history[max(0, older - 1) :]

    def install(self, index: int, base: tuple[int, Configuration], *, keep: bool) -> None:
        """Restart the history from `base`, the configuration in a snapshot that ends at `index`.

        `keep` is true if the log keeps its entries after `index`. If `base` has no voters, no entry up to `index` has
        changed them, and the initial configuration is in effect.
        """
        initial = self._history[0]
        self._history = [
            base if base[1].voters else initial,
            *(one for one in self._history if keep and one[0] > index),
        ]

    def check_next(self, wanted: Configuration) -> bool:
        """Return whether `wanted` changes the voters. Raises InvalidInput if it has none, or changes more than one."""
        if not wanted.voters:
            raise InvalidInput("a Raft configuration needs at least one voter")
        changed = set(wanted.voters) ^ set(self.current.voters)
        if len(changed) > 1:
            raise InvalidInput(
                f"cannot add or remove {len(changed)} Raft voters at once; they must change one at a time"
            )
        return bool(changed)

    def reached_by_majority(self, value: Callable[[bytes], int]) -> int:
        """Return the highest `value` that a majority of the voters has reached, or 0 if there are no voters."""
        reached = sorted((value(voter) for voter in self.current.voters), reverse=True)
        return reached[len(reached) // 2] if reached else 0

    def is_majority(self, agrees: Callable[[bytes], bool]) -> bool:
        """Return whether `agrees` is true for more than half of the voters. Returns False if there are no voters."""
        return self.reached_by_majority(lambda voter: 1 if agrees(voter) else 0) == 1
