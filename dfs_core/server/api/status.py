"""The status of this node and of the cluster as this node sees it: for `status`, `peers`, watchers and reports to
peers.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from typing import Any, TypeVar

import msgspec

from dfs_core import __version__
from dfs_core.advice import ALLOW, advised
from dfs_core.catalog.query import Counts
from dfs_core.encoding.admin_messages import AllowPeer, BanPeer, DisconnectPeer, HealthFound
from dfs_core.encoding.control_messages import (
    CancelTransfer,
    GetStatus,
    KeyChanged,
    ListPeers,
    Load,
    NodeStatus,
    OperatorStatus,
    PeersListed,
    PeerStatus,
    PendingFree,
    StatusReported,
    Watch,
    WatchedFolder,
    WatchStarted,
)
from dfs_core.encoding.message import Message
from dfs_core.encoding.peer_messages import CatalogDigest, Met, NodeReport, OperatorSeen, Silence
from dfs_core.encoding.space_messages import HeldHere, Room
from dfs_core.errors import InvalidInput, NotFound, Refused
from dfs_core.limits import BAN_S_MAX
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.layout import LEVEL
from dfs_core.model.liveness import BrokenLink, broken_links
from dfs_core.model.member import Member
from dfs_core.replication.events import EventBus
from dfs_core.replication.log.context import FullContext, NodeContext
from dfs_core.replication.log.members import MemberList
from dfs_core.server.api.dispatch import answers
from dfs_core.server.api.files import Transfers
from dfs_core.server.api.node_names import NameBook
from dfs_core.server.api.settings import AgreedSettings
from dfs_core.server.cluster_space import room_in
from dfs_core.server.config import NodeConfig
from dfs_core.store.base import ChunkStore, Usage
from dfs_core.transport.exchange import Exchange


@dataclass(slots=True)
class NodeFacts:
    """What a node knows about itself, and its counters."""

    node: NodeId
    cluster: ClusterId
    role: str
    boot: int
    config: NodeConfig
    listen: str
    advertise: tuple[str, ...]
    control: str
    pid: int
    state: str = "starting"
    ready_at: float = 0.0
    stored_bytes: int = 0
    served_bytes: int = 0
    damaged: int = 0
    hold_s: float = -1.0  # as in HeldHere
    resync_length: int = 0
    fence: int = 0
    recovery_confirmed: bool = False
    secret_epoch: int = 0
    snapshot: int = 0  # the newest one to which a pointer is kept durably
    authority_epoch: int = 0  # the epoch whose recovery authority is known durably
    reports: dict[NodeId, NodeReport] = field(default_factory=dict)
    own_report: NodeReport | None = None  # the latest one, at most a second old
    names: NameBook = field(default_factory=NameBook)
    gateways: list[str] = field(default_factory=list)  # addresses of those that watch this node
    past_ms: int = 0  # as in NodeReport
    alerts: str = ""  # as in NodeReport
    operators: dict[NodeId, float] = field(default_factory=dict)  # wall clock of the last request of each
    folders: list[WatchedFolder] = field(default_factory=list)  # those that clients keep synchronised now
    load: Load = field(default_factory=Load)

    def moved(self, stored: int, served: int) -> None:
        """Count bytes of files that were stored and served."""
        self.stored_bytes += stored
        self.served_bytes += served

    def keeps(self, snapshot: int, authority_epoch: int) -> None:
        """Note which snapshot pointer and which recovery authority are kept durably."""
        self.snapshot, self.authority_epoch = snapshot, authority_epoch

    @property
    def name(self) -> str:
        return self.names.label(self.node)

    def all_reports(self) -> dict[NodeId, NodeReport]:
        """The newest report of each node, also of those that are away."""
        return self.reports | ({self.node: self.own_report} if self.own_report is not None else {})


_NAMED = 3  # full nodes that a vault names
GATEWAYS_MAX, ADDRESS_LETTERS_MAX, FOLDERS_MAX, OPERATORS_MAX = 8, 200, 32, 32  # reported for each node


def ask_elsewhere(facts: NodeFacts, members: MemberList, has_no_catalog: bool = False) -> str:
    """The answer of a vault to requests that only full nodes answer; empty on a full node with its catalog."""
    if facts.role != "vault" and not has_no_catalog:
        return ""
    full = [member for member in members.layout.members if member.holds_secrets]
    if has_no_catalog:
        full = [member for member in full if member.node != facts.node]
    names = ", ".join(" at ".join((member.node.short, *member.addresses[:1])) for member in full[:_NAMED])
    some = f" ({names}{', …' if len(full) > _NAMED else ''})" if full else ""
    if has_no_catalog:
        return f"ask another full node{some}" if full else ""
    return f"{facts.name} is a vault: it holds encrypted chunks only; ask a full node{some}"


class StatusSource:
    """Builds NodeStatus and NodeReport."""

    def __init__(
        self,
        context: NodeContext,
        *,
        facts: NodeFacts,
        store: ChunkStore,
        transfers: Transfers,
        agreed: AgreedSettings,
        seen: Callable[[], HealthFound],
        met_voters: Callable[[Sequence[bytes]], list[Met]],
        alarms: Sequence[Callable[[], list[str]]],
        pending: Callable[[], PendingFree],
        digests: Callable[[], list[CatalogDigest]],
        coming: Callable[[], int],
        left_over: Callable[[], int],
        awaited: int,
        witnessed: Callable[[], Sequence[NodeId]],
    ) -> None:
        """`pending()` counts the chunks that will be deleted; it may block. `awaited`: the log index up to which this
        node waits for its catalog. `witnessed()`: the voters, on a vault that votes. Each of `alarms` returns the
        problems of one part. `met_voters`, `digests`, `coming` and `left_over` supply the fields of NodeReport with
        these names.
        """
        self._mesh, self._members, self._clock = context.peers, context.members, context.clock
        full = context if isinstance(context, FullContext) else None
        self._catalog, self._consensus = full and full.catalog, full and full.consensus
        self._facts, self._store, self._transfers, self._agreed = facts, store, transfers, agreed
        self._seen, self._pending, self._awaited, self._witnessed = seen, pending, awaited, witnessed
        self._met_voters, self._alarms, self._digests = met_voters, alarms, digests
        self._coming, self._left_over = coming, left_over

    @property
    def applied_index(self) -> int:
        """The log index up to which the catalog is applied. A vault has no catalog and gives the revision of its member
        list.
        """
        return self._consensus.applied_index if self._consensus else self._members.revision

    @property
    def _voters(self) -> Sequence[bytes]:
        """As far as this node has read the log. A vault that does not vote knows none."""
        if self._consensus:
            return self._consensus.configuration.voters
        return [voter.digest for voter in self._witnessed()]

    async def report(self) -> NodeReport:
        """What this node tells its peers every second."""
        facts, consensus = self._facts, self._consensus
        coming = self._coming()  # before the free space: what is written meanwhile counts twice for a moment, not never
        usage = await self._store.usage()
        facts.own_report = NodeReport(
            node=facts.node.digest,
            boot=facts.boot,
            version=__version__,
            started_s=self._clock.now() - facts.ready_at,
            role=facts.role,
            state=facts.state,
            applied=self.applied_index,
            leader=consensus.leader.digest if consensus and consensus.leader else b"",
            term=consensus.term if consensus else 0,
            chunks=usage.chunks,
            bytes=usage.stored_bytes,
            capacity=usage.capacity_bytes,
            free=usage.free_bytes,
            stored_bytes=facts.stored_bytes,
            served_bytes=facts.served_bytes,
            durable=facts.config.durability == "durable",
            resync_length=facts.resync_length,
            damaged=facts.damaged,
            silences=[Silence(node.digest, silent_s) for node, silent_s in self._mesh.silences().items()],
            fence=facts.fence,
            snapshot=facts.snapshot,
            secret_epoch=facts.authority_epoch,
            repair_bytes_s=self._agreed.repair_bytes_s,
            scrub_ms=self._agreed.scrub_ms,
            log_term=consensus.durable_term if consensus else 0,
            met=self._met_voters(consensus.configuration.voters) if consensus else [],
            level=LEVEL,
            gateways=facts.gateways[:GATEWAYS_MAX],
            operators=[
                OperatorSeen(node.digest, wall_s)
                for node, wall_s in sorted(facts.operators.items(), key=lambda seen: -seen[1])[:OPERATORS_MAX]
            ],
            digests=self._digests(),
            past_ms=facts.past_ms,
            alerts=facts.alerts,
            detours=[node.digest for node in self._mesh.detours()],
            load=facts.load,
            disk=usage.disk,
            disk_free=usage.disk_free_bytes,
            coming=coming,
            left_over=self._left_over(),
            held=usage.held_bytes,
            waiting=sorted({folder.waits_on[:ADDRESS_LETTERS_MAX] for folder in facts.folders if folder.waits_on})[
                :FOLDERS_MAX
            ],
        )
        return facts.own_report

    def _gaps(self) -> list[BrokenLink]:
        """Which reachable nodes do not hear each other."""
        facts, alive = self._facts, self._mesh.alive()
        told = {node: report for node, report in facts.reports.items() if node in alive}
        unheard: dict[NodeId, set[NodeId]] = {facts.node: set()}
        for node, report in told.items():
            unheard[node] = {NodeId(silence.node) for silence in report.silences}
        return broken_links(unheard)

    async def status(self) -> NodeStatus:
        """The current status."""
        facts, consensus, layout = self._facts, self._consensus, self._members.layout
        usage, pending = await self._store.usage(), await asyncio.to_thread(self._pending)
        counts = await asyncio.to_thread(self._catalog.counts) if self._catalog else None
        reports = facts.all_reports()  # the room and the nodes of one answer are of one moment
        room = await asyncio.to_thread(room_in, layout, reports)
        seen, missing, named = self._seen(), self._gaps(), facts.names.in_text
        return NodeStatus(
            node=str(facts.node),
            cluster=str(facts.cluster),
            name=facts.name,
            version=__version__,
            state=facts.state,
            role=facts.role,
            listen=facts.listen,
            advertise=list(facts.advertise),
            control=facts.control,
            data_dir=str(facts.config.data_dir),
            pid=facts.pid,
            up_s=self._clock.now() - facts.ready_at,
            health=seen.state,
            reasons=seen.reasons,
            copies=layout.wanted_copies(),
            wanted_copies=layout.copies,
            durable_copies=layout.durable_copies(),
            leader=str(consensus.leader) if consensus and consensus.leader else "",
            term=consensus.term if consensus else 0,
            commit_index=consensus.commit_index if consensus else 0,
            applied_index=self._awaited or self.applied_index,
            voters=[voter.hex() for voter in self._voters],
            **_of_files(counts),
            chunks=usage.chunks,
            bytes=usage.stored_bytes,
            capacity=usage.capacity_bytes,
            free=usage.free_bytes,
            durability=facts.config.durability,
            recovery_confirmed=facts.recovery_confirmed,
            peers=[
                self._peer(member, usage, reports.get(member.node), missing)
                for member in layout.members
                if member.is_node
            ],
            gaps=[named(str(gap)) for gap in missing],
            transfers=self._transfers.listing(),
            stored_bytes=facts.stored_bytes,
            served_bytes=facts.served_bytes,
            resync_length=facts.resync_length,
            damaged=facts.damaged,
            secret_epoch=facts.secret_epoch,
            pending_free=pending,
            copies_found=seen.report.copies_found,
            under_chunks=seen.report.under_chunks,
            under_bytes=seen.report.under_bytes,
            absent_chunks=seen.report.absent_chunks,
            lost_chunks=seen.report.lost_chunks,
            repair=seen.report.repair,
            vaults=seen.report.vaults,
            health_age_s=seen.age_s,
            alarms=[named(text) for alarm in self._alarms for text in alarm()],
            repair_bytes_s=self._agreed.repair_bytes_s,
            folders=facts.folders[:FOLDERS_MAX],
            held=HeldHere(facts.hold_s, usage.held_chunks, usage.held_bytes),
            room=room,
        )

    def _peer(self, member: Member, usage: Usage, report: NodeReport | None, missing: list[BrokenLink]) -> PeerStatus:
        facts, consensus = self._facts, self._consensus
        own = member.node == facts.node
        link = self._mesh.status(member.node)
        return PeerStatus(
            node=str(member.node),
            role=member.role,
            zone=member.zone,
            member_state=member.state,
            liveness="self" if own else link.state,
            addresses=list(facts.advertise if own else self._mesh.addresses(member.node)),
            voter=member.node.digest in self._voters,
            leader=bool(consensus and consensus.leader == member.node),
            seen_s=0.0 if own else link.seen_s,
            rtt_ms=0.0 if own else link.rtt_s * 1000 if link.rtt_s >= 0 else -1.0,
            chunks=usage.chunks if own else report.chunks if report else -1,
            bytes=usage.stored_bytes if own else report.bytes if report else -1,
            capacity=member.capacity,
            free=usage.free_bytes if own else report.free if report else -1,
            applied=self.applied_index if own else report.applied if report else 0,
            version=__version__ if own else report.version if report else "",
            up_s=self._clock.now() - facts.ready_at if own else report.started_s if report else 0.0,
            sent_bytes=link.sent_bytes,
            received_bytes=link.received_bytes,
            error="" if own else facts.names.in_text(link.error),
            banned_s=0.0 if own else link.banned_s,
            gateways=facts.gateways[:GATEWAYS_MAX] if own else report.gateways if report else [],
            unheard_by=[
                str(deaf)
                for gap in missing
                for deaf, unheard in ((gap.deaf, gap.unheard), (gap.unheard, gap.deaf))
                if unheard == member.node and (gap.mutual or deaf == gap.deaf)
            ],
            name=facts.names.label(member.node),
            invited_by=str(member.invited_by or ""),
            via=str(link.via or ""),
            load=facts.load if own else report.load if report else Load(),
        )


def _of_files(counts: Counts | None) -> dict[str, Any]:
    """The fields of NodeStatus about files. None: the node has no catalog."""
    return {
        "keys": counts.files if counts else 0,
        "versions": counts.versions - counts.hidden if counts else 0,
        "logical_bytes": counts.logical_bytes - counts.hidden_bytes if counts else 0,
        "versions_lost": list(counts.lost) if counts else [],
    }


Listed = TypeVar("Listed")
WATCH_INTERVAL_S_MIN, WATCH_INTERVAL_S_MAX = 0.1, 60.0


class StatusApi:
    """Handlers for status, peers, transfers and watching."""

    def __init__(
        self,
        *,
        status: Callable[[], Awaitable[NodeStatus]],
        events: EventBus,
        transfers: Transfers,
        facts: NodeFacts,
        operators: Callable[[], list[OperatorStatus]] = list,
        missed: Callable[[int], AsyncGenerator[KeyChanged, None]] | None = None,
    ) -> None:
        """`missed`: the changes of keys since a version."""
        self._status, self._events, self._transfers, self._facts = status, events, transfers, facts
        self._operators, self._missed = operators, missed

    @answers(GetStatus)
    async def _get_status(self, exchange: Exchange, _: GetStatus) -> None:
        await exchange.respond(await self._status())

    @answers(ListPeers)
    async def _list_peers(self, exchange: Exchange, _: ListPeers) -> None:
        await exchange.respond(PeersListed((await self._status()).peers, self._operators()))

    @answers(CancelTransfer)
    async def _cancel_transfer(self, exchange: Exchange, request: CancelTransfer) -> None:
        if not self._transfers.cancel(request.id):
            raise NotFound(f"no transfer {request.id!r} is under way")

    @staticmethod
    async def _list_client(exchange: Exchange, what: Listed, among: list[Listed]) -> None:
        """List what a client does until it watches no longer."""
        among.append(what)
        try:
            await exchange.event(WatchStarted())
            await asyncio.Event().wait()
        finally:
            among.remove(what)

    @answers(Watch)
    async def _watch(self, exchange: Exchange, request: Watch) -> None:
        if request.gateway:
            await self._list_client(exchange, request.gateway[:ADDRESS_LETTERS_MAX], self._facts.gateways)
        if request.folder.path:
            await self._list_client(exchange, request.folder, self._facts.folders)
        # in this order NaN becomes the minimum
        interval = min(max(WATCH_INTERVAL_S_MIN, request.interval_s), WATCH_INTERVAL_S_MAX)
        quiet = min(max(0.0, request.quiet_s), WATCH_INTERVAL_S_MAX)
        past = [*self._events.past] if request.recorded else []
        subscription = self._events.subscribe()
        try:
            await exchange.event(WatchStarted())
            told = await self._status()
            await exchange.event(StatusReported(told))
            for recorded in past:
                await exchange.event(recorded)
            since = request.since
            if since and self._missed is not None:
                async with aclosing(self._missed(since)) as missed:
                    async for change in missed:
                        await exchange.event(change)
                        since = change.entry.version
            loop = asyncio.get_running_loop()
            told_at = loop.time()
            due = told_at + interval
            while True:
                event: Message | None = None
                if loop.time() < due:
                    with suppress(TimeoutError):
                        async with asyncio.timeout_at(due):
                            event = await subscription.next()
                if event is None:
                    status, now = await self._status(), loop.time()
                    due = now + interval
                    if now < told_at + quiet and comparable(status) == comparable(told):
                        continue
                    told, told_at, event = status, now, StatusReported(status)
                if not (isinstance(event, KeyChanged) and 0 < event.entry.version <= since):
                    await exchange.event(event)
        finally:
            self._events.unsubscribe(subscription)


def comparable(status: NodeStatus) -> NodeStatus:
    """The status without values that change all the time, such as running times. Equal results mean that nothing
    happened.

    The time since a peer was last heard stays if it is not up: people watch it.
    """
    peers = [
        msgspec.structs.replace(
            peer,
            seen_s=0.0 if peer.liveness in ("self", "up") else peer.seen_s,
            rtt_ms=0.0,
            up_s=0.0,
            sent_bytes=0,
            received_bytes=0,
            free=0,
            load=Load(),
        )
        for peer in status.peers
    ]
    return msgspec.structs.replace(status, up_s=0.0, health_age_s=0.0, free=0, room=Room(), peers=peers)


BAN_S_MIN = 1.0


class LinksApi:
    """Handlers for clients that control this node's links: disconnect, ban and allow a peer, on vaults too.

    A ban applies to this node only and is kept in memory. It ends with its time, with `allow`, or with the process.
    docs/decisions/0063 explains this.
    """

    def __init__(self, context: NodeContext) -> None:
        self._mesh, self._members, self._node = context.peers, context.members, context.node
        self._events, self._consensus = context.events, context.consensus if isinstance(context, FullContext) else None

    @answers(DisconnectPeer)
    async def _disconnect(self, exchange: Exchange, request: DisconnectPeer) -> None:
        node = self._peer(request.node)
        if self._mesh.link(node) is None:
            raise NotFound(f"there is no link to {node.short}: {self._mesh.why_down(node)}")
        self._mesh.disconnect(node, "disconnected on request; it is dialled again")
        self._events.record("info", f"the link to {node.short} was closed on request")

    @answers(BanPeer)
    async def _ban(self, exchange: Exchange, request: BanPeer) -> None:
        node = self._peer(request.node)
        if not BAN_S_MIN <= request.for_s <= BAN_S_MAX:  # also refuses NaN
            raise InvalidInput(
                f"a ban lasts {BAN_S_MIN:g} to {BAN_S_MAX:g} s (a day), not {request.for_s:g} s; to exclude a node for"
                " good, use 'dfs-core remove'"
            )
        self._check_majority(node)
        self._mesh.ban(node, request.for_s)
        self._events.record("warning", f"{node.short} is banned on this node for {request.for_s:g} s, on request")

    @answers(AllowPeer)
    async def _allow(self, exchange: Exchange, request: AllowPeer) -> None:
        node = self._peer(request.node)
        if not self._mesh.status(node).banned_s:
            raise NotFound(f"{node.short} is not banned on this node")
        self._mesh.ban(node, 0.0)
        self._events.record("info", f"the ban of {node.short} on this node was ended on request")

    def alarms(self) -> list[str]:
        """The bans in force and their remaining time, for `status`."""
        bans = [(member.node, self._mesh.status(member.node).banned_s) for member in self._members.layout.members]
        return [
            advised(
                f"{node.short} is banned on this node for another "
                f"{f'{left_s // 60:.0f} min' if left_s >= 90 else f'{left_s:.0f} s'}",
                ALLOW(node=node.short),
            )
            for node, left_s in bans
            if left_s
        ]

    def _peer(self, text: str) -> NodeId:
        node = NodeId.parse(text)
        if node == self._node:
            raise InvalidInput("a node has no link to itself")
        member = self._members.member(node)
        if member is None or not member.listed or member.role == "operator":
            raise NotFound(f"{node.short} is not a node of this cluster; 'dfs-core peers' lists them")
        return node

    def _voters(self) -> frozenset[NodeId]:
        """The voters. A vault follows no log: it takes all full nodes as voters."""
        if self._consensus is not None:
            return frozenset(NodeId(voter) for voter in self._consensus.configuration.voters)
        return frozenset(m.node for m in self._members.layout.members if m.listed and m.role == "full")

    def _check_majority(self, node: NodeId) -> None:
        """Refused: without `node`, this node could not reach a majority of the voters."""
        voters = self._voters()
        near = {peer for peer in self._mesh.alive() if not self._mesh.status(peer).banned_s} - {node} | {self._node}
        left, needed = len(near & voters), len(voters) // 2 + 1
        if node in voters and left < needed:
            raise Refused(
                "majority",
                f"without {node.short}, this node reaches only {left} of {len(voters)} voters and needs {needed}: "
                "start the others first",
            )
