"""Folders of the user's nodes and clusters, and the node that is used by default.

Everything is below `DFS_HOME`, or the platform's folder for application data. Without a named node, this machine's own
node is used, even if it is not running. The local cluster (`dfs-core local up`, the dashboard) is used only on a
machine without a node of its own. This way, files never go to another cluster because the intended node is stopped.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import msgspec

from dfs_core.advice import MAKE_NODE, START_NODE
from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.util.format import shell_word

CLUSTER_NAME = "cluster.json"  # in the folder of a local cluster: its description by `dfs_core.local`
MARKER_NAME = "marker"  # in the data folder of a node (`store.folder`)
DATA_NAME = "data"  # the data folder in the folder of a local node


class Meant(NamedTuple):
    """The node to use: the first of `sockets` that answers. `advice` says what to do if none does.

    `folder`: the data of one of them; None if unknown.
    """

    sockets: tuple[Path, ...]
    advice: str
    folder: Path | None = None


def given_path(text: str | os.PathLike[str]) -> Path:
    """A path from an option, a variable or a setting. A leading ~ or ~user is replaced by that home folder.

    Shells replace it in `--data-dir ~/node`, but not in `--data-dir=~/node`. For a folder called ~, use `./~`.
    InvalidInput: there is no such home folder.
    """
    if not os.fspath(text):
        raise InvalidInput("a path is empty; is a variable of your shell not set?")
    path = Path(text)
    if not os.fspath(text).startswith("~"):
        return path.absolute() if path.parts[:1] and path.parts[0].startswith("~") else path
    try:
        return path.expanduser()
    except RuntimeError:
        raise InvalidInput(f"{path}: no home folder is known for {path.parts[0]}; give the whole path") from None


def home() -> Path:
    """The folder for everything: `DFS_HOME` or, on Linux, ~/.local/share/dfs. It may not exist.

    ConfigError: neither `DFS_HOME` nor a home folder is known.
    """
    chosen = _from_environment("DFS_HOME")
    if chosen is not None:
        return chosen
    try:
        place = _users_data()
    except RuntimeError:
        place = Path("~")
    if not place.is_absolute():  # without HOME and a user entry, the tilde was not replaced
        raise ConfigError("this user has no home folder; set DFS_HOME to a folder for the data of dfs")
    return place


def _users_data() -> Path:
    if sys.platform == "linux" and not {"XDG_DATA_HOME", "ANDROID_DATA"} & os.environ.keys():
        return Path("~/.local/share/dfs").expanduser()
    import platformdirs  # imported here, since most commands do not need it

    return platformdirs.user_data_path("dfs", appauthor=False)


def local_root() -> Path:
    """The folder of this machine's local cluster (`dfs-core local`, the dashboard)."""
    return home() / "local"


def node_data_dir() -> Path:
    """The data folder of this machine's own node: `DFS_DATA_DIR`, or `node` below home."""
    return _from_environment("DFS_DATA_DIR") or home() / "node"


def operator_dir() -> Path:
    """The folder of this user's operator certificate: `DFS_OPERATOR_DIR`, or `operator` below home."""
    return _from_environment("DFS_OPERATOR_DIR") or home() / "operator"


def own_node() -> Path | None:
    """The data folder of this machine's own node, running or not; None: there is none.

    `DFS_DATA_DIR` counts even if the folder does not exist. ConfigError: no permission.
    """
    try:
        folder = node_data_dir()
    except ConfigError:  # there is no home folder
        return None
    return folder if os.environ.get("DFS_DATA_DIR") or _exists(folder) else None


def meant_node(data_dir: str | os.PathLike[str] | None = None) -> Meant:
    """The node with the data in `data_dir`; None: this machine's own, otherwise one of the local cluster.

    Reads some small files and does not connect. ConfigError, StoreError: they cannot be read.
    """
    if data_dir is not None:
        return _node_in(given_path(data_dir).absolute())
    own = own_node()
    if own is None:
        return _local_node(local_root())
    meant = _node_in(own)
    if os.environ.get("DFS_DATA_DIR"):
        return meant
    with contextlib.suppress(ConfigError):  # errors of a cluster that is not used do not matter
        for node in _local_data_dirs(local_root())[:1]:
            other = f"; to use the local cluster instead, add --data-dir {_quoted(str(node))}"
            return meant._replace(advice=meant.advice + other)
    return meant


def read_cluster(root: Path) -> bytes | None:
    """The description of the local cluster in `root`; None: there is none. ConfigError: it cannot be read."""
    path = root / CLUSTER_NAME
    try:
        return path.read_bytes()
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        raise _unreadable(path, error) from error


