"""The dashboard's access to a running cluster, with a connection (`NodeLink`) to each node that it watches.

For the local cluster, the dashboard can start and stop processes and connects to every running node. For any other
cluster, it connects to a single node.

`KeyFeed` keeps the list of keys current through one of these connections. Long work has a `WorkConnection`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import TypeVar

from msgspec.structs import replace

from dfs_core.client import (
    Client,
    DfsError,
    LayoutFound,
)
from dfs_core.client.connections.connection import repeated_requests, with_reconnect
from dfs_core.client.progress.error_text import plain_message
from dfs_core.client.texts.change_preview_text import drain_needs, drain_targets
from dfs_core.client.texts.drain_result import describe_unmoved_files
from dfs_core.local import LocalCluster
from dfs_core.util.format import short_id
from dfs_tui.cluster import events
from dfs_tui.cluster.key_feed import KeyFeed
from dfs_tui.cluster.newest_feed import NewestFeed
from dfs_tui.cluster.node_link import NodeLink
from dfs_tui.cluster.node_processes import Supervisor
from dfs_tui.cluster.shared_value_types import DrainReport, Level, LocalNode, ProcessState, Scope
from dfs_tui.cluster.source import (
    CALL_S,
    Clock,
    ClusterSource,
    Emit,
    NoResponse,
    SourceError,
    fetch_folder_copies,
    to_source_error,
    with_names,
)
from dfs_tui.cluster.state import SAFE
from dfs_tui.cluster.work_connection import WorkConnection, connect_to_any

DRAIN_POLL_S = 1.0
UNMOVED_POLL_S = 15.0  # the search for these files reads the whole catalog
R = TypeVar("R")
GetLayout = Callable[[], Awaitable[LayoutFound]]
GetUnmoved = Callable[[str], Awaitable[str | None]]


class DrainMonitor:
    """Reports the progress of draining nodes by polling the cluster layout while any node drains.

    `get_layout` fetches the layout, and `get_unmoved` is `describe_unmoved_files`. `resolve_names` replaces the node
    ids in a text with names.
    """

    def __init__(
        self, get_layout: GetLayout, get_unmoved: GetUnmoved, clock: Clock, resolve_names: Callable[[str], str]
    ) -> None:
        self._get_layout, self._clock, self._resolve_names = get_layout, clock, resolve_names
        self._poll_due = asyncio.Event()
        self._get_unmoved = get_unmoved
        self._unmoved: dict[str, str] = {}  # what was reported about each empty node
        self._checked_at: dict[str, float] = {}

    def poll_now(self) -> None:
        """Trigger a poll now, because a drain may have started or ended."""
        self._poll_due.set()

    def observe(self, event: events.SourceEvent) -> None:
        """Trigger a poll if `event` is a status report that lists a draining node."""
        if isinstance(event, events.NodeReported) and any(
            peer.member_state == "draining" for peer in event.report.peers
        ):
            self._poll_due.set()

    async def run(self, emit: Emit) -> None:
        """Emit drain progress until cancelled. Failed polls are ignored, because the connections report the cause."""
        was_draining = False
        while True:
            await self._poll_due.wait()
            self._poll_due.clear()
            again = True
            with suppress(SourceError):
                drains = await self._poll(emit)
                if drains or was_draining:
                    emit(events.DrainsReported(drains))
                again = was_draining = bool(drains)
            if again:
                await self._clock.sleep(DRAIN_POLL_S)
                self._poll_due.set()

    async def _poll(self, emit: Emit) -> tuple[DrainReport, ...]:
        layout = await self._get_layout()
        blocked = drain_targets(layout) < drain_needs(layout)
        left = {
            node.node: node.held_chunks if node.held_chunks >= 0 else node.chunks
            for node in layout.nodes
            if node.state == "draining"
        }
        empty = [node for node in left if left[node] == 0]
        self._unmoved = {node: text for node, text in self._unmoved.items() if node in empty}
        for node in empty:
            if self._is_check_due(node):
                await self._check_empty(node, emit)
            if node not in self._unmoved:
                left[node] = -1
        return tuple(DrainReport(node, left[node], blocked, self._unmoved.get(node, "")) for node in left)

    def _is_check_due(self, node: str) -> bool:
        if node not in self._unmoved:
            return True
        return bool(self._unmoved[node]) and self._clock.now() - self._checked_at[node] >= UNMOVED_POLL_S

    async def _check_empty(self, node: str, emit: Emit) -> None:
        """Find out whether all files of the empty `node` were moved, and report the result if it is new."""
        unmoved = await self._get_unmoved(node)
        if unmoved is None:
            return
        self._checked_at[node] = self._clock.now()
        unmoved = self._resolve_names(unmoved)
        if unmoved == self._unmoved.get(node):
            return
        self._unmoved[node] = unmoved
        if unmoved:
            emit(events.Noted(Level.WARNING, unmoved))
        else:
            emit(events.Noted(Level.INFO, f"{self._resolve_names(short_id(node))} is {SAFE}"))


POLL_S = 0.5  # interval for polling the local node processes
QUIET_POLL_S = 10.0  # the same while all nodes run and a connection reports changes
TARGETS_PAUSE_S = 1.0  # minimum time between two requests for the folders' numbers of copies
ATTACHED = "node"  # name of the only connection to a cluster whose nodes this dashboard does not manage


class LiveSource(ClusterSource):
    """The dashboard's access to a running cluster. The functions in the `connect` module create it."""

    def __init__(
        self,
        clock: Clock,
        label: str,
        *,
        cluster: LocalCluster | None = None,
        nodes: int | None = None,
        base_port: int | None = None,
        dial: Callable[[], Awaitable[Client]] | None = None,
        start: bool = True,
        dial_work: Callable[[], Awaitable[Client]] | None = None,
        is_here: bool = False,
    ) -> None:
        """Prepare to watch either the local `cluster` or the cluster that `dial` connects to.

        See `connect.local` for `nodes`, `base_port` and `start`. `dial_work` replaces `dial` for long work, and returns
        a client that fails over to other nodes. `is_here` is true if `dial` reaches a node of this machine.
        """
        self._clock = clock
        self._label = label
        self._nodes_wanted = nodes
        self._base_port = base_port
        self._dial = dial
        self._is_here = is_here
        self._work = WorkConnection(dial_work or dial or partial(connect_to_any, self._controls))
        self._start = start
        self._emit: Emit = lambda _: None
        self._poll_now = asyncio.Event()
        self._supervisor = Supervisor(cluster, self._poll_now.set, self._close_link) if cluster is not None else None
        self._start_task: asyncio.Task[None] | None = None
        self._leaves_nodes = False
        self._links: dict[str, NodeLink] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._attached_name = ""
        self._names: dict[str, str] = {}  # node names by id
        self._keys = KeyFeed(self._links, clock, self.call, self._emit_listing)
        self._newest = NewestFeed(lambda use: self.call(use, self._keys.followed_name), clock)
        self._targets_due = asyncio.Event()
        self._applied_index = 0  # the highest position in the log that a node has reported
        self._folder_copies: dict[str, int] = {}
        self._drains = DrainMonitor(
            lambda: self.call(lambda client: client.layout()),
            lambda node: self.call(lambda client: describe_unmoved_files(client, node)),
            clock,
            self._resolve_names,
        )

    # -- watching

    async def watch(self, emit: Emit) -> None:
        self._emit = emit
        attached = self._label if self._supervisor is None else ""
        can_run_nodes = self._supervisor is not None and self._start
        emit(events.SourceOpened(self._label, can_run_nodes, attached=attached, is_here=self._is_here))
        async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
            stack.push_async_callback(self._work.close)
            group.create_task(self._keys.run(), name="keys")
            group.create_task(self._newest.run(emit), name="newest")
            group.create_task(self._keep_targets(), name="copies")
            group.create_task(self._drains.run(emit), name="drains")
            if self._supervisor is None:
                self._open_link(group, ATTACHED, "")
                return
            if self._start:
                self._start_task = group.create_task(self._bring_up(self._supervisor), name="up")
            await self._poll_processes(group, self._supervisor)

    def name_operator(self, name: str) -> None:
        self._emit(events.OperatorNamed(name))

    async def _bring_up(self, supervisor: Supervisor) -> None:
        """Start the local cluster. If this is cancelled, stop the nodes that it has started, unless they may stay."""
        try:
            await supervisor.bring_up(self._nodes_wanted, self._base_port)
        except asyncio.CancelledError:
            if not self._leaves_nodes:
                await supervisor.stop_started()
            raise
        except SourceError as error:
            self._emit(events.Noted(Level.ERROR, f"The local cluster did not start completely: {error}"))
            if not self._links:
                self._emit(events.SourceFailed(str(error)))

    async def _poll_processes(self, group: asyncio.TaskGroup, supervisor: Supervisor) -> None:
        before: tuple[LocalNode, ...] = ()
        last_error = ""
        while True:
            self._poll_now.clear()
            try:
                nodes = await supervisor.list_nodes()
            except SourceError as error:
                if str(error) != last_error:
                    last_error = str(error)
                    self._emit(events.Noted(Level.ERROR, last_error))
            else:
                last_error = ""
                if nodes != before:
                    before = nodes
                    self._emit(events.LocalNodesListed(nodes))
                self._adjust_links(group, nodes)
            try:
                async with asyncio.timeout(QUIET_POLL_S if self._is_quiet(before) else POLL_S):
                    await self._poll_now.wait()
            except TimeoutError:
                continue

    def _is_quiet(self, nodes: Sequence[LocalNode]) -> bool:
        """Return whether all local nodes are running and at least one is connected, so that polling can slow down.

        The connections then report process changes anyway: a connection notices when its node exits, and peers notice
        when a node starts.
        """
        return bool(self._clients()) and all(node.state is ProcessState.RUNNING for node in nodes)

    def _adjust_links(self, group: asyncio.TaskGroup, nodes: Sequence[LocalNode]) -> None:
        self._names |= {node.node: node.name for node in nodes if node.node}
        wanted = {node.name: node.control for node in nodes if node.state is ProcessState.RUNNING and node.control}
        for name, control in wanted.items():
            if name not in self._links or self._links[name].control != control:
                self._close_link(name)
                self._open_link(group, name, control)
        for name in [name for name in self._links if name not in wanted]:
            self._close_link(name)

    def _open_link(self, group: asyncio.TaskGroup, name: str, control: str) -> None:
        link = NodeLink(
            name,
            control,
            emit=partial(self._handle_event, name),
            clock=self._clock,
            events_dropped=partial(self._keys.events_dropped, name),
            nodes_changed=self._nodes_changed,
            resolve_names=self._resolve_names,
            dial=self._dial,
        )
        self._links[name] = link
        self._tasks[name] = group.create_task(link.run(), name=f"link {name}")

    def _emit_listing(self, event: events.SourceEvent) -> None:
        if isinstance(event, events.KeysRestarted):
            self._newest.fetch_again()
        self._emit(event)

    def _handle_event(self, name: str, event: events.SourceEvent) -> None:
        if isinstance(event, (events.KeyStored, events.KeyRemoved)):
            if name != self._keys.followed_name:
                return
            self._newest.fetch_again()
        self._drains.observe(event)
        if isinstance(event, events.NodeReported) and event.report.applied_index > self._applied_index:
            self._applied_index = event.report.applied_index
            self._targets_due.set()
            self._newest.fetch_again()  # no event reports an expiry, or the new name of an author
        match event:
            case events.NodeReported(link=link, report=report) if link == ATTACHED:
                self._attached_name = report.name
                self._names |= {peer.node: peer.name for peer in report.peers if peer.name}
            case events.Noted(node=node) if node == ATTACHED and self._attached_name:
                event = replace(event, node=self._attached_name)
        self._emit(event)

    def _close_link(self, name: str) -> None:
        if name in self._links:
            del self._links[name]
            self._tasks.pop(name).cancel()
            self._keys.links_changed()

    def _nodes_changed(self) -> None:
        self._applied_index = 0
        self._work.nodes_changed()
        self._keys.links_changed()
        self._poll_now.set()

    def _resolve_names(self, text: str) -> str:
        return with_names(text, self._names)

    # -- requests

    def _clients(self) -> list[Client]:
        """Return the connected clients. Those whose node has a leader come first: the others return stale results."""
        links = sorted(self._links.values(), key=lambda link: not link.has_leader)
        return [link.client for link in links if link.client is not None]

    def _client(self, link: str = "") -> Client:
        """Return the client of the connection named `link`, or any connected client if `link` is empty.

        Raises SourceError if there is no such client.
        """
        if link:
            node_link = self._links.get(link)
            if node_link is None or node_link.client is None:
                raise SourceError(f"{link} does not answer")
            return node_link.client
        clients = self._clients()
        if not clients:
            raise SourceError("no node answers; start one, then try again")
        return clients[0]

    def _controls(self) -> list[str]:
        """Return the control sockets of the running full nodes. Those that respond and have a leader come first."""
        links = sorted(self._links.values(), key=lambda link: (link.client is None, not link.has_leader))
        return [link.control for link in [link for link in links if link.has_catalog] or links]

    async def _keep_targets(self) -> None:
        """Fetch the folders' own numbers of copies whenever the catalog has changed, until cancelled."""
        while True:
            await self._targets_due.wait()
            self._targets_due.clear()
            with suppress(SourceError):  # the next change of the catalog repeats this
                chosen = await self.call(fetch_folder_copies)
                if chosen != self._folder_copies:
                    self._folder_copies = chosen
                    self._emit(events.CopiesChosen(chosen))
            await self._clock.sleep(TARGETS_PAUSE_S)

    @property
    def counts_on_request(self) -> bool:
        return True

    # -- actions

    def refresh(self, *, dial: bool = True) -> None:
        if not dial:
            for link in self._links.values():
                link.stop_retrying()
            return
        self._keys.list_again()
        self._targets_due.set()
        self._poll_now.set()
        self._drains.poll_now()
        for link in self._links.values():
            link.retry_now()

    def list_first(self, scopes: Sequence[Scope]) -> None:
        self._keys.wanted_first = scopes

    async def manage(self, operation: Callable[[Supervisor], Awaitable[R]]) -> R:
        if self._supervisor is None:
            raise SourceError("this dashboard does not manage the nodes of this cluster")
        return await operation(self._supervisor)

    async def unlock(self, secret: str) -> None:
        if self._supervisor is not None:
            await self._supervisor.unlock(secret)
            return
        assert self._dial is not None
        try:
            async with await self._dial() as client:
                await client.unlock(secret)
        except DfsError as error:
            raise SourceError(str(error)) from error
        self.refresh()

    @property
    def started_here(self) -> tuple[str, ...]:
        return self._supervisor.started_here if self._supervisor is not None else ()

    async def close(self, *, stop_nodes: bool) -> None:
        # Let a start in progress finish if the nodes are to keep running. A locked node may wait forever.
        self._leaves_nodes = not stop_nodes and self._supervisor is not None and bool(self._supervisor.locked)
        if self._start_task is not None and not self._start_task.done():
            if stop_nodes or self._leaves_nodes:
                self._start_task.cancel()
            await asyncio.wait([self._start_task])
        for name in list(self._links):
            self._close_link(name)
        await self._work.close()
        if stop_nodes and self._supervisor is not None:
            await self._supervisor.stop_started()

    async def call(self, use: Callable[[Client], Awaitable[R]], link: str = "", *, wait_s: float | None = CALL_S) -> R:
        try:
            async with asyncio.timeout(wait_s):
                if link or (wait_s is not None and wait_s <= CALL_S):
                    return await use(self._client(link))
                return await self._run_work(use, repeat=wait_s is None)
        except DfsError as error:
            raise to_source_error(error, self._resolve_names(plain_message(error))) from error
        except TimeoutError:
            raise NoResponse(f"the node did not answer within {wait_s:.0f} s") from None

    async def _run_work(self, use: Callable[[Client], Awaitable[R]], *, repeat: bool) -> R:
        """Call `use` with the client for long work. With `repeat`, a lost connection repeats all of it, not a read."""

        async def once() -> R:
            return await use(await self._work.client())

        if not self._work.in_use:
            self._client()  # new work fails immediately if no node is connected
        with self._work.using(), repeated_requests():
            return await (with_reconnect(once) if repeat else once())
