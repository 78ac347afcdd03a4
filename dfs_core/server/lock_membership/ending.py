"""End the cluster lock in the log once no full node is under it, after `autolock off` on each or after a restore.

Nothing is decrypted here. As long as one node is under the lock or is offline, the lock stays, and so do the refusal
of `autolock on` and the encryption of joining nodes.
"""

from __future__ import annotations

import asyncio

from dfs_core.encoding.autolock_switch_messages import ClusterLockLeft, EndClusterLock
from dfs_core.encoding.commands import SetClusterLock
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.lock_membership.offer import LockOffer
from dfs_core.server.node_names import NameRegistry
from dfs_core.server.recovery.recovery_state import RecoveryState
from dfs_core.transport.exchange import Exchange
from dfs_core.util.task_record import TaskRecord

CHECK_INTERVAL_S = 1.0
REPORTS_S = 10.0  # after its start, a node has the reports of all running ones


class LockEnding:
    """Ends the lock. The leader does so by itself, but only `autolock off` gives up an unfinished locking."""

    def __init__(self, context: FullContext, names: NameRegistry, offer: LockOffer, state: RecoveryState) -> None:
        self._context, self._names, self._offer, self._state = context, names, offer, state

    def _remaining(self) -> list[NodeId]:
        return [node for node, setup in self._offer.setups().items() if setup is None or setup.is_cluster_lock]

    async def run(self) -> None:
        context = self._context
        watch = context.watch(CHECK_INTERVAL_S)
        task = context.tasks.add(TaskRecord("lock", "end the cluster lock"))
        while True:
            await watch.wait()
            if self._state.cluster_lock.state == "locked" and context.consensus.leads and not self._remaining():
                watch.check_soon()
                with task.attempt():  # the next check, or the next leader, tries again
                    await self._end(("locked",))
            else:
                task.succeeded()

    @answers(EndClusterLock)
    async def _end_on_request(self, exchange: Exchange, _: EndClusterLock) -> None:
        context = self._context
        while None in self._offer.setups().values() and context.clock.now() < context.started_at + REPORTS_S:
            await context.clock.sleep(CHECK_INTERVAL_S / 4)
        if not self._remaining():
            await self._end(("locking", "locked"))
        await exchange.respond(ClusterLockLeft([self._names.label(node) for node in self._remaining()]))

    async def _end(self, states: tuple[str, ...]) -> None:
        context = self._context
        await catch_up_or_fail(context.consensus)
        await self._offer.refresh()
        lock = await asyncio.to_thread(context.catalog.cluster_lock)
        if lock.state not in states or self._remaining():
            return
        # An owner who leaves a lock that could work has declined it. Otherwise To do leads back to it.
        state = "none" if self._offer.obstacles() else "declined"
        await context.consensus.propose(SetClusterLock(context.token(16), state, lock.epoch))
        context.events.record("warning", "the cluster lock has ended, because no node is under it any more")
