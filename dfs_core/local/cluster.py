"""LocalCluster: node processes on this machine, below one folder.

    ROOT/cluster.json         the nodes that were started (`state`)
    ROOT/lock                 held during a change
    ROOT/recovery-sheet.txt   the cluster's recovery sheet
    ROOT/n1/                  data/ (of the node), node.log, ready.json
    ROOT/n2/ ...              or in a folder that the user chose

The nodes keep running when the process that started them ends. The command line, the dashboard and tests can use the
same cluster at the same time; only one of them changes it at a time.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from operator import methodcaller
from pathlib import Path
from typing import TypeVar

import msgspec

from dfs_core.client import Client, DfsError, InvalidInput, NodeNotRunning
from dfs_core.errors import NodeFailed, StoreError
from dfs_core.limits import LOCAL_AGAIN_TIMEOUT_S, LOCAL_DOWN_TIMEOUT_S, LOCAL_LOCK_TIMEOUT_S, NODE_START_TIMEOUT_S
from dfs_core.local import process, state
from dfs_core.local.nodes import LocalNode, NodeProcesses, OnProgress
from dfs_core.local.state import (
    NodeRecord,
    NodeWish,
    choose_port,
    lacked_port,
    preferred_port,
    problems,
    record_of,
    refuse,
    with_defaults,
)
from dfs_core.paths import local_root
from dfs_core.store.data_dir import MARKER_NAME

Result = TypeVar("Result")

SHEET_NAME = "recovery-sheet.txt"
NODES_DEFAULT = 3
ASK_AGAIN_S = 0.1  # each question takes some milliseconds of processor time from nodes that are starting
OUT_AFTER = "15s"  # so that killing a node on purpose soon shows the repair


class LocalCluster:
    """The cluster below `root`. Several objects, also in different processes, may use the same cluster."""

    def __init__(self, root: Path | str | None = None, *, environment: Mapping[str, str] | None = None) -> None:
        """`root`: by default that of the user (`places.local_root`). `environment` is added to that of each node."""
        self.root = Path(root).absolute() if root is not None else local_root()
        self._processes = NodeProcesses(self.root, environment or {})
        self._working = asyncio.Lock()

    # -- looking

    def nodes(self) -> list[LocalNode]:
        """All nodes in the order of their creation. Reads a few small files."""
        return [self._processes.look(record) for record in state.load(self.root).nodes]

    def node(self, name: str) -> LocalNode:
        """The node called `name`. InvalidInput: there is none."""
        return self._processes.look(self._record(name))

    def log_tail(self, name: str, lines: int = 50) -> list[str]:
        """The last lines of a node's log."""
        return process.log_tail(self._processes.folder(self._record(name)), lines)

    def _record(self, name: str) -> NodeRecord:
        known = state.load(self.root)
        record = known.find(name)
        if record is None:
            names = ", ".join(node.name for node in known.nodes) or "none; create them with 'dfs-core local up'"
            raise InvalidInput(f"there is no node {name!r} here; the nodes are {names}")
        return record

    # -- the whole cluster

    async def up(
        self, nodes: int = NODES_DEFAULT, on_progress: OnProgress | None = None, *, base_port: int | None = None
    ) -> list[LocalNode]:
        """Create and start nodes until at least `nodes` run and no node is stopped. Returns when they are connected.

        A second call does only what is left to do. NodeFailed: one did not start; the others run.
        """
        if nodes < 1:
            raise InvalidInput(f"a cluster needs at least one node, not {nodes}")
        tell = on_progress or _ignore_progress
        async with self._change() as mended:
            if mended:
                tell("local", mended)
            if state.load(self.root).nodes:
                await self._forget_removed(tell)
                record = state.load(self.root)
                await _all(self._processes.start(node, tell) for node in record.nodes)
                await self._grow(self._plan(nodes - len(record.nodes), base_port, tell), tell)
            else:
                first, *others = self._plan(nodes, base_port, tell)
                await self._grow(others, tell, begins=partial(self._begin, first, tell))
        await self.wait_ready()
        return self.nodes()

    async def _forget_removed(self, tell: OnProgress) -> None:
        """Forget nodes that 'dfs-core remove' has removed, since the cluster refuses them. Their folders stay."""
        stopped = [node for node in self.nodes() if node.pid is None and node.node_id]
        if not stopped:
            return
        try:
            async with await self._client() as client:
                layout = await client.layout()
        except DfsError:  # no node runs yet: the next call finds out
            return
        members = {node.node for node in layout.nodes}
        for node in stopped:
            if not layout.stale and node.node_id not in members:
                state.change(self.root, methodcaller("without", node.name))
                tell(
                    node.name,
                    f"was removed from the cluster; its folder {node.data_dir} can be deleted once 'dfs-core health'"
                    " says HEALTHY",
                )

    async def add(self, on_progress: OnProgress | None = None, wish: NodeWish | None = None) -> LocalNode:
        """Create one more node. Returns when it is ready and connected to the other running nodes.

        InvalidInput: the wish cannot be met; nothing was changed. NodeNotRunning: no running node could invite
        it. NodeFailed: it did not join or start; it is one of `nodes()` then.
        """
        tell = on_progress or _ignore_progress
        async with self._change():
            wish = wish or NodeWish()
            refuse(await self.check(wish))
            wish = self.fill(wish)  # a default port that another program has taken meanwhile is no error
            if not state.load(self.root).nodes:
                await self._begin(wish, tell)
            else:
                await self._grow([wish], tell)
        await self.wait_ready()
        return self.node(wish.name)

    def fill(self, wish: NodeWish | None = None) -> NodeWish:
        """The wish with defaults as `add` would choose them now."""
        return with_defaults(wish or NodeWish(), self.root, state.load(self.root))

    async def check(self, wish: NodeWish) -> dict[str, str]:
        """The problems that `add` would have with this wish, by field. Changes nothing."""
        known = state.load(self.root)
        found = await asyncio.to_thread(problems, with_defaults(wish, self.root, known), self.root, known)
        if wish.invitation and "invitation" not in found and not await self._is_ours(wish.invitation):
            found["invitation"] = "the invitation is for another cluster; use 'dfs-core join LINE --start' for that one"
        return found

    async def _is_ours(self, line: str) -> bool:
        from dfs_core.crypto.invitation import Invitation  # most nodes are invited by the cluster itself

        async with await self._client() as client:
            return str(Invitation.parse(line).inviter) in {peer.node for peer in await client.peers()}

    async def down(self, on_progress: OnProgress | None = None) -> None:
        """Stop every node. Returns when all processes of the cluster have ended; their data is kept.

        It waits for a process that has locked the cluster. After a time limit it stops the nodes without the
        lock, until none is left that the other process may have started meanwhile.
        """
        tell = on_progress or _ignore_progress
        if not self.root.exists():
            return
        patience_s, left = LOCAL_DOWN_TIMEOUT_S, True
        while left:
            async with contextlib.AsyncExitStack() as held:
                try:
                    await held.enter_async_context(self._change(patience_s))
                except StoreError as error:
                    left = any(node.pid for node in self.nodes())
                    tell("local", f"{error}; {'its nodes are stopped without it' if left else 'no node runs'}")
                    patience_s = LOCAL_AGAIN_TIMEOUT_S
                else:
                    left = False
                await _all(self._processes.stop(node, tell) for node in state.load(self.root).nodes)

    async def wait_ready(self, *, timeout_s: float = NODE_START_TIMEOUT_S) -> None:
        """Wait until all running nodes are linked, have a leader, and enough of them vote. NodeFailed."""
        waiting = await self._why_not_ready()
        try:
            async with asyncio.timeout(timeout_s):
                while waiting is not None:
                    await asyncio.sleep(ASK_AGAIN_S)
                    waiting = await self._why_not_ready()
        except TimeoutError:
            assert waiting is not None
            raise NodeFailed(waiting.node, f"not connected after {timeout_s:.0f} s: {waiting.reason}") from None

    async def _why_not_ready(self) -> NodeFailed | None:
        """The first node that is not connected, and why; None if all are."""
        running = [node for node in self.nodes() if node.state == "running"]
        ids = {node.node_id: node.name for node in running}
        for node in running:
            try:
                async with await Client.connect(node.control) as client:
                    status = await client.status()
            except DfsError as error:
                return NodeFailed(node.name, str(error))
            linked = {peer.node for peer in status.peers if peer.liveness in ("self", "up")}
            missing = [name for other, name in ids.items() if other not in linked]
            if missing:
                return NodeFailed(node.name, f"no link to {', '.join(missing)}")
            if not status.leader:
                return NodeFailed(node.name, "no leader is known")
            if len(status.voters) < _voters_due(len(ids)):  # before that, losing one node could stop the cluster
                return NodeFailed(node.name, f"{len(status.voters)} of {_voters_due(len(ids))} nodes vote so far")
        return None

    # -- one node

    async def start(self, name: str, on_progress: OnProgress | None = None) -> LocalNode:
        """Start a stopped node, on its port or the next free one. Returns when it is ready."""
        async with self._change():
            await self._processes.start(self._record(name), on_progress or _ignore_progress)
        return self.node(name)

    async def stop(self, name: str) -> LocalNode:
        """Stop a node, after NODE_STOP_TIMEOUT_S by force. Returns when its process has ended."""
        async with self._change():
            await self._processes.stop(self._record(name), _ignore_progress)
        return self.node(name)

    async def kill(self, name: str) -> LocalNode:
        """End a node like a power cut (SIGKILL). Returns when its process has ended; it counts as crashed."""
        async with self._change():
            await self._processes.kill(self._record(name))
        return self.node(name)

    async def freeze(self, name: str, seconds: float) -> None:
        """Suspend a node for `seconds`, like a machine that hangs (SIGSTOP). Cancelling this resumes it.

        NodeFailed: the node is not running.
        """
        record = self._record(name)
        if not await process.freeze(record.pid, record.mark, seconds):
            raise NodeFailed(name, "it is not running")

    async def restart(self, name: str, on_progress: OnProgress | None = None) -> LocalNode:
        """Stop the node if it runs, and start it."""
        async with self._change():
            await self._processes.stop(self._record(name), _ignore_progress)
            await self._processes.start(self._record(name), on_progress or _ignore_progress)
        return self.node(name)

    async def remove(self, name: str, *, force: bool = False) -> None:
        """Remove a node from the cluster permanently, stop it and delete its folder.

        Refused, unless `force`: it holds the last copies of something. NodeNotRunning: no other node runs.
        """
        async with self._change():
            record = self._record(name)
            async with await self._client(besides=name) as client:
                await client.remove_member(record.node_id, force)
            await self._processes.stop(record, _ignore_progress)
            state.change(self.root, lambda known: known.without(name))
            await asyncio.to_thread(_delete, self._processes.folder(record), given=bool(record.folder))

    # -- how

    @contextlib.asynccontextmanager
    async def _change(self, timeout_s: float = LOCAL_LOCK_TIMEOUT_S) -> AsyncIterator[str]:
        """Lock the cluster, and mend its record if necessary (`state.mend`)."""
        async with self._working, state.locked(self.root, timeout_s=timeout_s):
            yield state.mend(self.root)

    def _plan(self, count: int, base_port: int | None, tell: OnProgress) -> list[NodeWish]:
        """Names, folders and ports for `count` more nodes. Names are never used again."""
        known = state.load(self.root)
        made = []
        for _ in range(count):
            wish = with_defaults(NodeWish(), self.root, known, base_port)
            if wish.port != (wished := preferred_port(known.made, base_port)):
                tell(wish.name, f"port {wished} is in use, using {wish.port}")
            known = known.with_made(record_of(wish, self.root))
            made.append(wish)
        return made

    def _save(self, record: NodeRecord) -> None:
        state.change(self.root, lambda known: known.with_made(record))

    async def _begin(self, wish: NodeWish, tell: OnProgress) -> None:
        await self._create_first(wish, tell)
        await self._processes.start(self._record(wish.name), tell)

    async def _create_first(self, wish: NodeWish, tell: OnProgress) -> None:
        record = record_of(wish, self.root)
        tell(record.name, "creating the cluster")
        data_dir = self._processes.plan(record).data_dir
        # an earlier run was interrupted after this step, or the record of the cluster is lost
        if (data_dir / MARKER_NAME).exists():
            from dfs_core.server.cluster_init import recovery_sheet_of  # rarely needed

            text = await asyncio.to_thread(recovery_sheet_of, data_dir)
        else:
            record, output = await self._set_up(record, wish, ["init", "--out-after", OUT_AFTER], tell)
            text = msgspec.json.decode(output, type=dict[str, str])["recovery_sheet"]
        sheet = self.root / SHEET_NAME
        sheet.touch(mode=0o600)
        sheet.write_text(text)
        self._save(record)

    async def _grow(
        self, wishes: Sequence[NodeWish], tell: OnProgress, *, begins: Callable[[], Awaitable[None]] | None = None
    ) -> None:
        """Add nodes to the cluster. `begins`: what starts its first node; the others import their program meanwhile."""
        lines = asyncio.create_task(self._invite(wishes, begins))
        try:
            joined = await _all(self._join(wish, at, lines, tell) for at, wish in enumerate(wishes))
            await lines
        finally:
            lines.cancel()
            await asyncio.wait([lines])
        for record in joined:  # in their order, and before any of them starts, because each dials the earlier ones
            self._save(record)
        await _all(self._processes.start(record, tell) for record in joined)

    async def _invite(self, wishes: Sequence[NodeWish], begins: Callable[[], Awaitable[None]] | None) -> list[str]:
        if begins is not None:
            await begins()
        if not wishes:
            return []
        async with await self._client() as client:
            return [wish.invitation or (await client.invite()).line for wish in wishes]

    async def _join(self, wish: NodeWish, at: int, lines: asyncio.Task[list[str]], tell: OnProgress) -> NodeRecord:
        record = record_of(wish, self.root)

        async def line() -> str:
            """For standard input: all users of this machine can read command lines."""
            text = (await asyncio.shield(lines))[at]
            tell(record.name, "joining")
            return text

        # otherwise an earlier run was interrupted after this step
        if not (self._processes.plan(record).data_dir / MARKER_NAME).exists():
            record, _ = await self._set_up(record, wish, ["join", "-"], tell, given=line)
        tell(record.name, "joined")
        return record

    async def _set_up(
        self,
        record: NodeRecord,
        wish: NodeWish,
        verb: Sequence[str],
        tell: OnProgress,
        *,
        given: Callable[[], Awaitable[str]] | None = None,
    ) -> tuple[NodeRecord, bytes]:
        """Run init or join. Returns the record with the port that was used, and the output."""
        offered = ["--capacity", str(wish.capacity)] if wish.capacity else []
        while True:
            plan = self._processes.plan(record)
            arguments = [*verb, "--data-dir", str(plan.data_dir), "--listen", plan.listen, *offered, "--json"]
            try:
                return record, await self._processes.set_up(plan, arguments, given=given)
            except NodeFailed as error:
                if not lacked_port(error, record.port):
                    raise
            port = choose_port(record.port + 1, {node.port for node in state.load(self.root).nodes})
            tell(record.name, f"port {record.port} is in use, using {port}")
            record = msgspec.structs.replace(record, port=port)

    async def _client(self, *, besides: str = "") -> Client:
        """A client of the first running node."""
        for node in self.nodes():
            if node.state == "running" and node.name != besides:
                return await Client.connect(node.control)
        raise NodeNotRunning(f"{self.root} (none of its nodes)")


async def _all(tasks: Iterable[Awaitable[Result]]) -> list[Result]:
    """Run the tasks at once until all have ended, then raise the first error."""
    results = await asyncio.gather(*tasks, return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException):
            raise result
    return [result for result in results if not isinstance(result, BaseException)]


def _voters_due(running: int) -> int:
    """How many of `running` full nodes will vote: an odd number up to five, but both of two."""
    return running if running <= 2 else min(5, running - 1 + running % 2)


def _delete(folder: Path, *, given: bool) -> None:
    """Delete the folder of a node. In a folder that the user chose, delete only the node's files."""
    if not given:
        shutil.rmtree(folder)
        return
    for name in process.OWN_NAMES:
        path = folder / name
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    with contextlib.suppress(OSError):  # other files stay
        folder.rmdir()


def _ignore_progress(name: str, step: str) -> None:
    """Ignores progress."""
