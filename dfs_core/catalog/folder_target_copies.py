"""Track the target number of copies of each chunk when folders override the cluster's `copies` setting.

`SetCopies` sets the number of copies for a folder or a single key. A key uses its own override or that of its nearest
enclosing folder, or else the setting `copies`. Each reference to a chunk is counted under its key's number of copies,
and the chunk needs the largest number among all its references, including those of older versions. A chunk shared by
two folders thus keeps the larger number until the last reference from that folder is gone. `chunk_copies` counts the
references that have an override; `page_copies` records under which number each manifest page was counted.

`SetCopies` itself changes no chunks, since a folder may have millions. It adds the folder to the table `recount`. Each
`Recount` entry then updates a few manifest pages (the parts of a version's chunk list), until all are done. A page gets
the number that applies to its key at that moment, so uploads, moves and further changes in the meantime do no harm.

The versions that a renamed file has under earlier keys use the number of its current key. A second row in `recount`
visits the moves into the folder, and schedules those keys.

A row of `recount` is (path, key, version number, page): the folder or key to recount, and the position that its pass
has reached. The page is the last one of that version that is done, or 0.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from os.path import commonprefix

from dfs_core.catalog.apply_context import ApplyContext, CopiesLowered, require, require_level, require_valid
from dfs_core.catalog.moves import Moves
from dfs_core.catalog.schema import CHUNK_COPIES, FOLDER_COPIES, PAGE_COPIES, RECOUNT, SETTING, Row, Rows, Table
from dfs_core.db.connection import Cursor, SqliteConnection
from dfs_core.encoding.commands import ManifestPage, Outcome, Recount, SetCopies
from dfs_core.errors import Refused
from dfs_core.limits import COPIES_DEFAULT, COPIES_MAX, PAGE_CHUNKS_MAX
from dfs_core.model.copies.layout import LEVEL_FOLDER_COPIES, LEVEL_MOVES, LEVEL_QUORUM_AFTER_PURGE
from dfs_core.model.ids import UPLOADS, check_key, split_addresses

AFTER_SLASH = "0"  # the character after "/": `folder` + AFTER_SLASH sorts after all keys in the folder
MOVED_INTO = "/"  # precedes the path of a row in `recount` that visits the moves into a folder; no key starts with it
_KEY_COST = 4  # visiting a key counts as much as this many references

# The first version with chunks from a (key, number) on.
NEXT = (
    "SELECT key, number, version_id, page_count FROM version"
    " WHERE (key, number) >= (?, ?) AND key < ? AND page_count > 0 ORDER BY key, number LIMIT 1"
)
_ADDRESSES = "SELECT addresses FROM page WHERE version_id = ? AND number = ?"
_NEAREST_OVERRIDE = "SELECT path, copies FROM folder_copies WHERE path <= ? ORDER BY path DESC LIMIT 1"
# For each chunk: its address, its largest override, and whether it also has references without an override.
NUMBERS = (
    "SELECT address, max(copies), sum(chunk_copies.count) < reference.count"
    " FROM chunk_copies JOIN reference USING (address) WHERE address {} GROUP BY address"
)


def set_copies(context: ApplyContext, command: SetCopies) -> Outcome:
    """Set the number of copies for a folder or key. 0 removes the override."""
    require_level(context, LEVEL_FOLDER_COPIES)
    require_valid(lambda: check_key(command.path))
    require(0 <= command.copies <= COPIES_MAX, f"the number of copies must be 0 to {COPIES_MAX}")
    before = context.rows.get(FOLDER_COPIES, command.path)
    after = (command.path, command.copies) if command.copies else None
    if before != after:
        default = _default_copies(context.rows)
        old_copies = effective_copies(context, command.path) or default
        _write(context.rows, FOLDER_COPIES, before, after)
        new_copies = effective_copies(context, command.path) or default
        if new_copies < old_copies:
            context.changes.append(CopiesLowered())
        schedule_recount(context, command.path)
        if Moves.applying(context.rows).exist:
            moves_path = MOVED_INTO + command.path
            _write(context.rows, RECOUNT, context.rows.get(RECOUNT, moves_path), (moves_path, "", 0, 0))
        if "/" not in command.path:  # it may be a bucket, whose number applies to its multipart uploads
            schedule_recount(context, UPLOADS.rstrip("/"))
    return context.applied()


def schedule_recount(context: ApplyContext, path: str) -> None:
    """Schedule a pass that updates the target number of copies for all chunks of the key or folder `path`.

    If such a pass is already under way, it starts over.
    """
    _write(context.rows, RECOUNT, context.rows.get(RECOUNT, path), (path, path, 0, 0))


def recount(context: ApplyContext, command: Recount) -> Outcome:
    """Update the target number of copies for the next batch of chunks, after `SetCopies` changed it for their folder.

    Raises Refused("counted") if no such update is pending.
    """
    require_level(context, LEVEL_FOLDER_COPIES)
    rows = context.rows
    if not rows.counter(RECOUNT.name):
        raise Refused("counted", "nothing to recount: the target number of copies of every chunk is up to date")
    budget = PAGE_CHUNKS_MAX  # in references: one page of a large file, or as many small files
    while budget > 0:
        pending = rows.execute("SELECT * FROM recount ORDER BY path LIMIT 1").fetchone()
        if pending is None:
            break
        path = pending[0]
        if path.startswith(MOVED_INTO):
            budget -= _visit_moves(context, pending)
        else:
            budget -= _recount_pages(context, pending, budget)
        budget -= _KEY_COST
        if rows.counter("level") < LEVEL_MOVES:  # older releases handle one path in each entry
            break
    return context.applied()


def _recount_pages(context: ApplyContext, pending: Row, budget: int) -> int:
    """Advance the row `pending` of the table `recount` by about `budget` references. Return how many were counted."""
    rows = context.rows
    moves = Moves.applying(rows)
    path, key, number, page = pending
    counted = 0
    while counted < budget:
        version = rows.execute(NEXT, (key, number, path + AFTER_SLASH)).fetchone()
        if version is None:
            _write(rows, RECOUNT, pending, None)
            return counted
        next_key, next_number, version_id, page_count = version
        if next_key == key and next_number == number:
            page += 1
        else:
            key = next_key
            number = next_number
            page = 1
        (packed_addresses,) = rows.execute(_ADDRESSES, (version_id, page)).fetchone()
        addresses = split_addresses(packed_addresses)
        copies = copies_for(rows.execute, moves.current_key(key, number))
        count_page(context, version_id, page, addresses, copies)
        counted += len(addresses)
        if page == page_count:  # this version is done
            number += 1
            page = 0
    _write(rows, RECOUNT, pending, (path, key, number, page))
    return counted


def _visit_moves(context: ApplyContext, pending: Row) -> int:
    """Schedule the earlier keys of the next file that was moved into the folder of `pending`.

    Returns the number of rows that were checked.
    """
    moves_path, last_key, _, _ = pending
    path = moves_path.removeprefix(MOVED_INTO)
    comparison = ">" if last_key else ">="  # the first step includes `path`, which may itself be a key
    query = f"SELECT min(target) FROM move WHERE target {comparison} ? AND target < ?"
    (key,) = context.rows.execute(query, (last_key or path, path + AFTER_SLASH)).fetchone()
    if key is None:
        _write(context.rows, RECOUNT, pending, None)
        return 0
    _write(context.rows, RECOUNT, pending, (moves_path, key, 0, 0))
    return recount_earlier_keys(context, key)


def recount_earlier_keys(context: ApplyContext, key: str) -> int:
    """Schedule a recount of the earlier keys of the file at `key`, if their versions are counted under another number.

    Returns the number of rows that were checked.
    """
    copies = effective_copies(context, key)
    earlier = Moves.applying(context.rows).file(key)[1:]
    query = "SELECT version_id, page_count FROM version WHERE key = ? AND number = ? AND page_count > 0"
    for stretch in earlier:
        for row in stretch.versions:
            for version_id, pages in context.rows.execute(query, (stretch.key, row.number)).fetchall():
                recount_if_changed(context, stretch.key, version_id, copies, pages)
    return sum(len(stretch.rows) for stretch in earlier)


def copies_for(execute: Callable[[str, tuple[str]], Cursor], key: str) -> int:
    """Return the number of copies set for `key` or its nearest folder, or 0 if the cluster setting applies.

    The parts of a multipart upload, `‛uploads/BUCKET~ID/00001`, use the number of their bucket.
    """
    if key.startswith(UPLOADS):
        key = key.removeprefix(UPLOADS).partition("/")[0].rpartition("~")[0]
    while key and (row := execute(_NEAREST_OVERRIDE, (key,)).fetchone()) is not None:
        path, copies = row
        if f"{key}/".startswith(f"{path}/"):
            return int(copies)
        # A folder above `key` that has a number sorts before `path`, so `path` begins with its name too.
        shared = commonprefix((key, path))  # noqa: RUF071 - the result is cut at a slash
        key = key[: max(key.rfind("/", 0, len(shared) + 1), 0)]
    return 0


def effective_copies(context: ApplyContext, key: str) -> int:
    """Return the number of copies that applies to `key` at this log entry, or 0 for the cluster setting."""
    return copies_for(context.rows.execute, key) if context.rows.counter(FOLDER_COPIES.name) else 0


def count_page(context: ApplyContext, version_id: bytes, number: int, addresses: Sequence[bytes], copies: int) -> None:
    """Record that the chunks in page `number` of a version's manifest need `copies` copies (0: the cluster setting)."""
    rows = context.rows
    before = rows.get(PAGE_COPIES, version_id, number) if rows.counter(PAGE_COPIES.name) else None
    old_copies = before[2] if before else 0  # a row is (version id, page number, copies)
    if copies == old_copies:
        return
    _write(rows, PAGE_COPIES, before, (version_id, number, copies) if copies else None)
    context.references.changing_copies(addresses)
    for address, count in Counter(addresses).items():
        if old_copies:
            _add_references(rows, address, old_copies, -count)
        if copies:
            _add_references(rows, address, copies, count)


