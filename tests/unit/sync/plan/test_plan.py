"""The action that `sync` chooses for one file: a pure function of both sides and the sync base."""

import os

import pytest

from dfs_core.client import KeyEntry
from dfs_core.client.local_files.found_files import Found
from dfs_core.model.history.file_version import VersionsLost
from dfs_core.sync.change_detection import ContentMatch, compare
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.content_comparison import compare_contents
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.plan.decision import decide
from dfs_core.sync.plan.steps import SyncAction
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

LOST, GIVEN_UP = VersionsLost(6, 8, 5), VersionsLost(6, 8, 0)  # by a restored cluster, and by its owner's choice
UP, DOWN, BOTH = Direction.UP, Direction.DOWN, Direction.BOTH


def found(size: int = 5, *, mtime_ns: int = 1_000_000_007, mode: int = 0o100644, key: str = "k/a") -> Found:
    times = {"st_mtime_ns": mtime_ns, "st_ctime_ns": 2_000}
    return Found("/a", key, os.stat_result((mode, 1, 1, 1, 0, 0, size, 0, 0, 0), times))


def entry(size: int = 5, *, version: int = 7, mtime_ns: int = 1_000_000_007, mode: int = 0o644) -> KeyEntry:
    return KeyEntry("k/a", version, size, mtime_ns, mode, 0, 0, hash=f"hash of {size}")


def agreed(size: int = 5, *, version: int = 7, mode: int = 0o100644, stored: int = 0o644) -> SyncBaseEntry:
    on_disk = SyncBaseEntry.of("k/a", version, found(size, mode=mode).facts)
    return on_disk.with_stored(entry(size, mode=stored))._replace(shared=True)


def decided(there, stored, direction, known=None, *, delete):
    """Files of equal size have the same content."""
    pair, content = Pair("k/a", there, stored), f"hash of {there.facts.st_size}" if there else ""
    return decide(pair, sync_policy(direction, delete=delete), known, compare_contents(pair, known, content))


@pytest.mark.parametrize(
    ("there", "stored", "up", "down"),
    [
        (found(), entry(), SyncAction.AGREE, SyncAction.AGREE),
        (found(6), entry(), SyncAction.STORE, SyncAction.RETRIEVE),
        (found(mtime_ns=1_000_000_008), entry(), SyncAction.STORE, SyncAction.RETRIEVE),
        (found(mode=0o100600), entry(), SyncAction.STORE, SyncAction.AGREE),  # never wider without a sync base
        (found(), entry(mode=0o600), SyncAction.STORE, SyncAction.RETRIEVE),
        (found(), None, SyncAction.STORE, SyncAction.DELETE),
        (None, entry(), SyncAction.REMOVE, SyncAction.RETRIEVE),
    ],
)
def test_in_one_direction_the_source_side_decides(there, stored, up, down):
    without = {SyncAction.REMOVE: SyncAction.KEEP, SyncAction.DELETE: SyncAction.KEEP}
    for direction, act in ((UP, up), (DOWN, down)):
        assert decided(there, stored, direction, delete=True) == act
        assert decided(there, stored, direction, delete=False) == without.get(act, act)


def test_a_ctime_proves_nothing_if_it_was_fresh_when_the_file_was_read():
    """Writes to mapped memory may get an older time, and times have steps. The clock may have been set back, too."""
    now = SyncBaseEntry.of("k/a", 7, found().facts)
    ctime_s = now.ctime_ns / 10**9
    for read_s, proves in ((ctime_s + 61, True), (ctime_s + 59, False), (ctime_s - 59, False), (ctime_s - 61, True)):
        known = now.known_at(int(read_s * 10**9))
        assert known.certainly_unchanged(now) == proves
        assert compare(found(), entry(), known) is (ContentMatch.SURE if proves else ContentMatch.LIKELY)


@pytest.mark.parametrize(
    ("there", "stored", "before", "act"),
    [
        (found(), entry(), agreed(), SyncAction.NONE),
        (found(), entry(), None, SyncAction.AGREE),
        (found(), entry(version=8), agreed(), SyncAction.AGREE),
        (found(6), entry(), agreed(), SyncAction.STORE),
        (found(mode=0o100600), entry(), agreed(), SyncAction.STORE),
        (found(), entry(6, version=8), agreed(), SyncAction.RETRIEVE),
        (found(mode=0o100600), entry(6, version=8), agreed(), SyncAction.RETRIEVE),
        (found(4), entry(6, version=8), agreed(), SyncAction.CONFLICT),
        (found(), entry(6), None, SyncAction.CONFLICT),
        (found(), None, agreed(), SyncAction.DELETE),
        (found(6), None, agreed(), SyncAction.STORE),
        (found(), None, None, SyncAction.STORE),
        (None, entry(), agreed(), SyncAction.REMOVE),
        (None, entry(6, version=8), agreed(), SyncAction.RETRIEVE),
        (None, entry(version=8, mtime_ns=9), agreed(), SyncAction.REMOVE),
        (found(mtime_ns=9, mode=0o100600), None, agreed(), SyncAction.DELETE),
        (found(6), entry(version=8, mtime_ns=9, mode=0o600), agreed(), SyncAction.STORE),
        (found(mtime_ns=9), entry(6, version=8), agreed(), SyncAction.RETRIEVE),
        (None, entry(), None, SyncAction.RETRIEVE),
        (
            found(mode=0o100777),
            entry(mode=0o600),
            agreed(mode=0o100777, stored=0o600),
            SyncAction.NONE,
        ),  # a file system without permissions
        (found(), None, agreed().after_rollback(LOST), SyncAction.STORE),
        (None, entry(), agreed().after_rollback(LOST), SyncAction.RETRIEVE),
        (
            found(),
            entry(6, version=5),
            agreed().after_rollback(LOST),
            SyncAction.STORE,
        ),  # the last one that the store has kept
        (found(), entry(6, version=9), agreed().after_rollback(LOST), SyncAction.RETRIEVE),  # stored since then
        (found(), entry(6, version=5), agreed().after_rollback(GIVEN_UP), SyncAction.RETRIEVE),
    ],
)
def test_in_both_directions_the_side_that_changed_decides(there, stored, before, act):
    assert decided(there, stored, BOTH, before, delete=True) == act
    kept = {
        SyncAction.DELETE: SyncAction.STORE,
        SyncAction.REMOVE: SyncAction.RETRIEVE,
    }  # without --delete, what is gone comes back
    assert decided(there, stored, BOTH, before, delete=False) == kept.get(act, act)
