"""When a continuous sync carries out its steps: files that still change, large transfers, and the reported status."""

import asyncio
import os
from itertools import pairwise
from types import SimpleNamespace

import msgspec
import pytest

from dfs_core.encoding.control_messages import RetrieveFile, StoreFileWith
from dfs_core.errors import InvalidInput, NoMajority
from dfs_core.limits import KIB, MIB
from dfs_core.sync.changing_files import ChangingFiles
from dfs_core.sync.pending_changes import PendingChanges
from dfs_core.sync.scheduler import PASS_BYTES
from dfs_core.sync.service import status_text
from dfs_core.sync.service.config import SyncedFolder
from dfs_core.sync.service.status_text import details, summary
from dfs_core.sync.sync_loop import FILE_RETRY_S
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until
from tests.unit.client.conftest import on_disk, write

FILM = bytes(PASS_BYTES + 1)


@pytest.fixture
def machine(world, tmp_path, folder):
    machine = Machine(world, tmp_path / "list")
    machine.add(folder)
    for name in ("one", "two", "three"):
        write(folder / name)
    return machine


def is_same(state):
    return state.state == "same"


def has_done(act, name):
    return lambda state: (act, name) in [(one.act, one.name) for one in state.recent]


def uploads(writes, **kind):
    """Return the times and sizes at which a file is synced that has these sizes after the writes at these times."""
    files, done, due_s, facts = ChangingFiles(0.3), [], None, None
    for (at_s, size), (next_s, _) in pairwise([*writes, (float("inf"), 0)]):
        facts = SimpleNamespace(st_ino=1, st_size=size, st_mtime_ns=int(at_s * 1e9))
        due_s = min(due_s or float("inf"), at_s + 0.31)
        while due_s is not None and due_s < next_s:
            files.forget_quiet(due_s)
            wait_s = files.wait_s("k", facts, due_s, due_s - at_s, **kind)
            done += [] if wait_s else [(due_s, size)]
            due_s = due_s + wait_s + 0.01 if wait_s else None
    return done


@pytest.mark.parametrize(("gap_s", "is_open"), [(0.2, False), (1, False), (3, True), (10, False), (40, True)])
def test_the_traffic_for_a_growing_file_is_proportional_to_its_size(gap_s, is_open):
    writes = [(number * gap_s, int((number + 1) * gap_s * MIB)) for number in range(int(3600 / gap_s))]
    done = uploads(writes, is_open=is_open)
    assert done[-1][1] == writes[-1][1] and done[-1][0] < writes[-1][0] + 61
    assert sum(size for _, size in done) < 3.5 * writes[-1][1]


@pytest.mark.parametrize(
    ("size", "minutes"),
    [
        (300 * KIB, [0.5, *[0.75] * 8]),
        (20 * MIB, [0.5, 1, 2, 4, *[5] * 5]),
        (999 * MIB, [0.5, 1, 2, 4, 8, 16, 32, 60, 60]),
    ],
)
def test_a_file_that_never_rests_is_stored_at_intervals_that_follow_its_size(size, minutes):
    times = [at_s for at_s, _ in uploads([(second, size) for second in range(4 * 3600)], is_open=True)]
    assert [round((b - a) / 15) / 4 for a, b in pairwise([0, *times[:9]])] == minutes


@pytest.mark.parametrize("gap_s", [5, 10, 30])
def test_a_database_that_pauses_between_commits_stays_fresh_if_it_is_small_and_cheap_if_it_is_large(gap_s):
    commits = range(0, 3600, gap_s)
    small, large = (uploads([(at_s, size) for at_s in commits], is_database=True) for size in (2 * MIB, 500 * MIB))
    assert max(b - a for (a, _), (b, _) in pairwise(small)) < 60
    assert len(large) < 15 and commits[-1] < large[-1][0] < commits[-1] + 61


@pytest.mark.parametrize(("gap_s", "delay_s"), [(6, 5), (15, 0.5), (600, 0.5)])
def test_each_ordinary_save_is_stored_within_seconds(gap_s, delay_s):
    writes = [(number * gap_s, 100 * KIB + number) for number in range(50)]
    assert all(at_s < saved_s + delay_s for (saved_s, _), (at_s, _) in zip(writes, uploads(writes), strict=True))


async def test_a_file_that_is_being_written_waits_while_others_are_synced(machine, world, folder, monkeypatch):
    monkeypatch.setattr("dfs_core.sync.changing_files.BUSY_REST", 10**6)
    monkeypatch.setattr("dfs_core.sync.changing_files.FIRST_DEADLINE", 10**4)
    monkeypatch.setattr("dfs_core.sync.changing_files.SMALL_DEADLINE", 10**4)
    async with machine.running(is_same):
        with (folder / "one").open("ab", buffering=0) as file:
            file.write(b"more")
            (folder / "two").rename(folder / "renamed")
            state = await advance_until(
                machine.state, lambda state: has_done("rename", "renamed")(state) and state.pending_files == 1
            )
            assert (state.state, [one.name for one in state.pending]) == ("working", ["one"])
            (stored,) = (await world.client.page_history(world.key("k/one"))).entries
            monkeypatch.setattr(status_text, "now_ms", lambda: stored.stored_ms + 42_000)
            assert "one: the stored copy is 42 s old" in status_text.details(SyncedFolder("k", str(folder), "k"), state)
        await advance_until(machine.state, is_same)
    assert await world.client.retrieve(world.key("k/one")) == (folder / "one").read_bytes()


