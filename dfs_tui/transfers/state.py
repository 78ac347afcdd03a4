"""Transfers: what moves, how fast, how long it will take, and the results.

*Own* transfers were started by this dashboard, which counts their bytes itself. *Reported* ones are what nodes report
about transfers of any client. Nodes also report our own transfers: such a report adds the acknowledged chunks to the
own transfer and is not shown separately.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from dfs_core.client import IfExists
from dfs_core.client import Transfer as NodeTransfer
from dfs_core.client.excludes import Excluded
from dfs_core.util.rate import Rate
from dfs_tui.cluster import events
from dfs_tui.cluster.types import ENDED, Direction, TransferState
from dfs_tui.files.state import leaf_of
from dfs_tui.transfers.upload_plan import ALL, Plan


class StoreProgress(msgspec.Struct, frozen=True):
    """`under_way`: safe bytes and bytes with all copies, by key. `chunks`: chunks of the last file, by node."""

    done_bytes: int = 0
    done_copied: int = 0
    under_way: Mapping[str, tuple[int, int]] = {}
    chunks: Mapping[str, int] = {}

    def heard(self, report: NodeTransfer) -> StoreProgress:
        """The progress after a report about one file. Copies that are made after a file is done do not count."""
        rest = {key: found for key, found in self.under_way.items() if key != report.key}
        chunks = report.copies or self.chunks
        if report.state not in ENDED:
            return replace(
                self, under_way={**rest, report.key: (report.bytes_done, report.bytes_copied)}, chunks=chunks
            )
        known = report.key in self.under_way
        if report.state != TransferState.DONE or not known:  # reported twice, or the first reports were dropped
            return replace(self, under_way=rest, chunks=chunks)
        return StoreProgress(self.done_bytes + report.bytes_done, self.done_copied + report.bytes_copied, rest, chunks)

    @property
    def safe_bytes(self) -> int:
        return self.done_bytes + sum(safe for safe, _ in self.under_way.values())

    @property
    def copied_bytes(self) -> int:
        return self.done_copied + sum(copied for _, copied in self.under_way.values())


E = TypeVar("E", bound=StrEnum)
REPORTED_S = 5.0  # how long after its end a node may begin to report an own transfer
LINGER_S = 30.0  # how long the home screen shows a transfer after its end
PRIORITY_MAX = 9  # the lowest is the negative of it
ENDED_MAX = 500  # finished transfers to keep; the oldest are removed first


class Transfer(msgspec.Struct, frozen=True):
    """One transfer. `begun_at` and `ended_at` are monotonic; `size_bytes` is -1 if unknown."""

    id: str
    direction: Direction
    name: str
    state: TransferState
    size_bytes: int
    rate: Rate
    begun_at: float
    own: bool
    files: int = 1
    files_done: int = 0
    ended_at: float = 0.0
    text: str = ""
    place: str = ""
    path: str = ""  # the written path in full
    keys: frozenset[str] = frozenset()
    priority: int = 0
    heard: StoreProgress = StoreProgress()  # of a store: what the node reported
    stored_bytes: int = 0  # of an own store: size of the files that are stored completely

    @property
    def done_bytes(self) -> int:
        return self.rate.total

    @property
    def safe_bytes(self) -> int:
        """Bytes of a store that are known to have enough copies to be safe."""
        return min(max(self.stored_bytes, self.heard.safe_bytes), self.done_bytes)

    @property
    def copied_bytes(self) -> int:
        """Bytes of a store that are known to have all copies."""
        return min(self.heard.copied_bytes, self.safe_bytes)

    @property
    def mean_per_s(self) -> float | None:
        """Mean rate from the first byte, or the last pause, to the end; None if that took no time."""
        took = self.ended_at - self.begun_at
        return (self.done_bytes - self.rate.first) / took if took > 0 else None

    @property
    def ended(self) -> bool:
        return self.state in ENDED

    @property
    def waits(self) -> bool:
        """Does a part of it still wait for a slot?"""
        if self.state is TransferState.ACTIVE:
            return self.files - self.files_done > 1
        return not self.ended


Transfers = Mapping[str, Transfer]


def after(transfers: Transfers, event: events.TransferEvent, now: float) -> Transfers:
    """The transfers after `event`. `now` is monotonic. Events about unknown or finished transfers change nothing."""
    match event:
        case events.TransferReported():
            return reported(transfers, event.link, event.transfer, now)
        case events.TransferQueued():
            return {**transfers, event.id: _queued(event, now)}
        case events.FinishedCleared():
            return {name: transfer for name, transfer in transfers.items() if not transfer.ended}
    transfer = transfers.get(event.id)
    if transfer is None or transfer.ended:
        return transfers
    match event:
        case events.TransferAdvanced():
            transfer = _advanced(transfer, event, now)
        case events.TransferEnded():
            transfer = _ended(transfer, event, now)
        case events.TransferHeld():
            state = TransferState.PAUSED if event.paused else TransferState.QUEUED  # continued: it waits again
            transfer = replace(transfer, state=state, rate=Rate.begin(now, transfer.done_bytes))
        case events.TransferPrioritised():
            transfer = replace(transfer, priority=event.priority)
    return _bounded({**transfers, event.id: transfer})


def _queued(event: events.TransferQueued, now: float) -> Transfer:
    return Transfer(
        id=event.id,
        direction=event.direction,
        name=event.name,
        state=TransferState.QUEUED,
        size_bytes=event.size_bytes,
        rate=Rate.begin(now),
        begun_at=now,
        own=True,
        files=event.files,
        place=event.place,
        keys=event.keys,
    )


def _advanced(transfer: Transfer, event: events.TransferAdvanced, now: float) -> Transfer:
    """Bytes moved. The first ones start the clock."""
    if transfer.state is TransferState.PAUSED:
        return transfer
    if transfer.state is TransferState.QUEUED:
        begun = Rate.begin(now, transfer.done_bytes)
        transfer = replace(transfer, state=TransferState.ACTIVE, begun_at=now, rate=begun)
    rate = transfer.rate.observe(now, event.done_bytes)
    return replace(transfer, rate=rate, files_done=event.files_done, stored_bytes=event.stored_bytes)


def _ended(transfer: Transfer, event: events.TransferEnded, now: float) -> Transfer:
    """Its numbers stay."""
    if event.state is TransferState.DONE:
        whole = max(transfer.size_bytes, transfer.done_bytes)
        rate = transfer.rate.observe(now, whole)
        transfer = replace(transfer, rate=rate, files_done=transfer.files, size_bytes=whole)
    place = event.place or transfer.place
    return replace(transfer, state=event.state, ended_at=now, text=event.text, place=place, path=event.path)


def reported(transfers: Transfers, link: str, report: NodeTransfer, now: float) -> Transfers:
    """A node's report: adds the safe bytes to an own transfer, or updates a reported one."""
    name = f"{link}/{report.id}"
    known = transfers.get(name)
    mine = _own_of(transfers.values(), report, now) if known is None else None
    if mine is not None:
        return {**transfers, mine.id: replace(mine, heard=mine.heard.heard(report))}
    if known is not None and known.ended:
        return transfers
    state = _known(TransferState, report.state, TransferState.ACTIVE)
    base = known or Transfer(
        id=name,
        direction=_known(Direction, report.direction, Direction.REPAIR),
        name=report.key,
        state=state,
        size_bytes=report.bytes_total,
        rate=Rate.begin(now - report.elapsed_s),
        begun_at=now - report.elapsed_s,
        own=False,
    )
    over = state in ENDED
    moved = replace(
        base,
        state=state,
        size_bytes=report.bytes_total,
        rate=base.rate.observe(now, report.bytes_done),
        heard=base.heard.heard(report),
        text=report.error,
        ended_at=now if over else 0.0,
        files_done=1 if state is TransferState.DONE else 0,
    )
    return _bounded({**transfers, name: moved})


