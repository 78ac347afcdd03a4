"""The dashboard of one node shows the jobs, the other sources and the traffic of all nodes."""

import asyncio
import os
from contextlib import asynccontextmanager
from functools import partial

import pytest
import pytest_asyncio

from dfs_core.client import Client, NotAllowed
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.clock import SystemClock
from dfs_core.server.api.jobs import SHARED_MAX
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.state import node_names
from dfs_tui.transfers.render import dock_lines, transfer_cells, unseen_note
from dfs_tui.widgets.cells import ASCII, text_of
from tests.support.virtual_time import advance, advance_until


@asynccontextmanager
async def bridge_to(node):
    clock = SystemClock()
    bridge = Bridge(LiveSource(clock, "", dial=partial(Client.connect, str(node.ready_line["control"]))), clock)
    task = asyncio.create_task(bridge.watch())
    try:
        await until(bridge, lambda: bridge.view.live)
        yield bridge
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def until(bridge, condition):
    def holds():
        bridge.pump()
        return bool(condition())

    await advance_until(holds)


async def row_of(bridge, name, state):
    def rows():
        return [row for row in bridge.transfers.values() if (row.name, row.state) == (name, state)]

    await until(bridge, rows)
    (row,) = rows()
    return row


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def other(world_of_file):
    return await world_of_file.join("full")


@pytest_asyncio.fixture(loop_scope="module")
async def bridge(world, other):
    async with bridge_to(world.node) as bridge:
        await until(bridge, lambda: str(other.node_id) in bridge.client_traffic.counters)
        yield bridge


async def test_a_short_job_through_another_node_has_its_name_and_totals_and_moves_traffic(
    world, other, bridge, tmp_path
):
    for size in (100, 5000, 3 << 20):
        (tmp_path / str(size)).write_bytes(os.urandom(size))
    node = str(other.node_id)
    before = bridge.client_traffic.counters[node].stored_bytes
    await world.run("put", "-r", str(tmp_path), "--key", "short", node=other)
    row = await row_of(bridge, "short/", "done")
    assert (row.files, row.size_bytes) == (3, 5100 + (3 << 20))
    names = node_names(bridge.view)
    assert f"via {names[node][:4]}" in text_of(transfer_cells(row, 0, ASCII, names=names)["name"])
    await until(bridge, lambda: bridge.client_traffic.counters[node].stored_bytes == before + row.size_bytes)
    await until(bridge, lambda: any(sample.store for sample in bridge.samples))
    assert not unseen_note(bridge.view_model(ASCII))


async def test_a_source_without_a_job_shows_only_its_rate_and_last_file(world, other, bridge):
    client = await world.client_of(other)
    client.jobs.introduce("mount")
    await advance(0.1)
    await client.store("first", bytes(5000))
    await client.store("second", bytes(5000))
    await until(bridge, lambda: any(row.job.current == "second" for row in bridge.transfers.values()))
    row = await row_of(bridge, "mount", "active")
    summary, line, *_ = map(text_of, dock_lines([row], bridge.now(), ASCII, 120))
    assert "%" not in summary and "left" not in summary
    assert " ".join(line.split()).endswith("B/s last second")
    await row_of(bridge, "mount", "idle")


async def test_a_failed_job_is_logged_once_and_shown_to_later_dashboards(world, other, bridge):
    job = RunningJob("store", "broken")
    (await world.client_of(other)).jobs.add(job, "command line")
    await advance_until(job.is_shown.is_set)
    job.end("no space")
    await row_of(bridge, "broken", "failed")
    async with bridge_to(world.node) as later:
        await row_of(later, "broken", "failed")
    lines = [line.text for line in bridge.log.latest_news(100) if "broken" in line.text]
    assert lines == ["upload of broken failed (command line): no space"]


async def test_full_nodes_get_a_bounded_number_of_jobs(world, other, bridge):
    jobs = [RunningJob("store", f"job {number}") for number in range(SHARED_MAX + 1)]
    client = await world.client_of(other)
    for job in jobs:
        client.jobs.add(job, "command line")
    await row_of(bridge, f"job {SHARED_MAX - 1}", "active")
    assert sum(not row.ended for row in bridge.transfers.values()) == SHARED_MAX
    for job in jobs:
        job.refuse()


@pytest.mark.parametrize("role", ["vault", "witness"])
async def test_a_viewer_who_may_not_list_files_learns_of_no_job_and_no_source(world, other, bridge, role):
    untrusted = await world.join(role)
    with pytest.raises(NotAllowed):
        await (await world.client_of(untrusted)).page_keys()
    async with bridge_to(untrusted) as viewer:
        job = RunningJob("store", f"hidden from a {role}")
        (await world.client_of(other)).jobs.add(job, "command line")
        await (await world.client_of(other)).store("secret", bytes(5000))
        await row_of(bridge, job.name, "active")
        await row_of(bridge, "local programs", "active")
        await advance(2)
        await until(viewer, lambda: unseen_note(viewer.view_model(ASCII)))
        assert not viewer.transfers
        job.refuse()


async def test_the_job_of_a_dead_node_stops_and_can_go_on_through_another(world, other, bridge):
    dying = await world.join("full")
    job = RunningJob("store", "film")
    (await world.client_of(dying)).jobs.add(job, "command line")
    await row_of(bridge, "film", "active")
    await world.end(dying)
    await row_of(bridge, "film", "stopped")
    (await world.client_of(other)).jobs.add(job, "command line")
    job.end()
    assert (await row_of(bridge, "film", "done")).job.node == str(other.node_id)
