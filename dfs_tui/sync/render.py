"""Render the tables of the Sync view, and the side-by-side comparison of a conflict's two versions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby, zip_longest
from os.path import commonprefix
from typing import NamedTuple

from dfs_core.sync.service.status_text import STOPPED, stored_copy_age, summary
from dfs_tui.files.version_list_and_diff import line_diff
from dfs_tui.key_names import KEY_OF
from dfs_tui.sync.state import FolderIssue, FolderWithState
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import EMPTY_CELL, Cell, Column, Glyphs, Row, Tone, cell

_EQUAL_START_MAX = 20  # characters; a longer equal start of two lines could push their difference out of view
FOLDER_COLUMNS = (
    Column("folder", "FOLDER", 16, flex=2),
    Column("key", "IN CLUSTER", 10, flex=1, priority=1),
    Column("state", "STATE", 24, flex=2),
    Column("run", "LAST RUN", 16, priority=2),
    Column("files", "FILES", 7, "right", priority=3),
    Column("excluded", "EXCLUDED", 8, "right", priority=5),
    Column("conflicts", "CONFLICTS", 9, "right", priority=4),
)
ISSUE_COLUMNS = (
    Column("what", "WHAT", 10),
    Column("text", "FILE", 24, flex=1),
    Column("at", "WHEN", 16, priority=2),
)
VERSION_COLUMNS = (Column("current", "", 20, flex=1), Column("copy", "", 20, flex=1))
_TONES: dict[str, Tone] = {"same": "good", "working": "accent", "waits": "bad", "trouble": "warn", "stopped": "bad"}
_SIGNS = {"same": "done", "working": "starting", "waits": "attention", "trouble": "suspect", "stopped": "stopped"}
_KINDS: dict[str, Tone] = {
    "question": "bad",
    "conflict": "warn",
    "kept copy": "warn",
    "problem": "warn",
    "pending": "accent",
    "left out": "dim",
}


def folder_cells(one: FolderWithState, glyphs: Glyphs) -> Row:
    """Return the cells of one row in the table of synced folders."""
    folder, state = one
    sign = getattr(glyphs, _SIGNS.get(state.state, "queued"))
    return {
        "folder": cell(fmt.printable(fmt.tilde(folder.path)), "strong"),
        "key": cell(fmt.printable(f"{folder.key}/")),
        "state": cell(f"{sign} {summary(state, folder.direction)}", _TONES.get(state.state, "dim")),
        "run": cell(fmt.when(state.run_ms / 1000) if state.run_ms else "never", "dim"),
        "files": cell(fmt.count(state.files)),
        "excluded": cell(fmt.count(state.excluded) if state.excluded else ""),
        "conflicts": cell(str(len(state.conflicts)) if state.conflicts else "", "warn"),
    }


def issue_cells(issue: FolderIssue) -> Row:
    """Return the cells of one row in the table of a folder's issues and recent changes."""
    text = fmt.printable(issue.text)
    is_done = issue.kind == "recent"
    if issue.kind == "pending" and issue.at_ms:
        text += f"; {stored_copy_age(issue.at_ms)}"
    return {
        "what": cell(issue.what, "dim" if is_done else _KINDS[issue.kind]),
        ">text" if issue.kind in ("question", "kept copy", "problem", "left out") else "text": cell(
            text, "dim" if is_done else ""
        ),
        "at": cell(fmt.when(issue.at_ms / 1000) if is_done else "", "dim"),
    }


def nothing_synced(known: Sequence[FolderWithState] | str | None, *, changeable: bool) -> list[Cell]:
    """Return the placeholder text for an empty table of folders. `known` is None while loading, or an error message."""
    if known is None:
        return [cell("Loading ...", "dim")]
    if isinstance(known, str):
        return [cell(fmt.printable(known), "bad")]
    return [
        cell("No folder on this machine is synced automatically.", "strong"),
        (),
        (("A" if changeable else "'dfs-core folder add'", "accent"), (" adds one, such as ~/Documents.", "")),
        cell("Add it on your other machines too, and each gets the changes from the others."),
    ]


def stopped_text(*, changeable: bool) -> str:
    """Return the message that the sync service is not running, and how to start it."""
    text = f"{STOPPED.partition(':')[0]}: {KEY_OF['run_folder']} starts it" if changeable else STOPPED
    return f"{text[:1].upper()}{text[1:]}."


class Version(NamedTuple):
    """One of the two versions of a file in a conflict.

    `content` is None if the file is too large to compare. `size` is -1 if the file is missing or unreadable.
    """

    name: str
    size: int
    wall_s: float
    content: bytes | None


def side_by_side(current: Version, copy: Version, glyphs: Glyphs) -> Iterator[Row]:
    """Yield table rows that show the diff of History's comparison, with the lines of each version on its side."""
    both = current, copy
    yield _row(*(cell(fmt.printable(one.name), "strong") for one in both))
    yield _row(*(cell(_describe(one), "dim") for one in both))
    diff, why = line_diff(current.content, copy.content)
    places = sum(line.startswith("@") for line in diff or ())
    if why:
        yield {">current": cell(why, "warn")}
    elif places:
        yield {">current": cell(f"The versions differ in {fmt.plural(places, 'place')}.", "warn")}
    else:
        yield {">current": cell("The contents are identical.", "good")}
    for is_change, group in groupby(diff or (), lambda line: line[0] in "-+"):
        lines = [*group]
        if is_change:
            old, new = ([line[1:].expandtabs() for line in lines if line[0] == sign] for sign in "-+")
            yield from (_changed_row(*pair, glyphs) for pair in zip_longest(old, new, fillvalue=""))
            continue
        for line in lines:
            if line[0] == " ":
                yield _row(*[cell(fmt.printable(line[1:].expandtabs()), "dim")] * 2)
            else:  # as in "@@ -12,7 +12,8 @@"
                yield _row(EMPTY_CELL, EMPTY_CELL)
                starts = (max(int(span[1:].partition(",")[0]), 1) for span in line.split()[1:3])
                yield _row(*(cell(f"from line {fmt.count(start)}:", "strong") for start in starts))


def _row(left: Cell, right: Cell) -> Row:
    return {"current": left, "copy": right}


def _changed_row(old: str, new: str, glyphs: Glyphs) -> Row:
    equal = len(commonprefix([old, new]))  # noqa: RUF071 - these are no paths
    if equal > _EQUAL_START_MAX:
        old, new = (glyphs.ellipsis + line[equal - _EQUAL_START_MAX :] for line in (old, new))
    return _row(cell(fmt.printable(old), "accent"), cell(fmt.printable(new), "accent"))


def _describe(version: Version) -> str:
    if version.size < 0:
        return "no longer exists"
    return f"{fmt.size(version.size)}, modified {fmt.when(version.wall_s)}"
