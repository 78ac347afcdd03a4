"""A stored file that is open in another program, and whether saving it would replace a version that nobody has seen.

Versions are also recognised by their content, so the user's own saves, and undoing them, never count as a change.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dfs_core.client import KeyNotFound
from dfs_core.client.connections.read_scope import confirmed_reads

if TYPE_CHECKING:
    from dfs_core.client import Client, KeyEntry


@dataclass
class OpenedFile:
    """The temporary copy at `path`. Its next save goes to `key`."""

    path: str
    key: str
    version: int  # the one that was opened
    offered_ns: int  # its mtime when it was opened, or last offered for upload; 0 if it must be offered again
    _seen: set[str] = field(default_factory=set)  # the hashes of its content when it was opened, and at each upload

    async def remember_content(self) -> None:
        """Raises OSError or FileUnusable if the copy cannot be read."""
        from dfs_core.client.local_files.upload_sources import hash_file  # imported here for a faster start

        self._seen.add(await hash_file(self.path))

    async def current(self, client: Client) -> KeyEntry | None:
        """Return the version that a save would replace."""
        try:
            with confirmed_reads():
                return (await client.stat(self.key)).entry
        except KeyNotFound:
            return None

    def warning(self, current: KeyEntry | None) -> str:
        """Return what the user must know before a save replaces `current`, or ""."""
        if current is None:
            return "This file was deleted or renamed since you opened it."
        is_seen = current.version == self.version or current.hash in self._seen
        return "" if is_seen else "The cluster has a newer version than the one you opened."
