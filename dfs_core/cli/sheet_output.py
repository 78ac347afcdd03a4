"""Draw a recovery sheet's QR code on the terminal, and find out whether a stream that carries a sheet is a file."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from typing import TYPE_CHECKING, TextIO

from dfs_core.cli.terminal import out, say
from dfs_core.local.qr_pictures import qr_lines
from dfs_core.local.recovery_sheet_builder import BYTES_MAX

if TYPE_CHECKING:
    from dfs_core.crypto.recovery import RecoverySheet


def redirected_file(stream: TextIO) -> int | None:
    """Return the descriptor of a standard stream if that is a regular file, and otherwise None."""
    with suppress(OSError):  # a program has replaced it with a stream that has no descriptor
        if stat.S_ISREG(os.fstat(stream.fileno()).st_mode):
            return stream.fileno()
    return None


def show_qr_code(sheet: RecoverySheet) -> None:
    if len(code := sheet.qr_text()) > BYTES_MAX:
        say("the recovery sheet has too many secret epochs to fit in a QR code: use the text instead")
        return
    out("")
    for line in qr_lines(code):
        out(line)
