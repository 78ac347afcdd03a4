"""The default directories of the user's nodes and clusters, and the choice of the default node.

Everything is below `DFS_HOME`, or the platform's directory for application data.

A command that names no node uses the first of these that exists (`routes`), and so do the dashboard and `Client`:

1. The user's *own node*, made by `dfs-core init` or `join`.
2. The *system node*, which a system service runs for all users (`machine/system_node.py`). It is skipped if
   `DFS_HOME` is not the usual one, or if the user may not use it and has 3 or 4.
3. The cluster that the user has joined as an *operator*, that is, with a certificate and without a node.
4. The *local cluster*, which has several nodes on this machine (`dfs-core local up`, the dashboard).

A cluster is chosen even if it does not respond. Falling back to the local cluster would send files to the wrong cluster
whenever a node is stopped. A *record* (`machine/node_record.py`) says where the own node or the system node is, and
which service runs it. The second half of this module words the advice for a chosen node that does not respond.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable, Iterable, Iterator
from enum import Enum, auto
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

import msgspec

from dfs_core.disk import presence
from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.machine.directory_state import MARKER_NAME as MARKER_NAME
from dfs_core.machine.directory_state import State, state_on_disk
from dfs_core.machine.node_record import (
    DEFAULT_SERVICE,
    RECORD_NAME,
    RecordedNode,
    is_disabled,
    read_record,
    record_of_service,
    system_record_path,
    write_record,
)
from dfs_core.machine.rejection_mark import why_rejected
from dfs_core.machine.system_node import may_use, system_node_in
from dfs_core.problems.advice import FINISH_NODE, MAKE_NODE, MOUNT_NODE_DISK, START_NODE, START_SERVICE
from dfs_core.util.format import shell_word

CLUSTER_NAME = "cluster.json"  # describes a local cluster; `dfs_core.local` writes it to the cluster's root
DATA_NAME = "data"  # the data directory, inside the directory of a local node


class Route(Enum):
    """A way from this machine to a cluster that needs no option."""

    NODE = auto()  # through the user's own node, or the system node
    OPERATOR = auto()
    LOCAL = auto()


class SelectedNode(NamedTuple):
    """The candidate nodes for a client's connection. The client uses the first of the control `sockets` that responds.

    `advice` tells the user what to do if none responds. `folder` is the data directory of one of these nodes, or None
    if unknown.
    """

    sockets: tuple[Path, ...]
    advice: str
    folder: Path | None = None


def expand_path(text: str | os.PathLike[str]) -> Path:
    """Convert a path from an option, environment variable or setting, expanding a leading ~ or ~user.

    Shells expand it in `--data-dir ~/node`, but not in `--data-dir=~/node`. For a directory named ~, use `./~`. Raises
    InvalidInput if the path is empty or the home directory is unknown.
    """
    if not os.fspath(text):
        raise InvalidInput("an empty path was given; is a shell variable unset?")
    path = Path(text)
    if not os.fspath(text).startswith("~"):
        # `Path` drops the "./" of "./~", and the rest would be expanded if it came here again.
        return path.absolute() if str(path).startswith("~") else path
    try:
        return path.expanduser()
    except RuntimeError:
        raise InvalidInput(f"{path}: no home directory is known for {path.parts[0]}; give the full path") from None


def home() -> Path:
    """Return the base directory for all dfs data: `DFS_HOME` or, on Linux, ~/.local/share/dfs. It may not exist.

    Raises ConfigError if `DFS_HOME` is not set and the user has no home directory.
    """
    chosen = _from_environment("DFS_HOME")
    if chosen is not None:
        return chosen
    try:
        directory = _user_data_dir()
    except RuntimeError:
        directory = Path("~")
    if not directory.is_absolute():  # without HOME and a passwd entry, the tilde was not expanded
        raise ConfigError("this user has no home directory; set DFS_HOME to a directory where dfs can keep its data")
    return directory


def _user_data_dir() -> Path:
    if sys.platform == "linux" and not {"XDG_DATA_HOME", "ANDROID_DATA"} & os.environ.keys():
        return Path("~/.local/share/dfs").expanduser()
    import platformdirs  # imported here, since most commands do not need it

    return platformdirs.user_data_path("dfs", appauthor=False)


def mount_cache_dir() -> Path:
    """Return the directory in which mounts cache file contents: ~/.cache/dfs/mount, or a directory in `DFS_HOME`."""
    base = home()  # raises if the user has no home directory
    if not is_default_home():
        return base / "mount-cache"
    from platformdirs import user_cache_path  # imported late: other commands do not need it

    return user_cache_path("dfs") / "mount"


def local_root() -> Path:
    """Return the root directory of this machine's local cluster (`dfs-core local`, the dashboard)."""
    return home() / "local"


