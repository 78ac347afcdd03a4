"""WebDAV's write locks. They are kept in memory, so they bind only the clients of this process, until it ends.

A lock belongs to the access key that took it; its token is useless to another key. Callers authorize a request before
they check its locks, or a refusal would reveal the files that other keys have open.
"""

from __future__ import annotations

import time
import uuid
from collections.abc import Container
from dataclasses import dataclass, field

from dfs_core.client.filename_key_mapping import folders_above, is_below, to_nfc
from dfs_core.gateway.drive.errors import DriveError

LOCK_S = 600  # Office needs at least three minutes
PER_KEY_MAX = 1000


@dataclass
class Lock:
    """A lock on `path`, and with `is_deep` on everything below it. `owner_xml` describes the client."""

    path: str
    user: str
    is_deep: bool
    is_shared: bool
    owner_xml: str
    token: str = field(default_factory=lambda: f"opaquelocktoken:{uuid.uuid4()}")
    ends: float = 0.0

    def renew(self) -> None:
        self.ends = time.monotonic() + LOCK_S


class Locks:
    def __init__(self) -> None:
        self._by_path: dict[str, list[Lock]] = {}

    def on(self, path: str, *, below: bool = False) -> list[Lock]:
        """Return the locks that cover `path`. With `below`, add those on paths below it."""
        if not self._by_path:
            return []
        path, now = to_nfc(path), time.monotonic()
        found = [lock for folder in folders_above(path) for lock in self._by_path.get(folder, ()) if lock.is_deep]
        found += self._by_path.get(path, ())
        if below:
            found += [lock for other, locks in self._by_path.items() if is_below(other, path) for lock in locks]
        return [lock for lock in found if lock.ends > now]

    def held(self, path: str, user: str, tokens: Container[str]) -> list[Lock]:
        return [lock for lock in self.on(path) if lock.user == user and lock.token in tokens]

    def check(self, path: str, user: str, tokens: Container[str], *, below: bool = False) -> None:
        """Raise DriveError unless the user has a token for each locked path. One of several shared locks is enough."""
        locks = self.on(path, below=below)
        held = {lock.path for lock in locks if lock.user == user and lock.token in tokens}
        if any(lock.path not in held for lock in locks):
            raise DriveError(423)

    def add(self, new: Lock) -> None:
        """Add a lock. Raises DriveError if it conflicts with another, or its key has too many."""
        if any(not (lock.is_shared and new.is_shared) for lock in self.on(new.path, below=new.is_deep)):
            raise DriveError(423)
        now, locks = time.monotonic(), [lock for each in self._by_path.values() for lock in each]
        if sum(lock.user == new.user and lock.ends > now for lock in locks) >= PER_KEY_MAX:
            raise DriveError(503, f"This access key holds {PER_KEY_MAX} locks. Close some files first.")
        for lock in locks:
            if lock.ends <= now:
                self.remove(lock)
        new.path = to_nfc(new.path)
        new.renew()
        self._by_path.setdefault(new.path, []).append(new)

    def remove(self, lock: Lock) -> None:
        if others := [each for each in self._by_path.pop(lock.path, ()) if each is not lock]:
            self._by_path[lock.path] = others

    def forget(self, path: str) -> None:
        """End the locks on and below a path that is gone."""
        path = to_nfc(path)
        for gone in [each for each in self._by_path if each == path or is_below(each, path)]:
            del self._by_path[gone]
