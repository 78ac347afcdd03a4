"""Write a recovery sheet to a file, or draw its QR code on the terminal."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

from dfs_core.cli.qr_pictures import is_image, qr_image, qr_lines
from dfs_core.cli.terminal import out, say
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.local.recovery_sheet_builder import BYTES_MAX
from dfs_core.util.sudo import sudo_user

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


def write_sheet(sheet: RecoverySheet, file: Path) -> None:
    """Write the sheet to a new file that only its owner can read, and fsync it. The suffix may call for a picture.

    Raises InvalidInput if the file exists, and FileUnusable if it cannot be created.
    """
    if is_image(file):
        content = qr_image(sheet.qr_text(), file.suffix[1:].lower(), sheet.text().splitlines())
    else:
        content = f"{sheet.text()}\n".encode()
    try:
        handle = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    except FileExistsError:
        raise InvalidInput(f"{file} exists and is not overwritten; choose another name") from None
    except OSError as error:
        raise FileUnusable(str(file), f"cannot be written: {error.strerror}") from error
    with os.fdopen(handle, "wb") as stream:
        # Under sudo, a file in the user's own directory is theirs, so that they can print it.
        if (user := sudo_user()) and file.parent.stat().st_uid == user.pw_uid:
            with suppress(PermissionError):  # FAT has no owners
                os.fchown(handle, user.pw_uid, user.pw_gid)
        stream.write(content)
        stream.flush()
        os.fsync(handle)
