"""Find the files to which each number of copies applies (see `folder_target_copies.py`).

A number applies to the keys of its folder, except those of subfolders with their own. These keys form a few ranges, so
the cost of a query depends on the number of such folders, not on the number of files.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator
from itertools import pairwise

from dfs_core.catalog.folder_target_copies import AFTER_SLASH
from dfs_core.catalog.moves import Moves
from dfs_core.catalog.schema import IS_FOLDER
from dfs_core.db.connection import SqliteConnection
from dfs_core.model.ids import UPLOADS, is_hidden

_END = chr(sys.maxunicode) * 2
_VERSIONS_PER_READ = 1000


def key_ranges(paths: Collection[str]) -> Iterator[tuple[str, str, str]]:
    """Yield (path, first key, end) for the ranges of keys that use the number of each of `paths`.

    The path is "" for the keys that use the setting `copies`. Hidden keys are left out.
    """
    own = {*paths}
    # No key contains a null character, so the key `path` is alone in its range.
    edges = {path + ending for path in own for ending in ("", "\1", "/", AFTER_SLASH)}
    for first, end in pairwise(sorted({"", _END, UPLOADS, UPLOADS[:-1] + AFTER_SLASH, *edges})):
        path = first
        while path and path not in own:
            path = path.rpartition("/")[0]
        if not is_hidden(first):
            yield path, first, end


def paths_with_files(connection: SqliteConnection, paths: Collection[str]) -> set[str]:
    """Return those of `paths` whose number applies to a current file, and "" if the setting `copies` does."""
    query = f"SELECT 1 FROM current WHERE key >= ? AND key < ? AND NOT {IS_FOLDER} LIMIT 1"
    return {path for path, *keys in key_ranges(paths) if connection.execute(query, keys).fetchone()}


def chunked_versions_at(
    connection: SqliteConnection, path: str, after: tuple[str, int]
) -> tuple[list[tuple[str, bytes]], tuple[str, int] | None]:
    """Return the next items of `CatalogReader.chunked_versions_at`, and the version to continue after, or None."""
    query = (
        "SELECT key, number, version_id FROM version WHERE (key, number) > (?, ?) AND key < ? AND page_count > 0"
        " ORDER BY key, number LIMIT ?"
    )
    rows = connection.execute(query, (*after, path + AFTER_SLASH, _VERSIONS_PER_READ)).fetchall()
    moves = Moves.reading(connection)
    found = [(moves.current_key(key, number), version_id) for key, number, version_id in rows]
    return [each for each in found if f"{each[0]}/".startswith(f"{path}/")], rows[-1][:2] if rows else None


def sample_versions(connection: SqliteConnection, first: str, end: str, limit: int) -> list[tuple[bytes, int]]:
    """Return (version id, size) for the first `limit` current files in a range of keys that are stored in chunks."""
    query = (
        "SELECT version_id, size FROM current JOIN version USING (key, number)"
        " WHERE key >= ? AND key < ? AND page_count > 0 ORDER BY key LIMIT ?"
    )
    return connection.execute(query, (first, end, limit)).fetchall()
