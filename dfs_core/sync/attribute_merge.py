"""Merge the permissions and the mtime of a file, separately from its content.

The sync base has each attribute twice: as it was stored, and as it was on this disk. The two may differ, because of a
umask or a file system that cannot keep the attribute. Each side is compared only with its own earlier value, so such a
difference is never taken for a change by the user.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Container
from typing import NamedTuple, cast

from dfs_core.client.local_files.found_files import Found, PackedStat, has_mtime, mtime_of
from dfs_core.client.tree import FOLDER_MODE
from dfs_core.model.history.file_version import stored_mode
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

_FILE_MODE = 0o644


class Modes(NamedTuple):
    """The modes that a file should have after a sync: its `st_mode` on this disk, and the mode of its version."""

    disk: int
    stored: int


class OutdatedSides(NamedTuple):
    """The sides that need a new version of a file only because of its attributes. The disk is updated first."""

    disk: bool
    cluster: bool


def merge_modes(pair: Pair, base: SyncBaseEntry | None, direction: Direction) -> Modes:
    """Return the modes for a file that exists on disk. A stored mode of 0 means unknown, and changes nothing."""
    _, found, entry = pair
    assert found is not None
    local = found.facts.st_mode
    if base is not None and stat.S_IFMT(base.mode) != stat.S_IFMT(local):
        base = None
    local_changed = base is None or base.mode != local
    own = stored_mode(local) if base is None or local_changed else base.last_stored_mode
    if entry is None or direction is Direction.UP or (base is not None and base.is_newer_than(entry)):
        return Modes(local, own)
    if stat.S_ISLNK(local) or stat.S_ISLNK(entry.mode):
        return Modes(local, own)
    stored_changed = bool(entry.mode) and (
        base is None or _bits(local, entry.mode) != _bits(local, base.last_stored_mode)
    )
    if base is None:
        return Modes(_without_widening(local, entry.mode) if entry.mode else local, entry.mode)
    if not local_changed and not stored_changed:
        return Modes(local, entry.mode)
    if direction is Direction.DOWN or not local_changed:
        return Modes(_with_bits(local, entry.mode) if entry.mode else local, entry.mode)
    if not stored_changed:
        return Modes(local, own)
    # Both sides changed the mode: the owner gets what either side allows, and other users only what both allow.
    merged = _with_bits(local, local & entry.mode | (local | entry.mode) & stat.S_IRWXU)
    return Modes(merged, stored_mode(merged))


def _bits(local: int, mode: int) -> int:
    """Return the bits of `mode` that a download sets on a file of the type of `local`."""
    return mode & (0o7777 if stat.S_ISDIR(local) else 0o777)


def _with_bits(local: int, mode: int) -> int:
    return local ^ _bits(local, local) | _bits(local, mode)


def _without_widening(local: int, stored: int) -> int:
    """Return `local` with the permissions of `stored`, unless those would give other users new access."""
    widens = stored & ~local & (0o077 if stat.S_ISDIR(local) else 0o066)
    return _with_bits(local, stored & (local | ~0o077) if widens else stored)


def outdated_sides(pair: Pair, base: SyncBaseEntry | None, direction: Direction) -> OutdatedSides:
    """Return the sides that need other attributes. The file must exist on both sides."""
    _, found, entry = pair
    assert found is not None and entry is not None
    local, modes = found.facts.st_mode, merge_modes(pair, base, direction)
    on_disk = modes.disk != local
    in_cluster = not stat.S_ISLNK(local) and _bits(local, modes.stored) != _bits(local, entry.mode)
    if not entry.mode and (base is None or base.mode == local):
        in_cluster = False
    if stat.S_ISDIR(local) or has_mtime(found, entry):
        return OutdatedSides(on_disk, in_cluster)
    local_touched = base is None or base.mtime_ns != mtime_of(found.facts)
    stored_touched = base is None or base.last_stored_mtime_ns != entry.mtime_ns
    if not local_touched and not stored_touched:
        return OutdatedSides(on_disk, in_cluster)
    if direction is Direction.BOTH:
        local_wins = not stored_touched or (base is not None and base.is_newer_than(entry))
    else:
        local_wins = direction is Direction.UP
    return OutdatedSides(False, True) if local_wins else OutdatedSides(True, in_cluster)


def mode_to_record(pair: Pair, base: SyncBaseEntry | None, direction: Direction) -> int:
    """Return the `st_mode` to record after a download that keeps a local change of the mode, or 0 if there is none.

    The result differs from the mode on disk, so that the next comparison still finds the change and uploads it.
    """
    modes = merge_modes(pair, base, direction)
    if base is None or pair.entry is None or _bits(modes.disk, modes.stored) == _bits(modes.disk, pair.entry.mode):
        return 0
    return base.mode if base.mode != modes.disk else _with_bits(modes.disk, pair.entry.mode)


def with_mode(found: Found, mode: int) -> Found:
    """Return `found` as if the file had this `st_mode`."""
    return found._replace(facts=cast("os.stat_result", PackedStat.of(found.facts, mode)))


def with_usual_mode(found: Found, devices: Container[int]) -> Found:
    """Return `found` with the usual permissions, if it is on one of `devices`, which do not store permissions."""
    return with_mode(found, usual_mode(found.facts.st_mode)) if found.facts.st_dev in devices else found


def usual_mode(mode: int) -> int:
    """Return the `st_mode` that the umask 022 gives a new file of the same type as `mode`."""
    return mode if stat.S_ISLNK(mode) else stat.S_IFMT(mode) | (FOLDER_MODE if stat.S_ISDIR(mode) else _FILE_MODE)
