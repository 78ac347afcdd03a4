"""The lines around the current view: the headline, the key hints, the message line and the transfer dock.

The dock is a short list of the running transfers. On tall screens, it appears below every view that does not list
transfers itself. On shorter screens, the message line shows their progress when it has no other message.
"""

from __future__ import annotations

from dataclasses import replace

from textual.containers import Container

from dfs_tui.app.cluster_status_text import (
    Notices,
    banner,
    headline,
    idle_text,
    message_lines,
    notice_line,
    unreachable_warning,
)
from dfs_tui.app.view_model import ViewModel
from dfs_tui.app.view_switcher import HOME_VIEW
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.state import node_names
from dfs_tui.key_names import KEY_OF
from dfs_tui.keymap import LAST_HINTS
from dfs_tui.transfers.render import DOCK_ROWS, dock_lines, summary_line
from dfs_tui.transfers.state import summarise
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.row_marks import marked_line
from dfs_tui.widgets.text_lines import Hints, Lines

DOCK_HEIGHT_MIN = 30  # minimum screen height for showing the dock
LISTING = ("cluster", "transfers")  # views that list transfers themselves
STAYS_S = 3.0  # keep the dock this long after the last transfer, so that the layout does not jump between small files


class Status(Controller):
    """The controller that draws the headline, the key hints, the message line and the transfer dock."""

    def prepare(self) -> None:
        self.notices = Notices()
        self.docked = False
        self._last_transfer_at = float("-inf")
        self._had_progress = False

    def show_message(self, text: str, level: Level = Level.INFO) -> None:
        self.notices.show(Noted(level, text), self.bridge.now())
        self.app.draw()

    def draw_headline(self, view_model: ViewModel) -> bool:
        """Draw the headline. Returns False, without drawing, if the screen has not been laid out yet."""
        top = self.app.main_widget(Lines, "#headline")
        if width := top.size.width:
            on_home, state = self.app.view_name == HOME_VIEW, self.app.machine_page.state_word()
            top.set_lines([headline(view_model, width, frozen=self.bridge.frozen, on_home=on_home, state=state)])
        return bool(width)

    def draw_hints(self) -> None:
        """Draw the hints for the keys that work now. An open dialog draws its own over them."""
        if filter_keys := self.app.lists.filter_keys():
            self.app.main_widget(Hints, "#hints").set_keys(filter_keys)
            return
        hints = self.app.settings.table.hints(self.app.key_context)
        if self.app.machine_page.is_shown:
            hints = tuple(each for each in hints if each.id in LAST_HINTS)
        offered = [replace(each, label=self.app.label_of(each.id)) for each in hints if self.app.can_do(each.id)]
        self.app.main_widget(Hints, "#hints").set_actions(offered, tag="READ-ONLY" if self.app.read_only else "")

    def draw_message(self) -> bool:
        """Draw the guide and the message. Returns True if the message has changed the height of the view."""
        guide, view_model = self.app.main_widget(Lines, "#guide"), self.app.view_model()
        guide.set_class(view_model.guided, "-on")
        guide.set_lines([self.app.preferences.guide.line(view_model, self.app.view_name)] if view_model.guided else [])
        width = self.app.main_widget(Lines, "#headline").size.width
        message = self.app.main_widget(Lines, "#message")
        before = max(len(message.shown), 1)
        message.set_lines(message_lines(self._message(width), width, self.glyphs.ellipsis))
        if resized := len(message.shown) != before:
            self.app.main_widget(Container, "#message-row").styles.height = len(message.shown)
            self.app.main_screen.lay_out()
        return resized

    def _message(self, width: int) -> Cell:
        """Return the content of the message line.

        The first that applies wins: the quit message, a warning or error, a connection problem, an informational
        message, the progress of an action, marks, transfers, unreachable nodes, a hint.
        """
        if self.app.clusters.quit_message:
            return ((f" {self.app.clusters.quit_message}", "accent"),)
        view_model, view = self.app.view_model(), self.app.view_name
        progress = self.bridge.own_transfers.wait_note or view_model.activity.progress
        if progress and not self._had_progress:
            self.notices.end_information()  # a message such as "press p to paste" would hide the progress for seconds
        self._had_progress = bool(progress)
        notice = self.notices.at(view_model.now)
        problem = self.app.machine_page.banner()
        if problem is None:
            problem = banner(view_model)
        if notice is not None and (not problem or notice.level is not Level.INFO):
            return notice_line(notice, self.glyphs)
        if problem:
            return ((" ", ""), *problem)
        if progress:
            return cell(f" {self.glyphs.starting} {progress}", "accent")
        marks = self.bridge.row_marks.get(self.app.list_name)
        hidden = self.app.pane.main_table().hidden(marks.marked) if marks else 0
        if marked := marked_line(marks, self.app.list_name, hidden, self.glyphs):
            return marked
        seen = self.docked or view in LISTING
        summary = summarise(view_model.transfers.values(), view_model.now)
        if not seen and (moving := summary_line(summary, self.glyphs, width)):
            return ((" ", ""), *moving)
        silent = () if view == HOME_VIEW else unreachable_warning(view_model, in_nodes_view=view == "nodes")
        return ((" ", ""), *silent) if silent else cell(f" {self._idle_text(view_model)}", "dim")

    def _idle_text(self, view_model: ViewModel) -> str:
        """Return the hint that the message line shows when it has no message."""
        if view_model.guided or self.app.machine_page.is_shown or self.app.view_name not in (HOME_VIEW, "keys"):
            return ""
        if self.app.view_name == "keys" and self.bridge.past is not None:
            restores = view_model.key_phrase("restore", "restores the marked or selected files; ")
            return f"{restores}{KEY_OF['back']} shows the current files."
        return idle_text(view_model, can_store=self.app.can_do("store"))

    def dock(self, view: str) -> None:
        """Update the transfer dock below `view`, showing it only if transfers are running and the screen is tall
        enough.
        """
        dock = self.app.main_widget(Lines, "#dock")
        now = self.bridge.view_model(self.glyphs).now  # stands still while the screen is frozen
        transfers = self.bridge.transfers
        here = view not in LISTING and self.app.size.height >= DOCK_HEIGHT_MIN
        lines: list[Cell] = []
        if here and any(not transfer.ended for transfer in transfers.values()):
            names = node_names(self.bridge.view)
            lines = dock_lines(list(transfers.values()), now, self.glyphs, self.app.size.width, names)
        if lines:
            self._last_transfer_at = now
        elif here and now - self._last_transfer_at < STAYS_S:
            lines = [()] * (1 + DOCK_ROWS)
        self.docked = bool(lines)
        dock.set_class(self.docked, "-on")
        dock.set_lines(lines)
