"""The fields of a new node: reading them, and the equivalent `dfs-core local add` command.

The command works in a shell and contains only values that differ from the defaults. An invitation is a secret, so the
command reads it from standard input.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from dfs_core.util.format import shell_line
from dfs_tui.cluster.types import NewNode
from dfs_tui.widgets.filter import size_of
from dfs_tui.widgets.format import printable

FIELDS = ("name", "folder", "port", "capacity", "invitation")
USAGE = "node add [NAME] [--port N] [--folder DIR] [--capacity 500G]"
OPTIONS = ("--port", "--folder", "--capacity")  # options of `:node add`
_UNITS = ((1 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K"))


def read_fields(typed: Mapping[str, str], replaces: str = "") -> tuple[NewNode, dict[str, str]]:
    """The new node from the typed fields, and errors by field."""
    text = {name: typed.get(name, "").strip() for name in FIELDS}
    troubles = {}
    port = int(text["port"]) if text["port"].isascii() and text["port"].isdecimal() else 0
    if text["port"] and not port:
        troubles["port"] = "a port is a number, like 7421"
    capacity = size_of(text["capacity"]) if text["capacity"] else 0
    if capacity is None or (text["capacity"] and not capacity):
        troubles["capacity"] = "a size is a number and a unit, like 500G or 1.5T"
    new = NewNode(text["name"], text["folder"], port, capacity or 0, text["invitation"], replaces)
    return new, troubles


def fields_of(new: NewNode) -> dict[str, str]:
    """The node as texts for the fields."""
    return {
        "name": new.name,
        "folder": new.folder,
        "port": str(new.port or ""),
        "capacity": size_words(new.capacity_bytes) if new.capacity_bytes else "",
        "invitation": new.invitation,
    }


def size_words(size_bytes: int) -> str:
    """An exact size that the command line can read."""
    for unit, letter in _UNITS:
        if size_bytes and size_bytes % unit == 0:
            return f"{size_bytes // unit}{letter}"
    return str(size_bytes)


def command_line(new: NewNode, root: str = "") -> str:
    """The command that creates this node in the cluster below `root` (empty: the user's own)."""
    words = ["dfs-core", "local", "add"]
    options = (
        ("--name", new.name),
        ("--folder", new.folder),
        ("--port", str(new.port or "")),
        ("--capacity", size_words(new.capacity_bytes) if new.capacity_bytes else ""),
        ("--join", "-" if new.invitation else ""),
        ("--root", root),
    )
    for option, value in options:
        words += [option, value] if value else []
    return shell_line(words)


def folded(command: str, width: int) -> list[str]:
    """Wrap a command to `width` letters without shortening it, between options if possible."""
    lines: list[str] = []
    for part in command.replace(" --", "\n--").split("\n"):
        text = printable(part)
        if lines and len(lines[-1]) + 1 + len(text) <= width:
            lines[-1] += f" {text}"
            continue
        pieces = [text[start : start + width - 2] for start in range(0, len(text), width - 2)]
        lines += [f"{'  ' if lines or index else ''}{piece}" for index, piece in enumerate(pieces)]
    return lines


def read_words(words: Sequence[str]) -> NewNode | str:
    """Parse the words after `:node add`; a text says what is wrong."""
    typed: dict[str, str] = {}
    left = list(words)
    while left:
        word = left.pop(0)
        name = word.removeprefix("--") if word.startswith("--") else "name"
        if name in ("join", "invitation"):
            return "An invitation is a secret and the history keeps lines: enter it in the dialog of 'node add'."
        if name not in FIELDS or name in typed:
            return f"What is '{word}'? {USAGE}"
        if word.startswith("--") and not left:
            return f"What follows '{word}'? {USAGE}"
        typed[name] = left.pop(0) if word.startswith("--") else word
    new, troubles = read_fields(typed)
    for said in troubles.values():
        return f"{said[0].upper()}{said[1:]}."
    return new


class AddRequested(msgspec.Struct, frozen=True):
    """The dialog for a new node was confirmed. `line` is the equivalent command."""

    new: NewNode
    line: str
