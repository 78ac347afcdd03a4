"""Per-folder numbers of copies: a surplus copy is deleted, unless an upload or a new setting needs it."""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random

import pytest

from dfs_core.encoding.commands import Commit, SetCopies
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import Address
from dfs_core.replication.files.previous_version import CopyCounter
from dfs_core.replication.workers import resync
from dfs_core.replication.workers.repair_requests import Schedule
from tests.ablations import raises_unless, with_and_without_rule
from tests.cluster.replication.workers.gc_scenarios import ProposalGate, RaceSteps, run_race
from tests.soak.simulation.gc_simulation import ChunkLost, run

NEW = Random(4).randbytes(2 * CHUNK_BYTES_MIN)
Race = Callable[[RaceSteps], Awaitable[None]]


async def set_copies(steps: RaceSteps, path: str, copies: int) -> None:
    """Set the target number of copies for `path`, and wait until the catalog has recounted its references."""
    full = steps.cluster.nodes[0].ready.full
    command = SetCopies(steps.cluster.random.randbytes(16), path, copies)
    await steps.cluster.ask(steps.cluster.nodes[0], full.consensus.propose(command))
    await steps.cluster.until(lambda: not full.catalog.is_recounting(), "all references are counted", 30.0)


async def with_two_surplus_copies(steps: RaceSteps) -> None:
    """Store a file with three copies and set its folder to one copy, with rebalancing paused.

    On return, two nodes know that their copies are surplus, but have not deleted them.
    """
    for node in steps.cluster.nodes:
        await node.ready.chunk_service.worker_pool.set("rebalance", "pause")
    catalog = steps.cluster.nodes[0].ready.full.catalog
    await steps.store(steps.cluster.nodes[0], "one/key", NEW)
    version = catalog.current("one/key")
    assert version is not None
    steps.addresses[NEW] = {Address(address) for address, _ in catalog.chunks_of(version.version_id)}
    await steps.cluster.until(lambda: steps.copies(NEW, *steps.cluster.nodes) == 3, "all copies are made", 30.0)
    await set_copies(steps, "one", 1)
    chunks = len(steps.addresses[NEW])
    told = [node.ready.chunk_service.repair_requests for node in steps.cluster.nodes]
    await steps.cluster.until(lambda: sum(each.surplus for each in told) == 2 * chunks, "two nodes have surplus", 60.0)
    for node, requests in zip(steps.cluster.nodes, told, strict=True):
        await steps.cluster.ask(node, requests.request_surplus(Schedule(due_at=0.0)))


async def resume_rebalancing(steps: RaceSteps, least: int = 1) -> None:
    """Resume rebalancing, and check for ten seconds that each chunk keeps at least `least` copies."""
    for node in steps.cluster.nodes:
        await node.ready.chunk_service.worker_pool.set("rebalance", "resume")
    for _ in range(100):
        check_copies(steps, least)
        await asyncio.sleep(0.1)


def check_copies(steps: RaceSteps, least: int) -> None:
    for address in steps.addresses[NEW]:
        copies = sum(address in node.stored for node in steps.cluster.nodes)
        if copies < least:
            raise ChunkLost(f"{copies} copies, but {least} are required")


async def upload_that_reuses_a_surplus_copy(steps: RaceSteps) -> None:
    """Upload to a key with three copies (write quorum 2), reusing surplus copies just before they would be deleted."""
    await with_two_surplus_copies(steps)
    coordinator = ProposalGate(steps.cluster.nodes[0], Commit)
    store = asyncio.create_task(steps.store(steps.cluster.nodes[0], "key", NEW))
    await coordinator.reached.wait()
    await resume_rebalancing(steps)
    coordinator.release.set()
    assert (await store).new_chunks == 0
    check_copies(steps, 2)


async def edit_that_reuses_surplus_copies(steps: RaceSteps) -> None:
    """Edit the file with a write quorum of 2, and delete surplus copies just after the upload has counted them."""
    await with_two_surplus_copies(steps)
    verify, unrebalanced = CopyCounter.verify, [True]

    async def count_and_rebalance(*arguments):
        copies = await verify(*arguments)
        if unrebalanced and unrebalanced.pop():
            await resume_rebalancing(steps)
        return copies

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(CopyCounter, "verify", count_and_rebalance)
        stored = await steps.store(steps.cluster.nodes[0], "one/key", b"edit" + NEW[4:], min_copies=2)
    check_copies(steps, 2)
    assert stored.sent_bytes < CHUNK_BYTES_MIN, "one chunk is a base, and the other is unchanged"


async def raise_the_number_again(steps: RaceSteps) -> None:
    """Raise the number of copies again after the nodes have found their copies to be surplus."""
    await with_two_surplus_copies(steps)
    await set_copies(steps, "one", 3)
    await resume_rebalancing(steps, least=3)


async def delete_surplus_copies(steps: RaceSteps) -> None:
    """Check that surplus copies are deleted if nothing needs them."""
    await with_two_surplus_copies(steps)
    await resume_rebalancing(steps)
    assert steps.copies(NEW, *steps.cluster.nodes) <= 1


def test_a_surplus_copy_is_deleted_if_nothing_needs_it():
    run_race(delete_surplus_copies)


@pytest.mark.model
@pytest.mark.parametrize("seed", [5, 501])
def test_uploads_keep_their_write_quorum_under_random_faults(seed):
    """Files with one copy and files with two share their contents, while nodes crash and chunks are deleted.

    Each seed takes a second of CPU time. The first fails if a deletion is not approved by all full nodes. The second
    fails if the log accepts outdated responses from holders (`had_smaller_quorum` in
    `catalog/folder_target_copies.py`).
    """
    run(seed, single=3)


@pytest.mark.parametrize("race", [upload_that_reuses_a_surplus_copy, raise_the_number_again])
@with_and_without_rule
def test_without_approval_by_all_full_nodes_a_needed_copy_is_deleted(race, monkeypatch, has_rule):
    async def approve_everything(_: object, request: resync.AskRelied, **__: object) -> list[bool]:
        return [True] * len(request.copies)

    if not has_rule:
        monkeypatch.setattr(resync, "approve_on_all_nodes", approve_everything)
    with raises_unless(has_rule, ChunkLost):
        run_race(race)


@with_and_without_rule
def test_if_reused_chunks_were_pinned_after_the_count_an_upload_would_miss_its_write_quorum(monkeypatch, has_rule):
    async def count_without_pinning(self: CopyCounter, owner: object, addresses: list[Address]):
        return await self._counts.submit(addresses)

    if not has_rule:
        monkeypatch.setattr(CopyCounter, "count", count_without_pinning)
    with raises_unless(has_rule, ChunkLost):
        run_race(edit_that_reuses_surplus_copies)
