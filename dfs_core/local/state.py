"""The state file of a local cluster (cluster.json), port selection, and validation of requests for new nodes.

The state file is a JSON document in the cluster's root directory. It is always replaced as a whole, and only while
holding the cluster's lock. It records which nodes were started; whether they are running is read from the operating
system.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import re
import shutil
import socket
import threading
from collections.abc import AsyncIterator, Callable, Collection
from pathlib import Path

import msgspec

from dfs_core import __version__
from dfs_core.disk import presence
from dfs_core.disk.file_replacement import Flush, replacing
from dfs_core.disk.incidental_names import is_incidental
from dfs_core.errors import ConfigError, DfsError, InvalidInput, NodeFailed, StoreError
from dfs_core.limits import CAPACITY_BYTES_MAX, CHUNK_BYTES_MAX
from dfs_core.local import process
from dfs_core.local.process import OWN_NAMES, wait_until
from dfs_core.paths import CLUSTER_NAME, DATA_NAME, read_cluster, surviving_nodes
from dfs_core.problems.text_parsers import says_port_in_use
from dfs_core.store.data_dir import MARKER_NAME
from dfs_core.transport.control_socket import find_control_socket

STATE_NAME = CLUSTER_NAME


LOCK_NAME = "lock"


FORMAT = 1


_NUMBERED = re.compile(r"[nN]([0-9]{1,3})")  # larger numbers are ordinary names


_UPDATE_LOCK = threading.Lock()


class NodeRecord(msgspec.Struct, frozen=True):
    """A node's entry in cluster.json, as of its last start.

    `pid` is 0 if the node was stopped on request. `mark` is the process's start time, which reveals a reuse of the pid.
    `stopping` is true once a stop was requested, so that the exit does not count as a crash. `folder` is the node's
    directory, or empty for the default directory in the cluster's root.
    """

    name: str
    port: int
    node_id: str = ""
    control: str = ""
    pid: int = 0
    mark: str = ""
    ready: bool = False
    folder: str = ""
    stopping: bool = False


class ClusterRecord(msgspec.Struct, frozen=True):
    """The content of cluster.json: all nodes in the order of their creation.

    `made` is the highest number ever used in a node name (n1, n2, …), so that no name is reused. `base_port` is
    the port from which new nodes count up, or None for the default ports. `planned` is the size that the cluster
    was created with until it has reached that size, and then 0; it lets an interrupted creation continue.
    `created_by` is the release that has created the cluster, or empty for 0.17.0 and earlier.
    """

    format: int = FORMAT
    made: int = 0
    nodes: tuple[NodeRecord, ...] = ()
    base_port: int | None = None
    planned: int = 0
    created_by: str = ""

    def find(self, name: str) -> NodeRecord | None:
        return next((node for node in self.nodes if node.name == name), None)

    def with_node(self, node: NodeRecord) -> ClusterRecord:
        """Return a copy with this node's record replaced or added."""
        if self.find(node.name) is None:
            return msgspec.structs.replace(self, nodes=(*self.nodes, node))
        nodes = tuple(node if other.name == node.name else other for other in self.nodes)
        return msgspec.structs.replace(self, nodes=nodes)

    def with_created(self, node: NodeRecord) -> ClusterRecord:
        """Return a copy with a newly created node added, and the number in its name marked as used."""
        number = _NUMBERED.fullmatch(node.name)
        grown = msgspec.structs.replace(self, made=max(self.made, int(number[1]) if number else 0)).with_node(node)
        return grown if len(grown.nodes) < self.planned else msgspec.structs.replace(grown, planned=0)

    def without(self, name: str) -> ClusterRecord:
        return msgspec.structs.replace(self, nodes=tuple(node for node in self.nodes if node.name != name))


class _Format(msgspec.Struct):
    format: int = FORMAT


def load(root: Path) -> ClusterRecord:
    """Read cluster.json in `root`, or return an empty record if it does not exist.

    If the file is damaged, the record is rebuilt from the nodes' directories. Raises ConfigError if that finds no
    nodes, or if the file has a newer format or cannot be read.
    """
    document = read_cluster(root)
    if document is None:
        return ClusterRecord(created_by=__version__)
    return _decode(root, document) or _rebuild(root, document)


