"""Apply file commands: reference chunks, commit and remove versions, and expire old versions.

A version's *manifest* lists its chunks, and is split into *pages*. Each address in a stored page is a *reference*,
which protects the chunk from garbage collection. During an upload, `Refer` stores pages before the version exists.
`Commit` stores the remaining pages and creates the version from all of them. When a version is deleted or an upload is
abandoned, the references in its pages are removed.

    upload ──Refer──▶ upload ──Commit──▶ version (current) ──Commit, Remove──▶ history ──purge, Expire──▶ deleted
       └──────────────Abandon──▶ deleted

A key's newest row determines its state. That row is a version, or a *tombstone* that marks the key as removed. The
table `current` contains the keys whose newest row is a version, so that a listing needs to read nothing else. Purging
and expiry act on a *file*, which includes its rows under the keys that it had before it was renamed (`moves.py`).

Each command makes all its checks before its first write, because a refused command must change nothing. The totals
are kept in counters: `rows.counter` reads one, and `rows.count` adds to one and returns the sum. The counter "version"
is the newest version number, and "versions" is the number of rows. "level" is the cluster's feature level.

Commands also keep two other records current. `apply_links` pauses a shared link whose file is gone. And a folder may
have its own number of copies, so each page is *counted* under the number that its chunks need. If that number changes,
a *recount* corrects the pages in later log entries (`folder_target_copies.py`).
"""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.catalog import apply_links, content_token_index, history_watch
from dfs_core.catalog.apply_context import (
    INTEGER_MAX,
    ApplyContext,
    ChunksUnreferenced,
    KeyChanged,
    UploadEnded,
    require,
    require_level,
    require_valid,
)
from dfs_core.catalog.apply_gc import check_gc_not_paused, clear_deletion_records, deletion_records
from dfs_core.catalog.apply_quotas import count_use
from dfs_core.catalog.deletion_costs import expire_count_max
from dfs_core.catalog.folder_target_copies import (
    count_page,
    effective_copies,
    had_smaller_quorum,
    recount_earlier_keys,
    recount_if_changed,
    schedule_recount,
)
from dfs_core.catalog.moves import Moves, record_move, update_moves
from dfs_core.catalog.schema import CURRENT, FOLDER_COPIES, HEAD, LOCKED, MOVE, PAGE, PAGE_COPIES, UPLOAD, VERSION, Row
from dfs_core.encoding.commands import (
    Abandon,
    Commit,
    Expire,
    ExpireJudged,
    ManifestPage,
    Outcome,
    PurgePlanned,
    Refer,
    Remove,
    WatchHistory,
)
from dfs_core.errors import ChunksCondemned, Refused
from dfs_core.limits import (
    CHUNK_BYTES_MIN,
    COPIES_MAX,
    EXPIRE_VERSIONS_MAX,
    FILE_BYTES_MAX,
    HEAD_BYTES_MAX,
    LARGE_HEAD_BYTES_MAX,
    PAGE_BASES_MAX,
    PAGE_CHUNKS_MAX,
    PAGE_SEALED_BYTES_MAX,
    SEALED_BYTES_MAX,
)
from dfs_core.model.copies.layout import (
    LEVEL_AUTHORS,
    LEVEL_COMPRESSION,
    LEVEL_FOLDER_COPIES,
    LEVEL_LONG_HISTORIES,
    LEVEL_MOVES,
    LEVEL_PLANNED_PURGES,
    LEVEL_S3,
)
from dfs_core.model.history.file_history import FileHistory, Move, changed_text, expired, locked_text
from dfs_core.model.history.version_retention import Policy
from dfs_core.model.ids import NodeId, VersionId, check_key, is_hidden, split_addresses
from dfs_core.model.settings import SETTINGS

ADDRESS_BYTES = 32
PAGES_MAX = FILE_BYTES_MAX // (CHUNK_BYTES_MIN * PAGE_CHUNKS_MAX)
# Positions in the rows of the tables `version` and `locked`
_KEY = VERSION.names.index("key")
_NUMBER = VERSION.names.index("number")
_SIZE = VERSION.names.index("size")
_VERSION_ID = VERSION.names.index("version_id")
_LOG_INDEX = VERSION.names.index("log_index")
_REMOVED = VERSION.names.index("removed")
_MODE = LOCKED.names.index("mode")
_ENDS_MS = LOCKED.names.index("ends_ms")
_HOLD = LOCKED.names.index("hold")
# The retention modes of S3 Object Lock
GOVERNANCE = "governance"
COMPLIANCE = "compliance"

