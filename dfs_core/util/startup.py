"""The first steps of each command: usable standard streams, and UTF-8 for names.

Service managers may start jobs without standard input, output or error. The next opened file would then get this
descriptor, and output would be written into it. Closed streams are therefore replaced: output is discarded, and reading
or writing data fails.

File names and keys are bytes that are read as UTF-8, whatever the locale. If Python would decode them differently, it
is started again in its UTF-8 mode. Terminals still get the encoding of their locale.
"""

from __future__ import annotations

import contextlib
import fcntl
import gc
import io
import os
import sys
from typing import Any

_USUAL = gc.get_threshold()
_IMPORTING = 200_000  # new objects between two garbage collections: more than any command imports


def prepare() -> None:
    """Call this first, before any file is opened."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if not _is_usable(number, for_reading=number == 0):
            stream = _nowhere(number)
            setattr(sys, name, stream)
            setattr(sys, f"__{name}__", stream)
    if not sys.flags.utf8_mode and sys.getfilesystemencoding() != "utf-8":
        with contextlib.suppress(OSError):  # otherwise names are decoded as in the locale, which is right for most
            os.execv(sys.executable, [sys.executable, "-X", "utf8", *sys.orig_argv[1:]])
    if sys.flags.utf8_mode:
        _write_as_terminals_read()


def importing() -> None:
    """Collect garbage rarely until `all_imported`, since imported objects stay."""
    gc.set_threshold(_IMPORTING, 10, 10)


def all_imported() -> None:
    """Collect garbage normally again, without the imported objects. Does nothing without `importing`."""
    if gc.get_threshold()[0] == _IMPORTING:
        gc.freeze()
        gc.set_threshold(*_USUAL)


def _is_usable(number: int, *, for_reading: bool) -> bool:
    try:
        direction = fcntl.fcntl(number, fcntl.F_GETFL) & os.O_ACCMODE
    except OSError:
        return False
    return direction in (os.O_RDWR, os.O_RDONLY if for_reading else os.O_WRONLY)


def _nowhere(number: int) -> io.TextIOWrapper:
    """A stream for a closed descriptor, which is occupied so that no other file gets it."""
    # Opened in the wrong direction, so that using the descriptor directly fails.
    opened = os.open(os.devnull, os.O_WRONLY if number == 0 else os.O_RDONLY)
    if opened != number:
        os.dup2(opened, number)
        os.close(opened)
    os.set_inheritable(number, True)  # for starting Python again
    if number == 0:
        return open(number, encoding="utf-8", closefd=False)
    return io.TextIOWrapper(io.BufferedWriter(_Vanishing(number)), encoding="utf-8", errors="replace")


class _Vanishing(io.RawIOBase):
    """Discards all output."""

    def __init__(self, number: int) -> None:
        self._number = number

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        return len(data)

    def fileno(self) -> int:
        return self._number


def _write_as_terminals_read() -> None:
    """Write to terminals in the encoding of their locale, which may not be UTF-8.

    The C locale says nothing about it.
    """
    from _locale import CODESET, nl_langinfo  # importing `locale` takes longer than everything here

    wanted = nl_langinfo(CODESET)
    if wanted.upper() in ("", "UTF-8", "ANSI_X3.4-1968", "US-ASCII", "646"):
        return
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and stream.isatty():
            stream.reconfigure(encoding=wanted, errors="backslashreplace")
