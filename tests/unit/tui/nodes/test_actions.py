"""Nodes are added, started, stopped, drained and removed."""

import asyncio
from unittest import mock

from dfs_core.client import MemberChange
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.events import LocalNodesListed
from dfs_tui.cluster.shared_value_types import LocalNode, NewNode, NodeProposal, ProcessState
from dfs_tui.cluster.source import SourceError
from dfs_tui.nodes import actions
from dfs_tui.nodes.new_node_form import AddRequested
from dfs_tui.nodes.state import node_rows
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedSource
from tests.unit.tui.values import preview_of
from tests.unit.tui.worlds import PinnedClock, notes


async def test_a_node_is_killed_after_a_question_that_names_it_and_the_timeline_opens(drive):
    await drive.press("j", "j", "ctrl+k")
    assert "Kill n3?" in drive.text
    assert "as in a crash" in drive.text
    await drive.press("enter")
    assert drive.cluster.nodes["n3"].state is ProcessState.RUNNING, "enter is no answer"
    await drive.press("y")
    await drive.sees("✖ killed")
    await drive.sees("DEGRADED")
    assert "nodes 4/5" in drive.text
    await drive.until(lambda: "HEALTHY" in drive.text, seconds=1.0)
    await drive.press("S")
    await drive.sees("◌ starting")
    await drive.sees("nodes 5/5")


async def test_the_question_about_killing_offers_to_drain_the_nodes_that_it_names(drive):
    drive.cluster.kill("n3")
    await drive.sees("✖ killed")
    await drive.press("2")
    drive.app.bridge.row_marks["nodes"].mark(("n2", "n3"))
    await drive.press("ctrl+k")
    assert "Kill n2?" in drive.text
    assert "d Drain it instead" in drive.text
    await drive.press("tab", "enter")
    await drive.sees("Drain n2?")
    assert drive.cluster.nodes["n2"].state is ProcessState.RUNNING


async def test_a_node_is_restarted_or_stopped_cleanly_and_a_disabled_action_says_why(drive):
    await drive.press("S")
    assert "n1 is already running" in drive.message
    await drive.act("Restart")
    await drive.press("y")
    await drive.sees("◐ stopping")
    await drive.sees("nodes 5/5")
    await drive.press("2", "t")
    assert drive.app.pane.part == "timeline", "t is harmless in every view"
    await drive.press("2")
    await drive.act("Stop")
    await drive.press("y")
    await drive.sees("◐ stopping")
    await drive.sees("○ stopped")
    await drive.press("ctrl+k")
    assert "n1 is not running" in drive.message
    await drive.press("a")
    offered = {item.label for item in drive.menu_items}
    assert "Start" in offered and not {"Stop", "Kill"} & offered


async def test_only_nodes_of_the_local_cluster_can_be_killed(drive, monkeypatch):
    monkeypatch.setattr(drive.cluster, "local_nodes", lambda: LocalNodesListed(()))
    drive.app.bridge.receive(drive.cluster.local_nodes())
    await drive.look()
    await drive.press("ctrl+k")
    assert "is not in the local cluster: kill it where it runs" in drive.message


async def test_a_node_is_added_as_given_in_the_dialog_or_the_command(drive):
    await drive.press("A")
    assert "Add a node on this machine" in drive.text
    await drive.press("enter")
    await drive.sees("joining")
    await drive.sees("joined, starting")
    await drive.sees("nodes 6/6")
    await drive.command("node add tea --port 7421")
    await drive.sees("dfs-core local add --name tea --port 7421")
    await drive.press("tab", "tab", "tab")
    await drive.enter("5G")
    await drive.sees("nodes 7/7")
    assert drive.cluster.nodes["tea"].listen == "127.0.0.1:7421"
    await drive.press("at")
    await drive.sees("dfs-core local add")


