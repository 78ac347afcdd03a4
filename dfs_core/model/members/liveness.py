"""Failure detection: decide whether a peer is up, and which nodes to mark out.

**Up, suspect, down** is one node's own view of one peer, based on when it last received a message from that peer:

    UNKNOWN ─message─► UP ──silent for 3 s, or link lost──► SUSPECT ──silent for 10 s──► DOWN
       │               ▲                                       │                          │
       └──10 s──► DOWN └─────────────── message ───────────────┴──────────────────────────┘

A lost link is a hint, not proof, since the peer may reconnect immediately. If round trips take more than a second, both
timeouts grow with them (`round_trips.timeout_factor`).

**Out** is a state in the member list, so it is decided in the log. The leader evaluates `decide_out` every second:

- Every node reports how long each peer has been silent. A node counts as silent for the longest time on which a
  majority of the reporting nodes agree, so one node with a bad cable cannot get another node marked out.
- A joined node is marked out after `out_s` of silence. A draining node is not: nothing new is placed on it, and the
  state `out` would replace `draining`.
- An intermittent node is marked out only after its own allowed offline time, if that is longer.
- If more than a third of the storing nodes disappear within one minute, they probably share a broken switch. Copying
  all their chunks would fill the other nodes for nothing, so they are *held*: they are marked out only after
  HELD_FACTOR × `out_s`, starting with the longest silent, and only one per `out_s`, so that its copies are replaced
  before the next follows. A held node stays held until it responds; otherwise the last node to return would look as if
  it had failed alone.
- A node whose storage has failed counts as silent since the failure (`storage_state.py`).
- A node that is out is marked in again once it responds and has read in the log that it was out.

The caller passes in all times, as monotonic seconds. Nodes report durations, so no two clocks are compared.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from enum import Enum

from dfs_core.limits import DOWN_AFTER_S, SUSPECT_AFTER_S
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.model.members.round_trips import timeout_factor


class PeerState(Enum):
    """The liveness of a peer, as this node sees it."""

    UNKNOWN = "unknown"
    UP = "up"
    SUSPECT = "suspect"
    DOWN = "down"


class Liveness:
    """The failure detector for one peer. Tracks when the last message arrived, starting at `now`."""

    def __init__(self, now: float) -> None:
        self.was_seen = False
        self._since = now  # time of the last message, or when tracking began
        self._lost = False

    def record_message(self, now: float) -> None:
        """Record that a message arrived from the peer."""
        self._since = max(self._since, now)
        self.was_seen, self._lost = True, False

    def record_link_lost(self) -> None:
        """Record that the link to the peer broke. The peer is suspect until its next message arrives."""
        self._lost = True

    def at(self, now: float, slow_s: float = 0.0) -> PeerState:
        """Return the peer's state at `now`. `slow_s` is the time of a slow round trip, and extends the timeouts."""
        silent_s = (now - self._since) / timeout_factor(slow_s)
        if silent_s >= DOWN_AFTER_S:
            return PeerState.DOWN
        if not self.was_seen:
            return PeerState.UNKNOWN
        if self._lost or silent_s >= SUSPECT_AFTER_S:
            return PeerState.SUSPECT
        return PeerState.UP

    def silent_s(self, now: float) -> float:
        """Return the seconds since the last message from the peer."""
        return max(0.0, now - self._since)


@dataclass(frozen=True, slots=True)
class BrokenLink:
    """A network fault between two nodes that are both up, such as a broken cable, firewall rule or route.

    `receiver` gets no messages from `sender`. If `mutual` is true, both directions fail, and `receiver` is the node
    with the lower id. Otherwise only one direction fails, and `receiver` closes the link after ten seconds.
    """

    receiver: NodeId
    sender: NodeId
    mutual: bool

    def __str__(self) -> str:
        receiver, sender = self.receiver.short, self.sender.short
        if self.mutual:
            return f"{receiver} and {sender} cannot reach each other, though both are up"
        return f"{receiver} receives nothing from {sender}, though the other direction works"


