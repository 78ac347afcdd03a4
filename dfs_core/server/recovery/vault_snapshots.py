"""The states of a cluster that its vaults still have, read with the recovery sheet alone.

Each state is a catalog snapshot. No pointer, signature or member list is believed, since whoever has the cluster's
secrets can forge all of them. What counts is when a snapshot's root came to the vault, by the vault's own record: **a
snapshot that has been there since T contains nothing that was done after T.** A forged one shows in what changed since
the one before.

A root opens only with its number. Numbers rise from snapshot to snapshot, so those behind the last known one are tried
first. The oldest roots come first, because an attacker can add false ones, but not date them back.
"""

from __future__ import annotations

import asyncio
import shutil
import struct
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import BinaryIO, NamedTuple

from dfs_core.catalog.untrusted_snapshot import Difference, Totals, check_foreign, delete_catalog, difference, totals
from dfs_core.crypto.recovery import ROOT_MARKER, RecoverySheet, number_of_root
from dfs_core.errors import ChunkNotFound, DfsError, IntegrityError, NotFound, StoreFull
from dfs_core.model.ids import Address
from dfs_core.replication.workers.catalog_snapshots import Root, fetch_snapshot, open_snapshot_root
from dfs_core.server.recovery.vault_sources import Arrival, Place

NUMBERS_NEAR = 500  # tried behind the last known one
NUMBERS_MAX = 2_000_000  # a snapshot each minute for four years
VAIN_SEARCHES = 2  # among all numbers, before other roots are only compared with their neighbours
ROOTS_AT_ONCE = 32  # fetched at the same time: a vault may have thousands, and be far away
SHOWN = 12  # states in a listing, if nothing strange happened between them
CLIFF = 0.1  # of all files, replaced or removed from one state to the next
READINGS_MAX = 60  # of catalogs for a listing
CATALOGS_KEPT = 3  # on disk at once
SPARE_BYTES = 1 << 28  # of the disk that a catalog leaves free

_EPOCH = struct.Struct(f">{len(ROOT_MARKER)}xI")


@dataclass(frozen=True, slots=True)
class State:
    """A catalog snapshot whose root opens."""

    root: Address
    number: int
    epoch: int
    size: int  # of its catalog
    since_ms: int  # when its root arrived; where nobody knows, when it was made by the clock of that node

    def __str__(self) -> str:
        return f"snapshot {self.number}"


class Compared(NamedTuple):
    """A state, and what changed since an earlier one; None: there is no earlier one."""

    state: State
    totals: Totals
    since: Difference | None

    @property
    def is_cliff(self) -> bool:
        """Whether so many files were replaced or removed that an attack or a mistake may be the reason."""
        if self.since is None:
            return False
        before = self.totals.files - self.since.added + self.since.removed
        return self.since.changed + self.since.removed > before * CLIFF


class Places:
    """Several places as one."""

    def __init__(self, places: Sequence[Place]) -> None:
        self._places = places

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes | bytearray:
        """An encrypted chunk from the first place that has it. `verify`: compare it with its address.

        Raises ChunkNotFound, or the error of a place that may have it.
        """
        failed: DfsError = ChunkNotFound(str(address), "none of the given places has it")
        for place in self._places:
            try:
                return await place.fetch(address, verify=verify)
            except ChunkNotFound:
                continue
            except DfsError as error:
                failed = error
        raise failed

    async def arrivals(self) -> list[Arrival]:
        """The earliest arrival of each root, in order."""
        found: dict[Address, Arrival] = {}
        for place in self._places:
            for each in await place.arrivals():
                before = found.get(each.root)
                if before is None or 0 < each.arrived_ms < (before.arrived_ms or each.arrived_ms + 1):
                    found[each.root] = each
        return sorted(found.values(), key=lambda each: (each.arrived_ms, each.number))


