"""The upload dialog, which shows the files to store, their keys and size, and which files are skipped and why.

It opens with the dropped paths, or with an empty field for typing a path. More files can be dropped while it is open.
Directories are scanned in the background, and the dialog takes every key meanwhile: enter closes it at once, and the
upload starts when the scan ends. The scan is a `Preview`, which is repeated whenever a choice changes its figures.
"""

from __future__ import annotations

import asyncio
import posixpath
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import ClassVar

from msgspec.structs import replace
from rich.cells import cell_len
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.widgets import Input, Static

from dfs_core.client import KeyEntry
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.util.format import shell_line
from dfs_tui.cluster.local_fs import expand_home
from dfs_tui.cluster.source import SourceError
from dfs_tui.transfers.file_list_dialog import FileListDialog
from dfs_tui.transfers.retrieve_dialog import option_line
from dfs_tui.transfers.state import PendingUpload, RequestedUpload
from dfs_tui.transfers.upload_plan import NO_EXCLUDES, Conflict, Plan, SkippedPath
from dfs_tui.transfers.upload_preview import Preview
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Tone, cell
from dfs_tui.widgets.dialog import LINE_WIDTH, MARGIN, Dialog
from dfs_tui.widgets.fields import PASTE_CHECKS, DropInput, ListDirectory, PathInput
from dfs_tui.widgets.path_completion import key_folders, split, split_path, user_home
from dfs_tui.widgets.path_dialogs import BrowseDialog, choice_lines
from dfs_tui.widgets.text_lines import Lines

_PATTERNS = "*.tmp node_modules/ !keep.tmp"
_SAMPLES = "generated practice pictures"
_CACHES = ("with caches", "no caches")
_EFFECTS = {  # on one existing key, and on several
    Conflict.SAME: ("new version if changed", "new versions if changed"),
    Conflict.VERSION: ("gets a new version", "new versions"),
    Conflict.RENAME: ("renamed", "renamed"),
}

POLL_S = 0.25  # interval at which the dialog redraws a running scan, or a change of the free space
# With more than MANY files, they are counted again only once the user has stopped typing for DEBOUNCE_S.
MANY, DEBOUNCE_S = 1000, 0.15
LOW_HEIGHT = 30  # on a screen with fewer lines, the lists are shortened so that the summary and buttons stay visible
FILES_SHOWN, SKIPPED_LINES = (6, 3), (4, 2)  # at normal height, and below LOW_HEIGHT
NAME_CELLS = 26
ERROR_CELLS = 400
TIGHT = 0.9  # warn if an upload needs more than this fraction of the room
ScanPaths = Callable[[Preview], Awaitable[Preview | str]]  # str: an error message
DroppedPaths = Callable[[str], Awaitable[Sequence[str]]]


