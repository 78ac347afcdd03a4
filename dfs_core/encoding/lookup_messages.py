"""Messages with which clients find several keys at once."""

from __future__ import annotations

from typing import Any

import msgspec

from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.encoding.message import ClientRequest, Message


class FoundFile(msgspec.Struct, frozen=True):
    """The current version of a key, with its content if it is short; or an error."""

    entry: KeyEntry | None = None
    content: bytes = b""
    code: str = ""
    text: str = ""
    facts: dict[str, Any] = {}


class FilesFound(Message, frozen=True, tag="files_found"):
    """The answers in the order of the request. `stale`: no leader confirmed the catalog."""

    files: list[FoundFile]
    stale: bool


class FindFiles(ClientRequest, frozen=True, tag="find_files"):
    """Find the current versions of up to FOUND_FILES_MAX keys.

    The contents of those that have at most INLINE_BYTES_MAX bytes come with them, and those of up to `size_max` bytes
    if they are at hand.
    """

    keys: list[str]
    size_max: int = 0
    reply = FilesFound
    right = "read"