NumberAndSize = tuple[int, int]  # of a key's current version


def refer(context: ApplyContext, command: Refer) -> Outcome:
    """Store a manifest page of an upload in progress. If it is already stored, only reset the upload's timeout."""
    rows = context.rows
    require(len(command.upload) == VersionId.size, "malformed command: an upload's id must be 16 bytes")
    check_page(command.page, rows.counter("level"))
    if is_committed(context, command.upload):
        raise Refused("committed", "the upload with the given id has already been committed")
    copies = command.copies if rows.counter("level") >= LEVEL_FOLDER_COPIES else 0  # older releases ignore this field
    require(0 <= copies <= COPIES_MAX, f"the number of copies must be 0 to {COPIES_MAX}")
    unstored_pages = new_pages(context, command.upload, [command.page], command.as_of, copies)
    added_chunks = store_pages(context, command.upload, unstored_pages, copies)
    old_row = rows.get(UPLOAD, command.upload)
    if old_row is None:
        rows.insert(UPLOAD, (command.upload, len(unstored_pages), added_chunks, context.log_ms, context.log_ms))
        rows.count("uploads", 1)
    else:
        _, pages, chunks, started_ms, _ = old_row
        new_row = (command.upload, pages + len(unstored_pages), chunks + added_chunks, started_ms, context.log_ms)
        rows.replace(UPLOAD, old_row, new_row)
    return context.applied()


def abandon(context: ApplyContext, command: Abandon) -> Outcome:
    """Abort an unfinished upload and remove its chunk references."""
    upload = context.rows.get(UPLOAD, command.upload)
    if upload is None:
        if is_committed(context, command.upload):
            raise Refused("committed", "the upload with the given id has already been committed")
        raise Refused("missing", "cannot abort the upload: no upload in progress has the given id")
    report_unreferenced(context, delete_pages(context, command.upload))
    _end_upload(context, command.upload, committed=False)
    return context.applied()


def commit(context: ApplyContext, command: Commit) -> Outcome:
    """Create a version and make it the current version of its key."""
    _check_commit(command, context.rows.counter("level"))
    # The applier has already looked for a version with the id `command.id`, so only another id needs that query.
    may_be_version = command.version_id != command.id
    if (may_be_version and _is_version(context, command.version_id)) or _is_snapshot(context, command.version_id):
        raise Refused("committed", "the upload with the given id has already been committed")
    replaced = current_of(context, command.key)
    _check_expected(context, command, replaced)
    copies = effective_copies(context, command.key)
    chunks = adopt_pages(context, command.version_id, command.pages, command.page_count, command.as_of, copies)
    number = _store_version(context, command, chunks)
    recount_if_changed(context, command.key, command.version_id, copies, command.page_count)
    set_current(context, command.key, replaced, (number, command.size))
    apply_links.row_added(context.rows, command.key, number)
    context.changes.append(KeyChanged(command.key, number, removed=False))
    if command.moves:
        _remove_move_source(context, command, number)
    return context.applied(number)


def _remove_move_source(context: ApplyContext, command: Commit, target_number: int) -> None:
    """Remove the source key of a move, and link its history to the new version `target_number` of the target key."""
    source_key = command.source_key
    target_key = command.key
    source = current_of(context, source_key)
    assert source is not None, "internal error: the source of a move vanished after it was checked"
    source_number, _ = source
    tombstone = add_tombstone(context, source_key, source, command.wall_ms, command.stored_by)
    # A move to a hidden key only serves to delete the source if it is unchanged, so the histories are not linked.
    if context.rows.counter("level") < LEVEL_MOVES or is_hidden(source_key) or is_hidden(target_key):
        return
    # The move takes the rows with numbers above `start`. Any others belong to an earlier file under the source key.
    start, needs_tombstone = Moves.applying(context.rows).left_behind(source_key, target_key)
    move = Move(source_key, tombstone, source=source_number, target=target_key, arrival=target_number, start=start)
    record_move(context.rows, move)
    history_watch.end(context.rows, source_key)
    if needs_tombstone:  # the history of that earlier file must end as deleted
        add_tombstone(context, source_key, None, command.wall_ms, command.stored_by)
    # The older versions of the file now need the number of copies that applies to the target key.
    is_recounting = context.rows.counter("recount")
    if is_recounting or effective_copies(context, source_key) != effective_copies(context, target_key):
        recount_earlier_keys(context, target_key)


