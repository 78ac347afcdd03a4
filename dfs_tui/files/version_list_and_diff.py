"""Render the list of a key's versions, and compare two versions."""

from __future__ import annotations

import difflib
from collections.abc import Sequence

import msgspec

from dfs_core.client import KeyEntry
from dfs_core.client.texts.author_text import author_text
from dfs_core.client.texts.rename_text import rename_note
from dfs_core.util.typed_text import UNDECODED, decode, encoding_of, is_binary
from dfs_tui.files.render import author_column
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell


def version_columns(versions: Sequence[KeyEntry]) -> tuple[Column, ...]:
    """Return the columns of the version list. The ID column fits the longest id; ids are long after a recovery."""
    return (
        Column("stored", "STORED", 19),
        Column("size", "SIZE", 9, align="right"),
        author_column(map(author_text, versions)),
        Column("what", "", 10, flex=1),
        Column("version", "ID", max([8, *(len(f"#{version.version}") for version in versions)]), align="right"),
    )


def version_cells(key: str, version: KeyEntry, glyphs: Glyphs, *, current: bool) -> Row:
    """Return the cells of one row of the version list of `key`."""
    what: Cell = ()
    if version.removed:
        what = cell(f"{glyphs.down} {'renamed' if version.renamed_to else 'removed'}", "warn")
    elif current:
        what = cell(f"{glyphs.up} current", "good")
    if note := rename_note(version, key):
        what = (*what, *cell(f"{'  ' * bool(what)}{fmt.printable(note)}", "dim"))
    return {
        "version": cell(f"#{version.version}", "dim"),
        "stored": cell(fmt.when_exactly(version.stored_ms / 1000)),
        "size": cell(glyphs.dash if version.removed else fmt.size(version.size)),
        "by": cell(fmt.printable(author_text(version)), "dim"),
        "what": what,
    }


TEXT_BYTES_MAX = 256 << 10  # longer files are not compared line by line
LINES_MAX = 2000
_NOT_TEXT = "a version is not text: not compared line by line"


class Comparison(msgspec.Struct, frozen=True):
    """The result of comparing two versions of a key.

    `text` holds the lines of a unified diff, or is None if the contents were not compared line by line. `why` explains
    a missing or truncated diff.
    """

    key: str
    old: KeyEntry
    new: KeyEntry
    text: tuple[str, ...] | None
    why: str = ""

    @property
    def same(self) -> bool:
        """Whether both versions have the same content; False if their hashes are unknown."""
        return bool(self.old.hash) and self.old.hash == self.new.hash


def compare(key: str, old: KeyEntry, before: bytes | None, new: KeyEntry, after: bytes | None) -> Comparison:
    """Compare two versions of `key`, with a line-by-line diff if both are text.

    `before` and `after` are the contents of `old` and `new`: None if too large to read, and empty for a tombstone.
    """
    return Comparison(key, old, new, *line_diff(before, after))


def line_diff(before: bytes | None, after: bytes | None) -> tuple[tuple[str, ...] | None, str]:
    """Return the `text` and `why` of a `Comparison` of two contents. None stands for one that is too large to read."""
    if before is None or after is None:
        return None, f"a version is over {fmt.size(TEXT_BYTES_MAX)}: not compared line by line"
    if is_binary(before) or is_binary(after):
        return None, _NOT_TEXT
    old, new = decode(before), decode(after)
    if UNDECODED.search(old + new):  # replacing these bytes could hide the difference
        return None, "a version is not UTF-8 text: not compared line by line"
    old_lines, new_lines = old.splitlines(), new.splitlines()
    found = list(difflib.unified_diff(old_lines, new_lines, n=3, lineterm=""))[2:]
    if not found and before != after:
        is_recoded = encoding_of(before) != encoding_of(after)
        return (), "only the encodings differ" if is_recoded else "only the line endings differ"
    return tuple(found[:LINES_MAX]), "" if len(found) <= LINES_MAX else "the diff is truncated"


def comparison_lines(found: Comparison, glyphs_into: str) -> list[Cell]:
    """Render a comparison: the properties of both versions side by side, followed by the diff."""
    old, new = found.old, found.new
    lines: list[Cell] = [
        _pair("id", [f"#{old.version}", f"#{new.version}"], glyphs_into),
        _pair("stored", [fmt.when_exactly(old.stored_ms / 1000), fmt.when_exactly(new.stored_ms / 1000)], glyphs_into),
        _pair("size", [_size(old), _size(new)], glyphs_into),
        _pair("content", [old.hash[:16], new.hash[:16]], glyphs_into),
        (),
    ]
    if found.same:
        return [*lines, cell("The contents are identical.", "good")]
    change = new.size - old.size
    if not (old.removed or new.removed):
        size_change = f"{fmt.size(abs(change))} {'more' if change > 0 else 'less'}" if change else "the same size"
        lines.append(cell(f"The content differs; {size_change}.", "warn"))
    if found.why:
        lines.append(cell(found.why, "dim"))
    return [*lines, (), *(_changed(line) for line in found.text)] if found.text is not None else lines


def _pair(name: str, both: Sequence[str], into: str) -> Cell:
    old, new = both
    return ((f"{name:<9}", "dim"), (old, ""), (f"  {into}  ", "dim"), (new, "strong" if old != new else ""))


def _size(version: KeyEntry) -> str:
    return "removed" if version.removed else fmt.size(version.size)


def _changed(line: str) -> Cell:
    tones: dict[str, Tone] = {"+": "good", "-": "bad", "@": "accent"}
    return cell(fmt.printable(line), tones.get(line[:1], ""))