class Stall:
    """Makes the next request of one type wait in the node."""

    def __init__(self, world, kind):
        self.began, self.over = asyncio.Event(), asyncio.Event()
        world.meanwhile[kind] = self._wait

    async def _wait(self):
        self.began.set()
        await self.over.wait()


async def start_film(world, folder, act):
    """Start a large upload or download of `d/film`, and return once it is stalled."""
    stall = Stall(world, StoreFileWith if act == "store" else RetrieveFile)
    if act == "store":
        (folder / "d").mkdir()
        (folder / "d/film").write_bytes(FILM)
    else:
        await world.put("k/d/film", data=FILM)
    await advance_until(stall.began.is_set)
    return stall


@pytest.mark.parametrize("act", ["store", "retrieve"])
async def test_small_changes_do_not_wait_for_a_large_transfer(machine, world, folder, act):
    async with machine.running(is_same):
        stall = await start_film(world, folder, act)
        write(folder / "letter", "unlike the deleted file")
        (folder / "one").unlink()
        await world.put("k/answer")
        machine.wish("run")
        for done in (("store", "letter"), ("remove", "one"), ("retrieve", "answer")):
            await advance_until(machine.state, has_done(*done))
        state = await advance_until(machine.state, lambda state: state.wish_ms and state.pending_files == 1)
        assert (state.state, state.pending[0].name, state.pending_bytes) == ("working", "d/film", len(FILM))
        stall.over.set()
        state = await advance_until(machine.state, is_same)
    assert [one.act for one in state.recent if "film" in one.name] == [act]
    assert await world.names() == [f"k/{name}" for name in sorted(on_disk(folder))]
    assert state.files == 5 and (folder / "d/film").read_bytes() == FILM


@pytest.mark.parametrize("change", ["deleted", "excluded", "renamed", "overwritten", "stored by another machine"])
async def test_a_change_of_a_file_that_is_being_uploaded_is_not_lost(machine, world, folder, change):
    film, expected = folder / "d/film", {}
    async with machine.running(is_same):
        stall = await start_film(world, folder, "store")
        if change == "deleted":
            film.unlink()
        elif change == "excluded":
            write(folder / ".dfsignore", "film\n")
        elif change == "renamed":
            film.rename(folder / "d/movie")
            expected = {"movie": FILM}
        elif change == "overwritten":
            write(folder / "d/new", "short")
            (folder / "d/new").replace(film)
            expected = {"film": b"short"}
        else:
            await world.put("k/d/film", data=b"theirs")
            expected = {"film": b"theirs", "film.conflict": FILM}
        write(folder / "letter")
        await advance_until(machine.state, has_done("store", "letter") if expected else lambda state: is_same(state))
        stall.over.set()
        state = await advance_until(machine.state, is_same)
    stored = {name[4:17]: await world.client.retrieve(world.key(name)) for name in await world.names("k/d/")}
    assert stored == expected
    assert has_done("rename", "d/movie")(state) == (change == "renamed")


async def test_a_file_that_is_purged_after_its_large_upload_does_not_return(machine, world, folder):
    (folder / "film").write_bytes(FILM)
    os.utime(folder / "film", (0, 0))  # it is at rest
    async with machine.running(lambda state: is_same(state) and has_done("store", "film")(state)):
        await world.client.remove([world.key("k/film")], purge=True)
        await advance_until(
            machine.state, lambda state: is_same(state) and sum(one.name == "film" for one in state.recent) == 2
        )
    assert "k/film" not in await world.names() and not (folder / "film").exists()


async def test_a_download_of_a_removed_file_is_cancelled_and_leaves_nothing(machine, world, folder):
    async with machine.running(is_same):
        stall = await start_film(world, folder, "retrieve")
        await advance_until(machine.state, lambda state: state.pending_files)
        await world.client.remove([world.key("k/d/film")])
        await advance_until(machine.state, is_same)
        stall.over.set()
    assert sorted(path.name for path in folder.iterdir()) == ["one", "three", "two"]
    assert not (await world.client.page_keys(world.key("k/d"), folders=True)).entries


async def test_a_file_that_was_renamed_and_changed_is_removed_only_after_its_upload(machine, world, folder):
    (folder / "old").write_bytes(FILM + b"old")
    async with machine.running(is_same):
        (folder / "old").unlink()
        stall = await start_film(world, folder, "store")
        assert "k/old" in await world.names()
        stall.over.set()
        await advance_until(machine.state, lambda state: is_same(state) and has_done("remove", "old")(state))