async def test_a_node_that_could_not_be_created_can_be_discarded_or_edited_and_retried(drive):
    failed = LocalNode("tea", "", ProcessState.FAILED, error="port 7421 is taken", wish=NewNode("tea", port=7421))
    here = drive.cluster.local_nodes().nodes
    drive.app.bridge.receive(LocalNodesListed((*here, failed)))
    await drive.look()
    assert "✖ not made" in drive.text
    assert "A edits it: port 7421 is taken" in drive.text
    assert "nodes 5/5" in drive.text and "10 of 10 connections" in drive.text, "it is no node of the cluster"
    assert all(row.name != "tea" for row in node_rows(drive.app.bridge.view) if row.node), "chaos would not kill it"
    await drive.press("g", "S")
    assert "tea was never created: press A to edit" in drive.message
    await drive.press("a")
    assert "Try again" in drive.text
    await drive.press("escape", "enter")
    assert "✖ port 7421 is taken" in drive.text
    assert "dfs-core local add --name tea --port 7421" in drive.text
    drive.app.bridge.source.remove = forget = mock.AsyncMock()
    await drive.press("escape")
    await drive.act("Discard")
    await drive.sees("Discarded tea: it was never created")
    assert forget.await_args.args == ("tea",)
    await drive.press("2", "g", "A")
    assert "✖ port 7421 is taken" in drive.text
    await drive.press("enter")
    await drive.sees("nodes 6/6")


async def test_with_all_nodes_down_the_dashboard_shows_the_next_step():
    async with dashboard(nodes=2) as drive:
        for name in ("n1", "n2"):
            drive.cluster.kill(name)
        await drive.pass_time(1.0)
        assert "STOPPED" in drive.text
        assert "S starts n1." in drive.message
        await drive.press("S")
        await drive.sees("nodes 1/2")


async def test_the_end_of_a_nodes_log_is_shown_even_if_it_comes_late_and_can_be_reloaded(monkeypatch, drive):
    node_log, may_go = actions.node_log, asyncio.Event()

    async def slowly(bridge, name):
        await may_go.wait()
        return await node_log(bridge, name)

    monkeypatch.setattr(actions, "node_log", slowly)
    await drive.press("l", "j")
    may_go.set()
    await drive.sees("Log of n1")
    assert "joined the cluster" in drive.text
    await drive.press("r")
    await drive.sees("Log of n1")
    await drive.press("escape")
    assert "Log of n1" not in drive.text


async def test_draining_shows_its_effects_first_and_can_be_undone(drive):
    await drive.press("j", "D")
    await drive.sees("Drain n2?")
    assert "copies of chunks" in drive.text
    assert "every chunk keeps enough copies" in drive.text
    await drive.press("y")
    await drive.until(lambda: drive.cluster.nodes["n2"].draining)
    await drive.sees("draining")
    await drive.sees("empty: safe to remove")
    assert not any("n2" in key.holders for key in drive.cluster.keys.values())
    assert all(key.entry.copies == 3 for key in drive.cluster.keys.values())
    await drive.press("D")
    await drive.sees("Stop draining n2?")
    await drive.press("y")
    await drive.until(lambda: not drive.cluster.nodes["n2"].draining)
    await drive.until(lambda: "safe to remove" not in drive.text.splitlines()[5])


async def test_with_too_few_other_nodes_draining_is_refused_or_keeps_the_copies():
    async with dashboard(nodes=3) as drive:
        await drive.press("D")
        await drive.sees("The drain of n1 was not started: no such node, or too few others")
        assert len(drive.app.screen_stack) == 1
        drive.answer(preview_layout=mock.AsyncMock(return_value=preview_of(0, 0, 20, 20, storing_after=2)))
        await drive.press("D")
        await drive.sees("the drain cannot finish until then")
        assert "no file becomes unreadable" in drive.text


