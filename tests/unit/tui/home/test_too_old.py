"""The dashboard calls a node too old, and offers no step that gives it up."""

from dfs_tui.home.health import current_problems
from dfs_tui.home.remedies import remedies_for
from dfs_tui.nodes.state import NodeState, node_rows
from tests.cluster.problems.cluster_setup import join_voters, start_again
from tests.support.old_protocols import TOO_OLD, announce_protocols
from tests.unit.tui.real_node import dashboard_of


async def test_the_only_step_for_a_majority_that_lacks_an_old_node_is_its_upgrade(own_world, monkeypatch):
    (other,) = await join_voters(own_world, "full")
    await own_world.client.rename_node(str(other.node_id), "attic")
    await own_world.stop(other)
    announce_protocols(monkeypatch)[other.node_id] = TOO_OLD
    await start_again(own_world, other)
    async with dashboard_of(own_world) as drive:
        await drive.sees("attic runs a release that is too old")
        await drive.sees("there is no majority without attic")
        assert {row.name: row.state for row in node_rows(drive.app.bridge.view)}["attic"] is NodeState.TOO_OLD
        problems = {each.kind: each for each in current_problems(drive.app.view_model())}
        assert "unreachable" not in problems
        for kind in ("too_old", "no_majority"):
            assert [each.label for each in remedies_for(drive.app, problems[kind])] == ["Upgrade attic"]
