"""Reading everything that a vault has, from its folder or its bucket, without its node and without asking anybody.

This finds also the chunks that the cluster has ordered away and the vault still holds (`deletion_hold.py`): their bytes
are where they were. Nothing is written or locked, so the vault may run meanwhile, and a copy of its folder will do.

`arrivals` lists the roots of catalog snapshots by the vault's own record. A chunk's name is its hash, so a snapshot
that arrived at some time contains nothing that was done later.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from os.path import lexists
from pathlib import Path
from typing import Protocol

from dfs_core.clock import SystemClock
from dfs_core.crypto.recovery import ROOT_MARKER
from dfs_core.disk.errors import is_damage, our_errors, pass_over
from dfs_core.disk.safe_open import check_kind, read_small
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.store.base import check_content
from dfs_core.store.deletion_hold_index import HELD_NAME, Root, read_roots
from dfs_core.store.object_url import ObjectPlace
from dfs_core.store.packs import look_into
from dfs_core.store.snapshot_arrivals import ArrivalNotes

_ASKED_AT_ONCE = 16
_LOOKS = 3
_LOOKED_AT_ONCE = 256


class VaultReader(Protocol):
    """Everything that one vault has. All methods block and may be called from any thread. StoreError."""

    def get(self, address: Address) -> bytes:
        """A chunk, checked against its address. ChunkNotFound, ChunkCorrupt."""
        ...

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        """Which of these chunks are there, in their order."""
        ...

    def arrivals(self) -> list[Root]:
        """The roots of catalog snapshots, the newest first.

        Without the vault's record, all chunks are looked through, and the dates of their files count.
        """
        ...

    def look_through(self) -> Iterator[Root | None]:
        """The roots among all chunks, in no order. None after each few chunks, so that the caller can rest."""
        ...


def open_past(place: str | Path) -> VaultReader:
    """What the vault at `place` has: its data folder, or the address of its bucket.

    StoreError: there are no chunks. ConfigError: the credentials for the bucket are missing.
    """
    if isinstance(place, str) and "://" in place:
        return BucketPast(ObjectPlace.parse(place))
    return FolderPast(Path(place))


class FolderPast:
    """A data folder."""

    def __init__(self, folder: Path) -> None:
        """StoreError: there are no chunks in it."""
        self._folder, self._chunks = folder, folder / "chunks"
        if not self._chunks.is_dir():
            raise StoreError(f"{folder} has no folder 'chunks': give the data folder of a vault")
        with our_errors(folder):
            self._packs = look_into(folder)

    def _is_packed(self, address: Address) -> bool:
        if not self._packs.place_of(address) and self._packs.are_others():  # a running vault has moved some
            self._packs = look_into(self._folder)
        return self._packs.place_of(address) is not None

    def _packed(self, address: Address) -> bytes | None:
        """The content of a chunk in a pack. None: it is in none."""
        data = None
        for _ in range(_LOOKS):
            if not self._is_packed(address):
                return None
            with suppress(FileNotFoundError):
                data = self._packs.read(address)
            if data is not None and Address.of(data) == address:
                break
            self._packs = look_into(self._folder)  # damaged, or a running vault has just moved it
        return data

    def _path(self, address: Address) -> Path:
        text = str(address)
        return self._chunks / text[:3] / text

    def get(self, address: Address) -> bytes:
        path = self._path(address)
        with our_errors(path):
            try:
                data = read_small(path, SEALED_BYTES_MAX + 1)
            except OSError as error:
                if not isinstance(error, FileNotFoundError) and not is_damage(error):
                    raise
                packed = self._packed(address)
                if packed is None:
                    missing = isinstance(error, FileNotFoundError)
                    raise (ChunkNotFound if missing else ChunkCorrupt)(str(address), str(self._folder)) from None
                data = packed
        check_content(address, data, str(self._folder))
        return data

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        with our_errors(self._chunks):
            return [lexists(self._path(address)) or self._is_packed(address) for address in addresses]

    def arrivals(self) -> list[Root]:
        noted = self._noted()
        if not noted or ArrivalNotes(self._folder).are_unfinished:
            known = {root.address for root in noted}
            noted += [root for root in self.look_through() if root and root.address not in known]
        return sorted(noted, key=lambda root: root.age_s)

    def _noted(self) -> list[Root]:
        """The vault's own record; empty if there is none that can be read."""
        with suppress(StoreError), our_errors(self._folder):
            check_kind(self._folder / HELD_NAME)
            return read_roots(self._folder / HELD_NAME)
        # SQLite may need to write beside the file, which this disk may not allow
        with (
            suppress(StoreError, shutil.Error),
            our_errors(self._folder),
            tempfile.TemporaryDirectory(prefix="dfs-past-") as name,
        ):
            for end in ("", "-wal"):
                if (source := self._folder / f"{HELD_NAME}{end}").exists():
                    shutil.copy(source, Path(name, f"{HELD_NAME}{end}"))
            return read_roots(Path(name, HELD_NAME))
        return []

    def look_through(self) -> Iterator[Root | None]:
        now, noted = SystemClock().wall(), ArrivalNotes(self._folder).read()

        def root(address: Address, size_bytes: int, stored_s: float) -> Root:
            stored_s = noted[address].wall_s if address in noted else stored_s
            return Root(address, size_bytes, max(0.0, now - stored_s), stored_s)

        with our_errors(self._chunks):
            for bucket in sorted(os.listdir(self._chunks)):  # noqa: PTH208 - only names
                for entry in os.scandir(self._chunks / bucket) if len(bucket) == 3 else ():
                    if len(entry.name) == 2 * Address.size and (facts := _facts_of_root(entry)):
                        yield root(Address.parse(entry.name), facts.st_size, facts.st_mtime)
                yield None
            after = b""
            while page := self._packs.in_order(after, _LOOKED_AT_ONCE):
                after = page[-1][0]
                for _, address, size_bytes in page:
                    place = self._packs.place_of(address)
                    if place and self._start_of(address) == ROOT_MARKER:
                        yield root(address, size_bytes, Path(place[0]).stat().st_mtime)  # it may have grown later
                yield None

    def _start_of(self, address: Address) -> bytes | None:
        """The first bytes of a chunk in a pack. None: they cannot be read."""
        try:
            return self._packs.read(address, 0, len(ROOT_MARKER))
        except OSError as error:
            pass_over(self._path(address), error)
            return None


