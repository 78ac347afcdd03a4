"""Chunks in object storage: a service that speaks S3, or a mounted folder. One object a chunk.

    dfs-owner.json              the node that these chunks belong to, and its cluster
    chunks/<3 hex>/<64 hex>     a chunk
    snapshots/<64 hex>          empty; its date tells when the root of this catalog snapshot was put
    quarantine/<64 hex>.<8 hex> a damaged copy

A service that does not answer says nothing about chunks: that is a StoreError. "Not found" may also come from a deleted
bucket, a wrong endpoint or an unmounted folder. So it counts only while the owner's marker can be read.

`ObjectIndex` knows locally what is held. Putting a chunk is one request, reading it one, deleting it one; `has`, `list`
and `usage` need none.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import re
import secrets
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple, ParamSpec, Protocol, TypeVar

from dfs_core.clock import Clock, SystemClock
from dfs_core.crypto.recovery import ROOT_MARKER
from dfs_core.disk.mounts import disk_of
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, ConfigError, StoreError, StoreFull
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.base import Buffer, ChunkStore, Durability, Usage, check_content, free_above_reserve, size_of
from dfs_core.store.blocking_io import AddressLocks, finish_in, finish_in_thread
from dfs_core.store.object_directory import FolderObjects
from dfs_core.store.object_index import Entry, ObjectIndex
from dfs_core.store.object_url import AT_ONCE, SLOW_S, Listed, ObjectPlace

P = ParamSpec("P")
T = TypeVar("T")

OWNER_NAME = "dfs-owner.json"
SNAPSHOTS = "snapshots"
FORMAT = 1
_CHUNK = re.compile(r"chunks/([0-9a-f]{3})/(\1[0-9a-f]{61})")
_HERE = "this node"
_EMPTY = Address.of(b"")  # any other chunk without bytes is what a power cut has left
_AT_ONCE_MIN = 2  # uploads: one that hangs does not stop the others
_log = logging.getLogger(__name__)


class Objects(Protocol):
    """The requests. Methods block. StoreError: the service cannot be reached or refuses; nothing follows from that."""

    def begin(self) -> None:
        """The place is this node's, and no other request was made."""

    def get(self, name: str, limit_bytes: int) -> bytes | None:
        """None: there is no such object. ValueError: it is larger than `limit_bytes`, or cannot be read completely."""

    def get_range(self, name: str, start: int, length: int) -> bytes | None:
        """The range must lie within the object. ValueError: it cannot be read."""

    def size_of(self, name: str) -> int | None:
        """None: there is no such object."""

    def sync(self, name: str) -> None:
        """Make an object durable that an earlier run wrote. Others are durable when they are written."""

    def put(self, name: str, data: Buffer) -> None:
        """Write an object, or replace it. It is whole or not there."""

    def put_new(self, name: str, data: Buffer) -> bool:
        """Write a small object. False: there is one. Not every service notices this if two write at once."""

    def set_aside(self, name: str, target: str) -> bool:
        """Give an object another name. It may also keep the old one. False: there is no such object."""

    def delete(self, name: str) -> None:
        """Does nothing if there is none."""

    def list(self, prefix: str) -> Iterator[list[Listed]]:
        """Pages of objects, in any order."""


def connected(place: ObjectPlace, *, synced: bool = True) -> Objects:
    """ConfigError: there are no credentials, or the folder is not there."""
    if place.folder is None:
        from dfs_core.store.object_service import ServiceObjects  # needs a library that few nodes have

        return ServiceObjects(place)
    if not place.folder.is_dir():
        raise ConfigError(f"{place.folder} is not a folder: is its disk mounted?")
    return FolderObjects(place.folder, OWNER_NAME, synced=synced)


# -- whose they are


class Owner(NamedTuple):
    """`cluster`: empty if the node of an older release claimed the place and has not started since."""

    node: str
    cluster: str = ""


def owner_of(objects: Objects) -> Owner | None:
    """Whom a place belongs to; None: nobody. StoreError: it does not say, or cannot be reached."""
    try:
        text = objects.get(OWNER_NAME, 4096)
        if text is None:
            return None
        said = json.loads(text)
        owner, version = Owner(str(said["node"]), str(said.get("cluster", ""))), int(said["format"])
    except (ValueError, TypeError, KeyError):
        raise StoreError(f"{OWNER_NAME} is damaged: restore it, or delete it to give the place to a new node") from None
    if version > FORMAT:
        raise StoreError(f"{OWNER_NAME} was written by a newer dfs (format {version}): upgrade dfs")
    return owner


def _marker(owner: Owner) -> bytes:
    named = {"cluster": owner.cluster} if owner.cluster else {}
    return json.dumps({"format": FORMAT, "node": owner.node, **named}).encode() + b"\n"