def broken_links(unreachable: Mapping[NodeId, Set[NodeId]]) -> list[BrokenLink]:
    """Return all broken links, in node order. `unreachable` maps each running node to the peers it cannot reach."""
    found = []
    for receiver in sorted(unreachable):
        for other in sorted(unreachable[receiver] & unreachable.keys()):
            mutual = receiver in unreachable[other]
            if not mutual or receiver < other:
                found.append(BrokenLink(receiver, other, mutual))
    return found


SAME_TIME_S = 60.0  # failures within this time may have a common cause
HELD_FACTOR = 6  # an hour by default: long enough to replace a switch
Silences = Mapping[NodeId, float]


@dataclass(frozen=True, slots=True)
class OutDecision:
    """The members to mark out, to mark in again (`back`), and to leave in for now after a mass failure (`held`).

    Each tuple is in node order.
    """

    out: tuple[NodeId, ...] = ()
    back: tuple[NodeId, ...] = ()
    held: tuple[NodeId, ...] = ()


def silent_s(node: NodeId, views: Mapping[NodeId, Silences]) -> float:
    """Return how many seconds `node` has been silent, as agreed by a majority of the nodes that reported in `views`.

    Returns 0.0 if no majority finds it silent. The node's own report, and a report that does not list it, count as 0.
    """
    durations = sorted(
        (view.get(node, 0.0) if reporter != node else 0.0 for reporter, view in views.items()), reverse=True
    )
    return durations[len(durations) // 2] if durations else 0.0


def decide_out(
    members: Sequence[Member],
    views: Mapping[NodeId, Silences],
    *,
    caught_up: frozenset[NodeId],
    held: Sequence[NodeId],
    out_s: float,
    since_last_out_s: float,
    failed: Silences | None = None,
) -> OutDecision:
    """Decide which members to mark out and which to mark in again.

    `views` contains the report of each node that is up, including the leader. `caught_up` are the nodes that have read
    in the log that they are out. `held` comes from the previous decision. `since_last_out_s` is the time since this
    leader last marked a held node out, or since it became leader. `failed` has the seconds for which the storage of
    nodes had been failed when they last reported.
    """
    nodes = [member for member in members if member.is_node]
    silences = {member.node: silent_s(member.node, views) for member in nodes}
    for node, failed_s in (failed or {}).items():
        silences[node] += max(failed_s, 1.0)
    joined = sorted(member.node for member in nodes if member.state == "joined")
    mass_failure = _failed_together(nodes, silences) | set(held)
    holding = [node for node in joined if node in mass_failure and silences[node] > 0.0]
    timeout_s = {member.node: max(out_s, member.away_ms / 1000) for member in nodes}
    out = [node for node in joined if silences[node] >= timeout_s[node] and node not in mass_failure]
    overdue = [node for node in holding if silences[node] >= HELD_FACTOR * out_s]
    if overdue and since_last_out_s >= out_s:
        first = max(overdue, key=lambda node: (silences[node], node.digest))
        out.append(first)
        holding.remove(first)
    back = [
        member.node
        for member in nodes
        if member.state == "out" and silences[member.node] == 0.0 and member.node in views and member.node in caught_up
    ]
    return OutDecision(tuple(sorted(out)), tuple(sorted(back)), tuple(holding))


def _failed_together(nodes: Sequence[Member], silences: Silences) -> frozenset[NodeId]:
    """Return the nodes that are part of a mass failure.

    A mass failure means that several nodes, more than a third of the storing ones, went silent within one minute.
    """
    nodes = [member for member in nodes if member.stores_chunks and not member.is_intermittent]
    storing = len(nodes)
    down = sorted(
        ((silences[member.node], member.node) for member in nodes),
        key=lambda each: (each[0], each[1].digest),
    )
    down = [each for each in down if each[0] >= DOWN_AFTER_S]
    mass_failure: set[NodeId] = set()
    for at, (silence, _) in enumerate(down):
        together = [node for other, node in down[at:] if other - silence <= SAME_TIME_S]
        if len(together) > 1 and 3 * len(together) > storing:
            mass_failure.update(together)
    return frozenset(mass_failure)
