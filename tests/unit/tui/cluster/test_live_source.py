"""The source of a real cluster."""

import asyncio
import os
from contextlib import asynccontextmanager
from functools import partial
from random import Random

import msgspec
import pytest

from dfs_core.client import Client, LayoutFound, LayoutNode, NoMajority, OutcomeUnknown
from dfs_core.encoding.admin_messages import GetLayout, MarkKeyRemoved, MemberChange
from dfs_core.encoding.control_messages import (
    CopyKey,
    EventsDropped,
    KeysRemoved,
    RemoveKeys,
    SmallFile,
    StoreFile,
    StoreFiles,
    StoreFileWith,
    Watch,
)
from dfs_core.encoding.folder_move_messages import CopyKeys
from dfs_core.limits import MIB
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster import events
from dfs_tui.cluster.events import DrainsReported, NodeReported, Noted
from dfs_tui.cluster.live_source import DRAIN_POLL_S, DrainMonitor, LiveSource
from dfs_tui.cluster.shared_value_types import DrainReport
from dfs_tui.cluster.source import SourceError, SystemClock
from dfs_tui.cluster.state import drains_after
from dfs_tui.files.state import KeyIndex, PastListing
from dfs_tui.transfers.upload_plan import Conflict
from tests.support.virtual_time import advance, advance_until, settle
from tests.unit.tui.cluster.watched import hearing
from tests.unit.tui.values import replace
from tests.unit.tui.worlds import N1, N2, notes, report, store


def source_of(clock, control):
    return LiveSource(clock, str(control), dial=partial(Client.connect, control, timeout_s=5.0))


@asynccontextmanager
async def watched(world):
    clock = SystemClock()
    source = source_of(clock, world.control)
    async with hearing(source.watch) as heard:
        await heard.has(events.KeysListed)
        yield source, heard, clock


async def retrieve(source, key, path, moved):
    return await source.call(lambda client: client.retrieve_path(key, path, progress=moved), wait_s=None)


async def test_all_keys_are_listed_when_the_link_comes_up(world):
    wanted = [world.key(f"k{number:04}") for number in range(1200)]
    for some in (wanted[:500], wanted[500:1000], wanted[1000:]):
        await world.client.store_files([SmallFile(key, os.urandom(16), 0, 0, b"x") for key in some])
    async with watched(world) as (_, heard, _):
        await advance_until(lambda: any(isinstance(e, events.KeysListed) and e.complete for e in heard))
        found = [entry.key for event in heard.of(events.KeysListed) for entry in event.entries]
        assert [key for key in found if key.startswith(world.key())] == wanted
        assert heard[0] == events.SourceOpened(str(world.control), can_run_nodes=False, attached=str(world.control))


async def test_a_node_that_has_not_answered_is_asked_for_nothing_else_and_causes_no_warning(world):
    """A locked node accepts connections too, and closes them when it is unlocked."""
    world.hold(Watch)
    async with hearing(source_of(SystemClock(), world.control).watch) as heard:
        await advance_until(lambda: world.asked(Watch))
        await settle()
        world.link.drop("the node is stopping")
        await heard.has(events.LinkLost)
        assert [type(request) for request in world.requests] == [Watch]
        assert [type(event) for event in heard] == [events.SourceOpened, events.LinkLost]


async def test_the_keys_are_listed_again_after_lost_events(world):
    async with watched(world) as (_, heard, _):
        await advance_until(lambda: heard.of(events.KeysListed)[-1].complete and heard.of(events.NodeReported))
        world.node.events.publish(EventsDropped(3))
        await heard.has(events.KeysRestarted, 2)


async def test_folders_with_their_own_number_of_copies_are_reported(world):
    await world.client.set_copies(world.key("films"), 2)
    async with watched(world) as (_, heard, _):
        await advance_until(lambda: events.CopiesChosen({world.key("films"): 2}) in heard)
    await world.client.set_copies(world.key("films"), 0)


async def test_a_file_is_stored_with_progress_and_retrieved_unchanged(tmp_path, world):
    data = bytes(range(256)) * 4000
    (tmp_path / "in").write_bytes(data)
    key = world.key("a/b")
    file = tmp_path / "in"
    async with watched(world) as (source, _, _):
        assert key in (await store(source, file, typed=key)).new_versions
        assert await world.client.retrieve(key) == data
        assert not (await store(source, file, typed=key)).new_versions
        assert (await store(source, file, typed=key, conflict=Conflict.VERSION)).new_versions
        moved: list[int] = []
        out = str(tmp_path / "out")
        await retrieve(source, key, out, moved.append)
        assert (tmp_path / "out").read_bytes() == data


