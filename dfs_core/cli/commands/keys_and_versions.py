"""`dfs-core stat`, `history` and `restore`: show a key and its versions, and restore one of them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

import click

from dfs_core.cli.key_lookup import is_folder
from dfs_core.cli.missing_key_hints import (
    refuse_folders,
)
from dfs_core.cli.options import KEY, POINT_IN_TIME, WholeNumber, at_option, json_option, node_options
from dfs_core.cli.output import names_of, out_fields, out_json, out_table
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client.connections.paged_listing import pages_before
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.texts.author_text import author_text
from dfs_core.client.texts.rename_text import rename_note
from dfs_core.errors import DfsError, KeyNotFound
from dfs_core.model.ids import check_key, known_normal_form
from dfs_core.model.s3.object_acl import has_public_acl
from dfs_core.util.format import format_size, format_wall

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client import Client, KeyDetail, KeyEntry

_VERSION_TITLES = ("VERSION", "SIZE", "STORED", "BY")
_NEWEST_DEFAULT = 50


@click.command()
@click.argument("key", type=KEY)
@click.option("--version", "version", type=WholeNumber(1), help="Show this older version.")
@click.option("--chunks", is_flag=True, help="List every chunk and the nodes that hold it.")
@json_option
@node_options
def stat(key: str, version: int | None, chunks: bool, as_json: bool, where: NodeSelector) -> int:
    """Show the details of a key: hash, copies, the nodes that hold it, older versions.

    For a folder, show the settings that apply to it: versioning, lock, expiry, public access, policy and copies.
    """
    is_for_file = bool(version or chunks)
    if is_for_file:
        refuse_folders(key)

    async def show(client: Client) -> int:
        try:
            detail = await client.stat(key, version or 0, chunks) if is_for_file or not key.endswith("/") else None
        except KeyNotFound:
            if is_for_file or not await is_folder(client, key):
                raise
            detail = None
        if detail is None:
            return await _show_folder(client, key.rstrip("/"), as_json=as_json)
        if as_json:
            out_json(detail)
        else:
            _show(detail, await names_of(client), await _public_note(client, detail.entry))
        return 0

    return with_client(where, show)


async def _show_folder(client: Client, folder: str, *, as_json: bool) -> int:
    from dfs_core.gateway.s3.settings_summary import summarize_settings  # `stat` starts faster without the gateway

    if not await is_folder(client, check_key(folder)):
        raise KeyNotFound(folder)
    settings, (target,) = await summarize_settings(client, folder), (await client.copies(folder, sizes=False)).folders
    if as_json:
        out_json(settings, folder=f"{folder}/", copies=target.copies)
        return 0
    lines = [
        ("" if number else name, phrase)
        for name, phrases in settings.items()
        for number, phrase in enumerate(phrases or ["none"])
    ]
    if client.is_limited:  # the node hides the settings of buckets, so "none" could be false
        lines = []
    out_fields([("folder", f"{folder}/"), *lines, ("copies", str(target.copies))])
    return 0


async def _public_note(client: Client, entry: KeyEntry) -> str:
    """Return the line of `stat` that says who can read a version without an access key, or "" if nobody can."""
    bucket, slash, _ = entry.key.partition("/")
    try:
        if not slash or not any(key.public and key.bucket == bucket for key in await client.list_access()):
            return ""
        from dfs_core.gateway.s3.public_access import public_note  # `stat` starts faster without the gateway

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
            ("stored", f"{format_wall(entry.stored_ms)} by {author_text(entry)}"),
            ("modified", format_wall(entry.mtime_ns // 1_000_000)),
            ("mode", f"{entry.mode:04o}" if entry.mode else "not set"),
            ("chunks", f"{entry.chunks:,}" if entry.chunks else "none: the file is stored inline in the catalog"),
            ("copies", "?" if entry.copies < 0 else str(entry.copies)),
            *([("public", public)] if public else []),
        ]
    )
    if detail.holders or detail.placed:
        out("")
        out_table(("NODE", "HOLDS", "SHOULD HOLD"), _holder_rows(detail, named), right=frozenset((1, 2)))
    if detail.chunks:
        out("")
        rows = [
            (
                chunk.address,
                f"{chunk.length:,}" if chunk.length else "base",
                " ".join(named(node) for node in chunk.holders) or "NONE",
            )
            for chunk in detail.chunks
        ]
        out_table(("CHUNK", "BYTES", "HOLDERS"), rows, right=frozenset((1,)))
    if len(detail.history) > 1:
        out("")
        _show_versions(_VERSION_TITLES, detail.history, entry.key)


def _holder_rows(detail: KeyDetail, named: Callable[[str], str]) -> Iterable[tuple[str, str, str]]:
    for node in sorted({*detail.holders, *detail.placed}):
        yield named(node), str(detail.holders.get(node, 0)), str(detail.placed.get(node, 0))


@click.command()
@click.argument("key", type=KEY, required=False)
@click.option("--limit", type=WholeNumber(1), help=f"Without KEY: changes to list. Default: {_NEWEST_DEFAULT}.")
@json_option
@node_options
def history(key: str | None, limit: int | None, as_json: bool, where: NodeSelector) -> int:
    """List the stored versions of KEY, newest first, even if KEY was removed.

    Without KEY, list the newest changes of all files: uploads, renames and removals.

    The list of one file follows it across renames, and for an old name it shows where the file went. BY is the
    author: an operator, an access key, or the node on whose machine the program ran.

    'dfs-core get KEY --version N' downloads a version, and 'dfs-core restore KEY --version N' makes it current
    again. 'dfs-core settings' shows how long versions are kept.
    """
    if key is None:
        from dfs_core.cli.commands.newest_changes import list_newest  # it loads the client, which --help does not need

        return with_client(where, partial(list_newest, limit=limit or _NEWEST_DEFAULT, as_json=as_json))
    if limit is not None:
        raise click.UsageError("--limit cannot be combined with KEY")
    refuse_folders(key)

    async def show(client: Client) -> int:
        fetch = partial(client.page_history, key, follow=True)
        first = await fetch()
        name = known_normal_form(key, lambda form: any(entry.key == form for entry in first.entries))

        def print_page(entries: list[KeyEntry], titles: tuple[str, str, str, str]) -> None:
            if as_json:
                out_json(*entries)
            else:
                _show_versions(titles, entries, name)

        print_page(first.entries, _VERSION_TITLES)
        if first.before:
            async for page in pages_before(fetch, first.before):
                print_page(page.entries, ("", "", "", ""))
        return 0

    return with_client(where, show)


def _show_versions(titles: Sequence[str], entries: Sequence[KeyEntry], key: str) -> None:
    """Print a table of versions from the history of `key`."""
    rows = []
    for entry in entries:
        size = "renamed" if entry.renamed_to else "removed" if entry.removed else format_size(entry.size)
        stored = format_wall(entry.stored_ms)
        rows.append((str(entry.version), size, stored, author_text(entry), rename_note(entry, key)))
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
    help=(
        "With -r: restore only the keys that were removed since TIME, like 2026-12-01T18:00, or 10m, 2h or 3d (ago)."
    ),
)
@click.option("--delete", is_flag=True, help="With -r and --at: also remove the keys that did not exist then.")
@click.option("--dry-run", is_flag=True, help="With -r: only list what would change.")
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

    This creates a new version, so the replaced one stays in the history. No data is copied.

    With -r, all deleted files below KEY/ come back, also those that were deleted before the last 'rm -r', unless you
    give --since. Existing keys are not changed, and the old names of renamed files do not come back. A journal or lock
    file comes back only if it was deleted together with its main file. Likewise, the internal files of a git,
    Mercurial, Subversion or Bazaar repository come back only if they were deleted together with that repository.

    With -r and --at, every file below KEY/ gets the content that it had at that time. Keys that were added later are
    kept, unless --delete is given. A repository always gets its whole state of that time, without later branches. With
    --delete, files and folders that were renamed within KEY/ also move back, and keep their number of copies. Nothing
    outside KEY/ changes: a file that was moved out comes back as a copy, and one that was moved in is treated like any
    later change. The command names such files, and says how to undo their move.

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
            from dfs_core.cli.commands.restore_folder import restore_folder_at, restore_removed  # `stat` starts faster

            prefix = key.rstrip("/")
            with confirmed_reads():
                if at:
                    return await restore_folder_at(client, prefix, at, delete=delete, dry_run=dry_run, as_json=as_json)
                return await restore_removed(client, prefix, since, dry_run=dry_run, as_json=as_json)
        return await _restore_key(client, key, version or 0, at, as_json=as_json)

    return with_client(where, run)


async def _restore_key(client: Client, key: str, version: int, at: datetime | None, *, as_json: bool) -> int:
    from dfs_core.cli.plan_execution import caller_of  # `stat` starts faster without these
    from dfs_core.client.operations.execution import Outcome
    from dfs_core.client.operations.restore_plan import plan_versions

    with confirmed_reads():
        then = await with_wait_notice(client, client.version_at(key, at)) if at else None
    plan = await with_wait_notice(client, plan_versions(client, {key: then.version if then else version}))
    await plan.execute(caller_of(client), outcome := Outcome())
    outcome.raise_first_error()
    stored = outcome.effects[0].stored
    assert stored is not None
    if as_json:
        out_json(stored)
    else:
        source = f" from version {then.version} of {format_wall(then.stored_ms)}" if then else ""
        out(f"restored {printable(key)}{source}: {format_size(stored.size)}, now version {stored.version}")
    for warning in outcome.warnings:
        say(f"{warning.text}; remove it, or restore its version of the same time")
    return 0
