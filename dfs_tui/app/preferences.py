"""Settings kept between runs (view, sort order, theme), the themes, and the first minute."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from textual.theme import Theme

from dfs_tui.app import state_file
from dfs_tui.app.config import understood as read_settings
from dfs_tui.app.headline import Guide
from dfs_tui.app.saved_state import SavedSettings, merged, understood, written
from dfs_tui.app.view_switcher import FIRST
from dfs_tui.cluster.controller import Controller
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.types import Direction, Level
from dfs_tui.files.state import Order
from dfs_tui.keymap import VIEW_NAMES

DARK = Theme(
    name="dfs-dark",
    primary="#6cb6ff",
    secondary="#8ddb8c",
    accent="#6cb6ff",
    success="#6bc46d",
    warning="#e0a84e",
    error="#f47067",
    foreground="#cdd3de",
    background="#11151c",
    surface="#1a202a",
    panel="#222a36",
    dark=True,
)
LIGHT = Theme(
    name="dfs-light",
    primary="#0b62c4",
    secondary="#2b7a3f",
    accent="#0b62c4",
    success="#1d7434",
    warning="#8a5c00",
    error="#c1292e",
    foreground="#1f2630",
    background="#fbfcfe",
    surface="#eef1f5",
    panel="#e2e7ee",
    dark=False,
)
THEMES = (DARK, LIGHT)
THEME_ROUND = (
    "dfs-dark", "dfs-light", "nord", "gruvbox", "dracula", "tokyo-night", "catppuccin-mocha", "solarized-light",
    "monokai", "ansi-dark",
)  # fmt: skip


class Preferences(Controller):
    """Nothing is read or written before `load`: tests and screenshots start from the defaults."""

    def prepare(self) -> None:
        self.remembered = SavedSettings()
        self.guide = Guide(0)
        self._went_on = False
        self.file: Path | None = None  # where they are saved; None: nowhere
        self._looked_at: SavedSettings | None = None  # the values that were compared last with the file
        self._saved: SavedSettings | None = None  # the values of this dashboard that the file got; None: write all
        self._writing = threading.Lock()
        self._trouble = ""
        self._mistakes: Sequence[str] = ()  # in the settings file
        self._applied = False

    def set_theme(self, theme: str) -> None:
        """Carry out `theme NAME`."""
        if self.app.no_color:
            self.say("NO_COLOR is set, so there is no theme.", Level.WARNING)
        elif theme not in self.app.available_themes:
            self.say(f"There is no theme {theme}; tab behind :theme lists them.", Level.WARNING)
        else:
            self.app.theme = theme

    def configure(self, path: Path | None = None) -> None:
        """Apply the user's settings file, if there is one. Its mistakes are reported once the app runs."""
        try:
            path = path or state_file.settings_place()
            text = state_file.read(path) if path is not None else None
        except (OSError, ValueError, SourceError) as error:
            self._mistakes = [f"Settings were not read: {error}"]
            return
        if text is not None:
            settings = read_settings(text)
            self.app.configure(settings)
            self._mistakes = [f"{path}, {mistake}" for mistake in settings.mistakes]

    def load(self, path: Path | None = None) -> None:
        """Apply what the last run saved, and save changes to the same file."""
        try:
            self.file = path or state_file.place()
            if self.file is None:
                return
            text = state_file.read(self.file)
        except (OSError, ValueError, SourceError) as error:
            text, self._trouble = None, str(error)
        if text is None:
            return
        self.remembered, self._trouble = understood(text)
        self._saved = self.remembered if not self._trouble else None
        if self.remembered.theme in self.app.available_themes and not self.app.no_color:
            self.app.theme = self.remembered.theme
        self.bridge.keys.arrange(Order(self.remembered.sort, self.remembered.reverse), 0.0)
        folders = self.bridge.folders
        folders.flat = self.remembered.flat
        folders.order = Order(self.remembered.folder_sort, self.remembered.folder_reverse)

    def change(self, **changes: Any) -> None:
        """Remember these values."""
        self.remembered = replace(self.remembered, **changes)

    def apply(self) -> None:
        """Open the last run's view after the first picture is drawn."""
        for mistake in self._mistakes:
            self.bridge.note(Level.WARNING, mistake)
        if self._trouble:
            self.bridge.note(Level.WARNING, f"Saved settings were not loaded: {self._trouble}")
        if self.remembered.room:
            self.app.views.set_detail_size(self.remembered.room)
        asked = self.app.views.wanted != FIRST  # a key was pressed before the first picture
        view = self.app.settings.view or self.remembered.view
        if view in VIEW_NAMES and view != self.app.view_name and not asked:
            self.app.enter(view)
        self._applied = True
        if self.file is not None and not self.remembered.welcomed and not self.app.read_only:
            self.guide = Guide()

    def save_changes(self) -> None:
        """Write the file if something changed. An error is reported once."""
        path = self.file
        if path is None or not self._applied or not self.app.is_drawn or self.app.clusters.leaving:
            return
        order, folders = self.bridge.keys.order, self.bridge.folders
        remembered = replace(
            self.remembered,
            view=self.app.view_name,
            sort=order.column,
            reverse=order.reverse,
            flat=folders.flat,
            folder_sort=folders.order.column,
            folder_reverse=folders.order.reverse,
            theme=self.remembered.theme if self.app.no_color else self.app.theme,
            room=self.app.views.room,
        )
        if remembered == self._looked_at:
            return
        self.remembered = self._looked_at = remembered
        if remembered != self._saved:
            self.run(self._write(path), "remember", "remember")

    def _write_newest(self, path: Path) -> None:
        """Write what has changed. Another dashboard may have written the file since this one has read it.

        In a thread of its own. That of an earlier change may still be writing, and must not be the last.
        """
        with self._writing:
            now = wanted = self.remembered
            if self._saved is not None:
                with contextlib.suppress(OSError, ValueError, SourceError):
                    there, trouble = understood(state_file.read(path) or "")
                    wanted = now if trouble else merged(there, self._saved, now)
            state_file.write(path, written(wanted))
            self._saved = now

    async def _write(self, path: Path) -> None:
        try:
            await asyncio.to_thread(self._write_newest, path)
        except OSError as error:
            if not self._trouble:
                self._trouble = f"{path}: {error.strerror or error}"
                self.bridge.note(Level.WARNING, f"Settings are not saved: {self._trouble}")

    def do_theme(self) -> None:
        names = THEME_ROUND
        self.set_theme(names[(names.index(self.app.theme) + 1) % len(names)] if self.app.theme in names else names[0])
        if not self.app.no_color:
            self.say(f"Theme: {self.app.theme}")

    # -- the first minute, in a line of its own

    @property
    def guided(self) -> bool:
        """Are the first steps shown? They kill a node, so they need a cluster that may run here."""
        return bool(self.guide.step) and self.bridge.view.can_run_nodes and not self.app.read_only

    def begin_guide(self) -> None:
        """Show the first steps, one after the other."""
        self.guide, self._went_on = Guide(), False
        if not self.guided:
            self.say("The first steps need nodes on this machine: dfs-tui --local", Level.WARNING)
        self.app.draw()

    def follow_guide(self) -> None:
        """Go to the next step when one was done."""
        if not self.app.is_drawn or not self.guided:
            return
        stores = any(t.own and t.direction is Direction.STORE for t in self.bridge.transfers.values())
        before, picture = self.guide, self.app.picture()
        self.guide = before.follow(picture, stores=stores, left=self._went_on)
        if self.guide != before:
            self._went_on = False
            self.change(welcomed=True)  # the next start begins with the cluster as it is
            self.app.draw()

    def note_action(self, action: str) -> None:
        """The last step is done by looking at something else."""
        self._went_on = self._went_on or action in ("help", "command", "recovery", "view_keys")