def _usual_node_dir() -> Path:
    """Return the data directory of the user's own node, unless a record or `DFS_DATA_DIR` names another."""
    return home() / "node"


def recorded_node(*, system: bool) -> RecordedNode | None:
    """Return the record of the system node or of this user's own node, or None if there is none.

    Raises ConfigError if the record is damaged.
    """
    if record := read_record(_record_path(system)):
        return record
    # Releases before 0.10.0 wrote no record, so the service's file stands in for it.
    if system or (is_default_home() and not _exists(_usual_node_dir())):
        return record_of_service(system=system)
    return None


def record_node(
    data_dir: Path, *, system: bool, service: str, service_file: Path, user: str = "", cluster: str = ""
) -> None:
    """Record that `service` runs the node in `data_dir`, so that commands find it. Call this before the service starts.

    A system service runs as `user`, and `cluster` is the id of its node's cluster. A service that is not named dfs runs
    an additional node, which is recorded only if there is no other. Raises ConfigError if the record cannot be
    written.
    """
    if service != DEFAULT_SERVICE and _has_other_node(data_dir, service, system=system):
        return
    record = RecordedNode(str(data_dir), service, str(service_file))
    if system:
        user = user or str(data_dir.stat().st_uid)
        has_node = _exists(data_dir / MARKER_NAME)
        record = msgspec.structs.replace(record, user=user, cluster=cluster, prepared=not has_node)
    write_record(_record_path(system), record)


def _has_other_node(data_dir: Path, service: str, *, system: bool) -> bool:
    """Return whether the system or the user already has a node that is neither in `data_dir` nor run by `service`."""
    record = recorded_node(system=system)
    if record is not None:
        return record.directory != data_dir and record.service != service
    return not system and _exists(_usual_node_dir()) and _usual_node_dir() != data_dir


def record_own_node(data_dir: Path) -> None:
    """Make the node in `data_dir`, which has no service, this user's own. Raises ConfigError like `record_node`."""
    if data_dir != node_data_dir():
        write_record(_record_path(system=False), RecordedNode(str(data_dir)))


def forget_service(service: str, *, system: bool) -> Path | None:
    """Record that `service` no longer exists. Call this before its file is deleted, and also if it is not installed.

    The node stays this machine's node as long as its data is there; otherwise the record is deleted. Returns the
    directory of a missing node that is forgotten in this way. Raises ConfigError if the record cannot be written.
    """
    try:
        record = recorded_node(system=system)
    except ConfigError:  # a damaged record is of no use
        write_record(_record_path(system), None)
        return None
    if record is None or record.service not in (service, ""):
        return None
    # A user's node in the usual directory is found without a record.
    needs_record = not is_node_missing(record.directory) and (system or record.directory != _usual_node_dir())
    without_service = msgspec.structs.replace(record, service="", service_file="")
    write_record(_record_path(system), without_service if needs_record else None)
    if not record.prepared and is_node_missing(record.directory):
        return record.directory
    return None


def _record_path(system: bool) -> Path:
    return system_record_path() if system else home() / RECORD_NAME


def is_default_home() -> bool:
    """Return whether `home()` is the usual directory. Another `DFS_HOME` is isolated from this machine's services."""
    with contextlib.suppress(RuntimeError):
        return _from_environment("DFS_HOME") in (None, _user_data_dir())
    return not os.environ.get("DFS_HOME")


def node_data_dir() -> Path:
    """Return the data directory for this user's own node: `DFS_DATA_DIR`, the recorded one, or `node` in `home()`."""
    if chosen := _from_environment("DFS_DATA_DIR"):
        return chosen
    record = recorded_node(system=False)
    return record.directory if record else _usual_node_dir()


def operator_dir() -> Path:
    """Return the directory of this user's operator certificate: `DFS_OPERATOR_DIR`, or `operator` below `home()`."""
    return _from_environment("DFS_OPERATOR_DIR") or home() / "operator"


