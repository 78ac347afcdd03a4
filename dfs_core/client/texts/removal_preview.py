"""Preview the removal of a node, for the command line and the dashboard.

A removal whose preview has no refusal must work, unless the cluster changes in between.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec

from dfs_core.encoding.admin_messages import LAST_KEEPER, ONE_COPY, LayoutPreviewed, MemberChange
from dfs_core.problems.advice import RETRY_SOON, with_advice

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import PeerStatus

COUNT_RETRIES = 15  # for some seconds after a node has died, the cluster cannot tell which files only that node has
COUNT_RETRY_S = 1.0


@dataclass(frozen=True, slots=True)
class RemovalPreview:
    """The effects of removing `peer`, and the warnings about it."""

    peer: PeerStatus
    layout: LayoutPreviewed

    @property
    def refusal(self) -> str:
        """Why the removal would be refused without force, with advice, or ""."""
        if self.layout.lost_unknown and not self.layout.removal_refused:
            problem = f"it is not known yet which files exist only on that node ({self.layout.lost_unknown})"
            return with_advice(problem, RETRY_SOON())
        return self.layout.removal_refused

    @property
    def can_force(self) -> bool:
        kind = self.layout.removal_refusal_kind
        return kind not in ("majority", "unknown", LAST_KEEPER) and self.peer.liveness != "self"

    @property
    def is_last_keeper(self) -> bool:
        return self.layout.removal_refusal_kind == LAST_KEEPER

    def for_theft(self) -> RemovalPreview:
        """Return the preview for a machine that is reported as stolen, which no longer serves as a keeper or a copy."""
        if self.layout.removal_refusal_kind not in (LAST_KEEPER, ONE_COPY):
            return self
        return RemovalPreview(
            self.peer, msgspec.structs.replace(self.layout, removal_refused="", removal_refusal_kind="")
        )

    @property
    def aftermath(self) -> str:
        """What becomes of the node, and how long its disk is still needed."""
        layout = self.layout
        is_running = self.peer.liveness in ("self", "up")
        fate = "its process exits automatically" if is_running else "it is refused if it ever comes back"
        text = f"{fate}. Keep its disk until the cluster is HEALTHY"
        if layout.lost_chunks or layout.at_risk_chunks or layout.lost_files or layout.lost_unknown:
            text += ": some of its chunks have too few copies on other nodes"
        if self.peer.drives or self.peer.gateways:
            text += ". Its drive or S3 gateway ends too: access keys and links then need one on another node"
        return text

    @property
    def old_disk_warning(self) -> str:
        """What the node's disk gives away, or "" if it has no secrets."""
        autolock = self.peer.autolock
        if self.peer.role != "full":
            return ""
        if self.peer.locked or (autolock and autolock.is_cluster_lock):
            return "its disk is encrypted, but the recovery sheet still opens it, and it may have remnants from before"
        if autolock and autolock.on:
            ways = ["a recovery sheet"]
            ways += ["its passphrase"] if autolock.passphrase else []
            ways += ["its key file"] if autolock.key_file else []
            return (
                f"autolock has encrypted its disk, but {' or '.join(ways)} still opens it, and it may have remnants"
                " from before autolock"
            )
        readable = "the files on its disk stay readable, even after 'dfs-core rotate': erase it before you give it away"
        return readable if autolock else f"unless the cluster lock or autolock has encrypted it, {readable}"


async def preview_removal(
    client: Client, peer: PeerStatus, on_progress: Callable[[str], None], *, force: bool = False
) -> RemovalPreview:
    """Preview the removal of `peer`, which is as the node of `client` reports it.

    Without `force`, this waits a while if the cluster cannot tell yet which files would be lost.
    """
    if peer.liveness == "self" and (other := await client._client_for_own_removal()):
        async with other:  # the kind of node that `remove_member` will use
            seen = next((each for each in await other.peers() if each.node == peer.node), peer)
            return await preview_removal(other, seen, on_progress, force=force)
    changes = [MemberChange(peer.node, state="removed")]
    layout = await client.preview_layout(changes, on_progress=on_progress)
    for _ in range(COUNT_RETRIES):
        if force or layout.removal_refused or not layout.lost_unknown:
            break
        await asyncio.sleep(COUNT_RETRY_S)
        layout = await client.preview_layout(changes, on_progress=on_progress)
    return RemovalPreview(peer, layout)