def _store_version(context: ApplyContext, command: Commit, chunks: int) -> int:
    """Insert the row and the manifest head of a new version, and return its number."""
    rows = context.rows
    number = rows.count("version", 1)
    row = (
        command.key,
        number,
        command.version_id,
        command.size,
        command.mtime_ns,
        command.mode,
        command.wall_ms,
        chunks,
        0,  # not a tombstone
        command.page_count,
        command.content_token,
        command.stored_by,
        context.index,
        context.log_ms,
    )
    rows.insert(VERSION, row)
    rows.insert(HEAD, (number, command.head))
    rows.count("versions", 1)
    rows.count("history_bytes", command.size)
    return number


def set_current(context: ApplyContext, key: str, before: NumberAndSize | None, after: NumberAndSize | None) -> None:
    """Change a key's current version from `before` to `after`, and update the totals. None means no current version."""
    rows = context.rows
    old_number, old_size = before or (0, 0)
    new_number, new_size = after or (0, 0)
    if context.sizes and before is not None:
        context.sizes.count_current(key, old_number, -1)
    if before is not None and after is not None:
        rows.replace(CURRENT, (key, old_number), (key, new_number))
    elif after is not None:
        rows.insert(CURRENT, (key, new_number))
        rows.count("keys", 1)
    elif before is not None:
        rows.delete(CURRENT, (key, old_number))
        rows.count("keys", -1)
    if context.sizes and after is not None:
        context.sizes.count_current(key, new_number, 1)
    added_bytes = new_size - old_size
    rows.count("bytes", added_bytes)
    if rows.quotas and added_bytes:
        count_use(rows, key, added_bytes)


def remove(context: ApplyContext, command: Remove) -> Outcome:
    """Remove a key by adding a tombstone or, if `command.purge` is set, permanently delete all its versions."""
    require_valid(lambda: check_key(command.key))
    require(0 <= command.wall_ms <= INTEGER_MAX, "malformed command: a timestamp must not be negative")
    current = current_of(context, command.key)
    if command.purge:
        return _purge(context, command.key, current)
    if current is None:
        raise Refused("missing", f"no such key: '{command.key}'")
    return context.applied(add_tombstone(context, command.key, current, command.wall_ms, command.author or b""))


def purge_planned(context: ApplyContext, command: PurgePlanned) -> Outcome:
    """Permanently delete all versions of a key, unless one was stored after the user saw what would be deleted."""
    require_level(context, LEVEL_PLANNED_PURGES)
    require_valid(lambda: check_key(command.key))
    return _purge(context, command.key, current_of(context, command.key), command.up_to)


def add_tombstone(context: ApplyContext, key: str, current: NumberAndSize | None, wall_ms: int, author: bytes) -> int:
    """Mark `key` as removed, and return the number of the tombstone."""
    rows = context.rows
    if rows.counter("level") < LEVEL_AUTHORS or len(author) != NodeId.size:  # older releases record no author
        author = b""
    number = rows.count("version", 1)
    no_file = (b"", 0, 0, 0)  # version_id, size, mtime_ns, mode
    no_content = (0, 1, 0, b"")  # chunks, removed, page_count, content_token
    rows.insert(VERSION, (key, number, *no_file, wall_ms, *no_content, author, context.index, context.log_ms))
    rows.count("versions", 1)
    set_current(context, key, current, None)
    apply_links.row_added(rows, key, number)
    context.changes.append(KeyChanged(key, number, removed=True))
    return number


def _purge(context: ApplyContext, key: str, current: NumberAndSize | None, up_to: int = INTEGER_MAX) -> Outcome:
    """Delete the whole history of the file at `key`, unless a version is locked or has a number above `up_to`."""
    keys_by_number = _keys_by_number(Moves.applying(context.rows).file(key))
    if not keys_by_number:
        raise Refused("missing", f"no such key: '{key}'")
    if any(is_locked(context, number) for number in keys_by_number):
        raise Refused("locked", locked_text(key))
    if max(keys_by_number) > up_to:
        raise Refused("changed", changed_text(key))
    unreferenced = _end_versions(context, keys_by_number)
    if current is not None:
        set_current(context, key, current, None)
    distinct_keys = dict.fromkeys(keys_by_number.values())  # unlike a set, this has the same order on every node
    apply_links.rows_purged(context.rows, distinct_keys)
    report_unreferenced(context, unreferenced)
    context.changes.append(KeyChanged(key, 0, removed=True))
    return context.applied()


