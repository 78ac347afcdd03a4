"""Detect members that restarted from a restored or cloned data directory.

Raft relies on a voter's disk to keep its votes and the entries that it acknowledged. A disk restored from a backup has
lost some of them, and a second process on a cloned data directory votes and acknowledges twice. The node itself cannot
notice this, so its peers remember its last *incarnation* (one run of the node) and how far its log was durable. Each
incarnation has a higher number than all earlier ones, and a log never loses an applied entry. A node is therefore
refused in these cases:

    lower incarnation number than before                          the data directory is an older copy
    same number, different nonce                                  two processes run on clones of a data directory
    higher number, but a shorter log or a lower term than before  the disk was restored from a backup

Nodes share the incarnations that they have seen since they started, so two clones are detected as soon as two nodes
that saw different clones can reach each other. A node never shares what it only read from its own disk, so that damage
there cannot spread.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from dfs_core.model.consensus.raft_types import TERMS_SKIPPED
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import FORCE_FIRST, REJOIN, REJOIN_HERE, RESTORE, SAME_ROLE, with_advice
from dfs_core.problems.text_parsers import COPIED, ORIGINAL_RUNS, REFUSED

# A `log_end` that means: the node knows that it lost entries, and will not help to elect a leader that may lack them.
KNOWN_LOSS = 2**62


@dataclass(frozen=True, slots=True)
class Incarnation:
    """One run of a node, from start to stop, and a log position that the node is known to have reached.

    `boot` is the number of the run, which increases with each start.
    """

    boot: int
    nonce: bytes  # random for each run; empty if two processes used this number, so that both are refused
    term: int = 0
    log_end: int = 0


class Incarnations:
    """The last known run (incarnation) of each peer, used to refuse peers with a restored or cloned data directory.

    A refused peer stays refused until it presents a higher run number.
    """

    def __init__(self, known: Mapping[NodeId, Incarnation]) -> None:
        self._known = dict(known)
        self._from_disk = set(known)  # read from disk, and not seen since this node started

    def items(self) -> list[tuple[NodeId, Incarnation]]:
        """Return the last known run of each node, sorted by node."""
        return sorted(self._known.items())

    def to_share(self, nodes: Iterable[bytes]) -> list[tuple[NodeId, Incarnation]]:
        """Return the known runs of `nodes` that may be reported to peers.

        Runs are left out if they were only read from disk, or if two processes claimed the same run number.
        """
        wanted = set(nodes)
        return [
            (node, seen)
            for node, seen in self.items()
            if node.digest in wanted and node not in self._from_disk and seen.nonce
        ]

    def get(self, node: NodeId) -> Incarnation | None:
        """Return the last known run of `node`, or None if there is none."""
        return self._known.get(node)

    def observe(
        self, node: NodeId, met: Incarnation, *, by_vault: bool = False, needed_for_majority: bool = False
    ) -> str:
        """Decide whether to accept `node`, by comparing its current run `met` with its last known run.

        Returns the reason for refusing the node, or "" if it is accepted, in which case `met` is recorded.

        The flags select the advice in that reason. `by_vault` is true if this node is a vault; the advice then also
        covers the case that no full node is left. `needed_for_majority` is true if the cluster has no majority without
        `node`, so that `node` cannot simply be removed.
        """
        known = self._known.get(node)
        if known is not None and _has_noticed_loss(known, met):
            known = replace(known, log_end=0)  # its log may stay shorter than before, also after further restarts
        reason = "" if known is None else _refusal_reason(node, known, met, by_vault, needed_for_majority)
        if reason:
            return reason
        # The log end in a HELLO is compared but not recorded: the newest entries may be uncommitted, and a later leader
        # may remove them. Only applied entries are recorded (`record_progress`).
        before = Incarnation(met.boot, met.nonce) if known is None else known
        self._known[node] = replace(met, term=max(before.term, met.term), log_end=before.log_end)
        self._from_disk.discard(node)
        return ""

    def record_progress(self, node: NodeId, boot: int, term: int, log_end: int) -> None:
        """Record how far `node` has applied the log. The report is ignored unless `boot` is the node's last known
        run.
        """
        known = self._known.get(node)
        if known is not None and known.boot == boot and known.nonce:
            self._known[node] = replace(known, term=max(known.term, term), log_end=max(known.log_end, log_end))

    def learn(self, node: NodeId, boot: int, nonce: bytes) -> bool:
        """Record that a peer has seen `node` running with the run number `boot` and this `nonce`.

        Returns True if this shows that the run known here is outdated or a clone. That run is refused from now on.
        """
        known = self._known.get(node)
        if known is None or boot < known.boot or (boot, nonce) == (known.boot, known.nonce) or not known.nonce:
            return False
        self._known[node] = replace(known, boot=boot, nonce=nonce if boot > known.boot else b"")
        return True


def clone_refusal() -> str:
    """Return the reason for permanently refusing a process whose original is running."""
    return with_advice(f"{REFUSED}{ORIGINAL_RUNS}. {COPIED}", REJOIN_HERE(option=""))


def _has_noticed_loss(known: Incarnation, met: Incarnation) -> bool:
    """Return whether the node has noticed a loss of log entries since its `known` run, and has dealt with it.

    It says so only until its log is complete again, but the terms that were skipped for the loss remain visible.
    """
    return met.log_end == KNOWN_LOSS or met.term - known.term > TERMS_SKIPPED // 2


def _refusal_reason(node: NodeId, known: Incarnation, met: Incarnation, by_vault: bool, decides: bool) -> str:
    """Return the reason to refuse `node`, or "" if its current run `met` is a valid successor of its `known` run."""
    if met.boot < known.boot:
        what = f"the node's start counter (incarnation) went back from {known.boot} to {met.boot}"
    elif met.boot == known.boot and met.nonce != known.nonce:
        what = f"two processes have run as the same node, both with the start counter (incarnation) {met.boot}"
    elif (
        met.boot > known.boot
        and met.log_end != KNOWN_LOSS
        and (met.term, met.log_end)
        != (
            max(met.term, known.term),
            max(met.log_end, known.log_end),
        )
    ):
        what = (
            f"its log ends at entry {met.log_end} in term {met.term}, but had reached entry {known.log_end}"
            f" in term {known.term} before"
        )
    else:
        return ""
    rejoin = "if the other nodes still have a majority, " + REJOIN(node=node.short, remark=f" {SAME_ROLE}")
    steps = [FORCE_FIRST(node=node.short), REJOIN_HERE(option="")] if decides else [rejoin]
    return with_advice(f"{REFUSED}{what}. {COPIED}", *steps, *([RESTORE()] if by_vault else []))