def _add_references(rows: Rows, address: bytes, copies: int, change: int) -> None:
    """Add `change`, which may be negative, to the number of references to a chunk that need `copies` copies."""
    before = rows.get(CHUNK_COPIES, address, copies)
    old_count = before[2] if before else 0  # a row is (address, copies, count)
    new_count = old_count + change
    _write(rows, CHUNK_COPIES, before, (address, copies, new_count) if new_count else None)


def had_smaller_quorum(context: ApplyContext, pages: Sequence[ManifestPage], copies: int) -> bool:
    """Return whether another upload may have stored a chunk in `pages` with fewer copies than this upload requires.

    `copies` is this upload's target number of copies. An upload with a target of N requires ⌊N/2⌋ + 1 (its write
    quorum). If the other upload's version is already deleted, its target is unknown, so any unreferenced chunk counts.
    """
    rows = context.rows
    if not rows.counter(FOLDER_COPIES.name) and not rows.counter(CHUNK_COPIES.name):
        return False  # all uploads have the same target
    default = _default_copies(rows)
    half = (copies or default) // 2  # a quorum is half the target plus 1, so comparing halves compares quorums
    if half > default // 2:  # any upload without an override had a smaller quorum
        return True
    checks_unreferenced = half > 0 and rows.counter("level") >= LEVEL_QUORUM_AFTER_PURGE
    for page in pages:
        addresses = split_addresses(page.addresses)
        if checks_unreferenced and context.references.any_unreferenced(addresses):
            return True
        query = f"SELECT 1 FROM chunk_copies WHERE address IN ({', '.join('?' * len(addresses))}) AND copies / 2 < ?"
        if rows.execute(query, (*addresses, half)).fetchone():
            return True
    return False


