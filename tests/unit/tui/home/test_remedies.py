"""Enter in "To do" starts the remedy."""

import re
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from dfs_core.client import Client
from dfs_core.disk import mounts
from dfs_core.encoding.synced_folder_messages import ReportFolder
from dfs_core.problems.cluster_kinds import AWAY_TOO_LONG, UNREACHABLE
from dfs_core.problems.kinds import KINDS
from dfs_core.problems.problem import SUGGESTION, Remedy
from dfs_core.problems.suggestion_kinds import SHARED_MACHINE
from dfs_core.sync.service.connections import SharedClient
from dfs_core.util.format import short_id
from dfs_tui.app.terminal_commands import TerminalCommands
from dfs_tui.cluster.core_command import Outcome
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.source import SystemClock
from dfs_tui.home.remedies import STEPS, remedies_for
from dfs_tui.nodes.state import node_rows
from tests.support.virtual_time import advance_until
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.home.test_to_do_dialog import report
from tests.unit.tui.values import replace


@asynccontextmanager
async def attached(world, node=None):
    clock = SystemClock()
    source = LiveSource(clock, "node", dial=partial(Client.connect, data_dir=(node or world.node).data_dir))
    async with dashboard(source=source, clock=clock) as drive:
        yield drive


async def start_remedy(drive, summary):
    await drive.press("C")
    await drive.until(lambda: "checking this machine" not in drive.text)
    await drive.until(lambda: any(summary in row for row in drive.app.screen.table.ids))
    table = drive.app.screen.table
    table.select(next(row for row in table.ids if summary in row))
    await drive.press("enter")


def take(drive, problem, label):
    next(each for each in remedies_for(drive.app, problem) if each.label == label).run()


def test_every_kind_with_a_command_has_a_remedy():
    assert [kind.name for kind in KINDS.values() if kind.command and kind not in STEPS] == []


async def test_no_remedy_changes_anything_before_it_is_confirmed(drive):
    row = node_rows(drive.app.bridge.view)[1]
    tried = set()
    for kind in STEPS:
        problem = kind("something", nodes=[short_id(row.node)], subject=row.name, arguments=["a", "b"])
        for remedy in remedies_for(drive.app, problem):
            if remedy.label in tried:
                continue
            tried.add(remedy.label)
            remedy.run()
            await drive.look()
            assert not drive.app.bridge.activity.entries, remedy.label
            assert "works only" not in drive.message, remedy.label
            await drive.press("escape", "1")
    assert len(tried) > 20


@pytest.mark.slow
async def test_enter_leads_on_from_every_problem_and_runs_only_harmless_commands(drive, monkeypatch):
    commands = set()

    async def hand_over(_, command, **how):
        commands.add(" ".join(command.arguments))
        return Outcome(0)

    monkeypatch.setattr(TerminalCommands, "hand_over", hand_over)
    drive.answer(set_worker=AsyncMock())
    row = node_rows(drive.app.bridge.view)[1]
    tried = set()
    for kind in KINDS.values():
        problem = kind("something", "advice", nodes=[short_id(row.node)], subject=row.name, arguments=["a", "b"])
        remedies = remedies_for(drive.app, problem)
        assert remedies or kind.severity == SUGGESTION, kind.name
        if remedies and remedies[0].label not in tried:
            tried.add(remedies[0].label)
            remedies[0].run()
            await drive.look()
            for _ in range(4):
                await drive.press(*["enter"] * (len(drive.app.screen_stack) > 1))
            await drive.press("escape", "escape", "1")
    commands.update(entry.line.removeprefix("dfs-core ") for entry in drive.app.bridge.activity.entries.values())
    harmless = ("autolock on", "doctor", "held", "local add", "lost", "peers allow", "scrub", "workers")
    harmless += ("autolock status", "recovery files")
    assert [each for each in commands if not each.startswith(harmless) or "--give-up" in each] == []


@pytest.mark.parametrize(
    ("sent", "is_offered"),
    [
        ("layout set abc --zone attic", True),
        ("rm -r photos --purge --yes", False),
        ("layout set abc --zone attic --yes", False),
        ("layout set --connect=host:1 --zone attic", False),
    ],
)
async def test_a_node_supplies_only_the_values_of_a_command(drive, sent, is_offered):
    await report(drive, replace(SHARED_MACHINE("one machine"), remedy=Remedy("", sent.split())))
    await drive.press("C", "enter")
    assert ("$ dfs-core" in drive.text) == is_offered


async def test_a_remedy_acts_on_its_node_whatever_is_marked_or_filtered(drive):
    first, second, *_ = node_rows(drive.app.bridge.view)
    await drive.press("2", "space")
    await drive.filter(first.name)
    await report(drive, KINDS["disk_lost"]("a disk is lost", nodes=[short_id(second.node)]))
    await drive.press("C", "enter", "enter")
    assert f"Disks of {second.name}" in drive.text


