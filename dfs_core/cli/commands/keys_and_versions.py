"""`dfs-core ls`, `find`, `stat`, `rm`, `history` and `restore`: list, remove and restore keys and their versions."""

from __future__ import annotations

import sys
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from typing import TYPE_CHECKING

import click
import msgspec

from dfs_core.cli.missing_key_hints import (
    empty_at_time_error,
    refuse_folders,
    report_no_keys,
    warn_if_expired,
    with_advice,
)
from dfs_core.cli.options import KEY, POINT_IN_TIME, WholeNumber, at_option, json_option, node_options
from dfs_core.cli.output import names_of, out_fields, out_json, out_table
from dfs_core.cli.progress import Report, with_wait_notice
from dfs_core.cli.purge_notes import purge_notes
from dfs_core.cli.run import NodeSelector, exit_code_of_all, with_client
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.read_scope import confirmed_reads
from dfs_core.client.rename_text import rename_note
from dfs_core.errors import DfsError, InvalidInput, KeyNotFound, NotFound
from dfs_core.limits import LIST_PAGE_MAX
from dfs_core.model.ids import known_normal_form
from dfs_core.model.object_acl import has_public_acl
from dfs_core.util.format import counted, format_duration, format_size, format_wall, short_id

_DAY_MS = 86_400_000
_LEFT_OUT_NAMED = 20  # `restore -r` only counts the other files that it leaves out

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client import Client, FileStored, KeyDetail, KeyEntry
    from dfs_core.client.folders.restore import LeftOut


