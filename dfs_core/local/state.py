"""The record of a local cluster, and the checks of nodes that are to be created.

The record is one JSON document in the cluster's folder, always replaced as a whole; changing it requires the folder's
lock. It contains which nodes were started. Whether they run is read from the system.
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

from dfs_core.disk.fsync import sync_path
from dfs_core.errors import PORT_IN_USE, ConfigError, DfsError, InvalidInput, NodeFailed, StoreError
from dfs_core.limits import CAPACITY_BYTES_MAX, CHUNK_BYTES_MAX
from dfs_core.local import process
from dfs_core.local.process import OWN_NAMES, wait_until
from dfs_core.paths import CLUSTER_NAME, DATA_NAME, read_cluster, surviving_nodes
from dfs_core.store.data_dir import BROUGHT, MARKER_NAME

STATE_NAME = CLUSTER_NAME


LOCK_NAME = "lock"


FORMAT = 1


_NUMBERED = re.compile(r"[nN]([0-9]{1,3})")  # larger numbers are ordinary names


_CHANGING = threading.Lock()


class NodeRecord(msgspec.Struct, frozen=True):
    """A node as it was last started. `pid` 0: stopped on request. `mark` identifies its process (`process`).

    `stopping`: it was asked to stop, so the end of its process is not a crash.

    `folder`: empty for a node in the cluster's folder.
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
    """All nodes in the order of their creation. `made` counts all nodes ever created, so that no name is used again."""

    format: int = FORMAT
    made: int = 0
    nodes: tuple[NodeRecord, ...] = ()

    def find(self, name: str) -> NodeRecord | None:
        return next((node for node in self.nodes if node.name == name), None)

    def with_node(self, node: NodeRecord) -> ClusterRecord:
        """A copy with this node's record replaced or added."""
        if self.find(node.name) is None:
            return msgspec.structs.replace(self, nodes=(*self.nodes, node))
        nodes = tuple(node if other.name == node.name else other for other in self.nodes)
        return msgspec.structs.replace(self, nodes=nodes)

    def with_made(self, node: NodeRecord) -> ClusterRecord:
        """A copy with one more created node. The number in its name is used up."""
        number = _NUMBERED.fullmatch(node.name)
        return msgspec.structs.replace(self, made=max(self.made, int(number[1]) if number else 0)).with_node(node)

    def without(self, name: str) -> ClusterRecord:
        return msgspec.structs.replace(self, nodes=tuple(node for node in self.nodes if node.name != name))


class _Format(msgspec.Struct):
    format: int = FORMAT


def load(root: Path) -> ClusterRecord:
    """The record, or an empty one. If the document is damaged, the record is made from the folders of the nodes.

    ConfigError: there are none; the document is of a newer format, or cannot be read.
    """
    document = read_cluster(root)
    return ClusterRecord() if document is None else _decode(root, document) or _remade(root, document)


def _decode(root: Path, document: bytes) -> ClusterRecord | None:
    """None: it is damaged."""
    try:
        written = msgspec.json.decode(document, type=_Format).format
        if written > FORMAT:
            raise ConfigError(
                f"{root / STATE_NAME} was written by a newer version of dfs (format {written}); upgrade this one"
            )
        return msgspec.json.decode(document, type=ClusterRecord)
    except msgspec.DecodeError:
        return None


def _remade(root: Path, document: bytes) -> ClusterRecord:
    """The record as the folders of the nodes show it."""
    record = ClusterRecord()
    for name, folder in surviving_nodes(root, document).items():
        elsewhere = "" if folder == root / name else str(folder)
        known = NodeRecord(name, preferred_port(len(record.nodes), None), folder=elsewhere)
        ready = process.read_ready(folder)  # None: its last start failed
        if ready is not None:
            port = int(ready.listen.rpartition(":")[2])
            known = msgspec.structs.replace(known, port=port, node_id=ready.node_id, control=ready.control)
            if answers(ready.control):  # otherwise another process may have got its id
                mark = process.mark_of(ready.pid) or ""
                known = msgspec.structs.replace(known, pid=ready.pid, mark=mark, ready=True)
        record = record.with_made(known)
    return record


