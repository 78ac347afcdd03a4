"""What the cluster remembers of synced folders, and which problems follow from it."""

import asyncio
import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from dfs_core.client import Client
from dfs_core.client.api.gateway_sync_registration import FolderAnnouncement
from dfs_core.disk.mounts import Mount
from dfs_core.encoding.control_messages import WatchedFolder
from dfs_core.encoding.synced_folder_messages import ReportFolder, ReportFolderRemoved
from dfs_core.errors import InvalidInput, NoMajority, NotAllowed
from dfs_core.model import folder_records
from dfs_core.problems.kinds import without_names
from dfs_core.server.api import remembered_folders
from dfs_core.server.creation.cluster_join import join
from dfs_core.sync.plan import missing_disks
from dfs_core.sync.service import reporter, worker
from dfs_core.sync.service.config import NodeTarget
from dfs_core.sync.service.connections import SharedClient
from tests.cluster.problems.cluster_setup import start_again
from tests.cluster.problems.table import listed_on, until_gone
from tests.support.damaged_files import unlistable
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until


@pytest.fixture
def world(own_world):
    return own_world


@pytest.fixture
def machine(world):
    return Machine(world, world.place / "home/client/synced")  # the list that `world.run` uses


@pytest.fixture
def folder(world):
    return world.place / "letters"


async def as_operator(world, name, can="store"):
    """Admit an operator, and return how its folders reach the first node."""
    await asyncio.to_thread(
        join, (await world.client.invite("operator", 600, can=can)).line, world.place / name, name=name
    )
    return NodeTarget(connect=str(world.node.ready_line["listen"]), operator_dir=str(world.place / name))


async def until_states(client, *states):
    return await advance_until(client.remembered_folders, lambda found: tuple(each.state for each in found) == states)


def set_paused(machine, paused):
    machine.change(lambda folders: folders.__setitem__(0, replace(folders[0], paused=paused)))


async def test_a_missing_disk_is_a_problem_of_its_machine_until_a_pass_succeeds(world, machine, folder):
    other, vault = await world.join("full"), await world.join("vault")
    machine.add(folder, reach=await as_operator(world, "laptop", can="read"), direction="down")
    folder.rmdir()
    async with machine.running():
        (problem,) = await advance_until(lambda: listed_on(other, "folder_failing"))
        assert f"{folder} on laptop is not up to date: its directory is missing" in problem.text
        assert "on laptop" in without_names(problem).text and "letters" not in repr(without_names(problem))
        set_paused(machine, True)
        await advance_until(lambda: listed_on(other, "folder_failing"), lambda found: "paused" in found[0].text)
    await world.end(other)
    other = await start_again(world, other)
    assert await listed_on(other, "folder_failing")
    assert "letters" not in repr((await vault.status(), vault.context.reports))
    folder.mkdir()
    await world.put("k/a")
    set_paused(machine, False)
    async with machine.running():
        await until_gone(other, "folder_failing")
    (known,) = map(json.loads, (await world.run("folder", "list", "--all", "--json", node=other))[1].splitlines())
    assert (known["machine"], known["state"], known["error"]) == ("laptop", "synced", "its directory is missing")
    assert known["success_ms"] >= known["error_ms"] >= problem.since_ms > 0


async def test_an_unmounted_disk_is_missing_and_no_change_that_needs_an_answer(world, machine, folder, monkeypatch):
    mounts = [Mount(Path("/"), ""), Mount(folder, "")]
    monkeypatch.setattr(missing_disks, "mounts_of", lambda _: mounts)
    machine.add(folder)
    (folder / "a").write_text("a")
    async with machine.running(lambda state: state.state == "same"):
        pass
    mounts.pop()
    (folder / "a").unlink()
    async with machine.running():
        (problem,) = await advance_until(lambda: listed_on(world.node, "folder_failing"))
        assert "a disk is missing" in problem.summary and machine.state().state == "waits"
        assert not await listed_on(world.node, "folder_waiting")
    assert await world.names("k/")


async def test_a_question_outlasts_the_service_and_is_listed_once(world, machine, folder):
    machine.add(folder)
    for name in ("secret-a", "secret-b", "secret-c"):
        (folder / name).write_text(name)
    async with machine.running(lambda state: state.state == "same"):
        for path in list(folder.iterdir()):
            path.unlink()
        await advance_until(world.client.status, lambda status: status.folders[0].waits_on)
        await advance(2)
        assert len(await listed_on(world.node, "folder_waiting")) == 1
    await advance(5)
    assert len(await listed_on(world.node, "folder_waiting")) == 1
    (known,) = await world.client.remembered_folders()
    assert known.error == "a change of 3 files needs confirmation"