async def test_the_commands_for_draining_and_undraining_are_distinct(drive):
    await drive.command("node undrain n2")
    await drive.sees("n2 is not being drained.")
    await drive.command("node drain n2")
    await drive.sees("Drain n2?")
    await drive.press("y")
    await drive.until(lambda: drive.cluster.nodes["n2"].draining)
    await drive.sees("draining")
    await drive.command("node drain n2")
    await drive.sees("n2 is already being drained.")
    assert len(drive.app.screen_stack) == 1
    await drive.command("node undrain n2")
    await drive.sees("Stop draining n2?")


async def test_a_removal_that_would_leave_one_node_offers_to_add_another(drive):
    refused = preview_of(0, 0, 20, 10, storing_after=1, removal_refused="only one node would store chunks")
    drive.answer(preview_layout=mock.AsyncMock(return_value=refused))
    await drive.command("node remove n2")
    await drive.sees("n2 cannot be removed yet")
    assert "Force it" in drive.text
    assert "Check again" not in drive.text
    await drive.press("enter")
    await drive.sees("dfs-core local add")


async def test_the_last_keeper_cannot_be_forced_out_but_can_be_reported_as_stolen(drive):
    refused = preview_of(0, 0, 20, 10, removal_refused="n2 is the last keeper", removal_refusal_kind="last_keeper")
    drive.answer(preview_layout=mock.AsyncMock(return_value=refused))
    await drive.command("node remove n2")
    await drive.sees("It is stolen")
    assert "Force it" not in drive.text
    await drive.press("s")
    await drive.sees("Remove n2?")


async def test_a_question_names_what_would_be_lost_and_needs_a_preview(drive):
    asked = mock.AsyncMock(return_value=preview_of(5, 10, 20, 10, at_risk_chunks=3, lost_chunks=2))
    drive.answer(preview_layout=asked)
    await drive.press("j")
    await drive.act("Remove")
    await drive.sees("Remove n2?")
    assert "3 chunks with too few copies" in drive.text
    assert "2 chunks would lose the last copy" in drive.text
    assert asked.await_args.args == ([MemberChange(drive.cluster.nodes["n2"].node, state="removed")],)
    await drive.press("escape")
    assert "n2" in drive.cluster.nodes
    drive.answer(preview_layout=mock.AsyncMock(side_effect=SourceError("no majority")))
    await drive.press("D")
    await drive.sees("was not started: no majority")
    assert "Drain n2?" not in drive.text


def made():
    source = GeneratedSource(GeneratedCluster(seed=1, keys_wanted=3, busy=False), PinnedClock())
    return Bridge(source, PinnedClock()), source


async def test_each_action_reports_its_result():
    bridge, source = made()
    await actions.run_node(bridge, "kill", "n2")
    source.cluster.advance(1.0)
    await actions.run_node(bridge, "start", "n2")
    await actions.run_node(bridge, "stop", "n3")
    await actions.add_node(bridge, AddRequested(NewNode(), "dfs-core local add"))
    assert notes(bridge) == [
        "Killed n2; S starts it again",
        "Started n2",
        "Stopped n3",
        "Adding a node ...",
        "Added n6",
    ]
    assert [action.line for action in bridge.activity.entries.values()] == [
        ":node kill n2",
        ":node start n2",
        ":node stop n3",
        "dfs-core local add",
    ]


async def test_a_failed_action_reports_its_reason():
    bridge, source = made()
    source.stop = mock.AsyncMock(side_effect=SourceError("it hangs"))
    await actions.run_node(bridge, "stop", "n1")
    assert notes(bridge) == ["n1 did not stop: it hangs"]
    assert [*bridge.activity.entries.values()][-1].failed
    await actions.add_node(bridge, AddRequested(NewNode("n1"), "dfs-core local add --name n1"))
    assert notes(bridge)[-1] == "no node was added: there is a node n1 here already; choose another name"
    assert isinstance(await actions.propose_node(bridge, NewNode()), NodeProposal)
    source.propose = mock.AsyncMock(side_effect=SourceError("no folder"))
    assert await actions.propose_node(bridge, NewNode()) == "no folder"
