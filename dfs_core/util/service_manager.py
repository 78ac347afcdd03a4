"""Report a process's readiness (sd_notify(3)) and the priorities of its log lines to the systemd that runs it.

Without systemd, nothing here has an effect.
"""

from __future__ import annotations

import logging
import os
import socket
from contextlib import suppress
from functools import cache
from typing import IO

_PRIORITIES = ((logging.CRITICAL, 2), (logging.ERROR, 3), (logging.WARNING, 4), (logging.INFO, 6))  # syslog(3)
_DEBUG_PRIORITY = 7


def notify_ready() -> None:
    """Report that this process now does its work, which completes the start of a unit with Type=notify."""
    _send("READY=1\nSTATUS=")


def notify_status(text: str) -> None:
    """Report why this process is not ready, or why it exits. `systemctl status` and `service status` show the text."""
    _send(f"STATUS={' '.join(text.split())[:1000]}")


def _send(message: str) -> None:
    if address := _notify_address():
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(5)
            sender.sendto(message.encode(errors="replace"), address)


@cache
def _notify_address() -> str:
    """Return the address of systemd's socket, and hide it from child processes, whose messages systemd would reject."""
    address = os.environ.pop("NOTIFY_SOCKET", "")
    return f"\0{address[1:]}" if address.startswith("@") else address


def is_journal(stream: IO[str]) -> bool:
    """Return whether `stream` is connected to the journal. The variable alone may have been inherited."""
    with suppress(OSError, ValueError):
        found = os.fstat(stream.fileno())
        return os.environ.get("JOURNAL_STREAM") == f"{found.st_dev}:{found.st_ino}"
    return False


def with_priority(text: str, level: int) -> str:
    """Prefix each line of `text` with the journal's priority for the `logging` level `level`."""
    priority = next((priority for lowest, priority in _PRIORITIES if level >= lowest), _DEBUG_PRIORITY)
    return "\n".join(f"<{priority}>{line}" for line in text.split("\n"))


def is_sandboxed() -> bool:
    """Return whether this process is a system service. Of the units of dfs, only these have a runtime directory."""
    return "RUNTIME_DIRECTORY" in os.environ
