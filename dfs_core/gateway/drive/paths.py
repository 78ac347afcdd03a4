"""Convert between URLs and paths. A path is a dfs key or folder without a slash at either end, or "" for the root.

Ambiguous spellings are refused and never normalized, so the path that is authorized is the path that is used.
"""

from __future__ import annotations

import re
import unicodedata
from urllib.parse import quote, unquote, urlsplit

from dfs_core.client import InvalidInput
from dfs_core.client.filename_key_mapping import FOLDER_PART, check_key, to_nfc
from dfs_core.gateway.drive.errors import DriveError

_CLUTTER = re.compile(r"\._|~\$|\.DS_Store\Z")  # Finder and Office store these beside the user's files


def path_of(url: str) -> str:
    """Return the path in an absolute URL or URL path that has no query. Raises DriveError if it is not valid."""
    try:
        raw = url if url.startswith("/") else urlsplit(url).path
        parts = [unquote(part, errors="strict") for part in raw[1:].removesuffix("/").split("/")]
        is_ambiguous = "#" in url or "?" in url or any("/" in part or part == FOLDER_PART for part in parts)
        if raw.startswith("/") and not is_ambiguous:
            return "" if raw == "/" else check_key("/".join(parts))
    except (ValueError, InvalidInput):
        pass
    raise DriveError(400, "This is not a valid name for a file or folder.")


def url_of(path: str, *, is_folder: bool = False) -> str:
    return quote(f"/{path}/" if path and is_folder else f"/{path}")


def parent_of(path: str) -> str:
    return path.rpartition("/")[0]


def name_of(path: str) -> str:
    return path.rpartition("/")[2]


def is_shown(path: str) -> bool:
    """Return whether the file page lists this name."""
    return not _CLUTTER.match(name_of(path))


def is_within(path: str, folder: str) -> bool:
    """Return whether `path` is `folder` or lies below it, in any Unicode normal form."""
    return not folder or to_nfc(f"{path}/").startswith(to_nfc(f"{folder}/"))


def new_path(folder: str, name: str) -> str:
    """Return the path for a new name in a stored folder. Finder decomposes accents, and keys have them composed.

    A node finds a key only if it is in one normal form throughout, so the name follows a folder that is decomposed.
    """
    return f"{folder}/{unicodedata.normalize('NFC' if folder == to_nfc(folder) else 'NFD', name)}"
