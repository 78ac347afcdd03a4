"""Query the surviving nodes for their log positions and chunks, before `recovery force-quorum` changes anything.

The survey connects with the identity of the stopped node, but it runs no Raft and serves no request. Its handshake
(HELLO) lacks the random value that identifies a start of the node, so the other nodes do not count it as one.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec

from dfs_core import __version__
from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.peer_messages import (
    AskChunks,
    MembersKnown,
    NodeReport,
    ReportDelta,
    ShareAddresses,
)
from dfs_core.errors import DfsError, NotAllowed
from dfs_core.model.consensus.raft_types import SnapshotWanted
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.members.incarnation import KNOWN_LOSS
from dfs_core.model.members.member import check_listen
from dfs_core.problems.text_parsers import STOPPED, decode_refusal
from dfs_core.replication.log.member_list import member_of
from dfs_core.replication.log.snapshots import INCOMING_NAME, SnapshotTransfer
from dfs_core.server.config import NodeConfig
from dfs_core.server.databases.db_repair import STATE_NAME
from dfs_core.server.members.addresses import AddressBook
from dfs_core.server.members.report_deltas import ReportReceiver
from dfs_core.server.members.saved_releases import load_too_old_members
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.recovery.restore import LostVersion, lost_versions
from dfs_core.server.recovery.surviving_nodes import GENERATIONS_MAX
from dfs_core.server.startup.open_data_dir import open_backend, read_identity
from dfs_core.store.base import ChunkStore
from dfs_core.store.data_dir import DataDir
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.link import Link
from dfs_core.transport.listener import TlsNetwork
from dfs_core.transport.mesh import Mesh

_log = logging.getLogger(__name__)

SURVIVOR_WAIT_S = 12.0  # a node that cannot be dialled connects by itself within DIAL_BACKOFF_S_MAX
DESTROYED_WAIT_S = 2.0  # for nodes that are not expected to respond
ASK_TIMEOUT_S = 30.0
_POLL_S = 0.05


@dataclass(frozen=True, slots=True)
class UnreadableFile:
    """A file version with a chunk that no surviving node has. `nodes` are the other nodes that should hold it."""

    key: str
    version: int
    current: bool
    nodes: tuple[NodeId, ...]


class QuorumSurvey:
    """Connections from a stopped full node to the members that still run. `open_survey` creates it."""

    def __init__(
        self, directory: DataDir, known: MembersKnown, store: ChunkStore | None, environment: Environment
    ) -> None:
        """Prepare a survey of the members in `known`. Does blocking I/O.

        `store` is the node's own chunk store, or None if it cannot be opened.
        """
        self._directory, self._known, self._store, self._clock = directory, known, store, environment.clock
        self._node = directory.marker.node
        self._report_receiver = ReportReceiver()
        self.reports: dict[NodeId, NodeReport] = {}  # of the nodes that have responded
        self.lacking_entries: set[NodeId] = set()  # nodes that know that their log is incomplete
        self.log_ends: dict[NodeId, int] = {}  # of the other nodes, whose logs are complete
        self._forced: set[NodeId] = set()
        hello = HelloFields(generation=known.generation, generation_id=known.generation_id, version=__version__)
        self.mesh = Mesh(
            here=self._node,
            cluster=directory.marker.cluster,
            local_hello=lambda: hello,
            handler=_refuse_request,
            notified=self._notified,
            clock=environment.clock,
            random=environment.random,
            connected=lambda node, address: None,
            lost=lambda node, reason: None,
            judge=self._check_hello,
            network=(environment.network or TlsNetwork)(read_identity(directory)),
        )
        with closing(NodeState(directory.path / STATE_NAME)) as state:
            self._addresses = AddressBook(state.address_records(), self.mesh.set_addresses)
            self._once_too_old = load_too_old_members(state).nodes
        self.set_members(known)

    def set_members(self, known: MembersKnown) -> None:
        """Connect to the nodes on this member list."""
        members = [member_of(record) for record in known.members]
        self.others = [each.node for each in members if each.is_node and each.node != self._node]
        self._full = {each.node for each in members if each.holds_secrets}
        self.mesh.set_members(members)

    def _check_hello(self, node: NodeId, hello: Hello) -> str:
        ours = self._known.generation, self._known.generation_id
        if node in self._full and hello.generation >= ours[0] and (hello.generation, hello.generation_id) != ours:
            self._forced.add(node)
            return STOPPED
        if hello.log_end == KNOWN_LOSS:
            self.lacking_entries.add(node)
        else:
            self.log_ends[node] = hello.log_end
        return ""

    def _notified(self, link: Link, message: msgspec.Struct) -> None:
        if isinstance(message, ReportDelta) and link.peer is not None:
            if (report := self._report_receiver.receive(link, message)) is not None:
                self.reports[link.peer] = report
        elif isinstance(message, ShareAddresses):
            for record in message.records:
                self._addresses.receive(record)

    def forced_elsewhere(self) -> list[NodeId]:
        """Return the full nodes that already run a log from another forced recovery."""
        refusing = {node for node in self._full if decode_refusal(self.mesh.why_down(node)).is_given_up}
        return sorted(self._forced | refusing)

    def too_old_when_last_seen(self) -> set[NodeId]:
        """Return the nodes that do not respond, and that were too old to connect when this node last ran."""
        return {node for node in self.others if node in self._once_too_old and node not in self.reports}

    def newest_generation(self) -> int:
        """Return the highest log generation that a peer has named when refusing this node, or 0 if none has.

        Each forced recovery starts a new generation of the log.
        """
        found = (decode_refusal(self.mesh.why_down(node)).generation for node in self.others)
        return max((each for each in found if each < GENERATIONS_MAX), default=0)

    async def wait_for_nodes(self, destroyed: Collection[NodeId]) -> None:
        """Wait until all nodes have sent a report or refused, or their time is up. The `destroyed` nodes get less."""
        start = self._clock.now()
        while silent := set(self.others) - self.reports.keys() - self.mesh.awaiting_upgrade():
            is_expected = silent.difference(destroyed) or silent & self._once_too_old
            wait_s = SURVIVOR_WAIT_S if is_expected else DESTROYED_WAIT_S
            if self._clock.now() - start >= wait_s or self.forced_elsewhere():
                return
            await self._clock.sleep(_POLL_S)

    def most_advanced(self, beyond: int, destroyed: Collection[NodeId]) -> NodeId | None:
        """Return the surviving full node that has applied the most entries, or None if none is past index `beyond`."""
        ahead = [
            (report.applied, node)
            for node, report in self.reports.items()
            if node in self._full and node not in destroyed and report.log_term and report.applied > beyond
        ]
        return max(ahead)[1] if ahead else None

    async def fetch_catalog(self, node: NodeId) -> Path:
        """Download and verify the catalog of `node`, and return its path in tmp/. Raises DfsError on failure."""
        folder = self._directory.path / "tmp"
        await SnapshotTransfer(folder, self.mesh).fetch(SnapshotWanted(node.digest, self.reports[node].applied, 0))
        return folder / INCOMING_NAME

    async def unreadable_files(
        self, catalog: CatalogReader, removed: Collection[NodeId], progress: Callable[[int, int], None]
    ) -> tuple[UnreadableFile, ...]:
        """Return the versions in `catalog` with a chunk that neither this node nor a responding node has.

        The nodes in `removed` are not asked. A node that fails to answer is dropped from `reports`. `progress(done,
        chunks)` is called after each batch of chunks.
        """
        total, done = (await asyncio.to_thread(catalog.counts)).chunks, 0
        missing: set[bytes] = set()

        async def lacking(addresses: Sequence[bytes]) -> set[bytes]:
            nonlocal done
            left = addresses
            for node in (self._node, *sorted(self.reports.keys() - set(removed))):
                left = await self._lacking_on(node, left) if left else left
            missing.update(left)
            done += len(addresses)
            progress(done, total)
            return set(left)

        versions = await lost_versions(catalog, lacking)
        present = {self._node, *self.reports}.difference(removed)
        return await asyncio.to_thread(_with_holders, catalog, versions, missing, present)

    async def _lacking_on(self, node: NodeId, addresses: Sequence[bytes]) -> Sequence[bytes]:
        held: Sequence[int] = ()
        try:
            if node != self._node:
                reply = await self.mesh.call(node, AskChunks(b"".join(addresses)), timeout_s=ASK_TIMEOUT_S)
                held = reply.held
            elif self._store is not None:
                held = await self._store.which([Address(each) for each in addresses])
        except DfsError as error:
            _log.warning("cannot ask %s which chunks it has: %s", node.short, error)
            self.reports.pop(node, None)
            self.mesh.ban(node, float("inf"))  # or its next report would make every batch wait for it again
        if len(held) != len(addresses):
            return addresses
        return [address for address, is_held in zip(addresses, held, strict=True) if not is_held]


@asynccontextmanager
async def open_survey(directory: DataDir, known: MembersKnown, environment: Environment) -> AsyncIterator[QuorumSurvey]:
    """Start connecting to the members in `known`, as the stopped node whose data directory is `directory`."""
    config = NodeConfig.load(directory.path)
    async with AsyncExitStack() as stack:
        store = None
        try:
            store = await open_backend(directory, config, environment)
            stack.push_async_callback(store.close)
        except DfsError as error:
            _log.warning("the chunks of this node are not counted, because they cannot be read: %s", error)
        survey = QuorumSurvey(directory, known, store, environment)
        stack.push_async_callback(survey.mesh.close)
        survey.mesh.add_bootstrap(config.bootstrap)
        with suppress(DfsError):  # the port matters only for nodes that cannot be dialled
            await survey.mesh.listen(*check_listen(config.listen))
        yield survey


async def _refuse_request(_: Exchange) -> None:
    raise NotAllowed("this node is stopped, and 'dfs-core recovery force-quorum' is running on its data directory")


def _with_holders(
    catalog: CatalogReader, versions: Sequence[LostVersion], missing: Collection[bytes], present: Collection[NodeId]
) -> tuple[UnreadableFile, ...]:
    """Return `versions` as UnreadableFile records, each naming the nodes that should hold its `missing` chunks.

    Nodes in `present` are not named.
    """
    layout, found = catalog.layout(), []
    for each in versions:
        version = catalog.version(each.key, each.number)
        assert version is not None
        chunks = [address for address, _ in catalog.chunks_of(version.version_id) if address in missing]
        copies = catalog.copies_of(chunks)
        nodes = {node for address in chunks for node in holders(address, layout, copies.get(address, 0))}
        found.append(UnreadableFile(each.key, each.number, each.current, tuple(sorted(nodes.difference(present)))))
    return tuple(found)
