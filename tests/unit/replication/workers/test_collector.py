"""The collector: when unused chunks are condemned, and how much work that takes."""

import asyncio
import math
import os
from unittest.mock import patch

import pytest

from dfs_core.encoding.commands import (
    Condemn,
    Forget,
    ManifestPage,
    Refer,
    SetSetting,
    Tick,
    encode_batch,
    encode_command,
)
from dfs_core.errors import NoMajority, PeerError, StoreError, StoreFull
from dfs_core.limits import CHUNK_BYTES_MIN, PACKED_BYTES_MAX, SEALED_BYTES_MAX
from dfs_core.model.consensus.raft_types import COMMAND, LogEntry
from dfs_core.model.ids import Address, partition_of
from dfs_core.replication.chunks.condemnation import Condemnation
from dfs_core.replication.workers import gc, gc_candidates
from dfs_core.replication.workers.gc import STORING_MS, GcWorker
from dfs_core.replication.workers.gc_candidates import Reason
from dfs_core.store.node_state import NodeState
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import advance

from ..chunk_world import World
from ..file_world import Files

DAY, MINUTE = 86_400_000, 60_000
STRAY = b"s" * 32


class Bench:
    """The collector of a single node, over a catalog whose log decides at once."""

    def __init__(self, folder):
        self.files, self.clock = Files(folder, World(nodes=1, copies=1)), ManualClock()
        self.log, self.why_not, self.carried_out = self.files.log, "", 0
        self.state, self.strays = NodeState(folder / "state.sqlite"), {}
        self.start()

    def start(self):
        """Restart the collector with the state that it has on disk."""
        world = self.files.world
        own = context(
            node=world.me, peers=world, members=world, consensus=self.log, catalog=self.files.catalog, clock=self.clock
        )
        self.collect = GcWorker(
            own,
            applier=self.files.applier,
            state=self.state,
            condemnation=Condemnation(own, world.chunks),
            orphans_in=lambda partition: {a: size for a, size in self.strays.items() if partition_of(a) == partition},
            slowest=lambda: self.carried_out,
            forbidden=lambda: self.why_not,
        )
        self.audit(self.strays)

    def audit(self, strays):
        """Report `strays` as all orphans."""
        before, self.strays = self.strays, strays
        for address in (*before, *strays):
            self.collect.orphans_changed(partition_of(address))

    def pass_time(self, log_ms):
        """Apply entries of a minute each, the longest that an entry may count."""
        minutes, rest = divmod(log_ms, MINUTE)
        first = self.files.applier.applied_index + 1
        entries = [
            LogEntry(index, 1, COMMAND, encode_batch(elapsed_ms, [encode_command(Tick(os.urandom(16)))]))
            for index, elapsed_ms in enumerate([MINUTE] * minutes + [rest] * (rest > 0), first)
        ]
        self.collect.applied(self.files.applier.apply(entries))

    async def store_and_purge(self, chunks=1):
        await self.files.store("key", os.urandom(chunks * CHUNK_BYTES_MIN))
        await self.files.remover.remove(["key"], purge=True)
        self.log.commands.clear()

    async def condemned(self):
        """Run steps until nothing is due, and return the number of chunks in each of their log entries."""
        self.log.commands.clear()
        while await self.collect.step():
            pass
        return [len(command.sizes) for command in self.log.commands if isinstance(command, Condemn)]


@pytest.fixture
async def bench(tmp_path):
    made = Bench(tmp_path)
    await made.files.found()
    yield made
    made.state.close()
    await made.files.close()


async def test_a_chunk_is_condemned_after_its_grace_period_and_forgotten_after_all_nodes_have_deleted_it(bench):
    await bench.store_and_purge()
    bench.pass_time(DAY - 1)
    assert await bench.condemned() == []
    bench.pass_time(1)
    assert await bench.condemned() == [1]
    index = bench.files.applier.condemned_at
    bench.carried_out = index - 1
    await bench.collect.step()
    bench.clock.advance(gc.FORGET_AFTER_S)
    await bench.collect.step()
    bench.carried_out = index
    assert not await bench.collect.step()
    bench.clock.advance(gc.FORGET_AFTER_S)
    assert await bench.collect.step()
    assert (bench.files.applier.horizon, bench.files.catalog.counts().condemned) == (index, 0)
    assert not await bench.collect.step()
    assert [type(command) for command in bench.log.commands] == [Condemn, Forget]
    assert bench.collect.idle_s() == math.inf


