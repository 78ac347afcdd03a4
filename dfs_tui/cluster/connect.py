"""Create the source (the dashboard's connection to a cluster) for a location that the user gave.

A location is one of:

- the HOST:PORT of a node, reached with the operator certificate from `dfs-core join`;
- the data directory or control socket of a node on this machine;
- the path of a recording, or `demo`.

A source is created only when the dashboard starts to watch it. This way, the first frame does not wait for the client
to be imported or for a disk that hangs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from dfs_core.client import DfsError, NodeStatus
from dfs_core.machine.directory_state import State
from dfs_core.paths import Route, default_node, default_route, is_recorded, operator_dir
from dfs_tui.cluster.empty_view_placeholders import CERTIFICATE
from dfs_tui.cluster.local_fs import expand_home
from dfs_tui.cluster.recording import ReplaySource, is_recording
from dfs_tui.cluster.shared_value_types import Scope
from dfs_tui.cluster.source import CALL_S, Clock, ClusterSource, Emit, SourceError

if TYPE_CHECKING:
    from dfs_core.client import Client

P = ParamSpec("P")
R = TypeVar("R")
DIAL_S = 5.0
DEMO = "demo"


class StoppedNodeError(SourceError):
    """A node of this machine is not running. The dashboard can attach to it, and then shows what to do."""


class LazySource(ClusterSource):
    """A proxy that creates the real source on the first call of `watch`, and refuses requests until then."""

    def __init__(self, make: Callable[[], ClusterSource]) -> None:
        self._make, self._source = make, ClusterSource()

    async def watch(self, emit: Emit) -> None:
        self._source = self._make()
        await self._source.watch(emit)

    def refresh(self, *, dial: bool = True) -> None:
        self._source.refresh(dial=dial)

    def list_first(self, scopes: Sequence[Scope]) -> None:
        self._source.list_first(scopes)

    async def call(self, use: Callable[[Any], Awaitable[R]], link: str = "", *, wait_s: float | None = CALL_S) -> R:
        return await self._source.call(use, link, wait_s=wait_s)

    async def manage(self, operation: Callable[[Any], Awaitable[R]]) -> R:
        return await self._source.manage(operation)

    async def unlock(self, secret: str) -> None:
        await self._source.unlock(secret)

    @property
    def counts_on_request(self) -> bool:
        return self._source.counts_on_request

    @property
    def node_options(self) -> tuple[str, ...] | None:
        return self._source.node_options

    @property
    def permission(self) -> str:
        return self._source.permission

    @property
    def started_here(self) -> tuple[str, ...]:
        return self._source.started_here

    async def close(self, *, stop_nodes: bool) -> None:
        await self._source.close(stop_nodes=stop_nodes)


def lazy(make: Callable[P, ClusterSource]) -> Callable[P, ClusterSource]:
    """Decorate a source factory so that it returns a `LazySource`, which calls the factory when first watched."""
    return lambda *arguments, **options: LazySource(partial(make, *arguments, **options))


@lazy
def demo(clock: Clock) -> ClusterSource:
    """Return a source for a demo cluster of five nodes in a temporary directory."""
    from dfs_tui.cluster.demo import DemoSource

    return DemoSource(clock)


@lazy
def local(clock: Clock, *, nodes: int | None = None, base_port: int | None = None, start: bool = True) -> ClusterSource:
    """Return a source for the local cluster in DFS_HOME or the user's data directory.

    If `start` is false, no nodes are started. An existing cluster gets new nodes only if `nodes` asks for more; see
    `LocalCluster.up`.
    """
    from dfs_core.local import LocalCluster
    from dfs_tui.cluster.live_source import LiveSource

    source = LiveSource(clock, "local", cluster=LocalCluster(), nodes=nodes, base_port=base_port, start=start)
    with suppress(DfsError):
        if default_route() is not Route.LOCAL:
            source.selected_by = None
    return source


def _default_node() -> Path | None:
    """Return the data directory of the node that commands use by default, or None if there is none."""
    try:
        return default_node()
    except DfsError:
        return None


@lazy
def attached(clock: Clock, *, control: str = "", data_dir: str = "", label: str = "") -> ClusterSource:
    """Return a source for a running node on this machine, given its control socket or data directory.

    `label` is the name shown on screen. It defaults to the path of the socket.
    """
    from dfs_core.client import Client, find_control_socket
    from dfs_tui.cluster.live_source import LiveSource

    if control:
        connect = partial(Client.connect, control, timeout_s=DIAL_S)
        source = LiveSource(clock, label or control, dial=connect, is_here=True)
        source.selected_by = ("--control", str(Path(control).absolute()))
        return source
    directory = expand_home(data_dir)
    try:
        shown = label or str(find_control_socket(directory))
    except DfsError as error:
        raise SourceError(str(error)) from error
    # Look up the socket on every connection attempt, because a restart may move it.
    source = LiveSource(clock, shown, dial=partial(Client.connect, data_dir=directory, timeout_s=DIAL_S), is_here=True)
    source.selected_by = () if directory == _default_node() else ("--data-dir", str(directory.absolute()))
    return source


@lazy
def connected(clock: Clock, address: str, operator_folder: str = "", label: str = "") -> ClusterSource:
    """Return a source for a remote cluster, reached with an operator certificate through the node at HOST:PORT.

    After the first successful connection, the source falls back to the other nodes if this one is unreachable.
    `label` is the name shown on screen, and defaults to the address.
    """
    from dfs_core.client import Client, PeerUnreachable
    from dfs_tui.cluster.live_source import LiveSource

    directory = expand_home(operator_folder) if operator_folder else operator_dir()
    has_connected = False

    async def dial(*, moves: bool = False) -> Client:
        nonlocal has_connected
        try:
            client = await Client.connect_tls(directory, address, timeout_s=DIAL_S, moves=moves)
        except PeerUnreachable:
            if not has_connected:
                raise
            client = await Client.connect_tls(directory, timeout_s=DIAL_S)
        if not has_connected:
            source.name_operator(await _operator_name(client, directory))
        has_connected = True
        source.operator_can = client.permission
        return client

    source = LiveSource(clock, label or address, dial=dial, dial_work=partial(dial, moves=True))
    source.selected_by = (
        "--connect",
        address,
        *(("--operator-dir", str(directory.absolute())) if operator_folder else ()),
    )
    return source


async def _operator_name(client: Client, directory: Path) -> str:
    """Return the cluster's name for the operator in `directory`, or "" if the node does not tell it."""
    from dfs_core.client.connections.operator_connection import Operator

    with suppress(DfsError, TimeoutError):
        async with asyncio.timeout(DIAL_S):
            own = str((await asyncio.to_thread(Operator.load, directory)).node_id)
            return next((each.name for each in await client.operators() if each.node == own), "")
    return ""


