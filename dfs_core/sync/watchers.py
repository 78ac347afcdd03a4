"""The callbacks through which uploads and downloads of folders report to their caller.

The protocols cannot get new methods, because the classes of users implement them. A caller's watcher is therefore
wrapped in a class that has all methods, and only this module knows which of them the caller may omit. A part of a
transfer that needs some of the reports itself subclasses that class, so the others still reach the caller.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, Protocol, TypeVar

if TYPE_CHECKING:
    from dfs_core.client.local_files.found_files import Found
    from dfs_core.client.transfers.download import Retrieved
    from dfs_core.client.tree import Problem
    from dfs_core.encoding.control_messages import FileStored, KeyEntry


class StoreWatcher(Protocol):
    """Callbacks that receive the results of `store_roots`. They run in the event loop and must not block.

    Five more methods are optional: `started(key)` reports that a file is being uploaded on its own (not in a batch),
    `noted(path, text)` receives remarks such as a skipped socket, `left_out(path)` reports dfs's own data, which is
    never stored, and `stored_folder(found, outcome)` reports an uploaded folder entry (the key of a directory).
    `replaced(found, entry)` precedes `stored` if a file of a directory has replaced the version `entry`.
    A remark that needs no attention is a `routine_notes.Routine`.
    """

    def stored(self, found: Found, outcome: FileStored) -> None: ...
    def unchanged(self, found: Found, entry: KeyEntry) -> None: ...
    def failed(self, problem: Problem) -> None: ...
    def moved(self, count: int) -> None:
        """Report that `count` more bytes were sent or skipped."""
        ...


class RetrieveWatcher(Protocol):
    """Callbacks that receive the results of `retrieve_folder`. They run in the event loop and must not block.

    Two more methods are optional: `started(key)` reports that a file is being downloaded on its own (not in a batch),
    and `noted(path, text)` receives remarks about git repositories and skipped mounts.
    """

    def retrieved(self, outcome: Retrieved) -> None: ...
    def failed(self, problem: Problem) -> None: ...
    def moved(self, count: int) -> None:
        """Report that `count` more bytes have been downloaded."""
        ...


class _FailureWatcher(Protocol):
    def failed(self, problem: Problem) -> None: ...


_Watcher = TypeVar("_Watcher", bound=_FailureWatcher)
_TransferWatcher = TypeVar("_TransferWatcher", bound=StoreWatcher | RetrieveWatcher)


class FullWatcher(Generic[_Watcher]):
    """Passes on the reports that uploads, downloads and `check` all make."""

    def __init__(self, watcher: _Watcher) -> None:
        self._watcher = watcher

    def failed(self, problem: Problem) -> None:
        self._watcher.failed(problem)

    def noted(self, path: str, text: str) -> None:
        self._call_optional("noted", path, text)

    def _call_optional(self, name: str, *arguments: object) -> None:
        # A watcher that is older than the method may keep data under its name.
        if callable(method := getattr(self._watcher, name, None)):
            method(*arguments)


class _FullTransferWatcher(FullWatcher[_TransferWatcher]):
    def started(self, key: str) -> None:
        self._call_optional("started", key)

    def moved(self, count: int) -> None:
        self._watcher.moved(count)

    async def catch_up(self) -> None:
        """Wait while a watcher in the chain has too many reports to work off, because a report itself cannot wait."""
        if isinstance(self._watcher, _FullTransferWatcher):
            await self._watcher.catch_up()


class FullStoreWatcher(_FullTransferWatcher[StoreWatcher]):
    """Passes on all reports of an upload."""

    def stored(self, found: Found, outcome: FileStored) -> None:
        self._watcher.stored(found, outcome)

    def replaced(self, found: Found, entry: KeyEntry) -> None:
        self._call_optional("replaced", found, entry)

    def stored_folder(self, found: Found, outcome: FileStored) -> None:
        self._call_optional("stored_folder", found, outcome)

    def unchanged(self, found: Found, entry: KeyEntry) -> None:
        self._watcher.unchanged(found, entry)

    def left_out(self, path: str) -> None:
        self._call_optional("left_out", path)


class FullRetrieveWatcher(_FullTransferWatcher[RetrieveWatcher]):
    """Passes on all reports of a download."""

    def retrieved(self, outcome: Retrieved) -> None:
        self._watcher.retrieved(outcome)