async def test_a_failing_file_is_listed_once_and_its_name_is_not_kept(world, machine, folder):
    machine.add(folder)
    (folder / "private").mkdir()
    with unlistable(folder / "private"):
        async with machine.running():
            (known,) = await until_states(world.client, "failing")
            assert known.error == "1 file cannot be synced: Permission denied"
            assert len(await listed_on(world.node, "folder_failing")) == 1


async def test_a_crashed_worker_and_a_folder_of_another_cluster_are_reported(world, machine, folder, monkeypatch):
    machine.add(folder)
    machine.add(world.place / "practice", "other", cluster="f" * 32)
    monkeypatch.setattr(worker, "Synchroniser", None)
    async with machine.running():
        crashed, foreign = await until_states(world.client, "failing", "failing")
    assert crashed.error == "internal error (TypeError)"
    assert foreign.error.startswith("this folder belongs to cluster ffffffff")


async def test_a_late_disk_and_a_lost_connection_are_no_errors(world, machine, folder):
    machine.add(folder)
    folder.rmdir()
    async with machine.running(lambda state: state.state == "waits"):
        await advance(reporter.BRIEF_S / 2)
        folder.mkdir()
        await until_states(world.client, "synced")
        async with world.stopped():
            (folder / "a").write_text("a")
            await advance_until(machine.state, lambda state: state.state == "trouble")
            await advance(2 * reporter.BRIEF_S)
        await advance_until(machine.state, lambda state: state.state == "same")
        await advance(reporter.BRIEF_S)
    assert [(each.state, each.error) for each in await world.client.remembered_folders()] == [("synced", "")]


async def test_a_node_without_a_leader_accepts_no_error_and_no_removal_of_an_unknown_folder(world):
    other = await world.join("full")
    await world.join("full")
    await advance_until(lambda: len(world.node.voters) == 3)
    for node in [each for each in world.nodes.values() if each is not other]:
        await world.stop(node)
    await advance_until(lambda: other.full.consensus.leader is None)
    client = await world.client_of(other)
    with pytest.raises(NoMajority):
        await SharedClient(client).send(ReportFolder("1", "/a", "a", result="failing", error="too few copies"))
    with pytest.raises(NoMajority):
        await SharedClient(client).send(ReportFolderRemoved("1"))
    assert await client.remembered_folders() == []


async def test_the_question_of_a_dead_node_lasts_until_the_owner_forgets_it(world):
    other = await world.join("full")
    await world.join("full")
    await advance_until(lambda: len(world.node.voters) == 3)
    client = await world.client_of(other)
    await SharedClient(client).send(ReportFolder("1", "/a", "a", "desk", result="waiting", error="missing"))
    task = asyncio.create_task(FolderAnnouncement(client, WatchedFolder("/a", "a", waits_on="desk")).run())
    await advance_until(lambda: world.node.context.reports[other.node_id].waiting)
    await world.stop(other)
    task.cancel()
    await advance_until(lambda: other.node_id not in world.node.context.peers.alive())
    assert world.node.context.reports[other.node_id].waiting
    assert len(await listed_on(world.node, "folder_waiting")) == 1
    await world.client.forget_folders(other.node_id.short)
    assert not await listed_on(world.node, "folder_waiting")


async def test_two_machines_with_one_folder_and_one_host_name_have_a_problem_each(world):
    reach = await as_operator(world, "laptop")
    report = ReportFolder("1", "/a", "a", "raspberrypi", result="waiting", error="missing")
    async with Client.connect_tls(reach.operator_dir, reach.connect) as laptop:
        for client in (world.client, laptop):
            await SharedClient(client).send(report)
    assert len({each.summary for each in await listed_on(world.node, "folder_waiting")}) == 2
    await SharedClient(world.client).send(replace(report, result="synced"))
    (problem,) = await listed_on(world.node, "folder_waiting")
    assert "on laptop" in problem.summary


async def test_a_flapping_folder_causes_a_limited_number_of_reports(world, machine, folder, monkeypatch):
    monkeypatch.setattr(reporter, "BRIEF_S", 0.0)
    machine.add(folder)
    (folder / "private").mkdir()
    async with machine.running(lambda state: state.state == "same"):
        for _ in range(reporter.ERRORS_MAX + 3):
            with unlistable(folder / "private"):
                machine.wish("run")
                await advance_until(machine.state, lambda state: state.state == "trouble")
            machine.wish("run")
            await advance_until(machine.state, lambda state: state.state == "same")
        await until_states(world.client, "synced")
    assert sum(report.result == "failing" for report in world.asked(ReportFolder)) == reporter.ERRORS_MAX


