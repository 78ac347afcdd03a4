"""Which cluster a place means, and the source that connects to it.

A place is HOST:PORT of a node (reached with the operator certificate from `dfs-core join`), the data folder or control
socket of a node on this machine, a recording, or `demo`. Sources are made when they are first watched, because the
first picture must not wait for the client, and a disk may not answer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from dfs_core.client import DfsError, NodeStatus
from dfs_core.paths import operator_dir
from dfs_tui.cluster.local_fs import given_path
from dfs_tui.cluster.recording import ReplaySource, is_recording
from dfs_tui.cluster.render import CERTIFICATE
from dfs_tui.cluster.source import CALL_S, Clock, Emit, Source, SourceError

if TYPE_CHECKING:
    from dfs_core.client import Client

P = ParamSpec("P")
R = TypeVar("R")
DIAL_S = 5.0
DEMO = "demo"


class LazySource(Source):
    """A source that is made when it is first watched."""

    def __init__(self, make: Callable[[], Source]) -> None:
        self._make, self._source = make, Source()

    async def watch(self, emit: Emit) -> None:
        self._source = self._make()
        await self._source.watch(emit)

    def refresh(self, *, dial: bool = True) -> None:
        self._source.refresh(dial=dial)

    async def ask(self, use: Callable[[Any], Awaitable[R]], link: str = "", *, wait_s: float | None = CALL_S) -> R:
        return await self._source.ask(use, link, wait_s=wait_s)

    async def manage(self, act: Callable[[Any], Awaitable[R]]) -> R:
        return await self._source.manage(act)

    @property
    def started_here(self) -> tuple[str, ...]:
        return self._source.started_here

    async def close(self, *, stop_nodes: bool) -> None:
        await self._source.close(stop_nodes=stop_nodes)


def lazy(make: Callable[P, Source]) -> Callable[P, Source]:
    """The source is made when it is first watched."""
    return lambda *arguments, **options: LazySource(partial(make, *arguments, **options))


@lazy
def demo(clock: Clock) -> Source:
    """Five nodes in a temporary folder."""
    from dfs_tui.cluster.demo import DemoSource

    return DemoSource(clock)


@lazy
def local(clock: Clock, *, nodes: int, base_port: int | None = None, start: bool = True) -> Source:
    """The local cluster in DFS_HOME or the user's data folder. Without `start`, it is shown as it is.

    `nodes` and `base_port` are for one that does not exist yet, see `LocalCluster.up`.
    """
    from dfs_core.local import LocalCluster
    from dfs_tui.cluster.live_source import LiveSource

    return LiveSource(clock, "local", cluster=LocalCluster(), nodes=nodes, base_port=base_port, start=start)


@lazy
def attached(clock: Clock, *, control: str = "", data_dir: str = "", label: str = "") -> Source:
    """One running node, by its control socket or data folder. `label`: its name on screen, else the socket."""
    from dfs_core.client import Client, find_control_socket
    from dfs_tui.cluster.live_source import LiveSource

    if control:
        return LiveSource(clock, label or control, dial=partial(Client.connect, control, timeout_s=DIAL_S))
    folder = given_path(data_dir)
    try:
        shown = label or str(find_control_socket(folder))
    except DfsError as error:
        raise SourceError(str(error)) from error
    # The socket is looked up for each dial, because a restart may move it.
    return LiveSource(clock, shown, dial=partial(Client.connect, data_dir=folder, timeout_s=DIAL_S))


@lazy
def connected(clock: Clock, address: str, operator_folder: str = "") -> Source:
    """A cluster on other machines, through the node at HOST:PORT, with an operator certificate.

    Once it was seen, any of its nodes will do.
    """
    from dfs_core.client import Client, PeerUnreachable
    from dfs_tui.cluster.live_source import LiveSource

    folder = given_path(operator_folder) if operator_folder else operator_dir()
    seen = False

    async def dial() -> Client:
        nonlocal seen
        try:
            client = await Client.connect_tls(folder, address, timeout_s=DIAL_S)
        except PeerUnreachable:
            if not seen:
                raise
            client = await Client.connect_tls(folder, timeout_s=DIAL_S)
        seen = True
        return client

    return LiveSource(clock, address, dial=dial)


@lazy
def source_at(clock: Clock, place: str, operator_folder: str = "") -> Source:
    """The cluster or the recording at `place`."""
    if place == DEMO:
        return demo(clock)
    if not is_path(place):
        return connected(clock, place, operator_folder)
    path, is_folder, _ = _look(place)
    if is_recording(path):
        return ReplaySource(path, clock)
    return attached(clock, data_dir=str(path)) if is_folder else attached(clock, control=str(path))


def is_path(place: str) -> bool:
    """Is it a place on this machine?"""
    return "/" in place or place.startswith(("~", "."))


def is_elsewhere(place: str) -> bool:
    """Is it reached over the network? An empty place is the local cluster."""
    return bool(place) and place != DEMO and not is_path(place)


async def reach(place: str, operator_folder: str = "") -> None:
    """SourceError: there is neither a node that answers nor a recording at `place`; the text says what to do."""
    if place != DEMO and not (is_path(place) and await asyncio.to_thread(lambda: is_recording(given_path(place)))):
        await (await dial(place, operator_folder)).close()


async def dial(place: str, operator_folder: str = "") -> Client:
    """A connection to the cluster at `place`; empty: any node of the local one. SourceError, see `reach`."""
    from dfs_core.client import Client, NodeNotRunning, NotAdmitted, find_control_socket
    from dfs_core.local import LocalCluster

    if place == DEMO:
        raise SourceError("opening it starts five nodes")
    try:
        if not place:
            nodes = await asyncio.to_thread(lambda: LocalCluster().nodes())
            if running := next((node for node in nodes if node.pid is not None), None):
                return await Client.connect(running.control, timeout_s=DIAL_S)
            raise SourceError("its nodes are stopped; opening it starts them")
        if not is_path(place):
            folder = await asyncio.to_thread(lambda: given_path(operator_folder) if operator_folder else operator_dir())
            return await Client.connect_tls(folder, place, timeout_s=DIAL_S)
        path, is_folder, is_there = await asyncio.to_thread(_look, place)
        if not is_there:
            raise SourceError(f"there is nothing at {path}")
        if await asyncio.to_thread(is_recording, path):
            raise SourceError("it is a recording")
        socket = await asyncio.to_thread(find_control_socket, path) if is_folder else path
        return await Client.connect(socket, timeout_s=DIAL_S)
    except NotAdmitted as error:
        raise SourceError(f"{error}; {CERTIFICATE}") from error
    except NodeNotRunning as error:
        if not is_path(place):
            raise SourceError(str(error)) from error
        what = f"no node runs with its data in {path}" if is_folder else f"no node listens at {path}"
        raise SourceError(f"{what}; 'dfs-core node --data-dir D' starts one") from error
    except DfsError as error:
        raise SourceError(str(error)) from error


def _look(place: str) -> tuple[Path, bool, bool]:
    """The path, whether it is a folder, and whether anything is there."""
    path = given_path(place).absolute()
    try:
        return path, path.is_dir(), path.exists()
    except OSError as error:
        raise SourceError(f"{path}: {error.strerror or error}") from error


LOOK_S = 3.0
AGAIN_S = 10.0  # after no answer
ANSWER_S = 5.0


async def ask_regularly(
    place: str, operator_folder: str, clock: Clock, told: Callable[[NodeStatus | str], None]
) -> None:
    """Pass on the status of the cluster at `place`, or why there is none, until cancelled."""
    while True:
        try:
            async with await dial(place, operator_folder) as client:
                while True:
                    async with asyncio.timeout(ANSWER_S):
                        told(await client.status())
                    await clock.sleep(LOOK_S)
        except (SourceError, DfsError) as error:
            told(str(error))
        except TimeoutError:
            told(f"silent for {ANSWER_S:.0f} s")
        await clock.sleep(AGAIN_S)
