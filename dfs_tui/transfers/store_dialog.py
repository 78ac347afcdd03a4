"""The dialog for storing: which files, under which keys, how large, what is left out and why.

It opens with the dropped paths, or empty for typing one. More files can be dropped while it is open. Folders are read
in a worker. Before the dialog is confirmed, no file is opened.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import ClassVar

from msgspec.structs import replace
from rich.cells import cell_len
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.widgets import Input

from dfs_core.client import KeyEntry
from dfs_core.client.excludes import Excluded
from dfs_core.util.format import shell_line
from dfs_tui.transfers.retrieve_dialog import chosen
from dfs_tui.transfers.state import StoreRequested
from dfs_tui.transfers.upload_plan import ALL, Conflict, Found, Plan, Scan, conflict_line, plan, room_lines, suggestion
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell
from dfs_tui.widgets.dialog import MARGIN, Dialog
from dfs_tui.widgets.fields import DropInput, ListFolder, PathInput
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.path_completion import expand, key_folders, split, split_path, user_home
from dfs_tui.widgets.path_dialogs import BrowseDialog, choice_lines
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

_PATTERNS = "*.tmp node_modules/ !keep.tmp"
_CACHES = ("caches too", "no caches")
_KEYS = "space leave out or take in   * reverse   enter done   esc back"
_COLUMNS = (
    Column("mark", "", 2),
    Column("name", "", 10, flex=1),
    Column("size", "", 10, align="right"),
    Column("what", "", 14, priority=1),
)


class FileListDialog(ListDialog[frozenset[str]]):
    """Returns the paths that are left out."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("space", "turn", show=False, priority=True),
        Binding("asterisk", "turn_all", show=False, priority=True),
    ]
    kind = "-browse"

    def __init__(self, files: Sequence[Found], left_out: Collection[str], glyphs: Glyphs) -> None:
        self._counted = Lines("file-list-count")
        table = VirtualTable("file-list", _COLUMNS)
        super().__init__("What is stored", table, glyphs, above=self._counted, keys=_KEYS)
        self._files = {file.path: file for file in files}
        self._left_out = set(left_out)

    def on_mount(self) -> None:
        self.table.set_rows(list(self._files), self._cells)
        self.table.select(next(iter(self._files), ""))
        self._count()

    def _count(self) -> None:
        kept = [file for path, file in self._files.items() if path not in self._left_out]
        said = f"{len(kept)} of {fmt.plural(len(self._files), 'file')}, {fmt.size(sum(f.size_bytes for f in kept))}"
        self._counted.set_lines([cell(said, "strong")])

    def _cells(self, path: str) -> Row:
        file, out = self._files[path], path in self._left_out
        return {
            "mark": cell(self.glyphs.down if out else self.glyphs.done, "warn" if out else "good"),
            "name": cell(fmt.printable(file.name), "dim" if out else ""),
            "size": cell(fmt.size(file.size_bytes), "dim"),
            "what": cell("left out" if out else "", "dim"),
        }

    def choose(self, row: str) -> None:
        self.dismiss(frozenset(self._left_out))

    def action_turn(self) -> None:
        """Leave out the file under the cursor, or take it in again, and go to the next."""
        if path := self.table.cursor_id:
            self._left_out ^= {path}
            self.table.action_move(1)
            self.table.refresh_rows()
            self._count()

    def action_turn_all(self) -> None:
        """Exchange the files that are left out with all others."""
        self._left_out = set(self._files) - self._left_out
        self.table.refresh_rows()
        self._count()


LOOK_AGAIN_S = 0.25  # the dialog follows changes of the free space
MANY, REST_S = 1000, 0.15  # with more files, the plan is made beside the screen, once the typing rests
LOW_HEIGHT = 30  # below this height, lists are shorter, so that the effect and the keys stay visible
FILES_SHOWN, SKIPPED_SHOWN = (6, 3), (3, 1)  # with enough height, and below it
ScanPaths = Callable[[Sequence[str], Excluded], Awaitable[Scan | str]]  # a text says why they could not be read
DroppedPaths = Callable[[str], Awaitable[Sequence[str]]]


