"""Where a retrieved file goes, and what happens to a file that is there."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    import os


class IfExists(StrEnum):
    """What to do if the target exists, or is created during the transfer.

    NUMBER: use name-2.ext or the next free name. SKIP: keep the existing file without an error. FAIL: keep it and raise
    FileThere, unless it has the content of the requested version.
    """

    REPLACE = "replace"
    NUMBER = "number"
    SKIP = "skip"
    FAIL = "fail"


class Place(NamedTuple):
    """The requested target."""

    path: Path
    if_exists: IfExists = IfExists.REPLACE
    replaces: os.stat_result | None = None  # REPLACE only this file: FileThere if it was changed
