"""The part of a `KeyEntry` that the dashboard keeps in memory for every file of the cluster."""

from __future__ import annotations

import stat

import msgspec

from dfs_core.client import KeyEntry


class KeyRow(msgspec.Struct, frozen=True):
    """A file in a list. Each field has the name and the meaning of a field of `KeyEntry`.

    A field costs 8 MB for a million files. What only the selected file needs is in its `KeyDetail` instead.
    """

    key: str
    version: int = 0
    size: int = 0
    stored_ms: int = 0
    copies: int = 0
    mode: int = 0
    chunks: int = 0
    mtime_ns: int = 0
    author: str = ""

    @classmethod
    def of(cls, entry: KeyEntry) -> KeyRow:
        return cls(*[getattr(entry, field) for field in cls.__struct_fields__])

    @property
    def is_symlink(self) -> bool:
        return stat.S_ISLNK(self.mode)
