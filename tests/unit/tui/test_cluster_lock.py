"""The dashboard locks three real machines, continues after an interruption, and takes the proof of a later sheet."""

import shlex
import sys
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from dfs_core import reader
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.errors import NotAllowed, Refused
from dfs_core.local import recovery_sheet_builder
from dfs_core.local.lock_sheet import new_lock_sheet
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_core.local.run_modes import RunMode
from dfs_tui.app.dashboard import DfsApp
from dfs_tui.app.terminal_commands import TerminalCommands
from dfs_tui.cluster.core_command import Outcome
from dfs_tui.own_node.commands import Way
from dfs_tui.own_node.setup_dialog import SetupDialog
from dfs_tui.widgets.cells import UNICODE
from tests.support.locking_owner import NAMES, lock, lock_partly, opened_by, three_machines
from tests.support.virtual_time import advance_until
from tests.unit.tui.dialog_host import shown
from tests.unit.tui.real_node import dashboard_of, dialog_text

pytestmark = [pytest.mark.real_time, pytest.mark.slow, pytest.mark.needs("sqlite3mc")]


async def reads(drive, words):
    await drive.until(lambda: words in dialog_text(drive), what=repr(words))


async def give(drive, text):
    await drive.clear()
    await drive.paste(text)
    await drive.press("enter")


async def test_to_do_leads_through_the_locking_and_the_new_secret_is_only_on_paper(own_world, monkeypatch, caplog):
    world, machines = own_world, await three_machines(own_world)
    monkeypatch.setattr(DfsApp, "suspend", lambda _: nullcontext())
    paper, stick = world.place / "paper", world.place / "stick"
    stick.mkdir()
    printer = shlex.join([sys.executable, "-c", f"open({str(paper)!r}, 'w').write(open(0).read())"])
    other = await new_lock_sheet(world.client)
    async with dashboard_of(world) as drive:
        seen = []
        drive.app.bridge.tap = seen.append  # all that is logged or recorded
        await drive.sees("To do: lock the cluster")
        await drive.press("C", "enter")
        await reads(drive, "ALL FILES ARE LOST")
        await drive.press("enter")
        await drive.sees("The new recovery sheet")
        await drive.press("c", "s")  # there is no going on before the sheet has left
        await drive.sees("Save the sheet on a USB stick")
        assert drive.app.focused.value == ""
        await drive.enter(str(Path.home()))
        await reads(drive, "on the file system of the home directory")
        await drive.press("escape", "p")
        await drive.enter(other.text().split("\n", len(other.heading()))[-1].replace("\n", " "))
        await reads(drive, "takes no sheet")
        await drive.enter(f"| {printer}", instead=True)
        await reads(drive, "The sheet was given to")
        await drive.press("enter")
        await drive.enter(str(stick))
        await drive.sees("YOUR COPY")
        await give(drive, other.code())
        await reads(drive, "not the sheet that was just made")
        assert (await world.client.status()).cluster_lock.state == "none"
        group = paper.read_text().splitlines()[-2].split()[2]
        await give(drive, paper.read_text().replace(group, group[1:]))
        await reads(drive, "has 4 letters")
        await drive.enter(group)
        await reads(drive, "is not encrypted yet")
        await reads(drive, "add a heartbeat")
        await drive.press("enter")
        await drive.sees("Send a heartbeat")
        await drive.press("escape", "escape", "2")
        await drive.sees("a thief gets: only synced folders, unless another machine is taken")
        everything = f"{seen} {drive.app.preferences.saved_state} {caplog.text}"
    sheet = RecoverySheet.parse(paper.read_text())
    assert opened_by(machines, sheet) == set(NAMES)
    assert {each.name for each in stick.iterdir()} == set(reader.FILE_NAMES)
    assert not [*Path.home().glob("recovery-sheet*")]
    for secret in (sheet.code()[-40:], paper.read_text().splitlines()[-2].strip(), "dfsr1"):
        assert secret not in everything