class _Node(msgspec.Struct):
    """The part of a local node's description that leads to its socket."""

    name: str
    folder: str = ""


class _Cluster(msgspec.Struct):
    nodes: list[_Node] = []


def _local_data_dirs(root: Path) -> list[Path]:
    """The data folders of a local cluster's nodes, oldest first."""
    document = read_cluster(root)
    if document is None:
        return []
    try:
        known = msgspec.json.decode(document, type=_Cluster)
    except msgspec.DecodeError:
        return [folder / DATA_NAME for folder in surviving_nodes(root, document).values()]
    return [Path(node.folder or root / node.name) / DATA_NAME for node in known.nodes]


def surviving_nodes(root: Path, document: bytes) -> dict[str, Path]:
    """The names and folders of all nodes that can be found although the description in `root` is damaged, by name.

    Most nodes have their folder in `root`. Where the others are is read from what is left of the description.
    ConfigError: none is found.
    """
    import re  # rarely needed

    found = {path.name: path for path in root.iterdir()}
    for part in re.findall(rb"{[^{}]*}", document):
        with contextlib.suppress(msgspec.DecodeError):
            node = msgspec.json.decode(part, type=_Node)
            found[node.name] = Path(node.folder or root / node.name)
    names = sorted(found, key=lambda name: (len(name), name))  # n10 comes after n9
    nodes = {name: found[name] for name in names if _is_node(found[name])}
    if not nodes:
        raise ConfigError(
            f"{root / CLUSTER_NAME} is damaged, and no node was found beside it. If there are nodes in other folders,"
            " 'dfs-core node --data-dir FOLDER/data' starts them; otherwise delete the file"
        )
    return nodes


def _is_node(folder: Path) -> bool:
    try:
        return (folder / DATA_NAME / MARKER_NAME).exists()
    except OSError:  # another user's
        return False


def _local_node(root: Path) -> Meant:
    from dfs_core.transport.control_socket import find_control_socket  # other callers need no sockets

    nodes = _local_data_dirs(root)
    if not nodes and _exists(operator_dir()):
        return Meant((), "to reach the cluster that you operate, add --connect HOST:PORT")
    if not nodes:
        return Meant((), f"{MAKE_NODE()}, or try it out with 'dfs-core local up'")
    sockets = tuple(find_control_socket(node) for node in nodes)
    return Meant(sockets, "start the local cluster with 'dfs-core local up'", nodes[0])


def _node_in(data_dir: Path) -> Meant:
    from dfs_core.transport.control_socket import find_control_socket

    return Meant((find_control_socket(data_dir),), _how_to_start(data_dir), data_dir)


def _how_to_start(data_dir: Path) -> str:
    if not _exists(data_dir):
        return f"there is no folder {data_dir}; {MAKE_NODE()}"
    if not _exists(data_dir / MARKER_NAME):
        for inside in (data_dir / DATA_NAME, data_dir / "node"):
            if _exists(inside / MARKER_NAME):
                return f"the data folder of the node there is {inside}"
        return f"there is no node in that folder: mount its disk, or {MAKE_NODE()}"
    if (root := local_cluster_of(data_dir)) is not None:
        return START_NODE(command=f"local up{_named('--root', root, local_root)}")
    return START_NODE(command=f"node{_named('--data-dir', data_dir, node_data_dir)}")


def local_cluster_of(data_dir: Path) -> Path | None:
    """The folder of the local cluster to which the node in `data_dir` belongs; None: to none."""
    root = data_dir.parent.parent
    return root if data_dir.name == DATA_NAME and _exists(root / CLUSTER_NAME) else None


def _named(option: str, folder: Path, default: Callable[[], Path]) -> str:
    """The option for this folder on a command line; empty if it is the default."""
    with contextlib.suppress(ConfigError):  # there is no default without a home folder
        if folder == default():
            return ""
    return f" {option} {_quoted(str(folder))}"


def _quoted(folder: str) -> str:

    return shell_word(folder)


def _from_environment(name: str) -> Path | None:
    chosen = os.environ.get(name)
    return given_path(chosen).absolute() if chosen else None


def _exists(path: Path) -> bool:
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return False
    except OSError as error:
        raise _unreadable(path, error) from error
    return True


def _unreadable(path: Path, error: OSError) -> ConfigError:
    if isinstance(error, PermissionError):
        return ConfigError(
            f"{path} is another user's: run this as the user who made it, or set DFS_HOME to a folder of your own"
        )
    return ConfigError(f"{path}: {error.strerror or error}; is its disk there?")
