"""The base class of the dashboard's controllers, with helpers for dialogs, messages and background tasks."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import Callable, Coroutine, Sequence
from contextvars import ContextVar
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from textual.widget import Widget
from textual.widgets import Input
from textual.worker import Worker

from dfs_core.client.texts.permission_text import permission_refusal
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.key_names import KEY_OF
from dfs_tui.keymap import DISRUPTIVE, key_name
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, Glyphs, MenuItem
from dfs_tui.widgets.confirm_dialogs import Choice, ConfirmDialog, MenuDialog
from dfs_tui.widgets.dialog import Dialog
from dfs_tui.widgets.format import sentence
from dfs_tui.widgets.lent_terminal import lent_terminal

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp
    from dfs_tui.app.event_bridge import Bridge

T = TypeVar("T")
REACTION_S = 0.3  # a key pressed sooner than this after a dialog opens was not meant as its answer
_CLOSE = MenuItem("close", "Close", "change nothing")


class TaskOrigin(NamedTuple):
    """The state of the app when a background task started, used to decide whether the task may still open a dialog."""

    bridge: Bridge
    last_key_at: float  # when the last key was pressed
    focused: Widget | None


TASK_ORIGIN: ContextVar[TaskOrigin | None] = ContextVar("begun", default=None)  # None outside of background tasks


def user_environment() -> dict[str, str]:
    """Return the environment for running the user's programs.

    The directory of `dfs-core` is appended to PATH, because it may be missing there, for example under `make run`.
    """
    path = [*filter(None, [os.environ.get("PATH")]), str(Path(sys.executable).parent)]
    return {**os.environ, "PATH": os.pathsep.join(path)}


class Controller:
    """A component of the app with its own state. Its `do_NAME` methods implement the actions defined in `keymap`.

    If an action does not always apply, a method `can_NAME` returns whether it does now. It is not offered otherwise.
    """

    def __init__(self, app: DfsApp) -> None:
        self.app = app
        self.prepare()

    def prepare(self) -> None:
        """Initialise the controller's state. Subclasses override this instead of `__init__`."""

    @property
    def bridge(self) -> Bridge:
        """The `Bridge` that holds the state of the cluster on screen. Switching clusters replaces it."""
        return self.app.bridge

    @property
    def glyphs(self) -> Glyphs:
        return self.app.glyphs

    def show_message(self, text: str, level: Level = Level.INFO) -> None:
        """Show `text` in the message line without adding it to the log."""
        self.app.status.show_message(text, level)

    def refuse_without_majority(self, change: str) -> bool:
        """Return whether the cluster can make no change now, and show that. `change` continues "Cannot …"."""
        if self.bridge.view.can_store:
            return False
        self.show_message(
            f"Cannot {change}: too few nodes are connected. Press {KEY_OF['to_do']} for what to do.", Level.WARNING
        )
        return True

    def refuse_unless_manager(self, change: str) -> bool:
        """Return whether this is the dashboard of an operator who may not manage, and show that `change` needs it."""
        if refusal := permission_refusal(self.bridge.source.permission, "manage", change):
            self.show_message(sentence(refusal), Level.WARNING)
        return bool(refusal)

    def ask(self, dialog: Dialog[T], then: Callable[[T], object], *, missed: str = "") -> None:
        """Open a dialog and call `then` with the user's answer. Do nothing if the dialog is cancelled.

        The answer is discarded if the dashboard has switched to another cluster since the dialog opened.
        """
        bridge = self.bridge

        def closed(answer: T | None) -> None:
            if answer is not None and bridge is not self.bridge:
                self._report_cluster_changed()
            elif answer is not None:
                then(answer)

        self.show_dialog(dialog, closed, missed=missed)

    def menu_items(self, *actions: str) -> list[MenuItem]:
        """Return a menu item for each of the actions with these ids that can be used now."""
        known = self.app.settings.table.by_id
        return [MenuItem(name, self.app.label_of(name), known[name].text) for name in actions if self.app.can_do(name)]

    def ask_action(self, title: str, items: Sequence[MenuItem], then: Callable[[str], object]) -> None:
        """Open a menu of actions. An item has a key only if that key also runs it outside the menu.

        The selected item is never a disruptive one.
        """
        if not items:
            self.show_message("No action can be used here now.", Level.WARNING)
            return
        ordered = sorted(items, key=lambda item: item.id in DISRUPTIVE)
        context = self.app.key_context
        shown = [replace(item, key=self._working_key(item.id, context)) for item in ordered]
        if shown[0].id in DISRUPTIVE:
            shown.insert(0, _CLOSE)
        self.ask(MenuDialog(title, shown, self.glyphs), lambda name: name == _CLOSE.id or then(name))

    def choose_from(self, title: str, choices: Sequence[Choice]) -> None:
        """Open a menu, and run the choice that the user takes."""
        items = [MenuItem(str(at), each.label, each.text) for at, each in enumerate(choices)]
        self.ask(MenuDialog(title, items, self.glyphs), lambda at: choices[int(at)].run())

    def _working_key(self, name: str, context: str) -> str:
        """Return a key that runs the action `name` in the view `context`, or "". Enter belongs to the menu."""
        table = self.app.settings.table
        keys = table.working_keys(table.by_id[name], context) if name in table.by_id else []
        return next((key_name(key) for key in keys if key != "enter"), "")

    def confirm(
        self, title: str, text: Sequence[str | Cell], *answers: Answer, danger: bool = False, missed: str = ""
    ) -> None:
        """Ask a question, and run the answer that the user chooses. The first answer is the "yes" to `title`."""
        dialog = ConfirmDialog(title, text, answers, self.glyphs, danger=danger)
        self.ask(dialog, lambda answer: answer.run(), missed=missed)

    def show_dialog(
        self, dialog: Dialog[T], closed: Callable[[T | None], None] | None = None, *, missed: str = ""
    ) -> None:
        """Open a dialog. `closed` is called with its result, or with None if it was cancelled.

        A background task may call this long after the user started it. By then the user may be typing something else,
        which could answer the dialog by accident. So if a key was pressed in the meantime, the dialog is not opened and
        the warning `missed` is shown instead.
        """
        origin = TASK_ORIGIN.get()
        if origin is not None and origin.bridge is not self.bridge:
            self._report_cluster_changed()
        elif origin is not None and self.is_typing(origin):
            # Log it too, because the filter field hides the message line while the user types in it.
            text = missed or f'"{dialog.heading}" did not open, because you were pressing other keys. Try again.'
            self.bridge.note(Level.WARNING, text)
        else:
            if origin is not None and time.monotonic() > origin.last_key_at + REACTION_S:
                self.app.ignore_keys_until = time.monotonic() + REACTION_S
            main = self.app.main_screen
            # Another window has the focus. After the dialog, Textual would give it to a hidden table.
            if main.focused is None:
                self.app.lists.end_filter_line()
                main.set_focus(self.app.pane.main_table(), scroll_visible=False)
            dialog.opened_by = self.app.last_key
            dialog.opened_at = time.monotonic()
            before = TASK_ORIGIN.set(None)  # or the dialog would count as part of the task, and could open no other
            main.holds_repaints = True
            try:
                self.app.push_screen(dialog, closed)
            finally:
                main.holds_repaints = False
                TASK_ORIGIN.reset(before)

    def renew_origin(self) -> TaskOrigin:
        """Let the running task open dialogs as if it had started now, with the cluster that is on screen."""
        TASK_ORIGIN.set(origin := TaskOrigin(self.bridge, self.app.last_key_at, self.app.focused))
        return origin

    def _report_cluster_changed(self) -> None:
        self.show_message("Nothing was done, because the dashboard has switched to another cluster.", Level.WARNING)

    def is_typing(self, origin: TaskOrigin) -> bool:
        """Return whether the user may be typing, so that a background task must not open a dialog.

        That is the case if a key was pressed since the task started (`origin`), or a dialog or text field is taking
        input.
        """
        focused = self.app.focused
        return (
            self.app.last_key_at != origin.last_key_at
            or len(self.app.screen_stack) > 1
            or (isinstance(focused, Input) and focused is not origin.focused)
        )

    async def run_in_terminal(self, argv: Sequence[str]) -> int:
        """Suspend the dashboard, run the command `argv` in the terminal, and return its exit code.

        While the command runs, ctrl+c interrupts only the command.
        """
        with lent_terminal(self.app):
            process = await asyncio.create_subprocess_exec(*argv, env=user_environment())
            return await process.wait()

    def run(
        self, work: Coroutine[Any, Any, T], name: str, group: str = "actions", *, exclusive: bool = False
    ) -> Worker[T]:
        """Run a coroutine in the background. If it fails, the app reports it and continues."""
        before = TASK_ORIGIN.set(TASK_ORIGIN.get() or TaskOrigin(self.bridge, self.app.last_key_at, self.app.focused))
        try:
            return self.app.run_worker(work, name=name, group=group, exclusive=exclusive, exit_on_error=False)
        finally:
            TASK_ORIGIN.reset(before)
