"""Refuse connections from members that run on a disk restored from a backup, or on a clone of a running node.

Such a node has forgotten votes and log entries, which would make Raft unsafe. It is recognised because its log or its
incarnation number (a count of its starts) went backwards. Without a connection, it neither votes nor counts as a holder
of copies. Nodes report the newest incarnations that they have seen, so the others refuse it too within a second. The
reason is sent when the connection is closed, and both sides show it in `status` and `peers`.

New incarnations are saved within a second. The peers' log progress is saved every ten seconds and at shutdown.

Nodes of other releases search the reason for REFUSED, GIVEN_UP, STILL_MEMBER and TWICE, so those texts must not change.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Protocol

import msgspec

from dfs_core.clock import Clock
from dfs_core.crypto.identity import AddressRecord
from dfs_core.encoding.peer_messages import MembersKnown, Met
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.model.members.incarnation import KNOWN_LOSS, Incarnation, Incarnations
from dfs_core.model.members.member import Member
from dfs_core.problems import node_kinds
from dfs_core.problems.advice import AWAIT_REJOIN, REJOIN_HERE, with_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import Problem
from dfs_core.problems.released_texts import (
    GIVEN_UP,
    OTHER_RESTORE,
    REFUSED,
    STILL_MEMBER,
    TWICE,
    Refusal,
    decode_message,
    decode_refusal,
    reworded,
)
from dfs_core.replication.log.member_list import MemberList, is_restored
from dfs_core.server.members.abandoned_log import LogAbandoned, is_rejoining
from dfs_core.server.members.addresses import SEQUENCES_PER_INCARNATION
from dfs_core.server.node_info import NodeInfo
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.hello import Hello
from dfs_core.transport.mesh import Mesh
from dfs_core.util.changes import Changes
from dfs_core.util.task_record import TaskRecord

_log = logging.getLogger(__name__)


INCARNATIONS_NAME = "incarnations"

CHECK_INTERVAL_S = 1.0

EXPELLED_CHECKS = 5  # consecutive checks before a refusal by most full nodes counts as final

SAVE_PERIOD_S = 10.0  # between saves of log progress; a new incarnation is saved at the next check


class OwnLog(Protocol):
    """The properties of this node's log that go into its HELLO message."""

    term: int

    @property
    def last_index(self) -> int: ...
    def is_whole(self) -> bool: ...


class _SavedIncarnation(msgspec.Struct, frozen=True, array_like=True):
    node: bytes
    boot: int
    nonce: bytes
    term: int
    log_end: int


