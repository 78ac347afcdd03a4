"""Garbage collection and expiry."""

import os
from contextlib import suppress
from unittest.mock import patch

import pytest

from dfs_core.encoding.commands import (
    Abandon,
    Commit,
    Condemn,
    Expire,
    Forget,
    LockVersion,
    ManifestPage,
    RaiseLevel,
    Refer,
    Remove,
    SetSetting,
    Tick,
    encode_batch,
    encode_command,
)
from dfs_core.errors import NoMajority, StoreError, StoreFull
from dfs_core.limits import CHUNK_BYTES_MIN, EXPIRE_VERSIONS_MAX, SEALED_BYTES_MAX
from dfs_core.model.ids import FOLDER_PART, Address
from dfs_core.model.layout import FEATURE_LEVEL
from dfs_core.model.raft_types import COMMAND, LogEntry
from dfs_core.replication.files.writer import BytesSource
from dfs_core.replication.workers import expiry, gc, orphan_age_tracker
from dfs_core.replication.workers.expiry import ExpiryWorker
from dfs_core.replication.workers.gc import STORING_MS, GcWorker
from dfs_core.replication.workers.orphan_age_tracker import OrphanTracker
from dfs_core.store.node_state import NodeState
from tests.support.clock import ManualClock
from tests.support.context import Heard, context

from ..file_world import Files

DAY, MINUTE = 86_400_000, 60_000
STRAY = Address(b"s" * 32)


class Bench:
    """Both workers over a catalog whose log decides at once."""

    def __init__(self, folder):
        self.files, self.clock = Files(folder), ManualClock()
        self.log, self.why_not, self.carried_out = self.files.log, "", 0
        self.strays: list[tuple[Address, int]] = []
        self.events = Heard()
        self.states: dict[str, NodeState] = {}
        self._folder = folder
        self.start("tom")

    def start(self, node):
        """Restart this node with the state that it has on disk, as the leader."""
        self.log.leads = True
        state = self.states.setdefault(node, NodeState(self._folder / f"{node}.sqlite"))
        self.collect = GcWorker(
            context(consensus=self.log, catalog=self.files.catalog, clock=self.clock, events=self.events),
            list_orphans=self.unknown,
            orphans=OrphanTracker(state, self.files.catalog, self.clock),
            slowest=lambda: self.carried_out,
            forbidden=lambda: self.why_not,
        )
        own = context(consensus=self.log, catalog=self.files.catalog, clock=self.clock, token=os.urandom)
        self.expiry = ExpiryWorker(own, self.files.reader)

    def unknown(self, limit, after):
        if isinstance(self.log.failure, StoreError):
            raise self.log.failure
        return [stray for stray in sorted(self.strays) if after is None or stray[0] > after][:limit]

    def pass_time(self, log_ms):
        """In entries of a minute each, the longest that an entry may count."""
        minutes, rest = divmod(log_ms, MINUTE)
        first = self.files.applier.applied_index + 1
        self.files.applier.apply(
            [
                LogEntry(index, 1, COMMAND, encode_batch(elapsed_ms, [encode_command(Tick(os.urandom(16)))]))
                for index, elapsed_ms in enumerate([MINUTE] * minutes + [rest] * (rest > 0), first)
            ]
        )

    async def store_and_purge(self, chunks=1):
        await self.files.store("key", os.urandom(chunks * CHUNK_BYTES_MIN))
        await self.files.remover.remove(["key"], purge=True)
        self.log.commands.clear()

    async def expire(self):
        """One step; returns how many commands were applied, which is also what the step says of itself."""
        before = self.expiry.stats.done
        worked = await self.expiry.step()
        assert worked == (self.expiry.stats.done > before)
        return self.expiry.stats.done - before

    def store(self, key, count=1):
        ids = [os.urandom(16) for _ in range(count)]
        self.log.apply(*(Commit(each, each, key, 1, 1, 0, b"token", b"head", [], 0, 0, b"", 1) for each in ids))

    async def set_folder(self, bucket, **attributes):
        """Store the entry of a bucket's folder, as the S3 endpoint and the shell do."""
        given = tuple(sorted((f"dfs-{name}", text) for name, text in attributes.items()))
        await self.files.upload(BytesSource(b""), 0, key=f"{bucket}/{FOLDER_PART}", attributes=lambda: given)

    def remove(self, key):
        self.log.apply(Remove(os.urandom(16), key, 1))

    def keep(self, **values):
        for name, value in values.items():
            assert self.log.apply(SetSetting(os.urandom(16), name, value)).reason == ""

    def numbers(self, key):
        return [version.number for version in self.files.catalog.history(key, 10_000)]


