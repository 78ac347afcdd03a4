"""Read a passphrase or a recovery sheet from standard input, whether it is typed, pasted or piped.

A terminal hands over a paste line by line. All of its lines are read here, or the shell would run and record the rest.
"""

from __future__ import annotations

import select
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from dfs_core.cli.terminal import say, saying_if_slow
from dfs_core.disk.whole_files import read_rest
from dfs_core.errors import InvalidInput

_PASTE_GAP_S = 0.3  # a line that follows another within this time belongs to the same paste
_NEXT_LINE = "next line of the code, or Enter: "
_CORRECTION = "type only the wrong or missing group or line, or Enter to give up: "


def read_piped(expected: str, size_max: int) -> bytes:
    """Return the standard input, which is no terminal. `expected` names its content, in case the pipe stays open.

    Raises FileTooLarge if it has more than `size_max` bytes.
    """
    with saying_if_slow(f"waiting for {expected} on standard input; end it with Ctrl-D"):
        if buffer := getattr(sys.stdin, "buffer", None):
            return read_rest(buffer, size_max)
        return sys.stdin.read(size_max).encode(errors="replace")  # a program has replaced the input with a text


def ask_hidden(question: str) -> str:
    """Return one line or one paste without showing it, or "" at the end of input."""
    with _secret_input(hidden=True):
        return _read_entry(question, hidden=True)


def ask_for_sheet(question: str, *, or_passphrase: bool = False) -> str:
    """Return what is entered until a recovery code is complete, or an empty line or Ctrl-D ends it.

    After the empty line, the user can correct a mistyped code. With `or_passphrase`, the input is hidden, and a first
    line that does not begin a sheet is returned at once.
    """
    from dfs_core.crypto.recovery import is_valid_code, resembles_code

    with _secret_input(hidden=or_passphrase):
        text = entry = _read_entry(question, hidden=or_passphrase)
        if or_passphrase and not _begins_sheet(text):
            return text
        while entry.endswith("\n") and not is_valid_code(text):
            entry = _read_entry(_NEXT_LINE, hidden=or_passphrase)
            if not entry.strip():
                break
            text += entry
        if entry.endswith("\n") and resembles_code(text):
            return _corrected(text, hidden=or_passphrase) or text  # a passphrase may look like a code
        return text


def _corrected(text: str, *, hidden: bool) -> str:
    """Ask for the wrong parts of the code `text` until it is valid. Returns "" if the user gives up."""
    from dfs_core.crypto.recovery import with_retyped_part

    while mistake := _mistake_in(text):
        say(mistake)
        part = _read_entry(_CORRECTION, hidden=hidden)
        if not part.strip():
            return ""
        text = with_retyped_part(text, part)
    return text


def _begins_sheet(text: str) -> bool:
    from dfs_core.crypto.recovery import TITLE, has_code_prefix

    return TITLE in text.lower() or has_code_prefix(text)


def _mistake_in(text: str) -> str:
    from dfs_core.crypto.recovery import RecoverySheet

    try:
        RecoverySheet.parse(text)
    except InvalidInput as error:
        return str(error)
    return ""


def _read_entry(question: str, *, hidden: bool) -> str:
    """Return one line, or all lines of a paste. The result ends with a newline unless Ctrl-D has ended it."""
    print(question, end="", file=sys.stderr, flush=True)
    text = line = sys.stdin.readline()
    while line.endswith("\n") and _has_next_line():
        line = sys.stdin.readline()
        text = text + line if line else text.removesuffix("\n")
    if hidden:
        print(file=sys.stderr, flush=True)
    return text


def _has_next_line() -> bool:
    try:
        return bool(select.select([sys.stdin], [], [], _PASTE_GAP_S)[0])
    except (OSError, ValueError):  # a program has replaced the input with a stream that has no descriptor
        return False


@contextmanager
def _secret_input(*, hidden: bool) -> Iterator[None]:
    """Turn the echo off if `hidden`. Afterwards, discard unread input, such as a paste's unfinished last line."""
    import termios

    before = None
    with suppress(OSError, ValueError, termios.error):
        before = termios.tcgetattr(sys.stdin)
    if before is None:
        yield
        return
    try:
        if hidden:
            silent = list(before)
            silent[3] &= ~termios.ECHO
            termios.tcsetattr(sys.stdin, termios.TCSAFLUSH, silent)
        yield
    finally:
        with suppress(termios.error):  # the terminal has hung up
            termios.tcsetattr(sys.stdin, termios.TCSAFLUSH, before)
