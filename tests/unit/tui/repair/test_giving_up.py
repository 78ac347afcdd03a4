"""The remedy for lost data gives up all lost files after one question."""

import pytest
from msgspec.structs import replace

from dfs_core.client import NodeStatus
from dfs_core.problems.cluster_kinds import GC_PAUSED
from dfs_core.problems.health_kinds import DATA_LOST
from tests.cluster.server.recovery.test_giving_up import store_lost
from tests.unit.tui.home.test_remedies import attached, take


@pytest.mark.real_time
async def test_the_remedy_names_the_lost_files_and_gives_them_up(own_world):
    own_world.resume("audit")
    await own_world.client.store("docs/[b]edited", b"earlier")
    await store_lost(own_world, "docs/[b]edited", "docs/only")
    async with attached(own_world) as drive:
        take(drive, DATA_LOST("lost"), "Give up the lost files")
        await drive.sees("Give up 2 lost files?")
        assert "docs/[b]edited, docs/only" in drive.text and "First sync every computer" in drive.text
        await drive.press("y")
        await drive.sees("1 file removed, 1 set back")
        await drive.sees("docs/[b]edited: set back to its version of")
    assert await own_world.client.retrieve("docs/[b]edited") == b"earlier"


@pytest.mark.real_time
async def test_during_the_pause_of_a_recovery_the_remedy_leads_to_its_end(own_world):
    own_world.changes[NodeStatus] = lambda status: replace(status, problems=[GC_PAUSED("deleting is paused")])
    async with attached(own_world) as drive:
        take(drive, DATA_LOST("lost"), "Give up the lost files")
        await drive.sees("Finish the recovery first")
