"""What `folder list`, Sync, Home and Transfers show about a sync, compared with what happens to the files."""

import asyncio
import os
from collections import Counter
from contextlib import aclosing, asynccontextmanager

import pytest

from dfs_core.encoding.control_messages import RetrieveFile, RetrieveFiles, StoreFiles, StoreFileWith
from dfs_core.encoding.job_messages import JobReported
from dfs_core.errors import NoMajority
from dfs_core.sync.scheduler import PASS_BYTES
from dfs_core.sync.service import worker
from dfs_core.sync.service.status_text import details, summary
from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import Direction
from dfs_tui.transfers.render import transfer_cells
from dfs_tui.transfers.state import apply_event, summarise
from dfs_tui.widgets.cells import UNICODE, text_of
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until
from tests.unit.client.conftest import on_disk, write

pytestmark = pytest.mark.slow

OLD = {f"old/{number}": b"old" * (number + 1) for number in range(4)}
UP = {"up/a": b"a", "up/b": b"bb", "up/film": b"u" * (PASS_BYTES + 1)}
DOWN = {"down/a": b"ccc", "down/b": b"dddd", "down/film": b"d" * (PASS_BYTES + 2)}
TRANSFER_REQUESTS = (StoreFiles, StoreFileWith, RetrieveFiles, RetrieveFile)
ARROWS = {"↑": "store", "↓": "retrieve"}


@pytest.fixture
def machine(world, tmp_path):
    return Machine(world, tmp_path / "list")


def is_same(state):
    return state.state == "same"


@asynccontextmanager
async def transfers_view(world):
    """Yield a function that returns the rows which Transfers and Home get for the jobs of this test."""
    rows = {}

    async def watch():
        nonlocal rows
        async with aclosing(world.client.watch(0.5, jobs=True)) as reports:
            async for event in reports:
                if isinstance(event, JobReported) and event.job.name.startswith(world.key("k")):
                    rows = apply_event(rows, events.JobReported("", event.job), asyncio.get_running_loop().time())

    watching = asyncio.create_task(watch())
    await advance(0.1)
    try:
        yield lambda: [*rows.values()]
    finally:
        watching.cancel()


def arrow_of(row):
    return text_of(transfer_cells(row, 0.0, UNICODE)["name"])[0]


def totals(rows):
    """Return the state, files and bytes of each row, by the direction of its arrow."""
    assert len({*map(arrow_of, rows)}) == len(rows)
    return {ARROWS[arrow_of(row)]: (row.state, row.files, row.size_bytes) for row in rows}


async def stored_files(world):
    return {name.removeprefix("k/"): await world.client.retrieve(world.key(name)) for name in await world.names()}


async def add_files(world, folder, up, down):
    for name, content in up.items():
        write(folder / name, content)
    for name, content in down.items():
        await world.put(f"k/{name}", data=content)


@pytest.mark.parametrize(
    ("up", "down", "deleted", "acts", "verdict"),
    [
        pytest.param(UP, {}, 0, {"store": 3}, "both sides are the same", id="uploads"),
        pytest.param({}, DOWN, 0, {"retrieve": 3}, "both sides are the same", id="downloads"),
        pytest.param(UP, DOWN, 0, {"store": 3, "retrieve": 3}, "both sides are the same", id="both"),
        pytest.param({}, {}, 1, {"remove": 1}, "both sides are the same", id="deletes"),
        pytest.param({}, {}, 4, {}, "needs your confirmation", id="held"),
        pytest.param({}, DOWN, 4, {"retrieve": 3}, "needs your confirmation", id="held and downloads"),
    ],
)
async def test_what_is_shown_about_a_pass_is_what_happens(machine, world, folder, up, down, deleted, acts, verdict):
    added = machine.add(folder)
    await add_files(world, folder, OLD, {})
    async with machine.running(is_same) as before:
        pass
    await add_files(world, folder, up, down)
    for name in [*OLD][:deleted]:
        (folder / name).unlink()
    sides = (("store", up), ("retrieve", down))
    expected = {act: (len(files), sum(map(len, files.values()))) for act, files in sides if files}
    size = sum(size for _, size in expected.values())
    holds = [*map(world.hold, TRANSFER_REQUESTS)]

    async with transfers_view(world) as rows, machine.running():
        await advance(5)
        if expected:  # nothing has been transferred, and the large files wait for the end of the pass
            state = machine.state()
            assert (state.state, state.files) == ("working", len(OLD) - deleted)
            assert (state.pending_files, state.pending_bytes) == (len(up) + len(down) + deleted, size)
            assert totals(rows()) == {act: ("active", *amount) for act, amount in expected.items()}
        for hold in holds:
            hold.set()
        await advance(5)
        state = await advance_until(machine.state, lambda state: state.state in ("same", "waits"))
        assert totals(rows()) == {act: ("done", *amount) for act, amount in expected.items()}
        assert summarise(rows(), 0.0).left_bytes == 0

    here, there = on_disk(folder), await stored_files(world)
    assert summary(state, added.direction) == verdict
    assert (here == there) == is_same(state)
    assert state.files == len(here.keys() & there.keys())
    assert [(one.act, one.name) for one in state.pending] == [("held", name) for name in sorted(here.keys() ^ there)]
    assert (state.pending_files, state.pending_bytes) == (len(state.pending), 0)
    assert Counter(one.act for one in state.recent[: -len(before.recent)]) == acts


