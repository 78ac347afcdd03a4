"""Synced folders in the transfer list."""

from dfs_core.client import WatchedFolder
from dfs_tui.cluster import events
from dfs_tui.cluster.state import reduce
from dfs_tui.transfers.synced_folder_rows import watched_cells, watched_folders
from dfs_tui.widgets.cells import ASCII, text_of
from tests.tui.values import replace, watched_of
from tests.tui.worlds import WALL_S, healthy, report

FOLDER = watched_of("/home/me/photos", "photos", "both", WALL_S - 3600, "photos/a.raw", WALL_S - 120)


def said(folder: WatchedFolder) -> str:
    return text_of(watched_cells(folder, WALL_S, ASCII, name_width=30)[">progress"])


def test_the_last_change_is_shown_and_a_problem_instead():
    assert "2 min ago: photos/a.raw" in said(FOLDER)
    assert "no change yet" in said(replace(FOLDER, changed=""))
    assert "the disk is full" in said(replace(FOLDER, problem="the disk is full"))


def test_folders_are_found_as_long_as_their_node_is_connected():
    told = events.NodeReported("n2", replace(report("n2"), folders=(FOLDER,)))
    view = reduce(healthy(), told, 0.0)
    assert list(watched_folders(view).values()) == [FOLDER]
    assert watched_folders(reduce(view, events.LinkDropped("n2"), 1.0)) == {}