def own_node() -> Path | None:
    """Return the data directory of this user's own node, running or not, or None if there is no such node.

    `DFS_DATA_DIR` and a recorded node count even if the directory does not exist. Raises ConfigError if the directory
    is inaccessible or the record is damaged.
    """
    if chosen := _from_environment("DFS_DATA_DIR"):
        return chosen
    try:
        usual_dir = _usual_node_dir()
    except ConfigError:  # the user has no home directory
        return None
    if _exists(usual_dir) and not _exists(_record_path(system=False)):
        return usual_dir
    record = recorded_node(system=False)
    return record.directory if record else None


def default_node() -> Path | None:
    """Return the data directory of the node that commands use by default: the user's own, or else the system node.

    Returns None if they use another route, or if there is no node. Raises ConfigError like `own_node`.
    """
    if (own := own_node()) is not None:
        return own
    if not is_default_home():
        return None
    system_node = recorded_node(system=True)
    if system_node is None:
        return None
    with contextlib.suppress(ConfigError):  # an unreadable home directory does not hide the system node
        has_other_cluster = _has_local_cluster() or is_operator()
        if has_other_cluster and not may_use(system_node, os.getuid()):
            return None
    return system_node.directory


def routes() -> Iterator[Route]:
    """Yield the routes that this user has, in the order of preference. Raises ConfigError like `own_node`."""
    if default_node() is not None:
        yield Route.NODE
    if is_operator():
        yield Route.OPERATOR
    if _has_local_cluster():
        yield Route.LOCAL


def default_route() -> Route:
    """Return the route of a program that names no node. Without any, it is that to a local cluster yet to be made."""
    return next(routes(), Route.LOCAL)


def uses_local_cluster() -> bool:
    """Return whether commands without options use a local cluster that exists."""
    return next(routes(), None) is Route.LOCAL


def is_operator() -> bool:
    try:
        return _exists(operator_dir())
    except ConfigError:  # the user has no home directory
        return False


def _has_local_cluster() -> bool:
    try:
        root = local_root()
    except ConfigError:  # the user has no home directory
        return False
    return _exists(root / CLUSTER_NAME)


def meant_node(data_dir: str | os.PathLike[str] | None = None) -> SelectedNode:
    """Choose the node that a client should connect to, without connecting.

    This is the node in `data_dir` if given, otherwise `default_node()`, otherwise any node of the local cluster. On an
    operator, the result has no sockets. Reads a few small files, and raises ConfigError or StoreError if they cannot be
    read.
    """
    if data_dir is not None:
        return _select_node_in(expand_path(data_dir).absolute())
    return nodes_at(default_route())


def nodes_at(route: Route) -> SelectedNode:
    """Return the nodes of this machine that `route` leads to. Raises the errors of `meant_node`."""
    if route is Route.LOCAL:
        return _select_local_cluster(local_root())
    if route is Route.OPERATOR:
        return SelectedNode((), "this machine is an operator, and has no node")
    default_dir = default_node()
    if default_dir is None:  # it was deleted while a client was connected
        return SelectedNode((), MAKE_NODE())
    selected = _select_node_in(default_dir)
    if os.environ.get("DFS_DATA_DIR"):
        return selected
    with contextlib.suppress(ConfigError):  # errors of an unused local cluster do not matter
        if local_dirs := local_data_dirs(local_root()):
            alternative = f"; to use the local cluster instead, add --data-dir {shell_word(str(local_dirs[0]))}"
            return selected._replace(advice=selected.advice + alternative)
    return selected


def read_cluster(root: Path) -> bytes | None:
    """Return the content of the local cluster's cluster.json in `root`, or None if the file does not exist.

    Raises ConfigError if it cannot be read.
    """
    path = root / CLUSTER_NAME
    try:
        return read_whole(path)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        raise _unreadable(path, error) from error


class _Node(msgspec.Struct):
    """The fields of a node's entry in cluster.json that are needed to find its control socket."""

    name: str
    folder: str = ""


class _Cluster(msgspec.Struct):
    nodes: list[_Node] = []


def local_data_dirs(root: Path) -> list[Path]:
    """Return the data directories of a local cluster's nodes, oldest first."""
    document = read_cluster(root)
    if document is None:
        return []
    try:
        cluster = msgspec.json.decode(document, type=_Cluster)
    except msgspec.DecodeError:
        return [folder / DATA_NAME for folder in surviving_nodes(root, document).values()]
    return [Path(node.folder or root / node.name) / DATA_NAME for node in cluster.nodes]


