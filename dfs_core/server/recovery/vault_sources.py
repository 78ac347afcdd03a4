"""Where the states of the past are read from: a vault's folder or bucket, or vaults that answer."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from dfs_core.errors import InvalidInput, StoreError
from dfs_core.model.ids import Address, ClusterId
from dfs_core.server.config import CONFIG_NAME, OBJECTS_NAME
from dfs_core.store.data_dir import marker_of
from dfs_core.store.vault_reader import BucketPast, VaultReader, open_past


@dataclass(frozen=True, slots=True)
class Arrival:
    """The root of a catalog snapshot, and when it came to this place by the place's own clock; 0: it does not say."""

    root: Address
    arrived_ms: int
    number: int = 0  # 0: it has to be found


class Place(Protocol):
    """Chunks that can be read."""

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes | bytearray: ...
    async def arrivals(self) -> Sequence[Arrival]: ...


class StoredChunks:
    """What one vault has in its folder or bucket, also what it was ordered to delete."""

    def __init__(self, past: VaultReader) -> None:
        self._past = past

    @classmethod
    def open(cls, place: str | Path, cluster: ClusterId) -> StoredChunks:
        """Blocks. InvalidInput: this folder or bucket has no chunks of this cluster. Otherwise as `open_past`."""
        if isinstance(place, Path):
            check_folder(place, cluster)
        past = open_past(place)
        if isinstance(past, BucketPast) and past.cluster not in ("", str(cluster)):
            raise _of_another(str(place), past.cluster, cluster)
        return cls(past)

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes:
        """ChunkNotFound, ChunkCorrupt, StoreError."""
        return await asyncio.to_thread(self._past.get, address)

    async def arrivals(self) -> Sequence[Arrival]:
        """The roots that came to this vault."""
        found = await asyncio.to_thread(self._past.arrivals)
        return [Arrival(root.address, int(root.wall_s * 1000)) for root in found]


def _of_another(place: str, owner: str, cluster: ClusterId) -> InvalidInput:
    return InvalidInput(f"{place} belongs to cluster {owner}, and this sheet to cluster {cluster}")


def check_folder(folder: Path, cluster: ClusterId) -> None:
    """InvalidInput, with what to do, unless this is the data folder of a node of this cluster, with its chunks."""
    if not os.access(folder, os.R_OK | os.X_OK):
        raise InvalidInput(f"you may not read {folder}: run this as the user who runs the vault, or with sudo")
    with contextlib.suppress(StoreError):  # a damaged marker does not matter
        if (owner := marker_of(folder).cluster) != cluster:
            raise _of_another(str(folder), str(owner), cluster)
    if (folder / OBJECTS_NAME).exists():
        raise InvalidInput(
            f"the chunks of this vault are in object storage: give the address that {folder / CONFIG_NAME} names as"
            " 'chunks', in quotes"
        )
    if not (folder / "chunks").is_dir():
        raise InvalidInput(
            f"{folder} is not the data folder of a node: it has no folder 'chunks'. Is its disk mounted? The usual"
            " folder is .local/share/dfs/node in the home of the user who runs the vault"
        )
