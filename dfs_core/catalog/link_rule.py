"""The rule that decides whether the thing at a link's path is still the file or folder that was shared.

A link pauses when its path becomes empty. It resumes by itself only if content that it has shown returns there, or if a
file's name is filled again within REFILL_MS, which is how editors save. Overwriting a file is an edit.

`apply_links.py` applies the rule to each change in the log, so these functions must be deterministic, and a change to
them needs a new feature level. If the history has lost what a link has shown, the link stays paused.

Each `after_` function takes a link's `LinkState` and returns the next one. Version numbers grow across the whole
cluster, so a state uses them as points in time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from dfs_core.catalog.listing import key_range
from dfs_core.db.connection import Cursor
from dfs_core.model.shared_links import REFILL_MS

_COLUMNS = "key, number, removed, size, mtime_ns, content_token, stored_ms, log_ms, log_index"

Execute = Callable[[str, tuple[Any, ...]], Cursor]


class LinkState(NamedTuple):
    """A link has shown the versions that were current at some time between the version numbers `since` and `until`."""

    since: int
    until: int = 0  # 0 while the link works
    paused_log_ms: int = 0  # when the pause began, by the log's time; 0 if the pause has no grace period (REFILL_MS)
    paused_wall_ms: int = 0  # the same by the wall clock
    had_other: int = 0  # 1 if something that was not shared has been at the path during this pause

    @property
    def is_paused(self) -> bool:
        return self.until > 0


class VersionRow(NamedTuple):
    """The columns of a version or tombstone that the rule needs."""

    key: str
    number: int
    removed: int
    size: int
    mtime_ns: int
    content_token: bytes  # equal for equal content
    stored_ms: int
    log_ms: int
    log_index: int


def at_path(path: str) -> tuple[str, tuple[str, ...]]:
    """Return the SQL condition, with its parameters, for the keys of a file, or of a folder with a slash at its end."""
    return key_range(path, "") if path.endswith("/") else ("key = ?", (path,))


def version_row(execute: Execute, key: str, number: int) -> VersionRow:
    (row,) = execute(f"SELECT {_COLUMNS} FROM version WHERE key = ? AND number = ?", (key, number))
    return VersionRow(*row)


def after_change(execute: Execute, path: str, state: LinkState, row: VersionRow, keys: Iterable[str]) -> LinkState:
    """Return the state after `row` was added at the link's path, where `keys` now exist."""
    if not state.is_paused:
        if row.removed and _is_empty(keys):
            return LinkState(state.since, until=row.number, paused_log_ms=row.log_ms, paused_wall_ms=row.stored_ms)
        return state
    if row.removed:
        return state
    is_file = not path.endswith("/")
    if is_file and _is_in_grace_period(state, row):
        return LinkState(since=state.since)
    if _has_shown(execute, path, state, row) and _is_alone(row.key, keys):
        return _resumed(state, row.number)
    return _paused_by_other_content(state.since, state.until)


def after_rollback(
    path: str, state: LinkState, key: str, keys: Iterable[str], *, deleted: int, newest: int
) -> LinkState:
    """Return the state after deleting the row `deleted` has made an earlier version of `key` current again.

    `newest` is the cluster's newest version number.
    """
    was_shown = state.since < deleted <= (state.until or newest)
    if not state.is_paused:
        if was_shown or path.endswith("/"):
            return state
        return _paused_by_other_content(state.since, until=newest)
    if was_shown and _is_alone(key, keys):
        return _resumed(state, newest)
    return _paused_by_other_content(state.since, state.until)


def after_replacement(state: LinkState, newest: int) -> LinkState:
    """Return the state once a sync has announced that another file or folder takes the name, with no grace period."""
    return LinkState(state.since, until=state.until or newest, had_other=state.had_other)


def from_history(execute: Execute, path: str, created_ms: int) -> LinkState:
    """Return the state of a link whose changes were not tracked, as far as the history still has them."""
    where, values = at_path(path)
    query = f"SELECT number FROM current CROSS JOIN version USING (key, number) WHERE {where} AND stored_ms <= ?"
    older_than_link = execute(f"{query} ORDER BY key LIMIT 1", (*values, created_ms)).fetchall()
    if older_than_link:  # a version from before the link is still current, so the path was never empty
        ((number,),) = older_than_link
        return LinkState(since=number)
    # Replay the history of the path. The rule applies from the first row after the link's creation.
    keys: set[str] = set()
    state = LinkState(since=1, until=1)  # paused, in case the history does not reach back to the link's creation
    link_exists = False
    for row in map(VersionRow._make, execute(f"SELECT {_COLUMNS} FROM version WHERE {where} ORDER BY number", values)):
        if row.removed:
            keys.discard(row.key)
        else:
            keys.add(row.key)
        link_exists = link_exists or row.stored_ms > created_ms
        if link_exists:
            state = after_change(execute, path, state, row, keys)
        elif keys:
            state = LinkState(since=row.number)
        else:
            state = LinkState(since=row.number, until=row.number)
    return state


def _resumed(state: LinkState, newest: int) -> LinkState:
    """Return the state of a link that works again. The versions of another file must never count as shown."""
    return LinkState(since=newest if state.had_other else state.since)


def _paused_by_other_content(since: int, until: int) -> LinkState:
    """Return the state of a link whose path has something that was not shared. The grace period is then over."""
    return LinkState(since, until, had_other=1)


def _is_in_grace_period(state: LinkState, row: VersionRow) -> bool:
    # Log time stands still while the cluster is off, and the clocks of the nodes can be wrong, so both must agree.
    log_gap_ms = row.log_ms - state.paused_log_ms
    wall_gap_ms = abs(row.stored_ms - state.paused_wall_ms)
    return state.paused_wall_ms > 0 and max(log_gap_ms, wall_gap_ms) <= REFILL_MS


def _shown_versions(execute: Execute, state: LinkState, key: str) -> Iterator[VersionRow]:
    """Yield the versions of `key` that were replaced or removed while the link worked."""
    query = f"SELECT {_COLUMNS} FROM version WHERE key = ? AND number <= ? ORDER BY number DESC"
    for position, row in enumerate(map(VersionRow._make, execute(query, (key, state.until)))):
        was_replaced = position > 0  # by the row before, which is newer
        if was_replaced and not row.removed:
            yield row
        if row.number <= state.since:
            return


def _has_shown(execute: Execute, path: str, state: LinkState, row: VersionRow) -> bool:
    """Return whether `row` has content that the link has shown under the same key.

    Empty files are all equal, and many folders have the same desktop.ini or LICENSE. Such content must therefore also
    have the same date, as it does after Undo, a restore or a rename.
    """
    needs_date = path.endswith("/") or not row.size
    ((rotated_at,),) = execute("SELECT coalesce(max(log_index), 0) FROM secret_epoch WHERE number > 1", ())
    for shown in _shown_versions(execute, state, row.key):
        has_same_date = row.mtime_ns != 0 and (shown.size, shown.mtime_ns) == (row.size, row.mtime_ns)
        if shown.content_token == row.content_token:
            if has_same_date or not needs_date:
                return True
        elif has_same_date and shown.log_index < rotated_at:  # a rotation of the cluster's secret changes the tokens
            return True
    return False


def _is_empty(keys: Iterable[str]) -> bool:
    return next(iter(keys), None) is None


def _is_alone(key: str, keys: Iterable[str]) -> bool:
    """Return whether the path has only `key`. A file that returns into a new folder must not expose that folder."""
    return all(each == key for each in keys)
