"""Keep the table `link_state` current, by applying `link_rule.py` to each change at the path of a link.

A link thus pauses in the same transaction that empties its path, on every node, and no later expiry of the history can
undo that. The table has the paths in plain text, so a purge ends a link in its own transaction too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from dfs_core.catalog import link_rule
from dfs_core.catalog.access_rows import delete_access
from dfs_core.catalog.apply_context import ApplyContext, require, require_level, require_valid
from dfs_core.catalog.link_queries import path_exists
from dfs_core.catalog.link_rule import LinkState
from dfs_core.catalog.schema import ACCESS, LINK_STATE, Rows
from dfs_core.encoding.commands import Outcome, PauseLink, TrackLink
from dfs_core.errors import Refused
from dfs_core.model.copies.layout import LEVEL_LINK_STATES
from dfs_core.model.ids import check_key
from dfs_core.model.shared_links import is_link_id

_CREATED_MS = ACCESS.names.index("stored_ms")


def track_link(context: ApplyContext, command: TrackLink) -> Outcome:
    """Begin to track a link, or resume a paused one."""
    require_level(context, LEVEL_LINK_STATES)
    require(is_link_id(command.link_id), "malformed command: this is not the id of a link")
    require_valid(lambda: check_key(command.path.removesuffix("/")))
    rows = context.rows
    record = rows.get(ACCESS, command.link_id)
    if record is None:
        raise Refused("missing", "there is no such link")
    if not path_exists(rows.execute, command.path, or_in_history=not command.accepts):
        raise Refused("missing", "nothing is stored at the path of this link")
    before = rows.get(LINK_STATE, command.link_id)
    if before is not None and not (command.accepts and LinkState(*before[2:]).is_paused):
        return context.applied()
    if command.accepts:
        state = LinkState(since=rows.counter("version"))
    else:
        state = link_rule.from_history(rows.execute, command.path, record[_CREATED_MS])
    rows.put(LINK_STATE, (command.link_id, command.path, *state))
    rows.count(LINK_STATE.name, int(before is None))
    return context.applied()


def pause_link(context: ApplyContext, command: PauseLink) -> Outcome:
    require_level(context, LEVEL_LINK_STATES)
    rows = context.rows
    if (row := rows.get(LINK_STATE, command.link_id)) is not None:
        id_, path, *values = row
        state = LinkState(*values)
        _update(rows, id_, path, state, link_rule.after_replacement(state, rows.counter("version")))
    return context.applied()


def row_added(rows: Rows, key: str, number: int) -> None:
    """Update the links that cover `key`, which has got a new version or tombstone."""
    for id_, path, state in _links_over(rows, key):
        row = link_rule.version_row(rows.execute, key, number)
        _update(rows, id_, path, state, link_rule.after_change(rows.execute, path, state, row, _keys_at(rows, path)))


def rolled_back(rows: Rows, key: str, deleted: int) -> None:
    """Update the links that cover `key`, whose earlier version is current again since its row `deleted` is gone."""
    newest = rows.counter("version")
    for id_, path, state in _links_over(rows, key):
        after = link_rule.after_rollback(path, state, key, _keys_at(rows, path), deleted=deleted, newest=newest)
        _update(rows, id_, path, state, after)


def rows_purged(rows: Rows, keys: Iterable[str]) -> None:
    """Pause the links whose paths a purge of rows of `keys` has emptied, and end those that have no history left."""
    for key in keys:
        for id_, path, state in _links_over(rows, key):
            if not path_exists(rows.execute, path, or_in_history=True):
                delete_access(rows, id_)
            elif not state.is_paused and not path_exists(rows.execute, path, or_in_history=False):
                _update(rows, id_, path, state, LinkState(state.since, until=rows.counter("version")))


def _links_over(rows: Rows, key: str) -> list[tuple[str, str, LinkState]]:
    """Return the id, the path and the state of each link to `key` or to a folder that contains it."""
    if not rows.counter(LINK_STATE.name):
        return []
    paths = [key, *(key[: at + 1] for at, character in enumerate(key) if character == "/")]
    query = f"SELECT * FROM link_state WHERE path IN ({', '.join('?' * len(paths))})"
    return [(id_, path, LinkState(*state)) for id_, path, *state in rows.execute(query, paths)]


def _keys_at(rows: Rows, path: str) -> Iterator[str]:
    where, values = link_rule.at_path(path)
    for (key,) in rows.execute(f"SELECT key FROM current WHERE {where}", values):
        yield key


def _update(rows: Rows, id_: str, path: str, before: LinkState, after: LinkState) -> None:
    if after != before:
        rows.replace(LINK_STATE, (id_, path, *before), (id_, path, *after))