def check_owner(objects: Objects, place: ObjectPlace, node: str) -> Owner:
    """StoreError unless the place belongs to `node`."""
    owner = owner_of(objects)
    if owner is None:
        raise StoreError(
            f"{place.text} has no {OWNER_NAME}, so it is not where the chunks of this node are: check the address, the"
            " bucket and the disk"
        )
    if owner.node != node:
        raise StoreError(f"{place.text} belongs to node {owner.node}: give each node a prefix of its own")
    return owner


def claim(place: ObjectPlace, node: str) -> bool:
    """Make the place that of `node`. True: it was nobody's. StoreError: it is another node's, or cannot be reached."""
    objects = connected(place)
    made = False
    if owner_of(objects) is None:
        made = objects.put_new(OWNER_NAME, _marker(Owner(node)))  # False: another was faster, or the answer was lost
    owner = owner_of(objects) or Owner("")  # read again, since not every service refuses a second one
    if owner.node != node:
        raise StoreError(
            f"{place.text} belongs to node {owner.node}: choose another prefix. If that node is gone for good, delete"
            f" {OWNER_NAME} there"
        )
    return made


def give_up(place: ObjectPlace, node: str) -> None:
    """Undo `claim`."""
    objects = connected(place)
    owner = owner_of(objects)
    if owner is not None and owner.node == node:
        objects.delete(OWNER_NAME)


# -- the store


