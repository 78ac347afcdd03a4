"""Log compaction, and snapshot transfer to nodes that need compacted entries."""

import asyncio
import errno
from contextlib import AsyncExitStack, closing
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.schema import open_catalog
from dfs_core.catalog.snapshot import write_snapshot
from dfs_core.clock import SystemClock
from dfs_core.disk import fsync
from dfs_core.encoding.commands import FoundCluster, encode_batch, encode_command
from dfs_core.encoding.peer_messages import FetchSnapshot
from dfs_core.errors import InvalidInput, PeerUnreachable, StoreError
from dfs_core.model.consensus.raft_types import COMMAND, NOOP, LogEntry, SnapshotWanted
from dfs_core.replication.log import snapshots
from dfs_core.replication.log.compaction import LARGE_CATALOG_BYTES, LogCompactor
from dfs_core.replication.log.snapshots import INCOMING_NAME, KEPT_S, PART_NAME, SnapshotSource, finish_incoming
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import advance, advance_until
from tests.unit.replication.conftest import Seat, open_seats, record

from .test_consensus import commit, follower_of, leader_of


@pytest.fixture
def applier(tmp_path: Path):
    applier = Applier(tmp_path / "catalog.sqlite")
    found = FoundCluster(b"f" * 16, b"c" * 16, record(1), 3, 1 << 20)
    applier.apply([LogEntry(1, 1, COMMAND, encode_batch(0, [encode_command(found)]))])
    yield applier
    applier.close()


@pytest.fixture
def kept(tmp_path: Path) -> Path:
    """Where snapshots for other nodes are."""
    (tmp_path / "tmp").mkdir()
    return tmp_path / "tmp"


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def source(applier: Applier, tmp_path: Path, kept: Path, clock: ManualClock) -> SnapshotSource:
    return SnapshotSource(tmp_path / "catalog.sqlite", kept, clock)


async def test_a_snapshot_is_reused_until_a_later_one_is_needed(source, applier, kept):
    with pytest.raises(InvalidInput, match="only up to index 1"):
        await source.page(FetchSnapshot(2))
    first, _ = await source.page(FetchSnapshot(1))
    applier.apply([LogEntry(2, 1, NOOP), LogEntry(3, 2, NOOP)])
    other, _ = await source.page(FetchSnapshot(1, b"x" * 32, 3000))
    assert other.offset == 0, "that one is deleted"
    same, _ = await source.page(FetchSnapshot(1, first.snapshot, 1500))
    assert (same.snapshot, same.offset) == (first.snapshot, 1500)
    later, _ = await source.page(FetchSnapshot(3, first.snapshot, 1500))
    assert (later.index, later.offset) == (3, 0)
    assert later.snapshot != first.snapshot
    assert len(list(kept.iterdir())) == 1


async def test_concurrent_requests_get_the_same_snapshot_which_is_deleted_after_them(source, clock, kept):
    pages = await asyncio.gather(*(source.page(FetchSnapshot(1)) for _ in range(5)))
    assert len({page.snapshot for page, _ in pages}) == 1
    clock.advance(KEPT_S - 1)
    await source.delete_if_idle()
    assert len(list(kept.iterdir())) == 1
    clock.advance(2)
    await source.delete_if_idle()
    assert not list(kept.iterdir())
    await source.page(FetchSnapshot(1))


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots, "SNAPSHOT_PAGE_BYTES", 4096)


async def cut_off_behind(seats: list[Seat], away: Seat) -> None:
    """Store while `away` hears nothing, and cut off every other seat's log."""
    rest = [seat for seat in seats if seat is not away]
    away.peers.cut = {seat.peers.me for seat in rest}
    await asyncio.gather(*(rest[0].consensus.propose(commit(number, f"key{number}")) for number in range(1, 60)))
    for seat in rest:
        await advance_until(lambda seat=seat: seat.consensus.applied_index >= rest[0].consensus.applied_index)
        index = seat.applier.make_durable()
        seat.consensus.compact(index)
        seat.log.cut(index)


