"""The state of a Raft leader: the progress of each follower and of the majority, and which reads are confirmed.

A `LeaderState` exists for one term of leadership and is never written to disk. Messages are created when the caller
collects its work, not when an event occurs, so many proposals share one message to each follower.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

from dfs_core.model.consensus.raft_log import Membership, RaftLog
from dfs_core.model.consensus.raft_types import (
    AppendAnswer,
    AppendEntries,
    Envelope,
    Fetch,
    FollowerProgress,
    InstallSnapshot,
    LogEntry,
    RaftSettings,
    ReadIndex,
)

WAIT_FACTOR_MAX = 4  # the longest wait for forwarded entries, as a multiple of `wait_beats`
IDLE_AFTER_BEATS = 20  # uneventful heartbeats after which the leader sends them less often
CHAIN_MAX = 8  # members in one chain; each adds a flush and a transfer to the wait of those after it
ROUNDS_MAX = 2  # concurrent read rounds; with only one, two clients that alternate would wait for each other


class LeaderState:
    """The in-memory state of a Raft leader during one term."""

    def __init__(
        self,
        node: bytes,
        term: int,
        log: RaftLog,
        membership: Membership,
        settings: RaftSettings,
        now: float,
        chain: Callable[[Sequence[bytes]], Sequence[bytes]],
    ) -> None:
        """Start tracking all other members. `chain` selects the members that forward entries, as in `Raft`."""
        self.first_index = log.last_index + 1  # index of the first entry of this term
        self.reads = ReadRounds()
        self.transfer_to: bytes | None = None
        self.transfer_until = now
        self.heartbeat_at = now + settings.heartbeat_s
        self._beat_at, self._beat_index = now, log.last_index  # the time and the end of the log at the last heartbeat
        self._uneventful_beats = 0
        self._node, self._term = node, term
        self._log, self._membership, self._settings, self._chain = log, membership, settings, chain
        self._followers: dict[bytes, Progress] = {}
        self._last_chain: Sequence[bytes] = ()  # the most recent forwarding chain
        self.follow_membership(now)

    def follow_membership(self, now: float) -> None:
        """Update the followers after a configuration change: track new members and drop removed ones."""
        others = [member for member in self._membership.current.members if member != self._node]
        next_index = self._log.last_index + 1
        self._followers = {
            member: self._followers.get(member) or Progress(member, next_index, now, self._settings)
            for member in others
        }

    def progress(self) -> list[FollowerProgress]:
        """Return the progress of every follower, sorted by node."""
        return [
            FollowerProgress(follower.node, follower.match_index, follower.heard_at, follower.needs_snapshot)
            for follower in self._followers.values()
        ]

    # -- majorities

    def durable_at_majority(self) -> int:
        """Return the highest index that a majority of the voters, this node included, has on disk."""
        return self._membership.reached_by_majority(
            lambda voter: self._of_voter(voter, self._log.durable_index, _match)
        )

    def round_answered_by_majority(self) -> int:
        """Return the newest read round that a majority of the voters, this node included, has acknowledged."""
        return self._membership.reached_by_majority(lambda voter: self._of_voter(voter, self.reads.round, _round))

    def majority_responded_since(self, since: float) -> bool:
        """Return whether a majority of the voters, this node included, has responded since the time `since`."""
        return self._membership.is_majority(
            lambda voter: self._of_voter(voter, 1, lambda follower: int(follower.heard_at >= since)) == 1
        )

    def _of_voter(self, voter: bytes, own: int, value: Callable[[Progress], int]) -> int:
        return own if voter == self._node else value(self._followers[voter])

    # -- responses

    def record_response(self, sender: bytes, answer: AppendAnswer, now: float) -> None:
        """Process a follower's response from this term. Nodes outside the configuration are ignored."""
        follower = self._followers.get(sender)
        if follower is None:
            return
        follower.heard_at = now
        follower.round = max(follower.round, answer.round)
        if answer.accepted:
            follower.accepted(answer.index)
        else:
            follower.refused(answer.index, self._log.last_possible_match(answer.hint_index, answer.hint_term))

    def is_complete(self, node: bytes) -> bool:
        """Return whether follower `node` has the whole log on disk."""
        return node in self._followers and self._followers[node].match_index == self._log.last_index

    def fullest_voter(self) -> bytes | None:
        """Return the other voter with the longest log, or None if there is no other voter."""
        voters = [one for one in self._followers.values() if one.node in self._membership.current.voters]
        return max(voters, key=_match).node if voters else None

    # -- messages

    def schedule_heartbeat(self, now: float) -> None:
        """Set the time of the heartbeat after the one that is due `now`.

        The interval is longer while nothing is written and a majority responds. Election timeouts count from the last
        heartbeat, so this does not delay a failover.
        """
        uneventful = (
            self._log.last_index == self._beat_index
            and self.majority_responded_since(self._beat_at)
            and not self.reads.unconfirmed
            and self.transfer_to is None
            and not any(follower.waiting for follower in self._followers.values())
        )
        self._uneventful_beats = self._uneventful_beats + 1 if uneventful else 0
        self._beat_at, self._beat_index = now, self._log.last_index
        idle = self._uneventful_beats >= IDLE_AFTER_BEATS
        self.heartbeat_at = now + (self._settings.idle_heartbeat_s if idle else self._settings.heartbeat_s)

    def beat(self) -> None:
        """Schedule a heartbeat: the next `collect` sends every follower a message, even an empty one."""
        for follower in self._followers.values():
            follower.beat()

    def collect(
        self, commit_index: int, slower: Callable[[], float] = lambda: 1.0
    ) -> tuple[list[Envelope], list[Fetch]]:
        """Return the messages to send now, and the entries that must be read from disk for further messages.

        `slower()` is the factor by which the wait for forwarded entries is extended on a slow network.
        """
        if commit_index >= self.first_index and self.reads.begin(commit_index):
            for voter in self._followers.keys() & self._membership.current.voters:  # learners cannot confirm a read
                self._followers[voter].beat_due = True
        messages: list[Envelope] = []
        fetches: list[Fetch] = []
        for follower in self._followers.values():
            messages += self._messages_with_entries(follower, commit_index, fetches)
            if follower.beat_due or (follower.commit_sent < commit_index and not follower.needs_snapshot):
                quiet = follower.agrees and not follower.beat_due
                messages += self._message(follower, (), commit_index, quiet=quiet)
        return self._chain_messages(messages, slower), fetches

    def _chain_messages(self, messages: list[Envelope], slower: Callable[[], float]) -> list[Envelope]:
        """Replace identical large messages by one for each chain of members, which forward it in `chain` order.

        Small messages take the same route while a large one is in flight, since they must not overtake it.
        """
        under_way = any(follower.waiting for follower in self._followers.values())
        alike: dict[tuple[int, int], list[Envelope]] = {}
        large = under_way
        for each in messages:
            entries = each.message.entries if isinstance(each.message, AppendEntries) else []
            if entries and self._followers[each.to].may_wait:
                alike.setdefault((entries[0].index, entries[-1].index), []).append(each)
                large = large or sum(entry.size_bytes for entry in entries) >= self._settings.forwarded_bytes_min
        for same in alike.values() if large else ():
            if chain := self._chain([each.to for each in same]):
                if under_way and set(chain) == set(self._last_chain):
                    chain = self._last_chain
                self._last_chain = chain
                forwarded = {id(each) for each in same if each.to in chain}
                messages = [each for each in messages if id(each) not in forwarded]
                for start in range(0, len(chain), CHAIN_MAX):
                    messages.append(self._start_chain(chain[start : start + CHAIN_MAX], same[0], slower()))
        return messages

    def _start_chain(self, chain: Sequence[bytes], envelope: Envelope, slower: float) -> Envelope:
        for before, node in zip((None, *chain), chain, strict=False):
            forwarder = None if before is None else self._followers[before]
            self._followers[node].wait(int(slower * self._settings.wait_beats), forwarder)
        return Envelope(chain[0], envelope.message, tuple(chain[1:]))

    def _messages_with_entries(self, follower: Progress, commit_index: int, fetches: list[Fetch]) -> list[Envelope]:
        messages: list[Envelope] = []
        while follower.next_index <= self._log.last_index and follower.may_send(self._settings.window_messages):
            entries = self._entries_for(follower, fetches)
            sent = self._message(follower, entries, commit_index) if entries else []
            if not sent:
                break
            messages += sent
        return messages

    def _entries_for(self, follower: Progress, fetches: list[Fetch]) -> Sequence[LogEntry]:
        low, high, bytes_max = follower.next_index, self._log.last_index, self._settings.entries_bytes_max
        fetched, follower.fetched = follower.fetched, ()
        if fetched and fetched[0].index == low:
            return fetched
        entries = self._log.entries(low, high, bytes_max)
        if entries is not None:
            return entries
        if low < self._log.first_index:
            follower.needs_snapshot = True
        elif follower.fetch is None:
            follower.fetch = Fetch(follower.node, low, high, bytes_max)
            fetches.append(follower.fetch)
        return ()

    def _message(
        self, follower: Progress, entries: Sequence[LogEntry], commit_index: int, *, quiet: bool = False
    ) -> list[Envelope]:
        # Forwarded entries may still be in flight: a heartbeat that overtakes them must not be refused.
        previous = follower.match_index if follower.waiting and not entries else follower.next_index - 1
        previous_term = self._log.term(previous)
        follower.needs_snapshot = previous_term is None
        if previous_term is None:  # the follower needs entries that were compacted
            follower.sent((), commit_index)
            cut = self._log.first_index - 1
            notice = InstallSnapshot(self._term, cut, self._log.term(cut) or 0, self.reads.round)
            return [Envelope(follower.node, notice)]
        follower.sent(entries, commit_index)
        message = AppendEntries(
            self._term, previous, previous_term, commit_index, list(entries), self.reads.round, quiet
        )
        return [Envelope(follower.node, message)]

    def entries_read(self, fetch: Fetch, entries: Sequence[LogEntry]) -> None:
        """Deliver entries that were read from disk for a follower. They are ignored if it no longer needs them."""
        follower = self._followers.get(fetch.node or b"")
        if follower is None or follower.fetch is not fetch:
            return
        follower.fetch = None
        follower.fetched = tuple(entries)


