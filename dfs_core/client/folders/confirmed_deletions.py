"""Record in the cluster that a user has confirmed a mass deletion, so that the other machines do not ask again.

A record is a hidden key, which the cluster deletes after a week. It lists the removed versions, each as a short hash of
its key and its number. A file that was stored again later is therefore not covered. Without a record, a machine asks.
"""

from __future__ import annotations

import contextlib
import secrets
import struct
from collections.abc import Iterable, Mapping
from functools import partial

from blake3 import blake3

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.connections.connection import with_reconnect
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import NotEnoughCopies
from dfs_core.model.ids import UPLOADS

_PREFIX = f"{UPLOADS}~confirmed-deletion-"
_ITEM = struct.Struct("!8sq")
_ITEMS_MAX = 65536  # in one record


def _name(key: str) -> bytes:
    return blake3(key.encode()).digest(8)


async def record_confirmation(client: Client, removals: Iterable[KeyEntry]) -> None:
    """Record that the user has confirmed the removal of these versions. Call it before they are removed."""
    items = [_ITEM.pack(_name(entry.key), entry.version) for entry in removals]
    with contextlib.suppress(*PER_FILE_ERRORS, NotEnoughCopies):  # a full cluster must still allow deletions
        for start in range(0, len(items), _ITEMS_MAX):
            key = f"{_PREFIX}{secrets.token_hex(16)}/versions"
            await client.store(key, b"".join(items[start : start + _ITEMS_MAX]))


async def confirmed_keys(client: Client, versions: Mapping[str, int]) -> set[str]:
    """Return the keys whose removal a user has confirmed, at their version in `versions` or a later one."""
    wanted = {_name(key): (key, version) for key, version in versions.items() if version > 0}
    found: set[str] = set()
    if not wanted:
        return found
    with contextlib.suppress(*PER_FILE_ERRORS):
        async for record in client.keys(_PREFIX):
            if record.size % _ITEM.size or record.size > _ITEMS_MAX * _ITEM.size:
                continue
            data = await with_reconnect(partial(client.retrieve, record.key, version=record.version))
            for name, version in _ITEM.iter_unpack(data):
                if name in wanted and wanted[name][1] <= version:
                    found.add(wanted[name][0])
    return found
