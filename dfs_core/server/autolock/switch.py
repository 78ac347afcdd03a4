"""The rules of `autolock on` and `off`, which are the same for a running and a stopped node.

Autolock is turned on only for a user who presents a sheet with all of the node's secrets. An older sheet is
refused: it stops opening the node as soon as the current one is confirmed. All functions do blocking I/O.
"""

from __future__ import annotations

import os
import secrets as random_bytes
from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass

from msgspec.structs import replace

from dfs_core.autolock.disk_key import key_of
from dfs_core.autolock.passphrases import Passphrases
from dfs_core.autolock.slots import KEY_BYTES, KeySlots, SheetSlot, id_of
from dfs_core.catalog.query import CatalogReader
from dfs_core.crypto.recovery import RecoverySheet, epochs_text
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.db import page_encryption
from dfs_core.disk import presence
from dfs_core.encoding.autolock_switch_messages import AutolockPreview
from dfs_core.encoding.marker_format import Marker
from dfs_core.encoding.peer_messages import MemberRecord
from dfs_core.errors import InvalidInput
from dfs_core.server.autolock.conversion import turn_off, turn_on
from dfs_core.server.config import edited_config, has_setting
from dfs_core.server.config_file import save_setting
from dfs_core.server.creation.locked_creation import ONLY_FULL_NODES
from dfs_core.server.databases.db_repair import CATALOG_NAME, STATE_NAME
from dfs_core.server.databases.db_upgrade import upgrade_databases
from dfs_core.server.members.heartbeat import load_members
from dfs_core.store.data_dir import DataDir
from dfs_core.store.node_state import NodeState

ONE_KIND_OF_LOCK = (
    "this cluster has the cluster lock, and a cluster has one kind of lock: 'dfs-core lock' adds a node to it. To use"
    " autolock instead, first run 'dfs-core autolock off' on each full node"
)


def has_cluster_lock(directory: DataDir) -> bool:
    """Return whether the node is under the cluster lock, or its catalog says that the cluster is."""
    if directory.slots is not None:
        return directory.slots.is_cluster_lock
    if not presence.exists(directory.path / CATALOG_NAME):
        return False
    with closing(CatalogReader(directory.path / CATALOG_NAME)) as catalog:
        return catalog.cluster_lock().is_on


def check_role(marker: Marker) -> None:
    """Raise InvalidInput unless the directory with this marker can have autolock."""
    if marker.role != "full":
        raise InvalidInput(ONLY_FULL_NODES)


def check_sheet(sheet: RecoverySheet, marker: Marker, secrets: ClusterSecrets) -> None:
    """Raise InvalidInput unless `sheet` has all of the node's `secrets`."""
    if sheet.cluster != marker.cluster:
        raise InvalidInput(
            f"this is the recovery sheet of cluster {sheet.cluster}, but the node belongs to cluster {marker.cluster}"
        )
    if missing := [number for number, secret in secrets.epochs.items() if sheet.secrets.epochs.get(number) != secret]:
        raise InvalidInput(
            f"this recovery sheet lacks {epochs_text(missing)}: 'dfs-core recovery show' prints the current sheet"
        )


def preview(directory: DataDir, members: Iterable[MemberRecord]) -> AutolockPreview:
    """Describe the node's autolock, and the members that could unlock it."""
    others = [each.role for each in members if each.state != "removed" and each.node != directory.marker.node.digest]
    slots = directory.slots.passphrases if directory.slots else ()
    return AutolockPreview(
        data_dir=str(directory.path),
        pid=os.getpid(),
        is_on=directory.slots is not None,
        has_passphrase=any(not slot.is_key_file for slot in slots),
        has_key_file=any(slot.is_key_file for slot in slots),
        other_full_nodes=others.count("full"),
        vaults=others.count("vault"),
        has_cluster_lock=has_cluster_lock(directory),
    )


def stored_members(directory: DataDir) -> list[MemberRecord]:
    """Return the members that a stopped node knows."""
    upgrade_databases(directory.path)
    with closing(NodeState(directory.path / STATE_NAME)) as state:
        return load_members(state).members


@dataclass(frozen=True, slots=True)
class AutolockChange:
    """A checked request. `secrets` are the node's, or None to turn autolock off."""

    secrets: ClusterSecrets | None = None
    passphrases: Passphrases = Passphrases()  # noqa: RUF009 - it is frozen

    @classmethod
    def on(
        cls, directory: DataDir, secrets: ClusterSecrets, sheet: RecoverySheet, passphrase: str, key_file: str
    ) -> AutolockChange:
        """Raises a DfsError if the sheet, the passphrase or the key file is unfit, or SQLite cannot encrypt."""
        if has_cluster_lock(directory):
            raise InvalidInput(ONE_KIND_OF_LOCK)
        check_sheet(sheet, directory.marker, secrets)
        page_encryption.require_support()
        return cls(secrets, Passphrases.checked(directory.path, passphrase, key_file))

    def converts(self, directory: DataDir) -> bool:
        """Return whether the files must be rewritten, for which the node must be stopped."""
        return (self.secrets is None) != (directory.slots is None)

    def apply(self, directory: DataDir) -> None:
        """Make the change. Repeating it finishes an interrupted one. Raises like `conversion.turn_on`."""
        old_key, key_file = key_of(directory.path), str(self.passphrases.key_file or "")
        changes_setting = bool(key_file) or (self.secrets is None and has_setting(directory.path, "key_file"))
        if changes_setting:
            edited_config(directory.path, "key_file", key_file)  # so that a file that cannot be saved changes no key
        if self.secrets is None:
            if old_key is not None:
                turn_off(directory)
        elif old_key is None:
            disk_key = random_bytes.token_bytes(KEY_BYTES)
            turn_on(directory, disk_key, self._with_new_slots(KeySlots(id_of(disk_key)), disk_key))
        else:
            directory.update_slots(lambda slots: self._with_new_slots(slots, old_key))
        if changes_setting:
            save_setting(directory, "key_file", key_file)

    def _with_new_slots(self, slots: KeySlots, disk_key: bytes) -> KeySlots:
        assert self.secrets is not None
        epoch = self.secrets.current
        sheets = slots.sheets
        if slots.open_with_secrets(self.secrets.epochs) is None:
            sheets = (SheetSlot.new(disk_key, epoch, self.secrets.epochs[epoch]),)
        return replace(slots, sheets=sheets, passphrases=self.passphrases.slots_for(disk_key, slots.passphrases))
