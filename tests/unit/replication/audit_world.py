"""A test fixture for the audit: four nodes with inventories, a fake catalog, and an audit that tests step manually."""

from collections.abc import Sequence
from random import Random

from dfs_core.clock import SystemClock
from dfs_core.encoding.message_base import Done, Message
from dfs_core.encoding.peer_messages import (
    SURPLUS,
    AskBucket,
    AskInventory,
    AskRepairs,
    RepairsDue,
)
from dfs_core.errors import PeerUnreachable
from dfs_core.limits import GIB
from dfs_core.model.audit.expected_summary import UNREFERENCED, SummaryCodec
from dfs_core.model.audit.growing_partition import with_newest
from dfs_core.model.audit.surplus_copies import GracePeriod
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import PARTITION_COUNT, Address, NodeId, partition_of, split_addresses
from dfs_core.model.members.member import Member, State
from dfs_core.problems.too_old import Absence
from dfs_core.replication.chunks.expected_summaries import SummaryPage
from dfs_core.replication.chunks.inventory_checksums import InventoriedStore, Inventory, InventoryReports
from dfs_core.replication.log.member_list import MemberList, known_members
from dfs_core.replication.workers.audit import Audit
from dfs_core.replication.workers.repair_backlog import RepairBacklog
from dfs_core.store.memory import MemoryChunkStore
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import settle

from .chunk_world import beside, node_id

ME = node_id(1)


class FakeCatalog:
    """References: address → bytes."""

    def __init__(self) -> None:
        self.references: dict[bytes, int] = {}
        self.touched: set[int] = set()
        self.copies: dict[bytes, int] = {}  # the chunks with their own number of copies
        self.questions = 0
        self.distrusted: list[int] = []
        self.unreferenced: dict[bytes, int] = {}

    def page(self, partitions: Sequence[int], layout: Layout) -> SummaryPage:
        codec, wanted, packed = SummaryCodec(layout), set(partitions), dict[int, bytes]()
        rows = [(address, size, self.copies.get(address, 0), 1) for address, size in self.references.items()]
        for row in (*rows, *((address, size, UNREFERENCED, 1) for address, size in self.unreferenced.items())):
            if (partition := partition_of(row[0])) in wanted:
                packed[partition] = codec.changed(packed.get(partition, b""), [row]) or b""
        return SummaryPage(partitions, {each: codec.decode(packed[each]) for each in partitions if each in packed})

    def newest(self, partition: int) -> bytes:
        return with_newest(b"", [(each, 0, 0, 1) for each in self.references if partition_of(each) == partition])

    def distrust(self, partition: int) -> None:
        self.distrusted.append(partition)

    def referenced(self, first: bytes, last: bytes, limit: int) -> Sequence[tuple[bytes, int]]:
        self.questions += 1
        found = sorted((address, size) for address, size in self.references.items() if first <= address <= last)
        return found if limit < 0 else found[:limit]

    def chunk_copies(self, first: bytes, last: bytes) -> dict[bytes, int]:
        return self.copies

    def is_recounting(self):
        return False

    def copies_in_use(self) -> dict[str, int]:
        return {}

    def take_touched(self) -> set[int]:
        touched, self.touched = self.touched, set()
        return touched


class Shelf:
    """One node's chunks, inventory and what it was told."""

    def __init__(self, node: NodeId, start: int = 1) -> None:
        self.bare = MemoryChunkStore()
        self.inventory = Inventory(node.digest[:8] + bytes([start]))
        self.store = InventoriedStore(self.bare, self.inventory)
        self.owed: list[Address] = []
        self.released: list[Address] = []
        self.backlog: dict[int, int] = {}
        self.is_paused = False
        self.behind = False  # at another layout: it refuses notices

    async def count(self) -> None:
        async with beside(self.inventory.run(self.bare, SystemClock())):
            await settle()

    def take(self, notice: Message) -> None:
        assert isinstance(notice, RepairsDue)
        self.backlog = {each.priority: each.chunks for each in notice.backlog}


def _addresses(packed: bytes) -> list[Address]:
    return [Address(each) for each in split_addresses(packed)]


