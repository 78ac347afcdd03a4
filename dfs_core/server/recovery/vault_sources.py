"""Sources from which old snapshots and chunks are read: a vault's data directory, its bucket, or running vaults."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol

from dfs_core.disk import presence
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.model.ids import Address, ClusterId
from dfs_core.model.receipt import Receipt
from dfs_core.model.storage_state import REASON_LENGTH_MAX
from dfs_core.paths import expand_path
from dfs_core.server.config import CONFIG_NAME, OBJECTS_NAME, chunks_setting
from dfs_core.server.recovery.arrival_order import Arrival, chained
from dfs_core.store.data_dir import marker_of
from dfs_core.store.disks.disk_list import added_disks, read_owner, store_directories
from dfs_core.store.objects.object_url import ObjectUrl
from dfs_core.store.offline_chunk_scan import (
    CHUNK_DIRECTORIES,
    FoundChunk,
    chunks_in_directory,
    chunks_in_object_storage,
)
from dfs_core.store.vault_reader import BucketVaultReader, DirectoryVaultReader, VaultReader, open_vault_reader
from dfs_core.util.format import escaped, shell_word, short_id


class MissingDisk(NamedTuple):
    """A disk of the vault `node` that cannot be read. The chunks that seem lost may be on it."""

    node: str  # empty if it is unknown
    path: str

    def __str__(self) -> str:
        vault = f"the vault {short_id(self.node)}" if self.node else "a vault"
        path = escaped(self.path[:REASON_LENGTH_MAX])
        return (
            f"the disk {path} of {vault} has failed or is not mounted, and may have the missing data. If you can, mount"
            " it and run this again"
        )


class VaultSource(Protocol):
    """A readable source of a vault's chunks, and of the arrival times of its snapshot roots."""

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes | bytearray: ...
    async def lacking(self, addresses: Sequence[bytes]) -> set[bytes]: ...
    async def arrivals(self) -> Sequence[Arrival]: ...
    async def receipts(self) -> Sequence[Receipt]: ...
    async def missing_disks(self) -> Sequence[MissingDisk]: ...


class DirectVaultSource:
    """Read chunks directly from a vault's data directory or bucket, including those under its deletion hold."""

    def __init__(self, reader: VaultReader, node: str = "", *, is_single_disk: bool = False) -> None:
        self._reader = reader
        self._missing = reader.left_out if isinstance(reader, DirectoryVaultReader) else []
        self.node = node  # the id of the node that owns the chunks; empty if it is unknown
        self.is_single_disk = is_single_disk  # without the data directory, which lists the node's other disks

    @classmethod
    def open(cls, location: str | Path, cluster: ClusterId) -> DirectVaultSource:
        """Open a vault's data directory or bucket URL. Does blocking I/O.

        Raises InvalidInput if it holds no chunks of `cluster`, and any error of `open_vault_reader`.
        """
        if isinstance(location, Path):
            check_data_dir(location, cluster)
        reader = open_vault_reader(location)
        if isinstance(reader, BucketVaultReader):
            if reader.cluster not in ("", str(cluster)):
                raise _wrong_cluster(str(location), reader.cluster, cluster)
            return cls(reader, reader.node)
        with contextlib.suppress(StoreError):  # a damaged marker does not matter
            return cls(reader, str(marker_of(Path(location)).node))
        for owner in filter(None, map(read_owner, store_directories(Path(location)))):
            return cls(reader, owner.node, is_single_disk=not added_disks(Path(location)))
        return cls(reader)

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes:
        """Read one encrypted chunk.

        Raises ChunkNotFound if it is missing, ChunkCorrupt if it is damaged, and StoreError if it cannot be read.
        """
        return await asyncio.to_thread(self._reader.get, address)

    async def lacking(self, addresses: Sequence[bytes]) -> set[bytes]:
        """Return those of `addresses` that the vault does not have. Raises StoreError if it cannot be read."""
        here = await asyncio.to_thread(self._reader.which, [Address(each) for each in addresses])
        return {address for address, is_here in zip(addresses, here, strict=True) if not is_here}

    async def arrivals(self) -> Sequence[Arrival]:
        """Return the snapshot roots that this vault has received, with their arrival times."""
        found = await asyncio.to_thread(self._reader.arrivals)
        return chained([Arrival(root.address, int(root.wall_s * 1000), age_s=root.age_s) for root in found])

    async def receipts(self) -> Sequence[Receipt]:
        """Return the receipts of the vault's restore points. A vault of an older release has none."""
        return await asyncio.to_thread(self._reader.restore_points)

    def find_disks_in(self, other: DirectVaultSource) -> None:
        """Stop missing the disks that `other` reads, because they are mounted at another path."""
        if isinstance(other._reader, DirectoryVaultReader):
            names = {each.name for each in other._reader.directories}
            self._missing = [each for each in self._missing if each.name not in names]

    async def missing_disks(self) -> Sequence[MissingDisk]:
        """Return the disks that the vault's data directory lists, but that cannot be read."""
        return [MissingDisk(self.node, str(each.parent)) for each in self._missing]