def _match(follower: Progress) -> int:
    return follower.match_index


def _round(follower: Progress) -> int:
    return follower.round


class Progress:
    """The leader's record of one follower's log, and the flow control for messages to it.

    *Probing*, at the start and after a refusal: the leader sends one message with entries and then only heartbeats, so
    that an unresponsive node is not sent large messages again and again. Once the follower accepts a message, both logs
    match up to that point.

    *Streaming*: messages are pipelined up to a window, and `next_index` runs ahead of what is acknowledged. If a
    message is lost, the follower refuses the next one, and the leader probes again from the follower's hint.

    *Waiting*: another member forwards entries to this follower. Heartbeats do not mention these entries while they are
    under way, since the follower would refuse such a heartbeat. If nothing arrives for `wait_beats` heartbeats, the
    leader stops waiting and sends everything directly for `direct_beats` heartbeats. Network links may be slow, so the
    wait begins only once the forwarding member has the entries, and is extended by the time that this took.
    """

    def __init__(self, node: bytes, next_index: int, now: float, settings: RaftSettings) -> None:
        self.node = node
        self.match_index = 0  # the follower has everything up to here on disk
        self.next_index = next_index  # the next entry to send
        self.heard_at = now  # time of the last response in this term
        self.round = 0  # the newest acknowledged read round
        self.commit_sent = -1  # the last commit index sent
        self.beat_due = True  # send a message even if there is nothing new
        self.fetch: Fetch | None = None  # entries being read from disk
        self.fetched: Sequence[LogEntry] = ()
        self.needs_snapshot = False
        self._probing = True
        self._probed = False  # while probing: entries were sent
        self._unanswered: deque[int] = deque()  # last index of each unacknowledged message with entries
        self._settings = settings
        self._wait_beats = 0
        self._forwarder: Progress | None = None
        self.waiting = 0  # heartbeats left to wait for forwarded entries
        self._direct_beats = 0  # heartbeats until entries may be forwarded to this follower again

    def may_send(self, window_messages: int) -> bool:
        """Return whether flow control allows another message with entries now."""
        return not self._probed if self._probing else len(self._unanswered) < window_messages

    @property
    def agrees(self) -> bool:
        """Whether the follower has accepted a message, so that its log matches the leader's up to that point."""
        return not self._probing

    @property
    def may_wait(self) -> bool:
        """Whether the latest message for this follower may be forwarded by another member instead of sent directly."""
        return not self._probing and not self._direct_beats

    def wait(self, beats: int, forwarder: Progress | None) -> None:
        """Start waiting for a forwarded message to reach this follower, for up to `beats` heartbeats.

        `forwarder` is the member that passes the message on, or None if this follower is the first in the chain.
        """
        self._wait_beats, self._forwarder = beats, forwarder
        self.waiting = self.waiting or beats

    def beat(self) -> None:
        """Mark a heartbeat as due, and advance the timers for forwarded entries, which count heartbeats."""
        self.beat_due = True
        self._direct_beats = max(0, self._direct_beats - 1)
        if self.waiting:
            forwarder = self._forwarder
            if forwarder is None or forwarder.match_index > self.match_index:
                self.waiting -= 1
            elif forwarder.waiting:
                self.waiting = min(self.waiting + 1, WAIT_FACTOR_MAX * self._wait_beats)
            else:  # the forwarder stopped waiting and gets its entries directly from the leader
                self.waiting = 0
            self._direct_beats = 0 if self.waiting else self._settings.direct_beats

    def sent(self, entries: Sequence[LogEntry], commit_index: int) -> None:
        """Record that a message with these entries and this commit index was sent to the follower."""
        self.beat_due = False
        self.commit_sent = commit_index
        if not entries:
            return
        if self._probing:
            self._probed = True
        else:
            self.next_index = entries[-1].index + 1
            self._unanswered.append(entries[-1].index)

    def accepted(self, index: int) -> None:
        """Record that the follower has the leader's entries up to `index` on disk."""
        if self.waiting and index > self.match_index:
            self.waiting = max(self.waiting, self._wait_beats) if index + 1 < self.next_index else 0
            # Resend the commit index: the follower could only apply it to the entries that it had
            self.commit_sent = -1
        self.match_index = max(self.match_index, index)
        while self._unanswered and self._unanswered[0] <= self.match_index:
            self._unanswered.popleft()
        if self._probing and self.match_index + 1 >= self.next_index:
            self._probing = False
        self.next_index = max(self.next_index, self.match_index + 1)

    def refused(self, index: int, fit_index: int) -> None:
        """Record that the follower's log differs at `index`, and probe again from `fit_index`, where it may match.

        Outdated responses are ignored. A follower does not lose entries, so a refusal at or below `match_index` is
        outdated.
        """
        if index <= self.match_index or (self._probing and index != self.next_index - 1):
            return
        self.next_index = max(self.match_index, min(fit_index, index - 1)) + 1
        self._probing, self._probed = True, False
        self._unanswered.clear()
        self.waiting = 0
        self.fetched = ()


