"""The download dialog, which asks where to write the files and what to do if they already exist."""

from __future__ import annotations

import posixpath
from collections.abc import Awaitable, Callable, Sequence
from typing import ClassVar

from textual import work
from textual.binding import Binding, BindingType

from dfs_core.client import IfExists
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.key_row import KeyRow
from dfs_tui.files.state import leaf_of, parent_of
from dfs_tui.transfers.state import DownloadRequest
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, cell
from dfs_tui.widgets.dialog import LINE_WIDTH
from dfs_tui.widgets.fields import ListDirectory
from dfs_tui.widgets.path_completion import free_name
from dfs_tui.widgets.path_dialogs import PathDialog

KEYS_SHOWN = 5
IF_EXISTS_CHOICES = (IfExists.NUMBER, IfExists.SKIP, IfExists.REPLACE)
IF_EXISTS_TEXTS = {
    IfExists.NUMBER: "if {} exists, the new one gets a number",
    IfExists.SKIP: "if {} exists, it stays and the new one is skipped",
    IfExists.REPLACE: "if {} exists, the new one replaces it",
}


class RetrieveDialog(PathDialog[tuple[DownloadRequest, ...]]):
    """A dialog that asks for the destination of a download, and returns one request per key or folder.

    Several keys go into one directory, either keeping their subfolders or flattened.
    """

    BINDINGS: ClassVar[list[BindingType]] = [  # shortcuts that the text field does not use
        Binding("ctrl+t", "taken", show=False),
        Binding("ctrl+n", "flat", show=False),
    ]

    def __init__(
        self,
        entries: Sequence[KeyRow],
        place: str,
        list_folder: ListDirectory,
        glyphs: Glyphs,
        *,
        name: str = "",
        if_exists: IfExists = IfExists.NUMBER,
        continued: Callable[[DownloadRequest], Awaitable[str]] | None = None,
    ) -> None:
        """Create the dialog for `entries`, with `place` as the proposed destination.

        `name` is the local file name if it should differ from the last part of the key, as for an older version.
        `continued` returns the directory of an unfinished download that a request would continue, or "".
        """
        self._continued = continued
        self._entries = tuple(entries)
        self._file_name = name
        self._shared = shared_folder([entry.key for entry in entries])
        self._if_exists = if_exists
        self._many, self._flat = len(entries) > 1, False
        self._looked_up: DownloadRequest | None = None
        self._destination = [cell("writes", "dim")]  # the result of the last finished `_look_up`
        noun = "folders" if all(entry.key.endswith("/") for entry in entries) else "files"
        title = f"Retrieve {f'{len(entries)} {noun}' if self._many else entries[0].key}"
        above = self._header_lines(glyphs.ellipsis)
        super().__init__(
            title,
            "to",
            place,
            list_folder,
            self._requests,
            self._destination_lines,
            self._footer_lines,
            glyphs,
            above=above,
        )

    def _header_lines(self, ellipsis: str) -> list[Cell]:
        lines: list[Cell] = []
        for entry in self._entries[:KEYS_SHOWN]:
            label = "        " if lines else "folder  " if entry.key.endswith("/") else "file    "
            size = f"  {fmt.size(entry.size)}"
            key = fmt.clip_middle(fmt.printable(entry.key), LINE_WIDTH - len(label + size), ellipsis)
            lines.append(((label, "dim"), (key, "strong"), (size, "dim")))
        if len(self._entries) > KEYS_SHOWN:
            lines.append(cell(f"        and {fmt.count(len(self._entries) - KEYS_SHOWN)} more", "dim"))
        if self._many:
            lines.append((("total   ", "dim"), (fmt.size(sum(entry.size for entry in self._entries)), "")))
        return [*lines, ()]

    def _requests(self, typed: str) -> tuple[DownloadRequest, ...]:
        if not self._many:
            entry = self._entries[0]
            version = entry.version if self._file_name else 0
            return (DownloadRequest(entry.key, entry.size, typed, version, self._file_name, if_exists=self._if_exists),)
        base = typed.rstrip("/") + "/"
        names = [""] * len(self._entries)
        if self._flat and self._if_exists is not IfExists.NUMBER:  # with NUMBER, the writer picks a free name itself
            names = flat_names([entry.key for entry in self._entries])
        return tuple(
            DownloadRequest(
                entry.key,
                entry.size,
                base if self._flat else base + parent_of(entry.key[len(self._shared) :]),
                name=name,
                base=base,
                if_exists=self._if_exists,
            )
            for entry, name in zip(self._entries, names, strict=True)
        )

    def action_taken(self) -> None:
        """Switch to the next choice for existing files: number, skip or overwrite."""
        self._if_exists = IF_EXISTS_CHOICES[(IF_EXISTS_CHOICES.index(self._if_exists) + 1) % len(IF_EXISTS_CHOICES)]
        self.update_preview()

    def action_flat(self) -> None:
        """Toggle between keeping the subfolders and writing all files into one directory."""
        self._flat = self._many and not self._flat
        self.update_preview()

    def _destination_lines(self, typed: str) -> Sequence[Cell]:
        if self._many:
            where = f"{typed.rstrip('/')}/, each under its own name"
            return [self._writes(f"{where}, {'all in this directory' if self._flat else 'in subdirectories'}")]
        (request,) = self._requests(typed)
        if request != self._looked_up:
            self._looked_up = request
            self._look_up(request)
        return self._destination

    def _writes(self, destination: str) -> Cell:
        return (("writes  ", "dim"), (fmt.clip_middle(fmt.printable(destination), 60, self.glyphs.ellipsis), ""))

    @work(group="destination", exclusive=True, exit_on_error=False)
    async def _look_up(self, request: DownloadRequest) -> None:
        """Show the path that `request` would write, which depends on what exists there."""
        place, leaf = local_fs.local_names(request.place, request.base, request.leaf)
        try:
            path, exists = await local_fs.find_target(place, leaf, request.if_exists, folder=request.is_folder)
            half = await self._continued(request) if self._continued else ""
        except SourceError as error:
            self._destination = [cell(fmt.printable(str(error)), "warn")]
        else:
            shown = fmt.tilde(path)
            if half:
                shown = f"what is missing in {fmt.tilde(half)}/"
            elif request.is_folder:
                shown = f"into {shown}/, which exists" if exists else f"{shown}/ with everything in it"
            elif exists:
                shown = f"nothing: {shown} exists" if request.if_exists is IfExists.SKIP else f"over {shown}"
            self._destination = [self._writes(shown)]
        self.update_preview()

    def _footer_lines(self) -> Sequence[Cell]:
        warns = self._if_exists is IfExists.REPLACE
        what = "a file"
        if self._if_exists is IfExists.NUMBER and any(entry.key.endswith("/") for entry in self._entries):
            what = "a file or folder" if self._many else "the folder"
        words = (f"{self.glyphs.attention} " if warns else "") + IF_EXISTS_TEXTS[self._if_exists].format(what)
        if_exists = option_line("ctrl+t", ("number", "skip", "overwrite"), IF_EXISTS_CHOICES.index(self._if_exists))
        lines: list[Cell] = [if_exists, ((f"        {words}", "warn" if warns else "dim"),)]
        if self._many:
            lines.append(option_line("ctrl+n", ("keep folders", "names only"), int(self._flat)))
        return [*lines, (), self.buttons([("enter", "Retrieve"), ("tab", "complete"), ("esc", "Cancel")])]


def option_line(key: str, names: Sequence[str], which: int) -> Cell:
    """Render a shortcut followed by the options that it cycles through.

    The selected option, at index `which`, is in brackets so that it is visible without colours.
    """
    spans: list[Span] = [(key, "accent"), (" ", "")]
    for index, name in enumerate(names):
        spans.append((f"[{name}]", "strong") if index == which else (f" {name} ", "dim"))
    return tuple(spans)


def flat_names(keys: Sequence[str]) -> list[str]:
    """Return the last path component of each key. Duplicates are numbered, so that no two keys share a file name."""
    taken: set[str] = set()
    names: list[str] = []
    for key in keys:
        taken.add(name := free_name(leaf_of(key), taken))
        names.append(name)
    return names


def shared_folder(keys: Sequence[str]) -> str:
    """Return the deepest folder that contains all `keys`, with a trailing slash, or "" if there is none."""
    folders = [parent_of(key).rstrip("/") for key in keys]
    shared = posixpath.commonpath(folders) if all(folders) else ""
    return f"{shared}/" if shared else ""
