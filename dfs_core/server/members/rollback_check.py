"""Refuse connections from members that run on a disk restored from a backup, or on a clone of a running node.

Such a node has forgotten votes and log entries, which would make Raft unsafe. It is recognised because its log or its
incarnation number (a count of its starts) went backwards. Without a connection, it neither votes nor counts as a holder
of copies. Nodes report the newest incarnations that they have seen, so the others refuse it too within a second. The
reason is sent when the connection is closed, and both sides show it in `status` and `peers`.

Each forced recovery starts a new *generation* of the log, which has a number and a random id. Two recoveries may start
generations with the same number. These are *rivals*, and the log is then *split*. Generations are compared first.

Refusals go both ways. `check_hello` decides whether this node refuses a peer. `read_reports` notices that peers refuse
this node, which is *expelled* if that is final. A member is *listed* unless it was removed. Fields and messages call
the incarnation number `boot`, or the start counter.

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
from dfs_core.problems.text_parsers import (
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
        self._incarnations = _plausible_incarnations(self._document.load() or [], _signed_incarnations(state))
        self._saved: list[tuple[NodeId, Incarnation]] = self._incarnations.items()
        self._saved_at = -SAVE_PERIOD_S
        self._split = ""  # why two logs exist
        self._abandoned: LogAbandoned | None = None  # set once this node must rejoin a later generation
        self._is_rejoining = is_rejoining(state)
        members.listen(self._members_changed)  # sets `_generation` at once
        self._generation_at_last_check = self._generation
        self._clone = ""  # why another process seems to run with this node's identity
        self._refusals: list[str] = []  # the warnings about peers that refuse this node
        self._expelled = asyncio.Event()
        self._expelled_why = ""
        self._expelled_checks = 0  # consecutive checks at which most full nodes refused this node permanently
        self.task = TaskRecord("start_counters", "save the start counters of other nodes")

    def hello_fields(self, log: OwnLog | None) -> dict[str, Any]:
        """Return the fields that describe this node's log in the handshake (HELLO).

        A node that knows it has lost entries reports KNOWN_LOSS as the end of its log, so that peers do not mistake it
        for a node restored from a backup.
        """
        number, id_ = self._generation
        fields: dict[str, Any] = {"generation": number, "generation_id": id_}
        if log is not None:
            fields["term"] = log.term
            fields["log_end"] = log.last_index if log.is_whole() else KNOWN_LOSS
        return fields

    def _members_changed(self, known: MembersKnown) -> None:
        self._generation = known.generation, known.generation_id

    def _generation_refusal(self, node: NodeId, hello: Hello) -> str:
        """Return why `node` is refused because of its log generation, or "" if it is not.

        Full nodes of different generations have different logs and must not connect. A vault follows the later
        generation, and so does a full node that is still a member. If `hello` reveals a split or a later generation,
        this method also records that for `run`.
        """
        member = self._members.member(node)
        if member is None:
            return ""
        own_number, _ = self._generation
        if hello.generation == own_number:
            return self._refusal_of_same_number(member, hello)
        if member.role != "full":
            return ""
        if hello.generation < own_number:
            return self._refusal_of_earlier(member, hello)
        return self._refusal_of_later(member, hello)

    def _refusal_of_same_number(self, member: Member, hello: Hello) -> str:
        """Return why `member`, whose generation has the same number as this node's, is refused, or "" if it is not."""
        own_number, own_id = self._generation
        is_rival = hello.generation_id != own_id
        if is_rival and self._stays_despite(member):
            return OTHER_RESTORE
        if member.role != "full":
            return ""
        if self._split:
            return f"{REFUSED}{self._split}"
        if not is_rival:
            return ""
        split = f"generation {own_number} of the log {TWICE}"
        if member.listed or self._info.role != "full":  # a removed node must not be able to stop a full node
            self._split = split
        return f"{REFUSED}{split}"

    def _refusal_of_earlier(self, member: Member, hello: Hello) -> str:
        """Return why the full node `member`, which has an earlier generation, is refused, and what it should do."""
        own_number, own_id = self._generation
        fact = f"{REFUSED}it is of generation {hello.generation} of the log, and {GIVEN_UP} as generation {own_number}"
        if not member.listed:
            return with_advice(fact, REJOIN_HERE(option=""))
        if self._is_rejoining:  # two nodes without the catalog would wait for each other
            return f"this node is still fetching the catalog of generation {own_number} of the log"
        return with_advice(f"{fact}. {STILL_MEMBER} {own_number} ({own_id.hex()})", AWAIT_REJOIN())

    def _refusal_of_later(self, member: Member, hello: Hello) -> str:
        """Return why the full node `member`, which has a later generation, is refused, or "" if it is not."""
        if self._info.role != "full":
            return ""  # a vault follows the later generation
        if not member.listed:
            return ""  # the mesh refuses a removed node
        if hello.term:  # otherwise that node has no catalog to supply
            self._abandon_log(member.node, hello.generation, hello.generation_id)  # that node dials only its members
        own_number, _ = self._generation
        return f"this node has generation {own_number} of the log, which was abandoned in a forced recovery"

    def _stays_despite(self, rival: Member) -> bool:
        """Return whether this node is a vault that refuses only `rival`, and stays with its own generation.

        A vault exchanges no chunks with the vaults of a rival generation. If it has accepted a restore, it stays with
        that. Of two forced quorums, it refuses the full nodes of both.
        """
        if self._info.role != "vault":
            return False
        if rival.role == "vault":
            return True
        return rival.role == "full" and is_restored(self._members.known)

    def _greet_vaults_again(self, mesh: Mesh) -> None:
        """Repeat a vault's handshakes with the others after it has followed a recovery, as they may follow a rival."""
        has_changed = self._generation != self._generation_at_last_check
        self._generation_at_last_check = self._generation
        if has_changed and self._info.role == "vault":
            for member in self._members.layout.members:
                if member.role == "vault":
                    mesh.disconnect(member.node, "the vault has followed a recovery, and connects again")

    def _abandon_log(self, peer: NodeId, generation: int, generation_id: bytes) -> None:
        """Make `run` restart this node, so that it rejoins the later generation to which the full node `peer` belongs.

        The node restarts with a provisional member list of itself and `peer`, from which it gets the real list. With
        its old list, it would invite the nodes that the recovery has removed to rejoin too.
        """
        current = self._members.known
        if generation <= current.generation:
            return
        both_nodes = (self._info.node.digest, peer.digest)
        records = [record for record in current.members if record.node in both_nodes]
        self._abandoned = LogAbandoned(MembersKnown(0, current.copies, records, [], generation, generation_id))

    def check_hello(self, node: NodeId, hello: Hello) -> str:
        """Check the handshake `hello` of `node`. Return why the node must be refused, or "" if it may connect."""
        if reason := self._generation_refusal(node, hello):
            return reason
        if not hello.boot_nonce:
            return ""
        incarnation = Incarnation(hello.boot, hello.boot_nonce, hello.term, hello.log_end)
        layout = self._members.layout
        voting = [member.node for member in layout.members if member.holds_secrets and not member.is_intermittent]
        # This only selects the advice: one of two voters cannot be removed, because that needs its own vote.
        needed_for_majority = node in voting and len(voting) == 2 and not layout.witnesses
        return self._incarnations.observe(
            node, incarnation, by_vault=self._info.role != "full", needed_for_majority=needed_for_majority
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
        shared = self._incarnations.to_share(voters)
        return [Met(node.digest, incarnation.boot, incarnation.nonce) for node, incarnation in shared]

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
            if self._is_save_due(clock.now()):
                with self.task.attempt(StoreError):  # a full disk must not stop the node; the save is retried
                    await self._save(clock.now())
            is_saved = self._incarnations.items() == self._saved
            if self._is_save_due(clock.now()):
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
            log_end = report.applied if report.log_term else 0
            self._incarnations.record_progress(node, report.boot, report.log_term, log_end)
            member = self._members.member(node)
            if member is not None and member.holds_secrets:
                self._receive(node, report.met, mesh)
        self._update_refusals(mesh)
        self._check_expulsion(mesh)

    def _update_refusals(self, mesh: Mesh) -> None:
        """Log each new reason for which peers refuse this node, and record a split that one of them reports."""
        already_logged = self._refusals
        self._refusals = _refusal_warnings(self._members, mesh)
        for reason in self._refusals:
            if reason not in already_logged:
                _log.error("%s", reason)
            if decode_refusal(reason).is_split and self._info.role == "full":
                self._split = reason

    def _check_expulsion(self, mesh: Mesh) -> None:
        """End the wait of `expelled` if its conditions are met."""
        self._rejoin_if_invited(mesh)
        left_out_reason = self._left_out_reason(mesh)
        majority_reason = self._permanent_refusal(mesh)
        if majority_reason:
            self._expelled_checks += 1
        else:
            self._expelled_checks = 0
        if self._expelled.is_set():
            return
        if left_out_reason or self._expelled_checks == EXPELLED_CHECKS:
            self._expelled_why = left_out_reason or majority_reason
            self._expelled.set()

    async def expelled(self) -> str:
        """Wait until the cluster permanently refuses this node, and return the reason.

        More than half of the other full nodes must refuse it for several seconds, because a single node may be mistaken
        and some refusals are temporary. There is one exception: if a forced recovery has left this node out, one
        refusal is enough. Any file stored here after that recovery would be lost.
        """
        await self._expelled.wait()
        return self._expelled_why

    def _other_full_nodes(self) -> list[NodeId]:
        members = self._members.layout.members
        return [member.node for member in members if member.holds_secrets and member.node != self._info.node]

    def _rejoin_if_invited(self, mesh: Mesh) -> None:
        """Start to rejoin a later generation, if a peer's refusal says that this full node is still a member of it."""
        if self._info.role != "full":
            return
        for node in self._other_full_nodes():
            refusal = _refusal_by(mesh, node)
            if refusal.rejoin:
                self._abandon_log(node, *refusal.rejoin)

    def _left_out_reason(self, mesh: Mesh) -> str:
        """Return the reason why peers refuse this full node if a forced recovery has removed it, and otherwise ""."""
        if self._info.role != "full" or self._abandoned is not None:
            return ""
        for node in self._other_full_nodes():
            refusal = _refusal_by(mesh, node)
            if refusal.is_given_up and not refusal.rejoin:
                return refusal.reason
        return ""

    def _permanent_refusal(self, mesh: Mesh) -> str:
        """Return a reason if more than half of the other full nodes refuse this node permanently, and otherwise ""."""
        refusals = [_refusal_by(mesh, node) for node in self._other_full_nodes()]
        permanent = [refusal for refusal in refusals if refusal.is_permanent]
        if 2 * len(permanent) > len(refusals):
            return permanent[0].reason
        return ""

    def _handle_split(self, mesh: Mesh) -> None:
        """Handle a split of the cluster: two forced recoveries have each started a log with the same generation number.

        A full node stops by raising StoreError. A vault refuses all full nodes, and tells them why.
        """
        if self._info.role == "full":
            raise StoreError(self._split)
        for member in self._members.layout.members:
            if member.role == "full":
                mesh.shut_out(member.node, b"", f"{REFUSED}{self._split}")

    def _receive(self, reporter: NodeId, reported: Sequence[Met], mesh: Mesh) -> None:
        """Learn the incarnations that `reporter` has met, and shut out any process that they reveal as a copy."""
        for met in reported:
            node = NodeId(met.node)
            if node == self._info.node:
                self._receive_about_itself(reporter, met)
                continue
            has_other_process = self._incarnations.learn(node, met.boot, met.nonce)
            if has_other_process:
                newest = self._incarnations.get(node)
                reason = (
                    f"{REFUSED}{reporter.short} has seen another process run as the same node, with start counter"
                    f" {met.boot}"
                )
                mesh.shut_out(node, newest.nonce if newest else b"", reason)

    def _receive_about_itself(self, reporter: NodeId, met: Met) -> None:
        boot = self._info.boot
        if met.boot < boot:
            return  # an earlier run of this node
        if met.boot == boot and met.nonce == self._nonce:
            return  # this process
        if self._clone:
            return  # already reported
        self._clone = (
            f"{reporter.short} has seen this node with start counter {met.boot}, but this process has {boot}:"
            " another process runs on a copy of this data directory. Stop one of the two, and never start it again"
        )
        _log.error("%s", self._clone)

    def _is_save_due(self, now: float) -> bool:
        """Return whether to save now: at once after a peer's restart, and periodically for mere log progress."""
        current = self._incarnations.items()
        if current == self._saved:
            return False
        if now - self._saved_at >= SAVE_PERIOD_S:
            return True
        return _without_progress(current) != _without_progress(self._saved)

    async def _save(self, now: float) -> None:
        current = self._incarnations.items()
        rows = [
            _SavedIncarnation(node.digest, incarnation.boot, incarnation.nonce, incarnation.term, incarnation.log_end)
            for node, incarnation in current
        ]
        await self._document.save_in_thread(rows)
        self._saved = current
        self._saved_at = now


def _without_progress(incarnations: list[tuple[NodeId, Incarnation]]) -> list[tuple[NodeId, int, bytes]]:
    return [(node, incarnation.boot, incarnation.nonce) for node, incarnation in incarnations]


def _plausible_incarnations(rows: list[_SavedIncarnation], signed_boots: dict[NodeId, int]) -> Incarnations:
    """Return the saved incarnations, except those with a higher start counter than their node has signed."""
    by_node: dict[NodeId, Incarnation] = {}
    for row in rows:
        node = NodeId(row.node)
        if node in signed_boots and row.boot > signed_boots[node]:
            continue  # the number must be corrupt
        by_node[node] = Incarnation(row.boot, row.nonce, row.term, row.log_end)
    return Incarnations(by_node)


def _signed_incarnations(state: NodeState) -> dict[NodeId, int]:
    """Return each peer's latest start counter (incarnation), as proven by its signed address record."""
    records = []
    for data in state.address_records():
        with suppress(InvalidInput):
            records.append(AddressRecord.decode(data))
    return {record.node: record.sequence // SEQUENCES_PER_INCARNATION for record in records}


def _refusal_by(mesh: Mesh, node: NodeId) -> Refusal:
    """Return why `node` refuses this node. The result has no reason if it does not."""
    refusal = decode_refusal(mesh.why_down(node))
    return refusal if refusal.by_peer else decode_refusal("")


def _refusal_warnings(members: MemberList, mesh: Mesh) -> list[str]:
    """Return one warning for each distinct reason that peers give for refusing this node."""
    peers_by_reason: dict[str, list[str]] = {}
    for member in members.layout.members:
        if reason := _refusal_by(mesh, member.node).reason:
            peers_by_reason.setdefault(reason, []).append(member.node.short)
    return [
        f"{some_names(peers)}: this node is {REFUSED}{reworded(reason)}" for reason, peers in peers_by_reason.items()
    ]
