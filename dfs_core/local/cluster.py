"""Manage a cluster of node processes on this machine, with its files under one root directory.

    ROOT/cluster.json         the nodes that were started (see the module `state`)
    ROOT/lock                 held during a change
    ROOT/recovery-sheet.txt   the cluster's first recovery sheet, until the user moves it
    ROOT/n1/                  data/ (the node's data directory), node.log, ready.json
    ROOT/n2/ ...              or in a directory that the user chose

The nodes keep running after the process that started them exits, unless it has used `running`. The command line, the
dashboard and tests can use the same cluster concurrently; the lock lets only one of them change it at a time.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from operator import methodcaller
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import msgspec

from dfs_core.client import Client, DfsError, InvalidInput, NodeNotRunning
from dfs_core.disk import presence
from dfs_core.errors import NodeFailed, NoMajority, StoreError
from dfs_core.limits import LOCAL_DOWN_TIMEOUT_S, LOCAL_LOCK_TIMEOUT_S, LOCAL_RETRY_TIMEOUT_S, NODE_START_TIMEOUT_S
from dfs_core.local import process, state
from dfs_core.local.nodes import LocalNode, NodeProcesses, OnProgress, with_lock_state
from dfs_core.local.readiness import Readiness
from dfs_core.local.stall_timeout import stall_timeout
from dfs_core.local.state import (
    NodeRecord,
    NodeWish,
    choose_port,
    port_was_in_use,
    preferred_port,
    problems,
    raise_first_problem,
    record_of,
    with_defaults,
)
from dfs_core.paths import DATA_NAME, local_root
from dfs_core.problems.advice import with_labels
from dfs_core.problems.text_parsers import WAS_REMOVED
from dfs_core.store.data_dir import MARKER_NAME
from dfs_core.store.disks.disk_list import added_disks, delete_readme_beside
from dfs_core.util.format import short_id
from dfs_core.util.shield import shield

if TYPE_CHECKING:
    from dfs_core.local.running_cluster import RunningCluster

Result = TypeVar("Result")

SHEET_NAME = "recovery-sheet.txt"
NODES_DEFAULT = 3
JOINS_AT_ONCE = 6  # dozens would leave no CPU time for the first node, for which they all wait
READY_POLL_S = 0.1  # each poll takes a few milliseconds of CPU time away from nodes that are starting
MEMBERS_TIMEOUT_S = 2.0  # a frozen node, or one without a leader, must not delay `local status` for long
OUT_AFTER = "15s"  # short, so that a user who kills a node on purpose soon sees the repair


class LocalCluster:
    """A cluster of node processes on this machine, with its files under `root`.

    Several instances, even in different processes, may manage the same cluster.
    """

    def __init__(self, root: Path | str | None = None, *, environment: Mapping[str, str] | None = None) -> None:
        """`root` defaults to the user's `local_root()`. `environment` holds extra variables for each node."""
        self.root = Path(root).absolute() if root is not None else local_root()
        self._processes = NodeProcesses(self.root, environment or {})
        self._lock = asyncio.Lock()

    # -- inspection

    def nodes(self) -> list[LocalNode]:
        """Return all nodes in the order of their creation. Reads a few small files."""
        return [self._processes.inspect(record) for record in state.load(self.root).nodes]

    async def checked_nodes(self) -> list[LocalNode]:
        """Return `nodes()`, with locked nodes marked, and stopped ones marked as removed if they are no longer members.

        This asks a running node for the member list. If none responds, no node is marked as removed.
        """
        nodes = await _run_all(with_lock_state(node, MEMBERS_TIMEOUT_S) for node in self.nodes())
        off = [node for node in nodes if node.pid is None and node.node_id]
        if not off:
            return nodes
        try:
            async with asyncio.timeout(MEMBERS_TIMEOUT_S), await self._client() as client:
                layout = await client.layout()
        except (DfsError, TimeoutError):
            return nodes
        members = {node.node for node in layout.nodes}
        removed = [node for node in off if not (layout.stale or node.is_removed or node.node_id in members)]
        return [
            msgspec.structs.replace(node, state="stopped", rejection=WAS_REMOVED) if node in removed else node
            for node in nodes
        ]

    def node(self, name: str) -> LocalNode:
        """Return the node called `name`. Raises InvalidInput if there is no such node."""
        return self._processes.inspect(self._record(name))

    def log_tail(self, name: str, lines: int = 50) -> list[str]:
        """Return the last lines of a node's log."""
        return process.log_tail(self._processes.folder(self._record(name)), lines)

    def _record(self, name: str) -> NodeRecord:
        known = state.load(self.root)
        record = known.find(name)
        if record is None:
            names = ", ".join(node.name for node in known.nodes) or "none; create them with 'dfs-core local up'"
            raise InvalidInput(f"there is no node {name!r} here; the nodes are {names}")
        return record

    # -- the whole cluster

    def running(self, nodes: int = NODES_DEFAULT, *, base_port: int | None = None) -> RunningCluster:
        """Run the cluster within a `with` or `async with` block, which gets clients of the first `nodes` nodes.

        The block begins like `up`. When it ends, or if the start fails, the nodes are stopped, except those that were
        running before. Their data is kept.
        """
        from dfs_core.local.running_cluster import RunningCluster  # no command needs the blocking client

        async def start(stack: contextlib.AsyncExitStack) -> list[LocalNode]:
            running_before = {node.name for node in self.nodes() if node.pid}
            stack.push_async_callback(self._down, _ignore_progress, besides=running_before)
            return (await self.up(nodes, base_port=base_port))[:nodes]

        return RunningCluster(start)

    async def up(
        self,
        nodes: int | None = NODES_DEFAULT,
        on_progress: OnProgress | None = None,
        *,
        base_port: int | None = None,
        replace_removed: bool = True,
    ) -> list[LocalNode]:
        """Start all stopped nodes, create more until there are at least `nodes`, and wait until they are connected.

        If `nodes` is None, a new cluster gets NODES_DEFAULT nodes, and an existing one keeps its size: a node that was
        removed with 'dfs-core remove' is replaced, unless `replace_removed` is false.

        Calling it again does only the remaining work. Raises NodeFailed if a node fails to start; the others keep
        running.
        """
        if nodes is not None and nodes < 1:
            raise InvalidInput(f"a cluster needs at least one node, not {nodes}")
        report = on_progress or _ignore_progress
        started: list[str] = []

        def report_later(name: str, step: str) -> None:  # a removed node is rejected only after it has started
            if step == "ready":
                started.append(name)
            else:
                report(name, step)

        async with self._change() as repair_note:
            if repair_note:
                report("local", repair_note)
            before = state.load(self.root)
            if before.nodes:
                nodes = nodes or max(before.planned, len(before.nodes) if replace_removed else 1)
                await self._drop_removed(report)
                known = self.nodes()
                await _run_all(self._processes.start(self._record(node.name), report_later) for node in known)
                await self._grow(self._plan(nodes - len(known), base_port, report), report)
            else:
                nodes = nodes or NODES_DEFAULT
                first, *others = self._plan(nodes, base_port, report)
                start_first = partial(self._start_first, first, report, nodes, base_port)
                await self._grow(others, report, start_first=start_first)
            if base_port is not None:
                state.change(self.root, lambda known: msgspec.structs.replace(known, base_port=base_port))
        await self._wait_ready()
        found = self.nodes()
        for node in found:
            if node.name in started and not node.rejection:
                report(node.name, "ready")
        if any(node.is_removed for node in found) and not all(node.is_removed for node in found):
            return await self.up(nodes, on_progress, base_port=base_port)  # drops and replaces the node
        for node in found:
            if node.rejection:
                raise NodeFailed(node.name, node.rejection)
        return found

    async def _drop_removed(self, report: OnProgress) -> None:
        """Drop from cluster.json the nodes that were removed with 'dfs-core remove'. Their directories are kept.

        The cluster would reject these nodes if they were started again. If no node would be left, all of them stay.
        """
        nodes = await self.checked_nodes()
        removed = [node for node in nodes if node.is_removed]
        for node in removed if removed != nodes else ():
            await self._processes.stop(self._record(node.name), _ignore_progress)
            state.change(self.root, methodcaller("without", node.name))
            report(
                node.name,
                f"was removed from the cluster; its directory {node.data_dir} can be deleted once"
                " 'dfs-core health' says HEALTHY",
            )

    async def add(self, on_progress: OnProgress | None = None, wish: NodeWish | None = None) -> LocalNode:
        """Create one more node, and wait until it is ready and connected to the other running nodes.

        `wish` holds the requested name, directory, port and so on. Raises InvalidInput if these cannot be used; nothing
        is changed then. Raises NodeNotRunning if no node is running to invite the new one. Raises NodeFailed if the
        node cannot join, or fails to start; in the second case it is still listed by `nodes()`.
        """
        report = on_progress or _ignore_progress
        async with self._change():
            wish = wish or NodeWish()
            raise_first_problem(await self.check(wish))
            wish = self.fill(wish)  # if another program has just taken the default port, this picks a new one
            if not state.load(self.root).nodes:
                await self._start_first(wish, report)
            else:
                await self._grow([wish], report)
        await self._wait_ready()
        return self.node(wish.name)

    def fill(self, wish: NodeWish | None = None) -> NodeWish:
        """Return `wish`, a request for a new node, with the defaults that `add` would use for its empty fields."""
        return with_defaults(wish or NodeWish(), self.root, state.load(self.root))

    async def check(self, wish: NodeWish) -> dict[str, str]:
        """Validate a request for a new node without changing anything. Return an error text for each invalid field."""
        known = state.load(self.root)
        found = await asyncio.to_thread(problems, with_defaults(wish, self.root, known), self.root, known)
        if wish.invitation and "invitation" not in found and not await self._is_own_invitation(wish.invitation):
            found["invitation"] = "the invitation is for another cluster; use 'dfs-core join INVITATION --start'"
        return found

    async def _is_own_invitation(self, line: str) -> bool:
        from dfs_core.crypto.invitation import Invitation  # most nodes are invited by the cluster itself

        async with await self._client() as client:
            return str(Invitation.parse(line).inviter) in {peer.node for peer in await client.peers()}

    async def down(self, on_progress: OnProgress | None = None) -> None:
        """Stop every node, and wait until all their processes have exited. Their data is kept.

        If another process holds the cluster's lock, this waits for it. After a timeout it stops the nodes without the
        lock. The other process may still be starting nodes, so this is repeated until no node is running.
        """
        await self._down(on_progress or _ignore_progress)

    async def _down(self, report: OnProgress, besides: Collection[str] = ()) -> None:
        if not presence.exists(self.root):
            return
        timeout_s, left = LOCAL_DOWN_TIMEOUT_S, True
        while left:
            async with contextlib.AsyncExitStack() as held:
                try:
                    await held.enter_async_context(self._change(timeout_s))
                except StoreError as error:
                    left = any(node.pid for node in self.nodes() if node.name not in besides)
                    report("local", f"{error}; {'stopping its nodes anyway' if left else 'no node is running'}")
                    timeout_s = LOCAL_RETRY_TIMEOUT_S
                else:
                    left = False
                records = [node for node in state.load(self.root).nodes if node.name not in besides]
                await _run_all(self._processes.stop(record, report) for record in records)

    async def wait_ready(self, *, timeout_s: float = NODE_START_TIMEOUT_S) -> None:
        """Wait until all running nodes are connected to each other, know a leader, and enough of them are voters.

        Raises NodeFailed if that takes longer than `timeout_s`.
        """
        await self._wait_ready(timeout_s)

    async def _wait_ready(self, timeout_s: float | None = None) -> None:
        """Wait like `wait_ready`. Without `timeout_s`, the wait goes on while the nodes make progress."""
        pause_s = READY_POLL_S * max(1, len(self.nodes()) // NODES_DEFAULT)  # a poll costs more with more nodes
        readiness = Readiness()
        waiting = await readiness.why_not_ready(self.nodes())
        limit: contextlib.AbstractAsyncContextManager[object]
        if timeout_s is None:
            limit = stall_timeout(NODE_START_TIMEOUT_S, lambda: readiness.progress)
            waited = f"{NODE_START_TIMEOUT_S:.0f} s without progress"
        else:
            limit = asyncio.timeout(timeout_s)
            waited = f"{timeout_s:.0f} s"
        try:
            async with limit:
                while waiting is not None:
                    await asyncio.sleep(pause_s)
                    waiting = await readiness.why_not_ready(self.nodes())
        except TimeoutError:
            assert waiting is not None
            raise NodeFailed(waiting.node, f"not connected to the cluster after {waited}: {waiting.reason}") from None

    # -- one node

    async def start(self, name: str, on_progress: OnProgress | None = None) -> LocalNode:
        """Start a stopped node, on its usual port or the next free one, and wait until it is ready."""
        async with self._change():
            await self._processes.start(self._record(name), on_progress or _ignore_progress)
        return self.node(name)

    async def stop(self, name: str) -> LocalNode:
        """Stop a node and wait until its process has exited. It is killed if it takes over NODE_STOP_TIMEOUT_S."""
        async with self._change():
            await self._processes.stop(self._record(name), _ignore_progress)
        return self.node(name)

    async def kill(self, name: str) -> LocalNode:
        """Kill a node with SIGKILL to simulate a crash, and wait until it has exited. Its state becomes "crashed"."""
        async with self._change():
            await self._processes.kill(self._record(name))
        return self.node(name)

    async def freeze(self, name: str, seconds: float) -> None:
        """Suspend a node with SIGSTOP for `seconds`, to simulate a hung machine. Cancelling the call resumes the node.

        Raises NodeFailed if the node is not running.
        """
        record = self._record(name)
        if not await process.freeze(record.pid, record.mark, seconds):
            raise NodeFailed(name, "it is not running")

    async def restart(self, name: str, on_progress: OnProgress | None = None) -> LocalNode:
        """Stop the node if it is running, then start it."""
        async with self._change():
            await self._processes.stop(self._record(name), _ignore_progress)
            await self._processes.start(self._record(name), on_progress or _ignore_progress)
        return self.node(name)

    async def remove(self, name: str, *, force: bool = False) -> None:
        """Remove a node from the cluster permanently, stop it and delete its directory.

        Raises Refused if it holds the last copies of some data, unless `force` is set. Raises NodeNotRunning if no
        other node is running.
        """
        async with self._change():
            record = self._record(name)
            async with await self._client(besides=name) as client:
                await client.remove_member(record.node_id, force)
            await self._processes.stop(record, _ignore_progress)
            state.change(self.root, lambda known: known.without(name))
            await asyncio.to_thread(_delete, self._processes.folder(record), user_chosen=bool(record.folder))

    # -- internals

    @contextlib.asynccontextmanager
    async def _change(self, timeout_s: float = LOCAL_LOCK_TIMEOUT_S) -> AsyncIterator[str]:
        """Hold the cluster's lock for the block, and repair cluster.json first if it is damaged.

        Yields a message about the repair, or "" if none was needed.
        """
        async with self._lock, state.locked(self.root, timeout_s=timeout_s):
            yield state.repair(self.root)

    def _plan(self, count: int, base_port: int | None, report: OnProgress) -> list[NodeWish]:
        """Choose names, directories and ports for `count` more nodes. Names are never reused."""
        known = state.load(self.root)
        known = msgspec.structs.replace(known, base_port=base_port or known.base_port)
        made = []
        for _ in range(count):
            wish = with_defaults(NodeWish(), self.root, known)
            if wish.port != (preferred := preferred_port(known.made, known.base_port)):
                report(wish.name, f"port {preferred} is in use, using {wish.port}")
            known = known.with_created(record_of(wish, self.root))
            made.append(wish)
        return made

    def _save(self, record: NodeRecord) -> None:
        state.change(self.root, lambda known: known.with_created(record))

    async def _start_first(
        self, wish: NodeWish, report: OnProgress, size: int = 1, base_port: int | None = None
    ) -> None:
        """Create and start the first node of a cluster that is to have `size` nodes, with ports from `base_port`."""
        await self._create_first(wish, report)
        if size > 1:
            state.change(self.root, lambda known: msgspec.structs.replace(known, planned=size, base_port=base_port))
        await self._processes.start(self._record(wish.name), report)

    async def _create_first(self, wish: NodeWish, report: OnProgress) -> None:
        record = record_of(wish, self.root)
        report(record.name, "creating the cluster")
        data_dir = self._processes.plan(record).data_dir
        # The node already exists if an earlier run was interrupted after this step, or if cluster.json was lost.
        if presence.exists(data_dir / MARKER_NAME):
            from dfs_core.local.recovery_sheet_builder import recovery_sheet_of  # rarely needed

            text = await asyncio.to_thread(recovery_sheet_of, data_dir)
        else:
            record, output = await self._set_up(record, wish, ["init", "--out-after", OUT_AFTER], report)
            text = msgspec.json.decode(output, type=dict[str, str])["recovery_sheet"]
        sheet = self.root / SHEET_NAME
        sheet.touch(mode=0o600)
        sheet.write_text(text)
        self._save(record)

    async def _grow(
        self,
        wishes: Sequence[NodeWish],
        report: OnProgress,
        *,
        start_first: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """Create the requested nodes, let them join the cluster, and start them.

        `start_first`, if given, creates the cluster's first node. To save time, the first `dfs-core join` processes are
        launched while it runs, and wait for their invitations.
        """
        turns = asyncio.Semaphore(JOINS_AT_ONCE)

        async def join(at: int, wish: NodeWish) -> NodeRecord:
            async with turns:
                if lines.done():
                    lines.result()  # without invitations, no further process is launched
                return await self._join(wish, at, lines, report)

        lines = asyncio.create_task(self._invite(wishes, start_first))
        try:
            joined = await _run_all(join(at, wish) for at, wish in enumerate(wishes))
            await lines
        finally:
            lines.cancel()
            await asyncio.wait([lines])
        if len(joined) > JOINS_AT_ONCE:  # fewer nodes hear of each other faster than this module is imported
            from dfs_core.local.member_lists import share_newest_members

            await asyncio.to_thread(share_newest_members, [self._processes.plan(each).data_dir for each in joined])
        for record in joined:  # save all in order before any starts, because each node dials the earlier ones
            self._save(record)
        await _run_all(self._processes.start(record, report) for record in joined)

    async def _invite(self, wishes: Sequence[NodeWish], start_first: Callable[[], Awaitable[None]] | None) -> list[str]:
        if start_first is not None:
            await start_first()
        if not wishes:
            return []
        async with await self._client() as client:
            try:
                return [wish.invitation or (await client.invite()).line for wish in wishes]
            except NoMajority as error:
                names = {short_id(node.node_id): node.name for node in state.load(self.root).nodes if node.node_id}
                error.reword(error.explanation.map(lambda text: with_labels(text, names.get)))
                raise

    async def _join(self, wish: NodeWish, at: int, lines: asyncio.Task[list[str]], report: OnProgress) -> NodeRecord:
        record = record_of(wish, self.root)

        async def line() -> str:
            """Return the invitation to write to the stdin of `dfs-core join`.

            It is not passed as an argument, because other users could then read it in the process list.
            """
            text = (await shield(lines))[at]
            report(record.name, "joining")
            return text

        # The marker exists if an earlier run was interrupted after this step.
        plan = self._processes.plan(record)
        if not presence.exists(plan.data_dir / MARKER_NAME):
            is_new = not presence.exists(plan.folder)
            try:
                record, _ = await self._set_up(record, wish, ["join", "-"], report, given=line)
            except NodeFailed:
                if is_new and not presence.exists(plan.data_dir):  # it was refused, and has only a log
                    await asyncio.to_thread(shutil.rmtree, plan.folder, ignore_errors=True)
                raise
        report(record.name, "joined")
        return record

    async def _set_up(
        self,
        record: NodeRecord,
        wish: NodeWish,
        command: Sequence[str],
        report: OnProgress,
        *,
        given: Callable[[], Awaitable[str]] | None = None,
    ) -> tuple[NodeRecord, bytes]:
        """Run `dfs-core init` or `dfs-core join` for a node, trying another port if its port is taken.

        Returns the node's record with the port that was used, and the command's output.
        """
        offered = ["--capacity", str(wish.capacity)] if wish.capacity else []
        while True:
            plan = self._processes.plan(record)
            arguments = [*command, "--data-dir", str(plan.data_dir), "--listen", plan.listen, *offered, "--json"]
            try:
                return record, await self._processes.set_up(plan, arguments, given=given)
            except NodeFailed as error:
                if not port_was_in_use(error, record.port):
                    raise
            port = choose_port(record.port + 1, {node.port for node in state.load(self.root).nodes})
            report(record.name, f"port {record.port} is in use, using {port}")
            record = msgspec.structs.replace(record, port=port)

    async def _client(self, *, besides: str = "") -> Client:
        """Connect to the first running node other than `besides`. Raises NodeNotRunning if there is none."""
        for node in self.nodes():
            if node.state == "running" and node.name != besides:
                return await Client.connect(node.control)
        raise NodeNotRunning(f"{self.root} (none of its nodes)")


async def _run_all(tasks: Iterable[Awaitable[Result]]) -> list[Result]:
    """Run the tasks concurrently and return their results. If any fail, raise the first error after all have ended."""
    results = await asyncio.gather(*tasks, return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException):
            raise result
    return [result for result in results if not isinstance(result, BaseException)]


def _delete(directory: Path, *, user_chosen: bool) -> None:
    """Delete a node's directory. If the user chose the directory (`user_chosen`), delete only the node's own files."""
    for disk in added_disks(data_dir := directory / DATA_NAME):
        shutil.rmtree(disk.directory(data_dir), ignore_errors=True)  # it may be missing
        delete_readme_beside(disk.directory(data_dir))
    if not user_chosen:
        shutil.rmtree(directory)
        return
    for name in process.OWN_NAMES:
        path = directory / name
        if presence.is_dir(path) and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    with contextlib.suppress(OSError):  # other files stay
        directory.rmdir()


def _ignore_progress(name: str, step: str) -> None:
    """Discard a progress report. This is the default `on_progress` callback."""
