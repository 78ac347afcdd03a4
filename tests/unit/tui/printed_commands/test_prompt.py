"""Every `:` command that the dashboard prints is accepted and carried out by its command line."""

import re
from unittest.mock import AsyncMock

from dfs_tui.app.command_parser import parse_command
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.nodes import actions as nodes
from dfs_tui.nodes.unlock_actions import approve_unlock
from dfs_tui.peers import actions as peers
from dfs_tui.peers.state import peer_links
from dfs_tui.repair import actions as repair
from dfs_tui.repair.state import WorkerAt, WorkerRequest
from dfs_tui.transfers.download import retrieve_again
from dfs_tui.transfers.state import DownloadRequest
from tests.unit.tui.printed_commands.templates import assert_all_were_run, fixed

KEY = "it's a/key"
# The arguments of the commands that a sentence only names.
ARGUMENTS = {":attach": " demo", ":theme": " nord", ":at": " 1h"}
# Commands that are understood, but have nothing to act on here.
NOTHING_TO_DO = {
    ":open": "retrieved",
    ":redo": "nothing to redo",
    ":text": "Nothing has been copied",
    ":chaos stop": "No chaos run",
    ":node unlock n2": "No node is waiting",
}


async def _repeating_commands(drive, directory):
    """Act in the dashboard, and return the commands that it shows for these actions."""
    bridge = drive.app.bridge
    for key in (KEY, "gone"):
        drive.cluster.hold(key, 1, "")
    drive.answer(allow_unlock=AsyncMock())
    for action in (
        bridge.files.verify([KEY]),
        bridge.files.set_copies(KEY, 2),
        bridge.files.move_or_copy({"b c": (KEY, [KEY])}, moves=False),
        bridge.files.remove(["gone"]),
        repair.limit_repair(bridge, 1 << 20),
        repair.scrub(bridge, [("n1", "n1")], everywhere=False),
        repair.set_workers(bridge, WorkerRequest("pause", "scrub", "n1"), [WorkerAt("n1", "n1", "scrub")]),
        peers.disconnect(bridge, peer_links(bridge.view)[0]),
        approve_unlock(bridge, "n2", "n2"),
        nodes.run_node(bridge, "kill", "n5"),
        nodes.run_node(bridge, "start", "n5"),
    ):
        task = drive.app.run_worker(action)
        await drive.until(lambda task=task: task.is_finished)
    bridge.source.remove = AsyncMock()  # the command is repeated for the same node
    await drive.command("node remove n4")
    await drive.sees("Remove n4?")
    await drive.enter("n4")
    drive.cluster.hold("gone", 1, "")
    bridge.source.refresh()
    await drive.pass_time(5)
    shown = [entry.again for entry in bridge.activity.entries.values() if entry.again != ":node start n5"]
    await drive.command("chaos 30s 7")
    shown += re.findall(r"'(:chaos \w+ \d+)'", drive.text)
    await drive.press("escape")
    return [*shown, retrieve_again(DownloadRequest(KEY, 1, f"{directory}/"))]


async def test_every_command_for_the_prompt_runs(drive, tmp_path, monkeypatch):
    """Takes seconds: it runs about thirty commands, most of which open a dialog."""
    attached, warnings = [], []

    async def attach(location):  # the demo would start five nodes
        attached.append(location)

    lines = [*await _repeating_commands(drive, tmp_path), *fixed("prompt")]
    monkeypatch.setattr(drive.app.clusters, "attach", attach)
    monkeypatch.setattr(
        drive.app.status, "show_message", lambda text, level=Level.INFO: level is Level.INFO or warnings.append(text)
    )
    for line in lines:
        await drive.app.commands.execute(parse_command(line + ARGUMENTS.get(line, "")))
        await drive.pass_time(1)
        expected = "already running" if line.startswith(":up") else NOTHING_TO_DO.get(line)
        assert [text for text in warnings if not expected or expected not in text] == [], line
        warnings.clear()
        await drive.press("escape")
    assert attached == ["demo"]
    assert_all_were_run("prompt", lines)
