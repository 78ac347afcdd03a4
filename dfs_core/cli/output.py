"""What commands print: JSON, tables and names of nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from dfs_core.advice import SEE_HEALTH, advised
from dfs_core.cli.terminal import out, printable
from dfs_core.client import Client
from dfs_core.util.format import short_id

_GAP = "  "  # between columns

_NARROWEST = 40  # notes are not wrapped to less

STALE = advised("may be stale: no leader has confirmed it", SEE_HEALTH())


def out_json(*values: msgspec.Struct, **more: object) -> None:
    """Print each struct as one line of JSON, followed by the fields of `more`. ASCII only, so that it is safe on a
    terminal.
    """
    import json  # only needed for --json

    for value in values:
        fields: dict[str, Any] = {**msgspec.to_builtins(value), **more}
        fields.pop("type", None)  # the message tag, which is not a field
        out(json.dumps(fields))


def out_table(
    titles: Sequence[str],
    rows: Iterable[Sequence[str]],
    *,
    right: frozenset[int] = frozenset(),
    width: int = 0,
    spare: Sequence[int] = (),
    notes: Sequence[Sequence[str]] = (),
) -> None:
    """Print columns, with those in `right` aligned to the right. The last column is not padded.

    If `width` is given, columns of `spare` are left out, one after the other, until lines fit. `notes`: a text for
    each row, wrapped below it.
    """
    lines = [list(titles), *([printable(cell) for cell in row] for row in rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(titles))]
    kept = _fitting(widths, width, spare)
    for number, line in enumerate(lines):
        cells = [
            line[column].rjust(widths[column]) if column in right else line[column].ljust(widths[column])
            for column in kept
        ]
        out(_GAP.join(cells).rstrip())
        for note in notes[number - 1] if notes and number else ():
            import textwrap  # few tables have notes

            out(textwrap.fill(printable(note), max(width, _NARROWEST), initial_indent="  ", subsequent_indent="    "))


def _fitting(widths: Sequence[int], width: int, spare: Sequence[int]) -> list[int]:
    """The columns that are shown."""
    kept = list(range(len(widths)))
    for column in spare:
        if not width or sum(widths[each] for each in kept) + len(_GAP) * (len(kept) - 1) <= width:
            break
        kept.remove(column)
    return kept


def out_facts(facts: Iterable[tuple[str, str]]) -> None:
    """Print lines of "name  value", with the values aligned."""
    listed = [(name, printable(value)) for name, value in facts]
    width = max(len(name) for name, _ in listed)
    for name, value in listed:
        out(f"{name.ljust(width)}  {value}")


async def names_of(client: Client) -> Callable[[str], str]:
    """A function from the id of a node to its name, or to the beginning of the id if it has none."""
    names = {peer.node: peer.name for peer in await client.peers()}
    return lambda node: names.get(node) or short_id(node)