def _known(kind: type[E], word: str, otherwise: E) -> E:
    """A word of a node, which may be newer than this dashboard."""
    return next((each for each in kind if each == word), otherwise)


def link_gone(transfers: Transfers, link: str, now: float) -> Transfers:
    """A lost link reports no more transfers, so those that are not ours count as over."""
    orphans = {
        transfer.id: replace(transfer, state=TransferState.FAILED, ended_at=now, text="its node went away")
        for transfer in transfers.values()
        if not transfer.own and not transfer.ended and transfer.id.startswith(f"{link}/")
    }
    return {**transfers, **orphans} if orphans else transfers


def _own_of(transfers: Iterable[Transfer], report: NodeTransfer, now: float) -> Transfer | None:
    """The own transfer that a report is about; None: it is another client's.

    Others may move the same keys later. Their first report says that they are active, while nothing of ours has moved
    for a while. Reports after the end are about copies that are made later, and may take any time.
    """
    for transfer in transfers:
        if (
            transfer.own
            and transfer.direction == report.direction
            and (report.state in ENDED or _moved_lately(transfer, now))
            and (report.key in transfer.keys or _has_group(transfer.keys, report.key))
        ):
            return transfer
    return None


def _moved_lately(transfer: Transfer, now: float) -> bool:
    """Can something of it be under way? The rate begins anew when it is queued, paused or resumed."""
    changed = max(transfer.ended_at, transfer.rate.begun_at)
    return transfer.state is TransferState.ACTIVE or now - changed < REPORTED_S


def _has_group(keys: frozenset[str], folder: str) -> bool:
    """Can some of the keys be reported together as `folder`? Small files are, by the deepest folder of all of them."""
    if folder != "/":
        return folder.endswith("/") and any(key.startswith(folder) for key in keys)
    top = next(iter(keys), "").partition("/")[0] + "/"
    return len(keys) > 1 and not all(key.startswith(top) for key in keys)


def _bounded(transfers: Transfers) -> Transfers:
    over = sum(transfer.ended for transfer in transfers.values()) - ENDED_MAX
    if over <= 0:
        return transfers
    oldest = sorted((t for t in transfers.values() if t.ended), key=lambda transfer: transfer.ended_at)[:over]
    gone = {transfer.id for transfer in oldest}
    return {name: transfer for name, transfer in transfers.items() if name not in gone}


