"""Recognize the files that programs must create in order to save or to delete, by their names."""

from __future__ import annotations

import re

_RESTIC_LOCK = re.compile(r"(.*/)?locks/[0-9a-f]{64}", re.DOTALL)
_RESTIC_INDEX = re.compile(r"(.*/)?index/[0-9a-f]{64}", re.DOTALL)
_OF_EDITORS = re.compile(
    r"""(.*/)?(
        [^/]*\.tmp                            # Microsoft Office, LibreOffice and many others
        | ~\$[^/]+ | \.~lock\.[^/]+\#         # their lock files
        | sed[a-z0-9]{6}
        | \.goutputstream-[a-z0-9]{6}         # GNOME
        | [^/]+\.sb-[0-9a-f]{8}-[a-z0-9]{6}(/[^/]+)?  # macOS
        | \.[^/]+\.sw[a-px]                   # vim
    )""",
    re.DOTALL | re.IGNORECASE | re.VERBOSE,
)


def is_restic_lock(key: str) -> bool:
    return _RESTIC_LOCK.fullmatch(key) is not None


def is_restic_index(key: str) -> bool:
    return _RESTIC_INDEX.fullmatch(key) is not None


def is_editors_file(key: str) -> bool:
    """Return whether `key` is named like the temporary file or the lock file of an editor."""
    return _OF_EDITORS.fullmatch(key) is not None
