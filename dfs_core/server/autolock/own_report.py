"""Describe this node's autolock, and the locked nodes that it refuses, for its reports to other nodes."""

from __future__ import annotations

from dfs_core.model.autolock_report import AutolockSetup, UnlockRefusal
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import split_host_port
from dfs_core.server.autolock.keeper import Keeper
from dfs_core.server.autolock.slot_renewal import SlotRenewal
from dfs_core.server.node_facts import AutolockFacts
from dfs_core.store.data_dir import DataDir


def autolock_facts(directory: DataDir, renewal: SlotRenewal | None, keeper: Keeper) -> AutolockFacts:
    return AutolockFacts(_own_setup(directory, renewal, keeper), _own_refusals(keeper))


def _own_setup(directory: DataDir, renewal: SlotRenewal | None, keeper: Keeper) -> AutolockSetup | None:
    """Return the ways to unlock this node, or None if it has no autolock and keeps no key."""
    if (slots := directory.slots) is None:
        return AutolockSetup(is_keeper=True) if keeper.keeps_keys else None
    rehearsed = renewal.rehearsed_keepers() if renewal else []
    others = {NodeId(slot.keeper) for slot in slots.keepers}.difference(rehearsed)
    return AutolockSetup(
        on=True,
        passphrase=any(not slot.is_key_file for slot in slots.passphrases),
        key_file=any(slot.is_key_file for slot in slots.passphrases),
        keepers=[node.short for node in rehearsed],
        unrehearsed=sorted(node.short for node in others),
        sheet_epoch=min((slot.epoch for slot in slots.sheets), default=0),
        is_keeper=keeper.keeps_keys,
        is_cluster_lock=slots.is_cluster_lock,
        reached_keepers=[node.short for node in renewal.reached_keepers()] if renewal else [],
    )


def _own_refusals(keeper: Keeper) -> list[UnlockRefusal]:
    """Return the keeper's refusals. They leave out the port, which would make every report urgent."""
    return [UnlockRefusal(each.node.short, each.reason, split_host_port(each.address)[0]) for each in keeper.asking()]
