"""The `:chaos` command, which kills and freezes nodes and cuts connections on purpose."""

import pytest

from dfs_tui.cluster.shared_value_types import ProcessState
from tests.unit.tui.app_driver import Drive, dashboard

RUNNING = ProcessState.RUNNING


def running(drive: Drive) -> int:
    return sum(node.state is RUNNING for node in drive.cluster.nodes.values())


async def test_nodes_are_killed_after_a_question_and_all_run_again_at_the_end_or_when_it_is_stopped(drive):
    drive.app.chaos.run_command(("10s", "7"))
    await drive.sees("Chaos?")
    assert "as in a crash" in drive.text
    assert running(drive) == 5
    await drive.press("y")
    await drive.until(lambda: running(drive) < 5)
    assert running(drive) >= 3
    drive.app.chaos.run_command(())
    assert "already running" in drive.message
    await drive.until(lambda: "Chaos is over" in drive.text)
    await drive.until(lambda: running(drive) == 5)
    await drive.command("chaos 30s 7")
    await drive.press("y")
    await drive.until(lambda: running(drive) < 5)
    drive.app.chaos.run_command(("stop",))
    await drive.until(lambda: running(drive) == 5)
    await drive.pass_time(35.0)
    assert running(drive) == 5
    drive.app.chaos.run_command(("stop",))
    assert "No chaos run is in progress" in drive.message


def bans(drive: Drive) -> int:
    return sum(len(node.bans) for node in drive.cluster.nodes.values())


async def test_chaos_cuts_and_restores_a_link_without_killing_nodes():
    async with dashboard(nodes=3) as drive:
        await drive.command("chaos 30s 8")
        await drive.press("y")
        await drive.until(lambda: bans(drive) == 1)
        assert running(drive) == 3
        await drive.until(lambda: bans(drive) == 0)
        assert running(drive) == 3
        await drive.until(lambda: "Chaos is over" in drive.text)
        await drive.command("chaos 30s 8")
        await drive.press("y")
        await drive.until(lambda: bans(drive) == 1)
        drive.app.chaos.run_command(("stop",))
        await drive.until(lambda: bans(drive) == 0, seconds=0.01)


def frozen(drive: Drive) -> set[str]:
    return {node.name for node in drive.cluster.nodes.values() if node.frozen_at >= 0}


async def test_a_suspended_node_becomes_suspect_and_continues(drive):
    drive.app.chaos.run_command(("30s", "1"))
    await drive.sees("is frozen")
    await drive.press("y")
    await drive.until(lambda: frozen(drive) == {"n4"})
    assert drive.cluster.nodes["n4"].state is RUNNING, "its process is there"
    await drive.press("t")
    await drive.sees("n4 is not responding")
    await drive.until(lambda: not frozen(drive))
    await drive.sees("n4 is up again")
    await drive.press("at")
    await drive.sees("kill -STOP")
    await drive.sees("n4 has resumed")


@pytest.mark.parametrize("ending", ["stop", "leave"])
async def test_stopping_chaos_or_quitting_resumes_suspended_nodes(ending, drive):
    drive.app.chaos.run_command(("30s", "1"))
    await drive.press("y")
    await drive.until(lambda: bool(frozen(drive)))
    began = drive.cluster.now
    if ending == "stop":
        drive.app.chaos.run_command(("stop",))
    else:
        await drive.press("q")
    await drive.until(lambda: not frozen(drive), seconds=0.01)
    assert drive.cluster.now - began < 4.0, "sooner than planned"


async def test_chaos_spares_nodes_that_are_still_needed():
    async with dashboard(nodes=3) as drive:
        drive.cluster.kill("n1")
        await drive.pass_time(1.0)
        drive.cluster.start("n1")
        await drive.until(lambda: "nodes 3/3" in drive.text)
        drive.app.chaos.run_command(("10s", "1"))
        await drive.press("y")
        drive.cluster.kill("n2")
        drive.cluster.kill("n3")
        await drive.until(lambda: "skips n" in "".join(line.text for line in drive.app.bridge.log.lines.values()))


async def test_where_chaos_is_disabled_the_reason_is_shown():
    async with dashboard(nodes=2) as drive:
        for arguments, said in ((("5s",), "duration must"), (("30s", "x"), "seed must be"), ((), "3 running local")):
            drive.app.chaos.run_command(arguments)
            assert said in drive.message or said in drive.text, arguments
            await drive.look()
            assert said in drive.message
        drive.app.read_only = True
        drive.app.chaos.run_command(())
        await drive.look()
        assert "--read-only" in drive.message
