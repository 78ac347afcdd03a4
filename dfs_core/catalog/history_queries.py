"""The queries that follow files across renames, for histories, comparisons and the expiry of versions.

A *row* is a version or a tombstone. A file's history has one *stretch* of rows for each name that it has had, the
current name first. A `Move` ends a stretch with the tombstone `move.number`, and the file continues with the version
`move.arrival` of `move.target`. `model/history/file_history.py` has the details.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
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


def followed_history(connection: SqliteConnection, moves: Moves, key: str) -> list[HistoryRow]:
    """Return the rows of the file at `key` under all its names, and the files that left the key, newest first.

    A rename of the file is one row: the version under the new name. A file that left is shown by its tombstone. Its
    versions under `key` are shown too, unless both it and `key` exist: an editor may rename a document, store the new
    content under the old name, and remove the renamed file. They are not shown either if it only passed through
    `key`, and left another file behind.
    """
    file = moves.file(key)
    old_keys = _old_keys_by_arrival(stretch.move for stretch in file if stretch.move)
    history = []
    for stretch in file:
        history += [HistoryRow(row.number, stretch.key, old_keys.get(row.number, "")) for row in stretch.versions]

    key_exists = bool(file) and not file[0].rows[-1].removed
    own_moves = {stretch.move for stretch in file}
    for move in moves.of_key(key):
        if move in own_moves:
            continue
        new_key = moves.current_key(key, move.number)
        history.append(HistoryRow(move.number, key, renamed_to=new_key))
        # The file at `key` is older than this move, so the one that left had only passed through.
        has_passed_through = bool(file) and file[0].rows[0].number < move.number
        if has_passed_through:
            continue
        if key_exists and connection.execute("SELECT 1 FROM current WHERE key = ?", (new_key,)).fetchone():
            continue
        old_keys = _old_keys_by_arrival(moves.into(key, move))
        versions = moves.rows(key, move)[:-1]  # the last row is the tombstone
        history += [HistoryRow(row.number, key, old_keys.get(row.number, "")) for row in versions]
    return sorted(history, reverse=True)


def _old_keys_by_arrival(moves: Iterable[Move]) -> dict[int, str]:
    """Return the key that each move came from, by the number of the version that it created under another key."""
    return {move.arrival: move.key for move in moves if move.key != move.target}


def earlier_key(connection: SqliteConnection, key: str, number: int) -> str:
    """Return the key under which the file at `key` has the row `number`, or "" if it has no such row."""
    for stretch in Moves.reading(connection).file(key):
        if any(row.number == number for row in stretch.rows):
            return stretch.key
    return ""


def earlier_keys(connection: SqliteConnection, keys: Collection[str]) -> Iterator[str]:
    """Yield the names that are not in `keys`, and under which the files at `keys` have versions."""
    moves = Moves.reading(connection)
    if not moves.exist:
        return
    excluded_keys = set(keys)
    for key in keys:
        for stretch in moves.file(key)[1:]:
            if stretch.versions and stretch.key not in excluded_keys:
                excluded_keys.add(stretch.key)
                yield stretch.key


def moved_away(moves: Moves, paths: Collection[str], *, folders: bool) -> Iterator[tuple[str, str]]:
    """Yield each key in `paths` (with `folders`: below them) that has versions of a renamed file, with its new key.

    Files whose new key is itself in or below `paths` are left out.
    """
    keys = set() if folders else set(paths)
    prefixes = tuple(f"{path}/" for path in paths) if folders else ()
    yielded: set[tuple[str, str]] = set()
    for path in paths:
        departures = moves.below(path) if folders else moves.of_key(path)
        for move in departures:
            new_key = moves.current_key(move.key, move.number)
            if new_key in keys or new_key.startswith(prefixes):
                continue
            rename = (move.key, new_key)
            if rename in yielded:
                continue
            if any(not row.removed for row in moves.rows(move.key, move)):
                yielded.add(rename)
                yield rename


def later_name(
    connection: SqliteConnection, moves: Moves, key: str, number: int, until_ms: int, later_moves: dict[int, Move]
) -> tuple[str, int] | None:
    """Return the key and version, at the time `until_ms` (0 for now), of the file with version `number` of `key`.

    Returns None if the file was not moved until then, or did not exist then. Calls with the same `until_ms` share
    their shortcuts in `later_moves`.
    """
    last_move = moves.last_move_if(
        key, number, lambda move: not until_ms or _moved_ms(connection, move) <= until_ms, later_moves
    )
    if last_move is None:
        return None
    return _version_at(connection, last_move.target, after=last_move.arrival - 1, before=NEWEST, at_ms=until_ms)


def earlier_name(
    connection: SqliteConnection, moves: Moves, key: str, number: int, at_ms: int
) -> tuple[str, int] | None:
    """Return the key and version, at the time `at_ms`, of the file that later became version `number` of `key`.

    Returns None if that file was not moved since, or did not exist then.
    """
    arrivals = moves.into(key, moves.ending(key, number))
    moves_to_visit = [move for move in arrivals if move.arrival <= number]
    while moves_to_visit:
        move = moves_to_visit.pop()  # the newest first
        if _moved_ms(connection, move) <= at_ms:
            continue
        if moves.has_row_until(move, at_ms or NEWEST):  # the search also reads the stretches inside this one
            version = _version_at(connection, move.key, after=move.start, before=move.number, at_ms=at_ms)
            if version and moves.ending(*version) == move:  # otherwise it belongs to another file that had this key
                return version
        moves_to_visit += moves.into(move.key, move)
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
    if row is None:
        return None
    number, removed = row
    return None if removed else (key, number)


def histories(
    connection: SqliteConnection, after: str, rows: int, renamed_after_ms: int
) -> tuple[Sequence[FileHistory], str]:
    """Return the histories of the files whose keys follow `after`, and the key to continue after ("" at the end).

    One call covers the keys of about `rows` versions. Files with a single version and no tombstone are omitted, and
    so are those that were also renamed once after the log time `renamed_after_ms`.
    """
    query = f"SELECT key, {AGE_COLUMNS} FROM version WHERE key > ? ORDER BY key, number LIMIT ?"
    page = connection.execute(query, (after, rows)).fetchall()
    if not page:
        return [], ""
    moves = Moves.reading(connection)
    rows_by_key: dict[str, list[VersionAge]] = {}
    for key, *columns in page:
        rows_by_key.setdefault(key, []).append(version_age(*columns))

    is_full_page = len(page) == rows
    cut_key = page[-1][0] if is_full_page else None  # this key may have more versions
    if is_full_page and len(rows_by_key) > 1:
        rows_by_key.popitem()  # the next call begins with it
    first_key = next(iter(rows_by_key))
    last_key = next(reversed(rows_by_key))
    moved_keys = moves.keys_between(first_key, last_key)
    for key in moves.vacated(first_key, last_key) | moves.only_renamed(first_key, last_key, renamed_after_ms):
        rows_by_key.pop(key, None)  # following the moves of each file in a renamed folder would be slow

    files = []
    for key, key_rows in rows_by_key.items():
        has_other_rows = key in moved_keys or key == cut_key
        file = moves.file(key) if has_other_rows else [Stretch(key, key_rows)]
        if file and _has_old_rows(file):
            files.append(file)
    return files, last_key if is_full_page else ""


def histories_of(connection: SqliteConnection, keys: Sequence[str]) -> Sequence[FileHistory]:
    """Return the histories of the files at `keys`, which are in order. Files with a single row are omitted."""
    moves = Moves.reading(connection)
    if not keys:
        return []
    moved_keys = moves.keys_between(keys[0], keys[-1])
    vacated_keys = moves.vacated(keys[0], keys[-1])
    no_moves = Moves(connection.execute, count=0)  # its queries are much simpler
    files = []
    for key in keys:
        if key in vacated_keys:
            continue
        file = moves.file(key) if key in moved_keys else no_moves.file(key)
        if file and _has_old_rows(file):
            files.append(file)
    return files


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
    # The column `log_ms` has no index, but it grows with `log_index`, so this is a binary search of the log indexes.
    position = RowPosition(-1, 0)  # before all rows
    low = 0
    high = NEWEST
    probe = high  # the first step finds the newest row
    while low <= high:
        row = connection.execute(query, (probe,)).fetchone()
        if row is None:
            low = probe + 1
        else:
            log_index, number, row_log_ms = row
            if row_log_ms > log_ms:
                high = log_index - 1
            else:
                position = RowPosition(log_index, number)
                low = probe + 1
        probe = (low + high) // 2
    return position


def rows_until(
    connection: SqliteConnection, moves: Moves, after: RowPosition, log_ms: int, limit: int
) -> list[tuple[RowPosition, bool, str]]:
    """Return up to `limit` rows that follow `after`, and were stored at the log time `log_ms` or earlier.

    Each is its position, whether it is a tombstone, and the key that its file has now. The key is empty if the row is
    the only one of its file and is no tombstone.
    """
    has_history = "EXISTS (SELECT 1 FROM version AS other WHERE key = version.key AND number != version.number)"
    if moves.exist:
        has_history += " OR EXISTS (SELECT 1 FROM move WHERE target = version.key)"
    query = (
        f"SELECT log_index, number, log_ms, removed, key, {has_history} FROM version"
        " WHERE (log_index, number) > (?, ?) ORDER BY log_index, number LIMIT ?"
    )
    cursor = connection.execute(query, (*after, limit))
    rows = list(takewhile(lambda row: row[2] <= log_ms, cursor))  # the third column is `log_ms`
    cursor.close()
    results = []
    for log_index, number, _, removed, key, has_other_rows in rows:
        current_key = moves.current_key(key, number) if removed or has_other_rows else ""
        results.append((RowPosition(log_index, number), removed == 1, current_key))
    return results
