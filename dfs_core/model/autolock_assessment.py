"""Answer the two questions about autolock: which machines give away the files, and whether the cluster restarts.

Both follow from one fact: a running node hands out the keys that it keeps. Vaults, witnesses, full nodes without
autolock and nodes with a key file start without help, for the owner and for a thief. Under the cluster lock, a locked
node hands them out too. The setup of an offline node is never guessed, because it is changed while the node is stopped.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

import msgspec

from dfs_core.model.autolock_report import AutolockSetup

ITSELF, PASSPHRASE, PASSPHRASES, SHEET, UNKNOWN = "itself", "passphrase", "passphrases", "sheet", "unknown"


class AssessedNode(NamedTuple):
    """A member. `node` identifies it as the lists of keepers do. `setup` is None if it is offline or locked."""

    node: str
    is_full: bool
    setup: AutolockSetup | None


class Exposure(msgspec.Struct, frozen=True):
    """The nodes whose disks give away the files."""

    without_autolock: list[str]
    with_key_file: list[str]
    with_keeper: dict[str, list[str]]  # by vault or witness: the full nodes whose keys it keeps
    unknown: list[str]
    sheet_file: str = ""  # the recovery sheet that a local cluster keeps beside its nodes
    with_replaced_sheet: list[str] = []  # a sheet from before the last rotation still unlocks them
    replaced_sheets: int = 0  # each decrypts the catalog snapshots of its time, which the disk key does not cover
    with_any_keeper: list[str] = []  # under the cluster lock, each gives away the files with any of its keepers


class PowerCut(msgspec.Struct, frozen=True):
    """What it takes to bring back all full nodes after all machines were switched off.

    `needs` is UNKNOWN if it depends on the nodes in `unknown`. The other fields describe the running nodes alone. With
    PASSPHRASE, any one node in `passphrase_on` is enough; otherwise each listed node must be unlocked by hand.
    """

    needs: str
    running_nodes_need: str
    passphrase_on: list[str]
    sheet_on: list[str]
    unknown: list[str]


def exposure(nodes: Sequence[AssessedNode], epoch: int = 1) -> Exposure:
    """Return the nodes that give away the files, alone or in pairs. `epoch` is that of the current sheet.

    A keeper counts even if it is offline or unrehearsed. With autolock, a full keeper never adds a pair: it either
    gives away the files by itself, or keeps the key inside its own lock.
    """
    full = _running_full(nodes)
    sealed = {node: setup for node, setup in full.items() if setup.on}
    with_autolock = {node: setup for node, setup in sealed.items() if not setup.is_cluster_lock}
    kept = {
        vault.node: [
            node for node, setup in with_autolock.items() if vault.node in (*setup.keepers, *setup.unrehearsed)
        ]
        for vault in nodes
        if not vault.is_full
    }
    return Exposure(
        without_autolock=[node for node, setup in full.items() if not setup.on],
        with_key_file=[node for node, setup in full.items() if setup.on and setup.key_file],
        with_keeper={vault: opened for vault, opened in kept.items() if opened},
        unknown=[each.node for each in nodes if each.is_full and each.setup is None],
        with_replaced_sheet=[node for node, setup in sealed.items() if 0 < setup.sheet_epoch < epoch],
        replaced_sheets=max(0, epoch - 1),
        with_any_keeper=[node for node, setup in sealed.items() if setup.is_cluster_lock],
    )


def power_cut(nodes: Sequence[AssessedNode]) -> PowerCut:
    """Return what the full nodes need after a power cut. Only rehearsed keepers count."""
    full = _running_full(nodes)
    running_vaults = {each.node for each in nodes if not each.is_full and each.setup is not None}
    offline_vaults = [each.node for each in nodes if not each.is_full and each.setup is None]
    needs, passphrase_on, sheet_on = _manual_steps(full, running_vaults)
    unknown = [each.node for each in nodes if each.is_full and each.setup is None]
    if offline_vaults and _manual_steps(full, running_vaults.union(offline_vaults))[0] != needs:
        unknown += offline_vaults
    return PowerCut(UNKNOWN if unknown else needs, needs, passphrase_on, sheet_on, unknown)


def _running_full(nodes: Sequence[AssessedNode]) -> dict[str, AutolockSetup]:
    return {each.node: each.setup for each in nodes if each.is_full and each.setup is not None}


def _manual_steps(full: dict[str, AutolockSetup], vaults: set[str]) -> tuple[str, list[str], list[str]]:
    """Return the verdict, the nodes on which to enter a passphrase, and those that need the sheet."""
    unattended = {node for node, setup in full.items() if not setup.on or setup.key_file}
    switched_on = vaults | full.keys()
    unattended |= {node for node, setup in full.items() if setup.is_cluster_lock and switched_on & {*setup.keepers}}
    running = _unlocked_by(vaults | unattended, full)
    reach = {node: _unlocked_by({*running, node}, full) for node in full if node not in running}
    if not reach:
        return ITSELF, [], []
    if enough := [node for node in reach if full[node].passphrase and reach[node] >= reach.keys()]:
        return PASSPHRASE, enough, []
    by_hand = []
    # A node reaches more than any node that it unlocks, unless both unlock each other. This order wastes no step.
    for node in sorted(reach, key=lambda node: (-len(reach[node]), not full[node].passphrase)):
        if node not in running:
            by_hand.append(node)
            running |= reach[node]
    sheet_on = [node for node in by_hand if not full[node].passphrase]
    return SHEET if sheet_on else PASSPHRASES, [node for node in by_hand if node not in sheet_on], sheet_on


def _unlocked_by(started: Collection[str], full: dict[str, AutolockSetup]) -> set[str]:
    """Return the nodes in `started`, and all that they unlock directly or through each other."""
    running = set(started)
    while more := [node for node in full if node not in running and not running.isdisjoint(full[node].keepers)]:
        running.update(more)
    return running
