"""Start, stop and inspect the node processes of a local cluster.

A node's state is read from the operating system on every query: a node that was started and has no process has crashed.
Each query also reaps child processes that have exited, so that no zombies remain. Methods that change something must be
called with the cluster's lock held, and record the change in cluster.json.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Literal, TypeVar

import msgspec

from dfs_core.encoding.control_messages import GetStatus
from dfs_core.errors import DfsError, NodeFailed, NodeLocked
from dfs_core.limits import NODE_START_TIMEOUT_S, NODE_STOP_TIMEOUT_S
from dfs_core.local import process, state
from dfs_core.local.stall_timeout import last_write_ns, stall_timeout
from dfs_core.local.state import HOST, NodeRecord, choose_port, port_was_in_use
from dfs_core.machine.rejection_mark import why_rejected
from dfs_core.problems.advice import STOP_AS, Explanation, with_advice
from dfs_core.problems.text_parsers import WAS_REMOVED, child_error
from dfs_core.store.data_dir import marker_of
from dfs_core.transport.control_socket import find_control_socket
from dfs_core.transport.link import connect_local
from dfs_core.transport.sockets import owner_of, user_name
from dfs_core.util.format import shell_word
from dfs_core.util.shield import finish_future

Result = TypeVar("Result")

_PORT_TRIES = 5  # attempts to start a node, each on another free port
_UNLOCK_WAIT_S = 10.0  # for the keepers of a node with autolock

OnProgress = Callable[[str, str], None]  # called with a node's name and a human-readable step


class LocalNode(msgspec.Struct, frozen=True):
    """The current state of a node in a local cluster. `pid` is None unless its process is running.

    `node_id` and `control` (the path of its control socket) are empty before its first start. If the cluster has
    rejected the node, `rejection` has the reason and the way out, and the node is not "crashed" but "stopped".
    `locked` means that a "starting" node waits for its key; only `LocalCluster.checked_nodes` sets it.
    """

    name: str
    node_id: str
    pid: int | None
    state: Literal["running", "stopped", "crashed", "starting"]
    listen: str
    control: str
    data_dir: str
    rejection: str = ""
    locked: bool = False

    @property
    def is_removed(self) -> bool:
        """Whether the node was rejected because it is no longer a member."""
        return WAS_REMOVED in self.rejection


class NodeProcesses:
    """Manages the node processes of the local cluster in `root`."""

    def __init__(self, root: Path, environment: Mapping[str, str]) -> None:
        self._root = root
        self._environment = dict(environment)
        self._children: dict[int, subprocess.Popen[bytes]] = {}

    def inspect(self, record: NodeRecord) -> LocalNode:
        """Return the node's current state, from its record and its process."""
        self._reap()
        alive = process.is_running(record.pid, record.mark)
        ready = record.ready or (alive and process.read_ready(self.folder(record)) is not None)
        data_dir = self.plan(record).data_dir
        rejection = why_rejected(data_dir)
        stopped = not record.pid or (not alive and (record.stopping or bool(rejection)))
        return LocalNode(
            name=record.name,
            node_id=record.node_id if alive or not record.node_id else _member_in(data_dir, record),
            pid=record.pid if alive else None,
            state="stopped" if stopped else "crashed" if not alive else "running" if ready else "starting",
            listen=f"{HOST}:{record.port}",
            control=record.control,
            data_dir=str(data_dir),
            rejection=rejection,
        )

    def folder(self, record: NodeRecord) -> Path:
        """Return the directory that holds the node's data directory, log and ready.json."""
        return Path(record.folder) if record.folder else self._root / record.name

    def plan(self, record: NodeRecord, bootstrap: Sequence[str] = ()) -> process.NodePlan:
        """Return the parameters with which the node's process is started."""
        return process.NodePlan(record.name, self.folder(record), f"{HOST}:{record.port}", bootstrap)

    async def set_up(
        self, plan: process.NodePlan, arguments: Sequence[str], *, given: Callable[[], Awaitable[str]] | None = None
    ) -> bytes:
        """Run `dfs-core init` or `dfs-core join` and return its output.

        Raises NodeFailed if the command fails; running it again resumes from the files already created.
        """
        return await process.run(plan, arguments, self._environment, given=given)

    async def start(self, record: NodeRecord, report: OnProgress) -> None:
        """Start the node unless it is running, and wait until it is ready. The node connects to the older nodes."""
        for tries_left in reversed(range(_PORT_TRIES)):
            if not process.is_running(record.pid, record.mark):
                self._reap()
                record = await self._spawn(record, report)
            if record.ready:
                return
            try:
                await self._wait_ready_line(record)
            except NodeFailed as error:
                # Another program may take the port between our check and the node's start.
                running = process.is_running(record.pid, record.mark)
                if running or not tries_left or not port_was_in_use(error, record.port):
                    raise
            else:
                report(record.name, "ready")
                return

    async def _spawn(self, record: NodeRecord, report: OnProgress) -> NodeRecord:
        known = state.load(self._root).nodes
        port = choose_port(record.port, {node.port for node in known if node.name != record.name})
        if port != record.port:
            report(record.name, f"port {record.port} is in use, using {port}")
        record = msgspec.structs.replace(record, port=port, ready=False, stopping=False)
        # Save before waiting: if two nodes start concurrently on new ports, the later one must see the other's port, or
        # they never find each other.
        self.save(record)
        report(record.name, "starting")
        plan = self.plan(record, [f"{HOST}:{node.port}" for node in _to_dial(known, record.name)])

        def begin() -> NodeRecord:
            child = process.spawn(plan, self._environment)
            self._children[child.pid] = child
            begun = msgspec.structs.replace(record, pid=child.pid, mark=process.start_mark(child.pid) or "")
            self.save(begun)
            return begun

        try:
            # A running node must be recorded, or it could never be stopped.
            return await finish_future(asyncio.get_running_loop().run_in_executor(None, begin))
        except OSError as error:
            reason = f"{plan.folder} cannot be used: {error.strerror or error}. Check whether its disk is connected"
            raise NodeFailed(record.name, reason) from error

    async def _wait_ready_line(self, record: NodeRecord) -> None:
        folder = self.folder(record)

        def ready_line() -> process.Ready | None:
            line = process.read_ready(folder)
            if line is None and not process.is_running(record.pid, record.mark):
                self._reap()
                last_lines = process.log_tail(folder, 1) or ["its log is empty"]
                raise NodeFailed(record.name, f"exited during startup: {child_error(last_lines[0])}")
            return line

        try:
            async with stall_timeout(NODE_START_TIMEOUT_S, lambda: last_write_ns(self.plan(record).data_dir)):
                while (ready := await _within(_UNLOCK_WAIT_S, ready_line)) is None:
                    await _raise_if_locked(self.plan(record).data_dir)
        except TimeoutError:
            log = folder / process.LOG_NAME
            raise NodeFailed(
                record.name, f"not ready after {NODE_START_TIMEOUT_S:.0f} s without progress; see {log}"
            ) from None
        self.save(msgspec.structs.replace(record, node_id=ready.node_id, control=ready.control, ready=True))

    async def stop(self, record: NodeRecord, report: OnProgress) -> None:
        """Stop the node and wait until its process has exited. It is killed if it takes over NODE_STOP_TIMEOUT_S."""
        if process.is_running(record.pid, record.mark):
            # Save before sending the signal, because this process may exit before the node does.
            self.save(msgspec.structs.replace(record, stopping=True))
        try:
            signalled = process.send_signal(record.pid, record.mark, signal.SIGTERM)
        except PermissionError as error:
            raise DfsError(self._not_owner_message(record)) from error
        if signalled:
            report(record.name, "stopping")
            try:
                async with asyncio.timeout(NODE_STOP_TIMEOUT_S):
                    await self._wait_gone(record)
            except TimeoutError:
                report(record.name, "did not stop in time; killing it")
                await self.kill(record)
        self._reap()
        self.save(msgspec.structs.replace(record, pid=0, mark="", ready=False, stopping=False))

    def _not_owner_message(self, record: NodeRecord) -> str:
        """Build the error message for a node that this user cannot stop: who started it, and what to do."""
        proc = Path(f"/proc/{record.pid}")  # does not exist on macOS
        user, root = owner_of(proc) if proc.exists() else "root", shell_word(str(self._root))
        problem = f"{record.name} was started by {user}, and only {user} can stop it"
        return with_advice(problem, STOP_AS(user=user, root=root, me=user_name(os.getuid())))

    async def kill(self, record: NodeRecord) -> None:
        """Kill the node and wait until its process has exited. It counts as crashed, because no stop is recorded."""
        process.send_signal(record.pid, record.mark, signal.SIGKILL)
        await self._wait_gone(record)

    async def _wait_gone(self, record: NodeRecord) -> None:
        await process.wait_until(lambda: not process.is_running(record.pid, record.mark))
        self._reap()

    def _reap(self) -> None:
        """Reap every child process that has exited. This is thread-safe."""
        for pid, child in list(self._children.items()):
            if child.poll() is not None:
                self._children.pop(pid, None)

    def save(self, record: NodeRecord) -> None:
        """Write the node's record to cluster.json."""
        state.change(self._root, lambda known: known.with_node(record))


