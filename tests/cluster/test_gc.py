"""Garbage collection during stores, restarts and absences of nodes: the first log entry wins and nothing is lost."""

import os
import time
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
from tests.ablations import COLLECTING, seeds
from tests.cluster.gc_scenarios import CONTENT, OTHER, Moments, moments, retried
from tests.simulation import gc_simulation
from tests.simulation.gc_simulation import ChunkLost, CollectChaos, run

from .gc_scenarios import (
    play_a_commit_while_its_condemnation_is_on_its_way,
    play_a_coordinator_that_sleeps_while_its_holders_restart,
    play_a_verdict_that_is_carried_out_while_a_coordinator_sleeps,
    play_holders_that_have_verdicts_to_carry_out_still,
)

SECONDS = float(os.environ.get("DFS_SIM_S", "2"))


@pytest.mark.timeout(SECONDS + 180)
def test_random_runs_delete_every_unused_chunk_and_no_used_one():
    until = time.monotonic() + SECONDS
    for seed in range(1, 1_000_000):
        figures = run(seed)  # the error's note has the seed
        assert figures.stored and figures.purged and figures.condemned_at
        if time.monotonic() > until:
            break


def test_a_returning_node_keeps_old_copies_in_use_again_and_deletes_the_others():
    async def work(at: Moments) -> None:
        first, second, third = at.cluster.nodes
        await at.cluster.kill(third, silently=True)
        index = await retried(lambda: at.condemn(first))
        await at.carried_out(index, first, second)
        await retried(lambda: at.store(first, "key", CONTENT))
        assert (at.copies(CONTENT, third), at.copies(OTHER, third)) == (1, 1)
        await at.cluster.start(third)
        await at.carried_out(index, third)
        assert at.copies(OTHER, first, second, third) == 0
        await at.cluster.until(lambda: at.copies(CONTENT, first, second, third) == 3, "three copies", 60.0)
        assert await at.cluster.ask(third, third.ready.retrieve("key")) == CONTENT

    moments(work)


def test_the_checker_notices_a_chunk_deleted_outside_the_cluster(monkeypatch):
    monkeypatch.setattr(gc_simulation, "STORM_S", 4.0)
    check = CollectChaos.check_copies

    def steal(chaos: CollectChaos) -> None:
        check(chaos)
        for place in chaos.cluster.nodes:
            place.store.chunks.clear()
        check(chaos)

    monkeypatch.setattr(CollectChaos, "check_copies", steal)
    with pytest.raises((ChunkLost, ExceptionGroup)) as caught:
        run(3)
    lost = caught.value
    assert isinstance(lost, ChunkLost) or lost.subgroup(ChunkLost) is not None
    assert "seed 3" in lost.__notes__


def no_check_at_condemn(patch: pytest.MonkeyPatch) -> None:
    """Without the second reference count when Condemn is applied."""

    def take_unreferenced(step: ApplyContext, addresses: Sequence[bytes]) -> dict[bytes, int | None]:
        return dict.fromkeys(addresses)

    patch.setattr(apply_gc, "take_unreferenced", take_unreferenced)


def no_as_of_at_commit(patch: pytest.MonkeyPatch) -> None:
    """Without the refusal of a store whose holders answered before the verdict."""
    patch.setattr(
        apply_files, "new_pages", lambda step, id_, new, _, copies: new_pages(step, id_, new, step.index - 1, copies)
    )


def no_fence(patch: pytest.MonkeyPatch) -> None:
    """Without the rule that a holder answers only after it has executed the verdicts."""

    async def reach(self: GcFence, as_of: int) -> None:
        return

    patch.setattr(GcFence, "wait_for", reach)


def no_durable_fence(patch: pytest.MonkeyPatch) -> None:
    """Without syncing the executed verdicts to disk before an answer."""

    put = NodeState.put

    def put_others(state: NodeState, name: str, data: bytes) -> None:
        if name != FENCE_NAME:
            put(state, name, data)

    patch.setattr(NodeState, "put", put_others)


@dataclass(frozen=True)
class Safeguard:
    """A safeguard: its name, the patch that removes it and the scenario that needs it."""

    name: str
    take_away: Callable[[pytest.MonkeyPatch], None]
    play: Callable[[], None]


SAFEGUARDS = (
    Safeguard("re-check at condemn", no_check_at_condemn, play_a_commit_while_its_condemnation_is_on_its_way),
    Safeguard("as_of at commit", no_as_of_at_commit, play_a_verdict_that_is_carried_out_while_a_coordinator_sleeps),
    Safeguard("the fence", no_fence, play_holders_that_have_verdicts_to_carry_out_still),
    Safeguard(
        "the fence is on disk before anybody is answered",
        no_durable_fence,
        play_a_coordinator_that_sleeps_while_its_holders_restart,
    ),
)

# The last safeguard needs a holder that restarts within one second between two steps: too rare, one seed in ten.
NAMES = tuple(each.name for each in SAFEGUARDS[:3])


def loses_a_chunk(seed: int) -> bool:
    """Whether this seed loses a chunk. Other failures (a run that does not settle) do not count."""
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
    """Whether this seed needs the safeguard."""
    with pytest.MonkeyPatch.context() as patch:
        next(each for each in SAFEGUARDS if each.name == name).take_away(patch)
        return loses_a_chunk(seed)


def test_every_safeguard_has_seeds():
    assert tuple(seeds(COLLECTING)) == NAMES


@cache
def loses_nothing(seed: int) -> bool:
    """With all safeguards the seed runs to its end. Raises ChunkLost or AssertionError."""
    return bool(run(seed))


@pytest.mark.timeout(300)
@pytest.mark.xdist_group("collecting without a safeguard")  # they share complete runs
@pytest.mark.parametrize("name", NAMES)
def test_a_chunk_is_lost_without_the_safeguard(name):
    found = next((seed for seed in seeds(COLLECTING)[name] if found_by(name, seed)), None)
    assert found is not None, "the recorded seeds no longer need the safeguard: find others with `make ablation`"
    assert loses_nothing(found)


@pytest.mark.parametrize("safeguard", SAFEGUARDS, ids=lambda safeguard: safeguard.name)
def test_the_scenario_loses_data_without_the_safeguard(safeguard):
    safeguard.play()
    with pytest.MonkeyPatch.context() as patch:
        safeguard.take_away(patch)
        with pytest.raises(ChunkLost, match="no copy is left"):
            safeguard.play()


def test_a_damaged_chunk_that_only_a_vault_still_holds_keeps_nobody_waiting():
    async def work(at: Moments) -> None:
        first, second, _, vault = at.cluster.nodes
        index = await at.condemn(second)
        await at.carried_out(index, *at.cluster.nodes)
        held = sorted(at.addresses[CONTENT] & set(vault.store.chunks))
        assert held, "the vault keeps what was condemned"
        for address in held:
            vault.store.chunks[address] = bytes(len(vault.store.chunks[address]))
            for place, holder in ((first, second), (first, vault), (vault, vault), (vault, first)):
                place.ready.chunk_service.pending_copies.add(address, holder.node_id)
        for place in (first, vault):
            await place.ready.chunk_service.pending_copies.flush()
            assert place.ready.chunk_service.pending_copies.length()
        await at.cluster.until(
            lambda: not any(place.ready.chunk_service.pending_copies.length() for place in at.cluster.nodes),
            "nobody waits for chunks that nobody needs",
            60.0,
        )
        await at.store(first, "key", CONTENT)

    moments(work, vaults=1, copies=4)
