"""Find and read the catalog snapshots that a cluster's vaults still have, using only the recovery sheet.

A snapshot is stored as chunks, and is read starting from its root chunk. No snapshot pointer, signature or member list
is trusted, because anyone with the cluster's secrets can forge them. What counts is the vault's own record of when a
root arrived: **a snapshot that has been on the vault since time T contains nothing that was done after T.** A forged
snapshot can be recognised by comparing it with the previous one. Its own number and time only decide its place in the
list, and never whether it existed at some time.

Decrypting a root requires its snapshot number, which has to be found by trial. Numbers increase, so those just above
the last known one are tried first. The oldest roots are processed first, because an attacker can add false roots but
cannot backdate them.

Which snapshot is newer follows from the order of arrival (`arrival_order.py`). A vault's wall clock only labels the
snapshots, so that the owner can select one by a time.
"""

from __future__ import annotations

import asyncio
import struct
from collections import Counter, OrderedDict
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import permutations, takewhile
from pathlib import Path
from typing import NamedTuple

from dfs_core.catalog.given_up import files_only_in
from dfs_core.catalog.untrusted_snapshot import Difference, Totals, delete_catalog, difference, totals
from dfs_core.clock import SystemClock
from dfs_core.crypto.recovery import ROOT_MARKER, RecoverySheet, SnapshotPointer, number_of_root
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import ChunkNotFound, DfsError, IntegrityError, NotFound, PeerError, StoreFull
from dfs_core.model.ids import Address
from dfs_core.model.receipt import Receipt
from dfs_core.replication.snapshot_content import RootChunk, open_snapshot_root
from dfs_core.server.recovery.arrival_order import Arrival, combined, in_order_of_arrival
from dfs_core.server.recovery.directory_catalogs import copy_catalog
from dfs_core.server.recovery.snapshot_unpacker import SnapshotUnpacker
from dfs_core.server.recovery.vault_sources import DirectVaultSource, MissingDisk, VaultSource

NUMBERS_NEAR = 500  # how many numbers above the last known one are tried first
NUMBERS_MAX = 2_000_000  # a snapshot each minute for four years
FAILED_SEARCHES_MAX = 2  # failed searches of all numbers, after which only nearby and lower numbers are tried
FETCH_CONCURRENCY = 32  # a vault may have thousands of roots, and high latency
OVERVIEW_SNAPSHOTS = 12  # snapshots in an overview, unless a mass change adds more
MASS_CHANGE_FRACTION = (
    0.1  # the fraction of files, replaced or removed between two snapshots, that counts as a mass change
)
CATALOG_READS_MAX = 60  # after so many, an overview reads only the rest of its selection
CATALOGS_KEPT = 3  # unpacked catalogs cached on disk
CLOCK_SKEW_MS = 600_000  # how far the clock of a node that takes snapshots may be ahead of this machine's

_EPOCH = struct.Struct(f">{len(ROOT_MARKER)}xI")


@dataclass(frozen=True, slots=True)
class VaultSnapshot:
    """A catalog snapshot that was found on a vault and can be decrypted with the recovery sheet."""

    root: Address
    number: int
    epoch: int
    size: int  # of its catalog
    since_ms: int  # when its root arrived; if that is unknown, when it was taken, by the clock of the node that took it
    taken_ms: int  # when it was taken, by the clock of the node that took it; unlike `since_ms`, this can be forged
    source: str = ""  # if it is a catalog in a data directory: its path. `since_ms` is then its newest version's time
    taken_at: int = 0  # log index
    is_restore_point: bool = False  # the vaults have issued receipts for it, and keep it without a time limit
    is_dated: bool = True  # otherwise its own time is missing or impossible, and `taken_ms` is that of its arrival
    claimed_ms: int = 0  # its own time, even if that is impossible
    arrived_by_ms: int = 0  # the latest time at which it can have arrived, by the vault's running time; 0 if unknown
    claimed_files: int = 0  # the number of files that its root states, which can be forged; 0 if unknown

    def had_arrived(self, at_ms: int) -> bool:
        """Return whether it was on a vault at `at_ms`, even if that vault's clock is wrong.

        Its own time can only rule that out, so forging it gains nothing.
        """
        is_in_time = self.since_ms <= at_ms or 0 < self.arrived_by_ms <= at_ms
        return is_in_time and not (self.is_dated and self.taken_ms > at_ms)

    def __str__(self) -> str:
        return self.source or f"snapshot {self.number}"