@pytest.mark.parametrize("act", ["store", "retrieve"])
@pytest.mark.parametrize("end", ["pause", "error"])
async def test_an_interrupted_transfer_is_made_again(machine, world, folder, act, end):
    def pause(*, paused):
        machine.change(lambda all_: all_.__setitem__(0, msgspec.structs.replace(all_[0], paused=paused)))

    async with machine.running(is_same):
        stall = await start_film(world, folder, act)
        if end == "pause":
            pause(paused=True)
            await advance_until(lambda: not any(task.get_name() == world.key("k") for task in asyncio.all_tasks()))
            stall.over.set()
            assert ("k/d/film" in await world.names()) != (folder / "d/film").exists()
            pause(paused=False)
        else:
            world.refuse(StoreFileWith if act == "store" else RetrieveFile, NoMajority([]))
            stall.over.set()
            await advance_until(machine.state, lambda state: "majority" in state.problem)
            world.answers.clear()
        await advance_until(machine.state, lambda state: is_same(state) and has_done(act, "d/film")(state))
    assert await world.client.retrieve(world.key("k/d/film")) == (folder / "d/film").read_bytes() == FILM


async def test_an_own_upload_causes_no_comparison():
    changes = PendingChanges()
    for key, version, announced_early in (("k/a", 5, True), ("k/b", 6, False)):
        event = SimpleNamespace(key=key, version=version, removed=False)
        changes.uploads_begin([key])
        for step in sorted(("event", "reply"), reverse=not announced_early):
            changes.add_stored(event) if step == "event" else changes.uploads_end([key], {key: version})
    assert not changes.has_changes
    changes.uploads_begin(["k/a"])
    changes.add_stored(SimpleNamespace(key="k/a", version=8, removed=False))
    changes.uploads_end(["k/a"], {"k/a": 7})
    assert await changes.next(9) == {"k/a"}


async def test_a_download_only_folder_undoes_local_changes(world, tmp_path, folder):
    machine = Machine(world, tmp_path / "list")
    added = machine.add(folder, direction="down")
    await world.put("k/deleted", "k/changed", "k/other")
    async with machine.running(is_same):
        (folder / "deleted").unlink()
        write(folder / "changed", "damaged")
        state = await advance_until(machine.state, lambda state: is_same(state) and state.conflicts)
    assert sorted(on_disk(folder).values()) == [b"damaged", b"x", b"x", b"x"] and state.files == 3
    assert "delete or rename the conflict copy" in list(details(added, state))[-1]


@pytest.mark.parametrize("content", [b"small", FILM], ids=["small", "large"])
async def test_a_folder_with_a_failed_file_is_not_in_sync(machine, world, folder, content):
    async with machine.running(is_same):
        world.refuse(StoreFileWith, InvalidInput("refused"))
        (folder / "new").write_bytes(content)
        state = await advance_until(machine.state, lambda state: state.problems and state.state != "working")
        assert (state.state, summary(state)) == ("trouble", "1 file not synced; will retry")
        world.answers.clear()
        await advance(FILE_RETRY_S[0])
        await advance_until(machine.state, is_same)
        await advance_until(world.names, lambda names: "k/new" in names)


async def test_an_idle_folder_is_not_in_sync_while_its_node_has_no_leader(machine, world):
    async with machine.running(is_same):
        with world.without_leader():
            await advance_until(machine.state, lambda state: "majority" in state.problem)
        await advance_until(machine.state, is_same)


def test_a_file_that_is_closed_after_each_write_soon_waits_until_it_rests():
    done = uploads([(second, (second + 1) * 300 * KIB) for second in range(20)])
    assert [size // (300 * KIB) for _, size in done] == [1, 2, 20]


async def test_an_upload_only_folder_undoes_changes_in_the_cluster_but_not_in_a_loop(world, tmp_path, folder):
    machine = Machine(world, tmp_path / "list")
    machine.add(folder, direction="up")
    for name in ("removed", "replaced", "other"):
        write(folder / name, "mine")
    async with machine.running(is_same):
        await world.client.remove([world.key("k/removed")])
        await world.put("k/replaced", data=b"theirs")
        await advance_until(machine.state, lambda state: is_same(state) and len(state.recent) == 5)
        assert [await world.client.retrieve(world.key(f"k/{name}")) for name in on_disk(folder)] == [b"mine"] * 3
        await world.put("k/replaced", data=b"theirs")
        await advance_until(machine.state, lambda state: summary(state) == "in sync at the last check")
        assert await world.client.retrieve(world.key("k/replaced")) == b"theirs"
        machine.wish("run")
        await advance_until(
            machine.state, lambda state: summary(state) == "both sides are the same" and len(state.recent) == 6
        )
