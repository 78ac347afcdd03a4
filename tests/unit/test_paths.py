"""The default directories, and which node is used when none is specified, whether or not it is running."""

import pwd
from pathlib import Path

import platformdirs
import pytest

from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.local import state
from dfs_core.local.state import ClusterRecord, NodeRecord
from dfs_core.paths import (
    Route,
    default_route,
    expand_path,
    home,
    local_root,
    meant_node,
    node_data_dir,
    operator_dir,
    own_node,
)
from dfs_core.store.data_dir import MARKER_NAME


@pytest.fixture(autouse=True)
def own_home(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    monkeypatch.setenv("DFS_HOME", str(tmp_path))
    for name in ("DFS_DATA_DIR", "DFS_OPERATOR_DIR"):
        monkeypatch.delenv(name, raising=False)
    return tmp_path


def local_cluster(root: Path, *names: str) -> list[Path]:
    """A local cluster as `dfs-core local` writes it down; its nodes' control sockets."""
    root.mkdir(parents=True)
    state.save(root, ClusterRecord(made=len(names), nodes=tuple(NodeRecord(name, 1) for name in names)))
    return [root / name / "data" / "control.sock" for name in names]


def test_dfs_home_contains_all_directories_and_defaults_to_the_platforms_data_directory(monkeypatch, own_home):
    assert (home(), local_root(), node_data_dir()) == (own_home, own_home / "local", own_home / "node")
    assert operator_dir() == own_home / "operator"
    monkeypatch.delenv("DFS_HOME")
    assert home() == platformdirs.user_data_path("dfs", appauthor=False)


def test_each_variable_moves_one_directory(monkeypatch, own_home):
    monkeypatch.setenv("DFS_DATA_DIR", "relative")
    monkeypatch.setenv("DFS_OPERATOR_DIR", str(own_home / "badge"))
    monkeypatch.chdir(own_home)
    assert (node_data_dir(), operator_dir()) == (own_home / "relative", own_home / "badge")
    assert local_root() == own_home / "local"


@pytest.fixture
def homeless(monkeypatch: pytest.MonkeyPatch) -> None:
    """A user id without an entry, and no HOME, as in many containers."""

    def no_entry(_: object) -> object:
        raise KeyError

    monkeypatch.setattr(pwd, "getpwuid", no_entry)
    monkeypatch.setattr(pwd, "getpwnam", no_entry)
    for name in ("HOME", "XDG_DATA_HOME", "DFS_HOME"):
        monkeypatch.delenv(name, raising=False)


@pytest.mark.usefixtures("homeless")
def test_without_a_home_directory_the_error_names_the_variable_to_set():
    with pytest.raises(ConfigError, match="set DFS_HOME"):
        home()
    with pytest.raises(ConfigError, match="set DFS_HOME"):
        meant_node()
    assert own_node() is None
    with pytest.raises(InvalidInput, match="full path"):
        expand_path("~/node")


@pytest.mark.usefixtures("homeless")
def test_a_command_that_names_a_node_needs_no_home_directory(own_home):
    meant = meant_node(make_node(own_home / "n"))
    assert meant.sockets == (own_home / "n" / "control.sock",)
    assert meant.advice == f"start it with 'dfs-core node --data-dir {own_home / 'n'}'"


def test_the_parent_of_a_data_directory_is_not_taken_for_the_data_directory(own_home):
    (socket,) = local_cluster(local_root(), "n1")
    make_node(socket.parent)
    assert meant_node(socket.parents[1]).advice.endswith(f"is {socket.parent}")
    assert "there is no node in that directory" in meant_node(own_home).advice
    make_node(node_data_dir())
    assert meant_node(own_home).advice.endswith(f"is {node_data_dir()}")


def test_an_unexpanded_tilde_is_the_home_directory(monkeypatch):
    monkeypatch.setenv("HOME", "/home/me")
    assert expand_path("~/node") == Path("/home/me/node")
    assert expand_path("./~/node") == Path.cwd() / "~" / "node" == expand_path(expand_path("./~/node"))
    assert expand_path("a~b") == Path("a~b")
    with pytest.raises(InvalidInput, match="~nobody-of-that-name"):
        expand_path("~nobody-of-that-name/node")


def make_node(folder: Path) -> Path:
    """What tells a node's data folder from any other."""
    folder.mkdir(parents=True)
    (folder / MARKER_NAME).touch()
    return folder


def test_this_machines_own_node_comes_before_the_local_cluster(own_home):
    local_cluster(local_root(), "n1")
    make_node(node_data_dir())
    meant = meant_node()
    assert own_node() == own_home / "node"
    assert meant.sockets == (own_home / "node" / "control.sock",)
    assert "start it with 'dfs-core node'" in meant.advice
    assert f"--data-dir {local_root() / 'n1' / 'data'}" in meant.advice


def test_the_nodes_of_a_local_cluster_are_found_although_its_description_is_damaged(own_home):
    (first, _) = local_cluster(local_root(), "n1", "n2")
    make_node(first.parent)
    (local_root() / "cluster.json").write_text("{")
    assert meant_node().sockets == (first,)
    make_node(node_data_dir())
    assert "start it with 'dfs-core node'" in meant_node().advice


def test_without_an_own_node_one_of_the_local_cluster_is_used():
    sockets = local_cluster(local_root(), "n1", "n2")
    assert own_node() is None
    assert list(meant_node().sockets) == sockets
    assert "dfs-core local up" in meant_node().advice


def test_without_any_node_the_error_says_how_to_begin():
    meant = meant_node()
    assert meant.sockets == ()
    assert all(verb in meant.advice for verb in ("dfs-core init", "dfs-core join", "dfs-core local up"))


def test_an_own_node_comes_before_the_joined_cluster_and_that_before_the_local_one():
    local_cluster(local_root(), "n1")
    assert default_route() is Route.LOCAL
    operator_dir().mkdir()
    assert default_route() is Route.OPERATOR and meant_node().sockets == ()
    make_node(node_data_dir())
    assert default_route() is Route.NODE


def test_a_missing_directory_named_by_the_environment_is_not_replaced(monkeypatch, own_home):
    local_cluster(local_root(), "n1")
    node_data_dir().mkdir()
    monkeypatch.setenv("DFS_DATA_DIR", str(own_home / "disk"))
    assert own_node() == own_home / "disk"
    assert meant_node().sockets == (own_home / "disk" / "control.sock",)
    assert f"there is no directory {own_home / 'disk'}" in meant_node().advice


def test_a_directory_given_explicitly_wins_and_its_socket_pointer_is_followed(own_home):
    node_data_dir().mkdir()
    make_node(own_home / "deep")
    (own_home / "deep" / "control.path").write_text("/run/short.sock")
    assert meant_node(own_home / "deep").sockets == (Path("/run/short.sock"),)
    assert meant_node(own_home / "deep").advice == f"start it with 'dfs-core node --data-dir {own_home / 'deep'}'"


def test_for_a_stopped_local_node_the_advice_is_local_up(own_home):
    for root, command in ((local_root(), "local up"), (own_home / "a b", f"local up --root '{own_home}/a b'")):
        (socket,) = local_cluster(root, "n1")
        make_node(socket.parent)
        assert meant_node(socket.parent).advice == f"start it with 'dfs-core {command}'"


@pytest.mark.parametrize("method", ["stat", "open"])
def test_a_directory_of_another_user_is_reported_as_such(monkeypatch, method):
    def closed(path: Path, *_: object) -> object:
        raise PermissionError(13, "Permission denied", str(path))

    monkeypatch.setattr(Path, method, closed)
    with pytest.raises(ConfigError, match="belongs to another user") as caught:
        meant_node()
    assert "move it away" not in str(caught.value)
