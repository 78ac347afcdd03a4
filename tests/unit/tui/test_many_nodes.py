"""The dashboard of a cluster with dozens of nodes."""

import re

import pytest

from tests.unit.tui.app_driver import dashboard

LONG_LIST = re.compile(r"(\bn\d+,? ){7}")


async def kill(drive, *names):
    """Kill nodes and wait until they count as down, without generating the reports of each second in between."""
    for name in names:
        drive.cluster.kill(name)
    drive.cluster.now += 10.0
    await drive.pass_time(1.0)


@pytest.mark.parametrize(("nodes", "size"), [(50, (80, 24)), (100, (160, 48))])
async def test_views_begin_with_the_sick_node_and_do_not_show_every_pair(nodes, size):
    async with dashboard(size=size, nodes=nodes) as drive:
        await kill(drive, "n47")
        assert re.search(rf"n47 +✖ killed.* 0 of {nodes - 1}", drive.text)
        assert re.search(rf"n2 +● up.* {nodes - 2} of {nodes - 1}", drive.text)
        for key in ("2", "tab"):
            await drive.press(key)
            assert re.search(r"n47 +✖ killed", drive.text) and re.search(r"n1 → n47 +✖ down", drive.text)
            assert len(drive.app.pane.peers.ids) == nodes - 1
        await drive.press("slash")
        await drive.type("n33")
        assert any(row.startswith("n33>") for row in drive.app.pane.peers.ids), "a filter searches all connections"


async def test_no_view_lists_the_names_of_many_absent_nodes():
    async with dashboard(size=(160, 48), nodes=50) as drive:
        await kill(drive, *(f"n{number}" for number in range(6, 51)))
        for key in ("1", "2", "tab", "tab", "u", "3", "4", "5", "7", "6", "t"):
            await drive.press(key)
            assert not LONG_LIST.search(drive.text), drive.text
