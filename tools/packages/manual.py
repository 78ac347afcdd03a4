"""Generate man pages from the output of `--help`, so that the two cannot differ."""

from __future__ import annotations

import contextlib
import io
import os
import re
import textwrap
from collections.abc import Iterator
from unittest import mock

import click

from dfs_core import __version__
from dfs_core.cli.commands.help_version import full_help
from dfs_core.cli.main import COMMANDS, dfs_core_command
from dfs_core.cli.run import MEANINGS
from dfs_tui.__main__ import options_of

_WIDTH = 10_000  # so wide that the help has each paragraph on one line
_HEADING = re.compile(r"\w[\w ]*:")


def pages(date: str) -> dict[str, str]:
    """Return the roff source of each man page by its name: dfs-core, one page for each of its commands, and dfs-tui."""
    root = click.Context(
        dfs_core_command, info_name="dfs-core", terminal_width=_WIDTH, help_option_names=["-h", "--help"]
    )
    exit_codes = [line for code, meaning in MEANINGS.items() for line in (".TP", f".B {code}", _escaped(meaning))]
    main = [*_converted(full_help(root), ".SH"), '.SH "EXIT STATUS"', *exit_codes]
    commands = [f"dfs-core-{name}" for name in COMMANDS]
    found = {
        "dfs-core": ("Store files on several of your own machines", main, ["dfs-tui", *commands]),
        "dfs-tui": ("Show and control a dfs cluster", list(_converted(_dashboard_help(), ".SH")), ["dfs-core"]),
    }
    for name, entry in COMMANDS.items():
        found[f"dfs-core-{name}"] = (entry.help.rstrip("."), list(_command(root, name, ".SH")), ["dfs-core"])
    return {name: _page(name, date, *parts) for name, parts in found.items()}


def _page(name: str, date: str, summary: str, body: list[str], related: list[str]) -> str:
    head = [f'.TH {name.upper()} 1 {date} "dfs {__version__}" "dfs manual"', ".nh", ".ad l"]
    title = [".SH NAME", f"{_escaped(name)} \\- {_escaped(summary)}"]
    see_also = ",\n".join(f".BR {_escaped(other)} (1)" for other in related)
    return "\n".join([*head, *title, *body, '.SH "SEE ALSO"', see_also, ""])


def _command(parent: click.Context, name: str, heading: str) -> Iterator[str]:
    """Yield the help of the command `name` in the group `parent`, followed by that of its subcommands."""
    assert isinstance(parent.command, click.Group)
    command = parent.command.get_command(parent, name)
    assert command is not None
    if command.hidden:
        return
    context = click.Context(command, info_name=name, parent=parent)
    if heading != ".SH":
        yield f'.SH "{_escaped(context.command_path.upper())}"'
    yield from _converted(context.get_help(), heading)
    if isinstance(command, click.Group):
        for below in command.list_commands(context):
            yield from _command(context, below, ".SS")


def _dashboard_help() -> str:
    output = io.StringIO()
    wide = mock.patch.dict(os.environ, COLUMNS=str(_WIDTH), PYTHON_COLORS="0")
    with wide, contextlib.redirect_stdout(output), contextlib.suppress(SystemExit):
        options_of(["--help"])
    return output.getvalue()


def _converted(text: str, heading: str) -> Iterator[str]:
    """Convert the help of click or argparse to roff. `heading` is the macro for its section headings."""
    usage, *blocks = text.strip().split("\n\n")
    yield from (f"{heading} SYNOPSIS", _escaped(usage.partition(": ")[2]), f"{heading} DESCRIPTION")
    in_list = False
    for block in blocks:
        lines = block.splitlines()
        if _HEADING.fullmatch(lines[0]):
            yield f'{heading} "{lines.pop(0).rstrip(":").upper()}"'
            in_list = True
        elif not block.startswith(" "):
            in_list = False
        if in_list:
            yield from _definitions(lines)
        elif len(lines) > 1 and block.startswith(" "):  # the author has set the line breaks
            yield from (".PP", ".nf", *map(_escaped, textwrap.dedent(block).splitlines()), ".fi")
        else:
            yield from (".PP", *(_escaped(line.strip()) for line in lines))


def _definitions(lines: list[str]) -> Iterator[str]:
    """Convert a list of options or commands. The text of a long term is on the next line, indented further."""
    for line in lines:
        if line.startswith("   "):
            yield _escaped(line.strip())
        else:
            term, _, text = line.strip().partition("  ")
            yield from (".TP", f"\\fB{_escaped(term)}\\fR", _escaped(text.strip()))[: 3 if text else 2]


def _escaped(text: str) -> str:
    """Escape a line for roff, so that commands can be copied from the page."""
    text = text.replace("\\", "\\e").replace("-", "\\-").replace("'", "\\(aq").replace("~", "\\(ti")
    text = re.sub(r"[^\x00-\x7f]", lambda found: f"\\[u{ord(found[0]):04X}]", text)
    return f"\\&{text}" if text.startswith(".") else text
