"""The dialog Alerts on real nodes."""

import logging

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from dfs_core.server.alerts import delivery
from dfs_core.util.format import format_wall
from dfs_tui.app.dashboard import DfsApp
from dfs_tui.app.terminal_commands import TerminalCommands
from dfs_tui.cluster.core_command import Outcome
from tests.unit.tui.real_node import dashboard_of, dialog_text

SECRET = "hunter2"


async def choose_kind(drive, kind):
    await drive.command("alerts")
    await drive.sees("Add a receiver")
    await drive.press("A")
    await drive.choose(kind)


@pytest.mark.parametrize("kind", ["webhook", "ntfy"])
async def test_a_receiver_is_added_tested_and_removed_without_a_record_of_its_url(own_world, kind, caplog, monkeypatch):
    caplog.set_level(logging.DEBUG, "dfs_core")
    paths = []

    async def receive(request):
        paths.append(request.path)
        return web.Response(status=200 if len(paths) == 1 else 503)

    async with RawTestServer(receive) as server, dashboard_of(own_world) as drive:
        url = f"http://127.0.0.1:{server.port}/"
        monkeypatch.setattr(delivery, "NTFY", url)  # not even a failing test may reach the public server
        recorded = []
        drive.app.bridge.tap = recorded.append
        await choose_kind(drive, kind)
        await drive.enter(f"x/{SECRET}")
        await drive.sees("Adding the receiver failed")
        assert SECRET not in drive.app.export_screenshot()
        await drive.pass_time(1)  # until keys no longer wait for the check
        await drive.enter(url + SECRET, instead=True)
        await drive.sees("enter sends a test")
        await drive.press("enter")
        await drive.until(lambda: "A test alert was sent" in dialog_text(drive))
        await drive.press("enter")
        await drive.until(lambda: "HTTP status 503" in dialog_text(drive))
        assert paths == [f"/{SECRET}"] * 2
        await drive.press("delete", "y")
        await drive.sees("There is no receiver")
        assert not (await own_world.client.alerts()).receivers
        assert f"alerts add {kind} -" in repr(recorded)
        assert SECRET not in repr([recorded, caplog.text, drive.app.preferences.saved_state])


async def test_a_problem_shows_its_start_and_is_muted_in_to_do_and_unmuted_in_alerts(own_world):
    client = own_world.client
    await client.add_alert("mail", "true")
    await client.set_worker("audit", "pause")
    (problem,) = [each for each in (await client.status()).problems if each.kind == "worker_paused"]
    async with dashboard_of(own_world) as drive:
        await drive.press("C")
        await drive.click("audit is paused")
        assert f"is paused (since {format_wall(problem.since_ms)})" in dialog_text(drive)
        await drive.press("m")
        await drive.choose("For a day")
        await drive.sees("worker_paused is muted until")
        (mute,) = (await client.alerts()).muted
        assert round((mute.until_ms - problem.since_ms) / 3_600_000) == 24
        await drive.command("alerts")
        await drive.sees("muted: worker_paused")
        await drive.press("down", "delete")
        await drive.sees("no longer muted")
        assert (await client.alerts()).muted == []


async def test_a_heartbeat_is_added_and_does_not_count_as_a_receiver_of_alerts(own_world):
    async with dashboard_of(own_world) as drive:
        await choose_kind(drive, "heartbeat")
        await drive.enter("http://127.0.0.1:9/ping")
        await drive.sees("enter sends a test")
        assert "nobody is told" in dialog_text(drive)
        assert [each.kind for each in (await own_world.client.alerts()).receivers] == ["heartbeat"]


@pytest.mark.real_time
async def test_mail_on_the_system_node_is_added_by_root_with_the_address_in_a_pipe(own_world, monkeypatch):
    async def run_without_sudo(_, command, *, stdin, pause):
        assert command.sudo
        assert SECRET not in repr(command)
        return Outcome(*await own_world.run(*command.arguments, given=stdin))

    monkeypatch.setattr(TerminalCommands, "is_system_node", True)
    monkeypatch.setattr(TerminalCommands, "hand_over", run_without_sudo)
    async with dashboard_of(own_world) as drive:
        await choose_kind(drive, "mail")
        await drive.enter(f"true {SECRET}")
        await drive.sees("The receiver was added")
        await drive.press("enter")
        await drive.sees("A test alert was sent to true")


async def test_a_browser_cannot_make_the_node_run_a_mail_command(own_world, monkeypatch):
    async with dashboard_of(own_world) as drive:
        monkeypatch.setattr(DfsApp, "is_web", True)
        await choose_kind(drive, "mail")
        assert "Copy the command" in dialog_text(drive)


async def test_read_only_lists_the_receivers_and_shows_the_commands(own_world):
    receiver = await own_world.client.add_alert("mail", "true")
    commands = {"enter": f"test {receiver.id}", "delete": f"remove {receiver.id}", "A enter": "add ntfy -"}
    async with dashboard_of(own_world, read_only=True) as drive:
        await drive.command("alerts")
        await drive.sees(receiver.id)
        for keys, command in commands.items():
            await drive.press(*keys.split())
            assert f"$ dfs-core alerts {command}" in dialog_text(drive)
            await drive.press("y")
        assert (await own_world.client.alerts()).receivers == [receiver]
