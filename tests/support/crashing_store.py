"""Finds the promises of a chunk store that a crash breaks: every state that a crash may leave is opened and checked."""

import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from dfs_core.errors import ChunkNotFound
from dfs_core.model.ids import Address
from dfs_core.store.local_backend import FileChunkStore
from tests.support.crash_disk import RecordingDisk, make_tree, read_tree, states_after

CHUNKS = {Address.of(chunk): chunk for chunk in (b"tea" * 40, b"milk" * 30, b"honey" * 24)}
TEA, MILK, HONEY = CHUNKS
Story = Callable[["Witness"], Awaitable[None]]


@dataclass
class Promise:
    """From step `since` to step `until`, `address` is there, or is not."""

    address: Address
    there: bool
    since: int
    until: int = sys.maxsize


class Witness:
    """Drives a store and notes what is promised: from an answer on, until the next change of that chunk begins."""

    def __init__(self, store: FileChunkStore, disk: RecordingDisk) -> None:
        self.store, self._disk = store, disk
        self.promises = [Promise(HONEY, True, since=0)]

    def promised_after(self, steps: int) -> dict[Address, bool]:
        held = [promise for promise in self.promises if promise.since <= steps <= promise.until]
        return {promise.address: promise.there for promise in held}

    async def put(self, *addresses: Address) -> None:
        for address in addresses:
            self._withdraw(address)
        await self.store.put_many([(address, CHUNKS[address]) for address in addresses])
        for address in addresses:
            self.promise(address)

    def promise(self, address: Address) -> None:
        self.promises.append(Promise(address, True, since=len(self._disk.steps)))

    async def delete(self, *addresses: Address) -> None:
        for address in addresses:
            self._withdraw(address)
        await self.store.delete_many(addresses)
        self.promises += [Promise(address, False, since=len(self._disk.steps)) for address in addresses]

    def _withdraw(self, address: Address) -> None:
        for promise in self.promises:
            if promise.address == address:
                promise.until = min(promise.until, len(self._disk.steps))


async def breaches(tmp_path, story, disk, packed_bytes, before_bytes=None, durability="durable", enough=""):
    """The promises that some crash during `story` breaks.

    `packed_bytes`: as for `FileChunkStore.open`; `before_bytes`: the same for the process that left the folder.
    `enough`: words of a breach after which no other is looked for.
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
    for length in reversed(range(len(disk.steps) + 1)):  # most breaches come late
        promised = witness.promised_after(length)
        for tree in states_after(root, start, disk.steps[:length]):
            key = frozenset([*tree.items(), *((str(address), bytes([there])) for address, there in promised.items())])
            if key not in tried:
                tried.add(key)
                copy = tmp_path / f"copy{len(tried)}"
                make_tree(tree, root, copy)
                found += [f"after {length} steps: {what}" for what in await broken(copy, promised, packed_bytes)]
                if enough and any(enough in each for each in found):
                    return found
    assert len(tried) > 1, "nothing happened"
    return found


async def broken(folder: Path, promised: dict[Address, bool], packed_bytes: int) -> list[str]:
    """What is wrong in the folder that a crash left."""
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
        if promised.get(address) is True and data != chunk:
            found.append(f"{address!r} was answered and is {data!r}")
        if promised.get(address) is False and data is not None:
            found.append(f"{address!r} was deleted and is back")
        if await store.has(address) != (data is not None):
            found.append(f"{address!r}: has and get differ")
    if (await store.usage()).chunks != held:
        found.append(f"{held} chunks are here, {(await store.usage()).chunks} are counted")
    if list((folder / "tmp").iterdir()):
        found.append("a temporary file stayed")
    for address, chunk in CHUNKS.items():  # and it goes on working
        await store.put(address, chunk)
        assert await store.get(address) == chunk
    await store.close()
    return found
