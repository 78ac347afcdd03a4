"""Garbage collection races with uploads, restarts and offline nodes: log order decides, and no live chunk is lost."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache

import pytest

from dfs_core.catalog import apply_files, apply_gc
from dfs_core.catalog.apply_context import ApplyContext
from dfs_core.catalog.apply_files import new_pages
from dfs_core.errors import DfsError
from dfs_core.replication.chunks.gc_fence import FENCE_NAME, GcFence
from dfs_core.store.node_state import NodeState
from tests.ablations import GC, raises_unless, seeds, with_and_without_rule
from tests.cluster.replication.workers.gc_scenarios import CONTENT, OTHER, RaceSteps, retried, run_race
from tests.soak.simulation import gc_simulation
from tests.soak.simulation.gc_simulation import ChunkLost, GcSimulation, run

from .gc_scenarios import (
    commit_between_selection_and_condemn,
    delete_between_confirmation_and_commit,
    restart_holders_before_commit,
    upload_while_deletions_are_pending,
)

SEEDS = int(os.environ.get("DFS_GC_SEEDS", "2"))


@pytest.mark.model
@pytest.mark.parametrize("seed", range(1, SEEDS + 1))
def test_random_runs_delete_every_unused_chunk_and_no_used_one(seed):
    stats = run(seed, edits=seed % 2 > 0)
    assert stats.stored and stats.purged and stats.condemned_at


def test_a_returning_node_ends_up_with_reused_chunks_and_without_condemned_ones():
    async def work(steps: RaceSteps) -> None:
        first, second, third = steps.cluster.nodes
        await steps.cluster.kill(third, silently=True)
        index = await retried(lambda: steps.condemn(first))
        await steps.until_deleted(index, first, second)
        await retried(lambda: steps.store(first, "key", CONTENT))
        assert (steps.copies(CONTENT, third), steps.copies(OTHER, third)) == (1, 1)
        await steps.cluster.start(third)
        await steps.until_deleted(index, third)
        assert steps.copies(OTHER, first, second, third) == 0
        await steps.cluster.until(lambda: steps.copies(CONTENT, first, second, third) == 3, "three copies", 60.0)
        assert await steps.cluster.ask(third, third.ready.retrieve("key")) == CONTENT

    run_race(work)


@pytest.mark.model
def test_the_checker_notices_a_chunk_deleted_outside_the_cluster(monkeypatch):
    monkeypatch.setattr(gc_simulation, "FAULT_PHASE_S", 4.0)
    check = GcSimulation.check_copies

    def steal(chaos: GcSimulation) -> None:
        check(chaos)
        for node in chaos.cluster.nodes:
            node.store.chunks.clear()
        check(chaos)

    monkeypatch.setattr(GcSimulation, "check_copies", steal)
    with pytest.raises((ChunkLost, ExceptionGroup)) as caught:
        run(3)
    lost = caught.value
    assert isinstance(lost, ChunkLost) or lost.subgroup(ChunkLost) is not None
    assert "seed 3" in lost.__notes__


def no_check_at_condemn(patch: pytest.MonkeyPatch) -> None:
    """Disable the second check of the reference counts when Condemn is applied."""

    def take_unreferenced(step: ApplyContext, addresses: Sequence[bytes]) -> dict[bytes, int | None]:
        return dict.fromkeys(addresses)

    patch.setattr(apply_gc, "take_unreferenced", take_unreferenced)


def no_as_of_at_commit(patch: pytest.MonkeyPatch) -> None:
    """Disable the rejection of a commit whose holders responded before its chunks were condemned."""
    patch.setattr(
        apply_files, "new_pages", lambda step, id_, new, _, copies: new_pages(step, id_, new, step.index - 1, copies)
    )


def no_fence(patch: pytest.MonkeyPatch) -> None:
    """Disable the GC fence, so that a holder responds before it has carried out the deletion records."""

    async def reach(self: GcFence, as_of: int) -> None:
        return

    patch.setattr(GcFence, "wait_for", reach)


def no_durable_fence(patch: pytest.MonkeyPatch) -> None:
    """Keep the GC fence from being saved to disk, so that a restart loses it."""

    put = NodeState.put

    def put_others(state: NodeState, name: str, data: bytes) -> None:
        if name != FENCE_NAME:
            put(state, name, data)

    patch.setattr(NodeState, "put", put_others)


@dataclass(frozen=True)
class Safeguard:
    """A safeguard: its name, the patch that removes it and the scenario that needs it."""

    name: str
    disable: Callable[[pytest.MonkeyPatch], None]
    scenario: Callable[[], None]


SAFEGUARDS = (
    Safeguard("references are checked again at condemn", no_check_at_condemn, commit_between_selection_and_condemn),
    Safeguard("a commit checks as_of", no_as_of_at_commit, delete_between_confirmation_and_commit),
    Safeguard("the GC fence", no_fence, upload_while_deletions_are_pending),
    Safeguard(
        "the GC fence is durable before a holder responds",
        no_durable_fence,
        restart_holders_before_commit,
    ),
)

# The last safeguard has no recorded seeds. It needs a holder that restarts in the second between two steps, which
# happens in only one seed in ten.
NAMES = tuple(each.name for each in SAFEGUARDS[:3])


def loses_a_chunk(seed: int) -> bool:
    """Return whether this seed loses a chunk. Other failures, such as a run that does not settle, do not count."""
    try:
        run(seed)
    except ExceptionGroup as group:
        return group.subgroup(ChunkLost) is not None
    except ChunkLost:
        return True
    except (AssertionError, DfsError):
        return False
    return False


def found_by(name: str, seed: int) -> bool:
    """Return whether `seed` loses a chunk when the safeguard `name` is disabled."""
    with pytest.MonkeyPatch.context() as patch:
        next(each for each in SAFEGUARDS if each.name == name).disable(patch)
        return loses_a_chunk(seed)


def test_every_safeguard_has_seeds():
    assert tuple(seeds(GC)) == NAMES


@cache
def loses_nothing(seed: int) -> bool:
    """Run `seed` with all safeguards and return True. Raises ChunkLost or AssertionError if it fails."""
    return bool(run(seed))


@pytest.mark.model
@pytest.mark.parametrize("seed", sorted({recorded[0] for recorded in seeds(GC).values()}))
def test_the_seeds_that_need_a_safeguard_lose_nothing(seed):
    assert loses_nothing(seed)


@pytest.mark.ablation
@pytest.mark.timeout(300)
@pytest.mark.xdist_group("collecting without a safeguard")  # they share the cache of `loses_nothing`
@pytest.mark.parametrize("name", NAMES)
def test_a_chunk_is_lost_without_the_safeguard(name):
    found = next((seed for seed in seeds(GC)[name] if found_by(name, seed)), None)
    assert found is not None, "the recorded seeds no longer need the safeguard: run `make soak WHAT=ablations`"
    assert loses_nothing(found)


@pytest.mark.parametrize("safeguard", SAFEGUARDS, ids=lambda safeguard: safeguard.name)
@with_and_without_rule
def test_the_scenario_loses_data_without_the_safeguard(safeguard, monkeypatch, has_rule):
    if not has_rule:
        safeguard.disable(monkeypatch)
    with raises_unless(has_rule, ChunkLost, match="no copy is left"):
        safeguard.scenario()


def test_pending_repairs_of_a_damaged_chunk_in_a_deletion_hold_are_dropped():
    async def work(steps: RaceSteps) -> None:
        first, second, _, vault = steps.cluster.nodes
        index = await steps.condemn(second)
        await steps.until_deleted(index, *steps.cluster.nodes)
        held = sorted(steps.addresses[CONTENT] & set(vault.store.chunks))
        assert held, "the vault holds the condemned chunks"
        for address in held:
            vault.store.chunks[address] = bytes(len(vault.store.chunks[address]))
            for node, holder in ((first, second), (first, vault), (vault, vault), (vault, first)):
                node.ready.chunk_service.pending_copies.add(address, holder.node_id)
        for node in (first, vault):
            assert node.ready.chunk_service.pending_copies.length()
        await steps.cluster.until(
            lambda: not any(node.ready.chunk_service.pending_copies.length() for node in steps.cluster.nodes),
            "no repair of an unreferenced chunk is pending",
            60.0,
        )
        await steps.store(first, "key", CONTENT)

    run_race(work, vaults=1, copies=4)
