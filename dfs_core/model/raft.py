"""Raft without I/O: messages and ticks go in; messages, entries to write and entries to apply come out.

**How it works.** Raft (Ongaro's thesis) keeps one log equal on all members. Time is divided into terms with at most one
leader each. The leader appends entries, followers copy them, and an entry is committed once a majority of the voters
has it on disk. This implementation includes pre-vote, check-quorum, read index, leadership transfer, learners and
single-server changes.

Safety:

- A node votes once in a term. The vote is on disk before it is sent; a candidate's own vote counts only then
  (`_request_vote`, `persisted`).
- A node votes only for a log that is at least as complete as its own: last term first, then length (`_log_is_enough`).
- An entry is accepted only after the entry that precedes it at the leader; conflicting entries are removed (`_fits`,
  `_take_entries`).
- A leader counts copies only of entries of its own term; this commits older ones, too (figure 8 of the paper). Its own
  copy counts once it is on disk, which may be later than at a follower (`_commit`).
- A configuration is in force as soon as it is appended, and is withdrawn if its entry is removed. Voters change one at
  a time, only after the last change is committed and the leader has committed an entry of its own term (Ongaro's
  correction of 2015: otherwise two leaders could each get a majority). Learners do not vote, so they may change at any
  time. A leader that removed itself leads, without counting itself, until the change is committed.
- A node whose log was damaged may lack entries that it has acknowledged. It goes on in a new term, in which it has
  never answered anybody (`_meet`). Until its log has an entry of this term or a later one (`is_whole`), it votes only
  for a log that is at least as complete as those of all other voters, and stands only with such a log (`_may_lead`).
- A read is served at the commit index of the time when it was requested or later, after a majority has answered a
  heartbeat round that began after the request, or has said after the request that it is in the leader's term
  (`read_index_if`). This does not rely on clocks.

Liveness:

- A node first asks whether it would win an election (pre-vote), so a node that was cut off does not return with a high
  term.
- A node that has heard a leader within the shortest election timeout does not vote, unless the leader asked for a
  transfer.
- A leader that has not heard a majority for the longest election timeout steps down.
- All these times grow with the measured round trips (`delay_s`), up to SLOWER_MAX times: on a busy line, a late
  heartbeat is no failure. The nodes need not agree on them.
- Learners and nodes outside the configuration never campaign. A voter that is being removed does until its removal is
  committed, since the others may need its entries.
- A node answers vote requests even if its own configuration does not list it as a voter: the candidate's log may be
  newer.

**What the caller must do.** The core never blocks and is not thread-safe: call it from one event loop. `receive`,
`tick`, `propose` and the others only change its state; all resulting work comes from `ready()`. The main loop, once for
each event:

    ready = raft.ready()                       # until it is empty
    send ready.messages_now                    # before or during the write; loss and order do not matter
    install ready.snapshot                     # before the rest: the catalog, then the start of the log on disk
    write ready.hard_state and ready.entries   # one transaction, synced; entries replace all at and after the first
    raft.persisted(ready, now)                 # even if there was nothing to write
    send ready.messages_after                  # never before this Ready and all earlier ones are on disk
    apply ready.committed                      # in order; each entry is returned exactly once
    answer ready.reads (once applied up to .index), fail ready.reads_failed, note .leadership and .configuration
    for each ready.fetch: read from disk, then raft.entries_read(fetch, entries, now)

- Call `persisted` once for each non-empty Ready, in order. The leader's own copy and a candidate's own vote count only
  from then on, so without it no leader is ever elected.
- Events may arrive while a write is in progress. Pass them in: they end up in the next Ready, and many proposals share
  a transaction. Several Readys may be in progress if they are written and reported in order.
- Entries in `committed` are on this node's disk, so the applied state is never ahead of its own log. Set
  `LogStart.applied` at the next start to the index that was really applied.
- `committed` includes CONFIGURATION and NOOP entries, so that applied indexes have no gaps.
- A proposal succeeded if the entry at its index is applied with the term in which it was proposed; with another term it
  was lost. A change of leadership decides neither. Use a deadline, since the outcome may stay unknown.
- Call `tick` no later than `next_deadline()`. Both use seconds of one monotonic clock.
- Lost messages need no error report. Drop what cannot be sent, and never queue without limit.
- At the start, pass the hard state, `LogStart`, and all configurations in the log from the newest applied one on. The
  node that creates a cluster starts as the only voter at index 0; one that joins starts with an empty configuration.
- An exception other than DfsError means that an invariant is broken, by a bug or a restored disk: stop the node.

Memory holds the newest entries up to a limit, and for the whole log only the start of each term. Older entries, for
slow followers or for applying after a restart, are requested through `Ready.fetch`.

**Compaction.** `compact(index)` discards the start of the log once its effects are on disk elsewhere; the caller then
deletes it from disk. A follower that needs discarded entries gets InstallSnapshot, and its core returns
`Ready.snapshot_wanted`. The caller downloads the snapshot in the background and calls `install_snapshot(place)`; the
next Ready then says to install it. The leader is informed only after that.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace

from dfs_core.errors import InvalidInput, NotLeader, Refused, RemoteProtocolError
from dfs_core.model.raft_leader import LeaderState
from dfs_core.model.raft_log import Membership, RaftLog
from dfs_core.model.raft_recovery import LogsHeard
from dfs_core.model.raft_types import (
    COMMAND,
    CONFIGURATION,
    NOOP,
    TERM_JUMP_MAX,
    TERM_MAX,
    AppendAnswer,
    AppendEntries,
    Configuration,
    Envelope,
    Fetch,
    FollowerProgress,
    HardState,
    InstallSnapshot,
    Leadership,
    LogEntry,
    LogStart,
    RaftMessage,
    RaftSettings,
    RandomSource,
    ReadIndex,
    Ready,
    RequestVote,
    Role,
    SnapshotPlace,
    SnapshotWanted,
    TimeoutNow,
    VoteAnswer,
)

_NOTHING = Ready(0)
_TRIPS = 3  # slow round trips that fit into the shortest election timeout
SLOWER_MAX = 4  # by how much election timeouts grow at most: a leader that died must be replaced while stores wait


class Raft:
    """One member of the log. The module docstring says what the caller must do."""

    def __init__(
        self,
        node: bytes,
        *,
        hard_state: HardState,
        log: LogStart,
        configurations: Sequence[tuple[int, Configuration]],
        now: float,
        random: RandomSource,
        settings: RaftSettings,
        delay_s: Callable[[bytes], float] = lambda node: 0.0,
        chain: Callable[[Sequence[bytes]], Sequence[bytes]] = lambda nodes: (),
    ) -> None:
        """Start as a follower.

        `configurations` are (index, configuration), ascending: the first is in force at `log.applied` or before (index
        0 for the founding one), then every CONFIGURATION entry after it, committed or not.

        `delay_s(node)` is what a slow round trip to another node takes at present. It may be wrong: only the time of
        elections depends on it.

        `chain(nodes)`: which of these members, that get the same large message, pass it on to each other, in this
        order. It may be wrong, too: what does not arrive is sent again.
        """
        self.node = node
        self._hard_state = hard_state
        self._log = RaftLog(log, settings.recent_bytes_max)
        self._membership = Membership(configurations)
        self._random = random
        self._settings, self._delay_s, self._chain = settings, delay_s, chain
        self._commit_index = self._handed_index = log.applied
        members = self._membership.current.members
        self._heard = LogsHeard(node, log.voters_before, members, now, settings.election_timeout_s_max)
        self._heard.hear_voters(*self._committed_voters())
        self._role = Role.FOLLOWER
        self._leader: bytes | None = None
        self._lead: LeaderState | None = None
        self._leader_heard_at = now
        self._election_at = now
        if self._membership.current.voters != (node,):  # a single voter starts its election at once
            self._reset_election_timer(now)
        self._votes: set[bytes] = set()  # only counted, never walked
        self._apply_fetch: Fetch | None = None
        self._apply_fetched: Sequence[LogEntry] = ()
        # For the next Ready:
        self._messages_now: list[Envelope] = []
        self._messages_after: list[Envelope] = []
        self._reads: list[ReadIndex] = []
        self._reads_failed: list[int] = []
        self._snapshot: SnapshotPlace | None = None
        self._snapshot_wanted: SnapshotWanted | None = None
        # From the last Ready:
        self._number = 0
        self._last_hard_state = hard_state
        self._durable_term = hard_state.term
        self._installing: SnapshotPlace | None = None  # a snapshot that is not on disk yet
        self._last_leadership = Leadership(self.term, self._role, self._leader)
        self._last_configuration = self._membership.current
        self._unreported: deque[int] = deque()  # numbers of Readys that `persisted` was not called for

    # -- facts

    @property
    def term(self) -> int:
        """The highest term seen; it may not be on disk yet."""
        return self._hard_state.term

    @property
    def role(self) -> Role:
        """This node's role in elections."""
        return self._role

    @property
    def leader(self) -> bytes | None:
        """The known leader of this term, which may be this node."""
        return self._leader

    @property
    def commit_index(self) -> int:
        """The index of the newest committed entry."""
        return self._commit_index

    @property
    def first_index(self) -> int:
        """The first entry of this node's log; older ones were compacted."""
        return self._log.first_index

    @property
    def last_index(self) -> int:
        """The last entry of this node's log; it may not be on disk yet."""
        return self._log.last_index

    @property
    def durable_index(self) -> int:
        """The newest entry of this node's log that is on disk, with all before it."""
        return self._log.durable_index

    @property
    def configuration(self) -> Configuration:
        """The newest configuration in the log, committed or not: it is in force."""
        return self._membership.current

    @property
    def is_whole(self) -> bool:
        """Whether this node has all entries that it ever acknowledged. Otherwise it must not help to elect a leader."""
        return self._log.last_term >= self._hard_state.whole_from

    @property
    def told_term(self) -> int:
        """The term, for a leader that asks (`read_index_if`). 0: this node may have voted in one that it has lost."""
        return self.term if self.is_whole else 0

    @property
    def awaited(self) -> list[bytes]:
        """The voters that must be heard before this node, which lost entries, may help to elect a leader."""
        return [] if self.is_whole else self._heard.missing()

    def term_at(self, index: int) -> int | None:
        """The term of the entry at `index` in this node's log; None if there is none."""
        return self._log.term(index)

    def configuration_at(self, index: int) -> tuple[int, Configuration] | None:
        """The configuration in force at `index`, and the index of its entry. None: it is not known any more."""
        return self._membership.at(index)

    def possible_voters(self) -> set[bytes]:
        """The voters, and those of configurations that may be in force again if the newest one is not committed."""
        return self._membership.possible_voters(self._commit_index)

    def progress(self) -> list[FollowerProgress]:
        """The progress of the other members, sorted by node; empty unless this node leads."""
        return self._lead.progress() if self._lead else []

    def next_deadline(self) -> float:
        """The time by which `tick` must be called."""
        return self._lead.heartbeat_at if self._lead else self._election_at

    # -- events

    def receive(self, sender: bytes, message: RaftMessage, now: float) -> None:
        """Process a message from `sender`. RemoteProtocolError: it is invalid, and nothing was changed."""
        if message.term > (self.term + TERM_JUMP_MAX if self.term else TERM_MAX):
            raise RemoteProtocolError(f"term {message.term} cannot follow term {self.term}: its log is damaged")
        if not self.is_whole and self._heard.is_first_of(sender):
            self._meet(message.term, now)
        if isinstance(message, AppendEntries):
            self._append_entries(sender, message, now)
        elif isinstance(message, AppendAnswer):
            self._append_answer(sender, message, now)
        elif isinstance(message, RequestVote):
            self._request_vote(sender, message, now)
        elif isinstance(message, VoteAnswer):
            self._vote_answer(sender, message, now)
        elif isinstance(message, InstallSnapshot):
            self._install_requested(sender, message, now)
        else:
            self._timeout_now(sender, message, now)

    def without_entries(self, message: RaftMessage) -> RaftMessage:
        """What to receive instead of `message` while there is no room for entries: this node then still follows.

        Its answer confirms what is committed, which both logs have. The leader sends one window of entries at most, and
        learns of the missing ones from the first message that is received as it is.
        """
        if not isinstance(message, AppendEntries):
            return message
        index = self._commit_index
        known = min(message.commit_index, index)
        return AppendEntries(message.term, index, self._log.term(index) or 0, known, [], message.round)

    def tick(self, now: float) -> None:
        """Campaign, send heartbeats or step down, if it is time. Calling early or often does no harm."""
        if self._lead is not None:
            if now >= self._lead.heartbeat_at:
                self._heartbeat(self._lead, now)
        elif now >= self._election_at:
            if self._leader_is_alive(now):  # the line has become slower since the last heartbeat
                self._reset_election_timer(self._leader_heard_at)
                return
            self._leader = None
            self._role = Role.FOLLOWER
            self._reset_election_timer(now)
            if self._may_campaign():
                self._campaign(Role.PRE_CANDIDATE, now)
            elif not self.is_whole:
                self._ask_where_logs_end(now)

    def propose(self, data: bytes, now: float) -> int:
        """Append a command and return its index, which identifies the proposal together with `term`.

        NotLeader: nothing was appended. The exception names the leader if it is known and no transfer is under way.
        """
        lead = self._leading()
        if lead.transfer_to is not None:
            raise NotLeader()
        return self._append_own(COMMAND, data)

    def change_configuration(self, configuration: Configuration, now: float) -> int:
        """Append a new configuration and return its index; it is in force at once.

        The current configuration is not appended again. NotLeader: as for `propose`. InvalidInput: more than one voter
        would change, or none would be left. Refused("not_settled"): this leader has not committed an entry of its own
        term yet, or the last change of voters is not committed; try again soon. This does not affect learners.
        """
        lead = self._leading()
        if lead.transfer_to is not None:
            raise NotLeader()
        wanted = Configuration.of(configuration.voters, configuration.learners)
        if wanted == self._membership.current:
            return self._membership.current_index
        if self._membership.check_next(wanted) and not self._is_settled(lead):
            raise Refused("not_settled", "the last change of voters is not committed yet; try again in a moment")
        index = self._append_own(CONFIGURATION, wanted.encode())
        lead.follow_membership(now)
        if lead.transfer_to is not None and lead.transfer_to not in wanted.voters:
            lead.transfer_to = None
        return index

    def request_read(self, context: int, now: float) -> None:
        """Request a read index. `context` is returned in `Ready.reads`, or in `reads_failed` if leadership is lost.

        NotLeader: ask the leader. A new leader answers only after it has committed the first entry of its term.
        """
        self._leading().reads.ask(context)

    def read_index_if(self, agree: AbstractSet[bytes], term: int) -> int | None:
        """The read index, if the voters that `agree` make a majority with this node. None: `request_read` can tell.

        They said so after the reads were requested: each was in `term` (`told_term`), in which this node leads, so none
        of them has helped to elect a newer leader.
        """
        if self._lead is None or term != self.term or self._commit_index < self._lead.first_index:
            return None
        leads = self._membership.is_majority(lambda voter: voter in agree or voter == self.node)
        return self._commit_index if leads else None

    def transfer_leadership(self, to: bytes | None, now: float) -> None:
        """Transfer leadership to voter `to` (None: the one with the longest log). Proposals are refused meanwhile.

        The transfer is given up after the longest election timeout. A second call replaces the target. NotLeader.
        InvalidInput: `to` is not another voter.
        """
        lead = self._leading()
        target = lead.fullest_voter() if to is None else to
        if target is None or target == self.node or target not in self._membership.current.voters:
            raise InvalidInput("leadership can only go to another voter")
        lead.transfer_to = target
        lead.transfer_until = now + self._settings.election_timeout_s_max * self._slower()
        self._hand_over(lead)

    def compact(self, index: int) -> None:
        """Discard the log up to `index`. The applied state up to there must be on disk. Idempotent.

        ValueError: `index` was not returned for applying, or is not on disk.
        """
        if index < self._log.first_index:
            return
        if index > min(self._handed_index, self._log.durable_index):
            raise ValueError(f"entry {index} is not applied yet, so it cannot be cut off")
        self._membership.compact(index)
        self._log.compact(index)

    def learn_committed(self, index: int, term: int) -> None:
        """The entry at `index`, of this term, is committed, as another member knows that has applied it."""
        if self._log.term(index) == term:
            self._commit_index = max(self._commit_index, index)

    def install_snapshot(self, place: SnapshotPlace, now: float) -> bool:
        """Start the log after a snapshot that was downloaded completely. False: it is not newer; nothing was changed.

        The caller must install it when the next Ready says so (`Ready.snapshot`), not before.
        """
        if place.index <= self._commit_index or self._lead is not None:
            return False
        keeps = self._log.install(place.index, place.term)
        base = (place.configuration_index, place.configuration)
        self._membership.install(place.index, base, keep=keeps)
        self._commit_index = self._handed_index = place.index
        self._apply_fetch, self._apply_fetched = None, ()
        self._snapshot = self._installing = replace(place, keeps_tail=keeps)
        if self._leader is not None:
            self._accept(self._leader, place.index)
        return True

    # -- output and its completion

    def ready(self) -> Ready:
        """The work to do now, returned only once. Falsy if there is none."""
        fetches: list[Fetch] = []
        if self._lead is not None:
            messages, fetches = self._lead.collect(self._commit_index, self._slower())
            self._messages_now += messages
            self._confirm_reads(self._lead)
        committed = self._take_committed(fetches)
        hard_state = self._hard_state if self._hard_state != self._last_hard_state else None
        leadership = self._leadership()
        configuration = self._membership.current
        entries = self._log.unwritten()
        if not (
            self._messages_now
            or entries
            or committed
            or self._messages_after
            or self._reads
            or fetches
            or hard_state
            or leadership is not self._last_leadership
            or configuration != self._last_configuration
            or self._reads_failed
            or self._snapshot
            or self._snapshot_wanted
        ):
            return _NOTHING
        self._number += 1
        ready = Ready(
            number=self._number,
            messages_now=tuple(self._messages_now),
            snapshot=self._snapshot,
            hard_state=hard_state,
            entries=entries,
            messages_after=tuple(self._messages_after),
            committed=committed,
            reads=tuple(self._reads),
            reads_failed=tuple(self._reads_failed),
            fetch=tuple(fetches),
            snapshot_wanted=self._snapshot_wanted,
            leadership=None if leadership is self._last_leadership else leadership,
            configuration=None if configuration == self._last_configuration else configuration,
        )
        self._unreported.append(self._number)
        self._log.begin_write()
        self._last_hard_state, self._last_leadership = self._hard_state, leadership
        self._last_configuration = configuration
        self._messages_now, self._messages_after, self._reads, self._reads_failed = [], [], [], []
        self._snapshot = self._snapshot_wanted = None
        return ready

    def persisted(self, ready: Ready, now: float) -> None:
        """`ready` is on disk. ValueError: a non-empty Ready was reported out of order."""
        if not self._unreported or self._unreported[0] != ready.number:
            raise ValueError(f"ready {ready.number} was reported out of order")
        self._unreported.popleft()
        self._log.written()
        if ready.hard_state is not None:
            self._durable_term = ready.hard_state.term
        if ready.snapshot is self._installing:
            self._installing = None
        if self._role is Role.CANDIDATE and ready.hard_state == self._hard_state:
            self._count_vote(self.node, now)
        if self._lead is not None:
            self._commit(self._lead, now)

    def entries_read(self, fetch: Fetch, entries: Sequence[LogEntry], now: float) -> None:
        """Answer a `Ready.fetch`. Entries that were replaced meanwhile are ignored, and fetched again if needed."""
        fits = bool(entries) and entries[0].index == fetch.low and self._log.holds(entries)
        wanted = tuple(entries) if fits else ()
        if fetch.node is None:
            if fetch is self._apply_fetch:
                self._apply_fetch, self._apply_fetched = None, wanted
        elif self._lead is not None:
            self._lead.entries_read(fetch, wanted)

    # -- elections

    def _may_campaign(self) -> bool:
        # A voter whose removal is in its log but not committed still campaigns, without counting itself: the others may
        # lack that entry and cannot win, because its log is longer.
        return self.node in self.possible_voters() and self._may_lead((self._log.last_term, self._log.last_index))

    def _reset_election_timer(self, now: float) -> None:
        spread = self._settings
        timeout_s = self._random.uniform(spread.election_timeout_s_min, spread.election_timeout_s_max)
        self._election_at = now + timeout_s * self._slower() + spread.election_delay_s

    def _slower(self) -> float:
        """By how much the line to the leader, or to a majority of the voters, makes timeouts longer."""
        if self._lead is None and self._leader is not None:
            slow_s = self._delay_s(self._leader)
        else:
            voters = self._membership.current.voters
            delays = sorted(self._delay_s(voter) if voter != self.node else 0.0 for voter in voters)
            slow_s = delays[len(delays) // 2] if delays else 0.0
        return min(max(1.0, _TRIPS * slow_s / self._settings.election_timeout_s_min), SLOWER_MAX)

    def _campaign(self, role: Role, now: float, *, transfer: bool = False) -> None:
        """Ask all voters: as PRE_CANDIDATE whether they would vote for this node, as CANDIDATE for their votes."""
        self._role, self._leader, self._votes = role, None, set()
        if role is Role.CANDIDATE:
            self._hard_state = replace(self._hard_state, term=self.term + 1, vote=self.node)
            self._reset_election_timer(now)
        pre_vote = role is Role.PRE_CANDIDATE
        term = self.term + 1 if pre_vote else self.term
        request = RequestVote(term, self._log.last_index, self._log.last_term, pre_vote, transfer)
        # If this node lost its own vote in a crash, it could vote again in the same term. So the request waits until
        # the vote is on disk, and the vote counts from `persisted` on. A pre-vote tells `_hear_log` the term that this
        # node has reached, which must be on disk, too.
        self._messages_after += [
            Envelope(voter, request) for voter in self._membership.current.voters if voter != self.node
        ]
        if pre_vote:
            self._count_vote(self.node, now)

    def _count_vote(self, voter: bytes, now: float) -> None:
        self._votes.add(voter)
        if not self._membership.is_majority(lambda member: member in self._votes):
            return
        if self._role is Role.PRE_CANDIDATE:
            self._campaign(Role.CANDIDATE, now)
        else:
            self._begin_leading(now)

    def _request_vote(self, sender: bytes, request: RequestVote, now: float) -> None:
        if request.term < self.term:
            self._answer_vote(sender, self.term, False, request)
            return
        if not request.transfer and self._leader_is_alive(now):
            return
        self._hear_log(sender, request.term - request.pre_vote, request.last_term, request.last_index)
        grant = self._log_is_enough(request) and self._may_lead((request.last_term, request.last_index))
        if request.pre_vote:
            grant = grant and request.term > self.term
            self._answer_vote(sender, request.term if grant else self.term, grant, request)
            return
        if request.term > self.term:
            self._follow(request.term, None, now)
        grant = grant and self._hard_state.vote in (None, sender)
        if grant:
            self._hard_state = replace(self._hard_state, vote=sender)
            self._reset_election_timer(now)
        self._answer_vote(sender, self.term, grant, request)

    def _answer_vote(self, candidate: bytes, term: int, grant: bool, request: RequestVote) -> None:
        index, voters = self._committed_voters()
        end = (self._log.last_index, self._log.last_term)
        self._answer(candidate, VoteAnswer(term, grant, request.pre_vote, *end, index, sorted(voters)))

    def _log_is_enough(self, request: RequestVote) -> bool:
        return (request.last_term, request.last_index) >= (self._log.last_term, self._log.last_index)

    def _committed_voters(self) -> tuple[int, set[bytes]]:
        """The index of the last configuration that is committed; the voters of it and of all newer ones."""
        known = self._membership.at(self._commit_index)
        return known[0] if known else -1, self.possible_voters()

    def _meet(self, term: int, now: float) -> None:
        """This node may have answered in this term of another one before it lost entries, so it goes on in a later."""
        if term >= self._hard_state.whole_from:
            self._follow(term + 1, None, now)
            self._hard_state = replace(self._hard_state, whole_from=self.term)
            self._heard.forget()

    def _ask_where_logs_end(self, now: float) -> None:
        """As a candidate would, so that all reach this term. This node counts no votes."""
        request = RequestVote(self.term, self._log.last_index, self._log.last_term)
        self._messages_after += [Envelope(voter, request) for voter in self._heard.to_ask(now)]
        if fullest := self._heard.fullest():
            # This node votes only for the most complete log, whose owner may not vote any more: ask it to stand.
            self._messages_after.append(Envelope(fullest, TimeoutNow(self.term)))

    def _hear_log(self, voter: bytes, term: int, last_term: int, last_index: int) -> None:
        """A voter has reached `term`. From `whole_from` on, it takes no more entries that this node acknowledged."""
        if not self.is_whole and term >= self._hard_state.whole_from and last_index >= 0:
            self._heard.hear(voter, (last_term, last_index))

    def _may_lead(self, log_end: tuple[int, int]) -> bool:
        """Whether this node may help to elect a candidate whose log ends there: last term, last index."""
        return self.is_whole or self._heard.allow(log_end)

    def _leader_is_alive(self, now: float) -> bool:
        """A leader was heard within the shortest election timeout."""
        since = now - self._settings.election_timeout_s_min * self._slower()
        if self._lead is not None:
            return self._lead.heard_majority_since(since)
        return self._leader is not None and self._leader_heard_at > since

    def _vote_answer(self, sender: bytes, answer: VoteAnswer, now: float) -> None:
        if not answer.pre_vote:
            self._hear_log(sender, answer.term, answer.last_term, answer.last_index)
            self._heard.hear_voters(answer.configuration_index, answer.voters)
        if answer.granted:
            asked = self.term + 1 if answer.pre_vote else self.term
            asking = Role.PRE_CANDIDATE if answer.pre_vote else Role.CANDIDATE
            if self._role is asking and answer.term == asked:
                self._count_vote(sender, now)
        elif answer.term > self.term:
            self._follow(answer.term, None, now)

    def _timeout_now(self, sender: bytes, message: TimeoutNow, now: float) -> None:
        if message.term != self.term or self._lead is not None:
            return
        if sender == self._leader:
            if self._may_campaign():
                self._campaign(Role.CANDIDATE, now, transfer=True)
        elif not self._leader_is_alive(now) and self.is_whole:  # asked by `_ask_where_logs_end`, perhaps as a learner
            self._campaign(Role.PRE_CANDIDATE, now)

    def _follow(self, term: int, leader: bytes | None, now: float) -> None:
        """Become a follower in `term`."""
        if term > self.term:
            self._hard_state = replace(self._hard_state, term=term, vote=None)
        self._role, self._leader = Role.FOLLOWER, leader
        if self._lead is not None:
            self._reads_failed += self._lead.reads.abandon()
            self._lead = None
            self._reset_election_timer(now)

    # -- following

    def _append_entries(self, sender: bytes, message: AppendEntries, now: float) -> None:
        _check_entries(message)
        if message.term < self.term:
            # The answer makes the sender step down. Otherwise a node with a higher term could never rejoin, because
            # nobody votes for it while that leader is alive.
            self._answer(sender, self._refusal(message))
            return
        self._heard_leader(sender, message.term, now)
        if not self._fits(message):
            self._answer(sender, self._refusal(message))
            return
        self._take_entries(message.entries)
        end = message.previous_index + len(message.entries)
        self._commit_index = max(self._commit_index, min(message.commit_index, end))
        if message.quiet:
            return
        if message.entries or self.term != self._durable_term or self._installing is not None:
            self._accept(sender, end, message.round)
            return
        # This promises only what is on disk, so heartbeats and reads do not wait for the sync of other entries.
        there = min(end, self._log.durable_index)
        self._messages_now.append(Envelope(sender, AppendAnswer(self.term, True, there, round=message.round)))

    def _heard_leader(self, leader: bytes, term: int, now: float) -> None:
        """Follow `leader`, which is alive in the current or a newer `term`."""
        if term == self.term and self._lead is not None:
            raise AssertionError(f"two leaders in term {self.term}: this node and {leader.hex()}")
        self._follow(term, leader, now)
        self._leader_heard_at = now
        self._reset_election_timer(now)

    def _accept(self, leader: bytes, index: int, read_round: int = 0) -> None:
        self._answer(leader, AppendAnswer(self.term, True, index, round=read_round))

    def _install_requested(self, sender: bytes, message: InstallSnapshot, now: float) -> None:
        """The leader has compacted entries that this node lacks: request a snapshot, unless they are here after all."""
        if message.term < self.term:
            self._answer(sender, AppendAnswer(self.term, False, 0))
            return
        self._heard_leader(sender, message.term, now)
        self.learn_committed(message.index, message.entry_term)  # if the entries are here, the leader did not know
        if message.index > self._commit_index:
            self._snapshot_wanted = SnapshotWanted(sender, message.index)
            self._accept(sender, 0, message.round)
        else:
            self._accept(sender, self._commit_index, message.round)

    def _fits(self, message: AppendEntries) -> bool:
        if message.previous_index < self._log.first_index - 1:
            return True  # compacted entries were committed, so they are equal everywhere
        return self._log.term(message.previous_index) == message.previous_term

    def _refusal(self, message: AppendEntries) -> AppendAnswer:
        hint = self._log.newest_fit(message.previous_index - 1, message.previous_term)
        return AppendAnswer(
            self.term,
            False,
            message.previous_index,
            hint_index=hint,
            hint_term=self._log.term(hint) or 0,
            round=message.round,
        )

    def _take_entries(self, entries: Sequence[LogEntry]) -> None:
        """Append new entries. Equal existing ones stay, with all that follow them: the message may be an old one."""
        for position, entry in enumerate(entries):
            if entry.index < self._log.first_index or self._log.term(entry.index) == entry.term:
                continue
            if entry.index <= self._commit_index:
                raise RemoteProtocolError(f"entry {entry.index} is committed here, and this leader has another one")
            if entry.index <= self._log.last_index:
                self._log.cut_from(entry.index)
                self._membership.cut_from(entry.index)
            self._log.append(entries[position:])
            self._membership.append(entries[position:])
            return

    # -- leading

    def _leading(self) -> LeaderState:
        if self._lead is None:
            raise NotLeader(self._leader.hex() if self._leader else "")
        return self._lead

    def _begin_leading(self, now: float) -> None:
        self._role, self._leader = Role.LEADER, self.node
        self._lead = LeaderState(self.node, self.term, self._log, self._membership, self._settings, now, self._chain)
        self._append_own(NOOP, b"")

    def _append_own(self, kind: int, data: bytes) -> int:
        entry = LogEntry(self._log.last_index + 1, self.term, kind, data)
        self._log.append([entry])
        self._membership.append([entry])
        return entry.index

    def _is_settled(self, lead: LeaderState) -> bool:
        """Voters may change: the last change and an entry of this term are committed."""
        return self._commit_index >= lead.first_index and self._commit_index >= self._membership.voters_index

    def _heartbeat(self, lead: LeaderState, now: float) -> None:
        if not lead.heard_majority_since(now - self._settings.election_timeout_s_max * self._slower()):
            self._follow(self.term, None, now)
            return
        lead.heartbeat_at = now + self._settings.heartbeat_s
        lead.beat()
        if lead.transfer_to is not None and now >= lead.transfer_until:
            lead.transfer_to = None
        self._hand_over(lead)

    def _hand_over(self, lead: LeaderState) -> None:
        """Ask the target of a transfer to take over once its log is complete. Repeated, since messages can be lost."""
        if lead.transfer_to is not None and lead.is_complete(lead.transfer_to):
            self._messages_now.append(Envelope(lead.transfer_to, TimeoutNow(self.term)))

    def _append_answer(self, sender: bytes, answer: AppendAnswer, now: float) -> None:
        if answer.term > self.term:
            self._follow(answer.term, None, now)
        if answer.term < self.term or self._lead is None:
            return
        if answer.accepted and answer.index > self._log.last_index:
            raise RemoteProtocolError(f"{sender.hex()} accepted entry {answer.index}, the last one is earlier")
        self._lead.answered(sender, answer, now)
        if answer.accepted:
            if sender == self._lead.transfer_to:
                self._hand_over(self._lead)
            self._commit(self._lead, now)

    def _commit(self, lead: LeaderState, now: float) -> None:
        """Advance the commit index to the newest entry that a majority has, if it is of this term (figure 8)."""
        index = lead.durable_at_majority()
        if index <= self._commit_index or self._log.term(index) != self.term:
            return
        self._commit_index = index
        if self.node not in self._membership.current.voters and index >= self._membership.current_index:
            # This leader's removal is committed. TimeoutNow spares the others the election timeout.
            successor = lead.fullest_voter()
            if successor is not None:
                self._messages_now.append(Envelope(successor, TimeoutNow(self.term)))
            self._follow(self.term, None, now)

    def _confirm_reads(self, lead: LeaderState) -> None:
        if lead.reads.unconfirmed:
            self._reads += lead.reads.confirm(lead.round_answered_by_majority())

    # -- collecting

    def _answer(self, to: bytes, message: RaftMessage) -> None:
        """Send an answer once the state that it promises is on disk."""
        self._messages_after.append(Envelope(to, message))

    def _leadership(self) -> Leadership:
        """The same object as in the last Ready if nothing has changed."""
        last = self._last_leadership
        if last.term == self.term and last.role is self._role and last.leader == self._leader:
            return last
        return Leadership(self.term, self._role, self._leader)

    def _take_committed(self, fetches: list[Fetch]) -> tuple[LogEntry, ...]:
        """The next entries to apply: committed and on this node's disk."""
        low, high = self._handed_index + 1, min(self._commit_index, self._log.durable_index)
        if low > high:
            return ()
        entries, self._apply_fetched = self._apply_fetched, ()
        if not entries:
            entries = self._log.entries(low, high, self._settings.apply_bytes_max) or ()
        if not entries and self._apply_fetch is None:
            self._apply_fetch = Fetch(None, low, high, self._settings.apply_bytes_max)
            fetches.append(self._apply_fetch)
        if entries:
            self._handed_index = entries[-1].index
        return tuple(entries)


def _check_entries(message: AppendEntries) -> None:
    term = message.previous_term
    for index, entry in enumerate(message.entries, message.previous_index + 1):
        if entry.index != index or not term <= entry.term <= message.term:
            raise RemoteProtocolError(f"entry {entry.index} of term {entry.term} does not follow {index - 1}")
        if entry.kind == CONFIGURATION:
            Configuration.decode(entry.data)
        term = entry.term
