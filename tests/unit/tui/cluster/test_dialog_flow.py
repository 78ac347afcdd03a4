"""Dialogs: updates behind them, the cluster that an answer applies to, and keys typed when one opens late."""

import asyncio
from unittest import mock

import pytest

import dfs_tui.cluster.controller_base as controller_module
from dfs_tui.transfers import open_with
from dfs_tui.widgets import format as fmt
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.generated.source import GeneratedClient


async def test_the_lists_and_the_clock_go_on_behind_a_question(drive):
    await drive.press("j", "j", "ctrl+k")
    await drive.sees("Kill n3?")
    await drive.press("enter")
    assert "Enter does not confirm this: press x" in drive.text
    drive.cluster.kill("n1")
    await drive.sees("nodes 4/5")
    drive.cluster.add()
    await drive.pass_time(2.0)
    await drive.until(lambda: fmt.clock(drive.clock.wall()) in drive.text)
    await drive.press("y")
    await drive.until(lambda: drive.cluster.nodes["n3"].state == "killed")
    assert drive.cluster.nodes["n2"].state == "running"


async def test_an_answer_changes_nothing_in_a_cluster_that_was_attached_meanwhile(drive):
    copy = drive.offer(seed=7, nodes=5, keys=40)
    await drive.press("4", "delete")
    await drive.sees("Delete this file?")
    await drive.app.clusters.switch("second")
    await drive.press("y")
    await drive.sees("Nothing was done, because the dashboard has switched to another cluster.")
    assert len(copy.keys) == len(drive.cluster.keys) == 40


async def test_the_second_of_two_nodes_is_drained_in_the_cluster_of_the_first(monkeypatch):
    change_layout, may_go = GeneratedClient.change_layout, asyncio.Event()

    async def slowly(client, *arguments):
        await may_go.wait()
        return await change_layout(client, *arguments)

    monkeypatch.setattr(GeneratedClient, "change_layout", slowly)
    async with dashboard() as drive:
        copy = drive.offer(seed=7, nodes=5, keys=40)
        await drive.press("2", "space", "space", "D")
        await drive.sees("Drain n1 and n2?")
        await drive.press("y")
        await drive.app.clusters.switch("second")
        may_go.set()
        await drive.until(lambda: drive.cluster.nodes["n2"].draining)
        assert not any(node.draining for node in copy.nodes.values())


@pytest.fixture
def held(monkeypatch):
    """Previews, histories and looks at opened files take until this is set."""
    may_go = asyncio.Event()

    def late(known):
        async def answer(*arguments, **named):
            await may_go.wait()
            return await known(*arguments, **named)

        return answer

    monkeypatch.setattr(GeneratedClient, "preview_layout", late(GeneratedClient.preview_layout))
    monkeypatch.setattr(GeneratedClient, "page_history", late(GeneratedClient.page_history))
    monkeypatch.setattr(open_with, "may_run", late(mock.AsyncMock(return_value=True)))
    monkeypatch.setattr(open_with, "why_unavailable", lambda: "")
    return may_go


FIELD, COMMAND = ("slash", "d", "o"), ("j",)


@pytest.mark.parametrize(
    ("typed", "view", "key", "said"),
    [
        (FIELD, "2", "D", '"Drain n1?" did not open, because you'),
        (COMMAND, "2", "a G enter", "Remove n1?"),
        (FIELD, "4", "H", "History of"),
        (COMMAND, "4", "l", "':open' to confirm"),
    ],
)
async def test_a_question_does_not_open_while_something_else_is_typed(typed, view, key, said, held, drive):
    await drive.press(view, *key.split(), *typed)
    held.set()
    await drive.until(lambda: any(said in line.text for line in drive.app.bridge.log.lines.values()))
    assert len(drive.app.screen_stack) == 1


async def test_a_letter_that_was_on_its_way_does_not_answer_a_late_question(held, drive):
    await drive.press("2", "D")
    await drive.pass_time(1.0)
    held.set()
    await drive.look()
    assert "Drain n1?" in drive.text
    await drive.press("y")
    assert "Drain n1?" in drive.text
    await drive.pass_time(controller_module.REACTION_S)
    await drive.press("y")
    await drive.until(lambda: drive.cluster.nodes["n1"].draining)


async def test_a_command_for_a_cluster_that_was_left_is_kept_in_the_history(tmp_path):
    async with dashboard(state=tmp_path / "state.json") as drive:
        copy = drive.offer(seed=7, nodes=5, keys=40)
        await drive.press("colon")
        await drive.type("node kill n3")
        await drive.app.clusters.switch("second")
        await drive.press("enter")
        await drive.sees("Nothing was done, because the dashboard has switched to another cluster.")
        await drive.press("colon", "up")
        assert "node kill n3" in drive.text
        assert copy.nodes["n3"].state == "running"