def answers(control: Path | str) -> bool:
    """Whether a process listens at this socket."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        try:
            probe.connect(str(control))
        except OSError:
            return False
    return True


def mend(root: Path) -> str:
    """If the document is damaged, replace it by one made from the folders of the nodes, and say so; else "".

    The damaged one is kept under another name.
    """
    document = read_cluster(root)
    if document is None or _decode(root, document) is not None:
        return ""
    record, kept = _remade(root, document), f"{STATE_NAME}.damaged"
    (root / kept).write_bytes(document)
    save(root, record)
    names = ", ".join(node.name for node in record.nodes)
    return f"{STATE_NAME} was damaged and was made again from the folders of the nodes ({names}); the old one is {kept}"


def save(root: Path, record: ClusterRecord) -> None:
    """Replace the document. After a crash of this process, the old or the new one is there."""
    temporary = root / f".{STATE_NAME}.new"
    temporary.write_bytes(msgspec.json.format(msgspec.json.encode(record)) + b"\n")
    if any(node.folder for node in record.nodes):  # after a power cut, `load` finds only nodes in `root` without it
        sync_path(temporary)
    temporary.replace(root / STATE_NAME)


def change(root: Path, changed: Callable[[ClusterRecord], ClusterRecord]) -> None:
    """Replace the document with the result of `changed`. Any thread may call this while the process has the lock."""
    with _CHANGING:
        save(root, changed(load(root)))


@contextlib.asynccontextmanager
async def locked(root: Path, *, timeout_s: float) -> AsyncIterator[None]:
    """Lock the cluster's folder against other processes; create it if needed. StoreError: another process keeps the
    lock.
    """
    descriptor = _open_lock(root)
    try:
        try:
            async with asyncio.timeout(timeout_s):
                await wait_until(lambda: _try_lock(descriptor))
        except TimeoutError:
            raise StoreError(f"{_holder(descriptor)} is still changing {root}") from None
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
        yield
    finally:
        os.close(descriptor)


def _open_lock(root: Path) -> int:
    root.mkdir(parents=True, exist_ok=True, mode=0o700)
    return os.open(root / LOCK_NAME, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)


def _holder(descriptor: int) -> str:
    """The process that has the lock, and how to end it."""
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


PORT_MIN, PORT_MAX = 1024, 65535  # lower ports need administrator rights


def preferred_port(index: int, base_port: int | None) -> int:
    """The port for node number `index` (from 0): from `base_port` on, else 3000, 7000, 5000, 5001, …"""
    if base_port is not None:
        return base_port + index
    return FIRST_PORTS[index] if index < len(FIRST_PORTS) else FIRST_PORTS[-1] + index - len(FIRST_PORTS) + 1


def is_free(port: int) -> bool:
    """Whether a listener can be opened on `port` now."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        # Like the node's own listener, this accepts a port with old connections in TIME_WAIT.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
            probe.listen(1)
        except OSError:
            return False
    return True


def lacked_port(error: NodeFailed, port: int) -> bool:
    """Whether a node failed because another program had its port, even if only for a moment."""
    return not is_free(port) or PORT_IN_USE in str(error)


def choose_port(wished: int, taken: Collection[int]) -> int:
    """`wished`, or the next port that is neither in `taken` nor in use.

    ConfigError: there is none.
    """
    for port in range(wished, PORT_MAX + 1):
        if port not in taken and is_free(port):
            return port
    raise ConfigError(f"no free port from {wished} on; choose others with --base-port")


NAME_LENGTH_MAX = 24

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


class NodeWish(msgspec.Struct, frozen=True):
    """A node to create. Empty fields and 0 get defaults (`with_defaults`). The command line and the dashboard use it.

    `folder` will contain its data, its log and its ready line. `capacity`: bytes, 0 for what its disk has free.
    `invitation`: by default a node of the cluster invites it.
    """

    name: str = ""
    folder: str = ""
    port: int = 0
    capacity: int = 0
    invitation: str = ""


def with_defaults(wish: NodeWish, root: Path, known: ClusterRecord, base_port: int | None = None) -> NodeWish:
    """The wish with defaults for name, folder and port.

    Names count up and are never used again; the port is the next free one. ConfigError: there is none.
    """
    number = known.made
    while any(node.name.casefold() == f"n{number + 1}" for node in known.nodes):
        number += 1  # a user has taken this name
    name = wish.name or f"n{number + 1}"
    folder = os.path.abspath(os.path.expanduser(wish.folder)) if wish.folder else str(root / name)  # noqa: PTH100, PTH111 - a folder that is no path yet is no error here
    port = wish.port or choose_port(preferred_port(number, base_port), {node.port for node in known.nodes})
    return msgspec.structs.replace(wish, name=name, folder=folder, port=port)


