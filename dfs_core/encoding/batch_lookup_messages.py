"""Messages with which a client looks up several keys in one request."""

from __future__ import annotations

from typing import Any

import msgspec

from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.encoding.message_base import ClientRequest, Message


class FoundFile(msgspec.Struct, frozen=True):
    """The result of looking up one key: its current version, with the content if it is short, or an error."""

    entry: KeyEntry | None = None
    content: bytes = b""
    code: str = ""
    text: str = ""
    facts: dict[str, Any] = {}


class FilesFound(Message, frozen=True, tag="files_found"):
    """The response to FindFiles: one result per key, in request order. `stale` is true if no leader confirmed them."""

    files: list[FoundFile]
    stale: bool


class FindFiles(ClientRequest, frozen=True, tag="find_files"):
    """A request for the current versions of up to LOOKUP_KEYS_MAX keys.

    The response includes the content of files of at most INLINE_BYTES_MAX bytes, and of files of up to `size_max` bytes
    if it is readily available.
    """

    keys: list[str]
    size_max: int = 0
    reply = FilesFound
    right = "read"
