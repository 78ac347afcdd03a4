"""The names that file systems, file managers and editors leave in a directory without the user's doing.

They do not make a directory non-empty. Code that lists a directory of a node must not rely on this list, which can
never be complete: it picks its own names by their pattern, and leaves all others alone.
"""

from __future__ import annotations

import re

_INCIDENTAL = re.compile(
    r"lost\+found|\.snapshots?|\.zfs|\.Trash(-\d+)?|\.directory"  # Linux
    r"|\.DS_Store|\._.+|\.Trashes|\.fseventsd|\.Spotlight-V100|\.TemporaryItems|\.localized|Icon\r"  # macOS
    r"|Thumbs\.db|desktop\.ini|System Volume Information|\$RECYCLE\.BIN"  # Windows
    r"|@eaDir|#recycle|#snapshot|@Recycle|\.@__thumb"  # Synology and QNAP
    r"|\.keep|\.gitkeep"  # markers that keep an empty folder in existence
    r"|node\.toml(~|\.bak|\.orig|\.save)|\.node\.toml\.sw.|\.#node\.toml|#node\.toml#",  # an editor's
    re.IGNORECASE,
)


def is_incidental(name: str) -> bool:
    return _INCIDENTAL.fullmatch(name) is not None
