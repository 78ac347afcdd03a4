"""The request with which a sync finds out whether the cluster was rolled back (see `sync_checkpoint`)."""

from __future__ import annotations

from dfs_core.encoding.message_base import ClientRequest, Message

BASE_ID_BYTES = 16


class SyncCheckpointFound(Message, frozen=True, tag="sync_checkpoint_found"):
    """The cluster's last version number when the checkpoint was last advanced, or 0 if there is none."""

    version: int


class GetSyncCheckpoint(ClientRequest, frozen=True, tag="get_sync_checkpoint"):
    """A request for the checkpoint of the sync base with the random id `base`.

    With `advance`, the node first sets the checkpoint to the cluster's last version number. It waits briefly for
    the commit. With `defer`, it does not wait, and may commit some seconds later.
    """

    base: bytes
    advance: bool = False
    defer: bool = False
    reply = SyncCheckpointFound
    right = "read"