class _Line:
    """Lets fewer uploads run at once while they are slow, so that each gets through before its sender gives up."""

    def __init__(self, clock: Clock) -> None:
        self._clock, self._changed = clock, asyncio.Event()
        self._running, self._most = 0, AT_ONCE

    @contextlib.asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        while self._running >= self._most:
            self._changed.clear()
            await self._changed.wait()
        self._running += 1
        began = self._clock.now()
        try:
            yield
        finally:
            slow = self._clock.now() - began > SLOW_S
            self._running -= 1
            self._most = max(_AT_ONCE_MIN, self._most // 2) if slow else min(AT_ONCE, self._most + 1)
            self._changed.set()


class ObjectChunkStore(ChunkStore):
    """Opened by `open`."""

    def __init__(self, chunks: ObjectChunks) -> None:
        self._chunks = chunks
        self._threads = ThreadPoolExecutor(AT_ONCE, "objects")
        self._uploads = ThreadPoolExecutor(AT_ONCE, "uploads")  # others do not wait for a slow one
        self._line = _Line(SystemClock())

    @classmethod
    async def open(
        cls,
        place: ObjectPlace,
        *,
        index: Path,
        node: str,
        capacity_bytes: int,
        durability: Durability = "durable",
        cluster: str = "",
    ) -> ObjectChunkStore:
        """The chunks of `node` at `place`. `index`: a local file, which is made by listing them if it is missing.

        StoreError: the place belongs to another node or to none, or it cannot be reached and there is no index.
        """
        return cls(
            await finish_in_thread(
                ObjectChunks,
                place,
                index=index,
                owner=Owner(node, cluster),
                capacity_bytes=capacity_bytes,
                durability=durability,
            )
        )

    async def _ask(self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await finish_in(self._threads, call, *args, **kwargs)

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        async with self._line.turn():
            return await finish_in(self._uploads, self._chunks.put, address, data, verify)

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        return await self._ask(self._chunks.get, address, verify)

    async def has(self, address: Address) -> bool:
        return (await self.which([address]))[0]

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        found = await finish_in_thread(self._chunks.find, addresses)
        return [entry is not None and await self._settled(entry) is not None for entry in found]

    async def _settled(self, entry: Entry) -> Entry | None:
        """The entry, once the service has confirmed it; None: there is no such chunk."""
        return entry if entry.sure else await self._ask(self._chunks.settled, entry.address)

    async def delete(self, address: Address) -> bool:
        return await self._ask(self._chunks.delete, address)

    async def quarantine(self, address: Address) -> bool:
        return await self._ask(self._chunks.quarantine, address)

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        if limit < 1:
            raise ValueError(f"a page has at least one chunk, got {limit}")
        while page := await finish_in_thread(self._chunks.page, after, limit):
            settled = [await self._settled(entry) for entry in page]
            held = [(entry.address, entry.size_bytes) for entry in settled if entry is not None]
            if held:
                return held
            after = page[-1].address
        return []

    def set_capacity(self, capacity_bytes: int) -> None:
        self._chunks.capacity_bytes = capacity_bytes

    async def usage(self) -> Usage:
        return await finish_in_thread(self._chunks.usage)

    async def recount(self) -> None:
        await self._ask(self._chunks.recount)

    async def close(self) -> None:
        for threads in (self._threads, self._uploads):
            await finish_in_thread(threads.shutdown)
        await finish_in_thread(self._chunks.close)


def noted_roots(objects: Objects) -> dict[Address, float]:
    """The roots of catalog snapshots, and when each was put by the clock of the service."""
    found = [each for page in objects.list(SNAPSHOTS) for each in page]
    return {Address.parse(each.name.rpartition("/")[2]): each.stored_s for each in found}


class ObjectChunks:
    """Every call blocks and may run in any thread, many at once. Promises and errors are those of `ChunkStore`."""

    def __init__(
        self, place: ObjectPlace, *, index: Path, owner: Owner, capacity_bytes: int, durability: Durability
    ) -> None:
        self._place, (self._node, self._cluster) = place, owner
        self.capacity_bytes = capacity_bytes
        synced = durability == "durable"
        self._objects = connected(place, synced=synced)
        if not index.exists():  # a folder with an index has its chunks in object storage
            check_owner(self._objects, place, owner.node)
        self._index = ObjectIndex(index, synced=synced)
        self._change = threading.Condition()  # guards all below
        self._busy = AddressLocks(self._change)
        self._changed: set[Address] | None = None  # while the chunks are listed: what changed since
        self._recounting = threading.Lock()
        try:
            self._start()
        except BaseException:
            self._index.close()
            raise

    def _start(self) -> None:
        try:
            owner_of(self._objects)
        except StoreError as error:
            if not self._index.covers(self._place.where):
                raise
            _log.warning("the node starts without its chunks: %s", error)
            return
        owner = check_owner(self._objects, self._place, self._node)
        self._objects.begin()
        if self._cluster and not owner.cluster:  # with it, a recovery sheet of another cluster is noticed at once
            with contextlib.suppress(StoreError):
                self._objects.put(OWNER_NAME, _marker(owner._replace(cluster=self._cluster)))
        if not self._index.covers(self._place.where):
            self.recount()

    def close(self) -> None:
        """No other call may be running or follow."""
        self._index.close()

    def _changed_meanwhile(self) -> list[Address]:
        with self._change:
            return list(self._changed or ())

    def _changing(self, address: Address) -> contextlib.AbstractContextManager[None]:
        """Lock an address against changes by other threads."""

        def begin() -> None:
            if self._changed is not None:
                self._changed.add(address)

        return self._busy.locked(address, begin)

    # -- reading

    def get(self, address: Address, verify: bool) -> bytes:
        if self._index.find(address) is None:
            raise _not_found(address)
        try:
            return self._read(address, verify)
        except ChunkNotFound:
            self.settled(address, doubted=True)
            raise

    def _read(self, address: Address, verify: bool) -> bytes:
        try:
            data = self._objects.get(chunk_name(address), SEALED_BYTES_MAX)
        except ValueError:
            check_owner(self._objects, self._place, self._node)  # a disk that was unplugged has no readable file at all
            raise ChunkCorrupt(str(address), _HERE) from None
        if data is None:
            check_owner(self._objects, self._place, self._node)
            raise _not_found(address)
        if verify:
            check_content(address, data, _HERE)
        return data

    def find(self, addresses: Sequence[Address]) -> list[Entry | None]:
        """What the index says. A chunk that is being put or deleted is not held."""
        return [self._unless_busy(self._index.find(address)) for address in addresses]

    def page(self, after: Address | None, limit: int) -> list[Entry]:
        """As `find`, in address order. Empty only at the end."""
        while page := self._index.page(after, limit):
            settled = [entry for entry in page if self._unless_busy(entry) is not None]
            if settled:
                return settled
            after = page[-1].address
        return []

    def _unless_busy(self, entry: Entry | None) -> Entry | None:
        if entry is None or entry.sure:
            return entry
        with self._change:
            return None if entry.address in self._busy.addresses else entry

    def settled(self, address: Address, *, doubted: bool = False) -> Entry | None:
        """Ask the service if it is unsure or `doubted` whether it has this chunk. None: it has not."""
        with self._changing(address):
            return self._settle(address, doubted)

    def _settle(self, address: Address, doubted: bool = False) -> Entry | None:
        entry = self._index.find(address)
        if entry is None or (entry.sure and not doubted):
            return entry
        size_bytes = self._objects.size_of(chunk_name(address))
        if size_bytes is None:
            check_owner(self._objects, self._place, self._node)
            self._index.remove(address)
            return None
        if size_bytes != entry.size_bytes:  # a power cut has left a part
            self._set_aside(address)
            return None
        self._objects.sync(chunk_name(address))
        entry = Entry(address, size_bytes, sure=True)
        self._index.note(entry)
        return entry

    # -- changing

    def put(self, address: Address, data: Buffer, verify: bool) -> bool:
        size_bytes = size_of(data)
        if verify:
            check_content(address, data)
        with self._changing(address):
            if self._index.find(address) is not None:
                try:
                    found = len(self._read(address, verify=True))
                except ChunkNotFound:
                    self._index.remove(address)
                except ChunkCorrupt:
                    self._set_aside(address)
                else:
                    self._index.note(Entry(address, found, sure=True))
                    return False
            if not self._index.note(
                Entry(address, size_bytes, sure=False), capacity_bytes=self._room_bytes(self._on_disk())
            ):
                raise StoreFull(
                    f"{self._place.text} is full: the capacity of this node is {self.capacity_bytes} bytes, and a part"
                    " of a mounted disk stays reserved; free space or add a node"
                )
            self._objects.put(chunk_name(address), data)
            if bytes(memoryview(data).cast("B")[: len(ROOT_MARKER)]) == ROOT_MARKER:
                self._objects.put(f"{SNAPSHOTS}/{address}", b"")
            self._index.note(Entry(address, size_bytes, sure=True))
        return True

    def delete(self, address: Address) -> bool:
        with self._changing(address):
            entry = self._settle(address)
            if entry is None:
                return False
            self._delete(entry)
        return True

    def _delete(self, entry: Entry) -> None:
        self._index.note(entry._replace(sure=False))
        self._objects.delete(chunk_name(entry.address))
        self._index.remove(entry.address)

    def quarantine(self, address: Address) -> bool:
        with self._changing(address):
            if self._index.find(address) is None:
                return False
            try:
                self._read(address, verify=True)
            except ChunkNotFound:
                self._index.remove(address)
            except ChunkCorrupt:
                self._set_aside(address)
                return True
        return False

    def _set_aside(self, address: Address) -> None:
        entry = self._index.find(address)
        assert entry is not None
        if self._objects.set_aside(chunk_name(address), f"quarantine/{address}.{secrets.token_hex(4)}"):
            self._delete(entry)

    # -- all of it

    def usage(self) -> Usage:
        totals = self._index.totals
        on_disk = self._on_disk()
        free_bytes = max(0, self._room_bytes(on_disk) - totals.stored_bytes - totals.unsure_bytes)
        usage = Usage(totals.chunks, totals.stored_bytes, self.capacity_bytes, free_bytes)
        if self._place.folder is None or on_disk is None:
            return usage
        try:
            return replace(usage, disk=disk_of(self._place.folder), disk_free_bytes=on_disk)
        except OSError:  # it was just unmounted
            return usage

    def _room_bytes(self, on_disk: int | None) -> int:
        """How much may be stored: the capacity, or less if other data fills the disk. `on_disk`: see `_on_disk`."""
        stored_bytes = self._index.totals.stored_bytes
        return self.capacity_bytes if on_disk is None else min(self.capacity_bytes, stored_bytes + on_disk)

    def _on_disk(self) -> int | None:
        """The space for chunks on the disk of a mounted folder. None: unknown, or there is no disk."""
        if self._place.folder is None:
            return None
        try:
            disk = os.statvfs(self._place.folder)
        except OSError:  # not mounted, so nothing can be stored now
            return None
        return max(0, free_above_reserve(disk, self.capacity_bytes)) if disk.f_blocks else None  # some do not say

    def recount(self) -> None:
        """List the chunks and correct the index. One request for 1,000 chunks, and one for each that is missing."""
        with self._recounting:
            with self._change:
                self._changed = set(self._busy.addresses)
            try:
                self._index.begin_listing()
                for page in self._objects.list("chunks"):
                    found = ((address_in(each.name), each.size_bytes) for each in page)
                    self._index.found((one, size) for one, size in found if one and (size or one == _EMPTY))
                check_owner(self._objects, self._place, self._node)
                absent = self._index.end_listing(self._place.where, self._changed_meanwhile)
            finally:
                with self._change:
                    self._changed = None
        for address in absent:
            self.settled(address)
        for address in noted_roots(self._objects):
            if self._index.find(address) is None:
                self._objects.delete(f"{SNAPSHOTS}/{address}")


def chunk_name(address: Address) -> str:
    """The name of the object with this chunk."""
    text = str(address)
    return f"chunks/{text[:3]}/{text}"


def address_in(name: str) -> Address | None:
    """The chunk in an object; None: it is none."""
    found = _CHUNK.fullmatch(name)
    return Address.parse(found[2]) if found else None


def _not_found(address: Address) -> ChunkNotFound:
    return ChunkNotFound(str(address), "this node has no copy")
