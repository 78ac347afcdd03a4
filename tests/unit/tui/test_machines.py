"""Machines are added, replaced and removed in the dashboard of real nodes, at 80x24."""

import asyncio
import os
import re
from contextlib import asynccontextmanager, nullcontext
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from dfs_core.client import LayoutPreviewed
from dfs_core.server.creation.cluster_join import join
from dfs_tui.app.terminal_commands import TerminalCommands
from dfs_tui.cluster.connect import attached, connected
from dfs_tui.cluster.core_command import Outcome
from dfs_tui.cluster.events import NodeReported
from dfs_tui.cluster.known_clusters import JOINED_LABEL
from dfs_tui.cluster.source import SystemClock
from dfs_tui.nodes.state import node_rows
from tests.support.virtual_time import advance, advance_until
from tests.unit.tui.app_driver import dashboard
from tests.world import GIB


@asynccontextmanager
async def dashboard_of(node):
    clock = SystemClock()
    source = attached(clock, control=str(node.ready_line["control"]))
    async with dashboard(source=source, clock=clock, size=(80, 24)) as drive:
        yield drive


def dialog_text(drive):
    return " ".join(" ".join(line[4:76] for line in drive.text.splitlines()).split())


async def copied_invitation(drive):
    await drive.sees("dfs1-")
    await drive.press("c")
    return drive.app.clipboard


async def use(world, invitation, name):
    await asyncio.to_thread(join, invitation, world.place / name, listen="127.0.0.1:0", capacity=GIB, name=name)


async def three_nodes(world):
    """Add nas and pi, store a file, and return the two nodes."""
    others = [await world.join("full", name=name) for name in ("nas", "pi")]
    await advance_until(lambda: len(world.node.voters) == 3)
    await world.client.change_setting("copies", 3)
    await world.client.store("a", os.urandom(1 << 20))
    return others


async def say_not_stolen(drive, name):
    await drive.sees(f"May somebody else have {name}?")
    await drive.press("enter")  # it gives no answer
    await drive.choose("Destroyed, or with me")


async def test_a_dead_machine_is_replaced_and_the_invitation_is_kept_nowhere(own_world, caplog):
    caplog.set_level("DEBUG")
    nas, pi = await three_nodes(own_world)
    async with dashboard_of(own_world.node) as drive:
        events = []
        drive.app.bridge.tap = events.append  # all that is logged or recorded
        assert "A Add machine" in drive.text
        await drive.press("A", "enter")
        invitation = await copied_invitation(drive)
        assert invitation in dialog_text(drive).replace(" ", "")
        screenshot = drive.app.export_screenshot()
        await use(own_world, invitation, "attic")
        await advance(20)
        await drive.sees("▲ attic is joining")
        assert "down" not in drive.text
        assert [peer.name for peer in (await nas.status()).peers if peer.joining] == ["attic"]
        await own_world.end(pi)
        await own_world.start("attic")
        await drive.sees("It is filling")
        own_world.resume("resync")
        await drive.sees("It holds its share")
        await drive.press("enter")
        await say_not_stolen(drive, "pi")
        await drive.sees("Remove pi?")
        assert "it is refused if it ever comes back. Keep its disk until the cluster is HEALTHY" in dialog_text(drive)
        assert "erase it before you give it away" in dialog_text(drive)
        await drive.enter("pi")
        await drive.sees("Removed pi permanently")
        await drive.sees("nodes 3/3")
        assert invitation[5:40] not in f"{screenshot} {events} {drive.app.preferences.saved_state} {caplog.text}"


async def test_a_leader_of_three_is_removed_right_after_its_death(own_world):
    nas, _ = await three_nodes(own_world)
    await own_world.client.rename_node(str(own_world.node.node_id), "desk")
    async with dashboard_of(nas) as drive:
        await drive.sees("desk ★")
        await own_world.stop(own_world.node)
        await drive.command("node remove desk")
        await say_not_stolen(drive, "desk")
        await drive.sees("Remove desk?")
        assert "cannot tell" not in drive.text
        await drive.enter("desk")
        await drive.sees("Removed desk permanently")