def surviving_nodes(root: Path, document: bytes) -> dict[str, Path]:
    """Find the nodes of a local cluster whose cluster.json is damaged. Return their directories by name, sorted.

    Most nodes have their directory in `root`. The others are recovered from the readable parts of `document`, the
    damaged file's content. Raises ConfigError if no node is found.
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
            f"{root / CLUSTER_NAME} is damaged, and no node was found next to it. If there are nodes in other"
            " directories, run 'dfs-core node --data-dir DIR/data' for each directory DIR; otherwise delete the file"
        )
    return nodes


def _is_node(directory: Path) -> bool:
    try:
        return presence.exists(directory / DATA_NAME / MARKER_NAME)
    except OSError:  # owned by another user
        return False


def _select_local_cluster(root: Path) -> SelectedNode:
    """Select all nodes of the local cluster in `root`. Without a local cluster, the result has only advice."""
    from dfs_core.transport.control_socket import find_control_socket  # other callers need no sockets

    nodes = local_data_dirs(root)
    if not nodes:
        return SelectedNode(sockets=(), advice=_advice_without_node())
    sockets = tuple(find_control_socket(node) for node in nodes)
    return SelectedNode(sockets, "start the local cluster with 'dfs-core local up'", nodes[0])


def _advice_without_node() -> str:
    if user := _sudo_user_with_node():
        return f"root has no node, but {user} has one: run the same command without sudo"
    return f"{MAKE_NODE()}, or try dfs out with 'dfs-core local up'"


def _sudo_user_with_node() -> str:
    """Return the name of the user who has run sudo if that user has a node or a local cluster, and otherwise ""."""
    from dfs_core.util.sudo import sudo_user

    user = sudo_user()
    if user is None or not is_default_home():
        return ""
    base = Path(user.pw_dir, "Library/Application Support" if sys.platform == "darwin" else ".local/share", "dfs")
    signs = (base / RECORD_NAME, base / "node" / MARKER_NAME, base / "local" / CLUSTER_NAME)
    return user.pw_name if any(map(os.path.lexists, signs)) else ""


def _select_node_in(data_dir: Path) -> SelectedNode:
    from dfs_core.transport.control_socket import find_control_socket

    return SelectedNode((find_control_socket(data_dir),), _how_to_start(data_dir), data_dir)


def _how_to_start(data_dir: Path) -> str:
    """Return the advice for the case that the node in `data_dir` does not respond."""
    record = record_naming(data_dir)
    state = state_on_disk(data_dir, record)
    if state is State.UNFINISHED:
        return f"the creation of its node was interrupted: {FINISH_NODE()}"
    if state is State.REMOVED:
        return why_rejected(data_dir)
    if record is not None and (advice := missing_node(data_dir) or _how_to_start_recorded(record)):
        return advice
    if not _exists(data_dir):
        return f"there is no directory {data_dir}: check the path, or mount its disk"
    if not _exists(data_dir / MARKER_NAME):
        for inside in (data_dir / DATA_NAME, data_dir / "node"):
            if _exists(inside / MARKER_NAME):
                return f"wrong directory: the node's data directory is {inside}"
        return f"there is no node in that directory: mount the directory's disk, or {MAKE_NODE()}"
    if (root := local_cluster_of(data_dir)) is not None:
        return START_NODE(command=f"local up{_option_unless_default('--root', root, local_root)}")
    return START_NODE(command=f"node{_option_unless_default('--data-dir', data_dir, node_data_dir)}")


def _how_to_start_recorded(record: RecordedNode) -> str:
    """Return how to start the node through its service, or "" if it is a user's node without a service."""
    if record.user and not os.access(record.directory, os.X_OK):  # a member cannot see whether the node is rejected
        return "'sudo dfs-core status' shows what to do"
    if record.has_service:
        return START_SERVICE(verb=_start_verb(record), **_service_words(record))
    if not record.user:
        return ""
    return f"start it with 'sudo dfs-core service install --system --data-dir {shell_word(record.data_dir)}'"


def service_restart(data_dir: Path) -> str:
    """Return the command that starts the service of the node in `data_dir`, or "" if it has no service."""
    record = record_naming(data_dir)
    if record is None or not record.has_service:
        return ""
    return "{sudo}dfs-core service {verb}{options}".format(verb=_start_verb(record), **_service_words(record))


def _start_verb(record: RecordedNode) -> str:
    """Return the subcommand of `service` that starts the node now and at each boot. `restart` enables no service."""
    return "install" if is_disabled(Path(record.service_file), system=bool(record.user)) else "restart"