def _decode(root: Path, document: bytes) -> ClusterRecord | None:
    """Decode the content of cluster.json. Returns None if it is damaged; raises ConfigError if its format is newer."""
    try:
        written = msgspec.json.decode(document, type=_Format).format
        if written > FORMAT:
            raise ConfigError(
                f"{root / STATE_NAME} was written by a newer version of dfs (format {written}); upgrade dfs"
            )
        return msgspec.json.decode(document, type=ClusterRecord)
    except msgspec.DecodeError:
        return None


def _rebuild(root: Path, document: bytes) -> ClusterRecord:
    """Rebuild the cluster record from the nodes' directories, when cluster.json (`document`) is damaged."""
    record = ClusterRecord()
    for name, folder in surviving_nodes(root, document).items():
        elsewhere = "" if folder == root / name else str(folder)
        known = NodeRecord(name, preferred_port(len(record.nodes), None), folder=elsewhere)
        ready = process.read_ready(folder)  # None if its last start failed
        if ready is not None:
            port = int(ready.listen.rpartition(":")[2])
            known = msgspec.structs.replace(known, port=port, node_id=ready.node_id, control=ready.control)
            if is_listening(ready.control):  # otherwise its pid may have been reused
                mark = process.start_mark(ready.pid) or ""
                known = msgspec.structs.replace(known, pid=ready.pid, mark=mark, ready=True)
        record = record.with_created(known)
    return record


