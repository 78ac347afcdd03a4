"""Open a chunk store by URL or path. This is the only module that refers to the backends by name."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.errors import ConfigError, DfsError
from dfs_core.store.base import ChunkStore, Durability
from dfs_core.store.local.local_backend import FileChunkStore
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.store.objects.object_url import ObjectUrl

if TYPE_CHECKING:
    from dfs_core.store.objects.object_backend import ObjectClient


async def open_store(
    place: str | Path, *, capacity_bytes: int | None = None, durability: Durability = "durable"
) -> ChunkStore:
    """Open the chunk store at `place`: a directory (a path or `file:///path`), or `memory:`.

    If `capacity_bytes` is None, the whole disk except the reserve may be used. `durability` controls whether `put` and
    `delete` wait for fsync; with "relaxed", a power cut may undo the changes of the last half minute. The directory
    must exist and be locked by this process (see `DataDir`).

    Raises ConfigError if the URL is not supported, and StoreError if the directory is unusable.
    """
    if place == "memory:":
        return MemoryChunkStore(capacity_bytes=capacity_bytes)
    return await FileChunkStore.open(_directory(place), capacity_bytes=capacity_bytes, durability=durability)


async def open_objects(
    address: str,
    *,
    index: Path,
    node: str,
    capacity_bytes: int,
    durability: Durability = "durable",
    cluster: str = "",
) -> ChunkStore:
    """Open the chunk store of `node` in object storage.

    `address` is a URL that `ObjectUrl` accepts, and `index` is the path of the local index file. Raises ConfigError if
    credentials are missing, and StoreError if `node` does not own the location or the service is unreachable.
    """
    url = ObjectUrl.parse(address)
    url.check_library()
    from dfs_core.store.objects.object_backend import ObjectChunkStore  # needs a library that few nodes have

    return await ObjectChunkStore.open(
        url, index=index, node=node, capacity_bytes=capacity_bytes, durability=durability, cluster=cluster
    )


@contextmanager
def claimed_objects(address: str, node: str) -> Iterator[None]:
    """Claim the object storage at URL `address` for `node`, and undo a new claim if the `with` block raises.

    Does nothing if `address` is empty. Raises StoreError if another node owns the location or the service is
    unreachable, and ConfigError if credentials are missing.
    """
    if not address:
        yield
        return
    url = ObjectUrl.parse(address)
    url.check_library()
    from dfs_core.store.objects.object_backend import claim, release_claim

    created = claim(url, node)
    try:
        yield
    except BaseException:
        if created:
            with suppress(DfsError):  # report the first error
                release_claim(url, node)
        raise


def owned_objects(address: str, node: str) -> ObjectClient:
    """Return a client of the object storage at URL `address`. Raises StoreError unless that belongs to `node`."""
    url = ObjectUrl.parse(address)
    url.check_library()
    from dfs_core.store.objects.object_backend import check_owner, open_client

    objects = open_client(url)
    check_owner(objects, url, node)
    return objects


def take_over_objects(address: str, node: str, cluster: str) -> None:
    """Give the object storage at URL `address`, with its chunks, to `node`. Raises StoreError if it is unreachable."""
    from dfs_core.store.objects.object_backend import Owner, replace_owner

    replace_owner(ObjectUrl.parse(address), Owner(node, cluster))


def _directory(place: str | Path) -> Path:
    if isinstance(place, Path):
        return place
    if place.startswith("file:///"):
        return Path(place.removeprefix("file://"))
    if "://" in place:
        raise ConfigError(f"unsupported chunk store {place!r}: use a directory, file:///FOLDER or memory:")
    return Path(place)
