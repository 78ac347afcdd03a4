"""The saved state of a cluster, its lock, and the checks of options for a new node."""

import asyncio
import errno
import json
import os
import socket
from pathlib import Path

import msgspec
import pytest

from dfs_core import __version__
from dfs_core.crypto.invitation import Invitation
from dfs_core.errors import ConfigError, StoreError
from dfs_core.limits import MIB
from dfs_core.local import state
from dfs_core.local.process import start_mark
from dfs_core.local.state import (
    ClusterRecord,
    NodeRecord,
    NodeWish,
    choose_port,
    is_free,
    problems,
    record_of,
    with_defaults,
)
from dfs_core.model.ids import NodeId


def test_saved_state_is_loaded(tmp_path):
    assert state.load(tmp_path) == ClusterRecord(created_by=__version__)
    nodes = (NodeRecord("n1", 3000, "ab", "/c", 7, "boot:1", True), NodeRecord("n2", 7000))
    record = ClusterRecord(made=2, nodes=nodes)
    state.save(tmp_path, record)
    assert state.load(tmp_path) == record
    assert [path.name for path in tmp_path.iterdir()] == [state.STATE_NAME]
    (tmp_path / state.STATE_NAME).write_text('{"made": 1, "nodes": [{"name": "n1", "port": 3000}]}')
    assert state.load(tmp_path) == ClusterRecord(made=1, nodes=(NodeRecord("n1", 3000),)), "it is in the usual folder"


def node_folder(folder: Path, ready: dict[str, object] | None = None) -> None:
    """The files of a node: those it always has, and its ready line."""
    (folder / "data").mkdir(parents=True)
    (folder / "data" / "marker").write_bytes(b"")
    (folder / "ready.json").write_text("" if ready is None else f"{json.dumps({'event': 'ready', **ready})}\n")


@pytest.mark.parametrize("text", [b"", b"{", b'{"format": "x"}', b'{"nodes": [{}]}', b"\xff", b"\0" * 300])
def test_a_damaged_state_file_is_rebuilt_from_the_nodes_directories(tmp_path, text, child):
    runs, ended, outside = tmp_path / "runs.sock", tmp_path / "ended.sock", tmp_path / "disk"
    for folder in ("n10", "unfinished/data", "not a node"):
        (tmp_path / "local" / folder).mkdir(parents=True)
    node_folder(tmp_path / "local" / "n2", {"node_id": "b", "listen": "127.0.0.1:8", "control": str(ended), "pid": 1})
    node_folder(tmp_path / "local" / "n10")
    node_folder(outside, {"node_id": "c", "listen": "127.0.0.1:9", "control": str(runs), "pid": child.pid})
    node = msgspec.json.encode(NodeRecord("far", 1, folder=str(outside)))
    (tmp_path / "local" / state.STATE_NAME).write_bytes(text + node + b"]}")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(runs))
        listener.listen()
        found = state.load(tmp_path / "local")
    mark = start_mark(child.pid) or ""
    assert (found.made, [node.name for node in found.nodes]) == (10, ["n2", "far", "n10"])
    assert found.nodes[0] == NodeRecord("n2", 8, "b", str(ended))
    assert found.nodes[1] == NodeRecord("far", 9, "c", str(runs), child.pid, mark, True, str(outside))
    assert found.nodes[2] == NodeRecord("n10", state.preferred_port(2, None))


def test_a_damaged_state_file_is_replaced_and_kept_under_another_name(tmp_path):
    node_folder(tmp_path / "n1")
    assert state.repair(tmp_path) == ""
    (tmp_path / state.STATE_NAME).write_bytes(b"{")
    assert "rebuilt from the nodes' directories (n1)" in state.repair(tmp_path)
    assert state.repair(tmp_path) == ""
    assert [node.name for node in state.load(tmp_path).nodes] == ["n1"]
    assert (tmp_path / "cluster.json.damaged").read_bytes() == b"{"


@pytest.mark.parametrize("nodes", ["[]", '{"another": "form"}'])
def test_a_newer_format_is_refused(tmp_path, nodes):
    (tmp_path / state.STATE_NAME).write_text(f'{{"format": 99, "made": 0, "nodes": {nodes}}}')
    for look in (state.load, state.repair):
        with pytest.raises(ConfigError, match="newer"):
            look(tmp_path)