@pytest.mark.real_time
async def test_a_request_ends_the_problem_and_another_machine_gets_the_command(own_world):
    other = await own_world.join("full")
    await own_world.client.expect_backup("nightly", 1)
    await own_world.client.set_worker("scrub", "pause")
    await (await own_world.client_of(other)).set_worker("scrub", "pause")
    async with attached(own_world) as drive:
        await start_remedy(drive, f"worker_paused/{other.node_id.short}")
        assert f"in a terminal on {(await other.status()).name}:" in drive.text
        assert "$ dfs-core workers resume scrub" in drive.text
        await drive.press("escape")

        await start_remedy(drive, f"worker_paused/{own_world.node.node_id.short}")
        await drive.press("enter")
        await drive.sees("Resume the worker: done")
        assert not next(each for each in await own_world.client.workers() if each.name == "scrub").paused

        drive.app.read_only = True
        await start_remedy(drive, "backup_overdue")
        assert "$ dfs-core expect --remove -- nightly" in drive.text
        await drive.press("y")
        assert await own_world.client.expected_backups()
        drive.app.read_only = False
        await start_remedy(drive, "backup_overdue")
        await drive.press("y")
        await advance_until(own_world.client.expected_backups, lambda found: not found)


@pytest.mark.real_time
async def test_a_folder_that_this_user_does_not_sync_leads_to_its_record_which_can_be_forgotten(own_world):
    for name, result in (("a", "synced"), ("b", "failing")):
        await SharedClient(own_world.client).send(
            ReportFolder(name, f"/{name}", name, result=result, error="disk full")
        )
    async with attached(own_world) as drive:
        await start_remedy(drive, "folder_failing")
        await drive.sees("/b is synced with b/")
        assert "disk full" in drive.text
        await drive.press("delete", "y")
        await drive.sees("The cluster has forgotten /b")
    assert [each.path for each in await own_world.client.remembered_folders()] == ["/a"]


@pytest.mark.real_time
async def test_home_counts_the_list_with_what_doctor_finds_on_this_machine(own_world, monkeypatch):
    monkeypatch.setattr(mounts, "mount_of", lambda _: mounts.Mount(Path("/"), "tmpfs"))
    async with attached(own_world) as drive:
        drive.app.machine_check.check_soon()
        await drive.sees("a reboot erases the node's data")
        counted = re.search(r"To do: (\d+) problems, (\d+) suggestions", drive.text)
        await drive.press("enter")
        kinds = [row.partition("/")[0] for row in drive.app.screen.table.ids]
        assert len(kinds) == int(counted[1]) + int(counted[2])
        assert [kinds.count(kind) for kind in ("bad_file_system", "no_service", "no_vault")] == [1, 1, 1]


async def test_without_a_majority_the_owner_must_name_the_destroyed_voters(own_world):
    lost = [await own_world.join("full", name=name) for name in ("nas", "pi")]
    await advance_until(lambda: len(own_world.node.voters) == 3)
    async with attached(own_world) as drive:
        for node in lost:
            await own_world.end(node)
        await drive.sees("nothing can be stored")
        await drive.press("A")
        assert "Cannot add a machine yet" in drive.text
        await drive.press("escape")
        await drive.command("node remove pi")
        assert "Cannot remove pi yet" in drive.text
        await drive.press("enter")
        assert drive.menu_items[0].label == "Start nas and pi"
        await drive.choose("Go on without them")
        for typed, refusal in (("", "If nas and pi can"), ("pi", "If nas can"), ("nas pi x", "x is none of")):
            await drive.enter(typed, instead=True)
            assert refusal in drive.text
        await drive.enter("nas, pi", instead=True)
        assert "recovery force-quorum" in drive.text
        assert all(node.node_id.short in drive.text for node in lost)


async def test_a_vault_without_a_full_node_leads_to_the_restore(own_world):
    vault = await own_world.join("vault")
    async with attached(own_world, vault) as drive:
        await own_world.stop(own_world.node)
        await drive.sees("no leader has reported")
        await drive.press("enter", "enter")
        assert "Go on without them" not in drive.text
        await drive.choose("Restore the cluster")
        assert f"recovery restore --from {vault.ready_line['listen']}" in drive.text


@pytest.mark.parametrize("role", ["vault", "witness"])
async def test_a_dead_machine_is_replaced_by_one_with_its_role(own_world, role):
    dead = await own_world.join(role)
    await own_world.end(dead)
    async with attached(own_world) as drive:
        await drive.until(lambda: len(node_rows(drive.app.bridge.view)) == 2)
        take(drive, UNREACHABLE("offline", nodes=[dead.node_id]), "Add a machine")
        await drive.look()
        assert f"(*) {role}" in drive.text


async def test_the_replacement_of_an_intermittent_node_joins_as_one(own_world):
    laptop = await own_world.join("full")
    await own_world.run("layout", "set", laptop.node_id.short, "--away", "3d", "--yes")
    async with attached(own_world) as drive:
        await drive.until(lambda: len(node_rows(drive.app.bridge.view)) == 2)
        take(drive, AWAY_TOO_LONG("offline", nodes=[laptop.node_id]), "Add a machine")
        await drive.look()
        await drive.press("enter")
        await drive.sees("--away 3d")
