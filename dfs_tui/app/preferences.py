"""Load the user's settings, keep state between runs (view, sort order, theme), and run the built-in tutorial.

The tutorial is called the first-minute guide. The two built-in colour themes are defined here as well.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from textual.theme import Theme

from dfs_tui.app import preference_files
from dfs_tui.app.config import parse_settings as read_settings
from dfs_tui.app.guide import Guide
from dfs_tui.app.saved_state_format import SavedState, merge_states, parse_state, state_to_json
from dfs_tui.app.view_switcher import HOME_VIEW
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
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
    """The controller for the settings file, the saved state, the theme and the first-minute guide.

    Saved state is neither read nor written until `load` is called, so tests and screenshots start from the defaults.
    """

    def prepare(self) -> None:
        self.saved_state = SavedState()
        self.guide = Guide(0)
        self._moved_on = False
        self.file: Path | None = None  # the state file; None if nothing is saved
        self._last_checked: SavedState | None = None  # the state at the last check for changes
        # The state that this dashboard last read or wrote; None to overwrite the file
        self._saved: SavedState | None = None
        self._writing = threading.Lock()
        self._error = ""
        self._settings_errors: Sequence[str] = ()  # errors in the settings file
        self._applied = False
        self._terminal_theme = DARK.name

    def set_theme(self, theme: str) -> None:
        """Switch to the colour theme `theme`, or show a warning if it is unknown or NO_COLOR is set."""
        if self.app.no_color:
            self.show_message("Cannot change the colour theme: the variable NO_COLOR is set.", Level.WARNING)
        elif theme not in self.app.available_themes:
            self.show_message(f"There is no theme {theme}; press tab after :theme to list them.", Level.WARNING)
        else:
            self.app.theme = theme
            is_chosen = theme != self._terminal_theme  # so the user can go back to following the terminal
            self.change(theme=theme * is_chosen, theme_chosen=is_chosen)

    def note_background(self, is_light: bool) -> None:
        """Follow the terminal's background, unless the user has chosen a theme. Any thread may call this."""
        self._terminal_theme = (LIGHT if is_light else DARK).name
        if self.app.is_running:
            self.app.call_later(self._apply_theme)
        else:
            self._apply_theme()

    def _apply_theme(self) -> None:
        saved = self.saved_state
        is_chosen = saved.theme in self.app.available_themes and (saved.theme_chosen or saved.theme != DARK.name)
        if not self.app.no_color:
            self.app.theme = saved.theme if is_chosen else self._terminal_theme

    def configure(self, path: Path | None = None) -> None:
        """Apply the user's settings file, if there is one. Errors in it are reported later, once the app runs."""
        try:
            path = path or preference_files.settings_path()
            text = preference_files.read(path) if path is not None else None
        except (OSError, ValueError, SourceError) as error:
            self._settings_errors = [f"Could not read the settings file: {error}"]
            return
        if text is not None:
            settings = read_settings(text)
            self.app.configure(settings)
            self._settings_errors = [f"{path}, {mistake}" for mistake in settings.mistakes]

    def load(self, path: Path | None = None) -> None:
        """Restore the state that the last run saved, and use the same file for saving changes."""
        try:
            self.file = path or preference_files.state_path()
            if self.file is None:
                return
            text = preference_files.read(self.file)
        except (OSError, ValueError, SourceError) as error:
            text, self._error = None, str(error)
        if text is None:
            return
        self.saved_state, self._error = parse_state(text)
        self._saved = self.saved_state if not self._error else None
        self._apply_theme()
        self.bridge.keys.set_order(Order(self.saved_state.sort, self.saved_state.reverse), 0.0)
        folders = self.bridge.folders
        folders.flat = self.saved_state.flat
        folders.order = Order(self.saved_state.folder_sort, self.saved_state.folder_reverse)

    def change(self, **changes: Any) -> None:
        """Update fields of the saved state. The next `save_changes` writes them to disk."""
        self.saved_state = replace(self.saved_state, **changes)

    def apply(self) -> None:
        """Finish startup after the first frame: report errors in the settings, open the initial view, start the
        guide.
        """
        self.app.key_queue.start()  # keys are handled after this method, even if it fails
        for mistake in self._settings_errors:
            self.bridge.note(Level.WARNING, mistake)
        if self._error:
            self.bridge.note(Level.WARNING, f"Could not restore the last session's state: {self._error}")
        if self.saved_state.room:
            self.app.views.set_detail_size(self.saved_state.room)
        asked = self.app.views.wanted != HOME_VIEW  # the user chose a view before the first frame
        view = self.app.settings.view or self.saved_state.view
        if view in VIEW_NAMES and view != self.app.view_name and not asked:
            self.app.enter(view)
        self._applied = True
        if self.file is not None and not self.saved_state.welcomed and not self.app.read_only:
            self.guide = Guide()

    def save_changes(self) -> None:
        """Write the state file in the background if the state has changed. Only the first write error is reported."""
        path = self.file
        if path is None or not self._applied or not self.app.is_drawn or self.app.clusters.quit_message:
            return
        order, folders = self.bridge.keys.order, self.bridge.folders
        remembered = replace(
            self.saved_state,
            view=self.app.pane.part,
            sort=order.column,
            reverse=order.reverse,
            flat=folders.flat,
            folder_sort=folders.order.column,
            folder_reverse=folders.order.reverse,
            room=self.app.views.detail_size,
        )
        if remembered == self._last_checked:
            return
        self.saved_state = self._last_checked = remembered
        if remembered != self._saved:
            self.run(self._write(path), "remember", "remember")

    def _write_newest(self, path: Path) -> None:
        """Merge this dashboard's changes into the state file, which another dashboard may have written in the meantime.

        Runs in a worker thread. An earlier call may still be writing, so each call takes a lock and then writes the
        newest state.
        """
        with self._writing:
            now = wanted = self.saved_state
            if self._saved is not None:
                with contextlib.suppress(OSError, ValueError, SourceError):
                    on_disk, error = parse_state(preference_files.read(path) or "")
                    wanted = now if error else merge_states(on_disk, self._saved, now)
            preference_files.write(path, state_to_json(wanted))
            self._saved = now

    async def _write(self, path: Path) -> None:
        try:
            await asyncio.to_thread(self._write_newest, path)
        except OSError as error:
            if not self._error:
                self._error = f"{path}: {error.strerror or error}"
                self.bridge.note(Level.WARNING, f"Could not save the dashboard's state: {self._error}")

    def do_theme(self) -> None:
        names = THEME_ROUND
        self.set_theme(names[(names.index(self.app.theme) + 1) % len(names)] if self.app.theme in names else names[0])
        if not self.app.no_color:
            self.show_message(f"Theme: {self.app.theme}")

    # -- the first-minute guide, shown in its own line

    @property
    def guided(self) -> bool:
        """True if the tutorial is shown. The tutorial kills a node, so it needs a local cluster and no --read-only."""
        return bool(self.guide.step) and self.bridge.view.can_run_nodes and not self.app.read_only

    def begin_guide(self) -> None:
        """Start the first-minute guide from its first step, or show a warning if the cluster is not local."""
        self.guide, self._moved_on = Guide(), False
        if not self.guided:
            self.show_message("The guide needs nodes on this machine: run 'dfs-tui --local'", Level.WARNING)
        self.app.draw()

    def advance_guide(self) -> None:
        """Advance the first-minute guide if its current step is complete."""
        if not self.guided:
            return
        before = self.guide
        self.guide = before.advance(self.app.view_model(), left=self._moved_on)
        if self.guide != before:
            self._moved_on = False
            self.change(welcomed=True)  # do not show the guide again on the next start
            self.app.draw()

    def note_action(self) -> None:
        """Record that the user has done something, which removes the guide's closing line if it is shown."""
        self._moved_on = True
