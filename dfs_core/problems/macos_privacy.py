"""Explain the errors that the privacy settings of macOS cause.

A launchd job lacks the permissions of Terminal, so a command can succeed where its service fails. macOS refuses a
protected directory with EPERM, and the local network with EHOSTUNREACH (Apple's technote TN3179). Both errors have
other causes too, so the advice is conditional.
"""

from __future__ import annotations

import errno
import os
import sys

from dfs_core.problems.text_parsers import DISK_ACCESS as DISK_ACCESS
from dfs_core.problems.text_parsers import LOCAL_NETWORK as LOCAL_NETWORK


def applies() -> bool:
    """Return whether this system has the privacy settings of macOS."""
    return sys.platform == "darwin"


def disk_advice(error: OSError) -> str:
    """Return advice if macOS may have caused this error of a file operation, and otherwise ""."""
    if not applies() or error.errno != errno.EPERM:
        return ""
    program = "your terminal program" if os.environ.get("TERM") else interpreter()  # launchd sets no TERM
    return f"if macOS protects this place, add {program} to {DISK_ACCESS} and restart it"


def interpreter() -> str:
    """Return the path of the program that macOS grants permissions to when launchd runs dfs."""
    import psutil  # only needed after an error

    return str(psutil.Process().exe())  # the path that was run may be a symlink, or a launcher for Python.app


def file_error_text(error: OSError) -> str:
    """Return the text of an error of a file operation, followed by any `disk_advice`."""
    return "; ".join(filter(None, (error.strerror or str(error), disk_advice(error))))


def network_note(error: OSError) -> str:
    """Return a suffix for the text of a failed connection attempt if macOS may have blocked it, and otherwise ""."""
    if not applies() or error.errno not in (errno.EHOSTUNREACH, errno.EPERM):
        return ""
    return f" (if that machine is running, allow Python on the Mac in {LOCAL_NETWORK})"
