"""The upload dialog, which shows the files to store, their keys and size, and which files are skipped and why.

It opens with the dropped paths, or with an empty field for typing a path. More files can be dropped while it is open.
Directories are scanned in a background worker. No file is opened until the user confirms the dialog.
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
from dfs_tui.transfers.retrieve_dialog import option_line
from dfs_tui.transfers.state import UploadRequest
from dfs_tui.transfers.upload_plan import (
    NO_EXCLUDES,
    Conflict,
    Plan,
    Scan,
    ScannedFile,
    conflict_line,
    plan,
    space_lines,
    suggestion,
)
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell
from dfs_tui.widgets.dialog import MARGIN, Dialog
from dfs_tui.widgets.fields import DropInput, ListDirectory, PathInput
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.path_completion import expand, key_folders, split, split_path, user_home
from dfs_tui.widgets.path_dialogs import BrowseDialog, choice_lines
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

_PATTERNS = "*.tmp node_modules/ !keep.tmp"
_CACHES = ("with caches", "no caches")
_KEYS = "space exclude or include   * invert   enter done   esc back"
_COLUMNS = (
    Column("mark", "", 2),
    Column("name", "", 10, flex=1),
    Column("size", "", 10, align="right"),
    Column("what", "", 14, priority=1),
)


class FileListDialog(ListDialog[frozenset[str]]):
    """A dialog for excluding individual files from an upload. It returns the paths of the excluded files."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("space", "turn", show=False, priority=True),
        Binding("asterisk", "turn_all", show=False, priority=True),
    ]
    kind = "-browse"

    def __init__(self, files: Sequence[ScannedFile], left_out: Collection[str], glyphs: Glyphs) -> None:
        self._counted = Lines("file-list-count")
        table = VirtualTable("file-list", _COLUMNS)
        super().__init__("Files to store", table, glyphs, above=self._counted, keys=_KEYS)
        self._files = {file.path: file for file in files}
        self._left_out = set(left_out)

    def on_mount(self) -> None:
        self.table.set_rows(list(self._files), self._cells)
        self.table.select(next(iter(self._files), ""))
        self._count()

    def _count(self) -> None:
        kept = [file for path, file in self._files.items() if path not in self._left_out]
        text = f"{len(kept)} of {fmt.plural(len(self._files), 'file')}, {fmt.size(sum(f.size_bytes for f in kept))}"
        self._counted.set_lines([cell(text, "strong")])

    def _cells(self, path: str) -> Row:
        file, out = self._files[path], path in self._left_out
        return {
            "mark": cell(self.glyphs.down if out else self.glyphs.done, "warn" if out else "good"),
            "name": cell(fmt.printable(file.name), "dim" if out else ""),
            "size": cell(fmt.size(file.size_bytes), "dim"),
            "what": cell("excluded" if out else "", "dim"),
        }

    def choose(self, row: str) -> None:
        self.dismiss(frozenset(self._left_out))

    def action_turn(self) -> None:
        """Toggle whether the file under the cursor is excluded, and move to the next file."""
        if path := self.table.cursor_id:
            self._left_out ^= {path}
            self.table.action_move(1)
            self.table.refresh_rows()
            self._count()

    def action_turn_all(self) -> None:
        """Invert the selection: exclude all included files, and include all excluded ones."""
        self._left_out = set(self._files) - self._left_out
        self.table.refresh_rows()
        self._count()


POLL_S = 0.25  # interval at which the dialog checks whether the free space has changed
# With more than MANY files, the plan is computed in a thread, once the user has stopped typing for DEBOUNCE_S.
MANY, DEBOUNCE_S = 1000, 0.15
LOW_HEIGHT = 30  # on a screen with fewer lines, the lists are shortened so that the summary and buttons stay visible
FILES_SHOWN, SKIPPED_SHOWN = (6, 3), (3, 1)  # at normal height, and below LOW_HEIGHT
ScanPaths = Callable[[Sequence[str], Excluded], Awaitable[Scan | str]]  # returns the scan or an error message
DroppedPaths = Callable[[str], Awaitable[Sequence[str]]]