def storage_named(name: str) -> str | Path | None:
    """Return the bucket URL or the directory that a value of --from names, or None if it names neither."""
    if "://" in name:
        return name
    path = expand_path(name)
    try:
        return path if name and presence.is_dir(path) else None
    except PermissionError:  # under sudo, a node's account may not even search the working directory
        return path if "/" in name else None


def _wrong_cluster(location: str, owner: str, cluster: ClusterId) -> InvalidInput:
    return InvalidInput(f"{location} belongs to cluster {owner}, but this recovery sheet is for cluster {cluster}")


def _cluster_of(directory: Path) -> str:
    """Return the id of the cluster that a data directory or a disk belongs to, or "" if that record is damaged."""
    with contextlib.suppress(StoreError):
        return str(marker_of(directory).cluster)
    return next((owner.cluster for owner in map(read_owner, store_directories(directory)) if owner), "")


def check_data_dir(directory: Path, cluster: ClusterId) -> None:
    """Check that `directory` is the readable data directory of a node of `cluster`, and contains its chunks.

    Raises InvalidInput, with advice, if it is not.
    """
    if not os.access(directory, os.R_OK | os.X_OK):
        raise InvalidInput(f"no permission to read {directory}: run this as the user who runs the vault, or with sudo")
    if not os.access(directory, os.R_OK | os.X_OK, effective_ids=True):
        chown = f"sudo chown -R {os.geteuid()}"
        raise InvalidInput(
            f"the account of the new node may not read {directory}: if its node no longer exists, run '{chown}"
            f" {shell_word(str(directory))}'. Otherwise, copy it to a place that this account can reach, and give it"
            f" the copy with '{chown} COPY'"
        )
    if (owner := _cluster_of(directory)) not in ("", str(cluster)):
        raise _wrong_cluster(str(directory), owner, cluster)
    if presence.exists(directory / OBJECTS_NAME):
        raise InvalidInput(
            "the chunks of this vault are in object storage: instead of its directory, pass their URL in quotes. It is"
            f" the setting 'chunks' in {directory / CONFIG_NAME}"
        )
    if not any(presence.is_dir(each / "chunks") for each in store_directories(directory)):
        raise InvalidInput(
            f"{directory} is not a node's data directory: it has no subdirectory 'chunks'. Is its disk mounted? The"
            " usual location is .local/share/dfs/node in the home directory of the user who runs the vault"
        )


def chunks_to_import(
    directory: Path, cluster: str, unreadable: Callable[[Path, OSError], None]
) -> Iterator[FoundChunk]:
    """Return an iterator over all chunks of a data directory, for `recovery import`. Does blocking I/O.

    `unreadable` is called for each part that has to be skipped. Raises InvalidInput if `directory` is unreadable, is no
    data directory, or belongs to another cluster than `cluster`.
    """
    if not os.path.isdir(directory):  # noqa: PTH112 - `Path.is_dir` raises if a parent is inaccessible
        raise InvalidInput(f"there is no directory {directory}: mount its disk, or check the path")
    if not os.access(directory, os.R_OK | os.X_OK):
        raise InvalidInput(f"no permission to read {directory}: run this as the user who ran that node, or with sudo")
    if (owner := _cluster_of(directory)) not in ("", cluster):
        raise InvalidInput(f"{directory} belongs to cluster {owner}, but the node is in cluster {cluster}")
    if url := chunks_setting(directory):
        return chunks_in_object_storage(ObjectUrl.parse(url))
    if presence.exists(directory / OBJECTS_NAME):
        raise InvalidInput(
            f"the chunks of {directory} are in object storage, but its {CONFIG_NAME} does not say where. Create an"
            f' empty directory, write chunks = "URL" with the URL of that object storage into a {CONFIG_NAME} there,'
            " and import that directory"
        )
    if not any(presence.is_dir(each / name) for each in store_directories(directory) for name in CHUNK_DIRECTORIES):
        raise InvalidInput(f"{directory} is not a node's data directory: it has no subdirectory 'chunks' or 'packs'")
    return chunks_in_directory(directory, unreadable)