def _keys_by_number(file: FileHistory) -> dict[int, str]:
    return {row.number: stretch.key for stretch in file for row in stretch.rows}


def _end_versions(context: ApplyContext, keys_by_number: dict[int, str]) -> list[bytes]:
    """Delete the versions with these numbers and keys, oldest first. Return the chunks that became unreferenced."""
    unreferenced: list[bytes] = []
    for number in sorted(keys_by_number):
        version = context.rows.get(VERSION, keys_by_number[number], number)
        assert version is not None, "internal error: a version in the file's history has no row"
        history_watch.end_before_deletion(context.rows, version[_KEY], number)
        unreferenced += end_version(context, version)
    return unreferenced


def end_version(context: ApplyContext, version: Row) -> list[bytes]:
    """Delete one version or tombstone, and return the chunks that lost their last reference.

    The caller must update the key's current version. The outcome of the version's commit is kept, so that the commit
    cannot be applied again.
    """
    rows = context.rows
    number = version[_NUMBER]
    unreferenced: list[bytes] = []
    if not version[_REMOVED]:
        context.outcomes.add_ended(version[_VERSION_ID], number, version[_LOG_INDEX], context.log_ms)
        content_token_index.remove(rows, version)
        if context.sizes:
            context.sizes.remove(version)
        unreferenced = delete_pages(context, version[_VERSION_ID])
        head = rows.get(HEAD, number)
        assert head is not None, "internal error: a version has no manifest head"
        rows.delete(HEAD, head)
    if rows.counter("locked") and (lock := rows.get(LOCKED, number)) is not None:
        rows.delete(LOCKED, lock)
        rows.count("locked", -1)
    rows.delete(VERSION, version)
    rows.count("versions", -1)
    rows.count("history_bytes", -version[_SIZE])
    # If the record of a move is dropped, its versions belong to their old key again, and need that key's copies.
    for dropped_move in update_moves(rows, version[_KEY], number):
        if rows.counter(FOLDER_COPIES.name) or rows.counter(PAGE_COPIES.name):  # some numbers of copies differ
            schedule_recount(context, dropped_move.key)
            recount_earlier_keys(context, Moves.applying(rows).current_key(dropped_move.key, dropped_move.number))
    return unreferenced


def end_version_of_key(context: ApplyContext, version: Row) -> None:
    """Delete one version or tombstone. The newest remaining one becomes the current state of its key."""
    key = version[_KEY]
    before = current_of(context, key)
    history_watch.end_before_deletion(context.rows, key, version[_NUMBER])
    unreferenced = end_version(context, version)
    query = "SELECT number, size, removed FROM version WHERE key = ? ORDER BY number DESC LIMIT 1"
    newest_row = context.rows.execute(query, (key,)).fetchone()
    number, size, removed = newest_row or (0, 0, True)  # a key without rows counts as removed
    after = None if removed else (number, size)
    if after != before:
        set_current(context, key, before, after)
        context.changes.append(KeyChanged(key, number, removed=after is None))
        if after is not None:
            apply_links.rolled_back(context.rows, key, version[_NUMBER])
    apply_links.rows_purged(context.rows, [key])
    report_unreferenced(context, unreferenced)


def is_locked(context: ApplyContext, number: int, *, bypass: bool = False) -> bool:
    """Return whether Object Lock forbids deleting this version. `bypass` ignores a lock in governance mode."""
    if not context.rows.counter("locked"):
        return False
    row = context.rows.get(LOCKED, number)
    if row is None:
        return False
    if row[_HOLD] == 1:  # a legal hold has no end, and cannot be bypassed
        return True
    is_bypassed = bypass and row[_MODE] == GOVERNANCE
    return row[_ENDS_MS] > context.log_ms and not is_bypassed


def report_unreferenced(context: ApplyContext, addresses: list[bytes]) -> None:
    """Notify this node's workers of the chunks that lost their last reference."""
    if addresses:
        context.changes.append(ChunksUnreferenced(tuple(addresses)))


