"""An upload that reuses chunks of the previous version, as they are or as bases, is as safe as one that sends them."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from random import Random

import pytest

from dfs_core.encoding.commands import Commit, ManifestPage, Settle
from dfs_core.errors import ChunkNotFound, ChunksCondemned, OutcomeUnknown
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import Address, VersionId
from dfs_core.replication.chunks.counted_copies import CountedCopies
from dfs_core.replication.files import chunk_batch, reader
from dfs_core.replication.files.batch_writer import NewFile, write_batch
from dfs_core.replication.files.previous_version import CopyCounter, PreviousVersion
from dfs_core.replication.files.writer import FileWriter, WriteRequest
from tests.ablations import with_and_without_rule
from tests.cluster.replication.workers.gc_scenarios import CONTENT, ProposalGate, RaceSteps, run_race
from tests.soak.simulation.cluster import SimNode
from tests.soak.simulation.gc_simulation import ChunkLost

OLD = Random(5).randbytes(CHUNK_BYTES_MIN)
EDITED = b"edit" + OLD[4:]  # a delta, whose base is the chunk of OLD
APPENDED = OLD + b"more"  # the chunk of OLD as it is, and a new one
Store = Callable[[RaceSteps, SimNode, bytes], Awaitable[object]]


async def as_stream(steps: RaceSteps, node: SimNode, content: bytes) -> None:
    await steps.store(node, "key", content)


async def in_batch(steps: RaceSteps, node: SimNode, content: bytes) -> None:
    request = WriteRequest("key", VersionId(steps.cluster.random.randbytes(16)), len(content), 0, 0o644)
    file = NewFile(request, memoryview(bytearray(content)), lambda *_: None)
    (result,) = await steps.cluster.ask(node, write_batch(node.ready.full.writer, [file]))
    if isinstance(result, Exception):
        raise result


async def store_old(steps: RaceSteps) -> Address:
    """Store OLD under "key" with three copies, and return the address of its chunk."""
    first = steps.cluster.nodes[0]
    await steps.store(first, "key", OLD)
    catalog = first.ready.full.catalog
    ((digest, _),) = catalog.chunks_of(catalog.current("key").version_id)
    steps.addresses[OLD] = {Address(digest)}
    await steps.cluster.until(lambda: steps.copies(OLD, *steps.cluster.nodes) == 3, "all copies are made", 30.0)
    return Address(digest)


async def collect_garbage(steps: RaceSteps) -> None:
    await steps.until_deleted(await steps.condemn(steps.cluster.nodes[0]), *steps.cluster.nodes)


async def check_readable(steps: RaceSteps, key: str, content: bytes) -> None:
    node = steps.cluster.nodes[0]
    try:
        assert await steps.cluster.ask(node, node.ready.retrieve(key)) == content
    except ChunkNotFound as error:
        raise ChunkLost("acknowledged, but unreadable") from error


# -- scenarios


async def purge_the_version_of_the_base(steps: RaceSteps) -> None:
    first = steps.cluster.nodes[0]
    full = first.ready.full
    await store_old(steps)
    await steps.store(first, "key", EDITED)
    opened = await steps.cluster.ask(first, full.lookup.find_for_change("key"))
    await steps.cluster.ask(first, full.copier.copy(opened, "copy", VersionId(b"c" * 16), move=False))
    await steps.purge(first, "key")
    await collect_garbage(steps)
    await check_readable(steps, "copy", EDITED)


async def collect_during_upload(steps: RaceSteps, store: Store, content: bytes) -> asyncio.Future[object]:
    """Start an upload, and delete the old chunk after the upload has chosen to reuse it but before it sends anything.

    Returns the upload, which continues as soon as the caller yields.
    """
    chosen, collected = asyncio.Event(), asyncio.Event()
    encoding_of = PreviousVersion.encoding_of

    async def choose_and_wait(*arguments):
        encoding = await encoding_of(*arguments)
        if encoding.reused:
            chosen.set()
            await collected.wait()
        return encoding

    first = steps.cluster.nodes[0]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PreviousVersion, "encoding_of", choose_and_wait)
        upload = asyncio.ensure_future(store(steps, first, content))
        await chosen.wait()
    await steps.purge(first, "key")
    await collect_garbage(steps)
    await asyncio.sleep(3.0)  # the nodes report their fences, so the new chunks get an `as_of` after the deletion
    assert not steps.copies(OLD, *steps.cluster.nodes)
    collected.set()
    return upload


async def lose_the_reused_chunk(store: Store, content: bytes, steps: RaceSteps) -> None:
    await store_old(steps)
    with suppress(ChunksCondemned):  # the upload was not acknowledged
        await (await collect_during_upload(steps, store, content))
        await check_readable(steps, "key", content)


async def edit_a_file_with_one_copy_and_lose_that_disk(steps: RaceSteps) -> None:
    first, *others = steps.cluster.nodes
    address = await store_old(steps)
    for node in others:
        del node.store.chunks[address]
    await steps.store(first, "key", EDITED)
    first.store.chunks.clear()
    await check_readable(steps, "key", EDITED)


# -- ablations


def no_bases_in_addresses(patch: pytest.MonkeyPatch) -> None:
    """Let only readers know the addresses of bases, as if they were in the encrypted part of the page."""
    seal_page, decode_page, hidden = FileWriter.seal_page, reader.decode_page, {}

    def seal_without_bases(self: FileWriter, refs, *arguments) -> ManifestPage:
        page, own = seal_page(self, refs, *arguments), [ref.address for ref in refs]
        hidden[tuple(own)] = [base.address for ref in refs for base in ref.bases]
        return ManifestPage.with_sizes(page.number, b"".join(own), page.sizes()[: len(own)], page.encrypted)

    def seal(self: FileWriter, refs, *arguments) -> ManifestPage:
        return (seal_without_bases if any(ref.bases for ref in refs) else seal_page)(self, refs, *arguments)

    patch.setattr(FileWriter, "seal_page", seal)
    patch.setattr(reader, "decode_page", lambda plain, own: decode_page(plain, [*own, *hidden.get(tuple(own), ())]))


def no_as_of_of_reused_chunks(patch: pytest.MonkeyPatch) -> None:
    """Let only the chunks that an upload sends determine the `as_of` of its commit."""
    reuse = chunk_batch.ChunkBatch.reuse
    patch.setattr(
        chunk_batch.ChunkBatch, "reuse", lambda self, placed: reuse(self, [replace(p, as_of=2**62) for p in placed])
    )


def no_recount_of_reused_chunks(patch: pytest.MonkeyPatch) -> None:
    """Count only the chunks that an upload has sent when its commit was refused."""
    reuse, recount, reused = chunk_batch.ChunkBatch.reuse, CountedCopies.recount, set()

    def remember(self: chunk_batch.ChunkBatch, placements) -> None:
        reused.update(placed.address for placed in placements)
        reuse(self, placements)

    async def recount_others(self: CountedCopies, addresses: Sequence[Address], **options) -> int:
        return await recount(self, [each for each in addresses if each not in reused], **options)

    patch.setattr(chunk_batch.ChunkBatch, "reuse", remember)
    patch.setattr(CountedCopies, "recount", recount_others)


def no_quorum_for_bases(patch: pytest.MonkeyPatch) -> None:
    init = CopyCounter.__init__
    patch.setattr(CopyCounter, "__init__", lambda self, chunks, _, copies: init(self, chunks, 1, copies))
    patch.setattr(CountedCopies, "add", lambda *_: None)  # it would restore the quorum before the commit


def check_needs(
    has_rule: bool, scenario: Callable[[RaceSteps], Awaitable[None]], *ablations: Callable[[pytest.MonkeyPatch], None]
):
    """Check that `scenario` passes, or that it loses a file after each one of `ablations`."""
    if has_rule:
        run_race(scenario)
        return
    for disable in ablations:
        with pytest.MonkeyPatch.context() as patch:
            disable(patch)
            with pytest.raises(ChunkLost):
                run_race(scenario)


@with_and_without_rule
def test_without_its_address_in_the_log_a_base_is_collected(has_rule):
    check_needs(has_rule, purge_the_version_of_the_base, no_bases_in_addresses)


@pytest.mark.parametrize("content", [EDITED, APPENDED], ids=["base", "unchanged chunk"])
@pytest.mark.parametrize("store", [as_stream, in_batch])
@with_and_without_rule
def test_without_each_check_a_commit_refers_to_a_reused_chunk_that_was_deleted(store, content, has_rule):
    scenario = partial(lose_the_reused_chunk, store, content)
    check_needs(has_rule, scenario, no_as_of_of_reused_chunks, no_recount_of_reused_chunks)


@with_and_without_rule
def test_without_a_write_quorum_for_bases_an_edited_file_is_lost_with_one_disk(has_rule):
    check_needs(has_rule, edit_a_file_with_one_copy_and_lose_that_disk, no_quorum_for_bases)


@pytest.mark.parametrize("store", [as_stream, in_batch])
def test_a_refused_upload_restores_the_write_quorum_of_a_base_from_its_last_copy(store):
    async def work(steps: RaceSteps) -> None:
        address, third = await store_old(steps), steps.cluster.nodes[2]
        data = third.store.chunks[address]
        upload = await collect_during_upload(steps, store, EDITED)
        await third.store.put(address, data)  # for example a repair that arrived late
        await upload
        assert steps.copies(OLD, *steps.cluster.nodes) >= 2
        await check_readable(steps, "key", EDITED)

    run_race(work)


# -- a duplicate of a refused commit, which becomes valid when another upload stores its chunks again


async def fail_the_retry(steps: RaceSteps) -> tuple[asyncio.Task[object], Commit, ProposalGate]:
    """Return an upload of CONTENT whose chunks were deleted, its refused commit, and the gate that holds its Settle."""
    first = steps.cluster.nodes[0]
    committing, settling = ProposalGate(first, Commit), ProposalGate(first, Settle)
    upload = asyncio.create_task(steps.store(first, "key", CONTENT))
    await committing.reached.wait()
    await collect_garbage(steps)
    committing.release.set()
    await settling.reached.wait()
    return upload, committing.command, settling


async def deliver_duplicate(steps: RaceSteps, commit: Commit) -> None:
    second = steps.cluster.nodes[1]
    await steps.store(second, "other", CONTENT)
    await steps.cluster.ask(second, second.ready.full.consensus.propose(commit))


def test_a_duplicate_commit_stores_nothing_after_the_upload_has_failed():
    async def work(steps: RaceSteps) -> None:
        upload, commit, settling = await fail_the_retry(steps)
        settling.release.set()
        with pytest.raises(ChunksCondemned):
            await upload
        await deliver_duplicate(steps, commit)
        assert steps.cluster.nodes[1].ready.full.catalog.current("key") is None

    run_race(work)


def test_an_upload_whose_retry_fails_succeeds_if_a_duplicate_commit_was_applied():
    async def work(steps: RaceSteps) -> None:
        upload, commit, settling = await fail_the_retry(steps)
        await deliver_duplicate(steps, commit)
        settling.release.set()
        assert (await upload).version == steps.cluster.nodes[0].ready.full.catalog.current("key").number
        await check_readable(steps, "key", CONTENT)

    run_race(work)


def test_the_outcome_of_a_failed_retry_is_unknown_without_a_majority():
    async def work(steps: RaceSteps) -> None:
        upload, _, settling = await fail_the_retry(steps)
        for node in steps.cluster.nodes[1:]:
            await steps.cluster.kill(node, silently=False)
        await asyncio.sleep(5.0)
        settling.release.set()
        with pytest.raises(OutcomeUnknown):
            await upload

    run_race(work)
