"""Count the files of a synced folder that are on both sides, and those that are not in sync yet.

A file is pending from the plan that finds it until it is done, or until a later plan no longer has a step for it. The
figures therefore do not depend on when a step is carried out: in its pass, beside later passes, or after an answer.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from itertools import islice
from typing import NamedTuple

import msgspec

from dfs_core.sync.observe.new_files import NewFiles
from dfs_core.sync.plan.steps import HoldReason, Step, SyncAction, transfer_size
from dfs_core.sync.service.state import LISTED_MAX, FolderState, PendingFile
from dfs_core.sync.sync import PlannedScope
from dfs_core.sync.sync_reports import SyncOutcome
from dfs_core.sync.tree_diff import is_at_or_below

_HELD = "held"  # the `act` of a file that waits for the user's answer
_NEEDS_ANSWER = (HoldReason.CONFIRMATION, HoldReason.MISSING_DISK, HoldReason.WAS_EXCLUDED)
_LEFT_OUT = (HoldReason.WITHHELD_LINK, HoldReason.EXCLUDED)
_NO_CHANGES = (SyncAction.NONE, SyncAction.AGREE, SyncAction.KEEP)
_RENAMES = (SyncAction.RENAME_KEY, SyncAction.RENAME_FILE)
_TRANSFERS = ("store", "retrieve", "conflict")


class _Entry(NamedTuple):
    file: PendingFile
    is_counted: bool  # it is among `FileTally._files`, because both sides have it, or had it at the last sync
    is_missing: bool  # it is counted, but one side no longer has it


class FileTally:
    """The figures of one synced folder."""

    def __init__(self, files: int) -> None:
        """`files` is the number of files on both sides, which holds until the whole folder is compared."""
        self._files = files
        self._root = ""
        self._pending: dict[str, _Entry] = {}  # by key
        self._packed = NewFiles.empty()  # the new files whose batch has not begun
        self._done_while_comparing: set[str] | None = None  # the keys of background transfers; None after the plan

    @property
    def has_work(self) -> bool:
        """Whether a file is pending that needs no answer."""
        return bool(self._packed.file_count) or any(one.file.act != _HELD for one in self._pending.values())

    def comparison_begins(self) -> None:
        self._done_while_comparing = set()

    def planned(self, scope: PlannedScope, steps: Iterable[Step]) -> None:
        """Replace the pending files among the compared keys by those of `steps`."""
        earlier, done, compared = self._pending, self._done_while_comparing or (), set(scope.keys)
        self._root, self._packed, self._done_while_comparing = scope.root, scope.new_files, None
        self._pending = {key: one for key, one in earlier.items() if not is_at_or_below(key, compared)}
        just_done = 0
        for step in steps:
            key = step.pair.key
            if not step.is_held_for(HoldReason.IN_FLIGHT):
                self._pending.update(self._entries([step]))
            elif key in earlier:
                self._pending[key] = earlier[key]
            else:
                just_done += key in done
        if scope.is_whole:
            self._files = scope.same + just_done + sum(one.is_counted for one in self._pending.values())

    def batch_begins(self, steps: Iterable[Step]) -> None:
        self._pending.update(self._entries(steps))

    def done(self, outcome: SyncOutcome) -> None:
        if outcome.act == "conflict":  # its download follows
            return
        entry = self._pending.pop(outcome.key, None)
        is_counted = entry is not None and entry.is_counted
        if outcome.act in ("store", "retrieve"):
            self._files += not is_counted
            if self._done_while_comparing is not None:
                self._done_while_comparing.add(outcome.key)
        elif outcome.act in ("remove", "delete"):
            self._files -= is_counted

    def keep_only(self, keys: Container[str]) -> None:
        """Forget the pending files that are neither held nor among `keys`. Some steps end without a report."""
        self._pending = {key: one for key, one in self._pending.items() if key in keys or one.file.act == _HELD}

    def applied_to(self, state: FolderState, moved_bytes: int) -> FolderState:
        """Return `state` with the figures. `moved_bytes` have been transferred of the files that are not done yet."""
        entries, packed = self._pending.values(), self._packed
        size = sum(one.file.size for one in entries if one.file.act in _TRANSFERS)
        return msgspec.structs.replace(
            state,
            files=max(self._files - sum(one.is_missing for one in entries), 0),
            pending_files=len(entries) + packed.file_count,
            pending_bytes=max(size + packed.local.total_bytes + packed.stored.total_bytes - moved_bytes, 0),
            pending=tuple(one.file for one in islice(entries, LISTED_MAX)),
        )

    def _entries(self, steps: Iterable[Step]) -> Iterator[tuple[str, _Entry]]:
        for step in steps:
            if step.is_folder or step.intended in _NO_CHANGES or step.is_held_for(*_LEFT_OUT):
                continue
            key, found, entry = step.pair
            act = "rename" if step.intended in _RENAMES else step.intended.value
            is_download = act in ("retrieve", "conflict")
            size = entry.size if is_download and entry is not None else transfer_size(step)
            act = _HELD if step.is_held_for(*_NEEDS_ANSWER) else act
            stored_ms = entry.stored_ms if act == "store" and entry is not None else 0
            name = key.removeprefix(f"{self._root}/")
            file = PendingFile(act, name, size, stored_ms)
            is_on_both_sides = act == "rename" or (found is not None and entry is not None)
            is_missing = not is_on_both_sides and _was_shared(step)
            yield key, _Entry(file, is_on_both_sides or is_missing, is_missing)


def _was_shared(step: Step) -> bool:
    return step.base is not None and bool(step.base.shared)