def is_listening(control: Path | str) -> bool:
    """Return whether a process is listening on this Unix socket."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        try:
            probe.connect(str(control))
        except OSError:
            return False
    return True


def is_node_running(data_dir: Path) -> bool:
    """Return whether the node in `data_dir` responds on its control socket."""
    try:
        return is_listening(find_control_socket(data_dir))
    except DfsError:
        return False


def repair(root: Path) -> str:
    """Rebuild cluster.json from the nodes' directories if it is damaged, keeping the old file under another name.

    Returns a message for the user about the repair, or "" if none was needed.
    """
    document = read_cluster(root)
    if document is None or _decode(root, document) is not None:
        return ""
    record, kept = _rebuild(root, document), f"{STATE_NAME}.damaged"
    (root / kept).write_bytes(document)
    save(root, record)
    names = ", ".join(node.name for node in record.nodes)
    return (
        f"{STATE_NAME} was damaged and has been rebuilt from the nodes' directories ({names}); the old file is {kept}"
    )


def save(root: Path, record: ClusterRecord) -> None:
    """Replace cluster.json atomically, so that a crash of this process leaves either the old or the new file."""
    temporary = root / f".{STATE_NAME}.new"
    flush = Flush.NOTHING
    if any(node.folder for node in record.nodes):  # if a power cut damaged the file, `load` would miss these nodes
        flush = Flush.CONTENT
    with replacing(root / STATE_NAME, temporary, flush):
        temporary.write_bytes(msgspec.json.format(msgspec.json.encode(record)) + b"\n")
        if os.geteuid() == 0:  # root may stop the nodes of a user, who must still be able to read the file
            owner = root.stat()
            with contextlib.suppress(PermissionError):  # root without capabilities, as in a sandbox
                os.chown(temporary, owner.st_uid, owner.st_gid, follow_symlinks=False)


def change(root: Path, changed: Callable[[ClusterRecord], ClusterRecord]) -> None:
    """Update cluster.json by calling the function `changed` on the current record and saving its result.

    This is thread-safe, but the process must hold the cluster's lock.
    """
    with _UPDATE_LOCK:
        save(root, changed(load(root)))


@contextlib.asynccontextmanager
async def locked(root: Path, *, timeout_s: float) -> AsyncIterator[None]:
    """Lock the cluster against other processes for the block, creating its root directory if needed.

    Raises StoreError if another process holds the lock for longer than `timeout_s`.
    """
    descriptor = _open_lock(root)
    try:
        try:
            async with asyncio.timeout(timeout_s):
                await wait_until(lambda: _try_lock(descriptor))
        except TimeoutError:
            raise StoreError(f"{_holder(descriptor)} is still changing the cluster in {root}") from None
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
        yield
    finally:
        os.close(descriptor)


def _open_lock(root: Path) -> int:
    root.mkdir(parents=True, exist_ok=True, mode=0o700)
    return os.open(root / LOCK_NAME, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)


def _holder(descriptor: int) -> str:
    """Describe the process that holds the lock, and how to stop it, for an error message."""
    pid = os.pread(descriptor, 20, 0).decode(errors="replace").strip()
    return f"process {pid} ('kill {pid}' ends it)" if pid.isdecimal() else "another process"


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


HOST = "127.0.0.1"


FIRST_PORTS = (3000, 7000, 5000)
_ANSWER_TIMEOUT_S = 0.2  # a port of this machine answers or refuses at once, unless a firewall drops the attempt


PORT_MIN, PORT_MAX = 1024, 65535  # lower ports need administrator rights


def preferred_port(index: int, base_port: int | None) -> int:
    """Return the port for node number `index` (from 0): `base_port + index`, or by default 3000, 7000, 5000, 5001, …"""
    if base_port is not None:
        return base_port + index
    return FIRST_PORTS[index] if index < len(FIRST_PORTS) else FIRST_PORTS[-1] + index - len(FIRST_PORTS) + 1


def is_free(port: int) -> bool:
    """Return whether a listener can be opened on `port` now, and no other program answers there.

    On macOS, a node can listen beside a program that listens on all addresses, as AirPlay does on 5000 and 7000. Once
    that node stops, its peers would reach the other program.
    """
    return _can_listen(port) and not _answers(port)


def _answers(port: int) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.settimeout(_ANSWER_TIMEOUT_S)
        return probe.connect_ex((HOST, port)) == 0


def _can_listen(port: int) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        # Like the node's own listener, this accepts a port with old connections in TIME_WAIT.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
            probe.listen(1)
        except OSError:
            return False
    return True


def port_was_in_use(error: NodeFailed, port: int) -> bool:
    """Return whether a node failed to start because another program was using its port, even if only briefly."""
    return not is_free(port) or says_port_in_use(error.reason)


def choose_port(preferred: int, taken: Collection[int]) -> int:
    """Return the first port from `preferred` upwards that is neither in `taken` nor in use.

    Raises ConfigError if there is no such port.
    """
    for port in range(preferred, PORT_MAX + 1):
        if port not in taken and is_free(port):
            return port
    raise ConfigError(f"no free port from {preferred} upwards; choose others with --base-port")


NAME_LENGTH_MAX = 24

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


class NodeWish(msgspec.Struct, frozen=True):
    """A request to create a node in a local cluster. Fields that are empty or 0 get defaults.

    `folder` is the directory for the node's data and log. `capacity` is in bytes; 0 means the free space of its disk.
    Without an `invitation`, a running node of the cluster issues one.
    """

    name: str = ""
    folder: str = ""
    port: int = 0
    capacity: int = 0
    invitation: str = ""


def with_defaults(wish: NodeWish, root: Path, known: ClusterRecord) -> NodeWish:
    """Return the node request `wish` with defaults filled in for its name, directory and port.

    Names count up and are never reused, and the port is the next free one. Raises ConfigError if no port is free.
    """
    number = known.made
    while any(node.name.casefold() == f"n{number + 1}" for node in known.nodes):
        number += 1  # a user has taken this name
    name = wish.name or f"n{number + 1}"
    folder = os.path.abspath(os.path.expanduser(wish.folder)) if wish.folder else str(root / name)  # noqa: PTH100, PTH111 - an invalid path must not raise here
    port = wish.port or choose_port(preferred_port(number, known.base_port), {node.port for node in known.nodes})
    return msgspec.structs.replace(wish, name=name, folder=folder, port=port)


def problems(wish: NodeWish, root: Path, known: ClusterRecord) -> dict[str, str]:
    """Validate a request for a new node, and return an error text for each invalid field.

    The defaults must already be filled in (see `with_defaults`). Does blocking I/O.
    """
    found = {
        "name": _name_problem(wish.name, root, known.nodes),
        "folder": _directory_problem(Path(wish.folder), wish.name, root, known.nodes),
        "port": _port_problem(wish.port, known.nodes),
        "capacity": _capacity_problem(wish.capacity),
        "invitation": _invitation_problem(wish.invitation, known.nodes),
    }
    return {field: problem for field, problem in found.items() if problem}


def record_of(wish: NodeWish, root: Path) -> NodeRecord:
    """Return the cluster.json record for a node created from the request `wish`."""
    return NodeRecord(wish.name, wish.port, folder="" if wish.folder == str(root / wish.name) else wish.folder)


def raise_first_problem(found: dict[str, str]) -> None:
    """Raise InvalidInput with the first of the problems in `found`, if there are any."""
    for problem in found.values():
        raise InvalidInput(problem)


def free_bytes(folder: Path) -> int:
    """Return the free space on the disk that holds `folder` or its nearest existing parent, or -1 if unknown."""
    for path in (folder, *folder.parents):
        try:
            return shutil.disk_usage(path).free
        except OSError:
            continue
    return -1


def _name_problem(name: str, root: Path, nodes: Collection[NodeRecord]) -> str:
    if not _NAME.fullmatch(name) or len(name) > NAME_LENGTH_MAX:
        return f"a name must be up to {NAME_LENGTH_MAX} letters, digits, '.', '_' or '-'; start with a letter or digit"
    # Some file systems are case-insensitive, so N1 and n1 would collide.
    if any(node.name.casefold() == name.casefold() for node in nodes):
        return f"a node named {name} already exists; choose another name"
    if presence.is_file(root / name) or name in (LOCK_NAME, STATE_NAME):
        return f"the cluster's directory has a file named {name}; choose another name"
    return ""


def _directory_problem(directory: Path, name: str, root: Path, nodes: Collection[NodeRecord]) -> str:
    for node in nodes:
        taken = Path(node.folder or root / node.name)
        if directory == taken or taken in directory.parents:
            return f"this is the directory of {node.name}; choose a new or empty one"
        if directory in taken.parents and directory != root:
            return f"this directory contains node {node.name}; choose a new or empty one"
    if directory == root or directory in root.parents:
        return "this directory contains the cluster's own files; choose a new or empty one"
    try:
        foreign = sorted({each.name for each in directory.iterdir() if not is_incidental(each.name)} - OWN_NAMES)
        made = directory != root / name and presence.exists(directory / DATA_NAME / MARKER_NAME)
    except FileNotFoundError:
        return _creation_problem(directory)
    except NotADirectoryError:
        return "this path is a file; choose a new or empty directory"
    except OSError as error:
        return f"this directory cannot be read: {error.strerror or error}"
    if foreign:
        return f"this directory is not empty (it contains {foreign[0]!r}); choose a new or empty one"
    if made:
        return "this directory already contains a node; choose a new or empty one"
    if not os.access(directory, os.W_OK | os.X_OK):
        return "no permission to write to this directory; choose another one"
    return ""


def _creation_problem(directory: Path) -> str:
    """Return why a missing directory cannot be created, or "" if it can."""
    above = next(path for path in directory.parents if presence.exists(path))
    if not presence.is_dir(above):
        return f"{above} is a file; choose another directory"
    if not os.access(above, os.W_OK | os.X_OK):
        return f"no permission to create a directory in {above}; choose another one"
    return ""


def _port_problem(port: int, nodes: Collection[NodeRecord]) -> str:
    if not PORT_MIN <= port <= PORT_MAX:
        return f"a port must be between {PORT_MIN} and {PORT_MAX}"
    owner = next((node.name for node in nodes if node.port == port), "")
    if not owner and is_free(port):
        return ""
    try:
        free = choose_port(port, {node.port for node in nodes})
    except DfsError:
        free = 0
    by = f"is used by {owner}" if owner else "is in use by another program"
    return f"port {port} {by}; {f'{free} is free' if free else 'choose a lower one'}"


def _capacity_problem(capacity: int) -> str:
    if not capacity:
        return ""
    if capacity < CHUNK_BYTES_MAX:
        return f"the capacity is smaller than the largest chunk ({CHUNK_BYTES_MAX >> 20} MiB); try 500G or 1.5T"
    if capacity > CAPACITY_BYTES_MAX:
        return "the capacity is larger than any disk; try 500G or 1.5T"
    return ""


def _invitation_problem(line: str, nodes: Collection[NodeRecord]) -> str:
    if not line:
        return ""
    from dfs_core.crypto.invitation import Invitation  # most nodes are invited by the cluster itself

    try:
        invitation = Invitation.parse(line)
    except InvalidInput as error:
        return str(error)
    if invitation.role != "full":
        return f"this invitation is for the role {invitation.role!r}; use one from 'dfs-core invite' without --role"
    if not nodes:
        return "the invitation is for another cluster (this one has no nodes); use 'dfs-core join INVITATION --start'"
    return ""