async def _within(timeout_s: float, condition: Callable[[], Result | None]) -> Result | None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            return await process.wait_until(condition)
    return None


async def with_lock_state(node: LocalNode, timeout_s: float) -> LocalNode:
    """Return `node`, marked as locked if it says within `timeout_s` that it waits for its key."""
    if node.state == "starting":
        try:
            async with asyncio.timeout(timeout_s):
                await _raise_if_locked(Path(node.data_dir))
        except NodeLocked:
            return msgspec.structs.replace(node, locked=True)
        except TimeoutError:
            return node
    return node


async def _raise_if_locked(data_dir: Path) -> None:
    """Raise NodeLocked if the starting node waits for its key. It keeps running, so that it can be unlocked."""
    try:
        link = await connect_local(find_control_socket(data_dir))
        try:
            await link.call(GetStatus(), timeout_s=_UNLOCK_WAIT_S)
        finally:
            await link.close()
    except NodeLocked as error:
        advice = f"Run 'dfs-core unlock --data-dir {shell_word(str(data_dir))}'"
        raise error.reword(Explanation(error.problem, advice, ". ")) from None
    except DfsError:
        return  # it does not listen yet


def _member_in(data_dir: Path, record: NodeRecord) -> str:
    """Return the node id from the marker file in `data_dir`, or the id in `record` if that file is unreadable.

    The two differ after `recovery rejoin`, which gives the node a new id.
    """
    try:
        return str(marker_of(data_dir).node)
    except DfsError:
        return record.node_id


def _to_dial(known: Sequence[NodeRecord], name: str) -> list[NodeRecord]:
    """Return the nodes that node `name` should connect to: all older ones, and any newer ones that have ever run."""
    names = [node.name for node in known]
    position = names.index(name) if name in names else len(names)
    return [node for at, node in enumerate(known) if at < position or (at > position and node.node_id)]
