"""The format of a note: a hidden key that lists versions, each as a short hash of a name and its number.

`client/api/version_notes.py` says what notes are for. Nodes of all releases keep them as ordinary hidden keys.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import NamedTuple

from blake3 import blake3

from dfs_core.limits import INLINE_BYTES_MAX
from dfs_core.model.ids import HIDDEN_STATE, IMPORT_RECORDS

NOTE_ITEM = struct.Struct("!8sq")


def short_hash(name: str) -> bytes:
    return blake3(name.encode()).digest(8)


class NoteKind(NamedTuple):
    """The key prefix of the notes of one kind, and the size of the largest."""

    prefix: str
    bytes_max: int

    def encode(self, versions: Iterable[tuple[str, int]]) -> list[tuple[str, bytes]]:
        """Return the keys and contents of the notes that list these names with their version numbers."""
        items = b"".join(NOTE_ITEM.pack(short_hash(name), number) for name, number in versions)
        notes = (items[start : start + self.bytes_max] for start in range(0, len(items), self.bytes_max))
        return [(f"{self.prefix}{blake3(note).hexdigest(16)}/versions", note) for note in notes]

    def allows_size(self, size: int) -> bool:
        return size % NOTE_ITEM.size == 0 and size <= self.bytes_max


# Leaders keep the keys with this prefix for a year. Each note is small enough to be stored in the catalog, because
# a note in chunks could itself be lost.
GIVEN_UP = NoteKind(f"{IMPORT_RECORDS}given-up-", INLINE_BYTES_MAX)
CONFIRMED_DELETION = NoteKind(f"{HIDDEN_STATE}confirmed-deletion-", 65536 * NOTE_ITEM.size)  # kept for a week


def is_note(path: str) -> bool:
    """Return whether every key that begins with `path` is that of a note."""
    return path.startswith((GIVEN_UP.prefix, CONFIRMED_DELETION.prefix))
