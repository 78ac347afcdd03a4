"""Parse the form fields for a new node, and build the equivalent `dfs-core local add` command.

The command can be pasted into a shell, and contains only the values that differ from the defaults.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from dfs_core.util.format import shell_line
from dfs_tui.cluster.shared_value_types import NewNode
from dfs_tui.widgets.filter import parse_size
from dfs_tui.widgets.format import printable

FIELDS = ("name", "folder", "port", "capacity")
USAGE = "node add [NAME] [--port N] [--folder DIR] [--capacity 500G]"
OPTIONS = ("--port", "--folder", "--capacity")  # options of `:node add`
_UNITS = ((1 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K"))


def read_fields(typed: Mapping[str, str], replaces: str = "") -> tuple[NewNode, dict[str, str]]:
    """Parse the typed field values. Return the new node, and a dict of error messages by field name."""
    text = {name: typed.get(name, "").strip() for name in FIELDS}
    errors = {}
    port = int(text["port"]) if text["port"].isascii() and text["port"].isdecimal() else 0
    if text["port"] and not port:
        errors["port"] = "the port must be a number, like 7421"
    capacity = parse_size(text["capacity"]) if text["capacity"] else 0
    if capacity is None or (text["capacity"] and not capacity):
        errors["capacity"] = "the capacity must be a number and a unit, like 500G or 1.5T"
    new = NewNode(text["name"], text["folder"], port, capacity or 0, replaces)
    return new, errors


def fields_of(new: NewNode) -> dict[str, str]:
    """Return the text for each form field of `new`. This is the inverse of `read_fields`."""
    return {
        "name": new.name,
        "folder": new.folder,
        "port": str(new.port or ""),
        "capacity": exact_size(new.capacity_bytes) if new.capacity_bytes else "",
    }


def exact_size(size_bytes: int) -> str:
    """Format a size exactly, without rounding, in the syntax of the command line (such as "500G")."""
    for unit, letter in _UNITS:
        if size_bytes and size_bytes % unit == 0:
            return f"{size_bytes // unit}{letter}"
    return str(size_bytes)


def command_line(new: NewNode, root: str = "") -> str:
    """Return the shell command that creates the node `new` in the local cluster whose directory is `root`.

    If `root` is empty, the command applies to the user's default local cluster.
    """
    words = ["dfs-core", "local", "add"]
    options = (
        ("--name", new.name),
        ("--folder", new.folder),
        ("--port", str(new.port or "")),
        ("--capacity", exact_size(new.capacity_bytes) if new.capacity_bytes else ""),
        ("--root", root),
    )
    for option, value in options:
        words += [option, value] if value else []
    return shell_line(words)


def wrap_command(command: str, width: int) -> list[str]:
    """Wrap a command into lines of at most `width` characters, breaking between options where possible."""
    lines: list[str] = []
    for part in command.replace(" --", "\n--").split("\n"):
        text = printable(part)
        if lines and len(lines[-1]) + 1 + len(text) <= width:
            lines[-1] += f" {text}"
            continue
        pieces = [text[start : start + width - 2] for start in range(0, len(text), width - 2)]
        lines += [f"{'  ' if lines or index else ''}{piece}" for index, piece in enumerate(pieces)]
    return lines


def parse_add_arguments(words: Sequence[str]) -> NewNode | str:
    """Parse the arguments of `:node add`. Return the new node, or an error message."""
    typed: dict[str, str] = {}
    left = list(words)
    while left:
        word = left.pop(0)
        name = word.removeprefix("--") if word.startswith("--") else "name"
        if name in ("join", "invitation"):
            return "A local node needs no invitation. Keep it secret: commands are saved."
        if name not in FIELDS or name in typed:
            return f"Unexpected '{word}': {USAGE}"
        if word.startswith("--") and not left:
            return f"'{word}' needs a value: {USAGE}"
        typed[name] = left.pop(0) if word.startswith("--") else word
    new, errors = read_fields(typed)
    for message in errors.values():
        return f"{message[0].upper()}{message[1:]}."
    return new


class AddRequested(msgspec.Struct, frozen=True):
    """The result of the add-node dialog: the node to create, and the equivalent shell command in `line`."""

    new: NewNode
    line: str
