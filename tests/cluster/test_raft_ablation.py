"""Remove one rule from the Raft core; the simulation must have a seed that then breaks a guarantee.

A rule without such a seed is unproven: useless or untested. Each ablation is a subclass that omits exactly one rule.
The seed in `ablation_seeds.json` was found by a search (`make ablation`). The meaning of a seed changes with the core
and the simulation: if a recorded seed no longer breaks anything, its test fails and a new seed must be searched. Rules
that matter only in a particular situation have a scenario in `test_raft_scenarios.py`.
"""

import re
from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace

import pytest

from dfs_core.model.raft import Raft
from dfs_core.model.raft_leader import LeaderState
from dfs_core.model.raft_log import RaftLog
from dfs_core.model.raft_types import (
    AppendAnswer,
    AppendEntries,
    HardState,
    LogEntry,
    RaftMessage,
    Ready,
    RequestVote,
    Role,
)
from tests.ablations import RAFT, seeds
from tests.simulation.raft_chaos import run

UNSYNCED_SEED = 13
_LOST = "leader completeness|state-machine safety|acknowledged .* was replaced|was acknowledged"
_STALE = "misses the command acknowledged"


def early(ready: Ready, kinds: type[RaftMessage]) -> Ready:
    """The same work, with messages of these kinds sent before the data behind them is durable."""
    now = tuple(one for one in ready.messages_after if isinstance(one.message, kinds))
    later = tuple(one for one in ready.messages_after if not isinstance(one.message, kinds))
    return replace(ready, messages_now=ready.messages_now + now, messages_after=later)


class VotesForAnyLog(Raft):
    """Without: a vote only for a log that is at least as complete."""

    def _log_is_enough(self, request: RequestVote) -> bool:
        return True


class VotesTwice(Raft):
    """Without: one vote a term."""

    def _request_vote(self, sender: bytes, request: RequestVote, now: float) -> None:
        if not request.pre_vote and request.term == self.term and self.role is Role.FOLLOWER:
            self._hard_state = HardState(self.term, None)
        super()._request_vote(sender, request, now)


class AnswersAppendsBeforeTheyAreDurable(Raft):
    """Without: an entry is durable before it is accepted."""

    def ready(self) -> Ready:
        return early(super().ready(), AppendAnswer)


class CountsItsOwnEntriesBeforeTheyAreDurable(Raft):
    """Without: a leader counts itself from when its entry is durable."""

    def _commit(self, lead: LeaderState, now: float) -> None:
        log, durable_index = self._log, self._log.durable_index
        log.durable_index = log.last_index
        try:
            super()._commit(lead, now)
        finally:
            log.durable_index = durable_index


class CountsLateWritesOfEntriesCutOff(Raft):
    """Without: a write that finishes after its entries were cut off does not make the new ones durable."""

    def _take_entries(self, entries: Sequence[LogEntry]) -> None:
        writes = self._log._writes.copy()
        super()._take_entries(entries)
        self._log._writes = writes


class CutsOffWhatAnOldMessageDoesNotHave(Raft):
    """Without: entries that are here already stay, with what follows them."""

    def _take_entries(self, entries: Sequence[LogEntry]) -> None:
        if entries and self._commit_index < entries[0].index <= self._log.last_index:
            self._log.truncate_from(entries[0].index)
            self._membership.truncate_from(entries[0].index)
        super()._take_entries(entries)


class AcceptsMoreThanItWasSent(Raft):
    """Without: an answer accepts only what its message vouched for, not all that is in the log."""

    def _answer(self, to: bytes, message: RaftMessage) -> None:
        if isinstance(message, AppendAnswer) and message.accepted:
            message = AppendAnswer(message.term, True, self._log.last_index, round=message.round)
        super()._answer(to, message)

    def _append_answer(self, sender: bytes, answer: AppendAnswer, now: float) -> None:
        if answer.accepted and answer.index > self._log.last_index:
            answer = AppendAnswer(answer.term, True, self._log.last_index, round=answer.round)
        super()._append_answer(sender, answer, now)


class TakesTheCommitIndexForEntriesOfItsOwn(Raft):
    """Without: a follower knows as committed only what the same message vouched for."""

    def _append_entries(self, sender: bytes, message: AppendEntries, now: float) -> None:
        super()._append_entries(sender, message, now)
        if message.term == self.term:
            self._commit_index = max(self._commit_index, min(message.commit_index, self._log.last_index))


class AppendsBehindAnything(Raft):
    """Without: an entry fits only behind the entry that its leader has before it."""

    def _previous_matches(self, message: AppendEntries) -> bool:
        return message.previous_index <= self._log.last_index


class ConfirmsReadsWithoutARound(Raft):
    """Without: a read waits for a round of heartbeats."""

    def _confirm_reads(self, lead: LeaderState) -> None:
        self._reads += lead.reads.confirm(lead.reads.round)