class RollbackCheck:
    """Refuse peers that were restored from a backup or cloned, and notice if other nodes refuse this one.

    Such peers are recognised by their incarnation number, a counter that increases with every start. `check_hello` is
    called for the handshake of each new connection. `run` compares the known numbers with the peers' reports and saves
    changes.
    """

    def __init__(self, state: NodeState, info: NodeInfo, nonce: bytes, members: MemberList) -> None:
        """Load the saved start counters (incarnations) of the peers. Does blocking I/O.

        `nonce` identifies this run of the node, and distinguishes it from a clone with the same counter.
        """
        self._info = info
        self._nonce = nonce
        self._members = members
        self._document = SavedDocument(state, INCARNATIONS_NAME, list[_SavedIncarnation])
        saved = self._document.load() or []
        signed = _signed_incarnations(state)
        self._incarnations = Incarnations(
            {
                NodeId(each.node): Incarnation(each.boot, each.nonce, each.term, each.log_end)
                for each in saved
                if each.boot <= signed.get(NodeId(each.node), each.boot)  # a higher number must be corrupt
            }
        )
        self._saved: list[tuple[NodeId, Incarnation]] = self._incarnations.items()
        self._saved_at = -SAVE_PERIOD_S
        self._split = ""  # why two logs exist
        self._abandoned: LogAbandoned | None = None  # set once this node must rejoin a later generation
        self._is_rejoining = is_rejoining(state)
        members.listen(self._members_changed)
        self._greeted_in = self._generation
        self._clone = ""  # why another process seems to run with this node's identity
        self._refusals: list[str] = []
        self._expelled, self._expelled_why, self._expelled_checks = asyncio.Event(), "", 0
        self.task = TaskRecord("start_counters", "save the start counters of other nodes")

    def hello_fields(self, log: OwnLog | None) -> dict[str, Any]:
        """Return the fields that describe this node's log in the handshake (HELLO).

        A node that knows it has lost entries reports KNOWN_LOSS as the end of its log, so that peers do not mistake it
        for a node restored from a backup. Older releases treat that value as an ordinary log index.
        """
        number, id_ = self._generation
        fields: dict[str, Any] = {"generation": number, "generation_id": id_}
        if log is None:
            return fields
        return {**fields, "term": log.term, "log_end": log.last_index if log.is_whole() else KNOWN_LOSS}

    def _members_changed(self, known: MembersKnown) -> None:
        self._generation = known.generation, known.generation_id

    def _generation_refusal(self, node: NodeId, hello: Hello) -> str:
        """Return why `node` is refused because of its log generation, or "" if it is not.

        Each forced recovery starts a new generation of the log. Full nodes of different generations have different logs
        and must not connect. A vault follows the later generation, and so does a full node that is still a member.
        A vault that has accepted a restore stays with it, and exchanges no chunks with the vaults of a rival.
        """
        member = self._members.member(node)
        theirs, (number, id_) = hello.generation, self._generation
        is_rival = theirs == number and hello.generation_id != id_
        if is_rival and member is not None and self._stays_despite(member):
            return OTHER_RESTORE
        if self._split and theirs == number and member is not None and member.role == "full":
            return f"{REFUSED}{self._split}"
        if member is None or member.role != "full" or (theirs, hello.generation_id) == (number, id_):
            return ""
        if theirs == number:
            split = f"generation {number} of the log {TWICE}"
            if member.listed or self._info.role != "full":  # a removed node must not be able to stop a full node
                self._split = split
            return f"{REFUSED}{split}"
        if theirs < number:
            fact = f"{REFUSED}it is of generation {theirs} of the log, and {GIVEN_UP} as generation {number}"
            if member.listed and self._is_rejoining:  # two nodes without the catalog would wait for each other
                return f"this node is still fetching the catalog of generation {number} of the log"
            if member.listed:
                return with_advice(f"{fact}. {STILL_MEMBER} {number} ({id_.hex()})", AWAIT_REJOIN())
            return with_advice(fact, REJOIN_HERE(option=""))
        if self._info.role != "full" or not member.listed:  # the mesh refuses a removed node
            return ""
        if hello.term:  # otherwise that node has no catalog to supply
            self._abandon_log(node, theirs, hello.generation_id)  # that node dials only its members
        return f"this node has generation {number} of the log, which was abandoned in a forced recovery"

    def _stays_despite(self, rival: Member) -> bool:
        """Return whether this node is a vault that refuses only `rival`. Of two forced quorums, it refuses both."""
        is_decided = rival.role == "vault" or (rival.role == "full" and is_restored(self._members.known))
        return self._info.role == "vault" and is_decided

    def _greet_vaults_again(self, mesh: Mesh) -> None:
        """Repeat a vault's handshakes with the others after it has followed a recovery, as they may follow a rival."""
        was, self._greeted_in = self._greeted_in, self._generation
        if was != self._generation and self._info.role == "vault":
            for member in self._members.layout.members:
                if member.role == "vault":
                    mesh.disconnect(member.node, "the vault has followed a recovery, and connects again")

    def _abandon_log(self, peer: NodeId, generation: int, generation_id: bytes) -> None:
        """Make `run` restart this node, so that it rejoins the later generation to which the full node `peer` belongs.

        The node restarts with a provisional member list of itself and `peer`, from which it gets the real list. With
        its old list, it would invite the nodes that the recovery has removed to rejoin too.
        """
        known, both = self._members.known, (self._info.node.digest, peer.digest)
        if generation > known.generation:
            records = [record for record in known.members if record.node in both]
            self._abandoned = LogAbandoned(MembersKnown(0, known.copies, records, [], generation, generation_id))

    def check_hello(self, node: NodeId, hello: Hello) -> str:
        """Check the handshake `hello` of `node`. Return why the node must be refused, or "" if it may connect."""
        if reason := self._generation_refusal(node, hello):
            return reason
        if not hello.boot_nonce:
            return ""
        met = Incarnation(hello.boot, hello.boot_nonce, hello.term, hello.log_end)
        layout = self._members.layout
        voting = [each.node for each in layout.members if each.holds_secrets and not each.is_intermittent]
        needed_for_majority = node in voting and len(voting) == 2 and not layout.witnesses
        return self._incarnations.observe(
            node, met, by_vault=self._info.role != "full", needed_for_majority=needed_for_majority
        )

    def problems(self) -> Iterator[Problem]:
        """Yield that peers refuse this node, that a clone of it is running, or that its log was split."""
        for refusal in map(decode_message, self._refusals):  # a goodbye carries only text
            yield node_kinds.REFUSED(refusal.problem, refusal.advice)
        if self._clone:
            yield node_kinds.CLONED(self._clone)
        if self._split:
            yield node_kinds.LOG_SPLIT(self._split)

    def voter_incarnations(self, voters: Sequence[bytes]) -> list[Met]:
        """Return the highest known count of starts (incarnation) of each voter, to report to peers."""
        return [Met(node.digest, seen.boot, seen.nonce) for node, seen in self._incarnations.to_share(voters)]

    async def run(self, mesh: Mesh, changes: Changes, clock: Clock) -> None:
        """Check the peers' reports and save changes until cancelled.

        Raises StoreError, to stop this node, if the cluster has two different logs of the same generation. Raises
        LogAbandoned, to restart it, if it is still a member after a forced recovery on another node.
        """
        watch = changes.watch(clock, CHECK_INTERVAL_S)
        while True:
            self.read_reports(mesh)
            self._greet_vaults_again(mesh)
            if self._abandoned is not None:
                # The new log may come from a node that was rolled back, which must not be refused for that now.
                self._incarnations = Incarnations({})
                raise self._abandoned
            if self._split:
                self._handle_split(mesh)
            if self._is_due(clock.now()):
                with self.task.attempt(StoreError):  # a full disk must not stop the node; the save is retried
                    await self._save(clock.now())
            is_saved = self._incarnations.items() == self._saved
            if self._is_due(clock.now()):
                watch.check_soon()
            await watch.wait(math.inf if is_saved else self._saved_at + SAVE_PERIOD_S)

    async def close(self) -> None:
        """Save any changes that have not been saved yet."""
        if self._incarnations.items() != self._saved:
            with suppress(StoreError):
                await self._save(self._saved_at)

    def read_reports(self, mesh: Mesh) -> None:
        """Update the known start counters from the peers' reports, and check whether peers refuse this node."""
        for node, report in sorted(self._info.reports.of_peers.items()):
            self._incarnations.record_progress(
                node, report.boot, report.log_term, report.applied if report.log_term else 0
            )
            member = self._members.member(node)
            if member is not None and member.holds_secrets:
                self._receive(node, report.met, mesh)
        was, self._refusals = self._refusals, _refusals(self._members, mesh)
        for reason in self._refusals:
            if reason not in was:
                _log.error("%s", reason)
            if decode_refusal(reason).is_split and self._info.role == "full":
                self._split = reason
        given_up, why = self._later_generation(mesh), self._permanent_refusal(mesh)
        self._expelled_checks = self._expelled_checks + 1 if why else 0
        if (given_up or self._expelled_checks == EXPELLED_CHECKS) and not self._expelled.is_set():
            self._expelled_why = given_up or why
            self._expelled.set()

    async def expelled(self) -> str:
        """Wait until the cluster permanently refuses this node, and return the reason.

        More than half of the other full nodes must refuse it for several seconds, because a single node may be mistaken
        and some refusals are temporary. There is one exception: if a forced recovery has left this node out, one
        refusal is enough. Any file stored here after that recovery would be lost.
        """
        await self._expelled.wait()
        return self._expelled_why

    def _later_generation(self, mesh: Mesh) -> str:
        """Return the reason why peers refuse this node if a forced recovery has removed it, and otherwise "".

        If a peer's refusal says that this node is still a member, start rejoining the new log instead.
        """
        if self._info.role != "full":
            return ""
        others = [each.node for each in self._members.layout.members if each.holds_secrets]
        refusals = {node: _refusal(mesh, node) for node in others if node != self._info.node}
        for node, refusal in refusals.items():
            if refusal.rejoin:
                self._abandon_log(node, *refusal.rejoin)
        removals = (each.reason for each in refusals.values() if each.is_given_up and not each.rejoin)
        return "" if self._abandoned else next(removals, "")

    def _permanent_refusal(self, mesh: Mesh) -> str:
        full = [each.node for each in self._members.layout.members if each.holds_secrets]
        others = [node for node in full if node != self._info.node]
        reasons = [refusal.reason for node in others if (refusal := _refusal(mesh, node)).is_permanent]
        return reasons[0] if 2 * len(reasons) > len(others) else ""

    def _handle_split(self, mesh: Mesh) -> None:
        """Handle a split of the cluster: two forced recoveries have each started a log with the same generation number.

        A full node stops by raising StoreError. A vault refuses all full nodes, and tells them why.
        """
        if self._info.role == "full":
            raise StoreError(self._split)
        for member in self._members.layout.members:
            if member.role == "full":
                mesh.shut_out(member.node, b"", f"{REFUSED}{self._split}")

    def _receive(self, reporter: NodeId, met: Sequence[Met], mesh: Mesh) -> None:
        for each in met:
            node = NodeId(each.node)
            if node == self._info.node:
                self._receive_about_itself(reporter, each)
            elif self._incarnations.learn(node, each.boot, each.nonce):
                seen = self._incarnations.get(node)
                reason = (
                    f"{REFUSED}{reporter.short} has seen another process run as the same node, with start counter"
                    f" {each.boot}"
                )
                mesh.shut_out(node, seen.nonce if seen else b"", reason)

    def _receive_about_itself(self, reporter: NodeId, met: Met) -> None:
        boot = self._info.boot
        if met.boot < boot or (met.boot, met.nonce) == (boot, self._nonce) or self._clone:
            return
        self._clone = (
            f"{reporter.short} has seen this node with start counter {met.boot}, but this process has {boot}:"
            " another process runs on a copy of this data directory. Stop one of the two, and never start it again"
        )
        _log.error("%s", self._clone)

    def _is_due(self, now: float) -> bool:
        items = self._incarnations.items()
        if items == self._saved:
            return False
        incarnations = [(node, seen.boot, seen.nonce) for node, seen in items]
        return now - self._saved_at >= SAVE_PERIOD_S or incarnations != [
            (node, seen.boot, seen.nonce) for node, seen in self._saved
        ]

    async def _save(self, now: float) -> None:
        items = self._incarnations.items()
        saved = [_SavedIncarnation(node.digest, seen.boot, seen.nonce, seen.term, seen.log_end) for node, seen in items]
        await self._document.save_in_thread(saved)
        self._saved, self._saved_at = items, now


def _signed_incarnations(state: NodeState) -> dict[NodeId, int]:
    """Return each peer's latest start counter (incarnation), as proven by its signed address record."""
    records = []
    for data in state.address_records():
        with suppress(InvalidInput):
            records.append(AddressRecord.decode(data))
    return {record.node: record.sequence // SEQUENCES_PER_INCARNATION for record in records}


def _refusal(mesh: Mesh, node: NodeId) -> Refusal:
    """Return why `node` refuses this node. The result has no reason if it does not."""
    refusal = decode_refusal(mesh.why_down(node))
    return refusal if refusal.by_peer else decode_refusal("")


def _refusals(members: MemberList, mesh: Mesh) -> list[str]:
    """Return one warning for each distinct reason that peers give for refusing this node."""
    found: dict[str, list[str]] = {}
    for member in members.layout.members:
        if reason := _refusal(mesh, member.node).reason:
            found.setdefault(reason, []).append(member.node.short)
    return [f"{some_names(nodes)}: this node is {REFUSED}{reworded(reason)}" for reason, nodes in found.items()]
