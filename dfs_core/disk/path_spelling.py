"""Find out how the disk spells a path.

macOS accepts names in another case or Unicode form, and `os.path.realpath` keeps them as they were typed. File system
events and the mount table use the spelling of the disk.
"""

from __future__ import annotations

import fcntl
import os
from pathlib import Path

_PATH_BYTES_MAX = 1024  # MAXPATHLEN, the size of the buffer that F_GETPATH fills


def disk_spelling(directory: Path) -> Path:
    """Return the path of `directory` as the disk spells it, or unchanged if that is unknown. Does blocking I/O."""
    if (get_path := getattr(fcntl, "F_GETPATH", None)) is None:
        return directory
    try:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            found = fcntl.fcntl(descriptor, get_path, bytes(_PATH_BYTES_MAX))
        finally:
            os.close(descriptor)
    except OSError:
        return directory
    return Path(os.fsdecode(found.partition(b"\0")[0]))
