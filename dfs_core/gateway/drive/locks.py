"""WebDAV's write locks. They are kept in memory, so they bind only the clients of this process.

A token stays valid without its entry here: after a restart, at another drive, or once the lock has timed out. A request
then adopts the lock from the token (`lock_tokens.py`). An adopted lock binds nobody until its client renews it. A
token never ends, not even with UNLOCK: davfs2 presents those of a renamed folder again when the old names are reused.

A key has a limited number of locks that bind. A new one displaces an old one, because davfs2 locks every file of a
large copy before it uploads the first, and reports a refused LOCK as an I/O error.

A lock belongs to the access key that took it; its token is useless to another key. Callers authorize a request before
they check its locks, or a refusal would reveal the files that other keys have open.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from dfs_core.client.filename_key_mapping import folders_above, is_below, to_nfc
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.paths import is_within

LOCK_S = 600  # Office needs at least three minutes
PER_KEY_MAX = 1000
_TIMEOUTS_MAX = 20_000  # bounds the memory of displaced locks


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
    is_unfilled: bool = False  # its file is still unfilled, as far as this drive has seen

    def covers(self, path: str) -> bool:
        return is_within(path, self.path) if self.is_deep else to_nfc(path) == self.path


class _Timeout(NamedTuple):
    lock: Lock
    waiting: asyncio.Task[None]


class Locks:
    def __init__(self) -> None:
        self._by_path: dict[str, list[Lock]] = {}
        self._by_token: dict[str, Lock] = {}
        self._timeouts: dict[str, _Timeout] = {}  # by token, also of displaced locks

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
        """Add a lock. Raises DriveError if it conflicts with another."""
        if any(not (lock.is_shared and new.is_shared) for lock in self.on(new.path, below=new.is_deep)):
            raise DriveError(423)
        now = time.monotonic()
        for lock in [lock for lock in self._by_token.values() if lock.ends <= now]:
            self._remove(lock)
        self._make_room(new.user)
        new.path = to_nfc(new.path)
        new.ends = now + LOCK_S
        self._by_path.setdefault(new.path, []).append(new)
        self._by_token[new.token] = new

    def renew(self, lock: Lock, *, is_unfilled: bool) -> None:
        """Renew a lock. One that a request has adopted begins to bind, and raises DriveError as in `add`."""
        if timeout := self._timeouts.get(lock.token):
            lock = timeout.lock  # its timeout must see the new end, also if the lock was displaced
        if known := self.find(lock.token):
            known.is_unfilled = is_unfilled
            known.ends = time.monotonic() + LOCK_S
        else:
            lock.is_unfilled = is_unfilled
            self.add(lock)

    def mark_filled(self, path: str) -> None:
        """Count the locks on `path` as those of a document from now on."""
        for lock in self.on(path):
            lock.is_unfilled = False

    def at_timeout(self, lock: Lock, action: Callable[[], Awaitable[None]]) -> None:
        """Run `action` if `lock` times out, because its client has neither renewed nor ended it."""

        async def wait() -> None:
            while (left_s := lock.ends - time.monotonic()) > 0:  # noqa: ASYNC110 (a renewal moves the end)
                await asyncio.sleep(left_s)
            await action()

        task = asyncio.create_task(wait())
        self._timeouts[lock.token] = _Timeout(lock, task)
        task.add_done_callback(lambda _: self._timeouts.pop(lock.token))

    def close(self) -> None:
        for timeout in self._timeouts.values():
            timeout.waiting.cancel()

    def end(self, lock: Lock) -> None:
        """Let a lock stop binding."""
        self._remove(lock)
        if timeout := self._timeouts.get(lock.token):
            timeout.waiting.cancel()

    def end_within(self, path: str) -> None:
        """End the locks on and below a path that is gone."""
        for lock in self.on(path, below=True):
            if is_within(lock.path, path):
                self.end(lock)
        path = to_nfc(path)
        below = f"{path}/"
        for lock, waiting in self._timeouts.values():
            if lock.path == path or lock.path.startswith(below):
                waiting.cancel()

    def _make_room(self, user: str) -> None:
        """At the key's limit, displace its oldest lock of an unfilled file, or else its oldest lock."""
        own = [lock for lock in self._by_token.values() if lock.user == user]
        if len(own) < PER_KEY_MAX:
            return
        oldest = min([lock for lock in own if lock.is_unfilled] or own, key=lambda lock: lock.ends)
        if len(self._timeouts) < _TIMEOUTS_MAX:
            self._remove(oldest)  # its client may still leave, so its timeout goes on
        else:
            self.end(oldest)

    def _remove(self, lock: Lock) -> None:
        self._by_token.pop(lock.token, None)
        if others := [each for each in self._by_path.pop(lock.path, ()) if each.token != lock.token]:
            self._by_path[lock.path] = others
