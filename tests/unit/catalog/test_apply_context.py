"""Refusals, change notifications, and the stored outcomes that make commands idempotent."""

import pytest

from dfs_core.catalog import apply_context
from dfs_core.catalog.apply_context import (
    KEPT_MS,
    ApplyResult,
    ChunksUnreferenced,
    KeyChanged,
    MembersChanged,
    SettingChanged,
    UploadEnded,
    require,
    require_valid,
)
from dfs_core.encoding.commands import Outcome
from dfs_core.errors import Refused
from dfs_core.model.ids import check_key


def test_an_impossible_value_is_refused_as_invalid_and_not_quoted():
    require(True, "fine")
    require_valid(lambda: check_key("a/b"))
    with pytest.raises(Refused, match="1 or more") as refused:
        require(False, "a number is 1 or more")
    with pytest.raises(Refused) as by_the_model:
        require_valid(lambda: check_key("a//\u0378"))
    assert refused.value.reason == by_the_model.value.reason == "invalid"
    assert "a//" not in str(by_the_model.value)


def test_changes_are_reported_for_each_applied_command(ledger, drafts):
    member, upload, page = drafts.member(), drafts.bytes(), drafts.page(1, 1)
    commands = [
        drafts.admit(member),
        drafts.set_setting("grace_ms", 0),
        drafts.refer(upload, page),
        drafts.commit("tea", version_id=upload, page_count=1),
        drafts.tick(),
        drafts.remove("tea", purge=True),
    ]
    told = [applied.changes for applied in ledger.results(*commands)]
    assert told == [
        (MembersChanged(2, member.node),),
        (SettingChanged("grace_ms", 0),),
        (),
        (UploadEnded(upload, committed=True), KeyChanged("tea", 1, removed=False)),
        (),
        (ChunksUnreferenced((page.addresses,)), KeyChanged("tea", 0, removed=True)),
    ]
    assert all(applied.changes == () for applied in ledger.results(*commands))


def test_an_outcome_names_its_entry_and_command(ledger, drafts):
    tick = drafts.tick()
    assert ledger.results(tick) == [ApplyResult(2, tick.id, Outcome(revision=2), ())]
    assert ledger.reader.outcome(tick.id) == Outcome(revision=2)


MINUTE_MS = 60_000


def pass_time(ledger, drafts, minutes: int) -> None:
    ledger.applier.apply([ledger.entry(elapsed_ms=MINUTE_MS) for _ in range(minutes)])


def test_a_repeated_command_is_applied_once(ledger, drafts):
    commit = drafts.commit("key")
    first, second = ledger.results(commit, commit)
    (third,) = ledger.results(commit)
    assert first.outcome == second.outcome == third.outcome
    assert first.changes and not second.changes and not third.changes
    assert ledger.reader.counts().versions == 1


def test_a_settle_command_that_names_itself_is_void(ledger, drafts):
    settle = drafts.settle(b"x" * 16)
    itself = type(settle)(id=settle.target, target=settle.target)
    assert ledger.apply(itself).reason == "void"
    assert ledger.apply(itself).reason == "void"


def test_outcomes_expire_after_a_week_of_log_time(ledger, drafts):
    tick, week = drafts.tick(), KEPT_MS // MINUTE_MS
    ledger.apply(tick)
    pass_time(ledger, drafts, week)
    assert ledger.reader.outcome(tick.id) is not None
    pass_time(ledger, drafts, 1)
    assert ledger.reader.outcome(tick.id) is None
    ledger.reader.check()


def test_a_repeated_commit_is_recognised_by_its_version(ledger, drafts):
    commit = drafts.commit("key")
    outcome = ledger.apply(commit)
    pass_time(ledger, drafts, KEPT_MS // MINUTE_MS + 1)
    assert ledger.reader.outcome(commit.id) == outcome
    assert ledger.apply(drafts.settle(commit.id)) == outcome


def test_a_commit_with_its_own_id_has_an_outcome_of_its_own_and_never_makes_a_second_version(ledger, drafts):
    commit = drafts.commit("key", id=drafts.bytes())
    outcome = ledger.apply(commit)
    assert ledger.apply(commit) == outcome == ledger.reader.outcome(commit.id)
    pass_time(ledger, drafts, KEPT_MS // MINUTE_MS + 1)
    assert ledger.apply(commit).reason == "committed"
    assert ledger.reader.counts().versions == 1


def test_outcomes_beyond_the_newest_million_expire_after_an_hour(monkeypatch, ledger, drafts):
    monkeypatch.setattr(apply_context, "KEPT_COUNT", 3)
    ticks = [drafts.tick() for _ in range(5)]
    ledger.results(*ticks)
    assert all(ledger.reader.outcome(tick.id) for tick in ticks), "none is an hour old"
    pass_time(ledger, drafts, 60)
    assert all(ledger.reader.outcome(tick.id) for tick in ticks)
    pass_time(ledger, drafts, 1)
    assert [ledger.reader.outcome(tick.id) is not None for tick in ticks] == [False, False, True, True, True]
