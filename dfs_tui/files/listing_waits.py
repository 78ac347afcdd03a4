"""Have the folders listed first that the screen shows or an action needs, and let the action wait for them.

The listing of a million files takes many seconds. An action that looked at the list meanwhile would miss files: it
would delete a part of a folder, or replace files without a question.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level, Scope
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.files.state import KeyIndex, parent_of
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge


def contents_of(rows: Iterable[str]) -> set[Scope]:
    """Return the scopes with all files below the folders among `rows`."""
    return {Scope(row, is_recursive=True) for row in rows if row.endswith("/")}


def places_of(paths: Iterable[str]) -> set[Scope]:
    """Return the scopes that show whether a file or folder has one of these `paths`, or a name beside it."""
    return {Scope(folder) for folder in set(map(parent_of, paths))}


def destinations(rows: Collection[str]) -> set[Scope]:
    """Return the scopes with the files that writing the files and folders `rows` could replace."""
    return contents_of(rows) | places_of(row for row in rows if not row.endswith("/"))


class ListingWaits(Controller):
    """The controller that chooses what the source lists first. The app calls `check` after each batch of events."""

    def prepare(self) -> None:
        self._awaited: list[Scope] = []  # by the waiting actions
        self._checked = asyncio.Event()

    def check(self) -> None:
        """Let the waiting actions look at the list again, and pass on what is needed now."""
        self._checked.set()
        self._checked.clear()
        self.request()

    def request(self) -> None:
        """Tell the source which folders the actions and the screen lack."""
        index = self.bridge.keys
        if index.loading:
            scopes = (*self._awaited, *map(Scope, self._folders_on_screen()))
            self.bridge.source.list_first([scope for scope in scopes if not index.is_listed(scope)])

    def _folders_on_screen(self) -> list[str]:
        """Return the open folder, and then those in the columns beside it."""
        opened = self.bridge.folders.path
        if self.app.view_name != "keys" or self.bridge.past is not None:
            return [opened]
        row = self.app.keys.pane.table.cursor_id
        return [opened, *([row] if row.endswith("/") else []), parent_of(opened)]

    def postpones(
        self,
        scopes: Collection[Scope],
        action: Callable[[], object],
        index: KeyIndex | None = None,
        selection: Callable[[], object] = tuple,
    ) -> bool:
        """Return whether `scopes` are not listed yet. If so, call `action` after `wait`.

        `index` is by default the list of the current files.
        """
        listed = index or self.bridge.keys
        if all(map(listed.is_listed, scopes)):
            return False

        async def act_when_listed() -> None:
            if await self.wait(scopes, listed, selection):
                action()

        self.run(act_when_listed(), "wait for the listing")
        return True

    async def wait(self, scopes: Collection[Scope], index: KeyIndex, selection: Callable[[], object] = tuple) -> bool:
        """Wait until `index` has `scopes`, and return True. Returns False with a warning if the action must be dropped.

        It is dropped if the user goes on, because it would then come as a surprise, or if the result of `selection`,
        the rows that it applies to, changes.
        """
        missing = [scope for scope in scopes if not index.is_listed(scope)]
        if not missing:
            return True
        folders = {scope.folder for scope in missing}
        what = f"{fmt.printable(missing[0].folder)} is" if len(folders) == 1 and any(folders) else "the files are"
        waiting = f"Waiting until {what} listed; any key cancels."

        def user_state() -> object:
            return self.bridge, self.app.last_key_at, self.app.view_name, self.bridge.folders.path, selection()

        def is_dropped() -> bool:
            return user_state() != before or self.bridge.view.connection is not ConnectionState.LIVE

        before = user_state()
        self.show_message(waiting)
        with self._requested(missing, index):
            while not all(map(index.is_listed, missing)) and not is_dropped():
                if self.app.status.notices.at(self.bridge.now()) is None:  # a message expires after some seconds
                    self.show_message(waiting)
                await self._checked.wait()
        if is_dropped():
            self.show_message(f"Nothing was done, because {what} still being listed.", Level.WARNING)
            return False
        self.app.status.notices.end_information()
        return True

    async def wait_for_destination(self, bridge: Bridge, keys: Collection[str]) -> None:
        """Wait until the files and folders `keys` of an upload are listed, whatever the user does meanwhile."""
        scopes = destinations(keys)
        with self._requested(scopes, bridge.keys):
            while not all(map(bridge.keys.is_listed, scopes)) and bridge is self.bridge:
                await self._checked.wait()

    @contextmanager
    def _requested(self, scopes: Collection[Scope], index: KeyIndex) -> Iterator[None]:
        requested = scopes if index is self.bridge.keys else ()  # past files arrive only in order
        self._awaited += requested
        try:
            self.request()
            yield
        finally:
            for scope in requested:
                self._awaited.remove(scope)
