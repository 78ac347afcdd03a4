"""Note in the cluster what a sync has asked or learned about some versions, for the syncs that lack its sync base.

A note is a hidden key, which the cluster deletes after a week. It lists versions, each as a short hash of its key and
its number. A file that was stored again later is therefore not covered.
"""

from __future__ import annotations

import contextlib
import secrets
import struct
from collections.abc import Iterable, Mapping

from blake3 import blake3

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import NotEnoughCopies
from dfs_core.model.ids import UPLOADS

_ITEM = struct.Struct("!8sq")
_ITEMS_MAX = 65536  # in one note


def _name(key: str) -> bytes:
    return blake3(key.encode()).digest(8)


class VersionNotes:
    """The notes of one kind."""

    def __init__(self, kind: str) -> None:
        self._prefix = f"{UPLOADS}~{kind}-"

    async def add(self, client: Client, entries: Iterable[KeyEntry]) -> None:
        items = [_ITEM.pack(_name(entry.key), entry.version) for entry in entries]
        with contextlib.suppress(*PER_FILE_ERRORS, NotEnoughCopies):  # a full cluster must still allow deletions
            for start in range(0, len(items), _ITEMS_MAX):
                key = f"{self._prefix}{secrets.token_hex(16)}/versions"
                await client.store(key, b"".join(items[start : start + _ITEMS_MAX]))

    async def find(self, client: Client, versions: Mapping[str, int]) -> set[str]:
        """Return the keys that were noted at their version in `versions`, or at a later one."""
        wanted = {_name(key): (key, version) for key, version in versions.items() if version > 0}
        found: set[str] = set()
        if not wanted:
            return found
        with contextlib.suppress(*PER_FILE_ERRORS):
            async for note in client.keys(self._prefix):
                if note.size % _ITEM.size or note.size > _ITEMS_MAX * _ITEM.size:
                    continue
                data = await client.retrieve(note.key, version=note.version)
                for name, version in _ITEM.iter_unpack(data):
                    if name in wanted and wanted[name][1] <= version:
                        found.add(wanted[name][0])
        return found


# A user has confirmed their removal, so the other machines do not ask again. Note them before they are removed.
CONFIRMED_DELETIONS = VersionNotes("confirmed-deletion")
# A backup has asked whether it may remove them, so a first sync asks too.
QUESTIONED_REMOVALS = VersionNotes("questioned-removal")