async def test_an_idle_folder_keeps_reporting_and_only_a_silent_one_is_a_suggestion(
    world, machine, folder, monkeypatch
):
    monkeypatch.setattr(reporter, "REPEAT_S", 2.0)
    monkeypatch.setattr(worker, "LEADER_CHECK_S", 1.0)
    machine.add(folder)
    async with machine.running(lambda state: state.state == "same"):
        await until_states(world.client, "synced")
        records = world.node.full.records.value
        await advance(10)
        assert world.node.full.records.value is records, "a success is saved only once a day"
        await world.client.forget_folders(world.node.node_id.short)
        await until_states(world.client, "synced")
    monkeypatch.setattr(folder_records, "SILENT_AFTER_MS", 0)
    await until_states(world.client, "silent")
    set_paused(machine, True)
    async with machine.running():
        await until_states(world.client, "paused")


async def test_a_removal_arrives_whichever_part_was_down(world, machine, folder):
    for name in "abc":
        machine.add(world.place / name, name)
    async with machine.running():
        await until_states(world.client, "synced", "synced", "synced")
        async with world.stopped():
            machine.change(lambda folders: folders.pop())
            await advance(1)
        await until_states(world.client, "synced", "synced")
    code, output = await world.run("folder", "remove", str(world.place / "b"))
    assert (code, "later" in output) == (0, False)
    assert len(await world.client.remembered_folders()) == 1
    async with world.stopped():
        code, output = await world.run("folder", "remove", str(world.place / "a"), folder="n1")
        assert (code, "later" in output) == (0, True)
    async with machine.running():
        await until_states(world.client)


async def test_a_folder_that_moves_or_is_added_again_stays_one_record(world, machine, folder):
    machine.add(folder)
    moved = world.place / "papers"
    async with machine.running(lambda state: state.state == "same"):
        folder.rename(moved)
        await until_states(world.client, "waiting")
        machine.change(lambda folders: folders.append(replace(folders.pop(), path=str(moved))))
        assert [each.path for each in await until_states(world.client, "synced")] == [str(moved)]
    shutil.rmtree(machine.place)
    machine.add(moved, "new")
    async with machine.running():
        await advance_until(
            world.client.remembered_folders, lambda found: [each.key for each in found] == [world.key("new")]
        )


async def test_the_owner_forgets_folders_and_a_removed_machine_takes_its_own_along(world, monkeypatch):
    monkeypatch.setattr(remembered_folders, "OF_ONE_MACHINE_MAX", 3)
    reach = await as_operator(world, "laptop")
    async with Client.connect_tls(reach.operator_dir, reach.connect) as laptop:
        for client, name in ((world.client, "a"), (laptop, "a"), (laptop, "b"), (laptop, "c")):
            await SharedClient(client).send(ReportFolder(name, f"/{name}", name, result="failing", error="\x1b" * 9999))
        with pytest.raises(InvalidInput, match="at most 3"):
            await SharedClient(laptop).send(ReportFolder("d", "/d", "d"))
        with pytest.raises(NotAllowed):
            await laptop.forget_folders("laptop")
    problems = await listed_on(world.node, "folder_failing")
    assert len(problems) == 4 and all(each.text.isprintable() and len(each.text) < 3000 for each in problems)
    assert await world.run("folder", "forget", "laptop", "b/") == (0, "the cluster has forgotten /b of laptop\n")
    assert (await world.run("folder", "forget", "laptop", "/b"))[0] == 3
    await world.client.rename_node(str(world.node.node_id), "nas")
    assert [each.machine for each in await world.client.remembered_folders()] == ["laptop", "laptop", "nas"]
    assert (await world.run("remove", "laptop", "--yes"))[0] == 0
    await until_states(world.client, "failing")
    assert b"/c" not in b"".join(
        each.value for each in world.node.full.records.value.records if each.topic == "folders"
    )


async def test_a_folder_that_is_only_registered_names_its_machine(world):
    reach = await as_operator(world, "laptop")
    async with Client.connect_tls(reach.operator_dir, reach.connect) as laptop:
        task = asyncio.create_task(FolderAnnouncement(laptop, WatchedFolder("/a", "a", problem="disk full")).run())
        (problem,) = await advance_until(lambda: listed_on(world.node, "folder_failing"))
        task.cancel()
    assert "a synced folder on laptop is not up to date" in problem.summary
