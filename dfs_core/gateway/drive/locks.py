"""WebDAV's write locks. They are kept in memory, so they bind only the clients of this process.

A token stays valid without its entry here: after a restart, at another drive, or once the lock has timed out. A request
then adopts the lock from the token (`lock_tokens.py`). An adopted lock binds nobody until its client renews it. A
token never ends, not even with UNLOCK: davfs2 presents those of a renamed folder again when the old names are reused.

A lock belongs to the access key that took it; its token is useless to another key. Callers authorize a request before
they check its locks, or a refusal would reveal the files that other keys have open.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from dfs_core.client.filename_key_mapping import folders_above, is_below, to_nfc
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.paths import is_within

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
    token: str
    unfilled_s: int  # the date of the unfilled file that was locked, or 0 for a stored file or folder
    ends: float = 0.0

    def covers(self, path: str) -> bool:
        return is_within(path, self.path) if self.is_deep else to_nfc(path) == self.path


class Locks:
    def __init__(self) -> None:
        self._by_path: dict[str, list[Lock]] = {}
        self._by_token: dict[str, Lock] = {}
        self._timeouts: dict[str, asyncio.Task[None]] = {}  # by token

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

    def find(self, token: str) -> Lock | None:
        """Return the lock of `token`, or None if it does not bind."""
        lock = self._by_token.get(token)
        return lock if lock and lock.ends > time.monotonic() else None

    def check(self, path: str, submitted: Sequence[Lock], *, below: bool = False) -> None:
        """Raise DriveError unless each locked path has a `submitted` lock. One of several shared locks is enough."""
        tokens = {lock.token for lock in submitted}
        shared = {lock.path for lock in submitted if lock.is_shared}
        for lock in self.on(path, below=below):
            if lock.token not in tokens and not (lock.is_shared and lock.path in shared):
                raise DriveError(423)

    def add(self, new: Lock) -> None:
        """Add a lock. Raises DriveError if it conflicts with another, or its key has too many."""
        if any(not (lock.is_shared and new.is_shared) for lock in self.on(new.path, below=new.is_deep)):
            raise DriveError(423)
        now, locks = time.monotonic(), [*self._by_token.values()]
        if sum(lock.user == new.user and lock.ends > now for lock in locks) >= PER_KEY_MAX:
            raise DriveError(503, f"This access key holds {PER_KEY_MAX} locks. Close some files first.")
        for lock in locks:
            if lock.ends <= now:
                self._remove(lock)
        new.path = to_nfc(new.path)
        new.ends = now + LOCK_S
        self._by_path.setdefault(new.path, []).append(new)
        self._by_token[new.token] = new

    def renew(self, lock: Lock) -> None:
        """Renew a lock. One that a request has adopted begins to bind, and raises DriveError as in `add`."""
        if known := self.find(lock.token):
            known.ends = time.monotonic() + LOCK_S
        else:
            self.add(lock)

    def at_timeout(self, lock: Lock, action: Callable[[], Awaitable[None]]) -> None:
        """Run `action` if `lock` times out, because its client has neither renewed nor ended it."""

        async def wait() -> None:
            while (left_s := lock.ends - time.monotonic()) > 0:  # noqa: ASYNC110 (a renewal moves the end)
                await asyncio.sleep(left_s)
            await action()

        task = self._timeouts[lock.token] = asyncio.create_task(wait())
        task.add_done_callback(lambda _: self._timeouts.pop(lock.token))

    def close(self) -> None:
        for task in self._timeouts.values():
            task.cancel()

    def end(self, lock: Lock) -> None:
        """Let a lock stop binding."""
        self._remove(lock)
        if waiting := self._timeouts.get(lock.token):
            waiting.cancel()

    def end_within(self, path: str) -> None:
        """End the locks on and below a path that is gone."""
        for lock in self.on(path, below=True):
            if is_within(lock.path, path):
                self.end(lock)

    def _remove(self, lock: Lock) -> None:
        self._by_token.pop(lock.token, None)
        if others := [each for each in self._by_path.pop(lock.path, ()) if each.token != lock.token]:
            self._by_path[lock.path] = others
