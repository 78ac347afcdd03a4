"""`dfs-core mv` and `cp`: rename or copy keys and folders within the cluster."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

import click

from dfs_core.cli.missing_key_hints import refuse_folders
from dfs_core.cli.options import KEY, WholeNumber, node_options
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import NodeSelector, exit_code_of_all, with_client
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client import Client, DfsError, FileStored, Problem
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.folders.batch_listing_and_hashing import PER_FILE_ERRORS, as_async, pages, run_concurrently
from dfs_core.client.read_scope import confirmed_reads
from dfs_core.errors import InvalidInput
from dfs_core.limits import METADATA_OPS_IN_FLIGHT
from dfs_core.model.ids import check_key
from dfs_core.util.format import counted, shell_word

Transfer = Callable[[str, str], Coroutine[Any, Any, FileStored]]  # moves or copies a source key to a target key


@click.command()
@click.argument("old", type=KEY)
@click.argument("new", type=KEY)
@click.option("-r", "recursive", is_flag=True, help="Rename everything below OLD/ to NEW/.")
@node_options
def mv(old: str, new: str, recursive: bool, where: NodeSelector) -> int:
    """Rename the key OLD to NEW atomically: readers never see both keys or neither.

    If NEW ends with '/', OLD is moved into that folder under its own name. With -r, each file below OLD/ is renamed
    separately. After an interruption, repeat the command.
    """
    return with_client(where, lambda client: _transfer(client, client.move, "moved", old, new, recursive=recursive))


@click.command()
@click.argument("old", type=KEY)
@click.argument("new", type=KEY)
@click.option("-r", "recursive", is_flag=True, help="Copy everything below OLD/ to NEW/.")
@click.option("--version", "version", type=WholeNumber(1), help="Copy this older version of OLD.")
@node_options
def cp(old: str, new: str, recursive: bool, version: int | None, where: NodeSelector) -> int:
    """Copy the key OLD to NEW. Both keys share the same chunks, so no data is transferred.

    If NEW ends with '/', OLD is copied into that folder under its own name.
    """
    if recursive and version:
        raise click.UsageError("--version is for one key, and cannot be combined with -r")

    def copy(client: Client) -> Awaitable[int]:
        def one(source: str, target: str) -> Coroutine[Any, Any, FileStored]:
            return client.copy(source, target, version or 0)

        return _transfer(client, one, "copied", old, new, recursive=recursive)

    return with_client(where, copy)


async def _transfer(client: Client, transfer: Transfer, done: str, old: str, new: str, *, recursive: bool) -> int:
    """Copy or move a key or a folder, and return the exit code. `done` is "copied" or "moved", for the output."""
    if not recursive:
        refuse_folders(old)
    old = old.rstrip("/")
    if new.endswith("/"):
        new += old.rpartition("/")[2]
    if recursive and (keys := await _keys_below(client, old)):
        return await _transfer_folder(client, keys, transfer, done, old, new)
    outcome = await with_wait_notice(client, transfer(old, new))
    out(f"{done} {printable(old)} to {printable(outcome.key)}")
    with contextlib.suppress(DfsError):  # the operation succeeded, even if the queries for these hints fail
        for replaced in (await client.page_history(outcome.key, outcome.version, 1)).entries:
            if not replaced.removed:
                command = f"dfs-core restore {shell_word(outcome.key)} --version {replaced.version}"
                say(f"this replaced the existing {outcome.key}; to restore it: {command}")
        if (await client.page_keys(f"{outcome.key}/", limit=1)).entries:
            say(f"there is also a folder {outcome.key}/; to put the file into it, end the target with '/'")
    return 0


async def _keys_below(client: Client, folder: str) -> list[str]:
    with confirmed_reads():
        return [entry.key async for page in pages(client, f"{folder}/") for entry in page.entries]


async def _transfer_folder(
    client: Client, keys: Sequence[str], transfer: Transfer, done: str, old: str, new: str
) -> int:
    """Copy or move `keys` from the folder `old` to the folder `new`, and return the exit code.

    `keys` is everything below `old`, listed before the first key is moved.
    """
    if f"{old}/".startswith(f"{check_key(new)}/") or new.startswith(f"{old}/"):
        raise InvalidInput(f"{old!r} and {new!r} are the same folder, or one contains the other")
    # Count components, not characters: the stored name may be in another Unicode normal form, with another length.
    depth = old.count("/") + 1
    existing = set(await _keys_below(client, new))
    files, replaced, errors = 0, 0, list[DfsError]()

    async def one(key: str) -> None:
        nonlocal files, replaced
        try:
            stored = await with_wait_notice(client, transfer(key, f"{new}/{key.split('/', depth)[depth]}"))
            files += not is_folder_key(key)
            replaced += stored.key in existing and not is_folder_key(key)
        except PER_FILE_ERRORS as error:
            errors.append(error)
            say(Problem(key, error).text)

    await run_concurrently(as_async(keys), one, METADATA_OPS_IN_FLIGHT)
    out(f"{done} {counted(files, 'file')} from {printable(old)}/ to {printable(new)}/")
    if replaced:
        say(f"overwrote {counted(replaced, 'existing file')}; 'dfs-core history KEY' lists older versions")
    return exit_code_of_all(errors)
