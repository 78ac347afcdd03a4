"""Remove one rule at a time from the Raft core, and check that a recorded seed then breaks a guarantee.

A rule without such a seed is either useless or untested. Each ablation is a subclass that omits exactly one rule; its
docstring is the rule's key in `ablation_seeds.json`. The seeds there were found by `make soak WHAT=ablations`. A change
to the core or the simulation changes what a seed does: if a recorded seed no longer breaks anything, its test fails and
the search must be repeated. Rules that matter only in a particular situation have a scenario in
`test_raft_scenarios.py`.
"""

import re
from collections.abc import Sequence
from dataclasses import replace

import pytest

from dfs_core.model.consensus.raft import Raft
from dfs_core.model.consensus.raft_leader import LeaderState
from dfs_core.model.consensus.raft_log import RaftLog
from dfs_core.model.consensus.raft_types import (
    AppendAnswer,
    AppendEntries,
    HardState,
    LogEntry,
    RaftMessage,
    Ready,
    RequestVote,
    Role,
)
from tests.ablations import RAFT, raises_unless, seeds, with_and_without_rule
from tests.soak.simulation.raft_chaos import run

UNSYNCED_SEED = 15
_LOST = "leader completeness|state-machine safety|acknowledged .* was replaced|was acknowledged"
_STALE = "misses the command acknowledged"


def send_early(ready: Ready, kinds: type[RaftMessage]) -> Ready:
    """Return `ready` with the messages of type `kinds` moved, so that they are sent before its writes are durable."""
    now = tuple(one for one in ready.messages_after if isinstance(one.message, kinds))
    later = tuple(one for one in ready.messages_after if not isinstance(one.message, kinds))
    return replace(ready, messages_now=ready.messages_now + now, messages_after=later)


class VotesForAnyLog(Raft):
    """Without: a node votes only for a candidate whose log is at least as up to date."""

    def _log_is_enough(self, request: RequestVote) -> bool:
        return True


class VotesTwice(Raft):
    """Without: a node votes at most once per term."""

    def _request_vote(self, sender: bytes, request: RequestVote, now: float) -> None:
        if not request.pre_vote and request.term == self.term and self.role is Role.FOLLOWER:
            self._hard_state = HardState(self.term, None)
        super()._request_vote(sender, request, now)


class AnswersAppendsBeforeTheyAreDurable(Raft):
    """Without: a follower acknowledges an entry only after it is durable."""

    def ready(self) -> Ready:
        return send_early(super().ready(), AppendAnswer)


class CountsItsOwnEntriesBeforeTheyAreDurable(Raft):
    """Without: a leader counts its own copy of an entry only after it is durable."""

    def _commit(self, lead: LeaderState, now: float) -> None:
        log, durable_index = self._log, self._log.durable_index
        log.durable_index = log.last_index
        try:
            super()._commit(lead, now)
        finally:
            log.durable_index = durable_index


class CountsLateWritesOfTruncatedEntries(Raft):
    """Without: a write that finishes after its entries were truncated does not mark their replacements durable."""

    def _take_entries(self, entries: Sequence[LogEntry]) -> None:
        writes = self._log._writes.copy()
        super()._take_entries(entries)
        self._log._writes = writes


class TruncatesOnAnOldMessage(Raft):
    """Without: a follower does not truncate its log at entries that it already has."""

    def _take_entries(self, entries: Sequence[LogEntry]) -> None:
        if entries and self._commit_index < entries[0].index <= self._log.last_index:
            self._log.truncate_from(entries[0].index)
            self._membership.truncate_from(entries[0].index)
        super()._take_entries(entries)


class CommitsUnverifiedEntries(Raft):
    """Without: a follower advances its commit index only up to the end of the leader's message."""

    def _append_entries(self, sender: bytes, message: AppendEntries, now: float) -> None:
        super()._append_entries(sender, message, now)
        if message.term == self.term:
            self._commit_index = max(self._commit_index, min(message.commit_index, self._log.last_index))


class SkipsTheConsistencyCheck(Raft):
    """Without: a follower appends entries only if the preceding entry matches the leader's."""

    def _previous_matches(self, message: AppendEntries) -> bool:
        return message.previous_index <= self._log.last_index


class ConfirmsReadsWithoutARound(Raft):
    """Without: a read waits for a round of heartbeats."""

    def _confirm_reads(self, lead: LeaderState) -> None:
        self._reads += lead.reads.confirm(lead.reads.round)


