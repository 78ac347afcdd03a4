"""Actions of the Log view: filter the log, change its display, and save it to a file."""

from __future__ import annotations

import io
import time
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client import IfExists
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.logs.action_history import record_lines
from dfs_tui.logs.render import TIMES
from dfs_tui.logs.state import LEVELS, WINDOWS
from dfs_tui.logs.view import KINDS, LogsPane
from dfs_tui.nodes.state import row_id
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import MenuItem
from dfs_tui.widgets.confirm_dialogs import MenuDialog
from dfs_tui.widgets.path_dialogs import ask_file
from dfs_tui.widgets.text_dialog import TextDialog

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_TIMES = {"clock": "the time of day", "exact": "date and time", "ago": "the age of each line", "none": "no times"}


class LogActions(Controller):
    """The controller of the Log view."""

    @property
    def pane(self) -> LogsPane:
        return self.app.main_widget(LogsPane, "#logs")

    def do_kind_before(self) -> None:
        self._switch_kind(-1)

    def do_kind_after(self) -> None:
        self._switch_kind(1)

    def _switch_kind(self, step: int) -> None:
        parts = list(KINDS)
        self.app.enter(parts[(parts.index(self.pane.part) + step) % len(parts)])

    def do_level(self) -> None:
        log = self.bridge.log
        log.show(log.filter.text, LEVELS[(LEVELS.index(log.level) + 1) % len(LEVELS)])
        self.app.draw()

    def can_node_lines(self) -> bool:
        return bool(self.bridge.log.nodes)

    def do_node_lines(self) -> None:
        log, names = self.bridge.log, self.bridge.log.nodes
        rows = [row_id(self.bridge.view, name) for name in names]
        first = rows.index(self.pane.node) if self.pane.node in rows else 0
        names = ["", *names[first:], *names[:first]]  # the selected node comes first
        log.show_node(names[(names.index(log.node) + 1) % len(names)] if log.node in names else "")
        self.app.draw()

    def do_window(self) -> None:
        items = [
            MenuItem(str(seconds), label.capitalize(), "and nothing older" if seconds else "")
            for seconds, label in WINDOWS
        ]
        shown = str(self.bridge.log.window_s)
        self.ask(MenuDialog("How far back?", items, self.glyphs, chosen=shown), self._after_window)

    def _after_window(self, chosen: str) -> None:
        self.bridge.log.show_since(float(chosen), self.bridge.wall())
        self.app.draw()

    def do_follow(self) -> None:
        pane = self.pane
        pane.follow(on=not pane.follows)
        self.app.draw()

    def do_wrap(self) -> None:
        pane = self.pane
        line, followed = pane.line, pane.follows
        pane.options = replace(pane.options, wrapped=not pane.options.wrapped)
        self.app.draw()
        if followed:
            pane.follow(on=True)
        else:
            pane.table.select(line)
        self.app.draw()

    def do_times(self) -> None:
        pane = self.pane
        times = TIMES[(TIMES.index(pane.options.times) + 1) % len(TIMES)]
        pane.options = replace(pane.options, times=times)
        self.show_message(f"The log shows {_TIMES[times]}.")

    def do_place_mark(self) -> None:
        self.bridge.log.mark(self.bridge.wall())
        self.app.draw()

    def can_record(self) -> bool:
        line = self.bridge.log.lines.get(self.pane.line)
        return line is not None and not line.mark

    def do_record(self) -> None:
        """Show the whole line. In the list of incidents, show what else happened at that time instead."""
        line = self.bridge.log.lines.get(self.pane.line)
        if line is None or line.mark:
            return
        if line.kind == "action":
            self.app.commands.show_activity_entry(line.source)
        elif self.pane.part == "timeline":
            self.app.enter("logs")
            self.pane.follow(on=False)
            self.pane.table.select(
                line.id if line.id in self.bridge.log.visible else self.bridge.log.line_at(line.wall_s)
            )
            self.app.draw()
        else:
            self.show_dialog(TextDialog("Record", record_lines(line, self.app.size.width - 12), self.glyphs))

    def can_save_log(self) -> bool:
        return bool(self.bridge.log.visible)

    def do_save_log(self) -> None:
        log = self.bridge.log
        if not log.visible:
            self.show_message("There are no lines to save.")
        elif self.app.is_web:
            self.app.deliver_text(io.StringIO(log.text), save_filename=log_name(self.bridge.wall()))
        else:
            text = log.text  # captured now, because new lines may arrive while the user types the path
            destination, name = self.app.transfers.download_dir, log_name(self.bridge.wall())
            dialog = ask_file(len(log.visible), destination, name, local_fs.list_directory, self.glyphs)
            self.ask(dialog, lambda destination: self.run(save_log(self.bridge, destination, text), "save"))


def log_name(wall_s: float) -> str:
    """Return the default file name for a log saved at `wall_s`. These names sort chronologically."""
    return f"dfs-log-{time.strftime('%Y%m%d-%H%M%S', time.localtime(wall_s))}.txt"


async def save_log(bridge: Bridge, destination: str, text: str) -> None:
    """Write `text` to the file or directory `destination` without overwriting any file, and report the result."""
    try:
        wanted = await local_fs.prepare_target(destination, log_name(bridge.wall()), IfExists.NUMBER)
        path = await local_fs.write_file(wanted, text)
    except SourceError as error:
        bridge.note(Level.ERROR, f"could not save the log: {error}")
    else:
        shown = fmt.tilde(path)
        bridge.note(Level.INFO, f"Wrote {fmt.plural(text.count(chr(10)), 'line')} to {shown}")
