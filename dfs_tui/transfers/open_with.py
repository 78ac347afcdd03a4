"""Opening files with the program that this system has for them."""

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

WAIT_S = 2.0  # an opener that failed has ended by then; one that is the program itself continues
TEXT_BYTES_MAX = 4096
PROGRAMS = frozenset(
    (".appimage", ".app", ".bat", ".cmd", ".command", ".desktop", ".exe", ".jar", ".js", ".pkg", ".ps1", ".py", ".scpt",
     ".sh", ".terminal", ".tool", ".url", ".vbs", ".webloc", ".workflow")
)  # fmt: skip
_XDG = {1: "the opener was called wrongly", 2: "there is no such file", 3: "no program opens files of this kind"}


def program() -> str:
    """The command that opens files on this system."""
    return "open" if sys.platform == "darwin" else "xdg-open"


async def may_run(path: str) -> bool:
    """Might opening this file execute it? Decided by its extension and permissions, not its content.

    True if the disk does not answer.
    """
    with contextlib.suppress(SourceError):
        return await with_deadline(DISK_TIMEOUT_S, lambda: _may_run(Path(path)))
    return True


async def open_file(path: str) -> None:
    """Open a file with the system's program. SourceError: there is no file, no desktop or no opener, or it failed.

    The opener runs without a shell, in its own session and without the terminal. So it can neither draw over the
    dashboard nor end with it.
    """
    found = await with_deadline(DISK_TIMEOUT_S, why_not)
    if found:
        raise SourceError(found)
    await with_deadline(DISK_TIMEOUT_S + WAIT_S, lambda: _open(path))


def why_not() -> str:
    """Why this machine cannot open files now; empty if it can."""
    if shutil.which(program()) is None:
        return f"there is no {program()} on this machine"
    if sys.platform != "darwin" and not (os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY")):
        return "there is no desktop here (neither DISPLAY nor WAYLAND_DISPLAY is set)"
    return ""


def terminal_program() -> list[str]:
    """The user's own program for texts in a terminal, as words; empty: none is known."""
    for name in ("VISUAL", "EDITOR", "PAGER"):
        with contextlib.suppress(ValueError):  # an open quote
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
        return False  # there is nothing to open; opening reports that


def _open(path: str) -> None:
    if not Path(path).is_file():
        raise SourceError("it no longer exists")
    with tempfile.TemporaryFile() as said:  # not a pipe: the opener would be killed when nobody reads it any more
        try:
            opener = subprocess.Popen(
                [program(), path],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=said,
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
            raise SourceError(_why(code, said))


def _why(code: int, said: IO[bytes]) -> str:
    """One line: the opener's last output, else the meaning of its exit code."""
    text = b""
    with contextlib.suppress(OSError):
        said.seek(0)
        text = said.read(TEXT_BYTES_MAX)
    lines = text.decode(errors="replace").strip().splitlines()
    action_for = _XDG.get(code, f"exit code {code}") if program() == "xdg-open" else f"exit code {code}"
    return f"{program()}: {lines[-1].strip() if lines else action_for}"