class ReadsBeforeItsTermIsSettled(Raft):
    """Without: a new leader reads only after it has committed an entry of its own term."""

    def _begin_leading(self, now: float) -> None:
        super()._begin_leading(now)
        if self._lead is not None:
            self._lead.first_index = 0


class NeverCampaignsWhileBeingRemoved(Raft):
    """Without: a voter that is being removed campaigns until that is committed."""

    def _may_campaign(self) -> bool:
        return super()._may_campaign() and self.node in self.configuration.voters


class _LogThatForgets(RaftLog):
    @property
    def last_term(self) -> int:
        return self._run_terms[-1] if self._run_terms else 0


class ForgetsTheTermOfCompactedEntries(Raft):
    """Without: a fully compacted log remembers the term of its last entry."""

    def compact(self, index: int) -> None:
        super().compact(index)
        self._log.__class__ = _LogThatForgets


class VotesDespiteLostEntries(Raft):
    """Without: a node that has lost entries does not vote for a candidate that may lack them."""

    def _may_lead(self, log_end: tuple[int, int]) -> bool:
        return True


class ReusesItsOldTerm(Raft):
    """Without: a node that has lost entries moves to a later term than that of every peer it meets."""

    def _skip_term(self, term: int, now: float) -> None:
        pass


# The errors that show the absence of each rule. Any other error may be a side effect or a bug in the ablation.
RULES: dict[type[Raft], str] = {
    VotesForAnyLog: "leader completeness",
    VotesTwice: "election safety",
    AnswersAppendsBeforeTheyAreDurable: _LOST,
    CountsItsOwnEntriesBeforeTheyAreDurable: _LOST,
    CountsLateWritesOfTruncatedEntries: "applied before it was durable|" + _LOST,
    TruncatesOnAnOldMessage: _LOST,
    CommitsUnverifiedEntries: "state-machine safety|committed entry",
    SkipsTheConsistencyCheck: "log matching",
    ConfirmsReadsWithoutARound: _STALE,
    ReadsBeforeItsTermIsSettled: _STALE,
    NeverCampaignsWhileBeingRemoved: "no progress",
    ForgetsTheTermOfCompactedEntries: "leader completeness",
    VotesDespiteLostEntries: _LOST,
    ReusesItsOldTerm: f"no progress|{_LOST}",
}
DAMAGED = (VotesDespiteLostEntries, ReusesItsOldTerm)  # rules that matter only if a log loses entries


def rule_of(raft: type[Raft]) -> str:
    """Return the omitted rule, taken from the docstring of `raft`. It is the key of the recorded seeds."""
    assert raft.__doc__ is not None
    return raft.__doc__.removeprefix("Without: ").removesuffix(".")


BY_RULE = {rule_of(raft): raft for raft in RULES}
NAMES = tuple(BY_RULE)


def violation(seed: int, raft: type[Raft], *, damages: bool) -> str:
    """Run `seed` with the core `raft`, and return the message of the violation, or "" if there is none."""
    try:
        run(seed, raft=raft, damages=damages)
    except AssertionError as error:  # RaftViolation, or an assertion of the core
        return str(error)
    return ""


def found_by(rule: str, seed: int) -> bool:
    """Return whether `seed` fails without `rule` and passes with it."""
    raft = BY_RULE[rule]
    damages = raft in DAMAGED
    found = re.search(RULES[raft], violation(seed, raft, damages=damages))
    return found is not None and not violation(seed, Raft, damages=damages)


def test_every_rule_has_a_seed():
    assert tuple(seeds(RAFT)) == NAMES


@pytest.mark.model
@pytest.mark.parametrize("rule", BY_RULE)
@with_and_without_rule
def test_a_guarantee_breaks_without_the_rule(rule, has_rule):
    (seed,) = seeds(RAFT)[rule]
    raft = BY_RULE[rule]
    damages = raft in DAMAGED
    if has_rule:
        assert not violation(seed, Raft, damages=damages), f"seed {seed} fails with the unmodified core"
        return
    assert re.search(RULES[raft], violation(seed, raft, damages=damages)), (
        f"seed {seed} no longer needs the rule: find another with `make soak WHAT=ablations`"
    )


@pytest.mark.model
@with_and_without_rule
def test_a_log_compacted_beyond_the_durable_catalog_cannot_be_replayed(has_rule):
    """A node may compact its log only up to the index that the catalog has on disk."""
    with raises_unless(has_rule, AssertionError, match="was applied"):
        run(UNSYNCED_SEED, compacts_unsynced=not has_rule)
