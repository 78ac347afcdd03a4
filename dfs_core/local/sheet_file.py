"""Write a recovery sheet to a file."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.local_files.safe_renames import numbered
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.local.qr_pictures import is_image, qr_image
from dfs_core.util.sudo import sudo_user

if TYPE_CHECKING:
    from dfs_core.crypto.recovery import RecoverySheet


def new_sheet_path(folder: Path) -> Path:
    """Return a path in `folder` for a sheet, whose name no entry has yet."""
    return next(path for path in numbered(folder / "recovery-sheet.txt") if not os.path.lexists(path))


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
