"""Object Lock protects a version from every kind of deletion; tombstones can be added for missing keys."""

import pytest
from msgspec.structs import asdict

from dfs_core.encoding.commands import CommitLocked, EndVersion, Expire, LockVersion, MarkRemoved, RaiseLevel
from dfs_core.model.copies.layout import FEATURE_LEVEL, LEVEL_OBJECT_LOCK

DAY_MS = 86_400_000


@pytest.fixture
def locking(ledger, drafts):
    """A cluster in which versions can be locked, with versions 1 and 2 of the key `k`."""
    assert ledger.apply(MarkRemoved(drafts.bytes(), "k", 1)).reason == "level"
    ledger.apply(RaiseLevel(drafts.bytes(), FEATURE_LEVEL, ledger.reader.layout().revision))
    for _ in range(2):
        ledger.apply(drafts.commit("k", [drafts.page()], page_count=1))
    yield ledger
    ledger.reader.check()


def lock(drafts, mode, days, **more):
    return LockVersion(drafts.bytes(), "k", 1, mode, days * DAY_MS, days * DAY_MS, **more)


def test_nothing_deletes_a_locked_version(locking, drafts):
    assert LEVEL_OBJECT_LOCK <= FEATURE_LEVEL
    assert locking.apply(lock(drafts, "compliance", 1)).reason == ""
    assert locking.reader.locked() == {1}
    assert locking.apply(EndVersion(drafts.bytes(), "k", 1)).reason == "locked"
    assert locking.apply(drafts.remove("k", purge=True)).reason == "locked"
    locking.apply(drafts.set_setting("removed_ms", 1000))
    assert locking.apply(drafts.remove("k")).reason == ""
    for _ in range(2):
        locking.apply(drafts.tick(), elapsed_ms=60_000)
    locking.apply(Expire(drafts.bytes(), "k", [1, 2, 3]))
    assert [version.number for version in locking.reader.history("k", 9)] == [1]
    for _ in range(DAY_MS // 60_000):
        locking.apply(drafts.tick(), elapsed_ms=60_000)
    assert locking.reader.locked() == set()
    assert locking.apply(drafts.remove("k", purge=True)).reason == ""
    assert locking.reader.lock(1) == ("", 0, False)


def test_a_lock_is_only_made_longer_unless_its_mode_allows_more(locking, drafts):
    assert locking.apply(lock(drafts, "governance", 9)).reason == ""
    for command in (lock(drafts, "governance", 8), lock(drafts, "", 0), lock(drafts, "compliance", 9)):
        assert locking.apply(command).reason == "locked"
    assert locking.apply(lock(drafts, "governance", 10)).reason == ""
    assert locking.apply(lock(drafts, "compliance", 2, bypass=True)).reason == ""
    for bypass in (True, False):
        assert locking.apply(lock(drafts, "", 0, bypass=bypass)).reason == "locked"
        assert locking.apply(lock(drafts, "compliance", 1, bypass=bypass)).reason == "locked"
    assert locking.apply(lock(drafts, "-", 0, hold=1)).reason == ""
    assert locking.reader.lock(1) == ("compliance", 2 * DAY_MS, True)


def test_bypassing_a_governance_lock_deletes_the_version_in_one_step(locking, drafts):
    for locked in (lock(drafts, "governance", 9, hold=1), lock(drafts, "compliance", 9, hold=0, bypass=True)):
        assert locking.apply(locked).reason == ""
        before = locking.reader.lock(1)
        assert locking.apply(EndVersion(drafts.bytes(), "k", 1, bypass=True)).reason == "locked"
        assert locking.reader.lock(1) == before
    assert locking.apply(LockVersion(drafts.bytes(), "k", 2, "governance", 1, DAY_MS)).reason == ""
    assert locking.apply(EndVersion(drafts.bytes(), "k", 2)).reason == "locked"
    assert locking.apply(EndVersion(drafts.bytes(), "k", 2, bypass=True)).reason == ""
    assert [version.number for version in locking.reader.history("k", 9)] == [1]


def test_a_key_can_be_removed_again_and_without_ever_existing(locking, drafts):
    for key in ("k", "k", "none"):
        assert locking.apply(MarkRemoved(drafts.bytes(), key, 1)).reason == ""
    assert [version.removed for version in locking.reader.history("k", 9)] == [True, True, False, False]
    assert [version.removed for version in locking.reader.history("none", 9)] == [True]
    assert locking.reader.counts().keys == 0


def test_a_version_and_its_lock_are_committed_together_or_not_at_all(locking, drafts):
    def commit(mode, days, **more):
        fields = asdict(drafts.commit("new", [drafts.page()], page_count=1)) | {"wall_ms": 5, **more}
        return locking.apply(CommitLocked(**fields, lock_mode=mode, until_ms=5 + days * DAY_MS))

    assert commit("other", 1).reason and commit("compliance", 400_000).reason
    assert commit("compliance", 1, expects=1).reason == "changed"
    assert not locking.reader.history("new", 9) and not locking.reader.locked()
    number = commit("compliance", 1).version
    assert locking.reader.lock(number) == ("compliance", 5 + DAY_MS, False)
    assert locking.apply(EndVersion(drafts.bytes(), "new", number)).reason == "locked"
