"""Build the queries for key listings: of current versions or at a point in time, with or without a delimiter.

In a listing with a delimiter, keys that contain the delimiter after the prefix are rolled up into their folder, like
S3's common prefixes. After each folder a new query starts beyond its last possible key, so a folder costs one index
lookup, however many keys it contains.
"""

from __future__ import annotations

import sys
from collections.abc import Generator
from typing import Any

from dfs_core.catalog.schema import VERSION
from dfs_core.db.connection import SqliteConnection
from dfs_core.model.ids import HIDDEN_STATE, IMPORT_RECORDS, UPLOADS

_COLUMNS = ", ".join(f"version.{name}" for name in VERSION.names)
_IMPORT_RECORDS_KEPT_MS = 365 * 86_400_000  # months can pass between the first and the final import of a bucket
_SURROGATES = range(0xD800, 0xE000)


def select_versions(columns: str = _COLUMNS, *, at_ms: int = 0, removed: bool = False) -> str:
    """Return an SQL SELECT of one version per key: the current one, or the newest stored up to `at_ms`.

    The caller must append a condition on `key`. If `removed` is set, the tombstones of removed keys are selected
    instead. Versions and tombstones are ordered by number, since the clocks of two nodes may differ.
    """
    if not at_ms and not removed:
        return f"SELECT {columns} FROM current JOIN version USING (key, number) WHERE "
    until, later_until = (f" AND {of}.stored_ms <= {at_ms:d}" if at_ms else "" for of in ("version", "later"))
    return (
        f"SELECT {columns} FROM version WHERE version.removed = {removed:d}{until} AND NOT EXISTS (SELECT 1"
        f" FROM version AS later WHERE later.key = version.key AND later.number > version.number{later_until}) AND "
    )


def key_range(prefix: str, after: str) -> tuple[str, tuple[str, ...]]:
    """Return an SQL condition, with its parameters, for the keys that start with `prefix` and follow `after`."""
    compare, start = (">", after) if after >= prefix else (">=", prefix)
    end = prefix_upper_bound(prefix)
    return (f"key {compare} ?", (start,)) if end is None else (f"key {compare} ? AND key < ?", (start, end))


def rows_with_delimiter(
    connection: SqliteConnection, query: str, prefix: str, after: str, delimiter: str, until: str = ""
) -> Generator[str | tuple[Any, ...], None, None]:
    """Yield the rows and folder names of a listing with a delimiter, following `after` in UTF-8 byte order.

    `query` comes from `select_versions`. A folder's name ends with the delimiter. If `after` is a folder's name, the
    whole folder is skipped. The listing ends with the key `until`, if that is given and starts with `prefix`.
    """
    # No key contains a null character, so none lies between `until` and this end.
    end = f"{until}\1" if until and until.startswith(prefix) else prefix_upper_bound(prefix)
    start: str | None = after if after >= prefix else prefix
    compare = ">" if after >= prefix else ">="
    if after and after == _folder(after, prefix, delimiter):
        start, compare = prefix_upper_bound(after), ">="
    while start is not None:
        bound = (start,) if end is None else (start, end)
        rows = connection.execute(f"{query} key {compare} ?{'' if end is None else ' AND key < ?'} ORDER BY key", bound)
        start = None
        for row in rows:
            if folder := _folder(row[0], prefix, delimiter):
                yield folder
                start, compare = prefix_upper_bound(folder), ">="
                break
            yield row
        rows.close()


def _folder(key: str, prefix: str, delimiter: str) -> str:
    """Return `key` up to and including the first delimiter after the prefix, or "" if there is none."""
    at = key.find(delimiter, len(prefix)) if delimiter and key.startswith(prefix) else -1
    return key[: at + len(delimiter)] if at >= 0 else ""


def prefix_upper_bound(prefix: str) -> str | None:
    """Return the smallest string that sorts after all strings starting with `prefix`, or None if there is none.

    Strings are compared by their UTF-8 bytes.
    """
    kept = prefix.rstrip(chr(sys.maxunicode))
    if not kept:
        return None
    following = ord(kept[-1]) + 1
    return kept[:-1] + chr(_SURROGATES.stop if following in _SURROGATES else following)


def stale_multipart_parts(connection: SqliteConnection, latest_ms: int, limit: int, *, with_state: bool) -> list[str]:
    """Return up to `limit` part keys of multipart uploads that got no new part after `latest_ms` (in log time).

    Gateways and synced folders keep their state in hidden keys too. `with_state` includes those that are as old.
    """
    found: list[str] = []
    uploads = list(rows_with_delimiter(connection, select_versions(), UPLOADS, "", "/"))
    for upload in uploads:
        first = upload if isinstance(upload, str) else upload[0]
        if first.startswith(HIDDEN_STATE) and not with_state:
            continue
        below = (first, prefix_upper_bound(first))
        (newest_ms,) = connection.execute(
            "SELECT max(log_ms) FROM version WHERE key >= ? AND key < ?", below
        ).fetchone()
        if newest_ms <= latest_ms - (_IMPORT_RECORDS_KEPT_MS if first.startswith(IMPORT_RECORDS) else 0):
            rows = connection.execute("SELECT key FROM current WHERE key >= ? AND key < ? LIMIT ?", (*below, limit))
            found += (key for (key,) in rows)
        if len(found) >= limit:
            break
    return found[:limit]