_RANK = {TransferState.ACTIVE: 0, TransferState.PAUSED: 0, TransferState.QUEUED: 1}


def in_order(transfers: Iterable[Transfer]) -> list[Transfer]:
    """Active ones in the order they began, then queued ones in order, then finished ones, newest first."""
    return sorted(transfers, key=_place)


def _place(transfer: Transfer) -> tuple[int, int, float, str]:
    rank = _RANK.get(transfer.state, 2)
    first = -transfer.priority if transfer.state is TransferState.QUEUED else 0
    return rank, first, -transfer.ended_at if transfer.ended else transfer.begun_at, transfer.id


def recent(transfers: Iterable[Transfer], now: float) -> list[Transfer]:
    """For the home screen: active, queued, or finished a moment ago."""
    return in_order(t for t in transfers if not t.ended or now - t.ended_at < LINGER_S)


def path_retrieved_to(key: str, transfers: Transfers) -> str:
    """The path that `key` was last written to; empty if it was not, or that is forgotten."""
    found = (t for t in transfers.values() if t.path and key in t.keys)
    return next((transfer.path for transfer in in_order(found)), "")


class Summary(msgspec.Struct, frozen=True):
    """All transfers in one line."""

    active: int
    queued: int
    failed: int
    paused: int
    left_bytes: int
    store_rate: float
    retrieve_rate: float
    share: float  # of the bytes of all unfinished transfers, 0 to 1
    remaining_s: float | None

    @property
    def under_way(self) -> int:
        return self.active + self.queued + self.paused


def summarise(transfers: Iterable[Transfer], now: float) -> Summary:
    """Add up counts and bytes. The rate is that of active transfers only."""
    every = list(transfers)
    states = Counter(transfer.state for transfer in every)
    sized = [transfer for transfer in every if not transfer.ended and transfer.size_bytes >= 0]
    size = sum(transfer.size_bytes for transfer in sized)
    left = sum(max(transfer.size_bytes - transfer.done_bytes, 0) for transfer in sized)
    moving = [t for t in every if t.state is TransferState.ACTIVE and t.rate.stalled_s(now) is None]
    rates = {way: sum(t.rate.per_s for t in moving if t.direction is way) for way in Direction}
    rate = sum(rates.values())
    settled = any(transfer.rate.settled(now) for transfer in moving)
    return Summary(
        active=states[TransferState.ACTIVE],
        queued=states[TransferState.QUEUED],
        failed=states[TransferState.FAILED],
        paused=states[TransferState.PAUSED],
        left_bytes=left,
        store_rate=rates[Direction.STORE],
        retrieve_rate=rates[Direction.RETRIEVE],
        share=sum(transfer.done_bytes for transfer in sized) / size if size else 0.0,
        remaining_s=left / rate if settled and rate > 0 and left else None,
    )


TABS: dict[str, frozenset[TransferState]] = {
    "all": frozenset(TransferState),
    "active": frozenset((TransferState.ACTIVE, TransferState.PAUSED)),
    "queued": frozenset((TransferState.QUEUED,)),
    "done": frozenset((TransferState.DONE, TransferState.SKIPPED)),
    "failed": frozenset((TransferState.FAILED, TransferState.CANCELLED)),
}
NAMES = tuple(TABS)


def next_tab(tab: str, step: int) -> str:
    """The tab `step` positions further, wrapping around."""
    return NAMES[(NAMES.index(tab) + step) % len(NAMES)]


def in_tab(transfers: Iterable[Transfer], tab: str) -> list[Transfer]:
    """The transfers that belong to `tab`, in the same order."""
    return [transfer for transfer in transfers if transfer.state in TABS[tab]]


class StoreRequested(msgspec.Struct, frozen=True):
    """The store dialog was confirmed. `folder`: the key folder that was typed. `slowly`: rest before each file."""

    plan: Plan
    origin: str
    folder: str = ""
    excluded: Excluded = ALL
    slowly: bool = False


class RetrieveRequested(msgspec.Struct, frozen=True):
    """The retrieve dialog was confirmed. `place` is the typed folder or path, `~` allowed.

    A `key` with a slash at the end is a folder, and `keys` are those in it. `version` 0 is the current one. `name` is
    the name in `place`; empty: the last part of the key. `base` is the chosen folder when several keys are written
    below it. `if_exists`: what to do if there is such a file.
    """

    key: str
    size_bytes: int
    place: str
    version: int = 0
    name: str = ""
    base: str = ""
    if_exists: IfExists = IfExists.NUMBER
    keys: frozenset[str] = frozenset()
    at_s: float = 0.0  # of a folder: as it was at this moment; 0: as it is

    @property
    def is_folder(self) -> bool:
        return self.key.endswith("/")

    @property
    def leaf(self) -> str:
        """The name in `place` if that is a folder."""
        return self.name or leaf_of(self.key)