async def test_an_interrupted_download_resumes_and_a_damaged_one_restarts(seats, tmp_path):
    away = await follower_of(seats)
    await cut_off_behind(seats, away)
    fetch_bytes, count = away.peers.fetch_bytes, 0

    async def breaking(*arguments: object, **values: object) -> object:
        nonlocal count
        count += 1
        if count % 3 == 0:
            raise PeerUnreachable("x", "the link is lost")
        page, data = await fetch_bytes(*arguments, **values)
        if count == 1:
            data[100] ^= 1
        return page, data

    away.peers.fetch_bytes = breaking
    away.peers.cut = set()
    await advance_until(lambda: away.catalog.counts().keys == 59)
    offsets = [page.offset for page in away.peers.pages]
    assert offsets == 2 * sorted(set(offsets)), "no page came twice before the damage was found, nor after that"
    home = tmp_path / str(away.peers.me.digest[0])
    await advance_until(lambda: not (home / INCOMING_NAME).exists() and not (home / PART_NAME).exists())


async def test_a_snapshot_that_does_not_fit_on_the_disk_is_downloaded_only_once(seats, tmp_path, monkeypatch):
    away = await follower_of(seats)
    await cut_off_behind(seats, away)
    home = tmp_path / str(away.peers.me.digest[0])
    replace, full, free = Path.replace, [True], [10_000]

    def no_room(path: Path, target: Path) -> Path:
        if full[0] and target.name == INCOMING_NAME:  # chunks have taken the space meanwhile
            free[0] = 0
            raise OSError(errno.ENOSPC, "no space")
        return replace(path, target)

    monkeypatch.setattr(Path, "replace", no_room)
    monkeypatch.setattr(snapshots.shutil, "disk_usage", lambda _: SimpleNamespace(free=free[0]))
    away.peers.cut = set()
    await advance_until(lambda: "are free: free up space" in str(away.fetcher.problems()))
    asked = len(away.peers.pages)
    await advance(3 * snapshots.RETRY_S)
    assert len(away.peers.pages) == asked == 1, "nobody is asked before there is space"
    free[0] = 10**9
    await advance_until(lambda: not free[0])  # it came, and its copy does not fit
    asked = len(away.peers.pages)
    await advance(3 * snapshots.RETRY_S)
    assert len(away.peers.pages) == asked
    free[0], full[0] = 10**9, False
    await advance_until(lambda: away.catalog.counts().keys == 59)
    offsets = [page.offset for page in away.peers.pages if page.offset]
    assert offsets == sorted(set(offsets)), "no page came twice"
    await advance_until(lambda: not (home / PART_NAME).exists())


async def test_an_installation_interrupted_between_catalog_and_log_is_finished(tmp_path):
    async with AsyncExitStack() as stack:
        seats = await open_seats(tmp_path, 3, stack)
        away = await follower_of(seats)
        await cut_off_behind(seats, away)
        number = away.peers.me.digest[0]
        source = next(seat for seat in seats if seat is not away)
        write_snapshot(tmp_path / str(source.peers.me.digest[0]) / "catalog.sqlite", tmp_path / "snapshot")
    home = tmp_path / str(number)
    for crash in range(3):
        (home / INCOMING_NAME).write_bytes((tmp_path / "snapshot").read_bytes())
        log, applier = LogStore(home / "log.sqlite"), Applier(home / "catalog.sqlite")
        if crash == 0:
            applier.install(home / INCOMING_NAME)  # and then the power goes
            with pytest.raises(StoreError, match="were lost or replaced"):
                log.load(applier.applied_index)
        finish_incoming(home, log, applier)
        assert log.load(applier.applied_index).first_index == applier.applied_index + 1
        assert not (home / INCOMING_NAME).exists()
        log.close()
        applier.close()
    async with AsyncExitStack() as stack:
        seats = await open_seats(tmp_path, 3, stack)
        assert (await seats[number - 1].consensus.propose(commit(300, "after"))).reason == ""