@click.command()
@click.argument("prefix", default="", type=KEY)
@click.option("-l", "long", is_flag=True, help="Also show the number of copies, size and upload time.")
@click.option("-0", "--null", "null", is_flag=True, help="End each key with a NUL instead of a newline.")
@click.option("--folders", is_flag=True, help="List only one level of the folder PREFIX, with subfolder totals.")
@click.option("--deleted", is_flag=True, help="List deleted files and folders instead, newest first.")
@at_option
@json_option
@node_options
def ls(
    prefix: str,
    long: bool,
    null: bool,
    folders: bool,
    deleted: bool,
    at: datetime | None,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """List the keys that begin with PREFIX (default: all keys), sorted by name.

    On a terminal, control characters in keys are shown as escapes. In a pipe, keys are written unchanged.

    With --deleted, a deleted folder is one line, and 'ls --deleted FOLDER/' lists its files. Renamed files are not
    deleted. 'dfs-core restore' brings a file back, and with -r a folder.
    """
    if long + null + as_json > 1:
        raise click.UsageError("-l, -0 and --json cannot be combined")
    if folders and (long or null):
        raise click.UsageError("--folders cannot be combined with -l or -0")
    if deleted and (folders or at):
        raise click.UsageError("--deleted cannot be combined with --folders or --at")
    if deleted:
        from dfs_core.cli.commands.deleted_files import list_deleted

        return with_client(where, lambda client: list_deleted(client, prefix, null=null, as_json=as_json))
    if folders:
        from dfs_core.cli.commands.du_diff import list_folder

        return with_client(where, lambda client: list_folder(client, prefix, at, as_json=as_json))
    if long or as_json:
        return with_client(where, lambda client: _list_long(client, prefix, at, as_json=as_json))
    return with_client(where, lambda client: _list_names(client, prefix, at, "\0" if null else "\n"))


async def _list_names(client: Client, prefix: str, at: datetime | None, end: str) -> int:
    await warn_if_expired(client, at)
    page = await client.page_names(prefix, at=at)
    if prefix and not page.names:
        await report_no_keys(client, prefix, at)
    while True:
        if page.names:
            out(end.join(map(printable, page.names) if sys.stdout.isatty() else page.names), end=end)
        if not page.after:
            return 0
        page = await client.page_names(prefix, page.after, at=at)


async def _list_long(client: Client, prefix: str, at: datetime | None, *, as_json: bool) -> int:
    """Print the keys that begin with `prefix` as a table (`ls -l`) or as JSON, and return the exit code."""
    await warn_if_expired(client, at)
    page = await client.page_keys(prefix, copies=True, hashes=as_json, at=at)
    if prefix and not page.entries:
        await report_no_keys(client, prefix, at)
    titles = ("COPIES", "SIZE", "STORED", "KEY")
    while True:
        if as_json:
            for entry in page.entries:
                out_json(msgspec.structs.replace(entry, attributes={}))  # attributes may be large; see 'stat'
        else:
            out_table(titles, (_row(entry) for entry in page.entries), right=frozenset((0, 1)))
            titles = ("", "", "", "")
        if not page.after:
            return 0
        page = await client.page_keys(prefix, page.after, copies=True, hashes=as_json, at=at)


@click.command()
@click.argument("text", type=KEY)
@click.option("-0", "--null", "null", is_flag=True, help="End each key with a NUL instead of a newline.")
@json_option
@node_options
def find(text: str, null: bool, as_json: bool, where: NodeSelector) -> int:
    """List the keys that contain TEXT, sorted by name. Case is ignored for the letters a to z.

    The exit code is 0 even if nothing is found.
    """
    if null and as_json:
        raise click.UsageError("-0 and --json cannot be combined")

    async def run(client: Client) -> int:
        page = await client.page_found(text)
        if not page.entries:
            why = ": '*' and '?' are ordinary characters; leave them out" if {"*", "?"}.intersection(text) else ""
            say(f"no key contains {text!r}{why}")
        while True:
            for entry in page.entries:
                if as_json:
                    out_json(entry)
                else:
                    out(printable(entry.key), end="\0" if null else "\n")
            if not page.after:
                return 0
            page = await client.page_found(text, page.after)

    return with_client(where, run)


def _count_files(keys: Iterable[str]) -> int:
    """Count the keys that are files, skipping the hidden keys that represent folders."""
    return sum(not is_folder_key(key) for key in keys)


def _row(entry: KeyEntry) -> tuple[str, str, str, str]:
    return (_copies(entry), format_size(entry.size), format_wall(entry.stored_ms), entry.key)


def _copies(entry: KeyEntry) -> str:
    return "?" if entry.copies < 0 else str(entry.copies)


@click.command()
@click.argument("key", type=KEY)
@click.option("--version", "version", type=WholeNumber(1), help="Show this older version.")
@click.option("--chunks", is_flag=True, help="List every chunk and the nodes that hold it.")
@json_option
@node_options
def stat(key: str, version: int | None, chunks: bool, as_json: bool, where: NodeSelector) -> int:
    """Show the details of a key: hash, copies, the nodes that hold it, older versions."""
    refuse_folders(key)

    async def show(client: Client) -> int:
        detail = await client.stat(key, version or 0, chunks)
        if as_json:
            out_json(detail)
        else:
            _show(detail, await names_of(client), await _public_note(client, detail.entry))
        return 0

    return with_client(where, show)


async def _public_note(client: Client, entry: KeyEntry) -> str:
    """Return the line of `stat` that says who can read a version without an access key, or "" if nobody can."""
    bucket, slash, _ = entry.key.partition("/")
    try:
        if not slash or not any(key.public and key.bucket == bucket for key in await client.list_access()):
            return ""
        from dfs_core.gateway.public_access import public_note  # `stat` starts faster without the gateway

        return await public_note(client, entry)
    except DfsError:
        return "perhaps: it has a public ACL, which could not be checked" if has_public_acl(entry.attributes) else ""


def _show(detail: KeyDetail, named: Callable[[str], str], public: str) -> None:
    entry = detail.entry
    out_fields(
        [
            ("key", entry.key),
            ("size", f"{format_size(entry.size)} ({entry.size:,} bytes)"),
            ("hash", f"b3:{entry.hash}"),
            ("version", str(entry.version)),
            ("stored", f"{format_wall(entry.stored_ms)} by {named(entry.stored_by)}"),
            ("modified", format_wall(entry.mtime_ns // 1_000_000)),
            ("mode", f"{entry.mode:04o}" if entry.mode else "not set"),
            ("chunks", f"{entry.chunks:,}" if entry.chunks else "none: the file is stored inline in the catalog"),
            ("copies", _copies(entry)),
            *([("public", public)] if public else []),
        ]
    )
    if detail.holders or detail.placed:
        out("")
        out_table(("NODE", "HOLDS", "SHOULD HOLD"), _holder_rows(detail, named), right=frozenset((1, 2)))
    if detail.chunks:
        out("")
        rows = [
            (chunk.address, f"{chunk.length:,}", " ".join(named(node) for node in chunk.holders) or "NONE")
            for chunk in detail.chunks
        ]
        out_table(("CHUNK", "BYTES", "HOLDERS"), rows, right=frozenset((1,)))
    if len(detail.history) > 1:
        out("")
        _show_versions(("VERSION", "SIZE", "STORED"), detail.history, entry.key, named)


def _holder_rows(detail: KeyDetail, named: Callable[[str], str]) -> Iterable[tuple[str, str, str]]:
    for node in sorted({*detail.holders, *detail.placed}):
        yield named(node), str(detail.holders.get(node, 0)), str(detail.placed.get(node, 0))


@click.command()
@click.argument("keys", metavar="KEY...", nargs=-1, required=True, type=KEY)
@click.option("-r", "recursive", is_flag=True, help="Remove everything below each KEY/, or the file KEY.")
@click.option(
    "--purge", is_flag=True, help="Also delete the history permanently, under earlier names too; works on removed keys."
)
@node_options
def rm(keys: tuple[str, ...], recursive: bool, purge: bool, where: NodeSelector) -> int:
    """Remove keys. 'dfs-core restore' can undo this while their history is kept (30 days by default)."""
    if not recursive:
        refuse_folders(*keys)
    if any(key and not key.strip("/") for key in keys):
        raise InvalidInput(
            "'/' is not a key or a folder; name the folders to remove ('dfs-core ls --folders' lists them)"
        )

    async def remove(client: Client) -> int:
        outcome = await with_wait_notice(client, client.remove(keys, prefix=recursive, purge=purge))
        removed, gone, outcomes = outcome.removed, outcome.missing, [outcome]
        if recursive and (files := [key for key in gone if key in keys]):  # except those typed with a trailing '/'
            single = await with_wait_notice(client, client.remove(files, purge=purge))
            removed = [*removed, *single.removed]
            outcomes.append(single)
            gone = [key for key in gone if key not in files or key in single.missing]
        done = "purged" if purge else "removed"
        missing = [await with_advice(client, KeyNotFound(key)) for key in gone]
        for error in missing:
            say(str(error))
        if recursive:
            out(f"{done} {counted(_count_files(removed), 'key')}")
        else:
            for key in removed:
                out(f"{done} {printable(key)}")
        async for note in purge_notes(client, outcomes):
            say(note)
        return exit_code_of_all(missing)

    return with_client(where, remove)


@click.command()
@click.argument("key", type=KEY)
@json_option
@node_options
def history(key: str, as_json: bool, where: NodeSelector) -> int:
    """List the stored versions of KEY, newest first, even if KEY was removed.

    The list follows the file across renames, and for an old name it shows where the file went.

    'dfs-core retrieve KEY --version N' downloads a version, and 'dfs-core restore KEY --version N' makes it current
    again. 'dfs-core settings' shows how long versions are kept.
    """
    refuse_folders(key)

    async def show(client: Client) -> int:
        page = await client.page_history(key, follow=True)
        titles = ("VERSION", "SIZE", "STORED", "BY")
        name = known_normal_form(key, lambda one: any(entry.key == one for entry in page.entries))
        named = short_id if as_json else await names_of(client)
        while True:
            if as_json:
                out_json(*page.entries)
            else:
                _show_versions(titles, page.entries, name, named)
                titles = ("", "", "", "")
            if not page.before:
                return 0
            page = await client.page_history(key, page.before, follow=True)

    return with_client(where, show)


def _show_versions(titles: Sequence[str], entries: Sequence[KeyEntry], key: str, named: Callable[[str], str]) -> None:
    """Print versions from the history of `key`. `titles` are the first columns of: number, size, time and node."""
    rows = []
    for entry in entries:
        size = "renamed" if entry.renamed_to else "removed" if entry.removed else format_size(entry.size)
        cells = (str(entry.version), size, format_wall(entry.stored_ms), named(entry.stored_by))
        rows.append((*cells[: len(titles)], rename_note(entry, key)))
    out_table((*titles, ""), rows, right=frozenset((0, 1)))


@click.command()
@click.argument("key", type=KEY)
@click.option(
    "--version",
    "version",
    type=WholeNumber(1),
    help=("Version to restore. Default: the last one before the key was removed."),
)
@click.option("-r", "recursive", is_flag=True, help="Restore everything that was removed below KEY/.")
@at_option
@click.option(
    "--since",
    metavar="TIME",
    type=POINT_IN_TIME,
    help="With -r: only keys removed since TIME, like 2026-12-01T18:00, or 10m, 2h or 3d (ago).",
)
@click.option("--delete", is_flag=True, help="With -r and --at: also remove the keys that did not exist then.")
@click.option("--dry-run", is_flag=True, help="With -r: only list what would be restored.")
@json_option
@node_options
def restore(
    key: str,
    version: int | None,
    recursive: bool,
    at: datetime | None,
    since: datetime | None,
    delete: bool,
    dry_run: bool,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """Make an older version of KEY current again, or undo its removal.

    This creates a new version, so the replaced one stays in the history. No data is copied. 'restore -r KEY' restores
    the keys that 'rm -r KEY' removed, unless their history has expired; existing keys are not changed. It leaves out
    the old names of renamed files, and journals and lock files that were not removed together with their main file.

    With -r and --at, every file below KEY/ gets the content that it had at that time. Keys that were added later are
    kept, unless --delete is given.

    Example: dfs-core restore -r Pictures --at 2d
    """
    if version is not None and (recursive or at):
        raise click.UsageError("--version is for one key, and cannot be combined with -r or --at")
    if not recursive and (dry_run or delete or since):
        raise click.UsageError("--dry-run, --delete and --since need -r")
    if recursive and at and since:
        raise click.UsageError("--at and --since cannot be combined")
    if delete and not at:
        raise click.UsageError("--delete needs --at")

    async def run(client: Client) -> int:
        if recursive:
            prefix = key.rstrip("/")
            with confirmed_reads():
                if at:
                    return await _restore_folder_at(client, prefix, at, delete=delete, dry_run=dry_run, as_json=as_json)
                return await _restore_removed(client, prefix, since, dry_run=dry_run, as_json=as_json)
        outcome = await with_wait_notice(client, client.restore(key, version or 0, at=at))
        if as_json:
            out_json(outcome)
        else:
            out(f"restored {printable(key)}: {format_size(outcome.size)}, now version {outcome.version}")
        return 0

    return with_client(where, run)


class _RestoreReport(Report):
    """Progress reporter of `restore -r`: collects the restored keys and reports failures."""

    def __init__(self, as_json: bool) -> None:
        super().__init__("restoring")
        self.keys, self._as_json = list[str](), as_json

    def restored(self, outcome: FileStored) -> None:
        self.keys.append(outcome.key)
        if self._as_json:
            out_json(outcome)


async def _restore_removed(client: Client, prefix: str, since: datetime | None, *, dry_run: bool, as_json: bool) -> int:
    from dfs_core.client.folders.batch_listing_and_hashing import as_async  # `ls` starts faster without them
    from dfs_core.client.folders.restore import plan_restore, removed_below, restore_all

    oldest_ms = 0 if since is None else int(since.timestamp() * 1000)

    removed = (entry async for entry in removed_below(client, prefix, renamed=True) if entry.stored_ms >= oldest_ms)
    plan = await plan_restore(client, removed)
    _say_old_names(plan.left_out)
    _say_journals(plan.left_out)
    if dry_run:
        return await _print_dry_run(as_async(plan.entries), as_json=as_json)
    if since is None:
        await _suggest_since(as_async(plan.entries))
    report = _RestoreReport(as_json)
    await restore_all(as_async(plan.entries), report, lambda key: with_wait_notice(client, client.restore(key)))
    if not report.keys and not report.errors and all(one.reason == "renamed" for one in plan.left_out):
        lately = "" if since is None else f" in the last {format_duration(time.time() - since.timestamp())}"
        raise NotFound(f"nothing was removed below {prefix}/{lately}, or its history has expired")
    if not as_json:
        out(f"restored {counted(_count_files(report.keys), 'key')} below {printable(prefix)}/")
    return exit_code_of_all(report.errors)


def _say_old_names(left_out: Sequence[LeftOut]) -> None:
    if renamed := [one for one in left_out if one.reason == "renamed"]:
        first = renamed[0]
        say(f"left out {counted(len(renamed), 'old name')} of renamed files, such as {first.key} (now {first.related})")
        say("to get a copy under an old name, run 'dfs-core restore KEY'; --at restores all names of an earlier time")


def _say_journals(left_out: Sequence[LeftOut]) -> None:
    journals = [one for one in left_out if one.reason == "journal"]
    for one in journals[:_LEFT_OUT_NAMED]:
        say(f"left out {one.key}: an old journal or lock file could damage or block {one.related}")
    if len(journals) > _LEFT_OUT_NAMED:
        say(f"left out {len(journals) - _LEFT_OUT_NAMED:,} more journals and lock files")
    if journals:
        say("to get such a file anyway, run 'dfs-core restore KEY'; for a consistent folder, use --at with --delete")


async def _suggest_since(removals: AsyncIterator[KeyEntry]) -> None:
    """Suggest --since if the keys to be restored were removed at least a day apart.

    The user may want to undo only the latest removal.
    """
    times_ms = [entry.stored_ms async for entry in removals]
    if times_ms and max(times_ms) - min(times_ms) >= _DAY_MS:
        first, last = (format_wall(when).partition(" ")[0] for when in (min(times_ms), max(times_ms)))
        say(f"restoring keys removed from {first} to {last}; '--since {last}' restores only the latest")


async def _print_dry_run(to_restore: AsyncIterator[KeyEntry], *, as_json: bool) -> int:
    count = 0
    async for entry in to_restore:
        count += not is_folder_key(entry.key)
        if as_json:
            out_json(entry)
        elif not is_folder_key(entry.key):
            done = "removed" if entry.removed else "version of"
            out(f"{printable(entry.key)}: {done} {format_wall(entry.stored_ms)}")
    say(f"{counted(count, 'key')} would be restored; nothing was changed")
    return 0


async def _restore_folder_at(
    client: Client, prefix: str, at: datetime, *, delete: bool, dry_run: bool, as_json: bool
) -> int:
    """Restore the folder `prefix` to its content at the time `at`, and return the exit code."""
    from dfs_core.client import restore_all
    from dfs_core.client.folders.journal_files import journals_of

    await warn_if_expired(client, at)
    below = f"{prefix}/" if prefix else ""
    if not (await client.page_names(below, limit=1, at=at)).names:
        raise empty_at_time_error(below)
    newer: list[str] = []
    renamed: dict[str, tuple[KeyEntry, KeyEntry]] = {}  # old name -> the file at `at`, and now under a newer key
    move_sources: set[str] = set()

    async def to_restore() -> AsyncIterator[KeyEntry]:
        vacated: list[KeyEntry] = []  # these come last, when `renamed` is complete
        async for change in client.changes(below, at, folders=True):
            before, now = change.before, change.now
            if before is None and now is not None:
                newer.append(now.key)
                if delete and change.origin:
                    renamed[change.origin.key] = change.origin, now
            elif before is not None and now is None and change.destination:
                vacated.append(before)
            elif before is not None and not (now and _is_same(before, now)):
                yield before
        for before in vacated:
            if before.key in renamed:
                move_sources.add(renamed[before.key][1].key)
            yield before

    async def restore(key: str) -> FileStored:
        if key in renamed and renamed[key][1].key in move_sources:  # move the file back, so that its history follows
            before, now = renamed[key]
            moved = await client.move(now.key, key, now.version, expects=0)
            if _is_same(before, now):
                return moved
        return await client.restore(key, at=at)

    if dry_run:
        await _print_dry_run(to_restore(), as_json=as_json)
        say(f"{counted(_count_files(newer), 'newer key')} would {'be removed' if delete else 'stay'}")
        return 0
    report = _RestoreReport(as_json)
    await restore_all(to_restore(), report, lambda key: with_wait_notice(client, restore(key)))
    for journal in () if delete else journals_of(report.keys, newer):
        say(f"{journal} is newer than its restored main file and could damage or block it; remove it, or add --delete")
    unwanted = [key for key in newer if delete and key not in move_sources]  # a file that failed to move back stays
    for start in range(0, len(unwanted), LIST_PAGE_MAX):
        await with_wait_notice(client, client.remove(unwanted[start : start + LIST_PAGE_MAX]))
    if not as_json:
        out(f"restored {counted(_count_files(report.keys), 'key')} below {printable(below)}")
        if newer:
            out(f"{'removed' if delete else 'kept'} {counted(_count_files(newer), 'newer key')}")
    return exit_code_of_all(report.errors)


def _is_same(one: KeyEntry, other: KeyEntry) -> bool:
    return bool(one.hash) and (one.hash, one.mode, one.mtime_ns) == (other.hash, other.mode, other.mtime_ns)
