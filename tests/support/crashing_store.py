"""Check the crash consistency of a chunk store: open every state that a crash can leave, and list the violations."""

import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from dfs_core.errors import ChunkNotFound
from dfs_core.model.ids import Address
from dfs_core.store.local.local_backend import FileChunkStore
from tests.support.crash_disk import RecordingDisk, make_tree, read_tree, states_after

CHUNKS = {Address.of(chunk): chunk for chunk in (b"tea" * 40, b"milk" * 30, b"honey" * 24)}
TEA, MILK, HONEY = CHUNKS
Story = Callable[["Witness"], Awaitable[None]]


@dataclass
class Guarantee:
    """A guarantee that the chunk `address` is present (or absent) after a crash between steps `since` and `until`."""

    address: Address
    there: bool
    since: int
    until: int = sys.maxsize


class Witness:
    """Drives a chunk store and records its guarantees. Unrelated to the witness of a cluster.

    A guarantee holds from the moment an operation returns until the next change to that chunk begins.
    """

    def __init__(self, store: FileChunkStore, disk: RecordingDisk) -> None:
        self.store, self._disk = store, disk
        self.guarantees = [Guarantee(HONEY, True, since=0)]

    def guaranteed_after(self, steps: int) -> dict[Address, bool]:
        held = [guarantee for guarantee in self.guarantees if guarantee.since <= steps <= guarantee.until]
        return {guarantee.address: guarantee.there for guarantee in held}

    async def put(self, *addresses: Address) -> None:
        for address in addresses:
            self._withdraw(address)
        await self.store.put_many([(address, CHUNKS[address]) for address in addresses])
        for address in addresses:
            self.promise(address)

    def promise(self, address: Address) -> None:
        self.guarantees.append(Guarantee(address, True, since=len(self._disk.steps)))

    async def delete(self, *addresses: Address) -> None:
        for address in addresses:
            self._withdraw(address)
        await self.store.delete_many(addresses)
        self.guarantees += [Guarantee(address, False, since=len(self._disk.steps)) for address in addresses]

    def _withdraw(self, address: Address) -> None:
        for guarantee in self.guarantees:
            if guarantee.address == address:
                guarantee.until = min(guarantee.until, len(self._disk.steps))


async def breaches(tmp_path, story, disk, packed_bytes, before_bytes=None, durability="durable", enough=""):
    """Run `story` and return a description of each guarantee that a crash at any step would violate.

    `packed_bytes` is passed to `FileChunkStore.open`. `before_bytes` replaces it for the earlier run that prepares the
    directory. The search stops at the first violation whose description contains `enough`.
    """
    root = tmp_path / "disk"
    root.mkdir()
    before = await FileChunkStore.open(root, packed_bytes=packed_bytes if before_bytes is None else before_bytes)
    await before.put(HONEY, CHUNKS[HONEY])
    await before.close()
    start = read_tree(root)
    store = await FileChunkStore.open(root, disk=disk, packed_bytes=packed_bytes, durability=durability)
    witness = Witness(store, disk)
    await story(witness)
    found: list[str] = []
    tried: set[frozenset[tuple[str, bytes | None]]] = set()
    for length in reversed(range(len(disk.steps) + 1)):  # most violations occur in late steps
        guaranteed = witness.guaranteed_after(length)
        for tree in states_after(root, start, disk.steps[:length]):
            key = frozenset([*tree.items(), *((str(address), bytes([there])) for address, there in guaranteed.items())])
            if key not in tried:
                tried.add(key)
                copy = tmp_path / f"copy{len(tried)}"
                make_tree(tree, root, copy)
                found += [f"after {length} steps: {what}" for what in await _violations(copy, guaranteed, packed_bytes)]
                if enough and any(enough in each for each in found):
                    return found
    assert len(tried) > 1, "the story changed nothing on disk"
    return found


async def _violations(folder: Path, guaranteed: dict[Address, bool], packed_bytes: int) -> list[str]:
    """Open the chunk store that a crash left in `folder`, and describe each violation."""
    found: list[str] = []
    store = await FileChunkStore.open(folder, packed_bytes=packed_bytes, durability="relaxed")  # quicker
    held = 0
    for address, chunk in CHUNKS.items():
        try:
            data: bytes | None = await store.get(address, verify=False)
        except ChunkNotFound:
            data = None
        held += data is not None
        if data not in (None, chunk, b"mud"):
            found.append(f"{address!r} is a part: {data!r}")
        if guaranteed.get(address) is True and data != chunk:
            found.append(f"{address!r} was answered and is {data!r}")
        if guaranteed.get(address) is False and data is not None:
            found.append(f"{address!r} was deleted and is back")
        if await store.has(address) != (data is not None):
            found.append(f"{address!r}: has and get differ")
    if (await store.usage()).chunks != held:
        found.append(f"{held} chunks are here, {(await store.usage()).chunks} are counted")
    if list((folder / "tmp").iterdir()):
        found.append("a temporary file was left behind")
    for address, chunk in CHUNKS.items():  # the chunk store must still work
        await store.put(address, chunk)
        assert await store.get(address) == chunk
    await store.close()
    return found