async def test_a_removal_is_offered_only_once_the_copies_are_counted(own_world):
    await three_nodes(own_world)
    own_world.changes[LayoutPreviewed] = lambda found: replace(found, lost_unknown="still counting")
    async with dashboard_of(own_world.node) as drive:
        await drive.command("node remove pi")
        await drive.sees("It is not known yet which files")
        await drive.press("enter")
        await advance(2)
        own_world.calm()
        await drive.sees("Remove pi?")


async def test_a_removal_that_would_be_refused_offers_the_remedy_or_force(own_world):
    _, pi = await three_nodes(own_world)
    await own_world.client.change_setting("copies", 1)
    await own_world.client.store("single", os.urandom(4 << 20))
    async with dashboard_of(own_world.node) as drive:
        await drive.command(f"node remove {own_world.node.node_id}")
        await drive.sees("Run this in a terminal on nas")
        await drive.press("escape")
        await drive.command("node remove pi")
        await drive.sees("pi cannot be removed yet")
        await drive.sees("Drain it first")  # the answers come last, so the whole dialog is on screen
        assert "dfs-core" not in dialog_text(drive)
        await drive.press("enter")
        await drive.sees("Drain pi?")
        await drive.press("y")
        await drive.sees("◐ draining")
        await own_world.end(pi)
        await drive.sees("nodes 2/3")
        await drive.command("node undrain pi")
        await drive.sees("Stop draining pi?")
        await drive.press("y")
        await drive.command("node remove pi")
        await drive.sees("pi cannot be removed yet")
        await drive.press("tab", "y")
        await say_not_stolen(drive, "pi")
        assert "This is forced" in drive.text
        assert "single" in drive.text
        await drive.enter("pi")
        await drive.sees("Removed pi permanently")


@pytest.mark.parametrize(("steps", "role"), [(1, "vault"), (2, "witness"), (3, "operator"), (4, "operator")])
async def test_the_other_roles_join(own_world, steps, role):
    async with dashboard_of(own_world.node) as drive:
        await drive.press("A", *["down"] * steps, "enter")
        if steps == 3:
            await drive.press("enter", "*", "enter")  # the empty field makes no invitation
        assert f"Add a machine: {role}" in drive.text
        await use(own_world, await copied_invitation(drive), "attic")
        if role != "operator":
            await own_world.start("attic")
        await drive.sees("attic has joined")
        await drive.press("escape", "2")
        if role == "operator":
            await drive.until(lambda: drive.app.bridge.view.operators)
            await drive.act("Operators")
            await drive.sees("can store" if steps == 3 else "can manage")
            await drive.press("enter")
            await drive.sees("May somebody else have attic?")
            await drive.choose("Somebody may have it")
            assert "Remove attic?" in drive.text
            assert "--stolen" in drive.text
        else:
            assert {row.role: row.autolock for row in node_rows(drive.app.bridge.view)} == {"full": "off", "vault": ""}


@pytest.mark.real_time
async def test_the_system_node_invites_with_sudo_also_after_a_failure_or_the_expiry(own_world, monkeypatch):
    attempts = [None, ("--expires", "1s"), ()]

    async def hand_over(_, command, *, capture, pause):
        assert command.sudo
        assert capture
        if (options := attempts.pop(0)) is None:
            return Outcome(1)
        code, output = await own_world.run(*command.arguments, *options)
        return Outcome(code, output.splitlines()[-1])

    monkeypatch.setattr(TerminalCommands, "is_system_node", True)
    monkeypatch.setattr(TerminalCommands, "hand_over", hand_over)
    async with dashboard_of(own_world.node) as drive:
        await drive.press("A", "enter")
        await drive.sees("No invitation was made")
        await drive.press("enter")
        await drive.sees("The invitation has expired")
        await drive.press("enter")
        await use(own_world, await copied_invitation(drive), "attic")
        await drive.sees("attic is joining")
        await drive.press("escape")
        monkeypatch.setattr(TerminalCommands, "can_hand_over", False)
        await drive.press("A", "enter")
        assert "$ sudo dfs-core invite --role full" in drive.text


