"""Storing files under given keys, as the dashboard does."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Sequence
from itertools import groupby
from pathlib import Path

from dfs_core.client.client import Client
from dfs_core.client.folders.command_policy import STORE
from dfs_core.client.folders.store import (
    ChangeScanner,
    FolderUploader,
    StoreWatcher,
    Turn,
    UploadCandidate,
    no_turn,
    remembering,
)
from dfs_core.client.tree import Found, Problem
from dfs_core.errors import FileUnusable

LISTED_ALONE = 100  # as many files without a folder are looked up one by one


async def store_named(
    client: Client,
    files: Sequence[tuple[str, str]],
    watcher: StoreWatcher,
    *,
    compare: bool = True,
    turn: Turn = no_turn,
) -> None:
    """Store files and entries of folders, each a path and its key, as `store_roots` stores a folder.

    Without `compare`, also unchanged files get a new version.
    """
    async with remembering(client, is_needed=len(files) > 1) as seen:
        comparing = ChangeScanner(client, watcher, seen)
        wanted = _beside(comparing, files) if compare else comparing.all_of(map(_look_up, files))
        await FolderUploader(client, watcher, STORE, turn=turn, seen=seen).run(wanted)


async def _beside(comparing: ChangeScanner, files: Sequence[tuple[str, str]]) -> AsyncIterator[UploadCandidate]:
    """The files with these keys: one listing for each top folder."""
    loose = sum("/" not in key for _, key in files)

    def top(named: tuple[str, str]) -> str:
        name, slash, _ = named[1].partition("/")
        return name + slash if slash or loose <= LISTED_ALONE else ""

    for _, group in groupby(sorted(files, key=lambda named: (top(named), named[1].encode())), top):
        ordered = list(group)
        prefix = os.path.commonprefix([key for _, key in ordered])  # noqa: RUF071 - keys below a prefix are listed
        async for wanted in comparing.beside(prefix, map(_look_up, ordered)):
            yield wanted


def _look_up(named: tuple[str, str]) -> Found | Problem:
    path, key = named
    try:
        return Found(path, key, Path(path).stat())
    except OSError as error:
        return Problem(path, FileUnusable(path, error.strerror or str(error)), key)
