"""The mark in the name of a conflict copy, by which clients and nodes find the original file."""

from __future__ import annotations

import re

CONFLICT_MARK = ".conflict-"  # in the name of a conflict copy made by `sync`; the time and machine follow
_CONFLICT = re.compile(rf"{re.escape(CONFLICT_MARK)}[0-9]{{8}}-[0-9]{{6}}(-[A-Za-z0-9-]*)?(?=(\.[^.]*)?$)")


def original_name(name: str) -> str:
    """Return the original file name if `name` is the name of a conflict copy, and "" otherwise.

    `sync` makes a conflict copy to keep both versions of a file that was changed on both sides.
    """
    found = _CONFLICT.search(name)
    return name[: found.start()] + name[found.end() :] if found else ""
