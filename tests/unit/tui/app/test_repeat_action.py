"""Repeating an action from the Activity view."""

from pathlib import Path

import pytest

from dfs_core.client import IfExists
from dfs_core.client.exclusions.excludes import Excluded
from dfs_tui.app.command_parser import parse_command
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.source import SystemClock
from dfs_tui.logs.action_history import CannotRepeat, repeating_command
from dfs_tui.nodes import actions as nodes
from dfs_tui.peers import actions as links
from dfs_tui.peers.state import peer_links
from dfs_tui.repair import actions as repair
from dfs_tui.repair.sheet_actions import confirm_recovery
from dfs_tui.repair.state import WorkerAt, WorkerRequest
from dfs_tui.sharing.actions import create_access
from dfs_tui.sharing.state import NewAccessKey, Permission
from dfs_tui.transfers.download import retrieve_again
from dfs_tui.transfers.state import DownloadRequest, UploadRequest
from dfs_tui.transfers.upload import store_again
from dfs_tui.transfers.upload_plan import PlannedUpload
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedSource
from tests.unit.tui.worlds import healthy

KEY = "my key"
(LINK, *_) = peer_links(healthy())
WORKER, PAUSE = WorkerAt("n1", "n1", "scrub"), WorkerRequest("pause", "scrub", "n1")


async def again(act):
    cluster = GeneratedCluster(seed=1, keys_wanted=3, busy=False)
    for key in (KEY, "other", "d/x"):
        cluster.hold(key, 1, "")
    bridge = Bridge(GeneratedSource(cluster, SystemClock()), SystemClock())
    await act(bridge)
    bridge.pump()
    return parse_command(repeating_command([*bridge.activity.entries.values()][-1]))


@pytest.mark.parametrize(
    ("act", "verb", "words"),
    [
        (lambda bridge: bridge.files.remove([KEY]), "rm", [KEY]),
        (lambda bridge: bridge.files.verify([KEY]), "verify", [KEY]),
        (lambda bridge: bridge.files.move_or_copy({"a b": (KEY, [KEY])}, moves=True), "mv", [KEY, "to", "a b"]),
        (lambda bridge: bridge.files.move_or_copy({"e": ("d/", ["d/x"])}, moves=False), "cp", ["d/", "to", "e"]),
        (lambda bridge: repair.repair_now(bridge), "repair", []),
        (lambda bridge: repair.limit_repair(bridge, 1 << 20), "repair", ["rate", "1048576"]),
        (lambda bridge: repair.collect(bridge), "collect", []),
        (confirm_recovery, "recovery", []),
        (lambda bridge: repair.scrub(bridge, [("n1", "n1")], everywhere=False), "scrub", ["n1"]),
        (lambda bridge: repair.set_workers(bridge, PAUSE, [WORKER]), "workers", ["pause", "scrub", "n1"]),
        (lambda bridge: nodes.run_node(bridge, "kill", "n2"), "node", ["kill", "n2"]),
        (lambda bridge: nodes.bring_up(bridge, 6, [], 0), "up", ["6"]),
        (lambda bridge: links.allow(bridge, LINK), "peers", ["allow", LINK.seen_by, LINK.name]),
        (lambda bridge: links.ban(bridge, LINK, (60.0, "1m")), "peers", ["ban", LINK.seen_by, LINK.name]),
    ],
)
async def test_an_action_with_a_key_is_repeated_by_its_command(act, verb, words):
    command = await again(act)
    assert (command.spec.name, list(command.words)) == (verb, words)


@pytest.mark.parametrize(
    ("act", "why"),
    [
        (lambda bridge: bridge.files.remove([KEY, "other"]), "mark the files"),
        (lambda bridge: bridge.files.restore(KEY, 3), "H on a file"),
        (
            lambda bridge: create_access(bridge, NewAccessKey("laptop", Permission.READ, "*")),
            "cannot repeat this action",
        ),
    ],
)
async def test_an_action_without_a_command_says_what_to_do(act, why):
    with pytest.raises(CannotRepeat, match=why):
        await again(act)


def storing(paths, folder="", *, origin="", excluded=None):
    name = folder + Path(paths[0]).name if paths == [origin] else f"{folder}/"
    made = PlannedUpload(tuple(paths), folder, name, frozenset({name}))
    return store_again(UploadRequest(made, origin, folder, excluded or Excluded()))


def test_an_upload_is_repeated_with_its_folder_and_its_excludes(monkeypatch):
    monkeypatch.setenv("HOME", "/home/ann")
    assert storing(["/home/ann/b.raw"], origin="/home/ann/b.raw") == ":put '~/b.raw'"
    assert storing(["/a/b.raw"], "photos/2 4/", origin="/a/b.raw") == ":put /a/b.raw as 'photos/2 4/'"
    left_out = Excluded(("*.tmp",), caches=True)
    command, excluded = parse_command(
        storing(["/a/b", "/a/c"], "x", origin="/a", excluded=left_out)
    ).without_exclusions()
    assert (command.split_at("as"), excluded) == ((("/a",), "x/"), left_out)
    assert "several paths" in storing(["/a/b", "/c/d"])


@pytest.mark.parametrize(
    ("request_", "line"),
    [
        (DownloadRequest(KEY, 1, "~/x"), ":get 'my key' --if-exists number to '~/x'"),
        (DownloadRequest("k", 1, "/tmp/", if_exists=IfExists.SKIP), ":get k --if-exists skip to /tmp/"),
        (DownloadRequest("k", 1, "/tmp/", if_exists=IfExists.REPLACE), ":get k"),
        (DownloadRequest("d/", 1, "/tmp/"), ":get d/"),
    ],
)
def test_a_download_is_repeated_but_asks_before_it_replaces(request_, line):
    assert retrieve_again(request_) == line
    parse_command(line)


def test_an_older_version_is_retrieved_again_from_its_history():
    assert "older version" in retrieve_again(DownloadRequest("k", 1, "/tmp/", version=3))
