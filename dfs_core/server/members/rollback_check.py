"""Refuses members whose start number or log went back: restored disks, and copies of a running node.

Such a node has forgotten votes and entries. It gets no link, so it neither votes nor counts as a holder of copies; a
second later, all nodes refuse it that hear of it. The goodbye says why, and both sides show the reason in `status` and
`peers`. New starts are saved within a second, the progress of the others' logs every ten seconds and at the end.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Protocol

import msgspec

from dfs_core.advice import MOVE_AWAY, advised
from dfs_core.clock import Clock
from dfs_core.crypto.identity import AddressRecord
from dfs_core.encoding.peer_messages import MembersKnown, Met
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.model.incarnation import GIVEN_UP, KNOWN_LOSS, REFUSED, Incarnation, Incarnations, is_for_good
from dfs_core.replication.log.members import MemberList
from dfs_core.server.api.status import NodeFacts
from dfs_core.server.members.addresses import SEQUENCES_A_BOOT
from dfs_core.store.node_state import NodeState
from dfs_core.transport.hello import Hello
from dfs_core.transport.mesh import Mesh

_log = logging.getLogger(__name__)


INCARNATIONS_NAME = "incarnations"

LOOK_S = 1.0

TWICE = "was begun twice, by two forced recoveries. Decide which one goes on, and join the other's machines anew"

EXPELLED_LOOKS = 5  # in a row, before a refusal by most full nodes counts as final

SAVE_PERIOD_S = 10.0  # between two writes of progress; a new start is written at the next look


class OwnLog(Protocol):
    """What HELLO needs of this node's log."""

    term: int

    @property
    def last_index(self) -> int: ...
    def is_whole(self) -> bool: ...


class _Kept(msgspec.Struct, frozen=True, array_like=True):
    node: bytes
    boot: int
    nonce: bytes
    term: int
    log_end: int


_decoder = msgspec.msgpack.Decoder(list[_Kept])