def recount_if_changed(context: ApplyContext, key: str, version_id: bytes, copies: int, pages: int) -> None:
    """Schedule an update of the target number of copies for the chunks of a version of `key`.

    Does nothing if all its pages are counted under `copies`, which is the case unless the number changed during the
    upload or the file was moved.
    """
    if not copies and not context.rows.counter(PAGE_COPIES.name):
        return
    query = "SELECT copies, count(*) FROM page_copies WHERE version_id = ? GROUP BY copies"
    recorded = context.rows.execute(query, (version_id,)).fetchall()
    expected = [(copies, pages)] if copies and pages else []  # a page without an override has no row
    if recorded != expected:
        schedule_recount(context, key)


def _default_copies(rows: Rows) -> int:
    row = rows.get(SETTING, "copies")
    return int(row[1]) if row else COPIES_DEFAULT


def _write(rows: Rows, table: Table, before: Row | None, after: Row | None) -> None:
    """Replace the row `before` with `after`, and update the table's row counter. None means no row."""
    if before is not None and after is not None:
        rows.replace(table, before, after)
    elif after is not None:
        rows.insert(table, after)
        rows.count(table.name, 1)
    elif before is not None:
        rows.delete(table, before)
        rows.count(table.name, -1)


def target_copies(
    connection: SqliteConnection, default: int, where: str, values: Iterable[bytes]
) -> Iterator[tuple[bytes, int]]:
    """Yield (address, target number of copies) for the chunks that are referenced from a folder with an override.

    `default` is the cluster setting. `where` is an SQL condition on the address, with `values` as its parameters.
    """
    for address, override, is_also_used_elsewhere in connection.execute(NUMBERS.format(where), tuple(values)):
        if is_also_used_elsewhere:
            yield address, max(override, default)
        else:
            yield address, override