async def test_an_upload_continues_after_a_lost_link(tmp_path, world):
    files = []
    for name in "abc":
        (tmp_path / name).write_bytes(os.urandom(2 * MIB))
        files.append(tmp_path / name)
    async with watched(world) as (source, _, _):
        world.answers[StoreFiles] = world.lose_link
        assert not (await store(source, *files, typed=world.key())).failures
        assert StoreFiles not in world.answers
        for name in "abc":
            assert await world.client.retrieve(world.key(name)) == (tmp_path / name).read_bytes()


async def test_an_upload_continues_after_a_commit_that_an_election_has_outlasted(tmp_path, world):
    (tmp_path / "in").write_bytes(b"x")

    def refuse_once(_):
        world.calm()
        raise OutcomeUnknown("ab")

    async with watched(world) as (source, _, _):
        world.answers[StoreFile] = world.answers[StoreFiles] = refuse_once
        assert (await store(source, tmp_path / "in", typed=world.key())).new_versions
        assert not world.answers


async def test_a_removal_reports_the_files_that_another_client_has_changed(world):
    keys = [world.key(name) for name in ("a", "b", "c")]
    async with watched(world) as (source, _, clock):
        bridge = Bridge(source, clock)
        await world.put("a", "b", "c")
        world.answers[RemoveKeys] = world.lose_link
        world.meanwhile[MarkKeyRemoved] = lambda: world.put("a", data=b"new")
        await bridge.files.remove(keys)
        said = f"Only 2 of 3 files were removed; z restores them: 1 of 3 failed: {keys[0]!r} was changed"
        assert notes(bridge)[-1].startswith(said)
        assert await world.names() == ["a"]

        await world.put("b", "c")
        world.meanwhile[RemoveKeys] = lambda: world.client.remove(keys[0])
        await bridge.files.remove(keys)
        assert notes(bridge)[-1] == "Removed 2 of 3 files, as the rest was already gone; z undoes that"


async def test_a_number_of_copies_is_reported_with_the_size_on_disk(world):
    async with watched(world) as (source, _, clock):
        bridge = Bridge(source, clock)
        await world.put("a", data=os.urandom(10_000))
        await bridge.files.set_copies(world.key("a"), 1)
        assert notes(bridge)[-1].startswith(f"{world.key('a')} is now set to 1 copy: ")
        assert " on disk, target " in notes(bridge)[-1]


async def test_the_restore_of_a_folder_names_the_journal_that_it_leaves_out(world):
    async with watched(world) as (source, _, clock):
        bridge = Bridge(source, clock)
        await world.put("db", data=b"SQLite format 3\0".ljust(1024, b"\0"))
        await world.put("db-journal", "letter")
        for name in ("db-journal", "letter"):
            await world.client.remove(world.key(name))
        past = PastListing(bridge.wall(), KeyIndex(), deleted=True)
        for result in (f"Restored {world.key('letter')}", "Nothing was restored"):
            await bridge.files.restore_from([], [world.key()], past)
            assert notes(bridge)[-1].startswith(f"{result}. Left out {world.key('db-journal')}: ")


async def test_changes_to_many_files_continue_after_a_lost_link(world):
    names = [f"from/{number}" for number in range(5)]
    keys = [world.key(name) for name in names]
    for name in names:
        await world.put(name)
    async with watched(world) as (source, _, clock):
        bridge = Bridge(source, clock)
        world.changes[KeysRemoved] = world.lose_link
        await bridge.files.remove(keys)
        assert notes(bridge)[-1] == "Removed 5 files; z restores them"
        world.answers[CopyKey] = world.lose_link
        await bridge.steps.undo()
        assert notes(bridge)[-1] == "Undid the deletion of 5 files; Z redoes it"
        world.answers[CopyKey] = world.lose_link
        await bridge.files.move_or_copy({f"{key}.moved": (key, [key]) for key in keys}, moves=True)
        assert notes(bridge)[-1].startswith("Moved 5 files")
        assert not world.answers
        assert not world.changes
        world.requests.clear()
        await bridge.files.move_or_copy({key: (f"{key}.moved", [f"{key}.moved"]) for key in keys}, moves=True)
        assert (len(world.asked(CopyKeys)), world.asked(CopyKey)) == (1, []), "the files share a request"
        await bridge.files.remove(keys)
        world.requests.clear()
        await bridge.steps.undo()
        assert (len(world.asked(CopyKeys)), world.asked(CopyKey)) == (1, []), "so do their restores"