class SnapshotComparison(NamedTuple):
    """A catalog snapshot compared with an earlier one.

    `state` is the snapshot and `totals` counts its files. `since` has the changes, or is None if there is no earlier
    snapshot.
    """

    state: VaultSnapshot
    totals: Totals
    since: Difference | None

    @property
    def is_mass_change(self) -> bool:
        """Whether so many files were replaced or removed that an attack or a mistake may be the cause."""
        if self.since is None:
            return False
        before = self.totals.files - self.since.added + self.since.removed
        return self.since.changed + self.since.removed > before * MASS_CHANGE_FRACTION


class VaultSources:
    """Combine several vault sources into a single source of chunks and snapshot roots."""

    def __init__(self, sources: Sequence[VaultSource]) -> None:
        self._sources = sources
        direct = [each for each in sources if isinstance(each, DirectVaultSource)]
        for source, other in permutations(direct, 2):
            source.find_disks_in(other)

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes | bytearray:
        """Fetch an encrypted chunk from the first source that has it. If `verify` is set, check it against its address.

        Raises ChunkNotFound if no source has it. If a source failed and so might have it, that source's error is raised
        instead.
        """
        failed: DfsError = ChunkNotFound(str(address), "none of the given vaults or nodes has it")
        for source in self._sources:
            try:
                return await source.fetch(address, verify=verify)
            except ChunkNotFound:
                continue
            except DfsError as error:
                failed = error
        raise failed

    async def lacking(self, addresses: Sequence[bytes]) -> set[bytes]:
        """Return those of `addresses` (at most ASK_CHUNKS_MAX) that no source has. One that fails may have them all."""
        try:
            return await self.lacking_for_sure(addresses)
        except DfsError:
            return set()

    async def lacking_for_sure(self, addresses: Sequence[bytes]) -> set[bytes]:
        """Do what `lacking` does, but raise the error of a source that fails."""
        left = set(addresses)
        for source in self._sources:
            left = await source.lacking(sorted(left)) if left else left
        return left

    async def missing_disks(self) -> tuple[MissingDisk, ...]:
        """Return the disks of the sources that cannot be read."""
        found = [disk for source in self._sources for disk in await source.missing_disks()]
        return tuple(dict.fromkeys(found))

    @asynccontextmanager
    async def naming_missing_disks(self) -> AsyncIterator[None]:
        """If the block finds no usable snapshot, begin its error with the missing disks, which are the likely cause."""
        try:
            yield
        except NotFound as error:
            if disks := await self.missing_disks():
                raise NotFound(f"{'; '.join(map(str, disks))}. Until then, {error}") from error
            raise

    async def intact_receipts(self) -> list[Receipt]:
        """Return the receipts for the sources' parts of restore points, if they still have all chunks."""
        intact: list[Receipt] = []
        for source in self._sources:
            with suppress(DfsError):
                # A vault may have completed the same offer twice, which is still only one part.
                intact += {each.offer: each for each in await source.receipts() if each.is_intact}.values()
        return intact

    async def complete_roots(self) -> set[bytes]:
        """Return the roots of the restore points of which the sources have every part, according to their receipts."""
        intact = await self.intact_receipts()
        parts = Counter(each.offer for each in intact)
        return {each.root for each in intact if parts[each.offer] >= len(each.vaults)}

    async def arrivals(self) -> list[Arrival]:
        """Return the root chunks of all snapshots, as `combined` does."""
        return combined([each for source in self._sources for each in await source.arrivals()])


