"""Store the owner's choices for the list of problems, and share them among the full nodes.

They are not in the log, because that would need a feature level, and `mixed_releases` must be dismissible beside older
nodes. Each full node saves all records and reports their checksum, and nodes with different checksums merge their
records. The later change of a choice wins. The records name keys, so a vault gets neither them nor the checksum.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence

import msgspec
from blake3 import blake3

from dfs_core.encoding.choice_messages import Choice, ChoicesMerged, MergeChoices
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.api.dispatch import answers
from dfs_core.server.api.status import NodeInfo
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange
from dfs_core.util.task_record import TaskRecord

DOCUMENT = "choices"
MERGE_INTERVAL_S = 2.0
MERGE_TIMEOUT_S = 3.0
WITHDRAWN_MAX = 1000  # a node that has missed more withdrawals than this brings the oldest of those choices back


def _merged(records: Iterable[Choice]) -> list[Choice]:
    """Return the latest record of each choice. The order of `records` does not matter."""
    latest = {each.id: each for each in sorted(records)}.values()
    in_effect = [each for each in latest if each.topic]
    withdrawn = sorted((each for each in latest if not each.topic), key=lambda each: each.changed)
    return in_effect + withdrawn[-WITHDRAWN_MAX:]


def _id(topic: str, name: str) -> bytes:
    return blake3(f"{topic} {name}".encode()).digest(16)


class ChoiceStore:
    """This full node's copy of the choices. A change raises StoreError if this node cannot save it."""

    def __init__(self, context: FullContext, info: NodeInfo, state: NodeState) -> None:
        """Load the saved choices. Does blocking I/O."""
        self._context = context
        self._info = info
        self._state = state
        self._saving = asyncio.Lock()
        self._watch = context.watch(MERGE_INTERVAL_S)
        self._task = context.tasks.add(TaskRecord("choices", "share dismissals and expected backups"))
        self._records: list[Choice] = []
        if saved := state.get(DOCUMENT):
            self._use(msgspec.msgpack.decode(saved, type=list[Choice]))

    def of_topic(self, topic: str) -> dict[str, Choice]:
        """Return the choices of `topic` by name."""
        return {each.name: each for each in self._records if each.topic == topic}

    async def put(self, topic: str, names: Iterable[str], *, every_ms: int = 0, since_ms: int = 0) -> list[Choice]:
        """Add or replace a choice for each of `names`, and return their records."""
        changed = self._next_change()
        records = [Choice(_id(topic, name), changed, topic, name, every_ms, since_ms) for name in names]
        await self._change(records)
        return records

    async def withdraw(self, topic: str, names: Iterable[str]) -> None:
        changed = self._next_change()
        await self._change([Choice(_id(topic, name), changed) for name in names])

    async def run(self) -> None:
        """Merge with each node that has other records, until cancelled."""
        while True:
            await self._watch.wait()
            await self.synchronize()

    async def synchronize(self) -> None:
        """Merge with the reachable full nodes that report other records."""
        differing = [
            node
            for node, report in self._context.reports.items()
            if report.choices != self._info.choices and self._takes_part(node)
        ]
        if differing:
            self._watch.check_soon()
            await asyncio.gather(*map(self._merge_with, differing))
        else:
            self._task.succeeded()

    def _takes_part(self, node: NodeId) -> bool:
        peers = self._context.peers
        is_full = self._context.members.layout.has_role(node, "full")
        return is_full and node in peers.alive() and peers.supports(node, MergeChoices)

    def _next_change(self) -> int:
        latest = max((each.changed for each in self._records), default=0)
        return max(int(self._context.clock.wall() * 1000), latest + 1)

    async def _change(self, records: Sequence[Choice]) -> None:
        await self._add(records)
        await self.synchronize()  # so that the owner's next command sees the change on any node

    async def _merge_with(self, node: NodeId) -> None:
        with self._task.attempt():
            answer = await self._context.peers.call(node, MergeChoices(self._records), timeout_s=MERGE_TIMEOUT_S)
            assert isinstance(answer, ChoicesMerged)
            await self._add(answer.choices)

    @answers(MergeChoices)
    async def _merge(self, exchange: Exchange, request: MergeChoices) -> None:
        await self._add(request.choices)
        await exchange.respond(ChoicesMerged(self._records))

    async def _add(self, incoming: Sequence[Choice]) -> None:
        async with self._saving:
            records = _merged([*self._records, *incoming])
            if records != self._records:
                await asyncio.to_thread(self._state.put, DOCUMENT, msgspec.msgpack.encode(records))
                self._use(records)
                self._context.changes.notify()

    def _use(self, records: list[Choice]) -> None:
        self._records = records
        self._info.choices = blake3(msgspec.msgpack.encode(records)).hexdigest(8)