class StoreDialog(Dialog[UploadRequest]):
    """A dialog that prepares an upload and returns the request with its plan.

    ctrl+o browses for files, ctrl+l edits the file list, ctrl+t chooses what happens to existing keys, and ctrl+x edits
    the exclude patterns.

    `free_space(key)` returns the target number of copies for a key and the free bytes (-1 if unknown). `practice`, if
    given, creates a directory of sample files to upload when the user types no path.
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
        list_folder: ListDirectory,
        dropped: DroppedPaths,
        existing: Mapping[str, KeyEntry],
        free_space: Callable[[str], tuple[int, int]],
        glyphs: Glyphs,
        folder: str = "",
        excluded: Excluded = NO_EXCLUDES,
        practice: Callable[[], Path] | None = None,
    ) -> None:
        super().__init__(glyphs)
        self._practice = practice
        self._labels: dict[str, str] = {}  # labels to show instead of paths that mean nothing to the user
        self._paths = tuple(paths)
        self._excluded = self._scanned = excluded  # the current excludes, and those used for the scan on screen
        self._scan_paths = scan
        self._dropped, self._list_folder = dropped, list_folder
        self._existing = existing
        self._free_space = free_space
        self._space_shown = free_space(folder)
        self._conflict = Conflict.SAME
        self._left_out: frozenset[str] = frozenset()
        self._shown_plan: Plan | None = None  # the plan on screen
        self._scan: Scan | None = None
        self._scanning = False
        self._error = ""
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
        self.set_interval(POLL_S, self._poll_free_space)
        if self._paths:
            self.add_paths(())
        else:
            self._path.focus()
            self._draw()

    # -- input

    def add_paths(self, paths: Sequence[str]) -> None:
        """Add dropped or chosen `paths` to the upload, and scan all its paths again."""
        self._paths = tuple(dict.fromkeys((*self._paths, *paths)))
        self._scanning = True
        self._error = ""
        self._draw()
        self.run_worker(self._read(self._paths), group="scan", exclusive=True, exit_on_error=False)

    def action_browse(self) -> None:
        """Open the file browser, and add the files that the user picks to the upload."""
        _, folder, _ = split_path(self._path.value.strip())
        start = folder if "/" in self._path.value else str(Path(user_home()).absolute())
        dialog = BrowseDialog(start, list_directory=self._list_folder, glyphs=self.glyphs)
        self.app.push_screen(dialog, lambda paths: self.add_paths(paths) if paths else None)

    def action_edit_list(self) -> None:
        """Open the file list, where the user can exclude individual files."""
        if self._scan is None or self._scanning or len(self._scan.files) < 2:
            return
        dialog = FileListDialog(self._scan.files, self._left_out, self.glyphs)
        self.app.push_screen(dialog, self._after_list)

    def _after_list(self, left_out: frozenset[str] | None) -> None:
        if left_out is not None:
            self._left_out = left_out
            self._draw()

    def action_conflict(self) -> None:
        """Switch to the next choice for keys that already exist: skip if unchanged, new version, or rename."""
        if self._shown_plan is not None and self._shown_plan.existing:
            choices = tuple(Conflict)
            self._conflict = choices[(choices.index(self._conflict) + 1) % len(choices)]
            self._draw()

    def action_exclude(self) -> None:
        """Move the focus to the field for exclude patterns or, if it has the focus, apply the patterns."""
        if self._scan is None or self._scan.single:
            return
        self._patterns_row.display = True
        if self.focused is self._patterns:
            self._exclude(self._excluded._replace(patterns=split(self._patterns.value)))
        else:
            self._patterns.focus()
            self._draw()

    def action_caches(self) -> None:
        """Toggle whether cache directories are excluded from the upload."""
        if self._patterns_row.display:
            self._exclude(self._excluded._replace(caches=not self._excluded.caches))

    def _exclude(self, excluded: Excluded) -> None:
        """Apply the exclude rules `excluded`, and scan the directories again if the rules have changed."""
        self._key.focus()
        if excluded != self._excluded:
            self._excluded = excluded
            self.add_paths(())

    async def _key_folders(self, folder: str) -> Sequence[str]:
        """Return the subfolders of `folder` in the cluster, as completions for the key field."""
        return key_folders("" if folder == "." else folder.lstrip("/"), self._existing)

    async def _read(self, paths: Sequence[str]) -> None:
        excluded = self._excluded
        found = await self._scan_paths(paths, excluded)
        self._scanning = False
        if isinstance(found, str):
            self._error, self._paths = found, self._scan.roots if self._scan is not None else ()
            self._draw()
            return
        self._scanned = excluded
        if not found.files and not self._path_row.display:
            self._scan = found
        elif not found.files:
            why = found.skipped[0].why if found.skipped else "it is empty"
            self._error, self._paths = f"{paths[0]}: {why}", ()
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
            self._error = ""  # the error was about the previous path
        if self._scan is None or len(self._scan.files) <= MANY:
            self._draw()
        else:
            self.run_worker(self._draw_later, group="plan", exclusive=True, exit_on_error=False)  # type: ignore[arg-type]

    async def _draw_later(self) -> None:
        await asyncio.sleep(DEBOUNCE_S)
        self._show(await asyncio.to_thread(self._plan))

    def on_drop_input_text_pasted(self, message: DropInput.TextPasted) -> None:
        message.stop()
        self.run_worker(self._offer(message.field, message.text), group="drop", exit_on_error=False)

    async def _offer(self, field: DropInput, text: str) -> None:
        paths = await self._dropped(text)
        if paths:
            self.add_paths(paths)
        else:
            field.insert_pasted(text)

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
                self._scanning = True  # so that a second enter does not start this again
                self._draw()
                self.run_worker(self._add_samples(self._practice), group="practice", exit_on_error=False)
            return
        made = self._plan()
        if made is not None and not made.problem and not self._scanning:
            origin = self._paths[0] if len(self._paths) == 1 else ""
            self.dismiss(UploadRequest(made, origin, self._key.value, self._excluded))

    async def _add_samples(self, make: Callable[[], Path]) -> None:
        try:
            made = str(await asyncio.to_thread(make))
            self._labels = {made: "generated practice pictures"}
            self.add_paths((made,))
        except OSError as error:
            self._scanning, self._error = False, f"Cannot create the practice pictures: {error.strerror or error}"
            self._draw()

    # -- drawing

    def _poll_free_space(self) -> None:
        """Redraw the current plan if the free space or the number of copies has changed."""
        if self._shown_plan is not None and self._space_for(self._shown_plan) != self._space_shown:
            self._show(self._shown_plan)

    def _space_for(self, made: Plan) -> tuple[int, int]:
        return self._free_space(made.files[0].key if made.files else "")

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
        return replace(made, problem=self._error) if self._excluded != self._scanned else made

    def _draw(self) -> None:
        self.app.workers.cancel_group(self, "plan")  # a plan still being computed is based on older input
        self._show(None if self._scanning else self._plan())

    def _show(self, made: Plan | None) -> None:
        if self._scanning:
            self._about.set_lines([(), cell("reading ...", "accent")])
            self._below.set_lines([(), self.buttons([("esc", "Cancel")])])
            return
        self._shown_plan = made
        if made is None:
            self._draw_path_prompt()
            return
        self._about.set_lines(self._files(made))
        enter = [] if made.problem else [("enter", "Store")]
        several = self._scan is not None and len(self._scan.files) > 1
        edit = [("ctrl+l", "Edit list")] if several else []
        tab = [("tab", "complete")] if self._existing else []
        choices = choice_lines(self._choices, self.size.width - MARGIN, self.glyphs)
        folder = self._scan is not None and not self._scan.single
        except_ = [("ctrl+x", "Exclude")] if folder and not self._patterns_row.display else []
        buttons = self.buttons([*enter, *tab, *edit, *except_, ("esc", "Cancel")])
        self._below.set_lines([*choices, *self._effect(made), (), buttons])

    def _draw_path_prompt(self) -> None:
        lines: list[Cell] = [()]
        if self._error:
            lines.append(cell(fmt.clip_middle(fmt.printable(self._error), 68, self.glyphs.ellipsis), "warn"))
        elif self._choices:
            lines += choice_lines(self._choices, self.size.width - MARGIN, self.glyphs)
        else:
            lines.append(cell("Type the path of a file or directory, or drop it on the window.", "dim"))
            lines += (
                [cell("Or just press enter to use practice pictures.", "accent")] if self._practice is not None else []
            )
        self._about.set_lines(lines)
        self._below.set_lines(
            [(), self.buttons([("enter", "Next"), ("tab", "complete"), ("ctrl+o", "Browse"), ("esc", "Cancel")])]
        )

    def _files(self, made: Plan) -> list[Cell]:
        low = self.app.size.height < LOW_HEIGHT
        files_shown, skipped_shown = FILES_SHOWN[low], SKIPPED_SHOWN[low]
        one = self._labels.get(self._paths[0]) or fmt.tilde(self._paths[0])
        origin = one if len(self._paths) == 1 else f"{len(self._paths)} paths"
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
            lines.append(cell(f"    {fmt.plural(len(self._left_out), 'file')} excluded", "dim"))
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
        self._space_shown = self._space_for(made)
        lines += space_lines(made, *self._space_shown, self.glyphs)
        if self._patterns_row.display:
            lines.append((("        ", ""), *option_line("ctrl+g", _CACHES, int(self._excluded.caches))))
        if made.existing:
            lines.append(conflict_line(made, self.glyphs.ellipsis))
            choices = tuple(Conflict)
            lines.append((("        ", ""), *option_line("ctrl+t", choices, choices.index(self._conflict))))
        for line in fmt.wrap(made.problem, 60):
            lines.append((("        ", ""), (self._short(line, 60), "bad")))
        return lines

    def _short(self, text: str, width: int) -> str:
        return fmt.clip_middle(fmt.printable(text), width, self.glyphs.ellipsis)