def is_prepared(data_dir: Path) -> bool:
    """Return whether a system service was prepared for `data_dir`, and has not had a node yet."""
    record = system_node_in(data_dir)
    return record is not None and record.prepared


def missing_node(data_dir: Path) -> str:
    """Return a message with advice if a record names `data_dir` but the node is not there, or else ""."""
    record = record_naming(data_dir)
    if record is None:
        return ""
    state = state_on_disk(data_dir, record)
    if state is State.MISSING:
        return f"this machine's node is missing from {data_dir}: {MOUNT_NODE_DISK(**_service_words(record))}"
    if record.prepared and state not in (State.STOPPED, State.REMOVED):
        return "the system service has no node yet: create one with 'sudo dfs-core init' or 'sudo dfs-core join'"
    return ""


def is_node_missing(data_dir: Path) -> bool:
    """Return whether `data_dir` has no node, or its disk fails. Returns False if this user cannot look into it."""
    try:
        (data_dir / MARKER_NAME).stat()
    except OSError as error:
        return not isinstance(error, PermissionError)
    return False


def is_recorded(data_dir: Path) -> bool:
    """Return whether the user's record or the system's names `data_dir`."""
    return record_naming(data_dir) is not None


def record_naming(data_dir: Path) -> RecordedNode | None:
    """Return the record of the node in `data_dir`, preferring one with a service, or None.

    Unlike `default_node`, this also considers the services when `DFS_HOME` is not the usual one.
    """
    records = [system_node_in(data_dir), record_of_service(system=False)]
    with contextlib.suppress(ConfigError):  # a command that names its node needs no record
        records.append(read_record(_record_path(system=False)))
    matches = [record for record in records if record is not None and record.names(data_dir)]
    return max(matches, key=lambda record: record.has_service, default=None)


def _service_words(record: RecordedNode) -> dict[str, str]:
    """Return the values for {sudo} and {options} in a `dfs-core service` command for the service of `record`."""
    unit = "" if record.service in ("", DEFAULT_SERVICE) else f" --unit {record.service}"
    if record.user:  # only the system node has one
        return {"sudo": "sudo ", "options": f" --system{unit}"}
    return {"sudo": "", "options": unit}


def local_cluster_of(data_dir: Path) -> Path | None:
    """Return the root directory of the local cluster that the node in `data_dir` belongs to, or None."""
    root = data_dir.parent.parent
    return root if data_dir.name == DATA_NAME and _exists(root / CLUSTER_NAME) else None


def certificates_directory(data_dir: Path) -> Path:
    """Return the directory for generated certificates: the node's, unless that belongs to another user.

    A gateway that is tried by hand thus has the same authority as the one that its node runs later. The nodes of a
    local cluster share a directory, because a command uses any of them.
    """
    with contextlib.suppress(OSError):
        if data_dir.stat().st_uid == os.geteuid():
            return (local_cluster_of(data_dir) or data_dir) / "certificates"
    return home() / "certificates"


def is_practice(data_dir: str, roles: Iterable[str], addresses: Iterable[str]) -> bool:
    """Return whether a node belongs to a local cluster, to which neither a vault nor another machine was added.

    `roles` and `addresses` are those of all nodes.
    """
    return _is_local_node(data_dir) and "vault" not in roles and all(each.startswith("127.") for each in addresses)


@lru_cache(maxsize=64)  # the dashboard asks in each frame
def _is_local_node(data_dir: str) -> bool:
    try:
        return local_cluster_of(Path(data_dir)) is not None
    except ConfigError:
        return False


def local_add_command(data_dir: Path) -> str:
    """Return the command that adds a node to the local cluster of the node in `data_dir`, or "" if it is in none."""
    root = local_cluster_of(data_dir)
    return "" if root is None else f"dfs-core local add{_option_unless_default('--root', root, local_root)}"


def _option_unless_default(option: str, directory: Path, default: Callable[[], Path]) -> str:
    """Return " OPTION DIRECTORY" for use in a suggested command, or "" if `directory` is the default."""
    with contextlib.suppress(ConfigError):  # there is no default without a home directory
        if directory == default():
            return ""
    return f" {option} {shell_word(str(directory))}"


def _from_environment(name: str) -> Path | None:
    chosen = os.environ.get(name)
    return expand_path(chosen).absolute() if chosen else None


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
            f"{path} belongs to another user: run this as that user, or set DFS_HOME to a directory of your own"
        )
    return ConfigError(f"{path}: {error.strerror or error}; is its disk mounted?")