async def test_a_new_sheet_is_withdrawn_once_the_cluster_is_locked_with_another(own_world):
    await three_machines(own_world)
    other = await new_lock_sheet(own_world.client)
    async with dashboard_of(own_world) as drive:
        await drive.sees("To do: lock the cluster")
        await drive.press("C", "enter")
        await reads(drive, "ALL FILES ARE LOST")
        await drive.press("enter")
        await drive.sees("The new recovery sheet")
        await drive.press("v")
        await lock(own_world)
        await reads(drive, "Destroy any copy of the sheet that this dashboard has made")
        assert "Print" not in drive.text
    with pytest.raises(Refused, match="do not rely on this sheet"):
        await own_world.client.prove_sheet(other.code())


async def test_an_interrupted_locking_goes_on_and_a_rotated_sheet_is_proved(own_world):
    world, machines = own_world, await three_machines(own_world)
    other = await new_lock_sheet(world.client)
    sheet = await lock_partly(world, wait_s=0)
    async with dashboard_of(world) as drive:
        await drive.sees("the locking of the cluster is not finished")
        await drive.sees("nodes 3/3")
        await drive.press("E")
        await reads(drive, "which only you have")
        await drive.press("escape", "C", "enter")
        await give(drive, other.code())
        await reads(drive, "begun with another sheet")
        await give(drive, sheet.text())
        await reads(drive, "The cluster is locked")
        assert "Renew the reader" in drive.text
        await drive.press("escape")
        assert opened_by(machines, sheet) == set(NAMES)

        await world.client.rotate_secret()
        rotated = await read_recovery_sheet(world.client)
        await drive.until(lambda: getattr(drive.app.bridge.view.reference, "secret_epoch", 0) == 3)
        await drive.press("E", "s")
        await drive.sees("Save the sheet on a USB stick")
        assert drive.app.focused.value == ""
        await drive.press("escape", "E", "v", "c")
        await give(drive, sheet.text())
        await reads(drive, "out of date")
        await give(drive, rotated.text())
        await drive.sees("This sheet opens every node")
        await drive.until(lambda: not opened_by(machines, sheet))
        assert opened_by(machines, rotated) == set(NAMES)


async def test_a_sheet_that_only_root_may_read_comes_through_a_pipe_and_names_the_vaults(own_world, monkeypatch):
    await own_world.join("vault")
    expected = await read_recovery_sheet(own_world.client)

    async def run_without_sudo(_, command, *, capture, pause):
        assert command.sudo
        return Outcome(*await own_world.run(*command.arguments))

    monkeypatch.setattr(TerminalCommands, "is_system_node", True)
    monkeypatch.setattr(TerminalCommands, "hand_over", run_without_sudo)
    monkeypatch.setattr(recovery_sheet_builder, "read_recovery_sheet", AsyncMock(side_effect=NotAllowed("only root")))
    async with dashboard_of(own_world) as drive:
        sheet = await drive.app.sheet.read(drive.app.bridge)
    assert sheet.vaults
    assert sheet.text() == expected.text()


async def test_a_locked_cluster_in_the_forms_that_join_and_remove(own_world):
    world, machines = own_world, await three_machines(own_world)
    await lock(world)
    invitation, setups = await world.node.invite("full", 600), []

    async def create(setup):
        setups.append(setup.options)
        return "not this time"

    def form():
        places = {RunMode.BACKGROUND: world.place / "new"}
        return SetupDialog("Join", Way.JOIN, places, create, UNICODE, invitation=invitation, leaves_practice=False)

    async with shown(form, (80, 24)) as dialog:
        await dialog.press("tab", "x", "enter")
        await dialog.sees("not this time")
        await dialog.press("ctrl+t", "enter")
        await advance_until(lambda: len(setups) == 2)
    assert setups == [["--name=x"], ["--name=x", "--no-autolock"]]

    third = machines.node("n3")
    await world.end(third)
    await world.client.remove_member(str(third.node_id), force=True)
    async with dashboard_of(world) as drive:
        await drive.sees("nodes 2/2")
        await drive.press("2", "G")
        if "(here)" in next(line for line in drive.text.splitlines() if "▸" in line and "● up" in line):
            await drive.press("g")
        await drive.act("Remove")
        await reads(drive, "is the last keeper")
        assert "It is stolen" in drive.text
        await drive.choose("Turn off a lock")
        await reads(drive, "autolock off")
