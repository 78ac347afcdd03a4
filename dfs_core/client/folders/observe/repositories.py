"""The refs of a git directory on both sides and at the last sync (see `plan.repository_units`)."""

from __future__ import annotations

import asyncio
import contextlib

import msgspec
from blake3 import blake3

from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.state_db import SyncBaseEntry
from dfs_core.client.units.git.leftovers import leftover_names
from dfs_core.client.units.git.names import PACKED_REFS, packed_refs
from dfs_core.client.units.git.rules import RepositoryRefs, ref_file
from dfs_core.encoding.control_messages import KeyEntry


class Repository(RepositoryRefs):
    """The git directory with the key `key`. Its files are addressed by their names within it."""

    def __init__(self, seen: Observation, key: str) -> None:
        self._seen, self.key = seen, key
        self.stored: dict[str, KeyEntry] = {}  # without the leftovers
        self.leftovers: dict[str, KeyEntry] = {}  # what an earlier release has failed to remove
        self._contents: dict[tuple[str, int], bytes] = {}
        self._packed_before: dict[str, str] | None = None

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

    async def stored_content(self, name: str) -> bytes | None:
        return await self._read(self.stored[name]) if name in self.stored else None

    async def base(self, name: str) -> SyncBaseEntry | None:
        key = f"{self.key}/{name}"
        return await asyncio.to_thread(lambda: self._seen.base.below(key).finish().get(key))

    async def packed_before(self) -> dict[str, str]:
        """Return the packed refs of the last sync, or none if the history has lost them."""
        if self._packed_before is None:
            self._packed_before = await self._read_packed_before()
        return self._packed_before

    async def _read_packed_before(self) -> dict[str, str]:
        base, local = await self.base(PACKED_REFS), await self.content(PACKED_REFS, is_local=True) or b""
        if base is not None and base.hash == blake3(local).hexdigest():
            return packed_refs(local)
        if base is not None and base.version > 0 and (entry := self.stored.get(PACKED_REFS)):
            with contextlib.suppress(*PER_FILE_ERRORS):
                return packed_refs(await self._read(msgspec.structs.replace(entry, version=base.version)))
        return {}

    async def was_stored_at(self, name: str, tip: str) -> bool:
        """Return whether the ref `name` pointed to `tip` at the last sync."""
        base, packed = await self.base(name), await self.packed_before()
        return packed.get(name) == tip or (base is not None and base.hash == blake3(ref_file(tip)).hexdigest())