class StoreDialog(Dialog[StoreRequested]):
    """Returns the plan. ctrl+o browses for files, ctrl+l edits the list, ctrl+t decides about existing keys, ctrl+x is
    for patterns of names that are left out.

    `room` gives the number of copies for a key and the free bytes, -1 if not known. `practice` makes a folder to store
    if no path is typed.
    """

    heading = "Store"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("ctrl+o", "browse", show=False, priority=True),
        Binding("ctrl+l", "edit_list", show=False, priority=True),
        Binding("ctrl+t", "conflict", show=False, priority=True),
        Binding("ctrl+x", "exclude", show=False, priority=True),
        Binding("ctrl+g", "caches", show=False, priority=True),
    ]

    def __init__(
        self,
        paths: Sequence[str],
        *,
        scan: ScanPaths,
        list_folder: ListFolder,
        dropped: DroppedPaths,
        existing: Mapping[str, KeyEntry],
        room: Callable[[str], tuple[int, int]],
        glyphs: Glyphs,
        folder: str = "",
        excluded: Excluded = ALL,
        practice: Callable[[], Path] | None = None,
    ) -> None:
        super().__init__(glyphs)
        self._practice = practice
        self._named: dict[str, str] = {}  # words for paths that tell the user nothing
        self._paths = tuple(paths)
        self._excluded = self._scanned = excluded  # as wanted, and as it was for the scan on screen
        self._scan_paths = scan
        self._dropped, self._list_folder = dropped, list_folder
        self._existing = existing
        self._room = room
        self._room_shown = room(folder)
        self._conflict = Conflict.SAME
        self._left_out: frozenset[str] = frozenset()
        self._made: Plan | None = None  # the plan on screen
        self._scan: Scan | None = None
        self._scanning = False
        self._trouble = ""
        self._choices: tuple[str, ...] = ()
        self._path = PathInput(list_folder, id="path")
        self._key = PathInput(self._key_folders, value=folder, id="key")
        self._about = Lines("store-about")
        self._below = Lines("store-below")
        self._path_row = self.field("path", self._path)
        self._key_row = self.field("as", self._key)
        self._patterns = DropInput(
            shell_line(excluded.patterns), id="patterns", placeholder=_PATTERNS, compact=True, select_on_focus=False
        )
        self._patterns_row = self.field("except", self._patterns)

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, self._path_row, self._about, self._key_row, self._patterns_row, self._below)

    def on_mount(self) -> None:
        self._key_row.display = False
        self._patterns_row.display = False
        self.set_interval(LOOK_AGAIN_S, self._follow)
        if self._paths:
            self.add_paths(())
        else:
            self._path.focus()
            self._draw()

    # -- what happens to it

    def add_paths(self, paths: Sequence[str]) -> None:
        """Add paths that were dropped."""
        self._paths = tuple(dict.fromkeys((*self._paths, *paths)))
        self._scanning = True
        self._trouble = ""
        self._draw()
        self.run_worker(self._read(self._paths), group="scan", exclusive=True, exit_on_error=False)

    def action_browse(self) -> None:
        """Browse for files and add them."""
        _, folder, _ = split_path(self._path.value.strip())
        start = folder if "/" in self._path.value else str(Path(user_home()).absolute())
        dialog = BrowseDialog(start, list_folder=self._list_folder, glyphs=self.glyphs)
        self.app.push_screen(dialog, lambda paths: self.add_paths(paths) if paths else None)

    def action_edit_list(self) -> None:
        """Choose which files are left out."""
        if self._scan is None or self._scanning or len(self._scan.files) < 2:
            return
        dialog = FileListDialog(self._scan.files, self._left_out, self.glyphs)
        self.app.push_screen(dialog, self._after_list)

    def _after_list(self, left_out: frozenset[str] | None) -> None:
        if left_out is not None:
            self._left_out = left_out
            self._draw()

    def action_conflict(self) -> None:
        """Change what happens to keys that exist."""
        if self._made is not None and self._made.existing:
            choices = tuple(Conflict)
            self._conflict = choices[(choices.index(self._conflict) + 1) % len(choices)]
            self._draw()

    def action_exclude(self) -> None:
        """Go to the field for patterns, or back."""
        if self._scan is None or self._scan.single:
            return
        self._patterns_row.display = True
        if self.focused is self._patterns:
            self._exclude(self._excluded._replace(patterns=split(self._patterns.value)))
        else:
            self._patterns.focus()
            self._draw()

    def action_caches(self) -> None:
        """Leave out caches, or store them."""
        if self._patterns_row.display:
            self._exclude(self._excluded._replace(caches=not self._excluded.caches))

    def _exclude(self, excluded: Excluded) -> None:
        """Read the folders again if something else is left out now."""
        self._key.focus()
        if excluded != self._excluded:
            self._excluded = excluded
            self.add_paths(())

    async def _key_folders(self, folder: str) -> Sequence[str]:
        """Completions of a key: the folders of existing keys."""
        return key_folders("" if folder == "." else folder.lstrip("/"), self._existing)

    async def _read(self, paths: Sequence[str]) -> None:
        excluded = self._excluded
        found = await self._scan_paths(paths, excluded)
        self._scanning = False
        if isinstance(found, str):
            self._trouble, self._paths = found, self._scan.roots if self._scan is not None else ()
            self._draw()
            return
        self._scanned = excluded
        if not found.files and not self._path_row.display:
            self._scan = found
        elif not found.files:
            why = found.skipped[0].why if found.skipped else "it is empty"
            self._trouble, self._paths = f"{paths[0]}: {why}", ()
        else:
            before = self._key.value
            typed = before != (suggestion(self._scan) if self._scan is not None else "")
            self._scan = found
            if not typed:
                self._key.value = suggestion(found)
        if self._scan is not None:
            self._path_row.display = False
            self._key_row.display = True
            self._key.focus()
            self._key.cursor_position = len(self._key.value)
        else:
            self._path.focus()
        self._draw()

    def on_path_input_choices_found(self, message: PathInput.ChoicesFound) -> None:
        message.stop()
        self._choices = message.choices
        self._draw()

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self._choices = ()
        if event.input is self._path:
            self._trouble = ""  # it was about another path
        if self._scan is None or len(self._scan.files) <= MANY:
            self._draw()
        else:
            self.run_worker(self._draw_later, group="plan", exclusive=True, exit_on_error=False)  # type: ignore[arg-type]

    async def _draw_later(self) -> None:
        await asyncio.sleep(REST_S)
        self._show(await asyncio.to_thread(self._plan))

    def on_drop_input_pasted(self, message: DropInput.Pasted) -> None:
        message.stop()
        self.run_worker(self._offer(message.field, message.text), group="drop", exit_on_error=False)

    async def _offer(self, field: DropInput, text: str) -> None:
        paths = await self._dropped(text)
        if paths:
            self.add_paths(paths)
        else:
            field.take_text(text)

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        if event.input is self._patterns:
            self.action_exclude()
            return
        if event.input is self._path:
            typed = self._path.value.strip()
            if typed and not self._scanning:
                path = expand(typed)
                self.add_paths((path.rstrip("/") or "/",))
            elif self._practice is not None and not self._scanning:
                self._scanning = True  # a second enter must not begin again
                self._draw()
                self.run_worker(self._take_practice(self._practice), group="practice", exit_on_error=False)
            return
        made = self._plan()
        if made is not None and not made.problem and not self._scanning:
            origin = self._paths[0] if len(self._paths) == 1 else ""
            self.dismiss(StoreRequested(made, origin, self._key.value, self._excluded))

    async def _take_practice(self, make: Callable[[], Path]) -> None:
        try:
            made = str(await asyncio.to_thread(make))
            self._named = {made: "pictures made for practice"}
            self.add_paths((made,))
        except OSError as error:
            self._scanning, self._trouble = False, f"No practice pictures: {error.strerror or error}"
            self._draw()

    # -- drawing

    def _follow(self) -> None:
        """Draw the same plan again if the free space has changed."""
        if self._made is not None and self._room_for(self._made) != self._room_shown:
            self._show(self._made)

    def _room_for(self, made: Plan) -> tuple[int, int]:
        return self._room(made.files[0].key if made.files else "")

    def _plan(self) -> Plan | None:
        if self._scan is None:
            return None
        made = plan(
            self._scan,
            self._key.value,
            self._existing,
            conflict=self._conflict,
            left_out=self._left_out,
        )
        return replace(made, problem=self._trouble) if self._excluded != self._scanned else made

    def _draw(self) -> None:
        self.app.workers.cancel_group(self, "plan")  # it began with an older choice
        self._show(None if self._scanning else self._plan())

    def _show(self, made: Plan | None) -> None:
        if self._scanning:
            self._about.set_lines([(), cell("reading ...", "accent")])
            self._below.set_lines([(), self.buttons([("esc", "Cancel")])])
            return
        self._made = made
        if made is None:
            self._draw_question()
            return
        self._about.set_lines(self._files(made))
        enter = [] if made.problem else [("enter", "Store")]
        several = self._scan is not None and len(self._scan.files) > 1
        edit = [("ctrl+l", "Edit list")] if several else []
        tab = [("tab", "complete")] if self._existing else []
        choices = choice_lines(self._choices, self.size.width - MARGIN, self.glyphs)
        folder = self._scan is not None and not self._scan.single
        except_ = [("ctrl+x", "Except")] if folder and not self._patterns_row.display else []
        buttons = self.buttons([*enter, *tab, *edit, *except_, ("esc", "Cancel")])
        self._below.set_lines([*choices, *self._effect(made), (), buttons])

    def _draw_question(self) -> None:
        said: list[Cell] = [()]
        if self._trouble:
            said.append(cell(fmt.clip_middle(fmt.printable(self._trouble), 68, self.glyphs.ellipsis), "warn"))
        elif self._choices:
            said += choice_lines(self._choices, self.size.width - MARGIN, self.glyphs)
        else:
            said.append(cell("A file or a folder. Dropping it on the window does the same.", "dim"))
            said += [cell("Enter alone takes practice pictures.", "accent")] if self._practice is not None else []
        self._about.set_lines(said)
        self._below.set_lines(
            [(), self.buttons([("enter", "Next"), ("tab", "complete"), ("ctrl+o", "Browse"), ("esc", "Cancel")])]
        )

    def _files(self, made: Plan) -> list[Cell]:
        low = self.app.size.height < LOW_HEIGHT
        files_shown, skipped_shown = FILES_SHOWN[low], SKIPPED_SHOWN[low]
        one = self._named.get(self._paths[0]) or fmt.tilde(self._paths[0])
        origin = one if len(self._paths) == 1 else f"{len(self._paths)} places"
        lines: list[Cell] = [(("from    ", "dim"), (self._short(origin, 60), "")), ()]
        listed = [(file.path.rpartition("/")[2], file.size_bytes) for file in made.files[:files_shown]]
        if rest := made.files[files_shown:]:
            listed.append((f"{len(rest)} more", sum(file.size_bytes for file in rest)))
        for name, size in listed:
            shown = fmt.pad(self._short(name, 48), 48)
            lines.append(((f"  {self.glyphs.done} ", "good"), (shown, ""), (f" {fmt.size(size):>9}", "dim")))
        for left in made.skipped[:skipped_shown]:
            name = self._short(left.path.rpartition("/")[2], 30)
            why = fmt.clip(fmt.printable(f"skipped: {left.why}"), 64 - cell_len(name), self.glyphs.ellipsis)
            lines.append(((f"  {self.glyphs.down} ", "warn"), (f"{name}  {why}", "warn")))
        if self._left_out:
            lines.append(cell(f"    {fmt.plural(len(self._left_out), 'file')} left out", "dim"))
        if len(made.skipped) > skipped_shown:
            lines.append(cell(f"    and {len(made.skipped) - skipped_shown} more skipped", "warn"))
        return [*lines, ()]

    def _effect(self, made: Plan) -> list[Cell]:
        many = len(made.files) > 1
        lines: list[Cell] = []
        if made.files:
            first = self._short(made.files[0].key, 52)
            more = f" and {len(made.files) - 1} more" if many else ""
            lines.append((("keys    ", "dim"), (first, "strong"), (more, "dim")))
        self._room_shown = self._room_for(made)
        lines += room_lines(made, *self._room_shown, self.glyphs)
        if self._patterns_row.display:
            lines.append((("        ", ""), *chosen("ctrl+g", _CACHES, int(self._excluded.caches))))
        if made.existing:
            lines.append(conflict_line(made, self.glyphs.ellipsis))
            choices = tuple(Conflict)
            lines.append((("        ", ""), *chosen("ctrl+t", choices, choices.index(self._conflict))))
        for line in fmt.wrap(made.problem, 60):
            lines.append((("        ", ""), (self._short(line, 60), "bad")))
        return lines

    def _short(self, text: str, width: int) -> str:
        return fmt.clip_middle(fmt.printable(text), width, self.glyphs.ellipsis)