@pytest.fixture
async def bench(tmp_path):
    made = Bench(tmp_path)
    await made.files.found()
    yield made
    for state in made.states.values():
        state.close()
    await made.files.close()


async def test_an_entry_condemns_a_limited_number_of_chunks(bench, monkeypatch):
    monkeypatch.setattr(gc, "CONDEMN_BATCH_CHUNKS", 4)
    await bench.store_and_purge(chunks=10)
    bench.pass_time(DAY)
    while await bench.collect.step():
        pass
    sizes = [len(command.sizes) for command in bench.log.commands if isinstance(command, Condemn)]
    assert sizes == [4, 4, 2]
    assert bench.collect.stats.done == 10


@pytest.mark.parametrize(("grace_ms", "waits_ms"), [(DAY, DAY), (0, STORING_MS)])
async def test_an_orphan_has_a_grace_period_from_its_discovery(bench, grace_ms, waits_ms):
    """Even if there is none for others: an upload may still commit it."""
    bench.keep(grace_ms=grace_ms)
    bench.pass_time(DAY)
    bench.strays = [(STRAY, 77)]
    assert not await bench.collect.step()
    bench.pass_time(waits_ms - 1)
    assert not await bench.collect.step()
    bench.pass_time(1)
    assert await bench.collect.step()
    assert bench.files.catalog.condemned([STRAY.digest])
    assert bench.files.catalog.counts().condemned_bytes == 77


async def test_a_condemned_chunk_is_not_condemned_again_before_all_have_deleted_it(bench):
    bench.strays = [(STRAY, 77)]
    await bench.collect.step()
    bench.pass_time(DAY)
    await bench.collect.step()
    bench.pass_time(2 * DAY)
    assert not await bench.collect.step()
    bench.carried_out = bench.files.applier.condemned_at
    assert not await bench.collect.step(), "held although all have carried it out: a new copy, with a grace of its own"
    bench.pass_time(DAY)
    assert await bench.collect.step()


