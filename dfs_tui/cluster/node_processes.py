"""Start and stop the nodes of the local cluster, and track which of them this dashboard started.

This wraps `dfs_core.local` and adds what only the dashboard knows about a node: whether it is being started or stopped,
its current startup step, whether it was killed on purpose, and why it could not be created.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from dfs_core.autolock.slots import SLOTS_NAME
from dfs_core.client import Client, DfsError, NodeLocked
from dfs_core.local import LocalCluster, NodeFailed, NodeWish, local_root
from dfs_core.local import LocalNode as CoreNode
from dfs_core.local.state import free_bytes
from dfs_tui.cluster.shared_value_types import LocalNode, NewNode, NodeProposal, ProcessState
from dfs_tui.cluster.source import SourceError

R = TypeVar("R")
JOINED, STARTING, READY = "joined", "starting", "ready"  # startup steps that `LocalCluster` reports
PROBE_S = 2.0
ACTION_S = 180.0  # a last resort: starting and stopping have their own timeouts
_STATES = {
    "running": ProcessState.RUNNING,
    "starting": ProcessState.STARTING,
    "stopped": ProcessState.STOPPED,
    "crashed": ProcessState.FAILED,
}


class Supervisor:
    """Manages the node processes of one local cluster.

    `changed` is called when the result of `list_nodes` has changed. `before_stop` is called with the name of a node
    that is about to be stopped on purpose.
    """

    def __init__(self, cluster: LocalCluster, changed: Callable[[], None], before_stop: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._changed, self._before_stop = changed, before_stop
        self._steps: dict[str, str] = {}  # the current step of nodes that are not ready yet
        self._stopping: set[str] = set()
        self._killing: set[str] = set()
        self._killed: set[str] = set()
        self._started: dict[str, int | None] = {}  # the pid of each node started here; None until it is ready
        self._failed: dict[str, tuple[NewNode, str]] = {}  # nodes that could not be created, with the reason
        self.locked: dict[str, NodeLocked] = {}  # the nodes that wait for their keys
        self._none_is_locked = asyncio.Event()

    @property
    def started_here(self) -> tuple[str, ...]:
        """Running nodes that were started by this dashboard, including those being created."""
        running = self._started_running()
        return (*running, *sorted(self._steps.keys() - running))

    def _started_running(self) -> list[str]:
        running = self._running_pids()
        return [name for name, pid in running.items() if name in self._started and self._started[name] in (None, pid)]

    def _running_pids(self) -> dict[str, int | None]:
        try:
            return {node.name: node.pid for node in self._cluster.nodes() if node.state in ("running", "starting")}
        except (DfsError, OSError):
            return {}

    async def list_nodes(self) -> tuple[LocalNode, ...]:
        """Return all local nodes but the removed ones, including those that are being created or could not be created.

        Raises SourceError if the cluster's directory cannot be read.
        """
        known = await self._with_timeout(asyncio.to_thread(self._cluster.nodes))
        self.locked = {node.name: why for node in known if (why := await _why_waiting(node))}
        if self.locked:
            self._none_is_locked.clear()
        else:
            self._none_is_locked.set()
        made = {node.name for node in known}
        new = [
            LocalNode(name, "", ProcessState.STARTING, error=step)
            for name, step in sorted(self._steps.items())
            if name not in made
        ]
        failed = [
            LocalNode(name, "", ProcessState.FAILED, error=why, wish=wish)
            for name, (wish, why) in sorted(self._failed.items())
            if name not in made and name not in self._steps
        ]
        return (*(self._node(node) for node in known if not node.is_removed), *new, *failed)

    def _node(self, node: CoreNode) -> LocalNode:
        if node.rejection:
            return LocalNode(node.name, node.node_id, ProcessState.REJECTED, 0, node.listen, node.rejection)
        state = _STATES[node.state]
        error = self._steps.get(node.name, "") if state is ProcessState.STARTING else ""
        if node.name in self._killing:
            state = ProcessState.KILLED  # the process is about to exit
        elif node.name in self._stopping and state is ProcessState.RUNNING:
            state = ProcessState.STOPPING
        elif state is ProcessState.FAILED:
            if node.name in self._killed:
                state = ProcessState.KILLED
            else:
                _, error = self._failed.get(node.name, (None, "exited unexpectedly"))
            if node.name in self._steps:
                state, error = ProcessState.STARTING, self._steps[node.name]
        elif state is ProcessState.STOPPED and node.name in self._steps:
            state, error = ProcessState.STARTING, self._steps[node.name]
        elif node.name in self.locked:
            state, error = ProcessState.LOCKED, "waits for its passphrase or the recovery sheet"
        return LocalNode(node.name, node.node_id, state, node.pid or 0, node.listen, error, node.control)

    # -- actions

    async def bring_up(self, nodes: int | None, base_port: int | None = None) -> None:
        """Start all existing nodes, and create more until at least `nodes` are running.

        Without `nodes`, only a new cluster gets nodes. Raises SourceError, naming the node, if one fails.
        """
        while True:
            up = self._cluster.up(nodes, self._record_progress, base_port=base_port, replace_removed=False)
            try:
                await self._run_action(up)
            except SourceError:
                if not self.locked:
                    raise
                await self._none_is_locked.wait()  # a person may take longer than a start is allowed to
                if not self._running_pids():
                    return
            else:
                return

    async def unlock(self, secret: str) -> None:
        """Unlock the waiting nodes that `secret` opens. Raises SourceError if it opens none."""
        waiting, errors = list(self.locked.values()), []
        for node in waiting:
            try:
                async with await Client.connect(data_dir=Path(node.data_dir)) as client:
                    await client.unlock(secret)
            except DfsError as error:
                errors.append(error)
        self._changed()
        if errors and len(errors) == len(waiting):
            raise SourceError(str(errors[0])) from errors[0]

    async def start(self, name: str) -> None:
        """Start a node and wait until it is ready."""
        self._step(name, "starting")
        await self._run_action(self._cluster.start(name, self._record_progress))

    async def propose(self, new: NewNode) -> NodeProposal:
        """Return the node that `add` would create from `new`, with defaults filled in and any validation errors."""
        request = _node_request(new)
        filled = await self._with_timeout(asyncio.to_thread(self._cluster.fill, request))
        found = await self._with_timeout(self._cluster.check(request))
        chosen = replace(new, name=filled.name, folder=filled.folder, port=filled.port)
        free = await asyncio.to_thread(free_bytes, Path(filled.folder))
        root = "" if self._cluster.root == local_root() else str(self._cluster.root)
        return NodeProposal(chosen, found, free, root)

    async def add(self, new: NewNode) -> str:
        """Create a node, join it to the cluster, start it and return its name.

        Raises SourceError on failure. `list_nodes` then shows the node with the reason.
        """
        self._failed.pop(new.replaces, None)
        # Leave the defaults open until the cluster is locked, because the name or port may be taken before that.
        request = _node_request(new)
        expected = await self._with_timeout(asyncio.to_thread(self._cluster.fill, request))
        known = {node.name for node in await self._with_timeout(asyncio.to_thread(self._cluster.nodes))}
        try:
            return (await self._run_action(self._cluster.add(self._record_progress, request))).name
        except SourceError as error:
            cause = error.__cause__
            name = cause.node if isinstance(cause, NodeFailed) else expected.name
            if name not in known:
                why = cause.reason if isinstance(cause, NodeFailed) else str(error)
                self._failed[name] = (replace(new, replaces=name), why)
                self._changed()
            raise

    async def stop(self, name: str) -> None:
        """Stop a node cleanly."""
        await self._end(name, self._stopping, self._cluster.stop(name))

    async def kill(self, name: str) -> None:
        """Kill a node's process with SIGKILL."""
        await self._end(name, self._killing, self._cluster.kill(name))
        self._killed.add(name)

    async def freeze(self, name: str, seconds: float) -> None:
        """Suspend a node's process (SIGSTOP) for `seconds`, then resume it. Cancellation also resumes it."""
        await self._with_timeout(self._cluster.freeze(name, seconds))

    async def restart(self, name: str) -> None:
        """Stop a node if it is running, start it, and wait until it is ready."""
        self._before_stop(name)
        self._step(name, "restarting")
        await self._run_action(self._cluster.restart(name, self._record_progress))

    async def remove(self, name: str, *, force: bool = False) -> None:
        """Remove a node from the cluster permanently, stop its process and delete its data directory.

        For a node that could not be created, only its list entry is dropped. Raises SourceError if the last copies of
        any data would be lost, unless `force` is set.
        """
        known = await self._with_timeout(asyncio.to_thread(self._cluster.nodes))
        if self._failed.pop(name, None) is not None and all(node.name != name for node in known):
            self._changed()
            return
        await self._end(name, self._stopping, self._cluster.remove(name, force=force))

    async def _end(self, name: str, ending: set[str], action: Awaitable[object]) -> None:
        """Await `action`, which stops the node `name` on purpose. While it runs, `name` is kept in the set `ending`."""
        self._before_stop(name)
        ending.add(name)
        self._changed()
        try:
            await self._run_action(action)
        finally:
            ending.discard(name)
        self._started.pop(name, None)

    async def log(self, name: str, lines: int) -> tuple[str, ...]:
        """Return the last `lines` lines of a node's log."""
        return tuple(await self._with_timeout(asyncio.to_thread(self._cluster.log_tail, name, lines)))

    async def stop_started(self) -> None:
        """Stop the nodes that this dashboard started, one at a time, so that Raft keeps a majority as long as
        possible.
        """
        for name in self._started_running():
            await self.stop(name)

    def _record_progress(self, name: str, step: str) -> None:
        """Record a startup step of a node. `LocalCluster` calls this from its tasks as a progress callback."""
        if step == STARTING:
            self._started[name] = None
        elif step == READY and self._started.get(name, 0) is None:  # not a node that was only waited for
            self._started[name] = self._running_pids().get(name)
        self._step(name, step)

    def _step(self, name: str, step: str) -> None:
        """Record which startup step the node `name` has reached, so that the dashboard shows it as the node's state.

        Any earlier failure of the node is forgotten. `READY` ends the startup and removes the text. After `JOINED`, a
        later step is shown together with it, as in "joined, starting".
        """
        self._failed.pop(name, None)
        if step == READY:
            self._steps.pop(name, None)
        else:
            self._killed.discard(name)
            has_joined = self._steps.get(name, "").startswith(JOINED)
            self._steps[name] = f"{JOINED}, {step}" if has_joined and step != JOINED else step
        self._changed()

    async def _run_action(self, action: Awaitable[R]) -> R:
        try:
            return await self._with_timeout(action)
        finally:
            self._steps.clear()
            self._changed()

    @staticmethod
    async def _with_timeout(action: Awaitable[R]) -> R:
        try:
            async with asyncio.timeout(ACTION_S):
                return await action
        except DfsError as error:
            raise SourceError(str(error)) from error
        except OSError as error:
            raise SourceError(f"{error.filename or 'the local cluster'}: {error.strerror or error}") from error
        except TimeoutError:
            raise SourceError(f"the operation on a local node timed out after {ACTION_S:.0f} s") from None


async def _why_waiting(node: CoreNode) -> NodeLocked | None:
    """Return the response of a node that waits for its key, or None if it does not."""
    data_dir = Path(node.data_dir)
    with suppress(DfsError, OSError):
        if node.state == "starting" and await asyncio.to_thread((data_dir / SLOTS_NAME).exists):
            try:
                async with asyncio.timeout(PROBE_S), await Client.connect(data_dir=data_dir) as client:
                    await client.status()
            except NodeLocked as locked:
                return locked
    return None


def _node_request(new: NewNode) -> NodeWish:
    return NodeWish(new.name, new.folder, new.port, new.capacity_bytes)
