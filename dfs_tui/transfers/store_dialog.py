"""The upload dialog, which shows the files to store, their keys and size, and which files are skipped and why.

It opens with the dropped paths, or with an empty field for typing a path. More files can be dropped while it is open.
A *scan* (`Preview`) counts the files in the background, and is repeated whenever a choice changes its figures. A
*recount* is a scan after a change of only the destination. The dialog is in one of three states (`_draw`):

1. It has no paths, and asks for one.
2. It is scanning. Enter closes it at once with a `PendingUpload`, which starts when the scan ends.
3. It shows the last complete scan, also during a recount. Enter closes it with an `UploadRequest`.

Enter on an empty path field makes *samples*, which the user sees as "practice pictures". That counts as scanning.
"""

from __future__ import annotations

import asyncio
import posixpath
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import ClassVar

from msgspec.structs import replace
from rich.cells import cell_len
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.widgets import Input, Static

from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.util.format import shell_line
from dfs_tui.cluster.local_fs import expand_home
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.key_row import KeyRow
from dfs_tui.transfers.file_list_dialog import FileListDialog
from dfs_tui.transfers.retrieve_dialog import option_line
from dfs_tui.transfers.state import PendingUpload, UploadRequest
from dfs_tui.transfers.upload_plan import NO_EXCLUDES, Conflict, PlannedUpload, SkippedPath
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
_INDENT = " " * 8  # as wide as the labels
_EFFECTS = {  # what each choice does to one existing key, and to several
    Conflict.SAME: ("new version if changed", "new versions if changed"),
    Conflict.VERSION: ("gets a new version", "new versions"),
    Conflict.RENAME: ("renamed", "renamed"),
}

POLL_S = 0.25  # interval at which the dialog redraws a running scan, or a change of the free space
MANY_FILES = 1000  # more are counted again only once the user has stopped typing for DEBOUNCE_S
DEBOUNCE_S = 0.15
LOW_HEIGHT = 30  # on a screen with fewer lines, the lists are halved so that the summary and buttons stay visible
FILE_LINES = 6
SKIPPED_LINES = 4
NAME_CELLS = 26
ERROR_CELLS = 400
TIGHT = 0.9  # warn if an upload needs more than this fraction of the room
ScanPaths = Callable[[Preview], Awaitable[Preview | str]]  # str: an error message
DroppedPaths = Callable[[str], Awaitable[Sequence[str]]]


