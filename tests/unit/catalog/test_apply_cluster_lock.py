"""The log's rules for the cluster lock, which hold also when two owners, a rotation or a new node interfere."""

import pytest
from msgspec.structs import replace

from dfs_core.encoding.commands import ConfirmSheet, SetClusterLock
from dfs_core.model.cluster_lock import ClusterLock
from dfs_core.model.copies.layout import FEATURE_LEVEL, LEVEL_CLUSTER_LOCK

HASH, OTHER_HASH = b"a" * 32, b"b" * 32


@pytest.fixture
def set_lock(ledger, drafts):
    """Apply a command for the sheet with the second secret, and return the reason of its refusal."""
    ledger.apply(drafts.secret_epoch())

    def apply(state, **changes):
        command = SetClusterLock(drafts.bytes(), state, 2, HASH, 5, ledger.reader.layout().revision, b"certificate")
        return ledger.apply(replace(command, **changes)).reason

    return apply


def test_the_level_rises_with_the_proof_and_the_epoch_begins_with_the_last_entry(ledger, set_lock):
    assert (set_lock("locked"), set_lock("locking", epoch=1)) == ("unlocked", "sheet")
    assert (ledger.reader.cluster_lock(), ledger.reader.level()) == (ClusterLock(), 0)
    assert set_lock("locking") == ""
    assert (ledger.reader.level(), len(ledger.reader.secret_epochs())) == (LEVEL_CLUSTER_LOCK, 1)
    assert set_lock("locked") == ""
    assert ledger.reader.cluster_lock() == ClusterLock("locked", 2, HASH, 5)
    newest = ledger.reader.secret_epochs()[-1]
    assert (newest.number, newest.hash, newest.confirmed) == (2, HASH, True)


def test_an_unfinished_locking_admits_no_other_secret_and_waits_for_a_new_node(ledger, drafts, set_lock):
    set_lock("locking")
    assert ledger.apply(drafts.secret_epoch(2)).reason == "locking"
    assert set_lock("locking", hash=OTHER_HASH) == set_lock("locked", hash=OTHER_HASH) == "sheet"
    revision = ledger.reader.layout().revision
    ledger.apply(drafts.admit(level=FEATURE_LEVEL))
    assert set_lock("locked", revision=revision) == "state"
    assert set_lock("declined") == ledger.apply(drafts.secret_epoch(2)).reason == ""


def test_only_a_proof_of_the_current_secret_moves_the_mark(ledger, drafts, set_lock):
    assert set_lock("locking") == set_lock("locked") == ""
    ledger.apply(drafts.secret_epoch(3, hash=OTHER_HASH))
    ledger.apply(ConfirmSheet(drafts.bytes(), 3))
    assert set_lock("locked") == set_lock("locked", epoch=3) == "sheet"
    assert ledger.reader.cluster_lock().epoch == 2
    assert set_lock("locked", epoch=3, hash=OTHER_HASH, wall_ms=9) == ""
    assert ledger.reader.cluster_lock() == ClusterLock("locked", 3, OTHER_HASH, 9)
