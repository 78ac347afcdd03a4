"""The calls of `Client` that lock the cluster. They need the control socket of a full node."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable

from msgspec.structs import replace

from dfs_core.client.api.request_sender import RequestSender
from dfs_core.encoding.cluster_lock_messages import AdvanceLock, LockProgress, ProveSheet
from dfs_core.errors import NodeLocked, NodeNotRunning, OutcomeUnknown, PeerTimeout, PeerUnreachable, Refused
from dfs_core.problems.advice import FINISH_LOCKING, explained

_POLL_S = 0.3
PATIENCE_S = 900.0  # for one node, which copies its whole catalog


class LockCalls(RequestSender):
    """The cluster lock. `dfs_core.local.lock_sheet` makes its sheet, because that needs the node's files."""

    async def lock_cluster(self, sheet: str, on_progress: Callable[[LockProgress], None] | None = None) -> None:
        """Lock the cluster with the new recovery sheet, whose text the owner must have entered from their own copy.

        Each full node restarts once, also the one of this client. `on_progress` is called whenever the step changes.
        After an error or a cancellation, a call with the same sheet continues, on any full node. Raises Refused if the
        sheet is not the new one, if the cluster is not offered the lock, or if a node stays away.
        """
        request, now = AdvanceLock(os.urandom(16), sheet), asyncio.get_running_loop().time
        last, converted, deadline = None, 0, now() + PATIENCE_S
        while True:
            try:
                progress = await self._call(request)
            except (NodeNotRunning, PeerUnreachable, PeerTimeout, OutcomeUnknown) as error:
                if last is None or isinstance(error, NodeLocked):
                    raise
                progress = replace(last, text="waiting for this machine's node to start again")
            if progress != last and on_progress is not None:
                on_progress(progress)
            if progress.is_done:
                return
            if progress.converted > converted:
                converted, deadline = progress.converted, now() + PATIENCE_S
            if now() >= deadline:
                raise Refused("locking", explained(f"the locking is stuck ({progress.text})", FINISH_LOCKING()))
            last = progress
            await asyncio.sleep(_POLL_S)

    async def prove_sheet(self, sheet: str) -> None:
        """Record that the owner of a locked cluster has the current recovery sheet. Older sheets then open no node.

        The owner must have entered `sheet` from their own copy. Raises Refused if it lacks a secret.
        """
        await self._call(ProveSheet(sheet))
