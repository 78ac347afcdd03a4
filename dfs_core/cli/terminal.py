"""Writing to a terminal and asking questions.

Names of files and peers cannot move the cursor, change colours or reorder text: control characters, bidirectional
controls, invisible and unassigned characters are shown as escapes. Into a pipe or file, text is written unchanged,
because programs read it. Questions go to standard error, so that a pipe receives only results.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Sequence
from typing import TextIO

import click

from dfs_core.errors import InvalidInput
from dfs_core.util.format import escaped

_REMOVE_LINE = "\r\x1b[2K"
_NO_TERMINAL = "this needs a confirmation and there is no terminal: add --yes"


def printable(text: str) -> str:
    """`text` for standard output: with escapes on a terminal, unchanged elsewhere."""
    return escaped(text) if sys.stdout.isatty() else text


def line_width() -> int:
    """The width of the terminal in columns; 80 without a terminal."""
    if not sys.stdout.isatty():
        return 80
    import shutil  # shutil imports many compression modules

    return shutil.get_terminal_size().columns


class Overwritten:
    """Whether the last line of the terminal is a progress bar, which the next line replaces."""

    shown = False


def out(line: str, *, end: str = "\n") -> None:
    """Write one or several lines to standard output. BrokenPipeError: the reader is gone."""
    left = memoryview(_encoded(line + end, sys.stdout))
    while left:  # with PYTHONUNBUFFERED, a write may end early without an error when the reader goes away
        left = left[sys.stdout.buffer.write(left) or len(left) :]
    if sys.stdout.isatty():  # keeps the order of lines on standard output and standard error
        sys.stdout.flush()


def say(text: str) -> None:
    """Write one line for people to standard error. Errors are ignored."""
    with contextlib.suppress(OSError):
        sys.stdout.flush()
    with contextlib.suppress(OSError):
        sys.stderr.buffer.write(_encoded(f"dfs-core: {escaped(text)}\n", sys.stderr))
        sys.stderr.flush()


def say_all(text: str) -> None:
    """Write several lines for people to standard error, as they are laid out."""
    sys.stderr.write("".join(f"{escaped(line)}\n" for line in text.splitlines()))


class StatusLine:
    """Progress on standard error: one line that is overwritten, or without a terminal a line for each change."""

    def __init__(self) -> None:
        self._said = ""

    def show(self, text: str) -> None:
        """Replace the line. Do not write anything else before `remove`."""
        if sys.stderr.isatty():
            sys.stderr.write(f"{_REMOVE_LINE}{escaped(text)}")
            sys.stderr.flush()
        elif text != self._said:
            say(text)
            self._said = text

    def remove(self) -> None:
        """Clear the line in a terminal."""
        if sys.stderr.isatty():
            sys.stderr.write(_REMOVE_LINE)


def _encoded(text: str, stream: TextIO) -> bytes:
    """Encode for the terminal's locale, or as UTF-8 for a file or pipe, so that names keep their bytes.

    The escape sequence that removes a progress bar is written together with the line, because a thread may draw the
    bar again at any time.
    """
    if stream.isatty():
        return ((_REMOVE_LINE if Overwritten.shown else "") + text).encode(stream.encoding, "backslashreplace")
    return text.encode("utf-8", "surrogateescape")


def read_answer(question: str) -> str:
    """Read a line, in lower case and without surrounding spaces; empty at the end of input."""
    sys.stderr.write(question)
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower()


def confirm_with_yes(described: Sequence[str], *, yes: bool) -> bool:
    """Describe what will be done and ask for the whole word 'yes', which scripts may send through a pipe. `yes`:
    already confirmed with --yes.
    """
    for line in described:
        say(line)
    answer = "yes" if yes else read_answer("Continue? Type 'yes': ")
    if not answer and not sys.stdin.isatty():
        sys.stderr.write("\n")
        say(_NO_TERMINAL)
    return answer == "yes"


def confirmed(question: str) -> bool:
    """Ask a yes-or-no question. InvalidInput: there is no terminal."""
    if not sys.stdin.isatty():
        raise InvalidInput(_NO_TERMINAL)
    return click.confirm(escaped(question), default=False, err=True)
