"""The destination of a download, and the policy for a file that already exists there."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    import os


class IfExists(StrEnum):
    """What a download does if its target file already exists, or appears during the transfer.

    REPLACE overwrites it. NUMBER uses name-2.ext or the next free name. SKIP keeps the existing file without an error.
    FAIL keeps it and raises FileThere, unless it already has the content of the requested version.
    """

    REPLACE = "replace"
    NUMBER = "number"
    SKIP = "skip"
    FAIL = "fail"


class Place(NamedTuple):
    """The destination of a download: a local path, and what to do if a file already exists there."""

    path: Path
    if_exists: IfExists = IfExists.REPLACE
    replaces: os.stat_result | None = None  # with REPLACE: raise FileThere unless the file still matches this
    mode: int = 0  # if nonzero, the file gets this mode instead of the stored one
    similar: Path | None = None  # the base of a delta, if that is not the file at `path`