async def test_the_figures_follow_changes_while_the_folder_is_watched(machine, world, folder):
    machine.add(folder)
    await add_files(world, folder, OLD, {})

    async def figures():
        await advance(10)
        state = await advance_until(machine.state, lambda state: state.state != "working")
        return state.files, state.pending_files

    async with machine.running(is_same), transfers_view(world) as rows:
        (folder / "old/0").rename(folder / "old/here")
        await world.client.move(world.key("k/old/1"), world.key("k/old/there"))
        assert await figures() == (4, 0)
        assert not rows(), "a rename transfers nothing"
        for path in (folder / "old").iterdir():
            path.unlink()
        assert await figures() == (0, 4)
        machine.wish("keep")
        assert await figures() == (4, 0)


@pytest.mark.parametrize("act", ["store", "retrieve"])
async def test_a_large_file_counts_once_and_stays_pending_after_an_error(machine, world, folder, act):
    films = {f"film{number}": bytes([number]) * (9 << 20) for number in range(3)}  # the third one is queued
    request, size = StoreFileWith if act == "store" else RetrieveFile, 27 << 20
    machine.add(folder)
    await add_files(world, folder, *((films, {}) if act == "store" else ({}, films)))
    hold = world.hold(request)
    async with transfers_view(world) as rows, machine.running():
        await advance(2)
        machine.wish("run")
        await advance_until(machine.state, lambda state: state.wish_ms)
        await advance(2)
        assert totals(rows()) == {act: ("active", 3, size)}
        with world.without_leader():
            world.refuse(request, NoMajority([]))
            hold.set()
            state = await advance_until(machine.state, lambda state: state.problem)
        assert (state.files, state.pending_files, state.pending_bytes) == (0, 3, size)


@pytest.mark.parametrize(
    ("up", "down", "direction"),
    [(UP, {}, Direction.STORE), ({}, DOWN, Direction.RETRIEVE), (UP, DOWN, Direction.BOTH), ({}, {}, Direction.BOTH)],
    ids=["uploads", "downloads", "both", "neither"],
)
async def test_the_command_has_the_direction_of_its_transfers(world, folder, up, down, direction):
    await add_files(world, folder, up, down)
    async with transfers_view(world) as rows:
        code, output = await world.run("sync", "--both", "--merge", str(folder), world.key("k"))
        assert code == 0, output
        (row,) = await advance_until(rows, lambda rows: rows and rows[0].ended)
    assert (row.direction, row.files, row.size_bytes) == (
        direction,
        len(up | down),
        len(b"".join((up | down).values())),
    )


async def test_files_that_are_left_out_are_shown_for_as_long_as_they_exist(machine, world, folder, tmp_path):
    added = machine.add(folder, links="keep")
    machine.add(tmp_path / "other", links="keep")
    write(tmp_path / "other/tool/main.py")
    (tmp_path / "other/tool/python").symlink_to("/usr/bin/python3")
    os.mkfifo(folder / "pipe")
    async with machine.running(lambda state: is_same(state) and state.left_out_files == 2):
        write(folder / "letter")
        state = await advance_until(machine.state, lambda state: is_same(state) and state.files == 2)
        assert summary(state) == "in sync; 2 left out"
        pipe, link = sorted(details(added, state))
        assert "pipe" in pipe and "tool/python is not created here" in link
        assert not any(one.problem for one in (await world.client.status()).folders), "it is no cause for an alert"
        (folder / "pipe").unlink()
        (tmp_path / "other/tool/python").unlink()
        await advance_until(machine.state, lambda state: summary(state) == "both sides are the same")


@pytest.mark.parametrize(("direction", "verdict"), [("up", "uploaded"), ("down", "downloaded")])
async def test_a_one_way_folder_does_not_claim_that_both_sides_are_the_same(machine, world, folder, direction, verdict):
    machine.add(folder, direction=direction)
    await add_files(world, folder, {"mine": b"mine"}, {"theirs": b"theirs"})
    async with machine.running(is_same) as state:
        assert (summary(state, direction), state.files) == (f"everything is {verdict}", 1)
    assert on_disk(folder) != await stored_files(world)


async def test_failed_files_are_counted_although_only_the_first_are_listed(machine, world, folder, monkeypatch):
    monkeypatch.setattr(worker, "LISTED_MAX", 4)
    added = machine.add(folder, links="follow")
    for number in range(6):
        (folder / str(number)).symlink_to("nothing")
    async with machine.running(lambda state: state.state == "trouble") as state:
        assert summary(state) == "6 files not synced; will retry"
        assert [*details(added, state)][-1] == "and 3 more files; 'dfs-core folder list --json' names the first 4"