@lazy
def source_at(clock: Clock, location: str, operator_folder: str = "") -> ClusterSource:
    """Return a source for the cluster or the recording at `location`."""
    if location == DEMO:
        return demo(clock)
    if not is_path(location):
        return connected(clock, location, operator_folder)
    path, is_dir, _ = _inspect_path(location)
    if is_recording(path):
        return ReplaySource(path, clock)
    return attached(clock, data_dir=str(path)) if is_dir else attached(clock, control=str(path))


def is_path(location: str) -> bool:
    """Return whether `location` is a local path rather than a network address."""
    return "/" in location or location.startswith(("~", "."))


def is_remote(location: str) -> bool:
    """Return whether `location` is a network address. An empty location means the local cluster."""
    return bool(location) and location != DEMO and not is_path(location)


async def check_reachable(location: str, operator_folder: str = "") -> None:
    """Check that `location` is the demo, a recording, a node that responds, or a stopped node of this machine.

    Raises SourceError, with advice for the user, if it is none of these.
    """
    if location != DEMO and not (
        is_path(location) and await asyncio.to_thread(lambda: is_recording(expand_home(location)))
    ):
        with suppress(StoppedNodeError):
            await (await dial(location, operator_folder)).close()


async def dial(location: str, operator_folder: str = "") -> Client:
    """Connect to the cluster at `location`, or to any running node of the local cluster if `location` is empty.

    Raises SourceError, with advice for the user, if no node accepts the connection.
    """
    from dfs_core.client import Client, NodeNotRunning, NotAdmitted
    from dfs_core.local import LocalCluster
    from dfs_core.local.machine_state import examine

    if location == DEMO:
        raise SourceError("not started yet; opening it starts five nodes")
    try:
        if not location:
            nodes = await asyncio.to_thread(lambda: LocalCluster().nodes())
            if running := next((node for node in nodes if node.pid is not None), None):
                return await Client.connect(running.control, timeout_s=DIAL_S)
            raise SourceError("its nodes are stopped; opening it starts them")
        if not is_path(location):
            directory = await asyncio.to_thread(
                lambda: expand_home(operator_folder) if operator_folder else operator_dir()
            )
            return await Client.connect_tls(directory, location, timeout_s=DIAL_S)
        path, is_dir, exists = await asyncio.to_thread(_inspect_path, location)
        if not exists:
            raise SourceError(f"no such file or directory: {path}")
        if await asyncio.to_thread(is_recording, path):
            raise SourceError("it is a recording")
        return await Client.connect(None if is_dir else path, data_dir=path, timeout_s=DIAL_S)
    except NotAdmitted as error:
        raise SourceError(f"{error}; {CERTIFICATE}") from error
    except NodeNotRunning as error:
        if not is_path(location):
            raise SourceError(str(error)) from error
        if is_dir and (state := (await examine(path)).state) is not State.NO_NODE:
            raise StoppedNodeError(f"its node is {state}; open it to see what to do") from error
        if await asyncio.to_thread(is_recorded, path):
            raise SourceError(str(error)) from error
        what = f"no running node uses the data directory {path}" if is_dir else f"no node listens at {path}"
        raise SourceError(f"{what}; start one with 'dfs-core node --data-dir DIRECTORY'") from error
    except DfsError as error:
        raise SourceError(str(error)) from error


def _inspect_path(location: str) -> tuple[Path, bool, bool]:
    """Return the absolute path of `location`, whether it is a directory, and whether it exists."""
    path = expand_home(location).absolute()
    if is_recorded(path):  # its disk may be missing, or closed to this user
        return path, True, True
    try:
        return path, path.is_dir(), path.exists()
    except OSError as error:
        raise SourceError(f"{path}: {error.strerror or error}") from error


POLL_S = 3.0
RETRY_S = 10.0  # delay after a failed poll
STATUS_TIMEOUT_S = 5.0


async def poll_status(
    location: str, operator_folder: str, clock: Clock, report: Callable[[NodeStatus | str], None]
) -> None:
    """Poll the cluster at `location` until cancelled, and call `report` with each status or error message."""
    while True:
        try:
            async with await dial(location, operator_folder) as client:
                while True:
                    async with asyncio.timeout(STATUS_TIMEOUT_S):
                        report(await client.status())
                    await clock.sleep(POLL_S)
        except (SourceError, DfsError) as error:
            report(str(error))
        except TimeoutError:
            report(f"the node did not answer within {STATUS_TIMEOUT_S:.0f} s")
        await clock.sleep(RETRY_S)