class AuditWorld:
    """The parts of an audit on node 1, which leads."""

    def __init__(self, nodes: int = 4) -> None:
        self.nodes = [node_id(number) for number in range(1, nodes + 1)]
        self.shelves = {node: Shelf(node) for node in self.nodes}
        self.clock, self.catalog = ManualClock(now=1000.0), FakeCatalog()
        self.leads, self.term, self.leader = True, 3, ME
        self.commit_index = self.applied_index = 0
        self.waits_for_space = False
        self.down: set[NodeId] = set()
        self.full: set[NodeId] = set()
        self.grace = GracePeriod()
        self.mute: set[NodeId] = set()  # alive, and silent about buckets
        self.asked: list[Message] = []
        self.audits, self.starts = list[Audit](), 1
        self.members = MemberList(known_members(1, 3, self._members({})))
        self.reports = InventoryReports(
            node=ME, inventory=self.shelves[ME].inventory, store=self.shelves[ME].store, peers=self
        )
        self.backlog = RepairBacklog(
            context(node=ME, peers=self, clock=self.clock),
            own=lambda _, due: self.shelves[ME].take(due),
            condemned_at=lambda: 0,
            nonce=self.reports.nonce_of,
        )
        self.audit = Audit(
            context(node=ME, consensus=self, catalog=self.catalog, members=self.members, peers=self, clock=self.clock),
            summaries=self.catalog,
            reports=self.reports,
            backlog=self.backlog,
            audited=lambda audit: self.audits.append(audit) or 0.0,
            without_space=lambda: self.full,
            grace=lambda: self.grace,
        )

    def _members(self, states: dict[NodeId, State]) -> list[Member]:
        return [Member(node, b"", "full", "", 100 * GIB, states.get(node, "joined"), (), 0) for node in self.nodes]

    def restart(self, node: NodeId) -> dict[Address, bytes]:
        """This node has lost its chunks, which are returned, and has counted none."""
        held = self.shelves[node].bare.chunks
        self.starts += 1
        self.shelves[node] = Shelf(node, self.starts)
        return dict(held)

    @property
    def layout(self) -> Layout:
        return self.members.layout

    def set_states(self, **states: State) -> None:
        """A new layout: `n4="out"`."""
        by_node = {node: states.get(f"n{number}", "joined") for number, node in enumerate(self.nodes, 1)}
        self.members.offer(known_members(self.members.revision + 1, 3, self._members(by_node)))

    def alive(self) -> frozenset[NodeId]:
        return frozenset(self.nodes) - self.down - {ME}

    def absence(self, nodes):
        return Absence([node.short for node in nodes])

    async def call(self, node: NodeId, request: Message, *, timeout_s: float) -> Message:
        self.asked.append(request)
        shelf = self.shelves[node]
        if node in self.down or (node in self.mute and isinstance(request, AskBucket)):
            raise PeerUnreachable(str(node), "down")
        if isinstance(request, AskInventory):
            return shelf.inventory.changes_since(request.nonce, request.since)
        if isinstance(request, AskBucket):
            return await shelf.inventory.list_partition(shelf.store, request)
        shelf.take(request)
        return Done()

    async def request(self, node: NodeId, least: int = 0, most: int = SURPLUS - 1, **flags: bool) -> list[Address]:
        """Return the next batch of work for this node."""
        listed = await self.audit.repairs_for(node, AskRepairs(self.members.revision, least, most, **flags))
        return _addresses(listed.addresses)

    def address(self, number: int) -> Address:
        return Address(Random(f"chunk {number}").randbytes(32))

    async def store(self, *numbers: int, lacking: Sequence[NodeId] = ()) -> None:
        """Refer to these chunks, and put them where they belong, but for some nodes."""
        for number in numbers:
            address = self.address(number)
            self.catalog.references[address.digest] = 10
            self.catalog.touched.add(address.partition)
            for node in holders(address.digest, self.layout):
                if node not in lacking:
                    await self.put(node, address)

    async def put(self, node: NodeId, address: Address) -> None:
        await self.shelves[node].store.put(address, b"x" * 10, verify=False)

    def placed(self, number: int) -> tuple[NodeId, ...]:
        return holders(self.address(number).digest, self.layout)

    async def count(self) -> None:
        """All nodes have walked through what they hold."""
        for shelf in self.shelves.values():
            await shelf.count()

    async def rest(self, seconds: float = 1.0) -> None:
        """So much time passes, and in each second the audit does what is due and the nodes request their work."""
        for _ in range(round(seconds)):
            self.clock.advance(1.0)
            for _ in range(10 * PARTITION_COUNT):
                if not await self.audit.step():
                    break
            for node, shelf in self.shelves.items():
                if self.leads and shelf.backlog and not shelf.is_paused and node not in self.down:
                    while found := await self.request(node, is_idle=True):
                        shelf.owed += found
                    while found := await self.request(node, SURPLUS, SURPLUS, is_idle=True):
                        shelf.released += found