def _end_upload(context: ApplyContext, upload: bytes, *, committed: bool) -> None:
    row = context.rows.get(UPLOAD, upload)
    assert row is not None, "internal error: the upload to be ended is not in the catalog"
    context.rows.delete(UPLOAD, row)
    context.rows.count("uploads", -1)
    context.changes.append(UploadEnded(upload, committed))


def current_of(context: ApplyContext, key: str) -> NumberAndSize | None:
    """Return the number and size of a key's current version, or None if it has none."""
    found: NumberAndSize | None = context.rows.execute(
        "SELECT number, size FROM current JOIN version USING (key, number) WHERE key = ?", (key,)
    ).fetchone()
    return found


def _check_expected(context: ApplyContext, command: Commit, current: NumberAndSize | None) -> None:
    """Refuse a commit if its key, or the source of its copy or move, is no longer as the client expects."""
    number, _ = current or (0, 0)
    if command.expects >= 0 and command.expects != number:  # -1 accepts any version, and 0 only an absent key
        raise Refused(
            "changed", f"the key was changed in the meantime: its current version is {number}, not {command.expects}"
        )
    if not command.source_key:
        return
    source = context.rows.get(VERSION, command.source_key, command.source_version)
    if source is None or source[_REMOVED]:
        raise Refused("source", f"'{command.source_key}' has no version {command.source_version} any more")
    if command.moves:
        source_number, _ = current_of(context, command.source_key) or (0, 0)
        if source_number != command.source_version:
            raise Refused("moved", f"'{command.source_key}' was changed or removed in the meantime")


def _check_commit(command: Commit, level: int) -> None:
    head_bytes_max = HEAD_BYTES_MAX if level < LEVEL_S3 else LARGE_HEAD_BYTES_MAX
    require(len(command.version_id) == VersionId.size, "malformed command: a version id must be 16 bytes")
    require_valid(lambda: check_key(command.key))
    require(0 <= command.size <= FILE_BYTES_MAX, f"a file's size must be 0 to {FILE_BYTES_MAX} bytes")
    require(-INTEGER_MAX <= command.mtime_ns <= INTEGER_MAX, "a file's modification time must fit in 64 bits")
    require(0 <= command.mode < 2**32, "a file mode must fit in 32 bits")
    require(0 <= command.wall_ms <= INTEGER_MAX, "malformed command: a timestamp must not be negative")
    require(0 < len(command.content_token) <= 64, "malformed command: a file's content hash must be 1 to 64 bytes")
    require(
        0 < len(command.head) <= head_bytes_max,
        f"malformed command: an encrypted manifest head must be 1 to {head_bytes_max} bytes",
    )
    require(len(command.stored_by) in (0, NodeId.size), "malformed command: a node id must be 32 bytes")
    require(0 <= command.page_count <= PAGES_MAX, f"malformed command: a manifest must have 0 to {PAGES_MAX} pages")
    require(
        -1 <= command.expects <= INTEGER_MAX,
        "malformed command: the expected version number must be -1 (any) or higher",
    )
    numbers = [page.number for page in command.pages]
    require(len(set(numbers)) == len(numbers), "malformed command: manifest page numbers must be unique")
    for page in command.pages:
        check_page(page, level)
    if command.source_key:
        require_valid(lambda: check_key(command.source_key))
        require(0 < command.source_version <= INTEGER_MAX, "a version number must be at least 1")
    require(
        not command.moves or command.source_key not in ("", command.key),
        "cannot move a file: the source key is missing or is the same as the target",
    )


# -- Expire
#
# The leader proposes the versions to delete. The retention policy is evaluated again when the entry is applied, with
# the settings and the log time at that entry, so an outdated proposal deletes nothing that should be kept. For a long
# history that would take too long, so `ExpireJudged` proves instead that the leader's judgement is not outdated.


