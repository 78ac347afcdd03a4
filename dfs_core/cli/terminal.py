"""Write to the terminal safely, and prompt the user.

Names of files and peers must not be able to move the cursor, change colours or reorder text. On a terminal, control
characters, bidirectional controls, and invisible or unassigned characters are therefore shown as escapes. Output to a
pipe or file is written unchanged, because programs read it. Prompts go to standard error, so that a pipe receives only
results.
"""

from __future__ import annotations

import contextlib
import select
import signal
import sys
import threading
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import TextIO

import click

from dfs_core.disk.whole_files import read_lines
from dfs_core.errors import InvalidInput
from dfs_core.util.format import escaped
from dfs_core.util.sudo import with_sudo

_REMOVE_LINE = "\r\x1b[2K"
_INPUT_BYTES_MAX = 256 * 1024
_NO_TERMINAL = "this command needs a confirmation and there is no terminal: add --yes"
_LONG_WAIT_S = 3.0


def printable(text: str) -> str:
    """Return `text` with unsafe characters escaped if standard output is a terminal, and unchanged otherwise."""
    return escaped(text) if sys.stdout.isatty() else text


def is_interactive() -> bool:
    """Return whether a person is probably typing the command, because its input and output are terminals."""
    return sys.stdin.isatty() and sys.stdout.isatty()


def line_width() -> int:
    """Return the terminal's width in columns, or 80 if standard output is not a terminal."""
    if not sys.stdout.isatty():
        return 80
    import shutil  # shutil imports many compression modules

    return shutil.get_terminal_size().columns


class ProgressBarState:
    """Global flag: `shown` is True while the terminal's last line is a progress bar, which new output must erase."""

    shown = False


def out(line: str, *, end: str = "\n") -> None:
    """Write one or more lines to standard output. Raises BrokenPipeError if the reader has closed the pipe."""
    left = memoryview(_encode(line + end, sys.stdout))
    while left:  # with PYTHONUNBUFFERED, a write may end early without an error when the reader goes away
        left = left[sys.stdout.buffer.write(left) or len(left) :]
    if sys.stdout.isatty():  # keeps the order of lines on standard output and standard error
        sys.stdout.flush()


def say(text: str) -> None:
    """Write a one-line message for the user to standard error, prefixed with "dfs-core: ". Write errors are ignored.

    Under sudo, the commands that the message suggests get sudo too.
    """
    with contextlib.suppress(OSError):
        sys.stdout.flush()
    with contextlib.suppress(OSError):
        sys.stderr.buffer.write(_encode(f"dfs-core: {escaped(with_sudo(text))}\n", sys.stderr))
        sys.stderr.flush()


@contextlib.contextmanager
def saying_if_slow(text: str) -> Iterator[None]:
    """Print `text` once if the block takes long. It is for waits without a time limit, so scripts get it too."""
    timer = threading.Timer(_LONG_WAIT_S, say, [text])
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        timer.join()


def say_all(text: str) -> None:
    """Write a multi-line text to standard error, keeping its line breaks and adding no prefix."""
    sys.stderr.write("".join(f"{escaped(line)}\n" for line in text.splitlines()))


class StatusLine:
    """A progress line on standard error. On a terminal it is overwritten; otherwise each change prints a new line."""

    def __init__(self) -> None:
        self._last_text = ""

    def show(self, text: str) -> None:
        """Replace the status line with `text`. Call `remove` before printing anything else."""
        if sys.stderr.isatty():
            sys.stderr.write(f"{_REMOVE_LINE}{escaped(text)}")
            sys.stderr.flush()
        elif text != self._last_text:
            say(text)
            self._last_text = text

    def remove(self) -> None:
        """Erase the status line if standard error is a terminal."""
        if sys.stderr.isatty():
            sys.stderr.write(_REMOVE_LINE)


