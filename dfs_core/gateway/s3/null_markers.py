"""Record which delete marker of a key had the id `null` at the source of an import.

An imported version has its old id in an attribute. A delete marker has no attributes, so a hidden key holds its number.
"""

from __future__ import annotations

from dfs_core.client import Client, KeyNotFound
from dfs_core.model.s3.s3_versioning import null_marker_key

_NUMBER = "dfs-null-marker"


class NullMarkers:
    def __init__(self, client: Client) -> None:
        self._client = client

    async def read(self, key: str) -> int:
        """Return the version number of the marker of the dfs key `key`, or 0. It may have been deleted since."""
        try:
            entry, _ = await self._client.find(null_marker_key(key))
        except KeyNotFound:
            return 0
        text = entry.attributes.get(_NUMBER, "")
        return int(text) if text.isdecimal() and len(text) < 20 else 0

    async def write(self, key: str, number: int) -> None:
        await self._client.store(null_marker_key(key), b"", attributes={_NUMBER: str(number)})
