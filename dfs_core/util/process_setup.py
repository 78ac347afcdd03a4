"""Process setup that every command runs first: usable standard streams, and UTF-8 for file names.

A service manager may start a job with stdin, stdout or stderr closed. The next file to be opened would then get that
descriptor, and output would be written into it. Closed streams are therefore replaced: printed output is discarded, and
reading or writing the descriptor directly fails.

File names and keys are decoded as UTF-8 regardless of the locale. If Python would decode them differently, the process
re-executes itself in Python's UTF-8 mode. Output to a terminal still uses the locale's encoding.
"""

from __future__ import annotations

import contextlib
import fcntl
import gc
import io
import os
import sys
from typing import Any

_DEFAULT_GC_THRESHOLD = gc.get_threshold()
_IMPORT_GC_THRESHOLD = 200_000  # allocations between two garbage collections: more than any command's imports make


def prepare() -> None:
    """Replace closed standard streams, and re-execute Python in UTF-8 mode if needed. Call before opening any file."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if not _is_usable(number, for_reading=number == 0):
            stream = _placeholder_stream(number)
            setattr(sys, name, stream)
            setattr(sys, f"__{name}__", stream)
    if not sys.flags.utf8_mode and sys.getfilesystemencoding() != "utf-8":
        with contextlib.suppress(OSError):  # on failure, names are decoded with the locale, which works for most
            os.execv(sys.executable, [sys.executable, "-X", "utf8", *sys.orig_argv[1:]])
    if sys.flags.utf8_mode:
        _use_locale_encoding_for_terminals()


def begin_imports() -> None:
    """Make Python's garbage collector run rarely until `end_imports`, since imported objects are never freed."""
    gc.set_threshold(_IMPORT_GC_THRESHOLD, 10, 10)


def end_imports() -> None:
    """Restore Python's normal garbage collection, exempting the imported objects from it.

    Does nothing unless `begin_imports` was called.
    """
    if gc.get_threshold()[0] == _IMPORT_GC_THRESHOLD:
        gc.freeze()
        gc.set_threshold(*_DEFAULT_GC_THRESHOLD)


def _is_usable(number: int, *, for_reading: bool) -> bool:
    try:
        direction = fcntl.fcntl(number, fcntl.F_GETFL) & os.O_ACCMODE
    except OSError:
        return False
    return direction in (os.O_RDWR, os.O_RDONLY if for_reading else os.O_WRONLY)


def _placeholder_stream(number: int) -> io.TextIOWrapper:
    """Return a placeholder for the standard stream with the descriptor `number`, which was closed at startup.

    This also occupies the descriptor, so that no file opened later can get its number.
    """
    # Opened in the wrong direction, so that using the descriptor directly fails.
    opened = os.open(os.devnull, os.O_WRONLY if number == 0 else os.O_RDONLY)
    if opened != number:
        os.dup2(opened, number)
        os.close(opened)
    os.set_inheritable(number, True)  # must survive re-executing Python
    if number == 0:
        return open(number, encoding="utf-8", closefd=False)
    return io.TextIOWrapper(io.BufferedWriter(_NullOutput(number)), encoding="utf-8", errors="replace")


class _NullOutput(io.RawIOBase):
    """A raw stream that discards all output."""

    def __init__(self, number: int) -> None:
        self._number = number

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        return len(data)

    def fileno(self) -> int:
        return self._number


def _use_locale_encoding_for_terminals() -> None:
    """Make stdout and stderr use the locale's encoding if they are terminals, since a terminal may not expect UTF-8.

    The C locale gives no information about the terminal, so UTF-8 is kept in that case.
    """
    from _locale import CODESET, nl_langinfo  # importing `locale` takes longer than everything here

    codeset = nl_langinfo(CODESET)
    if codeset.upper() in ("", "UTF-8", "ANSI_X3.4-1968", "US-ASCII", "646"):
        return
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and stream.isatty():
            stream.reconfigure(encoding=codeset, errors="backslashreplace")
