"""The dashboard shows real locked nodes as locked, and unlocks them."""

import asyncio
import os
import shutil
from functools import partial

import pytest

from dfs_core.client import Client, NodeLocked
from dfs_core.local import LocalCluster
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.source import SystemClock
from tests.support.cli import Cli, draw_base_port
from tests.support.fork_server import forked_clusters
from tests.support.waiting_nodes import PASSPHRASE, join_with_autolock, switch_off, waiting_elsewhere
from tests.unit.tui.app_driver import dashboard

pytestmark = [pytest.mark.real_time, pytest.mark.needs("sqlite3mc")]


def attached_to(node):
    clock = SystemClock()
    source = LiveSource(clock, "node", dial=partial(Client.connect, data_dir=node.data_dir))
    return dashboard(source=source, clock=clock, size=(160, 48))


async def test_a_refused_node_has_its_reason_and_is_unlocked_from_the_menu(own_world):
    node = await join_with_autolock(own_world)
    await switch_off(own_world, node)
    async with waiting_elsewhere(node) as waiting, attached_to(own_world.node) as drive:
        await drive.sees("is locked: it asks from 127.0.0.1")
        await drive.press("2", "g", "a")
        assert {"Unlock", "Remove"} <= {item.label for item in drive.menu_items}
        await drive.choose("Unlock")
        assert "another network" in " ".join(drive.text.replace("│", "").split())
        await drive.press("y")
        await drive.until(waiting.done)


@pytest.mark.parametrize("with_sheet", [False, True])
async def test_a_waiting_node_takes_a_secret_that_appears_nowhere(own_world, with_sheet, caplog):
    node = await join_with_autolock(own_world)
    await switch_off(own_world, node)
    sheet = own_world.founded.recovery_sheet
    async with waiting_elsewhere(node) as waiting, attached_to(node) as drive:
        seen = []
        drive.app.bridge.tap = seen.append  # all that is logged or recorded
        await drive.sees("Type or paste the recovery sheet")
        await drive.enter("a marked mistake")
        await drive.sees("the passphrase is wrong")
        if with_sheet:  # the first lines as a terminal without bracketed paste sends them
            first, second, *rest = sheet.splitlines()
            for line in (first, second):
                await drive.enter(line)
                await drive.until(lambda: drive.app.focused.value.endswith(" "))  # ready for the next line
            await drive.paste("\n".join(rest))
        else:
            await drive.type(PASSPHRASE)
        shown = drive.text
        await drive.press("enter")
        await drive.until(waiting.done)
        await own_world.start("n2")
        await drive.sees("nodes 2/2")
        everything = f"{shown} {seen} {drive.app.preferences.saved_state} {caplog.text}"
    assert "marked" not in everything
    assert sheet.splitlines()[-2].strip() not in everything
    assert "does not answer any more" not in everything
    assert "could not be listed" not in everything


async def test_a_sheet_that_replaces_another_is_confirmed_with_its_code(own_world):
    node = await join_with_autolock(own_world)
    await own_world.client.rotate_secret()
    async with attached_to(node) as drive:
        await drive.sees("nodes 2/2")
        await drive.press("E", "v", "c")
        await drive.sees("Test the new sheet")
        await drive.paste(own_world.founded.recovery_sheet)
        await drive.press("enter")
        await drive.sees("lacks secret epoch 2")
        sheet = (await read_recovery_sheet(own_world.client)).text()
        group = sheet.splitlines()[-3].split()[2]
        await drive.press("ctrl+u")
        await drive.paste(sheet.replace(group, group[1:]))
        await drive.press("enter")
        await drive.sees("has 4 letters")
        await drive.enter(group)
        await drive.sees("Confirmed: the recovery sheet")


@pytest.mark.integration
@pytest.mark.needs("linux")
@pytest.mark.parametrize("waits_already", [False, True])
async def test_a_local_cluster_starts_after_its_passphrase(tmp_path, monkeypatch, waits_already):
    memory = f"{os.environ['DFS_KEY_MEMORY']}-local"
    os.mkdir(memory)  # noqa: PTH102
    for name, value in {"DFS_HOME": str(tmp_path), "DFS_MDNS": "off", "DFS_KEY_MEMORY": memory}.items():
        monkeypatch.setenv(name, value)
    cluster, clock = LocalCluster(tmp_path / "local"), SystemClock()
    (tmp_path / "passphrase").write_text(PASSPHRASE)
    secrets = ("--sheet", cluster.root / "recovery-sheet.txt", "--passphrase-file", tmp_path / "passphrase")
    with forked_clusters():
        try:
            (node,) = await cluster.up(1, base_port=draw_base_port())
            await cluster.down()
            await asyncio.to_thread(Cli(tmp_path).ok, "autolock", "on", "--yes", "--data-dir", node.data_dir, *secrets)
            shutil.rmtree(memory)
            if waits_already:
                with pytest.raises(NodeLocked):
                    await cluster.up(1)
            source = LiveSource(clock, "local", cluster=cluster)
            async with dashboard(source=source, clock=clock) as drive:
                await drive.sees("Type or paste the recovery sheet")
                await drive.enter(PASSPHRASE)
                await drive.sees("HEALTHY")
                await source.close(stop_nodes=False)  # waits until the start has ended
                assert source.started_here == (() if waits_already else ("n1",))
        finally:
            await cluster.down()
            shutil.rmtree(memory, ignore_errors=True)