def _encode(text: str, stream: TextIO) -> bytes:
    """Encode `text` for `stream`: in the terminal's encoding, or as UTF-8 for a file or pipe.

    In a file or pipe, file names that are not valid UTF-8 keep their original bytes. If a progress bar is shown, the
    escape sequence that erases it is prepended. It must go out in the same write as the text, because another thread
    may redraw the bar at any time.
    """
    if stream.isatty():
        return ((_REMOVE_LINE if ProgressBarState.shown else "") + text).encode(stream.encoding, "backslashreplace")
    return text.encode("utf-8", "surrogateescape")


def _discard_typed_ahead() -> None:
    """Discard a terminal's pending input, which was typed before the user could read the question. A pipe keeps it."""
    import termios

    with contextlib.suppress(OSError, ValueError, termios.error):  # the input is not a terminal
        termios.tcflush(sys.stdin, termios.TCIFLUSH)


@contextlib.contextmanager
def _interruptible() -> Iterator[None]:
    """Let Ctrl-C raise KeyboardInterrupt at once.

    The handler of an event loop only cancels a task, which does not notice that while it waits for an answer.
    """
    handler = signal.getsignal(signal.SIGINT)
    if not callable(handler) or threading.current_thread() is not threading.main_thread():
        yield
        return
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)


def read_answer(question: str) -> str:
    """Return the result of `read_text` in lower case."""
    return read_text(question).lower()


@_interruptible()
def read_text(question: str) -> str:
    """Prompt with `question`, and return the user's reply stripped, or "" at the end of input."""
    _discard_typed_ahead()
    sys.stderr.write(question)
    sys.stderr.flush()
    return sys.stdin.readline(_INPUT_BYTES_MAX).strip()


def input_lines() -> Iterator[str]:
    """Yield the lines of a short standard input as they arrive, in any encoding in which people save text."""
    from dfs_core.util.typed_text import decode_lines

    buffer = getattr(sys.stdin, "buffer", None)
    lines = read_lines(buffer, _INPUT_BYTES_MAX) if buffer else map(str.encode, sys.stdin)
    return decode_lines(islice(lines, 1000))  # endless blank lines must end too


def confirm_with_yes(described: Iterable[str], *, yes: bool, otherwise: str = "") -> bool:
    """Print the lines in `described`, and return whether the user confirms by typing the whole word 'yes'.

    Scripts may send the word through a pipe. If `yes` is set (--yes), there is no prompt. `otherwise` is printed
    without a confirmation, such as "nothing was deleted".
    """
    for line in described:
        say(line)
    if yes:
        return True
    question = "Continue? Type 'yes': "
    may_wait = sys.stdin.isatty() or not _has_input()  # a person may be typing into a pipe, as with ssh
    answer = read_answer(question if may_wait else "")
    if answer and not may_wait:  # so that a script's output shows the question that it has answered
        sys.stderr.write(question)
    if not answer and not sys.stdin.isatty():
        sys.stderr.write("\n" * may_wait)
        say(f"{otherwise}: {_NO_TERMINAL}" if otherwise else _NO_TERMINAL)
        return False
    if answer == "y":
        say("only the whole word 'yes' confirms")
    if answer != "yes" and otherwise:
        say(f"not confirmed: {otherwise}")
    return answer == "yes"


def _has_input() -> bool:
    """Return whether standard input can be read without waiting, because it has data or has ended."""
    try:
        return bool(select.select([sys.stdin], [], [], 0)[0])
    except (OSError, ValueError):  # it is in memory
        return True


@_interruptible()
def confirmed(question: str, *, default: bool | None = False) -> bool:
    """Ask the user a yes-or-no question and return the answer. Raises InvalidInput if there is no terminal.

    Enter alone answers `default`, or repeats the question if that is None.
    """
    if not sys.stdin.isatty():
        raise InvalidInput(_NO_TERMINAL)
    _discard_typed_ahead()
    return click.confirm(escaped(question), default=default, err=True)