async def test_free_condemns_a_chunk_once_that_both_the_catalog_and_an_upload_have_listed(bench):
    await bench.store_and_purge()
    ((address, size, _),) = bench.files.catalog.unreferenced(2)
    await bench.collect.release({address: size})
    bench.collect.hurry(0, unreferenced=True)
    assert await bench.condemned() == [1]


async def test_the_collector_sleeps_until_a_chunk_is_due_although_the_log_is_idle(bench):
    await bench.collect.step()
    waiting = asyncio.create_task(bench.collect.wait())
    for _ in range(3):
        await advance(600)
        bench.clock.advance(600)
    assert not waiting.done()
    await bench.store_and_purge()
    bench.pass_time(MINUTE)
    await waiting
    assert await bench.condemned() == []
    assert bench.collect.idle_s() == (DAY - MINUTE) / 1000
    bench.clock.advance(bench.collect.idle_s())
    assert await bench.condemned() == [1]


async def test_chunks_that_become_due_one_by_one_share_log_entries(bench, monkeypatch):
    monkeypatch.setattr(gc, "BATCH_CHUNKS", 4)
    for _ in range(10):
        await bench.store_and_purge()
        bench.pass_time(1000)
    bench.pass_time(DAY - 11_000)
    entries = []
    for _ in range(10):
        bench.pass_time(1000)
        entries += await bench.condemned()
    assert (entries, bench.collect.stats.done) == ([4, 4, 2], 10)


async def test_an_entry_has_few_chunks_with_files_of_their_own(bench):
    bench.collect.hint({os.urandom(32): PACKED_BYTES_MAX + 1 for _ in range(100)}, Reason.ABORTED, is_hurried=True)
    assert await bench.condemned() == [gc.BATCH_FILES, 100 - gc.BATCH_FILES]


async def test_a_purged_chunk_stays_while_an_upload_relies_on_it_and_delays_no_other(bench, monkeypatch):
    monkeypatch.setattr(gc, "BATCH_CHUNKS", 1)
    await bench.store_and_purge(chunks=2)
    pins = bench.files.world.chunks.pins
    pins.pin("upload", [Address(bench.files.catalog.unreferenced(1)[0][0])])
    bench.pass_time(DAY)
    assert await bench.condemned() == [1]
    pins.unpin("upload")
    bench.pass_time(gc.RETRY_MS)
    assert await bench.condemned() == [1]


@pytest.mark.parametrize(("grace_ms", "waits_ms"), [(DAY, DAY), (0, STORING_MS)])
async def test_an_orphan_waits_from_its_discovery(bench, grace_ms, waits_ms):
    """Even if there is no grace period: an upload may still commit it."""
    bench.log.apply(SetSetting(os.urandom(16), "grace_ms", grace_ms))
    bench.pass_time(DAY)
    bench.audit({STRAY: 77, b"d" * 32: SEALED_BYTES_MAX + 1})  # the second is damaged
    assert await bench.condemned() == []
    bench.pass_time(waits_ms - 1)
    assert await bench.condemned() == []
    bench.pass_time(1)
    assert await bench.condemned() == [1]
    assert bench.files.catalog.counts().condemned_bytes == 77


@pytest.mark.parametrize("silence_ms", [2 * MINUTE, 180 * MINUTE])
@pytest.mark.parametrize("has_node_crashed", [False, True])
async def test_an_interrupted_upload_is_kept_as_long_as_the_setting_says(bench, silence_ms, has_node_crashed):
    bench.log.apply(SetSetting(os.urandom(16), "grace_ms", 120 * MINUTE))
    bench.log.apply(SetSetting(os.urandom(16), "upload_silence_ms", silence_ms))
    upload = os.urandom(16)
    page = ManifestPage(1, os.urandom(32), 65_552, 65_552, b"sealed")
    bench.log.apply(Refer(os.urandom(16), upload, page, 0))
    bench.audit({STRAY: 77})  # its last chunk, which is in no page yet
    if not has_node_crashed:
        bench.collect.hint_upload(upload, {STRAY: 77}, is_hurried=False)
    assert await bench.condemned() == []
    bench.pass_time(silence_ms - 1)
    assert await bench.condemned() == []
    bench.pass_time(1)
    assert sum(await bench.condemned()) == 2
    assert bench.files.catalog.uploads() == []


