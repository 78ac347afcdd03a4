"""Upload an explicit list of (path, key) pairs. The dashboard uses this."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Sequence
from itertools import groupby
from pathlib import Path

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.connections.read_scope import confirmed_if
from dfs_core.client.exclusions.excludes import Excluded, is_ignore_file
from dfs_core.client.filename_key_mapping import folders_above, is_folder_key
from dfs_core.client.folders.batch_listing_and_hashing import has_stored_content
from dfs_core.client.folders.change_detection import ContentMatch
from dfs_core.client.folders.comparison_policy import STORE
from dfs_core.client.folders.store import (
    ChangeScanner,
    FolderUploader,
    Turn,
    UploadCandidate,
    leaving_base,
    no_turn,
    open_stat_cache,
    unit_uploads,
)
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.folders.watchers import FullStoreWatcher, StoreWatcher
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem, Root, Walked, confined_to_roots, folders_in, is_folder, stat_path
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable, VersionChanged

SINGLE_LOOKUPS_MAX = 100  # up to this many top-level files are looked up one by one; more share one listing
MayWrite = Callable[[str, KeyEntry | None], bool]


async def store_named(
    client: Client,
    files: Sequence[tuple[str, str]],
    watcher: StoreWatcher,
    *,
    compare: bool = True,
    turn: Turn = no_turn,
    roots: Sequence[str] = (),
    excluded: Excluded | None = None,
    may_write: MayWrite | None = None,
) -> None:
    """Upload files and directory entries, given as (path, key) pairs, in the same way as `store_roots`.

    If `compare` is false, unchanged files get a new version too. `roots` are the files and directories in which
    `files` were found; a directory that has become a symlink since then is not followed. Each directory gets a
    sync base. `excluded` are the options with which it was searched. A file in it that is excluded by now, or must stay
    so (`kept_rules`), is reported as failed.

    `may_write`, which needs `compare`, is called with each key and its current version. If it refuses, or the key
    changes afterwards, a file that differs fails with VersionChanged.
    """
    found_in = await asyncio.to_thread(lambda: [Root(path, "", is_folder(Path(path))) for path in roots])
    directories = [root.path for root in found_in if root.folder]
    with confined_to_roots(found_in):
        for root, inside in _by_directory(files, found_in).items():
            held = await _held(client, root, Walked(excluded=excluded or Excluded()), inside, FullStoreWatcher(watcher))
            files = [named for named in files if named not in held]
    async with (
        open_stat_cache(client, is_needed=len(files) > 1) as stat_cache,
        leaving_base(client, watcher, directories) as recorder,
    ):
        units = unit_uploads(client, recorder, found_in)
        scanner = ChangeScanner(client, units, stat_cache)
        candidates = _compare_files(scanner, files) if compare else scanner.without_comparing(map(_stat_file, files))
        policy = STORE
        if may_write is not None:
            candidates = _writable(client, candidates, may_write, units)
            policy = STORE._replace(conditional_writes=True)
        with confined_to_roots(found_in), confirmed_if(policy.conditional_writes):
            uploader = FolderUploader(client, units, policy, turn=turn, stat_cache=stat_cache)
            await units.run(candidates, uploader.run, scanner.databases)


async def _writable(
    client: Client, candidates: AsyncIterator[UploadCandidate], may_write: MayWrite, watcher: StoreWatcher
) -> AsyncIterator[UploadCandidate]:
    """Yield the `candidates` that are unchanged or may be written, and report the others to `watcher`."""
    async for candidate in candidates:
        found, entry, same = candidate[:3]
        if same is ContentMatch.SURE or may_write(found.key, entry):
            yield candidate
            continue
        try:
            is_same = (
                entry is not None and same is ContentMatch.LIKELY and await has_stored_content(client, found, entry)
            )
        except PER_FILE_ERRORS as error:
            watcher.failed(Problem(found.path, error, found.key))
            continue
        if is_same:
            yield candidate._replace(same=ContentMatch.SURE)
        else:
            watcher.failed(Problem(found.path, VersionChanged(f"{found.key!r} has changed in the cluster"), found.key))


def _by_directory(files: Sequence[tuple[str, str]], roots: Sequence[Root]) -> dict[Root, list[tuple[str, str]]]:
    """Group the files by the innermost of `roots` that they are in, with the key that this directory gets."""
    folders = {str(Path(root.path).absolute()): root.folder for root in roots}
    groups: dict[Root, list[tuple[str, str]]] = {}
    for path, key in files:
        top = next((above for above in (path, *folders_above(path)) if above in folders), "")
        depth = path[len(top) :].count("/") + is_folder_key(key)
        if folders.get(top) and key.count("/") >= depth:
            groups.setdefault(Root(top, key.rsplit("/", depth)[0], folder=True), []).append((path, key))
    return groups


async def _held(
    client: Client, root: Root, how: Walked, files: Sequence[tuple[str, str]], watcher: FullStoreWatcher
) -> set[tuple[str, str]]:
    """Return those of the `files` in `root` that must not be uploaded, and report them to `watcher`."""
    from dfs_core.client.folders.upload_exclusions import UploadExclusions  # single files need no SQLite

    exclusions = await UploadExclusions.load(client, root, how)

    def find() -> tuple[list[Found], dict[str, str]]:
        list(folders_in(root, exclusions.how))  # the list may be that of an earlier attempt
        reasons = dict.fromkeys(exclusions.excluded, "is excluded")
        found = [one for one in map(_stat_file, files) if isinstance(one, Found)]
        wanted = [one for one in found if not is_at_or_below(one.path, reasons)]
        results = list(exclusions.filter(wanted, writes=True))
        allowed = {one.key for one in results if isinstance(one, Found)}
        for path, text in exclusions.notices.items():
            reasons[path.rpartition("/")[0] if is_ignore_file(path) else path] = text
        reasons |= {
            one.name: one.text.removeprefix(one.name).lstrip(": ") for one in results if isinstance(one, Problem)
        }
        return [one for one in found if one.key not in allowed], reasons

    held, reasons = await asyncio.to_thread(find)
    for path, key, _ in held:
        if not is_folder_key(key):
            top = next((above for above in (path, *folders_above(path)) if above in reasons), path)
            watcher.failed(Problem(path, FileUnusable(top, reasons.get(top, "is excluded")), key))
    for path, text in exclusions.notices.items():
        watcher.noted(path, text)
    return {(one.path, one.key) for one in held}


async def _compare_files(scanner: ChangeScanner, files: Sequence[tuple[str, str]]) -> AsyncIterator[UploadCandidate]:
    """Compare the files with their stored versions, and yield upload candidates.

    The keys of each top-level folder are listed only once.
    """
    loose = sum("/" not in key for _, key in files)

    def top(named: tuple[str, str]) -> str:
        name, slash, _ = named[1].partition("/")
        return name + slash if slash or loose <= SINGLE_LOOKUPS_MAX else ""

    for _, group in groupby(sorted(files, key=lambda named: (top(named), named[1].encode())), top):
        ordered = list(group)
        prefix = os.path.commonprefix([key for _, key in ordered])  # noqa: RUF071 - keys below a prefix are listed
        async for candidate in scanner.compare_below(prefix, map(_stat_file, ordered)):
            yield candidate


def _stat_file(named: tuple[str, str]) -> Found | Problem:
    path, key = named
    return stat_path(path, key, Walked(folders=True))
