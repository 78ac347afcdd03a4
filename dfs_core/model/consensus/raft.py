"""The Raft state machine, without I/O: messages and ticks go in; messages, entries to write and to apply come out.

**How it works.** Raft (Ongaro's thesis) replicates one log to all members. Time is divided into terms with at most one
leader each. The leader appends entries, followers copy them, and an entry is committed once a majority of the voters
has it on disk. This implementation includes pre-vote, check-quorum, ReadIndex, leadership transfer, learners and
single-server changes.

Safety:

- A node votes once per term. The vote is on disk before it is sent, and a candidate's own vote counts only once it is
  on disk (`_request_vote`, `persisted`).
- A node votes only for a log that is at least as up to date as its own: last term first, then length
  (`_log_is_enough`).
- A follower accepts an entry only if it has the leader's preceding entry, and removes conflicting entries
  (`_previous_matches`, `_take_entries`).
- A leader counts copies only of entries of its own term; this commits older entries, too (figure 8 of the paper). Its
  own copy counts once it is on disk, which may be later than on a follower (`_commit`).
- A configuration takes effect as soon as it is appended, and is rolled back if its entry is removed. Voters change one
  at a time, only after the last change is committed and the leader has committed an entry of its own term (Ongaro's
  correction of 2015: otherwise two leaders could each get a majority). Learners do not vote, so they may change at any
  time. A leader that removed itself keeps leading, without counting itself, until the change is committed.
- A node whose log was damaged may lack entries that it has acknowledged. It continues in a new term, in which it has
  never responded to any node (`_skip_term`). Until its log has an entry of this term or a later one (`is_whole`), it
  votes only for a log that is at least as up to date as the logs of all other voters, and campaigns only if its own log
  is (`_may_lead`).
- If such nodes are a majority of the voters, acknowledged entries may be gone everywhere. Every majority then includes
  one of them, which has heard from all voters and lists the others in its vote. The new leader records the loss in the
  very entry that makes these logs count as complete again, so no crash can separate the two (`_first_entry`).
- A read is served at or after the commit index of the time when it was requested. First, a majority must either respond
  to a heartbeat round that began after the request, or report after the request that it is in the leader's term
  (`read_index_if`). This does not rely on clocks.

Liveness:

- A node first checks whether it would win an election (pre-vote), so a node that was partitioned does not return with a
  high term.
- A node that has received a message from a leader within the shortest election timeout does not vote, unless the leader
  requested a leadership transfer.
- A leader steps down if no majority has responded for the longest election timeout.
- All these timeouts grow with the measured round trips (`delay_s`), by a factor of up to TIMEOUT_FACTOR_MAX: on a busy
  network, a late heartbeat is not a failure. The nodes need not agree on the timeouts.
- An election takes as long as the disks need to store the votes. A node does not campaign while its vote is being
  written, and then waits longer the slower that write was and the more elections have failed (`_back_off`). This ends
  when a leader is known, so it never delays the detection of a dead one.
- Learners and nodes outside the configuration never campaign. A voter that is being removed does campaign until its
  removal is committed, since the others may need its entries.
- A node responds to vote requests even if its own configuration does not list it as a voter, since the candidate's log
  may be newer.

**What the caller must do.** The core never blocks and is not thread-safe: call it from one event loop. `receive`,
`tick`, `propose` and the other methods only change its state; all resulting work comes from `ready()`. The main loop
does this for each event:

    ready = raft.ready()                       # until it is empty
    send ready.messages_now                    # before or during the write; loss and order do not matter
    install ready.snapshot                     # before the rest: the catalog, then the start of the log on disk
    write ready.hard_state and ready.entries   # one fsynced transaction; entries replace all at and after the first
    raft.persisted(ready, now)                 # even if there was nothing to write
    send ready.messages_after                  # never before this Ready and all earlier ones are on disk
    apply ready.committed                      # in order; each entry is returned exactly once
    serve ready.reads (once applied up to .index), fail ready.reads_failed, note .leadership and .configuration
    for each ready.fetch: read from disk, then raft.entries_read(fetch, entries, now)

- Call `persisted` once for each non-empty Ready, in order. The leader's own copy and a candidate's own vote count only
  from then on, so without this call no leader is ever elected.
- Events may arrive while a write is in progress. Pass them in: they end up in the next Ready, so that many proposals
  share a transaction. Several Readys may be in progress if they are written and reported in order.
- Entries in `committed` are on this node's disk, so the applied state is never ahead of the node's log. At the next
  start, set `LogStart.applied` to the index that was really applied.
- `committed` includes CONFIGURATION and NOOP entries, so that applied indexes have no gaps.
- A proposal succeeded if the entry at its index is applied with the term in which it was proposed, and was lost if that
  entry has another term. A change of leadership alone implies neither. Use a deadline, since the outcome may stay
  unknown.
- Call `tick` no later than `next_deadline()`. Both use seconds of one monotonic clock.
- Lost messages need not be reported. Drop messages that cannot be sent, and never queue them without limit.
- At startup, pass the hard state, `LogStart`, and all configurations in the log from the newest applied one on. The
  node that creates a cluster starts as the only voter at index 0; a joining node starts with an empty configuration.
- An exception other than DfsError means that a bug or a restored disk has broken an invariant: stop the node.

Memory holds the newest entries up to a limit, and the first index of each term for the whole log. Older entries, which
slow followers need or which must be applied after a restart, are requested through `Ready.fetch`.

**Compaction.** `compact(index)` discards the start of the log once its effects are on disk elsewhere; the caller then
deletes it from disk. A follower that needs discarded entries gets InstallSnapshot, and its core returns
`Ready.snapshot_wanted`. The caller downloads the snapshot in the background and calls `install_snapshot(place)`; the
next Ready then contains the snapshot to install. The leader is notified only after that.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace

from dfs_core.errors import InvalidInput, NotLeader, Refused, RemoteProtocolError
from dfs_core.model.consensus.raft_leader import LeaderState
from dfs_core.model.consensus.raft_log import Membership, RaftLog
from dfs_core.model.consensus.raft_types import (
    COMMAND,
    CONFIGURATION,
    LOSS_MARK,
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
from dfs_core.model.consensus.raft_vote_guard import PeerLogEnds

_NOTHING = Ready(0)
_ROUND_TRIPS = 3  # slow round trips that fit into the shortest election timeout
TIMEOUT_FACTOR_MAX = 4  # limit for stretching election timeouts: a dead leader must be replaced before uploads time out
_BACKOFF_MAX = 40  # the same limit during an election: 30 to 60 s, after which a disk counts as hanging


class Raft:
    """The Raft state machine of one member. See the module docstring for how the caller must drive it."""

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
        loss_command: Callable[[], bytes] | None = None,
    ) -> None:
        """Start as a follower.

        `configurations` are (index, configuration) pairs in ascending order. The first is in effect at `log.applied` or
        before (index 0 for the cluster's initial configuration), followed by every later CONFIGURATION entry, committed
        or not.

        `delay_s(node)` returns the current duration of a slow round trip to another node. It may be wrong, since only
        the timing of elections depends on it.

        `chain(nodes)` is given the members that need the same large message, and returns those that should forward it
        to each other, in order. It may be wrong, too, since messages that do not arrive are sent again.

        `loss_command()` returns the command with which a leader begins if acknowledged entries may be lost. A
        witness cannot create commands and passes None; it leaves that command to the next leader.
        """
        self.node = node
        self._hard_state = hard_state
        self._log = RaftLog(log, settings.recent_bytes_max)
        self._membership = Membership(configurations)
        self._random = random
        self._settings, self._delay_s, self._chain = settings, delay_s, chain
        self._commit_index = self._delivered_index = log.applied
        members = self._membership.current.members
        self._log_ends = PeerLogEnds(node, log.voters_before, members, now, settings.election_timeout_s_max)
        self._log_ends.record_voters(*self._committed_voters())
        self._role = Role.FOLLOWER
        self._leader: bytes | None = None
        self._lead: LeaderState | None = None
        self._leader_seen_at = now
        self._election_at = now
        self._backoff = 0.0  # stretches the election timeout; 0 if this node has not voted since it last knew a leader
        self._voting_since: float | None = None  # when this node cast the vote that is not on disk yet
        if self._membership.current.voters != (node,):  # a single voter starts its election immediately
            self._reset_election_timer(now)
        self._votes: set[bytes] = set()  # never iterated, so its order cannot affect a simulation
        self._loss_command = loss_command
        self._incomplete_voters: set[bytes] = set()  # according to the votes of the current campaign
        self._ends_with_loss_mark = log.ends_with_loss_mark
        self._conflict_at = -1  # the commit index at which a leader last contradicted a committed entry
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

    # -- state

    @property
    def term(self) -> int:
        """The highest term that this node has seen. It may not be on disk yet."""
        return self._hard_state.term

    @property
    def role(self) -> Role:
        """This node's role in elections."""
        return self._role

    @property
    def leader(self) -> bytes | None:
        """The leader of the current term, which may be this node, or None if it is unknown."""
        return self._leader

    @property
    def commit_index(self) -> int:
        """The index of the newest committed entry."""
        return self._commit_index

    @property
    def first_index(self) -> int:
        """The index of the first entry in this node's log. Older entries were compacted."""
        return self._log.first_index

    @property
    def last_index(self) -> int:
        """The index of the last entry in this node's log. It may not be on disk yet."""
        return self._log.last_index

    @property
    def durable_index(self) -> int:
        """The index up to which this node's log is on disk."""
        return self._log.durable_index

    @property
    def configuration(self) -> Configuration:
        """The configuration in effect: the newest one in the log, committed or not."""
        return self._membership.current

    @property
    def is_whole(self) -> bool:
        """Whether this node's log has every entry that it ever acknowledged. If not, its voting is restricted."""
        return self._log.last_term >= self._hard_state.whole_from

    @property
    def reported_term(self) -> int:
        """The term to report to a leader that confirms reads (`read_index_if`).

        It is 0 if this node lost log entries, since it may then have forgotten a vote in a later term.
        """
        return self.term if self.is_whole else 0

    @property
    def awaited(self) -> list[bytes]:
        """The voters that have not reported yet where their logs end.

        After losing log entries, this node needs all of these reports before it may vote. Otherwise the list is empty.
        """
        return [] if self.is_whole else self._log_ends.missing()

    @property
    def has_other_history(self) -> bool:
        """Whether the leader's log contradicts an entry that this node has committed, so that it cannot follow."""
        return self._conflict_at == self._commit_index

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None if this node's log has no such entry."""
        return self._log.term(index)

    def configuration_at(self, index: int) -> tuple[int, Configuration] | None:
        """Return the index and content of the configuration in effect at `index`, or None if it was compacted."""
        return self._membership.at(index)

    def possible_voters(self) -> set[bytes]:
        """Return the current voters, plus the voters that return if uncommitted configurations are rolled back."""
        return self._membership.possible_voters(self._commit_index)

    def progress(self) -> list[FollowerProgress]:
        """Return the replication progress of the other members, sorted by node. Empty unless this node leads."""
        return self._lead.progress() if self._lead else []

    def next_deadline(self) -> float:
        """Return the time by which `tick` must be called."""
        return self._lead.heartbeat_at if self._lead else self._election_at

    # -- events

    def receive(self, sender: bytes, message: RaftMessage, now: float) -> None:
        """Process a message from `sender`. Raises RemoteProtocolError if it is invalid; nothing is changed then."""
        if message.term > (self.term + TERM_JUMP_MAX if self.term else TERM_MAX):
            raise RemoteProtocolError(
                f"the sender's Raft term {message.term} is implausibly far ahead of this node's term {self.term},"
                " so the sender's log must be damaged"
            )
        if not self.is_whole and self._log_ends.is_first_of(sender):
            self._skip_term(message.term, now)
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
        """Return `message` as a heartbeat without entries, for use while this node has no disk space for new entries.

        The node thus keeps following the leader, but acknowledges only entries that are already committed. Flow control
        soon stops the leader from sending more. Once this node has space again, the leader learns which entries it
        lacks and resends them. Messages other than AppendEntries are returned as they are.
        """
        if not isinstance(message, AppendEntries):
            return message
        index = self._commit_index
        known = min(message.commit_index, index)
        return AppendEntries(message.term, index, self._log.term(index) or 0, known, [], message.round)

    def tick(self, now: float) -> None:
        """Campaign, send heartbeats or step down if a timer has expired. Calling it early or often does no harm."""
        if self._lead is not None:
            if now >= self._lead.heartbeat_at:
                self._heartbeat(self._lead, now)
        elif now >= self._election_at:
            if self._leader_is_alive(now):  # round trips have become slower since the last heartbeat
                self._reset_election_timer(self._leader_seen_at)
                return
            if self._leader is None and self._voting_since is not None:
                self._reset_election_timer(now)
                return
            self._leader = None
            self._role = Role.FOLLOWER
            self._reset_election_timer(now)
            if self._may_campaign():
                self._campaign(Role.PRE_CANDIDATE, now)
            elif not self.is_whole:
                self._query_log_ends(now)

    def propose(self, data: bytes, now: float) -> int:
        """Append a command and return its index, which identifies the proposal together with `term`.

        Raises NotLeader, without appending, if this node is not the leader or is transferring leadership. The exception
        names the leader if it is known and no transfer is under way.
        """
        lead = self._leading()
        if lead.transfer_to is not None:
            raise NotLeader()
        return self._append_own(COMMAND, data)

    def change_configuration(self, configuration: Configuration, now: float) -> int:
        """Append a new configuration, which takes effect immediately, and return its index.

        The current configuration is not appended again. Raises NotLeader like `propose`, and InvalidInput if more than
        one voter would change or none would be left. Raises Refused("not_settled") if the voters would change before
        this leader has committed both an entry of its own term and the last change of voters; try again soon. Learners
        can change at any time.
        """
        lead = self._leading()
        if lead.transfer_to is not None:
            raise NotLeader()
        wanted = Configuration.of(configuration.voters, configuration.learners)
        if wanted == self._membership.current:
            return self._membership.current_index
        if self._membership.check_next(wanted) and not self._is_settled(lead):
            raise Refused("not_settled", "the previous change of voters is not committed yet; try again in a moment")
        index = self._append_own(CONFIGURATION, wanted.encode())
        lead.follow_membership(now)
        if lead.transfer_to is not None and lead.transfer_to not in wanted.voters:
            lead.transfer_to = None
        return index

    def request_read(self, context: int, now: float) -> None:
        """Request a read index. `context` is returned in `Ready.reads`, or in `reads_failed` if leadership is lost.

        A new leader confirms reads only after it has committed the first entry of its term. Raises NotLeader if this
        node is not the leader.
        """
        self._leading().reads.add(context)

    def read_index_if(self, agree: AbstractSet[bytes], term: int) -> int | None:
        """Return the read index without a heartbeat round, if the voters in `agree` form a majority with this node.

        Each voter in `agree` must have reported `term` as its current term after the reads were requested. If this node
        is the leader of that term, this proves that no newer leader had been elected. Returns None if leadership is not
        confirmed in this way; use `request_read` then.
        """
        if self._lead is None or term != self.term or self._commit_index < self._lead.first_index:
            return None
        leads = self._membership.is_majority(lambda voter: voter in agree or voter == self.node)
        return self._commit_index if leads else None

    def transfer_leadership(self, to: bytes | None, now: float) -> None:
        """Transfer leadership to voter `to`, or to the voter with the longest log if `to` is None.

        Proposals are refused during the transfer, which is abandoned after the longest election timeout. A second call
        replaces the target. Raises NotLeader if this node is not the leader, and InvalidInput if the target is not
        another voter.
        """
        lead = self._leading()
        target = lead.fullest_voter() if to is None else to
        if target is None or target == self.node or target not in self._membership.current.voters:
            raise InvalidInput("leadership can only be transferred to another voter")
        lead.transfer_to = target
        lead.transfer_until = now + self._settings.election_timeout_s_max * self._timeout_factor()
        self._continue_transfer(lead)

    @property
    def compactable_index(self) -> int:
        """The index of the newest entry that is on disk and has been returned for applying."""
        return min(self._delivered_index, self._log.durable_index)

    def compact(self, index: int) -> None:
        """Discard the log up to `index`. The applied state up to there must be on disk. Idempotent.

        Raises ValueError if the entry at `index` has not been returned for applying, or is not on disk.
        """
        if index < self._log.first_index:
            return
        if index > self.compactable_index:
            raise ValueError(f"internal error: cannot compact log entry {index}, which is not applied yet")
        self._membership.compact(index)
        self._log.compact(index)

    def learn_committed(self, index: int, term: int) -> None:
        """Advance the commit index to `index`, because another member has applied the entry there.

        Does nothing unless this node's log has an entry at `index` with the same `term`.
        """
        if self._log.term(index) == term:
            self._commit_index = max(self._commit_index, index)

    def install_snapshot(self, place: SnapshotPlace, now: float) -> bool:
        """Restart the log after a completely downloaded snapshot.

        Returns False, and changes nothing, if the snapshot is not newer than the commit index or this node is the
        leader. The caller must install the snapshot when the next Ready contains it (`Ready.snapshot`), not before.
        """
        if place.index <= self._commit_index or self._lead is not None:
            return False
        keeps = self._log.install(place.index, place.term)
        self._ends_with_loss_mark &= keeps
        base = (place.configuration_index, place.configuration)
        self._membership.install(place.index, base, keep=keeps)
        self._commit_index = self._delivered_index = place.index
        self._apply_fetch, self._apply_fetched = None, ()
        self._snapshot = self._installing = replace(place, keeps_tail=keeps)
        if self._leader is not None:
            self._accept(self._leader, place.index)
        return True

    # -- output and its completion

    def ready(self) -> Ready:
        """Return the work that the caller must do now.

        Each item is returned only once. The result is falsy if there is no work.
        """
        fetches: list[Fetch] = []
        if self._lead is not None:
            messages, fetches = self._lead.collect(self._commit_index, self._timeout_factor)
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
        """Report that the writes of `ready` are on disk. Raises ValueError if Readys are reported out of order."""
        if not self._unreported or self._unreported[0] != ready.number:
            raise ValueError(f"internal error: Raft write {ready.number} was reported as finished out of order")
        self._unreported.popleft()
        self._log.written()
        if ready.hard_state is not None:
            self._durable_term = ready.hard_state.term
        if ready.snapshot is self._installing:
            self._installing = None
        if self._voting_since is not None and ready.hard_state == self._hard_state:
            self._back_off(now - self._voting_since, now)
            self._voting_since = None
        if self._role is Role.CANDIDATE and ready.hard_state == self._hard_state:
            self._count_vote(self.node, now)
        if self._lead is not None:
            self._commit(self._lead, now)

    def withdraw(self, ready: Ready) -> None:
        """Forget the newest Ready, which has nothing to write, instead of reporting it with `persisted`.

        The caller must drop its `messages_after`. Raises ValueError for any other Ready.
        """
        if ready.must_persist or not self._unreported or self._unreported[-1] != ready.number:
            raise ValueError(f"internal error: Raft write {ready.number} cannot be withdrawn")
        self._unreported.pop()
        self._log.cancel_write()

    def entries_read(self, fetch: Fetch, entries: Sequence[LogEntry], now: float) -> None:
        """Deliver the entries read for a `Ready.fetch`.

        Entries that were replaced during the read are ignored, and fetched again if needed.
        """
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
        self._election_at = now + timeout_s * max(self._timeout_factor(), self._backoff) + spread.election_delay_s

    def _vote(self, term: int, candidate: bytes, now: float) -> None:
        voted = replace(self._hard_state, term=term, vote=candidate)
        if voted != self._hard_state:  # a repeated request causes no write
            self._hard_state = voted
            self._voting_since = now
        self._reset_election_timer(now)

    def _back_off(self, write_s: float, now: float) -> None:
        """Give the other voters time to store their votes, now that this node has stored its own in `write_s`.

        Their disks are probably like this one. If they are slower, the election fails, and the next gets twice as long.
        """
        if self._leader is None:
            for_disk = 2 * write_s / self._settings.election_timeout_s_min
            self._backoff = min(max(1.0, for_disk, 2 * self._backoff), _BACKOFF_MAX)
            self._reset_election_timer(now)

    def _timeout_factor(self) -> float:
        """Return the factor by which timeouts grow, given the latency to the leader or to a majority of the voters."""
        if self._lead is None and self._leader is not None:
            slow_s = self._delay_s(self._leader)
        else:
            voters = self._membership.current.voters
            delays = sorted(self._delay_s(voter) if voter != self.node else 0.0 for voter in voters)
            slow_s = delays[len(delays) // 2] if delays else 0.0
        return min(max(1.0, _ROUND_TRIPS * slow_s / self._settings.election_timeout_s_min), TIMEOUT_FACTOR_MAX)

    def _campaign(self, role: Role, now: float, *, transfer: bool = False) -> None:
        """Send RequestVote to all voters: a pre-vote if `role` is PRE_CANDIDATE, a real vote if it is CANDIDATE."""
        self._role, self._leader, self._votes = role, None, set()
        self._incomplete_voters = set(self._known_incomplete())
        if role is Role.CANDIDATE:
            self._vote(self.term + 1, self.node, now)
        pre_vote = role is Role.PRE_CANDIDATE
        term = self.term + 1 if pre_vote else self.term
        request = RequestVote(term, self._log.last_index, self._log.last_term, pre_vote, transfer, not self.is_whole)
        # If this node lost its own vote in a crash, it could vote again in the same term. So the request waits until
        # the vote is on disk, and the vote counts from `persisted` on. A pre-vote reveals this node's term to the
        # receiver's `_record_log_end`, so that term must be on disk, too.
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
        self._record_log_end(sender, request.term - request.pre_vote, request, request.incomplete)
        grant = self._log_is_enough(request) and self._may_lead((request.last_term, request.last_index))
        if request.pre_vote:
            grant = grant and request.term > self.term
            self._answer_vote(sender, request.term if grant else self.term, grant, request)
            return
        if request.term > self.term:
            self._follow(request.term, None, now)
        grant = grant and self._hard_state.vote in (None, sender)
        if grant:
            self._vote(self.term, sender, now)
        self._answer_vote(sender, self.term, grant, request)

    def _answer_vote(self, candidate: bytes, term: int, grant: bool, request: RequestVote) -> None:
        index, voters = self._committed_voters()
        end = (self._log.last_index, self._log.last_term)
        self._answer(
            candidate, VoteAnswer(term, grant, request.pre_vote, *end, index, sorted(voters), self._known_incomplete())
        )

    def _known_incomplete(self) -> list[bytes]:
        """Return the nodes whose logs may have lost entries, including this one, or nothing if its log is complete."""
        return [] if self.is_whole else sorted(self._log_ends.incomplete)

    def _log_is_enough(self, request: RequestVote) -> bool:
        return (request.last_term, request.last_index) >= (self._log.last_term, self._log.last_index)

    def _committed_voters(self) -> tuple[int, set[bytes]]:
        """Return the index of the last committed configuration, and the voters of it and of all newer ones."""
        known = self._membership.at(self._commit_index)
        return known[0] if known else -1, self.possible_voters()

    def _skip_term(self, term: int, now: float) -> None:
        """Move to a term above `term`, which a peer reported in its first message since this node lost log entries.

        Before the loss, this node may have voted or acknowledged entries in that term. It no longer remembers, so it
        must not take part in that term again.
        """
        if term >= self._hard_state.whole_from:
            self._follow(term + 1, None, now)
            self._hard_state = replace(self._hard_state, whole_from=self.term)
            self._log_ends.clear()

    def _query_log_ends(self, now: float) -> None:
        """Send RequestVote to learn where the other logs end, after this node lost entries.

        The request also moves the receivers to this node's term. Votes in the responses are not counted.
        """
        request = RequestVote(self.term, self._log.last_index, self._log.last_term, incomplete=True)
        self._messages_after += [Envelope(voter, request) for voter in self._log_ends.to_query(now)]
        if fullest := self._log_ends.fullest():
            # This node votes only for the most complete log, whose owner may no longer be a voter: make it campaign.
            self._messages_after.append(Envelope(fullest, TimeoutNow(self.term)))

    def _record_log_end(self, voter: bytes, term: int, end: RequestVote | VoteAnswer, is_incomplete: bool) -> None:
        """Record where the log of `voter` ends. This is needed only while this node recovers from losing log entries.

        A report from a term before `whole_from` is ignored. The voter could then still accept entries from an old
        leader, which may count on acknowledgements that this node has lost.
        """
        if not self.is_whole and term >= self._hard_state.whole_from and end.last_index >= 0:
            self._log_ends.record_end(voter, (end.last_term, end.last_index), is_incomplete)

    def _may_lead(self, log_end: tuple[int, int]) -> bool:
        """Return whether this node may help to elect a candidate whose log ends at `log_end` (term, index)."""
        return self.is_whole or self._log_ends.allow(log_end)

    def _leader_is_alive(self, now: float) -> bool:
        """Return whether a leader was active within the shortest election timeout."""
        since = now - self._settings.election_timeout_s_min * self._timeout_factor()
        if self._lead is not None:
            return self._lead.majority_responded_since(since)
        return self._leader is not None and self._leader_seen_at > since

    def _vote_answer(self, sender: bytes, answer: VoteAnswer, now: float) -> None:
        if not answer.pre_vote:
            self._record_log_end(sender, answer.term, answer, sender in answer.incomplete)
            self._log_ends.record_voters(answer.configuration_index, answer.voters)
        if answer.granted:
            asked = self.term + 1 if answer.pre_vote else self.term
            asking = Role.PRE_CANDIDATE if answer.pre_vote else Role.CANDIDATE
            if self._role is asking and answer.term == asked:
                self._incomplete_voters.update(answer.incomplete)
                self._count_vote(sender, now)
        elif answer.term > self.term:
            self._follow(answer.term, None, now)

    def _timeout_now(self, sender: bytes, message: TimeoutNow, now: float) -> None:
        if message.term != self.term or self._lead is not None:
            return
        if sender == self._leader:
            if self._may_campaign():
                self._campaign(Role.CANDIDATE, now, transfer=True)
        elif not self._leader_is_alive(now) and self.is_whole:  # sent by `_query_log_ends`, perhaps to a learner
            self._campaign(Role.PRE_CANDIDATE, now)

    def _follow(self, term: int, leader: bytes | None, now: float) -> None:
        """Become a follower in `term`. If this node was the leader, its unconfirmed reads fail."""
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
            # The response makes the sender step down. Otherwise a node with a higher term could never rejoin, because
            # no node votes for it while that leader is alive.
            self._answer(sender, self._refusal(message))
            return
        self._follow_leader(sender, message.term, now)
        if not self._previous_matches(message):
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
        # Acknowledge only what is already on disk, so heartbeats and reads do not wait for the fsync of other entries.
        durable = min(end, self._log.durable_index)
        self._messages_now.append(Envelope(sender, AppendAnswer(self.term, True, durable, round=message.round)))

    def _follow_leader(self, leader: bytes, term: int, now: float) -> None:
        """Follow `leader` and reset the election timer, after a message from it in the current or a newer `term`."""
        if term == self.term and self._lead is not None:
            raise AssertionError(f"internal error: two leaders in term {self.term}: this node and {leader.hex()}")
        self._backoff = 0.0
        self._follow(term, leader, now)
        self._leader_seen_at = now
        self._reset_election_timer(now)

    def _accept(self, leader: bytes, index: int, read_round: int = 0) -> None:
        self._answer(leader, AppendAnswer(self.term, True, index, round=read_round))

    def _install_requested(self, sender: bytes, message: InstallSnapshot, now: float) -> None:
        """Handle InstallSnapshot: request a snapshot, unless this node already has the compacted entries."""
        if message.term < self.term:
            self._answer(sender, AppendAnswer(self.term, False, 0))
            return
        self._follow_leader(sender, message.term, now)
        # This node may have the entries although the leader does not know it
        self.learn_committed(message.index, message.entry_term)
        if message.index > self._commit_index:
            self._snapshot_wanted = SnapshotWanted(sender, message.index)
            self._accept(sender, 0, message.round)
        else:
            self._accept(sender, self._commit_index, message.round)

    def _previous_matches(self, message: AppendEntries) -> bool:
        if message.previous_index < self._log.first_index - 1:
            return True  # compacted entries were committed, so they are equal everywhere
        return self._log.term(message.previous_index) == message.previous_term

    def _refusal(self, message: AppendEntries) -> AppendAnswer:
        hint = self._log.last_possible_match(message.previous_index - 1, message.previous_term)
        return AppendAnswer(
            self.term,
            False,
            message.previous_index,
            hint_index=hint,
            hint_term=self._log.term(hint) or 0,
            round=message.round,
        )

    def _take_entries(self, entries: Sequence[LogEntry]) -> None:
        """Append the leader's entries, replacing any that conflict.

        Matching entries are kept, together with all that follow them, because the message may be a delayed one.
        """
        for position, entry in enumerate(entries):
            if entry.index < self._log.first_index or self._log.term(entry.index) == entry.term:
                continue
            if entry.index <= self._commit_index:
                self._conflict_at = self._commit_index
                raise RemoteProtocolError(
                    f"the leader's log entry {entry.index} conflicts with an entry that this node has already committed"
                )
            if entry.index <= self._log.last_index:
                self._log.truncate_from(entry.index)
                self._membership.truncate_from(entry.index)
            self._log.append(entries[position:])
            self._membership.append(entries[position:])
            self._ends_with_loss_mark = entries[-1].marks_loss
            return

    # -- leading

    def _leading(self) -> LeaderState:
        if self._lead is None:
            raise NotLeader(self._leader.hex() if self._leader else "")
        return self._lead

    def _begin_leading(self, now: float) -> None:
        self._role, self._leader = Role.LEADER, self.node
        self._backoff = 0.0
        self._lead = LeaderState(self.node, self.term, self._log, self._membership, self._settings, now, self._chain)
        self._append_own(*self._first_entry())

    def _first_entry(self) -> tuple[int, bytes]:
        """Return the kind and data of the entry with which this node begins its term as the leader."""
        if not self._ends_with_loss_mark and not self._majority_is_incomplete():
            return NOOP, b""
        if self._loss_command is None:
            return NOOP, LOSS_MARK
        return COMMAND, self._loss_command()

    def _majority_is_incomplete(self) -> bool:
        """Return whether the voters that may have lost entries are a majority, which may have committed them alone."""
        return self._membership.is_majority(lambda voter: voter in self._incomplete_voters)

    def _append_own(self, kind: int, data: bytes) -> int:
        entry = LogEntry(self._log.last_index + 1, self.term, kind, data)
        self._log.append([entry])
        self._membership.append([entry])
        self._ends_with_loss_mark = entry.marks_loss
        return entry.index

    def _is_settled(self, lead: LeaderState) -> bool:
        """Return whether voters may change: the last change of voters and an entry of this term are committed."""
        return self._commit_index >= lead.first_index and self._commit_index >= self._membership.voters_index

    def _heartbeat(self, lead: LeaderState, now: float) -> None:
        if not lead.majority_responded_since(now - self._settings.election_timeout_s_max * self._timeout_factor()):
            self._follow(self.term, None, now)
            return
        lead.schedule_heartbeat(now)
        lead.beat()
        if lead.transfer_to is not None and now >= lead.transfer_until:
            lead.transfer_to = None
        self._continue_transfer(lead)

    def _continue_transfer(self, lead: LeaderState) -> None:
        """Send TimeoutNow to the target of a leadership transfer once it has the whole log.

        It is sent again with each heartbeat, since messages can be lost.
        """
        if lead.transfer_to is not None and lead.is_complete(lead.transfer_to):
            self._messages_now.append(Envelope(lead.transfer_to, TimeoutNow(self.term)))

    def _append_answer(self, sender: bytes, answer: AppendAnswer, now: float) -> None:
        if answer.term > self.term:
            self._follow(answer.term, None, now)
        if answer.term < self.term or self._lead is None:
            return
        if answer.accepted and answer.index > self._log.last_index:
            raise RemoteProtocolError(
                f"malformed response: {sender.hex()} acknowledged entry {answer.index}, past the end of this log"
            )
        self._lead.record_response(sender, answer, now)
        if answer.accepted:
            if sender == self._lead.transfer_to:
                self._continue_transfer(self._lead)
            self._commit(self._lead, now)

    def _commit(self, lead: LeaderState, now: float) -> None:
        """Advance the commit index to the newest entry that a majority has, if it is of this term.

        Figure 8 of the Raft paper shows why entries of older terms cannot be committed by counting copies.
        """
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

    # -- building the Ready

    def _answer(self, to: bytes, message: RaftMessage) -> None:
        """Queue a response to be sent once the state that it reports is on disk."""
        self._messages_after.append(Envelope(to, message))

    def _leadership(self) -> Leadership:
        """Return the current term, role and leader. If unchanged, return the same object as for the last Ready."""
        last = self._last_leadership
        if last.term == self.term and last.role is self._role and last.leader == self._leader:
            return last
        return Leadership(self.term, self._role, self._leader)

    def _take_committed(self, fetches: list[Fetch]) -> tuple[LogEntry, ...]:
        """Return the next entries to apply: committed and on this node's disk.

        If they are not in memory, adds a request for them to `fetches` and returns none.
        """
        low, high = self._delivered_index + 1, min(self._commit_index, self._log.durable_index)
        if low > high:
            return ()
        entries, self._apply_fetched = self._apply_fetched, ()
        if not entries:
            entries = self._log.entries(low, high, self._settings.apply_bytes_max) or ()
        if not entries and self._apply_fetch is None:
            self._apply_fetch = Fetch(None, low, high, self._settings.apply_bytes_max)
            fetches.append(self._apply_fetch)
        if entries:
            self._delivered_index = entries[-1].index
        return tuple(entries)


def _check_entries(message: AppendEntries) -> None:
    term = message.previous_term
    for index, entry in enumerate(message.entries, message.previous_index + 1):
        if entry.index != index or not term <= entry.term <= message.term:
            raise RemoteProtocolError(
                f"malformed request: log entry {entry.index} of term {entry.term} cannot follow entry {index - 1}"
            )
        if entry.kind == CONFIGURATION:
            Configuration.decode(entry.data)
        term = entry.term
