"""The sync dialog, which lets the user choose a direction and previews the resulting changes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import ClassVar

from textual.binding import Binding, BindingType

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.sync.sync_reports import SyncOutcome
from dfs_tui.local_pane.tasks import FolderPair, SyncPreview, SyncRequest, describe_steps
from dfs_tui.transfers.retrieve_dialog import option_line
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer, Question
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

_COLUMNS = (Column("act", "", 14), Column("name", "", 20, flex=1), Column("size", "", 9, align="right"))
_DIRECTIONS, _DIRECTION_LABELS = ("up", "down", "both"), ("to the cluster", "to this machine", "both ways")
_REMOVE_LABELS = {
    "up": "remove files that are only in the cluster",
    "down": "delete files that are only on this machine",
    "both": "remove what was removed on the other side",
}
_TONES: dict[str, Tone] = {"remove": "warn", "delete": "warn", "conflict": "warn"}
NOTES_SHOWN = 3
_Result = tuple[SyncRequest, dict[str, int]]


class SyncDialog(ListDialog[_Result], Question[_Result]):
    """A dialog that previews a sync. It returns the chosen options and the size of each file to transfer, by key.

    `dry_run` is called whenever the options change, and returns the preview or an error message.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("tab", "turn", show=False, priority=True),
        Binding("x", "removes", show=False, priority=True),
    ]
    kind = "-text"

    def __init__(
        self,
        pair: FolderPair,
        direction: str,
        dry_run: Callable[[SyncRequest], Awaitable[SyncPreview | str]],
        glyphs: Glyphs,
    ) -> None:
        self._above, self._below = Lines("sync-above"), Lines("sync-below")
        table = VirtualTable("sync", _COLUMNS)
        super().__init__(f"Sync {pair.shown}", table, glyphs, above=self._above, below=self._below, keys="")
        self._pair, self._dry_run = pair, dry_run
        self._request = SyncRequest(direction)
        self._preview: SyncPreview | str | None = None  # None while the dry run is in progress
        self._steps: dict[str, SyncOutcome] = {}
        self._confirmed = False  # the user has confirmed during the dry run

    def on_mount(self) -> None:
        super().on_mount()
        self._start_preview()

    def action_turn(self) -> None:
        """Switch to the next sync direction, and update the preview."""
        self._request = self._request._replace(
            direction=_DIRECTIONS[(_DIRECTIONS.index(self._request.direction) + 1) % len(_DIRECTIONS)]
        )
        self._start_preview()

    def action_removes(self) -> None:
        """Toggle whether the sync also deletes files that the other side does not have, and update the preview."""
        self._request = self._request._replace(removes=not self._request.removes)
        self._start_preview()

    def choose(self, row: str) -> None:
        self.confirm_with("enter")

    def answers(self) -> list[Answer]:
        if self._preview is None:
            return [Answer("Sync", self._confirm_early, harmless=True)]
        if self._steps:
            return [Answer("Sync", self._start, harmless=not self._needs_review())]
        return [Answer("Close", self.action_leave, harmless=True)]

    def _confirm_early(self) -> None:
        """Start the sync after the dry run, unless it then needs a review."""
        self._confirmed = True
        self.draw()

    def _start(self) -> None:
        self.dismiss((self._request, {step.key: step.size for step in self._transfer_steps()}))

    def _transfer_steps(self) -> list[SyncOutcome]:
        return [step for step in self._steps.values() if step.act in ("store", "retrieve")]

    # -- the preview

    def _start_preview(self) -> None:
        self._preview, self._steps, self._confirmed = None, {}, False
        self.draw()
        self.run_worker(self._load_preview(self._request), group="look", exclusive=True, exit_on_error=False)

    async def _load_preview(self, request: SyncRequest) -> None:
        self._preview = await self._dry_run(request)
        if isinstance(self._preview, SyncPreview):
            files = (step for step in self._preview.steps if not is_folder_key(step.key))
            self._steps = {str(number): step for number, step in enumerate(files)}
        self.draw()
        if self._confirmed and self._steps and not self._needs_review():
            self._start()

    def _needs_review(self) -> bool:
        """Return whether the sync does something that the user must have seen before confirming it."""
        if not isinstance(self._preview, SyncPreview) or self._preview.notes:
            return True
        return any(step.act in _TONES or self._warning(step) for step in self._steps.values())

    def _warning(self, step: SyncOutcome) -> str:
        """Return the words that precede the name of a file whose content `step` overwrites, or ""."""
        if not isinstance(self._preview, SyncPreview):
            return ""
        if step.act == "retrieve" and step.key in self._preview.replaced_local:
            return "replaces the local file: "
        return "replaces a newer one: " if step.key in self._preview.newer else ""

    def draw(self) -> None:
        found = self._preview
        removes = ("remove nothing", _REMOVE_LABELS[self._request.direction])
        way = option_line("tab", _DIRECTION_LABELS, _DIRECTIONS.index(self._request.direction))
        self._above.set_lines([way, option_line("x  ", removes, int(self._request.removes))])
        if found is None:
            nothing = cell("comparing ..." + " The sync starts afterwards." * self._confirmed, "accent")
        elif isinstance(found, str):
            nothing = cell(found, "bad")
        elif found.kept:
            side = "here" if self._request.direction == "down" else "in the cluster"
            nothing = cell(f"Nothing to do. {fmt.plural(found.kept, 'file exists', 'files exist')} only {side}.")
        else:
            nothing = cell("Nothing to do." if found.notes else "Both sides are in sync.", "good")
        self.table.set_rows(list(self._steps), self._cells, empty=[nothing])
        self._below.set_lines(self._footer_lines())

    def _footer_lines(self) -> list[Cell]:
        lines: list[Cell] = []
        if isinstance(self._preview, SyncPreview):
            notes = [cell(fmt.printable(text), "warn") for text in self._preview.notes[:NOTES_SHOWN]]
            if (more := len(self._preview.notes) - NOTES_SHOWN) > 0:
                notes.append(cell(f"and {fmt.plural(more, 'more warning')}", "warn"))
            lines += self.paragraphs(notes, self.size.width - 12)
        if self._steps:
            counts = Counter(step.act for step in self._steps.values())
            size = fmt.size(sum(step.size for step in self._transfer_steps()))
            summary = cell(f"The sync will {describe_steps(counts, would=True)}; {size} to transfer.", "strong")
            lines += self.paragraphs([summary], self.size.width - 12)
            if self._confirmed and self._needs_review():
                lines.append(cell("Not started: check the marked changes, then press y.", "warn"))
        return [(), *lines, *self.answer_lines(("tab", "Direction"), ("x", "Removing"))]

    def _cells(self, row: str) -> Row:
        step = self._steps[row]
        words = {"remove": "remove there", "delete": "delete here", "conflict": "keep both", "touch": "set the mtime"}
        name = step.key.removeprefix(self._pair.key)
        if step.act == "rename":
            name = f"{step.other.rpartition('/')[2]} {self.glyphs.into} {name}"
        return {
            "act": cell(words.get(step.act, step.act), _TONES.get(step.act, "")),
            "name": ((self._warning(step), "warn"), (fmt.printable(name), "")),
            "size": cell(fmt.size(step.size), "dim"),
        }
