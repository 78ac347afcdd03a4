"""The upgrade pauses a link of 0.14.0 whose folder has been replaced, which that release did not notice."""

import pytest

from dfs_core.client import SyncClient
from tests.support.waiting import eventually_sync

from .old_programs import cli_of, local_cluster, run_script, upgrade_at_once

RELEASE = "0.14.0"
SHARE_AND_REPLACE = """
import sys
from dfs_core.client import SyncClient

with SyncClient.connect(sys.argv[1]) as client:
    for name in ("plan", "Photos/party"):
        client.store(name, b"shared")
    for path in ("plan", "Photos/"):
        client.share_path(path, 3600)
    client.store("plan", b"edited")
    client.remove("Photos/party")
    client.store("Photos/passport", b"private")
"""


@pytest.mark.needs("history")
def test_a_link_of_0_14_that_shows_another_folder_is_paused_by_the_upgrade(tmp_path):
    def paused() -> dict[str, bool]:
        return {link.path: link.paused for link in client.list_links()}

    with local_cluster(cli_of(RELEASE, tmp_path), 1) as cluster:
        run_script(RELEASE, SHARE_AND_REPLACE, cluster.node("n1").control)
        upgrade_at_once(cluster)
        with SyncClient.connect(cluster.node("n1").control) as client:
            assert paused() == {"Photos/": True, "plan": False}
            client.store("plan", b"edited again")
            (link,) = eventually_sync(lambda: [each for each in client.list_links() if each.resumable])
            assert paused() == {"Photos/": True, "plan": False}
            client.resume_link(link.id)
            assert paused() == {"Photos/": False, "plan": False}