async def test_the_undo_of_a_deletion_says_that_the_file_has_been_purged(world):
    key = world.key("purged")
    await world.put("purged")
    async with watched(world) as (source, _, clock):
        bridge = Bridge(source, clock)
        await bridge.files.remove([key])
        await world.client.remove(key, purge=True)
        await bridge.steps.undo()
        assert notes(bridge)[-1].endswith(f"was not undone: {key} has been purged and cannot be restored")


async def test_errors_of_the_cluster_end_an_upload_and_those_of_a_file_do_not(tmp_path, world):
    (tmp_path / "in").write_bytes(b"x")
    there, gone = tmp_path / "in", tmp_path / "gone"
    async with watched(world) as (source, _, _):
        for kind in (StoreFile, StoreFileWith, StoreFiles):
            world.refuse(kind, NoMajority(["ab" * 32]))
        with pytest.raises(SourceError, match="too few nodes respond"):
            await store(source, there, typed=world.key())
        world.calm()
        tally = await store(source, gone, there, typed=world.key())
        assert list(tally.new_versions) == [world.key("in")]
        assert "No such file" in tally.failures[str(gone)]
        with pytest.raises(SourceError, match="no such key"):
            await retrieve(source, "nothing", str(tmp_path / "out"), lambda _: None)


async def test_without_any_node_every_request_fails_immediately(tmp_path, world):
    source = source_of(SystemClock(), tmp_path / "none")
    assert source.started_here == ()
    with pytest.raises(SourceError, match="does not manage the nodes"):
        await source.manage(lambda nodes: nodes.kill("n1"))
    async with hearing(source.watch) as heard:
        await heard.has(events.LinkLost)
        with pytest.raises(SourceError, match="no node answers"):
            await store(source, "/x")
    for _ in range(2):
        await source.close(stop_nodes=True)


async def test_a_drained_node_is_not_safe_to_remove_while_a_file_cannot_be_moved(own_world):
    old = await own_world.join()
    await own_world.client.change_setting("copies", 1)
    await advance(2)
    await own_world.client.store("rotten", Random(1).randbytes(100_000))
    chunks = own_world.chunks[old.node_id].chunks
    chunks.update(dict.fromkeys(chunks, b"rot"))
    own_world.resume("resync", "rebalance")
    async with watched(own_world) as (source, heard, _):

        def drain():
            reports = [each for event in heard.of(DrainsReported) for each in event.drains]
            return drains_after({}, reports, 0.0).get(str(old.node_id))

        await source.call(lambda client: client.change_layout(MemberChange(str(old.node_id), state="draining")))
        found = await advance_until(drain, lambda found: found and found.unmoved)
        assert (found.safe, found.text) == (False, "some files cannot be moved")
        assert any("'rotten' (version 1) cannot be moved" in event.text for event in heard.of(Noted))
        await own_world.client.remove("rotten")
        await own_world.run("lost", "--give-up", "--yes")
        await advance_until(lambda: drain().safe)


async def test_the_progress_of_a_drain_is_reported(world):
    async with watched(world) as (source, heard, _):
        draining = LayoutNode(str(world.node.node_id), "full", "", 1, "draining", True, 9, 9, 9)
        world.answers[GetLayout] = LayoutFound(1, 3, [draining], 1, 1, False, most_copies=3)
        source.refresh()
        await heard.has(events.DrainsReported)


async def test_a_request_goes_to_the_node_of_its_link_and_its_errors_are_translated(world):
    async with watched(world) as (source, _, _):
        await source.call(lambda client: client.set_worker("resync", "pause"), "node")
        assert {worker.name: worker.paused for worker in await world.client.workers()}["resync"]
        with pytest.raises(SourceError, match="no worker"):
            await source.call(lambda client: client.set_worker("nothing", "pause"), "node")
        with pytest.raises(SourceError, match="n9 does not answer"):
            await source.call(lambda client: client.start_scrub(), "n9")
        with pytest.raises(SourceError, match="did not answer within 0 s"):
            await source.call(lambda _: asyncio.sleep(9), wait_s=0.01)