class StoreDialog(Dialog[RequestedUpload | PendingUpload]):
    """A dialog that prepares an upload and returns the request with its plan.

    ctrl+o browses for files, ctrl+l edits the file list, ctrl+t chooses what happens to existing keys, and ctrl+x edits
    the exclude patterns.

    `room` returns how many more bytes of files the cluster can take (-1 if unknown). `practice`, if given,
    creates a directory of sample files to upload when the user types no path. A `warning` about the existing file
    is shown, and makes renaming the default. `outage` returns why the cluster cannot take files now, or "".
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
        room: Callable[[], int],
        glyphs: Glyphs,
        folder: str = "",
        excluded: Excluded = NO_EXCLUDES,
        practice: Callable[[], Path] | None = None,
        warning: str = "",
        outage: Callable[[], str] = str,
    ) -> None:
        super().__init__(glyphs)
        self._practice = practice
        self._labels: dict[str, str] = {}  # labels to show instead of paths that mean nothing to the user
        self._paths = tuple(paths)
        self._excluded = excluded
        self._scan_paths = scan
        self._dropped, self._list_folder = dropped, list_folder
        self._existing = existing
        self._room = room
        self._room_shown = room()
        self._warning = warning
        self._outage = outage
        self._conflict = Conflict.RENAME if warning else Conflict.SAME
        self._left_out: frozenset[str] = frozenset()
        self._scan: Preview | None = None  # the last complete one
        self._reading: asyncio.Future[Preview | str] | None = None  # the running scan
        self._newest = Preview(Plan(()))  # what that scan has found so far
        self._is_recount = False  # it differs from `_scan` only in the destination, and `_scan` stays on screen
        self._opens_list = False  # ctrl+l was pressed during the scan
        self._samples: asyncio.Future[Path] | None = None  # the practice pictures, while they are being made
        self._error = ""
        self._choices: tuple[str, ...] = ()
        self._path = PathInput(list_folder, id="path")
        self._key = PathInput(self._key_folders, value=folder, id="key")
        self._key.placeholder = "/"
        self._about = Lines("store-about")
        self._below = Lines("store-below")
        self._path_row = self.field("path", self._path)
        self._key_row = self.field("into", self._key)
        self._patterns = DropInput(
            shell_line(excluded.patterns), id="patterns", placeholder=_PATTERNS, compact=True, select_on_focus=False
        )
        self._patterns_row = self.field("exclude", self._patterns)

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, self._path_row, self._about, self._key_row, self._patterns_row, self._below)

    def on_mount(self) -> None:
        self._key_row.display = False
        self._patterns_row.display = False
        self.set_interval(POLL_S, self._poll)
        if self._paths:
            self.add_paths(())
        else:
            self._path.focus()
            self._draw()

    def on_unmount(self) -> None:
        if self._reading is not None:
            self._reading.cancel()

    # -- input

    def add_paths(self, paths: Sequence[str]) -> None:
        """Add dropped or chosen `paths` to the upload, and scan all its paths again."""
        self._paths = tuple(dict.fromkeys((*self._paths, *paths)))
        self._start_scan()
        self._ask_for(self._key)
        self._draw()

    def _start_scan(self, *, is_recount: bool = False) -> None:
        if self._reading is not None:
            self._reading.cancel()
        self._error, self._is_recount = "", is_recount
        self._newest = preview = self._preview()
        is_large = is_recount and self._scan is not None and self._scan.listed_count > MANY

        async def scan() -> Preview | str:
            if is_large:
                await asyncio.sleep(DEBOUNCE_S)
            return await self._scan_paths(preview)

        self._reading = asyncio.ensure_future(scan())
        self._reading.add_done_callback(lambda reading: self.call_later(self._after_scan, reading))

    def _preview(self) -> Preview:
        return Preview(Plan(self._paths, self._typed(), left_out=self._left_out), self._excluded)

    def _typed(self) -> str:
        """Return the destination, without the suggested name of a file to which more were added."""
        is_suggested = self._scan is not None and self._key.value == self._scan.suggestion
        return "" if is_suggested else self._key.value

    @property
    def _is_scanning(self) -> bool:
        """Whether the files are not known yet."""
        return self._reading is not None and not self._is_recount

    def _ask_for(self, field: PathInput) -> None:
        """Show either the field for the local path or that for the destination, and give it the focus."""
        self._path_row.display, self._key_row.display = field is self._path, field is self._key
        self.set_focus(field)
        field.cursor_position = len(field.value)

    def action_browse(self) -> None:
        """Open the file browser, and add the files that the user picks to the upload."""
        _, folder, _ = split_path(self._path.value.strip())
        start = folder if "/" in self._path.value else str(Path(user_home()).absolute())
        dialog = BrowseDialog(start, list_directory=self._list_folder, glyphs=self.glyphs)
        self.app.push_screen(dialog, lambda paths: self.add_paths(paths) if paths else None)

    def action_edit_list(self) -> None:
        """Open the file list, where the user can exclude individual files."""
        self._opens_list = self._is_scanning
        if self._scan is None or self._opens_list or self._scan.listed_count < 2:
            return
        base = posixpath.commonpath([posixpath.dirname(root.path) for root in self._scan.roots])
        dialog = FileListDialog(self._scan.listed(), base, self._left_out, self.glyphs)
        self.app.push_screen(dialog, self._after_list)

    def _after_list(self, left_out: frozenset[str] | None) -> None:
        if left_out is not None and left_out != self._left_out:
            self._left_out = left_out
            self.add_paths(())

    def action_conflict(self) -> None:
        """Switch to the next choice for keys that already exist: skip if unchanged, new version, or rename."""
        if self._reading is not None or (self._scan is not None and self._scan.existing.files):
            choices = tuple(Conflict)
            self._conflict = choices[(choices.index(self._conflict) + 1) % len(choices)]
            self._draw()

    def action_exclude(self) -> None:
        """Move the focus to the field for exclude patterns or, if it has the focus, apply the patterns."""
        if not self._is_scanning and (self._scan is None or self._scan.is_single):
            return
        self._patterns_row.display = True
        if self.focused is self._patterns:
            self._exclude(self._excluded._replace(patterns=split(self._patterns.value)))
        else:
            self.set_focus(self._patterns)
            self._draw()

    def action_caches(self) -> None:
        """Toggle whether cache directories are excluded from the upload."""
        if self._patterns_row.display:
            self._exclude(self._excluded._replace(caches=not self._excluded.caches))

    def _exclude(self, excluded: Excluded) -> None:
        """Apply the exclude rules `excluded`, and scan the directories again if the rules have changed."""
        self.set_focus(self._key)
        if excluded != self._excluded:
            self._excluded = excluded
            self.add_paths(())

    async def _key_folders(self, folder: str) -> Sequence[str]:
        """Return the subfolders of `folder` in the cluster, as completions for the key field."""
        return key_folders("" if folder == "." else folder.lstrip("/"), self._existing)

    def _after_scan(self, reading: asyncio.Future[Preview | str]) -> None:
        if reading is not self._reading:  # replaced by a newer scan, or handed over with the dialog's result
            return
        self._reading, found = None, reading.result()
        if isinstance(found, str):
            self._error, self._paths = found, self._scan.choices.roots if self._scan is not None else ()
        elif found.why_nothing and self._scan is None:
            self._error, self._paths = found.why_nothing, ()
        else:
            self._accept(found)
        if self._scan is None:
            self._patterns_row.display = False
            self._ask_for(self._path)
        self._draw()
        if self._opens_list:
            self.action_edit_list()

    def _accept(self, found: Preview) -> None:
        suggests = not self._typed() and not self._is_recount
        self._scan = found
        self._key_row.query_one(Static).update("as" if found.is_single else "into")
        if suggests:
            self._key.value = found.suggestion
            self._key.cursor_position = len(self._key.value)
        self._recount()

    def _recount(self) -> None:
        """Scan again if the destination has changed, because other keys may exist there."""
        if self._scan is None or self._is_scanning or self._typed() == self._newest.choices.typed:
            return
        if not self._scan.key_problem(self._typed()):
            self._start_scan(is_recount=True)

    def on_path_input_choices_found(self, message: PathInput.ChoicesFound) -> None:
        message.stop()
        self._choices = message.choices
        self._draw()

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self._choices = ()
        if event.input is self._path:
            self._error = ""  # the error was about the previous path
        self._recount()
        self._draw()

    def on_drop_input_text_pasted(self, message: DropInput.TextPasted) -> None:
        message.stop()
        self.run_worker(self._offer(message.field, message.text), group=PASTE_CHECKS, exit_on_error=False)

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
        elif self._opens_list:  # this enter would close the file list that has not opened yet
            self._opens_list = False
        elif self._samples is not None:
            self._confirm_early(asyncio.ensure_future(self._scan_samples(self._samples)))
        elif self._reading is not None and not (self._is_recount and self._scan and self._scan.listed_count):
            self._confirm_early(self._reading)
        elif self._scan is None:
            self._take_typed_path()
        elif not self._problem(self._scan):
            self.dismiss(self._request(self._scan, self._typed()))

    def _problem(self, found: Preview) -> str:
        return self._error or found.key_problem(self._typed()) or ("" if self._reading else found.problem())

    def _take_typed_path(self) -> None:
        if typed := self._path.value.strip():
            try:
                self.add_paths((str(expand_home(typed)),))
            except SourceError as error:
                self._error = str(error)
                self._draw()
        elif self._practice is not None:
            self._samples = asyncio.ensure_future(asyncio.to_thread(self._practice))
            self._draw()
            self.run_worker(self._add_samples(self._samples), group="practice", exit_on_error=False)

    def _request(self, found: Preview, typed: str) -> RequestedUpload:
        return self._request_for(found.plan(self._existing, typed=typed, conflict=self._conflict), typed)

    def _request_for(self, plan: Plan, typed: str) -> RequestedUpload:
        return RequestedUpload(plan, self._paths[0] if len(self._paths) == 1 else "", typed, self._excluded)

    def _confirm_early(self, reading: asyncio.Future[Preview | str]) -> None:
        """Close the dialog, and hand the running scan over to the upload."""
        typed = self._typed()

        async def request() -> RequestedUpload | str:
            found = await reading
            if not isinstance(found, str) and found.choices.typed != typed and found.problem():
                found = await self._scan_paths(Preview(replace(found.choices, typed=typed), found.excluded))
            if isinstance(found, str):
                return found
            return found.key_problem(typed) or found.problem() or self._request(found, typed)

        self._reading = self._samples = None
        names = fmt.names_or_count([self._root_name(path) for path in self._paths] or [_SAMPLES], "paths")
        plan = Plan(self._paths, typed, conflict=self._conflict, left_out=self._left_out)
        choices = self._request_for(plan, typed) if self._paths else None
        self.dismiss(PendingUpload(names, asyncio.ensure_future(request()), choices))

    async def _add_samples(self, samples: asyncio.Future[Path]) -> None:
        await asyncio.wait([samples])
        if samples is not self._samples:  # handed over with the dialog's result
            return
        self._samples = None
        try:
            made = str(samples.result())
        except OSError as error:
            self._error = _why_no_samples(error)
            self._draw()
            return
        self._labels = {made: _SAMPLES}
        self.add_paths((made,))

    async def _scan_samples(self, samples: asyncio.Future[Path]) -> Preview | str:
        try:
            self._paths = (str(await samples),)
        except OSError as error:
            return _why_no_samples(error)
        return await self._scan_paths(self._preview())

    # -- drawing

    def _poll(self) -> None:
        """Redraw the counts of a running scan, or the summary if the room has changed."""
        if self._reading is not None or self._room() != self._room_shown:
            self._draw()

    def _draw(self) -> None:
        found, self._room_shown = self._scan, self._room()
        if self._is_scanning or self._samples is not None:
            self._draw_scan()
            return
        if found is None:
            self._draw_path_prompt()
            return
        self._about.set_lines(self._files(found))
        enter = [] if self._problem(found) else [("enter", "Store")]
        edit = [("ctrl+l", "List")] if found.listed_count > 1 else []
        tab = [("tab", "complete")] if self._existing else []
        choices = choice_lines(self._choices, self.size.width - MARGIN, self.glyphs)
        exclude = [("ctrl+x", "Exclude")] if not found.is_single and not self._patterns_row.display else []
        buttons = self.buttons([*enter, *tab, *edit, *exclude, ("esc", "Cancel")])
        self._below.set_lines([*choices, *self._effect(found), (), buttons])

    def _draw_scan(self) -> None:
        self._about.set_lines([*self._root_lines(self._newest), ()])
        outage = self._outage()  # the scan also lists the cluster, and so waits for it
        lines = self.paragraphs([cell(outage, "warn") if outage else cell("reading ...", "accent")], LINE_WIDTH)
        if self._warning:
            lines.append(cell(self._warning, "warn"))
        elif self._existing:  # enter may be pressed before the plan shows which files exist
            lines += [
                cell("Existing files get a new version, unless you choose rename:", "dim"),
                self._conflict_choice(),
            ]
        buttons = self.buttons([("enter", "Store"), ("ctrl+x", "Exclude"), ("esc", "Cancel")])
        self._below.set_lines([*lines, (), buttons])

    def _root_name(self, path: str) -> str:
        is_folder = Path(path).absolute() in (Path(root.path) for root in self._newest.roots if root.folder)
        return self._labels.get(path) or Path(path).name + "/" * is_folder

    def _root_lines(self, found: Preview) -> list[Cell]:
        """Return a line for each path that the user chose, with the files that the scan has found in it."""
        shown = FILES_SHOWN[self.app.size.height < LOW_HEIGHT]
        lines: list[Cell] = []
        paths = [root.path for root in found.roots] or found.choices.roots
        for path in paths[:shown]:
            name = fmt.pad(self._short(self._root_name(path), 36), 38)
            lines.append(((name, "strong"), (_amount(found, path, self.glyphs.ellipsis), "")))
        more = len(paths) - shown
        return [*lines, cell(f"and {fmt.count(more)} more", "dim")] if more > 0 else lines

    def _conflict_choice(self) -> Cell:
        choices = tuple(Conflict)
        return (("        ", ""), *option_line("ctrl+t", choices, choices.index(self._conflict)))

    def _draw_path_prompt(self) -> None:
        lines: list[Cell] = [()]
        if self._error:
            error = fmt.clip_middle(fmt.printable(self._error), ERROR_CELLS, self.glyphs.ellipsis)
            lines += self.paragraphs([cell(error, "warn")], LINE_WIDTH)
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

    def _files(self, found: Preview) -> list[Cell]:
        lines = self._root_lines(found) if len(self._paths) > 1 else self._first_files(found)
        lines += self._skipped_lines(found.skipped)
        if self._left_out:
            lines.append(cell(f"    {fmt.plural(len(self._left_out), 'file')} excluded", "dim"))
        if found.copied_links:
            links = fmt.plural(found.copied_links, "symlink")
            lines.append(cell(f"    stored as copies of their files: {links}", "dim"))
        return [*lines, ()]

    def _skipped_lines(self, skipped: Sequence[SkippedPath]) -> list[Cell]:
        """Return a line for each path that will not be stored. If they are too many, the last line counts the rest."""
        room = SKIPPED_LINES[self.app.size.height < LOW_HEIGHT]
        shown = room if len(skipped) <= room else room - 1
        lines: list[Cell] = []
        for left in skipped[:shown]:
            name = self._short(left.path.rpartition("/")[2], 30)
            why = fmt.printable(f"{'will fail' if left.unread else 'skipped'}: {left.why}")
            text = f"  {self.glyphs.down} {name}  {fmt.clip(why, 64 - cell_len(name), self.glyphs.ellipsis)}"
            lines.append(cell(text, "bad" if left.unread else "warn"))
        failing = sum(left.unread for left in skipped[shown:])
        rest = ((failing, "will fail"), (len(skipped[shown:]) - failing, "skipped"))
        more = ", ".join(f"{count:,} more {verdict}" for count, verdict in rest if count)
        return [*lines, cell(f"    and {more}", "warn")] if more else lines

    def _first_files(self, found: Preview) -> list[Cell]:
        """Return the only path that the user chose, and the first files in it."""
        shown = FILES_SHOWN[self.app.size.height < LOW_HEIGHT]
        origin = self._labels.get(self._paths[0]) or fmt.tilde(self._paths[0])
        lines: list[Cell] = [(("from    ", "dim"), (self._short(origin, 60), "")), ()]
        root = found.choices.roots[0]
        base = (posixpath.dirname(root) if found.is_single else root).rstrip("/") + "/"
        listed = [(file.path.removeprefix(base), file.size_bytes) for file in found.first[:shown]]
        if rest := found.total.files - len(listed):
            listed.append((f"{fmt.count(rest)} more", found.total.size_bytes - sum(size for _, size in listed)))
        for name, size in listed:
            padded = fmt.pad(self._short(name, 48), 48)
            lines.append(((f"    {padded}", ""), (f" {fmt.size(size):>9}", "dim")))
        return lines

    def _effect(self, found: Preview) -> list[Cell]:
        problem = self._problem(found)
        lines: list[Cell] = []
        is_current = self._reading is None and not problem
        key = found.plan(self._existing, conflict=self._conflict).single_key if is_current else ""
        if self._reading is not None:
            lines.append((("files   ", "dim"), ("reading ...", "accent")))
        elif found.first and not problem:
            rest = found.total.files - 1
            first, more = self._short(key or found.first[0].key, 52), f" and {rest:,} more" * bool(rest)
            lines.append((("files   " if rest else "file    ", "dim"), (first, "strong"), (more, "dim")))
        lines += self._size_lines(found)
        if self._patterns_row.display:
            lines.append((("        ", ""), *option_line("ctrl+g", _CACHES, int(self._excluded.caches))))
        if self._warning:
            lines.append(cell(f"        {self._warning}", "warn"))
        if found.existing.files and is_current:
            lines += [self._conflict_line(found, key), self._conflict_choice()]
        for line in fmt.wrap(problem, 60):
            lines.append((("        ", ""), (self._short(line, 60), "bad")))
        return lines

    def _size_lines(self, found: Preview) -> list[Cell]:
        """Return the lines that compare the size of the files with the room for them."""
        room, size, attention = self._room_shown, found.total.size_bytes, self.glyphs.attention
        is_tight = room >= 0 and size > TIGHT * room
        counted = f"{fmt.plural(found.total.files, 'file')}, {fmt.size(size)}"
        free = f" of {fmt.size(room)} free for files" if room >= 0 else ""
        lines: list[Cell] = [(("size    ", "dim"), (counted, ""), (free, "warn" if is_tight else "dim"))]
        if is_tight:
            text = "this barely fits" if found.fits(room) else "this may not fit: free up space or add a node"
            lines.append(cell(f"        {attention} {text}", "warn"))
        return lines

    def _conflict_line(self, found: Preview, single_key: str) -> Cell:
        """Return the line that says what will happen to the existing keys."""
        tone: Tone = "" if self._conflict is Conflict.RENAME else "warn"
        one, several = _EFFECTS[self._conflict]
        if found.existing.files > 1:
            return (("        ", ""), (f"{fmt.count(found.existing.files)} files exist: {several}", tone))
        if single_key and self._conflict is Conflict.RENAME:
            one = f"becomes {self._short(single_key.rpartition('/')[2], NAME_CELLS)}"
        name = self._short(found.first_existing[0].rpartition("/")[2], NAME_CELLS)
        return (("        ", ""), (f"1 file exists: {name} ({one})", tone))

    def _short(self, text: str, width: int) -> str:
        return fmt.clip_middle(fmt.printable(text), width, self.glyphs.ellipsis)


def _amount(found: Preview, path: str, ellipsis: str) -> str:
    total = found.by_root.get(path)
    if total is None:
        return ellipsis
    files = fmt.plural(total.files, "file")
    if not found.is_complete:
        return f"{files} so far {ellipsis}"
    is_folder = any(root.folder and root.path == path for root in found.roots)
    return f"{files}, {fmt.size(total.size_bytes)}" if is_folder else fmt.size(total.size_bytes)


def _why_no_samples(error: OSError) -> str:
    return f"Cannot create the practice pictures: {error.strerror or error}"