def problems(wish: NodeWish, root: Path, known: ClusterRecord) -> dict[str, str]:
    """The problems of a wish from `with_defaults`, by field; empty if it can be tried. Looks at disks."""
    found = {
        "name": _name_trouble(wish.name, root, known.nodes),
        "folder": _folder_trouble(Path(wish.folder), wish.name, root, known.nodes),
        "port": _port_trouble(wish.port, known.nodes),
        "capacity": _capacity_trouble(wish.capacity),
        "invitation": _invitation_trouble(wish.invitation, known.nodes),
    }
    return {field: said for field, said in found.items() if said}


def record_of(wish: NodeWish, root: Path) -> NodeRecord:
    """The record of a node that was created from this wish."""
    return NodeRecord(wish.name, wish.port, folder="" if wish.folder == str(root / wish.name) else wish.folder)


def refuse(found: dict[str, str]) -> None:
    """InvalidInput with the first problem, if there is one."""
    for said in found.values():
        raise InvalidInput(said)


def free_bytes(folder: Path) -> int:
    """The free space on the disk of this folder; -1: unknown."""
    for place in (folder, *folder.parents):
        try:
            return shutil.disk_usage(place).free
        except OSError:
            continue
    return -1


def _name_trouble(name: str, root: Path, nodes: Collection[NodeRecord]) -> str:
    if not _NAME.fullmatch(name) or len(name) > NAME_LENGTH_MAX:
        return f"a name has up to {NAME_LENGTH_MAX} letters, digits, '.', '_' or '-', and begins with a letter or digit"
    # Some file systems take N1 and n1 for the same name.
    if any(node.name.casefold() == name.casefold() for node in nodes):
        return f"a node {name} exists already; choose another name"
    if (root / name).is_file() or name in (LOCK_NAME, STATE_NAME):
        return f"{name} is used by a file of the cluster; choose another name"
    return ""


def _folder_trouble(folder: Path, name: str, root: Path, nodes: Collection[NodeRecord]) -> str:
    for node in nodes:
        taken = Path(node.folder or root / node.name)
        if folder == taken or taken in folder.parents:
            return f"this is the folder of {node.name}; choose a new or empty one"
        if folder in taken.parents and folder != root:
            return f"this folder contains {node.name}; choose a new or empty one"
    if folder == root or folder in root.parents:
        return "this folder contains the cluster's own; choose a new or empty one"
    try:
        foreign = sorted(set(os.listdir(folder)) - OWN_NAMES - BROUGHT)  # noqa: PTH208 - names are all that is wanted
        made = folder != root / name and (folder / DATA_NAME / MARKER_NAME).exists()
    except FileNotFoundError:
        return _unmakeable(folder)
    except NotADirectoryError:
        return "this is a file; choose a new or empty folder"
    except OSError as error:
        return f"it cannot be read: {error.strerror or error}"
    if foreign:
        return f"it is not empty (it contains {foreign[0]!r}); choose a new or empty folder"
    if made:
        return "it already contains a node; choose a new or empty folder"
    if not os.access(folder, os.W_OK | os.X_OK):
        return "no permission to write there; choose another folder"
    return ""


def _unmakeable(folder: Path) -> str:
    """Why a missing folder cannot be created; empty if it can."""
    above = next(place for place in folder.parents if place.exists())
    if not above.is_dir():
        return f"{above} is a file; choose another folder"
    if not os.access(above, os.W_OK | os.X_OK):
        return f"no permission to create a folder in {above}; choose another one"
    return ""


def _port_trouble(port: int, nodes: Collection[NodeRecord]) -> str:
    if not PORT_MIN <= port <= PORT_MAX:
        return f"a port is between {PORT_MIN} and {PORT_MAX}"
    owner = next((node.name for node in nodes if node.port == port), "")
    if not owner and is_free(port):
        return ""
    try:
        free = choose_port(port, {node.port for node in nodes})
    except DfsError:
        free = 0
    by = f"is {owner}'s" if owner else "is in use by another program"
    return f"port {port} {by}; {f'{free} is free' if free else 'choose a lower one'}"


def _capacity_trouble(capacity: int) -> str:
    if not capacity:
        return ""
    if capacity < CHUNK_BYTES_MAX:
        return f"less than one chunk may need ({CHUNK_BYTES_MAX >> 20} MiB); enter for example 500G or 1.5T"
    if capacity > CAPACITY_BYTES_MAX:
        return "larger than any disk; enter for example 500G or 1.5T"
    return ""


def _invitation_trouble(line: str, nodes: Collection[NodeRecord]) -> str:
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
        return "this cluster has no nodes yet, so the invitation is for another one: use 'dfs-core join LINE --start'"
    return ""