async def test_a_refresh_lists_everything_again_and_reconnects_lost_nodes(world):
    async with watched(world) as (source, heard, _):
        await advance_until(lambda: any(isinstance(e, events.KeysListed) and e.complete for e in heard))
        source.refresh()
        await heard.has(events.KeysRestarted, 2)
        world.link.drop("the node was stopped")
        await heard.has(events.LinkLost)
        opened = len(heard.of(events.LinkOpened))
        source.refresh()
        await settle()  # no time passes, so only the refresh can reconnect
        assert len(heard.of(events.LinkOpened)) == opened + 1


class Layout:
    """A fake source of layouts for the next polls."""

    def __init__(self):
        self.looks = 0
        self.nodes = [LayoutNode(node, "full", "", 1, "joined", True, 9, 9, 9) for node in (N1, N2)]
        self.failure: SourceError | None = None

    async def ask(self):
        self.looks += 1
        if self.failure is not None:
            raise self.failure
        return LayoutFound(1, 3, self.nodes, 1, 1, False, most_copies=3)

    def empty(self, state, held=-1):
        """n2 is so now."""
        self.nodes[1] = msgspec.structs.replace(self.nodes[1], state=state, held_chunks=held)


@asynccontextmanager
async def watching():
    layout = Layout()
    watch = DrainMonitor(
        layout.ask, lambda _: asyncio.sleep(0, ""), SystemClock(), lambda text: text.replace(N2[:12], "n2")
    )
    async with hearing(watch.run) as heard:
        yield watch, layout, heard


async def test_the_progress_of_draining_is_followed_and_its_end_reported_once():
    async with watching() as (watch, layout, heard):
        watch.observe(NodeReported("n1", report("n1")))
        assert not layout.looks, "no node is draining"
        layout.empty("draining")
        peers = tuple(replace(peer, member_state="draining") for peer in report("n1").peers[1:])
        watch.observe(NodeReported("n1", replace(report("n1"), peers=peers)))
        await advance_until(lambda: heard == [DrainsReported((DrainReport(N2, 9, blocked=True),))])
        for held in (4, 0, 0):
            layout.empty("draining", held)
            await advance(DRAIN_POLL_S)
            told = DrainsReported((DrainReport(N2, held, blocked=True),))
            await advance_until(lambda told=told: heard.of(DrainsReported)[-1] == told)
        layout.empty("joined")
        await advance(DRAIN_POLL_S)
        await advance_until(lambda: heard.of(DrainsReported)[-1] == DrainsReported(()))
        assert [event.text for event in heard.of(Noted)] == ["n2 is empty: safe to remove"]
        looks = layout.looks
        await advance(60.0)
        assert layout.looks == looks


async def test_the_progress_of_draining_is_requested_again_if_no_node_answers():
    async with watching() as (watch, layout, heard):
        layout.empty("draining", 3)
        layout.failure = SourceError("no node answers")
        watch.poll_now()
        await advance_until(lambda: layout.looks == 1)
        layout.failure = None
        await advance(DRAIN_POLL_S)
        await heard.has(DrainsReported)


async def test_nothing_is_restored_or_undone_on_a_stale_history(world):
    first = await world.client.store(world.key("a"), b"first")
    async with watched(world) as (source, _, clock):
        bridge = Bridge(source, clock)
        second = await world.client.store(first.key, b"second")
        bridge.steps.record_upload(first.key, {first.key: second.version})
        with world.without_leader():
            assert not await bridge.files.restore(first.key, first.version)
            await bridge.steps.undo()
        assert await world.client.retrieve(first.key) == b"second"
        await bridge.steps.undo()
        assert await world.client.retrieve(first.key) == b"first"


async def test_undoing_a_move_that_replaced_a_file_gives_each_file_its_own_history(world):
    client, a, b = world.client, world.key("a"), world.key("b")
    first = {key: (await client.store(key, b"old")).version for key in (a, b)}
    for key in (a, b):
        await client.store(key, key.encode())
    async with watched(world) as (source, _, clock):
        bridge = Bridge(source, clock)
        await bridge.files.move_or_copy({b: (a, [a])}, moves=True, replaces={b})
        await bridge.steps.undo()
        await bridge.steps.redo()
        assert [entry.key async for entry in client.keys(world.key())] == [b]
        assert await client.retrieve(b) == a.encode()
        await bridge.steps.undo()
    for key, other in ((a, b), (b, a)):
        versions = [entry.version async for entry in client.history(key)]
        assert await client.retrieve(key) == key.encode()
        assert first[key] in versions and first[other] not in versions
