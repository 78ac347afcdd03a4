"""A node that `autolock on` and `off` change: through its socket if it runs, and otherwise through its files."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from dfs_core.autolock.disk_key import unlock_for_process
from dfs_core.autolock.slots import read_slots
from dfs_core.cli.autolock_scope import selected_nodes
from dfs_core.cli.data_dir_access import enter_data_dir
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.autolock_switch_messages import EndClusterLock, PreviewAutolock, SwitchAutolock
from dfs_core.encoding.message_base import Reply, RequestFor
from dfs_core.errors import InvalidInput, NodeLocked, NodeNotRunning, OutcomeUnknown, PeerError, PeerRefused
from dfs_core.local.process import start_mark
from dfs_core.server.autolock import switch
from dfs_core.server.recovery.keyring import stored_secrets
from dfs_core.store.data_dir import DataDir, marker_of

_POLL_S = 0.2


class RunningNode:
    """A node that converts itself. The constructor raises NodeNotRunning if there is none."""

    def __init__(self, where: NodeSelector) -> None:
        self._where = where
        self.preview = self._ask(PreviewAutolock())

    def _ask(self, request: RequestFor[Reply]) -> Reply:
        reply: Reply = with_client(self._where, lambda client: client._call(request))
        return reply

    def check_sheet(self, sheet: RecoverySheet) -> None:
        self._ask(PreviewAutolock(sheet.code()))

    def turn_on(self, sheet: RecoverySheet, passphrase: str, key_file: str) -> None:
        self._switch(SwitchAutolock(os.urandom(16), True, sheet.code(), passphrase, key_file))

    def turn_off(self) -> None:
        self._switch(SwitchAutolock(os.urandom(16), False))

    def end_cluster_lock(self) -> list[str]:
        """End the cluster lock if no node is under it. Returns the names of those that may be."""
        return self._ask(EndClusterLock()).remaining

    def _switch(self, request: SwitchAutolock) -> None:
        started = start_mark(self.preview.pid)
        while True:
            try:
                if self._ask(request).is_done:
                    return
            except (NodeLocked, PeerRefused):  # these are answers, which a repetition does not change
                raise
            except (NodeNotRunning, PeerError, OutcomeUnknown):  # the node is converting its files
                pass
            if start_mark(self.preview.pid) != started:
                raise NodeNotRunning(
                    self.preview.data_dir, "it ended during the change, but nothing is lost: repeat the command"
                )
            time.sleep(_POLL_S)


class StoppedNode:
    """A data directory that this process converts."""

    def __init__(self, directory: DataDir) -> None:
        self._directory = directory
        self.preview = switch.preview(directory, switch.stored_members(directory))

    def check_sheet(self, sheet: RecoverySheet) -> None:
        switch.check_sheet(sheet, self._directory.marker, stored_secrets(self._directory))

    def turn_on(self, sheet: RecoverySheet, passphrase: str, key_file: str) -> None:
        secrets = stored_secrets(self._directory)
        switch.AutolockChange.on(self._directory, secrets, sheet, passphrase, key_file).apply(self._directory)

    def turn_off(self) -> None:
        switch.AutolockChange().apply(self._directory)


@contextmanager
def target_nodes(where: NodeSelector, sheet: RecoverySheet | None) -> Iterator[list[RunningNode | StoppedNode]]:
    """Yield the selected nodes. All are opened first, so that a locked one stops the command before any change."""
    with ExitStack() as opened:
        yield [opened.enter_context(_target_node(each, sheet)) for each in selected_nodes(where)]


@contextmanager
def _target_node(where: NodeSelector, sheet: RecoverySheet | None) -> Iterator[RunningNode | StoppedNode]:
    """Yield one node. Raises NodeLocked if it is locked, unless it is stopped and `sheet` opens it.

    For a stopped node, root continues as the node's user, so read the user's files first.
    """
    if where.is_remote:
        raise InvalidInput("autolock can only be changed on the machine of a full node: run this command there")
    try:
        running = RunningNode(where)
    except NodeNotRunning as error:
        if where.control or isinstance(error, NodeLocked):
            raise
    else:
        yield running
        return
    path = enter_data_dir(where.data_dir)
    switch.check_role(marker_of(path))
    slots = read_slots(path)
    if slots and sheet and (disk_key := slots.open_with_secrets(sheet.secrets.epochs)):
        unlock_for_process(disk_key)
    with DataDir.open(path, even_if_rejected=True) as directory:
        yield StoppedNode(directory)