async def test_a_lock_has_one_holder_for_whom_others_wait(tmp_path):
    """If that takes too long, the error names it."""
    root = tmp_path / "root"

    async def hold(timeout_s: float) -> None:
        async with state.locked(root, timeout_s=timeout_s):
            pass

    async with state.locked(root, timeout_s=1):
        waiting = asyncio.create_task(hold(10))
        with pytest.raises(StoreError, match=f"process {os.getpid()}"):
            await hold(0.05)
        assert not waiting.done()
    await waiting
    assert root.stat().st_mode & 0o077 == 0


def test_the_first_three_ports_are_documented_and_more_follow():
    assert [state.preferred_port(index, None) for index in range(5)] == [3000, 7000, 5000, 5001, 5002]
    assert [state.preferred_port(index, 9100) for index in range(3)] == [9100, 9101, 9102]


def test_an_occupied_port_is_replaced_by_the_next_free_one(monkeypatch):
    monkeypatch.setattr(state, "is_free", lambda port: port not in (3000, 3001))
    assert choose_port(3000, ()) == 3002
    assert choose_port(3000, {3002, 3003}) == 3004
    assert choose_port(5000, ()) == 5000
    monkeypatch.setattr(state, "is_free", lambda port: False)
    with pytest.raises(ConfigError, match="--base-port"):
        choose_port(65_530, ())


def test_a_port_that_answers_is_taken_although_a_listener_could_share_it(monkeypatch):
    monkeypatch.setattr(socket, "SO_REUSEADDR", socket.SO_REUSEPORT)  # Linux then lets two listeners share, like macOS
    with socket.create_server((state.HOST, 0), reuse_port=True) as other_program:
        port = other_program.getsockname()[1]
        assert not is_free(port)
    assert is_free(port)


@pytest.fixture(autouse=True)
def _every_port_is_free(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state, "is_free", lambda port: True)


def line(role: str = "full") -> str:
    return Invitation(("127.0.0.1:3000",), NodeId(b"i" * 32), role, b"s" * 16).to_line()


def said(tmp_path: Path, known: ClusterRecord | None = None, **wish: object) -> dict[str, str]:
    """The problems of a request with all options filled in."""
    root = tmp_path / "local"
    known = known or ClusterRecord(made=1, nodes=(NodeRecord("n1", 3000),))
    return problems(with_defaults(NodeWish(**wish), root, known), root, known)


def test_missing_options_of_a_node_have_defaults(tmp_path):
    known = ClusterRecord(made=3, nodes=(NodeRecord("n1", 3000), NodeRecord("n3", 5000), NodeRecord("N4", 7000)))
    wish = with_defaults(NodeWish(), tmp_path, known)
    assert wish == NodeWish("n5", str(tmp_path / "n5"), 5002), "a number used in a custom name is skipped"
    assert problems(wish, tmp_path, known) == {}
    assert record_of(wish, tmp_path) == NodeRecord("n5", 5002)


