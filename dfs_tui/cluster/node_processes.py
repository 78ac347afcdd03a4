"""Starts and stops the nodes of the local cluster, and remembers which of them this dashboard started.

It uses `dfs_core.local` and adds what only the caller knows: that a node is being started or stopped, the current step,
that a node was killed on purpose, and why a new node could not be created.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from dfs_core.client import DfsError
from dfs_core.local import LocalCluster, NodeFailed, NodeWish, local_root
from dfs_core.local import LocalNode as CoreNode
from dfs_core.local.state import free_bytes
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.types import LocalNode, NewNode, NodeProposal, ProcessState

R = TypeVar("R")
JOINED, STARTING, READY = "joined", "starting", "ready"  # steps of `LocalCluster`
ACTION_S = 180.0  # starting and stopping have their own deadlines; this one is for unexpected cases
_STATES = {
    "running": ProcessState.RUNNING,
    "starting": ProcessState.STARTING,
    "stopped": ProcessState.STOPPED,
    "crashed": ProcessState.FAILED,
}


class Supervisor:
    """One local cluster. `changed` is called when `look` would return something new, and `parting` with the name of a
    node that is about to end on purpose.
    """

    def __init__(self, cluster: LocalCluster, changed: Callable[[], None], parting: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._changed, self._parting = changed, parting
        self._steps: dict[str, str] = {}  # the current step of nodes that are not ready yet
        self._stopping: set[str] = set()
        self._killing: set[str] = set()
        self._killed: set[str] = set()
        self._started: set[str] = set()
        self._failed: dict[str, tuple[NewNode, str]] = {}  # nodes that could not be created, with the reason

    @property
    def started_here(self) -> tuple[str, ...]:
        """Running nodes that were started by this dashboard, including those being created."""
        running = self._started_running()
        return (*running, *sorted(self._steps.keys() - running))

    def _started_running(self) -> list[str]:
        try:
            known = self._cluster.nodes()
        except (DfsError, OSError):
            return []
        return [node.name for node in known if node.state in ("running", "starting") and node.name in self._started]

    async def look(self) -> tuple[LocalNode, ...]:
        """All nodes, including those being created. SourceError: the cluster's folder cannot be read."""
        known = await self._within(asyncio.to_thread(self._cluster.nodes))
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
        return (*(self._node(node) for node in known), *new, *failed)

    def _node(self, node: CoreNode) -> LocalNode:
        state = _STATES[node.state]
        error = self._steps.get(node.name, "") if state is ProcessState.STARTING else ""
        if node.name in self._killing:
            state = ProcessState.KILLED  # it is about to end
        elif node.name in self._stopping and state is ProcessState.RUNNING:
            state = ProcessState.STOPPING
        elif state is ProcessState.FAILED:
            if node.name in self._killed:
                state = ProcessState.KILLED
            else:
                _, error = self._failed.get(node.name, (None, "ended unexpectedly; 6 and its log say why"))
            if node.name in self._steps:
                state, error = ProcessState.STARTING, self._steps[node.name]
        elif state is ProcessState.STOPPED and node.name in self._steps:
            state, error = ProcessState.STARTING, self._steps[node.name]
        return LocalNode(node.name, node.node_id, state, node.pid or 0, node.listen, error, node.control)

    # -- actions

    async def bring_up(self, nodes: int, base_port: int | None = None) -> None:
        """Create and start nodes until `nodes` run and all existing ones do. SourceError names the node that failed."""
        await self._act(self._cluster.up(nodes, self._hear, base_port=base_port))

    async def start(self, name: str) -> None:
        """Start a node. Returns when it is ready."""
        self._step(name, "starting")
        await self._act(self._cluster.start(name, self._hear))

    async def propose(self, new: NewNode) -> NodeProposal:
        """What `add` would create now, and what is wrong with it."""
        wish = _wish(new)
        filled = await self._within(asyncio.to_thread(self._cluster.fill, wish))
        found = await self._within(self._cluster.check(wish))
        chosen = replace(new, name=filled.name, folder=filled.folder, port=filled.port)
        free = await asyncio.to_thread(free_bytes, Path(filled.folder))
        root = "" if self._cluster.root == local_root() else str(self._cluster.root)
        return NodeProposal(chosen, found, free, root)

    async def add(self, new: NewNode) -> str:
        """Create, join and start a node. Returns its name. If it fails, `look` lists it with the reason."""
        self._failed.pop(new.replaces, None)
        wish = _wish(new)  # defaults are chosen when the cluster is locked: name and port may be taken until then
        expected = await self._within(asyncio.to_thread(self._cluster.fill, wish))
        known = {node.name for node in await self._within(asyncio.to_thread(self._cluster.nodes))}
        try:
            return (await self._act(self._cluster.add(self._hear, wish))).name
        except SourceError as error:
            cause = error.__cause__
            name = cause.node if isinstance(cause, NodeFailed) else expected.name
            if name not in known:
                why = str(error).removeprefix(f"{name}: ")
                # Without the invitation: events may be recorded, and the invitation may still be valid.
                self._failed[name] = (replace(new, invitation="", replaces=name), why)
                self._changed()
            raise

    async def stop(self, name: str) -> None:
        """Stop a node cleanly."""
        await self._end(name, self._stopping, self._cluster.stop(name))

    async def kill(self, name: str) -> None:
        """End a node's process with SIGKILL."""
        await self._end(name, self._killing, self._cluster.kill(name))
        self._killed.add(name)

    async def freeze(self, name: str, seconds: float) -> None:
        """Freeze a node's process (SIGSTOP). Returns when it continues, as it also does on cancellation."""
        await self._within(self._cluster.freeze(name, seconds))

    async def restart(self, name: str) -> None:
        """Stop a node if it runs, and start it. Returns when it is ready."""
        self._parting(name)
        self._step(name, "restarting")
        await self._act(self._cluster.restart(name, self._hear))

    async def remove(self, name: str) -> None:
        """Remove a node from the cluster for ever, end its process and delete its folder. Refused if the last copies
        would be lost. A node that was never created is forgotten.
        """
        known = await self._within(asyncio.to_thread(self._cluster.nodes))
        if self._failed.pop(name, None) is not None and all(node.name != name for node in known):
            self._changed()
            return
        await self._end(name, self._stopping, self._cluster.remove(name))

    async def _end(self, name: str, ending: set[str], action: Awaitable[object]) -> None:
        """Act on a node that ends on purpose. It is in `ending` until the action is done."""
        self._parting(name)
        ending.add(name)
        self._changed()
        try:
            await self._act(action)
        finally:
            ending.discard(name)
        self._started.discard(name)

    async def log(self, name: str, lines: int) -> tuple[str, ...]:
        """The last lines of a node's log."""
        return tuple(await self._within(asyncio.to_thread(self._cluster.log_tail, name, lines)))

    async def stop_started(self) -> None:
        """Stop the nodes that this dashboard started, one after the other, so that the log keeps its majority as long
        as possible.
        """
        for name in self._started_running():
            await self.stop(name)

    def _hear(self, name: str, step: str) -> None:
        """Called by `LocalCluster` at each step, from its tasks."""
        if step in (STARTING, READY):
            self._started.add(name)
        self._step(name, step)

    def _step(self, name: str, step: str) -> None:
        """Set the current step of a node. "joined" is shown together with the next step."""
        self._failed.pop(name, None)
        if step == READY:
            self._steps.pop(name, None)
        else:
            self._killed.discard(name)
            has_joined = self._steps.get(name, "").startswith(JOINED)
            self._steps[name] = f"{JOINED}, {step}" if has_joined and step != JOINED else step
        self._changed()

    async def _act(self, action: Awaitable[R]) -> R:
        try:
            return await self._within(action)
        finally:
            self._steps.clear()
            self._changed()

    @staticmethod
    async def _within(action: Awaitable[R]) -> R:
        try:
            async with asyncio.timeout(ACTION_S):
                return await action
        except DfsError as error:
            raise SourceError(str(error)) from error
        except OSError as error:
            raise SourceError(f"{error.filename or 'the local cluster'}: {error.strerror or error}") from error
        except TimeoutError:
            raise SourceError(f"not done after {ACTION_S:.0f} s") from None


def _wish(new: NewNode) -> NodeWish:
    return NodeWish(new.name, new.folder, new.port, new.capacity_bytes, new.invitation)
