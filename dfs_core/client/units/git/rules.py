"""Decide whether a commit would lose its branch when the state of a git directory is replaced or merged."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Iterable

from dfs_core.client import confined_disk as disk
from dfs_core.client.filename_key_mapping import CONFLICT_MARK
from dfs_core.client.units.git.names import HEAD, PACKED_REFS, logged_tips, packed_refs, read_file, tip_of


class RepositoryRefs(ABC):
    """The refs of a git directory on the disk and in the cluster. Files are addressed by their names within it."""

    @abstractmethod
    def path(self, name: str) -> str: ...

    @abstractmethod
    async def stored_content(self, name: str) -> bytes | None: ...

    @abstractmethod
    async def was_stored_at(self, name: str, tip: str) -> bool:
        """Return whether the cluster has had the ref `name` at `tip`."""

    async def content(self, name: str, *, is_local: bool) -> bytes | None:
        """Return the content of a file on one side, or None if that side lacks it."""
        if not is_local:
            return await self.stored_content(name)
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

    async def needs_copy(self, name: str, tip: str, new_tip: str, *, is_local: bool) -> bool:
        """Return whether the commit `tip` of one side needs another branch if the ref `name` gets `new_tip`."""
        if tip in ("", new_tip) or name.startswith("refs/remotes/"):
            return False
        # The cluster also loses a branch through the upload of a directory that never had it. Only reflogs tell that
        # from a deletion.
        if await self.was_stored_at(name, tip) and not (is_local and await self._was_worked_on(name, tip)):
            return False
        is_known = tip in await self.logged(name, is_local=not is_local)
        return not is_known and not await asyncio.to_thread(self._has_conflict_copy, name, tip)

    async def _was_worked_on(self, name: str, tip: str) -> bool:
        """Return whether the local reflogs show more of a branch at `tip` than that it was created from another ref."""
        if name != HEAD and not name.startswith("refs/heads/"):
            return False
        own = await self.content(f"logs/{name}", is_local=True) or b""
        moves = b"\n".join(line for line in own.split(b"\n") if b"\tbranch: Created from " not in line)
        return tip in logged_tips(moves) or tip in await self.logged(HEAD, is_local=True)

    def _has_conflict_copy(self, name: str, tip: str) -> bool:
        folder = self.path(name).rpartition("/")[0]
        names: Iterable[str] = disk.listdir(folder) if disk.is_dir(folder) else ()
        return any(CONFLICT_MARK in one and tip_of("", read_file(f"{folder}/{one}"), {}) == tip for one in names)


def ref_file(tip: str) -> bytes:
    """Return the content of a loose ref."""
    return f"{tip}\n".encode()