class RollbackCheck:
    """`judge` is called for every HELLO. `run` compares notes with the peers and saves what changed."""

    def __init__(self, state: NodeState, facts: NodeFacts, nonce: bytes, members: MemberList) -> None:
        """Read what was saved; blocks. `nonce`: that of this node's own start."""
        self._state, self._facts, self._nonce, self._members = state, facts, nonce, members
        kept = _decoder.decode(state.get(INCARNATIONS_NAME) or b"\x90")
        signed = _signed_starts(state)
        self._met = Incarnations(
            {
                NodeId(each.node): Incarnation(each.boot, each.nonce, each.term, each.log_end)
                for each in kept
                if each.boot <= signed.get(NodeId(each.node), each.boot)  # else the number is damaged
            }
        )
        self._saved: list[tuple[NodeId, Incarnation]] = self._met.items()
        self._saved_at = -SAVE_PERIOD_S
        self._left_behind = self._split = ""  # why this node's log was given up, or exists twice
        members.listen(self._members_changed)
        self._twin = ""  # why another process seems to run with this node's identity
        self._refusals: list[str] = []
        self._expelled, self._expelled_why, self._expelled_looks = asyncio.Event(), "", 0

    def own_log(self, log: OwnLog | None) -> dict[str, Any]:
        """The fields of HELLO about this node's log.

        A node that knows of its loss is no restored disk. Released versions compare KNOWN_LOSS as a number.
        """
        number, id_ = self._generation
        facts: dict[str, Any] = {"generation": number, "generation_id": id_}
        if log is None:
            return facts
        return {**facts, "term": log.term, "log_end": log.last_index if log.is_whole() else KNOWN_LOSS}

    def _members_changed(self, known: MembersKnown) -> None:
        self._generation = known.generation, known.generation_id

    def _why_not_its_generation(self, node: NodeId, hello: Hello) -> str:
        """Full nodes of different generations have different logs. A vault follows the later generation."""
        member = self._members.member(node)
        theirs, (number, id_) = hello.generation, self._generation
        if self._split and theirs == number and member is not None and member.role == "full":
            return f"{REFUSED}{self._split}"
        if member is None or member.role != "full" or (theirs, hello.generation_id) == (number, id_):
            return ""
        if theirs == number:
            self._split = f"generation {number} of the log {TWICE}"
            return f"{REFUSED}{self._split}"
        if theirs < number:
            fact = f"{REFUSED}it is of generation {theirs} of the log, and {GIVEN_UP} as generation {number}"
            return advised(fact, MOVE_AWAY())
        if self._facts.role != "full":
            return ""
        fact = f"this node is of generation {number} of the log, and {GIVEN_UP} as generation {theirs} ({node.short})"
        self._left_behind = advised(fact, MOVE_AWAY())
        return f"this node is of generation {number} of the log, which was given up"

    def judge(self, node: NodeId, hello: Hello) -> str:
        """Why this start of `node` must not get a link; empty if it may."""
        if reason := self._why_not_its_generation(node, hello):
            return reason
        if not hello.boot_nonce:
            return ""
        met = Incarnation(hello.boot, hello.boot_nonce, hello.term, hello.log_end)
        layout = self._members.layout
        voting = [each.node for each in layout.members if each.holds_secrets and not each.comes_and_goes]
        decides = node in voting and len(voting) == 2 and not layout.witnesses
        return self._met.meet(node, met, by_vault=self._facts.role != "full", decides=decides)

    def alarms(self) -> list[str]:
        """Problems with this node's own identity, in words."""
        return [*self._refusals, *filter(None, (self._twin, self._left_behind, self._split))]

    def met_voters(self, voters: Sequence[bytes]) -> list[Met]:
        """For the report to peers: which start of each voter this node has met."""
        return [Met(node.digest, seen.boot, seen.nonce) for node, seen in self._met.to_tell(voters)]

    async def run(self, mesh: Mesh, clock: Clock) -> None:
        """Look every second, until cancelled. StoreError: the cluster has two logs of one generation, so this node
        must stop.
        """
        while True:
            self.read_reports(mesh)
            if self._split:
                self._stop_both(mesh)
            if self._is_due(clock.now()):
                try:
                    await self._save(clock.now())
                except StoreError as error:  # a full disk does not stop the node; it is saved later
                    _log.warning("the starts of other nodes are not saved: %s", error)
            await clock.sleep(LOOK_S)

    async def close(self) -> None:
        """Save what has changed since the last time."""
        if self._met.items() != self._saved:
            with suppress(StoreError):
                await self._save(self._saved_at)

    def read_reports(self, mesh: Mesh) -> None:
        """Compare with the reports of the peers, and read whether they refuse this node."""
        for node, report in sorted(self._facts.reports.items()):
            self._met.progressed(node, report.boot, report.log_term, report.applied if report.log_term else 0)
            member = self._members.member(node)
            if member is not None and member.holds_secrets:
                self._receive(node, report.met, mesh)
        was, self._refusals = self._refusals, _refusals(self._members, mesh)
        for reason in self._refusals:
            if reason not in was:
                _log.error("%s", reason)
            if TWICE in reason and self._facts.role == "full":
                self._split = reason
        given_up, why = self._later_generation(mesh), self._permanent_refusal(mesh)
        self._expelled_looks = self._expelled_looks + 1 if why else 0
        if (given_up or self._expelled_looks == EXPELLED_LOOKS) and not self._expelled.is_set():
            self._expelled_why = given_up or why
            self._expelled.set()

    async def expelled(self) -> str:
        """Return once the cluster refuses this node for good, with the reason.

        More than half of the other full nodes must refuse it for some seconds: a single one may be mistaken,
        and other refusals end by themselves. After a forced recovery without this node, one full node is
        enough, because files stored here from then on would be lost.
        """
        await self._expelled.wait()
        return self._expelled_why

    def _later_generation(self, mesh: Mesh) -> str:
        """The reason given by a full node of a later generation of the log; empty if there is none."""
        if self._left_behind:
            return self._left_behind
        others = [each.node for each in self._members.layout.members if each.holds_secrets]
        said = (_refusal(mesh, node) for node in others if node != self._facts.node)
        return next((reason for reason in said if GIVEN_UP in reason), "") if self._facts.role == "full" else ""

    def _permanent_refusal(self, mesh: Mesh) -> str:
        full = [each.node for each in self._members.layout.members if each.holds_secrets]
        others = [node for node in full if node != self._facts.node]
        said = list(filter(is_for_good, (f"{REFUSED}{reason}" for node in others if (reason := _refusal(mesh, node)))))
        return said[0].removeprefix(REFUSED) if 2 * len(said) > len(others) else ""

    def _stop_both(self, mesh: Mesh) -> None:
        """Two logs of one generation: a full node stops; a vault, which has met both sides, tells both."""
        if self._facts.role == "full":
            raise StoreError(self._split)
        for member in self._members.layout.members:
            if member.role == "full":
                mesh.shut_out(member.node, b"", f"{REFUSED}{self._split}")

    def _receive(self, teller: NodeId, met: Sequence[Met], mesh: Mesh) -> None:
        for each in met:
            node = NodeId(each.node)
            if node == self._facts.node:
                self._receive_about_itself(teller, each)
            elif self._met.learn(node, each.boot, each.nonce):
                seen = self._met.get(node)
                reason = f"{REFUSED}{teller.short} has met start {each.boot} of it, which is another process"
                mesh.shut_out(node, seen.nonce if seen else b"", reason)

    def _receive_about_itself(self, teller: NodeId, met: Met) -> None:
        boot = self._facts.boot
        if met.boot < boot or (met.boot, met.nonce) == (boot, self._nonce) or self._twin:
            return
        self._twin = (
            f"{teller.short} has met start {met.boot} of this node, and this process is start {boot}:"
            " another process runs on a copy of this folder. Stop one of the two, and never start its folder again"
        )
        _log.error("%s", self._twin)

    def _is_due(self, now: float) -> bool:
        items = self._met.items()
        if items == self._saved:
            return False
        starts = [(node, seen.boot, seen.nonce) for node, seen in items]
        return now - self._saved_at >= SAVE_PERIOD_S or starts != [
            (node, seen.boot, seen.nonce) for node, seen in self._saved
        ]

    async def _save(self, now: float) -> None:
        items = self._met.items()
        kept = [_Kept(node.digest, seen.boot, seen.nonce, seen.term, seen.log_end) for node, seen in items]
        await asyncio.to_thread(self._state.put, INCARNATIONS_NAME, msgspec.msgpack.encode(kept))
        self._saved, self._saved_at = items, now


def _signed_starts(state: NodeState) -> dict[NodeId, int]:
    """The newest start of each peer that its own signature proves."""
    records = []
    for data in state.address_records():
        with suppress(InvalidInput):
            records.append(AddressRecord.decode(data))
    return {record.node: record.sequence // SEQUENCES_A_BOOT for record in records}


def _refusal(mesh: Mesh, node: NodeId) -> str:
    """The reason for which `node` refuses this one; empty if it does not."""
    return mesh.why_down(node).partition(f"goodbye: {REFUSED}")[2]


def _refusals(members: MemberList, mesh: Mesh) -> list[str]:
    """The reasons for which peers refuse this node."""
    found: dict[str, list[str]] = {}
    for member in members.layout.members:
        if reason := _refusal(mesh, member.node):
            found.setdefault(reason, []).append(member.node.short)
    return [f"{', '.join(nodes)}: this node is {REFUSED}{reason}" for reason, nodes in found.items()]
