"""Which rows a listing reads: the current version of each key or the one of an earlier moment, all keys or one level.

On one level, keys with a delimiter after the prefix count as the folder that contains them. Each folder starts a new
query after its last possible key, so it takes one index lookup, however many keys it contains.
"""

from __future__ import annotations

import sys
from collections.abc import Generator
from typing import Any

from dfs_core.catalog.schema import VERSION
from dfs_core.db.connection import Connection
from dfs_core.model.ids import UPLOADS

_COLUMNS = ", ".join(f"version.{name}" for name in VERSION.names)
_SURROGATES = range(0xD800, 0xE000)


def chosen(columns: str = _COLUMNS, *, at_ms: int = 0, removed: bool = False) -> str:
    """A SELECT of one version of each key: the current one, or the newest that was stored until `at_ms`.

    A condition on `key` can follow. `removed`: the tombstones of removed keys instead. Versions and tombstones are
    ordered by number, since the clocks of two nodes may differ.
    """
    if not at_ms and not removed:
        return f"SELECT {columns} FROM current JOIN version USING (key, number) WHERE "
    until, later_until = (f" AND {of}.stored_ms <= {at_ms:d}" if at_ms else "" for of in ("version", "later"))
    return (
        f"SELECT {columns} FROM version WHERE version.removed = {removed:d}{until} AND NOT EXISTS (SELECT 1"
        f" FROM version AS later WHERE later.key = version.key AND later.number > version.number{later_until}) AND "
    )


def behind(prefix: str, after: str) -> tuple[str, tuple[str, ...]]:
    """The condition for the keys behind `after` that start with `prefix`, and its values."""
    compare, start = (">", after) if after >= prefix else (">=", prefix)
    end = key_behind(prefix)
    return (f"key {compare} ?", (start,)) if end is None else (f"key {compare} ? AND key < ?", (start, end))


def rows_of_level(
    connection: Connection, question: str, prefix: str, after: str, delimiter: str
) -> Generator[str | tuple[Any, ...], None, None]:
    """The rows that `question` (`chosen`) finds behind `after`, and the names of folders, in the order of UTF-8 bytes.

    A folder's name ends with the delimiter. If `after` is one, the folder is passed over.
    """
    end = key_behind(prefix)
    start: str | None = after if after >= prefix else prefix
    compare = ">" if after >= prefix else ">="
    if after and after == _folder(after, prefix, delimiter):
        start, compare = key_behind(after), ">="
    while start is not None:
        bound = (start,) if end is None else (start, end)
        rows = connection.execute(
            f"{question} key {compare} ?{'' if end is None else ' AND key < ?'} ORDER BY key", bound
        )
        start = None
        for row in rows:
            if folder := _folder(row[0], prefix, delimiter):
                yield folder
                start, compare = key_behind(folder), ">="
                break
            yield row
        rows.close()


def _folder(key: str, prefix: str, delimiter: str) -> str:
    """The part of `key` up to the first delimiter behind the prefix; empty if there is none."""
    at = key.find(delimiter, len(prefix)) if delimiter and key.startswith(prefix) else -1
    return key[: at + len(delimiter)] if at >= 0 else ""


def key_behind(prefix: str) -> str | None:
    """The first text behind all that start with `prefix`, in the order of UTF-8 bytes; None: there is none."""
    kept = prefix.rstrip(chr(sys.maxunicode))
    if not kept:
        return None
    following = ord(kept[-1]) + 1
    return kept[:-1] + chr(_SURROGATES.stop if following in _SURROGATES else following)


def silent_parts(connection: Connection, latest_ms: int, limit: int) -> list[str]:
    """At most `limit` parts of uploads that have got no new part since log time `latest_ms`."""
    found: list[str] = []
    uploads = list(rows_of_level(connection, chosen(), UPLOADS, "", "/"))
    for upload in uploads:
        first = upload if isinstance(upload, str) else upload[0]
        below = (first, key_behind(first))
        (newest_ms,) = connection.execute(
            "SELECT max(log_ms) FROM version WHERE key >= ? AND key < ?", below
        ).fetchone()
        if newest_ms <= latest_ms:
            rows = connection.execute("SELECT key FROM current WHERE key >= ? AND key < ? LIMIT ?", (*below, limit))
            found += (key for (key,) in rows)
        if len(found) >= limit:
            break
    return found[:limit]
