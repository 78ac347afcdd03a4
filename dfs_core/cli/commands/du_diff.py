"""`dfs-core du`, `diff` and `ls --folders`: show the sizes of folders, and the changes between two points in time."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from datetime import datetime
from functools import partial

import click
import msgspec

from dfs_core.cli.key_lookup import file_entry, is_folder, is_pattern, meant_key, outermost_matches
from dfs_core.cli.key_patterns import Item
from dfs_core.cli.missing_key_hints import (
    no_match_error,
    report_no_file_or_folder,
    report_no_keys,
    warn_if_expired,
)
from dfs_core.cli.options import (
    KEY,
    POINT_IN_TIME,
    WholeNumber,
    at_option,
    ignored_flag,
    json_option,
    node_options,
    with_node,
)
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client import Client, FolderTotal, KeyChange, KeyEntry, KeyNotFound
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.connections.read_scope import own_folders_only
from dfs_core.client.texts.space_text import saving_text
from dfs_core.client.texts.timespec import empty_at_time_error
from dfs_core.encoding.space_messages import MeasuredFolder
from dfs_core.model.ids import normal_forms
from dfs_core.util.format import format_size, format_wall


def _prefix(folder: str) -> str:
    return f"{folder.rstrip('/')}/" if folder.strip("/") else ""


async def list_folder(client: Client, folder: str, at: datetime | None, *, as_json: bool) -> int:
    """Print the files and subfolders directly in `folder`, sorted by name, and return the exit code."""
    await warn_if_expired(client, at)
    summed = await client.folder_totals(folder, at=at)
    totals = {total.folder: total for total in summed.totals}
    titles = ("FILES", "SIZE", "MODIFIED", "KEY")
    prefix = _prefix(folder)
    is_only_page = True
    async for page in pages_after(partial(client.list_level, prefix, at=at)):
        if page.after:
            is_only_page = False
        files = {entry.key: entry for entry in page.entries}
        subfolders = [name for name in page.folders if name in totals]
        names = sorted([*files, *subfolders], key=str.encode)
        rows = [files.get(name) or totals[name] for name in names]
        if prefix and is_only_page and not rows:
            await report_no_keys(client, prefix, at)
        elif as_json:
            out_json(*rows)
        elif rows:
            out_table(titles, map(_row, rows), right=frozenset((0, 1)))
            titles = ("", "", "", "")  # only the first page has titles
    return 0


def _row(item: KeyEntry | FolderTotal) -> tuple[str, str, str, str]:
    if isinstance(item, FolderTotal):
        return f"{item.files:,}", format_size(item.bytes), "", item.folder
    return "", format_size(item.size), format_wall(item.mtime_ns // 1_000_000), item.key


@click.command()
@click.argument("keys", metavar="[KEY]...", nargs=-1, type=KEY)
@click.option("-d", "--depth", type=WholeNumber(0), default=1, show_default=True, help="Levels of folders to show.")
@click.option("-s", "summary", is_flag=True, help="Show only the total of each KEY, like --depth 0.")
@ignored_flag("-h", text="No effect: sizes always have units.")
@at_option
@json_option
@own_folders_only()
@with_node
async def du(
    client: Client, keys: tuple[str, ...], depth: int, summary: bool, at: datetime | None, as_json: bool
) -> None:
    """Show the size of the folder KEY (default: everything) and of its subfolders, largest first.

    KEY can also be a file or a pattern (see 'dfs-core ls').

    A folder's size includes all its subfolders. It counts each file once, without older versions or extra copies.

    SIZE is the logical size, the sum of the file sizes. PHYSICAL is the space that one copy takes after compression and
    deduplication, and SAVED is the difference. Content that two folders share counts in both, but once in their parent.
    For very large folders, PHYSICAL is an estimate.
    """
    await warn_if_expired(client, at)
    items: list[Item] = []
    for key in keys or ("",):
        items += await _named(client, key, at)
    totals: list[FolderTotal] = []  # a file is listed like a folder with one file
    physical: dict[str, int] = {}  # bytes by folder
    for item in items:
        if item.entry is not None:
            totals.append(FolderTotal(item.key, 1, item.entry.size))
            continue
        folders, sizes = await _sizes(client, item.key, 0 if summary else depth, at)
        physical |= sizes
        totals += folders
    totals.sort(key=lambda total: (-total.bytes, total.folder))
    if as_json:
        for total in totals:
            _out_total_json(total, physical.get(total.folder))
        return
    titles = ("SIZE", "PHYSICAL", "SAVED", "FILES", "FOLDER") if physical else ("SIZE", "FILES", "FOLDER")
    out_table(titles, (_du_row(total, physical) for total in totals), right=frozenset(range(len(titles) - 1)))


def _out_total_json(total: FolderTotal, physical_bytes: int | None) -> None:
    if physical_bytes is None:
        out_json(total)
    else:
        out_json(total, physical_bytes=physical_bytes, saved_bytes=max(0, total.bytes - physical_bytes))


async def _named(client: Client, text: str, at: datetime | None) -> list[Item]:
    """Return the files and folders that an argument of `du` names. A folder wins over a file of the same name."""
    key = await meant_key(client, text)
    if await is_pattern(client, key):
        if items := await outermost_matches(client, key, at, folders=True):
            return items
        raise await no_match_error(client, key, at)
    entry = None if await is_folder(client, key, at) else await file_entry(client, key, at)
    return [Item(entry.key, entry) if entry else Item(_prefix(key))]


def _du_row(total: FolderTotal, physical: Mapping[str, int]) -> tuple[str, ...]:
    measured = _physical_cells(total, physical) if physical else ()
    return format_size(total.bytes), *measured, f"{total.files:,}", total.folder or "(everything)"


def _physical_cells(total: FolderTotal, physical: Mapping[str, int]) -> tuple[str, str]:
    """Return the cells of the columns PHYSICAL and SAVED."""
    size = physical.get(total.folder)
    if size is not None:
        return format_size(size), saving_text(total.bytes, size)
    if not total.folder or total.folder.endswith("/"):
        return "?", "?"
    return "", ""  # a single file is not measured


async def _sizes(client: Client, top: str, depth: int, at: datetime | None) -> tuple[list[FolderTotal], dict[str, int]]:
    """Return the totals and the physical sizes of the folder `top` and of its subfolders down to `depth` levels.

    Raises KeyNotFound if the folder does not exist, or NotFound if it did not exist at the time `at`.
    """
    summed = await client.folder_totals(top, at=at)
    if top and not summed.totals and not await is_folder(client, top, at):
        raise empty_at_time_error(top) if at else KeyNotFound(top.rstrip("/"))
    parts = summed.totals  # one for each subfolder, and one for the files directly in `top`
    if parts:  # the cluster may have stored the folder's name in the other Unicode normal form
        top = next((form for form in normal_forms(top) if parts[0].folder.startswith(form)), top)
    totals = [FolderTotal(top, sum(part.files for part in parts), sum(part.bytes for part in parts))]
    physical: dict[str, int] = {}
    waiting = [(top, depth)]  # folders, with the levels to show below them
    while waiting:
        folder, levels = waiting.pop()
        measured = await client.measure_folders(folder, levels, at=at)
        physical |= measured.sizes
        if measured.tree:
            tree = [*_with_paths(folder, measured.tree)]
            totals += (FolderTotal(path, each.files, each.bytes) for path, each in tree[1:])
            physical |= {path: each.physical_bytes for path, each in tree}
        elif levels:  # the node has measured only one level
            if folder != top:
                parts = (await client.folder_totals(folder, at=at)).totals
            subfolders = [part for part in parts if part.folder != folder]
            totals += subfolders
            waiting += ((part.folder, levels - 1) for part in subfolders if levels > 1)
    return totals, physical


def _with_paths(top: str, tree: Sequence[MeasuredFolder]) -> Iterator[tuple[str, MeasuredFolder]]:
    paths = [top]  # of the last folder and those above it
    for folder in tree:
        if folder.level:
            paths[folder.level :] = [paths[folder.level - 1] + folder.name]
        yield paths[-1], folder


class Difference(msgspec.Struct, frozen=True):
    """A key that differs between two points in time.

    `kind` is "added", "changed", "removed" or "renamed". For a renamed file, `old_key` is its previous name, and
    `replaced` is the file that the rename overwrote, if any.
    """

    kind: str
    key: str
    before: KeyEntry | None
    now: KeyEntry | None
    old_key: str = ""
    replaced: KeyEntry | None = None


@click.command()
@click.argument("key", type=KEY)
@click.option(
    "--from", "since", metavar="TIME", type=POINT_IN_TIME, required=True, help="Start time, as for 'dfs-core ls --at'."
)
@click.option("--to", "until", metavar="TIME", type=POINT_IN_TIME, help="End time. Default: now.")
@json_option
@node_options
def diff(key: str, since: datetime, until: datetime | None, as_json: bool, where: NodeSelector) -> int:
    """List the files added (+), changed (M), removed (-) or renamed (R) in the folder KEY between two points in time.

    KEY can also be a file, and '' means everything. A file counts as changed if its content or permissions differ. The
    exit code is 0 whether or not there are differences.
    """
    if until is not None and until < since:
        raise click.UsageError("--from is later than --to")

    async def compare(client: Client) -> int:
        await warn_if_expired(client, since)
        name = key.rstrip("/")
        changed_keys = differences([change async for change in _changes(client, name, since, until)])
        for difference in changed_keys:
            if as_json:
                out_json(difference)
            else:
                out(f"{SIGNS[difference.kind]} {_describe(difference)}{_describe_replaced(difference)}")
        if not changed_keys and key and not await _existed(client, name, {until, None}):
            await report_no_file_or_folder(client, key)
        elif not as_json:
            counts = Counter(difference.kind for difference in changed_keys)
            say(", ".join(f"{counts[kind]:,} {kind}" for kind in SIGNS if counts[kind]) or "no differences")
        return 0

    return with_client(where, compare)


async def _changes(client: Client, key: str, since: datetime, until: datetime | None) -> AsyncIterator[KeyChange]:
    """Yield the change of the file `key`, if any, and then the changes in the folder of the same name."""
    first = await client.page_changes(key, since, until, limit=1)
    for change in first.changes:
        if _entry(change).key == key:
            yield change
    async for change in client.changes(_prefix(key), since, until):
        yield change


async def _existed(client: Client, key: str, times: set[datetime | None]) -> bool:
    """Return whether a file or folder `key` existed at any of the given times. A time of None means now."""
    for at in times:
        file = await client.page_names(key, limit=1, at=at)
        below = await client.page_names(f"{key}/", limit=1, at=at)
        is_file = any(name in normal_forms(key) for name in file.names)
        has_keys_below = bool(below.names or below.after)  # the first name may be hidden
        if is_file or has_keys_below:
            return True
    return False


SIGNS = {"added": "+", "changed": "M", "removed": "-", "renamed": "R"}


def _describe(difference: Difference) -> str:
    name = printable(f"{difference.old_key} -> {difference.key}" if difference.old_key else difference.key)
    if difference.before is None or difference.now is None:
        return name
    if not (difference.before.hash and difference.now.hash):  # a limited operator cannot compare a version elsewhere
        return name
    if difference.before.hash == difference.now.hash:
        return name if difference.old_key else f"{name} (permissions)"
    return f"{name} ({format_size(difference.before.size)} -> {format_size(difference.now.size)})"


def _describe_replaced(difference: Difference) -> str:
    return f" (replaced an existing file of {format_size(difference.replaced.size)})" if difference.replaced else ""


def _entry(change: KeyChange) -> KeyEntry:
    entry = change.now or change.before
    assert entry is not None
    return entry


def differences(changes: Sequence[KeyChange]) -> list[Difference]:
    """Classify each change as added, changed, removed or renamed, and sort the results by key.

    A removed file and an added file with the same non-empty content count as a rename, even if the cluster recorded
    none.
    """
    recorded_renames, other_changes = _split_renames(changes)
    removed_by_hash: dict[str, list[KeyEntry]] = {}
    for change in other_changes:
        if change.now is None and change.before is not None and change.before.size:
            removed_by_hash.setdefault(change.before.hash, []).append(change.before)
    classified: list[Difference] = []
    old_names: set[str] = set()  # of the files that count as renamed, and so not as removed
    for change in other_changes:
        before, now = change.before, change.now
        if now is None:
            assert before is not None
            classified.append(Difference("removed", before.key, before, None))
        elif before is None and removed_by_hash.get(now.hash):
            old = removed_by_hash[now.hash].pop(0)
            old_names.add(old.key)
            classified.append(Difference("renamed", now.key, old, now, old.key))
        elif before is None:
            classified.append(Difference("added", now.key, None, now))
        elif not now.hash or (before.hash, before.mode) != (now.hash, now.mode):
            classified.append(Difference("changed", now.key, before, now))
    classified = [item for item in classified if not (item.kind == "removed" and item.key in old_names)]
    return sorted([*recorded_renames, *classified], key=lambda item: item.key.encode())


def _split_renames(changes: Sequence[KeyChange]) -> tuple[list[Difference], list[KeyChange]]:
    """Split `changes` into the renames that the cluster has recorded, and all remaining changes."""
    # Both are indexed by the old and the new key, because the changes of both keys report the same rename.
    renames: dict[tuple[str, str], Difference] = {}
    overwritten: dict[tuple[str, str], KeyEntry | None] = {}
    other_changes: list[KeyChange] = []
    for change in changes:
        key = _entry(change).key
        before, now = change.before, change.now
        for old, new in ((change.origin, now), (before, change.destination)):
            if old is not None and new is not None and old.key != new.key:
                renames[old.key, new.key] = Difference("renamed", new.key, old, new, old.key)
        if change.destination is not None and change.destination.key != key:
            before = None  # the earlier file was renamed away, so it was neither removed nor overwritten
        if change.origin is not None and change.origin.key != key:
            overwritten[change.origin.key, key] = before  # the rename to this key explains the whole change
        elif before or now:
            other_changes.append(KeyChange(before, now))
    recorded = [msgspec.structs.replace(rename, replaced=overwritten.get(keys)) for keys, rename in renames.items()]
    return recorded, other_changes
