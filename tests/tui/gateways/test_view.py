"""The table of access keys, including public access."""

from dfs_core.client import AccessEntry
from dfs_tui.gateways.view import access_cells


def test_public_access_is_shown_in_red():
    public = AccessEntry("anyone reads photos/web/", "PUBLIC-READ-ABC", True, "photos", 0)
    assert access_cells(public)["rights"] == (("EVERYONE MAY READ", "bad"),)
    backup = access_cells(AccessEntry("bk", "DFSKABC", False, "backups", 0, "add", "laptop/"))
    assert (backup["rights"], backup["bucket"]) == ((("read, add", "accent"),), (("backups/laptop/", ""),))
    assert access_cells(AccessEntry("laptop", "DFSKABC", True, "photos", 0))["rights"] == (("read", ""),)