@asynccontextmanager
async def operator_dashboard(world, node):
    """Yield the dashboard of the operator "laptop", which is connected through `node`."""
    folder = world.place / "laptop"
    await asyncio.to_thread(join, await world.node.invite("operator", 600.0, "manage"), folder, name="laptop")
    await advance(2)
    source = connected(SystemClock(), str(node.ready_line["listen"]), str(folder), JOINED_LABEL)
    async with dashboard(source=source, clock=SystemClock(), size=(80, 24)) as drive:
        yield drive


async def test_an_operator_removes_the_node_that_it_is_connected_through(own_world):
    _, pi = await three_nodes(own_world)
    async with operator_dashboard(own_world, pi) as drive:
        await drive.sees("dfs ▸ laptop (operator)")
        await drive.command("node remove pi")
        await drive.sees("Remove pi?")
        await drive.enter("pi")
        await drive.sees("Removed pi permanently")
        await own_world.end(pi)  # as its process would
        await drive.sees("nodes 2/2")


async def test_this_machine_is_named_and_actions_open_for_it_until_another_is_chosen(own_world):
    await own_world.client.rename_node(str(own_world.node.node_id), "desk")
    async with dashboard_of(await own_world.join("full", name="pi")) as drive:
        await drive.sees("dfs ▸ pi (this machine)")
        assert re.search("[━─╰┗] this machine [━─╯┛]", drive.text)
        for view in ("1", "2", "7"):
            await drive.press(view)
            drive.app.perform("autolock")
            await drive.sees("Autolock of pi")
            await drive.press("escape")
        await drive.press("2", "g")
        assert "pi (here)" in drive.text
        await drive.press("1")
        await drive.act("Rename node")
        await drive.sees("Rename desk")
        await drive.enter("PI")
        await drive.sees("another member is called")
        await drive.enter("nas", instead=True)
        await drive.sees("Renamed desk to nas")
    assert (await own_world.client.status()).name == "nas"


async def test_a_vault_offers_no_files(own_world):
    async with dashboard_of(await own_world.join("vault")) as drive:
        await drive.pass_time(3)
        assert "A vault keeps encrypted copies" in drive.message
        assert "s Store" not in drive.text


async def test_a_disk_is_replaced_in_one_pass_and_doctor_fits_on_the_screen(own_world, monkeypatch):
    async def run_in_this_process(*arguments, **_):
        code, output = await own_world.run(*arguments, node=nas)
        return Mock(communicate=AsyncMock(return_value=(output.encode(), None)), wait=AsyncMock(return_value=code))

    monkeypatch.setattr(asyncio, "create_subprocess_exec", run_in_this_process)
    monkeypatch.setattr("dfs_tui.app.terminal_commands.lent_terminal", lambda *_, **__: nullcontext(terminal))
    monkeypatch.setattr(TerminalCommands, "argv_of", lambda _, command: command.arguments)
    terminal = Mock(wait_for_enter=AsyncMock())
    new = own_world.place / "new disk"
    own_world.on_disk.add("n2")
    nas = await own_world.join("full")
    async with dashboard_of(nas) as drive:
        await drive.act("Disks")
        await drive.press("G", "enter")
        await drive.enter(str(new))
        await drive.sees("Replace a disk of")
        await drive.press("enter")
        await drive.sees("Remove a disk from")
        assert "keep this disk" in dialog_text(drive)
        assert str(new) in [disk.path for peer in (await nas.status()).peers for disk in peer.disks]
        await drive.press("escape")
        await drive.act("Doctor")
        await drive.press("enter")
        await drive.sees("esc closes")
        marks = re.findall(r"\b(WRONG|note|ok) ", drive.text)
        assert marks[0] != "ok"
        assert marks == sorted(marks)


async def test_the_upgrade_names_the_older_machine_and_the_command(own_world):
    await own_world.join("full", name="pi")
    async with dashboard_of(own_world.node) as drive:
        report = drive.app.bridge.view.reference
        peers = [replace(peer, version="0.9.0") if peer.name == "pi" else peer for peer in report.peers]
        drive.app.bridge.receive(NodeReported(drive.app.bridge.view.reference_link, replace(report, peers=peers)))
        drive.app.bridge.pump()
        drive.app.upkeep.show_upgrade()
        await drive.sees("Upgrade pi")
        assert "sudo apt install" in dialog_text(drive)
        assert "$ dfs-core service restart" in drive.text