def test_a_damaged_incoming_file_is_deleted(tmp_path):
    (tmp_path / INCOMING_NAME).write_bytes(b"half")
    log, applier = LogStore(tmp_path / "log.sqlite"), Applier(tmp_path / "catalog.sqlite")
    finish_incoming(tmp_path, log, applier)
    assert not (tmp_path / INCOMING_NAME).exists()
    assert (applier.applied_index, log.first_index) == (0, 1)
    log.close()
    applier.close()


async def test_a_snapshot_that_is_not_needed_is_deleted(seats, tmp_path):
    await seats[0].consensus.propose(commit(1, "key"))
    leader = await leader_of(seats)
    seat = await follower_of(seats)
    await advance_until(
        lambda: seat.consensus.applied_index == leader.consensus.last_index
    )  # else it needs the snapshot
    seat.fetcher.want(SnapshotWanted(leader.peers.me.digest, 1))
    await advance_until(lambda: len(seat.peers.pages) > 1 and seat.peers.pages[-1].offset > 0)
    home = tmp_path / str(seat.peers.me.digest[0])
    await advance_until(lambda: not (home / PART_NAME).exists() and not (home / INCOMING_NAME).exists())
    assert seat.consensus.applied_index >= 2
    assert seat.log.first_index == 1


KEPT_BYTES = 1000


def upkeep_of(seat: Seat) -> LogCompactor:
    return LogCompactor(
        context(consensus=seat.consensus, clock=SystemClock()),
        log=seat.log,
        applier=seat.applier,
        source=seat.source,
        bytes_kept=KEPT_BYTES,
    )


async def store(seat: Seat, first: int, count: int) -> None:
    for number in range(first, first + count):
        await seat.consensus.propose(commit(number, f"key{number % 10}"))


async def test_a_log_grows_to_at_most_twice_its_kept_size(seats):
    seat = await leader_of(seats)
    upkeep, largest = upkeep_of(seat), 0
    await store(seat, 1000, 1)
    assert not await upkeep.step(), "it is short"
    for first in range(1, 50, 5):
        await store(seat, first, 5)
        largest = max(largest, seat.log.size_bytes)
        await upkeep.step()
        assert seat.log.size_bytes <= 2 * KEPT_BYTES
    assert seat.log.first_index > 12
    assert largest < 4 * KEPT_BYTES
    tail = seat.log.read(seat.log.first_index, seat.consensus.last_index, 10**9)
    assert sum(entry.size_bytes for entry in tail) > KEPT_BYTES // 2, "a tail stays"


async def test_a_large_catalog_keeps_more_of_the_log(seats):
    seat = await leader_of(seats)
    upkeep = upkeep_of(seat)
    upkeep.catalog_bytes = 3 * LARGE_CATALOG_BYTES
    await store(seat, 1, 50)
    assert await upkeep.step()
    assert 2 * KEPT_BYTES < seat.log.size_bytes <= 3 * KEPT_BYTES


async def test_a_node_that_lacks_only_kept_entries_needs_no_snapshot(seats):
    leader = await leader_of(seats)
    away = next(seat for seat in seats if seat is not leader)
    await store(leader, 1, 20)
    rest = [seat for seat in seats if seat is not away]
    away.peers.cut = {seat.peers.me for seat in rest}
    await store(leader, 100, 2)
    for seat in rest:
        assert await upkeep_of(seat).step() or seat.log.size_bytes <= 2 * KEPT_BYTES
    away.peers.cut = set()
    await advance_until(lambda: away.consensus.applied_index >= leader.consensus.applied_index)
    assert not away.peers.pages


async def test_entries_are_deleted_only_once_the_catalog_is_durable(seats, tmp_path):
    seat = await leader_of(seats)
    await store(seat, 1, 20)
    failing = patch.object(fsync, "fsync_path", side_effect=OSError(errno.EIO, "the disk fails"))
    with failing, pytest.raises(StoreError):
        await upkeep_of(seat).step()
    assert seat.log.first_index == 1
    with closing(open_catalog(tmp_path / str(seat.peers.me.digest[0]) / "catalog.sqlite")) as connection:
        connection.execute("BEGIN; SELECT count(*) FROM current").fetchone()  # it would hold a checkpoint back
        assert await upkeep_of(seat).step()
    assert seat.log.first_index > 1
