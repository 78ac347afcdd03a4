"""Give a new node autolock from its first byte, for `init`, `join` and `recovery restore`.

A joining node writes its identity before it has the cluster secret, and so before it can have a sheet slot. Until then
its disk key is only in memory. A slot for the invitation would bridge a power cut, but a remnant of that slot and the
invitation in the shell's history would later open the disk. A creation whose key is gone therefore begins again with a
new identity; the node has never run, so it has nothing to lose.
"""

from __future__ import annotations

import os
import secrets as random_bytes

from blake3 import blake3
from msgspec.structs import replace

from dfs_core.autolock.disk_key import available_key, key_of, unlock
from dfs_core.autolock.passphrases import Passphrases
from dfs_core.autolock.slots import KEY_BYTES, KeySlots, SheetSlot, id_of
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.db import page_encryption
from dfs_core.disk.mounts import kernel_id
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.model.cluster_lock_offer import LockReadiness
from dfs_core.problems.advice import Explanation
from dfs_core.server.config import IDENTITY_NAME
from dfs_core.store.data_dir import DataDir

ONLY_FULL_NODES = "autolock is only for full nodes: a vault, a witness or an operator has no key to the files"


def lock_readiness(kernel: str) -> LockReadiness:
    """Return what this process reports about itself for the offer of the cluster lock."""
    machine = kernel and blake3(os.fsencode(kernel)).hexdigest(8)
    return LockReadiness(machine, page_encryption.is_supported(), is_test_machine=kernel != kernel_id())


def cannot_join_lock(reason: str) -> Explanation:
    """Return the refusal of a full node that does not fit the cluster lock. `reason` continues a sentence about it."""
    advice = "add --no-autolock to join all the same; whoever takes this machine can then read all files"
    return Explanation(f"the cluster is locked, but this node {reason}", advice, ": ")


def check_fits_lock(*, is_intermittent: bool) -> None:
    """Raise InvalidInput if a full node on this machine cannot be under the cluster lock."""
    if is_intermittent:
        raise InvalidInput(cannot_join_lock("is intermittent, and would stay locked away from its network"))
    if not page_encryption.is_supported():
        raise InvalidInput(cannot_join_lock("has a Python without the encrypting SQLite"))


def begin_locked(
    directory: DataDir,
    is_wanted: bool,
    passphrases: Passphrases,
    secrets: ClusterSecrets | None = None,
    *,
    is_cluster_lock: bool = False,
) -> bool:
    """Encrypt a directory that is being created, if that is wanted or if an interrupted creation has begun so.

    Call this before the first secret is written. `secrets` are those of the user's sheet, if they are known. Returns
    whether the identity of an interrupted creation was given up. Undoes the creation if it raises.

    With `is_cluster_lock`, the node is under the cluster lock. It gets its keepers when it first connects to them.
    """
    if not (is_wanted or is_cluster_lock or passphrases or directory.slots is not None):
        return False
    try:
        return _begin(directory, passphrases, secrets, is_cluster_lock)
    except BaseException:
        directory.abort_create()
        raise


def _begin(directory: DataDir, passphrases: Passphrases, secrets: ClusterSecrets | None, is_cluster_lock: bool) -> bool:
    page_encryption.require_support()
    slots, had_identity = directory.slots, directory.has_secret("identity", IDENTITY_NAME)
    if slots is None and had_identity:
        raise StoreError(
            f"an interrupted command has left a key without autolock in {directory.path}: finish that node without"
            " autolock and run 'dfs-core autolock on', or remove the directory and start over"
        )
    disk_key = None
    if slots is not None:
        disk_key = available_key(directory.path, slots) or passphrases.open(slots)
        disk_key = disk_key or slots.open_with_secrets(secrets.epochs if secrets else {})
    is_given_up = disk_key is None and had_identity
    if slots is None or disk_key is None:
        directory.discard_keys("secrets", "identity")
        disk_key = random_bytes.token_bytes(KEY_BYTES)
        slots = KeySlots(id_of(disk_key))
    unlock(directory.path, disk_key)
    slots = replace(slots, is_cluster_lock=is_cluster_lock)
    directory.start_encrypted(replace(slots, passphrases=passphrases.slots_for(disk_key, slots.passphrases)))
    return is_given_up


def give_sheet_slot(directory: DataDir, secrets: ClusterSecrets, epoch: int) -> None:
    """Let the sheets from `epoch` on open a new node, if it has autolock. Call this before the marker is written.

    If `secrets` lacks that epoch, because no sheet is known to be confirmed, every sheet opens the node.
    """
    if directory.slots is None or (disk_key := key_of(directory.path)) is None:
        return
    epoch = epoch if epoch in secrets.epochs else min(secrets.epochs)
    slot = SheetSlot.new(disk_key, epoch, secrets.epochs[epoch])
    directory.update_slots(lambda slots: replace(slots, sheets=(slot,)))
