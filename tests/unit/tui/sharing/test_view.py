"""The tables of gateways and access keys, and the gateways that Share offers."""

from dfs_core.client import AccessEntry
from dfs_tui.cluster import events
from dfs_tui.cluster.state import reduce
from dfs_tui.sharing.detail import client_section
from dfs_tui.sharing.state import Gateway, gateways
from dfs_tui.sharing.view import access_cells
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.values import replace
from tests.unit.tui.worlds import N2, report, view_of


def test_public_access_is_shown_in_red():
    public = AccessEntry("anyone reads photos/web/", "PUBLIC-READ-ABC", True, "photos", 0)
    assert access_cells(public)["rights"] == (("EVERYONE MAY READ", "bad"),)
    backup = access_cells(AccessEntry("bk", "DFSKABC", False, "backups", 0, "add", "laptop/"))
    assert (backup["rights"], backup["bucket"]) == ((("read, add", "accent"),), (("backups/laptop/", ""),))
    assert access_cells(AccessEntry("laptop", "DFSKABC", True, "photos", 0))["rights"] == (("read", ""),)


def test_the_gateway_of_a_dead_node_is_not_listed():
    view = view_of()
    for liveness, listed in (("up", 1), ("down", 0)):
        status = report("n1", n2=liveness)
        peers = [replace(peer, gateways=["https://n2:7480"] * (peer.node == N2)) for peer in status.peers]
        view = reduce(view, events.LinkOpened("node"), 0.0)
        view = reduce(view, events.NodeReported("node", replace(status, peers=peers)), 0.0)
        assert len(gateways(view)) == listed


async def test_only_the_list_on_which_keys_act_has_a_cursor():
    async with dashboard(size=(80, 24)) as drive:
        await drive.press("7")
        for selected in ("http://", "laptop: photos"):
            await drive.sees("backups")
            (line,) = (line for line in drive.text.splitlines() if line.startswith("│▸"))
            assert selected in line
            await drive.press("tab")


def test_the_settings_for_a_client_never_show_a_wildcard_address():
    shown = str(client_section([Gateway("https://0.0.0.0:7480"), Gateway("https://nas:7481")], 200))
    assert "https://HOST:7480 (HOST is the name in its certificate)" in shown
    assert "https://nas:7481" in shown
    assert "0.0.0.0" not in shown