class StoreDialog(Dialog[UploadRequest | PendingUpload]):
    """A dialog that prepares an upload and returns the request with its plan.

    ctrl+o browses for files, ctrl+l edits the file list, ctrl+t chooses what happens to existing keys, and ctrl+x edits
    the exclude patterns.

    - `scan` runs a `Preview`, `list_folder` lists a local directory, and `dropped` finds the paths in a pasted text.
    - `existing` has the cluster's keys, and `folder` is the initial destination.
    - `room` returns how many more bytes of files the cluster can take, or -1 if that is unknown.
    - `make_samples`, if given, creates a directory of sample files to upload when the user types no path.
    - `warning` is given if the user has edited a file that has also changed in the cluster. It is shown, and makes
      renaming the default.
    - `outage` returns why the cluster cannot take files now, or "".
    - `is_loading` returns whether `existing` may lack keys. It then has those of a destination only after its scan.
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
        existing: Mapping[str, KeyRow],
        room: Callable[[], int],
        glyphs: Glyphs,
        folder: str = "",
        excluded: Excluded = NO_EXCLUDES,
        make_samples: Callable[[], Path] | None = None,
        warning: str = "",
        outage: Callable[[], str] = lambda: "",
        is_loading: Callable[[], bool] = lambda: False,
    ) -> None:
        super().__init__(glyphs)
        self._make_samples = make_samples
        self._labels: dict[str, str] = {}  # labels to show instead of paths that mean nothing to the user
        self._paths = tuple(paths)
        self._excluded = excluded
        self._scan_paths = scan
        self._paths_in_text = dropped
        self._list_folder = list_folder
        self._cluster_keys = existing
        self._room = room
        self._room_shown = room()
        self._warning = warning
        self._outage = outage
        self._is_loading = is_loading
        self._conflict = Conflict.RENAME if warning else Conflict.SAME
        self._left_out: frozenset[str] = frozenset()  # the files that the user has deselected in the file list
        self._complete_scan: Preview | None = None  # the last scan that has succeeded
        self._scan_task: asyncio.Future[Preview | str] | None = None  # runs `_started_scan`; None once it has ended
        self._started_scan = Preview(PlannedUpload(()))  # the scan that was started last; its counts grow while it runs
        self._is_recount = False  # whether that scan is a recount
        self._is_list_requested = False  # ctrl+l was pressed during the scan, so the file list opens when the scan ends
        self._samples: asyncio.Future[Path] | None = None  # the directory of samples, while it is being made
        self._error = ""
        self._completions: tuple[str, ...] = ()  # what tab has found for the text in a field
        self._path_field = PathInput(list_folder, id="path")
        self._key_field = PathInput(self._key_folders, value=folder, id="key")
        self._key_field.placeholder = "/"
        self._upper_lines = Lines("store-about")
        self._lower_lines = Lines("store-below")
        self._path_row = self.field("path", self._path_field)
        self._key_row = self.field("into", self._key_field)
        self._patterns_field = DropInput(
            shell_line(excluded.patterns), id="patterns", placeholder=_PATTERNS, compact=True, select_on_focus=False
        )
        self._patterns_row = self.field("exclude", self._patterns_field)

    def compose(self) -> ComposeResult:
        yield self.frame(
            self.heading, self._path_row, self._upper_lines, self._key_row, self._patterns_row, self._lower_lines
        )

    def on_mount(self) -> None:
        self._key_row.display = False
        self._patterns_row.display = False
        self.set_interval(POLL_S, self._poll)
        if self._paths:
            self._scan_again()
        else:
            self._path_field.focus()
            self._draw()

    def on_unmount(self) -> None:
        if self._scan_task is not None:
            self._scan_task.cancel()

    # -- input

    def add_paths(self, paths: Sequence[str]) -> None:
        """Add dropped or chosen `paths` to the upload, and scan all its paths again."""
        self._paths += tuple(paths)
        self._scan_again()

    def _scan_again(self) -> None:
        self._paths = tuple(dict.fromkeys(self._paths))  # without duplicates
        self._start_scan()
        self._ask_for(self._key_field)
        self._draw()

    def _start_scan(self, *, is_recount: bool = False) -> None:
        if self._scan_task is not None:
            self._scan_task.cancel()
        self._error = ""
        self._is_recount = is_recount
        preview = self._new_preview()
        self._started_scan = preview
        has_many_files = self._complete_scan is not None and self._complete_scan.listed_count > MANY_FILES

        async def scan() -> Preview | str:
            if is_recount and has_many_files:
                await asyncio.sleep(DEBOUNCE_S)
            return await self._scan_paths(preview)

        self._scan_task = asyncio.ensure_future(scan())
        self._scan_task.add_done_callback(lambda scan_task: self.call_later(self._after_scan, scan_task))

    def _new_preview(self) -> Preview:
        return Preview(PlannedUpload(self._paths, self._destination(), left_out=self._left_out), self._excluded)

    def _destination(self) -> str:
        """Return the destination that the user has typed.

        The suggested name of a single file counts as "", so that it does not become a folder when more files are added.
        """
        is_suggested = self._complete_scan is not None and self._key_field.value == self._complete_scan.suggestion
        return "" if is_suggested else self._key_field.value

    @property
    def _is_finding_files(self) -> bool:
        """Whether a scan other than a recount is running, so that the files are not known yet."""
        return self._scan_task is not None and not self._is_recount

    def _ask_for(self, field: PathInput) -> None:
        """Show either the field for the local path or that for the destination, and give it the focus."""
        self._path_row.display = field is self._path_field
        self._key_row.display = field is self._key_field
        self.set_focus(field)
        field.cursor_position = len(field.value)

    def action_browse(self) -> None:
        """Open the file browser, and add the files that the user picks to the upload."""
        _, folder, _ = split_path(self._path_field.value.strip())
        start = folder if "/" in self._path_field.value else str(Path(user_home()).absolute())
        dialog = BrowseDialog(start, list_directory=self._list_folder, glyphs=self.glyphs)
        self.app.push_screen(dialog, lambda paths: self.add_paths(paths) if paths else None)

    def action_edit_list(self) -> None:
        """Open the file list, where the user can exclude individual files."""
        if self._is_finding_files:
            self._is_list_requested = True  # `_after_scan` calls this method again
            return
        self._is_list_requested = False
        if self._complete_scan is None or self._complete_scan.listed_count < 2:
            return
        base = posixpath.commonpath([posixpath.dirname(root.path) for root in self._complete_scan.roots])
        dialog = FileListDialog(self._complete_scan.listed(), base, self._left_out, self.glyphs)
        self.app.push_screen(dialog, self._after_list)

    def _after_list(self, left_out: frozenset[str] | None) -> None:
        if left_out is not None and left_out != self._left_out:
            self._left_out = left_out
            self._scan_again()

    def action_conflict(self) -> None:
        """Switch to the next choice for keys that already exist: skip if unchanged, new version, or rename."""
        may_have_conflicts = self._scan_task is not None or (
            self._complete_scan is not None and self._complete_scan.existing.files > 0
        )
        if may_have_conflicts:
            choices = tuple(Conflict)
            self._conflict = choices[(choices.index(self._conflict) + 1) % len(choices)]
            self._draw()

    def action_exclude(self) -> None:
        """Move the focus to the field for exclude patterns or, if it has the focus, apply the patterns."""
        shown = self._complete_scan
        may_have_directories = self._is_finding_files or (shown is not None and not shown.is_single)
        if not may_have_directories:
            return
        self._patterns_row.display = True
        if self.focused is self._patterns_field:
            self._exclude(self._excluded._replace(patterns=split(self._patterns_field.value)))
        else:
            self.set_focus(self._patterns_field)
            self._draw()

    def action_caches(self) -> None:
        """Toggle whether cache directories are excluded from the upload."""
        if self._patterns_row.display:
            self._exclude(self._excluded._replace(caches=not self._excluded.caches))

    def _exclude(self, excluded: Excluded) -> None:
        """Apply the exclude rules `excluded`, and scan the directories again if the rules have changed."""
        self.set_focus(self._key_field)
        if excluded != self._excluded:
            self._excluded = excluded
            self._scan_again()

    async def _key_folders(self, folder: str) -> Sequence[str]:
        """Return the subfolders of `folder` in the cluster, as completions for the key field."""
        return key_folders("" if folder == "." else folder.lstrip("/"), self._cluster_keys)

    def _after_scan(self, scan_task: asyncio.Future[Preview | str]) -> None:
        if scan_task is not self._scan_task:  # replaced by a newer scan, or handed over with the dialog's result
            return
        self._scan_task = None
        preview = scan_task.result()
        if isinstance(preview, str):  # the scan has failed, so go back to the paths of the last complete one
            self._error = preview
            self._paths = self._complete_scan.choices.roots if self._complete_scan is not None else ()
        elif preview.why_nothing and self._complete_scan is None:
            self._error = preview.why_nothing
            self._paths = ()
        else:
            self._show_scan(preview)
        if self._complete_scan is None:
            self._patterns_row.display = False
            self._ask_for(self._path_field)
        self._draw()
        if self._is_list_requested:
            self.action_edit_list()

    def _show_scan(self, preview: Preview) -> None:
        """Make `preview` the scan that the dialog shows."""
        needs_suggestion = not self._destination() and not self._is_recount
        self._complete_scan = preview
        self._key_row.query_one(Static).update("as" if preview.is_single else "into")
        if needs_suggestion:
            self._key_field.value = preview.suggestion
            self._key_field.cursor_position = len(self._key_field.value)
        self._recount()

    def _recount(self) -> None:
        """Scan again if the destination has changed, because other keys may exist there."""
        if self._complete_scan is None or self._is_finding_files:
            return
        destination = self._destination()
        if destination != self._started_scan.choices.typed and not self._complete_scan.key_problem(destination):
            self._start_scan(is_recount=True)

    def on_path_input_choices_found(self, message: PathInput.ChoicesFound) -> None:
        message.stop()
        self._completions = message.choices
        self._draw()

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self._completions = ()
        if event.input is self._path_field:
            self._error = ""  # the error was about the previous path
        self._recount()
        self._draw()

    def on_drop_input_text_pasted(self, message: DropInput.TextPasted) -> None:
        message.stop()
        self.run_worker(self._handle_paste(message.field, message.text), group=PASTE_CHECKS, exit_on_error=False)

    async def _handle_paste(self, field: DropInput, text: str) -> None:
        """Add the paths that a pasted text names. A text that names none is inserted into `field`."""
        paths = await self._paths_in_text(text)
        if paths:
            self.add_paths(paths)
        else:
            field.insert_pasted(text)

    def on_input_submitted(self, event: Input.Submitted) -> None:
        """Handle enter, whose meaning depends on the state of the dialog."""
        event.stop()
        # A recount changes neither the files nor their size, so the upload need not wait for it.
        can_skip_scan = self._is_recount and self._complete_scan is not None and self._complete_scan.listed_count > 0
        can_skip_scan = can_skip_scan and not self._is_loading()
        if event.input is self._patterns_field:
            self.action_exclude()  # applies the patterns
        elif self._is_list_requested:
            # The user has typed ctrl+l and enter ahead. This enter was meant to close the list, not to store.
            self._is_list_requested = False
        elif self._samples is not None:  # scanning, but the samples are not made yet
            self._confirm_early(asyncio.ensure_future(self._scan_samples(self._samples)))
        elif self._scan_task is not None and not can_skip_scan:  # scanning
            self._confirm_early(self._scan_task)
        elif self._complete_scan is None:  # asking for a path
            self._take_typed_path()
        elif not self._problem(self._complete_scan):  # showing a complete scan
            self.dismiss(self._request(self._complete_scan, self._destination()))

    def _problem(self, preview: Preview) -> str:
        """Return the reason why the upload cannot start, or ""."""
        if problem := self._error or preview.key_problem(self._destination()):
            return problem
        if self._scan_task is not None:  # any other problem may belong to the previous destination
            return ""
        return preview.problem()

    def _take_typed_path(self) -> None:
        """Scan the path in the field or, if the field is empty, start to make the samples."""
        if typed := self._path_field.value.strip():
            try:
                self.add_paths((str(expand_home(typed)),))
            except SourceError as error:
                self._error = str(error)
                self._draw()
        elif self._make_samples is not None:
            self._samples = asyncio.ensure_future(asyncio.to_thread(self._make_samples))
            self._draw()
            self.run_worker(self._add_samples(self._samples), group="practice", exit_on_error=False)

    def _request(self, preview: Preview, typed: str) -> UploadRequest:
        return self._request_for(preview.plan(self._cluster_keys, typed=typed, conflict=self._conflict), typed)

    def _request_for(self, plan: PlannedUpload, typed: str) -> UploadRequest:
        origin = self._paths[0] if len(self._paths) == 1 else ""
        return UploadRequest(plan, origin, typed, self._excluded)

    def _confirm_early(self, scan_task: asyncio.Future[Preview | str]) -> None:
        """Close the dialog, and hand the running scan over to the upload."""
        typed = self._destination()

        async def request() -> UploadRequest | str:
            preview = await scan_task
            if isinstance(preview, str):  # the scan has failed
                return preview
            # If the user has changed the destination during the scan, a problem may belong to the previous one.
            if preview.choices.typed != typed and (preview.problem() or self._is_loading()):
                preview = await self._scan_paths(Preview(replace(preview.choices, typed=typed), preview.excluded))
                if isinstance(preview, str):
                    return preview
            if problem := preview.key_problem(typed) or preview.problem():
                return problem
            return self._request(preview, typed)

        # Forget both futures, so that the dialog neither cancels them nor handles their results.
        self._scan_task = None
        self._samples = None
        names = fmt.names_or_count([self._root_name(path) for path in self._paths] or [_SAMPLES], "paths")
        plan = PlannedUpload(self._paths, typed, conflict=self._conflict, left_out=self._left_out)
        unscanned = self._request_for(plan, typed) if self._paths else None
        self.dismiss(PendingUpload(names, asyncio.ensure_future(request()), unscanned))

    async def _add_samples(self, samples: asyncio.Future[Path]) -> None:
        """Add the samples to the upload once they are made."""
        await asyncio.wait([samples])  # unlike `await samples`, this does not cancel them when the dialog closes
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
        """Scan the samples once they are made, for a dialog that has already closed."""
        try:
            self._paths = (str(await samples),)
        except OSError as error:
            return _why_no_samples(error)
        return await self._scan_paths(self._new_preview())

    # -- drawing

    def _poll(self) -> None:
        """Redraw the counts of a running scan, or the summary if the room has changed."""
        if self._scan_task is not None or self._room() != self._room_shown:
            self._draw()

    def _draw(self) -> None:
        self._room_shown = self._room()
        if self._is_finding_files or self._samples is not None:
            self._draw_running_scan()
        elif self._complete_scan is None:
            self._draw_path_prompt()
        else:
            self._draw_result(self._complete_scan)

    def _draw_result(self, preview: Preview) -> None:
        self._upper_lines.set_lines(self._file_lines(preview))
        buttons = []
        if not self._problem(preview):
            buttons.append(("enter", "Store"))
        if self._cluster_keys:
            buttons.append(("tab", "complete"))
        if preview.listed_count > 1:
            buttons.append(("ctrl+l", "List"))
        if not preview.is_single and not self._patterns_row.display:
            buttons.append(("ctrl+x", "Exclude"))
        buttons.append(("esc", "Cancel"))
        completions = choice_lines(self._completions, self.size.width - MARGIN, self.glyphs)
        self._lower_lines.set_lines([*completions, *self._summary_lines(preview), (), self.buttons(buttons)])

    def _draw_running_scan(self) -> None:
        self._upper_lines.set_lines([*self._root_lines(self._started_scan), ()])
        outage = self._outage()  # the scan also lists the cluster, and so waits for it
        lines = self.paragraphs([cell(outage, "warn") if outage else cell("reading ...", "accent")], LINE_WIDTH)
        if self._warning:
            lines.append(cell(self._warning, "warn"))
        elif self._cluster_keys or self._is_loading():  # enter may be pressed before the plan shows which files exist
            lines += [
                cell("Existing files get a new version, unless you choose rename:", "dim"),
                self._conflict_choice(),
            ]
        buttons = self.buttons([("enter", "Store"), ("ctrl+x", "Exclude"), ("esc", "Cancel")])
        self._lower_lines.set_lines([*lines, (), buttons])

    def _root_name(self, path: str) -> str:
        """Return the name to show for a path that the user chose."""
        if path in self._labels:
            return self._labels[path]
        is_folder = Path(path).absolute() in (Path(root.path) for root in self._started_scan.roots if root.folder)
        return f"{Path(path).name}/" if is_folder else Path(path).name

    def _list_height(self, usual_lines: int) -> int:
        return usual_lines // 2 if self.app.size.height < LOW_HEIGHT else usual_lines

    def _root_lines(self, preview: Preview) -> list[Cell]:
        """Return a line for each path that the user chose, with the files that the scan has found in it."""
        shown = self._list_height(FILE_LINES)
        lines: list[Cell] = []
        paths = [root.path for root in preview.roots] or preview.choices.roots
        for path in paths[:shown]:
            name = fmt.pad(self._clipped(self._root_name(path), 36), 38)
            lines.append(((name, "strong"), (_amount(preview, path, self.glyphs.ellipsis), "")))
        more = len(paths) - shown
        return [*lines, cell(f"and {fmt.count(more)} more", "dim")] if more > 0 else lines

    def _conflict_choice(self) -> Cell:
        choices = tuple(Conflict)
        return ((_INDENT, ""), *option_line("ctrl+t", choices, choices.index(self._conflict)))

    def _draw_path_prompt(self) -> None:
        lines: list[Cell] = [()]
        if self._error:
            error = fmt.clip_middle(fmt.printable(self._error), ERROR_CELLS, self.glyphs.ellipsis)
            lines += self.paragraphs([cell(error, "warn")], LINE_WIDTH)
        elif self._completions:
            lines += choice_lines(self._completions, self.size.width - MARGIN, self.glyphs)
        else:
            lines.append(cell("Type the path of a file or directory, or drop it on the window.", "dim"))
            if self._make_samples is not None:
                lines.append(cell("Or just press enter to use practice pictures.", "accent"))
        self._upper_lines.set_lines(lines)
        self._lower_lines.set_lines(
            [(), self.buttons([("enter", "Next"), ("tab", "complete"), ("ctrl+o", "Browse"), ("esc", "Cancel")])]
        )

    def _file_lines(self, preview: Preview) -> list[Cell]:
        """Return the lines above the destination field: what will be stored, and what will not."""
        lines = self._root_lines(preview) if len(self._paths) > 1 else self._first_files(preview)
        lines += self._skipped_lines(preview.skipped)
        if self._left_out:
            lines.append(cell(f"    {fmt.plural(len(self._left_out), 'file')} excluded", "dim"))
        if preview.copied_links:
            links = fmt.plural(preview.copied_links, "symlink")
            lines.append(cell(f"    stored as copies of their files: {links}", "dim"))
        return [*lines, ()]

    def _skipped_lines(self, skipped: Sequence[SkippedPath]) -> list[Cell]:
        """Return a line for each path that will not be stored. If they are too many, the last line counts the rest."""
        height = self._list_height(SKIPPED_LINES)
        shown = height if len(skipped) <= height else height - 1
        lines: list[Cell] = []
        for each in skipped[:shown]:
            name = self._clipped(each.path.rpartition("/")[2], 30)
            why = fmt.printable(f"{_fate(each)}: {each.why}")
            text = f"  {self.glyphs.down} {name}  {fmt.clip(why, 64 - cell_len(name), self.glyphs.ellipsis)}"
            lines.append(cell(text, "bad" if each.unread else "warn"))
        rest = Counter(map(_fate, skipped[shown:]))
        if rest:
            counts = [f"{rest[fate]:,} more {fate}" for fate in ("will fail", "skipped") if fate in rest]
            lines.append(cell(f"    and {', '.join(counts)}", "warn"))
        return lines

    def _first_files(self, preview: Preview) -> list[Cell]:
        """Return lines for the only path that the user chose, and for the first files in it."""
        shown = self._list_height(FILE_LINES)
        origin = self._labels.get(self._paths[0]) or fmt.tilde(self._paths[0])
        lines: list[Cell] = [(("from    ", "dim"), (self._clipped(origin, 60), "")), ()]
        root = preview.choices.roots[0]
        base = (posixpath.dirname(root) if preview.is_single else root).rstrip("/") + "/"
        listed = [(file.path.removeprefix(base), file.size_bytes) for file in preview.first_files[:shown]]
        if rest := preview.total.files - len(listed):
            listed.append((f"{fmt.count(rest)} more", preview.total.size_bytes - sum(size for _, size in listed)))
        for name, size in listed:
            padded = fmt.pad(self._clipped(name, 48), 48)
            lines.append(((f"    {padded}", ""), (f" {fmt.size(size):>9}", "dim")))
        return lines

    def _summary_lines(self, preview: Preview) -> list[Cell]:
        """Return the lines below the destination field: the keys, the size, the options, and any problem."""
        problem = self._problem(preview)
        lines: list[Cell] = []
        can_plan = self._scan_task is None and not problem
        single_key = preview.plan(self._cluster_keys, conflict=self._conflict).single_key if can_plan else ""
        if self._scan_task is not None:
            lines.append((("files   ", "dim"), ("reading ...", "accent")))
        elif preview.first_files and not problem:
            first_key = self._clipped(single_key or preview.first_files[0].key, 52)
            other_files = preview.total.files - 1
            label = "files   " if other_files else "file    "
            more = f" and {other_files:,} more" if other_files else ""
            lines.append(((label, "dim"), (first_key, "strong"), (more, "dim")))
        if not preview.is_refused:
            lines += self._size_lines(preview)
        if self._patterns_row.display:
            selected = 1 if self._excluded.caches else 0
            lines.append(((_INDENT, ""), *option_line("ctrl+g", _CACHES, selected)))
        if self._warning:
            lines.append(cell(f"{_INDENT}{self._warning}", "warn"))
        if preview.existing.files and can_plan:
            lines += [self._conflict_line(preview, single_key), self._conflict_choice()]
        for line in fmt.wrap(problem, 60):
            lines.append(((_INDENT, ""), (self._clipped(line, 60), "bad")))
        return lines

    def _size_lines(self, preview: Preview) -> list[Cell]:
        """Return the lines that compare the size of the files with the room for them."""
        room = self._room_shown
        size = preview.total.size_bytes
        is_tight = room >= 0 and size > TIGHT * room
        counted = f"{fmt.plural(preview.total.files, 'file')}, {fmt.size(size)}"
        free = f" of {fmt.size(room)} free for files" if room >= 0 else ""
        lines: list[Cell] = [(("size    ", "dim"), (counted, ""), (free, "warn" if is_tight else "dim"))]
        if is_tight:
            text = "this barely fits" if preview.fits(room) else "this may not fit: free up space or add a node"
            lines.append(cell(f"{_INDENT}{self.glyphs.attention} {text}", "warn"))
        return lines

    def _conflict_line(self, preview: Preview, single_key: str) -> Cell:
        """Return the line that says what will happen to the existing keys."""
        tone: Tone = "" if self._conflict is Conflict.RENAME else "warn"
        effect_on_one, effect_on_several = _EFFECTS[self._conflict]
        if preview.existing.files > 1:
            return ((_INDENT, ""), (f"{fmt.count(preview.existing.files)} files exist: {effect_on_several}", tone))
        if single_key and self._conflict is Conflict.RENAME:
            effect_on_one = f"becomes {self._clipped(single_key.rpartition('/')[2], NAME_CELLS)}"
        name = self._clipped(preview.first_existing[0].rpartition("/")[2], NAME_CELLS)
        return ((_INDENT, ""), (f"1 file exists: {name} ({effect_on_one})", tone))

    def _clipped(self, text: str, width: int) -> str:
        return fmt.clip_middle(fmt.printable(text), width, self.glyphs.ellipsis)


def _fate(skipped: SkippedPath) -> str:
    """Return what happens to a path that is not stored. One that should be, but is `unread`, fails the upload."""
    return "will fail" if skipped.unread else "skipped"


def _amount(preview: Preview, path: str, ellipsis: str) -> str:
    """Return how many files and bytes the scan has found in the chosen `path`."""
    if preview.is_refused:
        return ""
    total = preview.by_root.get(path)
    if total is None:
        return ellipsis
    files = fmt.plural(total.files, "file")
    if not preview.is_complete:
        return f"{files} so far {ellipsis}"
    is_folder = any(root.folder and root.path == path for root in preview.roots)
    return f"{files}, {fmt.size(total.size_bytes)}" if is_folder else fmt.size(total.size_bytes)


def _why_no_samples(error: OSError) -> str:
    return f"Cannot create the practice pictures: {error.strerror or error}"