def expire(context: ApplyContext, command: Expire) -> Outcome:
    """Delete the listed versions, except those that are locked or kept by the retention policy.

    A listed version may be stored under the command's key, or under a key that the file had before a rename.
    Raises Refused("kept") if none can be deleted.
    """
    check_gc_not_paused(context)
    require_valid(lambda: check_key(command.key))
    numbers = command.numbers
    count_max = expire_count_max(context.rows.counter("level"))
    require(
        0 < len(numbers) <= count_max,
        f"malformed command: the list of versions to expire must have 1 to {count_max} entries",
    )
    require(all(0 < number <= INTEGER_MAX for number in numbers), "a version number must be at least 1")
    moves = Moves.applying(context.rows)
    policy = _policy(context)
    # A version under the command's key may belong to a file that has since been renamed.
    numbers_under_key = [number for number in numbers if moves.exist and context.rows.get(VERSION, command.key, number)]
    current_keys = {command.key, *(moves.current_key(command.key, number) for number in numbers_under_key)}
    keys_by_number: dict[int, str] = {}
    for key in sorted(current_keys):
        keys_by_number |= _expirable_versions(context, moves.file(key), policy, numbers)
    if not keys_by_number:
        raise Refused("kept", "no old version was deleted: the listed versions must still be kept, or are gone")
    report_unreferenced(context, _end_versions(context, keys_by_number))
    return context.applied()


def _expirable_versions(
    context: ApplyContext, file: FileHistory, policy: Policy, numbers: Sequence[int]
) -> dict[int, str]:
    """Return the key of each version of `file` that is among `numbers` and may be deleted, by number."""
    if not file:
        return {}
    whole_branches = context.rows.counter("level") < LEVEL_LONG_HISTORIES
    expired_numbers = expired(file, policy, context.log_ms, whole_branches=whole_branches).intersection(numbers)
    keys_by_number: dict[int, str] = {}
    for stretch in file:  # the rows that the file has under one of its keys
        candidates = [row.number for row in stretch.rows if row.number in expired_numbers]
        deletable = [number for number in candidates if not is_locked(context, number)]
        if stretch.move and len(deletable) < len(stretch.rows):
            # The tombstone of a move stays, since it links the remaining rows to the file.
            deletable = [number for number in deletable if number != stretch.move.number]
        keys_by_number |= dict.fromkeys(deletable, stretch.key)
    return keys_by_number


def watch_history(context: ApplyContext, command: WatchHistory) -> Outcome:
    """Begin to watch a file, in place of any other (`history_watch.py`)."""
    require_level(context, LEVEL_LONG_HISTORIES)
    check_gc_not_paused(context)
    require_valid(lambda: check_key(command.key))
    history_watch.begin(context.rows, command.key)
    return context.applied()


def expire_judged(context: ApplyContext, command: ExpireJudged) -> Outcome:
    """Delete the listed versions without reading the rest of their history.

    Raises Refused("outdated") if the file or the policy has changed, or if a listed version is gone, locked or current.
    """
    require_level(context, LEVEL_LONG_HISTORIES)
    check_gc_not_paused(context)
    keys_by_number = _checked_rows(command)
    rows = context.rows
    is_unchanged = (
        command.watch == rows.counter(history_watch.WATCH_NUMBER)
        and history_watch.is_watched(rows, command.key)
        and command.policy == list(_policy(context))
    )
    versions = [rows.get(VERSION, key, number) for number, key in sorted(keys_by_number.items())]
    deletable = [each for each in versions if each is not None and not is_locked(context, each[_NUMBER])]
    currents = filter(None, (current_of(context, key) for key, _ in command.rows))
    if not is_unchanged or len(deletable) < len(versions) or any(number in keys_by_number for number, _ in currents):
        raise Refused("outdated", "no old version was deleted: the file or the settings have changed in the meantime")
    unreferenced: list[bytes] = []
    for version in deletable:
        if not _links_other_rows(context, version):
            unreferenced += end_version(context, version)
    history_watch.begin(rows, command.key)
    report_unreferenced(context, unreferenced)
    return context.applied()


def _checked_rows(command: ExpireJudged) -> dict[int, str]:
    """Return the key of each listed version, by number. Raises Refused if the command is malformed."""
    require_valid(lambda: [check_key(key) for key in (command.key, *(key for key, _ in command.rows))])
    keys_by_number = {number: key for key, numbers in command.rows for number in numbers}
    require(
        0 < len(keys_by_number) == sum(len(numbers) for _, numbers in command.rows) <= EXPIRE_VERSIONS_MAX,
        f"malformed command: the list of versions to expire must have 1 to {EXPIRE_VERSIONS_MAX} different entries",
    )
    require(all(0 < number <= INTEGER_MAX for number in keys_by_number), "a version number must be at least 1")
    return keys_by_number


