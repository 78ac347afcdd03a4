"""The queries that follow files across renames, for histories, comparisons and the expiry of versions."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from dfs_core.catalog.moves import AGE_COLUMNS, NEWEST, Moves, version_age
from dfs_core.db.connection import SqliteConnection
from dfs_core.model.history.file_history import FileHistory, Move, Stretch
from dfs_core.model.history.version_retention import VersionAge


class HistoryRow(NamedTuple):
    """A row that the history of a key shows. The last two fields are those of `KeyEntry`."""

    number: int
    key: str
    renamed_from: str = ""
    renamed_to: str = ""


def followed_history(connection: SqliteConnection, key: str) -> list[HistoryRow]:
    """Return the rows of the file at `key` under all its names, and the files that left the key, newest first.

    A rename of the file is one row: the version under the new name. A file that left is shown by its tombstone. Its
    versions under `key` are shown too, unless both it and `key` exist: an editor may rename a document, store the new
    content under the old name, and remove the renamed file. They are not shown either if it only passed through
    `key`, and left another file behind.
    """
    moves = Moves.reading(connection)
    file = moves.file(key)
    origins = {each.move.arrival: each.key for each in file if each.move and each.key != each.move.target}
    found = [HistoryRow(row.number, each.key, origins.get(row.number, "")) for each in file for row in each.versions]
    exists = bool(file) and not file[0].rows[-1].removed
    own = {each.move for each in file}
    for move in moves.of_key(key):
        if move not in own:
            now = moves.current_key(key, move.number)
            found.append(HistoryRow(move.number, key, renamed_to=now))
            if file and file[0].rows[0].number < move.number:
                continue
            if not (exists and connection.execute("SELECT 1 FROM current WHERE key = ?", (now,)).fetchone()):
                origins = {each.arrival: each.key for each in moves.into(key, move) if each.key != key}
                found += [
                    HistoryRow(row.number, key, origins.get(row.number, "")) for row in moves.rows(key, move)[:-1]
                ]
    return sorted(found, reverse=True)


def earlier_key(connection: SqliteConnection, key: str, number: int) -> str:
    """Return the key under which the file at `key` has the row `number`, or "" if it has no such row."""
    file = Moves.reading(connection).file(key)
    return next((each.key for each in file if any(row.number == number for row in each.rows)), "")


def earlier_keys(connection: SqliteConnection, keys: Collection[str]) -> Iterator[str]:
    """Yield the names that are not in `keys`, and under which the files at `keys` have versions."""
    moves, seen = Moves.reading(connection), set(keys)
    for key in keys if moves.exist else ():
        for stretch in moves.file(key)[1:]:
            if stretch.versions and stretch.key not in seen:
                seen.add(stretch.key)
                yield stretch.key


def moved_away(connection: SqliteConnection, paths: Collection[str], *, folders: bool) -> Iterator[tuple[str, str]]:
    """Yield each key in `paths` (with `folders`: below them) that has versions of a renamed file, with its new key.

    Files whose new key is itself in or below `paths` are left out.
    """
    moves, seen = Moves.reading(connection), set[tuple[str, str]]()
    keys, prefixes = (set(), tuple(f"{path}/" for path in paths)) if folders else (set(paths), ())
    for path in paths:
        for move in moves.below(path) if folders else moves.of_key(path):
            names = (move.key, moves.current_key(move.key, move.number))
            if names[1] in keys or names[1].startswith(prefixes):
                continue
            if names not in seen and not all(row.removed for row in moves.rows(move.key, move)):
                seen.add(names)
                yield names


def later_name(connection: SqliteConnection, key: str, number: int, until_ms: int) -> tuple[str, int] | None:
    """Return the key and version, at the time `until_ms` (0 for now), of the file with version `number` of `key`.

    Returns None if the file was not moved until then, or did not exist then.
    """
    last = None
    for move in Moves.reading(connection).onward(key, number):
        if until_ms and _moved_ms(connection, move) > until_ms:
            break
        last = move
    return _version_at(connection, last.target, last.arrival - 1, NEWEST, until_ms) if last else None


def earlier_name(connection: SqliteConnection, key: str, number: int, at_ms: int) -> tuple[str, int] | None:
    """Return the key and version, at the time `at_ms`, of a file that was moved since, and became version `number` of
    `key`. Returns None if there is no such file.
    """
    moves = Moves.reading(connection)
    waiting = [move for move in moves.into(key, moves.ending(key, number)) if move.arrival <= number]
    while waiting:
        move = waiting.pop()
        if _moved_ms(connection, move) > at_ms:
            found = _version_at(connection, move.key, move.start, move.number, at_ms)
            if found and moves.ending(*found) == move:
                return found
            waiting += moves.into(move.key, move)
    return None


def _moved_ms(connection: SqliteConnection, move: Move) -> int:
    query = "SELECT stored_ms FROM version WHERE key = ? AND number = ?"
    return int(connection.execute(query, (move.key, move.number)).fetchone()[0])


def _version_at(connection: SqliteConnection, key: str, after: int, before: int, at_ms: int) -> tuple[str, int] | None:
    """Return `key` and its version at the time `at_ms` (0 for now), if that lies between `after` and `before`."""
    row = connection.execute(
        "SELECT number, removed FROM version WHERE key = ? AND number > ? AND number < ? AND stored_ms <= ?"
        " ORDER BY number DESC LIMIT 1",
        (key, after, before, at_ms or NEWEST),
    ).fetchone()
    return (key, row[0]) if row and not row[1] else None


def histories(
    connection: SqliteConnection, after: str, rows: int, renamed_after_ms: int
) -> tuple[Sequence[FileHistory], str]:
    """Return the histories of the files whose keys follow `after`, and the key to continue after ("" at the end).

    One call covers the keys of about `rows` versions. Files with a single version and no tombstone are omitted, and
    so are those that were also renamed once after the log time `renamed_after_ms`.
    """
    query = f"SELECT key, {AGE_COLUMNS} FROM version WHERE key > ? ORDER BY key, number LIMIT ?"
    read = connection.execute(query, (after, rows)).fetchall()
    if not read:
        return [], ""
    moves, by_key = Moves.reading(connection), dict[str, list[VersionAge]]()
    for key, *columns in read:
        by_key.setdefault(key, []).append(version_age(*columns))
    is_cut = len(read) == rows  # the last key may have more versions
    if is_cut and len(by_key) > 1:
        by_key.popitem()
    first, last = read[0][0], next(reversed(by_key))
    incomplete = moves.keys_between(first, last) | ({read[-1][0]} if is_cut else set())
    for key in moves.vacated(first, last) | moves.only_renamed(first, last, renamed_after_ms):
        by_key.pop(key, None)  # following the moves of each file in a renamed folder would be slow
    files = (moves.file(key) if key in incomplete else [Stretch(key, aged)] for key, aged in by_key.items())
    return [file for file in files if file and _has_old_rows(file)], last if is_cut else ""


def histories_of(connection: SqliteConnection, keys: Sequence[str]) -> Sequence[FileHistory]:
    """Return the histories of the files at `keys`, which are in order. Files with a single row are omitted."""
    moves = Moves.reading(connection)
    if not keys:
        return []
    moved, vacated = moves.keys_between(keys[0], keys[-1]), moves.vacated(keys[0], keys[-1])
    unmoved = Moves(connection.execute, 0)  # its queries are much simpler
    files = ((moves if key in moved else unmoved).file(key) for key in keys if key not in vacated)
    return [file for file in files if file and _has_old_rows(file)]


def _has_old_rows(file: FileHistory) -> bool:
    return len(file) > 1 or len(file[0].rows) > 1 or file[0].rows[0].removed


class RowPosition(NamedTuple):
    """The place of a version or tombstone in the order in which they were stored."""

    log_index: int
    number: int


def last_row_until(connection: SqliteConnection, log_ms: int) -> RowPosition:
    """Return the position of the last row that was stored at the log time `log_ms` or earlier."""
    query = "SELECT log_index, number, log_ms FROM version WHERE log_index <= ?"
    query += " ORDER BY log_index DESC, number DESC LIMIT 1"
    found, low, high = RowPosition(-1, 0), 0, NEWEST
    middle = high
    while low <= high:
        row = connection.execute(query, (middle,)).fetchone()
        if row is not None and row[2] > log_ms:
            high = row[0] - 1
        else:
            found, low = RowPosition(*row[:2]) if row else found, middle + 1
        middle = (low + high) // 2
    return found


def rows_until(
    connection: SqliteConnection, after: RowPosition, log_ms: int, limit: int
) -> list[tuple[RowPosition, bool, str]]:
    """Return up to `limit` rows that follow `after`, and were stored at the log time `log_ms` or earlier.

    Each is its position, whether it is a tombstone, and the key that its file has now. The key is empty if the row is
    the only one of its file and is no tombstone.
    """
    moves = Moves.reading(connection)
    has_history = "EXISTS (SELECT 1 FROM version AS other WHERE key = version.key AND number != version.number)"
    if moves.exist:
        has_history += " OR EXISTS (SELECT 1 FROM move WHERE target = version.key)"
    query = (
        f"SELECT log_index, number, log_ms, removed, key, {has_history} FROM version"
        " WHERE (log_index, number) > (?, ?) ORDER BY log_index, number LIMIT ?"
    )
    cursor = connection.execute(query, (*after, limit))
    rows = [*takewhile(lambda row: row[2] <= log_ms, cursor)]
    cursor.close()
    return [
        (RowPosition(index, number), removed == 1, moves.current_key(key, number) if removed or others else "")
        for index, number, _, removed, key, others in rows
    ]