class BucketPast:
    """Object storage. The dates are those of the service."""

    def __init__(self, place: ObjectPlace) -> None:
        """StoreError: no vault has its chunks there, or it cannot be reached."""
        place.check_library()
        from dfs_core.store.object_backend import connected, owner_of

        self._text, self._objects = place.text, connected(place)
        owner = owner_of(self._objects)
        if owner is None:
            raise StoreError(f"{place.text} has no chunks of a vault: check the address")
        self.cluster = owner.cluster  # empty: unknown

    def get(self, address: Address) -> bytes:
        from dfs_core.store.object_backend import chunk_name

        try:
            data = self._objects.get(chunk_name(address), SEALED_BYTES_MAX)
        except ValueError:
            raise ChunkCorrupt(str(address), self._text) from None
        if data is None:
            raise ChunkNotFound(str(address), self._text)
        check_content(address, data, self._text)
        return data

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        from dfs_core.store.object_backend import chunk_name

        with ThreadPoolExecutor(_ASKED_AT_ONCE) as threads:
            return [
                size_bytes is not None for size_bytes in threads.map(self._objects.size_of, map(chunk_name, addresses))
            ]

    def arrivals(self) -> list[Root]:
        return sorted(filter(None, self.look_through()), key=lambda root: root.age_s)

    def look_through(self) -> Iterator[Root | None]:
        """The roots that were noted when they were put; without any, all chunks are looked through."""
        from dfs_core.store.object_backend import address_in, chunk_name, noted_roots

        now, length, some = SystemClock().wall(), len(ROOT_MARKER), False
        for address, stored_s in noted_roots(self._objects).items():
            size_bytes = self._objects.size_of(chunk_name(address))
            if size_bytes is not None:
                some = True
                yield Root(address, size_bytes, max(0.0, now - stored_s), stored_s)
        if some:
            return
        with ThreadPoolExecutor(_ASKED_AT_ONCE) as threads:
            for page in self._objects.list("chunks"):
                chunks = [each for each in page if address_in(each.name) and each.size_bytes > length]
                starts = threads.map(lambda each: self._start_of(each.name, length), chunks)
                for each, start in zip(chunks, starts, strict=True):
                    if start == ROOT_MARKER:
                        address = Address.parse(each.name.rpartition("/")[2])
                        yield Root(address, each.size_bytes, max(0.0, now - each.stored_s), each.stored_s)
                yield None

    def _start_of(self, name: str, length: int) -> bytes | None:
        try:
            return self._objects.get_range(name, 0, length)
        except ValueError:  # damaged
            return None


def _facts_of_root(entry: os.DirEntry[str]) -> os.stat_result | None:
    """None: it is another chunk, or damaged."""
    try:
        return entry.stat() if read_small(entry.path, len(ROOT_MARKER)) == ROOT_MARKER else None
    except OSError as error:
        pass_over(entry.path, error)
        return None
