"""The system node's shared socket, through which members of the group dfs use it (`dfs_core/machine/system_node.py`).

A member may send every request of a local program, except those that would reveal the cluster's secrets.
"""

from __future__ import annotations

import logging
import os
from functools import partial
from pathlib import Path

from dfs_core.encoding.alert_messages import AddAlert
from dfs_core.encoding.autolock_switch_messages import EndClusterLock, PreviewAutolock, SwitchAutolock
from dfs_core.encoding.cluster_lock_node_messages import ConvertToLock, PrepareLock
from dfs_core.encoding.control_messages import Invite
from dfs_core.errors import NotAllowed, StoreError
from dfs_core.machine.node_record import RecordedNode
from dfs_core.machine.system_node import may_use, shared_socket, system_node_in, uid_of
from dfs_core.transport.exchange import Exchange, Handler
from dfs_core.transport.fd_passing import PassedFiles
from dfs_core.transport.listener import ControlListener

_log = logging.getLogger(__name__)


def own_record(data_dir: Path) -> RecordedNode | None:
    """Return the record of the system node if this process is that node, or else None. Does blocking I/O."""
    record = system_node_in(data_dir)
    return record if record is not None and uid_of(record.user) == os.getuid() else None


async def listen_for_members(
    record: RecordedNode, handler: Handler, files: PassedFiles | None
) -> ControlListener | None:
    """Listen on the shared socket. Returns None if that fails, for example if the node runs outside its service."""
    listener = ControlListener(partial(_handle, handler), passed_files=files, admits=partial(may_use, record))
    try:
        await listener.listen(shared_socket(record), shared=True)
    except StoreError as error:
        _log.warning("users in the group %s cannot use this node: %s", record.group, error)
        return None
    return listener


async def _handle(handler: Handler, exchange: Exchange) -> None:
    match exchange.request:
        case AddAlert(kind="mail"):
            raise NotAllowed("only root may add a mail receiver, which can run a command as the node: use sudo")
        case PreviewAutolock() | SwitchAutolock() | PrepareLock() | ConvertToLock() | EndClusterLock():
            raise NotAllowed("only root may change the autolock of the system node: run the same command with sudo")
        case Invite(role="full"):
            raise NotAllowed("only root may invite a full node, which gets the cluster's secrets: sudo dfs-core invite")
    await handler(exchange)