async def test_a_condemned_chunk_is_not_condemned_again_before_all_have_deleted_it(bench):
    bench.audit({STRAY: 77})
    for expected in ([], [1], [], []):
        assert await bench.condemned() == expected
        bench.audit({STRAY: 77})
        bench.pass_time(DAY)
    await bench.condemned()
    bench.carried_out = bench.files.applier.condemned_at
    assert await bench.condemned() == [], "it is a new copy, which waits like any orphan"
    bench.pass_time(DAY)
    assert await bench.condemned() == [1]


@pytest.mark.parametrize("is_asleep", [True, False])
async def test_an_orphan_that_the_audit_no_longer_lists_is_collected_only_if_a_node_is_asleep(bench, is_asleep):
    bench.audit({STRAY: 77})
    await bench.condemned()
    bench.audit({})
    with patch.object(bench.files.world, "layout", World(nodes=1 + is_asleep).layout):
        await bench.condemned()
    bench.pass_time(DAY)
    assert await bench.condemned() == [1] * is_asleep


@pytest.mark.parametrize("error", [StoreFull("no space"), StoreError("I/O error")])
async def test_the_wait_of_an_orphan_continues_after_a_restart_even_if_saving_failed_once(bench, error):
    bench.audit({STRAY: 77})
    await bench.condemned()
    bench.clock.advance(gc.SAVE_S)
    with patch.object(bench.state, "put", side_effect=error) as put:
        for _ in range(2):
            await bench.collect.step()
    assert put.call_count == 1, "a failing disk is not tried again in each step"
    bench.clock.advance(gc.SAVE_S)
    await bench.collect.step()
    bench.start()
    bench.pass_time(DAY)
    assert await bench.condemned() == [1]


async def test_orphans_that_do_not_fit_the_table_are_collected_later(bench, monkeypatch):
    monkeypatch.setattr(gc_candidates, "CANDIDATES_MAX", 1)
    monkeypatch.setattr(gc, "STEP_ORPHANS", 1)
    bench.audit({STRAY: 77, b"t" * 32: 77})
    await bench.condemned()
    for _ in range(2):
        bench.pass_time(gc.CROWDED_MS)
        assert await bench.condemned() == [1]
        bench.carried_out = bench.files.applier.condemned_at
        await bench.condemned()


@pytest.mark.parametrize(("reason", "grace_ms"), [(Reason.ABORTED, MINUTE), (Reason.RELEASED, DAY)])
async def test_a_follower_collects_its_hints_but_not_a_chunk_that_is_in_a_file(bench, reason, grace_ms):
    bench.log.apply(SetSetting(os.urandom(16), "grace_ms", grace_ms))
    await bench.files.store("key", os.urandom(CHUNK_BYTES_MIN))
    (stored,) = bench.files.world.stores[bench.files.world.me].chunks
    bench.log.leads = False
    bench.collect.hint({STRAY: 77, stored.digest: 77}, reason)
    assert await bench.condemned() == []
    bench.pass_time(grace_ms)
    assert await bench.condemned() == [1]
    assert not bench.collect.left_over()


async def test_a_node_that_does_not_answer_is_named_as_the_obstacle_until_the_chunk_is_condemned(bench):
    bench.collect.hint({STRAY: 77}, Reason.ABORTED, is_hurried=True)
    with patch.object(bench.collect.condemnation, "condemn", side_effect=PeerError("attic", "no answer")) as condemn:
        assert await bench.condemned() == []
    assert condemn.call_count == 1
    assert bench.collect.stats.obstacle == "attic: no answer"
    bench.pass_time(gc.RETRY_MS)
    assert await bench.condemned() == [1]
    assert bench.collect.stats.obstacle == ""


async def test_after_an_error_or_while_deleting_is_suspended_chunks_are_condemned_later(bench):
    await bench.store_and_purge()
    bench.pass_time(DAY)
    bench.log.failure = NoMajority([])
    with pytest.raises(NoMajority):
        await bench.collect.step()
    bench.log.failure, bench.why_not = None, "an operator has not allowed it again"
    assert not await bench.collect.step()
    assert not await bench.collect.round()
    assert bench.collect.stats.detail == bench.why_not
    bench.why_not = ""
    assert await bench.condemned() == [1]
