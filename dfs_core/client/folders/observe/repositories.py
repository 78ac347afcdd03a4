"""The refs of a git directory on both sides and at the last sync (see `plan.repository_units`)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable

import msgspec
from blake3 import blake3

from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.filename_key_mapping import CONFLICT_MARK
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.folders.state_db import SyncBaseEntry
from dfs_core.client.git_directories import HEAD, PACKED_REFS, logged_tips, packed_refs, read_file, tip_of
from dfs_core.client.stored_repository import leftover_names
from dfs_core.encoding.control_messages import KeyEntry


class Repository:
    """The git directory with the key `key`. Its files are addressed by their names within it."""

    def __init__(self, seen: Observation, key: str) -> None:
        self._seen, self.key = seen, key
        self.stored: dict[str, KeyEntry] = {}  # without the leftovers
        self.leftovers: dict[str, KeyEntry] = {}  # what an earlier release has failed to remove
        self._contents: dict[tuple[str, int], bytes] = {}

    async def list_stored(self) -> None:
        stored = {entry.key[len(self.key) + 1 :]: entry for entry in await self._seen.cluster.all_keys(f"{self.key}/")}
        self.leftovers = {name: stored.pop(name) for name in await leftover_names(stored, self._read)}
        self.stored = stored

    def path(self, name: str) -> str:
        return self._seen.disk_path(f"{self.key}/{name}")

    async def _read(self, entry: KeyEntry) -> bytes:
        if (entry.key, entry.version) not in self._contents:
            self._contents[entry.key, entry.version] = await self._seen.cluster.content(entry)
        return self._contents[entry.key, entry.version]

    async def content(self, name: str, *, is_local: bool) -> bytes | None:
        """Return the content of a file on one side, or None if that side lacks it."""
        if not is_local:
            return await self._read(self.stored[name]) if name in self.stored else None
        path = self.path(name)
        return await asyncio.to_thread(
            lambda: read_file(path) if disk.lexists(path) and not disk.is_dir(path) else None
        )

    async def packed(self, *, is_local: bool) -> dict[str, str]:
        return packed_refs(await self.content(PACKED_REFS, is_local=is_local) or b"")

    async def logged(self, name: str, *, is_local: bool) -> set[str]:
        """Return the commits at which one side has had HEAD or the ref `name`, as far as its reflogs show."""
        logs = [await self.content(f"logs/{one}", is_local=is_local) for one in (HEAD, name)]
        return {tip for log in logs for tip in logged_tips(log or b"")}

    async def base(self, name: str) -> SyncBaseEntry | None:
        key = f"{self.key}/{name}"
        return await asyncio.to_thread(lambda: self._seen.base.below(key).finish().get(key))

    async def packed_before(self) -> dict[str, str]:
        """Return the packed refs of the last sync, or none if the history has lost them."""
        base, local = await self.base(PACKED_REFS), await self.content(PACKED_REFS, is_local=True) or b""
        if base is not None and base.hash == blake3(local).hexdigest():
            return packed_refs(local)
        if base is not None and base.version > 0 and (entry := self.stored.get(PACKED_REFS)):
            with contextlib.suppress(*PER_FILE_ERRORS):
                return packed_refs(await self._read(msgspec.structs.replace(entry, version=base.version)))
        return {}

    async def was_synced_at(self, name: str, tip: str, packed_before: dict[str, str]) -> bool:
        """Return whether the ref `name` pointed to `tip` at the last sync."""
        base = await self.base(name)
        return packed_before.get(name) == tip or (base is not None and base.hash == blake3(ref_file(tip)).hexdigest())

    def has_conflict_copy(self, name: str, tip: str) -> bool:
        """Return whether a conflict copy beside the ref `name` points to `tip`. Does blocking I/O."""
        folder = self.path(name).rpartition("/")[0]
        names: Iterable[str] = disk.listdir(folder) if disk.is_dir(folder) else ()
        return any(CONFLICT_MARK in one and tip_of("", read_file(f"{folder}/{one}"), {}) == tip for one in names)


def ref_file(tip: str) -> bytes:
    """Return the content of a loose ref."""
    return f"{tip}\n".encode()
