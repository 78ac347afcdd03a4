"""The dialog for synchronising: which way, and what that will do."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import ClassVar

from textual.binding import Binding, BindingType

from dfs_core.client.filenames import is_folder_key
from dfs_core.client.folders.sync_run import Synced
from dfs_core.client.summary_text import SYNCHRONISED
from dfs_tui.local_pane.tasks import Pair, Preview, SyncRequest, done_words
from dfs_tui.transfers.retrieve_dialog import chosen
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

_COLUMNS = (Column("act", "", 14), Column("name", "", 20, flex=1), Column("size", "", 9, align="right"))
_WAYS, _WAYS_SHOWN = ("up", "down", "both"), ("to the store", "to this machine", "both ways")
_REMOVES = {
    "up": "remove from the store what is not here",
    "down": "delete here what the store does not have",
    "both": "remove what was removed on the other side",
}
_TONES: dict[str, Tone] = {"remove": "warn", "delete": "warn", "conflict": "warn"}
NOTES_SHOWN = 3


class SyncDialog(ListDialog[tuple[SyncRequest, dict[str, int]]]):
    """Returns how to synchronise, and the sizes of the files to move by key. `look` is asked what each choice does."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("tab", "turn", show=False, priority=True),
        Binding("x", "removes", show=False, priority=True),
    ]
    kind = "-text"

    def __init__(
        self, pair: Pair, leads: str, look: Callable[[SyncRequest], Awaitable[Preview | str]], glyphs: Glyphs
    ) -> None:
        self._above, self._below = Lines("sync-above"), Lines("sync-below")
        table = VirtualTable("sync", _COLUMNS)
        super().__init__(f"Synchronise {pair.shown}", table, glyphs, above=self._above, below=self._below, keys="")
        self._pair, self._look = pair, look
        self._wish = SyncRequest(leads)
        self._found: Preview | str | None = None  # None: it is being compared
        self._steps: dict[str, Synced] = {}

    def on_mount(self) -> None:
        super().on_mount()
        self._begin()

    def action_turn(self) -> None:
        """The next direction."""
        self._wish = self._wish._replace(leads=_WAYS[(_WAYS.index(self._wish.leads) + 1) % len(_WAYS)])
        self._begin()

    def action_removes(self) -> None:
        """Also remove what the other side no longer has, or not."""
        self._wish = self._wish._replace(removes=not self._wish.removes)
        self._begin()

    def choose(self, row: str) -> None:
        if isinstance(self._found, Preview) and self._steps:
            self.dismiss((self._wish, {step.key: step.size for step in self._moving()}))

    def key_enter(self) -> None:
        """Without rows, the table does not answer."""
        if isinstance(self._found, Preview) and not self._steps:
            self.dismiss(None)

    def _moving(self) -> list[Synced]:
        return [step for step in self._steps.values() if step.act in ("store", "retrieve")]

    # -- what it does

    def _begin(self) -> None:
        self._found, self._steps = None, {}
        self._draw()
        self.run_worker(self._ask(self._wish), group="look", exclusive=True, exit_on_error=False)

    async def _ask(self, wish: SyncRequest) -> None:
        self._found = await self._look(wish)
        if isinstance(self._found, Preview):
            files = (step for step in self._found.steps if not is_folder_key(step.key))
            self._steps = {str(number): step for number, step in enumerate(files)}
        self._draw()

    def _draw(self) -> None:
        found = self._found
        removes = ("remove nothing", _REMOVES[self._wish.leads])
        way = chosen("tab", _WAYS_SHOWN, _WAYS.index(self._wish.leads))
        self._above.set_lines([way, chosen("x  ", removes, int(self._wish.removes))])
        if found is None:
            nothing = cell("comparing ...", "accent")
        elif isinstance(found, str):
            nothing = cell(found, "bad")
        elif found.kept:
            side = "here" if self._wish.leads == "down" else "in the store"
            nothing = cell(f"Nothing to do; only {side}: {fmt.plural(found.kept, 'file')}.")
        else:
            nothing = cell("Nothing to do." if found.notes else "Both sides are the same.", "good")
        self.table.set_rows(list(self._steps), self._cells, empty=[nothing])
        self._below.set_lines(self._sums())

    def _sums(self) -> list[Cell]:
        lines: list[Cell] = []
        if isinstance(self._found, Preview):
            notes = [cell(fmt.printable(text), "warn") for text in self._found.notes[:NOTES_SHOWN]]
            lines += self.paragraphs(notes, self.size.width - 12)
        if self._steps:
            counts = Counter(step.act for step in self._steps.values())
            size = fmt.size(sum(step.size for step in self._moving()))
            lines.append(cell(f"It will {done_words(counts, would=True)}; {size} to move.", "strong"))
        go = [("enter", "Synchronise")] if self._steps else []
        return [(), *lines, self.buttons([*go, ("tab", "Direction"), ("x", "Removing"), ("esc", "Cancel")])]

    def _cells(self, row: str) -> Row:
        step = self._steps[row]
        words = {"remove": "remove there", "delete": "delete here", "conflict": "keep both", "touch": "set the date"}
        name = step.key.removeprefix(self._pair.key)
        if step.act == "rename":
            name = f"{step.other.rpartition('/')[2]} {self.glyphs.into} {name}"
        newer = isinstance(self._found, Preview) and step.key in self._found.newer
        return {
            "act": cell(words.get(step.act, SYNCHRONISED[step.act][1]), _TONES.get(step.act, "")),
            "name": (("replaces a newer one: " * newer, "warn"), (fmt.printable(name), "")),
            "size": cell(fmt.size(step.size), "dim"),
        }
