"""Handle key presses one at a time, so that keys that arrive in one read act as if they were typed slowly.

Textual gives each key to the widget that has the focus when the key arrives. The effect of a key, such as closing a
dialog, comes later, because it passes through the message queues of several widgets. A key that follows enter would
therefore still go into the field that enter has confirmed.

So a key waits here until a callback has followed the previous key through the same queues. Unlike a delay, that
keeps the order on a machine of any speed. A paste waits in the same queue, and counts as one key.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from inspect import Signature
from typing import TYPE_CHECKING, cast

from textual import events
from textual.dom import DOMNode
from textual.widgets import Input

from dfs_tui.widgets.dialog import Dialog
from dfs_tui.widgets.fields import PASTE_CHECKS

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp

Typed = events.Key | events.Paste

_PASSES = 2  # one behind the key, and one behind the message that its binding posts
_CHECK_POLL_S = 0.05
_CANCEL_KEYS = ("escape", "ctrl+c", "ctrl+q")


class _KeyCallback:
    """A callback with a known signature. Textual inspects a `partial` at each call, which is most of a step's cost."""

    __signature__ = Signature()

    def __init__(self, run: Callable[[], object]) -> None:
        self._run = run

    def __call__(self) -> object:
        return self._run()


def _queue(receiver: DOMNode, step: Callable[[], object]) -> bool:
    """Run `step` after the messages that wait for `receiver`. Returns False if that is closed."""
    return receiver.post_message(events.Callback(callback=cast("Callable[[], None]", _KeyCallback(step))))


class KeyQueue:
    """The keys that wait for the effect of an earlier key."""

    def __init__(self, app: DfsApp) -> None:
        self._app = app
        self._arrived: deque[Typed] = deque()  # not yet seen by the drop handler
        self._released: deque[Typed] = deque()  # older keys, which the drop handler has let through
        self._pending: Typed | None = None  # the last key, until it has had its effect
        self._pending_is_text = False
        self._has_started = False

    def start(self) -> None:
        """Begin to handle keys. Until the initial view is open, they would act on another view."""
        self._has_started = True
        self._app.call_next(self._advance)

    @property
    def has_unseen_keys(self) -> bool:
        """Whether keys have arrived that the drop handler has not seen yet."""
        return bool(self._arrived)

    async def add(self, key: Typed) -> None:
        """Handle a key from the terminal, now or as soon as all earlier keys have had their effect."""
        self._arrived.append(key)
        await self._advance()

    def release(self, keys: Iterable[Typed]) -> None:
        """Queue keys that are not part of a dropped path, ahead of those that arrived after them."""
        self._released.extend(keys)
        self._app.call_next(self._advance)

    async def _advance(self) -> None:
        while self._has_started and (keys := self._released or self._arrived) and self._may_pass(keys[0]):
            key = keys.popleft()
            if keys is self._arrived:
                self._app.accept_key(key)
                continue
            if isinstance(key, events.Key) and self._app.switch_view(key.key):
                continue
            self._pending, self._pending_is_text = key, self._is_text(key)
            route = self._route()
            with self._app.containing_errors():  # or all later keys would wait forever
                await self._app.handle_key(key)
            self._follow(key, route, 0, _PASSES)

    def _may_pass(self, key: Typed) -> bool:
        """Characters for one field need not wait for each other, so a filter is applied once for all of them.

        Nor do pastes, which may be the files of one drop.
        """
        if isinstance(self._pending, events.Paste):
            return isinstance(key, events.Paste)
        return self._pending is None or (self._pending_is_text and self._is_text(key))

    def _is_text(self, key: Typed) -> bool:
        return isinstance(key, events.Key) and key.is_printable and isinstance(self._app.focused, Input)

    def _route(self) -> Sequence[DOMNode]:
        """Return the widgets through which a key bubbles, ending with the app."""
        return (self._app.focused or self._app.screen).ancestors_with_self if self._app.screen_stack else ()

    def _follow(self, key: Typed, route: Sequence[DOMNode], start: int, passes: int) -> None:
        """Queue a callback behind the messages of each widget of `route` in turn. Closed widgets are skipped."""
        if key is not self._pending:
            return
        for at in range(start, len(route)):
            if _queue(route[at], partial(self._follow, key, route, at + 1, passes)):
                return
        _queue(self._app, partial(self._end_pass, key, route, passes))

    async def _end_pass(self, key: Typed, route: Sequence[DOMNode], passes: int) -> None:
        if key is not self._pending:
            return
        if (now := self._route()) != route:  # a dialog that has just opened may not have focused its field yet
            self._follow(key, now, 0, _PASSES)
        elif passes > 1:
            self._follow(key, route, 0, passes - 1)
        elif self._awaits_check():
            self._app.set_timer(_CHECK_POLL_S, partial(self._end_pass, key, route, passes))
        else:
            self._pending = None
            await self._advance()

    def _awaits_check(self) -> bool:
        """Return whether a dialog's fields or a paste are being checked, unless the user has given up waiting."""
        if any(isinstance(key, events.Key) and key.key in _CANCEL_KEYS for key in (*self._released, *self._arrived)):
            return False
        if isinstance(self._pending, events.Paste):
            return any(worker.group == PASTE_CHECKS and not worker.is_finished for worker in self._app.workers)
        dialog = self._app.screen
        return isinstance(dialog, Dialog) and dialog.is_confirming
