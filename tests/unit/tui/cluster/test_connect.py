"""Creating a source for a location, and checking that the location is reachable."""

import subprocess
import sys

import pytest

from dfs_tui.cluster import connect
from dfs_tui.cluster.connect import check_reachable
from dfs_tui.cluster.recording import Recorder
from dfs_tui.cluster.source import SourceError, SystemClock
from tests.unit.tui.worlds import store


@pytest.mark.parametrize(
    "statement", ["from dfs_tui.app.dashboard import DfsApp", "from dfs_tui.cluster import connect"]
)
def test_the_dashboard_is_on_screen_before_dialogs_and_the_client_are_imported(statement):
    heavy = ("dfs_core.client.api.client", "dfs_core.transport", "dfs_core.crypto", "cryptography")
    heavy += ("dfs_tui.transfers.store_dialog", "dfs_tui.app.help")
    code = f"{statement}; import sys; print([name for name in sys.modules if name.startswith({heavy})])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


async def test_a_deferred_source_refuses_requests_before_it_is_watched():
    source = connect.local(SystemClock(), nodes=3)
    assert source.started_here == ()
    await source.close(stop_nodes=True)
    with pytest.raises(SourceError, match="not connected yet"):
        await store(source, "/x")


async def test_a_data_directory_a_socket_and_a_recording_can_be_reached(tmp_path, world):
    (tmp_path / "control.sock").symlink_to(world.control)
    for place in (str(tmp_path), str(tmp_path / "control.sock"), "demo"):
        await check_reachable(place)
    Recorder(tmp_path / "session", SystemClock()).close()
    await check_reachable(str(tmp_path / "session"))


@pytest.mark.parametrize(
    ("place", "said"),
    [
        ("/no/such/place", "no such file or directory: /no/such/place"),
        ("{folder}", "no running node uses the data directory {folder}; start one with 'dfs-core node"),
        ("{folder}/file", "no node listens at {folder}/file"),
        ("somewhere", "not an operator directory"),
        ("localhost:1", "create one with 'dfs-core join'"),
    ],
)
async def test_a_location_without_a_running_node_is_refused_with_the_reason(place, said, tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(SourceError) as error:
        await check_reachable(place.format(folder=tmp_path), str(tmp_path))
    assert said.format(folder=tmp_path) in str(error.value)