class ReadRounds:
    """The reads that wait for confirmation that this node was still the leader when they were requested (ReadIndex).

    Reads accumulate while ROUNDS_MAX rounds are in flight, and until the caller collects its work. They then share a
    numbered heartbeat round and the commit index of that time. Once a majority has acknowledged this round or a later
    one, no other leader can have committed anything before the round began.
    """

    def __init__(self) -> None:
        self.round = 0  # the newest round begun
        self._waiting: list[int] = []
        self._begun: deque[tuple[int, int, list[int]]] = deque()  # (round, index, contexts), by round

    def add(self, context: int) -> None:
        """Queue a read, identified by `context`, to be confirmed by the next heartbeat round."""
        self._waiting.append(context)

    def begin(self, commit_index: int) -> bool:
        """Start a heartbeat round to confirm the waiting reads, and return whether one was started.

        If so, the caller must send a heartbeat to every voter.
        """
        if not self._waiting or len(self._begun) >= ROUNDS_MAX:
            return False
        self.round += 1
        self._begun.append((self.round, commit_index, self._waiting))
        self._waiting = []
        return True

    @property
    def unconfirmed(self) -> bool:
        """Whether a majority has yet to acknowledge a heartbeat round that reads are waiting for."""
        return bool(self._begun)

    def confirm(self, round_answered: int) -> list[ReadIndex]:
        """Remove and return, in order, the reads that are now confirmed.

        `round_answered` is the newest heartbeat round that a majority of the voters has acknowledged.
        """
        confirmed: list[ReadIndex] = []
        while self._begun and self._begun[0][0] <= round_answered:
            _, index, contexts = self._begun.popleft()
            confirmed += [ReadIndex(context, index) for context in contexts]
        return confirmed

    def abandon(self) -> list[int]:
        """Drop all unconfirmed reads and return their contexts. Called when this node stops leading."""
        contexts = [context for _, _, begun in self._begun for context in begun] + self._waiting
        self._begun.clear()
        self._waiting = []
        return contexts
