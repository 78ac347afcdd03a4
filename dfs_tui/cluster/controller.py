"""The base of the controllers."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from collections.abc import Callable, Coroutine, Sequence
from contextvars import ContextVar
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from textual.widget import Widget
from textual.widgets import Input
from textual.worker import Worker

from dfs_tui.cluster.types import Level
from dfs_tui.widgets.cells import Cell, Glyphs
from dfs_tui.widgets.confirm_dialogs import ConfirmDialog
from dfs_tui.widgets.dialog import Dialog

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp
    from dfs_tui.app.event_bridge import Bridge

T = TypeVar("T")
Answer = tuple[str, str, Callable[[], object]]  # its key, its text, and what it does
REACTION_S = 0.3  # nobody reads a question and answers it in less


class TaskOrigin(NamedTuple):
    """What was so when a background task began."""

    bridge: Bridge
    key_at: float  # when the last key was pressed
    focused: Widget | None


BEGUN: ContextVar[TaskOrigin | None] = ContextVar("begun", default=None)  # None outside of background tasks


def surroundings() -> dict[str, str]:
    """The environment for programs of the user. They find `dfs-core`, also if only `make run` knows where it is."""
    path = [*filter(None, [os.environ.get("PATH")]), str(Path(sys.executable).parent)]
    return {**os.environ, "PATH": os.pathsep.join(path)}


class Controller:
    """A part of the app with its own state. Its methods `do_NAME` carry out the actions of the key table."""

    def __init__(self, app: DfsApp) -> None:
        self.app = app
        self.prepare()

    def prepare(self) -> None:
        """Set the initial state."""

    @property
    def bridge(self) -> Bridge:
        """The bridge of the cluster on screen. Switching clusters replaces it."""
        return self.app.bridge

    @property
    def glyphs(self) -> Glyphs:
        return self.app.glyphs

    def say(self, text: str, level: Level = Level.INFO) -> None:
        """Show a text in the message line, not in the log."""
        self.app.status.say(text, level)

    def ask(self, dialog: Dialog[T], then: Callable[[T], object], *, missed: str = "") -> None:
        """Open a dialog, and act upon its answer. Nothing happens if it is closed without one.

        The answer is for the cluster that was on screen when the question was asked, not for one attached meanwhile.
        """
        bridge = self.bridge

        def closed(answer: T | None) -> None:
            if answer is not None and bridge is not self.bridge:
                self._say_changed()
            elif answer is not None:
                then(answer)

        self.show_dialog(dialog, closed, missed=missed)

    def confirm(
        self, title: str, text: Sequence[str | Cell], *answers: Answer, danger: bool = False, missed: str = ""
    ) -> None:
        """Ask a question, and do what was chosen."""
        acts = {key: act for key, _, act in answers}
        dialog = ConfirmDialog(title, text, [answer[:2] for answer in answers], self.glyphs, danger=danger)
        self.ask(dialog, lambda key: acts[key](), missed=missed)

    def show_dialog(
        self, dialog: Dialog[T], closed: Callable[[T | None], None] | None = None, *, missed: str = ""
    ) -> None:
        """Open a dialog. `closed` gets its result; None: there is none.

        A background task may come to this late, and letters that are typed for something else must not become the
        answer. So while the user goes on typing, the dialog does not open; `missed` says what to do instead.
        """
        begun = BEGUN.get()
        if begun is not None and begun.bridge is not self.bridge:
            self._say_changed()
        elif begun is not None and self.is_typing(begun):
            # In the log as well, because a filter that is being typed hides the message line.
            text = missed or f'"{dialog.heading}" did not open, because you pressed other keys meanwhile. Try again.'
            self.bridge.note(Level.WARNING, text)
        else:
            if begun is not None and time.monotonic() > begun.key_at + REACTION_S:
                self.app.deaf_until = time.monotonic() + REACTION_S
            main = self.app.main_screen
            if main.focused is None:  # another window has it; after the dialog, Textual would give it to a hidden list
                self.app.lists.end_filter_line()
                main.set_focus(self.app.pane.main_table(), scroll_visible=False)
            self.app.push_screen(dialog, closed)

    def _say_changed(self) -> None:
        self.say("Another cluster is on screen now, so nothing was done.", Level.WARNING)

    def is_typing(self, begun: TaskOrigin) -> bool:
        """Was a key pressed since the task began, or does a dialog or another text field wait for letters?"""
        focused = self.app.focused
        return (
            self.app.key_at != begun.key_at
            or len(self.app.screen_stack) > 1
            or (isinstance(focused, Input) and focused is not begun.focused)
        )

    async def lend_terminal(self, words: Sequence[str]) -> int:
        """Run a program in the terminal. Returns its exit code. Its ctrl+c is not meant for the dashboard."""
        with self.app.batch_update(), self.app.suspend():
            before = signal.signal(signal.SIGINT, lambda *_: None)  # not ignored: the program would inherit that
            try:
                process = await asyncio.create_subprocess_exec(*words, env=surroundings())
                return await process.wait()
            finally:
                signal.signal(signal.SIGINT, before)

    def run(
        self, work: Coroutine[Any, Any, T], name: str, group: str = "actions", *, exclusive: bool = False
    ) -> Worker[T]:
        """Run a coroutine in the background. If it fails, the app reports it and continues."""
        before = BEGUN.set(BEGUN.get() or TaskOrigin(self.bridge, self.app.key_at, self.app.focused))
        try:
            return self.app.run_worker(work, name=name, group=group, exclusive=exclusive, exit_on_error=False)
        finally:
            BEGUN.reset(before)