def test_given_options_are_kept_and_the_directory_is_named_after_the_node(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    assert with_defaults(NodeWish("tea", port=9000), tmp_path, ClusterRecord()).folder == str(tmp_path / "tea")
    wish = with_defaults(NodeWish("tea", "~/disk/tea", 9000, 5 << 30), tmp_path / "local", ClusterRecord())
    assert wish == NodeWish("tea", str(tmp_path / "disk" / "tea"), 9000, 5 << 30)
    assert record_of(wish, tmp_path / "local").folder == str(tmp_path / "disk" / "tea")


@pytest.mark.parametrize(
    ("wish", "problem"),
    [
        *(({"name": name}, "start with a letter") for name in ("a b", ".tea", "a/b", "../up", "x" * 25, "tea\n", "té")),
        ({"name": "N1"}, "a node named N1 already exists; choose another name"),
        ({"name": "lock"}, "has a file named lock"),
        ({"name": "cluster.json"}, ""),
        ({"port": 80}, "a port must be between 1024 and 65535"),
        ({"port": 65_536}, ""),
        ({"capacity": 500}, "8 MiB"),
        ({"capacity": 2**61}, "any disk"),
    ],
)
def test_an_invalid_node_request_is_refused(tmp_path, wish, problem):
    assert said(tmp_path, capacity=8 * MIB) == {}
    ((option, text),) = said(tmp_path, **wish).items()
    assert option in wish and problem in text


def test_a_data_directory_is_new_empty_or_from_an_interrupted_start(tmp_path):
    own, full, node = tmp_path / "own", tmp_path / "full", tmp_path / "node"
    interrupted = tmp_path / "local" / "n2"
    for folder in (own / "data", full, node / "data", interrupted / "data", own / "lost+found"):
        folder.mkdir(parents=True)
    for file in (own / "node.log", full / "letter.txt", node / "data" / "marker", interrupted / "data" / "marker"):
        file.touch()
    assert said(tmp_path, folder=str(tmp_path / "new" / "er")) == {}
    assert said(tmp_path, folder=str(own)) == {}
    assert said(tmp_path) == {}, "it is continued"
    contained = "this directory is not empty (it contains 'letter.txt'); choose a new or empty one"
    assert said(tmp_path, folder=str(full)) == {"folder": contained}
    assert "already contains a node" in said(tmp_path, folder=str(node))["folder"]
    assert "this path is a file" in said(tmp_path, folder=str(full / "letter.txt"))["folder"]
    assert "is a file" in said(tmp_path, folder=str(full / "letter.txt" / "x"))["folder"]


def test_data_directories_are_neither_shared_nor_nested(tmp_path):
    nodes = (NodeRecord("n1", 3000), NodeRecord("tea", 7000, folder=str(tmp_path / "disk" / "tea")))
    known = ClusterRecord(made=2, nodes=nodes)
    assert "this is the directory of n1" in said(tmp_path, known, folder=str(tmp_path / "local" / "n1"))["folder"]
    assert (
        "this is the directory of tea" in said(tmp_path, known, folder=str(tmp_path / "disk" / "tea" / "in"))["folder"]
    )
    assert "this directory contains node tea" in said(tmp_path, known, folder=str(tmp_path / "disk"))["folder"]
    for place in (tmp_path / "local", tmp_path):
        assert (
            "this directory contains the cluster's own" in said(tmp_path, ClusterRecord(), folder=str(place))["folder"]
        )


def test_a_read_only_directory_is_refused(tmp_path, monkeypatch):
    shut = tmp_path / "shut"
    shut.mkdir()
    # root may write everywhere
    monkeypatch.setattr(os, "access", lambda path, mode: not str(path).startswith(str(shut)))
    assert "no permission to write" in said(tmp_path, folder=str(shut))["folder"]
    assert "no permission to create a directory in" in said(tmp_path, folder=str(shut / "in"))["folder"]


def test_a_directory_with_other_data_is_refused(tmp_path, monkeypatch):
    (tmp_path / "theirs" / "data").mkdir(parents=True)
    stat = os.stat

    def refuse(path: Path, **more: bool) -> os.stat_result:
        if Path(path).parent == tmp_path / "theirs" / "data":
            raise PermissionError(errno.EACCES, "Permission denied")  # root may read everything
        return stat(path, **more)

    monkeypatch.setattr(os, "stat", refuse)
    assert said(tmp_path, folder=str(tmp_path / "theirs")) == {
        "folder": "this directory cannot be read: Permission denied"
    }


def test_an_occupied_port_is_refused_with_a_free_one(tmp_path, monkeypatch):
    monkeypatch.undo()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        taken = listener.getsockname()[1]
        told = said(tmp_path, port=taken)["port"]
    assert told.startswith(f"port {taken} is in use by another program; ")
    assert told.endswith(" is free")
    assert said(tmp_path, port=3000)["port"].startswith("port 3000 is used by n1; ")


def test_an_invitation_must_be_for_a_node_of_this_cluster(tmp_path):
    assert said(tmp_path, invitation=line()) == {}
    assert "starts with 'dfs1-'" in said(tmp_path, invitation="tea")["invitation"]
    for role in ("vault", "operator"):
        assert f"role '{role}'" in said(tmp_path, invitation=line(role))["invitation"]
    assert "this one has no nodes" in said(tmp_path, ClusterRecord(), invitation=line())["invitation"]
