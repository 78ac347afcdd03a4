"""Decide which changes of a pass are a disaster. This module does no I/O; `guard_evidence` gathers the facts.

- Most files of the folder, or a large number, are *spoiled* within a short time: emptied, set back, or replaced by
  symlinks. An older copy also lacks the newer files, so deletions among files that were set back belong to it.
- None or hardly any of the files that both sides had are left.
- A symlink has replaced a directory whose files still exist behind it.

The user's limit for deletions replaces the last two rules, unless the side that lacks the files was *emptied*: it has
no file left outside names with a leading dot. A script sets its limit once, and cannot mean that.

A backup also asks about each foreign file that it would remove (`foreign_files`). These count in none of the rules.
A first sync asks about every removal (`first_removals`).

A spoiled file that is held stays held until the user answers or repairs it.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from dfs_core.client.filename_key_mapping import is_below
from dfs_core.sync.observe.tree_overlap import MASS_DELETION_MIN
from dfs_core.sync.plan.losses import Loss

LARGE_NUMBER = 1000
_FEW_FILES = 2  # losing this many synced files is ordinary, even if they are all that the folder has


@dataclass(frozen=True)
class Deletions:
    """The files that one side has lost, and that the plan would delete on the other."""

    keys: Collection[str] = ()
    counted: Collection[str] = ()  # without what git has tidied up, and what was confirmed on another machine
    unconfirmed: Collection[str] = ()  # those of `counted` that an earlier run has asked about
    hardly_any_left: bool = False
    were_synced: bool = True  # a two-way sync has seen each of them on both sides
    were_never_stored: bool = False  # such local files are kept anyway
    are_replaced: bool = False  # that side has at least as many new files
    tidied: int = 0  # how many of `keys` git has tidied up
    is_emptied: bool = False  # without them, that side has no file outside names with a leading dot

    def exceed(self, limit: int) -> bool:
        return len(self.keys) - self.tidied > limit


@dataclass(frozen=True)
class Evidence:
    """What one pass would take away, and what earlier passes have seen. All strings are keys."""

    files: int = 0  # in the folder at the last sync; those in `.git` would outnumber the work of a project
    new_files: int = 0
    spoiled: Mapping[str, Loss] = field(default_factory=dict)
    checked_out: Collection[str] = ()  # files that were set back, probably by git
    recently_spoiled: int = 0  # other files, which were too few to be held
    missing_here: Deletions = Deletions()
    missing_there: Deletions = Deletions()
    below_symlinks: Collection[str] = ()  # missing files whose directory has become a symlink
    behind_symlinks: Collection[str] = ()  # those of them whose directory still exists behind it
    waiting: Mapping[str, Loss] = field(default_factory=dict)  # what the last pass has held
    long_waiting: Collection[str] = ()  # those of them that were spoiled too long ago to explain a new deletion


@dataclass(frozen=True)
class Findings:
    """The files that need the user's confirmation, by the rule that found them."""

    damaged: Mapping[str, Loss]  # the spoiled files, and those that a restore has deleted
    restored_folder: str  # the innermost folder that has all files that were set back, if any
    deleted: Mapping[str, Loss]
    linked: Collection[str]


def decide(evidence: Evidence, max_delete: int | None = None, *, is_answer: bool = False) -> Findings:
    """Apply the rules. `max_delete` is the user's limit for deletions; with `is_answer`, it was given for this run."""
    here = _deletions_to_confirm(evidence.missing_here, max_delete, is_answer=is_answer)
    there = _deletions_to_confirm(evidence.missing_there, max_delete, is_answer=is_answer)
    deleted = dict.fromkeys(here, Loss.MISSING_HERE) | dict.fromkeys(there, Loss.MISSING_THERE)
    linked = _linked(evidence) if max_delete is None else ()
    is_wiped = bool(here) and max_delete is None
    if not is_wiped and not _is_spoiled(evidence):
        return Findings({}, "", deleted, linked)
    set_back = [key for key, loss in evidence.spoiled.items() if loss is Loss.SET_BACK]
    if not set_back:
        return Findings(evidence.spoiled, "", deleted, linked)
    folder = posixpath.commonpath([posixpath.dirname(key) for key in set_back])
    is_running = any(key not in evidence.long_waiting for key in set_back)
    damaged = {**_side_effects(evidence, folder, is_running=is_running), **evidence.spoiled}
    return Findings(damaged, folder, deleted, linked)


def mass_deletion(gone: Deletions) -> Collection[str]:
    """Return those of the deletions of one side that look like an accident."""
    if len(gone.counted) <= _FEW_FILES and gone.were_synced:
        return gone.unconfirmed
    if len(gone.counted) < MASS_DELETION_MIN and (gone.were_never_stored or gone.are_replaced):
        return ()
    return gone.counted if gone.hardly_any_left else gone.unconfirmed


def needs_answer_despite_limit(gone: Deletions) -> bool:
    """Return whether these deletions leave their side emptied, and are more than a folder's last few files."""
    return gone.is_emptied and bool(mass_deletion(replace(gone, hardly_any_left=True, are_replaced=False)))


def _deletions_to_confirm(gone: Deletions, max_delete: int | None, *, is_answer: bool) -> Collection[str]:
    if max_delete is None:
        return mass_deletion(gone)
    if gone.exceed(max_delete):
        return gone.keys
    return gone.counted if not is_answer and needs_answer_despite_limit(gone) else ()


def _is_disaster(count: int, files: int) -> bool:
    return count >= LARGE_NUMBER or (count > _FEW_FILES and 2 * count > files)


def _is_spoiled(evidence: Evidence) -> bool:
    if any(key in evidence.waiting and not evidence.waiting[key].is_deletion for key in evidence.spoiled):
        return True
    # The rotation of logs adds a file for each one that it empties, so it never affects most of the folder.
    emptied = sum(loss is Loss.EMPTIED for loss in evidence.spoiled.values())
    files = evidence.files + min(emptied, evidence.new_files)
    return _is_disaster(len(evidence.spoiled) + evidence.recently_spoiled, files)


def _side_effects(evidence: Evidence, folder: str, *, is_running: bool) -> dict[str, Loss]:
    """Return the changes that are ordinary by themselves, but belong to the restore of `folder`."""
    changes = dict.fromkeys(evidence.missing_here.keys, Loss.MISSING_HERE)
    changes |= dict.fromkeys(evidence.checked_out, Loss.SET_BACK)
    return {
        key: loss for key, loss in changes.items() if key in evidence.waiting or (is_running and is_below(key, folder))
    }


def _linked(evidence: Evidence) -> set[str]:
    linked = {key for key in evidence.missing_here.keys if evidence.waiting.get(key) is Loss.BEHIND_SYMLINK}
    if _is_disaster(len(evidence.below_symlinks), evidence.files):
        return linked.union(evidence.below_symlinks)
    return linked.union(evidence.behind_symlinks)
