"""Store small records by topic and name, and share them among the full nodes. The later change of a record wins.

They are not in the log, because they must change without a majority. The owner's choices (`Choice`) are stored in a
format of their own, and have their own checksum. A choice is a dismissed suggestion or an expected backup. All other
records are read and changed through a `Topic`.

Records name keys and folders, so a vault gets neither them nor their checksums.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Generic, TypeVar

import msgspec
from blake3 import blake3
from msgspec.structs import astuple

from dfs_core.encoding.choice_messages import Choice, MergeRecords, Record, Records
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.dispatch import answers
from dfs_core.server.records.shared_state import MERGE_TIMEOUT_S, SharedState, checksum, latest
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.exchange import Exchange

CHOICES = "choices"  # a document in `NodeState`
RECORDS = "records"  # a document in `NodeState`
WITHDRAWN_MAX = 1000  # for each topic; a node that has missed more withdrawals brings the oldest of those records back

_ID_BYTES = 16

R = TypeVar("R", Choice, Record)
V = TypeVar("V")


def _latest(records: Iterable[R]) -> list[R]:
    """Return the latest version of each record, in a fixed order, because nodes compare checksums.

    A withdrawal is a record without a name. It is kept so that another node cannot bring the withdrawn record back.
    """
    in_effect: list[R] = []
    withdrawals_by_topic: dict[str, list[R]] = defaultdict(list)
    for record in latest(records, key=lambda record: record.id, order=astuple):
        if record.name:
            in_effect.append(record)
        else:
            withdrawals_by_topic[record.topic].append(record)
    recent_withdrawals: list[R] = []
    for topic in sorted(withdrawals_by_topic):
        oldest_first = sorted(withdrawals_by_topic[topic], key=lambda record: record.changed)
        recent_withdrawals += oldest_first[-WITHDRAWN_MAX:]
    return in_effect + recent_withdrawals


def _id(topic: str, name: str) -> bytes:
    return blake3(f"{topic} {name}".encode()).digest(_ID_BYTES)


def _record(topic: str, name: str, value: object, changed: int) -> Record:
    return Record(_id(topic, name), changed, topic, name, msgspec.msgpack.encode(value))


def _records_document(state: NodeState) -> SavedDocument[list[Record]]:
    return SavedDocument(state, RECORDS, list[Record])


def add_while_stopped(state: NodeState, topic: str, values: Mapping[str, object]) -> None:
    """Add records to those of a node that is not running. It shares them after its start. Does blocking I/O."""
    document = _records_document(state)
    saved = document.load() or []
    changed = max((record.changed for record in saved), default=0) + 1
    added = [_record(topic, name, value, changed) for name, value in values.items()]
    document.save(_latest([*saved, *added]))


class RecordStore(SharedState[Records]):
    """This full node's copy of the choices and records. A change raises StoreError if this node cannot save it."""

    def __init__(self, context: FullContext, state: NodeState) -> None:
        """Load the saved records. Does blocking I/O."""
        self._choices_document = SavedDocument(state, CHOICES, list[Choice])
        self._records_document = _records_document(state)
        saved = Records(self._choices_document.load() or [], self._records_document.load() or [])
        super().__init__(context, "choices", "share dismissals, expected backups and other records", saved)

    def of_topic(self, topic: str) -> dict[str, Choice]:
        """Return the choices of `topic` by name."""
        return {choice.name: choice for choice in self.value.choices if choice.topic == topic}

    async def put(self, topic: str, names: Iterable[str], *, every_ms: int = 0, since_ms: int = 0) -> list[Choice]:
        """Add or replace a choice for each of `names`, and return them."""
        changed = self.next_change()
        choices = [Choice(_id(topic, name), changed, topic, name, every_ms, since_ms) for name in names]
        await self.change(Records(choices))
        return choices

    async def withdraw(self, topic: str, names: Iterable[str]) -> None:
        """Withdraw the choice for each of `names`."""
        changed = self.next_change()
        await self.change(Records([Choice(_id(topic, name), changed) for name in names]))

    def next_change(self) -> int:
        """Return a value of `changed` that wins against all records that this node knows."""
        last_choice = max((choice.changed for choice in self.value.choices), default=0)
        last_record = max((record.changed for record in self.value.records), default=0)
        now_ms = int(self._context.clock.wall() * 1000)
        return max(now_ms, last_choice + 1, last_record + 1)

    # -- the abstract methods of `SharedState`

    def _merged(self, one: Records, other: Records) -> Records:
        return Records(_latest([*one.choices, *other.choices]), _latest([*one.records, *other.records]))

    def _write(self, value: Records) -> None:
        if value.choices != self._saved.choices:
            self._choices_document.save(value.choices)
        if value.records != self._saved.records:
            self._records_document.save(value.records)

    def _changed(self) -> None:
        self.choices_checksum = checksum(self.value.choices) if self.value.choices else ""
        self.records_checksum = checksum(self.value.records) if self.value.records else ""

    def _differs(self, report: NodeReport) -> bool:
        return (report.choices, report.records) != (self.choices_checksum, self.records_checksum)

    async def _exchange(self, node: NodeId) -> Records:
        return await self._context.peers.call(node, MergeRecords(self.value), timeout_s=MERGE_TIMEOUT_S)

    # -- requests of other nodes

    @answers(MergeRecords)
    async def _merge_records(self, exchange: Exchange, request: MergeRecords) -> None:
        await self._accept(request.records)
        await exchange.respond(self.value)


class Topic(Generic[V]):
    """The records of one topic, as values of one type by name. A name must not be empty."""

    def __init__(self, store: RecordStore, topic: str, value_type: type[V]) -> None:
        """`topic` is saved and sent to other nodes. Give each field that `value_type` gains later a default."""
        self._store = store
        self._topic = topic
        self._decoder = msgspec.msgpack.Decoder(value_type)
        self._decoded_from: Records | None = None
        self._values: dict[str, V] = {}

    def all(self) -> Mapping[str, V]:
        """Return the values by name. This is quick, and does no I/O."""
        if self._decoded_from is not self._store.value:
            self._decoded_from = self._store.value
            self._values = {
                record.name: self._decoder.decode(record.value)
                for record in self._decoded_from.records
                if record.topic == self._topic and record.name  # a withdrawal has no name
            }
        return self._values

    async def change(self, values: Mapping[str, V | None]) -> None:
        """Save and share `values`, where None withdraws a record. Raises StoreError if this node cannot save them."""
        if records := self._records(values):
            await self._store.change(Records(records=records))

    def note(self, values: Mapping[str, V | None]) -> None:
        """Apply `values` at once, as `change` would, but save and share them in the background."""
        if records := self._records(values):
            self._store.note(Records(records=records))

    def _records(self, values: Mapping[str, V | None]) -> list[Record]:
        """Return a record for each of `values` that differs from the current one."""
        current = self.all()
        differing = {name: value for name, value in values.items() if value != current.get(name)}
        if not differing:
            return []
        changed = self._store.next_change()
        records = []
        for name, value in differing.items():
            if value is None:
                records.append(Record(_id(self._topic, name), changed, self._topic))  # a withdrawal
            else:
                records.append(_record(self._topic, name, value, changed))
        return records
