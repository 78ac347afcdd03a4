"""Which of the access keys that were imported from MinIO may use a bucket.

Their policies were written for a server that had nothing but buckets, whereas every top-level folder of dfs is a
bucket. An imported key may therefore use a folder only if the folder's entry admits it. The attribute that says so is
deleted with the folder, and is never copied or moved to another one, so that each new folder is closed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

import msgspec

from dfs_core.model.ids import to_nfc

IMPORTED_KEYS = "dfs-imported-keys"  # attribute of a bucket's folder entry


class ImportedKeys(NamedTuple):
    """A set of imported access keys: those named in `listed`, or with `all_but` every other one, now and later.

    `has_denials` says that the user has taken the bucket away from keys, so that no key may be added unasked.
    """

    all_but: bool = False
    listed: frozenset[str] = frozenset()
    has_denials: bool = False

    def includes(self, name: str) -> bool:
        return self.all_but != (name in self.listed)

    def changed(self, *, allow: Iterable[str] = (), deny: Iterable[str] = ()) -> ImportedKeys:
        added, dropped = (deny, allow) if self.all_but else (allow, deny)
        return self._replace(listed=self.listed.union(added).difference(dropped))

    def attributes(self, bucket: str) -> dict[str, str]:
        """Return the attributes that admit these keys to `bucket`."""
        text = msgspec.json.encode((to_nfc(bucket), self.all_but, sorted(self.listed), self.has_denials)).decode()
        return {} if self == NO_KEYS else {IMPORTED_KEYS: text}


NO_KEYS, ALL_KEYS = ImportedKeys(), ImportedKeys(all_but=True)


def admitted_keys(bucket: str, attributes: Mapping[str, str]) -> ImportedKeys:
    """Return the keys that the attributes of a bucket's folder entry admit.

    The attribute names its bucket, because 0.9.0 has stored copies of it in other folders.
    """
    try:
        name, all_but, listed, has_denials = msgspec.json.decode(
            attributes.get(IMPORTED_KEYS, ""), type=tuple[str, bool, frozenset[str], bool]
        )
    except msgspec.DecodeError:
        return NO_KEYS
    return ImportedKeys(all_but, listed, has_denials) if name == to_nfc(bucket) else NO_KEYS
