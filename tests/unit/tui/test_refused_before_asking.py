"""What a real node would refuse is refused before the question, in the dashboard and on the command line."""

import asyncio
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from dfs_core.client import DiskReport
from dfs_core.clock import SystemClock
from dfs_core.server.creation.cluster_join import join
from dfs_tui.cluster.connect import connected
from dfs_tui.nodes import upkeep_actions
from dfs_tui.nodes.state import node_rows
from tests.unit.tui.sharing.test_sharing import dashboard, on

pytestmark = pytest.mark.slow


async def is_refused(drive, command, reason):
    await drive.command(command)
    await drive.sees(reason)
    assert len(drive.app.screen_stack) == 1, command


async def is_action_refused(drive, action, reason):
    drive.app.perform(action)
    await drive.sees(reason)
    assert len(drive.app.screen_stack) == 1, action


async def test_the_dashboard_asks_nothing_that_the_node_refuses(own_world):
    await own_world.client.store("photos/a", b"x")
    await own_world.join("vault")
    async with on(own_world, (160, 36)) as (drive, _):
        await drive.sees("photos/a")
        await is_refused(drive, "copies / 2", "all files is the cluster's setting")
        await is_refused(drive, "copies photos 11", "1 to 10 copies")
        with own_world.without_leader():
            await is_refused(drive, "copies photos 2", "did not confirm")


async def test_the_dashboard_does_not_offer_to_empty_the_last_working_disk():
    disks = DiskReport("/a", "working", "", 1, 1024, 4096, 2048), DiskReport("/b", "missing", "not mounted")
    async with dashboard(nodes=3, size=(160, 36)) as drive:
        rows = [replace(row, disks=disks) for row in node_rows(drive.app.bridge.view)]
        with patch.object(upkeep_actions, "node_rows", return_value=rows):
            drive.app.perform("disks")
        await drive.sees("Remove /a")
        await drive.press("down", "enter")
        await drive.sees("has no other disk")


async def test_the_dashboard_asks_for_no_change_while_most_nodes_are_down():
    async with dashboard(nodes=3, size=(160, 36)) as drive:
        await drive.press("7")
        await drive.sees("website")
        for name in ("n1", "n2"):
            drive.cluster.kill(name)
        await drive.until(lambda: not drive.app.bridge.view.can_store)
        await drive.press("G", "delete")
        await drive.sees("Cannot end this access")
        await drive.press("4", "G", "delete")
        await drive.sees("Cannot change files")
        await is_action_refused(drive, "share", "Cannot make a link")
        await drive.press("7")
        await is_action_refused(drive, "share_folders", "Cannot share folders")
        await is_action_refused(drive, "add_access", "Cannot create an access key")
        await drive.press("2")
        await is_action_refused(drive, "add", "Cannot add a node")
        drive.app.machines.remove_operator(drive.app.bridge.view.operators[0])
        await drive.sees("Cannot remove an operator")
        await is_refused(drive, "free", "Cannot free up space")
        await is_refused(drive, "node remove n1", "Cannot remove n1")


async def test_the_dashboard_of_an_operator_asks_nothing_that_it_may_not_do(own_world, tmp_path, monkeypatch):
    (here := tmp_path / "here").mkdir()
    monkeypatch.chdir(here)
    await own_world.client.store("a", b"x")
    await own_world.client.store("photos/b", b"x")
    line = (await own_world.client.invite("operator", 600, can="read")).line
    await asyncio.to_thread(join, line, tmp_path / "reader", name="reader")
    source = connected(SystemClock(), str(own_world.node.ready_line["listen"]), str(tmp_path / "reader"))
    async with dashboard(source=source, clock=SystemClock(), size=(160, 36), folders=True) as drive:
        await drive.until(lambda: "a" in drive.app.bridge.keys.entries)
        await is_refused(drive, "rm a", "Delete needs permission to store")
        await is_refused(drive, "free", "Free up needs permission to manage")
        await is_refused(
            drive, f"node drain {(await own_world.client.status()).name}", "Drain needs permission to manage"
        )
        await drive.press("2")
        await is_action_refused(drive, "add", "adding a machine needs permission to manage")
        await drive.press("7")
        for action in ("share_folders", "add_access", "resume_link"):
            await is_action_refused(drive, action, f"{drive.app.label_of(action)} needs permission to manage")
        await drive.press("4")
        await is_action_refused(drive, "share", "Share needs permission to store")
        drive.app.folders.open("photos/")
        await drive.press("m")
        await drive.until(lambda: drive.app.local_pane.folder.path)
        await drive.press("ctrl+s")
        await drive.sees("this direction needs permission to store")
        await drive.press("tab")
        await drive.sees("The sync will retrieve 1 file")
        await drive.press("enter")
        await drive.until((here / "b").exists)


async def test_an_operator_is_not_offered_what_only_a_node_may_do(own_world, tmp_path):
    await own_world.client.store("photos/a", b"x")
    line = (await own_world.client.invite("operator", 600, can="manage")).line
    await asyncio.to_thread(join, line, tmp_path / "manager", name="manager")
    source = connected(SystemClock(), str(own_world.node.ready_line["listen"]), str(tmp_path / "manager"))
    async with dashboard(source=source, clock=SystemClock(), size=(160, 36)) as drive:
        await drive.until(lambda: "photos/a" in drive.app.bridge.keys.entries)
        await drive.press("2", "A", "enter")
        await drive.sees("Run this in a terminal on")
        await drive.press("escape", "4", "G", "L")
        await drive.sees("Share photos/a")
        await drive.press("up", "up")
        await drive.sees("can sign such a URL")


@pytest.mark.parametrize("command", ["copies photos 2", "settings compress on", "layout set {node} --away 1d"])
async def test_a_command_asks_nothing_that_lacks_a_majority(own_world, command):
    await own_world.client.store("photos/a", b"x")
    await own_world.client.change_setting("compress", 0)
    words = command.format(node=(await own_world.join("vault")).node_id.short).split()
    with own_world.without_leader():
        code, shown = await own_world.run(*words)
    assert code and "did not confirm" in shown and "[y/N]" not in shown, shown
