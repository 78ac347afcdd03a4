"""The used and the free space that a member sees. Quotas of folders that it cannot list only lower the free space."""

from __future__ import annotations

import time

from dfs_core.client.operations.quota_lookup import quotas_by_folder
from dfs_core.gateway.drive.files import Files
from dfs_core.model.space.quotas import Quotas, enclosing

SPACE_TTL_S = 30.0


class SpaceCache:
    """Keeps the free and the used bytes for a while, since file managers request them often.

    The room in a quota is always current: a file manager does not even try a copy for which it sees no room.
    """

    def __init__(self) -> None:
        self._known: dict[tuple[str, str, int | None], tuple[int, int]] = {}
        self._ends = 0.0

    async def of(self, files: Files, folder: str) -> tuple[int, int]:
        if (now := time.monotonic()) >= self._ends:
            self._known = {}
            self._ends = now + SPACE_TTL_S
        known = self._known
        room = await _quota_room(files, folder, await quotas_by_folder(files.client))
        key = (files.permissions.access.name, folder, room)
        if key not in known:
            known[key] = await _free_and_used(files, folder, room)
        return known[key]


async def space_for_page(files: Files, folder: str) -> dict[str, object]:
    """Return the used and the free bytes, and the quotas that the key may know, fullest first."""
    quotas = await quotas_by_folder(files.client)
    free, used = await _free_and_used(files, folder, await _quota_room(files, folder, quotas))
    space: dict[str, object] = {"used": used, "free": free}
    own = [path for path in quotas if await files.permissions.may_list_folder(path)]
    if own:
        own.sort(key=lambda path: -quotas[path].used_bytes / quotas[path].quota_bytes)
        space["quotas"] = [
            {"path": path, "used": quotas[path].used_bytes, "quota": quotas[path].quota_bytes} for path in own
        ]
    return space


async def room_for_page(files: Files, folder: str) -> dict[str, object]:
    """Return the free space in `folder` and the quota that limits it, or nothing if none does. It adds up no files."""
    quotas = await quotas_by_folder(files.client)
    if (path := await _limiting_folder(files, folder, quotas)) is None:
        return {}
    quota = quotas[path]
    room: dict[str, object] = {"free": await _free(files, quota.room_bytes)}
    if await files.permissions.may_list_folder(path):
        room |= {"path": path, "used": quota.used_bytes, "quota": quota.quota_bytes}
    return room


async def _quota_room(files: Files, folder: str, quotas: Quotas) -> int | None:
    path = await _limiting_folder(files, folder, quotas)
    return None if path is None else quotas[path].room_bytes


async def _limiting_folder(files: Files, folder: str, quotas: Quotas) -> str | None:
    """Return the folder whose quota limits the key's roomiest place in `folder`, or None if a place has no limit.

    WebDAV clients apply the figure of the root to all folders, so a smaller one would keep them from using the others.
    """
    if not quotas:
        return None
    places = [f"{prefix}file" for prefix in await files.listable_prefixes(folder)]
    writable = [key for key in places if await files.permissions.may("PUT", key)]
    tightest = []
    for key in writable or places:
        if not (limiting := enclosing(quotas, key)):
            return None
        tightest.append(min(limiting, key=lambda path: quotas[path].room_bytes))
    return max(tightest, key=lambda path: quotas[path].room_bytes, default=None)


async def _free_and_used(files: Files, folder: str, quota_room: int | None) -> tuple[int, int]:
    """Return the free bytes, and the bytes of the files in `folder` that the key may list."""
    used = 0
    for prefix in await files.listable_prefixes(folder):
        if prefix.endswith("/") and await files.permissions.may_list(prefix, ""):
            used += sum(each.bytes for each in (await files.client.folder_totals(prefix)).totals)
    return await _free(files, quota_room), used


async def _free(files: Files, quota_room: int | None) -> int:
    free = max(0, (await files.client.status()).room.free_bytes)
    return free if quota_room is None else min(free, quota_room)