async def test_orphans_on_a_laptop_are_collected_although_it_sleeps_each_night(bench):
    for _ in range(3):
        bench.strays = [(STRAY, 77)]
        assert not await bench.collect.step()
        bench.pass_time(DAY // 6)
        bench.strays = []
        assert not await bench.collect.step()
        bench.pass_time(DAY // 6)
    bench.strays = [(STRAY, 77)]
    assert await bench.collect.step()


async def test_orphans_are_collected_although_each_day_another_node_starts_and_leads(bench):
    bench.strays = [(STRAY, 77)]
    for node in ("tom", "ann", "sue"):  # a cluster that runs for eight hours a day
        bench.start(node)
        assert not await bench.collect.step()
        bench.pass_time(DAY // 3)
        bench.log.leads = False
        assert not await bench.collect.step()
    bench.start("tom")
    assert await bench.collect.step()


@pytest.mark.parametrize("error", [StoreFull("no space"), StoreError("I/O error")])
async def test_the_discovery_of_an_orphan_is_saved_later_if_saving_fails(bench, error):
    bench.strays = [(STRAY, 77)]
    assert not await bench.collect.step()
    bench.log.leads = False
    with patch.object(bench.states["tom"], "put", side_effect=error) as put:
        for _ in range(2):
            with suppress(StoreError):
                await bench.collect.step()
    assert put.call_count == 1, "a failing disk is not tried again in each step"
    bench.clock.advance(orphan_age_tracker.SAVE_S)
    await bench.collect.step()
    bench.pass_time(DAY)
    bench.start("tom")
    assert await bench.collect.step()


async def test_the_grace_periods_of_all_orphans_run_concurrently_and_referenced_chunks_stay(bench, monkeypatch):
    monkeypatch.setattr(gc, "STEP_ORPHANS", 4)
    monkeypatch.setattr(gc, "CONDEMN_BATCH_CHUNKS", 3)
    await bench.files.store("key", os.urandom(CHUNK_BYTES_MIN))
    (stored,) = bench.files.world.stores[bench.files.world.me].chunks
    unknown = [Address.of(b"%d" % number) for number in range(21)]
    bench.strays = [(address, 77) for address in (stored, *unknown)]
    bench.strays.append((Address.of(b"damaged"), SEALED_BYTES_MAX + 1))
    for _ in range(6):
        assert not await bench.collect.step()
    bench.pass_time(DAY)
    for _ in range(20):
        await bench.collect.step()
    assert bench.files.catalog.condemned([stored.digest]) == {}
    assert len(bench.files.catalog.condemned([address.digest for address in unknown])) == 21


@pytest.mark.parametrize("end", ["part of a file", "lost with its node"])
async def test_orphans_that_are_no_longer_tracked_free_their_slots_for_others(bench, monkeypatch, end):
    monkeypatch.setattr(orphan_age_tracker, "KEPT_MAX", 1)
    monkeypatch.setattr(orphan_age_tracker, "GONE_MS", MINUTE)
    stored = Address.of(b"stored")
    bench.strays = [(stored, 65_552)]
    await bench.collect.step()
    page = ManifestPage(1, stored.digest, 65_552, 65_552, b"sealed")
    if end == "part of a file":
        bench.log.apply(Refer(os.urandom(16), os.urandom(16), page, 0))
    else:
        bench.pass_time(DAY + MINUTE + 1)
    bench.strays = [(STRAY, 77)]
    bench.clock.advance(orphan_age_tracker.SAVE_S)
    for _ in range(2):
        await bench.collect.step()
    bench.pass_time(DAY)
    assert await bench.collect.step()


@pytest.mark.parametrize("failure", [StoreError("the audit cannot read its notes"), NoMajority([])])
async def test_after_an_error_or_while_deleting_is_suspended_chunks_are_condemned_later(bench, failure):
    await bench.store_and_purge()
    bench.pass_time(DAY)
    bench.log.failure = failure
    with pytest.raises(type(failure)):
        await bench.collect.step()
    said = [("error", "garbage collection failed: the audit cannot read its notes")]
    assert (bench.events.lines, bench.log.commands) == (said if isinstance(failure, StoreError) else [], [])
    bench.log.failure, bench.why_not = None, "an operator has not allowed it again"
    assert not await bench.collect.step()
    assert await bench.collect.round() == 0
    assert bench.collect.stats.detail == bench.why_not
    bench.why_not = ""
    assert await bench.collect.step()


async def test_a_chunk_is_condemned_after_its_grace_period_and_forgotten_after_all_nodes_have_deleted_it(bench):
    await bench.store_and_purge()
    bench.pass_time(DAY - 1)
    assert not await bench.collect.step()
    bench.pass_time(1)
    assert await bench.collect.step()
    assert bench.files.catalog.counts().condemned == 1
    assert not await bench.collect.step()
    index = bench.files.applier.condemned_at
    bench.carried_out = index - 1
    await bench.collect.step()
    bench.clock.advance(gc.FORGET_AFTER_S)
    await bench.collect.step()
    bench.carried_out = index
    assert not await bench.collect.step()
    bench.clock.advance(gc.FORGET_AFTER_S)
    assert await bench.collect.step()
    assert bench.files.applier.horizon == index
    assert bench.files.catalog.counts().condemned == 0
    bench.clock.advance(gc.FORGET_AFTER_S)
    assert not await bench.collect.step(), "there is nothing left to forget"
    assert [type(command) for command in bench.log.commands] == [Condemn, Forget]


async def test_an_idle_cluster_writes_an_entry_when_a_chunk_becomes_due(bench):
    await bench.store_and_purge()
    bench.pass_time(DAY - 5_000)
    await bench.collect.step()
    bench.clock.advance(4.9)
    await bench.collect.step()
    assert bench.log.commands == []
    bench.clock.advance(0.1)
    await bench.collect.step()
    assert [type(command) for command in bench.log.commands] == [Tick]


@pytest.fixture
async def expiring(bench):
    bench.keep(history_versions=2, history_ms=MINUTE, removed_ms=MINUTE)
    bench.log.commands.clear()
    return bench


async def test_versions_that_the_policy_no_longer_keeps_expire_in_one_step_of_the_leader(expiring):
    for key in ("a", "b"):
        expiring.store(key, 4)
    expiring.store("removed")
    expiring.remove("removed")
    assert await expiring.expire() == 0, "all of it is young"
    expiring.pass_time(MINUTE)
    expiring.log.leads = False
    assert await expiring.expire() == 0
    expiring.log.leads = True
    assert await expiring.expire() == 3
    assert [expiring.numbers(key) for key in ("a", "b", "removed")] == [[4, 3], [8, 7], []]
    expiring.log.commands.clear()
    assert await expiring.expire() == 0
    assert expiring.log.commands == []


async def test_versions_do_not_age_while_the_cluster_is_off(expiring):
    expiring.store("a", 4)
    expiring.log.apply(Tick(os.urandom(16)), elapsed_ms=60 * DAY)  # an entry counts for a minute at most
    expiring.keep(history_ms=2 * MINUTE)
    assert await expiring.expire() == 0


async def test_steps_read_a_limited_number_of_keys_and_go_through_all_in_turn(expiring, monkeypatch):
    monkeypatch.setattr(expiry, "STEP_VERSIONS", 7)
    for number in range(20):
        expiring.store(f"k{number:02}", 3)
    expiring.pass_time(MINUTE)
    applied = [await expiring.expire() for _ in range(15)]
    assert max(applied) <= 2
    assert sum(applied) == 20
    expiring.store("k00", 1)
    expiring.pass_time(MINUTE)
    assert sum([await expiring.expire() for _ in range(15)]) == 1


async def test_a_step_proposes_a_limited_number_of_versions_and_again_if_there_was_no_majority(expiring, monkeypatch):
    monkeypatch.setattr(expiry, "STEP_COMMANDS", 3)
    for number in range(8):
        expiring.store(f"k{number}", 3)
    expiring.pass_time(MINUTE)
    expiring.log.failure = NoMajority([])
    with pytest.raises(NoMajority):
        await expiring.expire()
    expiring.log.failure = None
    assert [await expiring.expire() for _ in range(4)] == [3, 3, 2, 0]


async def test_a_key_with_many_versions_is_finished_before_the_next(expiring):
    surplus = 2 * EXPIRE_VERSIONS_MAX + 5
    expiring.store("busy", surplus + 2)
    expiring.store("other", 3)
    expiring.pass_time(MINUTE)
    assert [await expiring.expire() for _ in range(4)] == [1, 1, 2, 0]
    assert (len(expiring.numbers("busy")), len(expiring.numbers("other"))) == (2, 2)
    sizes = [len(command.numbers) for command in expiring.log.commands if isinstance(command, Expire)]
    assert sizes == [EXPIRE_VERSIONS_MAX, EXPIRE_VERSIONS_MAX, 5, 1]


async def test_an_upload_without_activity_is_abandoned_and_versions_that_this_delays_come_next(expiring, monkeypatch):
    monkeypatch.setattr(expiry, "STEP_COMMANDS", 1)
    expiring.keep(upload_silence_ms=2 * MINUTE)
    silent, alive = os.urandom(16), os.urandom(16)
    page = ManifestPage(1, os.urandom(32), 65_552, 65_552, b"sealed")
    for upload in (silent, alive):
        expiring.log.apply(Refer(os.urandom(16), upload, page, 0))
    expiring.pass_time(MINUTE)
    expiring.log.apply(Refer(os.urandom(16), alive, page, 0))
    assert await expiring.expire() == 0
    expiring.store("a", 4)
    expiring.pass_time(MINUTE)
    assert await expiring.expire() == 1
    assert isinstance(expiring.log.commands[0], Abandon)
    assert [upload.version_id for upload in expiring.files.catalog.uploads()] == [alive]
    assert expiring.files.catalog.references([page.addresses]) == {page.addresses: 1}
    assert len(expiring.numbers("a")) == 4
    assert await expiring.expire() == 1
    assert len(expiring.numbers("a")) == 2


async def test_parts_of_an_unfinished_multipart_upload_are_purged(expiring, monkeypatch):
    monkeypatch.setattr(expiry, "PARTS_KEPT_MS", 30 * MINUTE)
    monkeypatch.setattr(expiry, "STEP_COMMANDS", 3)
    expiring.keep(history_ms=60 * MINUTE)
    for key in ("a", "‛uploads/old/1", "‛uploads/old/2", "‛uploads/old/2", "‛uploads/old/3", "‛uploads/old/4"):
        expiring.store(key)
    expiring.store("‛uploads/slow/1")
    expiring.pass_time(29 * MINUTE)
    assert await expiring.expire() == 0
    expiring.store("‛uploads/slow/2")
    expiring.pass_time(MINUTE)
    assert await expiring.expire() == 0, "looked a minute ago"
    expiring.pass_time(9 * MINUTE)
    assert [await expiring.expire() for _ in range(3)] == [3, 1, 0]
    assert expiring.files.catalog.names("", "", 10) == ["a", "‛uploads/slow/1", "‛uploads/slow/2"]
    assert expiring.numbers("‛uploads/old/2") == []


async def test_versions_visible_in_a_versioned_s3_bucket_never_expire(expiring):
    assert (
        expiring.log.apply(RaiseLevel(os.urandom(16), FEATURE_LEVEL, expiring.files.catalog.layout().revision)).reason
        == ""
    )
    for bucket in ("box", "other"):
        await expiring.set_folder(bucket, created="1")
        expiring.store(f"{bucket}/k", 4)
    hidden = expiring.numbers("box/k")[1:]
    await expiring.set_folder("box", created="1", versioning="Enabled")
    for _ in range(4):  # the shell changes the folder's permissions
        await expiring.set_folder("box")
    expiring.store("box/k", 5)
    for key in ("box/k", "other/k"):
        expiring.remove(key)
    before = expiring.numbers("box/k")
    expiring.pass_time(MINUTE)
    while await expiring.expire():
        pass
    assert expiring.numbers("box/k") == [number for number in before if number not in hidden]
    assert expiring.numbers("other/k") == []
    expiring.remove(f"box/{FOLDER_PART}")  # the bucket is deleted
    expiring.pass_time(MINUTE)
    while await expiring.expire():
        pass
    assert expiring.numbers("box/k") == []


async def test_a_tombstone_stays_as_long_as_a_locked_version_before_it(expiring):
    expiring.log.apply(RaiseLevel(os.urandom(16), FEATURE_LEVEL, expiring.files.catalog.layout().revision))
    expiring.store("a", 3)
    (locked,) = expiring.numbers("a")[1:2]
    lock = LockVersion(os.urandom(16), "a", locked, "compliance", 1, 3 * MINUTE, -1)
    assert expiring.log.apply(lock).reason == ""
    expiring.remove("a")
    removal = expiring.numbers("a")[0]
    expiring.pass_time(MINUTE)
    assert await expiring.expire() == 1
    assert expiring.numbers("a") == [removal, locked]
    expiring.pass_time(3 * MINUTE)
    assert await expiring.expire() == 1
    assert expiring.numbers("a") == []