class VaultSnapshots:
    """Find, unpack and compare the catalog snapshots on some vaults. Catalogs are unpacked in a temporary directory."""

    def __init__(
        self, sheet: RecoverySheet, sources: VaultSources, work_dir: Path, unpacker: SnapshotUnpacker | None = None
    ) -> None:
        """The caller deletes `work_dir`. Without an `unpacker`, one is created that keeps its files there."""
        self._sheet, self.sources, self._work_dir = sheet, sources, work_dir
        self.unpacker = unpacker or SnapshotUnpacker(sheet.cluster, work_dir)
        self._totals: dict[VaultSnapshot, Totals] = {}
        self._unpacked: OrderedDict[VaultSnapshot, Path] = OrderedDict()
        self._copied: dict[VaultSnapshot, Path] = {}  # catalogs from data directories
        self.snapshots: list[VaultSnapshot] = []  # oldest first
        self._unreadable: list[Arrival] = []  # the roots that are missing or damaged
        self._places: dict[Address, int] = {}  # of all roots, in the order of arrival
        self.fetch_error: PeerError | None = None  # why a root that may be intact was not read
        self.too_large: dict[VaultSnapshot, StoreFull] = {}  # those that `overview` has left out for lack of space
        self.later = self.unopened = 0  # counts of roots from a later secret epoch, and of unreadable roots

    async def add_catalog(self, source: Path) -> None:
        """Copy the catalog file `source` from a data directory, so that it can be selected like a snapshot.

        A catalog that has never listed a file is ignored. Raises a DfsError if it is damaged or cannot be copied.
        """
        root = Address.of(bytes(source))
        path = self._work_dir / f"catalog-{len(self._copied)}-{root.short}.sqlite"
        if since_ms := await asyncio.to_thread(copy_catalog, source, path, self._sheet):
            self._copied[VaultSnapshot(root, 0, 0, 0, since_ms, since_ms, str(source))] = path

    @property
    def catalogs(self) -> list[VaultSnapshot]:
        """The catalogs from data directories, in the order in which they were added."""
        return list(self._copied)

    async def is_continued(self, catalog: VaultSnapshot) -> bool:
        """Return whether a catalog that was added after `catalog` has had all of its files."""
        for later in self.catalogs[self.catalogs.index(catalog) + 1 :]:
            with suppress(DfsError):
                if not await asyncio.to_thread(files_only_in, self._copied[catalog], self._copied[later]):
                    return True
        return False

    async def find_snapshots(self, progress: Callable[[int, int], None] = lambda done, roots: None) -> None:
        """Find all snapshots that the sheet can decrypt, and list them in `snapshots` with the added catalogs.

        `progress(done, roots)` is called periodically. Raises NotFound, with the likely reason, if there are none.
        """
        arrivals = await self.sources.arrivals()
        now_ms = int(SystemClock().wall() * 1000)
        found: dict[Address, VaultSnapshot] = {}
        last = 0
        failed_searches = 0
        for at in range(0, len(arrivals), FETCH_CONCURRENCY):
            progress(at, len(arrivals))
            batch = arrivals[at : at + FETCH_CONCURRENCY]
            fetched = await asyncio.gather(*(self._fetch_root(arrival.root) for arrival in batch))
            for arrival, sealed in zip(batch, fetched, strict=True):
                if not sealed:  # a full vault learns of snapshots that it cannot store
                    self._unreadable.append(arrival)
                    continue
                try:
                    (epoch,) = _EPOCH.unpack_from(sealed)
                    if epoch not in self._sheet.epochs:
                        self.later += 1
                        continue
                    number = arrival.number or await self._number_of(
                        sealed, last, thorough=failed_searches < FAILED_SEARCHES_MAX
                    )
                    content = self._open(sealed, number)
                except (DfsError, struct.error):
                    self.unopened, failed_searches = self.unopened + 1, failed_searches + 1
                    continue
                last = number if number < NUMBERS_MAX else last
                found[arrival.root] = _snapshot_of(arrival, number, epoch, content, now_ms)
        order = in_order_of_arrival(arrivals, {root: state.taken_at for root, state in found.items()})
        self._places = {root: place for place, root in enumerate(order)}
        complete = await self.sources.complete_roots() if found else set()
        marked = [replace(found[root], is_restore_point=root.digest in complete) for root in order if root in found]
        unique = _with_unique_times([*marked, *self._copied])
        self._copied = {unique[state]: path for state, path in self._copied.items()}
        catalogs = sorted(self._copied, key=lambda state: state.since_ms)
        self.snapshots = _in_order_taken([*catalogs, *(unique[state] for state in marked)])
        if not self.snapshots:
            raise NotFound(self._why_none())

    async def _fetch_root(self, root: Address) -> bytes | bytearray:
        """Fetch an encrypted snapshot root. Return empty bytes if that fails."""
        try:
            return await self.sources.fetch(root)
        except DfsError as error:
            self.fetch_error = error if isinstance(error, PeerError) else self.fetch_error
            return b""

    @property
    def has_unusable_roots(self) -> bool:
        """Whether the search has met a root that it could not read or decrypt."""
        return bool(self._unreadable or self.later or self.unopened)

    async def _number_of(self, sealed: bytes | bytearray, last: int, *, thorough: bool) -> int:
        """Find the snapshot number of the encrypted root chunk `sealed`, by trying to decrypt it with each candidate.

        Raises IntegrityError if none of the candidates fits.
        """
        for numbers in (range(last + 1, last + NUMBERS_NEAR), range(1, NUMBERS_MAX if thorough else last)):
            found = await asyncio.to_thread(
                number_of_root, sealed, numbers, secrets=self._sheet.secrets, cluster=self._sheet.cluster
            )
            if found is not None:
                return found
        raise IntegrityError("the root chunk of a catalog snapshot does not belong to this cluster")

    def _open(self, sealed: bytes | bytearray, number: int) -> RootChunk:
        return open_snapshot_root(sealed, secrets=self._sheet.secrets, cluster=self._sheet.cluster, number=number)

    def _why_none(self) -> str:
        if self.later:
            return (
                "this recovery sheet is too old for all snapshots found: 'dfs-core rotate' was run after it was"
                " printed. Look for a newer sheet"
            )
        if self.unopened:
            return (
                "this recovery sheet decrypts no snapshot on these vaults: it belongs to another cluster. Look for this"
                " cluster's sheet"
            )
        if self._unreadable:
            return (
                "these vaults know of catalog snapshots, but none can be read from them: they may have been too full to"
                " store any. Add each of the other vaults with --from"
            )
        return (
            "there is no catalog snapshot on these vaults, and without one no file can be found. Add each of the other"
            " vaults with --from"
        )

    async def catalog(self, state: VaultSnapshot) -> Path:
        """Unpack a snapshot's catalog and return its path. Raises DfsError if it is incomplete or invalid."""
        if state in self._copied:
            return self._copied[state]
        if state in self._unpacked:
            self._unpacked.move_to_end(state)
            return self._unpacked[state]
        while len(self._unpacked) >= CATALOGS_KEPT:
            await asyncio.to_thread(delete_catalog, self._unpacked.popitem(last=False)[1])
        path = self._work_dir / f"{state.number}-{state.root.short}.sqlite"
        root = self._open(await self.sources.fetch(state.root), state.number)
        try:
            with translate_os_errors(path):
                await asyncio.to_thread(self.unpacker.check_room, root)
                await self.unpacker.unpack_validated(root, self.sources.fetch, path)
        except BaseException:
            await asyncio.to_thread(delete_catalog, path)
            raise
        self._unpacked[state] = path
        return path

    async def catalog_if_readable(self, state: VaultSnapshot) -> Path | None:
        """Return what `catalog` does, or None for an unusable snapshot. Raises DfsError if a retry may succeed."""
        try:
            return await self.catalog(state)
        except (PeerError, StoreFull):
            raise
        except DfsError:
            return None

    async def take_catalog(self, state: VaultSnapshot) -> Path:
        """Return the catalog of a snapshot as `catalog` does, but outside the cache, so that it may be changed."""
        path = await self.catalog(state)
        self._unpacked.pop(state, None)
        return path

    async def delete_unpacked(self) -> None:
        """Free the disk space of the cached catalogs."""
        while self._unpacked:
            await asyncio.to_thread(delete_catalog, self._unpacked.popitem()[1])

    def newest_first(self, pointers: Sequence[SnapshotPointer]) -> list[SnapshotPointer | VaultSnapshot]:
        """Return `pointers`, which must be ordered newest first, and between them the snapshots that have no pointer.

        Pointers travel apart from the chunks: a vault can complete a restore point before its pointer arrives, and a
        full vault receives pointers without the chunks. A snapshot passes a pointer only if its log index and its place
        in `snapshots` agree on that, because a thief can forge the one, and a new vault confuses the other.
        """
        places, roots = {state.root: at for at, state in enumerate(self.snapshots)}, {each.root for each in pointers}
        left = [state for state in reversed(self.snapshots) if state.root not in roots]
        found: list[SnapshotPointer | VaultSnapshot] = []
        for pointer in pointers:
            place = places.get(pointer.root, -1)
            later = [state for state in left if state.taken_at > pointer.taken_at and places[state.root] > place]
            found += [*later, pointer]
            roots.update(state.root for state in later)
            left = [state for state in left if state.root not in roots]
        return [*found, *left]

    def unreadable_after(self, root: Address, at_ms: int | None, tried: Collection[Address] = ()) -> list[str]:
        """Name the snapshots without a readable root that are newer than the one with this `root`, newest first.

        Those that arrived after `at_ms` are left out, and so are those in `tried`.
        """
        used = next((state for state in self.snapshots if state.root == root), None)
        if used is None:
            return []
        found = []
        for each in reversed(self._unreadable):
            is_older = self._arrived_before(each, used) or 0 < each.number < used.number
            is_too_late = at_ms is not None and each.arrived_ms > at_ms
            if not is_older and not is_too_late and each.root not in tried:
                arrived = datetime.fromtimestamp(each.arrived_ms / 1000)
                found.append(f"the snapshot of {arrived:%Y-%m-%d %H:%M:%S}: its root chunk is damaged or missing")
        return found

    def _arrived_before(self, arrival: Arrival, state: VaultSnapshot) -> bool:
        if state.source:  # it has not arrived anywhere
            return arrival.arrived_ms < state.since_ms
        return self._places[arrival.root] < self._places[state.root]

    def before(self, root: Address, at_ms: int | None) -> list[VaultSnapshot]:
        """Return a selection of the snapshots from before the one with this `root`, newest first.

        With `at_ms`, only those that had arrived by then are considered.
        """
        older = list(takewhile(lambda state: state.root != root, self.snapshots))
        older = [state for state in older if not state.source and (at_ms is None or state.since_ms <= at_ms)]
        return _selection(older)[::-1]

    def restore_point_before(self, root: Address, at_ms: int | None) -> VaultSnapshot | None:
        """Return the newest restore point, unless it is the snapshot with this `root`, or `before` does not list it."""
        newest = next((state for state in reversed(self.snapshots) if state.is_restore_point), None)
        return newest if newest in self.before(root, at_ms) else None

    async def compare(self, state: VaultSnapshot, earlier: VaultSnapshot | None) -> SnapshotComparison:
        """Count the files in snapshot `state`, and the changes since `earlier`.

        Raises DfsError if either catalog is incomplete or invalid.
        """
        before = await self.catalog(earlier) if earlier else None  # first, or reading `state` may evict it
        path = await self.catalog(state)
        since = await asyncio.to_thread(difference, before, path) if before else None
        if state not in self._totals:
            self._totals[state] = await asyncio.to_thread(totals, path)
        return SnapshotComparison(state, self._totals[state], since)

    async def overview(
        self, progress: Callable[[VaultSnapshot], None] = lambda state: None
    ) -> list[SnapshotComparison]:
        """Compare a selection of snapshots, and return them oldest first.

        The selection has the newest snapshots, fewer of the older ones, and the snapshots just before and after each
        mass change of files. A snapshot with an incomplete catalog is replaced by the previous one. `progress` is
        called with each snapshot before it is read.
        """
        found: list[SnapshotComparison] = []
        usable = list(self.snapshots)
        waiting = _selection(usable)
        reads = 0
        while waiting:
            reads += 1
            state, earlier = waiting.pop(0), found[-1].state if found else None
            between = usable[usable.index(earlier) + 1 if earlier else 0 : usable.index(state)]
            progress(state)
            try:
                compared = await self.compare(state, earlier)
            except DfsError as error:
                if isinstance(error, StoreFull):  # its size may be forged, so the others are still listed
                    self.too_large[state] = error
                usable.remove(state)
                waiting[:0] = between[-1:] if reads < CATALOG_READS_MAX else []
                continue
            if compared.is_mass_change and between and reads <= CATALOG_READS_MAX // 2:
                waiting[:0] = [between[len(between) // 2], state]  # bisect to find when it happened
            else:
                found.append(compared)
        return found

    def until(self, at_ms: int) -> list[VaultSnapshot]:
        """Return the snapshots that had arrived at `at_ms`, newest first.

        One that arrived in exactly that millisecond comes before all others, so that each snapshot can be selected.
        The order is that of the vault's clock: after it was set back, later snapshots seem to have arrived in time too.
        """
        arrived = {state.since_ms: state for state in self.snapshots if state.since_ms <= at_ms}
        by_clock = (
            replace(arrived[ms], taken_ms=min(arrived[ms].taken_ms, ms), is_dated=True) for ms in sorted(arrived)
        )
        newest_first = [arrived[state.since_ms] for state in reversed(_in_order_taken(by_clock))]
        return sorted(newest_first, key=lambda state: state.since_ms != at_ms)

    async def newest_until(self, at_ms: int) -> tuple[VaultSnapshot, list[str]]:
        """Return the first usable snapshot of `until(at_ms)`, and the reasons why others were skipped.

        Raises NotFound if there is none.
        """
        skipped: list[str] = []
        for state in self.until(at_ms):
            try:
                await self.catalog(state)
            except StoreFull:
                raise
            except DfsError as error:
                skipped.append(f"{state}: {error}")
                continue
            return state, [*self.unreadable_after(state.root, at_ms), *skipped]
        first = datetime.fromtimestamp(min(state.since_ms for state in self.snapshots) / 1000)
        raise NotFound(
            f"no usable snapshot had arrived by the requested time: the first arrived on {first:%Y-%m-%d %H:%M:%S}"
        )


def _snapshot_of(arrival: Arrival, number: int, epoch: int, content: RootChunk, now_ms: int) -> VaultSnapshot:
    """Describe a snapshot. Its own time is impossible if that is after its arrival by this clock and the vault's."""
    since_ms = arrival.arrived_ms or content.taken_ms
    arrived_by_ms = now_ms - int(min(arrival.age_s * 1000, now_ms) if arrival.age_s > 0 else 0)
    is_dated = 0 < content.taken_ms <= max(arrived_by_ms, arrival.arrived_ms) + CLOCK_SKEW_MS
    taken_ms = content.taken_ms if is_dated else since_ms
    return VaultSnapshot(
        arrival.root,
        number,
        epoch,
        content.size,
        since_ms,
        taken_ms,
        taken_at=content.taken_at,
        is_dated=is_dated,
        claimed_ms=content.taken_ms,
        arrived_by_ms=arrived_by_ms,
        claimed_files=content.files,
    )


def _with_unique_times(states: Iterable[VaultSnapshot]) -> dict[VaultSnapshot, VaultSnapshot]:
    """Map each snapshot to a copy whose `since_ms` is unique. No time becomes earlier.

    Whole seconds are avoided, because --at takes such a time to mean the end of that second.
    """
    found, last_ms = {}, 0
    for state in sorted(states, key=lambda state: (state.since_ms, state.number)):
        last_ms = max(state.since_ms, last_ms + 1)
        last_ms += last_ms % 1000 == 0
        found[state] = replace(state, since_ms=last_ms)
    return found


def _in_order_taken(arrived: Iterable[VaultSnapshot]) -> list[VaultSnapshot]:
    """Sort snapshots that are in order of arrival, oldest state first. A new vault receives old snapshots in any order.

    A snapshot moves ahead of another only if its number, log index and own time agree on that. Neither a wrong clock
    nor a number that was forged or used twice can therefore make a newer snapshot look old.
    """
    ordered: list[VaultSnapshot] = []
    for state in arrived:
        place = len(ordered)
        while place and not state.source and _was_taken_before(state, ordered[place - 1]):
            place -= 1
        ordered.insert(place, state)
    return ordered


def _was_taken_before(state: VaultSnapshot, other: VaultSnapshot) -> bool:
    if other.source:
        return state.taken_ms <= other.taken_ms
    # Two impossible times may come from the same wrong clock. Against a possible one, only the arrival counts.
    is_earlier = state.taken_ms <= other.taken_ms if state.is_dated else 0 < state.claimed_ms <= other.claimed_ms
    return is_earlier and state.number < other.number and state.taken_at <= other.taken_at


def _selection(states: Sequence[VaultSnapshot]) -> list[VaultSnapshot]:
    """Return the snapshots of `overview_indexes`, the newest restore point, and the catalogs from data directories."""
    points = [at for at, state in enumerate(states) if state.is_restore_point]
    chosen = {*overview_indexes(len(states)), *points[-1:]}
    return [state for at, state in enumerate(states) if at in chosen or state.source]


def overview_indexes(count: int) -> list[int]:
    """Return the indexes of the snapshots to show out of `count`: the newest, and older ones at growing intervals."""
    if count <= OVERVIEW_SNAPSHOTS:
        return list(range(count))
    ages = {round((count - 1) ** (step / (OVERVIEW_SNAPSHOTS - 1))) for step in range(OVERVIEW_SNAPSHOTS)} | {0}
    return sorted(count - 1 - age for age in ages)
