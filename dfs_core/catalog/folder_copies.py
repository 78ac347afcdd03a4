"""How many copies each chunk needs, where folders have a number of their own.

`SetCopies` gives a folder a number, or a single key. The nearest one above a key counts; without any, the setting
`copies` does. A reference to a chunk counts for the number of its key, and the chunk needs the largest number of all
its references, those of older versions included. So equal chunks in two folders keep the larger number, and lose it
with the last reference from there. `chunk_copies` counts the references with a number; `page_copies` remembers for
which number the references of a manifest page were counted.

A new number changes no chunk in its own entry, since a folder may have millions. It notes the folder in `recount`, and
each `Recount` entry counts some pages again, until all are done. Each page is moved by the number that its key has at
that entry, so it does not matter what is stored, moved or chosen meanwhile.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence

from dfs_core.catalog.apply_context import Step, require, require_level, require_valid
from dfs_core.catalog.schema import CHUNK_COPIES, FOLDER_COPIES, PAGE_COPIES, RECOUNT, SETTING, Row, Rows, Table
from dfs_core.db.connection import Connection, Cursor
from dfs_core.encoding.commands import ManifestPage, Outcome, Recount, SetCopies
from dfs_core.errors import Refused
from dfs_core.limits import COPIES_DEFAULT, COPIES_MAX, PAGE_CHUNKS_MAX
from dfs_core.model.ids import UPLOADS, bucket_of, check_key, split_addresses
from dfs_core.model.layout import CHOOSES_COPIES

BEHIND = "0"  # the character after the slash: `folder` + BEHIND is behind all keys in the folder

NEXT = (
    "SELECT key, number, version_id, page_count FROM version"
    " WHERE (key, number) >= (?, ?) AND key < ? AND page_count > 0 ORDER BY key, number LIMIT 1"
)
_ADDRESSES = "SELECT addresses FROM page WHERE version_id = ? AND number = ?"
_NUMBER = "SELECT copies FROM folder_copies WHERE path = ?"
NUMBERS = (
    "SELECT address, max(copies), sum(chunk_copies.count) < reference.count"
    " FROM chunk_copies JOIN reference USING (address) WHERE address {} GROUP BY address"
)


def set_copies(step: Step, command: SetCopies) -> Outcome:
    """Give a folder or a key a number of copies, or take it back."""
    require_level(step, CHOOSES_COPIES)
    require_valid(lambda: check_key(command.path))
    require(0 <= command.copies <= COPIES_MAX, f"copies are 0 to {COPIES_MAX}")
    before = step.rows.get(FOLDER_COPIES, command.path)
    after = (command.path, command.copies) if command.copies else None
    if before != after:
        _write(step.rows, FOLDER_COPIES, before, after)
        count_again(step, command.path)
        if "/" not in command.path:  # it may be a bucket, to which uploads under way belong
            count_again(step, UPLOADS.rstrip("/"))
    return step.applied()


def count_again(step: Step, path: str) -> None:
    """Have all pages of this key, and of those below it, counted from the first one."""
    _write(step.rows, RECOUNT, step.rows.get(RECOUNT, path), (path, path, 0, 0))


def recount(step: Step, command: Recount) -> Outcome:
    """Count the next pages for the numbers that their keys have now. Refused("counted"): all are done."""
    require_level(step, CHOOSES_COPIES)
    rows = step.rows
    before: Row | None = rows.execute("SELECT * FROM recount ORDER BY path LIMIT 1").fetchone()
    if before is None:
        raise Refused("counted", "the references of all chunks are counted")
    path, key, number, page = before
    left = PAGE_CHUNKS_MAX  # one page of a large file, or as many small files
    while left > 0:
        version = rows.execute(NEXT, (key, number, path + BEHIND)).fetchone()
        if version is None:
            _write(rows, RECOUNT, before, None)
            return step.applied()
        found_key, found_number, version_id, pages = version
        page = page + 1 if (found_key, found_number) == (key, number) else 1
        key, number = found_key, found_number
        (packed,) = rows.execute(_ADDRESSES, (version_id, page)).fetchone()
        addresses = split_addresses(packed)
        count_page(step, version_id, page, addresses, copies_for(rows.execute, key))
        left -= len(addresses)
        if page == pages:
            number, page = number + 1, 0
    _write(rows, RECOUNT, before, (path, key, number, page))
    return step.applied()


def copies_for(execute: Callable[[str, tuple[str]], Cursor], key: str) -> int:
    """The number of the nearest folder above a key, or of the key itself; 0: the setting `copies`.

    Parts of an upload, `‛uploads/BUCKET~ID/00001`, have the number of the bucket.
    """
    if key.startswith(UPLOADS):
        key = key.removeprefix(UPLOADS).partition("/")[0].rpartition("~")[0]
    while key:
        if (row := execute(_NUMBER, (key,)).fetchone()) is not None:
            return int(row[0])
        key = key.rpartition("/")[0]
    return 0


def copies_now(step: Step, key: str) -> int:
    """As `copies_for`, for what is stored under this key in this entry."""
    return copies_for(step.rows.execute, key) if step.rows.counter(FOLDER_COPIES.name) else 0


def count_page(step: Step, version_id: bytes, number: int, addresses: Sequence[bytes], copies: int) -> None:
    """Count the references of a stored page for another number of copies; 0: for the setting."""
    rows = step.rows
    before = rows.get(PAGE_COPIES, version_id, number) if rows.counter(PAGE_COPIES.name) else None
    known = before[2] if before else 0
    if copies == known:
        return
    _write(rows, PAGE_COPIES, before, (version_id, number, copies) if copies else None)
    for address, count in Counter(addresses).items():
        for each, by in ((known, -count), (copies, count)):
            if each:
                row = rows.get(CHUNK_COPIES, address, each)
                total = by + (row[2] if row else 0)
                _write(rows, CHUNK_COPIES, row, (address, each, total) if total else None)
        step.references.touched.add(bucket_of(address))


def waited_for_fewer(step: Step, pages: Sequence[ManifestPage], copies: int) -> bool:
    """Whether an earlier store of one of these chunks may have waited for fewer copies than one that wants `copies`.

    A store of N copies waits for ⌊N/2⌋ + 1.
    """
    rows = step.rows
    if not rows.counter(FOLDER_COPIES.name) + rows.counter(CHUNK_COPIES.name):
        return False
    setting = rows.get(SETTING, "copies")
    usual = setting[1] if setting else COPIES_DEFAULT
    half = (copies or usual) // 2
    if half > usual // 2:
        return True
    for page in pages:
        addresses = split_addresses(page.addresses)
        question = f"SELECT 1 FROM chunk_copies WHERE address IN ({', '.join('?' * len(addresses))}) AND copies / 2 < ?"
        if rows.execute(question, (*addresses, half)).fetchone():
            return True
    return False


def check_version(step: Step, key: str, version_id: bytes, copies: int, pages: int) -> None:
    """Have a version counted again whose first pages were stored for another number: it was changed meanwhile."""
    if copies or step.rows.counter(PAGE_COPIES.name):
        question = "SELECT copies, count(*) FROM page_copies WHERE version_id = ? GROUP BY copies"
        found = step.rows.execute(question, (version_id,)).fetchall()
        if found != ([(copies, pages)] if copies and pages else []):
            count_again(step, key)


def _write(rows: Rows, table: Table, before: Row | None, after: Row | None) -> None:
    """Replace a row and keep the number of rows; None: there is none."""
    if before is not None and after is not None:
        rows.replace(table, before, after)
    elif after is not None:
        rows.insert(table, after)
        rows.count(table.name, 1)
    elif before is not None:
        rows.delete(table, before)
        rows.count(table.name, -1)


def numbers(connection: Connection, default: int, where: str, values: Iterable[bytes]) -> Iterator[tuple[bytes, int]]:
    """The copies that chunks need to which a folder with a number refers. `default`: the setting.

    `where`: the condition for their addresses.
    """
    for address, copies, others in connection.execute(NUMBERS.format(where), tuple(values)):
        yield address, max(copies, default) if others else copies
