"""Make way for the stored state of a git directory in `retrieve -r`.

A download may have no sync base, so the history of the keys shows which local files are no new work.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.filename_key_mapping import folders_above, to_nfc
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.conflict_names import rename_to_conflict_copy
from dfs_core.client.units.git.leftovers import leftover_names, leftover_notes
from dfs_core.client.units.git.names import CONFIG, holds_refs, is_index, is_operation, is_table_list
from dfs_core.client.units.git.removal_notes import Removal, removal_of
from dfs_core.client.units.git.rescue import rescue_notes, rescue_on_disk
from dfs_core.client.units.git.rules import survivors
from dfs_core.client.units.git.state import Base, State, own_files, read_version
from dfs_core.errors import KeyNotFound

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.client.local_files.found_files import Found
    from dfs_core.encoding.control_messages import KeyEntry


class RepositoryDownload:
    """The download of the git directory `key` to `path`. `note` receives each omission, removal and copy."""

    def __init__(self, client: Client, key: str, path: Path, note: Callable[[str], None]) -> None:
        self._client = client
        self._path = str(path)
        self._note = note
        self._read = partial(read_version, client)
        self._base = Base(key, self._versions, self._read)
        self._files: dict[str, Found] = {}
        self._surplus: set[str] = set()
        self._removal = Removal()
        self.wanted: dict[str, KeyEntry] = {}

    async def examine(self, stored: Mapping[str, KeyEntry]) -> None:
        """Read both sides, given the `stored` state and locks by name. Call this first."""
        leftovers = await leftover_names(stored, self._read)
        for text in leftover_notes(self._base.key, leftovers):
            self._note(text)
        self.wanted = {to_nfc(name): entry for name, entry in stored.items() if name not in leftovers}
        self._files = {found.key: found for found in await asyncio.to_thread(list, own_files(self._path))}
        self._local = await State.on_disk(self._files)
        self._stored = await State.in_cluster(self.wanted if self._files else {}, self._read, self._local)

    async def has_other_state(self) -> bool:
        """Return whether the local refs or an unfinished merge differ, so that no stored state can be added to them."""
        if any(self._stored.refs.get(name, ref) != ref for name, ref in self._local.refs.items()):
            return True
        return await self._differs([name for name in self._files if is_operation(name) or is_table_list(name)])

    async def keep_housekeeping(self) -> None:
        """If both sides have the same refs, stop wanting the files that differ only because git has tidied up."""
        if not self._files or self._local.refs != self._stored.refs:
            return
        for name, entry in list(self.wanted.items()):
            may_be_tidied = name != CONFIG and not is_index(name) and (name in self._files or holds_refs(name))
            if may_be_tidied and entry.hash != await self._local.hash(name) and await self._differs([name]):
                del self.wanted[name]

    async def would_change(self, among: Callable[[os.stat_result], bool]) -> bool:
        return await self._differs([name for name, found in self._files.items() if among(found.facts)])

    async def _differs(self, names: Collection[str]) -> bool:
        return any([await self._local.content(name) != await self._stored.content(name) for name in names])

    async def begin_replacing(self) -> None:
        """Save the local work, and delete the state that is in the way of a stored file or directory.

        A local `config` that was never stored is kept as a conflict copy.
        """
        kept = await survivors(self._local, self._stored, self._base)
        await asyncio.to_thread(rescue_on_disk, self._path, kept)
        for text in rescue_notes(self._path, kept):
            self._note(text)
        if CONFIG in self._files and CONFIG in self.wanted and not await self._base.has_file(self._local, CONFIG):
            copy = await asyncio.to_thread(rename_to_conflict_copy, Path(self._files[CONFIG].path))
            self._note(f"{self._path}: {CONFIG} was never stored, and is kept as {copy.name}")
        self._surplus = self._files.keys() - self.wanted.keys() - kept.files - {CONFIG}
        self._removal = await removal_of(self._local, self._stored, kept, self._surplus)
        below_files = {name for name in self._surplus if not self.wanted.keys().isdisjoint(folders_above(name))}
        await self._delete(below_files | (self._surplus & self._stored_folders()))

    async def finish_replacing(self) -> None:
        """Delete the rest of the local state that the stored one lacks."""
        await self._delete(self._surplus)
        for text in self._removal.notes(self._path):
            self._note(text)

    async def _versions(self, name: str) -> dict[str, int]:
        with contextlib.suppress(KeyNotFound):
            versions = (await self._client.page_history(f"{self._base.key}/{name}", hashes=True)).entries
            return {one.hash: one.version for one in versions if not one.removed and one.copies}
        return {}

    def _stored_folders(self) -> set[str]:
        return {"refs", "objects", *(above for name in self.wanted for above in folders_above(name))}

    async def _delete(self, names: set[str]) -> None:
        if names:
            await asyncio.to_thread(self._unlink, names)
            self._surplus = self._surplus - names

    def _unlink(self, names: set[str]) -> None:
        needed = self._stored_folders()
        for name in names:
            path = Path(self._files[name].path)
            disk.unlink(path)
            # git takes the mere directory for a running rebase, and a ref cannot have the name of a directory.
            with contextlib.suppress(OSError):  # it has more files
                for above, folder in zip(folders_above(name), path.parents, strict=False):
                    if above not in needed:
                        disk.rmdir(folder)
