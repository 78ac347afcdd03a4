"""Remind the owner to finish the locking, and to prove the recovery sheet of a locked cluster again."""

from __future__ import annotations

from collections.abc import Iterator

from dfs_core.model.cluster_lock import ClusterLock
from dfs_core.problems.advice import FINISH_LOCKING, PROVE_NEW_SHEET, PROVE_SHEET
from dfs_core.problems.cluster_kinds import LOCK_UNFINISHED, SHEET_PROOF_OLD, SHEET_UNPROVED
from dfs_core.problems.problem import Problem
from dfs_core.server.recovery.keyring import Keyring

PROOF_LASTS_S = 365 * 86_400


def proof_reminders(lock: ClusterLock, keyring: Keyring, now_s: float) -> Iterator[Problem]:
    """Yield at most one problem. An unconfirmed sheet has its own, whose remedy is also the proof."""
    if lock.state == "locking":
        yield LOCK_UNFINISHED("the locking of the cluster is not finished", FINISH_LOCKING())
    elif lock.state != "locked" or not keyring.confirmed:
        return
    elif lock.epoch < keyring.current:
        yield SHEET_UNPROVED("the replaced recovery sheet still opens every node", PROVE_NEW_SHEET())
    elif now_s - lock.proved_ms / 1000 >= PROOF_LASTS_S:
        yield SHEET_PROOF_OLD("a year has passed since you last showed that you have the recovery sheet", PROVE_SHEET())
