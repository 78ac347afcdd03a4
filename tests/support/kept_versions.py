"""An in-memory fake of the `Client` methods that the S3 gateway uses: versions, object locks and access keys."""

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import msgspec

from dfs_core.client import KeyDetail, KeyEntry, KeyNotFound, LevelPage, Refused, VersionChanged, VersionPage
from dfs_core.encoding.admin_messages import AccessEntry, LockFound
from dfs_core.gateway.s3.request import GrantedAccess


class KeptVersions:
    """A fake `Client` that keeps versions in memory.

    Version numbers increase across all keys, as in the log. `now_ms` is the log time. `store` yields to the event loop
    first, so that concurrent writes can interleave.
    """

    def __init__(self) -> None:
        self.versions: list[KeyEntry] = []
        self.locks: dict[int, LockFound] = {}
        self.access: dict[str, AccessEntry] = {}
        self.limits: dict[str, dict[str, Any]] = {  # restrictions, by access key ID
            "adds": {"can": "add"},
            "guest": {"bucket": "guests"},
        }
        self.now_ms = self._number = 0

    def _of(self, key: str) -> list[KeyEntry]:
        return [entry for entry in reversed(self.versions) if entry.key == key]

    def current(self, key: str) -> KeyEntry | None:
        return next((entry for entry in self._of(key)[:1] if not entry.removed), None)

    def _add(self, key: str, attributes: Any, expects: int = -1, *, size: int = 0, removed: bool = False) -> KeyEntry:
        now = self.current(key)
        if expects not in (-1, now.version if now else 0):
            raise VersionChanged(f"{key} was changed")
        self._number += 1
        entry = KeyEntry(key, self._number, size, 0, 0, self.now_ms, 0, removed, "00" * 32)
        self.versions.append(msgspec.structs.replace(entry, attributes=attributes, log_ms=self.now_ms))
        return self.versions[-1]

    def _with_lock(self, entry: KeyEntry, lock: Any) -> KeyEntry:
        if lock is not None:
            self.locks[entry.version] = LockFound(lock.mode.strip("-"), lock.until_ms, lock.hold)
        return entry

    async def check_quota(self, key, size_bytes, *, part=""):
        return False

    async def store(self, key: str, data: bytes, *, attributes: Any = None, expects: int = -1, **more: Any) -> KeyEntry:
        await asyncio.sleep(0)
        return self._with_lock(self._add(key, dict(attributes or {}), expects, size=len(data)), more.get("lock"))

    async def store_stream(self, blocks: AsyncIterator[bytes], key: str, **known: Any) -> KeyEntry:
        return await self.store(key, b"".join([block async for block in blocks]), **known)

    async def compose(self, key: str, _: Any, *, attributes: Any, expects: int = -1, **more: Any) -> KeyEntry:
        return self._with_lock(self._add(key, attributes, expects), more.get("lock"))

    async def mark_removed(self, key: str, expects: int = -1) -> None:
        self._add(key, {}, expects, removed=True)

    async def remove(self, keys: str | list[str], *, prefix: bool = False, purge: bool = False) -> Any:
        if prefix and purge:
            self.versions = [entry for entry in self.versions if not entry.key.startswith(f"{keys}/")]
            return None
        removed = [key for key in ([keys] if isinstance(keys, str) else keys) if self.current(key)]
        for key in removed:
            await self.mark_removed(key)
        return SimpleNamespace(removed=removed)

    async def forget(self, key: str, version: int, *, bypass: bool = False, **_: Any) -> None:
        lock = await self.find_lock(version)
        if lock.hold or (lock.mode and not (bypass and lock.mode == "governance")):
            raise Refused("locked", "it is locked")
        self.versions = [entry for entry in self.versions if entry.version != version]

    async def lock(self, key, version, mode="-", until=None, *, hold=-1, **_):
        before = await self.find_lock(version)
        until_ms = int(until.timestamp() * 1000) if until else 0
        mode, until_ms = (before.mode, before.until_ms) if mode == "-" else (mode, until_ms)
        self.locks[version] = LockFound(mode, until_ms, before.hold if hold < 0 else hold == 1)

    async def find_lock(self, version: int) -> LockFound:
        return self.locks.get(version, LockFound("", 0, False))

    async def stat(self, key: str, version: int = 0, **_: Any) -> KeyDetail:
        found = [entry for entry in self._of(key) if version in (0, entry.version)][:1]
        if not found or found[0].removed:
            raise KeyNotFound(key)
        return KeyDetail(found[0], {}, {}, [], [], stale=False)

    async def find(self, key: str, **_: Any) -> tuple[KeyEntry, bytes]:
        return (await self.stat(key)).entry, b""

    async def page_history(self, key: str, before: int = 0, limit: int = 1000, **_: Any) -> VersionPage:
        found = [entry for entry in self._of(key) if not before or entry.version < before]
        if not found:
            raise KeyNotFound(key)
        return VersionPage(found[:limit], 0, stale=False)

    async def list_level(self, prefix, delimiter, after, limit, removed, **_):
        newest = {entry.key: entry for entry in self.versions if entry.key.startswith(prefix)}
        entries = [newest[key] for key in sorted(newest) if newest[key].removed == removed]
        if not delimiter:
            return LevelPage(entries, [], "", stale=False)
        folders = {entry.key[len(prefix) :].partition(delimiter)[0] for entry in entries}
        return LevelPage([], [f"{prefix}{folder}{delimiter}" for folder in sorted(folders)], "", stale=False)

    async def find_access(self, id_: str) -> Any:
        """Return an access key for any ID. It has all permissions unless `limits` restricts it."""
        return GrantedAccess(id_, "secret", **self.limits.get(id_, {}))

    async def list_access(self) -> list[AccessEntry]:
        return list(self.access.values())

    async def create_access(self, name: str, *, read_only: bool, public: str, bucket: str, prefix: str) -> AccessEntry:
        if name in self.access:
            raise Refused("taken", f"there is an access key with the name '{name}' already")
        id_ = f"PUBLIC-{public}-{len(self.access)}"
        self.access[name] = AccessEntry(name, id_, read_only, bucket, 0, prefix=prefix)
        return self.access[name]

    async def revoke_access(self, key: str, *, by: str = "") -> None:
        self.access = {name: each for name, each in self.access.items() if each.access_key_id != key}
