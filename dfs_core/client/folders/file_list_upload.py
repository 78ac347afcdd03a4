"""Upload an explicit list of (path, key) pairs. The dashboard uses this."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from itertools import groupby
from pathlib import Path

from dfs_core.client.client import Client
from dfs_core.client.folders.comparison_policy import STORE
from dfs_core.client.folders.store import (
    ChangeScanner,
    FolderUploader,
    StoreWatcher,
    Turn,
    UploadCandidate,
    leaving_base,
    no_turn,
    open_stat_cache,
    unit_uploads,
)
from dfs_core.client.tree import Found, Problem, Root, Walked, confined_to_roots, is_folder, stat_path

SINGLE_LOOKUPS_MAX = 100  # up to this many top-level files are looked up one by one; more share one listing


async def store_named(
    client: Client,
    files: Sequence[tuple[str, str]],
    watcher: StoreWatcher,
    *,
    compare: bool = True,
    turn: Turn = no_turn,
    roots: Sequence[str] = (),
) -> None:
    """Upload files and directory entries, given as (path, key) pairs, in the same way as `store_roots`.

    If `compare` is false, unchanged files get a new version too. `roots` are the files and directories in which
    `files` were found; a directory that has become a symlink since then is not followed. Each directory gets a
    sync base.
    """
    found_in = await asyncio.to_thread(lambda: [Root(path, "", is_folder(Path(path))) for path in roots])
    directories = [root.path for root in found_in if root.folder]
    async with (
        open_stat_cache(client, is_needed=len(files) > 1) as stat_cache,
        leaving_base(client, watcher, directories) as recorder,
    ):
        units = unit_uploads(client, recorder, found_in)
        scanner = ChangeScanner(client, units, stat_cache)
        candidates = _compare_files(scanner, files) if compare else scanner.without_comparing(map(_stat_file, files))
        with confined_to_roots(found_in):
            uploader = FolderUploader(client, units, STORE, turn=turn, stat_cache=stat_cache)
            await units.run(candidates, uploader.run, scanner.databases)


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
