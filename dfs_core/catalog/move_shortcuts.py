"""Remember the results of long walks through the table `move`, so that the next query does not repeat them.

No index leads from an old name to the end of a chain of renames, or past the stretches that have left a key. A command
that asks about each of 10,000 renames would otherwise read all of them each time.

A shortcut never changes a result, so nodes that know different ones still apply the log identically. Only long walks
are remembered, so files with a few renames take no memory.
"""

from __future__ import annotations

from typing import NamedTuple

from dfs_core.model.history.file_history import Move

LONG_WALK = 8  # moves


class KeyEndings(NamedTuple):
    """Which move took each row of a key: the rows above `bounds[i - 1]` and up to `bounds[i]` went with `moves[i]`."""

    bounds: list[int]
    moves: list[Move | None]


class MoveShortcuts:
    """The shortcuts for one state of the table `move`. Whoever changes the table must report that, or discard them."""

    def __init__(self, later_moves: dict[int, Move] | None = None) -> None:
        # By the number of a move: a much later move of the same file, which may have been deleted or redirected since.
        # These stay valid until a chain is cut (`moves.CHAINS_CUT`).
        self.later_moves: dict[int, Move] = {} if later_moves is None else later_moves
        self.endings: dict[str, KeyEndings] = {}
        # By key: the unfinished stretch has no row and no arrival above the first number and up to the second.
        self.vacant_ranges: dict[str, tuple[int, int]] = {}

    def move_added(self, move: Move) -> None:
        self.endings.pop(move.key, None)

    def move_deleted(self, move: Move, *, leaves_rows: bool) -> None:
        """Forget what depends on `move`. With `leaves_rows`, the rows of its stretch return to its key."""
        self.later_moves.pop(move.number, None)
        self.endings.pop(move.key, None)
        if leaves_rows:
            self.vacant_ranges.pop(move.key, None)

    def move_redirected(self, move: Move) -> None:
        self.endings.pop(move.key, None)

    def chain_cut(self) -> None:
        self.later_moves.clear()


class VacantRange:
    """Uses and renews the entry of `vacant_ranges` during one walk down the unfinished stretch of a key."""

    def __init__(self, ranges: dict[str, tuple[int, int]], key: str) -> None:
        self._ranges, self._key = ranges, key
        self._known = ranges.get(key, (0, 0))
        self._top = 0  # where the spans begin that the walk has passed without finding anything between them
        self._spans = 0

    def pass_span(self, number: int, start: int) -> int:
        """Note that the walk passes the span of a move, and return the number at which it continues."""
        self._top = self._top or number
        self._spans += 1
        bottom, top = self._known
        if bottom < start <= top:
            self._spans += LONG_WALK
            return bottom
        return start

    def end(self, bottom: int) -> None:
        """Note that the walk has found nothing from the first span that it passed down to `bottom`."""
        if self._spans > LONG_WALK:
            self._ranges[self._key] = (bottom, self._top)
        self._top = self._spans = 0
