"""Open local files in their default application, using `xdg-open` or the `open` command of macOS."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from typing import IO

from dfs_tui.cluster.local_fs import DISK_TIMEOUT_S, with_deadline
from dfs_tui.cluster.source import SourceError

WAIT_S = 2.0  # an opener that fails has exited by then; one that still runs is probably the application itself
TEXT_BYTES_MAX = 4096
PROGRAMS = frozenset(
    (".appimage", ".app", ".bat", ".cmd", ".command", ".desktop", ".exe", ".jar", ".js", ".pkg", ".ps1", ".py", ".scpt",
     ".sh", ".terminal", ".tool", ".url", ".vbs", ".webloc", ".workflow")
)  # fmt: skip
_XDG_EXIT_CODES = {1: "invalid command line", 2: "there is no such file", 3: "no program opens files of this kind"}


def program() -> str:
    """Return the name of this system's command for opening a file in its default application."""
    return "open" if sys.platform == "darwin" else "xdg-open"


async def may_run(path: str) -> bool:
    """Return whether opening this file might execute it, judging by its extension and permissions, not its content.

    Returns True if the disk does not respond in time.
    """
    with contextlib.suppress(SourceError):
        return await with_deadline(DISK_TIMEOUT_S, lambda: _may_run(Path(path)))
    return True


async def open_file(path: str) -> None:
    """Open a file in its default application.

    The opener runs without a shell, in its own session and detached from the terminal, so it neither draws over the
    dashboard nor exits with it.

    Raises SourceError if the file, a desktop or the opener is missing, or if the opener fails.
    """
    found = await with_deadline(DISK_TIMEOUT_S, why_unavailable)
    if found:
        raise SourceError(found)
    await with_deadline(DISK_TIMEOUT_S + WAIT_S, lambda: _open(path))


def why_unavailable() -> str:
    """Return why this machine cannot open files in desktop applications, or "" if it can."""
    if shutil.which(program()) is None:
        return f"the program {program()} is not installed"
    if sys.platform != "darwin" and not (os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY")):
        return "there is no desktop here (neither DISPLAY nor WAYLAND_DISPLAY is set)"
    return ""


def terminal_program() -> list[str]:
    """Return the command line of the user's terminal editor or pager (VISUAL, EDITOR, PAGER), or [] if there is
    none.
    """
    for name in ("VISUAL", "EDITOR", "PAGER"):
        with contextlib.suppress(ValueError):  # an unclosed quote
            words = shlex.split(os.environ.get(name, ""))
            if words and shutil.which(words[0]):
                return words
    return []


def _may_run(path: Path) -> bool:
    if path.suffix.lower() in PROGRAMS:
        return True
    try:
        return bool(path.stat().st_mode & 0o111)
    except OSError:
        return False  # the file is missing; `_open` reports that


def _open(path: str) -> None:
    if not Path(path).is_file():
        raise SourceError("the file no longer exists")
    with tempfile.TemporaryFile() as stderr_file:  # not a pipe: SIGPIPE would kill the opener once we stop reading
        try:
            opener = subprocess.Popen(
                [program(), path],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=stderr_file,
                start_new_session=True,
                close_fds=True,
            )
        except OSError as error:
            raise SourceError(f"{program()}: {error.strerror or error}") from error
        try:
            code = opener.wait(timeout=WAIT_S)
        except subprocess.TimeoutExpired:
            threading.Thread(target=opener.wait, name="opener", daemon=True).start()  # avoids a zombie process
            return
        if code:
            raise SourceError(_error_message(code, stderr_file))


def _error_message(code: int, stderr_file: IO[bytes]) -> str:
    """Return a one-line error for a failed opener: its last line of stderr, or else the meaning of its exit code."""
    text = b""
    with contextlib.suppress(OSError):
        stderr_file.seek(0)
        text = stderr_file.read(TEXT_BYTES_MAX)
    lines = text.decode(errors="replace").strip().splitlines()
    meaning = _XDG_EXIT_CODES.get(code, f"exit code {code}") if program() == "xdg-open" else f"exit code {code}"
    return f"{program()}: {lines[-1].strip() if lines else meaning}"