def _links_other_rows(context: ApplyContext, version: Row) -> bool:
    """Return whether `version` is the tombstone of a move that links remaining rows to their file."""
    if not version[_REMOVED] or not context.rows.counter(MOVE.name):
        return False
    move = context.rows.get(MOVE, version[_KEY], version[_NUMBER])
    return move is not None and len(Moves.applying(context.rows).rows(version[_KEY], Move(*move))) > 1


def _policy(context: ApplyContext) -> Policy:
    settings = {name: setting.default for name, setting in SETTINGS.items()}
    settings.update(context.rows.execute("SELECT name, value FROM setting"))
    return Policy.of(settings)


# -- Manifest pages
#
# Pages are stored by version id, which is also the id of the upload. A stored page never changes: different content
# under the same page number is a bug in the proposer, and is refused.


def is_committed(context: ApplyContext, version_id: bytes) -> bool:
    """Return whether the upload `version_id` has become a version or a catalog snapshot, which has pages too."""
    return _is_version(context, version_id) or _is_snapshot(context, version_id)


def _is_version(context: ApplyContext, version_id: bytes) -> bool:
    query = "SELECT 1 FROM version WHERE version_id = ? AND removed = 0"
    return context.rows.execute(query, (version_id,)).fetchone() is not None


def _is_snapshot(context: ApplyContext, version_id: bytes) -> bool:
    if not context.rows.counter("snapshot"):
        return False
    return context.rows.execute("SELECT 1 FROM snapshot WHERE snapshot_id = ?", (version_id,)).fetchone() is not None


def check_page(page: ManifestPage, level: int = 0) -> None:
    """Refuse the command if the manifest page is invalid at the feature level `level`."""
    require(0 < page.number <= PAGES_MAX, f"malformed command: a manifest page's number must be 1 to {PAGES_MAX}")
    count, rest = divmod(len(page.addresses), ADDRESS_BYTES)
    lists_each_size = page.chunk_bytes == page.tail_bytes == 0  # compressed chunks have no common size
    if level >= LEVEL_COMPRESSION and lists_each_size:
        require(
            rest == 0
            and 0 < count <= PAGE_CHUNKS_MAX + PAGE_BASES_MAX
            and page.size_list_bytes < len(page.sealed) <= PAGE_SEALED_BYTES_MAX
            and all(0 < size <= SEALED_BYTES_MAX for size in page.sizes()),
            "malformed command: a manifest page with compressed chunks has an invalid list of addresses or sizes",
        )
        return
    require(
        rest == 0 and 0 < count <= PAGE_CHUNKS_MAX,
        f"malformed command: a manifest page must list 1 to {PAGE_CHUNKS_MAX} chunk addresses of 32 bytes",
    )
    require(
        0 < page.tail_bytes <= page.chunk_bytes <= SEALED_BYTES_MAX,
        f"malformed command: a chunk must have 1 to {SEALED_BYTES_MAX} bytes",
    )
    require(
        0 < len(page.sealed) <= PAGE_SEALED_BYTES_MAX,
        f"malformed command: an encrypted manifest page must be 1 to {PAGE_SEALED_BYTES_MAX} bytes",
    )


def new_pages(
    context: ApplyContext, version_id: bytes, pages: Sequence[ManifestPage], as_of: int, copies: int
) -> list[ManifestPage]:
    """Return those of `pages` that are not stored yet.

    Raises Refused if a page is already stored with different content, or if one of its chunks may have been deleted.
    """
    unstored_pages: list[ManifestPage] = []
    for page in pages:
        stored = context.rows.get(PAGE, version_id, page.number)
        if stored is None:
            unstored_pages.append(page)
        elif stored != _page_row(version_id, page):
            raise Refused(
                "page_differs", f"manifest page {page.number} of this upload already exists with different content"
            )
    if unstored_pages:
        _check_chunks_not_collected(context, unstored_pages, as_of, copies)
    return unstored_pages