class VaultSnapshots:
    """The states in some places. Catalogs are unpacked in `folder`, which is temporary."""

    def __init__(self, sheet: RecoverySheet, places: Places, folder: Path) -> None:
        self._sheet, self._places, self._folder = sheet, places, folder
        self._unpacked: OrderedDict[State, Path] = OrderedDict()
        self.states: list[State] = []  # the oldest first
        self.later = self.unopened = 0  # roots of a later secret epoch, and those that nothing opens

    async def find_states(self, tell: Callable[[int, int], None] = lambda done, roots: None) -> None:
        """Find the states. `tell(done, roots)` is called now and then. NotFound: there is none; the text says why."""
        arrivals = await self._places.arrivals()
        last, vain = 0, 0
        for at in range(0, len(arrivals), ROOTS_AT_ONCE):
            tell(at, len(arrivals))
            group = arrivals[at : at + ROOTS_AT_ONCE]
            fetched = await asyncio.gather(*(self._sealed(arrival.root) for arrival in group))
            for arrival, sealed in zip(group, fetched, strict=True):
                try:
                    (epoch,) = _EPOCH.unpack_from(sealed)
                    if epoch not in self._sheet.epochs:
                        self.later += 1
                        continue
                    number = arrival.number or await self._number_of(sealed, last, thorough=vain < VAIN_SEARCHES)
                    content = self._open(sealed, number)
                except (DfsError, struct.error):
                    self.unopened, vain = self.unopened + 1, vain + 1
                    continue
                last = number if number < NUMBERS_MAX else last
                since_ms = arrival.arrived_ms or content.taken_ms
                self.states.append(State(arrival.root, number, epoch, content.size, since_ms))
        self.states.sort(key=lambda state: (state.since_ms, state.number))
        if not self.states:
            raise NotFound(self._why_none(len(arrivals)))

    async def _sealed(self, root: Address) -> bytes | bytearray:
        """The encrypted root; empty if it cannot be fetched."""
        try:
            return await self._places.fetch(root)
        except DfsError:
            return b""

    async def _number_of(self, sealed: bytes | bytearray, last: int, *, thorough: bool) -> int:
        """The number of a root. IntegrityError: it has none of those that were tried."""
        for numbers in (range(last + 1, last + NUMBERS_NEAR), range(1, NUMBERS_MAX if thorough else last)):
            found = await asyncio.to_thread(
                number_of_root, sealed, numbers, secrets=self._sheet.secrets, cluster=self._sheet.cluster
            )
            if found is not None:
                return found
        raise IntegrityError("this root is not of this cluster")

    def _open(self, sealed: bytes | bytearray, number: int) -> Root:
        return open_snapshot_root(sealed, secrets=self._sheet.secrets, cluster=self._sheet.cluster, number=number)

    def _why_none(self, roots: int) -> str:
        if self.later:
            return (
                "this sheet is too old for every state that is there: 'dfs-core rotate' was run after it was printed."
                " Look for a newer sheet"
            )
        if roots:
            return "this sheet opens nothing here: it belongs to another cluster. Look for the sheet of this one"
        return (
            "there is no catalog snapshot here, and without one no file can be found. Name the other vaults, too, each"
            " with --from"
        )

    async def catalog(self, state: State) -> Path:
        """The catalog of a state. Raises DfsError if it is not complete or not sound."""
        if state in self._unpacked:
            self._unpacked.move_to_end(state)
            return self._unpacked[state]
        while len(self._unpacked) >= CATALOGS_KEPT:
            await asyncio.to_thread(delete_catalog, self._unpacked.popitem(last=False)[1])
        path = self._folder / f"{state.number}-{state.root.short}.sqlite"
        root = self._open(await self._places.fetch(state.root), state.number)
        try:
            with await asyncio.to_thread(path.open, "wb") as file:
                target = _Limited(file, root.size, self._folder)
                await fetch_snapshot(root, self._places.fetch, target, cluster=self._sheet.cluster)
            await asyncio.to_thread(check_foreign, path)
        except BaseException:
            await asyncio.to_thread(delete_catalog, path)
            raise
        self._unpacked[state] = path
        return path

    async def compare(self, state: State, earlier: State | None) -> Compared:
        """Count the files of a state, and what changed since an earlier one. Errors as for `catalog`."""
        path = await self.catalog(state)
        since = None
        if earlier is not None:
            since = await asyncio.to_thread(difference, await self.catalog(earlier), path)
        return Compared(state, await asyncio.to_thread(totals, path), since)

    async def overview(self, tell: Callable[[State], None] = lambda state: None) -> list[Compared]:
        """Some of the states, the oldest first: the newest ones, fewer of the older ones, and both sides of a cliff.

        States whose catalog is not complete are replaced by the one before. `tell` gets each state that is read.
        """
        found: list[Compared] = []
        usable = list(self.states)
        waiting = [usable[at] for at in chosen(len(usable))]
        for reading in range(READINGS_MAX):
            if not waiting:
                break
            state, earlier = waiting.pop(0), found[-1].state if found else None
            between = usable[usable.index(earlier) + 1 if earlier else 0 : usable.index(state)]
            tell(state)
            try:
                compared = await self.compare(state, earlier)
            except DfsError:
                usable.remove(state)
                waiting[:0] = between[-1:]
                continue
            if compared.is_cliff and between and reading < READINGS_MAX // 2:
                waiting[:0] = [between[len(between) // 2], state]  # look closer at where it happened
            else:
                found.append(compared)
        return found

    async def newest_until(self, moment_ms: int) -> tuple[State, list[str]]:
        """The newest usable state that was there at this moment, and why later ones are not usable.

        NotFound: there is none.
        """
        passed_over: list[str] = []
        for state in reversed(self.states):
            if state.since_ms <= moment_ms:
                try:
                    await self.catalog(state)
                except StoreFull:
                    raise
                except DfsError as error:
                    passed_over.append(f"{state}: {error}")
                    continue
                return state, passed_over
        first = datetime.fromtimestamp(self.states[0].since_ms / 1000)
        raise NotFound(f"no usable state is so old: the first one is of {first:%Y-%m-%d %H:%M:%S}")


def chosen(count: int) -> list[int]:
    """Which of `count` states to show: the newest ones, and older ones at growing distances."""
    if count <= SHOWN:
        return list(range(count))
    ages = {round((count - 1) ** (step / (SHOWN - 1))) for step in range(SHOWN)} | {0}
    return sorted(count - 1 - age for age in ages)


class _Limited:
    """A file that a forged root cannot fill the disk with."""

    def __init__(self, file: BinaryIO, size: int, folder: Path) -> None:
        """StoreFull: the disk has no room for `size` bytes."""
        self._file, self._left = file, size
        free = shutil.disk_usage(folder).free - SPARE_BYTES
        if size > free:
            raise StoreFull(
                f"the list of files needs {size:,} bytes in {folder.parent}, and {max(0, free):,} can be used: set"
                " TMPDIR to a folder on a larger disk"
            )

    def write(self, data: bytes | memoryview) -> int:
        self._left -= len(data)
        if self._left < 0:
            raise IntegrityError("the snapshot is longer than it says")
        return self._file.write(data)