class BelievesVotersOfAnyTerm(Raft):
    """Without: a voter confirms reads only if it is in the leader's term."""

    def read_index_if(self, agree: AbstractSet[bytes], term: int) -> int | None:
        return super().read_index_if(agree, self.term)


class ReadsBeforeItsTermIsSettled(Raft):
    """Without: a new leader reads only after it has committed an entry of its own term."""

    def _begin_leading(self, now: float) -> None:
        super()._begin_leading(now)
        if self._lead is not None:
            self._lead.first_index = 0


class StaysAwayWhenBeingRemoved(Raft):
    """Without: a voter that is being removed campaigns until that is committed."""

    def _may_campaign(self) -> bool:
        return super()._may_campaign() and self.node in self.configuration.voters


class _LogThatForgets(RaftLog):
    @property
    def last_term(self) -> int:
        return self._run_terms[-1] if self._run_terms else 0


class ForgetsTheTermOfWhatWasCutOff(Raft):
    """Without: a log whose entries were all cut off knows the term of the last one."""

    def compact(self, index: int) -> None:
        super().compact(index)
        self._log.__class__ = _LogThatForgets


class VotesWithoutWhatItHasLost(Raft):
    """Without: a node that has lost entries helps nobody to lead who may lack them."""

    def _may_lead(self, log_end: tuple[int, int]) -> bool:
        return True


class BelievesItsOldTerm(Raft):
    """Without: a node that has lost entries goes on in a later term than those of all whom it meets."""

    def _skip_term(self, term: int, now: float) -> None:
        pass


# Each rule, and the errors that count as its absence: any other error may be a consequence or a fault of the ablation.
RULES: dict[type[Raft], str] = {
    VotesForAnyLog: "leader completeness",
    VotesTwice: "election safety",
    AnswersAppendsBeforeTheyAreDurable: _LOST,
    CountsItsOwnEntriesBeforeTheyAreDurable: _LOST,
    CountsLateWritesOfEntriesCutOff: "handed out before it was durable|" + _LOST,
    CutsOffWhatAnOldMessageDoesNotHave: _LOST,
    AcceptsMoreThanItWasSent: _LOST,
    TakesTheCommitIndexForEntriesOfItsOwn: "state-machine safety|committed entry",
    AppendsBehindAnything: "log matching",
    ConfirmsReadsWithoutARound: _STALE,
    BelievesVotersOfAnyTerm: _STALE,
    ReadsBeforeItsTermIsSettled: _STALE,
    StaysAwayWhenBeingRemoved: "no progress",
    ForgetsTheTermOfWhatWasCutOff: "leader completeness",
    VotesWithoutWhatItHasLost: _LOST,
    BelievesItsOldTerm: f"no progress|{_LOST}",
}
DAMAGED = (VotesWithoutWhatItHasLost, BelievesItsOldTerm)  # rules about logs that lose entries


def rule_of(raft: type[Raft]) -> str:
    """The omitted rule, read from the docstring. Recorded seeds are stored under this text."""
    assert raft.__doc__ is not None
    return raft.__doc__.removeprefix("Without: ").removesuffix(".")


BY_RULE = {rule_of(raft): raft for raft in RULES}
NAMES = tuple(BY_RULE)


def broken(seed: int, raft: type[Raft], *, damages: bool) -> str:
    """The guarantee that this core breaks with this seed; empty if it breaks none."""
    try:
        run(seed, raft=raft, damages=damages)
    except AssertionError as error:  # RaftViolation, or an assertion of the core
        return str(error)
    return ""


def found_by(rule: str, seed: int) -> bool:
    """Whether this seed needs the rule: the run fails without it and succeeds with it."""
    raft = BY_RULE[rule]
    damages = raft in DAMAGED
    found = re.search(RULES[raft], broken(seed, raft, damages=damages))
    return found is not None and not broken(seed, Raft, damages=damages)


def test_every_rule_has_a_seed():
    assert tuple(seeds(RAFT)) == NAMES


@pytest.mark.parametrize("rule", BY_RULE)
def test_a_guarantee_breaks_without_the_rule(rule):
    (seed,) = seeds(RAFT)[rule]
    raft = BY_RULE[rule]
    damages = raft in DAMAGED
    assert not broken(seed, Raft, damages=damages), f"seed {seed} breaks the whole core"
    assert re.search(RULES[raft], broken(seed, raft, damages=damages)), (
        f"seed {seed} no longer needs the rule: find another with `make ablation`"
    )


def test_a_log_truncated_beyond_the_synced_catalog_cannot_be_replayed():
    """The node truncates its log only up to what the catalog has on disk."""
    run(UNSYNCED_SEED)
    with pytest.raises(AssertionError, match="was applied"):
        run(UNSYNCED_SEED, cuts_unsynced=True)
