"""Read the records of the drive's links (`model/shared_links.py`)."""

from __future__ import annotations

from typing import NamedTuple

from dfs_core.catalog.link_rule import Execute, LinkState, at_path, from_history
from dfs_core.catalog.listing import prefix_upper_bound
from dfs_core.db.connection import SqliteConnection
from dfs_core.model.shared_links import ID_PREFIX, LINK

_SELECT = """
    SELECT link.access_key_id, issuer.name, issuer.access_key_id, link.stored_ms, CAST(granted.prefix AS INTEGER),
        link.epoch, given_secret.sealed
    FROM access AS link
    CROSS JOIN granted ON granted.subject = CAST(link.access_key_id AS BLOB)
    CROSS JOIN given_secret ON given_secret.access_key_id = link.access_key_id
    CROSS JOIN access AS issuer ON issuer.access_key_id = CAST(granted.made_by AS TEXT)
    WHERE link.access_key_id >= ? AND link.access_key_id < ? AND granted.can = ?
    ORDER BY link.stored_ms DESC, link.access_key_id
"""


class LinkRecord(NamedTuple):
    id: str
    issuer: str
    issuer_id: str
    created_ms: int
    expires_ms: int
    epoch: int  # of the cluster secret from which the link's secret is derived
    sealed_path: bytes


def links(connection: SqliteConnection, id_start: str = ID_PREFIX) -> list[LinkRecord]:
    """Return the links whose ids begin with `id_start`, newest first, including those that have expired."""
    return [LinkRecord(*row) for row in connection.execute(_SELECT, (id_start, prefix_upper_bound(id_start), LINK))]


def link_state(connection: SqliteConnection, id_: str, path: str, *, has_table: bool) -> LinkState | None:
    """Return the state of a link, or None if it has no record. An untracked link is judged by the history."""
    if has_table:
        for _, _, *state in connection.execute("SELECT * FROM link_state WHERE id = ?", (id_,)).fetchall():
            return LinkState(*state)
    found = links(connection, id_)
    return from_history(connection.execute, path, found[0].created_ms) if found else None


def path_exists(execute: Execute, path: str, *, or_in_history: bool) -> bool:
    """Return whether a file, or a folder with a slash at its end, exists now.

    With `or_in_history`, the versions that a deletion or a move has left at the path count too.
    """
    table = "version" if or_in_history else "current"
    where, values = at_path(path)
    return bool(execute(f"SELECT 1 FROM {table} WHERE {where} LIMIT 1", values).fetchall())
