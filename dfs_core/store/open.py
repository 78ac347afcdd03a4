"""Opens a chunk store by URL or path. This is the only module that names the backends."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from dfs_core.errors import ConfigError, DfsError
from dfs_core.store.base import ChunkStore, Durability
from dfs_core.store.local_backend import FileChunkStore
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.store.object_url import ObjectPlace


async def open_store(
    place: str | Path, *, capacity_bytes: int | None = None, durability: Durability = "durable"
) -> ChunkStore:
    """The chunk store at `place`: a folder (a path or `file:///path`), or `memory:`.

    `capacity_bytes`: None for the whole disk except the reserve. `durability`: whether `put` and `delete` wait for the
    disk; with "relaxed", a power cut may undo changes of the last half minute. The folder must exist and be locked by
    this process (see `DataFolder`). ConfigError: the URL is not supported. StoreError: the folder cannot be used.
    """
    if place == "memory:":
        return MemoryChunkStore(capacity_bytes=capacity_bytes)
    return await FileChunkStore.open(_folder(place), capacity_bytes=capacity_bytes, durability=durability)


async def open_objects(
    address: str,
    *,
    index: Path,
    node: str,
    capacity_bytes: int,
    durability: Durability = "durable",
    cluster: str = "",
) -> ChunkStore:
    """The chunk store of `node` in object storage (`ObjectPlace`). `index`: its local file.

    ConfigError: there are no credentials. StoreError: it belongs to another node or to none, or cannot be reached.
    """
    place = ObjectPlace.parse(address)
    place.check_library()
    from dfs_core.store.object_backend import ObjectChunkStore  # needs a library that few nodes have

    return await ObjectChunkStore.open(
        place, index=index, node=node, capacity_bytes=capacity_bytes, durability=durability, cluster=cluster
    )


@contextmanager
def claimed_objects(address: str, node: str) -> Iterator[None]:
    """Make a place in object storage that of `node`, unless the block fails. No address: do nothing.

    StoreError: it belongs to another node, or cannot be reached. ConfigError: there are no credentials.
    """
    if not address:
        yield
        return
    place = ObjectPlace.parse(address)
    place.check_library()
    from dfs_core.store.object_backend import claim, give_up

    made = claim(place, node)
    try:
        yield
    except BaseException:
        if made:
            with suppress(DfsError):  # the first error is the one to tell
                give_up(place, node)
        raise


def _folder(place: str | Path) -> Path:
    if isinstance(place, Path):
        return place
    if place.startswith("file:///"):
        return Path(place.removeprefix("file://"))
    if "://" in place:
        raise ConfigError(f"no store knows {place!r}: give a folder, file:///FOLDER or memory:")
    return Path(place)
