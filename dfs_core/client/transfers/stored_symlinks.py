"""Keep an upload that follows symlinks from storing a target where the cluster has the symlink itself.

The symlink was stored so that its target would stay on this machine. A file in its place would reach everybody who may
read the folder, and replace the symlink on all machines that sync it.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.errors import FileUnusable, KeyNotFound
from dfs_core.util.format import shell_word

if TYPE_CHECKING:
    from dfs_core.client.api.key_calls import KeyCalls
    from dfs_core.encoding.control_messages import KeyEntry


def may_replace_symlink(found: Found, entry: KeyEntry | None) -> bool:
    """Return whether `as_stored` has to look at the disk."""
    return entry is not None and stat.S_ISLNK(entry.mode) and stat.S_ISREG(found.facts.st_mode)


def as_stored(found: Found, entry: KeyEntry | None) -> Found:
    """Return the symlink itself if `found` is its target and `entry` is a symlink, else `found`. Does blocking I/O."""
    if may_replace_symlink(found, entry):
        with contextlib.suppress(OSError):  # the upload reports it
            if stat.S_ISLNK((link := disk.lstat(found.path)).st_mode):
                return found._replace(facts=link)
    return found


async def stored_symlink(client: KeyCalls, path: Path | str, key: str) -> Found | None:
    """Return the symlink at `path`, which the user has named, if `key` is a symlink too. Otherwise return None."""
    with contextlib.suppress(OSError, ValueError, KeyNotFound):  # the upload reports an unusable path
        with disk.unconfined():
            link = await asyncio.to_thread(disk.lstat, Path(path))  # without a final slash, which leads to the target
        if stat.S_ISLNK(link.st_mode) and stat.S_ISLNK((await client.stat(key, holders=False)).entry.mode):
            return Found(str(Path(path)), key, link)
    return None


async def refuse_directory_behind(client: KeyCalls, path: str, key: str) -> None:
    """Raise FileUnusable if the directory `path`, which is to become the new folder `key`, is stored as a symlink."""
    if await stored_symlink(client, path, key):
        raise FileUnusable(path, f"is stored as a symlink, so its directory was not stored. {how_to_store_target(key)}")


def how_to_store_target(key: str) -> str:
    return f"To store its target, use another name, or first run 'dfs-core rm {shell_word(key)}'"