def _check_chunks_not_collected(context: ApplyContext, pages: Sequence[ManifestPage], as_of: int, copies: int) -> None:
    """Refuse manifest pages whose chunks may have been deleted since the uploader checked that they exist.

    The nodes that confirmed the chunks had applied the log up to index `as_of`. The pages are refused in three cases:

    - A chunk was marked for deletion after `as_of`.
    - `as_of` is so old that the deletion records from that time were dropped, so the first case cannot be ruled out.
    - A chunk may have been deleted after `as_of` and then stored again by an upload with a smaller write quorum. That
      upload would have cleared the deletion record, but may have left too few copies.
    """
    require(
        0 <= as_of < context.index,
        "malformed command: the log index at which the upload checked its chunks (as_of) is not in the past",
    )
    if as_of < context.rows.counter("horizon"):  # the deletion records up to this index were dropped
        raise ChunksCondemned(
            "stale",
            "the upload's chunks may have been garbage-collected since the uploader checked them; it must check again",
        )
    if as_of < context.rows.counter("condemned_at") and had_smaller_quorum(context, pages, copies):
        raise ChunksCondemned(
            "stale",
            "a chunk of this upload may have been deleted and then stored again with too few copies;"
            " the uploader must check its chunks again",
        )
    if not context.rows.counter("condemned"):
        return
    records = (record for page in pages for record in deletion_records(context, split_addresses(page.addresses)))
    condemned = [address for address, log_index, _ in records if log_index > as_of]
    if condemned:
        text = f"{len(condemned)} chunks were garbage-collected during the upload; send them again"
        raise ChunksCondemned("condemned", text, [address.hex() for address in condemned])


def adopt_pages(
    context: ApplyContext,
    version_id: bytes,
    pages: Sequence[ManifestPage],
    page_count: int,
    as_of: int,
    copies: int = 0,
) -> int:
    """Complete the manifest of an upload by storing its last `pages`. Return the total number of its chunks.

    `copies` is the target number of copies for the chunks in `pages`; 0 means the cluster setting. Raises Refused
    unless `pages` and the pages stored earlier add up to exactly `page_count`.
    """
    rows = context.rows
    unstored_pages = new_pages(context, version_id, pages, as_of, copies)
    upload = rows.get(UPLOAD, version_id) if rows.counter("uploads") else None
    earlier_pages = earlier_chunks = 0
    highest_number = max((page.number for page in pages), default=0)
    if upload is not None:  # `Refer` has stored pages
        _, earlier_pages, earlier_chunks, _, _ = upload
        (highest_stored,) = rows.execute("SELECT max(number) FROM page WHERE version_id = ?", (version_id,)).fetchone()
        highest_number = max(highest_number, highest_stored)
    received = earlier_pages + len(unstored_pages)
    # Page numbers are distinct and start at 1: if their count equals the highest number, none is missing.
    if received != page_count or highest_number != page_count:
        raise Refused(
            "pages", f"cannot complete the upload: its manifest has {page_count} pages, but {received} were received"
        )
    chunks = earlier_chunks + store_pages(context, version_id, unstored_pages, copies)
    if upload is not None:
        _end_upload(context, version_id, committed=True)
    return chunks


def store_pages(context: ApplyContext, version_id: bytes, pages: Sequence[ManifestPage], copies: int) -> int:
    """Store manifest pages and add a reference for each chunk in them. Return the number of references added."""
    chunks = 0
    for page in pages:
        addresses = split_addresses(page.addresses)
        clear_deletion_records(context, addresses)
        context.rows.insert(PAGE, _page_row(version_id, page))
        context.references.add(addresses, page.sizes())
        count_page(context, version_id, page.number, addresses, copies)
        chunks += len(addresses)
    return chunks


def delete_pages(context: ApplyContext, version_id: bytes) -> list[bytes]:
    """Delete all manifest pages of a version or upload. Return the chunks that lost their last reference."""
    unreferenced: list[bytes] = []
    number = 0
    while True:  # one page at a time, since a manifest can be very large
        row = context.rows.execute(
            "SELECT * FROM page WHERE version_id = ? AND number > ? ORDER BY number LIMIT 1", (version_id, number)
        ).fetchone()
        if row is None:
            return unreferenced
        _, number, joined_addresses, *_ = row
        addresses = split_addresses(joined_addresses)
        count_page(context, version_id, number, addresses, copies=0)  # 0 is the default, so this deletes the record
        unreferenced += context.references.drop(addresses, context.log_ms)
        context.rows.delete(PAGE, row)


def _page_row(version_id: bytes, page: ManifestPage) -> tuple[bytes, int, bytes, int, int, bytes]:
    return (version_id, page.number, page.addresses, page.chunk_bytes, page.tail_bytes, page.sealed)
